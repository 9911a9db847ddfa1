//! The folder and the network of the proxy. Busybox stands in for Traefik.

use std::fs::File;

use mkimage::{Config, Format, Image, Layers, Tree};
use netns_test::Cluster;
use node_test::until;

use crate::service::{create, inside};

const FILE: &str = "/etc/swarm-proxy/routes.yml";

/// Waits until a script succeeds in the proxy's task, and returns its output.
fn in_proxy(cluster: &Cluster, script: &str) -> String {
    until(script, || {
        let ran = cluster.swarm("m1", &["exec", "swarm-proxy", "sh", "-c", script]);
        if ran.code == Some(0) { Ok(ran.stdout) } else { Err(ran.to_string()) }
    })
}

#[test]
#[ignore = "needs root"]
fn only_the_proxy_reaches_routed_tasks_and_has_their_routes() {
    let cluster = Cluster::of(1, 1);
    cluster.load_image();
    let image = cluster.dir().join("proxy.tar").display().to_string();
    let mut files = Tree::skeleton();
    files.add_file("/bin/traefik", 0o755, b"#!/bin/sh\ntrap exit TERM; sleep 1000 & wait".to_vec());
    let trees = vec![testbed::busybox_tree(), files];
    let idle = Image::build("proxy:test", &Config::default(), trees, Layers::Plain).unwrap();
    idle.write(Format::DockerArchive, File::create(&image).unwrap()).unwrap();
    let _ = cluster.dev(&["image", "load", &image]).ok();
    let settings = ["--proxy-image", "proxy:test", "--proxy-constraint", "node.hostname==m1"];
    let _ = cluster.swarm("m1", &[&["update"], &settings[..]].concat()).ok();

    for (name, node) in [("a", "m1"), ("b", "m1"), ("c", "w1")] {
        let route = format!("swarm.https={name}.internal");
        let node = format!("node.hostname=={node}");
        let flags = ["--label", &route, "--label", "swarm.https.port=8080", "--constraint", &node];
        create(&cluster, name, &flags);
    }

    let address = "ip -o -4 address show eth0 | grep -o '10[.][0-9.]*' | head -n 1";
    let urls = ["a.1", "b.1", "c.1"]
        .map(|task| format!("http://{}:8080", inside(&cluster, task, address)));
    for url in &urls {
        in_proxy(&cluster, &format!("grep -q {url} {FILE} && wget -q -O /dev/null {url}"));
    }
    in_proxy(&cluster, &format!("[ $(grep -c 'PRIVATE KEY' {FILE}) = 4 ]"));
    in_proxy(&cluster, "grep '/etc/swarm-proxy ramfs ro' /proc/mounts && [ $(id -u) != 0 ]");
    in_proxy(&cluster, "wget -O - http://127.0.0.1:8402/ 2>&1 | grep -q 404");
    let ask = |url: &String| format!("timeout 2 wget -q -O /dev/null {url} && echo {url} & ");
    let script = urls.iter().map(ask).collect::<String>() + "wait";
    assert_eq!(inside(&cluster, "a.1", &script), urls[0], "a task reaches only itself");
    let has_keys = |node: &str| cluster.dir().join(node).join("run/payloads/proxy").exists();
    assert_eq!(["m1", "w1"].map(has_keys), [true, false]);
    let refused = cluster.swarm("m1", &["service", "rm", "swarm-proxy"]);
    assert!(refused.stderr.contains("managed by the cluster"), "{refused}");

    let _ = cluster.swarm("m1", &["service", "rm", "a", "b", "c"]).ok();
    until("the proxy is gone", || {
        let networks = cluster.swarm("m1", &["network", "ls"]).stdout;
        if networks.contains("swarm-proxy") || has_keys("m1") { Err(networks) } else { Ok(()) }
    });
}
