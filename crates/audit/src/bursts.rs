//! Moves a group's lines to separate files while it writes unusually many.
//!
//! A flood then displaces its own beginning, and not the entries from before it. The calls may have had an
//! effect, so they keep their entries: a mere count would let a thief hide an `exec` in a flood.

use std::time::{Duration, Instant};

use crate::entry::Entry;

/// A group's regular files grow by at most one file within this time.
pub(crate) const PERIOD: Duration = Duration::from_secs(3600);

/// What one group has written to its regular files.
#[derive(Debug)]
pub(crate) struct Allowance {
    since: Instant,
    used_bytes: u64,
    /// The highest number of an entry in the files for bursts.
    last_diverted: Option<u64>,
}

impl Allowance {
    pub(crate) const fn new(since: Instant) -> Self {
        Self { since, used_bytes: 0, last_diverted: None }
    }

    /// Counts the line if it belongs in the regular files, and returns whether it does.
    pub(crate) fn admit(&mut self, entry: &Entry, max_bytes: u64, now: Instant) -> bool {
        if now.saturating_duration_since(self.since) >= PERIOD {
            self.since = now;
            self.used_bytes = 0;
        }
        // The regular files are read first, so an outcome there would be replaced by the call's beginning.
        if self.last_diverted.is_some_and(|last| entry.number <= last) {
            return false;
        }
        let bytes = serde_json::to_vec(entry).map_or(0, |line| line.len() as u64 + 1);
        if self.used_bytes + bytes > max_bytes {
            self.last_diverted = Some(entry.number);
            return false;
        }
        self.used_bytes += bytes;
        true
    }
}

/// The name of a group's files for bursts. It sorts after the group's own name.
pub(crate) fn files_of(group: &str) -> String {
    format!("{group}+bursts")
}
