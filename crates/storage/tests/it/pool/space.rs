//! Growth, a full pool and a full disk.

use std::fs;

use swarm_disk::Space;
use swarm_storage::pool::{Error, Pool, subvolume};
use testkit::Wait;

use crate::pool::rig::{MIB, RESERVE, Rig, fill, sh};

#[test]
#[ignore = "needs root"]
fn tiny_disk_gets_no_pool() {
    let rig = Rig::ext4(280);

    assert!(matches!(rig.pool.create(), Err(Error::Full { .. })));
    assert_eq!(sh(&rig.disk, "ls -A"), "lost+found");
}

#[test]
#[ignore = "needs root"]
fn programs_see_six_gibibytes_on_a_large_disk_or_what_the_node_sets() {
    for (setting, expected) in [(None, 6..8), (Some(20_480 * MIB), 20..24), (Some(0), 2..4)] {
        let mut rig = Rig::ext4(70_000);
        rig.pool = Pool::new(&rig.disk, None, RESERVE).with_free_space(setting);
        let volume = rig.volume();

        for file in ["a", "b", "c"] {
            rig.pool.maintain().unwrap();

            let free = Space::of(&volume).unwrap().unwrap().free >> 30;
            assert!(expected.contains(&free), "{setting:?}: {free} GiB");
            sh(&volume, &format!("fallocate -l 1G {file}"));
        }
    }
}

#[test]
#[ignore = "needs root"]
fn pool_grows_ahead_of_buffered_writes_up_to_the_reserve() {
    let rig = Rig::ext4(600);
    let volume = rig.volume();
    let first = rig.pool.maintain().unwrap();
    assert!(first.size == 256 * MIB && !first.is_full, "{first:?}");

    let mut written = 0;
    fill(&volume.join("table"), || {
        written += 1;
        if written % 64 == 0 {
            assert!(rig.pool.maintain().unwrap().used >= (written - 16) * MIB);
        }
    });

    let last = rig.pool.maintain().unwrap();
    assert!(last.is_full && last.room == 0 && written > 400, "{last:?} after {written} MiB");
    assert!(Space::of(&rig.disk).unwrap().unwrap().free >= RESERVE - MIB);
}

#[test]
#[ignore = "needs root"]
fn reserve_grows_only_for_a_copy_that_fits() {
    let rig = Rig::ext4(600);
    let volume = rig.volume();
    let size = rig.pool.maintain().unwrap().size;

    for bytes in [520 * MIB, u64::MAX] {
        assert!(matches!(rig.pool.reserve(bytes), Err(Error::Full { .. })));
    }
    assert_eq!(fs::metadata(rig.file()).unwrap().len(), size);

    rig.pool.reserve(350 * MIB).unwrap();
    sh(&volume, "fallocate -l 350M copy; fallocate -l 16M live");
}

#[test]
#[ignore = "needs root"]
fn full_pool_recovers_when_subvolumes_are_destroyed() {
    let rig = Rig::ext4(320);
    rig.volume();
    let [hog, snapshot] = ["hog", "snapshot"].map(|key| rig.path(key));
    subvolume::create(&hog).unwrap();
    sh(&hog, "fallocate -l 50M old");
    subvolume::snapshot(&hog, &snapshot).unwrap();
    fill(&hog.join("table"), || {});
    // The targets of links are metadata.
    let link =
        |number: u32| std::os::unix::fs::symlink("x".repeat(3000), hog.join(number.to_string()));
    assert!((0..100_000).any(|number| link(number).is_err()));
    assert!(rig.pool.maintain().unwrap().is_full);

    subvolume::destroy(&snapshot).unwrap();
    subvolume::destroy(&hog).unwrap();

    Wait::DEFAULT.until("the blocks are free", || rig.pool.reserve(50 * MIB).is_ok());
    assert!(!rig.pool.maintain().unwrap().is_full);
    rig.assert_row("volume");
}

#[test]
#[ignore = "needs root"]
fn pool_works_on_a_full_disk_and_grows_when_that_has_room_again() {
    let rig = Rig::ext4(450);
    let volume = rig.volume();
    fill(&rig.disk.join("hog"), || {});

    fill(&volume.join("table"), || {});
    sh(&volume, "sync table");
    rig.reboot();
    assert!(rig.pool.maintain().unwrap().is_full);
    assert!(fs::metadata(volume.join("table")).unwrap().len() > 80 * MIB);

    sh(&rig.disk, "rm hog; sync -f .");
    let usage = rig.pool.maintain().unwrap();
    assert!(!usage.is_full, "{usage:?}");
    sh(&volume, "fallocate -l 20M more");
}
