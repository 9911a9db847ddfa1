use std::time::Duration;

use openraft::EntryPayload;
use rustix::fs::{FlockOperation, flock};
use swarm_types::{ClusterTime, Entry, LEVEL, Timestamp};

use super::*;
use crate::Raft;
use crate::encoded_entry::EncodedEntry;
use crate::log::manifest::SnapshotRef;
use crate::log::sled_store::Closing;
use crate::tests::damage::copy;
use crate::tests::{create, found, get, options, put, reopen, sealer, soon};
use crate::types::LeaderId;

static LARGE: [u8; 60_000] = [7; 60_000];

fn store(dir: &Path) -> StoreOptions {
    let disk = Disk::default();
    let fault = Fault::default();
    StoreOptions { dir: dir.join("raft"), disk, sealer: sealer(), fault }
}

fn manifest(dir: &Path) -> Manifest {
    let manifest = ManifestFile::open(&store(dir).manifest(), Disk::default(), sealer()).unwrap();
    manifest.get().clone()
}

/// Writes an unacknowledged entry of many chunks. Returns its index.
fn write_beyond(dir: &Path, level: u32) -> u64 {
    let Opened { tree, manifest, .. } = open_checked(&store(dir)).unwrap();
    let last = manifest.get().last.unwrap();
    let log_id = LogId::new(last.id.leader_id, last.id.index + 1);
    let groups = vec![create("beyond", &LARGE)];
    let entry = Entry {
        level,
        at: ClusterTime::from_wall(Timestamp::now()),
        groups,
        check: None,
        clock_ahead: Default::default(),
    };
    let entry = LogEntry { log_id, payload: EntryPayload::Normal(EncodedEntry::new(entry)) };
    let mut puts = Vec::new();
    tree.put_entry(&mut puts, &entry, &last.tag.unwrap());
    tree.put(puts).unwrap();
    log_id.index
}

/// Removes the third chunk of an entry, as a power failure that tears a batch of sled.
fn tear(dir: &Path, index: u64) {
    let tree = store(dir).tree();
    let _closing = Closing(tree.join("db"));
    let db = sled::open(tree).unwrap();
    let from = [b"e", &index.to_be_bytes()[..]].concat();
    let (part, _) = db.range(from..).nth(2).unwrap().unwrap();
    assert_eq!(part[1..9], index.to_be_bytes());
    db.remove(part).unwrap();
    db.flush().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_torn_unacknowledged_batch_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let raft = found(options(dir.path())).await;
    put(&raft, "kept", b"1").await;
    raft.shutdown().await;
    let index = write_beyond(dir.path(), LEVEL);
    tear(dir.path(), index);

    let raft = reopen(options(dir.path())).await;
    assert_eq!(raft.info().last, index, "the first entry of the new term replaces it");
    assert_eq!(get(&raft.read(soon()).await.unwrap(), "beyond"), None);
    put(&raft, "after", b"2").await;
    raft.shutdown().await;

    let raft = reopen(options(dir.path())).await;
    let snapshot = raft.read(soon()).await.unwrap();
    assert_eq!(get(&snapshot, "kept"), Some(b"1".to_vec()));
    assert_eq!(get(&snapshot, "after"), Some(b"2".to_vec()));
    raft.shutdown().await;
}

