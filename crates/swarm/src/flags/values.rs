//! Adds and removes list entries in a spec, as Docker's `service update` does.

use std::collections::{BTreeMap, BTreeSet};

use swarm_types::spec::container::Ulimit;
use swarm_types::spec::mount::Mount;
use swarm_types::spec::service::{PortConfig, Protocol, PublishMode};
use swarm_types::spec::task::{GenericResource, NetworkAttachmentConfig, NetworkTarget};

use super::{grammar, network};
use crate::view::json::words;

/// Removes labels by key, then adds or replaces.
pub(super) fn labels(
    labels: &mut BTreeMap<String, String>,
    add: &[(String, String)],
    rm: &[String],
) {
    labels.retain(|key, _| !rm.contains(key));
    labels.extend(add.iter().cloned());
}

/// Returns the name of a variable.
pub(super) fn env_key(variable: &str) -> &str {
    variable.split_once('=').map_or(variable, |(key, _)| key)
}

/// Removes variables by name, then adds the new ones at the end. A new variable replaces an old one
/// of the same name.
pub(super) fn env(env: &mut Vec<String>, add: Vec<String>, rm: &[String]) {
    env.retain(|variable| !rm.iter().any(|key| key == env_key(variable)));
    env.extend(add);
    *env = last_of_each(std::mem::take(env), |variable| env_key(variable).to_owned());
}

/// Keeps the last of several items with the same key, at its position.
pub(super) fn last_of_each<T>(items: Vec<T>, key: impl Fn(&T) -> String) -> Vec<T> {
    let mut seen = BTreeSet::new();
    let mut unique: Vec<T> =
        items.into_iter().rev().filter(|item| seen.insert(key(item))).collect();
    unique.reverse();
    unique
}

/// Adds, then removes entries. Sorts the list if there were any changes.
pub(super) fn sorted(list: &mut Vec<String>, add: &[String], rm: &[String]) {
    if add.is_empty() && rm.is_empty() {
        return;
    }
    let all: BTreeSet<String> = list.drain(..).chain(add.iter().cloned()).collect();
    list.extend(all.into_iter().filter(|item| !rm.contains(item)));
}

/// Adds and removes mounts. Each target has one mount. Sorts them by source, then by target.
pub(super) fn mounts(mounts: &mut Vec<Mount>, add: Vec<Mount>, rm: &[String]) {
    if add.is_empty() && rm.is_empty() {
        return;
    }
    mounts.extend(add);
    *mounts = last_of_each(std::mem::take(mounts), |mount| mount.target.clone());
    mounts.retain(|mount| !rm.contains(&mount.target));
    mounts.sort_by(|a, b| (&a.source, &a.target).cmp(&(&b.source, &b.target)));
}

/// Removes ports by target, protocol and mode, then adds. Drops duplicates.
pub(super) fn ports<'a>(
    ports: &mut Vec<PortConfig>,
    add: impl Iterator<Item = &'a PortConfig>,
    rm: &[PortConfig],
) {
    let before = ports.len();
    ports.retain(|port| !rm.iter().any(|removed| place(removed) == place(port)));
    let mut changed = ports.len() != before;
    for port in add {
        if !ports.contains(port) {
            ports.push(port.clone());
            changed = true;
        }
    }
    if changed {
        ports.sort_by_key(|port| {
            format!("{}:{}/{}/{:?}", port.published, port.target, port.protocol.as_str(), port.mode)
        });
    }
}

/// Returns what identifies a port for its removal.
pub(super) const fn place(port: &PortConfig) -> (u16, Protocol, PublishMode) {
    (port.target, port.protocol, port.mode)
}

/// Adds resources, or replaces those of the same kind.
pub(super) fn generic(
    resources: &mut Vec<GenericResource>,
    add: &[GenericResource],
    rm: &[String],
) -> anyhow::Result<()> {
    for kind in rm {
        let before = resources.len();
        resources.retain(|resource| resource.kind() != kind);
        anyhow::ensure!(resources.len() != before, "no generic resource {kind:?} to remove");
    }
    for resource in distinct(add.to_vec())? {
        resources.retain(|it| it.kind() != resource.kind());
        resources.push(resource);
    }
    Ok(())
}

/// Several resources of one kind would form a set of names, which services cannot request.
pub(super) fn distinct(resources: Vec<GenericResource>) -> anyhow::Result<Vec<GenericResource>> {
    let mut seen = BTreeSet::new();
    for resource in &resources {
        let kind = resource.kind();
        anyhow::ensure!(seen.insert(kind), "generic resource {kind:?} is given twice");
    }
    Ok(resources)
}

