use swarm_proto::{field, v1};
mod admission;
mod backup_key;
mod outcome;

use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::{
    AssignTask, ClusterTime, CreateTask, IdSource, NewTemplate, ObserveTask, Reason, ServiceId,
    TaskId, TaskState, TaskStatus,
};
use tonic::Code;

use super::*;
use crate::testing::{self, World, spec};

fn control(world: &World) -> Control {
    Control::new(world.core.clone(), Access::Local)
}

async fn create(control: &Control, id: RequestId, name: &str) -> Result<v1::Service, Status> {
    let created = control.create(id, testing::create(spec(name, 2))).await?;
    Ok(created.service.unwrap())
}

fn update(service: &v1::Service, spec_version: u64, replicas: u64) -> v1::UpdateServiceRequest {
    v1::UpdateServiceRequest {
        request_id: Vec::new(),
        id: service.id.clone(),
        spec_version,
        spec: Some(spec("web", replicas)),
        ..v1::UpdateServiceRequest::default()
    }
}

fn rollback(spec_version: u64) -> v1::RollbackServiceRequest {
    v1::RollbackServiceRequest { spec_version, ..Default::default() }
}

#[tokio::test]
async fn a_retry_answers_like_the_first_call_and_does_nothing_more() {
    let mut world = World::new().await;
    let control = control(&world);
    let id = world.request();

    let first = create(&control, id, "web").await.unwrap();
    let again = create(&control, id, "web").await.unwrap();

    assert_eq!(first, again);
    assert_eq!(world.core.raft.snapshot().services().count(), 1);
    let taken = create(&control, world.request(), "WEB").await.unwrap_err();
    assert_eq!(taken.code(), Code::AlreadyExists);
}

#[tokio::test]
async fn an_unnamed_service_keeps_its_made_up_name_when_the_call_is_repeated() {
    let mut world = World::new().await;
    let control = control(&world);
    let id = world.request();

    let first = create(&control, id, "").await.unwrap();
    let again = create(&control, id, "").await.unwrap();

    assert_eq!(first, again);
}

#[tokio::test]
async fn an_update_is_made_once_and_only_on_the_spec_that_was_seen() {
    let mut world = World::new().await;
    let control = control(&world);
    let web = create(&control, world.request(), "web").await.unwrap();
    let id: ServiceId = field::id(&web.id, "id").unwrap();
    let seen = world.core.raft.snapshot().service(&id).unwrap().meta.spec_version;
    let request = world.request();

    let first = control.update(request, id, update(&web, seen, 5)).await.unwrap();
    let again = control.update(request, id, update(&web, seen, 5)).await.unwrap();
    let late = control.update(world.request(), id, update(&web, seen, 7)).await.unwrap_err();

    assert_eq!(first, again);
    assert_eq!(late.code(), Code::FailedPrecondition);
    assert!(late.message().contains("out of sequence"), "{late}");
}

#[tokio::test]
async fn retried_update_gets_the_revision_of_its_own_change() {
    let mut world = World::new().await;
    let control = control(&world);
    let web = create(&control, world.request(), "web").await.unwrap();
    let id = field::id(&web.id, "id").unwrap();
    let request = world.request();
    let version =
        |world: &World| world.core.raft.snapshot().service(&id).unwrap().meta.spec_version;
    let seen = version(&world);
    let first = control.update(request, id, update(&web, seen, 5)).await.unwrap();
    let written = version(&world);
    control.update(world.request(), id, update(&web, written, 7)).await.unwrap();

    let again = control.update(request, id, update(&web, seen, 5)).await.unwrap();

    assert_eq!([first.revision, again.revision], [2, 2]);
}

