//! Object events for users: `swarm events`.
//!
//! A watch reads the events of the store and has no queue of its own. The store keeps a bounded
//! backlog; a client that falls further behind gets an error and starts again. Events carry ids, names
//! and Docker's attributes, never a spec, so they cannot contain secrets. [`past`] adds earlier events.

mod past;

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use swarm_proto::{field, v1};
use swarm_raft::{Leadership, WatchError};
use swarm_state::{Batch, Event, Snapshot};
use swarm_types::spec::service::ServiceMode;
use swarm_types::{Node, NodeId, Object, ObjectId, Origin, Service, Task, Timestamp};
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use super::{Control, invalid};
use crate::Core;
use crate::access::{self, Caller};

/// Minimum time between two writes to a client. Responses that are ready together share a write.
const SEND_INTERVAL: Duration = Duration::from_millis(10);

/// The stream of events.
pub(super) type Events = Pin<Box<dyn Stream<Item = Result<v1::WatchResponse, Status>> + Send>>;

/// Old and new values of an update, or properties of a task, by Docker's keys.
type Attributes = Vec<(&'static str, String)>;

impl Control {
    /// All later events of objects of the requested kinds, and past ones if asked for.
    pub(super) fn events(
        &self,
        caller: Caller,
        request: &v1::WatchRequest,
    ) -> Result<Events, Status> {
        let kinds = kinds(request)?;
        let (view, watch) = self.core.raft.watch();
        let first = v1::WatchResponse {
            applied_index: view.applied(),
            at_ns: Timestamp::now().0,
            events: vec![],
        };
        let past = request.since_ns.map(|since| {
            let view = view.clone();
            let kinds = kinds.clone();
            // A long changelog takes a while to decode.
            tokio::task::spawn_blocking(move || past::events(&view, Timestamp(since), &kinds))
        });
        let past =
            futures::stream::iter(past).then(|read| async { read.await.unwrap_or_default() });
        let past = past.flat_map(|events| futures::stream::iter(events.into_iter().map(Ok)));
        let leadership = self.core.raft.leadership();
        let leader = leader(*leadership.borrow(), self.core.node);
        let core = self.core.clone();
        let next_send = Instant::now();
        let watcher = Watcher { core, caller, kinds, watch, leadership, leader, next_send };
        let rest = futures::stream::unfold(Some(watcher), |watcher| async {
            let mut watcher = watcher?;
            let next = watcher.next().await?;
            let goes_on = next.is_ok().then_some(watcher);
            Some((next, goes_on))
        });
        let first = futures::stream::iter([Ok(first)]);
        Ok(Box::pin(past.chain(first).chain(rest)))
    }
}

struct Watcher {
    core: Arc<Core>,
    caller: Caller,
    /// The requested kinds; empty for all.
    kinds: BTreeSet<i32>,
    watch: swarm_raft::Watch,
    leadership: tokio::sync::watch::Receiver<Leadership>,
    /// The last known leader.
    leader: Option<NodeId>,
    /// Until then, new events are collected.
    next_send: Instant,
}

impl Watcher {
    /// The next response with events; `None` when the manager stops.
    async fn next(&mut self) -> Option<Result<v1::WatchResponse, Status>> {
        if self.watch.is_empty() && Instant::now() < self.next_send {
            sleep_until(self.next_send).await;
        }
        loop {
            let batch = tokio::select! {
                () = self.core.stopping.cancelled() => return None,
                batch = self.watch.next() => batch.map(Some),
                Ok(()) = self.leadership.changed() => Ok(None),
            };
            let batch = match batch {
                Ok(batch) => batch,
                Err(error) => return Some(Err(ended(&error))),
            };
            if !access::remains(self.caller, &self.core.raft.snapshot()) {
                return Some(Err(Status::permission_denied(access::NO_MANAGER)));
            }
            let answer = match batch {
                Some(batch) => answer(&batch, &self.core.raft.snapshot(), &self.kinds),
                None => self.led(),
            };
            if !answer.events.is_empty() {
                self.next_send = Instant::now() + SEND_INTERVAL;
                return Some(Ok(answer));
            }
        }
    }
}

impl Watcher {
    /// The events after a change of leader. As in Docker, both nodes are updated. The leader is not
    /// part of the state.
    fn led(&mut self) -> v1::WatchResponse {
        let found = leader(*self.leadership.borrow_and_update(), self.core.node);
        let snapshot = self.core.raft.snapshot();
        let mut events = Vec::new();
        if let Some(new) = found.filter(|new| Some(*new) != self.leader) {
            let old = self.leader.replace(new);
            let leader_event = |node, leads| leads_now(&snapshot, node, leads);
            events.extend(old.and_then(|old| leader_event(old, false)));
            events.extend(leader_event(new, true));
        }
        events.retain(|event| self.kinds.is_empty() || self.kinds.contains(&event.kind));
        let applied_index = snapshot.applied();
        let at_ns = Timestamp::now().0;
        v1::WatchResponse { applied_index, at_ns, events }
    }
}

/// The present leader according to this manager, whose node is `own`.
const fn leader(leadership: Leadership, own: NodeId) -> Option<NodeId> {
    match leadership {
        Leadership::Leader { .. } => Some(own),
        Leadership::Follower { leader } => leader,
        Leadership::NoQuorum => None,
    }
}

/// `None` if the node was removed.
fn leads_now(snapshot: &Snapshot, node: NodeId, leads: bool) -> Option<v1::ObjectEvent> {
    let name = node_name(snapshot.node(&node)?);
    let attributes = [("leader.old", !leads), ("leader.new", leads)];
    Some(v1::ObjectEvent {
        action: v1::object_event::Action::Update.into(),
        kind: v1::ObjectKind::Node.into(),
        id: field::put_id(node),
        name,
        stack: String::new(),
        fault: None,
        attributes: attributes.map(|(key, value)| (key.to_owned(), value.to_string())).into(),
    })
}

fn kinds(request: &v1::WatchRequest) -> Result<BTreeSet<i32>, Status> {
    let known = |kind: &i32| {
        v1::ObjectKind::try_from(*kind).is_ok_and(|kind| kind != v1::ObjectKind::Unspecified)
    };
    match request.kinds.iter().find(|kind| !known(kind)) {
        Some(kind) => Err(invalid(format!("kinds: {kind} is not a kind of object"))),
        None => Ok(request.kinds.iter().copied().collect()),
    }
}

fn ended(error: &WatchError) -> Status {
    match error {
        WatchError::Lagged => {
            Status::aborted("events were missed: read the current state, then watch again")
        }
        WatchError::Stopped(_) => Status::unavailable(error.to_string()),
    }
}

fn answer(batch: &Batch, snapshot: &Snapshot, kinds: &BTreeSet<i32>) -> v1::WatchResponse {
    let with_origin = |event: &Event| {
        let mut converted = to_object_event(event)?;
        if let Some(origin) = snapshot.origin(batch.index, event.object()) {
            name_origin(&mut converted, origin);
        }
        Some(converted)
    };
    // Most events are of tasks. The Docker API of each manager watches without them.
    let has_tasks = kinds.is_empty() || kinds.contains(&i32::from(v1::ObjectKind::Task));
    let is_wanted = |event: &&Event| has_tasks || !matches!(event.object(), ObjectId::Task(_));
    let mut events: Vec<v1::ObjectEvent> =
        batch.events.iter().filter(is_wanted).filter_map(with_origin).collect();
    events.retain(|event| kinds.is_empty() || kinds.contains(&event.kind));
    v1::WatchResponse { applied_index: batch.index, at_ns: batch.at.0, events }
}

/// Translates an event; `None` for objects that are hidden from users.
fn to_object_event(event: &Event) -> Option<v1::ObjectEvent> {
    use v1::object_event::Action;
    let (action, object, attributes) = match event {
        Event::Created(object) => (Action::Create, object, facts(object)),
        Event::Removed(object) => (Action::Remove, object, facts(object)),
        // The record of holders is bookkeeping, and Docker has no such update.
        Event::Updated { old: Object::Service(old), new: Object::Service(new) }
            if old.holds != new.holds =>
        {
            return None;
        }
        Event::Updated { old, new } => {
            (Action::Update, new, [facts(new), differences(old, new)].concat())
        }
    };
    let (kind, id, name) = identity(object)?;
    let attributes = attributes.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    let action = action.into();
    let kind = kind.into();
    let stack = object.stack().to_owned();
    Some(v1::ObjectEvent { action, kind, id, name, attributes, stack, fault: fault(object) })
}

/// Adds who asked for the change. Managers and single calls have no command.
fn name_origin(event: &mut v1::ObjectEvent, origin: &Origin) {
    for (key, value) in [("caller", &origin.caller), ("command", &origin.command)] {
        if !value.is_empty() {
            event.attributes.insert(key.to_owned(), value.clone());
        }
    }
}

fn identity(object: &Object) -> Option<(v1::ObjectKind, Vec<u8>, String)> {
    use v1::ObjectKind as Kind;
    Some(match object {
        Object::Cluster(it) => (Kind::Cluster, field::put_id(it.id), "default".to_owned()),
        Object::Node(it) => (Kind::Node, field::put_id(it.id), node_name(it)),
        Object::Service(it) => {
            (Kind::Service, field::put_id(it.id), it.spec.annotations.name.clone())
        }
        Object::Task(it) => (Kind::Task, field::put_id(it.id), it.name()),
        Object::Network(it) => {
            (Kind::Network, field::put_id(it.id), it.spec.annotations.name.clone())
        }
        Object::Secret(it) if it.internal => return None,
        Object::Volume(_) | Object::Deployment(_) | Object::Certificate(_) => return None,
        Object::Secret(it) => {
            (Kind::Secret, field::put_id(it.id), it.spec.annotations.name.clone())
        }
        Object::User(it) => (Kind::User, field::put_id(it.id), it.name().to_owned()),
        Object::Config(it) => {
            (Kind::Config, field::put_id(it.id), it.spec.annotations.name.clone())
        }
    })
}

fn node_name(node: &Node) -> String {
    let given = &node.spec.annotations.name;
    if given.is_empty() { node.description.hostname.clone() } else { given.clone() }
}

/// Attributes that all events of an object have.
fn facts(object: &Object) -> Attributes {
    let Object::Task(task) = object else { return Vec::new() };
    task_facts(task)
}

fn fault(object: &Object) -> Option<v1::Fault> {
    let Object::Task(task) = object else { return None };
    task.status.fault.as_ref().map(|it| v1::Fault::from(&it.to_fault()))
}

fn task_facts(task: &Task) -> Attributes {
    let mut facts = vec![
        ("slot", task.slot.to_string()),
        ("state", task.status.state.as_str().to_owned()),
        ("desired", task.desired.as_str().to_owned()),
    ];
    facts.extend(task.service().map(|service| ("service", service.to_string())));
    facts.extend(task.node.map(|node| ("node", node.to_string())));
    let code = task.status.container.as_ref().and_then(|container| container.exit_code);
    facts.extend(code.map(|code| ("exitCode", code.to_string())));
    facts
}

fn differences(old: &Object, new: &Object) -> Attributes {
    match (old, new) {
        (Object::Service(old), Object::Service(new)) => service_differences(old, new),
        (Object::Node(old), Object::Node(new)) => node_differences(old, new),
        _ => Vec::new(),
    }
}

fn service_differences(old: &Service, new: &Service) -> Attributes {
    let image = |it: &Service| it.spec.task.container().map(|container| container.image.clone());
    let replicas = |it: &Service| match it.spec.mode {
        ServiceMode::Replicated { replicas } => Some(replicas.to_string()),
        _ => None,
    };
    let update = |it: &Service| it.update_state().map(|it| it.as_str().to_owned());
    [
        changed("image.old", image(old), "image.new", image(new)),
        changed("replicas.old", replicas(old), "replicas.new", replicas(new)),
        changed("updatestate.old", update(old), "updatestate.new", update(new)),
    ]
    .concat()
}

fn node_differences(old: &Node, new: &Node) -> Attributes {
    let availability = |it: &Node| Some(it.spec.availability.as_str().to_owned());
    let role = |it: &Node| Some(it.spec.role.as_str().to_owned());
    let state = |it: &Node| Some(it.status.state.as_str().to_owned());
    [
        changed("availability.old", availability(old), "availability.new", availability(new)),
        changed("role.old", role(old), "role.new", role(new)),
        changed("state.old", state(old), "state.new", state(new)),
    ]
    .concat()
}

/// Old and new value of a changed property. Missing values are left out.
fn changed(
    old_name: &'static str,
    old: Option<String>,
    new_name: &'static str,
    new: Option<String>,
) -> Attributes {
    if old == new {
        return Vec::new();
    }
    let old = old.map(|value| (old_name, value));
    old.into_iter().chain(new.map(|value| (new_name, value))).collect()
}

#[cfg(test)]
mod tests;
