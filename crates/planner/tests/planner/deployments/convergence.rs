//! The verdict on one service, for a command that waits.

use std::time::Duration;

use swarm_planner::service_progress;
use swarm_types::convergence::ConvergenceState::{Converged, Failed, Pending};
use swarm_types::convergence::ServiceProgress;
use swarm_types::fault::TaskFault;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::{FailureAction, ServiceMode, ServiceSpec};
use swarm_types::spec::task::RestartCondition;
use swarm_types::{Change, Origin, ServiceId, TaskState, TaskStatus};

use super::{Rig, SECOND, container, service};

const JOB: ServiceMode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 2 };

/// A command that waits for a service.
struct Command {
    rig: Rig,
    id: ServiceId,
    revision: u64,
}

impl Command {
    /// Creates a service with two replicas on two nodes.
    fn create(image: &str, edit: impl FnOnce(&mut ServiceSpec)) -> Self {
        let mut rig = Rig::new(2);
        let id = rig.world.service_of(2, |spec| {
            *spec = service("web", image).spec;
            edit(spec);
        });
        Self { rig, id, revision: 1 }
    }

    fn converged(image: &str, edit: impl FnOnce(&mut ServiceSpec)) -> Self {
        let mut command = Self::create(image, edit);
        assert_eq!(command.wait().state, Converged);
        command
    }

    fn update(&mut self, edit: impl FnOnce(&mut ServiceSpec)) {
        self.update_as("ann", edit);
        self.await_last_change();
    }

    fn await_last_change(&mut self) {
        self.revision = self.rig.service("web").current_revision().expect("a revision").number;
    }

    fn update_as(&mut self, caller: &str, edit: impl FnOnce(&mut ServiceSpec)) {
        let stored = self.rig.service("web");
        let mut spec = stored.spec.clone();
        edit(&mut spec);
        let origin = Origin { caller: caller.to_owned(), ..Origin::default() };
        let mut changes = vec![Change::Origin(Box::new(origin))];
        changes.push(Change::UpdateService(stored.id, Box::new(spec)));
        self.rig.world.change_all(changes);
    }

    /// Asks a manager whose clock is that far ahead.
    fn ask(&self, networks_applied: bool, skew: Duration) -> ServiceProgress {
        let view = self.rig.world.view();
        let now = self.rig.world.now.after(skew);
        service_progress(&view, &self.rig.service("web"), self.revision, networks_applied, now)
    }

    fn look(&self) -> ServiceProgress {
        self.ask(true, Duration::ZERO)
    }

    /// The first verdict other than `Pending`, or the last one within 5 minutes.
    fn wait(&mut self) -> ServiceProgress {
        for _ in 0..300 {
            if self.look().state != Pending {
                break;
            }
            self.rig.pass(1);
        }
        self.look()
    }
}

fn image(image: &str) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| image.clone_into(&mut container(spec).image)
}

#[test]
fn tasks_must_run_for_the_monitor_period_also_if_the_managers_clock_is_ahead() {
    for skew in [Duration::ZERO, 3600 * SECOND] {
        let mut command = Command::create("web:1", |_| {});
        let mut after = |seconds| {
            command.rig.pass(seconds);
            command.rig.world.settle();
            let seen = command.ask(true, skew);
            (seen.state, seen.running, seen.stable_in_secs)
        };
        // Only the countdown depends on the manager's clock.
        let left = |seconds| skew.is_zero().then_some(seconds);

        assert_eq!(after(0), (Pending, 0, None));
        assert_eq!(after(1), (Pending, 2, left(4)));
        assert_eq!(after(3), (Pending, 2, left(1)));
        assert_eq!(after(1), (Converged, 2, None));
        assert_eq!(command.ask(false, skew).state, Pending, "a node lacks its addresses");
    }
}

#[test]
fn failure_in_the_monitor_period_is_reported_with_the_next_task() {
    let mut command = Command::create("web:1", |_| {});
    command.rig.pass(1);
    assert_eq!(command.look().running, 2);
    let task = command.rig.world.wanted_in(command.id, 1).id;
    let fault = Some(TaskFault::NonZeroExit { exit_code: 3, access: None });
    let status = TaskStatus { state: TaskState::Failed, fault, ..TaskStatus::default() };
    command.rig.world.observe(task, status).unwrap();
    command.rig.pass(1);

    let seen = command.look();

    assert_eq!((seen.stable_in_secs, seen.failed, seen.running), (None, Some(task), 1));
    assert_eq!(seen.reason().as_deref(), Some("last try: non-zero exit (3)"));
    assert_eq!(command.wait().state, Converged);
}

