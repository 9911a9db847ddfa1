//! A restore from the repository on a host that has nothing: no state, no image and no volume.

use std::fs;
use std::process::Stdio;

use node_test::{Node, Ran, until};
use testbed::Format;

use crate::payloads::create;

const ENV: &str = "RESTIC_PASSWORD=correct-horse\n";

fn run(node: &Node, line: &str) -> Ran {
    node.swarm(&Vec::from_iter(line.split_whitespace()))
}

/// Starts a service of the stack `shop`, with a volume of the same name.
fn start(node: &Node, name: &str) {
    let mount = format!("source={name},target=/data");
    let stack = "com.docker.stack.namespace=shop";
    let ssd = "--constraint=node.labels.disk == ssd";
    node.serve(
        name,
        &["--network", "host", "--mount", &mount, "--label", stack, ssd],
        &["sleep", "100000"],
    );
    let _ = node.running(name, 1);
}

/// Saves a swarm whose service and volume are newer than the setup of backups, and a volume that is
/// newer than the returned snapshot.
fn save_and_lose(dir: &str) -> String {
    let node = Node::ready();
    let _ = run(&node, "node update --label-add disk=ssd self").ok();
    create(&node, &["secret", "create", "env", "-"], ENV);
    assert!(run(&node, "backup").refusal().contains("no backup repository"));
    let _ = run(&node, &format!("update --backup-repository {dir} --backup-secret env")).ok();
    let _ = run(&node, &format!("backup-key {dir}/key")).ok();
    let save_volume = |name: &str| {
        start(&node, name);
        let _ = node.inside(&format!("{name}.1"), "echo saved >/data/row").ok();
        let _ = run(&node, &format!("volume backup {name}")).ok();
    };
    let spread = ["--network=host", "--replicas=2", "--replicas-max-per-node=1"];
    node.serve("spread", &spread, &["sleep", "100000"]);
    // A file is in the way of the repository of the images.
    fs::write(format!("{dir}/images"), "").unwrap();
    save_volume("db");
    let saved = run(&node, "backup");
    assert!(
        saved.ok().contains("Saved the cluster") && saved.stderr.contains("images failed"),
        "{saved}"
    );
    until("doctor reports the images", || match run(&node, "doctor") {
        doctor if doctor.stdout.contains("the backup of the images failed") => Ok(()),
        doctor => Err(doctor.to_string()),
    });
    fs::remove_file(format!("{dir}/images")).unwrap();
    let saved = run(&node, "backup");
    assert!(saved.stderr.lines().all(|line| line.starts_with("saving the ")), "{saved}");
    assert!(saved.stdout.contains("no volume data"), "{saved}");
    let count = || fs::read_dir(format!("{dir}/cluster/snapshots")).unwrap().count();
    let before = count();
    save_volume("late");
    assert!(count() > before, "the first backup of a volume also saves the cluster");
    let (_, rest) = saved.ok().split_once("as snapshot ").unwrap();
    rest.split_once('.').unwrap().0.to_owned()
}

#[test]
#[ignore = "needs root"]
fn drill_has_the_image_of_the_last_snapshot_and_starts_unsaved_volumes_empty() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::ready();
    let dir = folder.path().to_str().unwrap();
    fs::write(format!("{dir}/env"), ENV).unwrap();
    create(&node, &["secret", "create", "env", "-"], ENV);
    for name in ["db", "cache"] {
        let mount = format!("source={name},target=/data");
        node.serve(name, &["--mount", &mount], &["sleep", "100000"]);
        let _ = node.running(name, 1);
    }
    let _ = run(&node, &format!("update --backup-repository {dir} --backup-secret env")).ok();
    let _ = run(&node, &format!("backup-key {dir}/key")).ok();
    let _ = run(&node, "volume backup db").ok();
    let inspect = "service inspect db --format {{.Spec.TaskTemplate.ContainerSpec.Image}}";
    let old = run(&node, inspect).ok().to_owned();
    // The image has another digest in this format, as after a new build.
    let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::Oci)]).ok();
    let _ =
        run(&node, &format!("service update --image {} db", old.split('@').next().unwrap())).ok();
    let new = run(&node, inspect).ok().to_owned();
    assert_ne!(new, old);
    let _ = run(&node, "volume backup db").ok();
    drop(node);

    let spare = Node::start();
    let from = format!("--backup-repository {dir} --env-file {dir}/env --key-file {dir}/key");
    let restored = run(&spare, &format!("restore --drill {from}"));

    let _ = restored.ok();
    assert!(restored.stderr.contains("cache has no backup, so it starts empty"), "{restored}");
    assert_eq!(run(&spare, inspect).ok(), new);
}

#[test]
#[ignore = "needs root"]
fn repeated_restore_brings_back_images_and_newer_volumes_and_keeps_later_writes() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().to_str().unwrap();
    fs::write(format!("{dir}/env"), ENV).unwrap();
    let snapshot = save_and_lose(dir);
    let node = Node::start();
    let restore = format!(
        "restore --take-over --backup-repository {dir} --env-file {dir}/env --key-file {dir}/key \
         --snapshot {snapshot} --wait-for-nodes 0s"
    );
    let mut command = node.command(&Vec::from_iter(restore.split_whitespace()));
    let mut first = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    until("a volume is being restored", || match run(&node, "volume ls") {
        listed if listed.stdout.contains("restoring") => Ok(()),
        listed => Err(listed.to_string()),
    });
    first.kill().unwrap();
    let _ = first.wait().unwrap();

    let _ = run(&node, &restore).ok();
    assert_eq!(node.inside("db.1", "cat /data/row; echo later >/data/row").ok(), "saved");
    let _ = run(&node, &restore).ok();

    assert_eq!(node.inside("db.1", "cat /data/row").ok(), "later");
    start(&node, "late");
    assert_eq!(node.inside("late.1", "cat /data/row").ok(), "saved");
    let doctor = run(&node, "doctor");
    assert!(doctor.stdout.contains("swarm node rm"), "{doctor}");
    assert!(doctor.stdout.contains("despite their constraints node.labels.disk==ssd"), "{doctor}");
    for advice in ["systemctl start", "start them", "start these"] {
        assert!(!doctor.stdout.contains(advice), "{doctor}");
    }
}
