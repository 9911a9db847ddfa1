//! Reserves disk blocks for a store, so that it can still write when other programs fill the disk.
//!
//! The stores are sled trees. sled appends to one file, `db`, and stops permanently after a failed
//! write. So blocks beyond the end of `db` are allocated ahead. While the reserve can be refilled,
//! the store may grow. After that, the owner of the store refuses changes that only add something,
//! and changes that remove something use the reserve.
//!
//! When sled truncates `db`, the kernel frees all blocks beyond the new end. The reserve takes back
//! as many as are still free. If containers were faster, the file `spare` replaces half of it.
//!
//! When sled opens a tree it also writes a new file beside `db`. `spare` shrinks first, to make room
//! for that file.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use crate::Space;

/// Bytes of the spare file for starts. Half of the reserve is added: a store stops writing at a quarter.
const SPARE: u64 = 8 << 20;
/// Bytes that the spare file releases for one start. Containers may take them before sled does, so there is
/// enough for several starts.
const START: u64 = 2 << 20;
/// Bytes of one call in [`allocate_in_steps`].
const STEP: u64 = 1 << 20;

/// Room for a store on its disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum FreeSpace {
    /// The reserve is nearly used up: nothing may be written.
    None,
    /// The disk is full and the reserve is in use: only for changes that remove something.
    Short,
    /// The reserve is whole.
    #[default]
    Enough,
}

/// The reserve of a sled tree.
#[derive(Debug)]
pub struct StoreReserve {
    data: File,
    folder: PathBuf,
    bytes: u64,
}

impl StoreReserve {
    /// Makes room for the files that sled writes when it opens the tree in `folder`.
    ///
    /// # Errors
    ///
    /// A file operation fails.
    pub fn release_for_start(folder: &Path) -> io::Result<()> {
        let spare = match OpenOptions::new().write(true).open(folder.join("spare")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            spare => spare?,
        };
        if Space::of(folder)?.is_some_and(|space| space.free < SPARE) {
            spare.set_len(spare.metadata()?.len().saturating_sub(START))?;
        }
        Ok(())
    }

    /// The reserve of the open tree in `folder`: up to `bytes` beyond the end of its file.
    ///
    /// # Errors
    ///
    /// A file operation fails. A full disk is not an error.
    pub fn open(folder: &Path, bytes: u64) -> io::Result<Self> {
        let data = OpenOptions::new().write(true).open(folder.join("db"))?;
        let this = Self { data, folder: folder.to_owned(), bytes };
        let _ = this.fill(u64::MAX);
        this.fill_spare();
        Ok(this)
    }

    fn fill_spare(&self) {
        let mut options = OpenOptions::new();
        let options = options.write(true).create(true).truncate(false).mode(0o600);
        if let Ok(spare) = options.open(self.folder.join("spare")) {
            // Ignore errors: the spare file matters only on a full disk.
            let _ = fallocate(&spare, FallocateFlags::empty(), 0, SPARE + self.bytes / 2);
        }
    }

    /// Gives the store half of its reserve from the spare file. The store's file ends at `end`.
    fn use_spare(&self, end: u64) {
        let spare = OpenOptions::new().write(true).open(self.folder.join("spare"));
        let Ok(spare) = spare else { return };
        let given = spare.metadata().map_or(0, |spare| spare.len()).saturating_sub(SPARE);
        if given > 0 && spare.set_len(SPARE).is_ok() {
            // Another program may have been quicker: then the store waits for room.
            let _ = allocate_in_steps(&self.data, end + self.bytes);
        }
    }

    /// Allocates new blocks for those that the store has used, and returns how much room is left.
    /// `live` is the number of bytes that the store needs: sled reuses the rest of its file.
    #[must_use]
    pub fn fill(&self, live: u64) -> FreeSpace {
        match self.refill(live) {
            // The next blocks that the store uses could not be replaced.
            FreeSpace::Enough if self.free() < self.bytes / 4 => FreeSpace::Short,
            room => room,
        }
    }

