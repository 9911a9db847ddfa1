mod manager;

use std::sync::{Arc, Mutex};

use swarm_proto::field;
use swarm_proto::v1::assignments_message::Kind;
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{Task, TaskState, TaskStatus};
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::Code;
use tonic::transport::Endpoint;

use self::manager::{Manager, message};
use super::*;
use crate::executor::fake::{Container, Fake, World};
use crate::network::progress::Progress;
use crate::task::samples::{task, wanted};

/// Host name of managers that do not answer, as after a network failure.
const UNREACHED: &str = "unreached";
/// Host name of managers on this host that accept connections slowly.
const SLOW: &str = "slow.localhost";

/// An agent on a fake executor, with sessions over plain connections.
struct Agent {
    fake: Arc<Fake>,
    state: watch::Receiver<AgentState>,
    end: watch::Sender<Option<End>>,
    host_stops: watch::Sender<bool>,
    running: JoinHandle<()>,
    description: Arc<Mutex<NodeDescription>>,
    dir: TempDir,
}

impl Agent {
    fn start(managers: &[&Manager]) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), managers)
    }

    /// An agent on the store of an earlier one.
    fn start_in(dir: TempDir, managers: &[&Manager]) -> Self {
        Self::start_at(dir, managers.iter().map(|manager| manager.addr.clone()).collect())
    }

    fn start_at(dir: TempDir, managers: Vec<String>) -> Self {
        testkit::clock::skip_idle_time();
        let description: Arc<Mutex<NodeDescription>> = Arc::default();
        let described = Arc::clone(&description);
        let (store, stored) = Store::in_test(dir.path());
        let applied = stored.applied;
        let fake = Arc::new(Fake::new(World::default()));
        let reporter = Reporter::default();
        let (host_stops, host_stopping) = watch::channel(false);
        let (state, receiver) =
            watch::channel(AgentState::Searching { why: String::new(), managers: Vec::new() });
        let sessions = Sessions {
            dial: Box::new(|manager| {
                let lag = match manager.split(':').next() {
                    Some(UNREACHED) => Duration::MAX,
                    Some(SLOW) => 2 * NEXT_DIAL_DELAY,
                    _ => Duration::ZERO,
                };
                let addr = manager.replace(SLOW, "127.0.0.1");
                Box::pin(async move {
                    sleep(lag).await;
                    Ok(Endpoint::from_shared(format!("http://{addr}"))?.connect().await?)
                })
            }),
            describe: Box::new(move || described.lock().unwrap().clone()),
            tls: watch::channel(Default::default()).1,
            boot_id: "boot".to_owned(),
            addr: String::new(),
            managers: Managers::new(None, managers),
            worker: Worker::adopt(
                Arc::clone(&fake),
                reporter.clone(),
                store.clone(),
                stored,
                Default::default(),
            ),
            volumes: None,
            store,
            reporter,
            state,
            calls: tokio::sync::mpsc::channel(1).0,
            applied,
            held_ports: HeldPorts::default(),
            progress: Progress::default(),
            requests: Default::default(),
            images: None,
            backoff: Backoff::default(),
            host_stops: host_stopping,
            present: watch::Sender::default(),
        };
        let (end, ended) = watch::channel(None);
        let running = tokio::spawn(sessions.run(ended));
        Self { fake, state: receiver, end, host_stops, running, description, dir }
    }

    async fn connected_to(&mut self, to: &Manager) {
        let there = |state: &AgentState| match state {
            AgentState::Connected { manager, .. } => *manager == to.addr,
            AgentState::Searching { .. }
            | AgentState::Removed { .. }
            | AgentState::Failed { .. }
            | AgentState::Stopped => false,
        };
        let reached = timeout(Duration::from_secs(20), self.state.wait_for(there)).await;
        assert!(reached.is_ok(), "not connected to {}", to.addr);
    }

    /// Makes the node leave the cluster, which removes its tasks.
    async fn leave(self) {
        self.end.send_replace(Some(End::Leave));
        timeout(Duration::from_secs(10), self.running).await.unwrap().unwrap();
        assert!(self.fake.0.borrow().containers.is_empty(), "{:?}", self.fake.0.borrow());
        assert_eq!(*self.state.borrow(), AgentState::Stopped);
    }

    /// Stops the agent and returns its store for the next agent.
    async fn stop(self) -> TempDir {
        self.end.send_replace(Some(End::Stop));
        timeout(Duration::from_secs(10), self.running).await.unwrap().unwrap();
        assert_eq!(*self.state.borrow(), AgentState::Stopped);
        assert_eq!(self.fake.0.receiver_count(), 0, "no runner is left");
        Store::let_go().await;
        self.dir
    }
}

