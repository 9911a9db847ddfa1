//! Tasks as rows of a table, and the page of one.

use std::collections::HashSet;

use maud::{Html, html};
use swarm_client::{NodeVerdict, Verdict};
use swarm_types::convergence::reasons;
use swarm_types::image::familiar;
use swarm_types::text::short_id;
use swarm_types::{NodeId, ServiceId, Task, TaskId, TaskState};

use super::layout::Page;
use super::parts::{self, Tone, badge, card, empty, fact, image, message, more, node_link, time};
use super::{Scene, failures, stacks};
use crate::address::{Address, Source};
use crate::cluster::Cluster;
use crate::logs::viewer;

/// Maximum number of rows of a table.
const MAX_ROWS: usize = 200;

/// Equal for a task and its successors.
pub(super) type Slot = (Option<ServiceId>, u64, Option<NodeId>);

pub(super) fn slot(task: &Task) -> Slot {
    let (number, node) = task.slot_key();
    (task.service(), number, node)
}

pub(super) fn service_name(task: &Task) -> &str {
    &task.template.service_annotations.name
}

/// `SERVICE.SLOT`, as in commands. A number alone would read as a count.
pub(super) fn name(task: &Task) -> String {
    match task.slot {
        0 => service_name(task).to_owned(),
        slot => format!("{}.{slot}", service_name(task)),
    }
}

/// The state of a task in a word. The last report of a node that is down does not count.
pub(super) fn state(cluster: &Cluster, task: &Task) -> (Tone, &'static str) {
    let node = task.node.and_then(|id| cluster.node(id));
    match task.status.state {
        _ if task.has_failed() => (Tone::Bad, "failed"),
        TaskState::Complete => (Tone::Neutral, "completed"),
        state if state.is_terminal() => (Tone::Neutral, "stopped"),
        _ if node.is_some_and(|node| !node.may_run_tasks()) => (Tone::Neutral, "unknown"),
        _ if !task.wanted() => (Tone::Neutral, "stopping"),
        _ if task.status.stopping || task.status.unhealthy => (Tone::Warning, "unhealthy"),
        TaskState::Running if task.passes_readiness() => (Tone::Good, "ready"),
        TaskState::Running if task.fails_readiness() => (Tone::Neutral, "not ready"),
        TaskState::Running => (Tone::Good, "running"),
        state if state < TaskState::Assigned => (Tone::Warning, "pending"),
        _ => (Tone::Busy, "starting"),
    }
}

pub(super) fn state_badge(cluster: &Cluster, task: &Task) -> Html {
    let (tone, word) = state(cluster, task);
    badge(tone, word)
}

/// The tasks that have not ended, and those that have ended by themselves and have no successor.
pub(super) fn current(cluster: &Cluster) -> Vec<&Task> {
    let mut seen = HashSet::new();
    let is_current = |task: &&Task| {
        let is_newest = seen.insert(slot(task));
        let stays = is_newest && task.ended_by_itself() && task.desired < TaskState::Remove;
        task.service().is_some() && (stays || !task.status.state.is_terminal())
    };
    cluster.tasks.iter().filter(is_current).collect()
}

/// A table in which the tasks that do not run come first.
pub(super) fn table(cluster: &Cluster, tasks: &[&Task]) -> Html {
    if tasks.is_empty() {
        return empty("No tasks", Html::default());
    }
    let mut tasks = tasks.to_vec();
    let reasons = reasons(&cluster.tasks);
    tasks.sort_by(|a, b| {
        let is_fine = |task: &Task| matches!(state(cluster, task).0, Tone::Good | Tone::Neutral);
        (is_fine(a), service_name(a)).cmp(&(is_fine(b), service_name(b)))
    });
    let rows = html! {
        @for task in tasks.iter().take(MAX_ROWS) {
            tr {
                td { a href=(Address::Task(task.id)) { (name(task)) } }
                td.text {
                    (state_badge(cluster, task))
                    @if let Some(reason) = reasons.get(&task.id) { p.dim.clamp { (message(&reason.message())) } }
                }
                td data-label="on" { (node_link(cluster, task.node)) }
                td.mono.text { (familiar(image_of(task))) }
                td { (time(task.status.at)) }
                td.end { (logs_link(task.id)) }
            }
        }
    };
    html! {
        (parts::table(&["Task", "State", "Node", "Image", "Since", ""], rows))
        (more(tasks.len(), MAX_ROWS, None))
    }
}

