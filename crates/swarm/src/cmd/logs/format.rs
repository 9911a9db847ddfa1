//! Prefixes each line with its task, as `docker service logs` does, or makes it a row for `--format`.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use swarm_client::StoredLog;
use swarm_types::text::short_id;
use swarm_types::{Node, NodeId, Task, TaskId, Timestamp};

use super::Look;
use crate::output::Row;
use crate::view::{moment, task_table};

/// A line of a task's log, without its newline.
pub(super) struct Line {
    pub(super) task: TaskId,
    pub(super) at: Timestamp,
    pub(super) stderr: bool,
    pub(super) text: Vec<u8>,
    /// No newline has followed yet.
    pub(super) partial: bool,
}

/// What is known about the task that wrote a line.
struct Writer {
    label: String,
    /// `None` for a plain container.
    service: Option<String>,
    slot: u64,
    node: Option<NodeId>,
}

/// Collects the pieces of a line and adds its prefix.
pub(super) struct Lines {
    look: Look,
    hosts: BTreeMap<NodeId, String>,
    writers: BTreeMap<TaskId, Writer>,
    /// Number of digits of the highest slot.
    width: usize,
}

impl Lines {
    pub(super) fn new(look: Look, nodes: &[Node]) -> Self {
        let hosts = BTreeMap::new();
        let mut this = Self { look, hosts, writers: BTreeMap::new(), width: 1 };
        this.learn_nodes(nodes);
        this
    }

    /// Stores the names of these nodes.
    pub(super) fn learn_nodes(&mut self, nodes: &[Node]) {
        self.hosts.extend(nodes.iter().map(|node| (node.id, task_table::host(node).to_owned())));
    }

    pub(super) fn know_the_nodes_of(&self, tasks: &[Task]) -> bool {
        tasks.iter().filter_map(|task| task.node).all(|node| self.hosts.contains_key(&node))
    }

    /// Stores the names of these tasks.
    pub(super) fn learn(&mut self, tasks: &[Task]) {
        for task in tasks {
            let name = &task.template.service_annotations.name;
            let label = task.service().map_or_else(
                || task.name(),
                |service| self.label(task.id, [name, service.as_str()], task.slot, task.node),
            );
            let service = task.service().map(|_| name.clone());
            self.add(task.id, Writer { label, service, slot: task.slot, node: task.node });
        }
    }

    /// Stores the names of tasks that the managers have removed.
    pub(super) fn learn_removed(&mut self, logs: &[StoredLog]) {
        for log in logs {
            let label =
                self.label(log.task, [&log.service, &log.service_id], log.slot, Some(log.node));
            let service = Some(log.service.clone());
            self.add(log.task, Writer { label, service, slot: log.slot, node: Some(log.node) });
        }
    }

    fn add(&mut self, task: TaskId, writer: Writer) {
        self.width = self.width.max(writer.slot.to_string().len());
        self.writers.insert(task, writer);
    }

    /// Returns the prefix of a task's lines.
    pub(super) fn label_of(&self, task: TaskId) -> String {
        self.writers.get(&task).map_or_else(|| task.to_string(), |it| it.label.clone())
    }

    /// `web.1.3kq9x8d5mzb1@m1`
    fn label(
        &self,
        task: TaskId,
        [name, service_id]: [&str; 2],
        slot: u64,
        node: Option<NodeId>,
    ) -> String {
        let node_id = node.map(|id| id.to_string()).unwrap_or_default();
        let (service, host) = if self.look.no_resolve {
            (service_id, &node_id)
        } else {
            (name, node.and_then(|id| self.hosts.get(&id)).unwrap_or(&node_id))
        };
        let place = if slot > 0 { slot.to_string() } else { node_id.clone() };
        let id = if self.look.no_trunc { task.as_str() } else { short_id(task.as_str()) };
        let id = if self.look.no_task_ids { String::new() } else { format!(".{id}") };
        format!("{service}.{place}{id}@{host}")
    }

