//! A cluster of `swarm dev` whose nodes each have their own `/srv`, and a deployer's laptop.
//!
//! The judge has a private mount namespace. Each process of a host starts in a copy of it, with the
//! host's folder on `/srv`. All other mounts propagate between the copies.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Seek};
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{self, Output, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs};

use netns_test::{Cluster, Disk, Repository};
use nix::sched::{CloneFlags, unshare};
use node_test::{Hardship, Ran, program};

use crate::alerts::Webhook;
use crate::images;
use crate::isolation::BAIT;
use crate::project::{Project, exports, folder_of};
use crate::registry::Registry;
use crate::script::{Command, Script, Shape};
use crate::service::Service;
use crate::space::MIB;
use crate::witnesses::{Witness, Witnesses};

/// The time after which any command is interrupted.
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
/// The exit codes of `timeout` after SIGINT and after SIGKILL.
const TIMED_OUT: [i32; 2] = [124, 137];
/// Replicas move for 15 minutes after a return. The rest is for the reconnection and the judged command.
const MOVE_WINDOW: Duration = Duration::from_secs(1000);
const LAPTOP: &str = "laptop";

/// Copies of other tests' mounts would keep their loop devices and namespaces busy.
const ISOLATE: &str = "mount --make-rprivate / && \
    { findmnt -rno TARGET | grep -E '^(/var/lib/swarm-dev/|/var/tmp/sn|/tmp/(tb|.tmp))' | \
        tac | xargs -r umount --lazy 2>/dev/null; mount --make-rshared /; } && \
    mount -t tmpfs --make-private none /srv";

pub(crate) struct Hosts {
    pub(crate) witnesses: Witnesses,
    pub(crate) webhook: Webhook,
    /// `None` if the script has no image in a registry.
    pub(crate) registry: Option<Registry>,
    pub(crate) cluster: Cluster,
    pub(crate) shape: Shape,
    pub(crate) addresses: BTreeMap<String, IpAddr>,
    /// By node; empty unless the script asks for small disks.
    pub(crate) disks: BTreeMap<String, Disk>,
    /// The nodes with a fault that `heal` has not ended yet.
    pub(crate) faulty: BTreeSet<String>,
    /// The faults that daemons must survive, each with its node and the daemon's process id.
    pub(crate) hardships: Vec<(String, u32, Hardship)>,
    /// The addresses of the nodes whose faults have ended. Replicas may move to them.
    pub(crate) returned: BTreeMap<IpAddr, Instant>,
    pub(crate) images: Vec<String>,
    /// Commands are interrupted at this time.
    deadline: Option<Instant>,
    dir: tempfile::TempDir,
}

/// The address of this machine in the network of a cluster.
pub(crate) fn gateway(cluster: &Cluster) -> IpAddr {
    let [a, b, c, _] = cluster.address("m1").octets();
    Ipv4Addr::new(a, b, c, 1).into()
}

