//! Fills a fork's volumes from volumes and host folders that are in use.
//!
//! The node takes the same local snapshot as for a backup, and publishes it as the new copies. It only reads the
//! sources. After a failure, the staging folder is swept with all that was copied.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::UNIX_EPOCH;

use swarm_storage::volumes::{NewVolume, StagingDir};
use swarm_types::Volume;
use swarm_types::fault::{JobFault, OperationFault};
use swarm_types::history::{RestoreSource, SourceKind};
use swarm_types::object::volume_image::ImageRecord;
use swarm_types::object::volume_operation::{OperationPhase, PhaseResult};

use super::barrier::{self, Taken};
use super::job::{Job, copy_name, is_published, new_mark};
use crate::volumes::CopyFailure;
use crate::volumes::local_snapshot::LocalSnapshot;

pub(super) async fn copy(job: &Job) -> Result<PhaseResult, CopyFailure> {
    let mut published = 0;
    for volume in &job.spec.volumes {
        published += usize::from(is_published(job.runtime(), volume, job.spec.id).await?);
    }
    if published == job.spec.volumes.len() {
        return Ok(PhaseResult::of(OperationPhase::Copying));
    }
    // The daemon has restarted, and other copies already show the moment of the first attempt.
    let has_missed_barrier =
        !job.operation.nodes.is_empty() && job.operation.phase != OperationPhase::Preparing;
    if published > 0 || has_missed_barrier {
        return Err(JobFault::CopiesApart.into());
    }
    let staging = job.staging_dir().await?;
    let mut sources = Vec::new();
    for volume in &job.spec.volumes {
        // The snapshot's folders have no names, so this one tells the pool whether a rehearsal takes the space.
        staging.empty_folder(&format!(".{}", copy_name(volume))).await?;
        sources.push(open(job, source_of(volume)?, &staging).await?);
    }
    let taken = barrier::take(job, &sources, &staging).await;
    let Taken { mut snapshot, result, .. } = taken.map_err(without_backup_advice)?;
    for volume in &job.spec.volumes {
        publish(job, volume, &mut snapshot, &staging).await?;
    }
    // As in a backup, it is only a warning if the other nodes have copied a slightly later moment.
    Ok(PhaseResult { warnings: result.warnings, ..PhaseResult::of(OperationPhase::Copying) })
}

fn source_of(volume: &Volume) -> Result<&RestoreSource, CopyFailure> {
    let restore = volume.operation().and_then(|operation| operation.restore.as_ref());
    Ok(&restore.ok_or_else(|| CopyFailure::bug("a restore has no source"))?.source)
}

/// The local volume of a source. A host folder is copied like a plain volume that has its path as its name.
async fn open(
    job: &Job,
    source: &RestoreSource,
    staging: &StagingDir,
) -> Result<swarm_storage::volumes::Volume, CopyFailure> {
    let name = source.volume.clone();
    if source.kind == SourceKind::Current {
        current_records(job, source).await?;
        let volume = job.runtime().storage().volume(&name).await?;
        return volume.ok_or_else(|| JobFault::NotCurrent { volume: name }.into());
    }
    let Some(mountpoint) = staging.host_folder(Path::new(&name)).await? else {
        return Err(JobFault::NotFolder { path: name }.into());
    };
    if staging.is_inside(&mountpoint).await? {
        return Err(JobFault::FolderHasVolumes { path: name }.into());
    }
    Ok(swarm_storage::volumes::Volume {
        name,
        driver: String::new(),
        mountpoint,
        is_pooled: false,
        folder: None,
        labels: BTreeMap::new(),
        options: BTreeMap::new(),
        created_at: UNIX_EPOCH,
    })
}

/// The images that have written to the source volume. Fails if a move or a restore has replaced the copy that the
/// managers have named.
async fn current_records(
    job: &Job,
    source: &RestoreSource,
) -> Result<Vec<ImageRecord>, CopyFailure> {
    let copy = job.runtime().storage().reported_volume(&source.volume).await?.unwrap_or_default();
    if copy.mark.is_none_or(|mark| mark.id.as_str() != source.id) {
        return Err(JobFault::NotCurrent { volume: source.volume.clone() }.into());
    }
    Ok(copy.images)
}

/// Makes the source's part of the snapshot the new copy of `volume`.
async fn publish(
    job: &Job,
    volume: &Volume,
    snapshot: &mut LocalSnapshot,
    staging: &StagingDir,
) -> Result<(), CopyFailure> {
    let source = source_of(volume)?;
    let mut records = Vec::new();
    if source.kind == SourceKind::Current {
        let own = current_records(job, source).await?;
        records.extend(own.into_iter().map(ImageRecord::for_other_volume));
    }
    let name = copy_name(volume);
    let copy = NewVolume { name: name.to_owned(), ..NewVolume::default() };
    if let Some(pooled) = snapshot.snapshots.remove(&source.volume) {
        staging.stage_clone(copy, pooled).await?;
    } else {
        let files = snapshot.folder(&source.volume).map(Path::to_owned);
        let files = files.ok_or_else(|| CopyFailure::bug("a snapshot is missing"))?;
        swarm_storage::transfer::sync(&files).await?;
        staging.stage_folder(copy, files).await?;
    }
    Ok(staging.publish(name, new_mark(volume, job.spec.id), records).await?)
}

/// A dump, which helps a backup on a full disk, is of no use for a fork.
fn without_backup_advice(failure: CopyFailure) -> CopyFailure {
    match failure.0 {
        OperationFault::Job(JobFault::NoRoomForSnapshot { cause }) => (*cause).into(),
        other => CopyFailure(other),
    }
}
