use swarm_types::spec::Annotations;
use swarm_types::spec::network::{IpamConfig, IpamSpec};

use super::*;

fn spec(name: &str, subnet: &str) -> NetworkSpec {
    let config = |subnet: &str| IpamConfig {
        subnet: subnet.parse().unwrap(),
        range: None,
        gateway: None,
        reserved: BTreeMap::new(),
    };
    let configs = (!subnet.is_empty()).then(|| config(subnet)).into_iter().collect();
    NetworkSpec {
        annotations: Annotations { name: name.to_owned(), ..Annotations::default() },
        ipam: Some(IpamSpec { configs, ..IpamSpec::default() }),
        ..NetworkSpec::default()
    }
}

#[test]
fn networks_share_no_addresses_and_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let networks = LocalNetworks::open(dir.path(), &ClusterNetworks::new()).unwrap();
    let used = ["172.18.0.0/16".parse().unwrap()];
    let back = networks.create(spec("back", ""), &used).unwrap();
    let front = networks.create(spec("front", "10.9.0.0/29"), &used).unwrap();

    assert_eq!(subnet(&back), "172.19.0.0/20".parse().ok());
    assert_ne!(back.vnis, front.vnis);
    for (name, subnet) in [("back", ""), ("other", "10.9.0.0/16"), ("a/b", ""), ("-", "")] {
        assert!(networks.create(spec(name, subnet), &used).is_err(), "{name} {subnet}");
    }
    let again = LocalNetworks::open(dir.path(), &ClusterNetworks::new()).unwrap();
    assert_eq!(again.list().len(), 2);
    assert_eq!(again.find(&front.id.as_str()[..20]), Some((front.clone(), Match::IdPrefix)));
    again.remove(back.id).unwrap();
    assert_eq!(LocalNetworks::open(dir.path(), &ClusterNetworks::new()).unwrap().list(), [front]);
}

#[test]
fn a_container_keeps_its_address_until_it_leaves() {
    let dir = tempfile::tempdir().unwrap();
    let networks = LocalNetworks::open(dir.path(), &ClusterNetworks::new()).unwrap();
    let back = networks.create(spec("back", "10.9.0.0/29"), &[]).unwrap().id;
    let mut ids = IdSource::seeded(1);
    let a: TaskId = ids.draw();
    let b: TaskId = ids.draw();
    let join = |networks: &LocalNetworks, container, address: &str| {
        let address = address.to_owned();
        let wanted = v1::ContainerNetwork { address, ..v1::ContainerNetwork::default() };
        let joined = networks.join(back, container, &wanted, vec!["web".to_owned()], &[]);
        joined.ok().map(|it| it.addresses[0].ip().to_string())
    };

    assert_eq!(join(&networks, a, "").as_deref(), Some("10.9.0.2"));
    assert_eq!(join(&networks, b, "").as_deref(), Some("10.9.0.3"));
    assert_eq!(join(&networks, b, "10.9.0.2"), None, "it is taken");
    assert_eq!(join(&networks, b, "10.9.0.6").as_deref(), Some("10.9.0.6"));
    assert!(matches!(networks.remove(back), Err(LocalNetworkError::InUse(..))));

    // The next daemon finds the addresses in the files of the resolver.
    let again = LocalNetworks::open(dir.path(), &networks.used()).unwrap();
    again.keep_only(&[b]);
    assert_eq!(join(&again, b, "").as_deref(), Some("10.9.0.6"));
    assert_eq!(join(&again, a, "").as_deref(), Some("10.9.0.2"));
    assert!(again.leave(a, &[]) && again.leave(b, &[]) && !again.leave(b, &[]));
    assert!(again.used().is_empty());
    again.remove(back).unwrap();
}

#[test]
fn containers_get_free_or_fixed_ipv6_addresses() {
    let dir = tempfile::tempdir().unwrap();
    let networks = LocalNetworks::open(dir.path(), &ClusterNetworks::new()).unwrap();
    let six = |name, subnet| NetworkSpec { ipv6: true, ..spec(name, subnet) };
    let back = networks.create(six("back", "fd00:1::/64"), &[]).unwrap().id;
    let mut ids = IdSource::seeded(1);
    let a: TaskId = ids.draw();
    let b: TaskId = ids.draw();
    let reserved = ["fd00:1::2".parse().unwrap()];

    for (container, wanted, expected) in [
        (a, "", Some("fd00:1::3/64")),
        (b, "fd00:1::3", None),
        (b, "fd00:1::1", None),
        (b, "fd00:2::9", None),
        (b, "fd00:1::2", Some("fd00:1::2/64")),
        (b, "", Some("fd00:1::2/64")),
    ] {
        let wanted = v1::ContainerNetwork { ipv6_address: wanted.to_owned(), ..Default::default() };
        let joined = networks.join(back, container, &wanted, Vec::new(), &reserved);
        assert_eq!(joined.ok().map(|it| it.addresses[1].to_string()).as_deref(), expected);
    }
    for refused in [six("other", "fd00:1::/48"), six("other", "fe80::/64")] {
        assert!(networks.create(refused.clone(), &[]).is_err(), "{refused:?}");
    }
}
