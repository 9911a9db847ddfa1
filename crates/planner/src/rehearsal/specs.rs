//! Turns the specs of a stack into a deploy of its rehearsal's fork.
//!
//! The result is what the stack's files would give under the fork's name, and admission rewrites it like any
//! fork's deploy. It differs from the stack in these points:
//!
//! | the stack has | the fork gets |
//! |---|---|
//! | a one-shot whose work is in the data | no such service, so that the work isn't done twice |
//! | a stopped service | no such service, unless the whole stack is stopped |
//! | the service `shop_db` | that name as an alias, because applications may use it |
//! | a volume without a copy | an empty volume |
//! | reserved CPUs or memory | no such reservation, so that it keeps no other task pending |
//! | an update that continues or rolls back after a failure | one that pauses |
//! | delays that spare its clients during an update | none, because it has no clients |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_access::{Action, Caller, authorize};
use swarm_state::Snapshot;
use swarm_types::compose_labels::PROJECT;
use swarm_types::defaults::SHUTDOWN_DELAY_LABEL;
use swarm_types::fork::ForkRequest;
use swarm_types::names::NameRule;
use swarm_types::object::deployment::{DeployAction, PlannedObject};
use swarm_types::rehearsal::{Trigger, fork_name};
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::mount::MountKind;
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::secret::PayloadSpec;
use swarm_types::spec::service::{Dependency, FailureAction, ServiceMode, ServiceSpec};
use swarm_types::spec::sidecar::{self, SERVICE_MODE};
use swarm_types::spec::stack::{StackNetwork, StackServiceSpec, StackSpec};
use swarm_types::spec::task::{NetworkTarget, TaskRuntime};
use swarm_types::spec::{Annotations, EXTERNAL_LABEL, NAMESPACE_LABEL, VERSION_OF_LABEL};
use swarm_types::volume_names::{PLACEHOLDER, SLOT};
use swarm_types::{IdSource, NetworkId, Object, Service, ServiceId, ServiceKind};

use super::room::Demand;
use crate::admission::image_metadata::ImageReadings;
use crate::data::fork::current;
use crate::data::fork::files::SERVICE_NAME;
use crate::data::fork::names::Names;
use crate::deployment::images::released_spec;
use crate::deployment::restore::spec_at_fork;
use crate::facts::mounts::{Mounter, TrackedMount, is_unmanaged};
use crate::facts::stack::services_of;

/// Number of slots of a service whose volumes are looked at.
const MAX_SLOTS: u64 = 100;

/// The stack's volumes of which a fork on this `data` can get a copy.
pub(super) fn copied(view: &Snapshot, stack: &str, data: &ForkRequest) -> Vec<String> {
    if data.wants_current_data() {
        return current::originals(view, stack);
    }
    data.states.iter().map(|state| state.volume.clone()).collect()
}

/// The services of a stack, under their own names, and which of them the fork gets.
pub(super) struct Selection<'v> {
    view: &'v Snapshot,
    stack: &'v str,
    included: BTreeMap<String, ServiceSpec>,
    omitted: BTreeMap<String, ServiceSpec>,
}

