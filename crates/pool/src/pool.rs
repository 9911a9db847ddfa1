//! Finds or creates the pool, and keeps space free in it.

use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::fs::{StatVfsMountFlags, fstatvfs};
use swarm_disk::Space;

use crate::image::{self, Image};
use crate::sizing::{self, MIN_SIZE};
use crate::{Error, FOLDER, Usage, btrfs, mount_point, program, subvolume};

/// The pool's subvolume on another disk.
const ON_OTHER_DISK: &str = "swarm-pool";
/// By itself, btrfs takes up to a minute to free the blocks of a destroyed subvolume.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(3);
/// How long a caller waits for these blocks, and how often it checks.
const CLEANING_TIMEOUT: Duration = Duration::from_secs(15);
const CLEANING_POLL: Duration = Duration::from_millis(200);

/// The pool of one volume directory. Dropping it leaves the pool mounted.
#[derive(Debug)]
pub struct Pool {
    volume_dir: PathBuf,
    root: PathBuf,
    other_disk: Option<PathBuf>,
    reserve: u64,
    /// Also serializes mounts and growth.
    upkeep: Mutex<Upkeep>,
}

#[derive(Debug, Default)]
struct Upkeep {
    reclaimed_at: Option<Instant>,
    growth_fails: bool,
}

/// The state of an open pool at one moment, in bytes.
struct Reading {
    root: File,
    image: Option<Image>,
    size: u64,
    used: u64,
    /// Excludes the reserve if the pool shares its file system.
    free: u64,
    room: u64,
}

impl Reading {
    fn margin(&self) -> u64 {
        sizing::margin(self.size + self.room)
    }
}

impl Pool {
    /// Does no I/O. `other_disk` is the mount point of a btrfs file system; a pool that exists in
    /// `volume_dir` takes precedence. The pool leaves `reserve` bytes of its disk free.
    #[must_use]
    pub fn new(volume_dir: &Path, other_disk: Option<PathBuf>, reserve: u64) -> Self {
        Self {
            volume_dir: volume_dir.to_owned(),
            root: volume_dir.join(FOLDER),
            other_disk,
            reserve,
            upkeep: Mutex::default(),
        }
    }

    /// The pool's folder. While the pool is open, this is the root of a subvolume.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Mounts an existing pool. A mounted pool always opens, so that its data can be rescued;
    /// [`Self::maintain`] reports its faults.
    ///
    /// # Errors
    ///
    /// [`Error::Missing`], [`Error::Damaged`] or [`Error::Unsupported`].
    pub fn open(&self) -> Result<(), Error> {
        if btrfs::is_subvolume(&self.root) {
            return Ok(());
        }
        let _upkeep = self.lock();
        self.mount()
    }

    /// Opens the pool, or creates an empty one if there is none.
    ///
    /// # Errors
    ///
    /// Those of [`Self::open`]; [`Error::Missing`] means that the other disk is not mounted.
    /// [`Error::Full`] if the disk has no room for the smallest pool file.
    pub fn create(&self) -> Result<(), Error> {
        self.create_at_most(u64::MAX)
    }

    /// Grows the pool before it fills. Call it several times a second.
    ///
    /// # Errors
    ///
    /// [`Error::Missing`] if the pool is not mounted, or its file was deleted or replaced.
    /// [`Error::Damaged`] if btrfs has become read-only. A failed growth only sets the room to 0.
    pub fn maintain(&self) -> Result<Usage, Error> {
        let mut upkeep = self.lock();
        let mut now = self.read()?;
        if let Some(image) = &now.image {
            let bytes = sizing::growth(image.device.size, image.device.unallocated, now.room);
            if bytes > 0 || image.unused_tail() > 0 {
                let failure = image.grow(&now.root, bytes).err();
                now = self.read()?;
                if let Some(error) = &failure {
                    now.room = 0;
                    if !upkeep.growth_fails {
                        tracing::warn!(%error, "cannot grow the pool file");
                    }
                }
                upkeep.growth_fails = failure.is_some();
            }
        }
        let is_full = now.free + now.room < now.margin();
        if is_full {
            upkeep.reclaim(&now.root);
        }
        let is_short = now.free + now.room < now.margin() / 2 * 3;
        Ok(Usage { size: now.size, used: now.used, room: now.room, is_full, is_short })
    }

