//! Sysctls of the whole host that Swarm changes. A file keeps their earlier values for `purge`.

use std::io;
use std::path::Path;

use tracing::info;

use crate::error::NetError;
use crate::lease::file;
use crate::{diff, mesh, private, sysctl};

/// The file in the state directory. Each line has the name of a setting and its earlier value.
const FILE: &str = "settings";

/// Settings that other bridges, such as Docker's, need too.
const FORWARDING: [&str; 2] = [diff::FORWARD, mesh::ipv6::FORWARD];

/// [`diff::BRIDGE_RULES`] for IPv6.
const BRIDGE_RULES_IPV6: &str = "net/bridge/bridge-nf-call-ip6tables";

/// Sizes of tables that all namespaces of a host share. When one is full, new connections fail.
/// Larger values on the host stay.
const TABLE_SIZES: [(&str, u32); 5] = [
    // A closed connection counts for two minutes, and a host with 1 GB has room for only 8,192. These
    // are the kernel's defaults for more than 4 GB.
    ("net/netfilter/nf_conntrack_buckets", 262_144),
    ("net/netfilter/nf_conntrack_max", 262_144),
    // Each task stores the hardware address of every task that it talks to.
    ("net/ipv4/neigh/default/gc_thresh3", 65_536),
    ("net/ipv4/neigh/default/gc_thresh2", 32_768),
    ("net/ipv4/neigh/default/gc_thresh1", 8192),
];

/// Saves the settings that the gateway bridge changes. Call it before the bridge is created.
pub(crate) fn remember(state: &Path) -> Result<(), NetError> {
    for (name, wanted) in diff::HOST_SETTINGS {
        if let Some(found) = sysctl::read(name).filter(|found| found != wanted) {
            save(state, name, &found)?;
        }
    }
    Ok(())
}

/// Makes this host forward IPv6 packets.
pub(crate) fn forward_ipv6(state: &Path) -> Result<(), NetError> {
    // It follows the setting for IPv4, which stays on for the bridges of other programs.
    let [ipv4, ipv6] = [diff::BRIDGE_RULES, BRIDGE_RULES_IPV6].map(sysctl::read);
    if (ipv4.as_deref(), ipv6.as_deref()) == (Some("0"), Some("1")) {
        save(state, BRIDGE_RULES_IPV6, "1")?;
        let written = sysctl::write(BRIDGE_RULES_IPV6, "0");
        written.map_err(|source| NetError::kernel(BRIDGE_RULES_IPV6, source))?;
    }
    if sysctl::read(mesh::ipv6::FORWARD).as_deref() != Some("0") {
        return Ok(());
    }
    save(state, mesh::ipv6::FORWARD, "0")?;
    mesh::ipv6::forward().map_err(|source| NetError::kernel("forward IPv6", source))
}

/// Raises [`TABLE_SIZES`]. Only the host's first network namespace may change them.
pub(crate) fn enlarge_tables(state: &Path) -> Result<(), NetError> {
    for (name, wanted) in TABLE_SIZES {
        let found = sysctl::read(name).and_then(|value| value.parse::<u32>().ok());
        let Some(found) = found.filter(|found| *found < wanted) else { continue };
        match sysctl::write(name, &wanted.to_string()) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                info!(
                    name,
                    found, wanted, "this network namespace may not raise a limit of the host"
                );
            }
            Err(source) => return Err(NetError::kernel(format!("raise {name}"), source)),
            Ok(()) => save(state, name, &found.to_string())?,
        }
    }
    Ok(())
}

/// Gives the settings their earlier values. Forwarding stays on if the host has other bridges.
pub(crate) fn restore(state: &Path, has_other_bridges: bool) -> Result<(), NetError> {
    let is_ours = |name: &str| {
        (FORWARDING.contains(&name) && !has_other_bridges)
            || [diff::BRIDGE_RULES, BRIDGE_RULES_IPV6].contains(&name)
            || TABLE_SIZES.iter().any(|(table, _)| *table == name)
    };
    let saved = file::read(&state.join(FILE))?.unwrap_or_default();
    for (name, value) in entries(&saved) {
        if is_ours(name) && sysctl::read(name).as_deref() != Some(value) {
            sysctl::write(name, value).map_err(|source| NetError::kernel(name, source))?;
        }
    }
    Ok(())
}

/// Adds the earlier value of a setting to the file, unless the file has one.
fn save(state: &Path, name: &str, value: &str) -> Result<(), NetError> {
    let path = state.join(FILE);
    let saved = file::read(&path)?.unwrap_or_default();
    if entries(&saved).any(|(saved, _)| saved == name) {
        return Ok(());
    }
    private::write(&path, format!("{saved}{name} {value}\n").as_bytes())
}

fn entries(saved: &str) -> impl Iterator<Item = (&str, &str)> {
    saved.lines().filter_map(|line| line.split_once(' '))
}
