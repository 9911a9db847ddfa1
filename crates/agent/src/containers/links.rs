//! Docker's `--link`: an alias for another container, visible only to the linking container.
//!
//! On `bridge` a link is a line in `/etc/hosts` and a set of environment variables. On other networks
//! it is an alias that the resolver knows for this container.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use swarm_proto::v1::ContainerSettings;
use swarm_types::TaskId;
use swarm_types::text::grammar::port_key;

use super::ContainerError;
use super::connect::BRIDGE;
use super::owner::Owner;
use super::peers::{self, Peer, Peers};

/// A link on `bridge` to a container that exists.
pub(super) struct Linked {
    alias: String,
    id: TaskId,
    pub(super) peer: Peer,
}

/// The container and the alias in `CONTAINER[:ALIAS]`.
pub(super) fn split(link: &str) -> (&str, &str) {
    link.split_once(':').unwrap_or((link, link))
}

/// Ties each link on `bridge` to its container, which may get another name later.
pub(super) fn record_ids(request: &mut ContainerSettings, all: &Peers) {
    let links = request.networks.iter().filter(|it| it.network == BRIDGE).flat_map(|it| &it.links);
    let entry = |name: &str| Some((name.to_owned(), peers::find(all, name)?.0.to_hex()));
    let ids = links.filter_map(|link| entry(split(link).0)).collect();
    request.options.get_or_insert_default().linked_ids = ids;
}

impl Owner {
    pub(super) fn bridge_links(&self) -> &[String] {
        let mut networks = self.record.settings.iter().flat_map(|request| &request.networks);
        networks.find(|it| it.network == BRIDGE).map_or(&[], |it| &it.links)
    }

    /// Removes a link on `bridge`. A running process keeps the variables of that link.
    pub(super) async fn unlink(&mut self, alias: &str) -> Result<(), ContainerError> {
        if self.bridge_links().iter().all(|link| split(link).1 != alias) {
            return Err(ContainerError::Missing(format!("{}/{alias}", self.task.name())));
        }
        let mut networks = self.networks();
        for bridge in networks.iter_mut().filter(|it| it.network == BRIDGE) {
            bridge.links.retain(|link| split(link).1 != alias);
        }
        self.set_networks(networks, Vec::new()).await
    }

    /// The links on `bridge`, without those to containers that were removed.
    pub(super) fn linked(&self) -> Vec<Linked> {
        let all = self.parts.peers.borrow();
        let options = self.record.settings.as_ref().and_then(|it| it.options.as_ref());
        let linked = self.bridge_links().iter().filter_map(|link| {
            let (container, alias) = split(link);
            let (id, peer) = match options.and_then(|it| it.linked_ids.get(container)) {
                Some(recorded) => all.iter().find(|(id, _)| id.to_hex() == *recorded)?,
                None => peers::find(&all, container)?,
            };
            Some(Linked { alias: alias.to_owned(), id: *id, peer: peer.clone() })
        });
        linked.collect()
    }

    /// Lines of `/etc/hosts` for the linked containers that run.
    pub(super) fn hosts_of_links(&self) -> Vec<String> {
        let line = |Linked { alias, id, peer }: Linked| {
            let hostname = peer.template.spec.container().map(|spec| spec.hostname.clone());
            let hostname = hostname.filter(|it| !it.is_empty()).unwrap_or_else(|| id.short_hex());
            let name = if peer.name() == alias { "" } else { peer.name() };
            let line = format!("{}\t{alias} {hostname} {name}", peer.on_bridge?);
            Some(line.trim_end().to_owned())
        };
        self.linked().into_iter().filter_map(line).collect()
    }

    /// The links on other networks: names of containers by alias, in lower case.
    pub(super) fn aliases_of_links(&self) -> BTreeMap<String, String> {
        let all = self.parts.peers.borrow();
        let networks = self.record.settings.iter().flat_map(|request| &request.networks);
        let links = networks.filter(|it| it.network != BRIDGE).flat_map(|it| &it.links);
        let entry = |link: &String| {
            let (container, alias) = split(link);
            // The resolver knows no full ids.
            let by_id = all.iter().find(|(id, _)| id.to_hex() == container);
            let name = by_id.map_or(container, |(_, peer)| peer.name());
            (alias.to_lowercase(), name.to_lowercase())
        };
        links.map(entry).collect()
    }

