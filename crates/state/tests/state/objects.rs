//! Rules of the rarer kinds: cluster, nodes, networks, configs and attachments.

use swarm_types::object::cluster::RemovedNode;
use swarm_types::object::deployment::{DeploymentState, DeploymentStatus, VersionChange};
use swarm_types::object::node::NodeAttachment;
use swarm_types::object::service::Endpoint;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::node::{NodeRole, NodeSpec};
use swarm_types::spec::secret::{ConfigReference, ConfigSpec};
use swarm_types::spec::service::{PublishMode, ServiceMode, ServiceSpec};
use swarm_types::spec::task::{
    NetworkAttachmentConfig, NetworkTarget, ResourceReference, TaskRuntime, TaskSpec,
};
use swarm_types::*;

use crate::kit::*;
use crate::refusals::{create, ingress, refuse};

#[test]
fn the_cluster_is_one_and_its_counters_grow() {
    let mut world = World::new();
    let first = cluster(world.ids.draw());
    let set = |cluster: Cluster| Change::SetCluster(Box::new(cluster));
    refuse(&mut world, set(first.clone()), "no cluster yet");
    refuse(&mut world, Change::UpdateCluster(Box::default()), "no cluster yet");
    world.must(Change::CreateCluster(Box::new(first.clone())));
    let other = cluster(world.ids.draw());
    refuse(&mut world, Change::CreateCluster(Box::new(other.clone())), "already exists");
    refuse(&mut world, set(other), "not found");
    refuse(&mut world, set(Cluster { epoch: 0, ..first.clone() }), "only grow");
    refuse(&mut world, set(Cluster { level: 0, ..first.clone() }), "only grow");
    refuse(&mut world, set(Cluster { key_clock: 0, ..first.clone() }), "only grow");
    let mut seen = first.clone();
    seen.spec.autolock = !seen.spec.autolock;
    refuse(&mut world, set(seen.clone()), "settings changed meanwhile");
    world.must(Change::UpdateCluster(Box::new(seen.spec.clone())));
    world.must(set(Cluster { epoch: 2, ..seen.clone() }));
    assert_eq!(world.view().cluster().unwrap().epoch, 2);
    refuse(&mut world, set(seen), "only grow");
}

#[test]
fn removed_node_cannot_rejoin_and_stays_recorded() {
    let mut world = World::new();
    let first = cluster(world.ids.draw());
    world.must(Change::CreateCluster(Box::new(first.clone())));
    let id = world.node(NodeRole::Worker);
    world.must(Change::RemoveNode { node: id, refuse_until: Timestamp(500) });
    let removed = vec![RemovedNode { node: id, until: Timestamp(500) }];
    let rejoin = Change::CreateNode(Box::new(node(id, NodeRole::Worker)));
    refuse(&mut world, rejoin.clone(), "join it again under a new identity");
    world.must(Change::SetCluster(Box::new(first)));
    assert_eq!(world.view().cluster().unwrap().removed_nodes, removed);
    refuse(&mut world, rejoin.clone(), "join it again under a new identity");

    world.at = 501;
    let other = world.node(NodeRole::Worker);
    world.must(Change::RemoveNode { node: other, refuse_until: Timestamp(900) });
    world.must(rejoin);
}

#[test]
fn a_manager_is_removed_only_after_both_roles_are_given_up() {
    let mut world = World::new();
    let a = world.node(NodeRole::Manager);
    world.node(NodeRole::Manager);
    let remove = Change::RemoveNode { node: a, refuse_until: Timestamp(9) };
    world.must(Change::UpdateNode(a, NodeSpec::default()));
    refuse(&mut world, remove.clone(), "demote it");
    world.must(Change::SetNodeRole(a, NodeRole::Worker));
    world.must(remove);
}

#[test]
fn a_manager_loses_its_key_with_its_role_and_older_certificates_are_revoked() {
    let mut world = World::new();
    let a = world.node(NodeRole::Manager);
    world.node(NodeRole::Manager);
    let key = |world: &World| {
        let view = world.view();
        let node = view.node(&a).unwrap();
        (node.manager_key.clone(), node.revoked_at)
    };
    assert_eq!(key(&world), (vec![], None));

    world.at = 501;
    world.must(Change::SetManagerKey(a, vec![1]));
    assert_eq!(key(&world), (vec![1], Some(Timestamp(501))));
    world.at = 502;
    world.must(Change::SetNodeRole(a, NodeRole::Worker));
    assert_eq!(key(&world), (vec![], Some(Timestamp(502))));
    refuse(&mut world, Change::SetManagerKey(a, vec![1]), "not a manager");
    world.at = 503;
    world.must(Change::SetNodeRole(a, NodeRole::Manager));
    assert_eq!(key(&world), (vec![], Some(Timestamp(502))));
}

