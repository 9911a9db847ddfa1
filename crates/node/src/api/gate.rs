//! The single entry point to the node's gRPC services. Each call is authorized, and written to the audit
//! log, before its service gets it.
//!
//! The principal of a connection is fixed. The Docker API and the web page are clients of these
//! services, each in the name of its own caller.

mod audit;
mod filtered;
mod first_message;
mod policy;
mod user;

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use swarm_access::{Action, Call, Caller, Denied, authorize};
use swarm_client::{Client, Handler};
use swarm_manager::{Ending, ManagerHandle};
use swarm_types::Principal;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::service::Routes;
use tower::{Service, ServiceExt};

use super::MAX_REQUEST;
use crate::daemon::Daemon;
use crate::view::View;
pub(super) use audit::Source;
use filtered::Filtered;
use first_message::Opened;

/// Maximum number of calls on one connection, including streams.
const MAX_CALLS: u32 = 256;
/// Interval of pings on a connection, and the time for their answers.
const KEEP_ALIVE: Duration = Duration::from_secs(20);
/// How long the calls of a client within this process outlive it, so that its last messages arrive.
const LAST_MESSAGES: Duration = Duration::from_secs(5);

/// The node's gRPC services. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Api {
    pub(super) services: Routes,
    pub(super) daemon: Arc<Daemon>,
    pub(super) view: watch::Receiver<Option<View>>,
}

impl Api {
    /// A client within this process whose calls are those of `principal`.
    pub(crate) fn client(&self, principal: Principal) -> Client {
        self.gate(principal).client()
    }

    /// A client for a session of the web page. The history also names the account of a local admin.
    pub(super) fn client_for(&self, caller: &Caller, address: Option<IpAddr>) -> Client {
        let account = Some(caller.name.as_str()).filter(|it| !it.is_empty()).map(Arc::from);
        let source = Source { api: "page", address, uid: None };
        Gate { account, source, ..self.gate(caller.principal.clone()) }.client()
    }

    /// The services as `principal` may use them.
    pub(super) fn gate(&self, principal: Principal) -> Gate {
        Gate { api: self.clone(), principal, account: None, source: Source::default() }
    }
}

/// The services for one principal.
#[derive(Clone, Debug)]
pub(super) struct Gate {
    api: Api,
    principal: Principal,
    /// For the local admin, its account on the host, if the connection does not tell it.
    account: Option<Arc<str>>,
    source: Source,
}

impl Gate {
    /// The same services for a connection from `source`.
    pub(super) fn with_source(self, source: Source) -> Self {
        Self { source, ..self }
    }