/// The first answer may have been lost. "Not found" would then suggest that the change never
/// happened.
#[tokio::test]
async fn retried_update_of_removed_service_reports_already_applied() {
    let mut world = World::new().await;
    let control = control(&world);
    let web = create(&control, world.request(), "web").await.unwrap();
    let id: ServiceId = field::id(&web.id, "id").unwrap();
    let seen = world.core.raft.snapshot().service(&id).unwrap().meta.spec_version;
    let request = world.request();
    let removal = world.request();
    control.update(request, id, update(&web, seen, 5)).await.unwrap();
    control.remove(removal, id).await.unwrap();

    let again = control.update(request, id, update(&web, seen, 5)).await.unwrap_err();

    assert_eq!(again.code(), Code::Aborted, "{again}");
    assert!(control.remove(removal, id).await.is_ok());
    let gone = control.remove(world.request(), id).await.unwrap_err();
    assert_eq!(gone.code(), Code::NotFound);
}

#[tokio::test]
async fn unsupported_feature_is_refused_by_name() {
    let mut world = World::new().await;
    let mut web = spec("web", 1);
    let driver = v1::Driver { name: "splunk".to_owned(), ..v1::Driver::default() };
    web.task.as_mut().unwrap().log_driver = Some(driver);

    let refused = control(&world).create(world.request(), testing::create(web)).await.unwrap_err();

    assert_eq!(refused.code(), Code::Unimplemented);
    let sentence = "not supported yet: TaskTemplate.LogDriver";
    assert!(refused.message().starts_with(sentence), "{refused}");
}

#[tokio::test]
async fn ports_that_nodes_reach_each_other_by_are_not_published() {
    let mut world = World::new().await;
    let mesh = swarm_types::spec::network::NetworkSpec { ingress: true, ..Default::default() };
    let mesh = swarm_types::Network::new(world.ids.draw(), mesh);
    world.change(Change::CreateNetwork(Box::new(mesh))).await;
    let mut publish = async |published, protocol: v1::Protocol, mode: v1::PublishMode| {
        let mut spec = spec(&format!("web-{published}"), 1);
        spec.endpoint.as_mut().unwrap().ports.push(v1::PortConfig {
            target: 53,
            published,
            protocol: protocol.into(),
            mode: mode.into(),
            ..v1::PortConfig::default()
        });
        let created = control(&world).create(world.request(), testing::create(spec)).await;
        created.map_or_else(|refused| refused.message().to_owned(), |_| String::new())
    };

    for mode in [v1::PublishMode::Host, v1::PublishMode::Ingress] {
        let udp = publish(4789, v1::Protocol::Udp, mode).await;
        let tcp = publish(2377, v1::Protocol::Tcp, mode).await;
        assert!(udp.starts_with("port 4789/udp carries the traffic between nodes"), "{udp}");
        assert!(tcp.starts_with("port 2377/tcp is the port of the managers"), "{tcp}");
    }
    assert_eq!(publish(4789, v1::Protocol::Tcp, v1::PublishMode::Host).await, "");
    assert_eq!(publish(2377, v1::Protocol::Udp, v1::PublishMode::Host).await, "");
}

#[tokio::test]
async fn a_service_keeps_its_name_and_mode() {
    let mut world = World::new().await;
    let control = control(&world);
    let web = create(&control, world.request(), "web").await.unwrap();
    let id: ServiceId = field::id(&web.id, "id").unwrap();
    let seen = world.core.raft.snapshot().service(&id).unwrap().meta.spec_version;

    let renamed = v1::UpdateServiceRequest { spec: Some(spec("db", 2)), ..update(&web, seen, 2) };
    let refused = control.update(world.request(), id, renamed).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unimplemented);
    assert!(refused.message().contains("renaming services"), "{refused}");

    let mut other = spec("web", 2);
    other.task.as_mut().unwrap().force_update = 0;
    other.task.as_mut().unwrap().placement =
        Some(v1::Placement { max_replicas: 1, ..v1::Placement::default() });
    let changed = v1::UpdateServiceRequest { spec: Some(other), ..update(&web, seen, 2) };
    assert!(control.update(world.request(), id, changed).await.is_ok());
}

