//! A volume whose files are in a folder of the host, such as `./pg`.
//!
//! Its record is keyed by node and path. A node finds the folders of its tasks that hold data, and the managers
//! then create their volumes. Each later task on that node gets the volume with its assignment.

use std::path::Path;

use super::volume::Volume;
use crate::ServiceId;

/// The first level at which host folders get volumes.
pub const FOLDER_LEVEL: u32 = 3;

/// Where the files of a volume are, if that is a folder of the host.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeFolder {
    /// As specs mount it.
    pub path: String,
    /// The mount point of its file system. A host without that mount gets no copy, which would fill another disk.
    pub mount: String,
}

/// A folder with data, as the node of a task has found it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FoundFolder {
    /// Its place.
    pub folder: VolumeFolder,
    /// A folder above it has a compose file.
    pub is_in_project: bool,
}

/// The state of the host folder behind a copy.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReportedFolder {
    /// As [`VolumeFolder::mount`].
    pub mount: String,
    /// Nothing is mounted there now.
    pub is_unmounted: bool,
    /// This database server has had files in the folder, which is now empty or missing.
    pub emptied_under: Option<ServiceId>,
}

impl ReportedFolder {
    /// Why no task may start on the folder; `None` if it may. A server that a user has deployed anew since may
    /// start empty, so `restarts` says whether a start would be a restart of that service.
    #[must_use]
    pub fn loss(&self, restarts: impl Fn(ServiceId) -> bool) -> Option<String> {
        if self.is_unmounted {
            return Some(format!("nothing is mounted at {}", self.mount));
        }
        self.emptied_under
            .filter(|it| restarts(*it))
            .map(|_| "its folder is empty or missing".to_owned())
    }
}

impl Volume {
    /// Whether both are in one group if a task mounts them together. Host folders form groups of their own: they
    /// cannot be in the pool, and a large one must not cost a volume its backup.
    #[must_use]
    pub fn is_saved_with(&self, other: &Self) -> bool {
        match (&self.folder, &other.folder) {
            // A library that belongs to no stack is saved and restored alone.
            (Some(_), Some(_)) => other.stack == self.stack && !self.stack.is_empty(),
            (own, other) => own.is_none() && other.is_none(),
        }
    }

    /// Whether a service of `stack` that mounts `path` on this volume's node uses this volume. A folder of
    /// another stack below it has a volume of its own.
    #[must_use]
    pub fn holds(&self, path: &str, stack: &str) -> bool {
        self.folder.as_ref().is_some_and(|own| {
            own.path == path || self.stack == stack && Path::new(path).starts_with(&own.path)
        })
    }
}
