//! Reads a [`Timeline`] from the managers, the nodes and the backup repositories.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{BoxFuture, join_all};
use swarm_types::history::HistorySnapshot;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::VolumeScope;
use swarm_types::{Node, NodeId};

use super::{Gap, SavedState, Subject, Timeline, TimelineVolume};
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
            let consistency = self.best_consistency().await?;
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
            let own = timeline
                .volumes
                .iter()
                .filter(|(name, _)| !timeline.outside_volumes.contains(*name));
            let single = own.filter(|(_, volume)| !volume.is_per_node);
            let names = Vec::from_iter(single.map(|(name, _)| name.clone()));
            self.add_backups_of(&names, timeline, reader).await
        })
    }

    /// Snapshots can be listed and chosen without a quorum too.
    pub(super) async fn best_consistency(&self) -> Result<Consistency, ClientError> {
        let leader = self.info().await?.leader;
        Ok(leader.map_or(Consistency::Stale, |_| Consistency::Linearizable))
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
            .filter(|(_, volume)| !volume.former_stacks.is_empty() && !volume.is_per_node);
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

    pub(super) async fn add_backups_of(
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
    /// The subject's volumes and old copies. `services` has the names of a stack's services.
    pub(super) fn of_cluster(
        subject: &Subject,
        volumes: &[ClusterVolume],
        nodes: &[Node],
        services: &BTreeSet<String>,
    ) -> Self {
        let mut timeline = Self {
            subject: subject.clone(),
            volumes: BTreeMap::new(),
            outside_volumes: BTreeSet::new(),
            states: Vec::new(),
            gaps: Vec::new(),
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
            if !is_own {
                if tracked.services.iter().any(|service| services.contains(service)) {
                    timeline.outside_volumes.insert(tracked.volume.name().to_owned());
                }
                continue;
            }
            let old =
                nodes.iter().flat_map(|node| SavedState::of_old_copies(&tracked.volume, node));
            timeline.states.extend(old);
            let volume = TimelineVolume {
                node: tracked.node,
                is_node_ready: nodes.iter().any(|it| Some(it.id) == tracked.node && is_ready(it)),
                has_history: tracked.history.is_some(),
                is_per_node: tracked.volume.scope == VolumeScope::PerNode,
                stack: tracked.volume.stack.clone(),
                former_stacks: tracked.volume.former_stacks.clone(),
            };
            timeline.volumes.insert(tracked.volume.name().to_owned(), volume);
        }
        timeline
    }

    /// Adds the states that belong to the subject. A snapshot replaces the old copy that it was made from.
    pub(super) fn add(&mut self, states: impl Iterator<Item = SavedState>) {
        for mut state in states {
            // An adopted volume brings its earlier states along. Their revisions aren't this stack's.
            if let Some(volume) = self.volumes.get(&state.volume)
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

fn is_ready(node: &Node) -> bool {
    node.status.state == NodeState::Ready
}

fn gap(node: &Node, why: String) -> Gap {
    Gap::Node { id: node.id, host: node.description.hostname.clone(), why }
}
