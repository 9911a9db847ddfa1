//! What a standby copy costs a large PostgreSQL, and whether a round's cost follows the size.
//!
//! Each database starts in a plain directory, is converted, and is then aged: `pgbench` runs with a
//! round each second, which fragments its files.

mod rig;
pub(crate) mod shrink;

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::cluster::HostLoad;
use crate::figure::{figure, median, millis, note, spread};
use crate::process::machine_cpu;
use crate::{Effort, Outcome, Result, dev_cluster, setting};
pub(crate) use rig::{MEGABYTES_PER_SCALE, SERVER_OPTIONS};
use rig::{NEVER, Rig, WAIT};

/// An application's load, which leaves the machine some capacity.
pub(crate) const STEADY: &str = "--client 2 --rate 150";
/// The change that each measured round sends.
const CHANGE: &str = "--client 4 --transactions 250";

struct Settings {
    large_megabytes: u32,
    small_megabytes: u32,
    aging_seconds: u32,
    /// The standby interval, and the length of one run.
    seconds: u32,
    runs: u32,
}

pub(crate) fn run(effort: Effort) -> Outcome {
    let pick = |full, smoke| if effort == Effort::Full { full } else { smoke };
    let settings = Settings {
        large_megabytes: setting("BENCH_LARGE_MB", pick(5000, 30))?,
        small_megabytes: setting("BENCH_SMALL_MB", pick(500, 15))?,
        aging_seconds: setting("BENCH_AGING_SECONDS", pick(60, 2))?,
        seconds: pick(10, 3),
        runs: pick(3, 1),
    };
    let host = HostLoad::look()?;
    let small = Rig::new(settings.small_megabytes)?;
    convert_and_age(&small, "small", &settings)?;
    let small_cpu = rounds(&small, "small", &settings)?;
    drop(small);

    let large = Rig::new(settings.large_megabytes)?;
    convert_and_age(&large, "large", &settings)?;
    figure(
        "standby_round_cpu_large_to_small",
        rounds(&large, "large", &settings)? / small_cpu,
        "x",
    );
    idle_rounds(&large, &settings)?;
    stalls(&large, &settings)?;
    failover(&large, &settings)?;
    host.report()
}

fn convert_and_age(rig: &Rig, size: &str, settings: &Settings) -> Outcome {
    figure(
        &format!("standby_{size}_size"),
        rig.select("pg_database_size('postgres')")? / 1e6,
        "MB",
    );
    let start = Instant::now();
    rig.set_interval(1)?;
    rig.await_status("the first copy exists", |it| !it["Standby"].is_null())?;
    figure(
        &format!("standby_{size}_conversion_and_first_copy"),
        start.elapsed().as_secs_f64(),
        "s",
    );
    rig.warm_up()?;
    let rate = rig.pgbench(&format!("--client 8 --time {}", settings.aging_seconds))?;
    let transactions = rate * f64::from(settings.aging_seconds);
    let rounds = rig.sender.sent().len();
    note(format_args!("standby: aged by {transactions:.0} transactions in {rounds} rounds"));
    Ok(())
}

/// Measures single rounds after equal changes, and returns their CPU time. That is the whole machine's,
/// less its idle use, because kernel threads do much of the work.
fn rounds(rig: &Rig, size: &str, settings: &Settings) -> Result<f64> {
    // The WAL and the pages that PostgreSQL has written. The change fits its buffers, so no page counts twice.
    let written = "pg_current_wal_lsn() - '0/0' + 8192 * (buffers_checkpoint + buffers_clean + \
                   buffers_backend) FROM pg_stat_bgwriter";
    rig.stop_rounds()?;
    rig.checkpoint()?;
    rig.round()?;
    let before = machine_cpu()?;
    thread::sleep(Duration::from_secs(3));
    let idle_rate = (machine_cpu()? - before) / 3.0;
    let [mut cpu, mut megabytes, mut ratios] = [const { Vec::new() }; 3];
    for _ in 0..settings.runs {
        let written_before = rig.select(written)?;
        let sent_before = rig.sent_bytes();
        rig.pgbench(CHANGE)?;
        rig.checkpoint()?;
        let start = Instant::now();
        let cpu_before = machine_cpu()?;
        rig.round()?;
        cpu.push(machine_cpu()? - cpu_before - idle_rate * start.elapsed().as_secs_f64());
        let sent = rig.sent_bytes() - sent_before;
        megabytes.push(sent / 1e6);
        ratios.push(sent / (rig.select(written)? - written_before));
    }
    spread(&format!("standby_{size}_round_sent"), &mut megabytes, "MB");
    spread(&format!("standby_{size}_round_sent_to_changed"), &mut ratios, "x");
    spread(&format!("standby_{size}_round_cpu"), &mut cpu, "ms");
    Ok(median(&mut cpu))
}

