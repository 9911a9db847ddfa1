//! `swarm daemon --check` checks the host's requirements; `--purge` removes the node's data from
//! it.

use anyhow::Context;
use swarm_node::{Finding, Options, Purge};

use crate::output::Printer;

/// Prints the result of every check. Fails if a requirement is missing.
pub(super) async fn check(options: &Options, out: &mut Printer) -> anyhow::Result<()> {
    let mut lacks = 0;
    for finding in swarm_node::check(options).await {
        match finding {
            Finding::Fine { what } => out.line(format_args!("ok       {what}"))?,
            Finding::Hint { what, fix } => {
                out.line(format_args!("hint     {what}\n         fix: {fix}"))?;
            }
            Finding::Lack { what, fix } => {
                lacks += 1;
                out.line(format_args!("missing  {what}\n         fix: {fix}"))?;
            }
        }
    }
    anyhow::ensure!(
        lacks == 0,
        "this host lacks what a node needs: see the {lacks} marked as missing above"
    );
    Ok(())
}

/// Prints what was removed, even if a later step fails.
pub(super) async fn purge(options: &Options, out: &mut Printer) -> anyhow::Result<()> {
    let mut written = Ok(());
    let mut nothing = true;
    let purged = swarm_node::purge(options, |met| {
        nothing = false;
        if written.is_ok() {
            written = match met {
                Purge::Removed(what) => out.line(format_args!("removed: {what}")),
                Purge::Left(dir) => out.line(format_args!("left: {dir}, which holds other files")),
                // The package's purge shows only stderr.
                Purge::KeptVolumes(dir) => {
                    out.warn(format_args!(
                        "keeping the named volumes in {dir}; to delete their data: rm -r {dir}"
                    ));
                    Ok(())
                }
            };
        }
    });
    purged.await.context("purge")?;
    written?;
    if nothing {
        out.line("nothing to remove: no daemon with these settings left anything on this host")?;
    }
    Ok(())
}
