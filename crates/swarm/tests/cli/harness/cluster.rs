//! A manager and three agents in this process, connected by mTLS on the loopback interface.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use swarm_agent::simulation::{ManagerLink, SimulatedAgent};
use swarm_client::Client;
use swarm_crypto::ca::{NodeCertificate, NodeKey, RootCa};
use swarm_crypto::{Credentials, Identity, Key, Sealer};
use swarm_manager::Manager;
use swarm_planner::{Observations, Scope};
use swarm_raft::{Lane, Raft};
use swarm_state::Snapshot;
use swarm_types::fault::NodeFault;
use swarm_types::object::cluster::RootCa as StoredRoot;
use swarm_types::object::node::{NodeDescription, NodeState};
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::node::NodeRole;
use swarm_types::spec::task::Platform;
use swarm_types::{
    Change, ClusterId, ClusterTime, Group, IdSource, Network, Node, NodeId, Task, TaskState,
    Timestamp, defaults,
};
use testkit::{Wait, objects};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::api::Api;
use super::host::Host;
use super::registry::Registry;

/// The first node is the manager.
const HOSTNAMES: [&str; 3] = ["m1", "w1", "w2"];
/// So long that a busy machine never loses a node or its leader.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Cluster {
    pub(super) socket: PathBuf,
    pub(super) registry: Registry,
    manager: Manager,
    raft: Raft,
    api: Arc<Api>,
    /// The nodes that have power.
    nodes: BTreeMap<NodeId, RunningNode>,
}

struct RunningNode {
    host: Arc<Host>,
    agent: JoinHandle<()>,
}

/// A node that the cluster has admitted.
struct Member {
    node: Node,
    credentials: Credentials,
}

impl Cluster {
    /// Starts a cluster that keeps its files in `dir`, and waits until all nodes are ready.
    pub(super) async fn start(dir: &Path) -> Self {
        let mut ids = IdSource::seeded(1);
        let cluster = ids.draw();
        let root = RootCa::generate(Timestamp::now()).unwrap();
        // Among equally good nodes, the scheduler takes the lowest id.
        let mut node_ids: [NodeId; 3] = HOSTNAMES.map(|_| ids.draw());
        node_ids.sort();
        let members = node_ids.map(|id| {
            let role = if id == node_ids[0] { NodeRole::Manager } else { NodeRole::Worker };
            admit(&root, Identity { node: id, role, cluster })
        });

        let mut changes = vec![Change::CreateCluster(Box::new(cluster_object(cluster, &root)))];
        changes.extend(members.iter().map(|it| Change::CreateNode(Box::new(it.node.clone()))));
        changes.push(Change::CreateNetwork(Box::new(ingress(&mut ids))));
        let registry = Registry::default();
        let (manager, raft) = start_manager(dir, &members[0], group(changes), &registry).await;

        let mut nodes = BTreeMap::new();
        for (index, member) in members.into_iter().enumerate() {
            let link = ManagerLink::default();
            let host = Arc::new(Host::new(registry.clone(), link.clone()));
            let agent = SimulatedAgent {
                executor: host.clone(),
                link,
                description: describe(HOSTNAMES[index]),
                addr: format!("127.0.0.{}", index + 1),
                manager: manager.address().to_string(),
                credentials: member.credentials,
                state_dir: dir.join(HOSTNAMES[index]),
            };
            let agent = tokio::spawn(async { agent.run().await.unwrap() });
            nodes.insert(member.node.id, RunningNode { host, agent });
        }

        let api = Arc::new(Api {
            node: node_ids[0],
            raft: raft.clone(),
            control: manager.local_control(),
            registry: registry.clone(),
            hosts: nodes.values().map(|node| node.host.clone()).collect(),
            unsupported: Mutex::default(),
        });
        let socket = dir.join("swarm.sock");
        tokio::spawn(api.clone().serve(UnixListener::bind(&socket).unwrap()));

        let cluster = Self { socket, registry, manager, raft, api, nodes };
        cluster.settle().await;
        cluster
    }

    /// Stops a worker's agent, and declares the node down as the leader does after three missed
    /// heartbeats.
    pub(super) async fn kill(&mut self, hostname: &str) {
        let state = self.raft.snapshot();
        let mut workers = state.nodes().filter(|node| !node.is_manager());
        let node = workers.find(|node| node.description.hostname == hostname).expect("a worker");
        let agent = self.nodes.remove(&node.id).expect("a node with power").agent;
        agent.abort();
        assert!(agent.await.is_err_and(|error| error.is_cancelled()), "the agent has failed");

        let down = Change::NodeDown {
            node: node.id,
            session: node.session.as_ref().map(|session| session.id),
            fault: NodeFault::HeartbeatFailure,
        };
        let deadline = Instant::now() + TIMEOUT;
        self.raft.propose(Lane::Control, group(vec![down]), deadline).await.unwrap();
        self.settle().await;
    }

    /// Waits until nothing will change for a while, so that the next command's output is repeatable.
    pub(super) async fn settle(&self) {
        let unsupported = self.api.unsupported.lock().unwrap().clone();
        assert!(unsupported.is_empty(), "harness/api.rs must simulate {unsupported:?}");

        let client = Client::unix(&self.socket);
        let is_settled = || async {
            let state = self.raft.snapshot();
            let now = self.raft.now();
            self.check_settled(&state, now)?;
            check_problems(&client, &state, now).await
        };
        Wait::DEFAULT.every(POLL_INTERVAL).retry("the cluster settles", is_settled).await;
    }

