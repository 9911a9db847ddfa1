//! The bytes and inodes that stay free on a file system.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::statvfs;
use swarm_disk::Space;

use crate::error::DiskFull;
use swarm_storage::volumes::SpaceHolders;

/// Inodes that images leave free: some file systems have a fixed number of them.
pub(crate) const INODE_RESERVE: u64 = 10_000;

/// A directory, and the bytes that stay free on its file system.
#[derive(Clone, Debug)]
pub(crate) struct FreeSpace {
    pub(crate) dir: PathBuf,
    pub(crate) reserve: u64,
    pub(crate) holders: SpaceHolders,
}

impl FreeSpace {
    pub(crate) fn of(dir: &Path, reserve: u64) -> Self {
        Self { dir: dir.to_owned(), reserve, holders: SpaceHolders::default() }
    }

    /// Refuses more of `what` when less than the reserve is left.
    pub(crate) fn check(&self, what: &str) -> Result<(), DiskFull> {
        let Some(space) = self.space() else { return Ok(()) };
        let limit = if space.free < self.reserve {
            format!("{} MiB", self.reserve >> 20)
        } else if space.inodes.is_some_and(|inodes| inodes < INODE_RESERVE) && self.reserve > 0 {
            format!("{INODE_RESERVE} inodes")
        } else {
            return Ok(());
        };
        let holders = self.holders.summary(&self.dir);
        Err(DiskFull { what: what.to_owned(), limit, dir: self.dir.clone(), holders })
    }

    /// As [`Self::check`], for a write to `path`. Always passes if `path` is on another file system.
    pub(crate) fn check_at(&self, path: &Path, what: &str) -> Result<(), DiskFull> {
        // overlayfs and subvolumes of btrfs have device numbers of their own, but the size of their disk.
        let size = |path: &Path| statvfs(path).ok().map(|it| (it.f_blocks, it.f_frsize));
        let device = |path: &Path| std::fs::metadata(path).ok().map(|it| it.dev());
        if size(path) != size(&self.dir) && device(path) != device(&self.dir) {
            return Ok(());
        }
        let checked = Self::of(path, self.reserve).check(what);
        checked.map_err(|full| DiskFull {
            dir: self.dir.clone(),
            holders: self.holders.summary(&self.dir),
            ..full
        })
    }

    /// `None` if the file system has no limit (a tmpfs may not) or cannot be read. In the latter case the
    /// write reports its own error.
    pub(crate) fn space(&self) -> Option<Space> {
        Space::of(&self.dir).ok().flatten()
    }
}
