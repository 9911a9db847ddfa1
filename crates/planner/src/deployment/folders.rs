//! The ties to host folders and devices that a deploy writes: to the node where `swarm up` runs, and to the nodes
//! of `--move-without-data`.

use std::collections::BTreeSet;
use std::path::Path;

use swarm_state::Snapshot;
use swarm_types::notice::{Notice, Notices};
use swarm_types::object::folder::{FolderTie, FolderUse, HostFolder};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Change, Node, NodeId};

use super::DeployError;
use super::refusal::FolderRefusal;
use crate::facts::constraint;
use crate::facts::node_names::hostname;
use crate::volumes::folders::Home;

/// The target of a move that removes the tie.
const ANY_NODE: &str = "any";

/// The consequences of a deploy for host folders.
#[derive(Default)]
pub(super) struct FolderPlan {
    /// Changes of ties, to apply after the changes of the services.
    pub(super) changes: Vec<Change>,
    pub(super) warnings: Notices,
    /// The services whose tasks must go to another node.
    pub(super) moved: BTreeSet<String>,
    /// The services that a move applies to, including those already on the target node.
    ordered: BTreeSet<String>,
}

impl FolderPlan {
    /// `services` has each spec with the target of its move, which may be empty.
    pub(super) fn of(
        view: &Snapshot,
        services: &[(&ServiceSpec, &str)],
        here: Option<NodeId>,
    ) -> Result<Self, DeployError> {
        let conflict = |name: &str, reason: FolderRefusal| {
            DeployError::conflict(format!("service {name}"), reason)
        };
        let users: Vec<_> = services.iter().filter_map(|it| FolderUse::of_spec(it.0)).collect();
        let mut plan = Self::default();
        for (spec, target) in services.iter().filter(|it| !it.1.is_empty()) {
            let name = spec.annotations.name.as_str();
            plan.move_to(view, &users, name, target).map_err(|why| conflict(name, why))?;
        }
        let Some(here) = here.and_then(|id| view.node(&id)) else { return Ok(plan) };
        for user in &users {
            if !plan.ordered.contains(user.service) {
                check_paths(view, &users, user, here).map_err(|why| conflict(user.service, why))?;
                plan.start_at(view, &users, user, here);
            }
        }
        Ok(plan)
    }

    fn start_at(
        &mut self,
        view: &Snapshot,
        users: &[FolderUse<'_>],
        user: &FolderUse<'_>,
        here: &Node,
    ) {
        if user.is_placed {
            return;
        }
        if let Some(home) = Home::of(view, user) {
            // An earlier `swarm up` has tied the service to another node.
            if !home.is(here.id) {
                let has_files = user.folders.iter().any(|it| !it.is_device);
                let what = if has_files { "files" } else { "devices" };
                let here = hostname(here);
                self.warnings
                    .push(format!("{home}: it stays there, and does not see the {what} on {here}"));
            }
            return;
        }
        // A tie to this node would separate the service from those that share its folders elsewhere.
        let is_elsewhere = |other: &&FolderUse<'_>| match Home::of(view, other) {
            Some(home) => !home.is(here.id),
            None => other.is_placed && !constraint::met(other.constraints, here),
        };
        if !group(users, user, |_| true).iter().any(is_elsewhere) {
            self.write(user.tie(here.id, &here.description.hostname));
        }
    }

    /// Moves a service, together with those that share its folders.
    fn move_to(
        &mut self,
        view: &Snapshot,
        users: &[FolderUse<'_>],
        name: &str,
        target: &str,
    ) -> Result<(), FolderRefusal> {
        let user = users.iter().find(|it| it.service == name);
        let user = user.ok_or(FolderRefusal::NotTied)?;
        let is_named = |it: &Node| {
            it.id.as_str() == target
                || it.description.hostname == target && !it.status.hostname_taken
        };
        let node = view.nodes().find(|it| is_named(it));
        if node.is_none() && target != ANY_NODE {
            return Err(FolderRefusal::UnknownNode { target: target.to_owned() });
        }
        let source = Home::of(view, user).map(|it| it.host);
        let is_beside = |it: &FolderUse<'_>| {
            Home::of(view, it).map_or(!it.is_placed, |home| Some(home.host) == source)
        };
        let members = group(users, user, is_beside);
        // Ties of removed services and of other profiles would otherwise lead back to the old node.
        for tie in view.folder_ties(user.stack) {
            let host = view.tied_node(tie).map_or(tie.hostname.as_str(), hostname);
            if source.as_deref() == Some(host)
                && members.iter().any(|it| it.shared(&tie.folders).is_some())
            {
                self.write(match node {
                    Some(to) => FolderTie {
                        node: to.id,
                        hostname: to.description.hostname.clone(),
                        ..tie.clone()
                    },
                    None => FolderTie { folders: Vec::new(), ..tie.clone() },
                });
            }
        }
        members.into_iter().try_for_each(|it| self.move_member(view, it, node.map(AsRef::as_ref)))
    }

