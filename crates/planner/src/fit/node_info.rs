//! Resources, ports and tasks in use on each node.
//!
//! A task uses its reservations and ports from its assignment until its node reports its end, also
//! while it is being stopped. A new task can share them with its predecessor, see
//! `schedule::in_place`.
//!
//! The node set is built from a snapshot and then updated from events, which is faster than reading
//! all tasks again. If its log index differs from that of the snapshot, it is built again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_state::{Batch, Event, Snapshot};
use swarm_types::spec::service::{PortConfig, Protocol, PublishMode};
use swarm_types::spec::task::{GenericResource, TaskSpec};
use swarm_types::{NodeId, Object, ServiceId, Task, TaskId, TaskState, Template, cdi};

/// Resources in use on each node, at one log index.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct NodeSet {
    applied: u64,
    nodes: BTreeMap<NodeId, NodeInfo>,
    /// Tasks that wait for their predecessors, which may be on the same node.
    waiting: BTreeSet<TaskId>,
}

/// Resources that the node set counts twice for the tasks of one slot on a node.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Overlap {
    pub(crate) service: Option<ServiceId>,
    pub(crate) nano_cpus: i64,
    pub(crate) memory_bytes: i64,
    pub(crate) wanted: u64,
}

/// Resources in use on one node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct NodeInfo {
    /// Reserved CPUs, in billionths.
    pub(crate) nano_cpus: i64,
    /// Reserved memory in bytes.
    pub(crate) memory_bytes: i64,
    /// Number of tasks that should run.
    pub(crate) wanted: u64,
    tasks: u64,
    services: BTreeMap<ServiceId, u64>,
    ports: BTreeMap<Port, u64>,
    /// User-defined resources in use, by kind and name. Without named units, the name is empty.
    generic: BTreeMap<(String, String), i64>,
    /// Number of the tasks in `generic` that use a named unit without a reservation.
    sharers: BTreeMap<(String, String), u64>,
}

/// A port of a node.
pub(crate) type Port = (Protocol, u16);

pub(crate) static UNUSED: NodeInfo = NodeInfo {
    nano_cpus: 0,
    memory_bytes: 0,
    wanted: 0,
    tasks: 0,
    services: BTreeMap::new(),
    ports: BTreeMap::new(),
    generic: BTreeMap::new(),
    sharers: BTreeMap::new(),
};

/// Resources that one task uses.
#[derive(Clone, Copy)]
pub(crate) struct Use<'t> {
    /// Its template.
    pub(crate) template: &'t Template,
    /// Its user-defined resources.
    pub(crate) generic: &'t [GenericResource],
    /// Ports that its node has chosen.
    pub(crate) bound: &'t [PortConfig],
    /// Whether it should run.
    pub(crate) wanted: bool,
}

impl NodeSet {
    /// Counts all tasks of the snapshot.
    pub(crate) fn of(view: &Snapshot) -> Self {
        let mut node_set = Self { applied: view.applied(), ..Self::default() };
        for task in view.tasks_oldest_first() {
            node_set.add(task);
        }
        node_set
    }

    /// Log index of the last counted batch.
    pub(crate) fn applied(&self) -> u64 {
        self.applied
    }

    /// Applies one batch. Ignores a batch that is already included.
    pub(crate) fn note(&mut self, batch: &Batch) {
        if batch.index <= self.applied {
            return;
        }
        self.applied = batch.index;
        for event in &batch.events {
            match event {
                Event::Created(Object::Task(task)) => self.add(task),
                Event::Updated { old: Object::Task(old), new: Object::Task(new) } => {
                    self.remove(old);
                    self.add(new);
                }
                Event::Removed(Object::Task(task)) => self.remove(task),
                _ => {}
            }
        }
    }

    /// Resources in use on a node.
    pub(crate) fn info(&self, node: NodeId) -> &NodeInfo {
        self.nodes.get(&node).unwrap_or(&UNUSED)
    }

    /// Mutable access to the resources in use on a node.
    pub(crate) fn info_mut(&mut self, node: NodeId) -> &mut NodeInfo {
        self.nodes.entry(node).or_default()
    }

    /// All nodes with resources in use, ordered by id.
    pub(crate) fn infos(&self) -> impl Iterator<Item = (&NodeId, &NodeInfo)> {
        self.nodes.iter()
    }

    /// Tasks that wait for their predecessors.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = &TaskId> {
        self.waiting.iter()
    }

    /// Undoes [`NodeInfo::add_task`].
    pub(crate) fn remove_task(&mut self, node: NodeId, task: Use<'_>) {
        let Some(info) = self.nodes.get_mut(&node) else { return };
        info.remove_task(task);
        // A node without tasks has no entry, as in a node set that is built afresh.
        if info.tasks == 0 {
            self.nodes.remove(&node);
        }
    }

    /// Counts a task of the snapshot.
    fn add(&mut self, task: &Arc<Task>) {
        if let Some(node) = counted_on(task) {
            self.info_mut(node).add_task(used(task));
        }
        if waits(task) {
            self.waiting.insert(task.id);
        }
    }

    /// Subtracts a task of the snapshot.
    pub(crate) fn remove(&mut self, task: &Task) {
        if let Some(node) = counted_on(task) {
            self.remove_task(node, used(task));
        }
        self.waiting.remove(&task.id);
    }
}

impl NodeInfo {
    /// Number of the service's tasks on the node that should run.
    pub(crate) fn of_service(&self, service: Option<ServiceId>) -> u64 {
        service.and_then(|service| self.services.get(&service)).copied().unwrap_or(0)
    }

