//! The warning that standby rounds take most of a node's time.

use swarm_types::problem::{Problem, Severity};
use swarm_types::volume_policy::STANDBY_LABEL;

use super::Rig;
use super::operations::{SECOND, assert_has};

/// Runs rounds of that many seconds, one every 10 s, and returns the warning.
fn warning_after(rig: &mut Rig, rounds: &[u32]) -> Option<Problem> {
    rig.next_round();
    for &seconds in rounds {
        rig.wait(seconds * SECOND);
        rig.work();
        rig.write();
        rig.wait(10_u32.saturating_sub(seconds) * SECOND);
    }
    rig.world.problems().into_iter().find(|it| it.key.ends_with("/busy_rounds"))
}

#[test]
fn only_rounds_that_usually_take_most_of_their_interval_are_reported() {
    for (rounds, is_reported) in [
        (&[8, 8, 8, 8, 8][..], true),
        (&[30, 30, 30, 30, 30], true),
        (&[20_000; 5], true),
        (&[8, 8, 8, 8], false),
        (&[4, 4, 4, 4, 4], false),
        (&[1, 1, 1, 600, 600], false),
        (&[8, 8, 8, 8, 8, 1, 1, 1], false),
    ] {
        let (mut rig, _) = Rig::with_standby();

        assert_eq!(warning_after(&mut rig, rounds).is_some(), is_reported, "{rounds:?}");
    }
}

#[test]
fn suggested_interval_ends_the_warning() {
    let (mut rig, _) = Rig::with_standby();

    let warning = warning_after(&mut rig, &[8; 5]).expect("the node is busy");

    assert_eq!(warning.severity, Severity::Warning);
    assert_has(&warning.text, "keep n0 busy for 80% of the time");
    assert_has(&warning.advice, "`swarm volume update --label-add swarm.volume.standby=1m pg`");
    rig.label("pg", STANDBY_LABEL, "1m").expect("it is valid");
    assert_eq!(warning_after(&mut rig, &[]), None);
}
