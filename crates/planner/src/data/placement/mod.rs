//! The nodes on which a task finds its volumes.
//!
//! Services that share a `single` volume form a group, also by way of a third service. The first
//! task of a group chooses the node for all of them, so their constraints and reservations count. A
//! service and its sidecars form such a group too.
//!
//! A member here is one service of such a group. A [`Tie`] tells the user what keeps a task on a node.

pub(crate) mod folder_volumes;
pub(crate) mod folders;
pub(crate) mod group;
pub(crate) mod locate;
pub(crate) mod members;
pub(crate) mod other_stacks;
pub(crate) mod target;

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::fault::{TaskFault, Tie, VolumeFault};
use swarm_types::object::folder::HostFolder;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::{CurrentCopy, VolumeScope};
use swarm_types::{Change, IdSource, Node, NodeId, Service, Task, Template, Volume};

use super::copies::status::unavailable;
use super::data_refusal::ImageVolumeRefusal;

use super::policy::creation::new_volume;
use super::writers::storage_of_task;
use crate::facts::constraint::Constraints;
use crate::facts::known_image::known_image;
use crate::facts::mounts::{Mounter, TrackedMount, concurrency, is_shared_by_slots};
use crate::facts::node_names::hostname;
use crate::facts::sidecars::is_primary;
use crate::fit::generic;
use crate::fit::services::suits;
use crate::fit::volume_rule::{Group, TaskVolumes, VolumeRule};
use crate::plan::bindings::NewBindings;
use locate::locate;

/// Maximum number of anonymous volumes of a slot, so that a hostile node cannot fill the state.
const MAX_ANONYMOUS: usize = 32;

/// False if no task of the template has tracked volumes. This check is fast.
pub(crate) fn may_have_volumes(view: &Snapshot, template: &Template) -> bool {
    Mounter::of_template(template).is_some_and(|it| it.may_have_volumes(view))
}

/// True if the tasks of the template mount a host folder or device, and do not run on every node.
pub(crate) fn has_folders(template: &Template) -> bool {
    !template.global && HostFolder::is_in(template)
}

impl TaskVolumes {
    /// The volumes of a task in a slot.
    pub(crate) fn of(view: &Snapshot, template: &Template, slot: u64, new: &NewBindings) -> Self {
        let mounter = Mounter::of_template(template).filter(|it| it.may_have_volumes(view));
        let mounts = mounter.map(|it| it.assigned_in(view, slot)).unwrap_or_default();
        let rule = rule(view, template, slot, &mounts, new).unwrap_or_else(VolumeRule::Blocked);
        Self { mounts, rule: folders::narrow(view, template, slot, rule) }
    }

    /// The mounts whose volumes the managers must create before the task can be assigned.
    pub(crate) fn untracked<'t>(
        &'t self,
        view: &'t Snapshot,
    ) -> impl Iterator<Item = &'t TrackedMount> {
        let is_blocked = matches!(self.rule, VolumeRule::Blocked(_));
        self.mounts.iter().filter(move |it| !is_blocked && view.volume_by_name(&it.name).is_none())
    }

    /// The node that has the data of a slot: that of the volume of a host folder, or else the node on which the slot
    /// last ran. `None` if that is unknown, or if the task has neither such a volume nor a host folder.
    pub(crate) fn last_node(
        &self,
        view: &Snapshot,
        template: &Template,
        slot: u64,
    ) -> Option<NodeId> {
        let service = template.service?;
        if self.mounts.is_empty() && !has_folders(template) {
            return None;
        }
        let last = view.tasks_in_slot(&service, slot).filter(|it| it.has_run()).last();
        let stack = template.service_annotations.stack();
        // Other replicas may have files of their own at that path.
        let is_own = |volume: &&Volume| match last {
            Some(task) => task.mounts_volume(volume.name()),
            None => slot <= 1 && volume.stack == stack,
        };
        let written = HostFolder::all(&template.spec).filter(|it| it.is_writable);
        let folder = written.flat_map(|it| view.folder_volumes(&it.path, stack)).find(is_own);
        folder.and_then(|it| it.node).or_else(|| last?.node)
    }
}

