//! What happened in the cluster, one sentence each, the newest first.

use std::collections::{BTreeMap, VecDeque};

use swarm_client::ObjectEvent;
use swarm_types::Timestamp;

use crate::changes::{Item, Part};
use crate::cluster::{Cluster, host, short_error};
use crate::html::{Html, html};

/// Number of kept events.
const MAX_ENTRIES: usize = 60;
/// Number of failed tasks whose later events are no news.
const MAX_FAILED: usize = 1000;

/// The last events.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Feed {
    entries: VecDeque<Entry>,
    /// The last failed tasks.
    failed: VecDeque<String>,
    /// Number of all events so far.
    count: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Entry {
    number: u64,
    at: Timestamp,
    /// Name of the event's object, and the link to its details.
    name: String,
    link: String,
    text: String,
    /// Number of failures of the same slot that are merged into this entry.
    failures: u32,
}

impl Feed {
    /// When the last event happened.
    pub(crate) fn last(&self) -> Option<Timestamp> {
        self.entries.front().map(|entry| entry.at)
    }

    /// Adds an event. Most updates of tasks are no news.
    pub(crate) fn tell(&mut self, event: &ObjectEvent, cluster: &Cluster) {
        if event.kind == "task" {
            return self.failed(event, cluster);
        }
        let Some(mut text) = sentence(event) else { return };
        if let Some(caller) = event.attributes.get("caller") {
            text = format!("{text} by {caller}");
        }
        let link = match (event.kind, event.action) {
            ("service" | "node", "create" | "update") => format!("{}/{}", event.kind, event.id),
            _ => String::new(),
        };
        let name = match event.kind {
            "service" => event.name.clone(),
            "cluster" => "Swarm".to_owned(),
            kind => format!("{kind} {}", event.name),
        };
        self.add(Entry { number: 0, at: event.at, name, link, text, failures: 0 });
    }

    /// Adds the failure of a task once, although the task may change after it. A slot has one entry
    /// for all of its failures, because a service that fails again and again would fill the list.
    fn failed(&mut self, event: &ObjectEvent, cluster: &Cluster) {
        let attribute = |key| event.attributes.get(key).map(String::as_str).unwrap_or_default();
        let has_failed = matches!(attribute("state"), "failed" | "rejected");
        if !has_failed || self.failed.contains(&event.id) {
            return;
        }
        self.failed.push_front(event.id.clone());
        self.failed.truncate(MAX_FAILED);
        // SERVICE.SLOT.ID, or SERVICE.NODE.ID
        let (place, _) = event.name.rsplit_once('.').unwrap_or_default();
        let service = place.rsplit_once('.').map_or("", |(service, _)| service);
        let name = if attribute("slot") == "0" { service } else { place };
        let node = attribute("node").parse().ok().and_then(|id| cluster.node(id));
        let on = node.map(|node| format!(" on {}", host(node))).unwrap_or_default();
        let why = short_error(attribute("error"));
        let is_same = |entry: &Entry| entry.failures > 0 && entry.name == name;
        let before = self.entries.iter().position(is_same).and_then(|at| self.entries.remove(at));
        let failures = before.map_or(1, |entry| entry.failures + 1);
        let text = match failures {
            1 => format!("failed{on}: {why}"),
            _ => format!("failed {failures} times, last{on}: {why}"),
        };
        let (link, name) = (format!("task/{}", event.id), name.to_owned());
        self.add(Entry { number: 0, at: event.at, name, link, text, failures });
    }

    /// Adds the newest entry, and numbers it.
    fn add(&mut self, entry: Entry) {
        self.count += 1;
        self.entries.push_front(Entry { number: self.count, ..entry });
        self.entries.truncate(MAX_ENTRIES);
    }

    pub(super) fn part(&self) -> Part {
        let mut items: Vec<Item> = self.entries.iter().map(item).collect();
        if items.is_empty() {
            let mut html = Html::default();
            html.markup("<li id=e0 class=none>Changes and failures appear here.</li>");
            items.push(Item { id: "e0".to_owned(), html });
        }
        Part { begin: "<ul id=events class=panel>", end: "</ul>", items }
    }
}

fn item(entry: &Entry) -> Item {
    let (id, mut html) = (format!("e{}", entry.number), Html::default());
    html!(html, "<li id=" {id} ">");
    html.time(entry.at, "clock");
    html.markup("<p>");
    if entry.link.is_empty() {
        html!(html, "<b>" {entry.name} "</b> " {entry.text});
    } else {
        html!(html, "<a href=\"#" {entry.link} "\"><b>" {entry.name} "</b></a> " {entry.text});
    }
    html.markup("</p></li>");
    Item { id, html }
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
    (!changes.is_empty()).then(|| changes.join(", "))
}

/// Old and new values, from the attributes `KEY.old` and `KEY.new`.
fn changes(attributes: &BTreeMap<String, String>) -> Vec<String> {
    let new = |key: &str| attributes.get(&format!("{key}.new"));
    let old = |key: &str| attributes.get(&format!("{key}.old"));
    let mut phrases = Vec::new();
    if let Some(image) = new("image") {
        let image = image.split_once('@').map_or(image.as_str(), |(name, _)| name);
        phrases.push(format!("gets the image {image}"));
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
        let (at, id, name) = (Timestamp(1), "id".to_owned(), name.to_owned());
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
    fn a_failed_task_is_listed_once_and_a_slot_has_one_entry() {
        let (mut feed, cluster) = (Feed::default(), Cluster::default());
        let error = ("error", "task: non-zero exit (1)");
        let mut tell = |id: &str, slot: &str, state: &str| {
            let attributes = [("state", state), ("slot", slot), error];
            let event = event("task", "update", &format!("web.{slot}.{id}"), &attributes);
            feed.tell(&ObjectEvent { id: id.to_owned(), ..event }, &cluster);
        };

        for (id, slot, state) in [
            ("a", "1", "running"),
            ("a", "1", "failed"),
            ("a", "1", "failed"),
            ("b", "2", "rejected"),
            ("c", "1", "failed"),
            ("a", "1", "failed"),
        ] {
            tell(id, slot, state);
        }

        let texts = feed.entries.iter().map(|it| format!("{} {}", it.name, it.text));
        let expected =
            ["web.1 failed 2 times, last: non-zero exit (1)", "web.2 failed: non-zero exit (1)"];
        assert_eq!(texts.collect::<Vec<_>>(), expected);
    }
}
