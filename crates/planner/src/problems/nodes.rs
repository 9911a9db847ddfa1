//! Problems of nodes: they are down, or report problems on their hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::constraint::WAIVER_LABEL;
use swarm_types::fault::{Fault, HostFault, NodeFault};
use swarm_types::object::host_facts::ExposedPort;
use swarm_types::object::node::NodeState;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::{Node, NodeId};

use super::{Observations, fault, in_words};
use crate::volumes::operations::auto_failover::is_pending;
use crate::{VolumeStatus, recovery_advice};

const SEE_JOURNAL: &str = "see `journalctl --unit swarm` on it";

/// Key of the problem that the node, or its manager, does not answer.
pub(super) fn key(node: NodeId) -> String {
    format!("node/{node}")
}

/// Key of the node's problem that explains why its tasks and volumes fail; `None` without one.
pub(super) fn cause(view: &Snapshot, id: NodeId) -> Option<String> {
    let node = view.node(&id)?;
    if node.status.state != NodeState::Ready {
        return Some(key(id));
    }
    let is_full = node.description.warnings.iter().any(is_full_disk);
    is_full.then(|| format!("{}/disk", key(id)))
}

const fn is_full_disk(fault: &HostFault) -> bool {
    matches!(fault, HostFault::DiskFull { .. })
}

pub(super) fn problems(
    view: &Snapshot,
    observed: &Observations,
    volumes: &[VolumeStatus],
) -> Vec<Problem> {
    let mut all = Vec::new();
    let mut by_node = BTreeMap::<_, Vec<&str>>::new();
    for status in volumes.iter().filter(|it| it.volume.copy.has_data()) {
        by_node.entry(status.node).or_default().push(status.volume.name());
    }
    for node in view.nodes().map(Arc::as_ref) {
        if node.status.state != NodeState::Ready {
            // The node's description is stale.
            let volumes = by_node.remove(&Some(node.id)).unwrap_or_default();
            let mut problem = down(view, observed, node, &volumes);
            if view.cluster().is_some_and(|it| it.is_former_node(node)) {
                problem.advice = former_node_advice(view, node, &volumes);
            }
            all.push(problem);
            continue;
        }
        all.extend(unreachable(node, observed));
        all.extend(reported_by_host(node, observed));
        all.extend(waiver(view, node));
        all.extend(disk(node));
        all.extend(node.description.host.exposed_ports.iter().map(|it| exposed(node, *it)));
        all.extend(certificate(node, observed));
    }
    all
}

/// `text` follows the words `node NAME`.
pub(super) fn of_node(
    node: &Node,
    suffix: &str,
    kind: ProblemKind,
    text: &str,
    advice: &str,
) -> Problem {
    let name = match node.description.hostname.as_str() {
        "" => node.id.as_str(),
        hostname => hostname,
    };
    let fault = fault(key(node.id) + suffix, kind, name, &format!("node {name}{text}"));
    Problem { node: Some(node.id), advice: advice.to_owned(), ..fault }
}

fn of_reported(node: &Node, suffix: &str, kind: ProblemKind, fault: Fault) -> Problem {
    of_node(node, suffix, kind, &format!(": {fault}"), "").with_fault(fault)
}

/// `volumes` are the names of those whose data is on the node.
fn down(view: &Snapshot, observed: &Observations, node: &Node, volumes: &[&str]) -> Problem {
    let status = &node.status;
    let text = match &status.fault {
        None => format!(" is {}", status.state.as_str()),
        Some(fault) => format!(" is {} ({fault})", status.state.as_str()),
    };
    let command = node.removal_command(view.namesakes(node), volumes.len());
    let loss = match volumes {
        [] => String::new(),
        names => format!(", with the data of the volumes {}", names.join(", ")),
    };
    let mut revive = format!("start its daemon with `systemctl start swarm`, and {SEE_JOURNAL}");
    // A node that has not announced its stop may only be cut off.
    if status.stopped_at.is_none() {
        revive.push_str(
            "; if the daemon runs, check the network and firewalls between it and the managers",
        );
    }
    // With several managers, the other managers tell a worker the new address.
    let mut managers = view.nodes().filter(|it| it.is_manager());
    if let (Some(only), None) = (managers.next(), managers.next())
        && let Some(address) = only.peer_addr().filter(|_| only.id != node.id)
    {
        revive += &format!(
            "; if the manager's address has changed, run `swarm join {address}` on the node"
        );
    }
    let is_failing_over = |name: &&str| {
        view.volume_by_name(name).is_some_and(|it| is_pending(view, it, observed.now))
    };
    let advice = match recovery_advice(view, node.id) {
        // A forced failover would not wait for the lease, and a removal would prevent the automatic one.
        _ if volumes.iter().any(is_failing_over) => {
            format!("wait for the automatic failover, or {revive}")
        }
        Some(recovery) => format!(
            "{recovery}; otherwise {revive}; remove a lost host last, after the volumes {} have left \
             it: `{command}`",
            volumes.join(", ")
        ),
        None => format!("{revive}; if it is gone permanently{loss}: `{command}`"),
    };
    let since = status.down_at.or(status.stopped_at).map(|at| observed.wall(at));
    let fault = status.fault.as_ref().map(Fault::from);
    Problem { since, fault, ..of_node(node, "", ProblemKind::NodeDown, &text, &advice) }
}

