//! Runs a scenario and records its transcript.
//!
//! [`cluster`] starts the manager and the agents, and [`api`] serves the socket that commands call.
//! [`host`] simulates containers, with the images of [`registry`] and the volumes of [`disk`].
//! [`command`] runs the binary, and [`redact`] makes its output repeatable.

mod api;
mod cluster;
mod command;
mod disk;
mod host;
mod redact;
mod registry;

use std::fs;
use std::path::{Path, PathBuf};

use snapbox::assert::DEFAULT_ACTION_ENV;
use snapbox::{Assert, Data};
use tokio::runtime::{Builder, Runtime};

use cluster::Cluster;
use command::Output;
pub(crate) use registry::Image;

/// Runs `steps` on a new cluster, in a project named `shop` with this compose file. Compares the
/// transcript with `snapshots/NAME.txt`.
#[track_caller]
pub(crate) fn scenario(name: &str, compose: &str, steps: impl FnOnce(&mut Scenario)) {
    let dir = tempfile::tempdir().unwrap();
    let project = dir.path().join("shop");
    fs::create_dir(&project).unwrap();
    let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let cluster = runtime.block_on(Cluster::start(dir.path()));
    let mut scenario = Scenario { runtime, cluster, project, transcript: Vec::new() };

    scenario.edit(compose);
    steps(&mut scenario);
    scenario.runtime.block_on(scenario.cluster.stop());

    let snapshots = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cli/snapshots");
    // `raw` turns off snapbox's wildcards and its rewriting of backslashes.
    let expected = Data::read_from(&snapshots.join(format!("{name}.txt")), None).raw();
    Assert::new().action_env(DEFAULT_ACTION_ENV).eq(scenario.transcript.join("\n"), expected);
}

/// The steps of a scenario. Each returns when the cluster has settled.
pub(crate) struct Scenario {
    runtime: Runtime,
    cluster: Cluster,
    project: PathBuf,
    /// A paragraph for each step.
    transcript: Vec<String>,
}

impl Scenario {
    /// Replaces the compose file.
    pub(crate) fn edit(&mut self, compose: &str) {
        self.write("compose.yaml", compose.trim_start());
    }

    /// Replaces a file of the project.
    pub(crate) fn write(&mut self, name: &str, text: &str) {
        fs::write(self.project.join(name), text).unwrap();
        self.transcript.push(format!("$ cat {name}\n{text}"));
    }

    /// Pushes an image to the registry.
    pub(crate) fn push(&mut self, name: &str, image: Image) {
        self.transcript.push(format!("# Image {name} {image}.\n"));
        self.cluster.registry.push(name, image);
    }

    /// Runs a command line such as `TAG=2 swarm up`, and records its output and exit code. Words
    /// cannot be quoted.
    pub(crate) fn run(&mut self, line: &str) {
        let Output { stdout, stderr, code } = self.execute(line);
        let ids = self.cluster.random_ids();
        let mut paragraph = format!("$ {line}\n");
        for (name, text) in [("stdout", stdout), ("stderr", stderr)] {
            if !text.is_empty() {
                paragraph += &format!("--- {name}\n{}", redact::redact(&text, &ids));
            }
        }
        self.transcript.push(format!("{paragraph}--- exit code {code}\n"));
    }

    /// Runs a deploy with `--format json`, and records its events and its exit code. Which states of the
    /// deployment a command sees depends on timing, so only the last one is recorded.
    pub(crate) fn events(&mut self, line: &str) {
        let Output { stdout, code, .. } = self.execute(line);
        let mut lines = Vec::new();
        for text in stdout.lines() {
            let event: serde_json::Value = serde_json::from_str(text).expect(text);
            lines.push((event["Type"].as_str().expect(text).to_owned(), text));
        }
        let last = lines.iter().rfind(|(kind, _)| kind == "deployment").map(|(_, text)| *text);
        let others = lines.iter().filter(|(kind, _)| kind != "deployment").map(|(_, text)| *text);
        let mut text = Vec::from_iter(others).join("\n");
        text.extend(last.map(|it| format!("\n--- last deployment\n{it}")));
        let text = redact::redact(&text, &self.cluster.random_ids());
        self.transcript.push(format!("$ {line}\n--- events\n{text}\n--- exit code {code}\n"));
    }

    /// Runs a command that only sets the scene. It must succeed, and its output isn't recorded.
    pub(crate) fn given(&mut self, line: &str) {
        let Output { stderr, code, .. } = self.execute(line);
        assert_eq!(code, 0, "{line}\n{stderr}");
        self.transcript.push(format!("# `{line}` has succeeded.\n"));
    }

    /// Runs the three commands that say how the stack is doing.
    pub(crate) fn show_status(&mut self) {
        self.run("swarm ps");
        self.run("swarm stack status shop");
        self.run("swarm doctor");
    }

    /// Cuts a worker's power.
    pub(crate) fn kill(&mut self, hostname: &str) {
        self.runtime.block_on(self.cluster.kill(hostname));
        self.transcript.push(format!("# Node {hostname} loses power.\n"));
    }

    fn execute(&mut self, line: &str) -> Output {
        self.runtime.block_on(async {
            let output = command::run(line, &self.project, &self.cluster.socket).await;
            self.cluster.settle().await;
            output
        })
    }
}
