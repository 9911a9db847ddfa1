//! Exports a volume as a tar archive, and imports one as a new copy. Neither needs a cluster.

use std::path::PathBuf;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_runtime::Runtime;
use swarm_storage::transfer::archive::{self, TopFolder};
use swarm_storage::volumes::NewVolume;
use swarm_types::fault::JobFault;
use swarm_types::object::volume::CopyMark;
use swarm_types::object::volume_folder::VolumeFolder;
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::volume_names::copy_name;
use swarm_types::{IdSource, OperationId, VolumeId};
use tokio::io::DuplexStream;

use super::local_snapshot::{LocalSnapshot, PauseRules};
use super::mounters::Mounters;
use super::{CopyFailure, NodeVolumes};

/// Start of the names of the staging folders of exports and imports.
const STAGING_PREFIX: &str = "archive-";

/// Writes a point-in-time copy of a volume as a tar archive. Running containers on a plain directory are
/// frozen for at most `max_pause`, or else for the default limit. `node` is `None` outside a cluster. Call
/// [`sweep_archives`] afterwards.
///
/// # Errors
///
/// [`CopyFailure`]; the archive is then incomplete or inconsistent.
pub fn export_volume<'a>(
    runtime: &'a Runtime,
    node: Option<&'a NodeVolumes>,
    name: &'a str,
    max_pause: Option<Duration>,
    output: DuplexStream,
) -> BoxFuture<'a, Result<(), CopyFailure>> {
    Box::pin(async move {
        let volume = runtime.storage().volume(name).await?;
        let volume = volume.ok_or_else(|| JobFault::NoVolume { volume: name.to_owned() })?;
        if !volume.options.is_empty() {
            return Err(JobFault::NotOwnFiles { volume: name.to_owned() }.into());
        }
        runtime.storage().check_copyable(name).await?;
        let mounters = Mounters::of(runtime, vec![volume.name.clone()]).await?;
        if mounters.running().next().is_none() {
            runtime.storage().mount_log(&volume).await?;
            // This needs no space, so it also works on a full disk.
            archive::export(&volume.mountpoint, output).await?;
            runtime.storage().check_log_mount(&volume).await?;
            return mounters.check_no_start().await;
        }
        let id: OperationId = IdSource::system().draw();
        let staging = runtime.storage().staging_dir(format!("{STAGING_PREFIX}{id}")).await?;
        let volumes = [volume];
        let labeled = max_pause.map(|it| (name.to_owned(), it)).into_iter().collect();
        let rules = PauseRules { labeled, node, is_repeat: false };
        let snapshot = LocalSnapshot::take(runtime, &volumes, &staging, rules).await?;
        let folder = snapshot.folder(name).ok_or_else(|| CopyFailure::bug("no snapshot"))?;
        Ok(archive::export(folder, output).await?)
    })
}

/// The result of [`import_volume`].
#[derive(Debug)]
pub enum Imported {
    /// The name of the new volume.
    Copy(String),
    /// All files are in this folder, and the user must decide about it. The node has no new volume.
    TopFolder(PathBuf),
}

/// Unpacks a tar archive into a new volume `NAME.incoming-ID`. Call [`sweep_archives`] afterwards.
///
/// # Errors
///
/// [`CopyFailure`]; the node has no new volume then.
pub fn import_volume<'a>(
    runtime: &'a Runtime,
    name: &'a str,
    input: DuplexStream,
    top_folder: TopFolder,
) -> BoxFuture<'a, Result<Imported, CopyFailure>> {
    Box::pin(async move {
        let ids = &mut IdSource::system();
        let id: OperationId = ids.draw();
        let old = runtime.storage().volume(name).await?;
        let is_pooled = old.as_ref().is_some_and(|volume| volume.is_pooled);
        let folder = old.as_ref().and_then(|it| it.folder.as_ref());
        // The recorded mount is checked when the copy becomes current.
        let folder =
            folder.map(|it| VolumeFolder { path: it.display().to_string(), mount: "/".to_owned() });
        let labels = old.map(|volume| volume.labels).unwrap_or_default();
        let staging = runtime.storage().staging_dir(format!("{STAGING_PREFIX}{id}")).await?;
        let name = copy_name(name, OperationKind::Import, id);
        let volume = NewVolume { name: name.clone(), labels, ..NewVolume::default() };
        let folder = if is_pooled && runtime.storage().reserve_in_pool(0).await.is_ok() {
            staging.stage_in_pool(volume, 0).await?
        } else {
            staging.stage_for(volume, folder).await?
        };
        if let Some(top) = archive::import(&folder, input, top_folder).await? {
            return Ok(Imported::TopFolder(top));
        }
        swarm_storage::transfer::sync(&folder).await?;
        // The mark belongs to no volume yet. It protects the copy from a prune.
        let mark = CopyMark { volume: VolumeId::MIN, generation: 0, id: ids.draw(), revision: 0 };
        staging.publish(&name, mark, Vec::new()).await?;
        Ok(Imported::Copy(name))
    })
}

/// Removes the staging folders of ended exports and imports.
pub fn sweep_archives(runtime: &Runtime) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        runtime
            .storage()
            .sweep_staging_dirs(Box::new(|name| name.starts_with(STAGING_PREFIX)))
            .await;
    })
}
