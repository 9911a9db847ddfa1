//! Tests access to the service for other managers, over the real port.

use swarm_crypto::{Credentials, Identity};
use swarm_proto::v1::managers_client::ManagersClient;
use swarm_proto::v1::raft_client::RaftClient;
use swarm_types::{Change, ClusterId, Group, OpenSession, Timestamp};
use testkit::eventually;

use super::*;
use crate::testing::many::{Many, Seat, code};
use crate::testing::{World, certificate, credentials, key};

#[tokio::test]
async fn managers_that_join_are_members_and_know_each_other() {
    let many = Many::of(3).await;

    for seat in &many.seats {
        let core = &seat.manager.core;
        eventually("three managers", || core.managers().len() == 3).await;
        eventually("all are fit", || core.is_fit()).await;
        eventually("all are reached", || core.reachable().len() == 3).await;
    }
    many.admit(many.seats[2].node).await.unwrap();
    assert_eq!(many.leader().await.raft.info().voters.len(), 3, "asking again changes nothing");
    many.end().await;
}

/// Results of all calls between managers with these credentials.
async fn refusals(seat: &Seat, credentials: &Credentials) -> [Code; 4] {
    let raft = RaftClient::new(seat.to(credentials));
    let managers = ManagersClient::new(seat.to(credentials));
    let info = seat.raft.info();
    let to = info.member;
    let request = v1::RaftRequest { epoch: 1, from: 9, to, request: None };
    let part = v1::SnapshotPart { epoch: 1, from: 9, to, part: None };
    let admit = v1::AdmitRequest { member: 77, addr: seat.addr(), epoch: 1 };
    [
        code(raft.clone().call(request)).await,
        code(raft.clone().install(futures::stream::iter([part]))).await,
        code(managers.clone().admit(admit)).await,
        code(
            managers
                .clone()
                .report_heartbeats(v1::ReportHeartbeatsRequest { epoch: 1, ..Default::default() }),
        )
        .await,
    ]
}

#[tokio::test]
async fn only_managers_of_the_cluster_are_accepted_and_other_callers_change_nothing() {
    let mut many = Many::of(2).await;
    let worker = many.node(NodeRole::Worker).await;
    let removed = many.node(NodeRole::Worker).await;
    let until = Timestamp::now().after(Duration::from_secs(3600));
    many.change(Change::RemoveNode { node: removed, refuse_until: until }).await;
    let follower = many.follower().await;
    let before = follower.raft.info().members;
    let cluster = many.cluster;
    let foreign = Identity { node: worker, role: NodeRole::Manager, cluster: ClusterId::MIN };

    for (who, credentials, expected) in [
        ("a stranger", many.stranger(), Code::Unauthenticated),
        ("a worker", many.credentials(worker, NodeRole::Worker), Code::PermissionDenied),
        ("a demoted one", many.credentials(worker, NodeRole::Manager), Code::PermissionDenied),
        ("a removed one", many.credentials(removed, NodeRole::Manager), Code::PermissionDenied),
        ("another cluster's", many.credentials_of(foreign), Code::Unavailable),
    ] {
        assert_ne!(foreign.cluster, cluster);
        assert_eq!(refusals(follower, &credentials).await, [expected; 4], "{who}");
    }
    assert_eq!(follower.raft.info().members, before);
    many.end().await;
}

