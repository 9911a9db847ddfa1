//! Allocation from the cluster's pools for networks, nodes, services and tasks.

use std::collections::BTreeSet;
use std::net::IpAddr;

use swarm_types::object::host_facts::HostFacts;
use swarm_types::object::node::NodeDescription;
use swarm_types::spec::network::{ENCRYPTED, IpamConfig, IpamSpec, MTU, NetworkSpec};
use swarm_types::spec::service::{
    EndpointMode, PortConfig, Protocol, PublishMode, ServiceMode, ServiceSpec,
};
use swarm_types::spec::task::{
    ContainerRef, NetworkAttachmentConfig, NetworkTarget, TaskRuntime, TaskSpec,
};
use swarm_types::{
    Change, ClusterTime, CreateTask, IdSource, NetworkId, NewTemplate, NodeId, Reason, ServiceId,
    TaskId, TaskState, Timestamp,
};

use crate::world::World;

pub(crate) fn cluster(nodes: usize) -> World {
    let mut world = World::new(nodes);
    world.set_history_limit(5);
    world
}

fn on(network: NetworkId) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        spec.task.networks = vec![NetworkAttachmentConfig {
            target: NetworkTarget::Network(network),
            aliases: vec!["cache".to_owned()],
            ..NetworkAttachmentConfig::default()
        }];
    }
}

pub(crate) fn subnet(text: &str) -> impl FnOnce(&mut NetworkSpec) {
    let subnet = text.parse().expect("a subnet");
    let config = IpamConfig { subnet, range: None, gateway: None, reserved: Default::default() };
    move |spec| spec.ipam = Some(IpamSpec { configs: vec![config], ..IpamSpec::default() })
}

pub(crate) fn publish(published: u16) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        spec.endpoint.ports.push(PortConfig {
            name: String::new(),
            protocol: Protocol::Tcp,
            target: 80,
            published,
            mode: PublishMode::Ingress,
            host_ip: None,
        });
    }
}

fn addresses(world: &World, service: ServiceId) -> Vec<IpAddr> {
    let tasks = world.wanted(service);
    let all = tasks.iter().flat_map(|task| &task.networks).flat_map(|it| &it.addresses);
    all.map(|address| address.ip()).collect()
}

#[test]
fn networks_get_subnets_of_their_own_from_the_pool() {
    let mut world = cluster(1);
    let asked = world.network(subnet("10.0.0.0/24"));
    let networks = [world.network(|_| {}), world.network(|_| {})];

    world.settle();

    let view = world.view();
    let found = |id: NetworkId| {
        let network = view.network(&id).expect("it is there");
        (network.ipam[0].subnet.to_string(), network.ipam[0].gateway.expect("one").to_string())
    };
    assert_eq!(found(asked), ("10.0.0.0/24".to_owned(), "10.0.0.1".to_owned()));
    let chosen = BTreeSet::from(networks.map(|id| found(id).0));
    assert_eq!(chosen, BTreeSet::from(["10.0.1.0/24", "10.0.2.0/24"].map(str::to_owned)));
    let vnis: BTreeSet<u32> = view.networks().flat_map(|it| it.vnis.clone()).collect();
    assert_eq!(vnis.len(), 3);
    let mtu = view.network(&asked).expect("one").driver_options.values().next().cloned();
    assert_eq!(mtu.as_deref(), Some("1450"));
}

#[test]
fn networks_avoid_the_subnets_of_hosts() {
    let mut world = cluster(1);
    let uses = |subnets: &[&str]| {
        let subnets = subnets.iter().map(|it| it.parse().expect("a subnet")).collect();
        move |it: &mut NodeDescription| it.host = HostFacts { subnets, ..HostFacts::default() }
    };
    let first = |world: &mut World| {
        let network = world.network(|_| {});
        world.settle();
        world.view().network(&network).expect("one").ipam[0].subnet.to_string()
    };
    // No subnet can avoid the wide route of this VPN.
    world.node_of(&[], uses(&["10.0.0.0/23", "10.0.3.0/24", "10.0.0.0/8"]));
    assert_eq!(first(&mut world), "10.0.2.0/24");
    assert_eq!(first(&mut world), "10.0.4.0/24");

    // If two nodes report all possible subnets, networks must still be created.
    world.node_of(&[], uses(&["10.0.0.0/9"]));
    world.node_of(&[], uses(&["10.128.0.0/9"]));
    assert_eq!(first(&mut world), "10.0.0.0/24");
}

