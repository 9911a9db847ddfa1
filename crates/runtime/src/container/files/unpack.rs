//! Reads a tar into a directory of a container.
//!
//! The kernel resolves the directory of each file within the container's root. So links in the
//! container and in the tar are followed as the container follows them, and never lead out of it.

use std::cell::Cell;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, CWD, FileType, Gid, Mode, OFlags, Timespec, Timestamps, Uid, XattrFlags, chmod,
    chownat, linkat, makedev, mkdirat, mknodat, openat, setxattr, statat, symlinkat, unlinkat,
    utimensat,
};
use rustix::io::Errno;
use tar::{Archive, Entry, EntryType, Header};

use super::pack::{ATTRIBUTE, CAPABILITY};
use super::root::{Top, proc};
use crate::free_space::FreeSpace;
use swarm_storage::volumes::clear;

/// Most bytes of names and attributes of a file, which are read into memory.
const HEADERS: u64 = 1 << 20;
/// Maximum total size of the directory paths remembered for restoring modification times. Further directories
/// keep the time of their last change.
const DIRECTORIES: usize = 32 << 20;
/// Bytes that are written to one directory between two checks of the free space.
const CHECK_INTERVAL: u64 = 8 << 20;
/// Extra bytes that each file counts towards the next check.
const ENTRY_BYTES: u64 = 64 << 10;
/// Bytes of a file that are written at once.
const WRITE_BYTES: usize = 256 << 10;
/// Name prefix of a whiteout, which marks a removed file in a layer.
pub(super) const WHITEOUT: &[u8] = b".wh.";

/// Where and how a tar is unpacked.
pub(super) struct Unpacker<'a> {
    pub(super) top: &'a Top,
    /// A directory, from the root of the container.
    pub(super) to: PathBuf,
    /// Owner of all files; `None` keeps the owners in the tar.
    pub(super) owner: Option<(u32, u32)>,
    /// Refuses to replace a directory by a non-directory, or a non-directory by a directory.
    pub(super) keep_kinds: bool,
    /// The disks whose reserve stays free.
    pub(super) disks: Vec<FreeSpace>,
}

