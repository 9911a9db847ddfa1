//! The rules of retention as tables, and the folder on a real pool.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::pool::{Pressure, Usage};
use swarm_disk::Space;
use swarm_types::fault::CopyFault;
use swarm_types::history::SnapshotReason::{self, Periodic, Release, Removed, Replaced};
use swarm_types::history::{HistorySnapshot, StackRevision};
use swarm_types::object::space::HolderKind;
use swarm_types::object::volume::CopyMark;
use swarm_types::{CopyId, DeploymentId, IdSource, Timestamp, VolumeId};

use super::adding::{keep_copy, settings_of_copy};
use super::folder::{Folder, HISTORY};
use super::inventory::Family;
use super::retention::{ExpiryClock, MAX_PER_REASON, admit, expired, expired_while_active, wanted};
use super::shortfalls::shortfall;
use super::thinning::{Holding, Keep, Owner, Share, expendable, passes, to_cut};
use super::upkeep::victims;
use super::{HistorySettings, Shortfalls};
use crate::volumes::copies::write_mark;
use crate::volumes::{NewVolume, links, pooled, store};

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn minute(number: u32) -> Timestamp {
    Timestamp(0).after(MINUTE * number)
}

fn settings() -> HistorySettings {
    HistorySettings {
        volume: VolumeId::MIN,
        name: "pg".into(),
        stack: "shop".into(),
        generation: 2,
        period: DAY,
        labeled: VolumeId::MAX,
        shorter_from: None,
        revision: Some(StackRevision { deployment: DeploymentId::MIN, number: 7 }),
        group: VolumeId::MIN,
        max_pause: MINUTE,
        is_active: true,
    }
}

fn taken(reason: SnapshotReason, at: u32) -> HistorySnapshot {
    settings().describe(IdSource::system().draw(), reason, minute(at))
}

fn thin(all: &mut Vec<HistorySnapshot>, now: u32) {
    let gone = expired(all, DAY, minute(now));
    all.retain(|it| !gone.contains(&it.id));
}

#[test]
fn day_keeps_minutes_then_ten_minutes_then_hours_however_often_it_is_thinned() {
    let mut once = Vec::from_iter((0..=1800).map(|at| taken(Periodic, at)));
    let mut often = Vec::new();

    for (now, snapshot) in (0..).zip(&once) {
        often.push(snapshot.clone());
        thin(&mut often, now);
    }
    thin(&mut once, 1800);

    let expected = (360..1440).step_by(60).chain((1440..1740).step_by(10)).chain(1740..=1800);
    assert_eq!(
        Vec::from_iter(often.iter().map(|it| it.taken_at)),
        Vec::from_iter(expected.map(minute))
    );
    assert_eq!(once, often);
}

#[test]
fn state_that_a_restore_set_aside_stays_for_a_day_despite_a_shorter_period() {
    let all = [taken(Release, 1), taken(Replaced, 1), taken(Periodic, 2)];
    let stays = |period, now| !expired(&all, period, minute(now)).contains(&all[1].id);

    assert_eq!(expired(&all, MINUTE, minute(10)).len(), 2);
    assert!(stays(MINUTE, 1441) && !stays(MINUTE, 1442));
    assert!(stays(DAY * 2, 2881) && !stays(DAY * 2, 2882));
}

#[test]
fn restore_points_and_other_generations_are_not_thinned_but_expire() {
    let mut all = Vec::from([Release, Periodic, Release, Replaced, Removed].map(|it| taken(it, 1)));
    all.push(HistorySnapshot { generation: 3, ..taken(Periodic, 1) });

    assert_eq!(expired(&all, DAY, minute(0)).len(), 0, "the clock went back");
    assert_eq!(expired(&all, DAY, minute(1441)).len(), 0);
    assert_eq!(expired(&all, DAY, minute(1442)).len(), all.len());
}

