//! The cluster as the page shows it: the state of each task and service in one word.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use swarm_client::{Client, ClientError, Consistency, Managers, ServiceRow, Standing, TaskFilter};
use swarm_types::convergence::{LAST_TRY, reasons};
use swarm_types::object::node::NodeState;
use swarm_types::object::service::UpdateState;
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::text::natural_cmp;
use swarm_types::{Node, NodeId, ServiceId, Task, TaskId, TaskState, Timestamp};

/// How long a task has to run after a failure of its slot, until the slot no longer counts as failing.
/// A service that fails again and again would look healthy between two failures otherwise.
pub(crate) const RECOVERY: Duration = Duration::from_secs(10);

/// The objects of the cluster at one time, as the manager of this node has them.
#[derive(Debug, Default)]
pub(crate) struct Cluster {
    /// By stack and name.
    pub(crate) services: Vec<ServiceRow>,
    /// By host name.
    pub(crate) nodes: Vec<Node>,
    pub(crate) managers: Managers,
    /// With the history of each slot.
    pub(crate) tasks: HashMap<TaskId, Task>,
    /// Why tasks do not run.
    pub(crate) reasons: BTreeMap<TaskId, String>,
    /// Whether a task has not run for [`RECOVERY`] yet.
    pub(crate) recovers: bool,
    /// The tasks that the page shows, by service and slot.
    of_service: HashMap<ServiceId, Vec<(TaskId, Look)>>,
    /// The same tasks by node. Unassigned tasks have the key `None`.
    on_node: HashMap<Option<NodeId>, Vec<(TaskId, Look)>>,
}

/// State of a task for the page.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Look {
    Running,
    /// It has a node and does not run yet.
    Starting,
    /// No node was found yet.
    Waiting,
    /// It runs, and its health check fails.
    Unhealthy,
    /// It failed, or has replaced a failed task since less than [`RECOVERY`].
    Failing,
    Stopping,
}

/// State of a service for the page.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Health {
    Good,
    /// Some tasks start, or an update replaces them.
    Changing,
    /// It does not get better by itself, as far as the managers know.
    Bad,
}

/// Progress of an update or a rollback: replaced tasks, and all of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct UpdateProgress {
    pub(crate) replaced: u64,
    pub(crate) all: u64,
    pub(crate) goes_back: bool,
}

impl Look {
    pub(crate) const ALL: [Self; 6] = [
        Self::Running,
        Self::Starting,
        Self::Waiting,
        Self::Unhealthy,
        Self::Failing,
        Self::Stopping,
    ];

    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Starting => "starting",
            Self::Waiting => "waiting",
            Self::Unhealthy => "unhealthy",
            Self::Failing => "failing",
            Self::Stopping => "stopping",
        }
    }

    /// Its class in the style sheet, short because there may be thousands.
    pub(crate) const fn class(self) -> &'static str {
        match self {
            Self::Running => "u",
            Self::Starting => "b",
            Self::Waiting => "w",
            Self::Unhealthy => "h",
            Self::Failing => "f",
            Self::Stopping => "e",
        }
    }
}

impl Cluster {
    /// Reads the replica of the manager, so it also works without a leader.
    pub(crate) async fn read(client: &Client) -> Result<Self, ClientError> {
        let stale = Consistency::Stale;
        let filter = TaskFilter::default();
        let (services, nodes, tasks, managers) = tokio::try_join!(
            client.services(stale),
            client.nodes(stale),
            client.tasks(&filter, stale),
            client.managers(),
        )?;
        Ok(Self::new(services.value, nodes.value, tasks.value, managers, Timestamp::now()))
    }

