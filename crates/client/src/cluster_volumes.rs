//! The volumes that the managers track.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_proto::{DecodeError, field, v1};
use swarm_types::fault::{FailoverFault, ProtectionFault, VolumeFault};
use swarm_types::object::pool::PoolReport;
use swarm_types::object::volume::{CopyMark, CopyRole, ReportedVolume, VolumeScope};
use swarm_types::object::volume_operation::Operation;
use swarm_types::schedule::ScheduleSpec;
use swarm_types::text::{decimal_size, human_duration};
use swarm_types::{Node, NodeId, Volume, VolumeId};

use crate::retry::{call, read};
use crate::services::{answer, request_id};
use crate::{Answer, Client, ClientError, Consistency, VolumeState};

/// A volume of the cluster with its status.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterVolume {
    /// The volume.
    pub volume: Volume,
    /// Whether tasks can use it.
    pub state: VolumeState,
    /// The node that has or had the data of a `single` volume; `None` if there is none or several.
    pub node: Option<NodeId>,
    /// Host name of that node, also if it was removed.
    pub hostname: String,
    /// Why tasks cannot use the volume; `None` if they can.
    pub problem: Option<VolumeFault>,
    /// Names of the services whose present spec mounts it, sorted.
    pub services: Vec<String>,
    /// All nodes that report a volume of its name.
    pub copies: Vec<NodeId>,
    /// Failed and overdue backups and standby copies.
    pub faults: Vec<ProtectionFault>,
    /// Why a failover cannot use its standby copy; `None` if it can, or if there is none.
    pub standby_problem: Option<FailoverFault>,
    /// While no task can reach the data: the node of a usable standby copy.
    pub failover_node: Option<NodeId>,
    /// While no task can reach the data: a node that can restore the last backup and run the services.
    pub restore_node: Option<NodeId>,
    /// The history period in force for its group; `None` without history.
    pub history: Option<Duration>,
    /// Why its history falls short of that period.
    pub history_fault: Option<ProtectionFault>,
    /// It is due to move into its node's pool or out of it, or is moving there.
    pub needs_conversion: bool,
    /// Its log label has changed, and the leader has yet to stop its tasks for that.
    pub log_awaits_stop: bool,
    /// One for each path at which its services keep data that an export of it lacks.
    pub export_warnings: Vec<String>,
    /// When it is saved: by its label, that of its group, or the default.
    pub backup_schedule: Option<ScheduleSpec>,
}

impl ClusterVolume {
    /// True if the local volume `name` on `node` is a stale copy of this volume, or the source of a move.
    /// A recorded old copy also counts while the volume is lost, when a user must choose among the copies.
    #[must_use]
    pub fn has_left(&self, node: NodeId, name: &str, mark: Option<CopyMark>) -> bool {
        let volume = &self.volume;
        let is_recorded =
            volume.old_copy(name, mark).is_some() && volume.is_other_copy(self.node, node, name);
        match volume.copy_role(node, name, mark) {
            Some(role) => role == CopyRole::Moved,
            None => is_recorded || is_stale_copy(std::slice::from_ref(self), node, name, mark),
        }
    }

    /// The copies on these nodes that the volume [has left](Self::has_left).
    #[must_use]
    pub fn old_copies<'n>(&self, nodes: &'n [Node]) -> Vec<(NodeId, &'n ReportedVolume)> {
        let copies = nodes.iter().flat_map(|node| node.volumes.iter().map(move |it| (node.id, it)));
        copies.filter(|(node, it)| self.has_left(*node, &it.name, it.mark)).collect()
    }

    /// The pool that holds the current copy; `None` for a plain directory.
    #[must_use]
    pub fn pool<'n>(&self, nodes: &'n [Node]) -> Option<&'n PoolReport> {
        let node = nodes.iter().find(|node| Some(node.id) == self.node)?;
        pool_of(node, self.volume.name())
    }

    /// The pool that holds the standby copy.
    #[must_use]
    pub fn standby_pool<'n>(&self, nodes: &'n [Node]) -> Option<&'n PoolReport> {
        let standby = self.volume.activity.standby.as_ref()?;
        nodes.iter().find(|node| node.id == standby.node)?.pool.as_ref()
    }

    /// Its history as tables show it, such as `24 hours`; `None` without history.
    #[must_use]
    pub fn history_summary(&self) -> Option<String> {
        let words = |time| human_duration(time).to_lowercase();
        let period = words(self.history?);
        Some(match &self.history_fault {
            None => period,
            Some(ProtectionFault::HistoryAwaitsConversion { .. }) => {
                "after its conversion".to_owned()
            }
            Some(ProtectionFault::HistoryCutShort { reach, .. }) => {
                format!("{} of {period}", reach.map_or_else(|| "none".to_owned(), words))
            }
            Some(_) => "failing".to_owned(),
        })
    }

    /// The running operation, unless it is a routine standby round. Those may run every few seconds,
    /// so a round counts only if it makes a node's first copy or has reported progress.
    #[must_use]
    pub fn notable_operation(&self) -> Option<&Operation> {
        let activity = &self.volume.activity;
        let standby_node = activity.standby.as_ref().map(|it| it.node);
        let round = activity.standby_round.as_ref();
        let round = round.filter(|it| Some(it.node) != standby_node || it.progress.bytes > 0);
        activity.operation.as_ref().or(round)
    }
}

