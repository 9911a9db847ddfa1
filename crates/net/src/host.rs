//! The network and the leases of one host. All methods block the calling thread. [`crate::Net`]
//! calls them on threads of its own and coordinates them.

mod removal;

use std::collections::BTreeSet;
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use swarm_types::fault::HostFault;

use ipnetwork::Ipv4Network;
use tracing::{info, warn};

pub(crate) use self::removal::purge;
use self::removal::{clear, leave_external, remove_networks, strays};
use crate::apply::{Scope, apply};
use crate::attach::{AttachRequest, Attached, Mode, Options};
use crate::cluster::{ClusterNetwork, FIRST_LOCAL, MeshPort, NetworkAttachment};
use crate::diff::{self, DesiredHost, DesiredTask, Ending};
use crate::encryption::Encryption;
use crate::error::NetError;
use crate::host_port::HostPort;
use crate::lease::{Ipam, Lease};
use crate::listening_ports::ListeningPorts;
use crate::mesh::Balancer;
use crate::netlink::route;
use crate::networks::state::Networks;
use crate::observe::{self, Kernel};
use crate::retired::Retired;
use crate::{
    datagrams, firewall, hairpin, host_settings, ipv6, names, netns, ports, reset, ruleset, subnet,
};

#[derive(Debug)]
pub(crate) struct HostNetwork {
    bridge: String,
    /// Directory of the files that outlive the daemon.
    pub(crate) state: PathBuf,
    /// Where namespace files are.
    pub(crate) namespaces: PathBuf,
    pub(crate) gateway: Ipv4Network,
    pub(crate) manager_port: AtomicU16,
    /// As [`Options::is_isolated`].
    pub(crate) is_isolated: AtomicBool,
    /// Whether the chain `DOCKER-USER` has rules.
    pub(crate) has_user_rules: AtomicBool,
    /// Why the last change of the hairpin ports failed. It is locked during a change.
    pub(crate) hairpin: Mutex<Option<HostFault>>,
    pub(crate) balancer: Balancer,
    leases: Mutex<Ipam>,
    pub(crate) networks: Networks,
    pub(crate) encryption: Encryption,
    /// Ids of tasks whose links are being removed.
    leaving: Mutex<BTreeSet<String>>,
    retired: Retired,
    /// Idle kernel sockets for reuse.
    kernels: Mutex<Vec<Kernel>>,
    pub(crate) listening: Mutex<ListeningPorts>,
    /// MTU between this host and other nodes; 0 if it is unknown.
    pub(crate) underlay_mtu: AtomicU32,
    /// The last [`crate::small_uplink_mtu`]; 0 for none.
    pub(crate) uplink_mtu: AtomicU32,
    /// Threads may keep running after their [`crate::Net`] is dropped. A purge waits for this lock, because
    /// those threads would recreate what it removes.
    _in_use: File,
}

impl HostNetwork {
    /// Adopts the existing objects, and creates any missing ones that all tasks share.
    pub(crate) fn open(options: &Options) -> Result<Self, NetError> {
        let namespaces = namespaces(options);
        netns::prepare(&namespaces)?;
        let in_use = netns::mark_in_use(&namespaces)?;
        let state = state(options);
        let mut kernel = Kernel::open()?;
        let routes = routes(&mut kernel)?;
        let own = index(&mut kernel, &options.bridge)?;
        let subnet = subnet::settle(&state, options.subnet, &routes, own)?;
        if subnet != options.subnet {
            info!(preferred = %options.subnet, %subnet, "the gateway bridge has another subnet");
        }
        host_settings::remember(&state)?;
        let mut leases = Ipam::open(&state, subnet)?;
        leases.free_ports(|id| {
            let file = namespaces.join(names::netns(id));
            // If the namespace cannot be read, assume that it exists, so that its port is not given
            // to another task.
            netns::find(&file).map_or(true, |found| found.is_some())
        });
        let gateway = Ipv4Network::new(leases.gateway(), subnet.prefix()).unwrap_or(subnet);
        let bridge = options.bridge.clone();
        let leases = Mutex::new(leases);
        let kernels = Mutex::new(vec![kernel]);
        let networks = Networks::default();
        let leaving = Mutex::default();
        let manager_port = AtomicU16::new(options.manager_port);
        let balancer = Balancer::choose(options.mesh, &namespaces.join(names::ingress()))?;
        let host = Self {
            bridge,
            state,
            namespaces,
            gateway,
            manager_port,
            is_isolated: AtomicBool::new(options.is_isolated),
            has_user_rules: AtomicBool::new(false),
            hairpin: Mutex::default(),
            balancer,
            leases,
            networks,
            encryption: Encryption::default(),
            leaving,
            retired: Retired::default(),
            kernels,
            listening: Mutex::default(),
            underlay_mtu: AtomicU32::new(0),
            uplink_mtu: AtomicU32::new(0),
            _in_use: in_use,
        };
        host.call_user_chain()?;
        host.repair()?;
        host.read_uplinks()?;
        // The settings of conntrack may exist only now: the first rule loads its module.
        host_settings::enlarge_tables(&host.state)?;
        Ok(host)
    }

