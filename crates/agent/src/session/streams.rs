//! The four parallel parts of a session.
//!
//! None of them waits for a container, so a slow container cannot make the node look dead. Unary
//! calls have deadlines. For streams, the heartbeats detect a broken connection.

use std::convert::Infallible;
use std::error::Error as _;
use std::time::Duration;

use swarm_proto::{field, v1};
use swarm_types::object::node::NodeDescription;
use swarm_types::{Node, StopNotice};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Status, Streaming};
use tracing::{debug, warn};

use super::assignments::{AssignmentStream, RejectedAssignment};
use super::open::{Ended, is_passing, period};
use crate::assignment::AppliedIndex;
use crate::backoff::Backoff;
use crate::executor::Executor;
use crate::lease::Lease;
use crate::network::progress::Progress;
use crate::reporter::Reporter;
use crate::session_client::SessionClient;
use crate::volumes::NodeVolumes;
use crate::worker::Worker;

/// How long a manager may take to start the stream of assignments.
const STREAM_DEADLINE: Duration = Duration::from_secs(5);
/// Pause before the stream is opened again after a lost message.
const REOPEN_DELAY: Duration = Duration::from_millis(100);
/// How long a manager may take to commit a report.
const REPORT_DEADLINE: Duration = Duration::from_secs(10);
/// How long a manager may take to commit the announcement of a stop.
const NOTICE_DEADLINE: Duration = Duration::from_secs(4);
/// Minimum time for the answer to a heartbeat.
const HEARTBEAT_DEADLINE: Duration = Duration::from_secs(1);

impl SessionClient {
    /// Sends heartbeats until one fails. Each answer sets the next interval, `every`. Heartbeats
    /// also exchange the log indexes of applied networks.
    pub(crate) async fn heartbeats(
        mut self,
        every: &mut Duration,
        progress: &Progress,
        lease: &Lease,
    ) -> Ended {
        let mut networks_applied = 0;
        loop {
            progress.heartbeat_due(networks_applied, *every).await;
            networks_applied = progress.applied();
            let request = v1::HeartbeatRequest {
                session_id: self.id.clone(),
                epoch: self.epoch,
                networks_applied,
            };
            let sent_at = Instant::now();
            let call = self.client.heartbeat(request);
            match timeout((*every).max(HEARTBEAT_DEADLINE), call).await {
                Ok(Ok(answer)) if answer.get_ref().r#move => return Ended::Moved,
                Ok(Ok(answer)) => {
                    lease.renew(sent_at);
                    progress.set_everywhere(answer.get_ref().networks_everywhere);
                    *every = period(answer.get_ref().period_ms, *every);
                }
                Ok(Err(status)) => return Ended::refused("heartbeat")(status),
                Err(_) => return Ended::Silent { what: "heartbeat" },
            }
        }
    }

    /// Announces to the manager that the daemon or the host stops. Returns when the announcement is
    /// committed.
    pub(crate) async fn announce_stop(&mut self, notice: StopNotice) -> Result<(), Status> {
        let request = v1::AnnounceStopRequest {
            session_id: self.id.clone(),
            epoch: self.epoch,
            notice: field::put_word(notice),
        };
        let call = async {
            let mut backoff = Backoff::default();
            loop {
                match self.client.announce_stop(request.clone()).await {
                    // A refusal by a manager, as during an election. Transport errors have a source.
                    Err(status) if is_passing(&status) && status.source().is_none() => {
                        sleep(backoff.next()).await;
                    }
                    answer => return answer,
                }
            }
        };
        let late = |_| Err(Status::deadline_exceeded("no answer in time"));
        timeout(NOTICE_DEADLINE, call).await.unwrap_or_else(late).map(drop)
    }

    /// Reports the present description of the node to the manager. Returns when the description is
    /// committed.
    pub(super) async fn describe(&mut self, present: &NodeDescription) -> Result<(), Status> {
        let request = v1::DescribeRequest {
            session_id: self.id.clone(),
            epoch: self.epoch,
            description: Some(present.into()),
        };
        let call = self.client.describe(request);
        let late = |_| Err(Status::deadline_exceeded("no answer in time"));
        timeout(REPORT_DEADLINE, call).await.unwrap_or_else(late).map(drop)
    }

