//! Explains why a task can or cannot run on each node.

use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::fault::Filter;
use swarm_types::object::host_facts::ENCRYPTION_REMEDY;
use swarm_types::object::node::NodeState;
use swarm_types::spec::task::{GenericResource, Platform, Reservations};
use swarm_types::{ClusterTime, Node, NodeId, Task};

use super::Failures;
use crate::facts::isolation;
use crate::fit::filter::{first_refusal, has_plugin, is_free, volume_refusal};
use crate::fit::generic;
use crate::fit::node_info::{NodeInfo, NodeSet, Port, host_ports};
use crate::fit::requirements::Requirements;
use crate::fit::volume_rule::TaskVolumes;
use crate::plan::bindings::NewBindings;

/// Whether one node can run a task.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeVerdict {
    /// The candidate that was checked.
    pub node: NodeId,
    /// Whether the task fits there, or the first filter that excludes the node.
    pub verdict: Verdict,
    /// For the user: the missing resource and its amount, or the reasons for the node's rank.
    pub detail: String,
}

/// Result of the filters for one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The node can run the task.
    Fits,
    /// The first filter that excludes the node.
    Refused(Filter),
    /// The task is assigned to this node.
    Assigned,
}

/// Checks for every node whether it can run a task. For a task with a node, the check ignores the
/// resources that the task itself uses.
///
/// If the task's node is fixed, only that node is checked. `now` is the leader's clock. The cost
/// grows with the number of tasks in the cluster. The result is ordered by node id.
#[must_use]
pub fn explain(view: &Snapshot, task: &Task, now: ClusterTime) -> Vec<NodeVerdict> {
    let mut node_set = NodeSet::of(view);
    node_set.remove(task);
    let mut failures = Failures::default();
    if let Some(service) = task.service() {
        view.tasks_of_service(&service).for_each(|task| failures.note(task));
    }
    let avoided = failures.avoided_nodes(task.service(), task.spec_version(), now);
    let volumes = TaskVolumes::of(view, &task.template, task.slot, &NewBindings::new());
    let requirements = Requirements::of(&task.template, view).with_volumes(&volumes);
    let fixed_node = if task.template.global { task.node } else { None };
    let breach = isolation::breach(view, &task.template.service_annotations, task.spec());

    let mut verdicts = Vec::new();
    for node in view.nodes() {
        // A task of a global service can run only on its own node.
        if fixed_node.is_some_and(|id| id != node.id) {
            continue;
        }
        // A breach of isolation excludes every node. It has no filter of its own.
        if let Some(breach) = &breach {
            let verdict = Verdict::Refused(Filter::Ready);
            verdicts.push(NodeVerdict { node: node.id, verdict, detail: breach.to_string() });
            continue;
        }
        let info = node_set.info(node.id);
        let refusal = first_refusal(&requirements, node, info);
        let detail = match refusal {
            Some(filter) => refusal_detail(view, filter, &requirements, node, info),
            None => rank(&requirements, info, avoided.failures_on(node.id)),
        };
        // The task's own node is reported as such, even if a filter would exclude it now.
        let verdict = if task.may_run() && task.node == Some(node.id) {
            Verdict::Assigned
        } else {
            refusal.map_or(Verdict::Fits, Verdict::Refused)
        };
        verdicts.push(NodeVerdict { node: node.id, verdict, detail });
    }
    verdicts
}

/// Explains the rank of a suitable node.
fn rank(task: &Requirements<'_>, info: &NodeInfo, failures: u32) -> String {
    let of_service = info.of_service(task.template.service);
    let mut text = format!("other tasks here: {of_service} of the service, {} in all", info.wanted);
    if failures > 0 {
        text.push_str(&format!("; avoided after {failures} failures in 5 minutes"));
    }
    text
}

