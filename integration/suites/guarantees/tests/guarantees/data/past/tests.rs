use std::time::Duration;

use guarantees::Release;

use super::*;
use crate::project::Project;
use crate::script::Step;
use crate::undo::Restore;

/// Judges the steps that follow the first witness of a volume. Step N begins at second 10 N.
///
/// - `finds ROWS...` starts a witness, which acknowledges a row after each of 5 seconds.
/// - `restores SECOND` reports that time and its switch. `plans SECOND` is interrupted before the switch.
/// - `undoes SECOND` restores what the last restore has replaced.
/// - `drops` lets the last witness delete all rows.
fn verdict(steps: &str) -> &'static str {
    let zero = Instant::now();
    let at = |second: usize| zero + Duration::from_secs(second as u64);
    let mut witnesses = Vec::<Witness>::new();
    let mut events = Vec::new();
    for (index, step) in ["finds"].into_iter().chain(steps.split("; ")).enumerate() {
        let now = 10 * index;
        let numbers: Vec<usize> = step.split(' ').filter_map(|it| it.parse().ok()).collect();
        match step.split(' ').next().unwrap() {
            "finds" => {
                let release = Release { store: "s_v".into(), ..Release::default() };
                let mut witness = Witness::new(release, [0_u8; 4].into(), &witnesses);
                let rows = numbers.into_iter().enumerate().collect();
                witness.found = Some(Found { rows, ..Found::default() });
                witness.started = at(now);
                witness.samples = (1..=5).map(|it| (at(now + it), it)).collect();
                witness.acknowledged = 5;
                witness.last_served = Some(at(now + 5));
                witnesses.push(witness);
            }
            "drops" => witnesses.last_mut().unwrap().dropped = Some(at(now)),
            verb => {
                let from = at(numbers[0]) + Duration::from_millis(500);
                let snapshot = if verb == "undoes" { events.len().to_string() } else { "a".into() };
                let volumes = vec![Source { name: "s_v".into(), snapshot, from, until: from }];
                let is_done = verb != "plans";
                let undo = (events.len() + 1).to_string();
                let line = Step::parse("swarm stack restore s");
                events.push(Event {
                    start: at(now),
                    end: at(now + 5),
                    code: is_done.then_some(0),
                    restore: Some(Restore { undo: Some(undo), volumes, is_done }),
                    ..Event::begin(line.command().unwrap(), &Project::new("s"), Vec::new())
                });
            }
        }
    }
    crate::data::check(&witnesses, &events, &[]).err().map_or("holds", |it| it.check)
}

#[track_caller]
fn assert_verdicts(cases: &[(&str, &str)]) {
    for (steps, expected) in cases {
        assert_eq!(verdict(steps), *expected, "{steps}");
    }
}

#[test]
fn restore_has_the_rows_before_its_time_and_none_after() {
    assert_verdicts(&[
        ("restores 2; finds 2", "holds"),
        ("restores 2; finds 3", "holds"),
        ("restores 2; finds 1", "G5/restore-incomplete"),
        ("restores 2; finds 4", "G5/restored-later-rows"),
        ("restores 2; finds 5", "G5/restored-later-rows"),
        ("finds 5; restores 7; finds 5 1", "G5/restored-later-rows"),
        ("finds 5; restores 12; finds 4 2", "G5/restore-incomplete"),
        ("restores 2; finds 2; finds 2 5", "holds"),
        ("restores 2; finds 2; finds 2", "G1/rows-lost"),
    ]);
}

#[test]
fn time_after_a_restore_has_the_restored_copy() {
    assert_verdicts(&[
        ("restores 2; finds 2; restores 22; finds 2 2", "holds"),
        ("restores 2; finds 2; restores 22; finds 5 2", "G5/restored-other-copy"),
        ("restores 2; finds 2; restores 17; finds 2", "holds"),
        ("restores 2; finds 2; restores 17; finds 5", "G5/restored-later-rows"),
    ]);
}

#[test]
fn undo_returns_all_that_the_restore_replaced() {
    assert_verdicts(&[
        ("restores 2; finds 2; undoes 12; finds 5", "holds"),
        ("restores 2; finds 2; undoes 12; finds 2", "G5/restore-incomplete"),
        ("restores 2; finds 2; undoes 4; finds 4", "G5/restore-incomplete"),
        ("restores 2; finds 2; undoes 12; finds 5; finds 2 0 5", "G1/rows-lost"),
        ("restores 2; finds 2; undoes 12; finds 5; undoes 32; finds 2 5", "holds"),
    ]);
}

#[test]
fn interrupted_restore_does_all_or_nothing() {
    assert_verdicts(&[
        ("plans 2; finds 2", "holds"),
        ("plans 2; finds 5", "holds"),
        ("plans 2; finds 4", "G1/rows-lost"),
    ]);
}

#[test]
fn dropped_rows_excuse_one_loss_and_no_restore() {
    assert_verdicts(&[
        ("drops; finds", "holds"),
        ("drops; finds; finds", "G1/rows-lost"),
        ("drops; restores 2; finds", "G5/restore-incomplete"),
        ("drops; finds; restores 7; finds", "G5/restore-incomplete"),
        ("drops; finds; restores 7; finds 5", "holds"),
    ]);
}
