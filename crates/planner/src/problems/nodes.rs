//! Problems of nodes: they are down, or report problems on their hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::advice::{Advice, Loss, Remedy};
use swarm_types::constraint::WAIVER_LABEL;
use swarm_types::defaults::EXPIRED_CERT_GRACE;
use swarm_types::fault::{Fault, HostFault, NodeFault};
use swarm_types::object::host_facts::{CrashingContainer, ExposedPort};
use swarm_types::object::node::NodeState;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::{Node, NodeId};

use super::observations::Observations;
use super::wording::{fault, in_words};
use super::{pools, space};
use crate::data::copies::recovery::{forced_reset, is_stranded, left_writes_cost};
use crate::data::operations::failover::conditions::is_pending;
use crate::facts::node_names::hostname;
use crate::{VolumeStatus, recovery_advice};

/// Maximum number of resets in the advice. The next ones appear when these are done.
const MAX_RESETS: usize = 5;
const SEE_JOURNAL: &str = "see `journalctl --unit swarm` on it";

/// Key of the problem that the node, or its manager, does not answer. The keys of problems that are only
/// known while the node is ready extend it, as [`Problem::hides`] needs.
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

/// The problems of all nodes. A node that is not ready has only that problem.
pub(super) fn problems(
    view: &Snapshot,
    observed: &Observations,
    volumes: &[VolumeStatus],
) -> Vec<Problem> {
    let mut all = Vec::new();
    let mut by_node = BTreeMap::<_, Vec<&VolumeStatus>>::new();
    for status in volumes.iter().filter(|it| it.volume.copy.has_data()) {
        by_node.entry(status.node).or_default().push(status);
    }
    for node in view.nodes().map(Arc::as_ref) {
        if node.status.state != NodeState::Ready {
            let own_volumes = by_node.remove(&Some(node.id)).unwrap_or_default();
            all.push(down(view, observed, node, &own_volumes));
            // The other checks read the node's description, which is stale.
            continue;
        }
        all.extend(unreachable(node, observed));
        all.extend(reported_by_host(node, observed));
        all.extend(waiver(view, node));
        all.extend(disk(node).map(|it| space::explain(view, node, it)));
        all.extend(pools::problem(view, node));
        all.extend(pools::unused(view, node));
        all.extend(node.description.host.exposed_ports.iter().map(|it| exposed(node, *it)));
        all.extend(certificate(node, observed));
        all.extend(
            node.description.host.crashing_containers.iter().map(|it| crashing(view, node, it)),
        );
    }
    all
}

/// A fault of the node. `suffix` extends the node's [`key`], and `text` follows the words `node NAME`.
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
    Problem { node: Some(node.id), advice: advice.into(), ..fault }
}

/// As [`of_node`], with the text and the advice of a fault that the node has reported.
fn of_reported(node: &Node, suffix: &str, kind: ProblemKind, fault: Fault) -> Problem {
    of_node(node, suffix, kind, &format!(": {fault}"), "").with_fault(fault)
}

/// The problem of a node that is not ready. `volumes` are those whose data is on the node.
fn down(
    view: &Snapshot,
    observed: &Observations,
    node: &Node,
    volumes: &[&VolumeStatus],
) -> Problem {
    let status = &node.status;
    let mut text = match &status.fault {
        None => format!(" is {}", status.state.as_str()),
        Some(fault) => format!(" is {} ({fault})", status.state.as_str()),
    };
    if let Some(age) = expired_for(node, observed) {
        text = format!("{text}, and its certificate expired {} ago", in_words(age));
    }
    // A host that has joined again as another node still has its volumes, so no remedy may give them up.
    let mut remedies = Vec::new();
    let mut absent = Vec::new();
    for &volume in volumes {
        match volume.adoption(view) {
            Some(adoption) => remedies.push(adoption),
            None => absent.push(volume),
        }
    }
    if remedies.is_empty() || !absent.is_empty() {
        let advice = if view.cluster().is_some_and(|it| it.is_former_node(node)) {
            former_node_advice(view, node, &absent)
        } else {
            down_advice(view, observed, node, &absent)
        };
        remedies.extend_from_slice(advice.remedies());
    }
    let advice = Advice::of(remedies);
    let since = status.down_at.or(status.stopped_at).map(|at| observed.wall(at));
    let fault = status.fault.as_ref().map(Fault::from);
    Problem { since, fault, advice, ..of_node(node, "", ProblemKind::NodeDown, &text, "") }
}

