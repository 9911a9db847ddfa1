//! The lease that this follower granted its leader: each append carries it, and within it the
//! follower starts no election and votes for no other member, unless that leader has resigned.
//!
//! openraft has such a lease too, but with a fixed time that also runs while this process is
//! paused. A follower on a busy host would start an election as soon as it runs again, although
//! heartbeats of its leader wait in its socket.

use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::state_machine::OpenRaft;

/// The time of the leader's last append with its lease, and whether this member may start an
/// election.
pub(crate) struct GrantedLease {
    granted: watch::Sender<Option<(Instant, Duration)>>,
    /// Wakes the election timer when the leader shortens its lease, as after a lower `--election-timeout`.
    shortened: Notify,
    raft: OpenRaft,
    /// The leader has been silent for the election timeout.
    timed_out: watch::Sender<bool>,
    /// Cancelled by tests that allow no election after a timeout.
    #[cfg(test)]
    pub(crate) timer: tokio_util::sync::CancellationToken,
    /// Time between the end of the lease and an election, as a fraction of the lease. It is random,
    /// because members that start elections at the same time split the votes.
    spread: f64,
}

impl GrantedLease {
    pub(crate) fn new(raft: OpenRaft) -> Self {
        // If openraft's own lease is longer, openraft waits for it too.
        let spread = rand::random_range(0.33..0.66);
        let granted = watch::Sender::new(None);
        let shortened = Notify::new();
        Self {
            granted,
            shortened,
            raft,
            timed_out: watch::Sender::new(false),
            #[cfg(test)]
            timer: Default::default(),
            spread,
        }
    }

    /// Grants the leader a lease that starts at `received_at`. Replaces the lease of an earlier append, even
    /// if the new lease is shorter. Concurrent appends may call this out of order.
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

    /// Whether the leader has been silent for the election timeout. openraft names that leader until
    /// a pre-vote succeeds, which never happens in a minority.
    pub(crate) fn timed_out(&self) -> watch::Receiver<bool> {
        self.timed_out.subscribe()
    }

    fn set_timed_out(&self, timed_out: bool) {
        #[cfg(test)]
        let timed_out = timed_out && !self.timer.is_cancelled();
        self.raft.runtime_config().elect(timed_out);
        self.timed_out.send_if_modified(|before| std::mem::replace(before, timed_out) != timed_out);
    }

    /// Allows elections once the lease is over. After a restart, the last known leader times out after
    /// `grace`. Runs until the owner drops it.
    pub(crate) async fn run(&self, heartbeat: Duration, grace: Duration) {
        let mut granted = self.granted.subscribe();
        let _ = timeout(grace, granted.wait_for(Option::is_some)).await;
        loop {
            let lease = *granted.borrow_and_update();
            let until =
                lease.map(|(received_at, lease)| received_at + lease.mul_f64(1.0 + self.spread));
            match until.filter(|until| Instant::now() < *until) {
                Some(until) => {
                    self.set_timed_out(false);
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
                    self.set_timed_out(true);
                    if granted.changed().await.is_err() {
                        return;
                    }
                }
            }
        }
    }
}
