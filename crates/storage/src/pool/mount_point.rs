//! The folder on which a pool is mounted.
//!
//! It is immutable. Otherwise, while the pool is not mounted, a `mkdir -p` of a volume's path would
//! give a database an empty folder, whose files the next mount hides.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use rustix::fs::{
    AtFlags, CWD, IFlags, StatxAttributes, StatxFlags, ioctl_getflags, ioctl_setflags, statx,
};
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags, mount_bind, mount_remount};

use crate::pool::Error;

/// Reads must not count as changes, and the pool holds files that other nodes sent.
pub(crate) const FLAGS: MountFlags =
    MountFlags::NOATIME.union(MountFlags::NOSUID).union(MountFlags::NODEV);

pub(crate) fn is_mounted(path: &Path) -> bool {
    statx(CWD, path, AtFlags::empty(), StatxFlags::empty())
        .is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

/// A host that was restored from a file-level backup has its volumes here, and a new pool would hide them.
pub(crate) fn require_empty(path: &Path) -> Result<(), Error> {
    if fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some()) {
        let reason = "it is a plain folder with files, as after a restore of the host; \
                      see docs/guides/install.md to make them plain volumes";
        return Err(Error::Damaged { path: path.to_owned(), reason: reason.into() });
    }
    Ok(())
}

pub(crate) fn prepare(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    change_flags(path, |flags| flags | IFlags::IMMUTABLE)
}

pub(crate) fn bind(source: &Path, path: &Path) -> io::Result<()> {
    prepare(path)?;
    mount_bind(source, path)?;
    Ok(mount_remount(path, MountFlags::BIND | FLAGS, "")?)
}

/// Processes that still use the pool keep it alive until they exit.
pub(crate) fn unmount(path: &Path) -> io::Result<()> {
    if is_mounted(path) {
        rustix::mount::unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?;
    }
    Ok(())
}

pub(crate) fn remove(path: &Path) -> io::Result<()> {
    if !path.exists() {
        return Ok(());
    }
    change_flags(path, |flags| flags - IFlags::IMMUTABLE)?;
    fs::remove_dir(path)
}

fn change_flags(path: &Path, change: impl FnOnce(IFlags) -> IFlags) -> io::Result<()> {
    let dir = File::open(path)?;
    match ioctl_getflags(&dir).and_then(|flags| ioctl_setflags(&dir, change(flags))) {
        // This file system has no such flags.
        Err(Errno::NOTTY | Errno::OPNOTSUPP) => Ok(()),
        other => Ok(other?),
    }
}
