//! Creates a log, or opens one and checks that no acknowledged entry is missing.
//!
//! The manifest must be valid. sled and the write-ahead log together must have all entries from the
//! last dropped one to the last one in the manifest or the write-ahead log. Each entry must be
//! authentic and follow the one before it. The vote must not be older than the manifest's, and the
//! snapshot must contain the dropped entries.
//!
//! Later entries were never acknowledged. Valid ones stay; they are synced and recorded in the
//! manifest before anything reads them. The first invalid one and all after it are removed: a power
//! failure can tear a batch of sled.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use prost::Message;
use sled::Batch;
use swarm_crypto::seal::Sealer;
use swarm_proto::v1;
use tokio::sync::mpsc;

use super::force_new_cluster;
use super::log_state::LogState;
use super::manifest::{Anchor, Manifest, ManifestFile};
use super::opened::Opened;
use super::sled_store::{Broken, Fact, Seal, SledStore, Stored};
use super::wal::{self, PendingWrites, Wal};
use super::writer::{self, Writer};
use super::{Log, Shared};
use crate::disk::{Disk, parent};
use crate::error::OpenError;
use crate::fault::Fault;
use crate::records::{RecordError, Tag, log_id, stored_entry, vote};
use crate::types::{LogEntry, LogId, Member, MemberId, Vote};

/// Maximum number of requests that wait for the disk. Then openraft waits too.
const MAX_QUEUED_REQUESTS: usize = 8;

/// The directory of the store, and how its files are written.
#[derive(Clone, Debug)]
pub(crate) struct StoreOptions {
    pub(crate) dir: PathBuf,
    pub(crate) disk: Disk,
    pub(crate) sealer: Sealer,
    pub(crate) fault: Fault,
}

impl StoreOptions {
    pub(crate) fn manifest(&self) -> PathBuf {
        self.dir.join("manifest")
    }

    pub(crate) fn tree(&self) -> PathBuf {
        self.dir.join("log")
    }

    pub(crate) fn snapshots(&self) -> PathBuf {
        self.dir.join("snapshots")
    }

    pub(crate) fn wal(&self) -> PathBuf {
        self.dir.join("wal")
    }

    /// All files of the store but the manifest.
    fn parts(&self) -> [PathBuf; 3] {
        [self.tree(), self.snapshots(), self.wal()]
    }
}

/// An open log, and its manifest at the start.
pub(crate) struct OpenedLog {
    pub(crate) log: Log,
    pub(crate) manifest: Manifest,
}

/// Creates and syncs an empty log.
pub(crate) async fn create(
    store: StoreOptions,
    member: MemberId,
    epoch: u64,
) -> Result<OpenedLog, OpenError> {
    run(store, move |store| {
        let seal = Seal { sealer: store.sealer.clone(), store: rand::random() };
        let manifest = Manifest {
            store: seal.store,
            member,
            vote: None,
            last: None,
            floor: None,
            snapshot: None,
            complete: false,
            epoch,
            alone: None,
            wal: wal::FIRST,
        };
        let disk = store.disk.clone();
        make_dir(store, &store.dir)?;
        // Create the manifest first: a store with other files but no manifest counts as damaged.
        let manifest =
            ManifestFile::create(&store.manifest(), disk, store.sealer.clone(), manifest)?;
        make_dir(store, &store.tree())?;
        make_dir(store, &store.snapshots())?;
        let wal = Wal::create(&store.wal(), store.disk.clone(), store.sealer.clone())?;
        let tree = SledStore::open(&store.tree(), store.disk.clone(), seal)?;
        tree.settle()?;
        Ok(Opened { tree, manifest, wal, state: LogState::default() })
    })
    .await
}

fn make_dir(store: &StoreOptions, dir: &Path) -> Result<(), OpenError> {
    match fs::create_dir(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            return Err(OpenError::io("create", dir)(error));
        }
        _ => {}
    }
    let holder = parent(dir);
    store.disk.sync_dir(holder).map_err(OpenError::io("sync", holder))
}

