//! Limits what the clients of this node's sockets may do with the host.
//!
//! - [`calls`]: the table of all calls, with the permission that each needs.
//! - [`decide`]: the permissions of each kind of client.
//! - [`limiter`]: checks a request against these permissions.
//! - [`first_message`]: reads the settings in a request.
//!
//! Every call passes the [`Limiter`] before it reaches its service.

mod calls;
mod decide;
mod first_message;
mod limiter;

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::Service;

pub use decide::ContainerPolicy;
pub(crate) use decide::Origin;
pub(super) use limiter::Limiter;

/// Services behind a [`Limiter`].
#[derive(Clone, Debug)]
pub(super) struct Limited<S> {
    pub(super) services: S,
    pub(super) limiter: Limiter,
}

impl<S> Service<Request<Body>> for Limited<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>
        + Clone
        + Send
        + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.services.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let next = self.services.clone();
        // Call the service that `poll_ready` was called on, not its clone.
        let (mut services, limiter) =
            (std::mem::replace(&mut self.services, next), self.limiter.clone());
        Box::pin(async move {
            match limiter.admit(request).await {
                Ok(request) => services.call(request).await,
                Err(refusal) => Ok(refusal.into_http()),
            }
        })
    }
}
