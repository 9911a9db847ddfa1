//! Advice of `swarm restore` about the volumes that it could not restore.

use std::fs;

use netns_test::Cluster;
use node_test::Ran;

use crate::{CREATE, Rig, SLEEP};

#[test]
fn advice_of_restore_brings_back_the_other_volumes() {
    let rig = Rig(Cluster::up(1));
    rig.0.load_image();
    let restored = lose_and_restore(&rig);
    let row = |name: &str| {
        let row = fs::read_to_string(rig.0.volume_dir("m1").join(name).join("_data/dumps/row"));
        row.unwrap_or_else(|why| panic!("{name}: {why}\n{}", rig.on("m1", "volume ls --node self")))
    };

    let doctor = rig.until("m1", "doctor", |ran| ran.advice("rm --force w1").is_some());
    let _ = rig.run_advised("m1", &doctor, "rm --force w1", &[]).ok();

    let _ = rig.run_advised("m1", &restored, "--as dumped-dump", &[("NODE", "self")]).ok();
    assert_eq!(row("dumped-dump"), "dumped");

    let _ = rig.run_advised("m1", &restored, "volume reset --force emptied", &[]).ok();
    rig.runs("emptied", "m1");

    let tar = rig.path("exported.tar");
    let values = [("NODE", "self"), ("FILE", tar.as_str())];
    let _ = rig.run_advised("m1", &restored, "FILE exported", &values).ok();
    rig.runs("exported", "m1");
    assert_eq!(row("exported"), "exported");
}

/// Loses both nodes, and restores the cluster on the host of m1. No volume has a whole backup.
fn lose_and_restore(rig: &Rig) -> Ran {
    for name in ["dumped", "emptied", "exported"] {
        rig.create_volume(name, "w1");
        rig.run(&format!("{CREATE} --name {name} --mount source={name},target=/data {SLEEP}"));
        rig.runs(name, "w1");
        let dumps = rig.0.volume_dir("w1").join(name).join("_data/dumps");
        fs::create_dir(&dumps).unwrap();
        fs::write(dumps.join("row"), name).unwrap();
    }
    rig.run(&format!("volume export -o {} exported", rig.path("exported.tar")));
    let (repository, key) = (rig.path("repository"), rig.path("backup.key"));
    fs::create_dir(&repository).unwrap();
    let env = rig.write("env", "RESTIC_PASSWORD=correct-horse\n");
    rig.run(&format!("secret create env {env}"));
    rig.run(&format!("update --backup-repository {repository} --backup-secret env"));
    rig.run(&format!("backup-key {key}"));
    rig.run("volume update --label-add swarm.backup.before=true dumped");
    rig.run("volume update --label-add swarm.backup.path=dumps dumped");
    rig.run("volume backup dumped");
    let _ = rig.0.dev(&["kill", "--all", "w1"]).ok();
    rig.run("leave --force");

    let from = format!("--repository {repository} --env-file {env} --key-file {key}");
    rig.on("m1", &format!("restore {from} --wait-for-nodes 0s"))
}
