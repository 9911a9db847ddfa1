//! Why a task has failed, or what it waits for.
//!
//! Where Docker has the same error, the text is Docker's, because scripts search for it.

mod wording;

use super::table::faults;
use super::{AccessFault, CopyFault, Fault, Output, Refusals, Tie};
use crate::advice::Advice;
use crate::defaults::PEER_PORT;
use crate::image::distinctive;
use crate::object::task::Interruption;
use crate::route::SCHEME_LABEL;
use crate::spec::service::DependencyCondition;
use crate::text::binary_size;
use crate::{StartFailure, TaskId};

faults! {
    /// Why a task has failed, or what it waits for.
    TaskFault {
        /// The process exited with a code other than 0. A code above 128 usually means that a signal killed it.
        /// `swarm service logs` shows its output. `access` is a mount that the task's user may not use.
        NonZeroExit "non_zero_exit" { exit_code: i32, access: Option<Box<AccessFault>> }
            => wording::exit(*exit_code);
        /// The kernel killed a process because the container reached its memory limit. Raise the limit, or
        /// reduce the program's memory use.
        OutOfMemory "out_of_memory" { exit_code: i32, limit_bytes: u64 }
            => format!("non-zero exit ({exit_code}): out of memory: limit {}", binary_size(*limit_bytes));
        /// The kernel killed a process because the host ran out of memory. Another container may be the cause,
        /// so this failure uses no restart attempt.
        HostOutOfMemory "host_out_of_memory" { exit_code: i32 }
            => format!("non-zero exit ({exit_code}): out of memory: the host had none left");
        /// The health check fails. The output is that of the last check. The exit code is set if the node
        /// stopped the task and its process exited with a code other than 0.
        Unhealthy "unhealthy" { exit_code: Option<i32>, output: Output, access: Option<Box<AccessFault>> }
            => wording::unhealthy(*exit_code);
        /// A routed task without a health check is still starting, because its port accepts no connections.
        /// `on_other_address` means that it listens on that port, but for example only on 127.0.0.1.
        PortClosed "port_closed" { port: u16, listeners: Vec<String>, on_other_address: bool }
            => wording::closed_port(*port, listeners),
            wording::closed_port_advice(*port, listeners, *on_other_address);
        /// A routed task without a health check is still starting, because its port speaks TLS and the proxy
        /// would not.
        PortHasTls "port_has_tls" { port: u16 } => format!("port {port} speaks TLS"),
            format!("set the label {SCHEME_LABEL}=https");
        /// A routed task without a health check is still starting, because the proxy would speak TLS and its
        /// port does not.
        PortLacksTls "port_lacks_tls" { port: u16 }
            => format!("waiting for port {port}: it doesn't answer a TLS handshake"),
            format!("turn on TLS in the task, or remove the label {SCHEME_LABEL}");
        /// The node cannot probe the port of a routed task. The cause says why.
        PortNotProbed "port_not_probed" { port: u16, cause: Box<TaskFault> }
            => format!("waiting for port {port}");

        /// The host shut down while the task ran. This doesn't count as a failure.
        HostShutdown "host_shutdown" => "interrupted: the host shut down";
        /// The node lost contact with the managers, and stopped the task so that they can replace it safely.
        LeaseExpired "lease_expired"
            => "stopped after a disconnect: no manager answered within its lease";
        /// The process disappeared without an exit code, as after a power cut.
        ProcessLost "process_lost" => "interrupted: the process is gone, as after a power cut";
        /// Something other than Swarm removed the container from containerd.
        ContainerGone "container_gone" => "the container is gone";
        /// The task belongs to an interactive command, such as `swarm run --like`, whose client disconnected.
        ClientGone "client_gone" => "the client of this task is gone";

        /// The node lacks the image and cannot pull it. The output is the registry's answer, or the connection
        /// error.
        ImageMissing "image_missing" { image: String, output: Output } => format!("no such image: {image}");
        /// The registry denies access to the image. Some registries give this answer for images that don't exist.
        ImageDenied "image_denied" { image: String, has_login: bool, output: Output }
            => format!("no such image: {image}"), wording::login_advice(image, *has_login);
        /// Other nodes have the image, but neither they nor the registry delivered it.
        ImageNotCopied "image_not_copied" { image: String, output: Output }
            => format!("no such image: {image}: the nodes that have it did not send it"),
            format!("open {PEER_PORT}/tcp between all nodes");
        /// The container's command doesn't exist in the image.
        CommandNotFound "command_not_found" { output: Output } => "start the container";
        /// The container's command is a directory, or lacks the permission to execute it.
        CommandNotExecutable "command_not_executable" { output: Output } => "start the container";
        /// The source of a bind mount doesn't exist on the node. Create it there, or constrain the service to
        /// nodes that have it.
        BindSourceMissing "bind_source_missing" { path: String }
            => format!("invalid mount config for type \"bind\": bind source path does not exist: {path}");
        /// A standalone container publishes a port that is in use on its host.
        PortTaken "port_taken" { conflict: String }
            => format!("{conflict}: port is already allocated"), "publish another one";
        /// The node cannot use the value of a setting.
        InvalidSetting "invalid_setting" { field: String, reason: String } => format!("{field}: {reason}");
        /// A template in a setting, a secret or a config fails. The output says why, and may quote the template.
        TemplateFailed "template_failed" { subject: String, output: Output }
            => format!("the template of {subject} cannot be filled in");
        /// The node's version doesn't support a setting of the task.
        Unsupported "unsupported_setting" { field: String } => format!("not supported yet: {field}");
        /// The node cannot decode the task, usually because a newer version created it. Upgrade the node.
        Unreadable "unreadable_task" { reason: String } => format!("the node cannot read the task: {reason}");
        /// The task is part of a restore drill or a fork, and one of its settings would break that isolation.
        IsolationBreach "isolation_breach" { breach: String } => breach;
        /// The copy for a fork's volume has failed or was cancelled. The task doesn't start on an empty volume.
        ForkNotCopied "fork_not_copied" { volume: String, stack: String } => format!(
            "volume {volume} got no data: see why with `swarm volume inspect {volume}`, then remove stack \
             {stack} and its volumes, and fork again"
        );
        /// containerd doesn't answer on the task's node. The node keeps trying.
        RuntimeAway "containerd_unavailable" { output: Output } => "containerd does not answer";
        /// containerd, runc or the kernel refused a step for a reason that may pass, such as a full disk. The
        /// node keeps trying.
        StepRetried "step_retried" { step: String, output: Output } => format!("{step} the container");
        /// containerd, runc or the kernel refused a step, and would refuse it again.
        StepFailed "step_failed" { step: String, output: Output } => format!("{step} the container");

        /// The node waits for the managers to send a secret or a config of the task.
        AwaitsPayload "awaits_payload" { kind: String, name: String }
            => format!("{kind} {name} has not come from a manager yet");
        /// The node waits for the managers to send the task's networks.
        AwaitsNetworks "awaits_networks" => "its networks have not arrived on this node yet";
        /// A task of the proxy waits for the managers to send the routes.
        AwaitsRoutes "awaits_routes" => "the routes have not come from a manager yet";
        /// The node has created a volume, and waits for the managers to record it. For a `VOLUME` of the image,
        /// `volume` is the path.
        AwaitsVolumeRecord "awaits_volume_record" { volume: String, output: Output }
            => format!("the managers have not recorded volume {volume} yet");
        /// A container on the node is stopping, and still writes to the same volume or host folder.
        AwaitsWriter "awaits_writer" { container: String, data: String }
            => format!("container {container} still writes to {data}");
        /// Another database server on the node has the same volume or host folder. It is running, or it is down and
        /// will restart. `first` is the id of its task or container.
        SecondServer "second_server" { container: String, first: Option<TaskId>, data: String }
            => format!("{data} belongs to the database server {container}, and a second server would corrupt it"),
            "mount another volume or folder; to repair the data, first stop that server, and to take it over, remove it";
        /// A sidecar cannot start, because the task that it joins isn't running.
        PrimaryNotRunning "primary_not_running" { task: TaskId }
            => format!("task {task}, whose namespaces it shares, does not run");
        /// The managers refused to create a volume for a `VOLUME` of the image.
        ImageVolumeRefused "image_volume_refused" { path: String, reason: String }
            => format!("cannot mount a volume at {path}: {reason}");
        /// The node lacks the current copy of a volume. Swarm doesn't start the task with empty or old data.
        VolumeCopyMissing "volume_copy_missing" { volume: String }
            => format!("volume {volume} is lost: this node has no copy of it, or an older one"),
            format!("`swarm volume inspect {volume}` shows the ways out");
        /// A volume of the task belongs in the node's pool, which the node cannot create or use.
        PoolUnavailable "pool_unavailable" { volume: String, cause: Box<CopyFault> }
            => format!("volume {volume} needs the node's pool");
        /// A newer image may have changed the files in a volume, so the task's older image starts only on an
        /// explicit request.
        OlderImage "older_image" { volume: String, service: String, image: String, newer: String }
            => format!(
                "an older image does not start automatically: volume {volume} may have changed since {} ran",
                distinctive(image)
            ),
            format!(
                "run `swarm service update --image {image} {service}` to start it anyway, or name {newer} to \
                 keep that image"
            );

        /// The task waits for a service in its `depends_on`.
        AwaitsDependency "awaits_dependency" { service: String, condition: DependencyCondition }
            => format!("waiting for service {service} to {}", wording::goal(*condition));
        /// A sidecar waits for a task of its primary: in the same slot, or on the same node if it is global.
        AwaitsPrimary "awaits_primary" {
            service: String, condition: DependencyCondition, slot: Option<u64>, on_node: bool,
        } => wording::awaited_primary(service, *condition, *slot, *on_node);
        /// The service that a sidecar joins doesn't exist.
        PrimaryMissing "primary_missing" { service: String }
            => format!("waiting for service {service}, which does not exist");
        /// A sidecar, such as that of `swarm debug`, joins one particular task, which isn't running.
        TargetNotRunning "target_not_running" { task: TaskId, service: String }
            => format!("task {task} of service {service} does not run");
        /// A volume or host folder passes from one service to another, and the old service still holds it.
        AwaitsHandover "awaits_handover" { service: String, data: String }
            => format!("waiting for the old tasks of service {service} to leave {data}");
        /// A job's run hadn't started when its stack was rolled back.
        RunCancelled "run_cancelled" { stack: String, service: String }
            => format!("not started, because stack {stack} was rolled back"),
            format!("deploy it again, or run `swarm service update --force {service}`");

        /// A network has no subnet, because the cluster's address pools are exhausted.
        NoSubnet "no_subnet" { network: String }
            => format!("network {network} has no subnet: the address pools are exhausted"),
            "remove unused networks";
        /// All addresses of a network are in use.
        NoAddress "no_address" { network: String, subnets: Vec<String> }
            => format!("no address left in network {network} ({})", subnets.join(", ")),
            "remove services from it, or use a larger subnet";
        /// The fixed address of a service is outside its network.
        AddressOutsideSubnet "address_outside_subnet" { address: String, network: String }
            => format!("address {address} is in no subnet of network {network}");
        /// The fixed address of a service is in use or reserved.
        AddressTaken "address_taken" { address: String, network: String }
            => format!("address {address} of network {network} is taken");
        /// A network of the service no longer exists.
        NetworkRemoved "network_removed" { network: String } => format!("network {network} was removed");
        /// The service publishes a port, but the cluster has no ingress network.
        IngressRemoved "ingress_removed" => "the ingress network was removed", "create it again";
        /// The service leaves the choice of a published port to Swarm, and no port in that range is free.
        NoPublishedPort "no_published_port" { first: u16, last: u16 }
            => format!("all published ports from {first} to {last} are taken"), "publish a fixed port";

        /// No node can run the task. `refused` counts the nodes that each filter excludes, and `swarm explain`
        /// shows the reason for each node.
        NoSuitableNode "no_suitable_node" { refused: Refusals } => refused.to_string();
        /// Only the node with the task's data can run it, but that node isn't suitable. The cause says why.
        DataNodeUnsuitable "data_node_unsuitable" { tie: Box<Tie>, cause: Box<TaskFault> } => tie.to_string();
        /// A sidecar must run on the node of its primary, but that node isn't suitable. The cause says why.
        PrimaryNodeUnsuitable "primary_node_unsuitable" { service: String, node: String, cause: Box<TaskFault> }
            => format!("must run beside service {service} on {node}"), wording::sidecar_advice(service, cause);
        /// A volume was created with options on some nodes, and none of them is suitable.
        VolumeOnOtherNodes "volume_on_other_nodes" { volume: String, refused: Refusals } => format!(
            "volume {volume} was created with options, and only on other nodes{}",
            wording::remaining(refused)
        );
        /// Several services share volumes, host folders or namespaces, and no node can run them all.
        NoNodeForGroup "no_node_for_group" { services: Vec<String>, shared: String, refused: Refusals } => format!(
            "all tasks of {} share {shared}, so one node must satisfy their constraints and have capacity for \
             their reservations{}",
            services.join(", "),
            wording::remaining(refused)
        );
        /// The task waits for the end of a move, a restore or another operation on its volume.
        AwaitsVolumeOperation "awaits_volume_operation" { volume: String, operation: String }
            => format!("waits for the {operation} of volume {volume}");
        /// A migration doesn't start, because a volume with history got no restore point.
        LacksRestorePoint "lacks_restore_point" { volume: String, cause: Box<Fault>, remedy: Advice }
            => format!("volume {volume} got no complete restore point");
        /// No task can use one of the volumes now. The cause is the volume's fault, and has the message.
        VolumeUnusable "volume_unusable" { volume: String, cause: Box<Fault> } => "";
        /// The task needs two volumes that are on different nodes. `absent` is set if one of these nodes
        /// doesn't answer.
        VolumesApart "volumes_apart" { first: Box<Tie>, second: Box<Tie>, absent: Option<Box<Tie>> }
            => format!("{first} and {second}, but one node must have both"),
            wording::gathering_advice(first, second, absent.as_deref());
        /// A host folder ties the service to a node that is down, drained, paused, removed, or excluded by
        /// its constraints.
        FolderNodeUnavailable "folder_node_unavailable" { tie: Box<Tie>, reason: String, remedy: Advice }
            => format!("{tie}, {reason}");
        /// A host folder ties the service to one node, and other data of the task is on another node.
        FolderApart "folder_apart" { tie: Box<Tie>, other: Box<Tie>, remedy: Advice }
            => format!("{tie}, but {other}");
        /// A host folder ties the service to a node that lacks a volume that was created with options.
        FolderWithoutVolume "folder_without_volume" { tie: Box<Tie>, volume: String }
            => format!("{tie}, but volume {volume} was created only on other nodes");

        /// A new task is starting. The cause is the fault of the previous task in its slot.
        LastTry "last_try" { cause: Box<Fault> } => "last try";
        /// The slot's last task has failed or exited, and the restart policy allows no further attempt.
        RestartsExhausted "restarts_exhausted" { cause: Box<Fault> }
            => "its restart policy starts no other task after";
        /// The task keeps serving on a drained node, because its replacement failed. The cause says why.
        DrainBlocked "drain_blocked" { node: String, cause: Box<TaskFault> }
            => format!("the drain waits for a replacement: the last one failed on {node}");
    }
}

