//! Checks a write of a deployer by its effect: each object as it was before, and as it is after.
//!
//! The calls and changes that lead there do not matter. So a rollback, a rotation and a deploy have the
//! same rules as an update.

use std::collections::BTreeMap;

use swarm_state::{Event, Snapshot};
use swarm_types::history::SourceKind;
use swarm_types::object::deployment::DeployAction;
use swarm_types::object::service::UpdateState;
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::spec::PREDEFINED_LABEL;
use swarm_types::spec::network::NetworkSpec;
use swarm_types::volume_names::is_incoming_copy;
use swarm_types::volume_policy::BACKUP_KEEP_LABEL;
use swarm_types::{Deployment, Object, Service, Volume};

use crate::denied::{ADMIN, Grant};
use crate::ownership::{Ownership, check_owner, check_source, deploys, is_needed_with_host_access};
use crate::{Denied, service};

pub(crate) fn check(own: &Ownership<'_>, after: &Snapshot, events: &[Event]) -> Result<(), Denied> {
    // One write may change an object several times. Only the result is ever visible.
    let mut changed = BTreeMap::new();
    for event in events {
        changed.entry(event.object()).or_insert((event.before(), None)).1 = event.after();
    }
    Denied::all(changed.into_values().map(|(old, new)| check_object(own, after, old, new)))
}

fn check_object(
    own: &Ownership<'_>,
    after: &Snapshot,
    old: Option<&Object>,
    new: Option<&Object>,
) -> Result<(), Denied> {
    let Some(first) = old.or(new) else { return Ok(()) };
    let object = format!("{} {}", first.id().kind(), first.name());
    if old.is_none() && first.stack().is_empty() && !matches!(first, Object::Volume(_)) {
        let advice = "begin its name with STACK_; with all stacks, also add the label \
                      com.docker.stack.namespace=STACK";
        return Err(own
            .caller
            .deny(format!("create {object} without a stack"), Grant::Advice(advice)));
    }
    check_owner(own.caller, first.id().kind(), &first.name(), first.stack())?;
    // A later stack of the same name displaces the deployments of a fork. New ones are checked by their specs.
    if !matches!(first, Object::Deployment(_)) {
        check_source(own.caller, first.fork_source())?;
    }
    if new.is_some_and(|new| new.stack() != first.stack()) {
        return Err(own.caller.deny(format!("move {object} to another stack"), ADMIN));
    }
    match (old, new) {
        (None, Some(Object::Service(new))) => service::check_write(own, after, None, &new.spec),
        (Some(Object::Service(old)), Some(Object::Service(new))) => {
            if old.removal != new.removal {
                service::check_removal(own, &old.spec)?;
            }
            check_update(own, after, old, new)
        }
        (Some(Object::Service(old)), None) => service::check_removal(own, &old.spec),
        // A restart of the task, or of the writers of a volume.
        (Some(Object::Task(_)), Some(Object::Task(_))) => Ok(()),
        (None, Some(Object::Network(new))) if new.spec.ingress => {
            Err(own.caller.deny("create the ingress network", ADMIN))
        }
        (None, Some(Object::Network(new))) if new.spec.is_macvlan() => {
            Err(own.caller.deny("create a macvlan network", ADMIN))
        }
        (None, Some(Object::Network(new))) if new.spec.annotations.fields.predefined => {
            Err(own.caller.deny(format!("set the label {PREDEFINED_LABEL}"), ADMIN))
        }
        (None, Some(Object::Network(_))) => own.check_name("network", &first.name(), first.stack()),
        (Some(Object::Network(old)), Some(Object::Network(new)))
            if only_relabels(&old.spec, &new.spec) =>
        {
            Ok(())
        }
        (Some(Object::Network(old)), None) if !old.spec.ingress => Ok(()),
        _ if matches!(first, Object::Secret(_) | Object::Config(_)) => {
            check_payload(own, after, old, new)
        }
        // Managers begin to track a volume that a checked spec names.
        (None, Some(Object::Volume(new))) if new.operation().is_none() => Ok(()),
        (None, Some(Object::Volume(new)))
            if new.operation().is_some_and(|it| it.kind == OperationKind::Restore) =>
        {
            own.check_mount(new.name(), &new.stack, true)?;
            check_restore(own, new)
        }
        (Some(Object::Volume(old)), Some(Object::Volume(new))) => check_volume(own, old, new),
        (Some(Object::Volume(old)), None) => own.check_volume_data(old.name()),
        (None, Some(Object::Deployment(new))) => check_deployment(own, after, new),
        (Some(Object::Deployment(_)), _) => Ok(()),
        _ => Err(own.caller.deny(format!("change {object}"), ADMIN)),
    }
}

/// Whether only labels change, and no setting among them but whether the network outlives its stack.
fn only_relabels(old: &NetworkSpec, new: &NetworkSpec) -> bool {
    let mut relabeled = old.clone();
    relabeled.annotations.labels.clone_from(&new.annotations.labels);
    relabeled.annotations.fields.outlives_stack |= new.annotations.fields.outlives_stack;
    relabeled == *new && old != new
}

