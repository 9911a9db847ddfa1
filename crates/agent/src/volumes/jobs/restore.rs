//! Makes new copies on this node from earlier states: history snapshots, old copies and backups.
//!
//! The source stays as it is, so a restore can fail or be repeated.

use std::collections::BTreeMap;
use std::path::PathBuf;

use swarm_storage::transfer::restic::{self, Repository, Snapshot};
use swarm_storage::transfer::{Baseline, Folder, Mirror, Usage, Writers};
use swarm_storage::volumes::Error;
use swarm_storage::volumes::{NewVolume, StagingDir};
use swarm_types::Volume;
use swarm_types::fault::{CopyFault, JobFault};
use swarm_types::history::SourceKind;
use swarm_types::object::volume::ReportedVolume;
use swarm_types::object::volume_folder::VolumeFolder;
use swarm_types::object::volume_image::ImageRecord;
use swarm_types::object::volume_operation::{OperationKind, OperationPhase, PhaseResult};
use swarm_types::object::volume_restore::Restore;
use swarm_types::text::short_id;
use swarm_types::timeline::Position;
use tracing::warn;

use super::job::{Job, copy_name, is_published, new_mark, pull_images};
use crate::volumes::CopyFailure;
use crate::volumes::local_snapshot::LocalSnapshot;
use crate::volumes::mounters::Mounters;

pub(super) async fn restore(job: &Job) -> Result<PhaseResult, CopyFailure> {
    let staging = &job.staging_dir().await?;
    let replaces = job.operation.kind == OperationKind::Restore;
    let mut parts = Vec::new();
    for volume in &job.spec.volumes {
        let restore = volume.operation().and_then(|it| it.restore.as_ref());
        let restore = restore.ok_or_else(|| CopyFailure::bug("a restore has no source"))?;
        parts.push(Part { job, staging, volume, restore, replaces });
    }
    let replaced = if replaces { job.names() } else { Vec::new() };
    job.node.task_mounters(replaced.clone()).await?;
    let (saved, local): (Vec<_>, Vec<_>) =
        parts.into_iter().partition(|it| it.restore.source.kind == SourceKind::Backup);
    let mut positions = Vec::new();
    // These come first, because a snapshot may expire during a download.
    for part in &local {
        positions.extend(part.local_position().await?);
        if !is_published(job.runtime(), part.volume, job.spec.id).await? {
            part.restore_local().await?;
        }
    }
    let backups = find_backups(job, &saved).await?;
    // An image that no registry has may be lost with the hosts. The data must come back without it.
    if let Err(why) = pull_images(&job.node, &job.spec.images).await {
        warn!(%why, "restoring volumes without the images of their services");
    }
    for ((part, sent), (repository, snapshot)) in
        saved.iter().zip(&job.spec.repositories).zip(backups)
    {
        positions.extend(snapshot.stamp(&sent.writer).position);
        if !is_published(job.runtime(), part.volume, job.spec.id).await? {
            let folder = part.stage_empty(snapshot.bytes).await?;
            repository.restore(&snapshot.id, &folder).await?;
            swarm_storage::transfer::sync(&folder).await?;
            part.publish(&snapshot.volume, snapshot.records).await?;
        }
    }
    job.node.task_mounters(replaced).await?;
    Ok(PhaseResult { positions, ..PhaseResult::of(OperationPhase::Copying) })
}

/// The work on one volume.
struct Part<'j> {
    job: &'j Job,
    staging: &'j StagingDir,
    volume: &'j Volume,
    restore: &'j Restore,
    /// The new copy is for `volume`, and not for a volume with another name.
    replaces: bool,
}