impl Unpacker<'_> {
    pub(super) fn unpack(&self, tar: impl Read) -> io::Result<()> {
        self.entries(tar, |_| None)
    }

    /// As [`Self::unpack`], into an upper directory of overlayfs, which has whiteouts of its own kind.
    pub(super) fn unpack_layer(&self, tar: impl Read) -> io::Result<()> {
        self.entries(tar, |name| name.strip_prefix(WHITEOUT))
    }

    /// `removed` returns the name of the file that a whiteout stands for.
    fn entries(&self, tar: impl Read, removed: fn(&[u8]) -> Option<&[u8]>) -> io::Result<()> {
        // Files that are written into a directory change its time.
        let mut directories = Vec::new();
        let mut room = DIRECTORIES;
        let left = Cell::new(HEADERS);
        let mut last_check = LastCheck::default();
        let mut tar = Archive::new(Bounded { tar, left: &left });
        for entry in tar.entries()? {
            let mut entry = entry?;
            let header = entry.header();
            // A sparse file is larger than its part of the tar.
            let stored = match header.entry_type() {
                EntryType::GNUSparse => header.entry_size()?,
                _ => entry.size(),
            };
            left.set(stored.saturating_add(HEADERS));
            let path = inside(&entry.path_bytes())?;
            if path.as_os_str().is_empty()
                || entry.header().entry_type() == EntryType::XGlobalHeader
            {
                continue;
            }
            let path = self.to.join(path);
            if let Some(name) = path.file_name().and_then(|name| removed(name.as_bytes())) {
                let parent = self.top.directory(path.parent().unwrap_or(&self.to))?;
                let name = OsStr::from_bytes(name);
                let kind = FileType::CharacterDevice;
                match mknodat(&parent, name, kind, Mode::empty(), 0) {
                    Ok(()) | Err(Errno::EXIST) => continue,
                    Err(why) => return Err(at(&path, &why.into())),
                }
            }
            self.entry(&mut entry, &path, &mut last_check).map_err(|why| at(&path, &why))?;
            let is_directory = entry.header().entry_type() == EntryType::Directory;
            if is_directory && let Some(left) = room.checked_sub(path.as_os_str().len()) {
                room = left;
                directories.push((path, entry.header().mtime()?));
            }
        }
        for (path, at) in directories.into_iter().rev() {
            if let Ok(directory) = self.top.open(&path, OFlags::PATH | OFlags::NOFOLLOW) {
                utimensat(CWD, proc(&directory), &times(at), AtFlags::empty())?;
            }
        }
        Ok(())
    }

    fn entry(
        &self,
        entry: &mut Entry<'_, impl Read>,
        path: &Path,
        last_check: &mut LastCheck,
    ) -> io::Result<()> {
        let kind = entry.header().entry_type();
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
        let is_due = last_check.is_due(parent, entry.size());
        let parent = self.top.directory(parent)?;
        if is_due {
            self.check_space(&parent)?;
        }
        let is_there = self.make_room(&parent, name, kind == EntryType::Directory)?;
        let attributes = attributes(entry)?;
        match kind {
            EntryType::Directory if is_there => {}
            EntryType::Directory => mkdirat(&parent, name, Mode::RWXU)?,
            EntryType::Link => {
                let target = inside(&entry.link_name_bytes().unwrap_or_default())?;
                let target =
                    self.top.open(&self.to.join(target), OFlags::PATH | OFlags::NOFOLLOW)?;
                // A hard link shares the attributes of its target.
                return Ok(linkat(target, c"", &parent, name, AtFlags::EMPTY_PATH)?);
            }
            EntryType::Symlink => {
                let target = entry.link_name_bytes().unwrap_or_default();
                symlinkat(OsStr::from_bytes(&target), &parent, name)?;
            }
            EntryType::Char | EntryType::Block | EntryType::Fifo => {
                special(&parent, name, entry.header())?;
            }
            kind if kind.is_file() || kind == EntryType::GNUSparse => {
                let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW;
                let mode = Mode::RUSR | Mode::WUSR;
                let file = openat(&parent, name, flags | OFlags::CLOEXEC, mode)?;
                let size = entry.size();
                let copied = match self.copy(entry, File::from(file)) {
                    Ok(copied) if copied < size => Err(io::ErrorKind::UnexpectedEof.into()),
                    copied => copied,
                };
                if copied.is_err() {
                    // Remove the partial file, so that the container does not mistake it for a complete one.
                    let _ = unlinkat(&parent, name, AtFlags::empty());
                }
                copied?;
            }
            other => return Err(bad(format!("a tar entry of type {other:?} is not supported"))),
        }
        self.settle(&parent, name, entry.header(), &attributes)
    }

    /// Returns the number of bytes.
    fn copy(&self, from: &mut impl Read, to: File) -> io::Result<u64> {
        let mut to = BufWriter::with_capacity(WRITE_BYTES, to);
        let mut total = 0;
        loop {
            let copied = io::copy(&mut from.by_ref().take(CHECK_INTERVAL), &mut to)?;
            total += copied;
            if copied < CHECK_INTERVAL {
                return to.flush().map(|()| total);
            }
            self.check_space(to.get_ref())?;
        }
    }

    /// Checks the disk of `file`. Other disks than the node's, such as that of a bind, have no reserve.
    fn check_space(&self, file: &impl AsRawFd) -> io::Result<()> {
        let path = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
        let checked = self.disks.iter().try_for_each(|disk| disk.check_at(&path, "the copy"));
        checked.map_err(|full| io::Error::new(io::ErrorKind::StorageFull, full))
    }

    /// Removes the existing entry `name`. If the old and the new entry are both directories, keeps it
    /// and returns true.
    fn make_room(&self, parent: &OwnedFd, name: &OsStr, to_directory: bool) -> io::Result<bool> {
        let is_directory = match statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => return Ok(false),
            found => FileType::from_raw_mode(found?.st_mode) == FileType::Directory,
        };
        match (is_directory, to_directory) {
            (true, true) => return Ok(true),
            (true, false) if self.keep_kinds => {
                return Err(bad("cannot overwrite directory with non-directory".to_owned()));
            }
            (false, true) if self.keep_kinds => {
                return Err(bad("cannot overwrite non-directory with directory".to_owned()));
            }
            (true, false) => clear::remove(&Path::new(&proc(parent)).join(name))?,
            (false, _) => unlinkat(parent, name, AtFlags::empty())?,
        }
        Ok(false)
    }

    /// Sets owner, mode, extended attributes and time, in this order: a change of owner takes set-uid
    /// bits and capabilities away.
    fn settle(
        &self,
        parent: &OwnedFd,
        name: &OsStr,
        header: &Header,
        attributes: &[(String, Vec<u8>)],
    ) -> io::Result<()> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = openat(parent, name, flags, Mode::empty())?;
        let id = |id: io::Result<u64>| u32::try_from(id?).map_err(io::Error::other);
        let (uid, gid) = match self.owner {
            Some(owner) => owner,
            None => (id(header.uid())?, id(header.gid())?),
        };
        let uid = Uid::from_raw(uid);
        let gid = Gid::from_raw(gid);
        chownat(&file, c"", Some(uid), Some(gid), AtFlags::EMPTY_PATH)?;
        if header.entry_type() != EntryType::Symlink {
            chmod(proc(&file), Mode::from_raw_mode(header.mode()? & 0o7777))?;
            for (key, value) in attributes {
                match setxattr(proc(&file), key.as_str(), value, XattrFlags::empty()) {
                    // The file system does not support extended attributes.
                    Err(Errno::OPNOTSUPP) => {}
                    set => set?,
                }
            }
        }
        Ok(utimensat(parent, name, &times(header.mtime()?), AtFlags::SYMLINK_NOFOLLOW)?)
    }
}

