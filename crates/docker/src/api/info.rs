//! `/info`

use std::fs;

use axum::extract::Extension;
use swarm_client::{Consistency, LocalState};
use swarm_types::{NodeId, Timestamp};

use super::{Api, Shared};
use crate::host::{self, HostInfo};
use crate::http::path::{ENGINE, Version};
use crate::http::reply::{self, Outcome};
use crate::schema::info::{
    Commit, Containerd, Firewall, Index, Info, Namespaces, Peer, Plugins, RegistryConfig, Runtime,
    Swarm,
};
use crate::view::json;

pub(crate) async fn info(Extension(api): Shared, version: Version) -> Outcome {
    let (node, images, (running, paused, stopped)) =
        tokio::join!(api.client.info(), api.client.images(), containers(&api));
    let node = node?;
    let installation = api.node.installation();
    let commit =
        |id: &str| Commit { id: id.to_owned(), expected: (version.0 < 49).then(|| id.to_owned()) };
    let containerd = Containerd {
        address: installation.containerd.display().to_string(),
        namespaces: Namespaces { containers: installation.namespace, plugins: String::new() },
    };
    reply::json(&Info {
        id: host::engine_id(&installation.state_dir),
        containers: running + paused + stopped,
        containers_running: running,
        containers_paused: paused,
        containers_stopped: stopped,
        // Show the rest also when containerd does not answer.
        images: super::images::list::distinct(&images.unwrap_or_default()).len(),
        docker_root_dir: installation.state_dir.display().to_string(),
        cdi_spec_dirs: installation
            .cdi_spec_dirs
            .iter()
            .map(|it| it.display().to_string())
            .collect(),
        swarm: swarm(&api, &node).await,
        containerd_commit: commit(&node.containerd_version),
        runc_commit: commit(""),
        init_commit: commit(""),
        containerd: (version.0 >= 46).then_some(containerd),
        ..of_host(version)
    })
}

/// [`engine`], and the facts of the host.
fn of_host(version: Version) -> Info {
    let host = HostInfo::read();
    let exists = |file: &str| fs::exists(format!("/sys/fs/cgroup/{file}")).unwrap_or_default();
    let is_unified = exists("cgroup.controllers");
    let bridges_call = |tables: &str| {
        let setting = fs::read_to_string(format!("/proc/sys/net/bridge/bridge-nf-call-{tables}"));
        (version.0 < 50).then_some(setting.is_ok_and(|it| it.trim() == "1"))
    };
    let apparmor = host::has_apparmor_profile().then_some("name=apparmor");
    Info {
        kernel_memory_tcp: version.0 < 52 && exists("memory/memory.kmem.tcp.limit_in_bytes"),
        bridge_nf_iptables: bridges_call("iptables"),
        bridge_nf_ip6tables: bridges_call("ip6tables"),
        n_fd: fs::read_dir("/proc/self/fd").map_or(0, Iterator::count),
        oom_kill_disable: !is_unified,
        system_time: Timestamp::now().into(),
        cgroup_version: if is_unified { "2" } else { "1" },
        architecture: host.architecture(),
        kernel_version: host.kernel,
        operating_system: host.system,
        os_version: host.system_version,
        ncpu: host.processors,
        mem_total: host.memory_bytes,
        name: host.name,
        http_proxy: without_login(&proxy_variable("HTTP_PROXY")),
        https_proxy: without_login(&proxy_variable("HTTPS_PROXY")),
        no_proxy: proxy_variable("NO_PROXY"),
        security_options: apparmor.into_iter().chain(["name=seccomp,profile=builtin"]).collect(),
        ..engine(version)
    }
}

/// A variable of the daemon that the HTTP client for registries reads, in upper or lower case.
fn proxy_variable(name: &str) -> String {
    std::env::var(name).or_else(|_| std::env::var(name.to_lowercase())).unwrap_or_default()
}

/// Hides user and password in the URL of a proxy, as Docker does.
fn without_login(url: &str) -> String {
    let Some((login, host)) = url.rsplit_once('@') else { return url.to_owned() };
    let scheme = login.find("://").map_or("", |end| &login[..end + 3]);
    format!("{scheme}xxxxx:xxxxx@{host}")
}

