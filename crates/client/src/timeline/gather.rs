//! Reads a [`Timeline`] from the managers, the nodes and the backup repositories.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{BoxFuture, join_all};
use swarm_types::fault::OperationWarning;
use swarm_types::history::HistorySnapshot;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::VolumeScope;
use swarm_types::{Node, NodeId, Timestamp};

use super::{
    Choice, Gap, RestoreError, SavedState, Subject, Target, Timeline, TimelineVolume,
    UnchangedReason,
};
use crate::{Client, ClientError, ClusterVolume, Consistency, HistoryOf, RefusalCode};

/// How many nodes are asked at once.
const PARALLEL_NODES: usize = 32;
/// How many repositories are read at once. Each needs a process of restic.
const PARALLEL_REPOSITORIES: usize = 4;

/// Whether a timeline has the backups, which can take minutes to list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Backups {
    /// It has only history and old copies.
    Skip,
    /// Each volume's node reads them, or else the asked manager.
    Read,
    /// This node reads them.
    ReadOn(NodeId),
}

impl Client {
    /// Lists the saved states. A node or repository that doesn't answer becomes a [`Gap`].
    ///
    /// # Errors
    ///
    /// The managers don't answer, or the caller may not use the data.
    pub fn timeline<'a>(
        &'a self,
        subject: &'a Subject,
        backups: Backups,
    ) -> BoxFuture<'a, Result<Timeline, ClientError>> {
        Box::pin(async move {
            let leader = self.info().await?.leader;
            let consistency = leader.map_or(Consistency::Stale, |_| Consistency::Linearizable);
            // An old copy turns into a snapshot. In this order, at least one of them is seen.
            let volumes = self.cluster_volumes(consistency).await?.value;
            let nodes = self.nodes(consistency).await?.value;
            let mut services = BTreeSet::new();
            if let Subject::Stack(stack) = subject {
                let rows = self.services(consistency).await?.value;
                let all = rows.iter().map(|row| &row.service.spec.annotations);
                services.extend(all.filter(|it| it.stack() == stack).map(|it| it.name.clone()));
            }
            let mut timeline = Timeline::of_cluster(subject, &volumes, &nodes, &services);
            self.add_history(&mut timeline, &nodes).await?;
            match backups {
                Backups::Skip => {}
                Backups::Read => self.add_backups(&mut timeline, None).await?,
                Backups::ReadOn(node) => self.add_backups(&mut timeline, Some(node)).await?,
            }
            Ok(timeline)
        })
    }

    /// Adds the backups to a timeline that was read with [`Backups::Skip`].
    ///
    /// # Errors
    ///
    /// The daemon doesn't answer.
    pub fn add_backups<'a>(
        &'a self,
        timeline: &'a mut Timeline,
        reader: Option<NodeId>,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let names = timeline.needing_backups(&[]);
            self.add_backups_of(&names, timeline, reader).await
        })
    }

    /// Chooses a state for each volume, as [`Timeline::choose`]. Reads only the repositories of volumes
    /// that the history doesn't cover. A time that lists show for a snapshot selects that snapshot.
    ///
    /// # Errors
    ///
    /// As [`Self::timeline`] and [`Timeline::choose`].
    pub fn choose_states<'a>(
        &'a self,
        subject: &'a Subject,
        target: &'a Target,
        node: Option<NodeId>,
    ) -> BoxFuture<'a, Result<Choice, RestoreError>> {
        Box::pin(async move {
            if matches!(target, Target::At(time) if *time > Timestamp::now()) {
                return Err(RestoreError::Future);
            }
            let mut timeline = self.timeline(subject, Backups::Skip).await?;
            if let (Subject::Stack(stack), Target::BeforeRelease(_)) = (subject, target) {
                let deployments = self.deployments(stack, Consistency::Linearizable).await?;
                timeline.deployments = deployments.value;
                let rows = self.services(Consistency::Linearizable).await?.value;
                let services = Vec::from_iter(rows.into_iter().map(|row| row.service));
                timeline.find_repeats(&services);
            }
            let listed = timeline.listed_target(target);
            let names = timeline.repositories_for(listed.as_ref().unwrap_or(target), node);
            self.add_backups_of(&names, &mut timeline, node).await?;
            let listed = listed.or_else(|| timeline.listed_target(target));
            timeline.choose(listed.as_ref().unwrap_or(target), node)
        })
    }

    async fn add_history(
        &self,
        timeline: &mut Timeline,
        nodes: &[Node],
    ) -> Result<(), ClientError> {
        let mut asked = Vec::new();
        for node in nodes {
            let is_home =
                timeline.volumes.values().any(|it| it.has_history && it.node == Some(node.id));
            let has_old_copy = timeline.states.iter().any(|it| it.node == Some(node.id));
            let may_have_history = is_home || node.pool.is_some();
            if !is_ready(node) && (may_have_history || has_old_copy) {
                timeline.states.retain(|it| it.node != Some(node.id));
                timeline.gaps.push(gap(node, "the node is not ready".to_owned()));
            } else if may_have_history {
                asked.push(node);
            }
        }
        let subject = timeline.subject.clone();
        // Nodes file the earlier snapshots of an adopted volume under its former stack.
        let adopted = timeline
            .volumes
            .iter()
            .filter(|(_, volume)| !volume.former_stacks.is_empty() && volume.exclusion.is_none());
        let adopted = Vec::from_iter(adopted.map(|(name, _)| name.clone()));
        for batch in asked.chunks(PARALLEL_NODES) {
            let mut calls = Vec::new();
            for node in batch {
                calls.push(self.subject_history(node.id, &subject, &adopted));
            }
            let answers = join_all(calls).await;
            for (node, answer) in batch.iter().zip(answers) {
                match answer {
                    Ok(all) => {
                        timeline.add(all.into_iter().map(|it| SavedState::of_history(it, node)));
                    }
                    Err(error) if error.is_denied() => return Err(error),
                    Err(error) => timeline.gaps.push(gap(node, error.reason())),
                }
            }
        }
        Ok(())
    }

    async fn subject_history(
        &self,
        node: NodeId,
        subject: &Subject,
        adopted: &[String],
    ) -> Result<Vec<HistorySnapshot>, ClientError> {
        let stack = match subject {
            Subject::Stack(stack) => stack,
            Subject::Volume(name) => {
                return self.volume_history(node, HistoryOf::Volume(name)).await;
            }
        };
        let mut snapshots = self.volume_history(node, HistoryOf::Stack(stack)).await?;
        for name in adopted {
            snapshots.extend(self.volume_history(node, HistoryOf::Volume(name)).await?);
        }
        Ok(snapshots)
    }

    async fn add_backups_of(
        &self,
        names: &[String],
        timeline: &mut Timeline,
        reader: Option<NodeId>,
    ) -> Result<(), ClientError> {
        if names.is_empty() {
            return Ok(());
        }
        let here = self.info().await?.node;
        let here = here.ok_or_else(|| ClientError::NotFound {
            kind: "node",
            name: "self".to_owned(),
            similar: None,
        })?;
        for batch in names.chunks(PARALLEL_REPOSITORIES) {
            let mut calls = Vec::new();
            for name in batch {
                let volume = timeline.volumes.get(name).filter(|it| it.is_node_ready);
                let node = reader.or(volume.and_then(|it| it.node)).unwrap_or(here);
                calls.push(self.volume_snapshots(node, name, None));
            }
            let answers = join_all(calls).await;
            for (name, answer) in batch.iter().zip(answers) {
                match answer {
                    Ok(all) => {
                        timeline.add(all.into_iter().map(|it| SavedState::of_backup(name, it)));
                    }
                    Err(error) if error.refusal_code() == Some(RefusalCode::NoRepository) => {}
                    Err(error) => {
                        let why = error.to_string();
                        timeline.gaps.push(Gap::Repository { volume: name.clone(), why });
                    }
                }
            }
        }
        Ok(())
    }
}

