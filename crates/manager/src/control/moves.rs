//! The moves that would make the cluster even.

use swarm_planner::{Evens, Move};
use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use tonic::Status;

use super::Control;

/// Maximum number of moves in an answer.
const MAX_MOVES: usize = 100;

impl Control {
    pub(super) async fn moves(
        &self,
        request: v1::ListMovesRequest,
    ) -> Result<v1::ListMovesResponse, Status> {
        let snapshot = self.view(request.stale).await?.snapshot;
        // In a large cluster this takes longer than other calls can wait.
        let found = tokio::task::spawn_blocking(move || {
            let mut moves = swarm_planner::moves(&snapshot, MAX_MOVES + 1);
            let is_cut = moves.len() > MAX_MOVES;
            moves.truncate(MAX_MOVES);
            v1::ListMovesResponse {
                moves: moves.iter().filter_map(|it| explained(&snapshot, it)).collect(),
                rebalance: snapshot.cluster().map_or(0, |cluster| cluster.spec.rebalance),
                is_cut,
            }
        });
        found.await.map_err(|error| Status::internal(error.to_string()))
    }
}

/// A move with the names of its objects, and the numbers that it makes more even.
fn explained(snapshot: &Snapshot, it: &Move<'_>) -> Option<v1::TaskMove> {
    let task = snapshot.task(&it.task)?;
    let service = &task.template.service_annotations.name;
    let host = |node| Some(snapshot.node(&node)?.description.hostname.clone());
    let from = host(it.from)?;
    let to = host(it.to)?;
    let [here, there] = it.tasks;
    let reason = match it.evens {
        Evens::Nodes => format!("{from} has {here} tasks, {to} has {there}"),
        Evens::Service => format!("{from} has {here} tasks of {service}, {to} has {there}"),
        Evens::Label { name, values: [source, target] } => format!(
            "nodes with {name}={source} have {here} tasks of {service}, those with {name}={target} have {there}"
        ),
    };
    let name = format!("{service}.{}", task.slot);
    Some(v1::TaskMove { task: field::put_id(it.task), name, reason, from, to })
}
