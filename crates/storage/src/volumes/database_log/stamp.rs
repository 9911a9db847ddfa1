//! The extended attribute by which a subvolume says that it is split.
//!
//! Its value is the subvolume's key in the pool. So it means nothing where an export or a conversion has
//! copied it. It is not in `trusted.*`, because such an attribute fails a conversion.

use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{XattrFlags, fremovexattr, fsetxattr, lgetxattr};
use rustix::io::Errno;

const NAME: &str = "user.swarm.split";

pub(super) fn set(files: &Path) -> io::Result<()> {
    let top = File::open(files)?;
    fsetxattr(&top, NAME, key(files), XattrFlags::empty())?;
    top.sync_all()
}

pub(super) fn remove(files: &Path) -> io::Result<()> {
    let top = File::open(files)?;
    match fremovexattr(&top, NAME) {
        Ok(()) | Err(Errno::NODATA) => Ok(()),
        Err(cause) => Err(cause.into()),
    }
}

pub(super) fn is_set(files: &Path) -> io::Result<bool> {
    let mut value = [0_u8; 256];
    match lgetxattr(files, NAME, &mut value[..]) {
        Ok(length) => Ok(value.get(..length) == Some(key(files))),
        // No key is that long, and a missing pool has a fault of its own.
        Err(Errno::NODATA | Errno::RANGE | Errno::NOENT | Errno::OPNOTSUPP) => Ok(false),
        Err(cause) => Err(cause.into()),
    }
}

fn key(files: &Path) -> &[u8] {
    files.parent().and_then(Path::file_name).unwrap_or_default().as_bytes()
}
