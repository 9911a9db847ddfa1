//! Makes one directory equal to another, and writes nothing if it already is.
//!
//! A container may change the source at any moment, so no link in it is followed. No container can reach the
//! target. Contents, links, owners, modes and the mtimes of files are copied.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown, lchown, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::fs::{Mode, OFlags, ResolveFlags, openat, openat2};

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
    ctime: (i64, i64),
    length: u64,
}

impl State {
    fn of(found: &Metadata) -> Self {
        Self { inode: found.ino(), ctime: (found.ctime(), found.ctime_nsec()), length: found.len() }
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
    let before = known().remove(&token).unwrap_or_default();
    let mut pass = Pass { before, now: Seen::default(), entries: 0 };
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

struct Pass {
    before: Seen,
    now: Seen,
    entries: usize,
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
                Err(rustix::io::Errno::NOENT) => {
                    obsolete.insert(name.clone());
                    continue;
                }
                Err(cause) => return Err(cause.into()),
            };
            let found = handle.metadata()?;
            let copy = path_of(target).join(name);
            // Databases recycle log files by renaming them. A renamed copy adds nothing to a snapshot.
            if let Some(former) = self.before.paths.get(&found.ino()).and_then(|it| it.file_name())
                && copy.symlink_metadata().is_err()
                && obsolete.remove(former)
                && path_of(target).join(former).symlink_metadata().is_ok()
            {
                fs::rename(path_of(target).join(former), &copy)?;
            }
            if copy.symlink_metadata().is_ok_and(|present| !can_become(&present, &found)) {
                remove(&copy)?;
            }
            if found.is_dir() {
                fs::create_dir_all(&copy)?;
                let below = open_beneath(&handle, Path::new("."))?;
                self.folder(&below, &File::open(&copy)?, &path.join(name))?;
            } else if found.is_file() {
                self.file(&handle, &found, &copy, path.join(name))?;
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
        copy_access(&source.metadata()?, target)
    }

    fn file(
        &mut self,
        handle: &File,
        found: &Metadata,
        copy: &Path,
        path: PathBuf,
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
        let is_settled = found.ctime() + SETTLED_SECONDS < i64::try_from(now).unwrap_or_default();
        if is_settled {
            // A write through a mapping changes the ctime only if its page was clean.
            source.sync_data()?;
        }
        let mut options = File::options();
        let target = options.read(true).write(true).create(true).mode(0o600).open(copy)?;
        swarm_transfer::update_file(&source, &target)?;
        copy_access(found, &target)?;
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

fn copy_access(wanted: &Metadata, target: &File) -> io::Result<()> {
    let access = |found: &Metadata| [found.uid(), found.gid(), found.mode()];
    if access(&target.metadata()?) == access(wanted) {
        return Ok(());
    }
    fchown(target, Some(wanted.uid()), Some(wanted.gid()))?;
    target.set_permissions(wanted.permissions())
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(cause) if cause.kind() == ErrorKind::IsADirectory => clear::remove(path),
        Err(absent) if absent.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
