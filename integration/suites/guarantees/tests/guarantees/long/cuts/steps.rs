//! Cuts at each step of both conversions, a standby round and a pool's growth, and a pool without space.
//!
//! A random time rarely hits a step that takes milliseconds, so these tests watch for each one.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use netns_test::{Cluster, Pool};
use node_test::until;
use rustix::process::{Pid, Signal, kill_process};
use testkit::Wait;

use super::cut::{Cut, Fault};
use super::ledger::ENGINES;
use super::operation::Operation;
use super::rig::{Rig, WORKERS};

/// A step may have to wait for the retry of an operation that has failed.
pub(super) const STEP: Wait =
    Wait::at_most(Duration::from_secs(150)).every(Duration::from_millis(1));

impl Rig<'_> {
    /// Hits a worker as soon as a step is reached, and restarts it.
    #[track_caller]
    pub(super) fn cut_when(
        &self,
        step: &str,
        fault: Fault,
        worker: usize,
        is_reached: impl FnMut() -> bool,
    ) {
        let node = WORKERS[worker].0;
        let pid = self.cluster.status(node)["Pid"].as_i64().unwrap();
        let start = Instant::now();
        let reached = STEP.try_until(step, is_reached);
        reached.unwrap_or_else(|why| panic!("{why}\n{:#}", self.status("pg")));
        // The daemon would be some steps further by the time `swarm dev` has started.
        kill_process(Pid::from_raw(pid.try_into().unwrap()).unwrap(), Signal::KILL).unwrap();
        println!("{fault:?} of {node} after {:.0?}: {step}", start.elapsed());
        let cut = Cut { fault, hits_target: false, delay: Duration::ZERO, length: Duration::ZERO };
        cut.strike(self.cluster, node, &self.disks[worker]);
    }

    fn is_converting(&self, phase: &str) -> bool {
        let operation = &self.status("pg")["Operation"];
        operation["Kind"] == "conversion" && operation["Phase"] == phase
    }
}

/// Becomes true when a count rises.
pub(super) fn rises(count: impl Fn() -> usize) -> impl FnMut() -> bool {
    let mut lowest = usize::MAX;
    move || {
        let now = count();
        lowest = lowest.min(now);
        now > lowest
    }
}

fn cut_conversion(fault: Fault) {
    let cluster = Cluster::up(2);
    let mut rig = Rig::new(&cluster);
    let home = rig.home();
    let pool = rig.pool(home);

    rig.start_rounds();
    rig.cut_when("the pool is created", fault, home, || pool.root().exists());
    rig.cut_when("files are copied", fault, home, rises(|| pool.subvolumes().len()));
    rig.cut_when("the tasks stop", fault, home, || rig.is_converting("stopping"));
    rig.cut_when("the last pass runs", fault, home, || rig.is_converting("finishing"));
    rig.cut_when("one copy is published", fault, home, || {
        let mut copies = fs::read_dir(cluster.volume_dir(WORKERS[home].0)).unwrap().flatten();
        copies.any(|it| it.file_name().to_string_lossy().contains(".incoming-"))
    });
    rig.cut_when("one volume is switched", fault, home, || {
        ENGINES.iter().any(|it| pool.contains(it.volume))
    });

    rig.convert();
    rig.round(Operation::Standby, None);
}

#[test]
#[ignore = "needs root"]
fn conversion_survives_a_killed_daemon_at_each_step() {
    cut_conversion(Fault::Daemon);
}

#[test]
#[ignore = "needs root"]
fn conversion_survives_a_power_cut_at_each_step() {
    cut_conversion(Fault::Power);
}

fn cut_way_out(fault: Fault) {
    let cluster = Cluster::up(2);
    let mut rig = Rig::new(&cluster);
    rig.convert();
    rig.remove_old_copies();
    let home = rig.home();
    let pool = rig.pool(home);
    let dir = cluster.volume_dir(WORKERS[home].0);
    let snapshots = until("the history has snapshots", || match pool.history() {
        all if all.is_empty() => Err(String::new()),
        all => Ok(all),
    });
    let required = rig.required();
    let names = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten();
    let has_staged_files = || {
        let mut copies = names(&dir.join(".work")).flat_map(|it| names(&it.path()));
        copies.any(|it| names(&it.path().join("_data")).next().is_some())
    };

    rig.run("volume update --yes --detach --label-rm swarm.volume.history pg");
    rig.cut_when("files are copied", fault, home, has_staged_files);
    rig.cut_when("the tasks stop", fault, home, || rig.is_converting("stopping"));
    rig.cut_when("the last pass runs", fault, home, || rig.is_converting("finishing"));
    rig.cut_when("one copy is published", fault, home, || {
        names(&dir).any(|it| it.file_name().to_string_lossy().contains(".incoming-"))
    });
    rig.cut_when("one volume is switched", fault, home, || {
        ENGINES.iter().any(|it| !pool.contains(it.volume))
    });

    rig.await_status("pg", "the volumes have left the pool", |_| {
        ENGINES.iter().all(|it| !pool.contains(it.volume))
    });
    rig.check(&required);
    assert!(snapshots.iter().all(|(_, files)| files.is_dir()), "{snapshots:?}");
    rig.remove_old_copies();
    rig.round(Operation::Move, None);
}

