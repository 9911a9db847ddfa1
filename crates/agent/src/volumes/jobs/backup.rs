//! Saves volumes with restic, removes snapshots, and checks a repository.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use swarm_runtime::{ExecConfig, ProbeEnd};
use swarm_storage::transfer::restic::{self, BackupOptions, Reading, Repository, Snapshot, Tags};
use swarm_storage::volumes::StagingDir;
use swarm_types::fault::{CopyFault, JobFault, OperationWarning, Output};
use swarm_types::object::volume_operation::{OperationPhase, PhaseResult};
use swarm_types::text::ellipsis;
use swarm_types::volume_policy::{MAX_UNASKED_BYTES, Retention, VolumePolicy};
use swarm_types::{IdSource, OperationId, Task, TaskId, Volume};

use super::barrier::{self, Taken};
use super::job::{Job, policy};
use super::redis;
use crate::volumes::CopyFailure;
use crate::volumes::local_snapshot::LocalSnapshot;

/// How long the command before a backup may take.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// Maximum number of characters that an error quotes from the output of that command.
const MAX_OUTPUT: usize = 300;
/// Name of restic's cache in the staging folder. No volume has such a name.
const CACHE: &str = ".cache";

pub(super) async fn back_up(job: &Job) -> Result<PhaseResult, CopyFailure> {
    let repositories = repositories(job)?;
    let sources = job.sources().await?;
    let policies: Vec<VolumePolicy> = job.spec.volumes.iter().map(policy).collect();
    for (volume, source) in job.spec.volumes.iter().zip(&sources) {
        check_size(job, volume, &source.mountpoint).await?;
    }
    let mut unsaved = Vec::new();
    for (volume, source) in job.spec.volumes.iter().zip(&sources) {
        match &volume.policy().before {
            Some(command) => run_command(job, volume, command).await?,
            None => unsaved.extend(redis::save(job, volume.name(), &source.mountpoint).await),
        }
    }
    let staging = job.staging_dir().await?;
    let whole = sources.iter().zip(&policies).filter(|(_, policy)| policy.path.is_none());
    let whole: Vec<_> = whole.map(|(source, _)| source.clone()).collect();
    // A long freeze would be in vain if the repository is down. All volumes share its server.
    if let Some(repository) = repositories.first()
        && whole.iter().any(|it| !it.is_pooled)
    {
        repository.open().await?;
    }
    let Taken { mut snapshot, span, mut result } = barrier::take(job, &whole, &staging).await?;
    result.warnings.append(&mut unsaved);
    let mut folders = Vec::new();
    for source in sources {
        // A dump needs no freeze, unless its volume has a log outside the pool.
        folders.push(match snapshot.folder(&source.name) {
            Some(folder) => folder.to_owned(),
            None if source.is_pooled => {
                LocalSnapshot::take_pooled(job.runtime(), &source, &staging, job.pause_rules())
                    .await?
                    .path
            }
            None => source.mountpoint,
        });
    }
    let mut readings = Vec::new();
    for volume in &job.spec.volumes {
        readings.push(reading(volume, &mut snapshot, &staging).await);
    }
    job.acquire_permit().await;
    let usages = job.measure(&folders).await?;
    let cache = staging.empty_folder(CACHE).await?;
    let backup = backup_id(job);
    let mut saved = Vec::new();
    for (((repository, volume), reading), (folder, usage)) in
        repositories.iter().zip(&job.spec.volumes).zip(readings).zip(folders.iter().zip(usages))
    {
        let policy = volume.policy();
        let images = images(job, volume);
        let series = series(job, &job.group_policies(volume));
        let copy =
            job.runtime().storage().reported_volume(volume.name()).await?.unwrap_or_default();
        let tags = Tags {
            stack: &volume.stack,
            fork_source: volume.annotations.fork_source(),
            volume: volume.id.as_str(),
            generation: volume.generation,
            lineage: volume.activity.lineage,
            series: &series,
            images: &images,
            records: &copy.images,
            revision: volume.operation().and_then(|it| it.data_revision),
            taken: policy.path.is_none().then_some(&span),
        };
        let id = backup.as_str();
        let path = policy.path.as_deref();
        let rate_limit = policy.rate_limit;
        let options = BackupOptions {
            id,
            path,
            bytes: usage.bytes,
            rate_limit,
            cache: &cache,
            reading,
            tags,
        };
        let counted = AtomicU64::new(0);
        let on_progress = |bytes: u64| {
            job.copied.add(bytes.saturating_sub(counted.fetch_max(bytes, Ordering::Relaxed)))
        };
        let new = repository.backup(folder, &options, &on_progress).await?;
        if is_damaged(volume)
            && let Some(damage) = repository.verify(&new, &cache).await?
        {
            let cause = Box::new(CopyFault::from(damage));
            result.warnings.push(OperationWarning::OlderBackupsDamaged { cause });
        }
        saved.push(new);
    }
    // Old backups go only after all volumes of the group have a new one.
    for ((repository, volume), new) in repositories.iter().zip(&job.spec.volumes).zip(saved) {
        let retention = Retention::of_group(&job.group_policies(volume));
        // Any snapshot of a damaged repository may have the last good copy of a file.
        if !is_damaged(volume)
            && let Err(warning) = remove_expired(repository, volume, &new, retention, &cache).await
        {
            result.warnings.push(warning);
        }
        result.positions.push(volume.position_at(*new.span().start()));
        result.snapshots.push(new.id);
    }
    result.age = Instant::now().duration_since(snapshot.taken_at);
    Ok(result)
}

