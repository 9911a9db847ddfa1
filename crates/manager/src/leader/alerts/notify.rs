//! Decides which message a receiver gets next.
//!
//! Only the problems that were sent are replicated. A new leader starts without sightings, so it may be
//! late with a message, but repeats none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_types::Timestamp;
use swarm_types::object::alert::{Alert, AlertKind, SentProblem};
use swarm_types::problem::{Problem, Severity};

/// How long a problem lasts before it is sent.
const MIN_AGE: Duration = Duration::from_secs(60);
/// How long an older problem is observed before it is sent, so that its consequences can join it.
const MIN_OBSERVATION: Duration = Duration::from_secs(10);
/// How long an escalated warning must stay a fault before it is sent again. A returning node has faults for a
/// moment.
const MIN_ESCALATION: Duration = Duration::from_secs(30);
/// How long a problem must be absent to count as resolved. A shorter absence does not restart its timer.
const MIN_ABSENCE: Duration = Duration::from_secs(15);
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
    /// When it was last a fault; `None` after [`MIN_ABSENCE`].
    fault_at: Option<Duration>,
}

/// A message about the problems of one cause.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Message {
    pub(super) lines: Vec<String>,
    /// [`Alert::sent`] after its delivery.
    pub(super) sent: Vec<SentProblem>,
}

impl Sightings {
    /// Records the present list. `wall` is the time of the wall clock.
    pub(super) fn observe(&mut self, problems: Vec<Problem>, now: Duration, wall: Timestamp) {
        for problem in problems {
            let age = problem.since.map_or(Duration::ZERO, |since| wall.since(since));
            let known = self.by_key.get(&problem.key);
            let is_fault = problem.severity == Severity::Fault;
            let last_fault = known.and_then(|it| it.fault_at);
            let due_at = match known {
                None => now + MIN_AGE.saturating_sub(age).max(MIN_OBSERVATION),
                Some(it) if is_fault && last_fault.is_none() => it.due_at.max(now + MIN_ESCALATION),
                Some(it) => it.due_at,
            };
            let fault_at =
                is_fault.then_some(now).or(last_fault.filter(|at| now < *at + MIN_ABSENCE));
            self.by_key
                .insert(problem.key.clone(), Sighting { problem, due_at, seen_at: now, fault_at });
        }
        self.by_key.retain(|_, it| now < it.seen_at + MIN_ABSENCE);
        self.now = now;
    }

    /// The next message for a receiver that has got `sent`; `None` if none is due.
    pub(super) fn next_message(&self, sent: &[SentProblem], faults_only: bool) -> Option<Message> {
        self.beginning(sent, faults_only).or_else(|| self.end(sent, faults_only))
    }

    /// A due problem is sent with all problems of its cause, even newer ones. A warning never adds a fault.
    fn beginning(&self, sent: &[SentProblem], faults_only: bool) -> Option<Message> {
        let known: BTreeMap<&str, _> = sent.iter().map(|it| (&*it.key, it.severity)).collect();
        let is_news = |it: &&Sighting| {
            let before = known.get(&*it.problem.key);
            let is_wanted = !faults_only || it.problem.severity == Severity::Fault;
            is_wanted
                && it.seen_at == self.now
                && before.is_none_or(|before| it.problem.severity < *before)
        };
        let news = || self.by_key.values().filter(is_news);
        let due = news().filter(|it| it.due_at <= self.now).map(|it| &it.problem);
        let first = due.min_by_key(|it| (it.severity, it.kind))?;
        let cause = first_cause(&first.key, &first.cause);
        let group =
            news().map(|it| &it.problem).filter(|it| first_cause(&it.key, &it.cause) == cause);
        let mut group: Vec<&Problem> = group.filter(|it| it.severity >= first.severity).collect();
        group.sort_by_key(|it| (it.cause.is_some(), it.severity, it.kind));
        group.truncate(Alert::MAX_SENT.saturating_sub(sent.len()));
        let (head, rest) = group.split_first()?;

        let severity = group.iter().map(|it| it.severity).min()?.as_str().to_uppercase();
        let mut lines = vec![format!("{severity}: {}", head.text)];
        let earlier = head.cause.as_ref().and_then(|key| self.by_key.get(key));
        lines.extend(earlier.map(|it| format!("Cause: {}", it.problem.text)));
        lines.extend((!head.advice.is_empty()).then(|| format!("Fix: {}", head.advice)));
        lines.extend(rest.iter().map(|it| format!("- {}", it.text)));

        let keys: BTreeSet<&String> = group.iter().map(|it| &it.key).collect();
        let others = sent.iter().filter(|it| !keys.contains(&it.key)).cloned();
        let added = group.iter().map(|it| SentProblem {
            key: it.key.clone(),
            severity: it.severity,
            text: shortened(&it.text, MAX_SENT_TEXT),
            cause: it.cause.clone(),
        });
        Some(Message { lines, sent: others.chain(added).collect() })
    }

