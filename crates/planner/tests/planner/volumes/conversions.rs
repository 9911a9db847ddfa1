//! A standby label moves plain volumes into the pool, with one stop.

use swarm_planner::{moved_copies, volume_jobs};
use swarm_types::object::volume_operation::OperationKind::{Backup, Convert};
use swarm_types::object::volume_operation::OperationPhase::{Copying, Finishing};
use swarm_types::problem::{ProblemKind, Severity};
use swarm_types::volume_policy::STANDBY_LABEL;
use swarm_types::{ServiceId, TaskState};

use super::Rig;
use super::agents::failed;
use super::operations::{HOUR, SECOND, WEEK, assert_has};

/// The conversion of `pg` has just started.
fn converting() -> (Rig, ServiceId) {
    let (mut rig, db) = Rig::with_database(&["pg"]);
    rig.unpool(&["pg"]);
    rig.label("pg", STANDBY_LABEL, "10s").expect("it is valid");
    rig.warm_up();
    assert_eq!(rig.kind("pg"), Some(Convert));
    (rig, db)
}

fn reach_last_pass(rig: &mut Rig) {
    rig.work();
    rig.run();
    assert_eq!(rig.operation("pg").phase, Finishing);
}

#[test]
fn only_plain_volumes_are_converted_and_rounds_wait_for_them() {
    for plain in [&["pg", "wal"][..], &["pg"], &["wal"]] {
        let (mut rig, db) = Rig::with_database(&["pg", "wal"]);
        rig.unpool(plain);
        let warnings = rig.label("pg", STANDBY_LABEL, "10s").expect("it is valid");
        rig.warm_up();
        let jobs = volume_jobs(&rig.world.view(), rig.nodes[0]);
        let [job] = &jobs[..] else { panic!("{jobs:?}") };
        assert_eq!(Vec::from_iter(job.volumes.iter().map(|it| it.name())), plain);
        assert_eq!((job.peer, rig.nodes_of(db)), (None, vec![0]));

        rig.write();
        rig.finish();
        // If `pg` itself was not converted, its first round waits until the new task stays healthy.
        rig.wait(10 * SECOND);
        rig.finish();

        assert_has(&warnings.concat(), "stops them once");
        assert_eq!((rig.nodes_of(db), rig.world.tasks(db).len()), (vec![0], 2));
        plain.iter().for_each(|name| rig.check_writes(name));
        assert!(rig.activity("wal").standby.is_some(), "{plain:?}");
        assert!(rig.world.problems().iter().all(|it| it.kind != ProblemKind::StaleCopy));
        assert_eq!(rig.label("pg", STANDBY_LABEL, "1m"), Ok(Vec::new()));
    }
}

#[test]
fn single_host_converts_after_the_database_has_initialized() {
    let mut rig = Rig::new(1);
    rig.service("db", 1, &["pg"], |_| {});
    rig.finish();
    rig.unpool(&["pg"]);
    rig.label("pg", STANDBY_LABEL, "1s").expect("it is valid");

    for (seconds, expected) in [(29, None), (1, Some(Convert))] {
        rig.wait(seconds * SECOND);
        assert_eq!(rig.kind("pg"), expected);
    }
}

#[test]
fn source_of_a_conversion_stays_for_a_week() {
    let (mut rig, _) = converting();
    reach_last_pass(&mut rig);
    rig.work();
    assert_eq!(moved_copies(&rig.world.view(), rig.nodes[0]), []);
    rig.finish();

    for (time, copies) in [(WEEK - HOUR, 2), (HOUR, 1)] {
        rig.wait(time);
        rig.finish();
        assert_eq!(rig.disks[&rig.nodes[0]].len(), copies);
        rig.check_writes("pg");
    }
}

#[test]
fn failed_conversion_is_a_fault_and_stops_the_service_ever_more_rarely() {
    let (mut rig, db) = converting();
    for seconds in [60, 600, 6000, 60_000] {
        reach_last_pass(&mut rig);

        rig.fail_and_retry(&failed("disk error"), seconds);

        assert_eq!(rig.nodes_of(db), [0]);
        rig.check_writes("pg");
        let problem = rig.world.problems().remove(0);
        assert_eq!(problem.severity, Severity::Fault);
        assert_has(&problem.text, "the conversion of volume pg failed");
    }
    rig.cancel("pg").expect("it runs");
    rig.label("pg", STANDBY_LABEL, "10s").expect("it is valid");
    rig.finish();
    assert_eq!(rig.error("pg", Convert) + &rig.faults("pg"), "");
}

