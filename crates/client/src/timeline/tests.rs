use std::time::Duration;

use swarm_types::history::SnapshotReason::{Periodic, Removed};

use super::*;
use crate::{ClusterVolume, VolumeSnapshot, VolumeState};

fn snapshot(volume: &str, time: i64, reason: SnapshotReason) -> SavedState {
    let saved = VolumeSnapshot {
        id: format!("{time:06}"),
        time: Timestamp(time),
        stack: "shop".to_owned(),
        ..VolumeSnapshot::default()
    };
    SavedState {
        kind: StateKind::History(reason),
        backup: None,
        ..SavedState::of_backup(volume, saved)
    }
}

fn shop(states: &[SavedState]) -> Timeline {
    let mut timeline =
        Timeline::of_cluster(&Subject::Stack("shop".to_owned()), &[], &[], &BTreeSet::new());
    timeline.add(states.iter().cloned());
    timeline
}

#[test]
fn only_the_last_removal_of_each_volume_is_offered() {
    let last = snapshot("db", 30, Removed);
    let timeline =
        shop(&[last.clone(), snapshot("db", 10, Removed), snapshot("files", 40, Periodic)]);

    assert_eq!(timeline.last_removals(), [&last]);
}

#[test]
fn snapshot_on_two_nodes_is_one_moment() {
    let on = |node| SavedState { node: Some(node), ..snapshot("db", 10, Periodic) };

    let moments = shop(&[on(NodeId::MIN), on(NodeId::MAX)]).moments();

    assert_eq!(moments.len(), 1);
    assert_eq!(moments[0].volumes, ["db"]);
}

#[test]
fn plan_keeps_later_writes_for_at_least_a_day() {
    for (seconds, expected) in [
        (Some(60), "for 24 hours"),
        (Some(7 * 24 * 3600), "for 7 days"),
        (None, "until you remove the old copies"),
    ] {
        let text = set_aside_text(seconds.map(Duration::from_secs), &[]);

        assert!(text.ends_with(expected), "{text}");
    }
}

#[test]
fn plan_names_the_volumes_whose_later_writes_do_not_expire() {
    let cache = tracked("cache", "shop", "shop_redis");
    let empty = ClusterVolume { node: None, ..tracked("empty", "shop", "shop_web") };

    let lasting = leaving_old_copies(&[], &[&cache, &empty]);
    let mixed = set_aside_text(Some(Duration::from_secs(60)), &lasting);

    let expected = "for 24 hours, but those to volume cache until you remove the old copies";
    assert!(mixed.ends_with(expected), "{mixed}");
    assert_eq!(set_aside_text(None, &lasting), set_aside_text(None, &[]));
}

fn tracked(name: &str, stack: &str, service: &str) -> ClusterVolume {
    let mut volume = testkit::objects::volume(NodeId::MIN);
    volume.annotations.name = name.to_owned();
    volume.stack = stack.to_owned();
    ClusterVolume {
        history: None,
        history_fault: None,
        needs_conversion: false,
        log_awaits_stop: false,
        export_warnings: Vec::new(),
        volume,
        state: VolumeState::Ready,
        node: Some(NodeId::MIN),
        hostname: String::new(),
        problem: None,
        services: vec![service.to_owned()],
        copies: Vec::new(),
        faults: Vec::new(),
        standby_problem: None,
        failover_node: None,
        backup_schedule: None,
        restore_node: None,
    }
}

#[test]
fn stack_has_its_own_volumes_and_names_the_external_ones() {
    let volumes = [
        tracked("db", "shop", "shop_db"),
        tracked("shared", "bank", "shop_web"),
        tracked("ledger", "bank", "bank_db"),
    ];
    let services = ["shop_db", "shop_web"].map(str::to_owned).into();

    let found = Timeline::of_cluster(&shop(&[]).subject, &volumes, &[], &services);

    assert_eq!(Vec::from_iter(found.volumes.keys()), ["db"]);
    assert_eq!(Vec::from_iter(found.outside_volumes), ["shared"]);
}

#[test]
fn adopted_volume_brings_the_states_of_its_former_stack() {
    let mut db = tracked("db", "shop", "shop_db");
    db.volume.former_stacks = vec!["store".to_owned()];
    let mut timeline = Timeline::of_cluster(&shop(&[]).subject, &[db], &[], &BTreeSet::new());
    let of = |stack: &str, time| SavedState {
        stack: stack.to_owned(),
        ..snapshot("db", time, Periodic)
    };

    timeline.add([of("store", 10), of("bank", 20)].into_iter());

    assert_eq!(timeline.states, [of("shop", 10)]);
}
