//! Phrases that the faults of several subjects share.

use std::time::Duration;

use super::Fault;
use crate::text::human_duration;

/// `a, b, c and 4 more`.
pub(super) fn listed(names: &[String], more: u64) -> String {
    match more {
        0 => names.join(", "),
        _ => format!("{} and {more} more", names.join(", ")),
    }
}

/// A duration inside a sentence, such as `3 days`.
pub(super) fn in_words(time: Duration) -> String {
    human_duration(time).to_lowercase()
}

/// General advice, which gives way to the more specific advice of the cause.
pub(super) fn unless_advised(cause: Option<&Fault>, advice: &str) -> String {
    let is_advised = cause.is_some_and(|it| !it.best_advice().is_empty());
    if is_advised { String::new() } else { advice.to_owned() }
}