#[test]
fn a_network_fits_the_nodes_that_are_up() {
    let mut world = cluster(1);
    let has = |mtu| move |it: &mut NodeDescription| it.underlay_mtu = mtu;
    world.node_of(&[], has(9000));
    world.node_of(&[], has(1500));
    world.node_of(&[], has(90));
    let down = world.node_of(&[], has(1300));
    world.down(down);
    let network = world.network(|_| {});

    world.settle();

    let view = world.view();
    let options = &view.network(&network).expect("one").driver_options;
    assert_eq!(options.values().next().map(String::as_str), Some("1450"));
}

#[test]
fn chosen_ports_avoid_those_that_hosts_listen_on() {
    let mut world = cluster(1);
    let tcp_ports = vec![30_000, 30_001];
    world.node_of(&[], |it| it.host = HostFacts { tcp_ports, ..HostFacts::default() });
    world.network(|spec| spec.ingress = true);
    let web = world.service_of(1, publish(0));

    world.settle();

    let published = world.view().service(&web).expect("one").endpoint.ports[0].published;
    assert_eq!(published, 30_002);
}

#[test]
fn host_mode_ports_are_opened_where_no_process_has_them() {
    let mut world = cluster(0);
    let tcp_ports = vec![80];
    world.node_of(&[], |it| it.host = HostFacts { tcp_ports, ..HostFacts::default() });
    let free = world.node_of(&[], |_| {});
    let web = world.service_of(2, |spec| {
        publish(80)(spec);
        spec.endpoint.ports[0].mode = PublishMode::Host;
    });

    world.settle();

    let nodes: Vec<_> = world.wanted(web).iter().filter_map(|task| task.node).collect();
    assert_eq!(nodes, [free]);
}

#[test]
fn tasks_and_services_get_unique_addresses() {
    let mut world = cluster(2);
    let network = world.network(|_| {});
    let web = world.service_of(3, on(network));
    let db = world.service_of(1, on(network));

    world.settle();

    let view = world.view();
    let vip = |id| view.service(&id).expect("it is there").endpoint.virtual_ips[0].address.ip();
    let mut all = [addresses(&world, web), addresses(&world, db)].concat();
    all.extend([vip(web), vip(db)]);
    let distinct: BTreeSet<IpAddr> = all.iter().copied().collect();
    assert_eq!((all.len(), distinct.len()), (6, 6));
    assert!(world.wanted(web).iter().all(|task| task.status.state == TaskState::Assigned));
    assert_eq!(world.wanted(web)[0].networks[0].aliases, ["cache"]);
}

#[test]
fn services_and_tasks_get_an_address_of_each_ip_version() {
    let mut world = cluster(1);
    let network = world.network(|spec| {
        subnet("fd00:5::/64")(spec);
        spec.ipv6 = true;
    });
    let at = |address: &'static str| {
        move |spec: &mut ServiceSpec| {
            on(network)(spec);
            spec.task.networks[0].addresses = vec![address.to_owned()];
        }
    };
    let dns = world.service_of(2, at("fd00:5::53"));
    world.settle();
    let others = ["fd00:5::53", "fd00:5::1", "fd00:6::2"].map(|it| world.service_of(1, at(it)));

    world.run();

    let view = world.view();
    let own = &view.service(&dns).expect("it is there").endpoint.virtual_ips;
    assert!(own[0].address.is_ipv4(), "{own:?}");
    assert_eq!(own[1].address.to_string(), "fd00:5::53/64");
    let of_tasks = addresses(&world, dns);
    assert_eq!(
        of_tasks.iter().map(IpAddr::is_ipv6).collect::<Vec<_>>(),
        [false, true, false, true]
    );
    assert_ne!(of_tasks[1], of_tasks[3]);
    for (other, expected) in others.into_iter().zip(["is taken", "is taken", "in no subnet"]) {
        let task = world.wanted_in(other, 1);
        assert!(task.status.error().contains(expected), "{:?}", task.status);
    }
}

#[test]
fn service_with_several_tasks_has_its_fixed_address_as_virtual_address() {
    let mut world = cluster(1);
    let network = world.network(subnet("10.5.0.0/24"));
    let at = |address: &str| {
        let address = address.to_owned();
        move |spec: &mut ServiceSpec| {
            on(network)(spec);
            spec.task.networks[0].addresses = vec![address];
        }
    };
    let dns = world.service_of(2, at("10.5.0.53"));
    world.settle();
    let others = ["10.5.0.53", "192.0.2.1"].map(|address| world.service_of(1, at(address)));

    world.run();

    let view = world.view();
    let address = view.service(&dns).expect("it is there").endpoint.virtual_ips[0].address;
    assert_eq!(address.to_string(), "10.5.0.53/24");
    for (other, expected) in others.into_iter().zip(["is taken", "in no subnet of network"]) {
        let task = world.wanted_in(other, 1);
        assert!(task.status.error().contains(expected), "{:?}", task.status);
    }
}

