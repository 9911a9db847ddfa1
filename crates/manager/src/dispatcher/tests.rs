//! Tests sessions on several managers, over real ports.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use swarm_proto::v1::dispatcher_client::DispatcherClient;
use swarm_types::object::node::{NodeDescription, NodeState};
use swarm_types::spec::node::{NodeRole, NodeSpec};
use swarm_types::{Change, NodeId, StopNotice, TaskId, TaskState};
use testkit::eventually;
use tokio::time::{Instant, timeout};
use tonic::transport::Channel;
use tonic::{Code, Streaming};

use super::*;
use crate::leader::heartbeat_timeout::MISSED_HEARTBEATS;
use crate::testing::many::{Many, Seat, code, patiently};
use crate::testing::{create, spec};

/// Heartbeat interval in tests where nodes are declared down. The nodes send heartbeats more often.
const PERIOD: Duration = Duration::from_millis(500);
const GRACE: Duration = PERIOD.saturating_mul(MISSED_HEARTBEATS);
/// Longer than the time after which a node without heartbeats is declared down.
const LONG: Duration = GRACE.saturating_add(Duration::from_secs(1));
const BEAT: Duration = Duration::from_millis(200);
const SOON: Duration = Duration::from_secs(20);

/// A node's session with one manager.
struct Session {
    id: Vec<u8>,
    client: DispatcherClient<Channel>,
    messages: Streaming<v1::SessionMessage>,
    /// The managers in the first message.
    managers: Vec<v1::ManagerAddress>,
}

impl Session {
    async fn open(many: &Many, seat: &Seat, node: NodeId) -> Self {
        eventually("its manager knows it", || seat.snapshot().node(&node).map(|_| ())).await;
        let client = DispatcherClient::new(seat.to(&many.credentials(node, NodeRole::Worker)));
        let mut messages = session(&client, opening()).await.unwrap();
        let first = messages.message().await.unwrap().unwrap();
        Self { id: first.session_id, client, messages, managers: first.managers }
    }

