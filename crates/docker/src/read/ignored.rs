//! Settings of a container that have no effect here. As in Docker, the container is still created.

use serde_json::Value;

/// Fields of `POST /containers/create` in Docker's API 1.47.
const CONFIG: &str = "ArgsEscaped AttachStderr AttachStdin AttachStdout Cmd Domainname Entrypoint Env \
    ExposedPorts Healthcheck HostConfig Hostname Image Labels MacAddress NetworkDisabled NetworkingConfig \
    OnBuild OpenStdin Shell StdinOnce StopSignal StopTimeout Tty User Volumes WorkingDir";
/// Those of its `HostConfig`.
const HOST_CONFIG: &str = "Annotations AutoRemove Binds BlkioDeviceReadBps BlkioDeviceReadIOps \
    BlkioDeviceWriteBps BlkioDeviceWriteIOps BlkioWeight BlkioWeightDevice CapAdd CapDrop Cgroup CgroupParent \
    CgroupnsMode ConsoleSize ContainerIDFile CpuCount CpuPercent CpuPeriod CpuQuota CpuRealtimePeriod \
    CpuRealtimeRuntime CpuShares CpusetCpus CpusetMems DeviceCgroupRules DeviceRequests Devices Dns DnsOptions \
    DnsSearch ExtraHosts GroupAdd IOMaximumBandwidth IOMaximumIOps Init IpcMode Isolation KernelMemory \
    KernelMemoryTCP Links LogConfig MaskedPaths Memory MemoryReservation MemorySwap MemorySwappiness Mounts \
    NanoCpus NetworkMode OomKillDisable OomScoreAdj PidMode PidsLimit PortBindings Privileged PublishAllPorts \
    ReadonlyPaths ReadonlyRootfs RestartPolicy Runtime SecurityOpt ShmSize StorageOpt Sysctls Tmpfs UTSMode \
    Ulimits UsernsMode VolumeDriver VolumesFrom";

/// One sentence for the user about each field that has no effect.
pub(crate) fn warnings(body: &Value) -> Vec<String> {
    let host = &body["HostConfig"];
    let mut warnings = unknown(body, "", CONFIG);
    warnings.extend(unknown(host, "HostConfig.", HOST_CONFIG));
    // buildx always asks for one.
    if host["CgroupParent"].as_str().is_some_and(|parent| !parent.is_empty()) {
        let text = "CgroupParent is ignored: all containers of Swarm are in one cgroup";
        warnings.push(text.to_owned());
    }
    warnings
}

fn unknown(object: &Value, path: &str, known: &str) -> Vec<String> {
    let is_known = |key: &str| known.split_whitespace().any(|it| it.eq_ignore_ascii_case(key));
    let keys = object.as_object().into_iter().flat_map(|fields| fields.keys());
    let unknown = keys.filter(|key| !is_known(key));
    unknown.map(|key| format!("{path}{key} is ignored: no such field, check its name")).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::plain::REFUSED;
    use super::*;

    #[test]
    fn fields_without_effect_are_named() {
        let found = warnings(&json!({
            "image": "web", "Imgae": "x", "HostConfig": { "Memroy": 1, "Memory": 1, "CgroupParent": "/x" },
        }));

        assert_eq!(found.len(), 3, "{found:?}");
        for (text, field) in found.iter().zip(["Imgae", "HostConfig.Memroy", "CgroupParent"]) {
            assert!(text.starts_with(&format!("{field} is ignored: ")), "{text}");
        }
        assert!(REFUSED.iter().all(|field| HOST_CONFIG.split(' ').any(|it| it == *field)));
    }
}
