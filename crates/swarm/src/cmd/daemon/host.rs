//! `swarm daemon --check` checks the host's requirements; `--purge` removes the node's data from
//! it.

use std::pin::pin;

use anyhow::Context;
use swarm_node::{Finding, Options, Purge};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::output::Printer;

/// Prints the result of every check. Fails if a requirement is missing.
pub(super) async fn check(options: &Options, out: &mut Printer) -> anyhow::Result<()> {
    let mut found = swarm_node::check(options).await;
    print(&found, out)?;
    if !found.iter().any(Finding::is_lack) {
        found = trials(options).await?;
        print(&found, out)?;
    }
    let lacks = found.iter().filter(|it| it.is_lack()).count();
    anyhow::ensure!(
        lacks == 0,
        "this host lacks what a node needs: see the {lacks} marked as missing above"
    );
    Ok(())
}

/// A signal stops the trials, which then remove their traces.
async fn trials(options: &Options) -> anyhow::Result<Vec<Finding>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let cancel = CancellationToken::new();
    let mut trials = pin!(swarm_node::trials(options, &cancel));
    tokio::select! {
        found = &mut trials => return Ok(found),
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        _ = hangup.recv() => {}
    }
    cancel.cancel();
    trials.await;
    anyhow::bail!("the check was interrupted")
}

fn print(found: &[Finding], out: &mut Printer) -> anyhow::Result<()> {
    for finding in found {
        match finding {
            Finding::Fine { what } => out.line(format_args!("ok       {what}"))?,
            Finding::Hint { what, fix } => {
                out.line(format_args!("hint     {what}\n         fix: {fix}"))?;
            }
            Finding::Lack { what, fix } => {
                out.line(format_args!("missing  {what}\n         fix: {fix}"))?;
            }
        }
    }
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
