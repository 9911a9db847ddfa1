//! A move takes a group with all its writes to another node, or leaves it where it is.

use swarm_planner::moved_copies;
use swarm_planner::{JobReport, VolumeState, release_volume, volume_jobs};
use swarm_state::Removal;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::object::volume_operation::OperationKind::{
    Backup, Import, Move, Restore, Standby,
};
use swarm_types::object::volume_operation::OperationPhase::{self, Copying, Finishing, Stopping};
use swarm_types::object::volume_operation::OperationProgress;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::ServiceMode;
use swarm_types::spec::task::RestartCondition;
use swarm_types::{Change, ServiceId, TaskState};

use super::agents::{done, failed};
use super::operations::{HOUR, SECOND, WEEK, assert_has};
use super::{Rig, constrain, mount, mounts_of};

const PHASES: [OperationPhase; 3] = [Copying, Stopping, Finishing];
const JOB: ServiceMode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };

type Event = fn(&mut Rig, ServiceId);

/// The move of `pg` and `wal` from n0 to n1, in that phase.
fn moving(phase: OperationPhase) -> (Rig, ServiceId) {
    let (mut rig, db) = Rig::with_database(&["pg", "wal"]);
    rig.world.update(db, |spec| spec.task.force_update += 1);
    rig.wait(HOUR);
    rig.begin(Move, "pg", Some(1));
    if phase != Copying {
        rig.work();
        rig.world.settle();
    }
    rig.write();
    if phase == Finishing {
        rig.run();
    }
    assert_eq!((rig.operation("wal").phase, rig.status("pg").state), (phase, VolumeState::Moving));
    (rig, db)
}

#[test]
fn move_restarts_the_service_on_the_target_under_every_restart_policy() {
    use RestartCondition::{Any, None, OnFailure};
    for (condition, max_attempts) in [(Any, 0), (Any, 1), (OnFailure, 1), (None, 0)] {
        let mut rig = Rig::new(3);
        rig.create_on(0, "pg");
        let db = rig.service("db", 1, &["pg"], |spec| {
            spec.task.restart.condition = condition;
            spec.task.restart.max_attempts = max_attempts;
        });
        rig.finish();

        for target in [1, 2, 0] {
            rig.begin(Move, "pg", Some(target));
            rig.finish();

            assert_eq!(rig.nodes_of(db), [target], "{condition:?} {max_attempts}");
        }
        assert_eq!(rig.writes(rig.nodes[0], "pg").len(), 7, "4 starts and 3 ends");
    }
}

#[test]
fn move_takes_the_volumes_that_tasks_link_and_no_others() {
    let chain = [(1, &["v1"][..]), (1, &["v1", "v2"]), (0, &["v2", "v3"]), (1, &["v4"])];
    for (services, expected) in [
        (&chain[..], [1, 1, 1, 0]),
        (&[(4, &["v{{.Task.Slot}}"][..])], [1, 0, 0, 0]),
        (&[(3, &["v{{.Task.Slot}}", "v4:single"][..])], [1, 1, 1, 1]),
    ] {
        let mut rig = Rig::new(2);
        let names = ["v1", "v2", "v3", "v4"];
        names.iter().for_each(|name| rig.create_on(0, name));
        for (number, (replicas, mounts)) in services.iter().enumerate() {
            let service = rig.service(&format!("s{number}"), 1.max(*replicas), mounts, |_| {});
            rig.finish();
            rig.world.scale(service, *replicas);
        }
        rig.finish();

        rig.start(Move, "v1", None, |it| it.force = true).unwrap();
        rig.finish();

        assert_eq!(names.map(|name| rig.status(name).node), expected.map(|it| Some(rig.nodes[it])));
        names.iter().for_each(|name| rig.check_writes(name));
        assert!(
            rig.world
                .view()
                .tasks()
                .all(|it| !it.wanted() || it.status.state == TaskState::Running)
        );
    }
}

