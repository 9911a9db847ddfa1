//! Subvolumes and snapshots in an open pool.
//!
//! Each `path` is `<root>/<key>/data`. These functions create and remove the folder `<key>` too, but
//! never the root. All except [`destroy`] are durable when they return.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use rustix::fs::{
    AtFlags, Dir, FlockOperation, Mode, OFlags, ResolveFlags, XattrFlags, flock, fstatfs, getxattr,
    openat2, setxattr, syncfs, unlinkat,
};
use rustix::io::Errno;

use crate::pool::Error;
use crate::pool::btrfs::{self, Access};

const DATA: &str = "data";
/// The attribute of the folder `<key>` that stores its subvolume's [`Quiet`] range.
const QUIET: &str = "trusted.swarm.quiet";

/// The transactions after `since`, up to `until`, in which only [`snapshot`] raised a subvolume's
/// generation unless its `ctransid` rose too. Losing this note only makes the subvolume count as changed.
#[derive(Clone, Copy)]
struct Quiet {
    since: u64,
    until: u64,
}

impl Quiet {
    fn read(source: &Path) -> Option<Self> {
        let mut bytes = [0_u8; 16];
        getxattr(folder_of(source).ok()?, QUIET, &mut bytes).ok()?;
        let number = |start| btrfs::bytes_at(&bytes, start).map(u64::from_le_bytes);
        Some(Self { since: number(0)?, until: number(8)? })
    }

    /// The range, if nothing has written to the subvolume's tree after its end.
    fn ongoing(source: &Path) -> Option<Self> {
        let generation = btrfs::info(&open(source).ok()?).ok()?.generation;
        Self::read(source).filter(|it| generation <= it.until)
    }

    fn extend(ongoing: Option<Self>, source: &Path, snapshot: &Path) -> io::Result<()> {
        let until = btrfs::info(&open(snapshot)?)?.created_in;
        let since = ongoing.map_or(until, |it| it.since);
        let bytes = [since.to_le_bytes(), until.to_le_bytes()].concat();
        Ok(setxattr(folder_of(source)?, QUIET, &bytes, XattrFlags::empty())?)
    }
}

/// Held from a snapshot until its [`Quiet`] note is written, so that nothing takes the snapshot for a write.
struct NoteLock(File);

impl NoteLock {
    fn take(source: &Path) -> Option<Self> {
        let folder = File::open(folder_of(source).ok()?).ok()?;
        flock(&folder, FlockOperation::LockExclusive).ok()?;
        Some(Self(folder))
    }
}

impl Drop for NoteLock {
    fn drop(&mut self) {
        // A child process that is just starting shares the descriptor, so closing it is not enough.
        let _ = flock(&self.0, FlockOperation::Unlock);
    }
}

/// Creates an empty subvolume.
///
/// # Errors
///
/// [`Error::Missing`] if the pool is not open; [`Error::Io`] if it is full or `path` exists.
pub fn create(path: &Path) -> Result<(), Error> {
    with_folder(path, || create_at(path, 0o755))
}

/// Takes a read-only snapshot of `source`.
///
/// # Errors
///
/// [`Error::NestedSubvolume`], and those of [`create`].
pub fn snapshot(source: &Path, path: &Path) -> Result<(), Error> {
    take_snapshot(source, path, Access::ReadOnly)
}

/// As [`snapshot`], but its files can be changed until [`make_read_only`]. btrfs refuses to send it before.
///
/// # Errors
///
/// Those of [`snapshot`].
pub fn writable_snapshot(source: &Path, path: &Path) -> Result<(), Error> {
    take_snapshot(source, path, Access::Writable)
}

/// Ends the changes to a [`writable_snapshot`]. This takes a commit of the pool.
///
/// # Errors
///
/// It is not a subvolume, or the pool is full or read-only.
pub fn make_read_only(snapshot: &Path) -> Result<(), Error> {
    let changed = open(snapshot).and_then(|it| btrfs::make_read_only(&it));
    changed.map_err(Error::io("make a snapshot read-only"))
}

