//! Decides whether a volume may be removed.
//!
//! A copy's mark says which volume, generation and revision the copy holds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_state::{Referrer, Removal, Snapshot};
use swarm_types::object::volume::{CurrentCopy, ReportedVolume, VolumeScope};
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::volume_names::original;
use swarm_types::{Change, Node, ServiceId, Volume, VolumeId};

use crate::data::data_refusal::DiscardRefusal;
use crate::data::placement::locate::{adoption, is_readable, rejoined_holder};
use crate::data::placement::members::slot_numbers;
use crate::data::policy::creation::initial_scope;
use crate::facts::mounts::Mounter;

/// The terms on which a node may delete a copy.
#[derive(Debug, Default)]
pub struct ReleasedCopy {
    /// The change that must be committed first, if the managers have to forget the volume.
    pub change: Option<Change>,
    /// For the user, one sentence each.
    pub warnings: Vec<String>,
    /// The refusal that applies unless the user has confirmed the removal.
    pub unless_confirmed: Option<String>,
}

/// Decides whether a node may delete its copy of a volume.
///
/// # Errors
///
/// Refuses if the copy must stay.
pub fn release_volume(
    view: &Snapshot,
    node: &Node,
    copy: &ReportedVolume,
    removal: Removal,
) -> Result<ReleasedCopy, DiscardRefusal> {
    let name = &copy.name;
    // After a cluster restore, the copy may belong to a service that the managers don't know.
    if removal == Removal::Prune && view.unreported_nodes().next().is_some() {
        return Err(DiscardRefusal::UnknownUsers { volume: name.to_owned() });
    }
    if let Some(reason) = busy_reason(view, node, copy) {
        return Err(DiscardRefusal::Busy { why: reason });
    }
    // A copy that a volume is about to adopt still has its own name.
    let adopter = view.volumes().find(|it| {
        it.node == Some(node.id)
            && matches!(&it.copy, CurrentCopy::Adopted(source) if source == name)
    });
    let volume = adopter.or_else(|| view.volume_by_name(name)).map(AsRef::as_ref);
    let is_current_copy =
        adopter.is_some() || volume.is_some_and(|volume| is_current(view, volume, node, copy));
    let has_data = is_current_copy || volume.is_some_and(|volume| awaits_adoption(volume, copy));

    let usage = check_referrers(view, Some(node), name, volume, removal);
    let is_unused = usage.is_ok();
    if !is_unused && let Some(adoption) = volume.and_then(|it| adoption_on(view, it, node)) {
        return Err(DiscardRefusal::AwaitsAdoption { volume: name.to_owned(), adoption });
    }
    // A user who names a copy may remove it even while services use the volume, unless it has the volume's data.
    let Usage { mut warnings, revisions } =
        if removal == Removal::Named && !has_data { Usage::default() } else { usage? };
    let host = node.reference(view.namesakes(node));
    let copy_option = if is_current_copy { String::new() } else { format!("--node {host} ") };
    let command = format!("swarm volume rm --yes {copy_option}{name}");
    let needed_by_revisions =
        revisions.map(|why| format!("{why}; to delete it anyway, run `{command}` on a manager"));

    // A prune spares a copy that was once a volume's, because it may have data that no other copy has.
    let is_stale = match volume {
        Some(volume) => volume.scope == VolumeScope::Single && !is_current_copy,
        // The managers have no record, but the mark shows that they once tracked the copy.
        None => copy.mark.is_some(),
    };
    if is_stale && removal == Removal::Prune {
        return Err(DiscardRefusal::StaleCopy { volume: name.to_owned() });
    }
    // The managers forget a `single` volume with its current copy, and an unused `per-node` one with its last.
    let is_last_unused_copy = volume.is_some_and(|it| it.scope == VolumeScope::PerNode)
        && is_unused
        && view.nodes_reporting(name).all(|holder| holder.id == node.id);
    if let Some(volume) = volume
        && (is_current_copy || is_last_unused_copy)
    {
        warnings.extend(other_copies(view, volume, node, name));
        let change = Some(Change::RemoveVolume(volume.id));
        return Ok(ReleasedCopy { change, warnings, unless_confirmed: needed_by_revisions });
    }
    let unless_confirmed = why_last_copy(view, node, copy).map(|why| {
        format!(
            "volume {name} may be the last copy of its data: {why}; to delete it anyway, run `swarm \
             volume rm --yes --node {host} {name}` on a manager"
        )
    });
    Ok(ReleasedCopy {
        change: None,
        warnings,
        unless_confirmed: unless_confirmed.or(needed_by_revisions),
    })
}

