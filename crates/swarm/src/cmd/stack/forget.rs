//! `swarm stack forget [STACK]`
//!
//! Removes the record of a stack's deployments, and prints their revisions. Its services stay.

use swarm_client::Client;

use super::name;
use crate::cmd::folder;
use crate::output::Printer;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "A revision keeps its secrets, configs, networks and images from being removed.\n\n\
                  Example:\n  swarm stack forget shop && swarm secret rm old_password"
)]
pub(crate) struct Forget {
    /// [default: the stack of this folder's compose file]
    #[arg(value_parser = name)]
    stack: Option<String>,
}

pub(crate) async fn run(args: Forget, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let stack = folder::stack_or_default(args.stack)?;
    let revisions = client.forget_deployments(&stack).await?;
    if revisions.is_empty() {
        out.warn(
            "The only revision was kept, because it is in progress or holds back a cancelled job.",
        );
    }
    Ok(revisions.iter().try_for_each(|it| out.line(format_args!("Forgot revision {it}")))?)
}
