//! The objects that one page shows, as the API gives them to one user.

use std::collections::{BTreeSet, HashMap};

use swarm_client::{
    Client, ClientError, ClusterVolume, Consistency, Managers, NodeVerdict, ServiceRow,
    StackChange, TaskFilter,
};
use swarm_types::object::deployment::DeploymentView;
use swarm_types::problem::{Problem, ProblemKind, Subject};
use swarm_types::rehearsal::Rehearsal;
use swarm_types::route::RouteStatus;
use swarm_types::text::natural_cmp;
use swarm_types::{Node, NodeId, ServiceId, Task, TaskId, TaskState, Timestamp};

use crate::address::{Address, Source};

/// Reads use the replica of this manager, so pages also work without a leader.
const STALE: Consistency = Consistency::Stale;

/// Number of nodes whose tasks and load a list shows. The others have them on their own pages.
pub(crate) const MAX_DETAILED_NODES: usize = 200;
/// Number of nodes that the overview shows, each with its load.
pub(crate) const MAX_OVERVIEW_NODES: usize = 8;

/// The cluster at one time. Every page has the first four fields. The others are empty unless the page
/// shows them.
#[derive(Debug, Default)]
pub(crate) struct Cluster {
    /// By stack and name. Services without a stack come last.
    pub(crate) services: Vec<ServiceRow>,
    /// By host name.
    pub(crate) nodes: Vec<Node>,
    pub(crate) managers: Managers,
    /// The most urgent first.
    pub(crate) problems: Vec<Problem>,
    /// By service and slot, the newest of a slot first.
    pub(crate) tasks: Vec<Task>,
    /// Those of the page's stack, newest first; on other pages, the newest one of each stack.
    pub(crate) deployments: Vec<DeploymentView>,
    /// The changelog of the page's stack, service or deployment, newest first.
    pub(crate) changes: Vec<StackChange>,
    pub(crate) volumes: Vec<ClusterVolume>,
    /// Read on the pages of a stack and of a volume.
    pub(crate) rehearsals: Vec<Rehearsal>,
    pub(crate) routes: Vec<RouteStatus>,
    /// Why each node can or cannot run the page's task, while the task has no node.
    pub(crate) verdicts: Vec<NodeVerdict>,
    /// The last lines of the failed task that the page is about.
    pub(crate) output: Option<(TaskId, Vec<String>)>,
    /// The index of each node in `nodes`.
    pub(crate) node_indexes: HashMap<NodeId, usize>,
}

impl Cluster {
    /// Reads what the page at `address` shows. `earlier` is the last result for that page, or the
    /// default. It saves reading the changelog again, and searching all tasks.
    pub(crate) async fn read(
        client: &Client,
        address: &Address,
        earlier: &Self,
    ) -> Result<Self, ClientError> {
        let (services, nodes, managers, problems) = tokio::try_join!(
            client.services(STALE),
            client.nodes(STALE),
            client.managers(),
            client.problems(),
        )?;
        let mut services = services.value;
        let mut nodes = nodes.value;
        services.sort_by(|a, b| {
            let by_stack = stack(a).is_empty().cmp(&stack(b).is_empty());
            by_stack.then(natural_cmp(stack(a), stack(b))).then(natural_cmp(name(a), name(b)))
        });
        nodes.sort_by(|a, b| natural_cmp(host(a), host(b)).then(a.id.cmp(&b.id)));
        let node_indexes = nodes.iter().enumerate().map(|(index, it)| (it.id, index)).collect();
        let mut cluster =
            Self { services, nodes, managers, problems, node_indexes, ..Self::default() };
        if let Some(filter) = cluster.task_filter(client, address, earlier).await? {
            cluster.tasks = client.tasks(&filter, STALE).await?.value;
        }
        cluster.read_details(client, address, earlier).await?;
        cluster.output = match (cluster.failed_task(address), &earlier.output) {
            (None, _) => None,
            (Some(task), Some(known)) if known.0 == task => Some(known.clone()),
            (Some(task), _) => Some((task, client.last_output(task).await)),
        };
        Ok(cluster)
    }

