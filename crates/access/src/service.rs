//! Which services a deployer may write, remove and enter.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::compose_labels::PROJECT;
use swarm_types::defaults::SHARED_NAMES_LABEL;
use swarm_types::host_access::service_host_access;
use swarm_types::object::volume::VolumeScope;
use swarm_types::route::HostName;
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::sidecar::MAX_CHAIN;
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget, TaskRuntime};
use swarm_types::volume_names::overlap;
use swarm_types::volume_policy::{
    BACKUP_BEFORE_LABEL, BACKUP_SCHEDULE_LABEL, BACKUP_VERIFY_LABEL, OFF, VolumePolicy,
};
use swarm_types::{Principal, Template};

use crate::denied::{ADMIN, Grant};
use crate::ownership::{Ownership, check_owner, check_source, check_stack, deploys};
use crate::{Denied, registry};

/// Checks the spec that a service gets. `old` is its present one, and `after` the state with the
/// other objects of the same write.
pub(crate) fn check_write(
    own: &Ownership<'_>,
    after: &Snapshot,
    old: Option<&ServiceSpec>,
    new: &ServiceSpec,
) -> Result<(), Denied> {
    let name = &new.annotations.name;
    let stack = new.annotations.stack();
    let object = format!("service {name}");
    check_owner(own.caller, "service", name, old.unwrap_or(new).annotations.stack())?;
    match old {
        Some(old) if is_scaled_or_restarted(old, new) => {
            return check_source(own.caller, old.annotations.fork_source());
        }
        Some(old) if old.annotations.stack() != stack => {
            return Err(own.caller.deny(format!("move {object} to another stack"), ADMIN));
        }
        Some(old) => check_unreserved(own, old, "change more than the replicas of")?,
        None => own.check_name("service", name, stack)?,
    }
    let host_access = service_host_access(new).first().map_or(Ok(()), |access| {
        Err(own.caller.deny(format!("give {object} host access ({})", access.setting), ADMIN))
    });
    // A later service with that name must be the caller's too.
    let primary = new.task.primary().filter(|it| after.service_by_name(it).is_none());
    // A container cannot receive grants, so it keeps what an admin has written.
    let is_container = matches!(own.caller.principal, Principal::Container(_));
    let granted = if is_container { old } else { None };
    let has_new_repository = old.is_none_or(|old| repository(old) != repository(new));
    let target = new.task.container().and_then(|it| own.state.task(&it.target_task?));
    Denied::all([
        host_access,
        check_container_labels(own, old, new),
        primary.map_or(Ok(()), |it| own.check_name("sidecar of service", it, stack)),
        own.check_data(after, old, new),
        target.map_or(Ok(()), |task| check_enter(own, &task.template)),
        check_networks(own, after, granted, new),
        check_ports(own, granted, new),
        check_routes(own, old, granted, new),
        check_admin_labels(own, old, new),
        if has_new_repository { registry::check(own.caller, new.image()) } else { Ok(()) },
    ])
}

/// Refuses container labels that claim another stack or one of its names. Tools select containers by them.
fn check_container_labels(
    own: &Ownership<'_>,
    old: Option<&ServiceSpec>,
    new: &ServiceSpec,
) -> Result<(), Denied> {
    for label in [NAMESPACE_LABEL, PROJECT] {
        let claimed = new.task.container().and_then(|it| it.labels.get(label));
        if let Some(other) = claimed.filter(|it| *it != new.annotations.stack()) {
            check_stack(own.caller, &format!("the label {label}"), other)?;
        }
    }
    let added =
        new.container_name().filter(|it| old.and_then(ServiceSpec::container_name) != Some(*it));
    let Some(name) = added else { return Ok(()) };
    // An admin's `docker exec db` must not enter the container of a deployer.
    own.check_name("a container with the container_name", name, new.annotations.stack())?;
    let namesakes = own.state.services().map(|it| &it.spec.annotations).filter(|it| {
        let rest = name.strip_prefix(it.name.as_str());
        rest.is_some_and(|slot| slot.is_empty() || slot.starts_with('.'))
    });
    for owner in namesakes {
        check_stack(own.caller, &format!("the container name {name}"), owner.stack())?;
    }
    Ok(())
}

