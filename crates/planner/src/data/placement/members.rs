//! The volumes of members: where they are, and how a user replaces a member whose data is lost.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::VolumeScope;
use swarm_types::object::volume_operation::VolumeActivity;
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::{
    Change, ClusterTime, Expect, Expected, NodeId, ObjectId, Reason, Service, ServiceId, Task,
    TaskState, Volume,
};

use crate::data::copies::removal::slots_in;
use crate::data::data_refusal::DiscardRefusal;
use crate::data::refusal::VolumeRefusal;
use crate::facts::mounts::{Mounter, concurrency, is_shared_by_slots, users_of};
use crate::facts::sidecars;
use crate::plan::bindings::NewBindings;
use crate::plan::builder::PlanBuilder;
use crate::plan::disruption::{check_disruption, stop_order};

/// Maximum number of slots of a service whose volumes are examined.
pub(crate) const MAX_SLOTS: u64 = 64;

/// A scale-down removes the slots with the greatest rank. A primary and its sidecars lose a slot together,
/// so they share its rank.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SlotRank {
    lacks_node: bool,
    /// The number of ready services. A member that is not ready may lack the newest writes.
    ready: Reverse<usize>,
    healthy: Reverse<usize>,
    slot: u64,
}

impl SlotRank {
    /// The rank of a slot, from the tasks that a primary and its sidecars have there. Jobs don't count.
    pub(crate) fn of(view: &Snapshot, family: &[&Service], slot: u64) -> Self {
        // The number of services with a wanted task that passes the test.
        let services_with = |test: &dyn Fn(&Task) -> bool| {
            let has_task = |id: &ServiceId| {
                view.tasks_in_slot(id, slot).any(|task| task.wanted() && test(task))
            };
            family
                .iter()
                .filter(|member| !member.spec.mode.is_job() && has_task(&member.id))
                .count()
        };
        let has_live_node = |task: &Task| task.node.is_some_and(|node| !view.is_down(node));
        Self {
            lacks_node: services_with(&has_live_node) == 0,
            ready: Reverse(services_with(&Task::passes_readiness)),
            healthy: Reverse(services_with(&|task: &Task| task.status.is_healthy())),
            slot,
        }
    }
}

/// The `single` volumes that belong to one slot of a service or of its sidecars.
pub(crate) fn own_volumes<'v>(
    view: &'v Snapshot,
    service: &'v Service,
    slot: u64,
) -> Vec<&'v Volume> {
    slot_volumes(view, &mounters(&sidecars::family(view, service)), slot)
}

fn mounters<'v>(family: &[&'v Service]) -> Vec<Mounter<'v>> {
    family.iter().copied().map(Mounter::of_service).collect()
}

