//! Keeps the services of `swarm up` with their host folders and devices.
//!
//! [`Home::of`] finds the node for the scheduler, for admission and for each message. A deploy records
//! the first node or a user's move, and `swarm-state` records the node that the scheduler has chosen.

use std::fmt;
use std::path::Path;

use swarm_state::Snapshot;
use swarm_types::advice::{Advice, Loss, Remedy};
use swarm_types::fault::{OperationFault, TaskFault, Tie};
use swarm_types::object::folder::{FolderTie, FolderUse, HostFolder};
use swarm_types::object::node::NodeState;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Node, NodeId, Service, Task, TaskState, Template};

use super::members::slot_numbers;
use super::refusal::VolumeRefusal;
use crate::facts::constraint;
use crate::facts::mounts::{Mounter, concurrency};
use crate::facts::node_names::{activation, hostname, node_name};
use crate::fit::services::suits;
use crate::fit::volume_rule::VolumeRule;
use crate::plan::bindings::{NewBindings, binding, use_of};

/// The node to which a mount or device ties a service.
pub(crate) struct Home<'v> {
    /// `None` if the node was removed.
    pub(crate) node: Option<&'v Node>,
    pub(crate) host: String,
    service: String,
    mount: HostFolder,
    /// The constraints of the service exclude the node.
    is_excluded: bool,
}

/// Tells whether a node may get tasks of the service, by its tie or else its constraints.
pub(super) fn may_run_on(view: &Snapshot, service: &Service) -> impl Fn(&Node) -> bool {
    let home = Home::of_spec(view, &service.spec);
    move |node| match &home {
        Some(home) => home.is(node.id),
        None => constraint::met(&service.spec.task.placement.constraints, node),
    }
}

impl fmt::Display for Home<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.tie(), f)
    }
}

impl<'v> Home<'v> {
    /// The service's own tie, or else that of a folder that it shares, or else the node of its last task.
    pub(crate) fn of(view: &'v Snapshot, user: &FolderUse<'_>) -> Option<Self> {
        let mut ties = view.folder_ties(user.stack).iter();
        let own = ties.find(|it| it.service == user.service && user.is_held_by(it));
        let allowed = || shared_ties(view, user).find(|it| is_allowed(view, user, it));
        // Services with constraints for different nodes, such as members of etcd, each have their own folder.
        let left = || shared_ties(view, user).find(|it| !is_in_use(view, user, it));
        match own.or_else(allowed).or_else(left) {
            Some(tie) => Self::new(user, view.tied_node(tie), &tie.hostname, &tie.folders),
            None if user.needs_tie => Self::new(user, Some(last_node(view, user)?), "", &[]),
            None => None,
        }
    }

    pub(crate) fn of_spec(view: &'v Snapshot, spec: &ServiceSpec) -> Option<Self> {
        Self::of(view, &FolderUse::of_spec(spec)?)
    }

    fn new(
        user: &FolderUse<'_>,
        node: Option<&'v Node>,
        last_hostname: &str,
        recorded: &[HostFolder],
    ) -> Option<Self> {
        Some(Self {
            node,
            host: node.map_or_else(|| last_hostname.to_owned(), |it| hostname(it).to_owned()),
            service: user.service.to_owned(),
            mount: user.shared(recorded).or(user.folders.first())?.clone(),
            is_excluded: node.is_some_and(|it| !constraint::met(user.constraints, it)),
        })
    }

    pub(crate) fn is(&self, node: NodeId) -> bool {
        self.node.is_some_and(|it| it.id == node)
    }

    fn way_out(&self) -> Remedy {
        let run = format!("run `swarm up --move-without-data {}=NODE`", self.service);
        if self.mount.is_device {
            return Remedy::harmless(format!("to use another node's device, {run}"));
        }
        let cost = format!("it starts without what {} holds on {}", self.mount.path, self.host);
        Remedy::losing(Loss::VolumeData, format!("to leave the data behind, {run}"), cost)
    }

