use futures::FutureExt;
use swarm_types::object::node::{NodeSession, NodeStatus};
use swarm_types::spec::node::NodeRole;
use swarm_types::{Change, ClusterTime, IdSource};
use testkit::objects;

use swarm_types::object::node::NodeState;

use super::*;
use crate::testing::World;

fn ids<const N: usize>() -> [TaskId; N] {
    let mut ids = IdSource::seeded(7);
    std::array::from_fn(|_| ids.draw())
}

fn carried(sessions: &SessionRegistry, node: NodeId, id: SessionId) -> Arc<Session> {
    sessions.carry(node, id, CancellationToken::new(), || Some(id)).unwrap()
}

async fn next(queue: &ChangeQueue) -> ChangeSet {
    queue.changed.notified().await;
    queue.take()
}

fn some(tasks: impl IntoIterator<Item = TaskId>) -> ChangeSet {
    ChangeSet { tasks: tasks.into_iter().collect(), ..ChangeSet::default() }
}

#[test]
fn a_session_that_was_superseded_before_it_is_carried_is_not_carried() {
    let sessions = SessionRegistry::new();
    let mut ids = IdSource::seeded(1);
    let node = ids.draw();
    let late = ids.draw();
    let newer = ids.draw();
    let live = carried(&sessions, node, newer);

    let carried = sessions.carry(node, late, CancellationToken::new(), || Some(newer));

    assert!(carried.is_none());
    assert!(!live.closed.is_cancelled());
    assert_eq!(sessions.session(&node).unwrap().id, newer);
}

#[test]
fn a_newer_session_closes_the_one_before_it_and_outlives_its_end() {
    let sessions = SessionRegistry::new();
    let mut ids = IdSource::seeded(1);
    let node = ids.draw();
    let before = carried(&sessions, node, ids.draw());

    let newer = carried(&sessions, node, ids.draw());
    sessions.drop_session(&before);

    assert!(before.closed.is_cancelled() && !newer.closed.is_cancelled());
    assert_eq!(sessions.session(&node).unwrap().id, newer.id);
}

#[test]
fn a_stream_begins_with_everything_and_then_takes_each_mark_once() {
    let sessions = SessionRegistry::new();
    let mut source = IdSource::seeded(1);
    let live = carried(&sessions, source.draw(), source.draw());
    let [first, second] = ids();

    let queue = live.begin_stream();

    assert_eq!(next(&queue).now_or_never(), Some(ChangeSet::all()));
    live.mark(first);
    live.mark(second);
    live.mark(first);
    assert_eq!(next(&queue).now_or_never(), Some(some([first, second])));
    assert_eq!(next(&queue).now_or_never(), None);
}

#[test]
fn marks_go_to_the_newest_stream_even_while_an_older_one_waits() {
    let sessions = SessionRegistry::new();
    let mut source = IdSource::seeded(1);
    let live = carried(&sessions, source.draw(), source.draw());
    let [task] = ids();
    let older = live.begin_stream();
    next(&older).now_or_never();
    let mut waiting = Box::pin(next(&older));
    assert!((&mut waiting).now_or_never().is_none());

    let newer = live.begin_stream();
    next(&newer).now_or_never();
    live.mark(task);

    assert!(older.replaced.is_cancelled());
    assert_eq!(waiting.now_or_never(), None);
    assert_eq!(next(&newer).now_or_never(), Some(some([task])));
}

#[test]
fn a_slow_stream_costs_a_bounded_number_of_marks_and_loses_none() {
    let sessions = SessionRegistry::new();
    let mut source = IdSource::seeded(1);
    let live = carried(&sessions, source.draw(), source.draw());
    let queue = live.begin_stream();
    next(&queue).now_or_never();

    for task in ids::<{ MAX_MARKS + 10 }>() {
        live.mark(task);
        assert!(lock(&queue.changes).tasks.len() <= MAX_MARKS);
    }

    assert_eq!(next(&queue).now_or_never(), Some(ChangeSet::all()));
}

fn node(id: NodeId, session: SessionId, state: NodeState) -> Node {
    Node {
        status: NodeStatus { state, ..NodeStatus::default() },
        session: Some(NodeSession {
            id: session,
            manager: id,
            boot_id: String::new(),
            opened_at: ClusterTime(0),
        }),
        ..objects::node(id, NodeRole::Worker)
    }
}

#[test]
fn the_session_of_a_node_that_is_down_is_closed() {
    let mut ids = IdSource::seeded(1);
    let id = ids.draw();
    let session = ids.draw();
    let node = |state| node(id, session, state);
    let sessions = SessionRegistry::new();
    let live = carried(&sessions, id, session);

    sessions.node_changed(&node(NodeState::Ready));
    assert!(sessions.session(&id).is_some() && !live.closed.is_cancelled());

    sessions.node_changed(&node(NodeState::Down));
    assert!(sessions.session(&id).is_none() && live.closed.is_cancelled());
}

#[tokio::test]
async fn nodes_that_were_removed_unseen_are_forgotten() {
    let mut world = World::new().await;
    let sessions = SessionRegistry::new();
    let mut ids = IdSource::seeded(2);
    let [stays, here, elsewhere]: [NodeId; 3] = std::array::from_fn(|_| ids.draw());
    let session = ids.draw();
    let present = node(stays, session, NodeState::Ready);
    world.change(Change::CreateNode(Box::new(present))).await;
    let live = carried(&sessions, here, session);
    for node in [stays, here, elsewhere] {
        sessions.hear(node, session);
        assert!(["a", "b"].iter().all(|boot| !lock(&sessions.boot_ids).opened(node, boot)));
    }

    sessions.resync(&world.core.raft.snapshot());

    assert!(sessions.session(&here).is_none() && live.closed.is_cancelled());
    let has_heartbeat =
        |node: NodeId| sessions.liveness().age(&node, session, boot_time()).is_some();
    assert_eq!([stays, here, elsewhere].map(has_heartbeat), [true, false, false]);
    let remembered = |node: NodeId| lock(&sessions.boot_ids).opened(node, "a");
    assert_eq!([stays, here, elsewhere].map(remembered), [true, false, false]);
}
