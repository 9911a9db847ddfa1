//! The stream of the viewer: one JSON object on each line.
//!
//! ```text
//! {"tasks": {ID: {"name", "node"}}, "notices": [TEXT]}   before the first line of these tasks
//! {"tasks": {ID: {"name", "node"}}}                      once, for the removed tasks
//! {"task": ID, "place": PLACE, "lines": [[MICROSECONDS, STDERR, PARTIAL, TEXT]]}
//! {"end": true}                                          no more lines can follow
//! ```
//!
//! Lines are in order within each task. A browser that connects again sends the last place of each
//! task, so it neither misses nor repeats a line. A slow browser slows the reading on the nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use serde_json::{Map, Value, json};
use swarm_client::{Client, ClientError, LogPart, LogQuery};
use swarm_http::stream::Sender;
use swarm_types::{TaskId, Timestamp};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::tasks::{self, MAX_TASKS, Writer};
use super::{MAX_LINES, Places, Scope, removed};
use crate::address::Source;

/// Interval at which the stream looks for new tasks. The browser gets a message each time.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Pause before a log that failed is read again.
const RETRY: Duration = Duration::from_secs(3);
/// A failure is shown for this long. A node that stays away causes the next one before that.
const NOTICE: Duration = Duration::from_secs(15);
/// Earlier lines that the tasks of one reader share. The browser keeps only [`MAX_LINES`] of them.
const MAX_EARLIER_LINES: u64 = 10 * MAX_LINES;
/// Number of removed tasks that are read at a time.
const REMOVED_PER_CALL: usize = 32;

/// What a reader reports.
#[derive(Debug)]
enum Report {
    /// Parts of one task, and the place behind them.
    Parts(Vec<LogPart>, Vec<u8>),
    /// The reader has ended.
    Done,
}

/// Sends lines until no more can follow. An error ends the stream, and the browser connects again.
pub(super) async fn send(
    source: &Source,
    scope: Scope,
    mut query: LogQuery,
    places: Places,
    client: &Client,
    sender: &Sender,
) {
    query.tail = Some(query.tail.map_or(MAX_LINES, |tail| tail.min(MAX_LINES)));
    query.follow = query.until.is_none_or(|until| until > Timestamp::now());
    let progress = Progress { places, ..Progress::default() };
    let last = match follow(source, scope, query, progress, client, sender).await {
        Ok(()) => json!({ "end": true }),
        Err(error) => json!({ "notices": [error.to_string()] }),
    };
    sender.send(message(&last)).await;
}

async fn follow(
    source: &Source,
    scope: Scope,
    mut query: LogQuery,
    mut progress: Progress,
    client: &Client,
    sender: &Sender,
) -> Result<(), ClientError> {
    let (report, mut reports) = mpsc::channel(1);
    // Dropping the set ends the readers.
    let mut readers = JoinSet::new();
    let mut reading = 0_usize;
    let mut look = Instant::now();
    let mut may_grow = true;
    let mut sent = Value::Null;
    let mut found = tasks::of(source, &[], client).await?;
    if scope == Scope::All || found.iter().all(|task| task.status.container.is_none()) {
        let removed = removed::of(source, &found, &query, client).await?;
        sender.send(message(&json!({ "tasks": names(&removed.writers) }))).await;
        let calls = progress.add_removed(removed, &query);
        reading += calls.len();
        let client = client.clone();
        let report = report.clone();
        readers.spawn(async move {
            for (query, places) in calls {
                read(client.clone(), query, places, report.clone()).await;
            }
        });
    }
    loop {
        if look <= Instant::now() {
            if may_grow {
                found = tasks::of(source, &found, client).await?;
                let has_ended = matches!(source, Source::Task(_))
                    && found.iter().all(|task| task.status.state.is_terminal());
                may_grow = !has_ended && query.until.is_none_or(|until| until > Timestamp::now());
                let tasks = progress.select(tasks::writers(&found, client).await?, Instant::now());
                if !tasks.is_empty() {
                    let places = progress.places_of(&tasks);
                    let tail = query.tail.map(|wanted| progress.share(wanted, tasks.len()));
                    let query = LogQuery { tasks, tail, ..query.clone() };
                    readers.spawn(read(client.clone(), query, places, report.clone()));
                    reading += 1;
                }
                // All lines of tasks that start later are new.
                query.tail = Some(MAX_LINES);
            }
            let status = progress.status(Instant::now());
            let text = if status == sent { message(&json!({})) } else { message(&status) };
            sender.send(text).await;
            sent = status;
            look = Instant::now() + POLL_INTERVAL;
            while readers.try_join_next().is_some() {}
        }
        if !may_grow && reading == 0 {
            sender.send(message(&progress.status(Instant::now()))).await;
            return Ok(());
        }
        tokio::select! {
            () = sleep_until(look) => {}
            Some(report) = reports.recv() => match report {
                Report::Done => reading -= 1,
                Report::Parts(parts, place) => {
                    if let Some(lines) = progress.add(parts, place, Instant::now()) {
                        sender.send(message(&lines)).await;
                    }
                }
            },
        }
    }
}

