//! Reads the logs of several tasks in the order in which their lines were written.
//!
//! Each task has a separate stream. A task with much output waits until the remaining streams have
//! caught up, so its output is not collected in memory.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_types::{TaskId, Timestamp};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use crate::{Client, ClientError, LogPart, LogQuery};

/// How long to wait for a task that sends no lines, because its next line may be older.
const REORDER_TIMEOUT: Duration = Duration::from_millis(300);
/// Maximum length of a line that arrives in parts. A longer line is shown in several pieces.
const MAX_LINE: usize = 4 << 20;
/// Followers show an incomplete line, such as a question, if no further part of it arrives within
/// this time.
const QUIET: Duration = Duration::from_millis(500);
/// Queued logs are opened while fewer logs than this are open. A user of one stack may have 64 readers.
const MAX_OPEN: usize = 48;
/// Number of queued logs that may be open in any case.
const MIN_OPEN_QUEUED: usize = 4;

type Parts = Result<Vec<LogPart>, ClientError>;

/// Lines of several tasks, ordered by time. Drop it to end the streams.
#[derive(Debug, Default)]
pub struct MergedLogs {
    tasks: Vec<TaskLogs>,
    readers: JoinSet<()>,
    /// Each query has one task.
    queue: VecDeque<(Client, LogQuery)>,
}

#[derive(Debug)]
struct TaskLogs {
    parts: VecDeque<LogPart>,
    receiver: mpsc::Receiver<Parts>,
    /// Whether lines of other tasks must wait for this one. False after it was silent for
    /// [`REORDER_TIMEOUT`].
    is_awaited: bool,
    /// Whether other tasks wait without that timeout. A search may be silent for long.
    is_always_awaited: bool,
    was_queued: bool,
    has_ended: bool,
}

impl TaskLogs {
    const fn new(receiver: mpsc::Receiver<Parts>) -> Self {
        Self {
            parts: VecDeque::new(),
            receiver,
            is_awaited: true,
            is_always_awaited: false,
            was_queued: false,
            has_ended: false,
        }
    }
}

impl MergedLogs {
    /// Adds the tasks in `query`.
    pub fn add(&mut self, client: &Client, query: &LogQuery) {
        for query in of_each_task(query) {
            let is_always_awaited = !query.follow && !query.grep.is_empty();
            let logs = self.open(client.clone(), query);
            self.tasks.push(TaskLogs { is_always_awaited, ..logs });
        }
    }

    /// As [`Self::add`], for any number of ended tasks, the oldest first. Only some are read at a time, so
    /// lines may be out of order where more of them ran at once.
    pub fn enqueue(&mut self, client: &Client, query: &LogQuery) {
        self.queue.extend(of_each_task(query).map(|query| (client.clone(), query)));
    }

    fn open_queued(&mut self) {
        while !self.queue.is_empty()
            && (self.tasks.len() < MAX_OPEN
                || self.tasks.iter().filter(|task| task.was_queued).count() < MIN_OPEN_QUEUED)
            && let Some((client, query)) = self.queue.pop_front()
        {
            let is_always_awaited = !query.follow;
            let logs = self.open(client, query);
            self.tasks.push(TaskLogs { is_always_awaited, was_queued: true, ..logs });
        }
    }

    fn open(&mut self, client: Client, query: LogQuery) -> TaskLogs {
        // Remove readers that have ended.
        while self.readers.try_join_next().is_some() {}
        let (sender, receiver) = mpsc::channel(1);
        self.readers.spawn(read(client, query, sender));
        TaskLogs::new(receiver)
    }

    /// True if all logs have ended.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tasks.is_empty() && self.queue.is_empty()
    }

    /// The next part; `None` if all logs have ended. The future may be dropped and the call
    /// repeated.
    ///
    /// # Errors
    ///
    /// As [`Client::logs`] and [`Logs::next`](crate::Logs::next).
    pub async fn next(&mut self) -> Result<Option<LogPart>, ClientError> {
        // Also receive from tasks for which no line is waiting.
        if let Poll::Ready(received) = poll_fn(|cx| Poll::Ready(self.receive(cx))).await {
            received?;
        }
        loop {
            self.tasks.retain(|task| !task.has_ended || !task.parts.is_empty());
            self.open_queued();
            if self.tasks.iter().any(|task| task.is_awaited && task.parts.is_empty()) {
                match timeout(REORDER_TIMEOUT, poll_fn(|cx| self.receive(cx))).await {
                    Ok(received) => received?,
                    Err(_) => {
                        for task in &mut self.tasks {
                            task.is_awaited &= task.is_always_awaited || !task.parts.is_empty();
                        }
                    }
                }
                continue;
            }
            let heads = self.tasks.iter_mut().filter(|task| !task.parts.is_empty());
            if let Some(first) = heads.min_by_key(|task| task.parts.front().map(time)) {
                return Ok(first.parts.pop_front());
            }
            if self.tasks.is_empty() {
                return Ok(None);
            }
            poll_fn(|cx| self.receive(cx)).await?;
        }
    }

    /// Receives parts for tasks without waiting parts. Ready if something has arrived.
    fn receive(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        let mut has_arrived = false;
        for task in &mut self.tasks {
            while task.parts.is_empty() && !task.has_ended {
                match task.receiver.poll_recv(cx) {
                    Poll::Pending => break,
                    Poll::Ready(None) => task.has_ended = true,
                    Poll::Ready(Some(parts)) => {
                        task.parts.extend(parts?);
                        task.is_awaited = true;
                    }
                }
                has_arrived = true;
            }
        }
        if has_arrived { Poll::Ready(Ok(())) } else { Poll::Pending }
    }
}

