//! The names of one cluster network, indexed for look-ups.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;

use ipnetwork::IpNetwork;

use crate::cluster::{ClusterNetwork, Endpoint};

const LOCALHOST: &str = "localhost";
/// Stands in for the stack of names that every task resolves: full names of services and tasks, and
/// all names that belong to no stack.
const SHARED: &str = "";

/// Addresses of each name, by the stack of their service. Stacks from the same file use the same
/// names. A known name can have no addresses at the moment.
type Names = HashMap<String, BTreeMap<String, Vec<IpAddr>>>;

/// Names and addresses of one network. All names are in lower case.
#[derive(Debug)]
pub(super) struct Zone {
    name: String,
    subnets: Vec<IpNetwork>,
    services: Names,
    /// Names of single containers. A service with the same name has priority.
    containers: Names,
    names: HashMap<IpAddr, String>,
    /// The stack of each task that belongs to one.
    stacks: HashMap<String, String>,
    /// For each task that awaits its health: the names of its service, which lead to its own addresses.
    own: HashMap<String, Names>,
}

/// Result of a look-up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// Addresses of a known name; empty if it has none at the moment.
    Addresses(Vec<IpAddr>),
    /// Name of an address, without a dot at its end.
    Name(String),
    /// The address belongs to one of the networks, but has no name.
    Unnamed,
    /// The name is unknown here. Other servers may know it.
    Unknown,
}

impl Zone {
    /// The networks of the routing mesh and of the proxy have no names: all stacks share them.
    pub(super) fn new(network: &ClusterNetwork) -> Self {
        let ipv6 = network.ipv6_gateway.map(IpNetwork::V6);
        let mut zone = Self {
            name: network.name.to_lowercase(),
            subnets: [IpNetwork::V4(network.subnet)].into_iter().chain(ipv6).collect(),
            services: HashMap::new(),
            containers: HashMap::new(),
            names: HashMap::new(),
            stacks: HashMap::new(),
            own: HashMap::new(),
        };
        if !network.is_implicit() {
            zone.add_services(network);
            zone.add_endpoints(network);
        }
        zone
    }

    /// Without a virtual address, a service's name resolves to its serving tasks. If no task
    /// serves, it resolves to all running ones, so that programs which form a cluster can find each
    /// other. It never resolves to a task that fails its readiness check.
    fn add_services(&mut self, network: &ClusterNetwork) {
        let mut running = tasks(network, |endpoint| endpoint.running);
        let mut serving = tasks(network, |endpoint| endpoint.serving);
        let mut fallbacks = tasks(network, |endpoint| endpoint.running && !endpoint.not_ready);
        for (id, service) in &network.services {
            let running = running.remove(id.as_str()).unwrap_or_default();
            let own = match (service.virtual_ip, serving.remove(id.as_str())) {
                (Some(_), _) => service.virtual_ips(),
                (None, serving) => serving.or(fallbacks.remove(id.as_str())).unwrap_or_default(),
            };
            for (name, stack) in scoped([&service.name], &service.aliases, &service.stack) {
                add(&mut self.services, format!("tasks.{name}"), stack, &running);
                add(&mut self.services, name, stack, &own);
            }
            for address in service.virtual_ips() {
                self.names.insert(address, format!("{}.{}", service.name, network.name));
            }
        }
    }

    fn add_endpoints(&mut self, network: &ClusterNetwork) {
        for (address, endpoint) in &network.endpoints {
            let all = endpoint.addresses(*address);
            let addresses = if endpoint.running { &all[..] } else { &[] };
            for (name, stack) in scoped(endpoint.names.first(), &endpoint.names, &endpoint.stack) {
                add(&mut self.containers, name, stack, addresses);
            }
            let service = endpoint.service.as_ref().and_then(|id| network.services.get(id));
            if endpoint.awaits_health
                && let Some(task) = &endpoint.task
                && let Some(service) = service
            {
                let own = self.own.entry(task.clone()).or_default();
                for (name, stack) in scoped([&service.name], &service.aliases, &service.stack) {
                    add(own, name, stack, &all);
                }
            }
            if let Some(name) = endpoint.names.first() {
                let name = format!("{name}.{}", network.name);
                self.names.extend(all.iter().map(|address| (*address, name.clone())));
            }
            if let Some(task) = &endpoint.task
                && !endpoint.stack.is_empty()
            {
                self.stacks.insert(task.clone(), endpoint.stack.clone());
            }
        }
    }

