//! Translates a task into the configuration of a container. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use ipnetwork::IpNetwork;
use swarm_net::{AttachRequest, Attached, HostPort, Mode, NetworkAttachment};
use swarm_runtime::sockets::ApiAccess;
use swarm_runtime::{
    CgroupSettings, ContainerConfig, Log, LogOrigin, LogOwner, Privileges, Resources, Seccomp,
};
use swarm_types::log::{LogDriver, LogFiles};
use swarm_types::rehearsal::is_rehearsal_fork;
use swarm_types::spec::Driver;
use swarm_types::spec::container::{self, ContainerSpec};
use swarm_types::spec::service::{PortConfig, PublishMode, ServiceSpec};
use swarm_types::spec::sidecar::SHAREABLE;
use swarm_types::spec::task::{NetworkTarget, TaskSpec};
use swarm_types::unsupported::UNSUPPORTED;
use swarm_types::{Role, Task, log, oom_score};

use super::template::{NodeFacts, Placeholders};
use super::{ExecError, claim_settings, mounts};

/// Label with the grace period in milliseconds. It is needed to stop a container whose task is
/// unknown. It is at least 1: containers of version 0.9 have a 0 also for a period that lacks its unit.
const GRACE: &str = "io.swarm.grace-ms";
/// Label of a sidecar that stops before its primary, with the id of that task.
const STOPS_BEFORE: &str = "io.swarm.stops-before";
/// The same for a sidecar that outlives its primary.
const STOPS_AFTER: &str = "io.swarm.stops-after";
/// Mode of a namespace that is shared with the node. Containers never get a user namespace, so this
/// mode has no effect there.
pub(crate) const HOST: &str = "host";
/// Fields in the table of unsupported options that only managers use.
const OF_MANAGERS: [&str; 3] =
    ["TaskTemplate.Placement", "TaskTemplate.Resources.Reservations", "TaskTemplate.ForceUpdate"];

/// The network of a task's container.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum NetworkMode {
    /// The host's network. The ports are only recorded.
    Host,
    /// A network namespace of the container.
    Own(AttachRequest),
}

/// The configuration of a task's container, without its network and the files in `/etc`.
///
/// # Errors
///
/// [`ExecError::Unsupported`] for an option of a newer manager that this version does not have;
/// [`ExecError::Spec`] for a malformed field.
pub(crate) fn container(task: &Task, node: &NodeFacts) -> Result<ContainerConfig, ExecError> {
    refuse_unsupported(task)?;
    let mut config = translate(task, node)?;
    super::devices::apply(&mut config, task);
    if task.needs_folders {
        mounts::require_sources(&mut config.mounts);
    }
    Ok(config)
}

