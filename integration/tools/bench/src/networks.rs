//! Networks between containers, against the same made by hand.
//!
//! Each figure that is a ratio comes from rounds in which both sides take turns, so that whatever
//! else the machine does meets both.

mod by_hand;
mod ready;
mod traffic;

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use netns_test::{Cluster, resolve};
use node_test::{Netns, until};

use crate::cluster::HostLoad;
use crate::figure::{figure, note, spread};
use crate::process::resident;
use crate::{Effort, Outcome, Result, conntrack};
use by_hand::{Published, Tunnel};
use traffic::{Requests, requests, throughput};

const NODES: [&str; 5] = ["m1", "w1", "w2", "w3", "w4"];
/// Port that the measured servers listen on.
const PORT: u16 = 8080;
/// Services while memory is measured.
const SERVICES: usize = 20;

pub(crate) fn run(effort: Effort) -> Outcome {
    let host = HostLoad::look()?;
    let cluster = with_overlay(1);
    let ends = Ends::start(&cluster);
    between_containers(&cluster, &ends, if effort == Effort::Full { 9 } else { 1 })?;
    memory(&cluster)?;
    host.report()
}

/// From a running task to its name and its port on five nodes. They share the kernel's conntrack table,
/// so each node has a fifth of the connections.
pub(crate) fn ready(effort: Effort) -> Outcome {
    let cluster = with_overlay(4);
    for node in NODES {
        conntrack::fill(&cluster.netns(node), conntrack::connections(effort) / 5)?;
    }
    ready::run(&cluster, if effort == Effort::Full { 100 } else { 2 })
}

/// A manager and some workers, with the network `back`.
fn with_overlay(workers: u8) -> Cluster {
    let cluster = Cluster::of(1, workers);
    cluster.load_image();
    let _ = cluster.swarm("m1", &["network", "create", "-d", "overlay", "back"]).ok();
    cluster
}

/// Two containers on two nodes that do nothing: the traffic comes from threads in their networks.
struct Ends {
    client: Netns,
    server: Netns,
    /// Address of the server's container, and that of its service.
    addresses: [SocketAddr; 2],
}

impl Ends {
    fn start(cluster: &Cluster) -> Self {
        let sleeper = |name: &str, node: &str, flags: &[&str]| {
            let place = format!("node.hostname=={node}");
            let line = ["service", "create", "--name", name, "--network", "back"];
            let what = ["--constraint", &place, "busybox:test", "sleep", "1000000"];
            let _ = cluster.swarm("m1", &[&line[..], flags, &what].concat()).ok();
            let namespaces = cluster.namespaces(node).into_iter();
            let mut tasks = namespaces.filter(|(name, _)| name.starts_with("sw-"));
            let task = tasks.find(|(name, _)| name != "sw-ingress");
            task.unwrap_or_else(|| panic!("no task on {node}")).1
        };
        let client = sleeper("client", "m1", &[]);
        let server = sleeper("server", "w1", &["--publish", "8080:8080"]);
        let addresses = ["tasks.server", "server"].map(|name| {
            let address = until(name, || {
                let found = client.run(|| resolve(name, Duration::from_secs(1)));
                found.map_err(|error| error.to_string())?.pop().ok_or_else(String::new)
            });
            SocketAddr::from((address, PORT))
        });
        Self { client, server, addresses }
    }
}

/// Container to container over two nodes: the overlay against a tunnel made by hand, and the
/// service's address against the container's.
fn between_containers(cluster: &Cluster, ends: &Ends, rounds: usize) -> Outcome {
    let tunnel = Tunnel::new(cluster, "m1", "w1");
    let [task, service] = ends.addresses;
    let mut own = Vec::new();
    let mut by_hand = Vec::new();
    let mut virtual_ip = Vec::new();
    let mut connects = Vec::new();
    let mut virtual_connects = Vec::new();
    for _ in 0..rounds {
        own.push(throughput(&ends.client, &ends.server, task)?);
        by_hand.push(throughput(&tunnel.client, &tunnel.server, tunnel.address)?);
        virtual_ip.push(throughput(&ends.client, &ends.server, service)?);
        connects.push(requests(&ends.client, &ends.server, task)?.rate);
        virtual_connects.push(requests(&ends.client, &ends.server, service)?.rate);
    }
    note(format_args!("networks: n = {rounds} rounds, taking turns"));
    ratio("network_throughput_to_by_hand", &own, &by_hand);
    ratio("network_throughput_by_service_to_by_task", &virtual_ip, &own);
    ratio("network_connects_by_service_to_by_task", &virtual_connects, &connects);
    spread("network_throughput", &mut own, "Gbit/s");
    spread("network_throughput_by_hand", &mut by_hand, "Gbit/s");
    spread("network_connects", &mut connects, "/s");
    Ok(())
}

/// A published port of the node where the container is, against a plain DNAT there.
pub(crate) fn published(effort: Effort) -> Outcome {
    let rounds = if effort == Effort::Full { 25 } else { 1 };
    let cluster = with_overlay(1);
    let ends = Ends::start(&cluster);
    let plain = Published::new(&cluster, "w1");
    let client = cluster.netns("m1");
    let mesh = SocketAddr::from((cluster.address("w1"), PORT));
    let mut own = Vec::new();
    let mut by_hand = Vec::new();
    for _ in 0..rounds {
        own.push(requests(&client, &ends.server, mesh)?);
        by_hand.push(requests(&client, &plain.server, plain.address)?);
    }
    let of =
        |all: &[Requests], pick: fn(&Requests) -> f64| all.iter().map(pick).collect::<Vec<_>>();
    ratio("mesh_requests_to_dnat", &of(&own, |it| it.rate), &of(&by_hand, |it| it.rate));
    ratio("mesh_request_p99_to_dnat", &of(&own, |it| it.p99), &of(&by_hand, |it| it.p99));
    spread("mesh_requests", &mut of(&own, |it| it.rate), "/s");
    spread("mesh_request_p99", &mut of(&own, |it| it.p99), "ms");
    Ok(())
}

/// Prints the ratio of two figures that were taken in turns.
fn ratio(name: &str, ours: &[f64], floor: &[f64]) {
    let mut each: Vec<f64> = ours.iter().zip(floor).map(|(ours, floor)| ours / floor).collect();
    spread(name, &mut each, "ratio");
}

/// Memory of daemon and resolver on a manager and a worker with a task of each of 20 services.
fn memory(cluster: &Cluster) -> Outcome {
    for number in 0..SERVICES {
        let name = format!("idle{number}");
        let line = ["service", "create", "--name", &name, "--network", "back", "--mode", "global"];
        let what = ["busybox:test", "sleep", "1000000"];
        let _ = cluster.swarm("m1", &[&line[..], &what].concat()).ok();
    }
    for (role, node) in [("manager", "m1"), ("worker", "w1")] {
        let daemon = cluster.status(node)["Pid"].as_u64().and_then(|pid| u32::try_from(pid).ok());
        let daemon = resident(daemon.ok_or("no daemon")?)?;
        let lock = cluster.dir().join(node).join("run/dns/lock");
        let resolver = resident(std::fs::read_to_string(lock)?.trim().parse()?)?;
        figure(&format!("network_{role}_daemon_rss"), daemon as f64 / 1e6, "MB");
        figure(&format!("network_{role}_dns_rss"), resolver as f64 / 1e6, "MB");
    }
    Ok(())
}

/// An address outside of all that the cluster uses.
const fn spare(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, last)
}
