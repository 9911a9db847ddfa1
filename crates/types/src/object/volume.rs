//! A volume that services mount, and its copies on nodes.
//!
//! Managers record which copy holds the data. Nodes report the copies that they have, and start a
//! task only on the recorded one. See `docs/decisions/0017-volumes.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Meta;
use super::lease::VolumeLease;
use super::spare_copy::SpareRole;
use super::volume_folder::{ReportedFolder, VolumeFolder};
use super::volume_image::{ImageGuard, ImageRecord};
use super::volume_operation::{
    Operation, OperationKind, OperationPhase, ReleasePoint, VolumeActivity,
};
use crate::spec::Annotations;
use crate::timeline::Position;
use crate::volume_names::original;
use crate::volume_policy::{SHARED_LABEL, VolumePolicy};
use crate::{CopyId, NodeId, Timestamp, VolumeId};

/// Label of a volume that sets its [`VolumeScope`].
pub const SCOPE_LABEL: &str = "swarm.volume.scope";
/// Label of a service. Its only value, [`COMPOSE_RULES`], gives its volumes the rules of Docker
/// Compose: the default scope is `single`, and anonymous volumes outlive their tasks.
pub const RULES_LABEL: &str = "swarm.volumes";
/// Value of [`RULES_LABEL`].
pub const COMPOSE_RULES: &str = "compose";
/// Maximum number of volumes that a node reports.
pub const MAX_REPORTED: usize = 2_000;

/// A named volume that a service mounts or has mounted.
///
/// The object holds no data. It records which node has the data, so that the scheduler places tasks
/// there and a task never starts on an empty or outdated copy. Managers create it when a task first
/// mounts the name, and it outlives the service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Volume {
    /// Nodes store it in each [`CopyMark`], which tells this volume's copies from those of an
    /// earlier volume with the same name.
    pub id: VolumeId,
    /// Versions and times.
    pub meta: Meta,
    /// Its name, which is case-sensitive, and the labels in force. Where they differ from
    /// [`Self::declared`], a command has overridden the declaration.
    pub annotations: Annotations,
    /// The labels that deploys and mounts have last declared, including the scope. No rollback or restore
    /// changes them.
    pub declared: BTreeMap<String, String>,
    /// The stack of the service that first named it, or the one that has adopted it; empty without one.
    pub stack: String,
    /// Its stacks before each adoption, with an empty name for none. Its earlier snapshots and backups
    /// have these names.
    pub former_stacks: Vec<String>,
    /// Whether the cluster has one copy, or each node has its own.
    pub scope: VolumeScope,
    /// The slot of the task that first named it. Names with `{{.Task.Slot}}` depend on it.
    pub slot: u64,
    /// Path in the container of an anonymous volume that outlives its tasks; empty for others.
    pub anonymous_path: String,
    /// The host folder that has its files; `None` if they are in the node's directory of volumes.
    pub folder: Option<VolumeFolder>,
    /// The node of its copy; `None` before the first assignment, and for the scope `per-node`.
    pub node: Option<NodeId>,
    /// Host name of that node once it is removed from the cluster; empty before.
    pub removed_hostname: String,
    /// Starts at 1, and grows whenever another copy becomes the current one.
    pub generation: u64,
    /// The copy that holds the data.
    pub copy: CurrentCopy,
    /// The images that ran on the data, as last reported. The next copy inherits them.
    pub images: Vec<ImageRecord>,
    /// Moves, backups and standby copies.
    pub activity: VolumeActivity,
}

