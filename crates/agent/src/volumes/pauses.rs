//! Keeps a long freeze from failing the health checks of the frozen tasks' clients, on any node.
//!
//! Before it freezes a plain directory, a node adds the limit to its report of that volume, and afterwards removes
//! it. The managers pass that on to all nodes. A check that fails in between has no result.
//!
//! The freeze doesn't depend on this: an export must also work while no manager answers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use swarm_types::object::volume_job::AnnouncedPause;
use swarm_types::{NodeId, Task, TaskId};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::NodeVolumes;

/// How long a freeze waits for the managers to commit its announcement.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a server may take after its thaw to answer the requests that have piled up.
const RECOVERY: Duration = Duration::from_secs(5);
/// How long a pause is remembered. This exceeds the usual timeout of a health check.
const RETENTION: Duration = Duration::from_secs(600);

/// A volume's name, and the limit of its pause.
type Limit = (String, Duration);

/// The pauses that this node has announced, and those that it has heard of.
#[derive(Debug, Default)]
pub(super) struct Pauses {
    /// A backup and an export may both have an entry for a volume.
    pub(super) own: watch::Sender<Vec<Limit>>,
    heard: Mutex<Heard>,
}

impl Pauses {
    /// The limit that this node announces for a volume; zero for none.
    pub(super) fn announced(&self, volume: &str) -> Duration {
        let own = self.own.borrow();
        own.iter().filter(|it| it.0 == volume).map(|it| it.1).max().unwrap_or_default()
    }

    /// Takes the managers' list of the current pauses.
    pub(super) fn hear(&self, listed: Vec<AnnouncedPause>) {
        self.heard().replace(listed, Instant::now());
    }

    fn heard(&self) -> MutexGuard<'_, Heard> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Ends an announcement when it is dropped.
pub(super) struct Announcement {
    pauses: Arc<Pauses>,
    limits: Vec<Limit>,
}

impl Drop for Announcement {
    fn drop(&mut self) {
        self.pauses.own.send_modify(|own| {
            for limit in &self.limits {
                if let Some(index) = own.iter().position(|it| it == limit) {
                    own.swap_remove(index);
                }
            }
        });
    }
}

impl NodeVolumes {
    /// Returns when the managers know that these volumes are about to be frozen, or cannot be told.
    pub(super) async fn announce(&self, limits: Vec<Limit>) -> Announcement {
        self.pauses.own.send_modify(|own| own.extend(limits.iter().cloned()));
        let announcement = Announcement { pauses: Arc::clone(&self.pauses), limits };
        if !matches!(timeout(ANNOUNCE_TIMEOUT, self.report()).await, Ok(Ok(()))) {
            warn!("cannot announce a pause; health checks of the frozen tasks' clients may fail");
        }
        announcement
    }

    /// The part of the last `period` in which a server of the task may have been frozen.
    pub(crate) fn paused_time(&self, task: TaskId, period: Duration) -> Duration {
        let tasks = self.tasks.subscribe();
        let Some(task) = tasks.borrow().get(&task).map(|it| it.task.clone()) else {
            return Duration::ZERO;
        };
        self.pauses.heard().overlap(|it| it.concerns(&task), period, Instant::now())
    }

    /// True if the container is a task with a volume for each slot or each node. The node doesn't know the number
    /// of replicas.
    pub(super) fn may_be_member(&self, container: &str) -> bool {
        let is_member = |task: &Task| task.spec().has_slot_volumes() || task.template.global;
        let tasks = self.tasks.subscribe();
        let tasks = tasks.borrow();
        container
            .parse::<TaskId>()
            .is_ok_and(|id| tasks.get(&id).is_some_and(|it| is_member(&it.task)))
    }
}

/// The last pause of each volume, by its node and its name.
#[derive(Debug, Default)]
struct Heard(BTreeMap<(NodeId, String), Window>);

#[derive(Debug)]
struct Window {
    pause: AnnouncedPause,
    start: Instant,
    /// When the managers stopped listing it.
    end: Option<Instant>,
}

impl Window {
    /// The time since `start` for which the pause excuses failures. If its end is never heard, it had time to wait
    /// for another freeze, and then to reach its own limit.
    fn length(&self) -> Duration {
        let longest = self.pause.limit.saturating_mul(2).saturating_add(ANNOUNCE_TIMEOUT);
        let length = self.end.map_or(longest, |end| longest.min(end - self.start));
        length.saturating_add(RECOVERY)
    }
}

impl Heard {
    fn replace(&mut self, listed: Vec<AnnouncedPause>, now: Instant) {
        let mut listed =
            BTreeMap::from_iter(listed.into_iter().map(|it| ((it.node, it.volume.clone()), it)));
        for (key, window) in self.0.iter_mut().filter(|(_, it)| it.end.is_none()) {
            if listed.remove(key).is_none() {
                window.end = Some(now);
            }
        }
        self.0.retain(|_, it| it.end.is_none_or(|end| now - end < RETENTION));
        let begun =
            listed.into_iter().map(|(key, pause)| (key, Window { pause, start: now, end: None }));
        self.0.extend(begun);
    }

    /// The longest overlap of a selected pause with the `period` before `now`.
    fn overlap(
        &self,
        is_selected: impl Fn(&AnnouncedPause) -> bool,
        period: Duration,
        now: Instant,
    ) -> Duration {
        let overlaps = self.0.values().filter(|it| is_selected(&it.pause)).map(|window| {
            let since_start = now - window.start;
            let since_end = since_start.saturating_sub(window.length());
            since_start.min(period).saturating_sub(since_end)
        });
        overlaps.max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn pause() -> AnnouncedPause {
        AnnouncedPause {
            node: NodeId::MIN,
            volume: "pg".into(),
            limit: 20 * SECOND,
            stacks: Vec::new(),
            networks: Vec::new(),
        }
    }

    #[test]
    fn pause_covers_its_time_and_the_recovery() {
        let start = Instant::now();
        let mut heard = Heard::default();
        heard.replace(vec![pause()], start);
        heard.replace(vec![pause()], start + 4 * SECOND);
        heard.replace(Vec::new(), start + 10 * SECOND);

        for (period, at, expected) in
            [(30, 12, 12), (3, 14, 3), (3, 17, 1), (3, 18, 0), (60, 50, 15)]
        {
            let overlap = heard.overlap(|_| true, period * SECOND, start + at * SECOND);

            assert_eq!(overlap, expected * SECOND, "{period} s before second {at}");
        }
        assert!(heard.overlap(|_| false, SECOND, start + 11 * SECOND).is_zero());
    }

    #[test]
    fn pause_of_a_dead_node_ends_although_it_stays_listed() {
        let start = Instant::now();
        let mut heard = Heard::default();

        for (at, expected) in [(0, 0), (30, 1), (60, 0), (3600, 0), (3601, 0)] {
            heard.replace(vec![pause()], start + at * SECOND);

            assert_eq!(heard.overlap(|_| true, SECOND, start + at * SECOND), expected * SECOND);
        }
        heard.replace(Vec::new(), start + 4000 * SECOND);
        heard.replace(vec![pause()], start + 4001 * SECOND);
        assert_eq!(heard.overlap(|_| true, SECOND, start + 4003 * SECOND), SECOND);
    }
}
