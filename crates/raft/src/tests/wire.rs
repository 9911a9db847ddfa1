//! Two members over TCP and TLS, and callers that are refused.

use std::net::SocketAddr;
use std::time::Duration;

use openraft::rt::WatchReceiver as _;
use swarm_crypto::ca::{NodeCertificate, NodeKey, RootCa};
use swarm_crypto::tls::{self, Credentials};
use swarm_crypto::{Identity, Sealer};
use swarm_proto::v1::raft_client::RaftClient;
use swarm_proto::v1::{RaftRequest, SnapshotPart};
use swarm_types::spec::node::NodeRole;
use swarm_types::{IdSource, Timestamp};
use testkit::eventually;
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::transport::Server;

use super::cluster::{node, put};
use super::{create, get, sealer, soon};
use crate::types::Member;
use crate::{Dial, Options, Raft, Service};

fn credentials(root: &RootCa, number: usize, role: NodeRole) -> Credentials {
    let cluster = IdSource::seeded(99).draw();
    let identity = Identity { node: node(number), role, cluster };
    let key = NodeKey::generate().unwrap();
    let day = Duration::from_secs(24 * 3600);
    let chain = root.issue(&key.csr().unwrap(), &identity, day, Timestamp::now()).unwrap();
    Credentials::node(&NodeCertificate::new(chain, key).unwrap(), root.cert_pem()).unwrap()
}

fn serve(listener: TcpListener, credentials: Credentials, raft: &Raft) -> DropGuard {
    serve_as(raft.service(), listener, credentials)
}

fn serve_as(service: Service, listener: TcpListener, credentials: Credentials) -> DropGuard {
    let stop = CancellationToken::new();
    let incoming = tls::serve(listener, credentials, stop.clone());
    let server = Server::builder().add_service(service);
    let stopped = stop.clone();
    tokio::spawn(server.serve_with_incoming_shutdown(incoming, stopped.cancelled_owned()));
    stop.drop_guard()
}

struct TestHost {
    listener: TcpListener,
    addr: SocketAddr,
    options: Options,
    credentials: Credentials,
}

async fn test_host(home: &std::path::Path, root: &RootCa, number: usize) -> TestHost {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let addr = listener.local_addr().unwrap();
    let credentials = credentials(root, number, NodeRole::Manager);
    let presented = credentials.clone();
    let dial = Dial::new(move |to, _| tls::channel(&to.addr, &presented));
    let options = Options::new(home.join(number.to_string()), node(number), addr.to_string());
    TestHost { listener, addr, options: Options { dial, ..options }, credentials }
}

#[tokio::test(start_paused = true)]
async fn only_managers_may_call_the_raft_service() {
    testkit::clock::skip_idle_time();
    let home = tempfile::tempdir().unwrap();
    let root = RootCa::generate(Timestamp::now()).unwrap();
    let a = test_host(home.path(), &root, 0).await;
    let b = test_host(home.path(), &root, 1).await;
    let sealers: [Sealer; 2] = [sealer(), sealer()];
    let [first, second] = sealers;
    let group = std::sync::Arc::unwrap_or_clone(create("founding", b""));
    let founder = Raft::bootstrap(a.options, first, group).await.unwrap();
    let joiner = Raft::join(b.options, second, 1).await.unwrap();
    let serving = serve(a.listener, a.credentials, &founder);
    let _joined = serve(b.listener, b.credentials, &joiner);

    let member = Member { node: node(1), addr: b.addr.to_string() };
    founder.add(joiner.info().member, member, soon()).await.unwrap();
    // Large requests use another connection.
    for (name, size) in [("small", 1), ("large", 100_000)] {
        put(&joiner, name, &vec![b'x'; size]).await;
        let snapshot = founder.read(soon()).await.unwrap();
        assert_eq!(get(&snapshot, name), Some(vec![b'x'; size]));
    }

    let strangers = Credentials::anonymous(IdSource::seeded(99).draw(), root.cert_pem());
    for caller in [credentials(&root, 7, NodeRole::Worker), strangers.unwrap()] {
        let channel = tls::channel(&a.addr.to_string(), &caller).unwrap();
        let request = RaftRequest::default();
        let refused = RaftClient::new(channel.clone()).call(request).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::PermissionDenied, "{refused}");
        let appends = tokio_stream::iter([RaftRequest::default()]);
        let refused = RaftClient::new(channel.clone()).replicate(appends).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::PermissionDenied, "{refused}");
        let parts = tokio_stream::iter([SnapshotPart::default()]);
        let refused = RaftClient::new(channel).install(parts).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::PermissionDenied, "{refused}");
    }

    drop(serving);
    founder.shutdown().await;
    joiner.shutdown().await;
}

