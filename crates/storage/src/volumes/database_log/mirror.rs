//! Makes one directory equal to another, and writes nothing if it already is.
//!
//! A container may change the source at any moment, and can put a folder of its own in the target's place. So no
//! link is followed on either side. Contents, links, owners, modes, ACLs, `user.*` attributes and the mtimes of
//! files are copied.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{MetadataExt, fchown, lchown, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::fs::{
    Mode, OFlags, ResolveFlags, SeekFrom, XattrFlags, fgetxattr, flistxattr, fremovexattr,
    fsetxattr, openat, openat2, seek,
};
use rustix::io::Errno;

use super::{open_beneath, path_of};
use crate::volumes::clear;

/// A file whose ctime is younger than this many seconds could change again without getting another.
const SETTLED_SECONDS: i64 = 2;
const MAX_DEPTH: usize = 16;
/// Bounds the memory that a container can make the daemon use.
const MAX_ENTRIES: usize = 100_000;

/// What the last complete update of each log has seen, by token. Without it, all files are compared.
static KNOWN: Mutex<BTreeMap<u64, Seen>> = Mutex::new(BTreeMap::new());

/// Each write, rename or replacement of a file changes this.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct State {
    inode: u64,
    birth: Option<SystemTime>,
    ctime: (i64, i64),
    mtime: (i64, i64),
    length: u64,
}

impl State {
    fn of(found: &Metadata) -> Self {
        Self {
            inode: found.ino(),
            birth: found.created().ok(),
            ctime: (found.ctime(), found.ctime_nsec()),
            mtime: (found.mtime(), found.mtime_nsec()),
            length: found.len(),
        }
    }

    /// A rename changes only the ctime.
    fn is_renamed(self, earlier: Self) -> bool {
        Self { ctime: earlier.ctime, ..self } == earlier
    }
}

#[derive(Default)]
struct Seen {
    /// The path of each file, by inode.
    paths: BTreeMap<u64, PathBuf>,
    /// The files whose copies are complete for as long as they have this state.
    settled: BTreeMap<PathBuf, State>,
}

fn known() -> MutexGuard<'static, BTreeMap<u64, Seen>> {
    KNOWN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Makes the next update compare all files.
pub(super) fn forget(token: u64) {
    known().remove(&token);
}

/// A file that changes during the call may be torn until the next one. Nothing is synced in the target.
pub(super) fn update(token: u64, source: &File, target: &File) -> io::Result<()> {
    run(token, source, target, true)
}

/// As [`update`], but never waits for a flush of the source. The next update reads the same files again.
pub(super) fn update_frozen(token: u64, source: &File, target: &File) -> io::Result<()> {
    run(token, source, target, false)
}

fn run(token: u64, source: &File, target: &File, may_flush: bool) -> io::Result<()> {
    let before = known().remove(&token).unwrap_or_default();
    let mut pass = Pass { before, now: Seen::default(), entries: 0, may_flush };
    pass.folder(source, target, Path::new(""))?;
    known().insert(token, pass.now);
    Ok(())
}

/// The state of every entry below `top`.
pub(super) fn states(top: &Path) -> io::Result<BTreeMap<PathBuf, State>> {
    let top = File::open(top)?;
    let mut all = BTreeMap::new();
    let mut folders = vec![PathBuf::from(".")];
    while let Some(path) = folders.pop() {
        let folder = open_beneath(&top, &path)?;
        for name in names(&folder)? {
            let found = path_of(&folder).join(&name).symlink_metadata()?;
            if found.is_dir() {
                folders.push(path.join(&name));
            }
            all.insert(path.join(name), State::of(&found));
        }
        check_size(all.len(), &path)?;
    }
    Ok(all)
}

/// Gives each file below `top` a new ctime, and changes nothing else.
pub(super) fn touch(top: &Path) -> io::Result<()> {
    let folder = File::open(top)?;
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    for path in states(top)?.into_keys() {
        let handle = File::from(openat2(&folder, path.as_path(), flags, Mode::empty(), resolve)?);
        let found = handle.metadata()?;
        if found.is_file() {
            fs::set_permissions(path_of(&handle), found.permissions())?;
        }
    }
    Ok(())
}

