//! The list of routes.

use swarm_planner::{add_requests, route_statuses};
use swarm_proto::v1;
use swarm_types::Timestamp;
use tonic::Status;

use super::Control;
use super::read::cluster;

impl Control {
    pub(super) async fn routes(
        &self,
        request: v1::ListRoutesRequest,
    ) -> Result<v1::ListRoutesResponse, Status> {
        let view = self.view(request.stale).await?;
        let root = cluster(&view.snapshot)?.internal_root.as_ref();
        let mut routes = route_statuses(&view.snapshot, Timestamp::now());
        let series = self.core.requests.series();
        let now = self.core.raft.now();
        routes.iter_mut().for_each(|route| add_requests(&view.snapshot, route, &series, now));
        Ok(v1::ListRoutesResponse {
            routes: routes.iter().map(Into::into).collect(),
            internal_root: root.map(|it| it.chain.clone()).unwrap_or_default(),
            applied_index: view.index(),
            age_ms: view.age_ms,
        })
    }
}
