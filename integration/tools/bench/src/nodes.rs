//! Many real nodes with one service on an overlay network and a published port.
//!
//! `BENCH_NODES` sets the number of nodes, and `BENCH_HEARTBEAT` the heartbeat period. The baseline
//! for CPU time is the same service on a single node. That node runs only 30 tasks, because a task
//! costs more on a node with hundreds of tasks.
//!
//! `BENCH_OVERLAY=0` is the control run: the large cluster's service gets no overlay and no published
//! port. It measures the overhead of running all nodes on one kernel.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use netns_test::Cluster;
use swarm_client::{Client, Consistency, TaskFilter};
use swarm_types::object::node::NodeState;
use swarm_types::{NodeId, Task, TaskId, TaskState};
use testkit::{Wait, wanted};
use tokio::runtime::{Builder, Runtime};

use crate::dev_cluster::{cpu, swarm};
use crate::figure::{figure, note};
use crate::process::machine_cpu;
use crate::{Effort, Outcome, Result, setting};

const MANAGERS: usize = 3;
const PORT: u16 = 8080;
/// Longest time of one phase.
const DEADLINE: Duration = Duration::from_secs(1200);
/// Time between two lists of all tasks. Their cost counts as CPU time of the cluster.
const PAUSE: Duration = Duration::from_millis(500);
/// Time for the work that follows the last start: other nodes apply it, and old tasks are removed.
/// The same window follows each phase, and is also the length of the idle measurement.
const AFTERMATH: Duration = Duration::from_secs(3);

pub(crate) fn run(effort: Effort) -> Outcome {
    let (nodes, per_node, alone) = match effort {
        Effort::Full => (50, 10, 30),
        Effort::Smoke => (5, 1, 1),
    };
    let nodes = usize::try_from(setting("BENCH_NODES", nodes)?.max(5))?;
    let tasks = nodes * per_node;
    let has_overlay = setting("BENCH_OVERLAY", 1)? != 0;
    note(format_args!("nodes: {nodes} nodes with {tasks} tasks; one node with {alone}"));
    let (deploy, update) = {
        let one = Rig::up("nodes_one", 1, 0)?;
        (one.deploy(alone, true)?, one.update(alone)?)
    };
    let rig = Rig::up("nodes", MANAGERS, nodes - MANAGERS)?;
    figure("nodes_deploy_cpu_to_one_node", rig.deploy(tasks, has_overlay)? / deploy, "ratio");
    rig.idle()?;
    figure("nodes_update_cpu_to_one_node", rig.update(tasks)? / update, "ratio");
    rig.phase("one_more_task", 1, || {
        swarm(&rig.cluster, "m1", &format!("service scale --detach web={}", tasks + 1))?;
        rig.await_tasks("m1", tasks + 1, |_| true)
    })?;

    let mut lost = BTreeSet::new();
    let workers: Vec<String> = (1..=nodes / 5).map(|number| format!("w{number}")).collect();
    rig.lose("workers_lost", &workers, "m1", tasks + 1, &mut lost)?;
    let leader = rig.cluster.leader("m1").ok_or("the cluster has no leader")?;
    let other = if leader == "m1" { "m2" } else { "m1" };
    rig.lose("leader_lost", &[leader], other, tasks + 1, &mut lost)?;
    let wrong = rig.wrongly_down(&lost);
    figure("nodes_wrongly_down", wrong as f64, "nodes");
    if wrong == 0 { Ok(()) } else { Err("running nodes were declared down".into()) }
}

/// A cluster, removed when dropped. `name` begins the names of its figures.
struct Rig {
    name: &'static str,
    cluster: Cluster,
    runtime: Runtime,
}

impl Rig {
    fn up(name: &'static str, managers: usize, workers: usize) -> Result<Self> {
        let start = Instant::now();
        let cluster = Cluster::of(u8::try_from(managers)?, u8::try_from(workers)?);
        figure(&format!("{name}_join"), start.elapsed().as_secs_f64(), "s");
        if let Ok(period) = std::env::var("BENCH_HEARTBEAT") {
            swarm(&cluster, "m1", &format!("update --dispatcher-heartbeat {period}"))?;
        }
        cluster.load_image();
        swarm(&cluster, "m1", "network create --driver overlay --subnet 10.9.0.0/20 back")?;
        Ok(Self { name, cluster, runtime: Builder::new_current_thread().enable_all().build()? })
    }

    /// Prints the time of `work`, and returns its CPU time per task in milliseconds.
    fn phase(&self, phase: &str, tasks: usize, work: impl FnOnce() -> Outcome) -> Result<f64> {
        let start = Instant::now();
        let before = cpu(&self.cluster)?;
        let machine = machine_cpu()?;
        work().map_err(|error| format!("{phase}: {error}"))?;
        figure(&format!("{}_{phase}", self.name), start.elapsed().as_secs_f64(), "s");
        sleep(AFTERMATH);
        let each = (cpu(&self.cluster)? - before).as_secs_f64() * 1e3 / tasks.max(1) as f64;
        figure(&format!("{}_{phase}_cpu_per_task", self.name), each, "ms");
        // This includes the kernel's threads, which belong to no cgroup of the cluster.
        let machine = (machine_cpu()? - machine) / tasks.max(1) as f64;
        figure(&format!("{}_{phase}_machine_cpu_per_task", self.name), machine, "ms");
        Ok(each)
    }