/// The last check of the free space. A check costs about as much as a small file.
#[derive(Default)]
struct LastCheck {
    /// Another directory may be on another disk.
    directory: PathBuf,
    bytes_since: u64,
}

impl LastCheck {
    /// Counts a file of `size` bytes. True if the caller must check before it writes that file.
    fn is_due(&mut self, directory: &Path, size: u64) -> bool {
        let bytes = size.saturating_add(ENTRY_BYTES);
        self.bytes_since = self.bytes_since.saturating_add(bytes);
        let is_due = self.bytes_since > CHECK_INTERVAL || self.directory != directory;
        if is_due {
            *self = Self { directory: directory.to_owned(), bytes_since: bytes };
        }
        is_due
    }
}

/// A tar that ends with an error when its reader takes too much at once.
struct Bounded<'a, R> {
    tar: R,
    left: &'a Cell<u64>,
}

impl<R: Read> Read for Bounded<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let left = self.left.get();
        if left == 0 {
            return Err(bad("the names and attributes of a file are too long".to_owned()));
        }
        let most = usize::try_from(left).unwrap_or(usize::MAX).min(into.len());
        let read = self.tar.read(&mut into[..most])?;
        self.left.set(left - read as u64);
        Ok(read)
    }
}

/// A name in a tar as a path below the directory that it is unpacked to.
fn inside(name: &[u8]) -> io::Result<PathBuf> {
    let mut path = PathBuf::new();
    for part in name.split(|byte| *byte == b'/') {
        match part {
            b"" | b"." => {}
            b".." if !path.pop() => {
                let name = String::from_utf8_lossy(name);
                return Err(bad(format!("{name:?} in the tar is outside of the directory")));
            }
            b".." => {}
            part => path.push(OsString::from_vec(part.to_vec())),
        }
    }
    Ok(path)
}

fn attributes(entry: &mut Entry<'_, impl Read>) -> io::Result<Vec<(String, Vec<u8>)>> {
    let mut attributes = Vec::new();
    for extension in entry.pax_extensions()?.into_iter().flatten() {
        let extension = extension?;
        let key = extension.key().ok().and_then(|key| key.strip_prefix(ATTRIBUTE));
        // Skip all other extended attributes: they belong to the host, for example to overlayfs.
        if let Some(key) = key.filter(|key| *key == CAPABILITY || key.starts_with("user.")) {
            attributes.push((key.to_owned(), extension.value_bytes().to_vec()));
        }
    }
    Ok(attributes)
}

fn special(parent: &OwnedFd, name: &OsStr, header: &Header) -> io::Result<()> {
    let number = |number: io::Result<Option<u32>>| Ok::<_, io::Error>(number?.unwrap_or_default());
    let device = || {
        Ok::<_, io::Error>(makedev(number(header.device_major())?, number(header.device_minor())?))
    };
    let (kind, device) = match header.entry_type() {
        EntryType::Char => (FileType::CharacterDevice, device()?),
        EntryType::Block => (FileType::BlockDevice, device()?),
        _ => (FileType::Fifo, 0),
    };
    Ok(mknodat(parent, name, kind, Mode::RUSR | Mode::WUSR, device)?)
}

fn times(seconds: u64) -> Timestamps {
    let time = Timespec { tv_sec: i64::try_from(seconds).unwrap_or_default(), tv_nsec: 0 };
    Timestamps { last_access: time, last_modification: time }
}

fn bad(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, why)
}

fn at(path: &Path, why: &io::Error) -> io::Error {
    io::Error::new(why.kind(), format!("{}: {why}", path.display()))
}
