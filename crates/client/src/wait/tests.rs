use std::sync::Arc;

use swarm_types::object::service::{JobStatus, UpdateState, UpdateStatus};
use swarm_types::object::task::{TaskStatus, Template};
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::{IdSource, Meta, Timestamp};

use super::convergence::FIRST_TASKS;
use super::*;

pub(crate) fn service(replicas: u64) -> Service {
    Service {
        id: IdSource::seeded(1).draw(),
        meta: Meta::default(),
        spec: ServiceSpec { mode: ServiceMode::Replicated { replicas }, ..ServiceSpec::default() },
        previous: None,
        endpoint: Default::default(),
        update_status: None,
        job: None,
    }
}

pub(crate) fn task(service: &Service, slot: u64, state: TaskState) -> Task {
    let template = Template {
        service: Some(service.id),
        spec_version: 0,
        service_annotations: Default::default(),
        endpoint: Default::default(),
        global: false,
        spec: service.spec.task.clone(),
    };
    Task {
        id: IdSource::system().draw(),
        meta: Meta::default(),
        template: Arc::new(template),
        slot,
        node: None,
        desired: TaskState::Running,
        desired_reason: None,
        status: TaskStatus { state, ..TaskStatus::default() },
        replaces: None,
        start_after: Timestamp::default(),
        networks: Vec::new(),
        generic: Vec::new(),
        job_iteration: None,
        earlier_attempts: 0,
        is_move: false,
        earlier_starts: Vec::new(),
        ran_at: Timestamp::default(),
        volumes: Vec::new(),
    }
}

fn observation(service: &Service, tasks: Vec<Task>) -> Observation {
    let ServiceMode::Replicated { replicas } = service.spec.mode else { unreachable!() };
    let row = ServiceRow {
        service: service.clone(),
        running: 0,
        desired: replicas,
        outdated: Default::default(),
        has_registry_auth: false,
        networks_applied: true,
        job: None,
    };
    Observation { row, tasks, down: BTreeSet::new(), off: BTreeSet::new() }
}

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
fn it_must_stay_running_for_the_monitor_period() {
    let web = service(2);
    let all = observation(
        &web,
        vec![task(&web, 1, TaskState::Running), task(&web, 2, TaskState::Running)],
    );
    let one = observation(
        &web,
        vec![task(&web, 1, TaskState::Running), task(&web, 2, TaskState::Failed)],
    );
    let mut convergence = Convergence::default();

    let mut at = |observation: &Observation, now| {
        let (progress, outcome) = convergence.judge(observation, seconds(now));
        (progress.verify, outcome)
    };
    assert_eq!(at(&one, 0), (None, None));
    assert_eq!(at(&all, 1), (Some(Verify::Waiting(5)), None));
    assert_eq!(at(&one, 3), (Some(Verify::TaskFailed), None));
    assert_eq!(at(&all, 4), (Some(Verify::Waiting(5)), None));
    assert_eq!(at(&all, 8), (Some(Verify::Waiting(1)), None));
    assert_eq!(at(&all, 9), (None, Some(Ok(()))));
}

#[test]
fn a_task_of_the_old_template_does_not_count() {
    let old = service(1);
    let mut new = service(1);
    (new.meta.spec_version, new.spec.task.force_update) = (1, 1);
    let mut convergence = Convergence::default();

    let (progress, _) =
        convergence.judge(&observation(&new, vec![task(&old, 1, TaskState::Running)]), seconds(0));
    assert_eq!((progress.running, progress.slots.len()), (0, 0));

    new.spec.task = old.spec.task.clone();
    new.spec.task.placement.max_replicas = 3;
    let (progress, _) =
        convergence.judge(&observation(&new, vec![task(&old, 1, TaskState::Running)]), seconds(0));
    assert_eq!(progress.running, 1);
}

#[test]
fn a_global_job_has_not_completed_before_its_run_has_tasks() {
    let mut last = task(&service(1), 0, TaskState::Complete);
    (last.job_iteration, last.node) = (Some(1), Some(IdSource::seeded(1).draw()));
    let mut seen = observation(&service(1), vec![last]);
    seen.row.service.spec.mode = ServiceMode::GlobalJob;
    let mut judge = |iteration, desired| {
        seen.row.desired = desired;
        seen.row.service.job = Some(JobStatus { iteration, ..JobStatus::default() });
        Convergence::default().judge(&seen, seconds(0)).1
    };

    assert_eq!(judge(1, 1), Some(Ok(())));
    assert_eq!(judge(2, 0), None);
}

/// A job that renews certificates changes the secret that it has itself.
#[test]
fn a_run_has_completed_although_it_changed_its_service() {
    let mut done = task(&service(1), 1, TaskState::Complete);
    (done.job_iteration, done.desired) = (Some(1), TaskState::Complete);
    let mut seen = observation(&service(1), vec![done]);
    let job = &mut seen.row.service;
    job.spec.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    job.job = Some(JobStatus { iteration: 1, ..JobStatus::default() });
    (job.meta.spec_version, job.spec.task.force_update) = (1, 1);

    let (_, outcome) = Convergence::default().judge(&seen, seconds(0));

    assert_eq!(outcome, Some(Ok(())));
}

