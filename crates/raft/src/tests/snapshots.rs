//! Snapshots that are sent to other members, and crashes during the transfer.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use openraft::rt::WatchReceiver as _;
use swarm_proto::v1::snapshot_part::Part;
use swarm_proto::v1::{SnapshotOffer, SnapshotPart, SnapshotPiece};
use swarm_types::Change;
use testkit::eventually;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::cluster::Cluster;
use super::key_rotation::rotating;
use super::{Crash, block_for, create, get, sealer, soon, until};
use crate::disk::{Disk, Step, Witness, parent};
use crate::log::manifest::ManifestFile;
use crate::records::{hex, put_snapshot, put_vote};
use crate::rpc::Response;
use crate::rpc::server::RaftService;
use crate::time::now;
use crate::types::{SnapshotMeta, Vote};
use crate::{Lane, Limits, ProposeError, Raft, StopReason};

const WRITES: usize = 3;

fn limits() -> Limits {
    Limits { snapshot_after: 4_000, keep_log: 500, ..Limits::default() }
}

/// Writes until no member has the entry after `absent` in its log. The state stays small.
async fn fill(cluster: &Cluster, at: usize, round: usize, absent: u64) {
    for number in 0..WRITES {
        cluster.put(at, &format!("r{round}-{number}"), &[7; 300]).await;
    }
    let dropped =
        |raft: &Raft| raft.0.raft.metrics().borrow_watched().purged.map(|purged| purged.index);
    let deadline = soon();
    let mut more = 0;
    while !cluster.rafts.iter().flatten().all(|raft| dropped(raft) > Some(absent)) {
        assert!(now() < deadline, "the log is never dropped");
        let name = format!("r{round}-more-{more}");
        cluster.put(at, &name, &[8; 1_000]).await;
        let Change::CreateConfig(config) = &create(&name, b"").changes[0] else { panic!() };
        let mut gone = Arc::unwrap_or_clone(create(&format!("{name}-gone"), b""));
        gone.changes = vec![Change::RemoveConfig(config.id)];
        cluster.write(at, Arc::new(gone)).await;
        more += 1;
    }
}