#[test]
fn neither_a_flood_nor_a_reused_id_displaces_a_snapshot() {
    let flood = |reason| (0..MAX_PER_REASON).map(move |_| taken(reason, 1));
    let all = Vec::from_iter(flood(Release).chain(flood(Periodic)));
    for (new, refusal) in [
        (taken(Release, 2), "too_many_snapshots"),
        (taken(Replaced, 2), ""),
        (taken(Periodic, 2), ""),
        (HistorySnapshot { id: all[0].id, ..taken(Replaced, 2) }, "snapshot_exists"),
    ] {
        let code = admit(&all, &new).err().map(|it| it.to_fault().code);

        assert_eq!(code.unwrap_or_default(), refusal, "{new:?}");
    }
}

#[test]
fn shorter_label_applies_at_once_but_a_split_group_keeps_its_period_once_more() {
    let short = HistorySettings { period: MINUTE, labeled: VolumeId::MIN, ..settings() };
    let split =
        |old: &HistorySettings, at| short.clone().following(old, &[VolumeId::MIN], minute(at));

    let whole = short.clone().following(&settings(), &[VolumeId::MIN, VolumeId::MAX], minute(0));
    let waiting = split(&split(&settings(), 0), 1439);

    assert_eq!(whole, short);
    assert_eq!(waiting.period, DAY);
    assert_eq!(split(&waiting, 1440), short);
}

#[test]
fn receiver_wants_only_what_it_lacks_and_would_keep() {
    let own = vec![taken(Periodic, 1801), taken(Replaced, 1801)];
    for (offered, is_wanted) in [
        (taken(Periodic, 1999), true),
        (taken(Periodic, 1810), true),
        (taken(Release, 1805), true),
        (taken(Periodic, 1805), false),
        (taken(Periodic, 1800), false),
        (taken(Replaced, 1900), false),
        (HistorySnapshot { generation: 1, ..taken(Replaced, 1700) }, true),
        (taken(Release, 500), false),
        (taken(Release, 2100), false),
        (taken(Removed, 1999), false),
        (HistorySnapshot { id: own[0].id, ..taken(Periodic, 1999) }, false),
    ] {
        let ids = wanted(own.clone(), vec![offered.clone()], DAY, minute(2000));

        assert_eq!(ids.contains(&offered.id), is_wanted, "{offered:?}");
    }
    let flood = Vec::from_iter((0..MAX_PER_REASON).map(|_| taken(Release, 1801)));
    assert!(wanted(flood, vec![taken(Release, 1999)], DAY, minute(2000)).is_empty());
}

#[test]
fn shortage_cuts_the_oldest_snapshots_of_the_stack_that_holds_the_space() {
    let volumes = [("bank", "ledger", 0), ("shop", "db", 10), ("shop", "files", 10)];
    for (bytes, expected) in [
        ([90, 20, 20], "ledger@0 ledger@1"),
        ([90, 50, 50], "db@10 files@10 db@11 files@11"),
        ([90, 1, 200], "files@10 files@11"),
        ([9, 4, 4], ""),
    ] {
        let holdings = volumes.iter().zip(bytes).map(|(&(stack, name, first), bytes)| {
            let snapshot = |at| HistorySnapshot {
                stack: stack.into(),
                name: name.into(),
                ..taken(Periodic, at)
            };
            Holding { snapshots: (first..first + 8).map(snapshot).collect(), bytes }
        });

        let cut = to_cut(&Vec::from_iter(holdings), 10);

        let cut = cut.iter().map(|it| format!("{}@{}", it.name, it.taken_at.0 / minute(1).0));
        assert_eq!(Vec::from_iter(cut).join(" "), expected);
    }
}

/// A pool of 800 bytes on a disk of 1,000.
fn usage(pressure: Pressure) -> Usage {
    let disk = Space { free: 100, used: 900, inodes: None };
    Usage {
        size: 800,
        used: 700,
        room: 0,
        margin: 80,
        disk,
        is_file: true,
        is_full: false,
        is_tight: true,
        pressure,
    }
}