fn take_snapshot(source: &Path, path: &Path, access: Access) -> Result<(), Error> {
    refuse_nested(source)?;
    let _lock = NoteLock::take(source);
    let quiet = Quiet::ongoing(source);
    let take = || clone(source, path, access);
    with_folder(path, || take().map_err(Error::io("take a snapshot")))?;
    // Without copy-on-write, a direct write that began during the snapshot may still go to blocks that
    // the snapshot shares. btrfs waits for the source's writes before it finds that the name is taken,
    // so this attempt awaits them. `syncfs` would too, but it stalls all volumes with another commit.
    let settled = match take() {
        Err(cause) if cause.kind() == ErrorKind::AlreadyExists => Ok(()),
        other => other.map_err(Error::io("complete a snapshot")),
    };
    let complete = settled.and_then(|()| refuse_nested(source));
    if complete.is_err() {
        destroy(path)?;
    } else if let Err(error) = Quiet::extend(quiet, source, path) {
        tracing::debug!(%error, "this snapshot counts as a change of its volume");
    }
    complete
}

/// Creates a writable subvolume that shares all blocks with `snapshot`.
///
/// # Errors
///
/// Those of [`create`].
pub fn fork(snapshot: &Path, path: &Path) -> Result<(), Error> {
    with_folder(path, || {
        clone(snapshot, path, Access::Writable).map_err(Error::io("clone a snapshot"))
    })
}

/// Lets its only reader change a snapshot. It can no longer be sent, or be the parent of a stream.
///
/// # Errors
///
/// It is not a subvolume, or the pool is full or read-only.
pub fn make_writable(snapshot: &Path) -> Result<(), Error> {
    let changed = open(snapshot).and_then(|it| btrfs::make_writable(&it));
    changed.map_err(Error::io("make a snapshot writable"))
}

/// Removes the folder `<key>` with all that it holds, and follows no link in it. btrfs frees the blocks later.
///
/// # Errors
///
/// A subvolume is being sent, or something is mounted in the folder. An absent folder is not an error.
pub fn destroy(path: &Path) -> Result<(), Error> {
    folder_of(path).and_then(remove_tree).map_err(Error::io("remove a subvolume"))
}

/// Whether `snapshot` was taken from `source`, and nothing in `source` has changed since.
/// A snapshot by another program, or a balance, counts as a change.
///
/// # Errors
///
/// One of them is not a subvolume, or the pool cannot be synced.
pub fn is_unchanged(source: &Path, snapshot: &Path) -> Result<bool, Error> {
    compare(source, snapshot).map_err(Error::io("compare a volume with its snapshot"))
}

fn compare(path: &Path, snapshot: &Path) -> io::Result<bool> {
    let snapshot = btrfs::info(&open(snapshot)?)?;
    let source = open(path)?;
    let looks_unchanged = || {
        let _lock = NoteLock::take(path);
        let quiet = Quiet::read(path).filter(|it| it.since <= snapshot.created_in);
        let last_snapshot = snapshot.created_in.max(quiet.map_or(0, |it| it.until));
        btrfs::info(&source).map(|now| {
            now.uuid == snapshot.parent_uuid
                && now.changed_in <= snapshot.created_in
                && now.generation <= last_snapshot
        })
    };
    if !looks_unchanged()? {
        return Ok(false);
    }
    // A write counts only when it has reached the disk.
    syncfs(&source)?;
    looks_unchanged()
}

/// Whether both subvolumes descend from the same one, through snapshots, forks and incremental transfers.
/// Only then do equal inode numbers mean the same file. Each descendant keeps the top folder's birth time.
#[must_use]
pub fn are_related(one: &Path, other: &Path) -> bool {
    let birth = |path: &Path| fs::metadata(path).and_then(|it| it.created()).ok();
    birth(one).is_some_and(|it| Some(it) == birth(other))
}

fn open(subvolume: &Path) -> io::Result<File> {
    let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
    let dir = File::from(rustix::fs::open(subvolume, flags, Mode::empty())?);
    if is_subvolume(&dir)? { Ok(dir) } else { Err(invalid(subvolume)) }
}

fn is_subvolume(dir: &File) -> io::Result<bool> {
    Ok(dir.metadata()?.ino() == btrfs::ROOT_INODE
        && fstatfs(dir)?.f_type == libc::BTRFS_SUPER_MAGIC)
}

fn invalid(path: &Path) -> io::Error {
    io::Error::new(
        ErrorKind::InvalidInput,
        format!("{} is not a subvolume of the pool", path.display()),
    )
}

fn split(path: &Path) -> io::Result<(&Path, &OsStr)> {
    path.parent().zip(path.file_name()).ok_or_else(|| invalid(path))
}

