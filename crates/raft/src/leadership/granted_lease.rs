//! The lease that this follower granted its leader: each append carries it, and within it the
//! follower starts no election and votes for no other member.
//!
//! openraft has such a lease too, but with a fixed time that also runs while this process is
//! paused. A follower on a busy host would start an election as soon as it runs again, although
//! heartbeats of its leader wait in its socket.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, RwLock, RwLockReadGuard, RwLockWriteGuard, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::types::Types;

/// The time of the leader's last append with its lease, and whether this member may start an
/// election.
pub(crate) struct GrantedLease {
    granted: watch::Sender<Option<(Instant, Duration)>>,
    /// The new lease ends earlier than the one before, as in a transfer of the leadership.
    shortened: Notify,
    raft: openraft::Raft<Types>,
    reasons: Mutex<Reasons>,
    /// Shared by answers to appends and to candidates. An early election excludes them.
    answers: RwLock<()>,
    /// Time between the end of the lease and an election, as a fraction of the lease. It is random,
    /// because members that start elections at the same time split the votes.
    spread: f64,
}

/// Reasons against an election by this member.
#[derive(Default)]
struct Reasons {
    has_leader: bool,
    takes_snapshot: bool,
}

impl GrantedLease {
    pub(crate) fn new(raft: openraft::Raft<Types>) -> Self {
        // If openraft's own lease is longer, openraft waits for it too.
        let spread = rand::random_range(0.33..0.66);
        let (granted, shortened) = (watch::Sender::new(None), Notify::new());
        let (reasons, answers) = (Mutex::default(), RwLock::new(()));
        Self { granted, shortened, raft, reasons, answers, spread }
    }

    /// Grants the leader a lease from `received_at` on. Replaces the lease of an earlier append, also
    /// by a shorter one. Appends may be answered in another order than they arrived.
    pub(crate) fn grant(&self, received_at: Instant, lease: Duration) {
        self.granted.send_if_modified(|granted| {
            if granted.is_some_and(|(before, _)| received_at < before) {
                return false;
            }
            let before = granted.replace((received_at, lease));
            if before.is_some_and(|(before, longer)| received_at + lease < before + longer) {
                self.shortened.notify_one();
            }
            true
        });
    }

    /// Whether this member must not vote for another leader.
    pub(crate) fn is_valid(&self) -> bool {
        self.valid_until().is_some()
    }

    fn valid_until(&self) -> Option<Instant> {
        let end = self.granted.borrow().map(|(received_at, lease)| received_at + lease);
        end.filter(|end| Instant::now() < *end)
    }

    /// Waits until the present lease, or else the next one, ends without a renewal.
    pub(crate) async fn expired(&self) {
        let mut granted = self.granted.subscribe();
        if !self.is_valid() {
            // The sender is a part of `self`, so this cannot fail.
            let _ = granted.changed().await;
        }
        while let Some(end) = self.valid_until() {
            sleep_until(end).await;
        }
    }

    /// Held from the arrival of an append or of a request for a vote until its answer.
    pub(crate) async fn answering(&self) -> RwLockReadGuard<'_, ()> {
        self.answers.read().await
    }

    /// Keeps this member from granting a lease or a vote. `None` while it answers a request.
    pub(crate) fn stop_answering(&self) -> Option<RwLockWriteGuard<'_, ()>> {
        self.answers.try_write().ok()
    }

    /// Whether this member takes a snapshot, and therefore gets no appends.
    pub(crate) fn is_paused(&self) -> bool {
        self.reasons.lock().unwrap_or_else(PoisonError::into_inner).takes_snapshot
    }

    /// Keeps this member from starting an election while it takes a snapshot.
    pub(crate) fn pause_elections(&self, paused: bool) {
        self.change(|reasons| reasons.takes_snapshot = paused);
    }

    fn change(&self, change: impl FnOnce(&mut Reasons)) {
        let mut reasons = self.reasons.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut reasons);
        self.raft.runtime_config().elect(!reasons.has_leader && !reasons.takes_snapshot);
    }

    /// Starts no election until a leader sends an append, for `time_limit` at most. Without this, a
    /// former leader would raise its term soon after its start, and depose its successor.
    pub(crate) async fn wait_for_leader(&self, time_limit: Duration) {
        self.change(|reasons| reasons.has_leader = true);
        let mut granted = self.granted.subscribe();
        let _ = timeout(time_limit, granted.wait_for(Option::is_some)).await;
    }

    /// Allows elections once the lease is over. Runs until the owner drops it.
    pub(crate) async fn run(&self, heartbeat: Duration) {
        let mut granted = self.granted.subscribe();
        loop {
            let lease = *granted.borrow_and_update();
            let until =
                lease.map(|(received_at, lease)| received_at + lease.mul_f64(1.0 + self.spread));
            match until.filter(|until| Instant::now() < *until) {
                Some(until) => {
                    self.change(|reasons| reasons.has_leader = true);
                    tokio::select! {
                        () = sleep_until(until) => {}
                        () = self.shortened.notified() => continue,
                    }
                    if until.elapsed() > heartbeat {
                        // This process was paused. First read the heartbeats in its socket.
                        sleep(2 * heartbeat).await;
                    }
                }
                None => {
                    self.change(|reasons| reasons.has_leader = false);
                    if granted.changed().await.is_err() {
                        return;
                    }
                }
            }
        }
    }
}