fn check_update(
    own: &Ownership<'_>,
    after: &Snapshot,
    old: &Service,
    new: &Service,
) -> Result<(), Denied> {
    service::check_write(own, after, Some(&old.spec), &new.spec)?;
    let has_ended = new.update_state().is_some_and(UpdateState::is_completed);
    match new.previous_spec() {
        Some(target) if !has_ended && !service::is_scaled_or_restarted(&old.spec, &new.spec) => {
            service::check_rollback_target(own, after, Some(&old.spec), target)
        }
        _ => Ok(()),
    }
}

fn check_payload(
    own: &Ownership<'_>,
    after: &Snapshot,
    old: Option<&Object>,
    new: Option<&Object>,
) -> Result<(), Denied> {
    let Some(new) = new else {
        // A deploy removes an older version together with the last revision that has it.
        let is_unused = |old: &Object| {
            old.annotations().version_of().is_some() && !is_needed_with_host_access(after, old.id())
        };
        let present = old.filter(|old| !is_unused(old));
        return present.map_or(Ok(()), |old| own.check_payload(old));
    };
    old.into_iter().chain([new]).try_for_each(|it| own.check_payload(it))?;
    // A version can take the name in its label, and the services that follow that name.
    let kind = new.id().kind();
    let name = new.name();
    let base = new.annotations().version_of().unwrap_or(&name);
    let holder = match new {
        Object::Secret(_) => own.state.secret_by_name(base).map(|it| &it.spec.annotations),
        _ => own.state.config_by_name(base).map(|it| &it.spec.annotations),
    };
    match holder {
        Some(holder) => check_owner(own.caller, kind, base, holder.stack())?,
        None => own.check_name(kind, base, new.stack())?,
    }
    let is_version =
        name.strip_prefix(base).is_some_and(|it| it.is_empty() || it.starts_with(".v"));
    if is_version && holder.is_some_and(|it| deploys(own.caller, it.stack())) {
        return Ok(());
    }
    own.check_name(kind, &name, new.stack())
}

fn check_volume(own: &Ownership<'_>, old: &Volume, new: &Volume) -> Result<(), Denied> {
    let name = old.name();
    own.check_volume_data(name)?;
    let known = service::admin_settings(old.policy());
    let mut settings = service::admin_settings(new.policy()).into_iter();
    if let Some((label, _)) = settings.find(|setting| !known.contains(setting)) {
        return Err(service::label_refusal(own, label, name));
    }
    let [old_rules, new_rules] = [old, new].map(|it| it.policy().retention.unwrap_or_default());
    if new_rules.union(old_rules) != new_rules {
        let action = format!("keep fewer backups of volume {name} ({BACKUP_KEEP_LABEL})");
        return Err(own.caller.deny(action, ADMIN));
    }
    if old.history().is_some() && new.scope != old.scope {
        return Err(service::scope_refusal(own, name));
    }
    let Some(started) = new.operation().filter(|it| old.operation() != Some(it)) else {
        return Ok(());
    };
    // The node makes the named copy current, whichever volume that is.
    let is_upload =
        is_incoming_copy(&started.copy, name) && own.state.volume_by_name(&started.copy).is_none();
    match started.kind {
        OperationKind::Import if !is_upload => {
            Err(own.caller.deny(format!("import {} into volume {name}", started.copy), ADMIN))
        }
        OperationKind::Import => own.check_volume_data(&started.copy),
        OperationKind::Expire => Err(own.caller.deny("remove snapshots", ADMIN)),
        OperationKind::Restore => check_restore(own, new),
        OperationKind::RestoreAs => Err(own.caller.deny("restore into a new volume", ADMIN)),
        _ => Ok(()),
    }
}

/// The node checks that the stack named here has saved the state.
fn check_restore(own: &Ownership<'_>, volume: &Volume) -> Result<(), Denied> {
    let Some(restore) = volume.operation().and_then(|it| it.restore.as_ref()) else {
        return Ok(());
    };
    let source = &restore.source.volume;
    if restore.source.kind == SourceKind::Folder {
        return Err(own.caller.deny(format!("copy the host folder {source}"), ADMIN));
    }
    check_owner(own.caller, "volume", source, &restore.owner)?;
    if own.state.volume_by_name(source).is_some() {
        own.check_volume_data(source)
    } else if restore.source.kind == SourceKind::Backup {
        // Nothing says any longer whether the data was reserved, and backups outlive a purge.
        Err(own.caller.deny(format!("restore a backup of the removed volume {source}"), ADMIN))
    } else {
        own.check_mount(source, &restore.owner, true)
    }
}

/// The leader removes pruned services later, and a rollback writes the stored specs again.
fn check_deployment(own: &Ownership<'_>, after: &Snapshot, new: &Deployment) -> Result<(), Denied> {
    for entry in &new.services {
        let present = own.state.service_by_name(&entry.name).map(|it| &it.spec);
        if let Some(spec) = &entry.spec {
            service::check_write(own, after, present, spec)?;
        }
        if let Some(target) = &entry.before {
            service::check_rollback_target(own, after, present, target)?;
        }
        if entry.action == DeployAction::Remove
            && let Some(spec) = present
        {
            service::check_removal(own, spec)?;
        }
    }
    Ok(())
}
