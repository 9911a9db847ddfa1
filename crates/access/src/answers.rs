//! Filters answers by the caller's rights.
//!
//! Lists omit the objects of other stacks, and a request for one such object is denied. A deployer gets
//! the objects of its stacks unredacted. [`redact`] handles all other visible objects.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_proto::records::{decode_object, encode_object};
use swarm_proto::{field, v1};
use swarm_types::problem::{ProblemKind, Subject};
use swarm_types::spec::task::NetworkTarget;
use swarm_types::{Config, Object, Service};

use crate::ownership::deploys;
use crate::{Action, Context, Denied, redact};

type Checked = Result<(), Denied>;

fn stack(annotations: Option<&v1::Annotations>) -> String {
    annotations.and_then(|it| it.fields.as_ref()).map(|it| it.stack.clone()).unwrap_or_default()
}

/// Refuses an object of a stack that the caller may not read, and redacts it for a viewer.
fn show<T>(cx: &Context<'_>, stack: &str, object: &mut T, redact: impl FnOnce(&mut T)) -> Checked {
    cx.authorize(Action::Read(stack))?;
    if !deploys(cx.caller, stack) {
        redact(object);
    }
    Ok(())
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
    let stack = stack(it.spec.as_ref().and_then(|it| it.annotations.as_ref()));
    show(cx, &stack, it, redact::service)
}

fn stack_of_listed(it: &v1::ListedService) -> String {
    let spec = it.service.as_ref().and_then(|it| it.spec.as_ref());
    stack(spec.and_then(|it| it.annotations.as_ref()))
}

pub(crate) fn listed_service(cx: &Context<'_>, it: &mut v1::ListedService) -> Checked {
    show(cx, &stack_of_listed(it), it, |it| it.service.iter_mut().for_each(redact::service))
}

pub(crate) fn service_with_progress(cx: &Context<'_>, it: &mut v1::GetServiceResponse) -> Checked {
    one(cx, &mut it.service, listed_service)?;
    let stack = it.service.as_ref().map(stack_of_listed).unwrap_or_default();
    show(cx, &stack, it, redact::progress)
}

fn stack_of_template(template: &v1::Template) -> String {
    stack(template.service_annotations.as_ref().filter(|_| template.service.is_some()))
}

pub(crate) fn task(cx: &Context<'_>, it: &mut v1::Task) -> Checked {
    let stack = match &it.template {
        Some(v1::task::Template::Own(template)) => stack_of_template(template),
        _ => String::new(),
    };
    show(cx, &stack, it, redact::task)
}

pub(crate) fn tasks(cx: &Context<'_>, answer: &mut v1::ListTasksResponse) {
    // Tasks name their templates by position, so the visible ones get new positions.
    let mut visible = 0;
    let mut positions = Vec::new();
    answer.templates.retain_mut(|template| {
        let stack = stack_of_template(template);
        let is_visible = show(cx, &stack, template, redact::template).is_ok();
        positions.push(is_visible.then_some((visible, stack)));
        visible += u32::from(is_visible);
        is_visible
    });
    answer.tasks.retain_mut(|it| {
        let Some(v1::task::Template::Shared(old)) = it.template else {
            return task(cx, it).is_ok();
        };
        let Some(Some((new, stack))) = positions.get(old as usize) else { return false };
        it.template = Some(v1::task::Template::Shared(*new));
        show(cx, stack, it, redact::task).is_ok()
    });
}

pub(crate) fn local_tasks(cx: &Context<'_>, answer: &mut v1::ListLocalTasksResponse) {
    list(cx, &mut answer.tasks, task);
    answer
        .health
        .retain_mut(|it| show(cx, &cx.stack_of_task(&it.task), it, redact::health).is_ok());
}

pub(crate) fn stored_logs(cx: &Context<'_>, answer: &mut v1::ListLogsResponse) {
    answer.logs.retain(|log| cx.reads(&log.stack));
    answer.gaps.retain(|gap| cx.reads(&gap.stack));
}

pub(crate) fn plain_container(cx: &Context<'_>, it: &mut v1::LocalContainer) -> Checked {
    show(cx, "", it, redact::plain_container)
}

pub(crate) fn secret(cx: &Context<'_>, it: &mut v1::Secret) -> Checked {
    cx.authorize(Action::Read(&stack(it.spec.as_ref().and_then(|it| it.annotations.as_ref()))))
}

pub(crate) fn config(cx: &Context<'_>, it: &mut v1::Config) -> Checked {
    let stack = stack(it.spec.as_ref().and_then(|it| it.annotations.as_ref()));
    show(cx, &stack, it, |it| it.spec.iter_mut().for_each(|spec| spec.data.clear()))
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
    let read = cx.authorize(Action::Read(&stack(annotations)));
    read.or_else(|denied| (is_granted || is_implicit || is_joined()).then_some(()).ok_or(denied))
}

pub(crate) fn volume(cx: &Context<'_>, it: &mut v1::ListedVolume) -> Checked {
    let stack = it.volume.as_ref().map(|it| it.stack.clone()).unwrap_or_default();
    show(cx, &stack, it, redact::volume)
}

