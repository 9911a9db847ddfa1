//! The sessions of this manager, and the changes to send on each.
//!
//! One loop watches the state, and queues the ids of changed tasks for the session of their node.
//! The stream of assignments reads the queue when it can send. If the queue gets too long, it is
//! replaced by the order to compare all tasks, so a slow node needs little memory. A surplus entry
//! costs one comparison, but a missing entry would lose an assignment. So each stream has its own
//! [`ChangeQueue`].

pub(crate) mod follow;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use swarm_proto::{field, v1};
use swarm_state::{Batch, Event, Snapshot};
use swarm_types::object::node::NodeState;
use swarm_types::{NetworkId, Node, NodeId, Object, SessionId, Task, TaskId, Volume};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use super::duplicate_identity::BootIds;
use super::network_progress::{NetworkLag, NetworkProgress, ReportedProgress};
use super::networks::NetworkTables;
use super::pacer::{NETWORK_GAP, OWN_GAP, Pacer};
use super::report_rate_limit::ReportRateLimit;
use super::session_check;
use super::session_rate_limit::SessionRateLimit;
use crate::clock::boot_time;
use crate::leader::heartbeat_timeout::Liveness;

/// Maximum number of task ids in a queue. A longer queue is replaced by the order to compare all
/// tasks.
const MAX_MARKS: usize = 4096;
/// Shortest interval between two computations of [`SessionRegistry::networks_everywhere`].
const EVERYWHERE_EVERY: Duration = Duration::from_millis(20);
/// Added to that interval for each node, so that the computation takes about 2 % of a core.
const EVERYWHERE_PER_NODE: Duration = Duration::from_micros(100);
/// Maximum number of connections of a session. Broken connections count until they are detected.
pub(crate) const MAX_CONNECTIONS: usize = 4;

/// The sessions of this manager.
#[derive(Debug)]
pub(crate) struct SessionRegistry {
    sessions: Mutex<HashMap<NodeId, Arc<Session>>>,
    liveness: Mutex<Liveness>,
    boot_ids: Mutex<BootIds>,
    rate_limit: Mutex<SessionRateLimit>,
    report_rate_limit: Mutex<ReportRateLimit>,
    networks: Mutex<NetworkTables>,
    /// Two queues, so that a node's own tasks do not wait behind the changes of a large network.
    own_pacer: Pacer,
    network_pacer: Pacer,
    /// Log index of the last batch that the tables of networks contain.
    followed: watch::Sender<u64>,
    /// Log index of the newest change of a network.
    networks_changed: watch::Sender<u64>,
    reported_progress: Mutex<ReportedProgress>,
    network_lag: Mutex<NetworkLag>,
    /// Last result of [`Self::networks_everywhere`], and its time.
    everywhere: Mutex<(Duration, u64)>,
}

/// A session of this manager.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) node: NodeId,
    pub(crate) id: SessionId,
    /// Cancelled when the node opens a newer session or is removed.
    pub(crate) closed: CancellationToken,
    /// The queue of the newest stream of assignments.
    queue: Mutex<Arc<ChangeQueue>>,
    /// Notified when the node or the cluster has changed.
    pub(crate) about_changed: Notify,
    /// Connection for calls to the node.
    reached: Mutex<Option<Channel>>,
    connections: Arc<Semaphore>,
    progress: Mutex<NetworkProgress>,
}

/// Unsent changes of one stream of assignments.
#[derive(Debug)]
pub(crate) struct ChangeQueue {
    changes: Mutex<ChangeSet>,
    changed: Notify,
    /// Networks that have changed since the stream read them.
    networks: Mutex<BTreeSet<NetworkId>>,
    networks_changed: Notify,
    /// Cancelled when the node opens a newer stream.
    pub(crate) replaced: CancellationToken,
}

/// Changes since the last message.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ChangeSet {
    /// Compare all tasks. `tasks` is empty in that case.
    pub all: bool,
    /// Tasks to compare.
    pub tasks: BTreeSet<TaskId>,
    /// Compare which networks the node needs, and its addresses on them.
    pub networks: bool,
    /// Compare the node's work on volumes.
    pub volumes: bool,
    /// Compare the routes and certificates of the node's proxy.
    pub routes: bool,
}

