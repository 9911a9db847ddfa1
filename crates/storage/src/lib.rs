//! The data of volumes on a node's disks. This crate knows nothing of containerd.
//!
//! - [`volumes`]: the volumes of one node, with their marks, snapshots and history. Start here.
//! - [`pool`]: the btrfs pool in which a volume can have snapshots.
//! - [`transfer`]: copies files to another folder, another node, a backup repository or an archive.
//!
//! `volumes` builds on the other two, which don't use each other.
#![warn(missing_docs)]

pub mod locks;
pub mod pool;
pub mod transfer;
pub mod volumes;
