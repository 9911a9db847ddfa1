//! The history of volumes.

use swarm_types::history::{
    HistoryPolicy, HistorySnapshot, RestoreSource, SnapshotReason, SourceKind, StackRevision,
};

use crate::codec::{mirror, words};

words! {
    SnapshotReason { Periodic, Release, Replaced, Removed }
    SourceKind { Local, Backup, Current, Folder }
}

mirror!(HistorySnapshot {
    id: id,
    volume: id,
    name: same,
    stack: same,
    generation: same,
    reason: word,
    revision: maybe,
} as { taken_at_ns = taken_at: time, completed_at_ns = completed_at: time });
mirror!(StackRevision { deployment: id, number: same });
mirror!(HistoryPolicy { volumes: list, revision: maybe } as { period_ns = period: span });
mirror!(RestoreSource { volume: same, kind: word, id: same, node: maybe_id } as {
    taken_at_ns = taken_at: maybe_time
});