impl TryFrom<v1::ListedVolume> for ClusterVolume {
    type Error = DecodeError;

    fn try_from(it: v1::ListedVolume) -> Result<Self, DecodeError> {
        Ok(Self {
            state: it.state(),
            volume: field::part(it.volume, "volume")?,
            node: it.node.map(|id| field::id(&id, "node")).transpose()?,
            hostname: it.hostname,
            problem: it.problem.map(field::fault),
            services: it.services,
            needs_conversion: it.needs_conversion,
            log_awaits_stop: it.log_awaits_stop,
            export_warnings: it.export_warnings,
            backup_schedule: it.backup_schedule.map(TryInto::try_into).transpose()?,
            history: it.history_ns.map(Duration::from_nanos),
            history_fault: it.history_fault.map(field::fault),
            faults: it.faults.into_iter().map(field::fault).collect(),
            standby_problem: it.standby_problem.map(field::fault),
            failover_node: it
                .failover_node
                .map(|id| field::id(&id, "failover_node"))
                .transpose()?,
            restore_node: it.restore_node.map(|id| field::id(&id, "restore_node")).transpose()?,
            copies: it.copies.iter().map(|id| field::id(id, "copies")).collect::<Result<_, _>>()?,
        })
    }
}

/// The state as tables show it.
#[must_use]
pub const fn volume_state(state: VolumeState) -> &'static str {
    match state {
        VolumeState::Unspecified => "unknown",
        VolumeState::New => "new",
        VolumeState::Ready => "ready",
        VolumeState::Unavailable => "unavailable",
        VolumeState::Lost => "lost",
        VolumeState::Conflict => "conflict",
        VolumeState::Moving => "moving",
        VolumeState::Restoring => "restoring",
    }
}

/// The pool that holds the node's volume `name`, even if a fault hides that volume.
#[must_use]
pub fn pool_of<'n>(node: &'n Node, name: &str) -> Option<&'n PoolReport> {
    let is_pooled = node.volume(name).is_some_and(|it| it.is_pooled);
    if !is_pooled && node.pool_fault(name).is_none() {
        return None;
    }
    node.pool.as_ref()
}

/// A pool's use as tables show it, such as `1.5GB of 40GB`. The total includes the room to grow.
#[must_use]
pub fn pool_use(pool: &PoolReport) -> String {
    if pool.fault.is_some() {
        return "unavailable".to_owned();
    }
    let total = decimal_size(pool.size.saturating_add(pool.room));
    let full = if pool.is_full { ", full" } else { "" };
    format!("{} of {total}{full}", decimal_size(pool.used))
}

/// The role of the local volume `name` on `node`; `None` if it has none.
#[must_use]
pub fn copy_role(
    volumes: &[ClusterVolume],
    node: NodeId,
    name: &str,
    mark: Option<CopyMark>,
) -> Option<CopyRole> {
    volumes.iter().find_map(|it| it.volume.copy_role(node, name, mark))
}

