//! Which services write to which data, and whether one set of files declares that.
//!
//! Admission and the list of problems share these facts. See `docs/decisions/0018-one-writer.md`.

pub(crate) mod handover;
pub(crate) mod instances;
pub(crate) mod orphan;
pub(crate) mod program;
pub(crate) mod servers;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};

use swarm_state::Snapshot;
use swarm_types::object::folder::HostFolder;
use swarm_types::object::storage::Storage;
use swarm_types::object::volume::VolumeScope;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::volume_policy::{SHARED_FOLDERS_LABEL, SHARED_LABEL};
use swarm_types::{Deployment, Service, ServiceId, ServiceKind, Task};

use super::placement::members::slot_numbers;
use super::policy::creation::initial_scope;
use crate::facts::known_image::known_image;
use crate::facts::mounts::{
    Mounter, TrackedMount, concurrency, driver_option, is_socket, is_unmanaged, users_of,
    was_created_with_options,
};
use crate::facts::node_names::hostname;
use crate::facts::slots::is_finished;
use crate::facts::stack::in_force;
use program::{Likeness, repeats};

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
    /// The untracked data that a mount without placeholders names.
    pub(crate) fn untracked(mount: &Mount) -> Option<Self> {
        if mount.source.contains("{{") {
            return None;
        }
        Self::at(mount, &mount.source)
    }

    /// The untracked data of a mount whose placeholders give it this source.
    fn at(mount: &Mount, source: &str) -> Option<Self> {
        if source.is_empty() || driver_option(mount, "type") == Some("tmpfs") {
            return None;
        }
        match mount.kind {
            MountKind::Bind if !is_socket(source) => {
                let folder = HostFolder::of(&Mount { source: source.to_owned(), ..mount.clone() });
                folder.map(|it| Self::Path(it.path.into()))
            }
            MountKind::Volume if is_unmanaged(mount) => Some(Self::Unmanaged(source.to_owned())),
            _ => None,
        }
    }

    /// How a user allows a service to share the data with other writers.
    pub(crate) fn how_to_share(
        &self,
        view: &Snapshot,
        id: ServiceId,
        spec: &ServiceSpec,
    ) -> String {
        let on_volume = format!("give the volume the label {SHARED_LABEL}=true");
        let on_service = || {
            let write = written(view, id, spec).remove(self).unwrap_or_default();
            let declared = spec.annotations.fields.shared_folders.iter().cloned();
            let paths = Vec::from_iter(declared.chain(write.targets)).join(",");
            let name = &spec.annotations.name;
            format!("give service {name} the label {SHARED_FOLDERS_LABEL}={paths}")
        };
        let step = match self {
            Self::Volume(name) if view.volume_by_name(name).is_some() => format!(
                "{on_volume}, in its compose file or with `swarm volume update --label-add \
                 {SHARED_LABEL}=true {name}`"
            ),
            // A compose file can't label an external volume, and the managers don't track this one yet.
            Self::Volume(name) if view.nodes_reporting(name).next().is_some() => on_service(),
            Self::Volume(_) | Self::Unmanaged(_) => on_volume,
            Self::Path(_) => on_service(),
        };
        format!("for plain files such as uploads, but never for a database, {step}")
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

/// Why no snapshot or backup has the data of [`untracked_in`].
pub(crate) const WHY_UNTRACKED: &str =
    "it is no folder of data on a local disk, or its service may write it on several nodes";

/// The data without a volume to which a stack's services write.
pub(crate) fn untracked_in(view: &Snapshot, stack: &str) -> BTreeSet<Data> {
    view.services_in(stack).flat_map(|service| untracked_of(view, service)).collect()
}

/// The host paths without a volume, and the volumes with options, to which a service writes.
pub(crate) fn untracked_of(view: &Snapshot, service: &Service) -> BTreeSet<Data> {
    let stack = service.spec.annotations.stack();
    let mut volumes = Mounter::of_service(service).folder_volumes(view);
    // Its tasks on other nodes have other files at that path.
    volumes.retain(|volume| {
        let mut wanted =
            view.tasks_of_service(&service.id).filter(|it| it.wanted() && it.may_run());
        wanted.all(|task| task.node.is_none() || task.node == volume.node)
    });
    let has_volume = |mount: &Mount| {
        HostFolder::of(mount).is_some_and(|it| volumes.iter().any(|own| own.holds(&it.path, stack)))
    };
    let mounts = service.spec.task.container().into_iter().flat_map(|it| &it.mounts);
    let mut all = BTreeSet::new();
    for mount in mounts.filter(|it| !it.read_only && !has_volume(it)) {
        let source = &mount.source;
        all.extend(Data::at(mount, source));
        // The mount of an external volume doesn't show its options.
        let is_plain = mount.kind == MountKind::Volume && !is_unmanaged(mount);
        if is_plain
            && view.volume_by_name(source).is_none()
            && was_created_with_options(view, source)
        {
            all.insert(Data::Unmanaged(source.clone()));
        }
    }
    all
}

/// How a service writes to some data.
#[derive(Default)]
pub(crate) struct Write {
    /// The number of its tasks that write at the same time; 1 for a global service.
    pub(crate) tasks: u64,
    /// The first slot that writes.
    pub(crate) slot: u64,
    /// Where its containers mount the data.
    pub(crate) targets: BTreeSet<String>,
}

impl Write {
    /// The files behind each of the targets.
    pub(super) fn storage(&self, service: &Service, data: &Data) -> Vec<Storage> {
        let mounter = Mounter::of_service(service);
        self.targets.iter().map(|target| mounter.storage(data, target, self.slot)).collect()
    }
}

/// The files to which the current spec writes, unless they are declared shared.
pub(super) fn storage_of_service(view: &Snapshot, service: &Service) -> Vec<Storage> {
    let all = written(view, service.id, &service.spec);
    all.iter().flat_map(|(data, write)| write.storage(service, data)).collect()
}

/// The files to which a task writes, unless they are declared shared.
pub(crate) fn storage_of_task(view: &Snapshot, task: &Task) -> Vec<Storage> {
    // A new declaration replaces no task, so the template may lack it.
    let mounter = match task.service().and_then(|id| view.service(&id)) {
        Some(service) if task.is_up_to_date(service) => Some(Mounter::of_service(service)),
        _ => Mounter::of_template(&task.template),
    };
    let Some(mounter) = mounter else { return Vec::new() };
    let writes = mounter.writes(view, task.slot);
    writes.iter().map(|(data, target)| mounter.storage(data, target, task.slot)).collect()
}

/// The data to which a spec writes. Data that the user has declared shared is left out.
pub(crate) fn written(view: &Snapshot, id: ServiceId, spec: &ServiceSpec) -> BTreeMap<Data, Write> {
    written_in(view, id, spec, slot_numbers(view, id, spec, concurrency(spec).unwrap_or(1)))
}

/// As [`written`], with only the data of these slots.
pub(crate) fn written_in(
    view: &Snapshot,
    id: ServiceId,
    spec: &ServiceSpec,
    slots: impl IntoIterator<Item = u64>,
) -> BTreeMap<Data, Write> {
    let mounter = Mounter::of_spec(id, spec);
    // A global service has one task on each node.
    let tasks = concurrency(spec).unwrap_or(1);
    let mut all = BTreeMap::<Data, Write>::new();
    for (index, slot) in slots.into_iter().enumerate() {
        let mut in_slot = BTreeMap::<Data, BTreeSet<String>>::new();
        for (data, target) in mounter.writes(view, slot) {
            in_slot.entry(data).or_default().insert(target);
        }
        let mut has_own_data = false;
        for (data, targets) in in_slot {
            if let Some(write) = all.get_mut(&data) {
                // An earlier slot writes there too, so all of them do.
                write.tasks = tasks;
            } else {
                all.insert(data, Write { tasks: 1, slot, targets });
                has_own_data = true;
            }
        }
        // A slot without data of its own shows that all further slots write to the same.
        if index > 0 && !has_own_data {
            break;
        }
    }
    all
}

impl<'s> Mounter<'s> {
    /// The data to which a slot writes, with the targets of the mounts, unless the user has declared it shared.
    fn writes(self, view: &Snapshot, slot: u64) -> Vec<(Data, String)> {
        let is_shared = |mount: &TrackedMount| {
            let policy =
                view.volume_by_name(&mount.name).map_or(&mount.fields.policy, |it| it.policy());
            policy.is_shared || self.annotations.fields.shares_folder(&mount.target)
        };
        let mut writes = Vec::new();
        if self.may_have_volumes(view) {
            for mount in self.in_slot(view, slot) {
                if !mount.read_only && !is_shared(&mount) {
                    writes.push((Data::Volume(mount.name), mount.target));
                }
            }
        }
        for (data, mount) in self.untracked_writes(slot) {
            writes.push((data, mount.target.clone()));
        }
        writes
    }

    /// False if the image is known, and the slot writes to the storage at none of its data paths.
    pub(super) fn may_keep_data_in(self, view: &Snapshot, storage: &Storage, slot: u64) -> bool {
        let Some(image) = known_image(view, self.id, self.task) else { return true };
        self.writes(view, slot).iter().any(|(data, target)| {
            image.is_data_path(target) && self.storage(data, target, slot) == *storage
        })
    }

    /// The files behind the mount of `data` at `target`.
    pub(super) fn storage(self, data: &Data, target: &str, slot: u64) -> Storage {
        let volume = match data {
            Data::Path(path) => {
                return Storage { path: path.display().to_string(), ..Storage::default() };
            }
            Data::Volume(name) | Data::Unmanaged(name) => name.clone(),
        };
        let mut storage = Storage { volume, ..Storage::default() };
        let Some(mount) = self.mount_at(target) else { return storage };
        storage.subpath = mount.volume.as_ref().map(|it| it.subpath.clone()).unwrap_or_default();
        // The volume's options say where its files are, as in `device=:/export` and `o=addr=nas` for NFS.
        if let Some(device) = driver_option(mount, "device").and_then(|it| self.fill(it, slot)) {
            let mut settings = driver_option(mount, "o").unwrap_or_default().split(',');
            let address = settings.find_map(|it| it.strip_prefix("addr=")).unwrap_or_default();
            // A device that isn't a folder of the host counts as one on a file server.
            if HostFolder::of(mount).is_none() {
                storage.server = Some(address.to_owned());
            }
            storage.path = Path::new(&device).join(&storage.subpath).display().to_string();
        }
        storage
    }

    /// The untracked data to which a slot writes, unless the user has declared it shared.
    pub(crate) fn untracked_writes(self, slot: u64) -> impl Iterator<Item = (Data, &'s Mount)> {
        let mounts = self.task.container().into_iter().flat_map(|it| &it.mounts);
        let untracked = mounts.filter(|it| it.kind == MountKind::Bind || is_unmanaged(it));
        untracked.filter_map(move |mount| {
            let is_shared = mount.volume.as_ref().is_some_and(|it| it.fields.policy.is_shared)
                || self.annotations.fields.shares_folder(&mount.target);
            if mount.read_only || is_shared {
                return None;
            }
            // If each task gets another volume name but the same device, all tasks write to the same data. The
            // placeholders then stay in the name, so that it is equal in all slots.
            let has_one_device =
                driver_option(mount, "device").is_some_and(|it| !it.contains(".Task"));
            let source = if has_one_device && mount.source.contains(".Task") {
                mount.source.clone()
            } else {
                self.fill(&mount.source, slot)?
            };
            Some((Data::at(mount, &source)?, mount))
        })
    }
}

/// Whether a task writes, or may start to. A task on a lost node no longer counts once it has been told to stop,
/// because that node may never confirm the stop. Only a lease can stop such a task.
pub(super) fn may_write(view: &Snapshot, task: &Task) -> bool {
    if task.wanted() {
        !task.status.state.is_terminal()
    } else {
        task.may_run() && !view.is_lost(task)
    }
}

/// Whether a service has stopped writing until its spec changes. A server that has given up has not: the start
/// of its stack brings it back.
pub(crate) fn has_stopped_writing(view: &Snapshot, service: &Service) -> bool {
    let is_off = service.spec.mode == ServiceMode::Replicated { replicas: 0 };
    (is_off || service.kind == ServiceKind::OneShot) && is_finished(view, service)
}

/// Finds the writers in one state. It reads each spec once.
pub(crate) struct WriterIndex<'v> {
    view: &'v Snapshot,
    written: BTreeMap<ServiceId, BTreeMap<Data, Write>>,
}

