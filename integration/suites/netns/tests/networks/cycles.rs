//! Networks and services that come and go.

use netns_test::Cluster;
use node_test::until;

use crate::service::{create, left_over, remove};

const NODES: [&str; 2] = ["m1", "w1"];

/// Times that everything is created and removed. `scripts/test` sets it.
fn rounds() -> u32 {
    std::env::var("SWARM_NETWORK_CYCLES").ok().and_then(|it| it.parse().ok()).unwrap_or(20)
}

/// Creates a network and a service on it, removes both, and returns the subnet and port that they got.
fn cycle(cluster: &Cluster) -> String {
    let _ = cluster.swarm("m1", &["network", "create", "-d", "overlay", "back"]).ok();
    create(
        cluster,
        "web",
        &["--detach", "--network", "back", "--publish", "8080", "--replicas", "4"],
    );
    until("all tasks run", || {
        let listed =
            cluster.swarm("m1", &["service", "ps", "--format", "{{.CurrentState}}", "web"]);
        let running = listed.stdout.lines().filter(|state| state.starts_with("Running")).count();
        if running == 4 { Ok(()) } else { Err(listed.to_string()) }
    });
    let subnet = ["network", "inspect", "--format", "{{(index .IPAM.Config 0).Subnet}}", "back"];
    let port = "{{(index .Endpoint.Ports 0).PublishedPort}}";
    let port = ["service", "inspect", "--format", port, "web"];
    let given = [&subnet, &port].map(|line| cluster.swarm("m1", line).ok().to_owned());
    remove(cluster, &["web"]);
    let _ = cluster.swarm("m1", &["network", "rm", "back"]).ok();
    given.join(" ")
}

#[test]
#[ignore = "needs root"]
fn networks_and_services_that_are_removed_leave_nothing() {
    let cluster = Cluster::of(1, 1);
    cluster.load_image();
    let given = cycle(&cluster);
    let before = NODES.map(|node| left_over(&cluster, node));
    for round in 1..rounds() {
        assert_eq!(cycle(&cluster), given, "subnet and port of round {round}");
    }
    until("nothing is left", || {
        let now = NODES.map(|node| left_over(&cluster, node));
        if now == before { Ok(()) } else { Err(format!("{now:#?}, before {before:#?}")) }
    });
}
