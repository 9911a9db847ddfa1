//! Moves a group's lines to separate files while it writes unusually many.
//!
//! A flood then displaces its own beginning, and not the entries from before it. The calls may have had an
//! effect, so they keep their entries: a mere count would let a thief hide an `exec` in a flood. A count for
//! each call and outcome is kept apart, so it outlasts the entries.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::entry::{Entry, Outcome};

/// A group's regular files grow by at most one file within this time.
pub(crate) const PERIOD: Duration = Duration::from_secs(3600);

/// Maximum number of summaries of one group in a period. The API has fewer calls and outcomes.
const MAX_SUMMARIES: usize = 1000;

/// Counts the calls in one group's files for bursts within one period.
#[derive(Debug)]
pub(crate) struct Summaries {
    since: Instant,
    /// By call and outcome.
    counts: BTreeMap<(String, &'static str), Summary>,
}

#[derive(Debug)]
struct Summary {
    entry: Entry,
    calls: u64,
    /// The value of `calls` that is on disk.
    reported: u64,
}

impl Summaries {
    pub(crate) const fn new(since: Instant) -> Self {
        Self { since, counts: BTreeMap::new() }
    }

    pub(crate) fn is_over(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.since) >= PERIOD
    }

    /// Counts a call that has ended. Returns its summary whenever the count has doubled, so a killed daemon
    /// leaves at least half of the count.
    pub(crate) fn count(&mut self, group: &str, entry: &Entry) -> Option<Entry> {
        if entry.outcome == Outcome::Started {
            return None;
        }
        let outcome = entry.outcome.as_str();
        let mut key = (entry.call.clone(), outcome);
        if self.counts.len() >= MAX_SUMMARIES && !self.counts.contains_key(&key) {
            key.0.clear();
        }
        let summary = self.counts.entry(key).or_insert_with_key(|(call, _)| {
            let entry = Entry { call: call.clone(), ..Entry::omitted(group, String::new()) };
            Summary { entry, calls: 0, reported: 0 }
        });
        summary.calls += 1;
        if summary.calls < 2 * summary.reported { None } else { summary.report(outcome) }
    }

    /// The summaries that are not on disk with their current count.
    pub(crate) fn report(&mut self) -> Vec<Entry> {
        self.counts
            .iter_mut()
            .filter_map(|((_, outcome), summary)| summary.report(outcome))
            .collect()
    }
}

impl Summary {
    fn report(&mut self, outcome: &str) -> Option<Entry> {
        if self.reported == self.calls {
            return None;
        }
        self.reported = self.calls;
        let reason = format!("calls in a burst within an hour: {} {outcome}", self.calls);
        Some(Entry { reason, ..self.entry.clone() })
    }
}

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

/// The name of a group's files for the summaries of its bursts.
pub(crate) fn summary_files_of(group: &str) -> String {
    format!("{group}+summaries")
}