/// The `single` volumes that the `mounters` have in this slot and in no other, sorted by name.
fn slot_volumes<'v>(view: &'v Snapshot, mounters: &[Mounter<'_>], slot: u64) -> Vec<&'v Volume> {
    let mut names = BTreeSet::new();
    for mounter in mounters {
        let mounted = mounter.in_slot(view, slot).into_iter().map(|mount| mount.name);
        names.extend(mounted.filter(|name| !is_shared_by_slots(mounter, name)));
    }
    let volumes = names.iter().filter_map(|name| view.volume_by_name(name)).map(|it| &**it);
    volumes.filter(|it| it.scope == VolumeScope::Single).collect()
}

/// The slots whose volumes were in use when the service last ran, lowest first.
pub(crate) fn current_slots(view: &Snapshot, service: &Service) -> Vec<u64> {
    let mounters = mounters(&sidecars::family(view, service));
    (1..=MAX_SLOTS).filter(|slot| is_current(view, &mounters, *slot)).collect()
}

/// Whether the slot's volumes have data, and no scale-down has retired any of them.
fn is_current(view: &Snapshot, mounters: &[Mounter<'_>], slot: u64) -> bool {
    let volumes = slot_volumes(view, mounters, slot);
    volumes.iter().any(|it| it.copy.has_data()) && volumes.iter().all(|it| !it.activity.is_retired)
}

/// The slots that a service would have with `spec` and `count` replicas, lowest first, and at most
/// [`MAX_SLOTS`]. A scale-down can leave gaps, and these decide which data the service mounts. The service
/// need not exist yet. Without slot volumes, a scale-down may keep other slots, to even out the nodes.
pub(crate) fn slot_numbers(
    view: &Snapshot,
    id: ServiceId,
    spec: &ServiceSpec,
    count: u64,
) -> Vec<u64> {
    let count = count.min(MAX_SLOTS);
    let service = view.service(&id);
    let family = service.map(|it| sidecars::family(view, it)).unwrap_or_default();
    let mut mounters = mounters(&family);
    // `spec` takes the place of the service's stored spec.
    mounters.retain(|mounter| mounter.id != id);
    mounters.push(Mounter::of_spec(id, spec));
    let is_replicated = matches!(spec.mode, ServiceMode::Replicated { .. });
    // Only a replicated service with volumes has data that depends on its slot numbers.
    if !is_replicated || !mounters.iter().any(|it| it.may_have_volumes(view)) {
        return (1..=count).collect();
    }
    let tasks = view.tasks_in_slots(&id, 1, MAX_SLOTS).filter(|it| it.desired < TaskState::Remove);
    let mut with_tasks = Vec::from_iter(tasks.map(|task| task.slot));
    with_tasks.dedup();
    // A scale-down keeps the slots with the lowest rank.
    if with_tasks.len() as u64 > count {
        with_tasks.sort_by_cached_key(|slot| SlotRank::of(view, &family, *slot));
    }
    // A sidecar follows the slots of its primary.
    let of_primary = service.into_iter().flat_map(|sidecar| sidecars::primary_slots(view, sidecar));
    // A service that starts again returns to the slots that have its data.
    let has_slot_volumes = mounters.iter().any(|mounter| mounter.task.has_slot_volumes());
    let with_data =
        (1..=MAX_SLOTS).filter(|slot| has_slot_volumes && is_current(view, &mounters, *slot));
    // The first `count` different slots win, and the lowest numbers fill the rest.
    let mut candidates = with_tasks.into_iter().chain(of_primary).chain(with_data).chain(1..=count);
    let mut slots = BTreeSet::new();
    while count > slots.len() as u64 {
        slots.extend(candidates.next());
    }
    slots.into_iter().collect()
}

/// Marks the volumes of the `removed` slots as retired. Clears the mark if a `kept` slot mounts its volume
/// again. The mark is stored on the volume, because a volume outlives its service.
///
/// Returns false until each retirement is committed. The caller must keep the slots until then, because
/// the state may reject a retirement.
pub(crate) fn record_slots(
    builder: &mut PlanBuilder<'_>,
    service: &Service,
    kept: &[u64],
    removed: &[u64],
) -> bool {
    let view = builder.view;
    let volumes = |slots: &[u64]| {
        let slots = slots.iter().filter(|slot| **slot <= MAX_SLOTS);
        Vec::from_iter(slots.flat_map(|slot| own_volumes(view, service, *slot)))
    };
    let mut returning = volumes(kept);
    returning.retain(|volume| {
        volume.activity.is_retired && view.tasks_mounting(volume.name()).any(|task| task.wanted())
    });
    // A volume stays in use while a task of another service needs it.
    let is_used_by_others = |volume: &Volume| {
        let mut tasks = view.tasks_mounting(volume.name());
        tasks.any(|task| task.wanted() && task.service() != Some(service.id))
    };
    let mut leaving = volumes(removed);
    leaving.retain(|volume| !volume.activity.is_retired && !is_used_by_others(volume));
    for volume in returning.iter().chain(&leaving) {
        // The service is planned again at once, to continue when the mark is committed.
        builder.wake(service.id, builder.now);
        toggle_retired(builder, volume);
    }
    leaving.is_empty()
}

/// Flips `is_retired`. Skips a volume that this plan has already changed, because the state would reject
/// a second change.
fn toggle_retired(builder: &mut PlanBuilder<'_>, volume: &Volume) {
    let view = builder.view;
    let object = ObjectId::Volume(volume.id);
    // Orphaning a task also changes its volume.
    let tasks = view.tasks_mounting(volume.name()).map(|it| ObjectId::Task(it.id));
    if tasks.chain([object]).any(|it| builder.has_changed(it)) {
        return;
    }
    let is_retired = !volume.activity.is_retired;
    let expect = Expect { object, what: Expected::Decided(volume.meta.decided_version) };
    let activity = VolumeActivity { is_retired, ..volume.activity.clone() };
    let change = Change::SetVolumeActivity(volume.id, Box::new(activity));
    let reason = if is_retired { Reason::ScaledDown } else { Reason::VolumeMounted };
    builder.decide(reason, object, vec![expect], vec![change]);
}

/// The service and the slot of the member that owns a volume. A restore or another service may have created the
/// volume, so its own slot is only a hint.
pub(crate) fn member_of<'v>(view: &'v Snapshot, volume: &Volume) -> Option<(&'v Service, u64)> {
    let name = volume.name();
    for slot in [volume.slot].into_iter().chain(slots_in(name)) {
        for user in users_of(view, name, slot) {
            if user.spec.has_members() && !is_shared_by_slots(&Mounter::of_service(user), name) {
                return Some((user, slot));
            }
        }
    }
    None
}

/// Checks that a volume may get the scope `per-node`.
///
/// # Errors
///
/// Refuses if it belongs to a member.
pub fn check_per_node(view: &Snapshot, volume: &Volume) -> Result<(), VolumeRefusal> {
    if member_of(view, volume).is_some() {
        return Err(needs_one_copy(volume.name()));
    }
    Ok(())
}

pub(crate) fn needs_one_copy(name: &str) -> VolumeRefusal {
    VolumeRefusal::MemberNeedsOneCopy { volume: name.to_owned() }
}

/// Checks that a reset doesn't discard the data of a healthy member. `--force` doesn't skip this: a user may run
/// the command that was advised for a lost member after that member has returned.
///
/// # Errors
///
/// Refuses if the volume belongs to a healthy member that its service cannot spare.
pub fn check_reset(
    view: &Snapshot,
    volume: &Volume,
    now: ClusterTime,
) -> Result<(), DiscardRefusal> {
    let Some((service, slot)) = member_of(view, volume) else { return Ok(()) };
    let name = &service.spec.annotations.name;
    let is_ready =
        |id: NodeId| view.node(&id).is_some_and(|node| node.status.state == NodeState::Ready);
    for task in view.tasks_in_slot(&service.id, slot) {
        let is_healthy =
            task.node.is_some_and(is_ready) && task.wanted() && task.status.is_healthy();
        if !is_healthy {
            continue;
        }
        let over_budget = check_disruption(view, &[stop_order(task, Reason::Restarted)], now).err();
        // The budget allows the stop, and the member doesn't look like a primary.
        if over_budget.is_none() && !task.passes_readiness() {
            continue;
        }
        return Err(DiscardRefusal::HealthyMember {
            volume: volume.name().to_owned(),
            service: name.to_owned(),
            slot,
            over: over_budget.map(Box::new),
            command: service.spec.annotations.stop_command(),
        });
    }
    Ok(())
}

/// The nodes with the data of the members in other slots, whether these run or not.
pub(crate) fn nodes_of_others(
    view: &Snapshot,
    service: &Service,
    slot: u64,
    new: &NewBindings,
) -> BTreeSet<NodeId> {
    let slots = slot_numbers(view, service.id, &service.spec, service.spec.member_count());
    let others = slots.into_iter().filter(|other| *other != slot);
    let volumes = others.flat_map(|other| own_volumes(view, service, other));
    // A node that this plan has just chosen comes before the recorded one.
    volumes.filter_map(|it| new.get(it.name()).copied().or(it.node)).collect()
}

/// The members with data on each node: the slot, and one of its volumes. Empty for a service without members.
pub(crate) fn members_by_node<'v>(
    view: &'v Snapshot,
    service: &'v Service,
) -> BTreeMap<NodeId, Vec<(u64, &'v Volume)>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    if !service.spec.has_members() {
        return all;
    }
    let tasks = view.tasks_in_slots(&service.id, 1, MAX_SLOTS).filter(|it| it.wanted());
    for slot in BTreeSet::from_iter(tasks.map(|it| it.slot)) {
        let mut volumes = own_volumes(view, service, slot).into_iter();
        if let Some(volume) = volumes.find(|volume| volume.copy.has_data())
            && let Some(node) = volume.node
        {
            all.entry(node).or_default().push((slot, volume));
        }
    }
    all
}

/// The names of the volumes that the slots of a spec will mount. The tasks of a global service have slot 0.
pub(crate) fn planned_volumes(
    view: &Snapshot,
    id: ServiceId,
    spec: &ServiceSpec,
) -> BTreeSet<String> {
    let mounter = Mounter::of_spec(id, spec);
    let slots = match concurrency(spec) {
        Some(tasks) => slot_numbers(view, id, spec, tasks),
        None => vec![0],
    };
    slots.into_iter().flat_map(|slot| mounter.planned_in(view, slot)).map(|it| it.name).collect()
}

/// Whether the volume of that name has recorded data, or any node reports a copy of it.
pub(crate) fn has_data(view: &Snapshot, volume: &str) -> bool {
    view.volume_by_name(volume).is_some_and(|it| it.copy.has_data())
        || view.nodes_reporting(volume).next().is_some()
}
