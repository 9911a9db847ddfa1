//! The cluster's networks that this node has, as its managers sent them, and errors of local networks.

use std::path::Path;

use swarm_agent::LocalNetworkError;
use swarm_net::{ClusterNetwork, NetError, dns};
use swarm_runtime::Event;
use swarm_types::spec::Driver;
use swarm_types::spec::network::{IpamConfig, NetworkSpec};
use swarm_types::text::with_causes;
use swarm_types::{Meta, Network};
use tonic::Status;

/// Reads them from the run directory; also while no manager answers.
pub(crate) fn read(run_dir: &Path) -> Result<Vec<Network>, NetError> {
    // An id that cannot be read belongs to a newer version.
    let of_cluster = dns::networks(run_dir)?.into_iter().filter(|network| !network.is_local());
    Ok(of_cluster.filter_map(network).collect())
}

/// The event for a change of a local network.
pub(crate) fn event(action: &'static str, network: &Network) -> Event {
    let event = Event::new("network", action, network.id.to_string());
    event.with("name", &network.spec.annotations.name).with("type", &network.spec.driver.name)
}

/// The error of a local network for the caller.
pub(crate) fn refused(error: &LocalNetworkError) -> Status {
    use LocalNetworkError as E;
    let text = with_causes(error);
    match error {
        E::Missing(_) => Status::not_found(text),
        E::NameTaken(_) => Status::already_exists(text),
        E::Spec { .. } | E::Outside { .. } => Status::invalid_argument(text),
        E::Overlap(_)
        | E::NoSubnet
        | E::InUse(..)
        | E::Full(..)
        | E::Address { .. }
        | E::Mac(_) => Status::failed_precondition(text),
        E::Record(_) => Status::internal(text),
    }
}

fn network(known: ClusterNetwork) -> Option<Network> {
    let driver = if known.macvlan.is_some() { "macvlan" } else { "overlay" };
    let mut spec = NetworkSpec {
        driver: Driver { name: driver.to_owned(), ..Driver::default() },
        internal: known.internal,
        ingress: known.ingress,
        ..NetworkSpec::default()
    };
    spec.annotations.name = known.name;
    let subnet = IpamConfig {
        subnet: known.subnet.into(),
        range: None,
        gateway: Some(known.gateway.into()),
        reserved: Default::default(),
    };
    Some(Network {
        id: known.id.parse().ok()?,
        meta: Meta::default(),
        spec,
        ipam: vec![subnet],
        vnis: vec![known.vni],
        driver_options: Default::default(),
    })
}
