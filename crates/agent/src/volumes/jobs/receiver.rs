//! The receiving side of a move and of a standby copy.
//!
//! The job that the managers list for this node is the grant. The sender chooses only among its
//! volumes and among fixed steps, and supplies no path or argument.

mod snapshots;

use std::convert::Infallible;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_proto::v1::transfer_request::open::Step;
use swarm_proto::v1::transfer_request::{self, Prepare};
use swarm_proto::v1::transfer_response::{self, End};
use swarm_proto::{field, v1};
use swarm_storage::transfer::{Pass, Usage};
use swarm_storage::volumes::{NewVolume, StagingDir};
use swarm_types::fault::{CopyFault, Output};
use swarm_types::object::volume_job::VolumeJob;
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::{OperationId, Volume, VolumeId};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex, split};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status, Streaming};
use tracing::warn;

use super::JobList;
use super::job::{copy_name, is_published, new_mark, pull_images};
use crate::backoff::Backoff;
use crate::peer::Peer;
use crate::volumes::{CopyFailure, NodeVolumes};

/// Maximum number of bytes in one message.
pub(super) const PIECE: usize = 128 << 10;
/// Maximum number of in-flight messages to the peer.
pub(super) const IN_FLIGHT: usize = 4;
/// How long a call waits for its first message, and for a grant that has not arrived yet.
const GRANT_TIMEOUT: Duration = Duration::from_secs(10);

type Requests = Streaming<v1::TransferRequest>;
type Answers = mpsc::Sender<Result<v1::TransferResponse, Status>>;

/// The job that lets the peer send that volume.
fn granted(list: Option<&JobList>, peer: Peer, operation: OperationId) -> Option<&VolumeJob> {
    let has_key = |job: &VolumeJob| job.peer_keys.iter().any(|key| *key == peer.key);
    let job = list?.job(operation);
    job.filter(|job| job.is_receiver && job.peer == Some(peer.node) && has_key(job))
}

