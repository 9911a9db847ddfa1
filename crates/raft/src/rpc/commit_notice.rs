//! Delays appends that only report a new commit index.
//!
//! openraft sends such a notice to each member after each commit. Under load the next entries follow
//! at once, and carry the same index. So a notice waits, and the next append replaces it.

use std::future::Future;
use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::Request;
use crate::types::{LogId, Types};

/// How long a notice waits for the next append. A follower applies an entry later by this time.
const DELAY: Duration = Duration::from_millis(4);

/// A notice, and the time at which it is sent.
type Delayed = Option<(Instant, Request)>;

/// The notices for one member in one term. Dropping it drops the waiting notice.
#[derive(Default)]
pub(super) struct CommitNotices {
    /// The commit index and the time of the previous append; `None` before the first append.
    previous: Option<(Option<LogId>, Instant)>,
    delayed: watch::Sender<Delayed>,
    sender: Option<AbortOnDropHandle<()>>,
}

impl CommitNotices {
    /// Drops the waiting notice, which this append replaces. Returns whether the append is a notice.
    ///
    /// A heartbeat repeats the commit index, so it is no notice. Neither is the question of a read:
    /// openraft makes a new client for it. Neither is an append that comes later than `heartbeat`
    /// after the previous one, as after a slow sync: the lease needs its answer.
    pub(super) fn replace_by(
        &mut self,
        append: &AppendEntriesRequest<Types>,
        heartbeat: Duration,
    ) -> bool {
        self.delayed.send_if_modified(|delayed| {
            *delayed = None;
            false
        });
        let now = Instant::now();
        let previous = self.previous.replace((append.leader_commit, now));
        append.entries.is_empty()
            && previous.is_some_and(|(commit, at)| {
                commit < append.leader_commit && now.duration_since(at) < heartbeat
            })
    }

    /// Sends the notice after [`DELAY`], unless an append replaces it. The first call starts a task
    /// that sends all notices with `send`.
    pub(super) fn delay<S, F>(&mut self, notice: Request, send: impl FnOnce() -> S)
    where
        S: Fn(Request) -> F + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        self.delayed.send_replace(Some((Instant::now() + DELAY, notice)));
        if self.sender.is_none() {
            let sender = tokio::spawn(send_when_due(self.delayed.subscribe(), send()));
            self.sender = Some(AbortOnDropHandle::new(sender));
        }
    }
}

async fn send_when_due<F: Future<Output = ()>>(
    mut delayed: watch::Receiver<Delayed>,
    send: impl Fn(Request) -> F,
) {
    loop {
        let newest = delayed.borrow_and_update().clone();
        if let Some((due, notice)) = newest {
            if Instant::now() < due {
                // Later notices do not wake this task while it sleeps.
                sleep_until(due).await;
                continue;
            }
            let sent = send(notice);
            sent.await;
        }
        if delayed.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry as _;
    use tokio::sync::mpsc;

    use super::*;
    use crate::types::{LeaderId, LogEntry, Vote};

    const HEARTBEAT: Duration = Duration::from_secs(600);

    fn append(commit: u64, entries: u64) -> AppendEntriesRequest<Types> {
        let id = |index| LogId::new(LeaderId::new(3, 1), index);
        AppendEntriesRequest {
            vote: Vote::new_committed(3, 1),
            prev_log_id: Some(id(commit)),
            entries: (1..=entries).map(|at| LogEntry::new_blank(id(commit + at))).collect(),
            leader_commit: Some(id(commit)),
        }
    }

    #[test]
    fn only_a_new_commit_index_without_entries_is_a_notice() {
        let mut notices = CommitNotices::default();

        let found = [(5, 0), (5, 1), (6, 0), (6, 0), (7, 1)]
            .map(|(commit, entries)| notices.replace_by(&append(commit, entries), HEARTBEAT));

        assert_eq!(found, [false, false, true, false, false]);
    }

    #[test]
    fn a_new_commit_index_is_a_heartbeat_if_one_is_due() {
        let mut notices = CommitNotices::default();
        notices.replace_by(&append(5, 1), Duration::ZERO);

        assert!(!notices.replace_by(&append(6, 0), Duration::ZERO));
    }

    #[tokio::test]
    async fn a_series_of_writes_sends_only_its_last_notice() {
        let (sent, mut received) = mpsc::channel(100);
        let mut notices = CommitNotices::default();

        for commit in 1..=100 {
            notices.replace_by(&append(commit - 1, 1), HEARTBEAT);
            assert!(notices.replace_by(&append(commit, 0), HEARTBEAT));
            notices.delay(Request::ReceivedChunks(commit.to_string()), || {
                let sent = sent.clone();
                move |notice| {
                    sent.try_send(notice).unwrap();
                    std::future::ready(())
                }
            });
        }

        assert_eq!(received.recv().await, Some(Request::ReceivedChunks("100".into())));
    }
}
