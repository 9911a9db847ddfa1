//! What the managers record of the state that each new copy began from.

use swarm_types::object::volume_operation::OperationKind::{Backup, Failover, Move, Restore};
use swarm_types::timeline::{Lineage, Position, Stamp};
use swarm_types::{Change, Timestamp};

use super::Rig;
use super::operations::HOUR;

fn back_up(rig: &mut Rig) -> Stamp {
    rig.write();
    rig.wait(HOUR);
    rig.begin(Backup, "pg", None);
    rig.finish();
    rig.activity("pg").last_backup.expect("it was saved").stamp()
}

fn restore(rig: &mut Rig) {
    rig.begin(Restore, "pg", None);
    rig.finish();
}

/// Also if the state's time by any other clock is far in the past, or in the future.
#[track_caller]
fn is_abandoned(rig: &Rig, position: Option<Position>) -> bool {
    let lineage = Lineage::of(&rig.status("pg").volume);
    let [early, late] = [0, i64::MAX - 1]
        .map(|time| lineage.has_abandoned(Stamp { time: Timestamp(time), position }));
    assert_eq!(early, late, "{position:?} {lineage:?}");
    early
}

/// The position just after that state.
fn after(state: Stamp) -> Option<Position> {
    state.position.map(|it| Position { time: Timestamp(it.time.0 + 1), ..it })
}

#[test]
fn restore_stays_known_after_many_changes_whose_copies_are_gone() {
    let (mut rig, _) = Rig::with_database(&["pg"]);
    let good = back_up(&mut rig);
    restore(&mut rig);

    for number in 0..12 {
        rig.begin(Move, "pg", Some(1 - number % 2));
        rig.finish();
        rig.edit_disk(number % 2, |disk| disk.clear());
    }

    assert_eq!(rig.activity("pg").old_copies.len(), 9);
    assert!(!is_abandoned(&rig, good.position) && is_abandoned(&rig, after(good)));
}

#[test]
fn failover_abandons_what_followed_the_standby_copy() {
    let (mut rig, _) = Rig::with_standby();
    let standby = rig.standby().stamp();
    rig.write();
    rig.world.down(rig.nodes[0]);

    rig.start(Failover, "pg", None, |it| it.force = true).expect("it is accepted");
    rig.finish();

    assert!(!is_abandoned(&rig, standby.position) && is_abandoned(&rig, after(standby)));
}

#[test]
fn adoption_of_the_replaced_copy_undoes_a_restore() {
    let (mut rig, db) = Rig::with_database(&["pg"]);
    let good = back_up(&mut rig);
    let replaced = rig.status("pg").volume.generation;
    restore(&mut rig);
    let later = back_up(&mut rig);
    rig.world.scale(db, 0);
    rig.run();
    let node = rig.nodes[0];
    let mut copies = rig.disks[&node].values();
    let old = copies.find(|it| it.mark.is_some_and(|mark| mark.generation == replaced));
    let name = old.expect("it is kept").name.clone();

    rig.world.change(Change::AdoptVolume { volume: rig.id("pg"), node, name });

    assert!(!is_abandoned(&rig, after(good)) && is_abandoned(&rig, later.position));
}
