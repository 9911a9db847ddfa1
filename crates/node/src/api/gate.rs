//! The one way into the node's gRPC services. Each call is authorized before its service gets it.
//!
//! The principal of a connection is fixed. The Docker API and the web page are clients of these
//! services, each in the name of its own caller.

mod first_message;

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use swarm_access::Caller;
use swarm_client::Client;
use swarm_proto::v1::change_container_request::Change;
use swarm_proto::v1::{self, exec_request};
use swarm_types::Principal;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::service::Routes;
use tower::{Service, ServiceExt};

use super::MAX_REQUEST;
use crate::daemon::Daemon;
use first_message::Opened;

/// Maximum number of calls on one connection, including streams.
const MAX_CALLS: u32 = 256;
/// Interval of pings on a connection, and the time for their answers.
const KEEP_ALIVE: Duration = Duration::from_secs(20);

/// Whether a node runs containers without a service.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ContainerPolicy {
    /// Admins get all that `docker run` can ask for.
    #[default]
    Full,
    /// They can be neither created nor started, and no command gets all capabilities.
    Off,
}

/// The node's gRPC services. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Api {
    pub(super) services: Routes,
    pub(super) daemon: Arc<Daemon>,
}

impl Api {
    /// Serves one connection of `principal`, until it is closed or the daemon stops.
    pub(crate) fn serve<S>(&self, stream: S, principal: Principal) -> BoxFuture<'static, ()>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let mut server = http2::Builder::new(TokioExecutor::new());
        server.timer(TokioTimer::new()).max_concurrent_streams(MAX_CALLS);
        server.keep_alive_interval(KEEP_ALIVE).keep_alive_timeout(KEEP_ALIVE);
        let connection: BoxFuture<'static, hyper::Result<()>> =
            Box::pin(server.serve_connection(TokioIo::new(stream), self.gate(principal)));
        let stopping = self.daemon.stopping.clone();
        Box::pin(async move {
            if let Some(Err(error)) = stopping.run_until_cancelled(connection).await {
                tracing::debug!(%error, "a connection to the API broke");
            }
        })
    }

    /// A client within this process whose calls are those of `principal`.
    pub(crate) fn client(&self, principal: Principal) -> Client {
        let api = self.clone();
        let connect = move || {
            let pair = UnixStream::pair().map(|(ours, theirs)| {
                api.daemon.tracker.spawn(api.serve(theirs, principal.clone()));
                ours
            });
            std::future::ready::<io::Result<_>>(pair)
        };
        Client::over(connect, "this node".to_owned())
    }

    /// The services as `principal` may use them.
    pub(super) fn gate(&self, principal: Principal) -> Gate {
        Gate { api: self.clone(), principal }
    }
}

/// The services for one principal.
#[derive(Clone, Debug)]
pub(super) struct Gate {
    api: Api,
    principal: Principal,
}

impl Gate {
    fn caller(&self) -> Result<Caller, Status> {
        let (name, rights) = match &self.principal {
            Principal::LocalAdmin => return Ok(Caller::local_admin()),
            Principal::Container(it) => (it.name.clone(), it.rights.clone()),
            Principal::User(id) => return Err(Status::unauthenticated(format!("no user {id}"))),
        };
        Ok(Caller { principal: self.principal.clone(), name, rights })
    }

    async fn pass(self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let caller = self.caller()?;
        if caller.rights.role < swarm_access::call(request.uri().path()).role {
            return Err(Status::permission_denied("this call needs the role admin"));
        }
        let request = self.apply_policy(request).await?;
        let call = self.api.services.oneshot(request);
        let Ok(response) = match caller.principal {
            Principal::LocalAdmin => call.await,
            _ => swarm_manager::for_user(caller.to_string().into(), call).await,
        };
        Ok(response)
    }

    /// Refuses what `containers = "off"` forbids to everybody.
    async fn apply_policy(&self, request: Request<Body>) -> Result<Request<Body>, Status> {
        if self.api.daemon.options.containers == ContainerPolicy::Full {
            return Ok(request);
        }
        let refusal = |what| {
            Err(Status::permission_denied(format!("{what}: containers = \"off\" in daemon.toml")))
        };
        let no_containers = "this node runs no containers without a service";
        match request.uri().path() {
            "/swarm.v1.Containers/Create" => refusal(no_containers),
            "/swarm.v1.Containers/Change" => {
                let call = Opened::<v1::ChangeContainerRequest>::read(request, MAX_REQUEST).await?;
                match call.message.change {
                    Some(Change::Start(_) | Change::Restart(_)) => refusal(no_containers),
                    _ => Ok(call.close()),
                }
            }
            "/swarm.v1.Tasks/Exec" => {
                let call = Opened::<v1::ExecRequest>::read(request, MAX_REQUEST).await?;
                match &call.message.part {
                    Some(exec_request::Part::Start(start)) if start.privileged => {
                        refusal("this node runs no privileged commands")
                    }
                    _ => Ok(call.close()),
                }
            }
            _ => Ok(request),
        }
    }
}

impl Service<Request<Body>> for Gate {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let call = self.clone().pass(request);
        Box::pin(async { Ok(call.await.unwrap_or_else(Status::into_http)) })
    }
}

impl hyper::service::Service<Request<Incoming>> for Gate {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        Service::call(&mut self.clone(), request.map(Body::new))
    }
}
