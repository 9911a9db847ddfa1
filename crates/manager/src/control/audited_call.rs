//! A call that changes something or reads a key: its access check, its origin in the history, and its
//! line in the audit log.

use std::fmt::Display;
use std::str::FromStr;

use swarm_proto::field;
use swarm_proto::version::Version;
use swarm_types::{FreshId, IdSource, Origin, RequestId};
use tonic::{Request, Response, Status};

use super::older_client::CLIENT;
use super::{Control, invalid, object_id};
use crate::audit::Audit;
use crate::origin;

/// The id of a request, and the object that it concerns.
type RequestTarget<O> = (Result<RequestId, Status>, Result<O, Status>);

/// A call with the request `R` for the object `O`.
pub(super) struct AuditedCall<'a, R, O> {
    control: &'a Control,
    audit: Audit,
    /// An error if the access check failed.
    origin: Result<Origin, Status>,
    client: Version,
    target: RequestTarget<O>,
    request: R,
    is_replicated: bool,
}

impl Control {
    /// Checks the caller, and begins the line in the audit log.
    pub(super) fn audit<R, O: Display>(
        &self,
        call: &'static str,
        request: Request<R>,
        target_of: fn(&R) -> RequestTarget<O>,
    ) -> AuditedCall<'_, R, O> {
        let caller = self.caller(&request);
        let target = target_of(request.get_ref());
        let audit = Audit::new(call, &caller, &target.0, &target.1);
        let origin =
            caller.map(|it| origin::of(it, &request, &self.core.raft.snapshot(), self.core.node));
        let client = Version::of(request.metadata().as_ref());
        let request = request.into_inner();
        AuditedCall { control: self, audit, origin, client, target, request, is_replicated: true }
    }

    /// Reads a key or a token unless the caller is refused, and logs the outcome.
    pub(super) async fn audited_read<R, T>(
        &self,
        call: &'static str,
        request: Request<R>,
        object: Result<impl Display, Status>,
        read: impl Future<Output = Result<T, Status>> + Send,
    ) -> Result<Response<T>, Status> {
        let caller = self.caller(&request);
        let audit = Audit::reading(call, &caller, &object);
        let done = async move {
            caller?;
            read.await
        };
        audit.end(done).await
    }
}

impl<R: Clone + Send + Sync, O: Clone + Send + Sync> AuditedCall<'_, R, O> {
    /// Sets whether the log stores the outcome of the call. A dry run, for example, stores none.
    pub(super) fn replicated(self, is_replicated: bool) -> Self {
        Self { is_replicated, ..self }
    }

    /// For a call that writes specs from the state. The version of its client cannot change them.
    pub(super) fn with_stored_specs(self) -> Self {
        Self { client: Version::own(), ..self }
    }

    /// Makes the change unless caller or target were refused, and logs the outcome.
    pub(super) async fn run<T: Send, F>(
        self,
        change: impl Fn(RequestId, O, R) -> F + Send + Sync,
    ) -> Result<Response<T>, Status>
    where
        F: Future<Output = Result<T, Status>> + Send,
    {
        let Self { control, audit, origin, client, target: (id, object), request, is_replicated } =
            self;
        let done = async move {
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
            origin::within(origin, change).await
        };
        audit.end(done).await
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

/// The caller's request id. A caller that will not repeat the request may omit it, and gets a new
/// one.
pub(super) fn request_id(bytes: &[u8]) -> Result<RequestId, Status> {
    if bytes.is_empty() {
        return Ok(IdSource::system().draw());
    }
    field::id(bytes, "request_id").map_err(invalid)
}
