//! Carries out this node's part of the operations on volumes.
//!
//! The managers list the jobs in the assignments. A job runs while it is listed, and starts again from
//! its beginning after a restart of the daemon. [`moves`] and [`standby`] send volumes over a [`link`] to
//! the [`receiver`], pooled ones as [`increments`]. A [`conversion`] is a move into or out of the node's pool.
//! [`backup`] and [`restore`] use restic. [`run`] selects the work, and
//! [`job`] reports progress and results. A [`barrier`] gives a backup or a [`restore_point`] one instant on
//! several nodes. [`periodic`] snapshots need no job. Rounds and moves also carry the [`history`].

mod backup;
mod barrier;
mod conversion;
mod history;
mod increments;
mod job;
mod link;
mod live_copy;
mod moves;
mod periodic;
mod receiver;
mod redis;
mod restore;
mod restore_point;
mod run;
mod standby;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_crypto::tls::Credentials;
use swarm_proto::{DecodeError, v1};
use swarm_runtime::Permits;
use swarm_storage::volumes::NewVolume;
use swarm_supervisor::supervise;
use swarm_types::fault::JobFault;
use swarm_types::history::HistoryPolicy;
use swarm_types::object::volume_job::{ObsoleteCopy, VolumeJob};
use swarm_types::object::volume_operation::{Operation, OperationKind};
use swarm_types::{OperationId, Volume};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;
use tracing::warn;

use super::mounters::Mounters;
use super::{CopyFailure, NodeVolumes};
use crate::PeerImages;
use crate::standalone::Standalone;

/// Jobs stop after this time without a session. The managers may then give the volume and its backup
/// repository to another node.
const SESSION_GRACE: Duration = Duration::from_secs(8);
/// Interval in which a failed adoption or removal of a staging folder is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of concurrent jobs that no user has asked for. Many volumes share one schedule.
const MAX_SCHEDULED: usize = 4;

/// The work that the managers want of this node.
#[derive(Clone, Debug, Default)]
struct JobList {
    jobs: Vec<VolumeJob>,
    adopted: Vec<Volume>,
    moved: Vec<Volume>,
    obsolete: Vec<ObsoleteCopy>,
    histories: Vec<HistoryPolicy>,
    /// An entry was unreadable, so any staging folder may still be needed.
    is_partial: bool,
}

impl JobList {
    fn decode(list: v1::VolumeJobs) -> Self {
        let mut is_partial = false;
        let jobs = readable(list.jobs, &mut is_partial);
        let adopted = readable(list.adopted, &mut is_partial);
        let moved = readable(list.moved, &mut is_partial);
        let obsolete = readable(list.obsolete, &mut is_partial);
        let histories = readable(list.histories, &mut is_partial);
        Self { jobs, adopted, moved, obsolete, histories, is_partial }
    }

    fn is_obsolete(&self, staging: &str) -> bool {
        !self.is_partial && self.jobs.iter().all(|job| !staging.starts_with(job.id.as_str()))
    }

    fn job(&self, id: OperationId) -> Option<&VolumeJob> {
        self.jobs.iter().find(|job| job.id == id)
    }
}

fn readable<W, T: TryFrom<W, Error = DecodeError>>(
    entries: Vec<W>,
    is_partial: &mut bool,
) -> Vec<T> {
    let mut read = Vec::new();
    for entry in entries {
        match T::try_from(entry) {
            Ok(entry) => read.push(entry),
            Err(error) => {
                warn!(%error, "cannot read a job on a volume: upgrade this node");
                *is_partial = true;
            }
        }
    }
    read
}

/// The state that the jobs of a node share.
#[derive(Debug)]
pub(crate) struct Jobs {
    /// `None` before the first assignment, and after [`SESSION_GRACE`].
    list: watch::Sender<Option<JobList>>,
    credentials: Credentials,
    pub(super) standalone: Option<Arc<dyn Standalone>>,
    peer_images: PeerImages,
    scheduled: Permits,
    /// Full copies for a standby. They wait for no backup, and incremental rounds wait for nothing.
    first_copies: Permits,
    backfills: history::Backfills,
}

