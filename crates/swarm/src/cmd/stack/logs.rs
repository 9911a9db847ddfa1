//! `swarm stack logs [OPTIONS] [STACK]`

use anyhow::Context;
use swarm_client::{Client, LogFilter};

use super::name;
use crate::cmd::folder;
use crate::cmd::logs::{self, Source, removed};
use crate::output::Printer;

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm stack logs --follow --tail 20 shop
  swarm stack logs --since 24h --grep Traceback shop")]
pub(crate) struct Logs {
    #[command(flatten)]
    options: logs::Options,
    /// [default: the stack of this folder's compose file]
    #[arg(value_parser = name)]
    stack: Option<String>,
}

pub(crate) async fn run(args: Logs, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let stack = folder::stack_or_default(args.stack)?;
    let source = if client.stack_services(&stack).await?.is_empty() {
        let filter = LogFilter { stack: Some(stack.clone()), ..LogFilter::default() };
        let found = removed::find(vec![filter], client, out).await?;
        found.with_context(|| format!("nothing found in stack: {stack}"))?
    } else {
        Source::Stack(stack)
    };
    logs::show(&args.options, source, client, out).await
}
