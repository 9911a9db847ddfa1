//! A swarm whose hosts are all lost, and goes on elsewhere from a backup.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

use node_test::{Node, Ran, Row, until, wire};
use testbed::Format;

use crate::host::daemon;
use crate::locked::{followed, unlock};
use crate::managers::manager_token;
use crate::payloads::{create, file};
use crate::roles::{catch, managers};
use crate::workers::{joined, token};

const PASSPHRASE: &str = "correct horse battery staple";
const SECRET: &str = "canary-71c0de";

/// Parts of a swarm that its users keep elsewhere.
struct Known {
    cluster: String,
    root: String,
    worker_token: String,
    manager_token: String,
    unlock_key: String,
}

fn printed(node: &Node, words: &[&str]) -> String {
    node.swarm(words).ok().to_owned()
}

fn known(node: &Node) -> Known {
    Known {
        cluster: printed(node, &["info", "--format", "{{.Swarm.Cluster.ID}}"]),
        root: printed(node, &["ca"]),
        worker_token: token(node),
        manager_token: manager_token(node),
        unlock_key: printed(node, &["unlock-key", "-q"]),
    }
}

fn path(dir: &Path, name: &str) -> String {
    dir.join(name).to_str().unwrap().to_owned()
}

/// Makes a swarm of three managers, backs it up by one that does not lead, and loses all of it.
fn lost(backup: &str, key: &str) -> Known {
    let (nodes, _switch) = managers();
    let [first, second, _] = &nodes;
    for node in &nodes {
        let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::Oci)]).ok();
    }
    let _ = first.swarm(&["update", "--autolock"]).ok();
    create(first, &["secret", "create", "key", "-"], SECRET);
    create(first, &["config", "create", "site", "-"], "listen 80;");
    let _ = first.swarm(&["network", "create", "-d", "overlay", "back"]).ok();
    let line = ["service", "create", "--name", "web", "--replicas", "3", "--network", "back"];
    let files = ["--secret", "key", "--config", "source=site,target=/etc/site.conf"];
    let _ = first.swarm(&[&line[..], &files, &["busybox:test", "sleep", "100000"]].concat()).ok();

    let _ = second.swarm(&["backup", "--key-file", key, backup]).ok();

    let mode = fs::metadata(backup).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let again = second.swarm(&["backup", "--key-file", key, backup]);
    assert!(again.refusal().contains("exists already"), "{again}");
    known(first)
}

/// Runs the backup into a file, as with `>`.
fn backup_into(node: &Node, key: &str, out: File) -> Ran {
    let words = ["backup", "--key-file", key, "-"];
    let mut command = node.command(&words);
    let output = command.stdout(out).stderr(Stdio::piped()).output().unwrap();
    Ran::new(words.join(" "), &output)
}

#[test]
#[ignore = "needs root"]
fn story_backup_restores_swarm_on_new_hosts() {
    let dir = tempfile::tempdir().unwrap();
    let backup = path(dir.path(), "swarm.backup");
    let key = path(dir.path(), "key");
    fs::write(&key, format!("{PASSPHRASE}\n")).unwrap();
    let before = lost(&backup, &key);
    let listening = ["--listen-addr", "0.0.0.0:2377"];
    let node = Node::start_with(&listening);
    let other = Node::start_with(&listening);
    wire((node.netns(), "10.88.0.1/24"), (other.netns(), "10.88.0.2/24"));
    let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::Oci)]).ok();

    refuses_what_is_no_backup(&node, &backup, &key, dir.path());
    let began = Instant::now();
    let restored = node.swarm(&["restore", "--key-file", &key, &backup]);
    assert!(restored.ok().contains("is now its only manager"), "{restored}");
    let running = runs_here(&node, 3);
    println!("restored and running after {:?}", began.elapsed());

    let secret = fs::read_to_string(file(&node, &running[0], "/run/secrets/key")).unwrap();
    let config = fs::read_to_string(file(&node, &running[0], "/etc/site.conf")).unwrap();
    assert_eq!((secret.as_str(), config.as_str()), (SECRET, "listen 80;"));
    let now = known(&node);
    assert_eq!((&now.cluster, &now.root), (&before.cluster, &before.root));
    assert_eq!(
        [&now.worker_token, &now.manager_token, &now.unlock_key],
        [&before.worker_token, &before.manager_token, &before.unlock_key]
    );
    let nodes = printed(&node, &["node", "ls", "--format", "{{.Status}} {{.ManagerStatus}}"]);
    let mut nodes: Vec<&str> = nodes.lines().map(str::trim).collect();
    nodes.sort_unstable();
    assert_eq!(nodes, ["Down", "Down", "Down", "Ready Leader"]);

    let join = ["join", "--token", &before.manager_token, "10.88.0.1:2377"];
    assert_eq!(other.swarm(&join).ok(), "This node joined a cluster as a manager.");
    let again = other.swarm(&["restore", "--key-file", &key, &backup]);
    assert!(again.refusal().contains("already part of a cluster"), "{again}");
    let _ = followed(&node, "clear");
    node.kill_daemon();
    node.start_daemon();
    assert_eq!(unlock(&node, &before.unlock_key).code, Some(0));
    assert_eq!(node.running("web", 3), running);
}

