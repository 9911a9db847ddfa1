//! The leader starts backups, checks and standby copies when they are due.

use swarm_planner::{JobReport, Scope, release_volume};
use swarm_state::Removal;
use swarm_types::fault::CopyFault;
use swarm_types::object::service::RunState;
use swarm_types::object::volume_operation::OperationKind::{Backup, Check, Move, Standby};
use swarm_types::object::volume_operation::OperationPhase::Copying;
use swarm_types::object::volume_operation::{Operation, PhaseResult};
use swarm_types::spec::cluster::BackupConfig;
use swarm_types::volume_policy::{BACKUP_BEFORE_LABEL, BACKUP_SCHEDULE_LABEL, STANDBY_LABEL};
use swarm_types::{Change, Cluster, ServiceId};

use super::Rig;
use super::agents::{done, failed};
use super::operations::{HOUR, SECOND, WEEK, assert_has};

/// A database with `pg` and `wal` at midnight. `pg` has a backup each day at 03:00.
fn scheduled() -> (Rig, ServiceId) {
    let (mut rig, db) = Rig::with_database(&["pg", "wal"]);
    // The clock begins at 01:46:40.
    rig.label("pg", BACKUP_SCHEDULE_LABEL, "0 3 * * *").expect("it is valid");
    rig.wait(80_000 * SECOND);
    rig.finish();
    (rig, db)
}

/// Whether the list of problems has one with these words about the backups of `pg`.
fn has_fault(rig: &Rig, words: &str) -> bool {
    let problems = rig.world.problems();
    let mut backups = problems.iter().filter(|it| it.key == "volume/pg/backup");
    backups.any(|it| it.text.contains(&format!("the backup of volume pg {words}")))
}

#[test]
fn drill_starts_no_backup_and_no_standby_round() {
    for (label, value) in [(BACKUP_SCHEDULE_LABEL, "@hourly"), (STANDBY_LABEL, "1m")] {
        let (mut rig, _) = Rig::with_database(&["pg"]);
        let cluster = Cluster::clone(rig.world.view().cluster().expect("it is founded"));
        rig.world.change(Change::SetCluster(Box::new(Cluster { is_drill: true, ..cluster })));
        rig.label("pg", label, value).expect("it is valid");

        rig.wait(3 * HOUR);

        assert_eq!(rig.kind("pg"), None, "{label}");
        assert!(!has_fault(&rig, "is overdue"));
    }
}

#[test]
fn scheduled_backup_reads_only_the_services_of_its_group() {
    let examined = |others: usize| {
        let (mut rig, _) = scheduled();
        for number in 0..others {
            rig.service(&format!("other{number}"), 0, &[format!("v{number}").as_str()], |_| {});
        }
        rig.run();
        rig.world.pass(3 * HOUR);
        let plan = rig.world.step();
        assert_eq!(rig.kind("wal"), Some(Backup));
        plan.examined
    };

    assert_eq!(examined(20), examined(0));
}

#[test]
fn scheduled_backup_saves_the_group_once_at_its_time() {
    let (mut rig, db) = scheduled();
    let task = rig.world.wanted_in(db, 1).id;
    assert_eq!(rig.world.step().wake_at, Some(rig.world.now.after(3 * HOUR)));
    rig.wait(3 * HOUR - SECOND);
    assert_eq!(rig.kind("pg"), None);

    rig.wait(SECOND);
    assert_eq!(rig.kind("wal"), Some(Backup));
    rig.finish();

    let saved = ["pg", "wal"].map(|name| rig.activity(name).last_backup.expect("it is saved"));
    assert_eq!(saved.clone().map(|it| it.snapshot), ["snapshot-0", "snapshot-1"]);
    assert_eq!(saved.map(|it| it.taken_at), [rig.world.now.latest_wall(); 2]);
    assert_eq!(rig.world.plan(Scope::All).groups, []);
    assert_eq!(rig.world.wanted_in(db, 1).id, task);
}

