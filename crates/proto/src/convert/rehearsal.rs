//! Rehearsals. On the wire, the names of their parts begin with `Rehearsal`.

use swarm_types::rehearsal::{
    JobRun, Outcome as RehearsalOutcome, Phase as RehearsalPhase, Rehearsal,
    Success as RehearsalSuccess, Trigger as RehearsalTrigger, Verdict as RehearsalVerdict,
};

use crate::codec::{mirror, words};

words! {
    RehearsalTrigger { Release, Backup }
    RehearsalPhase { Starting, Ready, Releasing, Checking, Cleaning, Ended }
    RehearsalVerdict { Verified, Started, Failed, CannotRehearse }
}

mirror!(Rehearsal {
    id: id,
    stack: same,
    trigger: word,
    version: same,
    phase: word,
    keeps_fork: same,
    empty_volumes: same,
    migrations: list,
    checks: list,
    outcome: maybe,
    last_success: maybe,
    earlier_failure: maybe,
} as {
    deadline_ns = deadline: time,
    progress_deadline_ns = progress_deadline: span,
    started_at_ns = started_at: time,
    data_at_ns = data_at: time,
});
mirror!(RehearsalOutcome { verdict: word, cause: same, service: same, task: maybe_id }
    as { ended_at_ns = ended_at: time });
mirror!(RehearsalSuccess { verdict: word, empty_volumes: same }
    as { ended_at_ns = ended_at: time, took_ns = took: span, data_at_ns = data_at: time });
mirror!(JobRun { name: same, has_succeeded: same } as { took_ns = took: span });
