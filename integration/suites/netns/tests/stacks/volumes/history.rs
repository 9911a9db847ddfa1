//! How nodes keep the history of a volume: on its standby, without managers, and in a small pool.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::process::Command;

use netns_test::{Disk, FileSystem};
use node_test::until;
use rustix::fs::statvfs;

use super::{NODES, Rig};

const MIB: u64 = 1 << 20;

impl Rig {
    /// The id of a snapshot on that node whose file `row` has that content.
    pub(super) fn snapshot_with_row(&self, node: &str, row: &str) -> Option<String> {
        let mut all = self.pool(node).history().into_iter();
        let has_row =
            |files: &Path| fs::read_to_string(files.join("row")).is_ok_and(|it| it == row);
        all.find(|(_, files)| has_row(files)).map(|(id, _)| id)
    }

    #[track_caller]
    pub(super) fn history_has_row(&self, node: &str, row: &str) -> String {
        until(&format!("the history on {node} has the row {row}"), || {
            self.snapshot_with_row(node, row)
                .ok_or_else(|| format!("{:?}", self.pool(node).history()))
        })
    }

    #[track_caller]
    pub(super) fn save_row(&self, node: &str, volume: &str, row: &str) {
        fs::write(self.file(node, volume, "row"), row).unwrap();
        self.history_has_row(node, row);
    }

    /// Waits until that many more snapshots have arrived on a node.
    #[track_caller]
    fn await_history(&self, node: &str, count: usize) {
        let known = self.pool(node).history();
        until(&format!("{node} has {count} more snapshots"), || {
            let new = self.pool(node).history().iter().filter(|it| !known.contains(it)).count();
            (new >= count).then_some(()).ok_or_else(|| new.to_string())
        });
    }

    /// Asserts that the snapshots and copies on a node share their blocks.
    #[track_caller]
    fn stores_at_most(&self, node: &str, bytes: u64) {
        let space = statvfs(self.pool(node).root()).unwrap();
        let used = (space.f_blocks - space.f_bfree) * space.f_frsize;
        assert!(used <= bytes, "{node} uses {} MiB", used / MIB);
    }
}

pub(super) fn write_random(path: &Path, bytes: u64) {
    let mut file = File::create(path).unwrap();
    io::copy(&mut File::open("/dev/urandom").unwrap().take(bytes), &mut file).unwrap();
    file.sync_all().unwrap();
}

#[test]
#[ignore = "needs root"]
fn history_reaches_the_standby_and_survives_a_failover_and_a_move() {
    let rig = Rig::new();
    let [home, other] = rig.protect_database();
    rig.set_label("swarm.volume.standby=1h");
    rig.set_label("swarm.volume.history=5m");
    rig.save_row(home, "pg", "one");
    write_random(&rig.file(home, "pg", "table"), 40 * MIB);
    rig.save_row(home, "pg", "two");

    rig.set_label("swarm.volume.standby=4s");

    let first = rig.history_has_row(other, "one");
    rig.history_has_row(other, "two");
    rig.standby_has_row(other, "two");
    rig.stores_at_most(other, 75 * MIB);
    let idle_copy = rig.await_rounds(1);
    rig.await_history(other, 2);
    assert_eq!(rig.await_rounds(1), idle_copy, "snapshots count as changes");

    rig.dev(&format!("kill --all {home}"));
    rig.force_failover();
    rig.shows("exec db.1 cat /data/row", "two");
    rig.save_row(other, "pg", "six");
    rig.run(&format!("volume restore --yes --snapshot {first} pg"));
    rig.shows("exec db.1 cat /data/row", "one");
    rig.save_row(other, "pg", "ten");
    rig.dev(&format!("start {home}"));

    rig.standby_has_row(home, "ten");
    rig.history_has_row(home, "six");
    let sent = rig.pool(other).sent();
    assert!(sent.iter().all(|it| it.is_incremental), "{sent:?}");

    rig.run("service update --constraint-rm node.role==worker db");
    rig.run("volume move pg m1");

    for row in ["one", "two", "six", "ten"] {
        assert!(rig.snapshot_with_row("m1", row).is_some(), "the move has left {row} behind");
    }
    rig.stores_at_most("m1", 75 * MIB);
    rig.save_row("m1", "pg", "moved");
    rig.has_one_standby();
}

