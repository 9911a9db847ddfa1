//! `ReportVolumes`, `ReportImageVolumes`, `ReportFolders`, `ReleaseVolume` and `CheckDisruption`: the calls of a
//! node about its volumes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use swarm_planner::{check_disruption, image_volumes, record_folders, release_volume};
use swarm_proto::{field, v1};
use swarm_raft::{Lane, ProposeError};
use swarm_state::{Removal, Snapshot};
use swarm_types::object::pool::PoolReport;
use swarm_types::object::space::MAX_HOLDERS;
use swarm_types::object::volume::{MAX_REPORTED, ReportedVolume, is_volume_name};
use swarm_types::object::volume_folder::{FOLDER_LEVEL, FoundFolder};
use swarm_types::object::volume_image::{ImageRecord, MAX_RECORDS};
use swarm_types::{
    Change, Expect, Group, IdSource, Node, NodeId, Reason, Refusal, Task, TaskId, TaskState,
};
use tonic::Status;

use super::reported_text::clean_fault;
use super::{Dispatcher, check_epoch};
use crate::errors::{self, invalid};

/// How long a read or a commit may take.
const TIMEOUT: Duration = Duration::from_secs(8);
/// Number of volumes in a report that count as one task report for the rate limit.
const VOLUMES_PER_REPORT: usize = 10;
/// Maximum length of the path of an image's volume, in bytes.
const MAX_PATH: usize = 1024;
/// Maximum number of recorded paths at which a service mounts one volume.
const MAX_TARGETS: usize = 4;

impl Dispatcher {
    pub(super) async fn record_volumes(
        &self,
        node: NodeId,
        snapshot: &Snapshot,
        request: v1::ReportVolumesRequest,
    ) -> Result<v1::ReportVolumesResponse, Status> {
        check_epoch(snapshot, request.epoch)?;
        let session = self.live(node, &request.session_id)?.id;
        if request.volumes.len() > MAX_REPORTED {
            return Err(invalid(format!("more than {MAX_REPORTED} volumes in one call")));
        }
        let decode =
            |bytes: &Vec<u8>| volume(Some(field::message(bytes, "volumes").map_err(invalid)?));
        let mut volumes: Vec<ReportedVolume> =
            request.volumes.iter().map(decode).collect::<Result<_, _>>()?;
        // The host may have been in another cluster.
        if snapshot.level() < FOLDER_LEVEL {
            volumes.retain(|it| it.folder.is_none());
        }
        let pool = request.pool.map(pool).transpose()?;
        let is_current = |copy: &&ReportedVolume| {
            let marked = copy.mark.and_then(|mark| snapshot.volume(&mark.volume));
            let mut owners = marked.into_iter().chain(snapshot.volume_by_name(&copy.name));
            owners.any(|it| it.is_current_copy(node, &copy.name, copy.mark))
        };
        let current = volumes.iter().filter(is_current).map(|it| it.name.clone()).collect();
        let has_news = |it: &Arc<Node>| {
            !it.volumes.is_empty() || it.pool.is_some() || it.unreported_since != 0
        };
        // Every session begins with a report, and most nodes of a large cluster have no volumes.
        if !volumes.is_empty() || pool.is_some() || snapshot.node(&node).is_some_and(has_news) {
            let of_pool = pool.as_ref().map_or(0, |it| it.unavailable.len() + it.histories.len());
            let cost = 1 + (volumes.len() + of_pool) / VOLUMES_PER_REPORT;
            self.commit(
                node,
                cost,
                Vec::new(),
                vec![Change::ReportVolumes { node, session, volumes, pool }],
            )
            .await?;
        }
        Ok(v1::ReportVolumesResponse { current })
    }

    pub(super) async fn record_image_volumes(
        &self,
        node: NodeId,
        snapshot: &Snapshot,
        request: v1::ReportImageVolumesRequest,
    ) -> Result<v1::ReportImageVolumesResponse, Status> {
        check_epoch(snapshot, request.epoch)?;
        self.live(node, &request.session_id)?;
        let id: TaskId = field::id(&request.task, "task").map_err(invalid)?;
        let snapshot = self.current().await?;
        let task = wanted_task(&snapshot, node, id)?;
        if !request.paths.iter().all(|it| is_path(it)) {
            return Err(invalid(format!(
                "a VOLUME needs an absolute path of at most {MAX_PATH} bytes"
            )));
        }
        let changes = image_volumes(&snapshot, task, &request.paths, &mut IdSource::system());
        let changes =
            changes.map_err(|refusal| Status::failed_precondition(refusal.to_string()))?;
        // A refusal means that the state has changed since it was read, so the node must ask again.
        let retry = |status: Status| Status::unavailable(status.message());
        self.commit(node, changes.len(), Vec::new(), changes).await.map_err(retry)?;
        Ok(v1::ReportImageVolumesResponse {})
    }

