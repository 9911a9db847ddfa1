//! The effects of a command are problems only if it fails or takes too long.

use swarm_types::object::volume_operation::OperationKind::{Move, Restore};
use swarm_types::problem::ProblemKind::{self, Standby, Unhealthy};
use swarm_types::{ServiceId, TaskState};

use super::causes::depend;
use super::operations::SECOND;
use super::restores::{replace, saved};
use super::{Rig, constrain};

fn has(rig: &Rig, kind: ProblemKind) -> bool {
    rig.world.problems().iter().any(|problem| problem.kind == kind)
}

fn fail_check(rig: &mut Rig, service: ServiceId) {
    rig.world.report_health(rig.world.wanted_in(service, 1).id, TaskState::Running, true);
}

#[test]
fn only_a_dependent_that_fails_with_a_restore_gets_time_to_recover() {
    for (case, is_expected) in
        [("dependent", true), ("unrelated", false), ("older", false), ("db", false)]
    {
        let (mut rig, db, _) = saved(0);
        let web = rig.service("web", 1, &[], |spec| {
            constrain(spec, 1);
            if case != "unrelated" {
                depend(spec, "db");
            }
        });
        rig.finish();
        if case == "older" {
            fail_check(&mut rig, web);
        }
        rig.wait(10 * SECOND);

        replace(&mut rig, Restore, false).expect("it has a backup");
        rig.finish();
        rig.wait(SECOND);
        if case != "older" {
            fail_check(&mut rig, if case == "db" { db } else { web });
        }

        assert_eq!(has(&rig, Unhealthy), !is_expected, "{case}");
        rig.wait(60 * SECOND);
        assert!(has(&rig, Unhealthy), "{case}");
    }
}

#[test]
fn standby_copy_is_overdue_during_a_move_only_if_that_is_stuck() {
    for (seconds, is_listed) in [(120, false), (610, true)] {
        let (mut rig, _) = Rig::with_standby();
        rig.begin(Move, "pg", Some(2));

        rig.wait(seconds * SECOND);

        assert_eq!(has(&rig, Standby), is_listed, "{seconds}");
    }
}
