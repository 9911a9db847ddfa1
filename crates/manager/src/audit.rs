//! The audit log. It has a line for every call that changes something or returns a secret: the
//! caller, the request and the outcome.

use std::fmt::Display;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tonic::{Response, Status};

use crate::access::Caller;

/// Maximum number of characters from each part of a line.
const MAX_FIELD_CHARS: usize = 256;
/// Outcome of a call that succeeded.
const DONE: &str = "done";
/// Maximum number of log lines for rejected strangers within [`PERIOD`].
const MAX_LINES: u32 = 60;
const PERIOD: Duration = Duration::from_secs(60);

/// A counter for the whole process: a host that can reach the port must not fill the disk with log
/// lines.
static REFUSALS: Mutex<Refusals> = Mutex::new(Refusals { since: None, lines: 0, omitted: 0 });

tokio::task_local! {
    /// The user for whom this process calls the node's socket.
    static USER: Arc<str>;
}

/// Calls the node's socket for a user whom this process has authenticated. The audit log then names
/// this user instead of the socket.
pub async fn for_user<T>(user: Arc<str>, call: impl Future<Output = T>) -> T {
    USER.scope(user, call).await
}

/// The caller of the present call through the node's socket, for the audit log.
#[must_use]
pub fn local_caller() -> String {
    named_user().unwrap_or_else(|| Caller::Local.to_string())
}

/// The user for whom this process makes the present call; `None` for another process.
pub(crate) fn named_user() -> Option<String> {
    USER.try_with(ToString::to_string).ok()
}

/// Counts the rejected calls of strangers.
struct Refusals {
    since: Option<Instant>,
    lines: u32,
    omitted: u64,
}

impl Refusals {
    /// Whether the next rejected call gets a line. Returns the number of calls without a line since
    /// the last one; `None` if the limit is reached.
    fn line(&mut self, now: Instant) -> Option<u64> {
        if self.since.is_none_or(|since| now.saturating_duration_since(since) >= PERIOD) {
            self.since = Some(now);
            self.lines = 0;
        }
        if self.lines >= MAX_LINES {
            self.omitted += 1;
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.omitted))
    }
}

/// The log entry of one call. It is written when this value is dropped, so also if the caller
/// disconnects: the change may still happen.
#[derive(Debug)]
pub struct Audit {
    call: &'static str,
    caller: String,
    /// `None` for calls that only concern the node itself.
    request: Option<String>,
    object: String,
    outcome: Option<String>,
    /// Whether the caller has no certificate.
    is_stranger: bool,
}

impl Audit {
    pub(crate) fn new(
        call: &'static str,
        caller: &Result<Caller, Status>,
        request: &Result<impl Display, Status>,
        object: &Result<impl Display, Status>,
    ) -> Self {
        let is_stranger = matches!(caller, Ok(Caller::Stranger(_)) | Err(_));
        let caller = named(caller);
        let request = format_field(request);
        let object = format_field(object);
        Self { call, caller, request: Some(request), object, outcome: None, is_stranger }
    }

    /// For a call that returns a secret and changes nothing. Such calls have no request id.
    pub(crate) fn reading(
        call: &'static str,
        caller: &Result<Caller, Status>,
        object: &Result<impl Display, Status>,
    ) -> Self {
        let caller = named(caller);
        let object = format_field(object);
        Self { call, caller, request: None, object, outcome: None, is_stranger: false }
    }

    /// For a call on the node's own socket that changes the node itself. Such calls have no request
    /// id.
    #[must_use]
    pub fn local(call: &'static str, object: &str) -> Self {
        let caller = named(&Ok(Caller::Local));
        let object = format_field(&Ok(object));
        Self { call, caller, request: None, object, outcome: None, is_stranger: false }
    }

    /// Sets the object's name, if it only becomes known during the call.
    pub fn name(&mut self, object: &str) {
        self.object = format_field(&Ok(object));
    }

    /// Makes the call and records its outcome.
    ///
    /// # Errors
    ///
    /// The call's own error.
    pub async fn end<T>(
        mut self,
        call: impl Future<Output = Result<T, Status>> + Send,
    ) -> Result<Response<T>, Status> {
        let result = call.await;
        self.outcome = Some(match &result {
            Ok(_) => DONE.to_owned(),
            Err(status) => format!("{:?}: {}", status.code(), status.message()),
        });
        result.map(Response::new)
    }
}