/// The nodes that suit a task with these `mounts`, before its own host folders narrow them.
fn rule(
    view: &Snapshot,
    template: &Template,
    slot: u64,
    mounts: &[TrackedMount],
    new: &NewBindings,
) -> Result<VolumeRule, TaskFault> {
    let volumes = || mounts.iter().filter_map(|mount| view.volume_by_name(&mount.name));
    let singles: Vec<&Volume> = volumes().map(AsRef::as_ref).filter(|it| is_single(it)).collect();
    let constraints = Constraints::read(&template.spec.placement.constraints);
    // A volume already has a node.
    if let Some(pinned) = pinned(view, &singles, |node| constraints.met_by(node), new)? {
        return Ok(pinned);
    }
    // This task chooses the node for all services that share its volumes.
    if !singles.is_empty() {
        return group(view, template, slot, singles, new);
    }
    // A global task is created for its node.
    if template.global {
        return Ok(VolumeRule::Any);
    }
    // A user has created a volume with options on some nodes.
    if let Some(prepared) = volumes().find_map(|volume| prepared_nodes(view, volume)) {
        return Ok(prepared);
    }
    // A sidecar follows its primary.
    if template.spec.primary().is_some() {
        return Ok(VolumeRule::Any);
    }
    // This task chooses the node for its sidecars, or for the services that share its host folders.
    if is_primary(view, &template.service_annotations) || folders::is_unplaced(view, template) {
        return group(view, template, slot, Vec::new(), new);
    }
    Ok(VolumeRule::Any)
}

/// The rule for a volume that a user has created with options on some nodes; `None` for any other volume.
fn prepared_nodes(view: &Snapshot, volume: &Volume) -> Option<VolumeRule> {
    let name = volume.name();
    let is_unmanaged = |node: &&Node| node.volume(name).is_some_and(|copy| copy.is_unmanaged);
    let nodes: BTreeSet<NodeId> =
        view.nodes_reporting(name).filter(is_unmanaged).map(|node| node.id).collect();
    (!nodes.is_empty()).then(|| VolumeRule::Among { volume: name.to_owned(), nodes })
}

/// The rule for the node that has some of these volumes; `None` if none of them has a node yet. Fails if one
/// of them can't be used now, or if they are on different nodes.
fn pinned(
    view: &Snapshot,
    volumes: &[&Volume],
    suitable: impl Fn(&Node) -> bool,
    new: &NewBindings,
) -> Result<Option<VolumeRule>, TaskFault> {
    let mut first_placed: Option<(&Volume, &Node)> = None;
    for &volume in volumes {
        let lacks_copy = volume.annotations.is_fork_copy() && volume.copy == CurrentCopy::Initial;
        if let Some(operation) = volume.blocking_operation() {
            // A restore fills a fork's volume, but the user has asked for none.
            let operation = if lacks_copy { "first copy" } else { operation.kind.as_str() };
            return Err(TaskFault::AwaitsVolumeOperation {
                volume: volume.name().to_owned(),
                operation: operation.to_owned(),
            });
        }
        // A fork's volume must not start empty before its data is copied.
        if lacks_copy {
            let stack = volume.stack.clone();
            return Err(TaskFault::ForkNotCopied { volume: volume.name().to_owned(), stack });
        }
        let located: Option<&Node> = match new.get(volume.name()) {
            // This plan has just chosen its node.
            Some(id) => view.node(id).map(AsRef::as_ref),
            None => locate(view, volume, &suitable).map_err(|fault| unusable(volume, &fault))?,
        };
        let Some(node) = located else { continue };
        let (first, first_node) = *first_placed.get_or_insert((volume, node));
        if first_node.id != node.id {
            return Err(on_different_nodes((first.name(), first_node), (volume.name(), node)));
        }
    }
    let Some((volume, node)) = first_placed else { return Ok(None) };
    Ok(Some(VolumeRule::Pinned {
        node: node.id,
        tie: Tie::volume(volume.name(), hostname(node)),
        problem: unavailable(view, volume, node).map(|fault| unusable(volume, &fault)),
    }))
}

fn unusable(volume: &Volume, fault: &VolumeFault) -> TaskFault {
    let cause = Box::new(fault.to_fault());
    TaskFault::VolumeUnusable { volume: volume.name().to_owned(), cause }
}

/// The fault for two volumes that one group needs.
pub(crate) fn on_different_nodes(first: (&str, &Node), second: (&str, &Node)) -> TaskFault {
    let tie = |(name, node): (&str, &Node)| Tie::volume(name, hostname(node));
    // The fault also names a volume whose node isn't ready, if there is one.
    let absent = [second, first].into_iter().find(|(_, it)| it.status.state != NodeState::Ready);
    TaskFault::VolumesApart { first: tie(first), second: tie(second), absent: absent.map(tie) }
}