/// How to adopt the volume's copy on `node`; `None` unless that is the host which has joined again with its data.
fn adoption_on(view: &Snapshot, volume: &Volume, node: &Node) -> Option<String> {
    rejoined_holder(view, volume).filter(|holder| holder.id == node.id)?;
    adoption(view, volume).map(|remedy| remedy.action)
}

/// Why no other copy is known to have the data of this one, which isn't current; `None` if one is.
fn why_last_copy(view: &Snapshot, node: &Node, copy: &ReportedVolume) -> Option<String> {
    // The mark of a copy that has not become current may name no volume yet.
    let mark = copy.mark.filter(|mark| mark.volume != VolumeId::MIN);
    let owner = match mark {
        Some(mark) => view.volume(&mark.volume),
        None => Some(view.volume_by_name(&copy.name)?),
    };
    let Some(volume) = owner else {
        // The user has removed the volume itself, which has left this old copy or standby copy.
        let is_leftover = original(&copy.name).is_some_and(|it| view.volume_by_name(it).is_none());
        return (!is_leftover).then(|| "this cluster has no record of it".to_owned());
    };
    if volume.scope == VolumeScope::PerNode || volume.copy == CurrentCopy::Initial {
        return None;
    }
    let name = volume.name();
    if copy.name == name
        && let Some(adoption) = adoption_on(view, volume, node)
    {
        return Some(adoption);
    }
    // A standby copy has generation 0.
    let is_of_earlier_lineage =
        mark.is_some_and(|mark| (1..volume.activity.lineage).contains(&mark.generation));
    if is_of_earlier_lineage || volume.copy == CurrentCopy::Empty {
        return Some(format!("volume {name} was reset or has got unrelated data since"));
    }
    (!is_readable(view, volume))
        .then(|| format!("no ready node has the current copy of volume {name}"))
}

/// The refusal for a copy that a running operation writes or reads.
fn busy_reason(view: &Snapshot, node: &Node, copy: &ReportedVolume) -> Option<String> {
    let uses_copy = |volume: &&Arc<Volume>| {
        volume.operations().filter(|it| !it.is_routine()).any(|operation| {
            let is_new_copy = operation.node == node.id && operation.copy == copy.name;
            is_new_copy || volume.is_current_copy(node.id, &copy.name, copy.mark)
        })
    };
    view.volumes().find(uses_copy)?.busy_reason()
}

/// Whether the copy has the volume's data, as after a cluster restore or on a host that has joined again.
fn awaits_adoption(volume: &Volume, copy: &ReportedVolume) -> bool {
    let Some(mark) = copy.mark else { return false };
    volume.is_older_than(&mark) || volume.required_copy().is_some_and(|it| it.accepts(&mark))
}

/// A warning for each standby copy and old copy that outlives the `removed` copy on `home`.
fn other_copies(view: &Snapshot, volume: &Volume, home: &Node, removed: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    for node in view.nodes() {
        for ReportedVolume { name, mark, .. } in &node.volumes {
            let is_removed = node.id == home.id && name == removed;
            if mark.is_some_and(|it| it.volume == volume.id) && !is_removed {
                let host = node.reference(view.namesakes(node));
                warnings.push(format!(
                    "a copy stays on {host}: remove it with `swarm volume rm --node {host} {name}`"
                ));
            }
        }
    }
    warnings
}

