use swarm_types::history::SnapshotReason::{self, Periodic, Release, Removed, Replaced};
use swarm_types::history::StackRevision;
use swarm_types::object::deployment::DeploymentState::{self, Completed, RolledBack};
use swarm_types::object::revision::RevisionKind;
use swarm_types::provenance::Provenance;
use swarm_types::timeline::{IdError, Position, Rewind, Stamp, VolumeSnapshot};
use swarm_types::{IdSource, VolumeId};

use super::*;

const HOME: NodeId = NodeId::MIN;
const STANDBY: NodeId = NodeId::MAX;
const SECOND: i64 = 1_000_000_000;

/// Its id is its time, in six digits.
fn backup(volume: &str, time: i64) -> SavedState {
    let saved = VolumeSnapshot {
        id: format!("{time:06}"),
        time: Timestamp(time),
        stack: "shop".to_owned(),
        ..VolumeSnapshot::default()
    };
    SavedState::of_backup(volume, saved)
}

/// It is complete one nanosecond after its time.
fn snapshot(volume: &str, time: i64, reason: SnapshotReason) -> SavedState {
    SavedState {
        kind: StateKind::History(reason),
        until: Timestamp(time + 1),
        node: Some(HOME),
        generation: Some((VolumeId::MIN, 1)),
        backup: None,
        ..backup(volume, time)
    }
}

fn periodic(volume: &str, time: i64) -> SavedState {
    snapshot(volume, time, Periodic)
}

fn on_standby(state: SavedState) -> SavedState {
    SavedState { node: Some(STANDBY), ..state }
}

fn plain() -> TimelineVolume {
    TimelineVolume {
        created_at: Some(Timestamp(0)),
        stack: "shop".to_owned(),
        node: Some(HOME),
        is_node_ready: true,
        ..TimelineVolume::default()
    }
}

fn shop(states: &[SavedState]) -> Timeline {
    let subject = Subject::Stack("shop".to_owned());
    let mut timeline = Timeline::new(subject);
    for state in states {
        let volume = timeline.volumes.entry(state.volume.clone()).or_insert_with(plain);
        volume.has_history |= state.kind.is_history();
        if state.kind == StateKind::Backup {
            volume.last_backup = Some(state.from);
        }
    }
    timeline.add(states.iter().cloned());
    timeline
}

fn volume<'t>(timeline: &'t mut Timeline, name: &str) -> &'t mut TimelineVolume {
    timeline.volumes.entry(name.to_owned()).or_insert_with(plain)
}

fn at(time: i64) -> Target {
    Target::At(Timestamp(time))
}

fn id(time: i64) -> Target {
    Target::Id(format!("{time:06}"))
}

/// Such as `db@10 cache:Unprotected`.
fn chosen(timeline: &Timeline, target: &Target) -> String {
    let choice = timeline.choose(target, None).unwrap();
    let states = choice.states.iter().map(|it| format!("{}@{}", it.volume, it.from.0));
    let unchanged = choice.unchanged.iter().map(|it| format!("{}:{:?}", it.volume, it.reason));
    Vec::from_iter(states.chain(unchanged)).join(" ")
}

#[test]
fn time_selects_the_newest_state_that_was_complete_by_then() {
    let timeline = shop(&[backup("db", 5), periodic("db", 10), periodic("db", 20)]);

    for (time, expected) in [(5, "db@5"), (10, "db@5"), (20, "db@10"), (21, "db@20")] {
        assert_eq!(chosen(&timeline, &at(time)), expected);
    }
    assert!(matches!(timeline.choose(&at(4), None), Err(ChoiceError::TooEarly { .. })));
    assert!(matches!(shop(&[]).choose(&at(4), None), Err(ChoiceError::NothingSaved(_))));
}

#[test]
fn stack_without_states_names_the_volumes_outside_it() {
    let mut timeline = shop(&[]);
    volume(&mut timeline, "shared").exclusion = Some(UnchangedReason::External);

    let error = timeline.choose(&at(4), None).unwrap_err().to_string();

    assert!(error.contains("don't belong to it: shared;"), "{error}");
}