/// Refuses labels that only an admin may add.
fn check_admin_labels(
    own: &Ownership<'_>,
    old: Option<&ServiceSpec>,
    new: &ServiceSpec,
) -> Result<(), Denied> {
    let known = old.map(admin_settings_of_mounts).unwrap_or_default();
    let mut settings = admin_settings_of_mounts(new).into_iter();
    if let Some((volume, (label, _))) = settings.find(|setting| !known.contains(setting)) {
        return Err(label_refusal(own, label, volume));
    }
    let is_added =
        |source: &&str| old.is_none_or(|old| per_node_sources(old).all(|it| it != *source));
    for source in per_node_sources(new).filter(is_added) {
        let mut volumes = own.state.volumes().filter(|it| it.history().is_some());
        if let Some(volume) = volumes.find(|it| overlap(source, it.name())) {
            return Err(scope_refusal(own, volume.name()));
        }
    }
    // Tasks of other stacks would resolve its names.
    let shares = |spec: &ServiceSpec| spec.annotations.fields.shares_names;
    if shares(new) && old.is_none_or(|old| !shares(old) || old.task.networks != new.task.networks) {
        let name = &new.annotations.name;
        let action = format!("share the names of service {name} ({SHARED_NAMES_LABEL})");
        return Err(own.caller.deny(action, ADMIN));
    }
    Ok(())
}

/// Checks the spec to which managers return if a write fails. A deployer can make it fail, and after an
/// unfinished change by an admin, that target is older than the `present` spec.
pub(crate) fn check_rollback_target(
    own: &Ownership<'_>,
    after: &Snapshot,
    present: Option<&ServiceSpec>,
    target: &ServiceSpec,
) -> Result<(), Denied> {
    check_restore(own, after, present, target).map_err(|_| {
        let name = &target.annotations.name;
        let action = format!("start a change whose rollback restores an admin's spec of {name}");
        let advice =
            "let the last change of that service complete with a running task, or ask an admin";
        own.caller.deny(action, Grant::Advice(advice))
    })
}

/// Checks the rights that a rollback from the `present` spec to `target` needs.
pub(crate) fn check_restore(
    own: &Ownership<'_>,
    after: &Snapshot,
    present: Option<&ServiceSpec>,
    target: &ServiceSpec,
) -> Result<(), Denied> {
    if present.is_some_and(|present| is_scaled_or_restarted(present, target)) {
        return Ok(());
    }
    check_unreserved(own, target, "restore")
        .and_then(|()| check_networks(own, after, present, target))
        .and_then(|()| check_ports(own, present, target))
        .and_then(|()| check_routes(own, present, present, target))
        .and_then(|()| check_admin_labels(own, present, target))
}

/// Checks the removal of a service.
pub(crate) fn check_removal(own: &Ownership<'_>, spec: &ServiceSpec) -> Result<(), Denied> {
    check_owner(own.caller, "service", &spec.annotations.name, spec.annotations.stack())?;
    check_unreserved(own, spec, "remove")
}

/// A caller inside a task has all of the task's privileges. So it must be allowed to write the task's spec.
pub(crate) fn check_enter(own: &Ownership<'_>, task: &Template) -> Result<(), Denied> {
    let spec = ServiceSpec {
        annotations: task.service_annotations.clone(),
        task: task.spec.clone(),
        endpoint: task.endpoint.clone(),
        ..ServiceSpec::default()
    };
    let stack = if task.service.is_some() { spec.annotations.stack() } else { "" };
    check_stack(own.caller, &format!("the tasks of {}", spec.annotations.name), stack)?;
    check_unreserved(own, &spec, "enter")?;
    // An older task has the anonymous volumes of the present spec.
    if let Some(service) = task.service.and_then(|id| own.state.service(&id)) {
        check_unreserved(own, &service.spec, "enter")?;
    }
    let granted = matches!(own.caller.principal, Principal::Container(_)).then_some(&spec);
    check_networks(own, own.state, granted, &spec)
}

