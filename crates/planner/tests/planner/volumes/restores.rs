//! Restores, imports and failovers replace the current copy, and keep the old one.

use swarm_planner::{VolumeState, check_orphaned_writer, volume_jobs};
use swarm_types::object::node::StopNotice;
use swarm_types::object::volume_operation::OperationKind::{
    self, Backup, Failover, Import, Move, Restore, RestoreAs, Standby,
};
use swarm_types::object::volume_operation::OperationPhase;
use swarm_types::spec::service::{Dependency, DependencyCondition, ServiceMode, ServiceSpec};
use swarm_types::spec::task::TaskRuntime;
use swarm_types::volume_policy::STANDBY_LABEL;
use swarm_types::{Change, ServiceId};

use super::agents::failed;
use super::operations::{HOUR, SECOND, assert_has};
use super::{Rig, constrain};

const KINDS: [OperationKind; 3] = [Restore, Import, Failover];

/// A database on n0 with a backup, and with a standby copy and an archive on n1. All three have the
/// returned writes, and the current copy has one more.
pub(super) fn saved(lease_seconds: u32) -> (Rig, ServiceId, Vec<u64>) {
    let mut rig = Rig::with_repository(2);
    rig.create_on(0, "pg");
    let db = rig.service("db", 1, &["pg"], |spec| {
        let TaskRuntime::Container(container) = &mut spec.task.runtime else { return };
        container.stop_after_disconnect = lease_seconds * SECOND;
    });
    rig.finish();
    rig.warm_up();
    rig.label("pg", STANDBY_LABEL, "24h").expect("it is valid");
    rig.begin(Backup, "pg", None);
    rig.finish();
    let writes = rig.writes(rig.nodes[0], "pg");
    rig.publish(rig.nodes[1], "archive", rig.id("pg"), writes.clone());
    rig.write();
    (rig, db, writes)
}

/// Asks for a new copy on n1.
pub(super) fn replace(
    rig: &mut Rig,
    kind: OperationKind,
    force: bool,
) -> Result<Vec<String>, String> {
    rig.start(kind, "pg", Some(1), |it| {
        it.copy = "archive".into();
        it.force = force;
    })
}

#[test]
fn older_data_restarts_a_dependent_once_and_only_after_its_database() {
    let join_stack = |spec: &mut ServiceSpec| {
        spec.annotations.labels.insert("com.docker.stack.namespace".into(), "shop".into());
        spec.annotations.fields.stack = "shop".to_owned();
    };
    for (kind, goes_back) in [(Failover, true), (Restore, true), (Move, false)] {
        let (mut rig, db, _) = saved(0);
        rig.world.update(db, join_stack);
        let job = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
        let server = ServiceMode::Replicated { replicas: 2 };
        let dependents = [("app", true, server), ("other", false, server), ("job", true, job)];
        let [app, other, job] = dependents.map(|(name, restart, mode)| {
            rig.service(name, 1, &[], |spec| {
                let condition = DependencyCondition::Healthy;
                spec.depends_on = vec![Dependency { service: "db".to_owned(), condition, restart }];
                spec.mode = mode;
                join_stack(spec);
                constrain(spec, 1);
            })
        });
        rig.finish();
        rig.wait(SECOND);
        let tasks = |rig: &Rig, id| Vec::from_iter(rig.world.wanted(id).iter().map(|it| it.id));
        let before = [app, other, job].map(|id| tasks(&rig, id));
        if kind == Failover {
            rig.world.down(rig.nodes[0]);
        }

        replace(&mut rig, kind, true).expect("it may start");
        let is_back = (0..50).any(|_| {
            rig.world.settle();
            assert_eq!(tasks(&rig, app), before[0], "{kind:?}");
            for task in rig.world.tasks(db) {
                rig.step(&task);
            }
            rig.work();
            rig.nodes_of(db) == [1]
        });
        assert!(is_back, "{kind:?}");
        rig.finish();

        let after = [app, other, job].map(|id| tasks(&rig, id));
        assert_eq!(rig.nodes_of(app), [1, 1], "{kind:?}");
        assert!(after[0].iter().all(|it| before[0].contains(it) != goes_back), "{kind:?}");
        assert_eq!(after[1..], before[1..], "{kind:?}");
        rig.crash(db);
        rig.wait(HOUR);
        assert_eq!(tasks(&rig, app), after[0], "{kind:?}");
        rig.world.update(other, |spec| spec.depends_on[0].restart = true);
        rig.crash(db);
        rig.wait(HOUR);
        assert_eq!(tasks(&rig, other), after[1], "{kind:?}");
    }
}

