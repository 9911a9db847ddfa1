//! Restores one backup of some volumes as new copies on this node.

use std::path::PathBuf;

use swarm_runtime::{Error, NewVolume, StagingDir};
use swarm_transfer::Usage;
use swarm_transfer::restic::{self, Snapshot};
use swarm_types::fault::JobFault;
use swarm_types::object::volume_operation::{OperationKind, OperationPhase, PhaseResult};
use swarm_types::text::short_id;
use tracing::warn;

use super::backup::repositories;
use super::job::{Job, copy_name, done, is_published, new_mark, pull_images};
use crate::volumes::CopyFailure;

pub(super) async fn restore(job: &Job) -> Result<PhaseResult, CopyFailure> {
    let runtime = job.runtime();
    let repositories = repositories(job)?;
    let mut listings = Vec::new();
    for (name, repository) in job.names().into_iter().zip(&repositories) {
        listings.push((name, repository.snapshots().await?));
    }
    if ["", "latest"].contains(&job.operation.snapshot.as_str()) {
        for ((volume, sent), (_, all)) in
            job.spec.volumes.iter().zip(&job.spec.repositories).zip(&listings)
        {
            restic::select_for(all, None, &sent.writer, &volume.stack)?;
        }
    }
    let snapshots = select_backup(&listings, &job.operation.snapshot)?;
    for (volume, snapshot) in job.spec.volumes.iter().zip(&snapshots) {
        if job.operation.by_deployer && snapshot.stack != volume.stack {
            return Err(JobFault::ForeignSnapshot {
                snapshot: short_id(&snapshot.id).to_owned(),
                volume: volume.name().to_owned(),
            }
            .into());
        }
    }
    let replaces = job.operation.kind == OperationKind::Restore;
    if let Some(path) = snapshots.iter().find_map(|it| it.path.as_ref()).filter(|_| replaces) {
        return Err(JobFault::PartialSnapshot { path: path.clone() }.into());
    }
    let replaced = if replaces { job.names() } else { Vec::new() };
    job.node.task_mounters(replaced.clone()).await?;
    // An image that no registry has may be lost with the hosts. The data must come back without it.
    if let Err(why) = pull_images(&job.node, &job.spec.images).await {
        warn!(%why, "restoring volumes without the images of their services");
    }
    let needs_pool = replaces && job.spec.volumes.iter().any(|it| it.policy().needs_pool());
    let staging = job.staging_dir().await?;
    for ((volume, repository), snapshot) in
        job.spec.volumes.iter().zip(&repositories).zip(snapshots)
    {
        if is_published(runtime, volume, job.spec.id).await? {
            continue;
        }
        let name = copy_name(volume).to_owned();
        let old = runtime.volume(volume.name()).await?.filter(|_| replaces);
        let prefers_pool = needs_pool || old.as_ref().is_some_and(|it| it.is_pooled);
        let labels = old.map(|it| it.labels).unwrap_or_default();
        let local = NewVolume { name: name.clone(), labels, ..NewVolume::default() };
        staging.discard(&name).await?;
        let folder = if prefers_pool {
            stage_pooled(&staging, local, snapshot.bytes).await?
        } else {
            stage_plain(&staging, local, snapshot.bytes).await?
        };
        repository.restore(&snapshot.id, &folder).await?;
        swarm_transfer::sync(&folder).await?;
        // Another volume's image records may have log indexes of another cluster.
        let is_own = replaces && snapshot.volume == volume.id.as_str();
        let records = if is_own { snapshot.records.clone() } else { Vec::new() };
        staging.publish(&name, new_mark(volume, job.spec.id), records).await?;
    }
    job.node.task_mounters(replaced).await?;
    Ok(done(OperationPhase::Copying))
}

/// The data must also come back on a host without a usable pool. Its conversion then reports the fault.
async fn stage_pooled(
    staging: &StagingDir,
    volume: NewVolume,
    bytes: u64,
) -> Result<PathBuf, CopyFailure> {
    match staging.stage_in_pool(volume.clone(), bytes).await {
        Err(Error::Pool(fault)) => {
            warn!(volume = volume.name, %fault, "restoring into a plain directory");
            stage_plain(staging, volume, bytes).await
        }
        staged => Ok(staged?),
    }
}

async fn stage_plain(
    staging: &StagingDir,
    volume: NewVolume,
    bytes: u64,
) -> Result<PathBuf, CopyFailure> {
    let folder = staging.stage(volume).await?;
    swarm_transfer::check_space(&folder, Usage { bytes, files: 0 })?;
    Ok(folder)
}

/// The name of a volume and its snapshots, oldest first.
type Listing = (String, Vec<Snapshot>);

/// The snapshot of each volume in the backup that has the `wanted` one; empty means the newest.
fn select_backup<'s>(
    listings: &'s [Listing],
    wanted: &str,
) -> Result<Vec<&'s Snapshot>, CopyFailure> {
    let wanted = Some(wanted).filter(|id| !id.is_empty());
    let found = listings.iter().map(|(_, all)| Ok((all, restic::select(all, wanted)?)));
    let (own, chosen) = found.reduce(Result::or).unwrap_or(Err(CopyFailure::bug("no volume")))?;
    let of_backup = |snapshot: &'s Snapshot| -> Result<Vec<&'s Snapshot>, &'s String> {
        let is_part = |it: &&Snapshot| {
            it.id == snapshot.id
                || !it.backup.is_empty() && it.backup == snapshot.backup && it.path.is_none()
        };
        listings.iter().map(|(name, all)| all.iter().find(is_part).ok_or(name)).collect()
    };
    of_backup(chosen).map_err(|missing| {
        let complete = own.iter().rfind(|it| it.path.is_none() && of_backup(it).is_ok());
        CopyFailure::from(JobFault::BackupLacksVolume {
            snapshot: short_id(&chosen.id).to_owned(),
            volume: missing.clone(),
            complete: complete.map(|it| short_id(&it.id).to_owned()),
        })
    })
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    /// Snapshots with the ids `VOLUME` and the number of the backup.
    fn listing(volume: &str, backups: &[u8]) -> Listing {
        let snapshot = |backup: &u8| Snapshot {
            id: format!("{volume}{backup}"),
            time: UNIX_EPOCH,
            backup: format!("backup{backup}"),
            ..Snapshot::default()
        };
        (volume.to_owned(), backups.iter().map(snapshot).collect())
    }

    #[test]
    fn group_is_restored_from_one_backup_and_never_from_an_incomplete_one() {
        let listings = [listing("aa", &[1, 2, 3]), listing("bb", &[1, 2])];
        let select = |wanted| {
            let selected = select_backup(&listings, wanted).map_err(|failure| failure.to_string());
            selected.map(|all| Vec::from_iter(all.iter().map(|it| it.id.as_str())).join(" "))
        };

        assert_eq!([select("aa1"), select("bb2")], [Ok("aa1 bb1".into()), Ok("aa2 bb2".into())]);
        for wanted in ["aa3", ""] {
            let refusal = select(wanted).unwrap_err();
            assert!(
                refusal.contains("lacks volume bb") && refusal.contains("--snapshot aa2"),
                "{refusal}"
            );
        }
        assert_eq!(select_backup(&listings[..1], "").unwrap()[0].id, "aa3");
    }
}
