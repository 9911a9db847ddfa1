//! Several members in one process, with a store each, over a simulated network.
//!
//! With `start_paused`, the cluster runs on [`testkit::clock`], so only the faults of a test end a lease.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{BoxFuture, pending};
use futures::stream;
use prost::Message;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use swarm_proto::v1::{RaftRequest, RaftResponse, SnapshotPart};
use swarm_state::{Accepted, Snapshot};
use swarm_types::{Group, IdSource, NodeId};
use tempfile::TempDir;
use testkit::eventually;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::mpsc;

use super::{create, sealer, soon};
use crate::disk::Disk;
use crate::rpc::server::RaftService;
use crate::rpc::transport::{Dial, RpcError, Transport, rpc_error};
use crate::time::now;
use crate::types::Member;
use crate::{Lane, Leadership, Limits, Options, ProposeError, Raft};

/// Faults of the network.
#[derive(Default)]
struct Faults {
    /// Pairs of sender and receiver whose messages are lost.
    cut: BTreeSet<(usize, usize)>,
    /// Pairs of caller and receiver whose connections a firewall resets, and the number of resets.
    resets: BTreeMap<(usize, usize), usize>,
    /// Lost and duplicated messages per thousand.
    lost: u32,
    twice: u32,
    /// Maximum delay of a message.
    delay: Duration,
    /// Bytes per second for each message.
    rate: Option<u32>,
    /// Each transfer of a snapshot is cut off after this many parts.
    breaks_after: Option<usize>,
}

pub(super) struct Net {
    servers: Mutex<BTreeMap<String, (usize, RaftService)>>,
    faults: Mutex<Faults>,
    random: Mutex<StdRng>,
    /// Total size of all requests.
    carried: AtomicUsize,
}

impl Net {
    fn seeded(seed: u64) -> Arc<Self> {
        let random = Mutex::new(StdRng::seed_from_u64(seed));
        let servers = Mutex::default();
        let faults = Mutex::default();
        Arc::new(Self { servers, faults, random, carried: AtomicUsize::default() })
    }

    /// Loses and duplicates that many messages per thousand, and delays all by up to `delay`.
    pub(super) fn weather(&self, lost: u32, twice: u32, delay: Duration) {
        let mut faults = self.faults.lock().unwrap();
        faults.lost = lost;
        faults.twice = twice;
        faults.delay = delay;
    }

    /// Cuts off each transfer of a snapshot after that many parts.
    pub(super) fn break_snapshots(&self, after: usize) {
        self.faults.lock().unwrap().breaks_after = Some(after);
    }

    /// Limits the bytes per second of each message.
    pub(super) fn throttle(&self, rate: u32) {
        self.faults.lock().unwrap().rate = Some(rate);
    }

    /// Loses all messages from the first member to the second.
    pub(super) fn cut(&self, from: usize, to: usize) {
        self.faults.lock().unwrap().cut.insert((from, to));
    }

    /// Resets all connections between the two members, as a firewall does.
    pub(super) fn reset(&self, one: usize, other: usize) {
        self.faults.lock().unwrap().resets.extend([((one, other), 0), ((other, one), 0)]);
    }

    /// Number of calls from the first member to the second that were reset.
    pub(super) fn resets(&self, from: usize, to: usize) -> usize {
        self.faults.lock().unwrap().resets[&(from, to)]
    }

    fn connect(&self, from: usize, to: usize) -> Result<(), RpcError> {
        let mut faults = self.faults.lock().unwrap();
        let Some(resets) = faults.resets.get_mut(&(from, to)) else { return Ok(()) };
        *resets += 1;
        Err(RpcError::Unreachable("connection refused".into()))
    }

    pub(super) fn heal(&self) {
        let mut faults = self.faults.lock().unwrap();
        faults.cut.clear();
        faults.resets.clear();
    }

    fn passes(&self, from: usize, to: usize) -> bool {
        let faults = self.faults.lock().unwrap();
        let lost = self.random.lock().unwrap().random_range(0..1000) < faults.lost;
        !lost && !faults.cut.contains(&(from, to))
    }

    pub(super) fn carried(&self) -> usize {
        self.carried.load(Ordering::Relaxed)
    }

    async fn carry(&self, bytes: usize) {
        self.carried.fetch_add(bytes, Ordering::Relaxed);
        let rate = self.faults.lock().unwrap().rate;
        if let Some(rate) = rate {
            tokio::time::sleep(Duration::from_secs_f64(bytes as f64 / f64::from(rate))).await;
        }
    }

    async fn travel(&self) {
        let longest = self.faults.lock().unwrap().delay;
        if !longest.is_zero() {
            let part = self.random.lock().unwrap().random_range(0.0..1.0);
            tokio::time::sleep(longest.mul_f64(part)).await;
        }
    }

    fn server(&self, addr: &str) -> Result<(usize, RaftService), RpcError> {
        let found = self.servers.lock().unwrap().get(addr).cloned();
        found.ok_or_else(|| RpcError::Unreachable("there is no server".into()))
    }
}

