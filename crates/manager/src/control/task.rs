//! Tasks: get, list, explain.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_planner::Verdict;
use swarm_proto::shared::TemplateWriter;
use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use swarm_types::{NodeId, RequestId, ServiceId, Task, TaskId};
use tonic::Status;

use super::outcome::was_applied;
use super::{Control, credentials, invalid};

impl Control {
    pub(super) async fn tasks(
        &self,
        request: v1::ListTasksRequest,
    ) -> Result<v1::ListTasksResponse, Status> {
        let services: Result<BTreeSet<ServiceId>, _> =
            request.services.iter().map(|id| field::id(id, "services")).collect();
        let nodes: Result<BTreeSet<NodeId>, _> =
            request.nodes.iter().map(|id| field::id(id, "nodes")).collect();
        let services = services.map_err(invalid)?;
        let nodes = nodes.map_err(invalid)?;
        let view = self.view(request.stale).await?;

        let mut found = select(&view.snapshot, &services, &nodes);
        // Attachment tasks have no container of their own, so most requests leave them out.
        found.retain(|task| task.service().is_none() == request.attachments);
        found
            .retain(|task| nodes.is_empty() || task.node.is_some_and(|node| nodes.contains(&node)));
        found.sort_by_key(|task| {
            (task.service(), task.slot, std::cmp::Reverse(task.meta.created_at), task.id)
        });

        let mut templates = TemplateWriter::new();
        let tasks = found.iter().map(|task| templates.task(task)).collect();
        Ok(v1::ListTasksResponse {
            templates: credentials::without_in(templates.into_templates()),
            tasks,
            applied_index: view.index(),
            age_ms: view.age_ms,
        })
    }

    pub(super) async fn task(
        &self,
        request: v1::GetTaskRequest,
    ) -> Result<v1::GetTaskResponse, Status> {
        let id: TaskId = field::id(&request.id, "id").map_err(invalid)?;
        let view = self.view(request.stale).await?;
        let task = view.snapshot.task(&id).ok_or_else(|| not_found(id))?;
        Ok(v1::GetTaskResponse {
            task: Some(credentials::without_of(task.as_ref().into())),
            applied_index: view.index(),
            age_ms: view.age_ms,
        })
    }

    pub(super) async fn explain(
        &self,
        request: v1::ExplainTaskRequest,
    ) -> Result<v1::ExplainTaskResponse, Status> {
        let id: TaskId = field::id(&request.id, "id").map_err(invalid)?;
        let view = self.view(request.stale).await?;
        let task = view.snapshot.task(&id).ok_or_else(|| not_found(id))?;
        let verdicts = swarm_planner::explain(&view.snapshot, task, self.core.raft.now());

        let mut nodes: Vec<_> =
            verdicts.into_iter().map(|it| verdict_view(&view.snapshot, it)).collect();
        nodes.sort_by(|left, right| left.hostname.cmp(&right.hostname));
        Ok(v1::ExplainTaskResponse { nodes, applied_index: view.index(), age_ms: view.age_ms })
    }

    pub(super) async fn restart_task(
        &self,
        request: RequestId,
        id: TaskId,
        force: bool,
    ) -> Result<v1::RestartTaskResponse, Status> {
        let snapshot = self.core.raft.snapshot();
        // A repeated request gets the first answer.
        if !was_applied(&snapshot, request)? {
            let task = snapshot.task(&id).ok_or_else(|| not_found(id))?;
            let service = &task.template.service_annotations.name;
            let refuse = |why: &str| {
                Err(Status::failed_precondition(format!(
                    "cannot restart task {}: {why}; run `swarm service update --force {service}`",
                    task.name()
                )))
            };
            if task.service().and_then(|id| snapshot.service(&id)).is_some_and(|it| it.is_stopped())
            {
                let stack = task.template.service_annotations.stack();
                return Err(Status::failed_precondition(format!(
                    "cannot restart task {}: its service is stopped; run `swarm stack start {stack}`",
                    task.name()
                )));
            }
            if task.service().is_none() || task.job_iteration.is_some() {
                return refuse("it belongs to a job");
            }
            // The reason of a task that was already told to stop cannot change.
            if !task.wanted() && task.status.state.is_terminal() {
                return refuse("it has stopped");
            }
        }
        self.order_restart(request, id, force).await?;
        Ok(v1::RestartTaskResponse {})
    }
}

fn not_found(id: TaskId) -> Status {
    Status::not_found(format!("task {id} not found"))
}

fn verdict_view(snapshot: &Snapshot, planned: swarm_planner::NodeVerdict) -> v1::NodeVerdict {
    use v1::node_verdict::Verdict as Word;
    let (verdict, filter) = match planned.verdict {
        Verdict::Fits => (Word::Fits, ""),
        Verdict::Refused(filter) => (Word::Refused, filter.as_str()),
        Verdict::Assigned => (Word::Assigned, ""),
    };
    let hostname = snapshot.node(&planned.node).map(|node| node.description.hostname.clone());
    v1::NodeVerdict {
        node: field::put_id(planned.node),
        hostname: hostname.unwrap_or_default(),
        verdict: verdict.into(),
        filter: filter.to_owned(),
        detail: planned.detail,
    }
}

/// The tasks of the services, or else those of the nodes, or else all.
fn select(
    snapshot: &Snapshot,
    services: &BTreeSet<ServiceId>,
    nodes: &BTreeSet<NodeId>,
) -> Vec<Arc<Task>> {
    if services.is_empty() && nodes.is_empty() {
        return snapshot.tasks().cloned().collect();
    }
    if services.is_empty() {
        return nodes.iter().flat_map(|id| snapshot.tasks_on_node(id)).cloned().collect();
    }
    services.iter().flat_map(|id| snapshot.tasks_of_service(id)).cloned().collect()
}
