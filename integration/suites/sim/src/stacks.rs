//! Releases of a stack under faults. The stack has a replicated service that waits for a migration, and a
//! global service. An image with `crash` in its name fails while a deployment runs.
//!
//! [`crate::rules`] checks the number of serving tasks and the restart policy after each entry. This file
//! adds the rules of deployments.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_planner::{DeployPlan, DeploymentOrigin, RollbackTarget, Submission};
use swarm_state::Snapshot;
use swarm_types::labels::Kind;
use swarm_types::object::deployment::DeploymentState;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::{
    Dependency, DependencyCondition, FailureAction, ServiceMode, ServiceSpec, UpdateConfig,
    UpdateOrder,
};
use swarm_types::spec::stack::{DeployOptions, StackServiceSpec, StackSpec};
use swarm_types::spec::task::{RestartCondition, TaskRuntime};
use swarm_types::spec::{Annotations, NAMESPACE_LABEL};
use swarm_types::{Deployment, DeploymentId, Group, Principal, Task, TaskState, defaults};

use crate::Sim;

const STACK: &str = "shop";
const MIGRATION: &str = "migrate";
const SERVERS: [&str; 2] = ["agent", "app"];

/// The releases so far, and what the rules have to remember of them.
#[derive(Debug, Default)]
pub(crate) struct Releases {
    /// Chooses the update order, and the mode and restart policy of the migration.
    variant: u64,
    pub(crate) version: u64,
    /// The run of the migration after each deployment that ordered one: spec version and iteration.
    ordered: BTreeMap<DeploymentId, (u64, Option<u64>)>,
    /// The deployments whose plans said that they run the migration.
    announced: BTreeSet<DeploymentId>,
    /// The images of the servers in the last deployment that completed, or to which a user returned.
    completed: Option<[String; 2]>,
    /// The states in which deployments have been.
    pub(crate) states: Vec<DeploymentState>,
}

impl Releases {
    pub(crate) fn new(seed: u64) -> Self {
        Self { variant: seed, ..Self::default() }
    }

    /// The files of the present version, in which the service `bad` crashes.
    fn files(&self, bad: &str) -> StackSpec {
        let service = |name: &str, mode| {
            let labels = [(NAMESPACE_LABEL.to_owned(), STACK.to_owned())].into();
            let annotations = Annotations::of(Kind::Service, name.to_owned(), labels);
            let mut spec = ServiceSpec { annotations, mode, ..ServiceSpec::default() };
            let image =
                format!("{name}:{}{}", self.version, if name == bad { "crash" } else { "" });
            let container = ContainerSpec { image, ..ContainerSpec::default() };
            spec.task.runtime = TaskRuntime::Container(Box::new(container));
            StackServiceSpec { spec, ..StackServiceSpec::default() }
        };
        let mut app = service("app", ServiceMode::Replicated { replicas: 3 });
        let condition = DependencyCondition::Completed;
        app.spec.depends_on =
            vec![Dependency { service: MIGRATION.to_owned(), condition, restart: false }];
        let order =
            [UpdateOrder::StopFirst, UpdateOrder::StartFirst][usize::from(self.variant & 1 == 1)];
        app.spec.update = Some(UpdateConfig { order, ..UpdateConfig::default() });
        let job = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
        let mut migration =
            service(MIGRATION, if self.variant & 2 == 0 { job } else { ServiceMode::default() });
        let restart = &mut migration.spec.task.restart;
        (restart.condition, restart.max_attempts) = match self.variant & 4 {
            0 => (RestartCondition::None, 0),
            _ => (RestartCondition::OnFailure, 2),
        };
        let services = vec![service("agent", ServiceMode::Global), app, migration];
        StackSpec { name: STACK.to_owned(), services, ..StackSpec::default() }
    }

    /// Checks the state after an entry.
    pub(crate) fn check(&mut self, view: &Snapshot) {
        let (Some(newest), Some(migration)) = (newest(view), view.service_by_name(MIGRATION))
        else {
            return;
        };
        if !self.states.contains(&newest.status.state) {
            self.states.push(newest.status.state);
        }
        if newest.status.state == DeploymentState::Completed || newest.is_rollback {
            self.completed = Some(SERVERS.map(|name| {
                newest.service(name).unwrap().0.spec.as_ref().unwrap().image().to_owned()
            }));
        }
        let run = (migration.meta.spec_version, migration.job.map(|job| job.iteration));
        if self.announced.contains(&newest.id) {
            assert!(!newest.is_rollback, "a rollback orders the migration: {newest:?}");
            let first = *self.ordered.entry(newest.id).or_insert(run);
            assert_eq!(first, run, "the migration is ordered twice by {newest:?}");
        }
        let has_started = |task: &&Task| task.may_run() && task.desired > TaskState::Ready;
        let tasks = view.tasks_of_service(&migration.id).map(AsRef::as_ref);
        // A task that got its order to stop before the order to start never runs.
        let started: Vec<&Task> = tasks
            .filter(has_started)
            .filter(|it| it.wanted() || it.status.state > TaskState::Ready)
            .collect();
        assert!(started.len() <= 1, "migrations run beside each other: {started:#?}");
        for task in started {
            let is_ordered =
                self.ordered.values().any(|it| *it == (task.spec_version(), task.job_iteration));
            assert!(is_ordered, "no deployment ordered {task:?}");
            assert!(task.wanted(), "a migration is stopped halfway: {task:?}");
        }
    }

