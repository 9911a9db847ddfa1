//! What consistent copies need to know in memory: the starts of containers on each volume, and the freezes
//! of each container.
//!
//! A copy freezes a cgroup without containerd, and runc refuses most calls for a frozen container. So
//! freezes and these calls take turns here.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard};

use super::counters::{Activity, Freezes};
use crate::{Error, Runtime};

/// How much longer than a freeze's limit a call waits for the thaw.
const THAW_MARGIN: Duration = Duration::from_secs(30);
/// How long a freeze is remembered. This exceeds the timeout of a health check.
const RETENTION: Duration = Duration::from_secs(3600);

/// The exclusive right to freeze some containers. Drop it after the thaw.
pub struct FreezeTurn {
    runtime: Runtime,
    containers: BTreeSet<String>,
    _gates: Vec<OwnedRwLockWriteGuard<()>>,
}

impl Drop for FreezeTurn {
    fn drop(&mut self) {
        let mut activity = lock(&self.runtime.activity);
        for id in &self.containers {
            let freezes = activity.freezes_of(id);
            freezes.total = freezes.until_now();
            freezes.frozen_since = None;
            freezes.thawed_at = Some(Instant::now());
        }
    }
}

/// Shows copies that a container is being stopped, until it is dropped.
pub(crate) struct StopNotice<'a> {
    runtime: &'a Runtime,
    container: &'a str,
    kill_at: Instant,
}

impl Drop for StopNotice<'_> {
    fn drop(&mut self) {
        let mut activity = lock(&self.runtime.activity);
        let all = &mut activity.freezes_of(self.container).kill_at;
        if let Some(index) = all.iter().position(|it| *it == self.kill_at) {
            all.swap_remove(index);
        }
    }
}

impl Activity {
    /// Also forgets the containers that nothing waits for and that were not frozen recently.
    fn freezes_of(&mut self, container: &str) -> &mut Freezes {
        if !self.freezes.contains_key(container) {
            self.freezes.retain(|_, it| {
                Arc::strong_count(&it.gate) > 1
                    || !it.kill_at.is_empty()
                    || it.thawed_at.is_some_and(|at| at.elapsed() < RETENTION)
            });
        }
        self.freezes.entry(container.to_owned()).or_default()
    }
}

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

    /// Waits until the caller may freeze these containers for at most `limit`: no other copy freezes one of
    /// them, and no command is starting in one. Commands then wait until the turn is dropped.
    pub fn freeze_turn(
        &self,
        containers: BTreeSet<String>,
        limit: Duration,
    ) -> BoxFuture<'_, FreezeTurn> {
        Box::pin(async move {
            let mut gates = Vec::new();
            // In sorted order, so that two copies cannot deadlock. Each holder of a gate has a deadline.
            for id in &containers {
                let gate = {
                    let mut activity = lock(&self.activity);
                    let freezes = activity.freezes_of(id);
                    freezes.limit = freezes.limit.max(limit);
                    Arc::clone(&freezes.gate)
                };
                gates.push(gate.write_owned().await);
            }
            let mut activity = lock(&self.activity);
            for id in &containers {
                activity.freezes_of(id).frozen_since = Some(Instant::now());
            }
            FreezeTurn { runtime: self.clone(), containers, _gates: gates }
        })
    }

    /// Waits until no copy freezes the container, and delays new freezes until the result is dropped. It
    /// does not wait for a container that a user has paused.
    pub(crate) async fn await_thaw(&self, id: &str) -> Result<OwnedRwLockReadGuard<()>, Error> {
        let (gate, deadline) = {
            let mut activity = lock(&self.activity);
            let freezes = activity.freezes_of(id);
            (Arc::clone(&freezes.gate), freezes.limit.saturating_add(THAW_MARGIN))
        };
        let thawed = tokio::time::timeout(deadline, gate.read_owned()).await;
        thawed.map_err(|_| Error::Frozen { id: id.into(), waited: deadline })
    }

    /// The end of the container's grace period; `None` unless it is being stopped. A long freeze must give way
    /// then, or the container would be killed before it has seen its stop signal.
    #[must_use]
    pub fn kill_deadline(&self, container: &str) -> Option<Instant> {
        lock(&self.activity).freezes.get(container)?.kill_at.iter().min().copied()
    }

    /// `None` if the grace period has no end.
    pub(crate) fn note_stop<'a>(
        &'a self,
        container: &'a str,
        grace: Duration,
    ) -> Option<StopNotice<'a>> {
        let kill_at = Instant::now().checked_add(grace)?;
        lock(&self.activity).freezes_of(container).kill_at.push(kill_at);
        Some(StopNotice { runtime: self, container, kill_at })
    }

    /// The time for which copies have frozen the container. Only the difference of two calls has a
    /// meaning.
    pub(crate) fn frozen_time(&self, container: &str) -> Duration {
        lock(&self.activity).freezes.get(container).map(Freezes::until_now).unwrap_or_default()
    }
}

fn lock(activity: &Mutex<Activity>) -> MutexGuard<'_, Activity> {
    activity.lock().unwrap_or_else(PoisonError::into_inner)
}
