//! Writes the changes of a container as a layer of an image.
//!
//! Only the directories that the container has written to are read, so the size of its image costs nothing.
//! The format is that of OCI: an empty file `.wh.NAME` removes `NAME` from the layers below.

use std::ffi::{CStr, CString, OsStr};
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Write};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::vec;

use rustix::fs::{FileType, Mode, OFlags, fstat, getxattr_query, openat};
use rustix::io::Errno;
use tokio::time::timeout;

use super::super::top_layer;
use super::PIECE;
use super::pack::{Packer, check_depth, names};
use super::root::{Top, proc};
use super::unpack::{Unpacker, WHITEOUT};
use crate::blocking::{self, Caller};
use crate::content::{BlobFile, BlobWriter};
use crate::rootfs::Layers;
use crate::rpc::UNPACK_TIMEOUT;
use crate::{Error, Runtime};

/// Attribute of a directory that was renamed. Its files are still under the old name in the image.
const REDIRECT: &str = "trusted.overlay.redirect";

impl Runtime {
    /// The changes of a container as a tar, without volumes.
    pub(crate) async fn pack_layer(&self, id: &str) -> Result<BlobFile, Error> {
        let layers = self.layers(id).await?;
        let written = upper_directory(&layers)?;
        let before = self.own_files(layers.clone().image()).await?;
        let after = self.own_files(layers.read_only()).await?;
        let blob = BlobWriter::new(&self.link, &self.options).await?;
        on_thread("write the layer of a container", move |caller| {
            let before = before;
            let after = after;
            let mut blob = blob;
            let tar = caller.watch(&mut blob);
            let mut packer = Packer::new(BufWriter::with_capacity(PIECE, tar));
            let top = |root: &Top| root.0.try_clone();
            let written = OwnedFd::from(File::open(written)?);
            let level = Level::new(Some(top(&before.top)?), Some(written), top(&after.top)?);
            pack(&mut packer, level)?;
            packer.finish()?;
            Ok(blob.finish())
        })
        .await
    }

    /// Unpacks a tar of [`Self::pack_layer`] into a new snapshot. It is not for other layers, which may rely
    /// on the directories and files below them.
    pub(crate) async fn unpack_layer(&self, tar: File, snapshot: Layers) -> Result<(), Error> {
        let upper = upper_directory(&snapshot)?;
        let disks = self.reserves();
        on_thread("unpack the layer of a container", move |caller| {
            let top = Top(File::open(upper)?.into());
            let unpacker =
                Unpacker { top: &top, to: "/".into(), owner: None, keep_kinds: false, disks };
            unpacker.unpack_layer(BufReader::new(caller.watch(tar)))
        })
        .await
    }
}

/// The directory that a container writes to.
pub(super) fn upper_directory(layers: &Layers) -> Result<PathBuf, Error> {
    layers.written().map(Path::to_owned).ok_or_else(|| Error::BadConfig {
        field: "snapshotter",
        why: "only overlayfs records which files a container changed".into(),
    })
}

/// A directory whose changes are being written.
pub(super) struct Level {
    /// In the image; `None` if it is new.
    before: Option<OwnedFd>,
    /// In the upper directory. `None` if that does not tell the changes: then all files count.
    written: Option<OwnedFd>,
    /// In the container.
    after: OwnedFd,
    /// Its name in the tar, with a slash at the end; empty for the root.
    path: Vec<u8>,
    /// The files that are still to be written.
    changed: vec::IntoIter<CString>,
}

impl Level {
    pub(super) fn new(before: Option<OwnedFd>, written: Option<OwnedFd>, after: OwnedFd) -> Self {
        Self { before, written, after, path: Vec::new(), changed: Vec::new().into_iter() }
    }

    /// Writes a whiteout for each removed file, and lists the changed ones.
    fn begin(mut self, packer: &mut Packer<impl Write>, path: Vec<u8>) -> io::Result<Self> {
        let present = names(&self.after)?;
        for name in self.before.as_ref().map(names).transpose()?.unwrap_or_default() {
            if present.binary_search(&name).is_err() {
                packer.empty_file(&[&path[..], WHITEOUT, name.to_bytes()].concat())?;
            }
        }
        let changed = self.written.as_ref().map(names).transpose()?.unwrap_or(present);
        self.path = path;
        self.changed = changed.into_iter();
        Ok(self)
    }

    /// The level of the directory `name`, which is opened as `after`.
    fn below(&self, name: &CStr, after: OwnedFd) -> io::Result<Self> {
        let directory = |parent: &Option<OwnedFd>| match parent {
            Some(parent) => open(parent, name, OFlags::DIRECTORY),
            None => Ok(None),
        };
        let before = directory(&self.before)?;
        let is_renamed = |dir: &OwnedFd| getxattr_query(proc(dir), REDIRECT).is_ok();
        let written = directory(&self.written)?.filter(|dir| before.is_some() && !is_renamed(dir));
        Ok(Self::new(before, written, after))
    }
}

/// Writes the changes below the root directory `top`.
pub(super) fn pack(packer: &mut Packer<impl Write>, top: Level) -> io::Result<()> {
    let mut levels = vec![top.begin(packer, Vec::new())?];
    while let Some(level) = levels.last_mut() {
        let Some(name) = level.changed.next() else {
            levels.pop();
            continue;
        };
        // A name of the upper directory that the container does not see is a whiteout of overlayfs.
        let Some(file) = open(&level.after, &name, OFlags::empty())? else { continue };
        let stat = fstat(&file)?;
        let mut path = [&level.path[..], name.to_bytes()].concat();
        let kind = FileType::from_raw_mode(stat.st_mode);
        let is_blank =
            kind == FileType::Symlink || kind != FileType::Directory && stat.st_size == 0;
        let is_ours = is_blank && top_layer::has(&Path::new("/").join(OsStr::from_bytes(&path)));
        // A layer cannot have a file with the name of a whiteout.
        if is_ours || name.to_bytes().starts_with(WHITEOUT) {
            continue;
        }
        // A tar has no sockets, but this one may have replaced a file of the image.
        if kind == FileType::Socket
            && let Some(before) = &level.before
            && open(before, &name, OFlags::empty())?.is_some()
        {
            packer.empty_file(&[&level.path[..], WHITEOUT, name.to_bytes()].concat())?;
        }
        packer.file(&file, &stat, &path)?;
        if kind == FileType::Directory {
            path.push(b'/');
            let below = level.below(&name, file)?.begin(packer, path)?;
            levels.push(below);
        }
        check_depth(levels.len())?;
    }
    Ok(())
}

/// Follows no link. `None` if there is no such file, or if it is not the directory that `flags` ask for.
fn open(dir: &OwnedFd, name: &CStr, flags: OFlags) -> io::Result<Option<OwnedFd>> {
    let flags = flags | OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match openat(dir, name, flags, Mode::empty()) {
        Err(Errno::NOENT | Errno::NOTDIR) => Ok(None),
        opened => Ok(Some(opened?)),
    }
}

/// As [`blocking::run`], with the deadline of a layer.
async fn on_thread<T: Send + 'static>(
    call: &'static str,
    work: impl FnOnce(Caller) -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    let thread = blocking::run(call, move |caller| work(caller).map_err(Error::of_write(call)));
    let late = |_| Error::TimedOut { call, waited: UNPACK_TIMEOUT };
    timeout(UNPACK_TIMEOUT, thread).await.map_err(late)?
}
