//! The Docker API: its answers on a node with 100 tasks, and a service by the stock command line.

use std::time::Instant;

use docker_test::Docker;
use node_test::{Node, until};
use serde_json::Value;

use crate::figure::{figure, median, millis, note, spread};
use crate::{Effort, Outcome};

pub(crate) fn run(effort: Effort) -> Outcome {
    let (tasks, calls, services) = match effort {
        Effort::Full => (100, 500, 9),
        Effort::Smoke => (2, 10, 1),
    };
    let node = Node::ready();
    let docker = Docker::at(&node.dir().join("run/docker.sock"));
    create(&docker, "many", tasks);
    until("all tasks run", || match running(&docker, "many") {
        count if count == tasks => Ok(()),
        count => Err(format!("{count} of {tasks}")),
    });

    note(format_args!("docker: {tasks} tasks, a connection for each of {calls} calls"));
    for (name, path) in [
        ("docker_nodes_p50", "/nodes"),
        ("docker_services_p50", "/services?status=true"),
        ("docker_tasks_p50", "/tasks"),
        ("docker_info_p50", "/info"),
    ] {
        let mut times: Vec<f64> = (0..calls).map(|_| timed(&docker, path)).collect();
        figure(name, median(&mut times), "ms");
    }
    let mut times: Vec<f64> = (0..services).map(|n| until_running(&docker, n)).collect();
    spread("docker_service_create", &mut times, "ms");
    Ok(())
}

fn timed(docker: &Docker, path: &str) -> f64 {
    let start = Instant::now();
    let answer = docker.ask("GET", path, "");
    let time = millis(start.elapsed());
    assert_eq!(answer.status, 200, "{path}");
    time
}

fn create(docker: &Docker, name: &str, replicas: usize) {
    let replicas = replicas.to_string();
    let service = ["service", "create", "--detach", "--quiet", "--name", name];
    let rest = ["--no-resolve-image", "--replicas", &replicas, "busybox:test", "sleep", "100000"];
    let _ = docker.run(&[&service[..], &rest[..]].concat()).ok();
}

fn running(docker: &Docker, service: &str) -> usize {
    let filter = format!("/tasks?filters=%7B%22service%22%3A%5B%22{service}%22%5D%7D");
    let tasks = docker.ask("GET", &filter, "").json();
    let runs = |task: &&Value| task["Status"]["State"] == "running";
    tasks.as_array().map_or(0, |tasks| tasks.iter().filter(runs).count())
}

/// From the start of the command until the only task of the service runs.
fn until_running(docker: &Docker, number: usize) -> f64 {
    let name = format!("one-{number}");
    let start = Instant::now();
    create(docker, &name, 1);
    while running(docker, &name) == 0 {}
    millis(start.elapsed())
}