#[tokio::test]
async fn explain_names_every_node_and_its_filter() {
    let mut world = World::new().await;
    let control = control(&world);
    let web = create(&control, world.request(), "web").await.unwrap();
    let service: ServiceId = field::id(&web.id, "id").unwrap();
    let spec_version = world.core.raft.snapshot().service(&service).unwrap().meta.spec_version;
    let id = world.ids.draw();
    let task = swarm_types::CreateTask {
        id,
        template: swarm_types::NewTemplate::Service { service, spec_version },
        slot: 1,
        node: None,
        desired: swarm_types::TaskState::Running,
        replaces: None,
        start_after: Default::default(),
        job_iteration: None,
        earlier_attempts: 0,
        is_move: false,
        earlier_starts: Vec::new(),
    };
    world.change(Change::CreateTask(Box::new(task))).await;
    let ask = |id| v1::ExplainTaskRequest { id: field::put_id(id), stale: false };

    let explanation = control.explain(ask(id)).await.unwrap();

    let [only] = &explanation.nodes[..] else { panic!("{explanation:?}") };
    assert_eq!(only.node, field::put_id(world.node));
    assert_eq!(only.verdict(), v1::node_verdict::Verdict::Refused);
    assert_eq!((&*only.filter, &*only.detail), ("ready", "state is unknown"));
    let stranger: swarm_types::TaskId = world.ids.draw();
    let refused = control.explain(ask(stranger)).await.unwrap_err();
    assert_eq!(refused.code(), Code::NotFound);
}

#[tokio::test]
async fn only_stale_reads_have_an_age() {
    let world = World::new().await;
    let control = control(&world);

    assert_eq!(control.view(false).await.unwrap().age_ms, None);
    assert!(control.view(true).await.unwrap().age_ms.is_some());
    world.core.raft.shutdown().await;
    let refused = control.view(false).await.err().unwrap();
    assert_eq!(refused.code(), Code::Unavailable);
    assert!(control.view(true).await.unwrap().age_ms.is_some());
}

#[tokio::test]
async fn port_rejects_clients_without_certificate() {
    use v1::control_server::Control as _;
    let world = World::new().await;
    let control = Control::new(world.core.clone(), Access::Certificate);

    let refused = control.remove_service(Request::new(v1::RemoveServiceRequest::default())).await;

    assert_eq!(refused.unwrap_err().code(), Code::Unauthenticated);
}

fn credentials_of(spec: &mut v1::ServiceSpec) -> &mut v1::Sensitive {
    let runtime = spec.task.as_mut().unwrap().runtime.as_mut().unwrap();
    let Some(v1::task_runtime::Runtime::Container(container)) = &mut runtime.runtime else {
        panic!("no container in the spec");
    };
    container.pull.as_mut().unwrap().registry_auth.get_or_insert_default()
}

#[tokio::test]
async fn credentials_survive_update_without_them_and_are_never_returned() {
    let mut world = World::new().await;
    let control = control(&world);
    let mut with = spec("web", 2);
    credentials_of(&mut with).value = b"secret".to_vec();
    let created = control.create(world.request(), testing::create(with)).await.unwrap();
    let mut web = created.service.unwrap();
    let id: ServiceId = field::id(&web.id, "id").unwrap();
    let seen = world.core.raft.snapshot().service(&id).unwrap().meta.spec_version;

    let updated = control.update(world.request(), id, update(&web, seen, 5)).await.unwrap();

    let stored = world.core.raft.snapshot().service(&id).unwrap().clone();
    let pull = &stored.spec.task.container().unwrap().pull;
    assert_eq!(pull.registry_auth.expose(), b"secret");
    let get = v1::GetServiceRequest { id: web.id.clone(), stale: true, revision: None };
    let read = control.service(get).await.unwrap().service.unwrap().service.unwrap();
    for mut returned in [web.spec.take(), updated.service.unwrap().spec, read.spec] {
        assert!(credentials_of(returned.as_mut().unwrap()).value.is_empty());
    }
    let mut previous = read.revisions[0].spec.clone().unwrap();
    assert!(credentials_of(&mut previous).value.is_empty());
}

