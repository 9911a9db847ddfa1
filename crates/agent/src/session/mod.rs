//! The session of this node with a manager, and the choice of the next manager.
//!
//! The node has one session at a time, with four parallel parts in [`streams`]: heartbeats, session
//! messages, assignments and reports. When one part ends, the session ends, and the agent connects
//! to the next manager. The worker keeps running.

pub(crate) mod assignments;
mod open;
mod redescribe;
mod requests;
pub(crate) mod reverse_tunnel;
pub(crate) mod simulated;
mod streams;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use rand::seq::SliceRandom;
use swarm_proto::{field, v1};
use swarm_supervisor::{Part, supervise};
use swarm_types::StopNotice;
use swarm_types::defaults::HEARTBEAT_PERIOD;
use swarm_types::object::node::{NodeDescription, TlsInfo};
use swarm_types::spec::node::Availability;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;
use tracing::{info, warn};

use self::open::{Ended, Open};
use self::redescribe::redescribe;
use self::reverse_tunnel::Calls;
use crate::AgentState;
use crate::assignment::AppliedIndex;
use crate::backoff::Backoff;
use crate::executor::{Cause, Executor};
use crate::image_cleanup::ImageCleanup;
use crate::managers::Managers;
use crate::network::held_ports::HeldPorts;
use crate::network::progress::Progress;
use crate::network::proxy::RequestFeed;
use crate::reporter::Reporter;
use crate::session_client::SessionClient;
use crate::store::{Change, Store};
use crate::volumes::NodeVolumes;
use crate::worker::Worker;

/// How long to wait for a manager before also dialing the next one.
const NEXT_DIAL_DELAY: Duration = Duration::from_millis(500);
/// How long a manager may take to accept a connection.
const DIAL_DEADLINE: Duration = Duration::from_secs(3);

/// Connects to a manager, `HOST:PORT`.
pub(crate) type Dial =
    Box<dyn Fn(&str) -> BoxFuture<'static, Result<Channel, Cause>> + Send + Sync>;
/// Describes this node as it is now.
pub(crate) type Describe = Box<dyn Fn() -> NodeDescription + Send + Sync>;

/// How an agent ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum End {
    /// Containers keep running, and another agent starts at once.
    Stop,
    /// Containers keep running without a daemon. The agent announces that to the managers first.
    StopDaemon,
    /// The node leaves the cluster: end and remove its tasks.
    Leave,
}

/// Everything that a session needs.
pub(crate) struct Sessions<E> {
    pub(crate) dial: Dial,
    pub(crate) describe: Describe,
    /// Trusted root and issuer of the node's certificate. The agent reports a change at once.
    pub(crate) tls: watch::Receiver<TlsInfo>,
    /// The agent reports a change of these at once, too.
    pub(crate) held_ports: HeldPorts,
    pub(crate) boot_id: String,
    /// Address for other nodes; empty means the address that the managers see.
    pub(crate) addr: String,
    pub(crate) managers: Managers,
    pub(crate) worker: Worker<E>,
    pub(crate) store: Store,
    pub(crate) reporter: Reporter,
    pub(crate) state: watch::Sender<AgentState>,
    pub(crate) calls: Calls,
    pub(crate) applied: AppliedIndex,
    pub(crate) progress: Progress,
    pub(crate) requests: RequestFeed,
    /// `None` disables the cleanup of images.
    pub(crate) images: Option<ImageCleanup>,
    /// `None` disables the reports of volumes.
    pub(crate) volumes: Option<NodeVolumes>,
    pub(crate) backoff: Backoff,
    /// True once the host shuts down.
    pub(crate) host_stops: watch::Receiver<bool>,
    /// The open session, for calls from outside its parallel parts.
    pub(crate) present: watch::Sender<Option<SessionClient>>,
}

impl<E: Executor> Sessions<E> {
    /// Keeps a session open until `end` has a value or the store fails, then stops the runners.
    /// Containers keep running unless the node leaves the cluster.
    pub(crate) async fn run(mut self, end: watch::Receiver<Option<End>>) {
        let store = self.store.clone();
        let volumes = self.volumes.clone();
        let last = tokio::select! {
            how = ended(end) => {
                match how {
                    End::Leave => self.leave().await,
                    End::StopDaemon => self.announce_stop().await,
                    End::Stop => {}
                }
                AgentState::Stopped
            }
            why = store.failed() => AgentState::Failed { why },
            never = self.supervised() => match never {},
            never = run_volume_jobs(volumes.as_ref()) => match never {},
        };
        self.worker.stop().await;
        self.state.send_replace(last);
    }

    async fn leave(&mut self) {
        if let Some(volumes) = &self.volumes {
            volumes.withdraw().await;
        }
        self.worker.leave().await;
        self.announce_leave().await;
    }

