//! Gives all attempts with the same request id the same outcome. See `docs/decisions/0004-request-ids.md`.
//!
//! An earlier attempt may still be on its way to the log. So a refusal is written to the log before the
//! caller gets it, and the attempt that is committed first decides.

use swarm_proto::{abort_reason, abort_status, is_final};
use swarm_raft::ProposeError;
use swarm_state::Snapshot;
use swarm_types::{Change, Group, Refusal, RequestId};
use tonic::{Code, Status};

use super::Control;
use crate::errors;

impl Control {
    /// Makes a call that writes under the id `request`. After a final error, no attempt can take effect.
    pub(super) async fn with_one_outcome<T, F>(
        &self,
        request: RequestId,
        call: impl Fn() -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        if !was_applied(&self.core.raft.snapshot(), request)? {
            let error = match call().await {
                Err(error) if is_final(&error) => error,
                done => return done,
            };
            self.abort_unless_applied(request, error).await?;
        }
        // The state ignores the writes of this call, so it only builds the response.
        call().await.map_err(applied_without_response)
    }

    /// Succeeds only if an attempt was applied. Otherwise returns the error that has ended the request.
    async fn abort_unless_applied(&self, request: RequestId, error: Status) -> Result<(), Status> {
        let reason = Box::new(abort_reason(&error));
        let changes = vec![Change::Abort(reason.clone())];
        match self.replicate(Group { request, expect: Vec::new(), changes }).await? {
            Ok(_) => Ok(()),
            // The stored message may be truncated.
            Err(ProposeError::Refused(Refusal::Aborted(first))) if first == reason => Err(error),
            Err(other) => Err(self.core.with_hostnames(&errors::not_proposed(&other))),
        }
    }
}

/// Whether an attempt with this id was applied. Returns the stored error if the request was aborted.
pub(super) fn was_applied(snapshot: &Snapshot, request: RequestId) -> Result<bool, Status> {
    match snapshot.request(&request).map(|it| &it.outcome) {
        Some(Err(reason)) => Err(abort_status(reason)),
        outcome => Ok(outcome.is_some()),
    }
}

/// An error for a request that was applied must not read like a refusal.
fn applied_without_response(error: Status) -> Status {
    let text =
        format!("the change was applied, but its result cannot be read: {}", error.message());
    match error.code() {
        Code::Aborted => error,
        _ if is_final(&error) => Status::aborted(text),
        // The client tries again.
        _ => Status::deadline_exceeded(text),
    }
}