    /// The addresses of a name for `task`, in a stack or in all stacks for `None`. Returns `None` if
    /// the name is unknown there.
    fn find(&self, task: &str, name: &str, stack: Option<&str>) -> Option<Vec<IpAddr>> {
        self.own.get(task).into_iter().chain([&self.services, &self.containers]).find_map(|names| {
            let stacks = names.get(name)?;
            match stack {
                Some(stack) => stacks.get(stack).cloned(),
                None => Some(stacks.values().flatten().copied().collect()),
            }
        })
    }

    /// `NAME` of `NAME.NETWORK`, if this is the network.
    fn unqualified<'a>(&self, name: &'a str) -> Option<&'a str> {
        name.strip_suffix(&self.name)?.strip_suffix('.')
    }
}

/// Adds addresses to a name in a stack.
fn add(names: &mut Names, name: String, stack: &str, addresses: &[IpAddr]) {
    let stacks = names.entry(name).or_default();
    match stacks.get_mut(stack) {
        Some(known) => known.extend(addresses),
        None => _ = stacks.insert(stack.to_owned(), addresses.to_vec()),
    }
}

/// Addresses of the tasks for which `counts` is true, by service.
fn tasks(network: &ClusterNetwork, counts: fn(&Endpoint) -> bool) -> BTreeMap<&str, Vec<IpAddr>> {
    let mut tasks: BTreeMap<&str, Vec<IpAddr>> = BTreeMap::new();
    for (address, endpoint) in network.endpoints.iter().filter(|(_, endpoint)| counts(endpoint)) {
        if let Some(service) = &endpoint.service {
            tasks.entry(service).or_default().extend(endpoint.addresses(*address));
        }
    }
    tasks
}

/// The names of a service or container, each with the stack whose tasks resolve it. Only the `full`
/// name is unique in the cluster, so only that name is shared.
fn scoped<'a>(
    full: impl IntoIterator<Item = &'a String>,
    short: &[String],
    stack: &'a str,
) -> BTreeSet<(String, &'a str)> {
    let full = full.into_iter().flat_map(|name| [(name, SHARED), (name, stack)]);
    let full = full.map(|(name, stack)| (name.to_lowercase(), stack));
    full.chain(short.iter().map(|name| (name.to_lowercase(), stack))).collect()
}

/// Looks up a name for a task. The name is in lower case and has no final dot.
///
/// If the task's own stack has the name, only that entry counts, even without addresses. A task of a
/// stack never resolves a short name of another stack: its own service with that name may have been
/// removed, or may not exist yet. A task without a stack resolves the short names of all stacks.
///
/// `zones` are the task's networks in its order. The first network with an address answers.
/// If that has no IPv6 address, the first one with such addresses adds them.
pub(super) fn by_name(zones: &[Rc<Zone>], task: &str, name: &str) -> Found {
    if name == LOCALHOST || name.strip_suffix(LOCALHOST).is_some_and(|rest| rest.ends_with('.')) {
        return Found::Addresses(vec![Ipv4Addr::LOCALHOST.into()]);
    }
    let own = zones.iter().find_map(|zone| zone.stacks.get(task)).map(String::as_str);
    for stack in own.map_or([Some(SHARED), None], |own| [Some(own), Some(SHARED)]) {
        let plain = zones.iter().filter_map(|zone| zone.find(task, name, stack));
        let qualified =
            zones.iter().filter_map(|zone| zone.find(task, zone.unqualified(name)?, stack));
        let mut known = plain.chain(qualified).peekable();
        if known.peek().is_some() {
            let mut found = known.find(|addresses| !addresses.is_empty()).unwrap_or_default();
            if !found.iter().any(IpAddr::is_ipv6) {
                let other = known.find(|addresses| addresses.iter().any(IpAddr::is_ipv6));
                found.extend(other.into_iter().flatten().filter(IpAddr::is_ipv6));
            }
            return Found::Addresses(found);
        }
    }
    Found::Unknown
}

/// Looks up the name of an address.
pub(super) fn by_address(zones: &[Rc<Zone>], address: IpAddr) -> Found {
    if address.is_loopback() {
        return Found::Name(LOCALHOST.to_owned());
    }
    if let Some(name) = zones.iter().find_map(|zone| zone.names.get(&address)) {
        return Found::Name(name.clone());
    }
    // No other server knows these addresses, and forwarding would only delay the answer.
    if zones.iter().any(|zone| zone.subnets.iter().any(|subnet| subnet.contains(address))) {
        Found::Unnamed
    } else {
        Found::Unknown
    }
}
