//! A cluster starts with one host, and gets more later.

use std::time::Duration;

use swarm_types::object::volume_operation::OperationKind::{Failover, Standby};
use swarm_types::problem::{ProblemKind, Severity};
use swarm_types::spec::node::{Availability, NodeRole};
use swarm_types::volume_policy::{AUTO_FAILOVER_LABEL, STANDBY_LABEL};
use swarm_types::{Change, ServiceId, TaskStatus, Timestamp};
use testkit::objects;

use super::Rig;
use super::operations::{SECOND, assert_has};

const LEASE: Duration = Duration::from_secs(30);
const WARNING: &str = "volume pg gets no standby copy until a second node takes tasks";

/// One host, whose volume `pg` asks for automatic failover. Also returns the warnings of the labels.
fn single_host() -> (Rig, ServiceId, String) {
    let mut rig = Rig::with_repository(1);
    rig.create_on(0, "pg");
    let db = rig.service("db", 1, &["pg"], |_| {});
    rig.finish();
    rig.label("pg", STANDBY_LABEL, "1m").expect("it is valid");
    let warnings = rig.label("pg", AUTO_FAILOVER_LABEL, "5m").expect("it is valid").join("\n");
    rig.wait(3600 * SECOND);
    (rig, db, warnings)
}

/// Adds a node with that availability, and returns its number.
fn join(rig: &mut Rig, availability: Availability) -> usize {
    let mut node = objects::node(rig.ids.draw(), NodeRole::Worker);
    node.spec.availability = availability;
    rig.nodes.push(node.id);
    rig.world.change(Change::CreateNode(Box::new(node)));
    rig.wait(SECOND);
    let number = rig.nodes.len() - 1;
    rig.up(number);
    number
}

fn remove(rig: &mut Rig, number: usize) {
    let node = rig.nodes[number];
    rig.world.change(Change::RemoveNode { node, refuse_until: Timestamp(0) });
}

/// The lease that the task has, and the one on which managers may rely.
fn leases(rig: &Rig, db: ServiceId) -> (Option<Duration>, Option<Duration>) {
    let task = rig.world.wanted_in(db, 1);
    (task.lease(), task.enforced_lease())
}

fn confirm_lease(rig: &mut Rig, db: ServiceId) {
    let task = rig.world.wanted_in(db, 1);
    let revision = task.status.revision + 1;
    let status = TaskStatus { lease_index: task.lease_index(), revision, ..task.status.clone() };
    rig.world.observe(task.id, status).expect("the report is taken");
}

/// Asserts that the standby copy has one problem, the warning, and returns its advice.
#[track_caller]
fn advice(rig: &Rig) -> String {
    let mut problems = rig.world.problems();
    problems.retain(|it| it.kind == ProblemKind::Standby);
    let found = Vec::from_iter(problems.iter().map(|it| (it.severity, it.text.as_str())));
    assert_eq!(found, [(Severity::Warning, WARNING)]);
    assert_eq!(rig.faults("pg"), "");
    problems.remove(0).advice.to_string()
}

#[test]
fn labels_on_one_host_cause_a_warning_and_no_lease() {
    let (rig, db, warnings) = single_host();

    assert_has(&warnings, WARNING);
    assert_has(&warnings, "with a second node, volume pg fails over automatically");
    assert!(!warnings.contains("three managers"), "{warnings}");
    assert_has(&advice(&rig), "swarm node add");
    assert_eq!(leases(&rig, db), (None, None));
}

#[test]
fn activation_of_the_second_node_starts_the_lease_and_the_first_round() {
    let (mut rig, db, _) = single_host();
    let task = rig.world.wanted_in(db, 1).id;

    let second = join(&mut rig, Availability::Pause);
    rig.wait(600 * SECOND);
    assert_has(&advice(&rig), "swarm node update --availability active n1");
    assert_eq!(leases(&rig, db), (None, None));

    rig.world.set_availability(rig.nodes[second], Availability::Active);
    rig.run();
    assert_eq!(rig.kind("pg"), Some(Standby));
    assert_eq!(leases(&rig, db), (Some(LEASE), None));
    assert_eq!(rig.world.wanted_in(db, 1).id, task, "it has not restarted");
}

#[test]
fn joins_raise_warnings_only_after_their_normal_time() {
    let late = ["volume/pg/few_managers", "volume/pg/no_failover"];
    for (seconds, expected) in [(0, &[][..]), (500, &[]), (610, &late)] {
        let (mut rig, db, _) = single_host();
        join(&mut rig, Availability::Active);
        confirm_lease(&mut rig, db);
        join(&mut rig, Availability::Active);

        rig.wait(seconds * SECOND);

        let problems = rig.world.problems();
        let standby = problems.iter().filter(|it| it.kind == ProblemKind::Standby);
        let mut keys = Vec::from_iter(standby.map(|it| it.key.as_str()));
        keys.sort_unstable();
        assert_eq!(keys, expected, "{seconds}");
    }
}

#[test]
fn failover_needs_a_lease_that_was_confirmed_after_the_last_join() {
    for is_confirmed in [false, true] {
        let (mut rig, db, _) = single_host();
        let former = join(&mut rig, Availability::Active);
        confirm_lease(&mut rig, db);
        remove(&mut rig, former);
        join(&mut rig, Availability::Active);
        if is_confirmed {
            confirm_lease(&mut rig, db);
        }
        rig.finish();
        assert!(rig.activity("pg").standby.is_some());

        rig.world.down(rig.nodes[0]);
        rig.wait(LEASE);
        assert_eq!(rig.kind("pg"), None);
        rig.wait(3 * SECOND);

        assert_eq!(rig.kind("pg"), is_confirmed.then_some(Failover));
    }
}

#[test]
fn second_node_counts_while_it_is_down_and_not_after_its_removal() {
    let (mut rig, db, _) = single_host();
    let second = join(&mut rig, Availability::Active);
    confirm_lease(&mut rig, db);
    rig.finish();

    rig.world.down(rig.nodes[second]);
    rig.wait(600 * SECOND);
    assert_eq!(leases(&rig, db), (Some(LEASE), Some(LEASE)));
    assert_has(&rig.faults("pg"), "no other node can run");

    remove(&mut rig, second);
    rig.wait(SECOND);
    assert_eq!(leases(&rig, db), (None, None));
    assert_has(&advice(&rig), "swarm node add");

    join(&mut rig, Availability::Active);
    rig.run();
    assert_eq!(rig.kind("pg"), Some(Standby), "the failed round delays no new one");
}

#[test]
fn node_that_is_down_during_the_join_gets_its_lease() {
    let (mut rig, db, _) = single_host();
    let task = rig.world.wanted_in(db, 1).id;
    rig.world.down(rig.nodes[0]);

    join(&mut rig, Availability::Active);

    let task = rig.world.task(task);
    assert_eq!((task.lease(), task.enforced_lease()), (Some(LEASE), None));
}