    /// The task whose log explains the failure on that page. The log of an effect explains nothing.
    fn failed_task(&self, page: &Address) -> Option<TaskId> {
        match page {
            Address::Task(id) => self.task(*id).filter(|it| it.has_failed()).map(|it| it.id),
            Address::Deployment(_, revision) => {
                let deployment = self.deployments.iter().find(|it| it.revision == *revision)?;
                deployment.failures.iter().find_map(|it| it.task)
            }
            Address::Service(_) | Address::Stack(_) => {
                let releases = self.problems_where(|it| it.kind == ProblemKind::DeploymentFailed);
                let roots = self.problems_where(|it| {
                    it.cause.as_ref().is_none_or(|key| releases.iter().any(|it| it.key == *key))
                });
                let is_root = |task: &&Task| {
                    let service = &task.template.service_annotations.name;
                    roots.iter().any(|it| it.object == *service && shows_in_log(it.kind))
                };
                let ended = self.tasks.iter().filter(|it| it.ended_by_itself()).filter(is_root);
                let own = ended.max_by_key(|it| it.status.at).map(|it| it.id);
                own.or_else(|| self.deployments.first()?.failures.iter().find_map(|it| it.task))
            }
            _ => None,
        }
    }

    /// `None` for a page without tasks, and for a task that does not exist.
    async fn task_filter(
        &self,
        client: &Client,
        address: &Address,
        earlier: &Self,
    ) -> Result<Option<TaskFilter>, ClientError> {
        Ok(match address {
            Address::Service(wanted) => self.of_services(|row| name(row) == wanted.as_str()),
            Address::Stack(wanted) => self.of_services(|row| stack(row) == wanted.as_str()),
            Address::Jobs => self.of_services(|row| row.service.spec.mode.is_job()),
            Address::Task(id) | Address::Logs(Source::Task(id)) => {
                let service = match earlier.task(*id) {
                    Some(task) => task.service(),
                    None => match client.task(id.as_str(), STALE).await {
                        Ok(task) => task.service(),
                        Err(error) if error.is_missing() => None,
                        Err(error) => return Err(error),
                    },
                };
                service.map(|it| TaskFilter { services: vec![it], ..TaskFilter::default() })
            }
            Address::Nodes if self.nodes.len() <= MAX_DETAILED_NODES => Some(TaskFilter::default()),
            Address::Nodes => {
                Some(TaskFilter { nodes: self.detailed_nodes(address), ..TaskFilter::default() })
            }
            Address::Node(id) => Some(TaskFilter { nodes: vec![*id], ..TaskFilter::default() }),
            _ => None,
        })
    }

    /// `None` without such a service, because an empty list would select all tasks.
    fn of_services(&self, wanted: impl Fn(&ServiceRow) -> bool) -> Option<TaskFilter> {
        let rows = self.services.iter().filter(|row| wanted(row));
        let services: Vec<ServiceId> = rows.map(|row| row.service.id).collect();
        (!services.is_empty()).then(|| TaskFilter { services, ..TaskFilter::default() })
    }

    /// Adds the other tasks of each service that has an ended task here. Its successor may be on another node.
    async fn read_successors(&mut self, client: &Client) -> Result<(), ClientError> {
        let ended = self.tasks.iter().filter(|task| task.has_failed() || task.ended_by_itself());
        let services: BTreeSet<ServiceId> = ended.filter_map(Task::service).collect();
        if !services.is_empty() {
            self.tasks.retain(|task| task.service().is_none_or(|it| !services.contains(&it)));
            let filter = TaskFilter { services: Vec::from_iter(services), ..TaskFilter::default() };
            self.tasks.extend(client.tasks(&filter, STALE).await?.value);
        }
        Ok(())
    }

    /// The nodes whose tasks and load the list on that page shows.
    pub(crate) fn detailed_nodes(&self, page: &Address) -> Vec<NodeId> {
        let count = match page {
            Address::Overview => MAX_OVERVIEW_NODES,
            _ => MAX_DETAILED_NODES,
        };
        self.nodes.iter().take(count).map(|node| node.id).collect()
    }

