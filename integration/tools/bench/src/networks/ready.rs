//! From a running task to its name and published port on every node.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use netns_test::{Cluster, get, http_server, resolve};
use node_test::{Netns, until};
use swarm_client::{Client, Consistency, TaskFilter};
use swarm_types::{TaskState, Timestamp};
use testkit::Wait;

use super::{NODES, Result};
use crate::Outcome;
use crate::figure::{figure, median, millis, note, spread};

/// Published port of the service that is measured.
const PUBLIC: u16 = 8090;
/// How long one answer, and how long all of it may take.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
const DEADLINE: Duration = Duration::from_secs(30);
/// Time between two looks. Ten threads look at once: shorter pauses keep both cores busy, and
/// measure themselves.
const PAUSE: Duration = Duration::from_millis(10);

pub(super) fn run(cluster: &Cluster, services: usize) -> Outcome {
    let asker = ["service", "create", "--name", "asker", "--network", "back", "--mode", "global"];
    let what = ["busybox:test", "sleep", "1000000"];
    let _ = cluster.swarm("m1", &[&asker[..], &what].concat()).ok();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let client = {
        let _inside = runtime.enter();
        Client::unix(&PathBuf::from(cluster.status("m1")["Socket"].as_str().unwrap_or_default()))
    };
    let tasks = || -> Result<_> {
        let filter = TaskFilter::default();
        Ok(runtime.block_on(client.tasks(&filter, Consistency::Stale))?.value)
    };
    let mut askers = Vec::new();
    for task in tasks()?.iter().filter(|task| task.template.service_annotations.name == "asker") {
        let file = format!("sw-{}", task.id);
        let found = NODES.iter().find_map(|node| cluster.namespaces(node).remove(&file));
        askers.push(found.ok_or("a task without a network")?);
    }
    let nodes: Vec<_> =
        NODES.iter().map(|node| (cluster.netns(node), cluster.address(node))).collect();

    let mut names = Vec::new();
    let mut ports = Vec::new();
    for number in 0..services {
        let name = format!("new{number}");
        let server = http_server(8080);
        let published = format!("{PUBLIC}:8080");
        let line = ["service", "create", "--detach", "--name", &name, "--network", "back"];
        let server: Vec<&str> = server.iter().map(String::as_str).collect();
        let _ =
            cluster.swarm("m1", &[&line[..], &["--publish", &published], &server].concat()).ok();
        let tasks_name = format!("tasks.{name}");
        let (named, answered) = thread::scope(|scope| {
            let resolves =
                || resolve(&tasks_name, RESPONSE_TIMEOUT).is_ok_and(|found| !found.is_empty());
            let named: Vec<_> =
                askers.iter().map(|netns| scope.spawn(move || first(netns, resolves))).collect();
            let answers = |(netns, address): &(Netns, _)| {
                first(netns, || get(SocketAddr::from((*address, PUBLIC)), RESPONSE_TIMEOUT).is_ok())
            };
            let answered: Vec<_> =
                nodes.iter().map(|node| scope.spawn(move || answers(node))).collect();
            let last = |all: Vec<thread::ScopedJoinHandle<'_, Option<Timestamp>>>| {
                let all: Option<Vec<_>> =
                    all.into_iter().map(|one| one.join().ok().flatten()).collect();
                all.and_then(|all| all.into_iter().max())
            };
            (last(named), last(answered))
        });
        let all = tasks()?;
        let mut own = all.iter().filter(|task| task.template.service_annotations.name == name);
        let task = own.find(|task| task.status.state == TaskState::Running);
        let running = task.ok_or("the task does not run")?.status.at;
        names.push(millis(named.ok_or("its name does not resolve")?.since(running)));
        ports.push(millis(answered.ok_or("its port does not answer")?.since(running)));
        let _ = cluster.swarm("m1", &["service", "rm", &name]).ok();
        // The next service has the same port, which this one serves until it has ended.
        until("the port is free", || {
            let serves = |(netns, address): &(Netns, _)| {
                netns.run(|| get(SocketAddr::from((*address, PUBLIC)), RESPONSE_TIMEOUT).is_ok())
            };
            match nodes.iter().filter(|node| serves(node)).count() {
                0 => Ok(()),
                count => Err(format!("{count} nodes serve it")),
            }
        });
    }
    note(format_args!("networks: n = {services} services, {} nodes", NODES.len()));
    for (what, took) in [("name", &mut names), ("port", &mut ports)] {
        spread(&format!("network_running_to_{what}_everywhere"), took, "ms");
        median(took);
        let slow = took.get(took.len() * 99 / 100).copied().unwrap_or(f64::NAN);
        figure(&format!("network_running_to_{what}_everywhere_p99"), slow, "ms");
    }
    Ok(())
}

/// When something was true first, seen from that network.
fn first(netns: &Netns, mut look: impl FnMut() -> bool + Send) -> Option<Timestamp> {
    let wait = Wait::at_most(DEADLINE).every(PAUSE);
    netns.run(|| wait.try_until("an answer", || look().then(Timestamp::now)).ok())
}
