//! A clock for tests that have both timeouts and threads, as a Raft cluster has.
//!
//! In real time, a busy machine ends leases and misses heartbeats. tokio's paused clock doesn't help
//! on its own, because it jumps to the next timeout while a thread syncs a file. This module
//! moves the paused clock in small steps instead. While another thread of this process runs or waits
//! for the disk, a step must be paid with processor time. So the clock doesn't count the time in
//! which the process is stopped, waits for a processor, or waits for the disk.
//!
//! Start this clock after tokio's is paused, as by `#[tokio::test(start_paused = true)]`. It runs until
//! the test ends. It doesn't see child processes, and a message over a socket may take a step.

use std::time::Duration;
use std::{fs, thread};

use rustix::time::{ClockId, clock_gettime};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

const STEP: Duration = Duration::from_millis(10);

/// Skips the time in which all threads sleep. The tested code must only use tokio's clock.
pub fn skip_idle_time() {
    tokio::spawn(async {
        loop {
            wait_for_threads().await;
            sleep(STEP).await;
        }
    });
}

/// Never runs ahead of real time, for code that also reads the system's clocks. Its deadlines then
/// come late, but never early.
pub fn trail_real_time() {
    tokio::spawn(async {
        loop {
            hold().await;
            wait_for_threads().await;
            sleep(STEP).await;
        }
    });
}

/// The processor time that this thread has used. Unlike elapsed time, it doesn't grow with the load.
#[must_use]
pub fn thread_time() -> Duration {
    read(ClockId::ThreadCPUTime)
}

/// Holds the clock until all other threads sleep, or the process has computed for a step.
async fn wait_for_threads() {
    let began = read(ClockId::ProcessCPUTime);
    while read(ClockId::ProcessCPUTime) - began < STEP && another_thread_works() {
        hold().await;
    }
}

/// Holds the clock for a step of real time: tokio doesn't advance it during a blocking task.
async fn hold() {
    // This only fails while the runtime shuts down.
    let _ = spawn_blocking(|| thread::sleep(STEP)).await;
}

fn read(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).unwrap_or_default()
}

/// Leaves out tokio's threads, which hold the clock themselves.
fn another_thread_works() -> bool {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    // Each is `ID (NAME) STATE ...`. A thread may have exited since it was listed.
    let stats = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
    let mut working = stats.filter(|stat| {
        let Some((name, state)) = stat.rsplit_once(") ") else { return false };
        state.starts_with(['R', 'D']) && !name.contains("(tokio-")
    });
    // One of them is this thread.
    working.nth(1).is_some()
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;
    use tokio::time::{Instant, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timeout_waits_for_a_thread_that_computes() {
        skip_idle_time();
        let (done, result) = oneshot::channel();

        thread::spawn(|| {
            while thread_time() < 20 * STEP {}
            done.send(())
        });

        assert!(timeout(Duration::from_secs(2), result).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn trailing_clock_misses_a_pause_and_never_leads() {
        trail_real_time();
        let began = Instant::now();
        thread::sleep(10 * STEP);
        let resumed = std::time::Instant::now();

        sleep(5 * STEP).await;

        assert!(began.elapsed() < 10 * STEP, "{:?}", began.elapsed());
        assert!(resumed.elapsed() >= 5 * STEP, "{:?}", resumed.elapsed());
    }
}
