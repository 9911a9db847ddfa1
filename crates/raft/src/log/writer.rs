//! The thread that owns the files of the log, and the order of its syncs.
//!
//! - Append: write-ahead log, sync, acknowledgement.
//! - Flush, when the write-ahead log is full or another request needs the entries in sled: sled,
//!   sync; manifest, sync; then the write-ahead log is overwritten.
//! - Truncate and purge: manifest, then sled, because sled may have more than the manifest says,
//!   but never less.
//! - Vote: sled, then manifest.
//! - Purged entries are removed from sled in small steps while no request waits.
//!
//! The thread ends with the first error or panic, and [`Fault`] has the reason.

use std::any::Any;
use std::io;
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use prost::Message;
use sled::Batch;
use swarm_disk::FreeSpace;
use swarm_supervisor::panic_message;
use tokio::sync::{mpsc, mpsc::error::TryRecvError, oneshot};

use super::Shared;
use super::manifest::{Anchor, ManifestFile, SnapshotRef};
use super::sled_store::{Fact, Put, SledStore};
use super::wal::{PendingWrites, Wal};
use crate::disk::{Disk, Step};
use crate::error::{OpenError, StopReason};
use crate::fault::Fault;
use crate::records::{Tag, put_log_id, put_vote, stored_entry};
use crate::types::{LogEntry, LogFlushed, LogId, Vote};

/// A request to the thread.
pub(super) enum Request {
    Append {
        entries: Vec<LogEntry>,
        callback: LogFlushed,
    },
    SaveVote {
        vote: Vote,
        answer: oneshot::Sender<()>,
    },
    Truncate {
        index: u64,
        answer: oneshot::Sender<()>,
    },
    Purge {
        upto: LogId,
        answer: oneshot::Sender<()>,
    },
    Read {
        from: u64,
        to: u64,
        answer: oneshot::Sender<Vec<LogEntry>>,
    },
    UseSnapshot {
        snapshot: SnapshotRef,
        answer: oneshot::Sender<()>,
    },
    Complete {
        answer: oneshot::Sender<()>,
    },
    Reseal {
        answer: oneshot::Sender<Option<LogId>>,
    },
    /// Checks the free space of the disk.
    CheckFreeSpace,
    Close {
        answer: oneshot::Sender<()>,
    },
}

pub(super) struct Writer {
    pub(super) tree: SledStore,
    pub(super) manifest: ManifestFile,
    pub(super) wal: Wal,
    pub(super) disk: Disk,
    pub(super) shared: Arc<Shared>,
    pub(super) fault: Fault,
    /// Purged entries up to this one may still be in sled.
    pub(super) dropped: Option<u64>,
}

/// Number of values that are removed from sled in one step, which takes a few milliseconds.
const PIECE: usize = 128;

/// Starts the thread. It runs until it is closed, until all handles are dropped, or until it fails.
///
/// `prepare` opens the store. It runs on the thread too, because sled may panic on a damaged file,
/// `path`.
pub(super) fn spawn<P>(
    path: PathBuf,
    prepare: P,
    mut requests: mpsc::Receiver<Request>,
    fault: Fault,
) -> io::Result<oneshot::Receiver<Result<(), OpenError>>>
where
    P: FnOnce() -> Result<Writer, OpenError> + Send + 'static,
{
    let (opened, outcome) = oneshot::channel();
    let runtime = tokio::runtime::Handle::current();
    let body = move || {
        // `LogState` compares times of this thread with times of the runtime.
        let _clock = runtime.enter();
        let prepared = catch_unwind(AssertUnwindSafe(prepare));
        let prepared =
            prepared.unwrap_or_else(|panic| Err(OpenError::damaged(&path, panic_message(&*panic))));
        let mut writer = match prepared {
            Ok(writer) => writer,
            Err(error) => return drop(opened.send(Err(error))),
        };
        if opened.send(Ok(())).is_err() {
            return;
        }
        let served = catch_unwind(AssertUnwindSafe(|| serve(&mut writer, &mut requests)));
        let answer = match served.unwrap_or_else(|panic| Err(panicked(&*panic))) {
            Ok(answer) => answer,
            Err(reason) => {
                // Raise the fault before dropping the requests, because their callers then read the reason.
                fault.raise(reason);
                None
            }
        };
        // After a failure, sled may also panic when it is dropped.
        let _ = catch_unwind(AssertUnwindSafe(|| drop(writer)));
        drop(requests);
        let _ = answer.map(|answer| answer.send(()));
    };
    thread::Builder::new().name("raft-log".into()).spawn(body).map(|_| outcome)
}