#[test]
fn predefined_networks_stay() {
    let mut world = World::new();
    let mut host = network(world.ids.draw(), "host");
    host.spec.annotations.fields.predefined = true;
    world.must(Change::CreateNetwork(Box::new(host.clone())));
    refuse(&mut world, Change::RemoveNetwork(host.id), "is predefined");
}

#[test]
fn the_mesh_stays_while_a_port_of_it_is_not_worked_out() {
    let mut world = World::new();
    let mesh = ingress(&mut world);
    world.must(Change::CreateNetwork(Box::new(mesh.clone())));
    let mut open = publishing("a", PublishMode::Ingress);
    open.endpoint.ports[0].published = 0;
    let change = create(&mut world, open);
    world.must(change);
    refuse(&mut world, Change::RemoveNetwork(mesh.id), "in use by service a");
}

#[test]
fn the_mesh_goes_with_the_addresses_of_the_nodes() {
    let mut world = World::new();
    let mesh = ingress(&mut world);
    let node = world.node(NodeRole::Worker);
    world.must(Change::CreateNetwork(Box::new(mesh.clone())));
    let address = "10.0.0.2/24".parse().unwrap();
    let attachments = vec![NodeAttachment { network: mesh.id, address }];
    world.must(Change::SetNodeAddresses(node, attachments));

    world.must(Change::RemoveNetwork(mesh.id));

    assert_eq!(world.view().node(&node).unwrap().attachments, []);
    assert_eq!(world.view().address_holder(mesh.id, address.ip()), None);
}

#[test]
fn configs_are_referenced_by_name_and_stay() {
    let mut world = World::new();
    let id = world.ids.draw();
    let config = ConfigSpec { annotations: named("conf"), ..ConfigSpec::default() };
    let using = |name: &str, config: &str| {
        let config = ConfigReference { id, name: config.to_owned(), target: None };
        let container = ContainerSpec { configs: vec![config], ..ContainerSpec::default() };
        let runtime = TaskRuntime::Container(Box::new(container));
        ServiceSpec { task: TaskSpec { runtime, ..TaskSpec::default() }, ..spec(name) }
    };
    let change = create(&mut world, using("a", "conf"));
    refuse(&mut world, change.clone(), "not found");
    let stored = Config { id, meta: Meta::default(), spec: config.clone() };
    world.must(Change::CreateConfig(Box::new(stored)));
    let misnamed = create(&mut world, using("b", "CONF"));
    refuse(&mut world, misnamed, "is named");
    world.must(change);
    refuse(&mut world, Change::RemoveConfig(id), "in use by service a");
    let other = ConfigSpec { data: vec![1], ..config };
    refuse(&mut world, Change::UpdateConfig(id, Box::new(other)), "only updates to labels");

    let a = world.view().service_by_name("a").unwrap().id;
    let references = vec![ResourceReference::Config(id)];
    let task = TaskSpec { references, ..TaskSpec::default() };
    world.must(Change::UpdateService(a, Box::new(ServiceSpec { task, ..spec("a") })));
    refuse(&mut world, Change::RemoveConfig(id), "in use by service a");
    world.must(Change::UpdateService(a, Box::new(spec("a"))));
    world.must(Change::RemoveConfig(id));
    refuse(&mut world, Change::RollbackService(a, Box::new(rollback())), "not found");
}

#[test]
fn a_new_job_runs_at_once_and_a_scheduled_one_when_due() {
    let mut world = World::new();
    let mut run = |name: &str, labels: &[(&str, &str)]| {
        let mut spec = ServiceSpec { mode: ServiceMode::GlobalJob, ..spec(name) };
        let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        spec.annotations.labels = labels.iter().map(owned).collect();
        swarm_types::labels::derive(&mut spec);
        let change = create(&mut world, spec);
        world.must(change);
        let job = world.view().service_by_name(name).unwrap().job.unwrap();
        (job.last_execution, job.scheduled_until)
    };
    let never = ClusterTime::default();
    let now = ClusterTime(1);

    assert_eq!(run("now", &[]), (now, never.latest_wall()));
    assert_eq!(run("nightly", &[("swarm.schedule", "0 3 * * *")]), (never, now.latest_wall()));
}