/// A user restores a cluster because hosts are lost, so the advice omits starting them.
fn former_node_advice(view: &Snapshot, node: &Node, volumes: &[&str]) -> String {
    let command = node.removal_command(view.namesakes(node), volumes.len());
    let recovery = crate::recovery_advice(view, node.id).map(|it| format!("{it}; "));
    let loss = match volumes {
        [] => String::new(),
        names => format!(", with the data of the volumes {}", names.join(", ")),
    };
    format!(
        "{}it has not connected since the restore; if its host is lost{loss}: `{command}`",
        recovery.unwrap_or_default()
    )
}

/// A waiver is meant to end when the cluster has its nodes again.
fn waiver(view: &Snapshot, node: &Node) -> Option<Problem> {
    let waived = &node.spec.annotations.fields.waived_constraints;
    if waived.is_empty() {
        return None;
    }
    let text = format!(" runs tasks despite their constraints {}", waived.join(", "));
    let advice = format!(
        "when other nodes satisfy them and have the volumes, run `swarm node update --label-rm \
         {WAIVER_LABEL} {}`",
        node.reference(view.namesakes(node))
    );
    let problem = of_node(node, "/waiver", ProblemKind::Host, &text, &advice);
    Some(Problem { severity: Severity::Warning, ..problem })
}

/// It has the key of [`down`], which usually follows it.
fn unreachable(node: &Node, observed: &Observations) -> Option<Problem> {
    let port = observed.unreachable.get(&node.id)?.rsplit(':').next().unwrap_or_default();
    let text = ": the other managers do not reach its manager";
    let advice = format!("open {port}/tcp on it; {SEE_JOURNAL}");
    // Only autolock gives a manager a key of its own.
    let advice = if node.manager_key.is_empty() {
        advice
    } else {
        format!("if it is locked, run `swarm unlock` on it; otherwise {advice}")
    };
    Some(of_node(node, "", ProblemKind::ManagerUnreachable, text, &advice))
}

fn reported_by_host(node: &Node, observed: &Observations) -> Vec<Problem> {
    let mut all = Vec::new();
    let mut suffixes = BTreeSet::new();
    for warning in node.description.warnings.iter().filter(|it| !is_full_disk(it)) {
        let fault = warning.to_fault();
        let suffix = format!("/host/{}/{}", fault.code, warning.instance());
        // Keys must be unique, whatever the node reports.
        if suffixes.insert(suffix.clone()) {
            all.push(of_reported(node, &suffix, ProblemKind::Host, fault));
        }
    }
    if observed.behind.contains(&node.id) {
        let text = " has not applied network changes for more than 10 s";
        all.push(of_node(node, "/networks", ProblemKind::Host, text, SEE_JOURNAL));
    }
    if let Some(fault @ NodeFault::HostnameTaken { .. }) = node.fault() {
        let taken = of_reported(node, "/hostname", ProblemKind::Host, fault.to_fault());
        all.push(Problem { severity: Severity::Warning, ..taken });
    }
    all
}

fn exposed(node: &Node, ExposedPort { port, protocol, is_ipv6 }: ExposedPort) -> Problem {
    let protocol = protocol.as_str();
    let (version, program) = if is_ipv6 { ("IPv6", "ip6tables") } else { ("IPv4", "iptables") };
    let text = format!(
        ": the published port {port}/{protocol} bypasses the host's firewall, and is open to all \
         {version} clients"
    );
    let advice = format!(
        "close it with `{program} -I DOCKER-USER -p {protocol} -m conntrack --ctstate DNAT \
         --ctorigdstport {port} -j DROP` and save that rule; if the port is public, allow it in the \
         firewall, as with `ufw allow {port}/{protocol}`"
    );
    let suffix = format!("/port/{port}/{protocol}/{version}");
    let problem = of_node(node, &suffix, ProblemKind::ExposedPort, &text, &advice);
    Problem { severity: Severity::Warning, ..problem }
}

/// A disk that fills up keeps its key, and becomes a fault.
fn disk(node: &Node) -> Option<Problem> {
    let description = &node.description;
    if let Some(warning) = description.warnings.iter().find(|it| is_full_disk(it)) {
        return Some(of_reported(node, "/disk", ProblemKind::Disk, warning.to_fault()));
    }
    let disks = description.host.nearly_full_disks.iter();
    let disks: Vec<String> =
        disks.map(|it| format!("the disk with {} is {} % full", it.dir, it.percent_used)).collect();
    (!disks.is_empty()).then(|| {
        let text = format!(": {}", disks.join(", and "));
        let advice = "`swarm image prune --all` and `swarm volume prune` on it";
        let nearly_full = of_node(node, "/disk", ProblemKind::Disk, &text, advice);
        Problem { severity: Severity::Warning, ..nearly_full }
    })
}

fn certificate(node: &Node, observed: &Observations) -> Option<Problem> {
    let left = node.description.host.unrenewed_certificate?.since(observed.wall_now());
    let text = format!(" has not renewed its certificate, which expires in {}", in_words(left));
    let late = of_node(node, "/certificate", ProblemKind::NodeCertificate, &text, SEE_JOURNAL);
    Some(Problem { severity: Severity::Warning, ..late })
}
