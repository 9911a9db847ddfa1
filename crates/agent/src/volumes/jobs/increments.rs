//! Sends snapshots of a pooled volume, each as the difference to one that the receiver has.

use swarm_proto::field;
use swarm_proto::v1::transfer_request::open::Step;
use swarm_proto::v1::transfer_request::{ListSnapshots, Publish, Snapshot};
use swarm_storage::transfer::{Error, btrfs};
use swarm_storage::volumes::{StagingDir, Volume, VolumeSnapshot};
use swarm_types::CopyId;
use swarm_types::fault::{CopyFault, JobFault};
use tokio::io::duplex;
use tracing::info;

use super::history::{Budget, HistorySender, Parent};
use super::job::Job;
use super::link::Target;
use super::receiver::PIECE;
use crate::volumes::CopyFailure;
use crate::volumes::local_snapshot::LocalSnapshot;

/// The transfer of one pooled volume.
pub(super) struct Increments<'j> {
    job: &'j Job,
    staging: &'j StagingDir,
    target: Target,
    source: Volume,
    /// The newest snapshot that both nodes have.
    pub(super) common: Option<VolumeSnapshot>,
    /// The newest one that both still have if this job fails.
    lasting: Option<CopyId>,
    /// A snapshot of the history that both nodes have, and that is newer than `common`.
    closer: Option<Parent>,
    /// The space that a full copy needs; 0 if none is due.
    full_bytes: u64,
}

impl<'j> Increments<'j> {
    /// Asks the receiver for its snapshots. Returns `None` if an earlier attempt has completed the copy.
    pub(super) async fn open(
        job: &'j Job,
        staging: &'j StagingDir,
        target: Target,
        source: Volume,
    ) -> Result<Option<Self>, CopyFailure> {
        let end = target.call(Step::ListSnapshots(ListSnapshots {})).await?;
        if end.is_complete {
            return Ok(None);
        }
        let newest_common = |own: Vec<VolumeSnapshot>| {
            own.into_iter().rfind(|it| end.snapshots.contains(&field::put_id(it.id)))
        };
        let kept = newest_common(job.runtime().storage().volume_snapshots(&source.name).await?);
        let lasting = kept.as_ref().map(|it| it.id);
        let common = newest_common(staging.snapshots().await?).or(kept);
        let mut full_bytes = 0;
        if common.is_none() {
            full_bytes = swarm_storage::transfer::usage(&source.mountpoint).await?.bytes;
            job.estimate().total_bytes += full_bytes;
        }
        Ok(Some(Self { job, staging, target, source, common, lasting, closer: None, full_bytes }))
    }

    /// Sends the history that the receiver lacks. The next snapshot builds on it.
    pub(super) async fn send_history(&mut self, budget: Budget) {
        let common = self.common.as_ref().map(Parent::of_transfer);
        let sender = HistorySender::new(self.job, &self.target, budget, common);
        self.closer = sender.run(&self.source.mountpoint).await;
    }

    /// Takes a snapshot, and sends it.
    pub(super) async fn send_current(
        &mut self,
        rate_limit: Option<u64>,
    ) -> Result<(), CopyFailure> {
        let rules = self.job.pause_rules();
        let snapshot =
            LocalSnapshot::take_pooled(self.job.runtime(), &self.source, self.staging, rules)
                .await?;
        self.send(snapshot, rate_limit).await
    }

    /// Returns when the snapshot is on the receiver's disk. `rate_limit` is in bytes per second.
    pub(super) async fn send(
        &mut self,
        snapshot: VolumeSnapshot,
        rate_limit: Option<u64>,
    ) -> Result<(), CopyFailure> {
        if let Some(parent) = self.closer.take() {
            match self.stream(&snapshot, Some(parent), rate_limit).await {
                Ok(()) => {
                    self.common = Some(snapshot);
                    return Ok(());
                }
                // Either node may have deleted that parent since.
                Err(error) if is_btrfs_failure(&error) || is_refusal(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let parent = self.common.as_ref().map(Parent::of_transfer);
        let ended = self.stream(&snapshot, parent, rate_limit).await;
        if let Some(parent) = &self.common
            && ended.as_ref().is_err_and(is_btrfs_failure)
        {
            // The same difference would fail again, so the next attempt must do without this parent.
            self.job
                .runtime()
                .storage()
                .remove_volume_snapshot(&self.source.name, parent.id)
                .await?;
        }
        ended?;
        self.common = Some(snapshot);
        Ok(())
    }

    async fn stream(
        &self,
        snapshot: &VolumeSnapshot,
        parent: Option<Parent>,
        rate_limit: Option<u64>,
    ) -> Result<(), Error> {
        let step = Step::Snapshot(Snapshot {
            id: field::put_id(snapshot.id),
            parent: parent.as_ref().map(|it| it.id.clone()),
            bytes: if parent.is_some() { 0 } else { self.full_bytes },
            history: None,
        });
        let storage = self.job.runtime().storage();
        let pool = storage.pool_root();
        let parent = parent.as_ref().map(|it| it.path.as_path());
        let (writer, reader) = duplex(PIECE);
        let sent = btrfs::send(pool, &snapshot.path, parent, writer, rate_limit, &self.job.copied);
        let (_, bytes) = tokio::try_join!(self.target.exchange(step, reader), sent)?;
        info!(
            volume = self.source.name,
            bytes,
            is_incremental = parent.is_some(),
            "sent a snapshot"
        );
        Ok(())
    }

    /// Makes the last sent snapshot a volume of the receiver.
    pub(super) async fn publish(&self) -> Result<(), CopyFailure> {
        let sent = self.common.clone().ok_or_else(|| CopyFailure::bug("no snapshot was sent"))?;
        let peer = self.job.spec.peer.ok_or(JobFault::NoPeer)?;
        let step = Publish { snapshot: field::put_id(sent.id), labels: self.source.labels.clone() };
        self.staging.keep_snapshot(sent, &self.source.name, peer, self.lasting).await?;
        self.target.call(Step::Publish(step)).await?;
        Ok(())
    }
}

fn is_refusal(error: &Error) -> bool {
    matches!(error, Error::Fault(CopyFault::PeerFailed { .. }))
}

/// True if btrfs could not produce or apply a stream, although the connection and the pool were fine.
fn is_btrfs_failure(error: &Error) -> bool {
    let fault = match CopyFault::from(error) {
        CopyFault::PeerFailed { cause: Some(cause), .. } => CopyFault::from(*cause),
        own => own,
    };
    matches!(fault, CopyFault::ProgramFailed { .. } | CopyFault::Invalid { .. })
}

#[cfg(test)]
mod tests {
    use swarm_types::fault::Output;

    use super::*;

    #[test]
    fn only_a_failure_of_btrfs_gives_up_the_parent() {
        let output = Output::default;
        let remote = |fault: CopyFault| CopyFault::PeerFailed {
            cause: Some(Box::new(fault.to_fault())),
            output: output(),
        };
        let btrfs = CopyFault::ProgramFailed { program: "btrfs".into(), output: output() };
        for (fault, expected) in [
            (btrfs.clone(), true),
            (remote(btrfs), true),
            (remote(CopyFault::PoolFull { needed: 2, free: 1 }), false),
            (CopyFault::PeerUnreachable { address: "w1".into(), output: output() }, false),
        ] {
            assert_eq!(is_btrfs_failure(&Error::Fault(fault.clone())), expected, "{fault}");
        }
    }
}
