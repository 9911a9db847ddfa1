//! The events of the cluster as sentences. Equal failures of a service are one entry.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use swarm_client::{Client, ClientError, Events, ObjectEvent};
use swarm_types::Timestamp;
use swarm_types::image::familiar;

use crate::address::Address;

/// Age of the oldest events on a new page.
const MAX_AGE: Duration = Duration::from_secs(7 * 24 * 3600);
/// Number of kept entries.
const MAX_ENTRIES: usize = 200;
/// Number of failed tasks whose later events are ignored.
const MAX_FAILED: usize = 1000;

/// The last events.
#[derive(Debug, Default)]
pub(crate) struct Feed {
    /// The newest first.
    pub(crate) entries: VecDeque<Entry>,
    /// Ids of the last failed tasks.
    failed: VecDeque<String>,
}

/// One event, or several equal failures.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) at: Timestamp,
    /// Kind and name of the object, such as `node w1`. Services have only their name.
    pub(crate) object: String,
    pub(crate) address: Option<Address>,
    pub(crate) text: String,
    /// Empty for a decision of the managers.
    pub(crate) caller: String,
    /// Number of failed tasks; 0 for other events.
    pub(crate) failures: usize,
}

impl Feed {
    /// The past events, and the stream of the later ones.
    pub(crate) async fn open(client: &Client) -> Result<(Self, Events), ClientError> {
        let mut events = client.events_since(Timestamp::now().before(MAX_AGE)).await?;
        let mut feed = Self::default();
        // An empty list ends the past events.
        while let Some(batch) = events.next().await?.filter(|batch| !batch.is_empty()) {
            batch.iter().for_each(|event| feed.add(event));
        }
        Ok((feed, events))
    }

    /// Adds an event, unless it is routine, as most updates of tasks are.
    pub(crate) fn add(&mut self, event: &ObjectEvent) {
        let entry = if event.kind == "task" { self.failure(event) } else { change(event) };
        if let Some(entry) = entry {
            self.entries.push_front(entry);
            self.entries.truncate(MAX_ENTRIES);
        }
    }

    /// The entry for a task that has failed. It replaces the entry of equal failures.
    fn failure(&mut self, event: &ObjectEvent) -> Option<Entry> {
        let attribute = |key: &str| event.attributes.get(key).map_or("", String::as_str);
        let has_failed = matches!(attribute("state"), "failed" | "rejected");
        if !has_failed || event.action == "remove" || self.failed.contains(&event.id) {
            return None;
        }
        self.failed.push_front(event.id.clone());
        self.failed.truncate(MAX_FAILED);
        // SERVICE.SLOT.ID, or SERVICE.NODE.ID
        let object = event.name.rsplitn(3, '.').nth(2)?.to_owned();
        let error = attribute("error").replace(&event.id, "…");
        let text = format!("has a failed task: {error}");
        let equal = self.entries.iter().position(|it| it.object == object && it.text == text);
        let failures = equal.and_then(|at| self.entries.remove(at)).map_or(1, |it| it.failures + 1);
        let address = Some(Address::Service(object.clone()));
        Some(Entry { at: event.at, object, address, text, caller: String::new(), failures })
    }
}

fn change(event: &ObjectEvent) -> Option<Entry> {
    let address = match event.kind {
        _ if event.action == "remove" => None,
        "service" => Some(Address::Service(event.name.clone())),
        "node" => event.id.parse().ok().map(Address::Node),
        _ => None,
    };
    let object = match event.kind {
        "service" => event.name.clone(),
        "cluster" => "cluster".to_owned(),
        kind => format!("{kind} {}", event.name),
    };
    let caller = event.attributes.get("caller").cloned().unwrap_or_default();
    Some(Entry { at: event.at, object, address, text: sentence(event)?, caller, failures: 0 })
}

