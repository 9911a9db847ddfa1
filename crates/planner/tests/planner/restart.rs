//! Restarts after the end of a task (engine.md 7.2: 33-36).

use std::time::Duration;

use swarm_planner::Scope;
use swarm_types::spec::task::{RestartCondition, RestartPolicy};
use swarm_types::{Change, ClusterTime, Reason, ServiceId, TaskState, defaults};

use crate::world::World;

/// A service with one running replica and that restart policy.
fn running(policy: RestartPolicy) -> (World, ServiceId) {
    let mut world = World::new(2);
    let web = world.service_of(1, |spec| spec.task.restart = policy);
    world.run();
    (world, web)
}

fn when(condition: RestartCondition) -> RestartPolicy {
    RestartPolicy { condition, delay: Duration::ZERO, ..RestartPolicy::default() }
}

fn ends(world: &mut World, web: ServiceId, state: TaskState) {
    let task = world.wanted_in(web, 1).id;
    world.report(task, state);
    world.run();
}

#[test]
fn restart_condition_selects_which_exits_restart() {
    use RestartCondition::{Any, None, OnFailure};
    use TaskState::{Complete, Failed, Rejected};
    let cases = [
        (Any, Failed, true),
        (Any, Rejected, true),
        (Any, Complete, true),
        (OnFailure, Failed, true),
        (OnFailure, Rejected, true),
        (OnFailure, Complete, false),
        (None, Failed, false),
        (None, Complete, false),
    ];
    for (condition, end, replaced) in cases {
        let (mut world, web) = running(when(condition));

        ends(&mut world, web, end);

        assert_eq!(world.wanted(web).len(), usize::from(replaced), "{condition:?} {end}");
    }
}

/// `swarm up` uses this policy for a service without `restart`.
#[test]
fn a_task_that_is_never_restarted_may_still_be_replaced_on_another_node() {
    for replace_lost in [true, false] {
        let none = when(RestartCondition::None);
        let (mut world, web) = running(RestartPolicy { replace_lost, ..none });
        let node = world.wanted_in(web, 1).node.unwrap();

        world.down(node);
        world.run();

        let is_elsewhere = world.wanted_in(web, 1).node != Some(node);
        assert_eq!(is_elsewhere, replace_lost, "else it is kept, and may return");
        if replace_lost {
            ends(&mut world, web, TaskState::Failed);
            assert!(world.wanted(web).is_empty(), "its end is its own");
        }
    }
}

#[test]
fn a_restart_by_a_user_works_under_every_policy_and_is_no_attempt() {
    let once = RestartPolicy { max_attempts: 1, ..when(RestartCondition::OnFailure) };
    let in_window = RestartPolicy { window: Duration::from_secs(3600), ..once.clone() };
    for (policy, failures) in [(when(RestartCondition::None), 1), (once, 2), (in_window, 2)] {
        let (mut world, web) = running(policy);
        for _ in 0..failures {
            for _ in 0..3 {
                world.pass(Duration::from_secs(1));
                let task = world.wanted_in(web, 1).id;
                let reason = Reason::Restarted;
                world.change(Change::SetDesired { task, desired: TaskState::Shutdown, reason });
                world.run();
                assert_eq!(world.wanted_in(web, 1).status.state, TaskState::Running);
            }
            ends(&mut world, web, TaskState::Failed);
        }
        assert!(world.wanted(web).is_empty(), "the policy still holds for failures");
    }
}

#[test]
fn permanently_ended_slot_is_not_refilled() {
    let (mut world, web) = running(when(RestartCondition::None));
    ends(&mut world, web, TaskState::Complete);

    world.scale(web, 2);
    world.run();

    assert_eq!(world.slots(web), [2]);
    let first = &world.tasks(web)[0];
    assert_eq!((first.slot, first.desired), (1, TaskState::Shutdown));
    assert!(world.plan(Scope::All).groups.is_empty());
}

