//! The sockets of containers that mount the API.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use docker_test::Docker;
use node_test::{Node, Ran, Stream, until};
use rustix::process::{Pid, Signal, kill_process};

const STACK: &str = "
x-tool: &tool
  image: busybox:test
  command: sleep 100000
  stop_grace_period: 0s
  volumes: ['/var/run/docker.sock:/d:ro', '/run/swarm/swarm.sock:/s']
services:
  admin: *tool
  viewer: {<<: *tool, labels: {swarm.api: read}}
  deployer: {<<: *tool, deploy: {labels: {swarm.api: deploy}}}
  web: {image: 'busybox:test', command: sleep 100000, stop_grace_period: 0s}
";

/// A container, and the sockets as its processes see them.
struct Tool {
    id: String,
    root: PathBuf,
}

impl Tool {
    fn find(host: &Docker, name: &str) -> Self {
        let id = until("the container runs", || {
            let found = host.run(&["ps", "-q", "--filter", &format!("name={name}")]);
            Some(found.ok().to_owned()).filter(|id| !id.is_empty()).ok_or_else(|| name.to_owned())
        });
        let pid = host.run(&["inspect", "--format", "{{.State.Pid}}", &id]);
        Self { root: format!("/proc/{}/root", pid.ok()).into(), id }
    }

    fn docker(&self) -> Docker {
        Docker::at(&self.root.join("d"))
    }

    fn swarm(&self, arguments: &[&str]) -> Ran {
        let mut command = Command::new(node_test::program());
        command.env("SWARM_SOCKET", self.root.join("s")).args(arguments);
        Ran::new(format!("{command:?}"), &command.output().unwrap())
    }
}

#[test]
#[ignore = "needs root"]
fn container_gets_a_socket_of_its_own_with_the_rights_of_its_spec() {
    let node = Node::ready();
    let host = Docker::at(&node.dir().join("run/docker.sock"));
    let file = node.dir().join("stack.yaml");
    fs::write(&file, STACK).unwrap();
    let deployed = node.swarm(&["stack", "deploy", "-d", "-c", file.to_str().unwrap(), "s"]);
    for rights in ["s_admin an admin", "s_viewer a viewer", "s_deployer a deployer"] {
        let says = |line: &str| {
            line.contains(rights) && line.ends_with("`:ro` does not restrict this access")
        };
        assert!(deployed.stderr.lines().any(says), "{deployed}");
    }
    let [admin, viewer, deployer, web] =
        ["s_admin", "s_viewer", "s_deployer", "s_web"].map(|name| Tool::find(&host, name));

    attacks_on_the_file_stay_in_the_container(&node, &host, &admin);
    inherited_socket_has_limited_rights(&host, &deployer);
    invalid_labels_and_other_ways_to_the_node_are_refused(&node, &host);
    connections_are_bounded_for_each_socket(&viewer, &admin);
    sockets_survive_the_daemon_and_the_holder(&node, &[&admin, &viewer]);
    let _ = admin.swarm(&["network", "create", "by-admin"]).ok();
    limited_roles_do_not_act_as_admin(&host, [&viewer, &deployer], &admin, &web);
    limited_roles_read_and_deploy(&node, &host, [&viewer, &deployer], &web);

    let _ = node.swarm(&["stack", "rm", "s"]).ok();
    until("the sockets are removed with their containers", || {
        let left = fs::read_dir(node.dir().join("run/api")).unwrap().count();
        if left == 0 { Ok(()) } else { Err(format!("{left} are left")) }
    });
}

