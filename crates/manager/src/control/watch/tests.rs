use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use swarm_types::fault::NodeFault;
use swarm_types::spec::node::{Availability, NodeRole, NodeSpec};
use swarm_types::spec::secret::SecretSpec;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Change, Sensitive, ServiceId};
use testkit::objects;
use tokio::time::timeout;
use tonic::Code;
use v1::ObjectKind as Kind;
use v1::object_event::Action;

use super::*;
use crate::access::Access;
use crate::testing::{World, manager};

const SOON: Duration = Duration::from_secs(20);

fn watch(world: &World, kinds: &[Kind]) -> Events {
    let control = Control::new(world.core.clone(), Access::Local);
    let kinds = kinds.iter().map(|kind| (*kind).into()).collect();
    control.events(Caller::Local, &v1::WatchRequest { kinds, since_ns: None }).unwrap()
}

async fn next(events: &mut Events) -> Option<Result<v1::WatchResponse, Status>> {
    timeout(SOON, events.next()).await.expect("an answer")
}

async fn event(events: &mut Events) -> v1::ObjectEvent {
    let mut answer = next(events).await.unwrap().unwrap();
    assert_eq!(answer.events.len(), 1, "{answer:?}");
    answer.events.remove(0)
}

fn attributes<const N: usize>(pairs: [(&str, &str); N]) -> BTreeMap<String, String> {
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

fn attributes_of(event: v1::ObjectEvent) -> BTreeMap<String, String> {
    event.attributes.into_iter().collect()
}

async fn create(world: &mut World) -> (ServiceId, ServiceSpec) {
    let spec = crate::testing::spec("web", 2);
    let control = Control::new(world.core.clone(), Access::Local);
    let created = control
        .create(world.request(), crate::testing::create(spec))
        .await
        .unwrap()
        .service
        .unwrap();
    let id = field::id(&created.id, "id").unwrap();
    (id, world.core.raft.snapshot().service(&id).unwrap().spec.clone())
}

#[tokio::test]
async fn service_event_reports_changed_image_and_replicas() {
    let mut world = World::new().await;
    let mut events = watch(&world, &[Kind::Service]);
    let first = next(&mut events).await.unwrap().unwrap();
    assert_eq!(first.applied_index, world.core.raft.snapshot().applied());
    assert_eq!(first.events, []);

    let (id, mut spec) = create(&mut world).await;
    let created = event(&mut events).await;
    assert_eq!(
        (created.action(), created.kind(), &*created.name),
        (Action::Create, Kind::Service, "web")
    );
    assert_eq!(created.id, field::put_id(id));
    spec.mode = ServiceMode::Replicated { replicas: 5 };
    world.change(Change::UpdateService(id, Box::new(spec.clone()))).await;
    let scaled = event(&mut events).await;
    assert_eq!(scaled.action(), Action::Update);
    assert_eq!(attributes_of(scaled), attributes([("replicas.old", "2"), ("replicas.new", "5")]));
    if let swarm_types::spec::task::TaskRuntime::Container(container) = &mut spec.task.runtime {
        "web:2".clone_into(&mut container.image);
    }
    world.change(Change::UpdateService(id, Box::new(spec))).await;
    let changed = attributes_of(event(&mut events).await);
    assert_eq!(changed["image.new"], "web:2");
    assert!(changed.contains_key("image.old") && !changed.contains_key("replicas.new"));
    world.change(Change::RemoveService(id)).await;
    assert_eq!(event(&mut events).await.action(), Action::Remove);
}

#[tokio::test]
async fn events_of_the_past_come_first_with_their_callers() {
    let mut world = World::new().await;
    let (id, spec) = create(&mut world).await;
    let spec = ServiceSpec { mode: ServiceMode::Replicated { replicas: 5 }, ..spec };
    let origin = Origin { caller: "ann".to_owned(), ..Origin::default() };
    let update = Change::UpdateService(id, Box::new(spec));
    world.change_all(vec![Change::Origin(Box::new(origin)), update]).await;
    world
        .change(Change::NodeDown {
            node: world.node,
            session: None,
            fault: NodeFault::HeartbeatFailure,
        })
        .await;
    world.describe("m1", |_| {}).await;

    let control = Control::new(world.core.clone(), Access::Local);
    let kinds = vec![Kind::Service.into(), Kind::Node.into()];
    let request = v1::WatchRequest { kinds, since_ns: Some(0) };
    let mut events = control.events(Caller::Local, &request).unwrap();
    let mut past = Vec::new();
    loop {
        let mut answer = next(&mut events).await.unwrap().unwrap();
        let Some(event) = answer.events.pop() else { break };
        past.push((event.action(), event.kind(), attributes_of(event)));
    }

    let changed = attributes([("caller", "ann"), ("replicas.new", "5"), ("replicas.old", "2")]);
    assert_eq!(past[2], (Action::Update, Kind::Service, changed));
    let down = attributes([("state.new", "down"), ("state.old", "unknown")]);
    assert_eq!(past[3], (Action::Update, Kind::Node, down));
    let up = attributes([("state.new", "ready"), ("state.old", "down")]);
    assert_eq!(past[4..], [(Action::Update, Kind::Node, up)]);
    world.change(Change::RemoveService(id)).await;
    assert_eq!(event(&mut events).await.action(), Action::Remove);
}

#[tokio::test]
async fn node_event_reports_availability_and_kinds_are_filtered() {
    let mut world = World::new().await;
    let mut events = watch(&world, &[Kind::Node]);
    next(&mut events).await;

    create(&mut world).await;
    let spec = NodeSpec {
        role: NodeRole::Manager,
        availability: Availability::Drain,
        ..NodeSpec::default()
    };
    world.change(Change::UpdateNode(world.node, spec)).await;

    let drained = event(&mut events).await;
    assert_eq!(drained.kind(), Kind::Node);
    let expected = attributes([("availability.old", "active"), ("availability.new", "drain")]);
    assert_eq!(attributes_of(drained), expected);
}

#[tokio::test]
async fn a_change_of_leader_is_an_update_of_both_nodes() {
    let mut world = World::new().await;
    let other = manager(world.ids.draw());
    let id = other.id;
    world.change(Change::CreateNode(Box::new(other))).await;
    let (tell, leadership) =
        tokio::sync::watch::channel(Leadership::Leader { term: 1, incarnation: 1 });
    let mut watcher = Watcher {
        core: world.core.clone(),
        caller: Caller::Local,
        kinds: [Kind::Node.into()].into(),
        watch: world.core.raft.watch().1,
        leadership,
        leader: Some(world.node),
        next_send: Instant::now(),
    };

    // Switching between states without a known leader causes no event.
    for leadership in [
        Leadership::NoQuorum,
        Leadership::Leader { term: 2, incarnation: 1 },
        Leadership::Follower { leader: None },
    ] {
        tell.send(leadership).unwrap();
        assert_eq!(watcher.led().events, []);
    }
    tell.send(Leadership::Follower { leader: Some(id) }).unwrap();
    let received = timeout(SOON, watcher.next()).await.unwrap().unwrap().unwrap();

    let of = |node, leads: bool| {
        let old = (!leads).to_string();
        let new = leads.to_string();
        let attributes = attributes([("leader.old", &old), ("leader.new", &new)]);
        (Action::Update, Kind::Node, field::put_id(node), attributes)
    };
    let received: Vec<_> = received
        .events
        .into_iter()
        .map(|it| (it.action(), it.kind(), it.id.clone(), attributes_of(it)))
        .collect();
    assert_eq!(received, [of(world.node, false), of(id, true)]);
}

#[tokio::test]
async fn secret_event_omits_the_value() {
    let mut world = World::new().await;
    let mut events = watch(&world, &[]);
    next(&mut events).await;
    let mut spec = SecretSpec::default();
    "key".clone_into(&mut spec.annotations.name);
    spec.data = Sensitive::new(b"hunter2".to_vec());
    let id = world.ids.draw();

    let secret = objects::secret(id, spec);
    world.change(Change::CreateSecret(Box::new(secret))).await;

    let received = event(&mut events).await;
    assert_eq!((received.kind(), &*received.name), (Kind::Secret, "key"));
    assert_eq!(received.attributes.len(), 0);
}

#[tokio::test]
async fn lagging_reader_gets_error_and_stream_ends() {
    let mut world = World::new().await;
    let mut events = watch(&world, &[Kind::Task]);
    next(&mut events).await;
    for _ in 0..300 {
        world.change(Change::SetManagerKey(world.node, vec![2; 32])).await;
    }

    let missed = next(&mut events).await.unwrap().unwrap_err();

    assert_eq!(missed.code(), Code::Aborted);
    assert!(next(&mut events).await.is_none());
}

#[tokio::test]
async fn a_stream_ends_with_the_manager_and_with_the_callers_right() {
    let mut world = World::new().await;
    let control = Control::new(world.core.clone(), Access::Certificate);
    let other = manager(world.ids.draw());
    let id = other.id;
    world.change(Change::CreateNode(Box::new(other))).await;
    let mut events = control.events(Caller::Node(id), &v1::WatchRequest::default()).unwrap();
    next(&mut events).await;

    world.change(Change::SetNodeRole(id, NodeRole::Worker)).await;
    let refused = next(&mut events).await.unwrap().unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);

    let mut events = watch(&world, &[]);
    next(&mut events).await;
    world.core.stopping.cancel();
    assert!(next(&mut events).await.is_none());
}

#[tokio::test]
async fn kinds_that_do_not_exist_are_refused() {
    let world = World::new().await;
    let control = Control::new(world.core.clone(), Access::Local);
    for kind in [0, 99, -1] {
        let request = v1::WatchRequest { kinds: vec![kind], since_ns: None };
        let refused = control.events(Caller::Local, &request).err().unwrap();
        assert_eq!(refused.code(), Code::InvalidArgument);
    }
}
