//! The folder of a builder, which outlives its container, and the rules for removing it.
//!
//! containerd has every image that a user needs, so a cache can always be removed.

use std::collections::VecDeque;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use swarm_disk::{AtomicWrite, Durability};
use swarm_types::Timestamp;
use tracing::warn;

pub(super) const CACHES: &str = "caches";
pub(super) const CONTEXTS: &str = "contexts";
const RECORD: &str = "record.json";
/// How long a cache waits for the first deploy of its stack.
const UNDEPLOYED_TIMEOUT: Duration = Duration::from_secs(3600);
/// Number of results that a cache remembers. One command builds fewer images.
const MAX_IMAGES: usize = 1000;

/// The cache of one builder.
#[derive(Debug)]
pub(super) struct Cache {
    /// Empty for the builder of the admins.
    pub(super) stack: String,
    pub(super) dir: PathBuf,
    /// Directory with the unpacked contexts of running builds.
    pub(super) contexts: PathBuf,
    record: Mutex<Record>,
    /// Digests of its newest results.
    images: Mutex<VecDeque<String>>,
}

/// The metadata of a cache. The node can read it while the builder is stopped.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) stack: String,
    pub(super) size_bytes: u64,
    /// Nanoseconds since the epoch.
    pub(super) used_at_ns: i64,
    /// Whether the stack has had a service.
    pub(super) was_deployed: bool,
    /// The boot in which a builder has written files that may not be on the disk yet.
    unsynced_in: Option<String>,
}

impl Cache {
    /// Creates no file.
    pub(super) fn new(root: &Path, stack: &str) -> Self {
        // The name comes from a deployer, and may have any characters.
        let hash = Sha256::digest(stack).into_iter().take(16);
        let id = hash.fold(String::new(), |id, byte| format!("{id}{byte:02x}"));
        Self {
            stack: stack.to_owned(),
            dir: root.join(CACHES).join(&id),
            contexts: root.join(CONTEXTS).join(&id),
            images: Mutex::default(),
            record: Mutex::new(Record { stack: stack.to_owned(), ..Record::default() }),
        }
    }

    /// Returns `None` for a cache that must be removed. BuildKit does not sync its layers, so after a power loss
    /// it could put empty files into an image.
    pub(super) fn load(root: &Path, dir: &Path) -> Option<Self> {
        let record: Record = serde_json::from_slice(&fs::read(dir.join(RECORD)).ok()?).ok()?;
        let is_intact = record.unsynced_in.as_ref().is_none_or(|it| *it == swarm_agent::boot_id());
        let cache = Self::new(root, &record.stack);
        (is_intact && cache.dir == dir).then(|| Self { record: Mutex::new(record), ..cache })
    }

    pub(super) fn is_of_stack(&self) -> bool {
        !self.stack.is_empty()
    }

    pub(super) fn record(&self) -> Record {
        self.lock().clone()
    }

    /// Marks the cache as being written, before its builder starts.
    pub(super) fn open(&self) -> io::Result<()> {
        private_dir(&self.dir)?;
        let mut record = self.lock();
        record.unsynced_in = Some(swarm_agent::boot_id());
        record.used_at_ns = Timestamp::now().0;
        self.write(&record, Durability::Full)
    }

    /// Syncs the cache after its builder has stopped.
    pub(super) async fn close(&self) {
        let dir = self.dir.clone();
        let sync = move || io::Result::Ok(rustix::fs::syncfs(File::open(dir)?)?);
        if let Ok(Ok(())) = tokio::task::spawn_blocking(sync).await {
            self.update(|it| it.unsynced_in = None);
        }
    }

    pub(super) fn note_image(&self, digest: &str) {
        let mut images = self.images.lock().unwrap_or_else(PoisonError::into_inner);
        images.truncate(MAX_IMAGES);
        images.push_front(digest.to_owned());
    }

    /// Whether a build may pin this image. A stack pins only its own results.
    pub(super) fn may_pin(&self, digest: &str) -> bool {
        let images = self.images.lock().unwrap_or_else(PoisonError::into_inner);
        !self.is_of_stack() || images.iter().any(|it| it == digest)
    }

    pub(super) fn update(&self, edit: impl FnOnce(&mut Record)) {
        let mut record = self.lock();
        let before = record.clone();
        edit(&mut record);
        if *record != before
            && let Err(error) = self.write(&record, Durability::None)
        {
            warn!(stack = self.stack, %error, "cannot write the record of a build cache");
        }
    }

    fn write(&self, record: &Record, durability: Durability) -> io::Result<()> {
        let write = AtomicWrite { draft: &self.dir.join("record.new"), mode: 0o600, durability };
        write.replace(&self.dir.join(RECORD), &serde_json::to_vec(record)?)
    }

    fn lock(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Only root may enter it: contexts and layers have secrets and setuid programs.
pub(super) fn private_dir(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

impl Record {
    /// Whether to remove the cache of a stack that has no service. A new stack builds before it has a
    /// service.
    pub(super) fn is_orphaned(&self, now: Timestamp) -> bool {
        self.was_deployed || now.since(Timestamp(self.used_at_ns)) > UNDEPLOYED_TIMEOUT
    }
}

/// The caches that must shrink, each with the bytes that it may keep. The least recently used one goes first.
///
/// All caches together get `limit` bytes, and no more than stays free on their disk.
pub(super) fn evictions(mut all: Vec<Record>, limit: u64, free_bytes: u64) -> Vec<(String, u64)> {
    let total = all.iter().map(|it| it.size_bytes).fold(0, u64::saturating_add);
    let mut excess = total.saturating_sub(limit.min(free_bytes.midpoint(total)));
    all.sort_by_key(|it| it.used_at_ns);
    let shrink = |record: Record| {
        let freed = excess.min(record.size_bytes);
        excess -= freed;
        (freed > 0).then(|| (record.stack, record.size_bytes - freed))
    };
    all.into_iter().filter_map(shrink).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn least_recently_used_caches_shrink_to_the_limit_or_the_free_space() {
        let record = |stack: &str, used_at_ns| Record {
            stack: stack.into(),
            size_bytes: 10,
            used_at_ns,
            ..Record::default()
        };
        for (limit, free, expected) in
            [(20, 99, ""), (15, 99, "old:5"), (4, 99, "old:0 new:4"), (99, 4, "old:2")]
        {
            let found = evictions(vec![record("new", 2), record("old", 1)], limit, free);

            let found =
                Vec::from_iter(found.iter().map(|(stack, bytes)| format!("{stack}:{bytes}")));
            assert_eq!(found.join(" "), expected, "{limit} {free}");
        }
    }

    #[test]
    fn cache_that_was_open_in_another_boot_is_not_loaded() {
        let root = tempfile::tempdir().unwrap();
        let cache = Cache::new(root.path(), "shop");
        cache.open().unwrap();
        assert_eq!(Cache::load(root.path(), &cache.dir).unwrap().stack, "shop");

        cache.update(|it| it.unsynced_in = Some("another boot".into()));

        assert!(Cache::load(root.path(), &cache.dir).is_none());
    }
}
