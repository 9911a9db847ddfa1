//! Turns commands into requests, by the pure functions that the client and the control API call.
//!
//! The command line is a program. So these parts do not run here: the lookup of images, and the
//! choice of the node on which `swarm up` runs.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use swarm_compose::{Dialect, Source};
use swarm_planner::{
    DeployPlan, DeploymentOrigin, RollbackTarget, RunStatePlan, Submission, start_stack, stop_stack,
};
use swarm_state::Removal;
use swarm_types::object::volume::{COMPOSE_RULES, RULES_LABEL};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::ServiceMode;
use swarm_types::spec::stack::DeployOptions;
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{Change, Group, ObjectId, Principal, Reason, Service, ServiceId, TaskState};

use super::STACK;
use crate::Fleet;
use crate::fleet::guarantees::{Command, Intent};

/// Shorter than the default, so that histories reach it.
const PROGRESS_DEADLINE: Duration = Duration::from_secs(60);

/// The error is the refusal that the user sees.
type Outcome = Result<(), Box<dyn Error>>;

impl Fleet {
    pub(super) fn run(&mut self, words: &[&str]) -> Outcome {
        let view = self.cluster.view();
        let name = format!("{STACK}_{}", words.get(1).unwrap_or(&""));
        let mut warnings = Vec::new();
        let changes = match *words {
            ["up", ref flags @ ..] => return self.deploy(Dialect::Compose, flags),
            ["deploy", ref flags @ ..] => return self.deploy(Dialect::Stack, flags),
            ["stack", "rollback"] => return self.roll_back_stack(),
            ["stack", "keep-history"] => {
                self.label_history();
                return Ok(());
            }
            ["stack", "backup"] => return Ok(self.back_up_stack(STACK)?),
            ["stack", "mark"] => {
                self.mark_moment(STACK);
                return Ok(());
            }
            ["stack", verb @ ("restore" | "undo")] => return self.restore_stack(verb),
            ["stack", "stop"] => return self.set_run_state(stop_stack(&view, STACK)?),
            ["stack", "start"] => {
                return self.set_run_state(start_stack(&view, STACK, self.cluster.now)?);
            }
            ["service", _, ref verb @ ..] => {
                return self.change_service(view.service_by_name(&name).ok_or("not found")?, verb);
            }
            ["volume", _, verb, node] => return self.change_volume(&name, verb, node.parse()?),
            // As with `--detach`: objects that are still in use stay.
            ["stack", "rm"] => {
                let networks = view.networks().map(|it| ("network", &it.spec.annotations));
                let secrets = view.secrets().map(|it| ("secret", &it.spec.annotations));
                for (kind, it) in networks.chain(secrets).filter(|(_, it)| it.stack() == STACK) {
                    let key = &it.name[STACK.len() + 1..];
                    self.operator.queue.push_back(format!("{kind} {key} rm"));
                }
                view.services().map(|it| Change::RemoveService(it.id)).collect()
            }
            ["network", _, "rm"] => {
                let id = view.network_by_name(&name).ok_or("not found")?.id;
                warnings = view.check_removal(ObjectId::Network(id), Removal::Named)?;
                vec![Change::RemoveNetwork(id)]
            }
            ["secret", _, "rm"] => {
                let id = view.secret_by_name(&name).ok_or("not found")?.id;
                warnings = view.check_removal(ObjectId::Secret(id), Removal::Named)?;
                vec![Change::RemoveSecret(id)]
            }
            ["node", node, verb] => {
                let to = if verb == "drain" { Availability::Drain } else { Availability::Active };
                vec![self.cluster.turn(self.agents[node.parse::<usize>()?].node, to)]
            }
            ["rebalance", moves] => {
                let mut spec = view.cluster().unwrap().spec.clone();
                spec.rebalance = moves.parse()?;
                vec![Change::UpdateCluster(Box::new(spec))]
            }
            _ => panic!("{words:?} is no command"),
        };
        self.submit(Intent::Other, DeployPlan { changes, warnings, ..DeployPlan::default() })
    }

    fn deploy(&mut self, dialect: Dialect, flags: &[&str]) -> Outcome {
        let origin = self.origin();
        let is_up = dialect == Dialect::Compose;
        let file = &self.operator.file;
        let ids = &mut self.cluster.ids;
        let source = Source { name: "compose.yaml".to_owned(), text: file.yaml().into() };
        let project = swarm_compose::load(vec![source], Path::new("/"), file, dialect, true);
        let mut stack = project.unwrap().stack(STACK, file)?.into_spec(ids);
        for it in &mut stack.services {
            let rules = is_up.then(|| (RULES_LABEL.to_owned(), COMPOSE_RULES.to_owned()));
            it.spec.annotations.labels.extend(rules);
        }
        let options = DeployOptions {
            prune: flags == ["--prune"],
            run_ended: is_up,
            progress_deadline: PROGRESS_DEADLINE,
            ..DeployOptions::default()
        };
        let plan = self.cluster.admit(Submission::Deploy(stack, options, origin))?;
        self.submit(Intent::Deploy { release: file.release(), is_up }, plan)
    }

