//! Passes the calls of a client on to its builder. Only `Solve`, `Session` and `Prune` change on the way.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use http_body_util::{BodyStream, StreamBody};
use prost::Message;
use swarm_buildkit::messages::Lookup;
use swarm_runtime::BuiltImage;
use swarm_types::host_access::build_host_access;
use swarm_types::isolation::{Isolation, WayOut};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::body::Body;
use tonic::{Code, Status};

use super::builder::InUse;
use super::grpc::{self, Connection, Peer, Request, Response, Scope};
use super::messages::{Policy, PruneRequest, SolveResponse, UsageRecord};
use super::session::{self, Inputs};
use super::solve::Solve;
use super::{Builders, bases};
use crate::images::refused;

const DIGEST: &str = "containerimage.digest";
/// How long a call waits for the `Solve` of its build to arrive. The `Status` of a finished build has none.
const SOLVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of builds that one client's proxy remembers.
const MAX_SOLVES: usize = 1024;

/// One client of a builder.
pub(super) struct Proxy {
    pub(super) builders: Builders,
    pub(super) builder: InUse,
    /// The caller of the node's API, whose sessions are kept apart from those of other callers.
    pub(super) caller: Arc<str>,
    /// `None` for a client of Docker's API.
    pub(super) inputs: Option<Inputs>,
    /// Digest of the first image that the node has stored for this client.
    pub(super) image: OnceLock<String>,
    /// Whether a build of this client has failed.
    pub(super) has_failed: Arc<AtomicBool>,
    /// By the id of each build: a token that is cancelled when the node has edited its `Solve`.
    solves: watch::Sender<HashMap<String, CancellationToken>>,
}

impl Proxy {
    pub(super) fn new(
        builders: Builders,
        builder: InUse,
        caller: Arc<str>,
        inputs: Option<Inputs>,
    ) -> Arc<Self> {
        Arc::new(Self {
            builders,
            builder,
            caller,
            inputs,
            image: OnceLock::new(),
            has_failed: Arc::default(),
            solves: watch::Sender::default(),
        })
    }

    /// Serves a connection of the client. Its end cancels its builds.
    pub(super) async fn serve(self: Arc<Self>, client: Connection) -> Result<(), Status> {
        let (scope, _tasks) = self.builder.host.scope();
        let peer = self.builder.connect(&scope).await?;
        let tasks = scope.clone();
        let handler =
            move |request| self.clone().call(request, peer.clone(), tasks.clone()).boxed();
        scope.serve(client, Arc::new(handler)).await;
        Ok(())
    }

    async fn call(
        self: Arc<Self>,
        request: Request,
        peer: Peer,
        scope: Scope,
    ) -> Result<Response, Status> {
        match request.uri().path().strip_prefix("/moby.buildkit.v1.Control/") {
            Some("Solve") => {
                let answer = self.solve(request, &peer).await;
                self.has_failed.fetch_or(is_failure(&answer), Ordering::Relaxed);
                answer
            }
            Some("Prune") => self.prune(request, &peer).await,
            Some("Session") => Ok(session::accept(self, request, &scope)),
            Some("Status") => {
                let (head, body) = request.into_parts();
                let message = grpc::message(body).await?;
                self.await_solve(&grpc::decode::<Lookup>(&message)?.key).await;
                self.forward(Request::from_parts(head, grpc::body(vec![message.into()])), &peer)
                    .await
            }
            _ => {
                if let Some(build) = request.headers().get("buildkit-controlapi-buildid").cloned() {
                    self.await_solve(build.to_str().unwrap_or_default()).await;
                }
                self.forward(request, &peer).await
            }
        }
    }

    /// Delays the other calls of a build until the result is dropped. BuildKit fails them with "no such job" if
    /// their `Solve` comes 3 s later, as it can on a busy host.
    fn hold_calls(&self, build: String) -> DropGuard {
        let edited = CancellationToken::new();
        self.solves.send_modify(|all| {
            if all.len() >= MAX_SOLVES {
                all.retain(|_, it| !it.is_cancelled());
            }
            all.insert(build, edited.clone());
        });
        edited.drop_guard()
    }

    async fn await_solve(&self, build: &str) {
        let mut solves = self.solves.subscribe();
        let arrived = async {
            solves.wait_for(|all| all.contains_key(build)).await.ok()?.get(build).cloned()
        };
        if let Ok(Some(edited)) = timeout(SOLVE_TIMEOUT, arrived).await {
            edited.cancelled().await;
        }
    }

    async fn forward(&self, request: Request, peer: &Peer) -> Result<Response, Status> {
        let response = match peer.forward(request).await {
            Ok(response) => response,
            Err(broken) => return Err(self.builder.explain(broken).await),
        };
        // BuildKit reports a failed step with these codes. Clients react to the others.
        let failure = Status::from_header_map(response.headers())
            .filter(|it| matches!(it.code(), Code::Unknown | Code::ResourceExhausted));
        failure.and_then(|it| self.builder.out_of_memory(&it)).map_or(Ok(response), Err)
    }

