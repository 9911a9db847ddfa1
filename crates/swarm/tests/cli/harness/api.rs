//! The manager's socket. The real control API answers every call about the cluster, in the name of
//! the local admin.
//!
//! A daemon answers the remaining calls from its host. This module simulates those that the
//! scenarios need, and records all others, because commands ignore some errors.

use std::convert::Infallible;
use std::future::ready;
use std::sync::{Arc, Mutex};

use swarm_access::Caller;
use swarm_manager::LocalControl;
use swarm_proto::{field, v1};
use swarm_raft::Raft;
use swarm_types::{NodeId, TaskId, Timestamp};
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::server::Grpc;
use tonic::transport::Server;
use tonic_prost::ProstCodec;
use tower::{ServiceExt, service_fn};

use super::host::Host;
use super::registry::{Registry, digest};

/// Replaces the name of the account that runs the tests.
const ACCOUNT: &str = "ann";

pub(super) struct Api {
    pub(super) node: NodeId,
    pub(super) raft: Raft,
    pub(super) control: LocalControl,
    pub(super) registry: Registry,
    pub(super) hosts: Vec<Arc<Host>>,
    /// Paths of the calls that this module couldn't answer.
    pub(super) unsupported: Mutex<Vec<String>>,
}

impl Api {
    pub(super) async fn serve(self: Arc<Self>, listener: UnixListener) {
        let service = service_fn(move |request| {
            let api = self.clone();
            async move { Ok::<_, Infallible>(api.answer(request).await) }
        });
        let connections = UnixListenerStream::new(listener);
        Server::builder().serve_with_incoming(service, connections).await.unwrap();
    }

    async fn answer(&self, mut request: Request<Body>) -> Response<Body> {
        let path = request.uri().path().to_owned();
        match path.trim_start_matches("/swarm.v1.") {
            call if call.starts_with("Control/") => {
                request.extensions_mut().insert(Arc::new(Caller::local_admin()));
                let answer = self.control.clone().oneshot(request);
                let Ok(response) = swarm_manager::for_user(ACCOUNT.into(), answer).await;
                response
            }
            "NodeLocal/Info" => reply(request, |_: v1::InfoRequest| Ok(self.info())).await,
            "Images/Resolve" => reply(request, |request| self.resolve(&request)).await,
            "Tasks/CheckNode" => reply(request, |request| self.check_node(&request)).await,
            "Tasks/Logs" => reply(request, |request| self.logs(&request)).await,
            // `logs` finds a task's log without its address.
            "Tasks/ListLogs" => {
                let none = |_: v1::ListLogsRequest| Ok(v1::ListLogsResponse::default());
                reply(request, none).await
            }
            // All images are in the registry, and all containers belong to tasks.
            "Images/ListCopies" => {
                let none = |_: v1::ListCopiesRequest| Ok(v1::ListCopiesResponse::default());
                reply(request, none).await
            }
            "Containers/List" => {
                let none = |_: v1::ListContainersRequest| Ok(v1::ListContainersResponse::default());
                reply(request, none).await
            }
            _ => {
                self.unsupported.lock().unwrap().push(path);
                Status::unimplemented("not simulated").into_http()
            }
        }
    }

    fn info(&self) -> v1::InfoResponse {
        let state = self.raft.snapshot();
        let node = state.node(&self.node).unwrap();
        v1::InfoResponse {
            node_id: Some(field::put_id(self.node)),
            state: v1::LocalState::Active.into(),
            is_manager: true,
            cluster: state.cluster().map(|cluster| cluster.as_ref().into()),
            nodes: state.nodes().count().try_into().unwrap(),
            managers: 1,
            applied_index: state.applied(),
            leader: Some(field::put_id(self.node)),
            hostname: node.description.hostname.clone(),
            advertise_addr: node.status.addr.clone(),
            public_addr: node.public_addr().map(|it| it.to_string()).unwrap_or_default(),
            ..v1::InfoResponse::default()
        }
    }

    fn resolve(&self, request: &v1::ResolveRequest) -> Result<v1::ResolveResponse, Status> {
        self.registry.pull(&request.reference).ok_or_else(|| Status::not_found("not found"))?;
        Ok(v1::ResolveResponse { digest: digest(&request.reference), ..Default::default() })
    }

    /// A host that is up has no faults.
    fn check_node(&self, request: &v1::CheckNodeRequest) -> Result<v1::CheckNodeResponse, Status> {
        if self.raft.snapshot().is_down(field::id(&request.node, "node").unwrap()) {
            return Err(Status::unavailable("it is down"));
        }
        Ok(v1::CheckNodeResponse { now_ns: Timestamp::now().0, ..Default::default() })
    }

    /// The log of one task, as a stream of one message.
    fn logs(&self, request: &v1::LogsRequest) -> Result<v1::LogsResponse, Status> {
        let [task] = request.tasks.as_slice() else { panic!("only one task's log is simulated") };
        let id: TaskId = field::id(task, "task").unwrap();
        let log = self.hosts.iter().find_map(|host| host.log(id));
        let log = log.ok_or_else(|| Status::not_found("no such container"))?;
        let tail = request.tail.map_or(log.len(), |tail| tail.try_into().unwrap());
        let lines = log[log.len().saturating_sub(tail)..].iter().map(|line| v1::LogLine {
            stream: v1::LogStream::Stderr.into(),
            data: line.clone().into(),
            ..v1::LogLine::default()
        });
        let lines = v1::LogLines { task: task.clone(), lines: lines.collect(), place: Vec::new() };
        Ok(v1::LogsResponse { what: Some(v1::logs_response::What::Lines(lines)) })
    }
}

/// Answers a call with one message.
async fn reply<In, Out>(
    request: Request<Body>,
    answer: impl Fn(In) -> Result<Out, Status>,
) -> Response<Body>
where
    In: prost::Message + Default + 'static,
    Out: prost::Message + 'static,
{
    let service = service_fn(|request: tonic::Request<In>| {
        ready(answer(request.into_inner()).map(tonic::Response::new))
    });
    Grpc::new(ProstCodec::<Out, In>::default()).unary(service, request).await
}
