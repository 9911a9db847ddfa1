//! A daemon under test: Swarm or dockerd. The rows measure both with the same code.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use docker_test::Docker;
use node_test::{Netns, until};
use serde_json::Value;

use crate::containers::finish;
use crate::{Effort, process};

/// Address of the network card that each daemon has.
pub(super) const ADDRESS: &str = "198.18.250.1";
/// Pause before a measurement, for the background work of the previous one.
const SETTLE: Duration = Duration::from_millis(100);

pub(super) struct Engine<'a> {
    pub(super) docker: Docker,
    /// The folder with all files of the daemon.
    pub(super) dir: &'a Path,
    netns: &'a Netns,
    effort: Effort,
}

impl<'a> Engine<'a> {
    /// Gives the daemon a network card and the image, and runs a first container.
    pub(super) fn new(
        socket: &Path,
        netns: &'a Netns,
        dir: &'a Path,
        archive: &str,
        effort: Effort,
    ) -> Self {
        netns.ip("link add eth0 up type veth peer name eth1");
        netns.ip("link set eth1 up");
        netns.ip(&format!("address add {ADDRESS}/24 dev eth0"));
        let engine = Self { docker: Docker::at(socket), dir, netns, effort };
        engine.run(&format!("load --input {archive}"));
        engine.run("run --rm busybox:test true");
        engine
    }

    pub(super) const fn size(&self, full: usize, smoke: usize) -> usize {
        match self.effort {
            Effort::Full => full,
            Effort::Smoke => smoke,
        }
    }

    /// Runs `docker` with the words of `line`, and returns its output. Panics if it fails.
    pub(super) fn run(&self, line: &str) -> String {
        self.docker.run(&line.split(' ').collect::<Vec<_>>()).ok().to_owned()
    }

    /// Seconds that [`Self::run`] takes.
    pub(super) fn time(&self, line: &str) -> f64 {
        timed(|| drop(self.run(line)))
    }

    /// Runs `ctr` on the daemon's containerd, in a namespace of its own.
    pub(super) fn ctr(&self, words: &[&str]) {
        let mut command = Command::new("ctr");
        command.arg("--address").arg(self.dir.join("c/c.sock")).args(["--namespace", "floor"]);
        finish(command.args(words));
    }

    /// A list of the API; empty if the daemon refuses the call.
    pub(super) fn list(&self, path: &str) -> Vec<Value> {
        // With HTTP/1.0 the body has no chunks.
        let answer = self.docker.send(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes());
        serde_json::from_value(answer.json()).unwrap_or_default()
    }

    /// Removes all services and containers.
    pub(super) fn clear(&self) {
        let services = self.list("/services");
        for id in services.iter().filter_map(|service| service["ID"].as_str()) {
            self.run(&format!("service rm {id}"));
        }
        until("no container is left", || {
            let left = self.list("/containers/json?all=1");
            let ids: Vec<&str> = left.iter().filter_map(|it| it["Id"].as_str()).collect();
            if services.is_empty() && !ids.is_empty() {
                self.run(&format!("rm --force {}", ids.join(" ")));
            }
            if left.is_empty() { Ok(()) } else { Err(format!("{} containers", left.len())) }
        });
    }

    /// Proportional set size in MB of all processes in the daemon's network namespace: the daemon,
    /// its helper programs, containerd and the shims. Containers have namespaces of their own.
    pub(super) fn memory(&self) -> f64 {
        let number = |path: String| fs::metadata(path).ok().map(|file| file.ino());
        let own = number(self.netns.path());
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
        let inside = pids.filter(|pid| number(format!("/proc/{pid}/ns/net")) == own);
        let bytes: u64 = inside.filter_map(|pid| process::proportional(pid).ok()).sum();
        bytes as f64 / 1e6
    }
}

/// Seconds that `work` takes, on a machine that has nothing left to write.
pub(crate) fn timed(work: impl FnOnce()) -> f64 {
    finish(&mut Command::new("sync"));
    thread::sleep(SETTLE);
    let start = Instant::now();
    work();
    start.elapsed().as_secs_f64()
}
