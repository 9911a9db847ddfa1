//! Volumes: list, change the scope, adopt, reset, remove. Also what the removal or the drain of a
//! node means for its volumes.

use swarm_planner::{
    HistoryStatus, VolumeState, VolumeStatus, check_disruption, check_orphaned_writer,
    check_per_node, check_reset, check_volume_writers, history_statuses, log_awaits_stop,
    lost_with, missing_repository, obsolete_copies, pending_conversions, scope_change,
    tied_services, volume_statuses,
};
use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use swarm_types::object::volume::{VolumeScope, copy_option};
use swarm_types::{
    Change, ClockReading, ClusterTime, Node, NodeId, Reason, RequestId, Task, TaskState, Volume,
    VolumeId,
};
use tonic::Status;

use super::outcome::was_applied;
use super::{Control, invalid};

impl Control {
    pub(super) async fn volumes(
        &self,
        request: v1::ListVolumesRequest,
    ) -> Result<v1::ListVolumesResponse, Status> {
        let view = self.view(request.stale).await?;
        let clock = self.core.raft.clock();
        let statuses = volume_statuses(&view.snapshot).into_iter();
        let histories = history_statuses(&view.snapshot, clock.wall());
        let conversions = pending_conversions(&view.snapshot);
        let volumes = Vec::from_iter(statuses.map(|status| {
            let history = histories.get(&status.volume.id);
            let needs_conversion = conversions.contains_key(&status.volume.id);
            let log_awaits_stop = log_awaits_stop(&view.snapshot, &status.volume);
            v1::ListedVolume {
                needs_conversion,
                log_awaits_stop,
                ..listed(&view.snapshot, status, history, clock)
            }
        }));
        Ok(v1::ListVolumesResponse { volumes, applied_index: view.index(), age_ms: view.age_ms })
    }

    pub(super) async fn change_scope(
        &self,
        request: RequestId,
        id: VolumeId,
        scope: i32,
    ) -> Result<v1::ChangeVolumeResponse, Status> {
        let scope: VolumeScope = field::word(scope, "scope").map_err(invalid)?;
        self.change_volume(request, id, |snapshot, volume| {
            let mut services = status(snapshot, id).into_iter().flat_map(|it| it.services);
            let is_global = |name: &String| {
                snapshot.service_by_name(name).is_some_and(|it| it.spec.mode.is_global())
            };
            if scope == VolumeScope::Single
                && let Some(service) = services.find(is_global)
            {
                return Err(format!(
                    "volume {} needs a copy on each node: the global service {service} mounts it",
                    volume.name()
                ));
            }
            if scope == VolumeScope::PerNode
                && let Some(key) = copy_option(&volume.annotations.labels)
            {
                return Err(format!(
                    "label {key} needs the scope single: run `swarm volume update --label-rm {key} \
                     {}` first",
                    volume.name()
                ));
            }
            if scope == VolumeScope::PerNode {
                check_per_node(snapshot, volume).map_err(|refusal| refusal.to_string())?;
            }
            let change = scope_change(snapshot, volume, scope);
            check_volume_writers(snapshot, volume.name(), &change)
                .map_err(|refusal| refusal.to_string())?;
            Ok(vec![change])
        })
        .await
    }

    pub(super) async fn adopt(
        &self,
        request: RequestId,
        id: VolumeId,
        adoption: v1::AdoptVolumeRequest,
    ) -> Result<v1::ChangeVolumeResponse, Status> {
        let node: NodeId = field::id(&adoption.node, "node").map_err(invalid)?;
        self.change_volume(request, id, |snapshot, volume| {
            let holder = snapshot.node(&node).ok_or_else(|| format!("node {node} not found"))?;
            let name = if adoption.copy.is_empty() { volume.name() } else { &adoption.copy };
            check_adoption(snapshot, volume, holder, name)?;
            // Tasks that already run on the adopted copy need not stop.
            let stays = |task: &Task| task.node == Some(node) && name == volume.name();
            let force = adoption.force || has_replaced_writers(snapshot, volume, holder);
            let mut changes = stop_writers(snapshot, volume, force, self.core.raft.now(), stays)?;
            changes.push(Change::AdoptVolume { volume: id, node, name: name.to_owned() });
            Ok(changes)
        })
        .await
    }

