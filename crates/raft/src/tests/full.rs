//! Members whose disk is full keep running and do not block the cluster.

use std::ffi::CString;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use swarm_disk::FreeSpace;
use swarm_types::{Change, Group};
use testkit::eventually;

use super::cluster::Cluster;
use super::{create, found, get, options, put, reopen, soon, until};
use crate::disk::{Disk, Step, Witness};
use crate::{Lane, Leadership, Limits, ProposeError, Raft};

/// A disk whose free space is set by the test.
#[derive(Debug, Default)]
struct Filling(Mutex<FreeSpace>);

impl Filling {
    fn leave(&self, free_space: FreeSpace) {
        *self.0.lock().unwrap() = free_space;
    }
}

impl Witness for Filling {
    fn before(&self, _: Step, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn free_space(&self) -> Option<FreeSpace> {
        Some(*self.0.lock().unwrap())
    }
}

async fn cluster(members: usize, seed: u64) -> (Cluster, Vec<Arc<Filling>>) {
    let filling: Vec<Arc<Filling>> = (0..members).map(|_| Arc::default()).collect();
    let disks = filling.iter().map(|it| Disk::seen_by(it.clone())).collect();
    (Cluster::on(disks, seed, Limits::default()).await, filling)
}

/// Removes the config that [`create`] makes with that name.
fn remove(name: &str) -> Group {
    let group = create(name, b"");
    let Change::CreateConfig(config) = &group.changes[0] else { panic!("{group:?}") };
    let request = create(&format!("remove-{name}"), b"").request;
    Group { request, expect: Vec::new(), changes: vec![Change::RemoveConfig(config.id)] }
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_a_full_disk_accepts_only_removals() {
    let (cluster, disks) = cluster(1, 71).await;
    cluster.put(0, "old", b"").await;
    let raft = cluster.raft(0);
    let propose = async |lane, group: Group| raft.propose(lane, group, soon()).await;

    disks[0].leave(FreeSpace::Short);
    until(raft.free_space(), |free_space| *free_space == FreeSpace::Short).await;
    let added = propose(Lane::Control, (*create("new", b"")).clone()).await;
    let removed = propose(Lane::Control, remove("old")).await;
    let reported = propose(Lane::Status, (*create("report", b"")).clone()).await;

    assert!(matches!(added, Err(ProposeError::DiskFull { .. })), "{added:?}");
    assert!(removed.is_ok() && reported.is_ok(), "{removed:?} {reported:?}");

    disks[0].leave(FreeSpace::None);
    until(raft.free_space(), |free_space| *free_space == FreeSpace::None).await;
    let refused = propose(Lane::Control, remove("report")).await;
    assert!(matches!(refused, Err(ProposeError::DiskFull { .. })), "{refused:?}");

    disks[0].leave(FreeSpace::Enough);
    until(raft.free_space(), |free_space| *free_space == FreeSpace::Enough).await;
    cluster.put(0, "later", b"").await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_with_a_full_disk_does_not_block_writes() {
    let (cluster, disks) = cluster(3, 72).await;
    let leader = cluster.leader().await;
    let term = cluster.raft(leader).info().term;
    let full = (leader + 1) % 3;
    let other = (leader + 2) % 3;

    disks[full].leave(FreeSpace::None);
    until(cluster.raft(full).free_space(), |free_space| *free_space == FreeSpace::None).await;
    for number in 0..20 {
        cluster.put(leader, &format!("config-{number}"), b"").await;
    }

    assert!(get(&cluster.read(other).await, "config-19").is_some());
    assert!(get(&cluster.raft(full).snapshot(), "config-19").is_none());
    assert_eq!(cluster.raft(leader).info().term, term, "the full member does not stand");

    disks[full].leave(FreeSpace::Enough);
    let caught_up = || get(&cluster.raft(full).snapshot(), "config-19").is_some();
    eventually("the member has what it missed", caught_up).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_a_full_disk_transfers_its_leadership() {
    let (cluster, disks) = cluster(3, 73).await;
    let old = cluster.leader().await;
    let heir = (old + 1) % 3;

    disks[(old + 2) % 3].leave(FreeSpace::Short);
    disks[old].leave(FreeSpace::Short);

    let leads = |it: &Leadership| matches!(it, Leadership::Leader { .. });
    until(cluster.raft(heir).leadership(), leads).await;
    cluster.put(old, "new", b"").await;
    cluster.end().await;
}

/// A small file system in memory that the test can fill.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn new(size: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let size = CString::new(format!("size={size}")).unwrap();
        mount("tmpfs", dir.path(), "tmpfs", MountFlags::empty(), size.as_c_str()).unwrap();
        Self(dir)
    }

    fn fill(&self) {
        let foreign = self.0.path().join("foreign");
        let mut file = File::options().append(true).create(true).open(foreign).unwrap();
        while file.write_all(&[1; 4096]).is_ok() {}
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = unmount(self.0.path(), UnmountFlags::DETACH);
    }
}

/// The writes of this test need a snapshot while the disk is full.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_store_runs_and_starts_on_a_full_disk() {
    let disk = SmallDisk::new("128m");
    let raft = found(options(disk.0.path())).await;
    put(&raft, "kept", b"1").await;
    let next_snapshot = || disk.0.path().join("raft/next-snapshot").metadata();
    let has_room = || next_snapshot().is_ok_and(|it| it.blocks() * 512 >= 4 << 20);
    eventually("the file of the first snapshot is allocated", has_room).await;

    disk.fill();
    until(raft.free_space(), |free_space| *free_space == FreeSpace::Short).await;
    // Repeats a refused report, as an agent does.
    let report = async |raft: &Raft, group: Group| {
        let propose = || async {
            let done = raft.propose(Lane::Status, group.clone(), soon()).await;
            done.inspect_err(|why| assert!(matches!(why, ProposeError::DiskFull { .. }), "{why}"))
        };
        testkit::Wait::DEFAULT
            .every(Duration::from_millis(100))
            .retry("a report fits", propose)
            .await;
    };
    for number in 0..60 {
        let name = format!("report-{number}");
        report(&raft, (*create(&name, &[7; 100_000])).clone()).await;
        report(&raft, remove(&name)).await;
    }
    eventually("a snapshot is made", || raft.info().snapshot.is_some()).await;
    raft.shutdown().await;

    for start in 0..3 {
        disk.fill();
        let raft = reopen(options(disk.0.path())).await;
        assert_eq!(get(&raft.read(soon()).await.unwrap(), "kept"), Some(b"1".to_vec()));
        let name = format!("start-{start}");
        report(&raft, (*create(&name, b"")).clone()).await;
        report(&raft, remove(&name)).await;
        raft.shutdown().await;
    }
}
