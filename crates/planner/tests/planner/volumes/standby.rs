//! A failover needs one moment of the whole group on the standby node.

use swarm_planner::volume_jobs;
use swarm_types::object::node::StopNotice;
use swarm_types::object::volume_operation::OperationKind::{
    Backup, Check, Failover, Import, Move, Restore, RestoreAs, Standby,
};
use swarm_types::volume_policy::{BACKUP_PATH_LABEL, STANDBY_LABEL};
use swarm_types::{Change, TaskState};

use super::Rig;
use super::operations::{SECOND, assert_has};

type Event = fn(&mut Rig);

/// Each event, and why a failover of `pg` is impossible after it.
const EVENTS: [(&str, Event, &str); 5] = [
    ("restore", |rig| rig.begin(Restore, "wal", None), "volume wal shares services with pg"),
    (
        "import",
        |rig| {
            rig.publish(rig.nodes[0], "archive", rig.id("wal"), Vec::new());
            rig.start(Import, "wal", None, |it| it.copy = "archive".into()).expect("accepted");
        },
        "volume wal shares services with pg",
    ),
    (
        "adopt",
        |rig| {
            let volume = rig.id("wal");
            let node = rig.nodes[0];
            rig.world.change(Change::AdoptVolume { volume, node, name: "wal".to_owned() });
        },
        "volume wal shares services with pg",
    ),
    (
        "a volume joins",
        |rig| {
            rig.create_on(0, "logs");
            rig.service("shipper", 1, &["wal", "logs"], |_| {});
        },
        "volume logs shares services with pg",
    ),
    (
        "a copy is deleted",
        |rig| {
            let copy = rig.activity("wal").standby.expect("it has one");
            rig.edit_disk(rig.number(copy.node), |disk| _ = disk.remove(&copy.name));
        },
        "lacks the standby copy of volume wal",
    ),
];

/// `pg` and `wal` on n0, with a backup and with standby copies. Only `pg` has the label.
fn replicated() -> Rig {
    let (mut rig, _) = Rig::with_database(&["pg", "wal"]);
    rig.warm_up();
    rig.label("pg", STANDBY_LABEL, "24h").expect("it is valid");
    rig.begin(Backup, "pg", None);
    rig.finish();
    rig.wait(SECOND);
    rig
}

fn fail_over(rig: &mut Rig) -> Result<Vec<String>, String> {
    rig.world.down(rig.nodes[0]);
    rig.run();
    rig.start(Failover, "pg", None, |it| it.force = true)
}

#[test]
fn first_round_waits_until_the_task_has_been_healthy_for_a_while() {
    for (interval, seconds) in [("10s", 10), ("1m", 30), ("24h", 30)] {
        let (mut rig, db) = Rig::with_database(&["pg"]);
        let task = rig.world.wanted_in(db, 1).id;
        rig.label("pg", STANDBY_LABEL, interval).expect("it is valid");

        for is_unhealthy in [false, true, false] {
            rig.world.report_health(task, TaskState::Running, is_unhealthy);
            rig.run();
            rig.wait((seconds - 1) * SECOND);
            assert_eq!(rig.kind("pg"), None, "{interval}");
        }
        rig.wait(SECOND);

        assert_eq!(rig.kind("pg"), Some(Standby), "{interval}");
    }
}

#[test]
fn unhealthy_task_delays_the_first_round_for_ten_minutes_with_a_warning() {
    let (mut rig, db) = Rig::with_database(&["pg"]);
    rig.world.report_health(rig.world.wanted_in(db, 1).id, TaskState::Running, true);
    rig.label("pg", STANDBY_LABEL, "1m").expect("it is valid");

    for (seconds, expected) in
        [(119, (None, false)), (480, (None, true)), (1, (Some(Standby), false))]
    {
        rig.wait(seconds * SECOND);

        let warns = rig.world.problems().iter().any(|it| it.key == "volume/pg/no_standby");
        assert_eq!((rig.kind("pg"), warns), expected, "{seconds}");
    }
}

