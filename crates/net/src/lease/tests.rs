use proptest::prelude::*;

use super::*;

fn subnet(prefix: u8) -> Ipv4Network {
    Ipv4Network::new(Ipv4Addr::new(10, 9, 0, 0), prefix).unwrap()
}

fn request(ports: &[u16]) -> AttachRequest {
    let port = |published| HostPort { target: 80, published, ..HostPort::default() };
    let ports = ports.iter().map(|port_| port(*port_)).collect();
    AttachRequest { mode: Mode::Gateway, ports, networks: Vec::new(), avoids_mesh: false }
}

#[test]
fn freed_address_is_reused_last() {
    let dir = tempfile::tempdir().unwrap();
    let mut leases = Ipam::open(dir.path(), subnet(29)).unwrap();

    let first = leases.lease("a", &request(&[]), |_, _| true).unwrap().address;
    leases.release("a").unwrap();
    let mut seen = Vec::new();
    for _ in 0..4 {
        seen.push(leases.lease("b", &request(&[]), |_, _| true).unwrap().address);
        leases.release("b").unwrap();
    }

    assert!(!seen.contains(&first), "{first:?} came again in {seen:?}");
    assert_eq!(leases.lease("c", &request(&[]), |_, _| true).unwrap().address, first);
}

#[test]
fn restart_does_not_reuse_recently_freed_address() {
    let dir = tempfile::tempdir().unwrap();
    let mut leases = Ipam::open(dir.path(), subnet(16)).unwrap();
    let freed = leases.lease("a", &request(&[]), |_, _| true).unwrap().address;
    leases.release("a").unwrap();

    let mut again = Ipam::open(dir.path(), subnet(16)).unwrap();

    assert_ne!(again.lease("b", &request(&[]), |_, _| true).unwrap().address, freed);
}

#[test]
fn full_subnet_returns_error() {
    let dir = tempfile::tempdir().unwrap();
    let mut leases = Ipam::open(dir.path(), subnet(30)).unwrap();
    leases.lease("a", &request(&[]), |_, _| true).unwrap();

    let refused = leases.lease("b", &request(&[]), |_, _| true);

    assert!(matches!(refused, Err(NetError::NoAddressLeft(_))), "{refused:?}");
}

#[test]
fn a_port_of_a_process_or_of_a_task_is_refused_with_its_owner() {
    let dir = tempfile::tempdir().unwrap();
    let mut leases = Ipam::open(dir.path(), subnet(24)).unwrap();
    leases.lease("a", &request(&[8080]), |_, _| true).unwrap();

    let of_task = leases.lease("b", &request(&[8080]), |_, _| true).unwrap_err();
    let of_process = leases.lease("b", &request(&[22]), |_, at| at.port() != 22).unwrap_err();
    let twice = leases.lease("b", &request(&[90, 90]), |_, _| true).unwrap_err();

    assert_eq!(of_task.to_string(), "host port 8080/tcp is already in use by task a");
    assert_eq!(
        of_process.to_string(),
        "host port 22/tcp is already in use by a process of this host"
    );
    assert_eq!(twice.to_string(), "host port 90/tcp is already in use by the same task");
    assert_eq!(leases.get("b"), None);
}

#[test]
fn a_port_is_shared_by_address_and_taken_from_a_range() {
    let dir = tempfile::tempdir().unwrap();
    let mut leases = Ipam::open(dir.path(), subnet(24)).unwrap();
    let mut lease = |id: &str, address: [u8; 4], last| {
        let address = (address != [0; 4]).then(|| address.into());
        let port = HostPort { published: 80, last, address, ..HostPort::default() };
        let request = AttachRequest { ports: vec![port], ..request(&[]) };
        leases.lease(id, &request, |_, at| at.port() != 81).ok().map(|it| it.ports[0].published)
    };

    assert_eq!(lease("a", [127, 0, 0, 1], 0), Some(80));
    assert_eq!(lease("b", [192, 0, 2, 1], 0), Some(80));
    assert_eq!((lease("c", [192, 0, 2, 1], 0), lease("c", [0; 4], 0)), (None, None));
    assert_eq!((lease("c", [0; 4], 81), lease("c", [0; 4], 82)), (None, Some(82)));
    assert_eq!(lease("c", [0; 4], 82), Some(82), "it is kept");
}

