//! How long PostgreSQL under `pgbench` stands still for a move and a backup.

use std::thread;
use std::time::{Duration, Instant};

use netns_test::Database;
use serde_json::Value;

use super::{Measured, Rig};
use crate::figure::{note, spread};
use crate::{Effort, Outcome};

const VOLUME: &str = "pg";
/// Transactions of `pgbench` per second.
const RATE: u32 = 150;
/// Time between two looks at the client's log.
const RESOLUTION: Duration = Duration::from_millis(5);

pub(super) fn run(rig: &Rig, effort: Effort) -> Outcome {
    let (rounds, scale) = match effort {
        Effort::Full => (3, 64),
        Effort::Smoke => (1, 1),
    };
    let database = Database::start(&rig.cluster, &["w1", "w2"], RATE);
    // A backup above the default limit must end too, to show its pause.
    rig.run(&format!("volume update --label-add swarm.volume.max-pause=100s {VOLUME}"));

    note(format_args!("volumes: n = {rounds}, pgbench at {RATE} transactions/s"));
    database.fill(scale);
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

    let backup = |_| {
        rig.run(&format!("volume backup {VOLUME}"));
        pause(&rig.outcome(VOLUME, "backup"))
    };
    let mut pauses: Vec<f64> = (0..rounds).map(backup).collect::<Measured<_>>()?;
    spread("volume_backup_pause", &mut pauses, "s");
    Ok(())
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
