//! Tells the cluster at which address users reach a host, where the node cannot know it.
//!
//! A node reports a public address that one of its interfaces has. Behind NAT it has none, and only the
//! destination of ssh shows the address.

use std::net::{IpAddr, SocketAddr};
use std::process::Stdio;
use std::time::Duration;

use futures::future::try_join_all;
use swarm_client::{Client, Consistency};
use swarm_types::address::{is_public, is_routable};
use swarm_types::spec::node::NodeSpec;
use tokio::net::lookup_host;
use tokio::process::Command;
use tokio::time::timeout;

use super::host::Member;
use super::ssh::Session;
use crate::cmd::edits;
use crate::remote::managers::first_open;

/// How long ssh may take to print its settings, and DNS to resolve a name.
const DEADLINE: Duration = Duration::from_secs(10);

/// Where ssh connects for a host.
pub(super) struct Destination {
    /// The name or address that an alias stands for.
    pub(super) name: String,
    /// The host's address as this machine sees it; `None` if the login doesn't show it.
    pub(super) address: Option<IpAddr>,
}

impl Destination {
    pub(super) async fn of(session: &Session) -> Self {
        let mut ssh = Command::new("ssh");
        ssh.arg("-G").args(session.url.login_arguments()).stdin(Stdio::null()).kill_on_drop(true);
        let printed = match timeout(DEADLINE, ssh.output()).await {
            Ok(Ok(output)) => String::from_utf8_lossy(&output.stdout).into_owned(),
            _ => String::new(),
        };
        let settings = Settings::parse(&printed);
        let name = settings.hostname.unwrap_or(session.url.name()).to_owned();
        let resolved: Vec<IpAddr> = match timeout(DEADLINE, lookup_host((name.as_str(), 0))).await {
            Ok(Ok(found)) => found.map(|it| it.ip()).collect(),
            _ => Vec::new(),
        };
        Self { address: settings.host_address(&resolved, session.server_port), name }
    }
}

/// The output of `ssh -G`.
#[derive(Default)]
struct Settings<'a> {
    hostname: Option<&'a str>,
    port: Option<u16>,
    has_jump_host: bool,
}

impl<'a> Settings<'a> {
    fn parse(text: &'a str) -> Self {
        let mut settings = Self::default();
        for (key, value) in text.lines().filter_map(|line| line.split_once(' ')) {
            match key {
                "hostname" => settings.hostname = Some(value),
                "port" => settings.port = value.parse().ok(),
                "proxyjump" | "proxycommand" => settings.has_jump_host |= value != "none",
                _ => {}
            }
        }
        settings
    }

    /// The address among `resolved` that belongs to the host, whose sshd listens on `server_port`.
    fn host_address(&self, resolved: &[IpAddr], server_port: Option<u16>) -> Option<IpAddr> {
        // A gateway that forwards a port keeps its other ports.
        if self.port? != server_port? {
            return None;
        }
        // By default, a node listens only on IPv4.
        let mut candidates = resolved.iter().copied().filter(IpAddr::is_ipv4);
        let address = candidates.next()?;
        let is_ambiguous = candidates.any(|other| other != address);
        let is_usable = if self.has_jump_host { is_public(address) } else { is_routable(address) };
        (is_usable && !is_ambiguous).then_some(address)
    }
}