#[test]
fn listed_time_selects_its_snapshot() {
    let from = 20 * SECOND + 7;
    let slow = SavedState { until: Timestamp(22 * SECOND), ..backup("db", from) };
    let old = SavedState { kind: StateKind::OldCopy, ..periodic("db", from) };
    let history = [Periodic, Release, Replaced, Removed].map(|it| snapshot("db", from, it));
    for state in history.into_iter().chain([slow, old]) {
        let timeline = shop(&[periodic("db", 10 * SECOND), state.clone()]);

        for time in [20 * SECOND, from] {
            let target = timeline.listed_target(&at(time)).unwrap();

            assert_eq!(chosen(&timeline, &target), format!("db@{from}"), "{state}");
        }
        for time in [19 * SECOND, from - 1, 21 * SECOND] {
            assert_eq!(timeline.listed_target(&at(time)), None, "{state}");
        }
    }
}

#[test]
fn listed_time_covers_all_groups_but_not_a_node_that_was_cut_off() {
    let from = 20 * SECOND;
    let groups = shop(&[periodic("db", from + 3), periodic("files", from + 9)]);
    let new = SavedState { generation: Some((VolumeId::MIN, 2)), ..periodic("db", 15) };
    let cut_off = shop(&[on_standby(new), periodic("db", from + 3)]);
    let choose = |it: &Timeline| chosen(it, &it.listed_target(&at(from)).unwrap());

    assert_eq!(choose(&groups), format!("db@{} files@{}", from + 3, from + 9));
    assert_eq!(choose(&cut_off), "db@15");
}

#[test]
fn listed_time_of_a_restore_point_also_restores_a_volume_with_only_backups() {
    let time = 20 * SECOND;
    let timeline = shop(&[snapshot("db", time + 7, Release), backup("files", 10)]);

    let target = timeline.listed_target(&at(time)).unwrap();

    assert_eq!(chosen(&timeline, &target), format!("db@{} files@10", time + 7));
}

#[test]
fn time_skips_dumps_old_copies_and_backups_of_another_stack() {
    let mut dump = backup("db", 6);
    dump.backup.as_mut().unwrap().path = "dumps".to_owned();
    let old = SavedState { kind: StateKind::OldCopy, ..periodic("db", 7) };
    let mut timeline = shop(&[backup("db", 5), dump, old]);
    timeline.states.push(SavedState { stack: "bank".to_owned(), ..backup("db", 8) });

    assert_eq!(chosen(&timeline, &at(9)), "db@5");
    assert_eq!(timeline.choose(&at(9), None).unwrap().warnings.len(), 1);
    assert_eq!(chosen(&timeline, &id(7)), "db@7");
}

#[test]
fn time_after_a_failover_ignores_the_node_that_was_cut_off() {
    let new = SavedState { generation: Some((VolumeId::MIN, 2)), ..periodic("db", 20) };
    let timeline = shop(&[periodic("db", 10), on_standby(new), periodic("db", 30)]);

    assert_eq!(chosen(&timeline, &at(15)), "db@10");
    assert_eq!(chosen(&timeline, &at(40)), "db@20");
    assert_eq!(chosen(&timeline, &id(30)), "db@30");
}

#[test]
fn replaced_state_is_restored_only_by_its_id_and_alone() {
    let timeline = shop(&[periodic("db", 10), snapshot("db", 20, Replaced), periodic("files", 15)]);

    assert!(matches!(timeline.choose(&at(25), None), Err(ChoiceError::ReplacedBefore { .. })));
    assert_eq!(chosen(&timeline, &id(20)), "db@20 files:NotReplaced");
}

#[test]
fn volumes_of_one_task_get_the_same_moment() {
    let mut timeline = shop(&[periodic("db", 10), periodic("wal", 10), periodic("db", 20)]);
    assert_eq!(chosen(&timeline, &id(20)), "db@20 wal@10");

    volume(&mut timeline, "db").mates = vec!["wal".to_owned()];
    volume(&mut timeline, "wal").mates = vec!["db".to_owned()];

    assert_eq!(chosen(&timeline, &at(30)), "db@10 wal@10");
    assert_eq!(chosen(&timeline, &id(20)), "db@20 wal:Missing");
}

