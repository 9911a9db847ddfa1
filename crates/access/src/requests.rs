//! Finds the [`Action`]s in the first message of a call. Writes of the state need little here, because
//! the manager checks their effect.

use std::collections::BTreeSet;

use swarm_proto::{field, v1};
use swarm_types::host_access::{HostAccess, build_host_access, host_access};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::task::{TaskRuntime, TaskSpec};
use swarm_types::spec::{EXTERNAL_LABEL, NAMESPACE_LABEL};
use swarm_types::text::grammar;
use swarm_types::{NodeId, Object, Stacks};

use crate::denied::{ADMIN, Grant};
use crate::ownership::fork_source_of_stack;
use crate::{Action, Context, Denied};

type Checked = Result<(), Denied>;

/// Maximum number of prefixes of a name that may be its stack. No valid name has more characters.
const MAX_PREFIXES: usize = 128;

pub(crate) fn read_tasks(cx: &Context<'_>, ids: &[Vec<u8>]) -> Checked {
    ids.iter().try_for_each(|id| read_task(cx, id))
}

pub(crate) fn read_task(cx: &Context<'_>, id: &[u8]) -> Checked {
    cx.authorize(Action::Read(&cx.stack_of_task(id)))
}

/// A session of `swarm debug` or `swarm run --like` may print secrets, so its output needs the right to `exec`.
/// A request for several tasks loses only those sessions.
pub(crate) fn logs(cx: &Context<'_>, request: &mut v1::LogsRequest) -> Checked {
    // The node compares an address with the record that is stored with the log.
    request.addresses.iter().try_for_each(|it| cx.read_data(&it.stack, &it.fork_source))?;
    let addressed = BTreeSet::from_iter(request.addresses.iter().map(|it| &it.task));
    for id in request.tasks.iter().filter(|id| !addressed.contains(id)) {
        cx.read_data(&cx.stack_of_task(id), &cx.fork_source_of_task(id))?;
    }
    let is_session = |it: &ContainerSpec| it.attached || it.target_task.is_some();
    let check = |id: &Vec<u8>| match cx.template(id) {
        Some(task) if task.spec.container().is_some_and(is_session) => enter(cx, id),
        _ => Ok(()),
    };
    if request.tasks.iter().all(|id| check(id).is_err()) {
        return request.tasks.iter().try_for_each(check);
    }
    request.tasks.retain(|id| check(id).is_ok());
    Ok(())
}

/// Only admins get a node's past events. Other callers can still follow the new ones.
pub(crate) fn local_events(cx: &Context<'_>, request: &mut v1::ListLocalEventsRequest) -> Checked {
    request.since_ns = None;
    if request.follow {
        return Ok(());
    }
    Err(cx.caller.deny("read a node's past events", Grant::Advice("use `swarm events --since`")))
}

/// The refusal advises no grant, because users often omit the stack, or name a service or a host instead.
pub(crate) fn access_log(cx: &Context<'_>, stack: &str) -> Checked {
    if let Stacks::Only(stacks) = &cx.caller.rights.stacks
        && let Some(own) = stacks.first()
        && !cx.reads(stack)
    {
        let whose =
            if stack.is_empty() { "outside of stacks" } else { &format!("of stack {stack}") };
        let advice = format!("name one of your stacks, as in `swarm route logs {own}`");
        return Err(cx.caller.deny(format!("read requests {whose}"), Grant::Advice(&advice)));
    }
    cx.authorize(Action::Read(stack))
}

pub(crate) fn usage(cx: &Context<'_>, request: &v1::UsageRequest) -> Checked {
    request.stack.iter().try_for_each(|stack| cx.authorize(Action::Read(stack)))?;
    read_tasks(cx, &request.tasks)
}

pub(crate) fn enter(cx: &Context<'_>, id: &[u8]) -> Checked {
    match cx.template(id) {
        Some(task) => cx.authorize(Action::Enter(&task, cx.state()?)),
        None => Err(cx.caller.deny("enter a container that is not a task of its stacks", ADMIN)),
    }
}

pub(crate) fn exec(cx: &Context<'_>, request: &v1::ExecRequest) -> Checked {
    match &request.part {
        Some(v1::exec_request::Part::Start(start)) if start.privileged => {
            Err(cx.caller.deny("run a privileged command", ADMIN))
        }
        Some(v1::exec_request::Part::Start(start)) => enter(cx, &start.task),
        _ => Err(no_header()),
    }
}

pub(crate) fn write_files(cx: &Context<'_>, request: &v1::WriteFilesRequest) -> Checked {
    match &request.part {
        Some(v1::write_files_request::Part::Header(header)) => enter(cx, &header.container),
        _ => Err(no_header()),
    }
}

pub(crate) fn use_volume(cx: &Context<'_>, name: &str) -> Checked {
    cx.authorize(Action::UseVolume(name, cx.state()?))
}