    pub(super) async fn record_folders(
        &self,
        node: NodeId,
        snapshot: &Snapshot,
        request: v1::ReportFoldersRequest,
    ) -> Result<v1::ReportFoldersResponse, Status> {
        check_epoch(snapshot, request.epoch)?;
        self.live(node, &request.session_id)?;
        if snapshot.level() < FOLDER_LEVEL {
            return Err(Status::unavailable("not all managers know volumes of host folders"));
        }
        let id: TaskId = field::id(&request.task, "task").map_err(invalid)?;
        let found = request.folders.into_iter().map(FoundFolder::try_from);
        let found: Vec<FoundFolder> = found.collect::<Result<_, _>>().map_err(invalid)?;
        // Only the paths of the task's spec count, but the mount appears in messages.
        if !found.iter().all(|it| is_path(&it.folder.mount)) {
            return Err(invalid("invalid mount point"));
        }
        let snapshot = self.current().await?;
        let task = wanted_task(&snapshot, node, id)?;
        let changes = record_folders(&snapshot, task, &found, &mut IdSource::system());
        if !changes.is_empty() {
            self.commit(node, changes.len(), Vec::new(), changes).await?;
        }
        Ok(v1::ReportFoldersResponse {})
    }

    pub(super) async fn release(
        &self,
        node: NodeId,
        snapshot: &Snapshot,
        request: v1::ReleaseVolumeRequest,
    ) -> Result<v1::ReleaseVolumeResponse, Status> {
        check_epoch(snapshot, request.epoch)?;
        self.live(node, &request.session_id)?;
        let copy = volume(request.volume)?;
        let removal = if request.prune { Removal::Prune } else { Removal::Named };
        let snapshot = self.current().await?;
        let holder = snapshot.node(&node).ok_or_else(|| Status::aborted("the node was removed"))?;
        let released = match release_volume(&snapshot, holder, &copy, removal) {
            Ok(released) => released,
            Err(refusal) => {
                return Ok(v1::ReleaseVolumeResponse {
                    refusal: Some(refusal.to_string()),
                    ..Default::default()
                });
            }
        };
        if released.unless_confirmed.is_some() && !request.is_confirmed {
            return Ok(v1::ReleaseVolumeResponse {
                refusal: released.unless_confirmed,
                is_unconfirmed: true,
                ..Default::default()
            });
        }
        let is_stale = released.change.is_none()
            && copy.mark.is_some_and(|it| snapshot.volume(&it.volume).is_some());
        if let Some(change) = released.change {
            self.commit(node, 1, Vec::new(), vec![change]).await?;
            tracing::info!(%node, volume = copy.name, "a node deletes a volume");
        }
        Ok(v1::ReleaseVolumeResponse {
            warnings: released.warnings,
            is_stale,
            ..Default::default()
        })
    }

    /// Judges a signal or a freeze as a restart of these tasks.
    pub(super) async fn check_budget(
        &self,
        node: NodeId,
        snapshot: &Snapshot,
        request: v1::CheckDisruptionRequest,
    ) -> Result<v1::CheckDisruptionResponse, Status> {
        check_epoch(snapshot, request.epoch)?;
        self.live(node, &request.session_id)?;
        let view = self.current().await?;
        let named = BTreeSet::from_iter(request.tasks);
        let tasks = view.tasks_on_node(&node).filter(|it| named.contains(&field::put_id(it.id)));
        let desired = TaskState::Shutdown;
        let reason = Reason::Restarted;
        let stops =
            Vec::from_iter(tasks.map(|it| Change::SetDesired { task: it.id, desired, reason }));
        let over = check_disruption(&view, &stops, self.core.raft.now()).err();
        Ok(v1::CheckDisruptionResponse { refusal: over.map(|it| it.to_string()) })
    }

    /// A linearizable read: an outdated replica may not know a service that needs a volume.
    pub(super) async fn current(&self) -> Result<Snapshot, Status> {
        self.core
            .raft
            .read(Instant::now() + TIMEOUT)
            .await
            .map_err(|error| errors::not_read(&error))
    }