/// Refuses a service with host access, or with data that is not the caller's.
fn check_unreserved(own: &Ownership<'_>, spec: &ServiceSpec, verb: &str) -> Result<(), Denied> {
    if let Some(access) = service_host_access(spec).first() {
        let name = &spec.annotations.name;
        let setting = &access.setting;
        let action = format!("{verb} service {name}, which has host access ({setting})");
        return Err(own.caller.deny(action, ADMIN));
    }
    own.check_present_data(spec)
}

/// A label's key and value.
type Setting<'a> = (&'static str, &'a str);

/// The labels of a volume that only an admin may set or change.
///
/// The command before a backup stays with the volume, and would run in each service that an admin later gives the
/// volume. A scheduled verification forks the whole stack with an admin's rights, including its reserved data.
pub(crate) fn admin_settings(policy: &VolumePolicy) -> Vec<Setting<'_>> {
    let hook = policy.before.as_deref().map(|command| (BACKUP_BEFORE_LABEL, command));
    let verify = policy.verify.as_ref().map(|times| (BACKUP_VERIFY_LABEL, times.line.as_str()));
    let off = policy.is_backup_off.then_some((BACKUP_SCHEDULE_LABEL, OFF));
    hook.into_iter().chain(verify).chain(off).collect()
}

/// The [`admin_settings`] of a spec's mounts, each after its volume's name. Those of the service come after a word
/// that is no name.
fn admin_settings_of_mounts(spec: &ServiceSpec) -> Vec<(&str, Setting<'_>)> {
    let own = admin_settings(&spec.annotations.fields.policy).into_iter();
    let mut all = Vec::from_iter(own.map(|setting| ("(automatic)", setting)));
    for mount in spec.task.container().into_iter().flat_map(|it| &it.mounts) {
        let Some(options) = &mount.volume else { continue };
        for setting in admin_settings(&options.fields.policy) {
            all.push((mount.source.as_str(), setting));
        }
    }
    all
}

pub(crate) fn label_refusal(own: &Ownership<'_>, label: &str, volume: &str) -> Denied {
    let advice = Grant::Advice("let an admin make the deploy that sets or changes this label");
    own.caller.deny(format!("set the label {label} of volume {volume}"), advice)
}

/// The sources of the mounts that ask for a copy on each node.
fn per_node_sources(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    let mounts = spec.task.container().into_iter().flat_map(|it| &it.mounts);
    mounts.filter_map(|mount| {
        let scope = mount.volume.as_ref()?.fields.scope?;
        (scope == VolumeScope::PerNode).then_some(mount.source.as_str())
    })
}

/// Only a `single` volume has history, so another scope would end it at once.
pub(crate) fn scope_refusal(own: &Ownership<'_>, volume: &str) -> Denied {
    own.caller.deny(format!("change the scope of volume {volume}, which has history"), ADMIN)
}

/// The networks of `granted` count as granted.
fn check_networks(
    own: &Ownership<'_>,
    state: &Snapshot,
    granted: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Result<(), Denied> {
    let known = granted.map(|it| reached_networks(state, it)).unwrap_or_default();
    let mut missing = BTreeSet::new();
    for joined in reached_networks(state, spec).into_iter().filter(|it| !known.contains(it)) {
        let NetworkTarget::Network(id) = joined.target else { continue };
        let Some(network) = state.network(&id).map(|it| &it.spec.annotations) else { continue };
        check_source(own.caller, network.fork_source())?;
        let name = &network.name;
        // A task there can answer for any host of the link, so owning the stack is not enough.
        let is_macvlan = state.network(&id).is_some_and(|it| it.spec.is_macvlan());
        let is_own = deploys(own.caller, network.stack()) && !is_macvlan;
        if !is_own && !own.caller.rights.networks.contains(name) {
            missing.insert(name.as_str());
        }
    }
    match Vec::from_iter(missing).join(",") {
        names if names.is_empty() => Ok(()),
        names => Err(own.caller.deny(format!("use network {names}"), Grant::Networks(&names))),
    }
}

/// The networks that a spec's tasks reach. A sidecar also reaches those of each primary in its chain.
fn reached_networks<'s>(
    state: &'s Snapshot,
    spec: &'s ServiceSpec,
) -> Vec<&'s NetworkAttachmentConfig> {
    let primary = |it: &&'s ServiceSpec| Some(&state.service_by_name(it.task.primary()?)?.spec);
    let chain = std::iter::successors(Some(spec), primary).take(MAX_CHAIN + 1);
    chain.flat_map(|it| &it.task.networks).collect()
}

