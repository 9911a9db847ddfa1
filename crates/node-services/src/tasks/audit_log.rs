//! `AuditLog`: the audit log of this node, or through a manager that of another node.

use swarm_proto::v1;
use tonic::{Request, Status};

use super::remote::Remote;
use super::{Answers, Tasks};

pub(super) async fn read(
    tasks: &Tasks,
    request: Request<v1::AuditLogRequest>,
) -> Result<Answers<v1::AuditLogResponse>, Status> {
    let permit = tasks.readers.take(&request)?;
    let request = request.into_inner();
    let node = tasks.other_node(&request.node).await?;
    let local = tasks.local.clone();
    Ok(tasks.local.answer(|sender| async move {
        let _permit = permit;
        if let Some(node) = node {
            let (remote, mut client) = Remote::connect(&local, node).await?;
            return remote.forward(client.audit_log(remote.request(request)?), sender).await;
        }
        let unreadable = |error| Status::internal(format!("cannot read the files: {error}"));
        let mut reader = local.audit.read(&request).await.map_err(unreadable)?;
        while let Some(part) = reader.next_part().await.map_err(unreadable)? {
            // An error means that the caller is gone; the task that runs this ends.
            let _ = sender.send(Ok(part)).await;
        }
        Ok(())
    }))
}