impl Drop for Audit {
    fn drop(&mut self) {
        let Self { call, caller, request, object, outcome, is_stranger } = self;
        let outcome = outcome.as_deref().unwrap_or("unknown: it was cut off");
        if *is_stranger && outcome != DONE {
            let mut refusals = REFUSALS.lock().unwrap_or_else(PoisonError::into_inner);
            match refusals.line(Instant::now()) {
                None => return,
                Some(0) => {}
                Some(omitted) => {
                    tracing::warn!(target: "swarm::audit", omitted, "refused calls without a line");
                }
            }
        }
        tracing::info!(target: "swarm::audit", call, caller, request, object, outcome, "change");
    }
}

fn named(caller: &Result<Caller, Status>) -> String {
    match caller {
        Ok(Caller::Local) => format_field(&Ok(local_caller())),
        other => format_field(other),
    }
}

/// Shorten texts from the caller, who may be unauthenticated and could fill the log.
fn format_field(part: &Result<impl Display, Status>) -> String {
    let whole =
        part.as_ref().map_or_else(|refusal| refusal.message().to_owned(), ToString::to_string);
    match whole.char_indices().nth(MAX_FIELD_CHARS) {
        Some((end, _)) => format!("{}...", &whole[..end]),
        None => whole,
    }
}

#[cfg(test)]
mod tests {
    use swarm_crypto::ca::NodeKey;
    use swarm_crypto::tls::Peer;
    use swarm_proto::v1::ca_server::Ca as _;
    use swarm_proto::v1::control_client::ControlClient;
    use swarm_proto::{field, v1};
    use swarm_types::object::volume_operation::OperationKind;
    use swarm_types::spec::node::NodeRole;
    use swarm_types::{IdSource, RequestId, ServiceId};
    use tonic::Request;

    use super::*;
    use crate::access::Access;
    use crate::ca::Ca;
    use crate::testing::World;
    use crate::testing::log_capture::{listen, was_logged};

    /// Every call must be logged, even a failed one. Most of these calls fail.
    #[tokio::test]
    async fn every_call_that_changes_something_leaves_its_trace() {
        let world = World::new().await;
        let mut ids = IdSource::system();
        let mut control = ControlClient::new(crate::control_server(&world.core, Access::Local));
        let request = ids.draw::<RequestId>();
        let service = ids.draw::<ServiceId>();
        let node = world.node;
        let request_id = || field::put_id(request);

        let id = || field::put_id(service);
        let update =
            v1::UpdateServiceRequest { request_id: request_id(), id: id(), ..Default::default() };
        let _ = control.update_service(update).await;
        let roll_back =
            v1::RollbackServiceRequest { request_id: request_id(), id: id(), ..Default::default() };
        let _ = control.rollback_service(roll_back).await;
        let remove = v1::RemoveServiceRequest { request_id: request_id(), id: id() };
        let _ = control.remove_service(remove).await;
        let id = || field::put_id(node);
        let update =
            v1::UpdateNodeRequest { request_id: request_id(), id: id(), ..Default::default() };
        let _ = control.update_node(update).await;
        let remove = v1::RemoveNodeRequest { request_id: request_id(), id: id(), force: false };
        let _ = control.remove_node(remove).await;
        let lead = v1::TransferLeadershipRequest { request_id: request_id(), id: id() };
        let _ = control.transfer_leadership(lead).await;
        let update = v1::UpdateClusterRequest { request_id: request_id(), ..Default::default() };
        let _ = control.update_cluster(update).await;
        let rotate = v1::RotateUnlockKeyRequest { request_id: request_id() };
        let _ = control.rotate_unlock_key(rotate).await;
        let role = field::put_word(NodeRole::Worker);
        let rotate = v1::RotateJoinTokenRequest { request_id: request_id(), role };
        let _ = control.rotate_join_token(rotate).await;
        let _ = control.get_join_token(v1::GetJoinTokenRequest { role }).await;
        let _ = control.get_unlock_key(v1::GetUnlockKeyRequest::default()).await;
        for kind in [OperationKind::Backup, OperationKind::Restore, OperationKind::RestoreAs] {
            let start = v1::StartVolumeOperationRequest {
                request_id: request_id(),
                kind: field::put_word(kind),
                volume: "pg".into(),
                new_volume: "copy".into(),
                ..Default::default()
            };
            let _ = control.start_volume_operation(start).await;
        }

        for (call, object) in [
            ("UpdateService", service.as_str()),
            ("RollbackService", service.as_str()),
            ("RemoveService", service.as_str()),
            ("UpdateNode", node.as_str()),
            ("RemoveNode", node.as_str()),
            ("TransferLeadership", node.as_str()),
            ("UpdateCluster", "cluster"),
            ("RotateUnlockKey", "unlock key"),
            ("RotateJoinToken", "worker"),
            ("StartVolumeOperation", "backup of pg"),
            ("StartVolumeOperation", "restore of pg"),
            ("StartVolumeOperation", "restore of pg as copy"),
        ] {
            let fields = format!("caller=\"local socket\" request=\"{request}\" object={object:?}");
            assert!(was_logged(&format!("call={call:?} {fields}")), "{call}");
        }
        for (call, object) in [("GetJoinToken", "worker"), ("GetUnlockKey", "unlock key")] {
            let fields = format!("caller=\"local socket\" object={object:?} outcome=\"done\"");
            assert!(was_logged(&format!("call={call:?} {fields}")), "{call}");
        }
    }

