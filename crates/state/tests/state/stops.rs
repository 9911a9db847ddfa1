//! Nodes that announce a stop.

use swarm_types::fault::NodeFault;
use swarm_types::object::node::{NodeState, NodeStatus};
use swarm_types::spec::node::NodeRole;
use swarm_types::*;

use crate::kit::*;

fn status(world: &World, node: NodeId) -> NodeStatus {
    world.view().node(&node).unwrap().status.clone()
}

#[test]
fn a_stop_is_over_with_the_next_session() {
    let mut world = World::new();
    let node = world.node(NodeRole::Worker);
    let session = world.session(node);
    let stop = |notice| Change::StopNode { node, session, notice };

    world.must(stop(StopNotice::Host));
    let first = status(&world, node);
    assert_eq!((first.state, first.host_stops, first.stopped_at), (NodeState::Ready, true, None));
    world.must(stop(StopNotice::Daemon));
    let second = status(&world, node);
    assert_eq!((second.state, second.host_stops), (NodeState::Disconnected, true));
    world.must(stop(StopNotice::Daemon));
    assert_eq!(status(&world, node), second, "the time of the stop stays");
    assert!(second.stopped_at.is_some());
    world.must(open(node, session));
    assert_eq!(status(&world, node).stopped_at, second.stopped_at, "its description came late");

    world.session(node);
    let back = status(&world, node);
    assert_eq!((back.state, back.host_stops, back.stopped_at), (NodeState::Ready, false, None));
    assert_eq!(world.act(vec![stop(StopNotice::Daemon)]), Err(Refusal::Superseded(session)));
}

#[test]
fn stopped_node_records_whether_its_containers_run() {
    use StopNotice::{Daemon, Host};
    for (notices, expected) in [
        (&[Daemon][..], "the daemon was stopped; its containers run"),
        (&[Host], "the host shuts down"),
        (&[Host, Daemon], "the host was shut down, or has left the cluster"),
    ] {
        let mut world = World::new();
        let node = world.node(NodeRole::Worker);
        let session = world.session(node);
        notices.iter().for_each(|it| world.must(Change::StopNode { node, session, notice: *it }));

        assert_eq!(status(&world, node).fault.unwrap().to_string(), expected);
    }
}

#[test]
fn a_node_that_is_down_announces_nothing() {
    let mut world = World::new();
    let node = world.node(NodeRole::Worker);
    let session = world.session(node);
    world.must(Change::NodeDown {
        node,
        session: Some(session),
        fault: NodeFault::HeartbeatFailure,
    });

    let late = Change::StopNode { node, session, notice: StopNotice::Daemon };

    assert_eq!(world.act(vec![late]), Err(Refusal::Superseded(session)));
}