/// The stack counts only for a whole stack, and for the restore of a removed volume.
pub(crate) fn volume_operation(
    cx: &Context<'_>,
    request: &mut v1::StartVolumeOperationRequest,
) -> Checked {
    let is_removed =
        request.source.is_some() && cx.state()?.volume_by_name(&request.volume).is_none();
    if request.volume.is_empty() || is_removed && !request.stack.is_empty() {
        return cx.authorize(Action::Change(&request.stack));
    }
    request.stack.clear();
    use_volume(cx, &request.volume)
}

pub(crate) fn remove_volume(cx: &Context<'_>, request: &v1::RemoveNodeVolumeRequest) -> Checked {
    if request.purge {
        return Err(cx.caller.deny("purge a volume", ADMIN));
    }
    remove_copy(cx, &request.name, field::id(&request.node, "node").ok())
}

/// In a stack with history, the state that a restore or a failover has set aside counts as history.
pub(crate) fn remove_copy(cx: &Context<'_>, name: &str, node: Option<NodeId>) -> Checked {
    use_volume(cx, name)?;
    let state = cx.state()?;
    let nodes = state.nodes_reporting(name).filter(|it| node.is_none_or(|id| it.id == id));
    for mark in nodes.filter_map(|it| it.volume(name)?.mark).filter(|it| it.generation != 0) {
        let Some(volume) = state.volume(&mark.volume) else { continue };
        let Some(old) = volume.old_copy(name, Some(mark)) else { continue };
        let has_history =
            state.volumes().any(|it| it.stack == volume.stack && it.history().is_some());
        if has_history && !old.cause.is_some_and(OperationKind::has_last_pass) {
            return Err(cx
                .caller
                .deny(format!("remove the old copy {name} from the history"), ADMIN));
        }
    }
    Ok(())
}

pub(crate) fn import_volume(cx: &Context<'_>, request: &v1::ImportVolumeRequest) -> Checked {
    match &request.part {
        Some(v1::import_volume_request::Part::Header(header)) => use_volume(cx, &header.name),
        _ => Err(no_header()),
    }
}

/// The images of a deployer get no tags. Other services start their images by tag, also later ones.
pub(crate) fn load_images(cx: &Context<'_>, request: &mut v1::LoadRequest) -> Checked {
    let Some(v1::load_request::Part::Header(header)) = &mut request.part else {
        return Err(no_header());
    };
    cx.state()?;
    if header.import.is_some() {
        return Err(cx.caller.deny("import files as an image", ADMIN));
    }
    header.by_digest = true;
    Ok(())
}

/// A deployer builds for one of its stacks, in the builder of that stack.
pub(crate) fn build(cx: &Context<'_>, request: &v1::BuildRequest) -> Checked {
    let Some(v1::build_request::Part::Options(options)) = &request.part else {
        return Err(no_header());
    };
    if options.stack.is_empty() {
        let advice = Grant::Advice("deployers build with `swarm up --build`");
        return Err(cx.caller.deny("build an image without a stack", advice));
    }
    cx.state()?;
    cx.authorize(Action::Build)?;
    cx.authorize(Action::Change(&options.stack))?;
    if let Some(access) = host_access_of_build(options)? {
        return Err(cx
            .caller
            .deny(format!("give a build host access ({})", access.setting), ADMIN));
    }
    Ok(())
}

/// The first setting of a build that a deployer's service could not have either.
fn host_access_of_build(options: &v1::BuildOptions) -> Result<Option<HostAccess>, Denied> {
    // BuildKit reads the limits as CSV, so a text that we cannot parse could hide a second limit.
    let ulimits: Result<Vec<_>, _> = options.ulimits.iter().map(|it| grammar::ulimit(it)).collect();
    let ulimits = ulimits.map_err(|_| {
        Denied::unreadable("a ulimit of the build is invalid; expected NAME=SOFT[:HARD]")
    })?;
    let container = ContainerSpec { ulimits, ..ContainerSpec::default() };
    let runtime = TaskRuntime::Container(Box::new(container));
    let step = TaskSpec { runtime, ..TaskSpec::default() };
    Ok(build_host_access(&options.network).or(host_access(&step).into_iter().next()))
}

fn no_header() -> Denied {
    Denied::unreadable("its first message names no object")
}

/// Checks the owner of the secret before the manager compares the data. Equal data causes no change and no
/// write check, so a caller could test guesses of the secret.
pub(crate) fn change_secret(cx: &Context<'_>, id: &[u8]) -> Checked {
    let id = field::id(id, "id").map_err(Denied::unreadable)?;
    let state = cx.state()?;
    let secret = state.secret(&id).cloned().map(Object::Secret);
    secret.map_or(Ok(()), |it| cx.authorize(Action::ChangePayload(&it, state)))
}