    pub(crate) fn leases(&self) -> MutexGuard<'_, Ipam> {
        self.leases.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls `work` with sockets of the host's namespace. The sockets are reused.
    pub(crate) fn with<T>(
        &self,
        work: impl FnOnce(&mut Kernel) -> Result<T, NetError>,
    ) -> Result<T, NetError> {
        let resting = || self.kernels.lock().unwrap_or_else(PoisonError::into_inner);
        let found = resting().pop();
        let mut kernel = found.map_or_else(Kernel::open, Ok)?;
        // After an error, drop the sockets, because a late answer may still arrive on them.
        let done = work(&mut kernel)?;
        kernel.inside = None;
        resting().push(kernel);
        Ok(done)
    }

    pub(crate) fn bridge(&self) -> &str {
        &self.bridge
    }

    pub(crate) fn subnet(&self) -> Ipv4Network {
        self.leases().subnet()
    }

    /// Restores the objects that all tasks share.
    pub(crate) fn repair(&self) -> Result<(), NetError> {
        let repaired = self.with(|kernel| self.repair_with(kernel));
        self.sync_hairpin();
        // This comes last, so that the kernel removes their links in one batch.
        self.retired.release(&self.namespaces);
        repaired
    }

    fn repair_with(&self, kernel: &mut Kernel) -> Result<(), NetError> {
        // After a flush of all tables, restore the isolation before outbound access.
        self.sync_isolation(kernel)?;
        // The leases do not tell whether tasks use IPv6 before the networks have arrived.
        let has_ipv6 = self.bridge_has_ipv6(kernel)?;
        let settings = diff::settings(&self.bridge).into_iter().map(|(name, _)| name);
        let settings = settings.filter(|name| !(has_ipv6 && name.ends_with("disable_ipv6")));
        let seen = observe::host(kernel, &self.bridge, settings)?;
        let ops = {
            let leases = self.leases();
            let subnet = leases.subnet();
            let leases = leases.all();
            let desired =
                DesiredHost { bridge: &self.bridge, subnet, gateway: self.gateway, leases };
            diff::host(&desired, &seen)
        };
        if !ops.is_empty() {
            info!(bridge = self.bridge, steps = ops.len(), "repair the gateway network");
        }
        let scope = self.scope("", Path::new(""), "");
        apply(kernel, scope, &diff::abandoned(&seen, &self.retired.links()))?;
        // A broken port concerns one task. It must not stop the daemon, or the repair of the others.
        for steps in ops.chunk_by(|a, b| a.port() == b.port()) {
            match apply(kernel, scope, steps) {
                Err(error) if steps.iter().all(|op| op.port().is_some()) => {
                    warn!(?error, "cannot repair the link of a container");
                }
                result => result?,
            }
        }
        if ops.is_empty() {
            return Ok(());
        }
        let receivers = datagrams::receivers(self.leases().all().values());
        datagrams::redirect(kernel, &receivers)
    }

    /// A new route of this host that overlaps the bridge's subnet.
    pub(crate) fn clash(&self) -> Result<Option<Ipv4Network>, NetError> {
        self.with(|kernel| {
            let routes = routes(kernel)?;
            Ok(subnet::clash(self.subnet(), &routes, index(kernel, &self.bridge)?))
        })
    }

