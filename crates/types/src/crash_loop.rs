//! The limits of a crash loop. Managers apply them to tasks, and nodes to plain containers.

use std::time::Duration;

/// Number of consecutive crashes that make a loop.
pub const LOOP_LENGTH: usize = 3;
/// A process that ran longer is not crash-looping. Kubernetes resets its back-off after the same time.
pub const MAX_CRASH_RUN: Duration = Duration::from_secs(600);
/// The shortest run that ends a loop.
const MIN_STABLE_RUN: Duration = Duration::from_secs(60);

/// How long a process must run to end a loop. It must outlast the crashes, so that a slow loop doesn't flap.
#[must_use]
pub fn stable_run(longest_crash: Duration) -> Duration {
    MIN_STABLE_RUN.max(longest_crash.saturating_mul(2))
}
