//! Images and containers that attack their node.

use std::fs;
use std::os::unix::fs::symlink;

use docker_test::Docker;
use mkimage::{Config, Image, Layers, Tree};
use node_test::{Node, until};
use rustix::process::{Pid, Signal, kill_process};

#[test]
#[ignore = "needs root"]
fn hostile_containers_do_not_reach_their_node() {
    let node = Node::start();
    let docker = Docker::at(&node.dir().join("run/docker.sock"));
    let victim = tempfile::tempdir().unwrap();
    let links = tempfile::tempdir().unwrap();
    fs::write(victim.path().join("ptmx"), "of the host").unwrap();
    symlink(victim.path(), links.path().join("dev")).unwrap();
    symlink("/dev", links.path().join("to-dev")).unwrap();
    symlink("/", links.path().join("to-root")).unwrap();
    symlink("/missing/..", links.path().join("missing-and-up")).unwrap();
    symlink("/proc/self/root", links.path().join("to-process")).unwrap();
    let mut top = Tree::default();
    top.add_host(links.path(), "/").unwrap();
    let layers = vec![testbed::busybox_tree(), top];
    node.load(&Image::build("links:test", &Config::default(), layers, Layers::Plain).unwrap());
    let run = |flags: &[&str], script: &str| {
        docker.run(&[&["run"], flags, &["links:test", "sh", "-c", script]].concat())
    };

    let script = "test -c /dev/null -a ! -L /dev -a -f /.dockerenv && readlink /etc/mtab";
    assert_eq!(run(&["--name", "first"], script).ok(), "/proc/mounts");
    assert_eq!(fs::read_to_string(victim.path().join("ptmx")).unwrap(), "of the host");
    assert_eq!(fs::read_dir(victim.path()).unwrap().count(), 1);
    assert_eq!(docker.run(&["diff", "first"]).ok(), "");

    let _ = run(&["--rm", "-v", "devices:/v"], "ln -s /proc/version /v/null").ok();
    let refused = run(&["--rm", "-v", "devices:/dev"], "true");
    assert!(refused.code != Some(0) && refused.stderr.contains("a volume at /dev"), "{refused}");
    let _ = run(&["--rm", "-v", "devices:/to-dev"], "test -c /dev/null -a ! -L /dev/null").ok();
    let script = format!("ln -s {} /v/dev; ln -s / /v/root", victim.path().display());
    let _ = run(&["--rm", "-v", "prepared:/v"], &script).ok();
    let bind = format!("{}:/to-root", links.path().display());
    for (flags, why) in [
        (&["-v", "/to-root"][..], "a link to /"),
        (&["-v", "prepared:/to-root"], "a link to /"),
        (&["-v", &bind], "a link to /"),
        (&["--tmpfs", "/to-root"], "a link to /"),
        (&["-v", "prepared:/missing-and-up"], "a link to /"),
        (&["-v", "prepared:/v", "-v", "prepared:/v/root"], "a link to /"),
        (&["-v", "prepared:/to-process"], "leads through /proc"),
        (&["-v", "prepared:/proc/self/root"], "leads through /proc"),
    ] {
        let refused = run(&[&["--rm"], flags].concat(), "true");
        assert!(refused.code != Some(0) && refused.stderr.contains(why), "{refused}");
    }
    assert_eq!(fs::read_to_string(victim.path().join("ptmx")).unwrap(), "of the host");
    assert_eq!(fs::read_dir(victim.path()).unwrap().count(), 1);

    killed_log_writers_are_replaced(&node, &docker);
}

fn killed_log_writers_are_replaced(node: &Node, docker: &Docker) {
    let script = "trap '' PIPE; while sleep 0.1; do echo line; done";
    let containers = [("piped", "-d"), ("input", "-di"), ("terminal", "-dt")];
    for (name, flags) in containers {
        let _ = docker.run(&["run", flags, "--name", name, "links:test", "sh", "-c", script]).ok();
    }
    let script = "while sleep 0.1 && echo line; do :; done";
    let _ = docker.run(&["run", "-d", "--name", "fragile", "links:test", "sh", "-c", script]).ok();
    let own = format!("log-writer\0--dir\0{}/", node.dir().display());
    for process in fs::read_dir("/proc").unwrap().flatten() {
        if fs::read_to_string(process.path().join("cmdline")).is_ok_and(|it| it.contains(&own)) {
            let pid = process.file_name().to_str().unwrap().parse().unwrap();
            if let Some(pid) = Pid::from_raw(pid) {
                let _ = kill_process(pid, Signal::KILL);
            }
        }
    }

    for (name, _) in containers {
        until("the log tells of the loss, and goes on", || {
            let logs = docker.run(&["logs", name]);
            let logs = logs.stdout + &logs.stderr;
            let tail = docker.run(&["logs", "--tail", "1", name]).stdout;
            let goes_on = name == "terminal" || tail.trim() == "line";
            if logs.contains("the log writer was killed") && goes_on { Ok(()) } else { Err(logs) }
        });
    }
    assert_eq!(docker.run(&["wait", "terminal"]).ok(), "137");
    until("a program that SIGPIPE may end gets a note too", || {
        let logs = docker.run(&["logs", "fragile"]).stderr;
        if logs.contains("the log writer was killed") { Ok(()) } else { Err(logs) }
    });
    let _ = docker.run(&["rm", "-f", "piped", "input", "fragile"]).ok();
}
