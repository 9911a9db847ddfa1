//! What is wrong in the cluster.

use futures::future::BoxFuture;
use swarm_proto::{field, v1};
use swarm_types::NodeId;
use swarm_types::forecast::Forecast;
use swarm_types::problem::Problem;

use crate::retry::read;
use crate::{Client, ClientError};

impl Client {
    /// What would happen to the caller's services if the node died now.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] without a leader, and for an unknown node.
    pub fn forecast_loss(&self, node: NodeId) -> BoxFuture<'_, Result<Forecast, ClientError>> {
        Box::pin(async move {
            let request = v1::ForecastLossRequest { node: field::put_id(node) };
            let answer = read!(self.control().forecast_loss(request))?;
            field::part(answer.forecast, "forecast").map_err(|error| self.unreadable(error))
        })
    }

    /// The problems that the caller may see, faults first. A manager also answers without a leader.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node is not a manager.
    pub fn problems(&self) -> BoxFuture<'_, Result<Vec<Problem>, ClientError>> {
        Box::pin(async move {
            let request = v1::ListProblemsRequest {};
            let listed = read!(self.control().list_problems(request))?;
            let problems: Result<Vec<Problem>, _> =
                listed.problems.into_iter().map(Problem::try_from).collect();
            problems.map_err(|error| self.unreadable(error))
        })
    }
}