/// Tells the user why the filter excludes the node.
fn refusal_detail(
    view: &Snapshot,
    filter: Filter,
    task: &Requirements<'_>,
    node: &Node,
    info: &NodeInfo,
) -> String {
    match filter {
        Filter::Volume => volume_refusal(&task.volumes.rule),
        Filter::Ready if node.status.state != NodeState::Ready => {
            format!("state is {}", node.status.state.as_str())
        }
        Filter::Ready if node.status.host_stops => node.message(),
        Filter::Ready => format!("availability is {}", node.spec.availability.as_str()),
        Filter::Resources => {
            let spec = &task.template.spec;
            let mut texts = unmet_reservations(&spec.resources.reservations, node, info);
            if let Err(unavailable) = generic::share(spec, &node.description, info) {
                texts.push(unavailable.to_string());
            }
            texts.join("; ")
        }
        Filter::Plugin => {
            let missing = task.plugins.iter().find(|needs| !has_plugin(node, **needs));
            missing.map_or_else(String::new, |it| format!("no {} driver {}", it.kind, it.name))
        }
        Filter::Constraint => {
            let broken = task.constraints.broken_by(node);
            broken.map_or_else(String::new, |text| unmet_constraint(text, node))
        }
        Filter::Platform => {
            let images = task.template.spec.placement.platforms.iter().map(platform_text);
            let images: Vec<String> = images.collect();
            let found = platform_text(&node.description.platform);
            format!("is {found}, the image is for {}", images.join(", "))
        }
        Filter::HostPort => {
            let taken = task.ports.iter().find(|port| !is_free(**port, node, info));
            taken.map_or_else(String::new, |taken| {
                let (protocol, port) = taken;
                format!("port {port}/{} is {}", protocol.as_str(), use_of(view, node, *taken))
            })
        }
        Filter::MaxReplicas => {
            let has = info.of_service(task.template.service);
            format!(
                "has {has} of the service, at most {}",
                task.template.spec.placement.max_replicas
            )
        }
        Filter::Encryption => format!("the kernel cannot encrypt networks: {ENCRYPTION_REMEDY}"),
        Filter::Version => format!(
            "version {} (level {}) would ignore a setting of level {}: upgrade the node",
            node.description.engine_version,
            node.description.level,
            task.level()
        ),
    }
}

/// Says who uses a port of the node. Without such a task, it is a process of the host.
fn use_of(view: &Snapshot, node: &Node, port: Port) -> String {
    let holds_port = |task: &&Arc<Task>| {
        let requested = host_ports(&task.template.endpoint.ports);
        let chosen_by_node = host_ports(&task.status.ports);
        task.may_run() && requested.chain(chosen_by_node).any(|held| held == port)
    };
    let Some(holder) = view.tasks_on_node(&node.id).find(holds_port) else {
        return "in use".to_owned();
    };
    let name = &holder.template.service_annotations.name;
    let slot = if holder.template.global { String::new() } else { format!(".{}", holder.slot) };
    let stopping = if holder.wanted() { "" } else { ", which is stopping" };
    format!("held by {name}{slot}{stopping}")
}

fn platform_text(platform: &Platform) -> String {
    let or_any = |text: &str| if text.is_empty() { "any" } else { text }.to_owned();
    format!("{}/{}", or_any(&platform.os), or_any(&platform.architecture))
}

/// One phrase for each reserved resource of which the node has too little left.
fn unmet_reservations(wanted: &Reservations, node: &Node, info: &NodeInfo) -> Vec<String> {
    let has = &node.description;
    let mut texts = Vec::new();
    let mut check = |name: &str, unit: i64, needed: i64, total: i64, used: i64| {
        let left = total.saturating_sub(used);
        if needed > 0 && needed > left {
            texts.push(format!(
                "needs {} {name}, {} of {} left",
                hundredths(needed, unit),
                hundredths(left, unit),
                hundredths(total, unit)
            ));
        }
    };
    check("CPUs", 1_000_000_000, wanted.nano_cpus, has.nano_cpus, info.nano_cpus);
    check("MiB of memory", 1 << 20, wanted.memory_bytes, has.memory_bytes, info.memory_bytes);
    for resource in &wanted.generic {
        if generic::claim(std::slice::from_ref(resource), &has.generic, info).is_some() {
            continue;
        }
        let kind = resource.kind();
        let needed = match resource {
            GenericResource::Discrete { value, .. } => *value,
            GenericResource::Named { .. } => 1,
        };
        let left = generic::left(kind, &has.generic, info).count();
        texts.push(format!("needs {needed} {kind}, {left} left"));
    }
    texts
}

/// An amount in the given unit, with at most two decimals.
fn hundredths(amount: i64, unit: i64) -> String {
    let hundredths = amount.saturating_mul(100) / unit;
    let sign = if hundredths < 0 { "-" } else { "" };
    let whole = hundredths.unsigned_abs() / 100;
    let rest = hundredths.unsigned_abs() % 100;
    let text = format!("{sign}{whole}.{rest:02}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Tells the user why the node does not meet the constraint `text`.
fn unmet_constraint(text: &str, node: &Node) -> String {
    // The host name may look right, but it belongs to another node.
    if node.status.hostname_taken && text.to_ascii_lowercase().contains("node.hostname") {
        let hostname = &node.description.hostname;
        return format!("constraint {text} is not met: another node has the host name {hostname}");
    }
    // Most constraints ask for a label, so these get a sentence about the label.
    if let Some((key, value)) = text.split_once("==")
        && let Some(label) = key.trim().strip_prefix("node.labels.")
    {
        return format!("node has no label {label}={}", value.trim());
    }
    format!("constraint {text} is not met")
}
