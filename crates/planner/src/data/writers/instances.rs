//! Finds two instances of one program on the same data: replicas of a service, two services of one stack that
//! run the same server, services of two stacks, or [rival servers](super::servers) with any images.
//!
//! Two database servers corrupt their files, and Swarm can't tell every database from an application that stores
//! uploads. So only the user's declaration that the data is shared allows this; a number of replicas or a
//! volume name in a compose file doesn't. Admission and the list of problems both ask here.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use swarm_state::Snapshot;
use swarm_types::database::is_auxiliary;
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::object::storage::Storage;
use swarm_types::spec::mount::Mount;
use swarm_types::spec::service::{DependencyCondition, PublishMode, ServiceSpec};
use swarm_types::volume_names::SLOT;
use swarm_types::{Change, Service};

use super::program::{Likeness, Program, is_same_server};
use super::servers::Servers;
use super::{Data, Write, has_stopped_writing, is_one_off, is_single, storage_of_service, written};
use crate::data::placement::folders::may_run_on;
use crate::data::refusal::{VolumeRefusal, WriterRefusal};
use crate::facts::known_image::{has_data_path, known_image};
use crate::facts::mounts::{Mounter, users_of, was_created_with_options};
use crate::facts::slots::is_finished;

/// Data that a service writes beside another instance of its program.
pub(crate) struct Clash<'v> {
    pub(crate) service: &'v Service,
    pub(crate) data: Data,
    rival: Rival<'v>,
    /// Each node has its own copy, so only writers on one node clash.
    is_per_node: bool,
}

enum Rival<'v> {
    /// The service's own tasks, and how many of them write.
    Replicas(u64),
    /// A service of another stack.
    Service(&'v Service),
    /// A service that runs the same server: in the same stack, or from an image with another name.
    Twin(&'v Service),
}

impl<'v> Rival<'v> {
    const fn service(&self) -> Option<&'v Service> {
        match self {
            Self::Replicas(_) => None,
            Self::Service(other) | Self::Twin(other) => Some(other),
        }
    }
}

impl<'v> Clash<'v> {
    /// The other writer; `None` for a replica of the same service.
    pub(crate) const fn other(&self) -> Option<&'v Service> {
        self.rival.service()
    }

    /// Such as `2 tasks of service shop_db`.
    pub(crate) fn writers(&self) -> String {
        let name = &self.service.spec.annotations.name;
        match self.rival {
            Rival::Replicas(tasks) => format!("{tasks} tasks of service {name}"),
            Rival::Service(other) | Rival::Twin(other) => {
                format!("service {name} and service {}", other.spec.annotations.name)
            }
        }
    }

    /// How to give the data a single writer, and how to declare it shared.
    pub(crate) fn advice(&self, view: &Snapshot) -> String {
        let spec = &self.service.spec;
        let separate = match self.rival {
            Rival::Replicas(_) => {
                let place = match self.data {
                    Data::Unmanaged(_) => "name and the device",
                    Data::Volume(_) | Data::Path(_) => "name",
                };
                let per_node = if self.is_per_node {
                    " in total or on each node (`max_replicas_per_node: 1`)"
                } else {
                    ""
                };
                format!(
                    "keep one replica{per_node}, mount it with `:ro` if they only read it, or give \
                     each replica a new volume with {SLOT} in the {place}"
                )
            }
            Rival::Service(other) => {
                let program = Likeness::of(self.service, other).unwrap_or(Likeness::Image).as_str();
                let owner = if spec.annotations.stack().is_empty() { "service" } else { "stack" };
                format!("both run {program}, so give this {owner} {}", self.other_place())
            }
            Rival::Twin(_) => {
                format!("both run the same server, so give one of them {}", self.other_place())
            }
        };
        format!("{separate}; {}", self.data.how_to_share(view, self.service.id, spec))
    }

    const fn other_place(&self) -> &'static str {
        match self.data {
            Data::Volume(_) => "a volume with another name",
            Data::Unmanaged(_) => "a volume with another name and device",
            Data::Path(_) => "another folder",
        }
    }

    /// Whether `earlier` is the same clash with at least as many writers.
    fn is_covered_by(&self, earlier: &Clash<'_>) -> bool {
        let is_same_rival = match (&self.rival, &earlier.rival) {
            (Rival::Replicas(now), Rival::Replicas(before)) => now <= before,
            (now, before) => now.service().map(|it| it.id) == before.service().map(|it| it.id),
        };
        is_same_rival && self.data == earlier.data
    }
}

