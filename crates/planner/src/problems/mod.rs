//! Lists what is wrong in the cluster. `swarm doctor`, the page, metrics and alerts show this list.
//!
//! Each file judges one kind of object. Then [`causes`] links each problem to its root
//! cause. See `docs/decisions/0041-problems-and-alerts.md`.

mod causes;
mod certificates;
mod cluster;
mod drill;
mod failovers;
mod folders;
mod jobs;
mod members;
mod memory;
mod nodes;
mod readiness;
mod repository;
mod requests;
mod services;
mod survived;
mod volume_users;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::{Fault, TaskFault};
use swarm_types::object::service::UpdateStatus;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::text::human_duration;
use swarm_types::{ClusterTime, NodeId, Service, Timestamp};

use crate::{RequestHistory, volume_statuses};
pub use cluster::cluster_backup_faults;

/// Number of hexadecimal digits of a SHA-256 digest, and of its short form.
const DIGEST_DIGITS: (usize, usize) = (64, 12);

/// What a manager knows beside the replicated state.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Observations {
    /// The cluster's time.
    pub now: ClusterTime,
    /// How far that time is ahead of the wall clock.
    pub clock_ahead: Duration,
    /// The node of this manager, if the manager hears no leader with a quorum.
    pub leaderless: Option<NodeId>,
    /// Number of managers that vote.
    pub voters: usize,
    /// The voters that the leader does not reach, with their addresses (`HOST:PORT`).
    pub unreachable: BTreeMap<NodeId, String>,
    /// Ready nodes that have not applied a change of their networks for 10 s.
    pub behind: BTreeSet<NodeId>,
    /// When the root certificate of the nodes expires.
    pub root_expires_at: Option<Timestamp>,
    /// The requests that the proxies have reported.
    pub requests: Arc<RequestHistory>,
}

impl Observations {
    /// Converts a time of the cluster's clock.
    fn wall(&self, at: ClusterTime) -> Timestamp {
        at.wall(self.clock_ahead)
    }

    fn wall_now(&self) -> Timestamp {
        self.wall(self.now)
    }
}

/// All problems: faults first, then by kind and object. Without a leader the state may be old, so the
/// list has only that problem.
#[must_use]
pub fn problems(view: &Snapshot, observed: &Observations) -> Vec<Problem> {
    if let Some(manager) = observed.leaderless {
        return vec![cluster::no_quorum(view, manager)];
    }
    let statuses = volume_statuses(view);
    let mut all = cluster::problems(view, observed);
    all.extend(nodes::problems(view, observed, &statuses));
    all.extend(volumes::problems(view, observed, &statuses));
    all.extend(volume_users::second_writers(view, &statuses));
    all.extend(statuses.iter().filter_map(volume_users::unused));
    all.extend(volume_users::unrecorded(view));
    all.extend(members::problems(view, observed));
    all.extend(memory::problems(view));
    all.extend(readiness::problems(view, observed));
    all.extend(jobs::problems(view, observed));
    all.extend(folders::problems(view));
    all.extend(requests::problems(view, observed));
    services::add_problems(view, observed, &statuses, &mut all);
    all.extend(certificates::problems(view, observed.wall_now()));
    repository::link(&mut all);
    drill::revise(view, &mut all);
    causes::link(view, observed, &statuses, &mut all);
    survived::downgrade(view, observed.now, &statuses, &mut all);
    all.sort_by(|a, b| (a.severity, a.kind, &a.object).cmp(&(b.severity, b.kind, &b.object)));
    all
}

/// A fault without stack, time, advice and cause.
fn fault(key: String, kind: ProblemKind, object: &str, text: &str) -> Problem {
    Problem {
        key,
        kind,
        severity: Severity::Fault,
        object: object.to_owned(),
        node: None,
        stack: String::new(),
        since: None,
        text: short_digests(&text.replace(char::is_control, " ")),
        advice: String::new(),
        cause: None,
        fault: None,
    }
}

/// For a text that quotes a fault other than [`Problem::fault`]. Viewers get such a text as it is.
fn without_output<T: From<Fault>>(fault: impl Into<Fault>) -> T {
    fault.into().without_output().into()
}

/// The message of a paused update, and the fault that has paused it.
fn paused_by(update: &UpdateStatus) -> (String, Option<Fault>) {
    let mut update = update.clone();
    if update.cause.is_some() {
        update.obstacle = update.obstacle.as_ref().map(without_output);
    }
    (update.message(), update.cause.or(update.obstacle).map(|it| it.to_fault()))
}

/// Attaches the fault of the task that the problem's text quotes, if it has one.
fn quoting(fault: Option<&TaskFault>, problem: Problem) -> Problem {
    match fault {
        Some(fault) => problem.with_fault(fault),
        None => problem,
    }
}

/// Key of the problem of a service's tasks, or of a job's last run.
fn service_key(name: &str) -> String {
    format!("service/{name}")
}

/// A fault of a service, with the key [`service_key`].
fn service_fault(service: &Service, kind: ProblemKind, text: &str) -> Problem {
    let annotations = &service.spec.annotations;
    let fault = fault(service_key(&annotations.name), kind, &annotations.name, text);
    Problem { stack: annotations.stack().to_owned(), ..fault }
}

/// A problem for the first of an object's `faults`; `None` without any. The text also names the others, but
/// without their causes.
fn of_faults(
    key: String,
    kind: ProblemKind,
    object: &str,
    faults: impl IntoIterator<Item = Fault>,
) -> Option<Problem> {
    let mut faults = faults.into_iter();
    let first = faults.next()?;
    let others = Vec::from_iter(faults);
    let text = others.iter().fold(first.to_string(), |text, it| format!("{text}; {}", it.text));
    let advice = others.iter().map(Fault::best_advice).find(|it| !it.is_empty()).unwrap_or("");
    Some(Problem { advice: advice.to_owned(), ..fault(key, kind, object, &text) }.with_fault(first))
}

/// A duration inside of a sentence, such as `3 days`.
fn in_words(time: Duration) -> String {
    human_duration(time).to_lowercase()
}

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