impl<'v> Selection<'v> {
    /// The services that fit the `data`.
    pub(super) fn for_data(
        view: &'v Snapshot,
        stack: &'v str,
        trigger: Trigger,
        data: &ForkRequest,
    ) -> Self {
        let mut this = Self { view, stack, included: BTreeMap::new(), omitted: BTreeMap::new() };
        let copied = copied(view, stack, data);
        let present = services_of(view, stack);
        let is_stack_stopped = present.values().all(|service| service.is_stopped());
        let mut kinds = BTreeMap::new();
        // A backup may need services that were removed since.
        if trigger == Trigger::Backup
            && let Some(revision) = data.revision
            && let Some(deployment) = view.deployment(&revision.deployment)
            && deployment.stack() == stack
        {
            kinds.extend(deployment.services.iter().map(|entry| (entry.name.as_str(), entry.kind)));
        }
        kinds.extend(present.iter().map(|(name, service)| (*name, service.kind)));
        for (name, kind) in kinds {
            let service = present.get(name).copied();
            let spec = match service {
                Some(service) if service.is_attached() => None,
                // The current check applies to an older backup too, so that a user can add or fix one.
                Some(service) if service.spec.is_check() => Some(service.spec.clone()),
                Some(service) if trigger == Trigger::Release => {
                    released_spec(view, service).cloned()
                }
                _ => spec_at_fork(view, data, name),
            };
            let Some(spec) = spec else { continue };
            // A one-shot may have filled a volume that has no copy, as with static files.
            let fills_empty_volume = this
                .mounts(&spec)
                .iter()
                .any(|mount| !mount.read_only && !copied.contains(&mount.name));
            let is_done = kind == ServiceKind::OneShot && !fills_empty_volume;
            let is_stopped = service.is_some_and(Service::is_stopped) && !is_stack_stopped;
            let set = if is_done || is_stopped { &mut this.omitted } else { &mut this.included };
            set.insert(name.to_owned(), spec);
        }
        this
    }

    /// The services after a release. `after` is the state with that release, and `planned` are its objects.
    pub(super) fn for_release(
        after: &'v Snapshot,
        stack: &'v str,
        planned: &[PlannedObject],
    ) -> Self {
        let mut this =
            Self { view: after, stack, included: BTreeMap::new(), omitted: BTreeMap::new() };
        let fork = fork_name(stack);
        let names = Names { fork: &fork, source: stack };
        for (name, service) in services_of(after, stack) {
            if service.is_attached() {
                continue;
            }
            let runs = planned.iter().any(|object| {
                // Only the runs that a release waits for are marked in its plan.
                let is_changed = match object.action {
                    DeployAction::Keep | DeployAction::Remove => false,
                    DeployAction::Update => !service.blocks_release(),
                    DeployAction::Create | DeployAction::Await => true,
                };
                object.kind == "service" && object.name == name && (object.runs_job || is_changed)
            });
            let is_in_fork = after.service_by_name(&names.in_fork(name)).is_some();
            let is_done = service.kind == ServiceKind::OneShot && !runs && !is_in_fork;
            let is_omitted = is_done || service.is_stopped();
            let set = if is_omitted { &mut this.omitted } else { &mut this.included };
            set.insert(name.to_owned(), service.spec.clone());
        }
        this
    }

    /// The names of the volumes that the fork's services would mount in the stack.
    pub(super) fn volumes(&self) -> BTreeSet<String> {
        let mounts = self.included.values().flat_map(|spec| self.mounts(spec));
        mounts.map(|mount| mount.name).collect()
    }

    /// What each task of the fork is expected to need. A service that isn't replicated counts once.
    pub(super) fn demands(&self) -> Vec<Demand> {
        let mut demands = Vec::new();
        for spec in self.included.values() {
            for mounts in self.mounts_by_slot(spec) {
                let volumes = mounts.into_iter().map(|mount| mount.name).collect();
                demands.push(Demand::of(&spec.task, volumes));
            }
        }
        demands
    }

    /// What the managers have read about the images. Admission takes that from no submitted spec.
    pub(super) fn images(&self) -> ImageReadings {
        let known = self
            .included
            .values()
            .filter_map(|spec| Some((spec.image().to_owned(), Ok(spec.image_metadata()?.clone()))));
        known.collect()
    }

    /// The deploy of the fork, with the secrets and configs that `caller` may read.
    pub(super) fn to_fork(&self, caller: &Caller, ids: &mut IdSource) -> StackSpec {
        let fork = fork_name(self.stack);
        let mut renaming = Renaming {
            selection: self,
            caller,
            names: Names { fork: &fork, source: self.stack },
            networks: BTreeMap::new(),
            stack: StackSpec { name: fork.clone(), ..StackSpec::default() },
        };
        for spec in self.included.values() {
            renaming.add_service(spec.clone(), ids);
        }
        renaming.stack
    }