    /// Published ports on which a process of this host listens, or that a container publishes too.
    pub(crate) fn shadowed(&self) -> BTreeSet<MeshPort> {
        let mut ports = self.networks.published();
        // Clients use ports of this range for a moment. They do not conflict.
        let clients = ports::DYNAMIC_PORT_START..=ports::DYNAMIC_PORT_END;
        let leases = self.leases();
        let held = leases.all().values().flat_map(|lease| &lease.ports);
        let held: BTreeSet<_> = held.map(|port| (port.protocol, port.published)).collect();
        drop(leases);
        ports.retain(|port| {
            let at = SocketAddr::from((Ipv4Addr::UNSPECIFIED, port.published));
            held.contains(&(port.protocol, port.published))
                || !clients.contains(&port.published) && !ports::is_free(port.protocol, at)
        });
        ports
    }

    /// Firewall chains of this host that block traffic between tasks and other hosts.
    pub(crate) fn closed(&self) -> Result<Vec<HostFault>, NetError> {
        let failed = |source| NetError::kernel("list other tables' chains", source);
        self.with(|kernel| firewall::closed(&mut kernel.nft, &self.bridge).map_err(failed))
    }

    pub(crate) fn create_namespace(&self, id: &str) -> Result<(), NetError> {
        let netns = self.namespaces.join(names::netns(id));
        if netns::find(&netns).map_err(|source| NetError::file("open", &netns, source))?.is_some() {
            return Ok(());
        }
        self.with(|kernel| apply(kernel, self.scope(id, &netns, ""), &[diff::Op::MakeNetns]))
    }

    pub(crate) fn attach(&self, id: &str, request: &AttachRequest) -> Result<Attached, NetError> {
        let networks = self.networks.resolve(&request.networks)?;
        let netns = self.namespaces.join(names::netns(id));
        let request = self.external_request(id, &netns, request)?;
        let request = gateway_or_none(&request, &networks)?;
        ipv6::check(&request, &networks)?;
        self.unlink_task(id, &self.left(id, &request.networks), None)?;
        self.trim_retired();
        let before = self.leases().get(id).cloned();
        let lease = self.lease(id, &request, ipv6::lead_out(&networks))?;
        self.sync_isolation_of(&lease)?;
        self.sync_ipv6_if_used(before.iter().chain([&lease]))?;
        let before = before.as_ref().map(ruleset::elements).unwrap_or_default();
        let elements = ruleset::elements(&lease);
        let dropped: Vec<_> =
            before.into_iter().filter(|(key, _)| !elements.iter().any(|(k, _)| k == key)).collect();
        let inside = lease.link(networks.len());
        let keys = elements.iter().chain(&dropped).map(|(key, _)| key.clone());
        let uplink = Some(self.uplink_mtu.load(Ordering::Relaxed)).filter(|mtu| *mtu > 0);
        let mtu = networks.iter().map(|network| network.mtu).chain(uplink).min();
        let task = DesiredTask { id, lease: &lease, gateway: self.gateway, mtu, dropped: &dropped };
        let way_out = crate::macvlan::way_out(&networks);
        let links: Vec<_> =
            networks.into_iter().zip(lease.networks.iter().map(|one| one.address)).collect();
        self.with(|kernel| {
            let mut seen = observe::task(kernel, id, &netns, &inside, &self.bridge, keys)?;
            let scope = self.scope(id, &netns, &inside);
            if !links.is_empty() {
                // Create the links of cluster networks first: programs that use a host's first link
                // should find a cluster network.
                apply(kernel, scope, &diff::namespace(&seen))?;
                seen.netns = true;
                seen.loopback_up = true;
                self.link_task(kernel, id, &lease, &links)?;
            }
            apply(kernel, scope, &diff::task(&task, &seen))?;
            if links.is_empty() {
                let failed = |source| NetError::kernel(format!("set up IPv6 of {id}"), source);
                ipv6::sync_task(&kernel.route, id, &lease, &[], self.gateway).map_err(failed)?;
            }
            crate::macvlan::route_task(kernel, &lease, way_out)?;
            datagrams::redirect(kernel, &datagrams::receivers([&lease]))
        })?;
        if !lease.ports.is_empty() && hairpin::is_needed() {
            self.sync_hairpin();
        }
        if !links.is_empty() {
            self.networks.distrust(id);
            self.sync_task(id, &lease)?;
        }
        let first = match links.first() {
            Some((network, address)) if !network.is_implicit() && !request.mode.is_bridge() => {
                Some(IpAddr::V4(*address))
            }
            _ => None,
        };
        Ok(self.attached(netns, first, lease))
    }

