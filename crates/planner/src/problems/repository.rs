//! A backup repository that doesn't work is one problem, however many backups fail with it.

use swarm_types::fault::{CopyFault, Fault};
use swarm_types::problem::{Problem, ProblemKind};

use super::wording::fault;

/// Makes the problem of the cluster's backups the cause of each backup that has failed because of the
/// repository. Adds that problem if no backup of the cluster has failed yet.
pub(super) fn link(all: &mut Vec<Problem>) {
    let is_effect = |it: &Problem| {
        it.kind == ProblemKind::Backup && it.cause.is_none() && repository_fault(it).is_some()
    };
    let Some(first) = all.iter().find(|it| is_effect(it)).and_then(repository_fault) else {
        return;
    };
    let kind = ProblemKind::ClusterBackup;
    let key = format!("cluster/{}", kind.as_str());
    match all.iter().find(|it| it.key == key) {
        // The cluster's own backups fail for another reason than the repository, which doesn't explain those of
        // volumes.
        Some(root) if repository_fault(root).is_none() => return,
        Some(_) => {}
        None => {
            let text = format!("backups fail: {first}");
            let root = fault(key.clone(), kind, "cluster", &text).with_fault(first);
            all.push(root);
        }
    }
    for effect in all.iter_mut().filter(|it| is_effect(it)) {
        effect.cause = Some(key.clone());
        effect.advice.clear();
    }
}

/// The fault behind a problem that concerns the whole repository, and not the snapshots of one volume.
fn repository_fault(problem: &Problem) -> Option<&Fault> {
    problem.fault.as_ref()?.chain().find(|fault| {
        matches!(
            CopyFault::from(Fault::clone(fault)),
            CopyFault::NoSecret { .. }
                | CopyFault::Foreign
                | CopyFault::Vanished
                | CopyFault::Contested
                | CopyFault::NotOwner { .. }
                | CopyFault::NoOwner { .. }
                | CopyFault::WrongPassword { .. }
                | CopyFault::Unreachable { .. }
        )
    })
}

#[cfg(test)]
mod tests {
    use swarm_types::fault::Output;
    use swarm_types::problem::Incident;

    use super::*;

    fn failed(key: &str, kind: ProblemKind, why: &CopyFault) -> Problem {
        let cause = Some(Box::new(why.to_fault()));
        fault(key.to_owned(), kind, key, "failed").with_fault(Fault { cause, ..Fault::default() })
    }

    #[test]
    fn unreachable_repository_is_the_cause_of_the_backups_that_need_it() {
        let root = "cluster/cluster_backup";
        let down = CopyFault::Unreachable { address: "s3:b".into(), output: Output::default() };
        let own = CopyFault::Locked { address: "s3:b/volumes/c".into() };
        for (of_cluster, expected) in [
            (None, &[("c", 0), (root, 2)][..]),
            (Some(&down), &[("c", 0), (root, 2)]),
            (Some(&own), &[("a", 0), ("b", 0), ("c", 0), (root, 0)]),
        ] {
            let volumes = [("a", &down), ("b", &down), ("c", &own)];
            let mut all = volumes.map(|(key, why)| failed(key, ProblemKind::Backup, why)).to_vec();
            all.extend(of_cluster.map(|why| failed(root, ProblemKind::ClusterBackup, why)));

            link(&mut all);

            let incidents = Incident::group(&all);
            let found = incidents.iter().map(|it| (it.root.key.as_str(), it.effects.len()));
            assert_eq!(Vec::from_iter(found), expected);
        }
    }
}
