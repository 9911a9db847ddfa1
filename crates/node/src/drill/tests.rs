use std::sync::Arc;

use swarm_proto::records::RecordEncoder;
use swarm_proto::v1::restore_request::Settings;
use swarm_state::Snapshot;
use swarm_types::object::certificate::{AcmeAccount, CertificateSource, Issued, KeyPair};
use swarm_types::object::cluster::{DataPathKey, RootRotation};
use swarm_types::object::user::{UserKey, UserToken};
use swarm_types::spec::Annotations;
use swarm_types::spec::node::Availability;
use swarm_types::{
    Certificate, Change, ClusterTime, Entry, Group, LEVEL, Meta, Rights, Sensitive, User,
};

use super::*;
use crate::backup::restored_cluster;
use crate::new_cluster::{Content, bootstrap_objects};

/// Part of each key that the tests make up.
const ORIGINAL: &str = "key of the original";

fn key() -> Sensitive {
    Sensitive::new(ORIGINAL.into())
}

fn named(name: &str) -> Annotations {
    Annotations { name: name.to_owned(), ..Annotations::default() }
}

fn apply(state: &mut State, changes: Vec<Change>) {
    let group = Group { request: IdSource::system().draw(), expect: Vec::new(), changes };
    let entry = Entry {
        level: LEVEL,
        at: ClusterTime::from_wall(Timestamp::now()),
        clock_ahead: Default::default(),
        groups: vec![Arc::new(group)],
        check: None,
    };
    let applied = state.apply(state.snapshot().applied() + 1, &entry).unwrap();
    assert!(applied.results[0].is_ok(), "{:?}", applied.results);
}

fn certificate(host: &str, source: CertificateSource, key: Sensitive) -> Change {
    let issued = Issued {
        pair: KeyPair { chain: String::new(), key },
        names: vec![host.to_owned()],
        not_before: Timestamp::now(),
        not_after: Timestamp::now(),
        source,
        source_id: String::new(),
    };
    Change::SetCertificate(Box::new(Certificate {
        id: IdSource::system().draw(),
        meta: Meta::default(),
        annotations: named(host),
        issued: Some(issued),
        attempts: None,
        unused_since: None,
    }))
}

fn user() -> Change {
    let token = UserToken { hash: ORIGINAL.into(), expires_at: Timestamp::now() };
    let key = UserKey { fingerprint: ORIGINAL.into(), token: token.clone(), expires_at: None };
    Change::CreateUser(Box::new(User {
        id: IdSource::system().draw(),
        meta: Meta::default(),
        annotations: named("ann"),
        rights: Rights::admin(),
        expires_at: None,
        oidc: None,
        token: Some(token),
        keys: vec![key],
    }))
}

/// A cluster with each kind of key, in the middle of a root rotation.
fn original() -> State {
    let ca = CaConfig { signing_key: key(), ..CaConfig::default() };
    let spec = ClusterSpec { autolock: true, ca, ..ClusterSpec::default() };
    let networks = NetworkSettings::read(&["172.20.0.0/14".to_owned()], 26, 5000).unwrap();
    let ids = &mut IdSource::seeded(1);
    let new = bootstrap_objects(Availability::Active, spec, &networks, ids, Timestamp::now());
    let Content::New(first) = new.unwrap().content else { panic!("a new cluster") };
    let mut state = State::new();
    apply(&mut state, first.changes);

    let mut cluster = Cluster::clone(state.snapshot().cluster().unwrap());
    cluster.root_ca.rotation = Some(RootRotation { key: key(), ..RootRotation::default() });
    cluster.internal_root = Some(KeyPair { chain: String::new(), key: key() });
    cluster.acme_account =
        Some(AcmeAccount { key: key(), thumbprint: String::new(), root_digest: String::new() });
    cluster.data_path_keys =
        vec![DataPathKey { key: key(), generation: 1, created_at: ClusterTime::default() }];
    cluster.backup_key = Some(key());
    let changes = vec![
        Change::SetCluster(Box::new(cluster)),
        user(),
        certificate("shop.internal", CertificateSource::Internal, key()),
        certificate("shop.example", CertificateSource::Acme, Sensitive::new(vec![1])),
    ];
    apply(&mut state, changes);
    state
}

/// The state with which the drill's first manager starts.
fn drill_of(mut state: State) -> Snapshot {
    let now = Timestamp::now();
    prepare(&mut state, true, now).unwrap();
    let new = restored_cluster(state, &Settings::default(), Availability::Active, now).unwrap();
    let Content::Backup { state, .. } = new.content else { panic!("a backup") };
    state
}

fn stores(state: &Snapshot, bytes: &[u8]) -> bool {
    let mut encoder = RecordEncoder::at_level(state.level());
    let mut stored = Vec::new();
    for record in state.records() {
        encoder.push(&record, &mut stored);
    }
    stored.windows(bytes.len()).any(|window| window == bytes)
}

#[test]
fn drill_stores_no_credential_of_the_original() {
    let state = original();
    let original = state.snapshot();
    let cluster = original.cluster().unwrap();

    let drill = drill_of(state);

    let credentials = [
        ("made-up keys", ORIGINAL.as_bytes()),
        ("root certificate", cluster.root_ca.cert.as_bytes()),
        ("root key", cluster.root_ca.key.expose()),
        ("worker token", cluster.root_ca.worker_token.expose()),
        ("manager token", cluster.root_ca.manager_token.expose()),
        ("unlock key", cluster.unlock_key.expose()),
    ];
    for (name, bytes) in credentials {
        assert!(stores(&original, bytes), "the original lacks the {name}");
        assert!(!stores(&drill, bytes), "the drill has the {name}");
    }
    assert_ne!(drill.cluster().unwrap().id, cluster.id);
}

#[test]
fn drill_keeps_settings_users_and_public_certificates() {
    let state = original();
    let original = state.snapshot();

    let drill = drill_of(state);

    let settings = |state: &Snapshot| {
        let it = Cluster::clone(state.cluster().unwrap());
        (it.spec.autolock, it.address_pools, it.subnet_size, it.data_path_port, it.vni_base)
    };
    assert_eq!(settings(&drill), settings(&original));
    let cluster = drill.cluster().unwrap();
    assert!(cluster.backup_key.is_some() && !cluster.unlock_key.expose().is_empty());
    assert_eq!(drill.user_by_name("ann").unwrap().rights, Rights::admin());
    assert_eq!(Vec::from_iter(drill.certificates().map(|it| it.host())), ["shop.example"]);
    let former = swarm_types::ObjectId::Cluster(original.cluster().unwrap().id);
    assert!(original.changelog().iter().any(|it| it.change.object == former));
    assert!(drill.changelog().iter().all(|it| it.change.object != former));
    assert!(State::restore(drill.records()).is_ok());
}
