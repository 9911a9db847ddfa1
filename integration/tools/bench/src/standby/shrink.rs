//! How long a pool file takes to shrink under an aged PostgreSQL, and how that stalls its commits.
//!
//! The database is written behind a filler of twice its size. Once the filler is gone, nearly all its
//! chunks must move, which is the worst case.

use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::STEADY;
use super::rig::{MEGABYTES_PER_SCALE, Rig, WAIT};
use crate::cluster::HostLoad;
use crate::figure::figure;
use crate::{Effort, Outcome, Result, setting};

const FILLER_PIECE_MB: u32 = 256;
/// The shrink has ended when the pool has neither moved a chunk nor been cut for this long.
const QUIET: Duration = Duration::from_secs(15);

pub(crate) fn run(effort: Effort) -> Outcome {
    let pick = |full, smoke| if effort == Effort::Full { full } else { smoke };
    let megabytes = setting("BENCH_LARGE_MB", pick(5000, 15))?;
    let aging_seconds = setting("BENCH_AGING_SECONDS", pick(60, 2))?;
    let host = HostLoad::look()?;
    let rig = Rig::new(1)?;
    rig.swarm("volume update --label-add swarm.volume.history=10m pg")?;
    WAIT.try_until("the volume is in the pool", || rig.sender.contains("pg"))?;
    rig.await_database()?;

    add_filler(&rig, megabytes * 2 + 3000)?;
    let scale = megabytes.div_ceil(MEGABYTES_PER_SCALE);
    rig.exec(&format!("pgbench --initialize --quiet --scale {scale}"))?;
    rig.pgbench(&format!("--client 8 --time {aging_seconds}"))?;
    rig.checkpoint()?;
    figure("shrink_database", rig.select("pg_database_size('postgres')")? / 1e6, "MB");
    figure("shrink_snapshots", rig.sender.history().len() as f64, "snapshots");
    let (_, usual) = slowest_commit(&rig, || {
        sleep(Duration::from_secs(pick(30, 2).into()));
        Ok(())
    })?;
    figure("shrink_slowest_commit_before", usual, "ms");

    figure("shrink_file_before", rig.sender.file_size() as f64 / 1e6, "MB");
    let (seconds, slowest) = slowest_commit(&rig, || shrink(&rig))?;
    figure("shrink_file_after", rig.sender.file_size() as f64 / 1e6, "MB");
    figure("shrink_moved_chunks", rig.sender.moved_chunks() as f64, "chunks");
    figure("shrink_time", seconds, "s");
    figure("shrink_slowest_commit", slowest, "ms");
    host.report()
}

/// Takes the start of the pool with a volume that has history, so that it is in the pool too.
fn add_filler(rig: &Rig, megabytes: u32) -> Outcome {
    rig.swarm(&format!(
        "service create --name filler --constraint node.hostname==w1 --entrypoint sleep --stop-signal \
         KILL --mount source=filler,target=/filler,volume-label=swarm.volume.history=10m {} 1000000",
        netns_test::POSTGRES_IMAGE
    ))?;
    let folder = rig.cluster.volume_dir("w1").join("filler/_data");
    for piece in 0..megabytes.div_ceil(FILLER_PIECE_MB) {
        let mut fallocate = Command::new("fallocate");
        fallocate.arg(format!("--length={FILLER_PIECE_MB}MB")).arg(folder.join(piece.to_string()));
        WAIT.try_until("the pool has grown", || {
            fallocate.output().is_ok_and(|it| it.status.success())
        })?;
    }
    rig.swarm("service rm filler")
}

/// Purges the filler, which asks for the shrink. Returns the seconds until the last change of the file.
fn shrink(rig: &Rig) -> Result<f64> {
    let start = Instant::now();
    let size = rig.sender.file_size();
    WAIT.poll(|| rig.swarm("volume rm --purge filler"))?;
    WAIT.try_until("the shrink begins", || {
        rig.sender.file_size() < size || rig.sender.moved_chunks() > 0
    })?;
    let mut known = None;
    let mut changed_at = Instant::now();
    while changed_at.elapsed() < QUIET {
        let state = Some((rig.sender.file_size(), rig.sender.moved_chunks()));
        if state != known || is_moving(rig)? {
            known = state;
            changed_at = Instant::now();
        }
        sleep(Duration::from_millis(250));
    }
    if rig.sender.file_size() >= size {
        return Err("the pool file has not shrunk".into());
    }
    Ok(changed_at.duration_since(start).as_secs_f64())
}

fn is_moving(rig: &Rig) -> Result<bool> {
    let mut status = Command::new("btrfs");
    Ok(status.args(["balance", "status"]).arg(rig.sender.root()).output()?.status.code() == Some(1))
}

/// Runs `work` beside a steady load. Returns its result, and the slowest transaction in milliseconds.
fn slowest_commit<T>(rig: &Rig, work: impl FnOnce() -> Result<T>) -> Result<(T, f64)> {
    // PostgreSQL is process 1, and takes an orphan that was killed for a crashed backend. So a shell waits for it.
    rig.exec(&format!(
        "rm -f /tmp/commits.*; setsid sh -c 'pgbench --no-vacuum {STEADY} --time 86400 --log \
         --log-prefix /tmp/commits & echo $! >/tmp/load; wait; exit 0' >/tmp/output 2>&1 &"
    ))?;
    let done = work()?;
    // A load that has ended by itself has lost its database. The log is buffered, so it needs some more lines.
    let log = rig.exec(
        "sleep 3; kill $(cat /tmp/load) || { cat /tmp/output; exit 1; }; cat /tmp/commits.*",
    )?;
    // The time of a transaction includes its wait behind a slow one, which is the last column.
    let micros = |line: &str| {
        let column = |index| line.split(' ').nth(index)?.parse::<f64>().ok();
        Some(column(2)? - column(6)?)
    };
    let complete = log.rsplit_once('\n').unwrap_or_default().0;
    let slowest = complete.lines().filter_map(micros).reduce(f64::max);
    Ok((done, slowest.ok_or("pgbench has logged no transaction")? / 1e3))
}