/// A migration, and a task that runs every hour.
#[test]
fn a_service_that_has_to_end_has_converged_when_it_has_completed() {
    let mut web = service(1);
    web.spec.task.restart.delay = Duration::from_secs(3600);
    let mut done = task(&web, 1, TaskState::Complete);
    done.desired = TaskState::Shutdown;
    let mut next = task(&web, 1, TaskState::Ready);
    next.desired = TaskState::Ready;
    let runs = observation(&web, vec![task(&web, 1, TaskState::Running)]);
    let rests = observation(&web, vec![done, next]);
    let running = |ends, seen: &Observation| {
        let awaited = Awaited { service: &web, ends, needs_update: false };
        Convergence::of(awaited).judge(seen, seconds(0)).0.running
    };

    assert_eq!((running(false, &runs), running(true, &runs)), (1, 0));
    assert_eq!((running(false, &rests), running(true, &rests)), (1, 1));
    let mut soon = rests;
    for task in &mut soon.tasks {
        Arc::make_mut(&mut task.template).spec.restart.delay = Duration::from_secs(5);
    }
    soon.row.service.spec.task.restart.delay = Duration::from_secs(5);
    assert_eq!((running(false, &soon), running(true, &soon)), (0, 1), "it is run again and again");
}

#[test]
fn what_leaves_is_waited_for() {
    let web = service(1);
    let mut surplus = task(&web, 2, TaskState::Running);
    surplus.desired = TaskState::Remove;
    let mut convergence = Convergence::default();

    let tasks = vec![task(&web, 1, TaskState::Running), surplus];
    assert_eq!(convergence.judge(&observation(&web, tasks), seconds(0)).0.verify, None);
}

#[test]
fn a_migration_that_completed_in_an_earlier_release_has_to_run_again() {
    let mut web = service(1);
    web.meta.spec_version = 3;
    let mut other = web.clone();
    other.spec.task.force_update = 1;
    let mut tasks = [&web, &other, &web].map(|of| task(of, 1, TaskState::Complete));
    for (task, at) in tasks.iter_mut().zip(1..) {
        (task.meta.created_at, task.desired) = (Timestamp(at), TaskState::Shutdown);
    }
    (tasks[2].desired, tasks[2].status.state) = (TaskState::Running, TaskState::Running);
    let awaited = Awaited { service: &web, ends: true, needs_update: false };
    let running = |tasks: &[Task]| {
        Convergence::of(awaited).judge(&observation(&web, tasks.to_vec()), seconds(0)).0.running
    };

    assert_eq!(running(&tasks), 0);
    tasks[2].status.state = TaskState::Complete;
    assert_eq!(running(&tasks), 1);
}

#[test]
fn a_global_service_waits_for_its_first_tasks() {
    let mut agent = service(0);
    let mut seen = observation(&agent, Vec::new());
    agent.spec.mode = ServiceMode::Global;
    seen.row.service = agent.clone();
    let mut convergence = Convergence::default();
    let mut verify = |seen: &Observation| convergence.judge(seen, seconds(0)).0.verify;

    assert_eq!(verify(&seen), None, "no node suits it, or none was looked at yet");
    let (progress, _) = Convergence::default().judge(&seen, FIRST_TASKS);
    assert_eq!(progress.unplaced.as_deref(), Some("no suitable node"));
    let mut first = task(&agent, 0, TaskState::Preparing);
    first.node = Some(IdSource::system().draw());
    (seen.row.desired, seen.tasks) = (1, vec![first]);
    assert_eq!(verify(&seen), None, "nothing failed");
    seen.tasks[0].status.state = TaskState::Running;
    assert_eq!(verify(&seen), Some(Verify::Waiting(5)));
}

#[test]
fn a_global_job_is_not_done_when_its_tasks_are_newer_than_their_number() {
    let mut first = task(&service(1), 0, TaskState::Preparing);
    first.node = Some(IdSource::system().draw());
    let mut seen = observation(&service(0), vec![first]);
    seen.row.service.spec.mode = ServiceMode::GlobalJob;

    assert_eq!(Convergence::default().judge(&seen, seconds(0)).1, None);
}

#[test]
fn a_smaller_service_may_keep_any_of_its_slots() {
    let web = service(2);
    let mut tasks: Vec<Task> = (1..=3).map(|slot| task(&web, slot, TaskState::Running)).collect();
    let judge = |tasks: &[Task]| {
        let (progress, _) =
            Convergence::default().judge(&observation(&web, tasks.to_vec()), seconds(0));
        let slots: Vec<SlotKey> = progress.slots.iter().map(|slot| slot.slot).collect();
        (slots, progress.running, progress.verify.is_some())
    };
    let numbers = |count| (1..=count).map(SlotKey::Number).collect::<Vec<_>>();

    assert_eq!(judge(&tasks), (numbers(3), 3, false), "none is given up yet");
    tasks[1].desired = TaskState::Remove;
    assert_eq!(judge(&tasks), (numbers(2), 2, false), "one still runs");
    tasks[1].status.state = TaskState::Shutdown;
    assert_eq!(judge(&tasks), (numbers(2), 2, true));
}

