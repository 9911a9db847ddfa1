//! Counts needless elections: those during faults that the leader survives.

use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use super::rig::{Rig, signal};
use crate::figure::{figure, note};
use crate::{Effort, Outcome, Result};

/// Threads that compete with the managers for each processor.
const THREADS_PER_CPU: usize = 16;

/// Managers are given by their places, the leader first.
enum Fault {
    /// Their daemons stand still.
    Pause(&'static [usize]),
    /// Its firewall resets all connections.
    Resets(usize),
    /// All processors are overloaded.
    Overload,
}

/// Names and durations in milliseconds. The lease is 900 ms, and the election timeout 1,500 ms. The
/// last fault looks like the end of the leader. It comes last because it raises the timeout.
const FAULTS: [(&str, Fault, u64); 7] = [
    ("leader_paused", Fault::Pause(&[0]), 1100),
    ("follower_paused", Fault::Pause(&[1]), 2200),
    ("all_paused", Fault::Pause(&[0, 1, 2]), 2200),
    ("overload", Fault::Overload, 2200),
    ("follower_resets", Fault::Resets(1), 1100),
    ("leader_resets_within_lease", Fault::Resets(0), 500),
    ("leader_resets_beyond_lease", Fault::Resets(0), 1100),
];

pub(crate) fn run(effort: Effort) -> Outcome {
    let rounds = match effort {
        Effort::Full => 5,
        Effort::Smoke => 1,
    };
    let rig = Rig::up()?;
    note(format_args!("elections: n = {rounds} of each fault"));
    for (name, fault, millis) in &FAULTS {
        let before = rig.term()?;
        let mut after = before;
        for _ in 0..rounds {
            fault.strike(&rig, Duration::from_millis(*millis))?;
            after = rig.term()?;
        }
        figure(&format!("elections_{name}"), (after - before) as f64, "terms");
    }
    Ok(())
}

impl Fault {
    fn strike(&self, rig: &Rig, time: Duration) -> Result<()> {
        let managers = rig.managers()?;
        match self {
            Self::Pause(places) => {
                let pids = places.iter().map(|at| rig.pid(&managers[*at]));
                let pids = pids.collect::<Result<Vec<u32>>>()?;
                pids.iter().try_for_each(|pid| signal(*pid, "-STOP"))?;
                sleep(time);
                pids.iter().try_for_each(|pid| signal(*pid, "-CONT"))
            }
            Self::Resets(at) => {
                rig.cluster.reset_connections(&managers[*at]);
                sleep(time);
                rig.cluster.accept_connections(&managers[*at]);
                Ok(())
            }
            Self::Overload => {
                let threads = THREADS_PER_CPU * std::thread::available_parallelism()?.get();
                let end = Instant::now() + time;
                scope(|scope| {
                    for _ in 0..threads {
                        scope.spawn(move || {
                            while Instant::now() < end {
                                std::hint::spin_loop();
                            }
                        });
                    }
                });
                Ok(())
            }
        }
    }
}