#[test]
fn growing_stack_gives_way_first_and_others_keep_their_hourly_snapshots() {
    use Pressure::{Host, LiveData, Spare};
    // Growth and history of each stack.
    for (pressure, bank, hog, expected) in [
        (Spare, [5, 300], [200, 20], "hog:Recent bank:Hourly"),
        (Host, [5, 300], [200, 20], "hog:Recent bank:Hourly hog:Nothing"),
        (LiveData, [5, 70], [6, 20], "hog:Recent bank:Hourly hog:Nothing"),
        (Host, [5, 300], [6, 20], "bank:Recent hog:Hourly bank:Nothing"),
        (Host, [5, 70], [6, 20], "bank:Hourly hog:Hourly"),
        (Pressure::None, [0, 400], [200, 101], "bank:Recent hog:Hourly bank:Nothing"),
        (Pressure::None, [0, 400], [200, 100], ""),
    ] {
        let share = |(stack, [growth, history]): (&str, [u64; 2])| {
            (Owner::Stack(stack.into()), Share { growth, history })
        };
        let shares = BTreeMap::from([("bank", bank), ("hog", hog)].map(share));

        let mut found = Vec::new();
        for pass in passes(&usage(pressure), &shares) {
            for Owner::Stack(name) | Owner::Volume(name) in &pass.owners {
                found.push(format!("{name}:{:?}", pass.keep));
            }
        }

        assert_eq!(found.join(" "), expected, "{pressure:?} {bank:?} {hog:?}");
    }
}

#[test]
fn each_pass_spares_its_snapshots_and_none_takes_a_state_that_was_set_aside() {
    let mut all = Vec::from_iter((0..=200).step_by(20).map(|at| taken(Periodic, at)));
    all.extend([taken(Release, 1), taken(Release, 2), taken(Replaced, 3), taken(Removed, 4)]);
    all.sort_by_key(|it| it.taken_at);
    for (keep, expected) in [
        (Keep::Hourly, &[0, 2, 3, 4, 60, 120, 180, 200][..]),
        (Keep::Recent, &[2, 3, 4, 120, 180, 200]),
        (Keep::Nothing, &[3, 4]),
    ] {
        let going = expendable(&all, keep);

        let kept = all.iter().filter(|it| !going.contains(&it.id)).map(|it| it.taken_at);
        assert_eq!(Vec::from_iter(kept), Vec::from_iter(expected.iter().map(|it| minute(*it))));
    }
}

#[test]
fn time_without_periodic_snapshots_is_not_age_unless_the_volume_is_removed() {
    let hourly = |from, to| (from..=to).step_by(60).map(|at| taken(Periodic, at));
    let before = Vec::from_iter(hourly(0, 1380));
    for (later, now, oldest) in [
        (vec![], 9000, Some(0)),
        (vec![taken(Release, 8000)], 9000, Some(0)),
        (vec![taken(Removed, 1400)], 9000, None),
        (Vec::from_iter(hourly(9000, 9000)), 9000, Some(0)),
        (Vec::from_iter(hourly(9000, 9600)), 9600, Some(540)),
        (Vec::from_iter(hourly(9000, 10_500)), 10_500, Some(9060)),
    ] {
        let all = [before.clone(), later].concat();

        let gone = expired_while_active(&all, DAY, MINUTE, None, minute(now));

        let kept = all.iter().find(|it| !gone.contains(&it.id));
        assert_eq!(kept.map(|it| it.taken_at), oldest.map(minute), "at {now}");
    }
}

#[test]
fn gaps_that_thinning_for_space_has_left_count_as_age() {
    let all = [0, 300, 360, 420, 480].map(|at| taken(Periodic, at));
    for (cut_at, period, oldest) in [(None, 120, 0), (Some(479), 120, 360), (Some(479), 200, 0)] {
        let cut_at = cut_at.map(minute);

        let gone = expired_while_active(&all, MINUTE * period, MINUTE, cut_at, minute(480));

        let kept = all.iter().find(|it| !gone.contains(&it.id));
        assert_eq!(kept.map(|it| it.taken_at), Some(minute(oldest)), "{cut_at:?}, {period}");
    }
}

