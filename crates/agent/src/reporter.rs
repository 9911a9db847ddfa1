//! The status reporter: keeps the task states that managers have not acknowledged.
//!
//! Each task has one entry with its latest status, so memory is bounded. A status is sent until a
//! manager acknowledges it, which means that it is committed. A new session sends all of them
//! again, because the last manager may have acknowledged a status that its cluster lost.
//!
//! Each report is a write on all managers, and a message to every node on the task's networks. So the
//! recoveries of a task whose health flaps are delayed. A change to unhealthy is never delayed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use swarm_proto::{field, v1};
use swarm_types::{TaskId, TaskStatus};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::recovery_limit::RecoveryLimit;

/// Maximum number of statuses in one report.
const MAX_STATUSES_PER_REPORT: usize = 250;
/// A report ends with the status that exceeds this size. Managers refuse reports above 1 MiB.
const FULL_REPORT_BYTES: usize = 512 << 10;
/// Maximum length of a text in a status, in bytes.
const MAX_STATUS_TEXT_BYTES: usize = 1024;

/// The statuses of this node's tasks; clones share them.
#[derive(Clone, Default, Debug)]
pub(crate) struct Reporter(Arc<Shared>);

#[derive(Default, Debug)]
struct Shared {
    latest: Mutex<BTreeMap<TaskId, Latest>>,
    changed: Notify,
    acknowledged: Notify,
}

#[derive(Debug)]
struct Latest {
    status: TaskStatus,
    is_sent: bool,
    /// The status is not sent before this time.
    due: Instant,
    recoveries: RecoveryLimit,
}

impl Latest {
    fn replace(&mut self, status: TaskStatus, now: Instant) {
        // The runner limits the changes of readiness.
        let urgent = |it: &TaskStatus| (it.state, it.stopping, it.readiness.transitions);
        if urgent(&status) != urgent(&self.status) {
            self.due = now;
        } else if self.is_sent && self.status.unhealthy && !status.unhealthy {
            self.due = now + self.recoveries.delay(now);
            self.recoveries.charge(now);
        }
        self.status = status;
        self.is_sent = false;
    }
}

/// Task states of one report.
pub(crate) type Batch = Vec<(TaskId, TaskStatus)>;

impl Reporter {
    /// Stores a status for the next report. An older state than the stored one is ignored.
    pub(crate) fn observe(&self, task: TaskId, mut status: TaskStatus) {
        let longest = MAX_STATUS_TEXT_BYTES.min(status.message.len());
        let end = (0..=longest).rfind(|end| status.message.is_char_boundary(*end));
        status.message.truncate(end.unwrap_or(0));
        for warning in &mut status.warnings {
            *warning = warning.to_fault().limited(|_| {}).into();
        }
        status.fault = status.fault.map(|fault| fault.to_fault().limited(|_| {}).into());
        let mut latest = self.latest();
        let now = Instant::now();
        match latest.get_mut(&task) {
            Some(retained) if retained.status.progress() >= status.progress() => return,
            Some(retained) => retained.replace(status, now),
            None => {
                let recoveries = RecoveryLimit::default();
                latest.insert(task, Latest { status, is_sent: false, due: now, recoveries });
            }
        }
        drop(latest);
        self.0.changed.notify_one();
    }

    /// Removes the status of a task that the managers removed.
    pub(crate) fn forget(&self, task: TaskId) {
        self.latest().remove(&task);
    }

    /// Removes the statuses of all tasks that are not in `retained`.
    pub(crate) fn forget_all_but(&self, retained: &BTreeSet<TaskId>) {
        self.latest().retain(|task, _| retained.contains(task));
    }

    /// Marks all statuses as unsent, for a new session.
    pub(crate) fn resend_all(&self) {
        self.latest().values_mut().for_each(|retained| retained.is_sent = false);
        self.0.changed.notify_one();
    }

    /// Waits for unsent statuses and returns up to one batch. The next call returns the same ones
    /// until they are [acknowledged](Self::acknowledge).
    pub(crate) async fn unsent(&self) -> Batch {
        loop {
            let changed = self.0.changed.notified();
            let batch = self.pending();
            if !batch.is_empty() {
                return batch;
            }
            let due = self.latest().values().filter(|it| !it.is_sent).map(|it| it.due).min();
            match due {
                Some(due) => _ = timeout_at(due, changed).await,
                None => changed.await,
            }
        }
    }

    /// Marks the statuses in `batch` as sent, except those that have changed since.
    pub(crate) fn acknowledge(&self, batch: &[(TaskId, TaskStatus)]) {
        let mut latest = self.latest();
        for (task, status) in batch {
            if let Some(retained) = latest.get_mut(task)
                && retained.status.progress() == status.progress()
            {
                retained.is_sent = true;
            }
        }
        self.0.acknowledged.notify_waiters();
    }

    /// Reports a status without delay, and resolves when the managers have committed it.
    pub(crate) async fn commit(&self, task: TaskId, status: TaskStatus) {
        self.observe(task, status);
        self.latest().entry(task).and_modify(|it| it.due = Instant::now());
        self.0.changed.notify_one();
        loop {
            let acknowledged = self.0.acknowledged.notified();
            if self.latest().get(&task).is_none_or(|it| it.is_sent) {
                return;
            }
            acknowledged.await;
        }
    }

    /// The latest status of a task.
    #[cfg(test)]
    pub(crate) fn status(&self, task: TaskId) -> Option<TaskStatus> {
        self.latest().get(&task).map(|retained| retained.status.clone())
    }

