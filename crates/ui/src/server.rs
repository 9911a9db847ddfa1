//! Serves the port of the page: TLS, then HTTP/2 or HTTP/1.1.
//!
//! A browser opens at most six connections with HTTP/1.1, and each tab has a stream. So browsers get HTTP/2.

use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use swarm_access::Caller;
use swarm_client::Client;
use swarm_crypto::tls::{BrowserConnection, serve_browsers};
use swarm_http::hangup::Hangup;
use swarm_manager::{ManagerHandle, PageSessions};
use tokio::net::TcpListener;
use tokio_stream::StreamExt;
use tokio_util::task::TaskTracker;

use crate::certificate::Certificates;
use crate::limits::Limits;
use crate::router;

/// Maximum number of requests on one connection, including streams.
const MAX_REQUESTS: u32 = 100;
/// Maximum size of the headers of a request, in bytes.
const MAX_HEADER_BYTES: u32 = 32 << 10;
/// Bytes of request bodies that a connection may buffer. The page reads none.
const BODY_WINDOW: u32 = 64 << 10;
/// Interval of pings on a connection, and the time for their answers.
const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// Makes a client whose calls are those of the caller, whose browser has that address.
pub type Connect = Box<dyn Fn(&Caller, Option<IpAddr>) -> Client + Send + Sync>;

/// Settings of the page.
pub struct Options {
    /// Its port.
    pub listener: TcpListener,
    /// The manager of this node.
    pub manager: ManagerHandle,
    /// The manager's advertise address. Behind NAT, it differs from the address of the listener.
    pub advertised: Option<IpAddr>,
    /// The node's API.
    pub connect: Connect,
    /// Owns the tasks of the connections.
    pub tracker: TaskTracker,
}

/// The state that all requests share.
pub(crate) struct Server {
    pub(crate) sessions: PageSessions,
    pub(crate) connect: Connect,
    pub(crate) limits: Limits,
}

/// Serves the page until the manager stops. Dropping the future closes all connections too.
pub async fn serve(options: Options) {
    let Options { listener, manager, advertised, connect, tracker } = options;
    let sessions = manager.page_sessions();
    let stopping = manager.stopping();
    let _close_all = stopping.clone().drop_guard();
    let server = Arc::new(Server { sessions, connect, limits: Limits::default() });
    let certificates = Certificates::new(manager, advertised);
    let accepted =
        serve_browsers(listener, move |name, local| certificates.choose(name, local), stopping);
    let mut accepted = pin!(accepted);
    while let Some(connection) = accepted.next().await {
        let server = server.clone();
        let revoked = connection.permit.revocation();
        tracker.spawn(async move { revoked.run_until_cancelled(attend(server, connection)).await });
    }
}

async fn attend(server: Arc<Server>, connection: BrowserConnection) {
    let BrowserConnection { stream, is_http2, permit: _permit } = connection;
    let client = stream.get_ref().0.peer_addr().ok().map(|it| it.ip());
    let answer = move |request: Request<Incoming>| {
        router::answer(server.clone(), request.into_parts().0, client)
    };
    if !is_http2 {
        let hangup = Hangup::of_tcp(stream.get_ref().0);
        return swarm_http::connections::connection(stream, hangup, answer).await;
    }
    let mut http = http2::Builder::new(TokioExecutor::new());
    http.timer(TokioTimer::new()).max_concurrent_streams(MAX_REQUESTS);
    http.max_header_list_size(MAX_HEADER_BYTES).initial_connection_window_size(BODY_WINDOW);
    http.keep_alive_interval(KEEP_ALIVE).keep_alive_timeout(KEEP_ALIVE);
    if let Err(error) = http.serve_connection(TokioIo::new(stream), service_fn(answer)).await {
        tracing::debug!(%error, "a connection to the web page broke");
    }
}
