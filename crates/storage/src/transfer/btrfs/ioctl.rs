//! The ioctls of `linux/btrfs.h` that the two programs may use, and two questions about a subvolume.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use rustix::ioctl::{Getter, Opcode, ioctl, opcode};

const BTRFS: u8 = 0x94;
const CLONE_RANGE: Opcode = opcode::write::<[u8; 32]>(BTRFS, 13);
const SUBVOL_CREATE: Opcode = opcode::write::<[u8; 4096]>(BTRFS, 14);
const TREE_SEARCH: Opcode = opcode::read_write::<[u8; 4096]>(BTRFS, 17);
const INO_LOOKUP: Opcode = opcode::read_write::<[u8; 4096]>(BTRFS, 18);
const SNAP_CREATE_V2: Opcode = opcode::write::<[u8; 4096]>(BTRFS, 23);
const SUBVOL_GETFLAGS: Opcode = opcode::read::<u64>(BTRFS, 25);
const SUBVOL_SETFLAGS: Opcode = opcode::write::<u64>(BTRFS, 26);
const SET_RECEIVED_SUBVOL: Opcode = opcode::read_write::<[u8; 200]>(BTRFS, 37);
const SEND: Opcode = opcode::write::<[u8; 72]>(BTRFS, 38);
const GET_SUBVOL_INFO: Opcode = opcode::read::<Info>(BTRFS, 60);
const SUBVOL_RDONLY: u64 = 1 << 1;

pub(super) const SENDER: &[Opcode] = &[TREE_SEARCH, INO_LOOKUP, SUBVOL_GETFLAGS, SEND];
/// Each of these that writes needs a descriptor on a writable mount.
pub(super) const RECEIVER: &[Opcode] = &[
    TREE_SEARCH,
    INO_LOOKUP,
    SUBVOL_GETFLAGS,
    SUBVOL_SETFLAGS,
    SUBVOL_CREATE,
    SNAP_CREATE_V2,
    SET_RECEIVED_SUBVOL,
    CLONE_RANGE,
];

pub(super) type Uuid = [u8; 16];

/// `struct btrfs_ioctl_get_subvol_info_args`.
#[repr(C)]
pub(super) struct Info {
    _location: [u64; 37],
    pub(super) uuid: Uuid,
    _parent_uuid: Uuid,
    received_uuid: Uuid,
    _times: [u64; 20],
}

impl Info {
    pub(super) fn of(subvolume: &Path) -> io::Result<Self> {
        let folder = open(subvolume)?;
        // SAFETY: the kernel fills the whole struct, whose size is part of the opcode.
        Ok(unsafe { ioctl(folder, Getter::<GET_SUBVOL_INFO, Self>::new()) }?)
    }

    /// The UUID on the node that took the snapshot. Streams name all copies of the snapshot by it.
    pub(super) fn origin(&self) -> Uuid {
        if self.received_uuid == Uuid::default() { self.uuid } else { self.received_uuid }
    }
}

/// Fails for a link, and for a folder that is not a subvolume.
pub(super) fn is_read_only(subvolume: &Path) -> io::Result<bool> {
    let folder = open(subvolume)?;
    // SAFETY: the kernel writes one `u64`.
    let flags = unsafe { ioctl(folder, Getter::<SUBVOL_GETFLAGS, u64>::new()) }?;
    Ok(flags & SUBVOL_RDONLY != 0)
}

fn open(folder: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(rustix::fs::open(folder, flags, Mode::empty())?)
}