    /// Waits until the host shuts down, then announces that. The session continues.
    pub(crate) async fn announce_host_stop(
        mut self,
        mut host_stops: watch::Receiver<bool>,
    ) -> Infallible {
        // An error means that the agent stops, which also ends the session.
        if host_stops.wait_for(|stops| *stops).await.is_ok() {
            let mut backoff = Backoff::default();
            while let Err(status) = self.announce_stop(StopNotice::Host).await {
                warn!(%status, "the managers do not know yet that this host shuts down");
                sleep(backoff.next()).await;
            }
        }
        std::future::pending().await
    }

    /// Sends unsent statuses until the managers refuse the session.
    pub(crate) async fn report(mut self, reporter: &Reporter) -> Ended {
        let mut backoff = Backoff::default();
        loop {
            let batch = reporter.unsent().await;
            let updates = batch.iter().map(|(task, status)| {
                let task = task.bytes().to_vec();
                let status = Some(v1::TaskStatus::from(status));
                field::put_message(&v1::TaskUpdate { task, status })
            });
            let request = v1::UpdateTaskStatusRequest {
                session_id: self.id.clone(),
                epoch: self.epoch,
                updates: updates.collect(),
            };
            let call = self.client.update_task_status(request);
            let late = || Status::deadline_exceeded("no answer in time");
            match timeout(REPORT_DEADLINE, call).await.unwrap_or_else(|_| Err(late())) {
                Ok(_) => {
                    reporter.acknowledge(&batch);
                    backoff.reset();
                }
                Err(status) if is_passing(&status) => {
                    debug!(reports = batch.len(), %status, "reports are sent again");
                    sleep(backoff.next()).await;
                }
                Err(status) => return Ended::refused("report")(status),
            }
        }
    }

    /// Applies assignments. Opens the stream again after a lost message.
    pub(crate) async fn assignments<E: Executor>(
        mut self,
        worker: &mut Worker<E>,
        applied: &mut AppliedIndex,
        volumes: Option<&NodeVolumes>,
    ) -> Ended {
        loop {
            match self.stream(worker, applied, volumes).await {
                Ended::Rejected(gap @ RejectedAssignment::Gap { .. }) => {
                    warn!(%gap, "asks for all tasks")
                }
                ended => return ended,
            }
            sleep(REOPEN_DELAY).await;
        }
    }

    async fn stream<E: Executor>(
        &mut self,
        worker: &mut Worker<E>,
        applied: &mut AppliedIndex,
        volumes: Option<&NodeVolumes>,
    ) -> Ended {
        let what = "assignments";
        let request = v1::AssignmentsRequest {
            session_id: self.id.clone(),
            epoch: self.epoch,
            network_digests: worker.network_digests(),
        };
        let mut stream = match timeout(STREAM_DEADLINE, self.client.assignments(request)).await {
            Ok(Ok(stream)) => stream.into_inner(),
            Ok(Err(status)) => return Ended::refused(what)(status),
            Err(_) => return Ended::Silent { what },
        };
        let mut assignments = AssignmentStream::default();
        loop {
            tokio::select! {
                message = stream.message() => match message {
                    Ok(Some(mut message)) => {
                        let mut raised = *applied;
                        let is_complete = message.kind() == v1::assignments_message::Kind::Complete;
                        let jobs = message.volume_jobs.take();
                        let jobs = jobs.or_else(|| is_complete.then(Default::default));
                        let assignment = match assignments.read(message, &mut raised) {
                            Ok(assignment) => assignment,
                            Err(rejected) => return rejected.into(),
                        };
                        if worker.apply(assignment, raised).await.is_err() {
                            return Ended::Unkept;
                        }
                        *applied = raised;
                        if let Some((volumes, jobs)) = volumes.zip(jobs) {
                            volumes.take_jobs(jobs);
                        }
                    }
                    Ok(None) => return Ended::closed(what),
                    Err(status) => return Ended::refused(what)(status),
                },
                found = worker.orphans() => worker.discard(found),
            }
        }
    }
}

/// Passes the session's messages to `learn` until the manager closes the session.
pub(crate) async fn follow(
    mut messages: Streaming<v1::SessionMessage>,
    mut on_message: impl FnMut(v1::SessionMessage),
) -> Ended {
    loop {
        match messages.message().await {
            Ok(Some(message)) => on_message(message),
            Ok(None) => return Ended::closed("session"),
            Err(status) => return Ended::refused("session")(status),
        }
    }
}

/// The node in a session message; `None` if this version cannot read it.
pub(crate) fn node(message: &mut v1::SessionMessage) -> Option<Node> {
    let node = message.node.take().map(Node::try_from)?;
    node.inspect_err(|error| warn!(%error, "unreadable node object")).ok()
}