    #[tokio::test]
    async fn anonymous_certificate_request_logs_address_and_key() {
        let world = World::new().await;
        let key = NodeKey::generate().unwrap();
        let csr = key.csr().unwrap();
        let mut join = Request::new(v1::IssueNodeCertificateRequest { csr, ..Default::default() });
        let peer =
            Peer { addr: ([192, 0, 2, 1], 1).into(), certificate: None, vouchers: [].into() };
        join.extensions_mut().insert(peer);

        // Other tests of this process may have used up the lines for strangers.
        REFUSALS.lock().unwrap().lines = 0;

        let refused = Ca::new(world.core.clone()).issue_node_certificate(join).await;

        assert!(refused.is_err(), "without a token");
        let fields = format!("request=\"{}\" object=\"new node\"", key.fingerprint());
        let call = "call=\"IssueNodeCertificate\" caller=\"stranger at 192.0.2.1\"";
        assert!(was_logged(&format!("{call} {fields}")));
    }

    #[tokio::test]
    async fn a_user_whom_this_process_knows_is_named() {
        listen();
        let call = || async {
            drop(Audit::local("RemoveImage", "named").end(async { Ok(()) }).await);
        };

        for_user("Docker client ann".into(), call()).await;

        assert!(was_logged("caller=\"Docker client ann\" object=\"named\""));
        assert_eq!(local_caller(), "local socket");
    }

    #[test]
    fn a_call_that_is_cut_off_leaves_its_trace() {
        listen();

        drop(Audit::local("RemoveImage", "cut-off").end(std::future::pending::<Result<(), _>>()));

        let event = "caller=\"local socket\" object=\"cut-off\" outcome=\"unknown: ";
        assert!(was_logged(&format!("call=\"RemoveImage\" {event}")));
    }

    #[test]
    fn refused_strangers_leave_few_lines_and_their_number() {
        let mut refusals = Refusals { since: None, lines: 0, omitted: 0 };
        let begin = Instant::now();

        let first: Vec<_> = (0..1000).filter_map(|_| refusals.line(begin)).collect();
        let next = refusals.line(begin + PERIOD);

        assert_eq!(first, [0; MAX_LINES as usize]);
        assert_eq!(next, Some(1000 - u64::from(MAX_LINES)));
        assert_eq!(refusals.line(begin + PERIOD), Some(0));
    }

    #[test]
    fn no_caller_fills_the_log() {
        let short: Result<&str, Status> = Ok("web");
        let long: Result<String, Status> = Ok("\u{fc}".repeat(1 << 20));
        let refused: Result<&str, Status> = Err(Status::not_found("n".repeat(1 << 20)));

        assert_eq!(format_field(&short), "web");
        assert_eq!(format_field(&long), format!("{}...", "\u{fc}".repeat(MAX_FIELD_CHARS)));
        assert_eq!(format_field(&refused), format!("{}...", "n".repeat(MAX_FIELD_CHARS)));
    }
}