/// Adds and removes networks, and sorts them by target. Fails if a network to add is already there,
/// or if it cannot be combined with another one. An empty list means `bridge`. Adding an overlay
/// network replaces `bridge`.
pub(super) fn networks(
    networks: &mut Vec<NetworkAttachmentConfig>,
    add: &[String],
    rm: &[String],
) -> anyhow::Result<()> {
    let mut on_bridge = networks.is_empty();
    for name in rm {
        let removed = network("--network-rm", name)?;
        networks.retain(|it| Some(it.target) != removed.as_ref().map(|network| network.target));
        on_bridge &= removed.is_some();
    }
    for name in add {
        let added = network("--network-add", name)?;
        let there = match &added {
            Some(added) => networks.iter().any(|it| it.target == added.target),
            None => on_bridge,
        };
        anyhow::ensure!(!there, "service is already attached to network {name}");
        let other = if on_bridge {
            (!is_of_cluster(added.as_ref())).then(|| "bridge".to_owned())
        } else {
            alone(networks, added.as_ref())
        };
        if let Some(other) = other {
            anyhow::bail!(
                "--network-add {name}: the service is attached to network {other}, and the two \
                 cannot be combined; pass --network-rm {other} too"
            );
        }
        on_bridge = added.is_none();
        networks.extend(added);
    }
    anyhow::ensure!(
        on_bridge || !networks.is_empty() || !rm.iter().any(|name| name == "bridge"),
        "--network-rm bridge: a service is on bridge when it names no other network; \
         pass --network-add host or none too"
    );
    networks.sort_by_key(|network| network.target);
    Ok(())
}

/// Returns a network that cannot be combined with the new one.
fn alone(
    networks: &[NetworkAttachmentConfig],
    added: Option<&NetworkAttachmentConfig>,
) -> Option<String> {
    let other = networks.iter().find(|it| !is_of_cluster(added) || !is_of_cluster(Some(it)));
    other.map(|it| words::network(it.target))
}

/// Returns false for `host`, `none` and `bridge`. `None` stands for `bridge`.
fn is_of_cluster(network: Option<&NetworkAttachmentConfig>) -> bool {
    network.is_some_and(|it| matches!(it.target, NetworkTarget::Network(_)))
}

/// Removes a host name from all lines, or `NAME:IP` from the line of that address. Removes lines
/// that have no names left.
pub(super) fn hosts(hosts: &mut Vec<String>, add: Vec<String>, rm: &[String]) {
    let mut lines = Vec::<String>::new();
    for line in hosts.drain(..) {
        let mut words = line.split_whitespace();
        let Some(address) = words.next() else { continue };
        let removed = |name: &&str| rm.iter().any(|it| takes_host(it, address, name));
        let names: Vec<&str> = words.filter(|name| !removed(name)).collect();
        if !names.is_empty() {
            lines.push(format!("{address} {}", names.join(" ")));
        }
    }
    lines.extend(add);
    let mut seen = BTreeSet::new();
    hosts.extend(lines.into_iter().filter(|line| seen.insert(line.clone())));
}

/// Whether removing `NAME` or `NAME:IP` affects that name in the line of that address.
pub(super) fn takes_host(removed: &str, address: &str, name: &str) -> bool {
    match removed.split_once([':', '=']) {
        Some((host, at)) => host == name && at.trim_matches(['[', ']']) == address,
        None => removed == name,
    }
}

/// Adds limits, or replaces those of the same name. Sorts them by name.
pub(super) fn ulimits(limits: &mut Vec<Ulimit>, add: Vec<Ulimit>, rm: &[String]) {
    if add.is_empty() && rm.is_empty() {
        return;
    }
    limits.retain(|limit| !rm.contains(&limit.name));
    limits.extend(add);
    *limits = last_of_each(std::mem::take(limits), |limit| limit.name.clone());
    limits.sort_by(|a, b| a.name.cmp(&b.name));
}

/// Adds and drops capabilities. Adding a dropped capability only cancels the drop, and the other
/// way round. `RESET` clears the list first.
pub(super) fn capabilities(
    added: &mut Vec<String>,
    dropped: &mut Vec<String>,
    add: &[String],
    drop: &[String],
) {
    if add.is_empty() && drop.is_empty() {
        return;
    }
    let mut add = grammar::caps(add);
    let mut drop = grammar::caps(drop);
    let mut adds = grammar::caps(added.iter());
    let mut drops = grammar::caps(dropped.iter());
    if add.remove("RESET") {
        adds.clear();
    }
    if drop.remove("RESET") {
        drops.clear();
    }
    for name in drop.difference(&add) {
        if !adds.remove(name) {
            drops.insert(name.clone());
        }
    }
    for name in add {
        if !drops.remove(&name) {
            adds.insert(name);
        }
    }
    (*added, *dropped) = effective(adds.iter(), drops.iter());
}

/// Returns the sorted lists. `ALL` replaces all other entries. A capability in both lists is added.
pub(super) fn effective<'a>(
    add: impl Iterator<Item = &'a String>,
    drop: impl Iterator<Item = &'a String>,
) -> (Vec<String>, Vec<String>) {
    let collapsed = |mut names: BTreeSet<String>| {
        names.remove("RESET");
        if names.contains("ALL") { BTreeSet::from(["ALL".to_owned()]) } else { names }
    };
    let add = collapsed(grammar::caps(add));
    let drop = collapsed(grammar::caps(drop));
    let drop = drop.difference(&add).cloned().collect();
    (add.into_iter().collect(), drop)
}
