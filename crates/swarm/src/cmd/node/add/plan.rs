//! Chooses addresses and the number of managers, without I/O.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::ensure;
use ipnetwork::Ipv4Network;

use super::firewall::Firewall;

/// The smallest number of managers that survives the loss of one.
const REDUNDANT: usize = 3;
/// The names of links that lead only to containers and virtual machines begin with these.
const INNER_LINKS: [&str; 8] =
    ["swarm", "sw-", "docker", "virbr", "cni", "podman", "lxdbr", "lxcbr"];

/// The output of `survey.sh`.
#[derive(Default, Debug)]
pub(super) struct Facts {
    pub(super) hostname: String,
    pub(super) addresses: Vec<Address>,
    pub(super) firewall: Option<Firewall>,
    pub(super) has_daemon: bool,
}

#[derive(Debug)]
pub(super) struct Address {
    link: String,
    ip: Ipv4Addr,
}

impl Facts {
    pub(super) fn parse(text: &str) -> Self {
        let mut facts = Self::default();
        for line in text.lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["hostname", name] => name.clone_into(&mut facts.hostname),
                ["address", link, ip] => {
                    facts.addresses.extend(ip.parse().map(|ip| Address { link: link.into(), ip }));
                }
                ["firewall", name] => facts.firewall = Firewall::named(name),
                ["daemon"] => facts.has_daemon = true,
                _ => {}
            }
        }
        facts
    }

    /// The first address on this link, or in this subnet on a link that leads to other hosts.
    pub(super) fn select(&self, wanted: &str) -> Option<Ipv4Addr> {
        match wanted.parse::<Ipv4Network>() {
            Ok(subnet) => self.outer().map(|it| it.ip).find(|ip| subnet.contains(*ip)),
            Err(_) => self.addresses.iter().find(|it| it.link == wanted).map(|it| it.ip),
        }
    }

    /// The address of the same kind as `peer` that shares the longest prefix with it.
    pub(super) fn nearest(&self, peer: Ipv4Addr) -> Option<Ipv4Addr> {
        let distance =
            |ip: &Ipv4Addr| (is_private(*ip) != is_private(peer), ip.to_bits() ^ peer.to_bits());
        self.outer().map(|it| it.ip).min_by_key(distance)
    }

    /// The addresses at which `others` may reach this host, best first.
    pub(super) fn candidates(&self, others: &[&Self]) -> Vec<Ipv4Addr> {
        let is_own = |it: &&Address| {
            others.iter().flat_map(|other| &other.addresses).all(|other| other.ip != it.ip)
        };
        let all_have_private = others.iter().all(|other| other.outer().any(|it| is_private(it.ip)));
        // A private address beside a public one often only anchors a provider's floating address.
        let is_on_public_link =
            |it: &Address| self.outer().any(|other| other.link == it.link && !is_private(other.ip));
        let mut found: Vec<&Address> = self.outer().filter(is_own).collect();
        found.sort_by_key(|it| (is_private(it.ip) != all_have_private, is_on_public_link(it)));
        found.iter().map(|it| it.ip).collect()
    }

    fn outer(&self) -> impl Iterator<Item = &Address> {
        self.addresses.iter().filter(|it| !is_inner(&it.link))
    }
}

fn is_inner(link: &str) -> bool {
    // Docker names a bridge after the id of its network.
    let is_id = |it: &str| it.len() == 12 && it.bytes().all(|it| it.is_ascii_alphanumeric());
    link.strip_prefix("br-").is_some_and(is_id)
        || INNER_LINKS.iter().any(|name| link.starts_with(name))
}

const fn is_private(ip: Ipv4Addr) -> bool {
    swarm_types::address::is_private(IpAddr::V4(ip))
}

/// How many of the `candidates` become managers, beside the `present` ones.
pub(super) fn promotions(
    wanted: Option<u8>,
    present: usize,
    candidates: usize,
) -> anyhow::Result<usize> {
    let most = present + candidates;
    let Some(wanted) = wanted.map(usize::from) else {
        // With two managers, losing either host loses the quorum.
        let wanted = if most >= REDUNDANT { REDUNDANT } else { 1 };
        return Ok(wanted.saturating_sub(present));
    };
    ensure!(
        wanted >= present,
        "too few --managers: the cluster has {present}; `swarm node demote` removes one"
    );
    ensure!(wanted <= most, "too many --managers: these hosts allow {most}; name more hosts");
    Ok(wanted - present)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(addresses: &str) -> Facts {
        Facts::parse(&format!("address {}", addresses.replace(", ", "\naddress ")))
    }

    #[test]
    fn best_candidate_is_a_private_address_that_others_can_reach() {
        for (first, other, best) in [
            ("eth0 192.0.2.1, eth1 10.0.0.1", "eth0 192.0.2.2, eth1 10.0.0.2", "10.0.0.1"),
            ("eth0 192.0.2.1, tailscale0 100.64.0.1", "tailscale0 100.99.0.2", "100.64.0.1"),
            ("eth0 192.0.2.1, eth0 10.10.0.1, eth1 10.114.0.1", "eth1 10.114.0.2", "10.114.0.1"),
            ("eth1 10.0.0.1, eth0 192.0.2.1", "eth0 192.0.2.2, docker0 172.17.0.1", "192.0.2.1"),
            ("docker0 172.17.0.1, eth0 192.0.2.1", "eth1 10.0.0.2", "192.0.2.1"),
            ("br-0123456789ab 172.18.0.1, br-lan 10.0.0.1", "eth0 10.0.0.2", "10.0.0.1"),
            ("eth0 10.0.2.15, eth1 192.168.56.1", "eth0 10.0.2.15", "192.168.56.1"),
        ] {
            assert_eq!(host(first).candidates(&[&host(other)])[0].to_string(), best, "{first}");
        }
    }

    #[test]
    fn address_is_selected_by_link_subnet_or_peer() {
        let facts = host("eth0 11.0.0.1, eth1 192.168.0.1, wg0 172.20.0.1");
        let vpn = Some(Ipv4Addr::new(172, 20, 0, 1));

        assert_eq!(["wg0", "172.20.0.0/16", "wg1"].map(|it| facts.select(it)), [vpn, vpn, None]);
        assert_eq!(facts.nearest(Ipv4Addr::new(172, 20, 9, 9)), vpn);
        assert_eq!(facts.nearest(Ipv4Addr::new(192, 0, 2, 1)), Some(Ipv4Addr::new(11, 0, 0, 1)));
    }

    #[test]
    fn subnet_does_not_select_a_link_of_swarm() {
        let facts = host("swarm0 172.17.0.1, sw-ing 192.168.247.217, wg0 172.20.0.1");

        assert_eq!(facts.select("172.16.0.0/12"), Some(Ipv4Addr::new(172, 20, 0, 1)));
        assert_eq!(facts.select("192.168.0.0/16"), None);
    }

    #[test]
    fn cluster_gets_one_or_three_managers_unless_told() {
        for (wanted, present, candidates, expected) in [
            (None, 0, 2, Some(1)),
            (None, 0, 7, Some(3)),
            (None, 1, 1, Some(0)),
            (None, 2, 1, Some(1)),
            (None, 5, 2, Some(0)),
            (Some(1), 1, 2, Some(0)),
            (Some(5), 3, 4, Some(2)),
            (Some(1), 3, 1, None),
            (Some(3), 0, 2, None),
        ] {
            let found = promotions(wanted, present, candidates).ok();

            assert_eq!(found, expected, "{wanted:?} {present} {candidates}");
        }
    }
}
