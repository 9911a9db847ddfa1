//! Checks a new spec against the volumes of the cluster, before the managers store it.

use std::collections::BTreeSet;
use std::path::Path;

use swarm_state::Snapshot;
use swarm_types::database::Server;
use swarm_types::fault::TaskWarning;
use swarm_types::names::has_better_claim;
use swarm_types::notice::{Notice, Notices};
use swarm_types::object::volume::{SCOPE_LABEL, VolumeScope};
use swarm_types::spec::mount::Mount;
use swarm_types::spec::service::{ServiceSpec, UpdateOrder};
use swarm_types::volume_policy::VolumePolicy;
use swarm_types::{Change, Node, NodeId, Service, ServiceId, Volume};

use super::copies::pool::{announcement, first_split};
use super::operations::failover::conditions;
use super::placement::locate::{discover, locate};
use super::placement::members::{has_data, needs_one_copy, slot_numbers};
use super::placement::on_different_nodes;
use super::policy::creation::initial_scope;
use super::policy::declaration::{Declaration, Declarer, kept_labels};
use super::policy::labels::{
    check_scope, check_verify, idle_service_labels, ineffective_labels, missing_repository,
};
use super::refusal::VolumeRefusal;
use super::writers::Data;
use super::writers::instances::node_limit;
use crate::facts::constraint;
use crate::facts::known_image::known_image;
use crate::facts::mounts::{
    Mounter, TrackedMount, concurrency, is_anonymous, is_shared_by_slots, users_of,
    was_created_with_options,
};
use crate::facts::node_names::hostname;
use crate::fit::services::suits;

/// The consequences of a new spec for volumes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VolumeReview {
    /// Changes to write together with the spec.
    pub changes: Vec<Change>,
    /// For the user, one sentence each. The old spec does not have them.
    pub warnings: Notices,
}

/// Reviews the spec of a service. `old` is its present spec; `None` for a new service.
///
/// # Errors
///
/// Refuses if tasks could never run where their data is. A fault that the old spec
/// also has is not an error, so that the user can still scale the service down.
pub fn review_volumes(
    view: &Snapshot,
    id: ServiceId,
    old: Option<&ServiceSpec>,
    new: &ServiceSpec,
) -> Result<VolumeReview, VolumeRefusal> {
    review_declared(view, id, old, new, Some(Declarer { files: None, is_admin: false }))
}

/// As [`review_volumes`]. Without a `declarer`, as in a rollback, the volumes stay as they are.
pub(crate) fn review_declared(
    view: &Snapshot,
    id: ServiceId,
    old: Option<&ServiceSpec>,
    new: &ServiceSpec,
    declarer: Option<Declarer<'_>>,
) -> Result<VolumeReview, VolumeRefusal> {
    let declarations = match declarer {
        Some(declarer) => declarer.declarations(view, id, old, new),
        None => Vec::new(),
    };
    let has_files = declarer.is_some_and(|declarer| declarer.files.is_some());
    // A deploy's files declare all labels. Any other change may show labels that the volume doesn't get.
    let notices = match old {
        Some(old) if !has_files => kept_labels(view, id, old, new, &declarations),
        _ => Vec::new(),
    };
    let mut reviewed = review(view, id, old, new, declarations)?;
    reviewed.warnings.extend(notices);
    Ok(reviewed)
}

/// Reviews what a deploy declares for a service whose spec stays the same. The volumes may still change,
/// as after a rollback or an import.
pub(crate) fn review_kept(
    view: &Snapshot,
    service: &Service,
    declarer: Declarer<'_>,
) -> Result<VolumeReview, VolumeRefusal> {
    let spec = &service.spec;
    let declarations = declarer.declarations(view, service.id, Some(spec), spec);
    if declarations.is_empty() {
        return Ok(VolumeReview::default());
    }
    review(view, service.id, Some(spec), spec, declarations)
}

