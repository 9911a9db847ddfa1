use std::net::IpAddr;

use swarm_proto::v1;
use swarm_raft::Watch;
use swarm_types::fault::NodeFault;
use swarm_types::object::cluster::DataPathKey;
use swarm_types::object::task::NetworkAttachment;
use swarm_types::readiness::{ReadinessCheck, ReadinessStatus};
use swarm_types::spec::network::{IpamConfig, NetworkSpec};
use swarm_types::spec::service::{PortConfig, ServiceSpec};
use swarm_types::spec::task::NetworkAttachmentConfig;
use swarm_types::{
    AssignTask, Change, ClusterTime, CreateTask, NewTemplate, ObserveTask, OpenSession, Reason,
    Sensitive, ServiceId, SessionId, StopNotice, TaskId, TaskState, TaskStatus,
};

use super::entries::known_ports;
use super::*;
use crate::testing::{World, spec};

struct Cluster {
    world: World,
    network: NetworkId,
    service: ServiceId,
    session: SessionId,
}

/// A node with a session, and a service on a network.
async fn cluster() -> Cluster {
    cluster_with(None).await
}

async fn cluster_with(readiness: Option<ReadinessCheck>) -> Cluster {
    let mut world = World::new().await;
    let network = world.ids.draw();
    let service = world.ids.draw();
    let session = world.ids.draw();
    world.change(Change::CreateNetwork(Box::new(back(network)))).await;
    let mut spec = ServiceSpec::try_from(spec("web", 3)).unwrap();
    spec.task.networks = vec![NetworkAttachmentConfig {
        target: NetworkTarget::Network(network),
        aliases: vec!["www".to_owned()],
        ..NetworkAttachmentConfig::default()
    }];
    spec.annotations.fields.readiness = readiness;
    let service = Service::new(service, spec);
    let id = service.id;
    world.change(Change::CreateService(Box::new(service))).await;
    let open = OpenSession {
        node: world.node,
        session,
        manager: world.node,
        boot_id: String::new(),
        description: Box::default(),
        addr: "192.0.2.1".to_owned(),
    };
    world.change(Change::OpenSession(Box::new(open))).await;
    Cluster { world, network, service: id, session }
}

fn back(id: NetworkId) -> Network {
    let mut spec = NetworkSpec::default();
    "back".clone_into(&mut spec.annotations.name);
    let subnet = "10.0.1.0/24".parse().unwrap();
    let gateway = Some(IpAddr::from([10, 0, 1, 1]));
    let ipam = vec![IpamConfig { subnet, range: None, gateway, reserved: BTreeMap::new() }];
    Network { ipam, vnis: vec![70_000], ..Network::new(id, spec) }
}

impl Cluster {
    /// A task on the node with that address.
    async fn task(&mut self, slot: u64, address: &str) -> TaskId {
        let world = &mut self.world;
        let id = world.ids.draw();
        let spec_version =
            world.core.raft.snapshot().service(&self.service).unwrap().meta.spec_version;
        let create = CreateTask {
            id,
            template: NewTemplate::Service { service: self.service, spec_version },
            slot,
            node: None,
            desired: TaskState::Running,
            replaces: None,
            start_after: ClusterTime(0),
            job_iteration: None,
            earlier_attempts: 0,
            is_move: false,
            earlier_starts: Vec::new(),
        };
        world.change(Change::CreateTask(Box::new(create))).await;
        let addresses = vec![address.parse().unwrap()];
        let attachment =
            NetworkAttachment { network: self.network, addresses, aliases: Vec::new() };
        world.change(Change::SetTaskPending(id, vec![attachment])).await;
        let assign = AssignTask {
            task: id,
            node: world.node,
            primary: None,
            outlives_primary: false,
            generic: Vec::new(),
            message: String::new(),
            volumes: Vec::new(),
        };
        world.change(Change::AssignTask(Box::new(assign))).await;
        id
    }

    async fn report(&mut self, task: TaskId, state: TaskState) {
        self.observe(task, TaskStatus { state, ..TaskStatus::default() }).await;
    }

    async fn observe(&mut self, task: TaskId, status: TaskStatus) {
        let node = self.world.node;
        let session = self.session;
        let observe = ObserveTask { task, node, session, status };
        self.world.change(Change::ObserveTask(Box::new(observe))).await;
    }
}

async fn follow(tables: &mut NetworkTables, watch: &mut Watch, view: &Snapshot) {
    loop {
        let batch = watch.next().await.unwrap();
        tables.note(&batch, view);
        if batch.index == view.applied() {
            return;
        }
    }
}

