//! PostgreSQL, SQLite and MariaDB in one group of volumes, and one round with them.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use netns_test::{Cluster, Database, Disk, FileSystem, POSTGRES_IMAGE, Pool, Repository};
use node_test::{Ran, until};
use serde_json::Value;

use super::cut::Cut;
use super::ledger::{ENGINES, Ledger, MARIADB_IMAGE, Tokens, assert_contains};
use super::operation::Operation;

pub(crate) const WORKERS: [(&str, FileSystem); 2] =
    [("w1", FileSystem::Ext4), ("w2", FileSystem::Xfs)];
/// Holds some copies of the volumes, a pool, and the reserve of 512 MiB.
const DISK_BYTES: u64 = 4 << 30;
/// Transactions of `pgbench` per second.
const RATE: u32 = 30;

/// The result of an operation.
pub(crate) struct Ended {
    pub(crate) duration: Duration,
    pub(crate) error: Option<String>,
}

/// A snapshot or a standby copy that has been opened.
#[derive(Default)]
struct Verified {
    name: String,
    tokens: Tokens,
}

pub(crate) struct Rig<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) disks: [Disk; 2],
    database: Database<'a>,
    repository: Repository,
    /// This array and the next two have the order of [`ENGINES`].
    ledgers: [Ledger; 3],
    backups: [Verified; 3],
    standbys: [Verified; 3],
    opened_copies: usize,
    restores: usize,
}

impl<'a> Rig<'a> {
    pub(crate) fn new(cluster: &'a Cluster) -> Self {
        Self::with_disks(cluster, DISK_BYTES)
    }

    pub(crate) fn with_disks(cluster: &'a Cluster, bytes: u64) -> Self {
        let disks = WORKERS.map(|(node, kind)| Disk::attach(cluster, node, kind, bytes));
        let database = Database::start(cluster, &WORKERS.map(|(node, _)| node), RATE);
        database.fill(1);
        load_mariadb(cluster);
        for (name, image, script) in [
            ("lite", POSTGRES_IMAGE, include_str!("sqlite.sh")),
            (
                "maria",
                MARIADB_IMAGE,
                concat!(include_str!("mariadb-server.sh"), include_str!("mariadb.sh")),
            ),
        ] {
            let mounts =
                format!("--mount source={name},target=/data --mount source=pg,target=/pg,readonly");
            database.create_service(name, image, &mounts, script);
        }
        let rig = Self {
            cluster,
            disks,
            database,
            repository: Repository::set_up(cluster),
            ledgers: [&ENGINES[0], &ENGINES[1], &ENGINES[2]].map(Ledger::new),
            backups: Default::default(),
            standbys: Default::default(),
            opened_copies: 0,
            restores: 0,
        };
        rig.settle();
        for engine in &ENGINES {
            // On a busy machine, the default limit would fail copies without any cut.
            rig.run(&format!(
                "volume update --label-add swarm.volume.max-pause=30s {}",
                engine.volume
            ));
        }
        // The start scripts don't sync the files that they create.
        rig.disks.iter().for_each(Disk::sync);
        rig
    }

    pub(crate) fn pool(&self, worker: usize) -> Pool {
        Pool::of(self.cluster, WORKERS[worker].0)
    }

    /// The history label keeps the volumes in the pool after [`Self::stop_rounds`].
    pub(crate) fn start_rounds(&self) {
        self.run(
            "volume update --detach --label-add swarm.volume.standby=10s --label-add \
             swarm.volume.history=1h pg",
        );
    }

    pub(crate) fn stop_rounds(&self) {
        until("the label is removed", || {
            let ran = self.swarm("volume update --detach --label-rm swarm.volume.standby pg");
            if ran.code == Some(0) { Ok(()) } else { Err(ran.to_string()) }
        });
    }

    /// Moves the plain volumes into the pool, and checks everything.
    pub(crate) fn convert(&mut self) {
        let required = self.required();
        self.start_rounds();
        self.await_status("pg", "the volumes are in the pool", |_| self.is_pooled());
        self.stop_rounds();
        self.check(&required);
    }