#[test]
fn restore_point_of_a_fresh_release_is_cut_last() {
    for (snapshots, first_to_go) in [
        (vec![taken(Release, 0), taken(Periodic, 5)], Periodic),
        (vec![taken(Release, 0), taken(Periodic, 61)], Release),
        (vec![taken(Release, 0)], Release),
    ] {
        let cut = to_cut(&[Holding { snapshots, bytes: 10 }], 10);

        assert_eq!(Vec::from_iter(cut.iter().map(|it| it.reason)), [first_to_go]);
    }
}

#[test]
fn expiry_believes_a_jump_of_the_clock_only_after_an_hour() {
    let mut clock = ExpiryClock::new(minute(0));
    for (elapsed, wall, expected) in
        [(1, 5, 5), (1, 9000, 6), (50, 56, 56), (30, 9000, 86), (31, 9031, 9031), (1, 7, 7)]
    {
        assert_eq!(clock.advance(MINUTE * elapsed, minute(wall)), minute(expected));
    }
}

#[test]
fn reported_fault_changes_only_with_its_kind_and_ends_with_the_history() {
    let shortfalls = Shortfalls::default();
    let full = |free| Some(CopyFault::PoolFull { needed: 9, free }.into());

    shortfalls.set_fault(&settings(), None);
    assert!(shortfalls.list().is_empty());
    shortfalls.set_fault(&settings(), full(1));
    shortfalls.set_fault(&settings(), full(2));
    assert_eq!(shortfalls.list()[0].fault, full(1));
    shortfalls.set_fault(&HistorySettings { is_active: false, ..settings() }, None);
    assert!(shortfalls.list().is_empty());
}

/// A small pool with the volume `pg`, which has history.
struct Rig {
    pool: crate::pool::Pool,
    folder: Folder,
    files: PathBuf,
    disk: tempfile::TempDir,
}

fn sh(dir: &Path, script: &str) {
    let status = std::process::Command::new("sh").args(["-ec", script]).current_dir(dir).status();
    assert!(status.unwrap().success(), "{script}");
}

impl Rig {
    fn new() -> Self {
        let disk = tempfile::tempdir().unwrap();
        sh(
            disk.path(),
            "truncate -s 320M img; mkfs.ext4 -q -b 4096 -N 1000 img; mkdir v; mount -o loop img v",
        );
        let dir = &disk.path().join("v");
        let pool = crate::pool::Pool::new(dir, None, 0);
        pool.create().unwrap();
        store::create(dir, &NewVolume { name: "pg".into(), ..NewVolume::default() }).unwrap();
        pooled::replace_empty(dir, &dir.join("pg"), None).unwrap();
        let mark = CopyMark { volume: VolumeId::MIN, generation: 2, id: CopyId::MIN, revision: 0 };
        write_mark(dir, "pg", mark).unwrap();
        let folder = Folder::of(dir, VolumeId::MIN);
        folder.save_settings(&settings()).unwrap();
        Self { pool, folder, files: links::files(dir, &dir.join("pg")), disk }
    }

    /// Runs a script in the volume, and takes a snapshot.
    fn save(&self, script: &str, reason: SnapshotReason, at: u32) -> HistorySnapshot {
        sh(&self.files, script);
        let about = taken(reason, at);
        keep_copy(&self.folder.dir, "pg", about.clone()).unwrap();
        about
    }

    fn subvolumes(&self) -> usize {
        fs::read_dir(self.pool.root()).unwrap().count()
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        sh(self.disk.path(), "umount -l v/.pool || true; umount -l v");
    }
}

