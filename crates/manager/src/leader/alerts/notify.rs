//! Decides which message a receiver gets next.
//!
//! Each stack and each node has at most one open incident, and the cluster has one for all other problems. An
//! incident is open while the receiver knows a problem of it, and not that problem's end. As with the groups of
//! Alertmanager, a message waits for [`GROUP_WAIT`], and minor changes of an open incident for [`GROUP_INTERVAL`].
//! Nothing is repeated.
//!
//! A problem that returns after it would have been over is flapping. Its episodes add up, and it must stay away
//! for longer than it did between them.
//!
//! Causes are guesses, so they never silence a problem. They order a message, and let the incidents of a dead
//! node and of its stacks begin in one.
//!
//! Only the problems that were sent are replicated. A new leader starts without sightings, so it may be
//! late with a message, but repeats none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_types::object::alert::{Alert, AlertKind, SentProblem};
use swarm_types::problem::{Incident, Problem, ProblemKind, Severity};

/// How long a problem is listed before it is sent, and how long it is absent before it is over.
const GROUP_WAIT: Duration = Duration::from_secs(60);
/// Replaces [`GROUP_WAIT`] for another warning in an open incident, and for an end while the incident has a fault.
const GROUP_INTERVAL: Duration = Duration::from_secs(300);
/// A problem that returns within this time continues its streak.
const FLAP_MEMORY: Duration = Duration::from_secs(15 * 60);
/// From this many episodes, their durations add up. Two can be a coincidence.
const FLAP_EPISODES: u32 = 3;
/// Maximum number of characters of a problem's text that are quoted when it is resolved.
const MAX_SENT_TEXT: usize = 200;
/// A line of the message after which [`Alert::sent`] is full of faults.
const OVERFLOW: &str =
    "Too many faults are open: further ones are not sent until some are over; see `swarm doctor`";

/// The problems that this manager has seen recently. Times count from its first look.
#[derive(Debug, Default)]
pub(super) struct Sightings {
    /// The list of the last look.
    present: Vec<Problem>,
    /// By key, for each severity that the problem has reached: a fault also counts as a warning.
    streaks: BTreeMap<(String, Severity), Streak>,
    /// The time of the last look.
    now: Duration,
}

#[derive(Debug)]
struct Streak {
    problem: Problem,
    /// How long it was listed in its last episode. Only a gap of more than [`GROUP_WAIT`] ends an episode.
    lasted: Duration,
    /// How long it was listed in earlier episodes.
    lasted_before: Duration,
    episodes: u32,
    /// The longest gap between two episodes.
    longest_gap: Duration,
    seen_at: Duration,
}

impl Streak {
    fn new(problem: &Problem, now: Duration) -> Self {
        Self {
            problem: problem.clone(),
            lasted: Duration::ZERO,
            lasted_before: Duration::ZERO,
            episodes: 1,
            longest_gap: Duration::ZERO,
            seen_at: now,
        }
    }

    /// Records a sighting. The previous look at the problems was at `looked_at`.
    fn extend(&mut self, problem: &Problem, looked_at: Duration, now: Duration) {
        let gap = now - self.seen_at;
        if self.seen_at == looked_at {
            self.lasted += gap;
        } else if gap > GROUP_WAIT {
            // A single sighting also stands for the time between two looks.
            self.lasted_before += self.lasted.max(now - looked_at);
            self.lasted = Duration::ZERO;
            self.episodes = self.episodes.saturating_add(1);
            self.longest_gap = self.longest_gap.max(gap);
        }
        self.problem = problem.clone();
        self.seen_at = now;
    }

    fn has_lasted(&self, wait: Duration) -> bool {
        if self.episodes >= FLAP_EPISODES {
            return self.lasted_before + self.lasted >= wait;
        }
        self.lasted >= wait
    }

    /// Until when the problem counts as present, because it is expected to return.
    fn held_until(&self) -> Duration {
        // Two episodes suffice if the first had its own message, and the second followed soon.
        let has_returned = self.lasted_before >= GROUP_WAIT && self.longest_gap <= GROUP_INTERVAL;
        let is_flapping = self.episodes >= FLAP_EPISODES || has_returned;
        // After a long episode, it is no longer flapping.
        if !is_flapping || self.lasted >= FLAP_MEMORY {
            return self.seen_at;
        }
        self.seen_at + (2 * self.longest_gap).max(GROUP_INTERVAL) - GROUP_WAIT
    }
}

/// The next step for a receiver.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Message {
    /// Empty if only `sent` changes.
    pub(super) lines: Vec<String>,
    /// The problems that the lines announce, each cause before its effects; empty if they announce an end.
    pub(super) problems: Vec<Problem>,
    /// [`Alert::sent`] after its delivery.
    pub(super) sent: Vec<SentProblem>,
}

impl Sightings {
    /// Records the present list.
    pub(super) fn observe(&mut self, problems: Vec<Problem>, now: Duration) {
        for problem in &problems {
            let fault = is_for_all(problem).then_some(Severity::Fault);
            for severity in fault.into_iter().chain([Severity::Warning]) {
                let id = (problem.key.clone(), severity);
                self.streaks
                    .entry(id)
                    .and_modify(|streak| streak.extend(problem, self.now, now))
                    .or_insert_with(|| Streak::new(problem, now));
            }
        }
        self.streaks.retain(|_, streak| now < streak.seen_at + FLAP_MEMORY);
        self.present = problems;
        self.now = now;
    }

