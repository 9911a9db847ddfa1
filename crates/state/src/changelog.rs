//! The changelog: past changes of specs, with their callers and the specs before. A node that goes down
//! or returns is recorded too, with its state instead of a spec, and so is a service that stops or starts.
//!
//! An entry holds only the object before the change. The object after it is the one before the next
//! change, or the present one. So the creation of a service costs about 250 bytes, and an update the
//! encoded spec too. Every write of a spec has to be recorded, also those of managers.
//!
//! Entries are merged or dropped only when a new one is added, so that every replica has the same ones.

pub(crate) mod entries;
mod shares;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swarm_proto::canonical;
use swarm_proto::records::encode_object;
use swarm_types::object::cluster::RootCa;
use swarm_types::object::node::{NodeDescription, NodeState};
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{
    Change, Cluster, Config, Group, Node, Object, ObjectId, Origin, PastChange, Secret, Sensitive,
    Service, Timestamp, User,
};

use crate::event::Event;
use crate::hash::Sum;
use crate::map::Map;

/// The first level whose entries are recorded.
pub(crate) const FIRST_LEVEL: u32 = 2;

/// How long a change is kept, on the state's clock.
pub const CHANGELOG_AGE: Duration = Duration::from_secs(30 * 24 * 3600);
/// Number of recent changes that are kept regardless of age, because a clock jump could expire all of them at
/// once.
pub const CHANGELOG_MIN_ENTRIES: usize = 1000;
/// Limit for the memory of all entries, in bytes. A deployer that fills it has its own entries merged or
/// dropped first.
pub const CHANGELOG_MEMORY: usize = 16 << 20;
/// Memory of an entry beside its texts and its object.
const ENTRY: usize = 256;

/// The past changes.
#[derive(Clone, Default)]
pub(crate) struct Changelog {
    /// Oldest first, keyed by sequence number.
    changes: Map<u64, Arc<PastChange>>,
    next: u64,
    memory: usize,
    sum: Sum,
}

impl Changelog {
    pub(crate) const fn sum(&self) -> Sum {
        self.sum
    }

    /// Oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<PastChange>> {
        self.changes.values()
    }

    /// The changes of an object by the entry at `index` and by later ones, newest first.
    fn since(&self, index: u64, object: ObjectId) -> impl Iterator<Item = &PastChange> {
        let newest = (0..self.next).rev().map_while(|key| self.changes.get(&key)).map(Arc::as_ref);
        newest.take_while(move |it| it.index >= index).filter(move |it| it.object == object)
    }

    /// The origin of a change that is recorded.
    pub(crate) fn origin(&self, index: u64, object: ObjectId) -> Option<&Origin> {
        let change = self.since(index, object).find(|change| change.index == index);
        change.map(|change| &change.origin)
    }

    /// Records the specs that a group has written.
    pub(crate) fn record(&mut self, events: &[Event], group: &Group, index: u64, at: Timestamp) {
        let mut origin = None;
        for run in events.chunk_by(|a, b| a.object() == b.object()) {
            let before = run.first().and_then(Event::before);
            let after = run.last().and_then(Event::after);
            let Some(object) = before.or(after).map(Object::id) else { continue };
            if !is_recorded(before, after) {
                continue;
            }
            let before = before.and_then(encoded).unwrap_or_default();
            let origin = origin.get_or_insert_with(|| origin_of(group)).clone();
            self.insert(PastChange { index, at, origin, object, before, merged: 0 });
            self.forget(at);
        }
    }

    /// Adds a change that is newer than all others.
    pub(crate) fn insert(&mut self, change: PastChange) {
        self.add(&change);
        self.changes.insert(self.next, Arc::new(change));
        self.next += 1;
    }

    /// The changes of all other objects.
    pub(crate) fn without(&self, object: ObjectId) -> Self {
        let mut rest = Self::default();
        for change in self.iter().filter(|change| change.object != object) {
            rest.insert(PastChange::clone(change));
        }
        rest
    }

    fn forget(&mut self, now: Timestamp) {
        self.expire(now);
        while self.memory > CHANGELOG_MEMORY {
            self.make_room();
        }
    }

    fn expire(&mut self, now: Timestamp) {
        while self.changes.len() > CHANGELOG_MIN_ENTRIES {
            let oldest = self.changes.into_iter().next().map(|(key, change)| (*key, change.at));
            let Some((key, since)) = oldest else { return };
            if now.since(since) < CHANGELOG_AGE {
                return;
            }
            if let Some(gone) = self.changes.remove(&key) {
                self.subtract(&gone);
            }
        }
    }

    /// Merges or drops some entries. The others get new keys, because [`Self::since`] stops at a gap.
    fn make_room(&mut self) {
        let mut changes = Vec::from_iter(self.iter().cloned());
        let floods = shares::floods(&changes);
        let last_dropped =
            if floods.is_empty() { shares::last_dropped(&changes) } else { BTreeMap::new() };
        let mut merged_away = BTreeSet::new();
        for flood in floods {
            let Some((&last, earlier)) = flood.split_last() else { continue };
            let summary = PastChange {
                before: changes[flood[0]].before.clone(),
                merged: flood.iter().map(|&position| changes[position].merged + 1).sum::<u64>() - 1,
                ..PastChange::clone(&changes[last])
            };
            self.subtract(&changes[last]);
            self.add(&summary);
            changes[last] = Arc::new(summary);
            merged_away.extend(earlier.iter().copied());
        }
        self.changes = Map::default();
        self.next = 0;
        for (position, change) in changes.into_iter().enumerate() {
            let is_dropped = last_dropped.get(&change.object).is_some_and(|last| position <= *last);
            if is_dropped || merged_away.contains(&position) {
                self.subtract(&change);
            } else {
                self.changes.insert(self.next, change);
                self.next += 1;
            }
        }
    }

    fn add(&mut self, change: &PastChange) {
        self.memory += memory(change);
        self.sum.add(Sum::of(&canonical::past_change(change)));
    }

    fn subtract(&mut self, gone: &PastChange) {
        self.memory -= memory(gone);
        self.sum.subtract(Sum::of(&canonical::past_change(gone)));
    }
}

