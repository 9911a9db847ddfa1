//! Finds two instances of one program on the same data: replicas of a service, or services of two stacks.
//!
//! Two database servers corrupt their files, and Swarm can't tell a database from an application that stores
//! uploads. So only the user's declaration that the data is shared allows this; a number of replicas or a
//! volume name in a compose file doesn't. Admission and the list of problems both ask here.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use swarm_state::Snapshot;
use swarm_types::object::folder::HostFolder;
use swarm_types::spec::mount::Mount;
use swarm_types::{Change, Node, Service};

use super::folders::Home;
use super::mounts::{Mounter, was_created_with_options};
use super::review::node_limit;
use super::writers::{Data, Write, is_build, is_one_off, is_single, repository, written};
use crate::deployment::jobs::is_finished;
use crate::schedule::constraint;

/// Data that a service writes beside another instance of its program.
pub(crate) struct Clash<'v> {
    pub(crate) service: &'v Service,
    pub(crate) data: Data,
    rival: Rival<'v>,
}

enum Rival<'v> {
    /// The service's own tasks, and how many of them write.
    Replicas(u64),
    /// A service of another stack.
    Service(&'v Service),
}

impl Clash<'_> {
    /// Such as `2 tasks of service shop_db`.
    pub(crate) fn writers(&self) -> String {
        let name = &self.service.spec.annotations.name;
        match self.rival {
            Rival::Replicas(tasks) => format!("{tasks} tasks of service {name}"),
            Rival::Service(other) => {
                format!("service {name} and service {}", other.spec.annotations.name)
            }
        }
    }

    /// How to give the data a single writer, and how to declare it shared.
    pub(crate) fn advice(&self, view: &Snapshot) -> String {
        let stack = self.service.spec.annotations.stack();
        let separate = match (&self.rival, &self.data) {
            (Rival::Replicas(_), _) => {
                "keep one replica, or give each replica a new volume of its \
                own, with {{.Task.Slot}} in the name"
                    .to_owned()
            }
            (Rival::Service(_), data) => {
                let owner = if stack.is_empty() { "service" } else { "stack" };
                let place = match data {
                    Data::Volume(_) => "a volume with another name",
                    Data::Unmanaged(_) => "a volume with another name and device",
                    Data::Path(_) => "another folder",
                };
                format!("both run the same image, so give this {owner} {place}")
            }
        };
        format!("{separate}; {}", self.data.how_to_share(view, self.service.id, &self.service.spec))
    }

    /// Whether `earlier` is the same clash with at least as many writers.
    fn is_covered_by(&self, earlier: &Clash<'_>) -> bool {
        let is_same_rival = match (&self.rival, &earlier.rival) {
            (Rival::Replicas(now), Rival::Replicas(before)) => now <= before,
            (Rival::Service(now), Rival::Service(before)) => now.id == before.id,
            _ => false,
        };
        is_same_rival && self.data == earlier.data
    }
}

/// What a service runs. Two services run the same program if they have one of these in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Program {
    Repository(String),
    /// The build of the service with this name in its compose file. Each stack has its own repository for it.
    Build(String),
}

impl Program {
    fn of(service: &Service) -> Vec<Self> {
        let annotations = &service.spec.annotations;
        let key = annotations.name.strip_prefix(&format!("{}_", annotations.stack()));
        let build = key.filter(|_| is_build(service)).map(|key| Self::Build(key.to_owned()));
        repository(service.spec.image()).map(Self::Repository).into_iter().chain(build).collect()
    }
}

/// The files behind a mount. Volumes with different names can have the same files, and two subpaths of one
/// volume have different ones.
struct Location {
    root: Root,
    path: PathBuf,
}

#[derive(PartialEq, Eq)]
enum Root {
    Volume(String),
    /// The file system of the task's node.
    Host,
    /// A file server. The address is empty if the path contains it.
    Server(String),
}

impl Location {
    /// `mount` is `None` for a volume that only the image declares.
    fn of(data: &Data, mount: Option<&Mount>) -> Self {
        let options = mount.and_then(|it| it.volume.as_ref());
        let subpath = options.map_or("", |it| it.subpath.as_str());
        let option = |key| options?.driver.as_ref()?.options.get(key).map(String::as_str);
        // A placeholder gives each volume its own device.
        let device = option("device").filter(|it| !it.contains("{{"));
        let (root, base) = match (data, device) {
            (Data::Path(path), _) => (Root::Host, path.as_path()),
            (_, Some(device)) if mount.and_then(HostFolder::of).is_some() => {
                (Root::Host, Path::new(device))
            }
            (_, Some(device)) => {
                let mut settings = option("o").unwrap_or_default().split(',');
                let address = settings.find_map(|it| it.strip_prefix("addr="));
                (Root::Server(address.unwrap_or_default().to_owned()), Path::new(device))
            }
            (Data::Volume(name) | Data::Unmanaged(name), None) => {
                (Root::Volume(name.clone()), Path::new("/"))
            }
        };
        Self { root, path: base.join(subpath) }
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.root == other.root
            && (self.path.starts_with(&other.path) || other.path.starts_with(&self.path))
    }
}