impl Volume {
    /// The name that mounts use, with placeholders expanded. It is case-sensitive.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.annotations.name
    }

    /// Its backups and standby copies.
    #[must_use]
    pub fn policy(&self) -> &VolumePolicy {
        &self.annotations.fields.policy
    }

    /// How long its snapshots are kept; `None` unless it asks for history itself.
    #[must_use]
    pub fn history(&self) -> Option<Duration> {
        if self.scope != VolumeScope::Single {
            return None;
        }
        self.policy().history.max(self.activity.min_history)
    }

    /// True if it, and so its group, must be in its node's pool.
    #[must_use]
    pub fn needs_pool(&self) -> bool {
        self.policy().needs_pool() || self.history().is_some()
    }

    /// True if the mark is of a later generation of this volume, as after a restore of the cluster.
    /// A generation that no sequence of commands reaches is forged, and does not count.
    #[must_use]
    pub fn is_older_than(&self, mark: &CopyMark) -> bool {
        let lead = mark.generation.saturating_sub(self.generation);
        mark.volume == self.id && (1..=u64::from(u16::MAX)).contains(&lead)
    }

    /// The state that its current copy has at that time of its node's clock.
    #[must_use]
    pub const fn position_at(&self, time: Timestamp) -> Position {
        Position { volume: self.id, generation: self.generation, time }
    }

    /// The mark of its current copy, as last reported.
    #[must_use]
    pub const fn mark(&self) -> Option<CopyMark> {
        let CurrentCopy::Recorded { id, revision } = self.copy else { return None };
        Some(CopyMark { volume: self.id, generation: self.generation, id, revision })
    }

    /// The copy that a task must find on its node; `None` for the scope `per-node`.
    #[must_use]
    pub fn required_copy(&self) -> Option<RequiredCopy> {
        (self.scope == VolumeScope::Single).then(|| RequiredCopy {
            volume: self.id,
            generation: self.generation,
            copy: self.copy.clone(),
            needs_pool: self.needs_pool(),
            log: self.policy().log.clone(),
            folder: self.folder.clone(),
        })
    }

    /// True if the volume with that name and mark on the node has the data of this `single` volume.
    #[must_use]
    pub fn is_current_copy(&self, node: NodeId, name: &str, mark: Option<CopyMark>) -> bool {
        if self.node != Some(node) {
            return false;
        }
        let Some(required) = self.required_copy() else { return false };
        matches!(&self.copy, CurrentCopy::Adopted(source) if source == name)
            || (name == self.name() && mark.is_some_and(|mark| required.accepts(&mark)))
    }

    /// True if the volume `name` on `node` is not the current copy of this `single` volume, whose data is on
    /// `home`. Revisions are not compared: a mark and the volume may have been read at different times.
    #[must_use]
    pub fn is_other_copy(&self, home: Option<NodeId>, node: NodeId, name: &str) -> bool {
        let current_name = match &self.copy {
            CurrentCopy::Empty => None,
            CurrentCopy::Adopted(source) => Some(source.as_str()),
            CurrentCopy::Initial | CurrentCopy::Recorded { .. } => Some(self.name()),
        };
        self.scope == VolumeScope::Single && (home, current_name) != (Some(node), Some(name))
    }

    /// True for any copy of this volume: the current one, an old or unfinished one, or that of one node.
    #[must_use]
    pub fn has_copy(&self, copy: &ReportedVolume) -> bool {
        let is_named = copy.name == self.name() || original(&copy.name) == Some(self.name());
        // The mark of a copy that has not become current may name no volume yet.
        match copy.mark {
            Some(mark) if mark.volume != VolumeId::MIN => mark.volume == self.id,
            _ => is_named && !copy.is_unmanaged,
        }
    }

    /// The role of the volume `name` on `node` for this volume; `None` if it has none.
    #[must_use]
    pub fn copy_role(&self, node: NodeId, name: &str, mark: Option<CopyMark>) -> Option<CopyRole> {
        let standby = self.activity.standby.as_ref().filter(|it| it.node == node);
        if standby.is_some_and(|it| it.name == name) {
            return Some(CopyRole::Standby);
        }
        match self.spare_copy(node, name, mark).map(|it| &it.role) {
            Some(SpareRole::Moved { .. }) => return Some(CopyRole::Moved),
            // It stays if it has later writes, and is then a stale copy.
            Some(SpareRole::FailedOver { .. }) | None => {}
            Some(_) => return Some(CopyRole::Obsolete),
        }
        let operation = self.operations().find(|it| it.node == node && it.copy == name);
        operation.map(|_| CopyRole::Incoming)
    }

    /// The running operations. A standby round and a restore point come last.
    pub fn operations(&self) -> impl Iterator<Item = &Operation> {
        let activity = &self.activity;
        activity.operation.iter().chain(&activity.standby_round).chain(&activity.snapshot)
    }

    /// Whether its last restore point [is repeated](ReleasePoint::is_repeated).
    #[must_use]
    pub fn repeats_restore_point(&self) -> bool {
        self.activity.release_point.as_ref().is_some_and(ReleasePoint::is_repeated)
    }

    /// The first of [`Self::operations`].
    #[must_use]
    pub fn operation(&self) -> Option<&Operation> {
        self.operations().next()
    }

    /// The operation during which no task may be assigned with this volume. A restore into a volume
    /// without data blocks from its start, because a task would start empty.
    #[must_use]
    pub fn blocking_operation(&self) -> Option<&Operation> {
        let blocks = |it: &&Operation| it.phase != OperationPhase::Copying || !self.copy.has_data();
        self.operation().filter(|it| it.kind.switches_copy()).filter(blocks)
    }

    /// Why the volume accepts no other change now, for the user; `None` without an operation. A restore
    /// point delays nothing: it fails if the volume changes.
    #[must_use]
    pub fn busy_reason(&self) -> Option<String> {
        let name = self.name();
        let kind = self.operation().filter(|it| it.kind != OperationKind::Snapshot)?.kind.as_str();
        Some(format!(
            "volume {name} is busy: its {kind} is in progress; wait for it, or run `swarm volume \
             cancel {name}`"
        ))
    }
}

