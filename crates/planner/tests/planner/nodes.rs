//! Nodes that are drained, paused, down or removed (engine.md 7.2: 37, 38).

use std::sync::Arc;
use std::time::Duration;

use swarm_planner::Scope;
use swarm_types::object::service::UpdateState;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::{ServiceMode, UpdateConfig, UpdateOrder};
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{Change, ClusterTime, NodeId, ServiceId, Task, TaskId, TaskState};

use crate::update::{SECOND, running};
use crate::world::World;

/// Two nodes with two tasks each.
pub(crate) fn two_by_two() -> (World, ServiceId, NodeId, NodeId) {
    let mut world = World::new(2);
    let web = world.service(4);
    world.run();
    let nodes: Vec<NodeId> = world.view().nodes().map(|node| node.id).collect();
    assert_eq!((world.count_on(web, nodes[0]), world.count_on(web, nodes[1])), (2, 2));
    (world, web, nodes[0], nodes[1])
}

/// An update of three tasks on three nodes. The first new task is being prepared on the returned
/// node.
fn on_its_way(order: UpdateOrder) -> (World, ServiceId, TaskId, NodeId) {
    let (mut world, web) = running(3, UpdateConfig { order, ..UpdateConfig::default() });
    world.roll(web, "web:2");
    world.settle();
    let new = world.of(web, "web:2").remove(0);
    (world, web, new.id, new.node.expect("it is placed"))
}

#[test]
fn a_drain_follows_the_order_and_the_parallelism_of_the_service() {
    for (order, parallelism) in
        [(UpdateOrder::StopFirst, 1), (UpdateOrder::StopFirst, 2), (UpdateOrder::StartFirst, 1)]
    {
        let (mut world, web, first, second) = two_by_two();
        let config = UpdateConfig { order, parallelism, ..UpdateConfig::default() };
        world.update(web, |spec| spec.update = Some(config));

        world.set_availability(first, Availability::Drain);
        world.settle();

        let on_second = |it: &Arc<Task>| it.node == Some(second) && it.replaces.is_some();
        let new: Vec<_> = world.wanted(web).into_iter().filter(on_second).collect();
        assert_eq!(new.len() as u64, parallelism);
        assert!(new.iter().all(|task| task.start_after == ClusterTime::default()), "no delay");
        assert_eq!(world.count_on(web, first), 2, "they serve until the others are ready");
        while world.settle() + world.run_agents() > 0 {
            let runs = |it: &&Arc<Task>| it.status.state == TaskState::Running;
            let out = 4_usize.saturating_sub(world.wanted(web).iter().filter(runs).count());
            let most = if order == UpdateOrder::StartFirst { 0 } else { parallelism };
            assert!(out as u64 <= most, "{out} do not serve, {order:?}");
        }
        assert_eq!((world.count_on(web, first), world.count_on(web, second)), (0, 4));
        assert_eq!(world.slots(web), [1, 2, 3, 4]);
    }
}

#[test]
fn a_drained_node_gets_empty_also_when_no_other_can_take_its_tasks() {
    let mut world = World::new(1);
    let web = world.service(3);
    world.run();
    let node = world.wanted_in(web, 1).node.expect("it runs");

    world.set_availability(node, Availability::Drain);
    world.run();
    assert_eq!(world.count_on(web, node), 3);
    world.pass(10 * SECOND);
    world.run();
    world.pass(10 * SECOND);
    world.run();

    assert_eq!(world.count_on(web, node), 0);
    assert!(world.wanted(web).iter().all(|it| it.status.state == TaskState::Pending));
}

#[test]
fn task_without_other_eligible_node_stays_until_its_node_returns() {
    for global in [false, true] {
        let mut world = World::new(2);
        let node = world.view().nodes().next().expect("a node").id;
        let db = world.service_of(1, |spec| {
            spec.task.placement.constraints = vec![format!("node.id=={node}")];
            if global {
                spec.mode = ServiceMode::Global;
            }
        });
        world.run();
        let task = world.wanted(db).remove(0).id;

        world.down(node);
        world.run();
        world.pass(60 * SECOND);
        world.run();
        world.up(node);
        world.run();
        world.pass(10 * SECOND);
        world.run();

        let left: Vec<_> = world.wanted(db).iter().map(|it| it.id).collect();
        assert_eq!(left, [task], "global: {global}");
    }
}

/// A new node may need minutes to pull the image, or may never succeed.
#[test]
fn a_node_that_returns_before_others_took_over_serves_on() {
    let (mut world, web, first, second) = two_by_two();
    let before: Vec<_> = world.wanted(web).iter().map(|it| it.id).collect();

    world.down(first);
    world.settle();
    for new in world.wanted(web).into_iter().filter(|it| !before.contains(&it.id)) {
        world.report(new.id, TaskState::Preparing);
    }
    world.settle();
    world.pass(SECOND);
    world.up(first);
    world.run();
    world.pass(10 * SECOND);
    world.run();

    let after: Vec<_> = world.wanted(web).iter().map(|it| it.id).collect();
    assert_eq!(after, before);
    assert_eq!((world.count_on(web, first), world.count_on(web, second)), (2, 2));
}