/// Writes the zeros that [`update`] has skipped in a new directory `top`, which no container has seen.
///
/// Databases fill their log files in advance, because a write into a hole also commits the file system's journal.
/// That doubles the flushes of each commit.
pub(super) fn fill_holes(top: &Path) -> io::Result<()> {
    for path in states(top)?.into_keys() {
        let path = top.join(path);
        let found = path.symlink_metadata()?;
        if !found.is_file() {
            continue;
        }
        let mut target = File::options().write(true).open(&path)?;
        let mut end = 0;
        while end < found.len() {
            let hole = seek(&target, SeekFrom::Hole(end))?;
            end = match seek(&target, SeekFrom::Data(hole)) {
                Err(Errno::NXIO) => found.len(),
                data => data?,
            };
            seek(&target, SeekFrom::Start(hole))?;
            io::copy(&mut io::repeat(0).take(end - hole), &mut target)?;
        }
        target.set_modified(found.modified()?)?;
    }
    Ok(())
}

struct Pass {
    before: Seen,
    now: Seen,
    entries: usize,
    may_flush: bool,
}

impl Pass {
    fn folder(&mut self, source: &File, target: &File, path: &Path) -> io::Result<()> {
        let wanted = names(source)?;
        self.entries += wanted.len();
        check_size(self.entries, path)?;
        let mut obsolete = &names(target)? - &wanted;
        for name in &wanted {
            let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let handle = match openat(source, name.as_os_str(), flags, Mode::empty()) {
                Ok(handle) => File::from(handle),
                // The program has removed or renamed it since the listing.
                Err(Errno::NOENT) => {
                    obsolete.insert(name.clone());
                    continue;
                }
                Err(cause) => return Err(cause.into()),
            };
            let found = handle.metadata()?;
            let copy = path_of(target).join(name);
            let mut has_content = false;
            // Databases recycle many log files at once by renaming them. Such a file is not read again, and its
            // renamed copy adds nothing to a snapshot.
            if let Some(former) = self.before.paths.get(&found.ino()).and_then(|it| it.file_name())
                && copy.symlink_metadata().is_err()
                && obsolete.remove(former)
                && path_of(target).join(former).symlink_metadata().is_ok()
            {
                fs::rename(path_of(target).join(former), &copy)?;
                let earlier = self.before.settled.get(&path.join(former));
                has_content = earlier.is_some_and(|earlier| State::of(&found).is_renamed(*earlier));
            }
            if copy.symlink_metadata().is_ok_and(|present| !can_become(&present, &found)) {
                remove(&copy)?;
                has_content = false;
            }
            if found.is_dir() {
                fs::create_dir_all(&copy)?;
                let below = open_beneath(&handle, Path::new("."))?;
                self.folder(&below, &open_beneath(target, Path::new(name))?, &path.join(name))?;
            } else if found.is_file() {
                self.file(&handle, &found, &copy, path.join(name), has_content)?;
            } else if found.is_symlink() {
                link(&handle, &found, &copy)?;
            } else {
                let path = path.join(name);
                return Err(io::Error::other(format!("{} is a special file", path.display())));
            }
        }
        for name in obsolete {
            remove(&path_of(target).join(name))?;
        }
        copy_access(source, target)
    }

