//! A node's btrfs pool, with its subvolumes and snapshots. All calls block.
//!
//! The pool is always visible at `<volume_dir>/.pool`. It is one of these:
//!
//! - a subvolume, if the volume directory is on btrfs
//! - a subvolume on another disk, bind-mounted there
//! - the preallocated file `<volume_dir>/.pool.img`, mounted through a loop device
//!
//! [`Pool`] keeps no descriptor open and asks the kernel in each call. So a restarted daemon continues
//! where a killed one stopped, and the host can unmount the pool when it shuts down.
//! [`budget`] decides the file's size, and [`shrinking`] the safe steps to a smaller one.
//! The caller decides which subvolumes exist. `docs/decisions/0021-btrfs.md` has the reasons.

mod btrfs;
mod budget;
mod error;
mod held;
mod image;
pub mod innodb;
mod lifecycle;
mod loop_device;
mod mount_point;
mod program;
mod shrinking;
pub mod subvolume;

pub use btrfs::{holds as is_on_btrfs, is_subvolume};
pub use budget::{Pressure, Usage, Want, host_share};
pub use error::Error;
pub use held::{Held, held_bytes, written_bytes};
pub use lifecycle::Pool;

/// The pool's name in the volume directory.
pub const FOLDER: &str = ".pool";