/// A service, and the files to which it writes.
struct Writer<'v> {
    service: &'v Service,
    storage: Vec<Storage>,
}

impl<'v> Writer<'v> {
    /// The tasks of an earlier spec don't count, because a [new writer waits](super::handover) for them.
    fn of(view: &Snapshot, service: &'v Service) -> Self {
        Self { service, storage: storage_of_service(view, service) }
    }
}

/// Finds the clashes in one state.
pub(crate) struct Instances<'v> {
    view: &'v Snapshot,
    /// The writers of host folders and of volumes with options. The state has no index of those, so all
    /// services are read once, and only if a service has such a mount.
    untracked: OnceCell<BTreeMap<Program, Vec<Writer<'v>>>>,
    servers: Servers<'v>,
}

impl<'v> Instances<'v> {
    pub(crate) const fn new(view: &'v Snapshot) -> Self {
        Self { view, untracked: OnceCell::new(), servers: Servers::new(view) }
    }

    /// The clashes that `service` has here, and didn't have in `before`. A service that had stopped
    /// permanently had none, so starting it again is checked too.
    pub(crate) fn added(&self, before: &Instances<'_>, service: &'v Service) -> Vec<Clash<'v>> {
        let mut clashes = self.clashes(service);
        if clashes.is_empty() {
            return clashes;
        }
        // The service is new, so all of its clashes are.
        let Some(old) = before.view.service(&service.id) else { return clashes };
        let starts_again = old.spec != service.spec && is_finished(before.view, old);
        if starts_again {
            return clashes;
        }
        let known = before.clashes(old);
        clashes.retain(|clash| !known.iter().any(|earlier| clash.is_covered_by(earlier)));
        clashes
    }

    /// The clashes that a change of a volume's labels or scope adds, for all services that may still write to it.
    pub(crate) fn added_on(&self, before: &Instances<'_>, volume: &str) -> Vec<Clash<'v>> {
        let users = self.view.possible_users(volume).into_iter();
        let running = users.filter(|it| !has_stopped_writing(self.view, it));
        running.flat_map(|it| self.added(before, it)).collect()
    }

    /// The clashes that the service has when it runs.
    pub(crate) fn clashes(&self, service: &'v Service) -> Vec<Clash<'v>> {
        let mut clashes = Vec::new();
        if mounts(service).is_empty() {
            return clashes;
        }
        for (data, write) in written(self.view, service.id, &service.spec) {
            let storage = write.storage(service, &data);
            // Replicas that can't share a node each have their own files at a path of the host.
            let has_own_host =
                storage.iter().all(Storage::is_on_host) && is_one_per_node(&service.spec);
            let others = self.in_other_stacks(service, &data, &storage);
            let mut rivals = Vec::from_iter(others.into_iter().map(Rival::Service));
            rivals.extend(self.twins(service, &data, &write).into_iter().map(Rival::Twin));
            for (other, theirs) in self.servers.rivals(service, &data, &write) {
                let is_listed =
                    rivals.iter().filter_map(Rival::service).any(|it| it.id == other.id);
                let writer = Writer { service: other, storage: vec![theirs] };
                let is_in_turn = runs_after(service, other) || runs_after(other, service);
                if !is_listed && !is_in_turn && self.meets(service, &storage, &writer) {
                    rivals.push(Rival::Twin(other));
                }
            }
            if write.tasks > 1 && !has_own_host {
                rivals.push(Rival::Replicas(write.tasks));
            }
            let is_per_node = !rivals.is_empty() && self.is_per_node(service, &data, write.slot);
            // Each node has its own copy, so a rival counts only if it may share a node and the image's data path.
            if is_per_node {
                rivals.retain(|it| self.may_share_data_path(service, &write, it));
            }
            let clash = |rival| Clash { service, data: data.clone(), rival, is_per_node };
            clashes.extend(rivals.into_iter().map(clash));
        }
        clashes
    }

    /// Whether the image keeps its data in a `per-node` volume, and one node may run both writers. Other
    /// `per-node` volumes are usually caches.
    fn may_share_data_path(&self, service: &Service, write: &Write, rival: &Rival<'_>) -> bool {
        let view = self.view;
        let image = image_of(view, service).map(|image| as_mounted(image, service));
        if !image.is_some_and(|image| has_data_path(&image, &write.targets)) {
            return false;
        }
        match rival {
            Rival::Replicas(_) => !is_one_per_node(&service.spec),
            Rival::Service(other) | Rival::Twin(other) => may_share_node(view, service, other),
        }
    }

    /// Whether the data is a volume of which each node should have its own copy.
    fn is_per_node(&self, service: &Service, data: &Data, slot: u64) -> bool {
        let view = self.view;
        let Data::Volume(name) = data else { return false };
        // A global service, such as a backup agent, makes the volume `per-node` although this service never
        // asked for that. Under Compose's rules, this must not turn off the check for a database.
        let mounter = Mounter::of_service(service);
        let is_accidental = mounter.has_compose_rules()
            && !mounter.is_global
            && mounter.mounts_of(name, slot).iter().all(|it| it.fields.scope.is_none())
            && users_of(view, name, slot).iter().any(|it| it.spec.mode.is_global());
        if is_accidental || is_single(view, name, service) {
            return false;
        }
        // A volume with options may be shared storage.
        !was_created_with_options(view, name)
    }

    /// The services of other stacks that run the program of `service` on some of this storage.
    fn in_other_stacks(&self, service: &Service, data: &Data, own: &[Storage]) -> Vec<&'v Service> {
        let is_foreign_instance = |other: &Service| {
            other.spec.annotations.stack() != service.spec.annotations.stack()
                && Likeness::of(service, other).is_some()
        };
        let mut rivals = Vec::new();
        // Those that mount a volume of the same name.
        if let Data::Volume(name) | Data::Unmanaged(name) = data {
            for other in self.view.possible_users(name) {
                if is_foreign_instance(other)
                    && self.meets(service, own, &Writer::of(self.view, other))
                {
                    rivals.push(other);
                }
            }
        }
        // Those that reach the same files by a path: a host folder, or the device of a volume.
        if own.iter().any(|storage| !storage.path.is_empty()) {
            let by_program = self.untracked.get_or_init(|| untracked_writers(self.view));
            for program in Program::of(service) {
                let Some(writers) = by_program.get(&program) else { continue };
                for writer in writers {
                    if is_foreign_instance(writer.service) && self.meets(service, own, writer) {
                        rivals.push(writer.service);
                    }
                }
            }
        }
        rivals
    }

    /// The other services of its stack that run the same server on this data, at a `VOLUME` of the image.
    fn twins(&self, service: &Service, data: &Data, write: &Write) -> Vec<&'v Service> {
        let view = self.view;
        let own_image = image_of(view, service);
        if own_image.is_some_and(|it| !has_data_path(it, &write.targets)) {
            return Vec::new();
        }
        let stack = service.spec.annotations.stack();
        let mut others = match data {
            Data::Volume(name) => view.possible_users(name),
            Data::Unmanaged(_) | Data::Path(_) => view.services_in(stack).collect(),
        };
        others.retain(|other| {
            if other.id == service.id || other.spec.annotations.stack() != stack {
                return false;
            }
            // One starts only after the other has completed, so it is not a second instance of that one.
            if runs_after(service, other) || runs_after(other, service) {
                return false;
            }
            // A new service's image may be unknown, while the node of the other one has reported it.
            let Some(image) = own_image.or_else(|| image_of(view, other)) else {
                return false;
            };
            if !is_same_server(view, service, other, image) {
                return false;
            }
            let ours = at_data_paths(image, service, data, write);
            let mut theirs = Vec::new();
            for (their_data, their_write) in written(view, other.id, &other.spec) {
                theirs.extend(at_data_paths(image, other, &their_data, &their_write));
            }
            self.meets(service, &ours, &Writer { service: other, storage: theirs })
        });
        others
    }

    /// Whether `other` may write to the storage of `service` while both run. The job of
    /// `swarm run --like` has rules of its own.
    fn meets(&self, service: &Service, own: &[Storage], other: &Writer<'_>) -> bool {
        if is_one_off(service) || is_one_off(other.service) {
            return false;
        }
        let is_same = |one: &Storage, theirs: &Storage| {
            if !one.overlaps(theirs) {
                return false;
            }
            // A path of a host has the same files only on the same node.
            let is_on_host = one.is_on_host() || theirs.is_on_host();
            !is_on_host || may_share_node(self.view, service, other.service)
        };
        let shares_files =
            own.iter().any(|one| other.storage.iter().any(|theirs| is_same(one, theirs)));
        shares_files && !has_stopped_writing(self.view, other.service)
    }
}