    /// Gives the container the variables of its links on `bridge`, before it starts.
    pub(super) async fn set_env_of_links(&self) -> Result<(), ContainerError> {
        let linked = self.linked();
        let runtime = &self.parts.executor.runtime;
        let mut pairs = Vec::new();
        for Linked { alias, peer, .. } in linked.iter().filter(|it| it.peer.pid != 0) {
            let Some((address, spec)) = peer.on_bridge.zip(peer.template.spec.container()) else {
                continue;
            };
            let exposed = peer.exposed_ports.iter().filter_map(|key| port_key(key).ok());
            let exposed = exposed.map(|(port, protocol)| (port, protocol.as_str()));
            let published = peer.template.endpoint.ports.iter();
            let ports = exposed.chain(published.map(|it| (it.target, it.protocol.as_str())));
            let env = spec.env.iter().filter_map(|pair| pair.split_once('='));
            let path = format!("/{}/{alias}", self.task.name());
            pairs.extend(variables(alias, &path, address, &ports.collect(), &env.collect()));
        }
        Ok(runtime.set_added_env(self.id().as_str(), pairs).await?)
    }

    /// Refuses a start while a linked container has no address on `bridge`. The texts are Docker's.
    pub(super) fn check_links(&self) -> Result<(), ContainerError> {
        let own = self.task.name();
        let mut linked = self.linked().into_iter();
        if let Some(Linked { alias, peer, .. }) =
            linked.find(|it| it.peer.pid == 0 || it.peer.on_bridge.is_none())
        {
            let name = peer.name();
            let why = match peer.pid {
                0 => format!("Cannot link to a non running container: /{name} AS /{own}/{alias}"),
                _ => {
                    format!("Cannot link to /{name}, as it does not belong to the default network")
                }
            };
            return Err(ContainerError::State(why));
        }
        Ok(())
    }
}

/// The variables that Docker sets for a link to a container with these ports and this environment.
fn variables(
    alias: &str,
    path: &str,
    address: Ipv4Addr,
    ports: &BTreeSet<(u16, &str)>,
    env: &BTreeMap<&str, &str>,
) -> Vec<String> {
    let prefix = alias.to_uppercase().replace('-', "_");
    let url = |(port, protocol): (u16, &str)| format!("{protocol}://{address}:{port}");
    let mut pairs = Vec::from_iter(ports.first().map(|it| format!("{prefix}_PORT={}", url(*it))));
    for &(port, protocol) in ports {
        let key = format!("{prefix}_PORT_{port}_{}", protocol.to_uppercase());
        pairs.extend([
            format!("{key}={}", url((port, protocol))),
            format!("{key}_ADDR={address}"),
            format!("{key}_PORT={port}"),
            format!("{key}_PROTO={protocol}"),
        ]);
        let has = |port: &u16| ports.contains(&(*port, protocol));
        let is_first = !port.checked_sub(1).is_some_and(|before| has(&before));
        let last = is_first.then(|| (port..=u16::MAX).take_while(has).last()).flatten();
        // Three ports in a row are a range.
        if let Some(last) = last.filter(|last| last - port >= 2) {
            pairs.extend([
                format!("{key}_START={}", url((port, protocol))),
                format!("{key}_PORT_START={port}"),
                format!("{key}_END={}", url((last, protocol))),
                format!("{key}_PORT_END={last}"),
            ]);
        }
    }
    pairs.push(format!("{prefix}_NAME={path}"));
    let env = env.iter().filter(|(key, _)| !matches!(**key, "HOME" | "PATH"));
    pairs.extend(env.map(|(key, value)| format!("{prefix}_ENV_{key}={value}")));
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: Ipv4Addr = Ipv4Addr::new(172, 17, 0, 2);

    #[test]
    fn link_passes_on_ports_and_environment_without_home_and_path() {
        let env = BTreeMap::from([("HOME", "/root"), ("PATH", "/bin"), ("USER", "app")]);

        let pairs = variables("my-db", "/web/my-db", ADDRESS, &[(53, "udp")].into(), &env);

        let expected = [
            "MY_DB_PORT=udp://172.17.0.2:53",
            "MY_DB_PORT_53_UDP=udp://172.17.0.2:53",
            "MY_DB_PORT_53_UDP_ADDR=172.17.0.2",
            "MY_DB_PORT_53_UDP_PORT=53",
            "MY_DB_PORT_53_UDP_PROTO=udp",
            "MY_DB_NAME=/web/my-db",
            "MY_DB_ENV_USER=app",
        ];
        assert_eq!(pairs, expected);
    }

    #[test]
    fn three_ports_of_one_protocol_in_a_row_are_a_range() {
        let mut ports = BTreeSet::from([80, 81, 65533, 65534, 65535].map(|port| (port, "tcp")));
        ports.insert((82, "udp"));

        let mut pairs = variables("db", "/web/db", ADDRESS, &ports, &BTreeMap::new());

        pairs.retain(|it| it.contains("_PORT_END="));
        assert_eq!(pairs, ["DB_PORT_65533_TCP_PORT_END=65535"]);
    }
}
