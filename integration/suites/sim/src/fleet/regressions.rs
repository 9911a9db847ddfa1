//! The cases of [`crate::regressions`] that need several managers, agents or volumes.
//!
//! Dice still choose the leader and the agents' pace here, but no scenario depends on what they show.

use std::sync::Arc;

use swarm_manager::Driver;
use swarm_manager::pure::lost;
use swarm_state::{REQUEST_MEMORY, Snapshot};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::{Change, ClusterTime, Group, IdSource, Task, TaskState, Volume};

use super::fault::{MINUTE, WRONG};
use super::{Fleet, MAX_SETTLE_STEPS};
use crate::cluster::PLAIN;

impl Fleet {
    /// A cluster without faults, in which each node has a session.
    fn without_faults(scenario: &str) -> Self {
        let mut fleet = Self::new(&scenario.parse().unwrap());
        fleet.faults = false;
        fleet.run_until(|fleet| fleet.agents.iter().all(|agent| agent.session.is_some()));
        fleet
    }

    #[track_caller]
    fn run_until(&mut self, is_reached: impl Fn(&Self) -> bool) {
        for _ in 0..MAX_SETTLE_STEPS {
            if is_reached(self) {
                return;
            }
            self.step();
        }
        panic!("the scenario no longer reaches its case");
    }

    #[track_caller]
    fn await_task(&mut self, situation: impl Fn(&Task) -> bool) -> Arc<Task> {
        let find = |view: Snapshot| view.tasks().find(|task| situation(task)).cloned();
        self.run_until(|fleet| find(fleet.cluster.view()).is_some());
        find(self.cluster.view()).unwrap()
    }

    /// Leaves a proposal unanswered, so that the next leader commits it. That leader drops each copy
    /// with a chance of one half.
    fn delay(&mut self, written_at: ClusterTime, group: &Group) {
        self.late.extend(std::iter::repeat_n((written_at, group.clone()), 32));
    }

    fn create_with_volumes(&mut self, volumes: &[&str]) {
        let create = self.service_mounting(PLAIN, volumes);
        self.ask(create);
    }

    fn volume(&self, name: &str) -> Arc<Volume> {
        self.cluster.view().volume_by_name(name).unwrap().clone()
    }

    /// The index of the agent whose node runs the task.
    fn agent_of(&self, task: &Task) -> usize {
        self.agents.iter().position(|agent| Some(agent.node) == task.node).unwrap()
    }
}

fn runs(task: &Task) -> bool {
    task.status.state == TaskState::Running
}

/// A clock that jumped ahead made the state forget all requests, so a retry was applied again.
#[test]
fn retry_is_applied_once_after_clock_jumps_ahead() {
    let mut fleet = Fleet::without_faults("seed 0 managers 3 nodes 2 steps 0");
    let change = fleet.cluster.turn(fleet.agents[0].node, Default::default());
    let request = fleet.cluster.group(change);
    fleet.commit(vec![request.clone()]).remove(0).unwrap();
    let first = fleet.cluster.view().at();

    fleet.commit_at(first.after(WRONG), Vec::new());
    assert!(fleet.cluster.view().at().since(first) > REQUEST_MEMORY);
    let retry = fleet.cluster.apply(vec![request]).results.remove(0);

    assert!(retry.unwrap().replayed);
}

/// The simulator gave the late entry the next leader's time, and its rule for the stop timeout read that
/// leader's clock. Either way, the replacement seemed to start too early.
#[test]
fn late_start_from_leader_with_fast_clock_keeps_its_time() {
    let mut fleet = Fleet::without_faults("seed 0 managers 3 nodes 2 steps 0");
    let create = fleet.cluster.service(PLAIN, 1);
    fleet.ask(create);
    let old = fleet.await_task(runs);
    let service = fleet.cluster.view().services().next().unwrap().clone();
    let mut spec = service.spec.clone();
    spec.task.force_update += 1;
    fleet.ask(Change::UpdateService(service.id, Box::new(spec)));
    fleet.await_task(|task| task.id == old.id && !task.wanted());
    let new = fleet.await_task(|task| task.desired == TaskState::Ready);

    // By the fast clock, the old task has had its time to stop.
    let fast_clock = fleet.wall.after(WRONG);
    let plan = Driver::new(IdSource::seeded(0)).round(&fleet.cluster.view(), fast_clock);
    for group in &plan.groups {
        fleet.delay(fast_clock, group);
    }
    fleet.unseat();
    fleet.lead(0);

    let view = fleet.cluster.view();
    assert!(runs(view.task(&old.id).unwrap()));
    assert_eq!(view.task(&new.id).unwrap().desired, TaskState::Running);
    assert!(fleet.cluster.now < view.at());
    fleet.heal();
}

/// The check of the eviction limit counted the nodes that were down at the end of the minute.
#[test]
fn evicted_node_counts_although_late_session_brings_it_back() {
    let mut fleet = Fleet::without_faults("seed 0 managers 3 nodes 4 steps 0");
    for agent in 1..4 {
        let open = fleet.cluster.up(fleet.agents[agent].node);
        let group = fleet.cluster.group(open);
        fleet.delay(fleet.cluster.now, &group);
    }

    // The next leader has no time left to evict another node.
    fleet.part_and_unseat(MINUTE - 10);

    assert!(lost(&fleet.cluster.view()).is_empty(), "the evicted node must be back");
}