    /// Waits until the blocks of all destroyed subvolumes count as free, but at most for 15 s.
    ///
    /// # Errors
    ///
    /// Those of [`Self::maintain`].
    pub fn await_freed_space(&self) -> Result<(), Error> {
        const ACTION: &str = "free the space of snapshots";
        let root = self.read()?.root;
        let deadline = Instant::now() + CLEANING_TIMEOUT;
        loop {
            let is_cleaning = btrfs::is_cleaning(&root).map_err(Error::io(ACTION))?;
            btrfs::sync(&root).map_err(Error::io(ACTION))?;
            // After that commit, the kernel starts to remove the chunks that have become empty.
            std::thread::sleep(CLEANING_POLL);
            let is_removing = btrfs::is_removing_chunk(&root).map_err(Error::io(ACTION))?;
            if !(is_cleaning || is_removing) || Instant::now() >= deadline {
                return Ok(());
            }
        }
    }

    /// Grows the pool so that a copy of `bytes` fits and live data keeps a margin. Other writers can
    /// still take that space.
    ///
    /// # Errors
    ///
    /// [`Error::Full`], in which case the pool has not grown, and those of [`Self::maintain`].
    pub fn reserve(&self, bytes: u64) -> Result<(), Error> {
        let mut upkeep = self.lock();
        let now = self.read()?;
        let needed = bytes.saturating_add(now.margin());
        let free = now.free + now.room;
        if needed > free {
            upkeep.reclaim(&now.root);
            return Err(Error::Full { needed, free });
        }
        match &now.image {
            Some(image) if needed > now.free => image
                .grow(&now.root, sizing::growth_for(needed - now.free, now.room))
                .map_err(Error::io("grow the pool file")),
            _ => Ok(()),
        }
    }

    /// Unmounts the pool and removes its immutable mount point. The data stays.
    ///
    /// # Errors
    ///
    /// A system call fails. Having no pool is not an error.
    pub fn close(&self) -> Result<(), Error> {
        let _upkeep = self.lock();
        mount_point::unmount(&self.root).map_err(Error::io("unmount the pool"))?;
        if btrfs::is_subvolume(&self.root) {
            return Ok(());
        }
        mount_point::remove(&self.root).map_err(Error::io("remove the pool's mount point"))
    }

    /// Takes a snapshot in a small temporary pool, which is on `other_disk` or else in the folder `dir`.
    ///
    /// # Errors
    ///
    /// Those of [`Self::create`].
    pub fn trial(dir: &Path, other_disk: Option<&Path>) -> Result<(), Error> {
        other_disk.map(check_disk).transpose()?;
        Self::remove_trial(dir, other_disk)?;
        let pool = Self::for_trial(dir, other_disk);
        let tried = pool.create_at_most(MIN_SIZE).and_then(|()| {
            let volume = pool.root.join("volume/data");
            subvolume::create(&volume)?;
            subvolume::snapshot(&volume, &pool.root.join("snapshot/data"))?;
            pool.read().map(drop)
        });
        tried.and(Self::remove_trial(dir, other_disk))
    }

    /// Removes what a killed [`Self::trial`] has left.
    ///
    /// # Errors
    ///
    /// A system call fails.
    pub fn remove_trial(dir: &Path, other_disk: Option<&Path>) -> Result<(), Error> {
        let pool = Self::for_trial(dir, other_disk);
        pool.close()?;
        subvolume::remove_tree(&pool.volume_dir).map_err(Error::io("remove the trial pool"))
    }

    fn for_trial(dir: &Path, other_disk: Option<&Path>) -> Self {
        Self::new(&other_disk.unwrap_or(dir).join(".pool-trial"), None, 0)
    }

