//! This version reads the files that each release has written: see `docs/reference/stability.md`.
//!
//! `integration/suites/formats/VERSION/files.tar.gz` has them. `scripts/formats --record` writes it. Folders that
//! are named after a commit have the files of builds before 0.9.0.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use node_test::{Node, Ran, until};
use prost::encoding::decode_key;
use serde_json::{Map, Value, json};
use swarm_crypto::backup::LockedBackup;
use swarm_proto::DecodeError;
use swarm_proto::records::records;
use swarm_types::{Object, Record, Sensitive};
use testbed::Format;

use crate::payloads::create;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../formats");
const RECORDS: &str = include_str!("../../../../../proto/records.proto");

const STACK: &str = "
services:
  web:
    image: busybox:test
    command: sleep 100000
    stop_grace_period: 0s
    environment: {COLOR: blue}
    ports: ['8080:80']
    secrets: [key]
    configs: [{source: site, target: /etc/site.conf}]
    volumes: ['data:/data']
secrets: {key: {external: true}}
configs: {site: {external: true}}
volumes: {data: {}}
";

/// What these commands print as JSON is recorded. A later version may only add fields to it.
const QUESTIONS: [&str; 8] = [
    "service inspect shop_web --format {{json\t.Spec}}",
    "service inspect shop_web --format {{json\t.Endpoint}}",
    "secret inspect key --format {{json\t.Spec}}",
    "config inspect site --format {{json\t.Spec}}",
    "config inspect late --format {{json\t.Spec}}",
    "network inspect shop_default --format {{json\t.IPAM}}",
    "user ls --format {{json\t.Role}}",
    "alert ls --format {{json\t.Name}}",
];

fn swarm(node: &Node, line: &str) -> Ran {
    let line = line.replace("DIR", node.dir().to_str().unwrap());
    node.swarm(&line.split(' ').collect::<Vec<_>>())
}

/// Runs a command of a user whose home is in the node's folder, and who has no socket.
fn as_user(node: &Node, line: &str) -> Ran {
    let mut command = Command::new(node_test::program());
    command.args(line.split(' ')).env_clear().env("HOME", node.dir().join("home"));
    node.use_clock(&mut command);
    Ran::new(line.to_owned(), &node.netns().run(|| command.output()).unwrap())
}

fn tar(node: &Node, mode: &str, archive: &Path, members: &[&str]) {
    let mut command = Command::new("tar");
    command.args(["--sparse", "--numeric-owner", "-C"]).arg(node.dir()).arg(mode).arg(archive);
    let _ = Ran::new(format!("{command:?}"), &command.args(members).output().unwrap()).ok();
}

fn answer(node: &Node, question: &str) -> Value {
    serde_json::from_str(swarm(node, question).ok()).unwrap()
}

/// Whether `whole` has all fields of `part`, with the same values.
fn contains(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (Value::Object(whole), Value::Object(part)) => {
            part.iter().all(|(key, part)| whole.get(key).is_some_and(|it| contains(it, part)))
        }
        (Value::Array(whole), Value::Array(part)) => {
            whole.len() == part.len() && whole.iter().zip(part).all(|(a, b)| contains(a, b))
        }
        _ => whole == part,
    }
}

/// The cases of `Record` that the node's backup lacks.
fn missing_kinds(node: &Node) -> Vec<&'static str> {
    let passphrase = Sensitive::new(fs::read(node.dir().join("passphrase")).unwrap());
    let backup = LockedBackup::read(fs::File::open(node.dir().join("backup")).unwrap()).unwrap();
    let mut backup = backup.unlock(&passphrase).unwrap();
    let mut found = BTreeSet::new();
    while let Some(chunk) = backup.chunk().unwrap() {
        let mut rest = chunk.expose();
        while !rest.is_empty() {
            let length = prost::decode_length_delimiter(&mut rest).unwrap();
            let mut record = rest.split_off(..length).unwrap();
            found.insert(decode_key(&mut record).unwrap().0.to_string());
        }
    }
    let cases = RECORDS.split_once("oneof record {").unwrap().1.split_once('}').unwrap().0;
    let cases = cases.lines().filter_map(|line| line.trim().strip_suffix(';')?.split_once(" = "));
    cases.filter(|(_, number)| !found.contains(*number)).map(|(name, _)| name).collect()
}

