//! `Attachments`: containers of other programs on networks of the cluster, backed by the agent.

use swarm_agent::{AttachError, Attachments};
use swarm_net::NetError;
use swarm_proto::v1;
use swarm_proto::v1::attachments_server;
use swarm_types::text::with_causes;
use tonic::{Request, Response, Status};

use crate::LocalNode;

/// The containers that other programs attached on this node.
#[derive(Debug)]
pub(crate) struct ContainerAttachments(pub(crate) LocalNode);

impl ContainerAttachments {
    /// `None` while the node is in no cluster.
    async fn present(&self) -> Result<Option<Attachments>, Status> {
        Ok(self.0.member().await?.map(|member| member.attachments.clone()))
    }

    /// Does `work` in a task of its own, which completes it if the calling plug-in is killed.
    async fn change<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, AttachError>> + Send + 'static,
    ) -> Result<Response<T>, Status> {
        let work = async { work.await.map(Response::new).map_err(|error| refused(&error)) };
        let done = self.0.tracker.spawn(work).await;
        done.unwrap_or_else(|_| Err(Status::unavailable("the daemon of this node is stopping")))
    }
}

impl attachments_server::Attachments for ContainerAttachments {
    async fn attach(
        &self,
        request: Request<v1::AttachContainerRequest>,
    ) -> Result<Response<v1::AttachContainerResponse>, Status> {
        let request = request.into_inner().settings.unwrap_or_default();
        let attachments = self.present().await?.ok_or_else(|| {
            Status::failed_precondition(
                "this node is not in a cluster: use `swarm init` or `swarm join` first",
            )
        })?;
        self.change(async move {
            let attachment = Some(attachments.attach(request).await?);
            Ok(v1::AttachContainerResponse { attachment })
        })
        .await
    }

    async fn detach(
        &self,
        request: Request<v1::DetachContainerRequest>,
    ) -> Result<Response<v1::DetachContainerResponse>, Status> {
        let v1::DetachContainerRequest { container, interface } = request.into_inner();
        let attachments = self.present().await?;
        self.change(async move {
            if let Some(attachments) = attachments {
                attachments.detach(&container, &interface).await?;
            }
            Ok(v1::DetachContainerResponse {})
        })
        .await
    }

    async fn list(
        &self,
        _: Request<v1::ListAttachmentsRequest>,
    ) -> Result<Response<v1::ListAttachmentsResponse>, Status> {
        let attachments = self.present().await?;
        let attachments = attachments.map(|it| it.list()).unwrap_or_default();
        Ok(Response::new(v1::ListAttachmentsResponse { attachments }))
    }
}

fn refused(error: &AttachError) -> Status {
    let text = with_causes(error);
    match error {
        AttachError::Unnamed => Status::invalid_argument(text),
        AttachError::NoManager => Status::unavailable(text),
        AttachError::Refused(status) => Status::new(status.code(), text),
        AttachError::Net(NetError::External { .. }) | AttachError::Failed(_) => {
            Status::failed_precondition(text)
        }
        AttachError::Net(_) | AttachError::Record(_) => Status::internal(text),
    }
}
