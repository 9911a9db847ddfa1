//! Why a stack or a volume cannot go back to a target.

use swarm_types::timeline::{Gap, IdError, Subject, gap_lines};

/// Why there is no choice.
#[derive(Debug, thiserror::Error)]
pub enum ChoiceError {
    /// There are no states at all.
    #[error(
        "{0} has no history and no backups: check the name; `swarm volume snapshots VOLUME` \
         also finds the backups of a removed volume"
    )]
    NothingSaved(Subject),
    /// The stack has no states, and mounts volumes that aren't its own.
    #[error(
        "{subject} has no history and no backups, and these volumes don't belong to it: {}; restore \
         them with `swarm volume restore VOLUME`", .volumes.join(", ")
    )]
    OnlyOutside {
        /// The stack.
        subject: Subject,
        /// The names of these volumes.
        volumes: Vec<String>,
    },
    /// All states are newer than the requested time.
    #[error("{subject} has no snapshot from that time or earlier: see `{}`{}", .subject.list_command(), gap_lines(.gaps))]
    TooEarly {
        /// The stack or volume.
        subject: Subject,
        /// Where more states may be.
        gaps: Vec<Gap>,
    },
    /// The id matches no moment, or several.
    #[error(transparent)]
    Id(#[from] IdError),
    /// The node that the user has named lacks the state.
    #[error("that snapshot is on {host}, and can only be restored there: leave out --node")]
    Elsewhere {
        /// A node that has it.
        host: String,
    },
    /// The release has no restore point.
    #[error(
        "{subject} has no restore point {which}: Swarm takes one of volumes with the label \
         swarm.volume.history before each release; choose a time from `{}` for `swarm \
         stack restore`{}", .subject.list_command(), gap_lines(.gaps)
    )]
    NoRestorePoint {
        /// The stack.
        subject: Subject,
        /// Such as `of revision 3`.
        which: String,
        /// Where more states may be.
        gaps: Vec<Gap>,
    },
    /// A restore has followed the last release.
    #[error(
        "stack {stack} was already restored after its last release: to go back before that release \
         anyway, run `swarm stack restore {stack} --snapshot {id}`"
    )]
    RestoredSince {
        /// The stack's name.
        stack: String,
        /// The release's restore point.
        id: String,
    },
    /// The newest state by the requested time is data that the volume no longer had then.
    #[error(
        "volume {volume} got other data before that time, and has no snapshot of it by then: choose \
         a later time, or an id from `{}`", .subject.list_command()
    )]
    ReplacedBefore {
        /// The stack or volume.
        subject: Subject,
        /// The volume's name.
        volume: String,
    },
    /// At each time that was tried, a release lies between the snapshots of two volumes.
    #[error(
        "the volumes of {subject} have no snapshots of the same release near that time: choose an \
         id from `{}`", .subject.list_command()
    )]
    NoCommonRelease {
        /// The stack.
        subject: Subject,
    },
    /// A volume's node is ready but did not answer, so another node's older state would be chosen.
    #[error("{0}; try again, or choose another node with --node")]
    HomeSilent(Gap),
    /// The last release only ran a job from a host folder again, whose files may or may not have changed.
    #[error(
        "cannot tell whether revision {revision} of stack {stack} brought anything new, because it only \
         ran files from a host folder again: to undo that run, add --revision {}; to also undo the \
         release before it, name an earlier revision from `swarm stack status --all {stack}`",
        .revision.saturating_sub(1)
    )]
    UnclearRelease {
        /// The stack's name.
        stack: String,
        /// The number of that release.
        revision: u64,
    },
}
