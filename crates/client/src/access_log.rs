//! The access log of a stack.

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
pub use swarm_proto::v1::{AccessLogEntry, AccessLogRequest, AccessLogResponse};

use crate::{CALL_DEADLINE, Client, ClientError};

/// The requests that the proxies have logged. Each proxy's requests are in order.
pub type AccessLog<'a> = BoxStream<'a, Result<AccessLogResponse, ClientError>>;

impl Client {
    /// Reads the access log of a stack from all proxies.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] from a worker, without a proxy, or without the right to read the stack.
    pub fn access_log(
        &self,
        request: AccessLogRequest,
    ) -> BoxFuture<'_, Result<AccessLog<'_>, ClientError>> {
        Box::pin(async move {
            let mut service = self.task_service();
            let stream = self.read_once(service.access_log(request), CALL_DEADLINE).await?;
            Ok(stream
                .map(|it| it.map_err(|status| ClientError::of_read(&self.target, status)))
                .boxed())
        })
    }
}
