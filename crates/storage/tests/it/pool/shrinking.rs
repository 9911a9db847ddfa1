//! A pool file gives space back: by a cut, by moving chunks, and by its removal.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use swarm_disk::Space;
use swarm_storage::pool::{Error, Pool, Want, host_share, subvolume};
use testkit::Wait;

use crate::pool::rig::{MIB, RESERVE, Rig, fill, sh};

const SLOW: Wait = Wait::at_most(Duration::from_secs(180)).every(Duration::from_millis(100));

impl Rig {
    fn file_size(&self) -> u64 {
        fs::metadata(self.file()).unwrap().len()
    }

    fn disk_free(&self) -> u64 {
        Space::of(&self.disk).unwrap().unwrap().free
    }

    /// Grows the pool to 1.5 GiB, and leaves a little data and a snapshot in each of its chunks.
    fn scattered() -> (Self, PathBuf) {
        let rig = Self::ext4(2048);
        let volume = rig.volume();
        let junk = rig.path("junk");
        subvolume::create(&junk).unwrap();
        for number in 0..30 {
            rig.pool.maintain().unwrap();
            sh(&junk, &format!("for n in $(seq 10); do fallocate -l 4M {number}-$n; done"));
            let write = format!("head -c 4M /dev/urandom | dd of={number} conv=notrunc");
            sh(&volume, &format!("fallocate -l 4M {number}; {write}; cksum {number} >>sums"));
        }
        subvolume::snapshot(&volume, &rig.path("snapshot")).unwrap();
        subvolume::destroy(&junk).unwrap();
        rig.pool.await_freed_space().unwrap();
        assert_eq!(rig.settle(), 0);
        assert!(rig.file_size() > 1500 * MIB, "{}", rig.file_size());
        (rig, volume)
    }

    /// Takes all but that many MiB of the disk.
    fn leave_free(&self, mib: u64) {
        sh(&self.disk, &format!("fallocate -l {} hog", self.disk_free() - mib * MIB));
    }

    /// Does what the daemon does, until that changes nothing. Returns the number of moves.
    fn settle(&self) -> usize {
        let mut moves = 0;
        SLOW.until("the pool has its size", || {
            let before = self.file_size();
            self.pool.maintain().unwrap();
            let has_moved = self.pool.move_chunk().unwrap();
            moves += usize::from(has_moved);
            !has_moved && self.file_size() == before
        });
        moves
    }

    #[track_caller]
    fn assert_intact(&self, volume: &Path) {
        self.reboot();
        for folder in [volume, &self.path("snapshot")] {
            sh(folder, "for n in $(seq 0 29); do cksum $n; done | cmp - sums");
        }
        assert_eq!(self.pool.maintain().unwrap().size, self.file_size());
        self.unmount_pool();
        sh(&self.disk, "btrfs check .pool.img");
    }
}

#[test]
#[ignore = "needs root"]
fn unallocated_tail_returns_to_the_disk_without_a_move() {
    let rig = Rig::ext4(2048);
    let volume = rig.volume();
    sh(&volume, "head -c 1M /dev/urandom >table; sync table");
    for number in 0..12 {
        rig.pool.maintain().unwrap();
        sh(&volume, &format!("fallocate -l 100M {number}"));
    }
    let free = rig.disk_free();

    sh(&volume, "rm [0-9]*; sync -f .");

    SLOW.until("the space is back", || {
        rig.pool.await_freed_space().unwrap();
        assert_eq!(rig.settle(), 0);
        rig.disk_free() > free + 600 * MIB
    });
    rig.reboot();
    rig.assert_row("volume");
}

#[test]
#[ignore = "needs root"]
fn chunks_move_only_for_an_admin_or_a_short_host() {
    let reasons: [fn(&Rig); 2] = [|rig| rig.pool.request_shrink(), |rig| rig.leave_free(40)];
    for give_reason in reasons {
        let (rig, volume) = Rig::scattered();
        let before = rig.file_size();

        give_reason(&rig);
        let moves = rig.settle();

        println!("{moves} moves, from {} to {} MiB", before / MIB, rig.file_size() / MIB);
        assert!(moves > 0 && rig.file_size() < before - 150 * MIB);
        let disk = Space::of(&rig.disk).unwrap().unwrap();
        assert!(disk.free >= host_share(disk, RESERVE), "the host lacks its share: {disk:?}");
        rig.assert_intact(&volume);
    }
}

#[test]
#[ignore = "needs root"]
fn file_shrinks_for_a_refused_copy_although_the_host_has_its_share() {
    let (rig, volume) = Rig::scattered();
    let needed = rig.disk_free() + 150 * MIB;
    assert!(!rig.pool.make_way(Want::OnDisk(2048 * MIB), 0).unwrap());

    assert!(rig.pool.make_way(Want::OnDisk(needed), 0).unwrap());
    rig.settle();

    assert!(rig.disk_free() >= needed, "{} MiB", rig.disk_free() / MIB);
    rig.assert_intact(&volume);
}

