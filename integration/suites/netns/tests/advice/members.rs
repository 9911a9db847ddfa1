//! Three members lose a host. No command interrupts the survivors until `doctor`'s advice has replaced the third.

use std::collections::BTreeMap;
use std::process::Command;

use netns_test::Cluster;
use node_test::until;

use crate::{CREATE, Rig, SLEEP};

/// The slot and the id of the running task on each node.
fn running(rig: &Rig) -> BTreeMap<String, (String, String)> {
    let format = "{{.Node}},{{.Name}},{{.ID}},{{.CurrentState}}";
    let listed = rig.on(
        "m1",
        &format!("service ps --no-trunc --filter desired-state=running --format {format} db"),
    );
    let rows = listed.ok().lines().filter(|it| it.contains(",Running"));
    let rows = rows.map(|it| Vec::from_iter(it.split(',')));
    rows.map(|it| (it[0].to_owned(), (it[1].replace("db.", ""), it[2].to_owned()))).collect()
}

fn wait_for(rig: &Rig, nodes: [&str; 3], old: &[&String]) -> BTreeMap<String, (String, String)> {
    until("each of these nodes runs a new member", || match running(rig) {
        all if all.keys().eq(nodes) && all.values().all(|it| !old.contains(&&it.1)) => Ok(all),
        all => Err(format!("{all:?}")),
    })
}

#[test]
#[ignore = "needs root"]
fn survivors_keep_running_until_the_lost_member_is_replaced() {
    let rig = Rig(Cluster::up(3));
    rig.0.load_image();
    rig.run("node update --availability pause w3");
    let mounts =
        "--mount source=pg{{.Task.Slot}},target=/pg --mount source=wal{{.Task.Slot}},target=/wal";
    rig.run(&format!("{CREATE} --name db --replicas 3 --update-parallelism 0 --update-monitor 1s {mounts} {SLEEP}"));
    let before = wait_for(&rig, ["m1", "w1", "w2"], &[]);
    rig.run("node update --availability active w3");
    let _ = rig.0.dev(&["kill", "--all", "w2"]).ok();
    let doctor = rig.until("m1", "doctor", |ran| ran.stdout.contains("node w2 is down"));

    let slot = &before["w1"].0;
    for line in [
        "node update --availability drain w1",
        &format!("task restart db.{slot}"),
        &format!("volume move pg{slot}"),
        &format!("volume reset pg{slot}"),
        &format!("volume export pg{slot}"),
        "service update --timeout 10s --env-add A=1 db",
    ] {
        let ran = rig.on("m1", line);
        assert!(ran.code == Some(1) && ran.to_string().contains("disruption budget"), "{ran}");
    }
    let host = format!("--host=unix://{}", rig.path("w1/run/docker.sock"));
    let docker = |verb: &str| {
        crate::output(Command::new("docker").arg(&host).args(verb.split(' ')).arg(&before["w1"].1))
    };
    for ran in ["kill", "stop", "restart"].map(docker) {
        assert!(ran.code == Some(1) && ran.to_string().contains("disruption budget"), "{ran}");
    }
    let _ = docker("kill --signal CONT").ok();
    rig.run(&format!("volume export --force pg{slot}"));
    let after = running(&rig);
    assert_eq!([&after["m1"], &after["w1"]], [&before["m1"], &before["w1"]]);

    let _ = rig.run_advised("m1", &doctor, "volume reset", &[]).ok();
    wait_for(&rig, ["m1", "w1", "w3"], &Vec::from_iter(before.values().map(|it| &it.1)));

    rig.retry("m1", "node update --availability drain w3");
    rig.follow("m1", "node update --availability drain w1", "--force", &[]);
    assert!(running(&rig).keys().eq(["m1"]));
    rig.run("service rm db");
}
