//! Host folders whose data another stack has on another node, as after `swarm up` under a new project name.

use swarm_state::Snapshot;
use swarm_types::object::folder::{FolderUse, HostFolder};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Node, Service};

use super::folders::Home;
use crate::facts::constraint;
use crate::facts::mounts::{concurrency, is_socket};

/// Warns a service that begins to write to a folder which another stack has on another node. Reading the ties
/// of all stacks is skipped unless the service's writable paths change.
pub(crate) fn warning(view: &Snapshot, old: Option<&ServiceSpec>, new: &Service) -> Option<String> {
    let own_paths = written_paths(&new.spec);
    if old.is_some_and(|old| written_paths(old) == own_paths) {
        return None;
    }
    let user = FolderUse::of_spec(&new.spec)?;
    let home = Home::of(view, &user);
    let may_run_there = |node: &Node| match &home {
        Some(home) => home.is(node.id),
        None => constraint::met(user.constraints, node),
    };
    let is_common = |folder: &&HostFolder| folder.is_writable && own_paths.contains(&folder.path);
    for tie in view.all_folder_ties().iter().filter(|tie| tie.stack != user.stack) {
        let Some(folder) = tie.folders.iter().find(is_common) else { continue };
        // On that node, the service sees the other stack's data.
        if view.tied_node(tie).is_some_and(may_run_there) {
            continue;
        }
        return Some(format!(
            "service {} runs on another node, and does not see the data of stack {} in {} on {}",
            user.service, tie.stack, folder.path, tie.hostname
        ));
    }
    None
}

/// The host paths to which the spec writes, apart from sockets; none if it runs no task.
fn written_paths(spec: &ServiceSpec) -> Vec<String> {
    if concurrency(spec) == Some(0) {
        return Vec::new();
    }
    let folders = HostFolder::all(&spec.task);
    folders.filter(|it| it.is_writable && !is_socket(&it.path)).map(|it| it.path).collect()
}