    async fn beat(&mut self) -> Result<bool, Status> {
        let request =
            v1::HeartbeatRequest { session_id: self.id.clone(), epoch: 1, ..Default::default() };
        self.client.heartbeat(request).await.map(|answer| answer.into_inner().r#move)
    }

    async fn report(&mut self, task: TaskId) -> Result<(), Status> {
        let status = v1::TaskStatus::from(&swarm_types::TaskStatus {
            state: TaskState::Running,
            ..swarm_types::TaskStatus::default()
        });
        let update = v1::TaskUpdate { task: field::put_id(task), status: Some(status) };
        let request = v1::UpdateTaskStatusRequest {
            session_id: self.id.clone(),
            epoch: 1,
            updates: vec![field::put_message(&update)],
        };
        self.client.update_task_status(request).await.map(drop)
    }

    /// Waits for a message for which `holds` is true. Keeps sending heartbeats.
    async fn until(&mut self, holds: impl Fn(&v1::SessionMessage) -> bool) -> v1::SessionMessage {
        let deadline = Instant::now() + SOON;
        loop {
            self.beat().await.unwrap();
            match timeout(BEAT, self.messages.message()).await {
                Ok(message) => {
                    let message = message.unwrap().unwrap();
                    if holds(&message) {
                        return message;
                    }
                }
                Err(_) => assert!(Instant::now() < deadline, "never told"),
            }
        }
    }

    /// The error with which the session ends.
    async fn end(&mut self) -> Code {
        let ended = timeout(SOON, async {
            loop {
                match self.messages.message().await {
                    Ok(Some(_)) => {}
                    Ok(None) => return Code::Ok,
                    Err(status) => return status.code(),
                }
            }
        });
        ended.await.unwrap()
    }
}

fn opening() -> v1::SessionRequest {
    let description = Some((&NodeDescription::default()).into());
    v1::SessionRequest { description, epoch: 1, ..Default::default() }
}

/// Asks for a session, with retries until the manager can serve nodes.
async fn session(
    client: &DispatcherClient<Channel>,
    request: v1::SessionRequest,
) -> Result<Streaming<v1::SessionMessage>, Status> {
    let opened = patiently(|| {
        let mut client = client.clone();
        let request = request.clone();
        async move { client.session(request).await }
    });
    opened.await.map(Response::into_inner)
}

/// Three managers that know each other and can serve nodes, and a worker in their state.
async fn world() -> (Many, NodeId) {
    let mut many = Many::of(3).await;
    let worker = many.node(NodeRole::Worker).await;
    for seat in &many.seats {
        let knows = || {
            let known = seat.snapshot().node(&worker).is_some();
            (known && seat.manager.core.is_fit()).then_some(())
        };
        eventually("it is fit and knows the worker", knows).await;
    }
    (many, worker)
}

async fn set_heartbeat_period(many: &mut Many, period: Duration) {
    let mut spec = many.seats[0].snapshot().cluster().unwrap().spec.clone();
    spec.heartbeat_period = period;
    many.change(Change::UpdateCluster(Box::new(spec))).await;
}

fn state(seat: &Seat, node: NodeId) -> NodeState {
    seat.snapshot().node(&node).unwrap().status.state
}

/// Sends heartbeats for `time`. The node must never be declared down.
async fn live(session: &mut Session, seat: &Seat, node: NodeId, time: Duration) {
    let end = Instant::now() + time;
    while Instant::now() < end {
        session.beat().await.unwrap();
        assert_eq!(state(seat, node), NodeState::Ready);
        tokio::time::sleep(BEAT).await;
    }
}

#[tokio::test]
async fn a_node_of_a_follower_is_reported_also_to_the_next_leader_and_is_down_when_silent() {
    let (mut many, worker) = world().await;
    set_heartbeat_period(&mut many, PERIOD).await;
    let leader = many.leader().await.node;
    let follower = many.follower().await.node;
    let mut session = Session::open(&many, many.of_node(follower), worker).await;
    let here = |many: &Many| many.of_node(follower).manager.core.clone();

    live(&mut session, many.of_node(follower), worker, LONG).await;
    many.kill(leader).await;
    let seat = many.of_node(follower);
    let led = here(&many);
    while led.leader().is_none_or(|now| now == leader) || !led.is_fit() {
        live(&mut session, seat, worker, BEAT).await;
    }
    live(&mut session, seat, worker, LONG).await;

    // Send no more heartbeats.
    eventually("it is down", || state(seat, worker) == NodeState::Down).await;
    assert_eq!(session.end().await, Code::Aborted);
    assert_eq!(session.beat().await.unwrap_err().code(), Code::Aborted);
    many.end().await;
}

#[tokio::test]
async fn a_node_that_announced_its_stop_is_down_after_its_grace() {
    let (mut many, worker) = world().await;
    let leader = many.leader().await.node;
    let seat = many.of_node(leader);
    let Session { id, client, messages, .. } = Session::open(&many, seat, worker).await;
    // An agent that stops ends its streams first.
    drop(messages);
    let carried = || seat.manager.core.sessions.session(&worker);
    eventually("its manager drops it", || carried().is_none()).await;

    // This grace period is measured on the wall clock.
    let began = std::time::Instant::now();
    let notice = field::put_word(StopNotice::Daemon);
    let request = v1::AnnounceStopRequest { session_id: id, epoch: 1, notice };
    let announced = patiently(|| {
        let mut client = client.clone();
        let request = request.clone();
        async move { client.announce_stop(request).await }
    });
    announced.await.unwrap();

    assert_eq!(state(seat, worker), NodeState::Disconnected);
    // This node sends no heartbeats. With a short period from the start, it could be declared down
    // before its announcement.
    let mut spec = many.seats[0].snapshot().cluster().unwrap().spec.clone();
    spec.heartbeat_period = PERIOD / 10;
    spec.node_stop_grace = GRACE;
    many.change(Change::UpdateCluster(Box::new(spec))).await;
    let seat = many.of_node(leader);
    eventually("it is down", || state(seat, worker) == NodeState::Down).await;
    assert!(began.elapsed() >= GRACE, "{:?}", began.elapsed());
    many.end().await;
}

#[tokio::test]
async fn moved_node_is_accepted_only_by_its_new_manager() {
    let (many, worker) = world().await;
    let a = &many.seats[1];
    let b = &many.seats[2];
    let mut before = Session::open(&many, a, worker).await;

    let mut after = Session::open(&many, b, worker).await;

    assert_eq!(before.end().await, Code::Aborted, "its manager sees the newer one");
    assert_eq!(code(before.beat()).await, Code::Aborted);
    assert_eq!(code(before.report(TaskId::MIN)).await, Code::Aborted);
    assert_eq!(code(after.beat()).await, Code::Ok);
    let present = b.snapshot().node(&worker).unwrap().session.clone().unwrap();
    assert_eq!((field::put_id(present.id), present.manager), (after.id.clone(), b.node));
    many.end().await;
}

#[tokio::test]
async fn a_node_that_opens_session_after_session_is_sent_away_and_changes_nothing() {
    let (mut many, worker) = world().await;
    let other = many.node(NodeRole::Worker).await;
    let seat = &many.seats[1];
    let client = DispatcherClient::new(seat.to(&many.credentials(worker, NodeRole::Worker)));
    let open = || {
        let mut client = client.clone();
        async move { code(client.session(opening())).await }
    };
    let present = || seat.snapshot().node(&worker).unwrap().session.clone().map(|it| it.id);

    // On a slow machine the attempts may take longer than the period of the limit. Then one of them
    // is accepted, so repeat the test.
    let mut rounds = 0..20;
    loop {
        assert!(rounds.next().is_some(), "never refused, or not without a change");
        // Open the sessions in parallel, because one after the other would take longer than the
        // period.
        join_all((0..session_rate_limit::MAX_SESSIONS).map(|_| open())).await;
        let before = present();
        if open().await == Code::ResourceExhausted && present() == before {
            break;
        }
    }

    Session::open(&many, seat, other).await.beat().await.unwrap();
    many.end().await;
}

#[tokio::test]
async fn work_comes_from_a_follower_and_only_its_own_node_reports_on_it() {
    let (mut many, worker) = world().await;
    let other = many.node(NodeRole::Worker).await;
    let follower = many.follower().await;
    let mut session = Session::open(&many, follower, worker).await;
    let request =
        v1::AssignmentsRequest { session_id: session.id.clone(), epoch: 1, ..Default::default() };
    let stream = session.client.assignments(request).await.unwrap();
    let mut assignments = stream.into_inner();
    let first = assignments.message().await.unwrap().unwrap();
    assert!(first.updates.is_empty());

    let id = swarm_types::IdSource::system().draw();
    follower.control().create(id, create(spec("web", 1))).await.unwrap();

    let next = timeout(SOON, assignments.message()).await.unwrap().unwrap().unwrap();
    assert!(!next.updates.is_empty() && next.applied_index > first.applied_index);
    let task = follower.snapshot().tasks().next().unwrap().id;
    let mut stranger = Session::open(&many, &many.seats[0], other).await;
    let state = || follower.snapshot().task(&task).unwrap().status.state;
    assert_eq!(code(stranger.report(task)).await, Code::PermissionDenied);
    assert_eq!(state(), TaskState::Assigned);
    assert_eq!(code(session.report(task)).await, Code::Ok);
    assert_eq!(state(), TaskState::Running, "a report is answered when it is agreed on");

    let before = follower.snapshot().applied();
    for _ in 0..10 {
        session.report(task).await.unwrap();
    }
    assert!(follower.snapshot().applied() < before + 10, "a repeated report is no log entry");
    many.end().await;
}

#[tokio::test]
async fn a_manager_that_is_behind_or_of_another_epoch_gives_no_orders() {
    let (many, worker) = world().await;
    let follower = many.follower().await;
    let client = DispatcherClient::new(follower.to(&many.credentials(worker, NodeRole::Worker)));
    let before = follower.snapshot().node(&worker).unwrap().clone();
    let ask = async |epoch, obeyed_index| {
        code(session(&client, v1::SessionRequest { epoch, obeyed_index, ..opening() })).await
    };

    assert_eq!(ask(1, 1 << 40).await, Code::FailedPrecondition);
    assert_eq!(ask(2, 0).await, Code::Aborted);

    assert_eq!(*follower.snapshot().node(&worker).unwrap(), before);
    many.end().await;
}

#[tokio::test]
async fn a_manager_without_a_quorum_sends_its_nodes_away() {
    let (mut many, worker) = world().await;
    let follower = many.follower().await.node;
    let mut session = Session::open(&many, many.of_node(follower), worker).await;
    assert!(!session.beat().await.unwrap());

    for node in many.nodes() {
        if node != follower {
            many.kill(node).await;
        }
    }
    let seat = many.of_node(follower);
    eventually("it notices", || !seat.manager.core.is_fit()).await;

    assert!(session.beat().await.unwrap(), "move");
    let request =
        v1::AssignmentsRequest { session_id: session.id.clone(), epoch: 1, ..Default::default() };
    assert_eq!(code(session.client.assignments(request)).await, Code::Unavailable);
    assert_eq!(code(session.client.session(opening())).await, Code::Unavailable);
    many.end().await;
}

#[tokio::test]
async fn a_manager_without_a_quorum_ends_the_session_of_its_own_node() {
    let (mut many, _) = world().await;
    set_heartbeat_period(&mut many, Duration::from_secs(300)).await;
    let follower = many.follower().await.node;
    let mut session = Session::open(&many, many.of_node(follower), follower).await;

    for node in many.nodes() {
        if node != follower {
            many.kill(node).await;
        }
    }

    assert_eq!(session.end().await, Code::Ok);
    many.end().await;
}

#[tokio::test]
async fn sessions_receive_settings_and_node_role() {
    let (mut many, worker) = world().await;
    let mut session = Session::open(&many, many.follower().await, worker).await;

    set_heartbeat_period(&mut many, PERIOD).await;
    session.until(|message| u128::from(message.heartbeat_period_ms) == PERIOD.as_millis()).await;

    let spec = NodeSpec { role: NodeRole::Manager, ..NodeSpec::default() };
    many.change(Change::UpdateNode(worker, spec)).await;
    let role = v1::NodeRole::Manager;
    session.until(|message| message.node.as_ref().is_some_and(|it| it.role() == role)).await;
    many.end().await;
}

#[tokio::test]
async fn sessions_receive_new_manager() {
    let (mut many, worker) = world().await;
    let follower = many.follower().await.node;
    let mut session = Session::open(&many, many.of_node(follower), worker).await;
    assert_eq!(session.managers.len(), 3);

    let node = many.node(NodeRole::Manager).await;
    many.join(node).await;
    many.admit(node).await.unwrap();

    let message = session.until(|message| message.managers.len() == 4).await;
    let received: BTreeSet<String> = message.managers.into_iter().map(|it| it.addr).collect();
    assert_eq!(received, many.seats.iter().map(Seat::addr).collect());
    many.end().await;
}

#[tokio::test]
async fn a_hostile_worker_does_not_get_the_host_name_of_another() {
    let (mut many, worker) = world().await;
    let hostile = many.node(NodeRole::Worker).await;
    let seat = &many.seats[0];
    eventually("its manager knows it", || seat.snapshot().node(&hostile).map(|_| ())).await;
    let report = async |node, hostname: &str| {
        let client = DispatcherClient::new(seat.to(&many.credentials(node, NodeRole::Worker)));
        let hostname = hostname.to_owned();
        let description = NodeDescription { hostname, ..NodeDescription::default() };
        let request = v1::SessionRequest { description: Some((&description).into()), ..opening() };
        let mut messages = session(&client, request).await.unwrap();
        let received = messages.message().await.unwrap().unwrap().node.unwrap();
        received.status.unwrap().hostname_taken
    };

    assert!(!report(worker, "db1").await);
    assert!(!report(hostile, "w1").await);
    assert!(report(hostile, "DB1").await);
    assert!(!report(worker, "db1").await, "it opens another session");
}