#[test]
fn move_completes_despite_a_change_of_the_service_in_any_phase() {
    let cases: [(&str, usize, Event); 6] = [
        ("update", 1, |rig, db| rig.world.update(db, |spec| spec.task.force_update += 1)),
        ("rollback", 1, |rig, db| {
            rig.world.change(Change::RollbackService(
                db,
                Box::new(UpdateStatus::new(UpdateState::RollbackStarted, rig.world.now)),
            ));
        }),
        ("scale up", 2, |rig, db| rig.world.scale(db, 2)),
        ("scale to 0", 0, |rig, db| rig.world.scale(db, 0)),
        ("remove", 0, |rig, db| rig.world.change(Change::RemoveService(db))),
        ("drain", 1, |rig, _| rig.world.set_availability(rig.nodes[0], Availability::Drain)),
    ];
    for (name, tasks, event) in cases {
        for phase in PHASES {
            let (mut rig, db) = moving(phase);

            event(&mut rig, db);
            rig.finish();
            rig.wait(HOUR);

            assert_eq!(rig.error("pg", Move), "", "{name} {phase:?}");
            assert_eq!(rig.nodes_of(db), vec![1; tasks], "{name} {phase:?}");
            assert!(rig.world.view().service(&db).is_none_or(|it| !it.is_updating()));
            rig.check_writes("wal");
        }
    }
}

#[test]
fn failed_move_leaves_the_service_on_the_old_node_in_any_phase() {
    let cases: [(&str, Event); 6] = [
        ("a user cancelled it", |rig, _| _ = rig.cancel("wal")),
        ("node n1 is down", |rig, _| rig.world.down(rig.nodes[1])),
        ("node n0 is down", |rig, _| {
            rig.world.down(rig.nodes[0]);
            rig.run();
            rig.up(0);
        }),
        ("no space", |rig, _| {
            rig.send(rig.nodes[0], rig.operation("pg").id, &failed("no space"));
        }),
        ("node n1 cannot run service db", |rig, db| rig.world.update(db, |it| constrain(it, 0))),
        ("now also mounts volume extra", |rig, db| {
            rig.create_on(0, "extra");
            rig.service("other", 1, &["extra"], |_| {});
            rig.world.update(db, |spec| mounts_of(spec).push(mount("extra")));
        }),
    ];
    for (error, event) in cases {
        for phase in PHASES {
            let (mut rig, db) = moving(phase);

            event(&mut rig, db);
            rig.finish();

            assert_has(&rig.error("pg", Move), error);
            assert_eq!((rig.nodes_of(db), rig.kind("wal")), (vec![0], None), "{error} {phase:?}");
            rig.check_writes("pg");
        }
    }
}

#[test]
fn move_fails_when_the_source_loses_its_copy_or_the_target_lacks_the_new_one() {
    let (mut rig, _) = moving(Copying);
    rig.run();
    rig.edit_disk(0, |disk| _ = disk.remove("wal"));
    assert_eq!(volume_jobs(&rig.world.view(), rig.nodes[0]), []);
    rig.run();
    assert_has(&rig.error("pg", Move), "volume wal is lost");

    let (mut rig, db) = moving(Finishing);
    rig.send(rig.nodes[0], rig.operation("pg").id, &done(Finishing, 0));
    rig.run();

    assert_has(&rig.error("pg", Move), "node n1 does not have the copy pg.incoming-");
    assert_eq!(rig.nodes_of(db), [0]);
}

#[test]
fn move_awaits_a_running_job_for_ten_minutes_and_the_grace_period() {
    for (has_ended, expected) in [(true, 1), (false, 0)] {
        let (mut rig, db) = Rig::with_database(&["pg"]);
        let job = rig.service("migrate", 1, &["pg"], |spec| spec.mode = JOB);
        rig.run();
        let task = rig.world.wanted_in(db, 1).id;
        rig.begin(Move, "pg", Some(1));
        rig.finish();
        rig.wait(609 * SECOND);
        assert_eq!((rig.operation("pg").phase, rig.world.wanted_in(db, 1).id), (Stopping, task));

        if has_ended {
            rig.world.report(rig.world.wanted(job)[0].id, TaskState::Complete);
        } else {
            rig.world.pass(SECOND);
        }
        rig.finish();

        assert_eq!(rig.nodes_of(db), [expected]);
        assert_eq!(rig.error("pg", Move).contains("has not stopped within 610 s"), !has_ended);
    }
}

#[test]
fn late_and_foreign_reports_change_nothing() {
    for phase in PHASES {
        let (mut rig, _) = moving(phase);
        let id = rig.operation("pg").id;
        let before = rig.world.view().applied();
        let failure = failed("no");
        let unknown = rig.ids.draw();

        for report in [done(phase, 0), failure] {
            rig.send(rig.nodes[1], id, &report);
            rig.send(rig.nodes[2], id, &report);
            rig.send(rig.nodes[0], unknown, &report);
        }
        for other in PHASES.into_iter().filter(|it| *it != phase || *it == Stopping) {
            rig.send(rig.nodes[0], id, &done(other, 0));
        }

        assert_eq!(rig.world.view().applied(), before, "{phase:?}");
    }
}

