//! `/info`

use axum::extract::State;
use serde_json::{Value, json as object};
use swarm_client::{Consistency, Info, LocalState};
use swarm_types::{NodeId, Timestamp};

use super::{Api, Shared};
use crate::host::HostInfo;
use crate::http::path::{ENGINE, Version};
use crate::http::reply::{self, Outcome};
use crate::view::json;

pub(crate) async fn info(State(api): Shared, version: Version) -> Outcome {
    let (info, images, containers) =
        tokio::join!(api.client.info(), api.client.images(), containers(&api));
    let (info, (running, paused, stopped)) = (info?, containers);
    // Show the rest also when containerd does not answer.
    let images = super::images::list::distinct(&images.unwrap_or_default()).len();
    let mut body = object!({
        "ID": info.node.map(|id| id.to_string()).unwrap_or_default(),
        "Containers": running + paused + stopped,
        "ContainersRunning": running,
        "ContainersPaused": paused,
        "ContainersStopped": stopped,
        "Images": images,
        "SystemTime": json::time(Timestamp::now()),
        "ServerVersion": ENGINE,
        "ContainerdCommit": { "ID": info.containerd_version },
        "RuncCommit": { "ID": "" },
        "InitCommit": { "ID": "" },
        "Swarm": swarm(&api, &info).await,
        "Warnings": Value::Null,
    });
    if version.0 >= 49 {
        body["FirewallBackend"] = object!({ "Driver": "nftables" });
    }
    for part in [host(&HostInfo::read()), engine(), kernel()] {
        if let (Some(body), Value::Object(part)) = (body.as_object_mut(), part) {
            body.extend(part);
        }
    }
    reply::json(&body)
}

fn host(host: &HostInfo) -> Value {
    object!({
        "Name": host.name,
        "KernelVersion": host.kernel,
        "OperatingSystem": host.system,
        "OSVersion": host.system_version,
        "OSType": "linux",
        "Architecture": host.architecture(),
        "NCPU": host.processors,
        "MemTotal": host.memory_bytes,
        "CgroupVersion": cgroup_version(),
        "HttpProxy": "",
        "HttpsProxy": "",
        "NoProxy": "",
    })
}

fn engine() -> Value {
    object!({
        "Driver": "overlayfs",
        "DriverStatus": [["driver-type", "io.containerd.snapshotter.v1"]],
        "Plugins": {
            "Volume": ["local"],
            "Network": ["bridge", "host", "null", "overlay"],
            "Authorization": Value::Null,
            "Log": ["gelf", "journald", "json-file", "local", "none", "syslog"],
        },
        "LoggingDriver": "json-file",
        "CgroupDriver": "cgroupfs",
        "IndexServerAddress": "https://index.docker.io/v1/",
        "RegistryConfig": { "InsecureRegistryCIDRs": [], "IndexConfigs": {}, "Mirrors": [] },
        "GenericResources": Value::Null,
        "DockerRootDir": "",
        "Labels": [],
        "ExperimentalBuild": false,
        "Runtimes": { "runc": { "path": "runc" } },
        "DefaultRuntime": "runc",
        "LiveRestoreEnabled": true,
        "Isolation": "",
        "InitBinary": "",
        "SecurityOptions": security_options(),
    })
}

fn security_options() -> Vec<&'static str> {
    let apparmor = crate::host::has_apparmor_profile().then_some("name=apparmor");
    apparmor.into_iter().chain(["name=seccomp,profile=builtin"]).collect()
}

/// Features of every kernel that the daemon supports.
fn kernel() -> Value {
    object!({
        "MemoryLimit": true,
        "SwapLimit": true,
        "CpuCfsPeriod": true,
        "CpuCfsQuota": true,
        "CPUShares": true,
        "CPUSet": true,
        "PidsLimit": true,
        "IPv4Forwarding": true,
        "Debug": false,
        "NFd": 0,
        "OomKillDisable": false,
        "NGoroutines": 0,
        "NEventsListener": 0,
    })
}

/// Containers of this node that run, that are paused, and all others.
async fn containers(api: &Api) -> (usize, usize, usize) {
    let tasks = super::containers::own(&api.client).await.unwrap_or_default();
    let count = |state| tasks.iter().filter(|it| json::container_state(it) == state).count();
    let (running, paused) = (count("running"), count("paused"));
    (running, paused, tasks.len() - running - paused)
}

fn cgroup_version() -> &'static str {
    let unified = std::path::Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    if unified { "2" } else { "1" }
}

/// Docker's `Swarm` section.
async fn swarm(api: &Api, info: &Info) -> Value {
    let mut remote = Vec::new();
    let mut cluster = Value::Null;
    if info.is_manager && info.state != LocalState::Locked {
        let settings = api.client.cluster_as(Consistency::Stale);
        // A manager that was just promoted does not have them yet.
        if let Ok((managers, settings)) = tokio::try_join!(api.client.managers(), settings) {
            let one = |(node, addr): (&NodeId, &String)| object!({ "NodeID": node.as_str(), "Addr": addr });
            remote = managers.addrs.iter().map(one).collect();
            cluster = json::cluster(&settings, None);
        }
    }
    if remote.is_empty() {
        let one = |addr: &String| object!({ "NodeID": "", "Addr": addr });
        remote = info.manager_addresses.iter().map(one).collect();
    }
    let mut swarm = object!({
        "NodeID": info.node.map(|id| id.to_string()).unwrap_or_default(),
        "NodeAddr": info.host(),
        "LocalNodeState": info.state.to_string(),
        "ControlAvailable": info.is_manager && info.state == LocalState::Active,
        "Error": info.error,
        "RemoteManagers": if remote.is_empty() { Value::Null } else { remote.into() },
    });
    if !cluster.is_null() {
        swarm["Nodes"] = info.nodes.into();
        swarm["Managers"] = info.managers.into();
        swarm["Cluster"] = cluster;
    }
    swarm
}
