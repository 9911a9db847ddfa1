//! The clock of deadlines and leases.

use std::time::Instant;

/// The monotonic clock, read through tokio as openraft and all timers do, so that tests can control it.
pub(crate) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}
