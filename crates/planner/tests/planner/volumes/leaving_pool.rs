//! A group returns to plain directories when an admin removes its last history or standby label.

use swarm_planner::{departures, update_labels};
use swarm_types::object::volume_operation::OperationKind::{Convert, Move};
use swarm_types::problem::{ProblemKind, Severity};
use swarm_types::volume_policy::{HISTORY_LABEL, STANDBY_LABEL};
use swarm_types::{Change, Origin, ServiceId};

use super::agents::failed;
use super::operations::{HOUR, SECOND, WEEK, assert_has};
use super::{Rig, mount, mounts_of};

#[derive(Clone, Copy, PartialEq, Debug)]
enum By {
    Admin,
    Deployer,
    /// As in an automatic rollback.
    Leader,
}

impl Rig {
    /// Returns the announcements of volumes that leave the pool.
    fn unlabel(&mut self, name: &str, key: &str, by: By) -> String {
        let before = self.world.view();
        let decision = update_labels(&before, &self.status(name).volume, &[].into(), &[key.into()]);
        let mut decision = decision.expect("it has the label");
        if by != By::Leader {
            let is_deployer = by == By::Deployer;
            let origin = Origin { caller: "ann".to_owned(), is_deployer, ..Origin::default() };
            decision.changes.insert(0, Change::Origin(Box::new(origin)));
        }
        self.commit(decision);
        let announced = departures(&before, &self.world.view()).concat();
        self.run();
        announced
    }

    fn is_pooled(&self, name: &str) -> bool {
        self.disks[&self.status(name).node.expect("it has data")][name].is_pooled
    }

    fn come_to_rest(&mut self) {
        for _ in 0..3 {
            self.wait(10 * SECOND);
            self.finish();
        }
    }
}

/// The group of `pg` and `wal` with these labels.
fn labeled(labels: &[(&str, &str)]) -> (Rig, ServiceId) {
    let (mut rig, db) = Rig::with_database(&["pg", "wal"]);
    rig.warm_up();
    for (name, key) in labels {
        rig.label(name, key, "1h").expect("it is valid");
    }
    rig.finish();
    (rig, db)
}

#[test]
fn only_an_admin_takes_the_group_out_with_one_stop_and_all_writes() {
    for key in [HISTORY_LABEL, STANDBY_LABEL] {
        for by in [By::Admin, By::Deployer, By::Leader] {
            let (mut rig, db) = labeled(&[("pg", key)]);

            let announced = rig.unlabel("pg", key, by);
            rig.write();
            rig.come_to_rest();

            let leaves = by == By::Admin;
            assert_eq!(announced.contains("leaves its node's pool"), leaves, "{key} {by:?}");
            assert_eq!(rig.world.tasks(db).len(), 1 + usize::from(leaves), "{key} {by:?}");
            assert_eq!(rig.nodes_of(db), [0]);
            for name in ["pg", "wal"] {
                assert_eq!(rig.is_pooled(name), !leaves, "{key} {by:?}");
                rig.check_writes(name);
            }
        }
    }
}

#[test]
fn whoever_removes_the_last_label_of_the_group_decides() {
    for other in [("pg", STANDBY_LABEL), ("wal", STANDBY_LABEL)] {
        for by in [By::Admin, By::Deployer, By::Leader] {
            let (mut rig, _) = labeled(&[("pg", HISTORY_LABEL), other]);
            assert_eq!(rig.unlabel("pg", HISTORY_LABEL, By::Admin), "");
            rig.come_to_rest();
            assert!(rig.is_pooled("pg"));

            rig.unlabel(other.0, other.1, by);
            rig.come_to_rest();

            assert_eq!(rig.is_pooled("pg"), by != By::Admin, "{other:?} {by:?}");
        }
    }
}

#[test]
fn standby_copy_goes_at_once_and_the_pooled_source_after_a_week() {
    let (mut rig, _) = labeled(&[("pg", STANDBY_LABEL)]);
    let pooled =
        |rig: &Rig| rig.disks.values().flat_map(|it| it.values()).filter(|it| it.is_pooled).count();
    assert_eq!(pooled(&rig), 4);

    rig.unlabel("pg", STANDBY_LABEL, By::Admin);
    rig.come_to_rest();

    assert_eq!((pooled(&rig), rig.activity("pg").standby), (2, None));
    assert!(rig.world.problems().iter().all(|it| it.kind != ProblemKind::StaleCopy));
    rig.wait(WEEK);
    rig.finish();
    assert_eq!(pooled(&rig), 0);
    rig.check_writes("pg");
}

