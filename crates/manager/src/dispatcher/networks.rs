//! State of the cluster's networks for the nodes that use them: endpoints and services.
//!
//! All sessions of this manager share one table. It follows the batches of the replicated state,
//! and keeps the last [`MAX_CHANGES`] changes of each network. So a session only remembers which
//! version its node has. A session that is further behind gets the complete network.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;

use swarm_proto::{field, v1};
use swarm_state::{Batch, Event, Snapshot};
use swarm_template::Placeholders;
use swarm_types::spec::service::{PortConfig, PublishMode};
use swarm_types::spec::task::NetworkTarget;
use swarm_types::{
    Network, NetworkId, Node, NodeId, Object, ObjectId, Service, ServiceId, Task, TaskId, TaskState,
};

/// Number of changes to keep for each network.
const MAX_CHANGES: usize = 1024;
/// Maximum number of tasks that are searched for another serving task of a service.
const MAX_TASKS: usize = 1000;

/// The networks of the cluster in the form that nodes receive.
#[derive(Debug, Default)]
pub(crate) struct NetworkTables {
    tables: BTreeMap<NetworkId, Table>,
    /// Running tasks that are unhealthy or have an order to stop, by service. They serve only while
    /// their service has no healthy task.
    reserves: BTreeMap<ServiceId, BTreeSet<TaskId>>,
}

/// A network. Its versions are log indexes.
#[derive(Debug)]
struct Table {
    version: u64,
    /// The changes up to this version were dropped.
    floor: u64,
    endpoints: BTreeMap<IpAddr, v1::NetworkEndpoint>,
    services: BTreeMap<ServiceId, v1::NetworkService>,
    changes: VecDeque<(u64, Key)>,
}

/// A part of a network that is always sent as a whole.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Key {
    Endpoint(IpAddr),
    Service(ServiceId),
}

impl NetworkTables {
    /// Builds the tables from a complete state.
    pub(crate) fn of(view: &Snapshot) -> Self {
        let mut tables = Self::default();
        for network in view.networks() {
            tables.add(network.id, view.applied());
        }
        let tasks = view.tasks().flat_map(|task| task_keys(task));
        let nodes = view.nodes().flat_map(|node| node_keys(node));
        let services = view.services().flat_map(|service| service_keys(service));
        for (network, key) in tasks.chain(nodes).chain(services) {
            tables.refresh(view, network, key, view.applied());
        }
        view.tasks().for_each(|task| tables.follow_reserve(task));
        for table in tables.tables.values_mut() {
            table.changes.clear();
        }
        tables
    }

    /// Applies one batch, and returns the changed networks. `view` is the state after this batch or
    /// a later one.
    pub(crate) fn note(&mut self, batch: &Batch, view: &Snapshot) -> BTreeSet<NetworkId> {
        let mut keys = BTreeSet::new();
        let mut changed = BTreeSet::new();
        // Services that may have lost their last healthy task, or got their first one.
        let mut services = BTreeSet::new();
        for event in &batch.events {
            for object in [event.before(), event.after()].into_iter().flatten() {
                match object {
                    Object::Task(task) => keys.extend(task_keys(task)),
                    Object::Service(service) => keys.extend(service_keys(service)),
                    Object::Node(node) => keys.extend(node_keys(node)),
                    _ => {}
                }
            }
            match event {
                Event::Updated { old: Object::Task(old), new: Object::Task(new) }
                    if is_serving(old) != is_serving(new) =>
                {
                    self.follow_reserve(new);
                    services.extend(new.service());
                }
                Event::Updated { new: Object::Task(task), .. }
                | Event::Removed(Object::Task(task)) => self.follow_reserve(task),
                Event::Updated { old: Object::Node(old), new: Object::Node(new) }
                    if data_path_addr(old) != data_path_addr(new)
                        || old.may_run_tasks() != new.may_run_tasks()
                        || old.status.host_stops != new.status.host_stops =>
                {
                    keys.extend(view.tasks_on_node(&new.id).flat_map(|task| task_keys(task)));
                    services.extend(view.tasks_on_node(&new.id).filter_map(|task| task.service()));
                }
                Event::Updated { old: Object::Service(old), new: Object::Service(new) }
                    if old.endpoint.ports != new.endpoint.ports
                        || new.spec.is_routed()
                            && old.meta.spec_version != new.meta.spec_version =>
                {
                    keys.extend(view.tasks_of_service(&new.id).flat_map(|task| task_keys(task)));
                }
                Event::Removed(Object::Network(network)) => {
                    self.tables.remove(&network.id);
                    changed.insert(network.id);
                }
                Event::Created(Object::Network(network))
                | Event::Updated { new: Object::Network(network), .. } => {
                    // The network itself is only sent as part of a full update.
                    self.add(network.id, batch.index);
                    changed.insert(network.id);
                }
                _ => {}
            }
        }
        let reserves = services.iter().filter_map(|service| self.reserves.get(service)).flatten();
        keys.extend(reserves.filter_map(|task| view.task(task)).flat_map(|task| task_keys(task)));
        for (network, key) in keys {
            if self.refresh(view, network, key, batch.index) {
                changed.insert(network);
            }
        }
        changed
    }

