//! Specs: the state that users ask for. The system never rewrites a spec; derived values are stored
//! beside it in the object.

pub mod cluster;
pub mod container;
pub mod macvlan;
pub mod mount;
pub mod network;
pub mod node;
pub mod quota;
pub mod secret;
pub mod service;
pub mod sidecar;
pub mod stack;
pub mod task;

use std::collections::BTreeMap;

use crate::labels::LabelFields;

/// Label of every object of a stack; its value is the stack's name.
pub const NAMESPACE_LABEL: &str = "com.docker.stack.namespace";

/// Label of a network, secret or config that its stack may use, but that is not removed with the stack.
pub const EXTERNAL_LABEL: &str = "swarm.stack.external";

/// Label of a task's container; its value is the id of the service.
pub const SERVICE_ID_LABEL: &str = "com.docker.swarm.service.id";

/// Label of the container of a service's task: the id of that task.
pub const TASK_ID_LABEL: &str = "com.docker.swarm.task.id";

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
    /// The settings in the labels. See [`crate::labels`].
    pub fields: Box<LabelFields>,
}

impl Annotations {
    /// The command that stops the service with these annotations. Only a stack has a run state.
    #[must_use]
    pub fn stop_command(&self) -> String {
        match self.stack() {
            "" => format!("swarm service scale {}=0", self.name),
            stack => format!("swarm stack stop {stack}"),
        }
    }

    /// Whether the object has this name, or had it until a newer version got it.
    #[must_use]
    pub fn had_name(&self, name: &str) -> bool {
        self.name == name || self.version_of() == Some(name)
    }

    /// The name that an older version of a secret or config had.
    #[must_use]
    pub fn version_of(&self) -> Option<&str> {
        self.fields.version_of.as_deref()
    }

    /// Makes the object an older version of that name, or with `None` the present one.
    pub fn set_version_of(&mut self, name: Option<&str>) {
        self.labels.remove(VERSION_OF_LABEL);
        self.labels.extend(name.map(|name| (VERSION_OF_LABEL.to_owned(), name.to_owned())));
        self.fields.version_of = name.map(str::to_owned);
    }

    /// Takes over the labels of `other`, with their fields.
    pub fn copy_labels(&mut self, other: &Self) {
        self.labels.clone_from(&other.labels);
        self.fields.clone_from(&other.fields);
    }

    /// Lets an object of a stack outlive it, unless its user has set [`EXTERNAL_LABEL`].
    pub fn outlive_stack(&mut self) {
        if !self.stack().is_empty() && !self.labels.contains_key(EXTERNAL_LABEL) {
            self.labels.insert(EXTERNAL_LABEL.to_owned(), true.to_string());
            self.fields.outlives_stack = true;
        }
    }

    /// Name of the stack that the object is part of; empty without one.
    #[must_use]
    pub fn stack(&self) -> &str {
        &self.fields.stack
    }

    /// The name under which nodes record that a service may use a private image. The services of a stack
    /// share it, and so do those of its rehearsals.
    #[must_use]
    pub fn image_owner(&self) -> String {
        if let Some(fork) = &self.fields.fork
            && crate::rehearsal::is_rehearsal_fork(self)
        {
            return format!("stack/{}", fork.source);
        }
        match self.stack() {
            "" => format!("service/{}", self.name),
            stack => format!("stack/{stack}"),
        }
    }
}

/// A named plug-in with options: log, volume, network, IPAM and secret drivers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Driver {
    /// The driver's name; empty means the default driver of that kind.
    pub name: String,
    /// Passed to the driver as they are.
    pub options: BTreeMap<String, String>,
}
