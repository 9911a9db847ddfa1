//! Finds the deployments that changed no spec. `swarm up` runs migrations again, so it records a revision even
//! for unchanged files.

use std::collections::BTreeMap;

use swarm_types::object::deployment::{DeployAction, DeployedService, DeploymentState};
use swarm_types::object::revision::RevisionKind;
use swarm_types::spec::mount::MountKind;
use swarm_types::{Deployment, Service};

/// A deployment that changed no spec.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Repeat {
    /// It ran the same code again.
    Certain,
    /// It ran files from a host folder again, which may have a new migration.
    FromHostFolder,
}

/// The repeats among a stack's `deployments`, which are oldest first, by their revision. `services` are the
/// stack's present ones, by name.
pub(super) fn find_repeats(
    deployments: &[&Deployment],
    services: &BTreeMap<&str, &Service>,
) -> BTreeMap<u64, Repeat> {
    let repeats = deployments.array_windows().filter_map(|[previous, deployment]| {
        Some((deployment.revision, repeat_of(previous, deployment, services)?))
    });
    repeats.collect()
}

/// How the deployment has repeated the `previous` one; `None` if it has changed a spec.
fn repeat_of(
    previous: &Deployment,
    deployment: &Deployment,
    services: &BTreeMap<&str, &Service>,
) -> Option<Repeat> {
    // A deployment right after a rollback is never a repeat: the same files bring the undone migration back.
    if previous.revision + 1 != deployment.revision
        || previous.is_rollback
        || deployment.is_rollback
    {
        return None;
    }
    let mut repeat = Repeat::Certain;
    for entry in &deployment.services {
        match entry.action {
            DeployAction::Keep | DeployAction::Await => {}
            DeployAction::Update
                if is_rerun(previous, entry, services.get(entry.name.as_str())?) =>
            {
                if has_host_files(entry) {
                    repeat = Repeat::FromHostFolder;
                }
            }
            DeployAction::Create | DeployAction::Update | DeployAction::Remove => return None,
        }
    }
    Some(repeat)
}

/// Whether the update only made the service's tasks run again.
fn is_rerun(previous: &Deployment, entry: &DeployedService, service: &Service) -> bool {
    // The specs of any other deployment have stayed in place, but `before` skips them.
    let replaced = match previous.status.state {
        DeploymentState::Completed | DeploymentState::RolledBack => entry.before.as_ref(),
        _ => previous.service(&entry.name).and_then(|(earlier, _)| earlier.spec.as_ref()),
    };
    replaced.zip(entry.spec.as_ref()).is_some_and(|(old, new)| {
        let old = Service { spec: old.clone(), ..service.clone() };
        RevisionKind::of_update(&old, new) == RevisionKind::Restart
    })
}

fn has_host_files(entry: &DeployedService) -> bool {
    let containers = entry.spec.iter().filter_map(|it| it.task.container());
    containers.flat_map(|it| &it.mounts).any(|it| it.kind == MountKind::Bind)
}
