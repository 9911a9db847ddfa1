//! `/events`: translates the node's stream of events, and that of the cluster's objects.
//!
//! Each caller follows the node with its own client, so it gets only the events that it may see. For
//! admins, one task follows the cluster, and keeps the last 256 events for `since`.

mod subscription;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use swarm_client::{Client, ClientError, ObjectEvent};
use swarm_proto::v1::LocalEvent;
use swarm_types::Timestamp;
use tokio::sync::{Notify, broadcast, watch};
use tonic::Code;

use crate::http::path::Version;
use crate::schema::event::{Actor, Message};
use crate::view::filter::Filters;
use crate::view::json::node_network_id;
use crate::view::repository;
pub(crate) use subscription::events;

/// Events that are kept for `since`.
const MAX_HISTORY: usize = 256;
/// Events that a caller may lag behind.
const IN_FLIGHT: usize = 1024;
/// Pause before a manager is asked again.
const PAUSE: Duration = Duration::from_secs(2);
/// Objects of the cluster that Docker has events for.
const KINDS: &[&str] = &["config", "network", "node", "secret", "service"];

/// An event in Docker's words.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Event {
    kind: String,
    action: String,
    id: String,
    attributes: BTreeMap<String, String>,
    scope: &'static str,
    at: Timestamp,
}

/// The last events of the cluster and of prunes, and a channel to clients that wait for more.
#[derive(Debug)]
pub(crate) struct Events {
    history: Mutex<VecDeque<Event>>,
    sender: broadcast::Sender<Event>,
    /// Ends the pause before the events of the cluster are asked for again.
    retry: Notify,
    /// Whether a manager sends the events of the cluster now.
    has_cluster: watch::Sender<bool>,
}

impl Default for Events {
    fn default() -> Self {
        Self {
            history: Mutex::default(),
            sender: broadcast::Sender::new(IN_FLIGHT),
            retry: Notify::new(),
            has_cluster: watch::Sender::default(),
        }
    }
}

impl Events {
    /// Follows the cluster's objects, as long as `client` may. A worker has none; it may become a manager.
    pub(crate) async fn follow(&self, client: &Client) {
        loop {
            match client.events(KINDS).await {
                Ok(mut events) => {
                    self.has_cluster.send_replace(true);
                    while let Ok(Some(batch)) = events.next().await {
                        batch.into_iter().for_each(|event| self.publish(event.into()));
                    }
                    self.has_cluster.send_replace(false);
                }
                Err(error) if is_denied(&error) => return,
                Err(_) => {}
            }
            // Retry after either a notification or the timeout.
            let _ = tokio::time::timeout(PAUSE, self.retry.notified()).await;
        }
    }

    /// Waits for the events of a cluster that was just founded, so that the next call's event is not missed.
    pub(crate) async fn await_cluster(&self) {
        self.retry.notify_one();
        let mut has_cluster = self.has_cluster.subscribe();
        // Ignore a timeout: the cluster was created even if its events are unavailable.
        let _ = tokio::time::timeout(PAUSE * 2, has_cluster.wait_for(|it| *it)).await;
    }

    /// Publishes the end of a prune. The node sees only its removals, one by one.
    pub(crate) fn pruned(&self, kind: &str, bytes: u64) {
        self.publish(Event {
            kind: kind.to_owned(),
            action: "prune".to_owned(),
            id: String::new(),
            attributes: [("reclaimed".to_owned(), bytes.to_string())].into(),
            scope: "local",
            at: Timestamp::now(),
        });
    }

    fn publish(&self, event: Event) {
        let mut history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        if history.len() >= MAX_HISTORY {
            history.pop_front();
        }
        history.push_back(event.clone());
        // An error means that no client listens.
        let _ = self.sender.send(event);
    }

    /// Events of the past from `since` on, and those that follow them without a gap.
    fn subscribe(&self, since: Option<Timestamp>) -> (Vec<Event>, broadcast::Receiver<Event>) {
        let history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        let past = history.iter().filter(|event| since.is_some_and(|since| event.at >= since));
        (past.cloned().collect(), self.sender.subscribe())
    }
}

fn is_denied(error: &ClientError) -> bool {
    let codes = [Code::PermissionDenied, Code::Unauthenticated];
    matches!(error, ClientError::Refused(status) if codes.contains(&status.code()))
}

impl From<LocalEvent> for Event {
    fn from(LocalEvent { kind, action, id, attributes, at_ns, .. }: LocalEvent) -> Self {
        let id = if kind == "network" && id == "bridge" {
            node_network_id(&id).unwrap_or(id)
        } else {
            id
        };
        Self { kind, action, id, attributes, scope: "local", at: Timestamp(at_ns) }
    }
}

impl From<ObjectEvent> for Event {
    fn from(event: ObjectEvent) -> Self {
        let mut attributes = event.attributes;
        if !event.name.is_empty() {
            attributes.insert("name".to_owned(), event.name);
        }
        let kind = event.kind.to_owned();
        let action = event.action.to_owned();
        let id = event.id;
        Self { kind, action, id, attributes, scope: "swarm", at: event.at }
    }
}

impl Event {
    fn matches(&self, filters: &Filters) -> bool {
        let attribute = |key| self.attributes.get(key).map_or("", String::as_str);
        // As in Docker, the key does not restrict the type: `container=web` also finds the volume `web-data`.
        let is = |key| {
            filters.any(key, |it| attribute("name").starts_with(it) || self.id.starts_with(it))
        };
        let image = attribute(if self.kind == "image" { "name" } else { "image" });
        let is_image = |wanted: &str| {
            [image, &self.id].into_iter().any(|it| it == wanted || repository(it) == wanted)
        };
        let keys = [
            "config",
            "container",
            "daemon",
            "network",
            "node",
            "plugin",
            "secret",
            "service",
            "volume",
        ];
        filters.any("type", |kind| kind == self.kind)
            // Clients filter `health_status: healthy` and `exec_start: COMMAND` by the first word too.
            && filters.any("event", |action| {
                let kind = self.action.split_once(": ").map_or("", |(kind, _)| kind);
                action == self.action || action == kind
            })
            && filters.any("scope", |scope| scope == self.scope)
            && filters.labels("label", &self.attributes)
            && filters.any("image", is_image)
            && keys.into_iter().all(is)
    }

    /// Clients before 1.52 need `status`, `id` and `from` for containers and images.
    fn into_message(self, version: Version) -> Message {
        let mut message = Message::default();
        if version.0 < 52 && matches!(self.kind.as_str(), "container" | "image") {
            message.status.clone_from(&self.action);
            message.id.clone_from(&self.id);
            message.from = self.attributes.get("image").cloned().unwrap_or_default();
        }
        Message {
            kind: self.kind,
            action: self.action,
            actor: Actor { id: self.id, attributes: self.attributes },
            scope: self.scope.to_owned(),
            time: self.at.0 / 1_000_000_000,
            time_nano: self.at.0,
            ..message
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_retains_latest_events() {
        let events = Events::default();
        for second in 0..300 {
            let at = Timestamp(second * 1_000_000_000);
            let kind = "service".to_owned();
            let action = "update".to_owned();
            let id = second.to_string();
            events.publish(Event {
                kind,
                action,
                id,
                attributes: BTreeMap::new(),
                scope: "swarm",
                at,
            });
        }

        let past =
            |seconds: i64| events.subscribe(Some(Timestamp(seconds * 1_000_000_000))).0.len();
        assert_eq!([past(0), past(298), past(500)], [256, 2, 0]);
        assert_eq!(events.subscribe(None).0, []);
    }
}
