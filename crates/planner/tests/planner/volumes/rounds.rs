//! When standby rounds start, and where they go.

use swarm_planner::JobReport;
use swarm_types::fault::{CopyFault, Output};
use swarm_types::object::pool::PoolReport;
use swarm_types::object::volume_operation::OperationKind::{Backup, Move, Standby};
use swarm_types::object::volume_operation::{OperationProgress, PhaseResult};

use super::agents::failed;
use super::operations::{HOUR, SECOND, assert_has};
use super::{Rig, constrain};

fn unreachable() -> JobReport {
    let fault = CopyFault::PeerUnreachable { address: "peer".into(), output: Output::default() };
    JobReport::Failed(fault.into())
}

#[test]
fn duration_of_a_round_does_not_delay_the_next() {
    let (mut rig, _) = Rig::with_standby();
    rig.next_round();
    rig.wait(3 * SECOND);
    rig.finish();

    for (seconds, expected) in [(6, None), (1, Some(Standby))] {
        rig.wait(seconds * SECOND);
        assert_eq!(rig.kind("pg"), expected);
    }
}

#[test]
fn idle_round_renews_only_a_copy_that_exists() {
    let (mut rig, _) = Rig::with_standby();
    let first = rig.standby();
    rig.wait(10 * SECOND);
    rig.finish();
    assert_eq!((&rig.standby().name, rig.standby().taken_at), (&first.name, rig.world.now));

    rig.wait(10 * SECOND);
    rig.edit_disk(rig.number(first.node), |disk| disk.clear());
    let round = rig.operation("pg");
    let idle = PhaseResult { snapshots: vec![first.snapshot], ..PhaseResult::of(round.phase) };
    rig.fail_and_retry(&JobReport::Done(idle), 5);

    assert_has(&rig.error("pg", Standby), "does not have the copy");
    rig.finish();
    assert_ne!(rig.standby().name, first.name);
}

#[test]
fn failed_rounds_back_off_until_a_success_and_keep_a_blameless_node() {
    let (mut rig, _) = Rig::with_standby();
    let node = rig.standby().node;
    for _ in 0..2 {
        rig.next_round();
        for seconds in [5, 10, 20, 30, 30] {
            rig.fail_and_retry(&failed("cannot read"), seconds);
            assert_eq!(rig.operation("pg").node, node);
        }
        rig.finish();
    }
}

#[test]
fn failing_full_copies_are_far_apart() {
    let (mut rig, _) = Rig::with_standby();
    rig.world.down(rig.standby().node);
    rig.next_round();

    for seconds in [30, 120, 480, 1920, 7200, 7200] {
        let progress = OperationProgress { bytes: 1 << 20, ..Default::default() };
        rig.send(rig.nodes[0], rig.operation("pg").id, &JobReport::Progress(progress));
        rig.fail_and_retry(&unreachable(), seconds);
    }
}

#[test]
fn returning_node_ends_the_delay() {
    let (mut rig, _) = Rig::with_standby();
    (1..3).for_each(|node| rig.world.down(rig.nodes[node]));
    (0..5).for_each(|_| rig.wait(HOUR));
    rig.wait(SECOND);
    assert_has(&rig.faults("pg"), "no other node");

    rig.up(1);
    rig.finish();

    assert_eq!(rig.faults("pg"), "");
}

#[test]
fn standby_leaves_a_failing_node_and_stays_until_the_new_one_is_complete() {
    let events: [fn(&mut Rig); 4] = [
        |rig| rig.world.down(rig.standby().node),
        |rig| rig.set_pool(rig.standby().node, PoolReport { is_full: true, ..Default::default() }),
        |rig| {
            let fault = Some(CopyFault::PoolUnsupported { output: Output::default() });
            rig.set_pool(rig.standby().node, PoolReport { fault, ..Default::default() });
        },
        |rig| {
            rig.next_round();
            rig.fail_and_retry(&unreachable(), 5);
            assert_eq!(rig.operation("pg").node, rig.standby().node);
            rig.fail_and_retry(&unreachable(), 10);
        },
    ];
    for event in events {
        let (mut rig, _) = Rig::with_standby();
        let old = rig.standby();

        event(&mut rig);
        rig.next_round();

        assert_ne!(rig.operation("pg").node, old.node);
        assert_eq!((&rig.standby(), rig.obsolete()), (&old, Vec::new()));
        rig.finish();
        rig.up(rig.number(old.node));
        rig.finish();
        assert!(rig.disks[&old.node].is_empty());
    }
}

#[test]
fn move_and_round_prefer_a_busy_node_that_needs_only_the_difference() {
    let (mut rig, db) = Rig::with_standby();
    let standby = rig.number(rig.standby().node);
    for node in [0, standby] {
        rig.service(&format!("load{node}"), 3, &[], |spec| constrain(spec, node));
    }
    rig.run();

    rig.begin(Move, "pg", None);
    rig.finish();

    assert_eq!((rig.nodes_of(db), rig.standby().node), (vec![standby], rig.nodes[0]));
}

#[test]
fn only_a_single_pooled_volume_is_copied_without_the_disruption_budget() {
    let mounts = ["pg{{.Task.Slot}}", "wal{{.Task.Slot}}"];
    for (count, plain, is_allowed) in [(1, &[][..], true), (1, &["pg1"], false), (2, &[], false)] {
        let mut rig = Rig::with_repository(3);
        rig.service("db", 3, &mounts[..count], |_| {});
        rig.finish();
        rig.wait(HOUR);
        rig.unpool(plain);

        rig.world.down(rig.status("pg3").node.expect("it has data"));

        for kind in [Backup, Standby] {
            assert_eq!(
                rig.start(kind, "pg1", None, |_| {}).is_ok(),
                is_allowed,
                "{count} {plain:?}"
            );
        }
    }
}
