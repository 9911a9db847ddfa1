//! Filters answers by the caller's rights.
//!
//! Lists omit the objects of other stacks, and a request for one such object is denied. A deployer gets
//! the objects of its stacks whole. [`visible`] has the fields of all other objects.

use std::collections::BTreeSet;

use prost::Name;
use swarm_proto::records::decode_object;
use swarm_proto::{field, v1};
use swarm_types::problem::{ProblemKind, Subject};
use swarm_types::spec::task::NetworkTarget;
use swarm_types::{Object, Role};

use crate::ownership::{deploys, fork_source_of_stack};
use crate::{Action, Context, Denied, visible};

type Checked = Result<(), Denied>;

/// The stacks that decide who sees an object.
#[derive(Clone, Default)]
struct Owner {
    stack: String,
    /// As recorded with the object; empty without a record.
    fork_source: String,
}

impl Owner {
    fn of(annotations: Option<&v1::Annotations>) -> Self {
        let Some(fields) = annotations.and_then(|it| it.fields.as_ref()) else {
            return Self::default();
        };
        let fork_source = fields.fork.as_ref().map(|it| it.source.clone()).unwrap_or_default();
        Self { stack: fields.stack.clone(), fork_source }
    }

    fn of_task(cx: &Context<'_>, id: &[u8]) -> Self {
        Self { stack: cx.stack_of_task(id), fork_source: cx.fork_source_of_task(id) }
    }

    /// Refuses an object of a stack that the caller may not read. Only a deployer of the stack gets all of it.
    fn show<T: Name + Default>(&self, cx: &Context<'_>, object: &mut T) -> Checked {
        cx.authorize(Action::Read(&self.stack))?;
        if sees_values(cx, &self.stack, &self.fork_source) { Ok(()) } else { foreign(cx, object) }
    }
}

/// [`Owner::show`] for an object that describes the stack as it is now, and has no record of a fork.
pub(crate) fn show<T: Name + Default>(cx: &Context<'_>, stack: &str, object: &mut T) -> Checked {
    let fork_source = cx.state.map_or("", |state| fork_source_of_stack(state, stack));
    Owner { stack: stack.to_owned(), fork_source: fork_source.to_owned() }.show(cx, object)
}

/// The specs, configs and output of a fork have its source's passwords.
fn sees_values(cx: &Context<'_>, stack: &str, fork_source: &str) -> bool {
    deploys(cx.caller, stack) && (fork_source.is_empty() || deploys(cx.caller, fork_source))
}

/// Leaves a deployer what a viewer sees of an object. For a viewer, `Call::pass_answer` reduces the whole
/// answer afterwards.
pub(crate) fn foreign<T: Name + Default>(cx: &Context<'_>, object: &mut T) -> Checked {
    if cx.caller.rights.role == Role::Viewer { Ok(()) } else { visible::reduce(cx.caller, object) }
}

