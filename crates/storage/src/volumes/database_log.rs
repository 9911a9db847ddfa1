//! Keeps one directory of a pooled volume, its log, on the host's file system, where a flush is cheap.
//!
//! A split volume has three parts, which share a random token:
//!
//! - The **plain directory** `<volume>/log.TOKEN` is the log. It is renamed and removed with its volume.
//! - The **copy** `PATH/.swarm-log-TOKEN` in the subvolume follows it before each snapshot. `PATH` has nothing
//!   else and is immutable, so it is never a usable log. The mount of the plain directory hides both.
//! - The **record** `log.json` lies beside the subvolume. No container, snapshot or other copy has it.
//!
//! The subvolume also has a [`stamp`], so it never passes for a whole volume if the other parts are lost.
//!
//! Each [`snapshot`] gets the copy at `PATH`, so all that is made from one is a whole volume.
//!
//! One atomic exchange at `PATH` decides a split or a join. The record says `is_changing` around it, and
//! [`Log::settle`] then follows what it finds there. At any other time, parts that don't match are an error, and
//! nothing is deleted.

mod mirror;
pub(super) mod report;
mod requests;
pub(super) mod snapshot;
mod stamp;
#[cfg(test)]
mod tests;

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use rustix::fs::{
    CWD, IFlags, Mode, OFlags, RenameFlags, ResolveFlags, ioctl_getflags, ioctl_setflags,
    renameat_with, syncfs,
};
use rustix::io::Errno;
use rustix::mount::{
    MountFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags, mount_remount, move_mount, open_tree,
    unmount,
};
use serde::{Deserialize, Serialize};
use swarm_disk::{AtomicWrite, Durability, mountinfo};
use swarm_types::fault::CopyFault;

use super::{Volume, clear, links, store};
use crate::volumes::Error;

const RECORD: &str = "log.json";
const PLAIN_PREFIX: &str = "log.";
const COPY_PREFIX: &str = ".swarm-log-";
const LOCK_TIMEOUT: Duration = Duration::from_secs(120);
const LOCK_POLL: Duration = Duration::from_millis(2);
const CLONE: OpenTreeFlags = OpenTreeFlags::OPEN_TREE_CLONE.union(OpenTreeFlags::OPEN_TREE_CLOEXEC);

/// Is called between the steps of a split or join. An error ends it there, as a crash would.
type Proceed<'a> = &'a mut dyn FnMut() -> io::Result<()>;

#[derive(Clone, Serialize, Deserialize)]
struct Record {
    /// Relative to the top of the volume.
    path: PathBuf,
    token: u64,
    /// Of the plain directory. An older copy that was put in its place has another.
    birth: Option<SystemTime>,
    /// A split or join is under way, and no container has run since it began.
    is_changing: bool,
}

impl Record {
    fn copy_name(&self) -> String {
        format!("{COPY_PREFIX}{:016x}", self.token)
    }
}

/// Says which part of a split volume doesn't match the others.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Damage(String);

/// The log of one pooled volume, split or not. Only one value exists for a volume at a time.
pub(crate) struct Log {
    name: String,
    /// The volume's folder on the host's file system.
    folder: PathBuf,
    /// Its subvolume.
    files: PathBuf,
    lock: File,
}

impl Drop for Log {
    fn drop(&mut self) {
        // A child process that is just starting shares the descriptor, so closing it is not enough.
        let _ = self.lock.unlock();
    }
}

impl Log {
    pub(crate) fn lock(dir: &Path, volume: &Volume) -> Result<Self, Error> {
        Self::lock_within(dir, volume, LOCK_TIMEOUT)
    }