    /// Serves one connection, until it is closed or the daemon stops.
    pub(super) fn serve<S>(self, stream: S) -> BoxFuture<'static, ()>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let stopping = self.api.daemon.stopping.clone();
        let mut server = http2::Builder::new(TokioExecutor::new());
        server.timer(TokioTimer::new()).max_concurrent_streams(MAX_CALLS);
        server.max_frame_size(swarm_client::MAX_FRAME_BYTES);
        server.keep_alive_interval(KEEP_ALIVE).keep_alive_timeout(KEEP_ALIVE);
        let connection: BoxFuture<'static, hyper::Result<()>> =
            Box::pin(server.serve_connection(TokioIo::new(stream), self));
        Box::pin(async move {
            if let Some(Err(error)) = stopping.run_until_cancelled(connection).await {
                tracing::debug!(%error, "a connection to the API broke");
            }
        })
    }

    /// A client within this process. Keep a clone while a call runs, because the connection ends with the last one.
    ///
    /// hyper cannot cancel a call whose request waits for flow control, such as input that a container doesn't
    /// read. Only the end of the connection releases that call.
    pub(super) fn client(self) -> Client {
        let gate = self.clone();
        let dropped = CancellationToken::new();
        let guard = dropped.clone().drop_guard();
        let handler: Handler = Arc::new(move |request| {
            let _held = &guard;
            gate.clone().answer(request)
        });
        let connect = move || {
            let pair = UnixStream::pair().map(|(ours, theirs)| {
                let unused = dropped.clone().cancelled_owned().then(|()| sleep(LAST_MESSAGES));
                let served = self.clone().serve(theirs);
                self.api.daemon.tracker.spawn(async move {
                    tokio::select! {
                        () = served => {}
                        () = unused => {}
                    }
                });
                ours
            });
            std::future::ready::<io::Result<_>>(pair)
        };
        Client::over(connect, "this node".to_owned()).with_handler(handler)
    }

    /// Answers a call that has no connection, unless the daemon stops first.
    fn answer(self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let stopping = self.api.daemon.stopping.clone();
        let call = self.pass(request);
        Box::pin(async move {
            let answer = stopping.run_until_cancelled(call).await;
            let text = "the daemon stops: check whether a change was applied, and try again later";
            let stopped = || Err(Status::unavailable(text));
            answer.unwrap_or_else(stopped).unwrap_or_else(Status::into_http)
        })
    }

    fn manager(&self) -> Option<ManagerHandle> {
        self.api.view.borrow().as_ref()?.manager().cloned()
    }

    fn manager_of_users(&self) -> Result<ManagerHandle, Status> {
        let gone = || Status::unavailable("this node is no longer a manager: try another manager");
        self.manager().ok_or_else(gone)
    }

    /// The principal with the rights that it has now.
    pub(super) fn caller(&self) -> Result<Caller, Status> {
        match &self.principal {
            Principal::LocalAdmin => Ok(Caller::local_admin()),
            Principal::Container(it) => {
                let name = it.name.clone();
                let rights = it.rights.clone();
                Ok(Caller { principal: self.principal.clone(), name, rights })
            }
            Principal::User(id) => user::caller(&self.manager_of_users()?, *id),
        }
    }

    async fn pass(self, request: Request<Body>) -> Result<Response<Body>, Status> {
        // The manager is about to close the connection of a removed user, and logs its next one.
        let caller = Arc::new(self.caller()?);
        let Principal::User(id) = self.principal else {
            return self.pass_as(caller, request).await;
        };
        let manager = self.manager_of_users()?;
        let until = || user::changed(manager.clone(), id, caller.clone());
        let request = request.map(|body| Ending::request(body, until()));
        let response = self.pass_as(caller.clone(), request).await?;
        Ok(response.map(|body| Ending::response(body, until())))
    }

    async fn pass_as(
        self,
        caller: Arc<Caller>,
        request: Request<Body>,
    ) -> Result<Response<Body>, Status> {
        // Added here, because these rights come and go without ending the caller's open calls.
        let caller = match self.manager() {
            Some(manager) if !caller.is_admin() => {
                Arc::new(caller.with_rehearsals(&manager.raft().snapshot()))
            }
            _ => caller,
        };
        let call = swarm_access::call(request.uri().path());
        // First, because the filters encode the message again.
        let request = swarm_proto::version::strict(request);
        let (mut record, request) = self.record(&caller, call, request).await;
        let mut request = match self.admit(&caller, call, request).await {
            Ok(request) => request,
            Err(refusal) => {
                record.end(Some(&refusal));
                return Err(refusal);
            }
        };
        record.begin().await;
        request.extensions_mut().insert(caller.clone());
        let answer = self.api.services.clone().oneshot(request);
        let name = match caller.principal {
            Principal::LocalAdmin => self.account.clone(),
            _ => Some(caller.to_string().into()),
        };
        let Ok(response) = match name {
            Some(name) => swarm_manager::for_user(name, answer).await,
            None => answer.await,
        };
        if !call.filters_answers(&caller) {
            return Ok(record.follow(response));
        }
        let filter =
            move |message: &[u8]| self.apply(&caller, |cx, it| call.pass_answer(cx, it), message);
        Ok(record.follow(response.map(|body| Filtered::body(body, filter))))
    }

    /// Returns the request, if the caller may make the call with these objects.
    async fn admit(
        &self,
        caller: &Caller,
        call: &'static Call,
        request: Result<Request<Body>, Status>,
    ) -> Result<Request<Body>, Status> {
        authorize(caller, Action::Call(call)).map_err(refuse)?;
        let mut request = request?;
        if let Some(filter) = call.request
            && !caller.is_admin()
        {
            let mut opened = Opened::read(request, MAX_REQUEST).await?;
            let checked = self.apply(caller, filter, &opened.message)?;
            opened.message =
                checked.ok_or_else(|| Status::permission_denied("permission denied"))?;
            request = opened.close();
        }
        self.api.daemon.options.containers.admit(request).await
    }

    /// Applies a filter to one message, with the state as it is now.
    fn apply(
        &self,
        caller: &Caller,
        filter: impl Fn(&swarm_access::Context<'_>, &[u8]) -> Result<Option<Vec<u8>>, Denied>,
        message: &[u8],
    ) -> Result<Option<Vec<u8>>, Status> {
        let state = self.manager().map(|manager| manager.raft().snapshot());
        let member =
            self.api.view.borrow().as_ref().and_then(|it| Some(it.member.as_ref()?.parts.clone()));
        let local_task = |id| Some(member.as_ref()?.tasks.borrow().get(&id)?.task.template.clone());
        let context =
            swarm_access::Context { caller, state: state.as_ref(), local_task: &local_task };
        filter(&context, message).map_err(refuse)
    }
}

fn refuse(denied: Denied) -> Status {
    Status::permission_denied(denied.to_string())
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
