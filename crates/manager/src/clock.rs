//! CLOCK_BOOTTIME, which measures how long nodes have been silent. It continues while the machine
//! sleeps, and it cannot be set.

use std::time::Duration;

/// Time since the boot, including sleep.
#[cfg(not(test))]
pub(crate) fn boot_time() -> Duration {
    use rustix::time::{ClockId, clock_gettime};

    // The conversion fails only for a negative time.
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

/// Follows tokio's clock, which tests control.
#[cfg(test)]
pub(crate) fn boot_time() -> Duration {
    use std::sync::LazyLock;

    use tokio::time::Instant;

    static BOOT: LazyLock<Instant> = LazyLock::new(|| Instant::now() - Duration::from_secs(3600));
    BOOT.elapsed()
}
