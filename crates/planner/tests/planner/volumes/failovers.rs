//! A failover gives up writes only if the current copy cannot be read.

use swarm_types::object::volume_operation::OperationKind::{Failover, Move};

use super::Rig;
use super::operations::assert_has;
use super::restores::{replace, saved};

/// Lets the nodes and the leader take turns. Each turn ends at most one phase.
fn take_turns(rig: &mut Rig, turns: usize) {
    for turn in 0..turns {
        match turn % 2 {
            0 => _ = rig.work(),
            _ => rig.run(),
        }
    }
}

#[test]
fn failover_with_a_healthy_source_keeps_all_writes() {
    for force in [false, true] {
        let (mut rig, db, _) = saved(0);
        let writes = rig.writes(rig.nodes[0], "pg");

        let notes = replace(&mut rig, Failover, force).expect("it is accepted");
        rig.finish();

        assert_has(&notes.concat(), "with all its writes");
        assert_eq!((rig.nodes_of(db), rig.error("pg", Failover)), (vec![1], String::new()));
        assert!(rig.writes(rig.nodes[1], "pg").starts_with(&writes));
    }
}

#[test]
fn failover_whose_source_returns_keeps_all_writes() {
    for turns in 0..3 {
        let (mut rig, _, _) = saved(1800);
        let writes = rig.writes(rig.nodes[0], "pg");
        rig.world.down(rig.nodes[0]);
        replace(&mut rig, Failover, false).expect("the task has a lease");
        take_turns(&mut rig, turns);

        rig.up(0);
        rig.run();
        assert_eq!(rig.kind("pg"), Some(Move), "{turns}");
        rig.finish();

        assert!(rig.writes(rig.nodes[1], "pg").starts_with(&writes), "{turns}");
    }
}

#[test]
fn failover_whose_source_fails_uses_the_standby_copy_only_with_force() {
    for (force, turns) in (0..3).flat_map(|turns| [(false, turns), (true, turns)]) {
        let (mut rig, _, _) = saved(0);
        replace(&mut rig, Failover, force).expect("it is accepted");
        take_turns(&mut rig, turns);

        rig.world.down(rig.nodes[0]);
        rig.finish();

        let outcome = rig.activity("pg").outcome(Failover).cloned().expect("it has ended");
        if force {
            assert_has(&outcome.warnings[0].to_string(), "later writes are only in the old copy")
        } else {
            assert_has(&rig.error("pg", Failover), "`swarm volume failover --force pg`")
        }
        assert_eq!(rig.status("pg").node, Some(rig.nodes[usize::from(force)]), "{turns}");
    }
}