#[test]
#[ignore = "needs root"]
fn shrink_continues_after_a_power_cut_at_each_step() {
    let (rig, volume) = Rig::scattered();
    let before = rig.file_size();
    let smaller = before - 32 * MIB;
    for step in [
        format!("btrfs -q filesystem resize {smaller} .pool"),
        format!("btrfs -q filesystem resize {smaller} .pool; truncate -s {smaller} .pool.img"),
    ] {
        sh(&rig.disk, &step);
        rig.cut_power();
        rig.reboot();
        assert_eq!(rig.pool.maintain().unwrap().size, rig.file_size());
    }

    rig.pool.request_shrink();
    thread::scope(|scope| {
        let mover = scope.spawn(|| while rig.pool.move_chunk().unwrap_or(false) {});
        let moving = Wait::DEFAULT.every(Duration::from_millis(1));
        moving.until("a chunk moves", || {
            sh(&rig.disk, "btrfs balance status .pool || true").contains("is running")
        });
        rig.cut_power();
        mover.join().unwrap();
    });
    rig.reboot();

    rig.pool.request_shrink();
    rig.settle();
    assert!(rig.file_size() < before - 150 * MIB);
    rig.assert_intact(&volume);
}

#[test]
#[ignore = "needs root"]
fn fully_allocated_pool_leaves_the_host_its_share_and_still_shrinks() {
    let mut rig = Rig::ext4(3000);
    rig.pool = Pool::new(&rig.disk, None, swarm_disk::RESERVE);
    let volume = rig.volume();
    // btrfs allocates a chunk for a large file while the gaps in the others are too small for it.
    for number in 0..11 {
        rig.pool.maintain().unwrap();
        sh(&volume, &format!("fallocate -l 110M {number}; sync -f ."));
    }
    rig.pool.maintain().unwrap();
    assert!(rig.disk_free() > 1024 * MIB, "{} MiB", rig.disk_free() / MIB);
    sh(&volume, "rm *[02468]; sync -f .");
    let before = rig.file_size();

    rig.leave_free(1000);
    let moves = rig.settle();

    println!("{moves} moves, from {} to {} MiB", before / MIB, rig.file_size() / MIB);
    assert!(moves > 0 && rig.disk_free() > 1024 * MIB);
    rig.assert_row("volume");
}

#[test]
#[ignore = "needs root"]
fn fully_allocated_pool_shrinks_on_a_full_disk() {
    let (rig, volume) = Rig::scattered();
    rig.leave_free(1);
    // Each chunk that btrfs can still allocate gets a little data too.
    sh(
        &volume,
        "n=0; while fallocate -l 4M junk-$n; do n=$((n + 1)); done; rm junk-*[1-9]; sync -f .",
    );
    let before = rig.file_size();

    rig.settle();

    assert!(rig.file_size() + 200 * MIB < before, "{before} to {}", rig.file_size());
    rig.assert_intact(&volume);
}

#[test]
#[ignore = "needs root"]
fn writer_that_fills_the_pool_during_a_shrink_leaves_it_intact() {
    let (rig, volume) = Rig::scattered();
    rig.leave_free(20);

    thread::scope(|scope| {
        let mover = scope.spawn(|| while rig.pool.move_chunk().unwrap_or(false) {});
        fill(&volume.join("runaway"), || {
            rig.pool.maintain().unwrap();
        });
        mover.join().unwrap();
    });

    assert!(fs::metadata(volume.join("runaway")).unwrap().len() > 200 * MIB);
    sh(&volume, "rm runaway; sync -f .");
    rig.assert_intact(&volume);
}

#[test]
#[ignore = "needs root"]
fn space_for_a_copy_is_not_cut_off() {
    let rig = Rig::ext4(2048);
    let volume = rig.volume();

    rig.pool.reserve(1400 * MIB).unwrap();
    rig.settle();

    sh(&volume, "fallocate -l 1400M copy");
}

#[test]
#[ignore = "needs root"]
fn only_an_empty_and_idle_pool_is_removed_and_it_can_return() {
    let mut rig = Rig::ext4(600);
    let free = rig.disk_free();
    rig.pool.create().unwrap();
    assert!(!rig.pool.remove_if_empty().unwrap(), "its creator is about to use it");
    let volume = rig.volume();
    rig.pool = Pool::new(&rig.disk, None, 0);
    assert!(!rig.pool.remove_if_empty().unwrap());
    rig.assert_row("volume");

    subvolume::destroy(&volume).unwrap();

    assert!(rig.pool.remove_if_empty().unwrap());
    assert_eq!(sh(&rig.disk, "ls -A"), "lost+found");
    Wait::DEFAULT.until("the space is back", || rig.disk_free() > free - MIB);
    assert!(matches!(rig.pool.open(), Err(Error::Missing { .. })));
    rig.volume();
}
