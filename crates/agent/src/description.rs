//! Describes this node to the managers.

use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::thread;

use swarm_crypto::tls::Credentials;
use swarm_net::Net;
use swarm_runtime::{JOURNAL, Runtime};
use swarm_types::fault::{HostFault, Output};
use swarm_types::host::total_memory;
use swarm_types::object::host_facts::{DiskUse, HostFacts, NEARLY_FULL_PERCENT};
use swarm_types::object::node::{NodeDescription, Plugin, TlsInfo};
use swarm_types::spec::task::Platform;
use swarm_types::{Timestamp, log};
use tokio::sync::watch;

use crate::executor::template::NodeFacts;
use crate::network::held_ports::HeldPorts;
use crate::standalone::Standalone;

/// Drivers of networks and volumes, as (type, name).
const PLUGINS: &[(&str, &str)] = &[
    ("Network", "bridge"),
    ("Network", "host"),
    ("Network", "macvlan"),
    ("Network", "overlay"),
    ("Volume", "local"),
];

/// Stands for the internet in a route lookup. No network has this dummy address (RFC 7600).
const INTERNET: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 0, 8));

/// Properties that stay constant while the daemon runs. [`describe`] reads the remaining ones from
/// the host for each session.
#[derive(Clone, Debug, Default)]
pub(crate) struct Identity {
    /// Replaces the host's name if not empty.
    pub(crate) hostname: String,
    pub(crate) engine_version: String,
    pub(crate) labels: BTreeMap<String, String>,
    /// Address for container traffic from other nodes, if the node has networks.
    pub(crate) data_path_addr: Option<IpAddr>,
    /// Port for calls of other nodes; 0 for none.
    pub(crate) peer_port: u16,
    /// Reports problems on the host, such as a closed port; `None` without networks.
    pub(crate) net: Option<Net>,
    pub(crate) held_ports: HeldPorts,
    /// Reports full disks and CDI devices.
    pub(crate) runtime: Option<Runtime>,
    /// Reports plain containers that crash.
    pub(crate) containers: Option<Arc<dyn Standalone>>,
    /// A warning about images that fill the disk.
    pub(crate) image_warning: Option<watch::Receiver<Option<HostFault>>>,
    /// Has the node's present certificate.
    pub(crate) credentials: Option<Credentials>,
}

/// Describes this node for `manager`. Fields that cannot be read stay empty.
pub(crate) fn describe(
    identity: &Identity,
    tls: TlsInfo,
    manager: Option<&str>,
) -> NodeDescription {
    let uname = rustix::system::uname();
    let word = |text: &std::ffi::CStr| text.to_string_lossy().into_owned();
    let hostname = match &identity.hostname {
        given if !given.is_empty() => given.clone(),
        _ => word(uname.nodename()),
    };
    let architecture = word(uname.machine());
    let cdi = identity.runtime.as_ref().map(Runtime::cdi_devices).unwrap_or_default();
    NodeDescription {
        hostname,
        platform: Platform { architecture, os: "linux".to_owned() },
        nano_cpus: nano_cpus(),
        memory_bytes: memory_bytes(),
        engine_version: identity.engine_version.clone(),
        level: swarm_types::known_level(),
        engine_labels: identity.labels.clone(),
        plugins: plugins(identity),
        tls,
        data_path_addr: identity.data_path_addr,
        underlay_mtu: underlay_mtu(identity, manager).unwrap_or_default(),
        outbound_addr: identity.net.as_ref().and_then(|_| swarm_net::source_to(INTERNET)),
        warnings: [warnings(identity), cdi.warnings].concat(),
        generic: swarm_types::cdi::resources(&cdi.devices),
        devices: cdi.devices,
        host: host_facts(identity),
        peer_port: identity.peer_port,
    }
}