/// Decides whether the managers may forget a volume whose data no node can delete. Returns warnings.
///
/// # Errors
///
/// Refuses if a service or a running release needs the volume.
pub fn forget_volume(view: &Snapshot, volume: &Volume) -> Result<Vec<String>, DiscardRefusal> {
    let usage = check_referrers(view, None, volume.name(), Some(volume), Removal::Named)?;
    Ok(usage.warnings.into_iter().chain(usage.revisions).collect())
}

/// The `single` volumes that an `earlier` spec needs, and that a user has removed since. A return to that spec
/// would start on no data.
pub(crate) fn removed_volumes(view: &Snapshot, earlier: &ServiceSpec) -> Vec<String> {
    let ServiceMode::Replicated { replicas } = earlier.mode else { return Vec::new() };
    let present = view.service_by_name(&earlier.annotations.name);
    let id = present.map_or(ServiceId::MIN, |it| it.id);
    let mounter = Mounter::of_spec(id, earlier);
    // Two slots show whether each has its own volumes. Without that, the first stands for all.
    let is_per_slot = mounter.planned_in(view, 1) != mounter.planned_in(view, 2);
    let count = if is_per_slot { replicas } else { replicas.min(1) };
    let mut removed = Vec::new();
    for slot in slot_numbers(view, id, earlier, count) {
        // Under Docker's rules, a spec from before automatic volumes had none.
        let mut mounts = if mounter.has_compose_rules() {
            mounter.planned_in(view, slot)
        } else {
            mounter.of_spec_in(slot)
        };
        let current =
            present.map(|it| Mounter::of_service(it).planned_in(view, slot)).unwrap_or_default();
        mounts.retain(|mount| {
            view.volume_by_name(&mount.name).is_none()
                && view.nodes_reporting(&mount.name).next().is_none()
                && current.iter().all(|it| it.name != mount.name)
                && initial_scope(view, mount, [(mounter, earlier)].into_iter(), slot)
                    == VolumeScope::Single
        });
        removed.extend(mounts.into_iter().map(|mount| mount.name));
    }
    removed
}

/// What the removal of a volume costs.
#[derive(Default)]
struct Usage {
    warnings: Vec<String>,
    /// A sentence on the earlier revisions that need the volume; `None` if none does.
    revisions: Option<String>,
}

/// Refuses if something that mounts the volume forbids this kind of `removal`, and otherwise returns its cost.
/// `node` has the copy of that `name`, and `volume` is its record, if there is one.
fn check_referrers(
    view: &Snapshot,
    node: Option<&Node>,
    name: &str,
    volume: Option<&Volume>,
    removal: Removal,
) -> Result<Usage, DiscardRefusal> {
    let mut stacks = BTreeMap::<&str, BTreeSet<u64>>::new();
    let mut referrers = Vec::new();
    for referrer in view.referrers().filter(|it| is_mounted(view, *it, node, name, volume, removal))
    {
        match referrer {
            // A release that has not settled may still roll back by itself.
            Referrer::Revision(it, _)
                if removal == Removal::Named && it.status.state.is_settled() =>
            {
                stacks.entry(it.stack()).or_default().insert(it.revision);
            }
            _ => referrers.push(referrer),
        }
    }
    let warnings = removal.check(&format!("volume {name}"), referrers.into_iter()).map_err(
        |user| match user {
            Referrer::Service(_) => {
                DiscardRefusal::UsedByService { volume: name.to_owned(), user: user.to_string() }
            }
            _ => DiscardRefusal::InUse { volume: name.to_owned(), user: user.to_string() },
        },
    )?;
    let describe = |(stack, numbers): (&str, BTreeSet<u64>)| {
        let noun = if numbers.len() == 1 { "revision" } else { "revisions" };
        let numbers = Vec::from_iter(numbers.iter().map(u64::to_string)).join(", ");
        format!("without volume {name}, stack {stack} cannot be rolled back to {noun} {numbers}")
    };
    let revisions = stacks.into_iter().map(describe).reduce(|all, next| format!("{all}; {next}"));
    Ok(Usage { warnings, revisions })
}

