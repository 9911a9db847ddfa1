//! The service and the network of the proxy.

mod updates;

use swarm_planner::{ProxyRefusal, check_proxy};
use swarm_types::spec::cluster::HttpsConfig;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget};
use swarm_types::{Change, IdSource, Network, Service, ServiceId, TaskId, validate};

use crate::world::World;

fn route(address: &str) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| _ = spec.annotations.labels.insert("swarm.https".to_owned(), address.to_owned())
}

/// Three nodes, and a routed service whose two tasks run.
fn routed() -> (World, ServiceId) {
    let mut world = World::new(3);
    world.set_history_limit(5);
    let web = world.service_of(2, route("web.internal"));
    world.run();
    (world, web)
}

fn proxy(world: &World) -> Service {
    Service::clone(world.view().proxy().expect("the proxy exists"))
}

fn ids(world: &World, service: ServiceId) -> Vec<TaskId> {
    world.wanted(service).iter().map(|task| task.id).collect()
}

/// Number of wanted tasks with an address on the proxy's network.
fn joined(world: &World, service: ServiceId) -> usize {
    let network = world.view().proxy_network().map(|it| it.id);
    let tasks = world.wanted(service);
    tasks.iter().flat_map(|task| &task.networks).filter(|it| Some(it.network) == network).count()
}

fn set(world: &mut World, edit: impl FnOnce(&mut HttpsConfig)) {
    let mut spec = world.view().cluster().expect("the cluster exists").spec.clone();
    edit(&mut spec.https);
    world.change(Change::UpdateCluster(Box::new(spec)));
    world.run();
}

#[test]
fn proxy_runs_on_every_node_from_the_first_route_to_the_last() {
    let (mut world, web) = routed();
    let Service { id, spec, .. } = proxy(&world);
    assert_eq!((joined(&world, id), joined(&world, web)), (3, 2));
    assert_eq!(world.view().proxy_network().unwrap().ipam[0].subnet.prefix(), 20);
    assert_eq!(*validate(spec.clone(), &mut IdSource::seeded(1)).unwrap(), spec);

    world.change(Change::RemoveService(web));
    world.run();

    let view = world.view();
    assert_eq!((view.services().count(), view.networks().count()), (0, 0));
}

#[test]
fn tasks_are_replaced_only_to_join_or_leave_the_network() {
    let (mut world, _) = routed();
    let api = world.service(2);
    let traefik = proxy(&world).id;
    world.run();
    assert_eq!(joined(&world, api), 0);

    world.update(api, route("api.internal"));
    world.finish(api);
    assert_eq!(joined(&world, api), 2);
    let before = (ids(&world, api), ids(&world, traefik));
    world.update(api, route("other.internal/path"));
    world.run();
    assert_eq!((ids(&world, api), ids(&world, traefik)), before);

    world.update(api, |spec| spec.annotations.labels.clear());
    world.finish(api);
    assert_eq!(joined(&world, api), 0);
}

#[test]
fn proxy_follows_the_settings_and_keeps_a_forced_restart() {
    let (mut world, _) = routed();
    let id = proxy(&world).id;
    let node = world.wanted(id)[0].node.unwrap();
    world.update(id, |spec| spec.task.force_update = 1);

    set(&mut world, |https| {
        https.proxy_image = "traefik:other".to_owned();
        https.proxy_constraints = vec![format!("node.id=={node}")];
    });
    world.finish(id);

    let tasks = world.wanted(id);
    let [task] = tasks.as_slice() else { panic!("{tasks:?}") };
    let image = task.spec().container().unwrap().image.as_str();
    assert_eq!((task.node, image, task.spec().force_update), (Some(node), "traefik:other", 1));
}

#[test]
fn public_name_of_the_page_needs_the_proxy() {
    let mut world = World::new(1);
    world.set_history_limit(5);
    for (host, expected) in [("ui.example.com", true), ("ui.internal", false)] {
        set(&mut world, |https| https.ui_host = host.to_owned());
        assert_eq!(world.view().proxy().is_some(), expected, "{host}");
    }
}

#[test]
fn users_may_only_restart_the_proxy() {
    use ProxyRefusal::{Name, Removal, Update};
    let (mut world, web) = routed();
    let view = world.view();
    let proxy = proxy(&world);
    let network = view.proxy_network().unwrap();
    let web = view.service(&web).unwrap();
    let update = |service: &Service, edit: &dyn Fn(&mut ServiceSpec)| {
        let mut spec = service.spec.clone();
        spec.task.force_update += 1;
        edit(&mut spec);
        vec![Change::UpdateService(service.id, Box::new(spec))]
    };
    let target = NetworkTarget::Network(network.id);
    let attachment = NetworkAttachmentConfig { target, ..Default::default() };
    let join = |spec: &mut ServiceSpec| spec.task.networks = vec![attachment.clone()];
    let mut namesake = Service::new(world.id(), web.spec.clone());
    namesake.spec.annotations.name = "Swarm-Proxy".to_owned();
    let second = Network::new(world.id(), network.spec.clone());

    for (changes, expected) in [
        (update(&proxy, &|_| {}), None),
        (update(&proxy, &|spec| spec.endpoint.ports.clear()), Some(Update)),
        (update(web, &|_| {}), None),
        (update(web, &join), Some(ProxyRefusal::Network)),
        (vec![Change::CreateService(Box::new(namesake))], Some(Name)),
        (vec![Change::CreateNetwork(Box::new(second))], Some(Name)),
        (vec![Change::RemoveService(proxy.id)], Some(Removal)),
        (vec![Change::RemoveNetwork(network.id)], Some(Removal)),
        (vec![Change::RemoveService(web.id)], None),
    ] {
        assert_eq!(check_proxy(&view, &changes).err(), expected, "{changes:?}");
    }
}
