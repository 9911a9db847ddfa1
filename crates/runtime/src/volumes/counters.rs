//! The starts of containers on each volume, and the freezes of each container.

use std::collections::HashMap;
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// By the name of the volume. The removal of a volume removes its entry.
    pub(super) starts: HashMap<String, u64>,
    /// By the id of the container.
    pub(super) freezes: HashMap<String, Freezes>,
}

#[derive(Debug)]
pub(super) struct Freezes {
    /// Sum of the freezes that have ended.
    pub(super) total: Duration,
    pub(super) is_frozen: bool,
    pub(super) changed_at: Instant,
}

impl Freezes {
    pub(super) fn until_now(&self) -> Duration {
        self.total + if self.is_frozen { self.changed_at.elapsed() } else { Duration::ZERO }
    }
}
