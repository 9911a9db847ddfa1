//! GPUs and other devices of the Container Device Interface (CDI).
//!
//! A vendor's tool writes files that say what a container needs for each device. They are read anew
//! for each use, so a change needs no restart. The format is that of
//! <https://github.com/cncf-tags/container-device-interface/blob/main/SPEC.md>.
//!
//! - `file`: the format.
//! - `catalog`: the devices of all files.
//! - `units`: the names that mean the same physical device.
//! - `edit`: adds devices to the specification of a container.

mod catalog;
mod edit;
mod file;
#[cfg(test)]
mod tests;
mod units;

use swarm_types::cdi::CdiDevice;
use swarm_types::fault::HostFault;

use crate::Runtime;
use catalog::Catalog;
pub(crate) use edit::{add_devices, renew_devices};

/// The CDI devices of a host.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CdiDevices {
    /// All names, by kind. Main names of a kind are in the order in which containers get them.
    pub devices: Vec<CdiDevice>,
    /// The files and devices that cannot be used.
    pub warnings: Vec<HostFault>,
}

impl Runtime {
    /// Reads the files in [`crate::Options::cdi_dirs`].
    #[must_use]
    pub fn cdi_devices(&self) -> CdiDevices {
        Catalog::read(&self.options.cdi_dirs).found
    }
}