impl Hosts {
    /// Starts the cluster of a script, with the images and users that it needs. Moves the calling
    /// thread into a new mount namespace.
    pub(crate) fn start(script: &Script, deadline: Option<Instant>) -> Self {
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        assert!(process::Command::new("sh").args(["-c", ISOLATE]).status().unwrap().success());
        let shape = script.shape;
        let cluster = Cluster::named();
        let dir = tempfile::tempdir().unwrap();
        write_programs(&dir, shape.mtu);
        let size =
            [format!("--managers={}", shape.managers), format!("--workers={}", shape.workers)];
        let up = cluster.command(&["up", &size[0], &size[1]]).env("PATH", path(&dir)).output();
        let _ = Ran::new("swarm dev up".into(), &up.unwrap()).ok();
        let address = |node: String| (node.clone(), cluster.address(&node).into());
        let addresses = shape.nodes().into_iter().map(address).collect();
        let witnesses = Witnesses::listen(gateway(&cluster));
        let webhook = Webhook::listen(gateway(&cluster));
        let pulls = script.steps.iter().any(|it| it.line.contains(" registry="));
        let registry = pulls.then(|| Registry::start(dir.path(), witnesses.address));
        let (disks, faulty, returned, images) = Default::default();
        let mut hosts = Self {
            witnesses,
            webhook,
            registry,
            cluster,
            shape,
            addresses,
            disks,
            faulty,
            hardships: Vec::new(),
            returned,
            images,
            deadline,
            dir,
        };
        for node in shape.nodes() {
            // `up` has started the node without its `/srv`.
            let _ = hosts.dev(&format!("kill {node}")).ok();
            let _ = hosts.dev(&format!("kill --containerd {node}")).ok();
            if let Some(mib) = shape.disk {
                let disk = Disk::for_stopped_host(&hosts.cluster, &node, mib * MIB);
                hosts.disks.insert(node.clone(), disk);
            }
            let _ = hosts.boot(&node).ok();
        }
        for name in script.images() {
            let archive = hosts.file(&name.replace(':', "-"));
            images::write(name, hosts.witnesses.address, archive.as_ref());
            let _ = hosts.dev(&format!("image load {archive}")).ok();
            hosts.images.push(archive);
        }
        if script.steps.iter().any(|it| it.line.contains(BAIT)) {
            images::write(BAIT, hosts.witnesses.address, hosts.file("bait").as_ref());
        }
        node_test::until("all nodes are ready", || hosts.check_nodes());
        if script.steps.iter().any(|it| it.line.contains(" build=")) {
            for manager in shape.nodes().iter().filter(|it| it.starts_with('m')) {
                hosts.cluster.load_builder(manager);
            }
        }
        if script.steps.iter().any(|it| it.line.starts_with("drill") || it.line.contains("backup"))
        {
            let _ = Repository::set_up(&hosts.cluster);
        }
        hosts.add_deployers(script);
        let url_file = hosts.file("webhook");
        fs::write(&url_file, format!("http://{}/", hosts.webhook.address)).unwrap();
        let _ = hosts.admin(&format!("alert create judge --type json --url-file {url_file}")).ok();
        hosts
    }

    /// A deployer has the name of her stack, and a context for each manager that she calls.
    fn add_deployers(&self, script: &Script) {
        let commands = script.steps.iter().filter_map(|it| it.stack().zip(it.command()));
        let users = commands.filter(|it| it.1.is_deployer).map(|(stack, it)| (stack, &it.manager));
        for (stack, manager) in users.collect::<BTreeSet<_>>() {
            let user = format!("{stack}-{manager}");
            let address = self.addresses[manager];
            let own = script.steps.iter().filter(|it| it.stack() == Some(stack));
            let builds = own.clone().any(|it| it.line.contains(" build="));
            let ports = own.flat_map(|it| it.line.split(' ')).filter(|it| it.starts_with("port="));
            let grants = ports.chain(builds.then_some("build"));
            let grants: String = grants.flat_map(|it| [" --", it]).collect();
            let token = self
                .admin(&format!("user create -q {user} --role deployer --stack {stack}{grants}"));
            let create =
                format!("swarm context create {user} --token {} {address}:2377", token.ok());
            let _ = self.shell(LAPTOP, "", &create).ok();
        }
    }

    /// The path of a temporary file that all hosts see.
    pub(crate) fn file(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Writes the files of a project to `/srv/STACK` of the managers and the laptop, and publishes its images.
    pub(crate) fn check_out(&self, project: &Project) {
        self.registry.iter().for_each(|it| it.supply(project));
        let managers = self.addresses.keys().map(String::as_str).filter(|it| it.starts_with('m'));
        for host in managers.chain([LAPTOP]) {
            for (name, content) in project.files() {
                let path = PathBuf::from(self.file(host)).join(project.folder()).join(name);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, content).unwrap();
            }
        }
    }

