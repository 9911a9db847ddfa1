//! Secrets and configs, and how a container refers to them.

use super::{Annotations, Driver};
use crate::{ConfigId, SecretId, Sensitive};

/// A secret; only its labels may change.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SecretSpec {
    /// Name and labels.
    pub annotations: Annotations,
    /// The value; empty when a driver provides it.
    pub data: Sensitive,
    /// Template engine applied to the value, or [`crate::archive::DRIVER`]; an empty name means none.
    pub templating: Option<Driver>,
    /// Provides the value instead of `data`.
    pub driver: Option<Driver>,
}

/// A config; only its labels may change.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ConfigSpec {
    /// Name and labels.
    pub annotations: Annotations,
    /// The contents.
    pub data: Vec<u8>,
    /// Template engine applied to the contents; an empty name means none.
    pub templating: Option<Driver>,
}

/// The spec of a secret or config. No method reveals the data.
pub trait PayloadSpec: Clone + PartialEq + Send + Sync {
    /// Name and labels.
    fn annotations(&self) -> &Annotations;
    /// Name and labels, to change them.
    fn annotations_mut(&mut self) -> &mut Annotations;
    /// Whether the data has at least one byte.
    fn has_data(&self) -> bool;
    /// Replaces the data by that of `other`.
    fn copy_data(&mut self, other: &Self);
    /// Whether data and template engine are those of `other`.
    fn has_content_of(&self, other: &Self) -> bool;
}

macro_rules! payload_spec {
    ($spec:ident, $no_data:expr) => {
        impl PayloadSpec for $spec {
            fn annotations(&self) -> &Annotations {
                &self.annotations
            }
            fn annotations_mut(&mut self) -> &mut Annotations {
                &mut self.annotations
            }
            fn has_data(&self) -> bool {
                self.data != $no_data
            }
            fn copy_data(&mut self, other: &Self) {
                self.data.clone_from(&other.data);
            }
            fn has_content_of(&self, other: &Self) -> bool {
                self.data == other.data && self.templating == other.templating
            }
        }
    };
}

payload_spec!(SecretSpec, Sensitive::default());
payload_spec!(ConfigSpec, Vec::<u8>::new());

/// A secret mounted into a container.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SecretReference {
    /// Which secret.
    pub id: SecretId,
    /// Its name when the reference was made; must still match.
    pub name: String,
    /// The file it appears as.
    pub target: FileTarget,
}

/// A config used by a container.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigReference {
    /// Which config.
    pub id: ConfigId,
    /// Its name when the reference was made; must still match.
    pub name: String,
    /// The file it appears as; `None` when only the runtime reads it.
    pub target: Option<FileTarget>,
}

/// A file in the container.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FileTarget {
    /// Absolute, or relative to the default directory of its kind.
    pub name: String,
    /// Owner, a number.
    pub uid: String,
    /// Group, a number.
    pub gid: String,
    /// Permission bits.
    pub mode: u32,
}