/// Refuses a fault that only the `new` spec has. Otherwise returns the changes for the `declarations`, and the
/// warnings that the `old` spec lacks.
fn review(
    view: &Snapshot,
    id: ServiceId,
    old: Option<&ServiceSpec>,
    new: &ServiceSpec,
    declarations: Vec<Declaration<'_>>,
) -> Result<VolumeReview, VolumeRefusal> {
    let found = Findings::of(view, id, new, &declarations, 1);
    // Only the first slot gets warnings, and a scale-down can make a later slot the first. So the old spec is
    // checked up to that slot, or its warnings would look new.
    let known = match old {
        Some(old) => Findings::of(view, id, old, &[], found.last_slot_to_warn),
        None => Findings::default(),
    };
    if let Some(error) = found.errors.into_iter().find(|it| !known.errors.contains(it)) {
        return Err(error);
    }
    let mut changes = Vec::new();
    for declaration in declarations {
        changes.extend(declaration.changes(view)?);
    }
    Ok(VolumeReview { changes, warnings: found.warnings.without(&known.warnings) })
}

/// The change of a volume's scope. If all of its tasks run on one node, the copy there has the data.
#[must_use]
pub fn scope_change(view: &Snapshot, volume: &Volume, scope: VolumeScope) -> Change {
    let tasks = view.tasks_mounting(volume.name());
    let nodes: BTreeSet<NodeId> = tasks.filter_map(|task| task.node).collect();
    let has_copy = |id: &NodeId| view.node(id).is_some_and(|it| it.volume(volume.name()).is_some());
    let node = nodes.first().copied().filter(|node| nodes.len() == 1 && has_copy(node));
    Change::SetVolumeScope { volume: volume.id, scope, node }
}

