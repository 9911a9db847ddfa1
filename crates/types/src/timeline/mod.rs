//! The earlier states that a volume or a stack can go back to: history, old copies and backups.
//!
//! Nodes and repositories list them, and the managers choose among them.

mod choice;
mod lineage;
mod position;
mod state;

use std::collections::BTreeSet;
use std::fmt;

use crate::NodeId;

pub use choice::{Choice, Target, Unchanged, UnchangedReason};
pub use lineage::{Lineage, Rewind};
pub use position::{POSITION_LEVEL, Position, Stamp};
pub use state::{MIN_ID_PREFIX, SavedState, StateKind, VolumeSnapshot};

/// Whose states are listed or chosen.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Subject {
    /// All volumes of the stack with this name.
    Stack(String),
    /// The volume with this name, and removed volumes that had it.
    Volume(String),
}

impl Subject {
    /// The command that lists its states.
    #[must_use]
    pub fn list_command(&self) -> String {
        match self {
            Self::Stack(name) => format!("swarm stack snapshots {name}"),
            Self::Volume(name) => format!("swarm volume snapshots {name}"),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stack(name) => write!(f, "stack {name}"),
            Self::Volume(name) => write!(f, "volume {name}"),
        }
    }
}

/// A place whose states could not be read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Gap {
    /// A node is down, or did not list its history.
    Node {
        /// The node.
        id: NodeId,
        /// Its host name.
        host: String,
        /// Why, for the user.
        why: String,
    },
    /// A backup repository could not be read.
    Repository {
        /// The name of its volume.
        volume: String,
        /// Why, for the user.
        why: String,
    },
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node { host, why, .. } => write!(f, "cannot list the snapshots on {host}: {why}"),
            Self::Repository { volume, why } => {
                write!(f, "cannot list the backups of volume {volume}: {why}")
            }
        }
    }
}

/// One line for each gap, to follow an error message.
#[must_use]
pub fn gap_lines(gaps: &[Gap]) -> String {
    Vec::from_iter(gaps.iter().map(|gap| format!("\n{gap}"))).concat()
}

/// Why an id selects no state.
#[derive(Debug, thiserror::Error)]
pub enum IdError {
    /// No state has that id.
    #[error("no such snapshot: {id}; use an id from `{}`{}", .subject.list_command(), gap_lines(.gaps))]
    Unknown {
        /// The stack or volume.
        subject: Subject,
        /// What the user typed.
        id: String,
        /// Where more states may be.
        gaps: Vec<Gap>,
    },
    /// Several moments have an id with that start.
    #[error("several snapshots begin with {0}: give more of the id")]
    Ambiguous(String),
}

/// A state of the only moment with that id among the subject's `states`.
///
/// # Errors
///
/// No moment matches, or several do.
pub fn find_state<'s>(
    subject: &Subject,
    states: &'s [SavedState],
    gaps: &[Gap],
    id: &str,
) -> Result<&'s SavedState, IdError> {
    let matching = states.iter().filter(|it| it.is_whole() && it.has_id(id));
    if BTreeSet::from_iter(matching.clone().map(SavedState::moment)).len() > 1 {
        return Err(IdError::Ambiguous(id.to_owned()));
    }
    matching.max_by_key(|it| it.until).ok_or_else(|| IdError::Unknown {
        subject: subject.clone(),
        id: id.to_owned(),
        gaps: gaps.to_vec(),
    })
}