    /// Why the node takes no task of the service, and what to do.
    fn fault(&self, view: &Snapshot) -> Option<TaskFault> {
        let host = &self.host;
        let needed = if self.mount.is_device { "this device" } else { "these files" };
        let replacement = || format!("join a host that has {needed} and the name {host}");
        let (cause, remedy) = match self.node {
            None => ("which was removed", replacement()),
            Some(_) if self.is_excluded => {
                ("which its constraints exclude", format!("allow {host}"))
            }
            Some(node) if node.takes_tasks() => return None,
            Some(node) if view.cluster().is_some_and(|it| it.is_former_node(node)) => {
                ("which has not connected since the restore", replacement())
            }
            Some(node) => match (node.status.state, node.spec.availability) {
                (NodeState::Down, _) => ("which is down", format!("start {host} again")),
                (_, Availability::Drain) => ("which is drained", activation(view, node)),
                (_, Availability::Pause) => ("which is paused", activation(view, node)),
                _ => ("which is not connected", format!("start {host} again")),
            },
        };
        let remedy = Advice::of([Remedy::harmless(remedy), self.way_out()]);
        Some(TaskFault::FolderNodeUnavailable { tie: self.tie(), reason: cause.to_owned(), remedy })
    }

    fn tie(&self) -> Box<Tie> {
        if self.mount.is_device {
            Tie::device(&self.mount.path, &self.service, &self.host)
        } else {
            Tie::folder(&self.mount.to_string(), &self.service, &self.host)
        }
    }

    fn rule(&self, view: &Snapshot) -> VolumeRule {
        match self.node {
            Some(node) => {
                VolumeRule::Pinned { node: node.id, tie: self.tie(), problem: self.fault(view) }
            }
            None => self.fault(view).map_or(VolumeRule::Any, VolumeRule::Blocked),
        }
    }

    /// The fault for a volume of the slot whose data is on another node.
    fn split(&self, view: &Snapshot, mounter: &Mounter<'_>, slot: u64) -> Option<TaskFault> {
        mounter.in_slot(view, slot).iter().find_map(|mount| {
            let volume = view.volume_by_name(&mount.name).filter(|it| it.copy.has_data())?;
            let other = volume.node.filter(|it| !self.is(*it))?;
            let name = volume.name();
            let host = &self.host;
            let remedy = match self.node {
                Some(node) if node.takes_tasks() && view.is_down(other) => {
                    format!("see `swarm volume inspect {name}` for a copy to restore on {host}")
                }
                Some(node) if node.takes_tasks() => {
                    format!("run `swarm volume move {name} {host}`")
                }
                _ => String::new(),
            };
            let other = Tie::volume(name, &node_name(view, other));
            Some(TaskFault::FolderApart {
                tie: self.tie(),
                other,
                remedy: Advice::of([Remedy::harmless(remedy), self.way_out()]),
            })
        })
    }
}

/// The ties of other services to folders of this one.
fn shared_ties<'v>(
    view: &'v Snapshot,
    user: &FolderUse<'_>,
) -> impl Iterator<Item = &'v FolderTie> {
    let ties = view.folder_ties(user.stack).iter();
    ties.filter(move |it| it.service != user.service && user.shared(&it.folders).is_some())
}

fn is_allowed(view: &Snapshot, user: &FolderUse<'_>, tie: &FolderTie) -> bool {
    !user.is_placed || view.tied_node(tie).is_some_and(|it| constraint::met(user.constraints, it))
}

/// Whether the service of the tie still mounts a folder that `user` shares.
fn is_in_use(view: &Snapshot, user: &FolderUse<'_>, tie: &FolderTie) -> bool {
    let owner = view.service_by_name(&tie.service).and_then(|it| FolderUse::of_spec(&it.spec));
    owner.is_some_and(|it| user.shared(&it.folders).is_some())
}

/// The node on which the service last had a folder that it writes to. A service has such a node but no
/// tie after `stack deploy`, or after a scale-down to one replica.
fn last_node<'v>(view: &'v Snapshot, user: &FolderUse<'_>) -> Option<&'v Node> {
    let is_same =
        |it: HostFolder| it.is_writable && user.folders.iter().any(|own| own.overlaps(&it));
    let tasks = view.tasks_of_service(&view.service_by_name(user.service)?.id).filter(|task| {
        (task.may_run() || task.has_run())
            && task.desired != TaskState::Remove
            && HostFolder::all(task.spec()).any(is_same)
    });
    view.node(&tasks.max_by_key(|it| (it.wanted(), it.ran_at))?.node?).map(AsRef::as_ref)
}

