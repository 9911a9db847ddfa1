//! Gives a task the host name that belongs to its data. RabbitMQ, for one, names its data folder after the
//! host, and would start empty under any other name.
//!
//! The host name derives from the slot, and from the name by which the data knows the service. That is the
//! service's own name, unless the data has recorded another one before a rename or a fork. [`choice`] decides
//! which service gets which recorded name; this file collects its input.

mod choice;

use std::path::Path;

use swarm_types::object::folder::{FolderTie, HostFolder, is_socket};
use swarm_types::object::task::data_hostname;
use swarm_types::object::volume_folder::FOLDER_LEVEL;
use swarm_types::spec::Annotations;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::spec::task::TaskSpec;
use swarm_types::volume_names::{SLOT, anonymous_prefix, folder_volume_name};
use swarm_types::{Refusal, Service, Task, TaskState, Volume};

use super::{Txn, Writer};
use crate::attributes::Attribute;
use crate::index::Tables;
use choice::{Candidate, Mounted, Recorded};

impl Txn {
    /// Sets the host name of an assigned task that has its image guards. Returns the name by which its data
    /// knows its service; empty if the task keeps Docker's default.
    pub(super) fn set_data_hostname(&self, task: &mut Task) -> String {
        if !self.tables.needs_data_hostname(task) {
            return String::new();
        }
        let known_as = self.tables.known_as(task);
        // A node gets another id when its host joins again, but keeps its data.
        let node = task.node.and_then(|id| self.tables.nodes.get(&id));
        let replica = match node {
            Some(node) if task.template.global => node.description.hostname.clone(),
            _ => task.slot.to_string(),
        };
        task.data_hostname = data_hostname(&known_as, &replica);
        for guard in task.volumes.iter_mut().filter_map(|it| it.image_guard.as_mut()) {
            guard.known_as.clone_from(&known_as);
        }
        known_as
    }

    /// A restored or forked copy brings its own names, which the managers learn from its first report. Its
    /// tasks have waited for that report, so they have no container yet.
    pub(super) fn renew_data_hostnames(&mut self, volume: &Volume) -> Result<(), Refusal> {
        let tasks = self.tables.tasks_of_volume(volume);
        let waiting = tasks.filter(|it| it.status.state < TaskState::Ready);
        let waiting: Vec<Task> = waiting.map(|it| Task::clone(it)).collect();
        for old in waiting {
            let mut task = old.clone();
            self.set_data_hostname(&mut task);
            if task != old {
                self.update(task, Writer::Planner)?;
            }
        }
        Ok(())
    }
}

impl Tables {
    fn needs_data_hostname(&self, task: &Task) -> bool {
        let service = &task.template.service_annotations;
        let Some(container) = task.spec().container() else { return false };
        // The job of `swarm run --like` runs beside the service whose data it mounts.
        if task.service().is_none() || container.attached {
            return false;
        }
        // The volumes that have a guard include the anonymous ones.
        let mut guards = task.volumes.iter().filter_map(|it| it.image_guard.as_ref());
        if guards.any(|it| !it.is_shared) || self.writes_unshared_data(service, task.spec()) {
            return true;
        }
        // A sidecar that shares the task's network also has its host name.
        let sidecars = self.possible_sidecars(&service.name).map(|it| &it.spec);
        let mut sidecars = sidecars.filter(|it| it.task.shares_network());
        sidecars.any(|it| self.writes_unshared_data(&it.annotations, &it.task))
    }

    fn writes_unshared_data(&self, service: &Annotations, task: &TaskSpec) -> bool {
        let mut mounts = task.container().into_iter().flat_map(|it| &it.mounts);
        mounts.any(|mount| {
            let policy = match self.volume_by_name(&mount.source) {
                Some(volume) => Some(volume.policy()),
                None => mount.volume.as_ref().map(|it| &it.fields.policy),
            };
            let is_shared = policy.is_some_and(|it| it.is_shared)
                || service.fields.shares_folder(&mount.target);
            !mount.read_only && !is_shared && outlives_task(mount)
        })
    }

    fn known_as(&self, task: &Task) -> String {
        let service = &task.template.service_annotations;
        // The ties have the names for host folders.
        let volumes =
            task.volumes.iter().filter(|it| it.image_guard.is_some() && it.folder().is_none());
        let volumes = volumes.filter_map(|it| self.volume_by_name(&it.mount.name));
        let volumes: Vec<&Volume> = volumes.map(AsRef::as_ref).collect();
        let mut candidates = vec![self.candidate(service, task.spec(), &volumes, task.slot)];
        for other in self.services_having(Attribute::InStack(service.stack().to_owned())) {
            let spec = &other.spec;
            if spec.annotations.name != service.name {
                let volumes = self.written_volumes(spec, task.slot);
                let candidate = self.candidate(&spec.annotations, &spec.task, &volumes, task.slot);
                candidates.push(Candidate { is_retired: is_retired(other), ..candidate });
            }
        }
        choice::known_as(&candidates, &service.name)
    }

