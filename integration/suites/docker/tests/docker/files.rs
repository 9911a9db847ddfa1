//! Files of containers, and images made of them, by the stock command line.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use docker_test::Docker;
use node_test::{Node, Ran};
use serde_json::{Value, json};
use testbed::{Format, Front, Registry};

#[test]
#[ignore = "needs root"]
fn files_go_in_and_out_and_become_images_for_a_registry() {
    let node = Node::start();
    let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::DockerArchive)]).ok();
    let docker = Docker::at(&node.dir().join("run/docker.sock"));
    let dir = tempfile::tempdir().unwrap();

    files_go_in_and_out(&docker, dir.path());
    limits_change(&docker);
    an_image_is_made(&docker, dir.path());
    events_are_in_order(&docker);
    a_registry_gets_it(&node, &docker);
}

/// Created, running and stopped; on the root file system and on a volume.
fn files_go_in_and_out(docker: &Docker, dir: &Path) {
    let at = |name: &str| dir.join(name).display().to_string();
    fs::write(dir.join("motd"), "hello\n").unwrap();
    let create = ["create", "--name", "box", "-v", "data:/data", "busybox:test", "sleep", "100000"];
    let _ = docker.run(&create).ok();

    for target in ["box:/data/", "box:/etc/motd"] {
        let _ = docker.run(&["cp", &at("motd"), target]).ok();
    }
    let _ = docker.run(&["start", "box"]).ok();
    let output = docker.run(&["exec", "box", "cat", "/data/motd", "/etc/motd"]);
    assert_eq!(output.ok(), "hello\nhello");

    // A link to a file of the host is one within the container.
    fs::write(dir.join("secret"), "of the host").unwrap();
    let link = format!("ln -s /../../{} /link && echo out > /data/new", at("secret"));
    let _ = docker.run(&["exec", "box", "sh", "-c", &link]).ok();
    let missing = docker.run(&["cp", "-L", "box:/link", &at("stolen")]);
    assert!(missing.refusal().contains("ould not find the file"), "{missing}");
    let _ = docker.run(&["cp", "box:/data/.", &at("running")]).ok();
    let _ = docker.run(&["stop", "-t", "0", "box"]).ok();
    let _ = docker.run(&["cp", "box:/data", &at("stopped")]).ok();
    for copy in ["running", "stopped"] {
        assert_eq!(fs::read_to_string(dir.join(copy).join("new")).unwrap(), "out\n");
    }
    let file = docker.run(&["cp", &at("running"), "box:/etc/motd"]);
    assert!(file.refusal().contains("cannot copy directory"), "{file}");
}

fn limits_change(docker: &Docker) {
    let _ = docker.run(&["update", "--pids-limit", "77", "--restart", "always", "box"]).ok();
    let _ = docker.run(&["start", "box"]).ok();
    let limit = [
        "exec",
        "box",
        "sh",
        "-c",
        "cat /sys/fs/cgroup/pids.max || cat /sys/fs/cgroup/pids/pids.max",
    ];
    assert_eq!(docker.run(&limit).ok(), "77");
    let _ = docker.run(&["update", "--pids-limit", "99", "box"]).ok();
    assert_eq!(docker.run(&limit).ok(), "99");
    let format = "{{.HostConfig.PidsLimit}} {{.HostConfig.RestartPolicy.Name}}";
    assert_eq!(docker.run(&["inspect", "box", "--format", format]).ok(), "99 always");
    let _ = docker.run(&["update", "--cpuset-cpus", "0", "box"]).ok();
    let cpus = docker.run(&["exec", "box", "grep", "Cpus_allowed_list", "/proc/1/status"]);
    assert_eq!(cpus.ok(), "Cpus_allowed_list:\t0");
}

