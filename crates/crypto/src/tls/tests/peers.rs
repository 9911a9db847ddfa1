//! Peer connections: `channel_to_node` and `serve_peers`.

use swarm_types::NodeId;

use super::*;

/// Starts the server of a node that runs no manager.
async fn start_peers(credentials: &Credentials) -> Running {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let shutdown = CancellationToken::new();
    let incoming = serve_peers(listener, credentials.clone(), shutdown.clone());
    let served = Server::builder().add_service(WhoAmI).serve_with_incoming_shutdown(
        incoming.map(Ok::<_, Infallible>),
        shutdown.clone().cancelled_owned(),
    );
    Running {
        addr,
        credentials: credentials.clone(),
        shutdown,
        server: tokio::spawn(async { served.await.unwrap() }),
    }
}

fn id(seed: u64) -> NodeId {
    identity(1, seed, WORKER).node
}

async fn ask_node(server: &Running, client: &Credentials, node: NodeId) -> Result<String, String> {
    let key = server.credentials.certificate().unwrap().fingerprint.0.into();
    ask(&channel_to_node(&server.addr.to_string(), client, node, vec![key]).unwrap()).await
}

#[tokio::test]
async fn peer_channel_reaches_worker_and_manager_from_both_roles() {
    let ca = root();
    let worker = start_peers(&node(&ca, 1, WORKER)).await;
    let manager = start(&node(&ca, 1, MANAGER)).await;

    for server in [worker, manager] {
        for role in [WORKER, MANAGER] {
            let answer = ask_node(&server, &node(&ca, 2, role), id(1)).await;
            assert_eq!(answer, Ok(presented(&identity(1, 2, role))));
        }
        server.stop().await;
    }
}

#[tokio::test]
async fn peer_channel_refuses_other_node_and_other_key() {
    let ca = root();

    for role in [WORKER, MANAGER] {
        let server = start_peers(&node(&ca, 1, role)).await;
        let refused = ask_node(&server, &node(&ca, 2, WORKER), id(3)).await.unwrap_err();
        assert!(refused.contains(&format!("instead of node {}", id(3))), "{refused}");
        let addr = server.addr.to_string();
        let keys = vec![vec![0; 32]];
        let forged =
            ask(&channel_to_node(&addr, &node(&ca, 2, WORKER), id(1), keys).unwrap()).await;
        assert!(forged.unwrap_err().contains("unknown key"));
        server.stop().await;
    }
}

#[tokio::test]
async fn peer_channel_refuses_foreign_or_expired_certificate_with_right_id() {
    let ca = root();
    let other = root();
    let long_ago = Timestamp(Timestamp::now().0 - 3 * 86_400_000_000_000);
    let old_ca = RootCa::generate(long_ago).unwrap();
    let cases = [
        (issued(&other, &identity(1, 1, WORKER)), &other, &ca, "invalid peer certificate"),
        (issued(&ca, &identity(9, 1, WORKER)), &ca, &ca, "another cluster"),
        (issued_at(&old_ca, &identity(1, 1, WORKER), long_ago), &old_ca, &old_ca, "expired"),
    ];

    for (certificate, issuer, trusted, why) in cases {
        let server =
            start_peers(&Credentials::node(&certificate, issuer.cert_pem()).unwrap()).await;
        let refused = ask_node(&server, &node(trusted, 2, WORKER), id(1)).await.unwrap_err();
        assert!(refused.contains(why), "{refused}");
        server.stop().await;
    }
}

#[tokio::test]
async fn peer_channel_accepts_manager_with_own_key() {
    let ca = root();
    let manager = node(&ca, 1, WORKER).fork();
    manager.show_own(Some(&issued(&ca, &identity(1, 1, MANAGER))), ca.cert_pem()).unwrap();
    let server = start(&manager).await;

    assert!(ask_node(&server, &node(&ca, 2, WORKER), id(1)).await.is_ok());
    server.stop().await;
}

#[tokio::test]
async fn peer_server_uses_replaced_root_for_next_connection() {
    let old = root();
    let new = root();
    let worker = node(&old, 1, WORKER);
    let server = start_peers(&worker).await;

    worker.replace(&issued(&new, &identity(1, 1, WORKER)), new.cert_pem()).unwrap();

    assert!(ask_node(&server, &node(&new, 2, WORKER), id(1)).await.is_ok());
    assert!(ask_node(&server, &node(&old, 2, WORKER), id(1)).await.is_err());
    server.stop().await;
}

#[tokio::test]
async fn peer_without_certificate_is_refused() {
    let ca = root();
    let stranger = Credentials::anonymous(identity(1, 1, WORKER).cluster, ca.cert_pem()).unwrap();

    for server in [start_peers(&node(&ca, 1, WORKER)).await, start(&node(&ca, 1, MANAGER)).await] {
        assert!(ask_node(&server, &stranger, id(1)).await.is_err());
        server.stop().await;
    }
}

#[tokio::test]
async fn peer_server_refuses_clients_of_managers_like_closed_port() {
    let ca = root();
    let joiner = Credentials::joining(&JoinToken::generate(&ca.digest()).unwrap()).unwrap();

    for role in [WORKER, MANAGER] {
        let server = start_peers(&node(&ca, 1, role)).await;
        for client in [&node(&ca, 2, WORKER), &joiner] {
            let refused = server.asked_by(client).await.unwrap_err();
            assert!(refused.contains("is a worker or a locked manager"), "{refused}");
        }
        server.stop().await;
    }
}

#[tokio::test]
async fn shutdown_closes_peer_connections_and_frees_port() {
    let ca = root();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let shutdown = CancellationToken::new();
    let mut incoming = Box::pin(serve_peers(listener, node(&ca, 1, WORKER), shutdown.clone()));
    let client = TlsConnector::from(node(&ca, 2, MANAGER).client());
    let stream = TcpStream::connect(addr).await.unwrap();
    let connected = client.connect(ServerName::try_from(PEER_NAME).unwrap(), stream);
    let both = timeout(TIMEOUT, async { tokio::join!(connected, incoming.next()) }).await.unwrap();
    let _client = both.0.unwrap();
    let mut accepted = both.1.unwrap();
    assert!(accepted.is_peer());

    shutdown.cancel();

    assert!(timeout(TIMEOUT, accepted.read(&mut [0])).await.unwrap().is_err());
    assert!(incoming.next().await.is_none());
    assert!(TcpListener::bind(addr).await.is_ok());
}