    async fn solve(&self, request: Request, peer: &Peer) -> Result<Response, Status> {
        let (head, body) = request.into_parts();
        let message = grpc::message(body).await?;
        let held_calls = self.hold_calls(grpc::decode::<Lookup>(&message)?.key);
        let mut solve = Solve::decode(&message)?;
        let builder = &self.builder;
        let runtime = &self.builder.host.runtime;
        // The builder of a drill refuses this too, but its message does not say why.
        if let Some(access) = build_host_access(solve.network())
            && builder.host.net.is_isolated().await
        {
            let breach = Isolation::Drill.forbids(WayOut::HostAccess(access.setting));
            return Err(Status::failed_precondition(breach.to_string()));
        }
        let policy = self.offer_images(&solve).await?;
        let output = solve.redirect()?;
        let output = output.map(|it| (it, builder.exports.open(solve.session(), &builder.host)));
        let request = Request::from_parts(head, grpc::body(vec![solve.encode(&policy)]));
        drop(held_calls);
        let response = self.forward(request, peer).await?;
        let Some((output, export)) = output else { return Ok(response) };

        let mut answer: SolveResponse = grpc::answers(response).await?.pop().unwrap_or_default();
        let missing = || Status::aborted("the builder has exported no image");
        let image = BuiltImage {
            digest: answer.attrs.get(DIGEST).ok_or_else(missing)?,
            tags: &output.tags,
            platform: &output.platform,
            is_pushed: output.is_pushed,
            by_digest: builder.cache.is_of_stack(),
        };
        let stored = runtime.store_built(export.lease().await?, image).await;
        let digest = stored.map_err(|it| refused(&it))?;
        builder.cache.note_image(&digest);
        // Clients take this field for the id of the image, which on a node is the digest of its manifest.
        answer.attrs.remove("containerimage.config.digest");
        if !output.is_pushed {
            answer.attrs.insert(DIGEST.into(), digest.clone());
        }
        self.image.get_or_init(|| digest);
        Ok(grpc::reply(&answer))
    }

    async fn offer_images(&self, solve: &Solve) -> Result<Policy, Status> {
        let builder = &self.builder;
        let mut images = builder.host.runtime.base_images().await.map_err(|it| refused(&it))?;
        let pin = |(name, digest): (&String, &String)| match bases::pin(&images, name, digest) {
            Some(image) if builder.cache.may_pin(digest) => Ok(image),
            _ => Err(Status::aborted(format!("the build of {name} is gone: build again"))),
        };
        let pinned = self.inputs.iter().flat_map(|it| &it.pinned_images).map(pin);
        let pinned = pinned.collect::<Result<Vec<_>, _>>()?;
        images.retain(|it| !builder.cache.is_of_stack() || bases::is_shared(it));
        builder.registry.offer(&pinned);
        builder.registry.offer(&images);
        Ok(bases::policy(&pinned, &images, &solve.platforms(), solve.pulls()))
    }

    /// `docker builder prune` calls only the admins' builder. An unconditional prune must also empty the caches of stacks.
    async fn prune(&self, request: Request, peer: &Peer) -> Result<Response, Status> {
        let (head, body) = request.into_parts();
        let message = grpc::message(body).await?;
        let mut records = Vec::new();
        if grpc::decode::<PruneRequest>(&message)?.is_unconditional() && self.inputs.is_none() {
            for (stack, bytes) in self.builders.prune(|stack| !stack.is_empty()).await? {
                let record = UsageRecord { id: stack, size_bytes: bytes.cast_signed() };
                records.push(record.encode_to_vec());
            }
        }
        let request = Request::from_parts(head, grpc::body(vec![message.into()]));
        let response = self.forward(request, peer).await?;
        // An answer without messages has its status in the headers.
        Ok(match Status::from_header_map(response.headers()) {
            Some(status) if status.code() == Code::Ok => grpc::response(grpc::body(records)),
            Some(_) => response,
            None => response.map(|own| {
                let frames = BodyStream::new(grpc::body(records)).chain(BodyStream::new(own));
                Body::new(StreamBody::new(frames))
            }),
        })
    }
}

/// Whether the answer to a `Solve` reports a failed build. An answer without messages has its status in the headers.
fn is_failure(answer: &Result<Response, Status>) -> bool {
    let code = match answer {
        Ok(response) => Status::from_header_map(response.headers()).map(|it| it.code()),
        Err(status) => Some(status.code()),
    };
    !matches!(code, None | Some(Code::Ok | Code::Cancelled))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn solve_fails_by_an_error_or_by_the_status_in_its_headers() {
        for (code, expected) in [(Code::Ok, false), (Code::Cancelled, false), (Code::Unknown, true)]
        {
            let forwarded = Status::new(code, "").into_http::<Body>();

            assert_eq!(is_failure(&Ok(forwarded)), expected, "{code:?}");
            assert_eq!(is_failure(&Err(Status::new(code, ""))), expected, "{code:?}");
        }
        assert!(!is_failure(&Ok(Response::new(Body::empty()))));
    }
}