#[test]
fn stopped_stack_keeps_its_backups_unless_they_need_a_task() {
    for has_hook in [false, true] {
        let (mut rig, db) = scheduled();
        let home = rig.nodes_of(db);
        if has_hook {
            rig.label("pg", BACKUP_BEFORE_LABEL, "pg_dump").expect("it is valid");
        }
        rig.world.change(Change::SetRunState(db, RunState::Stopped));
        rig.run();

        rig.wait(5 * HOUR);
        assert_eq!(rig.kind("wal"), (!has_hook).then_some(Backup));
        if has_hook {
            assert!(!has_fault(&rig, ""));
        } else {
            rig.finish();
        }

        rig.world.change(Change::SetRunState(db, RunState::Starting));
        rig.run();
        assert_eq!(rig.kind("wal"), has_hook.then_some(Backup));
        assert!(!has_fault(&rig, ""));
        assert_eq!(rig.nodes_of(db), home);
    }
}

#[test]
fn backup_counts_only_while_its_repository_is_set() {
    for (repository, counts) in [(Some("/backups"), true), (Some("/other"), false), (None, false)] {
        let (mut rig, _) = Rig::with_database(&["pg"]);
        rig.begin(Backup, "pg", None);
        rig.finish();
        let mut spec = rig.world.view().cluster().expect("it is founded").spec.clone();
        spec.backup =
            repository.map(|it| BackupConfig { repository: it.into(), secret: "new".into() });

        rig.world.change(Change::UpdateCluster(Box::new(spec)));

        assert_eq!(rig.lacks_backup("pg"), !counts, "{repository:?}");
    }
}

#[test]
fn backup_follows_the_wall_clock_after_it_was_ahead() {
    for is_saved_while_ahead in [false, true] {
        let (mut rig, _) = scheduled();
        rig.world.pass(5 * HOUR);
        if is_saved_while_ahead {
            rig.run();
            rig.finish();
        }

        rig.world.clock_ahead = 5 * HOUR;
        rig.run();

        assert_eq!(rig.kind("pg"), is_saved_while_ahead.then_some(Backup));
        if is_saved_while_ahead {
            rig.finish();
        }
        rig.wait(3 * HOUR - SECOND);
        assert_eq!((rig.kind("pg"), rig.status("pg").faults(rig.world.clock())), (None, vec![]));
        rig.wait(SECOND);
        assert_eq!(rig.kind("pg"), Some(Backup));
        rig.finish();
        let taken_at = rig.activity("pg").last_backup.map(|it| it.taken_at);
        assert_eq!(taken_at, Some(rig.world.now.wall(5 * HOUR)));
    }
}

#[test]
fn failed_backup_is_named_and_repeated_after_an_hour() {
    for (error, report) in [
        ("wrong password", failed("wrong password")),
        ("has not saved all volumes", done(Copying, 1)),
    ] {
        let (mut rig, _) = scheduled();
        rig.wait(3 * HOUR);

        rig.send(rig.nodes[0], rig.operation("pg").id, &report);
        rig.wait(HOUR - SECOND);

        assert!(has_fault(&rig, "failed") && rig.kind("pg").is_none());
        assert_has(&rig.faults("pg"), error);
        rig.wait(SECOND);
        rig.finish();
        assert_eq!(rig.faults("pg"), "");
    }
}

#[test]
fn backup_that_fails_while_its_task_starts_is_repeated_within_a_minute() {
    for starts_before_failure in [true, false] {
        let (mut rig, db) = scheduled();
        let restart = |rig: &mut Rig| {
            rig.world.update(db, |spec| spec.task.force_update += 1);
            rig.run();
        };
        rig.wait(3 * HOUR);
        if starts_before_failure {
            restart(&mut rig);
        }

        rig.send(rig.nodes[0], rig.operation("pg").id, &failed("no socket"));
        rig.run();
        if !starts_before_failure {
            restart(&mut rig);
        }

        assert_eq!(rig.kind("pg"), None);
        rig.wait(30 * SECOND);
        assert_eq!(rig.kind("pg"), Some(Backup), "{starts_before_failure}");
    }
}

#[test]
fn missed_backup_is_overdue_and_starts_when_the_volume_is_readable_again() {
    type Event = fn(&mut Rig);
    let cases: [(Event, Event); 3] = [
        (|rig| rig.world.down(rig.nodes[0]), |rig| rig.up(0)),
        (
            |rig| {
                let disk = rig.disks[&rig.nodes[0]].clone();
                rig.edit_disk(0, |disk| disk.clear());
                rig.disks.insert(rig.nodes[0], disk);
            },
            |rig| rig.report(rig.nodes[0]),
        ),
        (
            |rig| {
                rig.world.state.forget_sessions().expect("the nodes do not conflict");
                rig.world.dirty.mark(Scope::All);
                (0..2).for_each(|node| rig.up(node));
                rig.world.up(rig.nodes[2]);
            },
            |rig| rig.report(rig.nodes[2]),
        ),
    ];
    for (number, (fault, repair)) in cases.into_iter().enumerate() {
        let (mut rig, _) = scheduled();
        fault(&mut rig);
        rig.wait(4 * HOUR);
        assert!(!has_fault(&rig, "is overdue"));
        rig.wait(SECOND);
        assert!(has_fault(&rig, "is overdue") && rig.kind("pg").is_none());

        repair(&mut rig);
        rig.run();

        assert_eq!(rig.kind("pg"), Some(Backup), "{number}");
    }
}

