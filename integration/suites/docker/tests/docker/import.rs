//! `swarm import` reads this API as it reads Docker's.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use docker_test::Docker;
use netns_test::Cluster;
use node_test::{Node, Ran, until};

const SHOP: &str = r#"
services:
  db:
    image: busybox:test
    command: sleep 1000
    stop_signal: SIGKILL
    volumes: ["data:/data"]
    secrets: [key]
volumes: {data: }
secrets: {key: {file: ./key.txt}}
"#;

/// Stands for `ssh`: runs the command here.
const SSH: &str = "#!/bin/sh\nwhile [ \"$1\" != -- ]; do shift; done\nexec sh -c \"$3\"\n";

fn until_running(docker: &Docker, service: &str, replicas: &str) {
    let filter = format!("name={service}");
    let list = ["service", "ls", "--filter", &filter, "--format", "{{.Replicas}}"];
    until(&format!("{service} has {replicas} tasks"), || {
        let listed = docker.run(&list);
        if listed.stdout.trim() == replicas { Ok(()) } else { Err(listed.to_string()) }
    });
}

/// The directory of a volume.
fn directory(inspected: &Ran) -> PathBuf {
    PathBuf::from(inspected.ok())
}

#[test]
#[ignore = "needs root"]
fn story_import_migrates_stack_with_its_data() {
    let old = Node::ready();
    let new = Node::ready_with(&["--listen-addr", "127.0.0.2:2377"]);
    let [there, here] = [&old, &new].map(|it| Docker::at(&it.dir().join("run/docker.sock")));
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    fs::write(path("shop.yml"), SHOP).unwrap();
    fs::write(path("key.txt"), "hunter2").unwrap();
    fs::write(path("ssh"), SSH).unwrap();
    fs::set_permissions(path("ssh"), Permissions::from_mode(0o755)).unwrap();
    let file = path("shop.yml");
    let deploy = ["stack", "deploy", "--detach", "--resolve-image=never", "-c"];
    let _ = there.run(&[&deploy[..], &[file.to_str().unwrap(), "shop"]].concat()).ok();
    until_running(&there, "shop_db", "1/1");
    let inspect = ["volume", "inspect", "--format", "{{.Mountpoint}}", "shop_data"];
    fs::write(directory(&old.swarm(&inspect)).join("word"), "kept").unwrap();

    let version = || {
        let line = ["service", "inspect", "--format", "{{.Version.Index}}", "shop_db"];
        there.run(&line).ok().to_owned()
    };
    let before = version();
    let import = |flags: &[&str]| {
        let line = ["import", "--from", "ssh://old", "--volumes", "--apply", "--yes"];
        let mut command = new.command(&[&line[..], flags].concat());
        command.arg(path("files")).env("DOCKER_HOST", there.host());
        command.env("PATH", format!("{}:{}", dir.path().display(), std::env::var("PATH").unwrap()));
        Ran::new("swarm import".to_owned(), &command.output().unwrap())
    };

    // A missing secret, an invalid file, a taken port or name and a volume with data are refused
    // before the service stops.
    let missing = import(&[]);
    let hint = "secret shop_key does not exist here: pass --secrets";
    assert!(missing.refusal().contains(hint), "{missing}");
    fs::write(path("files/shop.yml"), "services: {db: {image: busybox:test, nope: 1}}").unwrap();
    let refused = import(&["--secrets", "--image", "busybox:test"]);
    assert!(refused.refusal().contains("nope"), "{refused}");
    assert!(refused.stdout.contains("secret shop_key"), "{refused}");
    let published = "services: {db: {image: 'busybox:test', ports: ['8080:80']}}";
    fs::write(path("files/shop.yml"), published).unwrap();
    let service = ["-d", "--name", "web", "--replicas", "0", "-p", "8080:80", "busybox:test"];
    for (kind, name, flags, why) in [
        ("service", "web", &service[..], "port '8080' is already in use by service 'web'"),
        (
            "network",
            "shop_default",
            &["shop_default"],
            "network shop_default exists and is not part of this",
        ),
    ] {
        let _ = new.swarm(&[&[kind, "create"], flags].concat()).ok();
        let refused = import(&[]);
        assert!(refused.refusal().contains(why), "{refused}");
        let _ = new.swarm(&[kind, "rm", name]).ok();
    }
    fs::remove_file(path("files/shop.yml")).unwrap();
    // The secret that the advised command creates serves as well.
    let _ = new.swarm(&["secret", "rm", "shop_key"]).ok();
    let key = path("key.txt").display().to_string();
    let create = |words: &[&str]| new.swarm(&[&words[..words.len() - 1], &[key.as_str()]].concat());
    let _ = missing.follow("secret create", create).ok();
    let _ = new.swarm(&["volume", "create", "shop_data"]).ok();
    fs::write(directory(&new.swarm(&inspect)).join("word"), "in the way").unwrap();
    let refused = import(&[]);
    assert!(refused.refusal().contains("has data here already"), "{refused}");
    let _ = new.swarm(&["volume", "rm", "shop_data"]).ok();
    assert_eq!(version(), before);

    let imported = import(&[]);

    let _ = imported.ok();
    assert!(imported.stderr.contains("stop there until they run here: shop_db."), "{imported}");
    until_running(&here, "shop_db", "1/1");
    let data = directory(&new.swarm(&inspect)).join("word");
    assert_eq!(fs::read_to_string(data).unwrap(), "kept");
    let secret = new.swarm(&["exec", "shop_db.1", "cat", "/run/secrets/key"]);
    assert_eq!(secret.ok(), "hunter2");
    // The way back.
    until_running(&there, "shop_db", "0/0");
    let _ = there.run(&["service", "rollback", "--detach", "shop_db"]).ok();
    until_running(&there, "shop_db", "1/1");
}