#[test]
fn a_replacement_is_prepared_at_once_and_starts_after_the_delay() {
    let (mut world, web) = running(RestartPolicy::default());
    let old = world.wanted_in(web, 1).id;
    world.report(old, TaskState::Failed);

    let plan = world.step();
    let opens = world.now.after(defaults::RESTART_DELAY);
    assert_eq!(plan.wake_at, Some(opens));
    assert_eq!(plan.why[0].reason, Reason::TaskEnded);
    world.run();
    let new = world.wanted_in(web, 1);
    assert_eq!((new.desired, new.status.state), (TaskState::Ready, TaskState::Ready));
    assert_eq!((new.replaces, new.start_after), (Some(old), opens));

    world.pass(defaults::RESTART_DELAY - Duration::from_nanos(1));
    assert!(!world.dirty.is_due(world.now));
    assert!(world.plan(Scope::All).groups.is_empty());
    world.pass(Duration::from_nanos(1));
    assert!(world.dirty.is_due(world.now));
    world.run();
    assert_eq!(world.wanted_in(web, 1).status.state, TaskState::Running);
}

#[test]
fn new_leader_starts_delayed_task_after_remaining_delay() {
    let (mut world, web) = running(RestartPolicy::default());
    ends(&mut world, web, TaskState::Failed);
    let opens = world.wanted_in(web, 1).start_after;

    world.pass(Duration::from_secs(2));
    let plan = world.plan(Scope::All);

    assert!(plan.groups.is_empty());
    assert_eq!(plan.wake_at, Some(opens));
    world.pass(Duration::from_secs(3));
    assert_eq!(world.plan(Scope::All).why[0].reason, Reason::MayStart);
}

/// The clocks of leaders differ, and users can set them. A delay must end in any case.
#[test]
fn a_clock_that_is_put_back_costs_no_more_than_the_delay() {
    for (back, starts) in [(30, false), (3600, true)] {
        let (mut world, web) = running(RestartPolicy::default());
        ends(&mut world, web, TaskState::Failed);
        assert_eq!(world.wanted_in(web, 1).desired, TaskState::Ready);

        world.now = ClusterTime(world.now.0 - back * 1_000_000_000);
        world.dirty.mark(Scope::All);
        world.run();

        assert_eq!(world.wanted_in(web, 1).desired == TaskState::Running, starts, "{back} s");
    }
}

#[test]
fn clock_set_back_keeps_delay_of_later_exits() {
    let (mut world, web) = running(RestartPolicy::default());
    world.now = ClusterTime(world.now.0 - 3_600_000_000_000);

    ends(&mut world, web, TaskState::Failed);

    let new = world.wanted_in(web, 1);
    assert_eq!(new.desired, TaskState::Ready);
    assert_eq!(new.start_after, world.now.after(defaults::RESTART_DELAY));
    world.pass(defaults::RESTART_DELAY);
    world.run();
    assert_eq!(world.wanted_in(web, 1).status.state, TaskState::Running);
}

#[test]
fn a_task_that_cannot_be_prepared_is_not_replaced_before_its_own_delay_is_over() {
    let (mut world, web) = running(RestartPolicy::default());
    ends(&mut world, web, TaskState::Failed);
    let first = world.wanted_in(web, 1);
    world.report(first.id, TaskState::Rejected);

    let plan = world.step();
    assert!(plan.groups.is_empty());
    assert_eq!(plan.wake_at, Some(first.start_after));
    world.pass(defaults::RESTART_DELAY);
    world.settle();

    let second = world.wanted_in(web, 1);
    assert_eq!(second.replaces, Some(first.id));
    assert_eq!(second.start_after, first.start_after.after(defaults::RESTART_DELAY));
}

