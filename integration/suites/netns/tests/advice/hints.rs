//! Advice for a command that has another name here, or that must run elsewhere.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use node_test::{Ran, Stream, program};

use crate::users::log_in;
use crate::{CREATE, HOST, Rig, advised, output};

/// In place of `ssh`: runs the command on this machine.
const SSH: &str = "#!/bin/sh\nwhile [ \"$1\" != -- ]; do shift; done\nshift 2\nexec \"$@\"\n";
/// Runs its arguments with a `/run` in which `$TARGET` is the default socket.
const AS_DEFAULT: &str = "mount -t tmpfs none /run; mkdir /run/swarm
    ln -s \"$TARGET\" /run/swarm/swarm.sock; exec \"$@\"";

#[test]
#[ignore = "needs root"]
fn advised_command_does_what_the_typed_one_meant() {
    Rig::play(
        1,
        &[
            ("commands for containers", commands_for_containers),
            ("commands for compose files", commands_for_compose_files),
            ("commands for images", commands_for_images),
            ("commands for one node", commands_for_one_node),
        ],
    );
}

/// Types Docker's command, and runs the advised one that contains `part`, with `rest` at its end.
#[track_caller]
fn instead(rig: &Rig, typed: &str, part: &str, rest: &str) -> String {
    let line = advised(&rig.on("m1", typed), part, &[]);
    rig.on("m1", &format!("{} {rest}", line.replace("TASK", "web.1"))).ok().to_owned()
}

fn commands_for_containers(rig: &Rig) {
    let script = rig.write("script", "echo hello; exec sleep 1000000");
    rig.run(&format!("config create script {script}"));
    rig.run(&format!(
        "{CREATE} --name web --label com.docker.stack.namespace=site --update-monitor 100ms \
         --config script busybox:test sh /script"
    ));
    rig.runs("web", "");
    let running =
        || rig.on("m1", "service ps -q --filter desired-state=running web").ok().to_owned();

    assert!(instead(rig, "container", "ps", "").contains("web.1"));
    assert_eq!(instead(rig, "container", "exec", "web.1 echo inside"), "inside");
    assert!(instead(rig, "container", "logs", "web").contains("hello"));
    assert!(instead(rig, "top", "exec", "").contains("sleep"));
    assert!(instead(rig, "top", "stats", "--no-stream").contains("web"));
    let follow = advised(&rig.on("m1", "attach"), "logs", &[]) + " web";
    let mut follow = rig.command(HOST, &follow);
    follow.env("SWARM_SOCKET", rig.socket("m1"));
    let _ = Stream::start(follow).until(&["hello"]);

    for (typed, part, rest) in
        [("kill", "task restart", "web.1"), ("wait", "update", "--force web")]
    {
        let before = running();
        instead(rig, typed, part, rest);
        rig.until("m1", "service ps -q --filter desired-state=running web", |ran| {
            ran.ok() != before
        });
        rig.runs("web", "");
    }
    for typed in ["stop", "kill"] {
        instead(rig, typed, "stack stop", "site");
        assert_eq!(running(), "");
        instead(rig, "start", "stack start", "site");
        rig.runs("web", "");
    }
}

fn commands_for_compose_files(rig: &Rig) {
    let file = rig
        .write("compose.yaml", "services: {web: {image: 'busybox:test', deploy: {replicas: 0}}}");
    for (typed, part, flag, stack) in [
        ("compose", "up", "-p", "one"),
        ("compose", "deploy", "", "two"),
        ("wait", "up", "-p", "six"),
    ] {
        // The hint for `wait` names `service update` first.
        let mut hint = rig.on("m1", typed);
        hint.stderr = hint.stderr.replace("`swarm service update`", "");
        let file_flag = if part == "up" { "-f" } else { "-c" };

        rig.run(&format!("{} {file_flag} {file} {flag} {stack}", advised(&hint, part, &[])));

        rig.run(&format!("service inspect {stack}_web"));
    }
}

fn commands_for_images(rig: &Rig) {
    for (typed, part, rest) in
        [("rmi", "image rm", "busybox:next"), ("system", "prune", "--all --force")]
    {
        rig.load_next_image();

        instead(rig, typed, part, rest);

        assert_eq!(rig.on("m1", "image ls -q busybox:next").ok(), "");
    }
}

/// Runs a command line with the contexts of [`HOST`], as on the host of w1.
fn at_worker(rig: &Rig, line: &str) -> Ran {
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-ec", AS_DEFAULT, "sh"]).arg(program());
    command.args(line.split_whitespace()).stdin(Stdio::null()).env_remove("SWARM_SOCKET");
    let bin = rig.path("bin");
    let programs = program().with_file_name("");
    command.env("PATH", format!("{bin}:{}:/usr/bin:/bin", programs.display()));
    output(command.env("SWARM_CONFIG", rig.path("config")).env("TARGET", rig.socket("w1")))
}

fn commands_for_one_node(rig: &Rig) {
    fs::create_dir(rig.path("bin")).unwrap();
    fs::set_permissions(rig.write("bin/ssh", SSH), Permissions::from_mode(0o755)).unwrap();
    log_in(rig, "ann", "admin");
    let refused = at_worker(rig, "leave");
    for part in ["ssh://", "--context default"] {
        rig.until("w1", "info --format {{.Swarm.LocalNodeState}}", |ran| {
            ran.stdout.trim() == "active"
        });
        let line = advised(&refused, part, &[("ssh://USER@HOST", "ssh://root@w1")]);

        assert_eq!(at_worker(rig, &line).ok(), "Node left the cluster.");

        rig.join("w1");
    }

    let files = format!(
        "--key-file {} {}",
        rig.write("key", "correct horse battery staple"),
        rig.path("backup")
    );
    rig.run(&format!("backup {files}"));
    let _ = rig.on("w1", "leave").ok();
    let refused = at_worker(rig, &format!("restore {files}"));

    let _ =
        at_worker(rig, &format!("{} {files}", advised(&refused, "--context default", &[]))).ok();

    let _ = rig.on("w1", "service inspect web").ok();
}
