//! The rules of routes: who may have a host name, the ports of the proxy, and own certificates.

use swarm_types::route::{CERTIFICATE_LABEL, LABEL};
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::spec::cluster::ClusterSpec;
use swarm_types::spec::service::{Protocol, PublishMode, ServiceSpec};
use swarm_types::*;

use crate::kit::*;
use crate::refusals::{create, refuse};

fn routed(name: &str, stack: &str, addresses: &str) -> ServiceSpec {
    let mut spec = spec(name);
    let labels = [(NAMESPACE_LABEL, stack), (LABEL, addresses)];
    spec.annotations.labels.extend(labels.map(|(key, value)| (key.to_owned(), value.to_owned())));
    swarm_types::labels::derive(&mut spec);
    spec
}

fn on_port(mut spec: ServiceSpec, port: u16, protocol: Protocol) -> ServiceSpec {
    spec.endpoint = publishing("", PublishMode::Host).endpoint;
    spec.endpoint.ports[0].published = port;
    spec.endpoint.ports[0].protocol = protocol;
    spec
}

fn add(world: &mut World, spec: ServiceSpec) -> ServiceId {
    let name = spec.annotations.name.clone();
    let change = create(world, spec);
    world.must(change);
    world.view().service_by_name(&name).unwrap().id
}

fn refuse_new(world: &mut World, spec: ServiceSpec, why: &str) {
    assert!(!world.view().can_take(world.ids.draw(), &spec), "{why}");
    let change = create(world, spec);
    refuse(world, change, why);
}

fn listed(world: &World) -> Vec<String> {
    let view = world.view();
    let routes = view.routes();
    routes.map(|(it, route)| format!("{} {}", route.address(), it.spec.annotations.name)).collect()
}

#[test]
fn host_name_belongs_to_one_stack_until_its_last_route_is_gone() {
    let mut world = World::new();
    let web = add(&mut world, routed("web", "shop", "b.example a.example"));
    let api = add(&mut world, routed("api", "shop", "a.example/api"));
    assert_eq!(listed(&world), ["a.example web", "a.example/api api", "b.example web"]);

    refuse_new(&mut world, routed("x", "bank", "A.example/x"), "service web (of shop)");
    refuse_new(&mut world, routed("x", "", "b.example/x"), "belongs to one stack");
    refuse_new(&mut world, routed("x", "shop", "a.example/api/"), "in use by service api");

    world.must(Change::UpdateService(web, Box::new(spec("web"))));
    world.must(Change::RemoveService(api));
    add(&mut world, routed("x", "bank", "a.example"));
    refuse(&mut world, Change::RollbackService(web, Box::new(rollback())), "service x (of bank)");
    assert_eq!(listed(&world), ["a.example x"]);
}

#[test]
fn services_of_one_write_can_exchange_their_addresses() {
    let mut world = World::new();
    let blue = add(&mut world, routed("blue", "shop", "a.example"));
    let green = add(&mut world, routed("green", "shop", "b.example"));

    let exchanged = world.act(vec![
        Change::UpdateService(blue, Box::new(routed("blue", "shop", "b.example"))),
        Change::UpdateService(green, Box::new(routed("green", "shop", "a.example"))),
    ]);

    exchanged.unwrap();
    assert_eq!(listed(&world), ["a.example green", "b.example blue"]);
}

#[test]
fn routes_and_published_ports_of_the_proxy_exclude_each_other() {
    for port in [80, 443] {
        let mut world = World::new();
        let web = routed("web", "shop", "a.example");
        let nginx = spec("nginx");
        let why = |service| format!("service {service} publishes port {port}");

        refuse_new(&mut world, on_port(web.clone(), port, Protocol::Tcp), &why("web"));
        let first = add(&mut world, on_port(nginx.clone(), port, Protocol::Tcp));
        refuse_new(&mut world, web.clone(), &why("nginx"));
        world.must(Change::RemoveService(first));
        add(&mut world, web);
        refuse_new(&mut world, on_port(nginx.clone(), port, Protocol::Tcp), &why("nginx"));
        add(&mut world, on_port(nginx, port, Protocol::Udp));
    }
}

#[test]
fn web_page_shares_its_host_name_with_no_route() {
    let mut world = World::new();
    let founded = cluster(world.ids.draw());
    world.must(Change::CreateCluster(Box::new(founded)));
    let set = |host: &str| {
        let mut spec = ClusterSpec::default();
        spec.https.ui_host = host.to_owned();
        Change::UpdateCluster(Box::new(spec))
    };
    add(&mut world, routed("web", "shop", "a.internal/x"));

    refuse(&mut world, set("a.internal"), "in use by service web");
    world.must(set("ui.internal"));
    refuse_new(&mut world, routed("x", "shop", "ui.internal/x"), "web page");
}

#[test]
fn secret_of_a_certificate_can_be_rotated_but_not_removed() {
    let mut world = World::new();
    let mut web = routed("web", "shop", "a.example");
    web.annotations.labels.insert(CERTIFICATE_LABEL.to_owned(), "pem".to_owned());
    swarm_types::labels::derive(&mut web);
    refuse_new(&mut world, web.clone(), "secret not found: pem");
    let old = world.secret("pem");
    add(&mut world, web);

    let new = secret(world.ids.draw(), "pem");
    let rotation = vec![
        Change::RenameSecret(old, named("pem.v1")),
        Change::CreateSecret(Box::new(new.clone())),
    ];
    world.act(rotation).unwrap();

    world.must(Change::RemoveSecret(old));
    refuse(&mut world, Change::RemoveSecret(new.id), "in use by service web");
}