    fn roll_back_stack(&mut self) -> Outcome {
        let target = RollbackTarget::Previous;
        let origin = self.origin();
        let plan = self.cluster.admit(Submission::RollBackStack(
            STACK.into(),
            target,
            PROGRESS_DEADLINE,
            origin,
        ))?;
        // A repeat must leave the stack as the first rollback has.
        let view = self.cluster.view();
        let repeated = view.deployments_of(STACK).last().filter(|it| it.is_rollback);
        let revision = repeated.map_or(plan.target_revision, |it| it.revision);
        self.submit(Intent::RollBackStack(revision), plan)
    }

    fn set_run_state(&mut self, plan: RunStatePlan) -> Outcome {
        let RunStatePlan { expect, changes, warnings } = plan;
        self.submit(
            Intent::Other,
            DeployPlan { expect, changes, warnings, ..DeployPlan::default() },
        )
    }

    fn origin(&mut self) -> DeploymentOrigin {
        let id = self.cluster.ids.draw();
        let caller = String::new();
        DeploymentOrigin { id, principal: Principal::LocalAdmin, caller }
    }

    fn change_service(&mut self, service: &Service, words: &[&str]) -> Outcome {
        let view = self.cluster.view();
        let id = service.id;
        let mut spec = service.spec.clone();
        let only = |change| DeployPlan { changes: vec![change], ..DeployPlan::default() };
        match (words, &mut spec.task.runtime) {
            (["image", behaviour], TaskRuntime::Container(container)) => {
                container.image = self.operator.file.build(behaviour);
            }
            (["force"], _) => spec.task.force_update += 1,
            (["scale", count], _) => {
                spec.mode = ServiceMode::Replicated { replicas: count.parse()? }
            }
            (["rollback"], _) => {
                return self.update(id, Submission::RollBackService(id, service.meta.spec_version));
            }
            (["rm"], _) => return self.submit(Intent::Other, only(Change::RemoveService(id))),
            (["restart-task"], _) => {
                let tasks = view.tasks_of_service(&id).filter(|it| it.wanted()).map(|it| it.id);
                let task = self.dice.pick(&Vec::from_iter(tasks)).ok_or("no task")?;
                let desired = TaskState::Shutdown;
                let reason = Reason::Restarted;
                let change = Change::SetDesired { task, desired, reason };
                return self.submit(Intent::Other, only(change));
            }
            _ => panic!("{words:?} is no command of a service"),
        }
        self.update(id, Submission::UpdateService(id, service.meta.spec_version, spec))
    }

    fn update(&mut self, service: ServiceId, submission: Submission) -> Outcome {
        let plan = self.cluster.admit(submission)?;
        self.submit(Intent::Update(service), plan)
    }

    fn change_volume(&mut self, name: &str, verb: &str, node: usize) -> Outcome {
        let view = self.cluster.view();
        let volume = view.volume_by_name(name).ok_or("not found")?;
        match verb {
            "move" => self.operate(OperationKind::Move, volume, node),
            "backup" => self.operate(OperationKind::Backup, volume, node),
            "restore" if volume.activity.last_backup.is_none() => return Err("no backup".into()),
            "restore" => self.operate(OperationKind::Restore, volume, node),
            "failover" => self.operate(OperationKind::Failover, volume, node),
            "standby" => self.keep_standby(volume),
            _ => panic!("{verb} is no command of a volume"),
        }
        if self.unanswered.is_empty() { Err("refused".into()) } else { Ok(()) }
    }

    fn submit(&mut self, intent: Intent, plan: DeployPlan) -> Outcome {
        let DeployPlan { expect, mut changes, warnings, blocked_by, .. } = plan;
        blocked_by.map_or(Ok(()), Err)?;
        let request = self.cluster.ids.draw();
        let command = Command { intent, warnings };
        if changes.is_empty() {
            let view = self.cluster.view();
            self.guarantees.accept(&view, &view, &command);
        } else {
            self.guarantees.in_flight = Some((request, command));
            changes.insert(0, Change::Origin(Box::default()));
            self.unanswered.push(Group { request, expect, changes });
        }
        Ok(())
    }
}