#[test]
fn volume_without_a_service_gets_one_more_backup_which_runs_no_command() {
    let (mut rig, db) = scheduled();
    rig.label("pg", BACKUP_BEFORE_LABEL, "dump").expect("it is valid");
    rig.world.change(Change::RemoveService(db));
    rig.finish();

    rig.wait(30 * SECOND);
    let jobs = swarm_planner::volume_jobs(&rig.world.view(), rig.nodes[0]);
    assert_eq!(Vec::from_iter(jobs[0].volumes.iter().map(|it| &it.policy().before)), [&None]);
    rig.finish();
    rig.wait(WEEK);

    assert_eq!((rig.kind("pg"), rig.status("pg").faults(rig.world.clock())), (None, vec![]));
    rig.service("db", 0, &["pg"], |_| {});
    rig.run();
    assert_eq!(rig.kind("pg"), Some(Backup));
}

#[test]
fn backup_without_a_repository_is_refused_or_fails() {
    let mut rig = Rig::new(1);
    rig.database();
    assert!(rig.lacks_backup("pg"));

    let warnings = rig.label("pg", BACKUP_SCHEDULE_LABEL, "0 * * * *").expect("it is valid");
    rig.wait(HOUR);

    let refusal = CopyFault::NoRepository.with_advice();
    assert_has(&warnings[0], &refusal);
    assert_eq!(rig.error("pg", Backup), refusal);
    assert_eq!(rig.start(Backup, "pg", None, |_| {}), Err(refusal));
}

#[test]
fn repository_is_checked_weekly_and_a_day_after_a_failure() {
    let (mut rig, _) = Rig::with_database(&["pg"]);
    rig.begin(Backup, "pg", None);
    rig.finish();

    for (interval, report) in
        [(WEEK, done(Copying, 0)), (WEEK, failed("damaged")), (24 * HOUR, done(Copying, 0))]
    {
        rig.wait(interval - SECOND);
        assert_eq!(rig.kind("pg"), None);
        rig.wait(SECOND);
        assert_eq!(rig.kind("pg"), Some(Check));
        rig.send(rig.nodes[0], rig.operation("pg").id, &report);
    }
}

#[test]
fn operation_of_a_user_replaces_a_scheduled_one_which_runs_afterwards() {
    let (mut rig, db) = scheduled();
    rig.wait(3 * HOUR);
    let replaced = rig.operation("pg").id;

    rig.begin(Move, "wal", Some(2));
    rig.send(rig.nodes[0], replaced, &done(Copying, 2));
    assert_eq!(rig.kind("pg"), Some(Move));
    rig.finish();
    rig.wait(5 * SECOND);
    rig.finish();

    assert_eq!((rig.nodes_of(db), rig.error("pg", Backup)), (vec![2], String::new()));
    assert_eq!(
        rig.activity("pg")
            .last_backup
            .map(|it| it.taken_at
                >= rig.activity("pg").spare.moved().next().unwrap().2.latest_wall()),
        Some(true)
    );
}

#[test]
fn standby_copy_stays_on_its_node_and_needs_a_reported_copy() {
    let (mut rig, _) = Rig::with_database(&["pg"]);
    rig.warm_up();
    rig.label("pg", STANDBY_LABEL, "5m").expect("it is valid");
    rig.finish();
    let first = rig.activity("pg").standby.expect("the first round starts at once");
    let node = rig.number(first.node);
    rig.service("load", 2, &[], |spec| super::constrain(spec, node));
    rig.wait(299 * SECOND);
    assert_eq!(rig.kind("pg"), None);

    rig.wait(SECOND);
    rig.finish();
    let second = rig.activity("pg").standby.expect("it has one");
    rig.wait(300 * SECOND);
    rig.send(rig.nodes[0], rig.operation("pg").id, &done(Copying, 1));

    assert_eq!(second.node, first.node);
    assert_has(&rig.error("pg", Standby), "does not have the copy");
    assert_eq!(rig.activity("pg").standby, Some(second));
}

