//! The recent failures of this process. The list is global, like the panic hook that also feeds it.

use std::collections::BTreeMap;
use std::panic;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::{lock, panic_message};

/// How long a part must run after its restart to count as well.
pub(crate) const WELL_AFTER: Duration = Duration::from_secs(30);
/// Stands for all work that is not a part.
const OTHER_WORK: &str = "handler of a request";

/// By part: the reason of its last failure, and when it counts as well again.
static RECENT: Mutex<BTreeMap<&'static str, (String, Instant)>> = Mutex::new(BTreeMap::new());

tokio::task_local! {
    /// Set while a part runs. Its supervisor records its panics.
    pub(crate) static SUPERVISED: ();
}

/// A part that has failed, and has not run for 30 s since.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    /// The part's name.
    pub part: &'static str,
    /// Its error, or the message of its panic.
    pub why: String,
}

pub(crate) fn record(part: &'static str, why: String, pause: Duration) {
    tracing::error!(part, why, "a part of the daemon has failed");
    lock(&RECENT).insert(part, (why, Instant::now() + pause + WELL_AFTER));
}

/// The parts that are not well, sorted by name.
#[must_use]
pub fn failures() -> Vec<Failure> {
    let now = Instant::now();
    let recent = lock(&RECENT);
    let unwell = recent.iter().filter(|(_, (_, well_at))| now < *well_at);
    unwell.map(|(part, (why, _))| Failure { part, why: why.clone() }).collect()
}

/// Also records the panics of requests and helper threads, whose callers only get an error. Call it once.
pub fn report_other_panics() {
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        print(panic);
        if SUPERVISED.try_with(|()| ()).is_err() {
            record(OTHER_WORK, panic_message(panic.payload()), Duration::ZERO);
        }
    }));
}