#[test]
fn incomplete_standby_copy_is_renewed_before_its_interval() {
    for (name, event, _) in EVENTS {
        let mut rig = replicated();

        event(&mut rig);
        rig.finish();
        rig.wait(5 * SECOND);
        rig.finish();

        assert_eq!(rig.faults("pg"), "", "{name}");
        assert_eq!(fail_over(&mut rig).err(), None, "{name}");
    }
}

#[test]
fn incomplete_standby_copy_is_reported_and_not_offered() {
    for (name, event, problem) in EVENTS {
        let mut rig = replicated();
        // After a cancelled round, the next one waits for the interval.
        rig.begin(Standby, "pg", None);
        rig.cancel("pg").expect("it runs");

        event(&mut rig);
        rig.finish();

        assert_has(&fail_over(&mut rig).expect_err(name), problem);
        let status = rig.status("pg");
        assert_has(&rig.faults("pg"), problem);
        assert_has(&status.problem.expect("its node is down").with_advice(), "restore its backup");
    }
}

#[test]
fn cancelled_operation_on_the_standby_node_keeps_the_standby_copy() {
    for kind in [Move, Restore, Standby] {
        let mut rig = replicated();
        let standby = rig.activity("pg").standby.expect("it has one");
        rig.begin(kind, "pg", Some(rig.number(standby.node)));

        rig.cancel("pg").expect("it runs");
        rig.finish();

        assert_eq!(rig.activity("pg").standby, Some(standby), "{kind:?}");
        assert_eq!(fail_over(&mut rig).err(), None, "{kind:?}");
        assert_has(&rig.status("wal").volume.busy_reason().unwrap_or_default(), "failover");
    }
}

#[test]
fn advice_for_a_lost_node_names_the_newest_usable_data() {
    fn back_up(rig: &mut Rig) {
        rig.begin(Backup, "pg", None);
        rig.finish();
    }
    fn dump(rig: &mut Rig) {
        rig.label("pg", BACKUP_PATH_LABEL, "dump").expect("it is valid");
        back_up(rig);
    }
    fn lose_standby(rig: &mut Rig) {
        rig.world.down(rig.activity("pg").standby.expect("it has one").node);
    }
    let cases: [(&[Event], &str); 5] = [
        (&[], "`swarm volume failover pg`"),
        (&[back_up], "`swarm volume restore pg --node NODE`"),
        (&[lose_standby], "`swarm volume restore pg --node NODE`"),
        (&[dump], "`swarm volume failover pg`"),
        (&[dump, lose_standby], "`swarm volume restore pg --node NODE --as pg-dump`"),
    ];
    for (events, advice) in cases {
        let mut rig = replicated();
        events.iter().for_each(|event| event(&mut rig));

        rig.world.down(rig.nodes[0]);

        assert_has(&rig.problem("pg"), advice);
        let problems = rig.world.problems();
        let of_host = problems.iter().find(|it| it.node == Some(rig.nodes[0])).expect("it is down");
        let if_lost = of_host.advice.split_once("if the host is lost").expect("it may be lost").1;
        let first = if_lost.split('`').nth(1).expect("it names a command");
        assert_eq!(first.replace(" --force", ""), advice.trim_matches('`'));
        assert!(!of_host.advice.contains("failover --force wal"), "{of_host:?}");
        assert!(problems.iter().all(|it| !it.advice.contains("volume reset")), "{problems:?}");
    }
}

#[test]
fn restore_of_a_group_leaves_out_a_volume_that_has_only_dumps() {
    let mut rig = replicated();
    rig.label("wal", BACKUP_PATH_LABEL, "dump").expect("it is valid");

    let warnings = rig.start(Restore, "pg", None, |it| it.with_group = true).expect("accepted");

    assert_eq!((rig.kind("pg"), rig.kind("wal")), (Some(Restore), None));
    assert_has(
        &warnings.concat(),
        "volume wal shares services with pg, and keeps its current data",
    );
}