    fn candidate<'t>(
        &'t self,
        service: &'t Annotations,
        task: &'t TaskSpec,
        volumes: &[&'t Volume],
        slot: u64,
    ) -> Candidate<'t> {
        let mounts = task.container().map_or(&[][..], |it| it.mounts.as_slice());
        let mut records = Vec::new();
        for volume in volumes {
            for it in volume.images.iter().filter(|it| !it.known_as.is_empty()) {
                let writes = |spec: &ServiceSpec| {
                    self.written_volumes(spec, slot).iter().any(|other| other.id == volume.id)
                };
                if self.stranger(service, &it.service).is_some_and(writes) {
                    continue;
                }
                let is_same = mounts.iter().any(|mount| it.targets.contains(&mount.target));
                records.push(Recorded {
                    service: &it.service,
                    image: &it.image,
                    known_as: &it.known_as,
                    mounted: if is_same { Mounted::AtSamePath } else { Mounted::Elsewhere },
                });
            }
        }
        // Ties remain when a volume is restored, so they only count if no volume has a name.
        if records.is_empty() {
            let folders = Vec::from_iter(HostFolder::all(task).filter(|it| it.is_writable));
            let ties = self.side.folder_ties.iter();
            records.extend(ties.filter_map(|tie| self.recorded_in(tie, service, &folders)));
            records.extend(self.recorded_for_fork(service, mounts));
        }
        let image = task.container().map_or("", |it| it.image.as_str());
        let stack = service.stack();
        Candidate { service: &service.name, stack, image, is_retired: false, records }
    }

    /// The names that the source's ties have for the folders whose copies a fork's service writes to.
    fn recorded_for_fork(&self, service: &Annotations, mounts: &[Mount]) -> Vec<Recorded<'_>> {
        let Some(fork) = &service.fields.fork else { return Vec::new() };
        if self.cluster.as_ref().is_none_or(|it| it.level < FOLDER_LEVEL) {
            return Vec::new();
        }
        let mut records = Vec::new();
        for tie in self.folder_ties(&fork.source) {
            for folder in &tie.folders {
                let Some(known_as) = tie.known_as.get(&folder.path) else { continue };
                let is_copy = |mount: &Mount| {
                    let mut above = Path::new(&folder.path).ancestors();
                    mount.target == folder.target
                        && above.any(|it| {
                            mount.source
                                == folder_volume_name(service.stack(), &it.to_string_lossy())
                        })
                };
                if mounts.iter().any(is_copy) {
                    let mounted = Mounted::AtSamePath;
                    records.push(Recorded {
                        service: &tie.service,
                        image: &tie.image,
                        known_as,
                        mounted,
                    });
                }
            }
        }
        records
    }

    /// The name that a tie has for a service that writes to these folders.
    fn recorded_in<'t>(
        &self,
        tie: &'t FolderTie,
        service: &Annotations,
        folders: &[HostFolder],
    ) -> Option<Recorded<'t>> {
        let mut named = tie.folders.iter().filter(|it| tie.known_as.contains_key(&it.path));
        let shared = named.clone().find(|it| folders.iter().any(|own| own.path == it.path));
        let mut mounted = Mounted::NoLonger;
        if let Some(shared) = shared {
            let writes =
                |spec: &ServiceSpec| HostFolder::all(&spec.task).any(|it| it.path == shared.path);
            if self.stranger(service, &tie.service).is_some_and(writes) {
                return None;
            }
            mounted =
                if folders.contains(shared) { Mounted::AtSamePath } else { Mounted::Elsewhere };
        } else if tie.service != service.name {
            return None;
        }
        let folder = shared.or_else(|| named.next())?;
        let known_as = tie.known_as.get(&folder.path)?.as_str();
        Some(Recorded { service: &tie.service, image: &tie.image, known_as, mounted })
    }

    /// The spec of the service with that name, if it is in another stack than `service` and may run. Such a
    /// service keeps its name while it writes to the same data.
    fn stranger(&self, service: &Annotations, name: &str) -> Option<&ServiceSpec> {
        let other = self.service_named(name)?;
        let is_stranger = other.spec.annotations.stack() != service.stack() && !is_retired(other);
        is_stranger.then_some(&other.spec)
    }

    /// The tracked volumes that a slot of the spec writes to.
    fn written_volumes(&self, spec: &ServiceSpec, slot: u64) -> Vec<&Volume> {
        let mounts = spec.task.container().into_iter().flat_map(|it| &it.mounts);
        let mounts = mounts.filter(|it| it.kind == MountKind::Volume && !it.read_only);
        let names = mounts.map(|it| it.source.replace(SLOT, &slot.to_string()));
        let named = names.filter_map(|name| self.volume_by_name(&name));
        let anonymous = self.volumes_with_prefix(&anonymous_prefix(&spec.annotations.name, slot));
        named.chain(anonymous).map(AsRef::as_ref).collect()
    }
}

/// A careful user scales a service to 0 before another one takes over its data.
fn is_retired(service: &Service) -> bool {
    service.removal.is_some() || service.spec.mode == ServiceMode::Replicated { replicas: 0 }
}

/// Whether the next task of the slot finds the files of this mount again.
fn outlives_task(mount: &Mount) -> bool {
    let source = mount.source.as_str();
    if source.is_empty() || source.contains(".Task.ID") || source.contains(".Task.Name") {
        return false;
    }
    let driver = mount.volume.as_ref().and_then(|it| it.driver.as_ref());
    let is_tmpfs = driver.and_then(|it| it.options.get("type")).is_some_and(|it| it == "tmpfs");
    match mount.kind {
        MountKind::Volume => !is_tmpfs,
        MountKind::Bind => HostFolder::of(mount).is_some() && !is_socket(source),
        _ => false,
    }
}