/// With an empty key, the folder would be the whole pool.
fn folder_of(path: &Path) -> io::Result<&Path> {
    let (folder, name) = split(path)?;
    if name == DATA && !folder.ends_with(crate::pool::FOLDER) {
        Ok(folder)
    } else {
        Err(invalid(path))
    }
}

fn with_folder(path: &Path, fill: impl FnOnce() -> Result<(), Error>) -> Result<(), Error> {
    let failed = |cause| Error::Io { action: "create a folder in the pool", cause };
    let folder = folder_of(path).map_err(failed)?;
    let (root, _) = split(folder).map_err(failed)?;
    if !btrfs::is_subvolume(root) {
        return Err(Error::Missing { path: root.to_owned() });
    }
    fs::create_dir_all(folder).map_err(failed)?;
    fill().inspect_err(|_| {
        // This fails if the folder already had a subvolume, which must stay.
        let _ = fs::remove_dir(folder);
    })
}

pub(crate) fn create_at(path: &Path, mode: u32) -> Result<(), Error> {
    let created = split(path).and_then(|(parent, name)| {
        let parent = File::open(parent)?;
        btrfs::create(&parent, name)?;
        fs::set_permissions(path, Permissions::from_mode(mode))?;
        Ok(syncfs(&parent)?)
    });
    created.map_err(Error::io("create a subvolume"))
}

fn clone(source: &Path, path: &Path, access: Access) -> io::Result<()> {
    let (parent, name) = split(path)?;
    btrfs::snapshot(&open(source)?, &File::open(parent)?, name, access)
}

fn refuse_nested(source: &Path) -> Result<(), Error> {
    let nested = open(source).and_then(|source| btrfs::first_nested(&source));
    match nested.map_err(Error::io("inspect a subvolume"))? {
        Some(nested) => Err(Error::NestedSubvolume { path: source.join(nested) }),
        None => Ok(()),
    }
}

/// Another node chooses the tree's depth, so this neither recurses nor keeps a descriptor per level.
pub(crate) fn remove_tree(path: &Path) -> io::Result<()> {
    let (parent, name) = split(path)?;
    let mut dir = match File::open(parent) {
        Err(cause) if cause.kind() == ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    let mut ancestors = Vec::new();
    let mut next = Some(name.to_owned());
    loop {
        if let Some(name) = next {
            if let Some(child) = remove_or_enter(&dir, &name)? {
                ancestors.push((identity(&dir)?, name));
                dir = child;
            }
        } else if let Some((parent, name)) = ancestors.pop() {
            dir = open_in(&dir, OsStr::new(".."))?;
            if identity(&dir)? != parent || remove_or_enter(&dir, &name)?.is_some() {
                return Err(io::Error::other("another process is changing its folders"));
            }
        }
        if ancestors.is_empty() {
            return Ok(());
        }
        next = first_entry(&dir)?;
    }
}

/// Removes an entry, or returns it if it must be emptied first.
fn remove_or_enter(dir: &File, name: &OsStr) -> io::Result<Option<File>> {
    match unlinkat(dir, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => return Ok(None),
        Err(Errno::ISDIR) => {}
        Err(cause) => return Err(cause.into()),
    }
    let child = open_in(dir, name)?;
    let is_subvolume = is_subvolume(&child)?;
    let removed = if is_subvolume {
        btrfs::destroy(dir, name)
    } else {
        unlinkat(dir, name, AtFlags::REMOVEDIR).map_err(io::Error::from)
    };
    match removed {
        // For a subvolume, this means that it holds other subvolumes.
        Err(cause) if cause.kind() == ErrorKind::DirectoryNotEmpty => {
            if is_subvolume {
                btrfs::make_writable(&child)?;
            }
            Ok(Some(child))
        }
        other => other.map(|()| None),
    }
}

fn open_in(dir: &File, name: &OsStr) -> io::Result<File> {
    let resolve = ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    Ok(openat2(dir, name, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty(), resolve)?.into())
}

fn identity(dir: &File) -> io::Result<[u64; 2]> {
    dir.metadata().map(|found| [found.dev(), found.ino()])
}

pub(crate) fn first_entry(dir: &File) -> io::Result<Option<OsString>> {
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name != "." && name != ".." {
            return Ok(Some(name.to_owned()));
        }
    }
    Ok(None)
}
