//! Why a stack or a volume cannot go back to a target.

use swarm_types::timeline::gap_lines;

use super::{Gap, Subject};
use crate::ClientError;

/// Why there is no choice or no plan. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// A call failed, or the managers refuse the restore.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The newest state would be chosen, which has the mistake too.
    #[error("that time is in the future: check the time zone, or add the date")]
    Future,
    /// The managers find no state for the target.
    #[error("{message}")]
    NoChoice {
        /// Why, for the user.
        message: String,
        /// A volume's node did not answer, and the user may name another one.
        needs_node: bool,
    },
    /// The stack was restored after the release that the request would undo.
    #[error("{message}")]
    Restored {
        /// Says so, for the user.
        message: String,
    },
    /// Some protected volumes have no state for the target.
    #[error(
        "found no snapshot from that time for {}: choose another time from `{}`, or add --partial \
         to restore only the other volumes{}", .volumes.join(", "), .subject.list_command(), gap_lines(.gaps)
    )]
    Incomplete {
        /// The stack.
        subject: Subject,
        /// The names of these volumes.
        volumes: Vec<String>,
        /// Where their states may be.
        gaps: Vec<Gap>,
    },
}
