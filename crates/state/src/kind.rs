//! Common handling of all kinds of objects, and the claims of each kind.

use std::sync::Arc;

use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::{NetworkTarget, TaskSpec};
use swarm_types::{
    Certificate, CertificateId, Cluster, ClusterId, Config, ConfigId, Deployment, DeploymentId,
    Meta, Network, NetworkId, Node, NodeId, Object, ObjectId, Secret, SecretId, Service, ServiceId,
    Task, TaskId, User, UserId, Volume, VolumeId,
};

use crate::attributes::{self, Attribute};
use crate::claims::{Claim, Holdings, NameOf, PortKey};
use crate::index::{Stored, Tables};

macro_rules! stored {
    ($($kind:ident $id:ident $table:ident { $($more:item)* })*) => {$(
        impl Stored for $kind {
            type Id = $id;

            fn id(&self) -> $id {
                self.id
            }
            fn object_id(id: $id) -> ObjectId {
                ObjectId::$kind(id)
            }
            fn object(this: Arc<Self>) -> Object {
                Object::$kind(this)
            }
            fn meta(&mut self) -> &mut Meta {
                &mut self.meta
            }
            fn find(tables: &Tables, id: $id) -> Option<&Arc<Self>> {
                tables.$table.get(&id)
            }
            fn place(tables: &mut Tables, id: $id, new: Option<Arc<Self>>) -> Option<Arc<Self>> {
                match new {
                    Some(new) => tables.$table.insert(id, new),
                    None => tables.$table.remove(&id),
                }
            }
            $($more)*
        }
    )*};
}

stored! {
    Node NodeId nodes {
        fn attributes(&self) -> Vec<Attribute> {
            attributes::of_node(self)
        }
        fn holdings(&self) -> Holdings {
            let claim = |it: &swarm_types::object::node::NodeAttachment| {
                Claim::Address(it.network, it.address.ip())
            };
            let hostname = &self.description.hostname;
            let mut holdings = if hostname.is_empty() || self.status.hostname_taken { Holdings::default() } else { Holdings::named(NameOf::Node, hostname) };
            holdings.claims.extend(self.attachments.iter().map(claim));
            holdings
        }
    }
    Service ServiceId services {
        fn attributes(&self) -> Vec<Attribute> {
            attributes::of_service(self)
        }
        fn holdings(&self) -> Holdings {
            service_holdings(self)
        }
        fn reindex(tables: &mut Tables, old: Option<&Self>, new: Option<&Self>) {
            tables.reindex_routes(old, new);
        }
    }
    Task TaskId tasks {
        fn attributes(&self) -> Vec<Attribute> {
            attributes::of_task(self)
        }
        fn holdings(&self) -> Holdings {
            task_holdings(self)
        }
        fn reindex(tables: &mut Tables, old: Option<&Self>, new: Option<&Self>) {
            tables.reindex_task(old, new);
        }
    }
    Network NetworkId networks {
        fn holdings(&self) -> Holdings {
            let mut holdings = Holdings::named(NameOf::Network, &self.spec.annotations.name);
            holdings.claims.extend(self.vnis.iter().map(|vni| Claim::Vni(*vni)));
            holdings.claims.extend(self.spec.ingress.then_some(Claim::Ingress));
            holdings
        }
    }
    Secret SecretId secrets {
        fn holdings(&self) -> Holdings {
            Holdings::named(NameOf::Secret, &self.spec.annotations.name)
        }
    }
    Volume VolumeId volumes {
        fn attributes(&self) -> Vec<Attribute> {
            attributes::of_volume(self)
        }
        fn holdings(&self) -> Holdings {
            Holdings { claims: vec![Claim::volume(self.name())], ..Holdings::default() }
        }
    }
    Deployment DeploymentId deployments {
        fn holdings(&self) -> Holdings {
            let claims = vec![Claim::Revision(self.stack().to_owned(), self.revision)];
            Holdings { claims, ports: Vec::new() }
        }
    }
    User UserId users {
        fn holdings(&self) -> Holdings {
            Holdings::named(NameOf::User, self.name())
        }
    }
    Certificate CertificateId certificates {
        fn holdings(&self) -> Holdings {
            Holdings::named(NameOf::Certificate, self.host())
        }
    }
    Config ConfigId configs {
        fn holdings(&self) -> Holdings {
            Holdings::named(NameOf::Config, &self.spec.annotations.name)
        }
    }
}

impl Stored for Cluster {
    type Id = ClusterId;

    fn id(&self) -> ClusterId {
        self.id
    }
    fn object_id(id: ClusterId) -> ObjectId {
        ObjectId::Cluster(id)
    }
    fn object(this: Arc<Self>) -> Object {
        Object::Cluster(this)
    }
    fn meta(&mut self) -> &mut Meta {
        &mut self.meta
    }
    fn find(tables: &Tables, id: ClusterId) -> Option<&Arc<Self>> {
        tables.cluster.as_ref().filter(|cluster| cluster.id == id)
    }
    fn place(tables: &mut Tables, _: ClusterId, new: Option<Arc<Self>>) -> Option<Arc<Self>> {
        std::mem::replace(&mut tables.cluster, new)
    }
    fn holdings(&self) -> Holdings {
        Holdings::default()
    }
}

fn service_holdings(service: &Service) -> Holdings {
    let spec = &service.spec;
    let fixed = spec.endpoint.ports.iter().filter(|port| port.published != 0);
    let ports = fixed.chain(&service.endpoint.ports);
    let address = |vip: &swarm_types::object::service::VirtualIp| {
        Claim::Address(vip.network, vip.address.ip())
    };
    let mut claims = vec![Claim::name(NameOf::Service, &spec.annotations.name)];
    claims.extend(service.endpoint.virtual_ips.iter().map(address));
    Holdings { claims, ports: ports.map(|port| PortKey::of(service.id, port)).collect() }
}

/// A task holds its addresses until it is known to have ended, not just until it is told to stop.
fn task_holdings(task: &Task) -> Holdings {
    if task.status.state.is_terminal() {
        return Holdings::default();
    }
    let addresses = task.networks.iter().flat_map(|attachment| {
        attachment.addresses.iter().map(|it| Claim::Address(attachment.network, it.ip()))
    });
    Holdings { claims: addresses.collect(), ports: Vec::new() }
}

/// The cluster's networks a task spec names.
pub(crate) fn networks_of(spec: &TaskSpec) -> impl Iterator<Item = NetworkId> + '_ {
    spec.networks.iter().filter_map(|network| match network.target {
        NetworkTarget::Network(id) => Some(id),
        NetworkTarget::Host | NetworkTarget::None => None,
    })
}

/// Everything a service's spec refers to.
pub(crate) fn service_references(spec: &ServiceSpec) -> Vec<ObjectId> {
    let mut all: Vec<_> = networks_of(&spec.task).map(ObjectId::Network).collect();
    all.extend(spec.task.payloads());
    all
}

/// All objects needed to roll back to this deployment, or to undo it.
pub(crate) fn deployment_references(deployment: &Deployment) -> Vec<ObjectId> {
    let versions = deployment.versions.iter().map(|it| it.before);
    deployment.retained_specs().flat_map(service_references).chain(versions).collect()
}
