//! `swarm stack backup [STACK]`
//!
//! Saves all volumes of a stack as of one instant, and prints each one's snapshot.

use swarm_client::{Client, VolumeOperation};
use swarm_types::object::volume_operation::OperationKind;

use super::name;
use crate::cmd::folder;
use crate::cmd::volume::operation::Wait;
use crate::output::Printer;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "The tasks that mount the volumes are frozen together, on all nodes. Each thaws when its own volumes are copied.
Host folders are not saved. A warning names them, and each volume that is left out.

Example:
  swarm stack backup shop"
)]
pub(crate) struct Backup {
    /// Freeze members even if that exceeds the disruption budget of their service
    #[arg(long, short)]
    force: bool,
    #[command(flatten)]
    wait: Wait,
    /// [default: the stack of this folder's compose file]
    #[arg(value_parser = name)]
    stack: Option<String>,
}

pub(crate) async fn run(args: Backup, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let stack = folder::stack_or_default(args.stack)?;
    let wanted = VolumeOperation::of_stack(OperationKind::Backup, &stack);
    args.wait.run(client, &VolumeOperation { force: args.force, ..wanted }, out).await
}
