//! Networks after a cut, after rules were flushed, and without a daemon.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use netns_test::{Cluster, get, resolve};
use node_test::until;

use crate::service::{create_at, is_task, persist};

const NODES: [&str; 4] = ["m1", "m2", "m3", "w1"];
/// Tasks of each service.
const TASKS: usize = 2;
/// How long one answer may take: a wrong rule is to be noticed soon.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Longest wait until everything is right again. Without an event, nodes compare their rules at most
/// every 30 s.
const REPAIRED: Duration = Duration::from_secs(20);

/// A cluster with the network `back`, and a task on it in each node.
struct World {
    cluster: Cluster,
    addresses: BTreeMap<&'static str, Ipv4Addr>,
}

impl World {
    fn up() -> Self {
        let cluster = Cluster::of(3, 1);
        cluster.load_image();
        let _ = cluster.swarm("m1", &["network", "create", "-d", "overlay", "back"]).ok();
        create_at(&cluster, "m1", "asker", &["--network", "back", "--mode", "global"]);
        let addresses = NODES.map(|node| (node, cluster.address(node))).into();
        Self { cluster, addresses }
    }

    /// Checks names and virtual address of a service in every namespace of a task, and its published
    /// port at every node from every node.
    fn check(&self, service: &str) -> Result<(), String> {
        for node in NODES {
            for (name, netns) in self.cluster.namespaces(node) {
                if is_task(&name) {
                    let right = netns.run(|| by_name(service));
                    right.map_err(|error| format!("in {name} on {node}: {error}"))?;
                }
            }
            let ports = || self.addresses.values().try_for_each(|it| serves(*it, service));
            let right = self.cluster.netns(node).run(ports);
            right.map_err(|error| format!("published port, from {node}: {error}"))?;
        }
        Ok(())
    }

    /// Waits until everything about a service is right.
    fn await_service(&self, service: &str, after: &str) {
        let start = Instant::now();
        while let Err(wrong) = self.check(service) {
            assert!(start.elapsed() < REPAIRED, "still wrong {REPAIRED:?} after {after}: {wrong}");
        }
    }

    /// Replaces the service `old` by `new`, which publishes the same port, while a node is away.
    fn replace(&self, manager: &str, old: &str, new: &str, away: &str) {
        persist(&self.cluster, manager, &["service", "rm", old]);
        self.create(manager, new, &["--constraint", &format!("node.hostname!={away}")]);
    }

    fn create(&self, manager: &str, name: &str, flags: &[&str]) {
        let published = ["--network", "back", "--publish", "8080:8080", "--replicas", "2"];
        // A node that is away is waited for unless it is known to be down.
        create_at(&self.cluster, manager, name, &[&published[..], &["--detach"], flags].concat());
        until(&format!("{name} runs"), || {
            let line = ["service", "ps", "--format", "{{.CurrentState}}", name];
            let listed = self.cluster.swarm(manager, &line);
            let running = listed.stdout.lines().filter(|it| it.starts_with("Running")).count();
            if running == TASKS { Ok(()) } else { Err(listed.to_string()) }
        });
    }
}

fn by_name(service: &str) -> Result<(), String> {
    let resolve =
        |name: &str| resolve(name, RESPONSE_TIMEOUT).map_err(|error| format!("{name}: {error}"));
    let tasks = resolve(&format!("tasks.{service}"))?;
    let address = resolve(service)?;
    if tasks.len() != TASKS || address.len() != 1 {
        return Err(format!("{service} has the tasks {tasks:?} and the address {address:?}"));
    }
    tasks.iter().chain(&address).try_for_each(|it| serves(*it, service))
}

/// Asks as often as it takes to reach each task.
fn serves(address: Ipv4Addr, service: &str) -> Result<(), String> {
    for _ in 0..TASKS {
        let page = get(SocketAddr::from((address, 8080)), RESPONSE_TIMEOUT);
        let page = page.map_err(|error| format!("{address}: {error}"))?;
        if !page.starts_with(&format!("{service}-")) {
            return Err(format!("{address} is {page}"));
        }
    }
    Ok(())
}

/// The nodes that are cut off one after the other, and for how many seconds.
fn cuts() -> impl Iterator<Item = (&'static str, u64)> {
    let count = std::env::var("SWARM_NETWORK_CUTS").ok().and_then(|it| it.parse().ok());
    let first = [("w1", 1), ("m2", 4), ("leader", 6), ("w1", 15), ("m3", 10)];
    let more = (0..).map(move |number: u64| {
        let (node, _) = first[usize::try_from(number).unwrap_or_default() % first.len()];
        // Each length from 1 to 60 s once in 60 cuts.
        (node, 1 + number * 17 % 60)
    });
    first.into_iter().chain(more).take(count.unwrap_or(first.len()))
}

#[test]
#[ignore = "needs root"]
fn names_and_ports_are_right_soon_after_a_cut() {
    let world = World::up();
    world.create("m1", "web0", &[]);
    world.await_service("web0", "the start");
    for (number, (node, seconds)) in cuts().enumerate() {
        let leader =
            until("a manager leads", || world.cluster.leader("m1").ok_or_else(String::new));
        let node = if node == "leader" { &leader } else { node };
        let manager = if node == "m1" { "m2" } else { "m1" };
        let cut = Instant::now();
        let _ = world.cluster.dev(&["partition", node]).ok();
        let old = format!("web{number}");
        let new = format!("web{}", number + 1);
        world.replace(manager, &old, &new, node);
        thread::sleep(Duration::from_secs(seconds).saturating_sub(cut.elapsed()));
        let _ = world.cluster.dev(&["heal"]).ok();
        world.await_service(&new, &format!("{node} was away for {:?}", cut.elapsed()));
    }
}

#[test]
#[ignore = "needs root"]
fn flushed_rules_return_and_names_outlive_the_daemon() {
    let world = World::up();
    // So the only task on w1 is one that stays.
    world.create("m1", "web", &["--constraint", "node.hostname!=w1"]);
    world.await_service("web", "the start");

    let flush = || Command::new("nft").args(["flush", "ruleset"]).status().unwrap().success();
    let namespaces = world.cluster.namespaces("w1");
    let node = ("w1".to_owned(), world.cluster.netns("w1"));
    for (name, netns) in namespaces.iter().chain([(&node.0, &node.1)]) {
        assert!(netns.run(flush));
        world.await_service("web", &format!("the rules of {name} were flushed"));
    }

    let asker = namespaces.into_iter().find(|(name, _)| is_task(name)).unwrap().1;
    thread::scope(|scope| {
        // Dropped also by a failure here, which would otherwise wait for the lookups for ever.
        let lasts = Arc::new(());
        let goes_on = Arc::downgrade(&lasts);
        let lookups = scope.spawn(move || {
            asker.enter().unwrap();
            let mut done = 0;
            while goes_on.strong_count() > 0 {
                let found =
                    resolve("asker", REPAIRED).unwrap_or_else(|why| panic!("{done}: {why}"));
                assert_eq!(found.len(), 1, "lookup {done}");
                done += 1;
                thread::sleep(Duration::from_millis(2));
            }
            done
        });
        // Otherwise a busy machine takes w1 for down, and its tasks move away.
        let _ = world.cluster.swarm("m1", &["update", "--dispatcher-heartbeat", "20s"]).ok();
        let _ = world.cluster.dev(&["kill", "w1"]).ok();
        world.replace("m1", "web", "late", "w1");
        let _ = world.cluster.dev(&["start", "w1"]).ok();
        world.await_service("late", "the daemon's return");
        drop(lasts);
        assert!(lookups.join().unwrap() > 100);
    });
}