impl Jobs {
    pub(crate) fn new(
        credentials: Credentials,
        standalone: Option<Arc<dyn Standalone>>,
        peer_images: PeerImages,
    ) -> Self {
        Self {
            list: watch::Sender::default(),
            credentials,
            standalone,
            peer_images,
            scheduled: Permits::new(MAX_SCHEDULED, MAX_SCHEDULED / 2),
            first_copies: Permits::new(MAX_SCHEDULED, MAX_SCHEDULED / 2),
            backfills: history::Backfills::default(),
        }
    }
}

impl NodeVolumes {
    /// The containers that mount these volumes. Fails if one is not a task, since the managers can
    /// neither stop it nor start it on another node.
    pub(super) async fn task_mounters(
        &self,
        volumes: Vec<String>,
    ) -> Result<Mounters, CopyFailure> {
        let mounters = Mounters::of(&self.runtime, volumes).await?;
        let standalone = self.jobs.standalone.as_ref();
        let is_task =
            |id: &str| id.parse().is_ok_and(|task| !standalone.is_some_and(|it| it.has(task)));
        match mounters.containers.keys().find(|id| !is_task(id)) {
            Some(id) => Err(JobFault::PlainContainer { container: id.clone() }.into()),
            None => Ok(mounters),
        }
    }

