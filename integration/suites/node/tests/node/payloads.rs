//! Configs and secrets on three nodes, from the command line to the file in the container.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use node_test::{Node, Row, until};
use rustix::process::{Pid, Signal, kill_process};
use testbed::Format;

use crate::roles::strangers;
use crate::workers::token;

const CONFIG: &str = "listen 80; # on {{.Node.Hostname}}\n";
const SECRET: &str = "canary-5f2a91c7";
/// Of a service on one worker.
const LATE: &str = "canary-e03b77d4";

/// A file as the task's process sees it.
pub(crate) fn file(node: &Node, task: &Row, path: &str) -> PathBuf {
    let root = PathBuf::from(format!("/proc/{}/root", node.process(&task.id).0));
    root.join(path.trim_start_matches('/'))
}

pub(crate) fn create(node: &Node, arguments: &[&str], data: &str) -> String {
    let mut command = node.command(arguments);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(data.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{arguments:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// Files of the node that have one of the secrets in clear, but for the tasks' mounts in memory.
fn leaks(node: &Node) -> String {
    let search = ["-rlaF", "-D", "skip", "--exclude-dir=payloads", "-e", SECRET, "-e", LATE];
    let found = Command::new("grep").args(search).arg(node.dir()).output().unwrap();
    String::from_utf8(found.stdout).unwrap()
}

/// True when the memory of the node's daemon has those bytes.
fn remembers(node: &Node, wanted: &str) -> bool {
    let proc = PathBuf::from(format!("/proc/{}", node.pid()));
    let memory = fs::File::open(proc.join("mem")).unwrap();
    let maps = fs::read_to_string(proc.join("maps")).unwrap();
    let ranges = maps.lines().filter_map(|line| {
        let (range, rest) = line.split_once(' ')?;
        let (start, end) = range.split_once('-')?;
        let number = |text| u64::from_str_radix(text, 16).ok();
        rest.starts_with("rw").then_some((number(start)?, number(end)?))
    });
    let mut grep = Command::new("grep");
    let grep = grep.args(["-caF", wanted]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut grep = grep.spawn().unwrap();
    let mut input = grep.stdin.take().unwrap();
    for (start, end) in ranges {
        let mut content = vec![0; usize::try_from(end - start).unwrap()];
        let read = memory.read_at(&mut content, start).unwrap_or_default();
        input.write_all(&content[..read]).unwrap();
    }
    drop(input);
    grep.wait_with_output().unwrap().status.success()
}

/// Waits until each node runs one task of the service, and returns that.
fn one_each<'a>(manager: &Node, nodes: &[&'a Node; 3]) -> Vec<(&'a Node, Row)> {
    until("each node runs a task", || {
        let rows = manager.history_now("web")?;
        let on = |node: &Node| {
            let own: Vec<String> = node.processes().into_iter().map(|(id, _)| id).collect();
            rows.iter().find(|row| row.runs() && own.contains(&row.id)).cloned()
        };
        let found: Vec<_> = nodes.iter().filter_map(|node| Some((*node, on(node)?))).collect();
        if found.len() == 3 { Ok(found) } else { Err(format!("{rows:?}")) }
    })
}

#[test]
#[ignore = "needs root"]
fn tasks_find_their_configs_and_secrets_whatever_is_killed() {
    let (nodes, _switch) = strangers();
    let [manager, worker, other] = &nodes;
    let _ = manager.swarm(&["init"]).ok();
    for node in [worker, other] {
        let _ = node.swarm(&["join", "-q", "--token", &token(manager), "10.77.0.1:2377"]).ok();
    }
    for node in &nodes {
        let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::Oci)]).ok();
    }
    let site = ["config", "create", "--template-driver", "golang", "site", "-"];
    let id = create(manager, &site, CONFIG);
    create(manager, &["secret", "create", "key", "-"], SECRET);
    create(manager, &["secret", "create", "late", "-"], LATE);
    assert_eq!(manager.swarm(&["config", "ls", "-q"]).ok(), id);

    let files =
        ["--config", "source=site,target=/etc/site.conf,uid=7,mode=0440", "--secret", "key"];
    let line = ["service", "create", "--name", "web", "--mode", "global", "--network", "host"];
    let quick = ["--restart-delay", "0s", "--stop-grace-period", "0s"];
    let what = ["busybox:test", "sleep", "100000"];
    let _ = manager.swarm(&[&line[..], &files, &quick, &what].concat()).ok();

    let all = [manager, worker, other];
    let check = |tasks: &[(&Node, Row)]| {
        for (node, task) in tasks {
            let config = file(node, task, "/etc/site.conf");
            let text = fs::read_to_string(&config).unwrap();
            assert!(text.starts_with("listen 80; # on ") && !text.contains("{{"), "{text}");
            let found = fs::metadata(&config).unwrap();
            assert_eq!((found.uid(), found.mode() & 0o777), (7, 0o440));
            let secret = fs::read_to_string(file(node, task, "/run/secrets/key")).unwrap();
            assert_eq!(secret, SECRET);
        }
    };
    let before = one_each(manager, &all);
    check(&before);

    // This task cannot be prepared before its node has lost both its daemon and the manager.
    let containerd = Pid::from_raw(i32::try_from(worker.containerd_pid()).unwrap()).unwrap();
    kill_process(containerd, Signal::STOP).unwrap();
    let place =
        format!("node.id=={}", worker.swarm(&["info", "--format", "{{.Swarm.NodeID}}"]).ok());
    let line = ["service", "create", "-d", "--name", "late", "--constraint", &place];
    let late = ["--secret", "late", "--network", "host"];
    let _ = manager.swarm(&[&line[..], &late, &quick, &what].concat()).ok();
    let is_prepared = |rows: &[Row]| rows.iter().any(|row| row.current == "Preparing");
    let late = manager.history_when("the task is being prepared", "late", is_prepared);
    worker.kill_daemon();
    manager.kill_daemon();
    kill_process(containerd, Signal::CONT).unwrap();
    worker.process(&before[1].1.id).kill();
    worker.start_daemon();
    until("the task waits for its secret", || {
        let log = worker.log();
        if log.contains("secret late has not come from a manager yet") { Ok(()) } else { Err(log) }
    });
    manager.start_daemon();

    let after = one_each(manager, &all);
    check(&after);
    assert_ne!(after[1].1.id, before[1].1.id);
    assert_eq!((&after[0].1.id, &after[2].1.id), (&before[0].1.id, &before[2].1.id));
    let running = manager.running("late", 1);
    assert_eq!(running[0].id, late[0].id, "the task did not fail");
    assert_eq!(fs::read_to_string(file(worker, &late[0], "/run/secrets/late")).unwrap(), LATE);

    for node in all {
        assert_eq!(leaks(node), "");
    }
    assert!(remembers(worker, LATE) && !remembers(other, LATE));
    for command in [&["secret", "inspect", "key"][..], &["service", "inspect", "web"]] {
        assert!(!manager.swarm(command).ok().contains(SECRET));
    }

    let used = manager.swarm(&["config", "rm", "site"]);
    assert!(used.refusal().contains("in use by service web"), "{used}");
    let _ = manager.swarm(&["service", "update", "--config-rm", "site", "web"]).ok();
    assert_eq!(manager.swarm(&["config", "rm", "site"]).ok(), "site");
    for (node, task) in one_each(manager, &all) {
        assert!(!file(node, &task, "/etc/site.conf").exists());
    }
    let _ = manager.swarm(&["service", "rm", "web", "late"]).ok();
    until("nothing of the tasks stays mounted", || {
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let runs = nodes.each_ref().map(|node| node.dir().join("run/payloads"));
        let of = |line: &&str| runs.iter().any(|run| line.contains(run.to_str().unwrap()));
        mounts.lines().find(of).map_or(Ok(()), |line| Err(line.to_owned()))
    });
}
