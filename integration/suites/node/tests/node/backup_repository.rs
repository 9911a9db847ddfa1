//! The backups that the leader saves in a repository of restic, and a restore from them.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use node_test::{Node, until};
use testbed::Format;

use crate::payloads::create;

const ENV: &str = "RESTIC_PASSWORD=canary-5e1f\n";
const WRONG_ENV: &str = "RESTIC_PASSWORD=other\n";

/// Runs a line whose words have no spaces.
fn run(node: &Node, line: &str) -> node_test::Ran {
    node.swarm(&Vec::from_iter(line.split_whitespace()))
}

/// Waits for a backup that has the present keys and root certificate.
fn wait_for_backup(node: &Node) {
    until("the backup has the present keys", || {
        let info = node.swarm(&["info"]);
        let is_current = info.stdout.contains("ago (snapshot") && !info.stdout.contains("outdated");
        if is_current { Ok(()) } else { Err(info.to_string()) }
    });
}

fn warns_about_key(node: &Node) -> bool {
    run(node, "doctor").stdout.contains("swarm backup-key backup.key")
}

fn refuses_bad_settings(node: &Node, repository: &str) {
    let before = run(node, "history").stdout.lines().count();
    for (line, reason) in [
        ("--backup-secret wrong", "wrong password"),
        ("--backup-secret missing", "backup secret missing not found"),
        ("--backup-secret key", "invalid backup secret"),
        (&format!("--backup-repository {repository}/missing"), "does not exist"),
    ] {
        let refused = run(node, &format!("update {line}"));
        assert!(refused.refusal().contains(reason), "{refused}");
    }
    let wrong = node.dir().join("wrong.env");
    fs::write(&wrong, WRONG_ENV).unwrap();
    let refused = run(node, &format!("secret rotate env {}", wrong.display()));
    assert!(refused.refusal().contains("wrong password"), "{refused}");
    assert_eq!(node.swarm(&["history"]).ok().lines().count(), before);
}

#[test]
#[ignore = "needs root"]
fn restore_from_repository_brings_back_services_secrets_and_volumes() {
    let dir = tempfile::tempdir().unwrap();
    let [repository, moved, env, key] = ["repository", "moved", "backup.env", "backup.key"]
        .map(|name| dir.path().join(name).to_str().unwrap().to_owned());
    fs::create_dir(&repository).unwrap();
    fs::write(&env, ENV).unwrap();
    let node = Node::ready();
    for (name, content) in [("env", ENV), ("wrong", WRONG_ENV), ("key", "hunter2")] {
        create(&node, &["secret", "create", name, "-"], content);
    }
    let flags = ["--network", "host", "--secret", "key", "--mount", "source=pg,target=/data"];
    node.serve("db", &flags, &["sleep", "100000"]);
    let _ = node.running("db", 1);
    let _ = node.inside("db.1", "echo rows >/data/table").ok();

    let set_up =
        run(&node, &format!("update --backup-repository {repository} --backup-secret env"));
    assert!(set_up.ok().contains("Saved the cluster as snapshot"), "{set_up}");
    assert!(run(&node, &format!("backup-key {moved}/key")).refusal().contains("create"));
    assert!(warns_about_key(&node));
    let _ = run(&node, &format!("backup-key {key}")).ok();
    assert!(!warns_about_key(&node));
    assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
    let root = std::thread::scope(|scope| {
        let root = node.swarm(&["ca", "--rotate", "--quiet"]).ok().to_owned();
        scope.spawn(|| run(&node, "volume backup pg").ok().len());
        refuses_bad_settings(&node, &repository);
        root
    });
    wait_for_backup(&node);
    let _ = run(&node, "info").ok();
    let output = node.log() + node.swarm(&["history", "--format", "json"]).ok();
    assert!(!output.contains("SWMBAK") && !output.contains("canary"), "{output}");
    drop(node);

    fs::rename(&repository, &moved).unwrap();
    let node = Node::start();
    // The image has another digest in this format, as after a new build.
    let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::Oci)]).ok();
    let restore =
        format!("restore --backup-repository {moved} --env-file {env} --wait-for-nodes 0s");
    let _ = run(&node, &format!("{restore} --key-file {key}")).ok();

    assert_eq!(node.swarm(&["ca"]).ok(), root);
    until("the task has its data and its secret", || {
        let read = node.inside("db.1", "cat /data/table /run/secrets/key");
        if read.stdout == "rows\nhunter2" { Ok(()) } else { Err(read.to_string()) }
    });
    let doctor = run(&node, "doctor");
    assert!(doctor.stdout.contains("another cluster owns the backup repository"), "{doctor}");
}

