//! The table `swarm-isolation`: containers open no connection to this host or through it.
//!
//! Replies pass, so published ports work. Overlay networks are not affected, because the host itself sends
//! their VXLAN packets. The family `inet` covers IPv4 and IPv6.

use crate::error::NetError;
use crate::names::{INGRESS_LINK, LOCAL_LINK};
use crate::netlink::nft::expr::Expr;
use crate::netlink::nft::{Family, Hook, Rule, RuleChain, Table};
use crate::observe::Kernel;

const TABLE: &str = "swarm-isolation";

/// Writes the table. `bridge` is the gateway bridge.
pub(crate) fn sync(kernel: &mut Kernel, bridge: &str) -> Result<(), NetError> {
    use Expr::{Accept, From, FromPrefix, New, Reject, Reply, Reset, Tcp, To};
    let mut input = Vec::new();
    // Traffic between containers passes here, because Swarm's other nftables tables filter it.
    let allowed = [Reply, To(bridge.to_owned()), To(INGRESS_LINK.to_owned())];
    let mut forward = Vec::from(allowed.map(|it| Rule(vec![it, Accept])));
    for link in [From(bridge.to_owned()), From(INGRESS_LINK.to_owned()), FromPrefix(LOCAL_LINK)] {
        // The kernel limits the rate of ICMP errors. With a reset, each connect fails at once.
        forward.push(Rule(vec![link.clone(), Tcp, Reset]));
        forward.push(Rule(vec![link.clone(), Reject]));
        // The neighbour discovery of IPv6 passes, because conntrack does not track it.
        input.push(Rule(vec![link.clone(), New, Tcp, Reset]));
        input.push(Rule(vec![link, New, Reject]));
    }
    let input = RuleChain::base("input", "filter", Hook::Input, 0, input);
    write(kernel, vec![input, RuleChain::base("forward", "filter", Hook::Forward, 0, forward)])
}

/// Removes the table if it exists.
pub(crate) fn remove(kernel: &mut Kernel) -> Result<(), NetError> {
    write(kernel, Vec::new())
}

fn write(kernel: &mut Kernel, chains: Vec<RuleChain>) -> Result<(), NetError> {
    let written = Table { family: Family::Inet, name: TABLE, chains }.sync(&mut kernel.nft);
    written.map(drop).map_err(|source| NetError::kernel(format!("write the table {TABLE}"), source))
}