impl NodeVolumes {
    /// Serves one call of `Peers.Transfer`. Returns after the last answer is queued.
    ///
    /// # Errors
    ///
    /// `PERMISSION_DENIED` without a grant, `UNAVAILABLE` if the sender may try again, and
    /// `FAILED_PRECONDITION` if the step fails.
    pub fn receive(
        &self,
        peer: Peer,
        mut requests: Requests,
        answers: Answers,
    ) -> BoxFuture<'_, Result<(), Status>> {
        Box::pin(async move {
            let invalid =
                |error: swarm_proto::DecodeError| Status::invalid_argument(error.to_string());
            let first = timeout(GRANT_TIMEOUT, requests.message()).await.unwrap_or(Ok(None))?;
            let Some(transfer_request::Part::Open(open)) = first.and_then(|first| first.part)
            else {
                return Err(Status::invalid_argument("a transfer must begin with an open message"));
            };
            let operation: OperationId =
                field::id(&open.operation, "operation").map_err(invalid)?;
            let volume: VolumeId = field::id(&open.volume, "volume").map_err(invalid)?;
            let step = open.step.ok_or_else(|| Status::invalid_argument("a step is missing"))?;
            let mut list = self.jobs.list.subscribe();
            let arrived = list.wait_for(|list| granted(list.as_ref(), peer, operation).is_some());
            drop(timeout(GRANT_TIMEOUT, arrived).await);
            let denied =
                || Status::permission_denied("the managers have not granted this transfer");
            let job =
                granted(list.borrow().as_ref(), peer, operation).cloned().ok_or_else(denied)?;
            let volume = job.volumes.iter().find(|it| it.id == volume).ok_or_else(denied)?;
            let revoked = async {
                drop(list.wait_for(|it| granted(it.as_ref(), peer, operation).is_none()).await)
            };
            let end = tokio::select! {
                end = self.carry_out(&job, volume, step, requests, &answers) => end?,
                () = revoked => return Err(Status::unavailable("the grant of this transfer has ended")),
            };
            // An error means that the sender is gone.
            let _ = answers.send(Ok(answer(transfer_response::Part::End(end)))).await;
            Ok(())
        })
    }

    async fn carry_out(
        &self,
        job: &VolumeJob,
        volume: &Volume,
        step: Step,
        requests: Requests,
        answers: &Answers,
    ) -> Result<End, Status> {
        let name = copy_name(volume);
        let staging = self.runtime.storage().staging_dir(format!("{}-{}", job.id, volume.id)).await;
        let staging = staging.map_err(|error| failed(error.into()))?;
        let publishes = matches!(step, Step::Complete(true) | Step::Publish(_));
        let pooled = snapshots::Receiver { node: self, job, volume, staging: &staging };
        let end = match step {
            Step::Prepare(_) | Step::ListSnapshots(_)
                if !self.begin_copy(job, volume).await.map_err(failed)? =>
            {
                Ok(End { is_complete: true, ..End::default() })
            }
            Step::Prepare(wanted) => prepare_folder(&staging, volume, wanted).await,
            Step::ListSnapshots(_) => pooled.list().await,
            Step::OfferHistory(offer) => pooled.answer_offer(offer).await,
            Step::Snapshot(snapshot) => pooled.receive(snapshot, requests).await,
            Step::Publish(wanted) => pooled.publish(wanted).await,
            Step::Pass(number) => {
                let unknown = || Status::unimplemented("unknown pass of rsync: upgrade this node");
                let pass = Pass::from_number(number).ok_or_else(unknown)?;
                run_pass(&staging, name, pass, requests, answers).await.map(|()| End::default())
            }
            Step::Complete(is_final) => {
                let completed = async {
                    swarm_storage::transfer::sync(&staging.files(name)).await?;
                    if is_final {
                        staging
                            .publish(name, new_mark(volume, job.id), volume.images.clone())
                            .await?;
                    }
                    Ok(End::default())
                };
                completed.await
            }
        };
        if let Err(failure) = &end {
            failure.want_space(&self.runtime).await;
        }
        let end = end.map_err(failed)?;
        if end.is_complete || publishes {
            // The managers switch only to a copy that they know. Without them, the grant ends this wait.
            let mut backoff = Backoff::default();
            while let Err(status) = self.report().await {
                let error = status.message();
                warn!(id = %job.id, error, "cannot report a received copy to the managers; retrying");
                sleep(backoff.next()).await;
            }
        }
        Ok(end)
    }

    /// Checks that the services could run here. Returns `false` if the copy is complete already.
    async fn begin_copy(&self, job: &VolumeJob, volume: &Volume) -> Result<bool, CopyFailure> {
        if is_published(&self.runtime, volume, job.id).await? {
            return Ok(false);
        }
        pull_images(self, &job.images).await?;
        if volume.operation().is_some_and(|it| it.kind == OperationKind::Move) {
            self.check_only_tasks(volume.name()).await?;
        }
        Ok(true)
    }
}

async fn prepare_folder(
    staging: &StagingDir,
    volume: &Volume,
    Prepare { bytes, files, labels }: Prepare,
) -> Result<End, CopyFailure> {
    let copy = NewVolume { name: copy_name(volume).to_owned(), labels, ..NewVolume::default() };
    let folder = staging.stage_for(copy, volume.folder.clone()).await?;
    let present = swarm_storage::transfer::usage(&folder).await?;
    let bytes = bytes.saturating_sub(present.bytes);
    let files = files.saturating_sub(present.files);
    swarm_storage::transfer::check_space(&folder, Usage { bytes, files })?;
    // The folder itself counts as one file.
    Ok(End { has_files: present.files > 1, ..End::default() })
}

/// The status of a failed step. Its details have the typed fault, for [`receiver_fault`].
fn failed(failure: CopyFailure) -> Status {
    let details = field::put_message(&field::put_fault(&failure.0));
    Status::with_details(Code::FailedPrecondition, failure.to_string(), details.into())
}