/// A volume without a node must wait for the lost node too, if a service mounts it together with one
/// whose data is there.
#[test]
fn new_volume_waits_for_lost_node_of_its_group() {
    let mut fleet = Fleet::without_faults("seed 0 managers 1 nodes 2 steps 0 volumes");
    fleet.create_with_volumes(&["v1"]);
    let writer = fleet.await_task(runs);
    let agent = fleet.agent_of(&writer);
    fleet.agents[agent].power_off();
    fleet.run_until(|fleet| fleet.cluster.view().is_lost(&writer));

    fleet.create_with_volumes(&["v1", "v2"]);
    fleet.create_with_volumes(&["v2"]);
    fleet.rest();

    let view = fleet.cluster.view();
    let mounts_only_v2 = |task: &Task| {
        task.spec().container().unwrap().mounts.iter().all(|mount| mount.source == "v2")
    };
    assert!(view.unassigned().any(|task| mounts_only_v2(task)));
}

#[test]
fn release_and_backup_save_one_instant_of_two_nodes() {
    let mut fleet = Fleet::after_script(
        "edit web volume files; up; wait 40; volume data move 0; volume files move 1; wait 60; \
         stack keep-history; wait 90; stack backup; edit db image good; up; wait 60",
    );

    let volumes = ["shop_data", "shop_files"].map(|name| fleet.volume(name));
    assert_ne!(volumes[0].node, volumes[1].node);
    for kind in [OperationKind::Snapshot, OperationKind::Backup] {
        let [data, files] = volumes.each_ref().map(|it| it.activity.outcome(kind).unwrap());
        assert_eq!((data.id, &data.fault), (files.id, &None));
    }
    fleet.heal();
}

#[test]
fn restore_of_two_nodes_returns_the_image_and_can_be_undone() {
    for label in ["wait 1", "stack keep-history"] {
        let restored = format!(
            "edit web volume files; up; wait 40; volume data move 0; volume files move 1; wait 60; \
             {label}; wait 90; stack mark; wait 2; edit db image good; up; wait 60; stack restore; wait 60"
        );
        for (script, revision) in [(restored.clone(), 2), (restored + "; stack undo; wait 60", 3)] {
            let mut fleet = Fleet::after_script(&script);

            let view = fleet.cluster.view();
            let target = view.deployments().find(|it| it.revision == revision).unwrap();
            let spec = target.service("shop_db").unwrap().0.spec.as_ref().unwrap();
            assert_eq!(view.service_by_name("shop_db").unwrap().spec.image(), spec.image());
            assert!(fleet.has_completed(OperationKind::Restore), "{:?}", fleet.guarantees.script);
            fleet.heal();
        }
    }
}

#[test]
fn fourth_move_removes_oldest_source() {
    let mut fleet = Fleet::without_faults("seed 0 managers 1 nodes 5 steps 0 volumes");
    fleet.create_with_volumes(&["v1"]);
    let writer = fleet.await_task(runs);
    let first = fleet.agent_of(&writer);

    for target in (0..5).filter(|agent| *agent != first) {
        fleet.run_until(|fleet| fleet.volume("v1").operation().is_none());
        fleet.await_task(|task| task.wanted() && runs(task));
        fleet.operate(OperationKind::Move, &fleet.volume("v1"), target);
        fleet.run_until(|fleet| fleet.volume("v1").node == Some(fleet.agents[target].node));
    }
    fleet.run_until(|fleet| {
        fleet.cluster.view().node(&fleet.agents[first].node).unwrap().volumes.is_empty()
    });
    fleet.heal();

    assert_eq!(fleet.volume("v1").activity.spare.moved().count(), 3);
}

/// A restore compared the clocks of the leader and the nodes, and took abandoned backups for the newest.
#[test]
fn no_abandoned_backup_is_chosen_after_many_restores_on_different_nodes() {
    let mut fleet = Fleet::without_faults("seed 0 managers 1 nodes 3 steps 0 volumes");
    fleet.create_with_volumes(&["v1"]);
    let settle = |fleet: &mut Fleet| {
        fleet.run_until(|fleet| fleet.volume("v1").operation().is_none());
        let writer = fleet.await_task(|task| task.wanted() && runs(task));
        (0..5).for_each(|_| fleet.step());
        fleet.agent_of(&writer)
    };
    fleet.await_task(runs);

    // Each round adds a backup. The restores go back, return to abandoned backups, and stay.
    for (round, number) in [0, 0, 1, 3, 2, 0, 6, 4, 5, 1, 9, 7].into_iter().enumerate() {
        let home = settle(&mut fleet);
        let before = fleet.volume("v1");
        fleet.operate(OperationKind::Backup, &before, home);
        fleet.run_until(|it| it.volume("v1").activity.last_backup != before.activity.last_backup);
        settle(&mut fleet);
        fleet.restore(&fleet.volume("v1"), round % 3, number);
        fleet.run_until(|fleet| fleet.volume("v1").generation > before.generation);
    }

    fleet.heal();
}

/// The rollback gave `db` its old image and the volume that `pg` had changed, so `db` stayed down.
#[test]
fn rollback_keeps_reused_name_off_its_successors_volume() {
    let mut fleet = Fleet::after_script(
        "edit db rename pg; edit pg image crash; deploy --prune; wait 70; \
         edit db add; edit pg variable 1; deploy; wait 70",
    );

    let view = fleet.cluster.view();
    let failures = &view.newest_deployments().next().unwrap().status.failures;
    let refusal = "since service shop_pg started with another image";
    assert!(failures.iter().any(|it| it.to_string().contains(refusal)), "{failures:#?}");
    let db = view.service_by_name("shop_db").unwrap();
    assert!(view.tasks_of_service(&db.id).any(|task| task.wanted() && runs(task)));
    fleet.heal();
}