impl TaskFault {
    /// The whole message with the advice.
    #[must_use]
    pub fn message(&self) -> String {
        let has_exited = matches!(
            self,
            Self::NonZeroExit { .. }
                | Self::OutOfMemory { .. }
                | Self::HostOutOfMemory { .. }
                | Self::Unhealthy { exit_code: Some(_), .. }
        );
        let message = self.to_fault().with_advice();
        if has_exited { format!("task: {message}") } else { message }
    }

    /// As [`Self::message`], for Docker's `Status.Err`. Scripts compare the text of an exit with Docker's.
    #[must_use]
    pub fn docker_message(&self) -> String {
        self.clone().with_access(None).message()
    }

    /// The mount that the user of a failed or unhealthy task may not use.
    #[must_use]
    pub fn access(&self) -> Option<&AccessFault> {
        match self {
            Self::NonZeroExit { access, .. } | Self::Unhealthy { access, .. } => access.as_deref(),
            _ => None,
        }
    }

    /// Sets [`Self::access`]. Faults that a mount cannot explain stay as they are.
    #[must_use]
    pub fn with_access(mut self, found: Option<AccessFault>) -> Self {
        if let Self::NonZeroExit { access, .. } | Self::Unhealthy { access, .. } = &mut self {
            *access = found.map(Box::new);
        }
        self
    }

