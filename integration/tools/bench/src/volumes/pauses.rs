//! How long PostgreSQL under `pgbench` stands still for a standby round, a move and a backup.

use std::thread;
use std::time::{Duration, Instant};

use netns_test::{Database, Disk, FileSystem};
use node_test::until;
use serde_json::Value;

use super::{Measured, Rig};
use crate::figure::{figure, median, note, spread};
use crate::{Effort, Outcome};

const VOLUME: &str = "pg";
/// Transactions of `pgbench` per second.
const RATE: u32 = 150;
/// Megabytes of tables for each unit of the scale of `pgbench`.
const MEGABYTES_PER_SCALE: u32 = 16;
/// Seconds from which a standby round is given up by default.
const DEFAULT_MAX_PAUSE: f64 = 2.0;
/// Time between two looks at the client's log.
const RESOLUTION: Duration = Duration::from_millis(5);

pub(super) fn run(rig: &Rig, effort: Effort) -> Outcome {
    let (rounds, scales, moved_scale): (usize, &[u32], u32) = match effort {
        Effort::Full => (3, &[16, 64, 128, 256], 64),
        Effort::Smoke => (1, &[1], 1),
    };
    let _ = Disk::attach(&rig.cluster, "w3", FileSystem::Xfs, 4 << 30);
    rig.run("node update --availability pause w3");
    let database = Database::start(&rig.cluster, &["w1", "w2", "w3"], RATE);
    // A round above the default limit must end too, to show its pause.
    rig.run(&format!("volume update --label-add swarm.volume.max-pause=100s {VOLUME}"));

    note(format_args!("volumes: n = {rounds}, pgbench at {RATE} transactions/s"));
    let mut first_over_limit = None;
    for scale in scales {
        database.fill(*scale);
        let megabytes = scale * MEGABYTES_PER_SCALE;
        let mut pauses = standby_pauses(rig, rounds)?;
        spread(&format!("volume_standby_pause_{megabytes}mb"), &mut pauses, "s");
        if median(&mut pauses) > DEFAULT_MAX_PAUSE {
            first_over_limit.get_or_insert(megabytes);
        }
    }
    match first_over_limit {
        Some(megabytes) => figure("volume_standby_over_limit_from", megabytes.into(), "MB"),
        None => note("volumes: no size exceeds the default limit of a standby round"),
    }

    database.fill(moved_scale);
    let mut pauses = Vec::new();
    let mut gaps = Vec::new();
    for _ in 0..rounds {
        let source = rig.home(VOLUME);
        let target = rig.other_worker(VOLUME);
        gaps.push(longest_gap(&database, || rig.run(&format!("volume move {VOLUME} {target}"))));
        pauses.push(pause(&rig.outcome(VOLUME, "move"))?);
        rig.remove_copy(VOLUME, &source);
    }
    spread("volume_move_stop_to_switch", &mut pauses, "s");
    spread("volume_move_pause_for_client", &mut gaps, "s");

    rig.run("node update --availability active w3");
    rig.run(&format!("volume move {VOLUME} w3"));
    let backup = |_| {
        rig.run(&format!("volume backup {VOLUME}"));
        pause(&rig.outcome(VOLUME, "backup"))
    };
    let mut pauses: Vec<f64> = (0..rounds).map(backup).collect::<Measured<_>>()?;
    spread("volume_backup_pause_with_reflinks", &mut pauses, "s");
    Ok(())
}

/// The pauses of consecutive standby rounds.
fn standby_pauses(rig: &Rig, rounds: usize) -> Measured<Vec<f64>> {
    let mut last = rig.outcome(VOLUME, "standby copy");
    let mut pauses = Vec::new();
    rig.run(&format!("volume update --label-add swarm.volume.standby=5s {VOLUME}"));
    for _ in 0..rounds {
        last = until("a standby round ends", || match rig.outcome(VOLUME, "standby copy") {
            outcome if outcome == last => Err(rig.cluster.volume_status(VOLUME).to_string()),
            outcome => Ok(outcome),
        });
        pauses.push(pause(&last)?);
    }
    rig.run(&format!("volume update --label-rm swarm.volume.standby {VOLUME}"));
    until("the last round ends", || match &rig.cluster.volume_status(VOLUME)["Operation"] {
        Value::Null => Ok(()),
        operation => Err(operation.to_string()),
    });
    Ok(pauses)
}

/// The pause of a successful operation, in seconds.
fn pause(outcome: &Value) -> Measured<f64> {
    let nanoseconds = outcome["Pause"].as_f64().filter(|_| outcome["Error"] == "");
    Ok(nanoseconds.ok_or_else(|| format!("the operation failed: {outcome}"))? / 1e9)
}

/// The longest time in seconds without an acknowledged insert, from the start of `work` to the first
/// insert after its end. It includes up to 50 ms between two inserts.
fn longest_gap(database: &Database<'_>, work: impl FnOnce() -> f64 + Send) -> f64 {
    thread::scope(|scope| {
        let worker = scope.spawn(work);
        let mut seen = database.progress(VOLUME);
        let mut seen_at = Instant::now();
        let mut longest = Duration::ZERO;
        loop {
            thread::sleep(RESOLUTION);
            let has_ended = worker.is_finished();
            let progress = database.progress(VOLUME);
            longest = longest.max(seen_at.elapsed());
            assert!(longest < node_test::DEADLINE, "PostgreSQL acknowledges no insert");
            if progress > seen {
                if has_ended {
                    return longest.as_secs_f64();
                }
                seen = progress;
                seen_at = Instant::now();
            }
        }
    })
}