    /// Commits changes for a node. They count as `cost` reports for its rate limit.
    pub(super) async fn commit(
        &self,
        node: NodeId,
        cost: usize,
        expect: Vec<Expect>,
        changes: Vec<Change>,
    ) -> Result<(), Status> {
        if !self.core.sessions.admit_reports(node, cost) {
            let text = "this node is sending too many requests: try again in a few seconds";
            return Err(Status::resource_exhausted(text));
        }
        let group = Group { request: IdSource::system().draw(), expect, changes };
        match self.core.raft.propose(Lane::Status, group, Instant::now() + TIMEOUT).await {
            Ok(_) => Ok(()),
            Err(ProposeError::Refused(it @ Refusal::Superseded(_))) => {
                Err(Status::aborted(it.to_string()))
            }
            Err(error) => Err(errors::not_proposed(&error)),
        }
    }
}

fn wanted_task(snapshot: &Snapshot, node: NodeId, id: TaskId) -> Result<&Arc<Task>, Status> {
    let task = snapshot.task(&id).filter(|it| it.node == Some(node) && it.may_run() && it.wanted());
    task.ok_or_else(|| Status::not_found(format!("this node has no task {id}")))
}

fn is_path(text: &str) -> bool {
    text.starts_with('/') && text.len() <= MAX_PATH && !text.contains(char::is_control)
}

/// The name appears in messages and in the commands that they suggest, so it must be valid.
fn volume(volume: Option<v1::ReportedVolume>) -> Result<ReportedVolume, Status> {
    let mut volume: ReportedVolume = field::part(volume, "volume").map_err(invalid)?;
    // An honest node reports whatever the spec mounts, so unusual targets only count as unknown.
    for targets in volume.images.iter_mut().map(|it| &mut it.targets) {
        let is_usual = |it: &String| it.len() <= MAX_PATH && !it.contains(char::is_control);
        if targets.len() > MAX_TARGETS || !targets.iter().all(is_usual) {
            *targets = Vec::new();
        }
    }
    if volume.images.len() > MAX_RECORDS || !volume.images.iter().all(ImageRecord::is_valid) {
        return Err(invalid("invalid images of a volume"));
    }
    if volume.folder.as_ref().is_some_and(|it| !is_path(&it.mount)) {
        return Err(invalid("invalid mount point"));
    }
    if is_volume_name(&volume.name) { Ok(volume) } else { Err(invalid("invalid volume name")) }
}

/// Bounds and cleans the report of a pool.
fn pool(pool: v1::PoolReport) -> Result<Box<PoolReport>, Status> {
    let mut pool = PoolReport::try_from(pool).map_err(invalid)?;
    pool.histories.retain(|it| is_volume_name(&it.name));
    pool.histories.truncate(MAX_REPORTED);
    pool.holders.retain(|it| it.volume.is_empty() || is_volume_name(&it.volume));
    pool.holders.truncate(MAX_HOLDERS);
    for history in &mut pool.histories {
        history.fault = history.fault.as_ref().map(clean_fault);
    }
    let fault = pool.fault.as_ref().map(clean_fault);
    let names = pool.unavailable.iter().filter(|it| fault.is_some() && is_volume_name(it));
    let unavailable = names.take(MAX_REPORTED).cloned().collect();
    Ok(Box::new(PoolReport { used: pool.used.min(pool.size), fault, unavailable, ..pool }))
}

#[cfg(test)]
mod tests {
    use swarm_types::fault::CopyFault;

    use super::*;

    #[test]
    fn hostile_pool_report_is_bounded_and_cleaned() {
        let fault = Some(CopyFault::PoolMissing { path: "\x1b[2J".repeat(10_000) });
        let names = ["`reboot`", "pg"].into_iter().cycle().take(4 * MAX_REPORTED);
        let unavailable = names.map(str::to_owned).collect();
        let hostile = PoolReport { size: 5, used: 9, fault, unavailable, ..PoolReport::default() };

        let cleaned = pool((&hostile).into()).unwrap();
        let faultless = pool((&PoolReport { fault: None, ..hostile }).into()).unwrap();

        let text = cleaned.fault.unwrap().to_string();
        assert!(text.len() < 2000 && !text.contains('\x1b'), "{text:?}");
        assert_eq!((cleaned.used, cleaned.unavailable), (5, vec!["pg".to_owned(); MAX_REPORTED]));
        assert!(faultless.unavailable.is_empty());
    }
}
