//! The nodes with their tasks, each task as a small box with the number of its slot.

use std::collections::HashMap;

use swarm_client::{Standing, Usage};
use swarm_types::spec::node::Availability;
use swarm_types::{Node, ServiceId, Task};

use super::{Overview, chart};
use crate::changes::{Item, Part};
use crate::cluster::{Cluster, Look, host, name, name_in_stack, service_name};
use crate::html::{Html, html};

pub(super) fn part(overview: &Overview<'_>) -> Part {
    let (cluster, labels) = (overview.cluster, labels(overview.cluster));
    let mut items = Vec::new();
    if cluster.tasks_on(None).next().is_some() {
        let mut html = Html::default();
        html.markup("<li id=waiting class=\"panel down\"><h3>Waiting for a node</h3>");
        tasks(cluster.tasks_on(None), &labels, &mut html);
        html.markup("</li>");
        items.push(Item { id: "waiting".to_owned(), html });
    }
    items.extend(cluster.nodes.iter().map(|node| card(overview, node, &labels)));
    Part { begin: "<ol id=nodes>", end: "</ol>", items }
}

/// The service name to show on each task. The stack's prefix is left out, unless two stacks have a
/// service of that name.
fn labels(cluster: &Cluster) -> HashMap<ServiceId, &str> {
    let mut uses = HashMap::<&str, usize>::new();
    for row in &cluster.services {
        *uses.entry(name_in_stack(row)).or_default() += 1;
    }
    let label = |row| match name_in_stack(row) {
        short if uses.get(short) == Some(&1) => short,
        _ => name(row),
    };
    cluster.services.iter().map(|row| (row.service.id, label(row))).collect()
}

fn card(overview: &Overview<'_>, node: &Node, labels: &HashMap<ServiceId, &str>) -> Item {
    let (cluster, trouble) = (overview.cluster, overview.cluster.trouble(node));
    let (id, mut html) = (format!("n{}", node.id), Html::default());
    let class = if trouble.is_empty() { "panel" } else { "panel down" };
    html!(html, "<li id=" {id} " class=\"" {class} "\" data-name=\"" {host(node)} "\"><h3>");
    html!(html, "<a href=#node/" {node.id} ">" {host(node)} "</a>");
    let standing = match cluster.managers.standing(node) {
        Some(Standing::Leader) => "leader",
        Some(_) => "manager",
        None => "",
    };
    let availability = match node.spec.availability {
        Availability::Active => "",
        other => other.as_str(),
    };
    for word in [standing, availability].into_iter().filter(|word| !word.is_empty()) {
        html!(html, " <small>" {word} "</small>");
    }
    html.markup("</h3>");
    if trouble.is_empty() {
        let usage = overview.usage.iter().find(|it| it.task.is_none() && it.node == Some(node.id));
        if let Some(usage) = usage.filter(|usage| !usage.points.is_empty()) {
            load(usage, node, overview, &mut html);
        }
    } else {
        html!(html, "<p class=bad-text>" {trouble} "</p>");
    }
    match cluster.tasks_on(Some(node.id)).next() {
        Some(_) => tasks(cluster.tasks_on(Some(node.id)), labels, &mut html),
        None => html.markup("<p class=dim>No tasks</p>"),
    }
    html.markup("</li>");
    Item { id, html }
}

/// CPU and memory of the containers, in small.
fn load(usage: &Usage, node: &Node, overview: &Overview<'_>, html: &mut Html) {
    let (points, limits, now) = (&usage.points, chart::Limits::of_node(node), overview.now);
    html!(html, "<div class=use><span>CPU " {chart::cpu_now(points, limits, now)});
    html.add(&chart::cpu(points, limits, chart::Detail::Low, now));
    html!(html, "</span><span>" {chart::memory_now(points, limits, now)});
    html.add(&chart::memory(points, limits, chart::Detail::Low, now));
    html.markup("</span></div>");
}

/// The tasks in a row for each service.
fn tasks<'a>(
    tasks: impl Iterator<Item = (&'a Task, Look)>,
    labels: &HashMap<ServiceId, &str>,
    html: &mut Html,
) {
    let mut row = None;
    for (task, look) in tasks {
        let Some(service) = task.service() else { continue };
        if row != Some(service) {
            if row.is_some() {
                html.markup("</span></div>");
            }
            row = Some(service);
            let name = service_name(task);
            let label = labels.get(&service).copied().unwrap_or(name);
            html!(html, "<div class=g data-name=\"" {name} "\"><a href=#service/" {service} ">");
            html!(html, {label} "</a><span>");
        }
        box_of(task, look, "t", html);
    }
    if row.is_some() {
        html.markup("</span></div>");
    }
}

/// The box of a task. `kind` keeps the ids of several boxes of a task apart; `t` opens its details.
pub(super) fn box_of(task: &Task, look: Look, kind: &'static str, html: &mut Html) {
    html!(html, "<i id=" {kind} {task.id} " class=\"t " {look.class()} "\">");
    match task.slot {
        0 => html.markup("•"),
        slot => html.text(&slot),
    }
    html.markup("</i>");
}
