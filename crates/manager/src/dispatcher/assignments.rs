//! `Assignments`: sends a node all of its tasks first, and then the changes.
//!
//! A node gets every assigned task that still exists. Ended tasks are included, and the node
//! removes their containers when the reaper deletes the task. A task is sent again after a decision
//! of the managers, but not after a report of its own node.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_proto::shared::TemplateWriter;
use swarm_proto::v1::assignment_update::Update;
use swarm_proto::v1::assignments_message::Kind;
use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use swarm_types::{NodeId, Task, TaskId, TaskState};
use tokio::sync::mpsc;
use tonic::Status;
use tonic::codegen::Bytes;

use super::message_body::{Messages, encode};
use super::networks::{NetworkChanges, SentNetworks};
use super::payloads::SentPayloads;
use super::proxy::SentProxy;
use super::sessions::{ChangeQueue, ChangeSet, Session};
use super::{IN_FLIGHT, closed, volume_jobs};
use crate::Core;

pub(super) fn stream(core: Arc<Core>, live: Arc<Session>, networks: SentNetworks) -> Messages {
    let (sender, receiver) = mpsc::channel(IN_FLIGHT);
    let queue = live.begin_stream();
    core.tracker.clone().spawn(async move {
        // The stream must end even if the node does not read it.
        let why = tokio::select! {
            biased;
            () = live.closed.cancelled() => closed(&core),
            () = queue.replaced.cancelled() => Status::aborted("a newer stream replaced this one"),
            () = feed(&core, &live, &queue, networks, &sender) => return,
        };
        let _ = sender.try_send(Err(why));
    });
    receiver
}

/// Sends changes until the stream is closed.
async fn feed(
    core: &Core,
    live: &Session,
    queue: &ChangeQueue,
    mut networks: SentNetworks,
    sender: &mpsc::Sender<Result<Bytes, Status>>,
) {
    let mut sent = Sent::default();
    let mut proxy = SentProxy::default();
    loop {
        let pacer = tokio::select! {
            biased;
            () = sender.closed() => return,
            pacer = core.sessions.turn(queue) => pacer,
        };
        let changes = queue.take();
        let snapshot = core.raft.snapshot();
        // The message claims to contain all changes up to its index, so wait until the tables of
        // networks have them too.
        core.sessions.follows(snapshot.applied()).await;
        let changed = queue.take_networks();
        let networks = if changes == ChangeSet::default() {
            networks.compare(&mut core.sessions.networks(), &snapshot, live.node, &changed)
        } else {
            let proxy = proxy.next(&snapshot, live.node, &changes);
            let all = networks.compare_all(&mut core.sessions.networks(), &snapshot, live.node);
            NetworkChanges { proxy, ..all }
        };
        let has_networks = !networks.is_empty();
        let mut message = sent.next(&snapshot, live.node, &changes, networks);
        if message.is_none() {
            pacer.refund();
        }
        while let Some(next) = message {
            let is_task = |it: &&v1::AssignmentUpdate| matches!(it.update, Some(Update::Task(_)));
            let tasks = next.updates.iter().filter(is_task).count();
            let encoded = encode(&next).inspect(|bytes| pacer.sent(bytes.len(), tasks));
            if sender.send(encoded).await.is_err() {
                return;
            }
            core.metrics.assignments.inc();
            // Secrets and configs may need several messages.
            let changes = ChangeSet::default();
            let networks = NetworkChanges::default();
            message = sent.next(&snapshot, live.node, &changes, networks);
        }
        live.compared_networks(snapshot.applied(), has_networks);
    }
}

/// The tasks that were sent to the node, each with the version of its last decision.
#[derive(Debug, Default)]
pub struct Sent {
    tasks: BTreeMap<TaskId, u64>,
    payloads: SentPayloads,
    volume_jobs: v1::VolumeJobs,
    messages: u64,
}