#[test]
fn jobs_go_to_both_nodes_and_do_not_change_with_progress() {
    let (mut rig, _) = moving(Copying);
    let jobs = |rig: &Rig| [0, 1, 2].map(|it| volume_jobs(&rig.world.view(), rig.nodes[it]));
    let before = jobs(&rig);
    let progress = OperationProgress { bytes: 5, ..Default::default() };

    rig.send(rig.nodes[0], rig.operation("pg").id, &JobReport::Progress(progress));

    assert_eq!((rig.operation("wal").progress, &jobs(&rig)), (progress, &before));
    let [sender, receiver, other] = &before;
    assert_eq!((sender[0].peer_addr.as_str(), sender[0].images.len()), ("192.0.2.1:2377", 0));
    assert_eq!((receiver[0].peer_addr.as_str(), receiver[0].images.len()), ("", 1));
    assert!(other.is_empty());
}

#[test]
fn move_that_cannot_succeed_is_refused() {
    let cases: [(&str, Option<usize>, Event); 8] = [
        ("is already on n0", Some(0), |_, _| {}),
        ("node n1 is not ready", Some(1), |rig, _| rig.world.down(rig.nodes[1])),
        ("cannot read volume pg", Some(1), |rig, _| rig.world.down(rig.nodes[0])),
        ("takes no tasks", Some(1), |rig, _| {
            rig.world.set_availability(rig.nodes[1], Availability::Pause)
        }),
        ("has no port for peers", Some(1), |rig, _| rig.world.up(rig.nodes[1])),
        ("no other node can run", None, |rig, db| rig.world.update(db, |it| constrain(it, 0))),
        ("its backup is in progress", Some(1), |rig, _| rig.begin(Backup, "pg", None)),
        ("node n1 cannot run service", Some(1), |rig, _| {
            // Each service alone fits into the 8 GiB of the node.
            for name in ["a", "b"] {
                rig.service(name, 1, &["pg"], |it| {
                    it.task.resources.reservations.memory_bytes = 5 << 30
                });
            }
        }),
    ];
    for (error, node, event) in cases {
        let (mut rig, db) = Rig::with_database(&["pg"]);
        event(&mut rig, db);

        assert_has(&rig.start(Move, "pg", node, |_| {}).expect_err(error), error);
    }
}

#[test]
fn move_without_a_target_chooses_the_node_with_the_fewest_tasks() {
    for loaded in [1, 2] {
        let (mut rig, db) = Rig::with_database(&["pg"]);
        rig.service("load", 2, &[], |spec| constrain(spec, loaded));
        rig.run();

        rig.begin(Move, "pg", None);
        rig.finish();

        assert_eq!(rig.nodes_of(db), [3 - loaded]);
    }
}

#[test]
fn state_refuses_the_last_pass_while_a_task_may_write() {
    let (mut rig, _) = moving(Stopping);
    let mut activity = rig.activity("pg");
    activity.operation.iter_mut().for_each(|it| it.phase = Finishing);

    let change = Change::SetVolumeActivity(rig.id("pg"), Box::new(activity));

    assert!(rig.world.try_change(change).is_err());
}

#[test]
fn copies_of_a_running_move_cannot_be_removed() {
    let (mut rig, db) = moving(Finishing);
    rig.world.change(Change::RemoveService(db));
    let job = volume_jobs(&rig.world.view(), rig.nodes[0]).remove(0);
    rig.perform(rig.nodes[0], &job);

    let view = rig.world.view();
    for node in view.nodes().filter(|node| node.id != rig.nodes[2]) {
        for removal in [Removal::Named, Removal::Prune] {
            let refusal = release_volume(&view, node, &node.volumes[0], removal);
            assert_has(&refusal.expect_err("it stays").to_string(), "its move is in progress");
        }
    }
    for change in [Change::RemoveVolume(rig.id("pg")), Change::ResetVolume(rig.id("pg"))] {
        assert!(rig.world.try_change(change).is_err());
    }
}

