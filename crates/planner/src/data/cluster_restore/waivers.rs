//! Lets the restored manager run the services whose constraints select lost nodes.

use std::slice;

use swarm_types::Node;
use swarm_types::constraint::{Constraint, Key};
use swarm_types::object::folder::HostFolder;
use swarm_types::object::volume::VolumeScope;
use swarm_types::spec::service::ServiceSpec;

use super::RecordedVolume;
use crate::facts::constraint::met;

/// The constraints that only lost nodes satisfy, and that the restored manager `here` may ignore.
#[must_use]
pub fn constraints_to_waive(
    specs: &[&ServiceSpec],
    volumes: &[RecordedVolume<'_>],
    nodes: &[Node],
    here: &Node,
    is_drill: bool,
) -> Vec<Constraint> {
    let parse = |text: &String| text.parse::<Constraint>().ok();
    let mut unmet = Vec::new();
    let mut guards = Vec::new();
    for spec in specs {
        let texts = &spec.task.placement.constraints;
        // These constraints may keep the service on the node with data that no backup has. Waiving them
        // would start it empty, which only a drill accepts.
        if !is_drill && !unsaved_data(spec, volumes).is_empty() {
            guards.extend(texts.iter().filter_map(parse));
        }
        let suitable: Vec<&Node> = nodes.iter().filter(|node| met(texts, node)).collect();
        // A node that has connected since the restore can run the service.
        if suitable.iter().any(|node| node.has_reported()) {
            continue;
        }
        // A service that had no suitable node before the loss stays without one. A drill's cluster
        // lacks the former nodes, so it cannot tell, and waives the constraints anyway.
        if suitable.is_empty() && !is_drill {
            continue;
        }
        let unmet_here = texts.iter().filter(|text| !met(slice::from_ref(*text), here));
        unmet.extend(unmet_here.filter_map(parse));
    }
    unmet.retain(|constraint| may_waive(constraint, &guards));
    unmet
}

/// The host folders and `per-node` volumes of a service that no backup has.
#[must_use]
pub fn unsaved_data(spec: &ServiceSpec, volumes: &[RecordedVolume<'_>]) -> Vec<String> {
    let own = volumes.iter().filter(|it| it.services.contains(&spec.annotations.name));
    let saved = own.clone().map(|it| it.volume).filter(|it| it.activity.last_backup.is_some());
    let stack = spec.annotations.stack();
    let is_saved = |folder: &HostFolder| saved.clone().any(|it| it.holds(&folder.path, stack));
    let folders = HostFolder::all(&spec.task).filter(|it| !is_saved(it));
    let folders = folders.map(|it| format!("folder {}", it.path));
    let per_node = own.filter(|it| it.volume.scope == VolumeScope::PerNode);
    folders.chain(per_node.map(|it| format!("volume {}", it.volume.name()))).collect()
}

/// Whether the restored manager may ignore a constraint. `guards` are the constraints of services with
/// unsaved data, which a waiver would start empty.
fn may_waive(constraint: &Constraint, guards: &[Constraint]) -> bool {
    match constraint.key {
        // The image may not run on another platform, and an unknown key matches no node at all.
        Key::PlatformOs | Key::PlatformArch | Key::Unknown(_) => false,
        // A role selects no particular host.
        Key::NodeRole => true,
        _ => !guards.contains(constraint),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn platforms_and_guards_of_data_are_not_waived() {
        let parse = |text: &str| text.parse::<Constraint>().unwrap();
        let guards = ["node.role==worker", "node.hostname == db1"].map(parse);
        for (text, is_waived) in [
            ("node.role==worker", true),
            ("node.labels.disk==ssd", true),
            ("node.hostname==web1", true),
            ("node.hostname==db1", false),
            ("node.platform.arch==aarch64", false),
        ] {
            assert_eq!(may_waive(&parse(text), &guards), is_waived, "{text}");
        }
    }
}
