//! Checks a new spec against its primary and its sidecars.

use swarm_state::Snapshot;
use swarm_types::host_access::service_host_access;
use swarm_types::spec::service::{ServiceMode, ServiceSpec, UpdateOrder};
use swarm_types::spec::sidecar::{MAX_CHAIN, SHAREABLE, service_of};

use super::{chain, sidecars_of};
use crate::facts::sidecar_refusal::SidecarRefusal;

/// Reviews the spec of a service, and returns the new warnings. `old` is its present spec;
/// `None` for a new service.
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
    let old_faults = old.map(|old| faults(view, old)).unwrap_or_default();
    if let Some(fault) = faults(view, new).into_iter().find(|fault| !old_faults.contains(fault)) {
        return Err(fault);
    }
    check_replicas(view, old, new)?;
    let old_warnings = old.map(|old| warnings(view, old)).unwrap_or_default();
    Ok(warnings(view, new).into_iter().filter(|warning| !old_warnings.contains(warning)).collect())
}

/// Refuses to scale a sidecar up beyond its primary.
fn check_replicas(
    view: &Snapshot,
    old: Option<&ServiceSpec>,
    new: &ServiceSpec,
) -> Result<(), SidecarRefusal> {
    let Some(primary) = chain(view, new).first().copied() else { return Ok(()) };
    // Global services and jobs have no number of replicas to compare.
    let (Some(wanted), Some(limit)) = (replicas(new), replicas(&primary.spec)) else {
        return Ok(());
    };
    // A sidecar may keep its replicas, and a new one may have one even if its primary has none.
    let always_allowed = old.and_then(replicas).unwrap_or(1);
    if wanted <= limit || wanted <= always_allowed {
        return Ok(());
    }
    let name = primary.spec.annotations.name.clone();
    Err(SidecarRefusal::TooManyReplicas { primary: name, limit, wanted })
}

/// Why the service's sidecars cannot join it, and why it cannot join its own primary.
fn faults(view: &Snapshot, spec: &ServiceSpec) -> Vec<SidecarRefusal> {
    let mut faults = Vec::new();
    for sidecar in sidecars_of(view, spec) {
        faults.extend(mismatch(&sidecar.spec, spec));
    }
    faults.extend(fault_as_sidecar(view, spec));
    faults
}

/// Why the service cannot join its primary; `None` if it can, or is no sidecar.
fn fault_as_sidecar(view: &Snapshot, spec: &ServiceSpec) -> Option<SidecarRefusal> {
    let name = spec.task.primary()?;
    let primaries = chain(view, spec);
    let Some(primary) = primaries.first() else {
        return Some(SidecarRefusal::NoPrimary { primary: name.to_owned() });
    };
    // One of the service's direct or indirect primaries is a sidecar of the service itself.
    if primaries.iter().any(|above| above.spec.task.is_sidecar_of(&spec.annotations.name)) {
        return Some(SidecarRefusal::Cycle { primary: name.to_owned() });
    }
    if primaries.len() >= MAX_CHAIN {
        return Some(SidecarRefusal::LongChain { primary: name.to_owned(), limit: MAX_CHAIN });
    }
    mismatch(spec, &primary.spec)
}

/// Why the tasks of `sidecar` cannot join those of `primary`.
fn mismatch(sidecar: &ServiceSpec, primary: &ServiceSpec) -> Option<SidecarRefusal> {
    let sidecar_container = sidecar.task.container()?;
    let primary_container = primary.task.container()?;
    let names = || (sidecar.annotations.name.clone(), primary.annotations.name.clone());
    // Only a sidecar that names one task, as `swarm debug` does, may join a job.
    if primary.mode.is_job() && sidecar_container.target_task.is_none() {
        let (sidecar, primary) = names();
        return Some(SidecarRefusal::PrimaryIsJob { sidecar, primary });
    }
    // Tasks are paired by slot or by node, but a replicated job joins any task.
    let joins_any_task = matches!(sidecar.mode, ServiceMode::ReplicatedJob { .. });
    if sidecar.mode.is_global() != primary.mode.is_global() && !joins_any_task {
        let (sidecar, primary) = names();
        return Some(SidecarRefusal::DifferentModes { sidecar, primary });
    }
    let joins_ipc = service_of(&sidecar_container.ipc).is_some();
    let is_ipc_shareable = [SHAREABLE, "host"].contains(&primary_container.ipc.as_str());
    if joins_ipc && !is_ipc_shareable {
        let (sidecar, primary) = names();
        return Some(SidecarRefusal::PrivateIpc { sidecar, primary });
    }
    // Each would wait for the other to start.
    let sidecar_name = &sidecar.annotations.name;
    if primary.depends_on.iter().any(|link| link.service.eq_ignore_ascii_case(sidecar_name)) {
        let (sidecar, primary) = names();
        return Some(SidecarRefusal::PrimaryWaits { sidecar, primary });
    }
    None
}

/// The warnings about the service and its primary, then about the service and each of its sidecars.
fn warnings(view: &Snapshot, spec: &ServiceSpec) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut review_pair = |sidecar: &ServiceSpec, primary: &ServiceSpec| {
        warnings.extend(replicas_warning(sidecar, primary));
        warnings.extend(order_warning(sidecar, primary));
        warnings.extend(host_access_warning(sidecar, primary));
    };
    if let Some(primary) = chain(view, spec).first() {
        review_pair(spec, &primary.spec);
    }
    for sidecar in sidecars_of(view, spec) {
        review_pair(&sidecar.spec, spec);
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
    let sidecar_name = &sidecar.annotations.name;
    let primary_name = &primary.annotations.name;
    Some(format!(
        "service {primary_name} has {slots} replicas and its sidecar {sidecar_name} has \
         {tasks}: each task of {sidecar_name} needs its own task of {primary_name}; scale both to \
         the same number"
    ))
}

/// Warns if a sidecar that runs continuously overrides the order start-first.
fn order_warning(sidecar: &ServiceSpec, primary: &ServiceSpec) -> Option<String> {
    if primary.update.as_ref()?.order != UpdateOrder::StartFirst || sidecar.mode.is_job() {
        return None;
    }
    let sidecar_name = &sidecar.annotations.name;
    let primary_name = &primary.annotations.name;
    Some(format!(
        "service {primary_name} has the sidecar {sidecar_name}, so its old task stops first in an \
         update, whatever the order"
    ))
}

/// Warns if a sidecar without host access could get it through the processes of its primary.
fn host_access_warning(sidecar: &ServiceSpec, primary: &ServiceSpec) -> Option<String> {
    // `pid: service:NAME` puts the sidecar into the PID namespace of its primary.
    let joins_pid = service_of(&sidecar.task.container()?.pid).is_some();
    // A sidecar with host access of its own gains nothing from the primary's processes.
    if !joins_pid || !service_host_access(sidecar).is_empty() {
        return None;
    }
    let sidecar_name = &sidecar.annotations.name;
    let primary_name = &primary.annotations.name;
    let reaches_host = service_host_access(primary).iter().any(|access| access.is_escape);
    reaches_host.then(|| {
        format!(
            "service {sidecar_name} sees the processes of service {primary_name}, which has host \
             access"
        )
    })
}

const fn replicas(spec: &ServiceSpec) -> Option<u64> {
    match spec.mode {
        ServiceMode::Replicated { replicas } => Some(replicas),
        _ => None,
    }
}
