//! `swarm stack stop [--detach | --timeout DURATION] [STACK]`
//!
//! Returns when all tasks have ended. The managers keep the order, also if this command is interrupted.

use swarm_client::Client;

use super::name;
use crate::cmd::folder;
use crate::cmd::service::wait::Wait;
use crate::output::Printer;

#[derive(clap::Args, Debug)]
#[command(mut_arg("timeout", crate::cmd::waiting::needs_unit))]
#[command(
    after_help = "A stopped stack runs no scheduled job, and raises no alert for being down. \
                        `swarm stack start` and `swarm up` start it again.\n\n\
                        Examples:\n  swarm stack stop\n  swarm stack stop staging"
)]
pub(crate) struct Stop {
    #[command(flatten)]
    wait: Wait,
    /// [default: the stack of this folder's compose file]
    #[arg(value_parser = name)]
    stack: Option<String>,
}

pub(crate) async fn run(args: Stop, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    args.wait.check()?;
    let stack = &folder::stack_or_default(args.stack)?;
    out.warn_once(&client.stop_stack(stack).await?);
    if args.wait.detach {
        out.note(format_args!("Stack {stack} is stopping: see `swarm stack ps {stack}`"));
        return Ok(());
    }
    let stopped = client.await_stop(stack, args.wait.timeout.left());
    for task in out.during("waiting for the tasks to stop", stopped).await? {
        out.warn(format_args!(
            "task {} may run until its node, which is down, returns",
            task.name()
        ));
    }
    out.note(format_args!(
        "Stack {stack} is stopped. To start it, run `swarm stack start {stack}`."
    ));
    Ok(())
}
