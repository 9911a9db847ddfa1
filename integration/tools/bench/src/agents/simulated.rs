//! One simulated node. It makes the calls of an agent, with the same deadlines, and starts and stops its
//! tasks in no time. It does not read the entries of its networks.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prost::Message;
use swarm_agent::{Calls, keep_tunnel};
use swarm_crypto::ca::{JoinToken, NodeCertificate, NodeKey};
use swarm_crypto::{Credentials, tls};
use swarm_proto::v1::assignment_update::Update;
use swarm_proto::v1::ca_client::CaClient;
use swarm_proto::v1::dispatcher_client::DispatcherClient;
use swarm_proto::v1::relay_client::RelayClient;
use swarm_proto::{field, v1};
use swarm_types::object::node::NodeDescription;
use swarm_types::{IdSource, RequestId, TaskState, TaskStatus, Timestamp};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use crate::control::ADDRESS;

/// Why a simulated node failed.
pub(crate) type Failure = Box<dyn std::error::Error + Send + Sync>;

type Client = DispatcherClient<Channel>;

/// How long a connection, and then a session, may take to open.
const OPEN_DEADLINE: Duration = Duration::from_secs(3);
/// How long a report may take, and how long a stopping task waits for the other nodes.
const DEADLINE: Duration = Duration::from_secs(10);
/// Bounds of the random pause before the next session.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(3));
/// Time to the next heartbeat after a change of a network.
const APPLIED_EVERY: Duration = Duration::from_millis(20);
/// Shortest time between two heartbeats while a stopping task waits.
const ASK_EVERY: Duration = Duration::from_millis(50);
/// Time between two questions about the images to keep.
const KEEP_INTERVAL: Duration = Duration::from_secs(10);
/// The first address of the range for benchmarks (RFC 2544).
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);

/// Work done by all simulated nodes.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// Nodes that have got the first assignment of their present session.
    pub(crate) connected: AtomicU64,
    /// Sessions that have ended after that.
    pub(crate) lost_sessions: AtomicU64,
    /// Tasks that run.
    pub(crate) running: AtomicU64,
    /// Calls with reports that were answered.
    pub(crate) reports: AtomicU64,
    /// Calls with reports that were refused or not answered in time. Each is repeated.
    pub(crate) failed_reports: AtomicU64,
    /// Longest time a report took, in microseconds.
    pub(crate) slowest_us: AtomicU64,
    /// Size of the messages on both streams of each node, by its number.
    pub(crate) bytes: Vec<AtomicU64>,
    /// Why the last attempt or session has ended.
    pub(crate) last_error: Mutex<String>,
}

impl Tally {
    pub(crate) fn new(nodes: u32) -> Arc<Self> {
        let bytes = (0..nodes).map(|_| AtomicU64::default()).collect();
        Arc::new(Self { bytes, ..Self::default() })
    }
}

/// Where strangers with a token come in.
#[derive(Clone)]
pub(crate) struct Gate {
    ca: CaClient<Channel>,
    token: Arc<JoinToken>,
}

impl Gate {
    pub(crate) fn open(token: &str) -> Result<Self, Failure> {
        let token = JoinToken::parse(token)?;
        let channel = tls::channel(ADDRESS, &Credentials::joining(&token)?)?;
        Ok(Self { ca: CaClient::new(channel), token: Arc::new(token) })
    }

    /// Makes a node.
    pub(crate) async fn admit(
        mut self,
        number: u32,
        tally: Arc<Tally>,
    ) -> Result<Simulated, Failure> {
        let key = NodeKey::generate()?;
        let request = v1::IssueNodeCertificateRequest {
            token: Some((&self.token.text()).into()),
            csr: key.csr()?,
            availability: v1::Availability::Active.into(),
        };
        let answer = self.ca.issue_node_certificate(request).await?.into_inner();
        let certificate = NodeCertificate::new(answer.chain, key)?;
        let credentials = Credentials::node(&certificate, &answer.root)?;
        let work = Mutex::default();
        let to_report = Notify::new();
        let to_beat = Notify::new();
        Ok(Simulated { number, credentials, tally, work, to_report, to_beat })
    }
}

