//! Cuts at each step of a pool's shrink, and operations that run during one.

use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

use netns_test::{Cluster, Filler};
use testkit::Wait;

use super::cut::Fault;
use super::operation::Operation;
use super::rig::Rig;
use super::steps::{STEP, device_size, rises};

const MIB: u64 = 1 << 20;
const DISK_BYTES: u64 = 8192 * MIB;
/// What the pool must give back to the disk.
const HOST_SHARE: u64 = 1024 * MIB;
const SLOW: Wait = STEP.every(Duration::from_millis(100));

impl Rig<'_> {
    /// Grows the pool as far as the host's share, and leaves a little data in each of its chunks.
    fn scatter(&self) {
        let home = self.home();
        // Outside the volumes, or a periodic snapshot would sometimes keep all pieces.
        let folder = self.pool(home).root().join(".scattered");
        let _ = fs::remove_dir_all(&folder);
        fs::create_dir(&folder).unwrap();
        // Pieces of one size lie side by side, so each chunk gets some of those that stay.
        for group in 0..36 {
            let script = format!("for n in $(seq 0 15); do fallocate -l 8M {group}-$n; done");
            let mut allocate = Command::new("sh");
            allocate.args(["-ec", &script]).current_dir(&folder);
            SLOW.until("the pool has grown", || allocate.status().unwrap().success());
        }
        SLOW.until("the pool takes what it may", || {
            self.pool(home).disk_free() < HOST_SHARE * 3 / 2
        });
        for group in 0..36 {
            for piece in 1..16 {
                fs::remove_file(folder.join(format!("{group}-{piece}"))).unwrap();
            }
        }
        File::open(&folder).unwrap().sync_all().unwrap();
    }

    /// Leaves the host so short of space that the pool must move chunks.
    fn squeeze(&self) -> Filler {
        let disk = &self.disks[self.home()];
        disk.occupy(self.pool(self.home()).disk_free() - 600 * MIB)
    }

    #[track_caller]
    fn await_shrink(&self) {
        let home = self.home();
        let pool = self.pool(home);
        SLOW.until("the host has its share, and the pool its whole file", || {
            self.pool(home).disk_free() >= HOST_SHARE && pool.size() == pool.file_size()
        });
    }
}

fn cut_shrink(fault: Fault) {
    let cluster = Cluster::up(2);
    let mut rig = Rig::with_disks(&cluster, DISK_BYTES);
    rig.convert();
    let home = rig.home();
    let pool = rig.pool(home);
    let lost = |bytes: u64| usize::try_from(DISK_BYTES - bytes).unwrap();
    let steps: [(&str, &dyn Fn() -> usize); 4] = [
        ("a chunk moves", &|| pool.moved_chunks()),
        ("the file system has shrunk", &|| lost(pool.size())),
        ("the file has shrunk", &|| lost(pool.file_size())),
        ("the device has shrunk", &|| lost(device_size(&pool) * 512)),
    ];

    for (step, progress) in steps {
        rig.scatter();
        let required = rig.required();
        let mut has_risen = rises(progress);
        has_risen();
        let filler = rig.squeeze();
        rig.disks[home].sync();
        rig.cut_when(step, fault, home, has_risen);

        rig.await_shrink();
        rig.check(&required);
        drop(filler);
    }

    rig.round(Operation::Standby, None);
}

#[test]
#[ignore = "needs root"]
fn shrink_survives_a_killed_daemon_at_each_step() {
    cut_shrink(Fault::Daemon);
}

#[test]
#[ignore = "needs root"]
fn shrink_survives_a_power_cut_at_each_step() {
    cut_shrink(Fault::Power);
}

#[test]
#[ignore = "needs root"]
fn standby_round_and_restore_succeed_during_a_shrink() {
    let cluster = Cluster::up(2);
    let mut rig = Rig::with_disks(&cluster, DISK_BYTES);
    rig.convert();
    rig.round(Operation::Backup, None);
    let pool = rig.pool(rig.home());

    for operation in [Operation::Standby, Operation::Restore] {
        rig.scatter();
        let size = pool.file_size();
        let before = pool.moved_chunks();
        // A purge asks the pool to shrink, and leaves the host the space that a restore needs.
        let _ = rig.swarm("volume rm --force --purge absent").ok();
        STEP.until("a chunk moves", || pool.moved_chunks() > before);
        let at_start = pool.moved_chunks();

        rig.round(operation, None);

        assert!(pool.moved_chunks() > at_start, "the shrink ended before the {operation:?}");
        SLOW.until("the file has shrunk", || pool.file_size() < size - HOST_SHARE);
    }

    rig.round(Operation::Standby, None);
    rig.round(Operation::ForcedFailover, None);
}
