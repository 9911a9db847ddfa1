//! Cuts at each step of the restore and the move of a host folder.
//!
//! Each worker sees a part of its own disk at the same path. So the folder is on another mount than the volumes,
//! and its copies are made beside it.

use std::fs;
use std::path::PathBuf;

use netns_test::{Cluster, Disk, Repository};
use node_test::{Ran, until};
use rustix::process::{Pid, Signal, kill_process};

use super::cut::Fault;
use super::rig::WORKERS;
use super::steps::{STEP, rises};

/// Enough files that a copy of them takes time.
const FILES: usize = 300;

/// What a worker has just done, as its disk shows it.
#[derive(Clone, Copy, Debug)]
enum Step {
    Staged,
    Published,
    Vacated,
    Filled,
    SetAside,
}

impl Step {
    const ALL: [Self; 5] =
        [Self::Staged, Self::Published, Self::Vacated, Self::Filled, Self::SetAside];
}

struct Rig {
    cluster: Cluster,
    disks: [Disk; 2],
    volume: String,
}

impl Rig {
    fn new() -> Self {
        let cluster = Cluster::up(2);
        cluster.load_image();
        let _ = Repository::set_up(&cluster);
        let disks = WORKERS.map(|(node, kind)| Disk::attach(&cluster, node, kind, 2 << 30));
        let mut rig = Self { cluster, disks, volume: String::new() };
        fs::create_dir(rig.cluster.dir().join("srv")).unwrap();
        for (worker, (node, _)) in WORKERS.into_iter().enumerate() {
            fs::create_dir_all(rig.host(worker).join("data")).unwrap();
            let _ = rig.cluster.dev(&["kill", "--all", node]).ok();
            rig.start(worker);
        }
        let file = rig.cluster.dir().join("srv/compose.yaml");
        let service = "{image: 'busybox:test', command: sleep 1000000, network_mode: host, stop_grace_period: 0s, \
                       volumes: [./data:/data], restart: always, \
                       deploy: {placement: {constraints: [node.role==worker]}}}";
        fs::write(&file, format!("{{name: shop, services: {{db: {service}}}}}")).unwrap();
        let _ = rig.swarm(&format!("up -f {}", file.display())).ok();
        rig.volume = until("the folder has a volume", || match rig.swarm("volume ls --quiet") {
            listed if listed.ok().is_empty() => Err(listed.to_string()),
            listed => Ok(listed.ok().to_owned()),
        });
        rig
    }

    /// What the worker has at `srv`.
    fn host(&self, worker: usize) -> PathBuf {
        self.disks[worker].path().join("srv")
    }

    fn start(&self, worker: usize) {
        self.cluster.start_with_bind(
            WORKERS[worker].0,
            &self.host(worker),
            &self.cluster.dir().join("srv"),
        );
    }

    fn swarm(&self, line: &str) -> Ran {
        self.cluster.swarm("m1", &Vec::from_iter(line.split(' ')))
    }

    /// Waits until the task runs and the volume is idle. Returns their worker.
    fn settle(&self) -> usize {
        until("the service runs on its folder", || {
            let status = self.cluster.volume_status(&self.volume);
            let nodes = self.swarm("node ls --format {{.Status}}");
            let is_idle = status["Operation"].is_null() && status["State"] == "ready";
            let runs = self.swarm("exec shop_db.1 true").code == Some(0);
            let busy =
                Vec::from_iter((0..2).filter(|it| !self.cluster.tasks(WORKERS[*it].0).is_empty()));
            match busy[..] {
                [worker] if is_idle && runs && nodes.stdout.lines().all(|it| it == "Ready") => {
                    Ok(worker)
                }
                _ => Err(format!("{status:#}\n{}", self.swarm("ps --no-trunc"))),
            }
        })
    }

    fn write(&self, text: &str) {
        let script =
            format!("for n in $(seq {FILES}); do echo {text} >/data/$n; done; sync /data/* /data");
        let _ = self.cluster.swarm("m1", &["exec", "shop_db.1", "sh", "-c", &script]).ok();
    }