/// The ports of `granted` count as granted.
fn check_ports(
    own: &Ownership<'_>,
    granted: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Result<(), Denied> {
    let known = granted.map_or(&[][..], |it| &it.endpoint.ports);
    let ports = spec.endpoint.ports.iter().filter(|it| !known.contains(it)).map(|it| it.published);
    let missing: BTreeSet<u16> = ports.filter(|it| !own.caller.rights.ports.contains(it)).collect();
    if missing.contains(&0) {
        let advice = Grant::Advice("publish a port that an admin has granted, such as 8080:80");
        return Err(own.caller.deny("publish a port that Swarm chooses", advice));
    }
    match Vec::from_iter(missing.iter().map(u16::to_string)).join(",") {
        ports if ports.is_empty() => Ok(()),
        ports => Err(own.caller.deny(format!("publish port {ports}"), Grant::Ports(&ports))),
    }
}

/// Checks the routes that a service gets in place of those of `old`. A fork's routes show its source's data, so
/// they are an admin's: a deployer needs no grant to keep them, and can only take them away.
fn check_routes(
    own: &Ownership<'_>,
    old: Option<&ServiceSpec>,
    granted: Option<&ServiceSpec>,
    new: &ServiceSpec,
) -> Result<(), Denied> {
    let fields = &new.annotations.fields;
    if fields.fork.is_none() {
        return check_hostnames(own, granted, new);
    }
    let are_kept = old.is_some_and(|old| {
        let before = &old.annotations.fields;
        before.routes == fields.routes && before.route_options == fields.route_options
    });
    if are_kept || !new.is_routed() {
        return Ok(());
    }
    let action = format!("set the route of service {} in a fork", new.annotations.name);
    Err(own.caller.deny(action, ADMIN))
}

/// The host names of `granted` count as granted.
fn check_hostnames(
    own: &Ownership<'_>,
    granted: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Result<(), Denied> {
    let known = granted.map(ServiceSpec::routes).unwrap_or_default();
    let is_granted = |host: &HostName| {
        known.iter().any(|it| it.host == *host) || own.caller.rights.has_hostname(host)
    };
    let hosts = spec.routes().into_iter().map(|route| route.host);
    let missing: BTreeSet<HostName> = hosts.filter(|host| !is_granted(host)).collect();
    match Vec::from_iter(missing.iter().map(HostName::as_str)).join(",") {
        names if names.is_empty() => Ok(()),
        names => Err(own.caller.deny(format!("use host name {names}"), Grant::Hostnames(&names))),
    }
}

/// Whether the specs differ only in the number of replicas, a forced restart, and the registry login.
pub(crate) fn is_scaled_or_restarted(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let mut new = new.clone();
    new.keep_scale(old);
    new.task.force_update = old.task.force_update;
    if let (TaskRuntime::Container(new), Some(old)) = (&mut new.task.runtime, old.task.container())
    {
        new.pull.clone_from(&old.pull);
    }
    new == *old
}

/// The registry and repository of the image, without tag and digest.
fn repository(spec: &ServiceSpec) -> Option<(String, String)> {
    let image: swarm_types::image::ImageRef = spec.image().parse().ok()?;
    Some((image.domain().to_owned(), image.path().to_owned()))
}
