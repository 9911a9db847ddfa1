//! Keeps the earlier states of pooled volumes. See `docs/decisions/0021-btrfs.md`.
//!
//! History belongs to the id of a cluster's volume, not to a copy. So it outlives restores, moves and the
//! volume itself, and expires without the managers. The agent decides when a snapshot is taken or sent.
//!
//! - [`folder`] and [`records`]: the files of one volume's history.
//! - [`adding`]: the ways into the history, and back out into a copy.
//! - [`retention`] and [`thinning`] decide which snapshots go, by age and for space. [`inventory`] measures
//!   them, and [`upkeep`] deletes them. [`reprieve`] lets a rehearsal go first.
//! - [`shortfalls`]: what the managers learn about incomplete histories.

mod adding;
mod folder;
mod inventory;
mod records;
mod reprieve;
mod retention;
mod shortfalls;
#[cfg(test)]
mod tests;
mod thinning;
mod upkeep;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_types::history::HistorySnapshot;
use swarm_types::{OperationId, Timestamp, VolumeId};

use super::Held;
use crate::volumes::{Error, Volumes};
pub use adding::LastSnapshot;
use folder::Folder;
pub(super) use inventory::Family;
pub use records::{HistorySettings, KeptSnapshot};
pub(crate) use shortfalls::Shortfalls;

const READ: &str = "read the history of a volume";
const CHANGE: &str = "change the history of a volume";

impl Volumes {
    /// The snapshots of all volumes, oldest first.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] if a folder cannot be read.
    pub fn history(&self) -> BoxFuture<'_, Result<Vec<HistorySnapshot>, Error>> {
        Box::pin(self.on_disk(READ, |dir| {
            let mut all = Vec::new();
            for folder in Folder::all(dir)? {
                all.extend(folder.usable()?.into_iter().map(|it| it.about));
            }
            all.sort_by_key(|it| it.taken_at);
            Ok(all)
        }))
    }

    /// The snapshots of one volume, oldest first.
    ///
    /// # Errors
    ///
    /// As [`Self::history`].
    pub fn history_of(&self, volume: VolumeId) -> BoxFuture<'_, Result<Vec<KeptSnapshot>, Error>> {
        Box::pin(self.on_disk(READ, move |dir| Folder::of(dir, volume).usable()))
    }

    /// The snapshot with this id of a volume that has or had this name. The caller checks its stack.
    ///
    /// # Errors
    ///
    /// As [`Self::history`].
    pub fn find_in_history(
        &self,
        name: &str,
        id: OperationId,
    ) -> BoxFuture<'_, Result<Option<KeptSnapshot>, Error>> {
        let name = name.to_owned();
        Box::pin(self.on_disk(READ, move |dir| {
            let mut found = Vec::new();
            for folder in Folder::all(dir)? {
                found.extend(folder.find(id)?);
            }
            found.retain(|it| it.about.name == name && it.path.is_dir());
            // A client that reuses an id for a later volume of this name must not hide the first state.
            Ok(found.into_iter().min_by_key(|it| it.about.taken_at))
        }))
    }

    /// The ids of the offered snapshots that this node lacks and would keep.
    ///
    /// # Errors
    ///
    /// As [`Self::history`].
    pub fn wanted_history(
        &self,
        volume: VolumeId,
        offered: Vec<HistorySnapshot>,
    ) -> BoxFuture<'_, Result<BTreeSet<OperationId>, Error>> {
        let work = move |dir: &Path| Folder::of(dir, volume).wanted(offered, Timestamp::now());
        Box::pin(self.on_disk(READ, work))
    }

    /// The last settings of each volume that has history here.
    ///
    /// # Errors
    ///
    /// As [`Self::history`].
    pub fn history_settings(&self) -> BoxFuture<'_, Result<Vec<HistorySettings>, Error>> {
        Box::pin(self.on_disk(READ, |dir| {
            Folder::all(dir)?.iter().filter_map(|it| it.settings().transpose()).collect()
        }))
    }

    /// Stores the settings of a volume, unless they are unchanged.
    ///
    /// # Errors
    ///
    /// The disk's errors.
    pub fn save_history_settings(
        &self,
        settings: HistorySettings,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.change_history(settings.volume, move |it| it.save_settings(&settings)))
    }

    /// Takes back a snapshot that the caller has just added.
    ///
    /// # Errors
    ///
    /// The disk's errors.
    pub fn discard_history(
        &self,
        volume: VolumeId,
        id: OperationId,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.change_history(volume, move |folder| folder.remove(id)))
    }

    /// Permanently deletes one snapshot, or all, of the volumes that have had this name. Returns their
    /// number. This works on a full pool and a full disk. A pool file that is now much too large
    /// then shrinks, even if chunks must move.
    ///
    /// # Errors
    ///
    /// The disk's errors, and [`Error::BadVolume`] if a snapshot is being sent. Its receiver needs a purge too.
    pub fn purge_history<'a>(
        &'a self,
        name: &'a str,
        id: Option<OperationId>,
    ) -> BoxFuture<'a, Result<u64, Error>> {
        Box::pin(async move {
            self.host.make_room().await;
            let mut count = 0;
            for folder in self.on_disk(READ, Folder::all).await? {
                let name = name.to_owned();
                count += self.change_history(folder.volume, move |it| it.purge(&name, id)).await?;
            }
            let pool = Arc::clone(&self.state.pool);
            self.on_disk("shrink the pool", move |_| {
                pool.request_shrink();
                Ok(count)
            })
            .await
        })
    }

    /// A caller that also locks a copy must lock the history first.
    async fn hold_history(&self, volume: VolumeId) -> Result<Held, Error> {
        self.hold_volumes([format!("{}/{volume}", folder::HISTORY)].into()).await
    }

    async fn change_history<T: Send + 'static>(
        &self,
        volume: VolumeId,
        work: impl FnOnce(&Folder) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let held = self.hold_history(volume).await?;
        self.on_disk(CHANGE, move |dir| {
            let _held = held;
            work(&Folder::of(dir, volume))
        })
        .await
    }
}
