//! A session: the connection on which the builder calls its client for files, secrets and blobs.
//!
//! The node takes the blobs of the result. For a build by `buildctl` it also answers with the secrets and logins,
//! so that they never reach a disk.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use futures::{FutureExt, StreamExt};
use hyper::HeaderMap;
use prost::Message;
use swarm_proto::v1;
use swarm_runtime::{Auth, BuildLease};
use tokio::sync::OnceCell;
use tonic::Status;
use tonic::body::Body;

use super::BuildHost;
use super::grpc::{self, Connection, Peer, Request, Response, Scope, Tunnel};
use super::messages::{Credentials, Data, Lookup};
use super::proxy::Proxy;
use crate::images::refused;

const HEADER_PREFIX: &str = "x-docker-expose-session-";
const ID: &str = "x-docker-expose-session-uuid";
const SHARED_KEY: &str = "x-docker-expose-session-sharedkey";
const WRITE_BLOB: &str = "/containerd.services.content.v1.Content/Write";

/// The parts of a build by `buildctl` that the node adds.
pub(super) struct Inputs {
    /// By id.
    pub(super) secrets: BTreeMap<String, v1::Sensitive>,
    /// By `HOST[:PORT]`, or `docker.io`.
    pub(super) logins: BTreeMap<String, Auth>,
    /// Digests by name.
    pub(super) pinned_images: BTreeMap<String, String>,
}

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
    let (scope, _tasks) = Scope::new(&proxy.builder.host);
    let (tunnel, outgoing) = open_tunnel();
    let mut request = grpc::request("http://localhost/moby.buildkit.v1.Control/Session", outgoing);
    for (name, value) in headers.iter().filter(|it| it.0.as_str().starts_with(HEADER_PREFIX)) {
        request.headers_mut().append(name, value.clone());
    }
    if proxy.inputs.is_some() {
        // Within sessions that share a key, BuildKit assumes that files with the same size and time are
        // unchanged. That is unsafe for a tar, whose times are in whole seconds or missing.
        request.headers_mut().insert(SHARED_KEY, id.clone());
    }
    let (client, client_left) = scope.connect(client).await?;
    let builder = proxy.builder.connect(&scope).await?;
    let incoming = builder.forward(request).await?.into_body();
    let session = Arc::new(Session { proxy, client, id: id.to_str().unwrap_or_default().into() });
    let handler = Arc::new(move |request| session.clone().call(request).boxed());
    futures::future::select(scope.serve(join_tunnel(tunnel, incoming), handler), client_left).await;
    Ok(())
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
        let key = async |it: Request| grpc::decode::<Lookup>(&grpc::message(it.into_body()).await?);
        match (&self.proxy.inputs, path.rsplit_once('/').unwrap_or_default()) {
            (Some(it), ("/moby.buildkit.secrets.v1.Secrets", "GetSecret")) => {
                it.secret(&key(request).await?.key)
            }
            (Some(it), ("/moby.filesync.v1.Auth", "Credentials")) => {
                it.login(&key(request).await?.key)
            }
            // The builder then asks for the login, and fetches tokens itself.
            (Some(_), ("/moby.filesync.v1.Auth", method)) => Err(Status::unimplemented(method)),
            _ => self.client.forward(request).await,
        }
    }
}

impl Inputs {
    fn secret(&self, id: &str) -> Result<Response, Status> {
        let secret = self.secrets.get(id).ok_or_else(|| Status::not_found(id))?;
        Ok(grpc::reply(&Data { data: secret.value.clone().into() }))
    }

    fn login(&self, host: &str) -> Result<Response, Status> {
        let host = if host == "registry-1.docker.io" { "docker.io" } else { host };
        let auth = self.logins.get(host).cloned().unwrap_or_default();
        let (username, secret) = auth.expose().ok_or_else(|| {
            let text = format!("not supported yet: a registrytoken in a build; log in to {host}");
            Status::invalid_argument(text)
        })?;
        Ok(grpc::reply(&Credentials { username: username.into(), secret: secret.into() }))
    }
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
