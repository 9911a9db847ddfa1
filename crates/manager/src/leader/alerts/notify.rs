//! Decides which message a receiver gets next.
//!
//! An incident makes two messages: one when it has lasted a minute, and one when it is over. Effects that
//! appear in between join it without a message, and stay with it after their cause has ended. An
//! incident is sent again only if the receiver must act: a warning has become a fault, or a new effect is a
//! fault with its own fix, such as a volume in conflict. An effect that has lost its cause while the incident
//! lasts is an incident of its own. What a node has reported isn't over while that node is down.
//!
//! Only the problems that were sent are replicated. A new leader starts without sightings, so it may be
//! late with a message, but repeats none.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use swarm_types::Timestamp;
use swarm_types::object::alert::{Alert, AlertKind, SentProblem};
use swarm_types::problem::{Incident, Problem, ProblemKind, Severity};

/// How long a problem lasts before it is sent.
const MIN_AGE: Duration = Duration::from_secs(60);
/// How long an older problem is observed before it is sent, so that its consequences can join it.
const MIN_OBSERVATION: Duration = Duration::from_secs(10);
/// How long an escalated warning must stay a fault before it is sent again. A returning node has faults for a
/// moment.
const MIN_ESCALATION: Duration = Duration::from_secs(30);
/// How long a problem must be absent to count as resolved. A shorter absence does not restart its timer.
const MIN_ABSENCE: Duration = Duration::from_secs(15);
/// How long the end of an incident waits for effects that outlast their cause.
const MAX_LINGER: Duration = Duration::from_secs(120);
/// How long a new leader waits before it reports problems as resolved. It needs time to find unreachable
/// managers again.
const WARM_UP: Duration = Duration::from_secs(30);
/// Maximum number of characters of a problem's text that are quoted when it is resolved.
const MAX_SENT_TEXT: usize = 200;

/// The problems that this manager has seen recently. Times count from its first look.
#[derive(Debug, Default)]
pub(super) struct Sightings {
    by_key: BTreeMap<String, Sighting>,
    /// The time of the last look.
    now: Duration,
}

#[derive(Debug)]
struct Sighting {
    problem: Problem,
    due_at: Duration,
    seen_at: Duration,
    /// When it was last a fault.
    fault_at: Option<Duration>,
    /// When it last had a cause.
    effect_at: Option<Duration>,
}

impl Sighting {
    /// The problem as a receiver gets it.
    fn shown(&self, faults_only: bool) -> Cow<'_, Problem> {
        let mut problem = Cow::Borrowed(&self.problem);
        if faults_only && is_for_all(&problem) && problem.severity != Severity::Fault {
            problem.to_mut().severity = Severity::Fault;
        }
        problem
    }
}

/// Whether a receiver of faults gets the problem. Everything works after a failover, but it has cost writes.
fn is_for_all(problem: &Problem) -> bool {
    problem.severity == Severity::Fault || problem.kind == ProblemKind::Failover
}

/// The next step for a receiver.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Message {
    /// Empty if only `sent` changes.
    pub(super) lines: Vec<String>,
    /// The problems that the lines announce, the root cause first; empty if they announce an end.
    pub(super) problems: Vec<Problem>,
    /// [`Alert::sent`] after its delivery.
    pub(super) sent: Vec<SentProblem>,
}

impl Sightings {
    /// Records the present list. `wall` is the time of the wall clock.
    pub(super) fn observe(&mut self, problems: Vec<Problem>, now: Duration, wall: Timestamp) {
        for problem in problems {
            let age = problem.since.map_or(Duration::ZERO, |since| wall.since(since));
            let known = self.by_key.get(&problem.key).filter(|it| self.is_recent(it.seen_at));
            let is_fault = is_for_all(&problem);
            let last_fault = known.and_then(|it| it.fault_at);
            let escalates = is_fault && !last_fault.is_some_and(|at| self.is_recent(at));
            let due_at = match known {
                None => now + MIN_AGE.saturating_sub(age).max(MIN_OBSERVATION),
                Some(it) if escalates => it.due_at.max(now + MIN_ESCALATION),
                Some(it) => it.due_at,
            };
            let fault_at = is_fault.then_some(now).or(last_fault);
            let last_effect = known.and_then(|it| it.effect_at);
            let effect_at = problem.cause.is_some().then_some(now).or(last_effect);
            let sighting = Sighting { problem, due_at, seen_at: now, fault_at, effect_at };
            self.by_key.insert(sighting.problem.key.clone(), sighting);
        }
        self.by_key.retain(|_, it| now < it.seen_at + MAX_LINGER);
        self.now = now;
    }

