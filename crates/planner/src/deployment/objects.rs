//! The networks, secrets and configs of a deployment, and the references of services to them.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::{Removal, Snapshot};
use swarm_types::notice::Notices;
use swarm_types::object::deployment::{DeployAction, PlannedObject, VersionChange};
use swarm_types::spec::Annotations;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::stack::StackSpec;
use swarm_types::spec::task::{NetworkTarget, TaskRuntime};
use swarm_types::{Change, Config, IdSource, Meta, Network, NetworkId, ObjectId, Secret};

use super::{DeployError, networks};
use crate::deployment::secret_versions::{Version, older, rotation};

/// Changes of the objects that services refer to.
#[derive(Default)]
pub(super) struct ObjectChanges {
    pub(super) changes: Vec<Change>,
    pub(super) objects: Vec<PlannedObject>,
    pub(super) versions: Vec<VersionChange>,
    pub(super) warnings: Notices,
    /// The id of each network, by its id in the request.
    networks: BTreeMap<NetworkId, NetworkId>,
}

impl ObjectChanges {
    /// Creates the missing objects of a stack. A secret or config with other data gets a new version.
    pub(super) fn of(
        view: &Snapshot,
        stack: &StackSpec,
        ids: &mut IdSource,
    ) -> Result<Self, DeployError> {
        let mut this = Self::default();
        this.add_networks(view, stack)?;
        for spec in &stack.secrets {
            let has_data = |id| match id {
                ObjectId::Secret(id) => view.secret(&id).is_some_and(|it| {
                    it.spec.data == spec.data && it.spec.templating == spec.templating
                }),
                _ => false,
            };
            let id = ids.draw();
            let meta = Meta::default();
            let secret = Secret { id, meta, spec: spec.clone(), internal: false };
            let create = Change::CreateSecret(Box::new(secret));
            this.add_payload(view, &spec.annotations, has_data, ObjectId::Secret(id), create)?;
        }
        for spec in &stack.configs {
            let has_data = |id| match id {
                ObjectId::Config(id) => view.config(&id).is_some_and(|it| {
                    it.spec.data == spec.data && it.spec.templating == spec.templating
                }),
                _ => false,
            };
            let config = Config { id: ids.draw(), meta: Meta::default(), spec: spec.clone() };
            let new = ObjectId::Config(config.id);
            let create = Change::CreateConfig(Box::new(config));
            this.add_payload(view, &spec.annotations, has_data, new, create)?;
        }
        this.mark_external(view, stack);
        Ok(this)
    }

    /// Makes a secret or config of the stack outlive `swarm stack rm` if the files use it but don't define it,
    /// because the files could not create it again.
    fn mark_external(&mut self, view: &Snapshot, stack: &StackSpec) {
        let containers = || stack.services.iter().filter_map(|it| it.spec.task.container());
        let secrets = containers()
            .flat_map(|it| &it.secrets)
            .filter(|it| stack.secrets.iter().all(|own| own.annotations.name != it.name))
            .filter_map(|it| view.secret_by_name(&it.name))
            .map(|it| (ObjectId::Secret(it.id), &it.spec.annotations));
        let configs = containers()
            .flat_map(|it| &it.configs)
            .filter(|it| stack.configs.iter().all(|own| own.annotations.name != it.name))
            .filter_map(|it| view.config_by_name(&it.name))
            .map(|it| (ObjectId::Config(it.id), &it.spec.annotations));
        for (id, present) in BTreeMap::from_iter(secrets.chain(configs)) {
            // The object belongs to another stack, or is an older version of a name.
            if present.stack() != stack.name || present.version_of().is_some() {
                continue;
            }
            let mut marked = present.clone();
            marked.outlive_stack();
            if marked != *present {
                self.changes.push(rename(id, marked));
            }
        }
    }

