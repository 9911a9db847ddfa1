//! Copies several local folders as of one moment, with reflinks where the file system has them.
//!
//! Source and target are separate mounts in the sandbox, because their common parent holds other
//! volumes. Linux before 5.18 cannot clone between mounts, so it takes the path without reflinks.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::{join_all, try_join_all};

use crate::freeze::{FreezeGate, frozen};
use crate::process::{DISK_TIMEOUT, Process, within};
use crate::sandbox::Sandbox;
use crate::{Baseline, Checkpoint, Error, Folder, Mirror, Progress, Usage, Writers};
use crate::{changes, check_space, sync, usage};

/// Maximum number of rounds before the freeze.
const MAX_PRECOPIES: usize = 3;

/// Copies each source to its target, all as of one moment, and returns the pause of the writers.
///
/// `folders` are pairs of a source and an existing, empty target on the same file system.
/// Each freeze waits for its turn at `gate`.
///
/// # Errors
///
/// [`Error::PauseExceeded`], [`Error::NoSpace`], [`Error::NoInodes`], or the error of a program.
/// The caller removes what the targets hold then.
pub async fn snapshot(
    folders: &[(PathBuf, PathBuf)],
    writers: &Writers,
    limit: Duration,
    progress: &Progress,
    gate: &dyn FreezeGate,
) -> Result<Duration, Error> {
    let Some((_, target)) = folders.first() else { return Ok(Duration::ZERO) };
    let pause = Pause { writers, limit, gate };
    let mut needed = Usage::default();
    for (source, _) in folders {
        let usage = usage(source).await?;
        needed = Usage { bytes: needed.bytes + usage.bytes, files: needed.files + usage.files };
    }
    let mut baseline = Baseline::Empty;
    if has_reflinks(target).await? {
        match clone_all(folders, &pause).await {
            // For example, btrfs refuses to clone a file that has copy-on-write turned off.
            Err(error @ Error::Program { .. }) => {
                tracing::warn!(%error, "cannot clone the volumes, copying them instead");
                baseline = Baseline::Unknown;
            }
            result => return result.inspect(|_| progress.add(needed.bytes)),
        }
    }
    check_space(target, needed)?;
    let mirror = |(source, target): &(PathBuf, PathBuf)| {
        let target = Box::new(Folder(target.clone()));
        Mirror::new(source.clone(), target, baseline.clone(), None, progress.clone())
    };
    let mut mirrors: Vec<Mirror> = folders.iter().map(mirror).collect();
    Ok(replicate(&mut mirrors, writers, limit, gate).await?.1)
}

async fn clone_all(folders: &[(PathBuf, PathBuf)], pause: &Pause<'_>) -> Result<Duration, Error> {
    for (source, _) in folders {
        changes::check_attributes(source, Path::new("")).await?;
    }
    // A clone first writes the dirty pages of its file. Most of that can precede the freeze.
    try_join_all(folders.iter().map(|(source, _)| sync(source))).await?;
    pause
        .run(try_join_all(folders.iter().map(|(source, target)| clone(source, target))))
        .await
        .map(|(_, pause)| pause)
}

/// Syncs all mirrors to the same point in time: copies while the writers run, then freezes them for the rest.
/// Returns the checkpoint of each mirror, and the pause. `gate` is as in [`snapshot`].
///
/// # Errors
///
/// [`Error::PauseExceeded`], and the errors of [`Mirror::finish`].
pub async fn replicate(
    mirrors: &mut [Mirror],
    writers: &Writers,
    limit: Duration,
    gate: &dyn FreezeGate,
) -> Result<(Vec<Checkpoint>, Duration), Error> {
    let pause = Pause { writers, limit, gate };
    if writers.0.is_empty() {
        join_all(mirrors.iter().map(Mirror::wait_for_margin)).await;
    }
    for _ in 0..MAX_PRECOPIES {
        let mut elapsed = Duration::ZERO;
        for mirror in mirrors.iter_mut() {
            elapsed += mirror.precopy(pause.writers).await?;
        }
        if pause.writers.0.is_empty() || elapsed < pause.limit / 2 {
            break;
        }
    }
    pause.run(try_join_all(mirrors.iter_mut().map(|mirror| mirror.finish(pause.writers)))).await
}

/// Tries a clone between two mounts, in a temporary folder below `target`.
///
/// # Errors
///
/// [`Error::Io`] if that folder cannot be created.
pub async fn has_reflinks(target: &Path) -> Result<bool, Error> {
    let prepare = || {
        let probe = tempfile::tempdir_in(target)?;
        fs::create_dir(probe.path().join("from"))?;
        fs::create_dir(probe.path().join("to"))?;
        fs::write(probe.path().join("from/file"), "probe")?;
        Ok(probe)
    };
    let probe = prepare().map_err(Error::io("test for reflinks"))?;
    Ok(clone(&probe.path().join("from"), &probe.path().join("to")).await.is_ok())
}

async fn clone(source: &Path, target: &Path) -> Result<(), Error> {
    let sandbox = Sandbox::default().read(source, "/source").write(target, "/target");
    let mut command = sandbox.command("cp")?;
    // With `--archive` alone, `cp` ignores attributes that it fails to copy.
    command.args(["--archive", "--preserve=xattr", "--reflink=always", "/source/.", "/target"]);
    let process = Process::spawn("cp", command).await?;
    within(DISK_TIMEOUT, "clone the volume", process.wait()).await?.check(&[]).map(drop)
}

struct Pause<'a> {
    writers: &'a Writers,
    limit: Duration,
    gate: &'a dyn FreezeGate,
}

impl Pause<'_> {
    async fn run<T>(
        &self,
        work: impl Future<Output = Result<T, Error>> + Send,
    ) -> Result<(T, Duration), Error> {
        frozen(self.writers, self.limit, self.gate, work).await
    }
}
