//! One manager at the stated limits of Kubernetes: 5,000 simulated nodes with 150,000 tasks, and 2,000
//! services, networks, volumes and users.
//!
//! `BENCH_NODES` sets another number of nodes, and everything else grows with it. `BENCH_HEARTBEAT` sets
//! another heartbeat period than `5s`. Each phase prints its figures as soon as it ends.

mod reads;
mod workload;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use node_test::Node;
use swarm_proto::{field, v1};
use swarm_types::Service;
use swarm_types::object::service::UpdateState;
use swarm_types::spec::service::ServiceMode;
use tokio::time::{sleep, timeout};

use crate::agents::simulated::{Failure, Tally};
use crate::agents::{METRICS, join};
use crate::control::Control;
use crate::figure::{figure, note};
use crate::process::{cpu, peak_resident, resident};
use crate::{Effort, Outcome, setting};

/// The smallest cluster that has all kinds of services.
const MIN_NODES: u32 = 20;
/// Clients that create services at once.
const CLIENTS: usize = 4;
/// How long a phase may take.
const DEADLINE: Duration = Duration::from_secs(900);
/// Time between two looks at a condition.
const POLL: Duration = Duration::from_millis(250);
/// Time without a message after which the nodes have everything.
const SILENCE: Duration = Duration::from_millis(750);

pub(crate) fn run(effort: Effort) -> Outcome {
    let (nodes, idle) = match effort {
        Effort::Full => (5000, Duration::from_secs(10)),
        Effort::Smoke => (MIN_NODES, POLL),
    };
    let nodes = setting("BENCH_NODES", nodes)?.max(MIN_NODES);
    let period = std::env::var("BENCH_HEARTBEAT").unwrap_or_else(|_| "5s".to_owned());
    let node = Node::start_with(&["--metrics-addr", &format!("127.0.0.1:{METRICS}")]);
    let _ =
        node.swarm(&["init", "--availability", "drain", "--dispatcher-heartbeat", &period]).ok();
    let token = node.swarm(&["join-token", "worker", "-q"]).ok().to_owned();
    note(format_args!("large: {nodes} nodes, heartbeats at {period}, in {}", node.dir().display()));
    let cluster = Cluster { node: &node, nodes, tally: Tally::new(nodes) };
    let measure = || -> Result<(), Failure> {
        // The nodes have a thread of their own, because this one also waits for commands.
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        runtime.on_thread_start(take_priority);
        runtime.worker_threads(1).enable_all().build()?.block_on(cluster.phases(&token, idle))
    };
    node.netns().run(|| measure().map_err(|it| it.to_string()))?;
    Ok(())
}

/// Real nodes have processors of their own. If the manager could keep their thread waiting, they would miss
/// deadlines for answers that it has sent in time.
fn take_priority() {
    // On Linux, this changes only the calling thread.
    if let Err(error) = rustix::process::setpriority_process(None, -15) {
        note(format_args!("large: the nodes get no priority: {error}"));
    }
}

struct Cluster<'a> {
    node: &'a Node,
    nodes: u32,
    tally: Arc<Tally>,
}

