//! Repairs of cluster networks after other programs removed parts of them.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use swarm_types::spec::service::Protocol::Tcp;

use super::cluster::{Lan, Node, endpoint, ingress, network, seen_from, service};
use super::world::{WAIT, ask, ask_briefly, flush_ruleset, links, question, serve, within};
use crate::apply::absent;
use crate::netlink::Socket;
use crate::netlink::neighbour;
use crate::netlink::nft::expr::Expr;
use crate::netlink::nft::{self, Family, FoundChain, FoundRule, Rule};
use crate::netlink::route::{self, RouteSocket};
use crate::{ClusterNetwork, Endpoint, MeshPort, names};

/// The repair may take one second. The second one is for a busy machine.
const LIMIT: Duration = Duration::from_secs(2);

const CALLER: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 11);
const WEB: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 12);
const VIRTUAL: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 2);
const ON_MESH: Ipv4Addr = Ipv4Addr::new(10, 255, 0, 12);

/// A caller on the first node, a server on the second, and a client outside.
struct Site {
    one: Node,
    _two: Node,
    caller: PathBuf,
    client: PathBuf,
    networks: [ClusterNetwork; 2],
    lan: Lan,
}

impl Site {
    fn new() -> Self {
        let lan = Lan::new();
        let one = lan.node(1);
        let two = lan.node(2);
        let client = lan.machine(9);
        let mut back = ClusterNetwork { internal: true, ..network(1) };
        back.endpoints.insert(CALLER, endpoint(&one, "caller", "x"));
        back.endpoints.insert(WEB, endpoint(&two, "web", "web"));
        back.services.insert("web".to_owned(), service("web", Some(VIRTUAL)));
        let mut mesh = ingress(&[&one, &two]);
        let ports = vec![MeshPort { protocol: Tcp, target: 80, published: 8080 }];
        mesh.endpoints.insert(ON_MESH, Endpoint { ports, ..endpoint(&two, "web", "web") });
        for node in [&one, &two] {
            node.apply(&[&back, &seen_from(&mesh, node)]).unwrap();
        }
        let web = two.attach("web", &[(&back, WEB), (&mesh, ON_MESH)]);
        let caller = one.attach("caller", &[(&back, CALLER)]).netns;
        serve(Some(&web.netns), Tcp, 80);
        Self { one, _two: two, caller, client, networks: [back, mesh], lan }
    }

    fn apply(&self) {
        let [back, mesh] = &self.networks;
        self.one.apply(&[back, &seen_from(mesh, &self.one)]).unwrap();
    }

    /// Connections of the caller and of the client.
    fn ways(&self) -> [(&Path, SocketAddr); 2] {
        let published = SocketAddr::from((self.one.address, 8080));
        [(&self.caller, SocketAddr::from((VIRTUAL, 80))), (&self.client, published)]
    }

    fn connect(&self) -> [TcpStream; 2] {
        self.ways().map(|(from, to)| within(Some(from), || TcpStream::connect(to).unwrap()))
    }

    fn netns(&self, file: String) -> PathBuf {
        self.one.options.run_dir.join("netns").join(file)
    }

    /// The namespaces with rules: host, routing mesh and caller.
    fn places(&self) -> [PathBuf; 3] {
        let mesh = names::ingress();
        let caller = names::netns("caller");
        [self.one.netns.clone(), self.netns(mesh), self.netns(caller)]
    }

    /// The rules of each of these namespaces.
    fn rules(&self) -> [Vec<FoundRule>; 3] {
        self.places().map(|path| {
            within(Some(&path), || {
                let mut socket = Socket::open().unwrap();
                let chains = nft::chains(&mut socket, Family::Inet).unwrap();
                let of = |chain: &FoundChain| {
                    nft::rules(&mut socket, Family::Inet, &chain.table, &chain.name).unwrap()
                };
                chains.iter().flat_map(of).collect()
            })
        })
    }
}

