//! State of the cluster's networks for the nodes that use them: endpoints and services.
//!
//! All sessions of this manager share one [`table`] for each network. It follows the batches of the
//! replicated state: a changed task costs its own [`entries`], and wakes only the nodes that have read
//! its networks. [`sent`] remembers which version the node of a stream has.

mod entries;
mod health;
mod sent;
mod table;

use std::collections::{BTreeMap, BTreeSet};

use swarm_proto::field;
use swarm_state::{Batch, Event, Snapshot};
use swarm_types::spec::task::NetworkTarget;
use swarm_types::{Network, NetworkId, Node, NodeId, Object, Service, Task};

use self::entries::{data_path_addr, endpoint, network_service};
use self::health::ServiceHealth;
pub use self::sent::NetworkChanges;
pub(crate) use self::sent::SentNetworks;
use self::table::{Key, Table};

/// The networks of the cluster in the form that nodes receive.
#[derive(Debug, Default)]
pub(crate) struct NetworkTables {
    tables: BTreeMap<NetworkId, Table>,
    health: ServiceHealth,
}

/// The networks that a batch has changed, each with the nodes to wake for it.
pub(crate) type Changed = BTreeMap<NetworkId, BTreeSet<NodeId>>;

type Keys = BTreeSet<(NetworkId, Key)>;

impl NetworkTables {
    /// Nodes drop the network when their tasks or addresses on it are removed.
    pub(crate) fn of(view: &Snapshot) -> Self {
        let mut tables = Self::default();
        view.networks().for_each(|network| tables.set_network(view, network, view.applied()));
        view.tasks_oldest_first().for_each(|task| drop(tables.health.follow(view, task)));
        let tasks = view.tasks_oldest_first().flat_map(|task| task_keys(task));
        let nodes = view.nodes().flat_map(|node| node_keys(node));
        let services = view.services().flat_map(|service| service_keys(service));
        for (network, key) in tasks.chain(nodes).chain(services) {
            tables.refresh(view, network, key, view.applied());
        }
        tables
    }

    /// Applies one batch. `view` is the state after this batch or a later one.
    pub(crate) fn note(&mut self, batch: &Batch, view: &Snapshot) -> Changed {
        let mut keys = Keys::new();
        let mut changed = BTreeSet::new();
        for event in &batch.events {
            for object in [event.before(), event.after()].into_iter().flatten() {
                match object {
                    Object::Task(task) => self.follow(view, task, &mut keys),
                    Object::Service(service) => keys.extend(service_keys(service)),
                    Object::Node(node) => keys.extend(node_keys(node)),
                    _ => {}
                }
            }
            match event {
                Event::Updated { old: Object::Node(old), new: Object::Node(new) }
                    if data_path_addr(old) != data_path_addr(new)
                        || old.may_run_tasks() != new.may_run_tasks()
                        || old.status.host_stops != new.status.host_stops =>
                {
                    view.tasks_on_node(&new.id).for_each(|task| self.follow(view, task, &mut keys));
                }
                Event::Removed(Object::Node(node)) => {
                    view.tasks_on_node(&node.id)
                        .for_each(|task| self.follow(view, task, &mut keys));
                    self.tables.values_mut().for_each(|table| _ = table.readers.remove(&node.id));
                }
                Event::Updated { old: Object::Service(old), new: Object::Service(new) }
                    if old.endpoint.ports != new.endpoint.ports =>
                {
                    keys.extend(view.tasks_of_service(&new.id).flat_map(|task| task_keys(task)));
                }
                // The nodes lose it with their tasks or addresses on it.
                Event::Removed(Object::Network(network)) => _ = self.tables.remove(&network.id),
                Event::Created(Object::Network(network))
                | Event::Updated { new: Object::Network(network), .. } => {
                    self.set_network(view, network, batch.index);
                    changed.insert(network.id);
                }
                _ => {}
            }
        }
        for (network, key) in keys {
            if self.refresh(view, network, key, batch.index) {
                changed.insert(network);
            }
        }
        let readers =
            |id: NetworkId| Some((id, std::mem::take(&mut self.tables.get_mut(&id)?.readers)));
        changed.into_iter().filter_map(readers).collect()
    }

    /// Adds the entries that a change of the task can affect.
    fn follow(&mut self, view: &Snapshot, task: &Task, keys: &mut Keys) {
        keys.extend(task_keys(task));
        for fallback in self.health.follow(view, task) {
            keys.extend(view.task(&fallback).into_iter().flat_map(|task| task_keys(task)));
        }
    }

    fn set_network(&mut self, view: &Snapshot, network: &Network, version: u64) {
        let port = view.cluster().map(|cluster| {
            if network.is_encrypted() {
                cluster.encrypted_data_path_port()
            } else {
                cluster.data_path_port
            }
        });
        let table = self.tables.entry(network.id).or_default();
        table.set_network(network, port.unwrap_or_default(), version);
    }

    /// Updates one part from the state. Returns true if it differed.
    fn refresh(&mut self, view: &Snapshot, id: NetworkId, key: Key, version: u64) -> bool {
        let Some(table) = self.tables.get_mut(&id) else { return false };
        let new = match key {
            Key::Endpoint(address) => {
                endpoint(view, &self.health, id, address).map(|it| field::put_message(&it))
            }
            Key::Service(service) => {
                let entry = view.service(&service).and_then(|it| network_service(id, it));
                entry.map(|it| field::put_message(&it))
            }
        };
        table.set(key, new, version)
    }
}

fn task_keys(task: &Task) -> impl Iterator<Item = (NetworkId, Key)> + '_ {
    task.networks.iter().flat_map(|attachment| {
        let addresses = attachment.addresses.iter().filter(|it| it.is_ipv4());
        addresses.map(|it| (attachment.network, Key::Endpoint(it.ip())))
    })
}

fn node_keys(node: &Node) -> impl Iterator<Item = (NetworkId, Key)> + '_ {
    node.attachments.iter().map(|it| (it.network, Key::Endpoint(it.address.ip())))
}

fn service_keys(service: &Service) -> impl Iterator<Item = (NetworkId, Key)> + '_ {
    let networks = service.spec.task.networks.iter().filter_map(|it| match it.target {
        NetworkTarget::Network(id) => Some(id),
        NetworkTarget::Host | NetworkTarget::None => None,
    });
    networks.map(|network| (network, Key::Service(service.id)))
}

#[cfg(test)]
mod tests;
