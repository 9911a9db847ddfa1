//! The leader fails a volume over only after the lease, and only within its label.

use swarm_planner::{delay_failovers, update_labels};
use swarm_types::object::volume_operation::OperationKind::Failover;
use swarm_types::problem::{ProblemKind, Severity};
use swarm_types::volume_policy::{AUTO_FAILOVER_LABEL, STANDBY_LABEL};
use swarm_types::{Change, Cluster, ServiceId, StopNotice, TaskStatus};

use super::Rig;
use super::agents::failed;
use super::operations::{SECOND, assert_has};

fn label(rig: &mut Rig, name: &str, max_loss: &str) -> String {
    rig.label(name, STANDBY_LABEL, "1m").expect("it is valid");
    rig.label(name, AUTO_FAILOVER_LABEL, max_loss).expect("it is valid").join("\n")
}

fn unlabel(rig: &mut Rig, name: &str) {
    let volume = rig.status(name).volume;
    let keys = [AUTO_FAILOVER_LABEL.to_owned()];
    let decision = update_labels(&rig.world.view(), &volume, &[].into(), &keys);
    rig.commit(decision.expect("it has the label"));
}

/// A task on n0 whose volumes `pg` and `wal` got the label while it ran.
pub(super) fn protected() -> (Rig, ServiceId) {
    let (mut rig, db) = Rig::with_database(&["pg", "wal"]);
    label(&mut rig, "pg", "5m");
    label(&mut rig, "wal", "5m");
    let task = rig.world.wanted_in(db, 1);
    let status = TaskStatus { lease_index: task.lease_index(), revision: 1, ..task.status.clone() };
    rig.world.observe(task.id, status).expect("the report is taken");
    rig.warm_up();
    rig.finish();
    (rig, db)
}

/// Seconds until the service runs; `None` if that takes over three minutes.
fn runs_after(rig: &mut Rig, db: ServiceId) -> Option<u32> {
    (0..180).find(|_| {
        rig.finish();
        rig.world.pass(SECOND);
        !rig.nodes_of(db).is_empty()
    })
}

fn standby(rig: &Rig) -> usize {
    rig.number(rig.activity("pg").standby.expect("it has a standby copy").node)
}

/// The failover of [`protected`], before the standby node has answered.
fn started() -> (Rig, ServiceId) {
    let (mut rig, db) = protected();
    rig.world.down(rig.nodes[0]);
    rig.wait(33 * SECOND);
    assert_eq!(rig.kind("pg"), Some(Failover));
    (rig, db)
}

#[test]
fn each_loss_fails_over_after_the_lease_and_leaves_a_warning() {
    let (mut rig, db) = protected();
    for round in 1..=20 {
        let old = rig.nodes_of(db)[0];
        let new = standby(&rig);
        if round % 3 == 0 {
            rig.world.update(db, |spec| spec.task.force_update += 1);
            rig.world.settle();
        }

        rig.write();
        rig.world.down(rig.nodes[old]);

        assert_eq!(runs_after(&mut rig, db), Some(33), "{round}");
        rig.wait(10 * SECOND);
        rig.finish();
        assert_eq!((rig.nodes_of(db), standby(&rig)), (vec![new], 3 - old - new));
        rig.up(old);
        rig.finish();
        let mut problems = rig.world.problems();
        assert!(problems.iter().all(|it| it.severity == Severity::Warning), "{problems:?}");
        problems.retain(|it| it.kind == ProblemKind::Failover && it.object == "pg");
        assert_eq!(problems.len(), round);
        assert_has(&problems[0].text, "UTC are only in the old copy pg");
    }
}

#[test]
fn node_that_loses_its_pool_and_then_dies_fails_over() {
    let (mut rig, db) = protected();
    let target = standby(&rig);

    rig.lose_pool();
    rig.world.down(rig.nodes[0]);
    runs_after(&mut rig, db);

    assert_eq!(rig.nodes_of(db), [target]);
}

#[test]
fn no_node_is_told_to_remove_a_part_of_an_old_group() {
    let (mut rig, db) = started();

    runs_after(&mut rig, db).expect("it fails over");

    for name in ["pg", "wal"] {
        assert!(rig.activity(name).spare.iter().all(|it| it.node != rig.nodes[0]), "{name}");
    }
}

