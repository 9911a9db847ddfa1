//! The list of problems, and the forecast of the loss of a node.

use swarm_proto::{field, v1};
use tokio::sync::Mutex;
use tonic::Status;

use super::{Control, invalid, node};
use crate::problems;

/// Forecasts run one at a time, so that viewers can use at most one core. The limit of calls bounds the queue.
static FORECAST: Mutex<()> = Mutex::const_new(());

impl Control {
    pub(super) async fn forecast(
        &self,
        request: v1::ForecastLossRequest,
    ) -> Result<v1::ForecastLossResponse, Status> {
        let id = field::id(&request.node, "node").map_err(invalid)?;
        let snapshot = self.view(false).await?.snapshot;
        let node = snapshot.node(&id).cloned().ok_or_else(|| node::not_found(id))?;
        let mut observed = problems::observations(&self.core, &snapshot);
        if let Some(images) = &self.core.images {
            observed.without_image = images.unsupplied(&self.core, &snapshot, id).await;
        }
        let turn = FORECAST.lock().await;
        let forecast = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            swarm_planner::forecast(&snapshot, &observed, &node)
        });
        let forecast = forecast.await.map_err(|error| Status::internal(error.to_string()))?;
        Ok(v1::ForecastLossResponse { forecast: Some((&forecast).into()) })
    }

    pub(super) async fn problems(&self) -> v1::ListProblemsResponse {
        // Just after its start or an election, a follower has a leader and no proof of a quorum yet.
        let confirmed = if !self.core.is_fit() && self.core.leader().is_some() {
            self.view(false).await.ok()
        } else {
            None
        };
        let problems = match confirmed {
            Some(view) => problems::of_confirmed(&self.core, &view.snapshot),
            None => problems::list(&self.core),
        };
        v1::ListProblemsResponse { problems: problems.iter().map(Into::into).collect() }
    }
}
