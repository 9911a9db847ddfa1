//! Data that no backup of Swarm contains: host folders, and volumes on a server.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::object::folder::HostFolder;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::spec::mount::Mount;

use super::wording::fault;
use crate::mounts::is_socket;

/// Maximum number of places that a problem names.
const MAX_NAMED: usize = 8;

/// One warning for each stack.
pub(super) fn problems(view: &Snapshot) -> Vec<Problem> {
    let mut stacks = BTreeMap::<&str, BTreeSet<String>>::new();
    for spec in view.services().map(|it| &it.spec).filter(|it| !it.annotations.stack().is_empty()) {
        let mounts = spec.task.container().into_iter().flat_map(|it| &it.mounts);
        for place in mounts.filter(|it| !it.read_only).filter_map(place) {
            stacks.entry(spec.annotations.stack()).or_default().insert(place);
        }
    }
    stacks.into_iter().map(|(stack, places)| not_saved(stack, &places)).collect()
}

/// Viewers may not see the options of a volume, so a volume appears by its name.
fn place(mount: &Mount) -> Option<String> {
    match mount.volume.as_ref().and_then(|it| it.driver.as_ref()?.options.get("type")) {
        Some(kind) => (kind != "tmpfs").then(|| format!("volume {}", mount.source)),
        None => HostFolder::of(mount).map(|it| it.path).filter(|it| !is_socket(it)),
    }
}

fn not_saved(stack: &str, places: &BTreeSet<String>) -> Problem {
    let more = (places.len() > MAX_NAMED).then_some("and others");
    let named = Vec::from_iter(places.iter().map(String::as_str).take(MAX_NAMED).chain(more));
    let text = format!("data in folders is not saved for stack {stack}: {}", named.join(", "));
    Problem {
        severity: Severity::Warning,
        stack: stack.to_owned(),
        advice: "save it with another tool, or copy it into a named volume without driver_opts"
            .to_owned(),
        ..fault(format!("stack/{stack}/not_saved"), ProblemKind::NotSaved, stack, &text)
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::mount::MountKind;

    use super::*;

    #[test]
    fn socket_is_not_unsaved_data() {
        for (source, is_data) in [("/srv/db", true), ("/srv/db.sock", false)] {
            let mount = Mount { kind: MountKind::Bind, source: source.into(), ..Mount::default() };

            assert_eq!(place(&mount).is_some(), is_data, "{source}");
        }
    }
}