/// Reads several tasks in one call. If the call fails, each remaining task gets a failure.
async fn read(client: Client, query: LogQuery, places: Places, report: mpsc::Sender<Report>) {
    let mut left = query.tasks.clone();
    // Sending fails only while the stream is dropped, which also ends this task.
    let read = async {
        let mut logs = client.logs_after(&query, places).await?;
        while let Some(parts) = logs.next().await? {
            if let Some(LogPart::Failure { task, .. }) = parts.first() {
                left.retain(|it| it != task);
            }
            let _ = report.send(Report::Parts(parts, logs.place().to_vec())).await;
        }
        Ok::<(), ClientError>(())
    };
    if let Err(error) = read.await {
        let failures = left
            .into_iter()
            .map(|task| LogPart::Failure { task, why: error.to_string() })
            .collect();
        let _ = report.send(Report::Parts(failures, Vec::new())).await;
    }
    let _ = report.send(Report::Done).await;
}

fn names(writers: &[Writer]) -> Map<String, Value> {
    let name = |it: &Writer| (it.id.to_string(), json!({ "name": it.name, "node": it.node }));
    writers.iter().map(name).collect()
}

fn message(value: &Value) -> Bytes {
    Bytes::from(format!("{value}\n"))
}

/// How far the log of each task was read.
#[derive(Debug, Default)]
struct Progress {
    writers: Vec<Writer>,
    /// Number of tasks that were left out.
    surplus: usize,
    /// Tasks that have a reader, or whose logs were read to their end.
    opened: BTreeSet<TaskId>,
    places: Places,
    /// The time and the reason of the last failure.
    failures: BTreeMap<TaskId, (Instant, String)>,
    /// The earlier lines that each task got, if the browser wanted more.
    share: Option<u64>,
    /// Number of lines that were read.
    lines: u64,
    /// The names of the removed tasks. Their logs are read once.
    removed: BTreeMap<TaskId, String>,
    /// The nodes and times that were missing when the stream began.
    gaps: Vec<String>,
}

impl Progress {
    /// Takes the removed tasks of the source. Returns the calls that read them, the newest first.
    fn add_removed(
        &mut self,
        removed: removed::Removed,
        query: &LogQuery,
    ) -> Vec<(LogQuery, Places)> {
        let removed::Removed { writers, addresses, notices } = removed;
        let ids = Vec::from_iter(writers.iter().rev().map(|writer| writer.id));
        let tail = query.tail.map(|wanted| self.share(wanted, ids.len()));
        let query = LogQuery { tail, addresses, ..query.clone() };
        self.removed = writers.into_iter().map(|writer| (writer.id, writer.name)).collect();
        self.gaps = notices;
        let call = |ids: &[TaskId]| {
            (LogQuery { tasks: ids.to_vec(), ..query.clone() }, self.places_of(ids))
        };
        ids.chunks(REMOVED_PER_CALL).map(call).collect()
    }

    /// Takes the present tasks of the source. Returns those that need a reader.
    fn select(&mut self, mut writers: Vec<Writer>, now: Instant) -> Vec<TaskId> {
        // A node may list a new task before this manager does.
        writers.retain(|writer| !self.removed.contains_key(&writer.id));
        let present: BTreeSet<TaskId> = writers.iter().map(|writer| writer.id).collect();
        self.opened.retain(|task| present.contains(task));
        self.places.retain(|task, _| present.contains(task));
        self.failures.retain(|task, _| present.contains(task) || self.removed.contains_key(task));
        // Running tasks that are being read keep their turn, or the number of readers would grow.
        let running = writers.partition_point(|writer| !writer.has_ended);
        writers[..running].sort_by_key(|writer| !self.opened.contains(&writer.id));
        self.surplus = writers.len().saturating_sub(MAX_TASKS);
        writers.truncate(MAX_TASKS);
        self.writers = writers;
        let is_due =
            |task: &TaskId| self.failures.get(task).is_none_or(|(at, _)| *at + RETRY <= now);
        let due: Vec<TaskId> = self.writers.iter().map(|writer| writer.id).filter(is_due).collect();
        due.into_iter().filter(|task| self.opened.insert(*task)).collect()
    }

    /// How many of the `wanted` earlier lines each of that many tasks gets.
    fn share(&mut self, wanted: u64, tasks: usize) -> u64 {
        let share = MAX_EARLIER_LINES / tasks.max(1) as u64;
        self.share = self.share.or((share < wanted).then_some(share));
        share.min(wanted)
    }

    fn places_of(&self, tasks: &[TaskId]) -> Places {
        tasks.iter().filter_map(|task| Some((*task, self.places.get(task)?.clone()))).collect()
    }

