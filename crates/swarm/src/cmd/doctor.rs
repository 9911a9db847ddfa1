//! `swarm doctor`
//!
//! Checks all nodes and the ways between them. A worker checks only itself. Fails if there are faults.

mod findings;
mod images;
mod schedules;
mod unhealthy;

use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use swarm_client::Consistency::Stale;
use swarm_client::{Client, ClientError, LocalState, TaskFilter};
use swarm_types::Timestamp;

use crate::output::{Exit, Printer};
use findings::{Facts, NodeFacts, findings};

/// Number of nodes that are checked at the same time.
const MAX_CONCURRENT_CHECKS: usize = 16;

#[derive(clap::Args, Debug)]
pub(crate) struct Doctor {}

pub(crate) async fn run(client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let facts = gather(client).await?;
    let found = findings(&facts);
    let mut is_text = true;
    for finding in &found {
        let severity = if finding.is_fault { "fault" } else { "warning" };
        let Finding { nodes, problem, fix, .. } = finding;
        let object =
            json!({ "Severity": severity, "Nodes": nodes, "Problem": problem, "Fix": fix });
        is_text = !out.object(&object)?;
        if is_text {
            out.line(format_args!("{severity:<8} {}: {problem}", named(nodes)))?;
            if !fix.is_empty() {
                out.line(format_args!("         fix: {fix}"))?;
            }
        }
    }
    let faults = found.iter().filter(|finding| finding.is_fault).count();
    if is_text {
        out.note(summary(facts.nodes.len(), faults, found.len() - faults));
    }
    match faults {
        0 => Ok(()),
        _ => Err(Exit { code: 1, why: String::new() }.into()),
    }
}

/// Returns the first names, and how many more there are.
fn named(nodes: &[String]) -> String {
    match nodes {
        [first, second, third, rest @ ..] if rest.len() > 1 => {
            format!("{first}, {second}, {third} and {} more", rest.len())
        }
        all => all.join(", "),
    }
}

fn summary(nodes: usize, faults: usize, warnings: usize) -> String {
    let count = |number: usize, what: &str| match number {
        0 => format!("no {what}s"),
        1 => format!("1 {what}"),
        _ => format!("{number} {what}s"),
    };
    format!(
        "{} checked: {}, {}",
        count(nodes, "node"),
        count(faults, "fault"),
        count(warnings, "warning")
    )
}

/// Reads the state of the cluster, and lets each node check itself.
async fn gather(client: &Client) -> Result<Facts, ClientError> {
    let info = client.info().await?;
    if !info.is_manager || info.state == LocalState::Locked {
        let check = client.check_node(None, &info.manager_addresses).await;
        let check = check.map_err(|error| error.to_string());
        let node = NodeFacts { name: "this node".to_owned(), node: None, check };
        return Ok(Facts { nodes: vec![node], ..Facts::default() });
    }
    // Stale answers also show a cluster without a leader.
    let nodes = client.nodes(Stale).await?.value;
    let managers = client.managers().await?;
    let addresses: Vec<String> = managers.addrs.values().cloned().collect();
    let addresses = addresses.as_slice();
    let checks = nodes.into_iter().map(|node| async move {
        let check = match client.check_node(Some(node.id), addresses).await {
            // A missing right is no fault of the node.
            Err(error) if error.is_denied() && client.is_remote() => return Err(error),
            check => check,
        };
        let name = match node.description.hostname.as_str() {
            "" => node.id.to_string(),
            hostname => hostname.to_owned(),
        };
        Ok(NodeFacts { name, node: Some(node), check: check.map_err(|error| error.to_string()) })
    });
    let nodes = stream::iter(checks).buffered(MAX_CONCURRENT_CHECKS).try_collect().await?;
    let volumes = client.cluster_volumes(Stale).await?.value;
    let cluster = client.cluster_as(Stale).await?;
    let services = client.services(Stale).await?.value.into_iter().map(|row| row.service).collect();
    let schedules =
        schedules::Facts { services, clock_ahead: cluster.clock_ahead, now: Timestamp::now() };
    let deployments = client.deployments("", Stale).await?.value;
    let images = client.image_copies().await?;
    let tasks = client.tasks(&TaskFilter::default(), Stale).await?.value;
    let cluster_backup = cluster.backup;
    Ok(Facts { nodes, images, managers, cluster_backup, volumes, schedules, deployments, tasks })
}

/// A fault or warning.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Finding {
    /// Whether something does not work. Otherwise it may not work later, or only some services need it.
    is_fault: bool,
    /// Host names.
    nodes: Vec<String>,
    problem: String,
    /// What to do about it.
    fix: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_counts_findings() {
        assert_eq!(summary(3, 0, 1), "3 nodes checked: no faults, 1 warning");
        let nodes = ["a", "b", "c", "d", "e"].map(str::to_owned);
        assert_eq!(named(&nodes[..2]), "a, b");
        assert_eq!(named(&nodes), "a, b, c and 2 more");
    }
}
