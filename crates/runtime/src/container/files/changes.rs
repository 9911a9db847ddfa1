//! Finds the files that a container added, changed and deleted.

use std::collections::BTreeSet;
use std::ffi::{CStr, CString, OsStr};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use futures::future::BoxFuture;
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat, open, openat, statat};
use rustix::io::Errno;

use super::super::{list, top_layer};
use super::layer::upper_directory;
use super::pack::names;
use super::root::Top;
use crate::{Error, Runtime};

/// Maximum directory depth. Each level costs a stack frame and three descriptors.
const DEPTH: usize = 256;
/// Most bytes of paths in an answer.
const PATHS: usize = 64 << 20;

/// How a container changed a file of its image.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// It changed the content, the owner or the mode; or a file below the directory.
    Modified,
    /// The image does not have it.
    Added,
    /// Only the image has it.
    Deleted,
}

/// A file that differs between a container and its image.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileChange {
    /// Absolute path in the container.
    pub path: PathBuf,
    /// The difference.
    pub change: Change,
}

impl Runtime {
    /// The files that differ between a container and its image, by path. Volumes do not count.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when there is no such container, and [`Error::BadConfig`] when containerd's
    /// snapshotter is not overlayfs.
    pub fn file_changes<'a>(
        &'a self,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Vec<FileChange>, Error>> {
        Box::pin(async move {
            const CALL: &str = "compare a container with its image";
            let record = self.container(id).await?;
            let spec = list::spec(&record)?;
            let layers = self.layers(id).await?;
            let written = upper_directory(&layers)?;
            let before = self.own_files(layers.clone().image()).await?;
            let after = self.own_files(layers.read_only()).await?;
            let mounts = spec.mounts().iter().flatten();
            let mount_points = mounts.map(|mount| mount.destination().clone()).collect();
            let compare = move |_: &Path| {
                let found = Comparison::all(&written, &before.top, &after.top, mount_points);
                found.map_err(Error::io(CALL))
            };
            self.walk(&list::extension(&record).stack, CALL, compare).await
        })
    }
}

/// One directory as seen in the image, in the container's layer and in the container.
struct Level<'a> {
    /// In the image; `None` if it is new.
    before: Option<&'a OwnedFd>,
    /// In the layer of the container, which has at least all files that it changed. `None` below a
    /// new directory: everything there counts.
    written: Option<&'a OwnedFd>,
    /// In the container.
    after: &'a OwnedFd,
}

struct Comparison {
    /// Where the container sees mounts. runc makes these files and directories if they are missing.
    mount_points: BTreeSet<PathBuf>,
    found: Vec<FileChange>,
    /// Bytes of [`PATHS`] that are left.
    left: usize,
}

impl Comparison {
    /// The differences, by path.
    fn all(
        written: &Path,
        before: &Top,
        after: &Top,
        mount_points: BTreeSet<PathBuf>,
    ) -> io::Result<Vec<FileChange>> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let written = open(written, flags, Mode::empty())?;
        let mut comparison = Self { mount_points, found: Vec::new(), left: PATHS };
        let top = Level { before: Some(&before.0), written: Some(&written), after: &after.0 };
        comparison.directory(&top, Path::new("/"))?;
        comparison.found.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(comparison.found)
    }

    /// Compares the files of a directory; true if some differ.
    fn directory(&mut self, level: &Level<'_>, path: &Path) -> io::Result<bool> {
        if path.components().count() > DEPTH {
            let why = format!("more than {DEPTH} directories within each other");
            return Err(io::Error::other(why));
        }
        let mut all = BTreeSet::new();
        for dir in [level.before, level.written.or(Some(level.after))].into_iter().flatten() {
            all.extend(names(dir)?);
        }
        let count = self.found.len();
        for name in all {
            let path = path.join(OsStr::from_bytes(name.to_bytes()));
            if let Some(change) = self.file(level, &name, &path)? {
                let left = self.left.checked_sub(path.as_os_str().len());
                self.left = left.ok_or_else(|| io::Error::other("too many files differ"))?;
                self.found.push(FileChange { path, change });
            }
        }
        Ok(self.found.len() > count)
    }

    fn file(
        &mut self,
        level: &Level<'_>,
        name: &CString,
        path: &Path,
    ) -> io::Result<Option<Change>> {
        let before = level.before.map(|dir| look(dir, name)).transpose()?.flatten();
        let Some(after) = look(level.after, name)? else {
            return Ok(before.map(|_| Change::Deleted));
        };
        let written = level.written.map(|dir| look(dir, name)).transpose()?;
        if before.is_some() && written.is_some_and(|found| found.is_none()) {
            return Ok(None);
        }
        let is_directory =
            |stat: &Stat| FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
        let mut differs_below = false;
        if is_directory(&after) {
            let was_directory = before.as_ref().is_some_and(is_directory);
            let below = |dir: Option<&OwnedFd>| dir.map(|dir| directory(dir, name)).transpose();
            let old = if was_directory { below(level.before)? } else { None };
            let written = below(level.written)?;
            let new = directory(level.after, name)?;
            let below = Level { before: old.as_ref(), written: written.as_ref(), after: &new };
            differs_below = self.directory(&below, path)?;
        }
        let is_empty = is_directory(&after) || after.st_size == 0;
        let is_mount_point = self.mount_points.iter().any(|point| point.starts_with(path));
        let is_link = FileType::from_raw_mode(after.st_mode) == FileType::Symlink;
        Ok(match before {
            _ if top_layer::has(path) && !differs_below && (is_empty || is_link) => None,
            None if is_mount_point && !differs_below && is_empty => None,
            None => Some(Change::Added),
            Some(before) if differs_below || differ(&before, &after) => Some(Change::Modified),
            Some(_) => None,
        })
    }
}

/// `None` when there is no such file.
fn look(dir: &OwnedFd, name: &CStr) -> io::Result<Option<Stat>> {
    match statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => Ok(None),
        found => Ok(Some(found?)),
    }
}

fn directory(dir: &OwnedFd, name: &CStr) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(openat(dir, name, flags, Mode::empty())?)
}

fn differ(before: &Stat, after: &Stat) -> bool {
    let own = |it: &Stat| (it.st_mode, it.st_uid, it.st_gid, it.st_rdev);
    let content = |it: &Stat| (it.st_size, it.st_mtime, it.st_mtime_nsec);
    let is_directory = FileType::from_raw_mode(after.st_mode) == FileType::Directory;
    own(before) != own(after) || !is_directory && content(before) != content(after)
}
