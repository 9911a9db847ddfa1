//! Changes of one log entry, for watchers and for the planner's dirty sets.

use swarm_types::{Object, ObjectId, Timestamp};

/// All changes of one entry, in order. An entry without changes has an empty batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Batch {
    /// Index of the entry.
    pub index: u64,
    /// When the entry was written, by the wall clock. Not monotonic across entries.
    pub at: Timestamp,
    /// The changes. Applied in order to the tables before, they give the tables after.
    pub events: Vec<Event>,
}

/// One write to an object, with the whole object before and after. An entry can have several events
/// for the same object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// The object was created.
    Created(Object),
    /// The object was updated.
    Updated {
        /// The object before this write.
        old: Object,
        /// The object after this write. It has the same id and kind.
        new: Object,
    },
    /// The object was removed.
    Removed(Object),
}

impl Event {
    /// The id of the changed object.
    #[must_use]
    pub fn object(&self) -> ObjectId {
        match self {
            Self::Created(object) | Self::Removed(object) => object.id(),
            Self::Updated { new, .. } => new.id(),
        }
    }

    /// The object before the change; `None` if it was created.
    #[must_use]
    pub const fn before(&self) -> Option<&Object> {
        match self {
            Self::Created(_) => None,
            Self::Updated { old, .. } | Self::Removed(old) => Some(old),
        }
    }

    /// The object after the change; `None` if it was removed.
    #[must_use]
    pub const fn after(&self) -> Option<&Object> {
        match self {
            Self::Created(new) | Self::Updated { new, .. } => Some(new),
            Self::Removed(_) => None,
        }
    }
}