/// Also shows that a container without a service gets its socket again at each start.
fn attacks_on_the_file_stay_in_the_container(node: &Node, host: &Docker, other: &Tool) {
    let run = node.dir().join("run");
    let grpc = node.socket().display().to_string();
    let [docker, grpc] = [("/var/run/docker.sock", "/d"), (&grpc, "/s")].map(|(from, to)| {
        format!("--mount=type=bind,src={from},dst={to},bind-propagation=rshared")
    });
    let start = ["run", "-d", "--name", "attacker", "--privileged", &docker, &grpc];
    let _ = host.run(&[&start[..], &["busybox:test", "sleep", "100000"]].concat()).ok();
    let attacker = Tool::find(host, "attacker");
    let inode = attacker.root.join("d").metadata().unwrap().ino();
    let mut dirs = fs::read_dir(run.join("api")).unwrap().map(|it| it.unwrap().path());
    let own = dirs.find(|dir| dir.join("docker.sock").metadata().unwrap().ino() == inode).unwrap();

    let attack = "chmod 666 /d /s && cp /bin/busybox /root-shell && chmod 4755 /root-shell && \
                  mount --bind /root-shell /d && mount --bind /root-shell /s";
    let _ = host.run(&["exec", "attacker", "sh", "-c", attack]).ok();

    for socket in [run.join("docker.sock"), node.socket(), other.root.join("d")] {
        assert_eq!(socket.metadata().unwrap().mode(), 0o140_660, "{socket:?}");
    }
    assert!(own.join("docker.sock").metadata().unwrap().file_type().is_socket());
    assert_eq!(run.join("api").metadata().unwrap().mode() & 0o777, 0o700);

    // As after a reboot.
    let _ = host.run(&["stop", "-t", "0", "attacker"]).ok();
    fs::remove_dir_all(&own).unwrap();
    let _ = host.run(&["start", "attacker"]).ok();
    assert_eq!(Tool::find(host, "attacker").docker().ask("GET", "/info", "").status, 200);
    let _ = host.run(&["rm", "-f", "attacker"]).ok();
    assert!(!own.exists());
}

/// `task` has its role from a label of its service.
fn inherited_socket_has_limited_rights(host: &Docker, task: &Tool) {
    let sleep = ["busybox:test", "sleep", "100000"];
    let reader =
        ["create", "--name", "lender", "-l", "swarm.api=read", "-v", "/var/run/docker.sock:/d"];
    let _ = host.run(&[&reader[..], &sleep].concat()).ok();

    for source in ["lender", &task.id] {
        let heir = ["run", "-d", "--name", "heir", "--volumes-from", source];
        let _ = host.run(&[&heir[..], &sleep].concat()).ok();
        let refused =
            Tool::find(host, "heir").docker().ask("POST", "/volumes/create", r#"{"Name":"new"}"#);
        assert_eq!(refused.status, 403, "{source}: {refused:?}");
        let _ = host.run(&["rm", "-f", "heir"]).ok();
    }
    let _ = host.run(&["rm", "lender"]).ok();
}

fn invalid_labels_and_other_ways_to_the_node_are_refused(node: &Node, host: &Docker) {
    let [run, api, state, keys] = ["run", "run/api", "state", "state/certificates"]
        .map(|dir| format!("{}:/s", node.dir().join(dir).display()));
    for (flags, why) in [
        (["-v", &run], "swarm.api forbids"),
        (["-v", &api], "swarm.api forbids"),
        (["-v", &state], "swarm.api forbids"),
        (["-v", &keys], "swarm.api forbids"),
        (["-v", "/proc:/s"], "swarm.api forbids"),
        (["--pid", "host"], "must not reach its node"),
        (["--cap-add", "sys_admin"], "must not reach its node"),
        (["--label", "swarm.api=admin"], "must be read or deploy"),
        (["--label", "swarm.api=deploy"], "needs a stack"),
    ] {
        let start = ["run", "--rm", "--label", "swarm.api=read"];
        let refused = host.run(&[&start[..], &flags, &["busybox:test", "true"]].concat());
        assert!(refused.code != Some(0) && refused.stderr.contains(why), "{refused}");
    }
}

fn connections_are_bounded_for_each_socket(greedy: &Tool, other: &Tool) {
    let connect = || UnixStream::connect(greedy.root.join("d")).unwrap();
    let held: Vec<UnixStream> = (0..128).map(|_| connect()).collect();
    let mut waiting = connect();
    waiting.write_all(b"GET /_ping HTTP/1.1\r\nHost: docker\r\n\r\n").unwrap();

    assert_eq!(other.docker().ask("GET", "/_ping", "").status, 200);
    waiting.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
    assert!(waiting.read(&mut [0]).is_err());
    drop(held);
    waiting.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    waiting.read_exact(&mut [0]).unwrap();
}

fn sockets_survive_the_daemon_and_the_holder(node: &Node, tools: &[&Tool; 2]) {
    let socket = node.dir().join("run/docker.sock");
    let answer = || {
        assert_eq!(Docker::at(&socket).ask("GET", "/_ping", "").status, 200);
        let create = |tool: &Tool| tool.docker().ask("POST", "/volumes/create", "{}").status;
        assert_eq!(tools.map(create), [201, 403]);
    };
    let line = format!("socket-holder\0{}/", node.dir().display());
    let holders = || -> Vec<i32> {
        let is_holder = |pid: &i32| {
            fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|it| it.contains(&line))
        };
        let names = fs::read_dir("/proc").unwrap().map(|it| it.unwrap().file_name());
        names.filter_map(|name| name.to_str()?.parse().ok()).filter(is_holder).collect()
    };
    let [first] = holders()[..] else { panic!("{:?}", holders()) };

    node.stop_daemon();
    node.start_daemon();
    answer();
    assert_eq!(holders(), [first]);

    kill_process(Pid::from_raw(first).unwrap(), Signal::KILL).unwrap();
    until("another holder has the sockets", || {
        let held = |pid| fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, Iterator::count);
        // Three standard streams, the daemon, the host's socket, and two for each of three tools.
        let is_filled = holders().into_iter().any(|pid| pid != first && held(pid) >= 11);
        if is_filled { Ok(()) } else { Err(format!("{:?}", holders())) }
    });
    // A restart also brings back the host's socket if it was deleted.
    fs::remove_file(&socket).unwrap();
    node.kill_daemon();
    node.start_daemon();
    answer();
}