    /// The changes of a network after `version`. Returns the complete network if `version` is
    /// `None` or too old, and `None` if the node is up to date or the network does not exist.
    pub(crate) fn since(
        &self,
        view: &Snapshot,
        id: NetworkId,
        version: Option<u64>,
    ) -> Option<v1::NetworkUpdate> {
        let table = self.tables.get(&id)?;
        let network = view.network(&id)?;
        let known = version.filter(|version| *version >= table.floor);
        match known {
            Some(version) if version >= table.version => None,
            Some(version) => Some(table.changes_after(id, version)),
            None => Some(table.full(view, network)),
        }
    }

    fn follow_reserve(&mut self, task: &Task) {
        let Some(service) = task.service() else { return };
        if task.status.state == TaskState::Running && (!task.wanted() || task.status.unhealthy) {
            self.reserves.entry(service).or_default().insert(task.id);
        } else if let Some(reserves) = self.reserves.get_mut(&service)
            && reserves.remove(&task.id)
            && reserves.is_empty()
        {
            self.reserves.remove(&service);
        }
    }

    fn add(&mut self, id: NetworkId, version: u64) {
        let table = self.tables.entry(id).or_insert_with(|| Table {
            version,
            floor: version,
            endpoints: BTreeMap::new(),
            services: BTreeMap::new(),
            changes: VecDeque::new(),
        });
        (table.version, table.floor) = (version, version);
        table.changes.clear();
    }

    /// Updates one part from the state. Returns true if it differed.
    fn refresh(&mut self, view: &Snapshot, id: NetworkId, key: Key, version: u64) -> bool {
        let Some(table) = self.tables.get_mut(&id) else { return false };
        let differs = match key {
            Key::Endpoint(address) => {
                replace(&mut table.endpoints, address, endpoint(view, id, address))
            }
            Key::Service(service) => {
                let new = view.service(&service).and_then(|it| network_service(id, it));
                replace(&mut table.services, service, new)
            }
        };
        if differs {
            table.version = version;
            table.changes.push_back((version, key));
            if table.changes.len() > MAX_CHANGES
                && let Some((dropped, _)) = table.changes.pop_front()
            {
                table.floor = dropped;
            }
        }
        differs
    }
}

impl Table {
    fn full(&self, view: &Snapshot, network: &Network) -> v1::NetworkUpdate {
        let port = view.cluster().map(|cluster| match network.spec.is_encrypted() {
            true => cluster.encrypted_data_path_port(),
            false => cluster.data_path_port,
        });
        v1::NetworkUpdate {
            id: field::put_id(network.id),
            since: 0,
            version: self.version,
            network: Some(network.into()),
            endpoints: self.endpoints.values().cloned().collect(),
            services: self.services.values().cloned().collect(),
            data_path_port: port.unwrap_or_default().into(),
            ..v1::NetworkUpdate::default()
        }
    }

    fn changes_after(&self, id: NetworkId, since: u64) -> v1::NetworkUpdate {
        let newer = self.changes.iter().rev().take_while(|(version, _)| *version > since);
        let keys: BTreeSet<Key> = newer.map(|(_, key)| *key).collect();
        let mut update = v1::NetworkUpdate {
            id: field::put_id(id),
            since,
            version: self.version,
            ..v1::NetworkUpdate::default()
        };
        for key in keys {
            match key {
                Key::Endpoint(address) => match self.endpoints.get(&address) {
                    Some(endpoint) => update.endpoints.push(endpoint.clone()),
                    None => update.endpoints_removed.push(address.to_string()),
                },
                Key::Service(service) => match self.services.get(&service) {
                    Some(service) => update.services.push(service.clone()),
                    None => update.services_removed.push(field::put_id(service)),
                },
            }
        }
        update
    }
}

/// The networks that were sent on one stream of assignments.
#[derive(Debug, Default)]
pub(crate) struct SentNetworks {
    versions: BTreeMap<NetworkId, u64>,
    /// Generations of the node's keys.
    keys: Vec<u64>,
}

/// Network changes in a message.
#[derive(Debug, Default, PartialEq)]
pub struct NetworkChanges {
    /// All keys of encrypted networks, if they differ from those of the node.
    pub keys: Option<v1::NetworkKeys>,
    /// The configuration of the node's proxy, if it differs from that of the node.
    pub proxy: Option<v1::ProxyUpdate>,
    /// Applied before the tasks, which need them.
    pub updates: Vec<v1::NetworkUpdate>,
    /// Applied after the tasks, which may still use them.
    pub removed: Vec<NetworkId>,
}