#[test]
fn attempts_are_limited_and_another_leader_counts_the_same() {
    let policy = RestartPolicy { max_attempts: 2, ..when(RestartCondition::Any) };
    let (mut world, web) = running(policy);

    for _ in 0..2 {
        ends(&mut world, web, TaskState::Failed);
        assert_eq!(world.wanted(web).len(), 1);
    }
    let last = world.wanted_in(web, 1).id;
    world.report(last, TaskState::Failed);

    assert_eq!(world.plan(Scope::All).why[0].reason, Reason::NotReplaced);
    world.run();
    assert!(world.wanted(web).is_empty());
    assert_eq!(world.tasks(web).len(), 3);
}

/// The successor is withdrawn when the node returns.
#[test]
fn task_cancelled_before_running_is_no_attempt() {
    let mut world = World::new(2);
    let web = world.service_of(1, |spec| spec.task.restart.max_attempts = 1);
    world.run();
    let first = world.wanted_in(web, 1);
    let node = first.node.expect("it runs");
    world.down(node);
    world.settle();
    assert_eq!(world.wanted(web).len(), 2);
    world.up(node);
    world.run();
    assert_eq!(world.wanted_in(web, 1).id, first.id);

    world.report(first.id, TaskState::Failed);
    world.run();

    assert_ne!(world.wanted_in(web, 1).id, first.id);
}

#[test]
fn a_new_spec_may_try_again() {
    let policy = RestartPolicy { max_attempts: 1, ..when(RestartCondition::Any) };
    let (mut world, web) = running(policy);
    world.update(web, |spec| spec.task.force_update = 1);

    for _ in 0..2 {
        ends(&mut world, web, TaskState::Failed);
        assert_eq!(world.wanted(web).len(), 1);
    }
    ends(&mut world, web, TaskState::Failed);

    assert!(world.wanted(web).is_empty());
}

#[test]
fn with_a_window_only_the_attempts_within_it_count() {
    let window = Duration::from_secs(60);
    let policy = RestartPolicy { max_attempts: 2, window, ..when(RestartCondition::Any) };
    let (mut world, web) = running(policy);

    for _ in 0..6 {
        world.pass(Duration::from_secs(40));
        ends(&mut world, web, TaskState::Failed);
        assert_eq!(world.wanted(web).len(), 1);
    }
    world.pass(Duration::from_secs(1));
    ends(&mut world, web, TaskState::Failed);

    assert!(world.wanted(web).is_empty());
}

/// Otherwise a restart whose delay exceeds the window would never count.
#[test]
fn the_window_begins_when_a_task_starts() {
    let delay = Duration::from_secs(30);
    let window = Duration::from_secs(10);
    let policy = RestartPolicy { max_attempts: 1, delay, window, ..RestartPolicy::default() };
    let (mut world, web) = running(policy);

    ends(&mut world, web, TaskState::Failed);
    world.pass(delay);
    world.run();
    assert_eq!(world.wanted_in(web, 1).status.state, TaskState::Running);
    world.pass(Duration::from_secs(1));
    ends(&mut world, web, TaskState::Failed);

    assert!(world.wanted(web).is_empty());
}

/// The clock of the state never goes back. After a leader with a fast clock, all events have the
/// same time for a while.
#[test]
fn attempts_made_after_a_clock_was_put_back_do_not_fill_the_window() {
    let window = Duration::from_secs(60);
    let policy = RestartPolicy { max_attempts: 2, window, ..when(RestartCondition::Any) };
    let (mut world, web) = running(policy);
    let right = world.now;
    let ahead = world.now.after(Duration::from_secs(2 * 3600));
    world.now = ahead;
    world.apply(Vec::new());
    world.now = right;

    for _ in 0..6 {
        world.pass(Duration::from_secs(40));
        ends(&mut world, web, TaskState::Failed);
        assert_eq!(world.wanted(web).len(), 1);
    }
    world.now = ahead.after(Duration::from_secs(30));
    ends(&mut world, web, TaskState::Failed);

    assert_eq!(world.wanted(web).len(), 1, "nor once it is reached");
}