/// Makes backups until one has each kind of record.
fn back_up_all_kinds(node: &Node) {
    until("the fixture has these kinds: create them in `write_files`", || {
        let _ = fs::remove_file(node.dir().join("backup"));
        let _ = swarm(node, "backup --key-file DIR/passphrase DIR/backup").ok();
        let missing = missing_kinds(node);
        if missing.is_empty() { Ok(()) } else { Err(missing.join(", ")) }
    });
}

#[test]
#[ignore = "writes the fixture of a release: scripts/formats --record"]
fn record() {
    write_files(&Path::new(FIXTURES).join(env!("CARGO_PKG_VERSION")));
}

fn write_files(release: &Path) {
    let node = Node::ready();
    fs::write(node.dir().join("stack.yaml"), STACK).unwrap();
    fs::write(node.dir().join("passphrase"), "correct horse battery staple").unwrap();
    create(&node, &["secret", "create", "key", "-"], "sealed ");
    create(&node, &["config", "create", "site", "-"], "configured ");
    create(&node, &["alert", "create", "chat", "--url-file", "-"], "http://127.0.0.1:9/");
    let _ = swarm(&node, "stack deploy --resolve-image never -c DIR/stack.yaml shop").ok();
    let _ = node.inside("shop_web.1", "echo stored >/data/file").ok();
    // The tie to a host folder outlives its stack.
    let tied =
        "services: {app: {image: busybox:test, network_mode: none, volumes: [./files:/files]}}";
    fs::write(node.dir().join("tied.yaml"), tied).unwrap();
    let _ = swarm(&node, "up --detach -f DIR/tied.yaml -p tied").ok();
    let _ = swarm(&node, "stack rm tied").ok();
    let _ = swarm(&node, "run --name plain --network none busybox:test true").ok();
    let token = swarm(&node, "user create -q ann --role viewer --all-stacks");
    let _ = as_user(&node, &format!("context create prod --token {} 127.0.0.1", token.ok())).ok();
    let _ = as_user(&node, "context use prod").ok();
    let _ = swarm(&node, "ui --print").ok();
    // A route brings a certificate. No node runs the proxy, so the fixture needs no image of it.
    let _ = swarm(&node, "update --proxy-constraint node.role==worker").ok();
    let route = ["--label", "swarm.https=shop.internal", "--label", "swarm.https.port=80"];
    node.serve("routed", &[&route[..], &["--replicas", "0"]].concat(), &["true"]);
    // A new key of the store causes a snapshot. What follows it is only in the log.
    let _ = swarm(&node, "update --autolock").ok();
    let _ = swarm(&node, "unlock-key --rotate").ok();
    until("there is a snapshot", || {
        let files = fs::read_dir(node.dir().join("state/raft/snapshots")).unwrap();
        if files.count() > 0 { Ok(()) } else { Err(node.log()) }
    });
    let _ = swarm(&node, "update --autolock=false").ok();
    create(&node, &["config", "create", "late", "-"], "after the snapshot");
    create(&node, &["secret", "create", "restic", "-"], "RESTIC_PASSWORD=secret");
    fs::create_dir(node.dir().join("repository")).unwrap();
    let _ = swarm(&node, "update --backup-repository DIR/repository --backup-secret restic").ok();
    // The volume has no backup, and that verdict is recorded too.
    let verified = swarm(&node, "stack backup --verify shop");
    assert!(verified.stderr.contains("Cannot rehearse"), "{verified}");
    back_up_all_kinds(&node);

    let answers: Map<_, _> =
        QUESTIONS.map(|it| (it.into(), answer(&node, it))).into_iter().collect();
    let facts = json!({ "time": UNIX_EPOCH.elapsed().unwrap().as_secs(), "answers": answers });
    fs::write(node.dir().join("facts.json"), facts.to_string()).unwrap();
    assert!(node.stop_daemon().success());
    let archive = release.join("files.tar.gz");
    tar(&node, "-czf", &archive, &["state", "home", "backup", "passphrase", "facts.json"]);
}

/// The folders of all releases.
fn releases() -> Vec<PathBuf> {
    let folders = fs::read_dir(FIXTURES).unwrap().map(|it| it.unwrap().path());
    let releases: Vec<_> = folders.filter(|it| it.is_dir()).collect();
    assert!(!releases.is_empty(), "no release is recorded: run scripts/formats --record");
    releases
}

