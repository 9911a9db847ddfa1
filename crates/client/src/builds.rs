//! Builds on the node behind the socket.

use futures::future::BoxFuture;
use swarm_proto::v1;
use swarm_proto::v1::build_request::Part;
use tokio::io::AsyncRead;
use tonic::{Status, Streaming};

pub use swarm_proto::v1::build_response::What as BuildStep;

use crate::tar::upload;
use crate::{Client, ClientError};

/// A build that runs. Dropping it ends the build.
#[derive(Debug)]
pub struct RunningBuild {
    answers: Streaming<v1::BuildResponse>,
    target: String,
}

impl RunningBuild {
    /// The next line of output, or at last the digest of the image. A step may take any time, so the call has
    /// no deadline.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] with the message of the builder.
    pub async fn step(&mut self) -> Result<BuildStep, ClientError> {
        let answer = self.answers.message().await.and_then(|answer| {
            let step = answer.and_then(|it| it.what);
            step.ok_or_else(|| Status::data_loss("the build ended without an image"))
        });
        answer.map_err(|status| ClientError::of(&self.target, status))
    }
}

impl Client {
    /// Sends the context of a build, a tar that may be compressed, and starts the build. Only admins may build.
    ///
    /// # Errors
    ///
    /// [`ClientError::Archive`] if `context` fails. [`ClientError::Refused`] if an option is invalid, the
    /// Dockerfile is missing, or the node has no builder.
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
        Ok(RunningBuild { answers: answer.into_inner(), target: self.target.clone() })
    }

    /// Bytes of the layers in the node's build cache.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] unless the caller is an admin.
    pub fn build_cache_size(&self) -> BoxFuture<'_, Result<u64, ClientError>> {
        Box::pin(async move {
            let (mut store, request) = (self.image_store(), v1::BuildCacheRequest { prune: false });
            Ok(self.call_once(store.build_cache(request), crate::CALL_DEADLINE).await?.size_bytes)
        })
    }

    /// The platform for which the node builds, such as `linux/amd64`.
    ///
    /// # Errors
    ///
    /// As [`Self::build_cache_size`].
    pub fn build_platform(&self) -> BoxFuture<'_, Result<String, ClientError>> {
        Box::pin(async move {
            let (mut store, request) = (self.image_store(), v1::BuildCacheRequest { prune: false });
            Ok(self.call_once(store.build_cache(request), crate::CALL_DEADLINE).await?.platform)
        })
    }

    /// Removes the node's build cache, unless a build runs. Returns the freed bytes.
    ///
    /// # Errors
    ///
    /// As [`Self::build_cache_size`].
    pub fn prune_builds(&self) -> BoxFuture<'_, Result<u64, ClientError>> {
        Box::pin(async move {
            let (mut store, request) = (self.image_store(), v1::BuildCacheRequest { prune: true });
            Ok(self.call_once(store.build_cache(request), PRUNE_DEADLINE).await?.freed_bytes)
        })
    }
}

/// A cache may have millions of files.
const PRUNE_DEADLINE: std::time::Duration = std::time::Duration::from_secs(600);
