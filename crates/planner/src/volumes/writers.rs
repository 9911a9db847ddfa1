//! Which services write to which data, and whether one set of files declares that.
//!
//! Admission and the list of problems share these facts. See `docs/decisions/0056-writers.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use swarm_state::Snapshot;
use swarm_types::image::ImageRef;
use swarm_types::object::deployment::DeployedService;
use swarm_types::object::folder::HostFolder;
use swarm_types::object::volume::{VolumeScope, has_compose_rules};
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::volume_policy::SHARED_LABEL;
use swarm_types::{Service, ServiceId};

use super::members::slot_numbers;
use super::mounts::{Mounter, TrackedMount, concurrency, is_socket, is_unmanaged};
use super::placement::initial_scope;
use crate::deployment::declarations::in_force;

/// Maximum number of writers that a message names.
const MAX_NAMED: usize = 5;

/// A place whose files outlive a task.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Data {
    /// A volume that the managers track.
    Volume(String),
    /// A volume whose options name a server or a device.
    Unmanaged(String),
    /// A path of the host.
    Path(PathBuf),
}

impl Data {
    /// The untracked data that a mount names.
    pub(crate) fn untracked(mount: &Mount) -> Option<Self> {
        let source = &mount.source;
        let driver = mount.volume.as_ref().and_then(|it| it.driver.as_ref());
        let is_tmpfs = driver.and_then(|it| it.options.get("type")).is_some_and(|it| it == "tmpfs");
        match mount.kind {
            _ if source.is_empty() || source.contains("{{") || is_tmpfs => None,
            MountKind::Bind if !is_socket(source) => {
                HostFolder::of(mount).map(|it| Self::Path(it.path.into()))
            }
            MountKind::Volume if is_unmanaged(mount) => Some(Self::Unmanaged(source.clone())),
            _ => None,
        }
    }

    /// How a user allows several writers.
    pub(crate) fn how_to_share(&self, view: &Snapshot) -> String {
        let step = match self {
            Self::Volume(name)
                if view.volume_by_name(name).is_some_and(|it| it.scope == VolumeScope::Single) =>
            {
                format!("run `swarm volume update --label-add {SHARED_LABEL}=true {name}`")
            }
            Self::Path(_) => "deploy all writers from one compose file with swarm".to_owned(),
            _ => format!("give the volume the label {SHARED_LABEL}=true"),
        };
        format!("if it holds plain files such as uploads, {step}")
    }
}

impl fmt::Display for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume(name) | Self::Unmanaged(name) => write!(f, "volume {name}"),
            Self::Path(path) => write!(f, "{}", path.display()),
        }
    }
}

/// The data to which a spec writes, with the number of tasks that do so at the same time. Shared volumes
/// are left out.
pub(crate) fn written(view: &Snapshot, id: ServiceId, spec: &ServiceSpec) -> BTreeMap<Data, u64> {
    written_in(view, id, spec, slot_numbers(view, id, spec, concurrency(spec).unwrap_or(1)))
}

/// As [`written`], with only the tracked volumes of these slots.
pub(crate) fn written_in(
    view: &Snapshot,
    id: ServiceId,
    spec: &ServiceSpec,
    slots: impl IntoIterator<Item = u64>,
) -> BTreeMap<Data, u64> {
    let (mounter, tasks) = (Mounter::of_spec(id, spec), concurrency(spec).unwrap_or(1));
    let is_shared = |mount: &TrackedMount| match view.volume_by_name(&mount.name) {
        Some(volume) => volume.policy().is_shared,
        None => mount.fields.policy.is_shared,
    };
    let mut all = BTreeMap::new();
    let has_volumes = mounter.may_have_volumes(view);
    for (index, slot) in slots.into_iter().take_while(|_| has_volumes).enumerate() {
        let known = all.len();
        let mounts = mounter.in_slot(view, slot).into_iter();
        let names = mounts.filter(|it| !it.read_only && !is_shared(it)).map(|it| it.name);
        for name in BTreeSet::from_iter(names) {
            all.entry(Data::Volume(name)).and_modify(|count| *count = tasks).or_insert(1);
        }
        if index > 0 && all.len() == known {
            break;
        }
    }
    for mount in spec.task.container().into_iter().flat_map(|it| &it.mounts) {
        let is_shared = mount.volume.as_ref().is_some_and(|it| it.fields.policy.is_shared);
        if tasks > 0 && !mount.read_only && !is_shared {
            all.extend(Data::untracked(mount).map(|data| (data, tasks)));
        }
    }
    all
}

/// A service, and the number of its tasks that write to some data.
#[derive(Clone, Copy)]
pub(crate) struct Writer<'v> {
    pub(crate) service: &'v Service,
    pub(crate) tasks: u64,
}

/// Finds the writers in one state. It reads each spec once.
pub(crate) struct WriterIndex<'v> {
    view: &'v Snapshot,
    written: BTreeMap<ServiceId, BTreeMap<Data, u64>>,
}

impl<'v> WriterIndex<'v> {
    pub(crate) const fn new(view: &'v Snapshot) -> Self {
        Self { view, written: BTreeMap::new() }
    }