    /// At rest, the stack runs one deployment, unless its status says why not.
    pub(crate) fn check_end(&self, view: &Snapshot) {
        let Some(newest) = newest(view) else { return };
        match newest.status.state {
            DeploymentState::Completed => {}
            // The stack may have had no state that completed.
            DeploymentState::RolledBack if self.completed.is_none() => return,
            DeploymentState::RolledBack => {}
            DeploymentState::Failed => return assert!(!newest.status.failures.is_empty()),
            state => panic!("the newest deployment is {state:?} at rest: {newest:#?}"),
        }
        for (name, image) in SERVERS.into_iter().zip(self.completed.iter().flatten()) {
            let service = view.service_by_name(name).unwrap();
            let tasks: Vec<_> =
                view.tasks_of_service(&service.id).filter(|it| it.wanted()).collect();
            let runs =
                |task: &Task| task.status.state == TaskState::Running && image_of(task) == image;
            assert!(
                tasks.iter().all(|task| runs(task)),
                "not all run {image}: {tasks:#?} of {newest:#?}"
            );
            assert_eq!(tasks.len(), if name == "app" { 3 } else { view.nodes().count() });
        }
    }
}

impl Sim {
    /// One thing happens to a cluster with a stack.
    pub(crate) fn happen_to_stack(&mut self) {
        let view = self.cluster.view();
        let nodes: Vec<_> = view.nodes().map(|node| node.id).collect();
        let node = self.dice.pick(&nodes).unwrap();
        match self.dice.roll(64) {
            0 | 1 => self.release(),
            2 => self.change(self.cluster.down(node)),
            3..=6 => {
                let up = self.cluster.up(node);
                self.change(up);
            }
            7 => {
                use Availability::{Active, Drain};
                let to = self.dice.pick(&[Active, Active, Drain]).unwrap();
                self.change(self.cluster.turn(node, to));
            }
            8 => {
                let tasks: Vec<_> =
                    view.tasks().filter(|it| it.may_run()).map(|it| it.id).collect();
                let report = self
                    .dice
                    .pick(&tasks)
                    .and_then(|it| self.cluster.report(it, TaskState::Failed));
                report.into_iter().for_each(|report| self.change(report));
            }
            9 if self.dice.roll(4) == 0 => self.cluster.pass(defaults::PROGRESS_DEADLINE),
            10..=29 => self.cluster.pass(Duration::from_millis(self.dice.roll(4_000))),
            _ => _ = self.run_stack_agents(),
        }
    }

    /// A user deploys or rolls back. The request may be written late, or never.
    fn release(&mut self) {
        let Some(releases) = &mut self.releases else { return };
        let group = if self.dice.roll(5) == 0 {
            self.plan_rollback()
        } else {
            releases.version += self.dice.roll(4).min(1);
            let bad = self.dice.pick(&["", "", "", "app", "agent", MIGRATION]).unwrap();
            let pauses = self.dice.roll(5) == 0;
            let failure_action =
                if pauses { FailureAction::Pause } else { FailureAction::Rollback };
            self.plan_deploy(bad, failure_action)
        };
        let Some(group) = group else { return };
        match self.dice.roll(4) {
            0 => self.late.push(group),
            _ => _ = self.commit(vec![group]),
        }
    }

    /// The request to deploy the current version, in which the service `bad` crashes.
    pub(crate) fn plan_deploy(
        &mut self,
        bad: &str,
        failure_action: FailureAction,
    ) -> Option<Group> {
        let files = self.releases.as_ref()?.files(bad);
        let options = DeployOptions { failure_action, ..DeployOptions::default() };
        let id = self.cluster.ids.draw();
        let plan = self.cluster.admit(Submission::Deploy(files, options, origin(id))).unwrap();
        self.request(id, plan)
    }

    fn plan_rollback(&mut self) -> Option<Group> {
        let id = self.cluster.ids.draw();
        let submission = Submission::RollBackStack(
            STACK.into(),
            RollbackTarget::Previous,
            defaults::PROGRESS_DEADLINE,
            origin(id),
        );
        let plan = self.cluster.admit(submission).unwrap_or_default();
        self.request(id, plan)
    }

    /// `None` if the deployment has to wait.
    fn request(&mut self, id: DeploymentId, plan: DeployPlan) -> Option<Group> {
        let DeployPlan { expect, changes, objects, blocked_by: None, .. } = plan else {
            return None;
        };
        let runs_job = objects.iter().any(|it| it.runs_job);
        self.releases.as_mut()?.announced.extend(runs_job.then_some(id));
        Some(Group { request: self.cluster.ids.draw(), expect, changes })
    }

    /// Takes each task one step; with faults, only some. Returns whether any had a step left.
    pub(crate) fn run_stack_agents(&mut self) -> bool {
        let view = self.cluster.view();
        let is_deploying = newest(&view).is_some_and(|it| it.status.state.is_active());
        let mut any = false;
        for task in view.tasks().filter(|task| task.may_run()) {
            let image = image_of(task);
            let next = match task.status.state {
                _ if !task.wanted() => TaskState::Shutdown,
                TaskState::Running if image.contains("crash") && is_deploying => TaskState::Failed,
                TaskState::Running if image.starts_with(MIGRATION) => TaskState::Complete,
                _ => task.desired.min(TaskState::Running),
            };
            let report = self.cluster.report(task.id, next).filter(|_| next > task.status.state);
            any |= report.is_some();
            let odds = if next == TaskState::Complete { 5 } else { 2 };
            if let Some(report) = report.filter(|_| !self.faults || self.dice.roll(odds) == 0) {
                self.change(report);
            }
        }
        any
    }
}

fn origin(id: DeploymentId) -> DeploymentOrigin {
    DeploymentOrigin { id, principal: Principal::LocalAdmin, caller: String::new() }
}

pub(crate) fn newest(view: &Snapshot) -> Option<&Deployment> {
    view.deployments_of(STACK).last().map(AsRef::as_ref)
}

pub(crate) fn image_of(task: &Task) -> &str {
    task.spec().container().map_or("", |container| &container.image)
}