    fn mounts(&self, spec: &ServiceSpec) -> Vec<TrackedMount> {
        self.mounts_by_slot(spec).concat()
    }

    fn mounts_by_slot(&self, spec: &ServiceSpec) -> Vec<Vec<TrackedMount>> {
        // A service that was removed since the backup has no id.
        let stored = self.view.service_by_name(&spec.annotations.name);
        let mounter = Mounter::of_spec(stored.map_or(ServiceId::MIN, |service| service.id), spec);
        let slots = match spec.mode {
            ServiceMode::Replicated { replicas } => replicas.min(MAX_SLOTS),
            _ => 1,
        };
        (1..=slots).map(|slot| mounter.planned_in(self.view, slot)).collect()
    }

    /// The spec's dependencies within the fork. An omitted service passes on its own: an application that waits
    /// for a migration relies on that migration's wait for the database.
    fn dependencies(&self, spec: &ServiceSpec) -> Vec<Dependency> {
        let mut seen = BTreeSet::from([spec.annotations.name.as_str()]);
        let mut candidates = spec.depends_on.iter().map(|it| (it, it.restart)).collect::<Vec<_>>();
        let mut found = Vec::new();
        let mut next = 0;
        while let Some((dependency, restart)) = candidates.get(next).copied() {
            next += 1;
            if !seen.insert(dependency.service.as_str()) {
                continue;
            }
            if self.included.contains_key(&dependency.service) {
                found.push(Dependency { restart, ..dependency.clone() });
            } else if let Some(omitted) = self.omitted.get(&dependency.service) {
                candidates.extend(omitted.depends_on.iter().map(|inherited| (inherited, false)));
            }
        }
        found
    }
}

/// Builds the fork's [`StackSpec`].
struct Renaming<'a> {
    selection: &'a Selection<'a>,
    caller: &'a Caller,
    names: Names<'a>,
    /// The id of each network in the request, by its id in the stack.
    networks: BTreeMap<NetworkId, NetworkId>,
    stack: StackSpec,
}