/// It is ready before it has found out that its containers are gone.
#[test]
fn a_node_that_was_rebooted_does_not_stop_the_tasks_that_take_over() {
    let (mut world, web, first, second) = two_by_two();
    let lost: Vec<_> = world.wanted(web).into_iter().filter(|it| it.node == Some(first)).collect();
    world.down(first);
    world.settle();
    let new: Vec<_> = world.wanted(web).into_iter().filter(|it| it.replaces.is_some()).collect();
    assert_eq!(new.len(), 2);

    world.pass(SECOND);
    world.up(first);
    world.settle();
    new.iter().for_each(|task| world.report(task.id, TaskState::Ready));
    world.settle();
    lost.iter().for_each(|task| world.report(task.id, TaskState::Failed));
    world.run();

    assert!(new.iter().all(|task| world.task(task.id).status.state == TaskState::Running));
    assert_eq!((world.count_on(web, first), world.count_on(web, second)), (0, 4));
}

#[test]
fn paused_node_keeps_its_tasks_and_gets_no_new_ones() {
    let (mut world, web, first, second) = two_by_two();

    world.set_availability(first, Availability::Pause);
    assert_eq!(world.settle(), 0);
    world.scale(web, 6);
    world.run();

    assert_eq!((world.count_on(web, first), world.count_on(web, second)), (2, 4));
    world.set_availability(first, Availability::Active);
    assert_eq!(world.settle(), 0, "nothing is moved back");
}

#[test]
fn tasks_of_a_node_that_is_down_are_replaced_at_once() {
    let (mut world, web, first, second) = two_by_two();

    world.down(first);
    world.settle();

    assert_eq!(world.count_on(web, second), 4);
    let old = |world: &World| {
        let tasks = world.tasks(web).into_iter().filter(|it| it.node == Some(first));
        tasks.map(|it| it.desired).collect::<Vec<_>>()
    };
    assert_eq!(old(&world), [TaskState::Running; 2], "they serve again if the node returns now");
    world.run();
    assert_eq!(old(&world), [TaskState::Shutdown; 2]);

    world.up(first);
    world.run();
    assert!(world.tasks(web).iter().all(|task| task.wanted() || task.status.state.is_terminal()));
    assert_eq!(world.count_on(web, second), 4);
}

#[test]
fn tasks_of_a_node_that_is_gone_are_replaced() {
    let (mut world, web, first, second) = two_by_two();
    world.down(first);

    world.change(Change::RemoveNode { node: first, refuse_until: world.now.latest_wall() });
    world.run();

    assert_eq!(world.count_on(web, second), 4);
    assert_eq!(world.slots(web), [1, 2, 3, 4]);
}

#[test]
fn a_task_that_does_not_stop_is_given_up_on_after_a_minute_or_its_grace_period() {
    for (grace, stop_timeout) in [(10, 60), (300, 310)] {
        let mut world = World::new(2);
        let web = world.service_of(1, |spec| {
            if let TaskRuntime::Container(container) = &mut spec.task.runtime {
                container.stop_grace_period = Duration::from_secs(grace);
            }
        });
        world.run();
        let stuck = world.wanted_in(web, 1);
        world.set_availability(stuck.node.expect("it runs"), Availability::Drain);
        world.settle();
        let new = world.wanted(web).into_iter().find(|it| it.id != stuck.id).expect("it is made");
        world.report(new.id, TaskState::Ready);
        world.settle();

        let gate = world.now.after(Duration::from_secs(stop_timeout));
        assert_eq!(world.plan(Scope::Service(web)).wake_at, Some(gate));
        world.pass(Duration::from_secs(stop_timeout) - Duration::from_nanos(1));
        assert_eq!(world.settle(), 0);
        world.pass(Duration::from_nanos(1));
        world.settle();

        assert_eq!(world.wanted_in(web, 1).desired, TaskState::Running);
        assert!(world.task(stuck.id).may_run());
    }
}

#[test]
fn tasks_of_a_removed_service_do_not_outlive_a_day_of_their_node_being_down() {
    let (mut world, web, first, second) = two_by_two();
    world.down(first);
    world.run();
    world.change(Change::RemoveService(web));
    world.run();
    assert_eq!(world.tasks(web).len(), 2, "they may run still");

    let due = world.now.after(Duration::from_secs(24 * 3600));
    assert_eq!(world.plan(Scope::Service(web)).wake_at, Some(due));
    world.pass(due.since(world.now) - Duration::from_nanos(1));
    assert_eq!(world.settle(), 0);
    world.pass(Duration::from_nanos(1));
    world.run();

    assert!(world.tasks(web).is_empty());
    assert_eq!(world.view().tasks_on_node(&second).count(), 0);
}