#[test]
fn new_copy_has_the_saved_writes_and_the_old_copy_stays() {
    for kind in [Restore, Import] {
        let (mut rig, db, writes) = saved(0);

        replace(&mut rig, kind, false).expect("the old node confirms the end");
        assert_eq!(rig.status("pg").state, VolumeState::Restoring);
        rig.finish();

        let found = rig.writes(rig.nodes[1], "pg");
        assert_eq!(
            (rig.nodes_of(db), &found[..found.len() - 1]),
            (vec![1], &writes[..]),
            "{kind:?}"
        );
        assert_eq!(rig.writes(rig.nodes[0], "pg").len(), writes.len() + 2);
        assert_eq!(rig.activity("pg").spare.moved().next(), None);
    }
}

#[test]
fn replacement_of_a_copy_on_a_lost_node_needs_force() {
    for kind in KINDS {
        let (mut rig, db, _) = saved(0);
        rig.world.down(rig.nodes[0]);
        rig.run();

        assert_has(&replace(&mut rig, kind, false).expect_err("it may write"), "add --force");
        let warnings = replace(&mut rig, kind, true).expect("it is forced");
        rig.finish();

        assert_has(&warnings.concat(), "may still write to the old copy");
        assert_eq!(rig.nodes_of(db), [1], "{kind:?}");
        rig.up(0);
        rig.finish();
        assert_eq!(rig.nodes_of(db), [1], "{kind:?}");
    }
}

#[test]
fn replacement_of_a_copy_on_a_lost_node_waits_for_the_lease() {
    for kind in KINDS {
        for lease in [20, 1800] {
            let (mut rig, db, _) = saved(lease);
            rig.world.down(rig.nodes[0]);

            replace(&mut rig, kind, false).expect("the task has a lease");
            rig.finish();
            rig.wait(lease * SECOND);
            assert_eq!(rig.kind("pg"), Some(kind), "{lease}");
            rig.wait(60 * SECOND);
            rig.finish();

            assert_eq!(rig.nodes_of(db), [1], "{kind:?} {lease}");
        }
    }
}

#[test]
fn restore_fails_without_force_if_the_old_node_is_lost_meanwhile() {
    let (mut rig, _, _) = saved(0);
    replace(&mut rig, Restore, false).expect("it is accepted");

    rig.world.down(rig.nodes[0]);
    rig.finish();

    assert_has(&rig.error("pg", Restore), "add --force");
    assert_eq!(rig.status("pg").node, Some(rig.nodes[0]));
}

#[test]
fn task_on_the_node_that_a_failover_gave_up_blocks_no_later_operation() {
    for (kind, node) in [(Move, 2), (Restore, 1)] {
        let (mut rig, db, _) = saved(0);
        rig.world.down(rig.nodes[0]);
        replace(&mut rig, Failover, true).expect("it is forced");
        rig.finish();
        rig.nodes.push(rig.world.node());
        rig.up(2);

        rig.begin(kind, "pg", Some(node));
        rig.finish();

        assert_eq!((rig.nodes_of(db), rig.error("pg", kind)), (vec![node], String::new()));
    }
}

#[test]
fn missing_new_copy_stops_no_task() {
    for kind in [Import, Failover] {
        let (mut rig, db, _) = saved(0);
        let task = rig.world.wanted_in(db, 1).id;
        rig.world.stop(rig.nodes[0], StopNotice::Daemon);
        replace(&mut rig, kind, true).expect("it is accepted");

        rig.edit_disk(1, |disk| disk.clear());
        rig.finish();

        assert_has(&rig.error("pg", kind), "node n1 does not have the copy");
        assert_eq!(rig.world.wanted_in(db, 1).id, task, "{kind:?}");
        rig.up(0);
        rig.finish();
        assert_eq!(rig.status("pg").standby_problem, None, "a round renews the standby copy");
    }
}