fn limited_roles_do_not_act_as_admin(host: &Docker, tools: [&Tool; 2], admin: &Tool, web: &Tool) {
    let command = r#"{"Cmd": ["echo", "hunter2"]}"#;
    let exec = |id: &str| format!("/containers/{id}/exec");
    let created = host.ask("POST", &exec(&web.id), command).json();
    let inspect = format!("/exec/{}/json", created["Id"].as_str().unwrap());
    assert_eq!(host.ask("GET", &inspect, "").status, 200);
    assert!(host.run(&["top", &web.id, "axeww"]).ok().contains("PATH="));

    for tool in tools {
        let status = |method, path: &str, body| tool.docker().ask(method, path, body).status;
        assert_eq!(status("GET", &inspect, ""), 404);
        assert_eq!(status("GET", &format!("/containers/{}/top?ps_args=axeww", web.id), ""), 403);
        assert_eq!(status("GET", &format!("/containers/{}/top", admin.id), ""), 403);
        assert_eq!(status("POST", &exec(&admin.id), command), 403);
        let past = tool.docker().run(&["events", "--since", "0", "--until", "0s"]);
        assert_eq!(past.stdout, "", "{past}");
        assert_ne!(tool.swarm(&["node", "update", "--label-add", "a=b", "self"]).code, Some(0));
    }
}

fn limited_roles_read_and_deploy(
    node: &Node,
    host: &Docker,
    [viewer, deployer]: [&Tool; 2],
    web: &Tool,
) {
    assert_eq!(deployer.docker().run(&["exec", &web.id, "echo", "in"]).ok(), "in");
    assert!(deployer.docker().run(&["top", &web.id]).ok().contains("sleep"));
    let format = "{{.Type}} {{.Action}} {{.Actor.Attributes.name}}";
    let events = Stream::start(deployer.docker().command(&["events", "--format", format]));

    // The stream may begin after the first changes.
    node.serve("foreign", &["--replicas", "0"], &["true"]);
    for round in 0..5 {
        node.update("foreign", &["--label-add", &format!("round={round}")]);
        let _ = host.run(&["exec", &web.id, "true"]).ok();
        node.update("s_web", &["--label-add", &format!("round={round}")]);
    }
    let _ = deployer.swarm(&["service", "rm", "s_web"]).ok();

    let seen = std::iter::from_fn(|| events.next());
    let seen: Vec<String> = seen.take_while(|line| line != "service remove s_web").collect();
    assert!(seen.iter().any(|line| line == "service update s_web"), "{seen:?}");
    assert!(!seen.iter().any(|it| it.contains("foreign") || it.contains("exec_")), "{seen:?}");
    let names = |tool: &Tool| tool.docker().run(&["service", "ls", "--format", "{{.Name}}"]);
    assert!(names(viewer).ok().contains("foreign") && !names(deployer).ok().contains("foreign"));
}
