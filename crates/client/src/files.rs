//! The files of containers. A manager also looks at, reads and writes those of other nodes' tasks.

use futures::future::BoxFuture;
use swarm_proto::v1::files_client::FilesClient;
use swarm_proto::v1::read_files_response::Part as Received;
use swarm_proto::v1::write_files_request::{Header, Part};
use swarm_proto::{field, v1};
use swarm_types::TaskId;
use tokio::io::AsyncRead;
use tonic::Status;

use crate::tar::{Tar, download, upload};
use crate::transport::{Transport, finish};
use crate::{CALL_DEADLINE, Client, ClientError, MAX_ANSWER};

impl Client {
    fn file_service(&self) -> FilesClient<Transport> {
        FilesClient::new(self.direct.clone()).max_decoding_message_size(MAX_ANSWER)
    }

    /// Looks at a file of a container. A symbolic link is only followed if the path ends with `/` or `/.`.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] when the node has no such container, or the container no such file.
    pub fn file_stat<'a>(
        &'a self,
        container: TaskId,
        path: &'a str,
    ) -> BoxFuture<'a, Result<v1::FileStat, ClientError>> {
        Box::pin(async move {
            let container = field::put_id(container);
            let path = path.to_owned();
            let mut service = self.file_service();
            let call = service.stat(v1::StatFileRequest { container, path });
            let answer = self.read_once(call, CALL_DEADLINE).await?;
            Ok(answer.stat.unwrap_or_default())
        })
    }

    /// Reads a file or directory of a container as a tar. `None` means the whole root file system,
    /// without mounts.
    ///
    /// # Errors
    ///
    /// As [`Self::file_stat`].
    pub fn read_files<'a>(
        &'a self,
        container: TaskId,
        path: Option<&'a str>,
    ) -> BoxFuture<'a, Result<(v1::FileStat, Tar), ClientError>> {
        Box::pin(async move {
            let container = field::put_id(container);
            let path = path.map(str::to_owned);
            let mut service = self.file_service();
            let call = service.read(v1::ReadFilesRequest { container, path });
            let mut stream = self.read_once(call, CALL_DEADLINE).await?;
            let failed = |status| ClientError::of_read(&self.target, status);
            let first = stream.message().await.map_err(failed)?.and_then(|it| it.part);
            let Some(Received::Stat(stat)) = first else {
                return Err(failed(Status::data_loss("the tar does not begin with its file")));
            };
            let chunk = |message: v1::ReadFilesResponse| match message.part {
                Some(Received::Chunk(bytes)) => bytes,
                Some(Received::Stat(_)) | None => Vec::new(),
            };
            Ok((stat, download(stream, &self.target, chunk)))
        })
    }

    /// Unpacks a tar, compressed or not, into a directory of a container. It may be large, so the call has
    /// no deadline of its own. The daemon aborts it if no data arrives for a while.
    ///
    /// # Errors
    ///
    /// [`ClientError::Archive`] if the source fails, and as [`Self::file_stat`]. Files that were written
    /// before stay.
    pub async fn write_files(
        &self,
        to: Header,
        tar: impl AsyncRead + Send + Unpin,
    ) -> Result<(), ClientError> {
        let message = |part| v1::WriteFilesRequest { part: Some(part) };
        let chunk = move |bytes| message(Part::Chunk(bytes));
        let mut service = self.file_service();
        let write = |parts| async move {
            let mut answers = service.write(parts).await?.into_inner();
            let confirmed = answers.message().await?;
            finish(&mut answers).await;
            confirmed
                .map(drop)
                .ok_or_else(|| Status::data_loss("the node did not confirm the files"))
        };
        let written = upload(tar, message(Part::Header(to)), chunk, write).await;
        let written = written.map_err(ClientError::Archive)?;
        written.map_err(|status| ClientError::of(&self.target, status))
    }

    /// The files that differ between a container and its image, by path.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] when the node has no such container.
    pub fn file_changes(
        &self,
        container: TaskId,
    ) -> BoxFuture<'_, Result<Vec<v1::FileChange>, ClientError>> {
        Box::pin(async move {
            let container = field::put_id(container);
            let mut service = self.file_service();
            // No deadline: the container may have many files.
            let changes = service.changes(v1::FileChangesRequest { container }).await;
            let changes = changes.map_err(|status| ClientError::of_read(&self.target, status))?;
            Ok(changes.into_inner().changes)
        })
    }

    /// Measures a container without its volumes.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] when the node has no such container, or needs over 10 s.
    pub fn container_size(
        &self,
        container: TaskId,
    ) -> BoxFuture<'_, Result<v1::ContainerSizeResponse, ClientError>> {
        Box::pin(async move {
            let request = v1::ContainerSizeRequest { container: field::put_id(container) };
            self.read_once(self.file_service().size(request), CALL_DEADLINE).await
        })
    }

    /// Makes an image of a container and returns the digest of its manifest.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] when the node has no such container, or its image is gone.
    pub fn commit(&self, request: v1::CommitRequest) -> BoxFuture<'_, Result<String, ClientError>> {
        Box::pin(async move {
            // No deadline: the container's changes may be large.
            let made = self.file_service().commit(request).await;
            let made = made.map_err(|status| ClientError::of(&self.target, status))?;
            Ok(made.into_inner().digest)
        })
    }
}