/// What is the same on every host that the daemon supports.
fn engine(version: Version) -> Info {
    Info {
        driver: "overlayfs",
        driver_status: vec![vec!["driver-type", "io.containerd.snapshotter.v1"]],
        plugins: Plugins {
            volume: vec!["local"],
            network: vec!["bridge", "host", "macvlan", "null", "overlay"],
            authorization: (),
            log: swarm_types::log::drivers(),
        },
        memory_limit: true,
        swap_limit: true,
        cpu_cfs_period: true,
        cpu_cfs_quota: true,
        cpu_shares: true,
        cpu_set: true,
        pids_limit: true,
        ipv4_forwarding: true,
        logging_driver: swarm_types::log::DEFAULT_DRIVER,
        cgroup_driver: "cgroupfs",
        os_type: "linux",
        index_server_address: "https://index.docker.io/v1/",
        registry_config: registries(version),
        server_version: ENGINE,
        runtimes: [("runc", Runtime { path: "runc" })].into(),
        default_runtime: "runc",
        live_restore_enabled: true,
        // The name of the init in a container.
        init_binary: "docker-init",
        firewall_backend: (version.0 >= 49).then_some(Firewall { driver: "nftables" }),
        ..Info::default()
    }
}

/// How the daemon treats registries that have no settings of their own.
fn registries(version: Version) -> RegistryConfig {
    let hub = Index { name: "docker.io", mirrors: Vec::new(), secure: true, official: true };
    let ipv6 = (version.0 >= 47).then_some("::1/128");
    let until_48 = (version.0 < 49).then_some(());
    RegistryConfig {
        nondistributable_cidrs: until_48,
        nondistributable_hostnames: until_48,
        insecure_registry_cidrs: ipv6.into_iter().chain(["127.0.0.0/8"]).collect(),
        index_configs: [(hub.name, hub)].into(),
        mirrors: (),
    }
}

/// Containers of this node that run, that are paused, and all others.
async fn containers(api: &Api) -> (usize, usize, usize) {
    let tasks = super::containers::own(&api.client).await.unwrap_or_default();
    let count = |state| tasks.iter().filter(|it| json::container_state(it) == state).count();
    let running = count("running");
    let paused = count("paused");
    (running, paused, tasks.len() - running - paused)
}

async fn swarm(api: &Api, info: &swarm_client::Info) -> Swarm {
    let mut swarm = Swarm {
        node_id: info.node.map(|id| id.to_string()).unwrap_or_default(),
        node_addr: info.host(),
        local_node_state: info.state.to_string(),
        control_available: info.is_manager && info.state == LocalState::Active,
        error: info.error.clone(),
        ..Swarm::default()
    };
    if info.is_manager && info.state != LocalState::Locked {
        let settings = api.client.cluster_as(Consistency::Stale);
        // A manager that was just promoted does not have them yet.
        if let Ok((managers, settings)) = tokio::try_join!(api.client.managers(), settings) {
            let peer = |(node, addr): (&NodeId, &String)| Peer {
                node_id: node.to_string(),
                addr: addr.clone(),
            };
            swarm.remote_managers = managers.addrs.iter().map(peer).collect();
            swarm.nodes = info.nodes;
            swarm.managers = info.managers;
            swarm.cluster = json::cluster(&settings, None);
        }
    }
    if swarm.remote_managers.is_empty() {
        let peer = |addr: &String| Peer { node_id: String::new(), addr: addr.clone() };
        swarm.remote_managers = info.manager_addresses.iter().map(peer).collect();
    }
    swarm
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::encode;

    #[test]
    fn fields_come_and_go_with_the_version() {
        let has = |version, path| encode(&of_host(Version(version))).pointer(path).is_some();

        for path in ["/BridgeNfIp6tables", "/RegistryConfig/AllowNondistributableArtifactsCIDRs"] {
            assert!(has(45, path) && !has(52, path), "{path}");
        }
        assert!(!has(45, "/FirewallBackend") && has(52, "/FirewallBackend"));
        assert!(has(52, "/NFd") && has(52, "/NEventsListener") && !has(52, "/KernelMemoryTCP"));
    }
}
