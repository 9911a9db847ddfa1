//! Services that reach each other by name.

use netns_test::Cluster;

use crate::service::{create, inside, left_over, remove};

const NODES: [&str; 3] = ["m1", "w1", "w2"];

fn network(cluster: &Cluster, name: &str, flags: &[&str]) {
    let line = [&["network", "create", "--driver", "overlay"], flags, &[name]].concat();
    let _ = cluster.swarm("m1", &line).ok();
}

#[test]
#[ignore = "needs root"]
fn every_task_reaches_every_service_of_its_networks_by_name() {
    let cluster = Cluster::of(1, 2);
    cluster.load_image();
    let before = NODES.map(|node| left_over(&cluster, node));
    network(&cluster, "front", &[]);
    network(&cluster, "back", &["--subnet", "10.77.0.0/24", "--internal"]);
    network(&cluster, "wide", &["--opt", "com.docker.network.driver.mtu=1300"]);

    // Six services: two on each network and node, some on two networks.
    let on = |node: &str| format!("node.hostname=={node}");
    let services = [
        ("a", "m1", &["front"][..]),
        ("b", "w1", &["front", "back"]),
        ("c", "w2", &["back"]),
        ("d", "m1", &["back", "wide"]),
        ("e", "w1", &["wide"]),
        ("f", "w2", &["wide", "front"]),
    ];
    for (name, node, networks) in services {
        let place = on(node);
        let mut flags = vec!["--constraint", &place, "--replicas", "2"];
        networks.iter().for_each(|network| flags.extend(["--network", network]));
        create(&cluster, name, &flags);
    }

    for (from, _, own) in services {
        let mut script = String::new();
        for (to, _, theirs) in services {
            let met = theirs.iter().any(|network| own.contains(network));
            let expect = if met { "" } else { "! " };
            script += &format!(
                "{expect}timeout 5 wget -q -O /dev/null http://{to}:8080/ || echo {from} to {to}: {met}; "
            );
        }
        assert_eq!(inside(&cluster, &format!("{from}.1"), &script), "");
    }

    // The service's name is one address, `tasks.` all of them; each task has a name of its own.
    let count = |name: &str| {
        let script = format!("nslookup {name} | grep -c '^Address: *10[.]'");
        inside(&cluster, "d.1", &script)
    };
    assert_eq!((count("c").as_str(), count("tasks.c").as_str()), ("1", "2"));
    assert_eq!(inside(&cluster, "d.1", "cat /sys/class/net/eth1/mtu"), "1300");
    let two = "for i in 1 2 3 4; do wget -qO- http://e:8080/; done | sort -u | wc -l";
    assert_eq!(inside(&cluster, "d.1", two), "2", "connections are balanced");

    let alias = ["--endpoint-mode", "dnsrr", "--network", "name=back,alias=cache"];
    create(&cluster, "g", &[&alias[..], &["--replicas", "2"]].concat());
    assert_eq!((count("g").as_str(), count("cache").as_str()), ("2", "2"));

    remove(&cluster, &["a", "b", "c", "d", "e", "f", "g"]);
    let used = cluster.swarm("m1", &["network", "rm", "front", "back", "wide"]);
    assert_eq!(used.ok().lines().count(), 3, "{used}");
    node_test::until("nothing is left", || {
        let now = NODES.map(|node| left_over(&cluster, node));
        if now == before { Ok(()) } else { Err(format!("{now:?}, before {before:?}")) }
    });
}