    fn lock_within(dir: &Path, volume: &Volume, limit: Duration) -> Result<Self, Error> {
        let folder = dir.join(&volume.name);
        let lock = File::open(&folder).map_err(Error::io("lock a volume"))?;
        let deadline = Instant::now() + limit;
        loop {
            match lock.try_lock() {
                Ok(()) => break,
                Err(TryLockError::Error(cause)) => return Err(Error::io("lock a volume")(cause)),
                Err(TryLockError::WouldBlock) if Instant::now() >= deadline => {
                    return Err(Error::TimedOut { call: "lock a volume", waited: limit });
                }
                Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_POLL),
            }
        }
        Ok(Self { name: volume.name.clone(), folder, files: volume.mountpoint.clone(), lock })
    }

    /// Makes the volume's path show all of its files, or fails. Every start calls this.
    pub(crate) fn mount(&self) -> Result<(), Error> {
        let mounted = self.settle().and_then(|record| match record {
            Some(record) => self.attach(&record),
            None => Ok(()),
        });
        mounted.map_err(|cause| self.fault(&cause))
    }

    /// Fails if the volume is split, and its path doesn't show the log.
    fn check_mount(&self) -> io::Result<()> {
        let Some(record) = self.settle()? else { return Ok(()) };
        if !self.is_mounted(&record)? {
            return Err(io::Error::other("it was unmounted during the copy; try again"));
        }
        Ok(())
    }

    fn is_mounted(&self, record: &Record) -> io::Result<bool> {
        let shown = self.shown(record)?.metadata()?;
        Ok(identity_of(&shown) == identity_of(&self.plain(record).metadata()?))
    }

    /// Brings the copy up to date, and returns it with the record; `None` if the volume is not split.
    fn update_copy(&self) -> Result<Option<(Record, File)>, Error> {
        let update = || -> io::Result<Option<(Record, File)>> {
            let Some(record) = self.settle()? else { return Ok(None) };
            // The pool may have been away, and have lost the last writes to the copy.
            if !self.is_mounted(&record)? {
                mirror::forget(record.token);
            }
            let copy = self.mirror(&record)?;
            Ok(Some((record, copy)))
        };
        update().map_err(|cause| self.fault(&cause))
    }

    /// Moves the directory `path` of a whole volume out of the pool. No container may run. Call
    /// [`Self::settle`] afterwards, also after an error.
    fn split(&self, path: &Path, proceed: Proceed<'_>) -> io::Result<()> {
        let record =
            Record { path: path.to_owned(), token: rand::random(), birth: None, is_changing: true };
        let place = Place::open(&self.files, &record)?;
        let source = open_beneath(&place.parent, &place.name)?;
        self.write(&record)?;
        proceed()?;
        stamp::set(&self.files)?;
        proceed()?;
        let plain = self.plain(&record);
        private_folder(&plain)?;
        proceed()?;
        let target = File::open(&plain)?;
        mirror::update(record.token, &source, &target)?;
        mirror::forget(record.token);
        mirror::fill_holes(&plain)?;
        syncfs(&target)?;
        proceed()?;
        private_folder(&place.spare().join(&place.copy_name))?;
        proceed()?;
        exchange(&place.spare(), &place.path())?;
        proceed()?;
        // The former log becomes the copy, and so keeps sharing its blocks with earlier snapshots.
        exchange(&place.spare(), &place.path().join(&place.copy_name))?;
        proceed()
    }

    /// Moves the log back into the pool, under the same conditions as [`Self::split`].
    fn join(&self, record: &Record, proceed: Proceed<'_>) -> io::Result<()> {
        unmount_all(&self.folder, &self.files)?;
        proceed()?;
        mirror::forget(record.token);
        self.mirror(record)?;
        mirror::forget(record.token);
        syncfs(File::open(&self.files)?)?;
        proceed()?;
        self.write(&Record { is_changing: true, ..record.clone() })?;
        proceed()?;
        Place::open(&self.files, record)?.raise_copy(proceed)
    }

    /// Ends a split or join, and checks that the parts belong together. Returns `None` for a whole volume.
    fn settle(&self) -> io::Result<Option<Record>> {
        let Some(mut record) = read_record(&self.files)? else {
            return match plain_folders(&self.folder)?.first() {
                Some(plain) => Err(damage(plain, "has lost its record in the pool")),
                None if stamp::is_set(&self.files)? => {
                    Err(damage(&self.folder, "has lost both the log and its record"))
                }
                None => Ok(None),
            };
        };
        let plain = self.plain(&record);
        let place = Place::open(&self.files, &record)?;
        if record.is_changing {
            // A killed daemon may have left the exchange in memory only.
            syncfs(File::open(&self.files)?)?;
            if place.copy()?.is_none() {
                place.remove_spare()?;
                stamp::remove(&self.files)?;
                links::sync(&self.files)?;
                remove_folder(&plain)?;
                links::sync(&self.folder)?;
                fs::remove_file(self.record_path())?;
                syncfs(File::open(&self.files)?)?;
                return Ok(None);
            }
        }
        if place.copy()?.is_none() {
            let why = format!("belongs at {}, which was moved or replaced", record.path.display());
            return Err(damage(&plain, &why));
        }
        let found = plain.symlink_metadata();
        let found = found.map_err(|cause| damage(&plain, &format!("cannot be read: {cause}")))?;
        let birth = found.created().ok();
        if !found.is_dir() || record.birth.is_some_and(|it| Some(it) != birth) {
            return Err(damage(&plain, "was replaced, and may be outdated"));
        }
        if record.is_changing {
            place.remove_spare()?;
            place.set_immutable(true)?;
            syncfs(File::open(&self.files)?)?;
            record = Record { birth, is_changing: false, ..record };
            self.write(&record)?;
        }
        Ok(Some(record))
    }

    /// The directory that a container would see at the log's path.
    fn shown(&self, record: &Record) -> io::Result<File> {
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        open_folder(File::open(&self.files)?, &record.path, resolve)
    }

    /// Fails if the log's path shows neither the log nor the subvolume's own directory.
    fn refuse_other_mount(&self, record: &Record) -> io::Result<()> {
        let plain = self.plain(record);
        let shown = identity_of(&self.shown(record)?.metadata()?);
        let place = Place::open(&self.files, record)?;
        let below = identity_of(&open_beneath(&place.parent, &place.name)?.metadata()?);
        if shown != below && shown != identity_of(&plain.metadata()?) {
            let point = self.files.join(&record.path);
            return Err(damage(&plain, &format!("is hidden: unmount {}", point.display())));
        }
        Ok(())
    }

    fn attach(&self, record: &Record) -> io::Result<()> {
        if self.is_mounted(record)? {
            return Ok(());
        }
        self.refuse_other_mount(record)?;
        let shown = self.shown(record)?;
        // The pool may have been away, and have lost the last writes to the copy.
        mirror::forget(record.token);
        // A killed daemon may have left the record in memory only.
        syncfs(&shown)?;
        let tree = open_tree(CWD, self.plain(record), CLONE)?;
        let by_descriptors =
            MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
        move_mount(&tree, "", &shown, "", by_descriptors)?;
        let as_the_pool = MountFlags::NOATIME | MountFlags::NOSUID | MountFlags::NODEV;
        Ok(mount_remount(path_of(&tree), MountFlags::BIND | as_the_pool, "")?)
    }

    /// Updates the copy, and returns it.
    fn mirror(&self, record: &Record) -> io::Result<File> {
        let place = Place::open(&self.files, record)?;
        let copy = place.copy()?.ok_or(ErrorKind::NotFound)?;
        mirror::update(record.token, &File::open(self.plain(record))?, &copy)?;
        Ok(copy)
    }

    fn plain(&self, record: &Record) -> PathBuf {
        self.folder.join(format!("{PLAIN_PREFIX}{:016x}", record.token))
    }

    fn record_path(&self) -> PathBuf {
        self.files.with_file_name(RECORD)
    }

    fn write(&self, record: &Record) -> io::Result<()> {
        let path = self.record_path();
        let draft = path.with_extension("new");
        let write = AtomicWrite { draft: &draft, mode: 0o600, durability: Durability::Full };
        write.replace(&path, &serde_json::to_vec(record)?)
    }

    fn fault(&self, cause: &io::Error) -> Error {
        if let Some(reason) = damage_in(cause) {
            let volume = self.name.clone();
            return Error::Pool(Box::new(CopyFault::LogDamaged { volume, reason }));
        }
        store::bad(&self.name, format!("its log outside the pool: {cause}"))
    }
}

