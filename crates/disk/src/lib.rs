//! File systems: free space, the blocks that a store keeps for itself, atomic writes and mounts.
//!
//! Every writer of the daemon leaves [`RESERVE`] free. Containers do not: they may fill the disk to
//! its last block. The daemon has to go on then, since only it can remove their tasks, images and
//! logs. So the stores of managers and workers keep blocks of their own: [`StoreReserve`].
//! A [`Ballast`] keeps blocks for the other writes of a removal.
#![warn(missing_docs)]

mod atomic;
mod ballast;
pub mod mountinfo;
mod store_reserve;

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;

pub use atomic::{AtomicWrite, Durability};
pub use ballast::Ballast;
pub use store_reserve::{FreeSpace, StoreReserve};

/// Bytes that images, logs, copies and archives leave free on every disk.
pub const RESERVE: u64 = 512 << 20;

/// Space of a file system.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    /// Bytes that programs without privileges can use.
    pub free: u64,
    /// Bytes in use.
    pub used: u64,
    /// Free inodes; `None` where their number has no limit.
    pub inodes: Option<u64>,
}

impl Space {
    /// The space of the file system that holds `path`; `None` for one without a limit, as a file
    /// system in memory may be.
    ///
    /// # Errors
    ///
    /// The kernel's, such as for a path that does not exist.
    pub fn of(path: &Path) -> io::Result<Option<Self>> {
        let found = statvfs(path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        Ok((found.f_blocks > 0).then(|| Self {
            free: bytes(found.f_bavail),
            used: bytes(found.f_blocks.saturating_sub(found.f_bfree)),
            inodes: (found.f_files > 0).then_some(found.f_favail),
        }))
    }

    /// How full the file system is, as `df` shows it.
    #[must_use]
    pub const fn percent_used(&self) -> u64 {
        let all = self.used.saturating_add(self.free);
        if all == 0 { 100 } else { self.used.saturating_mul(100).div_ceil(all) }
    }
}

/// Allocates the first `bytes` of a file, which is made if there is none and keeps its length. False
/// when the disk has no room for them.
///
/// # Errors
///
/// The kernel's.
pub fn allocate(path: &Path, bytes: u64) -> io::Result<bool> {
    let mut options = OpenOptions::new();
    let file = options.write(true).create(true).truncate(false).mode(0o600).open(path)?;
    match fallocate(&file, FallocateFlags::KEEP_SIZE, 0, bytes) {
        Ok(()) => Ok(true),
        Err(Errno::NOSPC | Errno::DQUOT) => Ok(false),
        // This file system cannot keep blocks for a file: only free ones count.
        Err(_) => Ok(Space::of(path)?.is_none_or(|space| space.free >= bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_usage_matches_df() {
        let space = |used, free| Space { free, used, inodes: None };

        assert_eq!(space(0, 10).percent_used(), 0);
        assert_eq!(space(801, 199).percent_used(), 81);
        assert_eq!(space(10, 0).percent_used(), 100);
        assert!(Space::of(Path::new("/dev")).unwrap().is_some_and(|dev| dev.free > 0));
    }
}