/// Opens a log.
pub(crate) async fn open(store: StoreOptions) -> Result<OpenedLog, OpenError> {
    run(store, |store| force_new_cluster::finish(open_checked(store)?)).await
}

/// Opens the log and forces a new cluster. Its only member is `alone`, with the raft id `member`.
pub(crate) async fn open_alone(
    store: StoreOptions,
    member: MemberId,
    alone: Member,
) -> Result<OpenedLog, OpenError> {
    run(store, move |store| {
        let mut opened = open_checked(store)?;
        force_new_cluster::decide(&mut opened.manifest, member, alone)?;
        force_new_cluster::finish(opened)
    })
    .await
}

fn open_checked(store: &StoreOptions) -> Result<Opened, OpenError> {
    let path = store.manifest();
    if !path.exists() {
        return Err(without_manifest(store));
    }
    let mut manifest = ManifestFile::open(&path, store.disk.clone(), store.sealer.clone())?;
    if !manifest.get().complete {
        return Err(OpenError::Unfinished { dir: store.dir.clone() });
    }
    let db = store.tree().join("db");
    match fs::metadata(&db) {
        Ok(found) if found.len() > 0 => {}
        Ok(_) => return Err(OpenError::damaged(&db, "it is empty")),
        Err(_) => return Err(OpenError::damaged(&db, "it is missing")),
    }
    let seal = Seal { sealer: store.sealer.clone(), store: manifest.get().store };
    let tree = SledStore::open(&store.tree(), store.disk.clone(), seal)?;
    // sled has locked its file, so no other process uses the write-ahead log.
    let disk = store.disk.clone();
    let sealer = store.sealer.clone();
    let mut wal = Wal::open(&store.wal(), disk, sealer, manifest.get().wal)?;
    let mut promised = manifest.get().clone();
    if let Some(PendingWrites { puts, last }) = wal.take() {
        tree.put(puts)?;
        promised.last = Some(last);
    }
    let (tail, mut state) = load(&tree, &promised)?;
    sync_found(&tree, &mut manifest, &wal, tail, &state)?;
    skip_to_snapshot(&mut manifest, &mut state)?;
    Ok(Opened { tree, manifest, wal, state })
}

/// Syncs all entries and records the last one in the manifest. A process that was killed may have
/// left them unsynced, and from now on they can be read.
fn sync_found(
    tree: &SledStore,
    manifest: &mut ManifestFile,
    wal: &Wal,
    tail: Tag,
    state: &LogState,
) -> Result<(), OpenError> {
    tree.settle()?;
    let last = state.last.map(|id| Anchor { id, tag: Some(tail) });
    manifest.update(|manifest| {
        if last.map(|last| last.id) > manifest.last.map(|last| last.id) {
            manifest.last = last;
        }
        manifest.vote = state.vote;
        manifest.wal = wal.next();
    })?;
    Ok(())
}

/// If a received snapshot is newer than the log, the log begins after it: a crash interrupted the
/// purge.
fn skip_to_snapshot(manifest: &mut ManifestFile, state: &mut LogState) -> Result<(), OpenError> {
    let reaches = manifest.get().snapshot.map(|snapshot| snapshot.last);
    let behind = |upto: &LogId| state.last.is_none_or(|last| last.index < upto.index);
    let Some(upto) = reaches.filter(behind) else { return Ok(()) };
    let anchor = Some(Anchor { id: upto, tag: None });
    manifest.update(|manifest| {
        manifest.floor = anchor;
        manifest.last = anchor;
    })?;
    state.purge(upto);
    state.snapshot_taken(upto.index);
    Ok(())
}

fn without_manifest(store: &StoreOptions) -> OpenError {
    if store.parts().iter().any(|part| part.exists()) {
        OpenError::damaged(&store.manifest(), "it is missing")
    } else {
        OpenError::Absent { dir: store.dir.clone() }
    }
}

