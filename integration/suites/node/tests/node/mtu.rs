//! Networks whose MTU is below 1280, where the kernel takes IPv6 away from a link.

use node_test::{Node, until};
use testbed::Format;

const SERVER: [&str; 3] = ["sh", "-c", "seq 50000 > /big; exec httpd -f -h /"];
const SMALL: &str = "--opt com.docker.network.driver.mtu=1000";

#[test]
#[ignore = "needs root"]
fn containers_run_on_a_small_mtu_and_others_keep_ipv6() {
    let node = Node::start();
    for line in
        ["link add vpn mtu 1280 type veth", "addr add 10.77.0.1/24 dev vpn", "link set vpn up"]
    {
        node.netns().ip(line);
    }
    let swarm = |line: &str| node.swarm(&Vec::from_iter(line.split(' ')));
    let docker = |line: &str, command: &[&str]| node.docker(line, command);
    let _ = swarm("init --advertise-addr 10.77.0.1").ok();
    let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::DockerArchive)]).ok();
    let _ = docker("network create --ipv6 six", &[]).ok();
    let _ = docker("run -d --name six --network six -p 8083:80 busybox:test", &SERVER).ok();
    let local = docker(&format!("network create {SMALL} local"), &[]);
    // A daemon that starts must not take this name for the id of the local network.
    let vpn = &local.ok()[..4];
    let _ = swarm(&format!("network create --attachable {vpn}")).ok();

    node.serve("web", &["--network", vpn, "-p", "8080:80"], &SERVER);
    let _ =
        docker(&format!("run -d --name guest --network {vpn} -p 8081:80 busybox:test"), &SERVER)
            .ok();
    let _ = docker("run -d --network local -p 8082:80 busybox:test", &SERVER).ok();
    let _ = node.running("web", 1);
    node.kill_daemon();
    node.start_daemon();

    for port in 8080..=8082 {
        until("a large page arrives", || match node.page(port, "/big") {
            Ok(page) if page.ends_with("\n50000\n") => Ok(()),
            other => Err(format!("{port}: {:?}", other.map(|it| it.len()))),
        });
        let script = format!("timeout 20 wget -qO- 10.77.0.1:{port}/big | tail -1");
        assert_eq!(docker("exec six sh -c", &[&script]).ok(), "50000", "{port}");
    }
    assert_eq!(node.inside("web", "cat /sys/class/net/eth0/mtu").ok(), "1230");
    assert_eq!(docker("exec guest cat /sys/class/net/eth0/mtu", &[]).ok(), "1230");
    let _ =
        docker("exec six sh -c", &["ping -c1 -W10 $(ip -6 route | awk '/^default/ {print $3}')"])
            .ok();
    for ran in [
        swarm("network create --ipv6 bad"),
        swarm(&format!("network create --ipv6 {SMALL} bad")),
        docker(&format!("network create --ipv6 {SMALL} bad"), &[]),
        docker("network connect local six", &[]),
    ] {
        assert!(ran.refusal().contains("IPv6 needs an MTU of at least 1280"), "{ran}");
    }
}