/// Only the snapshot of a pooled volume keeps the inodes and ctimes by which restic knows an unchanged file.
async fn reading(volume: &Volume, taken: &mut LocalSnapshot, staging: &StagingDir) -> Reading {
    let Some(snapshot) = taken.snapshots.remove(volume.name()) else { return Reading::All };
    // The earlier backups may lack data that only another read brings back.
    if is_damaged(volume) {
        return Reading::All;
    }
    match staging.make_writable(snapshot).await {
        Ok(()) => Reading::Changed,
        Err(error) => {
            tracing::info!(volume = volume.name(), %error, "this backup reads all files");
            Reading::All
        }
    }
}

/// A job that starts in the phase `Copying` may be a second attempt. It saves a different point in time, so
/// it cannot reuse the operation's id.
fn backup_id(job: &Job) -> OperationId {
    if job.operation.phase == OperationPhase::Copying {
        IdSource::system().draw()
    } else {
        job.spec.id
    }
}

fn is_damaged(volume: &Volume) -> bool {
    !volume.activity.damaged_snapshot.is_empty()
}

/// See [`Snapshot::series`].
fn series(job: &Job, policies: &[VolumePolicy]) -> String {
    if job.operation.by_deployer {
        return restic::DEPLOYER_SERIES.to_owned();
    }
    let schedules = policies.iter().filter_map(|it| it.schedule.as_ref());
    let schedules =
        schedules.map(|it| format!("{} {}", it.line, it.zone.as_deref().unwrap_or("UTC")));
    Vec::from_iter(schedules).join(";")
}

/// The images of the tasks that should run on the volume.
fn images(job: &Job, volume: &Volume) -> Vec<String> {
    let receiver = job.node.tasks.subscribe();
    let all = receiver.borrow();
    let tasks =
        all.values().map(|it| &it.task).filter(|it| it.wanted() && it.mounts_volume(volume.name()));
    let images = tasks.filter_map(|it| Some(it.spec().container()?.image.clone()));
    Vec::from_iter(BTreeSet::from_iter(images))
}

/// Applies the retention after the backup `new`.
async fn remove_expired(
    repository: &Repository,
    volume: &Volume,
    new: &Snapshot,
    labeled: Retention,
    cache: &Path,
) -> Result<(), OperationWarning> {
    let failed = |error: swarm_storage::transfer::Error| OperationWarning::NotPruned {
        cause: Box::new(error.into()),
    };
    let all = repository.snapshots().await.map_err(failed)?;
    if all.len() == 1 && volume.activity.last_backup.is_some() {
        return Err(OperationWarning::EarlierSnapshotsDeleted { volume: volume.name().to_owned() });
    }
    let expired = restic::expired(&all, new, volume.activity.retention(labeled));
    repository.remove(&expired, cache).await.map_err(failed)
}

