//! The loop device of a pool file.
//!
//! `losetup` cannot attach a device that detaches itself, so a daemon that was killed before the mount
//! would leak it. This device exists only while it is open or mounted.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::pool::btrfs::ioctl_result;

pub(crate) const CONTROL: &str = "/dev/loop-control";
const ATTACH_TIMEOUT: Duration = Duration::from_secs(10);

// From `linux/loop.h`.
const GET_STATUS64: libc::Ioctl = 0x4C05;
const SET_CAPACITY: libc::Ioctl = 0x4C07;
const CONFIGURE: libc::Ioctl = 0x4C0A;
const GET_FREE: libc::Ioctl = 0x4C82;
const AUTOCLEAR: u32 = 4;
const DIRECT_IO: u32 = 16;

#[repr(C)]
#[derive(Default)]
struct Status {
    device: u64,
    inode: u64,
    unused: [u32; 9],
    flags: u32,
    rest: [u64; 22],
}

#[repr(C)]
#[derive(Default)]
struct Config {
    fd: i32,
    block_size: u32,
    status: Status,
    reserved: [u64; 8],
}

const _: () = assert!(size_of::<Status>() == 232 && size_of::<Config>() == 304);

/// An open loop device.
pub(crate) struct LoopDevice {
    pub(crate) path: PathBuf,
    handle: File,
}

impl LoopDevice {
    /// Returns `None` unless `path` is an attached loop device.
    pub(crate) fn open(path: &Path) -> io::Result<Option<Self>> {
        if !sysfs(path).join("loop").exists() {
            return Ok(None);
        }
        Ok(Some(Self { path: path.to_owned(), handle: File::open(path)? }))
    }

    /// The only device of `file`: btrfs would corrupt a file that is mounted through two.
    ///
    /// A device may exist already, because containers keep an unmounted pool alive.
    pub(crate) fn attach(file: &File) -> io::Result<Self> {
        let deadline = Instant::now() + ATTACH_TIMEOUT;
        let metadata = file.metadata()?;
        loop {
            if let Some(device) = Self::find(&metadata)? {
                return Ok(device);
            }
            let attached = Self::attach_free(file);
            let lost_race = attached.as_ref().is_err_and(|error| {
                matches!(
                    Errno::from_io_error(error),
                    Some(Errno::AGAIN | Errno::BUSY | Errno::NXIO)
                )
            });
            if !lost_race || Instant::now() >= deadline {
                return attached;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    fn find(file: &Metadata) -> io::Result<Option<Self>> {
        let paths =
            fs::read_dir("/sys/block")?.flatten().map(|it| Path::new("/dev").join(it.file_name()));
        let mut devices = paths.filter_map(|path| Self::open(&path).ok().flatten());
        Ok(devices.find(|device| device.is_backed_by(file).unwrap_or(false)))
    }

    fn attach_free(file: &File) -> io::Result<Self> {
        // The device shares this open file, so the lock lasts until the device is detached.
        flock(file, FlockOperation::NonBlockingLockExclusive)?;
        let control = File::open(CONTROL)?;
        // SAFETY: the request has no argument.
        let number = ioctl_result(unsafe { libc::ioctl(control.as_raw_fd(), GET_FREE, 0) })?;
        let path = PathBuf::from(format!("/dev/loop{number}"));
        let writable = File::options().read(true).write(true).open(&path)?;
        let config = Config {
            fd: file.as_raw_fd(),
            // Direct I/O needs blocks that are at least as large as those of the disk below.
            block_size: 4096,
            status: Status { flags: AUTOCLEAR | DIRECT_IO, ..Status::default() },
            ..Config::default()
        };
        // SAFETY: `Config` has the layout of `loop_config`.
        ioctl_result(unsafe { libc::ioctl(writable.as_raw_fd(), CONFIGURE, &raw const config) })?;
        // Some kernels refuse to mount a device that is open for writing.
        Ok(Self { handle: File::open(&path)?, path })
    }

    pub(crate) fn is_backed_by(&self, file: &Metadata) -> io::Result<bool> {
        let mut status = Status::default();
        // SAFETY: `Status` has the layout of `loop_info64`.
        ioctl_result(unsafe {
            libc::ioctl(self.handle.as_raw_fd(), GET_STATUS64, &raw mut status)
        })?;
        Ok(status.device == file.dev() && status.inode == file.ino())
    }

    /// Makes the device refuse discards, which punch holes into the file, and pass on every flush.
    pub(crate) fn configure_queue(&self) -> io::Result<()> {
        let queue = sysfs(&self.path).join("queue");
        fs::write(queue.join("discard_max_bytes"), "0")?;
        // "write through" drops flushes, and may remain from the device's previous user.
        fs::write(queue.join("write_cache"), "write back")
    }

    pub(crate) fn resize_to_file(&self) -> io::Result<()> {
        // SAFETY: the request has no argument.
        ioctl_result(unsafe { libc::ioctl(self.handle.as_raw_fd(), SET_CAPACITY, 0) })?;
        Ok(())
    }
}

fn sysfs(device: &Path) -> PathBuf {
    Path::new("/sys/block").join(device.file_name().unwrap_or_default())
}