fn of_each_task(query: &LogQuery) -> impl Iterator<Item = LogQuery> {
    let shared = LogQuery { tasks: Vec::new(), ..query.clone() };
    query.tasks.iter().map(move |task| LogQuery { tasks: vec![*task], ..shared.clone() })
}

async fn read(client: Client, query: LogQuery, sender: mpsc::Sender<Parts>) {
    let failed = async {
        let mut logs = client.logs(&query).await?;
        while let Some(parts) = logs.next().await? {
            if sender.send(Ok(parts)).await.is_err() {
                break;
            }
        }
        Ok::<(), ClientError>(())
    };
    if let Err(error) = failed.await {
        // The receiver may have been dropped.
        let _ = sender.send(Err(error)).await;
    }
}

/// Show a failure at once.
fn time(part: &LogPart) -> Timestamp {
    match part {
        LogPart::Line { at, .. } => *at,
        LogPart::Failure { .. } => Timestamp(i64::MIN),
    }
}

/// Joins lines that arrive in parts.
#[derive(Debug, Default)]
pub struct WholeLines(BTreeMap<(TaskId, bool), BegunLine>);

#[derive(Debug)]
struct BegunLine {
    text: Vec<u8>,
    /// [`QUIET`] after the arrival of the last part.
    due: Instant,
}

impl WholeLines {
    /// The complete line without the newline; `None` if more parts must follow.
    pub fn push(
        &mut self,
        task: TaskId,
        stderr: bool,
        data: &[u8],
        partial: bool,
    ) -> Option<Vec<u8>> {
        let mut text = self.0.remove(&(task, stderr)).map(|it| it.text).unwrap_or_default();
        text.extend(data);
        if partial && data.is_empty() {
            // The stream has ended within a line, which may have been taken already.
            return Some(text).filter(|text| !text.is_empty());
        }
        if !partial || text.len() >= MAX_LINE {
            return Some(text);
        }
        self.0.insert((task, stderr), BegunLine { text, due: Instant::now() + QUIET });
        None
    }

    /// Waits until [`Self::take_due`] has a line. Never returns without incomplete lines.
    pub fn until_due(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            match self.0.values().map(|line| line.due).min() {
                Some(due) => sleep_until(due).await,
                None => std::future::pending().await,
            }
        })
    }

    /// As [`Self::take_begun`], but only the lines that got no further part for half a second.
    pub fn take_due(&mut self) -> Vec<(TaskId, bool, Vec<u8>)> {
        let now = Instant::now();
        let mut due = Vec::new();
        self.0.retain(|&(task, stderr), line| {
            if line.due <= now {
                due.push((task, stderr, std::mem::take(&mut line.text)));
            }
            line.due > now
        });
        due
    }

    /// Removes the incomplete lines. Returns each with its task, and whether it belongs to the
    /// error output.
    pub fn take_begun(&mut self) -> impl Iterator<Item = (TaskId, bool, Vec<u8>)> + use<> {
        std::mem::take(&mut self.0)
            .into_iter()
            .map(|((task, stderr), line)| (task, stderr, line.text))
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;

    use super::*;

    fn line(task: TaskId, at: i64) -> LogPart {
        let at = Timestamp(at);
        let data = Vec::new();
        LogPart::Line { task, at, stderr: false, data, partial: false }
    }

    fn times(parts: &[LogPart]) -> Vec<i64> {
        parts.iter().map(|part| time(part).0).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn lines_come_in_the_order_of_their_times() {
        let mut ids = IdSource::seeded(1);
        let a: TaskId = ids.draw();
        let b: TaskId = ids.draw();
        let mut logs = MergedLogs::default();
        let senders = [(); 3].map(|()| {
            let (sender, receiver) = mpsc::channel(4);
            logs.tasks.push(TaskLogs::new(receiver));
            sender
        });
        let [of_a, of_b, silent] = senders;
        of_a.send(Ok(vec![line(a, 1), line(a, 4)])).await.unwrap();
        let late = tokio::spawn(async move {
            tokio::time::sleep(REORDER_TIMEOUT / 2).await;
            of_b.send(Ok(vec![line(b, 2)])).await.unwrap();
            of_b.send(Ok(vec![])).await.unwrap();
            of_b.send(Ok(vec![line(b, 3)])).await.unwrap();
        });

        let mut parts = Vec::new();
        for _ in 0..4 {
            parts.push(logs.next().await.unwrap().unwrap());
        }

        assert_eq!(times(&parts), [1, 2, 3, 4]);
        late.await.unwrap();
        // The third task sent no line until now, but its first line still comes in the right order.
        of_a.send(Ok(vec![line(a, 6), line(a, 7)])).await.unwrap();
        silent.send(Ok(vec![line(b, 5)])).await.unwrap();
        drop((of_a, silent));
        parts.clear();
        while let Some(part) = logs.next().await.unwrap() {
            parts.push(part);
        }
        assert_eq!(times(&parts), [5, 6, 7]);
        assert!(logs.is_empty());
    }

    #[test]
    fn parts_become_one_line_per_stream() {
        let task = IdSource::seeded(1).draw();
        let mut lines = WholeLines::default();

        assert_eq!(lines.push(task, false, b"a", true), None);
        assert_eq!(lines.push(task, true, b"x\xff", false).unwrap(), b"x\xff");
        assert_eq!(lines.push(task, false, b"b", false).unwrap(), b"ab");
        assert_eq!(lines.push(task, true, b"panic", true), None);
        assert_eq!(lines.take_begun().collect::<Vec<_>>(), [(task, true, b"panic".to_vec())]);
        assert_eq!(lines.take_begun().count(), 0);
    }
}