/// A kill while sled writes its own snapshot leaves an empty file.
#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_snapshot_of_sled_is_no_damage() {
    let dir = tempfile::tempdir().unwrap();
    let raft = found(options(dir.path())).await;
    put(&raft, "kept", b"1").await;
    raft.shutdown().await;
    let tree = store(dir.path()).tree();
    for file in std::fs::read_dir(&tree).unwrap().map(|file| file.unwrap().path()) {
        if file.to_string_lossy().contains("/snap.") {
            std::fs::remove_file(file).unwrap();
        }
    }
    std::fs::write(tree.join("snap.0000000000000000.generating"), "").unwrap();

    let raft = reopen(options(dir.path())).await;

    assert_eq!(get(&raft.read(soon()).await.unwrap(), "kept"), Some(b"1".to_vec()));
    raft.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_valid_unacknowledged_entry_is_recorded_before_it_is_read() {
    let dir = tempfile::tempdir().unwrap();
    found(options(dir.path())).await.shutdown().await;
    let index = write_beyond(dir.path(), LEVEL);

    let raft = reopen(options(dir.path())).await;
    assert_eq!(get(&raft.read(soon()).await.unwrap(), "beyond"), Some(LARGE.to_vec()));
    raft.shutdown().await;
    assert_eq!(manifest(dir.path()).last.unwrap().id.index, index);

    tear(dir.path(), index);
    let refused = Raft::open(options(dir.path()), sealer()).await.unwrap_err().to_string();
    assert!(refused.contains("lacks a part"), "{refused}");
}

/// The entries of the newer snapshot may be dropped already.
#[tokio::test(flavor = "multi_thread")]
async fn the_manifest_never_names_an_older_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let raft = found(options(dir.path())).await;
    let [older, newer] = [5, 9].map(|last| SnapshotRef {
        id: [6; 16],
        last: LogId::new(LeaderId { term: 1, node_id: 1 }, last),
    });

    for snapshot in [older, newer, older] {
        raft.0.log.use_snapshot(snapshot).await.unwrap();
    }

    raft.shutdown().await;
    assert_eq!(manifest(dir.path()).snapshot, Some(newer));
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_are_in_memory_after_a_start() {
    let dir = tempfile::tempdir().unwrap();
    let raft = found(options(dir.path())).await;
    put(&raft, "kept", b"1").await;
    let before = raft.0.log.last().unwrap();
    raft.shutdown().await;

    let raft = reopen(options(dir.path())).await;
    let read = raft.0.log.shared.state().cached(0, before.index + 1).unwrap();
    assert_eq!(read.len() as u64, before.index + 1);
    assert_eq!(read.last().unwrap().log_id, before);
    raft.shutdown().await;
}

#[test]
fn closing_waits_until_the_file_is_unlocked() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let holder = fs::File::create(&path).unwrap();
    flock(&holder, FlockOperation::LockExclusive).unwrap();
    let (done, closed) = std::sync::mpsc::sync_channel(1);
    std::thread::spawn(move || {
        drop(Closing(path));
        done.send(()).unwrap();
    });
    assert!(closed.recv_timeout(Duration::from_millis(50)).is_err(), "closed too early");
    drop(holder);
    closed.recv().unwrap();
}

/// A power failure may remove everything that sled has not synced.
#[tokio::test(flavor = "multi_thread")]
async fn the_write_ahead_log_restores_unsynced_entries_of_sled() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join("now");
    let before = home.path().join("before");
    std::fs::create_dir(&dir).unwrap();
    let raft = found(options(&dir)).await;
    let tree = store(&dir).tree();
    copy(&tree, &before);
    for number in 0..50 {
        put(&raft, &format!("kept-{number}"), &vec![1; 100 * number]).await;
    }
    raft.shutdown().await;

    std::fs::remove_dir_all(&tree).unwrap();
    copy(&before, &tree);

    let raft = reopen(options(&dir)).await;
    let snapshot = raft.read(soon()).await.unwrap();
    for number in 0..50 {
        assert_eq!(get(&snapshot, &format!("kept-{number}")), Some(vec![1; 100 * number]));
    }
    raft.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_of_a_newer_version_is_no_damage() {
    let dir = tempfile::tempdir().unwrap();
    found(options(dir.path())).await.shutdown().await;
    write_beyond(dir.path(), LEVEL + 1);

    let refused = Raft::open(options(dir.path()), sealer()).await.unwrap_err().to_string();

    assert!(refused.contains("upgrade") && !refused.contains("damaged"), "{refused}");
}
