//! Reads the cluster through whichever manager answers, and waits until the next daemon may restart.

use std::collections::VecDeque;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use swarm_client::Consistency::Linearizable;
use swarm_client::{Client, ClientError, Managers, Standing, TaskFilter};
use swarm_types::object::node::NodeState;
use swarm_types::problem::{Problem, ProblemKind};
use swarm_types::{Node, NodeId, SessionId, Task, Volume};
use tokio::time::{Instant, sleep, timeout};

use super::POLL;
use super::plan::{self, Member, Obstacle, Rank, Rollout, Step, View, Work};
use crate::cmd::node::add;
use crate::output::Printer;

/// How long one manager may take for a view.
const VIEW_DEADLINE: Duration = Duration::from_secs(20);
/// How long the first view may fail. An interrupted command may have left a manager restarting.
const START_DEADLINE: Duration = Duration::from_secs(10);
/// How long nodes and managers may take to return.
const NODE_DEADLINE: Duration = Duration::from_secs(120);
/// How long an update, a volume operation or a missing member may delay one node.
const WORK_DEADLINE: Duration = Duration::from_secs(600);
/// Nodes must stay ready for this many heartbeat periods between two restarts. In that time all leases are
/// renewed, and the managers notice a daemon that has crashed.
const STEADY_PERIODS: u32 = 3;

/// Connections to managers. The first one has answered last.
#[derive(Default)]
pub(super) struct Cluster(VecDeque<Client>);

impl Cluster {
    pub(super) fn add(&mut self, client: Client) {
        self.0.push_back(client);
    }

    /// The cluster's name, from the manager that has answered last.
    pub(super) async fn name(&self) -> anyhow::Result<String> {
        add::cluster::name(self.0.front().context("no manager")?).await
    }

    async fn view(&mut self) -> anyhow::Result<View> {
        let mut failure = anyhow!("none of the hosts is a manager");
        for _ in 0..self.0.len() {
            let Some(client) = self.0.front() else { break };
            failure = match timeout(VIEW_DEADLINE, observe(client)).await {
                Ok(Ok(view)) => return Ok(view),
                Ok(Err(error)) => error.into(),
                Err(late) => late.into(),
            };
            self.0.rotate_left(1);
        }
        Err(failure)
    }

    pub(super) async fn first_view(&mut self) -> anyhow::Result<View> {
        let deadline = Instant::now() + START_DEADLINE;
        loop {
            let view = self.view().await;
            if view.is_ok() || Instant::now() >= deadline {
                return view.context(
                    "cannot read the cluster (choose its --context, or name its managers' hosts)",
                );
            }
            sleep(POLL).await;
        }
    }

    /// Returns the node to upgrade now, or `None` at the end, with the view that shows it.
    pub(super) async fn await_turn(
        &mut self,
        rollout: &Rollout,
        out: &mut Printer,
    ) -> anyhow::Result<(View, Option<NodeId>)> {
        let start = Instant::now();
        let mut last_work = start;
        let mut steady: Option<(Vec<SessionId>, Instant)> = None;
        let mut shown = String::new();
        loop {
            let now = Instant::now();
            let mut steady_time = Duration::ZERO;
            let obstacle = match self.view().await.map(|view| (plan::next(&view, rollout), view)) {
                Ok((Step::Proceed(next), view)) => {
                    let sessions = view.sessions(&rollout.upgraded);
                    steady.take_if(|(earlier, _)| *earlier != sessions);
                    let (_, since) = steady.get_or_insert((sessions, now));
                    steady_time = view.heartbeat_period.saturating_mul(STEADY_PERIODS);
                    if now - *since >= steady_time {
                        return Ok((view, next));
                    }
                    Obstacle::Unsteady
                }
                Ok((Step::Wait(obstacle), _)) => obstacle,
                Err(error) => Obstacle::NoManager(format!("{error:#}")),
            };
            let is_in_time = if matches!(obstacle, Obstacle::Work(_)) {
                last_work = now;
                now - start < WORK_DEADLINE
            } else {
                now - last_work < NODE_DEADLINE.saturating_add(steady_time)
            };
            ensure!(is_in_time, "the upgrade has stopped: {obstacle}: {}", obstacle.advice());
            if obstacle != Obstacle::Unsteady {
                steady = None;
                if shown != obstacle.to_string() {
                    shown = obstacle.to_string();
                    out.note(format_args!("Waiting: {shown}"));
                }
            }
            sleep(POLL).await;
        }
    }
}

