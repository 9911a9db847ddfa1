//! Join tokens: show and rotate. Within the control API, only these calls and those for the unlock
//! key return secrets.

use swarm_crypto::ca::JoinToken;
use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use swarm_types::object::cluster::RootCa;
use swarm_types::spec::node::NodeRole;
use swarm_types::{Change, Expect, Expected, ObjectId, RequestId};
use tonic::Status;

use super::outcome::was_applied;
use super::read::cluster;
use super::{Control, invalid};

impl Control {
    pub(crate) async fn join_token(&self, role: i32) -> Result<v1::JoinTokenResponse, Status> {
        let role: NodeRole = field::word(role, "role").map_err(invalid)?;
        let view = self.view(false).await?;
        self.token_response(&view.snapshot, role)
    }

    pub(crate) async fn rotate_join_token(
        &self,
        request: RequestId,
        role: i32,
    ) -> Result<v1::JoinTokenResponse, Status> {
        let role: NodeRole = field::word(role, "role").map_err(invalid)?;
        let snapshot = self.view(false).await?.snapshot;
        if !was_applied(&snapshot, request)? {
            let cluster = cluster(&snapshot)?;
            let token = JoinToken::generate(&cluster.root_ca.digest)
                .map_err(|_| Status::internal("the cluster's root has no digest"))?;
            let mut next = cluster.clone();
            *match role {
                NodeRole::Worker => &mut next.root_ca.worker_token,
                NodeRole::Manager => &mut next.root_ca.manager_token,
            } = token.text();
            let what = Expected::Decided(cluster.meta.decided_version);
            let expect = vec![Expect { object: ObjectId::Cluster(cluster.id), what }];
            self.change(request, expect, Change::SetCluster(Box::new(next))).await?;
        }
        self.token_response(&self.core.raft.snapshot(), role)
    }

    fn token_response(
        &self,
        snapshot: &Snapshot,
        role: NodeRole,
    ) -> Result<v1::JoinTokenResponse, Status> {
        let RootCa { worker_token, manager_token, .. } = &cluster(snapshot)?.root_ca;
        let token = match role {
            NodeRole::Worker => worker_token,
            NodeRole::Manager => manager_token,
        };
        Ok(v1::JoinTokenResponse {
            token: Some(token.into()),
            manager_addr: self.core.address_of(self.core.node).unwrap_or_default(),
        })
    }
}