impl ChangeSet {
    /// The order to compare everything.
    #[must_use]
    pub const fn all() -> Self {
        Self { all: true, tasks: BTreeSet::new(), networks: true, volumes: true, routes: true }
    }

    /// Adds a task. Too many tasks are replaced by the order to compare all.
    pub fn add(&mut self, task: TaskId) {
        if self.tasks.len() >= MAX_MARKS {
            *self = Self::all();
        }
        if !self.all {
            self.tasks.insert(task);
        }
    }
}

impl ChangeQueue {
    /// Starts with the order to compare everything.
    fn new() -> Arc<Self> {
        let changes = Mutex::new(ChangeSet::all());
        let changed = Notify::new();
        changed.notify_one();
        let networks = Mutex::default();
        let networks_changed = Notify::new();
        Arc::new(Self {
            changes,
            changed,
            networks,
            networks_changed,
            replaced: CancellationToken::new(),
        })
    }

    /// Removes the changes from the queue.
    pub(super) fn take(&self) -> ChangeSet {
        std::mem::take(&mut *lock(&self.changes))
    }

    /// Removes the changed networks from the queue.
    pub(super) fn take_networks(&self) -> BTreeSet<NetworkId> {
        std::mem::take(&mut *lock(&self.networks))
    }

    fn mark(&self, change: impl FnOnce(&mut ChangeSet)) {
        change(&mut lock(&self.changes));
        self.changed.notify_one();
    }
}

impl Session {
    /// Permits another connection until the result is dropped; `None` at the limit.
    pub(crate) fn connect(&self) -> Option<OwnedSemaphorePermit> {
        self.connections.clone().try_acquire_owned().ok()
    }

    /// Uses this connection for later calls to the node.
    pub(crate) fn reached_by(&self, channel: Channel) {
        *lock(&self.reached) = Some(channel);
    }

    /// The connection for calls to the node, if it opened one.
    pub(crate) fn reached(&self) -> Option<Channel> {
        lock(&self.reached).clone()
    }

    /// The queue for a new stream. The previous stream gets no more changes.
    pub(crate) fn begin_stream(&self) -> Arc<ChangeQueue> {
        let queue = ChangeQueue::new();
        std::mem::replace(&mut *lock(&self.queue), queue.clone()).replaced.cancel();
        queue
    }

    /// Records that the node's networks were compared with the state at `index`.
    pub(super) fn compared_networks(&self, index: u64, sent: bool) {
        lock(&self.progress).compared(index, sent);
    }

    /// Records the newest message whose networks the node has applied.
    pub(super) fn applied_networks(&self, index: u64) {
        lock(&self.progress).applied(index);
    }

    /// Records that the batch at `index` has changed a network that the node has read.
    fn network_changed(&self, network: NetworkId, index: u64) {
        lock(&self.progress).changed(index);
        let queue = lock(&self.queue);
        lock(&queue.networks).insert(network);
        queue.networks_changed.notify_one();
    }

    fn mark_networks(&self) {
        lock(&self.queue).mark(|changes| changes.networks = true);
    }

    fn mark_volumes(&self) {
        lock(&self.queue).mark(|changes| changes.volumes = true);
    }

    fn mark_routes(&self) {
        lock(&self.queue).mark(|changes| changes.routes = true);
    }

    pub(super) fn mark(&self, task: TaskId) {
        lock(&self.queue).mark(|changes| changes.add(task));
    }

    fn mark_all(&self) {
        lock(&self.queue).mark(|changes| *changes = ChangeSet::all());
        self.about_changed.notify_one();
    }
}

impl SessionRegistry {
    pub(crate) fn new() -> Self {
        Self {
            sessions: Mutex::default(),
            liveness: Mutex::new(Liveness::new()),
            boot_ids: Mutex::new(BootIds::new()),
            rate_limit: Mutex::new(SessionRateLimit::new()),
            report_rate_limit: Mutex::new(ReportRateLimit::new()),
            networks: Mutex::default(),
            own_pacer: Pacer::new(OWN_GAP),
            network_pacer: Pacer::new(NETWORK_GAP),
            followed: watch::Sender::new(0),
            networks_changed: watch::Sender::new(0),
            reported_progress: Mutex::default(),
            network_lag: Mutex::default(),
            everywhere: Mutex::default(),
        }
    }

