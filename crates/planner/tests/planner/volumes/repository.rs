//! The owner of the backup repository, the retention, and the problems of both.

use swarm_planner::JobReport;
use swarm_types::fault::{CopyFault, JobFault, OperationFault, Output};
use swarm_types::history::RestoreSource;
use swarm_types::labels::Kind;
use swarm_types::object::cluster::RepositoryState::{self, Foreign, Missing, Owned};
use swarm_types::object::volume_operation::OperationKind::{Backup, Expire, Move, Restore};
use swarm_types::spec::Annotations;
use swarm_types::volume_policy::{BACKUP_KEEP_LABEL, BACKUP_SCHEDULE_LABEL, Retention};
use swarm_types::{Change, Cluster, Origin, ServiceId};

use super::Rig;
use super::operations::{HOUR, assert_has};

fn saved() -> (Rig, ServiceId) {
    let (mut rig, db) = Rig::with_database(&["pg", "wal"]);
    rig.begin(Backup, "pg", None);
    rig.finish();
    (rig, db)
}

fn set_state(rig: &mut Rig, state: RepositoryState, is_drill: bool) {
    let old = Cluster::clone(rig.world.view().cluster().expect("it is founded"));
    rig.world.change(Change::SetCluster(Box::new(Cluster {
        repository: state.into(),
        is_drill,
        ..old
    })));
}

fn has_problem(rig: &Rig, words: &str) -> bool {
    rig.world.problems().iter().any(|it| it.text.contains(words))
}

#[test]
fn only_the_owner_writes_to_the_repository() {
    for (state, is_drill, reason) in [
        (Foreign, false, "another cluster owns"),
        (Missing, false, "was deleted"),
        (Foreign, true, "drill"),
    ] {
        let (mut rig, _) = saved();
        set_state(&mut rig, state, is_drill);
        rig.label("pg", BACKUP_SCHEDULE_LABEL, "@hourly").expect("it is valid");

        rig.wait(3 * HOUR);

        assert_eq!(rig.kind("pg"), None);
        for kind in [Backup, Expire] {
            assert_has(&rig.start(kind, "pg", None, |_| {}).expect_err("it writes"), reason);
        }
        assert_eq!(has_problem(&rig, "no backups are saved"), !is_drill);
        assert_eq!(rig.activity("pg").last_backup.is_none(), state == Missing);
        set_state(&mut rig, Owned, is_drill);
        rig.run();
        assert_eq!(rig.kind("pg"), (!is_drill).then_some(Backup));
    }
}

#[test]
fn lineage_survives_a_move_and_a_restore_but_no_reset() {
    let (mut rig, db) = saved();
    for kind in [Move, Restore] {
        rig.begin(kind, "pg", None);
        rig.finish();
    }
    assert_eq!(rig.activity("pg").lineage, 0);
    rig.world.change(Change::RemoveService(db));
    rig.run();

    rig.world.change(Change::ResetVolume(rig.id("pg")));

    assert_eq!(rig.activity("pg").lineage, 4);
}

#[test]
fn only_the_label_of_an_admin_shortens_the_retention_of_a_group() {
    let short = Retention { last: 1, ..Retention::ALL };
    let long = Retention::default();
    // The leader's rollbacks have no origin.
    for (is_deployer, expected) in [(Some(false), short), (Some(true), long), (None, long)] {
        let (rig, _) = saved();
        let origin = is_deployer.map(|is_deployer| Origin { is_deployer, ..Origin::default() });
        let mut changes = Vec::from_iter(origin.map(|it| Change::Origin(Box::new(it))));
        let labels = [(BACKUP_KEEP_LABEL.to_owned(), "last=1".to_owned())].into();
        changes.push(Change::SetVolumeLabels(
            rig.id("pg"),
            Annotations::of(Kind::Volume, "pg".to_owned(), labels),
        ));

        let after = rig.world.view().after(&changes).expect("it is valid");

        let minimums = Vec::from_iter(after.volumes().map(|it| it.activity.min_retention));
        assert_eq!(minimums, [Some(expected); 2], "{is_deployer:?}");
    }
}

#[test]
fn manual_backup_is_a_problem_until_the_group_has_a_schedule() {
    let (mut rig, _) = saved();
    assert!(has_problem(&rig, "volume wal has no schedule"));

    rig.label("pg", BACKUP_SCHEDULE_LABEL, "@daily").expect("it is valid");

    assert!(!has_problem(&rig, "no schedule"));
}

fn damaged(volume: &str) -> OperationFault {
    let address = format!("/backups/volumes/{volume}");
    CopyFault::Damaged { address, output: Output("pack is missing".into()) }.into()
}

/// A failure of a backup hook that has printed the whole message of another fault.
fn hook_prints(other: &OperationFault) -> OperationFault {
    let output = Output(other.with_advice());
    JobFault::HookFailed { volume: "pg".into(), exit_code: 1, output }.into()
}

