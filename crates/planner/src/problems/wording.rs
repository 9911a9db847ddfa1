//! Builds the keys and the texts of problems.

use std::time::Duration;

use swarm_types::Service;
use swarm_types::advice::Advice;
use swarm_types::fault::{Fault, TaskFault};
use swarm_types::object::service::UpdateStatus;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::text::human_duration;

/// Number of hexadecimal digits of a SHA-256 digest, and of its short form.
const DIGEST_DIGITS: (usize, usize) = (64, 12);

/// A fault without stack, time, advice and cause.
pub(super) fn fault(key: String, kind: ProblemKind, object: &str, text: &str) -> Problem {
    Problem {
        key,
        kind,
        severity: Severity::Fault,
        object: object.to_owned(),
        node: None,
        stack: String::new(),
        since: None,
        text: short_digests(&text.replace(char::is_control, " ")),
        advice: Advice::default(),
        cause: None,
        fault: None,
    }
}

/// The fault without the output of programs. Use it when a problem's text quotes a fault other than
/// [`Problem::fault`], because only the output of that one can be hidden from viewers.
pub(super) fn without_output<T: From<Fault>>(fault: impl Into<Fault>) -> T {
    fault.into().without_output().into()
}

/// The message of a paused update, and the fault that has paused it.
pub(super) fn paused_by(update: &UpdateStatus) -> (String, Option<Fault>) {
    let mut update = update.clone();
    // The cause becomes the problem's fault, so the message must not quote the obstacle's output.
    if update.cause.is_some() {
        update.obstacle = update.obstacle.as_ref().map(without_output);
    }
    (update.message(), update.cause.or(update.obstacle).map(|it| it.to_fault()))
}

/// Attaches the fault of the task that the problem's text quotes, if it has one.
pub(super) fn quoting(fault: Option<&TaskFault>, problem: Problem) -> Problem {
    match fault {
        Some(fault) => problem.with_fault(fault),
        None => problem,
    }
}

/// Key of the problem of a service's tasks, or of a job's last run.
pub(super) fn service_key(name: &str) -> String {
    format!("service/{name}")
}

/// A fault of a service, with the key [`service_key`].
pub(super) fn service_fault(service: &Service, kind: ProblemKind, text: &str) -> Problem {
    let annotations = &service.spec.annotations;
    let fault = fault(service_key(&annotations.name), kind, &annotations.name, text);
    Problem { stack: annotations.stack().to_owned(), ..fault }
}

/// A warning about a service's update.
pub(super) fn update_warning(service: &Service, text: &str, advice: String) -> Problem {
    let fault = service_fault(service, ProblemKind::UpdatePaused, text);
    Problem {
        key: format!("{}/update", fault.key),
        severity: Severity::Warning,
        advice: advice.into(),
        cause: Some(service_key(&service.spec.annotations.name)),
        ..fault
    }
}

/// A problem for the first of an object's `faults`; `None` without any. The text also names the others, but
/// without their causes.
pub(super) fn of_faults(
    key: String,
    kind: ProblemKind,
    object: &str,
    faults: impl IntoIterator<Item = Fault>,
) -> Option<Problem> {
    let mut faults = faults.into_iter();
    let first = faults.next()?;
    let others = Vec::from_iter(faults);
    let mut text = first.to_string();
    for other in &others {
        text += &format!("; {}", other.text);
    }
    // This advice is only used if the first fault has none.
    let advice = others.iter().find_map(Fault::first_advice).cloned().unwrap_or_default();
    Some(Problem { advice, ..fault(key, kind, object, &text) }.with_fault(first))
}

/// A duration inside of a sentence, such as `3 days`.
pub(super) fn in_words(time: Duration) -> String {
    human_duration(time).to_lowercase()
}

/// Shortens each `sha256:` digest in the text.
fn short_digests(text: &str) -> String {
    let (long, short) = DIGEST_DIGITS;
    let mut parts = text.split("sha256:");
    let mut shortened = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        shortened.push_str("sha256:");
        if part.bytes().take_while(u8::is_ascii_hexdigit).count() == long {
            shortened.extend([&part[..short], &part[long..]])
        } else {
            shortened.push_str(part)
        }
    }
    shortened
}