#[test]
fn newer_backup_is_preferred_to_a_standby_copy_while_the_clock_is_ahead() {
    let (mut rig, _) = Rig::with_database(&["pg"]);
    rig.world.clock_ahead = 3600 * SECOND;
    rig.warm_up();
    rig.label("pg", STANDBY_LABEL, "24h").expect("it is valid");
    rig.finish();
    assert!(rig.activity("pg").standby_unless_older().is_some());

    rig.wait(60 * SECOND);
    rig.begin(Backup, "pg", None);
    rig.finish();

    assert_eq!(rig.activity("pg").standby_unless_older(), None);
}

#[test]
fn newer_standby_copy_is_preferred_to_a_backup_while_the_clock_is_behind() {
    let (mut rig, _) = Rig::with_database(&["pg"]);
    rig.world.clock_behind = 3600 * SECOND;
    rig.warm_up();
    rig.begin(Backup, "pg", None);
    rig.finish();

    rig.wait(60 * SECOND);
    rig.label("pg", STANDBY_LABEL, "24h").expect("it is valid");
    rig.finish();

    assert!(rig.activity("pg").standby_unless_older().is_some());
}

#[test]
fn standby_rounds_go_on_beside_operations_that_keep_the_current_copy() {
    for kind in [Backup, Check, RestoreAs] {
        let mut rig = replicated();
        rig.label("pg", STANDBY_LABEL, "1m").expect("it is valid");
        rig.start(kind, "wal", None, |it| it.new_volume = "new".into()).expect("accepted");
        let slow = rig.operation("wal").id;
        let node = rig.nodes[0];

        for _ in 0..3 {
            rig.wait(60 * SECOND);
            let jobs = volume_jobs(&rig.world.view(), node);
            let round = jobs.iter().find(|job| job.id != slow).expect("a round runs");
            let report = rig.perform(node, round).expect("it ends");
            rig.send(node, round.id, &report);

            assert_eq!(rig.activity("wal").standby.map(|it| it.taken_at), Some(rig.world.now));
            assert_eq!(rig.operation("wal").id, slow, "{kind:?}");
        }
        rig.finish();
        assert_eq!(rig.error("wal", kind), "");
    }
}

#[test]
fn standby_copy_is_overdue_by_its_own_interval() {
    for (interval, seconds) in [("1s", 31), ("1m", 120), ("1h", 7200)] {
        let (mut rig, _) = Rig::with_database(&["pg"]);
        rig.warm_up();
        rig.label("pg", STANDBY_LABEL, interval).expect("it is valid");
        rig.finish();

        rig.wait(seconds * SECOND);
        assert_eq!(rig.faults("pg"), "", "{interval}");
        rig.wait(SECOND);

        assert_has(&rig.faults("pg"), "is overdue");
    }
}

#[test]
fn backup_and_round_of_a_dead_node_do_not_block_a_failover() {
    let losses: [Event; 3] = [
        |rig| rig.world.down(rig.nodes[0]),
        |rig| {
            rig.world.stop(rig.nodes[0], StopNotice::Daemon);
        },
        // The heartbeat has not timed out yet.
        |_| {},
    ];
    for lose in losses {
        let mut rig = replicated();
        rig.begin(Backup, "pg", None);
        rig.label("pg", STANDBY_LABEL, "1s").expect("it is valid");
        rig.run();
        assert_eq!(rig.status("wal").volume.operations().count(), 2);
        lose(&mut rig);

        rig.start(Failover, "pg", None, |it| it.force = true).expect("accepted");

        assert_has(&rig.error("wal", Backup), "has replaced it");
        assert_eq!(rig.status("wal").volume.operations().count(), 1);
    }
}
