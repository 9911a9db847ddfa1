//! The wait for one service.

use swarm_types::convergence::{
    ConvergenceState, FailedTasks, ServiceProgress, SlotProgress, WaitCursor,
};

use crate::codec::{mirror, words};

words! {
    ConvergenceState { Pending, Converged, Failed }
}

mirror!(FailedTasks { by_slot: same, crashes: same } as { longest_run_ns = longest_run: span });
mirror!(WaitCursor {
    index: same,
    initial_update: maybe,
    failed_tasks: need,
    was_ready: same,
} as {
    changed_at_ns = changed_at: time,
    counted_until_ns = counted_until: time,
    max_clock_skew_ns = max_clock_skew: span,
});
mirror!(ServiceProgress {
    state: word,
    failure: same,
    running: same,
    wanted: same,
    is_global: same,
    concurrent: same,
    rolling_back: same,
    slots: list,
    unplaced: same,
    stable_in_secs: same,
    is_interrupted: same,
    failed: maybe_id,
    warning: same,
});
mirror!(SlotProgress { number: same, node: maybe_id, state: word, error: same });