    /// The `candidates` that write to the data, sorted by name.
    pub(crate) fn among(&mut self, candidates: &[&'v Service], data: &Data) -> Vec<Writer<'v>> {
        let mut writers = Vec::new();
        for &service in candidates {
            let all = self.written.entry(service.id);
            let all = all.or_insert_with(|| written(self.view, service.id, &service.spec));
            writers.extend(all.get(data).map(|&tasks| Writer { service, tasks }));
        }
        writers.sort_by_key(|it| it.name());
        writers
    }
}

impl<'v> Writer<'v> {
    pub(crate) fn name(self) -> &'v str {
        &self.service.spec.annotations.name
    }
}

/// Whether a volume has the scope `single`, or will get it from its first task.
pub(crate) fn is_single(view: &Snapshot, name: &str, writers: &[Writer<'_>]) -> bool {
    let scope = view.volume_by_name(name).map(|it| it.scope).or_else(|| {
        let users = writers.iter().map(|it| (Mounter::of_service(it.service), &it.service.spec));
        let mount = users.clone().find_map(|(mounter, _)| mounter.mounts_of(name, 1).pop())?;
        Some(initial_scope(view, &mount, users, 1))
    });
    scope != Some(VolumeScope::PerNode)
}

/// Whether one recorded deployment declares all of these writers.
pub(crate) fn is_declared(view: &Snapshot, data: &Data, writers: &[Writer<'_>]) -> bool {
    let declares = |entry: &DeployedService, writer: &Writer<'_>| {
        let writes = |spec: &ServiceSpec| written(view, writer.service.id, spec).contains_key(data);
        writer.tasks <= entry.declared_tasks
            && entry
                .spec
                .as_ref()
                .is_some_and(|it| it.task == writer.service.spec.task || writes(it))
    };
    let stack = writers.first().map_or("", |it| it.service.spec.annotations.stack());
    in_force(view, stack).into_iter().any(|deployment| {
        writers
            .iter()
            .all(|it| deployment.service(it.name()).is_some_and(|(entry, _)| declares(entry, it)))
    })
}

/// Such as `service db and service pg`; `None` unless several processes write.
pub(crate) fn describe_several(
    view: &Snapshot,
    data: &Data,
    writers: &[Writer<'_>],
) -> Option<String> {
    let describe = |it: &Writer<'_>| match it.tasks {
        1 => format!("service {}", it.name()),
        tasks => format!("{tasks} tasks of service {}", it.name()),
    };
    let mut names = Vec::from_iter(writers.iter().take(MAX_NAMED).map(describe));
    names.extend((writers.len() > MAX_NAMED).then(|| "further services".to_owned()));
    names.extend(container_host(view, data).map(|host| format!("a container on {host}")));
    (names.len() > 1 || writers.iter().any(|it| it.tasks > 1)).then(|| names.join(" and "))
}

/// The node on which a container without a service writes to the current copy of a volume.
pub(crate) fn container_host<'v>(view: &'v Snapshot, data: &Data) -> Option<&'v str> {
    let Data::Volume(name) = data else { return None };
    let home = view.volume_by_name(name).and_then(|it| view.volume_node(it));
    let mut nodes = view.nodes_reporting(name).filter(|it| home.is_none_or(|home| home == it.id));
    nodes
        .find(|it| it.volume(name).is_some_and(|it| it.has_container_writer))
        .map(crate::node_names::hostname)
}

/// True for the job of `swarm run --like`.
pub(crate) fn is_one_off(service: &Service) -> bool {
    service.spec.task.container().is_some_and(|it| it.attached)
}

/// Both images have one repository, or both are builds, which are named after their service.
pub(crate) fn is_same_program(one: &Service, other: &Service) -> bool {
    let repository =
        |it: &Service| it.spec.image().parse().ok().map(|it: ImageRef| it.repository());
    let is_built = |it: &Service| {
        let name = it.spec.annotations.name.to_lowercase().replace('_', "-");
        repository(it).is_some_and(|it| it.replace('_', "-").ends_with(&name))
    };
    repository(one) == repository(other) || (is_built(one) && is_built(other))
}

/// `new`, and the writers that conflict with it on storage that Swarm does not own.
pub(crate) fn on_foreign_storage<'v>(new: Writer<'v>, writers: &[Writer<'v>]) -> Vec<Writer<'v>> {
    let annotations = &new.service.spec.annotations;
    let counts = |other: &Service| match is_one_off(new.service) {
        true => repeats(new.service, other),
        false => concurrency(&other.spec) == Some(1) && is_same_program(new.service, other),
    };
    let others = writers.iter().copied().filter(|it| {
        it.service.id != new.service.id
            && it.service.spec.annotations.stack() == annotations.stack()
            && counts(it.service)
    });
    // With Docker's rules, replicas spread over the nodes, and users mount shared storage for that.
    let tasks = if has_compose_rules(annotations) { new.tasks } else { 1 };
    others.chain([Writer { tasks, ..new }]).collect()
}

/// Whether `job` was created by `swarm run --like`, and has the command of `server`. The node also compares
/// the command of the image.
pub(crate) fn repeats(job: &Service, server: &Service) -> bool {
    let Some((own, other)) = job.spec.task.container().zip(server.spec.task.container()) else {
        return false;
    };
    let line = |it: &ContainerSpec| [&it.command[..], &it.args[..]].concat();
    own.attached && !other.attached && own.image == other.image && line(own) == line(other)
}
