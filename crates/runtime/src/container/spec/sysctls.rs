//! Kernel parameters that are scoped to the container's own namespaces.

use std::collections::HashMap;

use super::{HostFeatures, bad};
use crate::Error;
use crate::container::{ContainerConfig, Network};

/// Sysctls that belong to an IPC namespace.
const IPC: [&str; 8] = [
    "kernel.msgmax",
    "kernel.msgmnb",
    "kernel.msgmni",
    "kernel.sem",
    "kernel.shmall",
    "kernel.shmmax",
    "kernel.shmmni",
    "kernel.shm_rmid_forced",
];

/// As in Docker, any user may bind low ports and send pings if the container has its own network namespace.
pub(super) fn sysctls(
    config: &ContainerConfig,
    host: &HostFeatures,
) -> Result<HashMap<String, String>, Error> {
    let opened = match config.network {
        Network::Host => &[][..],
        Network::Netns(_) => &host.open_sysctls,
    };
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    let mut sysctls: HashMap<String, String> = opened.iter().map(owned).collect();
    for (given, value) in &config.sysctls {
        let name = dotted(given);
        check(&name, config)?;
        sysctls.insert(name, value.clone());
    }
    Ok(sysctls)
}

/// Whether the container configures its IPC namespace.
pub(in crate::container) fn has_ipc_sysctl(config: &ContainerConfig) -> bool {
    config.sysctls.keys().any(|name| is_of_ipc(&dotted(name)))
}

fn is_of_ipc(name: &str) -> bool {
    IPC.contains(&name) || name.starts_with("fs.mqueue.")
}

fn check(name: &str, config: &ContainerConfig) -> Result<(), Error> {
    let refuse = |why: &str| Err(bad("sysctls", format!("{name}: {why}")));
    // Some runtimes treat a slash as a dot. Refuse empty components, so that a name cannot contain `..`.
    if name.split(['.', '/']).any(str::is_empty) {
        return refuse("is not a valid name");
    }
    if is_of_ipc(name) {
        return if config.host_ipc {
            refuse("would change the host's shared memory, which the container shares")
        } else {
            Ok(())
        };
    }
    if name.starts_with("net.") {
        return match config.network {
            Network::Host => refuse("would change the host's network, which the container shares"),
            Network::Netns(_) => Ok(()),
        };
    }
    match name {
        "kernel.domainname" if config.hostname.is_some() => Ok(()),
        "kernel.domainname" | "kernel.hostname" => refuse("set the host name instead"),
        _ => refuse("is not namespaced: it would change the whole host"),
    }
}

/// Converts a name to dotted form. As in sysctl(8), the first dot or slash determines the separator.
fn dotted(name: &str) -> String {
    match name.find(['.', '/']).map(|at| name.as_bytes()[at]) {
        Some(b'/') => name
            .chars()
            .map(|c| match c {
                '/' => '.',
                '.' => '/',
                other => other,
            })
            .collect(),
        _ => name.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(name: &str, network: Network) -> Result<HashMap<String, String>, String> {
        let sysctls = [(name.to_owned(), "1".to_owned())].into();
        let config = ContainerConfig { sysctls, network, ..ContainerConfig::default() };
        let open_sysctls = vec![("net.ipv4.ip_unprivileged_port_start", "0")];
        let host = HostFeatures { open_sysctls, ..HostFeatures::default() };
        super::sysctls(&config, &host).map_err(|refused| refused.to_string())
    }

    #[test]
    fn only_namespaced_sysctls_can_be_set() {
        let own = || Network::Netns("/run/netns/x".into());
        for name in ["kernel.shmmax", "fs.mqueue.msg_max", "fs/mqueue/msg_max"] {
            assert!(found(name, Network::Host).is_ok(), "{name}");
        }
        for name in ["kernel.panic", "vm.swappiness", "fs.file-max", "kernel.hostname", "net"] {
            assert!(found(name, own()).unwrap_err().contains(name), "{name}");
        }
        for name in ["net.ipv4.//.//.kernel.panic", "net/../kernel/panic", "net.", "fs.mqueue."] {
            assert!(found(name, own()).unwrap_err().contains("not a valid name"), "{name}");
        }
        assert!(found("net/ipv4/conf/eth0.1/forwarding", own()).is_ok());
        assert!(found("net.core.somaxconn", Network::Host).unwrap_err().contains("host's network"));
        assert!(found("net.core.somaxconn", own()).is_ok());
    }

    #[test]
    fn low_ports_are_open_by_default_in_own_netns() {
        let own = || Network::Netns("/run/netns/x".into());
        let port = "net.ipv4.ip_unprivileged_port_start";
        assert_eq!(found("net.core.somaxconn", own()).unwrap()[port], "0");
        assert_eq!(found("net/ipv4/ip_unprivileged_port_start", own()).unwrap()[port], "1");
        assert!(!found("kernel.shmmax", Network::Host).unwrap().contains_key(port));
    }
}
