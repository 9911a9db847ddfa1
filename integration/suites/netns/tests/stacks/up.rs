//! `swarm up` means what `docker compose up` means.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use netns_test::Cluster;
use node_test::until;

use crate::files::Folder;

/// Longest wait for a message.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "needs root"]
fn story_a_service_without_restart_runs_once_with_each_up() {
    let cluster = Cluster::up(0);
    cluster.load_image();
    let folder = Folder::new(&cluster, "m1");
    let write = |code: u8| {
        let text = format!(
            "services:
  init: {{image: 'busybox:test', command: \"sh -c 'exit {code}'\"}}
  web: {{image: 'busybox:test', command: sleep 1000000, stop_signal: KILL, depends_on: [init]}}"
        );
        folder.write("compose.yaml", &text);
    };
    let runs = || {
        let tasks = folder.swarm(&["stack", "ps", "--format", "{{.Name}}", "s"]);
        tasks.ok().lines().filter(|name| name.contains("s_init")).count()
    };

    write(0);
    let _ = folder.swarm(&["up", "-p", "s"]).ok();
    assert_eq!(runs(), 1);

    let again = folder.swarm(&["up", "-p", "s"]);
    assert!(again.ok().contains("service s_init") && !again.ok().contains("s_web"), "{again}");
    assert_eq!(runs(), 2);

    // A user can still restart a task that runs.
    let running = ["service", "ps", "--filter", "desired-state=running", "--format"];
    let web = || folder.swarm(&[&running[..], &["{{.ID}} {{.CurrentState}}", "s_web"]].concat());
    let old = web().ok().split(' ').next().unwrap().to_owned();
    assert_eq!(folder.swarm(&["task", "restart", "s_web.1"]).ok(), "s_web.1");
    until("another task runs", || match web() {
        new if new.ok().contains(" Running") && !new.ok().starts_with(&old) => Ok(()),
        new => Err(new.to_string()),
    });
    let ended = folder.swarm(&["task", "restart", &old]);
    assert!(ended.refusal().contains("it has stopped"), "{ended}");

    write(3);
    let failed = folder.swarm(&["up", "-p", "s"]);
    assert!(failed.refusal().contains("service s_init: "), "{failed}");
    let _ = folder.swarm(&["down", "-p", "s"]).ok();
}

#[test]
#[ignore = "needs root"]
fn folders_and_addresses_are_those_of_the_host_where_the_command_runs() {
    let cluster = Cluster::up(1);
    cluster.load_image();
    let folder = Folder::new(&cluster, "m1");
    let log = folder.path("log");
    let syslog = UnixDatagram::bind(&log).unwrap();
    syslog.set_read_timeout(Some(MESSAGE_TIMEOUT)).unwrap();
    let text = format!(
        "services:
  db:
    image: busybox:test
    command: sh -c 'echo kept | tee /data/file && sleep 1000000'
    restart: unless-stopped
    volumes: ['./data:/data']
    ports: ['127.0.0.1:5432:80']
    logging: {{driver: syslog, options: {{syslog-address: 'unix://{}', tag: db}}}}",
        log.display()
    );
    folder.write("compose.yaml", &text);

    let up = folder.swarm(&["up", "-p", "s"]);

    assert!(up.ok().ends_with("s_db   http://127.0.0.1:5432"), "{up}");
    assert_eq!(folder.read("data/file"), "kept\n");
    let mut message = [0; 256];
    let length = syslog.recv(&mut message).unwrap();
    let message = String::from_utf8_lossy(&message[..length]);
    assert!(message.contains(" db[") && message.ends_with("]: kept\n"), "{message}");
    let node = folder.swarm(&["stack", "ps", "--format", "{{.Node}}", "s"]);
    assert_eq!(node.ok(), "m1");
    let _ = folder.swarm(&["down", "-p", "s"]).ok();
}

#[test]
#[ignore = "needs root"]
fn fixed_address_is_that_of_the_container_also_after_an_update_and_a_lost_node() {
    let cluster = Cluster::up(2);
    cluster.load_image();
    let folder = Folder::new(&cluster, "m1");
    let up = |version: u8| {
        let text = format!(
            "x-common: &common {{image: 'busybox:test', stop_signal: KILL, restart: always}}
services:
  dns:
    <<: *common
    command: sh -c 'echo {version} > /index.html; exec busybox httpd -f -p 10.5.0.53:80 -h /'
    networks: {{n: {{ipv4_address: 10.5.0.53}}}}
    healthcheck: {{test: busybox wget -qO- http://dns, interval: 1s}}
    deploy: {{placement: {{constraints: [node.role==worker]}}, update_config: {{monitor: 1s}}}}
  peer:
    <<: *common
    command: sleep 1000000
    networks: [n]
    deploy: {{placement: {{constraints: [node.role==manager]}}}}
networks: {{n: {{ipam: {{config: [{{subnet: 10.5.0.0/24}}]}}}}}}"
        );
        folder.write("compose.yaml", &text);
        let _ = folder.swarm(&["up", "-p", "s"]).ok();
    };
    let serves = |version: &str| {
        for url in ["http://10.5.0.53", "http://dns"] {
            let get =
                ["exec", "s_peer.1", "busybox", "timeout", "3", "busybox", "wget", "-qO-", url];
            until("the peer gets the page", || match folder.swarm(&get) {
                ran if ran.stdout.trim() == version => Ok(()),
                ran => Err(ran.to_string()),
            });
        }
    };

    up(1);
    serves("1");
    up(2);
    serves("2");
    let running =
        ["service", "ps", "-f", "desired-state=running", "--format", "{{.Node}}", "s_dns"];
    let _ = cluster.dev(&["kill", folder.swarm(&running).ok()]).ok();
    serves("2");
}
