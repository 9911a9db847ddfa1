//! Finds or creates the pool, and keeps it at the size that its budget decides.

mod resize;

use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::fs::{StatVfsMountFlags, fstatvfs};
use swarm_disk::Space;

use crate::pool::budget::{Budget, Limit, MIN_SIZE, Want};
use crate::pool::image::{self, Image};
use crate::pool::{Error, FOLDER, Usage, btrfs, mount_point, program, subvolume};
use resize::Resized;

/// The pool's subvolume on another disk.
const ON_OTHER_DISK: &str = "swarm-pool";
/// By itself, btrfs takes up to a minute to free the blocks of a destroyed subvolume.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(3);
/// How long a caller waits for these blocks, and how often it checks.
const CLEANING_TIMEOUT: Duration = Duration::from_secs(15);
const CLEANING_POLL: Duration = Duration::from_millis(200);
/// How long an empty pool stays after a caller has asked for space, because that caller is about to use it.
const IDLE_PERIOD: Duration = Duration::from_secs(15);
/// How long the pool makes way for a refused copy. A failed backup or conversion is retried within an hour.
const LIMIT_PERIOD: Duration = Duration::from_secs(90 * 60);

/// The pool of one volume directory. Dropping it leaves the pool mounted.
#[derive(Debug)]
pub struct Pool {
    volume_dir: PathBuf,
    root: PathBuf,
    other_disk: Option<PathBuf>,
    reserve: u64,
    free_space: Option<u64>,
    /// Also serializes mounts and resizes.
    upkeep: Mutex<Upkeep>,
}

#[derive(Debug, Default)]
struct Upkeep {
    reclaimed_at: Option<Instant>,
    /// When a caller last created the pool, or asked for space.
    needed_at: Option<Instant>,
    /// The latest refused copy, until [`Pool::take_want`].
    want: Option<Want>,
    limit: Option<(Limit, Instant)>,
    resizes: resize::Resizes,
}

