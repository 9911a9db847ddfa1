//! `swarm stack logs [OPTIONS] STACK`

use anyhow::Context;
use swarm_client::{Client, LogFilter};

use super::name;
use crate::cmd::logs::{self, Source, removed};
use crate::output::Printer;

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm stack logs --follow --tail 20 shop
  swarm stack logs --since 24h --grep Traceback shop")]
pub(crate) struct Logs {
    #[command(flatten)]
    options: logs::Options,
    #[arg(value_parser = name)]
    stack: String,
}

pub(crate) async fn run(args: Logs, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let source = if client.stack_services(&args.stack).await?.is_empty() {
        let filter = LogFilter { stack: Some(args.stack.clone()), ..LogFilter::default() };
        let found = removed::find(vec![filter], client, out).await?;
        found.with_context(|| format!("nothing found in stack: {}", args.stack))?
    } else {
        Source::Stack(args.stack)
    };
    logs::show(&args.options, source, client, out).await
}
