//! Numbers of the send stream, as in the kernel's `fs/btrfs/send.h`.

// Kinds of commands.
pub(super) const SUBVOL: u16 = 1;
pub(super) const SNAPSHOT: u16 = 2;
pub(super) const MKFILE: u16 = 3;
pub(super) const MKSOCK: u16 = 7;
pub(super) const SYMLINK: u16 = 8;
pub(super) const SET_XATTR: u16 = 13;
pub(super) const REMOVE_XATTR: u16 = 14;
pub(super) const CLONE: u16 = 16;
pub(super) const CHMOD: u16 = 18;
pub(super) const CHOWN: u16 = 19;
pub(super) const UTIMES: u16 = 20;
pub(super) const END_OF_STREAM: u16 = 21;

// Types of attributes.
pub(super) const UUID: u16 = 1;
pub(super) const MODE: u16 = 5;
pub(super) const CTIME: u16 = 9;
pub(super) const MTIME: u16 = 10;
pub(super) const ATIME: u16 = 11;
pub(super) const XATTR_NAME: u16 = 13;
pub(super) const PATH: u16 = 15;
pub(super) const CLONE_UUID: u16 = 20;
pub(super) const CLONE_PATH: u16 = 22;
