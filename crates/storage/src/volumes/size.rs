//! Measures the disk usage of volumes, as `du -x` does, within a time limit.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, Statx, StatxFlags, openat, statx};
use rustix::io::Errno;

use super::{Volume, database_log, store};
use crate::volumes::Error;

/// Maximum number of nested directories. Each level needs a file descriptor.
pub(super) const MAX_DEPTH: usize = 128;
/// Unit of `stx_blocks`, in bytes.
const BLOCK: u64 = 512;
pub(super) const DIRECTORY: OFlags =
    OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Measures the volumes in `dir` until `end`. Leaves out volumes with options, and those that take longer.
///
/// # Errors
///
/// [`Error::Io`] when the directory of volumes cannot be read.
pub fn measure_all(dir: &Path, end: Instant) -> Result<BTreeMap<String, VolumeSize>, Error> {
    let mut left = store::list(dir)?;
    let mut sizes = BTreeMap::new();
    left.retain(|volume| volume.options.is_empty());
    // Each volume gets a share of the time. In the second round, large ones get the rest.
    for _ in 0..2 {
        for (index, volume) in left.iter().enumerate() {
            let now = Instant::now();
            let count = left.len() - index;
            let share = end.saturating_duration_since(now) / count.try_into().unwrap_or(u32::MAX);
            let size = measure_with_log(dir, volume, now + share);
            sizes.extend(size.map(|size| (volume.name.clone(), size)));
        }
        left.retain(|volume| !sizes.contains_key(&volume.name));
    }
    Ok(sizes)
}

/// The bytes below a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct VolumeSize {
    /// In whole blocks, with those of directories.
    pub disk: u64,
    /// The lengths of the files.
    pub content: u64,
}

fn measure_with_log(dir: &Path, volume: &Volume, deadline: Instant) -> Option<VolumeSize> {
    let mut total = measure(&volume.mountpoint, deadline)?;
    for plain in database_log::plain_folders(&dir.join(&volume.name)).ok()? {
        let size = measure(&plain, deadline)?;
        total.disk = total.disk.saturating_add(size.disk);
        total.content = total.content.saturating_add(size.content);
    }
    Some(total)
}

/// `None` after the deadline, and if a directory cannot be read or is nested too deeply.
#[must_use]
pub fn measure(top: &Path, deadline: Instant) -> Option<VolumeSize> {
    let flags = AtFlags::SYMLINK_NOFOLLOW;
    let fields = StatxFlags::BASIC_STATS;
    let device = |stat: &Statx| (stat.stx_dev_major, stat.stx_dev_minor);
    let own = device(&statx(CWD, top, flags, fields).ok()?);
    let mut open = vec![Dir::new(openat(CWD, top, DIRECTORY, Mode::empty()).ok()?).ok()?];
    let mut total = VolumeSize::default();
    while let Some(dir) = open.last_mut() {
        let entry = match dir.next() {
            None | Some(Err(Errno::NOENT)) => {
                open.pop();
                continue;
            }
            Some(entry) => entry.ok()?,
        };
        let at = dir.fd().ok()?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }
        (Instant::now() < deadline).then_some(())?;
        // Containers remove and replace files during the walk.
        let stat = match statx(at, name, flags, fields) {
            Ok(stat) if device(&stat) == own => stat,
            Ok(_) | Err(Errno::NOENT) => continue,
            Err(_) => return None,
        };
        let is_dir = FileType::from_raw_mode(stat.stx_mode.into()).is_dir();
        // Each hard link counts its share, so the walk needs no list of inodes.
        let links = if is_dir { 1 } else { u64::from(stat.stx_nlink.max(1)) };
        total.disk = total.disk.saturating_add(stat.stx_blocks.saturating_mul(BLOCK) / links);
        total.content =
            total.content.saturating_add(if is_dir { 0 } else { stat.stx_size / links });
        if is_dir {
            match openat(at, name, DIRECTORY, Mode::empty()) {
                Ok(below) if open.len() < MAX_DEPTH => open.push(Dir::new(below).ok()?),
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => {}
                _ => return None,
            }
        }
    }
    Some(total)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::*;

    #[test]
    fn size_counts_hard_links_once_and_follows_no_symlink() {
        const MIB: u64 = 1 << 20;
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path().join("data");
        let later = Instant::now() + Duration::from_secs(60);
        let noise: Vec<u8> = (0..MIB).map(|_| rand::random()).collect();
        fs::create_dir_all(top.join("deep")).unwrap();
        fs::write(top.join("deep/file"), &noise).unwrap();
        fs::hard_link(top.join("deep/file"), top.join("link")).unwrap();
        fs::write(dir.path().join("outside"), &noise).unwrap();
        std::os::unix::fs::symlink(dir.path(), top.join("up")).unwrap();

        let size = measure(&top, later).unwrap().disk;

        assert!((MIB..MIB * 3 / 2).contains(&size), "{size}");
        assert_eq!(measure(&top, Instant::now()), None);
    }
}
