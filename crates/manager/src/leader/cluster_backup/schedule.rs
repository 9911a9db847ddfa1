//! Decides when the cluster's backup and the check of its repository are due.
//!
//! All times follow from the state, so a new leader neither repeats nor skips a job.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use swarm_types::fault::CopyFault;
use swarm_types::object::cluster::{Attempt, ClusterBackupStatus, ImageAttempt};
use swarm_types::{ClusterTime, Sensitive};

use super::first_backup;

const DAY: Duration = Duration::from_secs(24 * 3600);
const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);
/// Minimum time between two attempts to back up, unless keys have changed.
const MIN_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Work on the repository.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Job {
    Backup,
    Check,
}

/// Hashes of the state. A build with another hash function merely causes one early backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Hashes {
    /// Without these values, nodes and users cannot use a restored cluster.
    pub(super) keys: u64,
    /// Specs that users write, and the locations of volumes. Tasks and other status do not count.
    pub(super) content: u64,
}

impl Hashes {
    pub(super) fn of(state: &Snapshot) -> Self {
        Self { keys: keys_hash(state), content: content_hash(state) }
    }
}

fn keys_hash(state: &Snapshot) -> u64 {
    let mut hasher = DefaultHasher::new();
    if let Some((cluster, config)) =
        state.cluster().and_then(|it| Some((it, it.spec.backup.as_ref()?)))
    {
        let ca = &cluster.root_ca;
        let secret = state.secret_by_name(&config.secret);
        (&config.repository, secret.map(|secret| secret.id), cluster.epoch).hash(&mut hasher);
        (&ca.cert, ca.rotation.as_ref().map(|next| &next.cert)).hash(&mut hasher);
        let keys = [&ca.worker_token, &ca.manager_token, &cluster.unlock_key];
        let keys = keys.into_iter().chain(&cluster.backup_key);
        keys.map(Sensitive::expose).for_each(|key| key.hash(&mut hasher));
    }
    hasher.finish()
}

fn content_hash(state: &Snapshot) -> u64 {
    let hasher = &mut DefaultHasher::new();
    state.cluster().map(|it| it.meta.spec_version).hash(hasher);
    state.alerts().iter().for_each(|it| it.id.hash(hasher));
    state.nodes().for_each(|it| (it.id, it.meta.spec_version).hash(hasher));
    state.services().for_each(|it| (it.id, it.meta.spec_version).hash(hasher));
    state.networks().for_each(|it| (it.id, it.meta.spec_version).hash(hasher));
    state.secrets().for_each(|it| (it.id, it.meta.spec_version).hash(hasher));
    state.configs().for_each(|it| (it.id, it.meta.spec_version).hash(hasher));
    let issued = state.certificates().filter_map(|it| Some((it.id, it.issued.as_ref()?.not_after)));
    issued.for_each(|it| it.hash(hasher));
    state.users().for_each(|it| (it.id, it.meta.spec_version, it.token.is_some()).hash(hasher));
    for it in state.volumes() {
        (it.id, it.node, it.generation, it.copy.has_data()).hash(hasher);
        (it.scope.as_str(), &it.annotations.labels, it.activity.last_backup.is_some()).hash(hasher);
    }
    hasher.finish()
}

/// The next job and its time; `None` without a repository, and while the cluster must not write there.
pub(super) fn next_job(state: &Snapshot) -> Option<(Job, ClusterTime)> {
    let status = status(state)?;
    swarm_planner::repository_refusal(state)
        .is_none()
        .then(|| awaited(state, &status).unwrap_or_else(|| due(&status, Hashes::of(state))))
}

/// The backup that a user or the first backup of a volume waits for.
fn awaited(state: &Snapshot, status: &ClusterBackupStatus) -> Option<(Job, ClusterTime)> {
    let requested = is_requested(state, status).then(ClusterTime::default);
    Some((Job::Backup, requested.or_else(|| first_backup::waiting_since(state, status))?))
}