impl Timeline {
    /// The subject's volumes and old copies. `services` are the names of a stack's services.
    pub(super) fn of_cluster(
        subject: &Subject,
        volumes: &[ClusterVolume],
        nodes: &[Node],
        services: &BTreeSet<String>,
    ) -> Self {
        let mut timeline = Self {
            subject: subject.clone(),
            volumes: BTreeMap::new(),
            states: Vec::new(),
            gaps: Vec::new(),
            deployments: Vec::new(),
            repeats: BTreeSet::new(),
        };
        if let Subject::Volume(name) = subject {
            // The repository outlives the volume.
            timeline.volumes.insert(name.clone(), TimelineVolume::default());
        }
        for tracked in volumes {
            let is_own = match subject {
                Subject::Stack(stack) => tracked.volume.stack == *stack,
                Subject::Volume(name) => tracked.volume.name() == name,
            };
            if !is_own && !tracked.services.iter().any(|it| services.contains(it)) {
                continue;
            }
            let mut volume = describe(tracked, volumes, nodes);
            if is_own {
                let old = nodes.iter().flat_map(|node| SavedState::of_old_copies(tracked, node));
                timeline.states.extend(old);
            } else {
                volume.exclusion = Some(UnchangedReason::External);
            }
            timeline.volumes.insert(tracked.volume.name().to_owned(), volume);
        }
        timeline
    }

