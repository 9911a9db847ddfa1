//! The problems of a drill. A service that the drill skips is a warning, not a fault.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::drill::{ENDING, LIMITS};
use swarm_types::problem::{Problem, ProblemKind, Severity, Subject};

use super::wording::{fault, service_fault};
use crate::facts::isolation::skipped_in_drill;

/// Replaces the problems that follow from a drill by warnings that name it.
pub(super) fn revise(view: &Snapshot, all: &mut Vec<Problem>) {
    use ProblemKind::{ClusterBackup, Drill, History, SkippedInDrill, Standby};
    if !view.is_drill() {
        return;
    }
    let mut warnings = Vec::new();
    let mut skipped_services = BTreeSet::new();
    for service in view.services() {
        if let Some(why) = skipped_in_drill(view, &service.spec) {
            warnings.push(service_fault(service, SkippedInDrill, why.text()));
            skipped_services.insert(&service.spec.annotations.name);
        }
    }
    // A drill saves nothing.
    all.retain(|problem| !matches!(problem.kind, ClusterBackup | History | Standby));
    // The warning replaces the other problems of a skipped service.
    all.retain(|problem| {
        let is_of_skipped = problem.kind.subject() == Subject::Service
            && skipped_services.contains(&problem.object);
        !is_of_skipped
    });
    let text = format!("this cluster is a drill: {LIMITS}");
    let drill = fault("cluster/drill".to_owned(), Drill, "cluster", &text);
    warnings.push(Problem { advice: format!("to end it, {ENDING}").into(), ..drill });
    all.extend(warnings.into_iter().map(|it| Problem { severity: Severity::Warning, ..it }));
}
