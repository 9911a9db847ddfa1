//! Why a volume's data cannot be discarded, or an image's data cannot be kept.

use swarm_types::Refusal;

use crate::plan::disruption::OverBudget;

/// Why a volume or one of its copies cannot be removed or reset.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DiscardRefusal {
    /// Nodes of a recovered cluster have yet to report.
    #[error(
        "volume {volume} may belong to a service that the recovered cluster does not know: \
         start its former nodes, or remove them as `swarm doctor` advises"
    )]
    UnknownUsers {
        /// The volume's name.
        volume: String,
    },
    /// An operation uses the copy.
    #[error("{why}")]
    Busy {
        /// The cause, as a text for the user.
        why: String,
    },
    /// A prune would remove a copy that isn't the current one.
    #[error(
        "volume {volume} is not the current copy, and may have data that no other copy has: \
         remove it with `swarm volume rm --node self {volume}`"
    )]
    StaleCopy {
        /// The volume's name.
        volume: String,
    },
    /// The copy has the data of a volume that is in use, and whose node is gone.
    #[error("volume {volume} is in use, and this is the only copy of its data: {adoption}")]
    AwaitsAdoption {
        /// The volume's name.
        volume: String,
        /// How to make the copy current.
        adoption: String,
    },
    /// A service mounts it.
    #[error("volume {volume} is in use by {user}: remove the service first")]
    UsedByService {
        /// The volume's name.
        volume: String,
        /// What mounts it.
        user: String,
    },
    /// Something other than a service needs it.
    #[error("volume {volume} is in use by {user}")]
    InUse {
        /// The volume's name.
        volume: String,
        /// What mounts it.
        user: String,
    },
    /// The volume belongs to a healthy member that its service cannot spare.
    #[error(
        "cannot reset volume {volume}: the member {service}.{slot} is healthy, and {why}; to \
         discard its data anyway, run `{command}` first",
        why = why_needed(.over.as_deref())
    )]
    HealthyMember {
        /// The volume's name.
        volume: String,
        /// The service's name.
        service: String,
        /// The member's slot.
        slot: u64,
        /// `None` if the budget allows it, but the member looks like a primary.
        over: Option<Box<OverBudget>>,
        /// The command that helps.
        command: String,
    },
}

/// Why a task gets no volumes for the paths that its image declares.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ImageVolumeRefusal {
    /// The task doesn't follow Compose's rules.
    #[error("the anonymous volumes of this task are removed with the task")]
    NotKept,
    /// The slot has too many anonymous volumes.
    #[error(
        "a task can keep {limit} anonymous volumes: remove those that its image no longer \
         declares with `swarm volume rm`"
    )]
    TooMany {
        /// The limit.
        limit: usize,
    },
    /// The data is on another node.
    #[error("the data of a VOLUME of its image is not on this node")]
    Elsewhere,
    /// A path would start empty, and no plan has warned about it.
    #[error(
        "the new image keeps data in {path}, which would start empty, and the plan could not \
         read that image: load it on a manager or let the managers reach its registry, and \
         deploy again"
    )]
    Unplanned {
        /// Its path.
        path: String,
    },
    /// The state or a quota refuses the volumes.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

fn why_needed(over: Option<&OverBudget>) -> String {
    match over {
        Some(over) => format!("the disruption budget is used up: {over}"),
        None => "passes its readiness check, as a primary does".to_owned(),
    }
}
