//! Serves connections of the API.

use std::convert::Infallible;
use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::http::header::ALLOW;
use axum::http::{HeaderValue, Method, Request};
use axum::response::{IntoResponse, Response};
use hyper::body::Incoming;
use swarm_client::Client;
use swarm_http::connections;
use swarm_http::hangup::Hangup;
use swarm_supervisor::spawn_until;
use swarm_types::{Principal, Timestamp};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::ServiceExt;

use crate::api::Api;
use crate::api::containers::exec_table::ExecTables;
use crate::api::events::Events;
use crate::http::body;
use crate::http::path::{self, ENGINE, MAX_API_VERSION};
use crate::routes;

/// The node behind the API. It decides what each principal may do.
pub trait Node: Debug + Send + Sync + 'static {
    /// A client whose calls are those of `principal`.
    fn client(&self, principal: Principal) -> Client;
    /// Whether `principal` is an admin at this moment.
    fn is_admin(&self, principal: &Principal) -> bool;
    /// Where the daemon keeps its objects.
    fn installation(&self) -> Installation;
    /// The MTU in bytes of new containers on the default bridge, if it is below 1500. Blocks.
    fn bridge_mtu(&self) -> Option<u32>;
}

/// Where a daemon keeps its objects, for `/info`.
#[derive(Clone, Debug)]
pub struct Installation {
    /// The daemon's state directory.
    pub state_dir: PathBuf,
    /// containerd's socket.
    pub containerd: PathBuf,
    /// containerd's namespace that holds the node's containers.
    pub namespace: String,
    /// Folders with CDI files.
    pub cdi_spec_dirs: Vec<PathBuf>,
}

/// Docker's API of one node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Server {
    node: Arc<dyn Node>,
    router: Router,
    execs: Arc<ExecTables>,
    events: Arc<Events>,
    started: Timestamp,
    running: TaskTracker,
    stopping: CancellationToken,
}

impl Server {
    /// Starts to record the events of the cluster. All work runs in `running`, and ends with `stopping`.
    pub fn start(node: impl Node, running: TaskTracker, stopping: CancellationToken) -> Self {
        let node = Arc::new(node);
        let execs = Arc::default();
        let events = Arc::default();
        let server = Self {
            node,
            router: routes::router(),
            execs,
            events,
            started: Timestamp::now(),
            running,
            stopping,
        };
        let own = server.clone();
        spawn_until(&server.running, &server.stopping, "Docker event recorder", move || {
            let own = own.clone();
            async move {
                let client = own.node.client(Principal::LocalAdmin);
                tokio::join!(own.events.follow(&client), own.execs.expire());
            }
        });
        server
    }

    /// Serves one connection of `principal`. A connection that `attach` or `exec` has taken over stays
    /// open after this returns, until `closed` is cancelled at the latest.
    ///
    /// Each connection needs its own `client`, because the node limits the calls of a client.
    pub async fn serve<C>(
        &self,
        stream: C,
        hangup: Hangup,
        principal: Principal,
        client: Client,
        closed: CancellationToken,
    ) where
        C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let router = self.router.clone();
        let api = self.api(principal, client, closed.clone());
        let served = connections::connection(stream, hangup, move |it| {
            answer(router.clone(), api.clone(), it)
        });
        closed.run_until_cancelled(served).await;
    }

    fn api(&self, principal: Principal, client: Client, closed: CancellationToken) -> Arc<Api> {
        Arc::new(Api {
            client,
            execs: self.execs.of(&principal),
            principal,
            node: self.node.clone(),
            events: self.events.clone(),
            started: self.started,
            running: self.running.clone(),
            stopping: self.stopping.clone(),
            closed,
        })
    }
}

async fn answer(
    router: Router,
    api: Arc<Api>,
    request: Request<Incoming>,
) -> Result<Response, Infallible> {
    let mut response = body::drained(request.map(Body::new), |it| route(router, api, it)).await?;
    let headers = response.headers_mut();
    // Docker answers a wrong method as it answers an unknown path.
    headers.remove(ALLOW);
    if let Ok(server) = HeaderValue::try_from(format!("Docker/{ENGINE} (linux)")) {
        headers.insert("server", server);
    }
    headers.insert("ostype", HeaderValue::from_static("linux"));
    headers.insert("docker-experimental", HeaderValue::from_static("false"));
    if let Ok(newest) = HeaderValue::try_from(MAX_API_VERSION.to_string()) {
        headers.insert("api-version", newest);
    }
    Ok(response)
}

async fn route(
    router: Router,
    api: Arc<Api>,
    request: Request<Body>,
) -> Result<Response, Infallible> {
    let (mut parts, body) = request.into_parts();
    if parts.method == Method::OPTIONS {
        return Ok(Response::new(Body::empty()));
    }
    match path::split(&parts.uri) {
        Ok((version, uri)) => {
            parts.uri = uri;
            parts.extensions.insert(version);
            parts.extensions.insert(api);
            router.oneshot(Request::from_parts(parts, body)).await
        }
        Err(error) => Ok(error.into_response()),
    }
}