/// The CPU time of all three nodes for a round without a change.
fn idle_rounds(rig: &Rig, settings: &Settings) -> Outcome {
    let watch = |interval| -> Result<(f64, usize)> {
        rig.set_interval(interval)?;
        let before = dev_cluster::cpu(&rig.cluster)?;
        let mut moments = BTreeSet::new();
        for _ in 0..2 * settings.seconds {
            moments.insert(rig.taken_at());
            thread::sleep(Duration::from_millis(500));
        }
        Ok((millis(dev_cluster::cpu(&rig.cluster)? - before), moments.len() - 1))
    };
    let sent = rig.sent_bytes();
    let (without, _) = watch(NEVER)?;
    let (with, rounds) = watch(1)?;
    figure("standby_idle_round_cpu", (with - without) / rounds as f64, "ms");
    figure("standby_idle_rounds_sent", rig.sent_bytes() - sent, "bytes");
    Ok(())
}

/// The slowest transaction, in turns without rounds and with them. Rounds stay on afterwards.
fn stalls(rig: &Rig, settings: &Settings) -> Outcome {
    let longest = |interval| -> Result<f64> {
        rig.stop_rounds()?;
        rig.checkpoint()?;
        rig.set_interval(interval)?;
        let seconds = settings.seconds * 5 / 2;
        rig.pgbench(&format!("{STEADY} --time {seconds} --log --log-prefix /tmp/stall"))?;
        let slowest =
            rig.exec("cut -d ' ' -f 3 /tmp/stall.* | sort -n | tail -n 1 && rm /tmp/stall.*")?;
        Ok(slowest.trim().parse::<f64>()? / 1e3)
    };
    let [mut without, mut with, mut added] = [const { Vec::new() }; 3];
    for _ in 0..settings.runs {
        let quiet = longest(NEVER)?;
        let busy = longest(settings.seconds)?;
        note(format_args!("standby: longest stall {busy:.0} ms, without rounds {quiet:.0} ms"));
        without.push(quiet);
        with.push(busy);
        added.push(busy - quiet);
    }
    spread("standby_longest_stall_without_rounds", &mut without, "ms");
    spread("standby_longest_stall_with_rounds", &mut with, "ms");
    spread("standby_longest_stall_added", &mut added, "ms");
    Ok(())
}

/// Cuts the power while a round is under way, when the standby copy is about at its oldest.
fn failover(rig: &Rig, settings: &Settings) -> Outcome {
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).map(|it| it.as_secs_f64());
    rig.exec(&format!("setsid pgbench --no-vacuum {STEADY} --time 600 >/dev/null 2>&1 &"))?;
    let mut ages = Vec::new();
    for _ in 0..settings.runs.max(2) {
        let last = rig.taken_at();
        rig.await_status("a round ends", |it| it["Standby"]["TakenAt"] != last)?;
        ages.push(now()? - rig.select(&format!("extract(epoch FROM '{last}'::timestamptz)"))?);
    }
    spread("standby_age_when_replaced", &mut ages, "s");

    let known = rig.receiver.subvolumes();
    WAIT.try_until("a round sends", || !rig.receiver.subvolumes().is_subset(&known))?;
    let _ = rig.cluster.dev(&["kill", "--pause", "w1"]).ok();
    let cut_at = now()?;
    let _ = rig.cluster.dev(&["kill", "--all", "w1"]).ok();
    rig.await_status("w1 is down", |it| it["State"] == "unavailable")?;
    rig.swarm("volume failover --force pg")?;
    rig.await_database()?;
    let last = rig.select("extract(epoch FROM max(mtime)::timestamptz) FROM pgbench_history")?;
    figure("standby_failover_writes_lost", cut_at - last, "s");
    Ok(())
}
