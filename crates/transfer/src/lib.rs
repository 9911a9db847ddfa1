//! Copies the files of volumes: to another folder or node with `rsync`, to and from a backup
//! repository with `restic`, and to and from an archive with `tar`.
//!
//! This crate knows only folders, process ids and byte streams. The agent decides what is copied
//! where. Containers and peers control the files, so each program runs in a [`sandbox`].

#![warn(missing_docs)]

mod error;
mod sandbox;

pub use error::Error;
