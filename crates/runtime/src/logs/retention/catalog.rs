//! The records of the logs of all tasks on this node, in memory and in their directories.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use swarm_disk::{AtomicWrite, Durability};
use swarm_log_writer::{cursor, frame};
use swarm_types::Timestamp;

use super::eviction::{self, Candidate};
use super::{LogGap, LogOrigin, LogOwner, StoredLog, trim};

/// File of a [`Record`], in the directory of its log.
const RECORD: &str = "task.json";
/// File of the gaps. No id of a container begins with a dot.
const GAPS: &str = ".gaps.json";
/// Number of services whose gaps are remembered.
const MAX_GAPS: usize = 1000;
/// A task that fails after this many nanoseconds begins a new series of crashes: an hour.
const STEADY_NS: i64 = 3_600_000_000_000;

/// The logs that outlive their containers.
#[derive(Debug)]
pub(crate) struct Catalog {
    root: PathBuf,
    /// By the id of the container. Never locked during I/O.
    records: Mutex<BTreeMap<String, Record>>,
    /// Locked during each change of files, except for the record of a new container.
    gaps: Mutex<Vec<LogGap>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Record {
    origin: LogOrigin,
    created_ns: i64,
    crash: Option<Crash>,
    /// `None` while the container exists.
    retained: Option<Extent>,
}

/// The place of a failed task in a series of crashes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
enum Crash {
    First,
    Repeated,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Extent {
    bytes: u64,
    cut_ns: Option<i64>,
    ended_ns: i64,
}

impl Catalog {
    pub(crate) fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), records: Mutex::default(), gaps: Mutex::default() }
    }

    /// Reads the records, and completes the removals that a crash has interrupted.
    pub(super) fn load(&self, containers: &BTreeSet<String>) -> io::Result<()> {
        let gaps = fs::read(self.root.join(GAPS)).unwrap_or_default();
        *lock(&self.gaps) = serde_json::from_slice(&gaps).unwrap_or_default();
        let dirs = match fs::read_dir(&self.root) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            dirs => dirs?,
        };
        for id in dirs.filter_map(|dir| dir.ok()?.file_name().into_string().ok()) {
            let Ok(text) = fs::read(self.root.join(&id).join(RECORD)) else { continue };
            if let Ok(record) = serde_json::from_slice(&text) {
                lock(&self.records).insert(id.clone(), record);
            }
            if !containers.contains(&id)
                && let Err(error) = self.release(&id)
            {
                tracing::warn!(id, %error, "cannot remove the log of a removed container");
            }
        }
        Ok(())
    }

    /// Records the task of a new container, whose log has a directory.
    pub(in crate::logs) fn register(&self, id: &str, origin: &LogOrigin) -> io::Result<()> {
        let created_ns = self.get(id).map_or_else(frame::now, |earlier| earlier.created_ns);
        self.put(id, Record { origin: origin.clone(), created_ns, crash: None, retained: None })
    }

    pub(super) fn owner(&self, id: &str) -> Option<LogOwner> {
        self.get(id).map(|record| record.origin.owner)
    }

    pub(super) fn list(
        &self,
        is_wanted: &dyn Fn(&LogOwner) -> bool,
    ) -> (Vec<StoredLog>, Vec<LogGap>) {
        let records = lock(&self.records);
        let wanted = records.iter().filter(|(_, it)| is_wanted(&it.origin.owner));
        let mut logs = Vec::from_iter(wanted.map(|(id, record)| StoredLog {
            id: id.clone(),
            origin: record.origin.clone(),
            created_at: Timestamp(record.created_ns),
            ended_at: record.retained.map(|it| Timestamp(it.ended_ns)),
            cut_at: record.retained.and_then(|it| it.cut_ns).map(Timestamp),
        }));
        drop(records);
        for log in logs.iter_mut().filter(|log| log.ended_at.is_none()) {
            log.cut_at = trim::cut_at(&self.root.join(&log.id)).map(Timestamp);
        }
        (logs, lock(&self.gaps).iter().filter(|gap| is_wanted(&gap.owner)).cloned().collect())
    }

    /// A crash continues a series if the previous task of its slot had the same spec, and failed too.
    pub(super) fn mark_crashes(&self, mut ids: Vec<String>) -> io::Result<()> {
        let _files = lock(&self.gaps);
        ids.sort_by_cached_key(|id| self.get(id).map(|it| it.created_ns));
        let mut outcome = Ok(());
        for id in ids {
            let Some(record) = self.get(&id).filter(|it| it.crash.is_none()) else { continue };
            let follows_crash = lock(&self.records)
                .values()
                .filter(|it| it.origin == record.origin && it.created_ns < record.created_ns)
                .max_by_key(|it| it.created_ns)
                .is_some_and(|previous| previous.crash.is_some());
            let was_steady = frame::now().saturating_sub(record.created_ns) >= STEADY_NS;
            let crash = if follows_crash && !was_steady { Crash::Repeated } else { Crash::First };
            outcome = outcome.and(self.put(&id, Record { crash: Some(crash), ..record }));
        }
        outcome
    }

    /// Retains the log of a removed container. Deletes a log without a record, or without lines and crash.
    pub(super) fn release(&self, id: &str) -> io::Result<()> {
        let Some(record) = self.get(id) else { return self.delete(id) };
        if record.retained.is_some() {
            return Ok(());
        }
        let _files = lock(&self.gaps);
        let dir = self.root.join(id);
        let extent = remove_files_of_writer(&dir).and_then(|()| measure(&dir));
        match extent.ok().filter(|it| it.ended_ns > i64::MIN) {
            Some(extent) => self.set_extent(id, extent),
            // Without this record, the next crash would begin a new series.
            None if record.crash.is_some() => {
                self.set_extent(id, Extent { bytes: 0, cut_ns: None, ended_ns: frame::now() });
            }
            None => self.delete(id)?,
        }
        Ok(())
    }

    /// Deletes the retained logs that ended before `oldest`, or were written under another id than `node`.
    pub(super) fn expire(&self, node: Option<&str>, oldest: Timestamp) -> io::Result<()> {
        let is_over = |owner: &LogOwner, ended_ns| {
            node.is_some_and(|it| owner.node != it) || ended_ns < oldest.0
        };
        let mut gaps = lock(&self.gaps);
        let expired: Vec<String> = lock(&self.records)
            .iter()
            .filter(|(_, it)| {
                it.retained.is_some_and(|log| is_over(&it.origin.owner, log.ended_ns))
            })
            .map(|(id, _)| id.clone())
            .collect();
        let mut outcome = Ok(());
        for id in expired {
            outcome = outcome.and(self.delete(&id));
        }
        if gaps.extract_if(.., |gap| is_over(&gap.owner, gap.to_ns)).count() > 0 {
            outcome = outcome.and(write(&self.root.join(GAPS), &*gaps));
        }
        outcome
    }

    /// Shrinks the retained logs to `limit` bytes, and by at least `shortage` bytes.
    pub(super) fn evict(&self, limit: u64, shortage: u64) -> io::Result<()> {
        let targets = eviction::plan(
            lock(&self.records).iter().filter_map(|(id, record)| candidate(id, record)),
            limit,
            shortage,
        );
        if targets.is_empty() {
            return Ok(());
        }
        // Delete first, because trimming a log needs space for a copy.
        let mut targets = Vec::from_iter(targets);
        targets.sort_by_key(|(_, bytes)| *bytes);
        let mut outcome = Ok(());
        for (id, bytes) in targets {
            outcome = outcome.and(self.shrink(&id, bytes));
        }
        outcome.and(write(&self.root.join(GAPS), &*lock(&self.gaps)))
    }

    /// Cuts a retained log to `bytes`. A log that cannot be cut is deleted, and leaves a gap.
    fn shrink(&self, id: &str, bytes: u64) -> io::Result<()> {
        let mut gaps = lock(&self.gaps);
        let dir = self.root.join(id);
        let Some(Record { origin, created_ns, retained: Some(extent), .. }) = self.get(id) else {
            return Ok(());
        };
        if bytes > 0
            && let Ok(rest) = trim::to(&dir, bytes).and_then(|()| measure(&dir))
        {
            self.set_extent(id, rest);
            return Ok(());
        }
        let mut gap = LogGap { owner: origin.owner, from_ns: created_ns, to_ns: extent.ended_ns };
        if let Some(index) = gaps.iter().position(|it| it.owner == gap.owner) {
            let known = gaps.remove(index);
            gap.from_ns = gap.from_ns.min(known.from_ns);
            gap.to_ns = gap.to_ns.max(known.to_ns);
        }
        gaps.push(gap);
        gaps.sort_by_key(|gap| Reverse(gap.to_ns));
        gaps.truncate(MAX_GAPS);
        self.delete(id)
    }

    /// A full disk must not fail the removal of a container. [`Self::load`] then measures the log again.
    fn set_extent(&self, id: &str, extent: Extent) {
        let record = self.get(id).map(|it| Record { retained: Some(extent), ..it });
        if let Some(Err(error)) = record.map(|record| self.put(id, record)) {
            tracing::debug!(id, %error, "cannot write the record of a log");
        }
    }

    fn get(&self, id: &str) -> Option<Record> {
        lock(&self.records).get(id).cloned()
    }

    fn put(&self, id: &str, record: Record) -> io::Result<()> {
        let written = write(&self.root.join(id).join(RECORD), &record);
        lock(&self.records).insert(id.to_owned(), record);
        written
    }

    /// The record is removed last, so the next daemon can clean up after a crash.
    fn delete(&self, id: &str) -> io::Result<()> {
        let dir = self.root.join(id);
        let _ = remove_files(&dir, |name| name != Path::new(RECORD));
        match fs::remove_dir_all(dir) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => lock(&self.records).remove(id),
        };
        Ok(())
    }
}

