//! File systems: free space, the blocks that a store keeps for itself, atomic writes and mounts.
//!
//! Every writer of the daemon leaves [`RESERVE`] free. Containers do not: they may fill the disk to
//! its last block. The daemon has to go on then, since only it can remove their tasks, images and
//! logs. So the stores of managers and workers keep blocks of their own: [`StoreReserve`].
//! A [`Ballast`] keeps blocks for the other writes of a removal.
//!
//! The client uses [`AtomicWrite`], so the parts that need Linux are left out on other systems.
#![warn(missing_docs)]

mod atomic;
#[cfg(target_os = "linux")]
mod ballast;
#[cfg(target_os = "linux")]
pub mod mountinfo;
#[cfg(target_os = "linux")]
mod store_reserve;

use std::io;
use std::path::Path;

use rustix::fs::statvfs;

pub use atomic::{AtomicWrite, Durability};
#[cfg(target_os = "linux")]
pub use ballast::Ballast;
#[cfg(target_os = "linux")]
pub use store_reserve::{FreeSpace, StoreReserve, allocate};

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
    /// The file system cannot be queried, for example because the path does not exist.
    pub fn of(path: &Path) -> io::Result<Option<Self>> {
        let found = statvfs(path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        Ok((found.f_blocks > 0).then(|| Self {
            free: bytes(found.f_bavail),
            used: bytes(found.f_blocks.saturating_sub(found.f_bfree)),
            inodes: (found.f_files > 0).then_some(found.f_favail),
        }))
    }

    /// Bytes that are in use or free.
    #[must_use]
    pub const fn size(&self) -> u64 {
        self.used.saturating_add(self.free)
    }

    /// How full the file system is, as `df` shows it.
    #[must_use]
    pub const fn percent_used(&self) -> u64 {
        let all = self.size();
        if all == 0 { 100 } else { self.used.saturating_mul(100).div_ceil(all) }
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
