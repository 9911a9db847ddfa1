//! Specs: the state that users ask for. The system never rewrites a spec; derived values are stored
//! beside it in the object.

pub mod cluster;
pub mod container;
pub mod macvlan;
pub mod mount;
pub mod network;
pub mod node;
pub mod secret;
pub mod service;
pub mod sidecar;
pub mod stack;
pub mod task;

use std::collections::BTreeMap;

/// Label of every object of a stack; its value is the stack's name.
pub const NAMESPACE_LABEL: &str = "com.docker.stack.namespace";

/// Label of a network, secret or config that its stack may use, but that is not removed with the stack.
pub const EXTERNAL_LABEL: &str = "swarm.stack.external";

/// Whether these labels have [`EXTERNAL_LABEL`] with the value `true`.
#[must_use]
pub fn is_external(labels: &BTreeMap<String, String>) -> bool {
    labels.get(EXTERNAL_LABEL).is_some_and(|it| it == "true")
}

/// Label of a task's container; its value is the id of the service.
pub const SERVICE_ID_LABEL: &str = "com.docker.swarm.service.id";

/// Label of networks that Docker clients expect to be there. Such a network cannot be removed.
pub const PREDEFINED_LABEL: &str = "com.docker.swarm.predefined";

/// Label of an older version of a secret or config: the name that it had. The present version has that
/// name now.
pub const VERSION_OF_LABEL: &str = "swarm.version.of";

/// Name and labels, part of every spec.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Annotations {
    /// Unique per kind, compared in ASCII lower case; nodes may leave it empty.
    pub name: String,
    /// Free key-value pairs.
    pub labels: BTreeMap<String, String>,
}

impl Annotations {
    /// Whether the object has this name, or had it until a newer version got it.
    #[must_use]
    pub fn had_name(&self, name: &str) -> bool {
        self.name == name || self.version_of() == Some(name)
    }

    /// The name that an older version of a secret or config had.
    #[must_use]
    pub fn version_of(&self) -> Option<&str> {
        self.labels.get(VERSION_OF_LABEL).map(String::as_str)
    }

    /// Adds [`EXTERNAL_LABEL`] if the object has a stack.
    pub fn mark_external(&mut self) {
        if !self.stack().is_empty() {
            self.labels.entry(EXTERNAL_LABEL.to_owned()).or_insert_with(|| "true".to_owned());
        }
    }

    /// Name of the stack that the object is part of; empty without one.
    #[must_use]
    pub fn stack(&self) -> &str {
        self.labels.get(NAMESPACE_LABEL).map(String::as_str).unwrap_or_default()
    }
}

/// A named plug-in with options: log, volume, network, IPAM and secret drivers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Driver {
    /// The driver's name; empty means the default of the place it stands in.
    pub name: String,
    /// Passed to the driver as they are.
    pub options: BTreeMap<String, String>,
}
