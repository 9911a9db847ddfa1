//! Translates the settings that only containers without a service have. Pure.

use swarm_proto::v1::cgroup_settings::DeviceValue;
use swarm_proto::v1::{self, ContainerSettings};
use swarm_runtime::{CgroupSettings, ContainerConfig, Error};
use swarm_types::cdi::NVIDIA_RUNTIME;
use swarm_types::spec::task::TaskSpec;
use swarm_types::{Task, TaskId};

use super::ExecError;
use super::config::HOST;
use super::errors::read;

/// Names of the runtimes that mean runc.
pub(crate) const RUNC: [&str; 4] = ["", "runc", "io.containerd.runc.v2", NVIDIA_RUNTIME];

/// Adds the settings that exist only in the container's request to the configuration of `task`.
pub(super) fn apply(config: &mut ContainerConfig, task: &Task, request: &ContainerSettings) {
    let options = request.options.clone().unwrap_or_default();
    config.image.clone_from(&request.image_id);
    // The spec has the image's command already, so the runtime must not add an entry point.
    config.command.append(&mut config.args);
    config.cgroup = cgroup(task.spec(), request);
    if let Some(peer) = &mut config.ipc_peer {
        // A container has the host access of those that it joins.
        let joins = !options.pid_of.is_empty() || !request.network_of.is_empty();
        peer.has_host_access |= joins || !host_access(&options).is_empty();
    }
    if options.uts == HOST {
        config.hostname = None;
        config.sysctls.remove("kernel.domainname");
    }
    config.own_cgroup_namespace =
        Some(options.cgroupns).filter(|it| !it.is_empty()).map(|it| it != HOST);
    let other = |id, name| swarm_proto::field::id(id, name).ok().map(|id: TaskId| id.to_string());
    config.pid_of = other(&options.pid_of[..], "pid_of");
    config.ipc_of = other(&options.ipc_of[..], "ipc_of");
    if options.runtime == NVIDIA_RUNTIME {
        super::devices::apply_nvidia_runtime(config);
    }
    config.shim = Some(options.runtime).filter(|name| !RUNC.contains(&name.as_str()));
    config.masked_paths = options.masked_paths.map(|it| it.paths);
    config.read_only_paths = options.read_only_paths.map(|it| it.paths);
    config.required_volumes = options.inherited_volumes;
    config.device_rules = options.device_rules;
    config.annotations = options.annotations;
}

/// The options that give a container host access, by their names in a compose file.
pub(crate) fn host_access(options: &v1::HostOptions) -> Vec<String> {
    #[rustfmt::skip]
    let v1::HostOptions {
        uts, cgroupns, runtime, masked_paths, read_only_paths, device_rules, annotations,
        cgroup: _, pid_of: _, ipc_of: _, linked_ids: _, inherited_volumes: _,
    } = options;
    let options = [
        ("uts host", uts == HOST),
        ("cgroup host", cgroupns == HOST),
        ("runtime nvidia", runtime == NVIDIA_RUNTIME),
        ("security_opt systempaths", masked_paths.is_some() || read_only_paths.is_some()),
        ("device_cgroup_rules", !device_rules.is_empty()),
        // Runtimes and their hooks take settings from annotations.
        ("annotations", !annotations.is_empty()),
    ];
    options.into_iter().filter(|(_, is_set)| *is_set).map(|(it, _)| it.to_owned()).collect()
}

/// The settings of a container's cgroup, as the runtime wants them.
pub(crate) fn cgroup(spec: &TaskSpec, request: &ContainerSettings) -> CgroupSettings {
    let it: v1::CgroupSettings =
        request.options.as_ref().and_then(|it| it.cgroup.clone()).unwrap_or_default();
    let devices = |all: Vec<DeviceValue>| {
        let one =
            |it: DeviceValue| swarm_runtime::DeviceValue { path: it.path.into(), value: it.value };
        all.into_iter().map(one).collect()
    };
    CgroupSettings {
        cpu_shares: it.cpu_shares.try_into().unwrap_or_default(),
        cpu_quota_us: it.cpu_quota_us,
        cpu_period_us: it.cpu_period_us.try_into().unwrap_or_default(),
        cpuset_cpus: it.cpuset_cpus,
        cpuset_mems: it.cpuset_mems,
        memory_reservation_bytes: spec.resources.reservations.memory_bytes,
        oom_kill_disable: it.oom_kill_disable,
        io_weight: it.io_weight.try_into().unwrap_or_default(),
        device_io_weights: devices(it.device_io_weights),
        read_bytes_per_s: devices(it.read_bytes_per_s),
        write_bytes_per_s: devices(it.write_bytes_per_s),
        reads_per_s: devices(it.reads_per_s),
        writes_per_s: devices(it.writes_per_s),
    }
}

/// An error of the runtime. A setting that it refuses is named as in Docker, or by the option of `docker run`.
pub(crate) fn refusal(verb: &'static str, error: Error) -> ExecError {
    let Error::BadConfig { field, why } = error else { return read(verb, error) };
    let field = match field {
        "resources.swap_bytes" => "--memory-swap",
        "resources.swappiness" => "--memory-swappiness",
        "capability_add" => "invalid CapAdd",
        "capability_drop" => "invalid CapDrop",
        "devices" => "--device",
        "device_requests" => "cannot add devices",
        "sysctls" => "--sysctl",
        "ulimits" => "--ulimit",
        other => other,
    };
    ExecError::Spec { field, why }
}
