//! The files behind a mount, as far as a spec shows them. Nodes identify them by device and inode instead.

use std::fmt;
use std::path::Path;

/// The files behind a mount. Volumes with different names can have the same files, and two subpaths of one
/// volume have different ones.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Storage {
    /// The volume's name; empty for a bind mount.
    pub volume: String,
    /// The mounted part of the volume; empty means all of it.
    pub subpath: String,
    /// The source of a bind mount, or the volume's `device` option with the subpath. Empty if the mount has no
    /// options: those of an external volume are only known to its node.
    pub path: String,
    /// The file server that has `path`; `None` for the task's node. Empty if the path contains the address.
    pub server: Option<String>,
}

impl Storage {
    /// Whether each node has its own files at this path.
    #[must_use]
    pub const fn is_on_host(&self) -> bool {
        !self.path.is_empty() && self.server.is_none()
    }

    /// Whether one contains the other, if both are used on the same node.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.contains(other) || other.contains(self)
    }

    /// Whether `other` is the same files or a part of them, if both are used on the same node.
    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        let is_same_path = !self.path.is_empty()
            && !other.path.is_empty()
            && self.server == other.server
            && Path::new(&other.path).starts_with(&self.path);
        // A node keeps the options with which a volume was first created.
        let is_same_volume = !self.volume.is_empty()
            && self.volume == other.volume
            && Path::new(&other.subpath).starts_with(&self.subpath);
        is_same_path || is_same_volume
    }
}

impl fmt::Display for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.volume.is_empty() {
            f.write_str(&self.path)
        } else {
            write!(f, "volume {}", self.volume)
        }
    }
}
