//! Test clusters with real stores in temporary directories: one manager here, several in [`many`].

pub(crate) mod many;

use std::cell::Cell;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use swarm_crypto::ca::NodeKey;
use swarm_crypto::seal::{Key, Sealer};
use swarm_crypto::{Certificate, Credentials, Identity};
use swarm_proto::v1;
use swarm_raft::{Lane, Options, Raft};
use swarm_types::object::cluster::{Cluster, RootCa};
use swarm_types::object::node::{Node, NodeDescription};
use swarm_types::spec::node::NodeRole;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::NetworkAttachmentConfig;
use swarm_types::{
    Change, ClusterId, Group, IdSource, NodeId, OpenSession, RequestId, Sensitive, Timestamp,
};
use tempfile::TempDir;
use testkit::objects;
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::Core;

/// Moves a single-threaded test to [`testkit::clock`], so that a slow machine misses no heartbeat or deadline.
pub(crate) fn control_clock() {
    // Each test has its own thread, and may make several clusters.
    thread_local!(static IS_STARTED: Cell<bool> = const { Cell::new(false) });
    let is_single_threaded = Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread;
    if is_single_threaded && !IS_STARTED.replace(true) {
        tokio::time::pause();
        testkit::clock::trail_real_time();
    }
}

/// A store that leads, and the state that the servers share.
pub(crate) struct World {
    pub(crate) core: Arc<Core>,
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
    pub(crate) ids: IdSource,
    _dir: TempDir,
}

impl World {
    pub(crate) async fn new() -> Self {
        control_clock();
        let dir = tempfile::tempdir().unwrap();
        let mut ids = IdSource::seeded(1);
        let cluster = ids.draw();
        let node = ids.draw();
        let changes = vec![
            Change::CreateCluster(Box::new(empty_cluster(cluster))),
            Change::CreateNode(Box::new(manager(node))),
        ];
        let first = Group { request: ids.draw(), expect: Vec::new(), changes };
        let options = Options::new(dir.path().join("raft"), node, "127.0.0.1:2377".to_owned());
        let sealer = Sealer::new(&Key::new([7; 32]), 1);
        let raft = Raft::bootstrap(options, sealer, first).await.unwrap();
        let core = Arc::new(Core::new(node, raft));
        Self { core, cluster, node, ids, _dir: dir }
    }

    /// Proposes one change and waits until it is applied.
    pub(crate) async fn change(&mut self, change: Change) {
        self.change_all(vec![change]).await;
    }

    /// Applies changes as one group.
    pub(crate) async fn change_all(&mut self, changes: Vec<Change>) {
        let group = Group { request: self.ids.draw(), expect: Vec::new(), changes };
        let deadline = Instant::now() + Duration::from_secs(20);
        self.core.raft.propose(Lane::Control, group, deadline).await.unwrap();
    }

    /// Opens a session of the node with that description.
    pub(crate) async fn describe(
        &mut self,
        hostname: &str,
        edit: impl FnOnce(&mut NodeDescription),
    ) {
        let mut description =
            NodeDescription { hostname: hostname.to_owned(), ..NodeDescription::default() };
        edit(&mut description);
        let open = OpenSession {
            node: self.node,
            session: self.ids.draw(),
            manager: self.node,
            boot_id: "boot".to_owned(),
            description: Box::new(description),
            addr: "192.0.2.1".to_owned(),
        };
        self.change(Change::OpenSession(Box::new(open))).await;
    }

    pub(crate) fn request(&mut self) -> RequestId {
        self.ids.draw()
    }
}

/// Credentials of the test cluster's manager.
pub(crate) fn credentials(world: &World) -> Credentials {
    let root = world.core.raft.snapshot().cluster().unwrap().root_ca.clone();
    let authority = swarm_crypto::ca::RootCa::from_pem(&root.cert, &root.key).unwrap();
    let identity = Identity { node: world.node, role: NodeRole::Manager, cluster: world.cluster };
    let key = key();
    let now = Timestamp::now();
    let chain = authority.issue(&key.csr().unwrap(), &identity, Duration::from_secs(3600), now);
    let node = swarm_crypto::ca::NodeCertificate::new(chain.unwrap(), key).unwrap();
    Credentials::node(&node, &root.cert).unwrap()
}

/// A service on the host's network with that number of replicas.
pub(crate) fn spec(name: &str, replicas: u64) -> v1::ServiceSpec {
    let mut spec = ServiceSpec::default();
    name.clone_into(&mut spec.annotations.name);
    spec.mode = swarm_types::spec::service::ServiceMode::Replicated { replicas };
    spec.task.networks = vec![NetworkAttachmentConfig::default()];
    if let swarm_types::spec::task::TaskRuntime::Container(container) = &mut spec.task.runtime {
        "web:1".clone_into(&mut container.image);
    }
    (&spec).into()
}

/// A request that creates this service.
pub(crate) fn create(spec: v1::ServiceSpec) -> v1::CreateServiceRequest {
    v1::CreateServiceRequest { spec: Some(spec), ..v1::CreateServiceRequest::default() }
}

/// The default key of nodes in tests.
pub(crate) fn key() -> NodeKey {
    static PEM: LazyLock<Sensitive> = LazyLock::new(|| NodeKey::generate().unwrap().to_pem());
    NodeKey::from_pem(&PEM).unwrap()
}

/// A certificate for [`key`].
pub(crate) fn certificate(identity: Identity) -> Certificate {
    let now = Timestamp::now();
    let not_before = Timestamp(now.0 - i64::try_from(Cluster::CERT_BACKDATE.as_nanos()).unwrap());
    let not_after = now.after(Duration::from_secs(3600));
    Certificate { identity, fingerprint: key().fingerprint(), not_before, not_after }
}

pub(crate) fn manager(id: NodeId) -> Node {
    Node { key_fingerprint: key().fingerprint().0.to_vec(), ..objects::node(id, NodeRole::Manager) }
}

fn authority() -> RootCa {
    let root = swarm_crypto::ca::RootCa::generate(Timestamp::now()).unwrap();
    let token = || swarm_crypto::ca::JoinToken::generate(&root.digest()).unwrap().text();
    RootCa {
        cert: root.cert_pem().to_owned(),
        key: root.key_pem(),
        digest: root.digest(),
        worker_token: token(),
        manager_token: token(),
        ..RootCa::default()
    }
}

pub(crate) fn empty_cluster(id: ClusterId) -> Cluster {
    Cluster { root_ca: authority(), vni_base: 1 << 16, ..objects::cluster(id) }
}
