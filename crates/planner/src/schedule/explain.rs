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
    let avoided = failures.many(task.service(), task.spec_version(), now);
    let volumes = TaskVolumes::of(view, &task.template, task.slot, &NewBindings::new());
    let requirements = Requirements::of(&task.template, view).with_volumes(&volumes);
    let preset = if task.template.global { task.node } else { None };
    let breach = isolation::breach(view, &task.template.service_annotations, task.spec());
    let concerned = view.nodes().filter(|node| preset.is_none_or(|preset| preset == node.id));
    concerned
        .map(|node| {
            if let Some(breach) = &breach {
                let verdict = Verdict::Refused(Filter::Ready);
                return NodeVerdict { node: node.id, verdict, detail: breach.to_string() };
            }
            let info = node_set.info(node.id);
            let refusal = first_refusal(&requirements, node, info);
            let detail = match refusal {
                Some(filter) => lacks(view, filter, &requirements, node, info),
                None => rank(&requirements, info, avoided.on(node.id)),
            };
            let verdict = if task.may_run() && task.node == Some(node.id) {
                Verdict::Assigned
            } else {
                refusal.map_or(Verdict::Fits, Verdict::Refused)
            };
            NodeVerdict { node: node.id, verdict, detail }
        })
        .collect()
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

/// The missing resource, and its amount.
fn lacks(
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
            let mut texts = lacking(&spec.resources.reservations, node, info);
            texts.extend(
                generic::share(spec, &node.description, info).err().map(|it| it.to_string()),
            );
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

/// The task that uses a port of the node, or else a process of the host.
fn use_of(view: &Snapshot, node: &Node, port: Port) -> String {
    let has = |task: &&Arc<Task>| {
        let own = host_ports(&task.template.endpoint.ports);
        let mut ports = own.chain(host_ports(&task.status.ports));
        task.may_run() && ports.any(|it| it == port)
    };
    let Some(holder) = view.tasks_on_node(&node.id).find(has) else { return "in use".to_owned() };
    let name = &holder.template.service_annotations.name;
    let slot = if holder.template.global { String::new() } else { format!(".{}", holder.slot) };
    let stopping = if holder.wanted() { "" } else { ", which is stopping" };
    format!("held by {name}{slot}{stopping}")
}

fn platform_text(platform: &Platform) -> String {
    let or_any = |text: &str| if text.is_empty() { "any" } else { text }.to_owned();
    format!("{}/{}", or_any(&platform.os), or_any(&platform.architecture))
}

/// Every resource with too little left.
fn lacking(wanted: &Reservations, node: &Node, info: &NodeInfo) -> Vec<String> {
    let has = &node.description;
    let mut texts = Vec::new();
    let amounts = [
        ("CPUs", 1_000_000_000, wanted.nano_cpus, has.nano_cpus, info.nano_cpus),
        ("MiB of memory", 1 << 20, wanted.memory_bytes, has.memory_bytes, info.memory_bytes),
    ];
    for (name, unit, wanted, total, used) in amounts {
        let left = total.saturating_sub(used);
        if wanted > 0 && wanted > left {
            let [wanted, left, total] = [wanted, left, total].map(|it| hundredths(it, unit));
            texts.push(format!("needs {wanted} {name}, {left} of {total} left"));
        }
    }
    for resource in &wanted.generic {
        if generic::claim(std::slice::from_ref(resource), &has.generic, info).is_none() {
            let kind = resource.kind();
            let count = match resource {
                GenericResource::Discrete { value, .. } => *value,
                GenericResource::Named { .. } => 1,
            };
            let left = generic::left(kind, &has.generic, info).count();
            texts.push(format!("needs {count} {kind}, {left} left"));
        }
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

/// Most constraints concern a label, so these get a sentence about the label.
fn unmet_constraint(text: &str, node: &Node) -> String {
    if node.status.hostname_taken && text.to_ascii_lowercase().contains("node.hostname") {
        let hostname = &node.description.hostname;
        return format!("constraint {text} is not met: another node has the host name {hostname}");
    }
    let wanted = text.split_once("==").map(|(key, value)| (key.trim(), value.trim()));
    match wanted.and_then(|(key, value)| Some((key.strip_prefix("node.labels.")?, value))) {
        Some((label, value)) => format!("node has no label {label}={value}"),
        None => format!("constraint {text} is not met"),
    }
}