    /// Leases the address and the ports of a request. `has_ipv6` is true on a network with IPv6.
    fn lease(&self, id: &str, request: &AttachRequest, has_ipv6: bool) -> Result<Lease, NetError> {
        let mesh = if request.avoids_mesh { self.networks.published() } else { BTreeSet::new() };
        let is_in_mesh = |protocol: &str, port| {
            mesh.iter().any(|it| (it.protocol.as_str(), it.published) == (protocol, port))
        };
        let leased = self.leases().lease(id, request, |protocol, at| {
            let is_unused =
                at.is_ipv6() && !has_ipv6 && request.ports.iter().all(HostPort::takes_ipv4);
            !is_in_mesh(protocol.as_str(), at.port()) && (is_unused || ports::is_free(protocol, at))
        });
        leased.map_err(|error| match error {
            NetError::PortTaken { protocol, port, .. } if is_in_mesh(protocol, port) => {
                NetError::PortTaken { protocol, port, owner: "a service".to_owned() }
            }
            other => other,
        })
    }

    /// The networks that a task is on and no longer asks for. The names of its other links depend on
    /// their number.
    fn left(&self, id: &str, wanted: &[NetworkAttachment]) -> Vec<NetworkAttachment> {
        let leases = self.leases();
        let networks = leases.get(id).into_iter().flat_map(|lease| &lease.networks);
        networks.filter(|one| !wanted.contains(one)).cloned().collect()
    }

    fn attached(&self, netns: PathBuf, first: Option<IpAddr>, lease: Lease) -> Attached {
        let gateway = lease.address.map(|_| IpAddr::V4(self.gateway.ip()));
        let address = first.or(lease.address.map(IpAddr::V4));
        let networks = self.networks.resolve(&lease.networks).unwrap_or_default();
        let has_ipv6 = gateway.is_some() && !lease.is_outbound_only && ipv6::lead_out(&networks);
        Attached { netns, address, gateway, has_ipv6, ports: lease.ports }
    }

    /// Whether tasks of this host need the kernel's entries for an address. If another program
    /// removes them, they must be restored.
    pub(crate) fn leads_to(&self, address: Ipv4Addr) -> bool {
        let leaving = self.leaving.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let has = |lease: &Lease| {
            lease.address == Some(address) || lease.networks.iter().any(|it| it.address == address)
        };
        let leases = self.leases();
        let mut staying = leases.all().iter().filter(|(id, _)| !leaving.contains(*id));
        staying.any(|(_, lease)| has(lease)) || self.networks.lead_to(address)
    }

    pub(crate) fn detach(&self, id: &str) -> Result<(), NetError> {
        let leaving = || self.leaving.lock().unwrap_or_else(PoisonError::into_inner);
        leaving().insert(id.to_owned());
        let detached = self.try_detach(id);
        leaving().remove(id);
        detached
    }

    fn try_detach(&self, id: &str) -> Result<(), NetError> {
        self.networks.distrust(id);
        let lease = self.leases().get(id).cloned();
        let networks = lease.as_ref().map(|lease| lease.networks.clone()).unwrap_or_default();
        let netns = self.namespaces.join(names::netns(id));
        let is_external = lease.as_ref().is_some_and(|lease| lease.external.is_some());
        let hold_if = |needed: bool| {
            if needed && !is_external {
                netns::find(&netns).map_err(|source| NetError::file("open", &netns, source))
            } else {
                Ok(None)
            }
        };
        let retired = hold_if(self.is_busy())?;
        let published = hold_if(lease.as_ref().is_some_and(|lease| self.is_published(lease)))?;
        self.unlink_task(id, &networks, retired.as_ref())?;
        if is_external {
            leave_external(&netns)?;
        }
        let ending = if retired.is_some() { Ending::Retire } else { Ending::Delete };
        self.with(|kernel| clear(kernel, &self.bridge, id, &netns, lease.as_ref(), ending))?;
        if let Some(netns) = published {
            self.forget_clients(id, &netns);
        }
        self.leases().release(id)?;
        if let Some(netns) = retired {
            self.retired.push(id, netns);
            self.trim_retired();
        }
        lease.iter().try_for_each(|it| self.sync_isolation_of(it))?;
        self.sync_ipv6_if_used(&lease)?;
        if networks.is_empty() { Ok(()) } else { self.remove_unnamed() }
    }