#[test]
fn task_whose_process_has_exited_does_not_pass_the_monitor_period() {
    let mut command = Command::create("web:1", |_| {});
    command.rig.pass(1);
    let task = command.rig.world.wanted_in(command.id, 1);
    let revision = task.status.revision + 1;
    let status = TaskStatus { revision, has_exited: true, ..task.status.clone() };
    command.rig.world.observe(task.id, status).unwrap();

    command.rig.pass(10);

    let seen = command.look();
    assert_eq!((seen.state, seen.running), (Pending, 1));
}

#[test]
fn new_service_ends_the_wait_by_its_mode_and_restart_policy() {
    use RestartCondition::{Any, None};
    let one = ServiceMode::Replicated { replicas: 1 };
    for (mode, image, condition, delay, state, failure) in [
        (one, "crash", Any, 1, Failed, "a task failed 10 times"),
        (one, "ends", Any, 1, Failed, "a task exited 10 times: exit code 0"),
        (one, "crash", None, 1, Failed, "a task failed once"),
        (one, "ends", None, 1, Converged, ""),
        (one, "ends", Any, 3600, Converged, ""),
        (one, "missing", Any, 1, Pending, ""),
        (ServiceMode::Global, "web", Any, 1, Converged, ""),
        (ServiceMode::Global, "crash", Any, 1, Failed, "a task failed 10 times"),
        (JOB, "ends", None, 1, Converged, ""),
        (JOB, "web", None, 1, Pending, ""),
        (JOB, "crash", None, 1, Failed, "a task failed once"),
        (ServiceMode::GlobalJob, "ends", None, 1, Converged, ""),
    ] {
        let mut command = Command::create(image, |spec| {
            spec.mode = mode;
            spec.task.restart.condition = condition;
            spec.task.restart.delay = delay * SECOND;
        });
        assert_eq!(command.look().state, Pending, "{mode:?} {image}");

        let seen = command.wait();

        assert!(
            seen.state == state && seen.failure_message().starts_with(failure),
            "{mode:?} {image} {seen:?}"
        );
        assert_eq!(seen.failed.is_some(), state == Failed, "{mode:?} {image}");
    }
}

#[test]
fn forced_run_of_a_job_is_awaited_also_with_a_schedule() {
    for schedule in [None, Some("0 3 1 1 *")] {
        let mut command = Command::create("ends", |spec| {
            spec.mode = JOB;
            spec.task.restart.condition = RestartCondition::None;
            let label = schedule.map(|it| ("swarm.schedule".to_owned(), it.to_owned()));
            spec.annotations.labels.extend(label);
            swarm_types::labels::derive(spec);
        });
        command.rig.pass(20);
        let before = command.rig.started("ends").len();

        command.update(|spec| spec.task.force_update += 1);

        assert_eq!(
            (command.wait().state, command.rig.started("ends").len()),
            (Converged, before + 2)
        );
    }
}

#[test]
fn failed_update_fails_the_wait_also_if_its_rollback_was_never_seen() {
    for (action, unseen_for, failure) in [
        (FailureAction::Pause, 0, "update paused due to failure"),
        (FailureAction::Rollback, 0, "update rolled back due to failure"),
        (FailureAction::Rollback, 100, "update rolled back due to failure"),
    ] {
        let mut command = Command::converged("web:1", |spec| {
            spec.update.get_or_insert_default().failure_action = action;
        });
        command.update(image("web:crash"));
        command.rig.pass(unseen_for);

        let seen = command.wait();

        assert!(seen.state == Failed && seen.failure_message().starts_with(failure), "{seen:?}");
        assert!(seen.failed.is_some());
        command.update(|spec| _ = spec.annotations.labels.insert("a".into(), "b".into()));
        assert_eq!(command.wait().state, Converged, "the earlier update is not this change's");
    }
}

