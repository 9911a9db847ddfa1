//! Timelines of problems, and the messages that they make.

use std::ops::Range;

use swarm_types::object::alert::Delivery;
use swarm_types::{NodeId, RequestId, Sensitive, Timestamp};

use super::*;

const END: u64 = 1200;

/// A problem as `KEY` or `KEY<CAUSE`, and the seconds in which it is listed. `KEY?` is a warning, and `KEY!`
/// has advice. The key `shop.db` is in the stack `shop`, and `w1` and `w1/disk` are problems of a node.
type Listed = (&'static str, Range<u64>);

fn problem(text: &str) -> Problem {
    let (marked, cause) = text.split_once('<').map_or((text, None), |it| (it.0, Some(it.1)));
    let key = marked.trim_end_matches(['?', '!']);
    let (stack, object) = key.split_once('.').unwrap_or(("", key));
    let kind = match object {
        "w1" => ProblemKind::NodeDown,
        "lost-writes" => ProblemKind::Failover,
        "release" => ProblemKind::DeploymentFailed,
        _ => ProblemKind::Host,
    };
    Problem {
        key: key.to_owned(),
        kind,
        severity: if marked.contains('?') { Severity::Warning } else { Severity::Fault },
        object: object.to_owned(),
        node: key.starts_with("w1").then_some(NodeId::MIN),
        stack: stack.to_owned(),
        since: None,
        text: key.to_owned(),
        advice: if marked.contains('!') { "act" } else { "" }.into(),
        cause: cause.map(str::to_owned),
        fault: None,
    }
}

/// What happens besides the problems.
#[derive(Default)]
struct Replay {
    faults_only: bool,
    /// When the leader changes or restarts.
    election: u64,
    /// When the receiver takes no message.
    outage: Range<u64>,
    /// How many seconds the replay continues after [`END`].
    overtime: u64,
}

impl Replay {
    /// The messages, each with its second.
    fn messages(&self, listed: &[Listed]) -> Vec<String> {
        let mut sightings = Sightings::default();
        let mut sent = Vec::new();
        let mut all = Vec::new();
        for second in (0..END + self.overtime).step_by(5) {
            if second == self.election {
                sightings = Sightings::default();
            }
            let present = listed.iter().filter(|it| it.1.contains(&second));
            let now = Duration::from_secs(second.checked_sub(self.election).unwrap_or(second));
            sightings.observe(present.map(|it| problem(it.0)).collect(), now);
            if self.outage.contains(&second) {
                continue;
            }
            while let Some(next) = sightings.next_message(&sent, self.faults_only) {
                if !next.lines.is_empty() {
                    all.push(format!("{second} {}", next.lines.join(" ")));
                }
                sent = next.sent;
            }
        }
        all
    }

    #[track_caller]
    fn check(&self, cases: &[(&[Listed], &[&str])]) {
        for (listed, expected) in cases {
            assert_eq!(self.messages(listed), *expected, "{listed:?}");
        }
    }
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
fn problem_is_sent_after_a_minute_and_resolved_after_another() {
    Replay::default().check(&[
        (&[("a", 0..60)], &[]),
        (&[("a", 0..100)], &["60 FAULT: a", "155 RESOLVED: a"]),
        (&[("a.x?", 0..END), ("b.x", 0..END)], &["60 WARNING: a.x", "60 FAULT: b.x"]),
        // A warning waits for a fault of its incident, and is sent without one that passes.
        (&[("a?", 0..END), ("b", 30..END)], &["90 FAULT: b - a"]),
        (&[("a?", 0..END), ("b", 50..70)], &["70 WARNING: a"]),
    ]);
}

#[test]
fn flapping_problem_is_sent_and_resolved_once() {
    let flapping = Vec::from_iter((0..10).map(|round| ("a", 80 * round..80 * round + 35)));

    Replay::default().check(&[
        (&flapping, &["110 FAULT: a", "810 RESOLVED: a"]),
        (&[("a", 0..40), ("a", 200..240)], &[]),
    ]);
}

/// Eight episodes of a problem.
fn cycles(key: &'static str, down: u64, period: u64) -> Vec<Listed> {
    (0..8).map(|round| (key, period * round..period * round + down)).collect()
}

#[test]
fn short_episodes_add_up_to_one_alert_that_ends_after_the_last() {
    Replay { overtime: 7200, ..Replay::default() }.check(&[
        (&cycles("a", 45, 110), &["220 FAULT: a", "1110 RESOLVED: a"]),
        (&cycles("a?", 45, 110), &["220 WARNING: a", "1110 RESOLVED: a"]),
        (&cycles("a", 15, 90), &["460 FAULT: a", "940 RESOLVED: a"]),
        (&cycles("a", 30, 300), &["610 FAULT: a", "2675 RESOLVED: a"]),
        (&cycles("a", 55, 840), &["1680 FAULT: a", "6830 RESOLVED: a"]),
        // These are unrelated blips.
        (&cycles("a", 45, 1000), &[]),
        (&[("a", 0..10), ("a", 100..110), ("a", 200..210)], &[]),
    ]);
}

#[test]
fn problem_that_returns_after_its_end_is_sent_only_once_more() {
    let expected = ["60 FAULT: a", "145 RESOLVED: a", "260 FAULT: a", "1785 RESOLVED: a"];

    Replay { overtime: 7200, ..Replay::default() }.check(&[(&cycles("a", 90, 200), &expected)]);
}

#[test]
fn second_outage_ends_promptly_after_a_blip_or_after_some_minutes() {
    Replay { overtime: 7200, ..Replay::default() }.check(&[
        (&[("a", 0..20), ("a", 200..290)], &["260 FAULT: a", "345 RESOLVED: a"]),
        (
            &[("a", 0..90), ("a", 500..590)],
            &["60 FAULT: a", "145 RESOLVED: a", "560 FAULT: a", "645 RESOLVED: a"],
        ),
    ]);
}

#[test]
fn outages_with_long_gaps_stop_alerting_at_the_third() {
    let apart = ["60 FAULT: a", "145 RESOLVED: a", "560 FAULT: a", "645 RESOLVED: a"];
    let expected = [&apart[..], &["1000 FAULT: a", "4415 RESOLVED: a"]].concat();

    Replay { overtime: 7200, ..Replay::default() }.check(&[(&cycles("a", 90, 500), &expected)]);
}

#[test]
fn fault_that_alternates_with_its_warning_is_sent_once() {
    let warnings = (0..8).map(|round| ("a?", 110 * round + 45..110 * (round + 1)));
    let listed = Vec::from_iter(cycles("a", 45, 110).into_iter().chain(warnings));

    Replay::default().check(&[(&listed, &["60 WARNING: a", "220 FAULT: a", "1110 RESOLVED: a"])]);
}

/// The planner lists less than this while the commands take their normal time.
#[test]
fn slow_restore_and_its_undo_are_one_incident() {
    let listed = [
        ("shop.route", 0..80),
        ("shop.web", 10..75),
        ("shop.db-standby?", 30..130),
        ("shop.files-standby?", 35..140),
        ("shop.route", 120..200),
        ("shop.web", 130..195),
        ("shop.db-standby?", 150..250),
        ("shop.files-standby?", 155..260),
    ];

    let all = "shop.route - shop.web - shop.db-standby - shop.files-standby";
    assert_eq!(
        Replay::default().messages(&listed),
        [format!("60 FAULT: {all}"), format!("315 RESOLVED: {all}")]
    );
}

#[test]
fn warnings_that_pass_within_an_open_incident_are_not_sent() {
    let two_joins = [
        ("shop.unsaved?", 0..END),
        ("shop.db-standby?", 100..190),
        ("shop.files-standby?", 100..220),
        ("shop.db-managers?", 100..340),
        ("shop.files-managers?", 100..340),
    ];
    let lasting = [("shop.unsaved?", 0..END), ("shop.a?", 100..END), ("shop.b?", 200..END)];

    Replay::default().check(&[
        (&two_joins, &["60 WARNING: shop.unsaved"]),
        (&lasting, &["60 WARNING: shop.unsaved", "400 WARNING: shop.a - shop.b"]),
    ]);
}

#[test]
fn failure_is_sent_within_an_open_incident() {
    Replay::default().check(&[
        (&[("s.a", 0..END), ("s.b", 100..END)], &["60 FAULT: s.a", "160 FAULT: s.b"]),
        (
            &[("s.a", 0..END), ("s.release?", 100..END)],
            &["60 FAULT: s.a", "160 WARNING: s.release"],
        ),
        (&[("w1/port?", 0..END), ("w1?", 100..END)], &["60 WARNING: w1/port", "160 WARNING: w1"]),
        // The guess about its cause may be wrong.
        (
            &[("w1!", 0..END), ("s.web<w1", 100..END)],
            &["60 FAULT: w1 Fix: act", "160 FAULT: s.web Cause: w1 Fix: act"],
        ),
        (
            &[("a?", 0..100), ("a", 100..200), ("a?", 200..400), ("a", 400..END)],
            &["60 WARNING: a", "160 FAULT: a", "460 FAULT: a"],
        ),
    ]);
}

#[test]
fn end_names_what_remains_and_waits_while_the_incident_has_a_fault() {
    Replay::default().check(&[
        (
            &[("s.a", 0..100), ("s.b?!", 0..END), ("t.c?", 0..END)],
            &[
                "60 FAULT: s.a - s.b Fix: act",
                "60 WARNING: t.c",
                "155 RESOLVED: s.a Still: s.b Fix: act",
            ],
        ),
        (&[("s.a", 0..100), ("s.b", 0..250)], &["60 FAULT: s.a - s.b", "305 RESOLVED: s.a - s.b"]),
        (
            &[("s.a", 0..100), ("s.b", 0..END)],
            &["60 FAULT: s.a - s.b", "395 RESOLVED: s.a Still: s.b"],
        ),
    ]);
}

#[test]
fn dead_node_and_its_stacks_share_two_messages_across_leaders() {
    let listed = [
        ("shop.db<w1", 5..310),
        ("blog.db<w1", 20..340),
        ("w1", 0..300),
        ("quorum?<w1", 0..300),
        // A cause that changes sends nothing.
        ("shop.web<w1", 40..200),
        ("shop.web<shop.db", 200..320),
    ];

    let all = "w1 - shop.db - blog.db - quorum - shop.web";
    let faults_first = "w1 - shop.db - blog.db - shop.web - quorum";
    for election in [0, 100, 330] {
        assert_eq!(
            Replay { election, ..Replay::default() }.messages(&listed),
            [format!("60 FAULT: {all}"), format!("395 RESOLVED: {faults_first}")]
        );
    }
}

#[test]
fn problem_that_a_node_has_reported_does_not_end_while_it_is_down() {
    let listed = [("w1/disk?", 0..100), ("w1", 100..600), ("w1/disk?", 610..END)];
    for election in [0, 200] {
        Replay { election, ..Replay::default() }.check(&[
            (&listed, &["60 WARNING: w1/disk", "160 FAULT: w1", "655 RESOLVED: w1 Still: w1/disk"]),
            (&listed[..2], &["60 WARNING: w1/disk", "160 FAULT: w1", "655 RESOLVED: w1 - w1/disk"]),
        ]);
    }
}

#[test]
fn pager_gets_only_lost_writes_and_faults_that_last() {
    Replay { faults_only: true, ..Replay::default() }.check(&[
        (&[("a?", 0..100), ("a", 100..110), ("a?", 110..END)], &[]),
        (
            &[("b?", 0..100), ("b", 100..200), ("b?", 200..END), ("c?<b", 0..END)],
            &["160 FAULT: b", "255 RESOLVED: b"],
        ),
        (
            &[("w1?", 0..300), ("s.lost-writes?<w1", 90..300), ("s.lost-writes?", 300..END)],
            &["150 FAULT: s.lost-writes Cause: w1"],
        ),
    ]);
}

#[test]
fn new_leader_repeats_nothing_and_sends_the_rest() {
    Replay { election: 100, ..Replay::default() }.check(&[
        (&[("a", 0..100), ("a", 125..300)], &["60 FAULT: a", "355 RESOLVED: a"]),
        (&[("a", 0..90)], &["60 FAULT: a", "160 RESOLVED: a"]),
        (&[("a", 70..END)], &["160 FAULT: a"]),
    ]);
}

#[test]
fn receiver_that_was_down_gets_what_is_still_true() {
    let listed = [("a.x", 0..150), ("b.x", 100..200), ("c.x", 100..END)];

    let messages = Replay { outage: 100..300, ..Replay::default() }.messages(&listed);

    assert_eq!(messages, ["60 FAULT: a.x", "300 FAULT: c.x", "300 RESOLVED: a.x"]);
}

#[test]
fn beginning_lists_its_problems_with_the_root_cause_first() {
    let mut sightings = Sightings::default();
    for second in [0, 60] {
        sightings.observe(vec![problem("s.app<w1"), problem("w1")], Duration::from_secs(second));
    }

    let begun = sightings.next_message(&[], false).unwrap();
    sightings.observe(Vec::new(), Duration::from_secs(120));
    let ended = sightings.next_message(&begun.sent, false).unwrap();

    assert_eq!(begun.problems, [problem("w1"), problem("s.app<w1")]);
    assert!(ended.problems.is_empty() && ended.sent.is_empty(), "{ended:?}");
}

#[test]
fn end_is_headed_by_the_most_severe_problem_and_then_by_an_outage() {
    Replay::default().check(&[(
        &[("s.a?", 0..300), ("t.b", 100..300)],
        &["60 WARNING: s.a", "160 FAULT: t.b", "355 RESOLVED: t.b - s.a"],
    )]);

    let outage = Problem { key: format!("node/{}", NodeId::MIN), ..problem("w1?") };
    let sent = [record(&problem("s.a?")), record(&outage)];
    let ended = after_a_minute(&[]).next_message(&sent, false).unwrap();
    assert_eq!(ended.lines, ["RESOLVED: w1", "- s.a"]);
}

fn after_a_minute(problems: &[Problem]) -> Sightings {
    let mut sightings = Sightings::default();
    for now in [Duration::ZERO, GROUP_WAIT] {
        sightings.observe(problems.to_vec(), now);
    }
    sightings
}

#[test]
fn fault_takes_the_place_of_a_warning_in_a_full_record() {
    let warnings = (0..Alert::MAX_SENT).map(|number| problem(&format!("s.{number}?")));
    let mut present = Vec::from_iter(warnings);
    let sent = Vec::from_iter(present.iter().map(record));
    present.extend([problem("t.waits?"), problem("u.waits?"), problem("u.db")]);
    let sightings = after_a_minute(&present);

    let message = sightings.next_message(&sent, false).unwrap();

    assert_eq!(message.lines, ["FAULT: u.db"]);
    assert_eq!(message.sent.len(), Alert::MAX_SENT);
    assert_eq!(sightings.next_message(&message.sent, false), None);
}

#[test]
fn message_that_fills_the_record_with_faults_says_so() {
    let faults = (0..=Alert::MAX_SENT).map(|number| problem(&format!("s.{number}")));
    let sightings = after_a_minute(&Vec::from_iter(faults));

    let message = sightings.next_message(&[], false).unwrap();

    assert_eq!(message.lines[..2], ["FAULT: s.0", OVERFLOW]);
    assert_eq!(message.sent.len(), Alert::MAX_SENT);
    assert_eq!(sightings.next_message(&message.sent, false), None);
}