/// Sets the public address of each member that ssh has reached at a better one than the cluster knows.
pub(super) async fn record(members: &[Member<'_>], client: &Client) -> anyhow::Result<()> {
    try_join_all(members.iter().map(|member| record_one(member, client))).await.map(drop)
}

async fn record_one(member: &Member<'_>, client: &Client) -> anyhow::Result<()> {
    let node = client.node(member.node.as_str(), Consistency::Linearizable).await?.value;
    let seen = Destination::of(&member.host.session).await.address;
    let Some((known, seen)) = node.user_addr().zip(seen).filter(|(known, seen)| known != seen)
    else {
        return Ok(());
    };
    let port = node.description.peer_port;
    let (known, seen) = tokio::join!(Probed::at(known, port), Probed::at(seen, port));
    if seen.replaces(known, node.spec.public_addr) {
        let edit = |spec: &NodeSpec| Ok(NodeSpec { public_addr: Some(seen.ip), ..spec.clone() });
        edits::node(member.node.as_str(), client, edit).await?;
    }
    Ok(())
}

/// An address of a node, and whether this machine reaches the node's port there.
#[derive(Clone, Copy)]
struct Probed {
    ip: IpAddr,
    answers: bool,
}

impl Probed {
    async fn at(ip: IpAddr, port: u16) -> Self {
        let addresses = [SocketAddr::new(ip, port).to_string()];
        Self { ip, answers: first_open(&addresses).await.is_some() }
    }

    /// Whether this destination of ssh is better for all users than the `known` address. `setting` is the
    /// one in the node's spec.
    fn replaces(self, known: Self, setting: Option<IpAddr>) -> bool {
        let is_proven = self.answers && !known.answers;
        if setting.is_some() {
            // The host has a new address. From inside the private network, the old one may only seem dead.
            is_proven && is_public(self.ip)
        } else if is_public(known.ip) {
            // A firewall may close the port of a worker at both addresses.
            is_proven
        } else {
            is_public(self.ip) || !known.answers
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destination_replaces_only_a_worse_address() {
        let probed = |text: &str| {
            let (ip, state) = text.split_once(' ').unwrap();
            Probed { ip: ip.parse().unwrap(), answers: state == "open" }
        };
        for (case, known, is_set, seen, expected) in [
            ("NAT", "10.0.0.2 closed", false, "203.0.113.1 closed", true),
            ("NAT, and a VPN", "10.0.0.2 open", false, "203.0.113.1 open", true),
            ("only a VPN", "10.0.0.2 closed", false, "100.64.0.1 closed", true),
            ("inside", "10.0.0.2 open", false, "192.168.0.2 open", false),
            ("ssh by VPN", "203.0.113.1 open", false, "100.64.0.1 open", false),
            ("closed worker", "203.0.113.1 closed", false, "100.64.0.1 closed", false),
            ("open only by VPN", "203.0.113.1 closed", false, "100.64.0.1 open", true),
            ("new address", "203.0.113.1 closed", true, "203.0.113.2 open", true),
            ("floating address", "203.0.113.1 open", true, "203.0.113.2 open", false),
            ("on a bastion", "203.0.113.1 closed", true, "10.0.0.2 open", false),
        ] {
            let known = probed(known);

            assert_eq!(
                probed(seen).replaces(known, is_set.then_some(known.ip)),
                expected,
                "{case}"
            );
        }
    }

    #[test]
    fn destination_of_ssh_counts_only_if_it_is_the_host() {
        for (printed, resolved, expected) in [
            ("port 22", "203.0.113.1", Some("203.0.113.1")),
            ("port 22", "2001:db8::1 203.0.113.1 203.0.113.1", Some("203.0.113.1")),
            ("port 22", "100.64.0.1", Some("100.64.0.1")),
            ("port 22\nproxyjump gate", "203.0.113.1", Some("203.0.113.1")),
            ("port 22\nproxyjump gate", "10.0.0.2", None),
            ("port 22\nproxycommand nc -x gate %h %p", "10.0.0.2", None),
            ("port 2201", "203.0.113.1", None),
            ("port 22", "203.0.113.1 203.0.113.2", None),
            ("port 22", "127.0.0.1", None),
            ("", "203.0.113.1", None),
        ] {
            let addresses = Vec::from_iter(resolved.split(' ').map(|it| it.parse().unwrap()));

            let found = Settings::parse(printed).host_address(&addresses, Some(22));

            assert_eq!(found.map(|it| it.to_string()).as_deref(), expected, "{printed} {resolved}");
        }
    }
}
