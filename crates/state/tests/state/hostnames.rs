//! Each host name belongs to one node, even if others report it.

use swarm_types::fault::NodeFault;
use swarm_types::spec::node::NodeRole;
use swarm_types::*;

use crate::kit::*;

fn report(world: &mut World, node: NodeId, hostname: &str, boot_id: &str) {
    let session = world.ids.draw();
    world.must(open_as(node, session, hostname, boot_id));
}

fn joined(world: &mut World, hostname: &str, boot_id: &str) -> NodeId {
    let node = world.node(NodeRole::Worker);
    report(world, node, hostname, boot_id);
    node
}

fn fall_silent(world: &mut World, node: NodeId) {
    let session = world.view().node(&node).unwrap().session.as_ref().map(|it| it.id);
    world.must(Change::NodeDown { node, session, fault: NodeFault::HeartbeatFailure });
}

/// The nodes that constraints on the name select.
fn selected_by(world: &World, hostname: &str) -> Vec<NodeId> {
    let view = world.view();
    let has = |node: &&std::sync::Arc<Node>| {
        node.description.hostname.eq_ignore_ascii_case(hostname) && !node.status.hostname_taken
    };
    view.nodes().filter(has).map(|node| node.id).collect()
}

#[test]
fn a_node_does_not_get_the_host_name_of_another() {
    let mut world = World::new();
    let db = joined(&mut world, "db1", "a");
    let hostile = joined(&mut world, "w1", "b");

    report(&mut world, hostile, "DB1", "b");
    assert_eq!(selected_by(&world, "db1"), [db]);
    assert!(world.view().node(&hostile).unwrap().message().contains("host name DB1"));

    fall_silent(&mut world, db);
    report(&mut world, hostile, "db1", "a");
    assert_eq!(selected_by(&world, "db1"), [db], "its host restarts");
    report(&mut world, db, "db1", "c");
    assert_eq!(selected_by(&world, "db1"), [db]);

    world.must(Change::RemoveNode { node: db, refuse_until: Timestamp(9) });
    assert_eq!(selected_by(&world, "db1"), [hostile]);
    assert_eq!(world.view().node(&hostile).unwrap().message(), "");
}

#[test]
fn a_machine_that_joins_again_has_its_host_name() {
    let mut world = World::new();
    let left = joined(&mut world, "db1", "a");

    let again = joined(&mut world, "db1", "a");
    assert_eq!(selected_by(&world, "db1"), [again], "its first entry is not known to be down yet");
    fall_silent(&mut world, left);
    fall_silent(&mut world, again);
    let replacement = joined(&mut world, "db1", "b");
    assert_eq!(selected_by(&world, "db1"), [replacement]);

    let clone = joined(&mut world, "db1", "c");
    assert_eq!(selected_by(&world, "db1"), [replacement]);
    report(&mut world, replacement, "db2", "b");
    assert_eq!(selected_by(&world, "db1"), [clone], "one that is up comes first");
    assert_eq!(selected_by(&world, "db2"), [replacement]);
}
