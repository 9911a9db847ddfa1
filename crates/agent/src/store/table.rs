//! The sled tree of the store: the format of its records, and how they become durable.
//!
//! A key is a record's name and the number of a chunk. A value is the number of chunks and the
//! sealed chunk. Each chunk repeats the name inside the seal, so that a record cannot be swapped
//! for another. [`swarm_sled`] explains why records are split.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use prost::Message;
use sled::Batch;
use swarm_crypto::KeyFile;
use swarm_crypto::seal::{Kind, RecordPosition, Sealer};
use swarm_disk::FreeSpace;
use swarm_proto::{field, migration, v1};
use swarm_sled::{Tree, TreeError};
use swarm_types::{Task, TaskId, TaskStatus, Timestamp};

use super::mark::{Mark, Noted};
use super::{Change, StoreError, StoredState, StoredTarget};
use crate::assignment::AppliedIndex;

/// The store's id in plaintext. Every record is sealed for it.
const STORE: &[u8] = b"store";
/// Longest wait for the lock. The threads of the previous sled keep it for a moment, and so does a
/// child process that is started at that time.
const LET_GO: Duration = Duration::from_secs(10);
/// Disk space that the tree reserves, so that tasks can be removed when the disk is full.
const RESERVE: u64 = 16 << 20;
/// First byte of a stored target.
const PURSUE: u8 = 1;
const REMOVE: u8 = 2;
const RETIRE: u8 = 3;

/// Name of a record. The first bytes are on disk, so a number is never reused.
#[derive(Clone, Copy, Debug)]
enum Name {
    Target(TaskId),
    Status(TaskId),
    Applied,
    Managers,
    /// The number of the last sync.
    Syncs,
}

impl Name {
    fn bytes(self) -> Vec<u8> {
        let (kind, task) = match self {
            Self::Target(task) => (b'o', Some(task)),
            Self::Status(task) => (b't', Some(task)),
            Self::Applied => (b'e', None),
            Self::Managers => (b'm', None),
            Self::Syncs => (b'n', None),
        };
        let task = task.map(|task| task.bytes().to_vec()).unwrap_or_default();
        [vec![kind], task].concat()
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let (kind, rest) = bytes.split_first()?;
        let task = || field::id(rest, "task").ok();
        match kind {
            b'o' => task().map(Self::Target),
            b't' => task().map(Self::Status),
            b'e' if rest.is_empty() => Some(Self::Applied),
            b'm' if rest.is_empty() => Some(Self::Managers),
            b'n' if rest.is_empty() => Some(Self::Syncs),
            _ => None,
        }
    }
}

/// The open tree.
pub(super) struct Table {
    tree: Tree,
    dir: PathBuf,
    sealer: Sealer,
    store: [u8; 16],
    mark: Mark,
    syncs: u64,
}

impl Table {
    /// Opens or creates the tree in `dir`, and reads all of it.
    pub(super) fn open(dir: &Path) -> Result<(Self, StoredState), StoreError> {
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
        made.map_err(io("make", dir))?;
        let tree_dir = dir.join("tasks");
        let key_path = dir.join("worker.key");
        let mark_path = dir.join("mark");
        // If there is a mark but no tree, the tree was lost. A new, empty tree must not replace it.
        let fresh = !swarm_sled::data_file(&tree_dir).exists() && !mark_path.exists();
        let key =
            if fresh { KeyFile::load_or_create(&key_path)? } else { KeyFile::load(&key_path)? };
        let tree = Tree::open(&tree_dir, RESERVE, LET_GO).map_err(|error| failed(dir, error))?;
        let store = store_id(tree.db(), dir)?;
        let mark = Mark::open(&mark_path).map_err(io("open", &mark_path))?;
        let sealer = key.sealer();
        let dir_of = dir.to_owned();
        let mut table = Self { tree, dir: dir_of, sealer, store, mark, syncs: 0 };
        let stored = table.read()?;
        table.syncs = stored.syncs;
        if table.check()? == Noted::Nothing {
            table.settle(&tree_dir)?;
        }
        Ok((table, stored))
    }

    /// Fails if sled lost its newest records: its sync counter is lower than the one in the mark
    /// file. A new store has no mark yet.
    fn check(&self) -> Result<Noted, StoreError> {
        let noted = self.mark.read(&self.sealer, self.store);
        let why = match noted {
            Noted::Nothing if self.syncs <= 1 => return Ok(noted),
            Noted::Sync(last) if self.syncs >= last => return Ok(noted),
            Noted::Sync(_) => "its last records are missing",
            Noted::Nothing | Noted::Unreadable => "its mark is missing or of another store",
        };
        Err(damaged(&self.dir, why))
    }

    /// Makes the files of a new tree durable, together with their directory entries.
    fn settle(&mut self, tree: &Path) -> Result<(), StoreError> {
        self.sync()?;
        for path in [swarm_sled::settings_file(tree).as_path(), tree, self.dir.as_path()] {
            let synced = File::open(path).and_then(|file| file.sync_all());
            synced.map_err(io("sync", path))?;
        }
        Ok(())
    }