async fn observe(client: &Client) -> Result<View, ClientError> {
    let all = client.nodes(Linearizable).await?.value;
    let managers = client.managers().await?;
    let tasks = client.tasks(&TaskFilter::default(), Linearizable).await?.value;
    let mut nodes: Vec<Member> = all.iter().map(|it| member(it, &all, &managers, &tasks)).collect();
    nodes.sort_by(|a, b| a.name.cmp(&b.name));

    let ids: Vec<NodeId> = all.iter().map(|node| node.id).collect();
    // A node without its daemon would send requests to the tasks that an update has stopped.
    let everywhere = |what| Work { what, nodes: ids.clone() };
    let mut work = Vec::from_iter(rollouts(client).await?.into_iter().map(everywhere));
    let volumes = client.cluster_volumes(Linearizable).await?.value;
    work.extend(volumes.iter().filter_map(|it| volume_work(&it.volume, &ids)));
    work.extend(client.problems().await?.iter().filter_map(|it| missing_member(it, &ids)));

    let heartbeat_period = client.cluster().await?.spec.heartbeat_period;
    Ok(View { nodes, work, heartbeat_period })
}

fn member(node: &Node, all: &[Node], managers: &Managers, tasks: &[Task]) -> Member {
    let own = tasks.iter().filter(|task| task.node == Some(node.id) && task.wanted());
    Member {
        id: node.id,
        name: node.reference(all),
        address: node.user_addr(),
        rank: match managers.standing(node) {
            Some(Standing::Unreachable) => Rank::UnreachableManager,
            None => Rank::Worker,
            Some(Standing::Reachable) => Rank::Follower,
            Some(Standing::Leader) => Rank::Leader,
        },
        is_ready: node.status.state == NodeState::Ready,
        session: node.session.as_ref().map(|it| it.id),
        version: node.description.engine_version.parse().ok(),
        lease: own.filter_map(Task::lease).min(),
    }
}

/// A line for each deployment and each service update in progress.
async fn rollouts(client: &Client) -> Result<Vec<String>, ClientError> {
    let mut lines = Vec::new();
    for stack in client.stacks().await?.keys() {
        let deployments = client.deployments(stack, Linearizable).await?.value;
        if deployments.iter().any(|it| it.state.is_active()) {
            lines.push(format!("stack {stack} is being deployed"));
        }
    }
    for row in client.services(Linearizable).await?.value {
        if row.service.is_updating() {
            lines.push(format!("service {} is being updated", row.service.spec.annotations.name));
        }
    }
    Ok(lines)
}

/// Standby rounds don't count: they may follow each other without a pause, and the next one makes up for a
/// failed one.
fn volume_work(volume: &Volume, all: &[NodeId]) -> Option<Work> {
    let operation = volume.activity.operation.as_ref()?;
    let what =
        format!("the {} of volume {} is in progress", operation.kind.as_str(), volume.name());
    // The switch stops tasks, and needs the managers.
    let nodes = if operation.kind.switches_copy() {
        all.to_vec()
    } else {
        volume.node.into_iter().chain([operation.node]).collect()
    };
    Some(Work { what, nodes })
}

/// A daemon that does not return would take another member away, except on the missing member's own node.
fn missing_member(problem: &Problem, all: &[NodeId]) -> Option<Work> {
    if problem.kind != ProblemKind::DisruptionBudget || !problem.key.ends_with("/budget") {
        return None;
    }
    let cause = problem.cause.as_deref().unwrap_or_default();
    let others = all.iter().filter(|node| !cause.starts_with(&format!("node/{node}")));
    let what = format!("service {} cannot spare another member", problem.object);
    Some(Work { what, nodes: others.copied().collect() })
}
