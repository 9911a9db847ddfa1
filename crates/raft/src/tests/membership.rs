//! Adding, removing and replacing members.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use openraft::rt::WatchReceiver as _;
use testkit::eventually;
use tokio::time::timeout_at;

use super::cluster::{Cluster, addr, node, put};
use super::damage::copy;
use super::{create, get, sealer, soon};
use crate::membership::matched;
use crate::rpc::{Request, Response};
use crate::time::now;
use crate::types::{Member, Vote};
use crate::{ELECTION_TIMEOUT, Limits, MembershipError, Options, Raft};

#[tokio::test(start_paused = true)]
async fn members_come_and_go_while_others_write() {
    let mut cluster = Cluster::of(1, 21, Limits::default()).await;
    let stop = Arc::new(AtomicBool::new(false));
    let written = Arc::new(AtomicUsize::new(0));
    let writer = {
        let raft = cluster.raft(0).clone();
        let stop = stop.clone();
        let written = written.clone();
        tokio::spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                let number = written.load(Ordering::Relaxed);
                put(&raft, &format!("load-{number}"), b"").await;
                written.fetch_add(1, Ordering::Relaxed);
            }
        })
    };
    for number in 1..5 {
        cluster.join(number).await;
        cluster.add(number).await;
    }
    assert_eq!(cluster.raft(0).info().voters.len(), 5);
    for gone in [4, 3] {
        cluster.raft(1).remove(node(gone), soon()).await.unwrap();
        cluster.raft(1).remove(node(gone), soon()).await.unwrap();
        cluster.kill(gone).await;
    }
    stop.store(true, Ordering::Relaxed);
    writer.await.unwrap();

    let info = cluster.raft(cluster.leader().await).info();
    assert_eq!((info.voters.len(), info.members.len()), (3, 3));
    for number in 0..3 {
        let snapshot = cluster.read(number).await;
        for count in 0..written.load(Ordering::Relaxed) {
            assert!(get(&snapshot, &format!("load-{count}")).is_some(), "load-{count}");
        }
    }
    cluster.end().await;
}