    /// Writes the changes, all or none of them. They are durable after the next
    /// [`sync`](Self::sync).
    pub(super) fn apply(&mut self, changes: &[Change]) -> Result<(), StoreError> {
        let mut batch = Batch::default();
        for change in changes {
            match change {
                Change::Target(task, target) => {
                    self.put(&mut batch, Name::Target(*task), &encode(target))?;
                }
                Change::Status(task, status) => {
                    let clear = v1::TaskStatus::from(status).encode_to_vec();
                    self.put(&mut batch, Name::Status(*task), &clear)?;
                }
                Change::Forget(task) => self.forget(&mut batch, *task)?,
                Change::Applied(applied) => {
                    let clear = [applied.epoch.to_be_bytes(), applied.index.to_be_bytes()].concat();
                    self.put(&mut batch, Name::Applied, &clear)?;
                }
                Change::Managers(managers) => {
                    self.put(&mut batch, Name::Managers, managers.join("\n").as_bytes())?;
                }
            }
        }
        self.tree.db().apply_batch(batch).map_err(|error| damaged(&self.dir, error))
    }

    /// Whether the disk has room. Also refills the reserve.
    pub(super) fn room(&self) -> FreeSpace {
        self.tree.reserve().fill(u64::MAX)
    }

    /// Makes all earlier writes durable.
    pub(super) fn sync(&mut self) -> Result<(), StoreError> {
        let syncs = self.syncs + 1;
        let mut batch = Batch::default();
        self.put(&mut batch, Name::Syncs, &syncs.to_be_bytes())?;
        self.tree.db().apply_batch(batch).map_err(|error| damaged(&self.dir, error))?;
        self.tree.sync().map_err(|error| failed(&self.dir, error))?;
        self.syncs = syncs;
        self.mark.write(syncs, &self.sealer, self.store).map_err(io("mark", &self.dir))
    }

    fn put(&self, batch: &mut Batch, name: Name, clear: &[u8]) -> Result<(), StoreError> {
        let name = name.bytes();
        self.drop_all(batch, &name)?;
        let parts = swarm_sled::chunks(clear);
        let chunks = u16::try_from(parts.len());
        let chunks = chunks.map_err(|_| damaged(&self.dir, "a record is too long"))?;
        for (chunk, part) in (0..chunks).zip(parts) {
            let sealed = self.sealer.seal(&self.place(chunk, chunks), &[&name, part].concat());
            let value = [&chunks.to_be_bytes()[..], &sealed].concat();
            batch.insert([&name[..], &chunk.to_be_bytes()].concat(), value);
        }
        Ok(())
    }

    fn drop_all(&self, batch: &mut Batch, name: &[u8]) -> Result<(), StoreError> {
        for key in self.tree.db().scan_prefix(name).keys() {
            batch.remove(key.map_err(|error| damaged(&self.dir, error))?);
        }
        Ok(())
    }

    /// Removes only a task that is being removed. A task that was assigned again keeps its target.
    fn forget(&self, batch: &mut Batch, task: TaskId) -> Result<(), StoreError> {
        let name = Name::Target(task).bytes();
        let first = self.tree.db().get([&name[..], &0_u16.to_be_bytes()].concat());
        let Some(value) = first.map_err(|error| damaged(&self.dir, error))? else { return Ok(()) };
        let clear = self.unseal(&name, 0, &value)?.1;
        if clear.first().is_some_and(|kind| [REMOVE, RETIRE].contains(kind)) {
            self.drop_all(batch, &name)?;
            self.drop_all(batch, &Name::Status(task).bytes())?;
        }
        Ok(())
    }

    const fn place(&self, chunk: u16, chunks: u16) -> RecordPosition {
        let chunk = chunk as u32;
        let chunks = chunks as u32;
        RecordPosition { store: self.store, kind: Kind::Worker, index: 0, term: 0, chunk, chunks }
    }

    /// The number of chunks of the record, and the content of this chunk.
    fn unseal(&self, name: &[u8], chunk: u16, value: &[u8]) -> Result<(u16, Vec<u8>), StoreError> {
        let wrong = |why: &dyn ToString| damaged(&self.dir, why.to_string());
        let (chunks, sealed) =
            value.split_first_chunk().ok_or_else(|| wrong(&"a value is truncated"))?;
        let chunks = u16::from_be_bytes(*chunks);
        let clear = self.sealer.open(&self.place(chunk, chunks), sealed);
        let clear = clear.map_err(|error| wrong(&error))?;
        let part = clear
            .strip_prefix(name)
            .ok_or_else(|| wrong(&"a record is stored under the wrong key"))?;
        Ok((chunks, part.to_vec()))
    }