    /// Undoes these rotations (newest first) by giving each name back to its earlier version. Skips names
    /// that a user has rotated since.
    pub(super) fn undoing<'d>(
        view: &Snapshot,
        changes: impl Iterator<Item = &'d VersionChange>,
    ) -> Self {
        let mut this = Self::default();
        for change in reversals(view, changes) {
            // In a reversal, `after` is the earlier version that gets the name back.
            let all = versions(view, change.after, |id| id == change.after);
            // The earlier version has been removed.
            let Some(target) = all.iter().find(|version| version.is_wanted) else { continue };
            let mut wanted =
                Annotations { name: change.name.clone(), ..target.annotations.clone() };
            wanted.set_version_of(None);
            let Some(rotation) = rotation(&wanted, &all, rename) else { continue };
            // A user has removed the label that makes the target a version of this name.
            if rotation.next.is_none() {
                continue;
            }
            this.changes.extend(rotation.changes);
            let kind = change.after.kind();
            this.objects.push(PlannedObject::new(kind, &change.name, DeployAction::Update));
            this.versions.push(change);
        }
        this
    }

    /// Creates the stack's missing networks, and records the id that each network has in the cluster.
    fn add_networks(&mut self, view: &Snapshot, stack: &StackSpec) -> Result<(), DeployError> {
        for network in &stack.networks {
            let kind = "network";
            let name = network.spec.annotations.name.clone();
            let id = match (view.network_by_name(&name), network.is_external) {
                (None, true) => return Err(DeployError::Missing { kind, name }),
                (Some(found), true) => {
                    // The files now call a network of this stack external. They could not create it again, so
                    // it must outlive `swarm stack rm`.
                    let mut marked = found.spec.annotations.clone();
                    marked.outlive_stack();
                    if marked.stack() == stack.name && marked != found.spec.annotations {
                        self.changes.push(Change::SetNetworkLabels(found.id, marked));
                    }
                    found.id
                }
                (Some(found), false) if found.spec.annotations.stack() != stack.name => {
                    return Err(DeployError::NameTaken { kind, name });
                }
                (Some(found), false) => {
                    networks::check_settings(found, &network.spec)?;
                    if let Some((change, object)) = networks::relabel(found, &network.spec) {
                        self.changes.push(change);
                        self.objects.push(object);
                    }
                    found.id
                }
                (None, false) => {
                    let new = Network::new(network.id, network.spec.clone());
                    self.changes.push(Change::CreateNetwork(Box::new(new)));
                    self.objects.push(PlannedObject::new(kind, &name, DeployAction::Create));
                    network.id
                }
            };
            self.networks.insert(network.id, id);
        }
        Ok(())
    }

    /// Gives the `wanted` name to a secret or config that `has_data`. If there is none, `create` adds one with
    /// the id `new`.
    fn add_payload(
        &mut self,
        view: &Snapshot,
        wanted: &Annotations,
        has_data: impl Fn(ObjectId) -> bool,
        new: ObjectId,
        create: Change,
    ) -> Result<(), DeployError> {
        let kind = new.kind();
        let name = wanted.name.clone();
        let all = versions(view, new, has_data);
        let present = all.iter().find(|it| it.annotations.name == name);
        let (Some(present), Some(rotation)) = (present, rotation(wanted, &all, rename)) else {
            // Nothing has the name yet. The data may have been uploaded ahead of the deploy.
            let uploaded = all.iter().find(|version| {
                version.is_wanted && version.annotations.version_of() == Some(&name)
            });
            self.changes
                .push(uploaded.map_or(create, |version| rename(version.id, wanted.clone())));
            self.objects.push(PlannedObject::new(kind, &name, DeployAction::Create));
            return Ok(());
        };
        // An object outside of the stack is never changed, but can be used if it has the same data.
        if present.annotations.stack() != wanted.stack() {
            if present.is_wanted {
                return Ok(());
            }
            return Err(DeployError::Foreign { kind, name });
        }
        // Its data and labels are as in the files.
        if rotation.changes.is_empty() {
            return Ok(());
        }
        if rotation.next.is_some_and(|next| undoes_rotation(view, wanted, present.id, next)) {
            self.warnings.push(format!(
                "{kind} {name} was rotated since the last deploy, and returns to the data of the \
                 files: to keep the rotated data, put it into the files and deploy again"
            ));
        }
        self.changes.extend(rotation.changes);
        // No stored version has the data.
        if rotation.next.is_none() {
            self.changes.push(create);
        }
        self.objects.push(PlannedObject::new(kind, &name, DeployAction::Update));
        let before = present.id;
        let after = rotation.next.unwrap_or(new);
        // A change of labels alone is no rotation.
        if before != after {
            self.versions.push(VersionChange { name, before, after });
        }
        Ok(())
    }

    /// The rotations of secrets and configs that the new deployment records: its own, and those of an
    /// `unfinished` deployment before it that are still in effect. So a rollback needs only the newest
    /// deployment.
    pub(super) fn into_versions(
        self,
        view: &Snapshot,
        unfinished: &[VersionChange],
    ) -> Vec<VersionChange> {
        let mut versions = self.versions;
        for earlier in unfinished {
            let still_has_name = holder(view, earlier.after, &earlier.name) == Some(earlier.after);
            if !still_has_name {
                continue;
            }
            match versions.iter_mut().find(|own| own.before == earlier.after) {
                // This deploy rotates the same name again, so the two rotations become one.
                Some(own) => own.before = earlier.before,
                None => versions.push(earlier.clone()),
            }
        }
        // A name that has returned to its first version leaves nothing to roll back.
        versions.retain(|change| change.before != change.after);
        versions
    }

    /// Replaces the ids of the request's networks by those of the cluster.
    pub(super) fn bind_networks(&self, spec: &mut ServiceSpec) {
        for network in &mut spec.task.networks {
            if let NetworkTarget::Network(id) = &mut network.target {
                *id = self.networks.get(id).copied().unwrap_or(*id);
            }
        }
    }
}