#[test]
fn blocker_prevents_the_failover_and_is_named_in_a_fault() {
    type Edit = fn(&mut Rig);
    let cases: [(&str, Edit); 9] = [
        ("old at the end of the lease", |rig| rig.world.pass(268 * SECOND)),
        ("accepts 29s", |rig| _ = label(rig, "wal", "29s")),
        ("volume wal shares services with it", |rig| unlabel(rig, "wal")),
        ("shut down cleanly", |rig| rig.world.stop(rig.nodes[0], StopNotice::Host)),
        ("shut down cleanly", |rig| rig.world.stop(rig.nodes[0], StopNotice::Daemon)),
        ("has not confirmed the lease", |rig| {
            unlabel(rig, "pg");
            label(rig, "pg", "5m");
        }),
        ("a plain container", |rig| {
            rig.edit_disk(0, |disk| {
                disk.values_mut().for_each(|it| it.has_container_writer = true)
            });
        }),
        ("is not ready", |rig| {
            let node = rig.nodes[standby(rig)];
            rig.world.down(node);
        }),
        ("the cluster was restored", |rig| {
            let cluster = Cluster::clone(rig.world.view().cluster().expect("it is founded"));
            rig.world.change(Change::SetCluster(Box::new(Cluster { epoch: 2, ..cluster })));
            (1..3).for_each(|node| rig.up(node));
        }),
    ];
    for (reason, edit) in cases {
        let (mut rig, db) = protected();
        edit(&mut rig);

        rig.world.down(rig.nodes[0]);

        assert_eq!(runs_after(&mut rig, db), None, "{reason}");
        let problem = rig.world.problems().into_iter().find(|it| it.key == "volume/pg");
        let problem = problem.expect("the volume is unavailable");
        assert_has(&problem.text, reason);
        assert_eq!(problem.severity, Severity::Fault, "{reason}");
    }
}

#[test]
fn node_that_returns_before_the_switch_keeps_the_volume() {
    let (mut rig, db) = started();
    rig.work();

    rig.up(0);
    rig.finish();

    assert_eq!((rig.nodes_of(db), rig.kind("pg")), (vec![0], None));
    rig.check_writes("pg");
}

#[test]
fn started_failover_waits_after_an_outage_or_a_failure_and_ends_on_request() {
    type Event = fn(&mut Rig);
    let cases: [(Event, Option<u32>); 4] = [
        (|rig| _ = rig.commit(delay_failovers(&rig.world.view(), rig.world.now)), Some(120)),
        (
            |rig| {
                let operation = rig.operation("pg");
                rig.send(operation.node, operation.id, &failed("no image"));
            },
            Some(10),
        ),
        (|rig| _ = rig.cancel("pg"), None),
        (|rig| unlabel(rig, "wal"), None),
    ];
    for (event, expected) in cases {
        let (mut rig, db) = started();

        event(&mut rig);

        assert_eq!(runs_after(&mut rig, db), expected);
    }
}

#[test]
fn lost_standby_node_is_replaced_at_once() {
    let (mut rig, _) = protected();
    let old = standby(&rig);

    rig.world.down(rig.nodes[old]);
    rig.finish();

    assert_eq!(standby(&rig), 3 - old);
}

#[test]
fn lease_follows_the_label_and_the_heartbeat_without_a_restart() {
    let (mut rig, db) = protected();
    let task = rig.world.wanted_in(db, 1).id;
    let leases = |rig: &Rig| (rig.world.task(task).lease(), rig.world.task(task).enforced_lease());
    assert_eq!(leases(&rig), (Some(30 * SECOND), Some(30 * SECOND)));

    let mut spec = rig.world.view().cluster().expect("it is founded").spec.clone();
    spec.heartbeat_period = 20 * SECOND;
    rig.world.change(Change::UpdateCluster(Box::new(spec)));
    assert_eq!(leases(&rig), (Some(120 * SECOND), None));

    unlabel(&mut rig, "pg");
    unlabel(&mut rig, "wal");
    rig.finish();
    assert_eq!((leases(&rig), rig.world.wanted_in(db, 1).id), ((None, None), task));
}

#[test]
fn label_needs_a_standby_copy_and_names_its_price() {
    let (mut rig, _) = Rig::with_database(&["pg", "wal"]);
    assert_has(
        &rig.label("pg", AUTO_FAILOVER_LABEL, "5m").expect_err("it is alone"),
        STANDBY_LABEL,
    );

    let warnings = label(&mut rig, "pg", "90s");

    for part in ["have no quorum", "fewer than three managers", "volume wal shares", "1m43s old"] {
        assert_has(&warnings, part);
    }
}