/// Keeps the objects that `filter` accepts.
pub(crate) fn list<T>(
    cx: &Context<'_>,
    objects: &mut Vec<T>,
    filter: impl Fn(&Context<'_>, &mut T) -> Checked,
) {
    objects.retain_mut(|it| filter(cx, it).is_ok());
}

/// Applies `filter` to the object of an answer.
pub(crate) fn one<T>(
    cx: &Context<'_>,
    object: &mut Option<T>,
    filter: impl Fn(&Context<'_>, &mut T) -> Checked,
) -> Checked {
    object.as_mut().map_or(Ok(()), |it| filter(cx, it))
}

pub(crate) fn service(cx: &Context<'_>, it: &mut v1::Service) -> Checked {
    Owner::of(it.spec.as_ref().and_then(|it| it.annotations.as_ref())).show(cx, it)
}

fn owner_of_listed(it: &v1::ListedService) -> Owner {
    let spec = it.service.as_ref().and_then(|it| it.spec.as_ref());
    Owner::of(spec.and_then(|it| it.annotations.as_ref()))
}

pub(crate) fn listed_service(cx: &Context<'_>, it: &mut v1::ListedService) -> Checked {
    owner_of_listed(it).show(cx, it)
}

pub(crate) fn service_with_progress(cx: &Context<'_>, it: &mut v1::GetServiceResponse) -> Checked {
    it.service.as_ref().map(owner_of_listed).unwrap_or_default().show(cx, it)
}

fn owner_of_template(template: &v1::Template) -> Owner {
    if template.service.is_none() {
        return Owner::default();
    }
    Owner::of(template.service_annotations.as_ref())
}

pub(crate) fn task(cx: &Context<'_>, it: &mut v1::Task) -> Checked {
    let owner = match &it.template {
        Some(v1::task::Template::Own(template)) => owner_of_template(template),
        _ => Owner::default(),
    };
    owner.show(cx, it)
}

pub(crate) fn tasks(cx: &Context<'_>, answer: &mut v1::ListTasksResponse) {
    // Tasks name their templates by position, so the visible ones get new positions.
    let mut visible = 0;
    let mut positions = Vec::new();
    answer.templates.retain_mut(|template| {
        let owner = owner_of_template(template);
        let is_visible = owner.show(cx, template).is_ok();
        positions.push(is_visible.then_some((visible, owner)));
        visible += u32::from(is_visible);
        is_visible
    });
    answer.tasks.retain_mut(|it| {
        let Some(v1::task::Template::Shared(old)) = it.template else {
            return task(cx, it).is_ok();
        };
        let Some(Some((new, owner))) = positions.get(old as usize) else { return false };
        it.template = Some(v1::task::Template::Shared(*new));
        owner.show(cx, it).is_ok()
    });
}

pub(crate) fn local_tasks(cx: &Context<'_>, answer: &mut v1::ListLocalTasksResponse) {
    list(cx, &mut answer.tasks, task);
    answer.health.retain_mut(|it| Owner::of_task(cx, &it.task).show(cx, it).is_ok());
}

pub(crate) fn stored_logs(cx: &Context<'_>, answer: &mut v1::ListLogsResponse) {
    answer.logs.retain(|log| cx.read_data(&log.stack, &log.fork_source).is_ok());
    answer.gaps.retain(|gap| cx.read_data(&gap.stack, &gap.fork_source).is_ok());
}

pub(crate) fn secret(cx: &Context<'_>, it: &mut v1::Secret) -> Checked {
    Owner::of(it.spec.as_ref().and_then(|it| it.annotations.as_ref())).show(cx, it)
}

pub(crate) fn config(cx: &Context<'_>, it: &mut v1::Config) -> Checked {
    Owner::of(it.spec.as_ref().and_then(|it| it.annotations.as_ref())).show(cx, it)
}

/// The caller sees the networks of its stacks, the ingress and proxy networks, granted networks, and networks
/// that its services use.
pub(crate) fn network(cx: &Context<'_>, it: &mut v1::Network) -> Checked {
    let annotations = it.spec.as_ref().and_then(|it| it.annotations.as_ref());
    let is_granted = annotations.is_some_and(|it| cx.caller.rights.networks.contains(&it.name));
    let is_implicit = it.spec.as_ref().is_some_and(|it| it.ingress)
        || annotations.is_some_and(|it| swarm_types::proxy::is_name(&it.name));
    let is_joined = || {
        let target = field::id(&it.id, "id").ok().map(NetworkTarget::Network);
        let services = cx.state.into_iter().flat_map(|state| state.services());
        let own = services.filter(|it| cx.reads(it.spec.annotations.stack()));
        own.flat_map(|it| &it.spec.task.networks).any(|it| Some(it.target) == target)
    };
    let owner = Owner::of(annotations);
    if !cx.reads(&owner.stack) && (is_granted || is_implicit || is_joined()) {
        return foreign(cx, it);
    }
    owner.show(cx, it)
}

pub(crate) fn volume(cx: &Context<'_>, it: &mut v1::ListedVolume) -> Checked {
    let stack = it.volume.as_ref().map(|it| it.stack.clone()).unwrap_or_default();
    let annotations = it.volume.as_ref().and_then(|it| it.annotations.as_ref());
    Owner { stack, ..Owner::of(annotations) }.show(cx, it)
}

pub(crate) fn route(cx: &Context<'_>, it: &mut v1::RouteStatus) -> Checked {
    show(cx, &it.stack.clone(), it)
}

pub(crate) fn snapshot(cx: &Context<'_>, it: &mut v1::VolumeSnapshot) -> Checked {
    cx.read_data(&it.stack, &it.fork_source)
}

/// The recorded stack decides, because another stack may have taken the volume's name since.
pub(crate) fn history_snapshot(cx: &Context<'_>, it: &mut v1::HistorySnapshot) -> Checked {
    cx.authorize(Action::Read(&it.stack))
}

/// An admin may have created the volume, so not even the stack's deployer sees its options.
pub(crate) fn local_volume(cx: &Context<'_>, it: &mut v1::LocalVolume) -> Checked {
    let stack = cx.stack_of_volume(&it.name);
    cx.authorize(Action::Read(stack))?;
    let labels = it.labels.clone();
    foreign(cx, it)?;
    if deploys(cx.caller, stack) {
        it.labels = labels;
    }
    Ok(())
}

pub(crate) fn deployment(cx: &Context<'_>, it: &mut v1::DeploymentView) -> Checked {
    Owner { stack: it.stack.clone(), fork_source: it.fork_source.clone() }.show(cx, it)
}

/// Every caller sees the problems of nodes and of the cluster, without the advice, which names volumes of
/// all stacks. Errors of the cluster's backups name the repository. Hidden causes are left out.
pub(crate) fn problems(cx: &Context<'_>, answer: &mut v1::ListProblemsResponse) {
    answer.problems.retain_mut(|it| match field::word::<ProblemKind>(it.kind, "kind") {
        Ok(ProblemKind::ClusterBackup) | Err(_) => false,
        // Plain containers belong to no stack.
        Ok(ProblemKind::ContainerCrashLoop) => show(cx, "", it).is_ok(),
        Ok(kind) if matches!(kind.subject(), Subject::Cluster | Subject::Node) => {
            it.remedies.clear();
            foreign(cx, it).is_ok()
        }
        Ok(_) => show(cx, &it.stack.clone(), it).is_ok(),
    });
    let visible: BTreeSet<String> = answer.problems.iter().map(|it| it.key.clone()).collect();
    for problem in &mut answer.problems {
        problem.cause.take_if(|cause| !visible.contains(cause));
    }
}

pub(crate) fn forecast(cx: &Context<'_>, answer: &mut v1::ForecastLossResponse) {
    if let Some(forecast) = &mut answer.forecast {
        forecast.services.retain(|it| cx.reads(&it.stack));
    }
}

/// Every caller sees the nodes, because they are part of its tasks' status.
pub(crate) fn node(cx: &Context<'_>, it: &mut v1::Node) -> Checked {
    it.volumes.retain(|volume| cx.reads(cx.stack_of_volume(&volume.name)));
    if let Some(pool) = &mut it.pool {
        pool.histories.retain(|volume| cx.reads(cx.stack_of_volume(&volume.name)));
        pool.holders.retain(|holder| cx.reads(cx.stack_of_volume(&holder.volume)));
    }
    if !cx.reads("")
        && let Some(host) = it.description.as_mut().and_then(|it| it.host.as_mut())
    {
        host.crashing_containers.clear();
    }
    foreign(cx, it)
}

/// Returns false if the message had events, and none is left. An empty message means that the watch began.
pub(crate) fn events(cx: &Context<'_>, answer: &mut v1::WatchResponse) -> bool {
    use v1::ObjectKind as Kind;
    let was_empty = answer.events.is_empty();
    answer.events.retain_mut(|event| match event.kind() {
        Kind::Node => foreign(cx, event).is_ok(),
        // The fault of a task has its output, and the task may outlive its fork.
        Kind::Task if cx.template(&event.id).is_some() => {
            let owner = Owner { stack: event.stack.clone(), ..Owner::of_task(cx, &event.id) };
            owner.show(cx, event).is_ok()
        }
        Kind::Service | Kind::Task | Kind::Network | Kind::Secret | Kind::Config => {
            show(cx, &event.stack.clone(), event).is_ok()
        }
        _ => false,
    });
    was_empty || !answer.events.is_empty()
}

/// Returns false if the message had events, and none is left.
pub(crate) fn local_events(cx: &Context<'_>, answer: &mut v1::ListLocalEventsResponse) -> bool {
    let was_empty = answer.events.is_empty();
    answer
        .events
        .retain_mut(|it| it.stack.clone().is_some_and(|stack| show(cx, &stack, it).is_ok()));
    was_empty || !answer.events.is_empty()
}

/// An entry is visible if its object is visible both before and after the change.
pub(crate) fn history_entry(cx: &Context<'_>, entry: &mut v1::HistoryEntry) -> Checked {
    let before = entry.change.as_ref().map(|it| &it.before);
    // A merged entry from an object's creation to its removal names no stack.
    if before.is_none_or(Vec::is_empty) && entry.after.is_empty() {
        return Err(Denied::unreadable("only admins see a change without an object"));
    }
    let mut is_deployed = true;
    for encoded in before.into_iter().chain([&entry.after]).filter(|it| !it.is_empty()) {
        let object = decode_object(encoded).map_err(Denied::unreadable)?;
        cx.authorize(Action::Read(object.stack()))?;
        match object {
            // The history has no data of secrets.
            Object::Service(_)
            | Object::Config(_)
            | Object::Secret(_)
            | Object::Network(_)
            | Object::Volume(_)
            | Object::Node(_) => {
                is_deployed &= sees_values(cx, object.stack(), object.fork_source())
            }
            _ => return Err(Denied::unreadable("only admins see this kind of object")),
        }
    }
    if is_deployed { Ok(()) } else { foreign(cx, entry) }
}

/// Keeps the entries whose task the caller may read. Entries without a task are about a whole node.
pub(crate) fn of_tasks<T>(cx: &Context<'_>, entries: &mut Vec<T>, task: impl Fn(&T) -> &[u8]) {
    entries.retain(|it| task(it).is_empty() || cx.reads(&cx.stack_of_task(task(it))));
}