    pub(crate) fn new(
        mut services: Vec<ServiceRow>,
        mut nodes: Vec<Node>,
        tasks: Vec<Task>,
        managers: Managers,
        now: Timestamp,
    ) -> Self {
        services.sort_by(|a, b| {
            // Services without a stack come last.
            let key = |it: &ServiceRow| stack(it).is_empty();
            let by_stack = key(a).cmp(&key(b)).then_with(|| natural_cmp(stack(a), stack(b)));
            by_stack.then_with(|| natural_cmp(name(a), name(b)))
        });
        nodes.sort_by(|a, b| natural_cmp(host(a), host(b)).then(a.id.cmp(&b.id)));
        let reasons =
            reasons(&tasks).into_iter().map(|(id, why)| (id, short_error(&why).to_owned()));
        let mut reasons: BTreeMap<TaskId, String> = reasons.collect();
        let tasks: HashMap<TaskId, Task> = tasks.into_iter().map(|task| (task.id, task)).collect();
        let rank = services.iter().map(|row| row.service.id).zip(0..);
        let rank: HashMap<ServiceId, usize> = rank.collect();
        let mut visible = looks(&tasks, now);
        visible.sort_by_key(|(task, _)| {
            (task.service().and_then(|id| rank.get(&id).copied()), task.slot, task.id)
        });
        let mut recovers = false;
        for (task, look) in &visible {
            if *look == Look::Failing && task.status.state == TaskState::Running {
                let before = task.replaces.and_then(|id| tasks.get(&id));
                let error = before.map_or("", |before| short_error(&before.status.err));
                reasons.insert(task.id, format!("{LAST_TRY}{error}"));
                recovers = true;
            }
        }
        let (mut of_service, mut on_node) = (HashMap::new(), HashMap::new());
        for (task, look) in visible {
            let entry = (task.id, look);
            if let Some(service) = task.service() {
                of_service.entry(service).or_insert_with(Vec::new).push(entry);
            }
            on_node.entry(task.node).or_insert_with(Vec::new).push(entry);
        }
        Self { services, nodes, managers, tasks, reasons, recovers, of_service, on_node }
    }

    pub(crate) fn service(&self, id: ServiceId) -> Option<&ServiceRow> {
        self.services.iter().find(|row| row.service.id == id)
    }

    pub(crate) fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// The host name of a task's node; empty without a node.
    pub(crate) fn host_of<'a>(&'a self, task: &'a Task) -> &'a str {
        task.node.as_ref().map_or("", |id| self.node(*id).map_or(id.as_str(), host))
    }

    /// The shown tasks of a service, by slot.
    pub(crate) fn tasks_of(&self, service: ServiceId) -> impl Iterator<Item = (&Task, Look)> {
        self.listed(self.of_service.get(&service))
    }

    /// The shown tasks on a node, or those without one, by service and slot.
    pub(crate) fn tasks_on(&self, node: Option<NodeId>) -> impl Iterator<Item = (&Task, Look)> {
        self.listed(self.on_node.get(&node))
    }

    fn listed<'a>(
        &'a self,
        visible: Option<&'a Vec<(TaskId, Look)>>,
    ) -> impl Iterator<Item = (&'a Task, Look)> {
        let visible = visible.into_iter().flatten();
        visible.filter_map(|(id, look)| Some((self.tasks.get(id)?, *look)))
    }

    /// Number of shown tasks in each state.
    pub(crate) fn count(&self) -> BTreeMap<Look, usize> {
        let mut counts = BTreeMap::new();
        for (_, look) in self.on_node.values().flatten() {
            *counts.entry(*look).or_default() += 1;
        }
        counts
    }

    /// Tasks that failed, the latest first.
    pub(crate) fn failures(&self, wanted: impl Fn(&Task) -> bool) -> Vec<&Task> {
        let failed = self.tasks.values().filter(|task| task.has_failed() && wanted(task));
        let mut failed: Vec<&Task> = failed.collect();
        failed.sort_by_key(|task| (std::cmp::Reverse(task.status.at), task.id));
        failed
    }

    /// State of a service, and why if it is bad.
    pub(crate) fn health(&self, row: &ServiceRow) -> (Health, String) {
        let service = &row.service;
        let update = service.update_status.as_ref();
        if let Some(paused) = update.filter(|update| update.state.is_paused()) {
            return (Health::Bad, paused.message.clone());
        }
        for (task, look) in self.tasks_of(service.id) {
            match look {
                Look::Failing | Look::Waiting => {
                    if let Some(reason) = self.reasons.get(&task.id) {
                        return (Health::Bad, reason.clone());
                    }
                }
                Look::Unhealthy => {
                    return (Health::Bad, format!("{} fails its health check", short_name(task)));
                }
                Look::Running | Look::Starting | Look::Stopping => {}
            }
        }
        let starts = row.running < row.desired && !service.spec.mode.is_job();
        let health = if starts || service.is_updating() { Health::Changing } else { Health::Good };
        (health, String::new())
    }

    /// Progress of the update that runs.
    pub(crate) fn update(&self, row: &ServiceRow) -> Option<UpdateProgress> {
        let service = &row.service;
        let state = service.update_status.as_ref().map(|update| update.state)?;
        if !matches!(state, UpdateState::Updating | UpdateState::RollbackStarted) {
            return None;
        }
        let replaced = |(task, look): &(&Task, Look)| {
            matches!(look, Look::Running | Look::Unhealthy) && task.is_up_to_date(service)
        };
        let replaced = self.tasks_of(service.id).filter(replaced).count() as u64;
        let goes_back = state == UpdateState::RollbackStarted;
        Some(UpdateProgress { replaced: replaced.min(row.desired), all: row.desired, goes_back })
    }

    /// Why a node needs attention; empty for a healthy node.
    pub(crate) fn trouble(&self, node: &Node) -> String {
        match node.status.state {
            NodeState::Ready if self.managers.standing(node) == Some(Standing::Unreachable) => {
                "its manager does not answer".to_owned()
            }
            NodeState::Ready => String::new(),
            state => match node.message() {
                why if why.is_empty() => state.as_str().to_owned(),
                why => format!("{}: {why}", state.as_str()),
            },
        }
    }
}

