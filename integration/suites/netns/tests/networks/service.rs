//! Services that say who answers and who asks.

use netns_test::{Cluster, http_server};
use node_test::until;

/// Creates a service that serves on port 8080, and waits until it has converged. Each page has the
/// task's host name, `SERVICE-SLOT`, and the address of the caller.
pub(crate) fn create(cluster: &Cluster, name: &str, flags: &[&str]) {
    create_at(cluster, "m1", name, flags);
}

/// The same, asked of another manager. A new leader may have to be elected first.
pub(crate) fn create_at(cluster: &Cluster, manager: &str, name: &str, flags: &[&str]) {
    let how =
        ["service", "create", "--name", name, "--hostname", "{{.Service.Name}}-{{.Task.Slot}}"];
    let health = ["--health-cmd", "wget -q -O /dev/null http://127.0.0.1:8080/"];
    let pace = ["--health-start-interval", "200ms", "--health-start-period", "20s"];
    let rest = ["--stop-grace-period", "10s", "--update-monitor", "100ms"];
    let server = http_server(8080);
    let server: Vec<&str> = server.iter().map(String::as_str).collect();
    let line = [&how[..], &health, &pace, &rest, flags, &server].concat();
    persist(cluster, manager, &line);
}

/// Runs a command on a manager until it succeeds.
pub(crate) fn persist(cluster: &Cluster, manager: &str, line: &[&str]) {
    until(&line.join(" "), || {
        let ran = cluster.swarm(manager, line);
        if ran.code == Some(0) { Ok(()) } else { Err(ran.to_string()) }
    });
}

/// Output of a shell script in a task.
pub(crate) fn inside(cluster: &Cluster, task: &str, script: &str) -> String {
    cluster.swarm("m1", &["exec", task, "sh", "-c", script]).ok().to_owned()
}

/// Output of a command in a node's own network.
pub(crate) fn on(cluster: &Cluster, node: &str, script: &str) -> String {
    let ran = cluster.dev(&["exec", node, "--", "busybox", "sh", "-c", script]);
    format!("{}{}", ran.stdout, ran.stderr).trim().to_owned()
}

/// Whether a namespace is that of a task.
pub(crate) fn is_task(name: &str) -> bool {
    name.starts_with("sw-") && name != "sw-ingress"
}

/// Everything in a node that networks and tasks need: namespaces, links, addresses, routes and rules.
pub(crate) fn left_over(cluster: &Cluster, node: &str) -> Vec<String> {
    let mut all: Vec<String> = cluster.namespaces(node).into_keys().collect();
    // Without the numbers of links, which are never used twice.
    let script = "busybox ip -o address | cut -d' ' -f2-7; busybox ip route; nft list ruleset";
    all.extend(on(cluster, node, script).lines().map(str::to_owned));
    all
}

/// Waits until a service has no task any more.
pub(crate) fn remove(cluster: &Cluster, names: &[&str]) {
    let _ = cluster.swarm("m1", &[&["service", "rm"], names].concat()).ok();
    until("all tasks are gone", || {
        let listed = cluster.swarm("m1", &["ps", "--format", "{{.Name}} {{.CurrentState}}"]);
        let ours = |line: &str| names.iter().any(|name| line.starts_with(&format!("{name}.")));
        match listed.ok().lines().find(|line| ours(line)) {
            None => Ok(()),
            Some(line) => Err(line.to_owned()),
        }
    });
}
