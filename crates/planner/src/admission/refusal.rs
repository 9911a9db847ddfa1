//! The reasons behind each kind of [`Rejection`].

use swarm_types::provenance::MAX_TEXT_CHARS;
use swarm_types::unsupported::NotSupported;
use swarm_types::update::NotUpdatable;
use swarm_types::validate::Invalid;

use super::Rejection;
use crate::data::fork::refusal::ForkRefusal;
use crate::data::operations::refusal::OperationRefusal;
use crate::deployment::refusal::RunningMigration;
use crate::facts::size_error::{Excess, SizeError};
use crate::review::refusal::SpecConflict;
use crate::stack_removal::StackBusy;

/// Why a submission is invalid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidRequest {
    /// A deployer asks to leave data behind.
    #[error("only admins may use --move-without-data")]
    MoveByDeployer,
    /// The stack's name is malformed.
    #[error("invalid stack name: see `swarm stack ls`")]
    StackName,
    /// The progress deadline is zero.
    #[error("--progress-deadline must be longer than 0s")]
    ZeroDeadline,
    /// A restore names no volume, too many, or one twice.
    #[error("a restore must name 1 to {limit} volumes, each once")]
    VolumeCount {
        /// The limit.
        limit: usize,
    },
    /// A restore names another stack's volume.
    #[error("volume {volume} is not part of stack {stack}")]
    ForeignVolume {
        /// The volume's name.
        volume: String,
        /// The stack's name.
        stack: String,
    },
    /// A spec is too large.
    #[error(transparent)]
    Size(SizeError),
    /// A spec or its labels break a rule.
    #[error(transparent)]
    Spec(Invalid),
    /// A macvlan network's settings are invalid.
    #[error("{why}")]
    Macvlan {
        /// The cause, as a text for the user.
        why: String,
    },
    /// The stack has no name.
    #[error("a stack needs a name")]
    UnnamedStack,
    /// The stack would take its images from itself.
    #[error("--images-from needs another stack: a stack keeps its own images")]
    OwnImages,
    /// The commit or the message is malformed.
    #[error(
        "invalid commit or --message: a message must be one line of at most {MAX_TEXT_CHARS} \
         characters"
    )]
    Provenance,
    /// The stack has too many objects of one kind.
    #[error("stack is too large: a section {0}")]
    LargeStack(Excess),
    /// Two objects of the stack have the same name.
    #[error("{object} is defined twice")]
    Duplicate {
        /// Its kind and name.
        object: String,
    },
    /// A service isn't labeled with its stack.
    #[error("service {service} lacks the label of stack {stack}")]
    NoStackLabel {
        /// The service's name.
        service: String,
        /// The stack's name.
        stack: String,
    },
    /// An object of the stack is rejected.
    #[error("{object}: {reason}")]
    Within {
        /// Its kind and name.
        object: String,
        /// The cause.
        reason: Box<Rejection>,
    },
    /// A service's placeholders cannot be filled.
    #[error("service {service}: TaskTemplate.ContainerSpec.{fault}")]
    Template {
        /// The service's name.
        service: String,
        /// What is wrong.
        fault: TemplateFault,
    },
}

/// Why a field of a container's spec cannot be filled in.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TemplateFault {
    /// The template is invalid, or too costly.
    #[error("{field}: {why}")]
    Unfilled {
        /// The field, by its name in Docker's API.
        field: String,
        /// The cause, as a text for the user.
        why: String,
    },
    /// The filled-in hostname is too long.
    #[error("Hostname: it has {bytes} bytes, and the limit is {limit}")]
    LongHostname {
        /// Its size in bytes.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
}

/// What a submission uses that this version doesn't support.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum UnsupportedRequest {
    /// A service uses unsupported features.
    #[error("{}", list(.features))]
    Features {
        /// All of them.
        features: Vec<NotSupported>,
    },
    /// A network or secret sets an unsupported field.
    #[error("not supported yet: {field}")]
    Field {
        /// The field, by its name in Docker's API.
        field: String,
    },
    /// An update changes a part that is fixed.
    #[error(transparent)]
    Update(NotUpdatable),
    /// An object of the stack is not supported.
    #[error("{object}: {reason}")]
    Within {
        /// Its kind and name.
        object: String,
        /// The cause.
        reason: Box<UnsupportedRequest>,
    },
}

/// Why a submission doesn't fit the cluster's state.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RequestConflict {
    /// A job of a stopped stack would run.
    #[error("job {name} is stopped: run `swarm stack start {stack}` first")]
    StoppedJob {
        /// Its name.
        name: String,
        /// The stack's name.
        stack: String,
    },
    /// The review of a spec refuses it.
    #[error(transparent)]
    Spec(#[from] SpecConflict),
    /// A spec cannot be rewritten for its fork.
    #[error(transparent)]
    Fork(#[from] ForkRefusal),
    /// The stack is being removed or restored.
    #[error(transparent)]
    Stack(#[from] StackBusy),
    /// A restore would interrupt a migration.
    #[error("{0}, or add --force")]
    Migration(RunningMigration),
    /// The restore of the volumes cannot start.
    #[error(transparent)]
    Restore(#[from] OperationRefusal),
}

fn list(features: &[NotSupported]) -> String {
    Vec::from_iter(features.iter().map(ToString::to_string)).join("; ")
}