    /// Waits for the problems of the same cause that have just disappeared, but not for those that last.
    fn end(&self, sent: &[SentProblem], faults_only: bool) -> Option<Message> {
        let is_harmless = |it: &Sighting| faults_only && it.fault_at.is_none();
        let is_over = |it: &SentProblem| {
            self.now >= WARM_UP && self.by_key.get(&it.key).is_none_or(is_harmless)
        };
        let is_fading =
            |it: &&SentProblem| self.by_key.get(&it.key).is_some_and(|it| it.seen_at < self.now);
        let fading = sent.iter().filter(is_fading);
        let fading: BTreeSet<&str> = fading.map(|it| first_cause(&it.key, &it.cause)).collect();
        let over = sent.iter().filter(|it| is_over(it));
        let cause =
            over.map(|it| first_cause(&it.key, &it.cause)).find(|it| !fading.contains(it))?;
        let (mut group, sent): (Vec<SentProblem>, Vec<SentProblem>) = sent
            .iter()
            .cloned()
            .partition(|it| is_over(it) && first_cause(&it.key, &it.cause) == cause);
        group.sort_by_key(|it| it.cause.is_some());
        let starts = std::iter::once("RESOLVED:").chain(std::iter::repeat("-"));
        let lines = starts.zip(&group).map(|(start, it)| format!("{start} {}", it.text)).collect();
        Some(Message { lines, sent })
    }
}

/// A manager cannot tell whether the quorum is lost, or whether it is cut off from a majority that works.
/// A monitor that gets heartbeats can: only the loss of the quorum ends them.
pub(super) fn severity_without_leader(alerts: &[Alert]) -> Severity {
    let heartbeats = alerts.iter().filter(|it| it.kind == AlertKind::Heartbeat);
    let is_monitored =
        heartbeats.filter_map(|it| it.delivery.as_ref()).any(|it| it.error.is_empty());
    if is_monitored { Severity::Warning } else { Severity::Fault }
}

fn first_cause<'a>(key: &'a str, cause: &'a Option<String>) -> &'a str {
    cause.as_deref().unwrap_or(key)
}

