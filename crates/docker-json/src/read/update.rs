//! The body of `POST /containers/{id}/update`.

use serde_json::Value;
use swarm_proto::v1::change_container_request::Update;
use swarm_types::text::grammar::InvalidValue;

use super::ReadError;
use super::plain_limits::{cgroup, refuse_unsupported, resources, restart};
use crate::schema::{HostConfig, decode};

/// The change of a container that has the settings `host`. A zero in the body keeps the present value.
pub fn update(body: &Value, mut host: HostConfig) -> Result<Update, ReadError> {
    let change: HostConfig = decode(body)?;
    refuse_unsupported(&change)?;
    refuse_fixed(&change)?;
    if change.memory_swap == 0 && (1..change.memory).contains(&host.memory_swap) {
        let why = "Memory limit should be smaller than already set memoryswap limit, update the memoryswap at \
                   the same time";
        return Err(InvalidValue::from(why).into());
    }
    replace(&mut host.blkio_weight, change.blkio_weight);
    replace(&mut host.cpu_period, change.cpu_period);
    replace(&mut host.cpu_quota, change.cpu_quota);
    replace(&mut host.cpu_shares, change.cpu_shares);
    replace(&mut host.cpuset_cpus, change.cpuset_cpus);
    replace(&mut host.cpuset_mems, change.cpuset_mems);
    replace(&mut host.memory, change.memory);
    replace(&mut host.memory_reservation, change.memory_reservation);
    replace(&mut host.memory_swap, change.memory_swap);
    replace(&mut host.nano_cpus, change.nano_cpus);
    replace(&mut host.pids_limit, change.pids_limit);
    replace(&mut host.restart_policy, change.restart_policy);
    let (restart, most_restarts) = restart(&host.restart_policy)?;
    Ok(Update {
        resources: Some((&resources(&host)).into()),
        restart: restart.into(),
        most_restarts,
        cgroup: Some(cgroup(&host)),
    })
}

fn replace<T: Default + PartialEq>(present: &mut T, given: T) {
    if given != T::default() {
        *present = given;
    }
}

/// Refuses the limits that only a new container can get. Docker ignores them in silence.
fn refuse_fixed(change: &HostConfig) -> Result<(), ReadError> {
    let fixed = [
        (!change.blkio_device_read_bps.is_empty(), "BlkioDeviceReadBps"),
        (!change.blkio_device_read_iops.is_empty(), "BlkioDeviceReadIOps"),
        (!change.blkio_device_write_bps.is_empty(), "BlkioDeviceWriteBps"),
        (!change.blkio_device_write_iops.is_empty(), "BlkioDeviceWriteIOps"),
        (!change.blkio_weight_device.is_empty(), "BlkioWeightDevice"),
        (!change.cgroup_parent.is_empty(), "CgroupParent"),
        (!change.device_cgroup_rules.is_empty(), "DeviceCgroupRules"),
        (!change.device_requests.is_empty(), "DeviceRequests"),
        (!change.devices.is_empty(), "Devices"),
        (change.memory_swappiness.is_some_and(|it| it > 0), "MemorySwappiness"),
        (change.oom_kill_disable, "OomKillDisable"),
        (!change.ulimits.is_empty(), "Ulimits"),
    ];
    match fixed.into_iter().find(|(is_asked, _)| *is_asked) {
        Some((_, key)) => Err(ReadError::Unsupported {
            field: key.to_owned(),
            hint: " (create the container again)",
        }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_proto::v1::RestartMode;

    use super::*;

    #[test]
    fn only_given_limits_change() {
        let present =
            json!({ "Memory": 100, "CpuShares": 9, "RestartPolicy": { "Name": "always" } });
        // As the command line sends it.
        let body = json!({
            "CpuShares": 0, "Memory": 0, "NanoCpus": 2_000_000_000_i64, "PidsLimit": 7, "Devices": null,
            "RestartPolicy": { "Name": "", "MaximumRetryCount": 0 },
        });

        let update = update(&body, decode(&present).unwrap()).unwrap();

        let limits = update.resources.clone().unwrap().limits.unwrap();
        assert_eq!((limits.memory_bytes, limits.nano_cpus, limits.pids), (100, 2_000_000_000, 7));
        assert_eq!((update.restart(), update.cgroup.unwrap().cpu_shares), (RestartMode::Always, 9));
    }

    #[test]
    fn fixed_limit_is_refused_by_name() {
        let body = json!({ "Ulimits": [{ "Name": "core" }] });
        let refused = update(&body, HostConfig::default()).unwrap_err().to_string();
        assert!(refused.contains("Ulimits"), "{refused}");
    }
}
