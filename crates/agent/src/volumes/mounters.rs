//! The containers that mount some volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use swarm_runtime::{Error, Runtime, Status};
use swarm_storage::transfer::Writers;
use swarm_types::fault::JobFault;

use super::CopyFailure;

/// The containers that mount some volumes, at one moment.
pub(super) struct Mounters {
    runtime: Runtime,
    /// The number of starts on each volume.
    starts: BTreeMap<String, u64>,
    /// The status of each container, by id.
    pub(super) containers: BTreeMap<String, Status>,
    /// Which of the volumes each container mounts.
    mounts: BTreeMap<String, BTreeSet<String>>,
}

impl Mounters {
    /// An absolute path among the `volumes` stands for that host folder. Of a folder, only the writers count.
    pub(super) async fn of(runtime: &Runtime, volumes: Vec<String>) -> Result<Self, CopyFailure> {
        let starts = volumes.iter().map(|it| (it.clone(), runtime.volume_starts(it))).collect();
        let mut users = runtime.volume_users().await?;
        let mut containers = BTreeMap::new();
        let mut mounts = BTreeMap::<String, BTreeSet<String>>::new();
        for name in &volumes {
            let folder = if name.starts_with('/') {
                Some(PathBuf::from(name))
            } else {
                runtime.storage().volume(name).await?.and_then(|it| it.folder)
            };
            let mut ids = users.remove(name).unwrap_or_default();
            if let Some(folder) = folder {
                ids.extend(runtime.folder_writers(&folder).await?);
                // Volumes with `o: bind` lead to the same files.
                for other in runtime.storage().volumes().await? {
                    if other
                        .options
                        .get("device")
                        .is_some_and(|it| Path::new(it).starts_with(&folder))
                    {
                        ids.extend(users.get(&other.name).into_iter().flatten().cloned());
                    }
                }
            }
            for id in ids {
                mounts.entry(id).or_default().insert(name.clone());
            }
        }
        for id in mounts.keys() {
            match runtime.status(id).await {
                Err(Error::NotFound { .. }) => {}
                status => drop(containers.insert(id.clone(), status?)),
            }
        }
        Ok(Self { runtime: runtime.clone(), starts, containers, mounts })
    }

    /// The containers that have a process, each with its id.
    pub(super) fn running(&self) -> impl Iterator<Item = (&String, u32)> {
        self.containers.iter().filter_map(|(id, status)| match status {
            Status::Running { pid } | Status::Paused { pid } => Some((id, *pid)),
            _ => None,
        })
    }

    pub(super) fn volumes_of(&self, container: &str) -> BTreeSet<String> {
        self.mounts.get(container).cloned().unwrap_or_default()
    }

    pub(super) fn writers(&self) -> Writers {
        Writers(self.running().map(|(_, pid)| pid).collect())
    }

    /// Fails if a container has started since this value was read, because it may have written.
    pub(super) async fn check_no_start(&self) -> Result<(), CopyFailure> {
        self.check_no_start_on(self.starts.keys().cloned().collect()).await
    }

    /// The same for some of the volumes. A process runs shortly before the runtime counts its start, so the
    /// processes are compared too.
    pub(super) async fn check_no_start_on(&self, volumes: Vec<String>) -> Result<(), CopyFailure> {
        let now = Self::of(&self.runtime, volumes.clone()).await?;
        let is_new = now.running().any(|process| self.running().all(|known| known != process));
        if is_new || volumes.iter().any(|it| self.has_counted_start(it)) {
            return Err(JobFault::WriterStarted.into());
        }
        Ok(())
    }

    /// True if the runtime has counted a start on the volume since. This makes no call to containerd.
    pub(super) fn has_counted_start(&self, volume: &str) -> bool {
        self.starts.get(volume) != Some(&self.runtime.volume_starts(volume))
    }
}
