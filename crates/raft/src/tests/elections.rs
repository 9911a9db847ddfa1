//! Elections and acknowledged writes while members and connections fail.

use std::io;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use testkit::eventually;
use tonic::Code;

use super::cluster::{Cluster, node, put, write};
use super::{create, get, soon, until};
use crate::disk::{Disk, Step, Witness};
use crate::rpc::message::{Append, put_vote_request, vote_result};
use crate::rpc::server::RaftService;
use crate::rpc::{Request, Response};
use crate::time::now;
use crate::types::Vote;
use crate::{ELECTION_TIMEOUT, Lane, Leadership, Limits, ProposeError, ReadError};

pub(super) fn leads(cluster: &Cluster, number: usize) -> bool {
    matches!(*cluster.raft(number).leadership().borrow(), Leadership::Leader { .. })
}

#[tokio::test(start_paused = true)]
async fn any_member_takes_writes_and_reads() {
    let cluster = Cluster::of(3, 1, Limits::default()).await;

    for number in 0..3 {
        cluster.put(number, &format!("by-{number}"), b"data").await;
        for reader in 0..3 {
            let snapshot = cluster.read(reader).await;
            let found = get(&snapshot, &format!("by-{number}"));
            assert_eq!(found.as_deref(), Some(&b"data"[..]), "{reader} reads what {number} wrote");
        }
    }
    let again = cluster.put(1, "by-0", b"data").await;
    assert!(again.replayed, "the same request has its first result");
    let stale = cluster.raft(1).stale();
    assert!(stale.age.is_some() && stale.index > 0, "{stale:?}");
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_has_applied_a_write_when_it_acknowledges_it() {
    let cluster = Cluster::of(3, 7, Limits::default()).await;
    let follower = cluster.raft((cluster.leader().await + 1) % 3);

    for round in 0..100 {
        let name = format!("by-a-follower-{round}");
        // The follower waits until it has applied the write, but not after the deadline.
        write(follower, create(&name, b""), Duration::from_secs(20)).await;
        assert!(get(&follower.snapshot(), &name).is_some(), "{name} does not show");
    }
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_killed_leader_is_replaced_and_returns() {
    let mut cluster = Cluster::of(3, 2, Limits::default()).await;
    for round in 0..3 {
        let old = cluster.leader().await;
        cluster.put(old, &format!("before-{round}"), b"").await;
        let term = cluster.raft(old).info().term;
        cluster.kill(old).await;
        let killed = now();

        let other = (old + 1) % 3;
        cluster.put(other, &format!("after-{round}"), b"").await;

        assert!(now() - killed < 2 * ELECTION_TIMEOUT, "{:?}", now() - killed);
        let next = cluster.leader().await;
        assert!(next != old && cluster.raft(next).info().term > term);
        cluster.start(old).await;
        let snapshot = cluster.read(old).await;
        assert!(get(&snapshot, &format!("after-{round}")).is_some());
    }
    cluster.end().await;
}

/// A new leader does not know which entries its followers have.
#[tokio::test(start_paused = true)]
async fn next_leader_sends_only_missing_entries() {
    let mut cluster = Cluster::of(3, 13, Limits::default()).await;
    let old = cluster.leader().await;
    let entries = 40;
    let size = 50_000;
    for number in 0..entries {
        cluster.put(old, &format!("large-{number}"), &vec![b'x'; size]).await;
    }
    let last = |number: usize| cluster.raft(number).info().last;
    eventually("all have all", || (0..3).all(|number| last(number) == last(old))).await;
    let before = cluster.net.carried();

    cluster.kill(old).await;
    cluster.put((old + 1) % 3, "after", b"").await;

    let log = entries * size;
    let carried = cluster.net.carried() - before;
    assert!(carried < log / 10, "{carried} bytes for a log of {log}");
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_partitioned_leader_is_replaced_and_returns() {
    let cluster = Cluster::of(3, 3, Limits::default()).await;
    let old = cluster.leader().await;
    let others: Vec<usize> = (0..3).filter(|it| *it != old).collect();

    cluster.isolate(&[old]);
    let lost = {
        let raft = cluster.raft(old).clone();
        let lease = now() + Duration::from_secs(1);
        tokio::spawn(async move { raft.propose(Lane::Control, create("lost", b""), lease).await })
    };
    eventually("the old leader gives up", || !leads(&cluster, old)).await;
    let next = cluster.leader_among(&others).await;
    assert!(!leads(&cluster, old));
    cluster.put(next, "kept", b"").await;
    let lost = lost.await.unwrap();
    assert!(matches!(lost, Err(ProposeError::Unknown { .. })), "{lost:?}");
    let refused = cluster.raft(old).propose(Lane::Control, create("no", b""), soon()).await;
    assert!(matches!(refused, Err(ProposeError::NotLeader { .. })), "{refused:?}");

    let read = cluster.raft(old).read(now() + Duration::from_secs(3)).await;
    let Err(ReadError::NoQuorum { reachable, .. }) = read else { panic!("{read:?}") };
    assert_eq!(reachable, [node(old)]);
    assert!(get(&cluster.raft(old).stale().snapshot, "kept").is_none());

    cluster.net.heal();
    let snapshot = cluster.read(old).await;
    assert!(get(&snapshot, "kept").is_some());
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_nothing_is_acknowledged() {
    let cluster = Cluster::of(5, 4, Limits::default()).await;
    cluster.isolate(&[0]);
    cluster.isolate(&[1]);
    cluster.isolate(&[2]);
    eventually("nobody leads", || (0..5).all(|number| !leads(&cluster, number))).await;

    let deadline = now() + Duration::from_millis(500);
    for number in 0..5 {
        let group = create(&format!("never-{number}"), b"");
        let result = cluster.raft(number).propose(Lane::Control, group, deadline).await;
        assert!(result.is_err(), "{number}: {result:?}");
    }
    let read = cluster.raft(3).read(soon()).await;
    let Err(ReadError::NoQuorum { mut reachable, missing, .. }) = read else { panic!("{read:?}") };
    reachable.sort_unstable();
    let mut pair = [node(3), node(4)];
    pair.sort_unstable();
    assert_eq!(reachable, pair);
    assert!(missing.len() == 3 && (0..3).all(|it| missing.contains(&node(it))), "{missing:?}");

    cluster.net.heal();
    cluster.put(3, "again", b"").await;
    cluster.end().await;
}

/// The old leader can send but not receive.
#[tokio::test(start_paused = true)]
async fn a_leader_that_receives_nothing_is_replaced() {
    let cluster = Cluster::of(3, 5, Limits::default()).await;
    let old = cluster.leader().await;
    let others: Vec<usize> = (0..3).filter(|it| *it != old).collect();
    for other in &others {
        cluster.net.cut(*other, old);
    }

    eventually("it knows", || !leads(&cluster, old)).await;
    let refused = cluster.raft(old).propose(Lane::Control, create("no", b""), soon()).await;
    assert!(matches!(refused, Err(ProposeError::NotLeader { .. })), "{refused:?}");
    let next = cluster.leader_among(&others).await;
    put(cluster.raft(next), "without it", b"").await;

    cluster.net.heal();
    put(cluster.raft(old), "yes", b"").await;
    cluster.end().await;
}

/// A disk whose syncs wait while its gate is closed.
#[derive(Debug, Default)]
pub(super) struct Gate {
    closed: Mutex<bool>,
    moved: Condvar,
}

impl Gate {
    pub(super) fn set(&self, closed: bool) {
        *self.closed.lock().unwrap() = closed;
        self.moved.notify_all();
    }
}

impl Witness for Gate {
    fn before(&self, step: Step, _: &Path) -> io::Result<()> {
        if matches!(step, Step::SyncData) {
            let closed = self.closed.lock().unwrap();
            drop(self.moved.wait_while(closed, |closed| *closed).unwrap());
        }
        Ok(())
    }
}

/// The followers commit without the leader's disk, until the queue of its log is full.
#[tokio::test(start_paused = true)]
async fn a_leader_whose_disk_hangs_is_replaced_and_follows() {
    let mut cluster = Cluster::of(3, 10, Limits::default()).await;
    let gates: [Arc<Gate>; 3] = Default::default();
    for (number, gate) in gates.iter().enumerate() {
        cluster.kill(number).await;
        cluster.start_on(Disk::seen_by(gate.clone()), number).await;
    }
    cluster.put(0, "before", b"").await;
    let old = cluster.leader().await;
    let others: Vec<usize> = (0..3).filter(|it| *it != old).collect();

    gates[old].set(true);
    let mut acknowledged = Vec::new();
    let begun = loop {
        let name = format!("begun-{}", acknowledged.len());
        match cluster.raft(old).propose(Lane::Control, create(&name, b""), soon()).await {
            Ok(_) => acknowledged.push(name),
            Err(_) => break name,
        }
        assert!(acknowledged.len() < 20, "the queue has no limit");
    };
    let next = cluster.leader_among(&others).await;
    put(cluster.raft(next), "without it", b"").await;
    eventually("it leads no more before its disk moves again", || !leads(&cluster, old)).await;

    gates[old].set(false);
    let snapshot = cluster.read(old).await;
    assert!(get(&snapshot, "without it").is_some());
    assert!(acknowledged.iter().all(|name| get(&snapshot, name).is_some()));
    // A retry returns the first result.
    put(cluster.raft(old), &begun, b"").await;
    assert!(get(&cluster.read(next).await, &begun).is_some());
    cluster.end().await;
}

/// Members send their requests again after each timeout.
#[tokio::test(start_paused = true)]
async fn a_member_whose_disk_hangs_refuses_requests_when_64_wait() {
    let gate = Arc::new(Gate::default());
    let cluster = Cluster::on(vec![Disk::seen_by(gate.clone())], 14, Limits::default()).await;
    let raft = cluster.raft(0);
    let server = RaftService::new(raft.clone());
    let vote = Vote::new_committed(9, 9);
    let last = raft.0.log.last();
    let entries =
        AppendEntriesRequest { vote, prev_log_id: last, entries: Vec::new(), leader_commit: last };
    let request =
        Request::from(Append { entries, has_quorum: true, lease: Duration::ZERO, now: None });
    let refuses = || {
        let request = raft.peers().request(raft.peers().me(), request.clone());
        let answered = server.answer(node(0), request).now_or_never();
        answered.is_some_and(|it| it.is_err_and(|why| why.code() == Code::ResourceExhausted))
    };

    gate.set(true);
    eventually("no more may wait", || (0..100).any(|_| refuses())).await;

    gate.set(false);
    eventually("they are answered", || !refuses()).await;
    cluster.end().await;
}

/// Leases of ten minutes block all other elections, so a new leader proves the transfer.
#[tokio::test(start_paused = true)]
async fn transfer_does_not_wait_for_the_lease() {
    let cluster = Cluster::of(5, 15, Limits::default()).await;
    let old = cluster.leader().await;
    // No append replaces a lease that begins later.
    let later = tokio::time::Instant::now() + Duration::from_secs(600);
    (0..5).for_each(|number| cluster.raft(number).granted_lease().grant(later, Duration::ZERO));
    (0..5).for_each(|number| cluster.stop_election_timer(number));
    let transferee = (old + 1) % 5;

    cluster.raft(old).transfer_leadership(node(transferee), soon()).await.unwrap();

    assert!(!leads(&cluster, old));
    assert_eq!(cluster.leader().await, transferee);
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn transfer_passes_over_a_member_that_has_just_ended() {
    let mut cluster = Cluster::of(3, 17, Limits::default()).await;
    let old = cluster.leader().await;
    let mut others = [(old + 1) % 3, (old + 2) % 3];
    others.sort_by_key(|number| cluster.raft(*number).info().member);
    (0..3).for_each(|number| cluster.stop_election_timer(number));
    cluster.read(others[0]).await;
    cluster.kill(others[0]).await;

    assert_eq!(cluster.hand_over(old).await, others[1]);
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn lost_transfer_is_followed_by_an_election() {
    let cluster = Cluster::of(2, 18, Limits::default()).await;
    let old = cluster.leader().await;
    let raft = cluster.raft(old);
    let term = cluster.raft(old).info().term;

    raft.0.transfer.send_modify(|it| it.resigned = Some(term));
    raft.openraft().trigger().transfer_leader(0).await.unwrap();

    cluster.put(old, "after", b"").await;
    assert!(raft.info().term > term);
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn all_members_may_restart_one_after_the_other_and_at_once() {
    let mut cluster = Cluster::of(3, 11, Limits::default()).await;
    let mut written = Vec::new();
    for round in 0..2 {
        for number in 0..3 {
            cluster.kill(number).await;
            let name = format!("without-{number}-{round}");
            cluster.put((number + 1) % 3, &name, b"").await;
            written.push(name);
            cluster.start(number).await;
        }
        for number in 0..3 {
            cluster.kill(number).await;
        }
        for number in [2, 0, 1] {
            cluster.start(number).await;
        }
        let name = format!("together-{round}");
        cluster.put(round, &name, b"").await;
        written.push(name);
    }
    for number in 0..3 {
        let snapshot = cluster.read(number).await;
        for name in &written {
            assert!(get(&snapshot, name).is_some(), "{name} at {number}");
        }
    }
    cluster.end().await;
}

/// The commit index on its disk is older than its last acknowledgement.
#[tokio::test(start_paused = true)]
async fn restarted_leader_serves_acknowledged_writes() {
    let mut cluster = Cluster::of(3, 9, Limits::default()).await;
    for round in 0..2 {
        let old = cluster.leader().await;
        let follower = (old + 1) % 3;
        let name = format!("acknowledged-{round}");
        cluster.put(old, &name, b"").await;

        cluster.kill(old).await;
        cluster.start(old).await;

        for reader in [follower, old] {
            let snapshot = cluster.read(reader).await;
            assert!(get(&snapshot, &name).is_some(), "{name} does not show at {reader}");
        }
    }
    cluster.end().await;
}

/// Two of five members can reach each other: the leader has no quorum.
#[tokio::test(start_paused = true)]
async fn a_follower_is_up_to_date_only_if_its_leader_has_a_quorum() {
    let cluster = Cluster::of(5, 8, Limits::default()).await;
    let old = cluster.leader().await;
    let others: Vec<usize> = (0..5).filter(|it| *it != old).collect();
    let age = |number: usize| cluster.raft(number).stale().age.unwrap_or(Duration::MAX);
    eventually("the leader is heard", || age(others[0]) < Duration::from_millis(500)).await;

    cluster.isolate(&[old, others[0]]);

    let lease = Duration::from_millis(900);
    eventually("it is out of date", || age(others[0]) > 2 * lease).await;
    let next = cluster.leader_among(&others[1..]).await;
    eventually("the rest goes on", || age(others[1]).max(age(next)) < lease).await;
    cluster.net.heal();
    eventually("it comes back", || age(others[0]) < lease).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_group_is_written_only_in_the_term_it_depends_on() {
    let cluster = Cluster::of(3, 6, Limits::default()).await;
    let old = cluster.leader().await;
    let led = *cluster.raft(old).leadership().borrow();
    let propose = |number: usize, name: &str| {
        let raft = cluster.raft(number).clone();
        let group = create(name, b"");
        async move { raft.propose_as(led, Lane::Control, group, soon()).await }
    };
    propose(old, "mine").await.unwrap();

    cluster.hand_over(old).await;

    for number in 0..3 {
        let refused = propose(number, "late").await;
        assert!(matches!(refused, Err(ProposeError::NotLeader { .. })), "{number}: {refused:?}");
    }
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn partitioned_follower_forgets_its_leader_and_keeps_its_term() {
    let cluster = Cluster::of(3, 31, Limits::default()).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let raft = cluster.raft(follower);
    let term = cluster.raft(leader).info().term;
    eventually("it knows that it votes", || raft.votes()).await;

    cluster.isolate(&[follower]);
    cluster.net.reset(follower, other);

    until(raft.leadership(), |it| *it == Leadership::Follower { leader: None }).await;
    eventually("it has asked for votes twice", || cluster.net.resets(follower, other) >= 2).await;
    let refused = raft.propose(Lane::Control, create("no", b""), soon()).await;
    assert!(matches!(refused, Err(ProposeError::NotLeader { leader: None })), "{refused:?}");
    assert_eq!(raft.info().term, term);
    cluster.net.heal();
    cluster.put(follower, "back", b"").await;
    cluster.end().await;
}

/// The follower's own lease would be shorter.
#[tokio::test(start_paused = true)]
async fn a_follower_respects_the_lease_in_the_appends_of_its_leader() {
    let cluster = Cluster::of(3, 16, Limits::default()).await;
    let follower = (cluster.leader().await + 1) % 3;
    let raft = cluster.raft(follower);
    let other = (follower + 1) % 3;
    eventually("it knows that it votes", || raft.votes()).await;
    cluster.isolate(&[follower]);
    cluster.net.reset(follower, other);
    let term = raft.info().term;
    let has_stood = || cluster.net.resets(follower, other) > 0;
    let grant = |lease| raft.granted_lease().grant(tokio::time::Instant::now(), lease);
    let request = put_vote_request(&VoteRequest::new(Vote::new(term + 9, 9), raft.0.log.last()));
    let request = raft.peers().request(raft.peers().me(), request);

    grant(Duration::from_secs(60));
    tokio::time::sleep(Duration::from_secs(5)).await;
    let answer = RaftService::new(raft.clone()).answer(node(0), request).await.unwrap();

    let Some(Response::Vote(vote)) = answer.response else { panic!("{answer:?}") };
    assert!(!vote_result(vote).unwrap().vote_granted);
    assert!(!has_stood());
    grant(Duration::ZERO);
    eventually("it stands once the lease is over", has_stood).await;
    cluster.end().await;
}