/// Narrows the rule of a task's volumes to the node of its folders.
pub(super) fn narrow(
    view: &Snapshot,
    template: &Template,
    slot: u64,
    rule: VolumeRule,
) -> VolumeRule {
    let Some(home) = use_of(view, template).and_then(|it| Home::of(view, &it)) else { return rule };
    match rule {
        VolumeRule::Blocked(reason) => VolumeRule::Blocked(reason),
        VolumeRule::Pinned { node, tie: other, .. } if !home.is(node) => {
            let split = Mounter::of_template(template).and_then(|it| home.split(view, &it, slot));
            let apart =
                TaskFault::FolderApart { tie: home.tie(), other, remedy: home.way_out().into() };
            VolumeRule::Blocked(split.unwrap_or(apart))
        }
        VolumeRule::Among { volume, nodes } if !nodes.iter().any(|it| home.is(*it)) => {
            VolumeRule::Blocked(TaskFault::FolderWithoutVolume { tie: home.tie(), volume })
        }
        _ => home.rule(view),
    }
}

/// Whether the task has folders without a node, so that it may choose the node for other services.
pub(super) fn is_unplaced(view: &Snapshot, template: &Template) -> bool {
    use_of(view, template).is_some_and(|it| Home::of(view, &it).is_none())
}

/// The services that share a folder with this one, and can run on the same node.
pub(super) fn neighbors<'v>(view: &'v Snapshot, service: &Service) -> Vec<&'v Service> {
    let Some(user) = FolderUse::of_spec(&service.spec) else { return Vec::new() };
    let is_neighbor = |other: &&Service| {
        let shares = |it: FolderUse<'_>| {
            (user.needs_tie || it.needs_tie)
                && user.shared(&it.folders).and(it.shared(&user.folders)).is_some()
        };
        other.id != service.id
            && FolderUse::of_spec(&other.spec).is_some_and(shares)
            && view.nodes().any(|node| suits(&service.spec, node) && suits(&other.spec, node))
    };
    view.folder_users(user.stack).filter(is_neighbor).collect()
}

/// The rule for a group in which a member's folders have a node, or get one in this plan.
pub(super) fn group_rule(
    view: &Snapshot,
    members: &[&Service],
    suitable: impl Fn(&Node) -> bool,
    new: &NewBindings,
) -> Option<VolumeRule> {
    let users = || members.iter().filter_map(|it| FolderUse::of_spec(&it.spec));
    // A member that needs no tie may have started first.
    let started = |user: FolderUse<'_>| {
        let tasks = view.tasks_of_service(&view.service_by_name(user.service)?.id);
        let nodes = tasks.filter(|it| !user.needs_tie && it.may_run()).filter_map(|it| it.node);
        let nodes = new.get(&binding(user.service)).copied().into_iter().chain(nodes);
        let node: &Node = nodes.filter_map(|id| view.node(&id)).find(|it| suitable(it))?;
        Home::new(&user, Some(node), "", &[])
    };
    let home = match users().find_map(|it| Home::of(view, &it)) {
        None if users().any(|it| it.needs_tie) => users().find_map(started),
        home => home,
    };
    Some(home?.rule(view))
}

/// Whether a user has moved the service away from the node of this task, and no update replaces the task.
/// That happens if the deployment of the move is rolled back.
pub(crate) fn is_left_behind(view: &Snapshot, service: &Service, task: &Task) -> bool {
    let spec = &service.spec;
    let name = &service.spec.annotations.name;
    if !view.folder_ties(spec.annotations.stack()).iter().any(|tie| tie.service == *name) {
        return false;
    }
    // A forced update replaces the task anyway.
    if task.spec().force_update != spec.task.force_update {
        return false;
    }
    let Some(home) = use_of(view, &task.template).and_then(|user| Home::of(view, &user)) else {
        return false;
    };
    // A replacement couldn't run on the new node.
    if home.is_excluded {
        return false;
    }
    task.node.is_some_and(|node| !home.is(node))
}

/// Reviews a changed spec, and returns warnings. A fault that the old spec also has is only a warning.
pub(crate) fn review(
    view: &Snapshot,
    old: Option<&ServiceSpec>,
    new: &Service,
) -> Result<Vec<String>, VolumeRefusal> {
    let fault = spec_fault(view, new, &new.spec);
    if let Some(fault) = &fault {
        let known = old.and_then(|old| spec_fault(view, new, old));
        // The advice may differ between the specs, so only the messages are compared.
        if known.is_none_or(|known| known.to_string() != fault.to_string()) {
            return Err(fault.clone());
        }
    }
    Ok(fault.iter().map(ToString::to_string).chain(separate_folder(view, new)).collect())
}