#[test]
fn slow_standby_rounds_do_not_starve_the_backup_of_another_volume_of_the_group() {
    for (replicated, saved) in [("pg", "wal"), ("wal", "pg")] {
        let (mut rig, _) = Rig::with_database(&["pg", "wal"]);
        rig.warm_up();
        rig.label(replicated, STANDBY_LABEL, "1m").expect("it is valid");
        rig.label(saved, BACKUP_SCHEDULE_LABEL, "0 * * * *").expect("it is valid");
        rig.run();

        // The next round is due as soon as this one ends.
        let job = swarm_planner::volume_jobs(&rig.world.view(), rig.nodes[0]).remove(0);
        let Some(JobReport::Done(mut result)) = rig.perform(rig.nodes[0], &job) else {
            panic!("no result")
        };
        rig.wait(HOUR);
        result.age = HOUR;
        rig.send(rig.nodes[0], job.id, &JobReport::Done(result));
        rig.run();

        assert_eq!(rig.kind(saved), Some(Backup), "{saved}");
    }
}

#[test]
fn backup_waits_until_the_node_has_adopted_all_copies_of_the_group() {
    let (mut rig, db) = scheduled();
    rig.world.scale(db, 0);
    rig.run();
    let volume = rig.id("wal");
    let node = rig.nodes[0];
    rig.world.change(Change::AdoptVolume { volume, node, name: "wal".to_owned() });

    rig.wait(3 * HOUR);
    rig.work();
    rig.wait(5 * SECOND);

    assert_eq!((rig.kind("pg"), has_fault(&rig, "failed")), (Some(Backup), false));
}

#[test]
fn backup_records_the_moment_that_it_shows() {
    let (mut rig, _) = Rig::with_database(&["pg"]);
    rig.begin(Backup, "pg", None);
    let Operation { id, started_at, .. } = rig.operation("pg");
    let JobReport::Done(result) = done(Copying, 1) else { panic!("no result") };
    rig.wait(60 * SECOND);

    rig.send(rig.nodes[0], id, &JobReport::Done(PhaseResult { age: 50 * SECOND, ..result }));

    let taken_at = rig.activity("pg").last_backup.map(|it| it.taken_at);
    assert_eq!(taken_at, Some(started_at.latest_wall().after(10 * SECOND)));
}

#[test]
fn delay_of_failed_standby_rounds_grows_to_their_interval_within_limits() {
    for (interval, seconds) in [("1s", 30), ("2m", 120), ("24h", 300)] {
        let (mut rig, _) = Rig::with_database(&["pg"]);
        rig.warm_up();
        rig.label("pg", STANDBY_LABEL, interval).expect("it is valid");

        for _ in 0..8 {
            rig.wait(seconds * SECOND);
            rig.send(rig.nodes[0], rig.operation("pg").id, &failed("too slow"));
        }

        assert_eq!(rig.world.step().wake_at, Some(rig.world.now.after(seconds * SECOND)));
    }
}

#[test]
fn forced_cluster_neither_backs_up_nor_prunes_until_its_lost_nodes_are_removed() {
    let (mut rig, _) = Rig::with_database(&["pg"]);
    rig.label("pg", "swarm.backup.schedule", "@hourly").expect("it is valid");
    rig.begin(Backup, "pg", None);
    let prune = |rig: &Rig| {
        let view = rig.world.view();
        let node = view.node(&rig.nodes[0]).expect("it is there");
        release_volume(&view, node, &super::plain("unused"), Removal::Prune).map(|it| it.change)
    };
    assert_eq!(prune(&rig), Ok(None));

    let cluster = Cluster::clone(rig.world.view().cluster().expect("it is founded"));
    rig.world.change(Change::SetCluster(Box::new(Cluster { epoch: 2, ..cluster })));
    (0..2).for_each(|node| rig.up(node));
    rig.wait(2 * HOUR);
    assert!(rig.kind("pg").is_none() && prune(&rig).is_err());
    rig.world.change(Change::RemoveNode {
        node: rig.nodes[2],
        refuse_until: rig.world.now.latest_wall(),
    });
    rig.run();

    assert_eq!((rig.kind("pg"), prune(&rig)), (Some(Backup), Ok(None)));
}
