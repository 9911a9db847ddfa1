//! Does a node's work once, because a program can be present but broken: runs a container, copies a
//! volume with each tool, takes a snapshot in a pool, and asks the registry.
//!
//! The trials have a folder and a containerd namespace of their own, so a running daemon doesn't notice
//! them. Both have fixed names, so the next run removes what a killed run has left.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::fcntl::{Flock, FlockArg};
use swarm_runtime::{FirstProcess, Purged, RegistryError, Runtime};
use swarm_storage::pool::Pool;
use swarm_storage::transfer::Tool;
use swarm_types::fault::CopyFault;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::check::Finding;
use crate::Options;
use crate::daemon::runtime_options;

/// The trials' folder in the state directory, or in its nearest existing ancestor.
pub(super) const FOLDER: &str = ".swarm-check";
/// Deadline for each step. The slowest, restic, takes about 3 s.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(60);
const LOCK_POLL: Duration = Duration::from_millis(100);
/// Each tool, and what needs it.
const TOOLS: [(Tool, &str); 3] = [
    (Tool::Rsync, "moved or backed up"),
    (Tool::Tar, "exported or imported"),
    (Tool::Restic, "backed up or restored"),
];

/// Runs all trials, and removes their traces. Returns within 5 minutes, or soon after `cancel`.
///
/// Call it only if [`check`](crate::check) finds no lack, or each trial would report that again.
pub async fn trials(options: &Options, cancel: &CancellationToken) -> Vec<Finding> {
    let local = async {
        let path = folder(&options.state_dir);
        let _lock = match step(cancel, lock(&path)).await {
            Ok(lock) => lock,
            Err(why) => {
                let what = format!("cannot take the folder {}: {why}", path.display());
                return vec![lack(
                    what,
                    "if no other check runs, remove that folder, and see `df` for its disk",
                )];
            }
        };
        let (mut found, copies, pool) = tokio::join!(
            containers(options, &path, cancel),
            copies(&path, cancel),
            pool(options, &path)
        );
        found.extend(copies);
        found.push(pool);
        if let Err(why) = tokio::fs::remove_dir_all(&path).await {
            found.push(leftover(&path.display().to_string(), &why.to_string()));
        }
        found
    };
    let (mut found, registry) = tokio::join!(local, registry(options, cancel));
    found.push(registry);
    found
}

fn folder(state_dir: &Path) -> PathBuf {
    let state_dir = std::path::absolute(state_dir).unwrap_or_else(|_| state_dir.to_owned());
    // A run may have been killed before the state directory existed.
    let left = state_dir.ancestors().find(|it| it.join(FOLDER).is_dir());
    let nearest = state_dir.ancestors().find(|it| it.is_dir());
    left.or(nearest).unwrap_or(Path::new("/")).join(FOLDER)
}

/// Creates the folder, and waits until no other run uses it.
async fn lock(path: &Path) -> io::Result<Flock<File>> {
    loop {
        match fs::DirBuilder::new().mode(0o700).create(path) {
            Err(why) if why.kind() == ErrorKind::AlreadyExists => {}
            created => created?,
        }
        match try_lock(path) {
            Ok(lock) => return Ok(lock),
            Err(why) if matches!(why.kind(), ErrorKind::WouldBlock | ErrorKind::NotFound) => {}
            Err(why) => return Err(why),
        }
        sleep(LOCK_POLL).await;
    }
}

fn try_lock(path: &Path) -> io::Result<Flock<File>> {
    let lock = Flock::lock(File::open(path)?, FlockArg::LockExclusiveNonblock);
    let lock = lock.map_err(|(_, errno)| errno)?;
    let named = fs::symlink_metadata(path)?;
    // The ancestor of a missing state directory may be open to all, as `/tmp` is.
    if !named.is_dir() || named.uid() != rustix::process::geteuid().as_raw() {
        return Err(io::Error::other("another user has created it"));
    }
    // The previous holder removes the folder before it releases the lock.
    if named.ino() != lock.metadata()?.ino() {
        return Err(ErrorKind::NotFound.into());
    }
    Ok(lock)
}