    fn read(&self) -> Result<StoredState, StoreError> {
        let mut records: BTreeMap<Vec<u8>, (u16, u16, Vec<u8>)> = BTreeMap::new();
        for found in self.tree.db().iter() {
            let (key, value) = found.map_err(|error| damaged(&self.dir, error))?;
            if key == STORE {
                continue;
            }
            let (name, chunk) =
                key.split_last_chunk().ok_or_else(|| damaged(&self.dir, "a key is truncated"))?;
            let (chunks, part) = self.unseal(name, u16::from_be_bytes(*chunk), &value)?;
            let record = records.entry(name.to_vec()).or_insert((chunks, 0, Vec::new()));
            record.1 += 1;
            record.2.extend(part);
        }
        let mut stored = StoredState::default();
        for (name, (chunks, found, clear)) in records {
            let known = match Name::read(&name) {
                Some(known) if chunks == found => known,
                _ => return Err(damaged(&self.dir, "an incomplete or unknown record")),
            };
            decode(known, &clear, &mut stored).map_err(|why| damaged(&self.dir, why))?;
        }
        // Drop the last status of a task that was removed while the status was being written.
        stored.statuses.retain(|task, _| stored.targets.contains_key(task));
        Ok(stored)
    }
}

fn store_id(db: &sled::Db, dir: &Path) -> Result<[u8; 16], StoreError> {
    let found = db.get(STORE).map_err(|error| damaged(dir, error))?;
    match found {
        Some(id) => id.as_ref().try_into().map_err(|_| damaged(dir, "its id is truncated")),
        // The first start of the agent was interrupted.
        None if db.is_empty() => {
            let id: [u8; 16] = rand::random();
            db.insert(STORE, &id).map_err(|error| damaged(dir, error))?;
            Ok(id)
        }
        None => Err(damaged(dir, "its id is missing")),
    }
}

fn encode(target: &StoredTarget) -> Vec<u8> {
    match target {
        StoredTarget::Pursue(task) => {
            let mut out = vec![PURSUE];
            out.extend(v1::Task::from(task.as_ref()).encode_to_vec());
            out
        }
        StoredTarget::Retire { grace, until } => {
            [&[RETIRE][..], &millis(*grace).to_be_bytes(), &until.0.to_be_bytes()].concat()
        }
        StoredTarget::Remove { grace } => [&[REMOVE][..], &millis(*grace).to_be_bytes()].concat(),
    }
}

fn millis(grace: Duration) -> u64 {
    u64::try_from(grace.as_millis()).unwrap_or(u64::MAX)
}

fn decode(name: Name, clear: &[u8], stored: &mut StoredState) -> Result<(), String> {
    let unreadable = |error: &dyn ToString| error.to_string();
    match name {
        Name::Target(id) => {
            let target = match clear.split_first() {
                Some((&PURSUE, task)) => {
                    let task =
                        migration::decode::<v1::Task>(task).map_err(|error| unreadable(&error))?;
                    let task = Task::try_from(task).map_err(|error| unreadable(&error))?;
                    StoredTarget::Pursue(Box::new(task))
                }
                Some((&REMOVE, millis)) => {
                    let millis = millis.try_into().map_err(|_| "a target is truncated")?;
                    StoredTarget::Remove {
                        grace: Duration::from_millis(u64::from_be_bytes(millis)),
                    }
                }
                Some((&RETIRE, rest)) => {
                    let (millis, until) =
                        rest.split_first_chunk().ok_or("a target is truncated")?;
                    let until = until.try_into().map_err(|_| "a target is truncated")?;
                    StoredTarget::Retire {
                        grace: Duration::from_millis(u64::from_be_bytes(*millis)),
                        until: Timestamp(i64::from_be_bytes(until)),
                    }
                }
                _ => return Err("an unknown target".to_owned()),
            };
            stored.targets.insert(id, target);
        }
        Name::Status(id) => {
            let status =
                migration::decode::<v1::TaskStatus>(clear).map_err(|error| unreadable(&error))?;
            let status = TaskStatus::try_from(status).map_err(|error| unreadable(&error))?;
            stored.statuses.insert(id, status);
        }
        Name::Applied => {
            let (epoch, index) = clear.split_first_chunk().ok_or("a number is truncated")?;
            let index = index.try_into().map_err(|_| "a number is truncated")?;
            let epoch = u64::from_be_bytes(*epoch);
            let index = u64::from_be_bytes(index);
            stored.applied = AppliedIndex { epoch, index };
        }
        Name::Syncs => {
            let syncs = clear.try_into().map_err(|_| "a number is truncated")?;
            stored.syncs = u64::from_be_bytes(syncs);
        }
        Name::Managers => {
            let text = std::str::from_utf8(clear).map_err(|error| unreadable(&error))?;
            stored.managers = text.lines().map(str::to_owned).collect();
        }
    }
    Ok(())
}

fn failed(dir: &Path, error: TreeError) -> StoreError {
    match error {
        TreeError::Sled(error) => damaged(dir, error),
        TreeError::Io { action, path, source } => StoreError::Io { action, path, source },
    }
}

fn damaged(dir: &Path, why: impl ToString) -> StoreError {
    StoreError::Damaged { dir: dir.to_owned(), why: why.to_string() }
}

fn io<'a>(
    action: &'static str,
    path: &'a Path,
) -> impl FnOnce(std::io::Error) -> StoreError + use<'a> {
    move |source| StoreError::Io { action, path: path.to_owned(), source }
}
