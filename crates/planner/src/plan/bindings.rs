//! The nodes that a plan chooses for volumes and host folders, before the snapshot has them.

use std::collections::BTreeMap;

use swarm_state::Snapshot;
use swarm_types::object::folder::FolderUse;
use swarm_types::{NodeId, Template};

/// Volumes and host folders that the plan under construction binds to nodes, by name.
pub(crate) type NewBindings = BTreeMap<String, NodeId>;

/// The host folders that tie a task's service to a node.
pub(crate) fn use_of<'t>(view: &Snapshot, template: &'t Template) -> Option<FolderUse<'t>> {
    FolderUse::of_template(template, view.service(&template.service?)?.spec.mode)
}

/// The key of a service's folders in [`NewBindings`]. No volume has such a name.
pub(crate) fn binding(service: &str) -> String {
    format!("/{service}")
}