#[test]
#[ignore = "needs root"]
fn way_out_of_the_pool_survives_a_killed_daemon_at_each_step() {
    cut_way_out(Fault::Daemon);
}

#[test]
#[ignore = "needs root"]
fn way_out_of_the_pool_survives_a_power_cut_at_each_step() {
    cut_way_out(Fault::Power);
}

fn cut_rounds(fault: Fault) {
    let cluster = Cluster::up(2);
    let mut rig = Rig::new(&cluster);
    rig.convert();
    rig.round(Operation::Standby, None);
    let source = rig.home();
    let target = 1 - source;
    let [sender, receiver] = [source, target].map(|it| rig.pool(it));
    let standbys = || ENGINES.iter().map(|it| receiver.standbys(it.volume).len()).sum::<usize>();
    let steps: [(&str, usize, &dyn Fn() -> usize); 5] = [
        ("a snapshot is taken", source, &|| sender.subvolumes().len()),
        ("a snapshot is sent", source, &|| receiver.subvolumes().len()),
        ("a snapshot is received", target, &|| receiver.subvolumes().len()),
        ("one copy is published", target, &standbys),
        ("one former copy is removed", target, &|| usize::MAX - standbys()),
    ];

    for (step, victim, count) in steps {
        let required = rig.required();
        rig.start_rounds();
        rig.cut_when(step, fault, victim, rises(count));
        rig.stop_rounds();
        rig.check(&required);
    }

    rig.round(Operation::Standby, None);
    let sent = sender.sent();
    assert_eq!(sent.iter().filter(|it| !it.is_incremental).count(), ENGINES.len(), "{sent:?}");
    rig.round(Operation::ForcedFailover, None);
}

#[test]
#[ignore = "needs root"]
fn round_survives_a_killed_daemon_at_each_step() {
    cut_rounds(Fault::Daemon);
}

#[test]
#[ignore = "needs root"]
fn round_survives_a_power_cut_at_each_step() {
    cut_rounds(Fault::Power);
}

/// The size of the pool's loop device, in sectors.
pub(super) fn device_size(pool: &Pool) -> u64 {
    let file = pool.file().canonicalize().unwrap();
    let mut devices = fs::read_dir("/sys/block").unwrap().flatten().map(|it| it.path());
    let device = devices.find(|it| {
        fs::read_to_string(it.join("loop/backing_file"))
            .is_ok_and(|it| it.trim() == file.as_os_str())
    });
    fs::read_to_string(device.unwrap().join("size")).unwrap().trim().parse().unwrap()
}

#[test]
#[ignore = "needs root"]
fn growth_survives_a_cut_at_each_step() {
    let cluster = Cluster::up(2);
    let mut rig = Rig::with_disks(&cluster, 32 << 30);
    rig.convert();
    let home = rig.home();
    let pool = rig.pool(home);
    let ballast = cluster.volume_dir(WORKERS[home].0).join("lite/_data/ballast");
    let steps: [(&str, &dyn Fn() -> u64); 3] = [
        ("the file has grown", &|| pool.file_size()),
        ("the device has grown", &|| device_size(&pool)),
        ("the file system has grown", &|| pool.size()),
    ];

    for fault in [Fault::Daemon, Fault::Power] {
        for (step, size) in steps {
            let required = rig.required();
            let before = size();
            let mut allocated_at = Instant::now();
            rig.cut_when(step, fault, home, || {
                if allocated_at.elapsed() > Duration::from_millis(200) {
                    let end = fs::metadata(&ballast).map_or(0, |it| it.len());
                    let range = ["--length=32M", &format!("--offset={end}")];
                    let status = Command::new("fallocate").args(range).arg(&ballast).status();
                    assert!(status.unwrap().success(), "the pool did not grow in time");
                    allocated_at = Instant::now();
                }
                size() > before
            });

            rig.check(&required);
            until("the pool uses its whole file", || match [pool.size(), pool.file_size()] {
                [size, file] if size == file => Ok(()),
                sizes => Err(format!("{sizes:?}")),
            });
        }
    }
}

#[test]
#[ignore = "needs root"]
fn databases_survive_a_full_disk_and_a_full_pool() {
    let cluster = Cluster::up(2);
    let mut rig = Rig::new(&cluster);
    rig.convert();
    rig.round(Operation::Standby, None);
    let home = rig.home();
    let pool = rig.pool(home);

    // The pool's file is preallocated, so commits need no space below it.
    let _ = Command::new("fstrim").arg(pool.root()).output().unwrap();
    let below = rig.disks[home].fill();
    let ballast = cluster.volume_dir(WORKERS[home].0).join("lite/_data/ballast");
    fs::write(&ballast, vec![1; 32 << 20]).unwrap();
    fs::File::open(&ballast).unwrap().sync_all().unwrap();
    rig.check(&rig.required());

    let required = rig.required();
    let inside = pool.fill("lite");
    until("a database runs out of space", || {
        let logs =
            ENGINES.map(|it| rig.swarm(&format!("logs {}", it.service)).to_string()).concat();
        let is_full = logs.contains("No space left") || logs.contains("disk is full");
        is_full.then_some(()).ok_or(logs)
    });
    drop(below);
    rig.check(&required);

    drop(inside);
    rig.round(Operation::Standby, None);
}