/// The rule for a task that has sidecars, or whose `single` volumes or host folders have no node yet.
fn group(
    view: &Snapshot,
    template: &Template,
    slot: u64,
    own: Vec<&Volume>,
    new: &NewBindings,
) -> Result<VolumeRule, TaskFault> {
    // What holds the group together, for messages.
    let shared = if !own.is_empty() {
        "volumes"
    } else if is_primary(view, &template.service_annotations) {
        "namespaces"
    } else {
        "host folders"
    };
    let (members, volumes) = group::members(view, template, slot, own);
    let anchors = group::anchors(view, template, slot, &members);
    let suits_all = |node: &Node| {
        members.iter().all(|member| suits(&member.spec, node))
            && anchors.iter().all(|anchor| *anchor == node.id)
    };
    // A volume of another member already has a node.
    if let Some(pinned) = pinned(view, &Vec::from_iter(&volumes), suits_all, new)? {
        return Ok(pinned);
    }
    // A member's host folders have one.
    if let Some(tied) = folders::group_rule(view, &members, suits_all, new) {
        return Ok(tied);
    }
    // The group is just this task, and the scheduler's other filters give more precise reasons for one task.
    if members.len() <= 1 && members.iter().all(|member| task_count(member, &volumes) <= 1) {
        return Ok(VolumeRule::Any);
    }
    let mut group = Group {
        services: members.iter().map(|it| it.spec.annotations.name.clone()).collect(),
        shared,
        nodes: view.nodes().filter(|node| suits_all(node)).map(|node| node.id).collect(),
        nano_cpus: 0,
        memory_bytes: 0,
        held: BTreeMap::new(),
    };
    group.services.sort();
    add_resources(view, &mut group, &members, &volumes, slot);
    Ok(VolumeRule::Group(group))
}

/// Adds up what the `members` reserve and what their tasks already hold, and drops the nodes that lack the
/// generic resources for all of them.
fn add_resources(
    view: &Snapshot,
    group: &mut Group,
    members: &[&Service],
    volumes: &[Volume],
    slot: u64,
) {
    let mut counts = Vec::new();
    for member in members {
        let count = i64::try_from(task_count(member, volumes)).unwrap_or(i64::MAX);
        add_needed(group, member, count);
        counts.push((&member.spec.task, count));
        let has_all_slots = shares_among_slots(member, volumes);
        for task in view.tasks_of_service(&member.id).filter(|task| task.may_run()) {
            // If each slot has its own volumes, only this slot's task is in the group.
            if has_all_slots || task.slot == slot {
                add_held(group, task);
            }
        }
    }
    let has_units = |node: &Node| generic::has_units(&counts, &node.description);
    group.nodes.retain(|id| view.node(id).is_some_and(|node| has_units(node)));
}

/// Whether all slots of the service mount one of the volumes, and so must run on one node.
fn shares_among_slots(service: &Service, volumes: &[Volume]) -> bool {
    let mounter = Mounter::of_service(service);
    volumes.iter().any(|volume| is_shared_by_slots(&mounter, volume.name()))
}

/// How many tasks of the service must run on the node of the volumes.
fn task_count(service: &Service, volumes: &[Volume]) -> u64 {
    if shares_among_slots(service, volumes) { concurrency(&service.spec).unwrap_or(1) } else { 1 }
}

/// Adds the reservations of `count` tasks of the service to what the group needs.
fn add_needed(group: &mut Group, service: &Service, count: i64) {
    let each = &service.spec.task.resources.reservations;
    group.nano_cpus = group.nano_cpus.saturating_add(each.nano_cpus.saturating_mul(count));
    group.memory_bytes = group.memory_bytes.saturating_add(each.memory_bytes.saturating_mul(count));
}

/// Adds the reservations of a task to what the group already holds on its node.
fn add_held(group: &mut Group, task: &Task) {
    let Some(node) = task.node else { return };
    let reserved = &task.spec().resources.reservations;
    let (nano_cpus, memory_bytes) = group.held.entry(node).or_default();
    *nano_cpus = nano_cpus.saturating_add(reserved.nano_cpus);
    *memory_bytes = memory_bytes.saturating_add(reserved.memory_bytes);
}

/// True if a new task would write to a copy or a host folder to which an old task writes.
pub(crate) fn writes_same_copy(view: &Snapshot, new: &Task, old: &Task) -> bool {
    if new.node != old.node {
        return false;
    }
    // Even a shared volume has one writer in each slot.
    let volumes = |task: &Task| -> BTreeSet<String> {
        let Some(mounter) = Mounter::of_template(&task.template) else { return BTreeSet::new() };
        let mounts = mounter.in_slot(view, task.slot).into_iter();
        mounts.filter(|it| !it.read_only).map(|it| it.name).collect()
    };
    if !old.volumes.is_empty() && !volumes(new).is_disjoint(&volumes(old)) {
        return true;
    }
    let theirs = storage_of_task(view, old);
    storage_of_task(view, new).iter().any(|own| theirs.iter().any(|it| own.overlaps(it)))
}

