//! The data of volumes on any node: archives, and the snapshots in backup repositories.

use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use swarm_proto::v1::import_volume_request::{Header, Part, TopFolder};
use swarm_proto::v1::import_volume_response::Outcome;
use swarm_proto::{field, v1};
use swarm_types::disruption::Disruption;
use swarm_types::history::StackRevision;
use swarm_types::{NodeId, Timestamp};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::{oneshot, watch};
use tonic::{Response, Status, Streaming};

use crate::tar::{CHUNK, Tar, download};
use crate::transport::finish;
use crate::{CALL_DEADLINE, Client, ClientError};

/// How long restic may take to list the snapshots of a repository.
const SNAPSHOTS_DEADLINE: Duration = Duration::from_secs(600);

/// A backup in the repository of a volume.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VolumeSnapshot {
    /// restic's id.
    pub id: String,
    /// The point in time that it captures.
    pub time: Timestamp,
    /// It has no write that began after this time.
    pub completed_at: Timestamp,
    /// The stack that its volume had.
    pub stack: String,
    /// The release that the data belongs to; `None` if the stack had no recorded deployment.
    pub revision: Option<StackRevision>,
    /// The same for all volumes of a backup; empty if Swarm has not made the snapshot.
    pub backup: String,
    /// The only folder that was saved; empty for the whole volume.
    pub path: String,
    /// Size of the files on disk.
    pub bytes: u64,
    /// The same for snapshots that show the same data at different times.
    pub origin: String,
    /// The id under which its cluster owned the repository.
    pub cluster: String,
    /// The images of the tasks that mounted the volume.
    pub images: Vec<String>,
}

impl From<v1::VolumeSnapshot> for VolumeSnapshot {
    fn from(it: v1::VolumeSnapshot) -> Self {
        let time = Timestamp(it.time_ns);
        let completed_at = Timestamp(it.completed_at_ns);
        let v1::VolumeSnapshot {
            id,
            backup,
            path,
            bytes,
            origin,
            cluster,
            images,
            stack,
            revision,
            ..
        } = it;
        let revision = revision.and_then(|it| it.try_into().ok());
        Self {
            id,
            time,
            completed_at,
            stack,
            revision,
            backup,
            path,
            bytes,
            origin,
            cluster,
            images,
        }
    }
}

impl Client {
    /// Lets a node list the snapshots of a volume, oldest first. `select` chooses one: `latest`, a
    /// prefix of its id, or the id of its backup.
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
            Ok(answer.snapshots.into_iter().map(VolumeSnapshot::from).collect())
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