fn translate(task: &Task, node: &NodeFacts) -> Result<ContainerConfig, ExecError> {
    let spec = task.spec().container().ok_or(ExecError::Unsupported { field: "TaskTemplate" })?;
    let fill = Placeholders::of(task, node);
    let stop_signal = Some(spec.stop_signal.as_str()).filter(|signal| !signal.is_empty());
    let stop_signal = stop_signal.map(str::parse).transpose();
    let stop_signal = stop_signal.map_err(|error| wrong("StopSignal", &error))?;
    let env = spec.env.iter().map(|pair| {
        if spec.has_env_templates() { fill.fill_value("Env", pair) } else { Ok(pair.clone()) }
    });
    let (mut log, log_server) = log_of(task.spec())?;
    if log == Log::None && task.service().is_none() {
        // Clients attach to the log writer, which keeps next to nothing.
        log = Log::Files { max_bytes: 1, max_files: 1 };
    }
    let hostname = hostname(task, spec, &fill)?;
    let mut sysctls = spec.sysctls.clone();
    if hostname.is_some() && !spec.domain_name.is_empty() {
        sysctls.insert("kernel.domainname".to_owned(), spec.domain_name.clone());
    }
    Ok(ContainerConfig {
        id: task.id.to_string(),
        name: task.name(),
        stack: task.template.service_annotations.stack().to_owned(),
        image: spec.image.clone(),
        command: spec.command.clone(),
        drops_entrypoint: spec.drops_entrypoint(),
        args: spec.args.clone(),
        env: env.collect::<Result<_, _>>()?,
        dir: spec.dir.clone(),
        user: spec.user.clone(),
        groups: spec.groups.clone(),
        hostname,
        labels: labels(task, spec),
        stop_signal,
        resources: Resources {
            oom_score_adj: oom_score::of(task, node.memory_bytes),
            ..resources(task.spec())
        },
        cgroup: cgroup(task),
        privileges: if spec.privileges.no_new_privileges {
            Privileges::NoNew
        } else {
            Privileges::MayGrow
        },
        capability_add: spec.capability_add.clone(),
        capability_drop: spec.capability_drop.clone(),
        seccomp: match &spec.privileges.seccomp {
            None | Some(container::Seccomp::Default) => Seccomp::Default,
            Some(container::Seccomp::Unconfined) => Seccomp::Unconfined,
            Some(container::Seccomp::Custom(profile)) => Seccomp::Custom(profile.clone()),
        },
        apparmor_profile: spec.privileges.apparmor_profile.clone(),
        selinux: spec.privileges.selinux.clone(),
        privileged: spec.privileged,
        devices: spec.devices.clone(),
        host_pid: spec.pid == HOST,
        host_ipc: spec.ipc == HOST,
        shareable_ipc: spec.ipc == SHAREABLE,
        ipc_peer: claim_settings::ipc_peer(task, spec),
        shared_targets: claim_settings::shared_targets(task, spec),
        init: spec.init.unwrap_or(false),
        tty: spec.tty,
        open_stdin: spec.open_stdin,
        read_only: spec.read_only,
        api_access: api_access(task, spec)?,
        mounts: mounts::of(spec, &task.volumes, &fill)?,
        sysctls,
        ulimits: spec.ulimits.clone(),
        log_origin: if log == Log::None { None } else { log_origin(task, spec) },
        log,
        log_server,
        ..ContainerConfig::default()
    })
}

/// `None` if the log goes with its container. The sessions of `swarm debug` and `swarm run --like` may show
/// secrets, which the viewers of the stack must not find later.
fn log_origin(task: &Task, spec: &ContainerSpec) -> Option<LogOrigin> {
    if spec.attached || spec.target_task.is_some() {
        return None;
    }
    let service_id = task.service()?;
    let service = &task.template.service_annotations;
    Some(LogOrigin {
        owner: LogOwner {
            node: task.node?.to_string(),
            stack: service.stack().to_owned(),
            fork_source: service.fork_source().to_owned(),
            service: service.name.clone(),
        },
        service_id: service_id.to_string(),
        spec_version: task.template.spec_version,
        slot: task.slot,
    })
}

/// A rehearsal yields the CPU to other containers. It gets no I/O weight, because runc refuses one on a disk
/// whose scheduler has no weights.
fn cgroup(task: &Task) -> CgroupSettings {
    /// An eighth of the default.
    const REHEARSAL_CPU_SHARES: u64 = 128;
    if is_rehearsal_fork(&task.template.service_annotations) {
        CgroupSettings { cpu_shares: REHEARSAL_CPU_SHARES, ..CgroupSettings::default() }
    } else {
        CgroupSettings::default()
    }
}

fn api_access(task: &Task, spec: &ContainerSpec) -> Result<ApiAccess, ExecError> {
    match (spec.api_role, task.template.service_annotations.stack()) {
        (None | Some(Role::Admin), _) => Ok(ApiAccess::Admin),
        (Some(Role::Viewer), _) => Ok(ApiAccess::Read),
        (Some(Role::Deployer), "") => Err(wrong("Labels", &"swarm.api=deploy needs a stack")),
        (Some(Role::Deployer), stack) => Ok(ApiAccess::Deploy { stack: stack.to_owned() }),
    }
}

