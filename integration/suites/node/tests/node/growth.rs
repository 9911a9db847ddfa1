//! A cluster starts with one host, and gets two more later.

use std::thread;
use std::time::Duration;

use node_test::{Node, until};
use testbed::Format;
use testkit::Wait;

use crate::expired::doctor_says;
use crate::roles;
use crate::workers::token;

const WARNING: &str = "volume pg gets no standby copy until a second node takes tasks";
const SERVER: &str = "mkdir /www; echo served >/www/index.html; exec httpd -f -h /www";

/// Whether the watchdog has a lease for the task of `db`.
fn has_lease(node: &Node) -> bool {
    let task = node.running("db", 1).remove(0).id;
    node.dir().join("run/leases").join(task).exists()
}

/// Starts a database with automatic failover, and two replicas that serve port 8080.
fn deploy(node: &Node) {
    let _ = node.swarm(&["init"]).ok();
    let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::Oci)]).ok();
    let mount = "source=pg,target=/data,volume-label=swarm.volume.standby=10s,\
                 volume-label=swarm.volume.auto-failover=5m";
    let line = ["service", "create", "--name", "db", "--mount", mount, "busybox:test"];
    let created = node.swarm(&[&line[..], &["sleep", "100000"]].concat());
    assert!(created.stderr.contains(WARNING), "{created}");
    let health = "--health-cmd=wget -qO- http://127.0.0.1/";
    let flags = ["--replicas=2", "--publish=8080:80", health, "--health-interval=1s"];
    node.serve("web", &flags, &["sh", "-c", SERVER]);
    let _ = node.running("web", 2);
}

#[test]
#[ignore = "needs root"]
fn joins_start_the_lease_and_the_standby_copy_and_spread_the_replicas() {
    let ([first, second, third], _switch) = roles::strangers();
    deploy(&first);
    let db = first.running("db", 1).remove(0).id;
    let doctor = doctor_says(&first, WARNING);
    assert_eq!(doctor.code, Some(0), "{doctor}");
    assert!(!has_lease(&first));
    until("the port answers", || first.page(8080, "/").map_err(|error| error.to_string()));

    thread::scope(|scope| {
        let growth = scope.spawn(|| {
            for node in [&second, &third] {
                let _ = node.swarm(&["join", "--token", &token(&first), "10.77.0.1:2377"]).ok();
            }
            Wait::at_most(Duration::from_secs(240)).until("the replicas have spread", || {
                let counts = [&first, &second, &third].map(|node| node.processes().len());
                let is_spread = counts[0] == 2 && counts[1] + counts[2] == 1;
                if is_spread { Ok(()) } else { Err(format!("{counts:?}")) }
            });
        });
        Wait::at_most(Duration::from_secs(400)).until("the moves have ended", || {
            let page = first.page(8080, "/").unwrap();
            assert!(page.contains("served"), "{page}");
            if growth.is_finished() { Ok(()) } else { Err(String::new()) }
        });
    });

    assert!(has_lease(&first));
    assert_eq!(first.running("db", 1)[0].id, db);
    until("the standby copy exists", || {
        let doctor = first.swarm(&["doctor"]);
        let copy =
            first.swarm(&["volume", "inspect", "--format", "{{.Cluster.Standby.Name}}", "pg"]);
        let is_done = copy.stdout.contains(".standby-")
            && doctor.code == Some(0)
            && !doctor.stdout.contains("standby copy");
        if is_done { Ok(()) } else { Err(doctor.to_string()) }
    });
}