/// What to do about a node that is not ready, least destructive first.
fn down_advice(
    view: &Snapshot,
    observed: &Observations,
    node: &Node,
    volumes: &[&VolumeStatus],
) -> Advice {
    let resets = forced_resets(view, observed, volumes);
    let comeback = comeback(view, observed, node);
    // An automatic failover is about to happen, so advise neither a recovery nor a removal. A forced failover would
    // not wait for the lease to end, and removing the node would prevent the automatic one.
    if volumes.iter().any(|status| is_pending(view, &status.volume, observed.now)) {
        if resets.is_none() {
            return "wait for the automatic failover".into();
        }
        let action = format!("{comeback}; only some of its volumes fail over automatically");
        return Advice::of([Remedy::harmless(action)].into_iter().chain(resets));
    }
    let mut remedies = vec![Remedy::harmless(comeback)];
    // Removing the node would leave the services of its volumes down. So that is advised only when no volume is
    // left to recover or to reset.
    if let Some(recovery) = recovery(view, node) {
        remedies.push(recovery);
    } else if resets.is_none() {
        remedies.push(removal(view, node, volumes));
    }
    // A reset gives up data, so don't advise it for a node that may only be restarting.
    if view.is_down(node.id) {
        remedies.extend(resets);
    }
    Advice::of(remedies)
}

/// One remedy that resets each stranded volume that a service needs, and that will not fail over automatically.
fn forced_resets(
    view: &Snapshot,
    observed: &Observations,
    volumes: &[&VolumeStatus],
) -> Option<Remedy> {
    let mounted = volumes.iter().filter(|status| !status.services.is_empty());
    let stranded = mounted.filter(|status| {
        !is_pending(view, &status.volume, observed.now) && is_stranded(view, &status.volume)
    });
    let stranded = Vec::from_iter(stranded.take(MAX_RESETS).map(|status| &*status.volume));
    forced_reset(view, &stranded)
}

/// How to get the node back, with all its data.
fn comeback(view: &Snapshot, observed: &Observations, node: &Node) -> String {
    let is_past_grace = expired_for(node, observed).is_some_and(|age| age > EXPIRED_CERT_GRACE);
    // A worker whose certificate expired too long ago must join again. A manager signs its own certificate when it
    // starts.
    if is_past_grace && !node.is_manager() {
        return renewal(node);
    }
    match new_address(view, node) {
        Some(if_moved) => format!("{}; {if_moved}", revival(node)),
        None => revival(node),
    }
}

/// How to bring the node's volumes back without the node; `None` if there is no such advice.
fn recovery(view: &Snapshot, node: &Node) -> Option<Remedy> {
    let action = recovery_advice(view, node.id)?;
    Some(Remedy::losing(Loss::RecentWrites, action, "loses the writes that only this host has"))
}

/// How long ago the last certificate that the node reported has expired; `None` while it is valid.
fn expired_for(node: &Node, observed: &Observations) -> Option<Duration> {
    let now = observed.wall_now();
    let expired_at = node.description.host.certificate_expires_at.filter(|at| *at < now)?;
    Some(now.since(expired_at))
}

/// How to bring back a worker that can no longer renew its certificate by itself.
fn renewal(node: &Node) -> String {
    format!(
        "start {}, and run `swarm join --token TOKEN ADDRESS` on it, as `swarm join-token worker` \
         prints it; the node keeps its id and volumes",
        hostname(node)
    )
}

/// How to bring the node back, which loses no data.
fn revival(node: &Node) -> String {
    let host = hostname(node);
    if node.status.host_stops {
        format!("start {host} again")
    } else if node.status.stopped_at.is_some() {
        format!("run `systemctl start swarm` on {host}")
    } else {
        format!("start {host}, or check its daemon and network")
    }
}

/// Advice for a worker that may have lost its manager because the manager's address has changed; `None` if that
/// cannot be the reason. It needs a cluster with a single manager that no worker reaches: with several managers,
/// the others tell the workers the new address.
fn new_address(view: &Snapshot, node: &Node) -> Option<String> {
    // The node has said that it stops, so it has not lost its manager.
    if node.status.stopped_at.is_some() {
        return None;
    }
    let mut managers_or_up = view.nodes().filter(|it| it.is_manager() || it.is_up());
    let manager = managers_or_up.next()?;
    // The node is the manager itself.
    if manager.id == node.id {
        return None;
    }
    // There is a second manager, or a worker that still reaches the only one.
    if managers_or_up.next().is_some() {
        return None;
    }
    let address = manager.peer_addr()?;
    Some(format!("if the manager's address has changed, run `swarm join {address}` on the node"))
}

