//! The containers that mount some volumes, and a consistent copy of these volumes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use swarm_runtime::{Error, Runtime, StagingDir, Status};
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
    /// The folder of each volume, in the given order.
    pub(super) folders: Vec<PathBuf>,
    /// How long the containers were frozen.
    pub(super) pause: Duration,
    pub(super) taken_at: Instant,
}

impl LocalSnapshot {
    /// Copies volumes, each given by its name and folder, into a staging folder.
    pub(super) async fn take(
        runtime: &Runtime,
        volumes: &[(String, PathBuf)],
        staging: &StagingDir,
        max_pause: Duration,
    ) -> Result<Self, CopyFailure> {
        let names: Vec<String> = volumes.iter().map(|it| it.0.clone()).collect();
        let mut attempts = 0;
        loop {
            let mut pairs = Vec::new();
            for (index, (_, source)) in volumes.iter().enumerate() {
                let copy = staging.empty_folder(&format!(".snapshot-{index}")).await?;
                pairs.push((source.clone(), copy));
            }
            let mounters = Mounters::of(runtime, names.clone()).await?;
            let writers = mounters.writers();
            let progress = Progress::default();
            let pause = swarm_transfer::snapshot(&pairs, &writers, max_pause, &progress, &mounters);
            let pause = pause.await;
            let taken_at = Instant::now();
            if !mounters.needs_retry(&mut attempts).await? {
                let folders = pairs.into_iter().map(|(_, copy)| copy).collect();
                return Ok(Self {
                    folders,
                    pause: pause.map_err(CopyFailure::of_snapshot)?,
                    taken_at,
                });
            }
        }
    }
}
