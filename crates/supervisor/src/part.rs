//! One part: how its work ends, and how long it pauses after a failure.

use std::any::Any;
use std::convert::Infallible;
use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use futures::FutureExt;
use tokio::time::{Instant, sleep};

use crate::failures::{self, SUPERVISED, WELL_AFTER};
use crate::progress;

const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// A session that restarts after this pause is back before the managers declare its node down.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// What the work of a part returns. `Err` is a failure, like a panic.
pub trait Outcome: Send {
    /// The result of work that has finished.
    type Done: Send;

    /// Tells finished work from failed work.
    ///
    /// # Errors
    ///
    /// Why the work has failed.
    fn into_result(self) -> Result<Self::Done, String>;
}

impl Outcome for () {
    type Done = ();

    fn into_result(self) -> Result<(), String> {
        Ok(())
    }
}

impl Outcome for Infallible {
    type Done = Self;

    fn into_result(self) -> Result<Self, String> {
        match self {}
    }
}

impl<T: Send, E: Display + Send> Outcome for Result<T, E> {
    type Done = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|error| error.to_string())
    }
}

/// A background task, with the state of its backoff. Its name is a noun that users see in `swarm doctor`.
#[derive(Debug)]
pub struct Part {
    name: &'static str,
    is_main_loop: bool,
    longest_pause: Duration,
    pause: Duration,
    /// When the part starts or started again after its last failure.
    restarted_at: Option<Instant>,
}

impl From<&'static str> for Part {
    fn from(name: &'static str) -> Self {
        Self::new(name)
    }
}

impl Part {
    /// A part that has not failed yet.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            is_main_loop: false,
            longest_pause: LONGEST_PAUSE,
            pause: FIRST_PAUSE,
            restarted_at: None,
        }
    }

    /// A part without which the daemon is useless. [`stalled`](crate::stalled) watches it.
    #[must_use]
    pub const fn main_loop(name: &'static str) -> Self {
        Self { is_main_loop: true, ..Self::new(name) }
    }

    /// For a part whose restart disturbs other parts.
    #[must_use]
    pub const fn with_longest_pause(self, longest_pause: Duration) -> Self {
        Self { longest_pause, ..self }
    }

    /// Runs the work once. After a failure it pauses, and returns `None`: run the work again.
    pub fn run<W>(&mut self, work: W) -> impl Future<Output = Option<<W::Output as Outcome>::Done>>
    where
        W: Future<Output: Outcome>,
    {
        // Each async function that takes the work by value would otherwise have another copy of it.
        let work = Box::pin(work);
        async move {
            let why = match self.guarded(work).await.and_then(Outcome::into_result) {
                Ok(done) => return Some(done),
                Err(why) => why,
            };
            sleep(self.fail(why)).await;
            None
        }
    }

    /// Supervises a part that has a thread of its own, until `work` returns.
    pub fn run_blocking(mut self, mut work: impl FnMut()) {
        while let Err(panic) =
            SUPERVISED.sync_scope((), || catch_unwind(AssertUnwindSafe(&mut work)))
        {
            std::thread::sleep(self.fail(panic_message(&*panic)));
        }
    }

    /// Records a failure. Returns the pause until the restart.
    pub fn fail(&mut self, why: String) -> Duration {
        let fails_again = self.restarted_at.is_some_and(|at| at.elapsed() < WELL_AFTER);
        self.pause = if fails_again { self.longest_pause.min(2 * self.pause) } else { FIRST_PAUSE };
        self.restarted_at = Some(Instant::now() + self.pause);
        failures::record(self.name, why, self.pause);
        self.pause
    }

    /// Turns a panic into its message.
    async fn guarded<T>(&self, work: impl Future<Output = T>) -> Result<T, String> {
        #[cfg(debug_assertions)]
        let work = crate::injection::armed(self.name, work);
        let work = async {
            tokio::select! {
                biased;
                never = progress::answer(self.name), if self.is_main_loop => match never {},
                output = work => output,
            }
        };
        let caught = SUPERVISED.scope((), AssertUnwindSafe(work).catch_unwind());
        caught.await.map_err(|panic| panic_message(&*panic))
    }
}

/// Runs work that cannot restart by itself, and records its panic as a failure.
///
/// # Errors
///
/// The message of the panic. The caller must pass it on to whatever replaces the work.
pub fn catch<T>(
    part: impl Into<Part>,
    work: impl Future<Output = T>,
) -> impl Future<Output = Result<T, String>> {
    let mut part: Part = part.into();
    let work = Box::pin(work);
    async move {
        let caught = part.guarded(work).await;
        if let Err(why) = &caught {
            part.fail(why.clone());
        }
        caught
    }
}

/// The message of a panic.
#[must_use]
pub fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(ToString::to_string);
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "no message".into())
}
