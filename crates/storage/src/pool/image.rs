//! The pool file: creates, mounts, resizes and removes it.
//!
//! The file gets its name only when it is formatted and durable, and a file of that name is never
//! formatted. Growth goes upwards from the file to the device to btrfs, and a cut goes downwards. So btrfs
//! never exceeds the file, and a growth into the file's unused tail ends either one after a crash.

use std::ffi::CStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use crate::pool::budget::MIB;
use crate::pool::loop_device::{self, LoopDevice};
use crate::pool::{Error, btrfs, mount_point, program, subvolume};

pub(crate) const NAME: &str = ".pool.img";
/// Each attempt has its own file, because the `mkfs.btrfs` of a killed daemon may still run.
const DRAFT_PREFIX: &str = ".pool.new-";
const MKFS_OPTIONS: [&str; 7] = [
    "--quiet",
    "--nodiscard",
    "--label=swarm-pool",
    "--data=single",
    "--metadata=single",
    "--sectorsize=4096",
    "--nodesize=4096",
];
/// A move that a crash has interrupted must not resume before the budget has allowed it again.
const MOUNT_OPTIONS: &CStr = c"nodiscard,nodatacow,skip_balance";

/// Loads the kernel's modules, so that a host without them gets no file.
pub(crate) fn check_kernel(dir: &Path) -> Result<(), Error> {
    File::open(loop_device::CONTROL).map_err(Error::unsupported("open /dev/loop-control"))?;
    // A kernel with btrfs answers that this is not a block device.
    lack_of_support(mount_device(Path::new("/dev/null"), dir)).map_or(Ok(()), Err)
}

fn lack_of_support(mounted: rustix::io::Result<()>) -> Option<Error> {
    match mounted {
        Err(Errno::NODEV) => Some(Error::Unsupported { reason: "the kernel has no btrfs".into() }),
        Err(cause @ Errno::PERM) => Some(Error::unsupported("mount btrfs")(cause)),
        _ => None,
    }
}

fn mount_device(device: &Path, root: &Path) -> rustix::io::Result<()> {
    rustix::mount::mount(device, root, "btrfs", mount_point::FLAGS, MOUNT_OPTIONS)
}

