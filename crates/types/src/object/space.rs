//! What holds the space of a disk that is running short, and the words for it in messages.

use std::collections::BTreeMap;

use crate::OperationId;
use crate::advice::{Loss, Remedy};
use crate::text::{binary_size, short_id};

/// Maximum number of holders that a node reports.
pub const MAX_HOLDERS: usize = 12;

/// Something that takes a notable part of a disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SpaceHolder {
    /// What it is.
    pub kind: HolderKind,
    /// The name of its volume on the node; empty if it belongs to none.
    pub volume: String,
    /// The id of a state that was set aside; `None` for the other kinds.
    pub snapshot: Option<OperationId>,
    /// Roughly what its deletion would free, in bytes.
    pub bytes: u64,
}

/// What a [`SpaceHolder`] is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum HolderKind {
    /// The files of a volume or of one of its copies, in the pool or outside.
    Volume,
    /// The snapshots of a volume that can be thinned.
    History,
    /// A state that a restore, a failover or a removal has set aside. It is never thinned.
    SetAside,
    /// The free space in a pool file.
    Spare,
    /// All that is not a volume, such as images, build caches and logs.
    Other,
}

impl HolderKind {
    const fn noun(self) -> &'static str {
        match self {
            Self::Volume => "volumes",
            Self::History => "history",
            Self::SetAside => "states that were set aside",
            Self::Spare => "free space in the pool",
            Self::Other => "images, logs and other files",
        }
    }
}

impl SpaceHolder {
    /// The command that deletes a state that was set aside, and what it frees; `None` for the other kinds.
    #[must_use]
    pub fn expiry_advice(&self) -> Option<Remedy> {
        let id = self.snapshot?;
        let id = short_id(id.as_str());
        let volume = &self.volume;
        let action = format!(
            "the state {id} that was set aside from volume {volume} holds {}: if you no longer need \
             it, run `swarm volume expire {volume} {id}`",
            binary_size(self.bytes)
        );
        Some(Remedy::losing(Loss::OldData, action, "deletes the writes that only this state has"))
    }
}

/// The sum for each kind, largest first, as in `2GiB of history, 1GiB of volumes`. It names no volume, so
/// every user may see it. `None` without a holder.
#[must_use]
pub fn summary(holders: &[SpaceHolder]) -> Option<String> {
    let mut sums = BTreeMap::<_, u64>::new();
    for holder in holders {
        let sum = sums.entry(holder.kind).or_default();
        *sum = sum.saturating_add(holder.bytes);
    }
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|&(_, bytes)| std::cmp::Reverse(bytes));
    let parts =
        sums.iter().map(|(kind, bytes)| format!("{} of {}", binary_size(*bytes), kind.noun()));
    (!sums.is_empty()).then(|| Vec::from_iter(parts).join(", "))
}