    /// Runs a command in the folder of a stack. An interrupted command has no exit code.
    pub(crate) fn run(&self, stack: &str, command: &Command) -> Ran {
        let mut variables = exports(stack);
        let stack = folder_of(stack);
        if let Some(registry) = &self.registry {
            variables +=
                &format!("\nexport DOCKER_CONFIG={}", registry.login_folder(stack).display());
        }
        let manager = &command.manager;
        let words = command.words.join(" ");
        let limit = command.interrupt.unwrap_or(COMMAND_TIMEOUT);
        let left = self.deadline.map_or(limit, |it| it - Instant::now() + Duration::from_secs(1));
        let seconds = limit.min(left).as_secs_f32();
        let limited = format!("timeout --foreground -s INT -k 5 {seconds} {words}");
        let sockets = self.cluster.dir().join(manager).join("run").display().to_string();
        let (host, login) = match (command.is_deployer, command.has("docker")) {
            (true, true) => (
                LAPTOP,
                format!(
                    "eval $(swarm context export --docker {stack}-{manager} 2>&- | tr '\\n' ';') "
                ),
            ),
            (true, false) => (LAPTOP, format!("export SWARM_CONTEXT={stack}-{manager}")),
            (false, _) => (
                &**manager,
                format!(
                    "export SWARM_SOCKET={sockets}/swarm.sock DOCKER_HOST=unix://{sockets}/docker.sock"
                ),
            ),
        };
        let mut ran = self.shell(host, stack, &format!("{variables}\n{login}\n{limited}"));
        ran.code = ran.code.filter(|it| !TIMED_OUT.contains(it));
        ran
    }

    /// Runs `swarm LINE` on a manager, if possible on one without a fault.
    pub(crate) fn admin(&self, line: &str) -> Ran {
        let manager =
            self.addresses.keys().find(|it| it.starts_with('m') && !self.faulty.contains(*it));
        let seconds = COMMAND_TIMEOUT.as_secs();
        let manager = manager.map_or("m1", String::as_str);
        let program = self.file("bin/swarm");
        self.dev(&format!("exec {manager} -- timeout {seconds} {program} {line}"))
    }

    pub(crate) fn dev(&self, line: &str) -> Ran {
        self.cluster.dev(&line.split(' ').collect::<Vec<_>>())
    }

    /// Starts the parts of a node that do not run.
    pub(crate) fn boot(&self, node: &str) -> Ran {
        self.shell(node, "", &format!("swarm dev --name {} start {node}", self.cluster.name()))
    }

    /// Fails with the list of nodes unless all are ready.
    pub(crate) fn check_nodes(&self) -> Result<(), String> {
        let ran = self.admin("node ls --format {{.Status}}{{.ManagerStatus}}");
        let is_ready = |it: &&str| ["Ready", "ReadyLeader", "ReadyReachable"].contains(it);
        let ready = ran.stdout.lines().filter(is_ready).count();
        if ready == self.addresses.len() { Ok(()) } else { Err(ran.to_string()) }
    }

    /// All witnesses that a stack has had on these hosts, oldest first. Those of a drill are missing.
    pub(crate) fn history(&self, stack: &str) -> Vec<Witness> {
        self.witnesses.select(|it| it.release.stack == stack && self.runs(it))
    }

    pub(crate) fn runs(&self, witness: &Witness) -> bool {
        self.addresses.values().any(|it| *it == witness.host)
    }

    /// The hosts to which replicas may still move, because their faults have ended recently.
    pub(crate) fn recently_returned(&self) -> Vec<IpAddr> {
        let recent = self.returned.iter().filter(|(_, at)| at.elapsed() < MOVE_WINDOW);
        recent.map(|(host, _)| *host).collect()
    }

