//! A label moves a volume's log out of the pool, with one stop.

use swarm_planner::update_labels;
use swarm_types::object::volume::ReportedVolume;
use swarm_types::object::volume_operation::OperationKind::Failover;
use swarm_types::volume_policy::{LOG_LABEL, STANDBY_LABEL};

use super::Rig;
use super::operations::assert_has;

fn report(rig: &mut Rig, edit: impl FnOnce(&mut ReportedVolume)) {
    rig.edit_disk(0, |disk| edit(disk.get_mut("pg").expect("the volume")));
}

/// The keys of the problems of the log.
fn keys(rig: &Rig) -> Vec<String> {
    let keys = rig.world.problems().into_iter().map(|problem| problem.key);
    keys.filter(|key| key.contains("log")).collect()
}

fn settle(rig: &mut Rig) {
    rig.finish();
    rig.warm_up();
    rig.finish();
}

#[test]
fn each_change_of_the_label_stops_the_task_once_even_if_the_log_stays() {
    let (mut rig, db) = Rig::with_standby();
    let task = |rig: &Rig| rig.world.wanted(db)[0].id;
    let first = task(&rig);

    let warnings = rig.label("pg", LOG_LABEL, "wal").unwrap();
    settle(&mut rig);
    settle(&mut rig);
    let second = task(&rig);
    settle(&mut rig);

    assert_has(&warnings.concat(), "stops its running services once");
    assert_ne!(second, first);
    assert_eq!((rig.nodes_of(db), task(&rig)), (vec![0], second));
    assert_eq!(keys(&rig), ["volume/pg/log"]);
    report(&mut rig, |copy| copy.missing_log = Some("wal".into()));
    assert_eq!(keys(&rig), ["volume/pg/missing_log"]);
    report(&mut rig, |copy| copy.log = copy.missing_log.take());
    assert_eq!(keys(&rig), [""; 0]);

    let volume = rig.status("pg").volume;
    let decision = update_labels(&rig.world.view(), &volume, &[].into(), &[LOG_LABEL.to_owned()]);
    rig.commit(decision.unwrap());
    settle(&mut rig);
    settle(&mut rig);
    let third = task(&rig);
    settle(&mut rig);

    assert_ne!(third, second);
    assert_eq!((rig.nodes_of(db), task(&rig)), (vec![0], third));
}

#[test]
fn busy_log_is_a_hint_and_a_damaged_one_a_fault_with_a_way_out() {
    let (mut rig, _) = Rig::with_standby();

    report(&mut rig, |copy| copy.busy_log = Some("pg_wal".into()));
    assert_eq!(keys(&rig), ["volume/pg/busy_log"]);
    report(&mut rig, |copy| copy.log_damage = Some("it is gone".into()));

    let problems = rig.world.problems();
    let damaged = problems.iter().find(|problem| problem.key == "volume/pg/log_damaged").unwrap();
    assert_eq!(damaged.fault.as_ref().unwrap().code, "log_damaged");
    assert_has(&damaged.advice, "swarm volume restore --snapshot ID pg");
}

#[test]
fn forced_failover_leaves_a_damaged_log_on_a_ready_node() {
    let (mut rig, db) = Rig::with_standby();
    let standby = rig.number(rig.standby().node);
    report(&mut rig, |copy| copy.log_damage = Some("it is gone".into()));

    rig.start(Failover, "pg", None, |request| request.force = true).unwrap();

    assert_eq!(rig.kind("pg"), Some(Failover));
    rig.finish();
    assert_eq!(rig.nodes_of(db), [standby]);
    assert!(rig.activity("pg").outcome(Failover).is_some());
    let problems = rig.world.problems();
    assert!(
        problems.iter().any(|problem| problem.key.ends_with("/damaged_copy/pg")),
        "{problems:?}"
    );
}

#[test]
fn busy_log_is_no_hint_where_the_label_would_be_refused() {
    let (mut rig, _) = Rig::with_standby();
    let volume = rig.status("pg").volume;
    let removed = [STANDBY_LABEL.to_owned()];
    let decision = update_labels(&rig.world.view(), &volume, &[].into(), &removed);
    rig.commit(decision.unwrap());

    report(&mut rig, |copy| copy.busy_log = Some("pg_wal".into()));

    assert_eq!(keys(&rig), [""; 0]);
}