    pub(super) async fn reset(
        &self,
        request: RequestId,
        id: VolumeId,
        force: bool,
    ) -> Result<v1::ChangeVolumeResponse, Status> {
        self.change_volume(request, id, |snapshot, volume| {
            let mut changes = Vec::new();
            let now = self.core.raft.now();
            check_reset(snapshot, volume, now).map_err(|refusal| refusal.to_string())?;
            for volume in lost_with(snapshot, volume).into_iter().chain([volume]) {
                changes.extend(stop_writers(snapshot, volume, force, now, |_| false)?);
                changes.push(Change::ResetVolume(volume.id));
            }
            Ok(changes)
        })
        .await
    }

    pub(super) async fn forget_volume(
        &self,
        request: RequestId,
        id: VolumeId,
    ) -> Result<v1::ChangeVolumeResponse, Status> {
        let mut warnings = Vec::new();
        let forgotten = self.change_volume(request, id, |snapshot, volume| {
            warnings = swarm_planner::forget_volume(snapshot, volume)
                .map_err(|refusal| refusal.to_string())?;
            Ok(vec![Change::RemoveVolume(id)])
        });
        let mut response = forgotten.await?;
        response.warnings.extend(warnings);
        Ok(response)
    }

    /// Commits the changes that `decide` returns for a volume. Its error is a failed precondition.
    async fn change_volume(
        &self,
        request: RequestId,
        id: VolumeId,
        decide: impl FnOnce(&Snapshot, &Volume) -> Result<Vec<Change>, String>,
    ) -> Result<v1::ChangeVolumeResponse, Status> {
        let snapshot = self.view(false).await?.snapshot;
        let mut changes = Vec::new();
        let mut warnings = Vec::new();
        // A repeated request gets the first answer, even if the volume has changed since.
        if !was_applied(&snapshot, request)? {
            let volume = snapshot.volume(&id);
            let volume =
                volume.ok_or_else(|| Status::not_found(format!("volume {id} not found")))?;
            changes = decide(&snapshot, volume).map_err(Status::failed_precondition)?;
            warnings = consequences(&snapshot, volume, &changes);
            // These commands stop a task only with `--force`.
            let over = check_disruption(&snapshot, &changes, self.core.raft.now()).err();
            warnings.extend(over.map(|over| over.warning()));
        }
        self.change_all(request, Vec::new(), changes).await?;
        Ok(v1::ChangeVolumeResponse { warnings })
    }
}

fn status(snapshot: &Snapshot, id: VolumeId) -> Option<VolumeStatus> {
    volume_statuses(snapshot).into_iter().find(|status| status.volume.id == id)
}

fn listed(
    snapshot: &Snapshot,
    status: VolumeStatus,
    history: Option<&HistoryStatus>,
    clock: ClockReading,
) -> v1::ListedVolume {
    use v1::listed_volume::State;
    let mut faults = status.faults(clock);
    faults.extend(missing_repository(snapshot, status.volume.name(), status.volume.policy()));
    let failover = status.failover_node(snapshot);
    let restore = status.restore_node(snapshot);
    let backup_schedule = status.backup_schedule.as_ref().map(Into::into);
    let VolumeStatus { volume, state, node, problem, services, copies, standby_problem, .. } =
        status;
    let state = match state {
        VolumeState::New => State::New,
        VolumeState::Ready => State::Ready,
        VolumeState::Unavailable => State::Unavailable,
        VolumeState::Lost => State::Lost,
        VolumeState::Conflict => State::Conflict,
        VolumeState::Moving => State::Moving,
        VolumeState::Restoring => State::Restoring,
    };
    v1::ListedVolume {
        faults: faults.iter().map(field::put_fault).collect(),
        history_ns: history.map(|it| u64::try_from(it.period.as_nanos()).unwrap_or(u64::MAX)),
        history_fault: history.and_then(|it| it.faults().next()).map(field::put_fault),
        failover_node: failover.map(field::put_id),
        restore_node: restore.map(field::put_id),
        backup_schedule,
        standby_problem: standby_problem.as_ref().map(field::put_fault),
        export_warnings: swarm_planner::export_warnings(snapshot, &volume),
        volume: Some(volume.as_ref().into()),
        state: state.into(),
        node: node.map(field::put_id),
        hostname: node.map(|node| hostname(snapshot, &volume, node)).unwrap_or_default(),
        problem: problem.as_ref().map(field::put_fault),
        services,
        copies: copies.into_iter().map(field::put_id).collect(),
        ..v1::ListedVolume::default()
    }
}