#[test]
fn new_volume_without_a_task_leaves_at_once() {
    let (mut rig, db) = Rig::with_database(&["pg"]);
    rig.label("pg", HISTORY_LABEL, "1h").expect("it is valid");
    rig.world.change(Change::RemoveService(db));
    rig.finish();

    rig.unlabel("pg", HISTORY_LABEL, By::Admin);
    rig.finish();

    assert!(!rig.is_pooled("pg"));
    rig.check_writes("pg");
}

#[test]
fn volume_that_has_left_takes_no_later_member_of_its_group_out() {
    let (mut rig, db) = labeled(&[("pg", HISTORY_LABEL)]);
    rig.unlabel("pg", HISTORY_LABEL, By::Admin);
    rig.come_to_rest();

    rig.world.update(db, |spec| mounts_of(spec).push(mount("pooled")));
    for _ in 0..3 {
        rig.come_to_rest();
    }

    assert_eq!(["pg", "wal", "pooled"].map(|it| rig.is_pooled(it)), [false, false, true]);
}

#[test]
fn label_that_returns_after_the_stop_keeps_the_standby_copy() {
    let (mut rig, _) = labeled(&[("pg", STANDBY_LABEL)]);
    let standby = rig.standby();
    rig.unlabel("pg", STANDBY_LABEL, By::Admin);
    rig.work();
    rig.run();

    rig.label("pg", STANDBY_LABEL, "1h").expect("it is valid");
    rig.work();

    assert_eq!((rig.status("pg").volume.generation, rig.standby()), (2, standby));
    rig.come_to_rest();
    assert!(rig.is_pooled("pg"));
    rig.check_writes("pg");
}

#[test]
fn label_that_returns_during_the_copy_stops_nothing() {
    let (mut rig, db) = labeled(&[("pg", HISTORY_LABEL)]);
    rig.unlabel("pg", HISTORY_LABEL, By::Admin);
    assert_eq!(rig.kind("pg"), Some(Convert));

    rig.label("wal", HISTORY_LABEL, "1h").expect("it is valid");
    rig.come_to_rest();

    assert_eq!((rig.is_pooled("pg"), rig.world.tasks(db).len()), (true, 1));
}

#[test]
fn failure_stops_nothing_and_is_a_warning_until_a_retry_succeeds() {
    let (mut rig, db) = labeled(&[("pg", HISTORY_LABEL)]);
    rig.unlabel("pg", HISTORY_LABEL, By::Admin);
    let warning = |rig: &Rig| {
        let mut problems = rig.world.problems().into_iter();
        problems.find(|it| it.kind == ProblemKind::Conversion)
    };

    rig.fail_and_retry(&failed("no room"), 5);

    let problem = warning(&rig).expect("the failure is listed");
    assert_eq!((problem.severity, rig.world.tasks(db).len()), (Severity::Warning, 1));
    assert_has(&problem.text, "no room");
    rig.come_to_rest();
    assert_eq!((rig.is_pooled("pg"), warning(&rig)), (false, None));
}

#[test]
fn volume_leaves_after_a_move_that_came_first_and_can_enter_again() {
    let (mut rig, _) = labeled(&[("pg", HISTORY_LABEL)]);
    rig.unlabel("pg", HISTORY_LABEL, By::Admin);

    rig.begin(Move, "pg", Some(1));
    rig.come_to_rest();
    assert_eq!((rig.status("pg").node, rig.is_pooled("pg")), (Some(rig.nodes[1]), false));

    rig.label("wal", STANDBY_LABEL, "1h").expect("it is valid");
    rig.come_to_rest();
    rig.unlabel("wal", STANDBY_LABEL, By::Leader);
    rig.wait(HOUR);
    rig.come_to_rest();
    assert!(rig.is_pooled("pg") && rig.is_pooled("wal"));
    rig.check_writes("pg");
}

#[test]
fn move_back_removes_only_a_pooled_source_of_an_earlier_move() {
    for (is_plain, expected) in [(false, [1, 1, 1]), (true, [2, 1, 1])] {
        let (mut rig, _) = Rig::with_database(&["pg"]);
        if is_plain {
            rig.unpool(&["pg"]);
        }

        for node in [1, 2, 0] {
            rig.write();
            rig.begin(Move, "pg", Some(node));
            rig.finish();
        }

        assert_eq!([0, 1, 2].map(|it| rig.disks[&rig.nodes[it]].len()), expected);
        rig.check_writes("pg");
    }
}