/// A node with those files of the release, and the recorded answers. Its clock is a minute after the
/// recording, because the certificates expire.
fn node_with(release: &Path, members: &[&str]) -> (Node, Value) {
    let node = Node::start();
    let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::DockerArchive)]).ok();
    assert!(node.stop_daemon().success());
    fs::remove_dir_all(node.dir().join("state")).unwrap();
    tar(&node, "-xzf", &release.join("files.tar.gz"), &[members, &["facts.json"]].concat());
    let facts = fs::read(node.dir().join("facts.json")).unwrap();
    let mut facts: Value = serde_json::from_slice(&facts).unwrap();
    node.set_clock_to(UNIX_EPOCH + Duration::from_secs(facts["time"].as_u64().unwrap() + 60));
    node.start_daemon();
    (node, facts["answers"].take())
}

fn gives(node: &Node, answers: &Value) {
    for (question, recorded) in answers.as_object().unwrap() {
        let now = answer(node, question);
        assert!(contains(&now, recorded), "{question}\nrecorded: {recorded}\nnow: {now}");
    }
}

#[test]
#[ignore = "needs root"]
fn story_state_folder_and_context_of_each_release_are_read() {
    for release in releases() {
        let (node, answers) = node_with(&release, &["state", "home"]);

        until("a task has its secret, config and volume", || {
            let read = node.inside("shop_web.1", "cat /run/secrets/key /etc/site.conf /data/file");
            if read.stdout == "sealed configured stored\n" { Ok(()) } else { Err(read.to_string()) }
        });
        gives(&node, &answers);
        assert!(as_user(&node, "service ls --format {{.Name}}").ok().contains("shop_web"));
        assert!(
            swarm(&node, "run --name plain busybox:test true").stderr.contains("already in use")
        );
        goes_on(&node);
        assert!(!node.log().contains(" ERROR "), "{}", node.log());
    }
}

/// The stack takes a release and its rollback, and the state opens again in today's format.
fn goes_on(node: &Node) {
    let color = "service inspect shop_web --format {{.Spec.TaskTemplate.ContainerSpec.Env}}";
    assert!(swarm(node, "stack services shop").ok().contains("shop_web"));
    let _ = swarm(node, "service update --detach --env-add COLOR=red shop_web").ok();
    let _ = swarm(node, "service rollback --detach shop_web").ok();
    assert!(node.stop_daemon().success());
    node.start_daemon();
    until("the manager has the earlier spec", || {
        let read = swarm(node, color);
        if read.stdout.contains("COLOR=blue") { Ok(()) } else { Err(read.to_string()) }
    });
}

#[test]
fn story_backup_of_each_release_has_all_its_objects_and_a_numbered_one_needs_no_migration() {
    for release in releases() {
        let read = |member: &str| {
            let mut tar = Command::new("tar");
            tar.arg("-xzOf").arg(release.join("files.tar.gz")).arg(member).output().unwrap().stdout
        };
        let file = read("backup");
        let backup = LockedBackup::read(&file[..]).unwrap();
        let mut backup = backup.unlock(&Sensitive::new(read("passphrase"))).unwrap();
        let chunks =
            || Ok::<_, DecodeError>(backup.chunk().unwrap().map(|it| it.expose().to_vec()));

        let records: Vec<Record> = records(chunks).collect::<Result<_, _>>().unwrap();

        let name = release.file_name().unwrap().to_str().unwrap();
        let has = |is_kind: fn(&Record) -> bool| records.iter().any(is_kind);
        assert!(has(|it| matches!(it, Record::Alert(_))), "{name}");
        for record in &records {
            if let Record::Object(Object::Service(service)) = record {
                assert_eq!(*service.current_revision().unwrap().spec, service.spec, "{name}");
            }
        }
        let is_checked = has(|it| matches!(it, Record::Header(header) if header.hash.is_some()));
        assert!(is_checked || !name.contains('.'), "{name} was changed by the migration");
    }
}

#[test]
#[ignore = "needs root"]
fn backup_of_each_release_is_restored() {
    // This version's own files too, so that `record` still works when the next release needs it.
    let own = tempfile::tempdir().unwrap();
    write_files(own.path());
    for release in releases().into_iter().chain([own.path().to_owned()]) {
        let (node, answers) = node_with(&release, &["backup", "passphrase"]);

        let _ = swarm(&node, "restore --key-file DIR/passphrase DIR/backup").ok();

        gives(&node, &answers);
    }
}