#[test]
fn published_ports_give_a_service_an_address_on_the_ingress_network() {
    let mut world = cluster(1);
    let ingress = world.network(|spec| spec.ingress = true);
    let web = world.service_of(1, publish(80));

    world.settle();

    let view = world.view();
    let addresses = &view.service(&web).expect("one").endpoint.virtual_ips;
    let networks: Vec<_> = addresses.iter().map(|it| it.network).collect();
    assert_eq!(networks, [ingress]);
    assert_eq!(view.network(&ingress).expect("one").ipam[0].subnet.prefix(), 20);
}

#[test]
fn a_service_with_dns_round_robin_has_no_address() {
    let mut world = cluster(1);
    let network = world.network(|_| {});
    let web = world.service_of(1, |spec| {
        on(network)(spec);
        spec.endpoint.mode = EndpointMode::DnsRr;
    });

    world.settle();

    assert!(world.view().service(&web).expect("one").endpoint.virtual_ips.is_empty());
    assert_eq!(addresses(&world, web).len(), 1);
}

#[test]
fn full_network_reports_exhaustion_and_reuses_freed_address() {
    let mut world = cluster(1);
    // Eight addresses: two are reserved, one is the gateway, one belongs to the service, and four
    // are left for tasks.
    let network = world.network(subnet("10.0.0.0/29"));
    let web = world.service_of(6, on(network));

    world.run();

    let short: Vec<_> =
        world.wanted(web).into_iter().filter(|it| it.status.state == TaskState::New).collect();
    assert_eq!(short.len(), 2);
    assert!(
        short[0].status.error().contains("no address left in network"),
        "{:?}",
        short[0].status
    );

    world.scale(web, 4);
    world.run();
    assert!(world.wanted(web).iter().all(|task| task.status.state == TaskState::Running));
}

#[test]
fn a_service_waits_for_its_network_and_starts_when_that_is_ready() {
    let mut world = World::new(1);
    let network = world.network(|_| {});
    let web = world.service_of(1, on(network));
    world.settle();
    assert_eq!(world.wanted(web)[0].status.state, TaskState::New);

    // Without a cluster there is no address pool. This creates the cluster.
    world.set_history_limit(5);
    world.settle();

    assert_eq!(world.wanted(web)[0].status.state, TaskState::Assigned);
}

#[test]
fn published_ports_are_chosen_once_and_stay() {
    let mut world = cluster(1);
    let ingress = world.network(|spec| spec.ingress = true);
    let web = world.service_of(1, publish(0));
    let api = world.service_of(1, publish(0));
    let fixed = world.service_of(1, publish(8080));
    world.settle();

    let ports = |world: &World, id| {
        let view = world.view();
        let service = view.service(&id).expect("it is there");
        service.endpoint.ports.iter().map(|port| port.published).collect::<Vec<_>>()
    };
    let before = ports(&world, web);
    let chosen = BTreeSet::from([before.clone(), ports(&world, api), ports(&world, fixed)]);
    assert_eq!(chosen, BTreeSet::from([vec![30_000], vec![30_001], vec![8080]]));
    assert_eq!(world.wanted(web)[0].networks[0].network, ingress);

    world.update(web, |spec| spec.mode = ServiceMode::Replicated { replicas: 2 });
    world.settle();
    assert_eq!(ports(&world, web), before);
}

#[test]
fn every_node_gets_an_address_on_the_ingress_network() {
    let mut world = cluster(2);
    world.network(|spec| spec.ingress = true);
    world.settle();
    world.node();
    world.settle();

    let view = world.view();
    let all: BTreeSet<IpAddr> =
        view.nodes().flat_map(|node| &node.attachments).map(|it| it.address.ip()).collect();
    assert_eq!(all.len(), 3);
}

/// Plans, and rejects every group because an address is in use. Returns the number of groups.
fn refuse(world: &mut World) -> usize {
    let view = world.view();
    let plan = swarm_planner::round(&view, &mut world.dirty, &mut IdSource::seeded(3), world.now);
    plan.groups.iter().for_each(|group| world.dirty.retry_when_released(group));
    plan.groups.len()
}

