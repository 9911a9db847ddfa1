//! The plan before a deploy, its question, and `swarm up SERVICE`.

use std::fs;
use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};

use node_test::{Node, Ran, program};

const COMMON: &str = "image: 'busybox:test', stop_signal: KILL, command: sleep 100000, \
                      deploy: {update_config: {monitor: 1ms}, rollback_config: {monitor: 1ms}}";

fn write(node: &Node, web: &str, db: &str, volume: &str) {
    let text = format!(
        "name: s
services:
  web: {{{COMMON}, network_mode: none, environment: [KEY={web}], depends_on: [db]}}
  db: {{{COMMON}, network_mode: none, environment: [KEY={db}], volumes: ['{volume}:/data']}}
  tool: {{{COMMON}, network_mode: none, profiles: [tools]}}
volumes: {{{volume}: }}"
    );
    fs::write(node.dir().join("compose.yaml"), text).unwrap();
}

fn swarm(node: &Node, line: &str) -> Ran {
    let mut command = node.command(&Vec::from_iter(line.split(' ')));
    Ran::new(line.to_owned(), &command.current_dir(node.dir()).output().unwrap())
}

fn key(node: &Node, service: &str) -> String {
    node.inside(service, "echo $KEY").ok().to_owned()
}

/// A command on a terminal. `timeout` ends it if it asks a question that the test does not expect.
struct Terminal(Child);

impl Terminal {
    fn run(node: &Node, line: &str) -> Self {
        let mut command = Command::new("timeout");
        let line = format!("{} {line}", program().display());
        command.args(["120", "script", "-qec", &line, "/dev/null"]).current_dir(node.dir());
        command.env("SWARM_SOCKET", node.socket()).stdin(Stdio::piped()).stdout(Stdio::piped());
        Self(command.spawn().unwrap())
    }

    /// The output up to the next question.
    fn question(&mut self) -> String {
        let mut text = Vec::new();
        let mut byte = [0];
        while !text.ends_with(b"[y/N] ") {
            let read = self.0.stdout.as_mut().unwrap().read(&mut byte).unwrap();
            assert_eq!(read, 1, "no question: {}", String::from_utf8_lossy(&text));
            text.push(byte[0]);
        }
        String::from_utf8(text).unwrap()
    }

    fn answer(&mut self, word: &str) {
        writeln!(self.0.stdin.as_mut().unwrap(), "{word}").unwrap();
    }

    fn code(mut self) -> Option<i32> {
        let _keys = self.0.stdin.take();
        self.0.wait_with_output().unwrap().status.code()
    }
}

#[test]
#[ignore = "needs root"]
fn dry_run_neither_creates_a_swarm_nor_builds() {
    let node = Node::start();
    fs::write(node.dir().join("compose.yaml"), "name: s\nservices: {web: {build: .}}").unwrap();
    fs::write(node.dir().join("Dockerfile"), "FROM missing.invalid/base").unwrap();

    let before = swarm(&node, "up --build --dry-run");
    let _ = node.swarm(&["init"]).ok();
    let after = swarm(&node, "up --build --dry-run");

    assert!(before.stdout.contains("on a new cluster"), "{before}");
    for ran in [before, after] {
        assert!(ran.code == Some(2) && ran.stdout.contains("  builds         web\n"), "{ran}");
        assert!(ran.stdout.contains("service s_web"), "{ran}");
    }
    assert_eq!(swarm(&node, "stack ls --format {{.Name}}").ok(), "");
}

#[test]
#[ignore = "needs root"]
fn plan_names_variables_and_up_changes_only_the_named_service() {
    let node = Node::ready();
    write(&node, "old1", "old1", "data");
    let first = swarm(&node, "up web");
    assert!(first.ok().contains("Creating service s_db"), "{first}");
    assert!(first.stderr.contains("  starts empty   volume s_data\n"), "{first}");
    assert_eq!(swarm(&node, "up --dry-run").code, Some(0));
    write(&node, "new2", "new2", "data");

    let planned = swarm(&node, "up --dry-run");
    let partial = swarm(&node, "up --prune web");

    assert!(planned.stdout.contains("interrupts     s_db (writes to volume s_data)"), "{planned}");
    assert!(
        partial.stderr.contains("changes        service s_web: environment KEY\n"),
        "{partial}"
    );
    assert_eq!([key(&node, "s_web"), key(&node, "s_db")], ["new2", "old1"]);
    for line in ["up --dry-run", "history", "history --stack s", "history --format json --stack s"]
    {
        let [plain, asked] =
            ["", " --show-values"].map(|flag| swarm(&node, &format!("{line}{flag}")).to_string());
        assert!(plain.contains("environment KEY: changed") && !plain.contains("new2"), "{plain}");
        assert!(asked.contains("environment KEY: old1 ") && asked.contains("new2"), "{asked}");
    }
    let _ = swarm(&node, "stack rollback s").ok();
    assert_eq!([key(&node, "s_web"), key(&node, "s_db")], ["old1", "old1"]);
    assert_eq!(swarm(&node, "up tool").ok(), "Creating service s_tool");
}