fn is_requested(state: &Snapshot, status: &ClusterBackupStatus) -> bool {
    state.cluster().is_some_and(|it| it.backup_requests > status.served_requests)
}

/// Why the leader saves no backups; `None` if it does.
pub(crate) fn refusal(state: &Snapshot) -> Option<String> {
    if state.cluster().is_none_or(|it| it.spec.backup.is_none()) {
        return Some(format!("{}, or name a file", CopyFault::NoRepository.with_advice()));
    }
    swarm_planner::repository_refusal(state).map(|it| it.with_advice())
}

/// When the images are due: after each backup of the state, and again for nodes that were away.
pub(super) fn images_due(status: &ClusterBackupStatus) -> Option<ClusterTime> {
    status.last.as_ref()?;
    Some(current_images(status).map_or(ClusterTime::default(), |it| {
        it.ended_at.after(if it.fault.is_none() { DAY / 24 } else { MIN_INTERVAL })
    }))
}

/// The attempt that has followed the newest backup of the state.
pub(super) fn current_images(status: &ClusterBackupStatus) -> Option<&ImageAttempt> {
    let last = status.last.as_ref()?;
    status.images.as_ref().filter(|it| it.snapshot == last.snapshot)
}

fn due(status: &ClusterBackupStatus, hashes: Hashes) -> (Job, ClusterTime) {
    let backup = match status.last.as_ref().filter(|last| last.keys_hash == hashes.keys) {
        Some(last) if last.content_hash == hashes.content => last.taken_at.after(DAY),
        _ => ClusterTime::default(),
    };
    let attempt = status.attempt.as_ref().filter(|attempt| attempt.keys_hash == hashes.keys);
    let backup = attempt.map_or(backup, |it| backup.max(it.ended_at.after(MIN_INTERVAL)));
    let check = status.check.as_ref();
    match check.map(|check| check.ended_at.after(if has_failed(check) { DAY } else { WEEK })) {
        Some(check) if check < backup => (Job::Check, check),
        _ => (Job::Backup, backup),
    }
}

fn has_failed(attempt: &Attempt) -> bool {
    attempt.fault.is_some()
}

/// `None` without a repository.
fn status(state: &Snapshot) -> Option<ClusterBackupStatus> {
    state.cluster()?.spec.backup.as_ref().map(|_| state.backup_status())
}

/// The state of the backups for users; `None` without a repository.
pub(crate) fn view(state: &Snapshot, now: ClusterTime) -> Option<v1::ClusterBackupView> {
    let status = status(state)?;
    let last = status.last.as_ref();
    Some(v1::ClusterBackupView {
        is_requested: is_requested(state, &status),
        failure: status.attempt.as_ref().and_then(|it| it.fault.as_ref()).map(field::put_fault),
        images: current_images(&status).map(Into::into),
        snapshot: last.map(|last| last.snapshot.clone()).unwrap_or_default(),
        taken_at_ns: last.map_or(0, |last| last.taken_at.wall(last.clock_ahead).0),
        has_current_keys: last.is_some_and(|last| last.keys_hash == keys_hash(state)),
        faults: swarm_planner::cluster_backup_faults(state, now)
            .iter()
            .map(field::put_fault)
            .collect(),
    })
}

#[cfg(test)]
mod tests {
    use swarm_types::fault::ClusterBackupFault;
    use swarm_types::object::cluster::{RootRotation, SavedBackup};
    use swarm_types::spec::cluster::BackupConfig;
    use swarm_types::{Change, Cluster};

    use super::*;
    use crate::testing::{World, manager};

    const HASHES: Hashes = Hashes { keys: 1, content: 1 };
    const START: ClusterTime = ClusterTime(1 << 60);
    const AT_ONCE: (Job, ClusterTime) = (Job::Backup, ClusterTime(0));

    const FAILED: Option<ClusterBackupFault> = Some(ClusterBackupFault::Deleted);

