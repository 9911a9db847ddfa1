//! The callers of a manager, as the audit log names them. The node's gate logs the calls of users; this
//! crate logs joins, logins, and what other managers ask for.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use swarm_access::{Audit, Caller};
use swarm_audit::Actor;
use swarm_crypto::ca::UserCertificate;
use swarm_crypto::tls::{Connection, Peer};
use swarm_proto::v1::control_server::{self, ControlServer};
use swarm_types::{NodeId, Principal};
use tonic::body::Body;
use tonic::codegen::http::{Extensions, Request, Response};
use tonic::server::NamedService;
use tonic::transport::server::Connected;
use tower::Service;

use crate::Core;
use crate::access::Access;
use crate::control::Control;

/// A caller of the node's API, as the audit log names it.
#[must_use]
pub fn actor(caller: &Caller, address: Option<IpAddr>, api: &'static str) -> Actor {
    let group = match caller.principal {
        Principal::LocalAdmin => "local".to_owned(),
        Principal::User(_) => return Actor::user(&caller.name, address, api),
        // A deployer can start any number of containers, so they share their limits.
        Principal::Container(_) => format!("{}-containers", caller.rights.role.as_str()),
    };
    let has_account = caller.principal == Principal::LocalAdmin && !caller.name.is_empty();
    let name = if has_account { format!("local {}", caller.name) } else { caller.to_string() };
    Actor { group, name, address, api }
}

/// The holder of a user's certificate that is no longer valid. It does not share the user's limits.
pub(crate) fn former_key(core: &Core, certificate: &UserCertificate, stream: &Connection) -> Actor {
    let user = core.raft.snapshot().user(&certificate.user).map(|it| it.name().to_owned());
    let name = format!("user {}", user.unwrap_or_else(|| certificate.user.to_string()));
    let address = Some(stream.connect_info().addr.ip());
    let api = if stream.is_docker() { "docker" } else { "swarm" };
    Actor { group: "former-keys".to_owned(), name, address, api }
}

/// The node that has sent a request with these extensions to the manager's port.
pub(crate) fn node(core: &Core, extensions: &Extensions) -> Actor {
    let peer = extensions.get::<Peer>();
    let address = peer.map(|it| it.addr.ip());
    match peer.and_then(|it| it.certificate) {
        Some(it) => Actor::node(format!("node {}", hostname(core, it.identity.node)), address),
        None => Actor::stranger(address, "cluster"),
    }
}

/// The host name of a node, or its id.
pub(crate) fn hostname(core: &Core, node: NodeId) -> String {
    let name = core.raft.snapshot().node(&node).map(|it| it.description.hostname.clone());
    name.filter(|it| !it.is_empty()).unwrap_or_else(|| node.to_string())
}

/// The control API for holders of a manager's certificate. Their calls do not pass the gate, so this service
/// logs them by the same table.
#[derive(Clone)]
pub(crate) struct RecordedControl {
    core: Arc<Core>,
    server: ControlServer<Control>,
}

impl RecordedControl {
    pub(crate) fn new(core: &Arc<Core>) -> Self {
        Self { core: core.clone(), server: crate::control_server(core, Access::Certificate) }
    }
}

impl NamedService for RecordedControl {
    const NAME: &'static str = control_server::SERVICE_NAME;
}

impl Service<Request<Body>> for RecordedControl {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let call = swarm_access::call(request.uri().path());
        if matches!(call.audit, Audit::IfRefused) {
            return self.server.call(request);
        }
        let mut record = self.core.audit.record(node(&self.core, request.extensions()), call.name);
        let mut server = self.server.clone();
        Box::pin(async move {
            record.begin().await;
            server.call(request).await.map(|response| record.follow(response))
        })
    }
}