    /// The next message for a receiver that has got `sent`; `None` if none is due.
    pub(super) fn next_message(&self, sent: &[SentProblem], faults_only: bool) -> Option<Message> {
        let mut known = sent.to_vec();
        // A fault that has become a warning is news when it returns. For a receiver of faults, it is over.
        for record in known.iter_mut().filter(|record| record.severity == Severity::Fault) {
            let is_warning = self.absence(&record.key, Severity::Fault) >= GROUP_WAIT
                && self
                    .streak(&record.key, Severity::Warning)
                    .is_some_and(|it| it.seen_at == self.now);
            if is_warning && !faults_only {
                record.severity = Severity::Warning;
            }
        }
        let message = self.beginning(&known, faults_only).or_else(|| self.end(&known));
        if message.is_none() && known != sent {
            return Some(Message { lines: Vec::new(), problems: Vec::new(), sent: known });
        }
        message
    }

    /// The message about a problem that is due, and about all related news.
    fn beginning(&self, sent: &[SentProblem], faults_only: bool) -> Option<Message> {
        let open = BTreeSet::from_iter(sent.iter().map(|record| &record.incident));
        let is_due = |problem: &Problem| {
            let can_wait = !is_failure(problem) && open.contains(&incident_of(problem));
            let wait = if can_wait { GROUP_INTERVAL } else { GROUP_WAIT };
            self.streak(&problem.key, problem.severity).is_some_and(|it| it.has_lasted(wait))
        };
        let mut news = self.news(sent, faults_only);
        news.retain(|problem| room(sent, problem.severity) > 0);
        // A warning waits for a related fault, which is either due within a minute or gone.
        let due = news.iter().filter(|problem| is_due(problem)).find(|problem| {
            !news
                .iter()
                .any(|other| other.severity < problem.severity && is_related(problem, other))
        })?;
        let related = Vec::from_iter(news.iter().filter(|other| is_related(due, other)));
        let by_cause = Incident::group(fitting(related, sent));
        let problems = Vec::from_iter(by_cause.iter().flat_map(Incident::problems).cloned());
        let (first, others) = problems.split_first()?;

        let mut lines = describe(&format!("{}:", due.severity.as_str().to_uppercase()), first);
        lines.extend(others.iter().flat_map(|problem| describe("-", problem)));
        // An effect has no advice of its own, so it names a cause that the message would otherwise lack.
        let causes = BTreeSet::from_iter(by_cause.iter().filter_map(|it| it.root.cause.as_ref()));
        let causes = self.present.iter().filter(|problem| causes.contains(&problem.key));
        lines.extend(causes.flat_map(|cause| describe("Cause:", cause)));

        let sent = with_records(sent, &problems);
        // This comes early, because a long message loses its last lines.
        if room(&sent, Severity::Fault) == 0 {
            lines.insert(1, OVERFLOW.to_owned());
        }
        Some(Message { lines, problems, sent })
    }

    /// The problems that the receiver doesn't know, or knows only as warnings, with the severity that it gets.
    fn news(&self, sent: &[SentProblem], faults_only: bool) -> Vec<Problem> {
        let known = BTreeMap::from_iter(sent.iter().map(|record| (&record.key, record.severity)));
        let mut news = Vec::new();
        for problem in self.present.iter().filter(|problem| !faults_only || is_for_all(problem)) {
            let severity = if faults_only { Severity::Fault } else { problem.severity };
            if known.get(&problem.key).is_none_or(|known| severity < *known) {
                news.push(Problem { severity, ..problem.clone() });
            }
        }
        news
    }

    /// The message about all problems that are over. It also names what remains of their incidents.
    fn end(&self, sent: &[SentProblem]) -> Option<Message> {
        let absence = |record: &SentProblem| self.absence(&record.key, record.severity);
        let (mut over, lasting): (Vec<_>, Vec<_>) =
            sent.iter().cloned().partition(|record| absence(record) >= GROUP_WAIT);
        // A phone shows only the first line. Among equals, a node's outage leads: its key names its incident.
        over.sort_by_key(|record| (record.severity, record.key != record.incident));
        let (first, others) = over.split_first()?;
        let faults = self.present.iter().filter(|problem| problem.severity == Severity::Fault);
        let broken = BTreeSet::from_iter(faults.map(incident_of));
        let has_recovered = over.iter().any(|record| !broken.contains(&record.incident));
        // The stacks of a node that has returned recover one by one, and share a message.
        let is_complete = lasting.iter().all(|record| absence(record).is_zero());
        let is_due = has_recovered && is_complete
            || over.iter().any(|record| absence(record) >= GROUP_INTERVAL);
        if !is_due {
            return None;
        }

        let mut lines = vec![format!("RESOLVED: {}", first.text)];
        lines.extend(others.iter().map(|record| format!("- {}", record.text)));
        let incidents = BTreeSet::from_iter(over.iter().map(|record| &record.incident));
        let remaining = lasting.iter().filter(|record| incidents.contains(&record.incident));
        let remaining = BTreeSet::from_iter(remaining.map(|record| &record.key));
        let remaining = self.present.iter().filter(|problem| remaining.contains(&problem.key));
        lines.extend(remaining.flat_map(|problem| describe("Still:", problem)));
        Some(Message { lines, problems: Vec::new(), sent: lasting })
    }

