//! `swarm ps [--filter KEY=VALUE] [--no-trunc] [--no-resolve] [--stale] [SERVICE...]`
//!
//! Shows the running tasks of all services, or of some. `swarm service ps` also shows tasks that
//! have ended. Without services, it also shows the containers of this node that belong to none.

use swarm_client::{Client, ClientError, TaskFilter};
use swarm_types::convergence::reasons;
use swarm_types::{Node, Task, TaskState, Timestamp};

use crate::output::Printer;
use crate::view::filter::FilterArgs;
use crate::view::task_filter::TaskFilters;
use crate::view::task_table::{self, Width};
use crate::view::{ReadArgs, drain};

#[derive(clap::Args, Debug)]
pub(crate) struct Ps {
    #[command(flatten)]
    pub(crate) display: DisplayArgs,
    /// Services by id, name or unique start of the id [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Options that all lists of tasks share.
#[derive(clap::Args, Debug)]
pub(crate) struct DisplayArgs {
    #[command(flatten)]
    pub(crate) filter: FilterArgs,
    #[command(flatten)]
    pub(crate) width: Width,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}

pub(crate) async fn run(args: Ps, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let live = |task: &Task| !task.status.state.is_terminal();
    if args.services.is_empty() {
        return all(&args.display, live, client, out).await;
    }
    let services = super::folder::full_names(&args.services, client).await?;
    of_services(&args.display, TaskFilters::OF_ALL, &services, live, client, out).await
}

/// Prints the tasks of all services, and the containers of this node.
async fn all(
    display: &DisplayArgs,
    include: impl Fn(&Task) -> bool,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let node = client.info().await?.node;
    let containers = client.containers().await?.into_iter().map(|it| Task { node, ..it.task });
    let containers: Vec<Task> =
        containers.filter(|it| it.status.state == TaskState::Running).collect();
    let (mut tasks, nodes) = match read(display, &TaskFilter::default(), client, out).await {
        Err(error) if error.is_in_the_way() && !containers.is_empty() => {
            out.warn(format_args!("showing only standalone containers: {error}"));
            Default::default()
        }
        read => read?,
    };
    tasks.retain(include);
    tasks.extend(containers);
    TaskFilters::new(&display.filter, TaskFilters::OF_ALL, node)?.keep(&mut tasks, &nodes)?;
    print(display, tasks, &nodes, out)
}

/// Prints the tasks of these services. Fails afterwards if a name does not exist.
pub(crate) async fn of_services(
    display: &DisplayArgs,
    keys: &[&str],
    names: &[String],
    include: impl Fn(&Task) -> bool,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let mut found = Vec::new();
    let mut missing = Vec::new();
    for name in names {
        match client.service(name, display.read.consistency()).await {
            Ok(service) => found.push(service.value.id),
            Err(error) => missing.push(error),
        }
    }
    if !found.is_empty() {
        let wanted = TaskFilter { services: found, ..TaskFilter::default() };
        show(display, keys, &wanted, include, client, out).await?;
    }
    crate::cmd::all_done(&missing)
}

/// Prints the tasks that match `wanted` and all filters.
pub(crate) async fn show(
    display: &DisplayArgs,
    keys: &[&str],
    wanted: &TaskFilter,
    include: impl Fn(&Task) -> bool,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let filters = TaskFilters::new(&display.filter, keys, client.info().await?.node)?;
    let (mut tasks, nodes) = read(display, wanted, client, out).await?;
    tasks.retain(include);
    filters.keep(&mut tasks, &nodes)?;
    print(display, tasks, &nodes, out)
}

/// Returns the tasks, each with the reason for its state as its fault, and all nodes.
async fn read(
    display: &DisplayArgs,
    wanted: &TaskFilter,
    client: &Client,
    out: &mut Printer,
) -> Result<(Vec<Task>, Vec<Node>), ClientError> {
    let consistency = display.read.consistency();
    let mut tasks = display.read.unwrap(client.tasks(wanted, consistency).await?, out);
    let nodes = client.nodes(consistency).await?.value;
    // Collected before filtering, because a filter may drop the failed task that has the reason.
    let mut reasons = reasons(&tasks);
    reasons.extend(drain::blocked(&tasks, &nodes));
    for task in &mut tasks {
        task.status.fault = reasons.remove(&task.id);
    }
    Ok((tasks, nodes))
}

fn print(
    display: &DisplayArgs,
    tasks: Vec<Task>,
    nodes: &[Node],
    out: &mut Printer,
) -> anyhow::Result<()> {
    let width = display.width.whole_if_quiet(out.quiet());
    out.list(&task_table::list(tasks, nodes, width, Timestamp::now()))
}
