//! Saves the cluster's state in the backup repository, and checks that repository.
//!
//! [`schedule`] decides from the replicated state which job is due. This loop runs one job at a
//! time and records the result. The file has the format of `swarm backup`, and the backup key seals
//! it: the repository's credentials alone do not open it.
//!
//! A second loop saves the [`images`], so that their upload does not delay the state's backup.

pub(crate) mod first_backup;
mod image_archive;
mod images;
pub(crate) mod schedule;

use std::io::{self, BufWriter};
use std::sync::Arc;
use std::time::{Duration, Instant};

use swarm_crypto::backup::{BackupWriter, FILE_IN_REPOSITORY};
use swarm_crypto::tls::Credentials;
use swarm_proto::records::RecordEncoder;
use swarm_raft::{Lane, Leadership, WatchError};
use swarm_state::Snapshot;
use swarm_storage::transfer::restic::{Catalog, Repository};
use swarm_types::fault::{ClusterBackupFault, CopyFault, Output};
use swarm_types::object::cluster::{Attempt, ClusterBackupStatus, SavedBackup};
use swarm_types::volume_policy::Retention;
use swarm_types::{Change, ClockReading, Cluster, Expect, Expected, Group, IdSource, ObjectId};
use tempfile::{NamedTempFile, TempDir};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use self::schedule::{Hashes, Job};
use super::while_leading;
use crate::{Core, backup_root};

/// How long a read or a commit may take.
const DEADLINE: Duration = Duration::from_secs(5);
/// Pause after a failed read or commit.
const PAUSE: Duration = Duration::from_secs(1);
/// Longest wait. Changes of services and other content are noticed only after it.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// Bytes after which a chunk ends with the next record.
const CHUNK: usize = 1 << 20;
const KEEP: Retention = Retention {
    within: Duration::from_secs(48 * 3600),
    last: 0,
    hourly: 0,
    daily: 7,
    weekly: 4,
    monthly: 0,
    yearly: 0,
};

/// Runs the jobs whenever this manager leads, until it stops.
pub(crate) async fn run(core: Arc<Core>, credentials: Credentials) {
    let core = &core;
    let credentials = &credentials;
    let both = |led| async move {
        let recorder = Recorder { led, turn: Mutex::new(()) };
        tokio::select! {
            () = lead(core, &recorder) => {}
            () = images::lead(core, credentials, &recorder) => {}
        }
    };
    while_leading(core, both).await;
}

async fn lead(core: &Core, recorder: &Recorder) {
    loop {
        let (snapshot, mut watch) = core.raft.watch();
        let next = schedule::next_job(&snapshot).map(|(_, at)| at.since(core.raft.now()));
        // A snapshot that is held keeps old versions of objects in memory.
        drop(snapshot);
        if next == Some(Duration::ZERO) {
            drop(watch);
            run_due_job(core, recorder).await;
            continue;
        }
        let changed = async {
            loop {
                match watch.next().await {
                    Ok(batch)
                        if !batch.events.iter().any(|event| is_about(core, event.object())) => {}
                    other => return other.map(drop),
                }
            }
        };
        let wait = next.unwrap_or(MAX_WAIT).min(MAX_WAIT);
        if let Ok(Err(WatchError::Stopped(_))) = timeout(wait, changed).await {
            return;
        }
    }
}

fn is_about(core: &Core, object: ObjectId) -> bool {
    if let ObjectId::Volume(id) = object {
        let state = core.raft.snapshot();
        return state.volume(&id).is_some_and(|it| first_backup::of(&state, it).is_some());
    }
    matches!(object, ObjectId::Cluster(_) | ObjectId::Secret(_) | ObjectId::Node(_))
}

async fn run_due_job(core: &Core, recorder: &Recorder) {
    // A deposed leader must not save its old state as the newest backup.
    let Ok(state) = core.raft.read(Instant::now() + DEADLINE).await else {
        return sleep(PAUSE).await;
    };
    let due = schedule::next_job(&state).filter(|(_, at)| *at <= core.raft.now());
    let (Some((job, _)), Some(cluster)) = (due, state.cluster()) else { return };
    let hashes = Hashes::of(&state);
    let mut status = state.backup_status();
    let ended = |result: Result<(), ClusterBackupFault>| {
        let fault = result.err();
        if let Some(error) = &fault {
            tracing::warn!(%error, "a job on the cluster's backup repository failed");
        }
        Some(Attempt { ended_at: core.raft.now(), fault, keys_hash: hashes.keys })
    };
    match job {
        Job::Backup => {
            status.served_requests = cluster.backup_requests;
            status.attempt = ended(back_up(core, &state, hashes, &mut status.last).await);
            status.check = status.check.or_else(|| status.last.as_ref().and(ended(Ok(()))));
        }
        Job::Check => {
            let failed = |cause| ClusterBackupFault::CheckFailed { cause: Box::new(cause) };
            status.check = ended(check(&state).await.map_err(failed));
        }
    }
    let edit = |stored: ClusterBackupStatus| ClusterBackupStatus {
        images: stored.images,
        ..status.clone()
    };
    recorder.record(core, cluster, edit).await;
}

