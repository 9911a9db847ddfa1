//! Refuses a plain container or a privileged command through which a deployer would get host access.
//!
//! The state has the rule for deployers' services. A service with host access also reserves its volumes and
//! namespaces, but managers keep no record of a container. So it must share nothing that a deployer may still change.

use swarm_state::Snapshot;
use swarm_types::host_access::{Exposure, host_access};
use swarm_types::spec::mount::anonymous_prefix;
use swarm_types::{Principal, Role, Task, User};

use crate::Caller;
use crate::ownership::Ownership;
use crate::service::check_enter;

/// Why a container or command must not run; `None` if it may.
#[must_use]
pub fn exposure_refusal(state: &Snapshot, exposure: &Exposure) -> Option<String> {
    let mut exposure = exposure.clone();
    // Shared processes reach each other's files, and can use each other's rights.
    for task in exposure.tasks.iter().filter_map(|id| state.task(id)) {
        exposure.settings.extend(host_access(task.spec()).into_iter().map(|it| it.setting));
        exposure.volumes.extend(task.volumes.iter().map(|it| it.mount.name.clone()));
    }
    let setting = exposure.settings.first()?;
    let mut reasons = state.intrusions(&exposure);
    if reasons.is_empty() {
        let mut deployers = state.users().filter(|it| it.rights.role == Role::Deployer);
        reasons.push(deployers.find_map(|user| opening(state, &exposure, user))?);
    }
    let export = if exposure.volumes.is_empty() {
        ""
    } else {
        "; to save a volume, use `swarm volume export`"
    };
    Some(format!(
        "a deployer would get the host access of this container ({setting}): {}; leave out that \
         setting, or what the container shares with the deployer{export}",
        reasons.join(", and ")
    ))
}

/// What the user may change of the things that the container shares.
fn opening(state: &Snapshot, exposure: &Exposure, user: &User) -> Option<String> {
    let name = user.annotations.name.clone();
    let caller = Caller { principal: Principal::User(user.id), name, rights: user.rights.clone() };
    let own = Ownership::new(&caller, state);
    let may_enter = |task: &Task| check_enter(&own, &task.template).is_ok();
    let mut tasks = exposure.tasks.iter().filter_map(|id| state.task(id));
    if let Some(task) = tasks.find(|it| may_enter(it)) {
        let service = &task.template.service_annotations.name;
        return Some(format!("{caller} may enter service {service}, whose processes it shares"));
    }
    let may_write = |volume: &&String| {
        own.check_volume_data(volume).is_ok()
            || task_of_volume(state, volume).is_some_and(may_enter)
    };
    let volume = exposure.volumes.iter().find(may_write)?;
    Some(format!("{caller} may write to its volume {volume}"))
}

/// The task of an anonymous volume that managers do not track.
fn task_of_volume<'s>(state: &'s Snapshot, volume: &str) -> Option<&'s Task> {
    if !volume.bytes().all(|it| it.is_ascii_hexdigit()) {
        return None;
    }
    let mut tasks = state.tasks_oldest_first();
    tasks.find(|it| volume.starts_with(&anonymous_prefix(it.id.as_str()))).map(AsRef::as_ref)
}