#[test]
fn networks_and_nodes_are_planned_again_when_something_was_released() {
    let mut world = cluster(1);
    let ingress = world.network(|spec| spec.ingress = true);
    let release = |world: &mut World| {
        let secret = world.secret();
        world.change(Change::RemoveSecret(secret));
    };

    assert_eq!((refuse(&mut world), world.settle()), (1, 0));
    release(&mut world);
    world.step();
    assert!(!world.view().network(&ingress).expect("it is there").vnis.is_empty());

    assert_eq!((refuse(&mut world), world.settle()), (1, 0));
    release(&mut world);
    world.settle();
    assert_eq!(world.view().nodes().next().expect("a node").attachments.len(), 1);
}

#[test]
fn a_network_gets_the_subnet_of_one_that_was_removed() {
    let mut world = cluster(1);
    let mut small = world.view().cluster().expect("it is there").as_ref().clone();
    small.address_pools = vec!["10.0.0.0/24".parse().expect("a subnet")];
    world.change(Change::SetCluster(Box::new(small)));
    let networks = [world.network(|_| {}), world.network(|_| {})];
    world.settle();
    let has_subnet = |world: &World, id: &NetworkId| {
        !world.view().network(id).expect("it is there").vnis.is_empty()
    };
    let (first, second): (Vec<&NetworkId>, Vec<_>) =
        networks.iter().partition(|id| has_subnet(&world, id));
    assert_eq!((first.len(), second.len()), (1, 1));

    world.change(Change::RemoveNetwork(*first[0]));
    world.settle();

    assert!(has_subnet(&world, second[0]));
}

#[test]
fn task_reports_a_missing_subnet_only_if_the_pools_are_exhausted() {
    let mut world = cluster(1);
    let mut small = world.view().cluster().expect("it is there").as_ref().clone();
    small.address_pools = vec!["10.0.0.0/24".parse().expect("a subnet")];
    world.change(Change::SetCluster(Box::new(small)));
    for is_exhausted in [false, true] {
        let network = world.network(|_| {});
        let web = world.service_of(1, on(network));

        world.step();

        let error = world.wanted_in(web, 1).status.error();
        assert_eq!(error.contains("pools are exhausted"), is_exhausted, "{error}");
        assert_eq!(error.is_empty(), !is_exhausted, "{error}");
        world.settle();
        assert_eq!(world.wanted_in(web, 1).node.is_none(), is_exhausted);
    }
}

#[test]
fn a_released_network_can_be_removed() {
    let mut world = cluster(1);
    let network = world.network(|_| {});
    let web = world.service_of(2, on(network));
    world.run();
    assert!(world.try_change(Change::RemoveNetwork(network)).is_err());

    world.change(Change::RemoveService(web));
    world.run();

    world.change(Change::RemoveNetwork(network));
    assert_eq!(world.settle(), 0);
}

/// Attaches a container of another program on that node to the network.
fn attach(world: &mut World, node: NodeId, network: NetworkId, address: &str) -> TaskId {
    let wanted = NetworkAttachmentConfig {
        target: NetworkTarget::Network(network),
        addresses: Some(address.to_owned()).filter(|it| !it.is_empty()).into_iter().collect(),
        ..NetworkAttachmentConfig::default()
    };
    let spec = TaskSpec {
        runtime: TaskRuntime::Attachment(ContainerRef { id: "mine".to_owned() }),
        networks: vec![wanted],
        ..TaskSpec::default()
    };
    let id = world.task_id();
    world.change(Change::CreateTask(Box::new(CreateTask {
        id,
        template: NewTemplate::Attachment(Box::new(spec)),
        slot: 0,
        node: Some(node),
        desired: TaskState::Running,
        replaces: None,
        start_after: ClusterTime::default(),
        job_iteration: None,
        earlier_attempts: 0,
        is_move: false,
        earlier_starts: Vec::new(),
    })));
    id
}

#[test]
fn an_attached_container_has_an_address_until_its_node_reports_its_end() {
    let mut world = cluster(1);
    let node = world.node();
    let network = world.network(subnet("10.5.0.0/24"));
    let chosen = attach(&mut world, node, network, "10.5.0.9");
    let drawn = attach(&mut world, node, network, "");

    world.run();

    let addresses = [chosen, drawn].map(|id| world.task(id).networks[0].addresses[0].to_string());
    assert_eq!(addresses[0], "10.5.0.9/24");
    assert!(addresses[1].starts_with("10.5.0.") && addresses[1] != addresses[0]);
    assert_eq!([chosen, drawn].map(|id| world.task(id).node), [Some(node); 2]);
    assert!(world.try_change(Change::RemoveNetwork(network)).is_err());

    world.report(chosen, TaskState::Complete);
    world.run();
    assert!(world.view().task(&chosen).is_none());

    let refuse_until = Timestamp::default();
    world.change(Change::RemoveNode { node, refuse_until });
    world.run();
    assert!(world.view().task(&drawn).is_none());
    world.change(Change::RemoveNetwork(network));
}

