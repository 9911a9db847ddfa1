//! Tests a node with an expired certificate, over the real port.

use std::time::Duration;

use swarm_crypto::Credentials;
use swarm_crypto::tls::once_valid;
use swarm_proto::v1::ca_client::CaClient;
use swarm_state::Snapshot;
use swarm_types::{IdSource, Sensitive};
use testkit::eventually;
use tonic::transport::Channel;

use super::*;
use crate::testing::many::{Many, Seat};

const DAY: Duration = Duration::from_secs(24 * 3600);
const WORKER: NodeRole = NodeRole::Worker;

fn ago(time: Duration) -> Timestamp {
    Timestamp(Timestamp::now().0 - i64::try_from(time.as_nanos()).unwrap())
}

/// A worker of the cluster with a certificate that is valid until `until`.
async fn worker(many: &mut Many, until: Timestamp) -> NodeCertificate {
    let key = NodeKey::generate().unwrap();
    let node = many.node_of(WORKER, key.fingerprint().0.to_vec()).await;
    many.certificate(Identity { node, role: WORKER, cluster: many.cluster }, key, until)
}

/// A connection without a certificate.
fn stranger(many: &Many, seat: &Seat) -> CaClient<Channel> {
    CaClient::new(seat.to(&many.stranger()))
}

async fn word(ca: &mut CaClient<Channel>) -> String {
    ca.challenge(v1::ChallengeRequest {}).await.unwrap().into_inner().word
}

async fn renew(
    ca: &mut CaClient<Channel>,
    chain: &str,
    key: &NodeKey,
) -> Result<v1::RenewNodeCertificateResponse, Status> {
    renew_with(ca, chain, key, None).await
}

/// Renews a certificate, with a challenge of the same connection.
async fn renew_with(
    ca: &mut CaClient<Channel>,
    chain: &str,
    key: &NodeKey,
    token: Option<&Sensitive>,
) -> Result<v1::RenewNodeCertificateResponse, Status> {
    let csr = key.csr_with(&word(ca).await).unwrap();
    let request =
        v1::RenewExpiredRequest { chain: chain.to_owned(), csr, token: token.map(Into::into) };
    ca.renew_expired(request).await.map(tonic::Response::into_inner)
}

#[tokio::test]
async fn it_gets_the_next_one_with_the_role_it_has_now_and_is_let_in_with_that() {
    let mut many = Many::of(1).await;
    let old = worker(&mut many, ago(29 * DAY)).await;
    let node = old.certificate.identity.node;
    let mut promoted = many.seats[0].snapshot().node(&node).unwrap().spec.clone();
    promoted.role = NodeRole::Manager;
    many.change(Change::UpdateNode(node, promoted)).await;
    let seat = many.leader().await;
    eventually("it is a manager", || {
        (seat.snapshot().node(&node)?.role == NodeRole::Manager).then_some(())
    })
    .await;

    let answer = renew(&mut stranger(&many, seat), &old.chain, &old.key).await.unwrap();

    assert_eq!((&answer.root, answer.epoch), (&many.authority.cert, 1));
    let new = NodeCertificate::new(answer.chain, old.key).unwrap();
    let Certificate { identity, fingerprint, not_after, .. } = new.certificate;
    assert_eq!((identity.node, identity.role), (node, NodeRole::Manager));
    assert_eq!(fingerprint, old.certificate.fingerprint);
    assert!(not_after > Timestamp::now().after(80 * DAY));
    let credentials = Credentials::node(&new, &answer.root).unwrap();
    let request = v1::RenewNodeCertificateRequest { csr: new.key.csr().unwrap() };
    let again = CaClient::new(seat.to(&credentials)).renew_node_certificate(request).await;
    assert!(again.is_ok(), "{again:?}");
    many.end().await;
}

#[tokio::test]
async fn renewal_with_foreign_or_stale_certificate_is_refused() {
    let mut many = Many::of(1).await;
    let too_old = worker(&mut many, ago(31 * DAY)).await;
    let good = worker(&mut many, ago(DAY)).await;
    let removed = worker(&mut many, ago(DAY)).await;
    let gone = removed.certificate.identity.node;
    let until = Timestamp::now().after(DAY);
    many.change(Change::RemoveNode { node: gone, refuse_until: until }).await;
    // A second key that the authority once signed for the node, as after a loss of its files.
    let other = NodeKey::generate().unwrap();
    let other = many.certificate(good.certificate.identity, other, ago(DAY));
    let foreign = RootCa::generate(ago(DAY)).unwrap();
    let csr = good.key.csr().unwrap();
    let foreign = foreign.issue(&csr, &good.certificate.identity, DAY, ago(2 * DAY)).unwrap();
    let seat = many.leader().await;
    let mut ca = stranger(&many, seat);
    let before = seat.snapshot();

    for (chain, key, says) in [
        (&too_old.chain, &too_old.key, "30 days ago"),
        (&removed.chain, &removed.key, "was removed"),
        (&other.chain, &other.key, "not match the current key of node"),
        (&good.chain, &other.key, "not signed with the certificate's key"),
        (&foreign, &good.key, "not belong to a node of this cluster"),
        (&String::new(), &good.key, "not belong to a node of this cluster"),
        (&many.authority.cert, &good.key, "not belong to a node of this cluster"),
    ] {
        let refused = renew(&mut ca, chain, key).await.unwrap_err();
        let refusals = [Code::PermissionDenied, Code::Unauthenticated];
        assert!(refusals.contains(&refused.code()), "{refused}");
        assert!(refused.message().contains(says), "{says:?} in {refused}");
        let is_removed = refused.metadata().get(swarm_proto::NODE_REMOVED).is_some();
        assert_eq!(is_removed, says == "was removed");
    }

    let after = seat.snapshot();
    let known = |snapshot: &Snapshot| snapshot.nodes().map(|node| node.id).collect::<Vec<_>>();
    assert_eq!(known(&after), known(&before));
    assert_eq!(after.cluster().unwrap().meta, before.cluster().unwrap().meta);
    assert!(renew(&mut ca, &good.chain, &good.key).await.is_ok());
    many.end().await;
}

