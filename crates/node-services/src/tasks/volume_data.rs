//! `ExportVolume`, `ImportVolume` and `ListSnapshots`: the files and backups of a volume on any node.

use std::time::Duration;

use swarm_agent::{CopyFailure, Imported, export_volume, import_volume, sweep_archives};
use swarm_proto::{RefusalCode, field, v1};
use swarm_storage::transfer::archive::TopFolder;
use swarm_storage::transfer::restic::{self, Repository};
use swarm_types::fault::CopyFault;
use swarm_types::object::volume::is_volume_name;
use swarm_types::object::volume_job::BackupRepository;
use swarm_types::{NodeId, Task};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::time::timeout;
use tonic::{Status, Streaming};
use v1::import_volume_request::{self, Header, Part};
use v1::import_volume_response::Outcome;

use super::remote::{ANSWER, Remote};
use super::{Sender, disruption};
use crate::LocalNode;

/// Maximum number of bytes in one message.
const PIECE: usize = 64 << 10;

pub(super) async fn export(
    local: LocalNode,
    node: Option<NodeId>,
    request: v1::ExportVolumeRequest,
    sender: Sender<v1::ExportVolumeResponse>,
) -> Result<(), Status> {
    if let Some(node) = node {
        let (remote, mut client) = Remote::connect(&local, node).await?;
        return remote.forward(client.export_volume(remote.request(request)?), sender).await;
    }
    if !request.force {
        let mounts = |task: &Task| task.mounts_volume(&request.name);
        disruption::check(&local, mounts, "add --force").await?;
    }
    let _sweep = SweepOnDrop(local.clone());
    let max_pause = Some(Duration::from_nanos(request.max_pause_ns)).filter(|it| !it.is_zero());
    let (mut archive, output) = duplex(PIECE);
    // An export also rescues the data of a node that is locked or has failed.
    let member = local.member().await.ok().flatten();
    let volumes = member.as_ref().map(|it| &it.volumes);
    let export = export_volume(&local.runtime, volumes, &request.name, max_pause, output);
    let send = async {
        loop {
            let mut data = Vec::with_capacity(PIECE);
            let is_read = archive.read_buf(&mut data).await.is_ok_and(|count| count > 0);
            if !is_read || sender.send(Ok(v1::ExportVolumeResponse { data })).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(export, send).0.map_err(failed)
}

/// The first message of an import.
pub(super) async fn header(
    parts: &mut Streaming<v1::ImportVolumeRequest>,
) -> Result<Header, Status> {
    match timeout(ANSWER, parts.message()).await.unwrap_or(Ok(None))?.and_then(|it| it.part) {
        Some(Part::Header(header)) => check_name(&header.name).map(|()| header),
        _ => Err(Status::invalid_argument("an import must begin with a header")),
    }
}

pub(super) async fn import(
    local: LocalNode,
    node: Option<NodeId>,
    header: Header,
    mut parts: Streaming<v1::ImportVolumeRequest>,
    sender: Sender<v1::ImportVolumeResponse>,
) -> Result<(), Status> {
    if let Some(node) = node {
        let (remote, mut client) = Remote::connect(&local, node).await?;
        let first = v1::ImportVolumeRequest { part: Some(Part::Header(header)) };
        return remote.upload(first, parts, |request| client.import_volume(request), sender).await;
    }
    let member = local.member().await?;
    if let Some(member) = &member {
        member.volumes.check_only_tasks(&header.name).await.map_err(failed)?;
    }
    let _sweep = SweepOnDrop(local.clone());
    let (mut archive, input) = duplex(PIECE);
    let receive = async move {
        while let Some(v1::ImportVolumeRequest { part: Some(Part::Data(data)) }) =
            parts.message().await?
            && archive.write_all(&data).await.is_ok()
        {}
        drop(archive);
        std::future::pending().await
    };
    let top_folder = match header.top_folder() {
        import_volume_request::TopFolder::Unspecified => TopFolder::Report,
        import_volume_request::TopFolder::Keep => TopFolder::Keep,
        import_volume_request::TopFolder::Strip => TopFolder::Strip,
    };
    let imported = tokio::select! {
        imported = import_volume(&local.runtime, &header.name, input, top_folder) => imported,
        broken = receive => return broken,
    };
    let outcome = match imported.map_err(failed)? {
        Imported::Copy(name) => Outcome::Copy(name),
        Imported::TopFolder(path) => Outcome::TopFolder(path.display().to_string()),
    };
    if let Some(member) = member {
        // The managers switch only to a copy that they know.
        member.volumes.report().await?;
    }
    // An error means that the caller is gone.
    let _ = sender.send(Ok(v1::ImportVolumeResponse { outcome: Some(outcome) })).await;
    Ok(())
}

/// Replaces the repository in a user's request by that of the volume.
pub(super) async fn add_repository(
    local: &LocalNode,
    request: &mut v1::ListSnapshotsRequest,
) -> Result<(), Status> {
    check_name(&request.volume)?;
    let no_manager = || Status::failed_precondition("no manager runs on this node: ask a manager");
    let snapshot = local.manager().await?.ok_or_else(no_manager)?.raft().snapshot();
    let repository = swarm_manager::volume_repository(&snapshot, &request.volume);
    let volume = snapshot.volume_by_name(&request.volume);
    request.stack = volume.map(|it| it.stack.clone()).unwrap_or_default();
    let repository = repository.map_err(|fault| match fault {
        CopyFault::NoRepository => RefusalCode::NoRepository.on(failed(fault)),
        _ => failed(fault),
    })?;
    request.repository = Some((&repository).into());
    Ok(())
}

pub(super) async fn list_snapshots(
    local: LocalNode,
    node: Option<NodeId>,
    request: v1::ListSnapshotsRequest,
    sender: Sender<v1::ListSnapshotsResponse>,
) -> Result<(), Status> {
    if let Some(node) = node {
        let (remote, mut client) = Remote::connect(&local, node).await?;
        return remote.forward(client.list_snapshots(remote.request(request)?), sender).await;
    }
    let repository = field::part(request.repository, "repository");
    let BackupRepository { address, env_file, writer, .. } =
        repository.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let repository = Repository::new(address, env_file.expose()).map_err(failed)?;
    let mut snapshots = repository.snapshots().await.map_err(failed)?;
    if let Some(wanted) = &request.select {
        let selected = restic::select_for(&snapshots, Some(wanted), &writer, &request.stack);
        snapshots = vec![selected.map_err(|error| Status::not_found(error.to_string()))?.clone()];
    }
    let snapshots = snapshots.into_iter().map(|it| v1::VolumeSnapshot {
        origin: it.origin(),
        time_ns: it.span().start().0,
        completed_at_ns: it.span().end().0,
        position: it.stamp(&writer).position.as_ref().map(Into::into),
        id: it.id,
        revision: it.revision.as_ref().map(Into::into),
        backup: it.backup,
        path: it.path.unwrap_or_default(),
        bytes: it.bytes,
        stack: it.stack,
        fork_source: it.fork_source,
        cluster: it.cluster,
        images: it.images,
    });
    // An error means that the caller is gone.
    let _ = sender.send(Ok(v1::ListSnapshotsResponse { snapshots: snapshots.collect() })).await;
    Ok(())
}

/// The name becomes part of a path or an address.
fn check_name(name: &str) -> Result<(), Status> {
    let invalid = || Status::invalid_argument(format!("invalid volume name {name:?}"));
    is_volume_name(name).ok_or_else(invalid)
}

fn failed(failure: impl Into<CopyFailure>) -> Status {
    Status::failed_precondition(failure.into().to_string())
}

/// Removes the staging folder of an export or import, also after the caller has cancelled it.
struct SweepOnDrop(LocalNode);

impl Drop for SweepOnDrop {
    fn drop(&mut self) {
        let LocalNode { runtime, stopping, .. } = self.0.clone();
        self.0
            .tracker
            .spawn(async move { stopping.run_until_cancelled(sweep_archives(&runtime)).await });
    }
}
