//! A node for the tests of the scheduler.

use swarm_types::object::node::{NodeDescription, NodeState, NodeStatus};
use swarm_types::spec::node::NodeRole;
use swarm_types::spec::task::Platform;
use swarm_types::{IdSource, Node};
use testkit::objects;

/// A ready worker on linux/x86_64.
pub(crate) fn node() -> Node {
    Node {
        description: NodeDescription {
            platform: Platform { os: "linux".to_owned(), architecture: "x86_64".to_owned() },
            ..NodeDescription::default()
        },
        status: NodeStatus { state: NodeState::Ready, ..NodeStatus::default() },
        ..objects::node(IdSource::seeded(1).draw(), NodeRole::Worker)
    }
}