    fn attempt(ended_at: ClusterTime, fault: Option<ClusterBackupFault>) -> Attempt {
        Attempt { ended_at, fault, keys_hash: 1 }
    }

    fn saved() -> ClusterBackupStatus {
        let last = SavedBackup {
            snapshot: "a".into(),
            taken_at: START,
            clock_ahead: Default::default(),
            content_hash: 1,
            keys_hash: 1,
        };
        let success = Some(attempt(START, None));
        ClusterBackupStatus {
            last: Some(last),
            attempt: success.clone(),
            check: success,
            ..Default::default()
        }
    }

    #[test]
    fn backup_is_due_daily_soon_after_content_and_at_once_after_keys() {
        let content = Hashes { content: 2, ..HASHES };
        let keys = Hashes { keys: 2, ..HASHES };

        assert_eq!(due(&ClusterBackupStatus::default(), HASHES), AT_ONCE);
        assert_eq!(due(&saved(), HASHES), (Job::Backup, START.after(DAY)));
        assert_eq!(due(&saved(), content), (Job::Backup, START.after(MIN_INTERVAL)));
        assert_eq!(due(&saved(), keys), AT_ONCE);
    }

    #[test]
    fn backup_after_failure_waits_unless_keys_change() {
        let failed_at = START.after(DAY);
        let status = ClusterBackupStatus { attempt: Some(attempt(failed_at, FAILED)), ..saved() };

        assert_eq!(due(&status, HASHES), (Job::Backup, failed_at.after(MIN_INTERVAL)));
        assert_eq!(due(&status, Hashes { keys: 2, ..HASHES }), AT_ONCE);
    }

    #[test]
    fn images_are_due_after_each_backup_and_their_failure_delays_none() {
        assert_eq!(images_due(&ClusterBackupStatus::default()), None);
        for (snapshot, fault, at) in [
            ("earlier", FAILED, AT_ONCE.1),
            ("a", FAILED, START.after(MIN_INTERVAL)),
            ("a", None, START.after(DAY / 24)),
        ] {
            let images = ImageAttempt { snapshot: snapshot.into(), ended_at: START, fault };
            let status = ClusterBackupStatus { images: Some(images), ..saved() };

            assert_eq!(images_due(&status), Some(at));
            assert_eq!(due(&status, HASHES), due(&saved(), HASHES));
        }
    }

    #[test]
    fn check_is_due_weekly_and_daily_after_failure() {
        let checked_at = ClusterTime(0);
        let status =
            |fault| ClusterBackupStatus { check: Some(attempt(checked_at, fault)), ..saved() };

        assert_eq!(due(&status(None), HASHES), (Job::Check, checked_at.after(WEEK)));
        assert_eq!(due(&status(FAILED), HASHES), (Job::Check, checked_at.after(DAY)));
    }

    #[tokio::test]
    async fn hashes_follow_nodes_and_root_rotation_but_not_status() {
        let mut world = World::new().await;
        let stored = |world: &World| Cluster::clone(world.core.raft.snapshot().cluster().unwrap());
        let hashes = |world: &World| Hashes::of(&world.core.raft.snapshot());
        assert_eq!(next_job(&world.core.raft.snapshot()), None);
        let mut spec = stored(&world).spec;
        spec.backup = Some(BackupConfig { repository: "/mnt".into(), secret: "env".into() });
        world.change(Change::UpdateCluster(Box::new(spec))).await;
        let first = hashes(&world);

        let mut cluster = stored(&world);
        world.change(Change::SetBackupStatus(Box::new(saved()))).await;
        assert_eq!(hashes(&world), first);
        cluster.root_ca.rotation = Some(RootRotation::default());
        world.change(Change::SetCluster(Box::new(cluster))).await;
        assert!(hashes(&world).keys != first.keys && hashes(&world).content == first.content);
        let node = manager(world.ids.draw());
        world.change(Change::CreateNode(Box::new(node))).await;
        assert_ne!(hashes(&world).content, first.content);
    }
}