    fn move_member(
        &mut self,
        view: &Snapshot,
        user: &FolderUse<'_>,
        node: Option<&Node>,
    ) -> Result<(), FolderRefusal> {
        let name = user.service;
        let target = node.map_or("any node", hostname);
        match node {
            Some(node) if constraint::met(user.constraints, node) => {
                self.write(user.tie(node.id, &node.description.hostname));
            }
            Some(_) => {
                return Err(FolderRefusal::Excluded {
                    service: name.to_owned(),
                    target: target.to_owned(),
                });
            }
            None if user.needs_tie => {
                return Err(FolderRefusal::NeedsNode { service: name.to_owned() });
            }
            None => {}
        }
        self.ordered.insert(name.to_owned());
        if let Some(home) =
            Home::of(view, user).filter(|home| node.is_none_or(|it| !home.is(it.id)))
        {
            let tie = view.folder_ties(user.stack).iter().find(|it| it.service == name);
            let folders = tie.map_or(&user.folders, |it| &it.folders);
            let paths = folders.iter().filter(|it| !it.is_device).map(|it| it.path.as_str());
            let effect = match Vec::from_iter(paths).join(", ").as_str() {
                "" => "it uses the devices of that node".to_owned(),
                paths => format!("its data in {paths} stays behind on {}", home.host),
            };
            self.warnings.push(Notice::about(name, |name| {
                format!("service {name} moves to {target}: {effect}")
            }));
            self.moved.insert(name.to_owned());
        }
        Ok(())
    }

    fn write(&mut self, tie: FolderTie) {
        self.changes.push(Change::SetFolderTie(Box::new(tie)));
    }
}

/// A warning if a rollback returns to a folder that the service had before it moved to its node.
pub(super) fn rollback_warning(view: &Snapshot, spec: &ServiceSpec) -> Option<String> {
    let user = FolderUse::of_spec(spec)?;
    let mut ties = view.folder_ties(user.stack).iter();
    let tie = ties.find(|it| it.service == user.service && user.is_held_by(it))?;
    let mut written = user.folders.iter().filter(|it| it.is_writable);
    let folder = written.find(|own| tie.folders.iter().all(|it| !it.overlaps(own)))?;
    Some(format!(
        "service {} stays on {}, where {} may be empty: a rollback brings no data from another node",
        user.service, tie.hostname, folder.path
    ))
}

/// `first` and the candidates that share folders with it, also by way of a third service.
fn group<'u, 's>(
    users: &'u [FolderUse<'s>],
    first: &'u FolderUse<'s>,
    is_candidate: impl Fn(&FolderUse<'_>) -> bool,
) -> Vec<&'u FolderUse<'s>> {
    let mut members = vec![first];
    let mut visited = 0;
    while let Some(member) = members.get(visited).copied() {
        visited += 1;
        for user in users.iter().filter(|it| it.shared(&member.folders).is_some()) {
            if members.iter().all(|it| it.service != user.service) && is_candidate(user) {
                members.push(user);
            }
        }
    }
    members
}

/// Refuses a project that has another path on this host. The tied node would create that path empty.
fn check_paths(
    view: &Snapshot,
    users: &[FolderUse<'_>],
    user: &FolderUse<'_>,
    here: &Node,
) -> Result<(), FolderRefusal> {
    let ties = view.folder_ties(user.stack);
    let is_new = |folder: &&HostFolder| {
        ties.iter().flat_map(|tie| &tie.folders).all(|tied| !tied.overlaps(folder))
    };
    for tie in ties {
        if view.tied_node(tie).is_some_and(|node| node.id == here.id) {
            continue;
        }
        let is_own = tie.service == user.service && user.is_held_by(tie);
        // The tie of a service that the files lack still counts: this service may be its new name.
        if !is_own && users.iter().any(|other| other.service == tie.service) {
            continue;
        }
        for new in user.folders.iter().filter(|it| !it.is_device).filter(is_new) {
            let is_same = |old: &&HostFolder| {
                if old.target != new.target {
                    return false;
                }
                // Only this tie keeps the service on the other node.
                if is_own && !user.is_placed {
                    return true;
                }
                // The same data folder, in a project folder with another path.
                old.is_writable
                    && Path::new(&old.path).file_name() == Path::new(&new.path).file_name()
            };
            let Some(old) = tie.folders.iter().find(is_same) else { continue };
            return Err(FolderRefusal::PathChanged {
                mount: old.to_string(),
                host: tie.hostname.to_owned(),
                path: new.path.to_owned(),
                service: user.service.to_owned(),
            });
        }
    }
    Ok(())
}