#[test]
fn snapshots_over_five_seconds_apart_cause_a_warning() {
    for (seconds, expected) in [(5, 0), (6, 1)] {
        let timeline = shop(&[periodic("db", SECOND), periodic("files", (1 + seconds) * SECOND)]);

        let warnings = timeline.choose(&at(60 * SECOND), None).unwrap().warnings;

        assert_eq!(warnings.len(), expected, "{warnings:?}");
        assert!(warnings.iter().all(|it| it.contains("db goes back 6 seconds further")));
    }
}

#[test]
fn each_volume_without_a_state_is_named_with_its_reason() {
    let mut timeline =
        shop(&[snapshot("a", 10, Release), periodic("b", 20), backup("c", 5), periodic("d", 20)]);
    volume(&mut timeline, "d").created_at = Some(Timestamp(15));
    volume(&mut timeline, "e");

    assert_eq!(chosen(&timeline, &at(12)), "a@10 c@5 b:Missing d:Absent e:Unprotected");
    assert_eq!(chosen(&timeline, &id(10)), "a@10 b:Missing c:NoHistory d:Absent e:Unprotected");
}

#[test]
fn removed_volume_returns_unless_the_stack_ran_without_it() {
    let mut timeline = shop(&[periodic("db", 5), periodic("db", 20), snapshot("db", 30, Removed)]);
    timeline.add([periodic("old", 5), snapshot("old", 10, Removed)].into_iter());

    assert_eq!(chosen(&timeline, &at(8)), "db@5 old@5");
    assert_eq!(chosen(&timeline, &at(25)), "db@20 old:Absent");
    assert_eq!(chosen(&timeline, &at(40)), "db@30 old@10");
}

#[test]
fn standby_is_used_only_if_the_home_is_down_or_the_user_asks() {
    let node = |it: &Timeline, wanted| it.choose(&at(20), wanted).map(|it| it.states[0].node);
    let mut timeline = shop(&[periodic("db", 10), on_standby(periodic("db", 10))]);
    assert_eq!(node(&timeline, None).unwrap(), Some(HOME));

    timeline.states.remove(0);
    timeline.gaps.push(Gap::Node { id: HOME, host: "w1".to_owned(), why: "timeout".to_owned() });

    assert!(matches!(node(&timeline, None), Err(ChoiceError::HomeSilent(_))));
    assert_eq!(node(&timeline, Some(STANDBY)).unwrap(), Some(STANDBY));
    volume(&mut timeline, "db").is_node_ready = false;
    assert_eq!(node(&timeline, None).unwrap(), Some(STANDBY));
}

#[test]
fn repositories_are_read_only_where_history_does_not_reach() {
    let mut timeline = shop(&[snapshot("db", 10, Release)]);
    volume(&mut timeline, "db").last_backup = Some(Timestamp(8));
    volume(&mut timeline, "files").last_backup = Some(Timestamp(15));

    assert!(timeline.repositories_for(&id(10), None).is_empty());
    assert_eq!(timeline.repositories_for(&at(20), None), ["files"]);
    assert_eq!(timeline.repositories_for(&at(5), None), ["db", "files"]);
    assert_eq!(timeline.repositories_for(&id(5), None), ["db", "files"]);
    volume(&mut timeline, "recreated").created_at = Some(Timestamp(30));
    assert_eq!(timeline.repositories_for(&at(20), None), ["files", "recreated"]);
}

#[test]
fn backup_that_may_be_newer_than_thinned_history_is_read_and_chosen() {
    let mut timeline = shop(&[periodic("db", 10 * SECOND)]);

    for (last_backup, time, is_read) in
        [(5, 900, false), (20, 70, true), (90, 70, false), (600, 900, true), (990, 900, true)]
    {
        volume(&mut timeline, "db").last_backup = Some(Timestamp(last_backup * SECOND));

        let read = timeline.repositories_for(&at(time * SECOND), None);

        assert_eq!(read == ["db"], is_read, "backup at {last_backup} s, time {time} s");
    }
    timeline.add([backup("db", 600 * SECOND)].into_iter());
    assert_eq!(chosen(&timeline, &at(900 * SECOND)), format!("db@{}", 600 * SECOND));
}

