//! `Files`: the files of the node's containers, and images of them, backed by the runtime.
//!
//! A manager passes copies for the tasks of other nodes on to these nodes.

use std::io::{self, ErrorKind};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use swarm_proto::v1::read_files_response::Part;
use swarm_proto::v1::write_files_request::{Header, Part as Sent};
use swarm_proto::v1::{self, files_server};
use swarm_proto::{RefusalCode, field};
use swarm_runtime::{Change, Commit, Error, FileArchive, FileStat, Unpacking};
use swarm_types::TaskId;
use swarm_types::text::with_causes;
use tokio::time::timeout;
use tokio_util::io::StreamReader;
use tonic::metadata::BinaryMetadataValue;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::tasks::permits::{Permits, owner_to_relay};
use crate::tasks::remote::{ANSWER, Remote};
use crate::tasks::{Answers, Callers};
use crate::{LocalNode, nanos};

/// How long the next piece of a tar may take to come.
const PIECE_DEADLINE: Duration = Duration::from_secs(60);

/// Maximum concurrent copies and comparisons. Each holds a thread, even while its caller is slow.
pub(crate) const MAX_CONCURRENT_COPIES: usize = 64;

/// The files of the node's containers.
#[derive(Debug)]
pub(crate) struct Files {
    local: LocalNode,
    callers: Callers,
    copies: Permits,
}

impl Files {
    pub(crate) fn new(local: LocalNode, callers: Callers) -> Self {
        Self { local, callers, copies: Permits::new(MAX_CONCURRENT_COPIES, "copies") }
    }

    /// The connection to the node of a task; `None` if that is this node. `owner` is that of the caller's
    /// permits.
    async fn remote(
        &self,
        task: TaskId,
        owner: Option<BinaryMetadataValue>,
    ) -> Result<Option<Remote>, Status> {
        let Some(node) = self.local.node_of(task, self.callers).await? else { return Ok(None) };
        let mut remote = Remote::find(&self.local, node).await?;
        remote.owner = owner;
        Ok(Some(remote))
    }
}

impl files_server::Files for Files {
    async fn stat(
        &self,
        request: Request<v1::StatFileRequest>,
    ) -> Result<Response<v1::StatFileResponse>, Status> {
        let request = request.into_inner();
        if let Some(remote) = self.remote(id(&request.container)?, None).await? {
            let mut client = remote.files();
            return remote.within(ANSWER, client.stat(remote.request(request)?)).await;
        }
        let v1::StatFileRequest { container, path } = request;
        let stat = self.local.runtime.file_stat(id(&container)?.as_str(), &path).await;
        let stat = Some(to_proto(stat.map_err(|error| refused(&error))?));
        Ok(Response::new(v1::StatFileResponse { stat }))
    }

    type ReadStream = BoxStream<'static, Result<v1::ReadFilesResponse, Status>>;

    async fn read(
        &self,
        request: Request<v1::ReadFilesRequest>,
    ) -> Result<Response<Self::ReadStream>, Status> {
        let permit = self.copies.take(&request)?;
        let owner = owner_to_relay(&request);
        let request = request.into_inner();
        if let Some(remote) = self.remote(id(&request.container)?, owner).await? {
            let answers = self.local.answer(|sender| async move {
                let _permit = permit;
                let mut client = remote.files();
                remote.forward(client.read(remote.request(request)?), sender).await
            });
            return Ok(Response::new(answers.boxed()));
        }
        let v1::ReadFilesRequest { container, path } = request;
        let id = id(&container)?;
        let runtime = &self.local.runtime;
        let read = match &path {
            Some(path) => {
                let read = runtime.read_files(id.as_str(), path).await;
                read.map(|(stat, archive)| (to_proto(stat), archive))
            }
            None => {
                let archive = runtime.export_files(id.as_str()).await;
                archive.map(|archive| (v1::FileStat::default(), archive))
            }
        };
        let (stat, archive) = read.map_err(|error| refused(&error))?;
        self.local.publish(id, if path.is_some() { "archive-path" } else { "export" });
        let answer = |part| v1::ReadFilesResponse { part: Some(part) };
        let next = move |(mut archive, permit): (FileArchive, _)| async move {
            let piece = archive.next().await?.map(|chunk| answer(Part::Chunk(chunk)));
            Some((piece.map_err(|error| refused(&error)), (archive, permit)))
        };
        let first = stream::iter([Ok(answer(Part::Stat(stat)))]);
        Ok(Response::new(first.chain(stream::unfold((archive, permit), next)).boxed()))
    }

    type WriteStream = Answers<v1::WriteFilesResponse>;

