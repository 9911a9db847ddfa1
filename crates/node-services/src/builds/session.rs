//! A session: the connection on which the builder calls its client for files, secrets and blobs.
//!
//! The node takes the blobs of the result. For a build by `buildctl` it also answers with the secrets and logins,
//! so that they never reach a disk, and passes the calls for contexts and SSH agents on to `swarm up`.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use std::{fmt, io};

use futures::{FutureExt, StreamExt};
use hyper::HeaderMap;
use hyper::header::HeaderValue;
use prost::Message;
use sha2::{Digest, Sha256};
use swarm_buildkit::Packet;
use swarm_buildkit::messages::{
    CHECK_AGENT, CONTEXT_HEADER, DIFF_COPY, Data, FORWARD_AGENT, GET_LOGIN, Lookup, login_domain,
};
use swarm_proto::v1;
use swarm_runtime::{Auth, BuildLease};
use tokio::sync::{OnceCell, watch};
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;

use super::grpc::{self, Connection, Peer, Request, Response, Scope, Tunnel};
use super::messages::Credentials;
use super::proxy::Proxy;
use super::{BuildHost, buildctl, failed};
use crate::images::refused;

const HEADER_PREFIX: &str = "x-docker-expose-session-";
const ID: &str = "x-docker-expose-session-uuid";
const SHARED_KEY: &str = "x-docker-expose-session-sharedkey";
const WRITE_BLOB: &str = "/containerd.services.content.v1.Content/Write";
const GET_SECRET: &str = "/moby.buildkit.secrets.v1.Secrets/GetSecret";
const AUTH_PREFIX: &str = "/moby.filesync.v1.Auth/";
/// How long a build waits for the session that it names.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(10);

/// The parts of a build by `buildctl` that the node adds.
pub(super) struct Inputs {
    /// By id.
    pub(super) secrets: BTreeMap<String, v1::Sensitive>,
    /// By `HOST[:PORT]`, or `docker.io`.
    pub(super) logins: BTreeMap<String, Auth>,
    /// The context is a URL, so a caller with a session could not send the logins in advance.
    pub(super) has_remote_context: bool,
    /// Digests by name.
    pub(super) pinned_images: BTreeMap<String, String>,
    pub(super) source: Source,
}

/// Where a build by `buildctl` gets its files.
pub(super) enum Source {
    /// From a tar that the node has unpacked. The `attached` session of a Docker client has the logins, secrets
    /// and SSH agents.
    Tar { attached: Option<Peer> },
    /// From the caller's session, which also has the SSH agents.
    Session { caller: Peer, key: String },
}

/// The open sessions of Docker's clients with one builder, by id.
#[derive(Default)]
pub(super) struct Clients(watch::Sender<HashMap<String, Weak<Session>>>);

/// The running builds of one builder whose images go to the node, by session.
#[derive(Debug, Default)]
pub(super) struct Exports(Mutex<HashMap<String, Weak<Export>>>);

/// Keeps the blobs of a result until it is dropped.
#[derive(Debug)]
pub(super) struct Export {
    host: Arc<BuildHost>,
    lease: OnceCell<BuildLease>,
}

/// Answers `Control/Session`, by which `buildctl` opens its session.
pub(super) fn accept(proxy: Arc<Proxy>, request: Request, scope: &Scope) -> Response {
    let (head, incoming) = request.into_parts();
    let (tunnel, outgoing) = open_tunnel();
    let served = serve(proxy, head.headers, join_tunnel(tunnel, incoming));
    scope.spawn(Box::pin(served.map(|result| tracing::debug!(?result, "a build session ended"))));
    grpc::response(outgoing)
}

