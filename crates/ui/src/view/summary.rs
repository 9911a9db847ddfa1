//! The head of the page: one sentence on the state of the cluster, the number of tasks in each
//! state, and the services and nodes that need attention.

use super::Overview;
use crate::changes::{Item, Part};
use crate::cluster::{Cluster, Health, Look, host, name};
use crate::html::{Html, html};

/// Maximum number of rows of the list of services and nodes that need attention.
const MAX_ROWS: usize = 8;

pub(super) fn part(overview: &Overview<'_>) -> Part {
    let cluster = overview.cluster;
    let mut html = Html::default();
    let headline = match overview.failure {
        Some(why) => format!("No view of the cluster: {why}"),
        None => headline(cluster),
    };
    html!(html, "<h1 id=headline>" {headline} "</h1><div id=legend role=group aria-label=\"Tasks by state\">");
    let counts = cluster.count();
    for look in Look::ALL {
        let count = counts.get(&look).copied().unwrap_or_default();
        if count > 0 {
            let (class, word) = (look.class(), look.word());
            html!(html, "<button id=l-" {class} " data-state=" {class} " data-word=" {word});
            html!(html, " aria-pressed=false><i class=\"t " {class} "\"></i>" {count} " " {word});
            html.markup("</button>");
        }
    }
    html.markup("</div>");
    // The only item of the part is always sent.
    let items = vec![Item { id: String::new(), html }];
    Part { begin: "<div id=summary>", end: "</div>", items }
}

fn headline(cluster: &Cluster) -> String {
    if cluster.managers.leader.is_none() && !cluster.nodes.is_empty() {
        return "No leader: most managers do not answer, so nothing can be changed".to_owned();
    }
    let health: Vec<Health> = cluster.services.iter().map(|row| cluster.health(row).0).collect();
    let count = |wanted| health.iter().filter(|health| **health == wanted).count();
    let (all, bad) = (health.len(), count(Health::Bad));
    let nodes = cluster.nodes.iter().filter(|node| !cluster.trouble(node).is_empty()).count();
    match (bad, nodes) {
        (0, 0) if all == 0 => "No services yet".to_owned(),
        (0, 0) => match count(Health::Changing) {
            0 => format!("{} {}", counted(all, "service"), if all == 1 { "runs" } else { "run" }),
            some => format!("{}, {some} changing", counted(all, "service")),
        },
        (1, 0) | (0, 1) => {
            format!("1 {} needs attention", if bad == 1 { "service" } else { "node" })
        }
        (some, 0) => format!("{} need attention", counted(some, "service")),
        (0, some) => format!("{} need attention", counted(some, "node")),
        _ => format!("{} and {} need attention", counted(bad, "service"), counted(nodes, "node")),
    }
}

fn counted(count: usize, word: &str) -> String {
    format!("{count} {word}{}", if count == 1 { "" } else { "s" })
}

/// The services and nodes that need attention, and why.
pub(super) fn attention(cluster: &Cluster) -> Part {
    let services = cluster.services.iter().filter_map(|row| {
        let (health, why) = cluster.health(row);
        let count = format!("{} of {} run", row.running, row.desired);
        let link = format!("service/{}", row.service.id);
        (health == Health::Bad).then(|| (link, name(row).to_owned(), count, why))
    });
    let nodes = cluster.nodes.iter().filter_map(|node| {
        let why = cluster.trouble(node);
        let link = format!("node/{}", node.id);
        (!why.is_empty()).then(|| (link, host(node).to_owned(), "node".to_owned(), why))
    });
    let rows: Vec<_> = nodes.chain(services).collect();
    let item = |(link, name, what, why): &(String, String, String, String)| {
        let (id, mut html) = (format!("a-{link}"), Html::default());
        html!(html, "<li id=\"" {id} "\"><a href=\"#" {link} "\"><i class=\"s bad\"></i><b>" {name});
        html!(html, "</b><small>" {what} "</small><p>" {why} "</p></a></li>");
        Item { id, html }
    };
    let mut items: Vec<Item> = rows.iter().take(MAX_ROWS).map(item).collect();
    if let Some(more) = rows.len().checked_sub(MAX_ROWS).filter(|more| *more > 0) {
        let (id, mut html) = ("a-more".to_owned(), Html::default());
        html!(html, "<li id=a-more class=none>and " {more} " more</li>");
        items.push(Item { id, html });
    }
    let begin = "<ul id=attention class=panel aria-label=\"Needs attention\">";
    Part { begin, end: "</ul>", items }
}