/// The network that a task asks for.
///
/// # Errors
///
/// [`ExecError::Spec`] if the host's network, or no network, is combined with other networks.
pub(super) fn place(task: &Task) -> Result<NetworkMode, ExecError> {
    let mode = match &task.spec().networks[..] {
        [] => Mode::Gateway,
        [only] => match only.target {
            NetworkTarget::Host => return Ok(NetworkMode::Host),
            NetworkTarget::None => Mode::None,
            NetworkTarget::Network(_) => Mode::Gateway,
        },
        several => {
            let in_cluster = |target| matches!(target, NetworkTarget::Network(_));
            if !several.iter().all(|it| in_cluster(it.target)) {
                let why = "host and none cannot be combined with other networks".to_owned();
                return Err(ExecError::Spec { field: "Networks", why });
            }
            Mode::Gateway
        }
    };
    let ports = match mode {
        Mode::Gateway | Mode::Outbound | Mode::Bridge { .. } => {
            ports(task).into_iter().map(host_port)
        }
        // A container without a network has no address, so it cannot publish ports.
        Mode::None => {
            return Ok(NetworkMode::Own(AttachRequest {
                mode,
                ports: Vec::new(),
                networks: Vec::new(),
                avoids_mesh: false,
            }));
        }
    };
    Ok(NetworkMode::Own(AttachRequest {
        mode,
        ports: ports.collect(),
        networks: networks(task),
        avoids_mesh: false,
    }))
}

/// A port that leads to the task, as the network of this node knows it.
pub(super) fn host_port(port: PortConfig) -> HostPort {
    HostPort {
        protocol: port.protocol,
        target: port.target,
        published: port.published,
        address: port.host_ip,
        last: 0,
    }
}

/// The addresses that the managers gave the task, in the order of its networks.
pub(super) fn networks(task: &Task) -> Vec<NetworkAttachment> {
    let attachments = task.networks.iter().filter_map(|attachment| {
        let address = attachment.addresses.iter().find_map(|address| match address {
            IpNetwork::V4(address) => Some(address.ip()),
            IpNetwork::V6(_) => None,
        })?;
        Some(NetworkAttachment { network: attachment.network.to_string(), address })
    });
    attachments.collect()
}

/// The published ports of a task with the port numbers that were chosen. Empty without a network.
pub(crate) fn bound(task: &Task, attached: Option<&Attached>) -> Vec<PortConfig> {
    let mut ports = ports(task);
    let Some(attached) = attached else { return ports };
    if attached.gateway.is_none() {
        return Vec::new();
    }
    if ports.len() == attached.ports.len() {
        for (port, bound) in ports.iter_mut().zip(&attached.ports) {
            port.published = bound.published;
        }
        return ports;
    }
    let is_fixed = |bound: &&HostPort| {
        let same =
            |it: &PortConfig| (it.protocol, it.published) == (bound.protocol, bound.published);
        ports.iter().any(same)
    };
    // In the order of the spec.
    let chosen: Vec<u16> =
        attached.ports.iter().filter(|it| !is_fixed(it)).map(|it| it.published).collect();
    for (port, chosen) in ports.iter_mut().filter(|it| it.published == 0).zip(chosen) {
        port.published = chosen;
    }
    ports
}

/// True if the task publishes ports on its node with fixed numbers.
pub(super) fn has_fixed_ports(task: &Task) -> bool {
    ports(task).iter().any(|port| port.published != 0)
}

/// The ports of a task that are published on its node.
fn ports(task: &Task) -> Vec<PortConfig> {
    let ports = task.template.endpoint.ports.iter();
    ports.filter(|port| port.mode == PublishMode::Host).cloned().collect()
}

/// The grace period of a container; the default of services if the container has none.
pub(crate) fn grace(labels: &BTreeMap<String, String>) -> Duration {
    let millis = labels.get(GRACE).and_then(|millis| millis.parse().ok());
    let millis = millis.filter(|millis| *millis != 0);
    millis.map_or(swarm_types::defaults::STOP_GRACE_PERIOD, Duration::from_millis)
}

/// For a sidecar's container: the id of its primary, and -1 if it stops before that one or 1 if after it.
pub(crate) fn stop_position(labels: &BTreeMap<String, String>) -> Option<(&str, i32)> {
    let before = labels.get(STOPS_BEFORE).map(|primary| (primary.as_str(), -1));
    before.or_else(|| Some((labels.get(STOPS_AFTER)?.as_str(), 1)))
}

pub(super) fn wrong(field: &'static str, why: &dyn ToString) -> ExecError {
    ExecError::Spec { field, why: why.to_string() }
}

