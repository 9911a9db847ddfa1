//! Timelines of problems, and the messages that they make.

use std::ops::Range;

use swarm_types::object::alert::Delivery;
use swarm_types::problem::ProblemKind;
use swarm_types::{RequestId, Sensitive};

use super::*;

/// A problem as `KEY`, `KEY<CAUSE`, `KEY?` for a warning or `KEY!` with advice, and the seconds in which it is listed.
type Listed = (&'static str, Range<u64>);

fn problem(text: &str) -> Problem {
    let (key, cause) = text.split_once('<').map_or((text, None), |it| (it.0, Some(it.1)));
    let severity = if key.ends_with('?') { Severity::Warning } else { Severity::Fault };
    let advice = if key.ends_with('!') || key == "lost-writes?" { "act" } else { "" };
    let key = key.trim_end_matches(['?', '!']).to_owned();
    Problem {
        fault: None,
        text: key.clone(),
        kind: if key == "lost-writes" { ProblemKind::Failover } else { ProblemKind::NodeDown },
        key,
        severity,
        object: String::new(),
        node: None,
        stack: String::new(),
        since: None,
        advice: advice.to_owned(),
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
            if !next.lines.is_empty() {
                all.push(format!("{second} {}", next.lines.join(" ")));
            }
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
        (&[("a?", 0..100), ("a", 100..200), ("a?", 200..600)], &["60 WARNING: a", "130 FAULT: a"]),
        (
            &[("node", 0..200), ("db<node", 30..210), ("web<node", 55..205)],
            &["60 FAULT: node - db - web", "220 RESOLVED: node - db - web"],
        ),
        (
            &[("node", 0..200), ("db<node", 0..200), ("db", 200..300)],
            &["60 FAULT: node - db", "310 RESOLVED: node - db"],
        ),
        (&[("node", 0..600), ("db<node", 100..600)], &["60 FAULT: node"]),
    ];
    for (listed, expected) in cases {
        assert_eq!(messages(listed, 0, &(0..0)), expected, "{listed:?}");
    }
}

#[test]
fn failover_makes_two_messages_although_its_effects_come_and_go() {
    let listed = [
        // The effects are seen before the leader declares the node down.
        ("route", 5..20),
        ("web", 15..20),
        ("node", 20..130),
        ("node?", 130..400),
        ("db?<node", 20..55),
        ("volume?<node", 20..50),
        ("route<node", 20..90),
        ("route<node", 115..130),
        ("web?<node", 20..150),
        ("old_copy?<node", 55..400),
        ("standby?<node", 200..300),
        // The node is back, and has faults for a moment.
        ("standby", 400..420),
        ("old_copy?", 400..600),
    ];

    for election in [0, 100, 410] {
        let chat = messages(&listed, election, &(0..0));
        let pager = messages_to(true, &listed, election, &(0..0));

        assert_eq!(chat.len(), 2, "{chat:?}");
        assert_eq!(chat[0], "65 FAULT: node - old_copy - route - web");
        assert!(
            chat[1].ends_with("RESOLVED: node - route - standby - web Still: old_copy"),
            "{chat:?}"
        );
        assert_eq!(pager, ["65 FAULT: node - route", "140 RESOLVED: node - route"]);
    }
}

#[test]
fn problem_that_a_node_has_reported_does_not_end_while_it_is_down() {
    let begin = ["60 FAULT: w1/disk", "160 FAULT: w1", "310 RESOLVED: w1"];
    for election in [0, 200] {
        let lasts = [("w1/disk", 0..100), ("w1", 100..300), ("w1/disk", 300..600)];
        assert_eq!(messages(&lasts, election, &(0..0)), begin);

        let ends = messages(&lasts[..2], election, &(0..0));
        assert_eq!(ends, [&begin[..], &["310 RESOLVED: w1/disk"]].concat());
    }

    let other = messages(&[("w10/disk", 0..100), ("w1", 100..300)], 0, &(0..0));
    assert_eq!(other[1], "110 RESOLVED: w10/disk");
}

#[test]
fn former_effect_with_its_own_outage_is_sent_while_its_cause_is_hidden() {
    let listed =
        [("w1/disk", 0..100), ("web<w1/disk", 0..100), ("w1", 100..600), ("web", 300..500)];
    let expected =
        ["60 FAULT: w1/disk - web", "160 FAULT: w1", "360 FAULT: web", "510 RESOLVED: web"];
    for election in [0, 200] {
        assert_eq!(messages(&listed, election, &(0..0)), expected);
    }
}

#[test]
fn incident_survives_changes_of_its_causes() {
    let cases: [(&[Listed], &[&str]); 7] = [
        // The effect outlasts its cause, and has effects of its own.
        (
            &[("node", 0..100), ("db<node", 0..100), ("db", 100..180), ("web<db", 110..190)],
            &["60 FAULT: node - db", "200 RESOLVED: node - db - web"],
        ),
        // The effect doesn't recover.
        (
            &[("node", 0..100), ("db<node", 0..100), ("db", 100..400)],
            &["60 FAULT: node - db", "215 RESOLVED: node Still: db", "410 RESOLVED: db"],
        ),
        // The cause is found after the effect was sent.
        (
            &[("web", 0..100), ("web<disk", 100..300), ("disk", 100..300)],
            &["60 FAULT: web", "160 FAULT: disk - web", "310 RESOLVED: disk - web"],
        ),
        // Two incidents turn out to be one.
        (
            &[("db", 0..300), ("web", 0..100), ("web<db", 100..300)],
            &["60 FAULT: db", "60 FAULT: web", "310 RESOLVED: db - web"],
        ),
        // A warning waits for the fault that it causes.
        (
            &[("node?", 0..300), ("web<node", 30..300)],
            &["90 FAULT: node - web", "310 RESOLVED: node - web"],
        ),
        // Fixing the cause is not enough for this effect.
        (
            &[("node", 0..300), ("volume!<node", 100..300)],
            &["60 FAULT: node", "160 FAULT: node - volume Fix: act", "310 RESOLVED: node - volume"],
        ),
        // An unrelated problem is not swallowed.
        (&[("node", 0..600), ("job", 100..600)], &["60 FAULT: node", "160 FAULT: job"]),
    ];
    for (listed, expected) in cases {
        assert_eq!(messages(listed, 0, &(0..0)), expected, "{listed:?}");
    }
}

#[test]
fn former_effect_with_its_own_outage_is_sent_while_the_incident_lasts() {
    let again = [("node", 0..600), ("web<node", 0..100), ("web", 300..500)];
    let stays = [("node", 0..600), ("web<node", 0..100), ("web", 100..500)];
    let moment = [("node", 0..600), ("web<node", 0..100), ("web", 100..150)];

    let first = "60 FAULT: node - web";
    let last = "510 RESOLVED: web";
    for election in [0, 200] {
        assert_eq!(messages(&again, election, &(0..0)), [first, "360 FAULT: web", last]);
    }
    assert_eq!(messages(&stays, 0, &(0..0)), [first, "215 FAULT: web", last]);
    assert_eq!(messages(&moment, 0, &(0..0)), [first]);
}

#[test]
fn effect_that_becomes_a_fault_with_its_own_fix_is_sent_once() {
    let listed = [("node", 0..600), ("volume?<node", 0..200), ("volume!<node", 200..600)];

    let expected = ["60 FAULT: node - volume", "230 FAULT: node - volume Fix: act"];
    for election in [0, 300] {
        assert_eq!(messages(&listed, election, &(0..0)), expected);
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

#[test]
fn beginning_lists_its_problems_with_the_root_cause_first() {
    let mut sightings = Sightings::default();
    for second in (0..600).step_by(5) {
        let present = vec![problem("app<node"), problem("node")];
        sightings.observe(present, Duration::from_secs(second), Timestamp(0));
    }

    let begun = sightings.next_message(&[], false).unwrap();
    let mut later = Sightings::default();
    later.observe(Vec::new(), Duration::from_secs(600), Timestamp(0));
    let ended = later.next_message(&begun.sent, false).unwrap();

    assert_eq!(begun.problems, [problem("node"), problem("app<node")]);
    assert_eq!(ended.problems, []);
}

#[test]
fn lost_writes_reach_a_receiver_of_faults_once() {
    for (node, effect, expected) in [
        ("node?", "lost-writes?<node", 1),
        ("node", "lost-writes?<node", 1),
        ("node?", "other?<node", 0),
    ] {
        let alone = effect.trim_end_matches("<node");
        let listed = [(node, 0..300), (effect, 90..300), (alone, 300..600)];

        let all = messages_to(true, &listed, 0, &(0..0));

        let named = all
            .iter()
            .filter(|it| it.contains("FAULT") && it.contains(alone.trim_end_matches('?')));
        assert_eq!(named.count(), expected, "{all:?}");
    }
}
