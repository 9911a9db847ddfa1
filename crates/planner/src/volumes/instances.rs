//! Finds two instances of one program on the same data: replicas of a service, two services of one stack that
//! run the same server, or services of two stacks.
//!
//! Two database servers corrupt their files, and Swarm can't tell a database from an application that stores
//! uploads. So only the user's declaration that the data is shared allows this; a number of replicas or a
//! volume name in a compose file doesn't. Admission and the list of problems both ask here.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use swarm_state::Snapshot;
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::object::folder::HostFolder;
use swarm_types::spec::mount::Mount;
use swarm_types::spec::service::{DependencyCondition, PublishMode, ServiceSpec};
use swarm_types::volume_names::SLOT;
use swarm_types::{Change, Node, Service};

use super::folders::Home;
use super::program::{Likeness, Program, is_same_server};
use super::writers::{Data, Write, has_stopped_writing, is_one_off, is_single, written};
use crate::constraint;
use crate::known_image::{has_data_path, known_image};
use crate::mounts::{Mounter, driver_option, users_of, was_created_with_options};
use crate::slots::is_finished;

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
    /// A service of the same stack that runs the same server.
    Twin(&'v Service),
}

impl Clash<'_> {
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
            Rival::Twin(_) => format!(
                "both run the same image and command, so give one of them {}",
                self.other_place()
            ),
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
            (Rival::Service(now), Rival::Service(before))
            | (Rival::Twin(now), Rival::Twin(before)) => now.id == before.id,
            _ => false,
        };
        is_same_rival && self.data == earlier.data
    }
}

/// The files behind a mount. Volumes with different names can have the same files, and two subpaths of one
/// volume have different ones.
struct Location {
    /// `None` for a bind mount.
    volume: Option<String>,
    /// `None` if the mount has no options. Those of an external volume are only known to its node.
    device: Option<Device>,
    subpath: PathBuf,
}

struct Device {
    /// `None` for the task's node. The address of a file server is empty if the path contains it.
    server: Option<String>,
    /// With the subpath.
    path: PathBuf,
}

impl Location {
    fn of(mounter: &Mounter<'_>, data: &Data, target: &str, slot: u64) -> Self {
        let mount = mounter.mount_at(target);
        let subpath = mount.and_then(|it| it.volume.as_ref()).map_or("", |it| it.subpath.as_str());
        let of_options = |mount: &Mount| {
            let path = mounter.fill(driver_option(mount, "device")?, slot)?;
            let mut settings = driver_option(mount, "o").unwrap_or_default().split(',');
            let address = settings.find_map(|it| it.strip_prefix("addr=")).unwrap_or_default();
            let server = HostFolder::of(mount).is_none().then(|| address.to_owned());
            Some(Device { server, path: Path::new(&path).join(subpath) })
        };
        let (volume, device) = match data {
            Data::Path(path) => (None, Some(Device { server: None, path: path.clone() })),
            Data::Volume(name) | Data::Unmanaged(name) => {
                (Some(name.clone()), mount.and_then(of_options))
            }
        };
        Self { volume, device, subpath: subpath.into() }
    }

    fn all(service: &Service, data: &Data, write: &Write) -> Vec<Self> {
        let mounter = Mounter::of_service(service);
        write.targets.iter().map(|target| Self::of(&mounter, data, target, write.slot)).collect()
    }

    /// Whether each node has its own files here.
    fn is_on_host(&self) -> bool {
        self.device.as_ref().is_some_and(|it| it.server.is_none())
    }

    fn overlaps(&self, other: &Self) -> bool {
        let nested = |one: &Path, other: &Path| one.starts_with(other) || other.starts_with(one);
        let is_same_device =
            self.device.as_ref().zip(other.device.as_ref()).is_some_and(|(own, theirs)| {
                own.server == theirs.server && nested(&own.path, &theirs.path)
            });
        // A node keeps the options with which a volume was first created.
        let is_same_volume = self.volume.is_some()
            && self.volume == other.volume
            && nested(&self.subpath, &other.subpath);
        is_same_device || is_same_volume
    }
}

/// A service, and the files to which it writes.
struct Writer<'v> {
    service: &'v Service,
    locations: Vec<Location>,
}

