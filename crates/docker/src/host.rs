//! Facts of the host for `/version` and `/info`.

use std::fmt::Display;
use std::fs;
use std::path::Path;

use sha2::{Digest, Sha256};
use swarm_types::host::{go_architecture, total_memory};
use swarm_types::{TaskId, apparmor};

/// Facts of the host that the daemon runs on. What cannot be read is empty or 0.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct HostInfo {
    pub(crate) name: String,
    pub(crate) kernel: String,
    /// Such as `Debian GNU/Linux 12 (bookworm)`.
    pub(crate) system: String,
    pub(crate) system_version: String,
    pub(crate) processors: usize,
    pub(crate) memory_bytes: u64,
}

impl HostInfo {
    pub(crate) fn read() -> Self {
        let text = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let release = text("/etc/os-release");
        Self {
            name: name(),
            kernel: text("/proc/sys/kernel/osrelease").trim().to_owned(),
            system: entry(&release, "PRETTY_NAME"),
            system_version: entry(&release, "VERSION_ID"),
            processors: std::thread::available_parallelism().map_or(0, Into::into),
            memory_bytes: total_memory(&text("/proc/meminfo")),
        }
    }

    /// The processor as `uname -m` says it.
    pub(crate) const fn architecture(&self) -> &'static str {
        std::env::consts::ARCH
    }

    /// The processor in Go's words.
    pub(crate) fn go_architecture(&self) -> &'static str {
        go_architecture(self.architecture())
    }
}

/// The cgroup namespace that containers get by default.
pub(crate) fn cgroupns_mode() -> &'static str {
    if fs::exists("/sys/fs/cgroup/cgroup.controllers").unwrap_or_default() {
        "private"
    } else {
        "host"
    }
}

/// Whether new containers get Swarm's `AppArmor` profile.
pub(crate) fn has_apparmor_profile() -> bool {
    let profiles = fs::read_to_string(apparmor::PROFILES_FILE).unwrap_or_default();
    apparmor::is_listed(&profiles, apparmor::DEFAULT)
}

/// The `AppArmor` profile of a process. `None` unless it runs in this container on this host.
pub(crate) fn apparmor_profile(container: TaskId, pid: impl Display) -> Option<String> {
    let text = |file| fs::read_to_string(format!("/proc/{pid}/{file}")).ok();
    let label = text("attr/apparmor/current")?;
    text("cgroup")?.contains(container.as_str()).then(|| apparmor::profile_of(&label).to_owned())
}

/// The name of this host.
pub(crate) fn name() -> String {
    fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned()
}

/// Identifies the daemon with this state directory, in a cluster or not. The id is a digest, because the
/// machine id must not leave its host. On a host without a machine id, it changes with the host name.
pub(crate) fn engine_id(state_dir: &Path) -> String {
    let machine = fs::read_to_string("/etc/machine-id").ok().filter(|id| !id.trim().is_empty());
    let source = format!("swarm engine {} {}", machine.unwrap_or_else(name), state_dir.display());
    let digest: [u8; 32] = Sha256::digest(source).into();
    let [first, second, third, fourth, last] =
        [0_usize..4, 4..6, 6..8, 8..10, 10..16].map(|part| {
            digest[part].iter().fold(0_u64, |number, byte| (number << 8) | u64::from(*byte))
        });
    format!("{first:08x}-{second:04x}-{third:04x}-{fourth:04x}-{last:012x}")
}

/// The platform of the images that this host pulls, such as `linux/amd64`.
pub(crate) fn platform() -> String {
    format!("linux/{}", go_architecture(std::env::consts::ARCH))
}

/// Whether `wanted`, such as `amd64`, `linux/amd64` or `linux/arm64/v8`, is the platform `own`.
pub(crate) fn is_platform(own: &str, wanted: &str) -> bool {
    let wanted = wanted.to_ascii_lowercase();
    let (system, architecture) = own.split_once('/').unwrap_or((own, ""));
    // The registries' plain images are of these variants.
    let plain = match architecture {
        "amd64" => "v1",
        "arm64" => "v8",
        _ => "",
    };
    match wanted.split('/').collect::<Vec<_>>()[..] {
        [one] => one == system || go_architecture(one) == architecture,
        [os, it] => os == system && go_architecture(it) == architecture,
        [os, it, variant] => {
            os == system && go_architecture(it) == architecture && variant == plain
        }
        _ => false,
    }
}

/// A value of os-release, without its quotes.
fn entry(release: &str, key: &str) -> String {
    let value = release.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    value.unwrap_or_default().trim_matches('"').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_platform_has_several_names() {
        for wanted in ["linux", "arm64", "linux/arm64", "Linux/aarch64", "linux/arm64/v8"] {
            assert!(is_platform("linux/arm64", wanted), "{wanted}");
        }
        for other in ["amd64", "linux/amd64", "windows/arm64", "linux/arm64/v9", "linux/arm/v7"] {
            assert!(!is_platform("linux/arm64", other), "{other}");
        }
    }

    #[test]
    fn each_state_directory_has_its_own_lasting_id() {
        let [one, again, other] = ["/a", "/a", "/b"].map(|dir| engine_id(Path::new(dir)));

        assert!(one == again && one != other && one.len() == 36, "{one} {other}");
    }

    #[test]
    fn facts_are_read_from_their_files() {
        let release = "NAME=\"Debian\"\nPRETTY_NAME=\"Debian 12\"\nVERSION_ID=\"12\"\n";
        assert_eq!(entry(release, "PRETTY_NAME"), "Debian 12");
        assert_eq!(entry(release, "VERSION_ID"), "12");
        assert_eq!(entry(release, "ID"), "");
    }
}