    /// Sends the notices of a host that has shut down, so that the managers need not wait for the
    /// heartbeat timeout. They then replace the node's tasks, so no container may be left.
    async fn announce_leave(&mut self) {
        let Some(mut session) = self.present.send_replace(None) else { return };
        // After these notices, a paused node would keep its tasks without a limit.
        let is_unpaused = matches!(&*self.state.borrow(),
            AgentState::Connected { node: Some(node), .. }
                if node.spec.availability != Availability::Pause);
        if !is_unpaused || !self.worker.is_cleared().await {
            return;
        }
        for notice in [StopNotice::Host, StopNotice::Daemon] {
            if let Err(status) = session.announce_stop(notice).await {
                warn!(%status, "the managers do not know that this node leaves");
                return;
            }
        }
    }

    /// Announces to the managers that the containers keep running without a daemon. Without a
    /// session this is impossible: the managers then declare the node down and replace its tasks.
    async fn announce_stop(&mut self) {
        let Some(mut session) = self.present.send_replace(None) else { return };
        if let Err(status) = session.announce_stop(StopNotice::Daemon).await {
            warn!(%status, "the managers do not know that this daemon is shutting down");
        }
    }

    /// The runners outlive a panic of the session, as they outlive its end.
    async fn supervised(&mut self) -> Infallible {
        let mut part = Part::main_loop("session");
        loop {
            part.run(self.forever()).await;
            self.present.send_replace(None);
            let why = "the session has failed".to_owned();
            self.state.send_replace(AgentState::Searching { why, managers: self.managers.known() });
        }
    }

    async fn forever(&mut self) -> Infallible {
        let mut logged = LoggedErrors::default();
        let mut heartbeat_period = HEARTBEAT_PERIOD;
        loop {
            let Some((manager, channel)) = self.reached(&mut logged).await else {
                // Half the time after which the managers declare this node down.
                sleep(self.backoff.within(heartbeat_period * 3 / 2)).await;
                continue;
            };
            let began = Instant::now();
            let (period, ended) = self.session(&manager, channel).await;
            heartbeat_period = period.unwrap_or(heartbeat_period);
            if let Ended::Removed { why } = ended {
                match self.removed(why).await {}
            }
            if matches!(ended, Ended::Redescribed) {
                info!(manager, why = %ended, "opens a new session");
                self.managers.served(&manager);
                continue;
            }
            self.unserved(&manager, &ended, &mut logged);
            let lasted = period.is_some_and(|period| began.elapsed() >= period);
            if lasted {
                self.backoff.reset();
                logged = LoggedErrors::default();
                self.managers.served(&manager);
            }
            // If this manager is tried again and does not answer, the next managers come too late:
            // this node would be declared down.
            let fell_silent = period.is_some() && matches!(ended, Ended::Silent { .. });
            if fell_silent || matches!(ended, Ended::Moved) {
                self.managers.avoid(&manager);
            }
        }
    }

    /// The next manager of this round that accepts a connection; `None` at the end of the round.
    /// Managers are dialed in parallel if one does not answer. Otherwise, after the loss of several
    /// managers, this node would be declared down before it found a working one.
    async fn reached(&mut self, logged: &mut LoggedErrors) -> Option<(String, Channel)> {
        let mut dialed = FuturesUnordered::new();
        let mut waited_for = Vec::new();
        loop {
            if dialed.is_empty() || self.managers.has_next() {
                let manager = self.managers.next()?;
                let dial = timeout(DIAL_DEADLINE, (self.dial)(&manager));
                waited_for.push(manager.clone());
                dialed.push(async move { (manager, dial.await) });
            }
            let dial_delay = if self.managers.has_next() { NEXT_DIAL_DELAY } else { DIAL_DEADLINE };
            let Ok(Some((manager, dialed))) = timeout(dial_delay, dialed.next()).await else {
                continue;
            };
            waited_for.retain(|waited_for| *waited_for != manager);
            let ended = match dialed {
                Ok(Ok(channel)) => {
                    // This manager may still refuse the session, so keep the slower ones for this
                    // round.
                    waited_for.into_iter().rev().for_each(|slow| self.managers.again(slow));
                    return Some((manager, channel));
                }
                Ok(Err(error)) => Ended::unconnected(&*error),
                Err(_) => Ended::Silent { what: "connect" },
            };
            self.unserved(&manager, &ended, logged);
        }
    }

    fn unserved(&self, manager: &str, ended: &Ended, logged: &mut LoggedErrors) {
        if let Some(why) = logged.differs(manager, ended) {
            warn!(manager, why, "no session");
        }
        self.state.send_replace(AgentState::Searching {
            why: format!("{manager}: {ended}"),
            managers: self.managers.known(),
        });
    }

    /// Ends the tasks of a removed node. The managers have replaced them on other nodes.
    async fn removed(&mut self, why: String) -> Infallible {
        warn!(why, "this node was removed from its cluster: its tasks stop");
        self.state.send_replace(AgentState::Removed { why });
        self.worker.clear().await;
        std::future::pending().await
    }