impl<'v> Writer<'v> {
    fn of(view: &Snapshot, service: &'v Service) -> Self {
        let all = written(view, service.id, &service.spec);
        let current = all.iter().flat_map(|(data, write)| Location::all(service, data, write));
        Self { service, locations: current.chain(outdated_locations(view, service)).collect() }
    }
}

/// The untracked files of the tasks that a slow or paused update hasn't replaced. A tracked volume needs no
/// such check, because its [new writer waits](super::handover) for those tasks.
fn outdated_locations(view: &Snapshot, service: &Service) -> Vec<Location> {
    let mut locations = Vec::new();
    for task in view.tasks_of_service(&service.id) {
        if task.may_run()
            && task.spec_version() != service.meta.spec_version
            && let Some(mounter) = Mounter::of_template(&task.template)
        {
            for (data, mount) in mounter.untracked_writes(task.slot) {
                if !service.spec.annotations.fields.shares_folder(&mount.target) {
                    locations.push(Location::of(&mounter, &data, &mount.target, task.slot));
                }
            }
        }
    }
    locations
}

/// Finds the clashes in one state.
pub(crate) struct Instances<'v> {
    view: &'v Snapshot,
    /// The writers of host folders and of volumes with options. The state has no index of those, so all
    /// services are read once, and only if a service has such a mount.
    untracked: OnceCell<BTreeMap<Program, Vec<Writer<'v>>>>,
}

impl<'v> Instances<'v> {
    pub(crate) const fn new(view: &'v Snapshot) -> Self {
        Self { view, untracked: OnceCell::new() }
    }

    /// The clashes that `service` has here, and didn't have in `before`. A service that had stopped
    /// permanently had none, so starting it again is checked too.
    pub(crate) fn added(&self, before: &Instances<'_>, service: &'v Service) -> Vec<Clash<'v>> {
        let mut clashes = self.clashes(service);
        if clashes.is_empty() {
            return clashes;
        }
        let starts_again =
            |old: &Service| old.spec != service.spec && is_finished(before.view, old);
        let old = before.view.service(&service.id).filter(|it| !starts_again(it));
        let known = old.map(|it| before.clashes(it)).unwrap_or_default();
        clashes.retain(|clash| !known.iter().any(|it| clash.is_covered_by(it)));
        clashes
    }

    /// The same for all services that mount a volume, after a change of its labels or its scope.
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
            let locations = Location::all(service, &data, &write);
            let has_own_host = locations.iter().all(Location::is_on_host)
                && node_limit(&service.spec, 2).is_some();
            let others = self.in_other_stacks(service, &data, &locations);
            let mut rivals = Vec::from_iter(others.into_iter().map(Rival::Service));
            rivals.extend(self.twins(service, &data, &write).into_iter().map(Rival::Twin));
            if write.tasks > 1 && !has_own_host {
                rivals.push(Rival::Replicas(write.tasks));
            }
            let is_per_node = !rivals.is_empty() && self.is_per_node(service, &data, write.slot);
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
        image_of(view, service).is_some_and(|it| has_data_path(it, &write.targets))
            && match rival {
                Rival::Replicas(_) => node_limit(&service.spec, 2).is_none(),
                Rival::Service(other) | Rival::Twin(other) => may_share_node(view, service, other),
            }
    }

    /// Whether the data is a volume of which each node should have its own copy.
    fn is_per_node(&self, service: &Service, data: &Data, slot: u64) -> bool {
        let view = self.view;
        let Data::Volume(name) = data else { return false };
        // Under Compose's rules, a backup agent on each node must not turn off the check for a database.
        let mounter = Mounter::of_service(service);
        let is_accidental = mounter.has_compose_rules()
            && !mounter.is_global
            && mounter.mounts_of(name, slot).iter().all(|it| it.fields.scope.is_none())
            && users_of(view, name, slot).iter().any(|it| it.spec.mode.is_global());
        !is_accidental && !is_single(view, name, service) && !was_created_with_options(view, name)
    }

    /// The services of other stacks that run the program of `service` on one of these locations.
    fn in_other_stacks(
        &self,
        service: &Service,
        data: &Data,
        own: &[Location],
    ) -> Vec<&'v Service> {
        let is_foreign = |other: &Service| {
            other.spec.annotations.stack() != service.spec.annotations.stack()
                && Likeness::of(service, other).is_some()
        };
        let mut rivals = Vec::new();
        if let Data::Volume(name) | Data::Unmanaged(name) = data {
            let users = self.view.possible_users(name).into_iter().filter(|it| is_foreign(it));
            rivals.extend(users.filter(|it| self.meets(service, own, &Writer::of(self.view, it))));
        }
        if own.iter().any(|it| it.device.is_some()) {
            let index = self.untracked.get_or_init(|| untracked_writers(self.view));
            let programs = Program::of(service);
            let writers = programs.iter().filter_map(|it| index.get(it)).flatten();
            let found = writers.filter(|it| is_foreign(it.service) && self.meets(service, own, it));
            rivals.extend(found.map(|it| it.service));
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
            if other.id == service.id
                || other.spec.annotations.stack() != stack
                || runs_after(service, other)
                || runs_after(other, service)
            {
                return false;
            }
            // A new service's image may be unknown, while the node of the other one has reported it.
            let Some(image) = own_image.or_else(|| image_of(view, other)) else {
                return false;
            };
            if !is_same_server(view, service, other, image) {
                return false;
            }
            let at_volume = |service: &Service, data: &Data, write: &Write| {
                let targets = write.targets.iter().filter(|it| image.is_data_path(it));
                let mounter = Mounter::of_service(service);
                Vec::from_iter(targets.map(|it| Location::of(&mounter, data, it, write.slot)))
            };
            let theirs = written(view, other.id, &other.spec);
            let locations = theirs.iter().flat_map(|(data, write)| at_volume(other, data, write));
            let writer = Writer { service: other, locations: locations.collect() };
            self.meets(service, &at_volume(service, data, write), &writer)
        });
        others
    }

    /// Whether `other` may write to one of the locations of `service` while both run. The job of
    /// `swarm run --like` has rules of its own.
    fn meets(&self, service: &Service, own: &[Location], other: &Writer<'_>) -> bool {
        let is_same = |one: &Location, theirs: &Location| {
            one.overlaps(theirs)
                && (!one.is_on_host() && !theirs.is_on_host()
                    || may_share_node(self.view, service, other.service))
        };
        !is_one_off(service)
            && !is_one_off(other.service)
            && own.iter().any(|one| other.locations.iter().any(|theirs| is_same(one, theirs)))
            && !has_stopped_writing(self.view, other.service)
    }
}

