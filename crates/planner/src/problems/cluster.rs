//! Problems of the whole cluster: quorum, root certificate and backups.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::{ClusterBackupFault, CopyFault, Fault};
use swarm_types::object::cluster::ClusterBackupStatus;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::{ClusterTime, NodeId};

use super::nodes;
use super::observations::Observations;
use super::wording::{fault, in_words, of_faults};
use crate::data::repository_refusal;
use crate::facts::node_names::node_name;

/// The leader saves a backup at least once a day.
const MAX_BACKUP_AGE: Duration = Duration::from_secs(25 * 3600);
/// How long before expiry the root certificate is reported as a problem.
const ROOT_NOTICE: Duration = Duration::from_secs(30 * 24 * 3600);

pub(super) fn problems(view: &Snapshot, observed: &Observations) -> Vec<Problem> {
    let all = [quorum_at_risk(observed), root(observed), backup(view, observed), backup_key(view)];
    all.into_iter().flatten().collect()
}

fn of_cluster(kind: ProblemKind, severity: Severity, text: &str, advice: &str) -> Problem {
    let fault = fault(format!("cluster/{}", kind.as_str()), kind, "cluster", text);
    Problem { severity, advice: advice.into(), ..fault }
}

/// The fault that `manager` hears no leader. It may be cut off from a majority that works, so the text
/// names it.
pub(super) fn no_quorum(view: &Snapshot, manager: NodeId) -> Problem {
    let name = node_name(view, manager);
    let text = format!("no manager leads, as far as {name} knows, so nothing can change");
    let advice = "wait a minute for an election; then start the daemons of the other managers, check \
                  the network and firewalls between them, look for an overloaded CPU or disk, \
                  and see `journalctl --unit swarm` on them";
    of_cluster(ProblemKind::NoQuorum, Severity::Fault, &text, advice)
}

/// A warning if managers are unreachable, and the others are a bare majority.
fn quorum_at_risk(observed: &Observations) -> Option<Problem> {
    let voters = observed.voters;
    let first_unreachable = observed.unreachable.keys().next()?;
    let left = voters.saturating_sub(observed.unreachable.len());
    let quorum = voters / 2 + 1;
    (left <= quorum).then(|| {
        let text = format!(
            "the cluster stops accepting changes if one more manager fails: {left} of {voters} answer"
        );
        let advice = "bring the other managers back, or replace them: `swarm node promote NODE`";
        let risk = of_cluster(ProblemKind::QuorumAtRisk, Severity::Warning, &text, advice);
        Problem { cause: Some(nodes::key(*first_unreachable)), ..risk }
    })
}

/// A warning if the root certificate expires soon.
fn root(observed: &Observations) -> Option<Problem> {
    let left = observed.root_expires_at?.since(observed.wall_now());
    (left < ROOT_NOTICE).then(|| {
        let text = format!("the root certificate of the nodes expires in {}", in_words(left));
        let advice = "run `swarm ca --rotate`";
        of_cluster(ProblemKind::RootCertificate, Severity::Warning, &text, advice)
    })
}

fn backup(view: &Snapshot, observed: &Observations) -> Option<Problem> {
    let kind = ProblemKind::ClusterBackup;
    let faults = cluster_backup_faults(view, observed.now);
    of_faults(format!("cluster/{}", kind.as_str()), kind, "cluster", faults.iter().map(Fault::from))
}

/// A warning if the cluster has backups, but no recovery file for them.
fn backup_key(view: &Snapshot) -> Option<Problem> {
    let cluster = view.cluster()?;
    (cluster.spec.backup.is_some() && cluster.backup_key_needs_export).then(|| {
        let text = "no recovery file has the present backup settings and keys, and a lost cluster \
                    cannot be restored without them";
        let advice = "run `swarm backup-key backup.key`, and keep that file outside the cluster";
        of_cluster(ProblemKind::BackupKey, Severity::Warning, text, advice)
    })
}

/// The failed, overdue and paused backups of the cluster. `now` is the cluster's time.
#[must_use]
pub fn cluster_backup_faults(view: &Snapshot, now: ClusterTime) -> Vec<ClusterBackupFault> {
    let Some(cluster) = view.cluster() else { return Vec::new() };
    // A cluster without a repository saves no backups, and neither does a drill.
    if cluster.spec.backup.is_none() || cluster.is_drill {
        return Vec::new();
    }
    let mut faults = Vec::from_iter(cluster.repository.fault.clone().map(ClusterBackupFault::Copy));
    match repository_refusal(view) {
        // The address is new, and the leader has yet to claim the repository.
        Some(CopyFault::Unclaimed) => {}
        Some(refusal) => faults.push(refusal.into()),
        None => faults.extend(backup_faults(&view.backup_status(), now)),
    }
    faults
}

/// The faults of the last backup, check and image copies, and whether the last good backup is too old.
fn backup_faults(status: &ClusterBackupStatus, now: ClusterTime) -> Vec<ClusterBackupFault> {
    let mut faults = Vec::new();
    for attempt in status.attempt.iter().chain(&status.check) {
        faults.extend(attempt.fault.clone());
    }
    faults.extend(status.images.iter().filter_map(|images| images.fault.clone()));
    if let Some(last) = &status.last {
        let age = now.since(last.taken_at);
        if age > MAX_BACKUP_AGE {
            faults.push(ClusterBackupFault::Overdue { age });
        }
    }
    faults
}

#[cfg(test)]
mod tests {
    use swarm_types::object::cluster::{Attempt, SavedBackup};

    use super::*;

    #[test]
    fn faults_name_failed_and_overdue_backups() {
        let start = ClusterTime(1 << 60);
        let day = Duration::from_secs(24 * 3600);
        let last = SavedBackup {
            snapshot: "a".into(),
            taken_at: start,
            clock_ahead: Default::default(),
            content_hash: 1,
            keys_hash: 1,
        };
        let attempt = |fault| Attempt { ended_at: start, fault, keys_hash: 1 };
        let saved = ClusterBackupStatus {
            last: Some(last),
            attempt: Some(attempt(None)),
            ..Default::default()
        };
        let failed = ClusterBackupStatus {
            check: Some(attempt(Some(ClusterBackupFault::Deleted))),
            ..saved.clone()
        };

        assert!(backup_faults(&saved, start.after(day)).is_empty());
        assert_eq!(backup_faults(&failed, start), [ClusterBackupFault::Deleted]);
        assert_eq!(
            backup_faults(&saved, start.after(2 * day)),
            [ClusterBackupFault::Overdue { age: 2 * day }]
        );
    }
}
