//! The audit log of one node: who made which call, from where, and with what outcome.
//!
//! A [`Record`] follows one call. It writes the entry before the call runs, and again with the outcome, so
//! a killed daemon leaves a trace of its open calls. One thread writes the files (`writer`), and limits the
//! entries of refused calls (`refusals`). Each caller has its own files, and the caller with the most bytes
//! loses its oldest file first (`files`). A caller's floods have separate files again (`bursts`).
//! [`AuditLog::read`] reports every loss.
//!
//! The table of calls in `swarm-access` decides which calls get an entry, and what it names.
//!
//! The log is not replicated, because workers and nodes without a quorum take calls too. Separate files
//! keep one caller from pushing out the entries of others.

#![warn(missing_docs)]

mod bursts;
mod entry;
mod files;
mod reader;
mod record;
mod refusals;
#[cfg(test)]
mod tests;
mod writer;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use swarm_proto::v1;
use swarm_supervisor::Part;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

pub use entry::Actor;
use files::Files;
pub use reader::Reader;
pub use record::Record;
use writer::{Message, Writer};

/// Number of lines that wait for the disk.
const BACKLOG: usize = 4096;
/// How long a call waits for the disk. An admin must still be able to repair a node whose disk stalls.
const WRITE_DEADLINE: Duration = Duration::from_secs(2);

/// The audit log. Cheap to clone; its thread ends with the last clone.
#[derive(Clone, Debug)]
pub struct AuditLog {
    dir: PathBuf,
    queue: mpsc::Sender<Message>,
    /// Number of lines that were not written, and that no entry reports yet.
    lost: Arc<AtomicU64>,
}

/// A log that keeps nothing, for a manager without a node.
impl Default for AuditLog {
    fn default() -> Self {
        Self { dir: PathBuf::new(), queue: mpsc::channel(1).0, lost: Arc::default() }
    }
}

impl AuditLog {
    /// Continues the log in `dir`. The first entry creates the directory.
    ///
    /// # Errors
    ///
    /// The thread cannot be started.
    pub fn open(dir: PathBuf) -> io::Result<Self> {
        let (queue, mut messages) = mpsc::channel(BACKLOG);
        let lost = Arc::<AtomicU64>::default();
        let mut writer = Writer::new(Files::new(dir.clone(), files::LIMITS), lost.clone());
        let write = move || Part::new("audit log").run_blocking(|| writer.run(&mut messages));
        std::thread::Builder::new().name("audit".to_owned()).spawn(write)?;
        Ok(Self { dir, queue, lost })
    }

    /// Reads the entries of a time range, including those of all calls that have ended by now.
    ///
    /// # Errors
    ///
    /// The directory cannot be listed.
    pub async fn read(&self, request: &v1::AuditLogRequest) -> io::Result<Reader> {
        self.ask(Message::Flush).await;
        let dir = self.dir.clone();
        let segments = tokio::task::spawn_blocking(move || files::list(&dir)).await??;
        Ok(Reader::new(segments, request, self.lost.load(Ordering::Relaxed)))
    }

    fn send(&self, message: Message) {
        if self.queue.try_send(message).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Sends a message, and waits for the writer's answer. `None` if it is late.
    async fn ask<T>(&self, message: impl FnOnce(oneshot::Sender<T>) -> Message) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        let asked = async {
            self.queue.send(message(reply)).await.ok()?;
            answer.await.ok()
        };
        timeout(WRITE_DEADLINE, asked).await.ok().flatten()
    }
}
