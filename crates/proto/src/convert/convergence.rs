//! The wait for one service.

use swarm_types::convergence::{ConvergenceState, ServiceProgress, SlotProgress};

use crate::codec::{mirror, words};

words! {
    ConvergenceState { Pending, Converged, Failed }
}

mirror!(ServiceProgress {
    state: word,
    failure: maybe_fault,
    failed_update: maybe,
    running: same,
    wanted: same,
    is_global: same,
    concurrent: same,
    rolling_back: maybe,
    slots: list,
    unplaced: same,
    draining: same,
    stable_in_secs: same,
    failed: maybe_id,
    warning: same,
});
mirror!(SlotProgress { number: same, node: maybe_id, state: word, fault: maybe_fault });
