//! `containers` in daemon.toml: what users of the socket on the host may ask of containers without a service.

use std::fs;

use docker_test::Docker;
use node_test::{Node, Ran};
use testbed::Format;

#[test]
#[ignore = "needs root"]
fn containers_off_refuses_new_containers_and_privileged_commands() {
    let config = tempfile::NamedTempFile::new().unwrap();
    let set = |value: &str| {
        fs::write(config.path(), format!("containers = \"{value}\"\n")).unwrap();
    };
    set("full");
    let node = Node::start_with(&["--config", config.path().to_str().unwrap()]);
    let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::DockerArchive)]).ok();
    let docker = Docker::at(&node.dir().join("run/docker.sock"));
    let restart = |value| {
        set(value);
        assert!(node.stop_daemon().success(), "{}", node.log());
        node.start_daemon();
    };
    let run = |flags: &[&str]| {
        docker.run(&[&["run"], flags, &["busybox:test", "sleep", "100000"]].concat())
    };
    let refused = |ran: Ran| {
        let text = "containers = \"off\" in daemon.toml";
        assert!(ran.code != Some(0) && ran.stderr.contains(text), "{ran}");
    };

    let _ = run(&["-d", "--name", "kept", "--restart", "always", "-v", "data:/x"]).ok();
    let _ = docker.run(&["exec", "--privileged", "kept", "true"]).ok();

    restart("off");
    refused(run(&["-d"]));
    refused(docker.run(&["restart", "-t", "0", "kept"]));
    // Containers that run already are left alone.
    assert_eq!(docker.run(&["ps", "--format", "{{.Names}} {{.State}}"]).ok(), "kept running");
    assert_eq!(docker.run(&["exec", "kept", "echo", "inside"]).ok(), "inside");
    // As in Docker, the reason why a command does not start is its output.
    let exec = docker.run(&["exec", "--privileged", "kept", "true"]);
    assert!(exec.code == Some(126) && exec.stdout.contains("containers = \"off\""), "{exec}");
    let _ = docker.run(&["rm", "-f", "kept"]).ok();
}