    fn deploy(&self, tasks: usize, has_overlay: bool) -> Result<f64> {
        let networks = has_overlay.then(|| format!("--network back --publish {PORT}:80"));
        let networks = networks.unwrap_or_default();
        let line = format!(
            "service create --detach --name web --replicas {tasks} {networks} \
             --stop-signal SIGKILL --update-monitor 1s --update-parallelism {} busybox:test httpd -f",
            (tasks / 10).max(1)
        );
        self.phase("deploy", tasks, || {
            swarm(&self.cluster, "m1", &line)?;
            self.await_tasks("m1", tasks, |_| true)?;
            if has_overlay { self.await_port() } else { Ok(()) }
        })
    }

    /// Replaces all tasks, a tenth at a time.
    fn update(&self, tasks: usize) -> Result<f64> {
        let old: BTreeSet<TaskId> =
            self.running(&self.client("m1"))?.iter().map(|it| it.id).collect();
        self.phase("update", tasks, || {
            swarm(&self.cluster, "m1", "service update --detach --env-add VERSION=2 web")?;
            self.await_tasks("m1", tasks, |task| !old.contains(&task.id))
        })
    }

    fn idle(&self) -> Outcome {
        let start = Instant::now();
        let before = cpu(&self.cluster)?;
        sleep(AFTERMATH);
        let used = cpu(&self.cluster)? - before;
        figure("nodes_idle_cpu", used.as_secs_f64() / start.elapsed().as_secs_f64(), "cores");
        Ok(())
    }

    /// Cuts the power of nodes and adds them to `lost`. Waits until `via` lists all tasks elsewhere.
    fn lose(
        &self,
        phase: &str,
        names: &[String],
        via: &str,
        tasks: usize,
        lost: &mut BTreeSet<NodeId>,
    ) -> Outcome {
        let client = self.client(via);
        let nodes = || self.runtime.block_on(client.nodes(Consistency::Stale)).map(|it| it.value);
        let named = nodes()?.into_iter().filter(|it| names.contains(&it.description.hostname));
        lost.extend(named.map(|it| it.id));
        let is_lost = |task: &Task| task.node.is_some_and(|node| lost.contains(&node));
        let moving = self.running(&client)?.iter().filter(|task| is_lost(task)).count();
        self.phase(phase, moving, || {
            let _ = self.cluster.dev(&["kill", "--all", &names.join(",")]).ok();
            until("the lost nodes are down", || {
                let is_down = |state| state == NodeState::Down;
                Ok(nodes()?.iter().all(|it| !lost.contains(&it.id) || is_down(it.status.state)))
            })?;
            self.await_tasks(via, tasks, |task| !is_lost(task))
        })?;
        Ok(())
    }

    /// How often a leader has declared a node down that is not in `lost`. Lists could miss a short time.
    fn wrongly_down(&self, lost: &BTreeSet<NodeId>) -> usize {
        let is_wrong = |line: &&str| {
            line.contains("node is down") && !lost.iter().any(|node| line.contains(node.as_str()))
        };
        let of_manager = |number: usize| {
            let log = self.cluster.dev(&["logs", &format!("m{number}")]);
            log.ok().lines().filter(is_wrong).count()
        };
        (1..=MANAGERS).map(of_manager).sum()
    }

    fn client(&self, node: &str) -> Client {
        let status = self.cluster.status(node);
        let _inside = self.runtime.enter();
        Client::unix(Path::new(status["Socket"].as_str().unwrap_or_default()))
    }

    fn running(&self, client: &Client) -> Result<Vec<Task>> {
        let all = TaskFilter::default();
        let mut tasks = self.runtime.block_on(client.tasks(&all, Consistency::Stale))?.value;
        tasks.retain(|task| task.wanted() && task.status.state == TaskState::Running);
        Ok(tasks)
    }

    fn await_tasks(&self, via: &str, count: usize, counts: impl Fn(&Task) -> bool) -> Outcome {
        let client = self.client(via);
        until(&format!("{count} tasks run"), || {
            Ok(self.running(&client)?.iter().filter(|task| counts(task)).count() == count)
        })
    }

    /// Waits until the published port accepts a connection on every node.
    fn await_port(&self) -> Outcome {
        for node in self.cluster.dev(&["status", "--format", "json"]).objects() {
            let name = node["Name"].as_str().unwrap_or_default();
            let address: Ipv4Addr = node["Address"].as_str().unwrap_or_default().parse()?;
            let netns = self.cluster.netns(name);
            until(&format!("the port answers on {name}"), || {
                Ok(netns.run(|| TcpStream::connect_timeout(&(address, PORT).into(), PAUSE).is_ok()))
            })?;
        }
        Ok(())
    }
}

/// Waits until `is_done` returns true. Errors count as false, because the leader may be lost.
fn until(what: &str, is_done: impl Fn() -> Result<bool>) -> Outcome {
    let look = || wanted(is_done(), |it| matches!(it, Ok(true))).map(drop);
    Ok(Wait::at_most(DEADLINE).every(PAUSE).try_until(what, look)?)
}