    fn is_pooled(&self) -> bool {
        let pool = self.pool(self.home());
        ENGINES.iter().all(|it| pool.contains(it.volume))
    }

    /// The inserts that each later copy must have.
    pub(crate) fn required(&self) -> [Tokens; 3] {
        self.ledgers.each_ref().map(|it| it.required(&self.database))
    }

    /// Checks the databases and their standby copies. A new copy must have the `required` inserts.
    pub(crate) fn check(&mut self, required: &[Tokens; 3]) {
        self.settle();
        for (index, required) in required.iter().enumerate() {
            self.ledgers[index].check(&self.database);
            self.check_standby(index, required, false);
        }
    }

    pub(crate) fn summary(&self) -> String {
        let inserts = ENGINES.iter().map(|it| self.database.acknowledged(it.volume).len());
        format!("{} inserts, {} copies opened", inserts.sum::<usize>(), self.opened_copies)
    }

    /// Runs an operation and checks everything. Without a cut, the operation must succeed.
    pub(crate) fn round(&mut self, operation: Operation, cut: Option<&Cut>) -> Ended {
        // A restore ends the standby copy of one volume, and the label is set only during a round.
        if operation.is_failover() && !ENGINES.iter().all(|it| self.has_standby(it.volume)) {
            self.round(Operation::Standby, None);
        }
        if operation == Operation::Standby && !self.is_pooled() {
            self.convert();
        }
        self.restores += usize::from(operation == Operation::Restore);
        let subject =
            if operation == Operation::Restore { self.restores % ENGINES.len() } else { 0 };
        let required = self.required();
        let source = self.home();

        let ended = self.carry_out(operation, subject, cut);
        assert!(cut.is_some() || ended.error.is_none(), "{operation:?}: {:?}", ended.error);
        self.settle();

        let succeeded = ended.error.is_none();
        let has_moved = succeeded && (operation == Operation::Move || operation.is_failover());
        assert_eq!(self.home() != source, has_moved, "{operation:?}: {:?}", ended.error);
        for (index, ledger) in self.ledgers.iter_mut().enumerate() {
            match operation {
                Operation::Restore if succeeded && index == subject => {
                    ledger.rewind(&self.database, &self.backups[index].tokens);
                }
                Operation::ForcedFailover if succeeded => {
                    ledger.rewind(&self.database, &self.standbys[index].tokens);
                }
                _ => ledger.check(&self.database),
            }
        }
        for (index, required) in required.iter().enumerate() {
            self.check_backup(index, required, succeeded && operation == Operation::Backup);
            self.check_standby(index, required, succeeded && operation == Operation::Standby);
        }
        if operation == Operation::Standby {
            self.await_no_former_standby();
        }
        self.remove_old_copies();
        if operation == Operation::Backup && cut.is_some() {
            // A killed restic leaves a lock in the repository.
            self.round(Operation::Backup, None);
        }
        ended
    }

    fn carry_out(&self, operation: Operation, subject: usize, cut: Option<&Cut>) -> Ended {
        let volume = ENGINES[subject].volume;
        let source = self.home();
        let previous = operation.outcome(&self.status(volume));
        let target = 1 - source;
        if operation == Operation::ForcedFailover {
            let _ = self.cluster.dev(&["partition", WORKERS[source].0]).ok();
            self.await_status(volume, "the source is down", |it| it["State"] == "unavailable");
        }
        self.run(&match operation {
            Operation::Move => format!("volume move --detach pg {}", WORKERS[target].0),
            Operation::Backup => "volume backup --detach pg".to_owned(),
            Operation::Restore => {
                format!(
                    "volume restore --yes --detach --only --snapshot {} {volume}",
                    self.backups[subject].name
                )
            }
            Operation::Standby => {
                "volume update --detach --label-add swarm.volume.standby=10s pg".to_owned()
            }
            Operation::Failover => "volume failover --detach pg".to_owned(),
            Operation::ForcedFailover => "volume failover --detach --force pg".to_owned(),
        });
        if operation == Operation::Standby {
            self.await_status(volume, "the standby round starts", |it| {
                !it["Operation"].is_null() || operation.outcome(it) != previous
            });
        }
        let start = Instant::now();
        if let Some(cut) = cut {
            let victim = if cut.hits_target { target } else { source };
            cut.strike(self.cluster, WORKERS[victim].0, &self.disks[victim]);
        }
        let status =
            self.await_status(volume, "the operation ends", |it| operation.outcome(it) != previous);
        if operation.is_failover() {
            // The switch is one write. The nodes do most of the work after it.
            until("a task runs on the new copy", || {
                let has_failed = operation.outcome(&status)["Error"] != "";
                let runs = !self.cluster.tasks(WORKERS[target].0).is_empty();
                (runs || has_failed).then_some(()).ok_or_else(|| self.swarm("ps").to_string())
            });
        }
        if operation == Operation::ForcedFailover {
            let _ = self.cluster.dev(&["heal"]).ok();
        }
        let duration = start.elapsed();
        if operation == Operation::Standby {
            self.stop_rounds();
        }
        let error = operation.outcome(&status)["Error"].as_str().map(str::to_owned);
        Ended { duration, error: error.filter(|it| !it.is_empty()) }
    }

