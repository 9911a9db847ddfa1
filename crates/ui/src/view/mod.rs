//! The page as markup: one file for each part of it.

pub(crate) mod chart;
pub(crate) mod detail;
pub(crate) mod events;
mod nodes;
mod services;
mod summary;

use swarm_client::Usage;
use swarm_types::Timestamp;

use crate::changes::{Page, Part};
use crate::cluster::Cluster;
use crate::html::{Html, html};
use events::Feed;

/// Everything that the page shows.
#[derive(Debug)]
pub(crate) struct Overview<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) feed: &'a Feed,
    /// CPU and memory of each node.
    pub(crate) usage: &'a [Usage],
    /// The error of the last read of the cluster, if it failed.
    pub(crate) failure: Option<&'a str>,
    pub(crate) now: Timestamp,
}

impl Overview<'_> {
    /// The parts of the page that change, in the order in which [`document`] has them.
    pub(crate) fn parts(&self) -> Vec<Part> {
        vec![
            summary::part(self),
            summary::attention(self.cluster),
            services::part(self.cluster),
            nodes::part(self),
            self.feed.part(),
        ]
    }
}

/// The whole page.
pub(crate) fn document(page: &Page) -> Html {
    let [summary, attention, services, nodes, events] = [0, 1, 2, 3, 4].map(|it| page.part(it));
    let mut html = Html::default();
    html!(
        html,
        "<!doctype html><html lang=en><meta charset=utf-8>\
         <meta name=viewport content=\"width=device-width,initial-scale=1\"><title>Swarm</title>\
         <link rel=icon href=icon.svg><link rel=stylesheet href=style.css>\
         <script src=script.js defer></script><body data-version=" {page.version} "><header>"
    );
    html.add(&summary);
    html.markup(
        "<span id=link role=status>live</span>\
         <input id=find type=search placeholder=\"Filter  /\" aria-label=\"Filter services and nodes\">\
         </header><nav aria-label=Parts><a href=#services>Services</a><a href=#nodes>Nodes</a>\
         <a href=#events>Events</a></nav><main>",
    );
    html.add(&attention);
    html.markup("<section class=side aria-labelledby=h-s><h2 id=h-s>Services</h2>");
    html.add(&services);
    html.markup("</section><section aria-labelledby=h-n><h2 id=h-n>Nodes</h2>");
    html.add(&nodes);
    html.markup(
        "</section><div id=right><section id=feed class=side aria-labelledby=h-e>\
         <h2 id=h-e>Events</h2>",
    );
    html.add(&events);
    html.markup("</section><aside id=detail aria-label=Details></aside></div></main>");
    html
}

/// A page with one sentence, for a browser that may not see the cluster.
pub(crate) fn notice(title: &'static str, text: &str) -> Html {
    let mut html = Html::default();
    html!(
        html,
        "<!doctype html><html lang=en><meta charset=utf-8>\
         <meta name=viewport content=\"width=device-width,initial-scale=1\"><title>Swarm</title>\
         <link rel=icon href=/icon.svg><link rel=stylesheet href=/style.css>\
         <body class=notice><main><h1>" {title} "</h1><p>" {text} "</p></main>"
    );
    html
}

#[cfg(test)]
mod tests;
