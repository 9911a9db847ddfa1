//! The order in which the services of a stack are created and updated.
//!
//! If a service waits for the completion of another one, such as a migration, the migration is
//! updated first. So the service waits for the new migration and not for the previous one. If a
//! published port moves from one service to another, its present owner is updated first.

use std::collections::BTreeMap;

use swarm_types::Service;
use swarm_types::spec::service::{DependencyCondition, PortConfig, PublishMode, ServiceSpec};

/// The services that must complete before this one starts.
pub(super) fn completions(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let awaited =
        spec.depends_on.iter().filter(|it| it.condition == DependencyCondition::Completed);
    awaited.map(|it| it.service.clone())
}

/// Orders the services. `present` are the existing services of the stack.
pub(super) fn in_order(
    mut specs: Vec<ServiceSpec>,
    present: &BTreeMap<String, Service>,
) -> Vec<ServiceSpec> {
    let mut ordered = Vec::with_capacity(specs.len());
    while !specs.is_empty() {
        let left: Vec<String> = specs.iter().map(|it| it.annotations.name.clone()).collect();
        let is_ready = |spec: &ServiceSpec| completions(spec).all(|it| !left.contains(&it));
        let has_ports = |spec: &ServiceSpec| held_ports(spec, &left, present).is_empty();
        // Services may wait for each other's ports, because they can swap them. Circular
        // dependencies are impossible.
        let next = specs.iter().position(|it| is_ready(it) && has_ports(it));
        let next = next.or_else(|| specs.iter().position(is_ready)).unwrap_or(0);
        ordered.push(specs.remove(next));
    }
    ordered
}

/// Replaces `spec` if other services, which are updated later, still publish some of its ports. The service
/// then only gives up its own ports first. Returns the complete spec, for a second update after theirs.
///
/// The present spec stays in the first update, because a rollback may return to it.
pub(super) fn postpone_ports(
    spec: &mut ServiceSpec,
    later: &[String],
    present: &BTreeMap<String, Service>,
) -> Option<ServiceSpec> {
    let held = held_ports(spec, later, present);
    if held.is_empty() {
        return None;
    }
    let mut first = present.get(&spec.annotations.name).map_or(&*spec, |it| &it.spec).clone();
    let is_kept = |port: &PortConfig| spec.endpoint.ports.contains(port) && !held.contains(port);
    first.endpoint.ports.retain(is_kept);
    Some(std::mem::replace(spec, first))
}

/// Ports that this service needs but that other services, which are updated later, still publish.
fn held_ports(
    spec: &ServiceSpec,
    later: &[String],
    present: &BTreeMap<String, Service>,
) -> Vec<PortConfig> {
    let name = &spec.annotations.name;
    let others = later.iter().filter(|it| *it != name).filter_map(|it| present.get(it));
    let taken: Vec<_> = others.flat_map(|it| published(&it.spec)).collect();
    published(spec).filter(|port| taken.iter().any(|it| excludes(it, port))).cloned().collect()
}

/// Published ports with a fixed number.
pub(super) fn published(spec: &ServiceSpec) -> impl Iterator<Item = &PortConfig> {
    spec.endpoint.ports.iter().filter(|port| port.published != 0)
}

/// True if two services cannot both publish these ports. The routing mesh uses a port on every
/// node.
pub(super) fn excludes(one: &PortConfig, other: &PortConfig) -> bool {
    let uses_mesh = [one.mode, other.mode].contains(&PublishMode::Ingress);
    uses_mesh && (one.protocol, one.published) == (other.protocol, other.published)
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::service::Dependency;

    use super::*;
    use crate::wait::tests::service;

    fn spec(name: &str, after: &[&str], port: u16) -> ServiceSpec {
        let mut spec = ServiceSpec::default();
        name.clone_into(&mut spec.annotations.name);
        let condition = DependencyCondition::Completed;
        let dependency = |it: &&str| Dependency { service: (*it).to_owned(), condition };
        spec.depends_on = after.iter().map(dependency).collect();
        spec.endpoint.ports = vec![PortConfig { published: port, ..PortConfig::default() }];
        spec
    }

    fn names(specs: &[ServiceSpec]) -> Vec<&str> {
        specs.iter().map(|it| it.annotations.name.as_str()).collect()
    }

    #[test]
    fn a_service_is_written_after_its_migration() {
        let specs = vec![
            spec("api", &["migrate"], 0),
            spec("db", &[], 0),
            spec("migrate", &["seed"], 0),
            spec("seed", &[], 0),
        ];

        let ordered = in_order(specs, &BTreeMap::new());

        assert_eq!(names(&ordered), ["db", "seed", "migrate", "api"]);
    }

    #[test]
    fn a_port_is_given_up_before_another_service_gets_it() {
        let present = [spec("a", &[], 1), spec("b", &[], 2)].map(|spec| {
            let name = spec.annotations.name.clone();
            (name, Service { spec, ..service(1) })
        });
        let present = BTreeMap::from(present);

        let moved = in_order(vec![spec("a", &[], 2), spec("b", &[], 3)], &present);
        assert_eq!(names(&moved), ["b", "a"]);
        let mut exchanged = in_order(vec![spec("a", &[], 2), spec("b", &[], 1)], &present);
        assert_eq!(names(&exchanged), ["a", "b"]);
        exchanged[0].task.force_update = 7;
        let complete = postpone_ports(&mut exchanged[0], &["b".to_owned()], &present);
        let first = &exchanged[0];
        assert_eq!(
            (first.endpoint.ports.len(), first.task.force_update),
            (0, 0),
            "the old version"
        );
        let complete = complete.unwrap();
        assert_eq!((complete.endpoint.ports[0].published, complete.task.force_update), (2, 7));
        assert_eq!(postpone_ports(&mut exchanged[1], &[], &present), None);
    }
}
