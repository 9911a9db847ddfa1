//! The volumes of this node in its cluster.
//!
//! This module reports them to the managers, and asks the managers before one is deleted. [`task`]
//! checks the volumes of a task before it starts. [`jobs`] moves, saves and restores them, and
//! [`archive`] exports and imports them. Both read a [`local_snapshot`], and announce its long [`pauses`].

mod archive;
mod automatic;
mod claims;
mod failure;
mod folders;
mod images;
mod jobs;
mod local_snapshot;
mod mounters;
mod pauses;
mod task;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use swarm_proto::{field, v1};
use swarm_runtime::Runtime;
use swarm_types::TaskId;
use swarm_types::host_access::Exposure;
use swarm_types::object::pool::PoolReport;
use swarm_types::object::volume::{MAX_REPORTED, ReportedVolume};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use tracing::warn;

use crate::backoff::Backoff;
use crate::session_client::SessionClient;
use crate::store::LocalTasks;
pub use archive::{Imported, export_volume, import_volume, sweep_archives};
pub use failure::CopyFailure;
pub(crate) use jobs::Jobs;

/// Interval between two scans for changes that other programs have made.
const SCAN_INTERVAL: Duration = Duration::from_secs(5);
/// Interval in which the revision of a copy grows while a task runs on it. A snapshot of the disk
/// that is older than this is detected.
const REVISION_INTERVAL: Duration = Duration::from_secs(30);
/// How long a manager may take to commit a call about volumes.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The volumes of this node in its cluster. Clones share them.
#[derive(Clone, Debug)]
pub struct NodeVolumes {
    runtime: Runtime,
    session: watch::Receiver<Option<SessionClient>>,
    /// Session id and content of the last committed report. The lock keeps the reports in order.
    last_report: Arc<Mutex<Option<Report>>>,
    pub(crate) tasks: LocalTasks,
    started: task::Started,
    jobs: Arc<Jobs>,
    pauses: Arc<pauses::Pauses>,
}

type Report = (Vec<u8>, Inventory);

/// What this node stores.
#[derive(PartialEq, Debug, Default)]
struct Inventory {
    volumes: Vec<ReportedVolume>,
    pool: Option<PoolReport>,
}

impl NodeVolumes {
    pub(crate) fn new(
        runtime: Runtime,
        session: watch::Receiver<Option<SessionClient>>,
        tasks: LocalTasks,
        jobs: Jobs,
    ) -> Self {
        let (last_report, started, pauses) = Default::default();
        Self { runtime, session, last_report, tasks, started, jobs: Arc::new(jobs), pauses }
    }

    /// Reports the volumes if they have changed. Returns when the managers have committed the report.
    ///
    /// # Errors
    ///
    /// `UNAVAILABLE` without a session, `INTERNAL` if the volumes cannot be listed, and the errors of
    /// the manager.
    pub async fn report(&self) -> Result<(), Status> {
        let mut last_report = self.last_report.lock().await;
        let volumes = self.list().await?;
        let report = (self.session()?.id, volumes);
        if last_report.as_ref() != Some(&report) {
            // After a timeout, the managers may have either report.
            *last_report = None;
            self.send(&report.1).await?;
            *last_report = Some(report);
        }
        Ok(())
    }

    /// Asks the managers which volumes of this node are current copies of `single` volumes.
    ///
    /// # Errors
    ///
    /// As [`Self::report`].
    pub async fn current_copies(&self) -> Result<Vec<String>, Status> {
        let mut last_report = self.last_report.lock().await;
        let volumes = self.list().await?;
        *last_report = None;
        self.send(&volumes).await
    }

    async fn list(&self) -> Result<Inventory, Status> {
        // The pool comes first. If it returns in between, its volumes must not count as deleted.
        let pool = self.runtime.storage().pool_report();
        let listed = self.runtime.storage().reported_volumes().await;
        let mut volumes = limited(listed.map_err(|error| Status::internal(error.to_string()))?);
        let written =
            self.jobs.standalone.as_ref().map(|it| it.written_volumes()).unwrap_or_default();
        for volume in &mut volumes {
            volume.has_container_writer = volume.mark.is_some() && written.contains(&volume.name);
            volume.announced_pause = self.pauses.announced(&volume.name);
        }
        Ok(Inventory { volumes, pool })
    }

    /// Returns the names of the current copies.
    async fn send(&self, inventory: &Inventory) -> Result<Vec<String>, Status> {
        let SessionClient { mut client, id: session_id, epoch } = self.session()?;
        let encoded = |it| field::put_message(&v1::ReportedVolume::from(it));
        let volumes = inventory.volumes.iter().map(encoded).collect();
        let pool = inventory.pool.as_ref().map(Into::into);
        let request = v1::ReportVolumesRequest { session_id, epoch, volumes, pool };
        Ok(answer(client.report_volumes(request)).await?.into_inner().current)
    }

