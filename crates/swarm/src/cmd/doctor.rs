//! `swarm doctor`
//!
//! Shows the problems that the managers list, one entry for each root cause, and asks all nodes to check their
//! hosts and the network paths between them. A worker checks only itself, and only an admin can start the
//! checks. Fails if there are faults.

mod backups;
mod findings;
mod images;
mod own_address;
mod user_access;

use futures::{StreamExt, stream};
use serde_json::{Value, json};
use swarm_client::Consistency::Stale;
use swarm_client::{Client, ClientError, LocalState};
use swarm_template::{UNSET, structure};
use swarm_types::advice::Advice;
use swarm_types::object::host_facts::CrashingContainer;
use swarm_types::problem::{Incident, Problem, Severity};

use crate::output::{Exit, Printer};
use crate::view::{fault, incidents};
use findings::{Facts, NodeFacts, findings};

/// Number of nodes that are checked at the same time.
const MAX_CONCURRENT_CHECKS: usize = 16;

#[derive(clap::Args, Debug)]
pub(crate) struct Doctor {}

pub(crate) async fn run(client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let is_text = out.row_template()?.is_none();
    let facts = gather(client, out).await?;
    let mut found = Vec::from_iter(Incident::group(&facts.problems).iter().map(Entry::of_incident));
    found.extend(findings(&facts).iter().map(Entry::of_finding));
    found.extend(user_access::check(&facts, client).await.iter().map(Entry::of_finding));
    found.extend(own_address::check(&facts, client).await.iter().map(Entry::of_finding));
    found.sort_by_key(|entry| entry.severity);
    for entry in &found {
        if !out.object(&entry.object)? {
            entry.lines.iter().try_for_each(|line| out.line(line))?;
        }
    }
    let faults = found.iter().filter(|entry| entry.severity == Severity::Fault).count();
    let is_on_worker = facts.nodes.iter().any(|checked| checked.node.is_none());
    if is_text && !is_on_worker {
        // A manager that cannot list them has shown the cause above.
        for line in backups::lines(client).await.unwrap_or_default() {
            out.note(line);
        }
    }
    if is_text {
        out.note(summary(facts.nodes.len(), faults, found.len() - faults));
    }
    match faults {
        0 => Ok(()),
        _ => Err(Exit { code: 1, why: String::new() }.into()),
    }
}

/// An incident or a finding, as the command prints it.
struct Entry {
    severity: Severity,
    lines: Vec<String>,
    /// For `--format`.
    object: Value,
}

impl Entry {
    fn of_incident(incident: &Incident<'_>) -> Self {
        let severity = incident.severity();
        let effects = incident.effects.iter().map(|it| object(it, it.severity, &[]));
        let object = object(incident.root, severity, &Vec::from_iter(effects));
        Self { severity, lines: incidents::lines(incident), object }
    }

    fn of_finding(Finding { is_fault, nodes, problem, fix }: &Finding) -> Self {
        let severity = if *is_fault { Severity::Fault } else { Severity::Warning };
        let object = json!({
            "Severity": severity.as_str(),
            "Kind": "check",
            "Nodes": nodes,
            "Problem": problem,
            "Fix": fix.as_str(),
            "Remedies": incidents::remedy_objects(fix),
            // One template prints both problems and findings.
            UNSET: { "Key": "", "Object": "", "Stack": "", "Since": null, "Cause": null, "Fault": null, "Effects": [] },
        });
        let lines = incidents::entry(severity, &format!("{}: {problem}", named(nodes)), fix);
        Self { severity, lines, object }
    }
}

/// A problem for `--format`.
fn object(it: &Problem, severity: Severity, effects: &[Value]) -> Value {
    let since = it.since.and_then(|at| jiff::Timestamp::from_second(at.0 / 1_000_000_000).ok());
    structure(json!({
        "Severity": severity.as_str(),
        "Kind": it.kind.as_str(),
        "Nodes": Vec::from_iter(it.node.map(|_| &it.object)),
        "Problem": it.text,
        "Fix": it.advice.as_str(),
        "Remedies": incidents::remedy_objects(&it.advice),
        "Key": it.key,
        "Object": it.object,
        "Stack": it.stack,
        "Since": since.map(|at| at.to_string()),
        "Cause": it.cause,
        "Fault": it.fault.as_ref().map(fault),
        "Effects": effects,
    }))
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
async fn gather(client: &Client, out: &mut Printer) -> Result<Facts, ClientError> {
    let info = client.info().await?;
    if !info.is_manager || info.state == LocalState::Locked {
        let check = client.check_node(None, &info.manager_addresses).await;
        let check = check.map_err(|error| error.to_string());
        let node = NodeFacts { name: "this node".to_owned(), node: None, check };
        // The check above reports a daemon that doesn't answer.
        let containers = client.containers().await.unwrap_or_default().into_iter();
        let crashing =
            containers.filter(|it| it.container.as_ref().is_some_and(|it| it.is_crash_looping));
        let crashing = crashing.map(|it| CrashingContainer { name: it.task.name() }).collect();
        return Ok(Facts { nodes: vec![node], crashing, ..Facts::default() });
    }
    // Only admins have host access. Trying a check would leave a refusal in the audit log.
    if info.denies_host_access {
        out.warn("The checks of the nodes need an admin, and were left out.");
        return Ok(Facts { problems: client.problems().await?, ..Facts::default() });
    }
    let images = client.image_copies().await?;
    // Stale answers also show a cluster without a leader.
    let nodes = client.nodes(Stale).await?.value;
    let managers = client.managers().await?;
    let addresses: Vec<String> = managers.addrs.values().cloned().collect();
    let addresses = addresses.as_slice();
    let checks = nodes.into_iter().map(|node| async move {
        let check = client.check_node(Some(node.id), addresses).await;
        let name = match node.description.hostname.as_str() {
            "" => node.id.to_string(),
            hostname => hostname.to_owned(),
        };
        NodeFacts { name, node: Some(node), check: check.map_err(|error| error.reason()) }
    });
    let nodes = stream::iter(checks).buffered(MAX_CONCURRENT_CHECKS).collect().await;
    let networks = client.networks(Stale).await?.value;
    let mut overlays = networks.iter().filter(|it| !it.spec.is_macvlan() && !it.vnis.is_empty());
    let has_clear_text = overlays.any(|it| !it.is_encrypted());
    Ok(Facts {
        problems: client.problems().await?,
        nodes,
        images,
        managers,
        has_clear_text,
        crashing: Vec::new(),
    })
}

/// A fault or warning that a check of the nodes has found.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Finding {
    /// Whether something does not work. Otherwise it may not work later, or only some services need it.
    is_fault: bool,
    /// Host names.
    nodes: Vec<String>,
    problem: String,
    /// What to do about it.
    fix: Advice,
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::output::tests::printer;

    #[tokio::test]
    async fn invalid_format_is_refused_before_any_check() {
        let client = Client::unix(Path::new("/nonexistent"));
        for (format, expected) in [("table", "only for lists"), ("{{", "template parsing error")] {
            let (mut out, ..) = printer(Some(format), false);

            let refusal = run(&client, &mut out).await.unwrap_err().to_string();

            assert!(refusal.contains(expected), "{refusal}");
        }
    }

    #[test]
    fn summary_counts_findings() {
        assert_eq!(summary(3, 0, 1), "3 nodes checked: no faults, 1 warning");
        let nodes = ["a", "b", "c", "d", "e"].map(str::to_owned);
        assert_eq!(named(&nodes[..2]), "a, b");
        assert_eq!(named(&nodes), "a, b, c and 2 more");
    }
}
