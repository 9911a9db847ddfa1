//! The current snapshot and its replacement.

use std::fs::{self, File};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::Instant;

use swarm_crypto::seal::Sealer;
use swarm_state::{Snapshot, State};
use swarm_supervisor::panic_message;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, OwnedMutexGuard, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::file;
use super::open_file::{Restored, SnapshotFile};
use super::partial::PartialSnapshot;
use crate::disk::{Disk, Step, parent};
use crate::error::{OpenError, StopReason};
use crate::log::manifest::SnapshotRef;
use crate::log::{Log, Seal};
use crate::records::{hex, snapshot_id};
use crate::types::{LogId, SnapshotMeta};

/// The next snapshot file is preallocated with 125 % of the current size, plus this many bytes.
const AHEAD: u64 = 4 << 20;
/// Niceness of the thread that writes snapshots. In this crate's tests it would yield to all other tests,
/// which share its process, and so miss their deadlines.
const NICE: i32 = if cfg!(test) { 0 } else { 10 };

/// Cheap handle on the snapshots of a store.
#[derive(Clone, Debug)]
pub(crate) struct Snapshots(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    dir: PathBuf,
    disk: Disk,
    seal: Seal,
    log: Log,
    current: Mutex<Option<Current>>,
    /// See [`Snapshots::lock`].
    lock: Arc<tokio::sync::Mutex<()>>,
    /// Held while the current snapshot is replaced.
    adopting: tokio::sync::Mutex<()>,
    /// Index of the last entry in each snapshot that is being sent.
    sending: Mutex<Vec<Weak<u64>>>,
    /// The chunks of an interrupted transfer.
    partial: Mutex<Option<PartialSnapshot>>,
    /// Threads that use files now.
    threads: TaskTracker,
    closing: CancellationToken,
    /// Notified after the current snapshot was replaced.
    changed: Notify,
}

#[derive(Clone, Debug)]
struct Current {
    meta: SnapshotMeta,
    file: SnapshotFile,
    size: u64,
    /// Id of the key that encrypts the file.
    key: u32,
}

impl Snapshots {
    /// Reads and checks the snapshot that the manifest names, and removes all other files.
    pub(crate) fn open(
        dir: PathBuf,
        disk: Disk,
        seal: Seal,
        log: Log,
        named: Option<SnapshotRef>,
    ) -> Result<(Self, Option<(SnapshotMeta, State)>), OpenError> {
        let inner = Inner {
            dir,
            disk,
            seal,
            log,
            current: Mutex::default(),
            lock: Arc::default(),
            adopting: tokio::sync::Mutex::default(),
            sending: Mutex::default(),
            partial: Mutex::default(),
            threads: TaskTracker::new(),
            closing: CancellationToken::new(),
            changed: Notify::new(),
        };
        let this = Self(Arc::new(inner));
        let Some(named) = named else {
            this.sweep(None)?;
            return Ok((this, None));
        };
        let expected = SnapshotMeta {
            last_log_id: Some(named.last),
            snapshot_id: hex(&named.id),
            ..SnapshotMeta::default()
        };
        let path = this.path(&expected);
        if !path.exists() {
            return Err(OpenError::damaged(&path, "it is missing"));
        }
        let read = file::read(&path, &this.0.seal, &named.id, &expected);
        let (meta, state) = read.map_err(|error| OpenError::damaged(&path, error))?;
        let current = this.hold(path.clone(), meta.clone());
        *this.current() = Some(current.map_err(OpenError::io("open", &path))?);
        this.sweep(Some(&path))?;
        Ok((this, Some((meta, state))))
    }

    fn current(&self) -> MutexGuard<'_, Option<Current>> {
        self.0.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Held while a snapshot is built or received.
    pub(crate) fn lock(&self) -> impl Future<Output = OwnedMutexGuard<()>> + use<> {
        self.0.lock.clone().lock_owned()
    }

    /// The current snapshot. The handle has a copy of the keys, so it outlasts a key rotation.
    pub(crate) fn get(&self) -> Option<(SnapshotMeta, SnapshotFile)> {
        let current = self.current();
        let Current { meta, mut file, .. } = current.clone()?;
        file.seal.sealer = file.seal.sealer.as_it_is();
        Some((meta, file))
    }

    /// Size of the current snapshot; 0 without one.
    pub(crate) fn size(&self) -> u64 {
        self.current().as_ref().map_or(0, |current| current.size)
    }

