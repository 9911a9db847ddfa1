//! Keeps all containers away from the files of a volume while they are rearranged.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::list;
use super::storage::Storage;
use crate::Runtime;
use swarm_storage::volumes::{Error, Idle, Volume};

/// How long a `cp` or the removal of a container may take before the volume counts as in use.
const TURN_TIMEOUT: Duration = Duration::from_secs(5);

impl Runtime {
    /// Fails with [`Error::VolumeInUse`] if a container mounts the volume or writes to it by a host path, and
    /// runs, starts, or is being copied to or from.
    pub(crate) async fn hold_idle(&self, volume: &Volume) -> Result<Idle, Error> {
        let in_use =
            |id: &str| Error::VolumeInUse { name: volume.name.clone(), container: id.to_owned() };
        let mut seen = BTreeSet::new();
        let mut users = self.containers_on(volume, &mut seen).await?;
        let deadline = Instant::now() + TURN_TIMEOUT;
        let mut turns = Vec::new();
        // A start takes its locks in the same order: the container, the volumes, the claims.
        for id in &users {
            turns.push(timeout_at(deadline, self.lives.lock(id)).await.map_err(|_| in_use(id))?);
        }
        let held = self.storage().hold_volumes([volume.name.clone()].into()).await?;
        let claims = self.claims().await?;
        for id in self.containers_on(volume, &mut seen).await? {
            turns.push(self.lives.try_lock(&id).ok_or_else(|| in_use(&id))?);
            users.insert(id);
        }
        for id in &users {
            if self.may_write(id).await {
                return Err(in_use(id));
            }
        }
        // The claims hold back a new container that binds the files by their host path, and so takes no volume's lock.
        Ok(Idle { held, guards: Box::new((turns, claims)) })
    }

    /// The ids of the containers, running or not, that reach the volume's files. Skips those that it has `seen`.
    async fn containers_on(
        &self,
        volume: &Volume,
        seen: &mut BTreeSet<String>,
    ) -> Result<BTreeSet<String>, Error> {
        let files = volume.mountpoint.clone();
        let find = move |_: &Path| Ok(Storage::of_folder(files));
        let own = self.on_disk("identify storage", find).await?;
        let own = own.ok_or_else(|| Error::VolumeMissing { name: volume.name.clone() })?;
        let mut found = BTreeSet::new();
        for record in self.container_records().await? {
            if !seen.insert(record.id.clone()) {
                continue;
            }
            let extension = list::extension(&record);
            let is_mounted = extension.volumes.iter().any(|mounted| mounted.name == volume.name);
            let written = self.find_storage(extension.writable).await?;
            if is_mounted || written.iter().any(|storage| storage.overlaps(&own)) {
                found.insert(record.id.clone());
            }
        }
        Ok(found)
    }
}
