//! Decides how a restored cluster gets its data back. `swarm restore` does the I/O and prints the reasons.
//!
//! [`snapshots`] finds out which snapshots in the repository are whose, and chooses one for each volume.
//! [`survivors`] looks for data that is newer than any backup, which must not be overwritten. [`waivers`] lets
//! the restored manager stand in for lost nodes, and [`devices`] ends the ties to their devices.
//!
//! The inputs are lists that a client can read, because only the client has the repository at this point.

mod devices;
mod snapshots;
mod survivors;
mod waivers;

use swarm_types::Volume;

pub(crate) use devices::release_devices;
pub use snapshots::{
    RepositoryListing, RestoreSource, VolumeRestore, catalog_source, plan_restore,
};
pub use survivors::{Survivor, SurvivorSearch, has_new_copy, unreported_address};
pub use waivers::{constraints_to_waive, unsaved_data};

/// A volume in the restored state.
#[derive(Clone, Copy, Debug)]
pub struct RecordedVolume<'a> {
    /// The record.
    pub volume: &'a Volume,
    /// The names of the services that mount it.
    pub services: &'a [String],
    /// Whether a failover could use its standby copy, if it has one.
    pub is_standby_usable: bool,
}
