//! `HostConfig` of a container, with the defaults that Docker fills in.

use swarm_proto::field;
use swarm_proto::v1::cgroup_settings::DeviceValue;
use swarm_proto::v1::host_options::Paths;
use swarm_types::defaults::{MASKED_PATHS, READ_ONLY_PATHS, SHM_SIZE_BYTES};
use swarm_types::{TaskId, cdi};

use super::Instance;
use super::words::RESTART_MODES;
use crate::schema::{
    DeviceMapping, DeviceRequest, HostConfig, LogConfig, RestartPolicy, ThrottleDevice, Ulimit,
    WeightDevice,
};

/// Docker's command line sends empty options with `--gpus`, and none with `--device`.
fn device_request(request: cdi::DeviceRequest) -> DeviceRequest {
    let names = |all: &String| all.split_terminator(',').map(str::to_owned).collect();
    DeviceRequest {
        options: (request.driver != cdi::DRIVER).then(std::collections::BTreeMap::new),
        capabilities: request.capabilities.iter().map(names).collect(),
        driver: request.driver,
        count: request.count,
        device_ids: request.ids,
    }
}

impl Instance<'_> {
    /// `cgroupns_mode` is the host's default.
    pub fn host_config(&self, cgroupns_mode: &str) -> HostConfig {
        let Self { settings, notation, .. } = self;
        let log = self.local.task.spec().log_driver.clone().unwrap_or_default();
        let size = notation.console_size.unwrap_or_default();
        let mode = RESTART_MODES.into_iter().find(|(_, mode)| *mode == settings.restart());
        let mut host = HostConfig {
            isolation: notation.isolation.clone(),
            volume_driver: notation.volume_driver.clone(),
            container_id_file: notation.id_file.clone(),
            log_config: LogConfig {
                driver: or(&log.name, swarm_types::log::DEFAULT_DRIVER),
                config: log.options,
            },
            network_mode: self.network_mode(),
            port_bindings: self.port_bindings(),
            restart_policy: RestartPolicy {
                name: mode.map(|(name, _)| name.to_owned()).unwrap_or_default(),
                maximum_retry_count: settings.most_restarts,
            },
            auto_remove: settings.auto_remove,
            volumes_from: settings.volumes_from.clone(),
            console_size: vec![size.rows, size.columns],
            dns: self.spec.dns.nameservers.clone(),
            dns_options: self.spec.dns.options.clone(),
            dns_search: self.spec.dns.search.clone(),
            extra_hosts: extra_hosts(&self.spec.hosts),
            links: self.bridge_links(),
            cgroupns_mode: or(&self.options.cgroupns, cgroupns_mode),
            publish_all_ports: settings.publish_all,
            ..self.isolation()
        };
        self.add_mounts(&mut host);
        host
    }

    /// Namespaces, privileges and limits.
    fn isolation(&self) -> HostConfig {
        let spec = self.spec.clone();
        let options = &self.options;
        let paths = |own: &Option<Paths>, default: &[&str]| match own {
            Some(own) => Some(own.paths.clone()),
            None => (!spec.privileged).then(|| default.iter().map(ToString::to_string).collect()),
        };
        let devices = spec.devices.into_iter().map(|it| DeviceMapping {
            path_on_host: it.source,
            path_in_container: it.target,
            cgroup_permissions: it.permissions,
        });
        let mut security_opt = self.notation.security_options.clone();
        let is_unconfined = spec.privileged || spec.pid == "host" || spec.ipc == "host";
        if is_unconfined && !security_opt.iter().any(|it| it.starts_with("label")) {
            security_opt.push("label=disable".to_owned());
        }
        HostConfig {
            cap_add: spec.capability_add,
            cap_drop: spec.capability_drop,
            group_add: spec.groups,
            ipc_mode: shared_mode(&options.ipc_of)
                .or_else(|| self.joined_mode(&spec.ipc))
                .unwrap_or_else(|| or(&spec.ipc, "private")),
            oom_score_adj: spec.oom_score_adj,
            pid_mode: shared_mode(&options.pid_of)
                .or_else(|| self.joined_mode(&spec.pid))
                .unwrap_or(spec.pid),
            privileged: spec.privileged,
            readonly_rootfs: spec.read_only,
            security_opt,
            uts_mode: options.uts.clone(),
            userns_mode: spec.userns_mode,
            shm_size: if spec.shm_size_bytes == 0 { SHM_SIZE_BYTES } else { spec.shm_size_bytes },
            sysctls: spec.sysctls,
            runtime: or(&options.runtime, "runc"),
            devices: devices.collect(),
            device_requests: spec.device_requests.into_iter().map(device_request).collect(),
            device_cgroup_rules: options.device_rules.clone(),
            annotations: options.annotations.clone(),
            ulimits: spec
                .ulimits
                .into_iter()
                .map(|it| Ulimit { name: it.name, hard: it.hard, soft: it.soft })
                .collect(),
            masked_paths: paths(&options.masked_paths, &MASKED_PATHS),
            readonly_paths: paths(&options.read_only_paths, &READ_ONLY_PATHS),
            init: spec.init,
            ..self.limits()
        }
    }

    fn limits(&self) -> HostConfig {
        let resources = &self.local.task.spec().resources;
        let cgroup = self.options.cgroup.clone().unwrap_or_default();
        let rates = |all: Vec<DeviceValue>| {
            all.into_iter().map(|it| ThrottleDevice { path: it.path, rate: it.value }).collect()
        };
        let weight = |it: DeviceValue| WeightDevice {
            path: it.path,
            weight: it.value.try_into().unwrap_or_default(),
        };
        HostConfig {
            cpu_shares: cgroup.cpu_shares,
            memory: resources.limits.memory_bytes,
            nano_cpus: resources.limits.nano_cpus,
            blkio_weight: cgroup.io_weight.try_into().unwrap_or_default(),
            blkio_weight_device: cgroup.device_io_weights.into_iter().map(weight).collect(),
            blkio_device_read_bps: rates(cgroup.read_bytes_per_s),
            blkio_device_write_bps: rates(cgroup.write_bytes_per_s),
            blkio_device_read_iops: rates(cgroup.reads_per_s),
            blkio_device_write_iops: rates(cgroup.writes_per_s),
            cpu_period: cgroup.cpu_period_us,
            cpu_quota: cgroup.cpu_quota_us,
            cpuset_cpus: cgroup.cpuset_cpus,
            cpuset_mems: cgroup.cpuset_mems,
            memory_reservation: resources.reservations.memory_bytes,
            memory_swap: resources.memory_and_swap(),
            memory_swappiness: resources.memory_swappiness,
            oom_kill_disable: cgroup.oom_kill_disable,
            pids_limit: Some(resources.limits.pids).filter(|pids| *pids > 0),
            ..HostConfig::default()
        }
    }
}

/// The mode of a namespace that belongs to the container `owner`; `None` if that is empty.
fn shared_mode(owner: &[u8]) -> Option<String> {
    field::id(owner, "container").ok().map(|id: TaskId| format!("container:{}", id.to_hex()))
}

fn or(own: &str, default: &str) -> String {
    if own.is_empty() { default } else { own }.to_owned()
}

/// `IP NAME...` in a spec is `NAME:IP` for each name in a container.
fn extra_hosts(lines: &[String]) -> Vec<String> {
    let of = |line: &String| {
        let mut words = line.split_whitespace();
        let address = words.next().unwrap_or_default().to_owned();
        words.map(|name| format!("{name}:{address}")).collect::<Vec<_>>()
    };
    lines.iter().flat_map(of).collect()
}