/// A node that has its certificate.
pub(crate) struct Simulated {
    number: u32,
    credentials: Credentials,
    tally: Arc<Tally>,
    work: Mutex<Work>,
    to_report: Notify,
    to_beat: Notify,
}

/// What a node keeps from one session to the next. Tasks and networks are by id.
#[derive(Default)]
struct Work {
    tasks: BTreeMap<Vec<u8>, TaskState>,
    unsent: BTreeMap<Vec<u8>, TaskState>,
    /// Each with the log index that all nodes must reach first, and the start of the wait.
    stopping: BTreeMap<Vec<u8>, (u64, Instant)>,
    digests: BTreeMap<Vec<u8>, Vec<u8>>,
    networks_applied: u64,
    /// By name.
    volumes: BTreeMap<String, v1::ReportedVolume>,
    are_volumes_reported: bool,
    /// Of all statuses, so that a repeated one is news.
    revision: u64,
    is_connected: bool,
}

impl Work {
    fn create_volume(&mut self, volume: v1::TaskVolume) {
        let (Some(mount), Some(copy)) = (volume.mount, volume.copy) else { return };
        // A volume has only one copy here, so its id can also name the copy.
        let id = copy.volume.clone();
        let generation = copy.generation;
        let mark = Some(v1::CopyMark { volume: copy.volume, generation, id, revision: 1 });
        let reported = v1::ReportedVolume { name: mount.name.clone(), mark, ..Default::default() };
        self.are_volumes_reported &= self.volumes.insert(mount.name, reported).is_some();
    }
}

impl Simulated {
    /// Opens one session after the other.
    pub(crate) async fn live(self: Arc<Self>, calls: Calls) -> Infallible {
        let mut bound = BACKOFF.0;
        loop {
            let Err(error) = self.session(&calls).await.map_err(|error| error.to_string());
            *self.tally.last_error.lock().unwrap_or_else(PoisonError::into_inner) = error;
            if std::mem::take(&mut self.work().is_connected) {
                self.tally.connected.fetch_sub(1, Relaxed);
                self.tally.lost_sessions.fetch_add(1, Relaxed);
                bound = BACKOFF.0;
            }
            sleep(random_below(bound)).await;
            bound = (bound * 2 + BACKOFF.0).min(BACKOFF.1);
        }
    }

    /// Reports a new status of each task, as after a change of its health.
    pub(crate) fn report_again(&self) {
        let mut work = self.work();
        work.revision += 1;
        work.unsent = work.tasks.clone();
        self.to_report.notify_one();
    }

    async fn session(&self, calls: &Calls) -> Result<Infallible, Failure> {
        let channel = timeout(OPEN_DEADLINE, tls::connected(ADDRESS, &self.credentials)).await??;
        let relay = RelayClient::new(channel.clone());
        let mut client = DispatcherClient::new(channel).max_decoding_message_size(64 << 20);
        let (first, news) = timeout(OPEN_DEADLINE, self.open(&mut client)).await??;
        let network_digests = {
            let mut work = self.work();
            work.unsent = work.tasks.clone();
            work.are_volumes_reported = false;
            work.digests.values().cloned().collect()
        };
        self.to_report.notify_one();
        let session_id = first.session_id.clone();
        let epoch = first.epoch;
        let tunnel = keep_tunnel(relay, session_id.clone(), epoch, calls.clone());
        let request = v1::AssignmentsRequest { session_id, epoch, network_digests };
        tokio::select! {
            failed = self.heartbeats(client.clone(), &first) => failed,
            failed = self.reports(client.clone(), &first) => failed,
            failed = self.assignments(client.clone(), request) => failed,
            failed = self.follow(news) => failed,
            never = tunnel => match never {},
            never = keep_images(client.clone()) => match never {},
        }
    }