/// The log's path in a subvolume, seen without the mounts on it.
struct Place {
    parent: File,
    name: PathBuf,
    copy_name: String,
    _tree: OwnedFd,
}

impl Place {
    fn open(files: &Path, record: &Record) -> io::Result<Self> {
        let tree = open_tree(CWD, files, CLONE)?;
        let name = record.path.file_name().ok_or(ErrorKind::InvalidInput)?.into();
        let above = Path::new(".").join(record.path.parent().unwrap_or(Path::new("")));
        let parent = open_beneath(&tree, &above)
            .map_err(|cause| damage(&record.path, &format!("cannot be reached: {cause}")))?;
        Ok(Self { parent, name, copy_name: record.copy_name(), _tree: tree })
    }

    fn path(&self) -> PathBuf {
        path_of(&self.parent).join(&self.name)
    }

    /// The other side of the exchanges. What it holds is never needed after a crash.
    fn spare(&self) -> PathBuf {
        path_of(&self.parent).join(&self.copy_name)
    }

    fn remove_spare(&self) -> io::Result<()> {
        remove_folder(&self.spare())
    }

    fn copy(&self) -> io::Result<Option<File>> {
        match open_beneath(&self.parent, &self.name.join(&self.copy_name)) {
            Err(absent) if absent.kind() == ErrorKind::NotFound => Ok(None),
            opened => opened.map(Some),
        }
    }

    /// Puts the copy at the log's path.
    fn raise_copy(&self, proceed: Proceed<'_>) -> io::Result<()> {
        self.set_immutable(false)?;
        fs::create_dir(self.spare())?;
        proceed()?;
        exchange(&self.spare(), &self.path().join(&self.copy_name))?;
        proceed()?;
        exchange(&self.spare(), &self.path())?;
        proceed()
    }

    fn set_immutable(&self, is_immutable: bool) -> io::Result<()> {
        let point = open_beneath(&self.parent, &self.name)?;
        let mut flags = ioctl_getflags(&point)?;
        flags.set(IFlags::IMMUTABLE, is_immutable);
        Ok(ioctl_setflags(&point, flags)?)
    }
}