impl Sent {
    /// The message that brings the node up to date with the snapshot; `None` without differences.
    pub fn next(
        &mut self,
        snapshot: &Snapshot,
        node: NodeId,
        changes: &ChangeSet,
        networks: NetworkChanges,
    ) -> Option<v1::AssignmentsMessage> {
        let first = self.messages == 0;
        let (changed, gone) = self.differences(snapshot, node, changes);
        self.note_payloads(snapshot, node, changes);
        let payloads = self.payloads.next(snapshot);
        let volume_jobs = self.next_volume_jobs(snapshot, node, changes);
        let has_no_dependencies =
            networks.is_empty() && payloads.is_empty() && volume_jobs.is_none();
        // The first message is sent even if it is empty, because it is the complete list.
        if !first && changed.is_empty() && gone.is_empty() && has_no_dependencies {
            return None;
        }
        for task in &changed {
            self.tasks.insert(task.id, task.meta.decided_version);
        }
        for task in &gone {
            self.tasks.remove(task);
        }
        let applies_to = if first { String::new() } else { self.messages.to_string() };
        self.messages += 1;
        let mut templates = TemplateWriter::new();
        let tasks: Vec<v1::Task> = changed.iter().map(|task| templates.task(task)).collect();
        let removed = gone.iter().map(|task| Update::Removed(field::put_id(*task)));
        let unused =
            networks.removed.into_iter().map(|id| Update::NetworkRemoved(field::put_id(id)));
        // What a task needs arrives before the task, and is removed after it.
        let updates = networks
            .keys
            .into_iter()
            .map(Update::NetworkKeys)
            .chain(networks.proxy.map(Update::Proxy))
            .chain(networks.updates.into_iter().map(Update::Network))
            .chain(payloads.sent)
            .chain(tasks.into_iter().map(Update::Task))
            .chain(removed)
            .chain(unused)
            .chain(payloads.removed);
        Some(v1::AssignmentsMessage {
            kind: if first { Kind::Complete } else { Kind::Incremental }.into(),
            epoch: snapshot.cluster().map_or(0, |cluster| cluster.epoch),
            applied_index: snapshot.applied(),
            applies_to,
            results_in: self.messages.to_string(),
            templates: templates.into_templates(),
            updates: updates.map(|it| v1::AssignmentUpdate { update: Some(it) }).collect(),
            volume_jobs,
        })
    }

    /// The node's volume jobs, which then count as sent; `None` if it already has them.
    fn next_volume_jobs(
        &mut self,
        snapshot: &Snapshot,
        node: NodeId,
        changes: &ChangeSet,
    ) -> Option<v1::VolumeJobs> {
        if !changes.all && !changes.volumes {
            return None;
        }
        let jobs = volume_jobs::of_node(snapshot, node);
        if jobs == self.volume_jobs {
            return None;
        }
        self.volume_jobs.clone_from(&jobs);
        Some(jobs)
    }

    fn note_payloads(&mut self, snapshot: &Snapshot, node: NodeId, changes: &ChangeSet) {
        let mut tasks = changes.tasks.clone();
        if changes.all {
            tasks.extend(self.payloads.tasks());
            tasks.extend(snapshot.tasks_on_node(&node).map(|task| task.id));
        }
        for id in tasks {
            let task = snapshot.task(&id).filter(|task| is_theirs(task, node));
            self.payloads.note(id, task.map(AsRef::as_ref));
        }
    }

    fn differences(
        &self,
        snapshot: &Snapshot,
        node: NodeId,
        changes: &ChangeSet,
    ) -> (Vec<Arc<Task>>, Vec<TaskId>) {
        let is_news =
            |task: &&Arc<Task>| self.tasks.get(&task.id) != Some(&task.meta.decided_version);
        let theirs = |task: &&Arc<Task>| is_theirs(task, node);
        if changes.all {
            let all = snapshot.tasks_on_node(&node).filter(theirs).filter(is_news);
            let is_gone = |id: &&TaskId| snapshot.task(id).filter(theirs).is_none();
            return (all.cloned().collect(), self.tasks.keys().filter(is_gone).copied().collect());
        }
        let mut changed = Vec::new();
        let mut gone = Vec::new();
        for id in &changes.tasks {
            match snapshot.task(id).filter(theirs) {
                Some(task) if is_news(&task) => changed.push(task.clone()),
                Some(_) => {}
                None if self.tasks.contains_key(id) => gone.push(*id),
                None => {}
            }
        }
        (changed, gone)
    }
}

/// Whether the task was assigned to the node.
fn is_theirs(task: &Task, node: NodeId) -> bool {
    task.node == Some(node) && task.status.state >= TaskState::Assigned
}

#[cfg(test)]
mod tests;