    /// The fields of a line. JSON has no form for bytes that aren't UTF-8, so such a line also comes as Base64.
    pub(super) fn row(&self, line: &Line) -> Row {
        let writer = self.writers.get(&line.task);
        let node = writer.and_then(|it| it.node);
        let host = node.map(|id| self.hosts.get(&id).cloned().unwrap_or_else(|| id.to_string()));
        let is_binary = std::str::from_utf8(&line.text).is_err();
        Row::new([
            ("Time", moment::nine_digits(line.at)),
            ("Task", line.task.to_string()),
            ("Stream", if line.stderr { "stderr" } else { "stdout" }.to_owned()),
            ("Message", String::from_utf8_lossy(&line.text).into_owned()),
        ])
        .with("Service", writer.and_then(|it| it.service.clone()))
        .with("Slot", writer.map(|it| it.slot).filter(|slot| *slot > 0))
        .with("Node", host)
        .with("Partial", line.partial)
        .with("Base64", is_binary.then(|| BASE64_STANDARD.encode(&line.text)))
    }

    /// A line with its label and a newline.
    pub(super) fn line(&self, task: TaskId, at: Timestamp, text: &[u8]) -> Vec<u8> {
        let mut line = Vec::with_capacity(text.len() + 80);
        if self.look.timestamps {
            line.extend(format!("{} ", moment::nine_digits(at)).bytes());
        }
        if !self.look.raw {
            let label = self.label_of(task);
            let slot = self.writers.get(&task).map_or(0, |it| it.slot);
            let pad = self.width.saturating_sub(slot.to_string().len());
            line.extend(format!("{label}{:pad$}    | ", "").bytes());
        }
        line.extend(text);
        line.push(b'\n');
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::fixture;

    fn lines(look: Look) -> (Lines, TaskId, String) {
        let service = fixture::service("web", 1);
        let node = fixture::node("m1", 2);
        let mut task = fixture::task(&service, 1, 3);
        task.node = Some(node.id);
        let last = fixture::task(&service, 10, 4);
        let mut lines = Lines::new(look, &[node]);
        lines.learn(&[task.clone(), last]);
        (lines, task.id, task.id.as_str()[..12].to_owned())
    }

    fn render(look: Look) -> (String, String) {
        let (lines, id, short) = lines(look);
        let line = lines.line(id, Timestamp(0), b"hello");
        (String::from_utf8(line).unwrap(), short)
    }

    #[test]
    fn row_keeps_bytes_that_are_not_utf8() {
        let (lines, task, _) = lines(Look::default());
        let row = |text: &[u8]| {
            let line =
                Line { task, at: Timestamp(0), stderr: true, text: text.to_vec(), partial: true };
            serde_json::Value::from(lines.row(&line))
        };

        let expected = serde_json::json!({
            "Time": "1970-01-01T00:00:00.000000000Z", "Service": "web", "Slot": 1, "Node": "m1",
            "Task": task.to_string(), "Stream": "stderr", "Message": "a\u{fffd}", "Base64": "Yf8=",
            "Partial": true,
        });
        assert_eq!(row(b"a\xff"), expected);
        assert!(row("é".as_bytes())["Base64"].is_null());
    }

    #[test]
    fn lines_are_labelled_and_aligned() {
        let (line, short) = render(Look::default());
        assert_eq!(line, format!("web.1.{short}@m1     | hello\n"));
        let look = Look { no_task_ids: true, timestamps: true, ..Look::default() };
        assert_eq!(render(look).0, "1970-01-01T00:00:00.000000000Z web.1@m1     | hello\n");
        let (lines, id, short) = lines(Look::default());
        assert_eq!(lines.label_of(id), format!("web.1.{short}@m1"));
        assert_eq!(render(Look { raw: true, ..Look::default() }).0, "hello\n");
        assert!(!render(Look { no_resolve: true, ..Look::default() }).0.contains("web"));
    }
}
