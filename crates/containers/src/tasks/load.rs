//! `LoadImages`: gives images to any node, for clusters without a registry.

use swarm_proto::{field, v1};
use swarm_types::NodeId;
use tonic::{Status, Streaming};
use v1::load_request::{Header, Part};

use super::Sender;
use super::remote::Remote;
use crate::{LocalNode, images};

/// The node with that id; `None` if it is this one, or if the id is empty.
pub(super) async fn elsewhere(local: &LocalNode, node: &[u8]) -> Result<Option<NodeId>, Status> {
    if node.is_empty() {
        return Ok(None);
    }
    let node: NodeId =
        field::id(node, "node").map_err(|error| Status::invalid_argument(error.to_string()))?;
    let own = local.member().await?.map(|member| member.node);
    Ok(Some(node).filter(|node| Some(*node) != own))
}

/// Loads the images on this node.
pub(super) async fn here(
    local: &LocalNode,
    header: &Header,
    parts: Streaming<v1::LoadRequest>,
    sender: Sender<v1::LoadResponse>,
) -> Result<(), Status> {
    let loaded = images::load(&local.runtime, header, parts).await?;
    // An error means that the caller is gone; the images are loaded all the same.
    let _ = sender.send(Ok(loaded)).await;
    Ok(())
}

/// Passes the archive on to another node.
pub(super) async fn far(
    local: &LocalNode,
    node: NodeId,
    header: Header,
    parts: Streaming<v1::LoadRequest>,
    sender: Sender<v1::LoadResponse>,
) -> Result<(), Status> {
    let (remote, mut client) = Remote::connect(local, node).await?;
    let first = v1::LoadRequest { part: Some(Part::Header(header)) };
    remote.upload((first, parts), |request| client.load_images(request), sender).await
}