impl NetworkChanges {
    /// True without any change.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_none()
            && self.proxy.is_none()
            && self.updates.is_empty()
            && self.removed.is_empty()
    }
}

impl SentNetworks {
    /// The changes that bring the node up to date with the tables, for the networks that it needs.
    pub(crate) fn next(
        &mut self,
        tables: &NetworkTables,
        view: &Snapshot,
        node: NodeId,
        needed: &BTreeSet<NetworkId>,
    ) -> NetworkChanges {
        let removed = self.versions.keys().filter(|id| !needed.contains(id)).copied().collect();
        self.versions.retain(|id, _| needed.contains(id));
        let mut updates = Vec::new();
        for id in needed {
            let Some(mut update) = tables.since(view, *id, self.versions.get(id).copied()) else {
                continue;
            };
            let own =
                view.node(&node).and_then(|it| it.attachments.iter().find(|it| it.network == *id));
            update.own_address = own.map(|it| it.address.ip().to_string()).unwrap_or_default();
            self.versions.insert(*id, update.version);
            updates.push(update);
        }
        NetworkChanges { keys: self.keys(view, needed), proxy: None, updates, removed }
    }

    /// The keys of encrypted networks, if the node needs them and does not have them.
    fn keys(&mut self, view: &Snapshot, needed: &BTreeSet<NetworkId>) -> Option<v1::NetworkKeys> {
        let is_encrypted =
            |id: &NetworkId| view.network(id).is_some_and(|network| network.spec.is_encrypted());
        let keys = match view.cluster() {
            Some(cluster) if needed.iter().any(is_encrypted) => &cluster.data_path_keys[..],
            _ => &[],
        };
        let generations: Vec<u64> = keys.iter().map(|key| key.generation).collect();
        if self.keys == generations {
            return None;
        }
        self.keys = generations;
        Some(v1::NetworkKeys { keys: keys.iter().map(Into::into).collect() })
    }
}

/// The networks that a node needs: those of its tasks, and the ingress network once the node has an
/// address on it.
pub(crate) fn needed(view: &Snapshot, node: NodeId) -> BTreeSet<NetworkId> {
    let own = view.node(&node).into_iter().flat_map(|node| &node.attachments);
    let tasks = view.tasks_on_node(&node).filter(|task| task.may_run());
    let theirs = tasks.flat_map(|task| task.networks.iter().map(|it| it.network));
    own.map(|it| it.network).chain(theirs).collect()
}