fn refuse_unsupported(task: &Task) -> Result<(), ExecError> {
    let mut spec = ServiceSpec { task: task.spec().clone(), ..ServiceSpec::default() };
    spec.task.log_driver = spec.task.log_driver.take().map(with_file_size);
    let ours = |field: &str| {
        field.starts_with("TaskTemplate.") && !OF_MANAGERS.iter().any(|of| field.starts_with(of))
    };
    match UNSUPPORTED.iter().find(|feature| ours(feature.field) && (feature.present)(&spec)) {
        Some(feature) => Err(ExecError::Unsupported { field: feature.field }),
        None => Ok(()),
    }
}

/// A host name for the container. On the host's network it gets one only if the spec has one.
fn hostname(
    task: &Task,
    spec: &ContainerSpec,
    fill: &Placeholders,
) -> Result<Option<String>, ExecError> {
    if !spec.hostname.is_empty() {
        return fill.fill("Hostname", &spec.hostname).map(Some);
    }
    // Programs look up their own container in Docker's API by its host name.
    Ok((place(task)? != NetworkMode::Host).then(|| task.default_hostname()))
}

fn labels(task: &Task, spec: &ContainerSpec) -> BTreeMap<String, String> {
    let mut labels = spec.labels.clone();
    labels.insert(GRACE.to_owned(), spec.grace_period().as_millis().max(1).to_string());
    labels.retain(|key, _| key != STOPS_BEFORE && key != STOPS_AFTER);
    let order = if task.outlives_primary { STOPS_AFTER } else { STOPS_BEFORE };
    labels.extend(task.primary.map(|primary| (order.to_owned(), primary.to_string())));
    let Some(service) = task.service() else { return labels };
    let node = task.node.map(|node| node.to_string()).unwrap_or_default();
    let system = [
        ("com.docker.swarm.task", String::new()),
        (swarm_types::spec::TASK_ID_LABEL, task.id.to_string()),
        ("com.docker.swarm.task.name", task.name()),
        ("com.docker.swarm.node.id", node),
        (swarm_types::spec::SERVICE_ID_LABEL, service.to_string()),
        ("com.docker.swarm.service.name", task.template.service_annotations.name.clone()),
    ];
    labels.extend(system.map(|(key, value)| (key.to_owned(), value)));
    labels
}

/// The limits of a task, as the runtime wants them.
pub(crate) fn resources(task: &TaskSpec) -> Resources {
    let limits = &task.resources.limits;
    let bound = |limit: i64| u64::try_from(limit).unwrap_or(0);
    Resources {
        nano_cpus: bound(limits.nano_cpus),
        memory_bytes: bound(limits.memory_bytes),
        swap_bytes: task.resources.swap_bytes.map(|swap| match swap {
            -1 => -1,
            swap => limits.memory_bytes.saturating_add(swap),
        }),
        // -1 means the kernel's default, which `None` gives too.
        swappiness: task.resources.memory_swappiness.and_then(|value| u64::try_from(value).ok()),
        pids: bound(limits.pids),
        ..Resources::default()
    }
}

/// Docker starts a container with `max-file` alone. It keeps that many files of the default size here.
fn with_file_size(mut driver: Driver) -> Driver {
    if matches!(driver.name.as_str(), "" | "json-file") && driver.options.contains_key("max-file") {
        let size = driver.options.entry("max-size".to_owned());
        size.or_insert_with(|| LogFiles::DEFAULT.max_bytes.to_string());
    }
    driver
}

/// Where the output goes, and the log server that gets it as well.
fn log_of(task: &TaskSpec) -> Result<(Log, Option<Driver>), ExecError> {
    let driver = with_file_size(task.log_driver.clone().unwrap_or_default());
    let files =
        |files: LogFiles| Log::Files { max_bytes: files.max_bytes, max_files: files.max_files };
    match log::driver(&driver) {
        Some(LogDriver::Files(bounds)) => Ok((files(bounds), None)),
        Some(LogDriver::Server(_)) => Ok((files(LogFiles::DEFAULT), Some(driver))),
        Some(LogDriver::None) => Ok((Log::None, None)),
        None => Err(ExecError::Unsupported { field: "TaskTemplate.LogDriver" }),
    }
}

#[cfg(test)]
mod tests;