/// The state of an open pool at one moment.
struct Reading {
    root: File,
    image: Option<Image>,
    budget: Budget,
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
            free_space: None,
            upkeep: Mutex::default(),
        }
    }

    /// Sets the free bytes that programs in the pool should see. With `None`, they depend on the sizes of the
    /// pool and the disk.
    #[must_use]
    pub fn with_free_space(self, free_space: Option<u64>) -> Self {
        Self { free_space, ..self }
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

    /// Grows the pool before it fills, and cuts off space that it should give back. Call it several times a
    /// second.
    ///
    /// # Errors
    ///
    /// [`Error::Missing`] if the pool is not mounted, or its file was deleted or replaced.
    /// [`Error::Damaged`] if btrfs has become read-only. A failed growth only sets the room to 0.
    pub fn maintain(&self) -> Result<Usage, Error> {
        let mut upkeep = self.lock();
        let mut now = self.read_limited(&mut upkeep)?;
        match upkeep.resizes.follow_budget(&now) {
            Resized::No => {}
            Resized::Yes => now = self.read_limited(&mut upkeep)?,
            Resized::CannotGrow => {
                now = self.read_limited(&mut upkeep)?;
                now.budget.has_growth_failed = true;
            }
        }
        let usage = now.budget.usage();
        if usage.is_full {
            upkeep.reclaim(&now.root);
        }
        Ok(usage)
    }

    /// The pool's space, without a resize.
    ///
    /// # Errors
    ///
    /// Those of [`Self::maintain`].
    pub fn usage(&self) -> Result<Usage, Error> {
        // A resize changes the file and the disk one after the other.
        let mut upkeep = self.lock();
        Ok(self.read_limited(&mut upkeep)?.budget.usage())
    }

    /// Records that a copy was refused. That has no effect until [`Self::make_way`].
    pub fn want(&self, want: Want) {
        self.lock().want = Some(want);
    }

    /// Returns the latest [`Self::want`], once.
    pub fn take_want(&self) -> Option<Want> {
        self.lock().want.take()
    }

    /// Raises the pressure and shrinks the file so that the next attempt of a copy fits. Returns `false`, and
    /// changes nothing, if it fits already or if the spare space and `history` bytes are not enough.
    ///
    /// # Errors
    ///
    /// Those of [`Self::maintain`].
    pub fn make_way(&self, want: Want, history: u64) -> Result<bool, Error> {
        let mut upkeep = self.lock();
        let Some(limit) = self.read()?.budget.limit_for(want, history) else { return Ok(false) };
        upkeep.limit = Some((limit, Instant::now()));
        Ok(true)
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
        upkeep.needed_at = Some(Instant::now());
        let Reading { root, image, budget } = self.read()?;
        let needed = bytes.saturating_add(budget.margin());
        let free = budget.free() + budget.room();
        if needed > free {
            upkeep.reclaim(&root);
            return Err(Error::Full { needed, free });
        }
        if bytes > 0 {
            upkeep.resizes.promise(budget.used + needed);
        }
        match &image {
            Some(image) if needed > budget.free() => image
                .grow(&root, budget.growth_for(needed - budget.free()))
                .map_err(Error::io("grow the pool file")),
            _ => Ok(()),
        }
    }

    /// Deletes a pool file that holds nothing, and returns whether it did. The other kinds of pool take no
    /// space, so they stay.
    ///
    /// # Errors
    ///
    /// Those of [`Self::maintain`], and a system call fails.
    pub fn remove_if_empty(&self) -> Result<bool, Error> {
        let mut upkeep = self.lock();
        let is_needed = upkeep.needed_at.is_some_and(|at| at.elapsed() < IDLE_PERIOD);
        if is_needed || upkeep.resizes.is_moving() || self.read()?.image.is_none() {
            return Ok(false);
        }
        let is_removed = image::remove_if_empty(&self.volume_dir, &self.root)?;
        if is_removed {
            *upkeep = Upkeep::default();
        }
        Ok(is_removed)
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
        let mut upkeep = self.lock();
        upkeep.needed_at = Some(Instant::now());
        match self.mount() {
            Err(Error::Missing { .. }) => {}
            other => return other,
        }
        // Without this program, the node could neither send nor receive a snapshot.
        program::run(Command::new("btrfs").arg("version"))?;
        mount_point::require_empty(&self.root)?;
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
        let budget = self.budget(0, 0, Some(0), measure(&self.volume_dir)?);
        if budget.room() < MIN_SIZE {
            return Err(Error::Full { needed: MIN_SIZE, free: budget.room() });
        }
        image::create(&self.volume_dir, budget.file_size().clamp(MIN_SIZE, max_size))
    }

    fn budget(&self, size: u64, used: u64, allocated: Option<u64>, disk: Space) -> Budget {
        let Self { reserve, free_space, .. } = *self;
        Budget {
            size,
            used,
            allocated,
            disk,
            reserve,
            free_space,
            is_shrink_requested: false,
            limit: None,
            is_metadata_tight: false,
            has_growth_failed: false,
            have_moves_failed: false,
        }
    }

    /// As [`Self::read`], with the limit for a waiting copy and the outcome of earlier moves.
    fn read_limited(&self, upkeep: &mut Upkeep) -> Result<Reading, Error> {
        let mut now = self.read()?;
        let used = now.budget.used;
        upkeep.limit = upkeep.limit.filter(|&(limit, since)| {
            let is_reached = matches!(limit, Limit::Used(most) if used <= most);
            !is_reached && since.elapsed() < LIMIT_PERIOD
        });
        now.budget.limit = upkeep.limit.map(|(limit, _)| limit);
        now.budget.have_moves_failed = upkeep.resizes.have_moves_failed(used, now.budget.margin());
        Ok(now)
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
        let budget = match &image {
            Some(image) => {
                let mut disk = measure(&self.volume_dir)?;
                // The pool can take back what an interrupted resize has left.
                disk.free += image.unused_tail();
                disk.used = disk.used.saturating_sub(image.unused_tail());
                let allocated = image.device.size - image.device.unallocated;
                let is_metadata_tight =
                    btrfs::is_metadata_tight(&root).map_err(Error::io("measure the pool"))?;
                Budget {
                    is_metadata_tight,
                    ..self.budget(image.device.size, used, Some(allocated), disk)
                }
            }
            None => self.budget(size, used, None, Space { free, used, inodes: None }),
        };
        Ok(Reading { root, image, budget })
    }
}

fn measure(dir: &Path) -> Result<Space, Error> {
    let space = Space::of(dir).map_err(Error::io("measure the pool's disk"))?;
    Ok(space.unwrap_or(Space { free: 0, used: 0, inodes: None }))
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
