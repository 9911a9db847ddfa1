//! A call that changes something: its access check, and its origin in the history.

use std::str::FromStr;

use swarm_proto::field;
use swarm_proto::version::Version;
use swarm_types::{FreshId, IdSource, Origin, RequestId};
use tonic::{Request, Response, Status};

use super::older_client::CLIENT;
use super::{Control, invalid, object_id};
use crate::origin;

/// The id of a request, and the object that it concerns.
type RequestTarget<O> = (Result<RequestId, Status>, Result<O, Status>);

/// A call with the request `R` for the object `O`.
pub(super) struct ChangeCall<'a, R, O> {
    control: &'a Control,
    /// An error if the access check failed.
    origin: Result<Origin, Status>,
    client: Version,
    target: RequestTarget<O>,
    request: R,
    is_replicated: bool,
}

impl Control {
    /// Checks the caller, and reads the target of the request.
    pub(super) fn call<R, O>(
        &self,
        request: Request<R>,
        target_of: fn(&R) -> RequestTarget<O>,
    ) -> ChangeCall<'_, R, O> {
        let caller = self.caller(&request);
        let target = target_of(request.get_ref());
        let origin =
            caller.map(|it| origin::of(it, &request, &self.core.raft.snapshot(), self.core.node));
        let client = Version::of(request.metadata().as_ref());
        let request = request.into_inner();
        ChangeCall { control: self, origin, client, target, request, is_replicated: true }
    }
}

impl<R: Clone + Send + Sync, O: Clone + Send + Sync> ChangeCall<'_, R, O> {
    /// Sets whether the log stores the outcome of the call. A dry run, for example, stores none.
    pub(super) fn replicated(self, is_replicated: bool) -> Self {
        Self { is_replicated, ..self }
    }

    /// For a call that writes specs from the state. The version of its client cannot change them.
    pub(super) fn with_stored_specs(self) -> Self {
        Self { client: Version::own(), ..self }
    }

    /// Makes the change unless caller or target were refused.
    pub(super) async fn run<T: Send, F>(
        self,
        change: impl Fn(RequestId, O, R) -> F + Send + Sync,
    ) -> Result<Response<T>, Status>
    where
        F: Future<Output = Result<T, Status>> + Send,
    {
        let Self { control, origin, client, target: (id, object), request, is_replicated } = self;
        let origin = origin?;
        let id = id?;
        let object = object?;
        let attempt = || change(id, object.clone(), request.clone());
        let change = CLIENT.scope(client, async move {
            if is_replicated {
                control.with_one_outcome(id, attempt).await
            } else {
                attempt().await
            }
        });
        origin::within(origin, change).await.map(Response::new)
    }
}

/// The target of a request that creates an object. The object gets the id of the request.
pub(super) fn created<T: FreshId>(request: &[u8]) -> RequestTarget<T> {
    let request = request_id(request);
    let object = request.clone().map(RequestId::created);
    (request, object)
}

/// The target of a request with the id of an object.
pub(super) fn by_id<T: FromStr>(request: &[u8], object: &[u8]) -> RequestTarget<T> {
    (request_id(request), object_id(object))
}

/// The target of a request whose object has no id.
pub(super) fn named<T>(request: &[u8], name: T) -> RequestTarget<T> {
    (request_id(request), Ok(name))
}

/// The target of a request whose handler finds the object.
pub(super) fn unnamed(request: &[u8]) -> RequestTarget<()> {
    named(request, ())
}

/// The caller's request id. A caller that will not repeat the request may omit it, and gets a new
/// one.
pub(super) fn request_id(bytes: &[u8]) -> Result<RequestId, Status> {
    if bytes.is_empty() {
        return Ok(IdSource::system().draw());
    }
    field::id(bytes, "request_id").map_err(invalid)
}