/// Otherwise a manager that was removed could use an open stream without a new check.
#[tokio::test(start_paused = true)]
async fn a_member_ends_a_stream_that_its_caller_keeps_open() {
    testkit::clock::skip_idle_time();
    let home = tempfile::tempdir().unwrap();
    let root = RootCa::generate(Timestamp::now()).unwrap();
    let host = test_host(home.path(), &root, 0).await;
    let channel = tls::channel(&host.addr.to_string(), &host.credentials).unwrap();
    let raft = super::found(host.options).await;
    let _serving = serve(host.listener, host.credentials, &raft);
    let status = raft.peers().request(raft.peers().me(), crate::rpc::Request::Status(()));
    let (requests, outgoing) = tokio::sync::mpsc::channel(1);
    requests.send(status).await.unwrap();

    let outgoing = tokio_stream::wrappers::ReceiverStream::new(outgoing);
    let mut answers = RaftClient::new(channel).replicate(outgoing).await.unwrap().into_inner();

    assert!(answers.message().await.unwrap().is_some());
    let next = tokio::time::timeout_at(soon().into(), answers.message()).await;
    assert!(!matches!(next.unwrap(), Ok(Some(_))));
    drop(requests);
    raft.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_larger_than_any_message_arrives() {
    testkit::clock::skip_idle_time();
    const EACH: usize = 100 << 10;
    const LIMIT: usize = 200 << 10;
    let home = tempfile::tempdir().unwrap();
    let root = RootCa::generate(Timestamp::now()).unwrap();
    let a = test_host(home.path(), &root, 0).await;
    let b = test_host(home.path(), &root, 1).await;
    let group = std::sync::Arc::unwrap_or_clone(create("founding", b""));
    let founder = Raft::bootstrap(a.options, sealer(), group).await.unwrap();
    let joiner = Raft::join(b.options, sealer(), 1).await.unwrap();
    let _serving = serve(a.listener, a.credentials, &founder);
    let narrow = joiner.service().max_decoding_message_size(LIMIT);
    let _joined = serve_as(narrow, b.listener, b.credentials);
    let names: Vec<_> = (0..5).map(|it| format!("large-{it}")).collect();
    for name in &names {
        put(&founder, name, &[7; EACH]).await;
    }
    let all = founder.info().applied;
    let raft = founder.openraft();
    raft.trigger().snapshot().await.unwrap();
    // openraft ignores a purge until it knows the snapshot.
    let known = || raft.metrics().borrow_watched().snapshot.map(|last| last.index);
    eventually("all is in the snapshot", || known() == Some(all)).await;
    raft.trigger().purge_log(all).await.unwrap();
    let purged =
        || raft.metrics().borrow_watched().purged.is_some_and(|purged| purged.index == all);
    eventually("nothing of it is in the log", purged).await;
    assert!(founder.snapshots().size() > 2 * LIMIT as u64);

    let member = Member { node: node(1), addr: b.addr.to_string() };
    founder.add(joiner.info().member, member, soon()).await.unwrap();

    assert!(joiner.info().snapshot.is_some());
    let snapshot = joiner.read(soon()).await.unwrap();
    for name in &names {
        assert_eq!(get(&snapshot, name).map(|data| data.len()), Some(EACH), "{name}");
    }
    founder.shutdown().await;
    joiner.shutdown().await;
}