#[test]
#[ignore = "needs root"]
fn flushed_objects_are_restored_within_a_second_and_connections_survive() {
    let site = Site::new();
    let overlay = |number: usize| site.netns(names::overlay(site.networks[number].vni));
    let forget = |path: PathBuf| {
        within(Some(&path), || {
            let mut socket = RouteSocket::open().unwrap();
            // A kernel with VLAN filtering lists entries of the bridge for each VLAN, and deletes
            // all of them at once.
            for entry in neighbour::forwardings(&mut socket).unwrap() {
                absent(socket.send([neighbour::delete_forwarding(&entry)])).unwrap();
            }
            for entry in neighbour::neighbours(&mut socket).unwrap() {
                socket.send([neighbour::delete_neighbour(&entry)]).unwrap();
            }
        });
    };
    let remove = |path: PathBuf, link: &str| {
        within(Some(&path), || {
            RouteSocket::open().unwrap().send([route::delete_link(link)]).unwrap()
        });
    };
    let mut open = site.connect();
    open.iter_mut().for_each(|stream| drop(question(stream).unwrap()));
    let losses: [(&str, &dyn Fn()); 9] = [
        ("rules of the host", &|| flush_ruleset(Some(&site.one.netns))),
        ("rules of a task without a gateway", &|| flush_ruleset(Some(&site.caller))),
        ("rules of the mesh", &|| flush_ruleset(Some(&site.netns(names::ingress())))),
        ("entries of an overlay", &|| forget(overlay(0))),
        ("entries of the ingress network", &|| forget(overlay(1))),
        ("the VXLAN device of an overlay", &|| remove(overlay(0), "vxlan0")),
        ("the bridge of an overlay", &|| remove(overlay(0), "br0")),
        ("the link to the mesh", &|| remove(site.one.netns.clone(), "sw-ing")),
        ("the bridge of the ingress network", &|| remove(overlay(1), "br0")),
    ];

    for (name, lose) in losses {
        lose();
        let start = Instant::now();
        for (from, to) in site.ways() {
            while let Err(error) = ask_briefly(Some(from), to) {
                assert!(start.elapsed() < LIMIT, "{name}: {to} {error}");
            }
        }
        println!("{name}: {:?}", start.elapsed());
    }
    open.iter_mut().for_each(|stream| drop(question(stream).unwrap()));
}

#[test]
#[ignore = "needs root"]
fn the_next_daemon_adopts_rules_and_connections() {
    let mut site = Site::new();
    let before = site.rules();
    let mut open = site.connect();
    assert!(before.iter().all(|rules| !rules.is_empty()));

    site.one.stop();
    open.iter_mut().for_each(|stream| drop(question(stream).unwrap()));
    site.one.start();
    site.apply();

    assert_eq!(site.rules(), before);
    open.iter_mut().for_each(|stream| drop(question(stream).unwrap()));
}

#[test]
#[ignore = "needs root"]
fn rules_of_another_version_are_replaced_and_connections_live() {
    let mut site = Site::new();
    let comments = |site: &Site| {
        site.rules().map(|all| all.into_iter().map(|rule| rule.comment).collect::<Vec<_>>())
    };
    let before = comments(&site);
    let mut open = site.connect();
    site.one.stop();
    for path in site.places() {
        within(Some(&path), || {
            let mut socket = Socket::open().unwrap();
            let chains = nft::chains(&mut socket, Family::Inet).unwrap();
            let older = Rule(vec![Expr::Count]);
            let add = |chain: &FoundChain| nft::append_rule(&chain.table, &chain.name, &older);
            nft::batch(&mut socket, chains.iter().map(add).collect()).unwrap();
        });
    }
    assert_ne!(comments(&site), before);

    site.one.start();
    site.apply();

    WAIT.until("the rules are back", || comments(&site) == before);
    open.iter_mut().for_each(|stream| drop(question(stream).unwrap()));
}

#[test]
#[ignore = "needs root"]
fn a_node_that_leaves_keeps_nothing_of_the_cluster() {
    let mut site = Site::new();
    site.one.detach("caller");

    site.one.leave_cluster();

    assert_eq!(site.one.namespaces(), [""; 0]);
    let left = links(Some(&site.one.netns)).into_iter().map(|link| link.name);
    assert_eq!(left.collect::<Vec<_>>(), ["lo", "lan0", "swarm0"]);
    site.one.start();
    site.apply();
    let (client, published) = site.ways()[1];
    assert_eq!(ask(Some(client), Tcp, published).unwrap(), "192.0.2.9");
}

#[test]
#[ignore = "needs root"]
fn a_cut_wire_leaves_everything_as_it_was() {
    let site = Site::new();
    let mut open = site.connect();

    site.lan.cut(2);
    for (from, to) in site.ways() {
        assert!(ask_briefly(Some(from), to).is_err());
    }
    site.lan.heal(2);

    let start = Instant::now();
    for (from, to) in site.ways() {
        while ask_briefly(Some(from), to).is_err() {
            assert!(start.elapsed() < Duration::from_secs(3));
        }
    }
    open.iter_mut().for_each(|stream| drop(question(stream).unwrap()));
}