fn is_single(volume: &Volume) -> bool {
    volume.scope == VolumeScope::Single
}

/// The changes that give an assigned task a lasting volume for each of these paths, which its image
/// declares.
///
/// # Errors
///
/// Refuses if the task cannot have them: the data of a path is on another node, a
/// path would start empty although no plan said so, or the service does not have the rules of Compose.
pub fn image_volumes(
    view: &Snapshot,
    task: &Task,
    paths: &[String],
    ids: &mut IdSource,
) -> Result<Vec<Change>, ImageVolumeRefusal> {
    let mounter = Mounter::of_template(&task.template).filter(Mounter::has_compose_rules);
    let mounter = mounter.ok_or(ImageVolumeRefusal::NotKept)?;
    let known = mounter.in_slot(view, task.slot).into_iter().filter(|it| it.is_anonymous);
    let all: BTreeSet<String> = known.map(|it| it.target).chain(paths.iter().cloned()).collect();
    // `paths` comes from the node and may repeat a path, so its own length is limited too.
    if all.len().max(paths.len()) > MAX_ANONYMOUS {
        return Err(ImageVolumeRefusal::TooMany { limit: MAX_ANONYMOUS });
    }
    check_planned(view, task, &mounter, paths)?;
    add_automatic(view, task, &mounter, paths, ids)
}

/// The changes that create the automatic volumes of these paths, and give them to an assigned task.
pub(super) fn add_automatic(
    view: &Snapshot,
    task: &Task,
    mounter: &Mounter<'_>,
    paths: &[String],
    ids: &mut IdSource,
) -> Result<Vec<Change>, ImageVolumeRefusal> {
    let mut changes = Vec::new();
    let mut mounts = Vec::new();
    for mount in paths.iter().map(|path| mounter.anonymous(path, task.slot)) {
        let volume = match view.volume_by_name(&mount.name) {
            Some(tracked) => Volume::clone(tracked),
            None => {
                let created = new_volume(view, ids.draw(), mounter, task.slot, &mount);
                changes.push(Change::CreateVolume(Box::new(created.clone())));
                created
            }
        };
        // A new volume may have pre-existing data on another node. This task then can't use it, but the volume
        // is still created, so that the scheduler places the next task on that node.
        let is_usable_here = match locate(view, &volume, |_| true) {
            Ok(Some(node)) => task.node == Some(node.id),
            Ok(None) => true,
            Err(_) => false,
        };
        if is_usable_here {
            mounts.push(mount.mount());
        }
    }
    // The volumes of a deployer's service count towards a quota.
    if view.service(&mounter.id).is_some_and(|service| !service.deployer.is_empty()) {
        let (after, events) = view.effects(&changes)?;
        view.check_quota(&after, &events)?;
    }
    // The task gets all of the volumes or none.
    if mounts.len() == paths.len() {
        changes.push(Change::AddTaskVolumes(task.id, mounts));
    }
    // The task can't have its volumes, and no new volume has to be recorded.
    if changes.is_empty() {
        return Err(ImageVolumeRefusal::Elsewhere);
    }
    Ok(changes)
}

/// Refuses a new, empty volume for a task that replaces one with another image and with volumes, if no manager
/// could read the new image. The deploy's plan then couldn't warn the user that the data path has changed.
fn check_planned(
    view: &Snapshot,
    task: &Task,
    mounter: &Mounter<'_>,
    paths: &[String],
) -> Result<(), ImageVolumeRefusal> {
    let image = |task: &Task| task.spec().container().map(|it| it.image.clone());
    let has_used_volumes = |old: &Task| old.status.has_process() && !old.volumes.is_empty();
    let mut tasks = view.tasks_in_slot(&mounter.id, task.slot);
    let replaces_data = tasks.any(|old| has_used_volumes(old) && image(old) != image(task));
    if !replaces_data || known_image(view, mounter.id, task.spec()).is_some() {
        return Ok(());
    }
    let is_new =
        |path: &&String| view.volume_by_name(&mounter.anonymous(path, task.slot).name).is_none();
    match paths.iter().find(is_new) {
        Some(path) => Err(ImageVolumeRefusal::Unplanned { path: path.to_owned() }),
        None => Ok(()),
    }
}