    /// The text that all files of the task have.
    fn read(&self) -> String {
        let read = self.cluster.swarm("m1", &["exec", "shop_db.1", "sh", "-c", "cat /data/*"]);
        let lines = Vec::from_iter(read.ok().lines());
        assert!(lines.len() == FILES && lines.iter().all(|it| *it == lines[0]), "{read}");
        lines[0].to_owned()
    }

    /// Whether the worker has a whole copy with that text outside the folder.
    fn has_old_copy(&self, worker: usize, text: &str) -> bool {
        let is_whole = |copy: PathBuf| {
            (1..=FILES).all(|n| {
                fs::read_to_string(copy.join(n.to_string())).is_ok_and(|it| it.trim() == text)
            })
        };
        entries(self.host(worker).join(".swarm-copies")).any(is_whole)
    }

    /// Runs a command, and hits the worker when it has reached the step.
    fn cut(&self, line: &str, fault: Fault, worker: usize, step: Step) {
        let node = WORKERS[worker].0;
        let pid = self.cluster.status(node)["Pid"].as_i64().unwrap();
        let named = |part: &str| {
            let all = entries(self.cluster.volume_dir(node));
            all.filter(|it| it.to_string_lossy().contains(part)).count()
        };
        let folder = self.host(worker).join("data");
        let inode =
            || fs::metadata(&folder).ok().map(|it| std::os::unix::fs::MetadataExt::ino(&it));
        let old = inode();
        let mut is_reached = rises(|| match step {
            Step::Staged => entries(self.host(worker).join(".swarm-copies")).count(),
            Step::Published => named(".incoming-"),
            Step::Vacated => usize::from(inode() != old),
            Step::Filled => usize::from(inode().is_some() && inode() != old),
            Step::SetAside => usize::from(inode() != old && named(".incoming-") == 0),
        });
        assert!(!is_reached());
        let _ = self.swarm(line).ok();
        let reached = STEP.try_until("the step", is_reached);
        reached.unwrap_or_else(|why| {
            panic!("{step:?}: {why}\n{:#}", self.cluster.volume_status(&self.volume))
        });
        kill_process(Pid::from_raw(pid.try_into().unwrap()).unwrap(), Signal::KILL).unwrap();
        match fault {
            Fault::Power => self.disks[worker].cut_power(&self.cluster, node),
            _ => _ = self.cluster.dev(&["kill", node]).ok(),
        }
        self.start(worker);
    }

    fn has_failed(&self, kind: &str) -> bool {
        let status = self.cluster.volume_status(&self.volume);
        let mut outcomes = status["Outcomes"].as_array().unwrap().iter();
        outcomes.find(|it| it["Kind"] == kind).unwrap()["Error"] != ""
    }
}

fn entries(folder: PathBuf) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|it| it.path())
}

fn cut_each_step(fault: Fault) {
    let rig = Rig::new();
    let volume = &rig.volume;
    let home = rig.settle();
    rig.write("saved");
    let _ = rig.swarm(&format!("volume backup {volume}")).ok();

    for step in Step::ALL {
        let text = format!("restore{step:?}");
        rig.write(&text);

        rig.cut(&format!("volume restore --yes --detach {volume}"), fault, home, step);

        assert_eq!(rig.settle(), home);
        if rig.has_failed("restore") {
            assert_eq!(rig.read(), text);
        } else {
            assert_eq!(rig.read(), "saved", "{step:?}");
            assert!(rig.has_old_copy(home, &text), "{step:?}");
        }
    }
    for step in Step::ALL {
        let source = rig.settle();
        let target = 1 - source;
        let text = format!("move{step:?}");
        rig.write(&text);

        rig.cut(
            &format!("volume move --detach {volume} {}", WORKERS[target].0),
            fault,
            target,
            step,
        );

        let home = rig.settle();
        assert_eq!(home, if rig.has_failed("move") { source } else { target }, "{step:?}");
        assert_eq!(rig.read(), text);
    }
}

#[test]
#[ignore = "needs root"]
fn folder_survives_a_killed_daemon_at_each_step() {
    cut_each_step(Fault::Daemon);
}

#[test]
#[ignore = "needs root"]
fn folder_survives_a_power_cut_at_each_step() {
    cut_each_step(Fault::Power);
}
