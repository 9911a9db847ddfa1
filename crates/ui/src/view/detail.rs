//! The details of a task, service or node: why it does not run, its last failures, and its use of CPU
//! and memory.

use std::str::FromStr;

use swarm_client::{NodeVerdict, ServiceRow, UsagePoint, Verdict};
use swarm_docker_json::view::{published, short_name as short_image};
use swarm_types::spec::service::PortConfig;
use swarm_types::{Node, NodeId, Service, ServiceId, Task, TaskId, Timestamp};

use super::{chart, nodes, services};
use crate::cluster::{Cluster, Health, Look, host, name, service_name, short_error, short_name};
use crate::html::{Html, html};

/// Maximum number of rows of a list.
const MAX_ROWS: usize = 100;
/// Failures that are listed.
const FAILURES: usize = 5;
/// Ends the head of the details.
const CLOSE: &str = "<button id=close aria-label=Close title=\"Close (Esc)\">×</button></header>\
                     <div id=facts>";

/// The object whose details are shown. Its text form is `task/ID`, `service/ID` or `node/ID`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Subject {
    Task(TaskId),
    Service(ServiceId),
    Node(NodeId),
}

impl FromStr for Subject {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (kind, id) = text.split_once('/').ok_or(())?;
        match kind {
            "task" => id.parse().map(Self::Task).map_err(drop),
            "service" => id.parse().map(Self::Service).map_err(drop),
            "node" => id.parse().map(Self::Node).map_err(drop),
            _ => Err(()),
        }
    }
}

/// What only the details need, besides the cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Extra {
    pub(crate) usage: Vec<UsagePoint>,
    /// Why each node can or cannot run a task that waits.
    pub(crate) verdicts: Vec<NodeVerdict>,
}

/// The element with the details. Its log is filled line by line.
pub(crate) fn element(subject: Subject, cluster: &Cluster, extra: &Extra, now: Timestamp) -> Html {
    let mut html = Html::default();
    html.markup("<aside id=detail class=panel tabindex=-1 aria-label=Details><header>");
    let found = match subject {
        Subject::Task(id) => {
            let task = cluster.tasks.get(&id);
            task.map(|task| of_task(task, cluster, extra, now, &mut html))
        }
        Subject::Service(id) => {
            let row = cluster.service(id);
            row.map(|row| of_service(row, cluster, extra, now, &mut html))
        }
        Subject::Node(id) => {
            let node = cluster.node(id);
            node.map(|node| of_node(node, cluster, extra, now, &mut html))
        }
    };
    if found.is_none() {
        html.markup("<h2>Gone</h2>");
        html.markup(CLOSE);
        html.markup("<p>The cluster does not have it any more.</p></div>");
    }
    html.markup("</aside>");
    html
}

fn of_task(task: &Task, cluster: &Cluster, extra: &Extra, now: Timestamp, html: &mut Html) {
    let looks = cluster.tasks_on(task.node).find(|(other, _)| other.id == task.id);
    let look = looks.map(|(_, look)| look);
    if let Some(look) = look {
        nodes::box_of(task, look, "i", html);
    }
    let state = look.map_or(task.status.state.as_str(), Look::word);
    html!(html, "<h2>" {short_name(task)} "</h2><small>" {state} " ");
    html.time(task.status.at, if task.status.state.is_terminal() { "ago" } else { "for" });
    html.markup("</small>");
    html.markup(CLOSE);
    if let Some(reason) = cluster.reasons.get(&task.id) {
        why(reason, look.is_some_and(|look| look != Look::Failing), html);
    }
    html.markup("<dl>");
    if let Some(node) = task.node {
        html!(html, "<dt>Node<dd><a href=#node/" {node} ">" {cluster.host_of(task)} "</a>");
    }
    if let Some(service) = task.service() {
        html!(html, "<dt>Service<dd><a href=#service/" {service} ">" {service_name(task)} "</a>");
    }
    let image = task.spec().container().map_or("", |container| container.image.as_str());
    fact("Image", &short_image(image), html);
    fact("Task", task.id.as_str(), html);
    html.markup("</dl>");
    verdicts(&extra.verdicts, html);
    let limit = task.spec().resources.limits.memory_bytes;
    let memory_kib = u32::try_from(limit / 1024).unwrap_or_default();
    charts(&extra.usage, chart::Limits { cpu_millis: 0, memory_kib }, now, html);
    let is_same_slot = |other: &Task| {
        let same_place = task.slot != 0 || other.node == task.node;
        other.service() == task.service() && other.slot == task.slot && same_place
    };
    let node = |task: &Task| cluster.host_of(task).to_owned();
    failures(cluster, |it| it.id != task.id && is_same_slot(it), node, html);
    html.markup("</div><div id=log tabindex=0 role=log aria-label=Log same></div>");
}

fn of_service(row: &ServiceRow, cluster: &Cluster, extra: &Extra, now: Timestamp, html: &mut Html) {
    let (service, (health, reason)) = (&row.service, cluster.health(row));
    services::shape(health, row, html);
    html!(html, "<h2>" {name(row)} "</h2><small>" {services::replicas(row)} "</small>");
    html.markup(CLOSE);
    if health == Health::Bad {
        why(&reason, false, html);
    }
    if let Some(update) = cluster.update(row) {
        html.markup("<div class=update>");
        services::progress(update, html);
        html.markup("</div>");
    }
    html.markup("<dl>");
    let image = service.spec.task.container().map_or("", |container| container.image.as_str());
    fact("Image", &short_image(image), html);
    fact("Ports", &ports(service), html);
    if let Some(update) = &service.update_status {
        fact("Last update", &update.message, html);
    }
    html.markup("</dl>");
    charts(&extra.usage, chart::Limits { cpu_millis: 0, memory_kib: 0 }, now, html);
    let node = |task: &Task| cluster.host_of(task).to_owned();
    failures(cluster, |task| task.service() == Some(service.id), node, html);
    tasks(cluster.tasks_of(service.id), cluster, node, html);
    html.markup("</div>");
}

