//! `swarm stack backup [--verify [--keep-fork] [--timeout DURATION]] [STACK]`
//!
//! Saves all volumes of a stack as of one instant, and prints each one's snapshot. With `--verify`, it
//! saves nothing, and rehearses the newest backups.

use swarm_client::{Client, RehearsalOptions, VolumeOperation};
use swarm_types::defaults::PROGRESS_DEADLINE;
use swarm_types::object::volume_operation::OperationKind;

use super::name;
use super::rehearsal::{self, Subject};
use crate::cmd::folder;
use crate::cmd::volume::operation::Wait;
use crate::cmd::waiting::Timeout;
use crate::output::{Exit, Printer};

/// Exit code of a backup that leaves out data. restic uses the same for an incomplete snapshot.
const INCOMPLETE: u8 = 3;

#[derive(clap::Args, Debug)]
#[command(mut_arg("timeout", |arg| arg.requires("verify").conflicts_with_all(["force", "detach"])))]
#[command(
    after_help = "The tasks that mount the volumes are frozen together, on all nodes. Each thaws when its own volumes are copied.
Host folders with data are saved too. If any data is left out, a warning names it, and the exit code is 3.

Examples:
  swarm stack backup shop
  swarm stack backup --verify shop"
)]
pub(crate) struct Backup {
    /// Freeze members even if that exceeds the disruption budget of their service
    #[arg(long, short)]
    force: bool,
    /// Make no backup: restore the newest one from the repository into a fork, and start that
    #[arg(long, conflicts_with_all = ["force", "detach"])]
    verify: bool,
    /// Keep the fork if the verification doesn't pass
    #[arg(long, requires = "verify", conflicts_with_all = ["force", "detach"])]
    keep_fork: bool,
    #[command(flatten)]
    timeout: Timeout,
    #[command(flatten)]
    wait: Wait,
    /// [default: the stack of this folder's compose file]
    #[arg(value_parser = name)]
    stack: Option<String>,
}

pub(crate) async fn run(args: Backup, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let stack = folder::stack_or_default(args.stack)?;
    if args.verify {
        out.note(format_args!("Rehearsing the newest backups of {stack}, from the repository"));
        let options =
            RehearsalOptions { keeps_fork: args.keep_fork, progress_deadline: PROGRESS_DEADLINE };
        let subject = Subject::Backup { stack: &stack, options };
        return rehearsal::follow(subject, args.timeout, client, out).await;
    }
    let wanted = VolumeOperation::of_stack(OperationKind::Backup, &stack);
    let wanted = VolumeOperation { force: args.force, ..wanted };
    // The start has the same warnings, but loses them if its request is repeated.
    let omissions = client.plan_volume_operation(&wanted).await?.warnings;
    args.wait.run(client, &wanted, out).await?;
    if omissions.is_empty() {
        return Ok(());
    }
    let why = format!(
        "the backup of stack {stack} leaves out the data that the warnings name: if you need it, save \
         it another way"
    );
    Err(Exit { code: INCOMPLETE, why }.into())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        backup: Backup,
    }

    #[test]
    fn flags_without_an_effect_are_refused() {
        for (flags, keeps_fork) in [
            ("--verify", Some(false)),
            ("--verify --keep-fork", Some(true)),
            ("--verify --timeout 5m", Some(false)),
            ("--timeout 5m", None),
            ("--timeout 5m --detach", None),
            ("--keep-fork", None),
            ("--keep-fork --force", None),
            ("--verify --force", None),
            ("--verify --detach", None),
        ] {
            let parsed = Line::try_parse_from(format!("backup {flags} shop").split(' '));

            assert_eq!(parsed.ok().map(|line| line.backup.keep_fork), keeps_fork, "{flags}");
        }
    }
}
