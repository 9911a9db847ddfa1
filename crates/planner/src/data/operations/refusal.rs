//! Why an operation on volumes cannot be started or cancelled.

use swarm_types::fault::OperationFault;
use swarm_types::{OperationId, Refusal};

/// Why a request to start or cancel an operation is refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OperationRefusal {
    /// The operation's preconditions don't hold.
    #[error("{}", .0.with_advice())]
    Fault(Box<OperationFault>),
    /// A failover has no target, and the source node is ready.
    #[error(
        "volume {volume} has no standby copy, but {host} is ready: run `swarm volume move \
         {volume} NODE`"
    )]
    NoStandby {
        /// The volume's name.
        volume: String,
        /// The node's hostname.
        host: String,
    },
    /// There is nothing to cancel.
    #[error("volume {volume} has no operation in progress")]
    Idle {
        /// The volume's name.
        volume: String,
    },
    /// The source is another volume's state.
    #[error("the restore's source must name a state of volume {volume}")]
    ForeignSource {
        /// The volume's name.
        volume: String,
    },
    /// The snapshot's id is malformed.
    #[error("invalid snapshot id: see `swarm volume snapshots {volume}`")]
    InvalidSnapshot {
        /// The volume's name.
        volume: String,
    },
    /// An old copy already has the operation's id.
    #[error("volume {volume} has already been restored under the id {id}")]
    RepeatedRestore {
        /// The volume's name.
        volume: String,
        /// The operation's id.
        id: OperationId,
    },
    /// A name is too long, or has control characters.
    #[error("invalid snapshot or volume name: use at most 255 printable bytes")]
    InvalidName,
    /// Another operation runs, and doesn't give way.
    #[error("{why}")]
    Busy {
        /// The cause, as a text for the user.
        why: String,
    },
    /// The volume doesn't exist.
    #[error("volume {volume} not found: `swarm volume ls` lists the volumes")]
    NotFound {
        /// The volume's name.
        volume: String,
    },
    /// A user asks for a restore point.
    #[error("only a release takes a restore point")]
    RequestedPoint,
    /// The request names nothing to work on.
    #[error("name a volume, or a stack for a backup")]
    NoSubject,
    /// All of the stack's data is left out.
    #[error("{}", .omissions.join("; "))]
    AllOmitted {
        /// One warning for each thing that is left out.
        omissions: Vec<String>,
    },
    /// There is nothing to back up.
    #[error("stack {stack} has no volumes: `swarm volume ls` lists the volumes")]
    NoVolumes {
        /// The stack's name.
        stack: String,
    },
    /// The state would refuse the new volumes.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl From<OperationFault> for OperationRefusal {
    fn from(fault: OperationFault) -> Self {
        Self::Fault(Box::new(fault))
    }
}