fn of_node(node: &Node, cluster: &Cluster, extra: &Extra, now: Timestamp, html: &mut Html) {
    html!(html, "<h2>" {host(node)} "</h2><small>" {node.status.state.as_str()} "</small>");
    html.markup(CLOSE);
    let trouble = cluster.trouble(node);
    if !trouble.is_empty() {
        why(&trouble, false, html);
    }
    node.description.warnings.iter().for_each(|warning| why(warning, true, html));
    html.markup("<dl>");
    fact("Role", node.role.as_str(), html);
    fact("Availability", node.spec.availability.as_str(), html);
    fact("Address", &node.status.addr, html);
    fact("Version", &node.description.engine_version, html);
    let labels = node.spec.annotations.labels.iter().map(|(key, value)| format!("{key}={value}"));
    fact("Labels", &labels.collect::<Vec<_>>().join(", "), html);
    html.markup("</dl>");
    charts(&extra.usage, chart::Limits::of_node(node), now, html);
    failures(cluster, |task| task.node == Some(node.id), short_name, html);
    tasks(cluster.tasks_on(Some(node.id)), cluster, short_name, html);
    html.markup("</div>");
}

fn why(reason: &str, is_mild: bool, html: &mut Html) {
    let class = if is_mild { "why busy" } else { "why" };
    html!(html, "<p class=\"" {class} "\">" {reason} "</p>");
}

fn fact(name: &'static str, value: &str, html: &mut Html) {
    if !value.is_empty() {
        html!(html, "<dt>" {name} "<dd>" {value});
    }
}

/// Published ports, each with that of the container.
fn ports(service: &Service) -> String {
    let port = |port: &PortConfig| {
        format!("{} to {}/{}", port.published, port.target, port.protocol.as_str())
    };
    published(service).iter().map(port).collect::<Vec<_>>().join(", ")
}

fn verdicts(verdicts: &[NodeVerdict], html: &mut Html) {
    let refused = verdicts.iter().filter(|it| it.verdict == Verdict::Refused).take(MAX_ROWS);
    let mut refused = refused.peekable();
    if refused.peek().is_none() {
        return;
    }
    html.markup("<div><h3>Why no node takes it</h3><ul class=rows>");
    for NodeVerdict { node, hostname, filter, detail, .. } in refused {
        html!(html, "<li><a href=#node/" {node} "><b>" {hostname} "</b><p>" {detail} "</p><small>");
        html!(html, {filter} "</small></a></li>");
    }
    html.markup("</ul></div>");
}

fn charts(points: &[UsagePoint], limits: chart::Limits, now: Timestamp, html: &mut Html) {
    if points.is_empty() {
        return;
    }
    let (cpu, memory) =
        (chart::cpu_now(points, limits, now), chart::memory_now(points, limits, now));
    html!(html, "<div class=charts><div><h3>CPU, last hour</h3>" {cpu});
    html.add(&chart::cpu(points, limits, chart::Detail::High, now));
    html!(html, "</div><div><h3>Memory, last hour</h3>" {memory});
    html.add(&chart::memory(points, limits, chart::Detail::High, now));
    html.markup("</div></div>");
}

/// The last failures, each with what `place` says of the task.
fn failures(
    cluster: &Cluster,
    wanted: impl Fn(&Task) -> bool,
    place: impl Fn(&Task) -> String,
    html: &mut Html,
) {
    let failures = cluster.failures(wanted);
    if failures.is_empty() {
        return;
    }
    html.markup("<div><h3>Last failures</h3><ul class=rows>");
    for task in failures.into_iter().take(FAILURES) {
        let error = short_error(&task.status.err);
        html!(html, "<li><a href=#task/" {task.id} ">");
        nodes::box_of(task, Look::Failing, "x", html);
        html!(html, "<p>" {error} "</p><small>" {place(task)} " ");
        html.time(task.status.at, "ago");
        html.markup("</small></a></li>");
    }
    html.markup("</ul></div>");
}

/// The shown tasks, each with what `place` says of it, its state, and why it does not run.
fn tasks<'a>(
    tasks: impl Iterator<Item = (&'a Task, Look)>,
    cluster: &Cluster,
    place: impl Fn(&Task) -> String,
    html: &mut Html,
) {
    let tasks: Vec<_> = tasks.collect();
    html!(html, "<div><h3>Tasks</h3><ul class=rows>");
    for (task, look) in tasks.iter().take(MAX_ROWS) {
        html!(html, "<li><a href=#task/" {task.id} ">");
        nodes::box_of(task, *look, "r", html);
        html!(html, "<b>" {place(task)} "</b>");
        if let Some(reason) = cluster.reasons.get(&task.id) {
            html!(html, "<p class=dim>" {reason} "</p>");
        }
        html!(html, "<small>" {look.word()} " ");
        html.time(task.status.at, "for");
        html.markup("</small></a></li>");
    }
    if let Some(more) = tasks.len().checked_sub(MAX_ROWS).filter(|more| *more > 0) {
        html!(html, "<li class=dim>and " {more} " more</li>");
    }
    if tasks.is_empty() {
        html.markup("<li class=dim>None</li>");
    }
    html.markup("</ul></div>");
}
