//! Serves the node's images to one builder, as a registry that only reads by digest.
//!
//! It listens on the loopback address of `buildkitd`. For the builder of the admins, that is the address of the
//! host, so each path begins with a secret.

use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt};
use http_body_util::{Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use swarm_runtime::{BaseContent, BaseImage, Network, Runtime};
use tokio::net::{TcpListener, TcpStream};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::body::Body;

/// The name of this registry in builds. Its only mirror is the listener.
pub(super) const HOST: &str = "node.internal";
const MAX_CONNECTIONS: usize = 256;
/// The pause after a failed `accept`, as when the daemon has no file descriptor left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Registry {
    runtime: Runtime,
    secret: String,
    /// The image of each blob that a build was offered, by digest. A Dockerfile can ask for any other digest.
    readable: Mutex<HashMap<String, Arc<BaseContent>>>,
}

impl Registry {
    pub(super) fn new(runtime: Runtime) -> Self {
        let secret = format!("{:032x}", rand::random::<u128>());
        Self { runtime, secret, readable: Mutex::default() }
    }

    /// Opens a listener in the builder's network. Also returns its address as a mirror in `buildkitd.toml`.
    pub(super) fn listen(&self, network: &Network) -> io::Result<(TcpListener, String)> {
        let address = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0);
        let listener = match network {
            Network::Host => std::net::TcpListener::bind(address)?,
            Network::Netns(path) => {
                swarm_net::netns::listen(path, address)?.ok_or(io::ErrorKind::NotFound)?
            }
        };
        listener.set_nonblocking(true)?;
        let mirror = format!("{}/{}", listener.local_addr()?, self.secret);
        Ok((TcpListener::from_std(listener)?, mirror))
    }

    /// Lets the builder read these images until it stops.
    pub(super) fn offer(&self, images: &[BaseImage]) {
        let mut readable = self.readable.lock().unwrap_or_else(PoisonError::into_inner);
        for content in images.iter().map(|it| &it.content) {
            readable.extend(content.blobs.keys().map(|digest| (digest.clone(), content.clone())));
        }
    }

    /// Serves until it is dropped.
    pub(super) async fn serve(&self, listener: TcpListener) {
        let serve = |accepted| self.serve_connection(accepted).boxed();
        TcpListenerStream::new(listener).for_each_concurrent(MAX_CONNECTIONS, serve).await;
    }

    async fn serve_connection(&self, accepted: io::Result<TcpStream>) {
        let Ok(stream) = accepted.and_then(|it| it.set_nodelay(true).map(|()| it)) else {
            return tokio::time::sleep(ACCEPT_PAUSE).await;
        };
        let answer = |request: Request<Incoming>| {
            let mut missing = Response::default();
            *missing.status_mut() = StatusCode::NOT_FOUND;
            std::future::ready(Ok::<_, Infallible>(
                self.blob(request.uri().path()).unwrap_or(missing),
            ))
        };
        let mut server = http1::Builder::new();
        // With a timer, hyper closes a connection that is silent for 30 s. The builder reports failed downloads.
        let _ = server
            .timer(TokioTimer::new())
            .serve_connection(TokioIo::new(stream), service_fn(answer))
            .await;
    }

    /// Answers `/v2/SECRET/NAME/{manifests,blobs}/DIGEST`.
    fn blob(&self, path: &str) -> Option<Response<Body>> {
        let (_, digest) =
            path.strip_prefix("/v2/")?.strip_prefix(&self.secret)?.rsplit_once('/')?;
        let image =
            self.readable.lock().unwrap_or_else(PoisonError::into_inner).get(digest)?.clone();
        let blob = image.blobs.get(digest)?;
        let body = if digest == image.index_digest {
            Body::new(Full::new(Bytes::from(image.index.clone())))
        } else {
            Body::new(StreamBody::new(
                self.runtime.blob(digest).map_ok(|it| Frame::data(it.into())),
            ))
        };
        let head = Response::builder().header(CONTENT_TYPE, &blob.media_type);
        head.header(CONTENT_LENGTH, blob.size).body(body).ok()
    }
}
