//! `docker run` and its relatives, by the stock command line.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

use docker_test::Docker;
use node_test::{DEADLINE, Node, Stream, until};
use testbed::Format;

/// Input of a container, more than pipes hold.
const BYTES: usize = 3 << 20;
const NO_COMMAND: &str = "cannot execute \"nothing\": executable file not found in $PATH";

#[test]
#[ignore = "needs root"]
fn doctor_reports_a_crashing_container_until_it_is_stopped() {
    let node = Node::start();
    let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::DockerArchive)]).ok();
    let docker = Docker::at(&node.dir().join("run/docker.sock"));
    let reports = |expected: bool| {
        until("doctor tells the truth", || {
            let doctor = node.swarm(&["doctor"]);
            let is_listed = doctor.stdout.contains("container cron is in a crash loop");
            if is_listed == expected { Ok(()) } else { Err(doctor.to_string()) }
        })
    };
    let run = ["run", "-d", "--name", "cron", "--restart", "always", "busybox:test", "false"];

    let _ = docker.run(&run).ok();

    reports(true);
    let _ = node.swarm(&["init", "--advertise-addr", "127.0.0.1"]).ok();
    reports(true);
    let _ = docker.run(&["stop", "cron"]).ok();
    reports(false);
}

#[test]
#[ignore = "needs root"]
fn story_containers_run_stop_and_start_on_a_node_in_no_cluster() {
    let node = Node::start();
    let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::DockerArchive)]).ok();
    let docker = Docker::at(&node.dir().join("run/docker.sock"));

    leave_half_a_snapshot(&node);
    let shell = ["run", "--rm", "busybox:test", "sh", "-c"];
    let failed = docker.run(&[&shell[..], &["echo out; echo err >&2; exit 7"]].concat());
    assert_eq!((failed.code, failed.stdout.as_str()), (Some(7), "out\n"), "{failed}");
    assert!(failed.stderr.ends_with("err\n"), "{failed}");
    assert_eq!(docker.run(&["ps", "-aq"]).ok(), "");

    // The same without the command of Docker.
    let failed = node.swarm(&[&shell[..], &["echo out; echo err >&2; exit 7"]].concat());
    let output = (failed.code, failed.stdout.as_str(), failed.stderr.as_str());
    assert_eq!(output, (Some(7), "out\n", "err\n"), "{failed}");
    let nothing = ["run", "--rm", "busybox:test", "nothing"];
    for missing in [node.swarm(&nothing), docker.run(&nothing)] {
        assert_eq!(missing.code, Some(127), "{missing}");
        let plain = missing.stderr.contains(NO_COMMAND) && !missing.stderr.contains("OCI runtime");
        assert!(plain, "{missing}");
    }
    assert_eq!(docker.run(&["ps", "-aq"]).ok(), "");

    let mut count = docker.command(&["run", "-i", "--rm", "busybox:test", "wc", "-c"]);
    let mut count = count.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    count.stdin.take().unwrap().write_all(&vec![b'x'; BYTES]).unwrap();
    let counted = count.wait_with_output().unwrap();
    let output = String::from_utf8_lossy(&counted.stdout);
    assert_eq!((counted.status.code(), output.trim()), (Some(0), BYTES.to_string().as_str()));

    let flags = ["-p", "127.0.0.1::80", "-v", "data:/data", "--restart", "always"];
    let script = "echo run | tee -a /data/runs; httpd -f -h /data; exit 1";
    let command = ["run", "-d", "--name", "db"];
    let run = docker.run(&[&command, &flags[..], &["busybox:test", "sh", "-c", script]].concat());
    assert_eq!(docker.run(&["ps", "-q", "--no-trunc"]).ok(), run.ok());
    let missing = docker.run(&["exec", "db", "nothing"]);
    assert_eq!(format!("{}{}", missing.stdout, missing.stderr).trim(), NO_COMMAND, "{missing}");
    for (line, expected) in [
        (&["ps", "--format", "{{.ID}} {{.Name}}"][..], &format!("{} db", &run.ok()[..12])[..]),
        (&["logs", "db"], "db"),
        (&["exec", run.ok(), "cat", "/data/runs"], "run"),
        (&["stats", "--no-stream", "--format", "{{.Name}}", "db"], "db"),
    ] {
        let output = node.swarm(line);
        assert!(output.ok().starts_with(expected), "{output}");
    }
    let taken = docker.run(&["create", "--name", "db", "busybox:test", "true"]);
    assert!(taken.refusal().contains("is already in use by container"), "{taken}");
    // The port is another one after each start, as in Docker.
    let runs = || {
        until("the published port answers", || {
            let port = docker.run(&["port", "db", "80/tcp"]);
            let port = port.stdout.trim().strip_prefix("127.0.0.1:").and_then(|it| it.parse().ok());
            let page = node.page(port.ok_or("no port")?, "/runs");
            let page = page.map_err(|error| error.to_string())?;
            Ok(page.lines().filter(|line| *line == "run").count())
        })
    };
    assert_eq!(runs(), 1);

    // It ends, and its policy starts it again.
    let _ = docker.run(&["exec", "db", "killall", "httpd"]);
    until("it started again", || if runs() == 2 { Ok(()) } else { Err("one run".to_owned()) });
    let _ = docker.run(&["stop", "-t", "1", "db"]).ok();
    let format = "{{.State.Status}} {{.HostConfig.RestartPolicy.Name}} {{.RestartCount}}";
    assert_eq!(docker.run(&["inspect", "db", "--format", format]).ok(), "exited always 1");
    let _ = docker.run(&["start", "db"]).ok();
    assert_eq!(docker.run(&["exec", "db", "wc", "-l", "/data/runs"]).ok(), "3 /data/runs");
    assert!(docker.run(&["rm", "db"]).refusal().contains("container is running"));

    the_bridge_is_one_of_its_networks(&docker, &runs);
    waits_see_the_kill(&node, &docker, &["restart", "-t", "0", "db"]);

    // A daemon that is killed loses none.
    node.kill_daemon();
    node.start_daemon();
    assert_eq!(docker.run(&["ps", "--format", "{{.Names}} {{.State}}"]).ok(), "db running");
    a_terminal_changes_its_size(&docker);
    is_renamed_paused_and_killed(&docker);

    // `prune` removes the container that has ended.
    let _ = docker.run(&["container", "prune", "--force"]).ok();
    assert_eq!(docker.run(&["ps", "-a", "--format", "{{.Names}}"]).ok(), "db");
    waits_see_the_kill(&node, &docker, &["rm", "-f", "db"]);
    assert_eq!(docker.run(&["ps", "-aq"]).ok(), "");
}

