//! Who can reach the published ports of a spec, and which of them a rollback must not open again.

use swarm_state::Snapshot;
use swarm_types::Service;
use swarm_types::fault::{Filter, TaskFault};
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::spec::service::{PortConfig, Protocol, ServiceSpec};

/// The clients of a published port, from few to many.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Loopback,
    OneAddress,
    Everyone,
}

fn reach(port: &PortConfig) -> Reach {
    match port.host_ip {
        Some(address) if address.is_loopback() => Reach::Loopback,
        Some(address) if !address.is_unspecified() => Reach::OneAddress,
        _ => Reach::Everyone,
    }
}

/// Whether two entries publish the same port, inside or outside of the container.
fn is_same_port(one: &PortConfig, other: &PortConfig) -> bool {
    let is_same_outside = one.published != 0 && one.published == other.published;
    one.protocol == other.protocol && (one.target == other.target || is_same_outside)
}

/// Whether the spec is a database's, and publishes the port on all addresses. If the image is unknown, the
/// port's number decides.
fn opens_database(spec: &ServiceSpec, port: &PortConfig) -> bool {
    let guessed = ImageMetadata { ports: vec![port.target], ..ImageMetadata::default() };
    let image = spec.image_metadata().unwrap_or(&guessed);
    image.is_database() && port.protocol == Protocol::Tcp && reach(port) == Reach::Everyone
}

/// Whether a task of the service has no node because of its host ports. A port with an address is one.
fn lacks_host_port(view: &Snapshot, service: &Service) -> bool {
    view.tasks_of_service(&service.id).any(|task| match task.status.fault {
        Some(TaskFault::NoSuitableNode { mut refused }) => {
            task.wanted() && refused.take(Filter::HostPort) > 0
        }
        _ => false,
    })
}

/// Gives the `earlier` spec of a rollback the addresses of `present` that admit fewer clients. A database's
/// port that `present` no longer publishes stays closed. Returns a warning for each such port.
pub(crate) fn keep_narrower(
    view: &Snapshot,
    earlier: &mut ServiceSpec,
    present: &Service,
) -> Vec<String> {
    // The address is what the release has failed on, and the rollback would fail on it too.
    let has_database = earlier.endpoint.ports.iter().any(|it| opens_database(earlier, it));
    if !has_database && lacks_host_port(view, present) {
        return Vec::new();
    }
    let present = &present.spec;
    // A release that has put another public port in its place didn't mean to close the database.
    let has_moved = present.endpoint.ports.iter().any(|port| {
        reach(port) == Reach::Everyone
            && !earlier.endpoint.ports.iter().any(|it| is_same_port(it, port))
    });
    let name = &earlier.annotations.name;
    let mut warnings = Vec::new();
    let mut ports = Vec::new();
    for port in &earlier.endpoint.ports {
        let label = format!("{}/{}", port.target, port.protocol.as_str());
        let current = present.endpoint.ports.iter().filter(|it| is_same_port(it, port));
        match current.max_by_key(|it| reach(it)) {
            Some(&PortConfig { host_ip: Some(address), mode, .. }) => {
                let bound = PortConfig { host_ip: Some(address), mode, ..port.clone() };
                if reach(&bound) >= reach(port) {
                    ports.push(port.clone());
                    continue;
                }
                warnings.push(format!(
                    "service {name} keeps port {label} on {address}: only a deploy opens it to more \
                     clients"
                ));
                ports.push(bound);
            }
            None if !has_moved && opens_database(earlier, port) => warnings.push(format!(
                "database {name} keeps port {label} closed: only a deploy publishes it again"
            )),
            _ => ports.push(port.clone()),
        }
    }
    earlier.endpoint.ports = ports;
    warnings
}

/// Warns of each port of a database that `spec` publishes to everyone, unless `old` has done so already.
pub(crate) fn open_database_ports(old: Option<&ServiceSpec>, spec: &ServiceSpec) -> Vec<String> {
    let was_open = |port: &PortConfig| {
        let mut old_ports = old.into_iter().flat_map(|it| &it.endpoint.ports);
        old_ports.any(|it| is_same_port(it, port) && reach(it) == Reach::Everyone)
    };
    let opened = spec.endpoint.ports.iter().filter(|it| opens_database(spec, it) && !was_open(it));
    let warning = |port: &PortConfig| {
        format!(
            "database {} publishes port {target} to everyone who can reach a node; services don't \
             need that: remove the port, or write 127.0.0.1:{target}:{target} in the compose file",
            spec.annotations.name,
            target = port.target
        )
    };
    opened.map(warning).collect()
}
