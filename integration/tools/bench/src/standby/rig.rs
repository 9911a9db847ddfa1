//! PostgreSQL on w1, whose standby copy goes to w2.

use std::process::Command;
use std::time::Duration;

use mkimage::App;
use netns_test::{Cluster, POSTGRES_IMAGE, Pool};
use serde_json::Value;
use testkit::Wait;

use crate::{Outcome, Result, dev_cluster};

/// An interval in seconds that no measurement reaches.
pub(super) const NEVER: u32 = 86_400;
/// For polls that only read a folder.
pub(super) const WAIT: Wait =
    Wait::at_most(Duration::from_secs(600)).every(Duration::from_millis(20));
/// For polls that run a command.
const SLOW_WAIT: Wait = WAIT.every(Duration::from_millis(250));
/// Megabytes of tables for each unit of `pgbench`'s scale.
pub(crate) const MEGABYTES_PER_SCALE: u32 = 15;
/// Commits are durable. Frequent checkpoints age the files, and no vacuum adds to a measured change.
pub(crate) const SERVER_OPTIONS: &str = "-c shared_buffers=128MB -c max_wal_size=512MB -c autovacuum=off \
                                         -c wal_level=minimal -c max_wal_senders=0";

pub(super) struct Rig {
    pub(super) cluster: Cluster,
    pub(super) sender: Pool,
    pub(super) receiver: Pool,
}

impl Rig {
    /// Starts a database of at least that size in a plain directory.
    pub(super) fn new(megabytes: u32) -> Result<Self> {
        let cluster = Cluster::up(2);
        cluster.load_app(App::Postgres, POSTGRES_IMAGE, &["w1", "w2"]);
        let rig =
            Self { sender: Pool::of(&cluster, "w1"), receiver: Pool::of(&cluster, "w2"), cluster };
        rig.swarm("node update --availability pause w2")?;
        rig.swarm(&format!(
            "service create --detach --name db --constraint node.role==worker --stop-grace-period 2m \
             --mount source=pg,target=/data,volume-label=swarm.volume.rate-limit=2g \
             {POSTGRES_IMAGE} {SERVER_OPTIONS}"
        ))?;
        rig.await_database()?;
        rig.swarm("node update --availability active w2")?;
        let scale = megabytes.div_ceil(MEGABYTES_PER_SCALE);
        rig.exec(&format!("pgbench --initialize --quiet --scale {scale}"))?;
        rig.warm_up()?;
        Ok(rig)
    }

    pub(super) fn swarm(&self, line: &str) -> Outcome {
        dev_cluster::swarm(&self.cluster, "m1", line).map(drop)
    }

    /// Runs a shell script in the database's task.
    pub(super) fn exec(&self, script: &str) -> Result<String> {
        let ran = self.cluster.swarm("m1", &["exec", "db.1", "sh", "-c", script]);
        if ran.code == Some(0) { Ok(ran.stdout) } else { Err(ran.to_string().into()) }
    }

    pub(super) fn select(&self, number: &str) -> Result<f64> {
        Ok(self.exec(&format!("psql -Atc \"SELECT {number}\""))?.trim().parse()?)
    }

    /// Returns the transactions per second.
    pub(super) fn pgbench(&self, options: &str) -> Result<f64> {
        let report = self.exec(&format!("pgbench --no-vacuum {options}"))?;
        let rate = report.lines().find_map(|it| it.strip_prefix("tps = ")?.split(' ').next());
        Ok(rate.ok_or_else(|| format!("pgbench reports no rate: {report}"))?.parse()?)
    }

    pub(super) fn checkpoint(&self) -> Outcome {
        self.exec("psql -c CHECKPOINT").map(drop)
    }

    pub(super) fn await_database(&self) -> Outcome {
        SLOW_WAIT.poll(|| self.select("1")).map(drop)
    }

    /// Reads the tables into the page cache.
    pub(super) fn warm_up(&self) -> Outcome {
        self.await_database()?;
        self.exec("cat /data/pg/base/[0-9]*/* >/dev/null").map(drop)
    }

    pub(super) fn await_status(&self, wanted: &str, is_met: impl Fn(&Value) -> bool) -> Outcome {
        SLOW_WAIT
            .try_until(wanted, || testkit::wanted(self.cluster.volume_status("pg"), &is_met))?;
        Ok(())
    }

    /// The moment that the standby copy shows.
    pub(super) fn taken_at(&self) -> String {
        self.cluster.volume_status("pg")["Standby"]["TakenAt"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    }

    pub(super) fn sent_bytes(&self) -> f64 {
        self.sender.sent().iter().map(|it| it.bytes as f64).sum()
    }

    pub(super) fn set_interval(&self, seconds: u32) -> Outcome {
        self.swarm(&format!(
            "volume update --detach --label-add swarm.volume.standby={seconds}s pg"
        ))
    }

    pub(super) fn stop_rounds(&self) -> Outcome {
        self.set_interval(NEVER)?;
        self.await_status("no round runs", |it| {
            it["Operation"].is_null() && it["StandbyRound"].is_null()
        })
    }

    /// Runs one round, and waits until btrfs has freed the snapshots that it replaces.
    pub(super) fn round(&self) -> Outcome {
        let snapshots = self.sender.subvolumes();
        let former = self.receiver.standbys("pg");
        self.set_interval(1)?;
        WAIT.try_until("a round starts", || !self.sender.subvolumes().is_subset(&snapshots))?;
        self.set_interval(NEVER)?;
        WAIT.try_until("the round ends", || self.receiver.standbys("pg").is_disjoint(&former))?;
        for pool in [&self.sender, &self.receiver] {
            pool.await_no_leak();
            for subject in ["filesystem", "subvolume"] {
                let mut sync = Command::new("timeout");
                let ran = sync.args(["600", "btrfs", subject, "sync"]).arg(pool.root()).output()?;
                if !ran.status.success() {
                    return Err(format!("{sync:?}: {ran:?}").into());
                }
            }
        }
        Ok(())
    }
}