/// Creates a snapshot directory without a record, as containerd does when it is killed during Prepare.
fn leave_half_a_snapshot(node: &Node) {
    let snapshots = node.dir().join("c/root/io.containerd.snapshotter.v1.overlayfs/snapshots");
    let names = fs::read_dir(&snapshots).unwrap().map(|entry| entry.unwrap().file_name());
    let last = names.filter_map(|name| name.to_str()?.parse::<u32>().ok()).max().unwrap_or(0);
    fs::create_dir_all(snapshots.join(format!("{}/fs", last + 1))).unwrap();
}

fn waits_see_the_kill(node: &Node, docker: &Docker, command: &[&str]) {
    let waits = ["not-running", "next-exit"].map(|condition| {
        let mut wait = UnixStream::connect(node.dir().join("run/docker.sock")).unwrap();
        wait.set_read_timeout(Some(DEADLINE)).unwrap();
        let path = format!("/containers/db/wait?condition={condition}");
        write!(wait, "POST {path} HTTP/1.1\r\nHost: docker\r\nConnection: close\r\n\r\n").unwrap();
        // The status line comes as soon as the daemon waits.
        let mut wait = BufReader::new(wait);
        wait.read_line(&mut String::new()).unwrap();
        wait
    });
    let _ = docker.run(command).ok();
    for mut wait in waits {
        let mut answer = String::new();
        wait.read_to_string(&mut answer).unwrap();
        assert!(answer.contains(r#""StatusCode":137"#), "{answer}");
    }
}

/// `runs` asks the published port of the container `db`.
fn the_bridge_is_one_of_its_networks(docker: &Docker, runs: &dyn Fn() -> usize) {
    let _ = docker.run(&["network", "create", "front"]).ok();
    let _ = docker.run(&["network", "create", "--internal", "back"]).ok();
    let format = "{{range $name, $it := .NetworkSettings.Networks}}{{$name}} {{end}}";
    for (verb, network, expected) in [
        ("connect", "back", "back bridge"),
        ("disconnect", "back", "bridge"),
        ("connect", "front", "bridge front"),
        ("disconnect", "bridge", "front"),
        ("disconnect", "front", "none"),
        ("connect", "bridge", "bridge"),
    ] {
        let _ = docker.run(&["network", verb, network, "db"]).ok();
        assert_eq!(docker.run(&["inspect", "db", "--format", format]).ok(), expected);
        let routes = docker.run(&["exec", "db", "ip", "route"]);
        assert_eq!(routes.ok().contains("default"), expected != "none", "{expected}: {routes}");
        if expected != "none" {
            assert_eq!(runs(), 3);
        }
    }
}

fn a_terminal_changes_its_size(docker: &Docker) {
    let script = r#"for size in "33 77" "40 100"; do
        until [ "$(stty size)" = "$size" ]; do sleep 0.05; done; echo "has $size"
    done; exit 5"#;
    let line =
        r#"stty rows 33 cols 77; docker run -it --rm --name shell busybox:test sh -c "$INSIDE""#;
    let mut command = Command::new("script");
    command.args(["-q", "-e", "-c", line, "/dev/null"]).stdin(Stdio::piped());
    command.env("DOCKER_HOST", docker.host()).env("INSIDE", script);
    let shell = Stream::start(command);

    shell.until(&["has 33 77"]);
    assert_eq!(docker.ask("POST", "/containers/shell/resize?h=40&w=100", "").status, 200);
    shell.until(&["has 40 100"]);
    assert_eq!(shell.ended().code(), Some(5));
}

/// Leaves a container that has ended.
fn is_renamed_paused_and_killed(docker: &Docker) {
    let run =
        ["run", "-d", "--name", "old", "--network", "none", "busybox:test", "sleep", "100000"];
    let _ = docker.run(&run).ok();
    let _ = docker.run(&["rename", "old", "new"]).ok();
    assert_eq!(docker.ask("GET", "/containers/old/json", "").status, 404);
    assert_eq!(docker.run(&["exec", "new", "ip", "route"]).ok(), "");
    let links = docker.run(&["exec", "new", "ip", "link"]);
    assert!(links.ok().contains("lo:") && !links.ok().contains("eth0"), "{links}");

    for (verb, status) in [("pause", "paused"), ("unpause", "running")] {
        let _ = docker.run(&[verb, "new"]).ok();
        assert_eq!(docker.run(&["inspect", "new", "--format", "{{.State.Status}}"]).ok(), status);
    }
    let _ = docker.run(&["kill", "new"]).ok();
    assert_eq!(docker.run(&["wait", "new"]).ok(), "137");
}