fn an_image_is_made(docker: &Docker, dir: &Path) {
    let _ = docker.run(&["exec", "box", "rm", "/etc/group"]).ok();
    let changes = docker.run(&["diff", "box"]);
    assert_eq!(changes.ok(), "C /etc\nD /etc/group\nA /etc/motd\nA /link");

    let tar = dir.join("all.tar");
    let _ = docker.run(&["export", "-o", tar.to_str().unwrap(), "box"]).ok();
    let mut tar = tar::Archive::new(fs::File::open(tar).unwrap());
    let names = tar.entries().unwrap().map(|it| it.unwrap().path().unwrap().display().to_string());
    let names: Vec<String> = names.collect();
    let has = |name: &str| names.iter().any(|it| it == name);
    assert!(has("etc/motd") && has("data/") && !has("data/new") && !has("etc/group"), "{names:?}");

    let change = r#"CMD ["cat", "/etc/motd"]"#;
    let made =
        docker.run(&["commit", "-c", change, "-c", "EXPOSE 81", "-m", "a note", "box", "made:1"]);
    assert!(made.ok().starts_with("sha256:"), "{made}");
    assert_eq!(docker.run(&["run", "--rm", "made:1"]).ok(), "hello");
    let id = docker.run(&["create", "--expose", "53/udp", "made:1"]);
    for (port, found) in [("81", id.ok()), ("53/udp", id.ok()), ("53", "")] {
        let filter = format!("expose={port}");
        assert_eq!(docker.run(&["ps", "-aq", "--no-trunc", "--filter", &filter]).ok(), found);
    }
    let exposed = docker.run(&["inspect", id.ok(), "--format", "{{json .Config.ExposedPorts}}"]);
    assert_eq!(exposed.ok(), r#"{"53/udp":{},"81/tcp":{}}"#);
    let _ = docker.run(&["rm", id.ok()]).ok();
    assert_eq!(docker.run(&["inspect", "box", "--format", "{{.State.Status}}"]).ok(), "running");
    let _ = docker.run(&["restart", "-t", "0", "box"]).ok();
    let _ = docker.run(&["stop", "-t", "0", "box"]).ok();
    let _ = docker.run(&["rm", "-f", "box"]).ok();
}

/// Clients wait for events, so their order is that of Docker.
fn events_are_in_order(docker: &Docker) {
    let since = ["events", "--since", "0", "--until=-1s", "--filter", "container=box"];
    let output = docker.run(&[&since[..], &["--format", "{{.Action}}"]].concat());
    let all: Vec<&str> = output.ok().lines().filter(|it| !it.starts_with("exec_")).collect();
    // Each stop sends SIGTERM, which `sleep` ignores as the first process, and then SIGKILL.
    let expected = "create extract-to-dir extract-to-dir start archive-path kill kill die stop archive-path \
                    update start update update export pause commit unpause kill kill die stop start restart \
                    kill kill die stop destroy";
    assert_eq!(all.join(" "), expected);
}

/// Only the first push uploads blobs. Later pushes find or mount them.
fn a_registry_gets_it(node: &Node, docker: &Docker) {
    let dir = node.dir().join("registry");
    fs::create_dir(&dir).unwrap();
    let registry = node.netns().run(|| Registry::start(&dir, &Front::default()));
    let [first, second] = ["team/made:1", "made:2"].map(|it| format!("{}/{it}", registry.host()));
    for name in [&first, &second] {
        let _ = docker.run(&["tag", "made:1", name]).ok();
    }

    let pushed = docker.run(&["push", &first]);
    assert!(pushed.ok().contains("1: digest: sha256:"), "{pushed}");
    let digest = pushed.ok().split_once("digest: sha256:").unwrap().1;
    let blobs = format!("docker/registry/v2/blobs/sha256/{}/{}/data", &digest[..2], &digest[..64]);
    let manifest = fs::read_to_string(dir.join("images").join(blobs)).unwrap();
    let manifest: serde_json::Value = serde_json::from_str(&manifest).unwrap();
    for layer in manifest["layers"].as_array().unwrap() {
        assert!(layer["mediaType"].as_str().unwrap().ends_with("gzip"), "{manifest}");
    }
    let again = docker.run(&["push", &first]);
    assert!(
        again.ok().contains("Layer already exists") && !again.ok().contains("Pushed"),
        "{again}"
    );
    let mounted = node.swarm(&["image", "push", &second]);
    assert!(mounted.stderr.contains("Mounted from") && mounted.ok().len() == 71, "{mounted}");

    let _ = docker.run(&["rmi", "made:1", &first, &second]).ok();
    assert_eq!(docker.run(&["run", "--rm", &second]).ok(), "hello");
    let missing = docker.run(&["push", "nothing:1"]);
    assert!(missing.refusal().contains("An image does not exist locally"), "{missing}");

    // 0.0.0.0 reaches the same registry, but only loopback names may use plain HTTP by default.
    let remote = registry.host().replace("127.0.0.1", "0.0.0.0");
    let plain = node.swarm(&["image", "pull", &format!("{remote}/made:2")]);
    assert!(plain.refusal().contains("speaks plain HTTP"), "{plain}");
    assert!(plain.refusal().contains(&format!("registries.d/{remote}/hosts.toml")), "{plain}");
    a_login_changes_only_its_own_entry(node, &dir);
}

/// `images` is the directory of a registry that has `made:2`.
fn a_login_changes_only_its_own_entry(node: &Node, images: &Path) {
    let front = Front { tls: None, login: Some(("ann".to_owned(), "secret".to_owned())) };
    let registry = node.netns().run(|| Registry::start(images, &front));
    let host = registry.host();
    let file = node.dir().join("docker/config.json");
    let before = json!({ "auths": { "r.example": { "auth": "eDp5" } }, "detachKeys": "ctrl-x" });
    fs::create_dir_all(node.dir().join("docker")).unwrap();
    fs::write(&file, before.to_string()).unwrap();
    let stored = || serde_json::from_slice::<Value>(&fs::read(&file).unwrap()).unwrap();
    let login = |password: &str| {
        let input = node.dir().join("password");
        fs::write(&input, password).unwrap();
        let mut command = node.command(&["login", "-u", "ann", "--password-stdin", &host]);
        let output = command.stdin(fs::File::open(input).unwrap()).output().unwrap();
        Ran::new("swarm login".to_owned(), &output)
    };

    let wrong = login("wrong\n");
    assert!(wrong.refusal().contains("denies the login"), "{wrong}");
    assert_eq!(stored(), before);
    assert_eq!(login("secret\n").ok(), "Login Succeeded");
    let mut expected = before.clone();
    expected["auths"][&host] = json!({ "auth": "YW5uOnNlY3JldA==" });
    assert_eq!(stored(), expected);
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let _ = node.swarm(&["image", "pull", &format!("{host}/made:2")]).ok();
    let _ = node.swarm(&["logout", &host]).ok();
    assert_eq!(stored(), before);
}