fn origin_of(group: &Group) -> Origin {
    let mut origins = group.changes.iter().filter_map(|change| match change {
        Change::Origin(origin) => Some((**origin).clone()),
        _ => None,
    });
    origins.next().unwrap_or_default()
}

fn memory(change: &PastChange) -> usize {
    let Origin { caller, command, .. } = &change.origin;
    ENTRY + caller.len() + command.len() + change.before.len()
}

/// Whether the changelog has to record the change.
fn is_recorded(before: Option<&Object>, after: Option<&Object>) -> bool {
    match (before, after) {
        (Some(Object::Cluster(old)), Some(Object::Cluster(new))) => old.spec != new.spec,
        (Some(Object::Node(old)), Some(Object::Node(new))) => {
            let is_down = |node: &Node| node.status.state == NodeState::Down;
            old.spec != new.spec || is_down(old) != is_down(new)
        }
        (Some(Object::Service(old)), Some(Object::Service(new))) => {
            old.spec != new.spec || old.is_stopped() != new.is_stopped()
        }
        (Some(Object::Network(old)), Some(Object::Network(new))) => old.spec != new.spec,
        (Some(Object::Secret(old)), Some(Object::Secret(new))) => {
            old.spec != new.spec && !new.internal
        }
        (Some(Object::Config(old)), Some(Object::Config(new))) => old.spec != new.spec,
        (Some(Object::User(old)), Some(Object::User(new))) => !new.has_settings_of(old),
        (Some(object), None) | (None, Some(object)) => match object {
            Object::Secret(secret) => !secret.internal,
            Object::Cluster(_)
            | Object::Node(_)
            | Object::Service(_)
            | Object::Network(_)
            | Object::Config(_)
            | Object::User(_) => true,
            Object::Task(_)
            | Object::Volume(_)
            | Object::Deployment(_)
            | Object::Certificate(_) => false,
        },
        _ => false,
    }
}

/// The object as the changelog keeps it: its spec without the data of secrets and configs, and without
/// keys and credentials. `None` for kinds that are not recorded.
fn encoded(object: &Object) -> Option<Vec<u8>> {
    let object = match object {
        Object::Cluster(it) => {
            let mut cluster = Cluster {
                root_ca: RootCa::default(),
                data_path_keys: Vec::new(),
                unlock_key: Sensitive::default(),
                internal_root: None,
                acme_account: None,
                backup_key: None,
                removed_nodes: Vec::new(),
                ..Cluster::clone(it)
            };
            cluster.spec.ca.signing_key = Sensitive::default();
            Object::Cluster(cluster.into())
        }
        Object::Node(it) => {
            let hostname = it.description.hostname.clone();
            let description = NodeDescription { hostname, ..NodeDescription::default() };
            let attachments = Vec::new();
            let volumes = Vec::new();
            let node = Node { description, session: None, attachments, volumes, ..Node::clone(it) };
            Object::Node(node.into())
        }
        Object::Service(it) => {
            let mut spec = it.spec.clone();
            if let TaskRuntime::Container(container) = &mut spec.task.runtime {
                container.pull.registry_auth = Sensitive::default();
            }
            let service = Service::new(it.id, spec);
            Object::Service(
                Service { meta: it.meta.clone(), run_state: it.run_state, ..service }.into(),
            )
        }
        Object::Secret(it) => {
            let mut secret = Secret::clone(it);
            secret.spec.data = Sensitive::default();
            Object::Secret(secret.into())
        }
        Object::Config(it) => {
            let mut config = Config::clone(it);
            config.spec.data = Vec::new();
            Object::Config(config.into())
        }
        Object::User(it) => Object::User(User { keys: Vec::new(), ..it.redacted() }.into()),
        Object::Network(_) => object.clone(),
        Object::Task(_) | Object::Volume(_) | Object::Deployment(_) | Object::Certificate(_) => {
            return None;
        }
    };
    Some(encode_object(&object))
}