/// The files of a write that are mounted at a `VOLUME` of the image, apart from settings and logs.
fn at_data_paths(
    image: &ImageMetadata,
    service: &Service,
    data: &Data,
    write: &Write,
) -> Vec<Storage> {
    let mounter = Mounter::of_service(service);
    let image = as_mounted(image, service);
    let mut storage = Vec::new();
    for target in &write.targets {
        if image.is_in_volume(target) && !is_auxiliary(target) {
            storage.push(mounter.storage(data, target, write.slot));
        }
    }
    storage
}

fn as_mounted(image: &ImageMetadata, service: &Service) -> ImageMetadata {
    service.spec.task.container().map_or_else(|| image.clone(), |it| image.with_mounts_of(it))
}

/// The service's image, or its previous one if that is unknown. Otherwise the rollback from an image that doesn't
/// exist would count as adding a writer.
fn image_of<'a>(view: &'a Snapshot, service: &'a Service) -> Option<&'a ImageMetadata> {
    known_image(view, service.id, &service.spec.task)
        .or_else(|| known_image(view, service.id, &service.previous_spec()?.task))
}

/// Whether `service` starts only after `other` has completed.
fn runs_after(service: &Service, other: &Service) -> bool {
    service.spec.depends_on.iter().any(|it| {
        it.condition == DependencyCondition::Completed && it.service == other.spec.annotations.name
    })
}