/// Runs a step until its deadline or `cancel`.
async fn step<T, E: ToString>(
    cancel: &CancellationToken,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, String> {
    match cancel.run_until_cancelled(timeout(STEP_TIMEOUT, work)).await {
        Some(Ok(result)) => result.map_err(|why| why.to_string()),
        Some(Err(_)) => Err(format!("no result within {} s", STEP_TIMEOUT.as_secs())),
        None => Err("interrupted".to_owned()),
    }
}

fn lack(what: String, fix: &str) -> Finding {
    Finding::Lack { what, fix: fix.to_owned() }
}

fn leftover(what: &str, why: &str) -> Finding {
    let what = format!("cannot remove {what} after the check: {why}");
    Finding::Hint { what, fix: "run `swarm daemon --check` again".to_owned() }
}

async fn open_runtime(options: &Options, dir: &Path) -> Result<Runtime, String> {
    let options = runtime_options(options).map_err(|why| why.to_string())?;
    Runtime::open(options.for_trial(dir)).await.map_err(|why| why.to_string())
}

async fn containers(options: &Options, dir: &Path, cancel: &CancellationToken) -> Vec<Finding> {
    let broken = |why| {
        let fix = "see `journalctl --unit containerd`, and reinstall containerd and runc";
        lack(format!("a container does not run: {why}"), fix)
    };
    let runtime = match step(cancel, open_runtime(options, dir)).await {
        Ok(runtime) => runtime,
        Err(why) => return vec![broken(why)],
    };
    let mut found = Vec::new();
    match step(cancel, runtime.try_container(FirstProcess::Command)).await {
        Ok(()) => {
            found.push(Finding::Fine { what: "a container runs".to_owned() });
            found.extend(init(&runtime, cancel).await);
        }
        Err(why) => found.push(broken(why)),
    }
    let never = CancellationToken::new();
    if let Err(why) = step(&never, runtime.purge(&mut Purged::default())).await {
        found.push(leftover("the container", &why));
    }
    found
}

/// `None` if there is no init, which [`check`](crate::check) reports.
async fn init(runtime: &Runtime, cancel: &CancellationToken) -> Option<Finding> {
    let init = Some(swarm_runtime::Options::default().init).filter(|path| path.exists())?;
    Some(match step(cancel, runtime.try_container(FirstProcess::Init)).await {
        Ok(()) => Finding::Fine { what: format!("a container runs with {}", init.display()) },
        Err(why) => lack(
            format!("a container does not run with {}: {why}", init.display()),
            "reinstall the package tini",
        ),
    })
}

async fn copies(dir: &Path, cancel: &CancellationToken) -> Vec<Finding> {
    let copy = |(tool, purpose): (Tool, &'static str)| async move {
        let name = tool.name();
        let dir = dir.join(name);
        let work = async {
            // A killed run may have left it.
            let _ = tokio::fs::remove_dir_all(&dir).await;
            io::Result::Ok(tool.try_out(&dir).await)
        };
        let why = match step(cancel, work).await {
            Ok(Ok(())) => {
                return Finding::Fine { what: format!("{name} copies a file of another owner") };
            }
            Ok(Err(swarm_storage::transfer::Error::NotInstalled { program, package })) => {
                return Finding::Hint {
                    what: format!("{program} is missing: volumes cannot be {purpose} here"),
                    fix: format!("install the package {package}"),
                };
            }
            Ok(Err(error)) => CopyFault::from(error).to_string(),
            Err(why) => why,
        };
        let fix =
            format!("reinstall the package {name}, and look for denials in `journalctl --dmesg`");
        lack(format!("volumes cannot be {purpose} with {name}: {why}"), &fix)
    };
    futures::future::join_all(TOOLS.map(copy)).await
}

/// Only history and standby copies need a pool, so a failure is a hint.
async fn pool(options: &Options, dir: &Path) -> Finding {
    let dir = dir.to_owned();
    let other_disk = options.pool_dir.clone();
    let trial = tokio::task::spawn_blocking(move || Pool::trial(&dir, other_disk.as_deref()));
    let hint = |why: String, fix: &str| Finding::Hint {
        what: format!("volumes cannot have history or a standby copy here: {why}"),
        fix: fix.to_owned(),
    };
    // The trial must unmount its pool before the folder is removed.
    let never = CancellationToken::new();
    match step(&never, trial).await {
        Ok(Ok(())) => Finding::Fine { what: "a btrfs pool takes a snapshot".to_owned() },
        Ok(Err(why)) => hint(why.to_string(), pool_fix(&why, options)),
        Err(why) => hint(why, "repeat the check"),
    }
}

fn pool_fix(error: &swarm_storage::pool::Error, options: &Options) -> &'static str {
    use swarm_storage::pool::Error::{Full, Missing, Unsupported};
    match error {
        Missing { .. } | Unsupported { .. } if options.pool_dir.is_some() => {
            "install the package btrfs-progs, and mount a btrfs disk at the folder of --pool-dir"
        }
        Unsupported { .. } => "install the package btrfs-progs, and run `modprobe -a btrfs loop`",
        Full { .. } => "free some space on the state directory's disk",
        _ => "look for btrfs errors in `journalctl --dmesg`",
    }
}