#[test]
fn scaling_in_a_paused_crash_loop_succeeds_only_if_no_slot_crashes() {
    for (before, replicas, state) in [(1, 1, Failed), (2, 3, Failed), (1, 0, Converged)] {
        let mut command = Command::converged("web:1", |it| {
            it.mode = ServiceMode::Replicated { replicas: before }
        });
        command.update(image("web:crash"));
        assert_eq!(command.wait().state, Failed);

        command.update(|spec| spec.mode = ServiceMode::Replicated { replicas });

        let seen = command.wait();
        assert_eq!(seen.state, state, "{before} {replicas}");
        assert_eq!(
            seen.failure_message().starts_with("update paused due to"),
            state == Failed,
            "{seen:?}"
        );
    }
}

#[test]
fn wait_knows_that_it_was_superseded_after_its_revision_was_dropped() {
    let mut command = Command::converged("web:1", |_| {});
    command.update(image("web:2"));

    (3..20).for_each(|version| command.update_as("bob", image(&format!("web:{version}"))));

    assert!(command.rig.service("web").revision(command.revision).is_none());
    assert_eq!(
        command.look().failure_message(),
        "this change was superseded by an update from bob"
    );
}

#[test]
fn later_change_supersedes_the_wait_only_if_it_replaces_the_change() {
    type Edit = fn(&mut ServiceSpec);
    let second: Edit = |it| image("web:2")(it);
    let third: Edit = |it| image("web:3")(it);
    let three: Edit = |it| it.mode = ServiceMode::Replicated { replicas: 3 };
    let four: Edit = |it| it.mode = ServiceMode::Replicated { replicas: 4 };
    let label: Edit = |it| _ = it.annotations.labels.insert("a".into(), "b".into());
    let cases: [(Edit, &[Edit], bool); 8] = [
        (second, &[third], true),
        (second, &[three, third, label], true),
        (|it| image("web:crash")(it), &[|it| image("web:1")(it)], true),
        (|_| {}, &[second], true),
        (three, &[four], true),
        (three, &[second], false),
        (second, &[three, label, second], false),
        (second, &[|it| it.task.force_update += 1], false),
    ];
    for (case, (own, later, is_superseded)) in cases.into_iter().enumerate() {
        let mut command = Command::converged("web:1", |_| {});
        command.update(own);
        command.rig.pass(1);

        later.iter().for_each(|edit| command.update_as("bob", edit));

        let seen = command.wait();
        let expected = if is_superseded {
            (Failed, "this change was superseded by an update from bob")
        } else {
            (Converged, "")
        };
        assert_eq!((seen.state, seen.failure_message().as_str()), expected, "{case}");
    }
}

#[test]
fn update_during_a_rollback_fails_if_it_is_rolled_back_too() {
    let mut command = Command::converged("web:1", |spec| {
        spec.update.get_or_insert_default().failure_action = FailureAction::Rollback;
    });
    command.update(image("web:crash"));
    while command.look().rolling_back.is_none() {
        command.rig.pass(1);
    }

    command.update(image("web:crash2"));
    command.rig.pass(100);

    assert!(command.look().failure_message().starts_with("update rolled back"));
}

#[test]
fn repeated_update_that_stays_paused_fails_the_wait() {
    let mut command = Command::converged("web:1", |_| {});
    command.update(image("web:crash"));
    assert_eq!(command.wait().state, Failed);

    command.update(image("web:crash"));
    command.revision = command.rig.service("web").current_revision().unwrap().rollout;

    assert!(command.look().failure_message().starts_with("update paused"));
}

#[test]
fn warning_of_a_new_task_reaches_the_command_with_its_node_and_without_output() {
    use swarm_types::fault::{Output, TaskWarning};
    let mut command = Command::create("web:1", |_| {});
    command.rig.world.settle();
    let task = command.rig.world.wanted_in(command.id, 1);
    let node = command.rig.world.view().node(&task.node.unwrap()).unwrap().clone();
    let state = TaskState::Running;
    let output = Output("token=hunter2".to_owned());
    let warnings = vec![TaskWarning::ImageNotRefreshed { image: "web:1".to_owned(), output }];
    let status = swarm_types::TaskStatus { state, warnings, ..Default::default() };
    let session = node.session.as_ref().unwrap().id;
    let report = swarm_types::ObserveTask { task: task.id, node: node.id, session, status };

    command.rig.world.change(Change::ObserveTask(report.into()));

    let host = &node.description.hostname;
    let expected =
        format!("node {host}: the task uses the local image, which may be an old build of web:1");
    assert_eq!(command.wait().warning, expected);
    command.update(|spec| spec.mode = ServiceMode::Replicated { replicas: 3 });
    assert_eq!(command.wait().warning, "");
}

