//! Advice about copies of volumes after a fault, or after a change of the cluster.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

use netns_test::Repository;
use node_test::Ran;
use rustix::process::{Pid, Signal, kill_process};

use crate::{CREATE, HOST, Rig, SLEEP, advised};

#[test]
#[ignore = "needs root"]
fn advice_about_copies_ends_the_problem() {
    Rig::play(
        2,
        &[
            ("slow move", slow_move),
            ("incomplete standby copy", incomplete_standby_copy),
            ("damaged snapshot", damaged_snapshot),
            ("newer copy", newer_copy),
            ("copies of another cluster", copies_of_another_cluster),
            ("no manager", no_manager),
        ],
    );
}

#[track_caller]
fn has_row(rig: &Rig, node: &str, volume: &str, row: &str) {
    rig.runs(volume, node);
    assert_eq!(fs::read_to_string(rig.row(node, volume)).unwrap(), row);
}

fn slow_move(rig: &Rig) {
    rig.start("slow", "w1");
    fs::write(rig.row("w1", "slow"), vec![1; 64 << 20]).unwrap();
    rig.run("volume update --label-add swarm.volume.rate-limit=1m slow");
    let mut moving = rig.command(HOST, "volume move slow w2");
    moving.env("SWARM_SOCKET", rig.socket("m1")).stderr(Stdio::piped());
    let mut moving = moving.spawn().unwrap();
    let mut lines = BufReader::new(moving.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains("copying")));
    kill_process(Pid::from_raw(moving.id().try_into().unwrap()).unwrap(), Signal::INT).unwrap();
    let mut waited = Ran::new("the move".to_owned(), &moving.wait_with_output().unwrap());
    waited.stderr = lines.collect();

    let _ = rig.run_advised("m1", &waited, "volume cancel", &[]).ok();

    rig.until("m1", "volume inspect --format {{.Cluster.Operation}} slow", |ran| {
        !ran.ok().contains("move")
    });
    rig.runs("slow", "w1");
}

fn incomplete_standby_copy(rig: &Rig) {
    rig.start("half", "w1");
    fs::write(rig.row("w1", "half"), "copied").unwrap();
    let copy = rig.take_standby("half");
    // The history keeps the volume in the pool, and with that its standby copy.
    rig.run(
        "volume update --label-rm swarm.volume.standby --label-add swarm.volume.history=1h half",
    );
    rig.run("service update --mount-add source=added,target=/added half");
    let _ = rig.0.dev(&["partition", "w1"]).ok();
    rig.until("m1", "volume inspect half", |ran| ran.stdout.contains("which is down"));
    let refused = rig.on("m1", "volume failover half");
    let _ = rig.0.dev(&["heal"]).ok();
    rig.runs("half", "w1");
    rig.run("service update --mount-rm /added --replicas 0 half");

    assert!(rig.run_advised("m1", &refused, "volume ls", &[]).ok().contains(&copy));
    rig.retry("m1", &advised(&refused, "--copy", &[("COPY", copy.as_str()), ("VOLUME", "half")]));

    rig.run("service scale -d half=1");
    has_row(rig, "w2", "half", "copied");
}

/// Saves the volume with the rows `first` and `second`, and makes the second snapshot lack files.
/// Returns the id of the first.
fn damage(rig: &Rig, repository: &Repository, name: &str) -> String {
    rig.start(name, "w1");
    let save = |row: &str| {
        fs::write(rig.row("w1", name), row).unwrap();
        rig.run(&format!("volume backup {name}"));
        rig.snapshots(name)
    };
    let first = save("first").remove(0);
    save("second");
    let count = ["tag", "--remove", "swarm.files=2", "--add", "swarm.files=9", "latest"];
    repository.restic(name, &count);
    first
}

/// Removes the volume, fails to restore it, and waits for the advice about its service.
fn fail_to_restore(rig: &Rig, name: &str) -> Ran {
    rig.run(&format!("service rm {name}"));
    rig.retry("w1", &format!("volume rm {name}"));
    let failed = rig.on("m1", &format!("volume restore --yes --node w2 {name}"));
    assert!(failed.refusal().contains("has only"), "{failed}");
    rig.mount(name);
    rig.until("m1", "doctor", |ran| ran.stdout.contains(&format!("volume {name} has no data")))
}

