//! Builds a new cluster: certificate authority, join tokens, first node, and the group of changes
//! that creates them in the state.

use std::collections::BTreeMap;

use ipnetwork::{IpNetwork, Ipv4Network};
use swarm_crypto::ca::{Fingerprint, JoinToken, NodeCertificate, NodeKey, RootCa};
use swarm_crypto::{Identity, UnlockKey};
use swarm_state::Snapshot;
use swarm_types::defaults::INGRESS_SIZE;
use swarm_types::object::cluster::{Cluster, RootCa as StoredRoot};
use swarm_types::object::host_facts::HostFacts;
use swarm_types::object::node::{Node, NodeDescription, NodeStatus};
use swarm_types::spec::cluster::ClusterSpec;
use swarm_types::spec::network::{IpamConfig, IpamSpec, NetworkSpec};
use swarm_types::spec::node::{Availability, NodeRole, NodeSpec};
use swarm_types::spec::{Annotations, Driver};
use swarm_types::{
    Change, ClusterId, Group, IdSource, Meta, Network, NodeId, Sensitive, Timestamp, defaults,
    known_level,
};

use crate::NodeError;

/// VXLAN identifiers start at a random multiple of this number, so that clusters on the same
/// network rarely use the same ones. Docker's are below it.
const VNI_STEP: u32 = 1 << 16;

/// Ports that VXLAN can have, as in Docker.
const DATA_PATH_PORTS: std::ops::RangeInclusive<u16> = 1024..=49_151;

/// A cluster about to be founded.
pub(crate) struct NewCluster {
    pub(crate) node: NodeId,
    pub(crate) cluster: ClusterId,
    pub(crate) certificate: NodeCertificate,
    pub(crate) root_pem: String,
    /// Key that encrypts the managers' keys; empty without autolock.
    pub(crate) unlock_key: Sensitive,
    pub(crate) content: Content,
}

/// The replicated state that a cluster begins with.
pub(crate) enum Content {
    /// The first group of a new cluster.
    New(Group),
    /// The state of a backup.
    Backup {
        state: Snapshot,
        /// Higher than that of any cluster which had this state before.
        epoch: u64,
    },
}

impl Content {
    /// Records the MTU of the first node. The ingress network gets its MTU before that node's agent
    /// has described the host.
    pub(crate) fn set_underlay_mtu(&mut self, mtu: u32) {
        let Self::New(group) = self else { return };
        for change in &mut group.changes {
            if let Change::CreateNode(node) = change {
                node.description.underlay_mtu = mtu;
            }
        }
    }
}

/// Settings of the cluster's networks. They never change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct NetworkSettings {
    /// Pools of all networks, the first one also of the ingress network.
    pub(crate) pools: Vec<Ipv4Network>,
    /// Prefix length of a network's subnet.
    pub(crate) subnet_size: u8,
    /// UDP port of VXLAN on every node.
    pub(crate) data_path_port: u16,
    /// Ports and subnets that the host of the first node already uses.
    pub(crate) host: HostFacts,
}

impl Default for NetworkSettings {
    /// `--default-addr-pool` 10.0.0.0/8 in /24, and port 4789, as Docker.
    fn default() -> Self {
        let pool = Ipv4Network::new_checked([10, 0, 0, 0].into(), 8);
        Self {
            pools: pool.into_iter().collect(),
            subnet_size: defaults::SUBNET_SIZE,
            data_path_port: defaults::DATA_PATH_PORT,
            host: HostFacts::default(),
        }
    }
}

