//! Copies the files of volumes: to another folder or node with `rsync` or `btrfs`, to and from a
//! backup repository with `restic`, and to and from an archive with `tar`.
//!
//! This module knows only folders, process ids and byte streams. The agent decides what is copied
//! where. Containers and peers control the files, so each program that opens them is confined by
//! `sandbox/`, and is started and killed by `process.rs`. The daemon itself opens them only through `beneath.rs`.
//!
//! Start reading at [`btrfs`] for pooled volumes, [`Mirror`] for moves of plain folders,
//! [`PlainCopies`] for copies of folders in use, [`copy_blocks`] for updates of large files, [`frozen`]
//! for the pause, [`restic`] for backups, and [`archive`] for exports.

pub mod archive;
mod beneath;
mod blocks;
pub mod btrfs;
mod cgroup;
mod changes;
mod error;
mod freeze;
mod lines;
mod mirror;
mod process;
mod progress;
pub mod restic;
mod rsync;
mod sandbox;
mod snapshot;
mod space;
mod top_folder;
mod trial;

pub use blocks::{copy_blocks, update_file};
pub use cgroup::Writers;
pub use error::Error;
pub use freeze::{Pause, Turn, frozen};
pub use mirror::{Baseline, Mirror};
pub use progress::Progress;
pub use rsync::{Destination, Folder, Pass, receive};
pub use sandbox::forbid_writing_below;
pub use snapshot::{Frozen, OnCopied, Party, PlainCopies};
pub use space::{Usage, apparent_bytes, check_space, sync, usage};
pub use trial::{Tool, try_sandbox};
