//! Runs a step on all hosts at once, with a line of progress for each.

use futures::StreamExt;
use futures::stream::FuturesUnordered;

use super::host::Host;
use crate::cmd::all_done;
use crate::output::Printer;

/// A failure on one host does not interrupt the others.
pub(super) async fn each_host<'h>(
    hosts: impl IntoIterator<Item = &'h Host>,
    step: &str,
    out: &mut Printer,
    work: impl AsyncFn(&'h Host) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let hosts = Vec::from_iter(hosts);
    let work = &work;
    let mut lines: Vec<String> = hosts.iter().map(|host| format!("{host}: {step}")).collect();
    let numbered = hosts.iter().copied().enumerate();
    let mut running: FuturesUnordered<_> =
        numbered.map(|(at, host)| async move { (at, work(host).await) }).collect();
    let mut failed = Vec::new();
    out.progress(lines.clone());
    while let Some((at, result)) = running.next().await {
        lines[at].push_str(if result.is_ok() { ": done" } else { ": failed" });
        // Other outputs cannot replace a line, and the next step shows that this one is done.
        if out.terminal().is_some() {
            out.progress(lines.clone());
        }
        failed.extend(result.err().map(|error| format!("{}: {error:#}", hosts[at])));
    }
    all_done(&failed)
}
