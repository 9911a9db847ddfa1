//! Checks whether this host can run a node. Fast and read-only, so `doctor` runs it too. The
//! [trials](super::trial) follow it.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::geteuid;
use swarm_runtime::apparmor::LoadError;
use swarm_runtime::containerd_version;
use tokio::process::Command;
use tokio::time::timeout;

use super::log_writer;
use crate::{NodeError, Options};

/// Oldest versions that are known to work.
const CONTAINERD: (u32, u32) = (1, 6);
const RUNC: (u32, u32) = (1, 0);
/// A series of runc and a patch number.
type Release = ((u32, u32), u32);
/// Vulnerabilities of runc, each with the first fixed release of every patched series. Later series are not
/// affected.
const RUNC_HOLES: [(&str, [Release; 2]); 2] = [
    ("CVE-2025-31133, CVE-2025-52565, CVE-2025-52881", [((1, 2), 8), ((1, 3), 3)]),
    ("CVE-2026-41579", [((1, 3), 6), ((1, 4), 3)]),
];
/// How long `runc --version` may take.
const RUNC_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of one check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Finding {
    /// The check passed.
    Fine {
        /// The checked item.
        what: String,
    },
    /// Some hosts need it: for a feature, or because of their firewall.
    Hint {
        /// The missing item, and what needs it.
        what: String,
        /// How to fix it.
        fix: String,
    },
    /// Tasks do not run as they should without it.
    Lack {
        /// The missing item, and how that showed.
        what: String,
        /// How to fix it.
        fix: String,
    },
}

impl Finding {
    /// Whether the host cannot run a node like this.
    #[must_use]
    pub const fn is_lack(&self) -> bool {
        matches!(self, Self::Lack { .. })
    }
}

/// Checks whether this host has everything that a node with these options needs.
pub async fn check(options: &Options) -> Vec<Finding> {
    let mut found = Vec::new();
    if !geteuid().is_root() {
        found.push(lack(
            "not running as root".to_owned(),
            "run the daemon, and this check, as root",
        ));
    }
    found.push(containerd(&options.containerd).await);
    found.push(runc().await);
    if let Err(NodeError::LogWriter { path, cause }) = log_writer::check().await {
        found.push(lack(format!("log writer {}: {cause}", path.display()), log_writer::FIX));
    }
    found.push(writable("state directory", &options.state_dir, "--state-dir"));
    found.push(writable("run directory", &options.run_dir, "--run-dir"));
    let lacks = swarm_net::check(&options.net()).await;
    if lacks.is_empty() {
        found.push(fine("kernel: overlayfs, cgroups, bridge, veth, nf_tables"));
    }
    found.extend(lacks.into_iter().map(|it| Finding::Lack { what: it.what, fix: it.fix }));
    let firewall = swarm_net::check_firewall(&options.net()).await;
    found.extend(firewall.into_iter().map(|it| Finding::Hint { what: it.what, fix: it.fix }));
    found.extend(apparmor(swarm_runtime::apparmor::check().await));
    found.extend(sandbox().await);
    found.extend(init());
    found
}

fn fine(what: impl Into<String>) -> Finding {
    Finding::Fine { what: what.into() }
}

fn lack(what: String, fix: &str) -> Finding {
    Finding::Lack { what, fix: fix.to_owned() }
}

async fn containerd(socket: &Path) -> Finding {
    let place = socket.display();
    match containerd_version(socket).await {
        Ok(version) if numbers(&version).is_some_and(|found| found < CONTAINERD) => lack(
            format!("containerd {version} at {place}: too old"),
            "install containerd 1.6 or later",
        ),
        Ok(version) => fine(format!("containerd {version}")),
        Err(why) => lack(
            format!("containerd at {place}: {why}"),
            "install and start containerd, or name its socket with --containerd",
        ),
    }
}

async fn runc() -> Finding {
    let fix = "install runc 1.0 or later";
    match runc_version().await {
        Ok(version) if numbers(&version).is_some_and(|found| found < RUNC) => {
            lack(format!("runc {version}: too old"), fix)
        }
        Ok(version) => match known_holes(&version).join(", ") {
            holes if holes.is_empty() => fine(format!("runc {version}")),
            holes => Finding::Hint {
                what: format!(
                    "runc {version}: a hostile container can reach the host ({holes}), unless your \
                     distribution has patched this version"
                ),
                fix:
                    "install runc 1.3.6, 1.4.3 or later, before you give anybody the role deployer"
                        .to_owned(),
            },
        },
        Err(why) => lack(why, fix),
    }
}

/// The entries of [`RUNC_HOLES`] that this release has.
fn known_holes(version: &str) -> Vec<&'static str> {
    let Some(series) = numbers(version) else { return Vec::new() };
    let patch = version.split(|it: char| !it.is_ascii_digit()).nth(2);
    let patch: u32 = patch.and_then(|it| it.parse().ok()).unwrap_or(0);
    let is_open = |fixes: &[Release]| match fixes.iter().find(|it| it.0 == series) {
        Some(&(_, fixed)) => patch < fixed,
        None => fixes.iter().all(|it| series < it.0),
    };
    RUNC_HOLES.iter().filter(|(_, fixes)| is_open(fixes)).map(|(names, _)| *names).collect()
}

