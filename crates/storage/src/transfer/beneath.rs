//! Opens files in a folder that a container controls, without the sandbox.
//!
//! The container can turn any part of a path into a link, a device or a pipe at any moment. So the kernel
//! resolves each path in one call that follows no link and stays in the folder's mount, and a file is opened
//! for its content only after its handle has shown a regular file.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;

/// An open folder.
pub(crate) struct Beneath(File);

impl Beneath {
    /// `folder` itself is trusted, and may be a link.
    pub(crate) fn open(folder: &Path) -> io::Result<Self> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        match rustix::fs::open(folder, flags, Mode::empty()) {
            Ok(folder) => Ok(Self(folder.into())),
            Err(cause) => {
                let cause = io::Error::from(cause);
                Err(io::Error::new(cause.kind(), format!("{}: {cause}", folder.display())))
            }
        }
    }

    /// Opens a regular file for reading; `None` if `path` leads to anything else, or through a link.
    pub(crate) fn read(&self, path: &Path) -> io::Result<Option<File>> {
        self.regular(path, OFlags::RDONLY)
    }

    /// As [`Self::read`], also for writing. Creates a missing file with mode 0600, but not its folder.
    pub(crate) fn write(&self, path: &Path) -> io::Result<Option<File>> {
        if let Some(file) = self.regular(path, OFlags::RDWR)? {
            return Ok(Some(file));
        }
        self.resolve(path, OFlags::RDWR | OFlags::CREATE | OFlags::EXCL, Mode::RUSR | Mode::WUSR)
    }

    fn regular(&self, path: &Path, access: OFlags) -> io::Result<Option<File>> {
        let Some(handle) = self.resolve(path, OFlags::PATH, Mode::empty())? else {
            return Ok(None);
        };
        if !handle.metadata()?.is_file() {
            return Ok(None);
        }
        // Without `NONBLOCK`, the call would wait for a frozen process to give up its lease on the file.
        let flags = access | OFlags::NOATIME | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let same_file = format!("/proc/self/fd/{}", handle.as_raw_fd());
        match rustix::fs::open(same_file, flags, Mode::empty()) {
            Ok(file) => Ok(Some(file.into())),
            Err(Errno::WOULDBLOCK) => Ok(None),
            Err(cause) => Err(cause.into()),
        }
    }

    fn resolve(&self, path: &Path, flags: OFlags, mode: Mode) -> io::Result<Option<File>> {
        let confined = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
        match openat2(&self.0, path, flags | OFlags::CLOEXEC, mode, confined) {
            Ok(file) => Ok(Some(file.into())),
            Err(
                Errno::NOENT
                | Errno::EXIST
                | Errno::NOTDIR
                | Errno::LOOP
                | Errno::XDEV
                | Errno::AGAIN
                | Errno::NAMETOOLONG,
            ) => Ok(None),
            Err(cause) => Err(cause.into()),
        }
    }
}