#[test]
fn backup_after_the_last_snapshot_is_chosen_for_all_its_volumes() {
    let snapshot_time = 10 * SECOND;
    let backup_time = 46 * SECOND + 7;
    let mut timeline = shop(&[periodic("db", snapshot_time)]);
    for name in ["cache", "db"] {
        volume(&mut timeline, name).last_backup = Some(Timestamp(backup_time));
    }

    // The first time is the one that lists show for the backup.
    for time in [46 * SECOND, 55 * SECOND] {
        assert_eq!(timeline.repositories_for(&at(time), None), ["cache", "db"]);
    }
    assert_eq!(timeline.repositories_for(&id(snapshot_time), None), ["cache"]);
    assert!(timeline.repositories_for(&Target::BeforeRelease(None), None).is_empty());

    let target = at(55 * SECOND);
    let mut unreachable = timeline.clone();
    unreachable.gaps.push(Gap::Repository { volume: "db".to_owned(), why: "timeout".to_owned() });
    timeline.add([backup("cache", backup_time), backup("db", backup_time)].into_iter());

    assert_eq!(chosen(&timeline, &target), format!("cache@{backup_time} db@{backup_time}"));
    assert_eq!(chosen(&unreachable, &target), format!("db@{snapshot_time} cache:Missing"));
}

#[test]
fn short_or_ambiguous_id_selects_nothing() {
    let timeline = shop(&[periodic("db", 1_000_001), periodic("db", 1_000_002)]);

    assert!(matches!(timeline.find("100000"), Err(ChoiceError::Id(IdError::Ambiguous(_)))));
    assert!(matches!(timeline.find(""), Err(ChoiceError::Id(IdError::Unknown { .. }))));
}

/// Revision N has its restore point at 10 times N, except for the last. `None` is a rollback.
fn released(outcomes: &[Option<DeploymentState>]) -> Timeline {
    let mut timeline = shop(&[periodic("db", 1)]);
    for (number, outcome) in (1..).zip(outcomes) {
        let deployment = IdSource::seeded(number).draw();
        let time = i64::try_from(number).unwrap() * 10;
        timeline.deployments.push(DeploymentView {
            id: deployment,
            revision: number,
            is_rollback: outcome.is_none(),
            created_at: Timestamp(time - 11),
            state: outcome.unwrap_or(Completed),
            stack: "shop".to_owned(),
            caller: String::new(),
            provenance: Provenance::default(),
            fork_source: String::new(),
            build_commits: Vec::new(),
            is_first: false,
            target_revision: 0,
            undo_revision: None,
            data_undo_revision: None,
            index: 0,
            failures: Vec::new(),
            services: Vec::new(),
            offers_data_rollback: false,
            drifted_services: Vec::new(),
            stopped_services: Vec::new(),
            lost_images: Vec::new(),
        });
        let revision = Some(StackRevision { deployment, number });
        timeline.states.push(SavedState { revision, ..snapshot("db", time, Release) });
    }
    timeline.states.pop();
    timeline
}

#[test]
fn rollback_takes_the_point_before_the_last_release() {
    let good = Some(Completed);
    let bad = Some(RolledBack);
    for (outcomes, expected, warnings) in [
        ([good, good, good], "db@20", 0),
        ([good, good, bad], "db@20", 0),
        ([good, good, None], "db@10", 0),
        ([good, None, good], "db@20", 0),
    ] {
        let timeline = released(&outcomes);
        let last = Target::BeforeRelease(None);

        assert_eq!(chosen(&timeline, &last), expected, "{outcomes:?}");
        assert_eq!(timeline.choose(&last, None).unwrap().warnings.len(), warnings);
        assert_eq!(chosen(&timeline, &Target::BeforeRelease(Some(1))), "db@10");
    }
}

/// Each revision updates only a migration, with a change of that kind. A restart is such a `repeat`.
fn migrated(kinds: &[RevisionKind], repeat: Repeat) -> Timeline {
    let is_deploy = |kind: &RevisionKind| (*kind != RevisionKind::Rollback).then_some(Completed);
    let mut timeline = released(&Vec::from_iter(kinds.iter().map(is_deploy)));
    let restarts = (1..).zip(kinds).filter(|(_, kind)| **kind == RevisionKind::Restart);
    timeline.repeats = restarts.map(|(revision, _)| (revision, repeat)).collect();
    timeline
}

