//! `swarm restore --drill` beside the original cluster, which keeps running.

use std::fs;
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use netns_test::Cluster;
use node_test::{Ran, until};

/// m1 is the original. The drill begins on w1, and w2 joins it.
#[test]
#[ignore = "needs root"]
fn drill_answers_clients_and_reaches_no_other_host() {
    let cluster = Cluster::up(2);
    cluster.load_image();
    let on = |node: &str, line: &str| cluster.swarm(node, &Vec::from_iter(line.split(' ')));
    let run = |node: &str, line: &str| on(node, line).ok().to_owned();
    let succeeded = |ran: Ran| if ran.code == Some(0) { Ok(()) } else { Err(ran.to_string()) };
    let dir = cluster.dir().display().to_string();
    let original = cluster.address("m1");
    let fetch = format!("timeout 5 busybox wget -qO- http://{original}:8080/hostname");
    let from_container = |node: &str| on(node, &format!("run --rm busybox:test {fetch}"));
    let key = format!("--key-file {dir}/key");
    fs::write(cluster.dir().join("key"), "the passphrase of this backup").unwrap();
    let create = "service create --constraint node.hostname==m1 --name";
    run("m1", &format!("{create} web -p 8080:80 busybox:test busybox httpd -f -h /etc"));
    run("m1", &format!("{create} agent --network host busybox:test sleep 1000"));
    // Only the daemon of w1 can reach this server of heartbeats and logs.
    let server = cluster.netns("w1").run(|| TcpListener::bind("127.0.0.1:0")).unwrap();
    let resolver = cluster.netns("m1").run(|| UdpSocket::bind((original, 53))).unwrap();
    let address = server.local_addr().unwrap();
    fs::write(format!("{dir}/url"), format!("http://{address}/")).unwrap();
    run("m1", &format!("alert create pulse --type heartbeat --url-file {dir}/url"));
    run("m1", &format!("backup {key} {dir}/original"));
    for node in ["w1", "w2"] {
        run(node, "leave");
        until("a container reaches the original", || succeeded(from_container(node)));
    }

    let restore = format!("restore --advertise-addr eth0 {key}");
    let restored = on("w1", &format!("{restore} --drill {dir}/original"));

    let _ = restored.ok();
    assert!(restored.stderr.contains("service agent is not started"), "{restored}");
    let published = SocketAddr::from((cluster.address("w1"), 8080));
    let serves_in_isolation = || {
        until("the published port answers", || {
            let connect = || TcpStream::connect_timeout(&published, Duration::from_secs(1));
            cluster.netns("m1").run(connect).map_err(|error| error.to_string())
        });
        until("the task runs", || succeeded(on("w1", "exec web.1 true")));
        assert!(on("w1", &format!("exec web.1 {fetch}")).refusal().contains("refused"));
    };
    serves_in_isolation();
    let _ = cluster.dev(&["kill", "--all", "w1"]).ok();
    let _ = cluster.dev(&["start", "w1"]).ok();
    serves_in_isolation();

    run("w1", "network create --driver overlay back");
    let flags = format!(
        "--network back --dns {original} --mount source=pg,target=/data --log-driver syslog \
         --log-opt syslog-address=tcp://{address} --stop-signal KILL"
    );
    run("w1", &format!("{create} db {flags} busybox:test busybox httpd -fv -h /etc"));
    run("w1", "exec db.1 busybox wget -qO- http://db/hostname");
    let outside = on("w1", "exec db.1 timeout 5 busybox wget -qO- http://outside.example/");
    assert!(outside.refusal().contains("bad address"), "{outside}");

    run("w1", &format!("backup {key} {dir}/drill"));
    assert!(on("w2", &format!("{restore} {dir}/drill")).refusal().contains("is from a drill"));

    let token = run("w1", "join-token --quiet worker");
    run("w2", &format!("join --token {} {}:2377", token.trim(), published.ip()));
    assert!(run("w2", "info").contains("Drill: true"));
    assert!(from_container("w2").refusal().contains("refused"));
    let on_host = on("w2", "run --rm --network host busybox:test true");
    assert!(on_host.stderr.contains("a drill allows no host access"), "{on_host}");

    cluster.load_builder("w1");
    fs::create_dir(format!("{dir}/app")).unwrap();
    fs::write(format!("{dir}/app/Dockerfile"), "FROM busybox:test\nRUN true\n").unwrap();
    let file = format!("{dir}/app/compose.yaml");
    fs::write(&file, "services: {app: {build: {context: ., network: host}}}").unwrap();
    let built = on("w1", &format!("up --build -f {file}"));
    assert!(built.stderr.contains("a drill allows no host access"), "{built}");

    run("w2", "leave --force");
    let _ = from_container("w2").ok();
    run("w1", "leave --force");
    assert!(run("w1", "volume ls --quiet").contains("pg.stale"));
    server.set_nonblocking(true).unwrap();
    resolver.set_nonblocking(true).unwrap();
    assert!(server.accept().is_err(), "the drill has sent a heartbeat or a log line");
    assert!(resolver.recv(&mut [0; 512]).is_err(), "the drill has forwarded a query");
}