#[test]
fn only_damage_to_its_own_repository_marks_a_volume() {
    let incomplete = OperationFault::from(CopyFault::IncompleteSnapshot {
        snapshot: "bad".into(),
        files: 1,
        expected: 2,
    });
    for (fault, is_damage) in [
        (damaged("pg"), true),
        (damaged("old-pg"), false),
        (hook_prints(&incomplete), false),
        (incomplete, true),
    ] {
        let (mut rig, _) = saved();
        rig.start(Restore, "pg", None, |it| it.source = Some(RestoreSource::backup("pg", "bad")))
            .expect("it is accepted");
        let running = rig.operation("pg");

        rig.send(running.node, running.id, &JobReport::Failed(fault.clone()));

        assert_eq!(rig.activity("pg").damaged_snapshot == "bad", is_damage, "{fault}");
    }
}

#[test]
fn problem_of_a_failed_backup_has_the_reported_fault_and_its_advice() {
    let (mut rig, _) = saved();
    rig.begin(Backup, "pg", None);
    let running = rig.operation("pg");
    let output = Output("pack is missing; see `restic help`".into());
    let reported = CopyFault::Damaged { address: "s3:host/volumes/pg".into(), output };

    rig.send(running.node, running.id, &JobReport::Failed(reported.clone().into()));

    let problems = rig.world.problems();
    let problem = problems.iter().find(|it| it.key == "volume/pg/backup").expect("it is listed");
    let fault = problem.fault.as_ref().expect("it has a fault");
    let codes = Vec::from_iter(fault.chain().map(|it| it.code.as_str()));
    assert_eq!(codes, ["volume_operation_failed", "repository_damaged"]);
    assert!(problem.text.ends_with(&reported.to_string()), "{problem:?}");
    assert_eq!(problem.advice, reported.to_fault().advice);
}

#[test]
fn restore_that_names_the_last_backup_without_its_time_records_the_rewind() {
    let (mut rig, _) = saved();
    let backup = rig.activity("pg").last_backup.clone().expect("it was saved");
    let source = RestoreSource::backup("pg", &backup.snapshot);

    rig.start(Restore, "pg", None, |it| {
        it.source = Some(source);
        it.with_group = true;
    })
    .expect("it is accepted");
    rig.finish();

    for name in ["pg", "wal"] {
        assert_eq!(rig.activity(name).old_copies[0].rewound_to, Some(backup.taken_at), "{name}");
    }
}

#[test]
fn damage_is_a_problem_until_the_data_was_read_again() {
    for (kind, snapshot, stays) in [
        (Backup, "", false),
        (Restore, "older", true),
        (Restore, "bad", false),
        (Expire, "bad", true),
    ] {
        let (mut rig, _) = saved();
        rig.start(Restore, "pg", None, |it| it.source = Some(RestoreSource::backup("pg", "bad")))
            .expect("it is accepted");
        let running = rig.operation("pg");

        rig.send(running.node, running.id, &JobReport::Failed(damaged("pg")));

        rig.start(kind, "pg", None, |it| {
            if kind == Restore {
                it.source = Some(RestoreSource::backup("pg", snapshot));
            } else {
                it.snapshot = snapshot.into();
            }
        })
        .expect("it is accepted");
        rig.finish();

        assert_eq!(has_problem(&rig, "of volume pg are damaged"), stays, "{kind:?} {snapshot}");
        set_state(&mut rig, Foreign, true);
        assert_eq!(has_problem(&rig, "of volume pg are damaged"), stays, "in a drill");
    }
}

#[test]
fn damage_that_a_check_found_reaches_the_next_backup() {
    let (mut rig, _) = Rig::with_database(&["pg"]);
    rig.begin(Backup, "pg", None);
    rig.finish();
    rig.wait(7 * 24 * HOUR);
    let check = rig.operation("pg");

    rig.send(check.node, check.id, &JobReport::Failed(damaged("pg")));

    rig.begin(Backup, "pg", None);

    let jobs = swarm_planner::volume_jobs(&rig.world.view(), check.node);
    assert_ne!(jobs[0].volumes[0].activity.damaged_snapshot, "");
    rig.finish();
    assert!(!has_problem(&rig, "damaged"));
}

#[test]
fn take_over_clears_only_the_failures_that_advise_it() {
    let address = || "/backups".to_owned();
    let not_owner = OperationFault::from(CopyFault::NotOwner { address: address() });
    for (fault, stays) in [
        (hook_prints(&not_owner), true),
        (not_owner, false),
        (CopyFault::NoOwner { address: address() }.into(), true),
        (CopyFault::NoSpace { needed: 1, free: 0 }.into(), true),
    ] {
        let (mut rig, _) = saved();
        rig.begin(Backup, "pg", None);
        let running = rig.operation("pg");
        rig.send(running.node, running.id, &JobReport::Failed(fault));

        set_state(&mut rig, Foreign, false);
        set_state(&mut rig, Owned, false);

        assert_eq!(has_problem(&rig, "backup of volume pg failed"), stays);
    }
}