#[test]
fn restore_as_creates_a_volume_and_leaves_the_service_running() {
    let (mut rig, db, writes) = saved(0);
    let task = rig.world.wanted_in(db, 1).id;
    let mut restore_as =
        |name: &str| rig.start(RestoreAs, "pg", Some(1), |it| it.new_volume = name.into());

    assert_has(&restore_as("archive").expect_err("it is taken"), "volume archive exists on n1");
    assert_has(&restore_as("../x").expect_err("it is a path"), "invalid volume name");
    restore_as("copy").expect("the name is free");
    rig.finish();

    assert_eq!(rig.writes(rig.nodes[1], "copy"), writes);
    assert_eq!(
        (rig.status("copy").state, rig.world.wanted_in(db, 1).id),
        (VolumeState::Ready, task)
    );
}

#[test]
fn service_waits_for_the_restore_of_an_unknown_volume() {
    let mut rig = Rig::with_repository(2);
    rig.store_backup("pg", &[0]);
    assert_has(&rig.start(Restore, "pg", None, |_| {}).expect_err("no node"), "add --node");
    rig.begin(Restore, "pg", Some(1));
    let db = rig.service("db", 1, &["pg"], |_| {});
    rig.run();
    assert_eq!(rig.reason(db), "waits for the restore of volume pg");

    rig.finish();

    assert_eq!((rig.nodes_of(db), rig.writes(rig.nodes[1], "pg")), (vec![1], vec![0, 1]));
}

#[test]
fn failed_restore_of_an_unknown_volume_leads_to_no_empty_start() {
    type Sequel = fn(&mut Rig);
    let sequels: [Sequel; 2] = [
        |rig| rig.world.change(Change::ResetVolume(rig.id("pg"))),
        |rig| {
            rig.store_backup("pg", &[0]);
            rig.begin(Restore, "pg", Some(1));
        },
    ];
    for kind in [Restore, Import] {
        for sequel in sequels {
            let mut rig = Rig::with_repository(2);
            replace(&mut rig, kind, false).expect("it is accepted");
            let db = rig.service("db", 1, &["pg"], |_| {});

            rig.finish();
            rig.wait(HOUR);

            assert_has(&rig.reason(db), "`swarm volume reset pg`");
            sequel(&mut rig);
            rig.finish();
            assert_eq!(rig.nodes_of(db).len(), 1);
        }
    }
}

#[test]
fn failover_refuses_standby_copies_of_different_moments() {
    let mut rig = Rig::with_repository(2);
    for name in ["pg", "wal"] {
        rig.create_on(0, name);
        rig.service(name, 1, &[name], |_| {});
        rig.finish();
        rig.begin(Standby, name, None);
        rig.finish();
        rig.wait(SECOND);
    }
    rig.service("both", 1, &["pg", "wal"], |_| {});
    rig.world.down(rig.nodes[0]);

    let refusal = replace(&mut rig, Failover, false).expect_err("the moments differ");

    assert_has(&refusal, "volume wal shares services with pg");
}

#[test]
fn move_back_awaits_the_old_task_on_a_node_that_has_returned() {
    let (mut rig, db, _) = saved(0);
    let old = rig.world.wanted_in(db, 1).id;
    rig.world.down(rig.nodes[0]);
    replace(&mut rig, Failover, true).expect("it is forced");
    rig.finish();
    rig.world.scale(db, 0);
    rig.finish();
    rig.up(0);

    rig.begin(Move, "pg", Some(0));
    rig.work();
    rig.world.settle();

    assert!(rig.world.task(old).may_run());
    assert_eq!(rig.operation("pg").phase, OperationPhase::Stopping);
}

#[test]
fn forced_restore_completes_in_the_round_that_orphans_the_old_task() {
    let (mut rig, db, _) = saved(0);
    rig.world.down(rig.nodes[0]);
    replace(&mut rig, Restore, true).expect("it is forced");
    rig.work();

    rig.wait(25 * HOUR);
    rig.finish();

    assert_eq!(rig.nodes_of(db), [1]);
}

type Loss = fn(&mut Rig, ServiceId);