#[test]
#[ignore = "needs root"]
fn history_outlives_its_volume_and_an_absent_pool_and_expires_without_a_trace() {
    let rig = Rig::new();
    let folder = &rig.folder;
    let saved = [rig.save("echo a >row", Periodic, 1), rig.save("echo b >row", Removed, 2)];

    store::remove(&folder.dir, "pg").unwrap();
    folder.save_settings(&HistorySettings { is_active: false, ..settings() }).unwrap();
    rig.pool.close().unwrap();
    folder.thin(minute(3)).unwrap();
    assert!(folder.list().unwrap().is_empty());
    rig.pool.open().unwrap();

    assert_eq!(folder.list().unwrap(), saved);
    let rows = folder
        .usable()
        .unwrap()
        .into_iter()
        .map(|it| fs::read_to_string(it.path.join("row")).unwrap());
    assert_eq!(rows.collect::<String>(), "a\nb\n");
    folder.thin(minute(1442)).unwrap();
    assert_eq!(folder.list().unwrap(), saved[1..]);
    folder.thin(minute(1443)).unwrap();
    assert_eq!(rig.subvolumes(), 0);
    assert!(Folder::all(&folder.dir).unwrap().is_empty());
}

#[test]
#[ignore = "needs root"]
fn purge_works_on_a_full_pool_and_disk_and_takes_snapshots_with_damaged_records() {
    let rig = Rig::new();
    let folder = &rig.folder;
    let saved = [1, 2, 3].map(|at| rig.save("head -c 9M /dev/urandom >table", Periodic, at));
    let record = format!("{HISTORY}/{}/{}.json", folder.volume, saved[2].id);
    fs::write(folder.dir.join(record), "{").unwrap();
    for full in [&rig.files, &folder.dir] {
        sh(full, "! cat /dev/zero >filler 2>/dev/null; sync -f .");
    }

    assert_eq!(folder.purge("other", None).unwrap(), 0);
    assert_eq!(folder.purge("pg", Some(saved[0].id)).unwrap(), 1);
    assert_eq!(folder.list().unwrap(), saved[1..2]);
    assert_eq!(folder.purge("pg", None).unwrap(), 2);

    assert_eq!(rig.subvolumes(), 1);
    folder.thin(minute(5)).unwrap();
    let later = taken(Periodic, 4);
    let offered = Vec::from_iter(saved.into_iter().chain([later.clone()]));
    assert_eq!(folder.wanted(offered, minute(5)).unwrap(), BTreeSet::from([later.id]));
}

#[test]
#[ignore = "needs root"]
fn cut_spares_replaced_states_is_reported_for_the_period_and_is_not_sent_again() {
    let rig = Rig::new();
    let folder = &rig.folder;
    let rewrite = "head -c 8M /dev/urandom >table";
    rig.save(rewrite, Replaced, 1);
    let saved = [2, 3, 4].map(|at| rig.save(rewrite, Periodic, at));

    let held = Family::all(&folder.dir).unwrap()[0].holding(Keep::Nothing).unwrap();
    folder.cut(saved[0].id).unwrap();

    assert_eq!(held.snapshots, saved);
    assert!(held.bytes.abs_diff(16 << 20) < 3 << 20, "{}", held.bytes);
    let reported = shortfall(folder).unwrap().unwrap();
    assert!(reported.is_cut && reported.oldest == Some(minute(3)), "{reported:?}");
    assert!(folder.wanted(saved.to_vec(), minute(5)).unwrap().is_empty());
    folder.thin(minute(1443)).unwrap();
    assert!(!shortfall(folder).unwrap().unwrap().is_cut);
}

#[test]
#[ignore = "needs root"]
fn only_the_last_current_copy_is_kept_at_its_removal_and_a_failed_snapshot_leaves_nothing() {
    let rig = Rig::new();
    let dir = &rig.folder.dir;
    let is_kept = |settings: HistorySettings| {
        rig.folder.save_settings(&settings).unwrap();
        settings_of_copy(dir, "pg").unwrap().is_some()
    };
    let forgotten = HistorySettings { is_active: false, ..settings() };

    assert!(is_kept(settings()));
    assert!(is_kept(HistorySettings { generation: 1, ..settings() }));
    assert!(!is_kept(HistorySettings { generation: 3, ..settings() }));
    assert!(!is_kept(forgotten.clone()));
    rig.save("true", Periodic, 1);
    assert!(is_kept(forgotten));

    sh(&rig.files, "btrfs -q subvolume create nested");
    keep_copy(dir, "pg", taken(Removed, 2)).unwrap_err();
    assert_eq!(rig.folder.list().unwrap().len(), 1);
    assert_eq!(rig.subvolumes(), 2);
}

