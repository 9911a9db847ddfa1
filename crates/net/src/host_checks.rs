//! Checks the host every few seconds. Collects the facts that managers need, and problems that
//! other programs of the host cause for tasks.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use ipnetwork::Ipv4Network;
use swarm_types::fault::HostFault;
use swarm_types::spec::network::underlay_mtu;
use tokio::time::sleep;
use tracing::warn;

use crate::cluster::ClusterNetwork;
use crate::error::NetError;
use crate::firewall::legacy;
use crate::host::HostNetwork;
use crate::mesh;
use crate::netns::on_thread;
use crate::shared::{Seen, Shared};

/// Shortest pause between two checks.
const PAUSE: Duration = Duration::from_secs(5);
/// The pause is at least this many times as long as the check. This limits the load on hosts with
/// many routes or rules.
const PAUSE_FACTOR: u32 = 10;
/// Longest pause, also on a busy host.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// Maximum number of networks listed in a warning.
const NAMED: usize = 3;

/// Checks the host until it is cancelled.
pub(crate) async fn watch(shared: Arc<Shared>) {
    let mut failures = 0_u32;
    let mut pause = Duration::ZERO;
    loop {
        sleep(pause).await;
        let start = Instant::now();
        match look(&shared).await {
            Ok(is_other_mtu) => {
                failures = 0;
                if is_other_mtu {
                    // Errors are logged, and a later repair tries again.
                    let _ = shared.repair().await;
                }
            }
            Err(error) => {
                failures = failures.saturating_add(1);
                // A single failure often only means that the routes changed during the read.
                if failures == 2 {
                    warn!(%error, "the managers keep the last known ports and subnets of this host");
                }
            }
        }
        pause = (start.elapsed() * PAUSE_FACTOR).clamp(PAUSE, LONGEST_PAUSE);
    }
}

/// Checks the host once, and logs new warnings. Returns true if the MTU differs from that of the
/// existing overlays.
pub(crate) async fn look(shared: &Arc<Shared>) -> Result<bool, NetError> {
    let host = Arc::clone(shared);
    let mtu = || shared.host.underlay_mtu.load(Ordering::Relaxed);
    let before = mtu();
    let seen = on_thread(move || see(&host.host)).await?;
    let mut last = shared.seen.lock().unwrap_or_else(PoisonError::into_inner);
    let new = seen.warnings.iter().filter(|one| !last.warnings.contains(one));
    new.for_each(|warning| warn!("{}", warning.with_advice()));
    *last = seen;
    // 0 means that there is no overlay yet. The MTU is read again before the first one is created.
    Ok(before != 0 && mtu() != before)
}

fn see(host: &HostNetwork) -> Result<Seen, NetError> {
    let mut facts = host.facts()?;
    let bridge = host.bridge();
    let subnet = host.subnet();
    let mut warnings = Vec::new();
    warnings.extend(host.clash()?.map(|route| HostFault::GatewayOverlap {
        route: route.to_string(),
        bridge: bridge.to_owned(),
        subnet: subnet.to_string(),
    }));
    let uplinks = host.read_uplinks()?;
    warnings.extend(uplinks.iter().filter_map(|uplink| mesh::address_clash(uplink.address)));
    facts.exposed_ports = host.exposed_ports(&uplinks)?;
    warnings.extend(legacy::warnings(bridge));
    warnings.extend(host.hairpin_fault());
    let closed = host.closed()?;
    facts.drops_forwarded = !closed.is_empty();
    warnings.extend(closed);
    warnings.extend(host.shadowed().into_iter().map(|port| HostFault::PortShadowed {
        port: port.published,
        protocol: port.protocol.as_str().to_owned(),
    }));
    let mut networks = host.networks.all();
    networks.retain(|network| network.macvlan.is_none());
    warnings.extend(facts.subnets.iter().filter_map(|used| overlapped(*used, &networks)));
    let underlay_mtu = host.read_underlay_mtu()?;
    let of_cluster = host.networks.of_cluster();
    warnings.extend(underlay_mtu.and_then(|mtu| too_large(mtu, &of_cluster)));
    if of_cluster.iter().any(|network| network.encrypted) {
        warnings.extend(host.encryption.fault());
    }
    Ok(Seen { facts, warnings })
}

/// Warns about networks that overlap a subnet of the host.
fn overlapped(used: Ipv4Network, networks: &[Arc<ClusterNetwork>]) -> Option<HostFault> {
    let (names, more) = names(networks.iter().filter(|network| network.subnet.overlaps(used)))?;
    Some(HostFault::NetworkOverlap { subnet: used.to_string(), networks: names, more })
}

/// Warns about networks whose packets are too large for the underlay.
fn too_large(mtu: u32, networks: &[Arc<ClusterNetwork>]) -> Option<HostFault> {
    let needs = |network: &Arc<ClusterNetwork>| underlay_mtu(network.mtu, network.encrypted);
    let is_larger = |network: &&Arc<ClusterNetwork>| needs(network) > mtu;
    let (names, more) = names(networks.iter().filter(is_larger))?;
    let needed = networks.iter().map(needs).max()?;
    Some(HostFault::MtuTooSmall { mtu, needed, networks: names, more })
}

/// The first names, and how many more there are; `None` without networks.
fn names<'a>(
    networks: impl Iterator<Item = &'a Arc<ClusterNetwork>>,
) -> Option<(Vec<String>, u64)> {
    let mut names: Vec<String> = networks.map(|network| network.name.clone()).collect();
    names.sort_unstable();
    let more = names.len().saturating_sub(NAMED) as u64;
    names.truncate(NAMED);
    (!names.is_empty()).then_some((names, more))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::tests::network;

    #[test]
    fn warnings_name_some_networks() {
        let networks: Vec<_> = ["a", "b", "c", "d", "e"]
            .iter()
            .zip(1..)
            .map(|(name, number)| Arc::new(network(name, number)))
            .collect();
        let message = |mtu, count| too_large(mtu, &networks[..count]).map(|it| it.to_string());

        assert_eq!(message(1500, 5), None);
        assert!(message(1400, 1).unwrap().contains("1400, too small for the network a: "));
        assert!(message(1400, 5).unwrap().contains("the networks a, b, c and 2 more: "));
        let used = networks[1].subnet;
        assert!(
            overlapped(used, &networks).unwrap().to_string().contains("overlaps the network b: ")
        );
        assert_eq!(overlapped("192.0.2.0/24".parse().unwrap(), &networks), None);
    }
}
