//! A stack as one request: all objects of its compose files, and the options of the deploy.

use std::time::Duration;

use super::network::NetworkSpec;
use super::secret::{ConfigSpec, SecretSpec};
use super::service::{FailureAction, ServiceSpec};
use super::task::Platform;
use crate::fork::{ForkRequest, ForkRoutes};
use crate::provenance::Provenance;
use crate::{NetworkId, NodeId, defaults};

/// Label of a service: the image as the compose file names it.
pub const IMAGE_LABEL: &str = "com.docker.stack.image";

impl ServiceSpec {
    /// Whether the image of this stored spec has a digest, and the name that the file of `other` gives.
    #[must_use]
    pub fn has_pinned_image_of(&self, other: &Self) -> bool {
        let name = &self.annotations.fields.file_image;
        name.is_some() && *name == other.annotations.fields.file_image && self.image().contains('@')
    }
}

/// All objects of a stack.
///
/// The managers resolve the references of the services. They find secrets and configs by the names in
/// the references, and ignore the ids there. A name that the stack does not define is external.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StackSpec {
    /// The value of [`NAMESPACE_LABEL`](super::NAMESPACE_LABEL) on the stack's objects. Deploying
    /// an existing name updates that stack.
    pub name: String,
    /// The networks of its services.
    pub networks: Vec<StackNetwork>,
    /// Its own secrets.
    pub secrets: Vec<SecretSpec>,
    /// Its own configs.
    pub configs: Vec<ConfigSpec>,
    /// Its services.
    pub services: Vec<StackServiceSpec>,
    /// Names of services that the files define, and that a profile or `swarm up SERVICE` leaves out. A
    /// prune leaves them.
    pub inactive_services: Vec<String>,
    /// The names of the volumes that the files call external. One that a service mounts should exist.
    pub external_volumes: Vec<String>,
    /// The stack whose images the services get; empty for none.
    pub images_from: String,
    /// Makes a new stack a fork.
    pub data_from: Option<ForkRequest>,
    /// Replaces the routes of a fork. Only an admin may add one.
    pub fork_routes: Option<ForkRoutes>,
    /// The commit of the files, and the author's message.
    pub provenance: Provenance,
}

/// A network of a [`StackSpec`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StackNetwork {
    /// A random id, by which the services of the request refer to the network. A new network gets it.
    pub id: NetworkId,
    /// Its spec. Only the name of an external network counts.
    pub spec: NetworkSpec,
    /// The network must exist, and may belong to another stack.
    pub is_external: bool,
}

/// A service of a [`StackSpec`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StackServiceSpec {
    /// Its spec.
    pub spec: ServiceSpec,
    /// The files name no number of replicas, so an existing service keeps its number.
    pub keeps_scale: bool,
    /// The files have a `build` for its image, which this command has not run. The managers fill in the
    /// stack's image of that name, or that of [`StackSpec::images_from`].
    pub keeps_image: bool,
    /// The files name a `failure_action`. Without one, the spec has Docker's default.
    pub names_failure_action: bool,
    /// The node to which the service goes without the data in its host folders; empty if it stays.
    pub move_to: String,
    /// `Some` if the image is a tag in a registry, and the service keeps its digest when that tag moves.
    /// The spec has the tag's current digest, unless the lookup failed.
    pub tag_lookup: Option<TagLookup>,
}

/// What the managers need to choose between a tag's current digest and the one that the stack has.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TagLookup {
    /// The user asked for the current digest, with `--pull` or `pull_policy: always`.
    pub pulls: bool,
    /// The stack's other digests for this tag, as far as the registry still has them.
    pub earlier: Vec<EarlierImage>,
}

/// An image that a tag pointed to before it moved.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct EarlierImage {
    /// Its digest.
    pub digest: String,
    /// The platforms for which the tag now has another manifest, as the registry names them.
    pub changed_platforms: Vec<Platform>,
}

/// Options of a deploy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeployOptions {
    /// Removes the services of the stack that its files do not define.
    pub prune: bool,
    /// Starts ended services again, as `docker compose up` does.
    pub run_ended: bool,
    /// The user has named the services of the request. The other services of the stack must not change.
    pub is_partial: bool,
    /// Migrations run even if a volume with history gets no restore point.
    pub waives_restore_point: bool,
    /// The node on which `swarm up` runs. New host folders are there, unless constraints choose.
    pub node: Option<NodeId>,
    /// The action for a failed service that specifies neither `pause` nor `continue`.
    pub failure_action: FailureAction,
    /// How long the deployment may make no progress before it fails.
    pub progress_deadline: Duration,
}

impl Default for DeployOptions {
    fn default() -> Self {
        Self {
            prune: false,
            run_ended: false,
            is_partial: false,
            waives_restore_point: false,
            node: None,
            failure_action: FailureAction::Rollback,
            progress_deadline: defaults::PROGRESS_DEADLINE,
        }
    }
}
