//! Several managers in one process, with real stores, real ports on the loopback interface, and
//! real certificates.

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use swarm_crypto::ca::{NodeCertificate, NodeKey};
use swarm_crypto::seal::{Key, Sealer};
use swarm_crypto::tls::channel;
use swarm_crypto::{Credentials, Identity};
use swarm_proto::v1;
use swarm_proto::v1::managers_client::ManagersClient;
use swarm_raft::{Dial, Lane, Leadership, Options, ProposeError, Raft};
use swarm_state::Snapshot;
use swarm_types::object::cluster::{Cluster, RootCa};
use swarm_types::object::node::Node;
use swarm_types::spec::node::NodeRole;
use swarm_types::{Change, ClusterId, Group, IdSource, NodeId, Timestamp};
use tempfile::TempDir;
use testkit::{Wait, eventually};
use tokio::net::TcpListener;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::{control_clock, empty_cluster, key, manager};
use crate::control::Control;
use crate::{Manager, manager_channel};

/// How long certificates are valid.
const LIFE: Duration = Duration::from_secs(24 * 3600);
/// Heartbeat interval. Most nodes in these tests send no heartbeats, and must not be declared down.
const PERIOD: Duration = Duration::from_secs(60);
/// How long a write may take before it is repeated.
const ATTEMPT: Duration = Duration::from_secs(3);
/// Pause before a retry.
const PAUSE: Duration = Duration::from_millis(20);

/// One manager with its store.
pub(crate) struct Seat {
    pub(crate) node: NodeId,
    pub(crate) raft: Raft,
    pub(crate) manager: Manager,
    pub(crate) credentials: Credentials,
}

impl Seat {
    pub(crate) fn addr(&self) -> String {
        self.manager.address().to_string()
    }

    pub(crate) fn control(&self) -> Control {
        Control::new(self.manager.core.clone(), crate::access::Access::Local)
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        self.raft.snapshot()
    }

    fn leads(&self) -> bool {
        matches!(*self.raft.leadership().borrow(), Leadership::Leader { .. })
    }
}

/// A cluster of several managers.
pub(crate) struct Many {
    pub(crate) cluster: ClusterId,
    pub(crate) authority: RootCa,
    pub(crate) seats: Vec<Seat>,
    pub(crate) ids: IdSource,
    home: TempDir,
}

impl Many {
    pub(crate) async fn of(count: usize) -> Self {
        control_clock();
        let home = tempfile::tempdir().unwrap();
        let mut ids = IdSource::seeded(1);
        let cluster = ids.draw();
        let node = ids.draw();
        let mut object = empty_cluster(cluster);
        object.spec.heartbeat_period = PERIOD;
        let authority = object.root_ca.clone();
        let mut this = Self { cluster, authority, seats: Vec::new(), ids, home };
        this.found(object, node).await;
        for _ in 1..count {
            let node = this.ids.draw();
            this.change(Change::CreateNode(Box::new(manager(node)))).await;
            this.join(node).await;
            this.admit(node).await.unwrap();
        }
        this
    }

    async fn found(&mut self, cluster: Cluster, node: NodeId) {
        let listener = listener().await;
        let credentials = self.credentials(node, NodeRole::Manager);
        let changes = vec![
            Change::CreateCluster(Box::new(cluster)),
            Change::CreateNode(Box::new(manager(node))),
        ];
        let first = Group { request: self.ids.draw(), expect: Vec::new(), changes };
        let options = self.options(node, &listener, &credentials);
        let raft = Raft::bootstrap(options, sealer(), first).await.unwrap();
        self.seat(node, raft, credentials, listener);
    }

    /// Starts the node's manager with an empty store. It is not a member yet.
    pub(crate) async fn join(&mut self, node: NodeId) {
        let listener = listener().await;
        let credentials = self.credentials(node, NodeRole::Manager);
        let options = self.options(node, &listener, &credentials);
        let raft = Raft::join(options, sealer(), 1).await.unwrap();
        self.seat(node, raft, credentials, listener);
    }

    fn seat(&mut self, node: NodeId, raft: Raft, credentials: Credentials, listener: TcpListener) {
        let of = raft.clone();
        let with = credentials.clone();
        let (peers, _) = tokio::sync::mpsc::channel(1);
        let options = crate::Options {
            node,
            raft: of,
            credentials: with,
            listener,
            peers,
            users: tokio::sync::mpsc::channel(1).0,
            images: None,
            audit: swarm_audit::AuditLog::default(),
        };
        let manager = Manager::start(options).unwrap();
        self.seats.push(Seat { node, raft, manager, credentials });
    }

    fn options(&self, node: NodeId, listener: &TcpListener, credentials: &Credentials) -> Options {
        let credentials = credentials.clone();
        let addr = listener.local_addr().unwrap().to_string();
        let dial = Dial::new(move |to, state| manager_channel(to, &credentials, state));
        Options { dial, ..Options::new(self.home.path().join(node.to_string()), node, addr) }
    }

    /// The leader's answer to a request to join, from a node whose manager does not run.
    pub(crate) async fn admit_code(&self, node: NodeId) -> Code {
        let request = v1::AdmitRequest { member: 77, addr: "127.0.0.1:1".to_owned(), epoch: 1 };
        let credentials = self.credentials(node, NodeRole::Manager);
        let mut managers = ManagersClient::new(self.leader().await.to(&credentials));
        code(managers.admit(request)).await
    }