/// A cluster of two needs both stores. If the second could not be opened again, the cluster would
/// never have a quorum.
#[tokio::test(start_paused = true)]
async fn the_store_of_a_voter_can_be_opened_again() {
    let mut cluster = Cluster::of(1, 27, Limits::default()).await;
    cluster.join(1).await;
    let ready = |cluster: &Cluster| {
        let peers = cluster.raft(0).peers().clone();
        let id = cluster.raft(1).info().member;
        let member = Member { node: node(1), addr: addr(1) };
        async move { peers.call(id, &member, Request::Ready(()), Duration::from_secs(2)).await }
    };
    let refused = ready(&cluster).await.unwrap();
    assert!(matches!(refused, Response::Error(_)), "its log does not contain it");

    cluster.add(1).await;

    let taken = ready(&cluster).await.unwrap();
    assert!(matches!(taken, Response::Done(())), "{taken:?}");
    cluster.kill(1).await;
    cluster.start(1).await;
    cluster.put(0, "on", b"").await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_removed_leader_transfers_its_leadership_first() {
    let cluster = Cluster::of(3, 22, Limits::default()).await;
    let old = cluster.leader().await;

    let began = now();
    cluster.raft(old).remove(node(old), soon()).await.unwrap();
    assert!(now() - began < ELECTION_TIMEOUT, "{:?}", now() - began);

    let others: Vec<usize> = (0..3).filter(|it| *it != old).collect();
    let next = cluster.leader_among(&others).await;
    assert_eq!(cluster.raft(next).info().voters.len(), 2);
    cluster.put(next, "after", b"").await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn leadership_is_transferred_before_an_election_timeout() {
    let cluster = Cluster::of(3, 23, Limits::default()).await;
    let old = cluster.leader().await;

    let began = now();
    cluster.hand_over(old).await;
    cluster.put((old + 1) % 3, "after", b"").await;

    assert!(now() - began < ELECTION_TIMEOUT, "{:?}", now() - began);
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_chosen_member_becomes_the_leader() {
    let cluster = Cluster::of(3, 36, Limits::default()).await;
    let old = cluster.leader().await;
    let next = (old + 1) % 3;
    let other = (old + 2) % 3;

    let refused = cluster.raft(other).transfer_leadership(node(7), soon()).await;
    cluster.raft(other).transfer_leadership(node(next), soon()).await.unwrap();

    assert!(matches!(refused, Err(MembershipError::NotVoter { .. })), "{refused:?}");
    assert_eq!(cluster.leader().await, next);
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_change_without_a_quorum_is_refused_and_changes_nothing() {
    let mut cluster = Cluster::of(3, 24, Limits::default()).await;
    let leader = cluster.leader().await;
    let dead = (leader + 1) % 3;
    let alive = (leader + 2) % 3;
    cluster.kill(dead).await;
    eventually("it is missed", || cluster.raft(leader).info().reachable.len() == 2).await;

    let refused = cluster.raft(leader).remove(node(alive), soon()).await;

    let Err(MembershipError::Quorum { reachable, needed: 2 }) = refused else {
        panic!("{refused:?}")
    };
    assert_eq!(reachable, [node(leader)]);
    assert_eq!(cluster.raft(leader).info().voters.len(), 3);
    cluster.raft(leader).remove(node(dead), soon()).await.unwrap();
    cluster.raft(leader).remove(node(alive), soon()).await.unwrap();
    let last = cluster.raft(leader).remove(node(leader), soon()).await;
    assert!(matches!(last, Err(MembershipError::LastManager)), "{last:?}");
    cluster.put(leader, "alone", b"").await;
    cluster.end().await;
}

/// After a pause of the leader's process, no answer is recent.
#[tokio::test(start_paused = true)]
async fn a_leader_waits_for_answers_after_a_pause_before_it_refuses_a_change() {
    let cluster = Cluster::of(3, 26, Limits::default()).await;
    let raft = cluster.raft(0);

    // This forgets all earlier answers.
    drop(raft.peers().reachable(Duration::ZERO));
    let removed = raft.remove(node(2), soon()).await;

    assert!(removed.is_ok(), "{removed:?}");
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_with_a_deleted_store_is_replaced() {
    let mut cluster = Cluster::of(3, 25, Limits::default()).await;
    let leader = cluster.leader().await;
    let wiped = (leader + 1) % 3;
    cluster.put(leader, "before", b"data").await;
    let old = cluster.raft(wiped).info().member;
    cluster.kill(wiped).await;
    std::fs::remove_dir_all(cluster.dir(wiped)).unwrap();

    cluster.join(wiped).await;
    let new = cluster.raft(wiped).info().member;
    let member = Member { node: node(wiped), addr: addr(wiped) };
    cluster.raft(leader).add(new, member, soon()).await.unwrap();

    let info = cluster.raft(leader).info();
    assert_ne!(old, new);
    assert!(info.voters.contains(&new) && !info.members.contains_key(&old), "{info:?}");
    let snapshot = cluster.read(wiped).await;
    assert_eq!(get(&snapshot, "before"), Some(b"data".to_vec()));
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_member_that_does_not_answer_is_not_added() {
    let mut cluster = Cluster::of(2, 27, Limits::default()).await;
    cluster.join(2).await;
    let id = cluster.raft(2).info().member;
    let before = cluster.raft(0).info().members;

    // An address without a server, the address of another member, and a wrong raft id.
    for (id, at) in [(id, 7), (id, 0), (id ^ 1, 2)] {
        let member = Member { node: node(2), addr: addr(at) };
        let refused = cluster.raft(1).add(id, member, soon()).await;

        assert!(matches!(refused, Err(MembershipError::Unreachable { .. })), "{refused:?}");
        assert_eq!(cluster.raft(0).info().members, before);
    }
    cluster.add(2).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn all_members_publish_a_new_member() {
    let mut cluster = Cluster::of(2, 29, Limits::default()).await;
    let mut watchers = [cluster.raft(0).members(), cluster.raft(1).members()];

    cluster.join(2).await;
    cluster.add(2).await;

    for watchers in &mut watchers {
        let members = watchers.wait_for(|members| members.values().any(|it| it.addr == addr(2)));
        assert_eq!(timeout_at(soon().into(), members).await.unwrap().unwrap().len(), 3);
    }
    cluster.end().await;
}

/// Wrong epoch, wrong raft id, and a caller that is not a member.
#[tokio::test(start_paused = true)]
async fn a_request_for_another_member_is_refused() {
    use openraft::raft::{AppendEntriesRequest, VoteRequest};
    use swarm_proto::v1::{Propose, RaftRequest};

    use crate::rpc::message::{Append, put_vote_request};
    use crate::rpc::server::RaftService;

    let cluster = Cluster::of(1, 28, Limits::default()).await;
    let raft = cluster.raft(0);
    let server = RaftService::new(raft.clone());
    let me = raft.info().member;
    let group = create("forged", b"");
    let group = Some(group.as_ref().into());
    let propose = Request::Propose(Propose { is_status: false, group, timeout_ms: 5000 });
    let request = |epoch, to| RaftRequest { epoch, from: 9, to, request: Some(propose.clone()) };
    let applied = raft.info().applied;

    for (caller, request, code) in [
        (node(0), request(2, me), tonic::Code::FailedPrecondition),
        (node(0), request(1, me ^ 1), tonic::Code::FailedPrecondition),
        (node(5), request(1, me), tonic::Code::PermissionDenied),
    ] {
        let refused = server.answer(caller, request).await.unwrap_err();
        assert_eq!(refused.code(), code, "{refused}");
    }
    let entries = AppendEntriesRequest {
        vote: Vote::new(9, 9),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    let append = Append { entries, has_quorum: true, lease: Duration::ZERO, now: None };
    let vote = put_vote_request(&VoteRequest::new(Vote::new_committed(9, 9), None));
    for invalid in [None, Some(append.into()), Some(vote)] {
        let invalid = RaftRequest { request: invalid, ..request(1, me) };
        let refused = server.answer(node(0), invalid).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::InvalidArgument, "{refused}");
    }
    assert_eq!(raft.info().applied, applied);
    cluster.end().await;
}

/// The member started an election as it was partitioned, and would return with a higher term.
#[tokio::test(start_paused = true)]
async fn a_removed_voter_needs_a_new_raft_id() {
    let mut cluster = Cluster::of(4, 27, Limits::default()).await;
    let leader = cluster.leader().await;
    let removed = (leader + 1) % 4;
    let number = cluster.raft(removed).info().member;
    eventually("it knows that it votes", || cluster.raft(removed).votes()).await;
    cluster.isolate(&[removed]);
    cluster.raft(leader).remove(node(removed), soon()).await.unwrap();
    let before = cluster.raft(leader).info().term;
    cluster.raft(removed).openraft().trigger().elect(false).await.unwrap();
    eventually("it stood", || cluster.raft(removed).info().term > before).await;
    cluster.net.heal();

    let member = Member { node: node(removed), addr: addr(removed) };
    for asked in (0..4).filter(|it| *it != removed) {
        let again = cluster.raft(asked).add(number, member.clone(), soon()).await;
        assert!(matches!(again, Err(MembershipError::Removed { .. })), "{again:?}");
    }
    cluster.kill(removed).await;
    std::fs::remove_dir_all(cluster.dir(removed)).unwrap();
    cluster.join(removed).await;
    let number = cluster.raft(removed).info().member;
    cluster.raft(leader).add(number, member, soon()).await.unwrap();

    cluster.put(removed, "in-peace", b"").await;
    for number in 0..4 {
        assert_eq!(cluster.raft(number).info().term, before, "{number} was disturbed");
    }
    cluster.end().await;
}

/// Opens the copy of a member's store as number 3. Returns it with its new address.
pub(super) async fn open_copy(cluster: &mut Cluster, of: usize) -> Member {
    let options = Options { node: node(of), ..cluster.options(3) };
    let raft = Raft::open(options, sealer()).await.unwrap();
    // The copy starts no election, so that its refusal is due to its address only.
    raft.openraft().runtime_config().elect(false);
    cluster.serve(3, raft);
    Member { node: node(of), addr: addr(3) }
}

/// Counted as one member, the two would commit entries that neither of them has all of.
#[tokio::test(start_paused = true)]
async fn copy_of_member_does_not_replace_it() {
    // A copy of a follower in a cluster of three, and of the leader in a cluster of one.
    for members in [3, 1] {
        let mut cluster = Cluster::of(members, 30, Limits::default()).await;
        let original = (cluster.leader().await + 1) % members;
        cluster.kill(original).await;
        copy(&cluster.dir(original), &cluster.dir(3));
        cluster.start(original).await;
        cluster.put(original, "both-run", b"").await;
        let member = open_copy(&mut cluster, original).await;
        let before = cluster.raft(0).info().members;

        let id = cluster.raft(original).info().member;
        for asked in 0..members {
            let refused = cluster.raft(asked).add(id, member.clone(), soon()).await;
            let Err(MembershipError::Copy { addr: there, .. }) = refused else {
                panic!("{refused:?}")
            };
            assert_eq!(there, addr(original));
        }

        assert_eq!(cluster.raft(0).info().members, before);
        cluster.end().await;
    }
}

/// The old image lacks entries that were committed with the help of this member.
#[tokio::test(start_paused = true)]
async fn an_old_image_of_a_member_at_another_address_is_refused() {
    let mut cluster = Cluster::of(3, 31, Limits::default()).await;
    let leader = cluster.leader().await;
    let moved = (leader + 1) % 3;
    cluster.kill(moved).await;
    copy(&cluster.dir(moved), &cluster.dir(3));
    cluster.start(moved).await;
    for number in 0..9 {
        cluster.put(leader, &format!("newer-{number}"), b"").await;
    }
    let last = cluster.raft(leader).info().last;
    let leading = cluster.raft(leader).openraft().metrics();
    let id = cluster.raft(moved).info().member;
    eventually("it has them", || matched(&leading.borrow_watched(), id) > last).await;
    cluster.kill(moved).await;

    let member = open_copy(&mut cluster, moved).await;
    let refused = cluster.raft(leader).add(id, member, soon()).await;

    assert!(matches!(refused, Err(MembershipError::Copy { .. })), "{refused:?}");
    cluster.end().await;
}

/// The restored leader does not know the later members, and must not make them delete their stores.
#[tokio::test(start_paused = true)]
async fn a_restored_leader_refuses_members_with_newer_entries() {
    let mut cluster = Cluster::of(1, 28, Limits::default()).await;
    let image = cluster.dir(0).with_extension("image");
    cluster.kill(0).await;
    copy(&cluster.dir(0), &image);
    cluster.start(0).await;
    cluster.join(1).await;
    cluster.add(1).await;
    cluster.put(0, "newer", b"").await;
    eventually("the second has it", || get(&cluster.raft(1).snapshot(), "newer").is_some()).await;

    cluster.kill(0).await;
    std::fs::remove_dir_all(cluster.dir(0)).unwrap();
    copy(&image, &cluster.dir(0));
    // Otherwise the second member could be elected and send its newer entries.
    cluster.isolate(&[0]);
    cluster.start(0).await;
    for number in 0..50 {
        cluster.put(0, &format!("since-{number}"), b"").await;
    }
    let applied = |number: usize| cluster.raft(number).info().applied;
    assert!(applied(0) > applied(1), "how much either has does not tell");
    cluster.net.heal();

    let number = cluster.raft(1).info().member;
    let member = Member { node: node(1), addr: addr(1) };
    let asked = cluster.raft(0).add(number, member, soon()).await;
    assert!(matches!(asked, Err(MembershipError::Ahead { .. })), "{asked:?}");
    cluster.end().await;
}