async fn run<P>(store: StoreOptions, prepare: P) -> Result<OpenedLog, OpenError>
where
    P: FnOnce(&StoreOptions) -> Result<Opened, OpenError> + Send + 'static,
{
    let (requests, inbox) = mpsc::channel(MAX_QUEUED_REQUESTS);
    let shared = std::sync::Arc::new(Shared::default());
    let log_fault = store.fault.clone();
    let db = store.tree().join("db");
    let (send_manifest, manifest) = tokio::sync::oneshot::channel();
    let theirs = shared.clone();
    let prepare = move || {
        let Opened { tree, manifest, wal, state } = prepare(&store)?;
        *theirs.state() = state;
        // If the caller has given up, the thread ends by itself.
        let _ = send_manifest.send(manifest.get().clone());
        let StoreOptions { disk, fault, .. } = store;
        // A crash may have interrupted the removal of purged entries.
        let dropped = manifest.get().floor.map(|floor| floor.id.index);
        Ok(Writer { tree, manifest, wal, disk, shared: theirs, fault, dropped })
    };
    let opened = writer::spawn(db.clone(), prepare, inbox, log_fault.clone());
    let opened = opened.map_err(OpenError::io("start the log thread for", &db))?;
    opened.await.map_err(|_| log_fault.stopped())??;
    let manifest = manifest.await.map_err(|_| log_fault.stopped())?;
    Ok(OpenedLog { log: Log { requests, shared, fault: log_fault }, manifest })
}

/// Reads all entries and compares them with the manifest.
fn load(tree: &SledStore, manifest: &Manifest) -> Result<(Tag, LogState), OpenError> {
    let mut state = LogState::default();
    state.begin(manifest.floor);
    state.vote = last_vote(tree, manifest)?;
    if let (Some(floor), snapshot) = (manifest.floor, manifest.snapshot)
        && snapshot.is_none_or(|snapshot| snapshot.last < floor.id)
    {
        return Err(damaged(tree, "no snapshot holds the entries that were dropped"));
    }
    let tail = load_entries(tree, manifest, &mut state)?;
    if state.last < manifest.last.map(|last| last.id) {
        let found = format_log_id(state.last);
        let wanted = format_log_id(manifest.last.map(|last| last.id));
        return Err(damaged(tree, format!("it ends at {found}, but {wanted} was acknowledged")));
    }
    state.committed = committed(tree)?;
    if state.committed > state.last {
        return Err(damaged(tree, "entries that were committed are missing"));
    }
    if let Some(snapshot) = manifest.snapshot {
        state.snapshot_taken(snapshot.last.index);
    }
    Ok((tail, state))
}

fn load_entries(
    tree: &SledStore,
    manifest: &Manifest,
    state: &mut LogState,
) -> Result<Tag, OpenError> {
    let mut chain = Chain { next: manifest.floor.map_or(0, |floor| floor.id.index + 1), tag: None };
    chain.tag = match manifest.floor {
        Some(floor) => floor.tag,
        None => Some(Tag::default()),
    };
    for stored in tree.entries(chain.next) {
        let followed = stored.map_err(Misplaced::from).and_then(|stored| chain.follow(&stored));
        let (entry, tag, size) = match followed {
            Ok(followed) => followed,
            Err(why @ Misplaced::Broken(Broken::Sled(_))) => return Err(damaged(tree, why)),
            Err(why @ Misplaced::Record(RecordError::Newer(_))) => {
                return Err(OpenError::NewerEntry {
                    file: tree.path().into(),
                    why: why.to_string(),
                });
            }
            Err(why) if manifest.last.is_some_and(|last| chain.next <= last.id.index) => {
                return Err(damaged(tree, why));
            }
            Err(why) => {
                let file = tree.path().display();
                tracing::warn!(%file, %why, "entries that were never acknowledged are removed");
                let mut batch = Batch::default();
                tree.drop_entries(&mut batch, chain.next..u64::MAX, usize::MAX)?;
                tree.commit(batch)?;
                break;
            }
        };
        let id = entry.log_id;
        if manifest
            .last
            .is_some_and(|last| last.id.index == id.index && last != Anchor { id, tag: Some(tag) })
        {
            return Err(damaged(tree, format!("entry {} is not the acknowledged one", id.index)));
        }
        state.push(entry);
        state.durable(size);
    }
    Ok(chain.tag.unwrap_or_default())
}

