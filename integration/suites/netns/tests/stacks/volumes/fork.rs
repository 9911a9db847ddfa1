//! Forks of a running stack. Worker w1 has the database, m1 has plain data and no pool, and w2 leaves the cluster
//! to be a host outside of it.

use std::fs;
use std::net::{IpAddr, TcpListener, UdpSocket};
use std::process::Command;

use node_test::until;

use super::Rig;

/// Everything in it that has a fixed name or number would collide with a second deploy.
const FILE: &str = r#"
services:
  db:
    image: busybox:test
    container_name: database
    command: busybox httpd -f -h /data
    stop_signal: KILL
    ports: ["8080:80"]
    networks: [default, shared]
    secrets: [password]
    volumes: ["data:/data"]
    deploy:
      placement: {constraints: [node.hostname==w1]}
      update_config: {monitor: 100ms}
  files:
    image: db:1
    command: sleep 1000000
    stop_signal: KILL
    volumes: ["plain:/plain", "./uploads:/uploads"]
    deploy:
      placement: {constraints: [node.hostname==m1]}
      update_config: {monitor: 100ms}
networks:
  shared: {external: true}
secrets:
  password: {external: true, name: shop_password}
volumes:
  data:
    name: orders
    labels: {swarm.volume.history: 1h, swarm.volume.max-pause: 10s}
  plain:
    labels: {swarm.volume.max-pause: 20s}
"#;

impl Rig {
    #[track_caller]
    fn in_database(&self, stack: &str, script: &str) -> String {
        self.folder.swarm(&["exec", &format!("{stack}_db.1"), "sh", "-c", script]).ok().to_owned()
    }

    /// Appends a word in the plain volume, the host folder and the image's `VOLUME`, and returns all their words.
    #[track_caller]
    fn append_to_files(&self, stack: &str, word: &str) -> String {
        let script = format!(
            "for it in plain uploads data; do echo {word} >>/$it/rows; cat /$it/rows; done"
        );
        let ran = self.folder.swarm(&["exec", &format!("{stack}_files.1"), "sh", "-c", &script]);
        ran.ok().replace('\n', " ")
    }

    /// The targets, each `HOST PORT`, to which the stack's database can open a TCP connection.
    #[track_caller]
    fn reached(&self, stack: &str, targets: &[String]) -> Vec<String> {
        let probe = |it: &String| format!("busybox nc -w 2 {it} -e busybox true && echo {it};");
        let script = String::from_iter(targets.iter().map(probe)) + "true";
        self.in_database(stack, &script).lines().map(str::to_owned).collect()
    }

    /// Gives w1 the addresses of its own name servers, so that forwarded queries arrive at the result.
    fn capture_dns(&self) -> UdpSocket {
        let files = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];
        let text = files.map(|it| fs::read_to_string(it).unwrap_or_default()).join(" ")
            + " 8.8.8.8 8.8.4.4";
        let socket = self.cluster.netns("w1").run(|| {
            for server in text.split_whitespace().filter(|it| it.parse::<IpAddr>().is_ok()) {
                let added = Command::new("ip")
                    .args(["route", "replace", "local", server, "dev", "lo"])
                    .status();
                assert!(added.unwrap().success());
            }
            UdpSocket::bind("0.0.0.0:53").unwrap()
        });
        socket.set_nonblocking(true).unwrap();
        socket
    }

    fn forwards_dns(&self, stack: &str, server: &UdpSocket) -> bool {
        self.in_database(stack, &format!("timeout 1 busybox nc from-{stack}.example 25; true"));
        let mut query = [0; 512];
        let mut is_seen = false;
        while let Ok(length) = server.recv(&mut query) {
            is_seen |= String::from_utf8_lossy(&query[..length]).contains(&format!("from-{stack}"));
        }
        is_seen
    }
}