/// The tasks to show, with their states: all tasks that have not ended, and the last task of a slot if
/// it failed.
fn looks(tasks: &HashMap<TaskId, Task>, now: Timestamp) -> Vec<(&Task, Look)> {
    let place = |task: &Task| (task.service(), task.slot, task.node.filter(|_| task.slot == 0));
    let mut newest = HashMap::new();
    for task in tasks.values() {
        let created = newest.entry(place(task)).or_insert(task.meta.created_at);
        *created = task.meta.created_at.max(*created);
    }
    let look = |task: &Task| {
        let state = task.status.state;
        let replaces_failed =
            || task.replaces.and_then(|id| tasks.get(&id)).is_some_and(Task::has_failed);
        if state.is_terminal() {
            let is_last = newest.get(&place(task)) == Some(&task.meta.created_at);
            let fails = task.has_failed() && is_last && task.desired < TaskState::Remove;
            return fails.then_some(Look::Failing);
        }
        Some(match state {
            _ if !task.wanted() => Look::Stopping,
            _ if task.status.unready || task.status.unhealthy => Look::Unhealthy,
            TaskState::Running if now.since(task.ran_at) >= RECOVERY => Look::Running,
            TaskState::Running if !replaces_failed() => Look::Running,
            _ if replaces_failed() => Look::Failing,
            _ if task.node.is_none() || state < TaskState::Assigned => Look::Waiting,
            _ => Look::Starting,
        })
    };
    let of_service = tasks.values().filter(|task| task.service().is_some());
    of_service.filter_map(|task| Some((task, look(task)?))).collect()
}

/// The stack of a service; empty without one.
pub(crate) fn stack(row: &ServiceRow) -> &str {
    let labels = &row.service.spec.annotations.labels;
    labels.get(NAMESPACE_LABEL).map_or("", String::as_str)
}

pub(crate) fn name(row: &ServiceRow) -> &str {
    &row.service.spec.annotations.name
}

/// The name of a service without that of its stack.
pub(crate) fn name_in_stack(row: &ServiceRow) -> &str {
    let name = name(row);
    let rest = name.strip_prefix(stack(row)).and_then(|rest| rest.strip_prefix('_'));
    rest.unwrap_or(name)
}

/// The node's name, or else its host name.
pub(crate) fn host(node: &Node) -> &str {
    [&node.spec.annotations.name, &node.description.hostname]
        .into_iter()
        .find(|name| !name.is_empty())
        .map_or(node.id.as_str(), String::as_str)
}

/// The error of a task without the word that all of them begin with.
pub(crate) fn short_error(error: &str) -> &str {
    error.strip_prefix("task: ").unwrap_or(error)
}

pub(crate) fn service_name(task: &Task) -> &str {
    &task.template.service_annotations.name
}

/// `SERVICE.SLOT`, or only the service for tasks without a slot.
pub(crate) fn short_name(task: &Task) -> String {
    match task.slot {
        0 => service_name(task).to_owned(),
        slot => format!("{}.{slot}", service_name(task)),
    }
}