    /// True if no task uses that port of the node.
    pub(crate) fn is_free(&self, port: Port) -> bool {
        !self.ports.contains_key(&port)
    }

    /// Number of units in use with that kind and name. The name is empty for amounts.
    pub(crate) fn units(&self, kind: &str, name: &str) -> i64 {
        if self.generic.is_empty() {
            return 0;
        }
        self.generic.get(&(kind.to_owned(), name.to_owned())).copied().unwrap_or(0)
    }

    /// The amount in use of a kind that has no named units.
    pub(crate) fn amount(&self, kind: &str) -> i64 {
        self.units(kind, "")
    }

    /// Number of tasks that use a named unit without a reservation.
    pub(crate) fn sharers(&self, kind: &str, name: &str) -> i64 {
        let tasks = self.sharers.get(&(kind.to_owned(), name.to_owned()));
        tasks.map_or(0, |tasks| i64::try_from(*tasks).unwrap_or(i64::MAX))
    }

    /// Counts a task.
    pub(crate) fn add_task(&mut self, task: Use<'_>) {
        self.change(task, 1);
    }

    /// Undoes [`Self::add_task`].
    pub(crate) fn remove_task(&mut self, task: Use<'_>) {
        self.change(task, -1);
    }

    /// Adds an overlap if `sign` is 1, and subtracts it if it is -1.
    pub(crate) fn correct(&mut self, overlap: Overlap, sign: i64) {
        self.nano_cpus = self.nano_cpus.saturating_add(sign * overlap.nano_cpus);
        self.memory_bytes = self.memory_bytes.saturating_add(sign * overlap.memory_bytes);
        let Ok(wanted) = i64::try_from(overlap.wanted) else { return };
        if wanted > 0 {
            self.wanted = self.wanted.saturating_add_signed(sign * wanted);
            if let Some(service) = overlap.service {
                count(&mut self.services, service, sign * wanted);
            }
        }
    }

    /// Adds everything that a task uses if `sign` is 1, and subtracts it if it is -1.
    fn change(&mut self, task: Use<'_>, sign: i64) {
        let reserved = &task.template.spec.resources.reservations;
        self.nano_cpus = self.nano_cpus.saturating_add(sign * reserved.nano_cpus);
        self.memory_bytes = self.memory_bytes.saturating_add(sign * reserved.memory_bytes);
        self.tasks = self.tasks.saturating_add_signed(sign);
        if task.wanted {
            self.wanted = self.wanted.saturating_add_signed(sign);
            if let Some(service) = task.template.service {
                count(&mut self.services, service, sign);
            }
        }
        for port in host_ports(&task.template.endpoint.ports) {
            count(&mut self.ports, port, sign);
        }
        // These include the ports whose numbers the spec has left to the node.
        for port in host_ports(task.bound) {
            count(&mut self.ports, port, sign);
        }
        self.hold(&task.template.spec, task.generic, sign);
    }

    /// Adds (`sign` 1) or subtracts (-1) a task's user-defined resources. For a named unit that the task
    /// hasn't reserved, it also counts as a sharer.
    pub(crate) fn hold(&mut self, spec: &TaskSpec, generic: &[GenericResource], sign: i64) {
        self.give(generic, sign);
        for unit in generic {
            if let GenericResource::Named { kind, value } = unit
                && !cdi::reserves(spec, kind)
            {
                count(&mut self.sharers, (kind.clone(), value.clone()), sign);
            }
        }
    }

    /// Adds user-defined resources if `sign` is 1, and subtracts them if it is -1.
    pub(crate) fn give(&mut self, generic: &[GenericResource], sign: i64) {
        for resource in generic {
            let (kind, name, amount) = match resource {
                GenericResource::Named { kind, value } => (kind.clone(), value.clone(), 1),
                GenericResource::Discrete { kind, value } => (kind.clone(), String::new(), *value),
            };
            let key = (kind, name);
            let units = self.generic.entry(key.clone()).or_insert(0);
            *units = units.saturating_add(sign.saturating_mul(amount));
            if *units == 0 {
                self.generic.remove(&key);
            }
        }
    }
}

/// The host-mode ports with a known number.
pub(crate) fn host_ports(ports: &[PortConfig]) -> impl Iterator<Item = Port> {
    let host = |port: &&PortConfig| port.mode == PublishMode::Host && port.published != 0;
    ports.iter().filter(host).map(|port| (port.protocol, port.published))
}

/// The node whose resources the task uses; `None` before its assignment and after its end.
fn counted_on(task: &Task) -> Option<NodeId> {
    if task.may_run() { task.node } else { None }
}

/// The resources that a task of the snapshot uses.
pub(crate) fn used(task: &Task) -> Use<'_> {
    Use {
        template: &task.template,
        generic: &task.generic,
        bound: &task.status.ports,
        wanted: task.wanted(),
    }
}

/// Adds `sign` to the count of a key. A count of zero has no entry.
#[allow(clippy::needless_pass_by_value, reason = "most keys are ids, which are copied")]
fn count<K: Ord + Clone>(counts: &mut BTreeMap<K, u64>, key: K, sign: i64) {
    let count = counts.entry(key.clone()).or_insert(0);
    *count = count.saturating_add_signed(sign);
    if *count == 0 {
        counts.remove(&key);
    }
}

/// True for a task that waits for its predecessors. A stopped task does not wait: its node may have
/// started it, and the report may be late.
pub(crate) fn waits(task: &Task) -> bool {
    task.replaces.is_some() && task.may_run() && task.desired < TaskState::Running
}
