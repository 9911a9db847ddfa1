//! Chooses the state to which each volume goes back in a restore, a data rollback or a fork.
//!
//! Nodes and repositories own the lists of states, so the caller brings them. The replicated state adds what
//! only the managers know: the volumes' groups and [`Lineage`], and the stack's releases. A restore checks
//! each chosen state again, so a forged list gains nothing. Start reading at [`choice`].

mod choice;
mod error;
mod listed;
mod release;
mod repeat;
#[cfg(test)]
mod tests;
mod warnings;

use std::collections::BTreeMap;

use swarm_state::Snapshot;
use swarm_types::fault::OperationWarning;
use swarm_types::object::deployment::DeploymentView;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::VolumeScope;
use swarm_types::timeline::{
    Choice, Gap, Lineage, SavedState, StateKind, Subject, Target, UnchangedReason,
};
use swarm_types::{ClockReading, NodeId, Timestamp};

use crate::data::placement::group::VolumeGroup;
use crate::facts::stack::services_of;
use crate::{VolumeStatus, deployment_view, volume_statuses};
pub use error::ChoiceError;
use repeat::{Repeat, find_repeats};

/// What a user wants to go back to, and the states that exist.
#[derive(Clone, Debug)]
pub struct ChoiceRequest {
    /// The stack or volume.
    pub subject: Subject,
    /// The time, snapshot or release.
    pub target: Target,
    /// Gets a single volume, or those of a stack's volumes whose own node doesn't answer.
    pub node: Option<NodeId>,
    /// The subject's states. A snapshot that two nodes keep is listed twice. Those that an adopted volume
    /// brought along name its present stack, and no revision.
    pub states: Vec<SavedState>,
    /// What could not be read.
    pub gaps: Vec<Gap>,
}

/// The names of the volumes whose backups could change the choice, for a request that has no backups yet.
/// `may_read` says whether the caller may see a stack.
#[must_use]
pub fn repositories_to_read(
    view: &Snapshot,
    request: &ChoiceRequest,
    may_read: &dyn Fn(&str) -> bool,
) -> Vec<String> {
    let timeline = Timeline::of(view, request, may_read);
    let listed = timeline.listed_target(&request.target);
    timeline.repositories_for(listed.as_ref().unwrap_or(&request.target), request.node)
}

/// Chooses a state for each volume. A time that lists show for a snapshot selects that snapshot. `may_read`
/// says whether the caller may see a stack; the volumes and releases of other stacks are left out.
///
/// # Errors
///
/// No volume has a state for the target, or the state would not be what the user means.
pub fn choose_states(
    view: &Snapshot,
    request: &ChoiceRequest,
    may_read: &dyn Fn(&str) -> bool,
) -> Result<Choice, ChoiceError> {
    let timeline = Timeline::of(view, request, may_read);
    let listed = timeline.listed_target(&request.target);
    timeline.choose(listed.as_ref().unwrap_or(&request.target), request.node)
}

/// The saved states of a stack or a volume, with what the managers know about them.
#[derive(Clone, Debug)]
struct Timeline {
    subject: Subject,
    /// The leader's time at the last change of the state. No rewind is later.
    now: Timestamp,
    /// By name, including removed volumes that still have history.
    volumes: BTreeMap<String, TimelineVolume>,
    states: Vec<SavedState>,
    gaps: Vec<Gap>,
    /// The deployments of a stack. Only read for [`Target::BeforeRelease`].
    deployments: Vec<DeploymentView>,
    /// The revisions among them that changed no spec, and only ran something again.
    repeats: BTreeMap<u64, Repeat>,
}

/// What a choice needs to know about a volume. A removed volume has the default.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct TimelineVolume {
    /// When the managers created it.
    created_at: Option<Timestamp>,
    /// Its stack; empty without one.
    stack: String,
    /// The node of its current copy.
    node: Option<NodeId>,
    /// Whether that node is ready.
    is_node_ready: bool,
    /// The other volumes that tasks mount together with it.
    mates: Vec<String>,
    /// Whether it or one of its mates asks for history.
    has_history: bool,
    /// The time of the last backup of the whole volume that the managers know of.
    last_backup: Option<Timestamp>,
    /// Whether the last release started without a restore point of it.
    lacks_last_point: bool,
    /// Whether each node has its own copy, or it belongs to another stack.
    exclusion: Option<UnchangedReason>,
    /// The restores and failovers that took it back in time.
    lineage: Lineage,
}

