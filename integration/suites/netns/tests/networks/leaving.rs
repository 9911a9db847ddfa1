//! Changes under load.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use netns_test::{Cluster, Load, get, http_server, resolve};
use node_test::until;

use crate::service::{create, is_task, on, persist};

const NODES: [&str; 4] = ["m1", "m2", "m3", "w1"];
/// How long one answer may take.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Requests to send at least. `scripts/test` sets it.
fn requests() -> u64 {
    let given = std::env::var("SWARM_LOAD_REQUESTS").ok().and_then(|it| it.parse().ok());
    given.unwrap_or(50_000)
}

/// One client in each node that asks this node, and one that asks the next.
fn clients(cluster: &Cluster) -> Load {
    let addresses = NODES.map(|node| SocketAddr::from((cluster.address(node), 8080)));
    let of = |place: usize| {
        let netns = || cluster.netns(NODES[place]);
        [(netns(), addresses[place]), (netns(), addresses[(place + 1) % NODES.len()])]
    };
    Load::start((0..NODES.len()).flat_map(of).collect())
}

/// Has new tasks listen on another port behind the same published one.
fn change_target(cluster: &Cluster, before: u16, target: u16) {
    let health = format!("wget -q -O /dev/null http://127.0.0.1:{target}/");
    let server = http_server(target);
    let image = server.iter().position(|word| word == "busybox:test").unwrap();
    let before = before.to_string();
    let published = format!("published=8080,target={target}");
    let ports = ["--publish-rm", &before, "--publish-add", &published];
    let task = ["--health-cmd", &health, "--args", &server[image + 1..].join(" "), "web"];
    persist(cluster, "m1", &[&["service", "update"], &ports[..], &task].concat());
}

/// Kills the leader's daemon, changes the service meanwhile, and starts the daemon again.
fn lose_the_leader(cluster: &Cluster, label: &str) {
    let leader = until("a manager leads", || cluster.leader("m1").ok_or_else(String::new));
    let other = if leader == "m1" { "m2" } else { "m1" };
    let _ = cluster.dev(&["kill", &leader]).ok();
    persist(cluster, other, &["service", "update", "--detach", "--env-add", label, "web"]);
    let _ = cluster.dev(&["start", &leader]).ok();
    persist(cluster, other, &["service", "update", "--force", "web"]);
}

/// Tasks leave the load balancing of all nodes before their stop signal.
#[test]
#[ignore = "needs root"]
fn updates_a_drained_node_and_a_lost_leader_fail_no_request() {
    let cluster = Cluster::of(3, 1);
    cluster.load_image();
    create(&cluster, "web", &["--publish", "8080:8080", "--replicas", "4"]);
    // Tasks stop without waiting for a node that is down. On a busy machine a killed daemon is away for
    // longer than 6 s, and its node would lead connections to tasks that have stopped.
    let _ = cluster.swarm("m1", &["update", "--dispatcher-heartbeat", "20s"]).ok();

    let load = clients(&cluster);
    let mut round = 0;
    while round == 0 || load.served() < requests() {
        round += 1;
        let order = if round % 2 == 0 { "stop-first" } else { "start-first" };
        let label = format!("ROUND={round}");
        load.during(format!("in a rolling update, {order}"));
        let update = ["service", "update", "--update-order", order, "--env-add", &label, "web"];
        persist(&cluster, "m1", &update);
        load.during("with a drained node");
        persist(&cluster, "m1", &["node", "update", "-d", "--availability", "drain", "m3"]);
        persist(&cluster, "m1", &["service", "update", "--force", "web"]);
        persist(&cluster, "m1", &["node", "update", "--availability", "active", "m3"]);
        load.during("while the tasks' port changes");
        let ports = if round % 2 == 0 { (9090, 8080) } else { (8080, 9090) };
        change_target(&cluster, ports.0, ports.1);
        load.during("with the leader killed");
        lose_the_leader(&cluster, &format!("LOST={round}"));
    }
}

/// A proxy calls tasks by addresses that it learnt some time ago. The delay lets it notice that they
/// leave.
#[test]
#[ignore = "needs root"]
fn a_shutdown_delay_gives_proxies_time_to_notice() {
    let cluster = Cluster::of(1, 1);
    cluster.load_image();
    let _ = cluster.swarm("m1", &["network", "create", "-d", "overlay", "back"]).ok();
    create(&cluster, "proxy", &["--network", "back", "--constraint", "node.hostname==w1"]);
    let mut namespaces = cluster.namespaces("w1").into_iter();
    let (_, proxy) = namespaces.find(|(name, _)| is_task(name)).unwrap();
    let delay = ["--shutdown-delay", "2s", "--replicas", "2"];
    create(&cluster, "web", &[&["--network", "back"], &delay[..]].concat());

    thread::scope(|scope| {
        // Dropped also by a failure here, which would otherwise wait for the requests for ever.
        let lasts = Arc::new(());
        let goes_on = Arc::downgrade(&lasts);
        let requests = scope.spawn(move || {
            proxy.enter().unwrap();
            let mut requests = 0;
            let mut served = BTreeSet::new();
            while goes_on.strong_count() > 0 {
                let tasks = resolve("tasks.web", RESPONSE_TIMEOUT).unwrap();
                let learnt = Instant::now();
                // Forget addresses that are no longer in DNS, because a new task may reuse them.
                served.retain(|task| tasks.contains(task));
                while learnt.elapsed() < Duration::from_secs(1) {
                    for task in &tasks {
                        match get(SocketAddr::from((*task, 8080)), RESPONSE_TIMEOUT) {
                            Ok(_) => requests += u32::from(!served.insert(*task)),
                            // `tasks.web` leads to tasks that start, too.
                            Err(why) => assert!(!served.contains(task), "{task}: {why}"),
                        }
                    }
                    thread::sleep(Duration::from_millis(2));
                }
            }
            requests
        });
        persist(&cluster, "m1", &["service", "update", "--force", "web"]);
        drop(lasts);
        assert!(requests.join().unwrap() > 100);
    });
}

/// The old task serves until the new one can, also on the same node and with the same port of it.
#[test]
#[ignore = "needs root"]
fn a_task_leaves_only_when_the_next_one_is_ready() {
    let cluster = Cluster::of(1, 0);
    cluster.load_image();
    create(&cluster, "web", &["--publish", "published=8081,target=8080,mode=host"]);
    let tasks = ["service", "ps", "-q", "--filter", "desired-state=running", "web"];
    let tasks = || cluster.swarm("m1", &tasks).ok().to_owned();
    let ask = format!("timeout 5 busybox wget -qO- http://{}:8081/", cluster.address("m1"));
    let first = tasks();

    persist(&cluster, "m1", &["service", "update", "--force", "web"]);
    let second = tasks();
    assert_ne!(second, first);
    assert!(on(&cluster, "m1", &ask).contains("web-1"));

    // There is no such registry.
    let update = ["service", "update", "-d", "--no-resolve-image", "--image", "127.0.0.1:1/a:1"];
    let _ = cluster.swarm("m1", &[&update[..], &["web"]].concat()).ok();
    let state = ["service", "inspect", "--format", "{{.UpdateStatus.State}}", "web"];
    until("the update is paused", || match cluster.swarm("m1", &state).ok() {
        "paused" => Ok(()),
        other => Err(other.to_owned()),
    });
    assert_eq!(tasks(), second);
    assert!(on(&cluster, "m1", &ask).contains("web-1"));
}