pub(crate) fn remove_drafts(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(DRAFT_PREFIX) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

pub(crate) fn create(dir: &Path, size: u64) -> Result<(), Error> {
    let draft = tempfile::Builder::new().prefix(DRAFT_PREFIX).tempfile_in(dir);
    let draft = draft.map_err(Error::io("create the pool file"))?;
    fallocate(&draft, FallocateFlags::empty(), 0, size).map_err(|cause| match cause {
        Errno::OPNOTSUPP => Error::unsupported("preallocate the pool file")(cause),
        _ => Error::io("preallocate the pool file")(cause),
    })?;
    program::run(Command::new("mkfs.btrfs").args(MKFS_OPTIONS).arg(draft.path()))?;
    draft.as_file().sync_all().map_err(Error::io("sync the pool file"))?;
    draft.persist_noclobber(dir.join(NAME)).map_err(Error::io("name the pool file"))?;
    Ok(())
}

pub(crate) fn mount(dir: &Path, root: &Path) -> Result<(), Error> {
    let path = dir.join(NAME);
    let file = File::options().read(true).write(true).open(&path);
    let file = file.map_err(Error::io("open the pool file"))?;
    mount_point::prepare(root).map_err(Error::io("create the pool's mount point"))?;
    // The file's name must be durable before the file has data, even if its creator was killed.
    File::open(dir)
        .and_then(|dir| dir.sync_all())
        .map_err(Error::io("sync the volume directory"))?;
    let device = LoopDevice::attach(&file).map_err(Error::unsupported("attach a loop device"))?;
    device.configure_queue().map_err(Error::unsupported("configure the loop device"))?;
    if let Err(cause) = mount_device(&device.path, root) {
        let reason = format!("btrfs cannot mount it ({cause}); `dmesg` has the details");
        return Err(lack_of_support(Err(cause)).unwrap_or(Error::Damaged { path, reason }));
    }
    if let Err(error) = fill_holes(&file) {
        tracing::warn!(%error, "cannot preallocate the sparse pool file");
    }
    Ok(())
}

/// Deletes the file below the mounted pool `root`, unless the pool has an entry. Returns whether it did.
pub(crate) fn remove_if_empty(dir: &Path, root: &Path) -> Result<bool, Error> {
    let failed = |cause| Error::Io { action: "remove the empty pool", cause };
    let pool = File::open(root).map_err(failed)?;
    if subvolume::first_entry(&pool).map_err(failed)?.is_some() {
        return Ok(false);
    }
    mount_point::unmount(root).map_err(failed)?;
    // Only now can nothing enter the pool.
    if subvolume::first_entry(&pool).map_err(failed)?.is_some() {
        return mount(dir, root).map(|()| false);
    }
    drop(pool);
    // This also ends the mounts in other namespaces, which would keep the file's blocks.
    mount_point::remove(root).map_err(failed)?;
    fs::remove_file(dir.join(NAME)).map_err(failed)?;
    tracing::info!("removed the empty pool");
    Ok(true)
}

/// A pool file that was copied or restored may be sparse.
fn fill_holes(file: &File) -> io::Result<()> {
    let metadata = file.metadata()?;
    if metadata.blocks() * 512 < metadata.len() {
        fallocate(file, FallocateFlags::KEEP_SIZE, 0, metadata.len())?;
    }
    Ok(())
}

/// A mounted pool file.
pub(crate) struct Image {
    path: PathBuf,
    length: u64,
    loop_device: LoopDevice,
    pub(crate) device: btrfs::Device,
}

impl Image {
    /// The file below the mounted pool `root`; `None` for the other kinds of pool.
    pub(crate) fn below(root: &File, dir: &Path) -> Result<Option<Self>, Error> {
        let failed = |cause| Error::Io { action: "inspect the pool file", cause };
        if btrfs::info(root).map_err(failed)?.id != btrfs::TOP_LEVEL {
            return Ok(None);
        }
        let device = btrfs::first_device(root).map_err(failed)?;
        let Some(loop_device) = LoopDevice::open(&device.path).map_err(failed)? else {
            return Ok(None);
        };
        let path = dir.join(NAME);
        let length = match fs::metadata(&path) {
            Ok(file) if loop_device.is_backed_by(&file).map_err(failed)? => file.len(),
            Err(cause) if cause.kind() != io::ErrorKind::NotFound => return Err(failed(cause)),
            _ => return Err(Error::Missing { path }),
        };
        if length < device.size {
            return Err(Error::Damaged { path, reason: "the file was truncated".into() });
        }
        Ok(Some(Self { path, length, loop_device, device }))
    }

    /// Bytes of the file that an interrupted resize left unused, rounded down to MiB.
    pub(crate) fn unused_tail(&self) -> u64 {
        (self.length - self.device.size) / MIB * MIB
    }

    /// Grows the file system by at least `bytes`, and to the end of the file.
    pub(crate) fn grow(&self, root: &File, bytes: u64) -> io::Result<()> {
        let file = File::options().write(true).open(&self.path)?;
        let added = bytes.max(self.length - self.device.size);
        fallocate(&file, FallocateFlags::empty(), self.device.size, added)?;
        // After a power cut, btrfs would refuse a file that is shorter than its recorded size.
        file.sync_all()?;
        self.loop_device.resize_to_file()?;
        btrfs::cancel_balance(root)?;
        btrfs::resize(root, self.device.size + added)?;
        tracing::info!(size = self.device.size + added, "grew the pool file");
        Ok(())
    }

    /// Gives all beyond `size` back to the disk. No chunk may be there.
    pub(crate) fn cut(&self, root: &File, size: u64) -> io::Result<()> {
        btrfs::cancel_balance(root)?;
        btrfs::resize(root, size)?;
        // The new size must be durable before the file is shorter than the old one.
        btrfs::sync(root)?;
        let file = File::options().write(true).open(&self.path)?;
        file.set_len(btrfs::first_device(root)?.size)?;
        file.sync_all()?;
        self.loop_device.resize_to_file()?;
        tracing::info!(size, "shrank the pool file");
        Ok(())
    }
}
