//! `/events`: changes of the cluster's objects, and of the containers, images and volumes of this
//! node.
//!
//! One task follows the node for all admins. The last 256 events are kept for `since`. Any other
//! caller follows the node with its own client, so it gets only events of objects that it may see.

mod containers;
mod plain;
mod subscription;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::{Value, json as object};
use swarm_client::{Client, ClientError, LocalTask, LocalTasks, ObjectEvent};
use swarm_types::{Task, TaskId, Timestamp};
use tokio::sync::{Notify, broadcast, watch};
use tonic::Code;

use crate::http::path::Version;
use crate::view::filter::Filters;
use crate::view::repository;
use containers::Containers;
use plain::Plain;
pub(crate) use subscription::events;

/// Events that are kept for `since`.
const MAX_HISTORY: usize = 256;
/// Events that a caller may lag behind.
const IN_FLIGHT: usize = 1024;
/// Longest wait for the event that a change of a container causes.
const EVENT_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause before a manager is asked again.
const PAUSE: Duration = Duration::from_secs(2);
/// Objects of the cluster that Docker has events for.
const KINDS: &[&str] = &["config", "network", "node", "secret", "service"];

/// An event in Docker's words.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Event {
    kind: &'static str,
    action: String,
    id: String,
    attributes: BTreeMap<String, String>,
    scope: &'static str,
    at: Timestamp,
}

/// The last events, and a channel to clients that wait for more.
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
    /// Follows the cluster's objects and this node's containers, as long as `client` may.
    pub(crate) async fn follow(&self, client: &Client) {
        let (mut containers, mut plain) = (Containers::default(), Plain::default());
        tokio::join!(
            self.follow_cluster(client),
            self.follow_node(
                || client.follow_local_tasks(),
                |all, now| containers.changes(all, now)
            ),
            self.follow_node(|| client.follow_containers(), |all, now| plain.changes(all, now)),
        );
    }

    /// A worker has no such events; it may become a manager.
    async fn follow_cluster(&self, client: &Client) {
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
            // Both ends of the wait mean the same.
            let _ = tokio::time::timeout(PAUSE, self.retry.notified()).await;
        }
    }

    /// Waits for the events of a cluster that was just founded, so that the next call's event is not missed.
    pub(crate) async fn await_cluster(&self) {
        self.retry.notify_one();
        let mut has_cluster = self.has_cluster.subscribe();
        // Without its events, the cluster was founded all the same.
        let _ = tokio::time::timeout(PAUSE * 2, has_cluster.wait_for(|it| *it)).await;
    }

    /// Follows the containers that `open` returns. `events` compares them with those before.
    async fn follow_node<F>(
        &self,
        open: impl Fn() -> F,
        mut events: impl FnMut(Vec<LocalTask>, Timestamp) -> Vec<Event>,
    ) where
        F: Future<Output = Result<LocalTasks, ClientError>>,
    {
        loop {
            match open().await {
                Ok(mut changes) => {
                    while let Ok(Some(all)) = changes.next().await {
                        events(all, Timestamp::now()).into_iter().for_each(|it| self.publish(it));
                    }
                }
                Err(error) if is_denied(&error) => return,
                Err(_) => {}
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Publishes a change of an image, a volume or a network of this node.
    pub(crate) fn local(
        &self,
        kind: &'static str,
        action: &str,
        id: String,
        attributes: BTreeMap<String, String>,
    ) {
        let (action, at) = (action.to_owned(), Timestamp::now());
        self.publish(Event { kind, action, id, attributes, scope: "local", at });
    }

    /// Publishes a use of a container that changes no state of it, such as `archive-path`.
    pub(crate) fn container(&self, task: &Task, action: &str) {
        self.publish(containers::event(task, action, Timestamp::now()));
    }

    /// Publishes that a container gets a signal, by its name or number.
    pub(crate) fn kill(&self, task: &Task, signal: &str) {
        let mut event = containers::event(task, "kill", Timestamp::now());
        let name = format!("SIG{}", signal.to_ascii_uppercase().trim_start_matches("SIG"));
        let number = name.parse::<Signal>().map(|it| (it as i32).to_string());
        event.attributes.insert("signal".to_owned(), number.unwrap_or_else(|_| signal.to_owned()));
        self.publish(event);
    }

    /// The events from now on, for a call that causes one.
    pub(crate) fn listen(&self) -> Listener {
        Listener(self.sender.subscribe())
    }

    /// Publishes a step of a command in a container, such as `exec_start`.
    pub(crate) fn exec(&self, of: &Subject, step: &str, exec: &str, exit_code: Option<u32>) {
        let mut event = Event { action: step.to_owned(), at: Timestamp::now(), ..of.0.clone() };
        event.attributes.insert("execID".to_owned(), exec.to_owned());
        event.attributes.extend(exit_code.map(|code| ("exitCode".to_owned(), code.to_string())));
        self.publish(event);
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

/// What the events of a container say about it.
#[derive(Clone, Debug)]
pub(crate) struct Subject(Event);

impl Subject {
    pub(crate) fn of(task: &Task) -> Self {
        Self(containers::event(task, "", Timestamp::default()))
    }

    /// The keys and values of its attributes.
    pub(crate) fn texts(&self) -> impl Iterator<Item = &String> {
        self.0.attributes.iter().flat_map(|(key, value)| [key, value])
    }
}

/// Events since a call began.
#[derive(Debug)]
pub(crate) struct Listener(broadcast::Receiver<Event>);

impl Listener {
    /// Waits until a container has this event. Docker, too, answers a call after the event that it caused.
    pub(crate) async fn until(mut self, container: TaskId, action: &str) {
        let id = container.to_hex();
        let came = async {
            while self.0.recv().await.is_ok_and(|event| event.id != id || event.action != action) {}
        };
        // Without the event, the call has succeeded all the same.
        let _ = tokio::time::timeout(EVENT_TIMEOUT, came).await;
    }
}

impl From<ObjectEvent> for Event {
    fn from(event: ObjectEvent) -> Self {
        let mut attributes = event.attributes;
        if !event.name.is_empty() {
            attributes.insert("name".to_owned(), event.name);
        }
        let (kind, action, id) = (event.kind, event.action.to_owned(), event.id);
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
    fn to_json(&self, version: Version) -> Value {
        let mut to_json = object!({
            "Type": self.kind,
            "Action": self.action,
            "Actor": { "ID": self.id, "Attributes": self.attributes },
            "scope": self.scope,
            "time": self.at.0 / 1_000_000_000,
            "timeNano": self.at.0,
        });
        if version.0 < 52 && matches!(self.kind, "container" | "image") {
            to_json["status"] = self.action.as_str().into();
            to_json["id"] = self.id.as_str().into();
            if let Some(image) = self.attributes.get("image") {
                to_json["from"] = image.as_str().into();
            }
        }
        to_json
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
            let (kind, action, id) = ("service", "update".to_owned(), second.to_string());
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
