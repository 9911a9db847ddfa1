//! Lets the parts of the agent call the manager in the present session.

use std::time::Duration;

use swarm_proto::v1;
use swarm_proto::v1::dispatcher_client::DispatcherClient;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::Channel;

/// How long the managers may take to create and assign an attachment task.
const ATTACH_DEADLINE: Duration = Duration::from_secs(12);

/// Session id and epoch, which every call of a session carries.
#[derive(Clone, Debug)]
pub struct SessionClient {
    /// The connection to the manager.
    pub client: DispatcherClient<Channel>,
    /// The session id.
    pub id: Vec<u8>,
    /// The cluster's epoch.
    pub epoch: u64,
}

impl SessionClient {
    /// Asks the managers for an attachment task. Returns when it is assigned to this node.
    pub(crate) async fn attach_network(
        &mut self,
        wanted: v1::AttachNetworkRequest,
    ) -> Result<(), Status> {
        let session_id = self.id.clone();
        let epoch = self.epoch;
        let request = v1::AttachNetworkRequest { session_id, epoch, ..wanted };
        let call = self.client.attach_network(request);
        let late = |_| Err(Status::unavailable("the managers do not answer in time: try again"));
        timeout(ATTACH_DEADLINE, call).await.unwrap_or_else(late).map(drop)
    }
}