    fn streak(&self, key: &str, severity: Severity) -> Option<&Streak> {
        self.streaks.get(&(key.to_owned(), severity))
    }

    /// How long the problem is known not to have had that severity. Nobody can tell while its node is down.
    fn absence(&self, key: &str, severity: Severity) -> Duration {
        let held_until = self.streak(key, severity).map_or(Duration::ZERO, Streak::held_until);
        if held_until >= self.now {
            return Duration::ZERO;
        }
        let hiding = self.streaks.values().filter(|streak| streak.problem.hides(key));
        self.now - hiding.map(|streak| streak.seen_at).fold(held_until, Ord::max)
    }
}

/// The name of the incident to which the problem belongs.
fn incident_of(problem: &Problem) -> String {
    match problem.node {
        Some(node) => format!("node/{node}"),
        None if problem.stack.is_empty() => "cluster".to_owned(),
        None => format!("stack/{}", problem.stack),
    }
}

/// Whether two problems belong in one message.
fn is_related(one: &Problem, other: &Problem) -> bool {
    one.cause.as_ref().unwrap_or(&one.key) == other.cause.as_ref().unwrap_or(&other.key)
        || incident_of(one) == incident_of(other)
}

/// Whether something has failed. That is only a warning if all services still work, as after a rollback.
fn is_failure(problem: &Problem) -> bool {
    use ProblemKind::{Conversion, DeploymentFailed, JobFailed, NodeDown, UpdatePaused};
    is_for_all(problem)
        || matches!(
            problem.kind,
            NodeDown | DeploymentFailed | UpdatePaused | JobFailed | Conversion
        )
}

/// Whether a receiver of faults gets the problem. Everything works after a failover, but it has cost writes.
fn is_for_all(problem: &Problem) -> bool {
    problem.severity == Severity::Fault || problem.kind == ProblemKind::Failover
}

/// How many more problems of that severity can be recorded. A fault may take the place of a warning.
fn room(sent: &[SentProblem], severity: Severity) -> usize {
    let staying = sent.iter().filter(|record| record.severity <= severity);
    Alert::MAX_SENT.saturating_sub(staying.count())
}

/// The problems for which there is [`room`], in their order. Warnings get what the faults leave.
fn fitting<'a>(mut problems: Vec<&'a Problem>, sent: &[SentProblem]) -> Vec<&'a Problem> {
    let faults = problems.iter().filter(|problem| problem.severity == Severity::Fault).count();
    let mut for_faults = room(sent, Severity::Fault);
    let mut for_warnings = room(sent, Severity::Warning).saturating_sub(faults);
    problems.retain(|problem| {
        let left = match problem.severity {
            Severity::Fault => &mut for_faults,
            Severity::Warning => &mut for_warnings,
        };
        let fits = *left > 0;
        *left = left.saturating_sub(1);
        fits
    });
    problems
}

/// The records after a message about `problems`. The oldest warnings give way, and are news again once there is room.
fn with_records(sent: &[SentProblem], problems: &[Problem]) -> Vec<SentProblem> {
    let mut sent = sent.to_vec();
    sent.retain(|record| problems.iter().all(|problem| problem.key != record.key));
    sent.extend(problems.iter().map(record));
    while sent.len() > Alert::MAX_SENT
        && let Some(oldest) = sent.iter().position(|record| record.severity == Severity::Warning)
    {
        sent.remove(oldest);
    }
    sent
}

fn record(problem: &Problem) -> SentProblem {
    SentProblem {
        key: problem.key.clone(),
        severity: problem.severity,
        text: shortened(&problem.text, MAX_SENT_TEXT),
        incident: incident_of(problem),
    }
}

fn describe(prefix: &str, problem: &Problem) -> Vec<String> {
    let mut lines = vec![format!("{prefix} {}", problem.text)];
    lines.extend((!problem.advice.is_empty()).then(|| format!("Fix: {}", problem.advice)));
    lines
}

/// A manager cannot tell whether the quorum is lost, or whether it is cut off from a majority that works.
/// A monitor that gets heartbeats can: only the loss of the quorum ends them.
pub(super) fn severity_without_leader(alerts: &[Alert]) -> Severity {
    let heartbeats = alerts.iter().filter(|it| it.kind == AlertKind::Heartbeat);
    let is_monitored =
        heartbeats.filter_map(|it| it.delivery.as_ref()).any(|it| it.error.is_empty());
    if is_monitored { Severity::Warning } else { Severity::Fault }
}

/// At most that many characters, and an ellipsis.
pub(super) fn shortened(text: &str, length: usize) -> String {
    match text.char_indices().nth(length) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests;