    /// Records what a reader has read. Returns the message with the lines, if there are any.
    fn add(&mut self, parts: Vec<LogPart>, place: Vec<u8>, now: Instant) -> Option<Value> {
        let mut writer = None;
        let mut lines = Vec::new();
        for part in parts {
            match part {
                LogPart::Failure { task, why } => {
                    self.opened.remove(&task);
                    self.failures.insert(task, (now, why));
                }
                LogPart::Line { task, at, stderr, data, partial } => {
                    writer = Some(task);
                    self.lines += 1;
                    lines.push(json!([
                        at.0 / 1000,
                        stderr,
                        partial,
                        String::from_utf8_lossy(&data)
                    ]));
                }
            }
        }
        let task = writer?;
        let mut batch = json!({ "task": task.as_str(), "place": URL_SAFE_NO_PAD.encode(&place) });
        batch["lines"] = Value::Array(lines);
        self.failures.remove(&task);
        self.places.insert(task, place);
        Some(batch)
    }

    /// The tasks, and what the user must know about missing lines.
    fn status(&self, now: Instant) -> Value {
        let mut failed = BTreeMap::<&str, BTreeSet<&str>>::new();
        for (id, (_, why)) in &self.failures {
            if let Some(name) = self.removed.get(id) {
                failed.entry(why.as_str()).or_default().insert(name.as_str());
            }
        }
        for Writer { id, name, .. } in &self.writers {
            if let Some((_, why)) = self.failures.get(id).filter(|(at, _)| now < *at + NOTICE) {
                failed.entry(why.as_str()).or_default().insert(name.as_str());
            }
        }
        let notices = failed.into_iter().map(|(why, names)| {
            format!("Lines of {} are missing: {why}", Vec::from_iter(names).join(", "))
        });
        let mut notices: Vec<String> = notices.chain(self.gaps.iter().cloned()).collect();
        if self.surplus > 0 {
            let all = MAX_TASKS + self.surplus;
            notices.push(format!("This shows {MAX_TASKS} of {all} tasks. The download has all."));
        }
        if let Some(share) = self.share.filter(|share| *share <= self.lines) {
            notices.push(format!(
                "This shows at most {share} earlier lines of each task. The download has all."
            ));
        }
        json!({ "tasks": names(&self.writers), "notices": notices })
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;

    use super::*;

    fn writers(count: usize) -> Vec<Writer> {
        let mut ids = IdSource::seeded(1);
        let writer = |slot| Writer {
            id: ids.draw(),
            name: format!("web.{slot}"),
            node: "w1".into(),
            has_ended: false,
        };
        (1..=count).map(writer).collect()
    }

    #[test]
    fn new_tasks_join_once() {
        let all = writers(2);
        let now = Instant::now();
        let mut progress = Progress::default();

        assert_eq!(progress.select(all[..1].to_vec(), now), [all[0].id]);
        assert_eq!(progress.select(all.clone(), now), [all[1].id]);
        assert!(progress.select(all, now).is_empty());
    }

    #[test]
    fn failed_log_is_reported_and_continues_at_its_place() {
        let all = writers(1);
        let now = Instant::now();
        let mut progress = Progress::default();
        let task = all[0].id;
        let at = Timestamp(7000);
        let data = b"a\xff".to_vec();
        let line = LogPart::Line { task, at, stderr: true, data, partial: false };
        progress.select(all.clone(), now);

        let batch = progress.add(vec![line.clone()], vec![1, 2], now).unwrap();
        let failure = LogPart::Failure { task, why: "node w1: it is down".into() };
        assert_eq!(progress.add(vec![failure], vec![9], now), None);

        assert_eq!(batch["lines"], json!([[7, true, false, "a\u{fffd}"]]));
        assert_eq!(batch["place"], "AQI");
        let notice = "Lines of web.1 are missing: node w1: it is down";
        assert_eq!(progress.status(now)["notices"], json!([notice]));
        assert!(progress.select(all.clone(), now).is_empty());
        assert_eq!(progress.select(all, now + RETRY), [task]);
        assert_eq!(progress.places_of(&[task]), Places::from([(task, vec![1, 2])]));
        progress.add(vec![line], vec![3], now + RETRY);
        assert_eq!(progress.status(now + RETRY)["notices"], json!([]));
    }

    #[test]
    fn many_tasks_share_the_earlier_lines() {
        let now = Instant::now();
        let mut progress = Progress::default();
        let task = writers(1)[0].id;
        let at = Timestamp(0);
        let line = LogPart::Line { task, at, stderr: false, data: Vec::new(), partial: false };

        assert_eq!(progress.share(MAX_LINES, 10), MAX_LINES);
        assert_eq!(progress.share(1000, MAX_TASKS), 1000);
        assert_eq!(progress.share(MAX_LINES, MAX_TASKS), 5000);

        assert_eq!(progress.status(now)["notices"], json!([]));
        progress.add(vec![line; 5000], Vec::new(), now);
        let notice = "This shows at most 5000 earlier lines of each task. The download has all.";
        assert_eq!(progress.status(now)["notices"], json!([notice]));
    }

    #[test]
    fn number_of_tasks_is_limited() {
        let mut all = writers(MAX_TASKS + 5);
        let now = Instant::now();
        let mut progress = Progress::default();

        assert_eq!(progress.select(all.clone(), now).len(), MAX_TASKS);
        all.reverse();
        assert!(progress.select(all, now).is_empty());
        let notice = "This shows 200 of 205 tasks. The download has all.";
        assert_eq!(progress.status(now)["notices"], json!([notice]));
    }
}
