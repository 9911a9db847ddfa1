//! Finds out whether the files of a volume have changed since a checkpoint.
//!
//! A checkpoint is a ctime, in nanoseconds since the Unix epoch. No container can set a ctime, and a
//! deletion or rename changes that of the folder. So a checkpoint reads no file of the volume.
//!
//! The ctime of the top folder also changes without a write: PostgreSQL's image sets its mode at each
//! start, and each new container fills an empty volume. [`TopFolder`] tells these from a deletion.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, StatxFlags, openat, statx};
use serde::{Deserialize, Serialize};

use super::size::{DIRECTORY, MAX_DEPTH};

/// Longer than one step of the coarsest timestamps: 1 s, on ext4 with small inodes.
const TICK_TIMEOUT: Duration = Duration::from_secs(3);
/// A longer walk counts as a change. Other callers wait 30 s for the lock of the volume.
const WALK_TIMEOUT: Duration = Duration::from_secs(25);
/// A release does not wait for a longer listing. The ctime of the top folder then decides.
const MAX_ENTRIES: usize = 10_000;

/// The state of the top folder, apart from its entries' ctimes. A new or renamed entry has a new
/// ctime, so a deletion shows either in a ctime or in the number of entries.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct TopFolder {
    entries: usize,
    /// Owner, group and mode. `None` for an empty folder, which takes those of each image.
    access: Option<[u32; 3]>,
}

impl TopFolder {
    /// `None` if it is unreadable or too large.
    pub(super) fn read(top: &Path) -> Option<Self> {
        let mut listing = fs::read_dir(top).ok()?.take(MAX_ENTRIES);
        let entries = listing.try_fold(0, |count: usize, it| it.ok().map(|_| count + 1))?;
        let stat = fs::metadata(top).ok()?;
        let access = (entries > 0).then(|| [stat.uid(), stat.gid(), stat.mode()]);
        (entries < MAX_ENTRIES).then_some(Self { entries, access })
    }
}

/// Returns a ctime that separates all earlier changes from all later ones. The kernel's timestamps advance in
/// steps, so this touches `probe` until the next step. `probe` is on the volume's file system.
pub(super) fn take(probe: &Path) -> io::Result<u64> {
    let touch = || {
        fs::set_permissions(probe, fs::metadata(probe)?.permissions())?;
        ctime(probe)
    };
    let first = touch()?;
    let deadline = Instant::now() + TICK_TIMEOUT;
    loop {
        thread::sleep(Duration::from_millis(1));
        let next = touch()?;
        if next != first || Instant::now() >= deadline {
            return Ok(next);
        }
    }
}

/// True if `top` or an entry below it has changed, or if the walk cannot tell. `before` is the top
/// folder at the checkpoint, if that is known.
pub(super) fn has_changed(top: &Path, checkpoint: u64, before: Option<TopFolder>) -> bool {
    find_change(top, checkpoint, before).unwrap_or_else(|error| {
        tracing::warn!(folder = %top.display(), %error, "cannot tell whether a volume has changed");
        true
    })
}

fn find_change(top: &Path, checkpoint: u64, before: Option<TopFolder>) -> io::Result<bool> {
    if ctime(top)? >= checkpoint && (before.is_none() || before != TopFolder::read(top)) {
        return Ok(true);
    }
    let deadline = Instant::now() + WALK_TIMEOUT;
    let mut open = vec![Dir::new(openat(CWD, top, DIRECTORY, Mode::empty())?)?];
    while let Some(dir) = open.last_mut() {
        let Some(entry) = dir.next().transpose()? else {
            open.pop();
            continue;
        };
        let at = dir.fd()?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }
        let stat = statx(at, name, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::BASIC_STATS)?;
        if nanos(stat.stx_ctime.tv_sec, stat.stx_ctime.tv_nsec.into()) >= checkpoint {
            return Ok(true);
        }
        if FileType::from_raw_mode(stat.stx_mode.into()).is_dir() {
            let below = openat(at, name, DIRECTORY, Mode::empty())?;
            open.push(Dir::new(below)?);
        }
        if open.len() > MAX_DEPTH || Instant::now() >= deadline {
            return Err(io::Error::other("it has too many files or nested folders"));
        }
    }
    Ok(false)
}

fn ctime(path: &Path) -> io::Result<u64> {
    fs::metadata(path).map(|it| nanos(it.ctime(), it.ctime_nsec()))
}

pub(super) fn nanos(seconds: i64, nanos: i64) -> u64 {
    u64::try_from(seconds.saturating_mul(1_000_000_000).saturating_add(nanos)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::fs::{File, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn change_directly_after_a_checkpoint_counts_and_one_directly_before_does_not() {
        type Edit = fn(&Path) -> io::Result<()>;
        let cases: [(&str, Edit); 9] = [
            ("read", |top| fs::read(top.join("deep/file")).map(drop)),
            ("delete at the top", |top| fs::remove_file(top.join("file"))),
            ("same mode", |top| fs::set_permissions(top, fs::metadata(top)?.permissions())),
            ("other mode", |top| fs::set_permissions(top, Permissions::from_mode(0o701))),
            ("replace at the top", |top| {
                fs::remove_file(top.join("file"))?;
                fs::write(top.join("other"), "a")
            }),
            ("delete below", |top| fs::remove_file(top.join("deep/file"))),
            ("rename", |top| fs::rename(top.join("deep"), top.join("other"))),
            ("lose the folder", |top| fs::remove_dir_all(top)),
            ("overwrite with the same size and mtime", |top| {
                let path = top.join("deep/file");
                let modified = fs::metadata(&path)?.modified()?;
                fs::write(&path, "b")?;
                File::open(&path)?.set_modified(modified)
            }),
        ];
        for (case, edit) in cases {
            let dir = tempfile::tempdir().unwrap();
            let top = dir.path().join("_data");
            fs::create_dir_all(top.join("deep")).unwrap();
            fs::write(top.join("file"), "a").unwrap();
            fs::write(top.join("deep/file"), "a").unwrap();

            let checkpoint = take(dir.path()).unwrap();
            let before = TopFolder::read(&top);
            edit(&top).unwrap();

            let is_change = !["read", "same mode"].contains(&case);
            assert_eq!(has_changed(&top, checkpoint, before), is_change, "{case}");
            assert_eq!(has_changed(&top, checkpoint, None), case != "read", "{case}");
        }
    }
}