#[test]
fn update_and_ordered_rollback_converge_when_no_other_task_is_left() {
    let mut command = Command::converged("web:1", |_| {});
    command.update(image("web:2"));
    assert_eq!(command.look().running, 0);
    assert_eq!(command.wait().state, Converged);
    assert_eq!(command.rig.running(), ["web:2", "web:2"]);

    let status = UpdateStatus::new(UpdateState::RollbackStarted, command.rig.world.now);
    command.rig.world.change(Change::RollbackService(command.id, Box::new(status)));
    command.await_last_change();

    assert!(command.look().rolling_back.is_some());
    assert_eq!(command.wait().state, Converged);
    assert_eq!(command.rig.running(), ["web:1", "web:1"]);
}

#[test]
fn ordered_rollback_fails_when_no_node_suits_its_tasks() {
    let mut command = Command::converged("web:1", |_| {});
    let spec = command.rig.service("web").spec.clone();
    let mut unplaced = spec.clone();
    image("web:2")(&mut unplaced);
    unplaced.task.placement.constraints = vec!["node.labels.typo==1".to_owned()];
    for spec in [unplaced, spec] {
        command.rig.world.change(Change::UpdateService(command.id, Box::new(spec)));
        let completed = UpdateStatus::new(UpdateState::Completed, command.rig.world.now);
        command.rig.world.change(Change::SetUpdateStatus(command.id, Box::new(completed)));
    }
    let status = UpdateStatus::new(UpdateState::RollbackStarted, command.rig.world.now);
    command.rig.world.change(Change::RollbackService(command.id, Box::new(status)));
    command.await_last_change();

    assert_eq!(command.wait().state, Failed);
}

#[test]
fn surplus_tasks_are_awaited_unless_their_node_is_down() {
    for (mode, is_down) in
        [None, Some(ServiceMode::Global)].into_iter().flat_map(|it| [(it, false), (it, true)])
    {
        let mut command = Command::converged("web:1", |spec| spec.mode = mode.unwrap_or(spec.mode));
        let tasks = command.rig.world.wanted(command.id);
        let first = tasks[0].node.unwrap();
        command.update(|spec| match mode {
            None => spec.mode = ServiceMode::Replicated { replicas: 1 },
            Some(_) => spec.task.placement.constraints = vec![format!("node.id=={first}")],
        });
        assert_eq!(command.look().state, Pending, "{mode:?}: no task has an order to stop");
        command.rig.world.settle();
        assert_eq!(command.look().state, Pending, "{mode:?}: a task stops");

        let surplus = tasks.iter().find(|it| !command.rig.world.task(it.id).wanted()).unwrap();
        if is_down {
            command.rig.world.down(surplus.node.unwrap())
        } else {
            command.rig.world.report(surplus.id, TaskState::Shutdown)
        }

        let seen = command.look();
        assert_eq!((seen.state, seen.slots.len(), seen.slots[0].number), (Converged, 1, 1));
    }
}

#[test]
fn failures_count_for_each_slot_of_a_new_service() {
    let mut command =
        Command::create("web:1", |spec| spec.mode = ServiceMode::Replicated { replicas: 20 });

    for attempt in 0..10 {
        assert_eq!(command.look().state, Pending, "{attempt}");
        command.rig.pass(7);
        // All slots fail twice, as while their database starts.
        for slot in 1..=if attempt < 2 { 20 } else { 1 } {
            let task = command.rig.world.wanted_in(command.id, slot).id;
            command.rig.world.report(task, TaskState::Failed);
        }
    }

    assert!(command.look().failure_message().starts_with("a task failed 10 times"));
}

#[test]
fn global_service_without_an_active_node_keeps_waiting_and_says_why() {
    for mode in [ServiceMode::Global, ServiceMode::GlobalJob] {
        for availability in [Availability::Pause, Availability::Drain] {
            let mut command = Command::create("ends", |spec| spec.mode = mode);
            for node in command.rig.world.view().nodes() {
                command.rig.world.set_availability(node.id, availability);
            }

            let seen = command.wait();

            assert_eq!((seen.state, seen.reason().as_deref()), (Pending, Some("no suitable node")));
        }
    }
}
