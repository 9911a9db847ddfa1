//! `swarm daemon --check` does a node's work once: with working programs, broken ones, and interruptions.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use node_test::{Node, Ran, until};
use rustix::process::{Pid, Signal, kill_process};

use crate::host::daemon;

fn script(path: PathBuf, text: &str) -> PathBuf {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    path
}

/// The check, in a mount namespace in which this script hides a program of the host.
fn check_with(node: &Node, program: &str, text: &str) -> Command {
    let folder = node.dir().join(format!("broken-{program}"));
    script(folder.join(program), text);
    let check = node.daemon_command();
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation=slave", "sh", "-c"]);
    let run = r#"mount --bind "$0" /usr/local/sbin && mount --make-rshared / && exec "$@" --check"#;
    command.arg(run).arg(folder).arg(check.get_program()).args(check.get_args());
    command
}

/// Lets containerd run this script instead of runc. Its own folder is the first on PATH, and is dropped.
fn replace_runc(node: &Node, text: &str) -> PathBuf {
    script(node.dir().join("c/bin/runc"), &format!("PATH=${{PATH#*:}}; {text}"))
}

fn namespaces(node: &Node) -> String {
    let mut ctr = Command::new("ctr");
    ctr.arg("--address").arg(node.dir().join("c/c.sock")).args(["namespaces", "ls", "-q"]);
    String::from_utf8(ctr.output().unwrap().stdout).unwrap()
}

#[track_caller]
fn assert_no_traces(node: &Node) {
    assert!(!namespaces(node).contains("check"), "{}", namespaces(node));
    let mut find = Command::new("find");
    find.arg(node.dir()).args(["-name", "*swarm-check*", "!", "-type", "d"]);
    assert_eq!(String::from_utf8(find.output().unwrap().stdout).unwrap(), "");
    assert!(!node.dir().join("state/.swarm-check").exists());
}

#[track_caller]
fn assert_lacks(checked: &Ran, words: &[&str]) {
    let lacks = Vec::from_iter(checked.stdout.lines().filter(|it| it.starts_with("missing")));
    assert_eq!(checked.code, Some(1), "{checked}");
    assert_eq!(lacks.len(), 1, "{checked}");
    assert!(words.iter().all(|word| lacks[0].contains(word)), "{words:?}: {checked}");
}

#[test]
#[ignore = "needs root"]
fn two_checks_pass_beside_a_running_task_and_only_warn_of_the_registry() {
    let node = Node::ready();
    let _ = node
        .swarm(&["service", "create", "-q", "--name", "web", "busybox:test", "sleep", "600"])
        .ok();
    let tasks = || node.swarm(&["ps", "--format", "{{.ID}} {{.DesiredState}}"]).ok().to_owned();
    let before = tasks();

    let checks = std::thread::scope(|scope| {
        [(); 2].map(|()| scope.spawn(|| daemon(&node, &["--check"]))).map(|it| it.join().unwrap())
    });

    for checked in checks {
        for line in [
            "ok       a container runs\n",
            "ok       a container runs with /usr/bin/tini-static",
            "ok       rsync copies",
            "ok       tar copies",
            "ok       restic copies",
            "ok       a btrfs pool takes a snapshot",
            "hint     cannot pull images",
        ] {
            assert!(checked.ok().contains(line), "{line}: {checked}");
        }
    }
    assert_eq!(tasks(), before);
    assert_no_traces(&node);
}

#[test]
#[ignore = "needs root"]
fn each_broken_copy_program_is_named() {
    let node = Node::start();
    for (program, text, words) in [
        ("rsync", "echo 'libacl.so.1 is gone' >&2; exit 127", ["rsync", "libacl.so.1 is gone"]),
        ("rsync", "exit 0", ["rsync", "copied nothing"]),
        ("tar", r#"exec /usr/bin/tar "$@" --no-same-owner"#, ["tar", "owner 0:0"]),
        ("restic", "kill -SEGV $$", ["restic", "SIGSEGV"]),
    ] {
        let checked = node.run_daemon(check_with(&node, program, text));

        assert_lacks(&checked, &words);
        assert_no_traces(&node);
        fs::remove_dir_all(node.dir().join(format!("broken-{program}"))).unwrap();
    }
}

#[test]
#[ignore = "needs root"]
fn host_without_btrfs_passes_with_a_hint() {
    let node = Node::start();

    let checked =
        node.run_daemon(check_with(&node, "btrfs", "echo 'libzstd is gone' >&2; exit 127"));

    let hint = "hint     volumes cannot have history or a standby copy";
    for words in [hint, "libzstd is gone", "btrfs-progs"] {
        assert!(checked.ok().contains(words), "{words}: {checked}");
    }
    assert_no_traces(&node);
}

#[test]
#[ignore = "needs root"]
fn broken_runc_and_broken_init_are_named() {
    let node = Node::start();
    let refuse = r#"case "$*" in *" create "*) echo 'no cgroup for you' >&2; exit 1; esac
                    exec runc "$@""#;
    let break_init = r#"exec unshare --mount sh -c \
        'mount --bind /bin/false /usr/bin/tini-static && exec runc "$@"' sh "$@""#;
    for (text, words) in [(refuse, ["a container does not run: "]), (break_init, ["tini-static"])] {
        replace_runc(&node, text);

        assert_lacks(&daemon(&node, &["--check"]), &words);
        assert_no_traces(&node);
    }
}

#[test]
#[ignore = "needs root"]
fn sandbox_that_cannot_start_is_named_once() {
    let node = Node::start();
    let check = node.daemon_command();
    let mut command = Command::new("setpriv");
    command.args(["--bounding-set", "-setpcap"]).arg(check.get_program());
    command.args(check.get_args()).arg("--check");

    assert_lacks(&node.run_daemon(command), &["volumes cannot be copied", "not permitted"]);
}

/// Starts a check whose container and restic hang, and waits until the container exists.
fn hanging_check(node: &Node) -> Child {
    let started = node.dir().join("started");
    let hang = format!(
        r#"case "$*" in *" create "*) sed -i 's/read -r a/sleep 600; &/' config.json;;
           *" start "*) touch {}; esac; exec runc "$@""#,
        started.display()
    );
    replace_runc(node, &hang);
    let mut command = check_with(node, "restic", "exec sleep 600");
    let check = node.netns().run(|| command.stdout(Stdio::null()).spawn()).unwrap();
    until("the container starts", || fs::remove_file(&started).map_err(|why| why.to_string()));
    replace_runc(node, r#"exec runc "$@""#);
    assert!(node.dir().join("state/.swarm-check").exists());
    check
}

fn end(mut check: Child, signal: Signal) {
    kill_process(Pid::from_raw(check.id().try_into().unwrap()).unwrap(), signal).unwrap();
    until("the check exits", || check.try_wait().unwrap().ok_or("it runs".to_owned()));
}

#[test]
#[ignore = "needs root"]
fn interrupted_check_cleans_up_and_a_killed_one_leaves_that_to_the_next() {
    let node = Node::start();

    end(hanging_check(&node), Signal::INT);
    assert_no_traces(&node);

    end(hanging_check(&node), Signal::KILL);
    assert!(namespaces(&node).contains("swarm-check"));
    let _ = daemon(&node, &["--check"]).ok();
    assert_no_traces(&node);
}
