//! Finds the names and ports for which the managers would refuse a deployment. A dry run sends no
//! writes, so it gets no such refusals.

use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Network, Service};

use super::order::{excludes, published};
use super::{StackError, is_of};

/// Fails if the name of a new network is taken.
pub(super) fn check_network(name: &str, all: &[Network]) -> Result<(), StackError> {
    if all.iter().any(|it| it.spec.annotations.name.eq_ignore_ascii_case(name)) {
        return Err(StackError::NameTaken { kind: "network", name: name.to_owned() });
    }
    Ok(())
}

/// Fails if a name or a published port in `specs` is taken. `all` lists every service of the cluster.
/// `is_pruned` returns true for a service that the deployment removes.
pub(super) fn check_services(
    stack: &str,
    specs: &[ServiceSpec],
    all: &[Service],
    is_pruned: impl Fn(&str) -> bool,
) -> Result<(), StackError> {
    let is_replaced = |service: &&Service| {
        let annotations = &service.spec.annotations;
        let is_written = specs.iter().any(|it| it.annotations.name == annotations.name);
        is_of(annotations, stack) && (is_written || is_pruned(&annotations.name))
    };
    let mut taken = Vec::new();
    for other in all.iter().filter(|it| !is_replaced(it)) {
        let name = &other.spec.annotations.name;
        if specs.iter().any(|it| it.annotations.name.eq_ignore_ascii_case(name)) {
            return Err(StackError::NameTaken { kind: "service", name: name.clone() });
        }
        let ports = published(&other.spec).chain(&other.endpoint.ports);
        taken.extend(ports.map(|port| (port, name)));
    }
    for spec in specs {
        let name = &spec.annotations.name;
        for port in published(spec) {
            if let Some((_, owner)) = taken.iter().find(|(other, _)| excludes(other, port)) {
                return Err(StackError::PortTaken {
                    service: name.clone(),
                    port: format!("{}/{}", port.published, port.protocol.as_str()),
                    owner: (*owner).clone(),
                });
            }
        }
        taken.extend(published(spec).map(|port| (port, name)));
    }
    Ok(())
}