    /// Whether a task has ports on the host or in the routing mesh.
    fn is_published(&self, lease: &Lease) -> bool {
        let networks = self.networks.resolve(&lease.networks).unwrap_or_default();
        !lease.ports.is_empty() || networks.iter().any(|network| network.ingress)
    }

    /// See [`reset::forget_clients`]. A failure is only logged, because some kernels list no sockets.
    fn forget_clients(&self, id: &str, netns: &File) {
        let failed = |source| NetError::kernel("delete conntrack entries", source);
        let deleted =
            self.with(|kernel| reset::forget_clients(&mut kernel.nft, netns).map_err(failed));
        if let Err(error) = deleted {
            warn!(id, %error, "connections to a stopped task stay tracked until they expire");
        }
    }

    /// Whether this host tracks so many connections that a walk of the table is expensive.
    pub(crate) fn is_busy(&self) -> bool {
        self.retired.is_busy(&self.namespaces)
    }

    fn trim_retired(&self) {
        let tasks = self.leases().all().len();
        self.retired.trim(tasks);
    }

    /// Ids of all namespaces, links and leases, including those left by a crash.
    pub(crate) fn ids(&self) -> Result<BTreeSet<String>, NetError> {
        let mut ids: BTreeSet<String> = self.leases().all().keys().cloned().collect();
        ids.extend(self.with(|kernel| strays(kernel, &self.namespaces))?);
        Ok(ids)
    }

    /// Removes all objects of the cluster from this host. Local networks stay.
    pub(crate) fn leave_cluster(&self) -> Result<(), NetError> {
        self.networks.forget_cluster();
        self.encryption.set_keys(None);
        self.with(|kernel| remove_networks(kernel, &self.namespaces, |vni| vni < FIRST_LOCAL))?;
        self.encryption.set_removed();
        self.sync_ipv6()
    }

    fn scope<'a>(&'a self, id: &'a str, netns: &'a Path, inside: &'a str) -> Scope<'a> {
        Scope { bridge: &self.bridge, id, netns, inside }
    }
}

/// A task with only internal networks gets no default route to the outside. A task on a macvlan network only
/// needs the gateway bridge for published ports.
fn gateway_or_none(
    request: &AttachRequest,
    networks: &[Arc<ClusterNetwork>],
) -> Result<AttachRequest, NetError> {
    let mut users = networks.iter().filter(|network| !network.is_implicit()).peekable();
    let internal = users.peek().is_some() && users.all(|network| network.internal);
    let is_direct = request.ports.is_empty() && crate::macvlan::way_out(networks).is_some();
    if !(internal || is_direct) || request.mode.is_bridge() {
        return Ok(request.clone());
    }
    if !request.ports.is_empty() {
        return Err(NetError::Unsupported(
            "ports published in host mode by a task on internal networks only",
        ));
    }
    Ok(AttachRequest { mode: Mode::None, ..request.clone() })
}

fn namespaces(options: &Options) -> PathBuf {
    options.run_dir.join(netns::DIR)
}

fn state(options: &Options) -> PathBuf {
    options.state_dir.join("net")
}

/// Index of a link. If the link does not exist, an index that no link has.
fn index(kernel: &mut Kernel, link: &str) -> Result<u32, NetError> {
    let found = route::link(&mut kernel.route, link)
        .map_err(|source| NetError::kernel(format!("read the link {link}"), source))?;
    Ok(found.map_or(u32::MAX, |link| link.index))
}

fn routes(kernel: &mut Kernel) -> Result<Vec<route::Route>, NetError> {
    route::routes(&mut kernel.route).map_err(|source| NetError::kernel("list routes", source))
}