    /// Fails if a standalone container mounts the volume. Another copy could not replace it.
    ///
    /// # Errors
    ///
    /// [`CopyFailure`] names the container.
    pub fn check_only_tasks<'a>(
        &'a self,
        volume: &'a str,
    ) -> BoxFuture<'a, Result<(), CopyFailure>> {
        Box::pin(async move { self.task_mounters(vec![volume.to_owned()]).await.map(drop) })
    }

    /// Replaces the list of jobs.
    pub(crate) fn take_jobs(&self, mut list: v1::VolumeJobs) {
        self.pauses.hear(readable(std::mem::take(&mut list.pauses), &mut false));
        self.jobs.list.send_replace(Some(JobList::decode(list)));
    }

    /// Runs the listed jobs, also between two sessions. Dropping the future stops them.
    pub(crate) async fn run_jobs(&self) -> Infallible {
        tokio::select! {
            never = supervise("volume job list", || self.follow_list()) => never,
            never = supervise("renaming of volume copies", || self.rename_copies()) => never,
            never = supervise("removal of volume copies", || self.remove_obsolete_copies()) => never,
            never = supervise("staging cleanup", || self.sweep_staging()) => never,
            never = supervise("history schedule", || self.keep_history()) => never,
            never = supervise("volume job guard", || self.stop_without_session()) => never,
        }
    }

    async fn follow_list(&self) -> Infallible {
        let mut list = self.jobs.list.subscribe();
        let mut tasks = JoinSet::new();
        let mut started = BTreeMap::<OperationId, (AbortHandle, bool)>::new();
        loop {
            let (jobs, is_partial) = list
                .borrow_and_update()
                .clone()
                .map_or((Vec::new(), true), |it| (it.jobs, it.is_partial));
            started.retain(|id, (task, needs_session)| {
                let is_listed =
                    jobs.iter().any(|job| job.id == *id) || is_partial && !*needs_session;
                if !is_listed {
                    task.abort();
                }
                is_listed
            });
            for job in jobs.into_iter().filter(|job| !job.is_receiver) {
                started.entry(job.id).or_insert_with(|| {
                    // A restore only reads the repository.
                    let needs_session =
                        !job.volumes.iter().filter_map(Volume::operation).all(is_restore);
                    (tasks.spawn(run::run(self.clone(), job)), needs_session)
                });
            }
            // `run::run` reports its own end, also after a panic of the work.
            while tasks.try_join_next().is_some() {}
            // `self` has the sender, so this returns only after a change.
            let _ = list.changed().await;
        }
    }

    /// Gives adopted copies the names of their volumes, so that no task has to wait for that. Also renames
    /// the source of a move, so that it no longer has the volume's name.
    async fn rename_copies(&self) -> Infallible {
        let mut list = self.jobs.list.subscribe();
        loop {
            let JobList { adopted, moved, .. } =
                list.borrow_and_update().clone().unwrap_or_default();
            for volume in &moved {
                for (_, copy, _) in volume.activity.spare.moved() {
                    if let Err(error) =
                        self.runtime.storage().set_aside_copy(volume.name(), copy).await
                    {
                        warn!(volume = volume.name(), %error, "cannot rename the source of a move; retrying");
                    }
                }
            }
            for volume in adopted {
                let Some(required) = volume.required_copy() else { continue };
                let local = NewVolume { name: volume.name().to_owned(), ..NewVolume::default() };
                if let Err(error) = self.runtime.storage().provide_copy(local, required).await {
                    warn!(volume = volume.name(), %error, "cannot adopt a copy; retrying");
                }
            }
            let _ = timeout(RETRY_INTERVAL, list.changed()).await;
        }
    }

    async fn remove_obsolete_copies(&self) -> Infallible {
        let mut list = self.jobs.list.subscribe();
        // A copy with later writes stays listed until a user removes it, and one check is enough.
        let mut handled = Vec::new();
        loop {
            let obsolete = list.borrow_and_update().as_ref().map(|it| it.obsolete.clone());
            let obsolete = obsolete.unwrap_or_default();
            handled.retain(|copy| obsolete.contains(copy));
            for copy in obsolete {
                if handled.contains(&copy) {
                    continue;
                }
                match self.remove_obsolete_copy(&copy).await {
                    Ok(()) => handled.push(copy),
                    Err(error) => {
                        warn!(volume = copy.name, %error, "cannot remove an obsolete copy; retrying");
                    }
                }
            }
            let _ = timeout(RETRY_INTERVAL, list.changed()).await;
        }
    }

    async fn remove_obsolete_copy(&self, obsolete: &ObsoleteCopy) -> Result<(), CopyFailure> {
        let ObsoleteCopy { name, copy, snapshot, keep_as } = obsolete;
        self.check_only_tasks(name).await?;
        // A copy without a mark has only its name.
        let Some(copy) = copy else { return Ok(self.runtime.storage().remove_volume(name).await?) };
        if let Some(about) = keep_as {
            self.runtime.storage().retire_copy(name, *copy, about.clone()).await?;
        } else if snapshot.is_empty() {
            self.runtime.storage().remove_stale_copy(name, *copy).await?;
        } else if let Ok(snapshot) = snapshot.parse() {
            self.runtime.storage().remove_unchanged_copy(name, *copy, snapshot).await?;
        }
        Ok(())
    }

    /// The name of a job's staging folder begins with the id of its operation.
    async fn sweep_staging(&self) -> Infallible {
        let mut list = self.jobs.list.subscribe();
        loop {
            if list.borrow_and_update().is_some() {
                let list = list.clone();
                let is_obsolete =
                    move |name: &str| list.borrow().as_ref().is_some_and(|it| it.is_obsolete(name));
                self.runtime.storage().sweep_staging_dirs(Box::new(is_obsolete)).await;
            }
            let _ = timeout(RETRY_INTERVAL, list.changed()).await;
        }
    }

    async fn stop_without_session(&self) -> Infallible {
        let mut session = self.session.clone();
        while session.wait_for(Option::is_none).await.is_ok() {
            if timeout(SESSION_GRACE, session.wait_for(Option::is_some)).await.is_err() {
                self.jobs.list.send_replace(None);
            }
        }
        std::future::pending().await
    }
}

const fn is_restore(operation: &Operation) -> bool {
    matches!(operation.kind, OperationKind::Restore | OperationKind::RestoreAs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_job_stops_no_other_and_keeps_its_staging_folder() {
        let id: OperationId = swarm_types::IdSource::seeded(1).draw();
        let (volumes, peer, peer_keys, peer_addr, is_receiver) = Default::default();
        let (images, repositories, repository_fault) = Default::default();
        let good = v1::VolumeJob::from(&VolumeJob {
            id,
            volumes,
            peer,
            peer_keys,
            peer_addr,
            is_receiver,
            images,
            repositories,
            repository_fault,
        });
        let decode = |jobs| JobList::decode(v1::VolumeJobs { jobs, ..Default::default() });

        let partial = decode(vec![v1::VolumeJob::default(), good.clone()]);

        assert!(partial.job(id).is_some() && !partial.is_obsolete("other"));
        assert!(decode(vec![good]).is_obsolete("other"));
    }
}
