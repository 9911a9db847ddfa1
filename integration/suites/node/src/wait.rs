//! Waiting for conditions.

use std::time::Duration;

use testkit::Wait;

/// How long anything may take, also on a machine that has much else to do. Generous: it is only
/// ever used up by a failure.
pub const DEADLINE: Duration = Duration::from_secs(120);

/// Shortest and longest time between two looks. Most looks run `swarm`: without a rest, tests that wait
/// take the processors from those that work.
const PAUSE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(250));

/// Looks until `look` finds what it wants; an `Err` says what it saw instead.
///
/// # Panics
///
/// When nothing was found within [`DEADLINE`]; the message ends with what was seen last.
#[track_caller]
pub fn until<T>(wanted: &str, look: impl FnMut() -> Result<T, String>) -> T {
    Wait::at_most(DEADLINE).every(PAUSE.0).slowing_to(PAUSE.1).until(wanted, look)
}