impl Cluster<'_> {
    async fn phases(&self, token: &str, idle: Duration) -> Result<(), Failure> {
        let mut control = self.control()?;
        workload::remove_ingress(&mut control).await?;
        let nodes = self.nodes;
        let mut services = Vec::<Service>::new();
        let tasks = u64::from(nodes * workload::TASKS_PER_NODE);

        self.phase("join", async {
            join(token, 0..nodes - 1, &self.tally, drop).await?;
            self.settle_nodes(nodes - 1, 0).await
        })
        .await?;
        self.phase("ingress", async {
            workload::create_ingress(&mut control).await?;
            self.settle_nodes(nodes - 1, 0).await
        })
        .await?;
        self.phase("one_node", async {
            join(token, nodes - 1..nodes, &self.tally, drop).await?;
            self.settle(0).await
        })
        .await?;
        self.phase("deploy", async {
            let created: [Service; CLIENTS] =
                tokio::try_join!(self.deploy(0), self.deploy(1), self.deploy(2), self.deploy(3))?
                    .into();
            services.extend(created);
            self.settle(tasks).await?;
            while reads::running_tasks()? < tasks {
                sleep(POLL).await;
            }
            Ok(())
        })
        .await?;
        self.phase("idle", async {
            sleep(idle).await;
            Ok(())
        })
        .await?;
        reads::measure(self.node)?;
        self.phase("one_task", self.add_task(&mut control, &services[3], tasks)).await?;
        self.phase("update", self.roll(&mut control, &services[0], tasks + 1)).await?;
        self.restart(tasks + 1).await?;
        let down = self.node.log().matches("node is down").count();
        figure("large_nodes_declared_down", down as f64, "nodes");
        Ok(())
    }

    fn control(&self) -> Result<Control, Failure> {
        Control::of(&self.node.dir().join("state")).map_err(|it| it.to_string().into())
    }

    /// Creates the services of one of the [`CLIENTS`], and returns that with the number `first`.
    async fn deploy(&self, first: u32) -> Result<Service, Failure> {
        let mut control = self.control()?;
        let service = workload::create(&mut control, self.nodes, first).await?;
        for number in (first..workload::services(self.nodes)).step_by(CLIENTS).skip(1) {
            workload::create(&mut control, self.nodes, number).await?;
        }
        Ok(service)
    }

    /// Fails if a node without a task on the service's network gets a message.
    async fn add_task(
        &self,
        control: &mut Control,
        service: &Service,
        tasks: u64,
    ) -> Result<(), Failure> {
        let before = self.bytes();
        let replicas = workload::replicas(self.nodes, 3) + 1;
        let mode = ServiceMode::Replicated { replicas: replicas.into() };
        workload::update(control, service, |spec| spec.mode = mode).await?;
        self.settle(tasks + 1).await?;
        let recipients = self.bytes_since(&before).len();
        if recipients > replicas as usize {
            return Err(format!(
                "{recipients} nodes got a message, for a service of {replicas} tasks"
            )
            .into());
        }
        Ok(())
    }

    /// Replaces all tasks of the service, a tenth of them at a time.
    async fn roll(
        &self,
        control: &mut Control,
        service: &Service,
        tasks: u64,
    ) -> Result<(), Failure> {
        workload::update(control, service, |spec| spec.task.force_update += 1).await?;
        loop {
            sleep(POLL).await;
            let request =
                v1::GetServiceRequest { id: field::put_id(service.id), ..Default::default() };
            let listed = control.client.get_service(request).await?.into_inner().service;
            let present: Service = field::part(listed.and_then(|it| it.service), "service")?;
            if present.update_state() == Some(UpdateState::Completed) {
                return self.settle(tasks).await;
            }
        }
    }

    /// Kills the manager. The phase begins with its new process, and ends when all nodes are back.
    async fn restart(&self, tasks: u64) -> Result<(), Failure> {
        self.node.kill_daemon();
        let disconnected = self.until(|| self.tally.connected.load(Relaxed) == 0);
        timeout(DEADLINE, disconnected).await.map_err(|_| {
            format!("{:?} nodes have not noticed the end of the manager", self.tally.connected)
        })?;
        let began = self.mark(Duration::ZERO);
        self.node.start_daemon();
        figure("large_restart_socket", began.at.elapsed().as_secs_f64(), "s");
        self.finish("restart", began, self.settle(tasks)).await
    }

    async fn settle(&self, tasks: u64) -> Result<(), Failure> {
        self.settle_nodes(self.nodes, tasks).await
    }

    /// Waits until so many nodes have a session, so many tasks run, and no more messages come.
    async fn settle_nodes(&self, nodes: u32, tasks: u64) -> Result<(), Failure> {
        let tally = &self.tally;
        loop {
            let is_connected = || tally.connected.load(Relaxed) == u64::from(nodes);
            self.until(|| is_connected() && tally.running.load(Relaxed) == tasks).await;
            let before = (self.bytes(), tally.reports.load(Relaxed));
            sleep(SILENCE).await;
            if before == (self.bytes(), tally.reports.load(Relaxed)) {
                return Ok(());
            }
        }
    }

    async fn until(&self, holds: impl Fn() -> bool) {
        while !holds() {
            sleep(POLL / 5).await;
        }
    }

    async fn phase(
        &self,
        name: &str,
        work: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        self.finish(name, self.mark(cpu(self.node.pid())?), work).await
    }

    fn mark(&self, cpu: Duration) -> Mark {
        let lost_sessions = self.tally.lost_sessions.load(Relaxed);
        let failed_reports = self.tally.failed_reports.load(Relaxed);
        Mark { at: Instant::now(), cpu, bytes: self.bytes(), lost_sessions, failed_reports }
    }

    /// Does the work of a phase, and prints its figures.
    async fn finish(
        &self,
        name: &str,
        began: Mark,
        work: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        let mut work = std::pin::pin!(work);
        while timeout(Duration::from_secs(10), &mut work).await.ok().transpose()?.is_none() {
            let Tally { connected, running, lost_sessions, last_error, .. } = &*self.tally;
            let error = last_error.lock().map(|it| it.clone()).unwrap_or_default();
            note(format_args!(
                "{name}: {connected:?} nodes, {running:?} tasks, {lost_sessions:?} lost sessions {error}"
            ));
            if began.at.elapsed() > DEADLINE {
                return Err(format!("{name} has not ended within {DEADLINE:?}").into());
            }
        }
        let pid = self.node.pid();
        let bytes = self.bytes_since(&began.bytes);
        let print = |what: &str, value: f64, unit: &str| {
            figure(&format!("large_{name}_{what}"), value, unit)
        };
        print("time", began.at.elapsed().as_secs_f64(), "s");
        print("cpu", (cpu(pid)? - began.cpu).as_secs_f64(), "s");
        print("rss", resident(pid)? as f64 / 1e6, "MB");
        print("peak_rss", peak_resident(pid)? as f64 / 1e6, "MB");
        print("recipients", bytes.len() as f64, "nodes");
        print(
            "bytes_per_node",
            bytes.get(bytes.len() / 2).copied().unwrap_or_default() as f64,
            "B",
        );
        print("bytes_per_node_max", bytes.last().copied().unwrap_or_default() as f64, "B");
        let lost = self.tally.lost_sessions.load(Relaxed) - began.lost_sessions;
        print("lost_sessions", lost as f64, "sessions");
        let failed = self.tally.failed_reports.load(Relaxed) - began.failed_reports;
        print("failed_reports", failed as f64, "calls");
        Ok(())
    }

    fn bytes(&self) -> Vec<u64> {
        self.tally.bytes.iter().map(|it| it.load(Relaxed)).collect()
    }

    /// The bytes of each node that has got any, sorted.
    fn bytes_since(&self, before: &[u64]) -> Vec<u64> {
        let each = self.bytes().into_iter().zip(before).map(|(now, before)| now - before);
        let mut bytes: Vec<u64> = each.filter(|it| *it > 0).collect();
        bytes.sort_unstable();
        bytes
    }
}

/// The counters at the start of a phase.
struct Mark {
    at: Instant,
    cpu: Duration,
    bytes: Vec<u64>,
    lost_sessions: u64,
    failed_reports: u64,
}
