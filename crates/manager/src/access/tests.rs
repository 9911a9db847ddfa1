//! Tests access by certificate, key and vouchers.

use swarm_crypto::Identity;
use swarm_types::{Change, Timestamp};
use tonic::Code;

use super::*;
use crate::testing::{World, certificate, key};

/// A request from a caller with this certificate.
fn by(identity: Identity) -> Request<()> {
    with(certificate(identity), &[])
}

/// A request with this certificate and these vouchers.
fn with(certificate: Certificate, vouchers: &[Voucher]) -> Request<()> {
    let addr = ([127, 0, 0, 1], 1).into();
    let certificate = Some(certificate);
    let mut request = Request::new(());
    request.extensions_mut().insert(Peer { addr, certificate, vouchers: vouchers.into() });
    request
}

#[tokio::test]
async fn the_lower_role_counts_and_strangers_are_turned_away() {
    let mut world = World::new().await;
    let node = world.node;
    let cluster = world.cluster;
    let as_manager = Identity { node, role: NodeRole::Manager, cluster };
    let as_worker = Identity { role: NodeRole::Worker, ..as_manager };
    let removed = Identity { node: world.ids.draw(), ..as_manager };
    let foreign = Identity { cluster: world.ids.draw(), ..as_manager };
    let mut worker = crate::testing::manager(world.ids.draw());
    worker.role = NodeRole::Worker;
    worker.spec.role = NodeRole::Worker;
    let demoted = Identity { node: worker.id, ..as_manager };
    world.change(Change::CreateNode(Box::new(worker))).await;
    let snapshot = world.core.raft.snapshot();

    let role = |identity| judge(&certificate(identity), &snapshot).map(|(_, role)| role);

    assert_eq!(role(as_manager).unwrap(), NodeRole::Manager);
    assert_eq!(role(as_worker).unwrap(), NodeRole::Worker);
    assert_eq!(role(demoted).unwrap(), NodeRole::Worker);
    assert_eq!(role(removed).unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(role(foreign).unwrap_err().code(), Code::PermissionDenied);
    let empty = swarm_state::State::new().snapshot();
    assert_eq!(judge(&certificate(as_worker), &empty).unwrap_err().code(), Code::Unavailable);
}

#[tokio::test]
async fn a_certificate_alone_makes_no_manager_also_where_a_replica_may_be_behind() {
    let mut world = World::new().await;
    let demoted = world.ids.draw();
    let removed = world.ids.draw();
    for id in [demoted, removed] {
        let mut worker = crate::testing::manager(id);
        worker.role = NodeRole::Worker;
        worker.spec.role = NodeRole::Worker;
        world.change(Change::CreateNode(Box::new(worker))).await;
    }
    let refuse_until = Timestamp::now();
    world.change(Change::RemoveNode { node: removed, refuse_until }).await;
    let cluster = world.cluster;
    let newcomer = world.ids.draw();
    let of = |node, role| Identity { node, role, cluster };
    let foreign = Identity { cluster: world.ids.draw(), ..of(newcomer, NodeRole::Manager) };
    let snapshot = world.core.raft.snapshot();
    let is_accepted = |identity, replica| manager(&by(identity), &snapshot, replica).is_ok();

    for (who, identity, unknown, fresh) in [
        ("a manager", of(world.node, NodeRole::Manager), true, true),
        ("an unknown manager", of(newcomer, NodeRole::Manager), false, false),
        ("an unknown worker", of(newcomer, NodeRole::Worker), false, false),
        ("one that was or is to be demoted", of(demoted, NodeRole::Manager), false, false),
        ("one that was removed", of(removed, NodeRole::Manager), false, false),
        ("another cluster's", foreign, false, false),
    ] {
        assert_eq!(is_accepted(identity, Freshness::Unknown), unknown, "{who}, by one behind");
        assert_eq!(is_accepted(identity, Freshness::Fresh), fresh, "{who}");
    }
    // A node that gets this error permanently stops its tasks.
    let is_refused_as_removed = |node| {
        let refused = judge(&certificate(of(node, NodeRole::Worker)), &snapshot).unwrap_err();
        refused.metadata().contains_key(NODE_REMOVED)
    };
    assert_eq!([removed, newcomer].map(is_refused_as_removed), [true, false]);
}

/// Every former manager has the authority's key, and can sign any certificate for itself.
#[tokio::test]
async fn a_key_that_a_replica_does_not_know_needs_the_voucher_of_a_manager_that_it_knows() {
    let mut world = World::new().await;
    let snapshot = world.core.raft.snapshot();
    let applied = snapshot.applied();
    let known = key().fingerprint();
    let [new, between, stranger] = [7, 8, 9].map(|byte| Fingerprint([byte; 32]));
    let voucher = |by, key, as_of| Voucher { by, key, as_of };
    let cluster = world.cluster;
    let is_accepted = |node, vouchers: &[Voucher], replica| {
        let identity = Identity { node, role: NodeRole::Manager, cluster };
        let peer_certificate = Certificate { fingerprint: new, ..certificate(identity) };
        manager(&with(peer_certificate, vouchers), &snapshot, replica)
            .map(drop)
            .map_err(|it| it.code())
    };
    let refused = Err(Code::Unauthenticated);

    for node in [world.node, world.ids.draw()] {
        for (vouchers, expected) in [
            (&[][..], refused),
            (&[voucher(known, new, applied + 1)], Ok(())),
            (&[voucher(known, new, applied)], refused),
            (&[voucher(stranger, new, applied + 1)], refused),
            (&[voucher(known, stranger, applied + 1)], refused),
            (&[voucher(new, new, applied + 1)], refused),
            (&[voucher(between, new, applied + 2), voucher(known, between, applied + 1)], Ok(())),
        ] {
            assert_eq!(is_accepted(node, vouchers, Freshness::Unknown), expected, "{vouchers:?}");
            assert!(is_accepted(node, vouchers, Freshness::Fresh).is_err(), "{vouchers:?}");
        }
    }
}

#[tokio::test]
async fn a_server_needs_the_key_of_the_manager_that_is_called() {
    let mut world = World::new().await;
    let mut worker = crate::testing::manager(world.ids.draw());
    worker.role = NodeRole::Worker;
    worker.spec.role = NodeRole::Worker;
    let demoted = worker.id;
    world.change(Change::CreateNode(Box::new(worker))).await;
    let snapshot = world.core.raft.snapshot();
    let cluster = world.cluster;
    let unknown = world.ids.draw();
    let known = key().fingerprint();
    let other = Fingerprint([7; 32]);
    let vouched = Voucher { by: known, key: other, as_of: snapshot.applied() + 1 };
    let accepts = |called, node, key, vouchers: &[Voucher]| {
        let identity = Identity { node, role: NodeRole::Manager, cluster };
        let peer_certificate = Certificate { fingerprint: key, ..certificate(identity) };
        let addr = ([127, 0, 0, 1], 1).into();
        let certificate = Some(peer_certificate);
        server(&Peer { addr, certificate, vouchers: vouchers.into() }, called, &snapshot).is_ok()
    };

    assert!(accepts(world.node, world.node, known, &[]));
    assert!(accepts(world.node, world.node, other, &[vouched]), "a newer key");
    assert!(!accepts(world.node, world.node, other, &[]), "a key that nobody knows");
    assert!(!accepts(world.node, unknown, known, &[]), "another node");
    assert!(!accepts(demoted, demoted, known, &[]), "a worker");
    assert!(accepts(unknown, unknown, other, &[]), "raft may know a member first");
}

#[tokio::test]
async fn a_demoted_manager_is_refused_by_replicas_that_may_be_behind() {
    let mut world = World::new().await;
    let other = crate::testing::manager(world.ids.draw());
    let identity = Identity { node: other.id, role: NodeRole::Manager, cluster: world.cluster };
    world.change(Change::CreateNode(Box::new(other))).await;
    let before = certificate(identity);
    world.change(Change::SetNodeRole(identity.node, NodeRole::Worker)).await;
    let snapshot = world.core.raft.snapshot();

    let known = key().fingerprint();
    let vouched = Voucher { by: known, key: known, as_of: snapshot.applied() + 1 };
    let old = with(before, &[vouched]);
    let promoted_again = with(certificate(identity), &[vouched]);

    let old = manager(&old, &snapshot, Freshness::Unknown);
    let promoted_again = manager(&promoted_again, &snapshot, Freshness::Unknown);

    assert_eq!(old.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(promoted_again.unwrap(), identity.node);
}

#[tokio::test]
async fn a_node_whose_manager_has_its_own_key_is_a_worker_by_the_other() {
    let mut world = World::new().await;
    let identity = Identity { node: world.node, role: NodeRole::Manager, cluster: world.cluster };
    let own = by(identity);
    let role = |snapshot: &Snapshot, key: Fingerprint| {
        let peer_certificate = Certificate { fingerprint: key, ..certificate(identity) };
        judge(&peer_certificate, snapshot).map(|(_, role)| role)
    };
    let first = certificate(identity).fingerprint;
    let second = Fingerprint([9; 32]);
    assert!(role(&world.core.raft.snapshot(), second).is_err());

    world.change(Change::SetManagerKey(world.node, second.0.to_vec())).await;

    let snapshot = world.core.raft.snapshot();
    assert_eq!(role(&snapshot, second).unwrap(), NodeRole::Manager);
    assert_eq!(role(&snapshot, first).unwrap(), NodeRole::Worker);
    for replica in [Freshness::Fresh, Freshness::Unknown] {
        let refused = manager(&own, &snapshot, replica).unwrap_err();
        assert_eq!(refused.code(), Code::Unauthenticated, "so that it connects again");
    }
}
