//! The settings of a container for the node's rule of one writer. Pure.

use swarm_runtime::IpcPeer;
use swarm_types::Task;
use swarm_types::host_access::host_access;
use swarm_types::spec::container::ContainerSpec;

/// `None` if the spec chooses an IPC mode, even `private`.
pub(super) fn ipc_peer(task: &Task, spec: &ContainerSpec) -> Option<IpcPeer> {
    spec.ipc.is_empty().then(|| IpcPeer {
        stack: task.template.service_annotations.stack().to_owned(),
        has_deployer: task.has_deployer,
        // A sidecar has the host access of its primary, whose spec this task doesn't have. The managers keep
        // a deployer's sidecar away from such a primary.
        has_host_access: !host_access(task.spec()).is_empty()
            || task.primary.is_some() && !task.has_deployer,
    })
}

/// The targets of the mounts that the user has declared shared.
pub(super) fn shared_targets(task: &Task, spec: &ContainerSpec) -> Vec<String> {
    let mut targets = task.template.service_annotations.fields.shared_folders.clone();
    for volume in &task.volumes {
        if volume.image_guard.as_ref().is_some_and(|it| it.is_shared) {
            targets.push(volume.mount.target.clone());
        }
    }
    for mount in &spec.mounts {
        // The mount's labels lack the changes of `volume update`, which the guard of a `single` volume has.
        let is_single =
            task.volumes.iter().any(|it| it.mount.target == mount.target && it.copy.is_some());
        if !is_single && mount.volume.as_ref().is_some_and(|it| it.fields.policy.is_shared) {
            targets.push(mount.target.clone());
        }
    }
    targets
}