/// Version of runc, or why it cannot be read. containerd starts runc from its own search path,
/// which is mostly this one.
pub(crate) async fn runc_version() -> Result<String, String> {
    let mut command = Command::new("runc");
    command.arg("--version").stdin(Stdio::null()).kill_on_drop(true);
    let version_output = match timeout(RUNC_TIMEOUT, command.output()).await {
        Ok(Ok(output)) => String::from_utf8_lossy(&output.stdout).into_owned(),
        Ok(Err(why)) => return Err(format!("runc: {why}")),
        Err(_) => return Err("runc --version does not exit".to_owned()),
    };
    let version = version_output.lines().next().and_then(|line| line.strip_prefix("runc version "));
    let version = version.filter(|version| numbers(version).is_some());
    version
        .map(str::to_owned)
        .ok_or_else(|| format!("runc reports no version: {:?}", version_output.trim()))
}

/// Major and minor number of `1.6.20~ds1` or `v1.6.20`.
fn numbers(version: &str) -> Option<(u32, u32)> {
    let mut parts = version.trim_start_matches('v').split(|it: char| !it.is_ascii_digit());
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

/// Checks that the directory, or its nearest existing ancestor, is writable.
fn writable(what: &str, dir: &Path, flag: &str) -> Finding {
    let there = dir.ancestors().find(|it| it.exists()).unwrap_or(Path::new("/"));
    let place = dir.display();
    let refused = if there.is_dir() {
        access(there, Access::WRITE_OK | Access::EXEC_OK).err()
    } else {
        Some(Errno::NOTDIR)
    };
    match refused {
        None => fine(format!("{what} {place}")),
        Some(why) => Finding::Lack {
            what: format!("{what} {place}: {}: {why}", there.display()),
            fix: format!("make it writable, or name another with {flag}"),
        },
    }
}

fn apparmor(checked: Result<(), LoadError>) -> Option<Finding> {
    let (why, fix) = match checked {
        Ok(()) => {
            return Some(fine(format!("AppArmor profile {}", swarm_types::apparmor::DEFAULT)));
        }
        Err(LoadError::Disabled) => return None,
        Err(why @ LoadError::NoParser) => (why, "install Debian's package apparmor"),
        Err(why) => (why, "repair or upgrade the package apparmor"),
    };
    let what = format!("containers get no AppArmor profile here: {why}");
    Some(Finding::Hint { what, fix: fix.to_owned() })
}

async fn sandbox() -> Option<Finding> {
    let why = swarm_storage::transfer::try_sandbox().await.err()?;
    let fix = "run the daemon as root on Linux 5.12 or later, without RestrictNamespaces or the like in its unit";
    Some(lack(format!("volumes cannot be copied: {why}"), fix))
}

fn init() -> Option<Finding> {
    let init = swarm_runtime::Options::default().init;
    (!init.exists()).then(|| Finding::Hint {
        what: format!("{} is missing: services with --init do not start here", init.display()),
        fix: "install Debian's package tini".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_their_numbers() {
        assert_eq!(numbers("1.6.20~ds1"), Some((1, 6)));
        assert_eq!(numbers("v2.0.0-rc.1"), Some((2, 0)));
        assert_eq!(numbers("1.10"), Some((1, 10)));
        assert_eq!(numbers("unknown"), None);
        assert!(numbers("1.10").unwrap() > CONTAINERD);
    }

    #[test]
    fn each_series_of_runc_has_its_first_fixed_release() {
        for (versions, holes) in [
            (["1.0.3", "1.1.15+ds1", "1.2.7", "1.3.2"], 2),
            (["1.2.8", "1.2.10", "1.3.3-0ubuntu1", "1.4.2"], 1),
            (["1.3.6", "1.4.3", "1.5.0", "2.0.0"], 0),
        ] {
            assert_eq!(versions.map(|it| known_holes(it).len()), [holes; 4], "{versions:?}");
        }
    }

    #[test]
    fn apparmor_without_its_parser_is_only_a_hint() {
        let found = apparmor(Err(LoadError::NoParser));

        assert!(matches!(&found, Some(Finding::Hint { fix, .. }) if fix.ends_with("apparmor")));
        assert_eq!(apparmor(Err(LoadError::Disabled)), None);
    }

    #[test]
    fn a_directory_that_can_be_made_will_do_and_a_file_will_not() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        std::fs::write(&file, "").unwrap();

        let below = writable("state directory", &dir.path().join("a/b"), "--state-dir");
        let inside = writable("state directory", &file.join("a"), "--state-dir");

        assert!(matches!(below, Finding::Fine { .. }), "{below:?}");
        assert!(matches!(&inside, Finding::Lack { fix, .. } if fix.contains("--state-dir")));
        assert!(!dir.path().join("a").exists());
    }
}