/// Why the cluster has a copy that no task uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CopyRole {
    /// The recorded standby copy.
    Standby,
    /// A running operation writes the copy, or will make it current.
    Incoming,
    /// The source of a move or a conversion, which the leader removes after 7 days.
    Moved,
    /// Any other [spare copy](super::spare_copy). Its node removes it.
    Obsolete,
}

/// How many copies of a volume the cluster has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VolumeScope {
    /// One copy. Every task that mounts the volume runs on its node.
    Single,
    /// Docker's rule: each node has a copy of its own, which starts empty.
    PerNode,
}

impl VolumeScope {
    /// The value of [`SCOPE_LABEL`].
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Single => "single",
            Self::PerNode => "per-node",
        }
    }

    /// Parses a value of [`SCOPE_LABEL`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Single, Self::PerNode].into_iter().find(|scope| scope.as_str() == text)
    }

    /// The scope that the labels of a local volume set; `None` without a valid [`SCOPE_LABEL`].
    #[must_use]
    pub fn of_labels(labels: &BTreeMap<String, String>) -> Option<Self> {
        Self::parse(labels.get(SCOPE_LABEL)?)
    }
}

/// True if the volumes of the service have the rules of Docker Compose.
#[must_use]
pub fn has_compose_rules(service: &Annotations) -> bool {
    service.fields.compose_volumes
}

/// True for 2 to 255 letters, digits, `_`, `.` and `-` that begin with a letter or digit. This is
/// Docker's rule; no such name is a path or begins with a dot.
#[must_use]
pub fn is_volume_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
    let begins_well = name.bytes().next().is_some_and(|byte| byte.is_ascii_alphanumeric());
    begins_well && (2..=255).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// True for the key of a volume's label that is an option of Swarm. The option belongs to the
/// [`Volume`], so a change of it restarts no task.
#[must_use]
pub fn is_volume_option(key: &str) -> bool {
    key.starts_with("swarm.volume.") || key.starts_with("swarm.backup.")
}

/// The labels that a service sets for its host folders and automatic volumes, which no file can label.
#[must_use]
pub fn labels_for_volumes(service: &Annotations) -> BTreeMap<String, String> {
    if service.fields.policy == VolumePolicy::default() {
        return BTreeMap::new();
    }
    let mut labels = service.labels.clone();
    labels.retain(|key, _| is_volume_option(key) && key != SCOPE_LABEL);
    labels
}

/// The key of a label about backups, standby copies or moves. Those need one current copy.
#[must_use]
pub fn copy_option(labels: &BTreeMap<String, String>) -> Option<&str> {
    labels.keys().map(String::as_str).find(|key| is_copy_option(key))
}

/// True for a key that [`copy_option`] finds.
#[must_use]
pub fn is_copy_option(key: &str) -> bool {
    is_volume_option(key) && !matches!(key, SCOPE_LABEL | SHARED_LABEL)
}

/// The authoritative copy of a `single` volume.
///
/// Tasks start only in state `Recorded`. The other variants tell the node which copy to create or
/// adopt; its report then changes the state to `Recorded`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CurrentCopy {
    /// No task has started yet. The node uses its volume of that name, or creates one.
    Initial,
    /// A user has reset the volume. The node creates an empty copy, and keeps its old one.
    Empty,
    /// The node's volume with this name has the data.
    Adopted(String),
    /// The node has reported the copy.
    Recorded {
        /// Id of the copy.
        id: CopyId,
        /// Highest [`CopyMark::revision`] that the node has reported.
        revision: u64,
    },
}

impl CurrentCopy {
    /// False while no data exists that a task would have to follow.
    #[must_use]
    pub const fn has_data(&self) -> bool {
        matches!(self, Self::Adopted(_) | Self::Recorded { .. })
    }
}

/// Identity of a copy. The node stores it beside the files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CopyMark {
    /// The volume.
    pub volume: VolumeId,
    /// The generation of the volume in which the copy became current.
    pub generation: u64,
    /// A random id that the node draws.
    pub id: CopyId,
    /// Grows when a task starts or ends on the copy. A disk that was restored from a snapshot has a
    /// lower one than the managers have recorded.
    pub revision: u64,
}

/// The copy that a task must find on its node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RequiredCopy {
    /// The volume.
    pub volume: VolumeId,
    /// Its generation.
    pub generation: u64,
    /// Its current copy.
    pub copy: CurrentCopy,
    /// A new, empty copy must be in the pool.
    pub needs_pool: bool,
    /// The directory of a pooled copy that belongs outside the pool.
    pub log: Option<String>,
    /// As [`Volume::folder`].
    pub folder: Option<VolumeFolder>,
}

