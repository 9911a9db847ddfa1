//! Builds on the node behind the socket.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use swarm_proto::v1;
use swarm_proto::v1::build_request::Part;
use swarm_proto::v1::build_response::What;
use tokio::io::{AsyncRead, AsyncWriteExt, DuplexStream, WriteHalf};
use tokio_util::io::{ReaderStream, StreamReader};
use tonic::{Status, Streaming};

use crate::tar::{CHUNK, upload};
use crate::transport::finish;
use crate::{Client, ClientError};

/// The progress of a build.
#[derive(Debug)]
pub enum BuildStep {
    /// A line of the builder, with its newline.
    Output(String),
    /// The digest of the image. The build is complete.
    Digest(String),
}

/// A build that runs. Dropping it ends the build.
#[derive(Debug)]
pub struct RunningBuild {
    answers: Streaming<v1::BuildResponse>,
    target: String,
    /// Takes the builder's bytes of the session.
    session: Option<WriteHalf<DuplexStream>>,
}

impl RunningBuild {
    /// The next line of output, or finally the digest of the image. A step may take any time, so the call has
    /// no deadline. A session receives only during this call, and loses bytes if it is cancelled.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] with the message of the builder.
    pub async fn step(&mut self) -> Result<BuildStep, ClientError> {
        loop {
            let answer = self.answers.message().await.and_then(|answer| {
                let step = answer.and_then(|it| it.what);
                step.ok_or_else(|| Status::data_loss("the build ended without an image"))
            });
            match answer.map_err(|status| ClientError::of(&self.target, status))? {
                What::Output(line) => return Ok(BuildStep::Output(line)),
                What::Digest(digest) => {
                    finish(&mut self.answers).await;
                    return Ok(BuildStep::Digest(digest));
                }
                What::Session(bytes) => {
                    let Some(session) = &mut self.session else { continue };
                    // The builder reports a session that has ended.
                    let _ = session.write_all(&bytes).await;
                }
            }
        }
    }
}

/// An HTTP/2 connection with the builder of the admins. Dropping it ends its builds.
pub struct BuilderConnection {
    /// The bytes from the builder.
    pub reader: Box<dyn AsyncRead + Send + Unpin>,
    /// The bytes to the builder.
    pub writer: DuplexStream,
}

impl Client {
    /// Sends the context as a tar, and starts the build.
    ///
    /// # Errors
    ///
    /// [`ClientError::Archive`] if `context` fails. [`ClientError::Refused`] if an option is invalid, the
    /// Dockerfile is missing, or the caller may not build.
    pub async fn build_image(
        &self,
        options: v1::BuildOptions,
        context: impl AsyncRead + Send + Unpin,
    ) -> Result<RunningBuild, ClientError> {
        let mut store = self.image_store();
        let message = |part| v1::BuildRequest { part: Some(part) };
        let chunk = move |bytes| message(Part::Chunk(bytes));
        let call = |parts| async move { store.build(parts).await };
        let answer = upload(context, message(Part::Options(options)), chunk, call).await;
        let answer = answer.map_err(ClientError::Archive)?;
        let answer = answer.map_err(|status| ClientError::of(&self.target, status))?;
        let target = self.target.clone();
        Ok(RunningBuild { answers: answer.into_inner(), target, session: None })
    }

    /// Starts a build whose options have a `session_key`. The caller serves BuildKit's session on the returned
    /// connection.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if an option is invalid, or the caller may not build.
    pub fn build_with_session(
        &self,
        options: v1::BuildOptions,
    ) -> BoxFuture<'_, Result<(RunningBuild, DuplexStream), ClientError>> {
        let (own, connection) = tokio::io::duplex(CHUNK);
        let (written, session) = tokio::io::split(own);
        let chunks = ReaderStream::with_capacity(written, CHUNK);
        let chunks = chunks.map(|it| Part::Chunk(it.unwrap_or_default().into()));
        let parts = futures::stream::iter([Part::Options(options)]).chain(chunks);
        let parts = parts.map(|part| v1::BuildRequest { part: Some(part) });
        Box::pin(async move {
            let answer = self.image_store().build(parts).await;
            let answers = answer.map_err(|it| ClientError::of(&self.target, it))?.into_inner();
            let target = self.target.clone();
            Ok((RunningBuild { answers, target, session: Some(session) }, connection))
        })
    }

    /// Connects to the builder, once it runs. With `session_headers`, each as `NAME:VALUE`, the builder is the
    /// client of the connection. The node may have to pull its image first, so the call has no deadline.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the caller is not an admin, or the builder does not start.
    pub fn connect_builder(
        &self,
        session_headers: Vec<String>,
    ) -> BoxFuture<'_, Result<BuilderConnection, ClientError>> {
        let (writer, written) = tokio::io::duplex(CHUNK);
        let first = v1::BuilderBytes { session_headers, ..v1::BuilderBytes::default() };
        let rest = ReaderStream::with_capacity(written, CHUNK).map(|it| v1::BuilderBytes {
            data: it.unwrap_or_default(),
            session_headers: Vec::new(),
        });
        let parts = futures::stream::iter([first]).chain(rest);
        Box::pin(async move {
            let answer = self.direct_image_store().connect_builder(parts).await;
            let answer = answer.map_err(|status| ClientError::of(&self.target, status))?;
            let bytes = answer.into_inner().map_ok(|it| it.data).map_err(std::io::Error::other);
            Ok(BuilderConnection { reader: Box::new(StreamReader::new(bytes)), writer })
        })
    }

    /// The platform of the node, and whether the caller may build there.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] for a viewer.
    pub fn build_info(&self) -> BoxFuture<'_, Result<v1::BuildInfoResponse, ClientError>> {
        Box::pin(async move {
            let mut store = self.image_store();
            self.read_once(store.build_info(v1::BuildInfoRequest {}), crate::CALL_DEADLINE).await
        })
    }

    /// Bytes of the node's build caches, by stack. The cache of the admins has the empty name.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] unless the caller is an admin.
    pub fn build_caches(&self) -> BoxFuture<'_, Result<BTreeMap<String, u64>, ClientError>> {
        Box::pin(async move {
            let mut store = self.image_store();
            let request = v1::BuildCacheRequest { prune: false };
            Ok(self.read_once(store.build_cache(request), CACHE_DEADLINE).await?.size_bytes)
        })
    }

    /// Removes unused data from the build caches. Returns the freed bytes, as [`Self::build_caches`].
    ///
    /// # Errors
    ///
    /// As [`Self::build_caches`].
    pub fn prune_builds(&self) -> BoxFuture<'_, Result<BTreeMap<String, u64>, ClientError>> {
        Box::pin(async move {
            let mut store = self.image_store();
            let request = v1::BuildCacheRequest { prune: true };
            Ok(self.call_once(store.build_cache(request), CACHE_DEADLINE).await?.freed_bytes)
        })
    }
}

/// A cache may have millions of files.
const CACHE_DEADLINE: std::time::Duration = std::time::Duration::from_secs(600);