    async fn open(
        &self,
        client: &mut Client,
    ) -> Result<(v1::SessionMessage, Streaming<v1::SessionMessage>), Failure> {
        let description = NodeDescription {
            hostname: format!("node-{}", self.number),
            nano_cpus: 4_000_000_000,
            memory_bytes: 8 << 30,
            ..NodeDescription::default()
        };
        let request = v1::SessionRequest {
            description: Some((&description).into()),
            boot_id: "simulated".to_owned(),
            addr: Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + self.number).to_string(),
            ..v1::SessionRequest::default()
        };
        let mut news = client.session(request).await?.into_inner();
        let first = news.message().await?.ok_or("the session ended at once")?;
        self.count(&first);
        Ok((first, news))
    }

    async fn heartbeats(
        &self,
        mut client: Client,
        session: &v1::SessionMessage,
    ) -> Result<Infallible, Failure> {
        let period = Duration::from_millis(session.heartbeat_period_ms.into());
        loop {
            let waited = self.work().stopping.values().map(|(_, since)| since.elapsed()).min();
            let pause = waited.map_or(period, |waited| ASK_EVERY.max(waited / 2).min(period));
            if timeout(pause, self.to_beat.notified()).await.is_ok() {
                sleep(APPLIED_EVERY).await;
            }
            let session_id = session.session_id.clone();
            let epoch = session.epoch;
            let networks_applied = self.work().networks_applied;
            let beat = v1::HeartbeatRequest { session_id, epoch, networks_applied };
            let answer = timeout(period, client.heartbeat(beat)).await;
            let answer = answer.map_err(|_| "a heartbeat was not answered in time")??.into_inner();
            self.stop_tasks(answer.networks_everywhere);
        }
    }

    /// Stops the tasks to which no node sends requests any more.
    fn stop_tasks(&self, everywhere: u64) {
        let mut work = self.work();
        for (task, (index, since)) in std::mem::take(&mut work.stopping) {
            if index <= everywhere || since.elapsed() > DEADLINE {
                self.advance(&mut work, task, TaskState::Shutdown);
            } else {
                work.stopping.insert(task, (index, since));
            }
        }
    }

    async fn reports(
        &self,
        mut client: Client,
        session: &v1::SessionMessage,
    ) -> Result<Infallible, Failure> {
        loop {
            self.to_report.notified().await;
            if let Some(volumes) = self.take_volumes() {
                let session_id = session.session_id.clone();
                let epoch = session.epoch;
                let report = v1::ReportVolumesRequest { session_id, epoch, volumes, pool: None };
                while !self.succeeds(client.report_volumes(report.clone())).await {}
            }
            let updates = self.take_unsent();
            if updates.is_empty() {
                continue;
            }
            let session_id = session.session_id.clone();
            let epoch = session.epoch;
            let report = v1::UpdateTaskStatusRequest { session_id, epoch, updates };
            let start = Instant::now();
            while !self.succeeds(client.update_task_status(report.clone())).await {}
            let took = u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX);
            self.tally.slowest_us.fetch_max(took, Relaxed);
            self.tally.reports.fetch_add(1, Relaxed);
        }
    }

    /// Counts a report that has failed, and pauses after it.
    async fn succeeds<T>(&self, call: impl Future<Output = Result<T, Status>>) -> bool {
        let has_succeeded = timeout(DEADLINE, call).await.is_ok_and(|answer| answer.is_ok());
        if !has_succeeded {
            self.tally.failed_reports.fetch_add(1, Relaxed);
            sleep(random_below(BACKOFF.1)).await;
        }
        has_succeeded
    }

    fn take_volumes(&self) -> Option<Vec<Vec<u8>>> {
        let mut work = self.work();
        let is_news = !std::mem::replace(&mut work.are_volumes_reported, true);
        is_news.then(|| work.volumes.values().map(field::put_message).collect())
    }

    fn take_unsent(&self) -> Vec<Vec<u8>> {
        let mut work = self.work();
        let revision = work.revision;
        let at = Timestamp::now();
        let update = |(task, state): (Vec<u8>, TaskState)| {
            let status = TaskStatus { state, at, revision, ..TaskStatus::default() };
            field::put_message(&v1::TaskUpdate { task, status: Some((&status).into()) })
        };
        std::mem::take(&mut work.unsent).into_iter().map(update).collect()
    }

    async fn assignments(
        &self,
        mut client: Client,
        request: v1::AssignmentsRequest,
    ) -> Result<Infallible, Failure> {
        let mut messages = client.assignments(request).await?.into_inner();
        loop {
            let message = messages.message().await?.ok_or("the assignments ended")?;
            self.count(&message);
            self.apply(message)?;
        }
    }

    fn apply(&self, message: v1::AssignmentsMessage) -> Result<(), Failure> {
        let mut work = self.work();
        let index = message.applied_index;
        if !std::mem::replace(&mut work.is_connected, true) {
            self.tally.connected.fetch_add(1, Relaxed);
        }
        for update in message.updates.into_iter().filter_map(|it| it.update) {
            match update {
                Update::Task(task) => match field::word::<TaskState>(task.desired, "desired")? {
                    desired if desired <= TaskState::Running => {
                        task.volumes.into_iter().for_each(|it| work.create_volume(it));
                        self.advance(&mut work, task.id, desired);
                    }
                    _ if work.tasks.get(&task.id) == Some(&TaskState::Running) => {
                        work.stopping.entry(task.id).or_insert((index, Instant::now()));
                        self.to_beat.notify_one();
                    }
                    _ => self.advance(&mut work, task.id, TaskState::Shutdown),
                },
                Update::Removed(task) => {
                    self.advance(&mut work, task.clone(), TaskState::Shutdown);
                    work.stopping.remove(&task);
                    work.unsent.remove(&task);
                    work.tasks.remove(&task);
                }
                Update::Network(network) => {
                    work.digests.insert(network.id, network.digest);
                    if std::mem::replace(&mut work.networks_applied, index) != index {
                        self.to_beat.notify_one();
                    }
                }
                Update::NetworkRemoved(network) => {
                    work.digests.remove(&network);
                    work.networks_applied = index;
                    self.to_beat.notify_one();
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn advance(&self, work: &mut Work, task: Vec<u8>, state: TaskState) {
        let before = work.tasks.get(&task).copied();
        if before >= Some(state) {
            return;
        }
        if state == TaskState::Running {
            self.tally.running.fetch_add(1, Relaxed);
        } else if before == Some(TaskState::Running) {
            self.tally.running.fetch_sub(1, Relaxed);
        }
        work.tasks.insert(task.clone(), state);
        work.unsent.insert(task, state);
        self.to_report.notify_one();
    }

    async fn follow(&self, mut news: Streaming<v1::SessionMessage>) -> Result<Infallible, Failure> {
        loop {
            let message = news.message().await?.ok_or("the session ended")?;
            self.count(&message);
        }
    }

    fn count(&self, message: &impl Message) {
        self.tally.bytes[self.number as usize].fetch_add(message.encoded_len() as u64, Relaxed);
    }

    fn work(&self) -> MutexGuard<'_, Work> {
        self.work.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn keep_images(mut client: Client) -> Infallible {
    sleep(random_below(KEEP_INTERVAL)).await;
    loop {
        let _ = timeout(DEADLINE, client.kept_images(v1::KeptImagesRequest {})).await;
        sleep(KEEP_INTERVAL).await;
    }
}

pub(crate) fn random_below(bound: Duration) -> Duration {
    let id: RequestId = IdSource::system().draw();
    let number = id.as_str().bytes().fold(0, |sum, byte| (sum * 37 + u32::from(byte)) % 9973);
    bound * number / 9973
}