#[test]
fn what_a_lost_node_may_still_run_is_not_waited_for() {
    let web = service(1);
    let node = IdSource::system().draw();
    let mut old = task(&web, 1, TaskState::Running);
    (old.node, old.desired) = (Some(node), TaskState::Shutdown);
    let mut seen = observation(&web, vec![task(&web, 1, TaskState::Running), old]);

    let heard = Convergence::default().judge(&seen, seconds(0)).0.verify;
    seen.down.insert(node);
    let lost = Convergence::default().judge(&seen, seconds(0)).0.verify;
    (seen.down, seen.off) = (BTreeSet::new(), [node].into());
    let off = Convergence::default().judge(&seen, seconds(0)).0.verify;

    assert_eq!(heard, None);
    assert!(matches!(lost, Some(Verify::Waiting(_))), "{lost:?}");
    assert!(matches!(off, Some(Verify::Waiting(_))), "{off:?}");
}

const UNPLACED: &str = "update completed, but 1 of 5 tasks cannot be placed: no suitable node";

fn with_status(state: UpdateState, message: &str) -> Service {
    let unplaced_tasks = u64::from(message == UNPLACED);
    let message = message.to_owned();
    let status =
        UpdateStatus { state, started_at: None, completed_at: None, unplaced_tasks, message };
    Service { update_status: Some(status), ..service(1) }
}

/// Evaluates a service with one task in these states, one after the other. The task runs or does
/// not run.
fn judged(
    accepted: &Service,
    needs_update: bool,
    states: &[(UpdateState, &str)],
    runs: bool,
) -> Option<Result<(), String>> {
    let awaited = Awaited { service: accepted, ends: false, needs_update };
    let (mut convergence, mut outcome) = (Convergence::of(awaited), None);
    for (state, message) in states {
        let service = with_status(*state, message);
        let tasks = if runs { vec![task(&service, 1, TaskState::Running)] } else { Vec::new() };
        for now in [0, 9] {
            outcome = convergence.judge(&observation(&service, tasks.clone()), seconds(now)).1;
        }
    }
    outcome
}

#[test]
fn an_update_that_does_not_reach_its_end_fails_with_its_reason() {
    use UpdateState::{
        Completed, Paused, RollbackCompleted, RollbackPaused, RollbackStarted, Updating,
    };
    let failed = |why: &str| Some(Err(why.to_owned()));
    let before = service(1);
    let rolled_back =
        [(RollbackStarted, "a task failed"), (RollbackCompleted, "rollback completed")];
    let judged = |states: &[(UpdateState, &str)], runs| judged(&before, false, states, runs);

    assert_eq!(judged(&[(Paused, "why")], true), failed("why"));
    assert_eq!(judged(&[(RollbackPaused, "why")], true), failed("why"));
    assert_eq!(judged(&rolled_back, true), failed("a task failed"));
    assert_eq!(judged(&[(Updating, ""), (Completed, UNPLACED)], false), failed(UNPLACED));
    assert_eq!(judged(&[(Completed, "update completed")], false), None, "a migration runs longer");
    assert_eq!(judged(&[(Updating, ""), (Completed, "update completed")], true), Some(Ok(())));
}

#[test]
fn a_rollback_that_was_asked_for_is_no_failure() {
    use UpdateState::{RollbackCompleted, RollbackStarted};
    let states = [(RollbackStarted, "asked"), (RollbackCompleted, "rollback completed")];

    assert_eq!(judged(&with_status(RollbackStarted, "asked"), false, &states, true), Some(Ok(())));
}

/// The result after `service scale`, while some tasks still have the previous spec.
#[test]
fn a_change_that_leaves_a_paused_update_alone_does_not_fail_for_it() {
    let paused = with_status(UpdateState::Paused, "a task failed");
    let mut old = task(&service(1), 1, TaskState::Running);
    Arc::make_mut(&mut old.template).spec.force_update = 7;
    let mut web = paused.clone();
    web.meta.spec_version = 1;
    // After the update, the tasks in the second slot fail.
    web.spec.mode = ServiceMode::Replicated { replicas: 2 };
    let tasks = vec![old, task(&web, 2, TaskState::Failed), task(&web, 2, TaskState::Starting)];
    let judge = |needs_update| {
        let mut convergence =
            Convergence::of(Awaited { service: &paused, ends: false, needs_update });
        let seen = observation(&web, tasks.clone());
        let _ = convergence.judge(&seen, seconds(0));
        convergence.judge(&seen, seconds(9)).1
    };

    assert_eq!(judge(false), Some(Ok(())));
    assert_eq!(judge(true), Some(Err("a task failed".to_owned())));
}