#[test]
fn a_node_that_comes_back_in_time_keeps_its_tasks() {
    let (mut world, web, first, _) = two_by_two();
    world.down(first);
    let plan = world.plan(Scope::All);
    assert_eq!(plan.groups.len(), 2);

    world.up(first);
    let applied = world.apply(plan.groups);

    assert!(applied.results.iter().all(Result::is_err));
    world.run();
    assert_eq!(world.count_on(web, first), 2);
}

#[test]
fn an_update_goes_on_without_a_node_that_a_new_task_was_on_its_way_to() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let (mut world, web, _, node) = on_its_way(order);
        let began = world.now;

        world.down(node);

        assert_eq!(world.finish(web), Some(UpdateState::Completed));
        assert_eq!(world.of(web, "web:2").len(), 3);
        let took = world.now.since(began);
        assert!(took < 60 * SECOND, "{order:?} took {took:?}");
    }
}

#[test]
fn a_task_that_was_replaced_before_it_ran_does_not_stop_the_update_when_its_node_is_back() {
    let (mut world, web, task, node) = on_its_way(UpdateOrder::StartFirst);
    world.down(node);
    world.settle();
    world.pass(SECOND);

    world.up(node);
    world.report(task, TaskState::Failed);

    assert_eq!(world.finish(web), Some(UpdateState::Completed));
}

/// The state may reject the group that replaces the new task. Without this limit, two slots would then have
/// no serving task.
#[test]
fn a_new_task_on_a_drained_node_still_counts_for_the_parallelism() {
    let (mut world, web) = running(6, UpdateConfig::default());
    world.roll(web, "web:2");
    world.settle();
    let new = world.of(web, "web:2").remove(0);
    world.report(new.id, TaskState::Ready);
    world.settle();
    let node = new.node.expect("it is placed");
    assert!(world.count_on(web, node) > 1, "other slots have tasks there");

    world.set_availability(node, Availability::Drain);
    let plan = world.plan(Scope::Service(web));

    let slot = |change: &Change| match change {
        Change::CreateTask(task) => Some(task.slot),
        _ => None,
    };
    let changes = plan.groups.iter().flat_map(|group| &group.changes);
    assert_eq!(changes.filter_map(slot).collect::<Vec<_>>(), [new.slot]);
}

#[test]
fn an_exchange_on_a_node_that_is_removed_holds_up_the_next() {
    let (mut world, web, _, node) = on_its_way(UpdateOrder::StopFirst);
    world.change(Change::RemoveNode { node, refuse_until: world.now.latest_wall() });
    let mut old = world.of(web, "web");
    old.retain(|task| task.status.state == TaskState::Running);

    world.settle();

    assert!(!old.is_empty());
    assert!(old.iter().all(|task| world.task(task.id).wanted()), "{:?}", world.tasks(web));
}

#[test]
fn a_node_that_returns_during_an_update_serves_until_the_new_task_is_ready() {
    let mut world = World::new(2);
    let web = world.service(1);
    world.run();
    let old = world.wanted_in(web, 1);
    let node = old.node.expect("it runs");
    world.down(node);
    world.update(web, |spec| spec.task.resources.limits.pids = 100);
    world.settle();
    let new = world.wanted(web).into_iter().find(|it| it.id != old.id).expect("it is made");
    world.report(new.id, TaskState::Preparing);

    world.up(node);
    world.settle();

    assert!(world.task(old.id).wanted());
    assert_eq!(world.finish(web), Some(UpdateState::Completed));
    assert_eq!(world.wanted(web).len(), 1);
}

#[test]
fn a_node_that_returns_during_an_update_runs_one_task_at_a_time() {
    let mut world = World::new(1);
    let node = world.view().nodes().next().unwrap().id;
    let db = world.service(1);
    world.run();
    world.down(node);
    world.update(db, |spec| spec.task.resources.limits.pids = 100);
    world.settle();

    world.up(node);
    // `World::step` fails if a slot has two tasks at once.
    world.run();

    assert_eq!(world.wanted(db).len(), 1);
}

#[test]
fn task_with_a_newer_field_waits_for_a_node_that_knows_it() {
    let mut world = World::new(0);
    let older = world.node_of(&[], |it| it.level = 1);
    let plain = world.service_of(1, |_| ());
    let newer = world.service_of(2, |spec| spec.task.restart.replace_lost = true);
    world.settle();

    assert_eq!((world.count_on(plain, older), world.count_on(newer, older)), (1, 0));
    let waiting = world.wanted_in(newer, 1);
    assert_eq!(
        waiting.status.error(),
        "no suitable node (the version of Swarm is too old on 1 node)"
    );
    let verdicts = swarm_planner::explain(&world.view(), &waiting, world.now);
    assert!(verdicts[0].detail.contains("(level 1) would ignore a setting of level 2"));

    let upgraded = world.node_of(&[], |it| it.level = 2);
    world.settle();
    assert_eq!(world.count_on(newer, upgraded), 2);
}