fn decode(endpoint: &[u8]) -> v1::NetworkEndpoint {
    field::message(endpoint, "endpoint").unwrap()
}

/// Addresses in an update, and whether they serve.
fn endpoints(update: &v1::NetworkUpdate) -> Vec<(&'static str, bool)> {
    let endpoints = update.endpoints.iter().map(|it| decode(it));
    endpoints.map(|it| (&*it.address.leak(), it.serving)).collect()
}

#[tokio::test]
async fn a_task_is_reachable_once_assigned_and_serves_once_it_runs() {
    let mut cluster = cluster().await;
    let (snapshot, mut watch) = cluster.world.core.raft.watch();
    let mut tables = NetworkTables::of(&snapshot);
    let first = tables.tables[&cluster.network].since(None);
    let service: v1::NetworkService = field::message(&first.services[0], "service").unwrap();
    assert_eq!((service.name.as_str(), &*service.aliases[0]), ("web", "www"));
    assert_eq!(first.data_path_port, 4789);

    let task = cluster.task(1, "10.0.1.2/24").await;
    let view = cluster.world.core.raft.snapshot();
    follow(&mut tables, &mut watch, &view).await;
    let second = tables.tables[&cluster.network].since(Some(first.version));
    assert!(second.network.is_none());
    assert_eq!(endpoints(&second), [("10.0.1.2", false)]);
    assert_eq!(decode(&second.endpoints[0]).names, [format!("web.1.{task}"), task.short_hex()]);

    cluster.report(task, TaskState::Running).await;
    let view = cluster.world.core.raft.snapshot();
    follow(&mut tables, &mut watch, &view).await;
    let third = tables.tables[&cluster.network].since(Some(second.version));
    assert_eq!(endpoints(&third), [("10.0.1.2", true)]);
    assert!(tables.tables[&cluster.network].since(Some(third.version)).endpoints.is_empty());

    cluster.report(task, TaskState::Failed).await;
    let view = cluster.world.core.raft.snapshot();
    follow(&mut tables, &mut watch, &view).await;
    let last = tables.tables[&cluster.network].since(Some(first.version));
    assert_eq!((last.endpoints.len(), &*last.endpoints_removed[0]), (0, "10.0.1.2"));
}

#[tokio::test]
async fn a_stopped_daemon_serves_on_until_its_node_is_down() {
    let mut cluster = cluster().await;
    let task = cluster.task(1, "10.0.1.2/24").await;
    cluster.report(task, TaskState::Running).await;
    let (snapshot, mut watch) = cluster.world.core.raft.watch();
    let mut tables = NetworkTables::of(&snapshot);
    let node = cluster.world.node;
    let session = cluster.session;
    let stop = |notice| Change::StopNode { node, session, notice };
    let down =
        Change::NodeDown { node, session: Some(session), fault: NodeFault::HeartbeatFailure };

    for (change, serves) in
        [(stop(StopNotice::Daemon), Some(true)), (stop(StopNotice::Host), None), (down, None)]
    {
        cluster.world.change(change).await;
        let view = cluster.world.core.raft.snapshot();
        follow(&mut tables, &mut watch, &view).await;
        let update = tables.tables[&cluster.network].since(None);
        assert_eq!(update.endpoints.first().map(|it| decode(it).serving), serves);
    }
}

#[tokio::test]
async fn unhealthy_task_serves_only_while_no_task_is_healthy() {
    let mut cluster = cluster().await;
    let tasks = [cluster.task(1, "10.0.1.2/24").await, cluster.task(2, "10.0.1.3/24").await];
    for task in tasks {
        cluster.report(task, TaskState::Running).await;
    }
    let (snapshot, mut watch) = cluster.world.core.raft.watch();
    let mut tables = NetworkTables::of(&snapshot);

    let steps = [(0, true, [false, true]), (1, true, [true, true]), (0, false, [true, false])];
    for (revision, (task, unhealthy, [one, two])) in (1..).zip(steps) {
        let state = TaskState::Running;
        let status = TaskStatus { state, unhealthy, revision, ..TaskStatus::default() };
        cluster.observe(tasks[task], status).await;
        let view = cluster.world.core.raft.snapshot();
        follow(&mut tables, &mut watch, &view).await;

        let update = tables.tables[&cluster.network].since(None);
        assert_eq!(endpoints(&update), [("10.0.1.2", one), ("10.0.1.3", two)], "{revision}");
    }
}

