//! Checks the guarantees in histories with an operator.
//!
//! Each way to break a guarantee has a name. A history stops at the first failure.
//! The ledger of the volumes checks the rest of G1.

mod data;
mod healing;
mod references;
mod releases;

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};

use swarm_state::{Applied, Event, Snapshot};
use swarm_types::spec::mount::MountKind;
use swarm_types::spec::service::ServiceMode;
use swarm_types::spec::task::TaskSpec;
use swarm_types::{Object, RequestId, Service, ServiceId, Task};

pub(super) use releases::{Release, Requested};

/// A request of the operator, and the warnings in its answer.
pub(super) struct Command {
    pub(super) intent: Intent,
    pub(super) warnings: Vec<String>,
}

pub(super) enum Intent {
    Deploy {
        release: Release,
        is_up: bool,
    },
    /// To this revision.
    RollBackStack(u64),
    /// An update or a rollback of one service.
    Update(ServiceId),
    Other,
}

impl Command {
    fn warns_of(&self, text: &str) -> bool {
        self.warnings.iter().any(|it| it.contains(text))
    }
}

/// What the checks have to remember of a history.
#[derive(Default)]
pub(super) struct Guarantees {
    /// The actions so far, for the message of a failure.
    pub(super) script: Vec<String>,
    pub(super) in_flight: Option<(RequestId, Command)>,
    /// The actions that were refused, with the reasons.
    pub(super) refusals: Vec<String>,
    /// The tasks of each service that have ended by themselves.
    ended: BTreeMap<ServiceId, Vec<Task>>,
    data: data::History,
    releases: releases::History,
}

impl Guarantees {
    /// Follows an entry with one request.
    pub(super) fn note(
        &mut self,
        before: &Snapshot,
        after: &Snapshot,
        request: RequestId,
        applied: &Applied,
    ) {
        let command = self.in_flight.take_if(|(id, _)| *id == request).map(|(_, it)| it);
        // The leader writes the specs of a restore, by an earlier order of the user.
        let is_restored = before.volumes().any(|old| {
            old.stack_restore().is_some()
                && after.volume(&old.id).is_some_and(|new| new.generation != old.generation)
        });
        let restore = Command { intent: Intent::RollBackStack(0), warnings: Vec::new() };
        let command = command.or(is_restored.then_some(restore));
        match (&command, &applied.results[0]) {
            (Some(command), Ok(_)) => self.accept(before, after, command),
            (Some(_), Err(refusal)) => self.note_refusal(refusal),
            (None, _) => self.data.note_rollbacks(&applied.events),
        }
        for event in &applied.events.events {
            match event {
                Event::Updated { old: Object::Task(old), new: Object::Task(new) }
                    if new.ended_by_itself() && !old.ended_by_itself() =>
                {
                    self.ended.entry(new.service().unwrap()).or_default().push(Task::clone(new));
                }
                Event::Updated { old: Object::Deployment(old), new: Object::Deployment(new) }
                    if old.status.state != new.status.state =>
                {
                    let state = new.status.state.as_str();
                    self.script.push(format!("# revision {} is {state}", new.revision));
                    self.check_deployment(after, new);
                    self.check_outcome(after, new);
                }
                Event::Removed(object) => self.check_removal(after, object, command.as_ref()),
                _ => {}
            }
        }
    }

    /// Follows a command that the managers have accepted.
    pub(super) fn accept(&mut self, before: &Snapshot, after: &Snapshot, command: &Command) {
        self.accept_mounts(before, after, command);
        self.accept_release(before, after, command);
    }

    pub(super) fn note_refusal(&mut self, why: &dyn Display) {
        self.refusals.push(format!("{}: {why}", self.script.last().unwrap()));
        self.script.push(format!("# {why}"));
    }

    fn fail(&self, name: &str, details: &dyn Debug) {
        panic!("sim/{name}: {details:?}\n{}", self.script.join("\n"));
    }
}

fn image(spec: &TaskSpec) -> &str {
    &spec.container().unwrap().image
}

/// The source of the mount of that kind. A service has at most one.
fn mounted(spec: &TaskSpec, kind: MountKind) -> Option<&str> {
    spec.container()?.mounts.iter().find(|it| it.kind == kind).map(|it| it.source.as_str())
}

fn replicas(service: &Service) -> usize {
    let ServiceMode::Replicated { replicas } = service.spec.mode else { panic!("{service:?}") };
    replicas.try_into().unwrap()
}

/// A service with its tasks, for messages.
fn describe(view: &Snapshot, service: &Service) -> impl Debug + use<> {
    let tasks = view.tasks_of_service(&service.id).map(|it| {
        let slot = it.slot;
        let image = image(it.spec());
        let status = &it.status;
        let desired = it.desired;
        let reason = it.desired_reason;
        format!("{slot} {image} {desired} {reason:?} {} {}", status.state, status.error())
    });
    let name = &service.spec.annotations.name;
    let image = service.spec.image();
    let update = service.update_state();
    (format!("{name} {} x {image}", replicas(service)), update, Vec::from_iter(tasks))
}