fn hostname(snapshot: &Snapshot, volume: &Volume, node: NodeId) -> String {
    snapshot.node(&node).map_or(&volume.removed_hostname, |it| &it.description.hostname).clone()
}

fn check_adoption(
    snapshot: &Snapshot,
    volume: &Volume,
    node: &Node,
    name: &str,
) -> Result<(), String> {
    let host = &node.description.hostname;
    swarm_planner::check_folder_node(snapshot, volume, node.id).map_err(|it| it.to_string())?;
    // A node knows nothing of a folder that a user has copied there.
    let is_folder = volume.folder.is_some() && name == volume.name();
    if node.volume(name).is_none() && !is_folder {
        return Err(format!(
            "node {host} has no volume {name}: `swarm volume ls --node {host}` lists its volumes"
        ));
    }
    if obsolete_copies(snapshot, node.id).iter().any(|it| it.name == name && it.snapshot.is_empty())
    {
        return Err(format!(
            "node {host} is removing the obsolete copy {name}: choose another copy"
        ));
    }
    // The node would rename the other volume.
    if snapshot.volume_by_name(name).is_some_and(|other| other.id != volume.id) {
        return Err(format!("{name} is another volume of the cluster: copy its files instead"));
    }
    Ok(())
}

/// Whether all tasks on the volume belong to the entry that the host of `holder` had before a restore.
/// Its name and its copy identify the host, which stopped these tasks when it left.
fn has_replaced_writers(snapshot: &Snapshot, volume: &Volume, holder: &Node) -> bool {
    let is_former_entry = |node: &Node| {
        node.id != holder.id
            && node.description.hostname == holder.description.hostname
            && snapshot.cluster().is_some_and(|it| it.is_former_node(node))
    };
    let mark = holder.volume(volume.name()).and_then(|it| it.mark);
    let mut nodes = snapshot.tasks_mounting(volume.name()).map(|task| task.node).peekable();
    mark.zip(volume.required_copy()).is_some_and(|(mark, it)| it.accepts(&mark))
        && nodes.peek().is_some()
        && nodes
            .all(|id| id.and_then(|id| snapshot.node(&id)).is_some_and(|it| is_former_entry(it)))
}

/// Orders the tasks on the volume to stop, except those that `stay`. Without `force`, fails if there is any
/// such task, even an orphaned one.
fn stop_writers(
    snapshot: &Snapshot,
    volume: &Volume,
    force: bool,
    now: ClusterTime,
    stays: impl Fn(&Task) -> bool,
) -> Result<Vec<Change>, String> {
    let name = volume.name();
    if volume.scope == VolumeScope::PerNode {
        return Err(format!(
            "volume {name} has a copy on each node: run `swarm volume update --scope single {name}` \
             first"
        ));
    }
    if !force {
        check_orphaned_writer(snapshot, volume, now).map_err(|it| it.with_advice())?;
    }
    let mut changes = Vec::new();
    for task in snapshot.tasks_mounting(name).filter(|task| !stays(task)) {
        let service = &task.template.service_annotations.name;
        let desired = TaskState::Shutdown;
        let reason = Reason::Restarted;
        let stop = Change::SetDesired { task: task.id, desired, reason };
        if !force {
            check_disruption(snapshot, &[stop], now).map_err(|over| over.refusal("add --force"))?;
            return Err(if snapshot.is_lost(task) {
                format!(
                    "volume {name} may be in use by service {service} on a node that is down: make \
                     sure that the host is off, then add --force"
                )
            } else {
                format!(
                    "volume {name} is in use by service {service}: run `{}` first, or add --force \
                     to replace its tasks",
                    task.template.service_annotations.stop_command()
                )
            });
        }
        if task.wanted() {
            changes.push(stop);
        }
    }
    Ok(changes)
}

