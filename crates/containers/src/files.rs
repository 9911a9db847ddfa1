//! `Files`: the files of the node's containers, and images of them, over the runtime.

use std::io::{self, ErrorKind};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use swarm_manager::Audit;
use swarm_proto::field;
use swarm_proto::v1::read_files_response::Part;
use swarm_proto::v1::write_files_request::{Header, Part as Sent};
use swarm_proto::v1::{self, files_server};
use swarm_runtime::{Change, Commit, Error, FileArchive, FileStat, Unpacking};
use swarm_types::TaskId;
use swarm_types::text::with_causes;
use tokio::time::timeout;
use tokio_util::io::StreamReader;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::tasks::permits::Permits;
use crate::{LocalNode, nanos};

/// How long the next piece of a tar may take to come.
const PIECE_DEADLINE: Duration = Duration::from_secs(60);

/// Copies and comparisons at a time. Each has a thread, also while its caller is slow.
const MAX_CONCURRENT_COPIES: usize = 64;

/// The files of the node's containers.
#[derive(Debug)]
pub(crate) struct Files {
    local: LocalNode,
    copies: Permits,
}

impl Files {
    pub(crate) fn new(local: LocalNode) -> Self {
        Self { local, copies: Permits::new(MAX_CONCURRENT_COPIES, "copies") }
    }
}

impl files_server::Files for Files {
    async fn stat(
        &self,
        request: Request<v1::StatFileRequest>,
    ) -> Result<Response<v1::StatFileResponse>, Status> {
        let v1::StatFileRequest { container, path } = request.into_inner();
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
        let v1::ReadFilesRequest { container, path } = request.into_inner();
        let (id, runtime) = (id(&container)?, &self.local.runtime);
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

    async fn write(
        &self,
        request: Request<Streaming<v1::WriteFilesRequest>>,
    ) -> Result<Response<v1::WriteFilesResponse>, Status> {
        let _permit = self.copies.take(&request)?;
        let mut parts = request.into_inner();
        let first = timeout(PIECE_DEADLINE, parts.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no header came"))??;
        let Some(Sent::Header(header)) = first.and_then(|request| request.part) else {
            return Err(Status::invalid_argument("a tar begins with a header"));
        };
        let Header { container, path, keep_kinds, for_user } = header;
        let id = id(&container)?;
        Audit::local("WriteFiles", &id.to_hex())
            .end(async {
                let tar = tokio_stream::StreamExt::timeout(parts, PIECE_DEADLINE).map(chunk);
                let tar = StreamReader::new(Box::pin(tar));
                let how = Unpacking { keep_kinds, for_user };
                let written = self.local.runtime.write_files(id.as_str(), &path, how, tar).await;
                written.map_err(|error| refused(&error))?;
                self.local.publish(id, "extract-to-dir");
                Ok(v1::WriteFilesResponse {})
            })
            .await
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
        let (written_bytes, image_bytes) = (size.written, size.image);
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
        Audit::local("CommitContainer", &id.to_hex())
            .end(async {
                let wanted = Commit { name, config, author, comment };
                let made = self.local.runtime.commit(id.as_str(), &wanted).await;
                let digest = made.map_err(|error| refused(&error))?;
                self.local.publish(id, "commit");
                Ok(v1::CommitResponse { digest })
            })
            .await
    }
}

type Piece = Result<Result<v1::WriteFilesRequest, Status>, tokio_stream::Elapsed>;

fn chunk(piece: Piece) -> io::Result<io::Cursor<Vec<u8>>> {
    let request = piece.map_err(|_| io::Error::from(ErrorKind::TimedOut))?;
    match request.map_err(io::Error::other)?.part {
        Some(Sent::Chunk(bytes)) => Ok(io::Cursor::new(bytes)),
        _ => Err(io::Error::new(ErrorKind::InvalidData, "a second header")),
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
    Status::new(code, with_causes(error))
}
