//! The rules that guard local networks, and the removal of their unused links.

use std::collections::BTreeSet;
use std::io;

use crate::cluster::ClusterNetwork;
use crate::error::NetError;
use crate::netlink::nft::expr::Expr;
use crate::netlink::nft::{Family, Hook, Rule, RuleChain, Table};
use crate::netlink::route;
use crate::observe::Kernel;
use crate::{apply, names};

const TABLE: &str = "swarm-local";

/// The rules for the host's links to these networks. `bridge` is the gateway bridge.
fn table(bridge: &str, networks: &[&ClusterNetwork]) -> Table {
    use Expr::{Drop, From, Ipv4, Masquerade, NotSource, NotTranslated, Source, To, Translated};
    let mut raw = Vec::new();
    let mut forward = Vec::new();
    let mut leave = Vec::new();
    for network in networks {
        let link = || names::local_link(network.vni);
        let subnet = network.subnet;
        // Otherwise a container could use the address of another host.
        raw.push(Rule(vec![From(link()), Ipv4, NotSource(subnet), Drop]));
        // A container on an internal network reaches no published port either.
        forward.push(Rule(if network.internal {
            vec![From(link()), Drop]
        } else {
            vec![From(link()), NotTranslated, Drop]
        }));
        forward.push(Rule(vec![To(link()), NotTranslated, Drop]));
        // Otherwise a container on the same network would reply to the client directly.
        leave.push(Rule(vec![To(bridge.to_owned()), Ipv4, Source(subnet), Translated, Masquerade]));
        if let Some(subnet) = network.ipv6_gateway {
            let to = To(bridge.to_owned());
            let source = Expr::Ipv6Source(subnet);
            raw.push(Rule(vec![From(link()), Expr::Ipv6, Expr::NotIpv6Source(subnet), Drop]));
            leave.push(Rule(vec![to, Expr::Ipv6, source, Translated, Masquerade]));
        }
    }
    let chains = vec![
        RuleChain::base("raw", "filter", Hook::Prerouting, -300, raw),
        RuleChain::base("forward", "filter", Hook::Forward, 0, forward),
        RuleChain::base("leave", "nat", Hook::Postrouting, 100, leave),
    ];
    let chains = if networks.is_empty() { Vec::new() } else { chains };
    Table { family: Family::Inet, name: TABLE, chains }
}

/// Removes the host's links to all networks but these, and writes the rules for these.
pub(crate) fn keep_only(
    kernel: &mut Kernel,
    bridge: &str,
    networks: &[&ClusterNetwork],
) -> Result<(), NetError> {
    let wanted: BTreeSet<String> = networks.iter().map(|it| names::local_link(it.vni)).collect();
    let mut sync = || -> io::Result<()> {
        for link in route::links(&mut kernel.route)? {
            if names::is_local_link(&link.name) && !wanted.contains(&link.name) {
                apply::absent(kernel.route.send([route::delete_link(&link.name)]))?;
            }
        }
        table(bridge, networks).sync(&mut kernel.nft).map(drop)
    };
    sync().map_err(|source| NetError::kernel("guard the networks of this node", source))
}
