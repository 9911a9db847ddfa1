//! Nodes remove the copies that the current copy has superseded, and no others.

use swarm_planner::{obsolete_copies, volume_jobs};
use swarm_types::object::spare_copy::{SpareCopy, SpareRole};
use swarm_types::object::volume_operation::OperationKind::{Backup, Failover, Move, Restore};
use swarm_types::problem::ProblemKind;
use swarm_types::{Change, Cluster};

use super::Rig;
use super::agents::failed;

impl Rig {
    /// The names of the copies that nodes must remove now.
    pub(super) fn obsolete(&self) -> Vec<String> {
        let all = self.nodes.iter().flat_map(|node| obsolete_copies(&self.world.view(), *node));
        all.map(|it| it.name).collect()
    }

    fn stale_count(&self) -> usize {
        self.world.problems().iter().filter(|it| it.kind == ProblemKind::StaleCopy).count()
    }

    /// Does one phase of the job of n0, while no node removes a copy.
    fn finish_phase(&mut self) {
        let job = volume_jobs(&self.world.view(), self.nodes[0]).remove(0);
        let report = self.perform(self.nodes[0], &job).expect("the phase ends");
        self.send(self.nodes[0], job.id, &report);
        self.run();
    }
}

#[test]
fn previous_standby_goes_after_the_next_is_recorded_and_is_never_stale() {
    let (mut rig, _) = Rig::with_standby();
    for _ in 0..5 {
        let previous = rig.standby();
        rig.next_round();
        assert!(rig.obsolete().is_empty());

        rig.finish_phase();

        assert_eq!((rig.obsolete(), rig.stale_count()), (vec![previous.name], 0));
        assert_eq!(rig.activity("pg").spare.len(), 1);
        rig.finish();
    }
}

#[test]
fn copy_of_an_unfinished_round_goes_even_if_it_is_reported_late() {
    let ends: [fn(&mut Rig); 3] = [
        |rig| rig.send(rig.nodes[0], rig.operation("pg").id, &failed("broken")),
        |rig| _ = rig.cancel("pg"),
        |rig| rig.begin(Move, "pg", None),
    ];
    for end in ends {
        let (mut rig, _) = Rig::with_standby();
        rig.next_round();
        let round = rig.operation("pg");
        end(&mut rig);
        for _ in 0..40 {
            rig.next_round();
            rig.finish();
        }

        rig.publish(round.node, &round.copy, rig.id("pg"), Vec::new());

        assert_eq!((rig.obsolete(), rig.stale_count()), (vec![round.copy], 0));
    }
}

#[test]
fn copy_stays_while_it_may_be_the_only_trace_of_data() {
    let events: [fn(&mut Rig); 6] = [
        |rig| rig.world.down(rig.nodes[0]),
        |rig| rig.edit_disk(0, |disk| disk.clear()),
        |rig| rig.begin(Restore, "pg", None),
        |rig| {
            let volume = rig.id("pg");
            rig.world.change(Change::AdoptVolume { volume, node: rig.nodes[0], name: "pg".into() });
        },
        |rig| {
            let db = rig.world.view().service_by_name("db").expect("it exists").id;
            rig.world.scale(db, 0);
            rig.run();
            rig.world.change(Change::ResetVolume(rig.id("pg")));
            rig.world.scale(db, 1);
        },
        |rig| {
            let cluster = Cluster::clone(rig.world.view().cluster().expect("it is founded"));
            rig.world.change(Change::SetCluster(Box::new(Cluster { epoch: 2, ..cluster })));
            (0..3).for_each(|node| rig.up(node));
        },
    ];
    for (number, event) in events.into_iter().enumerate() {
        let (mut rig, _) = Rig::with_standby();
        rig.begin(Backup, "pg", None);
        rig.finish();
        let previous = rig.standby();
        rig.next_round();
        rig.finish_phase();
        let last = rig.standby();

        event(&mut rig);
        rig.finish();

        let disk = &rig.disks[&last.node];
        assert!(disk.contains_key(&previous.name) && disk.contains_key(&last.name), "{number}");
    }
}

#[test]
fn standby_copy_at_the_target_of_a_move_waits_for_the_next_standby() {
    for keeps_label in [true, false] {
        let (mut rig, _) = Rig::with_standby();
        let former = rig.standby();
        rig.begin(Move, "pg", None);
        (0..2).for_each(|_| rig.finish_phase());
        assert_eq!((rig.obsolete().len(), rig.stale_count()), (0, 0));

        if !keeps_label {
            rig.cancel("pg").expect("a round runs");
            rig.remove_standby_label();
        }
        rig.finish();

        assert_eq!(rig.disks[&former.node].contains_key(&former.name), !keeps_label);
        assert_eq!(rig.stale_count(), usize::from(!keeps_label));
    }
}

#[test]
fn old_copy_of_a_failover_goes_after_the_next_round_unless_it_has_later_writes() {
    for has_writes in [false, true] {
        let (mut rig, db) = Rig::with_standby();
        rig.world.scale(db, 0);
        rig.run();
        // The task has written while it stopped.
        if !has_writes {
            rig.next_round();
            rig.finish();
        }
        let third = 3 - rig.number(rig.standby().node);
        [0, third].into_iter().for_each(|node| rig.world.down(rig.nodes[node]));
        rig.begin(Failover, "pg", None);
        rig.finish();
        rig.up(0);
        assert!(rig.obsolete().is_empty());

        rig.next_round();
        rig.finish();

        assert_eq!(rig.standby().node, rig.nodes[0]);
        assert_eq!(rig.disks[&rig.nodes[0]].contains_key("pg"), has_writes);
        assert_eq!(rig.stale_count(), usize::from(has_writes));

        let stale = rig.world.problems().into_iter().find(|it| it.kind == ProblemKind::StaleCopy);
        rig.world.down(rig.nodes[0]);
        let problems = rig.world.problems();
        assert!(stale.is_none_or(|stale| problems.iter().any(|it| it.hides(&stale.key))));
    }
}

#[test]
fn source_of_a_move_expires_after_a_failover_only_if_the_standby_was_newer() {
    for has_round in [false, true] {
        let (mut rig, db) = Rig::with_standby();
        let third = 3 - rig.number(rig.standby().node);
        rig.world.scale(db, 0);
        rig.wait(super::operations::SECOND);
        rig.begin(Move, "pg", Some(third));
        rig.finish();
        if has_round {
            rig.next_round();
            rig.finish();
        }

        rig.world.down(rig.nodes[third]);
        rig.begin(Failover, "pg", None);
        rig.finish();

        assert_eq!(rig.activity("pg").spare.moved().count(), usize::from(has_round));
    }
}

#[test]
fn expired_source_stays_after_a_failover_to_an_older_standby_copy() {
    let (mut rig, db) = Rig::with_standby();
    let third = 3 - rig.number(rig.standby().node);
    rig.world.scale(db, 0);
    rig.wait(super::operations::SECOND);
    rig.begin(Move, "pg", Some(third));
    rig.finish();
    let mut activity = rig.activity("pg");
    activity.spare = [SpareCopy::new(rig.nodes[0], SpareRole::Expired(1))].into_iter().collect();
    rig.world.change(Change::SetVolumeActivity(rig.id("pg"), Box::new(activity)));
    assert_eq!(rig.obsolete().len(), 1);

    rig.world.down(rig.nodes[third]);
    rig.begin(Failover, "pg", None);
    rig.finish();

    assert!(rig.activity("pg").spare.iter().all(|it| it.node != rig.nodes[0]));
    assert!(!rig.disks[&rig.nodes[0]].is_empty());
}
