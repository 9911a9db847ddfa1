//! Opens a session.

use std::error::Error;
use std::time::Duration;

use swarm_proto::v1::dispatcher_client::DispatcherClient;
use swarm_proto::v1::relay_client::RelayClient;
use swarm_proto::{NODE_REMOVED, v1};
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use crate::assignment::AppliedIndex;

/// How long a manager may take to open the session. The leader has to commit it.
const OPEN_DEADLINE: Duration = Duration::from_secs(3);
/// A COMPLETE assignment has the tasks of all stacks, so with any limit one stack could block all stacks. The
/// manager is trusted, and has the same data in its memory.
const MESSAGE_LIMIT: usize = usize::MAX;
/// Bounds for the heartbeat period that a manager sets.
const PERIODS: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(60));

/// Why a session ended or could not be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Ended {
    /// The manager cannot serve nodes now. Try other managers first.
    #[error("the manager asks to go to another one")]
    Moved,
    /// The manager does not answer, for example because its host is down. Do not retry it at once.
    #[error("{what}: no answer in time")]
    Silent {
        /// The call.
        what: &'static str,
    },
    /// The manager cannot be reached, or closed the session.
    #[error("{what}: {why}")]
    Lost {
        /// The call.
        what: &'static str,
        /// The manager's message, or the missing part of its answer.
        why: String,
    },
    /// The node was removed from the cluster permanently.
    #[error("{why}")]
    Removed {
        /// The manager's message.
        why: String,
    },
    /// The certificates of the node have changed, so a new session is opened with them.
    #[error("the certificates of the node have changed")]
    Redescribed,
    /// The node cannot store its assigned tasks.
    #[error("the assigned tasks cannot be stored")]
    Unkept,
    /// The manager sent an assignment that this node must not apply.
    #[error(transparent)]
    Rejected(#[from] super::assignments::RejectedAssignment),
}

impl Ended {
    pub(crate) fn refused(what: &'static str) -> impl Fn(Status) -> Self {
        move |status| {
            if status.metadata().contains_key(NODE_REMOVED) {
                Self::Removed { why: status.message().to_owned() }
            } else {
                Self::Lost { what, why: status_message(&status) }
            }
        }
    }

    pub(crate) fn unconnected(error: &(dyn Error + 'static)) -> Self {
        Self::Lost { what: "connect", why: innermost(error) }
    }

    pub(crate) fn closed(what: &'static str) -> Self {
        Self::Lost { what, why: "closed by the manager".to_owned() }
    }
}

/// The manager's message, or the connection error.
fn status_message(status: &Status) -> String {
    match status.source() {
        Some(cause) => innermost(cause),
        None => format!("{} ({})", status.message(), status.code()),
    }
}

/// The root cause. The errors around it only say that there is no connection.
fn innermost(mut error: &(dyn Error + 'static)) -> String {
    while let Some(cause) = error.source() {
        error = cause;
    }
    error.to_string()
}

/// True when the same report may be accepted later in the same session.
pub(crate) fn is_passing(status: &Status) -> bool {
    let passing = [Code::Unavailable, Code::DeadlineExceeded, Code::ResourceExhausted];
    passing.contains(&status.code())
}

/// The heartbeat period in use: the manager's value within [`PERIODS`].
pub(crate) fn period(millis: u32, before: Duration) -> Duration {
    match millis {
        0 => before,
        millis => Duration::from_millis(millis.into()).clamp(PERIODS.0, PERIODS.1),
    }
}

/// A session that the managers have committed.
pub(crate) struct Open {
    pub(crate) client: DispatcherClient<Channel>,
    pub(crate) relay: RelayClient<Channel>,
    pub(crate) id: Vec<u8>,
    pub(crate) epoch: u64,
    pub(crate) period: Duration,
    /// First message of the session.
    pub(crate) first: v1::SessionMessage,
    /// The messages after it.
    pub(crate) messages: Streaming<v1::SessionMessage>,
}

/// Opens a session over `channel`. Returns once the managers have committed it.
pub(crate) async fn open(
    channel: Channel,
    description: v1::NodeDescription,
    boot_id: String,
    addr: &str,
    applied: AppliedIndex,
) -> Result<Open, Ended> {
    let what = "open a session";
    let relay = RelayClient::new(channel.clone());
    let mut client = DispatcherClient::new(channel).max_decoding_message_size(MESSAGE_LIMIT);
    let request = v1::SessionRequest {
        description: Some(description),
        boot_id,
        epoch: applied.epoch,
        obeyed_index: applied.index,
        addr: addr.to_owned(),
    };
    let opening = async {
        let mut messages = client.session(request).await?.into_inner();
        Ok((messages.message().await?, messages))
    };
    let opened = timeout(OPEN_DEADLINE, opening).await.map_err(|_| Ended::Silent { what })?;
    let (first, messages) = opened.map_err(Ended::refused(what))?;
    let first = first.ok_or_else(|| Ended::closed(what))?;
    let id = first.session_id.clone();
    let epoch = first.epoch;
    let period = period(first.heartbeat_period_ms, swarm_types::defaults::HEARTBEAT_PERIOD);
    Ok(Open { client, relay, id, epoch, period, first, messages })
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("h2 protocol error")]
    struct Around(#[source] io::Error);

    #[test]
    fn broken_connection_reports_its_cause() {
        let alert = "received fatal alert: CertificateExpired";
        let broken = Status::from_error(Box::new(Around(io::Error::other(alert))));

        let [broken, refused] = [broken, Status::aborted("behind")]
            .map(Ended::refused("open"))
            .map(|it| it.to_string());

        assert_eq!(broken, format!("open: {alert}"));
        assert!(refused.starts_with("open: behind ("), "{refused}");
    }
}
