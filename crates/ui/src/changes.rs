//! Finds the changes of the page since the version that a browser has.
//!
//! The page has a few parts with items in each. Every item and every list records the version of its
//! last change, so the server keeps no state for each browser.

use std::collections::HashMap;

use swarm_types::Timestamp;

use crate::html::{Html, html};

/// An element of the page that changes as a whole, such as one node with its tasks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Item {
    /// The id of the element.
    pub(crate) id: String,
    /// The complete element, a `li`.
    pub(crate) html: Html,
}

/// A part of the page.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Part {
    /// The element that has the items, such as `<ol id=nodes>`. It names the part.
    pub(crate) begin: &'static str,
    pub(crate) end: &'static str,
    pub(crate) items: Vec<Item>,
}

/// A version of the page.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Page {
    pub(crate) version: u64,
    parts: Vec<Versioned>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Versioned {
    part: Part,
    /// The last version in which an item or the order of the items changed.
    changed: u64,
    /// The same for each item.
    items: Vec<u64>,
}

impl Page {
    /// The first version. Later runs of the daemon count on from a higher number, so a browser that
    /// has a version of an earlier run gets everything.
    pub(crate) fn first(parts: Vec<Part>, now: Timestamp) -> Self {
        let version = u64::try_from(now.0 / 1_000_000).unwrap_or_default().max(1);
        let versioned = |part: Part| {
            let items = vec![version; part.items.len()];
            Versioned { part, changed: version, items }
        };
        Self { version, parts: parts.into_iter().map(versioned).collect() }
    }

    /// The next version; `None` if the page is unchanged. `parts` must list the same parts in the same
    /// order each time.
    pub(crate) fn next(&self, parts: Vec<Part>) -> Option<Self> {
        let version = self.version + 1;
        let parts: Vec<Versioned> = self
            .parts
            .iter()
            .zip(parts)
            .map(|(old, part)| if old.part == part { old.clone() } else { old.next(part, version) })
            .collect();
        let changed = parts.iter().any(|part| part.changed == version);
        changed.then_some(Self { version, parts })
    }

    /// The markup of a part, complete.
    pub(crate) fn part(&self, number: usize) -> Html {
        let mut html = Html::default();
        if let Some(part) = self.parts.get(number) {
            part.since(0, &mut html);
        }
        html
    }

    /// The parts that a browser with that version has to change. Items that it has are empty
    /// elements with the attribute `same`.
    pub(crate) fn since(&self, version: u64) -> Html {
        // A clock that went back made this version.
        let version = if version > self.version { 0 } else { version };
        let mut html = Html::default();
        for part in self.parts.iter().filter(|part| part.changed > version) {
            part.since(version, &mut html);
        }
        html
    }
}

impl Versioned {
    fn next(&self, part: Part, version: u64) -> Self {
        let old: HashMap<&str, (&Html, u64)> = self
            .part
            .items
            .iter()
            .zip(&self.items)
            .map(|(item, changed)| (item.id.as_str(), (&item.html, *changed)))
            .collect();
        let changed = |item: &Item| match old.get(item.id.as_str()) {
            Some((html, changed)) if **html == item.html => *changed,
            _ => version,
        };
        let items = part.items.iter().map(changed).collect();
        Self { part, changed: version, items }
    }

    fn since(&self, version: u64, html: &mut Html) {
        html.markup(self.part.begin);
        for (item, changed) in self.part.items.iter().zip(&self.items) {
            if *changed > version {
                html.add(&item.html);
            } else {
                html!(html, "<li id=\"" {item.id} "\" same></li>");
            }
        }
        html.markup(self.part.end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(nodes: &[(&str, &str)], events: &[&str]) -> Vec<Part> {
        let item = |(id, text): &(&str, &str)| {
            let mut html = Html::default();
            html!(html, "<li id=" {id} ">" {text});
            Item { id: (*id).to_owned(), html }
        };
        let events: Vec<_> = events.iter().map(|it| (*it, *it)).collect();
        vec![
            Part { begin: "<ol id=n>", end: "</ol>", items: nodes.iter().map(item).collect() },
            Part { begin: "<ul id=e>", end: "</ul>", items: events.iter().map(item).collect() },
        ]
    }

    #[test]
    fn a_browser_gets_what_changed_since_its_version() {
        let first = Page::first(parts(&[("a", "1"), ("b", "1")], &["x"]), Timestamp(5_000_000));
        assert_eq!(first.next(parts(&[("a", "1"), ("b", "1")], &["x"])), None);
        let second = first.next(parts(&[("a", "2"), ("b", "1")], &["x"])).unwrap();
        let third = second.next(parts(&[("b", "1")], &["y", "x"])).unwrap();

        let html_since = |page: &Page, version| page.since(version).as_str().to_owned();
        assert_eq!(html_since(&second, 5), "<ol id=n><li id=a>2<li id=\"b\" same></li></ol>");
        assert_eq!(html_since(&second, second.version), "");
        assert_eq!(
            html_since(&third, 5),
            "<ol id=n><li id=\"b\" same></li></ol><ul id=e><li id=y>y<li id=\"x\" same></li></ul>"
        );
        let all = "<ol id=n><li id=b>1</ol><ul id=e><li id=y>y<li id=x>x</ul>";
        assert_eq!([html_since(&third, 0), html_since(&third, 99)], [all, all]);
    }
}
