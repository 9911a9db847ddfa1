//! Services of `swarm up` stay with their devices, as they do with their host folders.

use swarm_planner::{Scope, explain, forecast, tied_services};
use swarm_types::forecast::LossEffect;
use swarm_types::object::cluster::RestorePoint;
use swarm_types::object::volume::{COMPOSE_RULES, RULES_LABEL};
use swarm_types::spec::cluster::ClusterSpec;
use swarm_types::spec::container::Device;
use swarm_types::spec::macvlan::PARENTS_LABEL;
use swarm_types::spec::service::ServiceMode;
use swarm_types::spec::stack::StackServiceSpec;
use swarm_types::{Change, Cluster};

use super::folders::{cluster, task, up};
use super::{container, service, stack};

const TIE: &str = "the device /dev/ttyUSB0 ties service hub to n1";

fn with_stick(name: &str, image: &str) -> StackServiceSpec {
    let mut it = service(name, image);
    let path = "/dev/ttyUSB0".to_owned();
    let stick = Device { source: path.clone(), target: path, permissions: "rwm".to_owned() };
    container(&mut it.spec).devices = vec![stick];
    it.spec.mode = ServiceMode::Replicated { replicas: 1 };
    it.spec.annotations.labels.insert(RULES_LABEL.to_owned(), COMPOSE_RULES.to_owned());
    it
}

#[test]
fn service_stays_with_its_device_after_a_deploy_elsewhere_and_an_update() {
    let (mut rig, nodes) = cluster();
    up(&mut rig, &stack([with_stick("hub", "hub:1")]), nodes[1]);

    let warnings = up(&mut rig, &stack([with_stick("hub", "hub:2")]), nodes[0]);
    rig.update("hub", |spec| spec.task.force_update += 1);
    rig.pass(20);

    assert!(warnings.contains(TIE), "{warnings}");
    assert_eq!(task(&rig, "hub").node, Some(nodes[1]));
    assert!(rig.service("hub").spec.task.placement.constraints.is_empty());
}

#[test]
fn service_stays_with_the_parent_of_its_macvlan_network() {
    let on_lan = |image| {
        let mut it = with_stick("hub", image);
        container(&mut it.spec).devices.clear();
        it.spec.annotations.labels.insert(PARENTS_LABEL.to_owned(), "eth0".to_owned());
        it
    };
    let (mut rig, nodes) = cluster();
    up(&mut rig, &stack([on_lan("hub:1")]), nodes[1]);

    let warnings = up(&mut rig, &stack([on_lan("hub:2")]), nodes[0]);

    assert!(warnings.contains("the device eth0 ties service hub to n1"), "{warnings}");
    assert_eq!(task(&rig, "hub").node, Some(nodes[1]));
    assert!(rig.service("hub").spec.task.placement.constraints.is_empty());
}

#[test]
fn explain_forecast_and_problems_name_the_device() {
    let (mut rig, nodes) = cluster();
    up(&mut rig, &stack([with_stick("hub", "hub:1")]), nodes[1]);
    let view = rig.world.view();

    assert_eq!(tied_services(&view, nodes[1]), [TIE]);
    let verdicts = explain(&view, &task(&rig, "hub"), rig.world.now);
    assert_eq!(verdicts.iter().filter(|it| it.detail.contains(TIE)).count(), 2, "{verdicts:?}");
    let observed = swarm_planner::Observations { voters: 1, ..rig.world.observations() };
    let hub = forecast(&view, &observed, view.node(&nodes[1]).unwrap()).services.remove(0);
    assert!(hub.effect == LossEffect::Stops && hub.detail.contains(TIE), "{hub:?}");

    rig.world.down(nodes[1]);
    rig.pass(60);
    let problems = format!("{:?}", rig.world.problems());
    assert!(problems.contains(TIE) && !problems.contains("is not saved"), "{problems}");
}

#[test]
fn move_or_constraint_frees_one_service_and_leaves_others_with_the_same_device() {
    let moved = StackServiceSpec { move_to: "n2".to_owned(), ..with_stick("hub", "hub:1") };
    let mut placed = with_stick("hub", "hub:1");
    placed.spec.task.placement.constraints = vec!["node.hostname==n2".to_owned()];
    for hub in [moved, placed] {
        let (mut rig, nodes) = cluster();
        let other = with_stick("other", "other:1");
        up(&mut rig, &stack([with_stick("hub", "hub:1"), other.clone()]), nodes[1]);

        let warnings = up(&mut rig, &stack([hub, other]), nodes[1]);

        assert!(!warnings.contains("data"), "{warnings}");
        let found = ["hub", "other"].map(|it| task(&rig, it).node);
        assert_eq!(found, [Some(nodes[2]), Some(nodes[1])]);
    }
}

#[test]
fn restore_frees_a_service_from_its_device_only_if_the_node_is_lost() {
    for is_lost in [true, false] {
        let (mut rig, nodes) = cluster();
        rig.world.found_as(ClusterSpec::default());
        up(&mut rig, &stack([with_stick("hub", "hub:1")]), nodes[1]);
        rig.world.state.forget_sessions().expect("the nodes do not conflict");
        let mut restored = Cluster::clone(rig.world.view().cluster().expect("it is founded"));
        let written_at = rig.world.now;
        restored.restored =
            Some(RestorePoint { node: nodes[0], backup: String::new(), index: 1, written_at });
        rig.world.change(Change::SetCluster(Box::new(restored)));
        rig.world.dirty.mark(Scope::All);
        rig.world.up_as(nodes[0], |it| it.hostname = "n0".to_owned());
        rig.pass(1);

        if is_lost {
            rig.world.down(nodes[1]);
        } else {
            rig.world.up_as(nodes[1], |it| it.hostname = "n1".to_owned());
        }
        rig.pass(60);

        let home = if is_lost { nodes[0] } else { nodes[1] };
        assert_eq!(task(&rig, "hub").node, Some(home), "{is_lost}");
        assert_eq!(tied_services(&rig.world.view(), home).len(), 1, "{is_lost}");
    }
}
