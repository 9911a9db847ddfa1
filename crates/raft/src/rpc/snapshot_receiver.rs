//! Receives a snapshot from the leader.

use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, AppendError};
use openraft::rt::WatchReceiver as _;
use swarm_proto::v1::snapshot_part::Part;
use swarm_proto::v1::{self, RaftResponse, SnapshotPart};
use tokio::time::timeout;
use tonic::Status;

use super::Response;
use super::server::{RaftService, check_elected, malformed, stopped};
use crate::raft::Raft;
use crate::records::{put_vote, required, snapshot, vote};
use crate::snapshot::{IncomingSnapshot, SnapshotFile, TransferError};
use crate::state_machine::raft_snapshot;
use crate::types::{SnapshotMeta, Vote};

/// Maximum time between two parts of a snapshot.
const PART_TIMEOUT: Duration = Duration::from_secs(10);

impl RaftService {
    /// Receives a snapshot. If the caller is cut off, the chunks that arrived stay for the next
    /// attempt.
    pub(crate) async fn receive(
        &self,
        mut parts: impl Stream<Item = Result<SnapshotPart, Status>> + Send + Unpin + 'static,
    ) -> Result<RaftResponse, Status> {
        let lock = self.receiving.clone().try_lock_owned();
        let lock = lock.map_err(|_| Status::resource_exhausted("another snapshot is arriving"))?;
        let this = self.clone();
        // A task, because it must not be cancelled with the call. It ends when the parts do.
        let done = self.raft.spawn(async move {
            let _lock = lock;
            // A member that starts far behind often writes a snapshot of its own at this moment.
            let _snapshot_lock = timeout(PART_TIMEOUT, this.raft.snapshots().lock())
                .await
                .map_err(|_| Status::resource_exhausted("another snapshot is being written"))?;
            this.install_parts(&mut parts).await
        });
        done.await.map_err(|_| Status::unavailable("raft was shut down"))?
    }

    async fn install_parts(
        &self,
        parts: &mut (impl Stream<Item = Result<SnapshotPart, Status>> + Send + Unpin),
    ) -> Result<RaftResponse, Status> {
        let (from, part) = self.next(parts).await?;
        let Part::Offer(offer) = part else {
            return Err(Status::invalid_argument("a snapshot must begin with an offer"));
        };
        let leader = vote(required(offer.vote, "vote").map_err(malformed)?);
        let meta = required(offer.snapshot, "description").and_then(snapshot).map_err(malformed)?;
        check_elected(&leader)?;
        if let Some(vote) = self.has_applied(leader, &meta).await? {
            return Ok(self.installed(from, vote));
        }
        let begun = self.raft.snapshots().begin(meta.clone(), offer.skipped_chunks).await;
        let mut incoming = begun.map_err(transfer_failed)?;
        let used = match self.receive_chunks(parts, &mut incoming).await {
            // If this fails, raft has stopped. The next start removes the file unless the manifest names it.
            Ok(file) => Ok(self.raft.install_snapshot(leader, meta, file).await?),
            Err(Interrupted::Connection(status)) => {
                incoming.keep().await.map_err(|error| stopped(&error))?;
                return Err(status);
            }
            Err(Interrupted::Content(status)) => Err(status),
        };
        let closed = incoming.close().await;
        let vote = used?;
        closed.map_err(|error| stopped(&error))?;
        Ok(self.installed(from, vote))
    }

    fn installed(&self, to: u64, vote: Vote) -> RaftResponse {
        self.raft.peers().response(to, Response::Installed(put_vote(vote)))
    }

    /// The vote of this member if it has applied the entries of the snapshot. That happens when the
    /// sender did not wait for the end of an earlier transfer.
    async fn has_applied(&self, leader: Vote, meta: &SnapshotMeta) -> Result<Option<Vote>, Status> {
        let raft = self.raft.openraft();
        let last = meta.last_log_id;
        if last.is_none() || raft.metrics().borrow_watched().last_applied < last {
            return Ok(None);
        }
        // An applied entry may not be synced yet. The answer to an append waits for that.
        let empty = AppendEntriesRequest {
            vote: leader,
            prev_log_id: last,
            entries: Vec::new(),
            leader_commit: last,
        };
        Ok(match raft.append_entries(empty).await.map_err(|error| stopped(&error))? {
            Ok(_) => Some(leader),
            Err(AppendError::HigherVote(vote)) => Some(vote),
            Err(AppendError::Conflict { .. }) => None,
        })
    }

    async fn receive_chunks(
        &self,
        parts: &mut (impl Stream<Item = Result<SnapshotPart, Status>> + Send + Unpin),
        incoming: &mut IncomingSnapshot,
    ) -> Result<SnapshotFile, Interrupted> {
        let invalid = |error| Interrupted::Content(transfer_failed(error));
        loop {
            match self.next(parts).await.map_err(Interrupted::Connection)?.1 {
                Part::Piece(v1::SnapshotPiece { data, ends_chunk }) => {
                    incoming.write(&data, ends_chunk).await.map_err(invalid)?;
                }
                Part::Digest(digest) => return incoming.finish(&digest).await.map_err(invalid),
                Part::Offer(_) => {
                    return Err(Interrupted::Content(Status::invalid_argument("two offers")));
                }
            }
        }
    }

    async fn next(
        &self,
        parts: &mut (impl Stream<Item = Result<SnapshotPart, Status>> + Send + Unpin),
    ) -> Result<(u64, Part), Status> {
        let late = |_| Status::deadline_exceeded("the next part of the snapshot is late");
        let part = timeout(PART_TIMEOUT, parts.next()).await.map_err(late)?;
        let part = part.ok_or_else(|| Status::invalid_argument("the snapshot has no end"))??;
        self.check_receiver(part.epoch, part.to)?;
        Ok((part.from, required(part.part, "part").map_err(malformed)?))
    }
}

/// Why a snapshot did not arrive.
enum Interrupted {
    /// The chunks that arrived are valid.
    Connection(Status),
    Content(Status),
}

fn transfer_failed(error: TransferError) -> Status {
    match error {
        TransferError::Invalid(why) => Status::invalid_argument(why),
        TransferError::Stopped(reason) => Status::unavailable(reason.to_string()),
    }
}

impl Raft {
    /// Makes openraft use a snapshot that is complete on disk.
    async fn install_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        file: SnapshotFile,
    ) -> Result<Vote, Status> {
        let snapshot = raft_snapshot((meta, file));
        let installed = self.openraft().install_full_snapshot(vote, snapshot).await;
        installed.map(|response| response.vote).map_err(|error| stopped(&error))
    }
}