#[tokio::test]
async fn a_request_without_a_word_of_its_connection_is_refused() {
    let mut many = Many::of(1).await;
    let node = worker(&mut many, ago(DAY)).await;
    let seat = many.leader().await;
    let mut one = stranger(&many, seat);
    let mut other = stranger(&many, seat);
    let seen = node.key.csr_with(&word(&mut one).await).unwrap();
    let invented = node.key.csr_with(&"0".repeat(48)).unwrap();

    for token in [None, Some(v1::Sensitive::from(&many.authority.worker_token))] {
        let mut ask = async |csr: Vec<u8>| {
            let token = token.clone();
            let request = v1::RenewExpiredRequest { chain: node.chain.clone(), csr, token };
            other.renew_expired(request).await.unwrap_err().code()
        };

        assert_eq!(ask(seen.clone()).await, Code::FailedPrecondition, "replayed");
        assert_eq!(ask(node.key.csr().unwrap()).await, Code::FailedPrecondition, "no word");
        assert_eq!(ask(invented.clone()).await, Code::FailedPrecondition);
        assert_eq!(ask(Vec::new()).await, Code::InvalidArgument);
        assert_eq!(ask(vec![0x30; 9]).await, Code::InvalidArgument);
    }
    many.end().await;
}

#[tokio::test]
async fn token_and_old_key_renew_a_long_expired_certificate_with_the_role_of_the_node() {
    let mut many = Many::of(1).await;
    let old = worker(&mut many, ago(400 * DAY)).await;
    let seat = many.leader().await;
    let mut ca = stranger(&many, seat);

    for token in [&many.authority.worker_token, &many.authority.manager_token] {
        let answer = renew_with(&mut ca, &old.chain, &old.key, Some(token)).await.unwrap();

        let new = once_valid(&answer.chain, &many.authority.cert, many.cluster).unwrap();
        assert_eq!(new.identity, old.certificate.identity);
        assert_eq!(new.fingerprint, old.certificate.fingerprint);
        assert_eq!(new.flaw(Timestamp::now()), None);
    }
    assert_eq!(seat.snapshot().nodes().count(), 2);
    many.end().await;
}

#[tokio::test]
async fn renewal_with_a_token_needs_a_valid_token_and_the_key_of_a_present_node() {
    let mut many = Many::of(1).await;
    let good = worker(&mut many, ago(40 * DAY)).await;
    let promoted = worker(&mut many, ago(40 * DAY)).await;
    let node = promoted.certificate.identity.node;
    let mut spec = many.seats[0].snapshot().node(&node).unwrap().spec.clone();
    spec.role = NodeRole::Manager;
    many.change(Change::UpdateNode(node, spec)).await;
    let removed = worker(&mut many, ago(40 * DAY)).await;
    let node = removed.certificate.identity.node;
    many.change(Change::RemoveNode { node, refuse_until: ago(DAY) }).await;
    let root = RootCa::generate(ago(DAY)).unwrap();
    let forge = |key: &NodeKey, identity: Identity| {
        root.issue(&key.csr().unwrap(), &identity, DAY, ago(2 * DAY)).unwrap()
    };
    let thief = NodeKey::generate().unwrap();
    let forged = forge(&thief, good.certificate.identity);
    let of_former_root = forge(&removed.key, removed.certificate.identity);
    let cluster = IdSource::system().draw();
    let foreign = forge(&good.key, Identity { cluster, ..good.certificate.identity });
    let token = &many.authority.worker_token;
    let invented = &JoinToken::generate(&many.authority.digest).unwrap().text();
    let seat = many.leader().await;
    let mut ca = stranger(&many, seat);

    for (chain, key, token, says) in [
        (&good.chain, &good.key, invented, "valid join token"),
        (&removed.chain, &removed.key, invented, "valid join token"),
        (&good.chain, &thief, token, "not signed with the certificate's key"),
        (&forged, &thief, token, "not signed by a key of node"),
        (&foreign, &good.key, token, "part of another cluster"),
        (&promoted.chain, &promoted.key, token, "swarm join-token manager"),
        (&removed.chain, &removed.key, token, "was removed"),
        (&of_former_root, &removed.key, token, "was removed"),
    ] {
        let refused = renew_with(&mut ca, chain, key, Some(token)).await.unwrap_err();

        let code = if says == "was removed" { Code::NotFound } else { Code::PermissionDenied };
        assert_eq!(refused.code(), code, "{refused}");
        assert!(refused.message().contains(says), "{says:?} in {refused}");
    }
    let token = Some(&many.authority.manager_token);
    renew_with(&mut ca, &promoted.chain, &promoted.key, token).await.unwrap();
    assert_eq!(seat.snapshot().nodes().count(), 3);
    many.end().await;
}