/// Imports the stack `keys` into a swarm that has only a manager, with the data of its secrets, and a volume
/// from the same host. The data is the file `key`.
pub(crate) fn a_stack_comes_back(cluster: &Cluster, docker: &Docker, key: &str) {
    let create = ["service", "create", "--detach", "--no-resolve-image", "--name", "alone"];
    let mount = ["--stop-signal", "SIGKILL", "--mount", "type=volume,source=files,target=/files"];
    let task = ["--constraint", "node.role==manager", "busybox:test", "sleep", "1000"];
    let _ = docker.run(&[&create[..], &mount, &task].concat()).ok();
    until_running(docker, "alone", "1/1");
    let inspect = ["volume", "inspect", "--format", "{{.Mountpoint}}", "files"];
    fs::write(directory(&cluster.swarm("m1", &inspect)).join("word"), "kept").unwrap();
    let other = Node::founded();
    let folder = other.dir().join("import");
    let from = docker.host();
    let heir = other.swarm(&["node", "inspect", "self", "--format", "{{.Description.Hostname}}"]);
    let heir = format!("m1={}", heir.ok());
    let folder_name = folder.to_str().unwrap();
    let import = ["import", "--from", &from, "--secrets", "--image", "busybox:test", "--volumes"];

    let imported = other.swarm(&[&import[..], &["--yes", "--node", &heir, folder_name]].concat());

    let [file, standalone] = ["keys.yml", "standalone.yml"].map(|name| folder.join(name));
    let mut lines: Vec<&str> = imported.ok().lines().collect();
    lines.sort_unstable();
    let files = [&file, &standalone].map(|file| file.to_str().unwrap());
    assert_eq!(lines, [&files[..], &["secret keys_other", "secret keys_s"]].concat(), "{imported}");
    let data = directory(&other.swarm(&inspect)).join("word");
    assert_eq!(fs::read_to_string(data).unwrap(), "kept");
    // Only other data makes another version.
    let id =
        || other.swarm(&["secret", "inspect", "--format", "{{.ID}}", "keys_s"]).ok().to_owned();
    let rotate = |data: &str| other.swarm(&["secret", "rotate", "--detach", "keys_s", data]);
    let first = id();
    let _ = rotate(key).ok();
    assert_eq!(id(), first);
    let _ = rotate(&other_data(&folder)).ok();
    assert_ne!(id(), first);
    let left = docker.run(&["service", "ls", "--filter", "name=swarm-import", "--quiet"]);
    assert_eq!(left.ok(), "");

    assert_deploy_changes_nothing(cluster, file.to_str().unwrap());
}

/// No node suits the services of the stack `keys`, so even a plan without changes waits for them.
pub(crate) fn assert_deploy_changes_nothing(cluster: &Cluster, file: &str) {
    let deploy = ["stack", "deploy", "--dry-run", "--resolve-image=never", "-c", file, "keys"];
    let plan = cluster.swarm("m1", &deploy);
    let effects = Vec::from_iter(plan.stdout.lines().skip_while(|it| !it.starts_with("Plan for")));
    assert!(matches!(effects[..], [_, only] if only.starts_with("  waits for")), "{plan}");
}

fn other_data(folder: &Path) -> String {
    let file = folder.join("other");
    fs::write(&file, "other").unwrap();
    file.to_str().unwrap().to_owned()
}