#[test]
#[ignore = "needs root"]
fn history_continues_without_managers_and_expires_after_its_volume_is_removed() {
    let rig = Rig::new();
    let home = "w1";
    deploy(&rig, "shop", "1m");
    rig.save_row(home, "shop_data", "first");

    rig.dev("kill m1");
    rig.dev(&format!("kill {home}"));
    rig.dev(&format!("start {home}"));
    rig.save_row(home, "shop_data", "alone");
    rig.dev("start m1");

    rig.shows("exec shop_app.1 cat /data/row", "alone");
    rig.run("stack rm --detach=false shop");
    let removed = rig.swarm("volume rm shop_data");
    assert!(removed.stderr.contains("stays restorable"), "{removed}");
    rig.shows("volume snapshots shop_data", "removed");
    rig.dev("kill m1");
    // One wait for each snapshot, because the whole period exceeds the deadline of a wait.
    while let left @ 1.. = rig.pool(home).subvolumes().len() {
        until("a snapshot expires", || match rig.pool(home).subvolumes() {
            found if found.len() < left => Ok(()),
            found => Err(format!("{found:?}")),
        });
    }
}

#[test]
#[ignore = "needs root"]
fn volume_that_returns_to_a_node_shares_its_blocks_with_the_history_there() {
    let rig = Rig::new();
    rig.run(
        "service create -d --name db --network host --restart-delay 0s --update-monitor 100ms \
         --mount source=pg,target=/data,volume-label=swarm.volume.history=10m db:1",
    );
    let home = rig.started("pg", 1);
    let others = Vec::from_iter(NODES.into_iter().filter(|it| *it != home));
    write_random(&rig.file(home, "pg", "table"), 40 * MIB);
    rig.save_row(home, "pg", "one");

    // The last sender has never exchanged a snapshot with the first node.
    for node in [others[0], others[1], home] {
        rig.run(&format!("volume move pg {node}"));
        rig.save_row(node, "pg", node);
    }

    rig.stores_at_most(home, 60 * MIB);
    let sent = rig.pool(others[1]).sent();
    assert!(sent.iter().all(|it| it.is_incremental), "{sent:?}");
    assert!(!rig.volume(home, "pg.stale-1").exists());
    for row in ["one", others[0], others[1]] {
        assert!(rig.snapshot_with_row(home, row).is_some(), "the moves have left {row} behind");
    }
}

/// Deploys a stack with the volume `STACK_data` on w1.
pub(super) fn deploy(rig: &Rig, stack: &str, period: &str) {
    let file = format!(
        "{{services: {{app: {{image: 'db:1', volumes: ['data:/data'], deploy: {{\
         update_config: {{monitor: 100ms}}, placement: {{constraints: [node.hostname==w1]}}}}}}}}, \
         volumes: {{data: {{labels: {{swarm.volume.history: {period}}}}}}}}}"
    );
    rig.folder.write("stack.yaml", &file);
    rig.run(&format!("stack deploy --detach=false -c stack.yaml {stack}"));
}

#[test]
#[ignore = "needs root"]
fn history_gives_way_to_live_data_within_the_stack_that_holds_the_space() {
    let rig = Rig::new();
    let _disk = Disk::attach(&rig.cluster, "w1", FileSystem::Ext4, 3 << 30);
    deploy(&rig, "bank", "10m");
    deploy(&rig, "hog", "3m");
    write_random(&rig.file("w1", "bank_data", "table"), 100 * MIB);
    rig.save_row("w1", "bank_data", "oldest");
    fs::write(rig.file("w1", "bank_data", "row"), "later").unwrap();
    stop_growth(&rig.cluster.volume_dir("w1"));

    // Together, these versions are larger than the pool. No write may fail.
    let size = rig.pool("w1").size() / 16;
    for version in 0..20 {
        write_random(&rig.file("w1", "hog_data", "table"), size);
        rig.save_row("w1", "hog_data", &version.to_string());
    }

    // The host is short of space too, so little of the hog's history stays.
    let is_kept = |row| rig.snapshot_with_row("w1", row).is_some();
    assert_eq!(["oldest", "0", "19"].map(is_kept), [true, false, true]);
    rig.shows("doctor", "reaches back");

    let _filler = rig.pool("w1").fill("hog_data");
    rig.run("stack rm --detach=false hog");
    rig.run("volume rm --purge hog_data");

    let left = rig.pool("w1").subvolumes();
    assert!(left.iter().all(|it| it.contains("bank_data")), "{left:?}");
    assert!(is_kept("oldest"));
    rig.await_history("w1", 1);
}

/// Leaves the disk room for small files, but less than its reserve.
pub(super) fn stop_growth(dir: &Path) {
    let space = statvfs(dir).unwrap();
    let bytes = space.f_bavail * space.f_frsize - 32 * MIB;
    let mut fallocate = Command::new("fallocate");
    assert!(
        fallocate
            .args(["-l", &bytes.to_string()])
            .arg(dir.join(".filler"))
            .status()
            .unwrap()
            .success()
    );
}