    /// Asks another manager to add the node's store to the Raft group.
    pub(crate) async fn admit(&self, node: NodeId) -> Result<(), Status> {
        let seat = self.of_node(node);
        let request =
            v1::AdmitRequest { member: seat.raft.info().member, addr: seat.addr(), epoch: 1 };
        let asked = self.seats.iter().find(|other| other.node != node).unwrap();
        let managers = ManagersClient::new(asked.to(&seat.credentials));
        let admitted = patiently(|| {
            let mut managers = managers.clone();
            let request = request.clone();
            async move { managers.admit(request).await }
        });
        let vouchers = admitted.await?.into_inner().vouchers;
        seat.credentials.vouchers().add(vouchers).unwrap();
        Ok(())
    }

    /// Credentials of a node with that id and role.
    pub(crate) fn credentials(&self, node: NodeId, role: NodeRole) -> Credentials {
        self.credentials_of(Identity { node, role, cluster: self.cluster })
    }

    pub(crate) fn credentials_of(&self, identity: Identity) -> Credentials {
        let signed = self.certificate(identity, key(), Timestamp::now().after(LIFE));
        Credentials::node(&signed, &self.authority.cert).unwrap()
    }

    /// A certificate for that key with that expiry.
    pub(crate) fn certificate(
        &self,
        identity: Identity,
        key: NodeKey,
        until: Timestamp,
    ) -> NodeCertificate {
        let RootCa { cert, key: root, .. } = &self.authority;
        let root = swarm_crypto::ca::RootCa::from_pem(cert, root).unwrap();
        let at = Timestamp(until.0 - i64::try_from(LIFE.as_nanos()).unwrap());
        let chain = root.issue(&key.csr().unwrap(), &identity, LIFE, at).unwrap();
        NodeCertificate::new(chain, key).unwrap()
    }

    pub(crate) fn stranger(&self) -> Credentials {
        Credentials::anonymous(self.cluster, &self.authority.cert).unwrap()
    }

    pub(crate) fn of_node(&self, node: NodeId) -> &Seat {
        self.seats.iter().find(|seat| seat.node == node).unwrap()
    }

    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        self.seats.iter().map(|seat| seat.node).collect()
    }

    /// Waits for a leader, and returns its manager.
    pub(crate) async fn leader(&self) -> &Seat {
        eventually("a leader", || self.seats.iter().find(|seat| seat.leads())).await
    }

    /// A follower that can serve nodes.
    pub(crate) async fn follower(&self) -> &Seat {
        let leader = self.leader().await.node;
        let fit = |seat: &&Seat| seat.node != leader && seat.manager.core.is_fit();
        eventually("a follower that is fit", || self.seats.iter().find(fit)).await
    }

    /// Proposes one change to any member, with retries until it is applied.
    pub(crate) async fn change(&mut self, change: Change) {
        let group = Group { request: self.ids.draw(), expect: Vec::new(), changes: vec![change] };
        write(&self.seats[0].raft, group).await;
    }

    /// Adds a node to the state. No manager runs there.
    pub(crate) async fn node(&mut self, role: NodeRole) -> NodeId {
        self.node_of(role, key().fingerprint().0.to_vec()).await
    }

    /// The same for a node whose key has that fingerprint.
    pub(crate) async fn node_of(&mut self, role: NodeRole, key_fingerprint: Vec<u8>) -> NodeId {
        let mut node = Node { key_fingerprint, ..manager(self.ids.draw()) };
        node.role = role;
        node.spec.role = role;
        let id = node.id;
        self.change(Change::CreateNode(Box::new(node))).await;
        id
    }

    /// Stops a manager without any message to the remaining ones.
    pub(crate) async fn kill(&mut self, node: NodeId) {
        let at = self.seats.iter().position(|seat| seat.node == node).unwrap();
        let seat = self.seats.remove(at);
        seat.raft.shutdown().await;
        seat.manager.stop().await;
    }

    pub(crate) async fn end(self) {
        for seat in self.seats {
            seat.manager.stop().await;
            seat.raft.shutdown().await;
        }
    }
}

impl Seat {
    /// A channel to this manager.
    pub(crate) fn to(&self, credentials: &Credentials) -> Channel {
        channel(&self.addr(), credentials).unwrap()
    }
}

/// Proposes the same group until a member confirms it. A leader that was paused must first confirm
/// its leadership.
pub(crate) async fn write(raft: &Raft, group: Group) {
    let group = Arc::new(group);
    let propose = || async {
        match raft.propose(Lane::Control, group.clone(), Instant::now() + ATTEMPT).await {
            Ok(_) => Ok(()),
            Err(why @ (ProposeError::NotLeader { .. } | ProposeError::Unknown { .. })) => Err(why),
            Err(refusal) => panic!("{group:?}: {refusal}"),
        }
    };
    Wait::DEFAULT.every(PAUSE).retry("the write is acknowledged", propose).await;
}

/// Repeats a call while there is no leader, as all clients of managers do.
pub(crate) async fn patiently<T, A>(mut ask: impl FnMut() -> A) -> Result<T, Status>
where
    A: Future<Output = Result<T, Status>>,
{
    let is_passing = |it: &Status| matches!(it.code(), Code::Unavailable | Code::DeadlineExceeded);
    let call = || {
        let answer = ask();
        async move {
            match answer.await {
                Err(refusal) if is_passing(&refusal) => Err(refusal),
                answer => Ok(answer),
            }
        }
    };
    Wait::DEFAULT.every(PAUSE).retry("a manager answers", call).await
}

/// The status code of a call.
pub(crate) async fn code<T>(call: impl Future<Output = Result<T, Status>>) -> Code {
    match call.await {
        Ok(_) => Code::Ok,
        Err(status) => status.code(),
    }
}

async fn listener() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

fn sealer() -> Sealer {
    Sealer::new(&Key::new([7; 32]), 1)
}
