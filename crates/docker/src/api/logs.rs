//! Logs of services, tasks and containers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Extension, Path};
use axum::response::Response;
use bytes::Bytes;
use futures::FutureExt;
use swarm_client::{
    Client, ClientError, Consistency, LogPart, LogQuery, MergedLogs, TaskFilter, WholeLines,
};
use swarm_types::{ServiceId, Task, TaskId, Timestamp};
use tokio::time::{Instant, sleep_until};

use super::{Api, Shared};
use crate::http::ApiError;
use crate::http::path::Version;
use crate::http::query::Query;
use crate::http::reply::Outcome;
use crate::http::stream::{self, Channel, Sender};
use crate::view::moment::nine_digits;

/// Interval at which to poll for new tasks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Size in bytes at which a batch of frames is sent.
const BATCH_BYTES: usize = 16 << 10;

/// Source of the lines.
enum Source {
    Service(ServiceId),
    Task(Box<Task>),
}

/// How each line is written.
#[derive(Clone, Copy)]
struct Shape {
    stdout: bool,
    stderr: bool,
    timestamps: bool,
    details: bool,
    tty: bool,
}

pub(crate) async fn of_service(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
    version: Version,
) -> Outcome {
    let service = api.client.service(&name, Consistency::Linearizable).await?.value;
    let tty = service.spec.task.container().is_some_and(|it| it.tty);
    answer(api, Source::Service(service.id), tty, &query, version)
}

pub(crate) async fn of_task(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
    version: Version,
) -> Outcome {
    let task = api.client.task(&name, Consistency::Linearizable).await?;
    task_logs(api, task, &query, version)
}

/// Logs of one task, also for `/containers/{id}/logs`.
pub(crate) fn task_logs(api: Arc<Api>, task: Task, query: &Query, version: Version) -> Outcome {
    let tty = task.spec().container().is_some_and(|it| it.tty);
    answer(api, Source::Task(Box::new(task)), tty, query, version)
}

fn answer(
    api: Arc<Api>,
    source: Source,
    tty: bool,
    query: &Query,
    version: Version,
) -> Result<Response, ApiError> {
    let shape = Shape {
        stdout: query.flag("stdout"),
        stderr: query.flag("stderr"),
        timestamps: query.flag("timestamps"),
        details: query.flag("details"),
        tty,
    };
    if !shape.stdout && !shape.stderr {
        return Err(ApiError::invalid("Bad parameters: you must choose at least one stream"));
    }
    let wanted = LogQuery {
        follow: query.flag("follow"),
        tail: tail(query)?,
        since: query.moment("since")?,
        until: query.moment("until")?,
        ..LogQuery::default()
    };
    let reader = Reader { client: api.client.clone(), shape, source };
    let kind = stream::content_type(tty, version);
    Ok(stream::answer(kind, |sender| async move {
        if let Err(error) = reader.read(wanted, &sender).await {
            reader.fail(&sender, &ApiError::from(error).message).await;
        }
    }))
}

fn tail(query: &Query) -> Result<Option<u64>, ApiError> {
    match query.text("tail") {
        "" | "all" => Ok(None),
        // Clients say `all` with a negative number too.
        text if text.parse::<i64>().is_ok_and(|lines| lines < 0) => Ok(None),
        _ => query.number("tail"),
    }
}

struct Reader {
    client: Client,
    shape: Shape,
    source: Source,
}

impl Reader {
    /// Sends the lines of the existing tasks and, when following, of those that start later.
    async fn read(&self, mut query: LogQuery, sender: &Sender) -> Result<(), ClientError> {
        let mut known = BTreeMap::<TaskId, Task>::new();
        let mut logs = MergedLogs::default();
        let mut lines = Lines {
            shape: self.shape,
            is_service: matches!(self.source, Source::Service(_)),
            whole: WholeLines::default(),
            broken: [(); 2].map(|()| BTreeSet::new()),
        };
        let mut consistency = Consistency::Linearizable;
        let mut may_grow = true;
        let mut look = Instant::now();
        while may_grow || !logs.is_empty() {
            if query.follow {
                self.send_begun(lines.whole.take_due(), &known, sender).await;
            }
            tokio::select! {
                biased;
                () = sleep_until(look), if may_grow => {
                    let mut tasks = self.tasks(consistency).await?;
                    // Followers continue while there is no leader.
                    consistency = Consistency::Stale;
                    tasks.retain(|task| {
                        task.status.container.is_some() && !known.contains_key(&task.id)
                    });
                    if !tasks.is_empty() {
                        let tasks = tasks.iter().map(|task| task.id).collect();
                        // Show tasks that start later from their first line.
                        let tail = query.tail.take();
                        logs.add(&self.client, &LogQuery { tasks, tail, ..query.clone() });
                    }
                    known.extend(tasks.into_iter().map(|task| (task.id, task)));
                    may_grow = query.follow && self.may_grow(&known).await?;
                    look = Instant::now() + POLL_INTERVAL;
                }
                part = logs.next(), if !logs.is_empty() => {
                    let (frames, outcome) = lines.batch(part, &mut logs, &known);
                    if !sender.send_all(frames).await {
                        return Ok(());
                    }
                    outcome?;
                }
                () = lines.whole.until_due(), if query.follow => {}
            }
        }
        self.send_begun(lines.whole.take_begun().collect(), &known, sender).await;
        Ok(())
    }