    /// Waits until a task reaches `state`, and returns its status. Takes the place of a session in
    /// tests.
    #[cfg(test)]
    pub(crate) async fn reached(&self, task: TaskId, state: swarm_types::TaskState) -> TaskStatus {
        let reaching = async {
            loop {
                match self.status(task) {
                    Some(status) if status.state >= state => return status,
                    _ => self.acknowledge(&self.unsent().await),
                }
            }
        };
        let reached = tokio::time::timeout(std::time::Duration::from_secs(60), reaching).await;
        reached.unwrap_or_else(|_| panic!("not {state}: {:?}", self.status(task)))
    }

    fn pending(&self) -> Batch {
        let latest = self.latest();
        let now = Instant::now();
        let unsent = latest.iter().filter(|(_, it)| !it.is_sent && it.due <= now);
        let mut bytes = 0;
        unsent
            .take(MAX_STATUSES_PER_REPORT)
            .take_while(|(_, it)| {
                let fits = bytes < FULL_REPORT_BYTES;
                bytes += field::put_message(&v1::TaskStatus::from(&it.status)).len();
                fits
            })
            .map(|(task, retained)| (*task, retained.status.clone()))
            .collect()
    }

    fn latest(&self) -> MutexGuard<'_, BTreeMap<TaskId, Latest>> {
        self.0.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;
    use proptest::prelude::*;
    use proptest::sample::select;
    use swarm_types::{IdSource, TaskState};

    use super::*;

    fn status(state: TaskState) -> TaskStatus {
        TaskStatus { state, ..TaskStatus::default() }
    }

    fn unsent(reporter: &Reporter) -> Batch {
        reporter.unsent().now_or_never().unwrap_or_default()
    }

    #[test]
    fn an_overtaken_report_is_not_acknowledged() {
        let reporter = Reporter::default();
        let task = IdSource::seeded(1).draw();
        reporter.observe(task, status(TaskState::Running));
        let sent = unsent(&reporter);
        reporter.observe(task, status(TaskState::Failed));

        reporter.acknowledge(&sent);

        assert_eq!(unsent(&reporter), [(task, status(TaskState::Failed))]);
    }

    #[test]
    fn statuses_with_many_ports_are_split_into_reports_that_managers_accept() {
        let reporter = Reporter::default();
        let mut ids = IdSource::seeded(1);
        let large =
            TaskStatus { ports: vec![Default::default(); 5000], ..status(TaskState::Running) };
        (0..MAX_STATUSES_PER_REPORT).for_each(|_| reporter.observe(ids.draw(), large.clone()));

        let bytes =
            unsent(&reporter).len() * field::put_message(&v1::TaskStatus::from(&large)).len();

        assert!((1..1 << 20).contains(&bytes), "{bytes}");
    }

    #[test]
    fn new_session_resends_all_statuses() {
        let reporter = Reporter::default();
        let mut ids = IdSource::seeded(1);
        let tasks: Vec<TaskId> = (0..3).map(|_| ids.draw()).collect();
        tasks.iter().for_each(|task| reporter.observe(*task, status(TaskState::Running)));
        reporter.acknowledge(&unsent(&reporter));
        assert_eq!(unsent(&reporter), []);

        reporter.resend_all();
        reporter.forget(tasks[0]);

        assert_eq!(unsent(&reporter).len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn flapping_task_is_reported_rarely_and_never_counts_as_healthy_while_it_is_not() {
        let reporter = Reporter::default();
        let task = IdSource::seeded(1).draw();
        let mut reports = 0;
        let mut is_known_unhealthy = false;

        for revision in 0..=6000 {
            let unhealthy = revision % 2 == 1;
            reporter
                .observe(task, TaskStatus { unhealthy, revision, ..status(TaskState::Running) });
            let batch = reporter.pending();
            reporter.acknowledge(&batch);
            reports += batch.len();
            is_known_unhealthy = batch.first().map_or(is_known_unhealthy, |(_, it)| it.unhealthy);
            assert!(is_known_unhealthy || !unhealthy, "{revision}");
            tokio::time::advance(Duration::from_millis(100)).await;
        }

        assert!((60..=140).contains(&reports), "{reports} in 10 minutes");
        if is_known_unhealthy {
            assert!(!reporter.unsent().await[0].1.unhealthy);
        }
    }

    proptest! {
        /// For every order of observations and acknowledgements, the last batches hold the newest
        /// state of each task, and no task ever goes back to an earlier state.
        #[test]
        fn statuses_never_regress_or_get_lost(
            turns in prop::collection::vec((0usize..3, select(TaskState::ALL.to_vec()), any::<bool>()), 1..50),
        ) {
            let mut ids = IdSource::seeded(1);
            let tasks: Vec<TaskId> = (0..3).map(|_| ids.draw()).collect();
            let reporter = Reporter::default();
            let mut furthest = BTreeMap::new();
            let mut is_sent = BTreeMap::new();
            let mut hear = |batch: &Batch| {
                for (task, status) in batch {
                    let before = is_sent.insert(*task, status.state);
                    assert!(before.is_none_or(|before| before <= status.state));
                }
            };
            for (task, state, acknowledged) in turns {
                let best = furthest.entry(tasks[task]).or_insert(state);
                *best = state.max(*best);
                reporter.observe(tasks[task], status(state));
                let batch = unsent(&reporter);
                hear(&batch);
                if acknowledged {
                    reporter.acknowledge(&batch);
                }
            }
            hear(&unsent(&reporter));
            prop_assert_eq!(is_sent, furthest);
            reporter.acknowledge(&unsent(&reporter));
            prop_assert_eq!(unsent(&reporter), []);
        }
    }
}