fn panicked(panic: &(dyn Any + Send)) -> StopReason {
    StopReason::Panicked { part: "log", message: panic_message(panic) }
}

type Closing = Option<oneshot::Sender<()>>;

fn serve(
    writer: &mut Writer,
    requests: &mut mpsc::Receiver<Request>,
) -> Result<Closing, StopReason> {
    while let Some(request) = writer.next(requests)? {
        if let ControlFlow::Break(answer) = writer.handle(request)? {
            return Ok(Some(answer));
        }
    }
    Ok(None)
}

impl Writer {
    /// The next request; `None` if all handles are dropped.
    fn next(
        &mut self,
        requests: &mut mpsc::Receiver<Request>,
    ) -> Result<Option<Request>, StopReason> {
        while let Some(upto) = self.dropped {
            // On a full disk, the next entry needs the space.
            if *self.shared.free_space.borrow() != FreeSpace::Enough {
                self.sweep(upto)?;
            }
            match requests.try_recv() {
                Ok(request) => return Ok(Some(request)),
                Err(TryRecvError::Disconnected) => return Ok(None),
                Err(TryRecvError::Empty) => self.sweep(upto)?,
            }
        }
        Ok(requests.blocking_recv())
    }

    /// Removes some of the purged entries from sled.
    fn sweep(&mut self, upto: u64) -> Result<(), StopReason> {
        let mut batch = Batch::default();
        if self.tree.drop_entries(&mut batch, 0..upto + 1, PIECE)? < PIECE {
            self.dropped = None;
        }
        self.tree.relax(batch)
    }

