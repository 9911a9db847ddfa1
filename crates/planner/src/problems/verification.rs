//! Stacks whose backups have failed their verification, or have not had it.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::Timestamp;
use swarm_types::fault::ProtectionFault;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::rehearsal::Verdict;

use super::observations::Observations;
use super::wording::fault;
use crate::rehearsal::verification::{Verification, verifications};

/// How late a verification may be. It waits for its turn, and for backups and releases of its stack.
const GRACE: Duration = Duration::from_secs(6 * 3600);
/// How long a result is listed if no schedule will replace it.
const UNSCHEDULED_PERIOD: Duration = Duration::from_secs(7 * 24 * 3600);

/// At most one problem for each stack. It lasts until a verification passes, also while the next one runs.
pub(super) fn problems(view: &Snapshot, observed: &Observations) -> Vec<Problem> {
    // The records of a drill are production's.
    if view.is_drill() {
        return Vec::new();
    }
    let wall = observed.wall_now();
    let all = verifications(view);
    all.iter().filter_map(|one| unproven(one, wall).or_else(|| overdue(one, wall))).collect()
}

/// A fault if the backups have failed, or a warning if they could not be rehearsed.
fn unproven(verification: &Verification<'_>, wall: Timestamp) -> Option<Problem> {
    let outcome = verification.rehearsal?.open_failure()?;
    let age = wall.since(outcome.ended_at);
    if !verification.is_scheduled() && age > UNSCHEDULED_PERIOD {
        return None;
    }
    let stack = verification.stack.to_owned();
    let why = outcome.cause.clone();
    let (severity, found) = if outcome.verdict == Verdict::Failed {
        (Severity::Fault, ProtectionFault::VerificationFailed { stack, age, why })
    } else {
        (Severity::Warning, ProtectionFault::NotVerified { stack, age, why })
    };
    Some(of_stack(verification.stack, severity, outcome.ended_at, &found))
}

fn overdue(verification: &Verification<'_>, wall: Timestamp) -> Option<Problem> {
    // A running rehearsal ends by its own deadlines.
    if verification.rehearsal.is_some_and(|last| last.outcome.is_none()) {
        return None;
    }
    let due_at = verification.due_at(wall)?;
    let late = wall.since(due_at);
    if late <= GRACE {
        return None;
    }
    let found = ProtectionFault::VerificationOverdue { stack: verification.stack.to_owned(), late };
    Some(of_stack(verification.stack, Severity::Warning, due_at, &found))
}

fn of_stack(stack: &str, severity: Severity, since: Timestamp, found: &ProtectionFault) -> Problem {
    let kind = ProblemKind::BackupVerification;
    let key = format!("stack/{stack}/{}", kind.as_str());
    let problem = fault(key, kind, stack, &found.to_string()).with_fault(found);
    Problem { severity, stack: stack.to_owned(), since: Some(since), ..problem }
}