pub(crate) fn route(cx: &Context<'_>, it: &mut v1::RouteStatus) -> Checked {
    show(cx, &it.stack.clone(), it, |it| redact::fault(&mut it.faults))
}

pub(crate) fn snapshot(cx: &Context<'_>, it: &mut v1::VolumeSnapshot) -> Checked {
    cx.authorize(Action::Read(&it.stack))
}

pub(crate) fn local_volume(cx: &Context<'_>, it: &mut v1::LocalVolume) -> Checked {
    redact::option_values(&mut it.options);
    cx.authorize(Action::Read(cx.stack_of_volume(&it.name)))
}

pub(crate) fn deployment(cx: &Context<'_>, it: &mut v1::DeploymentView) -> Checked {
    show(cx, &it.stack.clone(), it, redact::deployment)
}

/// Every caller sees the problems of nodes and of the cluster, without the advice, which names volumes of
/// all stacks. Errors of the cluster's backups name the repository. Hidden causes are left out.
pub(crate) fn problems(cx: &Context<'_>, answer: &mut v1::ListProblemsResponse) {
    answer.problems.retain_mut(|it| match field::word::<ProblemKind>(it.kind, "kind") {
        Ok(ProblemKind::ClusterBackup) | Err(_) => false,
        // Plain containers belong to no stack.
        Ok(ProblemKind::ContainerCrashLoop) => cx.reads(""),
        Ok(kind) if matches!(kind.subject(), Subject::Cluster | Subject::Node) => {
            it.advice.clear();
            redact::problem(it);
            true
        }
        Ok(_) => show(cx, &it.stack.clone(), it, redact::problem).is_ok(),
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
pub(crate) fn node(cx: &Context<'_>, it: &mut v1::Node) {
    it.volumes.retain(|volume| cx.reads(cx.stack_of_volume(&volume.name)));
    redact::fault(it.status.iter_mut().flat_map(|it| &mut it.fault));
    redact::fault(it.description.iter_mut().flat_map(|it| &mut it.warnings));
    if let Some(host) = it.description.as_mut().and_then(|it| it.host.as_mut()) {
        host.crashing_containers.retain(|_| cx.reads(""));
    }
}

/// Returns false if the message had events, and none is left. An empty message means that the watch began.
pub(crate) fn events(cx: &Context<'_>, answer: &mut v1::WatchResponse) -> bool {
    use v1::ObjectKind as Kind;
    let was_empty = answer.events.is_empty();
    answer.events.retain_mut(|event| match event.kind() {
        Kind::Node => true,
        Kind::Service | Kind::Task | Kind::Network | Kind::Secret | Kind::Config => {
            let redact = |it: &mut v1::ObjectEvent| redact::fault(&mut it.fault);
            show(cx, &event.stack.clone(), event, redact).is_ok()
        }
        _ => false,
    });
    was_empty || !answer.events.is_empty()
}

/// Returns false if the message had events, and none is left.
pub(crate) fn local_events(cx: &Context<'_>, answer: &mut v1::ListLocalEventsResponse) -> bool {
    let was_empty = answer.events.is_empty();
    answer.events.retain(|event| event.stack.as_deref().is_some_and(|stack| cx.reads(stack)));
    was_empty || !answer.events.is_empty()
}

/// An entry is visible if its object is visible both before and after the change.
pub(crate) fn history_entry(cx: &Context<'_>, entry: &mut v1::HistoryEntry) -> Checked {
    let before = entry.change.as_mut().map(|it| &mut it.before);
    for encoded in before.into_iter().chain([&mut entry.after]).filter(|it| !it.is_empty()) {
        let object = decode_object(encoded).map_err(Denied::unreadable)?;
        *encoded = encode_object(&past_object(cx, object)?);
    }
    Ok(())
}

fn past_object(cx: &Context<'_>, object: Object) -> Result<Object, Denied> {
    cx.authorize(Action::Read(object.stack()))?;
    let object = match &object {
        Object::Service(it) => {
            let mut it = v1::Service::from(it.as_ref());
            service(cx, &mut it)?;
            Service::try_from(it).map(Arc::new).map(Object::Service)
        }
        Object::Config(it) => {
            let mut it = v1::Config::from(it.as_ref());
            config(cx, &mut it)?;
            Config::try_from(it).map(Arc::new).map(Object::Config)
        }
        // The history has no data of secrets.
        Object::Secret(_) | Object::Network(_) | Object::Volume(_) | Object::Node(_) => Ok(object),
        _ => return Err(Denied::unreadable("only admins see this kind of object")),
    };
    object.map_err(Denied::unreadable)
}

/// Keeps the entries whose task the caller may read. Entries without a task are about a whole node.
pub(crate) fn of_tasks<T>(cx: &Context<'_>, entries: &mut Vec<T>, task: impl Fn(&T) -> &[u8]) {
    entries.retain(|it| task(it).is_empty() || cx.reads(&cx.stack_of_task(task(it))));
}