impl<'v> WriterIndex<'v> {
    pub(crate) const fn new(view: &'v Snapshot) -> Self {
        Self { view, written: BTreeMap::new() }
    }

    /// The `candidates` that write to the data, sorted by name.
    pub(crate) fn among(&mut self, candidates: &[&'v Service], data: &Data) -> Vec<&'v Service> {
        let mut writers = candidates.to_vec();
        writers.retain(|service| {
            let all = self.written.entry(service.id);
            all.or_insert_with(|| written(self.view, service.id, &service.spec)).contains_key(data)
        });
        writers.sort_by_key(|it| &it.spec.annotations.name);
        writers
    }
}

/// Whether a volume that `user` mounts has the scope `single`, or will get it from its first task.
pub(crate) fn is_single(view: &Snapshot, name: &str, user: &Service) -> bool {
    if let Some(volume) = view.volume_by_name(name) {
        return volume.scope == VolumeScope::Single;
    }
    // The first slot doesn't mount it, as with the volume of another slot. The default scope applies.
    let Some(mount) = Mounter::of_service(user).mounts_of(name, 1).pop() else { return true };
    let services = users_of(view, name, 1);
    let users = services.iter().map(|service| (Mounter::of_service(service), &service.spec));
    initial_scope(view, &mount, users, 1) == VolumeScope::Single
}

/// Whether one recorded deployment declares all of these writers.
pub(crate) fn is_declared(view: &Snapshot, data: &Data, writers: &[&Service]) -> bool {
    let declares = |deployment: &Deployment, writer: &Service| {
        let Some((entry, _)) = deployment.service(&writer.spec.annotations.name) else {
            return false;
        };
        // The deployment has the writer's current task spec, or another one that also writes to the data.
        let writes = |spec: &ServiceSpec| {
            spec.task == writer.spec.task || written(view, writer.id, spec).contains_key(data)
        };
        entry.is_declared && entry.spec.as_ref().is_some_and(writes)
    };
    // A deployment declares the services of only one stack, so any writer's stack will do.
    let stack = writers.first().map_or("", |it| it.spec.annotations.stack());
    let deployments = in_force(view, stack);
    deployments.iter().any(|deployment| writers.iter().all(|it| declares(deployment, it)))
}

/// Such as `service db and service pg`; `None` unless there are several.
pub(crate) fn describe_several(
    view: &Snapshot,
    data: &Data,
    writers: &[&Service],
) -> Option<String> {
    let named = writers.iter().take(MAX_NAMED);
    let mut names = Vec::from_iter(named.map(|it| format!("service {}", it.spec.annotations.name)));
    if writers.len() > MAX_NAMED {
        names.push("other services".to_owned());
    }
    names.extend(container_host(view, data).map(|host| format!("a container on {host}")));
    (names.len() > 1).then(|| names.join(" and "))
}

/// The sentence for data that has, or gets, several writers.
pub(crate) fn second_writer(data: &Data, verb: &str, writers: &str) -> String {
    format!("{data} {verb} a second writer, which can corrupt a database: {writers} write to it")
}

/// How a compose file of `stack` mounts an existing volume. A fixed `name:` would give the volume to every
/// project that is deployed from that file, so it's the advice only if no key yields the name.
pub(crate) fn how_to_mount(volume: &str, stack: &str) -> String {
    if !stack.is_empty()
        && let Some(key) = volume.strip_prefix(&format!("{stack}_"))
    {
        return format!("in the compose file of stack {stack}, call the volume `{key}`");
    }
    format!("in a compose file, give the volume `name: {volume}`")
}

/// The node on which a container without a service writes to the current copy of a volume.
pub(crate) fn container_host<'v>(view: &'v Snapshot, data: &Data) -> Option<&'v str> {
    let Data::Volume(name) = data else { return None };
    let home = view.volume_by_name(name).and_then(|volume| view.volume_node(volume));
    for node in view.nodes_reporting(name) {
        // While the volume is bound to no node, each copy counts.
        let is_current = home.is_none_or(|home| home == node.id);
        if is_current && node.volume(name).is_some_and(|copy| copy.has_container_writer) {
            return Some(hostname(node));
        }
    }
    None
}

/// True for the job of `swarm run --like`.
pub(crate) fn is_one_off(service: &Service) -> bool {
    service.spec.task.container().is_some_and(|it| it.attached)
}

/// `new`, and the writers of its stack that conflict with it on storage that Swarm does not own. The job of
/// `swarm run --like` conflicts with a server whose command it repeats. Any other service conflicts with one
/// that runs the same program in a single task.
pub(crate) fn on_foreign_storage<'v>(
    new: &'v Service,
    writers: &[&'v Service],
) -> Vec<&'v Service> {
    let conflicts = |other: &Service| {
        if is_one_off(new) {
            repeats(new, other)
        } else {
            concurrency(&other.spec) == Some(1) && Likeness::of(new, other).is_some()
        }
    };
    let stack = new.spec.annotations.stack();
    let mut found = Vec::new();
    for &other in writers {
        if other.id != new.id && other.spec.annotations.stack() == stack && conflicts(other) {
            found.push(other);
        }
    }
    found.push(new);
    found
}