/// The number may have been chosen by the planner, for a port without one in the spec.
#[test]
fn an_update_keeps_the_ports_that_the_service_still_has() {
    use swarm_types::spec::service::Protocol::{self, Tcp, Udp};
    let mut world = World::new();
    let web = world.service("web");
    let with = |target: u16, published: u16, protocol: Protocol| {
        let mut spec = publishing("web", PublishMode::Host);
        let port = &mut spec.endpoint.ports[0];
        port.target = target;
        port.published = published;
        port.protocol = protocol;
        spec
    };
    for (target, published, protocol, is_retained) in [
        (80, 30_000, Tcp, true),
        (80, 0, Tcp, true),
        (81, 30_000, Tcp, true),
        (81, 0, Tcp, false),
        (80, 0, Udp, false),
        (80, 30_000, Udp, false),
        (80, 30_001, Tcp, false),
    ] {
        let ports = with(80, 30_000, Tcp).endpoint.ports;
        world.must(Change::SetEndpoint(web, Box::new(Endpoint { ports, virtual_ips: vec![] })));

        world.must(Change::UpdateService(web, Box::new(with(target, published, protocol))));

        let held = world.view().service(&web).unwrap().endpoint.ports.len();
        assert_eq!(held == 1, is_retained, "{target} {published} {protocol:?}");
    }
}

#[test]
fn an_attachment_has_a_node_and_holds_its_network() {
    let mut world = World::new();
    let net = world.network("net");
    let node = world.node(NodeRole::Worker);
    let target = NetworkTarget::Network(net);
    let networks = vec![NetworkAttachmentConfig { target, ..Default::default() }];
    let runtime = TaskRuntime::Attachment(ContainerRef::default());
    let task = TaskSpec { runtime, networks, ..TaskSpec::default() };
    let service = world.service("web");
    let attach = |task: TaskSpec, base: CreateTask| CreateTask {
        template: NewTemplate::Attachment(Box::new(task)),
        slot: 0,
        node: Some(node),
        ..base
    };
    let base = world.new_task(service, 1);
    let good = attach(task.clone(), base.clone());
    let create = |task: &CreateTask| Change::CreateTask(Box::new(task.clone()));
    let why = "is an attachment";
    refuse(&mut world, create(&CreateTask { node: None, ..good.clone() }), why);
    refuse(&mut world, create(&CreateTask { slot: 1, ..good.clone() }), why);
    refuse(&mut world, create(&CreateTask { replaces: Some(TaskId::MIN), ..good.clone() }), why);
    refuse(&mut world, create(&attach(TaskSpec::default(), base.clone())), why);
    let mut lost = task;
    lost.networks[0].target = NetworkTarget::Network(NetworkId::MIN);
    refuse(&mut world, create(&attach(lost, base)), "not found");

    world.must(create(&good));
    assert_eq!(world.view().tasks_on_node(&node).count(), 1);
    refuse(&mut world, Change::RemoveNetwork(net), "in use by task");
    world.must(end(good.id, TaskState::Shutdown));
    world.must(Change::RemoveNetwork(net));
}

#[test]
fn a_task_stays_on_its_node_and_reports_only_once_assigned() {
    let mut world = World::new();
    let a = world.node(NodeRole::Worker);
    let b = world.node(NodeRole::Worker);
    let session = world.session(a);
    let change = create(&mut world, global("agent"));
    world.must(change);
    let service = world.view().service_by_name("agent").unwrap().id;
    let task = CreateTask { node: Some(a), ..world.new_task(service, 0) };
    let id = task.id;
    world.must(Change::CreateTask(Box::new(task)));
    refuse(&mut world, assign(id, b), "belongs on another node");
    refuse(&mut world, observe(id, a, session, TaskState::Running), "is not assigned yet");
    world.must(assign(id, a));
    world.must(observe(id, a, session, TaskState::Running));
    refuse(&mut world, assign(id, b), "is running already");
}