    fn refill(&self, live: u64) -> FreeSpace {
        if self.held().is_none_or(|held| held >= self.bytes - self.bytes / 8) {
            return FreeSpace::Enough;
        }
        let end = self.data.metadata().map_or(0, |data| data.len());
        match fallocate(&self.data, FallocateFlags::KEEP_SIZE, end, self.bytes) {
            Ok(()) => {
                self.fill_spare();
                FreeSpace::Enough
            }
            Err(Errno::NOSPC | Errno::DQUOT) => {
                // Not sooner, because the next snapshot needs free blocks too.
                if self.held().is_some_and(|held| held < self.bytes / 2) {
                    let _ = allocate_in_steps(&self.data, end + self.bytes);
                }
                if self.held().is_some_and(|held| held < self.bytes / 16) {
                    self.use_spare(end);
                }
                let held = self.held().unwrap_or(0);
                // Live data takes several times its size in sled's file.
                let reusable =
                    end.saturating_sub(live.saturating_mul(3).saturating_add(self.bytes / 4));
                if held < self.bytes / 16 { FreeSpace::None } else { self.left(held + reusable) }
            }
            // This file system cannot preallocate blocks, so only its free space counts.
            Err(_) if self.free() < self.bytes => self.left(self.free()),
            Err(_) => FreeSpace::Enough,
        }
    }

    /// Free bytes of the disk; `u64::MAX` if the file system has no limit.
    fn free(&self) -> u64 {
        Space::of(&self.folder).ok().flatten().map_or(u64::MAX, |space| space.free)
    }

    const fn left(&self, bytes: u64) -> FreeSpace {
        if bytes < self.bytes / 4 { FreeSpace::None } else { FreeSpace::Short }
    }

    /// Bytes that are allocated beyond the end of the file.
    fn held(&self) -> Option<u64> {
        let data = self.data.metadata().ok()?;
        Some((data.blocks() * 512).saturating_sub(data.len()))
    }
}

impl Drop for StoreReserve {
    /// sled may have truncated its file since the last check, and the next start needs the reserve.
    fn drop(&mut self) {
        let _ = self.refill(u64::MAX);
    }
}

/// Allocates the first `bytes` of a file, or as many as fit. A single call would get nothing from a
/// file system such as tmpfs, unless all of them fit.
fn allocate_in_steps(file: &File, bytes: u64) -> Result<(), Errno> {
    (0..bytes.div_ceil(STEP)).map(|step| step * STEP).try_for_each(|offset| {
        fallocate(file, FallocateFlags::KEEP_SIZE, offset, STEP.min(bytes - offset))
    })
}