#[test]
fn rollback_skips_deploys_that_changed_nothing() {
    let new = RevisionKind::Release;
    let same = RevisionKind::Restart;
    let back = RevisionKind::Rollback;
    for (kinds, expected, advice) in [
        ([new, new, new, same], "db@20", Some("--revision 3")),
        ([new, new, same, same], "db@10", Some("--revision 3")),
        ([new, new, same, back], "db@10", Some("--revision 2")),
        ([new, new, same, new], "db@30", None),
        ([new, new, back, new], "db@30", None),
    ] {
        let timeline = migrated(&kinds, Repeat::Certain);
        let last = Target::BeforeRelease(None);

        let warnings = timeline.choose(&last, None).unwrap().warnings.concat();

        assert_eq!(chosen(&timeline, &last), expected, "{kinds:?}");
        assert!(advice.map_or(warnings.is_empty(), |it| warnings.ends_with(it)), "{warnings}");
        assert_eq!(chosen(&timeline, &Target::BeforeRelease(Some(3))), "db@30");
    }
}

#[test]
fn rollback_asks_for_a_revision_after_a_rerun_from_a_host_folder() {
    let kinds = [RevisionKind::Release, RevisionKind::Release, RevisionKind::Restart];

    let mut timeline = migrated(&kinds, Repeat::FromHostFolder);
    let last = Target::BeforeRelease(None);

    let refusal = timeline.choose(&last, None).unwrap_err().to_string();

    assert!(refusal.contains("add --revision 2;"), "{refusal}");
    assert_eq!(chosen(&timeline, &Target::BeforeRelease(Some(2))), "db@20");
    timeline.deployments[2].state = RolledBack;
    assert_eq!(chosen(&timeline, &last), "db@20");
}

#[test]
fn rollback_takes_the_point_of_the_last_release_although_an_earlier_node_had_a_fast_clock() {
    let mut timeline = released(&[Some(Completed); 3]);
    timeline.states[0].from = Timestamp(900);
    timeline.states[0].until = Timestamp(901);

    assert_eq!(chosen(&timeline, &Target::BeforeRelease(None)), "db@20");
}

#[test]
fn rollback_without_its_point_does_not_take_an_older_one() {
    let mut timeline = released(&[Some(Completed); 3]);
    timeline.states.pop();

    let refusal = timeline.choose(&Target::BeforeRelease(None), None);

    assert!(matches!(refusal, Err(ChoiceError::NoRestorePoint { .. })), "{refusal:?}");
}

#[test]
fn rollback_is_refused_after_a_failed_point_or_a_restore() {
    let last = Target::BeforeRelease(None);
    let mut failed = released(&[Some(Completed); 2]);
    let mut restored = failed.clone();
    volume(&mut failed, "db").lacks_last_point = true;
    restored.states.push(snapshot("db", 15, Replaced));

    assert!(matches!(failed.choose(&last, None), Err(ChoiceError::NoRestorePoint { .. })));
    assert!(matches!(restored.choose(&last, None), Err(ChoiceError::RestoredSince { .. })));
    assert_eq!(chosen(&restored, &Target::BeforeRelease(Some(1))), "db@10");
}

#[test]
fn printed_rollback_is_refused_when_it_is_run_again() {
    let mut timeline = released(&[Some(Completed), Some(Completed), None]);
    timeline.deployments[2].target_revision = 1;
    timeline.states.push(snapshot("db", 25, Replaced));

    let again = timeline.choose(&Target::BeforeRelease(Some(1)), None);

    assert!(matches!(again, Err(ChoiceError::RestoredSince { .. })), "{again:?}");
}

#[test]
fn rollback_finds_a_point_that_two_releases_share() {
    let mut timeline = released(&[Some(Completed); 3]);
    timeline.states.pop();
    assert!(timeline.choose(&Target::BeforeRelease(Some(2)), None).is_err());
    timeline.deployments[2].created_at = Timestamp(10);

    assert_eq!(chosen(&timeline, &Target::BeforeRelease(Some(2))), "db@10");
    assert_eq!(chosen(&timeline, &Target::BeforeRelease(None)), "db@10");
}

#[test]
fn rollback_names_the_point_of_an_earlier_service_update() {
    let timeline = shop(&[snapshot("db", 10, Release), snapshot("db", 20, Release)]);

    let warnings = timeline.choose(&Target::BeforeRelease(None), None).unwrap().warnings;

    assert!(warnings[0].ends_with("--snapshot 000010`"), "{warnings:?}");
}