#[test]
fn only_one_group_fails_over_into_the_room_for_one() {
    for (gibibytes, expected) in [(1, 2), (3, 1)] {
        let mut rig = Rig::with_repository(2);
        let names = ["one", "two"];
        rig.service("load", 1, &[], |spec| {
            super::constrain(spec, 1);
            spec.task.resources.reservations.memory_bytes = 4 << 30;
        });
        for name in names {
            rig.create_on(0, name);
            let service = rig.service(name, 1, &[name], |spec| {
                spec.task.resources.reservations.memory_bytes = gibibytes << 30;
            });
            rig.finish();
            rig.warm_up();
            label(&mut rig, name, "5m");
            rig.finish();
            rig.crash(service);
            rig.finish();
        }

        rig.world.down(rig.nodes[0]);
        for _ in 0..50 {
            rig.wait(SECOND);
            rig.finish();
        }

        let moved = names.iter().filter(|it| rig.status(it).node == Some(rig.nodes[1]));
        assert_eq!(moved.count(), expected);
    }
}

#[test]
fn new_heartbeat_period_does_not_block_a_failover() {
    let (mut rig, db) = started();
    let mut spec = rig.world.view().cluster().expect("it is founded").spec.clone();
    spec.heartbeat_period = 20 * SECOND;

    rig.world.change(Change::UpdateCluster(Box::new(spec)));

    assert_eq!(runs_after(&mut rig, db), Some(0));
}

#[test]
fn stopped_daemon_is_a_fault_of_the_service_after_the_lease() {
    let (mut rig, _) = protected();
    rig.world.stop(rig.nodes[0], StopNotice::Daemon);
    for expected in [None, Some(Severity::Fault)] {
        rig.wait(20 * SECOND);
        let ended = rig.world.problems().into_iter().find(|it| it.text.contains("of its lease"));
        assert_eq!(ended.map(|it| it.severity), expected);
    }
}

#[test]
fn short_lease_of_the_service_gets_a_warning() {
    let (mut rig, _, _) = super::restores::saved(10);
    assert_has(&label(&mut rig, "pg", "5m"), "raise their stop-after-disconnect to 30s");
}

#[test]
fn update_outlasts_a_failover() {
    let (mut rig, db) = protected();
    rig.world.update(db, |spec| spec.task.force_update += 1);
    rig.world.settle();

    rig.world.down(rig.nodes[0]);

    assert_eq!(runs_after(&mut rig, db), Some(33));
    assert!(!rig.world.view().service(&db).expect("it exists").is_paused());
}

#[test]
fn tasks_without_data_leave_the_room_of_a_failover_until_it_is_given_up() {
    for is_given_up in [false, true] {
        let mut rig = Rig::with_repository(2);
        rig.create_on(0, "pg");
        let db = rig
            .service("db", 1, &["pg"], |it| it.task.resources.reservations.memory_bytes = 3 << 30);
        rig.finish();
        rig.warm_up();
        label(&mut rig, "pg", "5m");
        rig.finish();
        rig.crash(db);
        let web =
            rig.service("web", 4, &[], |it| it.task.resources.reservations.memory_bytes = 2 << 30);
        rig.finish();

        rig.world.down(rig.nodes[0]);
        rig.wait(SECOND);
        if is_given_up {
            unlabel(&mut rig, "pg");
        }

        let found = (runs_after(&mut rig, db).is_some(), rig.nodes_of(web).len());
        assert_eq!(found, if is_given_up { (false, 4) } else { (true, 2) });
    }
}

#[test]
fn no_forced_command_is_advised_while_the_failover_is_pending() {
    let (mut rig, _) = protected();
    let all = |rig: &Rig| format!("{:#?}", rig.world.problems());

    rig.world.down(rig.nodes[0]);
    rig.wait(31 * SECOND);

    assert!(!all(&rig).contains("--force"), "{}", all(&rig));
    unlabel(&mut rig, "wal");
    assert_has(&all(&rig), "`swarm volume failover --force pg`");
}

#[test]
fn task_with_data_on_the_standby_node_keeps_its_room_after_a_crash() {
    let mut rig = Rig::with_repository(2);
    rig.create_on(0, "pg");
    rig.create_on(1, "mail");
    let db =
        rig.service("db", 1, &["pg"], |it| it.task.resources.reservations.memory_bytes = 5 << 30);
    rig.finish();
    rig.warm_up();
    label(&mut rig, "pg", "5m");
    rig.finish();
    rig.crash(db);
    let mail = rig
        .service("mail", 1, &["mail"], |it| it.task.resources.reservations.memory_bytes = 5 << 30);
    rig.finish();
    rig.world.down(rig.nodes[0]);
    rig.wait(SECOND);

    rig.crash(mail);
    rig.wait(5 * SECOND);

    assert_eq!(rig.nodes_of(mail), [1]);
}