#[tokio::test]
async fn invalid_request_is_refused_with_its_code() {
    let many = Many::of(2).await;
    let leader = many.leader().await;
    let follower = many.follower().await;
    let to_leader = || ManagersClient::new(leader.to(&follower.credentials));
    let admit = |member, addr: &str, epoch| v1::AdmitRequest { member, addr: addr.into(), epoch };
    let report = |epoch, nodes| v1::ReportHeartbeatsRequest { epoch, nodes, ..Default::default() };
    let garbled = v1::HeardNode { node: vec![1; 3], ..Default::default() };
    let many_nodes = vec![v1::HeardNode { node: vec![0; 2 << 20], ..Default::default() }];
    let here = leader.addr();

    let codes = [
        code(to_leader().admit(admit(77, &here, 0))).await,
        code(to_leader().admit(admit(77, &here, 2))).await,
        code(to_leader().admit(admit(0, &here, 1))).await,
        code(to_leader().admit(admit(77, "", 1))).await,
        code(to_leader().admit(admit(77, &"x".repeat(300), 1))).await,
        code(to_leader().report_heartbeats(report(2, Vec::new()))).await,
        code(to_leader().report_heartbeats(report(1, vec![garbled]))).await,
        code(to_leader().report_heartbeats(report(1, many_nodes))).await,
        code(
            ManagersClient::new(follower.to(&leader.credentials))
                .report_heartbeats(report(1, vec![])),
        )
        .await,
    ];

    assert_eq!(
        codes,
        [
            Code::Aborted,
            Code::FailedPrecondition,
            Code::InvalidArgument,
            Code::InvalidArgument,
            Code::InvalidArgument,
            Code::FailedPrecondition,
            Code::InvalidArgument,
            Code::OutOfRange,
            Code::Unavailable,
        ]
    );
    many.end().await;
}

/// A wrong address must not add a member: a cluster of two would wait for a third that never votes.
#[tokio::test]
async fn a_newcomer_at_a_wrong_address_changes_no_membership() {
    let mut many = Many::of(2).await;
    let node = many.node(NodeRole::Manager).await;
    let before = many.leader().await.raft.info().members;
    let asked = &many.seats[0];
    let credentials = many.credentials(node, NodeRole::Manager);

    for addr in ["127.0.0.1:1", "no address", &many.seats[1].addr()] {
        let mut managers = ManagersClient::new(asked.to(&credentials));
        let request = v1::AdmitRequest { member: 77, addr: addr.to_owned(), epoch: 1 };
        let refused = managers.admit(request).await.unwrap_err();

        assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
        assert!(refused.message().contains("unreachable at"), "{refused}");
    }
    assert_eq!(many.leader().await.raft.info().members, before);
    many.end().await;
}

#[tokio::test]
async fn follower_is_fit_only_while_it_has_a_leader() {
    let mut many = Many::of(3).await;
    let follower = many.follower().await.node;
    let leader = many.leader().await.node;
    let third = many.nodes().into_iter().find(|it| ![leader, follower].contains(it)).unwrap();

    many.kill(third).await;
    let [core, leads] = [follower, leader].map(|node| many.of_node(node).manager.core.clone());
    let fit = || (core.is_fit() && leads.is_fit()).then_some(());
    eventually("two of three are fit", fit).await;
    let reached = || (core.reachable().len() == 2).then_some(());
    eventually("the dead one is not reached", reached).await;

    many.kill(leader).await;
    eventually("it notices", || !core.is_fit()).await;
    assert!(core.quorum_age().is_none_or(|age| age > core.raft.election_timeout()));
    many.end().await;
}