impl RequiredCopy {
    /// True if the mark belongs to the current copy, and is not older than the recorded revision.
    #[must_use]
    pub fn accepts(&self, mark: &CopyMark) -> bool {
        let is_recorded_copy = match self.copy {
            CurrentCopy::Recorded { id, revision } => mark.id == id && mark.revision >= revision,
            CurrentCopy::Initial | CurrentCopy::Empty | CurrentCopy::Adopted(_) => true,
        };
        mark.volume == self.volume && mark.generation == self.generation && is_recorded_copy
    }
}

/// A named volume on a node, as the node reports it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReportedVolume {
    /// Its name on the node.
    pub name: String,
    /// Its options name a server, a folder of the host or tmpfs, so Swarm does not own its data.
    pub is_unmanaged: bool,
    /// The stack that its labels name; empty without one.
    pub stack: String,
    /// The scope that its labels set.
    pub scope: Option<VolumeScope>,
    /// `None` if it has never been the copy of a `single` volume.
    pub mark: Option<CopyMark>,
    /// A running container without a service may write to this marked copy.
    pub has_container_writer: bool,
    /// While a backup or an export of this plain directory freezes its containers: the limit of that
    /// pause. Otherwise zero.
    pub announced_pause: Duration,
    /// Its files are in the node's pool.
    pub is_pooled: bool,
    /// It is a marked plain directory without any file or folder.
    pub is_empty: bool,
    /// The directory of this pooled volume that is outside the pool.
    pub log: Option<String>,
    /// Why its log outside the pool cannot be used.
    pub log_damage: Option<String>,
    /// The directory that the last start wanted outside the pool, while it has no files.
    pub missing_log: Option<String>,
    /// A busy directory that would be faster outside the pool. It is reported for one day.
    pub busy_log: Option<String>,
    /// `None` unless its files are in a host folder.
    pub folder: Option<ReportedFolder>,
    /// The images that ran on this copy.
    pub images: Vec<ImageRecord>,
}

/// A volume and its mount point in a container.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeMount {
    /// Name of the volume, without placeholders.
    pub name: String,
    /// Target of the mount as the spec has it, or the path of an image's `VOLUME`. Empty for a host folder, which the
    /// task mounts by its path.
    pub target: String,
}

impl VolumeMount {
    /// For the volume of a host folder.
    #[must_use]
    pub const fn of_folder(name: String) -> Self {
        Self { name, target: String::new() }
    }
}

/// A volume of an assigned task.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TaskVolume {
    /// The volume and its place.
    pub mount: VolumeMount,
    /// `None` for the scope `per-node`.
    pub copy: Option<RequiredCopy>,
    /// `None` for the scope `per-node`, for a read-only mount, and for an attached command on a
    /// volume that is not shared.
    pub image_guard: Option<ImageGuard>,
    /// `None` unless the volume has automatic failover.
    pub lease: Option<VolumeLease>,
}

impl TaskVolume {
    /// As [`Volume::folder`].
    #[must_use]
    pub fn folder(&self) -> Option<&VolumeFolder> {
        self.copy.as_ref()?.folder.as_ref()
    }
}

/// The labels of a mount that [`Volume::declared`] records: all but the bookkeeping of Docker and Swarm.
#[must_use]
pub fn declared_labels(labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let is_internal = |key: &str| key.starts_with("com.docker.") || key.starts_with("swarm.");
    let mut declared = labels.clone();
    declared.retain(|key, _| is_volume_option(key) || !is_internal(key));
    declared
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn required_copy_accepts_only_the_recorded_copy_at_or_after_its_revision() {
        let current =
            CopyMark { volume: VolumeId::MIN, generation: 2, id: CopyId::MIN, revision: 5 };
        let copy = CurrentCopy::Recorded { id: current.id, revision: 5 };
        let required = RequiredCopy {
            volume: current.volume,
            generation: 2,
            copy,
            needs_pool: false,
            log: None,
            folder: None,
        };

        for (mark, is_accepted) in [
            (current, true),
            (CopyMark { revision: 6, ..current }, true),
            (CopyMark { revision: 4, ..current }, false),
            (CopyMark { generation: 1, ..current }, false),
            (CopyMark { generation: 3, ..current }, false),
            (CopyMark { id: CopyId::MAX, ..current }, false),
            (CopyMark { volume: VolumeId::MAX, ..current }, false),
        ] {
            assert_eq!(required.accepts(&mark), is_accepted, "{mark:?}");
        }
    }
}