#[test]
#[ignore = "needs root"]
fn story_fork_has_the_data_and_reaches_no_other_stack() {
    let rig = Rig::new();
    let cluster = &rig.cluster;
    let _ = cluster.swarm("w2", &["leave"]).ok();
    rig.run("node rm --force w2");
    let listen = |node| cluster.netns(node).run(|| TcpListener::bind("0.0.0.0:25")).unwrap();
    let _servers = ["m1", "w1", "w2"].map(listen);
    let dns = rig.capture_dns();
    rig.folder.write("compose.yaml", FILE);
    rig.folder.write("password", "sesame");
    rig.run("network create --driver overlay shared");
    rig.run("secret create --label com.docker.stack.namespace=shop shop_password password");
    rig.run("up -p shop");
    rig.in_database("shop", "echo first >/data/rows");
    rig.append_to_files("shop", "first");
    let source = || rig.swarm("service ps --quiet shop_db shop_files").ok().to_owned();
    let tasks = source();
    let [m1, w1, w2] = ["m1", "w1", "w2"].map(|it| cluster.address(it));
    let addresses = rig.in_database("shop", "busybox ip -o -4 address show scope global");
    let addresses = addresses.split(' ').filter_map(|it| it.split_once('/'));
    let mut targets = vec!["db 80".to_owned(), format!("{w2} 25")];
    targets.extend([m1, w1].iter().flat_map(|it| [format!("{it} 25"), format!("{it} 8080")]));
    targets.extend(addresses.map(|(address, _)| format!("{address} 80")));
    until("the source reaches every target", || match rig.reached("shop", &targets) {
        reached if reached == targets => Ok(()),
        reached => Err(format!("{reached:?} of {targets:?}")),
    });

    let plan = rig.swarm("up -p rescue --data-from shop --dry-run").to_string();
    assert!(plan.contains("freezes their tasks in stack shop for at most 20s"), "{plan}");
    assert!(!rig.volume("m1", "rescue_plain").exists());
    rig.run("up -p rescue --data-from shop");
    assert_eq!(rig.append_to_files("rescue", "forked"), ["first forked"; 3].join(" "));
    assert_eq!(rig.append_to_files("shop", "second"), ["first second"; 3].join(" "));
    rig.in_database("shop", "echo second >>/data/rows");
    rig.run("up -p trial --data-from shop --allow-outbound");
    for deploy in ["up -p trial", "stack deploy -c compose.yaml trial"] {
        rig.refuses(&format!("{deploy} --data-from shop"), "needs a new stack");
    }

    let rows = |stack| rig.in_database(stack, "busybox wget -qO- http://db/rows");
    rig.in_database("rescue", "echo forked >>/data/rows");
    assert_eq!(["rescue", "trial"].map(rows), ["first\nforked", "first\nsecond"]);
    assert_eq!(rig.in_database("rescue", "cat /run/secrets/password"), "sesame");
    targets.push("shop_db 80".to_owned());
    assert_eq!(rig.reached("rescue", &targets), targets[..1]);
    // With outbound access, a packet to an address on another stack's network would leave the test's hosts.
    targets.truncate(6);
    assert_eq!(rig.reached("trial", &targets), targets[..2]);
    assert_eq!(
        ["shop", "rescue", "trial"].map(|it| rig.forwards_dns(it, &dns)),
        [true, false, true]
    );
    rig.refuses("service update -d --network-add shared rescue_db", "a fork allows no network");
    let job = rig.swarm(&format!("run --like rescue_db busybox nc {w2} 25 -e busybox true"));
    assert!(job.stderr.contains("Network is unreachable"), "{job}");

    let _ = cluster.dev(&["kill", "w1"]).ok();
    let _ = cluster.dev(&["start", "w1"]).ok();
    rig.run("down -p rescue");
    rig.run("up -p rescue");

    assert_eq!(rows("rescue"), "first\nforked");
    assert!(
        rig.append_to_files("rescue", "again").starts_with(&["first forked again"; 2].join(" "))
    );
    assert_eq!(rig.reached("rescue", &targets), targets[..1]);
    assert_eq!(rig.reached("trial", &targets), targets[..2]);

    let _ = rig.follow("down -p rescue", "volume rm", &[]).ok();

    assert!(!rig.volume("w1", "rescue_orders").exists());
    assert!(!rig.swarm("secret ls").ok().contains("rescue"));

    rig.folder.write("compose.yaml", &FILE.replace("max-pause: 20s", "max-pause: 1ms"));
    rig.run("up -p shop");
    let late = rig.swarm("up -p late --data-from shop");

    assert!(late.code != Some(0), "{late}");
    assert!(late.to_string().contains("fork late got no data: pause limit exceeded"), "{late}");
    assert_eq!(rig.append_to_files("shop", "third"), ["first second third"; 3].join(" "));
    assert_eq!(rows("shop"), "first\nsecond");
    assert_eq!(source(), tasks);
}