    /// Whether the node may open a session now, see
    /// [`session_rate_limit`](super::session_rate_limit).
    pub(crate) fn admit(&self, node: NodeId) -> bool {
        lock(&self.rate_limit).admit(node, boot_time())
    }

    /// Whether the node may send that many reports now.
    pub(crate) fn admit_reports(&self, node: NodeId, reports: usize) -> bool {
        lock(&self.report_rate_limit).admit(node, reports, boot_time())
    }

    /// Adds a session that was just committed, and closes the node's previous one. `None` if a
    /// newer session exists already. `present` returns the node's present session.
    pub(crate) fn carry(
        &self,
        node: NodeId,
        id: SessionId,
        closed: CancellationToken,
        present: impl FnOnce() -> Option<SessionId>,
    ) -> Option<Arc<Session>> {
        let about_changed = Notify::new();
        about_changed.notify_one();
        let queue = Mutex::new(ChangeQueue::new());
        let reached = Mutex::default();
        let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let live = Arc::new(Session {
            node,
            id,
            closed,
            queue,
            about_changed,
            reached,
            connections,
            progress: Mutex::default(),
        });
        let mut sessions = lock(&self.sessions);
        // Check this while holding the lock. A newer session then finds this one in the map and
        // closes it.
        if present() != Some(id) {
            return None;
        }
        self.hear(node, id);
        if let Some(before) = sessions.insert(node, live.clone()) {
            before.closed.cancel();
        }
        Some(live)
    }

    /// The node's session, if it belongs to this manager.
    pub(crate) fn session(&self, node: &NodeId) -> Option<Arc<Session>> {
        lock(&self.sessions).get(node).cloned()
    }

    /// Number of sessions of this manager.
    pub(crate) fn sessions(&self) -> usize {
        lock(&self.sessions).len()
    }

    /// Records a heartbeat.
    pub(crate) fn hear(&self, node: NodeId, session: SessionId) {
        lock(&self.liveness).hear(node, session, boot_time());
    }

    /// Every node with a session on this manager, and the time since its last heartbeat.
    pub(crate) fn heartbeats(&self, now: Duration) -> Vec<v1::HeardNode> {
        let followed = *self.followed.borrow();
        let progress = |live: &Arc<Session>| lock(&live.progress).index(followed);
        let sessions: Vec<_> = {
            let sessions = lock(&self.sessions);
            sessions.values().map(|live| (live.node, live.id, progress(live))).collect()
        };
        let liveness = self.liveness();
        let heartbeats = sessions.into_iter().filter_map(|(node, session, networks_applied)| {
            let age = liveness.age(&node, session, now)?.as_millis();
            Some(v1::HeardNode {
                node: field::put_id(node),
                session: field::put_id(session),
                age_ms: u32::try_from(age).unwrap_or(u32::MAX),
                networks_applied,
            })
        });
        heartbeats.collect()
    }