/// Checks that each entry follows the one before it.
struct Chain {
    next: u64,
    /// Tag of the entry before; `None` after a received snapshot.
    tag: Option<Tag>,
}

impl Chain {
    fn follow(&mut self, stored: &Stored) -> Result<(LogEntry, Tag, u32), Misplaced> {
        let index = stored.index;
        if index != self.next {
            return Err(Misplaced::Hole { from: self.next, to: index });
        }
        let (entry, after) = stored_entry(&stored.clear)?;
        if entry.log_id.index != index || self.tag.is_some_and(|tag| tag != after) {
            return Err(Misplaced::Chain { index });
        }
        self.next += 1;
        self.tag = Some(stored.tag);
        Ok((entry, stored.tag, stored.size))
    }
}

#[derive(Debug, thiserror::Error)]
enum Misplaced {
    #[error("entries {from} to {to} are missing", to = to - 1)]
    Hole { from: u64, to: u64 },
    #[error("entry {index} does not follow the one before it")]
    Chain { index: u64 },
    #[error(transparent)]
    Broken(#[from] Broken),
    #[error(transparent)]
    Record(#[from] RecordError),
}

fn last_vote(tree: &SledStore, manifest: &Manifest) -> Result<Option<Vote>, OpenError> {
    let stored = tree.fact(Fact::Vote)?;
    let stored = stored.map(|bytes| v1::Vote::decode(&*bytes).map(vote)).transpose();
    let stored = stored.map_err(|error| damaged(tree, error))?;
    if stored < manifest.vote {
        return Err(damaged(tree, "the stored vote is older than the last vote cast"));
    }
    Ok(stored)
}

fn committed(tree: &SledStore) -> Result<Option<LogId>, OpenError> {
    let stored = tree.fact(Fact::Committed)?;
    let stored = stored.map(|bytes| v1::LogId::decode(&*bytes).map(log_id)).transpose();
    stored.map_err(|error| damaged(tree, error))
}

fn damaged(tree: &SledStore, why: impl ToString) -> OpenError {
    OpenError::damaged(tree.path(), why)
}

fn format_log_id(id: Option<LogId>) -> String {
    id.map_or_else(
        || "nothing".into(),
        |id| format!("entry {} of term {}", id.index, id.leader_id.term),
    )
}

/// Removes an incomplete store. Refuses to remove a complete one.
pub(crate) fn clear_unfinished(store: &StoreOptions) -> Result<(), OpenError> {
    let path = store.manifest();
    if !path.exists() {
        return match without_manifest(store) {
            OpenError::Absent { .. } => Ok(()),
            damage => Err(damage),
        };
    }
    let manifest = ManifestFile::open(&path, store.disk.clone(), store.sealer.clone())?;
    if manifest.get().complete {
        return Err(OpenError::Exists { dir: store.dir.clone() });
    }
    for part in store.parts() {
        remove(&part)?;
    }
    store.disk.sync_dir(&store.dir).map_err(OpenError::io("sync", &store.dir))?;
    // Last, so that an interrupted removal can be repeated.
    store.disk.remove(&path).map_err(OpenError::io("remove", &path))
}

fn remove(part: &Path) -> Result<(), OpenError> {
    let removed = if part.is_dir() { fs::remove_dir_all(part) } else { fs::remove_file(part) };
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(OpenError::io("remove", part)(error))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