/// Whether the local volume `name` on `node` is a superseded copy of a cluster volume.
///
/// Always false if that volume is `Lost`, `Restoring` or in `Conflict`, because any copy may be needed
/// to recover.
#[must_use]
pub fn is_stale_copy(
    volumes: &[ClusterVolume],
    node: NodeId,
    name: &str,
    mark: Option<CopyMark>,
) -> bool {
    let is_owner = |it: &&ClusterVolume| {
        it.volume.name() == name || mark.is_some_and(|mark| mark.volume == it.volume.id)
    };
    let Some(owner) = volumes.iter().find(is_owner) else { return false };
    owner.volume.is_other_copy(owner.node, node, name)
        && !matches!(
            owner.state,
            VolumeState::Conflict | VolumeState::Lost | VolumeState::Restoring
        )
        && copy_role(volumes, node, name, mark).is_none()
}

/// How to treat tasks that may run on the current copy of a volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Writers {
    /// Return an error.
    Refuse,
    /// Stop the tasks.
    Stop,
}

/// How to treat a change of labels that takes volumes out of their pool, and so stops their services once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeavingPool {
    /// Return an error with the code `Unconfirmed`.
    Refuse,
    /// Make the change.
    Allow,
}

impl Client {
    /// The volumes that services mount or have mounted, sorted by name.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] without a leader, unless `consistency` allows a stale answer.
    pub fn cluster_volumes(
        &self,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<Answer<Vec<ClusterVolume>>, ClientError>> {
        Box::pin(async move {
            let request = v1::ListVolumesRequest { stale: consistency == Consistency::Stale };
            let listed = read!(self.control().list_volumes(request))?;
            let volumes: Result<Vec<_>, _> =
                listed.volumes.into_iter().map(ClusterVolume::try_from).collect();
            let volumes = volumes.map_err(|error| self.unreadable(error))?;
            Ok(answer(volumes, listed.applied_index, listed.age_ms))
        })
    }

    /// Changes the scope of a volume. Returns the warnings for the user.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] for `single` while a global service mounts the volume.
    pub fn set_volume_scope(
        &self,
        id: VolumeId,
        scope: VolumeScope,
    ) -> BoxFuture<'_, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let id = field::put_id(id);
            let scope = field::put_word(scope);
            let request = v1::SetVolumeScopeRequest { request_id: request_id(), id, scope };
            Ok(call!(self.control().set_volume_scope(request))?.warnings)
        })
    }

    /// Sets and removes labels of a volume. Returns the warnings for the user.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the resulting labels are invalid, or because of `leaving`.
    pub fn update_volume_labels(
        &self,
        id: VolumeId,
        set: BTreeMap<String, String>,
        remove: Vec<String>,
        leaving: LeavingPool,
    ) -> BoxFuture<'_, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let id = field::put_id(id);
            let may_leave_pool = leaving == LeavingPool::Allow;
            let request = v1::UpdateVolumeLabelsRequest {
                request_id: request_id(),
                id,
                set,
                remove,
                may_leave_pool,
            };
            Ok(call!(self.control().update_volume_labels(request))?.warnings)
        })
    }

    /// Makes the node's volume `copy` the current copy. Returns the warnings for the user.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node has no such volume, or because of `writers`.
    pub fn adopt_volume<'a>(
        &'a self,
        id: VolumeId,
        node: NodeId,
        copy: &'a str,
        writers: Writers,
    ) -> BoxFuture<'a, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let request = v1::AdoptVolumeRequest {
                request_id: request_id(),
                id: field::put_id(id),
                node: field::put_id(node),
                copy: copy.to_owned(),
                force: writers == Writers::Stop,
            };
            Ok(call!(self.control().adopt_volume(request))?.warnings)
        })
    }

    /// Lets a volume start empty. Returns the warnings for the user.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] for the scope `per-node`, or because of `writers`.
    pub fn reset_volume(
        &self,
        id: VolumeId,
        writers: Writers,
    ) -> BoxFuture<'_, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let id = field::put_id(id);
            let force = writers == Writers::Stop;
            let request = v1::ResetVolumeRequest { request_id: request_id(), id, force };
            Ok(call!(self.control().reset_volume(request))?.warnings)
        })
    }

    /// Makes the managers forget a volume, and deletes no data. Returns the warnings for the user.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] while a service mounts the volume.
    pub fn forget_volume(&self, id: VolumeId) -> BoxFuture<'_, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let request =
                v1::RemoveVolumeRequest { request_id: request_id(), id: field::put_id(id) };
            Ok(call!(self.control().remove_volume(request))?.warnings)
        })
    }
}