/// For each name that these rotations (newest first) have changed, the one rotation that takes it from its
/// current version back to the earliest.
fn reversals<'d>(
    view: &Snapshot,
    rotations: impl Iterator<Item = &'d VersionChange>,
) -> Vec<VersionChange> {
    let mut by_name = BTreeMap::<(&str, &str), VersionChange>::new();
    for change in rotations {
        // Nothing has the name any more.
        let Some(current) = holder(view, change.after, &change.name) else { continue };
        // A reversal starts as "current to current", and each rotation moves its `after` back.
        let unchanged = VersionChange { before: current, after: current, ..change.clone() };
        let reversal = by_name.entry((current.kind(), &change.name)).or_insert(unchanged);
        // The name goes one step further back, unless a user has rotated it since this change.
        if reversal.after == change.after {
            reversal.after = change.before;
        }
    }
    by_name.into_values().filter(|reversal| reversal.before != reversal.after).collect()
}

/// Whether moving the name from the `present` version to `next` undoes a rotation by hand: an earlier
/// deployment used `next`, and a user has since given the name to `present`.
fn undoes_rotation(
    view: &Snapshot,
    wanted: &Annotations,
    present: ObjectId,
    next: ObjectId,
) -> bool {
    if present == next {
        return false;
    }
    let deployments = || view.deployments_of(wanted.stack());
    let rotations = deployments().flat_map(|it| &it.versions);
    let last =
        rotations.filter(|it| it.name == wanted.name && it.after.kind() == next.kind()).last();
    // The present version has its name from a deployment or from its rollback, not from a user.
    if last.is_some_and(|it| it.after == present || it.before == present) {
        return false;
    }
    let mut specs = deployments().flat_map(|it| &it.services).filter_map(|it| it.spec.as_ref());
    specs.any(|spec| spec.task.payloads().any(|id| id == next))
}

/// Makes each reference to a secret or config lead to the version that has its name.
///
/// # Errors
///
/// Neither the name nor the id of a reference exists.
pub(super) fn bind_payloads(view: &Snapshot, spec: &mut ServiceSpec) -> Result<(), DeployError> {
    let TaskRuntime::Container(container) = &mut spec.task.runtime else { return Ok(()) };
    let missing = |kind, name: &String| DeployError::Missing { kind, name: name.clone() };
    for reference in &mut container.secrets {
        let found = view.secret_by_name(&reference.name).or_else(|| view.secret(&reference.id));
        // Internal secrets belong to the system, and are hidden from users.
        let usable = found.filter(|secret| !secret.internal);
        reference.id = usable.ok_or_else(|| missing("secret", &reference.name))?.id;
    }
    for reference in &mut container.configs {
        let found = view.config_by_name(&reference.name).or_else(|| view.config(&reference.id));
        reference.id = found.ok_or_else(|| missing("config", &reference.name))?.id;
    }
    Ok(())
}