impl Timeline {
    fn new(subject: Subject) -> Self {
        let mut volumes = BTreeMap::new();
        if let Subject::Volume(name) = &subject {
            // The repository outlives the volume.
            volumes.insert(name.clone(), TimelineVolume::default());
        }
        Self {
            subject,
            now: Timestamp::default(),
            volumes,
            states: Vec::new(),
            gaps: Vec::new(),
            deployments: Vec::new(),
            repeats: BTreeMap::new(),
        }
    }

    /// Combines the request's states with what the managers know about the subject's volumes and releases.
    fn of(view: &Snapshot, request: &ChoiceRequest, may_read: &dyn Fn(&str) -> bool) -> Self {
        let mut timeline = Self::new(request.subject.clone());
        timeline.now = clock(view).wall();
        // Only a stack that the caller may see has services here.
        let mut services = BTreeMap::new();
        if let Subject::Stack(stack) = &request.subject
            && may_read(stack)
        {
            services = services_of(view, stack);
            if matches!(request.target, Target::BeforeRelease(_)) {
                let deployments = Vec::from_iter(view.deployments_of(stack).map(AsRef::as_ref));
                timeline.deployments =
                    deployments.iter().map(|it| deployment_view(view, it)).collect();
                timeline.repeats = find_repeats(&deployments, &services);
            }
        }
        for status in volume_statuses(view).iter().filter(|it| may_read(&it.volume.stack)) {
            let name = status.volume.name();
            let is_own = match &request.subject {
                Subject::Stack(stack) => status.volume.stack == *stack,
                Subject::Volume(wanted) => name == wanted,
            };
            if is_own {
                timeline.volumes.insert(name.to_owned(), describe(view, status));
            } else if status.services.iter().any(|it| services.contains_key(it.as_str())) {
                // The stack mounts it, but doesn't own it.
                let exclusion = Some(UnchangedReason::External);
                let volume = TimelineVolume { exclusion, ..describe(view, status) };
                timeline.volumes.insert(name.to_owned(), volume);
            }
        }
        timeline.add(request.states.iter().cloned());
        timeline.gaps.clone_from(&request.gaps);
        timeline
    }

    /// Adds the states, and an entry for each removed volume among them.
    fn add(&mut self, states: impl Iterator<Item = SavedState>) {
        for state in states {
            self.volumes.entry(state.volume.clone()).or_default().lineage.agree_with(&state);
            self.states.push(state);
        }
    }

    /// The names of the volumes that the stack mounts, but that don't belong to it.
    fn outside_volumes(&self) -> Vec<String> {
        let volumes = self.volumes.iter();
        let outside = volumes.filter(|(_, it)| it.exclusion == Some(UnchangedReason::External));
        outside.map(|(name, _)| name.clone()).collect()
    }

    /// Why that node has not listed its history; `None` if it has.
    fn node_gap(&self, node: Option<NodeId>) -> Option<&Gap> {
        self.gaps.iter().find(|gap| matches!(gap, Gap::Node { id, .. } if Some(*id) == node))
    }
}

fn clock(view: &Snapshot) -> ClockReading {
    ClockReading { now: view.at(), ahead: view.clock_ahead() }
}

/// What a choice needs to know about a volume that exists.
fn describe(view: &Snapshot, status: &VolumeStatus) -> TimelineVolume {
    let volume = &*status.volume;
    let group = VolumeGroup::of(view, volume);
    // A group can be split over nodes. A task can only mount the volumes on one node together.
    let mates =
        group.volumes.iter().filter(|other| other.id != volume.id && other.node == volume.node);
    let node = status.node.and_then(|id| view.node(&id));
    let warning = volume.activity.release_point.as_ref().and_then(|it| it.warning.as_ref());
    let full_backup = volume.activity.last_backup.as_ref().filter(|backup| !backup.is_partial);
    TimelineVolume {
        created_at: Some(volume.meta.wall_created_at()),
        stack: volume.stack.clone(),
        node: status.node,
        is_node_ready: node.is_some_and(|it| it.status.state == NodeState::Ready),
        mates: mates.map(|it| it.name().to_owned()).collect(),
        has_history: group.history().is_some(),
        last_backup: full_backup.map(|backup| backup.taken_at),
        lacks_last_point: matches!(warning, Some(OperationWarning::NoRestorePoint { .. })),
        exclusion: (volume.scope == VolumeScope::PerNode).then_some(UnchangedReason::PerNode),
        lineage: Lineage::as_of(volume, clock(view)),
    }
}