    fn is_recent(&self, at: Duration) -> bool {
        self.now < at + MIN_ABSENCE
    }

    /// Whether nobody can tell if the problem lasts.
    fn is_hidden(&self, key: &str) -> bool {
        self.by_key.values().any(|it| self.is_recent(it.seen_at) && it.problem.hides(key))
    }

    /// The next message for a receiver that has got `sent`; `None` if none is due.
    pub(super) fn next_message(&self, sent: &[SentProblem], faults_only: bool) -> Option<Message> {
        let present = self.by_key.values().filter(|it| it.seen_at == self.now);
        let present = Vec::from_iter(present.map(|it| it.shown(faults_only)));
        let mut incidents = Incident::group(present.iter().map(AsRef::as_ref));
        if faults_only {
            incidents.retain(|it| it.severity() == Severity::Fault);
            for incident in &mut incidents {
                incident.effects.retain(|it| it.severity == Severity::Fault);
            }
        }
        let mut open = OpenIncidents(sent.iter().map(|it| (it.key.clone(), it.clone())).collect());
        open.0.retain(|_, it| !self.has_left_incident(it));
        let mut has_grown = false;
        for incident in &incidents {
            let silent = incident.effects.iter().filter(|it| !open.needs_message(it));
            let silent = Vec::from_iter(silent.copied());
            has_grown |= open.add_effects(incident.root, &silent);
        }
        let begun = incidents.iter().find_map(|it| Some((self.beginning(it, &mut open)?, it)));
        let (lines, incident) = begun.unzip();
        let problems = incident.into_iter().flat_map(|it| it.problems()).cloned().collect();
        let lines = lines.or_else(|| self.end(&mut open, faults_only));
        let lines = lines.or_else(|| has_grown.then(Vec::new))?;
        Some(Message { lines, problems, sent: open.0.into_values().collect() })
    }

    /// Whether a former effect is now a problem of its own, although its former cause lasts. A node may stay
    /// down for a week, and must not hide the later outages of its services.
    fn has_left_incident(&self, sent: &SentProblem) -> bool {
        let present = |key: &str| self.by_key.get(key).filter(|it| it.seen_at == self.now);
        let is_own = |it: &Sighting| {
            it.due_at <= self.now && it.effect_at.is_none_or(|at| at + MAX_LINGER <= self.now)
        };
        let lasts = |key: &str| present(key).is_some() || self.is_hidden(key);
        sent.cause.as_deref().is_some_and(lasts) && present(&sent.key).is_some_and(is_own)
    }

    /// The message about an incident that is new, or must be sent again. It is due when one of its most
    /// urgent problems is, so a warning never precedes a fault that is already known.
    fn beginning(&self, incident: &Incident<'_>, open: &mut OpenIncidents) -> Option<Vec<String>> {
        let severity = incident.severity();
        let known = open.root_of(&incident.root.key);
        // An effect that was sent before its cause was found says nothing about the age of the cause.
        let is_unsent = |it: &Problem| known.is_some() || !open.0.contains_key(&it.key);
        let is_due =
            |it: &Problem| self.by_key.get(&it.key).is_some_and(|it| it.due_at <= self.now);
        let mut urgent = incident.problems().filter(|it| it.severity == severity);
        let has_new_fix = incident.effects.iter().any(|it| open.needs_message(it) && is_due(it));
        let is_due = urgent.any(|it| is_unsent(it) && is_due(it))
            || known.is_none() && is_due(incident.root) && incident.problems().all(is_due);
        let is_news = known.map_or(open.has_room(), |it| severity < it.severity || has_new_fix);
        if !is_due || !is_news {
            return None;
        }
        let root = known.cloned().unwrap_or_else(|| record(incident.root, None));
        open.0.insert(root.key.clone(), SentProblem { severity, ..root });
        open.add_effects(incident.root, &incident.effects);
        for effect in &incident.effects {
            if let Some(sent) = open.0.get_mut(&effect.key) {
                sent.severity = sent.severity.min(effect.severity);
            }
        }

        let mut lines = describe(&format!("{}:", severity.as_str().to_uppercase()), incident.root);
        lines.extend(incident.effects.iter().flat_map(|it| describe("-", it)));
        Some(lines)
    }