/// A task of the service that its node reports in that state.
pub(super) async fn report(
    world: &mut World,
    service: ServiceId,
    slot: u64,
    state: TaskState,
) -> TaskId {
    let task: TaskId = world.ids.draw();
    let node = world.node;
    let snapshot = world.core.raft.snapshot();
    let stored = snapshot.service(&service).unwrap();
    let spec_version = stored.meta.spec_version;
    let session = snapshot.node(&node).unwrap().session.as_ref().unwrap().id;
    let new = CreateTask {
        id: task,
        template: NewTemplate::Service { service, spec_version },
        slot,
        // A global service has one task on each node, and no slots.
        node: (slot == 0).then_some(node),
        desired: TaskState::Running,
        replaces: None,
        start_after: ClusterTime::default(),
        job_iteration: stored.job.map(|job| job.iteration),
        earlier_attempts: 0,
        is_move: false,
        earlier_starts: Vec::new(),
    };
    let generic = Vec::new();
    let message = String::new();
    let status = TaskStatus { state, ..TaskStatus::default() };
    let changes = vec![
        Change::CreateTask(Box::new(new)),
        Change::SetTaskPending(task, Vec::new()),
        Change::AssignTask(Box::new(AssignTask {
            task,
            node,
            primary: None,
            outlives_primary: false,
            generic,
            message,
            volumes: Vec::new(),
        })),
        Change::ObserveTask(Box::new(ObserveTask { task, node, session, status })),
    ];
    world.change_all(changes).await;
    task
}

#[tokio::test]
async fn tasks_that_start_do_not_count_as_running() {
    let mut world = World::new().await;
    let control = control(&world);
    let web = create(&control, world.request(), "web").await.unwrap();
    let id: ServiceId = field::id(&web.id, "id").unwrap();
    world.describe("m1", |_| {}).await;

    let _ = report(&mut world, id, 1, TaskState::Running).await;
    let _ = report(&mut world, id, 2, TaskState::Starting).await;

    let listed = control.services(v1::ListServicesRequest { stale: true }).await.unwrap();
    assert_eq!((listed.services[0].running, listed.services[0].desired), (1, 2));
}

/// Otherwise the job would count as done.
#[tokio::test]
async fn a_global_job_has_the_nodes_on_which_it_failed() {
    let mut world = World::new().await;
    let control = control(&world);
    let web = create(&control, world.request(), "web").await.unwrap();
    let id: ServiceId = field::id(&web.id, "id").unwrap();
    world.describe("m1", |_| {}).await;
    let stored = world.core.raft.snapshot().service(&id).unwrap().spec.clone();
    let job = ServiceSpec { mode: ServiceMode::GlobalJob, ..stored };
    world.change(Change::UpdateService(id, Box::new(job))).await;

    let task = report(&mut world, id, 0, TaskState::Failed).await;
    let desired = TaskState::Shutdown;
    let reason = Reason::TaskEnded;
    world.change(Change::SetDesired { task, desired, reason }).await;

    let listed = control.services(v1::ListServicesRequest { stale: true }).await.unwrap();
    assert_eq!((listed.services[0].running, listed.services[0].desired), (0, 1));
}

#[tokio::test]
async fn rollback_restores_previous_spec_at_expected_version() {
    let mut world = World::new().await;
    let control = control(&world);
    let web = create(&control, world.request(), "web").await.unwrap();
    let id: ServiceId = field::id(&web.id, "id").unwrap();
    let version = || world.core.raft.snapshot().service(&id).unwrap().meta.spec_version;
    let request = RequestId::MIN;

    let early = control.roll_back(request, id, rollback(version())).await.unwrap_err();
    assert!(early.message().contains("web does not have a previous spec"), "{early}");

    let seen = version();
    control.update(IdSource::system().draw(), id, update(&web, seen, 5)).await.unwrap();
    let stale = control.roll_back(IdSource::system().draw(), id, rollback(seen)).await.unwrap_err();
    assert_eq!(stale.code(), Code::FailedPrecondition);

    let done = control.roll_back(IdSource::system().draw(), id, rollback(version())).await.unwrap();
    let service = done.service.unwrap();
    assert_eq!(service.spec, web.spec);
    let state = service.revisions.last().unwrap().update.as_ref().unwrap().state();
    assert_eq!(state, v1::UpdateState::RollbackStarted);
}