impl Part<'_> {
    /// The old copy that the source names, unless it has become a snapshot.
    async fn old_copy(&self) -> Result<Option<ReportedVolume>, CopyFailure> {
        let mut copies = self.job.runtime().storage().reported_volumes().await?;
        copies.retain(|it| it.mark.is_some_and(|mark| Some(mark.id) == self.restore.old_copy));
        Ok(copies.pop())
    }

    /// The position of a source on this node; `None` if it is gone.
    async fn local_position(&self) -> Result<Option<Position>, CopyFailure> {
        if let Some(mark) = self.old_copy().await?.and_then(|it| it.mark) {
            return Ok(Some(Position::end_of(mark.volume, mark.generation)));
        }
        let source = &self.restore.source;
        let Ok(id) = source.id.parse() else { return Ok(None) };
        let kept = self.job.runtime().storage().find_in_history(&source.volume, id).await?;
        Ok(kept.map(|it| it.about.position()))
    }

    /// An old copy may become a snapshot with the same id at any moment, so the history is the fallback.
    async fn restore_local(&self) -> Result<(), CopyFailure> {
        let runtime = self.job.runtime();
        let source = &self.restore.source;
        let mut failure = self.missing();
        if let Some(copy) = self.old_copy().await? {
            match self.restore_old_copy(copy).await {
                Ok(()) => return Ok(()),
                Err(cause) => failure = cause,
            }
        }
        let id = source.id.parse().map_err(|_| self.missing())?;
        let kept = runtime.storage().find_in_history(&source.volume, id).await?.ok_or(failure)?;
        // A fork has no history.
        self.check_owner(&source.id, &kept.about.stack, "")?;
        let copy = self.new_copy(&kept.labels).await?;
        self.staging.stage_from_history(copy, &kept).await?;
        self.publish(kept.about.volume.as_str(), kept.images).await
    }

    /// The managers have resolved the old copy from its volume, so its owner needs no check.
    async fn restore_old_copy(&self, copy: ReportedVolume) -> Result<(), CopyFailure> {
        let runtime = self.job.runtime();
        let mark = copy.mark.ok_or_else(|| self.missing())?;
        let mounters = Mounters::of(runtime, vec![copy.name.clone()]).await?;
        if let Some((id, _)) = mounters.running().next() {
            return Err(JobFault::WriterRuns { container: id.clone() }.into());
        }
        let old = runtime.storage().volume(&copy.name).await?.ok_or_else(|| self.missing())?;
        if old.is_pooled {
            let rules = self.job.pause_rules();
            let snapshot = LocalSnapshot::take_pooled(runtime, &old, self.staging, rules).await?;
            self.staging.stage_clone(self.new_copy(&old.labels).await?, snapshot).await?;
        } else {
            let usage = swarm_storage::transfer::usage(&old.mountpoint).await?;
            self.job.estimate().total_bytes += usage.bytes;
            let folder = self.stage_empty(usage.bytes).await?;
            let target = Box::new(Folder(folder.clone()));
            let progress = self.job.copied.clone();
            let mut mirror = Mirror::new(old.mountpoint, target, Baseline::Empty, None, progress);
            mirror.finish(&Writers::default()).await?;
            swarm_storage::transfer::sync(&folder).await?;
        }
        mounters.check_no_start().await?;
        // A removal or a rename meanwhile would have given the new copy other files.
        let after = runtime.storage().reported_volume(&copy.name).await?.and_then(|it| it.mark);
        if after.map(|it| it.id) != Some(mark.id) {
            return Err(self.missing());
        }
        self.publish(mark.volume.as_str(), copy.images).await
    }

    fn missing(&self) -> CopyFailure {
        let source = &self.restore.source;
        let snapshot = short_id(&source.id).to_owned();
        JobFault::NoSnapshot { snapshot, volume: source.volume.clone() }.into()
    }

    /// Another stack may have had a volume of the same name. The data of a fork goes only into a volume with
    /// the same record, for which the managers have checked the deployer's rights.
    fn check_owner(&self, id: &str, stack: &str, fork_source: &str) -> Result<(), CopyFailure> {
        let leaves_fork =
            !fork_source.is_empty() && fork_source != self.volume.annotations.fork_source();
        if self.job.operation.by_deployer && (stack != self.restore.owner || leaves_fork) {
            let snapshot = short_id(id).to_owned();
            let volume = self.volume.name().to_owned();
            return Err(JobFault::ForeignSnapshot { snapshot, volume }.into());
        }
        Ok(())
    }

    /// The `saved` labels count only for a volume that comes back under its own name.
    async fn new_copy(&self, saved: &BTreeMap<String, String>) -> Result<NewVolume, CopyFailure> {
        let labels = match self.job.runtime().storage().volume(self.volume.name()).await? {
            _ if !self.replaces => BTreeMap::new(),
            Some(current) => current.labels,
            None if self.restore.source.volume == self.volume.name() => saved.clone(),
            None => self.volume.annotations.labels.clone(),
        };
        Ok(NewVolume { name: copy_name(self.volume).to_owned(), labels, ..NewVolume::default() })
    }

    /// Returns the folder for that many bytes.
    async fn stage_empty(&self, bytes: u64) -> Result<PathBuf, CopyFailure> {
        let copy = self.new_copy(&BTreeMap::new()).await?;
        self.staging.discard(&copy.name).await?;
        if self.restore.needs_pool {
            return stage_pooled(self.staging, copy, bytes).await;
        }
        let replaced = if self.replaces { self.volume.folder.clone() } else { None };
        stage_plain(self.staging, copy, replaced, bytes).await
    }

    /// `saved_from` is the id of the volume that the `records` belong to.
    async fn publish(
        &self,
        saved_from: &str,
        mut records: Vec<ImageRecord>,
    ) -> Result<(), CopyFailure> {
        if !self.replaces || saved_from != self.volume.id.as_str() {
            records = records.into_iter().map(ImageRecord::for_other_volume).collect();
        }
        let mark = new_mark(self.volume, self.job.spec.id);
        Ok(self.staging.publish(copy_name(self.volume), mark, records).await?)
    }
}