/// The leader checks every call with the certificate of its connection.
#[tokio::test]
async fn a_follower_goes_on_when_the_certificate_that_it_joined_with_has_expired() {
    let mut many = Many::of(1).await;
    let node = many.node(NodeRole::Manager).await;
    let changes = vec![Change::CreateNode(Box::new(crate::testing::manager(many.ids.draw())))];
    let write = Group { request: many.ids.draw(), expect: Vec::new(), changes };
    many.join(node).await;
    let leader = many.of_node(many.nodes()[0]);
    let seat = many.of_node(node);
    let core = &seat.manager.core;
    let soon = || Instant::now() + Duration::from_secs(20);
    let shows_for = |seconds| {
        let identity = Identity { node, role: NodeRole::Manager, cluster: many.cluster };
        let until = Timestamp::now().after(Duration::from_secs(seconds));
        let signed = many.certificate(identity, key(), until);
        seat.credentials.replace(&signed, &many.authority.cert).unwrap();
        signed.certificate.not_after
    };
    // The follower has no connections until it is a member. If its certificate expires before that,
    // it gets the next one.
    let mut until = shows_for(4);
    let mut tries = 1;
    let member = Member { node, addr: seat.addr() };
    while let Err(error) = leader.raft.add(seat.raft.info().member, member.clone(), soon()).await {
        assert!(tries < 5, "{error}");
        until = shows_for(4);
        tries += 1;
    }
    // On a slow machine the certificate may expire before that. The rest of the test is valid in
    // both cases.
    let is_over = || Timestamp::now() > until;
    eventually("it is fit", || core.is_fit() || is_over()).await;
    // Raft has its own connections.
    let _ = seat.raft.read(soon()).await;

    shows_for(3600);

    let heartbeat_since = || {
        let since = Timestamp::now().since(until);
        core.quorum_age().is_some_and(|age| age < since).then_some(())
    };
    eventually("the leader's word after the end of the first one", heartbeat_since).await;
    seat.raft.read(soon()).await.unwrap();
    crate::testing::many::write(&seat.raft, write).await;
    many.end().await;
}

/// Its own replica may not have applied the demotion yet.
#[tokio::test]
async fn a_node_that_is_not_to_stay_a_manager_is_not_let_in() {
    let mut world = World::new().await;
    let managers = Managers::new(world.core.clone(), credentials(&world));
    let before = world.core.raft.info().members;
    for (role, wanted) in
        [(NodeRole::Manager, NodeRole::Worker), (NodeRole::Worker, NodeRole::Manager)]
    {
        let mut node = crate::testing::manager(world.ids.draw());
        node.role = role;
        node.spec.role = wanted;
        let id = node.id;
        world.change(Change::CreateNode(Box::new(node))).await;

        // A caller of an earlier epoch must not get the advice to delete its store either.
        let request = v1::AdmitRequest { member: 77, addr: "127.0.0.1:1".to_owned(), epoch: 0 };
        let peer_certificate =
            Identity { node: id, role: NodeRole::Manager, cluster: world.cluster };
        let refused = managers.let_in(certificate(peer_certificate), request).await.unwrap_err();

        assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    }
    assert_eq!(world.core.raft.info().members, before);
}

/// A manager may still send heartbeats for an ended session, or with the clock of the previous
/// leader.
#[tokio::test]
async fn only_a_nodes_present_session_counts_and_only_on_this_leaders_clock() {
    let mut world = World::new().await;
    let node = world.node;
    let session_id = world.ids.draw();
    let over = world.ids.draw();
    let open = OpenSession {
        node,
        session: session_id,
        manager: node,
        boot_id: String::new(),
        description: Box::default(),
        addr: String::new(),
    };
    world.change(Change::OpenSession(Box::new(open))).await;
    let Leadership::Leader { incarnation: clock, .. } = *world.core.raft.leadership().borrow()
    else {
        panic!("it leads")
    };
    let managers = Managers::new(world.core.clone(), credentials(&world));
    let has_heartbeat = |of| world.core.sessions.liveness().age(&node, of, boot_time()).is_some();
    let report = |clock, of| {
        let node = field::put_id(node);
        let session = field::put_id(of);
        let nodes = vec![v1::HeardNode { node, session, ..Default::default() }];
        let request = v1::ReportHeartbeatsRequest { clock, as_of_ms: u64::MAX, epoch: 1, nodes };
        managers.hear(request).unwrap();
        (has_heartbeat(session_id), has_heartbeat(over))
    };

    assert_eq!(report(clock.wrapping_add(1), session_id), (false, false));
    assert_eq!(report(clock, over), (false, false));
    assert_eq!(report(clock, session_id), (true, false));
    assert_eq!(report(clock, over), (true, false), "it takes the place of nothing");
}
