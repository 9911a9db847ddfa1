//! Keeps services with their host folders and devices: all of them under `swarm up`, and those with data elsewhere.
//!
//! A tie ([`FolderTie`]) is the stored record of the node that has a service's folders. That node is the
//! service's home. A service can have a provisional home before its tie is written.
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
use swarm_types::volume_policy::SHARED_FOLDERS_LABEL;
use swarm_types::{Node, NodeId, Service, Task, TaskState, Template};

use super::folder_volumes;
use super::group::VolumeGroup;
use super::members::slot_numbers;
use crate::data::refusal::VolumeRefusal;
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
    /// As [`FolderUse::follows_data`].
    follows_data: bool,
}

/// Tells whether a node may get tasks of the service, by its tie or else its constraints.
pub(crate) fn may_run_on(view: &Snapshot, service: &Service) -> impl Fn(&Node) -> bool {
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
        if let Some(tie) = binding_tie(view, user) {
            return Self::new(user, view.tied_node(tie), &tie.hostname, &tie.folders);
        }
        // A service that gets no tie of its own only follows those of others, and there is none.
        if !user.needs_tie {
            return None;
        }
        Self::provisional(user, last_node(view, user)?)
    }

    /// A home on a node that no tie records yet.
    fn provisional(user: &FolderUse<'_>, node: &'v Node) -> Option<Self> {
        Self::new(user, Some(node), hostname(node), &[])
    }

    pub(crate) fn of_spec(view: &'v Snapshot, spec: &ServiceSpec) -> Option<Self> {
        Self::of(view, &FolderUse::of_spec(spec)?)
    }

    /// The home of `user` on `node`. If the node was removed, `node` is `None` and `last_hostname` names it.
    ///
    /// Messages name one folder: one that is also among the tie's `recorded` folders, or else the service's
    /// first. A `FolderUse` has at least one folder, so the result is never `None`.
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
            follows_data: user.follows_data,
        })
    }

    pub(crate) fn is(&self, node: NodeId) -> bool {
        self.node.is_some_and(|it| it.id == node)
    }

    /// How a user moves the service to another node, without its folder or device.
    fn way_out(&self) -> Remedy {
        let run = if self.follows_data {
            format!(
                "give service {} the label {SHARED_FOLDERS_LABEL}={}",
                self.service, self.mount.target
            )
        } else {
            format!("run `swarm up --move-without-data {}=NODE`", self.service)
        };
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

    /// Pins tasks to the node, or blocks them if it was removed.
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
        for mount in mounter.in_slot(view, slot) {
            let Some(volume) = view.volume_by_name(&mount.name) else { continue };
            let Some(data_node) = volume.node else { continue };
            if volume.copy.has_data() && !self.is(data_node) {
                return Some(self.apart_from(view, volume.name(), data_node));
            }
        }
        None
    }

    /// The fault for the volume `name`, whose data is on `data_node`, with the ways to bring both together.
    fn apart_from(&self, view: &Snapshot, name: &str, data_node: NodeId) -> TaskFault {
        let host = &self.host;
        let takes_tasks = self.node.is_some_and(|node| node.takes_tasks());
        let bring_here = if !takes_tasks {
            // The volume can't come to this node now, so only the way out is left.
            String::new()
        } else if view.is_down(data_node) {
            format!("see `swarm volume inspect {name}` for a copy to restore on {host}")
        } else {
            format!("run `swarm volume move {name} {host}`")
        };
        TaskFault::FolderApart {
            tie: self.tie(),
            other: Tie::volume(name, &node_name(view, data_node)),
            remedy: Advice::of([Remedy::harmless(bring_here), self.way_out()]),
        }
    }
}

/// The tie that decides the service's node: its own, or else another service's tie to a folder that both share.
fn binding_tie<'v>(view: &'v Snapshot, user: &FolderUse<'_>) -> Option<&'v FolderTie> {
    let mut ties = view.folder_ties(user.stack).iter();
    if let Some(own) = ties.find(|tie| tie.service == user.service && user.is_held_by(tie)) {
        return Some(own);
    }
    if let Some(allowed) = shared_ties(view, user).find(|tie| is_allowed(view, user, tie)) {
        return Some(allowed);
    }
    // Services with constraints for different nodes, such as members of etcd, each have their own folder.
    // So a tie to an excluded node counts only once its service has left the folder.
    shared_ties(view, user).find(|tie| !is_in_use(view, user, tie))
}

