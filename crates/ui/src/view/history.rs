//! Past changes of specs, with the differences that `swarm history` prints.

use maud::{Markup, html};
use swarm_client::{SpecChange, StackChange};
use swarm_docker_json::view::differences::{Difference, Edit, differences, spec};

use super::parts::{more, short_digests, time};

/// Maximum number of changes in a list.
const MAX_CHANGES: usize = 10;

/// The last changes of one service.
pub(super) fn list(changes: &[StackChange], service: &str) -> Markup {
    html! {
        ul.rows {
            @for change in changes.iter().take(MAX_CHANGES) {
                @let origin = &change.origin;
                li {
                    p.origin {
                        b { @if origin.command.is_empty() { "changed" } @else { (origin.command) } }
                        span.dim {
                            " by "
                            @if origin.caller.is_empty() { "the managers" } @else { (origin.caller) }
                        }
                        (time(change.at))
                    }
                    (objects(change, Some(service)))
                }
            }
        }
        (more(changes.len(), MAX_CHANGES, None))
    }
}

/// What a command did to each object. The differences of the service `own` need no heading.
pub(super) fn objects(change: &StackChange, own: Option<&str>) -> Markup {
    html! {
        @for object in change.visible() {
            @let (kind, name) = object.title();
            @let differences = differences_of(change, object);
            div.change {
                @if differences.is_empty() || kind != "service" || own != Some(name.as_str()) {
                    p { span.dim { (kind) } " " b { (name) } " " (change.verb(object)) }
                }
                @if !differences.is_empty() {
                    dl.diff { @for difference in &differences { (line(difference)) } }
                }
            }
        }
    }
}

fn differences_of(change: &StackChange, object: &SpecChange) -> Vec<Difference> {
    let specs = change.comparable(object);
    specs.map(|(old, new)| differences(&spec(old), &spec(new))).unwrap_or_default()
}

fn line(difference: &Difference) -> Markup {
    html! {
        dt { (difference.path) }
        dd {
            @match &difference.edit {
                Edit::Changed(old, new) => {
                    del { (short_digests(old)) }
                    ins { (short_digests(new)) }
                }
                Edit::Added(entry) => { ins { (short_digests(entry)) } }
                Edit::Removed(entry) => { del { (short_digests(entry)) } }
                Edit::NewVersion(name) => { (name) " has new data" }
            }
        }
    }
}
