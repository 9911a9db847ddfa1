//! The rate limit for the entries of one group's refused calls.

use std::time::{Duration, Instant};

use crate::entry::Entry;

/// Number of refused calls that get an entry within [`PERIOD`].
pub(crate) const MAX_ENTRIES: u32 = 60;
pub(crate) const PERIOD: Duration = Duration::from_secs(60);

/// The refused calls of one group within one period.
#[derive(Debug)]
pub(crate) struct Refusals {
    since: Instant,
    entries: u32,
    omitted: u64,
    /// The value of `omitted` that is on disk.
    reported: u64,
    /// The entry that counts the omitted calls.
    summary: Option<Entry>,
}

impl Refusals {
    pub(crate) const fn new(since: Instant) -> Self {
        Self { since, entries: 0, omitted: 0, reported: 0, summary: None }
    }

    pub(crate) fn is_over(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.since) >= PERIOD
    }

    pub(crate) const fn is_full(&self) -> bool {
        self.entries >= MAX_ENTRIES
    }

    pub(crate) const fn count_entry(&mut self) {
        self.entries = self.entries.saturating_add(1);
    }

    /// Counts a call without an entry. Returns the summary whenever the count has doubled, so a killed daemon
    /// leaves at least half of the count.
    pub(crate) fn omit(&mut self, group: &str) -> Option<Entry> {
        self.omitted += 1;
        if self.omitted < 2 * self.reported { None } else { self.report(group) }
    }

    /// The summary, unless it is on disk with the current count.
    pub(crate) fn report(&mut self, group: &str) -> Option<Entry> {
        if self.reported == self.omitted {
            return None;
        }
        self.reported = self.omitted;
        let summary = self.summary.get_or_insert_with(|| Entry::omitted(group, String::new()));
        summary.reason = format!("more refused calls within a minute: {}", self.omitted);
        Some(summary.clone())
    }
}