    /// The heartbeats, for the leader's node monitor.
    pub(crate) fn liveness(&self) -> MutexGuard<'_, Liveness> {
        lock(&self.liveness)
    }

    /// Removes an ended session, unless a newer one has replaced it.
    pub(crate) fn drop_session(&self, live: &Session) {
        live.closed.cancel();
        let mut sessions = lock(&self.sessions);
        if sessions.get(&live.node).is_some_and(|present| present.id == live.id) {
            sessions.remove(&live.node);
        }
    }

    /// The networks in the form that nodes receive.
    pub(super) fn networks(&self) -> MutexGuard<'_, NetworkTables> {
        lock(&self.networks)
    }

    /// Waits until the stream has changes, and a [`Pacer`] lets it send all of them. Returns that pacer.
    pub(super) async fn turn(&self, queue: &ChangeQueue) -> &Pacer {
        let own = async {
            queue.changed.notified().await;
            self.own_pacer.turn().await;
        };
        let networks = async {
            queue.networks_changed.notified().await;
            self.network_pacer.turn().await;
        };
        tokio::select! {
            biased;
            () = own => &self.own_pacer,
            () = networks => &self.network_pacer,
        }
    }

    /// Waits until the tables of networks contain the batch with that log index.
    pub(super) async fn follows(&self, index: u64) {
        // The sender lives as long as this registry.
        let _ = self.followed.subscribe().wait_for(|followed| *followed >= index).await;
    }

    /// Records the progress of a node with a session on another manager.
    pub(crate) fn report_progress(&self, node: NodeId, session: SessionId, index: u64) {
        lock(&self.reported_progress).report(node, session, index);
    }

    /// Log index whose networks every READY node has applied, except nodes that are
    /// [behind](Self::behind). Only the leader has the reports of all managers.
    ///
    /// Each heartbeat needs this value, and computing it visits every node. So the result is cached
    /// for [`EVERYWHERE_EVERY`], and longer in a large cluster.
    pub(crate) fn networks_everywhere(&self, snapshot: &Snapshot) -> u64 {
        let mut last = lock(&self.everywhere);
        let now = boot_time();
        let nodes = u32::try_from(lock(&self.network_lag).nodes()).unwrap_or(u32::MAX);
        if now.saturating_sub(last.0) >= EVERYWHERE_EVERY.max(EVERYWHERE_PER_NODE * nodes) {
            *last = (now, self.applied_by_all(snapshot, now));
        }
        last.1
    }

    /// READY nodes that have not applied a change of their networks for 10 s. Only known to the
    /// leader.
    pub(crate) fn behind(&self) -> BTreeSet<NodeId> {
        lock(&self.network_lag).behind().clone()
    }

    fn applied_by_all(&self, snapshot: &Snapshot, now: Duration) -> u64 {
        let followed = *self.followed.borrow();
        let index = |node: &Node| {
            let session = node.session.as_ref()?.id;
            match self.session(&node.id).filter(|live| live.id == session) {
                Some(live) => Some(lock(&live.progress).index(followed)),
                None => lock(&self.reported_progress).index(node.id, session),
            }
        };
        let ready = snapshot.nodes().filter(|node| node.status.state == NodeState::Ready);
        // The progress of a new session is unknown, so the node may lack every change.
        let ready = ready.map(|node| (node.id, index(node).unwrap_or_default()));
        let mut lag = lock(&self.network_lag);
        let before = lag.behind().clone();
        let minimum = lag.minimum(ready, followed, now);
        for node in lag.behind().difference(&before) {
            tracing::warn!(%node, "a node is behind with its networks: no task waits for it");
        }
        for node in before.difference(lag.behind()) {
            tracing::info!(%node, "a node has caught up with network changes");
        }
        minimum.unwrap_or(followed)
    }

    /// Log index of the newest change of a network, and every later one.
    pub(crate) fn networks_changed(&self) -> watch::Receiver<u64> {
        self.networks_changed.subscribe()
    }

    fn follow_networks(&self, batch: &Batch, snapshot: &Snapshot) {
        let changed = self.networks().note(batch, snapshot);
        for (network, readers) in &changed {
            let lives = readers.iter().filter_map(|node| self.session(node));
            lives.for_each(|live| live.network_changed(*network, batch.index));
        }
        if !changed.is_empty() {
            self.networks_changed.send_replace(batch.index);
        }
        self.followed.send_replace(batch.index);
    }

    pub(super) fn note(&self, batch: &Batch) {
        if batch.events.iter().any(super::proxy::changes_routes) {
            lock(&self.sessions).values().for_each(|live| live.mark_routes());
        }
        if batch.events.iter().any(super::volume_jobs::changes_pauses) {
            lock(&self.sessions).values().for_each(|live| live.mark_volumes());
        }
        for event in &batch.events {
            match event {
                Event::Updated { old: Object::Task(old), new: Object::Task(new) }
                    if assigned_part(old) == assigned_part(new) => {}
                Event::Updated { new: Object::Task(task), .. }
                | Event::Created(Object::Task(task))
                | Event::Removed(Object::Task(task)) => self.task_changed(task),
                Event::Updated { new: Object::Node(node), .. } => self.node_changed(node),
                Event::Removed(Object::Node(node)) => self.node_removed(&node.id),
                Event::Created(Object::Volume(volume)) | Event::Removed(Object::Volume(volume)) => {
                    self.volume_changed(volume);
                }
                // Snapshots record the revision of their stack.
                Event::Created(Object::Deployment(_)) => {
                    lock(&self.sessions).values().for_each(|live| live.mark_volumes());
                }
                Event::Updated { old: Object::Volume(old), new: Object::Volume(new) } => {
                    self.volume_changed(old);
                    self.volume_changed(new);
                }
                Event::Updated { old: Object::Cluster(old), new: Object::Cluster(new) } => {
                    self.everything_changed();
                    if new.level > old.level {
                        self.reopen_all();
                    }
                }
                _ => {}
            }
        }
    }

    fn task_changed(&self, task: &Task) {
        let live = task.node.and_then(|node| self.session(&node));
        live.into_iter().for_each(|live| live.mark(task.id));
    }

    fn volume_changed(&self, volume: &Volume) {
        let nodes = volume.node.into_iter().chain(volume.operations().map(|it| it.node));
        let nodes = nodes.chain(volume.activity.standby.iter().map(|it| it.node));
        let nodes = nodes.chain(volume.activity.spare.iter().map(|it| it.node));
        nodes.filter_map(|node| self.session(&node)).for_each(|live| live.mark_volumes());
    }

    fn node_removed(&self, node: &NodeId) {
        self.close(node);
        self.liveness().forget(node);
        lock(&self.boot_ids).forget(node);
        lock(&self.rate_limit).retain(|other| other != node);
        lock(&self.report_rate_limit).retain(|other| other != node);
    }

    fn node_changed(&self, node: &Node) {
        let boot_id = node.session.as_ref().map_or("", |session| &session.boot_id);
        if lock(&self.boot_ids).opened(node.id, boot_id) {
            tracing::error!(
                node = %node.id,
                hostname = node.description.hostname,
                addr = node.status.addr,
                "two hosts have the identity of one node, and take its tasks from each other: \
                 stop the daemon of one, remove its state directory and join it anew"
            );
        }
        let Some(live) = self.session(&node.id) else { return };
        if session_check::is_valid(Some(node), live.id) {
            live.about_changed.notify_one();
            // Its address on the ingress network may have changed.
            live.mark_networks();
            live.mark_volumes();
        } else {
            self.drop_session(&live);
        }
    }

    /// Makes every node open a new session. At the previous level, some fields of the description
    /// may have been left out.
    fn reopen_all(&self) {
        let nodes: Vec<NodeId> = lock(&self.sessions).keys().copied().collect();
        nodes.iter().for_each(|node| self.close(node));
    }

    fn close(&self, node: &NodeId) {
        if let Some(live) = lock(&self.sessions).remove(node) {
            live.closed.cancel();
        }
    }

    /// Compares everything, after events were missed.
    fn resync(&self, snapshot: &Snapshot) {
        let lives: Vec<Arc<Session>> = lock(&self.sessions).values().cloned().collect();
        for live in &lives {
            // A missed batch may have changed the node's networks.
            lock(&live.progress).missed(snapshot.applied());
        }
        *self.networks() = NetworkTables::of(snapshot);
        self.followed.send_replace(snapshot.applied());
        for live in lives {
            match snapshot.node(&live.node) {
                Some(node) => self.node_changed(node),
                None => self.close(&live.node),
            }
        }
        // A missed batch may have removed nodes. If a node is newer than the snapshot, its next
        // heartbeat adds it again.
        self.liveness().retain(|node| snapshot.node(node).is_some());
        lock(&self.reported_progress).retain(|node| snapshot.node(node).is_some());
        lock(&self.rate_limit).retain(|node| snapshot.node(node).is_some());
        lock(&self.report_rate_limit).retain(|node| snapshot.node(node).is_some());
        lock(&self.boot_ids).retain(|node| snapshot.node(node).is_some());
        self.everything_changed();
    }

    /// Notifies all sessions, because every node needs the list of managers.
    fn about_all_changed(&self) {
        lock(&self.sessions).values().for_each(|live| live.about_changed.notify_one());
    }

    fn everything_changed(&self) {
        lock(&self.sessions).values().for_each(|live| live.mark_all());
    }
}

/// The fields of a task that its node's assignments depend on. Most reports change none of them.
fn assigned_part(task: &Task) -> (u64, Option<NodeId>, bool, bool) {
    (task.meta.decided_version, task.node, task.may_run(), task.status.state.is_terminal())
}

/// The value is valid even if another thread panicked while it held the lock.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
