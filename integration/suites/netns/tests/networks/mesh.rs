//! Published ports.

use netns_test::Cluster;
use node_test::until;

use crate::service::{create, inside, on};

#[test]
#[ignore = "needs root"]
fn story_a_published_port_answers_on_every_node_and_shows_the_caller() {
    let cluster = Cluster::of(1, 2);
    cluster.load_image();
    let _ = cluster.swarm("m1", &["network", "create", "-d", "overlay", "back"]).ok();
    let _ = cluster.swarm("m1", &["network", "rm", "ingress"]).ok();
    let _ = cluster.swarm("m1", &["network", "create", "--ingress", "--ipv6", "ingress"]).ok();
    create(&cluster, "web", &["--network", "back", "--publish", "8080:8080", "--replicas", "2"]);
    create(&cluster, "solo", &["--publish", "8080", "--constraint", "node.hostname==w1"]);
    create(&cluster, "asker", &["--network", "back", "--constraint", "node.hostname==w2"]);
    let port = "{{(index .Endpoint.Ports 0).PublishedPort}}";
    let solo = cluster.swarm("m1", &["service", "inspect", "--format", port, "solo"]);
    let solo: u16 = solo.ok().parse().unwrap();
    assert!((30_000..=32_767).contains(&solo), "{solo}");

    let nodes = ["m1", "w1", "w2"].map(|node| (node, cluster.address(node).to_string()));
    for (from, client) in &nodes {
        for (to, node) in &nodes {
            for port in [8080, solo] {
                let ask = format!("timeout 5 busybox wget -qO- http://{node}:{port}/");
                let answer = until(&format!("{to}:{port} answers {from}"), || {
                    let answer = on(&cluster, from, &ask);
                    if answer.contains('.') { Ok(answer) } else { Err(answer) }
                });
                assert_eq!(answer.split(' ').next_back(), Some(client.as_str()), "{from} to {to}");
            }
        }
    }
    // Over IPv6, from a node without the task to its own address.
    let added = on(&cluster, "m1", "busybox ip address add 2001:db8::1/128 dev lo");
    assert_eq!(added, "");
    let ask = format!("timeout 5 busybox wget -qO- http://[2001:db8::1]:{solo}/");
    assert_eq!(on(&cluster, "m1", &ask), "solo-1 2001:db8::1");
    // By the service's name, the task sees its neighbour's address.
    let answer = inside(&cluster, "asker.1", "wget -qO- http://web:8080/");
    assert!(answer.contains(" 10.0."), "{answer}");
    // From a container to a published port of its own node.
    let (_, own) = &nodes[2];
    let answer = inside(&cluster, "asker.1", &format!("timeout 5 wget -qO- http://{own}:8080/"));
    assert!(answer.starts_with("web-"), "{answer}");

    let taken = ["service", "create", "--name", "late", "--publish", "8080:80", "busybox:test"];
    let taken = cluster.swarm("m1", &taken);
    assert!(taken.refusal().contains("8080") && taken.refusal().contains("web"), "{taken}");
}