/// Asks for the builder's image. It is on Docker Hub, unless the admin has chosen another registry.
async fn registry(options: &Options, cancel: &CancellationToken) -> Finding {
    let image = &options.builds.image();
    let runtime = swarm_runtime::Options::default();
    let what = |why: &str| format!("cannot pull images such as {image}: {why}");
    let mirror = "set a mirror in /etc/swarm/registries.d";
    match step(cancel, async { io::Result::Ok(runtime.try_registry(image).await) }).await {
        Ok(Ok(())) => Finding::Fine { what: format!("the registry of {image} answers") },
        Ok(Err(why @ swarm_runtime::Error::Registry(RegistryError::Unreachable { .. }))) => {
            let fix = format!("check the host's DNS and firewall, or {mirror}");
            Finding::Hint { what: what(&why.to_string()), fix }
        }
        Ok(Err(why)) => {
            Finding::Hint { what: what(&why.to_string()), fix: format!("if this lasts, {mirror}") }
        }
        Err(why) => Finding::Hint { what: what(&why), fix: "repeat the check".to_owned() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn step_ends_at_its_deadline_or_when_cancelled() {
        let cancel = CancellationToken::new();
        let hangs = std::future::pending::<io::Result<()>>;

        assert_eq!(step(&cancel, hangs()).await.unwrap_err(), "no result within 60 s");
        cancel.cancel();
        assert_eq!(step(&cancel, hangs()).await.unwrap_err(), "interrupted");
    }

    #[tokio::test(start_paused = true)]
    async fn second_run_waits_for_the_first_and_gets_a_new_folder() {
        let dir = tempfile::tempdir().unwrap();
        let path = folder(&dir.path().join("no/state"));
        let first = lock(&path).await.unwrap();

        assert!(timeout(STEP_TIMEOUT, lock(&path)).await.is_err());
        fs::remove_dir(&path).unwrap();
        drop(first);

        lock(&path).await.unwrap();
        fs::create_dir(dir.path().join("no")).unwrap();
        assert_eq!(folder(&dir.path().join("no/state")), dir.path().join(FOLDER));
    }

    #[tokio::test]
    async fn link_in_place_of_the_folder_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = folder(dir.path());
        std::os::unix::fs::symlink(dir.path(), &path).unwrap();

        assert!(lock(&path).await.is_err());
    }
}
