//! Checks a new spec against its primary and its sidecars.

use swarm_state::Snapshot;
use swarm_types::host_access::service_host_access;
use swarm_types::spec::service::{ServiceMode, ServiceSpec, UpdateOrder};
use swarm_types::spec::sidecar::{MAX_CHAIN, SHAREABLE, service_of};

use super::{chain, sidecars_of};
use crate::facts::sidecar_refusal::SidecarRefusal;

/// Reviews the spec of a service, and returns warnings. `old` is its present spec; `None` for a new service.
///
/// # Errors
///
/// Refuses if a sidecar could never run. A fault that the old spec also has is accepted, so
/// that a sidecar whose primary was removed can still be changed.
pub fn review_sidecars(
    view: &Snapshot,
    old: Option<&ServiceSpec>,
    new: &ServiceSpec,
) -> Result<Vec<String>, SidecarRefusal> {
    let known = old.map(|old| faults(view, old)).unwrap_or_default();
    if let Some(fault) = faults(view, new).into_iter().find(|it| !known.contains(it)) {
        return Err(fault);
    }
    if let Some(primary) = chain(view, new).first().map(|it| &it.spec)
        && let Some((wanted, limit)) = replicas(new).zip(replicas(primary))
        && wanted > limit.max(old.and_then(replicas).unwrap_or(1))
    {
        let name = &primary.annotations.name;
        return Err(SidecarRefusal::TooManyReplicas { primary: name.to_owned(), limit, wanted });
    }
    let known = old.map(|old| warnings(view, old)).unwrap_or_default();
    Ok(warnings(view, new).into_iter().filter(|it| !known.contains(it)).collect())
}

fn faults(view: &Snapshot, spec: &ServiceSpec) -> Vec<SidecarRefusal> {
    let sidecars = sidecars_of(view, spec).into_iter();
    let mut faults: Vec<_> = sidecars.filter_map(|it| mismatch(&it.spec, spec)).collect();
    let Some(name) = spec.task.primary() else { return faults };
    let above = chain(view, spec);
    let is_cycle = above.iter().any(|it| it.spec.task.is_sidecar_of(&spec.annotations.name));
    faults.extend(match above.first() {
        None => Some(SidecarRefusal::NoPrimary { primary: name.to_owned() }),
        Some(_) if is_cycle => Some(SidecarRefusal::Cycle { primary: name.to_owned() }),
        Some(_) if above.len() >= MAX_CHAIN => {
            Some(SidecarRefusal::LongChain { primary: name.to_owned(), limit: MAX_CHAIN })
        }
        Some(primary) => mismatch(spec, &primary.spec),
    });
    faults
}

/// Why the tasks of `sidecar` cannot join those of `primary`.
fn mismatch(sidecar: &ServiceSpec, primary: &ServiceSpec) -> Option<SidecarRefusal> {
    let own = &sidecar.annotations.name;
    let name = &primary.annotations.name;
    let joins_ipc = service_of(&sidecar.task.container()?.ipc).is_some();
    let is_shareable = [SHAREABLE, "host"].contains(&primary.task.container()?.ipc.as_str());
    let is_any_task = matches!(sidecar.mode, ServiceMode::ReplicatedJob { .. });
    let refusal = if primary.mode.is_job() && sidecar.task.container()?.target_task.is_none() {
        SidecarRefusal::PrimaryIsJob { sidecar: own.to_owned(), primary: name.to_owned() }
    } else if sidecar.mode.is_global() != primary.mode.is_global() && !is_any_task {
        SidecarRefusal::DifferentModes { sidecar: own.to_owned(), primary: name.to_owned() }
    } else if joins_ipc && !is_shareable {
        SidecarRefusal::PrivateIpc { sidecar: own.to_owned(), primary: name.to_owned() }
    } else if primary.depends_on.iter().any(|it| it.service.eq_ignore_ascii_case(own)) {
        SidecarRefusal::PrimaryWaits { sidecar: own.to_owned(), primary: name.to_owned() }
    } else {
        return None;
    };
    Some(refusal)
}

fn warnings(view: &Snapshot, spec: &ServiceSpec) -> Vec<String> {
    let as_sidecar = chain(view, spec).into_iter().take(1).map(|it| (spec, &it.spec));
    let as_primary = sidecars_of(view, spec).into_iter().map(|it| (&it.spec, spec));
    let mut warnings = Vec::new();
    for (sidecar, primary) in as_sidecar.chain(as_primary) {
        warnings.extend(replicas_warning(sidecar, primary));
        warnings.extend(order_warning(sidecar, primary));
        warnings.extend(host_access_warning(sidecar, primary));
    }
    warnings
}

/// Warns if some tasks have no counterpart. A sidecar without replicas is turned off.
fn replicas_warning(sidecar: &ServiceSpec, primary: &ServiceSpec) -> Option<String> {
    let tasks = replicas(sidecar)?;
    let slots = replicas(primary)?;
    if tasks == slots || tasks == 0 {
        return None;
    }
    let own = &sidecar.annotations.name;
    let name = &primary.annotations.name;
    Some(format!(
        "service {name} has {slots} replicas and its sidecar {own} has {tasks}: each task \
         of {own} needs its own task of {name}; scale both to the same number"
    ))
}

/// Warns if a sidecar that runs continuously overrides the order start-first.
fn order_warning(sidecar: &ServiceSpec, primary: &ServiceSpec) -> Option<String> {
    if primary.update.as_ref()?.order != UpdateOrder::StartFirst || sidecar.mode.is_job() {
        return None;
    }
    let own = &sidecar.annotations.name;
    let name = &primary.annotations.name;
    Some(format!(
        "service {name} has the sidecar {own}, so its old task stops first, despite the \
         order start-first"
    ))
}

/// Warns if a sidecar without host access could get it through the processes of its primary.
fn host_access_warning(sidecar: &ServiceSpec, primary: &ServiceSpec) -> Option<String> {
    let joins_pid = service_of(&sidecar.task.container()?.pid).is_some();
    if !joins_pid || !service_host_access(sidecar).is_empty() {
        return None;
    }
    let own = &sidecar.annotations.name;
    let name = &primary.annotations.name;
    let reaches_host = service_host_access(primary).iter().any(|access| access.is_escape);
    reaches_host.then(|| {
        format!("service {own} sees the processes of service {name}, which has host access")
    })
}

const fn replicas(spec: &ServiceSpec) -> Option<u64> {
    match spec.mode {
        ServiceMode::Replicated { replicas } => Some(replicas),
        _ => None,
    }
}
