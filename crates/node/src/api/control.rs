//! The control API on the node's own socket, while the node has a manager.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use swarm_manager::LocalControl;
use swarm_proto::RefusalCode;
use swarm_proto::v1::control_server;
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::server::NamedService;
use tower::Service;

use crate::state::NodeState;
use crate::view::View;

/// Refusal of a manager that waits for the unlock key.
pub(super) const LOCKED: &str = "Swarm is encrypted and needs to be unlocked before it can be used. \
                                 Please use \"swarm unlock\" to unlock it. The unlock key that you \
                                 saved is enough, also if no other manager answers.";
/// Refusal during a change of the node's state.
pub(super) const CHANGING: &str = "this node is changing its role or cluster: try again";

/// Passes calls to the manager, or refuses them with advice.
#[derive(Clone, Debug)]
pub(super) struct ControlGate(pub(super) watch::Receiver<Option<View>>);

impl ControlGate {
    fn manager(&self) -> Result<LocalControl, Status> {
        let view = self.0.borrow();
        let Some(view) = &*view else { return Err(Status::unavailable(CHANGING)) };
        if let Some(control) = view.member.as_ref().and_then(|member| member.control.clone()) {
            return Ok(control);
        }
        Err(no_manager(view.state))
    }
}

/// The refusal of a node in this state that runs no manager.
pub(super) fn no_manager(state: NodeState) -> Status {
    let (code, refusal) = match state {
        NodeState::Locked => (RefusalCode::Locked, LOCKED),
        NodeState::Inactive => (
            RefusalCode::NoManager,
            "this node is not a manager: use `swarm init` or `swarm join` to connect \
                 it to a cluster and try again",
        ),
        NodeState::Worker | NodeState::Manager => (
            RefusalCode::Worker,
            "this node is not a manager: worker nodes can't be used to view or modify \
                 cluster state; run this command on a manager, or promote this node to one",
        ),
        NodeState::Failed => {
            let text = "this node has failed, and its daemon is exiting: see its log";
            return Status::unavailable(text);
        }
    };
    code.on(Status::failed_precondition(refusal))
}

impl NamedService for ControlGate {
    const NAME: &'static str = control_server::SERVICE_NAME;
}

impl Service<Request<Body>> for ControlGate {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let manager = self.manager();
        Box::pin(async move {
            match manager {
                Ok(mut control) => control.call(request).await,
                Err(refusal) => Ok(refusal.into_http()),
            }
        })
    }
}
