//! An object whose kind is only known at run time.

use std::sync::Arc;

use super::certificate::Certificate;
use super::cluster::Cluster;
use super::deployment::Deployment;
use super::network::Network;
use super::node::Node;
use super::secret::{Config, Secret};
use super::service::Service;
use super::task::Task;
use super::user::User;
use super::volume::Volume;
use crate::ObjectId;
use crate::spec::Annotations;

/// An object of any kind, as snapshots store it and watchers see it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Object {
    /// The cluster.
    Cluster(Arc<Cluster>),
    /// A node.
    Node(Arc<Node>),
    /// A service.
    Service(Arc<Service>),
    /// A task.
    Task(Arc<Task>),
    /// A network.
    Network(Arc<Network>),
    /// A secret.
    Secret(Arc<Secret>),
    /// A config.
    Config(Arc<Config>),
    /// A volume.
    Volume(Arc<Volume>),
    /// A deployment.
    Deployment(Arc<Deployment>),
    /// A user.
    User(Arc<User>),
    /// The certificate of a host name.
    Certificate(Arc<Certificate>),
}

impl Object {
    /// The object's kind and id.
    #[must_use]
    pub fn id(&self) -> ObjectId {
        match self {
            Self::Cluster(it) => ObjectId::Cluster(it.id),
            Self::Node(it) => ObjectId::Node(it.id),
            Self::Service(it) => ObjectId::Service(it.id),
            Self::Task(it) => ObjectId::Task(it.id),
            Self::Network(it) => ObjectId::Network(it.id),
            Self::Secret(it) => ObjectId::Secret(it.id),
            Self::Config(it) => ObjectId::Config(it.id),
            Self::Volume(it) => ObjectId::Volume(it.id),
            Self::Deployment(it) => ObjectId::Deployment(it.id),
            Self::User(it) => ObjectId::User(it.id),
            Self::Certificate(it) => ObjectId::Certificate(it.id),
        }
    }

    /// The source of the fork that the object is or was part of; empty for other objects.
    #[must_use]
    pub fn fork_source(&self) -> &str {
        match self {
            Self::Deployment(deployment) => deployment.fork_source(),
            _ => self.annotations().fork_source(),
        }
    }

    /// The name that users see. A node without one has the name of its host.
    #[must_use]
    pub fn name(&self) -> String {
        match self {
            Self::Task(it) => it.name(),
            Self::Node(it) if it.spec.annotations.name.is_empty() => {
                it.description.hostname.clone()
            }
            other => other.annotations().name.clone(),
        }
    }

    /// The stack that the object belongs to; empty without one.
    #[must_use]
    pub fn stack(&self) -> &str {
        match self {
            Self::Service(_)
            | Self::Task(_)
            | Self::Network(_)
            | Self::Secret(_)
            | Self::Config(_) => self.annotations().stack(),
            Self::Volume(it) => &it.stack,
            Self::Deployment(it) => it.stack(),
            _ => "",
        }
    }

    /// The object's name and labels; those of its service for a task.
    #[must_use]
    pub fn annotations(&self) -> &Annotations {
        match self {
            Self::Cluster(it) => &it.spec.annotations,
            Self::Node(it) => &it.spec.annotations,
            Self::Service(it) => &it.spec.annotations,
            Self::Task(it) => &it.template.service_annotations,
            Self::Network(it) => &it.spec.annotations,
            Self::Secret(it) => &it.spec.annotations,
            Self::Config(it) => &it.spec.annotations,
            Self::Volume(it) => &it.annotations,
            Self::Deployment(it) => &it.annotations,
            Self::User(it) => &it.annotations,
            Self::Certificate(it) => &it.annotations,
        }
    }
}
