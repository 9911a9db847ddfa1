//! Keeps the daemon's background tasks running.
//!
//! A [`Part`] is a task that outlives a single request. If it panics or returns an error, it starts again after
//! a growing pause, and [`failures()`] lists it until it is well. No part ever ends the process: that would lock a
//! manager under autolock, and a bug that all managers share would then cost the quorum.
//!
//! Start a part with [`spawn`] or [`spawn_until`], or await [`supervise`] inside another task. A part that
//! borrows its state calls [`Part::run`] in a loop. Work that only its owner can restart uses [`catch`].
//! The layout test lists all other tasks and threads.
//!
//! A part that blocks its thread forever cannot be restarted. [`stalled`] finds it, for systemd's watchdog.
#![warn(missing_docs)]

mod failures;
#[cfg(debug_assertions)]
pub mod injection;
mod part;
mod progress;
mod resources;

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

pub use crate::failures::{Failure, failures, report_other_panics};
pub use crate::part::{Outcome, Part, catch, panic_message};
pub use crate::progress::stalled;
pub use crate::resources::{has_descriptors, has_threads, keep_blocking_thread};

/// Runs the work that `start` returns, again and again until it ends without a failure.
pub async fn supervise<W>(
    part: impl Into<Part>,
    mut start: impl FnMut() -> W,
) -> <W::Output as Outcome>::Done
where
    W: Future<Output: Outcome>,
{
    let mut part = part.into();
    loop {
        if let Some(done) = part.run(async { start().await }).await {
            return done;
        }
    }
}

/// Supervises a part in a task of its own, until the handle is dropped.
pub fn spawn<W>(
    part: impl Into<Part>,
    start: impl FnMut() -> W + Send + 'static,
) -> AbortOnDropHandle<()>
where
    W: Future<Output: Outcome> + Send + 'static,
{
    let part: Part = part.into();
    AbortOnDropHandle::new(tokio::spawn(async move {
        supervise(part, start).await;
    }))
}

/// Supervises a part in a task of `tracker`, until `stop` is cancelled.
pub fn spawn_until<W>(
    tracker: &TaskTracker,
    stop: &CancellationToken,
    part: impl Into<Part>,
    start: impl FnMut() -> W + Send + 'static,
) where
    W: Future<Output: Outcome> + Send + 'static,
{
    let part: Part = part.into();
    let stop = stop.clone();
    tracker.spawn(async move {
        stop.run_until_cancelled(supervise(part, start)).await;
    });
}

/// The lists of this crate are valid even if a thread panicked while it held their lock.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
