//! The audit log of a node.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
pub use swarm_proto::v1::AuditEntry;
use swarm_proto::{field, v1};
use swarm_types::{NodeId, Timestamp};
use tonic::{Response, Status};

use crate::{Client, ClientError};

/// How long a node may take to send its log.
const DEADLINE: Duration = Duration::from_secs(120);
/// A full log has fewer entries. A hostile node must not exhaust the client's memory.
const MAX_ENTRIES: usize = 1_000_000;

/// The part of a node's audit log that belongs to a time range.
#[derive(Debug, Default)]
pub struct AuditLog {
    /// The oldest first.
    pub entries: Vec<AuditEntry>,
    /// For each group of callers, the time before which the node has deleted entries.
    pub deleted: BTreeMap<String, Timestamp>,
    /// Lines that the node could not write, or that are damaged.
    pub lost_lines: u64,
}

impl Client {
    /// Reads the audit log of `node`, or of the client's own node.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the caller is not an admin, or the node does not answer.
    pub fn audit_log(
        &self,
        node: Option<NodeId>,
        since: Option<Timestamp>,
        until: Option<Timestamp>,
    ) -> BoxFuture<'_, Result<AuditLog, ClientError>> {
        let request = v1::AuditLogRequest {
            node: node.map(field::put_id).unwrap_or_default(),
            since_ns: since.map(|it| it.0),
            until_ns: until.map(|it| it.0),
        };
        let read = async move {
            let mut parts = self.task_service().audit_log(request).await?.into_inner();
            let mut log = AuditLog::default();
            let mut entries = BTreeMap::new();
            while let Some(part) = parts.message().await? {
                entries.extend(part.entries.into_iter().map(|it| ((it.at_ns, it.number), it)));
                let deleted = part.deleted.into_iter();
                log.deleted.extend(deleted.map(|it| (it.group, Timestamp(it.before_ns))));
                log.lost_lines = log.lost_lines.saturating_add(part.lost_lines);
                if entries.len() + log.deleted.len() > MAX_ENTRIES {
                    return Err(Status::out_of_range("it sends more entries than a log can have"));
                }
            }
            log.entries = entries.into_values().collect();
            Ok(Response::new(log))
        };
        Box::pin(self.read_once(read, DEADLINE))
    }
}