/// At most that many characters, and an ellipsis.
pub(super) fn shortened(text: &str, length: usize) -> String {
    match text.char_indices().nth(length) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use swarm_types::object::alert::Delivery;
    use swarm_types::problem::ProblemKind;
    use swarm_types::{RequestId, Sensitive};

    use super::*;

    /// A problem as `KEY`, `KEY<CAUSE` or `KEY?` for a warning, and the seconds in which it is listed.
    type Listed = (&'static str, Range<u64>);

    fn problem(text: &str) -> Problem {
        let (key, cause) = text.split_once('<').map_or((text, None), |it| (it.0, Some(it.1)));
        let severity = if key.ends_with('?') { Severity::Warning } else { Severity::Fault };
        let key = key.trim_end_matches('?').to_owned();
        Problem {
            fault: None,
            text: key.clone(),
            key,
            kind: ProblemKind::NodeDown,
            severity,
            object: String::new(),
            node: None,
            stack: String::new(),
            since: None,
            advice: String::new(),
            cause: cause.map(str::to_owned),
        }
    }

    /// The messages of ten minutes, each with its second. The leader changes at `election`.
    fn messages(listed: &[Listed], election: u64, outage: &Range<u64>) -> Vec<String> {
        messages_to(false, listed, election, outage)
    }

    fn messages_to(
        faults_only: bool,
        listed: &[Listed],
        election: u64,
        outage: &Range<u64>,
    ) -> Vec<String> {
        let mut sightings = Sightings::default();
        let mut sent = Vec::new();
        let mut all = Vec::new();
        for second in (0..600).step_by(5) {
            if second == election {
                sightings = Sightings::default();
            }
            let present = listed.iter().filter(|it| it.1.contains(&second));
            let now = Duration::from_secs(second.checked_sub(election).unwrap_or(second));
            sightings.observe(present.map(|it| problem(it.0)).collect(), now, Timestamp(0));
            while let Some(next) =
                sightings.next_message(&sent, faults_only).filter(|_| !outage.contains(&second))
            {
                all.push(format!("{second} {}", next.lines.join(" ")));
                sent = next.sent;
            }
        }
        all
    }

    #[test]
    fn missing_leader_is_a_warning_only_if_heartbeats_have_arrived() {
        for (kind, error, expected) in [
            (AlertKind::Heartbeat, Some(""), Severity::Warning),
            (AlertKind::Heartbeat, Some("refused"), Severity::Fault),
            (AlertKind::Heartbeat, None, Severity::Fault),
            (AlertKind::Text, Some(""), Severity::Fault),
        ] {
            let alert = Alert {
                id: RequestId::MIN,
                name: "pulse".to_owned(),
                kind,
                faults_only: false,
                url: Sensitive::new(Vec::new()),
                delivery: error.map(|it| Delivery { since: Timestamp(0), error: it.to_owned() }),
                sent: Vec::new(),
            };
            assert_eq!(severity_without_leader(&[alert]), expected, "{kind:?}, {error:?}");
        }
    }

    #[test]
    fn problems_are_sent_after_a_minute_and_at_their_end_once_for_each_cause() {
        let cases: [(&[Listed], &[&str]); 8] = [
            (&[("a", 0..60)], &[]),
            (&[("a", 0..100)], &["60 FAULT: a", "110 RESOLVED: a"]),
            (&[("a", 0..40), ("a", 50..100), ("a", 110..200)], &["60 FAULT: a", "210 RESOLVED: a"]),
            (&[("a?", 0..600), ("b", 0..600)], &["60 FAULT: b", "60 WARNING: a"]),
            (
                &[("a?", 0..100), ("a", 100..200), ("a?", 200..600)],
                &["60 WARNING: a", "130 FAULT: a"],
            ),
            (
                &[("node", 0..200), ("db<node", 30..210), ("web<node", 55..205)],
                &["60 FAULT: node - db - web", "220 RESOLVED: node - db - web"],
            ),
            (
                &[("node", 0..200), ("db<node", 0..200), ("db", 200..300)],
                &["60 FAULT: node - db", "210 RESOLVED: node", "310 RESOLVED: db"],
            ),
            (
                &[("node", 0..600), ("db<node", 100..600)],
                &["60 FAULT: node", "160 FAULT: db Cause: node"],
            ),
        ];
        for (listed, expected) in cases {
            assert_eq!(messages(listed, 0, &(0..0)), expected, "{listed:?}");
        }
    }

    #[test]
    fn pager_gets_only_faults_that_last() {
        let moment = [("a?", 0..100), ("a", 100..110), ("a?", 110..600)];
        let outage = [("b?", 0..100), ("b", 100..200), ("b?", 200..600), ("c?<b", 0..600)];

        assert!(messages_to(true, &moment, 0, &(0..0)).is_empty());
        assert_eq!(messages_to(true, &outage, 0, &(0..0)), ["130 FAULT: b", "210 RESOLVED: b"]);
    }

    #[test]
    fn new_leader_repeats_nothing_and_sends_the_end() {
        let listed = [("a", 0..100), ("a", 125..300), ("b", 0..100)];

        let expected = ["60 FAULT: a", "60 FAULT: b", "130 RESOLVED: b", "310 RESOLVED: a"];
        assert_eq!(messages(&listed, 100, &(0..0)), expected);
    }

    #[test]
    fn receiver_that_was_down_gets_what_is_still_true() {
        let listed = [("a", 0..150), ("b", 100..200), ("c", 100..600)];

        assert_eq!(
            messages(&listed, 0, &(100..300)),
            ["60 FAULT: a", "300 FAULT: c", "300 RESOLVED: a"]
        );
    }

    #[test]
    fn minute_counts_from_the_start_that_the_state_shows() {
        for (age, due_at) in [(0, 60), (20, 40), (3600, 10)] {
            let since = Some(Timestamp(0));
            let mut sightings = Sightings::default();

            let sent_at = (0..100).find(|second| {
                let wall = Timestamp(0).after(Duration::from_secs(age + second));
                let listed = vec![Problem { since, ..problem("a") }];
                sightings.observe(listed, Duration::from_secs(*second), wall);
                sightings.next_message(&[], false).is_some()
            });

            assert_eq!(sent_at, Some(due_at));
        }
    }
}
