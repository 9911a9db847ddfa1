//! A cluster of this machine.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use mkimage::App;
use node_test::{Netns, Ran, program, until};
use serde_json::Value;
use testbed::{Format, Layers};

use crate::traces::hierarchies;

/// Where the logs of failed tests are kept, a directory each.
const FAILED_LOGS_DIR: &str = "/var/tmp/swarm-netns-test";
/// Rules that answer every packet to the managers' port with a reset.
const RESETS: &str = "add table ip fault; \
    add chain ip fault in { type filter hook input priority -10; }; \
    add chain ip fault out { type filter hook output priority -10; }; \
    add rule ip fault in tcp flags & rst == 0 tcp dport 2377 reject with tcp reset; \
    add rule ip fault out tcp flags & rst == 0 tcp dport 2377 reject with tcp reset";

/// A cluster that is removed when dropped. It need not be there.
#[derive(Debug)]
pub struct Cluster {
    name: String,
}

impl Cluster {
    /// A name that no other test uses; nothing is made.
    #[must_use]
    pub fn named() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        Self { name: format!("t{}-{number}", std::process::id()) }
    }

    /// One manager and so many workers.
    ///
    /// # Panics
    ///
    /// When they do not come up.
    #[must_use]
    pub fn up(workers: u8) -> Self {
        Self::of(1, workers)
    }

    /// So many managers and workers.
    ///
    /// # Panics
    ///
    /// When they do not come up.
    #[must_use]
    pub fn of(managers: u8, workers: u8) -> Self {
        let cluster = Self::named();
        let managers = managers.to_string();
        let workers = workers.to_string();
        let _ = cluster.dev(&["up", "--managers", &managers, "--workers", &workers]).ok();
        cluster
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its directory.
    #[must_use]
    pub fn dir(&self) -> PathBuf {
        Path::new("/var/lib/swarm-dev").join(&self.name)
    }

    /// `swarm dev ARGUMENTS` of this cluster, not started; it has no input.
    #[must_use]
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(program());
        command.args(["dev", "--name", &self.name]).args(arguments);
        command.stdin(Stdio::null()).env_remove("SWARM_SOCKET");
        command
    }

    /// Runs `swarm dev ARGUMENTS` of this cluster to its end.
    ///
    /// # Panics
    ///
    /// When the program is not there.
    #[track_caller]
    pub fn dev(&self, arguments: &[&str]) -> Ran {
        let output = self.command(arguments).output();
        let output = output.unwrap_or_else(|why| panic!("run swarm: {why}"));
        Ran::new(format!("swarm dev {}", arguments.join(" ")), &output)
    }

    /// Runs `swarm ARGUMENTS` in a node.
    ///
    /// # Panics
    ///
    /// When the program is not there.
    #[track_caller]
    pub fn swarm(&self, node: &str, arguments: &[&str]) -> Ran {
        self.dev(&[&["exec", node, "--", "swarm"], arguments].concat())
    }

    /// A node's row of `status --format json`.
    ///
    /// # Panics
    ///
    /// When there is no such node.
    #[track_caller]
    #[must_use]
    pub fn status(&self, node: &str) -> Value {
        let rows = self.dev(&["status", "--format", "json"]).objects();
        let row = rows.into_iter().find(|row| row["Name"] == node);
        row.unwrap_or_else(|| panic!("no node {node}"))
    }

    /// Starts a stopped node that sees `source` at `target`. So nodes can have different files at one path, as
    /// separate hosts do.
    ///
    /// # Panics
    ///
    /// When the node does not start.
    #[track_caller]
    pub fn start_with_bind(&self, node: &str, source: &Path, target: &Path) {
        let start = self.command(&["start", node]);
        let mut command = Command::new("unshare");
        command.args(["--mount", "--propagation=slave", "sh", "-c"]);
        command.arg(r#"mount --bind "$0" "$1" && shift && exec "$@""#).arg(source).arg(target);
        command.arg(start.get_program()).args(start.get_args());
        command.envs(start.get_envs().filter_map(|(key, value)| Some((key, value?))));
        let output = command.output().unwrap_or_else(|why| panic!("{why}"));
        let _ = Ran::new(format!("start {node}"), &output).ok();
    }

    /// The address of a node.
    ///
    /// # Panics
    ///
    /// When there is no such node.
    #[track_caller]
    #[must_use]
    pub fn address(&self, node: &str) -> Ipv4Addr {
        let address = self.status(node)["Address"].as_str().and_then(|it| it.parse().ok());
        address.unwrap_or_else(|| panic!("{node} has no address"))
    }

    /// The network of a node.
    ///
    /// # Panics
    ///
    /// When there is no such node.
    #[must_use]
    pub fn netns(&self, node: &str) -> Netns {
        let netns = Netns::open(&self.dir().join(node).join("netns"));
        netns.unwrap_or_else(|why| panic!("open the network of {node}: {why}"))
    }

    /// Makes the firewall of a node reset all connections to its managers' port, and to that of
    /// others. Connections that exist end with their next packet.
    ///
    /// # Panics
    ///
    /// When `nft` fails.
    pub fn reset_connections(&self, node: &str) {
        self.nft(node, RESETS);
    }

    /// Undoes [`Self::reset_connections`].
    ///
    /// # Panics
    ///
    /// When `nft` fails.
    pub fn accept_connections(&self, node: &str) {
        self.nft(node, "delete table ip fault");
    }

    fn nft(&self, node: &str, commands: &str) {
        let status = self.netns(node).run(|| Command::new("nft").arg(commands).status());
        assert!(status.as_ref().is_ok_and(ExitStatus::success), "nft {commands}: {status:?}");
    }

    /// The network namespaces that a node has for its tasks and for the routing mesh, by name.
    #[must_use]
    pub fn namespaces(&self, node: &str) -> BTreeMap<String, Netns> {
        let files = fs::read_dir(self.dir().join(node).join("run/netns")).into_iter().flatten();
        let named = files.flatten().filter_map(|file| {
            // Its task may end at any time.
            let netns = Netns::open(&file.path()).ok()?;
            Some((file.file_name().into_string().ok()?, netns))
        });
        named.collect()
    }

    /// The manager that leads, as one of them says; `None` when it knows of none.
    ///
    /// # Panics
    ///
    /// When the program is not there.
    #[track_caller]
    #[must_use]
    pub fn leader(&self, via: &str) -> Option<String> {
        let format = "{{.Hostname}} {{.ManagerStatus}}";
        let listed = self.swarm(via, &["node", "ls", "--format", format]);
        let mut names = listed.stdout.lines().filter_map(|line| line.strip_suffix(" Leader"));
        names.next().map(str::to_owned)
    }

    /// Loads the image busybox:test into every node.
    ///
    /// # Panics
    ///
    /// When it is refused.
    #[track_caller]
    pub fn load_image(&self) {
        let _ = self.try_load_image().ok();
    }

    /// Loads an application's image into these nodes.
    ///
    /// # Panics
    ///
    /// When the image cannot be made.
    #[track_caller]
    pub fn load_app(&self, app: App, name: &str, nodes: &[&str]) {
        let archive = tempfile::NamedTempFile::new().unwrap_or_else(|why| panic!("{why}"));
        let image = app.image(name, Layers::Plain);
        let written = image.and_then(|it| it.write(Format::DockerArchive, archive.as_file()));
        written.unwrap_or_else(|why| panic!("make {name}: {why}"));
        let path = archive.path().display().to_string();
        for node in nodes {
            let _ = self.swarm(node, &["image", "load", "--input", &path]).ok();
        }
    }

    /// Loads the image that a node needs to build.
    #[track_caller]
    pub fn load_builder(&self, node: &str) {
        let _ = self.swarm(node, &["image", "load", "-i", &testbed::builder_archive()]).ok();
    }

    /// Loads the image busybox:test into every node that takes it.
    ///
    /// # Panics
    ///
    /// When the image cannot be made.
    #[track_caller]
    #[must_use]
    pub fn try_load_image(&self) -> Ran {
        let archive = tempfile::NamedTempFile::new().unwrap_or_else(|why| panic!("{why}"));
        let bytes = testbed::busybox_archive(Format::DockerArchive, Layers::Plain);
        fs::write(archive.path(), bytes).unwrap_or_else(|why| panic!("write the image: {why}"));
        self.dev(&["image", "load", &archive.path().display().to_string()])
    }

    /// Starts a service of one task that sleeps on m1, from an image loaded into every node, and
    /// waits until it runs. Returns its processes.
    ///
    /// # Panics
    ///
    /// When it does not run.
    #[track_caller]
    #[must_use]
    pub fn sleeper(&self) -> BTreeSet<u32> {
        self.load_image();
        let place = ["--detach", "--name", "sleeper", "--constraint", "node.role==manager"];
        let what = ["busybox:test", "sleep", "1000000"];
        let create = [&["service", "create"], &place[..], &what[..]].concat();
        let _ = self.swarm("m1", &create).ok();
        self.running_task("m1")
    }

    /// Waits until a task runs in a node, and returns its processes.
    ///
    /// # Panics
    ///
    /// When none does in time.
    #[track_caller]
    #[must_use]
    pub fn running_task(&self, node: &str) -> BTreeSet<u32> {
        until("a task runs", || {
            let listed = self.swarm("m1", &["ps", "--format", "{{.CurrentState}}"]);
            let running = listed.stdout.starts_with("Running ");
            let pids = self.tasks(node);
            if running && !pids.is_empty() { Ok(pids) } else { Err(format!("{listed}{pids:?}")) }
        })
    }

    /// Processes of the tasks in a node.
    #[must_use]
    pub fn tasks(&self, node: &str) -> BTreeSet<u32> {
        let below = format!("swarm-dev-{}/{node}/containers", self.name);
        let mut pids = BTreeSet::new();
        for root in hierarchies() {
            collect(&root.join(&below), &mut pids);
        }
        pids
    }

    /// The cgroups of this cluster that are frozen, or about to be.
    #[must_use]
    pub fn frozen_groups(&self) -> Vec<PathBuf> {
        let top = format!("swarm-dev-{}", self.name);
        let mut pending: Vec<_> = hierarchies().iter().map(|root| root.join(&top)).collect();
        let mut frozen = Vec::new();
        while let Some(group) = pending.pop() {
            let below = fs::read_dir(&group).into_iter().flatten().flatten();
            pending.extend(below.map(|it| it.path()).filter(|it| it.is_dir()));
            let read = |file| fs::read_to_string(group.join(file)).unwrap_or_default();
            if read("freezer.state").starts_with('F') || read("cgroup.freeze").starts_with('1') {
                frozen.push(group);
            }
        }
        frozen
    }

    /// The folder with the volumes of a node.
    #[must_use]
    pub fn volume_dir(&self, node: &str) -> PathBuf {
        self.dir().join(node).join("state/volumes")
    }

    /// The field `Cluster` of `volume inspect`. Waits until m1 answers.
    ///
    /// # Panics
    ///
    /// When it does not answer in time.
    #[track_caller]
    #[must_use]
    pub fn volume_status(&self, name: &str) -> Value {
        until(&format!("m1 shows volume {name}"), || {
            let format = "{{json .Cluster}}";
            let ran = self.swarm("m1", &["volume", "inspect", "--format", format, name]);
            let status = serde_json::from_str(&ran.stdout).ok().filter(Value::is_object);
            status.ok_or_else(|| ran.to_string())
        })
    }

    /// Copies the logs of the nodes to a folder that outlives the cluster, and prints its path.
    pub fn keep_logs(&self) {
        let logs_dir = Path::new(FAILED_LOGS_DIR).join(&self.name);
        for node in fs::read_dir(self.dir()).into_iter().flatten().flatten() {
            let to = logs_dir.join(node.file_name());
            let _ = fs::create_dir_all(&to);
            let logs = [("daemon.log", "daemon.log"), ("run/dns/log", "dns.log")];
            for (log, name) in logs.into_iter().chain([("containerd.log", "containerd.log")]) {
                let _ = fs::copy(node.path().join(log), to.join(name));
            }
        }
        #[expect(clippy::print_stderr, reason = "a failed test says where to look")]
        {
            eprintln!("the nodes' logs are kept in {}", logs_dir.display());
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if thread::panicking() {
            self.keep_logs();
            let _ = self.command(&["down"]).status();
        } else {
            let _ = self.dev(&["--quiet", "down"]).ok();
        }
    }
}

fn collect(group: &Path, pids: &mut BTreeSet<u32>) {
    let own = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    pids.extend(own.lines().filter_map(|pid| pid.parse::<u32>().ok()));
    for below in fs::read_dir(group).into_iter().flatten().flatten() {
        if below.file_type().is_ok_and(|kind| kind.is_dir()) {
            collect(&below.path(), pids);
        }
    }
}
