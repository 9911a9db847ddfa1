//! Why a rehearsal doesn't start.

use swarm_types::Refusal;

use super::room::Shortage;
use super::verification::backups::NoBackups;
use crate::admission::Rejection;

/// Why a request for a rehearsal is refused. Nothing is recorded then.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RehearsalRefusal {
    /// Another rehearsal has the turn. Try again later.
    #[error("stack {stack} is being rehearsed")]
    Busy {
        /// The stack of that rehearsal.
        stack: String,
    },
    /// A backup may prune the repository that the rehearsal would read. Try again later.
    #[error("the backups of stack {stack} are being written")]
    BackupRuns {
        /// The stack's name.
        stack: String,
    },
    /// The stack has no service.
    #[error("stack {stack:.255} is not deployed yet, so it has no data to rehearse on")]
    NoStack {
        /// The stack's name.
        stack: String,
    },
    /// The fork of the stack's last rehearsal is overdue for removal.
    #[error(
        "the last fork, {fork}, is not removed yet because a node is down or still uses its \
         volumes: see `swarm doctor`"
    )]
    Leftovers {
        /// The fork's name.
        fork: String,
    },
    /// A release was sent to a rehearsal that doesn't wait for one.
    #[error("the rehearsal no longer waits for its release")]
    NotReady,
}

/// Why the fork cannot be deployed. It becomes the cause of the verdict "cannot rehearse".
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error(
        "the fork {fork} is still there: remove it with `swarm down --volumes --project-name {fork}`"
    )]
    KeptFork { fork: String },
    #[error("a rehearsal needs the name {fork} for its fork, but another stack has it")]
    NameTaken { fork: String },
    #[error(
        "volume {volume} has a name that the fork needs: if nothing needs its data, run `swarm volume \
         rm {volume}`"
    )]
    VolumeName { volume: String },
    #[error("the fork is refused: {0}")]
    Rejected(#[from] Rejection),
    #[error("the fork is refused: {0}")]
    Refused(#[from] Refusal),
    #[error(transparent)]
    NoRoom(#[from] Shortage),
    #[error(transparent)]
    NoBackups(#[from] NoBackups),
    #[error("{why}")]
    Blocked { why: String },
}
