//! The data of volumes on any node: archives, and the snapshots in backup repositories.

use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use swarm_proto::v1::import_volume_request::{Header, Part, TopFolder};
use swarm_proto::v1::import_volume_response::Outcome;
use swarm_proto::{field, v1};
use swarm_types::NodeId;
use swarm_types::disruption::Disruption;
use swarm_types::timeline::VolumeSnapshot;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::{oneshot, watch};
use tonic::{Response, Status, Streaming};

use crate::tar::{CHUNK, Tar, download};
use crate::transport::finish;
use crate::{CALL_DEADLINE, Client, ClientError};

/// How long restic may take to list the snapshots of a repository.
const SNAPSHOTS_DEADLINE: Duration = Duration::from_secs(600);

impl Client {
    /// Lets a node list the snapshots of a volume, oldest first. `select` chooses one: `latest`, a
    /// prefix of its id, or a prefix of its backup's id.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node cannot read the repository, or `select` matches nothing.
    pub fn volume_snapshots<'a>(
        &'a self,
        node: NodeId,
        volume: &'a str,
        select: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Vec<VolumeSnapshot>, ClientError>> {
        Box::pin(async move {
            let request = v1::ListSnapshotsRequest {
                node: field::put_id(node),
                volume: volume.to_owned(),
                select: select.map(str::to_owned),
                repository: None,
                stack: String::new(),
            };
            let list = async {
                let answer = self.task_service().list_snapshots(request).await?;
                only_message(answer).await.map(Response::new)
            };
            let answer = self.read_once(list, SNAPSHOTS_DEADLINE).await?;
            let decode = |it: v1::VolumeSnapshot| {
                VolumeSnapshot::try_from(it).map_err(|error| self.unreadable(error))
            };
            answer.snapshots.into_iter().map(decode).collect()
        })
    }

    /// Reads a point-in-time copy of a volume as a tar. Without `node`, reads from the asked node. Without
    /// `max_pause`, the node applies its default limit to the freeze.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node is down or has no such volume, or if a budget forbids the freeze.
    pub fn export_volume<'a>(
        &'a self,
        node: Option<NodeId>,
        name: &'a str,
        max_pause: Option<Duration>,
        disruption: Disruption,
    ) -> BoxFuture<'a, Result<Tar, ClientError>> {
        Box::pin(async move {
            let nanos = max_pause.unwrap_or_default().as_nanos();
            let request = v1::ExportVolumeRequest {
                node: node.map(field::put_id).unwrap_or_default(),
                name: name.to_owned(),
                max_pause_ns: u64::try_from(nanos).unwrap_or(u64::MAX),
                force: disruption == Disruption::Forced,
            };
            let mut tasks = self.task_service();
            let answer = self.read_once(tasks.export_volume(request), CALL_DEADLINE).await?;
            Ok(download(answer, &self.target, |message: v1::ExportVolumeResponse| message.data))
        })
    }

    /// Unpacks a tar into a new copy on a node, unless `top_folder` leaves a question open. `sent` counts
    /// the bytes. The tar may be large, so the call has no deadline of its own.
    ///
    /// # Errors
    ///
    /// [`ClientError::Archive`] if the source fails. [`ClientError::Refused`] if the node is down, or
    /// cannot unpack the tar.
    pub fn import_volume<'a>(
        &'a self,
        node: NodeId,
        name: &'a str,
        tar: Box<dyn AsyncRead + Send + Unpin>,
        top_folder: TopFolder,
        sent: watch::Sender<u64>,
    ) -> BoxFuture<'a, Result<Outcome, ClientError>> {
        Box::pin(async move {
            let header = Part::Header(Header {
                node: field::put_id(node),
                name: name.to_owned(),
                top_folder: top_folder.into(),
            });
            let (failed, failure) = oneshot::channel();
            let data = chunks(tar, failed).map(move |bytes| {
                sent.send_modify(|sent| *sent += bytes.len() as u64);
                Part::Data(bytes)
            });
            let parts = stream::iter([header]).chain(data);
            let parts = parts.map(|part| v1::ImportVolumeRequest { part: Some(part) }).boxed();
            let mut tasks = self.task_service();
            let call: BoxFuture<'_, _> = Box::pin(tasks.import_volume(parts));
            tokio::select! {
                Ok(error) = failure => Err(ClientError::Archive(error)),
                answer = async { only_message(call.await?).await } => {
                    let no_outcome = || Status::internal("the answer to an import is empty");
                    let outcome = answer.and_then(|it| it.outcome.ok_or_else(no_outcome));
                    outcome.map_err(|status| ClientError::of(&self.target, status))
                }
            }
        })
    }
}

/// The bytes of `source`. After a read error the stream never ends, because the node would take its
/// end for the end of the archive.
fn chunks(
    source: Box<dyn AsyncRead + Send + Unpin>,
    failed: oneshot::Sender<io::Error>,
) -> stream::BoxStream<'static, Vec<u8>> {
    Box::pin(stream::unfold((source, failed), |(mut source, failed)| async move {
        let mut bytes = Vec::with_capacity(CHUNK);
        match source.read_buf(&mut bytes).await {
            Ok(0) => None,
            Ok(_) => Some((bytes, (source, failed))),
            Err(error) => {
                let _ = failed.send(error);
                std::future::pending().await
            }
        }
    }))
}

async fn only_message<M>(answer: Response<Streaming<M>>) -> Result<M, Status> {
    let mut answers = answer.into_inner();
    let message = answers.message().await?;
    finish(&mut answers).await;
    message.ok_or_else(|| Status::data_loss("the node has ended the call without an answer"))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn chunks_of_unreadable_source_report_the_error_and_never_end() {
        let folder = tokio::fs::File::open("/").await.unwrap();
        let (failed, failure) = oneshot::channel();
        let mut chunks = chunks(Box::new(folder), failed);

        tokio::select! {
            chunk = chunks.next() => panic!("{chunk:?}"),
            error = failure => assert_eq!(error.unwrap().kind(), io::ErrorKind::IsADirectory),
        }

        assert_eq!(chunks.next().now_or_never(), None);
    }
}