fn candidate<'a>(id: &'a str, record: &'a Record) -> Option<Candidate<'a>> {
    let Extent { bytes, ended_ns, .. } = record.retained?;
    let LogOwner { stack, service, .. } = &record.origin.owner;
    let is_first_crash = record.crash == Some(Crash::First);
    Some(Candidate { id, stack, service, bytes, ended_ns, is_first_crash })
}

fn measure(dir: &Path) -> io::Result<Extent> {
    // A clock that was ahead must not keep a log forever.
    let ended_ns = cursor::latest(dir)?.min(frame::now());
    Ok(Extent { bytes: trim::size(dir)?, cut_ns: trim::cut_at(dir), ended_ns })
}

/// Removes FIFOs and settings. Log server settings may contain environment variables.
fn remove_files_of_writer(dir: &Path) -> io::Result<()> {
    remove_files(dir, |name| {
        name != Path::new(RECORD) && name.extension().is_none_or(|it| it != "log" && it != "idx")
    })
}

fn remove_files(dir: &Path, is_removed: impl Fn(&Path) -> bool) -> io::Result<()> {
    for file in fs::read_dir(dir)?.flatten().filter(|it| is_removed(it.file_name().as_ref())) {
        // A client that detaches removes its own FIFO.
        let _ = fs::remove_file(file.path());
    }
    Ok(())
}

/// Like the logs themselves, these files are not synced.
fn write(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let draft = &path.with_extension("new");
    AtomicWrite { draft, mode: 0o600, durability: Durability::None }
        .replace(path, &serde_json::to_vec(value)?)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
