//! The stream for one task, service or node: its details after each change, and the log of a task
//! as it is written.

use std::sync::Arc;
use std::time::Duration;

use swarm_client::{
    Client, ClientError, Consistency, LogPart, LogQuery, NodeVerdict, UsagePoint, WholeLines,
};
use swarm_http::stream::Sender;
use swarm_types::{Task, TaskId, TaskState, Timestamp};
use tokio::time::sleep;

use crate::cluster::{Cluster, Look};
use crate::follow::{Rendered, Updates};
use crate::html::{Html, html};
use crate::stream::event;
use crate::view::chart;
use crate::view::detail::{Extra, Subject, element};

/// Lines of a log that a browser gets at first.
const LINES: u64 = 300;
/// Most characters of a line that a browser gets.
const LONGEST_LINE: usize = 10_000;
/// How often CPU and memory are read.
const PERIOD: Duration = Duration::from_secs(30);
/// Pause before the log of a task without a container is asked for again.
const RETRY: Duration = Duration::from_secs(1);

/// Sends until the browser or its session is gone.
pub(crate) async fn send(
    subject: Subject,
    client: &Client,
    first: Arc<Rendered>,
    updates: Updates,
    sender: &Sender,
) {
    // The browser writes the log into this element.
    let html = element(subject, &first.cluster, &Extra::default(), Timestamp::now());
    if !sender.send(event(None, html.as_str())).await {
        return;
    }
    let details = details(subject, client, first.cluster.clone(), updates.clone(), sender);
    let log = async {
        if let Subject::Task(id) = subject {
            log(id, client, updates.clone(), sender).await;
        }
        std::future::pending().await
    };
    tokio::select! {
        () = details => {}
        () = log => {}
    }
}

async fn details(
    subject: Subject,
    client: &Client,
    mut cluster: Arc<Cluster>,
    mut updates: Updates,
    sender: &Sender,
) {
    let (mut extra, mut sent) = (Extra::default(), Html::default());
    let mut measured = Box::pin(usage(subject, client, cluster.clone(), Duration::ZERO));
    loop {
        extra.verdicts = verdicts(subject, client, &cluster).await;
        let html = element(subject, &cluster, &extra, Timestamp::now());
        if html != sent {
            if !sender.send(event(None, html.as_str())).await {
                return;
            }
            sent = html;
        }
        tokio::select! {
            changed = updates.changed() => if changed.is_err() { return },
            usage_now = &mut measured => {
                extra.usage = usage_now;
                measured.set(usage(subject, client, cluster.clone(), PERIOD));
            }
        }
        if let Some(rendered) = &*updates.borrow_and_update() {
            cluster = rendered.cluster.clone();
        }
    }
}

/// CPU and memory of the last hour, after a pause. Empty if they cannot be read.
async fn usage(
    subject: Subject,
    client: &Client,
    cluster: Arc<Cluster>,
    pause: Duration,
) -> Vec<UsagePoint> {
    sleep(pause).await;
    let tasks: Vec<TaskId> = match subject {
        Subject::Task(id) => vec![id],
        Subject::Service(id) => {
            let has_run = |(task, _): &(&Task, Look)| task.status.state >= TaskState::Running;
            cluster.tasks_of(id).filter(has_run).map(|(task, _)| task.id).collect()
        }
        Subject::Node(_) => Vec::new(),
    };
    if tasks.is_empty() && !matches!(subject, Subject::Node(_)) {
        return Vec::new();
    }
    let mut usage = client.usage(&tasks).await.unwrap_or_default();
    if let Subject::Node(id) = subject {
        usage.retain(|usage| usage.node == Some(id));
    }
    chart::sum(&usage)
}

/// Why each node can or cannot run a task that has none.
async fn verdicts(subject: Subject, client: &Client, cluster: &Cluster) -> Vec<NodeVerdict> {
    let Subject::Task(id) = subject else { return Vec::new() };
    let waits = cluster.tasks.get(&id).is_some_and(|task| task.status.state < TaskState::Assigned);
    if !waits {
        return Vec::new();
    }
    let verdicts = client.explain(id, Consistency::Stale).await;
    verdicts.map(|verdicts| verdicts.value).unwrap_or_default()
}