/// As [`change_secret`].
pub(crate) fn change_config(cx: &Context<'_>, id: &[u8]) -> Checked {
    let id = field::id(id, "id").map_err(Denied::unreadable)?;
    let state = cx.state()?;
    let config = state.config(&id).cloned().map(Object::Config);
    config.map_or(Ok(()), |it| cx.authorize(Action::ChangePayload(&it, state)))
}

/// A deploy compares data too. It also tries new data for the backups' secret against the repository.
pub(crate) fn deploy(cx: &Context<'_>, request: &v1::DeployStackRequest) -> Checked {
    let stack = request.stack.as_ref().ok_or_else(no_header)?;
    let state = cx.state()?;
    cx.authorize(Action::Change(&stack.name))?;
    if !stack.images_from.is_empty() {
        cx.authorize(Action::Change(&stack.images_from))?;
        // A fork runs the images of its source.
        match fork_source_of_stack(state, &stack.images_from) {
            "" => {}
            source => cx.authorize(Action::Change(source))?,
        }
    }
    if stack.fork_routes.as_ref().is_some_and(|it| !it.routes.is_empty()) {
        return Err(cx.caller.deny("give a fork a route", ADMIN));
    }
    let requested = stack.data_from.as_ref().and_then(|it| it.fork.as_ref()).map(|it| &it.source);
    for source in requested.into_iter().chain(state.fork_of(&stack.name).map(|it| &it.source)) {
        cx.authorize(Action::Change(source))?;
    }
    let backup = state.cluster().and_then(|it| it.spec.backup.as_ref()).map(|it| &it.secret);
    for name in stack.secrets.iter().filter_map(|it| Some(&it.annotations.as_ref()?.name)) {
        if backup.is_some_and(|it| it.eq_ignore_ascii_case(name)) {
            return Err(cx
                .caller
                .deny(format!("define secret {name}, which gives access to the backups"), ADMIN));
        }
        let present = state.secret_by_name(name).cloned().map(Object::Secret);
        present.map_or(Ok(()), |it| cx.authorize(Action::Define(&it)))?;
    }
    for name in stack.configs.iter().filter_map(|it| Some(&it.annotations.as_ref()?.name)) {
        let present = state.config_by_name(name).cloned().map(Object::Config);
        present.map_or(Ok(()), |it| cx.authorize(Action::Define(&it)))?;
    }
    Ok(())
}

/// Gives a new object without a stack the caller's stack with which its name begins. The fields of a
/// request are not trusted: managers derive them from the labels.
pub(crate) fn infer_stack(cx: &Context<'_>, object: Option<&mut v1::Annotations>) {
    let stacks = &cx.caller.rights.stacks;
    let (Some(object), Stacks::Only(_)) = (object, stacks) else { return };
    // The name has no checked length yet.
    let ends = object.name.match_indices('_').take(MAX_PREFIXES);
    let prefixes = ends.map(|(end, _)| &object.name[..end]);
    if let Some(longest) = prefixes.filter(|it| stacks.contains(it)).last() {
        object.labels.entry(NAMESPACE_LABEL.to_owned()).or_insert_with(|| longest.to_owned());
    }
}

/// [`infer_stack`] for a network, secret or config. A deploy always names its stack, so an object without
/// one was made by hand, and outlives the stack.
pub(crate) fn infer_external(cx: &Context<'_>, object: Option<&mut v1::Annotations>) {
    let Some(object) = object.filter(|it| !it.labels.contains_key(NAMESPACE_LABEL)) else { return };
    infer_stack(cx, Some(object));
    if object.labels.contains_key(NAMESPACE_LABEL) {
        object.labels.entry(EXTERNAL_LABEL.to_owned()).or_insert_with(|| "true".to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn setting(network: &str, ulimits: &[&str]) -> Result<Option<String>, Denied> {
        let ulimits = ulimits.iter().map(|it| (*it).to_owned()).collect();
        let options =
            v1::BuildOptions { network: network.to_owned(), ulimits, ..Default::default() };
        Ok(host_access_of_build(&options)?.map(|it| it.setting))
    }

    #[test]
    fn build_has_host_access_by_the_same_ulimits_as_a_service() {
        for name in ["rtprio", "nice", "rttime"] {
            let limit = format!("{name}=9:9");

            assert_eq!(setting("", &["nofile=1:2", &limit]), Ok(Some(format!("ulimits {name}"))));
        }
        assert_eq!(setting("", &["nofile=1:2", "memlock=-1:-1"]), Ok(None));
        assert_eq!(setting("host", &[]), Ok(Some("network host".to_owned())));
    }

    #[test]
    fn ulimit_of_a_build_cannot_hide_another_one() {
        for text in ["nofile=1:2,rtprio=9:9", "nofile=1,nice=9", "\"rtprio=9\"", "RTPRIO=9"] {
            assert!(setting("", &[text]).is_err(), "{text}");
        }
    }
}
