//! The name and the published port of a service follow its readiness check.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};

use netns_test::Cluster;
use node_test::{DEADLINE, Netns, until};

use crate::service::{inside, is_task};

const PORT: u16 = 5432;
/// Sends its host name, and then echoes.
const SERVER: &str = "nc -ll -p 5432 -e sh -c 'echo -n $(hostname); exec cat'";

/// A client's namespace, and the address to which it connects.
type Way<'a> = (&'a Netns, IpAddr);

fn connect(from: &Netns, to: IpAddr) -> io::Result<(String, TcpStream)> {
    let address = SocketAddr::new(to, PORT);
    let mut stream = from.run(|| TcpStream::connect_timeout(&address, DEADLINE))?;
    stream.set_read_timeout(Some(DEADLINE))?;
    let mut name = [0; "db-w1".len()];
    stream.read_exact(&mut name)?;
    Ok((String::from_utf8_lossy(&name).into_owned(), stream))
}

/// Waits for a connection, which must reach `host`.
fn reach(way: Way<'_>, host: &str) -> TcpStream {
    let (from, to) = way;
    let (name, stream) = until(host, || connect(from, to).map_err(|error| error.to_string()));
    assert_eq!(name, host, "at {to}");
    stream
}

fn assert_open(mut stream: &TcpStream) {
    stream.write_all(b"x").unwrap();
    stream.read_exact(&mut [0]).unwrap();
}

fn assert_closed_and_refused(ways: &[Way<'_>], open: &[TcpStream]) {
    for (&(from, to), mut stream) in ways.iter().zip(open) {
        let error = stream.read(&mut [0]).unwrap_err().kind();
        let is_closed = matches!(error, ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted);
        assert!(is_closed, "{to}: {error}");
        until("connections are refused", || match connect(from, to) {
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
}

#[test]
#[ignore = "needs root"]
fn traffic_follows_the_ready_task_through_a_switchover_a_restart_and_a_lost_host() {
    let cluster = Cluster::of(1, 2);
    cluster.load_image();
    let swarm = |line: &str, rest: &[&str]| {
        let words = Vec::from_iter(line.split(' ').chain(rest.iter().copied()));
        cluster.swarm("m1", &words).ok().to_owned()
    };
    swarm("network create -d overlay back", &[]);
    let create = "service create --init --network back --update-monitor 100ms";
    swarm(
        &format!("{create} --name app --constraint node.role==manager busybox:test sleep 999"),
        &[],
    );
    let db = "--name db --mode global --constraint node.role==worker -p 5432:5432 \
              --hostname db-{{.Node.Hostname}} --label swarm.readiness.interval=200ms --label";
    let rest = ["swarm.readiness.command=test -e /primary", "busybox:test", "sh", "-c", SERVER];
    swarm(&format!("{create} {db}"), &rest);
    let [one, two] = ["w1", "w2"].map(|it| swarm(&format!("service ps -q -f node={it} db"), &[]));
    let address = |name: &str| -> IpAddr {
        let script = format!("nslookup -type=a {name}. | grep -o ' 10[.][0-9.]*'");
        inside(&cluster, "app.1", &script).trim().parse().unwrap()
    };
    let app = cluster.namespaces("m1").into_iter().find(|it| is_task(&it.0)).unwrap().1;
    let host = cluster.netns("m1");
    let published = |node: &str| (&host, IpAddr::V4(cluster.address(node)));
    let ways = [(&app, address("db")), published("m1"), published("w1")];
    let direct = reach((&app, address("db-w1")), "db-w1");

    inside(&cluster, &one, "touch /primary");
    let open = ways.map(|way| reach(way, "db-w1"));
    let listed = swarm("service ps db", &[]);
    assert!(listed.contains("(ready)") && listed.contains("(not ready)"), "{listed}");
    inside(&cluster, &one, "rm /primary");
    assert_closed_and_refused(&ways, &open);
    assert_open(&direct);

    inside(&cluster, &two, "touch /primary");
    let open = ways.map(|way| reach(way, "db-w2"));
    let _ = cluster.dev(&["kill", "w2"]).ok();
    let _ = cluster.dev(&["start", "w2"]).ok();
    until("the daemon has run some checks", || {
        let ran = cluster.swarm("m1", &["exec", &two, "sleep", "1"]);
        if ran.code == Some(0) { Ok(()) } else { Err(ran.to_string()) }
    });
    open.iter().for_each(assert_open);

    let _ = cluster.dev(&["partition", "w2"]).ok();
    assert_closed_and_refused(&ways, &open);
    inside(&cluster, &one, "touch /primary");
    ways.map(|way| reach(way, "db-w1")).iter().for_each(assert_open);
    assert_open(&direct);
}