/// Connects the session of a client with its builder, until one of them leaves.
pub(super) async fn serve(
    proxy: Arc<Proxy>,
    headers: HeaderMap,
    client: Connection,
) -> Result<(), Status> {
    let id = headers.get(ID).ok_or_else(|| Status::invalid_argument("the session has no id"))?;
    let (scope, _tasks) = proxy.builder.host.scope();
    let (tunnel, outgoing) = open_tunnel();
    let mut request = grpc::request("http://localhost/moby.buildkit.v1.Control/Session", outgoing);
    for (name, value) in headers.iter().filter(|it| it.0.as_str().starts_with(HEADER_PREFIX)) {
        request.headers_mut().append(name, value.clone());
    }
    if let Some(inputs) = &proxy.inputs {
        let key = match &inputs.source {
            // Within sessions that share a key, BuildKit assumes that files with the same size and time are
            // unchanged. That is unsafe for a tar, whose times are in whole seconds or missing.
            Source::Tar { .. } => id.clone(),
            Source::Session { key, .. } => shared_key(&proxy.caller, key)?,
        };
        request.headers_mut().insert(SHARED_KEY, key);
    }
    let (client, client_left) = scope.connect(client).await?;
    let builder = proxy.builder.connect(&scope).await?;
    let incoming = builder.forward(request).await?.into_body();
    let session = Arc::new(Session { proxy, client, id: id.to_str().unwrap_or_default().into() });
    if session.proxy.inputs.is_none() {
        session.proxy.builder.sessions.add(&session);
    }
    let handler = Arc::new(move |request| session.clone().call(request).boxed());
    futures::future::select(scope.serve(join_tunnel(tunnel, incoming), handler), client_left).await;
    Ok(())
}

/// No user's build starts from the files of another user.
fn shared_key(user: &str, key: &str) -> Result<HeaderValue, Status> {
    let hash = Sha256::digest(format!("{user}\0{key}"));
    let text = hash.into_iter().fold(String::new(), |text, byte| format!("{text}{byte:02x}"));
    HeaderValue::from_str(&text).map_err(failed("name the session"))
}

/// Fetches a context from a caller who may be a deployer.
async fn fetch_context(caller: &Peer, request: Request) -> Result<Response, Status> {
    let messages = grpc::messages(caller.forward(request).await?.into_body());
    let packets = messages.map(|message| match message {
        Ok(message) => Packet::checked(message).encode_to_vec(),
        Err(error) => Packet::error(error.to_string()).encode_to_vec(),
    });
    Ok(grpc::response(grpc::streamed_body(packets.boxed())))
}

fn open_tunnel() -> (Tunnel, Body) {
    let (tunnel, written) = Tunnel::open();
    (tunnel, grpc::streamed_body(written.map(|data| Data { data }.encode_to_vec()).boxed()))
}

fn join_tunnel(tunnel: Tunnel, incoming: Body) -> Connection {
    tunnel.join(grpc::messages(incoming).map(|it| io::Result::Ok(Data::decode(it?)?.data)))
}

struct Session {
    proxy: Arc<Proxy>,
    client: Peer,
    id: String,
}

impl Session {
    async fn call(self: Arc<Self>, request: Request) -> Result<Response, Status> {
        let builder = &self.proxy.builder;
        let path = request.uri().path().to_owned();
        let store = request.headers().get("buildkit-attachable-store-id");
        if path == WRITE_BLOB
            && store.is_some_and(|it| it == "export")
            && let Some(export) = builder.exports.get(&self.id)
        {
            return Ok(builder.host.runtime.call_containerd(export.lease().await?, request).await);
        }
        let Some(inputs) = &self.proxy.inputs else { return self.client.forward(request).await };
        let context = request.headers().get(CONTEXT_HEADER);
        let is_dockerfile = context.is_some_and(|it| it == buildctl::DOCKERFILE);
        let key = async |it: Request| grpc::decode::<Lookup>(&grpc::message(it.into_body()).await?);
        match (&inputs.source, path.as_str()) {
            (Source::Session { caller, .. }, DIFF_COPY) if !is_dockerfile => {
                fetch_context(caller, request).await
            }
            (Source::Session { caller, .. }, CHECK_AGENT | FORWARD_AGENT)
            | (
                Source::Tar { attached: Some(caller) },
                CHECK_AGENT | FORWARD_AGENT | GET_SECRET | GET_LOGIN,
            ) => caller.forward(request).await,
            (Source::Session { caller, .. }, GET_LOGIN) if inputs.has_remote_context => {
                let answer = caller.forward(request).await?;
                let header: Data = grpc::answers(answer).await?.pop().unwrap_or_default();
                let auth = Auth::from_header(&header.data).map_err(failed("read a login"))?;
                login_reply(&auth, "its registry")
            }
            (_, GET_SECRET) => inputs.secret(&key(request).await?.key),
            (_, GET_LOGIN) => inputs.login(&key(request).await?.key),
            // The builder then asks for the login, and fetches tokens itself.
            (_, other) if other.starts_with(AUTH_PREFIX) => Err(Status::unimplemented(other)),
            _ => self.client.forward(request).await,
        }
    }
}

