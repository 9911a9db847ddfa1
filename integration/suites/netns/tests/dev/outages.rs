//! Tasks on a worker while its only manager is off.

use std::fs;
use std::time::Duration;

use netns_test::Cluster;
use node_test::until;
use rustix::process::{Pid, Signal, kill_process};

/// Exits with 0 at its stop signal.
const POLITE: &str = "trap 'exit 0' TERM; sleep 1000000 & wait";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// A manager, a worker, and the secret `key`.
fn cluster() -> Cluster {
    let cluster = Cluster::up(1);
    cluster.load_image();
    let file = cluster.dir().join("key");
    fs::write(&file, "sesame").unwrap();
    let _ = cluster.swarm("m1", &["secret", "create", "key", file.to_str().unwrap()]).ok();
    cluster
}

fn create(cluster: &Cluster, name: &str, options: &str, script: &str) {
    let line = format!(
        "service create --detach --name {name} --constraint node.role==worker {options} busybox:test sh -c"
    );
    let _ = cluster.swarm("m1", &[words(&line), vec![script]].concat()).ok();
    shows(cluster, &format!("service ps --format {{{{.CurrentState}}}} {name}"), "Running");
}

fn shows(cluster: &Cluster, command: &str, text: &str) {
    until(&format!("`{command}` shows {text}"), || {
        let ran = cluster.swarm("m1", &words(command));
        if ran.stdout.contains(text) { Ok(()) } else { Err(ran.to_string()) }
    });
}

fn dev(cluster: &Cluster, command: &str) {
    let _ = cluster.dev(&words(command)).ok();
}

fn crash(cluster: &Cluster) {
    for pid in cluster.tasks("w1") {
        // The other processes of a container end with its first.
        if let Some(pid) = Pid::from_raw(pid.try_into().unwrap()) {
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

#[test]
#[ignore = "needs root"]
fn process_restarts_in_place_with_its_volume_secret_and_port() {
    let cluster = cluster();
    let script = "cat /run/secrets/key >>/data/index.html; exec httpd -f -p 80 -h /data";
    create(
        &cluster,
        "db",
        "--secret key --mount source=data,target=/data --publish 8080:80",
        script,
    );
    let serves = |starts| {
        until(&format!("start {starts} serves"), || {
            let page =
                netns_test::get((cluster.address("w1"), 8080).into(), Duration::from_secs(2));
            let is_there = page.as_ref().is_ok_and(|it| it.matches("sesame").count() == starts);
            if is_there { Ok(()) } else { Err(format!("{page:?}")) }
        });
    };
    serves(1);

    dev(&cluster, "kill m1");
    crash(&cluster);
    serves(2);
    // The next daemon has never received the secret.
    dev(&cluster, "kill w1");
    crash(&cluster);
    dev(&cluster, "start w1");
    serves(3);

    dev(&cluster, "start m1");
    shows(
        &cluster,
        "service ps --no-trunc db",
        "restart 2 while no manager answered: exit code 137",
    );
    crash(&cluster);
    shows(&cluster, "service ps --no-trunc db", "non-zero exit (137)");
    serves(4);
}

#[test]
#[ignore = "needs root"]
fn shutdown_interrupts_tasks_whatever_their_exit_code() {
    let cluster = cluster();
    // Its last attempt is prepared, and waits for the restart delay during the reboot.
    create(&cluster, "late", "--secret key --restart-max-attempts 1 --restart-delay 40s", POLITE);
    crash(&cluster);
    shows(&cluster, "service ps --format {{.CurrentState}} late", "Ready");
    create(&cluster, "web", "--restart-condition on-failure", POLITE);
    create(&cluster, "job", "--mode replicated-job --restart-condition none", POLITE);
    let daemon = fs::read_to_string(format!("/proc/{}/cmdline", cluster.status("w1")["Pid"]));

    dev(&cluster, "kill m1");
    dev(&cluster, &format!("exec w1 -- {}--stop-tasks", daemon.unwrap().replace('\0', " ")));
    for command in ["kill --all w1", "start w1", "start m1"] {
        dev(&cluster, command);
    }

    shows(&cluster, "service ps --no-trunc web", "interrupted: the host shut down");
    shows(&cluster, "doctor", "the last run of job job was interrupted");
    for name in ["web", "late"] {
        shows(&cluster, "service ls --format {{.Name}}={{.Replicas}}", &format!("{name}=1/1"));
    }
}
