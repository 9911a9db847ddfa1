//! Key rotation of a running store: it loses nothing, and does not need the old key afterwards.

use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use openraft::rt::WatchReceiver as _;
use swarm_crypto::seal::{Key, Sealer};
use tempfile::TempDir;
use testkit::eventually;
use tokio::task::JoinSet;

use super::cluster::{self, Cluster};
use super::{Crash, create, found, get, options, put, quick, sealer, soon, until};
use crate::types::{LeaderId, LogId, Vote};
use crate::{Leadership, Limits, OpenError, Options, Raft};

/// As a key file gives it after a rotation.
fn next() -> Sealer {
    Sealer::new(&Key::new([9; 32]), 2)
}

/// As a key file gives it while one runs.
pub(super) fn rotating() -> Sealer {
    next().also_opening(&Key::new([7; 32]), 1)
}

async fn opened(options: Options, with: Sealer) -> Raft {
    let raft = Raft::open(options, with).await.unwrap();
    until(raft.leadership(), |it| matches!(it, Leadership::Leader { .. })).await;
    raft
}

#[tokio::test(start_paused = true)]
async fn after_a_rotation_only_the_new_key_opens_the_store() {
    testkit::clock::skip_idle_time();
    let home = TempDir::new().unwrap();
    let raft = found(options(home.path())).await;
    put(&raft, "before", &[b'x'; 20_000]).await;

    raft.reseal(&rotating()).await.unwrap();

    put(&raft, "after", b"2").await;
    raft.shutdown().await;
    let old = Raft::open(options(home.path()), sealer()).await.unwrap_err();
    assert!(matches!(old, OpenError::Damaged { .. }), "{old}");
    let raft = opened(options(home.path()), next()).await;
    let now = raft.snapshot();
    assert_eq!(get(&now, "before").map(|data| data.len()), Some(20_000));
    assert_eq!(get(&now, "after"), Some(b"2".to_vec()));
    // Without new entries, the rotation still succeeds.
    raft.reseal(&next()).await.unwrap();
    raft.reseal(&next()).await.unwrap();
    raft.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn keys_rotate_during_writes_and_an_absent_member_catches_up() {
    let mut cluster = Cluster::of(3, 51, Limits::default()).await;
    cluster.put(0, "before", b"1").await;
    cluster.kill(2).await;
    let mut writers = JoinSet::new();
    let raft = cluster.raft(0).clone();
    writers.spawn(async move {
        for number in 0..200 {
            cluster::put(&raft, &format!("during-{number}"), b"2").await;
        }
    });

    for number in 0..2 {
        let with = rotating();
        let resealed = cluster.raft(number).reseal(&with);
        tokio::time::timeout_at(soon().into(), resealed).await.unwrap().unwrap();
    }

    writers.join_next().await.unwrap().unwrap();
    cluster.start(2).await;
    let third = cluster.read(2).await;
    assert_eq!(get(&third, "before"), Some(b"1".to_vec()));
    assert_eq!(get(&third, "during-199"), Some(b"2".to_vec()));
    for number in 0..3 {
        cluster.kill(number).await;
    }
    for (number, with) in [(0, next()), (1, next()), (2, sealer())] {
        let raft = Raft::open(cluster.options(number), with).await.unwrap();
        cluster.serve(number, raft);
    }
    assert_eq!(get(&cluster.read(1).await, "during-0"), Some(b"2".to_vec()));
    cluster.end().await;
}

/// A snapshot that arrives with the old key during the rotation is sent again.
#[tokio::test(start_paused = true)]
async fn a_member_that_is_sent_a_snapshot_can_change_its_key_meanwhile() {
    let mut cluster = Cluster::of(1, 52, Limits::default()).await;
    // Two chunks. The first arrives before the connection breaks.
    for number in 0..5 {
        cluster.put(0, &format!("big-{number}"), &[b'x'; 450_000]).await;
    }
    cluster.raft(0).reseal(&rotating()).await.unwrap();
    cluster.net.break_snapshots(13);
    cluster.join(1).await;
    let newcomer = cluster.raft(1).clone();
    let files = cluster.dir(1).join("snapshots");
    let rotates = tokio::spawn(async move {
        let came = || std::fs::read_dir(&files).unwrap().next().is_some();
        eventually("something came", came).await;
        newcomer.reseal(&rotating()).await
    });

    cluster.add(1).await;

    rotates.await.unwrap().unwrap();
    let there = cluster.read(1).await;
    assert_eq!(get(&there, "big-4").map(|data| data.len()), Some(450_000));
    cluster.kill(1).await;
    let raft = Raft::open(cluster.options(1), next()).await.unwrap();
    cluster.serve(1, raft);
    assert_eq!(get(&cluster.read(1).await, "big-0").map(|data| data.len()), Some(450_000));
    cluster.end().await;
}

/// A snapshot that cannot be read stops the store.
#[tokio::test(start_paused = true)]
async fn an_outgoing_snapshot_stays_readable_after_a_rotation() {
    testkit::clock::skip_idle_time();
    let home = TempDir::new().unwrap();
    let raft = found(options(home.path())).await;
    raft.reseal(&sealer()).await.unwrap();
    let (meta, file) = raft.snapshots().get().unwrap();

    raft.reseal(&rotating()).await.unwrap();

    let (sender, _parts) = tokio::sync::mpsc::channel(64);
    let vote = Vote::new_committed(1, raft.peers().me());
    raft.snapshots().send(vote, meta, file, 0, sender).await.unwrap();
    raft.shutdown().await;
}

/// A new leader can overwrite an uncommitted entry with an entry that has a lower term.
#[tokio::test(start_paused = true)]
async fn a_rotation_ends_if_its_last_entry_is_replaced() {
    let mut cluster = Cluster::of(2, 53, Limits::default()).await;
    let metrics = cluster.raft(1).openraft().metrics();
    let applied = || metrics.borrow_watched().last_applied;
    let is_last = |id: LogId| id.index == cluster.raft(0).info().last;
    eventually("all entries are applied", || applied().is_some_and(is_last)).await;
    let leader = cluster.raft(0).peers().me();
    cluster.kill(0).await;
    let raft = cluster.raft(1);
    let applied = applied();
    let id = |term, ahead| {
        LogId::new(LeaderId { term, node_id: leader }, applied.unwrap().index + ahead)
    };
    let append = async |term, ids: &[LogId], leader_commit| {
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(term, leader),
            prev_log_id: applied,
            entries: ids.iter().copied().map(RaftEntry::new_blank).collect(),
            leader_commit,
        };
        assert!(raft.openraft().append_entries(request).await.unwrap().is_ok());
    };
    append(200, &[id(200, 1)], applied).await;

    let new_key = rotating();
    let replacement = [id(100, 1), id(300, 2)];
    let rotation = tokio::time::timeout_at(soon().into(), raft.reseal(&new_key));
    let (rotated, ()) = tokio::join!(rotation, append(300, &replacement, Some(id(300, 2))));

    rotated.unwrap().unwrap();
    cluster.end().await;
}