    async fn read_details(
        &mut self,
        client: &Client,
        page: &Address,
        earlier: &Self,
    ) -> Result<(), ClientError> {
        if matches!(
            page,
            Address::Overview
                | Address::Stacks
                | Address::Stack(_)
                | Address::Service(_)
                | Address::Routes
        ) {
            self.routes = client.list_routes(STALE).await?.value;
        }
        let lacks_volume = self.problems.iter().any(|it| it.kind == ProblemKind::VolumeUnavailable);
        if lacks_volume && matches!(page, Address::Overview)
            || matches!(
                page,
                Address::Stack(_)
                    | Address::Service(_)
                    | Address::Node(_)
                    | Address::Volumes
                    | Address::Volume(_)
            )
        {
            self.volumes = client.cluster_volumes(STALE).await?.value;
            self.volumes.sort_by(|a, b| natural_cmp(a.volume.name(), b.volume.name()));
        }
        if matches!(page, Address::Stack(_) | Address::Volume(_)) {
            self.rehearsals = client.stale_rehearsals().await?;
        }
        match page {
            Address::Overview | Address::Stacks => {
                self.deployments = client.deployments("", STALE).await?.value;
            }
            Address::Stack(stack) | Address::Logs(Source::Stack(stack)) => {
                self.deployments = client.deployments(stack, STALE).await?.value;
            }
            Address::Deployment(stack, revision) => {
                self.deployments = client.deployments(stack, STALE).await?.value;
                if let Some(found) = self.deployments.iter().find(|it| it.revision == *revision) {
                    self.changes = if earlier.deployments.iter().any(|it| it.id == found.id) {
                        earlier.changes.clone()
                    } else {
                        client.deployed_changes(found, STALE).await?
                    };
                }
            }
            Address::Service(name) if self.spec_version(name) == earlier.spec_version(name) => {
                self.changes.clone_from(&earlier.changes);
            }
            Address::Service(name) => {
                let changes = client.changes(Some(name.as_str()), Timestamp::default(), STALE);
                self.changes = changes.await?.value;
            }
            Address::Node(_) => self.read_successors(client).await?,
            Address::Nodes if self.nodes.len() > MAX_DETAILED_NODES => {
                self.read_successors(client).await?
            }
            Address::Task(id) if self.waits_for_node(*id) => {
                // The task may be gone by now.
                let verdicts = client.explain(*id, STALE).await;
                self.verdicts = verdicts.map(|it| it.value).unwrap_or_default();
            }
            _ => {}
        }
        Ok(())
    }

    fn spec_version(&self, service: &str) -> Option<u64> {
        self.service(service).map(|row| row.service.meta.spec_version)
    }

    fn waits_for_node(&self, id: TaskId) -> bool {
        self.task(id).is_some_and(|task| task.status.state < TaskState::Assigned)
    }

    pub(crate) fn service(&self, wanted: &str) -> Option<&ServiceRow> {
        self.services.iter().find(|row| name(row) == wanted)
    }

    /// The services of each stack.
    pub(crate) fn stacks(&self) -> impl Iterator<Item = (&str, &[ServiceRow])> {
        let stacks = self.services.chunk_by(|a, b| stack(a) == stack(b));
        stacks.map(|rows| (rows.first().map_or("", stack), rows))
    }

    pub(crate) fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(*self.node_indexes.get(&id)?)
    }

    pub(crate) fn task(&self, id: TaskId) -> Option<&Task> {
        self.tasks.iter().find(|task| task.id == id)
    }

    pub(crate) fn volume(&self, name: &str) -> Option<&ClusterVolume> {
        self.volumes.iter().find(|it| it.volume.name() == name)
    }

    /// The problems of the service or volume with that name.
    pub(crate) fn problems_of(&self, subject: Subject, name: &str) -> Vec<&Problem> {
        self.problems_where(|it| it.kind.subject() == subject && it.object == name)
    }

    pub(crate) fn problems_where(&self, wanted: impl Fn(&Problem) -> bool) -> Vec<&Problem> {
        self.problems.iter().filter(|it| wanted(it)).collect()
    }
}

const fn shows_in_log(kind: ProblemKind) -> bool {
    use ProblemKind::{CrashLoop, JobFailed, ShortOfTasks, UpdatePaused};
    matches!(kind, CrashLoop | ShortOfTasks | JobFailed | UpdatePaused)
}

/// The stack of a service; empty without one.
pub(crate) fn stack(row: &ServiceRow) -> &str {
    row.service.spec.annotations.stack()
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

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;
    use swarm_types::spec::node::NodeRole;
    use testkit::objects;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn failed_lookup_of_a_task_is_an_error_and_not_a_missing_task() {
        let client = Client::unix("/nowhere".as_ref());
        let cluster = Cluster::default();

        let filter = cluster.task_filter(&client, &Address::Task(TaskId::MIN), &cluster).await;

        assert!(filter.is_err());
    }

    #[test]
    fn load_is_read_only_of_the_nodes_that_a_page_shows() {
        let mut ids = IdSource::seeded(1);
        let node = |_| objects::node(ids.draw(), NodeRole::Worker);
        let cluster = Cluster { nodes: (0..300).map(node).collect(), ..Cluster::default() };

        let counts =
            [Address::Overview, Address::Nodes].map(|it| cluster.detailed_nodes(&it).len());

        assert_eq!(counts, [MAX_OVERVIEW_NODES, MAX_DETAILED_NODES]);
    }
}
