//! Images by the stock command line: names, archives, and their configuration.

use std::fs::File;

use docker_test::Docker;
use node_test::{Node, until};
use testbed::{Front, Registry};

#[test]
#[ignore = "needs root"]
fn an_image_survives_save_and_load() {
    let node = Node::ready();
    let docker = Docker::at(&node.dir().join("run/docker.sock"));
    let archive = node.dir().join("saved.tar");
    let archive = archive.to_str().unwrap();

    let _ = docker.run(&["tag", "busybox:test", "r.example:5000/team/box:2"]).ok();
    let _ = docker.run(&["save", "--output", archive, "r.example:5000/team/box:2"]).ok();
    let removed = docker.run(&["rmi", "r.example:5000/team/box:2"]);
    assert!(removed.ok().contains("Untagged: r.example:5000/team/box:2"), "{removed}");
    let loaded = docker.run(&["load", "--input", archive]);
    assert!(loaded.ok().contains("Loaded image: r.example:5000/team/box:2"), "{loaded}");

    let listed = docker.run(&["images", "--format", "{{.Repository}}:{{.Tag}}"]);
    assert!(listed.ok().lines().any(|it| it == "r.example:5000/team/box:2"), "{listed}");
    let inspected = docker.run(&["image", "inspect", "busybox:test", "--format", "{{.Os}}"]);
    assert_eq!(inspected.ok(), "linux");
    let _ = docker.run(&["history", "busybox:test"]).ok();
    let other = docker.run(&["create", "--pull=never", "--platform=linux/s390x", "busybox:test"]);
    assert!(other.refusal().contains("does not match the specified platform"), "{other}");
    let missing = docker.run(&["save", "--output", archive, "nope:1"]);
    assert!(missing.refusal().contains("No such image: nope:1"), "{missing}");

    imported(&docker, archive);
    nameless(&docker, archive);
    in_a_registry(&node, &docker, archive);
    of_another_platform(&node, &docker, archive);
}

/// The files are this host's, so the task runs although its image names another platform.
fn of_another_platform(node: &Node, docker: &Docker, files: &str) {
    let _ = docker.run(&["import", "--platform", "linux/s390x", files, "foreign:1"]).ok();
    let create = ["service", "create", "-d", "--no-resolve-image", "--name", "foreign"];
    let _ = docker.run(&[&create[..], &["foreign:1", "sleep", "1000"]].concat()).ok();

    until("the task warns of its image", || {
        let tasks = node.swarm(&["service", "ps", "--no-trunc", "foreign"]);
        let warns = tasks.ok().contains("this node has foreign:1 for linux/s390x");
        if warns { Ok(()) } else { Err(tasks.to_string()) }
    });
}

/// Imports files whose `/etc/passwd` and `/etc/group` are links, as in images of Nix.
fn imported(docker: &Docker, archive: &str) {
    let script = "mkdir /store; echo app:x:1000:1001::/:/bin/sh > /store/passwd; \
        echo logs:x:40:app > /store/group; ln -sf /store/passwd /etc; ln -sf ../store/group /etc";
    let _ = docker.run(&["run", "--name", "source", "busybox:test", "sh", "-c", script]).ok();
    let size = docker.run(&["inspect", "--size", "--format", "{{.SizeRw}}", "source"]);
    assert_eq!(size.ok(), "68");
    let _ = docker.run(&["export", "--output", archive, "source"]).ok();
    let mut import = docker.command(&["import", "-c", "USER app", "-c", "CMD id -G", "-", "nix:1"]);
    let import = import.stdin(File::open(archive).unwrap()).output().unwrap();
    assert!(import.stdout.starts_with(b"sha256:"), "{import:?}");

    assert_eq!(docker.run(&["run", "--rm", "nix:1"]).ok(), "1001 40");
    let _ = docker.run(&["run", "-d", "-u", "0", "--name", "nix", "nix:1", "sleep", "1000"]).ok();
    assert_eq!(docker.run(&["exec", "-u", "1000", "nix", "id", "-G"]).ok(), "1001 40");
    let usage = docker.run(&["system", "df", "--format", "{{.Type}} {{.Size}} {{.Active}}"]);
    assert!(usage.ok().contains("Containers 68B 1"), "{usage}");
    let pruned = docker.run(&["container", "prune", "--force"]);
    assert!(pruned.ok().ends_with("Total reclaimed space: 68B"), "{pruned}");
}

fn nameless(docker: &Docker, files: &str) {
    let ids = ["a", "b"].map(|text| docker.run(&["import", "-m", text, files]).ok().to_owned());
    let archive = format!("{files}.ids");
    let _ = docker.run(&["save", "--output", &archive, &ids[0], &ids[1]]).ok();
    assert!(!docker.run(&["rmi", &ids[0], &ids[1]]).ok().contains("Untagged"));

    let loaded = docker.run(&["load", "--input", &archive]);

    let dangling = docker.run(&["images", "-q", "--no-trunc", "--filter", "dangling=true"]);
    for id in ids {
        assert!(loaded.ok().contains(&format!("Loaded image ID: {id}")), "{loaded}");
        assert!(dangling.ok().contains(&id), "{dangling}");
    }
}

fn in_a_registry(node: &Node, docker: &Docker, files: &str) {
    let registry = node.netns().run(|| Registry::start(node.dir(), &Front::default()));
    let repository = format!("{}/box", registry.host());
    let [own, foreign] = ["own", "foreign"].map(|tag| format!("{repository}:{tag}"));
    let _ = docker.run(&["tag", "busybox:test", &own]).ok();
    let _ = docker.run(&["import", "--platform", "linux/s390x", files, &foreign]).ok();
    let _ = docker.run(&["push", "--all-tags", &repository]).ok();
    let push = format!("POST /images/{own}/push HTTP/1.0\r\nX-Registry-Auth: ?\r\n\r\n");
    let pushed = String::from_utf8(docker.send(push.as_bytes()).body).unwrap();
    assert!(pushed.contains("own: digest: sha256:"), "{pushed}");
    let _ = docker.run(&["rmi", &own, &foreign]).ok();

    for (query, status) in
        [("tag=none", 404), ("tag=foreign", 500), ("tag=own&platform=s390x", 500)]
    {
        let answer =
            docker.ask("POST", &format!("/images/create?fromImage={repository}&{query}"), "");
        assert_eq!(answer.status, status, "{query}: {answer:?}");
    }
    for status in ["Downloaded newer image", "Image is up to date"] {
        assert!(docker.run(&["pull", &own]).ok().contains(status), "{status}");
    }
    let _ = docker.run(&["pull", "--platform", "linux/s390x", &foreign]).ok();
    let inspected = docker.run(&["image", "inspect", "--format", "{{.Architecture}}", &foreign]);
    assert_eq!(inspected.ok(), "s390x");
    let listed = docker.run(&["images", "--format", "{{.Tag}}", "*/b[a-o]x:o*"]);
    assert_eq!(listed.ok(), "own");
}
