//! The events of the asked node's containers, images, volumes and local networks.

use futures::future::BoxFuture;
use swarm_proto::v1;
use swarm_proto::v1::events_client::EventsClient;
use swarm_types::Timestamp;
use tonic::Streaming;

use crate::{CALL_DEADLINE, Client, ClientError, MAX_ANSWER};

/// The events of a node as they happen. Drop it to end the stream.
#[derive(Debug)]
pub struct LocalEvents {
    stream: Streaming<v1::ListLocalEventsResponse>,
    target: String,
}

impl LocalEvents {
    /// The next events; `None` when the stream has ended. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`ClientError::Interrupted`] or [`ClientError::Refused`] if the daemon stopped.
    pub async fn next(&mut self) -> Result<Option<Vec<v1::LocalEvent>>, ClientError> {
        let message = self.stream.message().await;
        Ok(message
            .map_err(|status| ClientError::of_read(&self.target, status))?
            .map(|it| it.events))
    }
}

impl Client {
    /// The past events from `since` on, and those that follow them without a gap. If `until` has passed,
    /// none follow.
    ///
    /// # Errors
    ///
    /// For example [`ClientError::Unreachable`] if the node does not answer.
    pub fn local_events(
        &self,
        since: Option<Timestamp>,
        until: Option<Timestamp>,
    ) -> BoxFuture<'_, Result<(Vec<v1::LocalEvent>, LocalEvents), ClientError>> {
        Box::pin(async move {
            let mut service =
                EventsClient::new(self.channel.clone()).max_decoding_message_size(MAX_ANSWER);
            let follow = until.is_none_or(|it| it > Timestamp::now());
            let request = v1::ListLocalEventsRequest { since_ns: since.map(|it| it.0), follow };
            let stream = self.read_once(service.list(request), CALL_DEADLINE).await?;
            let mut events = LocalEvents { stream, target: self.target.clone() };
            let past = events.next().await?.unwrap_or_default();
            Ok((past, events))
        })
    }
}