#[test]
#[ignore = "needs root"]
fn deleted_backups_and_a_used_address_are_faults_that_the_advice_ends() {
    let dir = tempfile::tempdir().unwrap();
    let set_up = format!("update --backup-repository {} --backup-secret env", dir.path().display());
    let node = Node::ready();
    let fresh = Node::ready();
    for node in [&node, &fresh] {
        create(node, &["secret", "create", "env", "-"], ENV);
    }
    node.serve("db", &["--mount", "source=pg,target=/data"], &["sleep", "100000"]);
    let _ = node.running("db", 1);
    let _ = run(&node, &set_up).ok();
    let _ = run(&node, "volume backup pg").ok();

    assert!(run(&fresh, &set_up).refusal().contains("another cluster owns"));

    // The storage is away for a moment.
    for (limit, from, to, is_saved) in [(3, "owner", "away", false), (4, "away", "owner", true)] {
        fs::rename(dir.path().join(from), dir.path().join(to)).unwrap();
        let _ = run(&node, &format!("update --task-history-limit {limit}")).ok();
        until("the backup counts only while it is there", || match run(&node, "doctor") {
            ran if run(&node, "volume inspect pg").stdout.contains("TakenAt") == is_saved
                && ran.stdout.contains("not mounted") != is_saved =>
            {
                Ok(())
            }
            ran => Err(ran.to_string()),
        });
    }

    for (limit, folders, advice) in [
        (6, &["volumes/pg"][..], "volume backup pg"),
        (7, &["owner", "volumes"][..], "update --take-over"),
    ] {
        folders.iter().for_each(|it| fs::remove_dir_all(dir.path().join(it)).unwrap());
        // The leader looks at once after a change of the cluster.
        let _ = run(&node, &format!("update --task-history-limit {limit}")).ok();
        until("the deletion is a problem", || match run(&node, "doctor") {
            ran if ran.stdout.contains("deleted") && ran.stdout.contains(advice) => Ok(()),
            ran => Err(ran.to_string()),
        });
        assert!(run(&node, "volume snapshots pg").stderr.contains("no snapshots"));
        let _ = run(&node, advice).ok();
    }
    let _ = run(&node, "volume backup pg").ok();
}

#[test]
#[ignore = "needs root"]
fn restore_ends_the_key_warning_only_if_it_needed_the_key() {
    let dir = tempfile::tempdir().unwrap();
    let [repository, env, key, file] = ["repository", "env", "key", "file"]
        .map(|name| dir.path().join(name).to_str().unwrap().to_owned());
    fs::create_dir(&repository).unwrap();
    fs::write(&env, ENV).unwrap();
    let node = Node::ready();
    create(&node, &["secret", "create", "env", "-"], ENV);
    // Both backups are older than the export.
    let _ =
        run(&node, &format!("update --backup-repository {repository} --backup-secret env")).ok();
    let _ = run(&node, &format!("backup --key-file {env} {file}")).ok();
    fs::write(&key, run(&node, "backup-key -").ok()).unwrap();
    assert!(!warns_about_key(&node));
    drop(node);

    let from_repository =
        format!("--backup-repository {repository} --env-file {env} --key-file {key}");
    for (source, warns) in [(from_repository, false), (format!("--key-file {env} {file}"), true)] {
        let node = Node::start();

        let _ = run(&node, &format!("restore {source}")).ok();

        assert_eq!(warns_about_key(&node), warns, "{source}");
    }
}
