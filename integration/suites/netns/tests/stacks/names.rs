//! Names in stacks that come from one file and share a network.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::thread;

use netns_test::Cluster;
use node_test::until;

use crate::files::Folder;

/// Each task is healthy only once it finds the other one, as in a database cluster.
const FILE: &str = r#"
services:
  db:
    image: busybox:test
    command: sleep 1000000
    extra_hosts: ["gw:host-gateway"]
    networks: [shared]
    deploy: {replicas: 2}
    healthcheck:
      test: "[ $$(nslookup tasks.db | grep -c '^Address: *10[.]') = 2 ]"
      interval: 1s
      start_interval: 200ms
      start_period: 60s
networks: {shared: {external: true}}
"#;
const PORT: u16 = 9000;

#[test]
#[ignore = "needs root"]
fn story_dns_resolves_host_and_own_stack_tasks_regardless_of_health() {
    let cluster = Cluster::up(0);
    cluster.load_image();
    let folder = Folder::new(&cluster, "m1");
    folder.write("a.yaml", FILE);
    let _ = folder.swarm(&["network", "create", "-d", "overlay", "shared"]).ok();
    for stack in ["one", "two"] {
        let deploy = ["stack", "deploy", "-c", "a.yaml", "--detach=false", stack];
        let _ = folder.swarm(&deploy).ok();
    }
    let inside = |stack: &str, script: &str| {
        let task = format!("{stack}_db.1");
        folder.swarm(&["exec", &task, "sh", "-c", script]).ok().to_owned()
    };

    let address = |stack: &str, name: &str| {
        inside(stack, &format!("nslookup {name} | grep '^Address: *10[.]'"))
    };
    for stack in ["one", "two"] {
        assert_eq!(address(stack, "db"), address(stack, &format!("{stack}_db")));
        assert_eq!(address(stack, "tasks.db").lines().count(), 2);
    }
    assert_ne!(address("one", "db"), address("two", "db"));

    let listener = cluster.netns("m1").run(|| TcpListener::bind(("0.0.0.0", PORT)).unwrap());
    let server = thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let _ = stream.read(&mut [0; 1024]).unwrap();
        stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nthe host").unwrap();
    });
    assert_eq!(inside("one", &format!("wget -q -O - http://gw:{PORT}/")), "the host");
    server.join().unwrap();

    // A stack without a `db` finds that of another stack only by its full name, or if it is shared.
    let _ = folder.swarm(&["service", "rm", "two_db"]).ok();
    let create = "service create -q --name two_app --network shared \
        --label com.docker.stack.namespace=two busybox:test sleep 1000000";
    let _ = folder.swarm(&create.split(' ').collect::<Vec<_>>()).ok();
    let resolves = |name: &str| {
        let script = format!("nslookup -timeout=1 {name} | grep '^Address: *10[.]'");
        folder.swarm(&["exec", "two_app", "sh", "-c", &script]).code == Some(0)
    };
    assert!(resolves("one_db") && !resolves("db"));
    let share = ["service", "update", "-d", "--label-add", "swarm.dns.shared=true", "one_db"];
    let _ = folder.swarm(&share).ok();
    until("the shared name resolves", || resolves("db").then_some(()).ok_or(String::new()));
}