/// The services that write to host folders or to volumes with options, by the programs that they run.
fn untracked_writers(view: &Snapshot) -> BTreeMap<Program, Vec<Writer<'_>>> {
    let mut index = BTreeMap::<_, Vec<_>>::new();
    for service in view.services() {
        // Only the presence of such a mount matters, so the first slot will do.
        if Mounter::of_service(service).untracked_writes(1).next().is_some() {
            for program in Program::of(service) {
                index.entry(program).or_default().push(Writer::of(view, service));
            }
        }
    }
    index
}

fn mounts(service: &Service) -> &[Mount] {
    service.spec.task.container().map_or(&[], |it| &it.mounts)
}

/// Whether one node may get tasks of both services.
fn may_share_node(view: &Snapshot, one: &Service, other: &Service) -> bool {
    let suits_one = may_run_on(view, one);
    let suits_other = may_run_on(view, other);
    view.nodes().any(|node| suits_one(node) && suits_other(node))
}

/// Checks that a new label or scope of a volume leaves no two instances of one program on it.
///
/// # Errors
///
/// Names the writers.
pub fn check_volume_writers(
    view: &Snapshot,
    volume: &str,
    change: &Change,
) -> Result<(), VolumeRefusal> {
    let after = view.after(std::slice::from_ref(change))?;
    let added = Instances::new(&after).added_on(&Instances::new(view), volume);
    let Some(clash) = added.first() else { return Ok(()) };
    Err(WriterRefusal::Running { data: clash.data.to_string(), writers: clash.writers() }.into())
}

/// Whether no node can run two tasks of the spec.
fn is_one_per_node(spec: &ServiceSpec) -> bool {
    node_limit(spec, 2).is_some()
}

/// Why one node cannot run that many tasks of the spec; `None` if it can.
pub(crate) fn node_limit(spec: &ServiceSpec, tasks: u64) -> Option<String> {
    // A published port of 0 is chosen by the node, and a `max_replicas` of 0 means no limit.
    let mut ports = spec.endpoint.ports.iter();
    if let Some(port) = ports.find(|it| it.mode == PublishMode::Host && it.published != 0) {
        return Some(format!("only one of them can publish port {} there", port.published));
    }
    let max = spec.task.placement.max_replicas;
    (max != 0 && max < tasks).then(|| format!("the limit of replicas for each node is {max}"))
}
