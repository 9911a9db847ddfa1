//! Follows symbolic links in a root file system that is not mounted.

use std::ffi::OsString;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{FileType, Mode, OFlags, fstat, getxattr, open, openat, readlinkat};
use rustix::io::Errno;

use super::Layers;

/// Maximum number of names in a path and in its links together. It also ends loops of links.
const MAX_STEPS: usize = 128;
/// `PATH_MAX` of Linux, in bytes.
const MAX_PATH: usize = 4096;

/// The absolute path without links that `path` leads to, as runc computes it: no link leaves the
/// root, and missing directories count as present. `link_at` reads the link at a path whose
/// directories are not links, and returns `None` for any other file.
pub(crate) fn follow(
    path: &Path,
    mut link_at: impl FnMut(&Path) -> io::Result<Option<PathBuf>>,
) -> io::Result<PathBuf> {
    let reversed = |path: &Path| path.iter().rev().map(OsString::from).collect::<Vec<_>>();
    let mut at = PathBuf::from("/");
    let mut left = reversed(path);
    for _ in 0..MAX_STEPS {
        let Some(name) = left.pop() else { return Ok(at) };
        match Path::new(&name).components().next() {
            Some(Component::RootDir) => at = "/".into(),
            Some(Component::ParentDir) => drop(at.pop()),
            Some(Component::Normal(name)) => {
                at.push(name);
                if let Some(target) = link_at(&at)? {
                    at.pop();
                    left.extend(reversed(&target));
                }
            }
            _ => {}
        }
    }
    Err(Errno::LOOP.into())
}

impl Layers {
    /// Opens the file that `path` leads to, with `O_PATH`. A deleted file is `None`, or the
    /// character device that is its whiteout.
    pub(crate) fn open(&self, path: &Path) -> io::Result<Option<OwnedFd>> {
        self.entry(&follow(path, |at| self.link_at(at))?)
    }

    /// The target of the link at `path`; `None` if there is no link.
    pub(crate) fn link_at(&self, path: &Path) -> io::Result<Option<PathBuf>> {
        let Some(entry) = self.entry(path)? else { return Ok(None) };
        if kind(&entry)? != FileType::Symlink {
            return Ok(None);
        }
        let target = readlinkat(&entry, c"", Vec::new())?;
        Ok(Some(OsString::from_vec(target.into_bytes()).into()))
    }

    /// Looks a path up as overlayfs does, and follows no link.
    fn entry(&self, path: &Path) -> io::Result<Option<OwnedFd>> {
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        let mut path = path.to_owned();
        for layer in self.written().into_iter().chain(self.below.iter().map(PathBuf::as_path)) {
            let mut at = match open(layer, flags, Mode::empty()) {
                Err(Errno::NOENT) => continue,
                opened => Some(opened?),
            };
            let mut lower = PathBuf::new();
            let mut is_opaque = false;
            for name in path.components().filter(|it| matches!(it, Component::Normal(_))) {
                lower.push(name);
                let Some(dir) = &at else { continue };
                at = match openat(dir, name.as_os_str(), flags | OFlags::NOFOLLOW, Mode::empty()) {
                    Err(Errno::NOENT) => None,
                    // A file or a whiteout hides the directory of the lower layers.
                    Err(Errno::NOTDIR) => return Ok(None),
                    opened => Some(opened?),
                };
                let Some(dir) = at.as_ref().filter(|it| kind(it) == Ok(FileType::Directory)) else {
                    continue;
                };
                is_opaque |= self.attribute(dir, "opaque").is_some_and(|it| it == "y");
                // A renamed directory has its earlier name in the lower layers.
                if let Some(earlier) = self.attribute(dir, "redirect").map(PathBuf::from) {
                    is_opaque &= earlier.is_relative();
                    lower.set_file_name(earlier);
                }
            }
            if at.is_some() || is_opaque {
                return Ok(at);
            }
            path = lower;
        }
        Ok(None)
    }

    /// An extended attribute of overlayfs on a directory.
    fn attribute(&self, dir: &OwnedFd, name: &str) -> Option<OsString> {
        let is_user = self.options.iter().any(|option| option == "userxattr");
        let name = format!("{}.overlay.{name}", if is_user { "user" } else { "trusted" });
        let mut value = [0; MAX_PATH];
        let path = format!("/proc/self/fd/{}", dir.as_raw_fd());
        let length = getxattr(path, name, &mut value[..]).ok()?;
        Some(OsString::from_vec(value[..length].to_vec()))
    }
}

fn kind(file: &OwnedFd) -> Result<FileType, Errno> {
    Ok(FileType::from_raw_mode(fstat(file)?.st_mode))
}