/// True if the copy has the data of a `single` volume.
fn is_current(view: &Snapshot, volume: &Volume, node: &Node, copy: &ReportedVolume) -> bool {
    if volume.scope == VolumeScope::PerNode {
        return false;
    }
    match view.volume_node(volume) {
        // The node may not know the mark of a copy that its pool hides.
        Some(home) if home == node.id && node.pool_fault(&copy.name).is_some() => {
            !volume.is_other_copy(Some(home), home, &copy.name)
        }
        Some(_) => volume.is_current_copy(node.id, &copy.name, copy.mark),
        // No node is bound yet, so the first task would use the only copy there is.
        None => {
            let is_only = view.nodes_reporting(volume.name()).all(|holder| holder.id == node.id);
            // A copy without a mark is pre-existing data, which the first task would adopt.
            let is_own = copy.mark.is_none_or(|mark| mark.volume == volume.id);
            volume.copy == CurrentCopy::Initial && is_only && is_own
        }
    }
}

/// True if the referrer needs the volume. It also needs the volumes for the known `VOLUME` paths
/// of its image. A prune is more careful, and spares any volume that an image may declare.
fn is_mounted(
    view: &Snapshot,
    referrer: Referrer<'_>,
    node: Option<&Node>,
    name: &str,
    volume: Option<&Volume>,
    removal: Removal,
) -> bool {
    let mounter = match referrer {
        Referrer::Service(service) => Mounter::of_service(service),
        Referrer::Previous(service, spec) => Mounter::of_spec(service.id, spec),
        Referrer::Revision(_, spec) => {
            // The service of a past deployment may be gone, and then the id is a placeholder.
            let id =
                view.service_by_name(&spec.annotations.name).map_or(ServiceId::MIN, |it| it.id);
            Mounter::of_spec(id, spec)
        }
        // The node itself refuses while a container mounts the copy. It knows that before the managers.
        Referrer::Task(_) => return false,
    };
    // A host folder stays when its volume is removed, and gets a new one at its next start if it has data.
    if volume.is_some_and(|it| it.folder.is_some()) {
        let is_needed =
            removal == Removal::Prune || view.tasks_mounting(name).any(|it| it.wanted());
        return is_needed
            && matches!(referrer, Referrer::Service(_))
            && mounter.has_volume(view, name, 1);
    }
    // A copy that the managers don't track goes by its own name, in the first slot.
    let tracked_name = volume.map_or(name, |volume| volume.name());
    let slot = volume.map_or(1, |volume| volume.slot);
    let needs_volume = match removal {
        Removal::Named => {
            let is_declared = |path| mounter.anonymous(path, slot).name == tracked_name;
            !mounter.mounts_of(tracked_name, slot).is_empty()
                || mounter.image_paths(view).into_iter().any(is_declared)
        }
        Removal::Prune => mounter.has_volume(view, tracked_name, slot),
    };
    if needs_volume {
        return true;
    }
    // The placeholders of a mount may give that name on this node.
    node.is_some_and(|node| slots_in(name).any(|slot| mounter.names_on(node, name, slot)))
}

/// The slots for which a template could give that name: each ending of each number in it, and 1. For `db12`,
/// these are 12, 2 and 1.
pub(crate) fn slots_in(name: &str) -> impl Iterator<Item = u64> {
    let numbers = name.split(|letter: char| !letter.is_ascii_digit());
    let endings = numbers.flat_map(|digits| (0..digits.len()).filter_map(|at| digits.get(at..)));
    endings.filter_map(|digits| digits.parse().ok()).chain([1])
}