/// Why the service would be apart from some of its data with `spec`, which is its new or its old one.
fn spec_fault(view: &Snapshot, service: &Service, spec: &ServiceSpec) -> Option<VolumeRefusal> {
    let user = FolderUse::of_spec(spec)?;
    let home = Home::of(view, &user)?;
    // Both specs use one slot, or a scale-down would make an old fault look new.
    let count = concurrency(&service.spec).unwrap_or(1).max(1);
    let slot = *slot_numbers(view, service.id, &service.spec, count).first()?;
    // Its constraints exclude the node with its folders.
    if home.is_excluded
        && let Some(fault) = home.fault(view)
    {
        return Some(VolumeRefusal::Placement(Box::new(fault)));
    }
    // One of its volumes has data on another node.
    if let Some(fault) = home.split(view, &Mounter::of_spec(service.id, spec), slot) {
        return Some(VolumeRefusal::Placement(Box::new(fault)));
    }
    // It writes to a folder that another service has on another node.
    let is_apart = |tie: &&FolderTie| {
        view.tied_node(tie).is_some_and(|node| !home.is(node.id))
            && is_allowed(view, &user, tie)
            && user.shared(&tie.folders).is_some_and(|folder| folder.is_writable)
    };
    let tie = shared_ties(view, &user).find(is_apart)?;
    let other = &tie.service;
    let host = &tie.hostname;
    Some(VolumeRefusal::FolderApart {
        home: home.to_string(),
        other: other.to_owned(),
        host: host.to_owned(),
        advice: home.way_out().to_string(),
    })
}

/// A warning if constraints keep a service away from another one that has the same path.
fn separate_folder(view: &Snapshot, service: &Service) -> Option<String> {
    let user = FolderUse::of_spec(&service.spec)?;
    view.folder_users(user.stack).filter(|it| it.id != service.id).find_map(|other| {
        let theirs = FolderUse::of_spec(&other.spec).filter(|it| it.needs_tie)?;
        let folder = user.shared(&theirs.folders)?;
        let home = Home::of(view, &theirs);
        let is_common = |node: &Node| {
            suits(&service.spec, node) && suits(&other.spec, node) && home.as_ref().is_none_or(|it| it.is(node.id))
        };
        (user.is_placed && !view.nodes().any(|it| is_common(it))).then(|| {
            format!(
                "services {} and {} do not see the same files in {}: constraints keep them on different nodes",
                user.service, theirs.service, folder.path
            )
        })
    })
}

/// Checks that the services of a volume can follow it to `target`.
pub(crate) fn check_move(
    view: &Snapshot,
    services: &[(&Service, u64)],
    target: NodeId,
) -> Result<(), OperationFault> {
    let mut homes = services.iter().filter_map(|(it, _)| Home::of_spec(view, &it.spec));
    let Some(home) = homes.find(|it| !it.is(target)) else { return Ok(()) };
    let Home { service, mount, host, .. } = home;
    let node = node_name(view, target);
    Err(if mount.is_device {
        OperationFault::DeviceTied { service, device: mount.path, home: host, node }
    } else {
        OperationFault::ServiceTied { service, mount: mount.to_string(), home: host, node }
    })
}

/// What to do about a tied service that has a problem; `None` if its folders are not the cause.
pub(crate) fn advice(view: &Snapshot, service: &Service) -> Option<Advice> {
    let home = Home::of_spec(view, &service.spec)?;
    if let Some(fault) = home.fault(view) {
        return Some(fault.to_fault().advice);
    }
    let tasks = view.tasks_of_service(&service.id);
    let last = tasks.filter(|it| it.status.fault.is_some() || it.has_run());
    let last = last.max_by_key(|it| it.meta.created_at).filter(|it| it.needs_folders)?;
    let Some(TaskFault::BindSourceMissing { path }) = &last.status.fault else { return None };
    let missing = HostFolder::all(last.spec()).find(|it| Path::new(&it.path) == Path::new(path))?;
    let Home { host, service, .. } = home;
    Some(Advice::of([
        Remedy::harmless(format!(
            "{host} has replaced the node that had the mount {missing}: restore its files there and run \
             `swarm up`"
        )),
        Remedy::losing(
            Loss::VolumeData,
            format!("start empty with `swarm up --move-without-data {service}={host}`"),
            format!("{service} runs without those files"),
        ),
    ]))
}

/// A sentence for each service that a mount or device ties to the node.
#[must_use]
pub fn tied_services(view: &Snapshot, node: NodeId) -> Vec<String> {
    let homes = view.services().filter_map(|it| Home::of_spec(view, &it.spec));
    homes.filter(|it| it.is(node)).map(|it| it.to_string()).collect()
}
