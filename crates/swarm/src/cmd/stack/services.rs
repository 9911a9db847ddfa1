//! `swarm stack services [--filter KEY=VALUE] [STACK]`

use swarm_client::Client;

use super::name;
use crate::cmd::folder;
use crate::cmd::service;
use crate::output::Printer;
use crate::view::filter::FilterArgs;

#[derive(clap::Args, Debug)]
pub(crate) struct Services {
    #[command(flatten)]
    filter: FilterArgs,
    /// [default: the stack of this folder's compose file]
    #[arg(value_parser = name)]
    stack: Option<String>,
}

pub(crate) async fn run(args: Services, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let stack = folder::stack_or_default(args.stack)?;
    let rows = client.stack_services(&stack).await?;
    if rows.is_empty() {
        out.warn(format_args!("Nothing found in stack: {stack}"));
        return Ok(());
    }
    service::list(rows, &args.filter, out)
}