impl NetworkSettings {
    /// Reads the settings of a request. Empty and 0 mean the default.
    ///
    /// # Errors
    ///
    /// A description of the invalid setting.
    pub(crate) fn read(
        pools: &[String],
        subnet_size: u32,
        data_path_port: u32,
    ) -> Result<Self, String> {
        let default = Self::default();
        let mut read: Vec<Ipv4Network> = Vec::new();
        for text in pools {
            let pool: Ipv4Network = text
                .parse()
                .map_err(|_| format!("{text:?} is not an IPv4 subnet such as 10.0.0.0/8"))?;
            if pool.ip() != pool.network() {
                return Err(format!(
                    "{pool} is not a subnet: its first address is {}",
                    pool.network()
                ));
            }
            if let Some(other) = read.iter().find(|it| it.overlaps(pool)) {
                return Err(format!("the address pools {other} and {pool} overlap"));
            }
            read.push(pool);
        }
        let pools = if read.is_empty() { default.pools.clone() } else { read };
        let subnet_size = match u8::try_from(subnet_size) {
            Ok(0) => default.subnet_size,
            Ok(size) if size <= 29 => size,
            _ => {
                return Err(format!(
                    "a mask length of {subnet_size} leaves too few addresses: use 29 at most"
                ));
            }
        };
        let data_path_port = match u16::try_from(data_path_port) {
            Ok(0) => default.data_path_port,
            Ok(defaults::ESP_PORT) => {
                return Err(format!(
                    "data path port {data_path_port}: encrypted networks need it; use another port"
                ));
            }
            Ok(port) if DATA_PATH_PORTS.contains(&port) => port,
            _ => {
                let (first, last) = DATA_PATH_PORTS.into_inner();
                return Err(format!("data path port {data_path_port}: use {first} to {last}"));
            }
        };
        match pools.iter().find(|pool| pool.prefix() > subnet_size) {
            Some(pool) => {
                Err(format!("the address pool {pool} is smaller than a /{subnet_size} subnet"))
            }
            None => Ok(Self { pools, subnet_size, data_path_port, ..default }),
        }
    }

    /// Subnet of the ingress network: 10.255.0.0/20 in Docker's default pool, otherwise the last
    /// /20 of the first pool. Subnets that the host uses are skipped while another one is free. In
    /// a pool of /20 or smaller, the ingress network gets a subnet of the usual size.
    fn ingress(&self) -> Option<Ipv4Network> {
        let pool = *self.pools.first()?;
        let prefix = if pool.prefix() < INGRESS_SIZE { INGRESS_SIZE } else { self.subnet_size };
        let usual = if self.pools == Self::default().pools {
            Ipv4Network::new_checked([10, 255, 0, 0].into(), INGRESS_SIZE)
        } else {
            None
        };
        let end = u32::from(pool.broadcast());
        let count = 1_u32 << (prefix - pool.prefix());
        let subnet = |index: u32| {
            let address = end - (index << (32 - prefix));
            let subnet = Ipv4Network::new(address.into(), prefix).ok()?;
            Ipv4Network::new(subnet.network(), prefix).ok()
        };
        let candidates = || usual.into_iter().chain((0..count).filter_map(subnet));
        let used = self.host.subnets_beside(&self.pools).avoided;
        let is_clear = |subnet: &Ipv4Network| !used.iter().any(|other| subnet.overlaps(*other));
        candidates().find(is_clear).or_else(|| candidates().next())
    }

    /// Warns of routes of the host that are too wide for networks to avoid.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let wide = self.host.subnets_beside(&self.pools).wide;
        let route = |pool: &Ipv4Network| wide.iter().find(|route| route.overlaps(*pool)).copied();
        let pools = self.pools.iter().filter_map(|pool| Some((pool, route(pool)?)));
        let warning = |(pool, route)| {
            format!(
                "this host has a route to {route}, which covers the address pool {pool}: tasks may \
                 not reach hosts there; for another pool, run `swarm leave --force`, then `swarm \
                 init --default-addr-pool SUBNET`"
            )
        };
        pools.map(warning).collect()
    }
}

