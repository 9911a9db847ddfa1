//! Polls a condition until a deadline. A failure names the condition and the last observation.

use std::fmt::Debug;
use std::future::ready;
use std::time::Duration;

use tokio::time::Instant;

/// The result of one poll: `true`, `Some` and `Ok` end the wait.
pub trait Observation {
    /// What the wait returns.
    type Found;

    /// # Errors
    ///
    /// What was seen instead of the wanted state.
    fn found(self) -> Result<Self::Found, String>;
}

impl Observation for bool {
    type Found = ();

    fn found(self) -> Result<(), String> {
        self.then_some(()).ok_or_else(|| "false".to_owned())
    }
}

impl<T> Observation for Option<T> {
    type Found = T;

    fn found(self) -> Result<T, String> {
        self.ok_or_else(|| "nothing".to_owned())
    }
}

impl<T, E: ToString> Observation for Result<T, E> {
    type Found = T;

    fn found(self) -> Result<T, String> {
        self.map_err(|seen| seen.to_string())
    }
}

/// Makes an observation of a value, so that a failed wait shows the value.
///
/// # Errors
///
/// The value as text, if it is not the wanted one.
pub fn wanted<T: Debug>(seen: T, is_wanted: impl FnOnce(&T) -> bool) -> Result<T, String> {
    if is_wanted(&seen) { Ok(seen) } else { Err(format!("{seen:?}")) }
}

/// [`Wait::eventually`] of [`Wait::DEFAULT`].
pub async fn eventually<O: Observation>(what: &str, look: impl FnMut() -> O) -> O::Found {
    Wait::DEFAULT.eventually(what, look).await
}

/// How long and how often to poll. The deadline is checked between two polls. It is on tokio's clock
/// for an asynchronous wait, and in real time for a blocking one.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    timeout: Duration,
    min_pause: Duration,
    max_pause: Duration,
}

impl Wait {
    /// Long enough for a busy machine: only a failure takes that long.
    pub const DEFAULT: Self = Self::at_most(Duration::from_secs(60));

    /// Polls every 5 ms.
    #[must_use]
    pub const fn at_most(timeout: Duration) -> Self {
        let pause = Duration::from_millis(5);
        Self { timeout, min_pause: pause, max_pause: pause }
    }

    /// Sets the pause between two polls.
    #[must_use]
    pub const fn every(self, pause: Duration) -> Self {
        Self { min_pause: pause, max_pause: pause, ..self }
    }

    /// Lets the pause grow to a sixteenth of the elapsed time, for polls that cost CPU time.
    #[must_use]
    pub const fn slowing_to(self, max_pause: Duration) -> Self {
        Self { max_pause, ..self }
    }

    /// Blocks the thread until `look` finds the wanted state. Panics after the deadline.
    #[track_caller]
    pub fn until<O: Observation>(self, what: &str, look: impl FnMut() -> O) -> O::Found {
        match self.try_until(what, look) {
            Ok(found) => found,
            Err(why) => panic!("{why}"),
        }
    }

    /// As [`Wait::until`], without a panic.
    ///
    /// # Errors
    ///
    /// The deadline has passed.
    pub fn try_until<O: Observation>(
        self,
        what: &str,
        mut look: impl FnMut() -> O,
    ) -> Result<O::Found, String> {
        self.poll(|| look().found()).map_err(|seen| self.timed_out(what, &seen))
    }

    /// Blocks the thread until `look` succeeds.
    ///
    /// # Errors
    ///
    /// The last error of `look`, after the deadline.
    pub fn poll<T, E>(self, mut look: impl FnMut() -> Result<T, E>) -> Result<T, E> {
        let start = std::time::Instant::now();
        loop {
            match look() {
                Ok(found) => return Ok(found),
                Err(seen) => std::thread::sleep(self.pause(start.elapsed()).ok_or(seen)?),
            }
        }
    }

    /// As [`Wait::until`], but other tasks of the runtime run meanwhile.
    pub async fn eventually<O: Observation>(
        self,
        what: &str,
        mut look: impl FnMut() -> O,
    ) -> O::Found {
        self.retry(what, move || ready(look())).await
    }

    /// As [`Wait::eventually`], for an asynchronous call.
    pub async fn retry<O: Observation, F: Future<Output = O>>(
        self,
        what: &str,
        mut call: impl FnMut() -> F,
    ) -> O::Found {
        let start = Instant::now();
        loop {
            let pause = match call().await.found() {
                Ok(found) => return found,
                Err(seen) => self.pause(start.elapsed()).ok_or_else(|| self.timed_out(what, &seen)),
            };
            tokio::time::sleep(pause.unwrap_or_else(|why| panic!("{why}"))).await;
        }
    }

    /// `None` after the deadline.
    fn pause(self, elapsed: Duration) -> Option<Duration> {
        (elapsed <= self.timeout).then(|| (elapsed / 16).clamp(self.min_pause, self.max_pause))
    }

    fn timed_out(self, what: &str, seen: &str) -> String {
        format!("not within {:?}: {what}; last seen: {seen}", self.timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Wait = Wait::at_most(Duration::from_millis(20));

    #[test]
    #[should_panic(expected = "not within 20ms: three tasks run; last seen: 2")]
    fn blocking_wait_fails_with_the_last_observation() {
        SHORT.until("three tasks run", || wanted(2, |count| *count == 3));
    }

    #[tokio::test]
    #[should_panic(expected = "not within 20ms: a leader")]
    async fn asynchronous_wait_fails_at_its_deadline() {
        SHORT.eventually("a leader", || false).await;
    }
}