fn plain(slot: u64) -> Task {
    task(slot, |_| {})
}

#[tokio::test(start_paused = true)]
async fn assignments_are_carried_out_and_reported() {
    let web = plain(1);
    let manager = Manager::start(&[&web]).await;
    let agent = Agent::start(&[&manager]);

    manager.until(|recorded| recorded.reports.contains(&(web.id, TaskState::Running))).await;
    let ended = [wanted(&web, TaskState::Shutdown)];
    manager.send(message(Kind::Incremental, 11, "1", "2", &ended)).await;
    manager.until(|recorded| recorded.reports.contains(&(web.id, TaskState::Shutdown))).await;

    manager.until(|recorded| recorded.heartbeats >= 3).await;
    let recorded = manager.recorded.borrow().clone();
    let states: Vec<TaskState> = recorded.reports.iter().map(|(_, state)| *state).collect();
    assert!(states.is_sorted(), "{states:?}");
    assert_eq!((recorded.sessions.len(), recorded.streams), (1, 1));
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn task_starts_beside_an_unreadable_item_of_70_mib() {
    let web = plain(1);
    let api = plain(2);
    let manager = Manager::start(&[&web]).await;
    let agent = Agent::start(&[&manager]);
    manager.until(|recorded| recorded.reports.contains(&(web.id, TaskState::Running))).await;
    let mut large = message(Kind::Incremental, 11, "1", "2", std::slice::from_ref(&api));
    large.templates.push(Default::default());
    large.templates[0].service_annotations.get_or_insert_default().name = "x".repeat(70 << 20);

    manager.send(large).await;

    manager.until(|recorded| recorded.reports.contains(&(api.id, TaskState::Running))).await;
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn stop_notice_names_host_or_daemon() {
    let web = plain(1);
    let manager = Manager::start(&[&web]).await;
    let agent = Agent::start(&[&manager]);
    manager.until(|recorded| recorded.reports.contains(&(web.id, TaskState::Running))).await;

    agent.host_stops.send_replace(true);
    manager.until(|recorded| recorded.notices == [StopNotice::Host]).await;
    manager.hang_up();
    manager.until(|recorded| recorded.notices.len() == 2).await;
    manager.change(|recorded| recorded.refuses_notice = true);
    agent.end.send_replace(Some(End::StopDaemon));
    timeout(Duration::from_secs(10), agent.running).await.unwrap().unwrap();

    let notices = manager.recorded.borrow().notices.clone();
    assert_eq!(notices, [StopNotice::Host, StopNotice::Host, StopNotice::Daemon]);
    assert_eq!(agent.fake.count("stop", &web), 0);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_leaves_ends_its_tasks_first() {
    let web = plain(1);
    let manager = Manager::start(&[&web]).await;
    let agent = Agent::start(&[&manager]);
    manager.until(|recorded| recorded.reports.contains(&(web.id, TaskState::Running))).await;

    let fake = Arc::clone(&agent.fake);
    agent.leave().await;

    assert_eq!((fake.count("stop", &web), fake.count("remove", &web)), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_removed_ends_its_tasks_and_asks_no_more() {
    let web = plain(1);
    let manager = Manager::start(&[&web]).await;
    let mut agent = Agent::start(&[&manager]);
    manager.until(|recorded| recorded.reports.contains(&(web.id, TaskState::Running))).await;

    manager.change(|recorded| recorded.removed = true);
    manager.hang_up();

    let removed = |state: &AgentState| matches!(state, AgentState::Removed { .. });
    timeout(Duration::from_secs(20), agent.state.wait_for(removed)).await.unwrap().unwrap();
    agent.fake.until(|world| world.containers.is_empty()).await;
    assert_eq!(manager.recorded.borrow().sessions.len(), 2);
    agent.stop().await;
}

/// The tasks keep their grace period, but the caller of `leave` does not wait for its end.
#[tokio::test(start_paused = true)]
async fn a_removed_node_that_leaves_while_its_tasks_end_leaves_none_behind() {
    let web = task(1, |task| {
        if let TaskRuntime::Container(container) = &mut task.runtime {
            container.stop_grace_period = Duration::from_secs(1);
        }
    });
    let manager = Manager::start(&[&web]).await;
    let agent = Agent::start(&[&manager]);
    manager.until(|recorded| recorded.reports.contains(&(web.id, TaskState::Running))).await;
    agent.fake.change(|world| {
        world.stubborn.insert(web.id);
    });

    manager.change(|recorded| recorded.removed = true);
    manager.hang_up();
    agent.fake.until(|world| world.count("stop", web.id) == 1).await;

    agent.leave().await;
}

#[tokio::test(start_paused = true)]
async fn lost_session_reopens_and_resends_statuses() {
    let web = plain(1);
    let manager = Manager::start(&[&web]).await;
    let agent = Agent::start(&[&manager]);
    manager.until(|recorded| recorded.reports.contains(&(web.id, TaskState::Running))).await;

    manager.change(|recorded| recorded.reports.clear());
    manager.hang_up();

    manager.until(|recorded| recorded.reports.contains(&(web.id, TaskState::Running))).await;
    let sessions = manager.recorded.borrow().sessions.clone();
    let stated = sessions.iter().map(|session| (session.epoch, session.obeyed_index));
    assert_eq!(stated.collect::<Vec<_>>(), [(0, 0), (1, 10)]);
    assert_eq!(agent.fake.count("start", &web), 1, "the task went on");
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_gap_reopens_the_assignments_and_not_the_session() {
    let web = plain(1);
    let late = plain(2);
    let manager = Manager::start(&[&web]).await;
    let agent = Agent::start(&[&manager]);
    manager.until(|recorded| recorded.reports.contains(&(web.id, TaskState::Running))).await;

    manager.change(|recorded| recorded.tasks.push(late.clone()));
    let ended = [wanted(&web, TaskState::Shutdown)];
    manager.send(message(Kind::Incremental, 12, "5", "6", &ended)).await;

    manager.until(|recorded| recorded.reports.contains(&(late.id, TaskState::Running))).await;
    let recorded = manager.recorded.borrow().clone();
    assert_eq!((recorded.sessions.len(), recorded.streams), (1, 2));
    assert_eq!(agent.fake.get(&web), Some(Container::Running), "the gap was not applied");
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_superseded_session_is_replaced_by_another() {
    let web = plain(1);
    let manager = Manager::start(&[&web]).await;
    manager.change(|recorded| recorded.refusals = vec![Code::Aborted]);

    let agent = Agent::start(&[&manager]);

    manager.until(|recorded| recorded.reports.contains(&(web.id, TaskState::Running))).await;
    assert_eq!(manager.recorded.borrow().sessions.len(), 2);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_report_is_repeated_until_it_is_committed() {
    let web = plain(1);
    let manager = Manager::start(&[&web]).await;
    manager.change(|recorded| recorded.refusals = vec![Code::Unavailable, Code::ResourceExhausted]);

    let agent = Agent::start(&[&manager]);

    manager.until(|recorded| recorded.reports.contains(&(web.id, TaskState::Running))).await;
    assert_eq!(manager.recorded.borrow().sessions.len(), 1);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn move_request_switches_manager() {
    let web = plain(1);
    let first = Manager::start(&[&web]).await;
    let second = Manager::start(&[&web]).await;
    let mut agent = Agent::start(&[&first, &second]);
    agent.connected_to(&first).await;
    first.until(|recorded| recorded.reports.contains(&(web.id, TaskState::Running))).await;

    first.change(|recorded| recorded.unfit = true);

    agent.connected_to(&second).await;
    second.until(|recorded| recorded.reports.contains(&(web.id, TaskState::Running))).await;
    assert_eq!(agent.fake.count("start", &web), 1);
    agent.stop().await;
}

/// A second wait for the same manager would be too long: the managers would declare the node down.
#[tokio::test(start_paused = true)]
async fn a_manager_that_falls_silent_is_left_for_another_at_once() {
    let web = plain(1);
    let first = Manager::start(&[&web]).await;
    let second = Manager::start(&[&web]).await;
    let mut agent = Agent::start(&[&first, &second]);
    first.until(|recorded| recorded.heartbeats > 0).await;

    first.change(|recorded| recorded.silent = true);

    agent.connected_to(&second).await;
    assert_eq!(first.recorded.borrow().sessions.len(), 1);
    agent.stop().await;
}

/// The managers declare a node down after six seconds.
#[tokio::test(start_paused = true)]
async fn managers_that_are_not_reached_keep_no_other_waiting() {
    let web = plain(1);
    let there = Manager::start(&[&web]).await;
    let lost = [1, 2].map(|port| format!("{UNREACHED}:{port}"));
    let began = Instant::now();

    let known = lost.into_iter().chain([there.addr.clone()]).collect();
    let mut agent = Agent::start_at(tempfile::tempdir().unwrap(), known);

    agent.connected_to(&there).await;
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
    agent.stop().await;
}

/// With such short heartbeats, the managers would declare the node down during one pause of
/// seconds.
#[tokio::test(start_paused = true)]
async fn short_heartbeat_period_retries_often() {
    let manager = Manager::start(&[]).await;
    let agent = Agent::start(&[&manager]);
    manager.until(|recorded| recorded.heartbeats > 0).await;

    manager.change(|recorded| recorded.unfit = true);

    manager.until(|recorded| recorded.sessions.len() > 25).await;
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_manager_serves_when_a_fast_one_is_not_fit() {
    let web = plain(1);
    let slow = Manager::start(&[&web]).await;
    let fast = Manager::start(&[]).await;
    fast.change(|recorded| recorded.unfit = true);

    let behind = slow.addr.replace("127.0.0.1", SLOW);
    let agent = Agent::start_at(tempfile::tempdir().unwrap(), vec![behind, fast.addr.clone()]);

    slow.until(|recorded| recorded.reports.contains(&(web.id, TaskState::Running))).await;
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn refused_connection_is_reported() {
    let agent = Agent::start_at(tempfile::tempdir().unwrap(), vec!["127.0.0.1:1".to_owned()]);

    let recorded = |state: &AgentState| match state {
        AgentState::Searching { why, .. } => why.contains("connect: Connection refused"),
        _ => false,
    };
    let waited =
        timeout(Duration::from_secs(20), agent.state.clone().wait_for(recorded)).await.is_ok();
    assert!(waited, "{:?}", agent.state.borrow());
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn session_publishes_manager_list() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = Store::in_test(dir.path());
    let mut managers = Managers::new(None, vec!["old:1".to_owned()]);
    let state = watch::Sender::new(AgentState::Stopped);
    let next = v1::ManagerAddress { node: vec![1], addr: "next:1".to_owned() };
    let recorded = v1::SessionMessage { managers: vec![next], ..v1::SessionMessage::default() };

    learn("old:1", recorded, &mut managers, &state, &store);

    assert_eq!(state.borrow().managers(), ["next:1"]);
}

#[tokio::test(start_paused = true)]
async fn orders_of_a_manager_that_lags_are_not_obeyed() {
    let web = plain(1);
    let manager = Manager::start(&[&web]).await;
    let agent = Agent::start(&[&manager]);
    manager.until(|recorded| recorded.reports.contains(&(web.id, TaskState::Running))).await;

    manager.change(|recorded| {
        recorded.index = 9;
        recorded.tasks = Vec::new();
    });
    manager.hang_up();
    manager.until(|recorded| recorded.sessions.len() >= 3).await;

    assert_eq!(agent.fake.get(&web), Some(Container::Running));
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn tasks_go_on_without_any_fit_manager() {
    let web = plain(1);
    let manager = Manager::start(&[&web]).await;
    let mut agent = Agent::start(&[&manager]);
    manager.until(|recorded| recorded.reports.contains(&(web.id, TaskState::Running))).await;

    manager.change(|recorded| recorded.unfit = true);
    manager.hang_up();

    let lost =
        |state: &AgentState| matches!(state, AgentState::Searching { why, .. } if !why.is_empty());
    timeout(Duration::from_secs(20), agent.state.wait_for(lost)).await.unwrap().unwrap();
    assert_eq!(agent.fake.get(&web), Some(Container::Running));
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn restarted_agent_reports_applied_epoch_and_rejects_older_assignments() {
    let web = plain(1);
    let manager = Manager::start(&[&web]).await;
    let agent = Agent::start(&[&manager]);
    manager.until(|recorded| recorded.reports.contains(&(web.id, TaskState::Running))).await;
    let dir = agent.stop().await;

    manager.change(|recorded| {
        recorded.index = 9;
        recorded.tasks = Vec::new();
    });
    let agent = Agent::start_in(dir, &[&manager]);
    agent.fake.set(&web, Container::Running);
    manager.until(|recorded| recorded.sessions.len() >= 3).await;

    let recorded = manager.recorded.borrow().clone();
    assert_eq!(recorded.sessions[1].obeyed_index, 10);
    assert_eq!(agent.fake.get(&web), Some(Container::Running), "not ended by an older assignment");
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn changed_description_is_sent_in_same_session() {
    let manager = Manager::start(&[]).await;
    let mut agent = Agent::start(&[&manager]);
    agent.connected_to(&manager).await;

    agent.description.lock().unwrap().hostname = "renamed".to_owned();

    let renamed = |recorded: &v1::NodeDescription| recorded.hostname == "renamed";
    manager.until(|recorded| recorded.descriptions.iter().any(renamed)).await;
    manager.until(|recorded| recorded.sessions.len() == 1).await;
    agent.stop().await;
}
