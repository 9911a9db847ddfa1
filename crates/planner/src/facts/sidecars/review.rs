//! Checks a new spec against its primary and its sidecars.

use swarm_state::Snapshot;
use swarm_types::host_access::service_host_access;
use swarm_types::spec::service::{ServiceMode, ServiceSpec, UpdateOrder};
use swarm_types::spec::sidecar::{MAX_CHAIN, SHAREABLE, service_of};

use super::{chain, sidecars_of};

/// Reviews the spec of a service, and returns warnings. `old` is its present spec; `None` for a new service.
///
/// # Errors
///
/// A message for the user if a sidecar could never run. A fault that the old spec also has is accepted, so
/// that a sidecar whose primary was removed can still be changed.
pub fn review_sidecars(
    view: &Snapshot,
    old: Option<&ServiceSpec>,
    new: &ServiceSpec,
) -> Result<Vec<String>, String> {
    let known = old.map(|old| faults(view, old)).unwrap_or_default();
    if let Some(fault) = faults(view, new).into_iter().find(|it| !known.contains(it)) {
        return Err(fault);
    }
    if let Some(primary) = chain(view, new).first().map(|it| &it.spec)
        && let Some((wanted, limit)) = replicas(new).zip(replicas(primary))
        && wanted > limit.max(old.and_then(replicas).unwrap_or(1))
    {
        let name = &primary.annotations.name;
        return Err(format!(
            "too many replicas: each task joins one task of service {name}, which has {limit}; \
             scale {name} to {wanted} first"
        ));
    }
    let known = old.map(|old| warnings(view, old)).unwrap_or_default();
    Ok(warnings(view, new).into_iter().filter(|it| !known.contains(it)).collect())
}

fn faults(view: &Snapshot, spec: &ServiceSpec) -> Vec<String> {
    let sidecars = sidecars_of(view, spec).into_iter();
    let mut faults: Vec<String> = sidecars.filter_map(|it| mismatch(&it.spec, spec)).collect();
    let Some(name) = spec.task.primary() else { return faults };
    let above = chain(view, spec);
    let is_cycle = above.iter().any(|it| it.spec.task.is_sidecar_of(&spec.annotations.name));
    faults.extend(match above.first() {
        None => Some(format!("cannot join service {name}: there is no such service")),
        Some(_) if is_cycle => {
            Some(format!("cannot join service {name}: the services would join each other"))
        }
        Some(_) if above.len() >= MAX_CHAIN => {
            Some(format!("cannot join service {name}: a chain has at most {MAX_CHAIN} services"))
        }
        Some(primary) => mismatch(spec, &primary.spec),
    });
    faults
}

/// Why the tasks of `sidecar` cannot join those of `primary`.
fn mismatch(sidecar: &ServiceSpec, primary: &ServiceSpec) -> Option<String> {
    let own = &sidecar.annotations.name;
    let name = &primary.annotations.name;
    let joins_ipc = service_of(&sidecar.task.container()?.ipc).is_some();
    let is_shareable = [SHAREABLE, "host"].contains(&primary.task.container()?.ipc.as_str());
    let is_any_task = matches!(sidecar.mode, ServiceMode::ReplicatedJob { .. });
    let why = if primary.mode.is_job() && sidecar.task.container()?.target_task.is_none() {
        format!("{name} is a job")
    } else if sidecar.mode.is_global() != primary.mode.is_global() && !is_any_task {
        "only one of them is global; give both the same mode".to_owned()
    } else if joins_ipc && !is_shareable {
        format!("the IPC namespace of {name} is private; give it `--ipc shareable`")
    } else if primary.depends_on.iter().any(|it| it.service.eq_ignore_ascii_case(own)) {
        format!("{name} waits for {own} to start; remove that from its depends_on")
    } else {
        return None;
    };
    Some(format!("service {own} cannot join service {name}: {why}"))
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
