//! Automatic failover on three managers. Each writer also logs its rows in a folder that all nodes share.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use mkimage::{Config, Format, Layers};
use netns_test::Cluster;
use node_test::{Ran, until};
use rustix::process::{Pid, Signal, kill_process};

const MANAGERS: [&str; 3] = ["m1", "m2", "m3"];
/// Ignores its stop signal.
const WRITER: &str =
    "while :; do for it in extra data shared; do echo $TASK >>/$it/log; done; sleep 0.2; done";
const LABELS: [&str; 3] =
    ["swarm.volume.standby=10s", "swarm.volume.auto-failover=5m", "swarm.volume.max-pause=20s"];

struct Rig {
    cluster: Cluster,
    shared: tempfile::TempDir,
}

impl Rig {
    /// The volume `pg` gets its labels while the task runs. The image's `VOLUME` gets an automatic volume,
    /// which has no labels.
    fn new() -> Self {
        // Under Compose's rules, only a system folder doesn't tie the service to its node.
        let shared = tempfile::tempdir_in("/dev/shm").unwrap();
        let rig = Self { cluster: Cluster::of(3, 0), shared };
        let config = Config { volumes: vec!["/extra".to_owned()], ..Config::default() };
        let archive = tempfile::NamedTempFile::new().unwrap();
        let image = testbed::busybox("db:1", &config, Layers::Plain);
        image.write(Format::DockerArchive, archive.as_file()).unwrap();
        rig.dev(&format!("image load {}", archive.path().display()));
        let line = format!(
            "service create --name db --network host --stop-grace-period 1s --label swarm.volumes=compose \
             --env TASK={{{{.Node.Hostname}}}}.{{{{.Task.ID}}}} --mount source=pg,target=/data \
             --mount type=bind,source={},target=/shared db:1 sh -c",
            rig.shared.path().display()
        );
        let _ = rig.cluster.swarm("m1", &Vec::from_iter(line.split(' ').chain([WRITER]))).ok();
        let labeled = rig
            .swarm("m1", &format!("volume update --label-add {} pg", LABELS.join(" --label-add ")));
        assert!(labeled.stderr.contains("have no quorum"), "{labeled}");
        until("a task writes to the converted volume", || match rig.writers() {
            writers if writers.len() == 2 => Ok(()),
            writers => Err(format!("{writers:?}")),
        });
        rig
    }

    fn swarm(&self, node: &str, line: &str) -> Ran {
        self.cluster.swarm(node, &Vec::from_iter(line.split(' ')))
    }

    fn dev(&self, line: &str) {
        let _ = self.cluster.dev(&Vec::from_iter(line.split(' '))).ok();
    }

    /// The output of `doctor` in one line.
    fn doctor(&self, node: &str) -> String {
        Vec::from_iter(self.swarm(node, "doctor").stdout.split_whitespace()).join(" ")
    }

    /// `NODE.TASK` of each writer, in the order of their turns.
    fn writers(&self) -> Vec<String> {
        let log = fs::read_to_string(self.shared.path().join("log")).unwrap_or_default();
        let mut writers = Vec::from_iter(log.lines().map(str::to_owned));
        writers.dedup();
        writers
    }

    fn assert_no_overlap(&self) {
        let writers = self.writers();
        assert_eq!(BTreeSet::from_iter(&writers).len(), writers.len(), "{writers:?}");
    }

    /// Waits until the cluster can lose a node, and returns the node of the volume.
    fn protected(&self) -> &'static str {
        until("the volume can fail over", || {
            let nodes = self.swarm("m1", "node ls").stdout;
            let is_whole =
                (nodes.matches("Ready").count(), nodes.matches("Reachable").count()) == (3, 2);
            let status = self.cluster.volume_status("pg");
            let doctor = self.doctor("m1");
            let home = MANAGERS.into_iter().find(|it| status["Node"] == *it);
            let has_standby = status["Standby"]["Name"].as_str().is_some_and(|it| !it.is_empty());
            home.filter(|_| is_whole && has_standby && !doctor.contains("may not fail over"))
                .ok_or(nodes + &doctor)
        })
    }

    /// Waits until another node writes, on copies of both volumes with the rows of the first writer.
    fn fails_over(&self, old: &str) {
        let lost_at = Instant::now();
        let known = self.writers().len();
        let other = MANAGERS.into_iter().find(|it| *it != old).unwrap();
        let writer = until(&format!("the volume leaves {old}"), || {
            let new = self.writers().into_iter().skip(known).find(|it| !it.starts_with(old));
            let is_late = lost_at.elapsed() > Duration::from_secs(100);
            new.ok_or_else(|| if is_late { self.doctor(other) } else { String::new() })
        });
        println!("{writer} writes {:.0?} after the loss of {old}", lost_at.elapsed());
        for volume in ["pg", "db.1.extra"] {
            let path = self.cluster.volume_dir(&writer[..2]).join(volume).join("_data/log");
            let log = fs::read_to_string(path).expect(volume);
            assert!(log.starts_with(&self.writers()[0]), "{volume}: {log}");
        }
    }

    fn daemon(&self, node: &str) -> Pid {
        Pid::from_raw(self.cluster.status(node)["Pid"].as_i64().unwrap().try_into().unwrap())
            .unwrap()
    }

    /// The cgroup of a task or of the watchdog, in the hierarchy that freezes.
    fn cgroup(&self, node: &str, name: &str) -> PathBuf {
        let legacy = Path::new("/sys/fs/cgroup/freezer");
        let root = if legacy.exists() { legacy } else { Path::new("/sys/fs/cgroup") };
        root.join(format!("swarm-dev-{}/{node}/containers/{name}", self.cluster.name()))
    }

    fn task_cgroup(&self) -> PathBuf {
        let writer = self.writers().pop().unwrap();
        self.cgroup(&writer[..2], &writer[3..])
    }
}