    /// The services of a stack, as `service inspect` shows them.
    pub(crate) fn services(&self, stack: &str) -> Result<Vec<Service>, Ran> {
        let listed = self.admin("service ls --format {{.Name}}");
        let names: Vec<_> =
            listed.stdout.lines().filter(|it| it.starts_with(&format!("{stack}_"))).collect();
        if names.is_empty() {
            return if listed.code == Some(0) { Ok(Vec::new()) } else { Err(listed) };
        }
        let ran = self.admin(&format!("service inspect {}", names.join(" ")));
        let objects: Vec<_> = serde_json::from_str(&ran.stdout).map_err(|_| ran)?;
        Ok(objects.into_iter().map(Service).collect())
    }

    /// The volumes of which each node has its own copy.
    pub(crate) fn per_node_volumes(&self) -> Vec<String> {
        let listed = self.admin("volume ls --format {{.Scope}}:{{.Name}}").stdout;
        listed.lines().filter_map(|it| it.strip_prefix("per-node:")).map(String::from).collect()
    }

    /// Whether the node of a volume has its log outside the pool.
    pub(crate) fn is_split(&self, volume: &str) -> bool {
        let node = self.admin(&format!("volume inspect --format {{{{.Cluster.Node}}}} {volume}"));
        let folder = self.cluster.volume_dir(node.stdout.trim()).join(volume);
        let mut entries = fs::read_dir(folder).into_iter().flatten().flatten();
        entries.any(|it| it.file_name().to_string_lossy().starts_with("log."))
    }

    /// The witnesses of a stack that serve on nodes without a fault.
    pub(crate) fn serving(&self, stack: &str) -> Vec<Witness> {
        let is_faulty = |host| self.faulty.iter().any(|it| self.addresses[it] == host);
        self.history(stack)
            .into_iter()
            .filter(|it| it.is_serving() && !is_faulty(it.host))
            .collect()
    }

    /// Runs a shell script in `/srv/FOLDER` of a host. Both of its outputs become `stdout`.
    fn shell(&self, host: &str, folder: &str, script: &str) -> Ran {
        let own = self.file(host);
        let enter = format!(
            "mkdir -p {own}/{folder}; mount --bind --make-private {own} /srv; cd /srv/{folder}"
        );
        let mut log = tempfile::tempfile().unwrap();
        let status = process::Command::new("unshare")
            .args([
                "--mount",
                "--propagation=unchanged",
                "sh",
                "-ec",
                &format!("{enter}\n{script}"),
            ])
            .env_clear()
            .envs([("PATH", path(&self.dir)), ("HOME", own)])
            // After a failed login, `docker` must not call the engine of this machine.
            .env("DOCKER_HOST", "unix:///nonexistent")
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log.try_clone().unwrap())
            .status();
        let mut output = Output { status: status.unwrap(), stdout: Vec::new(), stderr: Vec::new() };
        log.rewind().and_then(|()| log.read_to_end(&mut output.stdout)).unwrap();
        Ran::new(script.lines().last().unwrap().into(), &output)
    }
}

fn path(dir: &tempfile::TempDir) -> String {
    format!("{}/bin:{}", dir.path().display(), env::var("PATH").unwrap())
}

/// `swarm dev` runs `containerd` from PATH in a node's network, before the daemon. A wrapper there
/// sets the MTU at each boot, so the judge also runs older programs unchanged.
fn write_programs(dir: &tempfile::TempDir, mtu: u16) {
    let bin = dir.path().join("bin");
    fs::create_dir(&bin).unwrap();
    symlink(program(), bin.join("swarm")).unwrap();
    let wrapper = format!(
        "#!/bin/sh -e\n[ \"$1\" != --root ] || ip link set eth0 mtu {mtu}\n\
         PATH=${{PATH#*:}}\nexec containerd \"$@\"\n"
    );
    fs::write(bin.join("containerd"), wrapper).unwrap();
    fs::set_permissions(bin.join("containerd"), fs::Permissions::from_mode(0o755)).unwrap();
}
