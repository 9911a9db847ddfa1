//! Why a stack cannot be deployed, rolled back, stopped or started.

use swarm_types::Refusal;
use swarm_types::object::deployment::DeploymentState;

use super::REVISION_LIMIT;
use crate::data::operations::refusal::OperationRefusal;
use crate::data::refusal::WriterRefusal;
use crate::review::refusal::SpecConflict;
use crate::stack_removal::StackBusy;

/// Why an object of a stack doesn't fit the cluster.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DeployConflict {
    /// The review of its spec refuses it.
    #[error(transparent)]
    Spec(#[from] SpecConflict),
    /// A fork's data cannot be copied.
    #[error(transparent)]
    Copies(#[from] OperationRefusal),
    /// Another image may have changed the service's data.
    #[error("its volume may have changed since service {service} started with another image")]
    VolumeTakenOver {
        /// The service that took the volume over.
        service: String,
    },
    /// An external volume doesn't exist.
    #[error(
        "external volume {volume} doesn't exist on any node: correct its name, or {remedy}{hint}",
        remedy = external_remedy(.volume, *.may_create),
        hint = did_you_mean(.similar.as_deref())
    )]
    NoExternalVolume {
        /// The volume's name.
        volume: String,
        /// Whether the caller may create volumes.
        may_create: bool,
        /// A volume that the user may have meant.
        similar: Option<String>,
    },
    /// The files give a deployed network other settings.
    #[error(
        "it is deployed with other settings, which cannot change yet ({settings}): give it another \
         `name` in the files, so that the services move to a new network, or undo the edit"
    )]
    NetworkSettings {
        /// Those settings, as a list for the user.
        settings: String,
    },
    /// A secret or config changes, and the deploy leaves out some of its users.
    #[error(
        "it has new data, and is also used by {users}: also name those services in `swarm up`, \
         or name no service to deploy all"
    )]
    SharedVersion {
        /// Those services, as a list for the user.
        users: String,
    },
    /// The deploy leaves out a service whose release failed.
    #[error(
        "its last release has not completed: add it to the services of `swarm up`, or name no \
         service"
    )]
    UnnamedUnproven,
    /// The deploy leaves out a migration that it needs.
    #[error(
        "this migration has not completed: add it to the services of `swarm up`, or name no \
         service"
    )]
    UnnamedMigration,
    /// The deploy starts a sidecar, and leaves its primary stopped.
    #[error(
        "it is stopped, and its sidecar {sidecar} cannot run without it: add it to the services of \
         `swarm up`, or name no service"
    )]
    UnnamedPrimary {
        /// The named service.
        sidecar: String,
    },
    /// The image that a tag had so far cannot be trusted.
    #[error(
        "{doubt}; to keep that image, write `image: {image}` in the file, or take the \
         registry's with `swarm up --pull`"
    )]
    UntrustedImage {
        /// Why not.
        doubt: String,
        /// The image's reference.
        image: String,
    },
    /// It doesn't fit the host folders.
    #[error(transparent)]
    Folder(#[from] FolderRefusal),
    /// Its image cannot be taken from a release.
    #[error(transparent)]
    Image(#[from] ImageRefusal),
}

/// Why a service cannot leave the node of its host folders.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FolderRefusal {
    /// The service has nothing to leave behind.
    #[error("no host folder or device ties it to a node: leave out --move-without-data")]
    NotTied,
    /// The target doesn't exist.
    #[error("node {target} does not exist: see `swarm node ls`")]
    UnknownNode {
        /// The requested node.
        target: String,
    },
    /// The service's constraints exclude the target.
    #[error("the constraints of {service} exclude {target}: change them")]
    Excluded {
        /// The service's name.
        service: String,
        /// The requested node.
        target: String,
    },
    /// The service cannot run on just any node.
    #[error("{service} needs one node for its folders or devices: name that node")]
    NeedsNode {
        /// The service's name.
        service: String,
    },
    /// The files name the folder by another path, on another node.
    #[error(
        "the mount {mount} ties it to {host}, but the files here name {path}: deploy from the \
         former path, or, to leave the data behind, run `swarm up --move-without-data \
         {service}=NODE`"
    )]
    PathChanged {
        /// The mount that has the data.
        mount: String,
        /// The node's hostname.
        host: String,
        /// The path in the files.
        path: String,
        /// The service's name.
        service: String,
    },
}

