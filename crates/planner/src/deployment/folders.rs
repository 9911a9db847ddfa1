//! The ties to host folders and devices that a deploy writes: to the node where `swarm up` runs, and to the nodes
//! of `--move-without-data`.
//!
//! A tie is the stored record of the node that has a service's host folders and devices. A member here is one
//! of the services that move together.

use std::collections::BTreeSet;
use std::path::Path;

use swarm_state::Snapshot;
use swarm_types::notice::{Notice, Notices};
use swarm_types::object::folder::{FolderTie, FolderUse, HostFolder};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Change, Node, NodeId};

use super::DeployError;
use super::refusal::FolderRefusal;
use crate::data::copies::pool::is_emptied;
use crate::data::placement::folders::Home;
use crate::facts::constraint;
use crate::facts::node_names::hostname;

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
    move_members: BTreeSet<String>,
}

impl FolderPlan {
    /// Plans the requested moves, and then ties the other services to `here`, the node where `swarm up` runs.
    /// `services` has each spec with the target of its move, which is empty if it doesn't move.
    pub(super) fn of(
        view: &Snapshot,
        services: &[(&ServiceSpec, &str)],
        here: Option<NodeId>,
    ) -> Result<Self, DeployError> {
        let conflict = |name: &str, reason: FolderRefusal| {
            DeployError::conflict(format!("service {name}"), reason)
        };
        let users: Vec<_> =
            services.iter().filter_map(|(spec, _)| FolderUse::of_spec(spec)).collect();
        let mut plan = Self::default();
        for (spec, target) in services.iter().filter(|(_, target)| !target.is_empty()) {
            let name = spec.annotations.name.as_str();
            plan.move_to(view, &users, name, target).map_err(|why| conflict(name, why))?;
        }
        for user in &users {
            plan.accept_emptied(view, user);
        }
        // The request names no node of the cluster, so there is nothing to tie services to.
        let Some(here) = here.and_then(|id| view.node(&id)) else { return Ok(plan) };
        for user in &users {
            if !plan.move_members.contains(user.service) {
                check_paths(view, &users, user, here).map_err(|why| conflict(user.service, why))?;
                plan.start_at(view, &users, user, here);
            }
        }
        Ok(plan)
    }

    /// Accepts a database's folder that a user has emptied. The plan shows that, and asks.
    fn accept_emptied(&mut self, view: &Snapshot, user: &FolderUse<'_>) {
        let Some(home) = Home::of(view, user).and_then(|it| it.node) else { return };
        for volume in user.folders.iter().flat_map(|it| view.folder_volumes(&it.path, user.stack)) {
            let name = volume.name().to_owned();
            let adoption = Change::AdoptVolume { volume: volume.id, node: home.id, name };
            if volume.node == Some(home.id)
                && volume.operation().is_none()
                && is_emptied(view, volume)
                && !self.changes.contains(&adoption)
            {
                self.changes.push(adoption);
            }
        }
    }

    /// Ties a service to `here`, unless something else decides where it runs. Warns if an earlier tie keeps it
    /// on another node.
    fn start_at(
        &mut self,
        view: &Snapshot,
        users: &[FolderUse<'_>],
        user: &FolderUse<'_>,
        here: &Node,
    ) {
        // The service's own constraints choose its node, or the scheduler does.
        if user.is_placed || user.follows_data {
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
        // A service without host folders or devices is not among the `users`.
        let user = users.iter().find(|user| user.service == name).ok_or(FolderRefusal::NotTied)?;
        let destination = destination(view, target)?;
        let source_host = Home::of(view, user).map(|home| home.host);
        // Of the services that share its folders, those tied to the same host move too.
        let moves_along = |other: &FolderUse<'_>| match Home::of(view, other) {
            Some(home) => Some(home.host) == source_host,
            // A service without a tie follows, unless its constraints choose its node.
            None => !other.is_placed,
        };
        let members = group(users, user, moves_along);
        // Ties of removed services and of other profiles would otherwise lead back to the old node.
        for tie in view.folder_ties(user.stack) {
            let tied_host = view.tied_node(tie).map_or(tie.hostname.as_str(), hostname);
            if source_host.as_deref() == Some(tied_host)
                && members.iter().any(|member| member.shared(&tie.folders).is_some())
            {
                self.write(moved_tie(tie, destination));
            }
        }
        for member in members {
            self.move_member(view, member, destination)?;
        }
        Ok(())
    }

    /// Ties one service to `node`, or lets it run on any node for `None`. Warns if it leaves its current node.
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
        self.move_members.insert(name.to_owned());
        // The service wasn't tied to a node, so it leaves nothing behind.
        let Some(home) = Home::of(view, user) else { return Ok(()) };
        // The service is on the target node already.
        if node.is_some_and(|node| home.is(node.id)) {
            return Ok(());
        }
        // The data is in the folders that the tie has recorded. The files may name other paths by now.
        let own_tie = view.folder_ties(user.stack).iter().find(|tie| tie.service == name);
        let folders = own_tie.map_or(&user.folders, |tie| &tie.folders);
        let data_folders = folders.iter().filter(|folder| !folder.is_device);
        let paths = Vec::from_iter(data_folders.map(|folder| folder.path.as_str())).join(", ");
        let effect = if paths.is_empty() {
            "it uses the devices of that node".to_owned()
        } else {
            format!("its data in {paths} stays behind on {}", home.host)
        };
        self.warnings.push(Notice::about(name, |name| {
            format!("service {name} moves to {target}: {effect}")
        }));
        self.moved.insert(name.to_owned());
        Ok(())
    }

