//! What is wrong in the cluster.

use futures::future::BoxFuture;
use swarm_proto::v1;
use swarm_types::problem::Problem;

use crate::retry::call;
use crate::{Client, ClientError};

impl Client {
    /// The problems that the caller may see, faults first. A manager also answers without a leader.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node is no manager.
    pub fn problems(&self) -> BoxFuture<'_, Result<Vec<Problem>, ClientError>> {
        Box::pin(async move {
            let request = v1::ListProblemsRequest {};
            let listed = call!(self.control().list_problems(request))?;
            let problems: Result<Vec<Problem>, _> =
                listed.problems.into_iter().map(Problem::try_from).collect();
            problems.map_err(|error| self.unreadable(error))
        })
    }
}
