//! The input and output of containers and commands, when runc is slow or the client is unusual.

use std::fs;
use std::io::{Read, Write};
use std::net::Shutdown;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;

use docker_test::Docker;
use node_test::{DEADLINE, Node, until};
use serde_json::{Value, json};

/// Takes longer than the 2 s that containerd waits for the state of a process.
const SLOW_RUNC: &str = r#"#!/bin/sh
case " $* " in *" create "*|*" exec "*) sleep 2.5;; esac
PATH=${PATH#*:} exec runc "$@"
"#;

#[test]
#[ignore = "needs root"]
fn streams_lose_nothing() {
    let node = Node::ready();
    let docker = Docker::at(&node.dir().join("run/docker.sock"));
    let _ = docker.run(&["run", "-d", "--name", "idle", "busybox:test", "sleep", "1000"]).ok();

    without_an_upgrade(&node, &docker);
    detach_keys(&node, &docker);
    kill_waits(&docker);
    slow_runc(&node, &docker);
}

/// Sends a request without `Upgrade`, and returns the connection after the head of the answer.
fn hijack(node: &Node, path: &str, body: &str) -> UnixStream {
    let mut stream = UnixStream::connect(node.dir().join("run/docker.sock")).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    let headers =
        format!("Host: d\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
    write!(stream, "POST {path} HTTP/1.1\r\n{headers}\r\n\r\n{body}").unwrap();
    let expected = "HTTP/1.1 200 OK\r\nContent-Type: application/vnd.docker.raw-stream\r\n\r\n";
    let mut head = vec![0; expected.len()];
    stream.read_exact(&mut head).unwrap();
    assert_eq!(String::from_utf8_lossy(&head), expected);
    stream
}

fn create_exec(docker: &Docker, body: &Value) -> String {
    let created = docker.ask("POST", "/containers/idle/exec", &body.to_string());
    created.json()["Id"].as_str().unwrap().to_owned()
}

fn without_an_upgrade(node: &Node, docker: &Docker) {
    let _ = docker.run(&["create", "-i", "--name", "cat", "busybox:test", "cat"]).ok();
    let attached = hijack(node, "/containers/cat/attach?stream=1&stdin=1&stdout=1", "");
    let _ = docker.run(&["start", "cat"]).ok();
    let id =
        create_exec(docker, &json!({ "Cmd": ["cat"], "AttachStdin": true, "AttachStdout": true }));

    for mut stream in [attached, hijack(node, &format!("/exec/{id}/start"), "{}")] {
        stream.write_all(b"hi").unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        let mut output = Vec::new();
        stream.read_to_end(&mut output).unwrap();
        assert_eq!(output, b"\x01\0\0\0\0\0\0\x02hi");
    }
}

fn detach_keys(node: &Node, docker: &Docker) {
    let command = ["sh", "-c", "until test -e /go; do sleep 0.1; done; exit 7"];
    let body =
        json!({ "Cmd": command, "AttachStdin": true, "Tty": true, "DetachKeys": "ctrl-a,x" });
    let id = create_exec(docker, &body);
    let inspect = || docker.ask("GET", &format!("/exec/{id}/json"), "").json();
    let mut stream = hijack(node, &format!("/exec/{id}/start"), "{}");

    stream.write_all(b"\x01x").unwrap();
    stream.read_to_end(&mut Vec::new()).unwrap();

    assert_eq!(inspect()["Running"], true);
    let _ = docker.run(&["exec", "idle", "touch", "/go"]).ok();
    until("the command ends", || {
        let found = inspect();
        if found["ExitCode"] == 7 { Ok(()) } else { Err(found.to_string()) }
    });
}

fn kill_waits(docker: &Docker) {
    for _ in 0..2 {
        assert_eq!(docker.ask("POST", "/containers/idle/kill", "").status, 204);
        assert_eq!(docker.ask("POST", "/containers/idle/start", "").status, 204);
    }
}

fn slow_runc(node: &Node, docker: &Docker) {
    let runc = node.dir().join("c/bin/runc");
    fs::create_dir(runc.parent().unwrap()).unwrap();
    fs::write(&runc, SLOW_RUNC).unwrap();
    fs::set_permissions(&runc, fs::Permissions::from_mode(0o755)).unwrap();
    let input = node.dir().join("input");
    fs::write(&input, "hi\n").unwrap();

    let lines = [&["run", "-i", "busybox:test"][..], &["exec", "-i", "idle"]];
    let clients = lines.map(|line| {
        let mut command = docker.command(&[line, &["timeout", "20", "cat"]].concat());
        command.stdin(fs::File::open(&input).unwrap());
        std::thread::spawn(move || command.output().unwrap())
    });

    for client in clients {
        let output = client.join().unwrap();
        assert!(output.status.success() && output.stdout == b"hi\n", "{output:?}");
    }
    fs::remove_file(runc).unwrap();
}