/// The connection of one member to the network.
struct End {
    net: Arc<Net>,
    me: usize,
}

impl Transport for End {
    fn call<'a>(
        &'a self,
        to: &'a Member,
        request: RaftRequest,
    ) -> BoxFuture<'a, Result<RaftResponse, RpcError>> {
        Box::pin(async move {
            let (there, server) = self.net.server(&to.addr)?;
            self.net.connect(self.me, there)?;
            self.net.carry(request.encoded_len()).await;
            self.net.travel().await;
            if !self.net.passes(self.me, there) {
                return pending().await;
            }
            let twice = {
                let twice = self.net.faults.lock().unwrap().twice;
                self.net.random.lock().unwrap().random_range(0..1000) < twice
            };
            if twice {
                // The answer to the first copy is lost.
                let _ = server.answer(node(self.me), request.clone()).await;
                self.net.travel().await;
            }
            let answer = server.answer(node(self.me), request).await;
            self.net.travel().await;
            if !self.net.passes(there, self.me) {
                return pending().await;
            }
            answer.map_err(rpc_error)
        })
    }

    fn install<'a>(
        &'a self,
        to: &'a Member,
        mut parts: mpsc::Receiver<SnapshotPart>,
    ) -> BoxFuture<'a, Result<RaftResponse, RpcError>> {
        Box::pin(async move {
            let (there, server) = self.net.server(&to.addr)?;
            let net = self.net.clone();
            let me = self.me;
            let mut left = net.faults.lock().unwrap().breaks_after.unwrap_or(usize::MAX);
            let arriving = stream::poll_fn(move |context| match parts.poll_recv(context) {
                std::task::Poll::Ready(Some(_)) if left == 0 || !net.passes(me, there) => {
                    std::task::Poll::Ready(Some(Err(tonic::Status::unavailable("cut"))))
                }
                part => {
                    left -= usize::from(part.is_ready());
                    part.map(|part| part.map(Ok))
                }
            });
            server.receive(arriving).await.map_err(rpc_error)
        })
    }
}

/// The node with that number.
pub(super) fn node(number: usize) -> NodeId {
    IdSource::seeded(number as u64 + 1).draw()
}

pub(super) struct Cluster {
    pub(super) net: Arc<Net>,
    pub(super) rafts: Vec<Option<Raft>>,
    pub(super) limits: Limits,
    /// Disks of the first members. Later members use the default.
    disks: Vec<Disk>,
    home: TempDir,
}

impl Cluster {
    /// A cluster of `count` voters.
    pub(super) async fn of(count: usize, seed: u64, limits: Limits) -> Self {
        Self::on(vec![Disk::default(); count], seed, limits).await
    }