    /// The names of the volumes that the stack mounts, but that don't belong to it.
    #[must_use]
    pub fn outside_volumes(&self) -> Vec<String> {
        let volumes = self.volumes.iter();
        let outside = volumes.filter(|(_, it)| it.exclusion == Some(UnchangedReason::External));
        outside.map(|(name, _)| name.clone()).collect()
    }

    /// Adds the states that belong to the subject. A snapshot replaces the old copy that it was made from.
    pub(super) fn add(&mut self, states: impl Iterator<Item = SavedState>) {
        for mut state in states {
            // An adopted volume brings its earlier states along. Their revisions aren't this stack's.
            if let Some(volume) = self.volumes.get(&state.volume)
                && volume.exclusion != Some(UnchangedReason::External)
                && volume.former_stacks.contains(&state.stack)
            {
                state.stack.clone_from(&volume.stack);
                state.revision = None;
            }
            if matches!(&self.subject, Subject::Stack(stack) if state.stack != *stack) {
                continue;
            }
            self.volumes.entry(state.volume.clone()).or_default();
            self.states.retain(|it| {
                it.node != state.node || it.id != state.id || it.volume != state.volume
            });
            self.states.push(state);
        }
    }
}

fn describe(tracked: &ClusterVolume, all: &[ClusterVolume], nodes: &[Node]) -> TimelineVolume {
    let volume = &tracked.volume;
    let group = group_of(tracked, all);
    let warning = volume.activity.release_point.as_ref().and_then(|it| it.warning.as_ref());
    let backup = volume.activity.last_backup.as_ref().filter(|it| !it.is_partial);
    TimelineVolume {
        created_at: Some(volume.meta.wall_created_at()),
        stack: volume.stack.clone(),
        former_stacks: volume.former_stacks.clone(),
        node: tracked.node,
        is_node_ready: nodes.iter().any(|it| Some(it.id) == tracked.node && is_ready(it)),
        mates: group.iter().skip(1).map(|it| it.volume.name().to_owned()).collect(),
        has_history: group.iter().any(|it| it.volume.history().is_some()),
        last_backup: backup.map(|it| it.taken_at),
        lacks_last_point: matches!(warning, Some(OperationWarning::NoRestorePoint { .. })),
        exclusion: (volume.scope == VolumeScope::PerNode).then_some(UnchangedReason::PerNode),
    }
}

/// The volume, followed by those that one slot of a service mounts with it, directly or through another one.
fn group_of<'v>(first: &'v ClusterVolume, all: &'v [ClusterVolume]) -> Vec<&'v ClusterVolume> {
    let mut group = vec![first];
    let is_near = |it: &&ClusterVolume| {
        it.node.is_some() && it.node == first.node && it.volume.slot == first.volume.slot
    };
    while let Some(mate) = all.iter().filter(is_near).find(|other| {
        group.iter().all(|it| it.volume.name() != other.volume.name())
            && group.iter().flat_map(|it| &it.services).any(|it| other.services.contains(it))
    }) {
        group.push(mate);
    }
    group
}

fn is_ready(node: &Node) -> bool {
    node.status.state == NodeState::Ready
}

fn gap(node: &Node, why: String) -> Gap {
    Gap::Node { id: node.id, host: node.description.hostname.clone(), why }
}
