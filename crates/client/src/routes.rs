//! Routes: list them, and get the root of internal names.

use futures::future::BoxFuture;
use swarm_proto::v1;
use swarm_types::route::RouteStatus;

use crate::retry::read;
use crate::services::answer;
use crate::{Answer, Client, ClientError, Consistency};

impl Client {
    /// The routes of the caller's stacks, sorted by host name and path.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] without a leader, unless `consistency` allows a stale answer.
    pub fn list_routes(
        &self,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<Answer<Vec<RouteStatus>>, ClientError>> {
        Box::pin(async move {
            let request = v1::ListRoutesRequest { stale: consistency == Consistency::Stale };
            let listed = read!(self.control().list_routes(request))?;
            let routes: Result<Vec<RouteStatus>, _> =
                listed.routes.into_iter().map(RouteStatus::try_from).collect();
            let value = routes.map_err(|error| self.unreadable(error))?;
            Ok(answer(value, listed.applied_index, listed.age_ms))
        })
    }

    /// PEM of the root certificate of names under `.internal` and `.localhost`; empty until the
    /// leader has made it.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] without a leader.
    pub fn internal_root(&self) -> BoxFuture<'_, Result<String, ClientError>> {
        Box::pin(async move {
            let request = v1::ListRoutesRequest { stale: false };
            Ok(read!(self.control().list_routes(request))?.internal_root)
        })
    }
}
