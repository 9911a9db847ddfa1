//! The limits and the restart policy of a container, when it is created and when it is updated.

use swarm_proto::v1::cgroup_settings::DeviceValue;
use swarm_proto::v1::{CgroupSettings, RestartMode};
use swarm_types::spec::task::{Limits, Reservations, Resources};
use swarm_types::text::grammar::{self, InvalidValue};

use super::ReadError;
use crate::schema::{HostConfig, RestartPolicy, ThrottleDevice};
use crate::view::json::words::RESTART_MODES;

/// Refuses the fields that Docker has and Swarm does not, if they ask for something.
pub(super) fn refuse_unsupported(host: &HostConfig) -> Result<(), ReadError> {
    const WINDOWS: &str = " (only Windows has it)";
    let mut device_options = host.device_requests.iter().filter_map(|it| it.options.as_ref());
    let has_device_options = device_options.any(|options| !options.is_empty());
    let unsupported = [
        (!host.cgroup.is_empty(), "Cgroup", ""),
        (host.cpu_count != 0, "CpuCount", WINDOWS),
        (host.cpu_percent != 0, "CpuPercent", WINDOWS),
        (host.cpu_realtime_period != 0, "CpuRealtimePeriod", " (leave out --cpu-rt-period)"),
        (host.cpu_realtime_runtime != 0, "CpuRealtimeRuntime", " (leave out --cpu-rt-runtime)"),
        (has_device_options, "DeviceRequests.Options", " (CDI devices have no options)"),
        (host.io_maximum_bandwidth != 0, "IOMaximumBandwidth", WINDOWS),
        (host.io_maximum_iops != 0, "IOMaximumIOps", WINDOWS),
        (!matches!(host.isolation.as_str(), "" | "default"), "Isolation", WINDOWS),
        (host.kernel_memory != 0, "KernelMemory", " (leave out --kernel-memory)"),
        (host.kernel_memory_tcp != 0, "KernelMemoryTCP", ""),
        (!host.storage_opt.is_empty(), "StorageOpt", " (leave out --storage-opt)"),
    ];
    match unsupported.into_iter().find(|(is_asked, ..)| *is_asked) {
        Some((_, key, hint)) => {
            Err(ReadError::Unsupported { field: format!("HostConfig.{key}"), hint })
        }
        None => Ok(()),
    }
}

/// The restart policy, and how often it may restart the container in a row.
pub(super) fn restart(policy: &RestartPolicy) -> Result<(RestartMode, u32), ReadError> {
    let name = if policy.name.is_empty() { "no" } else { &policy.name };
    let mode = grammar::word(name, &RESTART_MODES).map_err(|_| {
        InvalidValue::from(format!(
            "invalid restart policy: unknown policy '{name}'; use one of 'no', 'always', 'on-failure', or \
             'unless-stopped'"
        ))
    })?;
    Ok((mode, policy.maximum_retry_count))
}

pub(super) fn resources(host: &HostConfig) -> Resources {
    let pids = host.pids_limit.unwrap_or_default().max(0);
    let mut resources = Resources {
        limits: Limits { nano_cpus: host.nano_cpus, memory_bytes: host.memory, pids },
        reservations: Reservations {
            memory_bytes: host.memory_reservation,
            ..Reservations::default()
        },
        swap_bytes: None,
        memory_swappiness: host.memory_swappiness.filter(|it| *it != -1),
    };
    resources.set_memory_and_swap(host.memory_swap);
    resources
}

pub(super) fn cgroup(host: &HostConfig) -> CgroupSettings {
    let rates = |all: &[ThrottleDevice]| {
        all.iter().map(|it| DeviceValue { path: it.path.clone(), value: it.rate }).collect()
    };
    let weights = host.blkio_weight_device.iter();
    CgroupSettings {
        cpu_shares: host.cpu_shares,
        cpu_quota_us: host.cpu_quota,
        cpu_period_us: host.cpu_period,
        cpuset_cpus: host.cpuset_cpus.clone(),
        cpuset_mems: host.cpuset_mems.clone(),
        io_weight: host.blkio_weight.into(),
        device_io_weights: weights
            .map(|it| DeviceValue { path: it.path.clone(), value: it.weight.into() })
            .collect(),
        read_bytes_per_s: rates(&host.blkio_device_read_bps),
        write_bytes_per_s: rates(&host.blkio_device_write_bps),
        reads_per_s: rates(&host.blkio_device_read_iops),
        writes_per_s: rates(&host.blkio_device_write_iops),
        oom_kill_disable: host.oom_kill_disable,
    }
}