#[tokio::test]
async fn task_that_is_not_ready_never_serves_and_displaces_no_unhealthy_one() {
    let mut cluster = cluster_with(ReadinessCheck::new("true")).await;
    let tasks = [cluster.task(1, "10.0.1.2/24").await, cluster.task(2, "10.0.1.3/24").await];
    let (snapshot, mut watch) = cluster.world.core.raft.watch();
    let mut tables = NetworkTables::of(&snapshot);

    for (transitions, (task, passes, unhealthy, [one, two])) in (1..).zip([
        (1, false, false, [false, false]),
        (0, true, false, [true, false]),
        (0, true, true, [true, false]),
        (1, true, false, [false, true]),
        (0, false, true, [false, true]),
        (1, false, false, [false, false]),
    ]) {
        let readiness = ReadinessStatus { passes, transitions, ..ReadinessStatus::default() };
        let state = TaskState::Running;
        let status = TaskStatus { state, unhealthy, readiness, ..TaskStatus::default() };
        cluster.observe(tasks[task], status).await;
        let view = cluster.world.core.raft.snapshot();
        follow(&mut tables, &mut watch, &view).await;

        let update = tables.tables[&cluster.network].since(None);
        assert_eq!(endpoints(&update), [("10.0.1.2", one), ("10.0.1.3", two)], "{transitions}");
        assert!(decode(&update.endpoints[task]).running, "its own names resolve");
    }
}

/// During the shutdown delay of the only replica, there is no other task that could answer.
#[tokio::test]
async fn the_last_task_serves_until_another_one_does() {
    let mut cluster = cluster().await;
    let task = cluster.task(1, "10.0.1.2/24").await;
    cluster.report(task, TaskState::Running).await;
    let (snapshot, mut watch) = cluster.world.core.raft.watch();
    let mut tables = NetworkTables::of(&snapshot);

    let desired = TaskState::Shutdown;
    let reason = Reason::Updated;
    cluster.world.change(Change::SetDesired { task, desired, reason }).await;
    let view = cluster.world.core.raft.snapshot();
    follow(&mut tables, &mut watch, &view).await;
    let alone = tables.tables[&cluster.network].since(None);
    let next = cluster.task(2, "10.0.1.3/24").await;
    cluster.report(next, TaskState::Running).await;
    let view = cluster.world.core.raft.snapshot();
    follow(&mut tables, &mut watch, &view).await;
    let both = tables.tables[&cluster.network].since(None);

    assert_eq!(endpoints(&alone), [("10.0.1.2", true)]);
    assert_eq!(endpoints(&both), [("10.0.1.2", false), ("10.0.1.3", true)]);
}

#[tokio::test]
async fn stream_sends_only_networks_that_its_node_needs() {
    let mut cluster = cluster().await;
    let node = cluster.world.node;
    let view = cluster.world.core.raft.snapshot();
    let mut sent = SentNetworks::default();
    let mut tables = NetworkTables::of(&view);
    assert!(sent.compare_all(&mut tables, &view, node).is_empty());

    let task = cluster.task(1, "10.0.1.2/24").await;
    let view = cluster.world.core.raft.snapshot();
    let mut tables = NetworkTables::of(&view);
    let changes = sent.compare_all(&mut tables, &view, node);
    assert_eq!(endpoints(&changes.updates[0]), [("10.0.1.2", false)]);
    assert!(sent.compare_all(&mut tables, &view, node).is_empty());

    cluster.report(task, TaskState::Failed).await;
    let view = cluster.world.core.raft.snapshot();
    let changes = sent.compare_all(&mut NetworkTables::of(&view), &view, node);
    assert_eq!((changes.updates.len(), changes.removed), (0, vec![cluster.network]));
}

