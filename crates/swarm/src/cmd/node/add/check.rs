//! Lets the daemon of each new host do what `swarm daemon --check` does.

use std::sync::{Mutex, PoisonError};

use swarm_client::node_check::HostFinding;

use super::host::Host;
use super::report::each_host;
use crate::cmd::all_done;
use crate::output::Printer;

/// Fails if a host lacks something that a node needs. Warns if it cannot reach the registry.
pub(super) async fn hosts<'h>(
    hosts: impl IntoIterator<Item = &'h Host>,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let line = |it: &HostFinding| format!("{}; {}", it.what, it.fix);
    let warnings = Mutex::new(Vec::new());
    let check = async |host: &'h Host| {
        let found = host.client.try_out_node().await?;
        let lines = found.warnings.iter().map(|it| format!("{host}: {}", line(it)));
        warnings.lock().unwrap_or_else(PoisonError::into_inner).extend(lines);
        all_done(&Vec::from_iter(found.findings.iter().map(line)))
    };
    let checked = each_host(hosts, "checking the host", out, check).await;
    let mut warnings = warnings.into_inner().unwrap_or_else(PoisonError::into_inner);
    warnings.sort();
    for warning in warnings {
        out.warn(warning);
    }
    checked
}