    /// A cluster with one voter for each of these disks.
    pub(super) async fn on(disks: Vec<Disk>, seed: u64, limits: Limits) -> Self {
        if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
            testkit::clock::skip_idle_time();
        }
        let home = tempfile::tempdir().unwrap();
        let net = Net::seeded(seed);
        let rafts = Vec::new();
        let mut this = Self { net, rafts, limits, disks, home };
        let first = Arc::unwrap_or_clone(create("founding", b""));
        let disk = this.disk(0);
        let founder = Raft::bootstrap_on(disk, this.options(0), sealer(), first).await.unwrap();
        this.serve(0, founder);
        for number in 1..this.disks.len() {
            this.join(number).await;
            this.add(number).await;
        }
        this
    }

    pub(super) fn options(&self, number: usize) -> Options {
        let dial = Dial::over(End { net: self.net.clone(), me: number });
        let options = Options::new(self.dir(number), node(number), addr(number));
        Options { dial, limits: self.limits, ..options }
    }

    fn disk(&self, number: usize) -> Disk {
        self.disks.get(number).cloned().unwrap_or_default()
    }

    pub(super) fn dir(&self, number: usize) -> PathBuf {
        self.home.path().join(format!("raft-{number}"))
    }

    /// Starts a member with an empty store. The cluster does not know it yet.
    pub(super) async fn join(&mut self, number: usize) {
        let disk = self.disk(number);
        let raft = Raft::join_on(disk, self.options(number), sealer(), 1).await.unwrap();
        self.serve(number, raft);
    }

    /// Adds the member to the cluster.
    pub(super) async fn add(&self, number: usize) {
        let member = Member { node: node(number), addr: addr(number) };
        let id = self.raft(number).info().member;
        let asked = self.rafts.iter().flatten().next().unwrap();
        asked.add(id, member, soon()).await.unwrap();
    }

    pub(super) fn serve(&mut self, number: usize, raft: Raft) {
        self.net
            .servers
            .lock()
            .unwrap()
            .insert(addr(number), (number, RaftService::new(raft.clone())));
        if self.rafts.len() <= number {
            self.rafts.resize(number + 1, None);
        }
        self.rafts[number] = Some(raft);
    }

    /// Serves the member at the address of another number.
    pub(super) fn serve_at(&mut self, number: usize, to: usize, raft: Raft) {
        let server = RaftService::new(raft.clone());
        self.net.servers.lock().unwrap().insert(addr(to), (number, server));
        self.rafts[number] = Some(raft);
    }

    pub(super) fn raft(&self, number: usize) -> &Raft {
        self.rafts[number].as_ref().unwrap()
    }

    /// Stops a member without a transfer of its leadership.
    pub(super) async fn kill(&mut self, number: usize) {
        self.net.servers.lock().unwrap().remove(&addr(number));
        let raft = self.rafts[number].take().unwrap();
        raft.shutdown().await;
    }

    pub(super) async fn start(&mut self, number: usize) {
        self.start_on(self.disk(number), number).await;
    }

    pub(super) async fn start_on(&mut self, disk: Disk, number: usize) {
        let raft = Raft::open_on(disk, self.options(number), sealer()).await.unwrap();
        self.serve(number, raft);
    }

    /// Partitions these members from the rest, in both directions.
    pub(super) fn isolate(&self, some: &[usize]) {
        for one in some {
            for other in (0..self.rafts.len()).filter(|it| !some.contains(it)) {
                self.net.cut(*one, other);
                self.net.cut(other, *one);
            }
        }
    }

    /// Waits until one of these members leads.
    pub(super) async fn leader_among(&self, some: &[usize]) -> usize {
        let leads = |number: &usize| {
            let raft = self.rafts[*number].as_ref();
            raft.is_some_and(|it| matches!(*it.leadership().borrow(), Leadership::Leader { .. }))
        };
        eventually("a leader", || some.iter().any(leads)).await;
        some.iter().copied().find(leads).unwrap_or(some[0])
    }

    pub(super) async fn leader(&self) -> usize {
        self.leader_among(&(0..self.rafts.len()).collect::<Vec<_>>()).await
    }

    /// From now on, this member starts no election after a timeout.
    pub(super) fn stop_election_timer(&self, number: usize) {
        self.raft(number).granted_lease().timer.cancel();
        self.raft(number).openraft().runtime_config().elect(false);
    }

    /// Transfers the leadership. Returns the new leader. A failed transfer is repeated.
    pub(super) async fn hand_over(&self, old: usize) -> usize {
        let deadline = soon();
        loop {
            let tried = self.raft(old).hand_over(deadline).await;
            let next = self.leader().await;
            if next != old {
                return next;
            }
            assert!(now() < deadline, "{old} leads on: {tried:?}");
        }
    }

    /// Proposes the same group at this member until it is acknowledged.
    pub(super) async fn put(&self, number: usize, name: &str, data: &[u8]) -> Accepted {
        self.write(number, create(name, data)).await
    }

    pub(super) async fn write(&self, number: usize, group: Arc<Group>) -> Accepted {
        write(self.raft(number), group, ATTEMPT).await
    }

    /// Reads at this member. Repeats the read while there is no quorum.
    pub(super) async fn read(&self, number: usize) -> Snapshot {
        let deadline = soon();
        loop {
            match self.raft(number).read(deadline).await {
                Ok(snapshot) => return snapshot,
                Err(error) => {
                    let infos: Vec<_> = self.rafts.iter().flatten().map(Raft::info).collect();
                    assert!(now() < deadline, "{number}: {error}: {infos:?}");
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }

    /// Stops all members.
    pub(super) async fn end(mut self) {
        for raft in self.rafts.iter_mut().filter_map(Option::take) {
            raft.shutdown().await;
        }
    }
}

pub(super) fn addr(number: usize) -> String {
    format!("10.0.0.{}:2377", number + 1)
}

/// Pause before a retry.
const PAUSE: Duration = Duration::from_millis(10);
/// Timeout of the first attempt to write.
const ATTEMPT: Duration = Duration::from_millis(800);

pub(super) async fn put(raft: &Raft, name: &str, data: &[u8]) -> Accepted {
    write(raft, create(name, data), ATTEMPT).await
}

/// Repeats the proposal until it is acknowledged, with a longer timeout after each late answer.
pub(super) async fn write(raft: &Raft, group: Arc<Group>, mut time_limit: Duration) -> Accepted {
    let deadline = soon();
    loop {
        match raft.propose(Lane::Control, group.clone(), now() + time_limit).await {
            Ok(accepted) => return accepted,
            // On a slow machine, all answers may be later than the first timeout.
            Err(ProposeError::Unknown { .. }) => time_limit = time_limit * 3 / 2,
            Err(ProposeError::NotLeader { .. } | ProposeError::Busy { .. }) => {}
            Err(other) => panic!("{group:?}: {other}"),
        }
        assert!(now() < deadline, "{group:?} was never acknowledged");
        tokio::time::sleep(PAUSE).await;
    }
}