/// Copies the changes of the volume's log into the pool, if it is split.
pub(super) fn precopy(dir: &Path, volume: &Volume) -> Result<(), Error> {
    if may_be_split(dir, volume) {
        Log::lock(dir, volume)?.update_copy()?;
    }
    Ok(())
}

/// Whether the volume may have a log outside the pool. This takes no lock, so other volumes never wait for one.
pub(crate) fn may_be_split(dir: &Path, volume: &Volume) -> bool {
    if !volume.is_pooled {
        return false;
    }
    let has_record = volume.mountpoint.with_file_name(RECORD).try_exists().unwrap_or(true);
    let has_stamp = stamp::is_set(&volume.mountpoint).unwrap_or(true);
    has_record
        || has_stamp
        || !plain_folders(&dir.join(&volume.name)).is_ok_and(|all| all.is_empty())
}

/// The directory that the volume's record names, for reports; `None` without a readable record.
pub(super) fn split_path(volume: &Volume) -> Option<String> {
    if !volume.is_pooled {
        return None;
    }
    let record = read_record(&volume.mountpoint).ok()??;
    Some(record.path.to_string_lossy().into_owned())
}

/// Whether the volume's log is the directory `wanted`, with no split or join left unfinished. Empty means none.
fn is_arranged(volume: &Volume, wanted: &Path) -> bool {
    match read_record(&volume.mountpoint) {
        Ok(Some(record)) => record.path == wanted && !record.is_changing,
        Ok(None) | Err(_) => wanted.as_os_str().is_empty(),
    }
}

fn read_record(files: &Path) -> io::Result<Option<Record>> {
    let path = files.with_file_name(RECORD);
    let bytes = match fs::read(&path) {
        Err(absent) if absent.kind() == ErrorKind::NotFound => return Ok(None),
        bytes => bytes?,
    };
    serde_json::from_slice(&bytes).map(Some).map_err(|_| damage(&path, "is damaged"))
}

/// The plain directories in a volume's folder. An intact volume has at most one.
pub(super) fn plain_folders(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut all = links::entries(folder)?;
    all.retain(|path| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(PLAIN_PREFIX))
    });
    Ok(all)
}

/// Unmounts the log of the volume in `folder` from its `files`. This works without the record and the plain
/// directory, because the mount is on the directory with the copy.
pub(super) fn unmount_all(folder: &Path, files: &Path) -> io::Result<()> {
    // The volume is not pooled.
    if files.starts_with(folder) {
        return Ok(());
    }
    // Without the pool, nothing is mounted in it.
    let Ok(files) = files.canonicalize() else { return Ok(()) };
    let mounts = fs::read_to_string("/proc/self/mountinfo")?;
    for mount in mountinfo::mounts(&mounts) {
        let Ok(inside) = mount.point.strip_prefix(&files) else { continue };
        let tree = open_tree(CWD, &files, CLONE)?;
        let Ok(below) = open_beneath(&tree, inside) else { continue };
        let mut entries = fs::read_dir(path_of(&below))?.flatten();
        if entries.any(|entry| entry.file_name().to_string_lossy().starts_with(COPY_PREFIX)) {
            unmount(&mount.point, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?;
        }
    }
    Ok(())
}

fn damage(path: &Path, what: &str) -> io::Error {
    io::Error::other(Damage(format!("{} {what}", path.display())))
}

/// The text of an error from [`damage`]; `None` for any other.
fn damage_in(error: &io::Error) -> Option<String> {
    Some(error.get_ref()?.downcast_ref::<Damage>()?.0.clone())
}

fn identity_of(found: &fs::Metadata) -> [u64; 2] {
    [found.dev(), found.ino()]
}

/// A path to the open file itself, wherever it is now.
fn path_of(file: &impl AsRawFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Opens a directory through no link and no mount.
fn open_beneath(top: impl AsFd, path: &Path) -> io::Result<File> {
    open_folder(
        top,
        path,
        ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV,
    )
}

fn open_folder(top: impl AsFd, path: &Path, resolve: ResolveFlags) -> io::Result<File> {
    let flags = OFlags::DIRECTORY | OFlags::NOATIME | OFlags::CLOEXEC;
    match rustix::fs::openat2(top, path, flags, Mode::empty(), resolve) {
        Err(Errno::LOOP) => Err(io::Error::other(format!("{} has a link", path.display()))),
        opened => Ok(opened?.into()),
    }
}

fn private_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn remove_folder(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Err(absent) if absent.kind() == ErrorKind::NotFound => Ok(()),
        // A container can put a link or a file at the spare's path.
        Ok(found) if !found.is_dir() => fs::remove_file(path),
        _ => clear::remove(path),
    }
}

fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    Ok(renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)?)
}
