//! Keeps the logs of removed tasks for a week, within a size.
//!
//! The log of a task has a record in its directory, which names its stack and service. The log stays in
//! place when its container is removed, so readers are not interrupted. [`catalog`] holds all records in
//! memory, [`eviction`] decides what goes, and [`trim`] deletes the older part of one log.
//!
//! If a log went with its task, a rollback would delete the log that explains it. Keeping more tasks
//! instead would grow the replicated state, and their logs would still go with the service.

mod catalog;
mod eviction;
mod trim;

use std::time::Duration;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use swarm_disk::Space;
use swarm_types::Timestamp;

pub(crate) use self::catalog::Catalog;
use crate::free_space::INODE_RESERVE;
use crate::{Error, Runtime, blocking};

/// How long the log of a removed task stays after its last line.
pub const LOG_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);
/// Bytes of logs that one sweep deletes when inodes are low.
const BYTES_FOR_INODES: u64 = 16 << 20;

/// The task that writes a log.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LogOrigin {
    /// Its service.
    pub owner: LogOwner,
    /// Id of the service. A later service may have the same name.
    pub service_id: String,
    /// Version of the service's spec.
    pub spec_version: u64,
    /// 0 for a task of a global service.
    pub slot: u64,
}

/// A service on this node, by name.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LogOwner {
    /// Id of the node. A host gets a new id in each cluster that it joins.
    pub node: String,
    /// Empty for a service without a stack.
    pub stack: String,
    /// The source of that stack if it is a fork; otherwise empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub fork_source: String,
    /// Name of the service.
    pub service: String,
}

/// The log of a task, whose container may be removed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredLog {
    /// Id of the container.
    pub id: String,
    /// Its task.
    pub origin: LogOrigin,
    /// When the container was created.
    pub created_at: Timestamp,
    /// Time of the last line; `None` while the container exists.
    pub ended_at: Option<Timestamp>,
    /// Time of the last line that rotation or eviction has deleted.
    pub cut_at: Option<Timestamp>,
}

/// A span in which whole logs of a service were evicted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LogGap {
    /// The service.
    pub owner: LogOwner,
    /// Start, in nanoseconds since the epoch.
    pub from_ns: i64,
    /// End, in nanoseconds since the epoch.
    pub to_ns: i64,
}

type Listing = (Vec<StoredLog>, Vec<LogGap>);

impl Runtime {
    /// The logs and the gaps of the services that `is_wanted` accepts.
    ///
    /// # Errors
    ///
    /// If the thread that reads the files fails.
    pub fn stored_logs(
        &self,
        is_wanted: impl Fn(&LogOwner) -> bool + Send + 'static,
    ) -> BoxFuture<'_, Result<Listing, Error>> {
        Box::pin(self.with_catalog("list logs", move |it| Ok(it.list(&is_wanted))))
    }

    /// The service that is stored with a log; `None` for a log that is removed with its container.
    #[must_use]
    pub fn log_owner(&self, id: &str) -> Option<LogOwner> {
        self.logs.owner(id)
    }

    /// Records that these containers have failed, so that the first crash of a series is evicted last.
    ///
    /// # Errors
    ///
    /// If a record cannot be written. The mark then lasts until the daemon stops.
    pub fn mark_crashes(&self, ids: Vec<String>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.with_catalog("mark the log of a crash", move |it| it.mark_crashes(ids)))
    }

    /// Deletes logs of removed containers that are too old, or exceed the limit or the disk. If the id of
    /// the `node` is known, the logs of its former clusters go too. The id is empty outside of a cluster.
    ///
    /// # Errors
    ///
    /// The first failure, after trying the rest.
    pub fn sweep_logs(&self, node: Option<String>) -> BoxFuture<'_, Result<(), Error>> {
        let options = self.options.clone();
        Box::pin(self.with_catalog("delete old logs", move |catalog| {
            let space = Space::of(&options.log_dir).ok().flatten();
            let shortage = space.map_or(0, |space| shortage(space, options.disk_reserve));
            let expired = catalog.expire(node.as_deref(), Timestamp::now().before(LOG_RETENTION));
            expired.and(catalog.evict(options.log_retention_bytes, shortage))
        }))
    }

    /// Reads the records of all logs.
    pub(crate) async fn load_logs(&self) -> Result<(), Error> {
        let containers = self.container_records().await?.into_iter().map(|it| it.id).collect();
        self.with_catalog("read the records of logs", move |it| it.load(&containers)).await
    }

    /// Retains the log of a removed container, or deletes it if it has no [`LogOrigin`].
    pub(crate) async fn release_log(&self, id: &str) -> Result<(), Error> {
        let id = id.to_owned();
        self.with_catalog("remove the log of a container", move |it| it.release(&id)).await
    }

    async fn with_catalog<T: Send + 'static>(
        &self,
        doing: &'static str,
        work: impl FnOnce(&Catalog) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let catalog = self.logs.clone();
        blocking::run(doing, move |_| work(&catalog).map_err(Error::io(doing))).await
    }
}

/// Bytes of old logs to delete. They are deleted before pulls and active logs reach the disk reserve.
fn shortage(space: Space, reserve: u64) -> u64 {
    let lacks_inodes = reserve > 0 && space.inodes.is_some_and(|it| it < INODE_RESERVE * 3 / 2);
    let bytes = reserve.saturating_add(reserve / 2).saturating_sub(space.free);
    bytes.max(if lacks_inodes { BYTES_FOR_INODES } else { 0 })
}

#[cfg(test)]
mod tests;
