//! Moves and backups of plain volumes between the workers of one cluster.
//!
//! [`files`] compares times with those of plain `rsync` and `restic`, on a volume that nothing writes.
//! [`pauses`] measures how long PostgreSQL under `pgbench` stands still.

mod files;
mod pauses;

use std::error::Error;
use std::time::Instant;

use netns_test::{Cluster, Repository};
use node_test::until;
use serde_json::Value;

use crate::cluster::HostLoad;
use crate::figure::note;
use crate::{Effort, Outcome};

type Measured<T> = Result<T, Box<dyn Error>>;

pub(crate) fn run(effort: Effort) -> Outcome {
    let host = HostLoad::look()?;
    let rig = Rig { cluster: Cluster::up(2) };
    let _ = Repository::set_up(&rig.cluster);
    files::run(&rig, effort)?;
    pauses::run(&rig, effort)?;
    note(format_args!("volumes: load {}", std::fs::read_to_string("/proc/loadavg")?.trim()));
    host.report()
}

struct Rig {
    cluster: Cluster,
}

impl Rig {
    /// Runs a command line on the manager, and returns its seconds. Spaces separate its words.
    #[track_caller]
    fn run(&self, line: &str) -> f64 {
        let start = Instant::now();
        let _ = self.cluster.swarm("m1", &line.split(' ').collect::<Vec<_>>()).ok();
        start.elapsed().as_secs_f64()
    }

    fn home(&self, volume: &str) -> String {
        self.cluster.volume_status(volume)["Node"].as_str().unwrap_or_default().to_owned()
    }

    /// The one of w1 and w2 that does not have the volume.
    fn other_worker(&self, volume: &str) -> &'static str {
        if self.home(volume) == "w1" { "w2" } else { "w1" }
    }

    /// The last outcome of that kind of operation; null without one.
    fn outcome(&self, volume: &str, kind: &str) -> Value {
        let status = self.cluster.volume_status(volume);
        let mut outcomes = status["Outcomes"].as_array().into_iter().flatten();
        outcomes.find(|it| it["Kind"] == kind).cloned().unwrap_or_default()
    }

    /// Removes the source of a move, to free the disk.
    fn remove_copy(&self, volume: &str, node: &str) {
        let copy = format!("{volume}.stale-1");
        until(&format!("{node} removes {copy}"), || {
            let ran = self.cluster.swarm("m1", &["volume", "rm", "--node", node, &copy]);
            if ran.code == Some(0) { Ok(()) } else { Err(ran.to_string()) }
        });
    }
}