/// Makes ids, keys, certificates and tokens for a new cluster.
pub(crate) fn bootstrap_objects(
    availability: Availability,
    spec: ClusterSpec,
    networks: &NetworkSettings,
    ids: &mut IdSource,
    now: Timestamp,
) -> Result<NewCluster, NodeError> {
    let node = ids.draw();
    let cluster = ids.draw();
    let root = RootCa::generate(now).map_err(NodeError::certificates)?;
    let identity = Identity { node, role: NodeRole::Manager, cluster };
    let key = NodeKey::generate().map_err(NodeError::certificates)?;
    let csr = key.csr().map_err(NodeError::certificates)?;
    let chain = root.issue(&csr, &identity, spec.ca.node_cert_expiry, now);
    let chain = chain.map_err(NodeError::certificates)?;
    let certificate = NodeCertificate::new(chain, key).map_err(NodeError::certificates)?;

    let first_node = first_node(node, availability, certificate.key.fingerprint());
    let first_cluster = first_cluster(cluster, spec, networks, &root, ids)?;
    let unlock_key = first_cluster.unlock_key.clone();
    let mut changes = vec![
        Change::CreateCluster(Box::new(first_cluster)),
        Change::CreateNode(Box::new(first_node)),
    ];
    let ingress = networks.ingress().map(|subnet| ingress(subnet, ids));
    changes.extend(ingress.map(|network| Change::CreateNetwork(Box::new(network))));
    Ok(NewCluster {
        node,
        cluster,
        certificate,
        root_pem: root.cert_pem().to_owned(),
        unlock_key,
        content: Content::New(Group { request: ids.draw(), expect: Vec::new(), changes }),
    })
}

/// The cluster object with new tokens, and a new unlock key if `spec` needs one.
pub(crate) fn first_cluster(
    id: ClusterId,
    spec: ClusterSpec,
    networks: &NetworkSettings,
    root: &RootCa,
    ids: &mut IdSource,
) -> Result<Cluster, NodeError> {
    let unlock_key =
        if spec.autolock { UnlockKey::generate().text() } else { Sensitive::default() };
    let digest = root.digest();
    let token = || JoinToken::generate(&digest).map(|token| token.text());
    Ok(Cluster {
        id,
        meta: Meta::default(),
        spec,
        root_ca: StoredRoot {
            cert: root.cert_pem().to_owned(),
            key: root.key_pem(),
            worker_token: token().map_err(NodeError::certificates)?,
            manager_token: token().map_err(NodeError::certificates)?,
            digest,
            ..StoredRoot::default()
        },
        epoch: 1,
        is_drill: false,
        former_unmanaged_volumes: Vec::new(),
        level: known_level(),
        address_pools: networks.pools.iter().map(|pool| IpNetwork::V4(*pool)).collect(),
        subnet_size: networks.subnet_size,
        data_path_port: networks.data_path_port,
        vni_base: VNI_STEP * ids.between(1, 255),
        data_path_keys: Vec::new(),
        key_clock: 0,
        restored: None,
        backup_requests: 0,
        unlock_key,
        internal_root: None,
        acme_account: None,
        backup_key: None,
        backup_key_needs_export: false,
        stacks_without_defaults: Vec::new(),
        repository_owner: String::new(),
        repository: Default::default(),
        removed_nodes: Vec::new(),
    })
}

/// The network of the routing mesh.
fn ingress(subnet: Ipv4Network, ids: &mut IdSource) -> Network {
    let config = IpamConfig {
        subnet: IpNetwork::V4(subnet),
        range: None,
        gateway: None,
        reserved: BTreeMap::new(),
    };
    let ipam = IpamSpec { configs: vec![config.clone()], ..IpamSpec::default() };
    let spec = NetworkSpec {
        annotations: Annotations { name: "ingress".to_owned(), ..Annotations::default() },
        driver: Driver { name: defaults::NETWORK_DRIVER.to_owned(), ..Driver::default() },
        ingress: true,
        ipam: Some(ipam),
        ..NetworkSpec::default()
    };
    Network {
        id: ids.draw(),
        meta: Meta::default(),
        spec,
        ipam: vec![config],
        vnis: Vec::new(),
        driver_options: BTreeMap::new(),
    }
}