    async fn write(
        &self,
        request: Request<Streaming<v1::WriteFilesRequest>>,
    ) -> Result<Response<Self::WriteStream>, Status> {
        let permit = self.copies.take(&request)?;
        let owner = owner_to_relay(&request);
        let mut parts = request.into_inner();
        let first = timeout(PIECE_DEADLINE, parts.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no header came"))??;
        let Some(Sent::Header(header)) = first.and_then(|request| request.part) else {
            return Err(Status::invalid_argument("a tar must begin with a header"));
        };
        let id = id(&header.container)?;
        let local = self.local.clone();
        let remote = self.remote(id, owner).await?;
        Ok(Response::new(self.local.answer(|sender| async move {
            let _permit = permit;
            let (answer, mut answered) = tokio::sync::mpsc::channel(1);
            let written = async {
                let Some(remote) = remote else { return write(&local, id, header, parts).await };
                let first = v1::WriteFilesRequest { part: Some(Sent::Header(header)) };
                let mut client = remote.files();
                remote.upload(first, parts, |request| client.write(request), answer).await?;
                answered.try_recv().unwrap_or_else(|_| {
                    Err(Status::data_loss("the node did not confirm the files"))
                })
            };
            let written = written.await?;
            // An error means that the caller is gone.
            let _ = sender.send(Ok(written)).await;
            Ok(())
        })))
    }

    async fn changes(
        &self,
        request: Request<v1::FileChangesRequest>,
    ) -> Result<Response<v1::FileChangesResponse>, Status> {
        use v1::file_change::Kind;
        let _permit = self.copies.take(&request)?;
        let id = id(&request.into_inner().container)?;
        let changes = self.local.runtime.file_changes(id.as_str()).await;
        let converted = changes.map_err(|error| refused(&error))?.into_iter().map(|it| {
            let kind = match it.change {
                Change::Modified => Kind::Modified,
                Change::Added => Kind::Added,
                Change::Deleted => Kind::Deleted,
            };
            v1::FileChange { path: it.path.to_string_lossy().into_owned(), kind: kind.into() }
        });
        Ok(Response::new(v1::FileChangesResponse { changes: converted.collect() }))
    }

    async fn size(
        &self,
        request: Request<v1::ContainerSizeRequest>,
    ) -> Result<Response<v1::ContainerSizeResponse>, Status> {
        let _permit = self.copies.take(&request)?;
        let id = id(&request.into_inner().container)?;
        let size = self.local.runtime.container_size(id.as_str()).await;
        let size = size.map_err(|error| refused(&error))?;
        let written_bytes = size.written;
        let image_bytes = size.image;
        Ok(Response::new(v1::ContainerSizeResponse { written_bytes, image_bytes }))
    }

    async fn commit(
        &self,
        request: Request<v1::CommitRequest>,
    ) -> Result<Response<v1::CommitResponse>, Status> {
        let v1::CommitRequest { container, name, config, author, comment } = request.into_inner();
        let id = id(&container)?;
        let config = serde_json::from_slice(&config)
            .map_err(|why| Status::invalid_argument(format!("config: {why}")))?;
        let wanted = Commit { name, config, author, comment };
        let made = self.local.runtime.commit(id.as_str(), &wanted).await;
        let digest = made.map_err(|error| refused(&error))?;
        self.local.publish(id, "commit");
        Ok(Response::new(v1::CommitResponse { digest }))
    }
}

/// Unpacks a tar in a container of this node.
async fn write(
    local: &LocalNode,
    id: TaskId,
    header: Header,
    parts: Streaming<v1::WriteFilesRequest>,
) -> Result<v1::WriteFilesResponse, Status> {
    let Header { path, keep_kinds, for_user, .. } = header;
    let tar = tokio_stream::StreamExt::timeout(parts, PIECE_DEADLINE).map(chunk);
    let tar = StreamReader::new(Box::pin(tar));
    let how = Unpacking { keep_kinds, for_user };
    let written = local.runtime.write_files(id.as_str(), &path, how, tar).await;
    written.map_err(|error| refused(&error))?;
    local.publish(id, "extract-to-dir");
    Ok(v1::WriteFilesResponse {})
}

type Piece = Result<Result<v1::WriteFilesRequest, Status>, tokio_stream::Elapsed>;

fn chunk(piece: Piece) -> io::Result<io::Cursor<Vec<u8>>> {
    let request = piece.map_err(|_| io::Error::from(ErrorKind::TimedOut))?;
    match request.map_err(io::Error::other)?.part {
        Some(Sent::Chunk(bytes)) => Ok(io::Cursor::new(bytes)),
        _ => Err(io::Error::new(ErrorKind::InvalidData, "unexpected second header")),
    }
}

fn id(bytes: &[u8]) -> Result<TaskId, Status> {
    field::id(bytes, "container").map_err(|error| Status::invalid_argument(error.to_string()))
}

fn to_proto(stat: FileStat) -> v1::FileStat {
    v1::FileStat {
        name: stat.name,
        size_bytes: stat.size,
        mode: stat.mode,
        modified_at_ns: nanos(stat.modified),
        link_target: stat.link_target,
    }
}

fn refused(error: &Error) -> Status {
    let code = match error {
        Error::NotFound { .. } | Error::FileMissing { .. } | Error::ImageMissing { .. } => {
            Code::NotFound
        }
        Error::BadReference { .. } => Code::InvalidArgument,
        Error::DiskFull(_) => Code::FailedPrecondition,
        Error::Unavailable { .. } => Code::Unavailable,
        Error::TimedOut { .. } => Code::DeadlineExceeded,
        Error::BadConfig { .. } => Code::FailedPrecondition,
        Error::Io { source, .. } => match source.kind() {
            ErrorKind::ReadOnlyFilesystem => Code::PermissionDenied,
            ErrorKind::NotADirectory
            | ErrorKind::InvalidInput
            | ErrorKind::InvalidData
            | ErrorKind::UnexpectedEof => Code::InvalidArgument,
            ErrorKind::StorageFull | ErrorKind::ResourceBusy => Code::FailedPrecondition,
            _ => Code::Internal,
        },
        _ => Code::Internal,
    };
    let status = Status::new(code, with_causes(error));
    match error {
        Error::FileMissing { .. } => RefusalCode::FileMissing.on(status),
        _ => status,
    }
}