/// Why a service cannot take its image from an earlier release or another stack.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ImageRefusal {
    /// The other stack was never deployed.
    #[error("it has no revision; deploy that stack first")]
    NoRevision,
    /// The other stack's last release has not completed.
    #[error("its revision {revision} has not completed ({state}); deploy that stack first")]
    Incomplete {
        /// The revision's number.
        revision: u64,
        /// Its state.
        state: &'static str,
    },
    /// The other stack was changed after its last release.
    #[error(
        "these services were changed after revision {revision}: {names}; deploy that stack first"
    )]
    Drifted {
        /// The revision's number.
        revision: u64,
        /// The changed services, as a list for the user.
        names: String,
    },
    /// The fork's source has no such image.
    #[error("the fork's source has no image for it; add --build")]
    NotInSource,
    /// The image was never built.
    #[error("the stack has no image {image}; build it with `swarm up --build`")]
    NotBuilt {
        /// The image's reference.
        image: String,
    },
    /// A deployer's image would get host access.
    #[error(
        "it gets host access, and a deployer may have chosen the image of service {service}; \
         build it again with `swarm up --build`"
    )]
    HostAccess {
        /// The service's name.
        service: String,
    },
    /// The other stack has no such service.
    #[error("stack {stack} has released no service {service}")]
    NotReleased {
        /// The stack's name.
        stack: String,
        /// The service's name.
        service: String,
    },
    /// The other stack's service runs another image.
    #[error("service {service} runs another image, {image}")]
    OtherImage {
        /// The service's name.
        service: String,
        /// The image's reference.
        image: String,
    },
}

/// Why a stack has no state to roll back to.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NoTarget {
    /// No completed revision differs from the current one.
    #[error(
        "all its completed revisions are identical to what is deployed now; see `swarm stack \
         status --all {stack}`"
    )]
    AllIdentical {
        /// The stack's name.
        stack: String,
    },
    /// A restore point's revision is gone.
    #[error("revision {revision} is no longer recorded")]
    Forgotten {
        /// The revision's number.
        revision: u64,
    },
    /// The stack has no revision.
    #[error("no deploy of it is recorded; deploy its earlier files")]
    NeverDeployed,
    /// No revision before the last has completed.
    #[error("no earlier deploy completed; `swarm stack rm` removes it")]
    FirstDeploy,
    /// The rollback would remove the stack's last service, and with it all revisions.
    #[error(
        "no service would remain, because a rollback starts no job, and the stack would lose its \
         revisions; deploy its earlier files"
    )]
    OnlyJobs,
    /// The requested revision has not completed.
    #[error(
        "revision {revision} has not completed (its state is {}); choose a completed one from \
         `swarm stack status --all {stack}`",
        .state.as_str()
    )]
    Incomplete {
        /// The stack's name.
        stack: String,
        /// The revision's number.
        revision: u64,
        /// Its state.
        state: DeploymentState,
    },
    /// The requested revision is no longer in the history.
    #[error(
        "revision {revision} was removed from the history, by the limit of {REVISION_LIMIT} \
         revisions or by `swarm stack forget`; choose a completed one from `swarm stack status \
         --all {stack}`"
    )]
    Removed {
        /// The stack's name.
        stack: String,
        /// The revision's number.
        revision: u64,
    },
    /// The requested revision never existed.
    #[error(
        "revision {revision} does not exist; choose a completed one from `swarm stack status \
         --all {stack}`"
    )]
    Unknown {
        /// The stack's name.
        stack: String,
        /// The revision's number.
        revision: u64,
    },
}

/// A migration that a request must not interrupt.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RunningMigration {
    /// Its node is down.
    #[error(
        "migration {name} may still run on {host}, which is down; if the node does not return, \
         run `{command}`{caveat}"
    )]
    OnLostNode {
        /// Its name.
        name: String,
        /// The node's hostname.
        host: String,
        /// The command that helps.
        command: String,
        /// As [`removal_caveat`](crate::removal_caveat).
        caveat: String,
    },
    /// It runs.
    #[error(
        "migration {name} runs on {host}; wait for its end, or if it hangs, run `swarm service \
         rm {name}` (may leave its data half migrated)"
    )]
    Running {
        /// Its name.
        name: String,
        /// The node's hostname.
        host: String,
    },
}

/// Why a stack cannot be stopped or started now.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RunStateBlocker {
    /// The stack is being removed or restored.
    #[error(transparent)]
    Stack(StackBusy),
    /// A stop would interrupt a migration.
    #[error("stack {stack} was not stopped: {migration}")]
    Migration {
        /// The stack's name.
        stack: String,
        /// The migration that may be running.
        migration: RunningMigration,
    },
    /// A start would add a second writer.
    #[error("stack {stack} was not started: {reason}")]
    Writers {
        /// The stack's name.
        stack: String,
        /// The cause.
        reason: Box<WriterRefusal>,
    },
    /// The state would refuse the start.
    #[error("stack {stack} was not started: {reason}")]
    Refused {
        /// The stack's name.
        stack: String,
        /// The cause.
        reason: Box<Refusal>,
    },
}

fn external_remedy(volume: &str, may_create: bool) -> String {
    if may_create {
        format!("create it with `swarm volume create {volume}`")
    } else {
        "remove `external: true` to start with an empty one".to_owned()
    }
}

pub(super) fn did_you_mean(similar: Option<&str>) -> String {
    similar.map(|name| format!("; did you mean {name}?")).unwrap_or_default()
}