/// The mounts of a slot. A tracked volume that isn't declared anew has the labels of its record.
fn effective_mounts(
    view: &Snapshot,
    mounter: &Mounter<'_>,
    slot: u64,
    declarations: &[Declaration<'_>],
) -> Vec<TrackedMount> {
    let mut mounts = mounter.planned_in(view, slot);
    for mount in &mut mounts {
        let Some(volume) = view.volume_by_name(&mount.name) else { continue };
        if declarations.iter().all(|it| it.volume.id != volume.id) {
            mount.labels.clone_from(&volume.annotations.labels);
            mount.fields.policy.clone_from(volume.policy());
        }
    }
    mounts
}

/// The refusal for two volumes of one task that are on different nodes. If no service has mounted the second
/// one yet, the managers cannot move it, so the advice differs.
fn split_group(view: &Snapshot, first: (&str, &Node), second: (&str, &Node)) -> VolumeRefusal {
    let fault = Box::new(on_different_nodes(first, second));
    let name = second.0;
    match view.volume_by_name(name) {
        Some(_) => VolumeRefusal::Placement(fault),
        None => VolumeRefusal::UntrackedApart { fault, volume: name.to_owned() },
    }
}

/// Refuses a volume name that another stack has taken, although this stack has the better claim to it.
///
/// The stacks `shop` and `shop_x` can both derive the name `shop_x_data`. If `shop` was first, its
/// deployer would get the data of `shop_x`.
fn name_clash(view: &Snapshot, spec: &ServiceSpec, name: &str) -> Option<VolumeRefusal> {
    let own = spec.annotations.stack();
    let other = &view.volume_by_name(name)?.stack;
    has_better_claim(name, own, other)
        .then(|| VolumeRefusal::OfOtherStack { volume: name.to_owned(), stack: other.to_owned() })
}

/// Refuses a driver or options for a tracked volume of which a node has an ordinary copy.
///
/// A node that has the volume would ignore the options, and the managers would no longer guard its
/// data. On any other node the task would start without that data.
fn options_on_tracked(view: &Snapshot, name: &str) -> Option<VolumeRefusal> {
    view.volume_by_name(name)?;
    let has_data = |node: &Node| node.volume(name).is_some_and(|it| !it.is_unmanaged);
    view.nodes_reporting(name)
        .any(has_data)
        .then(|| VolumeRefusal::OptionsOnData { volume: name.to_owned() })
}

/// The errors and warnings about the volumes of one spec.
#[derive(Default)]
struct Findings {
    errors: Vec<VolumeRefusal>,
    warnings: Notices,
    /// At least the first slot. The volumes of further slots would repeat its warnings.
    last_slot_to_warn: u64,
}

impl Findings {
    /// Checks the spec's volumes in all of its slots, and warns of those up to `last_slot_to_warn`.
    fn of(
        view: &Snapshot,
        id: ServiceId,
        spec: &ServiceSpec,
        declarations: &[Declaration<'_>],
        last_slot_to_warn: u64,
    ) -> Self {
        let mut findings = Self::default();
        let mounter = Mounter::of_spec(id, spec);
        // `start-first` can't be honored for a host folder or a volume with options that the tasks write to.
        if starts_first(spec) && concurrency(spec) != Some(0) {
            for (data, _) in mounter.untracked_writes(1) {
                let share = data.how_to_share(view, id, spec);
                findings.warnings.push(format!("{}; {share}", stops_first(&data)));
            }
        }
        findings.ephemeral(view, &mounter, spec);
        findings.unmounted_database(view, &mounter, spec);
        findings.warnings.extend(idle_service_labels(view, &mounter));
        // The other checks are about volumes, and the spec has none.
        if !mounter.may_have_volumes(view) && mounter.planned_in(view, 1).is_empty() {
            return findings;
        }
        findings.errors.extend(ineffective_labels(view, &mounter));
        let slots = match concurrency(spec) {
            // A service without replicas is checked as if it had one.
            Some(tasks) => slot_numbers(view, id, spec, tasks.max(1)),
            // The tasks of a global service have slot 0.
            None => vec![0],
        };
        let first_slot = slots.first().copied().unwrap_or(0);
        findings.last_slot_to_warn = last_slot_to_warn.max(first_slot);
        findings.anonymous(view, &mounter, first_slot);
        let mut seen = BTreeSet::new();
        for slot in slots {
            findings.in_slot(view, mounter, spec, slot, declarations, &mut seen);
        }
        findings
    }

    /// False for a slot whose warnings would only repeat those of an earlier one.
    const fn should_warn_in(&self, slot: u64) -> bool {
        slot <= self.last_slot_to_warn
    }

    /// Checks the volumes of one slot. `seen` collects the names of the checked volumes, so that one which
    /// several slots mount is reported once.
    fn in_slot(
        &mut self,
        view: &Snapshot,
        mounter: Mounter<'_>,
        spec: &ServiceSpec,
        slot: u64,
        declarations: &[Declaration<'_>],
        seen: &mut BTreeSet<String>,
    ) {
        let unmanaged = mounter.unmanaged_in(slot);
        self.errors.extend(unmanaged.iter().filter_map(|name| options_on_tracked(view, name)));
        let mounts = effective_mounts(view, &mounter, slot, declarations);
        // Earlier slots mount the same volumes.
        if mounts.iter().all(|mount| seen.contains(&mount.name)) {
            return;
        }
        let mut first_placed: Option<(&str, &Node)> = None;
        let mut singles = Vec::new();
        for mount in &mounts {
            let (scope, node) = scope_and_node(view, mounter, spec, slot, mount, declarations);
            if scope == VolumeScope::Single {
                singles.push(mount);
            }
            // One task can't mount volumes whose data is on different nodes.
            if let Some(node) = node {
                let (first_name, first_node) = *first_placed.get_or_insert((&mount.name, node));
                if first_node.id != node.id {
                    self.errors.push(split_group(
                        view,
                        (first_name, first_node),
                        (&mount.name, node),
                    ));
                }
            }
            if !seen.insert(mount.name.clone()) {
                continue;
            }
            self.any_scope(view, spec, mount, scope, slot);
            match scope {
                VolumeScope::Single => self.single(view, &mounter, spec, mount, node, slot),
                VolumeScope::PerNode => self.per_node(view, &mounter, spec, mount),
            }
        }
        self.warnings.extend(conversions(view, &mounts));
        for mount in mounts.iter().filter(|mount| mount.fields.policy.log.is_some()) {
            // The volume gets its record only with its first task, so no label changes yet.
            if view.volume_by_name(&mount.name).is_none() {
                self.warnings.push(Notice::about(&mount.name, first_split));
            }
        }
        if self.should_warn_in(slot) {
            self.failovers(view, spec, &mounts, &singles);
        }
    }

    /// The checks of a mount that are the same for both scopes.
    fn any_scope(
        &mut self,
        view: &Snapshot,
        spec: &ServiceSpec,
        mount: &TrackedMount,
        scope: VolumeScope,
        slot: u64,
    ) {
        let name = &mount.name;
        if self.should_warn_in(slot) && !mount.read_only && starts_first(spec) {
            self.warnings
                .push(Notice::about(name, |name| stops_first(&Data::Volume(name.to_owned()))));
        }
        self.errors.extend(name_clash(view, spec, name));
        self.errors.extend(check_scope(name, scope, &mount.labels).err());
        // A service without a stack may mount a stack's volume.
        let owner = view.volume_by_name(name).map(|volume| volume.stack.as_str());
        let stack = owner.filter(|stack| !stack.is_empty()).unwrap_or(spec.annotations.stack());
        self.errors.extend(check_verify(name, stack, &mount.fields.policy).err());
        let missing = missing_repository(view, name, &mount.fields.policy);
        self.warnings.extend(missing.map(|fault| fault.with_advice()));
    }

    /// Warns of the standby and failover labels of the `singles` among a slot's `mounts`.
    fn failovers(
        &mut self,
        view: &Snapshot,
        spec: &ServiceSpec,
        mounts: &[TrackedMount],
        singles: &[&TrackedMount],
    ) {
        let mut group = Vec::new();
        for mount in singles {
            let policy = failover_policy(view, mount);
            // An automatic volume without a standby label of its own fails over with the others.
            let is_automatic = mounts.iter().any(|it| it.is_anonymous && it.name == mount.name);
            if is_automatic && policy.standby.is_none() {
                continue;
            }
            group.push((mount.name.as_str(), policy));
        }
        for &(name, policy) in &group {
            self.warnings.extend(conditions::warnings(view, name, policy, &[spec], &group));
        }
    }

    /// Warns of the image's `VOLUME` paths whose data is deleted with each task.
    fn ephemeral(&mut self, view: &Snapshot, mounter: &Mounter<'_>, spec: &ServiceSpec) {
        let mut paths = mounter.image_paths(view);
        // The job of `swarm run --like` or `swarm debug` lasts only as long as its client, so it needs no warning.
        if paths.is_empty() || spec.task.container().is_some_and(|it| it.attached) {
            return;
        }
        // The tasks of a global service have slot 0.
        let first_slot = if mounter.is_global { 0 } else { 1 };
        // A path that gets a tracked volume keeps its data.
        let tracked = mounter.planned_in(view, first_slot);
        paths.retain(|path| !tracked.iter().any(|mount| mount.target == *path));
        let warning = TaskWarning::of_unmounted(paths.into_iter().map(str::to_owned).collect());
        let name = &spec.annotations.name;
        self.warnings
            .extend(warning.map(|it| Notice::about(name, |name| format!("service {name}: {it}"))));
    }

    /// Warns of a database server that has its data in its container, because the image declares no `VOLUME`.
    fn unmounted_database(&mut self, view: &Snapshot, mounter: &Mounter<'_>, spec: &ServiceSpec) {
        let Some(container) = spec.task.container().filter(|it| !it.attached) else { return };
        let Some(image) = known_image(view, mounter.id, &spec.task) else { return };
        let Some(server) = Server::of_spec(image, container) else { return };
        let mut writable = container.mounts.iter().filter(|it| !it.read_only);
        if !image.volumes.is_empty() || writable.any(|it| server.keeps_data_at(&it.target)) {
            return;
        }
        self.warnings.push(Notice::about(&spec.annotations.name, |name| {
            format!(
                "service {name}: its database has no volume, so the data is lost whenever a task is replaced: \
                 mount a named volume to keep the data, or a tmpfs if it is only a cache"
            )
        }));
    }

    /// Warns of anonymous volumes whose data the tasks of a slot will not see again: those that go with their
    /// task, and those that another mount now hides.
    fn anonymous(&mut self, view: &Snapshot, mounter: &Mounter<'_>, slot: u64) {
        let service = &mounter.annotations.name;
        let tracked = mounter.planned_in(view, slot);
        let is_tracked = |it: &&Mount| tracked.iter().any(|tracked| tracked.target == it.target);
        for mount in mounter.volume_mounts().filter(|it| is_anonymous(it) && !is_tracked(it)) {
            self.warnings.push(Notice::about(service, |service| {
                format!(
                    "the data in {} is lost whenever a task of {service} is replaced, because its \
                 volume has no name: name the volume to keep the data",
                    mount.target
                )
            }));
        }
        for path in mounter.anonymous_paths(view, slot) {
            let name = mounter.anonymous(path, slot).name;
            let Some(mount) = mounter.mount_at(path) else { continue };
            // The mount is that same volume, without a name or by its name.
            if is_anonymous(mount) || mount.source == name {
                continue;
            }
            // A copy would overwrite the files of any source that isn't known to be new.
            let is_new = tracked
                .iter()
                .any(|it| Path::new(&it.target) == Path::new(path) && !has_data(view, &it.name));
            let advice =
                if is_new { ", so copy its files, or use that volume as the source" } else { "" };
            self.warnings.push(format!(
                "the mount at {path} hides the data that {service} had there: it stays in volume \
                 {name}{advice}"
            ));
        }
    }

    /// Refuses a `per-node` volume of a member. Warns of one that has that scope without having asked for it.
    fn per_node(
        &mut self,
        view: &Snapshot,
        mounter: &Mounter<'_>,
        spec: &ServiceSpec,
        mount: &TrackedMount,
    ) {
        if is_of_member(view, mounter, spec, &mount.name) {
            self.errors.push(needs_one_copy(&mount.name));
            return;
        }
        // A volume with options may be shared storage.
        if was_created_with_options(view, &mount.name) {
            return;
        }
        if !mounter.is_global && mount.fields.scope.is_none() {
            self.warnings.push(Notice::about(&mount.name, |name| format!(
                "volume {name} has a separate copy on each node, and a task on a new node starts with \
                 an empty one; tasks on one node share a copy, which can corrupt a database: for one copy, give the volume the label {SCOPE_LABEL}=single"
            )));
        }
    }

    /// Checks that the service's tasks can run on the one node of a `single` volume, and tells the user that they
    /// are tied to it. `node` has the data, if that is known.
    fn single(
        &mut self,
        view: &Snapshot,
        mounter: &Mounter<'_>,
        spec: &ServiceSpec,
        mount: &TrackedMount,
        node: Option<&Node>,
        slot: u64,
    ) {
        let name = &mount.name;
        let Some(tasks) = concurrency(spec) else {
            self.errors.push(VolumeRefusal::SingleInGlobal { volume: name.to_owned() });
            return;
        };
        if let Some(node) = node
            && !constraint::met(&spec.task.placement.constraints, node)
        {
            self.errors.push(VolumeRefusal::DataExcluded {
                host: hostname(node).to_owned(),
                volume: name.to_owned(),
                is_tracked: view.volume_by_name(name).is_some(),
            });
        }
        if tasks > 1 && is_shared_by_slots(mounter, name) {
            let shared = Notice::about(name, |name| {
                format!("all {tasks} replicas run on one node, because they share volume {name}")
            });
            match node_limit(spec, tasks) {
                Some(limit) => self.errors.push(VolumeRefusal::ReplicasOnOneNode {
                    tasks,
                    volume: name.to_owned(),
                    limit,
                }),
                None => self.warnings.push(shared),
            }
        }
        // A later slot would repeat the warning below.
        if !self.should_warn_in(slot) {
            return;
        }
        // With an automatic failover, the tasks don't wait for a node that is down.
        if failover_policy(view, mount).auto_failover.is_some() {
            return;
        }
        let place = match node {
            Some(node) => format!("is on {}", hostname(node)),
            None => "stays on the node of its first task".to_owned(),
        };
        // A volume with the slot in its name has one replica's own data, so it is no cache.
        let is_of_replica = spec.has_slot_volumes() && !is_shared_by_slots(mounter, name);
        // A fork runs the files of its source, and exists for the data that it has copied.
        let advice = if is_of_replica || spec.annotations.fields.fork.is_some() {
            String::new()
        } else if mount.is_anonymous {
            // The user's files don't have this volume, so there is nothing to label.
            let path = &mount.target;
            format!(
                "; for a cache, mount a named volume at {path} with the label {SCOPE_LABEL}=per-node"
            )
        } else {
            format!("; for a cache, give the volume the label {SCOPE_LABEL}=per-node")
        };
        self.warnings.push(Notice::about(name, |name| format!(
            "volume {name} {place}: tasks run only there, and wait while that node is down{advice}"
        )));
    }
}

/// True if the volume has the data of one member on a node's disk. One with options may be shared storage.
fn is_of_member(view: &Snapshot, mounter: &Mounter<'_>, spec: &ServiceSpec, name: &str) -> bool {
    let mut copies = view.nodes_reporting(name).filter_map(|node| node.volume(name));
    spec.has_members() && !is_shared_by_slots(mounter, name) && !copies.any(|it| it.is_unmanaged)
}

/// The scope that a volume has with the spec, and the node with its data if that is known.
fn scope_and_node<'v>(
    view: &'v Snapshot,
    mounter: Mounter<'_>,
    spec: &ServiceSpec,
    slot: u64,
    mount: &TrackedMount,
    declarations: &[Declaration<'_>],
) -> (VolumeScope, Option<&'v Node>) {
    let suitable = |node: &Node| suits(spec, node);
    let Some(volume) = view.volume_by_name(&mount.name) else {
        // The first task will create the volume. `spec` takes the place of the service's stored spec.
        let users = users_of(view, &mount.name, slot);
        let others = users.iter().filter(|service| service.id != mounter.id);
        let others = others.map(|service| (Mounter::of_service(service), &service.spec));
        let scope = initial_scope(view, mount, others.chain([(mounter, spec)]), slot);
        if scope != VolumeScope::Single {
            return (scope, None);
        }
        return (scope, discover(view, &mount.name, None, suitable).ok().flatten());
    };
    let declaration = declarations.iter().find(|it| it.volume.id == volume.id);
    // This request changes the scope.
    if let Some(scope) = declaration.and_then(Declaration::new_scope) {
        return (scope, None);
    }
    // A volume without data follows the next task to another node.
    if !volume.copy.has_data() && view.volume_node(volume).is_some() {
        return (volume.scope, None);
    }
    (volume.scope, locate(view, volume, suitable).ok().flatten())
}

/// The policy of a mount that asks for automatic failover, or else the volume's policy.
fn failover_policy<'a>(view: &'a Snapshot, mount: &'a TrackedMount) -> &'a VolumePolicy {
    let own = &mount.fields.policy;
    if own.auto_failover.is_some() {
        return own;
    }
    view.volume_by_name(&mount.name).map_or(own, |it| it.policy())
}

/// Announces the conversions that a standby label causes among the volumes of one task.
fn conversions(view: &Snapshot, mounts: &[TrackedMount]) -> Vec<Notice> {
    let needs_pool = mounts.iter().any(|mount| {
        mount.fields.policy.needs_pool()
            || view.volume_by_name(&mount.name).is_some_and(|it| it.needs_pool())
    });
    if !needs_pool {
        return Vec::new();
    }
    mounts.iter().filter_map(|it| announcement(view, &it.name)).collect()
}

/// Names no order, because a routed service has start-first without asking for it.
fn stops_first(data: &Data) -> String {
    format!(
        "on one node the old task stops first in an update, whatever the order: {data} must not have \
         two writers"
    )
}

fn starts_first(spec: &ServiceSpec) -> bool {
    [&spec.update, &spec.rollback]
        .into_iter()
        .flatten()
        .any(|it| it.order == UpdateOrder::StartFirst)
}
