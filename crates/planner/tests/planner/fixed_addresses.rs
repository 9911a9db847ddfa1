//! The fixed address of a service with one task is the address of that task.

use std::time::Duration;

use swarm_types::object::service::UpdateState;
use swarm_types::spec::service::{ServiceSpec, UpdateConfig, UpdateOrder};
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget};
use swarm_types::{NetworkId, ServiceId, TaskState};

use crate::networks::{cluster, subnet};
use crate::world::World;

const IPV4: &str = "10.5.0.5";

fn on(network: NetworkId, addresses: &[&str]) -> impl FnOnce(&mut ServiceSpec) {
    let addresses = addresses.iter().map(ToString::to_string).collect();
    let target = NetworkTarget::Network(network);
    move |spec| {
        spec.task.networks =
            vec![NetworkAttachmentConfig { target, addresses, ..Default::default() }];
    }
}

/// Lets updates and their monitor periods end.
fn converge(world: &mut World) {
    for _ in 0..10 {
        world.run();
        world.pass(Duration::from_secs(6));
    }
}

/// Whether the address is virtual, and for each running task whether it has the address.
fn holders(world: &World, service: ServiceId, address: &str) -> (bool, Vec<bool>) {
    let view = world.view();
    let mut virtual_ips = view.service(&service).expect("it exists").endpoint.virtual_ips.iter();
    let running =
        view.tasks_of_service(&service).filter(|it| it.status.state == TaskState::Running);
    let tasks = running.map(|task| {
        task.networks.iter().flat_map(|it| &it.addresses).any(|it| it.ip().to_string() == address)
    });
    (virtual_ips.any(|it| it.address.ip().to_string() == address), tasks.collect())
}

#[test]
fn each_task_gets_the_address_of_its_predecessor_in_both_update_orders() {
    for (range, address) in [("10.5.0.0/24", IPV4), ("fd00:5::/64", "fd00:5::53")] {
        for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
            let mut world = cluster(2);
            let network = world.network(|spec| {
                subnet(range)(spec);
                spec.ipv6 = address != IPV4;
            });
            let dns = world.service_of(1, |spec| {
                on(network, &[address])(spec);
                spec.update = Some(UpdateConfig { order, ..UpdateConfig::default() });
            });
            converge(&mut world);
            let first = world.wanted_in(dns, 1).id;

            world.update(dns, |spec| spec.task.force_update += 1);
            converge(&mut world);

            assert_ne!(world.wanted_in(dns, 1).id, first);
            assert_eq!(holders(&world, dns, address), (false, vec![true]), "{address} {order:?}");
            assert_eq!(world.view().service(&dns).expect("it exists").endpoint.virtual_ips, []);
        }
    }
}

#[test]
fn address_passes_between_task_and_service_with_each_scaling() {
    let mut world = cluster(2);
    let network = world.network(subnet("10.5.0.0/24"));
    let dns = world.service_of(1, on(network, &[IPV4]));

    for replicas in [1, 2, 1, 0, 3, 0, 1] {
        world.scale(dns, replicas);
        converge(&mut world);

        let tasks = vec![replicas == 1; usize::try_from(replicas).unwrap()];
        assert_eq!(holders(&world, dns, IPV4), (replicas > 1, tasks), "{replicas} replicas");
    }
}

#[test]
fn no_other_task_gets_the_address_while_its_service_has_no_task() {
    let mut world = cluster(1);
    let network = world.network(subnet("10.5.0.0/29"));
    let dns = world.service_of(0, on(network, &[IPV4]));
    world.service_of(8, on(network, &[]));
    converge(&mut world);

    world.scale(dns, 1);
    converge(&mut world);

    assert_eq!(holders(&world, dns, IPV4), (false, vec![true]));
}

#[test]
fn address_leaves_a_node_that_is_down_except_on_a_macvlan_network() {
    for driver in ["overlay", "macvlan"] {
        let mut world = cluster(2);
        let network = world.network(|spec| {
            subnet("10.5.0.0/24")(spec);
            driver.clone_into(&mut spec.driver.name);
        });
        let dns = world.service_of(1, on(network, &[IPV4]));
        converge(&mut world);
        let lost = world.wanted_in(dns, 1).node.expect("it runs");

        world.down(lost);
        converge(&mut world);

        let has_moved = world.wanted(dns).iter().any(|it| it.node.is_some_and(|node| node != lost));
        assert_eq!(has_moved, driver == "overlay");
        assert_eq!(holders(&world, dns, IPV4), (false, vec![true]), "{driver}");
    }
}

#[test]
fn old_task_keeps_the_address_if_no_node_suits_its_successor() {
    let mut world = cluster(2);
    let network = world.network(subnet("10.5.0.0/24"));
    let dns = world.service_of(1, on(network, &[IPV4]));
    converge(&mut world);
    let first = world.wanted_in(dns, 1).id;

    world.update(dns, |spec| spec.task.placement.constraints = vec!["node.labels.typo==1".into()]);
    converge(&mut world);

    assert_eq!(world.task(first).status.state, TaskState::Running);
    assert_eq!(world.update_state(dns), Some(UpdateState::Paused));
}

#[test]
fn slow_stop_of_the_old_task_does_not_fail_the_update() {
    let mut world = cluster(1);
    let network = world.network(subnet("10.5.0.0/24"));
    let dns = world.service_of(1, on(network, &[IPV4]));
    converge(&mut world);

    world.update(dns, |spec| spec.task.force_update += 1);
    for _ in 0..3 {
        world.settle();
        world.pass(Duration::from_secs(20));
    }
    converge(&mut world);

    assert_eq!(world.update_state(dns), Some(UpdateState::Completed));
    assert_eq!(holders(&world, dns, IPV4), (false, vec![true]));
}
