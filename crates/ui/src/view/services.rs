//! The services by stack, with the progress of updates.

use swarm_client::ServiceRow;
use swarm_docker_json::view::short_name;

use crate::changes::{Item, Part};
use crate::cluster::{Cluster, Health, UpdateProgress, name, name_in_stack, stack};
use crate::html::{Html, html};

pub(super) fn part(cluster: &Cluster) -> Part {
    let stacks = cluster.services.chunk_by(|a, b| stack(a) == stack(b));
    let mut items: Vec<Item> = stacks.map(|rows| of_stack(cluster, rows)).collect();
    if items.is_empty() {
        let mut html = Html::default();
        html.markup(
            "<li id=k- class=none>Deploy the first one from a folder with a compose file:\
             <code>swarm up</code></li>",
        );
        items.push(Item { id: "k-".to_owned(), html });
    }
    Part { begin: "<ul id=services class=panel>", end: "</ul>", items }
}

fn of_stack(cluster: &Cluster, rows: &[ServiceRow]) -> Item {
    let stack = rows.first().map_or("", stack);
    let (id, mut html) = (format!("k-{stack}"), Html::default());
    html!(html, "<li id=\"" {id} "\" data-name=\"" {stack} "\"><h3>");
    match stack {
        "" => html.markup("Without a stack"),
        stack => html.text(&stack),
    }
    html.markup("</h3><ul>");
    rows.iter().for_each(|row| service(cluster, row, &mut html));
    html.markup("</ul></li>");
    Item { id, html }
}

fn service(cluster: &Cluster, row: &ServiceRow, html: &mut Html) {
    let (id, own) = (row.service.id, name_in_stack(row));
    html!(html, "<li id=s" {id} " data-name=\"" {name(row)} "\"><a href=#service/" {id} ">");
    shape(cluster.health(row).0, row, html);
    html!(html, "<b>" {own} "</b><small>" {version(row)} "</small><span>" {replicas(row)} "</span>");
    if let Some(update) = cluster.update(row) {
        progress(update, html);
    }
    html.markup("</a></li>");
}

/// The state as a shape, and for screen readers as a word.
pub(super) fn shape(health: Health, row: &ServiceRow, html: &mut Html) {
    let (class, word) = match health {
        Health::Bad => ("bad", "needs attention"),
        Health::Changing => ("half", "changing"),
        Health::Good if row.desired == 0 => ("none", "stopped"),
        Health::Good => ("good", "runs"),
    };
    html!(html, "<i class=\"s " {class} "\" role=img aria-label=\"" {word} "\"></i>");
}

pub(super) fn progress(update: UpdateProgress, html: &mut Html) {
    let UpdateProgress { replaced, all, goes_back } = update;
    let what = if goes_back { "Rolling back" } else { "Updating" };
    html!(html, "<p>" {what} ": " {replaced} " of " {all} " tasks replaced");
    html!(html, "<progress value=" {replaced} " max=" {all.max(1)} "></progress></p>");
}

/// `2/3`; for a job the completed tasks.
pub(super) fn replicas(row: &ServiceRow) -> String {
    match row.job {
        Some(job) => format!("{}/{} done", job.completed, row.desired),
        None => format!("{}/{}", row.running, row.desired),
    }
}

/// The image without registry, digest, and what repeats the name of the service: `2.4` of
/// `registry.example/shop/web:2.4` for the service `web`.
pub(super) fn version(row: &ServiceRow) -> String {
    let image = row.service.spec.task.container().map_or("", |it| it.image.as_str());
    let short = short_name(image.split_once('@').map_or(image, |(name, _)| name));
    let last = short.rsplit('/').next().unwrap_or_default();
    let own = last.strip_prefix(name_in_stack(row)).and_then(|tag| tag.strip_prefix(':'));
    own.unwrap_or(last).to_owned()
}
