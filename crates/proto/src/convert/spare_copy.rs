//! A volume's spare copies. The wire has the sources of moves in one field, and all others in a second one.

use swarm_types::ClusterTime;
use swarm_types::object::spare_copy::{SpareCopies, SpareCopy, SpareRole};

use crate::codec::id;
use crate::{DecodeError, v1};

pub(crate) fn split(copies: &SpareCopies) -> (Vec<v1::MovedCopy>, Vec<v1::SupersededCopy>) {
    let mut moved = Vec::new();
    let mut others = Vec::new();
    for SpareCopy { node, role, awaits_round } in copies.iter().cloned() {
        let node = id::enc(&node);
        let mut other = v1::SupersededCopy { node, awaits_round, ..Default::default() };
        match role {
            SpareRole::Moved { copy, at } => {
                let copy = id::enc(&copy);
                moved.push(v1::MovedCopy { node: other.node, copy, moved_at_ns: at.0 });
                continue;
            }
            SpareRole::Expired(generation) => other.generation = generation,
            SpareRole::FailedOver { generation, snapshot } => {
                other.generation = generation;
                other.snapshot = snapshot;
            }
            SpareRole::Restored(generation) => {
                other.generation = generation;
                other.joins_history = true;
            }
            SpareRole::Unused(name) => other.name = name,
            SpareRole::Unfinished(name) => {
                other.name = name;
                other.is_unfinished = true;
            }
        }
        others.push(other);
    }
    (moved, others)
}

pub(crate) fn join(
    moved: Vec<v1::MovedCopy>,
    others: Vec<v1::SupersededCopy>,
) -> Result<SpareCopies, DecodeError> {
    let moved = moved.into_iter().map(|it| {
        let at = ClusterTime(it.moved_at_ns);
        let role = SpareRole::Moved { copy: id::dec(it.copy, "copy")?, at };
        Ok(SpareCopy::new(id::dec(it.node, "node")?, role))
    });
    let others = others.into_iter().map(|it| {
        let role = if it.joins_history {
            SpareRole::Restored(it.generation)
        } else if !it.snapshot.is_empty() {
            SpareRole::FailedOver { generation: it.generation, snapshot: it.snapshot }
        } else if it.is_unfinished {
            SpareRole::Unfinished(it.name)
        } else if it.generation == 0 {
            SpareRole::Unused(it.name)
        } else {
            SpareRole::Expired(it.generation)
        };
        Ok(SpareCopy { node: id::dec(it.node, "node")?, role, awaits_round: it.awaits_round })
    });
    moved.chain(others).collect()
}
