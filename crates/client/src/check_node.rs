//! Asks a node to check its host and its network paths to other nodes.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures::future::BoxFuture;
use swarm_proto::{field, v1};
use swarm_types::NodeId;

use crate::{Client, ClientError};

/// How long a check may take. A manager gives up earlier, and names the node: it may wait twice for 5 s
/// while its own role changes, and then 6 s for the node.
const CHECK_DEADLINE: Duration = Duration::from_secs(20);
/// The node gives up after 6 minutes.
const TRIALS_DEADLINE: Duration = Duration::from_secs(390);

/// What a node found.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct NodeCheck {
    /// How far the clock of the node is ahead of this host's, in milliseconds.
    pub clock_ahead_ms: i64,
    /// The answer of the node.
    pub found: v1::CheckNodeResponse,
}

impl Client {
    /// Lets a node check itself, and its connections to these managers (`HOST:PORT`). `None` is the node
    /// behind the socket.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node is down or does not answer in time, and from a worker for any
    /// other node.
    pub fn check_node<'a>(
        &'a self,
        node: Option<NodeId>,
        managers: &'a [String],
    ) -> BoxFuture<'a, Result<NodeCheck, ClientError>> {
        Box::pin(async move {
            let node = node.map(field::put_id).unwrap_or_default();
            let request =
                v1::CheckNodeRequest { node, managers: managers.to_vec(), ..Default::default() };
            let mut tasks = self.task_service();
            let begun = Instant::now();
            let found = self.read_once(tasks.check_node(request), CHECK_DEADLINE).await?;
            let on_the_way = begun.elapsed().saturating_sub(Duration::from_nanos(found.took_ns));
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let now = i64::try_from(now.as_nanos()).unwrap_or(i64::MAX);
            Ok(NodeCheck { clock_ahead_ms: ahead_ms(found.now_ns, now, on_the_way), found })
        })
    }

    /// Lets a node run its part of an encryption probe. The answer has only `decrypted_from`, or
    /// `findings` if the node cannot encrypt.
    ///
    /// # Errors
    ///
    /// As [`Client::check_node`].
    pub fn probe_encryption(
        &self,
        node: NodeId,
        probe: v1::EncryptionProbe,
    ) -> BoxFuture<'_, Result<v1::CheckNodeResponse, ClientError>> {
        Box::pin(async move {
            let node = field::put_id(node);
            let request =
                v1::CheckNodeRequest { node, encryption: Some(probe), ..Default::default() };
            let mut tasks = self.task_service();
            self.read_once(tasks.check_node(request), CHECK_DEADLINE).await
        })
    }

    /// Lets the node behind the socket check itself, and do its work once: run a container, copy a volume,
    /// and ask the registry.
    ///
    /// # Errors
    ///
    /// [`ClientError`] if the daemon does not answer in time.
    pub fn try_out_node(&self) -> BoxFuture<'_, Result<v1::CheckNodeResponse, ClientError>> {
        Box::pin(async move {
            let request = v1::CheckNodeRequest { runs_trials: true, ..Default::default() };
            let mut tasks = self.task_service();
            self.read_once(tasks.check_node(request), TRIALS_DEADLINE).await
        })
    }
}

/// How far a clock is ahead of this host's, in milliseconds; negative if it is behind. `then` is its time when the
/// node sent the answer, and `now` the time here. The answer may have taken any part of `on_the_way`.
fn ahead_ms(then: i64, now: i64, on_the_way: Duration) -> i64 {
    let on_the_way = i64::try_from(on_the_way.as_nanos()).unwrap_or(i64::MAX);
    let earliest = now.saturating_sub(on_the_way);
    (then.saturating_sub(now).max(0) + then.saturating_sub(earliest).min(0)) / 1_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_skew_excludes_round_trip_time() {
        const SECOND: i64 = 1_000_000_000;
        let ahead = |then| ahead_ms(then * SECOND, 100 * SECOND, Duration::from_secs(3));

        assert_eq!([90, 97, 98, 100, 105].map(ahead), [-7000, 0, 0, 0, 5000]);
    }
}