#[test]
fn time_just_after_a_release_does_not_mix_its_two_sides() {
    let mut timeline = shop(&[snapshot("db", 10, Release), snapshot("files", 10, Release)]);
    timeline.add([periodic("files", 20), periodic("db", 30)].into_iter());

    assert_eq!(chosen(&timeline, &at(25)), "db@10 files@10");
    assert_eq!(chosen(&timeline, &at(35)), "db@30 files@20");
    assert_eq!(timeline.choose(&at(35), None).unwrap().taken_at(), Some(Timestamp(20)));
}

#[test]
fn rollback_leaves_a_volume_that_the_release_has_added() {
    let mut timeline = released(&[Some(Completed); 2]);
    *volume(&mut timeline, "new") =
        TimelineVolume { created_at: Some(Timestamp(9)), has_history: true, ..plain() };

    assert_eq!(chosen(&timeline, &Target::BeforeRelease(None)), "db@10 new:Absent");
}

#[test]
fn rollback_after_two_failures_goes_before_the_first_while_its_point_exists() {
    let mut timeline = released(&[Some(Completed), Some(RolledBack), Some(RolledBack)]);
    timeline.deployments[2].data_undo_revision = Some(1);
    let last = Target::BeforeRelease(None);
    let warnings = |it: &Timeline| it.choose(&last, None).unwrap().warnings.concat();

    assert_eq!(chosen(&timeline, &last), "db@10");
    assert!(warnings(&timeline).ends_with("use --revision 2"), "{}", warnings(&timeline));

    timeline.states.retain(|it| it.from != Timestamp(10));

    assert_eq!(chosen(&timeline, &last), "db@20");
    assert!(warnings(&timeline).contains("revision 2 did not complete"));
}

fn of_generation(generation: u64, state: SavedState) -> SavedState {
    SavedState { generation: Some((VolumeId::MIN, generation)), ..state }
}

/// Each pair ends a generation of `db` at its first time, and continues with the data of its second.
fn rewound(states: &[SavedState], rewinds: &[(i64, i64)]) -> Timeline {
    let mut timeline = shop(states);
    for (generation, &(at, to)) in (1..).zip(rewinds) {
        let rewind = Rewind {
            ended: (VolumeId::MIN, generation),
            at: Timestamp(at),
            parent: Stamp::at(Timestamp(to)),
        };
        volume(&mut timeline, "db").lineage.0.push(rewind);
    }
    timeline
}

#[test]
fn abandoned_state_is_chosen_only_for_its_own_time_or_by_its_id() {
    for abandoned in [periodic("db", 20), snapshot("db", 20, Release), backup("db", 20)] {
        let later = of_generation(2, periodic("db", 50));
        let states = [periodic("db", 10), abandoned, snapshot("db", 30, Replaced), later];
        let timeline = rewound(&states, &[(30, 10)]);

        for (target, expected) in
            [(at(25), "db@20"), (at(40), "db@10"), (at(60), "db@50"), (id(20), "db@20")]
        {
            assert_eq!(chosen(&timeline, &target), expected, "{target:?}");
        }
    }
}

#[test]
fn host_that_dies_just_after_a_restore_leaves_the_restored_state_on_the_standby() {
    let states = [on_standby(periodic("db", 10)), on_standby(periodic("db", 20))];
    let mut timeline = rewound(&states, &[(30, 10)]);
    volume(&mut timeline, "db").is_node_ready = false;

    for node in [None, Some(STANDBY)] {
        let choice = timeline.choose(&at(40), node).unwrap();

        assert_eq!(choice.states, states[..1]);
        assert!(choice.warnings.concat().contains("took volume db back"), "{choice:?}");
    }
    timeline.states.remove(0);
    assert!(matches!(timeline.choose(&at(40), None), Err(ChoiceError::TooEarly { .. })));
}

#[test]
fn lineage_follows_several_restores_and_their_undo() {
    let second = of_generation(2, periodic("db", 40));
    let states = [periodic("db", 10), periodic("db", 20), snapshot("db", 30, Replaced), second];

    for (to, expected) in [(10, "db@10"), (20, "db@20"), (30, "db@30"), (40, "db@40")] {
        let timeline = rewound(&states, &[(30, 10), (50, to)]);

        assert_eq!(chosen(&timeline, &at(60)), expected);
        assert_eq!(chosen(&timeline, &at(45)), "db@40");
    }
}