/// The ways in which the task on n0 is orphaned. The last one also deletes it.
const LOSSES: [Loss; 3] = [
    |rig, _| rig.wait(25 * HOUR),
    |rig, _| remove_first_node(rig),
    |rig, db| {
        rig.world.scale(db, 0);
        remove_first_node(rig);
    },
];

fn remove_first_node(rig: &mut Rig) {
    rig.world.change(Change::RemoveNode {
        node: rig.nodes[0],
        refuse_until: rig.world.now.latest_wall(),
    });
    rig.run();
}

fn check_adoption(rig: &Rig) -> Result<(), String> {
    check_orphaned_writer(&rig.world.view(), &rig.status("pg").volume, rig.world.now)
        .map_err(|it| it.with_advice())
}

#[test]
fn replacement_of_the_copy_of_an_orphaned_task_needs_force() {
    for kind in KINDS {
        for lose in LOSSES {
            let (mut rig, db, _) = saved(0);
            rig.world.down(rig.nodes[0]);
            lose(&mut rig, db);

            let refusal = replace(&mut rig, kind, false).expect_err("it may write");
            assert_has(&refusal, "service db may still write to the old copy on n0");
            assert_eq!(check_adoption(&rig), Err(refusal));
            let warnings = replace(&mut rig, kind, true).expect("it is forced");
            rig.finish();

            assert_has(&warnings.concat(), "may still write to the old copy");
            assert_eq!(rig.status("pg").node, Some(rig.nodes[1]), "{kind:?}");
            assert_eq!(check_adoption(&rig), Ok(()));
        }
    }
}

#[test]
fn replacement_of_the_copy_of_an_orphaned_task_waits_for_the_lease() {
    for kind in KINDS {
        let (mut rig, _, _) = saved(20);
        remove_first_node(&mut rig);

        replace(&mut rig, kind, false).expect("the task has a lease");
        rig.finish();
        rig.wait(20 * SECOND);
        assert!(rig.kind("pg") == Some(kind) && check_adoption(&rig).is_err());
        rig.wait(3 * SECOND);

        assert_eq!(rig.status("pg").node, Some(rig.nodes[1]), "{kind:?}");
    }
}

#[test]
fn node_that_returns_confirms_the_end_of_its_orphaned_task() {
    let (mut rig, db, _) = saved(0);
    rig.world.down(rig.nodes[0]);
    rig.world.scale(db, 0);
    rig.wait(25 * HOUR);
    assert!(check_adoption(&rig).is_err());

    rig.up(0);
    rig.world.down(rig.nodes[0]);

    assert_eq!(check_adoption(&rig), Ok(()));
}

#[test]
fn failover_stops_no_task_if_the_standby_node_refuses() {
    let (mut rig, db, _) = saved(0);
    let task = rig.world.wanted_in(db, 1).id;
    let node = rig.nodes[1];
    rig.world.stop(rig.nodes[0], StopNotice::Daemon);
    replace(&mut rig, Failover, true).expect("it is accepted");
    rig.run();

    let job = volume_jobs(&rig.world.view(), node).remove(0);
    rig.send(node, job.id, &failed("a container mounts it"));
    rig.finish();

    assert_eq!(rig.error("pg", Failover), "a container mounts it");
    assert_eq!(rig.world.wanted_in(db, 1).id, task);
}

#[test]
fn switch_away_from_a_lost_node_reports_no_pause() {
    for kind in KINDS {
        for is_lost in [false, true] {
            let (mut rig, _, _) = saved(0);
            if is_lost {
                rig.world.down(rig.nodes[0]);
            }
            replace(&mut rig, kind, true).expect("it is forced");
            rig.work();

            rig.wait(SECOND);
            rig.finish();

            let pause = rig.activity("pg").outcome(kind).expect("it has ended").pause;
            assert_eq!(pause.is_zero(), is_lost, "{kind:?}");
        }
    }
}

#[test]
fn split_group_is_advised_no_move_from_a_lost_node() {
    let (mut rig, db) = Rig::with_database(&["pg", "wal"]);
    rig.begin(Backup, "pg", None);
    rig.finish();
    rig.world.down(rig.nodes[0]);

    replace(&mut rig, Restore, true).expect("it is forced");
    rig.finish();

    assert_has(
        &rig.reason(db),
        "n0 does not answer; start it again, or see `swarm volume inspect wal`",
    );
}