#[test]
fn failure_before_the_stop_is_retried_soon_and_stops_nothing() {
    let (mut rig, db) = converting();

    for seconds in [5, 10, 20] {
        rig.fail_and_retry(&failed("no btrfs"), seconds);
    }

    assert_eq!(rig.world.tasks(db).len(), 1);
}

#[test]
fn conversion_gives_way_to_a_rollout_and_ends_with_the_label() {
    let (mut rig, db) = converting();
    rig.world.update(db, |spec| spec.task.force_update += 1);
    rig.world.settle();

    rig.work();
    rig.world.settle();

    assert_eq!(rig.kind("pg"), None);
    assert!(rig.world.problems().iter().any(|it| it.key == "volume/pg/no_standby"));
    rig.run();
    rig.wait(HOUR);
    rig.wait(2 * SECOND);
    assert_eq!(rig.operation("pg").phase, Copying);
    rig.remove_standby_label();
    rig.finish();
    assert_eq!(rig.status("pg").volume.generation, 1);
}

#[test]
fn conversion_gives_way_to_a_start_unless_the_task_is_in_a_crash_loop() {
    for (crashes, expected) in [(1, None), (4, Some(Convert))] {
        let (mut rig, db) = converting();
        for _ in 1..crashes {
            rig.crash(db);
            rig.wait(5 * SECOND);
        }
        rig.world.report(rig.world.wanted(db)[0].id, TaskState::Failed);
        rig.world.settle();
        rig.world.pass(5 * SECOND);
        rig.world.settle();
        rig.world.report(rig.world.wanted(db)[0].id, TaskState::Starting);

        rig.work();
        rig.world.settle();

        assert_eq!(rig.kind("pg"), expected, "{crashes} crashes");
    }
}

#[test]
fn conversion_that_keeps_giving_way_waits_ever_longer_and_at_least_as_long_as_it_has_copied() {
    let (mut rig, db) = converting();
    for (copied, seconds) in [(1, 30), (1, 60), (500, 500), (1, 1000)] {
        rig.wait(copied * SECOND);
        rig.world.update(db, |spec| spec.task.force_update += 1);
        rig.world.settle();
        rig.work();
        rig.world.settle();
        assert_eq!(rig.kind("pg"), None);
        assert_eq!(rig.faults("pg"), "");
        rig.run();

        for (time, expected) in [(seconds - 10, None), (9, None), (1, Some(Convert))] {
            rig.wait(time * SECOND);
            assert_eq!(rig.kind("pg"), expected, "{seconds} s");
        }
    }
}

#[test]
fn conversion_that_a_backup_has_replaced_backs_off_too() {
    let (mut rig, _) = converting();

    rig.begin(Backup, "pg", None);
    rig.finish();

    for (seconds, expected) in [(29, None), (1, Some(Convert))] {
        rig.wait(seconds * SECOND);
        assert_eq!(rig.kind("pg"), expected);
    }
}

#[test]
fn backup_does_not_replace_a_conversion_that_has_stopped_the_service() {
    let (mut rig, _) = converting();
    reach_last_pass(&mut rig);

    let refusal = rig.start(Backup, "pg", None, |_| {}).expect_err("it is busy");

    assert_has(&refusal, "its conversion is in progress");
}

#[test]
fn conversion_waits_for_the_disruption_budget() {
    let mut rig = Rig::with_repository(3);
    let db = rig.service("db", 3, &["pg{{.Task.Slot}}"], |_| {});
    rig.finish();
    rig.unpool(&["pg1"]);
    rig.label("pg1", STANDBY_LABEL, "10s").expect("it is valid");

    for (is_unhealthy, expected) in [(true, None), (false, Some(Convert))] {
        rig.world.report_health(rig.world.wanted_in(db, 3).id, TaskState::Running, is_unhealthy);
        rig.wait(HOUR);
        rig.wait(2 * SECOND);

        assert_eq!(rig.kind("pg1"), expected);
    }
}