/// The ties of other services to folders of this one.
fn shared_ties<'v>(
    view: &'v Snapshot,
    user: &FolderUse<'_>,
) -> impl Iterator<Item = &'v FolderTie> {
    let ties = view.folder_ties(user.stack).iter();
    ties.filter(move |it| it.service != user.service && user.shared(&it.folders).is_some())
}

/// False if the constraints of `user` choose nodes, and the tie's node isn't one of them.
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
    let service = view.service_by_name(user.service)?;
    let is_own_data = |folder: HostFolder| {
        folder.is_writable && user.folders.iter().any(|own| own.overlaps(&folder))
    };
    // The tasks that have written, or may write, to one of these folders, and aren't being removed.
    let writers = view.tasks_of_service(&service.id).filter(|task| {
        (task.may_run() || task.has_run())
            && task.desired != TaskState::Remove
            && HostFolder::all(task.spec()).any(is_own_data)
    });
    // A task that is still wanted comes before any that has been stopped.
    let latest = writers.max_by_key(|task| (task.wanted(), task.ran_at))?;
    view.node(&latest.node?).map(AsRef::as_ref)
}

/// Narrows the rule of a task's volumes to the node of its folders.
pub(crate) fn narrow(
    view: &Snapshot,
    template: &Template,
    slot: u64,
    rule: VolumeRule,
) -> VolumeRule {
    let home = use_of(view, template).and_then(|it| Home::of(view, &it));
    if let Some(fault) = folder_volumes::obstacle(view, template, home.as_ref()) {
        return VolumeRule::Blocked(fault);
    }
    let Some(home) = home else { return rule };
    match rule {
        VolumeRule::Blocked(reason) => VolumeRule::Blocked(reason),
        // Its volumes are on another node than its folders.
        VolumeRule::Pinned { node, tie: other, .. } if !home.is(node) => {
            // The fault of `split` also says how to bring the volume here, so it is preferred.
            let split = Mounter::of_template(template).and_then(|it| home.split(view, &it, slot));
            let apart =
                TaskFault::FolderApart { tie: home.tie(), other, remedy: home.way_out().into() };
            VolumeRule::Blocked(split.unwrap_or(apart))
        }
        // A user has created its volume with options, but only on other nodes.
        VolumeRule::Among { volume, nodes } if !nodes.iter().any(|node| home.is(*node)) => {
            VolumeRule::Blocked(TaskFault::FolderWithoutVolume { tie: home.tie(), volume })
        }
        _ => home.rule(view),
    }
}

/// Whether the task has folders without a node, so that it may choose the node for other services.
pub(crate) fn is_unplaced(view: &Snapshot, template: &Template) -> bool {
    use_of(view, template).is_some_and(|it| Home::of(view, &it).is_none())
}

/// The services that share a folder with this one, and can run on the same node.
pub(crate) fn neighbors<'v>(view: &'v Snapshot, service: &Service) -> Vec<&'v Service> {
    let Some(ours) = FolderUse::of_spec(&service.spec) else { return Vec::new() };
    let mut found = Vec::new();
    for other in view.folder_users(ours.stack).filter(|other| other.id != service.id) {
        let Some(theirs) = FolderUse::of_spec(&other.spec) else { continue };
        // Neither gets a tie, so neither chooses a node for the other.
        if !ours.needs_tie && !theirs.needs_tie {
            continue;
        }
        let is_mutual =
            ours.shared(&theirs.folders).is_some() && theirs.shared(&ours.folders).is_some();
        if is_mutual
            && view.nodes().any(|node| suits(&service.spec, node) && suits(&other.spec, node))
        {
            found.push(other);
        }
    }
    found
}

/// The rule for `services` that must share a node, if the folders of one of them have a node or get one in
/// this plan; `None` otherwise.
pub(crate) fn group_rule(
    view: &Snapshot,
    services: &[&Service],
    suitable: impl Fn(&Node) -> bool,
    new: &NewBindings,
) -> Option<VolumeRule> {
    let users = || services.iter().filter_map(|service| FolderUse::of_spec(&service.spec));
    if let Some(home) = users().find_map(|user| Home::of(view, &user)) {
        return Some(home.rule(view));
    }
    let will_be_tied = users().any(|user| user.needs_tie);
    if !will_be_tied {
        return None;
    }
    // Until the tie is written, the group follows the first service that has a node to start on.
    let provisional_home = users().find_map(|user| {
        let node = starting_node(view, &user, &suitable, new)?;
        Home::provisional(&user, node)
    })?;
    Some(provisional_home.rule(view))
}