fn locations(service: &Service, data: &Data, write: &Write) -> Vec<Location> {
    let mounter = Mounter::of_service(service);
    write.targets.iter().map(|target| Location::of(data, mounter.mount_at(target))).collect()
}

/// A service, and the files to which it writes.
struct Writer<'v> {
    service: &'v Service,
    locations: Vec<Location>,
}

impl<'v> Writer<'v> {
    fn of(view: &Snapshot, service: &'v Service) -> Self {
        let all = written(view, service.id, &service.spec);
        let locations = all.iter().flat_map(|(data, write)| locations(service, data, write));
        Self { service, locations: locations.collect() }
    }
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
        let old = before.view.service(&service.id).filter(|it| !is_finished(before.view, it));
        let known = old.map(|it| before.clashes(it)).unwrap_or_default();
        clashes.retain(|clash| !known.iter().any(|it| clash.is_covered_by(it)));
        clashes
    }

    /// The clashes that the service has when it runs.
    pub(crate) fn clashes(&self, service: &'v Service) -> Vec<Clash<'v>> {
        let mut clashes = Vec::new();
        if mounts(service).is_empty() {
            return clashes;
        }
        for (data, write) in written(self.view, service.id, &service.spec) {
            if !self.has_one_copy(service, &data) {
                continue;
            }
            let locations = locations(service, &data, &write);
            let is_on_own_host = locations.iter().all(|it| it.root == Root::Host)
                && node_limit(&service.spec, 2).is_some();
            let replicas =
                (write.tasks > 1 && !is_on_own_host).then_some(Rival::Replicas(write.tasks));
            let others = self.in_other_stacks(service, &data, &locations);
            let rivals = others.into_iter().map(Rival::Service).chain(replicas);
            clashes.extend(rivals.map(|rival| Clash { service, data: data.clone(), rival }));
        }
        clashes
    }

    /// False for a volume of which each node has its own copy.
    fn has_one_copy(&self, service: &Service, data: &Data) -> bool {
        let Data::Volume(name) = data else { return true };
        is_single(self.view, name, service) || was_created_with_options(self.view, name)
    }

    /// The services of other stacks that run the program of `service` on one of these locations.
    fn in_other_stacks(
        &self,
        service: &Service,
        data: &Data,
        own: &[Location],
    ) -> Vec<&'v Service> {
        let view = self.view;
        if is_one_off(service) {
            return Vec::new();
        }
        let programs = Program::of(service);
        let is_foreign = |other: &Service| {
            other.spec.annotations.stack() != service.spec.annotations.stack() && !is_one_off(other)
        };
        let is_rival = |other: &Writer<'_>| {
            let mut common =
                own.iter().filter(|it| other.locations.iter().any(|at| at.overlaps(it)));
            is_foreign(other.service)
                && common
                    .any(|it| it.root != Root::Host || may_share_node(view, service, other.service))
                && !is_finished(view, other.service)
        };
        if let Data::Volume(name) = data {
            let mut users = view.possible_users(name);
            users.retain(|other| {
                is_foreign(other)
                    && Program::of(other).iter().any(|it| programs.contains(it))
                    && is_rival(&Writer::of(view, other))
            });
            return users;
        }
        let index = self.untracked.get_or_init(|| untracked_writers(view));
        let writers = programs.iter().filter_map(|it| index.get(it)).flatten();
        writers.filter(|it| is_rival(it)).map(|it| it.service).collect()
    }
}

fn untracked_writers(view: &Snapshot) -> BTreeMap<Program, Vec<Writer<'_>>> {
    let mut index = BTreeMap::<_, Vec<_>>::new();
    for service in view.services() {
        if Mounter::of_service(service).untracked_writes().next().is_some() {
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
    let earlier = Instances::new(view);
    let instances = Instances::new(&after);
    let users = after.possible_users(volume).into_iter().filter(|it| !is_finished(&after, it));
    match users.flat_map(|it| instances.added(&earlier, it)).next() {
        Some(clash) => Err(format!(
            "{} would have two writers: {}; stop all but one of them first",
            clash.data,
            clash.writers()
        )),
        None => Ok(()),
    }
}
