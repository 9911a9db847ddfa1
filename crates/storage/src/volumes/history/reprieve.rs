//! Delays the thinning for space while the managers remove a rehearsal's fork, which may end the shortage.
//!
//! The managers abandon a rehearsal when the pool reports that it is tight. A fast writer can outrun that report.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::pool::Pressure;
use swarm_types::rehearsal::is_named_like_rehearsal;
use tokio::time::Instant;

use crate::volumes::staging::WORK;

/// It covers an election, the stop of the fork's tasks and the removal of its files.
const LENGTH: Duration = Duration::from_secs(120);

/// The delay for the current shortage. Each shortage gets one, so a kept fork or a lost leader cannot extend it.
#[derive(Default)]
pub(super) struct Reprieve {
    until: Option<Instant>,
}

impl Reprieve {
    /// Forgets the shortage once there is no pressure.
    pub(super) fn end_without(&mut self, pressure: Pressure) {
        if pressure == Pressure::None {
            self.until = None;
        }
    }

    /// Whether history stays for now. The delay outlasts the fork, whose space is freed after its names are gone.
    pub(super) fn holds(&mut self, pressure: Pressure, has_rehearsal: bool, now: Instant) -> bool {
        match pressure {
            // History exceeds its own limit, which no fork causes, or production's writes are about to fail.
            Pressure::None | Pressure::LiveData => false,
            Pressure::Spare | Pressure::Host => {
                if has_rehearsal && self.until.is_none() {
                    self.until = Some(now + LENGTH);
                }
                self.until.is_some_and(|until| now < until)
            }
        }
    }
}

/// Whether the directory of volumes has a copy for a rehearsal, also an unfinished one. Blocks.
pub(super) fn has_rehearsal(dir: &Path) -> bool {
    let entries = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten();
    let staged = entries(dir.join(WORK)).flat_map(|staging| entries(staging.path()));
    let mut all = entries(dir.to_owned()).chain(staged);
    all.any(|entry| is_named_like_rehearsal(&entry.file_name().to_string_lossy()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_waits_once_per_shortage_and_only_for_a_rehearsal() {
        let start = Instant::now();
        let mut reprieve = Reprieve::default();
        for (case, seconds, pressure, has_rehearsal, expected) in [
            ("no rehearsal", 0, Pressure::Host, false, false),
            ("a rehearsal", 1, Pressure::Spare, true, true),
            ("live data comes first", 2, Pressure::LiveData, true, false),
            ("its files are being freed", 30, Pressure::Host, false, true),
            ("the fork stays", 121, Pressure::Host, true, false),
            ("the shortage ends", 130, Pressure::None, true, false),
            ("the next shortage", 140, Pressure::Host, true, true),
        ] {
            let now = start + Duration::from_secs(seconds);

            reprieve.end_without(pressure);

            assert_eq!(reprieve.holds(pressure, has_rehearsal, now), expected, "{case}");
        }
    }

    #[test]
    fn finished_and_unfinished_copies_of_a_rehearsal_are_found() {
        for (folder, expected) in [
            ("shop_data", false),
            ("shop-pr-41_data", false),
            ("shop-rehearsal_data", true),
            (".work/job/shop-rehearsal_data.incoming-1", true),
        ] {
            let dir = tempfile::tempdir().unwrap();
            fs::create_dir_all(dir.path().join(folder)).unwrap();

            assert_eq!(has_rehearsal(dir.path()), expected, "{folder}");
        }
    }
}
