//! Host folders to which another stack also writes, as after `swarm up` under another project name.

use swarm_state::Snapshot;
use swarm_types::Service;
use swarm_types::object::folder::{FolderTie, FolderUse, HostFolder};
use swarm_types::spec::service::ServiceSpec;

use super::folders::Home;
use super::mounts::{concurrency, is_socket};
use super::writers::is_same_program;
use crate::deployment::jobs::is_finished;
use crate::schedule::constraint;

/// A tie of another stack to a path that a service writes to.
struct Overlap<'v> {
    tie: &'v FolderTie,
    path: &'v String,
    /// The service runs on the node of the tie, or may get that node.
    is_same_node: bool,
}

/// The warning for a service that begins to write to a folder. Only such a change reads all ties.
pub(crate) fn warning(view: &Snapshot, old: Option<&ServiceSpec>, new: &Service) -> Option<String> {
    if old.is_some_and(|old| written_paths(old) == written_paths(&new.spec)) {
        return None;
    }
    second_writer(view, new).or_else(|| {
        let Overlap { tie, path, .. } = overlaps(view, new).into_iter().find(|it| !it.is_same_node)?;
        Some(format!(
            "service {} runs on another node, and does not see the data of stack {} in {path} on {}",
            new.spec.annotations.name, tie.stack, tie.hostname
        ))
    })
}

/// A sentence if another stack runs the same program on a folder of the service.
pub(crate) fn second_writer(view: &Snapshot, service: &Service) -> Option<String> {
    let mut beside = overlaps(view, service).into_iter().filter(|it| it.is_same_node);
    beside.find_map(|Overlap { tie, path, .. }| {
        let other = view.service_by_name(&tie.service)?;
        let both_write = written_paths(&other.spec).contains(path)
            && !is_finished(view, other)
            && !is_finished(view, service);
        (both_write && other.id != service.id && is_same_program(service, other)).then(|| {
            format!(
                "{path} on {} has a second writer, which can corrupt a database: service {} and \
                 service {} of stack {} write to it",
                tie.hostname, service.spec.annotations.name, tie.service, tie.stack
            )
        })
    })
}

fn overlaps<'v>(view: &'v Snapshot, service: &Service) -> Vec<Overlap<'v>> {
    let Some(user) = FolderUse::of_spec(&service.spec) else { return Vec::new() };
    let (home, own) = (Home::of(view, &user), written_paths(&service.spec));
    let ties = view.all_folder_ties().iter().filter(|it| it.stack != user.stack);
    ties.filter_map(|tie| {
        let path = &tie.folders.iter().find(|it| it.is_writable && own.contains(&it.path))?.path;
        let is_same_node = view.tied_node(tie).is_some_and(|node| match &home {
            Some(home) => home.is(node.id),
            None => constraint::met(user.constraints, node),
        });
        Some(Overlap { tie, path, is_same_node })
    })
    .collect()
}

fn written_paths(spec: &ServiceSpec) -> Vec<String> {
    let folders = HostFolder::all(&spec.task).filter(|_| concurrency(spec) != Some(0));
    folders.filter(|it| it.is_writable && !is_socket(&it.path)).map(|it| it.path).collect()
}