fn host_facts(identity: &Identity) -> HostFacts {
    let disks = identity.runtime.iter().flat_map(Runtime::disks).map(|(dir, space)| DiskUse {
        dir: dir.display().to_string(),
        percent_used: u32::try_from(space.percent_used()).unwrap_or(100),
    });
    // A node renews its certificate before four fifths of its life are over.
    let certificate = identity.credentials.as_ref().and_then(Credentials::certificate);
    let is_renewal_overdue = certificate.is_some_and(|it| {
        it.not_after.since(Timestamp::now()) < it.not_after.since(it.signed_at()) / 10
    });
    let memory = identity.runtime.as_ref().map(Runtime::memory_report).unwrap_or_default();
    HostFacts {
        has_memory_pressure: memory.has_pressure,
        free_memory_bytes: memory.free_bytes,
        oom_kills: memory.oom_kills,
        crashing_containers: identity.containers.iter().flat_map(|it| it.crashing()).collect(),
        nearly_full_disks: disks.filter(|it| it.percent_used >= NEARLY_FULL_PERCENT).collect(),
        certificate_expires_at: certificate.map(|it| it.not_after),
        is_renewal_overdue,
        ..identity.held_ports.add_to(identity.net.as_ref().map(Net::facts).unwrap_or_default())
    }
}

/// Also reports the load balancer of published ports, and the log driver `journald` if the host has a
/// journal.
fn plugins(identity: &Identity) -> Vec<Plugin> {
    let mesh = identity.net.as_ref().map(|net| ("RoutingMesh", net.balancer().as_str()));
    let logs =
        log::drivers().into_iter().filter(|it| *it != "journald" || Path::new(JOURNAL).exists());
    let all = logs.map(|name| ("Log", name)).chain(PLUGINS.iter().copied()).chain(mesh);
    all.map(|(kind, name)| plugin(kind, name)).collect()
}

fn warnings(identity: &Identity) -> Vec<HostFault> {
    let mut warnings = identity.net.as_ref().map(Net::warnings).unwrap_or_default();
    warnings.extend(identity.runtime.iter().flat_map(Runtime::disk_warnings));
    warnings.extend(identity.image_warning.as_ref().and_then(|it| it.borrow().clone()));
    warnings.extend(failed_parts());
    warnings
}

/// A fault for each part of this daemon that has failed, and is not well yet.
pub fn failed_parts() -> impl Iterator<Item = HostFault> {
    let failures = swarm_supervisor::failures().into_iter();
    failures.map(|it| HostFault::PartFailed { part: it.part.to_owned(), output: Output(it.why) })
}

fn plugin(kind: &str, name: &str) -> Plugin {
    Plugin { kind: kind.to_owned(), name: name.to_owned() }
}

/// MTU of the interface for container traffic. `None` without networks, or if no interface has the
/// address, as behind address translation. Without a configured address, the interface that leads
/// to the manager counts.
fn underlay_mtu(identity: &Identity, manager: Option<&str>) -> Option<u32> {
    identity.net.as_ref()?;
    let towards = || {
        let manager: SocketAddr = manager?.parse().ok()?;
        swarm_net::source_to(manager.ip())
    };
    swarm_net::underlay_mtu(identity.data_path_addr.or_else(towards)?).ok().flatten()
}

/// Properties that the configuration of a container depends on.
pub(crate) fn facts(description: &NodeDescription) -> NodeFacts {
    NodeFacts {
        hostname: description.hostname.clone(),
        architecture: description.platform.architecture.clone(),
        os: description.platform.os.clone(),
        memory_bytes: description.memory_bytes,
    }
}

/// Differs after every boot of the machine.
#[must_use]
pub fn boot_id() -> String {
    let text = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    text.trim().to_owned()
}

fn nano_cpus() -> i64 {
    let cpus = thread::available_parallelism().map_or(1, usize::from);
    i64::try_from(cpus).unwrap_or(1).saturating_mul(1_000_000_000)
}

pub(crate) fn memory_bytes() -> i64 {
    let meminfo = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    i64::try_from(total_memory(&meminfo)).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn description_has_node_identity_and_resources() {
        let labels = BTreeMap::from([("disk".to_owned(), "ssd".to_owned())]);
        let identity =
            Identity { hostname: "n1".to_owned(), labels: labels.clone(), ..Identity::default() };

        let description = describe(&identity, TlsInfo::default(), None);

        assert_eq!((&*description.hostname, description.engine_labels), ("n1", labels));
        assert!(!describe(&Identity::default(), TlsInfo::default(), None).hostname.is_empty());
        assert!(description.nano_cpus > 0 && description.memory_bytes > 0);
        assert!(!description.platform.architecture.is_empty());
        assert!(description.plugins.contains(&plugin("Network", "overlay")));
        assert!(!boot_id().is_empty());
    }
}