/// Allocates the first `bytes` of a file, which is made if there is none and keeps its length. False
/// when the disk has no room for all of them: the file then has those that fit.
///
/// # Errors
///
/// A file operation fails.
pub fn allocate(path: &Path, bytes: u64) -> io::Result<bool> {
    let mut options = OpenOptions::new();
    let file = options.write(true).create(true).truncate(false).mode(0o600).open(path)?;
    match allocate_in_steps(&file, bytes) {
        Ok(()) => Ok(true),
        Err(Errno::NOSPC | Errno::DQUOT) => Ok(false),
        // This file system cannot preallocate blocks, so only its free space counts.
        Err(_) => Ok(Space::of(path)?.is_none_or(|space| space.free >= bytes)),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write;

    use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
    use tempfile::TempDir;

    use super::*;

    const MIB: usize = 1 << 20;

    /// A file system of 32 MiB in memory, with the file of a tree.
    struct SmallDisk(TempDir);

    impl SmallDisk {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            mount("tmpfs", dir.path(), "tmpfs", MountFlags::empty(), c"size=32m").unwrap();
            fs::write(dir.path().join("db"), vec![1; MIB]).unwrap();
            Self(dir)
        }

        fn path(&self) -> &Path {
            self.0.path()
        }

        /// As a container does.
        fn fill(&self) {
            let foreign = self.path().join("foreign");
            let mut file = File::options().append(true).create(true).open(foreign).unwrap();
            while file.write_all(&[1; 4096]).is_ok() {}
        }

        /// As sled does when the last segment of its file is empty.
        fn truncate(&self) {
            let data = OpenOptions::new().write(true).open(self.path().join("db")).unwrap();
            data.set_len(1 << 19).unwrap();
        }

        fn append(&self, bytes: usize) -> io::Result<()> {
            let mut data = OpenOptions::new().append(true).open(self.path().join("db"))?;
            data.write_all(&vec![2; bytes])
        }
    }

    impl Drop for SmallDisk {
        fn drop(&mut self) {
            let _ = unmount(self.path(), UnmountFlags::DETACH);
        }
    }

    #[test]
    #[ignore = "needs root"]
    fn a_store_writes_on_after_others_have_filled_its_disk() {
        let disk = SmallDisk::new();
        let reserve = StoreReserve::open(disk.path(), 8 << 20).unwrap();
        assert_eq!(reserve.fill(u64::MAX), FreeSpace::Enough);

        disk.fill();
        disk.append(2 * MIB).unwrap();
        let after_some = reserve.fill(u64::MAX);
        disk.append(5 * MIB).unwrap();
        let at_the_end = reserve.fill(u64::MAX);
        let after_removals = reserve.fill(0);
        fs::remove_file(disk.path().join("foreign")).unwrap();

        assert_eq!((after_some, at_the_end), (FreeSpace::Short, FreeSpace::None));
        assert_eq!(after_removals, FreeSpace::Short);
        assert_eq!(reserve.fill(u64::MAX), FreeSpace::Enough);
        assert_eq!(disk.append(7 * MIB).map_err(|error| error.kind()), Ok(()));
    }

    #[test]
    #[ignore = "needs root"]
    fn a_store_whose_file_was_cut_on_a_full_disk_can_still_write() {
        let disk = SmallDisk::new();
        let reserve = StoreReserve::open(disk.path(), 8 << 20).unwrap();
        let cut = || {
            disk.truncate();
            disk.fill();
        };

        cut();
        assert_eq!(reserve.fill(u64::MAX), FreeSpace::Short);
        disk.append(MIB).unwrap();
        assert_eq!(reserve.fill(u64::MAX), FreeSpace::Short, "after its first write");

        // The rest of the spare file is for the next start.
        cut();
        assert_eq!(reserve.fill(u64::MAX), FreeSpace::None);
        fs::remove_file(disk.path().join("foreign")).unwrap();
        assert_eq!(reserve.fill(u64::MAX), FreeSpace::Enough);
        cut();
        assert_eq!(reserve.fill(u64::MAX), FreeSpace::Short);
    }

    #[test]
    #[ignore = "needs root"]
    fn reserve_takes_back_the_blocks_that_a_truncation_frees() {
        let disk = SmallDisk::new();
        let reserve = StoreReserve::open(disk.path(), 8 << 20).unwrap();
        disk.fill();
        // The file keeps 3 MiB of its reserve, so a whole one does not fit again.
        disk.append(4 * MIB).unwrap();

        for truncation in 0..3 {
            reserve.data.set_len(4 << 20).unwrap();
            assert_eq!(reserve.fill(u64::MAX), FreeSpace::Short, "truncation {truncation}");
            disk.append(MIB).unwrap();
        }
    }

    #[test]
    #[ignore = "needs root"]
    fn reserve_survives_a_truncation_just_before_a_stop() {
        let disk = SmallDisk::new();

        for start in 0..3 {
            let reserve = StoreReserve::open(disk.path(), 8 << 20).unwrap();
            assert!(reserve.fill(u64::MAX) > FreeSpace::None, "start {start}");
            disk.truncate();
            drop(reserve);
            disk.fill();
        }
    }

    #[test]
    #[ignore = "needs root"]
    fn start_on_full_disk_frees_space_repeatedly() {
        let disk = SmallDisk::new();
        drop(StoreReserve::open(disk.path(), 8 << 20).unwrap());

        for start in 0..3 {
            disk.fill();
            StoreReserve::release_for_start(disk.path()).unwrap();
            let written = fs::write(disk.path().join("snap"), vec![3; MIB]);
            assert!(written.is_ok(), "start {start}: {written:?}");
        }
    }
}
