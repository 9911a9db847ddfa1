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
    let services = view.services().filter_map(|service| {
        Some(service_fault(service, SkippedInDrill, skipped_in_drill(view, &service.spec)?.text()))
    });
    let mut warnings: Vec<Problem> = services.collect();
    let names: BTreeSet<String> = warnings.iter().map(|it| it.object.clone()).collect();
    all.retain(|it| match it.kind {
        ClusterBackup | History | Standby => false,
        kind => kind.subject() != Subject::Service || !names.contains(&it.object),
    });
    let text = format!("this cluster is a drill: {LIMITS}");
    let drill = fault("cluster/drill".to_owned(), Drill, "cluster", &text);
    warnings.push(Problem { advice: format!("to end it, {ENDING}").into(), ..drill });
    all.extend(warnings.into_iter().map(|it| Problem { severity: Severity::Warning, ..it }));
}
