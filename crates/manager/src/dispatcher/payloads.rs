//! Secrets and configs for the tasks of one node. They are sent before the first task that needs
//! them, and removed after the last one has ended.

use std::collections::{BTreeMap, BTreeSet};

use swarm_proto::v1::assignment_update::Update;
use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use swarm_types::spec::Driver;
use swarm_types::{ObjectId, Task, TaskId};

/// Maximum size of the contents in one message, in bytes. A single larger one is still sent. The
/// remaining ones follow in further messages, and tasks wait for them.
const MAX_BYTES: usize = 8 << 20;

/// Secrets and configs of one node.
#[derive(Debug, Default)]
pub(super) struct SentPayloads {
    /// Secrets and configs of each task that has not ended. Tasks without any are left out.
    needed: BTreeMap<TaskId, Vec<ObjectId>>,
    sent: BTreeSet<ObjectId>,
    /// True if `sent` was complete at the last comparison, and no task has changed since.
    is_settled: bool,
}

/// Updates of secrets and configs for the next message.
#[derive(Debug, Default)]
pub(super) struct PayloadUpdates {
    /// Updates for the start of the message.
    pub(super) sent: Vec<Update>,
    /// Updates for the end of the message.
    pub(super) removed: Vec<Update>,
}

impl PayloadUpdates {
    pub(super) fn is_empty(&self) -> bool {
        self.sent.is_empty() && self.removed.is_empty()
    }
}

impl SentPayloads {
    /// The tasks with secrets or configs.
    pub(super) fn tasks(&self) -> impl Iterator<Item = TaskId> + '_ {
        self.needed.keys().copied()
    }

    /// Records what the present version of a task needs; `None` if the task has left the node.
    pub(super) fn note(&mut self, id: TaskId, task: Option<&Task>) {
        self.is_settled = false;
        let alive = task.filter(|task| !task.status.state.is_terminal());
        let needed: Vec<_> = alive.into_iter().flat_map(|task| task.spec().payloads()).collect();
        if needed.is_empty() {
            self.needed.remove(&id);
        } else {
            self.needed.insert(id, needed);
        }
    }

    /// The next updates. If `sent` is not empty, more may follow in the next call.
    pub(super) fn next(&mut self, snapshot: &Snapshot) -> PayloadUpdates {
        if self.is_settled {
            return PayloadUpdates::default();
        }
        let needed: BTreeSet<ObjectId> = self.needed.values().flatten().copied().collect();
        let removed: Vec<_> = self.sent.difference(&needed).copied().collect();
        let mut sent = Vec::new();
        let mut bytes = 0;
        for id in needed.difference(&self.sent).copied().collect::<Vec<_>>() {
            let Some((size, update)) = payload(snapshot, id) else { continue };
            if bytes > 0 && bytes + size > MAX_BYTES {
                break;
            }
            bytes += size;
            sent.push(update);
            self.sent.insert(id);
        }
        self.sent.retain(|id| needed.contains(id));
        self.is_settled = self.sent.len() == needed.len();
        PayloadUpdates { sent, removed: removed.into_iter().filter_map(gone).collect() }
    }
}

/// The content of a secret or config, and its size; `None` if it was removed.
fn payload(snapshot: &Snapshot, id: ObjectId) -> Option<(usize, Update)> {
    let templating = |driver: &Option<Driver>| {
        driver.as_ref().map(|driver| driver.name.clone()).unwrap_or_default()
    };
    match id {
        ObjectId::Secret(id) => {
            let spec = &snapshot.secret(&id)?.spec;
            let payload = v1::Payload {
                id: field::put_id(id),
                name: spec.annotations.name.clone(),
                data: Some((&spec.data).into()),
                templating: templating(&spec.templating),
            };
            Some((spec.data.expose().len(), Update::Secret(payload)))
        }
        ObjectId::Config(id) => {
            let spec = &snapshot.config(&id)?.spec;
            let payload = v1::Payload {
                id: field::put_id(id),
                name: spec.annotations.name.clone(),
                data: Some(v1::Sensitive { value: spec.data.clone() }),
                templating: templating(&spec.templating),
            };
            Some((spec.data.len(), Update::Config(payload)))
        }
        _ => None,
    }
}

fn gone(id: ObjectId) -> Option<Update> {
    match id {
        ObjectId::Secret(id) => Some(Update::SecretRemoved(field::put_id(id))),
        ObjectId::Config(id) => Some(Update::ConfigRemoved(field::put_id(id))),
        _ => None,
    }
}
