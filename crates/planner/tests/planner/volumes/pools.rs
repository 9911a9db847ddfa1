//! Pools that are full, missing or damaged.

use swarm_planner::{VolumeState, release_volume};
use swarm_state::Removal;
use swarm_types::fault::CopyFault;
use swarm_types::object::pool::PoolReport;
use swarm_types::object::space::{HolderKind, SpaceHolder};
use swarm_types::object::volume_operation::OperationKind::{Backup, Failover, Restore};
use swarm_types::problem::{Incident, Problem, ProblemKind, Severity};
use swarm_types::{NodeId, OperationId};

use super::operations::{HOUR, assert_has};
use super::{Rig, plain};

impl Rig {
    pub(super) fn set_pool(&mut self, node: NodeId, pool: PoolReport) {
        self.pools.insert(node, pool);
        self.report(node);
    }

    pub(super) fn lose_pool(&mut self) {
        let node = self.nodes[0];
        let unavailable = self.disks.remove(&node).unwrap_or_default().into_keys().collect();
        let fault = Some(CopyFault::PoolMissing { path: "/v/.pool.img".into() });
        self.set_pool(node, PoolReport { fault, unavailable, ..PoolReport::default() });
    }

    /// The root cause of the only incident with a fault.
    #[track_caller]
    fn root_fault(&self) -> Problem {
        let problems = self.world.problems();
        let mut incidents = Incident::group(&problems);
        incidents.retain(|it| it.severity() == Severity::Fault);
        assert_eq!(incidents.len(), 1, "{incidents:#?}");
        incidents[0].root.clone()
    }
}

#[test]
fn tasks_wait_for_a_missing_pool_and_start_when_it_is_back() {
    let (mut rig, db) = Rig::with_standby();
    let disks = rig.disks.clone();

    rig.lose_pool();
    rig.crash(db);
    rig.wait(HOUR);

    assert_has(&rig.reason(db), "cannot use its pool: the pool /v/.pool.img is missing");
    assert_eq!(rig.status("pg").state, VolumeState::Unavailable);
    assert_has(&rig.root_fault().text, "is missing; this affects the volumes pg");
    assert_has(&rig.problem("pg"), "swarm volume failover pg");
    rig.disks = disks;
    rig.set_pool(rig.nodes[0], PoolReport::default());
    rig.finish();
    assert_eq!((rig.nodes_of(db), rig.faults("pg")), (vec![0], String::new()));
}

#[test]
fn hidden_copy_can_be_removed_only_after_a_failover_or_a_restore() {
    let is_removable = |rig: &Rig| {
        let view = rig.world.view();
        let node = view.node(&rig.nodes[0]).expect("it exists");
        release_volume(&view, node, &plain("pg"), Removal::Named).is_ok()
    };
    for kind in [Failover, Restore] {
        let (mut rig, db) = Rig::with_standby();
        rig.begin(Backup, "pg", None);
        rig.finish();
        let target = rig.number(rig.standby().node);
        rig.lose_pool();
        assert!(!is_removable(&rig));

        rig.begin(kind, "pg", Some(target));
        rig.finish();

        assert_eq!(rig.nodes_of(db), [target]);
        assert!(is_removable(&rig));
    }
}

#[test]
fn full_pool_is_the_one_cause_of_the_standby_copies_in_it() {
    let (mut rig, _) = Rig::with_standby();

    rig.set_pool(rig.standby().node, PoolReport { is_full: true, ..PoolReport::default() });
    rig.wait(HOUR);

    assert_has(&rig.faults("pg"), "overdue");
    assert_has(&rig.root_fault().text, "cannot grow; this affects the standby copies of pg");
}

#[test]
fn short_pool_names_what_holds_its_space_and_volumes_only_in_the_advice() {
    let (mut rig, _) = Rig::with_standby();
    let holder = |kind, volume: &str, gib: u64| SpaceHolder {
        kind,
        volume: volume.to_owned(),
        snapshot: (kind == HolderKind::SetAside).then_some(OperationId::MIN),
        bytes: gib << 30,
    };
    let holders = vec![holder(HolderKind::History, "pg", 9), holder(HolderKind::Other, "", 5)];
    let mut pool = PoolReport { size: 20 << 30, holders, ..PoolReport::default() };
    let disk_problem =
        |rig: &Rig| rig.world.problems().into_iter().find(|it| it.kind == ProblemKind::Disk);
    rig.set_pool(rig.nodes[0], pool.clone());
    assert_eq!(disk_problem(&rig), None, "history gives way by itself");

    pool.holders.push(holder(HolderKind::SetAside, "shop_data", 4));
    for (is_full, severity) in [(false, Severity::Warning), (true, Severity::Fault)] {
        rig.set_pool(rig.nodes[0], PoolReport { is_full, ..pool.clone() });

        let problem = disk_problem(&rig).expect("an admin must act");
        assert_eq!(problem.severity, severity);
        assert_has(
            &problem.text,
            "holds 9GiB of history, 5GiB of images, logs and other files, 4GiB",
        );
        assert!(!problem.text.contains("shop_data"), "{}", problem.text);
        assert_has(
            &problem.advice,
            "4GiB: if you no longer need it, run `swarm volume expire shop_data ",
        );
    }
}

#[test]
fn new_service_does_not_start_empty_beside_a_hidden_copy() {
    let mut rig = Rig::with_repository(3);
    let fault = Some(CopyFault::PoolMissing { path: "/v/.pool.img".into() });
    let unavailable = vec!["pg".to_owned()];
    rig.set_pool(rig.nodes[0], PoolReport { fault, unavailable, ..PoolReport::default() });

    let db = rig.service("db", 1, &["pg"], |_| {});
    rig.finish();

    assert_has(&rig.reason(db), "cannot use its pool");
}

#[test]
fn removal_of_a_volume_names_its_standby_copy() {
    let (mut rig, db) = Rig::with_standby();
    rig.world.change(swarm_types::Change::RemoveService(db));
    rig.finish();
    let view = rig.world.view();
    let node = view.node(&rig.nodes[0]).expect("it exists");
    let copy = node.volume("pg").expect("it is reported");

    let warnings =
        release_volume(&view, node, copy, Removal::Named).expect("it is unused").warnings;

    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert_has(&warnings[0], &rig.standby().name);
}

#[test]
fn standby_copy_of_a_removed_volume_is_reported_as_left_from_it() {
    let (mut rig, db) = Rig::with_standby();
    let copy = rig.standby().name;
    rig.world.change(swarm_types::Change::RemoveService(db));
    rig.finish();

    rig.world.change(swarm_types::Change::RemoveVolume(rig.id("pg")));

    let problems = rig.world.problems();
    let left = problems.iter().find(|it| it.key.ends_with(&copy)).expect("it is reported");
    assert_has(&left.text, "is a copy left from a former volume pg");
    assert_has(&left.advice, "swarm volume rm --node");
    rig.world.down(rig.nodes[1]);
    assert!(rig.world.problems().iter().any(|it| it.hides(&left.key)));
}