fn processes(cgroup: &Path) -> Vec<Pid> {
    let listed = fs::read_to_string(cgroup.join("cgroup.procs")).unwrap_or_default();
    listed.lines().map(|it| Pid::from_raw(it.parse().unwrap()).unwrap()).collect()
}

fn until_empty(cgroup: &Path) {
    until(&format!("{cgroup:?} is empty"), || match processes(cgroup) {
        left if left.is_empty() => Ok(()),
        left => Err(format!("{left:?}")),
    });
}

#[test]
#[ignore = "needs root"]
fn lease_holds_while_the_daemon_is_dead_or_hangs() {
    let rig = Rig::new();
    let home = rig.protected();
    let task = rig.task_cgroup();
    let watchdog = rig.cgroup(home, "lease-watchdog");
    let first = processes(&watchdog)[0];
    kill_process(first, Signal::KILL).unwrap();
    until("the watchdog is replaced", || {
        processes(&watchdog).into_iter().find(|it| *it != first).ok_or_else(String::new)
    });

    rig.dev(&format!("kill {home}"));
    rig.dev(&format!("kill --containerd {home}"));
    fs::write(task.join("freezer.state"), "FROZEN")
        .or_else(|_| fs::write(task.join("cgroup.freeze"), "1"))
        .unwrap();
    rig.fails_over(home);
    assert_eq!(processes(&task), []);
    rig.dev(&format!("start {home}"));
    until_empty(&watchdog);

    let home = rig.protected();
    let task = rig.task_cgroup();
    let daemon = rig.daemon(home);
    kill_process(daemon, Signal::STOP).unwrap();
    rig.fails_over(home);
    assert_eq!(processes(&task), []);
    kill_process(daemon, Signal::CONT).unwrap();

    rig.protected();
    rig.assert_no_overlap();
    let doctor = rig.doctor("m1");
    for volume in ["pg", "db.1.extra"] {
        let left = format!("are only in the old copy {volume}");
        assert_eq!(doctor.matches(&left).count(), 2, "{doctor}");
    }
}

/// `SWARM_FAILOVER_ROUNDS` sets the number of rounds.
#[test]
#[ignore = "needs root"]
fn volume_fails_over_after_each_loss_of_its_host() {
    let rounds = std::env::var("SWARM_FAILOVER_ROUNDS").map_or(3, |it| it.parse().unwrap());
    let rig = Rig::new();
    for round in 0..rounds {
        let home = rig.protected();
        let (fault, repair) =
            [("kill --all", "start"), ("partition", "heal"), ("kill --pause", "start")][round % 3];
        if round % 2 == 1 {
            let _ = rig.swarm("m1", "service update --detach --force db").ok();
        }

        rig.dev(&format!("{fault} {home}"));

        rig.fails_over(home);
        // A host that was frozen as a whole writes again for a moment when it resumes.
        if round < 3 {
            rig.assert_no_overlap();
        }
        rig.dev(&if repair == "heal" { repair.to_owned() } else { format!("{repair} {home}") });
        until_empty(&rig.cgroup(home, "lease-watchdog"));
    }
}

#[test]
#[ignore = "needs root"]
fn task_outlives_a_restart_of_its_daemon_and_returns_with_the_quorum() {
    let rig = Rig::new();
    let home = rig.protected();
    let task = rig.task_cgroup();
    let known = rig.writers().len();
    rig.dev(&format!("kill {home}"));
    rig.dev(&format!("start {home}"));
    rig.protected();
    assert!(!processes(&task).is_empty());
    let others = Vec::from_iter(MANAGERS.into_iter().filter(|it| *it != home)).join(",");

    rig.dev(&format!("kill {others}"));
    until_empty(&task);
    // The node of the volume is the last to return, and later than its lease.
    rig.dev(&format!("kill --all {home}"));
    rig.dev(&format!("start {others}"));
    let returned_at = Instant::now();
    until("a minute has passed without a writer", || {
        assert_eq!(rig.writers().len(), known);
        (returned_at.elapsed() > Duration::from_secs(60)).then_some(()).ok_or_else(String::new)
    });
    rig.dev(&format!("start {home}"));

    let writer =
        until("the task returns", || rig.writers().get(known).cloned().ok_or_else(String::new));
    assert!(writer.starts_with(home), "{writer}");
}
