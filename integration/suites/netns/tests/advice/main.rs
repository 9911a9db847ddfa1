//! Provokes messages that advise a command, runs that command as it was printed, and checks that the
//! problem is gone. Situations that other tests reach anyway are followed there.

#![cfg(test)]

mod attachments;
mod clock;
mod compose_keys;
mod copies;
mod daemon;
mod dev;
mod disk;
mod failover;
mod hints;
mod images;
mod imports;
mod managers;
mod members;
mod nodes;
mod restore;
mod services;
mod stacks;
mod users;
mod volumes;

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use netns_test::Cluster;
use node_test::{Node, Ran, program, until};
use testbed::{Config, Format, Layers, busybox};

/// Creates a service whose tasks start and stop quickly.
const CREATE: &str = "service create -d --network host --stop-signal KILL --restart-delay 0s";
const SLEEP: &str = "busybox:test sleep 1000000";
/// In place of a node: the machine of the test, with contexts of its own.
const HOST: &str = "host";

/// A name, and a function that panics if the advice does not help.
type Situation = (&'static str, fn(&Rig));

/// A cluster with the image `busybox:test`. Spaces separate the words of its command lines.
struct Rig(Cluster);

impl Rig {
    /// Plays all situations on one cluster, also those after a failure.
    fn play(workers: u8, situations: &[Situation]) {
        let rig = Self(Cluster::up(workers));
        rig.0.load_image();
        let fails = |it: &&Situation| catch_unwind(AssertUnwindSafe(|| (it.1)(&rig))).is_err();
        let failed = Vec::from_iter(situations.iter().filter(fails).map(|it| it.0));
        assert!(failed.is_empty(), "these situations failed, as shown above: {failed:?}");
    }

    fn on(&self, node: &str, line: &str) -> Ran {
        self.with_input(node, line, Stdio::null())
    }

    fn with_input(&self, node: &str, line: &str, input: Stdio) -> Ran {
        output(self.command(node, line).stdin(input))
    }

    /// The command line for a node, not started.
    fn command(&self, node: &str, line: &str) -> Command {
        let mut command = if node == HOST {
            let mut command = Command::new(program());
            command.env("SWARM_CONFIG", self.path("config")).env_remove("SWARM_SOCKET");
            command
        } else {
            self.0.command(&["exec", node, "--", "swarm"])
        };
        command.args(line.split_whitespace()).env("DOCKER_CONFIG", self.path("docker"));
        command
    }

    /// The socket of a node's daemon.
    fn socket(&self, node: &str) -> String {
        self.0.status(node)["Socket"].as_str().unwrap().to_owned()
    }

    /// A path that all nodes can use, and that is removed with the cluster.
    fn path(&self, name: &str) -> String {
        self.0.dir().join(name).display().to_string()
    }

    /// Writes the file [`Self::path`], and returns its path.
    fn write(&self, name: &str, text: &str) -> String {
        let path = self.path(name);
        fs::write(&path, text).unwrap();
        path
    }

    /// Repeats a command until it succeeds.
    #[track_caller]
    fn retry(&self, node: &str, line: &str) -> Ran {
        self.until(node, line, |ran| ran.code == Some(0))
    }

    #[track_caller]
    fn run(&self, line: &str) {
        let _ = self.on("m1", line).ok();
    }

    /// Repeats a command until its result is as wanted.
    #[track_caller]
    fn until(&self, node: &str, line: &str, is_wanted: impl Fn(&Ran) -> bool) -> Ran {
        repeat(|| self.on(node, line), is_wanted)
    }

    /// Repeats `line` until it advises a command that contains `part`, and runs that on the same node.
    #[track_caller]
    fn follow(&self, node: &str, line: &str, part: &str, values: &[(&str, &str)]) {
        let advising = self.until(node, line, |ran| ran.advice(part).is_some());
        let _ = self.run_advised(node, &advising, part, values).ok();
    }

    /// Runs the advised command that contains `part`. `values` replace its words.
    #[track_caller]
    fn run_advised(&self, node: &str, advising: &Ran, part: &str, values: &[(&str, &str)]) -> Ran {
        let line = advised(advising, part, values);
        // On a terminal, the user would confirm the plan.
        self.on(node, &line.replace("volume restore ", "volume restore --yes "))
    }

    /// Runs the advised command that contains `part` on m1 until it succeeds. It may be a chain with `&&`.
    #[track_caller]
    fn run_chain(&self, advising: &Ran, part: &str) {
        for line in advised(advising, part, &[]).split(" && swarm ") {
            self.retry("m1", line);
        }
    }

    /// Loads a second image, `busybox:next`, into every node.
    fn load_next_image(&self) {
        let config = Config { env: vec!["NEXT=1".to_owned()], ..Config::default() };
        let image = busybox("busybox:next", &config, Layers::Plain);
        let path = self.path("next.tar");
        image.write(Format::DockerArchive, fs::File::create(&path).unwrap()).unwrap();
        let _ = self.0.dev(&["image", "load", &path]).ok();
    }

    /// The file `row` in the copy of a volume on a node.
    fn row(&self, node: &str, volume: &str) -> PathBuf {
        self.0.volume_dir(node).join(volume).join("_data/row")
    }

    /// The ids of the backups of a volume, oldest first.
    #[track_caller]
    fn snapshots(&self, volume: &str) -> Vec<String> {
        let listed =
            self.on("m1", &format!("volume snapshots --format {{{{.Kind}}}}={{{{.ID}}}} {volume}"));
        listed.ok().lines().filter_map(|it| it.strip_prefix("backup=")).map(str::to_owned).collect()
    }

    /// Waits for the first standby copy of a volume, and returns the name of that copy.
    #[track_caller]
    fn take_standby(&self, volume: &str) -> String {
        self.run(&format!("volume update --detach --label-add swarm.volume.standby=1h {volume}"));
        until("the volume has a standby copy", || {
            let status = self.0.volume_status(volume);
            status["Standby"]["Name"].as_str().map(str::to_owned).ok_or_else(|| status.to_string())
        })
    }

    /// Waits until the task of a service runs on a node whose name starts with `node`.
    #[track_caller]
    fn runs(&self, service: &str, node: &str) {
        let ps = "service ps --filter desired-state=running --format {{.Node}}:{{.CurrentState}}";
        let runs = |ran: &Ran| ran.stdout.starts_with(node) && ran.stdout.contains(":Running");
        self.until("m1", &format!("{ps} {service}"), runs);
    }

    /// Creates a service for the workers, with the volume of the same name.
    #[track_caller]
    fn mount(&self, name: &str) {
        self.run(&format!(
            "{CREATE} --name {name} --constraint node.role==worker --update-monitor 100ms \
             --mount source={name},target=/data {SLEEP}"
        ));
    }

    #[track_caller]
    fn create_volume(&self, name: &str, node: &str) {
        let _ = self.on(node, &format!("volume create {name}")).ok();
    }

    /// As [`Self::mount`], and waits until the task runs with its volume on `node`.
    #[track_caller]
    fn start(&self, name: &str, node: &str) {
        self.create_volume(name, node);
        self.mount(name);
        self.runs(name, node);
    }

    #[track_caller]
    fn join(&self, node: &str) {
        let token = self.on("m1", "join-token -q worker");
        let line = format!("join --token {} {}:2377", token.ok(), self.0.address("m1"));
        let _ = self.on(node, &line).ok();
    }
}

fn output(command: &mut Command) -> Ran {
    let output = command.output().unwrap();
    Ran::new(format!("{command:?}"), &output)
}

/// Runs a command line on a node that is no part of a [`Rig`].
#[track_caller]
fn on(node: &Node, line: &str) -> Ran {
    node.swarm(&Vec::from_iter(line.split_whitespace()))
}

/// Repeats a command until its result is as wanted.
#[track_caller]
fn repeat(command: impl Fn() -> Ran, is_wanted: impl Fn(&Ran) -> bool) -> Ran {
    until("the command has the wanted result", || match command() {
        ran if is_wanted(&ran) => Ok(ran),
        ran => Err(ran.to_string()),
    })
}

/// The advised command line that contains `part`. `values` replace its words.
#[track_caller]
fn advised(advising: &Ran, part: &str, values: &[(&str, &str)]) -> String {
    let Some(mut words) = advising.advice(part) else {
        panic!("no advice with `{part}`: {advising}")
    };
    for word in &mut words {
        if let Some((_, value)) = values.iter().find(|it| it.0 == word.as_str()) {
            *word = (*value).to_owned();
        }
    }
    words.join(" ")
}
