//! Streams events of objects.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use swarm_proto::v1;
use swarm_types::Timestamp;
use swarm_types::fault::Fault;
use tonic::Streaming;

use crate::{Client, ClientError};

/// Kinds of objects with events, and their names.
const KINDS: [(v1::ObjectKind, &str); 8] = [
    (v1::ObjectKind::Cluster, "cluster"),
    (v1::ObjectKind::Node, "node"),
    (v1::ObjectKind::Service, "service"),
    (v1::ObjectKind::Task, "task"),
    (v1::ObjectKind::Network, "network"),
    (v1::ObjectKind::Secret, "secret"),
    (v1::ObjectKind::Config, "config"),
    (v1::ObjectKind::User, "user"),
];

/// An event of one object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectEvent {
    /// When it happened, on the leader's clock.
    pub at: Timestamp,
    /// Name of the object's kind, such as `service`.
    pub kind: &'static str,
    /// `create`, `update` or `remove`.
    pub action: &'static str,
    /// The object's id. It is text because its type depends on `kind`.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Details of the event, with Docker's keys. A task's fault is in `error`, and its code in `fault`.
    pub attributes: BTreeMap<String, String>,
}

/// Events in order. Drop it to end the stream.
#[derive(Debug)]
pub struct Events {
    stream: Streaming<v1::WatchResponse>,
    target: String,
}

impl Client {
    /// All later events of objects of these kinds; an empty list selects all kinds.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node is not a manager.
    pub fn events<'a>(
        &'a self,
        kinds: &'a [&'a str],
    ) -> BoxFuture<'a, Result<Events, ClientError>> {
        Box::pin(async move { self.watch(kinds, None).await })
    }

    /// Streams the stored events since `since`, oldest first. An empty list marks their end, and live
    /// events follow.
    ///
    /// # Errors
    ///
    /// As [`Self::events`].
    pub fn events_since(&self, since: Timestamp) -> BoxFuture<'_, Result<Events, ClientError>> {
        Box::pin(async move { self.watch(&[], Some(since)).await })
    }

    async fn watch(&self, kinds: &[&str], since: Option<Timestamp>) -> Result<Events, ClientError> {
        let wanted = KINDS.iter().filter(|(_, word)| kinds.contains(word));
        let kinds = wanted.map(|(kind, _)| (*kind).into()).collect();
        let request = v1::WatchRequest { kinds, since_ns: since.map(|since| since.0) };
        let mut control = self.control();
        let stream = self.read_once(control.watch(request), crate::CALL_DEADLINE).await?;
        Ok(Events { stream, target: self.target.clone() })
    }
}

impl Events {
    /// The next events; `None` if the manager ended the stream.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if this client did not read fast enough.
    pub async fn next(&mut self) -> Result<Option<Vec<ObjectEvent>>, ClientError> {
        let message = self.stream.message().await;
        let message = message.map_err(|status| ClientError::of_read(&self.target, status))?;
        Ok(message.map(|message| {
            let at = Timestamp(message.at_ns);
            message.events.into_iter().filter_map(|event| read(at, event)).collect()
        }))
    }
}

/// `None` for a kind or action that this version does not know.
fn read(at: Timestamp, event: v1::ObjectEvent) -> Option<ObjectEvent> {
    use v1::object_event::Action;
    let action = match event.action() {
        Action::Create => "create",
        Action::Update => "update",
        Action::Remove => "remove",
        Action::Unspecified => return None,
    };
    let kind = KINDS.iter().find(|(kind, _)| *kind == event.kind()).map(|(_, word)| *word)?;
    let mut attributes = event.attributes;
    if let Some(fault) = event.fault.map(Fault::from) {
        attributes.insert("error".to_owned(), fault.with_advice());
        attributes.insert("fault".to_owned(), fault.code);
    }
    Some(ObjectEvent {
        at,
        kind,
        action,
        id: String::from_utf8(event.id).ok()?,
        name: event.name,
        attributes,
    })
}