    /// Reports every change while a session is open.
    pub(crate) async fn keep_reported(&self) -> Infallible {
        let mut changes = self.runtime.storage().volume_changes();
        let mut pauses = self.pauses.own.subscribe();
        let mut backoff = Backoff::default();
        let mut last_error = String::new();
        let mut advanced_at = Instant::now();
        let mut adopted = BTreeSet::new();
        let mut surveyed = BTreeSet::new();
        loop {
            if advanced_at.elapsed() >= REVISION_INTERVAL {
                self.advance_running().await;
                advanced_at = Instant::now();
            }
            self.note_initialized().await;
            self.adopt_running(&mut adopted).await;
            self.keep_folders(&mut surveyed).await;
            changes.mark_unchanged();
            pauses.mark_unchanged();
            match self.report().await {
                Ok(()) => {
                    backoff.reset();
                    // `self` has both senders, so this returns only after a wait.
                    tokio::select! {
                        _ = timeout(SCAN_INTERVAL, changes.changed()) => {}
                        _ = pauses.changed() => {}
                    }
                }
                Err(status) => {
                    if status.message() != last_error {
                        status.message().clone_into(&mut last_error);
                        warn!(error = last_error, "cannot report the volumes; retrying");
                    }
                    sleep(backoff.next()).await;
                }
            }
        }
    }

    /// Reports that the cluster loses all volumes of this node, which leaves it.
    pub(crate) async fn withdraw(&self) {
        self.runtime.storage().sweep_staging_dirs(Box::new(|_| true)).await;
        self.end_histories().await;
        let mut last_report = self.last_report.lock().await;
        let had_volumes = last_report.take().is_none_or(|(_, last)| last != Inventory::default());
        if had_volumes && let Err(status) = self.send(&Inventory::default()).await {
            warn!(error = status.message(), "the managers do not know that the volumes leave");
        }
    }

    /// Asks the managers whether this node may delete a volume. If it is the current copy, they
    /// forget the volume. `is_prune` means that the user has not named it, and `is_confirmed` that the user
    /// gives it up even if it is the last copy of its data.
    ///
    /// # Errors
    ///
    /// `UNAVAILABLE` and the like if no manager answers.
    pub async fn release(
        &self,
        volume: &ReportedVolume,
        is_prune: bool,
        is_confirmed: bool,
    ) -> Result<v1::ReleaseVolumeResponse, Status> {
        let SessionClient { mut client, id: session_id, epoch } = self.session()?;
        let volume = Some(volume.into());
        let prune = is_prune;
        let request = v1::ReleaseVolumeRequest { session_id, epoch, volume, prune, is_confirmed };
        Ok(answer(client.release_volume(request)).await?.into_inner())
    }

    /// Asks the managers why a disruption budget cannot spare these tasks now; `None` if all can.
    ///
    /// # Errors
    ///
    /// `UNAVAILABLE` and the like if no manager answers.
    pub async fn budget_refusal(&self, tasks: &[TaskId]) -> Result<Option<String>, Status> {
        let SessionClient { mut client, id: session_id, epoch } = self.session()?;
        let tasks = tasks.iter().copied().map(field::put_id).collect();
        let request = v1::CheckDisruptionRequest { session_id, epoch, tasks };
        Ok(answer(client.check_disruption(request)).await?.into_inner().refusal)
    }

    /// Asks the managers why a container must not share these volumes and tasks; `None` if it may.
    ///
    /// # Errors
    ///
    /// `UNAVAILABLE` and the like if no manager answers.
    pub async fn exposure_refusal(&self, exposure: Exposure) -> Result<Option<String>, Status> {
        let SessionClient { mut client, id: session_id, epoch } = self.session()?;
        let Exposure { settings, volumes, tasks } = exposure;
        let tasks = tasks.into_iter().map(field::put_id).collect();
        let request = v1::CheckHostAccessRequest { session_id, epoch, settings, volumes, tasks };
        Ok(answer(client.check_host_access(request)).await?.into_inner().refusal)
    }

    fn session(&self) -> Result<SessionClient, Status> {
        self.session.borrow().clone().ok_or_else(|| Status::unavailable("no manager answers"))
    }
}

async fn answer<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let late = |_| Err(Status::unavailable("no manager answers in time"));
    timeout(CALL_TIMEOUT, call).await.unwrap_or_else(late)
}

/// The volumes that fit into a report. Copies of the cluster's volumes have priority.
fn limited(mut volumes: Vec<ReportedVolume>) -> Vec<ReportedVolume> {
    if volumes.len() > MAX_REPORTED {
        volumes.sort_by_key(|volume| volume.mark.is_none());
        volumes.truncate(MAX_REPORTED);
        volumes.sort_by(|left, right| left.name.cmp(&right.name));
    }
    volumes
}

#[cfg(test)]
mod tests {
    use swarm_types::object::volume::CopyMark;
    use swarm_types::{CopyId, VolumeId};

    use super::*;

    #[test]
    fn full_report_keeps_marked_copies_and_stays_sorted() {
        let named = |name: String| ReportedVolume { name, ..ReportedVolume::default() };
        let mut volumes: Vec<_> = (0..MAX_REPORTED).map(|n| named(format!("a{n:05}"))).collect();
        let mark = CopyMark { volume: VolumeId::MIN, generation: 1, id: CopyId::MIN, revision: 0 };
        volumes.push(ReportedVolume { mark: Some(mark), ..named("pg".to_owned()) });

        let volumes = limited(volumes);

        assert_eq!(volumes.len(), MAX_REPORTED);
        assert_eq!(volumes.last().unwrap().name, "pg");
        assert!(volumes.is_sorted_by_key(|it| &it.name));
    }
}
