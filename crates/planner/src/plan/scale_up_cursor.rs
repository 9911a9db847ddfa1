//! The position at which the next plan continues a large scale-up.

/// A range of new slots after all existing ones. They get their first tasks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ScaleUpCursor {
    /// Version of the service for which this is valid.
    pub(crate) version: u64,
    /// The first slot that was filled.
    pub(crate) first: u64,
    /// The next slot to fill.
    pub(crate) next: u64,
    /// The last slot to fill.
    pub(crate) last: u64,
}

impl ScaleUpCursor {
    /// True if an earlier plan has filled the slot.
    pub(crate) fn has_made(&self, slot: u64) -> bool {
        (self.first..self.next).contains(&slot)
    }
}