    /// Sends incomplete lines as if they had ended.
    async fn send_begun(
        &self,
        begun: Vec<(TaskId, bool, Vec<u8>)>,
        known: &BTreeMap<TaskId, Task>,
        sender: &Sender,
    ) {
        for (task, stderr, text) in begun {
            let task = known.get(&task);
            sender.send(line(self.shape, task, Timestamp::now(), stderr, &text, false)).await;
        }
    }

    async fn tasks(&self, consistency: Consistency) -> Result<Vec<Task>, ClientError> {
        match &self.source {
            Source::Task(task) if task.status.container.is_some() => Ok(vec![Task::clone(task)]),
            Source::Task(task) => {
                let found = self.client.task(task.id.as_str(), consistency).await?;
                Ok(vec![found])
            }
            Source::Service(id) => {
                let of = TaskFilter { services: vec![*id], ..TaskFilter::default() };
                Ok(self.client.tasks(&of, consistency).await?.value)
            }
        }
    }

    /// Whether tasks may start that are not read yet.
    async fn may_grow(&self, known: &BTreeMap<TaskId, Task>) -> Result<bool, ClientError> {
        match &self.source {
            Source::Task(task) => Ok(!known.contains_key(&task.id)),
            Source::Service(id) => {
                match self.client.service(id.as_str(), Consistency::Stale).await {
                    Ok(_) => Ok(true),
                    Err(ClientError::NotFound { .. }) => Ok(false),
                    Err(error) => Err(error),
                }
            }
        }
    }

    async fn fail(&self, sender: &Sender, why: &str) {
        let text = format!("Error grabbing logs: {why}\n");
        sender.send(stream::frame(self.shape.tty, Channel::System, text.as_bytes())).await;
    }
}

/// Makes frames of the parts of lines.
struct Lines {
    shape: Shape,
    /// Whether the lines of several tasks follow each other. Each then needs its newline.
    is_service: bool,
    /// Lines of a service are sent whole: its clients expect the details at the start of each frame.
    whole: WholeLines,
    /// Tasks whose last line goes on, by stream.
    broken: [BTreeSet<TaskId>; 2],
}

impl Lines {
    /// The frames of `first` and of the parts that have arrived after it, and the error that follows them.
    fn batch(
        &mut self,
        first: Result<Option<LogPart>, ClientError>,
        logs: &mut MergedLogs,
        tasks: &BTreeMap<TaskId, Task>,
    ) -> (Vec<Bytes>, Result<(), ClientError>) {
        let mut frames = Vec::new();
        let mut size = 0;
        let mut next = first;
        while let Ok(Some(part)) = next {
            if let Some(frame) = self.frame(part, tasks) {
                size += frame.len();
                frames.push(frame);
            }
            let ready = if size < BATCH_BYTES { logs.next().now_or_never() } else { None };
            next = ready.unwrap_or(Ok(None));
        }
        (frames, next.map(drop))
    }

    /// The next frame; `None` for a stream that is not wanted and for the beginning of a line that is sent whole.
    fn frame(&mut self, part: LogPart, tasks: &BTreeMap<TaskId, Task>) -> Option<Bytes> {
        match part {
            LogPart::Line { task, at, stderr, data, partial } => {
                if !(if stderr { self.shape.stderr } else { self.shape.stdout }) {
                    return None;
                }
                if self.shape.details {
                    let text = self.whole.push(task, stderr, &data, partial)?;
                    return Some(line(self.shape, tasks.get(&task), at, stderr, &text, false));
                }
                // Only the first part of a line has the time.
                let broken = &mut self.broken[usize::from(stderr)];
                if partial && data.is_empty() {
                    // The stream has ended within a line.
                    let needs_newline = broken.remove(&task) && self.is_service;
                    return needs_newline.then(|| line(self.shape, None, at, stderr, &[], false));
                }
                let goes_on = if partial { !broken.insert(task) } else { broken.remove(&task) };
                let task = if goes_on { None } else { tasks.get(&task) };
                Some(line(self.shape, task, at, stderr, &data, partial))
            }
            // Send the failure as a line: clients stop at an error of the stream, but the other tasks continue.
            LogPart::Failure { task, why } => {
                let text = format!("Error grabbing logs: {why}");
                let task = tasks.get(&task);
                Some(line(self.shape, task, Timestamp::now(), true, text.as_bytes(), false))
            }
        }
    }
}

/// A frame with one line. `task` labels the start of a line; `None` for a continuation.
fn line(
    shape: Shape,
    task: Option<&Task>,
    at: Timestamp,
    stderr: bool,
    data: &[u8],
    partial: bool,
) -> Bytes {
    let mut line = String::new();
    if let Some(task) = task {
        if shape.timestamps {
            line = nine_digits(at) + " ";
        }
        if shape.details {
            line += &details(task);
        }
    }
    let mut line = line.into_bytes();
    line.extend_from_slice(data);
    if !partial {
        line.push(b'\n');
    }
    let channel = if stderr { Channel::Stderr } else { Channel::Stdout };
    stream::frame(shape.tty, channel, &line)
}

/// Clients label the lines of a service by these; sorted by key.
fn details(task: &Task) -> String {
    let node = task.node.map(|id| id.to_string()).unwrap_or_default();
    let service = task.service().map(|id| id.to_string()).unwrap_or_default();
    format!(
        "com.docker.swarm.node.id={node},com.docker.swarm.service.id={service},\
         com.docker.swarm.task.id={} ",
        task.id
    )
}