    fn write(&mut self, tie: FolderTie) {
        self.changes.push(Change::SetFolderTie(Box::new(tie)));
    }
}

/// The node that a move names by its id or hostname; `None` for [`ANY_NODE`].
fn destination<'v>(view: &'v Snapshot, target: &str) -> Result<Option<&'v Node>, FolderRefusal> {
    for node in view.nodes() {
        let owns_hostname = node.description.hostname == target && !node.status.hostname_taken;
        if node.id.as_str() == target || owns_hostname {
            return Ok(Some(node.as_ref()));
        }
    }
    if target == ANY_NODE {
        return Ok(None);
    }
    Err(FolderRefusal::UnknownNode { target: target.to_owned() })
}

/// The tie after a move to `destination`. A move to any node removes the tie, by leaving it no folder.
fn moved_tie(tie: &FolderTie, destination: Option<&Node>) -> FolderTie {
    match destination {
        Some(node) => {
            FolderTie { node: node.id, hostname: node.description.hostname.clone(), ..tie.clone() }
        }
        None => FolderTie { folders: Vec::new(), ..tie.clone() },
    }
}

/// A warning if a rollback returns to a folder that the service had before it moved to its node.
pub(super) fn rollback_warning(view: &Snapshot, spec: &ServiceSpec) -> Option<String> {
    let user = FolderUse::of_spec(spec)?;
    let mut ties = view.folder_ties(user.stack).iter();
    let tie = ties.find(|tie| tie.service == user.service && user.is_held_by(tie))?;
    let is_tied = |folder: &HostFolder| tie.folders.iter().any(|tied| tied.overlaps(folder));
    let folder = user.folders.iter().find(|folder| folder.is_writable && !is_tied(folder))?;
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
        for user in users.iter().filter(|user| user.shared(&member.folders).is_some()) {
            let is_member = members.iter().any(|known| known.service == user.service);
            if !is_member && is_candidate(user) {
                members.push(user);
            }
        }
    }
    members
}

/// Refuses a deploy from `here` that names another path for a mount than the service's tie to another node
/// does, as when the project is checked out in different folders on two hosts. The service would stay on the
/// tied node, which would create the new path empty.
fn check_paths(
    view: &Snapshot,
    users: &[FolderUse<'_>],
    user: &FolderUse<'_>,
    here: &Node,
) -> Result<(), FolderRefusal> {
    let ties = view.folder_ties(user.stack);
    let is_tied = |folder: &HostFolder| {
        ties.iter().flat_map(|tie| &tie.folders).any(|tied| tied.overlaps(folder))
    };
    for tie in ties {
        if view.tied_node(tie).is_some_and(|node| node.id == here.id) {
            continue;
        }
        let is_own_tie = tie.service == user.service && user.is_held_by(tie);
        // The tie of a service that the files lack still counts: this service may be its new name.
        let may_be_renamed = users.iter().all(|other| other.service != tie.service);
        if !(is_own_tie || may_be_renamed) {
            continue;
        }
        for new in user.folders.iter().filter(|folder| !folder.is_device && !is_tied(folder)) {
            let is_old_path = |old: &&HostFolder| {
                // Only a mount at the same place in the container can be the same mount.
                if old.target != new.target {
                    return false;
                }
                // Only this tie keeps the service on the other node.
                if is_own_tie && !user.is_placed {
                    return true;
                }
                // The same data folder, in a project folder with another path.
                old.is_writable
                    && Path::new(&old.path).file_name() == Path::new(&new.path).file_name()
            };
            let Some(old) = tie.folders.iter().find(is_old_path) else { continue };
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
