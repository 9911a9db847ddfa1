//! The starts of containers on each volume, and the freezes of each container.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::RwLock;

#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// By the name of the volume. The removal of a volume removes its entry.
    pub(super) starts: HashMap<String, u64>,
    /// By the id of the container.
    pub(super) freezes: HashMap<String, Freezes>,
}

#[derive(Debug, Default)]
pub(super) struct Freezes {
    /// A freeze holds it exclusively. Calls that need a thawed container share it.
    pub(super) gate: Arc<RwLock<()>>,
    /// The longest time limit of these freezes.
    pub(super) limit: Duration,
    /// Sum of the freezes that have ended.
    pub(super) total: Duration,
    pub(super) frozen_since: Option<Instant>,
    pub(super) thawed_at: Option<Instant>,
    /// The end of the grace period of each stop that is under way.
    pub(super) kill_at: Vec<Instant>,
}

impl Freezes {
    pub(super) fn until_now(&self) -> Duration {
        self.total + self.frozen_since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}
