//! Counters in memory for consistent copies: the starts of containers on each volume, and the time for
//! which each container was frozen.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::counters::{Activity, Freezes};
use crate::Runtime;

/// How long a freeze is remembered. This exceeds the timeout of a health check.
const RETENTION: Duration = Duration::from_secs(3600);

impl Runtime {
    /// A number that grows whenever a container starts on the volume. It also shows a container that
    /// has ended and was removed since.
    #[must_use]
    pub fn volume_starts(&self, volume: &str) -> u64 {
        lock(&self.activity).starts.get(volume).copied().unwrap_or_default()
    }

    pub(crate) fn count_start<'v>(&self, volumes: impl Iterator<Item = &'v String>) {
        let mut activity = lock(&self.activity);
        volumes.for_each(|name| *activity.starts.entry(name.clone()).or_default() += 1);
    }

    pub(crate) fn forget_starts(&self, volume: &str) {
        lock(&self.activity).starts.remove(volume);
    }

    /// Records that a copy of their volumes freezes these containers, or has thawed them.
    pub fn note_freeze(&self, containers: &[String], is_frozen: bool) {
        let freezes = &mut lock(&self.activity).freezes;
        freezes.retain(|_, it| it.is_frozen || it.changed_at.elapsed() < RETENTION);
        for id in containers {
            let total = freezes.get(id).map(Freezes::until_now).unwrap_or_default();
            freezes.insert(id.clone(), Freezes { total, is_frozen, changed_at: Instant::now() });
        }
    }

    /// The time for which copies have frozen the container. Only the difference of two calls has a
    /// meaning.
    #[must_use]
    pub fn frozen_time(&self, container: &str) -> Duration {
        lock(&self.activity).freezes.get(container).map(Freezes::until_now).unwrap_or_default()
    }
}

fn lock(activity: &Mutex<Activity>) -> MutexGuard<'_, Activity> {
    activity.lock().unwrap_or_else(PoisonError::into_inner)
}
