//! Renewals of certificates, by the node's own manager and by remote managers.

use swarm_crypto::ca::{NodeKey, RootCa};
use swarm_crypto::{Identity, KeyFile};
use swarm_raft::{Dial, Raft};
use swarm_types::spec::cluster::ClusterSpec;
use swarm_types::spec::node::{Availability, NodeRole};

use super::*;
use crate::new_cluster::{Content, NetworkSettings, bootstrap_objects};

const NANOS_A_DAY: i64 = 24 * 3_600_000_000_000;

const DAY: Duration = Duration::from_secs(24 * 3600);

struct World {
    root: RootCa,
    identity: Identity,
    files: CertificateFiles,
    credentials: Credentials,
    _dir: tempfile::TempDir,
}

/// A worker whose certificate was signed at that time for a day.
fn world(at: Timestamp) -> World {
    let dir = tempfile::tempdir().unwrap();
    let mut ids = IdSource::seeded(1);
    let identity = Identity { node: ids.draw(), role: NodeRole::Worker, cluster: ids.draw() };
    let root = RootCa::generate(at).unwrap();
    let key = NodeKey::generate().unwrap();
    let chain = root.issue(&key.csr().unwrap(), &identity, DAY, at).unwrap();
    let node = NodeCertificate::new(chain, key).unwrap();
    let files = CertificateFiles::open(dir.path()).unwrap();
    files.save_root(root.cert_pem()).unwrap();
    files.save(&node).unwrap();
    let credentials = Credentials::node(&node, root.cert_pem()).unwrap();
    World { root, identity, files, credentials, _dir: dir }
}

#[test]
fn a_certificate_is_due_between_half_and_four_fifths_of_its_life() {
    let now = Timestamp(1_790_000_000_000_000_000);
    let certificate = world(now).credentials.certificate().unwrap();

    assert_eq!(due(&certificate, SHARE.0), now.after(DAY / 2));
    assert_eq!(due(&certificate, SHARE.1), now.after(DAY * 4 / 5));
}

#[test]
fn a_certificate_that_is_not_valid_now_is_renewed_at_once() {
    let rests = |days: i64| {
        let signed = Timestamp(Timestamp::now().0 + days * NANOS_A_DAY);
        !rest(&world(signed).credentials.certificate().unwrap(), SHARE.0).is_zero()
    };

    assert!(rests(0));
    assert!(!rests(-3), "it has expired");
    assert!(!rests(3), "it was signed by a clock that was ahead");
}

#[tokio::test]
async fn renewed_certificate_is_stored_and_presented_with_same_key() {
    let now = Timestamp::now();
    let world = world(Timestamp(now.0 - 20 * 3_600_000_000_000));
    let before = world.credentials.certificate().unwrap();

    let signed = renew(&world.files, &world.credentials, async |csr: Vec<u8>| {
        Ok(world.root.issue(&csr, &world.identity, DAY, now).unwrap())
    });
    signed.await.unwrap();

    let presented = world.credentials.certificate().unwrap();
    assert!(presented.not_after > before.not_after);
    assert_eq!((presented.identity, presented.fingerprint), (before.identity, before.fingerprint));
    assert_eq!(world.files.load().unwrap().unwrap().certificate, presented);
}

#[tokio::test]
async fn manager_renews_expired_certificate_from_own_store() {
    signs_with_its_own_store(-100).await;
}

#[tokio::test]
async fn manager_renews_not_yet_valid_certificate_from_own_store() {
    signs_with_its_own_store(3).await;
}

/// A manager that founded its cluster so many days from now.
async fn signs_with_its_own_store(days: i64) {
    let dir = tempfile::tempdir().unwrap();
    let then = Timestamp::now().0 + days * NANOS_A_DAY;
    let ids = &mut IdSource::seeded(3);
    let spec = ClusterSpec::default();
    let new_cluster = bootstrap_objects(
        Availability::Active,
        spec,
        &NetworkSettings::default(),
        ids,
        Timestamp(then),
    )
    .unwrap();
    let files = CertificateFiles::open(&dir.path().join("certificates")).unwrap();
    files.save_root(&new_cluster.root_pem).unwrap();
    files.save(&new_cluster.certificate).unwrap();
    let credentials = Credentials::node(&new_cluster.certificate, &new_cluster.root_pem).unwrap();
    let before = credentials.certificate().unwrap();
    let options = swarm_raft::Options {
        dial: Dial::nowhere(),
        ..swarm_raft::Options::new(dir.path().join("raft"), new_cluster.node, "a:1".into())
    };
    let key = KeyFile::load_or_create(&dir.path().join("key")).unwrap().sealer();
    let Content::New(first) = new_cluster.content else { panic!("a new cluster") };
    let raft = Raft::bootstrap(options, key, first).await.unwrap();
    let signer = Signer::Own(Authority::new(new_cluster.node, raft.clone()));
    assert!(!is_valid(&before));

    renew_expired(&files, &credentials, &signer).await.unwrap();
    let presented = credentials.certificate().unwrap();
    renew_expired(&files, &credentials, &signer).await.unwrap();
    raft.shutdown().await;

    assert!(is_valid(&presented));
    assert_eq!((presented.identity, presented.fingerprint), (before.identity, before.fingerprint));
    assert_eq!(credentials.certificate().unwrap(), presented, "only what is not valid");
    assert_eq!(files.load().unwrap().unwrap().certificate, presented);
}

#[tokio::test]
async fn unsigned_or_foreign_certificate_is_ignored() {
    let world = world(Timestamp::now());
    let before = world.credentials.certificate();
    let other = Identity { node: IdSource::seeded(9).draw(), ..world.identity };

    let refused = renew(&world.files, &world.credentials, async |_| Err("no".to_owned()));
    assert_eq!(refused.await, Err("no".to_owned()));
    let foreign = renew(&world.files, &world.credentials, async |csr: Vec<u8>| {
        Ok(world.root.issue(&csr, &other, DAY, Timestamp::now()).unwrap())
    });
    assert!(foreign.await.unwrap_err().contains("another node's"));
    let garbage = renew(&world.files, &world.credentials, async |_| Ok(String::new()));
    assert!(garbage.await.is_err());

    assert_eq!(world.credentials.certificate(), before);
    assert_eq!(world.files.load().unwrap().map(|it| it.certificate), before);
}