/// Writes or removes a value. Returns true if that changed it.
fn replace<K: Ord, V: PartialEq>(map: &mut BTreeMap<K, V>, key: K, new: Option<V>) -> bool {
    if map.get(&key) == new.as_ref() {
        return false;
    }
    match new {
        Some(new) => _ = map.insert(key, new),
        None => _ = map.remove(&key),
    }
    true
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

/// The container or node with an address, as other nodes need it; `None` if the address is unused.
fn endpoint(view: &Snapshot, network: NetworkId, address: IpAddr) -> Option<v1::NetworkEndpoint> {
    let endpoint = match view.address_holder(network, address)? {
        ObjectId::Task(task) => task_endpoint(view, view.task(&task)?, network, address)?,
        ObjectId::Node(node) => v1::NetworkEndpoint {
            address: address.to_string(),
            node_addr: data_path_addr(view.node(&node)?),
            ..v1::NetworkEndpoint::default()
        },
        _ => return None,
    };
    // A node has no address before its first session.
    (!endpoint.node_addr.is_empty()).then_some(endpoint)
}

/// The host name of the task's container. Programs announce it to other members of their cluster.
fn host_name(task: &Task, node: &Node) -> Option<String> {
    let wanted = &task.spec().container()?.hostname;
    if wanted.is_empty() {
        return Some(task.id.short_hex());
    }
    let description = &node.description;
    let placeholders = Placeholders {
        node_hostname: description.hostname.clone(),
        node_os: description.platform.os.clone(),
        node_architecture: description.platform.architecture.clone(),
        ..Placeholders::of(task)
    };
    placeholders.fill(wanted).ok()
}

fn task_endpoint(
    view: &Snapshot,
    task: &Task,
    network: NetworkId,
    address: IpAddr,
) -> Option<v1::NetworkEndpoint> {
    let node = view.node(&task.node?)?;
    // Once the endpoint is removed, other nodes reset their connections to the task.
    if !task.may_run() || !node.may_run_tasks() {
        return None;
    }
    let mut names = vec![task.name()];
    names.extend(host_name(task, node));
    if task.service().is_none() {
        let aliases = task.networks.iter().filter(|it| it.network == network);
        names.extend(aliases.flat_map(|it| it.aliases.iter().cloned()));
    }
    let ports = if view.ingress().is_some_and(|it| it.id == network) {
        mesh_ports(view, task)
    } else if view.proxy_network().is_some_and(|it| it.id == network) {
        Vec::from_iter(super::proxy::port(view, task))
    } else {
        Vec::new()
    };
    let state = task.status.state;
    let may_serve = || task.wanted() || task.desired == TaskState::Shutdown && is_last(view, task);
    let is_led_to = !task.status.unready && !node.status.host_stops && may_serve();
    let runs = is_led_to && state == TaskState::Running;
    let own = task.networks.iter().filter(|it| it.network == network);
    let ipv6 = own.flat_map(|it| &it.addresses).find(|it| it.is_ipv6());
    Some(v1::NetworkEndpoint {
        address: address.to_string(),
        ipv6_address: ipv6.map(|it| it.ip().to_string()).unwrap_or_default(),
        node_addr: data_path_addr(node),
        task: field::put_id(task.id),
        service: task.service().map(field::put_id).unwrap_or_default(),
        names,
        serving: runs && (!task.status.unhealthy || is_last(view, task)),
        running: is_led_to && matches!(state, TaskState::Starting | TaskState::Running),
        awaits_health: task.template.keeps_unhealthy() && !task.status.is_healthy(),
        stack: task.template.service_annotations.stack().to_owned(),
        ports,
    })
}

fn is_serving(task: &Task) -> bool {
    task.wanted() && task.status.is_healthy()
}

/// Whether the service of a stopping or unhealthy task has no healthy task. In that case the task keeps
/// receiving requests. Checks at most [`MAX_TASKS`] tasks.
fn is_last(view: &Snapshot, task: &Task) -> bool {
    let Some(service) = task.service() else { return false };
    let is_there = |other: &Task| {
        let node = other.node.and_then(|node| view.node(&node));
        node.is_some_and(|node| node.may_run_tasks() && !node.status.host_stops)
    };
    let mut others = view.tasks_of_service(&service).take(MAX_TASKS);
    !others.any(|other| is_serving(other) && is_there(other))
}

/// The published ports of its service that lead to a task.
fn mesh_ports(view: &Snapshot, task: &Task) -> Vec<v1::PortConfig> {
    let service = task.service().and_then(|id| view.service(&id));
    let published = service.map(|service| service.endpoint.ports.as_slice()).unwrap_or_default();
    known_ports(&task.template.endpoint.ports, published).iter().map(Into::into).collect()
}

/// The ports with which a task was created, as far as the service still publishes them. So an older
/// task keeps its target port during an update, and gets no connections for a port that it does not
/// know.
fn known_ports(own: &[PortConfig], published: &[PortConfig]) -> Vec<PortConfig> {
    let own = own.iter().filter(|own| own.mode == PublishMode::Ingress);
    let known = own.filter_map(|own| {
        let mut ports = published.iter().filter(|port| port.protocol == own.protocol);
        let port = ports.find(|port| match own.published {
            0 => port.target == own.target,
            number => port.published == number,
        })?;
        Some(PortConfig { published: port.published, ..own.clone() })
    });
    known.collect()
}

/// The address to which other nodes send VXLAN packets.
fn data_path_addr(node: &Node) -> String {
    let own = node.description.data_path_addr.map(|addr| addr.to_string());
    own.unwrap_or_else(|| node.status.addr.clone())
}

/// The service's entry on a network; `None` if the service is not attached to it.
fn network_service(id: NetworkId, service: &Service) -> Option<v1::NetworkService> {
    let mut attachments = service.spec.task.networks.iter();
    let attachment = attachments.find(|it| it.target == NetworkTarget::Network(id))?;
    let virtual_ip = |is_ipv6: bool| {
        let mut all = service.endpoint.virtual_ips.iter();
        let found = all.find(|vip| vip.network == id && vip.address.is_ipv6() == is_ipv6);
        found.map(|vip| vip.address.ip().to_string()).unwrap_or_default()
    };
    Some(v1::NetworkService {
        id: field::put_id(service.id),
        name: service.spec.annotations.name.clone(),
        virtual_ip: virtual_ip(false),
        virtual_ipv6: virtual_ip(true),
        aliases: attachment.aliases.clone(),
        stack: match service.spec.annotations.labels.get(swarm_types::defaults::SHARED_NAMES_LABEL)
        {
            Some(is_shared) if is_shared == "true" => String::new(),
            _ => service.spec.annotations.stack().to_owned(),
        },
    })
}

#[cfg(test)]
mod tests;
