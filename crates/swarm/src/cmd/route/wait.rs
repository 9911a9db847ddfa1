//! Waits until the proxy serves the routes of services. The managers judge each route.

use std::time::Duration;

use swarm_client::{Client, Consistency};
use swarm_types::route::{RouteNeed, RouteStatus};
use swarm_types::spec::service::ServiceSpec;
use tokio::time::Instant;

use crate::cmd::waiting::Timeout;
use crate::output::Printer;

/// How long the command waits without `--timeout`. The first route includes the pull of the proxy.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(120);
/// Interval between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a verdict must hold. The leader needs a moment to read a new secret, and the proxy to load
/// a new certificate.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// Waits until each route of `specs` has its certificate, its port and a proxy. Returns these routes.
///
/// # Errors
///
/// A route is stuck, or is not served in time. The services are left unchanged.
pub(crate) async fn served(
    specs: &[ServiceSpec],
    timeout: Timeout,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Vec<RouteStatus>> {
    if !specs.iter().any(ServiceSpec::is_routed) {
        return Ok(Vec::new());
    }
    let deadline = Instant::now() + timeout.left().unwrap_or(DEFAULT_TIMEOUT);
    let mut pending_at = Instant::now();
    loop {
        let mut routes = match client.list_routes(Consistency::Linearizable).await {
            Err(error) if error.may_pass() && Instant::now() < deadline => {
                pause().await?;
                continue;
            }
            answer => answer?.value,
        };
        routes.retain(|route| specs.iter().any(|it| it.annotations.name == route.service_name));
        // The caller has waited for the tasks, and a service may be scaled to 0.
        let waits = |it: &&RouteStatus| it.waits_for.is_some_and(|need| need != RouteNeed::Task);
        let waiting: Vec<_> = routes.iter().filter(waits).collect();
        let lines: Vec<String> = waiting.iter().copied().map(describe).collect();
        if !waiting.is_empty() && !waiting.iter().any(|it| it.is_stuck) {
            pending_at = Instant::now();
            out.progress(lines.clone());
        }
        if pending_at.elapsed() >= SETTLE_TIME || Instant::now() >= deadline {
            anyhow::ensure!(
                lines.is_empty(),
                "{}\nThe services stay deployed; `swarm route ls` shows the state of their routes.",
                lines.join("\n")
            );
            for route in routes.iter().filter(|it| !it.faults.is_empty()) {
                out.warn(format_args!("https://{}: {}", route.address, route.error()));
            }
            return Ok(routes);
        }
        pause().await?;
    }
}

/// Waits until the next check. Fails on Ctrl-C.
async fn pause() -> anyhow::Result<()> {
    tokio::select! {
        () = tokio::time::sleep(POLL_INTERVAL) => Ok(()),
        _ = tokio::signal::ctrl_c() => anyhow::bail!("stopped waiting; see `swarm route ls`"),
    }
}

fn describe(route: &RouteStatus) -> String {
    let address = &route.address;
    let waits_for = route.waits_for.map_or("", RouteNeed::as_str);
    let error = route.error();
    let separator = if error.is_empty() { "" } else { ": " };
    format!("https://{address} waits for {waits_for}{separator}{error}")
}