#[test]
fn dynamic_port_survives_restart_without_new_probe() {
    let dir = tempfile::tempdir().unwrap();
    let mut leases = Ipam::open(dir.path(), subnet(24)).unwrap();
    let chosen = leases.lease("a", &request(&[0, 0]), |_, _| true).unwrap();

    let mut again = Ipam::open(dir.path(), subnet(24)).unwrap();

    assert_eq!(again.lease("a", &request(&[0, 0]), |_, _| false).unwrap(), chosen);
    assert_ne!(chosen.ports[0].published, chosen.ports[1].published);
}

/// After a reboot a kept port has no task, and a process of the host may use it.
#[test]
fn fixed_port_is_probed_again_after_reboot() {
    let dir = tempfile::tempdir().unwrap();
    let mut leases = Ipam::open(dir.path(), subnet(24)).unwrap();
    leases.lease("a", &request(&[8080]), |_, _| true).unwrap();
    leases.lease("b", &request(&[0]), |_, _| true).unwrap();

    let mut again = Ipam::open(dir.path(), subnet(24)).unwrap();
    again.free_ports(|_| false);
    let refused = again.lease("a", &request(&[8080]), |_, _| false).unwrap_err();
    let chosen = again.lease("b", &request(&[0]), |_, _| true).unwrap();

    assert_eq!(
        refused.to_string(),
        "host port 8080/tcp is already in use by a process of this host"
    );
    assert!(chosen.ports[0].published != 0);
}

#[test]
fn an_unreadable_lease_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    drop(Ipam::open(dir.path(), subnet(24)).unwrap());
    fs::write(dir.path().join("leases/a"), "addr").unwrap();
    fs::write(dir.path().join("leases/b"), "address 192.168.0.1\n").unwrap();

    let leases = Ipam::open(dir.path(), subnet(24)).unwrap();

    assert!(leases.all().is_empty());
}

#[derive(Clone, Debug)]
enum Step {
    Lease(u8, Vec<u16>),
    Release(u8),
    Reopen,
}

fn step() -> impl Strategy<Value = Step> {
    let ports = prop::collection::vec(0..3_u16, 0..3);
    prop_oneof![
        4 => (0..8_u8, ports).prop_map(|(id, ports)| Step::Lease(id, ports)),
        2 => (0..8_u8).prop_map(Step::Release),
        1 => Just(Step::Reopen),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// No address or port ever has two owners, in memory and on disk.
    #[test]
    fn nothing_is_leased_twice(steps in prop::collection::vec(step(), 0..40)) {
        let dir = tempfile::tempdir().unwrap();
        let mut leases = Ipam::open(dir.path(), subnet(29)).unwrap();
        for step in steps {
            match step {
                Step::Lease(id, ports) => {
                    let _ = leases.lease(&id.to_string(), &request(&ports), |_, _| true);
                }
                Step::Release(id) => leases.release(&id.to_string()).unwrap(),
                Step::Reopen => {
                    let before = leases.all().clone();
                    leases = Ipam::open(dir.path(), subnet(29)).unwrap();
                    prop_assert_eq!(leases.all(), &before);
                }
            }
            let all = leases.all().values();
            let addresses: Vec<_> = all.clone().filter_map(|lease| lease.address).collect();
            let ports: Vec<_> = all.flat_map(|lease| &lease.ports).collect();
            let different = |published: &BTreeSet<u16>| published.len() == ports.len();
            prop_assert_eq!(addresses.iter().collect::<BTreeSet<_>>().len(), addresses.len());
            prop_assert!(different(&ports.iter().map(|port| port.published).collect()));
            prop_assert!(!addresses.contains(&leases.gateway()));
        }
    }
}