    /// Why the container's command did not start; `None` for all other faults.
    #[must_use]
    pub const fn start_failure(&self) -> Option<StartFailure> {
        match self {
            Self::CommandNotFound { .. } => Some(StartFailure::NotFound),
            Self::CommandNotExecutable { .. } => Some(StartFailure::NotExecutable),
            _ => None,
        }
    }
}

impl From<Interruption> for TaskFault {
    fn from(interruption: Interruption) -> Self {
        match interruption {
            Interruption::Shutdown => Self::HostShutdown,
            Interruption::Lease => Self::LeaseExpired,
            Interruption::Lost => Self::ProcessLost,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::Filter;

    fn unplaced() -> TaskFault {
        let mut refused = Refusals::default();
        refused.count(Filter::Resources);
        TaskFault::NoSuitableNode { refused }
    }

    #[test]
    fn message_has_dockers_wording() {
        let unhealthy = |exit_code| TaskFault::Unhealthy {
            exit_code,
            output: Output("exit 1: no".into()),
            access: None,
        };
        for (fault, expected) in [
            (TaskFault::NonZeroExit { exit_code: 3, access: None }, "task: non-zero exit (3)"),
            (
                TaskFault::NonZeroExit { exit_code: 139, access: None },
                "task: non-zero exit (139): SIGSEGV",
            ),
            (TaskFault::NonZeroExit { exit_code: 255, access: None }, "task: non-zero exit (255)"),
            (
                TaskFault::NonZeroExit { exit_code: i32::MIN, access: None },
                "task: non-zero exit (-2147483648)",
            ),
            (
                TaskFault::OutOfMemory { exit_code: 137, limit_bytes: 20 << 20 },
                "task: non-zero exit (137): out of memory: limit 20MiB",
            ),
            (unhealthy(None), "dockerexec: unhealthy container: exit 1: no"),
            (
                unhealthy(Some(143)),
                "task: non-zero exit (143): dockerexec: unhealthy container: exit 1: no",
            ),
            (unplaced(), "no suitable node (insufficient resources on 1 node)"),
        ] {
            assert_eq!(fault.message(), expected);
        }
    }

    #[test]
    fn structured_details_survive_the_untyped_form() {
        let volume = Tie::volume("pg", "w1");
        let folder = Tie::folder("/srv:/data", "db", "w2");
        let condition = DependencyCondition::Completed;
        for fault in [
            TaskFault::DataNodeUnsuitable { tie: folder, cause: Box::new(unplaced()) },
            TaskFault::VolumesApart { first: volume.clone(), second: volume, absent: None },
            TaskFault::AwaitsDependency { service: "migrate".into(), condition },
        ] {
            assert_eq!(TaskFault::from(fault.to_fault()), fault);
        }
    }

    /// Each task has room for a fault, and a cluster has up to 100,000 tasks.
    #[test]
    fn fault_stays_small() {
        assert!(size_of::<Option<TaskFault>>() <= 104);
    }
}
