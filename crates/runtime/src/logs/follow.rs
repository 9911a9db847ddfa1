//! Reads a log and waits for new lines.
//!
//! The reader checks for new lines several times per second. The log ends when containerd reports
//! the end of the container's process, or when the log writer no longer runs. The reader then asks
//! the writer to write its buffers, and reads the rest.

use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use swarm_log_writer::dir;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};

use super::segment_reader::{Progress, SegmentReader};
use super::{Follow, LogLine, LogPattern, LogPosition, LogQuery, flush, log_exists};
use crate::{Error, Permits, Runtime, Status};

/// Minimum and maximum interval between polls for new lines.
const PAUSE: [Duration; 2] = [Duration::from_millis(10), Duration::from_millis(200)];
/// Interval at which the follower of a silent log asks the writer for an incomplete line.
const ASK_WRITER: Duration = Duration::from_secs(1);
/// Time until containerd is asked again when it did not answer, or the container has not started.
const ASK_AGAIN: Duration = Duration::from_millis(500);

type Step = (SegmentReader, io::Result<(Vec<LogLine>, Progress)>);
type Ended = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Reads a container's output in order. Made by [`Runtime::logs`].
pub struct LogReader {
    dir: PathBuf,
    /// `None` while a read is in progress on another thread.
    reader: Option<SegmentReader>,
    step: Option<JoinHandle<Step>>,
    /// Completes when the container has ended. `None` if the reader does not wait for new lines.
    ended: Option<Ended>,
    /// Whether the log is complete. The reader then stops after the last line.
    complete: bool,
    pause: Duration,
    /// Earliest time at which to ask the writer for an incomplete line.
    ask_at: Instant,
    until: Option<std::time::SystemTime>,
    /// For a search: the threads that it may use, and the stack whose share it takes.
    threads: Option<(Arc<Permits>, String)>,
}

impl std::fmt::Debug for LogReader {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("LogReader").field("dir", &self.dir).finish_non_exhaustive()
    }
}

impl LogReader {
    pub(super) async fn open(
        runtime: Runtime,
        id: &str,
        query: &LogQuery,
        pattern: Option<LogPattern>,
    ) -> Result<Self, Error> {
        crate::container::check_id(id)?;
        let dir = runtime.log_path(id);
        if !log_exists(&dir) {
            return Err(Error::NoLogs { id: id.into() });
        }
        flush::flush_writer(&dir).await;
        let query = *query;
        let from = dir.clone();
        let stack = || runtime.log_owner(id).unwrap_or_default().stack;
        let threads = pattern.is_some().then(|| (runtime.searches.clone(), stack()));
        let opened = tokio::task::spawn_blocking(move || match pattern {
            Some(pattern) => SegmentReader::search(&from, &query, pattern),
            None => SegmentReader::open(&from, &query),
        });
        let reader = opened.await.map_err(io::Error::other).and_then(|opened| opened);
        let reader = reader.map_err(failed)?;
        let ended: Option<Ended> = match query.follow {
            Follow::No => None,
            Follow::UntilEnd => Some(Box::pin(ended(runtime, id.to_owned()))),
        };
        let reader = Some(reader);
        let until = query.until;
        let complete = false;
        let ask_at = Instant::now() + ASK_WRITER;
        Ok(Self {
            dir,
            reader,
            step: None,
            ended,
            complete,
            pause: PAUSE[0],
            ask_at,
            until,
            threads,
        })
    }

    /// The next lines, some thousand at most; `None` at the end. Safe to drop and call again.
    ///
    /// # Errors
    ///
    /// When the files cannot be read.
    pub async fn next(&mut self) -> Result<Option<Vec<LogLine>>, Error> {
        loop {
            let (lines, progress) = self.read().await.map_err(failed)?;
            if progress == Progress::Over {
                self.complete = true;
                self.ended = None;
            }
            if !lines.is_empty() {
                self.pause = PAUSE[0];
                return Ok(Some(lines));
            }
            match progress {
                Progress::More => {}
                Progress::Over => return Ok(None),
                Progress::Caught if self.complete => return Ok(None),
                Progress::Caught => self.wait().await,
            }
        }
    }

    /// Returns the position after the last lines of [`Self::next`]. Another reader can continue
    /// there with [`LogQuery::after`], without missing or repeating a line. Returns `None` after a
    /// cancelled call of `next`.
    #[must_use]
    pub fn position(&self) -> Option<LogPosition> {
        self.reader.as_ref().map(SegmentReader::position)
    }

    /// One step on another thread, as the disk may be slow.
    async fn read(&mut self) -> io::Result<(Vec<LogLine>, Progress)> {
        if self.step.is_none() {
            let permit = match &self.threads {
                Some((pool, stack)) => Some(pool.acquire(stack).await),
                None => None,
            };
            let Some(mut reader) = self.reader.take() else {
                return Ok((Vec::new(), Progress::Over));
            };
            self.step = Some(tokio::task::spawn_blocking(move || {
                let _permit = permit;
                let read = reader.read();
                (reader, read)
            }));
        }
        let Some(step) = &mut self.step else { return Ok((Vec::new(), Progress::Over)) };
        let stepped = step.await;
        self.step = None;
        let (reader, read) = stepped.map_err(io::Error::other)?;
        self.reader = Some(reader);
        read
    }

    /// Waits briefly for more output, or detects its end.
    async fn wait(&mut self) {
        let now = Instant::now();
        // The writer keeps an incomplete line in memory until a reader asks for it.
        if self.pause == PAUSE[1] && now >= self.ask_at {
            flush::ask(&self.dir);
            self.ask_at = now + ASK_WRITER;
        }
        let look = now + self.pause;
        self.pause = (self.pause * 2).min(PAUSE[1]);
        let over = match &mut self.ended {
            Some(ended) => tokio::select! {
                () = ended => true,
                () = sleep_until(look) => false,
            },
            None => true,
        };
        if over {
            self.ended = None;
            flush::flush_writer(&self.dir).await;
            self.complete = true;
        } else {
            self.complete = self.is_over();
        }
    }

    /// Whether the files show that no more lines can follow.
    fn is_over(&self) -> bool {
        if self.until.is_some_and(|until| std::time::SystemTime::now() >= until) {
            return true;
        }
        // A container that never began has no segment.
        let begun = dir::segments(&self.dir).is_ok_and(|all| !all.is_empty());
        !log_exists(&self.dir) || (begun && flush::runs(&self.dir) == flush::Writer::Gone)
    }
}

/// Resolves when the container has ended or is gone.
pub(crate) async fn ended(runtime: Runtime, id: String) {
    loop {
        // Containerd cannot wait for a process that does not exist yet. Subscribe first, so that
        // a start during the call is not missed.
        let mut starts = runtime.started.subscribe();
        match runtime.wait(&id).await {
            Ok(_) | Err(Error::NotFound { .. }) => return,
            Err(Error::NoProcess { .. }) if is_lost(&runtime, &id).await => return,
            Err(_) => {}
        }
        let started = async { while starts.recv().await.is_ok_and(|started| started != id) {} };
        let _ = timeout(ASK_AGAIN, started).await;
    }
}

/// Whether a container without a process had one.
async fn is_lost(runtime: &Runtime, id: &str) -> bool {
    matches!(runtime.status(id).await, Ok(Status::Lost | Status::Stopped(_)))
}

fn failed(source: io::Error) -> Error {
    Error::io("read the log of a container")(source)
}
