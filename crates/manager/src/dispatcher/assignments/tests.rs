use swarm_types::spec::service::ServiceSpec;
use swarm_types::{
    AssignTask, Change, ClusterTime, CreateTask, NewTemplate, ObserveTask, OpenSession, Reason,
    ServiceId, TaskStatus,
};

use super::*;
use crate::testing::{World, spec};

async fn service(world: &mut World) -> (ServiceId, u64) {
    let id: ServiceId = world.ids.draw();
    let service = swarm_types::Service::new(id, ServiceSpec::try_from(spec("web", 3)).unwrap());
    world.change(Change::CreateService(Box::new(service))).await;
    let version = world.core.raft.snapshot().service(&id).unwrap().meta.spec_version;
    (id, version)
}

async fn task(world: &mut World, service: ServiceId, spec_version: u64, slot: u64) -> TaskId {
    let id: TaskId = world.ids.draw();
    let create = CreateTask {
        id,
        template: NewTemplate::Service { service, spec_version },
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
    id
}

async fn assign(world: &mut World, task: TaskId) {
    let assign = AssignTask {
        task,
        node: world.node,
        primary: None,
        outlives_primary: false,
        generic: Vec::new(),
        message: String::new(),
        volumes: Vec::new(),
    };
    world.change(Change::SetTaskPending(task, Vec::new())).await;
    world.change(Change::AssignTask(Box::new(assign))).await;
}

fn of(task: TaskId) -> ChangeSet {
    ChangeSet { tasks: [task].into(), ..ChangeSet::default() }
}

/// Kind, tasks and removed tasks of a message.
fn summarize(message: v1::AssignmentsMessage) -> (Kind, Vec<TaskId>, Vec<TaskId>) {
    let mut tasks = Vec::new();
    let mut gone = Vec::new();
    for update in &message.updates {
        match update.update.as_ref().unwrap() {
            Update::Task(task) => tasks.push(field::id(&task.id, "id").unwrap()),
            Update::Removed(id) => gone.push(field::id(id, "id").unwrap()),
            other => panic!("{other:?}"),
        }
    }
    (message.kind(), tasks, gone)
}

#[tokio::test]
async fn node_gets_complete_set_then_incremental_changes() {
    let mut world = World::new().await;
    let (web, spec_version) = service(&mut world).await;
    let first = task(&mut world, web, spec_version, 1).await;
    let second = task(&mut world, web, spec_version, 2).await;
    assign(&mut world, first).await;
    let mut sent = Sent::default();
    let node = world.node;
    let mut next = |world: &World, changes: &ChangeSet| {
        sent.next(&world.core.raft.snapshot(), node, changes, NetworkChanges::default())
            .map(summarize)
    };

    assert_eq!(next(&world, &ChangeSet::all()), Some((Kind::Complete, vec![first], vec![])));
    assert_eq!(next(&world, &of(second)), None, "not assigned yet");
    assign(&mut world, second).await;
    assert_eq!(next(&world, &of(second)), Some((Kind::Incremental, vec![second], vec![])));
    assert_eq!(next(&world, &ChangeSet::all()), None, "nothing is told twice");

    let desired = TaskState::Shutdown;
    world.change(Change::SetDesired { task: first, desired, reason: Reason::Updated }).await;
    assert_eq!(next(&world, &of(first)), Some((Kind::Incremental, vec![first], vec![])));
}

#[tokio::test]
async fn own_status_is_not_echoed_and_removal_is_sent_once() {
    let mut world = World::new().await;
    let (web, spec_version) = service(&mut world).await;
    let first = task(&mut world, web, spec_version, 1).await;
    let second = task(&mut world, web, spec_version, 2).await;
    assign(&mut world, first).await;
    assign(&mut world, second).await;
    let session = world.ids.draw();
    let node = world.node;
    let open = OpenSession {
        node,
        session,
        manager: node,
        boot_id: String::new(),
        description: Box::default(),
        addr: String::new(),
    };
    world.change(Change::OpenSession(Box::new(open))).await;
    let mut sent = Sent::default();
    let mut next = |world: &World, changes: &ChangeSet| {
        sent.next(&world.core.raft.snapshot(), node, changes, NetworkChanges::default())
            .map(summarize)
    };
    assert!(next(&world, &ChangeSet::all()).is_some());

    let closed = tokio_util::sync::CancellationToken::new();
    let live = world.core.sessions.carry(node, session, closed, || Some(session)).unwrap();
    let queue = live.begin_stream();
    let (_, mut watch) = world.core.raft.watch();
    assert_eq!(queue.take(), ChangeSet::all());

    for (state, queued) in
        [(TaskState::Running, ChangeSet::default()), (TaskState::Failed, of(first))]
    {
        let status = TaskStatus { state, ..TaskStatus::default() };
        let observe = ObserveTask { task: first, node, session, status };
        world.change(Change::ObserveTask(Box::new(observe))).await;
        let batch = watch.next().await.unwrap();
        world.core.sessions.note(&batch);
        assert_eq!(queue.take(), queued, "only an end changes the node's secrets and networks");
        assert_eq!(next(&world, &of(first)), None, "{state}");
        assert_eq!(next(&world, &ChangeSet::all()), None, "{state}");
    }
    world.change(Change::RemoveTask(first)).await;
    assert_eq!(next(&world, &of(first)), Some((Kind::Incremental, vec![], vec![first])));
    assert_eq!(next(&world, &of(first)), None);
    assert_eq!(next(&world, &ChangeSet::all()), None);
}

#[tokio::test]
async fn a_message_applies_to_the_one_before_it_also_when_nothing_is_to_do() {
    let mut world = World::new().await;
    let mut sent = Sent::default();
    let snapshot = world.core.raft.snapshot();

    let first =
        sent.next(&snapshot, world.node, &ChangeSet::all(), NetworkChanges::default()).unwrap();
    let (web, spec_version) = service(&mut world).await;
    let task = task(&mut world, web, spec_version, 1).await;
    assign(&mut world, task).await;
    let second = sent
        .next(&world.core.raft.snapshot(), world.node, &of(task), NetworkChanges::default())
        .unwrap();

    assert_eq!(summarize(first.clone()), (Kind::Complete, vec![], vec![]));
    assert_eq!(first.applies_to, "");
    assert_eq!(second.applies_to, first.results_in);
    assert!(second.applied_index > first.applied_index);
}

/// The channel holds one message, which the test does not read. So the stream is blocked when it is
/// closed.
#[tokio::test]
async fn unread_stream_ends_with_its_session() {
    let mut world = World::new().await;
    let (web, spec_version) = service(&mut world).await;
    let closed = tokio_util::sync::CancellationToken::new();
    let node = world.node;
    let id = world.ids.draw();
    let live = world.core.sessions.carry(node, id, closed.clone(), || Some(id)).unwrap();
    let held = stream(world.core.clone(), live.clone(), SentNetworks::default());
    for slot in 1..=3 {
        let task = task(&mut world, web, spec_version, slot).await;
        assign(&mut world, task).await;
        live.mark(task);
    }

    closed.cancel();

    world.core.tracker.close();
    let ended = tokio::time::timeout(std::time::Duration::from_secs(5), world.core.tracker.wait());
    assert!(ended.await.is_ok());
    drop(held);
}
