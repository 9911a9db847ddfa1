//! Sends the snapshots of a volume's history that the receiver of a round or a move lacks.
//!
//! The snapshots since the last transfer go first, in order, and the new copy builds on the last one. So
//! each change crosses the network once, and takes the receiver's space once. Older snapshots are backfilled
//! from the newest to the oldest. No failure here fails the round or the move.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use swarm_proto::v1::transfer_request::open::Step;
use swarm_proto::v1::transfer_request::{HistoryRecord, OfferHistory, Snapshot};
use swarm_proto::{field, v1};
use swarm_storage::transfer::{Progress, btrfs};
use swarm_storage::volumes::{KeptSnapshot, VolumeSnapshot};
use swarm_types::fault::CopyFault;
use swarm_types::history::SnapshotReason;
use swarm_types::{Timestamp, VolumeId};
use tokio::io::duplex;
use tokio::time::{Instant, timeout};
use tracing::{debug, warn};

use super::job::Job;
use super::link::Target;
use super::receiver::PIECE;
use crate::volumes::CopyFailure;

/// The newest snapshots that fit into one message.
const MAX_OFFERED: usize = 1500;
/// After a failed backfill, the next one waits for this many budgets.
const BACKFILL_PAUSE: u32 = 20;

/// The time and the bandwidth that history may take in a transfer.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    pub(super) started: Instant,
    /// No snapshot starts after this time, and a backfilled one may take this long.
    pub(super) time: Duration,
    /// Bytes per second for the changes since the last transfer.
    pub(super) rate_limit: Option<u64>,
    /// Bytes per second for older snapshots.
    pub(super) backfill_rate: Option<u64>,
}

/// When the backfill of a volume to a peer address may be tried again. A snapshot that exceeds the budget
/// must not waste that time in every round.
#[derive(Debug, Default)]
pub(super) struct Backfills(Mutex<BTreeMap<(VolumeId, String), Instant>>);

impl Backfills {
    fn paused(&self) -> MutexGuard<'_, BTreeMap<(VolumeId, String), Instant>> {
        let mut paused = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        paused.retain(|_, until| *until > Instant::now());
        paused
    }
}

/// A snapshot that both nodes have.
#[derive(Clone)]
pub(super) struct Parent {
    pub(super) id: Vec<u8>,
    pub(super) path: PathBuf,
    taken_at: Timestamp,
}

impl Parent {
    pub(super) fn of_transfer(snapshot: &VolumeSnapshot) -> Self {
        let age = snapshot.created_at.duration_since(UNIX_EPOCH).unwrap_or_default();
        let taken_at = Timestamp(0).after(age);
        Self { id: field::put_id(snapshot.id), path: snapshot.path.clone(), taken_at }
    }

    fn of_history(KeptSnapshot { about, path, .. }: &KeptSnapshot) -> Self {
        Self { id: field::put_id(about.id), path: path.clone(), taken_at: about.taken_at }
    }
}

/// The transfer of one volume's history.
pub(super) struct HistorySender<'a> {
    job: &'a Job,
    target: &'a Target,
    budget: Budget,
    /// The snapshot of the last transfer.
    common: Option<Parent>,
    /// The history that both nodes have.
    shared: Vec<KeptSnapshot>,
}

impl<'a> HistorySender<'a> {
    pub(super) fn new(
        job: &'a Job,
        target: &'a Target,
        budget: Budget,
        common: Option<Parent>,
    ) -> Self {
        Self { job, target, budget, common, shared: Vec::new() }
    }

    /// Returns a better parent than the last transfer's for the next snapshot of the `current` files.
    pub(super) async fn run(mut self, current: &Path) -> Option<Parent> {
        if let Err(error) = self.send_wanted(current).await {
            warn!(volume = %self.target.volume, %error, "cannot send all of a volume's history");
        }
        self.newest_parent(current)
    }

    fn newest_parent(&self, current: &Path) -> Option<Parent> {
        let since = self.common.as_ref().map(|it| it.taken_at);
        let newer = self.shared.iter().filter(|it| Some(it.about.taken_at) > since);
        let related = newer.filter(|it| it.is_related_to(current));
        related.max_by_key(|it| it.about.taken_at).map(Parent::of_history)
    }