    /// Runs one session with `manager`. Returns its heartbeat period, if the session was opened,
    /// and why it ended.
    async fn session(&mut self, manager: &str, to: Channel) -> (Option<Duration>, Ended) {
        let description = (self.describe)();
        let sent_at = Instant::now();
        let open = match self.open(to, &description).await {
            Ok(open) => open,
            Err(ended) => return (None, ended),
        };
        let lease = self.worker.lease.clone();
        lease.renew(sent_at);
        info!(manager, session = %String::from_utf8_lossy(&open.id), "session");
        let Open { client, relay, id, epoch, mut period, first, messages } = open;
        // Heartbeats continue while one of these fails.
        let images = supervise("image cleanup", || clean(self.images.as_ref()));
        let volumes = supervise("volume report", || report_volumes(self.volumes.as_ref()));
        let requests = supervise("request report", {
            let feed = &self.requests;
            let client = client.clone();
            move || requests::report(feed, client.clone())
        });
        let calls = supervise("reverse tunnel", {
            let id = id.clone();
            let calls = self.calls.clone();
            move || reverse_tunnel::keep_tunnel(relay.clone(), id.clone(), epoch, calls.clone())
        });
        let streams = SessionClient { client, id, epoch };
        self.present.send_replace(Some(streams.clone()));
        let host_stops = streams.clone().announce_host_stop(self.host_stops.clone());
        let changes = redescribe(
            &self.describe,
            self.tls.clone(),
            &self.held_ports,
            description,
            streams.clone(),
        );
        let managers = &mut self.managers;
        let state = &self.state;
        let store = &self.store;
        let mut on_message = |message| learn(manager, message, managers, state, store);
        on_message(first);
        self.reporter.resend_all();
        let ended = tokio::select! {
            ended = streams.clone().heartbeats(&mut period, &self.progress, &lease) => ended,
            ended = streams::follow(messages, on_message) => ended,
            ended = streams.clone().report(&self.reporter) => ended,
            ended = streams.assignments(&mut self.worker, &mut self.applied, self.volumes.as_ref()) => ended,
            ended = changes => ended,
            never = calls => match never {},
            never = requests => match never {},
            never = images => match never {},
            never = volumes => match never {},
            never = host_stops => match never {},
        };
        self.present.send_replace(None);
        (Some(period), ended)
    }

    async fn open(&self, to: Channel, description: &NodeDescription) -> Result<Open, Ended> {
        let description = v1::NodeDescription::from(description);
        open::open(to, description, self.boot_id.clone(), &self.addr, self.applied).await
    }
}

/// How the agent must end. If its handle was dropped, it stops.
async fn ended(mut end: watch::Receiver<Option<End>>) -> End {
    match end.wait_for(Option::is_some).await {
        Ok(how) => how.unwrap_or(End::Stop),
        Err(_) => End::Stop,
    }
}

async fn clean(images: Option<&ImageCleanup>) -> Infallible {
    match images {
        Some(images) => images.run().await,
        None => std::future::pending().await,
    }
}

async fn run_volume_jobs(volumes: Option<&NodeVolumes>) -> Infallible {
    match volumes {
        Some(volumes) => volumes.run_jobs().await,
        None => std::future::pending().await,
    }
}

async fn report_volumes(volumes: Option<&NodeVolumes>) -> Infallible {
    match volumes {
        Some(volumes) => volumes.keep_reported().await,
        None => std::future::pending().await,
    }
}

/// The last error of each manager. It makes the agent log each reason once, not at each try.
#[derive(Default)]
struct LoggedErrors(BTreeMap<String, String>);

impl LoggedErrors {
    fn differs(&mut self, manager: &str, ended: &Ended) -> Option<String> {
        let why = ended.to_string();
        let before = self.0.insert(manager.to_owned(), why.clone());
        (before.as_ref() != Some(&why)).then_some(why)
    }
}

/// Stores the node and the managers that a manager reports. The order of the managers is random.
/// Otherwise all nodes that lost a manager would connect to the same next one.
fn learn(
    manager: &str,
    mut message: v1::SessionMessage,
    managers: &mut Managers,
    state: &watch::Sender<AgentState>,
    store: &Store,
) {
    let node = streams::node(&mut message).map(Box::new);
    let own = match &node {
        Some(node) if managers.has_own() => Some(field::put_id(node.id)),
        _ => None,
    };
    let others = message.managers.into_iter().filter(|manager| Some(&manager.node) != own.as_ref());
    let known = others.map(|manager| manager.addr);
    let mut known: Vec<String> = known.filter(|addr| !addr.is_empty()).collect();
    known.shuffle(&mut rand::rng());
    if managers.replace(known) {
        store.hint(Change::Managers(managers.known()));
    }
    let manager = manager.to_owned();
    let managers = managers.known();
    let tls = message.tls.and_then(|tls| tls.try_into().ok()).unwrap_or_default();
    state.send_replace(AgentState::Connected { manager, managers, node, tls });
}

#[cfg(test)]
mod tests;
