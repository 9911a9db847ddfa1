//! A node as `GET /nodes/{id}` shows it.

use serde_json::Value;
use swarm_client::{Managers, Standing};
use swarm_types::Node;
use swarm_types::fault::HostFault;
use swarm_types::object::node::{NodeDescription, Plugin};

use super::cluster::tls_info;
use crate::schema::{ObjectVersion, encode, node as wire};
use crate::view::reachability;

/// The node, with its manager status.
pub fn node(node: &Node, managers: &Managers) -> Value {
    encode(&wire::Node {
        id: node.id.to_string(),
        version: ObjectVersion { index: node.meta.spec_version },
        created_at: node.meta.wall_created_at().into(),
        updated_at: node.meta.wall_updated_at().into(),
        spec: wire::Spec {
            name: node.spec.annotations.name.clone(),
            labels: node.spec.annotations.labels.clone(),
            role: node.spec.role.as_str().to_owned(),
            availability: node.spec.availability.as_str().to_owned(),
        },
        description: description(&node.description),
        status: wire::Status {
            state: node.status.state.as_str(),
            message: node.message(),
            addr: node.status.addr.clone(),
            public_addr: node.public_addr().map(|it| it.to_string()).unwrap_or_default(),
        },
        manager_status: managers.standing(node).map(|standing| wire::ManagerStatus {
            leader: standing == Standing::Leader,
            reachability: reachability(standing),
            addr: managers.addr(node).to_owned(),
        }),
    })
}

fn description(description: &NodeDescription) -> wire::Description {
    let plugin = |it: &Plugin| wire::Plugin { kind: it.kind.clone(), name: it.name.clone() };
    wire::Description {
        hostname: description.hostname.clone(),
        platform: wire::Platform {
            architecture: description.platform.architecture.clone(),
            os: description.platform.os.clone(),
        },
        resources: wire::Resources {
            nano_cpus: description.nano_cpus,
            memory_bytes: description.memory_bytes,
            generic: super::service::generic(&description.generic),
        },
        engine: wire::Engine {
            version: description.engine_version.clone(),
            labels: description.engine_labels.clone(),
            plugins: description.plugins.iter().map(plugin).collect(),
        },
        tls_info: tls_info(&description.tls),
        warnings: description.warnings.iter().map(HostFault::with_advice).collect(),
        csi_info: None,
    }
}
