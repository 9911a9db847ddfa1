//! Finds firewalls of this host that drop the packets of tasks.
//!
//! Swarm adds its own rules to the chain `FORWARD` of `iptables`, see [`crate::diff`]. Other chains
//! belong to programs or files that would remove such rules again, so the operator has to open
//! them.
//!
//! [`user_chain`] applies the operator's rules to published ports, and [`exposure`] finds ports that
//! pass a closed firewall.

mod exposure;
pub(crate) mod legacy;
pub(crate) mod user_chain;

use std::io;

use swarm_types::defaults::{DATA_PATH_PORT, PEER_PORT};
use swarm_types::fault::HostFault;

use crate::error::Lack;
use crate::names::INGRESS_LINK;
use crate::netlink::Socket;
use crate::netlink::nft::{self, Family, FoundChain, Hook};

/// The chain of firewalld. It only keeps rules that were added with firewalld's own commands.
const FIREWALLD: &str = "inet firewalld filter_FORWARD";

/// Whether this is the chain whose policy `iptables -P FORWARD` or `ip6tables -P FORWARD` sets.
pub(crate) fn is_iptables(family: Family, chain: &FoundChain) -> bool {
    matches!(family, Family::Ip | Family::Ip6) && chain.table == "filter" && chain.name == "FORWARD"
}

/// Chains that drop forwarded packets and have no rule for the bridge, with the commands that open
/// them.
pub(crate) fn closed(socket: &mut Socket, bridge: &str) -> io::Result<Vec<HostFault>> {
    let mut faults = Vec::new();
    for (family, chain) in dropping(socket, Hook::Forward)? {
        if !is_iptables(family, &chain) && !nft::names_link(socket, family, &chain.table, bridge)? {
            let chain = name(family, &chain);
            let remedy = format!("open it: {}", commands(&chain, bridge)).into();
            faults.push(HostFault::FirewallDrops { chain, remedy });
        }
    }
    Ok(faults)
}

/// Other firewall chains that may block traffic of tasks. Their rules may already let it through.
pub(crate) fn doubtful(socket: &mut Socket, bridge: &str) -> io::Result<Vec<Lack>> {
    let mut lacks = Vec::new();
    if let Some((family, chain)) = dropping(socket, Hook::Input)?.first() {
        lacks.push(Lack {
            what: format!("firewall chain {} drops packets by default", name(*family, chain)),
            fix: format!(
                "on every node, open for the other nodes only: {PEER_PORT}/tcp, and \
                 {DATA_PATH_PORT}/udp or the port of swarm init --data-path-port"
            ),
        });
    }
    if legacy::is_in_use("ip") {
        let each = [("-i", bridge), ("-o", bridge), ("-i", INGRESS_LINK), ("-o", INGRESS_LINK)];
        let each =
            each.map(|(way, link)| format!("iptables-legacy -I FORWARD {way} {link} -j ACCEPT"));
        lacks.push(Lack {
            what: "legacy iptables is in use, and its FORWARD chain may drop what tasks send"
                .into(),
            fix: each.join(" && "),
        });
    }
    Ok(lacks)
}

/// Chains of a hook that drop packets unless a rule accepts them.
fn dropping(socket: &mut Socket, hook: Hook) -> io::Result<Vec<(Family, FoundChain)>> {
    let mut found = Vec::new();
    for family in [Family::Inet, Family::Ip] {
        for chain in nft::chains(socket, family)? {
            if chain.hook.is_none_or(|(number, _)| number != hook as u32) {
                continue;
            }
            let rules = nft::rules(socket, family, &chain.table, &chain.name)?;
            if chain.drops || rules.iter().any(|rule| rule.drops_all) {
                found.push((family, chain));
            }
        }
    }
    Ok(found)
}

/// The chain's name as an argument of `nft`.
fn name(family: Family, chain: &FoundChain) -> String {
    let family = if family == Family::Ip { "ip" } else { "inet" };
    format!("{family} {} {}", chain.table, chain.name)
}

fn commands(chain: &str, bridge: &str) -> String {
    if chain == FIREWALLD {
        return format!(
            "firewall-cmd --permanent --zone=trusted --add-interface={bridge} \
             --add-interface={INGRESS_LINK} && firewall-cmd --reload"
        );
    }
    let links = [("iifname", bridge), ("oifname", bridge)];
    let links = links.into_iter().chain([("iifname", INGRESS_LINK), ("oifname", INGRESS_LINK)]);
    let each = links.map(|(way, link)| format!("nft insert rule {chain} {way} {link} accept"));
    each.collect::<Vec<_>>().join(" && ") + ", and the same rules in the firewall's own file"
}