    fn handle(&mut self, request: Request) -> Result<ControlFlow<oneshot::Sender<()>>, StopReason> {
        match request {
            Request::Append { entries, callback } => {
                let appended = self.append(&entries);
                self.noted(appended)?;
                callback.io_completed(Ok(()));
            }
            Request::SaveVote { vote, answer } => {
                let saved = self.save_vote(vote);
                self.noted(saved)?;
                self.acknowledge(answer)?;
            }
            Request::Truncate { index, answer } => {
                let truncated = self.truncate(index);
                self.noted(truncated)?;
                self.acknowledge(answer)?;
            }
            Request::Purge { upto, answer } => {
                let purged = self.purge(upto);
                self.noted(purged)?;
                self.acknowledge(answer)?;
            }
            Request::Read { from, to, answer } => {
                let read = self.read(from, to);
                // The caller may have given up.
                let _ = answer.send(self.noted(read)?);
            }
            Request::UseSnapshot { snapshot, answer } => {
                // A newer snapshot may have been received while this one was written.
                let newer = |named: &SnapshotRef| named.last > snapshot.last;
                let named = self.manifest.update(|manifest| {
                    manifest.snapshot = manifest.snapshot.filter(newer).or(Some(snapshot));
                });
                self.noted(named)?;
                self.shared.state().snapshot_taken(snapshot.last.index);
                self.acknowledge(answer)?;
            }
            Request::Complete { answer } => {
                let noted = self.manifest.update(|manifest| manifest.complete = true);
                self.noted(noted)?;
                self.acknowledge(answer)?;
            }
            Request::Reseal { answer } => {
                let last = self.reseal();
                // The caller may have given up.
                let _ = answer.send(self.noted(last)?);
            }
            Request::CheckFreeSpace => self.check_free_space(),
            Request::Close { answer } => return Ok(ControlFlow::Break(answer)),
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Records the reason of a failure, before the caller learns of the failure.
    fn noted<T>(&self, result: Result<T, StopReason>) -> Result<T, StopReason> {
        result.inspect_err(|reason| self.fault.raise(reason.clone()))
    }

    fn append(&mut self, entries: &[LogEntry]) -> Result<(), StopReason> {
        let Some(id) = entries.last().map(|entry| entry.log_id) else { return Ok(()) };
        let mut puts = Vec::new();
        let mut tail = self.tail();
        let mut sizes = Vec::with_capacity(entries.len());
        for entry in entries {
            let (tag, size) = self.tree.put_entry(&mut puts, entry, &tail);
            tail = tag;
            sizes.push(size);
        }
        self.put_committed(&mut puts, Some(id));
        let began = Instant::now();
        if !self.wal.append(PendingWrites { puts, last: Anchor { id, tag: Some(tail) } })? {
            self.flush()?;
        }
        self.shared.metrics.syncs.observe(began.elapsed().as_secs_f64());
        {
            let mut state = self.shared.state();
            sizes.into_iter().for_each(|size| state.durable(size));
        }
        self.shared.changed.notify_waiters();
        self.announce()
    }

    /// Tag of the last entry.
    fn tail(&self) -> Tag {
        let last = self.wal.last().or(self.manifest.get().last);
        last.and_then(|last| last.tag).unwrap_or_default()
    }

    /// Publishes whether the disk has room, and fills the reserve of sled.
    fn check_free_space(&self) {
        let free_space = self.tree.free_space(self.shared.state().bytes());
        self.shared.free_space.send_if_modified(|before| {
            let file = self.tree.path().display();
            match (*before == free_space, free_space) {
                (true, _) => {}
                (_, FreeSpace::Enough) => tracing::info!(%file, "the disk has free space again"),
                (_, FreeSpace::Short | FreeSpace::None) => {
                    tracing::warn!(%file, room = ?free_space, "the disk is full: the store uses its reserve");
                }
            }
            std::mem::replace(before, free_space) != free_space
        });
    }

    /// Writes all pending entries to sled, and restarts the write-ahead log.
    fn flush(&mut self) -> Result<(), StopReason> {
        let Some(PendingWrites { puts, last }) = self.wal.take() else { return Ok(()) };
        self.check_free_space();
        self.tree.put(puts)?;
        let wal = self.wal.next();
        self.manifest.update(|manifest| {
            manifest.last = Some(last);
            manifest.wal = wal;
        })
    }

    /// The commit index must not exceed `written`: on startup, a missing committed entry counts as damage.
    fn put_committed(&self, puts: &mut Vec<Put>, written: Option<LogId>) {
        if let Some(committed) = self.shared.state().committed.min(written) {
            let record = put_log_id(committed).encode_to_vec();
            self.tree.put_fact(puts, Fact::Committed, &record);
        }
    }

    fn save_vote(&mut self, vote: Vote) -> Result<(), StopReason> {
        let mut puts = Vec::new();
        self.tree.put_fact(&mut puts, Fact::Vote, &put_vote(vote).encode_to_vec());
        self.tree.put(puts)?;
        self.manifest.note(|manifest| manifest.vote = Some(vote))?;
        self.shared.state().vote = Some(vote);
        Ok(())
    }

    /// Writes all values but the entries again, with the present key. Later entries use it too.
    fn reseal(&mut self) -> Result<Option<LogId>, StopReason> {
        self.flush()?;
        let (vote, last) = {
            let state = self.shared.state();
            (state.vote, state.last)
        };
        let mut puts = Vec::new();
        if let Some(vote) = vote {
            self.tree.put_fact(&mut puts, Fact::Vote, &put_vote(vote).encode_to_vec());
        }
        self.put_committed(&mut puts, self.manifest.get().last.map(|last| last.id));
        self.tree.put(puts)?;
        self.manifest.update(|_| ())?;
        Ok(last)
    }

    /// Drops the entries from `index` on.
    fn truncate(&mut self, index: u64) -> Result<(), StopReason> {
        if self.shared.state().last.is_none_or(|last| last.index < index) {
            return Ok(());
        }
        self.flush()?;
        let (last, floor) = {
            let state = self.shared.state();
            let before = index.checked_sub(1).and_then(|before| state.id_at(before));
            (before.or(state.floor), state.floor)
        };
        let tag = match last {
            Some(last) if Some(last) != floor => self.tag_at(last.index)?,
            _ => self.manifest.get().floor.and_then(|floor| floor.tag),
        };
        self.manifest.update(|manifest| manifest.last = last.map(|id| Anchor { id, tag }))?;
        let mut batch = Batch::default();
        self.tree.drop_entries(&mut batch, index..u64::MAX, usize::MAX)?;
        self.tree.commit(batch)?;
        self.shared.state().truncate(index, last);
        Ok(())
    }

    /// Drops the entries up to `upto`, which the current snapshot must contain.
    fn purge(&mut self, upto: LogId) -> Result<(), StopReason> {
        self.flush()?;
        let Some(snapshot) = self.manifest.get().snapshot.filter(|it| it.last >= upto) else {
            let message = format!("no snapshot holds what a purge up to entry {upto} drops");
            return Err(StopReason::Panicked { part: "log", message });
        };
        let within = self.shared.state().id_at(upto.index).is_some();
        let tag = if within { self.tag_at(upto.index)? } else { None };
        let beyond = self.manifest.get().last.is_none_or(|last| last.id.index < upto.index);
        let anchor = Anchor { id: upto, tag };
        self.manifest.update(|manifest| {
            manifest.floor = Some(anchor);
            if beyond {
                manifest.last = Some(anchor);
            }
        })?;
        self.dropped = Some(upto.index);
        {
            let mut state = self.shared.state();
            state.purge(upto);
            state.snapshot_taken(snapshot.last.index);
        }
        self.shared.changed.notify_waiters();
        Ok(())
    }

    fn tag_at(&self, index: u64) -> Result<Option<Tag>, StopReason> {
        let stored = self.tree.entries(index).next().transpose();
        let stored = stored.map_err(StopReason::disk("read", self.tree.path()))?;
        Ok(stored.filter(|stored| stored.index == index).map(|stored| stored.tag))
    }

    fn read(&mut self, from: u64, to: u64) -> Result<Vec<LogEntry>, StopReason> {
        if self.manifest.get().last.is_none_or(|last| last.id.index + 1 < to) {
            self.flush()?;
        }
        let floor = self.shared.state().floor;
        let from = from.max(floor.map_or(0, |floor| floor.index + 1));
        let mut entries = Vec::new();
        if from >= to {
            return Ok(entries);
        }
        for stored in self.tree.entries(from) {
            let stored = stored.map_err(StopReason::disk("read", self.tree.path()))?;
            if stored.index >= to {
                break;
            }
            let decoded = stored_entry(&stored.clear);
            let (entry, _) = decoded.map_err(StopReason::disk("read", self.tree.path()))?;
            entries.push(entry);
        }
        Ok(entries)
    }

    fn acknowledge(&self, answer: oneshot::Sender<()>) -> Result<(), StopReason> {
        self.noted(self.announce())?;
        // The caller may have given up.
        let _ = answer.send(());
        Ok(())
    }

    fn announce(&self) -> Result<(), StopReason> {
        let announced = self.disk.announce(Step::Acknowledge, self.manifest.path());
        announced.map_err(StopReason::disk("acknowledge", self.manifest.path()))
    }
}