#[test]
#[ignore = "needs root"]
fn nothing_expires_while_snapshots_fail() {
    let rig = Rig::new();
    let saved = [1, 2].map(|at| rig.save("date >row", Periodic, at));

    rig.folder.thin(minute(9000)).unwrap();
    assert_eq!(rig.folder.list().unwrap(), saved);

    rig.folder.save_settings(&HistorySettings { is_active: false, ..settings() }).unwrap();
    rig.folder.thin(minute(9000)).unwrap();
    assert_eq!(rig.subvolumes(), 1);
}

#[test]
#[ignore = "needs root"]
fn copy_that_grows_without_history_costs_another_stack_only_its_minutes() {
    let rig = Rig::new();
    let dir = &rig.folder.dir;
    let rewrite = "head -c 8M /dev/urandom >table";
    let saved = [0, 20, 40, 60, 80].map(|at| rig.save(rewrite, Periodic, at));
    store::create(dir, &NewVolume { name: "hog".into(), ..NewVolume::default() }).unwrap();
    pooled::replace_empty(dir, &dir.join("hog"), None).unwrap();
    sh(dir, "fallocate -l 100M hog/_data/runaway; sync -f hog/_data/");
    let usage = Usage { pressure: Pressure::LiveData, ..rig.pool.maintain().unwrap() };

    while let Some(victim) = victims(dir, &usage).unwrap().pop() {
        rig.folder.cut(victim.id).unwrap();
    }

    assert_eq!(rig.folder.list().unwrap(), [0, 3, 4].map(|it| saved[it].clone()));
    assert_eq!(shortfall(&rig.folder).unwrap().unwrap().oldest, Some(minute(0)));
}

#[test]
#[ignore = "needs root"]
fn holders_tell_live_data_from_history_and_from_what_was_set_aside() {
    let rig = Rig::new();
    rig.save("head -c 10M /dev/urandom >table; head -c 5M /dev/urandom >log", Periodic, 1);
    let replaced = rig.save("rm log; head -c 40M /dev/urandom >runaway", Replaced, 2);
    sh(&rig.files, "rm runaway; sync -f .");

    let holders = Family::all(&rig.folder.dir).unwrap()[0].holders().unwrap();

    let mib = |bytes: u64| (bytes + (1 << 19)) >> 20;
    assert_eq!(
        Vec::from_iter(holders.iter().map(|it| (it.kind, it.snapshot, mib(it.bytes)))),
        [
            (HolderKind::Volume, None, 10),
            (HolderKind::SetAside, Some(replaced.id), 40),
            (HolderKind::History, None, 5)
        ]
    );
}

#[test]
#[ignore = "needs root"]
fn transfer_parent_holds_what_neither_the_volume_nor_its_history_has() {
    let rig = Rig::new();
    let dir = &rig.folder.dir;
    rig.save("head -c 5M /dev/urandom >log", Periodic, 1);
    sh(&rig.files, "head -c 10M /dev/urandom >table");
    let name = format!("snapshot.{}", CopyId::MIN);
    let parent = links::create_for_snapshot(dir, &dir.join("pg"), &name, "pg").unwrap();
    crate::pool::subvolume::snapshot(&rig.files, &parent).unwrap();
    sh(&rig.files, "rm log table; sync -f .");

    let bytes = Family::all(dir).unwrap()[0].parent_bytes(dir).unwrap();

    assert!(bytes.abs_diff(10 << 20) < 2 << 20, "{bytes}");
}
