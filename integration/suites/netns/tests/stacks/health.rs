//! Health checks under `swarm up`: who reaches a task that is starting, healthy or unhealthy.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use netns_test::{Cluster, get};
use node_test::until;

use crate::files::Folder;

/// A task of `web` is healthy while it has the file `/well`, and answers with its host name.
const FILE: &str = r#"
services:
  web:
    image: busybox:test
    command: [sh, -c, "mkdir /pages; hostname > /pages/index.html; exec httpd -f -p 80 -h /pages"]
    stop_signal: KILL
    networks: {default: {aliases: [www]}}
    ports: ["8080:80"]
    deploy: {replicas: 2}
    healthcheck: {test: "[ -e /well ] && wget -qO- web", interval: 300ms, retries: 2}
  peer:
    image: busybox:test
    command: sleep 1000000
    stop_signal: KILL
    depends_on: [web]
"#;
/// Enough requests to reach each of two tasks.
const REQUESTS: usize = 4;

#[test]
#[ignore = "needs root"]
fn traffic_follows_health_and_no_task_is_killed() {
    let cluster = Cluster::up(0);
    cluster.load_image();
    let folder = Folder::new(&cluster, "m1");
    folder.write("compose.yaml", FILE);
    let _ = folder.swarm(&["up", "--detach", "-p", "s"]).ok();
    let inside = |task: &str, script: &str| {
        until(&format!("{task} runs {script}"), || {
            let ran = folder.swarm(&["exec", task, "sh", "-c", script]);
            if ran.code == Some(0) { Ok(ran.ok().to_owned()) } else { Err(ran.to_string()) }
        })
    };
    let reaches = |from: &str, name: &str, expected: &[&str]| {
        let script = format!("for i in $(seq {REQUESTS}); do wget -qO- {name}; done; true");
        until(&format!("{name} leads from {from} to {expected:?}"), || {
            same(inside(from, &script).lines().map(str::to_owned).collect(), expected)
        });
    };
    let host = cluster.netns("m1");
    let port = SocketAddr::from((cluster.address("m1"), 8080));
    let published = || -> BTreeSet<String> {
        let ask = |_| host.run(move || get(port, Duration::from_secs(1)).ok());
        (0..REQUESTS).filter_map(ask).map(|page| page.trim().to_owned()).collect()
    };
    let serve = |expected: &[&str]| {
        reaches("s_peer.1", "web", expected);
        until(&format!("the port leads to {expected:?}"), || same(published(), expected));
    };
    let hosts = ["s_web.1", "s_web.2"].map(|task| inside(task, "hostname"));
    let [one, two] = hosts.each_ref().map(String::as_str);

    reaches("s_peer.1", "web", &[one, two]);
    for name in ["web", "s_web", "www", "web.s_default"] {
        reaches("s_web.1", name, &[one]);
    }
    assert_eq!(published(), BTreeSet::new(), "no task has been healthy");

    inside("s_web.1", "touch /well");
    serve(&[one]);
    reaches("s_web.2", "web", &[two]);
    inside("s_web.2", "touch /well");
    serve(&[one, two]);

    inside("s_web.1", "rm /well");
    serve(&[two]);
    let doctor = folder.swarm(&["doctor"]);
    assert!(doctor.stdout.contains("task s_web.1 is unhealthy: exit 1"), "{doctor}");
    assert!(folder.swarm(&["service", "ps", "--no-trunc", "s_web"]).ok().contains("unhealthy"));
    inside("s_web.2", "rm /well");
    serve(&[one, two]);
    inside("s_web.1", "touch /well");
    serve(&[one]);
}

fn same(found: BTreeSet<String>, expected: &[&str]) -> Result<(), String> {
    let expected: BTreeSet<String> = expected.iter().map(ToString::to_string).collect();
    if found == expected { Ok(()) } else { Err(format!("{:?}", Vec::from_iter(found))) }
}
