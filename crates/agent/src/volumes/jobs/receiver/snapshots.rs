//! Receives the snapshots of a pooled volume.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use swarm_proto::v1::transfer_request::{HistoryRecord, OfferHistory, Publish, Snapshot};
use swarm_proto::v1::transfer_response::End;
use swarm_proto::{field, v1};
use swarm_storage::transfer::btrfs;
use swarm_storage::volumes::{KeptSnapshot, NewVolume, StagingDir, VolumeSnapshot};
use swarm_types::Volume;
use swarm_types::fault::JobFault;
use swarm_types::history::HistorySnapshot;
use swarm_types::object::volume_image::{ImageRecord, MAX_RECORDS};
use swarm_types::object::volume_job::VolumeJob;
use tokio::io::duplex;
use tokio::time::sleep;

use super::{PIECE, Requests, forward};
use crate::volumes::jobs::job::{copy_name, new_mark};
use crate::volumes::{CopyFailure, NodeVolumes};

/// How often a running transfer checks that the pool still has room for this node's own volumes.
const SPACE_INTERVAL: Duration = Duration::from_millis(100);

/// One volume of a granted transfer.
pub(super) struct Receiver<'a> {
    pub(super) node: &'a NodeVolumes,
    pub(super) job: &'a VolumeJob,
    pub(super) volume: &'a Volume,
    pub(super) staging: &'a StagingDir,
}

impl Receiver<'_> {
    pub(super) async fn list(&self) -> Result<End, CopyFailure> {
        let snapshots = self.parents().await?.iter().map(|it| field::put_id(it.id)).collect();
        Ok(End { snapshots, ..End::default() })
    }

    /// The only snapshots that a stream may build on: it can read all files of its parent.
    async fn parents(&self) -> Result<Vec<VolumeSnapshot>, CopyFailure> {
        let runtime = &self.node.runtime;
        let obsolete = self.node.jobs.list.borrow().as_ref().map(|it| it.obsolete.clone());
        let mut parents = self.staging.snapshots().await?;
        for copy in runtime.storage().reported_volumes().await? {
            let Some(mark) = copy.mark.filter(|it| it.volume == self.volume.id) else { continue };
            let mut going = obsolete.iter().flatten().filter(|it| it.snapshot.is_empty());
            if going.all(|it| it.copy != Some(mark.id)) {
                parents.extend(runtime.storage().volume_snapshots(&copy.name).await?);
            }
        }
        Ok(parents)
    }

    /// The files of one of these, or of a snapshot in this volume's history.
    async fn parent(&self, id: &[u8]) -> Result<PathBuf, CopyFailure> {
        let history = self.node.runtime.storage().history_of(self.volume.id).await?;
        match history.into_iter().find(|it| field::put_id(it.about.id) == id) {
            Some(kept) => Ok(kept.path),
            None => Ok(find(self.parents().await?, id)?.path),
        }
    }

    pub(super) async fn answer_offer(&self, offer: OfferHistory) -> Result<End, CopyFailure> {
        let runtime = &self.node.runtime;
        let offered =
            offer.snapshots.into_iter().filter_map(|it| checked(self.volume, it)).collect();
        let wanted = runtime.storage().wanted_history(self.volume.id, offered).await?;
        let own = runtime.storage().history_of(self.volume.id).await?;
        Ok(End {
            snapshots: own.iter().map(|it| field::put_id(it.about.id)).collect(),
            wanted: wanted.into_iter().map(field::put_id).collect(),
            ..End::default()
        })
    }

    async fn keep_as_history(
        &self,
        record: HistoryRecord,
        path: PathBuf,
    ) -> Result<End, CopyFailure> {
        let invalid = || CopyFailure::bug("the sender's record of a snapshot is invalid");
        let about = record.about.and_then(|it| checked(self.volume, it)).ok_or_else(invalid)?;
        // A restored copy reports these records, and the managers refuse a whole report with a bad one.
        let images = record.images.into_iter().take(MAX_RECORDS);
        let images: Option<Vec<_>> =
            images.map(|it| ImageRecord::try_from(it).ok().filter(ImageRecord::is_valid)).collect();
        let images = images.ok_or_else(invalid)?;
        let id = field::put_id(about.id);
        let snapshot = KeptSnapshot { about, labels: record.labels, images, path };
        let is_kept = self.staging.keep_received(snapshot).await?;
        Ok(End { snapshots: Vec::from_iter(is_kept.then_some(id)), ..End::default() })
    }

    pub(super) async fn receive(
        &self,
        snapshot: Snapshot,
        requests: Requests,
    ) -> Result<End, CopyFailure> {
        let runtime = &self.node.runtime;
        let id = field::id(&snapshot.id, "id").map_err(|it| CopyFailure::bug(&it.to_string()))?;
        let parent = match &snapshot.parent {
            Some(parent) => Some(self.parent(parent).await?),
            None => None,
        };
        let capacity = runtime.storage().reserve_in_pool(snapshot.bytes).await?;
        let target = self.staging.begin_snapshot(self.volume.name()).await?;
        let (writer, reader) = duplex(PIECE);
        // A stream that rewrites one block forever would never fill the pool.
        let max_bytes = capacity.saturating_mul(2);
        let storage = runtime.storage();
        let received =
            btrfs::receive(storage.pool_root(), &target, parent.as_deref(), reader, max_bytes);
        let received = tokio::select! {
            received = received => received,
            full = self.watch_space() => match full? {},
            never = forward(requests, writer) => match never {},
        };
        // A full pool is the better explanation of a failure, and a short stream can fill it too.
        runtime.storage().reserve_in_pool(0).await?;
        received?;
        if let Some(record) = snapshot.history {
            return self.keep_as_history(record, target).await;
        }
        self.staging.complete_snapshot(id).await?;
        Ok(End::default())
    }

    async fn watch_space(&self) -> Result<Infallible, CopyFailure> {
        loop {
            sleep(SPACE_INTERVAL).await;
            self.node.runtime.storage().reserve_in_pool(0).await?;
        }
    }

    pub(super) async fn publish(&self, wanted: Publish) -> Result<End, CopyFailure> {
        let snapshot = find(self.staging.snapshots().await?, &wanted.snapshot)?;
        let peer = self.job.peer.ok_or(JobFault::NoPeer)?;
        let name = copy_name(self.volume);
        let copy = NewVolume { name: name.to_owned(), labels: wanted.labels, ..Default::default() };
        self.staging.stage_snapshot(copy, snapshot, peer).await?;
        let mark = new_mark(self.volume, self.job.id);
        self.staging.publish(name, mark, self.volume.images.clone()).await?;
        Ok(End::default())
    }
}

/// The sender must not file a snapshot under another volume or stack, or under a future generation.
fn checked(volume: &Volume, claimed: v1::HistorySnapshot) -> Option<HistorySnapshot> {
    let claimed = HistorySnapshot::try_from(claimed).ok()?;
    (claimed.generation <= volume.generation).then(|| HistorySnapshot {
        volume: volume.id,
        name: volume.name().to_owned(),
        stack: volume.stack.clone(),
        ..claimed
    })
}

/// A snapshot can expire between two steps of a transfer.
fn find(snapshots: Vec<VolumeSnapshot>, id: &[u8]) -> Result<VolumeSnapshot, JobFault> {
    snapshots.into_iter().find(|it| field::put_id(it.id) == id).ok_or(JobFault::RoundInterrupted)
}