/// The repository and the snapshot of each part. Parts that name the same id get one backup.
async fn find_backups(
    job: &Job,
    parts: &[Part<'_>],
) -> Result<Vec<(Repository, Snapshot)>, CopyFailure> {
    if job.spec.repositories.len() != parts.len() {
        return Err(job.spec.repository_fault.clone().unwrap_or(CopyFault::NoRepository).into());
    }
    let mut listings = BTreeMap::<&str, Vec<Listing>>::new();
    let mut repositories = Vec::new();
    for (part, sent) in parts.iter().zip(&job.spec.repositories) {
        let Restore { source, owner, .. } = part.restore;
        let repository = Repository::try_from(sent)?;
        let all = repository.snapshots().await?;
        if ["", "latest"].contains(&source.id.as_str()) {
            restic::select_for(&all, None, &sent.writer, owner)?;
        }
        let together = listings.entry(&source.id).or_default();
        repositories.push((repository, together.len()));
        together.push((source.volume.clone(), all));
    }
    let mut found = Vec::new();
    for (part, (repository, position)) in parts.iter().zip(repositories) {
        let id = part.restore.source.id.as_str();
        let snapshot = select_backup(&listings[id], id)?[position];
        part.check_owner(&snapshot.id, &snapshot.stack, &snapshot.fork_source)?;
        if part.replaces
            && let Some(path) = snapshot.path.clone()
        {
            return Err(JobFault::PartialSnapshot { path }.into());
        }
        found.push((repository, snapshot.clone()));
    }
    Ok(found)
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
            stage_plain(staging, volume, None, bytes).await
        }
        staged => Ok(staged?),
    }
}

async fn stage_plain(
    staging: &StagingDir,
    volume: NewVolume,
    replaced: Option<VolumeFolder>,
    bytes: u64,
) -> Result<PathBuf, CopyFailure> {
    let folder = staging.stage_for(volume, replaced).await?;
    swarm_storage::transfer::check_space(&folder, Usage { bytes, files: 0 })?;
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
