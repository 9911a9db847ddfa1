//! The table `swarm-hairpin`: containers reach the published ports of their own host beside Docker.
//!
//! With [`diff::BRIDGE_RULES`] on, the kernel translates such a connection while its packets are still on the
//! gateway bridge. It then passes them from port to port instead of routing them, which isolated ports forbid.
//! The setting applies to all bridges of the host, and Docker may need it.
//!
//! So while it is on, containers with published ports get a hairpin port instead of an isolated one, and this
//! table isolates them. It passes only frames that were sent to the host. The kernel forwards such a frame only
//! after a translation.

use std::collections::BTreeSet;
use std::io;
use std::sync::PoisonError;

use swarm_types::fault::{HostFault, Output};
use swarm_types::text::with_causes;

use crate::apply::absent;
use crate::error::NetError;
use crate::host::HostNetwork;
use crate::netlink::nft::expr::Expr;
use crate::netlink::nft::{Family, Hook, Rule, RuleChain, Table};
use crate::netlink::route::{self, Link};
use crate::observe::Kernel;
use crate::{diff, names, sysctl};

const TABLE: &str = "swarm-hairpin";
/// The usual priority of a bridge's filters. It precedes the rules for routed packets.
const PRIORITY: i32 = -200;

/// Whether the rules for routed packets apply to bridged frames on this host.
pub(crate) fn is_needed() -> bool {
    sysctl::read(diff::BRIDGE_RULES).as_deref() == Some("1")
}

impl HostNetwork {
    /// Corrects the hairpin ports and their table. A failure is only a warning: the ports then stay isolated, and
    /// still serve all other clients.
    pub(crate) fn sync_hairpin(&self) {
        let mut fault = self.hairpin.lock().unwrap_or_else(PoisonError::into_inner);
        let mut wanted = BTreeSet::new();
        if is_needed() {
            let leases = self.leases();
            let publishers = leases.all().iter().filter(|(_, lease)| !lease.ports.is_empty());
            wanted.extend(publishers.map(|(id, _)| names::link(id)));
        }
        let error = self.with(|kernel| sync(kernel, &wanted).map_err(failed)).err();
        *fault = error.map(|error| HostFault::NoHairpin { output: Output(with_causes(&error)) });
    }

    pub(crate) fn hairpin_fault(&self) -> Option<HostFault> {
        self.hairpin.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Removes the table. The ports must be gone.
pub(crate) fn remove(kernel: &mut Kernel) -> Result<(), NetError> {
    table(&BTreeSet::new()).sync(&mut kernel.nft).map(drop).map_err(failed)
}

fn failed(source: io::Error) -> NetError {
    NetError::kernel(format!("write the table {TABLE}"), source)
}

/// In this order, each port is isolated at all times: by its own setting, or by the table.
fn sync(kernel: &mut Kernel, wanted: &BTreeSet<String>) -> io::Result<()> {
    let links = route::links(&mut kernel.route)?;
    let ports = links.iter().filter(|link| names::is_link(&link.name));
    let (publishers, others): (Vec<&Link>, Vec<&Link>) =
        ports.partition(|port| wanted.contains(&port.name));
    for port in others.iter().filter(|port| port.hairpin) {
        absent(kernel.route.send([route::isolate(&port.name)]))?;
    }
    table(wanted).sync(&mut kernel.nft)?;
    for port in publishers.iter().filter(|port| port.isolated) {
        absent(kernel.route.send([route::hairpin(&port.name)]))?;
    }
    Ok(())
}

/// The rules name each port, because the table also sees the bridges of other programs.
fn table(ports: &BTreeSet<String>) -> Table {
    let ends = ports.iter().flat_map(|port| [Expr::From(port.clone()), Expr::To(port.clone())]);
    let rules: Vec<Rule> =
        ends.map(|end| Rule(vec![end, Expr::NotSentToHost, Expr::Drop])).collect();
    let chain = (!rules.is_empty())
        .then(|| RuleChain::base("forward", "filter", Hook::Forward, PRIORITY, rules));
    Table { family: Family::Bridge, name: TABLE, chains: Vec::from_iter(chain) }
}
