//! Events of the past: recorded changes of specs and nodes, and the last state of tasks and updates.
//!
//! Earlier states of a task are not kept. Its predecessors in the slot are kept, up to the task history
//! limit.

use std::collections::BTreeSet;

use swarm_proto::records::decode_object;
use swarm_proto::v1;
use swarm_state::{ChangelogEntry, Event, Snapshot};
use swarm_types::object::node::NodeState;
use swarm_types::{Object, Timestamp};
use v1::object_event::Action;

use super::{facts, fault, identity, name_origin, to_object_event};

/// Events of the requested kinds since that time, oldest first.
pub(super) fn events(
    snapshot: &Snapshot,
    since: Timestamp,
    kinds: &BTreeSet<i32>,
) -> Vec<v1::WatchResponse> {
    let changelog = snapshot.changelog();
    // The newest comes first.
    let changes =
        changelog.iter().rev().filter_map(|entry| Some((entry.change.at, change(entry)?)));
    let tasks = snapshot.tasks().map(|task| Object::Task(task.clone()));
    let tasks = tasks.filter_map(|task| {
        let Object::Task(it) = &task else { return None };
        let at = it.meta.wall_time(it.status.applied_at);
        (at > Timestamp::default()).then(|| update(&task, at, facts(&task))).flatten()
    });
    let updates = snapshot.services().filter_map(|service| {
        let status = service.docker_update_status()?;
        let state = vec![("updatestate.new", status.state.as_str().to_owned())];
        let at = service.meta.wall_time(status.completed_at.or(status.started_at)?);
        update(&Object::Service(service.clone()), at, state)
    });
    let mut events: Vec<_> = changes.chain(tasks).chain(updates).collect();
    events.retain(|(at, event)| *at >= since && (kinds.is_empty() || kinds.contains(&event.kind)));
    events.sort_by_key(|(at, _)| *at);
    let applied_index = snapshot.applied();
    let response = |(at, event): (Timestamp, _)| v1::WatchResponse {
        applied_index,
        at_ns: at.0,
        events: vec![event],
    };
    events.into_iter().map(response).collect()
}

fn update(
    object: &Object,
    at: Timestamp,
    attributes: super::Attributes,
) -> Option<(Timestamp, v1::ObjectEvent)> {
    let (kind, id, name) = identity(object)?;
    let attributes = attributes.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    let action = Action::Update.into();
    let kind = kind.into();
    let stack = object.stack().to_owned();
    Some((at, v1::ObjectEvent { action, kind, id, name, attributes, stack, fault: fault(object) }))
}

/// `None` for an object that this version cannot read.
fn change(entry: &ChangelogEntry<'_>) -> Option<v1::ObjectEvent> {
    let object = |bytes: &[u8]| (!bytes.is_empty()).then(|| decode_object(bytes)).transpose().ok();
    let event = match (object(&entry.change.before)?, object(&entry.after)?) {
        (Some(old), Some(new)) => Event::Updated { new: recorded(&old, new), old },
        (None, Some(new)) => Event::Created(new),
        (Some(old), None) => Event::Removed(old),
        (None, None) => return None,
    };
    let mut event = to_object_event(&event)?;
    name_origin(&mut event, &entry.change.origin);
    Some(event)
}

/// The object after a change. The entry has it as it was just before the next change, and of the states of
/// a node only `down` is recorded.
fn recorded(old: &Object, new: Object) -> Object {
    let (Object::Node(old), Object::Node(new)) = (old, &new) else { return new };
    let mut node = swarm_types::Node::clone(new);
    let [was_down, is_down] = [old, new].map(|it| it.status.state == NodeState::Down);
    match (was_down, is_down) {
        (true, false) => node.status.state = NodeState::Ready,
        (false, false) => node.status.state = old.status.state,
        (_, true) => {}
    }
    Object::Node(node.into())
}