    /// The message about an incident whose root cause is over. It waits for the effects. Those that last
    /// are named, and become incidents of their own.
    fn end(&self, open: &mut OpenIncidents, faults_only: bool) -> Option<Vec<String>> {
        let last_seen = |it: &SentProblem| {
            let sighting = self.by_key.get(&it.key)?;
            if faults_only { sighting.fault_at } else { Some(sighting.seen_at) }
        };
        let lasts = |it: &SentProblem| last_seen(it).is_some_and(|at| self.is_recent(at));
        let is_effect_now = |it: &SentProblem, root: &SentProblem| {
            self.by_key.get(&it.key).is_some_and(|it| it.problem.cause.as_ref() == Some(&root.key))
        };
        let is_over = |root: &&SentProblem| {
            let has_lingered = self.now >= last_seen(root).unwrap_or_default() + MAX_LINGER;
            let mut lasting = open.effects_of(&root.key).filter(|it| lasts(it));
            lasting.all(|it| has_lingered && !is_effect_now(it, root))
        };
        let roots = open.0.values().filter(|it| it.cause.is_none());
        let mut ended = roots.filter(|it| !lasts(it) && !self.is_hidden(&it.key));
        let root = ended.find(is_over).filter(|_| self.now >= WARM_UP)?.clone();

        let (lasting, over): (Vec<_>, Vec<_>) =
            open.effects_of(&root.key).cloned().partition(lasts);
        let mut lines = vec![format!("RESOLVED: {}", root.text)];
        lines.extend(over.iter().map(|it| format!("- {}", it.text)));
        for sighting in lasting.iter().filter_map(|it| self.by_key.get(&it.key)) {
            lines.extend(describe("Still:", &sighting.problem));
            open.0.insert(sighting.problem.key.clone(), record(&sighting.shown(faults_only), None));
        }
        open.0.retain(|key, it| *key != root.key && it.cause.as_ref() != Some(&root.key));
        Some(lines)
    }
}

/// [`Alert::sent`] by key.
struct OpenIncidents(BTreeMap<String, SentProblem>);

impl OpenIncidents {
    fn has_room(&self) -> bool {
        self.0.len() < Alert::MAX_SENT
    }

    /// Whether an effect needs an action of which the receiver doesn't know yet.
    fn needs_message(&self, effect: &Problem) -> bool {
        let needs_action = effect.severity == Severity::Fault && !effect.advice.is_empty();
        let sent = self.0.get(&effect.key);
        needs_action && sent.map_or(self.has_room(), |it| it.severity == Severity::Warning)
    }

    /// The root cause of the incident to which the problem belongs.
    fn root_of(&self, key: &str) -> Option<&SentProblem> {
        let sent = self.0.get(key)?;
        sent.cause.as_ref().map_or(Some(sent), |cause| self.0.get(cause))
    }

    fn effects_of(&self, root: &str) -> impl Iterator<Item = &SentProblem> {
        self.0.values().filter(move |it| it.cause.as_deref() == Some(root))
    }

    /// Adds the current effects to an open incident. An effect that was sent as an incident of its own
    /// brings its effects and its severity along. Returns whether anything has changed.
    fn add_effects(&mut self, cause: &Problem, effects: &[&Problem]) -> bool {
        let Some(root) = self.root_of(&cause.key).map(|it| it.key.clone()) else {
            return false;
        };
        let mut has_changed = false;
        for effect in effects.iter().filter(|it| it.key != root) {
            match self.0.get(&effect.key).cloned() {
                Some(sent) if sent.cause.as_ref() == Some(&root) => continue,
                Some(sent) => self.merge(&sent, &root),
                None if self.has_room() => {
                    self.0.insert(effect.key.clone(), record(effect, Some(root.clone())));
                }
                None => continue,
            }
            has_changed = true;
        }
        has_changed
    }

    fn merge(&mut self, effect: &SentProblem, root: &str) {
        for sent in self.0.values_mut() {
            if sent.key == effect.key || sent.cause.as_ref() == Some(&effect.key) {
                sent.cause = Some(root.to_owned());
            } else if sent.key == root && effect.cause.is_none() {
                sent.severity = sent.severity.min(effect.severity);
            }
        }
    }
}

fn record(problem: &Problem, cause: Option<String>) -> SentProblem {
    let text = shortened(&problem.text, MAX_SENT_TEXT);
    SentProblem { key: problem.key.clone(), severity: problem.severity, text, cause }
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
