//! Authenticates the connections of users, and hands them to the node.
//!
//! The node serves a user as it serves its own socket, and checks the user's rights at each call. So
//! a user never reaches the services of nodes and managers. This module closes a connection when its
//! key is revoked or its certificate expires.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use swarm_crypto::ca::{Fingerprint, UserCertificate};
use swarm_crypto::tls::Connection;
use swarm_raft::WatchError;
use swarm_state::Snapshot;
use swarm_types::{Timestamp, User, UserId};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::service::{InterceptorLayer, Routes};
use tonic::transport::Server;
use tonic::{Request, Status};

use crate::{Core, audit};

/// How long a quorum may take to confirm the replica.
const READ_DEADLINE: Duration = Duration::from_secs(4);
/// How long a refused connection stays open, so that its client gets the reason.
const LINGER: Duration = Duration::from_secs(2);
/// How long the node may take to end the streams of a removed user with a reason.
const GRACE: Duration = Duration::from_millis(500);
/// Interval of checks for expiry, which follows the wall clock.
const TICK: Duration = Duration::from_secs(1);

/// The connection of an authenticated user.
#[derive(Debug)]
pub struct UserConnection {
    /// The user.
    pub user: UserId,
    /// The connection. It carries gRPC or Docker's API.
    pub stream: Connection,
}

/// The user, unless it was removed or has expired.
pub(crate) fn active(snapshot: &Snapshot, id: UserId, now: Timestamp) -> Result<&User, Status> {
    let user = snapshot.user(&id).ok_or_else(|| {
        Status::unauthenticated("the user was removed: ask an admin for `swarm user create`")
    })?;
    if user.is_expired(now) {
        let name = user.name();
        return Err(Status::unauthenticated(format!(
            "user {name} has expired: ask an admin for `swarm user update --expires 90d {name}`"
        )));
    }
    Ok(user)
}

/// The user that has this key, and the end of its access with that key.
pub(crate) fn admit(
    snapshot: &Snapshot,
    id: UserId,
    key: Fingerprint,
    now: Timestamp,
) -> Result<(&User, Option<Timestamp>), Status> {
    let user = active(snapshot, id, now)?;
    let key = user.key(&key.0).filter(|key| key.expires_at.is_none_or(|end| now < end));
    let key = key.ok_or_else(|| {
        Status::unauthenticated(
            "the key was replaced or has expired: run `swarm context create` with a new token",
        )
    })?;
    Ok((user, key.expires_at.into_iter().chain(user.expires_at).min()))
}

fn check(core: &Core, certificate: &UserCertificate) -> Result<(), Status> {
    let snapshot = core.raft.snapshot();
    let now = Timestamp::now();
    admit(&snapshot, certificate.user, certificate.fingerprint, now)?;
    if certificate.not_after < now {
        return Err(Status::unauthenticated("the certificate has expired: repeat the command"));
    }
    Ok(())
}

/// Starts a task that owns a user's connection. The limit for these connections bounds the tasks.
/// `closed` is the token of [`Connection::user`].
pub(crate) fn accept(
    core: &Arc<Core>,
    stream: Connection,
    certificate: UserCertificate,
    closed: CancellationToken,
    node: &mpsc::Sender<UserConnection>,
) {
    let owner = core.clone();
    let node = node.clone();
    core.tracker.spawn(async move {
        let _close = closed.clone().drop_guard();
        closed.run_until_cancelled(attend(&owner, stream, certificate, &node)).await;
    });
}

/// Returns when the connection has to end.
async fn attend(
    core: &Core,
    stream: Connection,
    certificate: UserCertificate,
    node: &mpsc::Sender<UserConnection>,
) {
    // An outdated replica lacks a new key, or still has a removed user. Without a quorum the
    // connection is closed, and the client tries the next manager.
    let is_known = core.is_fit() && check(core, &certificate).is_ok();
    if !is_known && core.raft.read(Instant::now() + READ_DEADLINE).await.is_err() {
        return;
    }
    if let Err(refusal) = check(core, &certificate) {
        let actor = audit::former_key(core, &certificate, &stream);
        let key = format!("key {}", certificate.fingerprint);
        core.audit.record(actor, "Connect").detail(&key).end(Some(&refusal));
        let _ = timeout(LINGER, refuse(stream, refusal)).await;
        return;
    }
    if node.send(UserConnection { user: certificate.user, stream }).await.is_err() {
        return;
    }
    revoked(core, &certificate).await;
    if active(&core.raft.snapshot(), certificate.user, Timestamp::now()).is_err() {
        sleep(GRACE).await;
    }
}

/// Resolves when the certificate no longer identifies its user, or the store stops.
async fn revoked(core: &Core, certificate: &UserCertificate) {
    let (_, mut watch) = core.raft.watch();
    while check(core, certificate).is_ok() {
        match timeout(TICK, watch.next()).await {
            Ok(Ok(_)) | Err(_) => {}
            Ok(Err(WatchError::Lagged)) => watch = core.raft.watch().1,
            Ok(Err(WatchError::Stopped(_))) => return,
        }
    }
}

/// Answers requests with the refusal. Never resolves.
async fn refuse(mut stream: Connection, refusal: Status) {
    if stream.is_docker() {
        let body = serde_json::json!({ "message": refusal.message() }).to_string();
        let answer = format!(
            "HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        // The `docker` command discards an answer that precedes its request.
        if stream.read_u8().await.is_ok() && stream.write_all(answer.as_bytes()).await.is_ok() {
            let _ = stream.flush().await;
        }
        return std::future::pending().await;
    }
    let refuse = move |_: Request<()>| Err::<Request<()>, _>(refusal.clone());
    let server =
        Server::builder().layer(InterceptorLayer::new(refuse)).add_routes(Routes::default());
    // Returns at once, and leaves a task that ends with the connection.
    let _ = server.serve_with_incoming(tokio_stream::once(Ok::<_, Infallible>(stream))).await;
    std::future::pending().await
}