/// Rewrites the creation of a secret or config so that it creates an unused version; `None` for any other
/// change. The deploy then only has to rename that version, so a stack's secrets and configs need not fit into
/// one Raft log entry.
#[must_use]
pub fn upload_payload(view: &Snapshot, change: &Change) -> Option<Change> {
    let mut change = change.clone();
    let (id, annotations) = match &mut change {
        Change::CreateSecret(it) => (ObjectId::Secret(it.id), &mut it.spec.annotations),
        Change::CreateConfig(it) => (ObjectId::Config(it.id), &mut it.spec.annotations),
        _ => return None,
    };
    *annotations = older(annotations, &versions(view, id, |_| false));
    Some(change)
}

/// Removes the older versions of a stack's secrets and configs that nothing needs.
pub(super) fn remove_unused_versions(view: &Snapshot, stack: &str) -> Vec<Change> {
    let is_old = |it: &Annotations| it.version_of().is_some() && it.stack() == stack;
    let is_unused = |id: ObjectId| view.check_removal(id, Removal::Prune).is_ok();
    let mut changes = Vec::new();
    for secret in view.secrets() {
        if is_old(&secret.spec.annotations) && is_unused(ObjectId::Secret(secret.id)) {
            changes.push(Change::RemoveSecret(secret.id));
        }
    }
    for config in view.configs() {
        if is_old(&config.spec.annotations) && is_unused(ObjectId::Config(config.id)) {
            changes.push(Change::RemoveConfig(config.id));
        }
    }
    changes
}

/// Removes the secrets that hold bundled files for paths that the stack no longer mounts. A spec that this
/// deploy drops still counts, because the rights of a deployer are checked against the state `before` it.
pub(super) fn remove_unused_archives(
    before: &Snapshot,
    after: &Snapshot,
    stack: &str,
) -> Vec<Change> {
    let referrers = before.referrers().chain(after.referrers());
    let containers = referrers.filter_map(|it| it.task_spec().container());
    let mounted = BTreeSet::from_iter(containers.flat_map(|it| &it.secrets).map(|it| &it.name));
    let mut changes = Vec::new();
    for archive in after.secrets().filter(|secret| secret.spec.is_archive()) {
        let annotations = &archive.spec.annotations;
        if annotations.stack() != stack || annotations.fields.outlives_stack {
            continue;
        }
        // Older versions are left to `remove_unused_versions`.
        if annotations.version_of().is_some() || mounted.contains(&annotations.name) {
            continue;
        }
        if after.check_removal(ObjectId::Secret(archive.id), Removal::Prune).is_ok() {
            changes.push(Change::RemoveSecret(archive.id));
        }
    }
    changes
}

/// All secrets if `kind` is the id of any secret, and otherwise all configs.
fn versions(
    view: &Snapshot,
    kind: ObjectId,
    is_wanted: impl Fn(ObjectId) -> bool,
) -> Vec<Version<'_, ObjectId>> {
    let version = |id, annotations| Version { id, annotations, is_wanted: is_wanted(id) };
    if let ObjectId::Secret(_) = kind {
        let secrets = view.secrets().filter(|it| !it.internal);
        return secrets.map(|it| version(ObjectId::Secret(it.id), &it.spec.annotations)).collect();
    }
    view.configs().map(|it| version(ObjectId::Config(it.id), &it.spec.annotations)).collect()
}

/// The secret or config of that name, depending on `kind`.
fn holder(view: &Snapshot, kind: ObjectId, name: &str) -> Option<ObjectId> {
    match kind {
        ObjectId::Secret(_) => view.secret_by_name(name).map(|it| ObjectId::Secret(it.id)),
        _ => view.config_by_name(name).map(|it| ObjectId::Config(it.id)),
    }
}

/// The change that gives a secret or config another name and other labels.
fn rename(id: ObjectId, annotations: Annotations) -> Change {
    match id {
        ObjectId::Secret(id) => Change::RenameSecret(id, annotations),
        ObjectId::Config(id) => Change::RenameConfig(id, annotations),
        other => unreachable!("`versions` lists only secrets and configs, not {other}"),
    }
}