/// Removes the snapshot that an admin has named, or all snapshots of the named origin.
pub(super) async fn expire(job: &Job) -> Result<PhaseResult, CopyFailure> {
    let wanted = job.operation.snapshot.as_str();
    let staging = job.staging_dir().await?;
    let mut result = PhaseResult::of(OperationPhase::Copying);
    for (repository, volume) in repositories(job)?.iter().zip(&job.spec.volumes) {
        let all = repository.snapshots().await?;
        // The client has resolved the name. A repeated job may find the snapshots removed.
        let named =
            Vec::from_iter(all.iter().filter(|it| it.id == wanted || it.origin() == wanted));
        repository.remove(&named, &staging.empty_folder(CACHE).await?).await?;
        let last = volume.activity.last_backup.as_ref().map(|it| it.snapshot.clone());
        let stays = |id: &String| all.iter().any(|it| it.id == *id && !named.contains(&it));
        result.snapshots.extend(last.filter(|id| !stays(id)));
    }
    Ok(result)
}

/// Refuses the first backup of much data that nobody has asked for. Holes count, because restic reads them.
async fn check_size(job: &Job, volume: &Volume, files: &Path) -> Result<(), CopyFailure> {
    let is_unasked = job.operation.is_scheduled
        && volume.activity.last_backup.is_none()
        && job.group_policies(volume).iter().all(|it| it.schedule.is_none());
    if is_unasked && swarm_storage::transfer::apparent_bytes(files).await? > MAX_UNASKED_BYTES {
        return Err(JobFault::TooLargeUnasked { volume: volume.name().to_owned() }.into());
    }
    Ok(())
}

/// Runs the command of `swarm.backup.before`.
async fn run_command(job: &Job, volume: &Volume, command: &str) -> Result<(), CopyFailure> {
    let tasks: Vec<Task> =
        job.node.tasks.subscribe().borrow().values().map(|it| it.task.clone()).collect();
    let task = command_task(&tasks, volume.name(), volume.policy())?;
    let args = ["/bin/sh", "-c", command].map(str::to_owned).into();
    let config = ExecConfig { args, ..ExecConfig::default() };
    let probe = job.runtime().probe(task.as_str(), &config, COMMAND_TIMEOUT).await?;
    let output = String::from_utf8_lossy(&probe.output).replace('\n', " ");
    let output = Output(ellipsis(output.trim(), MAX_OUTPUT));
    let volume = volume.name().to_owned();
    match probe.end {
        ProbeEnd::Exited(0) => Ok(()),
        ProbeEnd::Exited(exit_code) => {
            Err(JobFault::HookFailed { volume, exit_code, output }.into())
        }
        ProbeEnd::TimedOut => {
            Err(JobFault::HookTimedOut { volume, limit: COMMAND_TIMEOUT, output }.into())
        }
    }
}

/// The running task in which the command of a volume runs.
fn command_task(tasks: &[Task], volume: &str, policy: &VolumePolicy) -> Result<TaskId, JobFault> {
    let name = |task: &Task| task.template.service_annotations.name.clone();
    let is_named = |task: &Task| policy.may_run_command_in(&task.template.service_annotations);
    let runs = |task: &Task| task.wanted() && task.status.has_process();
    let mut tasks = tasks.iter().filter(|it| it.mounts_volume(volume) && runs(it) && is_named(it));
    let Some(first) = tasks.next() else {
        let service = policy.service.clone();
        return Err(JobFault::HookWithoutTask { volume: volume.to_owned(), service });
    };
    match tasks.find(|other| other.service() != first.service()) {
        Some(other) => Err(JobFault::HookAmbiguous {
            volume: volume.to_owned(),
            services: vec![name(first), name(other)],
        }),
        None => Ok(first.id),
    }
}

pub(super) async fn check(job: &Job) -> Result<PhaseResult, CopyFailure> {
    let staging = job.staging_dir().await?;
    for repository in repositories(job)? {
        repository.check(&staging.empty_folder(CACHE).await?).await?;
    }
    Ok(PhaseResult::of(OperationPhase::Copying))
}

/// The repository of each volume.
fn repositories(job: &Job) -> Result<Vec<Repository>, CopyFailure> {
    if job.spec.repositories.len() != job.spec.volumes.len() {
        return Err(job.spec.repository_fault.clone().unwrap_or(CopyFault::NoRepository).into());
    }
    let repositories = job.spec.repositories.iter();
    repositories.map(|it| Ok(Repository::try_from(it)?)).collect()
}