    async fn send_wanted(&mut self, current: &Path) -> Result<(), CopyFailure> {
        let wanted = self.offer().await?;
        // The first copy protects the volume, so nothing may delay it.
        let Some(base) = self.newest_parent(current).or_else(|| self.common.clone()) else {
            return Ok(());
        };
        let is_recent =
            |it: &KeptSnapshot| it.about.taken_at > base.taken_at && it.is_related_to(current);
        let (recent, mut older): (Vec<_>, Vec<_>) = wanted.into_iter().partition(is_recent);
        let Budget { started, time, rate_limit, backfill_rate } = self.budget;
        for snapshot in recent {
            // Periodic snapshots leave some time for the restore points after them.
            let limit =
                if snapshot.about.reason == SnapshotReason::Periodic { time * 3 / 4 } else { time };
            if started.elapsed() < limit {
                self.send(snapshot, rate_limit).await?;
            }
        }
        let backfills = &self.job.node.jobs.backfills;
        let key = (self.target.volume, self.job.spec.peer_addr.clone());
        // After a restore, the receiver has no copy that could take over, so the round must not wait.
        if self.common.is_none() || backfills.paused().contains_key(&key) {
            return Ok(());
        }
        while let Some(snapshot) = older.pop()
            && started.elapsed() < time
        {
            let late = |_| Err(CopyFault::PeerTimedOut { limit: time }.into());
            let sent = timeout(time, self.send(snapshot, backfill_rate)).await.unwrap_or_else(late);
            if sent.is_err() {
                backfills.paused().insert(key, Instant::now() + time * BACKFILL_PAUSE);
                return sent;
            }
        }
        Ok(())
    }

    /// Learns what the receiver has, and returns what it wants, oldest first.
    async fn offer(&mut self) -> Result<Vec<KeptSnapshot>, CopyFailure> {
        let mut own = self.job.runtime().storage().history_of(self.target.volume).await?;
        if own.is_empty() {
            return Ok(own);
        }
        own.drain(..own.len().saturating_sub(MAX_OFFERED));
        let snapshots = own.iter().map(description).collect();
        let end = self.target.call(Step::OfferHistory(OfferHistory { snapshots })).await?;
        let mut wanted = Vec::new();
        for snapshot in own {
            let id = field::put_id(snapshot.about.id);
            if end.snapshots.contains(&id) {
                self.shared.push(snapshot);
            } else if end.wanted.contains(&id) {
                wanted.push(snapshot);
            }
        }
        Ok(wanted)
    }

    /// Sends a snapshot as the difference to the shared one that is closest in time.
    async fn send(
        &mut self,
        snapshot: KeptSnapshot,
        rate_limit: Option<u64>,
    ) -> Result<(), CopyFailure> {
        let mut parents = Vec::from_iter(self.shared.iter().map(Parent::of_history));
        parents.extend(self.common.clone());
        parents.sort_by_key(|it| it.taken_at.0.abs_diff(snapshot.about.taken_at.0));
        let parent = parents.into_iter().find(|it| snapshot.is_related_to(&it.path));
        let step = Step::Snapshot(Snapshot {
            id: field::put_id(snapshot.about.id),
            parent: parent.as_ref().map(|it| it.id.clone()),
            bytes: 0,
            history: Some(HistoryRecord {
                about: Some(description(&snapshot)),
                labels: snapshot.labels.clone(),
                images: snapshot.images.iter().map(Into::into).collect(),
            }),
        });
        let storage = self.job.runtime().storage();
        let pool = storage.pool_root();
        let parent = parent.as_ref().map(|it| it.path.as_path());
        let (writer, reader) = duplex(PIECE);
        let progress = Progress::default();
        let sent = btrfs::send(pool, &snapshot.path, parent, writer, rate_limit, &progress);
        let (end, bytes) = tokio::try_join!(self.target.exchange(step, reader), sent)?;
        debug!(volume = snapshot.about.name, bytes, "sent history");
        if !end.snapshots.is_empty() {
            self.shared.push(snapshot);
        }
        Ok(())
    }
}

/// Leaves out the names, which the receiver knows.
fn description(snapshot: &KeptSnapshot) -> v1::HistorySnapshot {
    let full = v1::HistorySnapshot::from(&snapshot.about);
    v1::HistorySnapshot { name: String::new(), stack: String::new(), ..full }
}
