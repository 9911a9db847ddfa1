//! The wait for one service.

use swarm_types::convergence::{ConvergenceState, ServiceProgress, SlotProgress, WaitCursor};

use crate::codec::{mirror, words};

words! {
    ConvergenceState { Pending, Converged, Failed }
}

mirror!(WaitCursor {
    index: same,
    initial_update: maybe,
    was_ready: same,
} as {
    changed_at_ns = changed_at: time,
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
    draining: same,
    stable_in_secs: same,
    is_interrupted: same,
    failed: maybe_id,
    warning: same,
});
mirror!(SlotProgress { number: same, node: maybe_id, state: word, error: same });