    fn file(
        &mut self,
        handle: &File,
        found: &Metadata,
        copy: &Path,
        path: PathBuf,
        has_content: bool,
    ) -> io::Result<()> {
        let state = State::of(found);
        self.now.paths.insert(state.inode, path.clone());
        if self.before.settled.get(&path) == Some(&state) && copy.is_file() {
            self.now.settled.insert(path, state);
            return Ok(());
        }
        // Without `NONBLOCK`, the call would wait for a frozen process to give up its lease on the file.
        let flags = OFlags::NOATIME | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let source = File::from(rustix::fs::open(path_of(handle), flags, Mode::empty())?);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let is_old = found.ctime() + SETTLED_SECONDS < i64::try_from(now).unwrap_or_default();
        let is_settled = has_content || is_old && self.may_flush;
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let target = File::from(rustix::fs::open(copy, flags, Mode::RUSR | Mode::WUSR)?);
        if !has_content {
            if is_settled {
                // A write through a mapping changes the ctime only if its page was clean.
                source.sync_data()?;
            }
            crate::transfer::update_file(&source, &target)?;
        }
        copy_access(&source, &target)?;
        if target.metadata()?.modified()? != found.modified()? {
            target.set_modified(found.modified()?)?;
        }
        if is_settled {
            self.now.settled.insert(path, state);
        }
        Ok(())
    }
}

fn check_size(entries: usize, path: &Path) -> io::Result<()> {
    if entries > MAX_ENTRIES || path.components().count() > MAX_DEPTH {
        let why = format!("it has more than {MAX_ENTRIES} files or {MAX_DEPTH} levels");
        return Err(io::Error::other(why));
    }
    Ok(())
}

fn names(folder: &File) -> io::Result<BTreeSet<OsString>> {
    let entries = fs::read_dir(path_of(folder))?.take(MAX_ENTRIES + 1);
    entries.map(|entry| Ok(entry?.file_name())).collect()
}

/// A write to a file with several names would change them all.
fn can_become(present: &Metadata, wanted: &Metadata) -> bool {
    present.file_type() == wanted.file_type() && (present.is_dir() || present.nlink() == 1)
}

fn link(handle: &File, found: &Metadata, copy: &Path) -> io::Result<()> {
    let text = rustix::fs::readlinkat(handle, "", Vec::new())?;
    let text: OsString = std::os::unix::ffi::OsStringExt::from_vec(text.into_bytes());
    if fs::read_link(copy).is_ok_and(|present| present.as_os_str() == text) {
        return Ok(());
    }
    remove(copy)?;
    symlink(text, copy)?;
    lchown(copy, Some(found.uid()), Some(found.gid()))
}

fn copy_access(source: &File, target: &File) -> io::Result<()> {
    let wanted = attributes(source)?;
    let present = attributes(target)?;
    for name in present.keys().filter(|name| !wanted.contains_key(*name)) {
        fremovexattr(target, name.as_slice())?;
    }
    for (name, value) in &wanted {
        if present.get(name) != Some(value) {
            fsetxattr(target, name.as_slice(), value, XattrFlags::empty())?;
        }
    }
    let wanted = source.metadata()?;
    let access = |found: &Metadata| [found.uid(), found.gid(), found.mode()];
    if access(&target.metadata()?) == access(&wanted) {
        return Ok(());
    }
    fchown(target, Some(wanted.uid()), Some(wanted.gid()))?;
    target.set_permissions(wanted.permissions())
}

/// The ACLs and `user.*` attributes, by name. The others belong to the host.
fn attributes(file: &File) -> io::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    // The kernel's limit for a list and for a value.
    const MAX_BYTES: usize = 64 << 10;
    let mut list = vec![0_u8; MAX_BYTES];
    let length = match flistxattr(file, &mut list[..]) {
        Err(Errno::OPNOTSUPP) => 0,
        listed => listed?,
    };
    let mut all = BTreeMap::new();
    for name in list[..length].split(|byte| *byte == 0) {
        if !name.starts_with(b"user.") && !name.starts_with(b"system.posix_acl_") {
            continue;
        }
        let mut value = vec![0_u8; MAX_BYTES];
        let length = match fgetxattr(file, name, &mut value[..]) {
            // The program has removed it since the listing.
            Err(Errno::NODATA) => continue,
            read => read?,
        };
        all.insert(name.to_vec(), value[..length].to_vec());
    }
    Ok(all)
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(cause) if cause.kind() == ErrorKind::IsADirectory => clear::remove(path),
        Err(absent) if absent.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