#[test]
fn source_of_a_move_is_removed_after_a_week_unless_it_may_be_the_last_trace() {
    let cases: [(&str, Event); 7] = [
        ("nothing", |_, _| {}),
        ("adopt", |rig, _| {
            let volume = rig.id("pg");
            let node = rig.nodes[1];
            rig.world.change(Change::AdoptVolume { volume, node, name: "pg".to_owned() });
        }),
        ("restore", |rig, _| {
            rig.store_backup("pg", &[0]);
            rig.begin(Restore, "pg", None);
        }),
        ("import", |rig, _| {
            rig.create_on(1, "archive");
            rig.start(Import, "pg", None, |it| it.copy = "archive".into()).expect("accepted");
        }),
        ("restore of the cluster", |rig, _| {
            rig.world.state.forget_sessions().expect("the nodes do not conflict");
            rig.world.dirty.mark(swarm_planner::Scope::All);
            (0..3).for_each(|node| rig.up(node));
        }),
        ("target is down", |rig, _| rig.world.down(rig.nodes[1])),
        ("target is wiped", |rig, _| rig.edit_disk(1, |disk| disk.clear())),
    ];
    for (name, event) in cases {
        let (mut rig, db) = moving(Copying);
        rig.finish();
        event(&mut rig, db);
        rig.finish();
        rig.wait(WEEK - SECOND);
        assert!(rig.obsolete().is_empty(), "{name}");

        rig.wait(SECOND);
        rig.finish();

        assert_eq!(rig.disks[&rig.nodes[0]].contains_key("pg"), name != "nothing", "{name}");
    }
}

#[test]
fn each_source_expires_a_week_after_its_own_move() {
    for is_deleted_by_user in [false, true] {
        let (mut rig, _) = Rig::with_database(&["pg"]);
        for target in [1, 2] {
            rig.begin(Move, "pg", Some(target));
            rig.finish();
            rig.wait(HOUR);
        }
        rig.edit_disk(0, |disk| disk.retain(|_, _| !is_deleted_by_user));

        rig.wait(WEEK - 2 * HOUR);
        rig.finish();

        let activity = rig.activity("pg");
        assert_eq!(Vec::from_iter(activity.spare.moved().map(|it| it.0)), [rig.nodes[1]]);
        assert_eq!([0, 1].map(|it| rig.disks[&rig.nodes[it]].len()), [0, 1]);
    }
}

#[test]
fn frequent_moves_leave_the_three_newest_sources() {
    let (mut rig, _) = Rig::with_database(&["pg"]);
    rig.unpool(&["pg"]);

    for target in [1, 2, 0].repeat(7) {
        rig.begin(Move, "pg", Some(target));
        rig.finish();
    }

    let sources = Vec::from_iter(rig.activity("pg").spare.moved().map(|it| it.0));
    assert_eq!(sources, rig.nodes[..3]);
    assert_eq!(rig.disks.values().flatten().count(), 4);
}

#[test]
fn move_keeps_the_standby_copy_unless_it_is_on_the_target() {
    for (target, is_retained) in [(1, false), (2, true)] {
        let (mut rig, _) = Rig::with_database(&["pg"]);
        rig.begin(Standby, "pg", Some(1));
        rig.finish();

        rig.begin(Move, "pg", Some(target));
        rig.finish();

        assert_eq!(rig.activity("pg").standby.is_some(), is_retained);
    }
}

#[test]
fn move_joins_a_group_that_a_restore_has_split() {
    let (mut rig, db) = Rig::with_database(&["files", "pg"]);
    rig.store_backup("pg", &[0]);
    rig.begin(Restore, "pg", Some(1));
    rig.finish();
    assert_has(&rig.reason(db), "swarm volume move pg n0");

    rig.begin(Move, "files", Some(1));
    rig.finish();

    assert_eq!((rig.error("files", Move), rig.nodes_of(db)), (String::new(), vec![1]));
}

#[test]
fn only_the_source_of_a_move_must_rename_its_copy() {
    let (mut rig, _) = Rig::with_database(&["pg"]);
    let renames = |rig: &Rig| {
        rig.nodes.iter().map(|it| moved_copies(&rig.world.view(), *it).len()).collect::<Vec<_>>()
    };
    rig.begin(Move, "pg", Some(1));
    assert_eq!(renames(&rig), [0, 0, 0]);

    rig.finish();
    assert_eq!(renames(&rig), [1, 0, 0]);
    rig.begin(Move, "pg", Some(0));
    rig.finish();

    assert_eq!(renames(&rig), [0, 1, 0]);
}
