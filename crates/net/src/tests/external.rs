use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use swarm_types::spec::service::Protocol::Tcp;

use super::cluster::{Lan, Node, endpoint, network, service};
use super::world::{ask, links, serve, within};
use crate::netlink::Socket;
use crate::netlink::nft::{self, Family};
use crate::netlink::route::{self, RouteSocket};
use crate::{NetError, netns};

const A: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 11);
const B: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 12);
const VIRTUAL: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 2);

fn adopt(node: &Node, id: &str, path: &Path, interface: &str) -> Result<u64, NetError> {
    let id = id.to_owned();
    let path = path.to_owned();
    let interface = interface.to_owned();
    node.run(|net| async move { net.adopt(&id, &path, &interface).await })
}

fn names(path: &Path) -> Vec<String> {
    links(Some(path)).into_iter().map(|link| link.name).collect()
}

/// A container on node one, and a task of `web` on node two.
#[test]
#[ignore = "needs root"]
fn an_external_container_uses_the_network_and_leaves_as_it_came() {
    let lan = Lan::new();
    let mut one = lan.node(1);
    let two = lan.node(2);
    let mut back = network(1);
    back.endpoints.insert(A, endpoint(&one, "a", ""));
    back.endpoints.insert(B, endpoint(&two, "b", "web"));
    back.services.insert("web".to_owned(), service("web", Some(VIRTUAL)));
    one.apply(&[&back]).unwrap();
    two.apply(&[&back]).unwrap();
    let b = two.attach("b", &[(&back, B)]);
    serve(Some(&b.netns), Tcp, 80);
    let container = one.options.run_dir.join("container");
    netns::make_elsewhere(&container, || Ok(())).unwrap();

    assert_eq!(adopt(&one, "a", &container, "eth7").ok(), netns::number(&container));
    let attached = one.attach("a", &[(&back, A)]);

    serve(Some(&container), Tcp, 80);
    for to in [B, VIRTUAL] {
        let seen = ask(Some(&container), Tcp, SocketAddr::from((to, 80)));
        assert_eq!(seen.unwrap(), A.to_string());
    }
    let seen = ask(Some(&b.netns), Tcp, SocketAddr::from((A, 80)));
    assert_eq!(seen.unwrap(), B.to_string());
    let listed = one.run(|net| async move { net.external_links("a") });
    let listed: Vec<_> = listed.iter().map(|it| (&*it.name, it.gateway.is_some())).collect();
    assert_eq!(listed, [("eth7", false), ("swarm-gw", true)]);

    // A restart of the daemon changes nothing.
    one.start();
    one.apply(&[&back]).unwrap();
    assert_eq!(one.attach("a", &[(&back, A)]), attached);
    let again = adopt(&one, "c", &container, "eth8").unwrap_err().to_string();
    assert!(again.contains("can be on one only"), "{again}");

    one.detach("a");
    assert_eq!(names(&container), ["lo"]);
    let chains = within(Some(&container), || {
        nft::chains(&mut Socket::open().unwrap(), Family::Inet).unwrap().len()
    });
    assert_eq!(chains, 0);
    netns::remove(&container).unwrap();
}

#[test]
#[ignore = "needs root"]
fn only_containers_are_connected_and_they_keep_their_routes() {
    let lan = Lan::new();
    let one = lan.node(1);
    let mut back = network(1);
    back.endpoints.insert(A, endpoint(&one, "a", ""));
    one.apply(&[&back]).unwrap();
    let refused =
        |path: &Path, interface: &str| adopt(&one, "a", path, interface).unwrap_err().to_string();
    let file = one.options.run_dir.join("file");
    std::fs::write(&file, "").unwrap();
    let container = lan.machine(3);
    within(Some(&container), || {
        let mut inside = RouteSocket::open().unwrap();
        let link = route::link(&mut inside, "lan0").unwrap().unwrap().index;
        inside.send([route::default_route(link, one.address)]).unwrap();
    });

    assert!(refused(&file, "eth0").contains("not a network namespace"));
    assert!(refused(&one.netns, "eth0").contains("the network of the host"));
    assert!(refused(&container, "lan0").contains("a link of that name"));
    assert!(refused(&container, "a/b").contains("needs a name"));

    adopt(&one, "a", &container, "eth0").unwrap();
    one.attach("a", &[(&back, A)]);
    assert_eq!(names(&container), ["lo", "lan0", "eth0"]);
    one.detach("a");
    assert_eq!(names(&container), ["lo", "lan0"]);
}