/// A `suitable` node that this plan has chosen for the service. A service that needs no tie may have started
/// first, so the nodes of its tasks count too.
fn starting_node<'v>(
    view: &'v Snapshot,
    user: &FolderUse<'_>,
    suitable: impl Fn(&Node) -> bool,
    new: &NewBindings,
) -> Option<&'v Node> {
    let service = view.service_by_name(user.service)?;
    let if_suitable = |id: NodeId| -> Option<&'v Node> {
        let node: &'v Node = view.node(&id)?;
        suitable(node).then_some(node)
    };
    if let Some(&planned) = new.get(&binding(user.service))
        && let Some(node) = if_suitable(planned)
    {
        return Some(node);
    }
    if user.needs_tie {
        return None;
    }
    let mut started = view.tasks_of_service(&service.id).filter(|task| task.may_run());
    started.find_map(|task| if_suitable(task.node?))
}

/// Whether a user has moved the service away from the node of this task, and no update replaces the task.
/// That happens if the deployment of the move is rolled back.
pub(crate) fn is_left_behind(view: &Snapshot, service: &Service, task: &Task) -> bool {
    let spec = &service.spec;
    let name = &service.spec.annotations.name;
    // A move is recorded in the service's own tie, so a service without one wasn't moved.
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
    let mut warnings = Vec::new();
    if let Some(fault) = spec_fault(view, new, &new.spec) {
        let message = fault.to_string();
        let old_fault = old.and_then(|old| spec_fault(view, new, old));
        // The advice may differ between the specs, so only the messages are compared.
        let is_known = old_fault.is_some_and(|old_fault| old_fault.to_string() == message);
        if !is_known {
            return Err(fault);
        }
        warnings.push(message);
    }
    warnings.extend(separate_folder(view, new));
    Ok(warnings)
}

/// Why the service would be apart from some of its data with `spec`, which is its new or its old one.
fn spec_fault(view: &Snapshot, service: &Service, spec: &ServiceSpec) -> Option<VolumeRefusal> {
    let user = FolderUse::of_spec(spec)?;
    let home = Home::of(view, &user)?;
    // The old and the new spec are checked in the same slot, the first of the new one. Otherwise a scale-down
    // would make an old fault look new. A global service, or one without replicas, counts as one task.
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
    let ours = FolderUse::of_spec(&service.spec)?;
    // No constraint chooses nodes for this service by more than their platform.
    if !ours.is_placed {
        return None;
    }
    for other in view.folder_users(ours.stack).filter(|other| other.id != service.id) {
        let Some(theirs) = FolderUse::of_spec(&other.spec) else { continue };
        if !theirs.needs_tie {
            continue;
        }
        let Some(folder) = ours.shared(&theirs.folders) else { continue };
        let their_home = Home::of(view, &theirs);
        let can_run_both = |node: &Node| {
            suits(&service.spec, node)
                && suits(&other.spec, node)
                && their_home.as_ref().is_none_or(|home| home.is(node.id))
        };
        if !view.nodes().any(|node| can_run_both(node)) {
            return Some(format!(
                "services {} and {} do not see the same files in {}: constraints keep them on different nodes",
                ours.service, theirs.service, folder.path
            ));
        }
    }
    None
}

/// Checks that the services of a group can follow its volumes to `target`.
pub(crate) fn check_move(
    view: &Snapshot,
    group: &VolumeGroup<'_>,
    target: NodeId,
) -> Result<(), OperationFault> {
    let mut users = group.services.iter().filter_map(|(it, _)| FolderUse::of_spec(&it.spec));
    let held = users.find_map(|user| {
        let home = Home::of(view, &user).filter(|it| !it.is(target))?;
        let arrives = |folder: &HostFolder| {
            let mut volumes = view.folder_volumes(&folder.path, user.stack).into_iter();
            volumes.any(|it| {
                it.node == Some(target) || group.volumes.iter().any(|own| own.id == it.id)
            })
        };
        Some(Home { mount: user.folders.iter().find(|it| !arrives(it))?.clone(), ..home })
    });
    let Some(Home { service, mount, host, .. }) = held else { return Ok(()) };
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
    let attempts = tasks.filter(|task| task.status.fault.is_some() || task.has_run());
    let last = attempts.max_by_key(|task| task.meta.created_at)?;
    // The node takes tasks, so the only cause left is a replacement host that lacks the files.
    // `needs_folders` marks a task on such a host, which must not create a missing folder.
    if !last.needs_folders {
        return None;
    }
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
