//! Copies the files of volumes: to another folder or node with `rsync`, to and from a backup
//! repository with `restic`, and to and from an archive with `tar`.
//!
//! This crate knows only folders, process ids and byte streams. The agent decides what is copied
//! where. Containers and peers control the files, so each program runs in a [`sandbox`].

#![warn(missing_docs)]

mod cgroup;
mod changes;
mod error;
mod freeze;
mod mirror;
mod process;
mod rsync;
mod sandbox;
mod snapshot;
mod space;

pub use cgroup::Writers;
pub use changes::Checkpoint;
pub use error::Error;
pub use freeze::frozen;
pub use mirror::{Baseline, Mirror, Progress};
pub use rsync::{Destination, Folder, Pass, receive};
pub use snapshot::snapshot;
pub use space::{Usage, check_space, sync, usage};
