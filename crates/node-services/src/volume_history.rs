//! `ListVolumeHistory` and `PurgeHistory`: the snapshots that this node keeps of volumes.

use swarm_proto::v1::list_volume_history_request::Subject;
use swarm_proto::{field, v1};
use swarm_types::history::HistorySnapshot;
use tonic::Status;

use crate::LocalNode;
use crate::volumes::refused;

pub(crate) async fn list(
    local: &LocalNode,
    request: v1::ListVolumeHistoryRequest,
) -> Result<v1::ListVolumeHistoryResponse, Status> {
    let is_wanted = |it: &&HistorySnapshot| match &request.subject {
        Some(Subject::Volume(name)) => it.name == *name,
        Some(Subject::Stack(name)) => it.stack == *name,
        None => true,
    };
    let all = local.runtime.storage().history().await.map_err(refused)?;
    Ok(v1::ListVolumeHistoryResponse {
        snapshots: all.iter().filter(is_wanted).map(Into::into).collect(),
    })
}

pub(crate) async fn purge(
    local: &LocalNode,
    request: v1::PurgeHistoryRequest,
) -> Result<v1::PurgeHistoryResponse, Status> {
    let id = request.id.map(|id| field::id(&id, "id")).transpose();
    let id = id.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let purged = local.runtime.storage().purge_history(&request.volume, id).await;
    Ok(v1::PurgeHistoryResponse { count: purged.map_err(refused)? })
}