impl Clients {
    fn add(&self, session: &Arc<Session>) {
        self.0.send_modify(|all| {
            all.retain(|_, it| it.strong_count() > 0);
            all.insert(session.id.clone(), Arc::downgrade(session));
        });
    }

    /// A client may start its build while the node still opens its session.
    pub(super) async fn get(&self, id: &str) -> Result<Peer, Status> {
        let mut all = self.0.subscribe();
        let opened =
            async { all.wait_for(|all| all.contains_key(id)).await.ok()?.get(id)?.upgrade() };
        let session = timeout(ATTACH_TIMEOUT, opened).await.ok().flatten();
        let missing = || Status::not_found("the session of the build is not open");
        session.map(|it| it.client.clone()).ok_or_else(missing)
    }
}

impl fmt::Debug for Clients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clients").finish_non_exhaustive()
    }
}

impl Inputs {
    fn secret(&self, id: &str) -> Result<Response, Status> {
        let secret = self.secrets.get(id).ok_or_else(|| Status::not_found(id))?;
        Ok(grpc::reply(&Data { data: secret.value.clone().into() }))
    }

    fn login(&self, host: &str) -> Result<Response, Status> {
        let host = login_domain(host);
        login_reply(&self.logins.get(host).cloned().unwrap_or_default(), host)
    }
}

fn login_reply(auth: &Auth, registry: &str) -> Result<Response, Status> {
    let (username, secret) = auth.expose().ok_or_else(|| {
        let text = format!("not supported yet: a registrytoken in a build; log in to {registry}");
        Status::invalid_argument(text)
    })?;
    Ok(grpc::reply(&Credentials { username: username.into(), secret: secret.into() }))
}

impl Exports {
    /// Lets the builder write blobs in this session, until the result is dropped.
    pub(super) fn open(&self, session: &str, host: &Arc<BuildHost>) -> Arc<Export> {
        let mut exports = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        exports.retain(|_, it| it.strong_count() > 0);
        let new = || Arc::new(Export { host: host.clone(), lease: OnceCell::new() });
        let export = exports.get(session).and_then(Weak::upgrade).unwrap_or_else(new);
        exports.insert(session.to_owned(), Arc::downgrade(&export));
        export
    }

    fn get(&self, session: &str) -> Option<Arc<Export>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(session)?.upgrade()
    }
}

impl Export {
    /// The lease is taken at the first blob, because the preceding steps may run longer than a lease lasts.
    pub(super) async fn lease(&self) -> Result<&BuildLease, Status> {
        let lease = self.lease.get_or_try_init(|| self.host.runtime.take_build_lease());
        lease.await.map_err(|it| refused(&it))
    }
}

impl Drop for Export {
    fn drop(&mut self) {
        let (Some(lease), runtime) = (self.lease.take(), self.host.runtime.clone()) else { return };
        self.host.tracker.spawn(async move {
            if let Err(error) = runtime.end_build_lease(lease).await {
                tracing::warn!(%error, "the blobs of a build stay until their lease expires");
            }
        });
    }
}