#[tokio::test]
async fn changed_task_wakes_only_readers_of_its_network_and_each_of_them_once() {
    let mut cluster = cluster().await;
    let node: NodeId = cluster.world.node;
    let other: NodeId = cluster.world.ids.draw();
    let mut tasks = Vec::new();
    for slot in 1..=20 {
        tasks.push(cluster.task(slot, &format!("10.0.1.{}/24", slot + 1)).await);
    }
    let (view, mut watch) = cluster.world.core.raft.watch();
    let mut tables = NetworkTables::of(&view);
    let mut sent = SentNetworks::default();
    assert_eq!(sent.compare_all(&mut tables, &view, node).updates[0].endpoints.len(), 20);
    assert!(SentNetworks::default().compare_all(&mut tables, &view, other).is_empty());

    cluster.report(tasks[0], TaskState::Running).await;
    cluster.report(tasks[1], TaskState::Running).await;
    let view = cluster.world.core.raft.snapshot();
    let mut woken = Vec::new();
    loop {
        let batch = watch.next().await.unwrap();
        woken.extend(tables.note(&batch, &view).into_values().flatten());
        if batch.index == view.applied() {
            break;
        }
    }

    assert_eq!(woken, [node]);
    let changes = sent.compare(&mut tables, &view, node, &[cluster.network].into());
    assert_eq!(endpoints(&changes.updates[0]), [("10.0.1.2", true), ("10.0.1.3", true)]);
}

#[tokio::test]
async fn new_stream_gets_a_network_again_only_if_it_has_changed() {
    let mut cluster = cluster().await;
    let (view, mut watch) = cluster.world.core.raft.watch();
    let node = cluster.world.node;
    let mut followed = NetworkTables::of(&view);
    let task = cluster.task(1, "10.0.1.2/24").await;
    let view = cluster.world.core.raft.snapshot();
    follow(&mut followed, &mut watch, &view).await;
    let held = SentNetworks::default().compare_all(&mut followed, &view, node).updates.remove(0);
    // As a manager does after its restart.
    let resume = |view: &Snapshot| {
        let mut sent = SentNetworks::resuming(std::slice::from_ref(&held.digest));
        let update = sent.compare_all(&mut NetworkTables::of(view), view, node).updates.remove(0);
        (update.network.is_some(), update.endpoints.len())
    };

    assert_eq!(resume(&view), (false, 0));
    cluster.report(task, TaskState::Running).await;
    assert_eq!(resume(&cluster.world.core.raft.snapshot()), (true, 1));
}

#[tokio::test]
async fn only_nodes_on_an_encrypted_network_get_its_keys() {
    let mut cluster = cluster().await;
    let id = cluster.world.ids.draw();
    let key = Sensitive::new(vec![1; 32]);
    let mut secure = back(id);
    "secure".clone_into(&mut secure.spec.annotations.name);
    secure.driver_options.insert("encrypted".to_owned(), String::new());
    secure.ipam[0].subnet = "10.0.2.0/24".parse().unwrap();
    secure.vnis = vec![70_001];
    secure.ipam[0].gateway = Some(IpAddr::from([10, 0, 2, 1]));
    cluster.world.change(Change::CreateNetwork(Box::new(secure))).await;
    let mut state = cluster.world.core.raft.snapshot().cluster().unwrap().as_ref().clone();
    state.data_path_keys = vec![DataPathKey { key, generation: 1, created_at: ClusterTime(0) }];
    cluster.world.change(Change::SetCluster(Box::new(state))).await;
    let mut sent = SentNetworks::default();
    let mut sends = |cluster: &Cluster| {
        let view = cluster.world.core.raft.snapshot();
        let node = cluster.world.node;
        let changes = sent.compare_all(&mut NetworkTables::of(&view), &view, node);
        changes.keys.map(|it| it.keys.len())
    };

    cluster.task(1, "10.0.1.2/24").await;
    assert_eq!(sends(&cluster), None);
    cluster.network = id;
    let task = cluster.task(2, "10.0.2.2/24").await;
    assert_eq!((sends(&cluster), sends(&cluster)), (Some(1), None));
    cluster.report(task, TaskState::Failed).await;

    assert_eq!(sends(&cluster), Some(0));
}

#[test]
fn a_task_keeps_its_ports_while_an_update_changes_them() {
    let port = |published, target| PortConfig { published, target, ..PortConfig::default() };
    let own = [port(8080, 80), port(8443, 443), port(0, 53)];

    let known = known_ports(&own, &[port(8080, 90), port(30_000, 53), port(9000, 443)]);

    assert_eq!(known, [port(8080, 80), port(30_000, 53)]);
}

#[test]
fn each_published_port_of_one_target_leads_to_the_task() {
    let port = |published| PortConfig { published, target: 80, ..PortConfig::default() };
    for (own, published) in
        [([8080, 0], [8080, 30_000]), ([0, 8080], [30_000, 8080]), ([0, 0], [30_000, 30_001])]
    {
        let published = published.map(port);

        assert_eq!(known_ports(&own.map(port), &published), published);
    }
}
