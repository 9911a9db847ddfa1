//! Limits how often the planner compares the numbers of tasks on the nodes.

use std::time::Duration;

use swarm_types::ClusterTime;

/// Shortest time between two comparisons of the nodes. Each one reads all tasks.
const PAUSE: Duration = Duration::from_secs(1);

/// When to compare the numbers of tasks on the nodes.
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    /// Whether the cluster moves tasks.
    is_on: bool,
    /// Whether an object has changed since the last comparison.
    is_wanted: bool,
    /// The earliest time of the next one.
    not_before: ClusterTime,
}

impl Comparison {
    /// Switches the comparisons on or off. Forgets the time of the last comparison: another leader's clock
    /// may have been ahead.
    pub(crate) fn set(&mut self, is_on: bool, now: ClusterTime) {
        *self = Self { is_on, is_wanted: true, not_before: self.not_before.min(now) };
    }

    /// Compares the nodes again after a change, or if the last round had other decisions.
    pub(crate) fn request(&mut self) {
        self.is_wanted = true;
    }

    /// Compares the nodes again at that time, also if nothing changes.
    pub(crate) fn request_at(&mut self, at: ClusterTime) {
        self.is_wanted = true;
        self.not_before = self.not_before.max(at);
    }

    /// When the next one is due; `None` if nothing has changed.
    pub(crate) fn due_at(&self) -> Option<ClusterTime> {
        (self.is_on && self.is_wanted).then_some(self.not_before)
    }

    /// True if a comparison is due. The next comparison then waits for another change.
    pub(crate) fn begin(&mut self, now: ClusterTime) -> bool {
        let is_due = self.due_at().is_some_and(|at| at <= now);
        if is_due {
            *self = Self { is_wanted: false, not_before: now.after(PAUSE), ..*self };
        }
        is_due
    }
}