    /// The ids that differ between two runs of a scenario.
    pub(super) fn random_ids(&self) -> Vec<String> {
        let state = self.raft.snapshot();
        let tasks = state.tasks().map(|task| task.id.to_string());
        tasks.chain(state.services().map(|service| service.id.to_string())).collect()
    }

    pub(super) async fn stop(self) {
        self.nodes.values().for_each(|node| node.agent.abort());
        self.manager.stop().await;
        self.raft.shutdown().await;
    }

    /// Fails with a description of what is still going on.
    fn check_settled(&self, state: &Snapshot, now: ClusterTime) -> Result<(), String> {
        for (id, node) in &self.nodes {
            if state.node(id).unwrap().status.state != NodeState::Ready {
                return Err(format!("node {id} is not ready"));
            }
            if let Some(task) = state.tasks_on_node(id).find(|it| !is_at_rest(it, &node.host, now))
            {
                return Err(format!(
                    "{} should be {}: {:?}",
                    task.name(),
                    task.desired,
                    task.status
                ));
            }
        }
        if let Some(deployment) = state.deployments().find(|it| it.status.state.is_active()) {
            return Err(format!("a deployment is active: {:?}", deployment.status));
        }
        if let Some(rehearsal) = state.active_rehearsal() {
            return Err(format!("a rehearsal is active: {rehearsal:?}"));
        }
        let plan = swarm_planner::plan(state, Scope::All, &mut IdSource::system(), now);
        if !plan.groups.is_empty() {
            return Err(format!("the planner has work to do: {:?}", plan.why));
        }
        Ok(())
    }
}

fn is_at_rest(task: &Task, host: &Host, now: ClusterTime) -> bool {
    match task.status.state {
        TaskState::Ready => {
            task.desired == TaskState::Ready && task.start_after > now.after(TIMEOUT)
        }
        TaskState::Running => task.wanted() && host.is_running(task.id),
        state => state.is_terminal(),
    }
}

/// Fails while the manager lists outdated problems. It caches a list that was slow to compute, as
/// on a busy machine.
async fn check_problems(client: &Client, state: &Snapshot, now: ClusterTime) -> Result<(), String> {
    let listed = client.problems().await.map_err(|error| error.to_string())?;
    let observed = Observations { now, voters: 1, ..Observations::default() };
    let current = swarm_planner::problems(state, &observed);
    if listed.iter().map(|it| &it.text).ne(current.iter().map(|it| &it.text)) {
        return Err(format!("the manager lists {listed:?} instead of {current:?}"));
    }
    Ok(())
}

fn admit(root: &RootCa, identity: Identity) -> Member {
    let key = NodeKey::generate().unwrap();
    let key_fingerprint = key.fingerprint().0.to_vec();
    let csr = key.csr().unwrap();
    let chain = root.issue(&csr, &identity, defaults::NODE_CERT_EXPIRY, Timestamp::now()).unwrap();
    let certificate = NodeCertificate::new(chain, key).unwrap();
    Member {
        node: Node { key_fingerprint, ..objects::node(identity.node, identity.role) },
        credentials: Credentials::node(&certificate, root.cert_pem()).unwrap(),
    }
}

fn cluster_object(id: ClusterId, root: &RootCa) -> swarm_types::Cluster {
    let mut cluster = objects::cluster(id);
    cluster.root_ca = StoredRoot {
        cert: root.cert_pem().to_owned(),
        key: root.key_pem(),
        digest: root.digest(),
        ..StoredRoot::default()
    };
    cluster.address_pools = vec!["10.0.0.0/8".parse().unwrap()];
    cluster.spec.heartbeat_period = TIMEOUT;
    cluster.spec.raft.election_timeout = TIMEOUT;
    cluster
}

/// The network of published ports. The planner allocates its subnet.
fn ingress(ids: &mut IdSource) -> Network {
    let mut spec = NetworkSpec { ingress: true, ..NetworkSpec::default() };
    spec.annotations.name = "ingress".to_owned();
    spec.driver.name = defaults::NETWORK_DRIVER.to_owned();
    Network::new(ids.draw(), spec)
}

fn describe(hostname: &str) -> NodeDescription {
    NodeDescription {
        hostname: hostname.to_owned(),
        platform: Platform { architecture: "x86_64".to_owned(), os: "linux".to_owned() },
        nano_cpus: 4_000_000_000,
        memory_bytes: 8 << 30,
        level: swarm_types::known_level(),
        ..NodeDescription::default()
    }
}

async fn start_manager(
    dir: &Path,
    member: &Member,
    first: Group,
    registry: &Registry,
) -> (Manager, Raft) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let options = swarm_raft::Options::new(dir.join("raft"), member.node.id, addr);
    let raft = Raft::bootstrap(options, Sealer::new(&Key::generate(), 1), first).await.unwrap();
    let manager = Manager::start(swarm_manager::Options {
        node: member.node.id,
        raft: raft.clone(),
        credentials: member.credentials.clone(),
        listener,
        peers: mpsc::channel(1).0,
        users: mpsc::channel(1).0,
        images: Some(Arc::new(registry.clone())),
        audit: Default::default(),
    });
    (manager.unwrap(), raft)
}

fn group(changes: Vec<Change>) -> Group {
    Group { request: IdSource::system().draw(), expect: Vec::new(), changes }
}