/// Sends the log of a task, after that of the task before it if that one failed.
async fn log(id: TaskId, client: &Client, mut updates: Updates, sender: &Sender) {
    loop {
        let rendered = updates.borrow_and_update().clone();
        let cluster = rendered.map(|rendered| rendered.cluster.clone()).unwrap_or_default();
        let Some(task) = cluster.tasks.get(&id) else { return };
        if task.status.state >= TaskState::Starting {
            break;
        }
        // Another task of the slot may have left its output.
        let before = task.replaces.and_then(|id| cluster.tasks.get(&id));
        if let Some(before) = before.filter(|before| before.has_failed()) {
            let text = "Output of the task before this one:";
            if !note(text, sender).await {
                return;
            }
            let _ = lines(before.id, false, &mut None, client, sender).await;
            let started = |rendered: &Option<Arc<Rendered>>| {
                let task = rendered.as_ref().and_then(|rendered| rendered.cluster.tasks.get(&id));
                task.is_none_or(|task| task.status.state >= TaskState::Starting)
            };
            let has_started = updates.wait_for(started).await.is_ok();
            if !has_started || !note("It starts.", sender).await {
                return;
            }
            break;
        }
        if updates.changed().await.is_err() {
            return;
        }
    }
    let mut last = None;
    while let Err(error) = lines(id, true, &mut last, client, sender).await {
        if !error.may_pass() {
            note(&error.to_string(), sender).await;
            return;
        }
        sleep(RETRY).await;
    }
    note("The task has ended.", sender).await;
}

/// Sends the lines after `last` until the log ends.
async fn lines(
    task: TaskId,
    follow: bool,
    last: &mut Option<Timestamp>,
    client: &Client,
    sender: &Sender,
) -> Result<(), ClientError> {
    let since = last.map(|last| Timestamp(last.0 + 1));
    let tail = since.is_none().then_some(LINES);
    let query = LogQuery { tasks: vec![task], follow, tail, since, until: None };
    let (mut logs, mut whole) = (client.logs(&query).await?, WholeLines::default());
    while let Some(parts) = logs.next().await? {
        let mut html = Html::default();
        for part in parts {
            match part {
                LogPart::Failure { why, .. } => html!(html, "<p class=n>" {why} "</p>"),
                LogPart::Line { task, at, stderr, data, partial } => {
                    *last = Some(at);
                    if let Some(line) = whole.push(task, stderr, &data, partial) {
                        let class = if stderr { "e" } else { "o" };
                        html!(html, "<p class=" {class} ">");
                        html.time(at, "log");
                        html!(html, " " {plain(&line)} "</p>");
                    }
                }
            }
        }
        if !html.is_empty() && !sender.send(event(Some("log"), html.as_str())).await {
            return Ok(());
        }
    }
    Ok(())
}

async fn note(text: &str, sender: &Sender) -> bool {
    let mut html = Html::default();
    html!(html, "<p class=n>" {text} "</p>");
    sender.send(event(Some("log"), html.as_str())).await
}

/// The line without the sequences by which programs color a terminal.
fn plain(line: &[u8]) -> String {
    let text = String::from_utf8_lossy(line);
    let mut pieces = text.split('\u{1b}');
    let mut plain = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let rest = match piece.strip_prefix('[') {
            // Parameters end with a letter.
            Some(sequence) => {
                sequence.trim_start_matches(|c: char| !c.is_ascii_alphabetic()).get(1..)
            }
            None => piece.get(1..),
        };
        plain.push_str(rest.unwrap_or_default());
    }
    if let Some((end, _)) = plain.char_indices().nth(LONGEST_LINE) {
        plain.truncate(end);
        plain.push('…');
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_lose_the_colors_of_terminals() {
        for (line, expected) in [
            (&b"\x1b[1;31mERROR\x1b[0m no \x1b[Kdatabase"[..], "ERROR no database"),
            (b"plain \xff", "plain \u{fffd}"),
            (b"cut \x1b[31", "cut "),
            (b"\x1b", ""),
        ] {
            assert_eq!(plain(line), expected);
        }
        assert_eq!(plain(&[b'x'; 2 * LONGEST_LINE]).chars().count(), LONGEST_LINE + 1);
    }
}
