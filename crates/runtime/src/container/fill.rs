//! Copies the image's files at the mount point into an empty volume, as Docker does.
//!
//! A thread of its own mounts the image. A mark in the volume shows that copying has begun. An
//! interrupted copy is continued, and does not replace existing files.

mod owner;
mod tree;

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use containerd_client::types::Mount;
use rustix::fs::{
    Mode, OFlags, ResolveFlags, StatVfsMountFlags, fstatfs, open, statfs, statvfs, syncfs,
};

use crate::free_space::FreeSpace;
use crate::rootfs::Layers;
use owner::GivenOwner;
use swarm_storage::volumes::{options, store};
use tree::Top;

const MARK: &str = "filling";
/// The content of the mark if the image also sets the volume's owner. Otherwise it is empty.
const SETS_OWNER: &[u8] = b"owner";

/// Stack size for recursing into nested directories.
const STACK: usize = 8 << 20;

/// A volume and the path in the image that fills it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Filling {
    pub(crate) volume: String,
    pub(crate) target: String,
    /// The service and the image of a task, which Compose would run in one container. `None` for a plain
    /// container.
    pub(crate) filler: Option<String>,
}

/// Fills volumes that are empty or were not filled completely.
pub(crate) fn fill(dir: &Path, reserve: u64, rootfs: &[Mount], all: &[Filling]) -> io::Result<()> {
    let mut open = Vec::new();
    for filling in all {
        if is_open(dir, filling)? {
            open.push(filling.clone());
        }
    }
    if open.is_empty() {
        return Ok(());
    }
    let Some(layers) = Layers::of(rootfs).map(Layers::image) else { return Ok(()) };
    let dir = dir.to_owned();
    // Use a dedicated thread, because it never returns to the original mount namespace.
    let filled =
        std::thread::Builder::new().name("fill".into()).stack_size(STACK).spawn(move || {
            let image = layers.mount(&dir)?;
            open.iter().try_for_each(|filling| one(&dir, reserve, &image, filling))
        });
    filled?.join().map_err(|_| io::Error::other("filling a volume broke off"))?
}

fn is_open(dir: &Path, filling: &Filling) -> io::Result<bool> {
    let data = store::data(dir, &filling.volume);
    if statvfs(&data)?.f_flag.contains(StatVfsMountFlags::RDONLY) {
        return Ok(false);
    }
    let marked = dir.join(&filling.volume).join(MARK).try_exists()?;
    Ok(marked || fs::read_dir(data)?.next().is_none())
}

fn one(dir: &Path, reserve: u64, image: &OwnedFd, filling: &Filling) -> io::Result<()> {
    let Some(from) = directory(image, &filling.target)? else { return Ok(()) };
    // The start would refuse such a mount, but only after a copy of the whole image.
    let found = rustix::fs::fstat(&from)?;
    let root = rustix::fs::fstat(image)?;
    if (found.st_dev, found.st_ino) == (root.st_dev, root.st_ino) {
        let text = format!("{} is a link to / in the image: mount it elsewhere", filling.target);
        return Err(io::Error::other(text));
    }
    let volume = dir.join(&filling.volume);
    let mark = volume.join(MARK);
    let flags = OFlags::DIRECTORY | OFlags::CLOEXEC | OFlags::RDONLY;
    let data = store::data(dir, &filling.volume);
    let to = open(&data, flags, Mode::empty())?;
    // A volume on a file system of its own may use all of it.
    // Each subvolume has a device number, but the pool may be a part of the host's disk.
    let shares_disk = data.is_symlink() && fstatfs(&to)?.f_type == statfs(dir)?.f_type;
    let is_mounted = !shares_disk && fs::metadata(&data)?.dev() != fs::metadata(dir)?.dev();
    let reserve = if is_mounted { 0 } else { reserve };
    let known = store::read(dir, &filling.volume).map_err(io::Error::other)?;
    let given = GivenOwner::read(&volume)?;
    let settings = known.map(|volume| volume.options).unwrap_or_default();
    // An interrupted copy may have set the owner, which must not count as a program's choice.
    let was_setting_owner = fs::metadata(&mark).is_ok_and(|it| it.len() > 0);
    // A tmpfs has a new root whenever it is mounted.
    let is_tmpfs = settings.get("type").is_some_and(|it| it == "tmpfs");
    let top = if options::is_bind(&settings) {
        Top::Preserved
    } else if was_setting_owner || is_tmpfs {
        Top::Copied
    } else {
        given.treatment(&to, filling.filler.as_deref())?
    };
    if !was_setting_owner {
        fs::write(&mark, if top == Top::Copied { SETS_OWNER } else { &[] })?;
    }
    File::open(&mark)?.sync_all()?;
    File::open(&volume)?.sync_all()?;
    tree::copy(&from, &to, top, &FreeSpace::of(&data, reserve))?;
    if top == Top::Copied {
        given.record(&volume, &to, filling.filler.as_deref())?;
    }
    syncfs(to.as_fd())?;
    fs::remove_file(&mark)?;
    File::open(&volume)?.sync_all()
}

/// A directory of the image; links are followed within it. `None` when there is none.
pub(crate) fn directory(image: &OwnedFd, target: &str) -> io::Result<Option<OwnedFd>> {
    let flags = OFlags::DIRECTORY | OFlags::CLOEXEC | OFlags::RDONLY;
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    match crate::resolve::open_within(image, target, flags, resolve) {
        Err(rustix::io::Errno::NOENT | rustix::io::Errno::NOTDIR | rustix::io::Errno::LOOP) => {
            Ok(None)
        }
        found => Ok(Some(found?)),
    }
}

#[cfg(test)]
mod tests;