/// After a crash at any step, the store opens with both keys and has every acknowledged entry, and
/// the next rotation succeeds.
#[tokio::test(flavor = "multi_thread")]
async fn a_crash_at_any_step_of_a_rotation_loses_nothing() {
    for steps in 0.. {
        let home = TempDir::new().unwrap();
        let (crash, disk) = Crash::after(i64::MAX);
        let first = (*create("founding", b"first")).clone();
        let raft =
            Raft::bootstrap_on(disk, quick(options(home.path())), sealer(), first).await.unwrap();
        put(&raft, "kept", b"1").await;
        crash.arm(steps);

        let resealed = raft.reseal(&rotating()).await;

        raft.shutdown().await;
        if !crash.came() {
            resealed.unwrap();
            assert!(steps > 8, "cut {steps} times only");
            break;
        }
        let raft = opened(quick(options(home.path())), rotating()).await;
        assert_eq!(get(&raft.read(soon()).await.unwrap(), "kept"), Some(b"1".to_vec()), "{steps}");
        raft.reseal(&rotating()).await.unwrap();
        put(&raft, "more", b"2").await;
        raft.shutdown().await;
        let raft = opened(quick(options(home.path())), next()).await;
        let now = raft.read(soon()).await.unwrap();
        assert_eq!(get(&now, "kept"), Some(b"1".to_vec()), "{steps}");
        assert_eq!(get(&now, "more"), Some(b"2".to_vec()), "{steps}");
        raft.shutdown().await;
    }
}