/// The sender's fault for a status that the receiver has returned.
pub(super) fn receiver_fault(status: &Status) -> CopyFault {
    match field::message::<v1::Fault>(status.details(), "details") {
        Ok(fault) if !fault.code.is_empty() => CopyFault::PeerFailed {
            cause: Some(Box::new(field::fault(fault))),
            output: Output::default(),
        },
        _ => CopyFault::PeerFailed { cause: None, output: Output(status.message().to_owned()) },
    }
}

/// Connects one run of rsync to the call.
async fn run_pass(
    staging: &StagingDir,
    name: &str,
    pass: Pass,
    requests: Requests,
    answers: &Answers,
) -> Result<(), CopyFailure> {
    let (ours, theirs) = duplex(PIECE);
    let (mut reader, writer) = split(ours);
    let output = async {
        while let Some(data) = Some(read_piece(&mut reader).await).filter(|it| !it.is_empty())
            && answers.send(Ok(answer(transfer_response::Part::Data(data)))).await.is_ok()
        {}
    };
    let folder = staging.files(name);
    let received =
        async { tokio::join!(swarm_storage::transfer::receive(&folder, pass, theirs), output).0 };
    tokio::select! {
        received = received => Ok(received?),
        never = forward(requests, writer) => match never {},
    }
}

/// Writes the sender's stream to a program. The program's exit ends the step.
async fn forward(mut requests: Requests, mut writer: impl AsyncWrite + Unpin) -> Infallible {
    while let Ok(Some(v1::TransferRequest { part: Some(transfer_request::Part::Data(data)) })) =
        requests.message().await
        && !data.is_empty()
        && writer.write_all(&data).await.is_ok()
    {}
    let _ = writer.shutdown().await;
    std::future::pending().await
}

/// The next bytes of a stream in memory; empty at its end.
pub(super) async fn read_piece(reader: &mut (impl AsyncRead + Unpin)) -> Vec<u8> {
    let mut piece = Vec::with_capacity(PIECE);
    // Such a stream has no errors.
    let _ = reader.read_buf(&mut piece).await;
    piece
}

const fn answer(part: transfer_response::Part) -> v1::TransferResponse {
    v1::TransferResponse { part: Some(part) }
}

#[cfg(test)]
mod tests {
    use swarm_types::NodeId;

    use super::*;

    #[test]
    fn fault_of_the_receiver_reaches_the_sender_with_its_type() {
        let full = CopyFault::NoSpace { needed: 2, free: 1 };

        let typed = receiver_fault(&failed(full.clone().into())).to_fault();
        let refused = receiver_fault(&Status::permission_denied("no grant"));

        assert_eq!(typed.cause, Some(Box::new(full.to_fault())));
        assert_eq!(refused.to_string(), "on the receiving node: no grant");
    }

    #[test]
    fn transfer_is_granted_only_to_the_listed_node_key_operation_and_direction() {
        let id = OperationId::MIN;
        let peer = Peer { node: NodeId::MIN, key: [1; 32] };
        let list = |is_receiver| {
            let (volumes, peer_addr, images, repositories, repository_fault) = Default::default();
            let peer_keys = vec![peer.key.into()];
            let peer = Some(peer.node);
            let job = VolumeJob {
                id,
                volumes,
                peer,
                peer_keys,
                peer_addr,
                is_receiver,
                images,
                repositories,
                repository_fault,
            };
            Some(JobList { jobs: vec![job], ..JobList::default() })
        };
        for (list, caller, operation, expected) in [
            (list(true), peer, id, true),
            (list(false), peer, id, false),
            (None, peer, id, false),
            (list(true), Peer { node: NodeId::MAX, ..peer }, id, false),
            (list(true), Peer { key: [2; 32], ..peer }, id, false),
            (list(true), peer, OperationId::MAX, false),
        ] {
            assert_eq!(granted(list.as_ref(), caller, operation).is_some(), expected, "{caller:?}");
        }
    }
}
