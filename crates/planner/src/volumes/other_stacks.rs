//! Host folders whose data another stack has on another node, as after `swarm up` under a new project name.

use swarm_state::Snapshot;
use swarm_types::Service;
use swarm_types::object::folder::{FolderUse, HostFolder};
use swarm_types::spec::service::ServiceSpec;

use super::folders::Home;
use crate::facts::constraint;
use crate::facts::mounts::{concurrency, is_socket};

/// The warning for a service that begins to write to a folder. Only such a change reads all ties.
pub(crate) fn warning(view: &Snapshot, old: Option<&ServiceSpec>, new: &Service) -> Option<String> {
    let own = written_paths(&new.spec);
    if old.is_some_and(|old| written_paths(old) == own) {
        return None;
    }
    let user = FolderUse::of_spec(&new.spec)?;
    let home = Home::of(view, &user);
    let mut ties = view.all_folder_ties().iter().filter(|it| it.stack != user.stack);
    ties.find_map(|tie| {
        let path = &tie.folders.iter().find(|it| it.is_writable && own.contains(&it.path))?.path;
        let is_same_node = view.tied_node(tie).is_some_and(|node| match &home {
            Some(home) => home.is(node.id),
            None => constraint::met(user.constraints, node),
        });
        (!is_same_node).then(|| {
            format!(
                "service {} runs on another node, and does not see the data of stack {} in {path} on {}",
                user.service, tie.stack, tie.hostname
            )
        })
    })
}

fn written_paths(spec: &ServiceSpec) -> Vec<String> {
    if concurrency(spec) == Some(0) {
        return Vec::new();
    }
    let folders = HostFolder::all(&spec.task);
    folders.filter(|it| it.is_writable && !is_socket(&it.path)).map(|it| it.path).collect()
}