/// The first manager of a cluster. Its certificate is for that key.
pub(crate) fn first_node(id: NodeId, availability: Availability, key: Fingerprint) -> Node {
    Node {
        id,
        meta: Meta::default(),
        spec: NodeSpec { role: NodeRole::Manager, availability, ..NodeSpec::default() },
        description: NodeDescription::default(),
        status: NodeStatus::default(),
        role: NodeRole::Manager,
        key_fingerprint: key.0.to_vec(),
        manager_key: Vec::new(),
        revoked_at: None,
        session: None,
        attachments: Vec::new(),
        volumes: Vec::new(),
        pool: None,
        unreported_since: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_group_holds_a_cluster_and_its_manager() {
        let active = Availability::Active;
        let spec = ClusterSpec::default();
        let new_cluster = bootstrap_objects(
            active,
            spec,
            &NetworkSettings::default(),
            &mut IdSource::seeded(1),
            Timestamp::now(),
        );

        let new_cluster = new_cluster.unwrap();
        let Content::New(first) = &new_cluster.content else { panic!("a new cluster") };
        let [
            Change::CreateCluster(cluster),
            Change::CreateNode(node),
            Change::CreateNetwork(ingress),
        ] = first.changes.as_slice()
        else {
            panic!("unexpected changes");
        };
        assert_eq!((cluster.id, node.id), (new_cluster.cluster, new_cluster.node));
        assert_eq!(ingress.ipam[0].subnet.to_string(), "10.255.0.0/20");
        assert_eq!(cluster.root_ca.cert, new_cluster.root_pem);
        assert_ne!(cluster.root_ca.worker_token, cluster.root_ca.manager_token);
        assert!(cluster.vni_base > 65_535 && cluster.vni_base < (1 << 24));
        let identity = new_cluster.certificate.certificate.identity;
        assert_eq!((identity.node, identity.role), (node.id, NodeRole::Manager));
    }

    #[test]
    fn network_settings_are_checked() {
        let read = |pools: &[&str], size| {
            let pools: Vec<String> = pools.iter().map(ToString::to_string).collect();
            NetworkSettings::read(&pools, size, 0)
        };

        assert_eq!(read(&[], 0), Ok(NetworkSettings::default()));
        let own = read(&["192.168.0.0/16"], 26).unwrap();
        assert_eq!(
            (own.subnet_size, own.ingress().unwrap().to_string()),
            (26, "192.168.240.0/20".to_owned())
        );
        let small = read(&["192.168.0.0/20"], 0).unwrap();
        assert_eq!(small.ingress().unwrap().to_string(), "192.168.15.0/24");
        let uses = |subnets: &[&str]| {
            let subnets = subnets.iter().map(|subnet| subnet.parse().unwrap()).collect();
            let host = HostFacts { subnets, ..HostFacts::default() };
            let settings = NetworkSettings { host, ..NetworkSettings::default() };
            (settings.ingress().unwrap().to_string(), settings.warnings().len())
        };
        assert_eq!(uses(&["10.255.3.0/24"]), ("10.255.240.0/20".to_owned(), 0));
        assert_eq!(uses(&["10.0.0.0/8"]), ("10.255.0.0/20".to_owned(), 1));
        for (pools, size) in [
            (vec!["10.0.0.1/8"], 0),
            (vec!["ten"], 0),
            (vec!["10.0.0.0/8", "10.1.0.0/16"], 0),
            (vec!["10.0.0.0/28"], 24),
            (vec![], 31),
        ] {
            assert!(read(&pools, size).is_err(), "{pools:?} {size}");
        }
        let port = |port| NetworkSettings::read(&[], 0, port).map(|it| it.data_path_port);
        assert_eq!([port(0), port(1024), port(49_151)], [Ok(4789), Ok(1024), Ok(49_151)]);
        for bad in [1, 1023, 49_152, 70_000] {
            assert!(port(bad).unwrap_err().contains("1024 to 49151"), "{bad}");
        }
    }
}
