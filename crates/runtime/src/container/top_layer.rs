//! The files that cover those of the image in every container, as Docker's init layer does.
//!
//! runc prepares `/dev` before it enters the root file system. If the image makes `/dev` a link to a
//! folder of the host, runc deletes and creates files there (CVE-2026-41579). The files go straight into
//! the container's own layer, so that a start needs no further snapshot.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::Path;

use crate::rootfs::Layers;

const DIRECTORIES: [&str; 5] = ["dev", "dev/pts", "dev/shm", "proc", "sys"];
const EMPTY_FILES: [&str; 5] =
    [".dockerenv", "dev/console", "etc/hostname", "etc/hosts", "etc/resolv.conf"];
const MTAB: &str = "etc/mtab";
const MOUNTS: &str = "/proc/mounts";

/// Whether [`write()`] creates this absolute path of a container.
pub(super) fn has(path: &Path) -> bool {
    let mut all = DIRECTORIES.iter().chain(&EMPTY_FILES).chain([&MTAB]);
    path.strip_prefix("/").is_ok_and(|path| all.any(|own| path == Path::new(own)))
}

/// Adds the files to the layer of a container that does not run. Follows no link in that layer.
pub(super) fn write(layers: &Layers) -> io::Result<()> {
    let Some(upper) = layers.written() else { return Ok(()) };
    for name in DIRECTORIES {
        directory(&upper.join(name), None)?;
    }
    // The upper directory gives its mode and owner to the merged one.
    let etc = layers.below().iter().find_map(|layer| fs::symlink_metadata(layer.join("etc")).ok());
    directory(&upper.join("etc"), etc.filter(Metadata::is_dir))?;
    for name in EMPTY_FILES {
        or_present(File::create_new(upper.join(name)).map(drop))?;
    }
    or_present(symlink(MOUNTS, upper.join(MTAB)))
}

/// The bytes that [`write()`] has added to the upper directory of a container.
pub(super) fn bytes(upper: &Path) -> u64 {
    let is_written = upper.join(MTAB).read_link().is_ok_and(|it| it == Path::new(MOUNTS));
    if is_written { MOUNTS.len() as u64 } else { 0 }
}

/// Makes `path` a directory. A new one gets the mode and owner of `like`.
fn directory(path: &Path, like: Option<Metadata>) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => return Ok(()),
        Ok(_) => fs::remove_file(path)?,
        Err(_) => {}
    }
    fs::create_dir(path)?;
    let (mode, uid, gid) = like.map_or((0o755, 0, 0), |it| (it.mode(), it.uid(), it.gid()));
    chown(path, Some(uid), Some(gid))?;
    fs::set_permissions(path, Permissions::from_mode(mode))
}

fn or_present(made: io::Result<()>) -> io::Result<()> {
    made.or_else(|error| if error.kind() == ErrorKind::AlreadyExists { Ok(()) } else { Err(error) })
}
