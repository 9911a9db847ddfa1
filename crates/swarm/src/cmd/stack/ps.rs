//! `swarm stack ps [--filter KEY=VALUE] [--no-trunc] [--no-resolve] [--stale] [STACK]`

use swarm_client::{Client, TaskFilter};

use super::name;
use crate::cmd::folder;
use crate::cmd::ps::{self, DisplayArgs};
use crate::output::Printer;
use crate::view::task_filter::TaskFilters;

#[derive(clap::Args, Debug)]
pub(crate) struct Ps {
    #[command(flatten)]
    display: DisplayArgs,
    /// [default: the stack of this folder's compose file]
    #[arg(value_parser = name)]
    stack: Option<String>,
}

pub(crate) async fn run(args: Ps, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let stack = folder::stack_or_default(args.stack)?;
    let services = client.stack_services(&stack).await?;
    anyhow::ensure!(!services.is_empty(), "nothing found in stack: {stack}");
    let services = services.iter().map(|row| row.service.id).collect();
    let wanted = TaskFilter { services, ..TaskFilter::default() };
    ps::show(&args.display, TaskFilters::OF_SERVICES, &wanted, |_| true, client, out).await
}