    /// Whether the current snapshot contains that entry and is encrypted with that key.
    pub(crate) fn reaches(&self, last: Option<LogId>, key: u32) -> bool {
        let current = self.current();
        current.as_ref().map_or(last.is_none(), |it| it.meta.last_log_id >= last && it.key == key)
    }

    /// Resolves after the current snapshot was replaced.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.0.changed.notified()
    }

    /// Encrypts the store.
    pub(crate) fn sealer(&self) -> &Sealer {
        &self.0.seal.sealer
    }

    /// Stops writing a snapshot, and waits until no thread uses a file. The next start removes
    /// incomplete files.
    pub(crate) async fn close(&self) {
        self.0.closing.cancel();
        self.0.threads.close();
        self.0.threads.wait().await;
        self.partial().take();
    }

    /// Writes a snapshot on a dedicated thread and makes it current, unless a newer snapshot arrived before
    /// this call got the lock.
    pub(crate) async fn build(
        &self,
        mut meta: SnapshotMeta,
        state: Snapshot,
    ) -> Result<(SnapshotMeta, SnapshotFile), StopReason> {
        let _lock = self.lock().await;
        meta.snapshot_id = hex(&rand::random::<[u8; 16]>());
        let temporary = self.temporary(&meta.snapshot_id);
        let this = self.clone();
        let target = temporary.clone();
        let described = meta.clone();
        let began = Instant::now();
        self.run_on_thread(move || {
            let Inner { disk, seal, closing, .. } = &*this.0;
            match fs::rename(this.next(), &target) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            file::write(&target, disk, seal, &described, &state, closing).map(drop)
        })
        .await?
        .map_err(StopReason::disk("write", &temporary))?;
        self.0.log.metrics().snapshots.observe(began.elapsed().as_secs_f64());
        self.adopt(&temporary, meta).await
    }

    /// Allocates the file of the next snapshot, for that state or for one as large as the last.
    /// Returns false if the disk has no room.
    pub(crate) async fn allocate_next(&self, state: Option<Snapshot>) -> Result<bool, StopReason> {
        let this = self.clone();
        let allocated = self.run_on_thread(move || {
            let bytes = match state {
                Some(state) => file::length(&state),
                None => this.size() + this.size() / 4 + AHEAD,
            };
            swarm_disk::allocate(&this.next(), bytes)
        });
        Ok(allocated.await?.unwrap_or_else(|error| {
            tracing::warn!(%error, "the file of the next snapshot cannot be allocated");
            false
        }))
    }

    /// The allocated file of the next snapshot.
    fn next(&self) -> PathBuf {
        parent(&self.0.dir).join("next-snapshot")
    }

    pub(super) fn partial(&self) -> MutexGuard<'_, Option<PartialSnapshot>> {
        self.0.partial.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes the chunks of an interrupted transfer.
    pub(super) async fn discard_partial(&self) -> Result<(), StopReason> {
        let partial = self.partial().take();
        match partial {
            Some(partial) if partial.path.exists() => self.remove(&partial.path).await,
            _ => Ok(()),
        }
    }

    pub(super) fn parts(&self) -> (&Disk, &Seal) {
        (&self.0.disk, &self.0.seal)
    }

    /// Marks this snapshot as being sent until the result is dropped.
    pub(crate) fn note_sending(&self, meta: &SnapshotMeta) -> Arc<u64> {
        let end = Arc::new(meta.last_log_id.map_or(0, |last| last.index));
        let mut sending = self.sending();
        sending.retain(|end| end.strong_count() > 0);
        sending.push(Arc::downgrade(&end));
        end
    }

    /// Up to which entry the log may be dropped, `index` at most. A member that receives a snapshot
    /// needs the entries after it.
    pub(crate) fn droppable(&self, index: u64) -> u64 {
        let ends = self.sending();
        ends.iter().filter_map(Weak::upgrade).fold(index, |index, end| index.min(*end))
    }

    fn sending(&self) -> MutexGuard<'_, Vec<Weak<u64>>> {
        self.0.sending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a received snapshot the current one. Reads and checks it unless that was done before.
    pub(crate) async fn install(
        &self,
        meta: SnapshotMeta,
        received: SnapshotFile,
    ) -> Result<State, StopReason> {
        let path = received.path.clone();
        if let Some(state) = received.state.take() {
            self.adopt(&path, meta).await?;
            return Ok(state);
        }
        let this = self.clone();
        let expected = meta.clone();
        let read = self.run_on_thread(move || {
            let id = snapshot_id(&expected.snapshot_id)?;
            let read = file::read(&received.path, &this.0.seal, &id, &expected)?;
            this.0.disk.sync_all(&received.file, &received.path)?;
            Ok::<_, file::ReadError>(read)
        });
        let read = read.await?.map_err(StopReason::disk("install", &path))?;
        self.adopt(&path, meta).await?;
        Ok(read.1)
    }

    /// Renames a complete file, names it in the manifest, and removes the earlier snapshot.
    async fn adopt(
        &self,
        temporary: &Path,
        meta: SnapshotMeta,
    ) -> Result<(SnapshotMeta, SnapshotFile), StopReason> {
        let _turn = self.0.adopting.lock().await;
        if let Some(newer) =
            self.get().filter(|(current, _)| current.last_log_id > meta.last_log_id)
        {
            // A newer snapshot was received since this one was requested.
            self.remove(temporary).await?;
            return Ok(newer);
        }
        let path = self.path(&meta);
        if *temporary != *path {
            let disk = self.0.disk.clone();
            let from = temporary.to_path_buf();
            let to = path.clone();
            let renamed = self.run_on_thread(move || disk.rename(&from, &to)).await?;
            renamed.map_err(StopReason::disk("rename", &path))?;
        }
        let id = snapshot_id(&meta.snapshot_id).map_err(wrong_id(&path))?;
        if let Some(last) = meta.last_log_id {
            self.0.log.use_snapshot(SnapshotRef { id, last }).await?;
        }
        let current = self.hold(path.clone(), meta).map_err(StopReason::disk("open", &path))?;
        let before = self.current().replace(current.clone());
        self.0.changed.notify_waiters();
        if let Some(before) = before.filter(|before| before.file.path != path) {
            self.remove(&before.file.path).await?;
        }
        self.discard_partial().await?;
        Ok((current.meta, current.file))
    }

    pub(super) async fn remove(&self, path: &Path) -> Result<(), StopReason> {
        let disk = self.0.disk.clone();
        let target = path.to_path_buf();
        let removed = self.run_on_thread(move || disk.remove(&target)).await?;
        removed.map_err(StopReason::disk("remove", path))
    }

    fn hold(&self, path: PathBuf, meta: SnapshotMeta) -> io::Result<Current> {
        let file = Arc::new(File::open(&path)?);
        let size = file.metadata()?.len();
        let key = file::key_of(&file)?;
        let file =
            SnapshotFile { path, file, seal: self.0.seal.clone(), state: Restored::default() };
        Ok(Current { meta, file, size, key })
    }

    /// Runs a long task on a thread of low priority.
    pub(super) async fn run_on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, StopReason> {
        // Take the token before reading `closing`, so that `close` waits for this thread.
        let working = self.0.threads.token();
        if self.0.closing.is_cancelled() {
            return Err(StopReason::ShutDown);
        }
        let (done, result) = oneshot::channel();
        let body = move || {
            let _working = working;
            if let Err(error) = rustix::process::nice(NICE) {
                tracing::warn!(%error, "snapshots are written at normal priority");
            }
            let worked = catch_unwind(AssertUnwindSafe(work));
            // The caller may have given up during a shutdown.
            let _ = done.send(worked.map_err(|panic| panic_message(&*panic)));
        };
        let started = thread::Builder::new().name("raft-snapshot".into()).spawn(body);
        started.map_err(StopReason::disk("start a thread for", &self.0.dir))?;
        let gone = |message| StopReason::Panicked { part: "snapshot", message };
        result.await.map_err(|_| gone("the thread is gone".into()))?.map_err(gone)
    }

    pub(super) fn path(&self, meta: &SnapshotMeta) -> PathBuf {
        let index = meta.last_log_id.map_or(0, |last| last.index);
        self.0.dir.join(format!("{index:020}-{}", meta.snapshot_id))
    }

    pub(super) fn temporary(&self, name: &str) -> PathBuf {
        self.0.dir.join(format!("{name}.tmp"))
    }

    fn sweep(&self, keep: Option<&Path>) -> Result<(), OpenError> {
        let dir = &self.0.dir;
        for found in fs::read_dir(dir).map_err(OpenError::io("read", dir))? {
            let path = found.map_err(OpenError::io("read", dir))?.path();
            if Some(&*path) != keep {
                self.0
                    .disk
                    .announce(Step::Remove, &path)
                    .map_err(OpenError::io("remove", &path))?;
                fs::remove_file(&path).map_err(OpenError::io("remove", &path))?;
            }
        }
        Ok(())
    }
}

fn wrong_id(path: &Path) -> impl FnOnce(crate::records::RecordError) -> StopReason {
    StopReason::disk("name", path)
}