    /// Waits until the cluster is whole and idle, and all databases write on one node.
    fn settle(&self) {
        until("all nodes are ready", || {
            let ran = self.swarm("node ls --format {{.Status}}{{.ManagerStatus}}");
            let is_fit = |it: &str| ["Ready", "ReadyLeader", "ReadyReachable"].contains(&it);
            if ran.code == Some(0) && ran.stdout.lines().all(is_fit) {
                Ok(())
            } else {
                Err(ran.to_string())
            }
        });
        for engine in &ENGINES {
            let is_idle = |it: &Value| it["Operation"].is_null() && it["State"] == "ready";
            self.await_status(engine.volume, "the volume is ready", is_idle);
        }
        let other = WORKERS[1 - self.home()].0;
        await_none("processes on the other worker", || self.cluster.tasks(other));
        await_none("frozen containers", || self.cluster.frozen_groups());
        self.await_writes();
        await_none("staging folders", || {
            WORKERS
                .iter()
                .flat_map(|(node, _)| entries(&self.cluster.volume_dir(node).join(".work")))
        });
        self.pool(0).await_no_leak();
        self.pool(1).await_no_leak();
    }

    fn await_no_former_standby(&self) {
        await_none("former standby copies", || {
            let copies = |volume| [self.pool(0), self.pool(1)].map(|it| it.standbys(volume));
            ENGINES
                .iter()
                .flat_map(move |it| copies(it.volume))
                .flatten()
                .filter(|it| !self.is_standby(it))
        });
    }

    fn is_standby(&self, name: &str) -> bool {
        name.split_once(".standby-")
            .is_some_and(|(volume, _)| self.status(volume)["Standby"]["Name"] == name)
    }

    fn await_writes(&self) {
        for volume in ENGINES.map(|it| it.volume) {
            let before = self.database.progress(volume);
            until(&format!("the database on {volume} acknowledges an insert"), || {
                let has_written = self.database.progress(volume) > before;
                let events = self.database.events();
                let mut expected =
                    BTreeSet::from(ENGINES.map(|it| format!("empty start on {}", it.volume)));
                assert!(events.lines().all(|it| expected.remove(it)), "{events}");
                has_written.then_some(()).ok_or_else(|| self.swarm("ps --no-trunc").to_string())
            });
        }
    }

    /// Opens the recorded snapshot of a volume, if it is new.
    fn check_backup(&mut self, index: usize, required: &Tokens, must_be_new: bool) {
        let engine = &ENGINES[index];
        let status = self.status(engine.volume);
        let name = status["LastBackup"]["Snapshot"].as_str().unwrap_or_default().to_owned();
        assert_eq!(name != self.backups[index].name, must_be_new, "{status:#}");
        if must_be_new {
            let scratch = tempfile::tempdir_in(self.cluster.dir()).unwrap();
            self.repository.restore(engine.volume, &name, scratch.path());
            let tokens = engine.read_copy(self.cluster, &scratch.path().join("data"));
            assert_contains(&tokens, required, &format!("snapshot {name} of {}", engine.volume));
            self.backups[index] = Verified { name, tokens };
            self.opened_copies += 1;
        }
    }