    fn lock(&self) -> MutexGuard<'_, Upkeep> {
        self.upkeep.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn mount(&self) -> Result<(), Error> {
        if btrfs::is_subvolume(&self.root) {
            return Ok(());
        }
        let file = self.volume_dir.join(image::NAME);
        if file.try_exists().map_err(Error::io("find the pool file"))? {
            return image::mount(&self.volume_dir, &self.root);
        }
        let Some(disk) = &self.other_disk else {
            let path = if btrfs::holds(&self.volume_dir) { self.root.clone() } else { file };
            return Err(Error::Missing { path });
        };
        check_disk(disk)?;
        let path = disk.join(ON_OTHER_DISK);
        if !btrfs::is_subvolume(&path) {
            return Err(Error::Missing { path });
        }
        mount_point::bind(&path, &self.root).map_err(Error::io("mount the pool"))
    }

    fn create_at_most(&self, max_size: u64) -> Result<(), Error> {
        let _upkeep = self.lock();
        match self.mount() {
            Err(Error::Missing { .. }) => {}
            other => return other,
        }
        // Without this program, the node could neither send nor receive a snapshot.
        program::run(Command::new("btrfs").arg("version"))?;
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.volume_dir);
        created.map_err(Error::io("create the volume directory"))?;
        if let Some(disk) = &self.other_disk {
            check_disk(disk)?;
            subvolume::create_at(&disk.join(ON_OTHER_DISK), 0o700)?;
        } else if btrfs::holds(&self.volume_dir) {
            mount_point::remove(&self.root).map_err(Error::io("remove the pool's mount point"))?;
            subvolume::create_at(&self.root, 0o700)?;
        } else {
            self.create_file(max_size)?;
        }
        self.mount()
    }

    fn create_file(&self, max_size: u64) -> Result<(), Error> {
        image::check_kernel(&self.volume_dir)?;
        image::remove_drafts(&self.volume_dir)
            .map_err(Error::io("remove an unfinished pool file"))?;
        let room = self.room()?;
        if room < MIN_SIZE {
            return Err(Error::Full { needed: MIN_SIZE, free: room });
        }
        image::create(&self.volume_dir, sizing::first_size(room).min(max_size))
    }

    fn room(&self) -> Result<u64, Error> {
        let space = Space::of(&self.volume_dir).map_err(Error::io("measure the pool's disk"))?;
        Ok(space.map_or(0, |space| sizing::room(space.free, self.reserve)))
    }

    fn read(&self) -> Result<Reading, Error> {
        if !btrfs::is_subvolume(&self.root) {
            return Err(Error::Missing { path: self.root.clone() });
        }
        let root = File::open(&self.root).map_err(Error::io("open the pool"))?;
        let space = fstatvfs(&root).map_err(Error::io("measure the pool"))?;
        if space.f_flag.contains(StatVfsMountFlags::RDONLY) {
            let reason = "btrfs has become read-only; `dmesg` has the details".into();
            return Err(Error::Damaged { path: self.root.clone(), reason });
        }
        let pending = btrfs::pending_bytes(&root).map_err(Error::io("measure the pool"))?;
        let size = space.f_blocks * space.f_frsize;
        let free = (space.f_bavail * space.f_frsize).saturating_sub(pending);
        let used = size.saturating_sub(free);
        let image = Image::below(&root, &self.volume_dir)?;
        Ok(if let Some(tail) = image.as_ref().map(Image::unused_tail) {
            Reading { root, image, size, used, free, room: tail + self.room()? }
        } else {
            Reading { root, image, size, used, free: free.saturating_sub(self.reserve), room: 0 }
        })
    }
}

impl Upkeep {
    fn reclaim(&mut self, root: &File) {
        if self.reclaimed_at.is_some_and(|at| at.elapsed() < RECLAIM_INTERVAL) {
            return;
        }
        if let Err(error) = btrfs::sync(root) {
            tracing::warn!(%error, "cannot sync the full pool");
        }
        self.reclaimed_at = Some(Instant::now());
    }
}

/// The folder of an unmounted disk must not get a pool, even if that folder is on btrfs too.
fn check_disk(disk: &Path) -> Result<(), Error> {
    if !mount_point::is_mounted(disk) {
        return Err(Error::Missing { path: disk.to_owned() });
    }
    if !btrfs::holds(disk) {
        return Err(Error::Unsupported { reason: format!("{} is not btrfs", disk.display()) });
    }
    Ok(())
}