#[test]
#[ignore = "needs root"]
fn terminal_asks_before_data_is_harmed_and_again_after_another_change() {
    let node = Node::ready();
    write(&node, "1", "1", "data");
    assert_eq!(Terminal::run(&node, "up").code(), Some(0));
    write(&node, "2", "2", "other");
    assert_eq!(Terminal::run(&node, "up web").code(), Some(0));

    let mut declined = Terminal::run(&node, "up");
    let plan = declined.question();
    declined.answer("n");
    assert!(plan.contains("leaves behind  volume s_data"), "{plan}");
    assert_eq!((declined.code(), key(&node, "s_db").as_str()), (Some(1), "1"));

    let mut overtaken = Terminal::run(&node, "up");
    overtaken.question();
    let _ = swarm(&node, "service update --detach --env-add OTHER=1 s_web").ok();
    overtaken.answer("y");
    let plan = overtaken.question();
    assert!(plan.contains("service s_web: environment OTHER"), "{plan}");
    overtaken.answer("y");
    assert_eq!((overtaken.code(), key(&node, "s_db").as_str()), (Some(0), "2"));

    write(&node, "2", "3", "other");
    assert_eq!(Terminal::run(&node, "up --yes").code(), Some(0));
    write(&node, "2", "4", "other");
    let _ = swarm(&node, "up").ok();

    // A rollback asks nothing, and its repeat changes nothing.
    for line in ["stack rollback --revision 1 s", "stack rollback --yes s"] {
        assert_eq!(
            (Terminal::run(&node, line).code(), key(&node, "s_db").as_str()),
            (Some(0), "1")
        );
    }
}

#[test]
#[ignore = "needs root"]
fn story_loss_needs_yes_without_a_terminal() {
    let node = Node::ready();
    let write = |keys: &str, labels: &str| {
        let text = format!(
            "services: {{db: {{{COMMON}, network_mode: none, {keys}}}}}
volumes: {{data: {{labels: {{{labels}}}}}, other: }}"
        );
        fs::write(node.dir().join("compose.yaml"), text).unwrap();
    };
    let mounted = "volumes: ['data:/data']";
    let backup = "swarm.backup.schedule: '@daily'";
    let standby = "swarm.volume.standby: 5m";
    let both = format!("swarm.volume.scope: single, {backup}, {standby}");
    for (deploy, stack) in [("up -p a", "a"), ("stack deploy -c compose.yaml b", "b")] {
        let service = format!("{stack}_db");
        let state = || {
            let labels = swarm(&node, &format!("volume inspect {stack}_data")).ok().to_owned();
            let options = ["swarm.backup.schedule", "swarm.volume.standby"];
            (node.running(&service, 1).remove(0).id, options.map(|it| labels.contains(it)))
        };
        write(mounted, &both);
        let _ = swarm(&node, deploy).ok();
        let _ = node.inside(&service, "echo row >/data/rows").ok();
        write(&format!("{mounted}, environment: [KEY=2]"), &both);
        assert!(swarm(&node, deploy).stderr.contains("interrupts"));
        assert_eq!(key(&node, &service), "2");
        let before = state();
        assert_eq!(before.1, [true, true]);

        for (keys, labels, loss) in [
            ("volumes: ['other:/data']", &*both, "leaves behind "),
            ("volumes: ['data:/other']", &both, "leaves behind "),
            ("", &both, "leaves behind "),
            (mounted, standby, "drops          backup schedule of"),
            (mounted, backup, "drops          standby copy of"),
        ] {
            write(keys, labels);

            let ran = swarm(&node, &format!("{deploy} --quiet"));

            assert!(ran.code == Some(1) && ran.stderr.contains("add --yes"), "{ran}");
            assert!(ran.stderr.contains(&format!("  {loss} volume {stack}_data\n")), "{ran}");
            assert_eq!(state(), before, "{ran}");
        }
        let _ = swarm(&node, &format!("{deploy} --yes")).ok();
        assert_eq!(node.inside(&service, "cat /data/rows").ok(), "row");

        let _ = swarm(&node, &format!("stack rm {stack}")).ok();
        write("volumes: ['other:/data']", "");
        let ran = swarm(&node, deploy);
        assert!(ran.code == Some(1) && ran.stderr.contains("leaves behind"), "{ran}");
    }
}