    /// Opens the recorded standby copy of a volume. A failed round must leave the old copy as it was.
    fn check_standby(&mut self, index: usize, required: &Tokens, must_be_new: bool) {
        let engine = &ENGINES[index];
        let status = self.status(engine.volume);
        let node = &status["Standby"]["Node"];
        let name = &status["Standby"]["Name"];
        let is_new = name.as_str().is_some_and(|name| name != self.standbys[index].name);
        assert!(is_new || !must_be_new, "{status:#}");
        let (Some(node), Some(name)) = (node.as_str(), name.as_str()) else { return };
        let scratch = tempfile::tempdir_in(self.cluster.dir()).unwrap();
        let files = self.cluster.volume_dir(node).join(name).join("_data");
        let copied = Command::new("cp").arg("-aH").arg(files).arg(scratch.path()).status();
        assert!(copied.unwrap().success(), "{node} lacks the standby copy {name}");
        let tokens = engine.read_copy(self.cluster, &scratch.path().join("_data"));
        let required = if is_new { required } else { &self.standbys[index].tokens };
        assert_contains(&tokens, required, name);
        self.standbys[index] = Verified { name: name.to_owned(), tokens };
        self.opened_copies += 1;
    }

    /// Frees the disks. The old copy of a failover keeps its name and stays, so that a move meets it.
    pub(crate) fn remove_old_copies(&self) {
        for (node, _) in WORKERS {
            let names = self.swarm(&format!("volume ls --quiet --node {node}"));
            let is_old = |it: &&str| it.contains('.') && !self.is_standby(it);
            for name in names.ok().lines().filter(is_old) {
                // The container of an ended task may hold the copy for a moment.
                until(&format!("{name} is removed"), || {
                    let ran = self.swarm(&format!("volume rm --force --node {node} {name}"));
                    if ran.code == Some(0) { Ok(()) } else { Err(ran.to_string()) }
                });
            }
        }
    }

    fn has_standby(&self, volume: &str) -> bool {
        !self.status(volume)["Standby"].is_null()
    }

    /// Index of the worker that has the volumes.
    #[track_caller]
    pub(crate) fn home(&self) -> usize {
        let [node, others @ ..] = ENGINES.map(|it| self.status(it.volume)["Node"].clone());
        assert!(others.iter().all(|it| *it == node), "the volumes of one group are on two nodes");
        WORKERS.iter().position(|(name, _)| node == *name).unwrap()
    }

    #[track_caller]
    pub(crate) fn status(&self, volume: &str) -> Value {
        self.cluster.volume_status(volume)
    }

    #[track_caller]
    pub(crate) fn await_status(
        &self,
        volume: &str,
        wanted: &str,
        is_met: impl Fn(&Value) -> bool,
    ) -> Value {
        until(wanted, || match self.status(volume) {
            status if is_met(&status) => Ok(status),
            status => Err(format!("{status:#}")),
        })
    }

    /// Runs a command line on m1. Its words are separated by spaces.
    #[track_caller]
    pub(crate) fn swarm(&self, line: &str) -> Ran {
        self.cluster.swarm("m1", &line.split(' ').collect::<Vec<_>>())
    }

    #[track_caller]
    pub(crate) fn run(&self, line: &str) {
        let _ = self.swarm(line).ok();
    }
}

/// Takes the image of the suite `servers`.
fn load_mariadb(cluster: &Cluster) {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../servers/test");
    let made = Command::new(&script).args(["--install", "mariadb"]).output().unwrap();
    let made = Ran::new(script.display().to_string(), &made);
    let archive = made.ok().lines().last().unwrap();
    for (node, _) in WORKERS {
        let _ = cluster.swarm(node, &["image", "load", "--input", archive]).ok();
    }
}

#[track_caller]
fn await_none<I: IntoIterator<Item: std::fmt::Debug>>(what: &str, look: impl Fn() -> I) {
    until(&format!("no {what}"), || {
        let left = Vec::from_iter(look());
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    });
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}
