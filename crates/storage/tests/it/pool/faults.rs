//! Interrupted steps, power cuts and damage.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::thread;

use rustix::fs::OFlags;
use swarm_storage::pool::{Error, subvolume};
use testkit::Wait;

use crate::pool::rig::{Block, MIB, Rig, sh};

#[test]
#[ignore = "needs root"]
fn creation_continues_after_each_step() {
    let steps = [
        "fallocate -l 256M .pool.new-x",
        "mkfs.btrfs -q -K -m single .pool.new-x",
        "mv .pool.new-x .pool.img",
        "mkdir .pool",
        "chattr +i .pool",
    ];
    for done in 1..=steps.len() {
        let rig = Rig::ext4(320);
        sh(&rig.disk, &steps[..done].join(";"));

        rig.volume();

        assert_eq!(sh(&rig.disk, "echo .pool*"), ".pool .pool.img");
    }
}

#[test]
#[ignore = "needs root"]
fn growth_continues_after_each_step() {
    let rig = Rig::ext4(600);
    rig.volume();

    sh(&rig.disk, "fallocate -l 300M .pool.img");
    assert_eq!(rig.pool.maintain().unwrap().size, 300 * MIB);

    sh(&rig.disk, &format!("fallocate -l 400M .pool.img; losetup -c {}", rig.devices("NAME")));
    assert_eq!(rig.pool.maintain().unwrap().size, 400 * MIB);

    sh(&rig.disk, "fallocate -l 520M .pool.img");
    rig.pool.reserve(420 * MIB).unwrap();
}

#[test]
#[ignore = "needs root"]
fn power_cut_loses_no_acknowledged_write() {
    const SLOTS: u64 = 32;
    let rig = Rig::ext4(1000);
    let volume = rig.volume();
    // The first writes of a round append. Later ones overwrite, before and after a snapshot.
    for round in 0..6 {
        let path = volume.join(format!("log-{round}"));
        let flags = if round % 2 == 0 { 0 } else { OFlags::DIRECT.bits().cast_signed() };
        let log =
            File::options().create_new(true).write(true).custom_flags(flags).open(&path).unwrap();
        let acknowledged = Arc::new(AtomicU64::new(0));
        let counter = acknowledged.clone();
        let writer = thread::spawn(move || {
            for number in 1..1_000_000_u64 {
                let mut block = Block([0; 4096]);
                block.0[..8].copy_from_slice(&number.to_le_bytes());
                log.write_all_at(&block.0, number % SLOTS * 4096)?;
                log.sync_data()?;
                counter.store(number, SeqCst);
            }
            std::io::Result::Ok(())
        });
        let await_writes = |count| {
            let wanted = acknowledged.load(SeqCst) + count;
            Wait::DEFAULT.until("writes are acknowledged", || acknowledged.load(SeqCst) >= wanted);
        };
        await_writes(SLOTS);
        rig.pool.reserve((250 + round * 50) * MIB).unwrap();
        subvolume::snapshot(&volume, &rig.path(&round.to_string())).unwrap();
        await_writes(3 + round * 10);

        let last = acknowledged.load(SeqCst);
        rig.cut_power();
        writer.join().unwrap().unwrap_err();
        rig.reboot();

        rig.assert_row(&round.to_string());
        assert!(!subvolume::is_unchanged(&volume, &rig.path(&round.to_string())).unwrap());
        // A later snapshot must not hide the writes that the log has restored.
        subvolume::snapshot(&volume, &rig.path(&format!("after {round}"))).unwrap();
        assert!(!subvolume::is_unchanged(&volume, &rig.path(&round.to_string())).unwrap());
        let log = File::open(path).unwrap();
        for number in last + 1 - SLOTS..=last {
            let mut found = [0; 8];
            log.read_exact_at(&mut found, number % SLOTS * 4096).unwrap();
            assert!(u64::from_le_bytes(found) >= number, "round {round} lost write {number}");
        }
    }
    rig.unmount_pool();
    sh(&rig.disk, "btrfs check .pool.img");
}

#[test]
#[ignore = "needs root"]
fn failed_disk_is_reported_and_only_synced_work_survives() {
    let rig = Rig::ext4(320);
    let volume = rig.volume();
    subvolume::create(&rig.path("new")).unwrap();
    fs::write(volume.join("unsynced"), "lost").unwrap();

    rig.cut_power();

    subvolume::snapshot(&volume, &rig.path("snapshot")).unwrap_err();
    assert!(matches!(rig.pool.maintain(), Err(Error::Damaged { .. })));
    rig.reboot();
    assert!(rig.path("new").exists() && !volume.join("unsynced").exists());
}

#[test]
#[ignore = "needs root"]
fn damaged_file_is_left_as_it_is() {
    let rig = Rig::ext4(320);
    rig.volume();
    rig.unmount_pool();

    for damage in ["truncate -s 40M", "fallocate -z -l 1M", "truncate -s 0"] {
        let before = sh(&rig.disk, &format!("{damage} .pool.img; cksum .pool.img"));

        let result = rig.pool.create();

        assert!(matches!(result, Err(Error::Damaged { .. })), "{damage}: {result:?}");
        assert_eq!(sh(&rig.disk, "cksum .pool.img"), before);
        Wait::DEFAULT.until("the device is detached", || rig.devices("NAME").is_empty());
    }
}

#[test]
#[ignore = "needs root"]
fn file_that_is_deleted_or_replaced_while_mounted_is_missing() {
    let rig = Rig::ext4(320);
    rig.volume();

    for change in ["rm .pool.img", "truncate -s 1G .pool.img"] {
        sh(&rig.disk, change);

        rig.pool.create().unwrap();
        assert!(matches!(rig.pool.maintain(), Err(Error::Missing { path }) if path == rig.file()));
        rig.assert_row("volume");
    }
}