async fn assert_filled(cluster: &Cluster, at: usize, rounds: usize) {
    let snapshot = cluster.read(at).await;
    for round in 0..rounds {
        for number in 0..WRITES {
            let name = format!("r{round}-{number}");
            assert_eq!(get(&snapshot, &name), Some(vec![7; 300]), "{name} at {at}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_reaches_a_member_that_is_behind_and_an_empty_one() {
    let mut cluster = Cluster::of(2, 11, limits()).await;
    cluster.join(2).await;
    cluster.add(2).await;
    let absent = cluster.raft(2).info().last;
    cluster.kill(2).await;
    fill(&cluster, 0, 0, absent).await;

    cluster.start(2).await;
    assert_filled(&cluster, 2, 1).await;
    assert!(cluster.raft(2).info().snapshot.is_some());

    cluster.join(3).await;
    cluster.add(3).await;
    assert_filled(&cluster, 3, 1).await;
    let hash = |number: usize| cluster.raft(number).snapshot().hash();
    eventually("all agree", || (1..4).all(|number| hash(number) == hash(0))).await;
    cluster.kill(3).await;
    cluster.start(3).await;
    assert_filled(&cluster, 3, 1).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_crash_anywhere_while_a_snapshot_is_installed_loses_nothing() {
    let mut cluster = Cluster::of(3, 12, limits()).await;
    let leader = cluster.leader().await;
    let victim = (leader + 1) % 3;
    let writer = (leader + 2) % 3;
    let mut crashes = 0;
    for (round, steps) in (1..).step_by(2).enumerate() {
        let absent = cluster.raft(victim).info().last;
        cluster.kill(victim).await;
        fill(&cluster, writer, round, absent).await;
        let (crash, disk) = Crash::after(i64::MAX);
        cluster.start_on(disk, victim).await;
        crash.arm(steps);
        let before = cluster.raft(victim).info().snapshot;
        let raft = cluster.raft(victim).clone();
        eventually("installed or crashed", || raft.info().snapshot > before || crash.came()).await;
        let crashed = crash.came();
        cluster.kill(victim).await;
        cluster.start(victim).await;
        assert_filled(&cluster, victim, round + 1).await;
        crashes += usize::from(crashed);
        if !crashed || round > 15 {
            break;
        }
    }
    assert!(crashes > 3, "only {crashes} crashes");
    cluster.end().await;
}

/// The compactor must not hold the snapshot lock while all new entries are uncommitted.
#[tokio::test(start_paused = true)]
async fn a_member_with_a_long_uncommitted_log_accepts_a_snapshot() {
    let mut cluster = Cluster::of(3, 19, limits()).await;
    let old = cluster.leader().await;
    cluster.isolate(&[old]);
    let deadline = now() + Duration::from_millis(500);
    let lost =
        cluster.raft(old).propose(Lane::Control, create("lost", &[9; 20_000]), deadline).await;
    assert!(matches!(lost, Err(ProposeError::Unknown { .. })), "{lost:?}");
    let absent = cluster.raft(old).info().last;
    // `fill` would wait for this member too.
    let isolated = cluster.rafts[old].take();
    fill(&cluster, (old + 1) % 3, 0, absent).await;
    cluster.rafts[old] = isolated;

    cluster.net.heal();
    eventually("the snapshot arrived", || cluster.raft(old).info().snapshot > Some(absent)).await;
    assert_filled(&cluster, old, 1).await;
    cluster.end().await;
}

/// The sync of a snapshot takes longer than the election timeout.
#[derive(Debug)]
struct SlowSnapshots(Handle);

impl SlowSnapshots {
    fn disk() -> Disk {
        Disk::seen_by(Arc::new(Self(Handle::current())))
    }
}

impl Witness for SlowSnapshots {
    fn before(&self, step: Step, path: &Path) -> io::Result<()> {
        if step == Step::SyncAll && parent(path).ends_with("snapshots") {
            let _clock = self.0.enter();
            block_for(Duration::from_secs(2));
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_takes_a_snapshot_starts_no_election() {
    assert_catches_up_without_election(Duration::ZERO).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_first_writes_its_own_snapshot_starts_no_election() {
    assert_catches_up_without_election(Duration::from_secs(3)).await;
}

/// The leader has no other follower, so the member can only continue with the leader's snapshot.
/// After its start, its snapshot lock is held for the time `compaction`.
async fn assert_catches_up_without_election(compaction: Duration) {
    let mut cluster = Cluster::of(3, 16, limits()).await;
    let leader = cluster.leader().await;
    let behind = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let absent = cluster.raft(behind).info().last;
    cluster.kill(behind).await;
    fill(&cluster, leader, 0, absent).await;
    cluster.kill(other).await;
    let term = cluster.raft(leader).info().term;

    cluster.start_on(SlowSnapshots::disk(), behind).await;
    let lock = cluster.raft(behind).snapshots().lock();
    let compactor = tokio::spawn(async move {
        let _lock = lock.await;
        tokio::time::sleep(compaction).await;
    });

    let droppable = || cluster.raft(leader).snapshots().droppable(u64::MAX);
    eventually("what follows is kept for it", || droppable() < u64::MAX).await;
    let raft = cluster.raft(behind).clone();
    eventually("the snapshot is taken", || get(&raft.snapshot(), "r0-0").is_some()).await;
    assert_eq!(raft.info().term, term, "it stood meanwhile");
    cluster.put(leader, "after", b"").await;
    compactor.await.unwrap();
    assert_eq!(cluster.raft(leader).info().term, term, "it stood afterwards");
    cluster.end().await;
}

/// An arriving snapshot takes the same lock.
#[tokio::test(start_paused = true)]
async fn a_key_rotation_writes_its_whole_snapshot_under_the_lock() {
    for is_cancelled in [false, true] {
        let mut cluster = Cluster::of(1, 21, Limits::default()).await;
        cluster.kill(0).await;
        cluster.start_on(SlowSnapshots::disk(), 0).await;
        cluster.put(0, "before", b"1").await;
        let raft = cluster.raft(0).clone();
        let rotation = tokio::spawn(async move { raft.reseal(&rotating()).await });
        let files = cluster.dir(0).join("snapshots");
        eventually("the file exists", || files.read_dir().unwrap().next().is_some()).await;
        if is_cancelled {
            rotation.abort();
        }

        let snapshots = cluster.raft(0).snapshots();
        let lock = cluster.raft(0).snapshots().lock().await;

        assert!(snapshots.get().is_some(), "still written; cancelled: {is_cancelled}");
        drop(lock);
        assert!(rotation.await.map_or(is_cancelled, |result| result.is_ok()));
        cluster.end().await;
    }
}

/// openraft ignores the compactor's request during that snapshot, and does not report its end.
#[tokio::test(start_paused = true)]
async fn compaction_continues_after_a_snapshot_of_the_same_entries() {
    let limits = Limits { snapshot_after: 10_000, ..limits() };
    let mut cluster = Cluster::of(1, 22, limits).await;
    cluster.kill(0).await;
    cluster.start_on(SlowSnapshots::disk(), 0).await;
    cluster.put(0, "before", b"1").await;
    let raft = cluster.raft(0);
    raft.reseal(&sealer()).await.unwrap();
    let before = raft.info().snapshot;
    let files = cluster.dir(0).join("snapshots");

    let new_key = rotating();
    let (rotated, ()) = tokio::join!(raft.reseal(&new_key), async {
        let is_written = || raft.snapshots().reaches(None, new_key.key_id());
        eventually("it begins", || files.read_dir().unwrap().count() > 1 || is_written()).await;
        cluster.put(0, "large", &[7; 20_000]).await;
        eventually("the log is compacted", || raft.info().snapshot > before).await;
    });

    rotated.unwrap();
    cluster.end().await;
}

/// Fails once, as soon as the manifest names a snapshot.
#[derive(Debug, Default)]
struct FailsOnce(AtomicBool);

impl Witness for FailsOnce {
    fn before(&self, step: Step, path: &Path) -> io::Result<()> {
        // The manifest is written before an acknowledgement.
        let named = || ManifestFile::open(path, Disk::default(), sealer()).unwrap().get().snapshot;
        if step != Step::Acknowledge || self.0.load(Ordering::Relaxed) || named().is_none() {
            return Ok(());
        }
        self.0.store(true, Ordering::Relaxed);
        Err(io::Error::other("injected"))
    }
}

/// The entries of the snapshot are dropped at that moment.
#[tokio::test(start_paused = true)]
async fn a_snapshot_in_the_manifest_survives_a_disk_error() {
    let limits = Limits { snapshot_after: 10_000, keep_log: 500, ..Limits::default() };
    let mut cluster = Cluster::of(3, 20, limits).await;
    let leader = cluster.leader().await;
    let behind = (leader + 1) % 3;
    let before = cluster.raft(behind).info();
    assert_eq!(before.snapshot, None, "it is to be sent the first one");
    cluster.kill(behind).await;
    fill(&cluster, leader, 0, before.last).await;

    cluster.start_on(Disk::seen_by(Arc::new(FailsOnce::default())), behind).await;
    let raft = cluster.raft(behind).clone();
    until(raft.stopped(), Option::is_some).await;
    eventually("the transfer ended", || raft.snapshots().lock().now_or_never().is_some()).await;
    cluster.kill(behind).await;

    cluster.start(behind).await;
    assert_filled(&cluster, behind, 1).await;
    cluster.end().await;
}

/// Otherwise a member that never answers would make the leader's log grow without limit.
#[tokio::test(start_paused = true)]
async fn the_log_is_dropped_up_to_the_end_of_a_snapshot_that_is_being_sent() {
    let limits = Limits { snapshot_after: 4_000, keep_log: 10_000, ..Limits::default() };
    let cluster = Cluster::of(1, 19, limits).await;
    for number in 0..4 {
        cluster.put(0, &format!("first-{number}"), &[7; 1_000]).await;
    }
    let raft = cluster.raft(0);
    let snapshots = cluster.raft(0).snapshots();
    eventually("a snapshot of a log that is whole", || snapshots.get().is_some()).await;
    let (meta, _) = snapshots.get().unwrap();
    let end = meta.last_log_id.unwrap().index;

    let note = snapshots.note_sending(&meta);
    fill(&cluster, 0, 0, end - 1).await;

    let dropped = || raft.0.raft.metrics().borrow_watched().purged.map(|purged| purged.index);
    assert_eq!(dropped(), Some(end), "the member needs what follows");
    drop(note);
    fill(&cluster, 0, 1, end).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_panic_during_a_transfer_does_not_block_snapshots() {
    let cluster = Cluster::of(1, 18, Limits::default()).await;
    let raft = cluster.raft(0);
    let parts =
        futures::stream::poll_fn::<Result<SnapshotPart, tonic::Status>, _>(|_| panic!("a bug"));

    assert!(RaftService::new(raft.clone()).receive(parts).await.is_err());

    eventually("the lock is free", || raft.snapshots().lock().now_or_never().is_some()).await;
    cluster.end().await;
}

/// Each attempt is cut off before the end, so the next one must continue there.
#[tokio::test(start_paused = true)]
async fn a_snapshot_arrives_over_a_line_that_breaks_again_and_again() {
    let limits = Limits { snapshot_after: 2_000_000, keep_log: 0, ..Limits::default() };
    let mut cluster = Cluster::of(1, 15, limits).await;
    // Two chunks with 11 and 7 pieces.
    for number in 0..5 {
        cluster.put(0, &format!("large-{number}"), &[7; 450_000]).await;
    }
    let dropped = || cluster.raft(0).0.raft.metrics().borrow_watched().purged.is_some();
    eventually("a log without its beginning", dropped).await;
    cluster.net.break_snapshots(13);
    cluster.join(1).await;

    cluster.add(1).await;

    let snapshot = cluster.read(1).await;
    for number in 0..5 {
        assert!(get(&snapshot, &format!("large-{number}")).is_some(), "{number}");
    }
    let files = || std::fs::read_dir(cluster.dir(1).join("snapshots")).unwrap().count();
    eventually("nothing is left over", || files() == 1).await;
    cluster.end().await;
}

/// An unstable connection must not fill the disk: at most one partial snapshot stays, until the
/// next snapshot or the next start.
#[tokio::test(start_paused = true)]
async fn interrupted_transfers_leave_one_file() {
    let cluster = Cluster::of(1, 14, Limits::default()).await;
    let raft = cluster.raft(0);
    let files = || std::fs::read_dir(cluster.dir(0).join("snapshots")).unwrap().count();
    // One chunk of the first two snapshots arrives, and none of the third.
    for (id, chunks) in [(3, 1), (4, 1), (5, 0)] {
        let (sender, sent) = mpsc::channel(1);
        let server = RaftService::new(raft.clone());
        let arriving = ReceiverStream::new(sent).map(Ok);
        let call = tokio::spawn(async move { server.receive(arriving).await });
        let meta = SnapshotMeta { snapshot_id: hex(&[id; 16]), ..SnapshotMeta::default() };
        let mut parts = vec![offer(Vote::new_committed(1, 1), &meta)];
        let piece = SnapshotPiece { data: vec![1], ends_chunk: true };
        parts.extend((0..chunks).map(|_| Part::Piece(piece.clone())));
        for part in parts {
            sender.send(raft.peers().part(raft.peers().me(), part)).await.unwrap();
        }
        // The parts are received in order, so all but the last have arrived now.
        eventually("taken", || sender.capacity() == 1).await;

        call.abort();
        assert!(call.await.unwrap_err().is_cancelled());
        drop(sender);

        let received = || raft.snapshots().received_chunks(&meta.snapshot_id);
        eventually("kept", || received() == chunks && files() == chunks as usize).await;
        eventually("ended", || raft.snapshots().lock().now_or_never().is_some()).await;
    }
    assert!(RaftService::new(raft.clone()).receive(futures::stream::empty()).await.is_err());
    cluster.end().await;
}

/// Otherwise a member that is slower than the sender's timeout would get the same snapshot again
/// and again.
#[tokio::test(start_paused = true)]
async fn a_snapshot_that_was_taken_already_is_not_taken_again() {
    let cluster = Cluster::of(2, 17, Limits::default()).await;
    let raft = cluster.raft(1 - cluster.leader().await);
    let seen = raft.0.raft.metrics().borrow_watched().clone();
    let last_log_id = seen.last_applied;
    let meta = SnapshotMeta { last_log_id, snapshot_id: hex(&[3; 16]), ..SnapshotMeta::default() };
    let part = raft.peers().part(raft.peers().me(), offer(seen.vote, &meta));

    // The other parts never arrive.
    let parts = futures::stream::iter([Ok(part)]).chain(futures::stream::pending());
    let answered = RaftService::new(raft.clone()).receive(parts).await.unwrap();

    assert_eq!(answered.response, Some(Response::Installed(put_vote(seen.vote))));
    cluster.end().await;
}

fn offer(vote: Vote, meta: &SnapshotMeta) -> Part {
    let vote = Some(put_vote(vote));
    let snapshot = Some(put_snapshot(meta));
    Part::Offer(SnapshotOffer { vote, snapshot, skipped_chunks: 0 })
}

/// All parts of a member's current snapshot.
async fn parts(raft: &Raft) -> Vec<Part> {
    let (meta, file) = raft.snapshots().get().unwrap();
    let (sender, mut sent) = mpsc::channel(64);
    let vote = Vote::new_committed(1, raft.peers().me());
    raft.snapshots().send(vote, meta, file, 0, sender).await.unwrap();
    let mut parts = Vec::new();
    while let Some(part) = sent.recv().await {
        parts.push(part);
    }
    assert!(parts.len() >= 3);
    parts
}

#[tokio::test(start_paused = true)]
async fn parts_of_two_snapshots_are_refused() {
    let mut cluster = Cluster::of(1, 15, limits()).await;
    let mut snapshots = Vec::new();
    for round in 0..2 {
        let before = cluster.raft(0).info().snapshot;
        fill(&cluster, 0, round, cluster.raft(0).info().last).await;
        eventually("another one", || cluster.raft(0).info().snapshot > before).await;
        snapshots.push(parts(cluster.raft(0)).await);
    }
    let first = &snapshots[0];
    let second = &snapshots[1];
    let ends = [first.len() - 1, second.len() - 1];
    let mixed: [Vec<&Part>; 6] = [
        first[..1].iter().chain(&second[1..]).collect(),
        first[..ends[0]].iter().chain(&second[ends[1]..]).collect(),
        first[..1].iter().chain(&second[..]).collect(),
        first[..ends[0]].iter().chain(&second[1..]).collect(),
        first[..2].iter().chain(&first[1..]).collect(),
        first[1..].iter().collect(),
    ];
    cluster.join(1).await;
    let raft = cluster.raft(1).clone();
    let peers = raft.peers();
    let server = RaftService::new(raft.clone());
    let install = async |parts: &[&Part]| {
        let parts = parts.iter().map(|part| Ok(peers.part(peers.me(), (*part).clone())));
        server.receive(futures::stream::iter(parts.collect::<Vec<_>>())).await
    };

    for (number, parts) in mixed.iter().enumerate() {
        let refused = install(parts).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::InvalidArgument, "{number}: {refused}");
        assert_eq!(std::fs::read_dir(cluster.dir(1).join("snapshots")).unwrap().count(), 0);
        assert_eq!((raft.info().snapshot, raft.snapshot().applied()), (None, 0), "{number}");
    }
    // The unmixed parts are accepted, so the mixture was the reason for the refusals.
    install(&second.iter().collect::<Vec<_>>()).await.unwrap();
    assert_eq!(get(&raft.snapshot(), "r1-0"), Some(vec![7; 300]));
    cluster.end().await;
}

/// A purge without a snapshot is a bug. It must not delete entries.
#[tokio::test(start_paused = true)]
async fn a_purge_without_a_snapshot_stops_the_store() {
    let cluster = Cluster::of(1, 13, Limits::default()).await;
    cluster.put(0, "kept", b"data").await;
    let raft = cluster.raft(0);
    let mut log = raft.0.log.clone();
    let last = log.last().unwrap();

    let purged = openraft::storage::RaftLogStorage::purge(&mut log, last).await;

    assert!(purged.is_err());
    let reason = until(raft.stopped(), Option::is_some).await;
    assert!(matches!(reason, Some(StopReason::Panicked { part: "log", .. })), "{reason:?}");
    let mut cluster = cluster;
    cluster.kill(0).await;
    cluster.start(0).await;
    let snapshot = cluster.read(0).await;
    assert_eq!(get(&snapshot, "kept"), Some(b"data".to_vec()));
    cluster.end().await;
}