fn damaged_snapshot(rig: &Rig) {
    let repository = Repository::set_up(&rig.0);
    let first = damage(rig, &repository, "chosen");
    let failed = rig.on("m1", "volume restore --yes chosen");
    let values = [("ID", first.as_str()), ("VOLUME", "chosen")];
    let _ = rig.run_advised("m1", &failed, "--snapshot", &values).ok();
    has_row(rig, "w1", "chosen", "first");

    damage(rig, &repository, "again");
    let doctor = fail_to_restore(rig, "again");
    repository.restic("again", &["forget", "latest"]);
    let _ = rig.run_advised("m1", &doctor, "NODE again", &[("NODE", "w2")]).ok();
    has_row(rig, "w2", "again", "first");

    damage(rig, &repository, "empty");
    let doctor = fail_to_restore(rig, "empty");
    let _ = rig.run_advised("m1", &doctor, "volume reset empty", &[]).ok();
    rig.runs("empty", "w");
}

/// The volume moves after the backup of the cluster.
fn newer_copy(rig: &Rig) {
    rig.start("newer", "w1");
    rig.create_volume("home", "m1");
    rig.run(&format!("{CREATE} --name home --mount source=home,target=/data {SLEEP}"));
    rig.runs("home", "m1");
    let key = rig.write("passphrase", "correct horse battery staple");
    let files = format!("--key-file {key} {}", rig.path("cluster.backup"));
    rig.run(&format!("backup {files}"));
    rig.run("volume move newer w2");
    fs::write(rig.row("w2", "newer"), "later").unwrap();
    rig.run("leave --force");
    rig.run(&format!("restore {files}"));
    let doctor =
        rig.until("m1", "doctor", |ran| ran.stdout.contains("newer has a newer copy on w2"));

    rig.retry("m1", &advised(&doctor, "volume adopt newer w2", &[]));

    has_row(rig, "w2", "newer", "later");

    // The task of the former manager ran on this very host.
    rig.follow("m1", "doctor", "volume adopt home m1", &[]);
    rig.runs("home", "m1");
    rig.run("service rm home");

    // The other volumes wait for the former manager.
    let is_waiting = |ran: &Ran| ran.stdout.contains("has not reported since the restore");
    let mut doctor = rig.until("m1", "doctor", is_waiting);
    doctor.stdout = doctor.stdout.split_once("if these hosts are lost").unwrap().1.to_owned();
    rig.run_chain(&doctor, "node rm");
    rig.until("m1", "doctor", |ran| !is_waiting(ran));
}

fn copies_of_another_cluster(rig: &Rig) {
    let on_w2 = |line: &str| rig.retry("w2", line).ok().to_owned();
    on_w2("leave --force");
    rig.retry("m1", "node rm --force w2");
    on_w2("init");
    let mounts =
        ["kept", "unwanted", "useless"].map(|it| format!("--mount source={it},target=/{it}"));
    on_w2(&format!("{CREATE} --name former {} {SLEEP}", mounts.join(" ")));
    on_w2("exec former cp /etc/hostname /kept/row");
    on_w2("leave --force");

    let pruned =
        rig.until("w2", "volume prune -af", |ran| ran.advice("volume rm useless").is_some());
    let _ = rig.run_advised("w2", &pruned, "volume rm useless", &[]).ok();
    assert!(!rig.0.volume_dir("w2").join("useless").exists());

    rig.join("w2");
    rig.until("m1", "volume ls -q --node w2", |ran| ran.stdout.contains("unwanted"));
    rig.mount("kept");
    rig.follow("m1", "doctor", "volume adopt kept w2", &[]);
    rig.runs("kept", "w2");
    assert!(rig.row("w2", "kept").exists());

    rig.mount("unwanted");
    rig.follow("m1", "doctor", "volume reset unwanted", &[]);
    rig.runs("unwanted", "w");
}

fn no_manager(rig: &Rig) {
    rig.start("alone", "w1");
    rig.run("service rm alone");
    let is_unused = |ran: &Ran| ran.stdout.lines().any(|it| it == "alone");
    rig.until("w1", "volume ls -q --filter dangling=true", is_unused);
    let _ = rig.0.dev(&["kill", "m1"]).ok();

    rig.follow("w1", "volume rm alone", "leave --force", &[]);

    let _ = rig.on("w1", "volume rm alone").ok();
}
