//! Members whose address changes.

use std::time::Duration;

use testkit::eventually;

use super::cluster::{Cluster, addr, node};
use super::damage::copy;
use super::membership::open_copy;
use super::{create, get, sealer, soon};
use crate::time::now;
use crate::types::Member;
use crate::{Lane, Limits, MembershipError, Options, ProposeError, Raft};

#[tokio::test(start_paused = true)]
async fn a_member_moves_to_another_address() {
    let mut cluster = Cluster::of(3, 26, Limits::default()).await;
    let leader = cluster.leader().await;
    let moved = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    cluster.kill(moved).await;

    cluster.raft(other).readdress(node(moved), addr(7), soon()).await.unwrap();
    let raft = Raft::open(cluster.options(moved), sealer()).await.unwrap();
    cluster.serve_at(moved, 7, raft);

    cluster.put(leader, "there", b"").await;
    let snapshot = cluster.read(moved).await;
    assert!(get(&snapshot, "there").is_some());
    cluster.end().await;
}

/// The member that stays has one entry more, so only it can be elected, but it does not know the
/// new address of the other member.
#[tokio::test(start_paused = true)]
async fn two_members_have_a_quorum_again_after_one_moved() {
    let mut cluster = Cluster::of(2, 34, Limits::default()).await;
    let stays = cluster.leader().await;
    let moves = 1 - stays;
    cluster.kill(moves).await;
    let group = create("uncommitted", b"");
    let deadline = now() + Duration::from_millis(200);
    let written = cluster.raft(stays).propose(Lane::Control, group, deadline).await;
    assert!(matches!(written, Err(ProposeError::Unknown { .. })), "{written:?}");
    let options = Options { addr: addr(7), ..cluster.options(moves) };
    let raft = Raft::open(options, sealer()).await.unwrap();
    cluster.serve_at(moves, 7, raft);
    let knows_both = || cluster.raft(moves).info().members.len() == 2;
    eventually("it has read its members", knows_both).await;

    cluster.raft(moves).announce_address(addr(7)).await.unwrap();

    cluster.put(moves, "after", b"").await;
    let id = cluster.raft(moves).info().member;
    let member = Member { node: node(moves), addr: addr(7) };
    cluster.raft(moves).add(id, member.clone(), soon()).await.unwrap();
    assert_eq!(cluster.raft(stays).info().members[&id], member);
    cluster.put(stays, "listed", b"").await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn the_new_address_of_a_copy_is_refused() {
    let mut cluster = Cluster::of(3, 35, Limits::default()).await;
    let original = (cluster.leader().await + 1) % 3;
    cluster.kill(original).await;
    copy(&cluster.dir(original), &cluster.dir(3));
    cluster.start(original).await;
    cluster.put(original, "both-run", b"").await;
    let member = open_copy(&mut cluster, original).await;

    let id = cluster.raft(original).info().member;
    let other = cluster.raft((original + 1) % 3);
    let refused = other.follow_address(id, member, soon()).await;

    assert!(matches!(refused, Err(MembershipError::Copy { .. })), "{refused:?}");
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn an_address_at_which_no_member_reaches_the_leader_is_refused() {
    let cluster = Cluster::of(3, 33, Limits::default()).await;
    let leader = cluster.leader().await;

    let refused = cluster.raft(leader).readdress(node(leader), addr(7), soon()).await;

    assert!(matches!(refused, Err(MembershipError::Unreachable { .. })), "{refused:?}");
    assert!(cluster.raft(leader).info().members.values().all(|member| member.addr != addr(7)));
    cluster.end().await;
}

/// Otherwise a copy of its disk could lead in the same term.
#[tokio::test(start_paused = true)]
async fn a_leader_that_restarts_at_another_address_needs_an_election() {
    let mut cluster = Cluster::of(1, 32, Limits::default()).await;
    let before = cluster.raft(0).info().term;
    cluster.kill(0).await;

    let options = Options { addr: addr(7), ..cluster.options(0) };
    let raft = Raft::open(options, sealer()).await.unwrap();
    cluster.serve_at(0, 7, raft);

    cluster.leader().await;
    assert_eq!(cluster.raft(0).info().term, before + 1);
    cluster.raft(0).readdress(node(0), addr(7), soon()).await.unwrap();
    cluster.end().await;
}