#[test]
fn a_container_that_never_got_an_address_leaves_nothing_behind() {
    let mut world = cluster(1);
    let node = world.node();
    let network = world.network(subnet("10.5.0.0/24"));
    let outside = attach(&mut world, node, network, "192.0.2.1");
    world.run();
    assert!(
        world.task(outside).status.error().contains("in no subnet"),
        "{:?}",
        world.task(outside)
    );

    let reason = Reason::AttachTimeout;
    world.change(Change::SetDesired { task: outside, desired: TaskState::Remove, reason });
    world.run();

    world.change(Change::RemoveNetwork(network));
}

#[test]
fn tasks_of_encrypted_networks_run_where_the_kernel_can_encrypt() {
    let mut world = cluster(1);
    let encrypts = |it: &mut NodeDescription| it.host.encrypts = true;
    let secure = world.network(|spec| {
        spec.driver.options.insert(ENCRYPTED.to_owned(), String::new());
    });
    let web = world.service_of(2, on(secure));
    world.settle();
    let view = world.view();
    let mtu = view.network(&secure).expect("one").driver_options.values().next().cloned();
    assert_eq!(mtu.as_deref(), Some("1408"));
    let waits = world.wanted_in(web, 1).status.error();
    assert_eq!(waits, "no suitable node (the kernel cannot encrypt networks on 1 node)");

    let able = world.node_of(&[], encrypts);
    world.settle();

    assert_eq!(world.count_on(web, able), 2);
}

fn encrypt_networks(world: &mut World, is_on: bool) {
    let mut spec = world.view().cluster().expect("the cluster exists").spec.clone();
    spec.encrypt_networks = Some(is_on);
    world.change(Change::UpdateCluster(Box::new(spec)));
    world.settle();
}

/// Whether the network is encrypted, and its MTU.
fn data_path(world: &World, id: NetworkId) -> (bool, u32) {
    let view = world.view();
    let network = view.network(&id).expect("one");
    (network.is_encrypted(), network.driver_options[MTU].parse().expect("a number"))
}

#[test]
fn cluster_setting_encrypts_every_overlay_and_replaces_no_task() {
    let mut world = cluster(0);
    world.node_of(&[], |it| it.host.encrypts = true);
    let mut with_option = |key: &str, value: &str| {
        world.network(|spec| drop(spec.driver.options.insert(key.to_owned(), value.to_owned())))
    };
    let secure = with_option(ENCRYPTED, "");
    let sized = with_option(MTU, "1400");
    let large = with_option(MTU, "1450");
    let back = world.network(|_| {});
    let ingress = world.network(|spec| spec.ingress = true);
    let lan = world.network(|spec| "macvlan".clone_into(&mut spec.driver.name));
    let web = world.service_of(1, on(back));
    world.run();
    let task = world.wanted_in(web, 1).id;
    let all = [back, ingress, secure, sized, large, lan];

    encrypt_networks(&mut world, true);
    let later = world.network(|_| {});
    world.settle();

    let expected =
        [(true, 1408), (true, 1408), (true, 1408), (true, 1400), (true, 1408), (false, 1450)];
    assert_eq!(all.map(|id| data_path(&world, id)), expected);
    assert_eq!(data_path(&world, later), (true, 1408));

    encrypt_networks(&mut world, false);

    let expected =
        [(false, 1408), (false, 1408), (true, 1408), (false, 1400), (false, 1408), (false, 1450)];
    assert_eq!(all.map(|id| data_path(&world, id)), expected);
    assert_eq!(world.wanted_in(web, 1).id, task);
}

#[test]
fn encryption_keeps_the_mtu_that_ipv6_needs() {
    for (underlay, expected) in [(1450, 1356), (1340, 1280), (1280, 1188)] {
        let mut world = cluster(0);
        world.node_of(&[], |it| it.underlay_mtu = underlay);
        let back = world.network(|_| {});
        world.settle();

        encrypt_networks(&mut world, true);

        assert_eq!(data_path(&world, back), (true, expected), "{underlay}");
    }
}