/// What happens to the old copy and its tasks, for the user.
fn consequences(snapshot: &Snapshot, volume: &Volume, changes: &[Change]) -> Vec<String> {
    let Some(old) = snapshot.volume_node(volume) else { return Vec::new() };
    let name = volume.name();
    let host = hostname(snapshot, volume, old);
    let has_copy = snapshot.node(&old).is_some_and(|node| node.volume(name).is_some());
    let stays = match changes.last() {
        Some(Change::AdoptVolume { node, name: copy, .. }) => *node != old || copy != name,
        Some(Change::ResetVolume(_) | Change::RemoveVolume(_)) => true,
        Some(Change::SetVolumeScope { scope: VolumeScope::PerNode, .. }) => {
            return vec![format!(
                "the data of volume {name} stays on {host}, but its tasks may now start on other \
                 nodes, with an empty volume; `swarm volume update --scope single {name}` undoes that"
            )];
        }
        _ => return Vec::new(),
    };
    let mut warnings = Vec::new();
    if let Some(Change::ResetVolume(_)) = changes.last() {
        let others = lost_with(snapshot, volume).into_iter();
        warnings.extend(
            others.map(|it| format!("volume {} of the same member starts empty too", it.name())),
        );
    }
    if stays && has_copy {
        warnings.push(format!(
            "the old copy of volume {name} stays on {host} until you remove it; if another copy needs \
             its name there, it is renamed to {name}.stale-N"
        ));
    }
    let lost = snapshot.tasks_mounting(name).find(|task| snapshot.is_lost(task));
    if let Some(node) = lost.and_then(|task| task.node) {
        let host = hostname(snapshot, volume, node);
        warnings.push(format!("{host} is down: its task may still write to the old copy"));
    }
    warnings
}

/// The `single` volumes whose data is on the node.
pub(super) fn on_node(snapshot: &Snapshot, node: NodeId) -> impl Iterator<Item = VolumeStatus> {
    let has_data = |it: &VolumeStatus| it.volume.copy.has_data();
    volume_statuses(snapshot).into_iter().filter(move |it| it.node == Some(node) && has_data(it))
}

/// Checks the removal of a node, and returns the warnings for the user.
///
/// # Errors
///
/// `FAILED_PRECONDITION` without `force` if the node has the data of volumes.
pub(super) fn check_removal(
    snapshot: &Snapshot,
    node: &Node,
    force: bool,
) -> Result<Vec<String>, Status> {
    let names: Vec<String> =
        on_node(snapshot, node.id).map(|it| it.volume.name().to_owned()).collect();
    let host = &node.description.hostname;
    let names = names.join(", ");
    let tied = tied_services(snapshot, node.id).into_iter();
    let tied = tied.map(|it| format!("{it}, so its tasks wait until that host joins again"));
    let warnings = tied.chain(swarm_planner::left_writes_warning(snapshot, node));
    if names.is_empty() {
        return Ok(warnings.collect());
    }
    if !force {
        let name = node.reference(snapshot.nodes().map(AsRef::as_ref));
        // A move needs the node.
        let first = match swarm_planner::recovery_advice(snapshot, node.id) {
            _ if node.is_up() => String::new(),
            Some(recovery) => format!("{recovery}; otherwise start the node, and "),
            None => "start the node, and ".to_owned(),
        };
        return Err(Status::failed_precondition(format!(
            "node {host} has the only copy of these volumes: {names}; {first}move them with `swarm \
             node update --availability drain --move-volumes {name}`; --force removes the node and \
             deletes no data, but the volumes are then lost to the cluster, and their tasks wait"
        )));
    }
    let lost = format!(
        "these volumes are lost to the cluster, and their tasks wait: {names}; their data stays on \
         {host}: if it joins again, run `swarm volume adopt VOLUME {host}`"
    );
    Ok(warnings.chain([lost]).collect())
}

/// The services that a drain of the node stops, for the user.
pub(super) fn drain_warnings(snapshot: &Snapshot, node: &Node) -> Vec<String> {
    let host = &node.description.hostname;
    let warning = |status: VolumeStatus| {
        format!(
            "volume {} is on {host}, so the tasks of {} stop, and wait until the node is active again; \
             --move-volumes moves the volume first",
            status.volume.name(),
            status.services.join(", ")
        )
    };
    let tied = tied_services(snapshot, node.id).into_iter();
    let tied = tied.map(|it| format!("{it}, so its tasks wait until the node is active again"));
    on_node(snapshot, node.id)
        .filter(|status| !status.services.is_empty())
        .map(warning)
        .chain(tied)
        .collect()
}