/// The removal of a lost node, and what it costs. `volumes` are those whose data is on the node.
fn removal(view: &Snapshot, node: &Node, volumes: &[&VolumeStatus]) -> Remedy {
    let command = node.removal_command(view.namesakes(node), volumes.len());
    let action = format!("if the host is lost: `{command}`");
    let left_writes = left_writes_cost(view, node);
    if !volumes.is_empty() {
        let names = Vec::from_iter(volumes.iter().map(|status| status.volume.name())).join(", ");
        let mut costs = vec![format!("gives up the data of volumes {names}")];
        costs.extend(left_writes);
        return Remedy::losing(Loss::NodeData, action, costs.join("; "));
    }
    let cost = if node.is_manager() {
        "leaves one manager fewer; automatic failover needs three"
    } else {
        "leaves one node fewer for tasks and standby copies"
    };
    match left_writes {
        Some(writes) => Remedy::losing(Loss::RecentWrites, action, format!("{writes}; {cost}")),
        None => Remedy::losing(Loss::Protection, action, cost),
    }
}

/// What to do about a node that has not connected since the cluster was restored. A user restores a cluster
/// because hosts are lost, so the advice omits starting them.
fn former_node_advice(view: &Snapshot, node: &Node, volumes: &[&VolumeStatus]) -> Advice {
    let mut removal = removal(view, node, volumes);
    removal.action.insert_str(0, "it has not connected since the restore; ");
    Advice::of(recovery(view, node).into_iter().chain([removal]))
}

/// The warning that a node is back while the effects of its outage last. It has the same key as [`down`], so it
/// continues that problem instead of starting another.
pub(super) fn recovering(node: &Node, observed: &Observations) -> Problem {
    let text = " is back, and the services that needed it are recovering";
    let problem = of_node(node, "", ProblemKind::Recovering, text, "wait a few minutes");
    let since = node.status.returned_at.map(|at| observed.wall(at));
    Problem { severity: Severity::Warning, since, ..problem }
}

fn crashing(view: &Snapshot, node: &Node, container: &CrashingContainer) -> Problem {
    let suffix = format!("/container/{}", container.name);
    let text = format!(": {}", container.text());
    let kind = ProblemKind::ContainerCrashLoop;
    let problem = of_node(node, &suffix, kind, &text, &container.advice());
    Problem { cause: cause(view, node.id), ..problem }
}

/// Warns of a node that waives placement constraints. That is meant to end when the cluster has its nodes
/// again.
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

/// The fault that the leader does not reach the node's manager. It has the key of [`down`], which usually
/// follows it.
fn unreachable(node: &Node, observed: &Observations) -> Option<Problem> {
    let address = observed.unreachable.get(&node.id)?;
    let port = address.rsplit(':').next().unwrap_or_default();
    let text = ": the other managers do not reach its manager";
    let open_port = format!("open {port}/tcp on it; {SEE_JOURNAL}");
    // Only autolock gives a manager a key of its own.
    let may_be_locked = !node.manager_key.is_empty();
    let advice = if may_be_locked {
        format!("if it is locked, run `swarm unlock` on it; otherwise {open_port}")
    } else {
        open_port
    };
    Some(of_node(node, "", ProblemKind::ManagerUnreachable, text, &advice))
}

/// The host's own warnings, late network changes, and a taken host name. A full disk is left to [`disk`].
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

/// The warning that a published port bypasses the host's firewall.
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

/// A fault for a full disk, or a warning for nearly full ones. Both have the same key.
fn disk(node: &Node) -> Option<Problem> {
    let description = &node.description;
    if let Some(warning) = description.warnings.iter().find(|it| is_full_disk(it)) {
        return Some(of_reported(node, "/disk", ProblemKind::Disk, warning.to_fault()));
    }
    let nearly_full = &description.host.nearly_full_disks;
    if nearly_full.is_empty() {
        return None;
    }
    let clauses = Vec::from_iter(
        nearly_full
            .iter()
            .map(|disk| format!("the disk with {} is {} % full", disk.dir, disk.percent_used)),
    );
    let text = format!(": {}", clauses.join(", and "));
    let advice = Advice::of([
        Remedy::harmless("`swarm image prune --all` on it"),
        Remedy::losing(
            Loss::OldData,
            "`swarm volume prune` on it",
            "deletes the anonymous volumes that nothing uses",
        ),
    ]);
    let problem = of_node(node, "/disk", ProblemKind::Disk, &text, "");
    Some(Problem { severity: Severity::Warning, advice, ..problem })
}

/// A warning if the node is late in renewing its certificate.
fn certificate(node: &Node, observed: &Observations) -> Option<Problem> {
    let host = &node.description.host;
    if !host.is_renewal_overdue {
        return None;
    }
    let expires_at = host.certificate_expires_at?;
    let left = expires_at.since(observed.wall_now());
    let text = format!(" has not renewed its certificate, which expires in {}", in_words(left));
    let late = of_node(node, "/certificate", ProblemKind::NodeCertificate, &text, SEE_JOURNAL);
    Some(Problem { severity: Severity::Warning, ..late })
}