/// What happened to an object; `None` for changes that the managers make all the time.
fn sentence(event: &ObjectEvent) -> Option<String> {
    match event.action {
        "create" if event.kind == "node" => return Some("joined".to_owned()),
        "create" => return Some("created".to_owned()),
        "remove" => return Some("removed".to_owned()),
        _ => {}
    }
    let changes = changes(&event.attributes);
    if changes.is_empty() {
        // A restart or a new variable has no attributes of its own.
        return event.attributes.contains_key("caller").then(|| "updated".to_owned());
    }
    Some(changes.join(", "))
}

/// Old and new values, from the attributes `KEY.old` and `KEY.new`.
fn changes(attributes: &BTreeMap<String, String>) -> Vec<String> {
    let new = |key: &str| attributes.get(&format!("{key}.new"));
    let old = |key: &str| attributes.get(&format!("{key}.old"));
    let mut phrases = Vec::new();
    if let Some(image) = new("image") {
        phrases.push(format!("gets the image {}", familiar(image)));
    }
    if let (Some(old), Some(new)) = (old("replicas"), new("replicas")) {
        phrases.push(format!("scaled from {old} to {new}"));
    }
    let update = new("updatestate").map(String::as_str).unwrap_or_default();
    phrases.extend(match update {
        "updating" => Some("update began".to_owned()),
        "completed" => Some("update completed".to_owned()),
        "paused" => Some("update paused by failures".to_owned()),
        "rollback_started" => Some("rolls back".to_owned()),
        "rollback_paused" => Some("rollback paused by failures".to_owned()),
        "rollback_completed" => Some("rolled back".to_owned()),
        _ => None,
    });
    phrases.extend(new("state").map(|state| format!("is {state}")));
    phrases.extend(new("availability").map(|it| format!("set to {it}")));
    phrases.extend(new("role").map(|role| format!("becomes a {role}")));
    phrases.extend(new("leader").filter(|leads| *leads == "true").map(|_| "leads now".to_owned()));
    phrases
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(
        kind: &'static str,
        action: &'static str,
        name: &str,
        attributes: &[(&str, &str)],
    ) -> ObjectEvent {
        let attributes = attributes.iter().map(|(key, value)| ((*key).into(), (*value).into()));
        let at = Timestamp(1);
        let id = "id".to_owned();
        let name = name.to_owned();
        ObjectEvent { at, kind, action, id, name, attributes: attributes.collect() }
    }

    #[test]
    fn events_are_sentences_or_no_news() {
        let text_of = |kind, action, attributes: &[(&str, &str)]| {
            sentence(&event(kind, action, "web", attributes))
        };

        assert_eq!(text_of("node", "create", &[]).as_deref(), Some("joined"));
        assert_eq!(text_of("service", "update", &[]), None);
        let scaled = [("replicas.old", "2"), ("replicas.new", "3"), ("image.new", "a:2@sha256:x")];
        let text = text_of("service", "update", &scaled);
        assert_eq!(text.as_deref(), Some("gets the image a:2, scaled from 2 to 3"));
        assert_eq!(text_of("node", "update", &[("state.new", "down")]).as_deref(), Some("is down"));
        assert_eq!(text_of("node", "update", &[("leader.new", "false")]), None);
    }

    #[test]
    fn equal_failures_are_one_entry_and_each_task_counts_once() {
        let mut feed = Feed::default();

        for (id, state, error) in [
            ("A", "running", ""),
            ("A", "failed", "non-zero exit (1)"),
            ("A", "failed", "non-zero exit (1)"),
            ("B", "rejected", "no such image"),
            ("C", "failed", "non-zero exit (1)"),
        ] {
            let attributes = [("state", state), ("error", error)];
            let event = event("task", "update", &format!("my.web.1.{id}"), &attributes);
            feed.add(&ObjectEvent { id: id.to_owned(), ..event });
        }

        let texts =
            feed.entries.iter().map(|it| format!("{} {} {}", it.failures, it.object, it.text));
        let expected = [
            "2 my.web has a failed task: non-zero exit (1)",
            "1 my.web has a failed task: no such image",
        ];
        assert_eq!(texts.collect::<Vec<_>>(), expected);
    }
}