/// As after the loss of the managers' disks. The worker finds the restored manager at its old address.
#[test]
#[ignore = "needs root"]
fn surviving_workers_keep_tasks_after_restore() {
    let (manager, worker, id) = joined();
    let backup = path(manager.dir(), "backup");
    let key = path(manager.dir(), "key");
    fs::write(&key, PASSPHRASE).unwrap();
    let line = ["service", "create", "--name", "web", "--replicas", "2", "--network", "host"];
    let place = ["--constraint", "node.role==worker", "busybox:test", "sleep", "100000"];
    let _ = manager.swarm(&[&line[..], &place].concat()).ok();
    let tasks = manager.running("web", 2);
    let processes = worker.processes();
    let _ = manager.swarm(&["backup", "--key-file", &key, &backup]).ok();
    manager.kill_daemon();
    let _ = daemon(&manager, &["--purge"]).ok();
    manager.start_daemon();

    let _ = manager.swarm(&["restore", "--key-file", &key, &backup]).ok();

    until("the worker is ready", || {
        let state = ["node", "inspect", &id, "--format", "{{.Status.State}}"];
        let state = manager.swarm(&state);
        if state.stdout.trim() == "ready" { Ok(()) } else { Err(state.to_string()) }
    });
    let _ = manager.swarm(&["service", "scale", "web=3"]).ok();
    assert!(tasks.iter().all(|task| manager.running("web", 3).contains(task)), "{tasks:?}");
    assert!(processes.iter().all(|process| worker.processes().contains(process)));
}

/// The tasks of `web`. Until the former nodes are down, their tasks seem to run.
fn runs_here(node: &Node, count: usize) -> Vec<Row> {
    until("all tasks run here", || match node.processes() {
        found if found.len() == count => Ok(()),
        found => Err(format!("{found:?}\n{}", node.swarm(&["service", "ps", "web"]))),
    });
    node.running("web", count)
}

fn refuses_what_is_no_backup(node: &Node, backup: &str, key: &str, dir: &Path) {
    let bytes = fs::read(backup).unwrap();
    assert!(!bytes.windows(SECRET.len()).any(|it| it == SECRET.as_bytes()));
    let damaged = dir.join("damaged");
    let wrong_key = dir.join("wrong");
    let [damaged_path, wrong_key] = [&damaged, &wrong_key].map(|path| path.to_str().unwrap());
    fs::write(wrong_key, "another passphrase").unwrap();
    let wrong = node.swarm(&["restore", "--key-file", wrong_key, backup]);
    assert!(wrong.refusal().contains("wrong passphrase"), "{wrong}");

    let mut flipped = bytes.clone();
    flipped[bytes.len() / 2] ^= 1;
    // All records arrive, and the end does not.
    let cut = &bytes[..bytes.len() - 1];
    for (bytes, printed) in
        [(&*flipped, "damaged in chunk"), (cut, "the end is missing"), (b"other", "not a backup")]
    {
        fs::write(&damaged, bytes).unwrap();
        let refused = node.swarm(&["restore", "--key-file", key, damaged_path]);
        assert!(refused.refusal().contains(printed), "{refused}");
    }
    assert!(node.swarm(&["info"]).ok().contains("Swarm: inactive"));
    let stranger = node.swarm(&["backup", "--key-file", key, "/nonexistent/file"]);
    assert!(stranger.refusal().contains("not a manager"), "{stranger}");
}

#[test]
#[ignore = "needs root"]
fn a_restore_that_is_killed_can_be_repeated_and_a_full_disk_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup");
    let key = dir.path().join("key");
    let key = key.to_str().unwrap();
    fs::write(key, PASSPHRASE).unwrap();
    let node = Node::founded();
    create(&node, &["config", "create", "site", "-"], "listen 80;");
    let full = backup_into(&node, key, File::options().write(true).open("/dev/full").unwrap());
    assert!(full.refusal().contains("No space left on device"), "{full}");
    let _ = backup_into(&node, key, File::create(&backup).unwrap()).ok();
    drop(node);

    let node = Node::start();
    for step in
        ["founding.toml", "certificates/raft.key", "raft/manifest", "raft/log/db", "node.toml"]
    {
        let words = ["restore", "--key-file", key, backup.to_str().unwrap()];
        let mut command = node.command(&words);
        let mut restore = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        catch(step, || node.dir().join("state").join(step).exists());
        node.kill_daemon();
        let _ = restore.wait().unwrap();
        node.start_daemon();
        let state = printed(&node, &["info", "--format", "{{.Swarm.LocalNodeState}}"]);
        if state == "inactive" {
            let _ = node.swarm(&words).ok();
        }
        until(&format!("the config is there after a kill at {step}"), || {
            let listed = node.swarm(&["config", "ls"]);
            if listed.stdout.contains("site") { Ok(()) } else { Err(listed.to_string()) }
        });
        let _ = node.swarm(&["leave", "--force"]).ok();
    }
}