/// Falls back to the previous image. Otherwise the rollback from an image that doesn't exist would count as
/// adding a writer.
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

fn untracked_writers(view: &Snapshot) -> BTreeMap<Program, Vec<Writer<'_>>> {
    let mut index = BTreeMap::<_, Vec<_>>::new();
    for service in view.services() {
        if Mounter::of_service(service).untracked_writes(1).next().is_some()
            || !outdated_locations(view, service).is_empty()
        {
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
    let homes = [one, other].map(|it| (it, Home::of_spec(view, &it.spec)));
    let suits_both = |node: &Node| {
        homes.iter().all(|(service, home)| match home {
            Some(home) => home.is(node.id),
            None => constraint::met(&service.spec.task.placement.constraints, node),
        })
    };
    view.nodes().any(|node| suits_both(node))
}

/// Checks that a new label or scope of a volume leaves no two instances of one program on it.
///
/// # Errors
///
/// A message for the user that names the writers.
pub fn check_volume_writers(view: &Snapshot, volume: &str, change: &Change) -> Result<(), String> {
    let after = view.after(std::slice::from_ref(change)).map_err(|it| it.to_string())?;
    match Instances::new(&after).added_on(&Instances::new(view), volume).first() {
        Some(clash) => Err(format!(
            "{} would have two writers: {}; stop all but one of them first",
            clash.data,
            clash.writers()
        )),
        None => Ok(()),
    }
}

/// Why one node cannot run that many tasks of the spec; `None` if it can.
pub(super) fn node_limit(spec: &ServiceSpec, tasks: u64) -> Option<String> {
    let mut ports = spec.endpoint.ports.iter();
    if let Some(port) = ports.find(|it| it.mode == PublishMode::Host && it.published != 0) {
        return Some(format!("only one of them can publish port {} there", port.published));
    }
    let max = spec.task.placement.max_replicas;
    (max != 0 && max < tasks).then(|| format!("the limit of replicas for each node is {max}"))
}