impl Renaming<'_> {
    fn add_service(&mut self, mut spec: ServiceSpec, ids: &mut IdSource) {
        let name = spec.annotations.name.clone();
        // Replicas with data may be members of a cluster, whose rolling update is part of the rehearsal.
        let has_data = !self.selection.mounts(&spec).is_empty();
        spec.depends_on = self.selection.dependencies(&spec);
        for dependency in &mut spec.depends_on {
            dependency.service = self.names.in_fork(&dependency.service);
        }
        spec.annotations.name = self.names.in_fork(&name);
        self.relabel(&mut spec.annotations.labels);
        NameRule::Dns.relax(&mut spec.annotations);
        if let Some(update) = &mut spec.update {
            update.failure_action = FailureAction::Pause;
            if !has_data {
                update.parallelism = 0;
                update.delay = Duration::ZERO;
            }
        }
        spec.annotations.labels.remove(SHUTDOWN_DELAY_LABEL);
        spec.task.resources.reservations.nano_cpus = 0;
        spec.task.resources.reservations.memory_bytes = 0;
        for attachment in &mut spec.task.networks {
            let NetworkTarget::Network(id) = &mut attachment.target else { continue };
            *id = self.add_network(*id, ids);
            if !attachment.aliases.contains(&name) {
                attachment.aliases.push(name.clone());
            }
        }
        let is_global = spec.mode.is_global();
        if let TaskRuntime::Container(container) = &mut spec.task.runtime {
            self.relabel(&mut container.labels);
            container.shutdown_delay = Duration::ZERO;
            for mode in [&mut container.network_mode, &mut container.pid, &mut container.ipc] {
                if let Some(primary) = sidecar::service_of(mode) {
                    *mode = format!("{SERVICE_MODE}{}", self.names.in_fork(primary));
                }
            }
            for mount in &mut container.mounts {
                if mount.kind != MountKind::Volume || is_unmanaged(mount) {
                    continue;
                }
                if let Some(options) = &mut mount.volume {
                    self.relabel(&mut options.labels);
                }
                let source = mount.source.replace(SERVICE_NAME, &name);
                let by_slot = if is_global { source.clone() } else { source.replace(SLOT, "") };
                // The managers could not find a volume that is named after a node or a task, to remove it. It
                // keeps its name, so admission refuses it.
                if !source.is_empty() && !by_slot.contains(PLACEHOLDER) {
                    mount.source = self.names.in_fork(&source);
                }
            }
            self.add_payloads(container);
        }
        self.stack.services.push(StackServiceSpec { spec, ..StackServiceSpec::default() });
    }

    /// Adds a network unless the request has it, and returns its id there.
    fn add_network(&mut self, id: NetworkId, ids: &mut IdSource) -> NetworkId {
        if let Some(known) = self.networks.get(&id) {
            return *known;
        }
        // The network was removed since the backup, which admission reports.
        let Some(network) = self.selection.view.network(&id) else { return id };
        let is_external = network.spec.annotations.stack() != self.names.source;
        let spec = if is_external {
            let name = network.spec.annotations.name.clone();
            let annotations = Annotations { name, ..Annotations::default() };
            NetworkSpec { annotations, ..NetworkSpec::default() }
        } else {
            let mut spec = network.spec.clone();
            self.relabel(&mut spec.annotations.labels);
            spec
        };
        let new_id = ids.draw();
        self.networks.insert(id, new_id);
        self.stack.networks.push(StackNetwork { id: new_id, spec, is_external });
        new_id
    }

    /// Defines the stack's secrets and configs in the versions that the container has.
    fn add_payloads(&mut self, container: &ContainerSpec) {
        let view = self.selection.view;
        for reference in &container.secrets {
            let stored = view.secret(&reference.id).or(view.secret_by_name(&reference.name));
            if let Some(secret) = stored.filter(|secret| !secret.internal)
                && self.may_copy(&Object::Secret(secret.clone()))
                && self.stack.secrets.iter().all(|own| own.annotations.name != reference.name)
            {
                let copy = self.copy(&secret.spec, &reference.name);
                self.stack.secrets.push(copy);
            }
        }
        for reference in &container.configs {
            let stored = view.config(&reference.id).or(view.config_by_name(&reference.name));
            if let Some(config) = stored
                && self.may_copy(&Object::Config(config.clone()))
                && self.stack.configs.iter().all(|own| own.annotations.name != reference.name)
            {
                let copy = self.copy(&config.spec, &reference.name);
                self.stack.configs.push(copy);
            }
        }
    }

    /// Any other secret or config stays external, and admission checks that the caller may use it.
    fn may_copy(&self, payload: &Object) -> bool {
        payload.stack() == self.names.source
            && authorize(self.caller, Action::ChangePayload(payload, self.selection.view)).is_ok()
    }

    fn copy<S: PayloadSpec>(&self, original: &S, name: &str) -> S {
        let mut copy = original.clone();
        name.clone_into(&mut copy.annotations_mut().name);
        self.relabel(&mut copy.annotations_mut().labels);
        copy
    }

    /// Moves an object to the fork, and makes it end with the fork.
    fn relabel(&self, labels: &mut BTreeMap<String, String>) {
        labels.remove(EXTERNAL_LABEL);
        labels.remove(VERSION_OF_LABEL);
        for key in [NAMESPACE_LABEL, PROJECT] {
            if let Some(stack) = labels.get_mut(key) {
                self.names.fork.clone_into(stack);
            }
        }
    }
}
