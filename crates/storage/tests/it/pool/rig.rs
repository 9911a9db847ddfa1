//! A small disk with a volume directory.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::mount::{UnmountFlags, unmount};
use swarm_storage::pool::{Pool, subvolume};
use tempfile::TempDir;
use testkit::Wait;

pub(crate) const MIB: u64 = 1 << 20;
pub(crate) const RESERVE: u64 = 32 * MIB;

/// A block that direct I/O accepts.
#[repr(align(4096))]
pub(crate) struct Block(pub(crate) [u8; 4096]);

/// Runs a script in `dir`, and returns its output.
#[track_caller]
pub(crate) fn sh(dir: &Path, script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// Appends to a file until its file system is full.
pub(crate) fn fill(path: &Path, mut after_write: impl FnMut()) {
    let mut file = File::options().create(true).append(true).open(path).unwrap();
    let bytes = vec![7; 1 << 20];
    loop {
        match file.write_all(&bytes) {
            Ok(()) => after_write(),
            Err(error) => return assert_eq!(error.kind(), ErrorKind::StorageFull),
        }
    }
}

pub(crate) struct Rig {
    pub(crate) pool: Pool,
    /// The disk's mount point, which is also the volume directory.
    pub(crate) disk: PathBuf,
    dir: TempDir,
}

impl Rig {
    pub(crate) fn ext4(mib: u64) -> Self {
        Self::new("mkfs.ext4 -q -b 4096 -m 0 -N 1000 -E lazy_journal_init=1", mib)
    }

    pub(crate) fn btrfs() -> Self {
        Self::new("mkfs.btrfs -q -m single", 256)
    }

    fn new(mkfs: &str, mib: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        sh(
            dir.path(),
            &format!("truncate -s {mib}M img; {mkfs} img; mkdir disk; mount -o loop img disk"),
        );
        let disk = dir.path().join("disk");
        Self { pool: Pool::new(&disk, None, RESERVE), disk, dir }
    }

    /// Creates the pool and a subvolume with the file `row`.
    pub(crate) fn volume(&self) -> PathBuf {
        self.pool.create().unwrap();
        let path = self.path("volume");
        subvolume::create(&path).unwrap();
        sh(&path, "printf kept >row; sync row");
        path
    }

    #[track_caller]
    pub(crate) fn assert_row(&self, key: &str) {
        assert_eq!(fs::read_to_string(self.path(key).join("row")).unwrap(), "kept");
    }

    pub(crate) fn path(&self, key: &str) -> PathBuf {
        self.pool.root().join(key).join("data")
    }

    pub(crate) fn file(&self) -> PathBuf {
        self.disk.join(".pool.img")
    }

    /// A line for each loop device of the pool file.
    pub(crate) fn devices(&self, columns: &str) -> String {
        sh(&self.disk, &format!("losetup --raw -n -O {columns} -j .pool.img"))
    }

    pub(crate) fn unmount_pool(&self) {
        sh(&self.disk, "umount -l .pool");
        Wait::DEFAULT.until("the device is detached", || self.devices("NAME").is_empty());
    }

    /// Stops all writes to the disk, and drops what its journal has not committed.
    pub(crate) fn cut_power(&self) {
        const SHUTDOWN: rustix::ioctl::Opcode = rustix::ioctl::opcode::read::<u32>(b'X', 125);
        const NO_LOG_FLUSH: u32 = 2;
        sh(&self.disk, "mountpoint .");
        let disk = File::open(&self.disk).unwrap();
        // SAFETY: the request reads one `u32`.
        unsafe {
            rustix::ioctl::ioctl(disk, rustix::ioctl::Setter::<SHUTDOWN, u32>::new(NO_LOG_FLUSH))
        }
        .unwrap();
    }

    pub(crate) fn reboot(&self) {
        unmount(self.pool.root(), UnmountFlags::DETACH).unwrap();
        Wait::DEFAULT
            .until("the disk is unmounted", || unmount(&self.disk, UnmountFlags::empty()).is_ok());
        Wait::DEFAULT
            .until("the disk is detached", || sh(self.dir.path(), "losetup -j img").is_empty());
        sh(self.dir.path(), "mount -o loop img disk");
        self.pool.open().unwrap();
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        for path in [self.pool.root(), &self.disk] {
            let _ = unmount(path, UnmountFlags::DETACH);
        }
    }
}
