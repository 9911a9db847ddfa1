//! `swarm stack history [--show-values] STACK`
//!
//! Lists the changes of a stack, the newest first: when, who, by which command, and what each object was
//! before and after.

use swarm_client::Client;
use swarm_client::Consistency::Linearizable;

use super::name;
use crate::cmd::history;
use crate::flags::show_values::ShowValues;
use crate::output::Printer;

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:\n  swarm stack history shop\n  swarm stack history --format \
                        '{{.Time}} {{.Caller}} {{.Command}}' shop")]
pub(crate) struct History {
    #[command(flatten)]
    values: ShowValues,
    #[arg(value_parser = name)]
    stack: String,
}

pub(crate) async fn run(args: History, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let history = client.stack_history(&args.stack).await?;
    if history.is_empty() {
        out.warn(format_args!("No change of stack {} is in the history", args.stack));
    }
    let deployments = client.deployments(&args.stack, Linearizable).await?.value;
    history::show(&history, &deployments, args.values, out)
}