/// Writes the status. Each loop changes only its own fields, so the loops take turns.
struct Recorder {
    led: Leadership,
    turn: Mutex<()>,
}

impl Recorder {
    /// Skips the write if the backup settings have changed since `before`.
    async fn record(
        &self,
        core: &Core,
        before: &Cluster,
        edit: impl Fn(ClusterBackupStatus) -> ClusterBackupStatus,
    ) {
        let _turn = self.turn.lock().await;
        loop {
            let now = core.raft.snapshot();
            let Some(group) = recording(&now, before, &edit(now.backup_status())) else { return };
            match core
                .raft
                .propose_as(self.led, Lane::Control, group, Instant::now() + DEADLINE)
                .await
            {
                Ok(_) => return,
                Err(error) => tracing::debug!(%error, "the backup status is not recorded yet"),
            }
            sleep(PAUSE).await;
        }
    }
}

/// Saves `state`, replaces `last`, and removes expired backups.
async fn back_up(
    core: &Core,
    state: &Snapshot,
    hashes: Hashes,
    last: &mut Option<SavedBackup>,
) -> Result<(), ClusterBackupFault> {
    let ClockReading { now: taken_at, ahead: clock_ahead } = core.raft.clock();
    let failed = |cause| ClusterBackupFault::Failed { cause: Box::new(cause) };
    let repository = backup_root(state).map_err(failed)?.cluster();
    let snapshot = save(&repository, state.clone()).await.map_err(failed)?;
    tracing::info!(%snapshot, "saved a backup of the cluster");
    let content_hash = hashes.content;
    let keys_hash = hashes.keys;
    let previous =
        last.replace(SavedBackup { snapshot, taken_at, clock_ahead, content_hash, keys_hash });
    // Directly after a setup, a restore or a new key, the user may still need the older backups.
    if previous.is_none_or(|previous| previous.keys_hash != keys_hash) {
        return Ok(());
    }
    match repository.forget(&KEEP, cache()?.path()).await {
        // A later backup removes them, when the lock of a former owner has expired.
        Ok(()) | Err(swarm_storage::transfer::Error::Locked { .. }) => Ok(()),
        Err(error) => Err(ClusterBackupFault::NotPruned { cause: Box::new(error.into()) }),
    }
}

/// Returns the id of restic's snapshot.
async fn save(repository: &Repository, state: Snapshot) -> Result<String, CopyFault> {
    let volumes = state.volumes().map(|it| (it.name().to_owned(), it.id.to_string())).collect();
    let images = images::needed(&state).iter().map(|it| it.canonical()).collect();
    let catalog = Catalog { volumes, images };
    let sealed = tokio::task::spawn_blocking(move || seal(&state)).await;
    let file = sealed.unwrap_or_else(|panic| Err(io::Error::other(panic))).map_err(no_temporary)?;
    let saved = repository.save_state(FILE_IN_REPOSITORY, file.path(), &catalog).await;
    saved.map(|snapshot| snapshot.id).map_err(CopyFault::from)
}

/// Writes the encrypted state to a temporary file. No record reaches the disk in clear.
fn seal(state: &Snapshot) -> io::Result<NamedTempFile> {
    let key = state.cluster().and_then(|cluster| cluster.backup_key.as_ref());
    let key = key.ok_or_else(|| io::Error::other("the cluster has no backup key"))?;
    let file = NamedTempFile::with_prefix("swarm-backup-")?;
    let mut writer = BackupWriter::new(BufWriter::new(file), key)?;
    let mut encoder = RecordEncoder::at_level(state.level());
    let mut chunk = Vec::new();
    for record in state.records() {
        if chunk.len() >= CHUNK {
            writer.chunk(&chunk)?;
            chunk.clear();
        }
        encoder.push(&record, &mut chunk);
    }
    writer.chunk(&chunk)?;
    writer.finish()?.into_inner().map_err(io::IntoInnerError::into_error)
}

async fn check(state: &Snapshot) -> Result<(), CopyFault> {
    let repository = backup_root(state)?.cluster();
    repository.check(cache()?.path()).await.map_err(CopyFault::from)
}

fn cache() -> Result<TempDir, CopyFault> {
    TempDir::with_prefix("swarm-restic-").map_err(no_temporary)
}

#[expect(clippy::needless_pass_by_value, reason = "an argument of `map_err`")]
fn no_temporary(error: io::Error) -> CopyFault {
    let folder = std::env::temp_dir().display().to_string();
    CopyFault::TemporaryFile { folder, output: Output(error.to_string()) }
}

/// The change that stores `status`; `None` if the backup settings differ from those in `before`.
fn recording(now: &Snapshot, before: &Cluster, status: &ClusterBackupStatus) -> Option<Arc<Group>> {
    let cluster = now.cluster().filter(|cluster| cluster.spec.backup == before.spec.backup)?;
    let what = Expected::SpecVersion(cluster.meta.spec_version);
    let expect = vec![Expect { object: ObjectId::Cluster(cluster.id), what }];
    let changes = vec![Change::SetBackupStatus(Box::new(status.clone()))];
    Some(Arc::new(Group { request: IdSource::system().draw(), expect, changes }))
}
