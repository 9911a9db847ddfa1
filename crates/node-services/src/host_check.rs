//! The check of the host behind `CheckNode`. The daemon provides it, because only the daemon knows its
//! settings.

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use futures::future::BoxFuture;
use swarm_proto::v1::{CheckNodeRequest, CheckNodeResponse};
use swarm_types::Timestamp;

use crate::{LocalNode, versions};

type Check = dyn Fn(CheckNodeRequest) -> BoxFuture<'static, CheckNodeResponse> + Send + Sync;

/// Checks the host and its network paths to other nodes for faults.
#[derive(Clone)]
pub struct HostCheck(Arc<Check>);

impl HostCheck {
    /// A check that calls this function.
    pub fn new<F>(check: impl Fn(CheckNodeRequest) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = CheckNodeResponse> + Send + 'static,
    {
        Self(Arc::new(move |request| Box::pin(check(request))))
    }
}

impl LocalNode {
    /// Checks the host, and the versions of the proxy and the builder.
    pub(crate) async fn check(&self, request: CheckNodeRequest) -> CheckNodeResponse {
        let begun = Instant::now();
        let (mut found, outdated) =
            tokio::join!((self.host_check.0)(request), Box::pin(versions::check(self)));
        found.warnings.extend(outdated);
        CheckNodeResponse {
            // Both are read last, so that the caller can compare the clocks.
            now_ns: Timestamp::now().0,
            took_ns: u64::try_from(begun.elapsed().as_nanos()).unwrap_or(u64::MAX),
            ..found
        }
    }
}

impl fmt::Debug for HostCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HostCheck")
    }
}
