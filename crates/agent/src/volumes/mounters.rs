//! The containers that mount some volumes, and a consistent copy of these volumes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use swarm_runtime::{Error, Runtime, StagingDir, Status, Volume, VolumeSnapshot};
use swarm_transfer::{FreezeGate, Progress, Turn, Writers};
use swarm_types::fault::JobFault;

use super::CopyFailure;

/// Maximum number of attempts at a copy while containers keep starting on its volumes.
const MAX_ATTEMPTS: u32 = 3;

/// The containers that mount some volumes, at one moment.
pub(super) struct Mounters {
    runtime: Runtime,
    volumes: Vec<String>,
    starts: u64,
    /// The status of each container, by id.
    pub(super) containers: BTreeMap<String, Status>,
}

impl Mounters {
    pub(super) async fn of(runtime: &Runtime, volumes: Vec<String>) -> Result<Self, CopyFailure> {
        let starts = starts(runtime, &volumes);
        let mut users = runtime.volume_users().await?;
        let mut containers = BTreeMap::new();
        let ids: Vec<String> =
            volumes.iter().filter_map(|name| users.remove(name)).flatten().collect();
        for id in ids {
            match runtime.status(&id).await {
                Err(Error::NotFound { .. }) => {}
                status => drop(containers.insert(id, status?)),
            }
        }
        Ok(Self { runtime: runtime.clone(), volumes, starts, containers })
    }

    /// The containers that have a process, each with its id.
    pub(super) fn running(&self) -> impl Iterator<Item = (&String, u32)> {
        self.containers.iter().filter_map(|(id, status)| match status {
            Status::Running { pid } | Status::Paused { pid } => Some((id, *pid)),
            _ => None,
        })
    }

    pub(super) fn writers(&self) -> Writers {
        Writers(self.running().map(|(_, pid)| pid).collect())
    }

    /// Fails if a container has started since this value was read, because it may have written.
    pub(super) async fn check_no_start(&self) -> Result<(), CopyFailure> {
        if self.has_new_start().await? { Err(JobFault::WriterStarted.into()) } else { Ok(()) }
    }

    /// True if a copy must be made again, because a container has started that was not frozen. Fails
    /// after too many `attempts`.
    pub(super) async fn needs_retry(&self, attempts: &mut u32) -> Result<bool, CopyFailure> {
        *attempts += 1;
        let has_new_start = self.has_new_start().await?;
        if has_new_start && *attempts >= MAX_ATTEMPTS {
            return Err(JobFault::WriterStarted.into());
        }
        Ok(has_new_start)
    }

    /// A process runs shortly before the runtime counts its start, so the processes are compared too.
    async fn has_new_start(&self) -> Result<bool, CopyFailure> {
        let now = Self::of(&self.runtime, self.volumes.clone()).await?;
        let is_new = now.running().any(|process| self.running().all(|known| known != process));
        Ok(is_new || starts(&self.runtime, &self.volumes) != self.starts)
    }
}

impl FreezeGate for Mounters {
    fn turn(&self, limit: Duration) -> BoxFuture<'_, Turn> {
        let ids = self.running().map(|(id, _)| id.clone()).collect();
        Box::pin(async move { Arc::new(self.runtime.freeze_turn(ids, limit).await) as Turn })
    }
}

fn starts(runtime: &Runtime, volumes: &[String]) -> u64 {
    volumes.iter().map(|name| runtime.volume_starts(name)).sum()
}

/// A copy of volumes as of one moment.
pub(super) struct LocalSnapshot {
    /// The copies of plain directories, by the name of the volume.
    copies: BTreeMap<String, PathBuf>,
    /// The snapshots of pooled volumes, by the name of the volume.
    pub(super) snapshots: BTreeMap<String, VolumeSnapshot>,
    /// How long the containers were frozen.
    pub(super) pause: Duration,
    /// It has every write that was acknowledged before this moment.
    pub(super) taken_at: Instant,
}

impl LocalSnapshot {
    /// Saves the volumes in a staging folder. Their containers are frozen for at most `max_pause`, unless
    /// one btrfs snapshot does it all.
    pub(super) async fn take(
        runtime: &Runtime,
        volumes: &[Volume],
        staging: &StagingDir,
        max_pause: Duration,
    ) -> Result<Self, CopyFailure> {
        if let [] | [Volume { is_pooled: true, .. }] = volumes {
            return Self::of_pooled(volumes, staging).await;
        }
        let names: Vec<String> = volumes.iter().map(|it| it.name.clone()).collect();
        let mut attempts = 0;
        loop {
            let mounters = Mounters::of(runtime, names.clone()).await?;
            let taken = Self::in_freeze(&mounters, &mounters, volumes, staging, max_pause).await;
            if !mounters.needs_retry(&mut attempts).await? {
                return taken;
            }
        }
    }

    /// The folder with the saved files of a volume.
    pub(super) fn folder(&self, volume: &str) -> Option<&Path> {
        let snapshot = self.snapshots.get(volume).map(|it| &it.path);
        snapshot.or(self.copies.get(volume)).map(PathBuf::as_path)
    }

    async fn of_pooled(volumes: &[Volume], staging: &StagingDir) -> Result<Self, CopyFailure> {
        let taken_at = Instant::now();
        let mut snapshots = BTreeMap::new();
        for volume in volumes.iter().filter(|it| it.is_pooled) {
            snapshots.insert(volume.name.clone(), staging.take_snapshot(volume).await?);
        }
        Ok(Self { copies: BTreeMap::new(), snapshots, pause: Duration::ZERO, taken_at })
    }

    /// One attempt. It is invalid if a container has started meanwhile.
    pub(super) async fn in_freeze(
        mounters: &Mounters,
        gate: &dyn FreezeGate,
        volumes: &[Volume],
        staging: &StagingDir,
        max_pause: Duration,
    ) -> Result<Self, CopyFailure> {
        let mut copies = BTreeMap::new();
        let mut pairs = Vec::new();
        for (index, volume) in volumes.iter().filter(|it| !it.is_pooled).enumerate() {
            let copy = staging.empty_folder(&format!(".snapshot-{index}")).await?;
            copies.insert(volume.name.clone(), copy.clone());
            pairs.push((volume.mountpoint.clone(), copy));
        }
        // A snapshot first writes the volume's dirty pages. Most of that can precede the freeze.
        if let Some(volume) = volumes.iter().find(|it| it.is_pooled) {
            swarm_transfer::sync(&volume.mountpoint).await?;
        }
        let mut pooled = Err(CopyFailure::bug("the freeze took no snapshot"));
        let during = async {
            pooled = Self::of_pooled(volumes, staging).await;
            Ok(())
        };
        let writers = mounters.writers();
        let progress = Progress::default();
        let frozen =
            swarm_transfer::snapshot(&pairs, &writers, max_pause, &progress, gate, during).await;
        match frozen {
            Ok(pause) => Ok(Self { copies, pause, ..pooled? }),
            Err(error) if copies.is_empty() => Err(error.into()),
            Err(error) => Err(CopyFailure::of_snapshot(error)),
        }
    }
}