pub(super) fn logs_link(task: TaskId) -> Html {
    html! { a.button.small href=(Address::Logs(Source::Task(task))) { "Logs" } }
}

fn image_of(task: &Task) -> &str {
    task.spec().container().map_or("", |container| container.image.as_str())
}

/// CPU and memory of the page's tasks. The graphs of a single task show its memory limit.
pub(super) fn graphs(scene: &Scene<'_>, single: Option<&Task>) -> Html {
    let limit = single.map_or(0, |task| task.spec().resources.limits.memory_bytes);
    let limit = u64::try_from(limit).unwrap_or_default();
    let releases = super::releases::of(scene.cluster);
    html! { div id="graphs" { (scene.readings.graphs.of_tasks(limit, &releases, scene.now)) } }
}

pub(super) fn page(scene: &Scene<'_>, id: TaskId) -> Option<Page> {
    let cluster = scene.cluster;
    let task = cluster.task(id)?;
    let of_slot: Vec<&Task> = cluster.tasks.iter().filter(|it| slot(it) == slot(task)).collect();
    let successor = of_slot.first().filter(|it| it.id != id);
    let earlier: Vec<&Task> =
        of_slot.iter().copied().skip_while(|it| it.id != id).skip(1).collect();
    let tone = if task.has_failed() { Tone::Bad } else { Tone::Warning };
    let reasons = reasons(of_slot.iter().copied());
    let body = html! {
        @if let Some(reason) = reasons.get(&id) {
            p class={ "note " (tone.class()) } id="reason" { (message(&reason.message())) }
        }
        @for warning in task.warnings() { p.note.warn { (message(&warning.with_advice())) } }
        @if let Some(successor) = successor {
            p.note id="successor" {
                "This task was replaced. "
                a href=(Address::Task(successor.id)) { "Go to the newest task of " (name(task)) }
            }
        }
        (failures::last_output(cluster))
        (facts(cluster, task))
        (verdicts(&cluster.verdicts))
        @if task.has_run() { (graphs(scene, Some(task))) }
        (failures::list(cluster, &earlier))
    };
    Some(frame(cluster, task, body))
}

pub(super) fn logs(scene: &Scene<'_>, id: TaskId) -> Option<Page> {
    let task = scene.cluster.task(id)?;
    Some(frame(scene.cluster, task, viewer(&Source::Task(id))))
}

fn frame(cluster: &Cluster, task: &Task, body: Html) -> Page {
    let mut parents = stacks::parents(task.template.service_annotations.stack());
    parents.push((service_name(task).to_owned(), Address::Service(service_name(task).to_owned())));
    let source = Some(Source::Task(task.id));
    Page { parents, badge: state_badge(cluster, task), source, ..Page::new(&name(task), body) }
}

fn facts(cluster: &Cluster, task: &Task) -> Html {
    let addresses = task.networks.iter().flat_map(|it| &it.addresses);
    let addresses: Vec<String> = addresses.map(|it| it.ip().to_string()).collect();
    let container = task.status.container.as_ref();
    let stop_reason = if task.wanted() { None } else { task.desired_reason };
    html! {
        dl.card.facts id="facts" {
            (fact("Node", node_link(cluster, task.node)))
            (fact("State", task.status.state.as_str()))
            (fact("Since", time(task.status.at)))
            (fact("Image", image(image_of(task))))
            (fact("Addresses", addresses.join(", ")))
            @if let Some(code) = container.and_then(|it| it.exit_code) { (fact("Exit code", code)) }
            @if container.is_some_and(|it| it.out_of_memory) { (fact("Killed", "out of memory")) }
            @if let Some(reason) = stop_reason {
                (fact("Stopped because", reason.to_string()))
            }
            (fact("ID", html! { span.mono title=(task.id.as_str()) { (short_id(task.id.as_str())) } }))
        }
    }
}

fn verdicts(verdicts: &[NodeVerdict]) -> Html {
    let refused: Vec<_> = verdicts.iter().filter(|it| it.verdict == Verdict::Refused).collect();
    let rows = html! {
        @for it in refused.iter().take(MAX_ROWS) {
            tr {
                td { a href=(Address::Node(it.node)) { (it.hostname) } }
                td { (it.filter) }
                td.text { (message(&it.detail)) }
            }
        }
    };
    let table = parts::table(&["Node", "Filter", "Reason"], rows);
    html! { @if !refused.is_empty() { (card("verdicts", "Why no node takes it", table)) } }
}