#[test]
fn failover_abandons_the_lost_writes_before_the_first_new_snapshot() {
    let states = [periodic("db", 10), periodic("db", 20), periodic("db", 35)];
    let timeline = rewound(&states, &[(30, 15)]);

    assert_eq!(chosen(&timeline, &at(25)), "db@20");
    assert_eq!(chosen(&timeline, &at(40)), "db@10");
    assert!(timeline.volumes["db"].lineage.has_abandoned(Stamp::at(Timestamp(20))));
    assert!(!timeline.volumes["db"].lineage.has_abandoned(Stamp::at(Timestamp(35))));
}

/// Each pair ends a generation of `db` at that time of the leader's clock, and continues from that state.
fn descended(states: &[SavedState], rewinds: &[(i64, &SavedState)]) -> Timeline {
    let mut timeline = shop(&[]);
    for (generation, &(at, parent)) in (1..).zip(rewinds) {
        let ended = (VolumeId::MIN, generation);
        let rewind = Rewind { ended, at: Timestamp(at), parent: parent.stamp() };
        volume(&mut timeline, "db").lineage.0.push(rewind);
    }
    timeline.add(states.iter().cloned());
    timeline
}

#[test]
fn wrong_clock_of_the_leader_brings_no_abandoned_state_back() {
    let [good, mistake] = [10, 20].map(|time| of_generation(1, backup("db", time)));
    let later = of_generation(2, backup("db", 40));

    for at_leader in [5, 15, 30] {
        let timeline = descended(&[good.clone(), mistake.clone()], &[(at_leader, &good)]);
        assert_eq!(chosen(&timeline, &at(35)), "db@10", "{at_leader}");
    }
    let mut ahead = descended(&[good.clone(), mistake.clone()], &[(1000, &good)]);
    ahead.now = Timestamp(1000);
    assert_eq!(chosen(&ahead, &Target::Newest), "db@10");
    for at_leader in [5, 30, 1000] {
        let states = [good.clone(), mistake.clone(), later.clone()];
        assert_eq!(chosen(&descended(&states, &[(at_leader, &good)]), &at(50)), "db@40");
    }
}

#[test]
fn later_generation_wins_although_its_node_has_a_slow_clock() {
    let old = periodic("db", 20);
    let new = of_generation(2, backup("db", 5));

    assert_eq!(chosen(&shop(&[old.clone(), new.clone()]), &at(50)), "db@5");
    assert_eq!(chosen(&descended(&[old.clone(), new], &[(30, &old)]), &at(50)), "db@5");
}

#[test]
fn undo_revives_all_states_of_a_copy_that_was_set_aside_under_a_slow_clock() {
    let [good, mistake] = [10, 20].map(|time| periodic("db", time));
    let replaced = snapshot("db", 5, Replaced);
    let between = of_generation(2, periodic("db", 40));
    let states = [good.clone(), mistake.clone(), replaced.clone(), between.clone()];

    let timeline = descended(&states, &[(5, &good), (50, &replaced)]);

    let lineage = &timeline.volumes["db"].lineage;
    assert!(!lineage.has_abandoned(mistake.stamp()) && lineage.has_abandoned(between.stamp()));
    assert_eq!(replaced.stamp().position, Some(Position::end_of(VolumeId::MIN, 1)));
    assert_eq!(chosen(&timeline, &at(60)), "db@5");
}

#[test]
fn parent_of_which_only_the_time_is_recorded_keeps_its_own_state() {
    let second = of_generation(2, backup("db", 40));

    // The leader's clock was ahead at both restores.
    let timeline = rewound(&[], &[(1000, 10), (1010, 40)]);

    assert!(!timeline.volumes["db"].lineage.has_abandoned(second.stamp()));
}

#[test]
fn endless_chain_of_restore_points_is_refused() {
    let point =
        |step: i64| snapshot(if step % 2 == 0 { "db" } else { "files" }, step * 10, Release);
    let timeline = shop(&Vec::from_iter((1..10_000).map(point)));

    let choice = timeline.choose(&at(100_000), None);

    assert!(matches!(choice, Err(ChoiceError::NoCommonRelease { .. })), "{choice:?}");
}
