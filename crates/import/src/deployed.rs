//! The part of the Docker swarm that the files deploy here. The import or the user may have left out
//! services. These keep running there.

use std::collections::BTreeSet;

use serde_json::Value;
use swarm_types::Node;
use swarm_types::spec::service::{Protocol, PublishMode, ServiceSpec};

use crate::listed::{self, Service};
use crate::read::{Import, ImportedVolume};

/// The services that the files deploy.
#[derive(Clone, Debug, Default)]
pub struct Deployed {
    /// Their ids in the Docker swarm.
    pub(crate) ids: BTreeSet<String>,
    /// The volumes and host folders that they mount. They also identify a service that the user renamed.
    pub(crate) sources: BTreeSet<String>,
    /// Their ingress ports in the Docker swarm, which dockerd releases when they stop.
    pub(crate) ports: Vec<Port>,
}

impl Deployed {
    /// `services` is Docker's list, and `specs` are the services of the files.
    #[must_use]
    pub fn new(import: &Import, services: &Value, specs: &[&ServiceSpec]) -> Self {
        let is_deployed = |found: &&ServiceSpec| {
            specs.iter().any(|it| it.annotations.name == found.annotations.name)
        };
        let moved: Vec<&ServiceSpec> = import.objects.services.iter().filter(is_deployed).collect();
        let names: BTreeSet<&str> =
            moved.iter().filter_map(|spec| import.name_there(&spec.annotations.name)).collect();
        let mut services = listed::all::<Service>(services);
        services.retain(|it| names.contains(it.spec.name.as_str()));
        let mounts =
            specs.iter().filter_map(|spec| spec.task.container()).flat_map(|it| &it.mounts);
        Self {
            ids: services.into_iter().map(|it| it.id).collect(),
            sources: mounts.map(|mount| mount.source.clone()).collect(),
            ports: moved.into_iter().flat_map(ingress_ports).collect(),
        }
    }

    /// Returns true if a deployed service mounts `volume`.
    #[must_use]
    pub fn needs(&self, volume: &ImportedVolume) -> bool {
        self.sources.contains(&volume.name) || !self.ids.is_disjoint(&volume.services)
    }

    /// Returns the ingress ports of `specs` that dockerd holds now, and will release when the import stops
    /// its services. Returns no port if another process holds one, because the deploy would still fail.
    #[must_use]
    pub fn ports_of_docker(
        &self,
        import: &Import,
        specs: &[&ServiceSpec],
        nodes: &[Node],
    ) -> Vec<Port> {
        let mut held = Vec::new();
        for port in specs.iter().copied().flat_map(ingress_ports) {
            for node in nodes.iter().filter(|node| node.description.host.listens(port.0, port.1)) {
                if !import.shares_host(node) || !self.ports.contains(&port) {
                    return Vec::new();
                }
                held.push(port);
            }
        }
        held
    }
}

/// A port of the routing mesh.
pub type Port = (Protocol, u16);

/// Leaves out ports in host mode. The managers accept such a port while it is in use, and the task waits
/// until a node reports it as free.
fn ingress_ports(spec: &ServiceSpec) -> impl Iterator<Item = Port> {
    let ports = spec.endpoint.ports.iter().filter(|port| port.mode == PublishMode::Ingress);
    ports.map(|port| (port.protocol, port.published))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_types::IdSource;
    use swarm_types::spec::node::NodeRole;
    use testkit::objects;

    use super::*;
    use crate::read::Answers;

    /// A swarm on 192.0.2.1 with a service that publishes these ports.
    fn import(ports: &[u16]) -> Import {
        let port = |port: &u16| json!({ "TargetPort": 80, "PublishedPort": port });
        let endpoint = json!({ "Ports": Value::Array(ports.iter().map(port).collect()) });
        let template = json!({ "ContainerSpec": { "Image": "web:1" } });
        let spec = json!({ "Name": "web", "TaskTemplate": template, "EndpointSpec": endpoint });
        Import::read(&Answers {
            nodes: json!([{ "Status": { "Addr": "192.0.2.1" } }]),
            services: json!([{ "ID": "id", "Spec": spec }]),
            ..Answers::default()
        })
    }

    fn node() -> Node {
        objects::node(IdSource::seeded(0).draw(), NodeRole::Manager)
    }

    #[test]
    fn standalone_service_is_found_by_its_name_in_the_file() {
        let import = import(&[]);
        let services = json!([{ "ID": "id", "Spec": { "Name": "web" } }]);

        assert!(
            Deployed::new(&import, &services, &[&import.objects.services[0]]).ids.contains("id")
        );
        assert!(Deployed::new(&import, &services, &[]).ids.is_empty());
    }

    #[test]
    fn only_ports_that_docker_will_release_are_no_conflict() {
        let check = |published: &[u16], address: &str, expected: &[Port]| {
            let mut node = node();
            node.status.addr = address.to_owned();
            node.description.host.tcp_ports = vec![22, 8080];
            let there = import(&[8080]);
            let file = import(published);
            let specs = [&file.objects.services[0]];
            let nodes = [node];
            let deployed = Deployed::new(&there, &Value::Null, &specs);
            let held = deployed.ports_of_docker(&there, &specs, &nodes);
            assert_eq!(held, expected, "{published:?} {address}");
            let left_out = Deployed::new(&there, &Value::Null, &[]);
            assert!(left_out.ports_of_docker(&there, &specs, &nodes).is_empty());
        };

        check(&[8080], "192.0.2.1", &[(Protocol::Tcp, 8080)]);
        check(&[8080], "192.0.2.2", &[]);
        check(&[8080, 22], "192.0.2.1", &[]);
    }
}
