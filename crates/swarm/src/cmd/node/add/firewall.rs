//! The commands that open firewalls between nodes. The user runs them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use swarm_types::defaults::{DATA_PATH_PORT, ESP_PORT};
use swarm_types::spec::network::encrypted_port;

/// Default port for overlay networks.
pub(super) const DATA_PORT: u32 = DATA_PATH_PORT as u32;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Firewall {
    Ufw,
    Firewalld,
    Nftables,
    Iptables,
}

/// A node, or a host that is to be one.
pub(super) struct Peer {
    pub(super) name: String,
    pub(super) addresses: Vec<IpAddr>,
    pub(super) port: u16,
    /// `None` if the command has found none, or has not logged in there.
    pub(super) firewall: Option<Firewall>,
}

impl Firewall {
    pub(super) fn named(name: &str) -> Option<Self> {
        match name {
            "ufw" => Some(Self::Ufw),
            "firewalld" => Some(Self::Firewalld),
            "nftables" => Some(Self::Nftables),
            "iptables" => Some(Self::Iptables),
            _ => None,
        }
    }

    /// The command that accepts a port from the address `$node`.
    fn rule(self, protocol: &str, port: u32) -> String {
        let rich =
            "firewall-cmd --permanent --add-rich-rule=\"rule family=ipv4 source address=$node";
        let nft = "nft insert rule inet filter input ip saddr $node";
        let iptables = "iptables -I INPUT -s $node -j ACCEPT -p";
        match self {
            Self::Ufw => format!("ufw allow proto {protocol} from $node to any port {port}"),
            Self::Firewalld => format!("{rich} port port={port} protocol={protocol} accept\""),
            Self::Nftables => format!("{nft} {protocol} dport {port} accept"),
            Self::Iptables => format!("{iptables} {protocol} --dport {port}"),
        }
    }

    /// The line that completes the rules.
    const fn last_line(self) -> Option<&'static str> {
        match self {
            Self::Ufw => None,
            Self::Firewalld => Some(
                "firewall-cmd --permanent --zone=trusted --add-interface=swarm0 \
                 --add-interface=sw-ing && firewall-cmd --reload",
            ),
            Self::Nftables => Some("# Add these rules to /etc/nftables.conf for the next boot."),
            Self::Iptables => Some("# Save these rules for the next boot."),
        }
    }
}

/// The error for these closed paths. Its commands open all paths, so that one repetition is enough.
pub(super) fn refusal(closed: &[String], peers: &[Peer], data_port: u32) -> anyhow::Error {
    let mut lines = vec!["nodes cannot reach each other:".to_owned()];
    lines.extend(closed.iter().map(|path| format!("  {path}")));
    let sources: BTreeSet<&IpAddr> = peers.iter().flat_map(|peer| &peer.addresses).collect();
    let sources = sources.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
    // A host's firewall sees each encrypted packet again after it is decrypted, at this port.
    let encrypted = encrypted_port(data_port.try_into().unwrap_or(DATA_PATH_PORT));
    let mut rest: Vec<&Peer> = peers.iter().collect();
    while let Some(&&Peer { firewall, port, .. }) = rest.first() {
        let alike = rest.extract_if(.., |peer| (peer.firewall, peer.port) == (firewall, port));
        let names = alike.map(|peer| peer.name.as_str()).collect::<Vec<_>>().join(", ");
        let guess = if firewall.is_some() { "" } else { ", if it has ufw" };
        let firewall = firewall.unwrap_or(Firewall::Ufw);
        lines.push(format!("As root on {names}{guess}:\n    for node in {sources}; do"));
        let rules = [
            ("tcp", port.into()),
            ("udp", ESP_PORT.into()),
            ("udp", data_port),
            ("udp", encrypted.into()),
        ];
        lines.extend(
            rules.map(|(protocol, port)| format!("        {}", firewall.rule(protocol, port))),
        );
        lines.push("    done".to_owned());
        lines.extend(firewall.last_line().map(|line| format!("    {line}")));
    }
    lines.push(
        "Open the same ports in any other firewall, such as the provider's, and repeat this command. \
         --advertise-addr chooses another network."
            .to_owned(),
    );
    anyhow::Error::msg(lines.join("\n"))
}
