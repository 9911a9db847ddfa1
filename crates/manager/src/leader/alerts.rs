//! Sends problems and heartbeats to the addresses of alerts.
//!
//! One loop watches the problems. [`notify`] chooses an alert's next message, and [`webhook`] sends it.
//! Alerts send concurrently, so a receiver that hangs delays only its own messages.
//!
//! The leader replicates what it has sent. A cluster without a quorum has no leader and cannot write, so
//! one of the remaining managers reports that problem by itself, and remembers it in memory.

mod notify;
pub(crate) mod webhook;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use swarm_raft::Lane;
use swarm_types::object::alert::{Alert, AlertKind, Delivery};
use swarm_types::problem::{Problem, ProblemKind};
use swarm_types::{Change, Group, IdSource, RequestId, Timestamp};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, sleep};

use self::notify::Sightings;
use super::while_leading;
use crate::{Core, problems};

/// Interval between two checks of the problems.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two messages to one receiver. Slack takes one message a second.
const MESSAGE_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);
/// Pause after the first failed request. It doubles with each further one.
const MIN_BACKOFF: Duration = Duration::from_secs(5);
/// Longest pause after a failed request.
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// How long a read or a commit may take.
const DEADLINE: Duration = Duration::from_secs(3);

/// Which problems a manager sends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Duty {
    /// All problems except the loss of quorum. The leader also sends the heartbeats.
    Leader,
    /// Only the problem that this manager cannot reach a leader.
    AnyManager,
}

impl Duty {
    fn problems(self, core: &Core) -> Vec<Problem> {
        if self == Self::AnyManager && core.is_fit() {
            return Vec::new();
        }
        let mut all = problems::list(core);
        all.retain(|it| (it.kind == ProblemKind::NoQuorum) == (self == Self::AnyManager));
        for problem in all.iter_mut().filter(|it| it.kind == ProblemKind::NoQuorum) {
            problem.severity = notify::severity_without_leader(core.raft.snapshot().alerts());
        }
        all
    }
}

/// Sends alerts until this manager stops.
pub(crate) async fn run(core: Arc<Core>) {
    tokio::select! {
        () = while_leading(&core, |_| serve(&core, Duty::Leader)) => {}
        () = serve(&core, Duty::AnyManager) => {}
    }
}

/// Never returns.
async fn serve(core: &Core, duty: Duty) {
    let started = Instant::now();
    let sightings = watch::Sender::new(Sightings::default());
    let mut senders = FuturesUnordered::new();
    let mut served = BTreeSet::<RequestId>::new();
    let mut ticks = interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            Some(id) = senders.next() => {
                served.remove(&id);
                continue;
            }
        }
        let snapshot = core.raft.snapshot();
        // A drill has the original's receivers. Its heartbeat would hide the original's failure.
        if snapshot.is_drill() {
            continue;
        }
        let has_receiver = snapshot.alerts().iter().any(|it| it.kind != AlertKind::Heartbeat);
        let found = if has_receiver { duty.problems(core) } else { Vec::new() };
        sightings.send_modify(|it| it.observe(found, started.elapsed()));
        for alert in snapshot.alerts().iter().filter(|alert| served.insert(alert.id)) {
            senders.push(serve_alert(core, duty, alert.clone(), sightings.subscribe()));
        }
    }
}

/// Returns the id of the alert after its removal.
async fn serve_alert(
    core: &Core,
    duty: Duty,
    mut alert: Alert,
    sightings: watch::Receiver<Sightings>,
) -> RequestId {
    if duty == Duty::AnyManager {
        alert.sent.clear();
    }
    let mut backoff = MIN_BACKOFF;
    while stored(core, alert.id, |_| ()).is_some() {
        let (result, pause) = match (alert.kind, duty) {
            (AlertKind::Heartbeat, Duty::AnyManager) => (None, HEARTBEAT_INTERVAL),
            // A leader that cannot reach its quorum does not count as alive.
            (AlertKind::Heartbeat, Duty::Leader) => {
                if core.raft.read(Instant::now() + DEADLINE).await.is_ok() {
                    (Some(webhook::send(&alert, &[], &[]).await), HEARTBEAT_INTERVAL)
                } else {
                    (None, MESSAGE_INTERVAL)
                }
            }
            (_, Duty::AnyManager) if is_left_to_another(core, &alert, &sightings).await => {
                (None, CHECK_INTERVAL)
            }
            _ => (send_next(&mut alert, &sightings).await, MESSAGE_INTERVAL),
        };
        if duty == Duty::Leader {
            if stored(core, alert.id, |it| it.sent != alert.sent) == Some(true) {
                record(core, Change::SetSentProblems(alert.id, alert.sent.clone())).await;
            }
            if let Some(result) = &result {
                record_delivery(core, alert.id, result).await;
            }
        }
        if let Some(Err(error)) = result {
            if backoff == MIN_BACKOFF {
                tracing::warn!(alert = alert.name, error, "an alert is not delivered yet");
            }
            sleep(backoff).await;
            backoff = MAX_BACKOFF.min(2 * backoff);
        } else {
            backoff = MIN_BACKOFF;
            sleep(pause).await;
        }
    }
    alert.id
}

/// Whether another manager sends the alert about a lost quorum. The reachable manager with the lowest
/// id sends it, so that it arrives once. That manager also reports the recovery.
async fn is_left_to_another(
    core: &Core,
    alert: &Alert,
    sightings: &watch::Receiver<Sightings>,
) -> bool {
    let is_due =
        alert.sent.is_empty() && sightings.borrow().next_message(&[], alert.faults_only).is_some();
    is_due && core.raft.roll_call().await.iter().any(|node| *node < core.node)
}

/// `None` if no message is due. A message that fails is not kept: the next attempt has the present text.
async fn send_next(
    alert: &mut Alert,
    sightings: &watch::Receiver<Sightings>,
) -> Option<Result<(), String>> {
    let message = sightings.borrow().next_message(&alert.sent, alert.faults_only)?;
    if message.lines.is_empty() {
        alert.sent = message.sent;
        return None;
    }
    let result = webhook::send(alert, &message.lines, &message.problems).await;
    if result.is_ok() {
        alert.sent = message.sent;
    }
    Some(result)
}

/// Reads from the replicated alert; `None` after its removal.
fn stored<T>(core: &Core, id: RequestId, read: impl FnOnce(&Alert) -> T) -> Option<T> {
    let snapshot = core.raft.snapshot();
    snapshot.alerts().iter().find(|alert| alert.id == id).map(read)
}

/// Stores the result of a request for `swarm alert ls`, if it differs from the one before.
pub(crate) async fn record_delivery(core: &Core, id: RequestId, result: &Result<(), String>) {
    let error = result.clone().err().unwrap_or_default();
    let is_known = |alert: &Alert| alert.delivery.as_ref().is_some_and(|it| it.error == error);
    if stored(core, id, is_known) == Some(false) {
        let delivery = Delivery { since: Timestamp::now(), error };
        record(core, Change::SetAlertDelivery(id, delivery)).await;
    }
}

/// The caller tries again while the state lacks the change.
async fn record(core: &Core, change: Change) {
    let group =
        Group { request: IdSource::system().draw(), expect: Vec::new(), changes: vec![change] };
    let proposed = core.raft.propose(Lane::Control, group, Instant::now() + DEADLINE).await;
    if let Err(error) = proposed {
        tracing::debug!(%error, "an alert is not recorded yet");
    }
}