#[test]
fn removed_node_stays_refused_while_only_the_clusters_clock_has_passed_its_certificate() {
    let mut world = World::new();
    world.must(Change::CreateCluster(Box::new(cluster(ClusterId::MIN))));
    let [first, second] = [(); 2].map(|()| world.node(NodeRole::Worker));
    let remove = |node| Change::RemoveNode { node, refuse_until: Timestamp(500) };
    world.must(remove(first));

    let groups = vec![world.group(Vec::new(), vec![remove(second)])];
    let at = ClusterTime(600);
    let clock_ahead = ClockOffset(400);
    let entry = Entry { level: LEVEL, at, groups, check: None, clock_ahead };
    world.state.apply(world.view().applied() + 1, &entry).unwrap();

    assert_eq!(world.view().cluster().unwrap().removed_nodes.len(), 2);
}

const HOUR: i64 = 3_600_000_000_000;

/// Applies a change at that hour of the cluster's clock, while the wall clock is `fast` nanoseconds ahead.
fn apply_at(world: &mut World, hour: i64, fast: i64, change: Change) {
    let groups = vec![world.group(Vec::new(), vec![change])];
    let at = ClusterTime(hour * HOUR);
    let entry =
        Entry { level: world.level, at, groups, check: None, clock_ahead: ClockOffset(-fast) };
    world.index += 1;
    world.state.apply(world.index, &entry).unwrap().results.remove(0).unwrap();
}

#[test]
fn recorded_times_keep_their_wall_time_across_steps_and_snapshots() {
    let mut world = World::new();
    let id = world.node(NodeRole::Manager);
    let writes = [(10, 0), (11, 2 * HOUR), (12, 2 * HOUR), (13, -HOUR - 500_000_000), (14, 0)];

    for (hour, fast) in writes {
        apply_at(&mut world, hour, fast, Change::SetManagerKey(id, hour.to_be_bytes().to_vec()));

        let restored = swarm_state::State::restore(world.view().records()).unwrap().snapshot();
        assert_eq!(restored.clock_ahead(), ClockOffset(-fast));
        let node = restored.node(&id).unwrap();
        assert_eq!(node.revoked_at, Some(Timestamp(hour * HOUR + fast.max(0))));
    }

    let view = world.view();
    let meta = &view.node(&id).unwrap().meta;
    assert_eq!(meta.wall_created_at(), Timestamp(1));
    for (hour, fast) in writes {
        assert_eq!(meta.wall_time(ClusterTime(hour * HOUR)), Timestamp(hour * HOUR + fast));
    }
}

#[test]
fn offsets_are_bounded_and_not_recorded_at_level_2() {
    for (level, expected) in [(2, 0), (LEVEL, 16)] {
        let mut world = World { level, ..World::new() };
        let id = world.node(NodeRole::Manager);

        for hour in 1..40 {
            let change = Change::SetManagerKey(id, vec![1]);
            apply_at(&mut world, 100 + hour, -hour * HOUR, change);
        }

        let view = world.view();
        let meta = &view.node(&id).unwrap().meta;
        assert_eq!(meta.offsets.len(), expected);
        assert_eq!(meta.wall_created_at(), Timestamp(1));
        assert_eq!(meta.wall_updated_at(), Timestamp(100 * HOUR));
        assert_eq!(view.clock_ahead() == ClockOffset::ZERO, level == 2);
    }
}

#[test]
fn revision_holds_only_the_version_that_its_rollback_restores() {
    let mut world = World::new();
    let [old, new, other] = ["old", "key", "other"].map(|name| world.secret(name));
    let before = ObjectId::Secret(old);
    let after = ObjectId::Secret(new);
    let deployment = Deployment {
        id: world.ids.draw(),
        meta: Meta::default(),
        annotations: named("shop"),
        revision: 1,
        principal: Principal::LocalAdmin,
        caller: String::new(),
        provenance: Default::default(),
        is_first: false,
        retains_all_specs: false,
        waives_restore_point: false,
        is_rollback: false,
        target_revision: 0,
        progress_deadline: Default::default(),
        services: Vec::new(),
        versions: vec![VersionChange { name: "key".to_owned(), before, after }],
        status: DeploymentStatus {
            state: DeploymentState::Running,
            services: Vec::new(),
            progress: 0,
            progressed_at: ClusterTime(0),
            failures: Vec::new(),
        },
    };
    world.must(Change::CreateDeployment(Box::new(deployment)));

    refuse(&mut world, Change::RemoveSecret(old), "in use by revision 1 of stack shop");
    world.must(Change::RemoveSecret(other));
}
