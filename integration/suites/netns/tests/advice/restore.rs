//! Advice of `swarm restore` about the volumes that it could not restore.

use std::fs;

use netns_test::{Cluster, Repository};
use node_test::Ran;

use crate::{CREATE, Rig, SLEEP, advised};

#[test]
#[ignore = "needs root"]
fn advice_of_restore_brings_back_the_other_volumes() {
    let rig = Rig(Cluster::up(1));
    rig.0.load_image();
    let restored = lose_and_restore(&rig);
    let row = |name: &str| {
        let row = fs::read_to_string(rig.0.volume_dir("m1").join(name).join("_data/dumps/row"));
        row.unwrap_or_else(|why| panic!("{name}: {why}\n{}", rig.on("m1", "volume ls --node self")))
    };

    let _ = rig.until("m1", "doctor", |ran| ran.advice("--as dumped-dump").is_some());
    let doctor =
        rig.until("m1", "doctor", |ran| ran.stdout.contains("` and `swarm node rm --force w1`"));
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

#[test]
#[ignore = "needs root"]
fn advice_of_restore_uses_copies_and_backups_that_are_left() {
    let rig = Rig(Cluster::up(2));
    rig.0.load_image();
    let restored = lose_one_worker_and_restore(&rig);
    let follow = |part: &str, values: &[(&str, &str)]| {
        let _ = rig.run_advised("m1", &restored, part, values).ok();
    };
    let has_row = |node: &str, name: &str| {
        rig.runs(name, node);
        assert_eq!(fs::read_to_string(rig.row(node, name)).unwrap(), name);
    };
    rig.run_chain(&rig.on("m1", "doctor"), "rm --force w1");
    rig.run_chain(&rig.on("m1", "doctor"), "node rm");

    follow("volume failover", &[]);
    has_row("w2", "standby");

    follow("adopt --force copied", &[]);
    has_row("w2", "copied");

    follow("NODE left", &[("NODE", "w2")]);
    follow("NODE right", &[("NODE", "w2")]);
    has_row("w2", "left");

    fs::rename(rig.path("keys"), rig.path("repository/volumes/unread/keys")).unwrap();
    follow("NODE VOLUME", &[("NODE", "self"), ("VOLUME", "unread")]);
    has_row("m1", "unread");

    follow("volume move", &[("NODE", "w2"), ("VOLUME", "unread")]);
    has_row("w2", "unread");
}

/// The cluster is restored on the host of w2, whose address w1 does not know.
#[test]
#[ignore = "needs root"]
fn advice_of_restore_brings_back_a_node_that_still_runs() {
    let rig = Rig(Cluster::up(2));
    rig.0.load_image();
    rig.start("alive", "w1");
    fs::write(rig.row("w1", "alive"), "kept").unwrap();
    let (_, restore) = set_up_backups(&rig);
    let _ = rig.0.dev(&["kill", "--all", "m1"]).ok();
    let _ = rig.on("w2", "leave --force").ok();
    let restored = rig.on("w2", &format!("{restore} --wait-for-nodes 0s"));
    let token = rig.on("w2", "join-token -q worker");

    let _ = rig.run_advised("w1", &restored, "leave --force", &[]).ok();
    let join = format!("join -q --token {} {}:2377", token.ok(), rig.0.address("w2"));
    let joined = rig.run_advised("w1", &restored, "join", &[("join", join.as_str())]);
    rig.retry("w2", &advised(&restored, "volume adopt", &[("NODE", joined.ok())]));

    rig.until("w2", "exec alive cat /data/row", |ran| ran.stdout == "kept");
}

/// Saves the cluster as it is now. Returns the repository, and the command that restores from it.
fn set_up_backups(rig: &Rig) -> (Repository, String) {
    let repository = Repository::set_up(&rig.0);
    let [dir, env, key] = ["repository", "backup.env", "backup.key"].map(|it| rig.path(it));
    rig.run(&format!("backup-key {key}"));
    (repository, format!("restore --backup-repository {dir} --env-file {env} --key-file {key}"))
}

/// Loses w1, which has all volumes, and the state of m1. Each volume needs another way back.
fn lose_one_worker_and_restore(rig: &Rig) -> Ran {
    rig.create_volume("right", "w1");
    for name in ["standby", "copied", "left", "unread"] {
        rig.create_volume(name, "w1");
        fs::write(rig.row("w1", name), name).unwrap();
        let more = match name {
            "standby" => "--constraint node.role==worker",
            "left" => "--mount source=right,target=/right",
            _ => "",
        };
        rig.run(&format!(
            "{CREATE} --name {name} --mount source={name},target=/data {more} {SLEEP}"
        ));
        rig.runs(name, "w1");
    }
    rig.take_standby("standby");
    rig.create_volume("copied", "w2");
    fs::write(rig.row("w2", "copied"), "copied").unwrap();
    let (repository, restore) = set_up_backups(rig);
    rig.run("volume backup left");
    repository.restic("right", &["forget", "latest"]);
    rig.run("volume backup left");
    repository.restic("left", &["forget", "latest"]);
    rig.run("volume backup unread");
    fs::rename(rig.path("repository/volumes/unread/keys"), rig.path("keys")).unwrap();
    let _ = rig.0.dev(&["kill", "--all", "w1"]).ok();
    rig.run("leave --force");

    rig.on("m1", &format!("{restore} --wait-for-nodes 20s"))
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
    let repository = rig.path("repository");
    let key = rig.path("backup.key");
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

    let from = format!("--backup-repository {repository} --env-file {env} --key-file {key}");
    rig.on("m1", &format!("restore {from} --wait-for-nodes 0s"))
}
