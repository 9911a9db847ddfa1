//! The volumes that the managers track for a spec.
//!
//! They do not track a volume whose options name a server or tmpfs, a name that depends on the node or the
//! task, or an anonymous volume that ends with its task. A host folder gets its volume only once a node has
//! found it, and no spec names that volume: see [`Mounter::folder_volumes`].

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_template::Placeholders;
use swarm_types::database::Server;
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::labels::{Kind, LabelFields};
use swarm_types::object::folder::HostFolder;
pub(crate) use swarm_types::object::folder::is_socket;
use swarm_types::object::volume::{
    VolumeMount, has_compose_rules, is_volume_name, labels_for_volumes,
};
use swarm_types::spec::Annotations;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::spec::task::TaskSpec;
use swarm_types::volume_names::{SLOT, anonymous_name, anonymous_prefix};
use swarm_types::volume_policy::VolumePolicy;
use swarm_types::{Node, Service, ServiceId, Task, Template, Volume};

use crate::facts::known_image::{known_image, may_declare};

/// The remedy for a task that [`has_writable_bind`]. The managers cannot tell a file from a folder.
pub(crate) const SETTINGS_FILE_ADVICE: &str = "if a writable bind is a settings file of the project, add :ro, \
                                               so that `swarm up` bundles it with the release";

/// Whether the task can write to a file or folder of the host, other than a socket or a path of the system.
pub(crate) fn has_writable_bind(task: &TaskSpec) -> bool {
    let mounts = task.container().into_iter().flat_map(|container| &container.mounts);
    let binds = mounts.filter(|mount| mount.kind == MountKind::Bind);
    binds.filter_map(HostFolder::of).any(|folder| folder.is_writable && !is_socket(&folder.path))
}

/// A tracked volume of a task.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TrackedMount {
    pub(crate) name: String,
    /// The target path, as written in the spec.
    pub(crate) target: String,
    pub(crate) is_anonymous: bool,
    pub(crate) read_only: bool,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) fields: Box<LabelFields>,
}

impl TrackedMount {
    /// Carries a service's labels to the volume of its host folder, which no spec mounts.
    pub(crate) fn of_folder(name: &str, labels: BTreeMap<String, String>) -> Self {
        let Annotations { name, labels, fields } =
            Annotations::of(Kind::Volume, name.to_owned(), labels);
        Self { name, target: String::new(), is_anonymous: false, read_only: false, labels, fields }
    }

    pub(crate) fn mount(&self) -> VolumeMount {
        VolumeMount { name: self.name.clone(), target: self.target.clone() }
    }
}

/// The parts of a spec that decide the names of its volumes.
#[derive(Clone, Copy)]
pub(crate) struct Mounter<'s> {
    pub(crate) id: ServiceId,
    pub(crate) annotations: &'s Annotations,
    pub(crate) task: &'s TaskSpec,
    pub(crate) is_global: bool,
    /// `None` for a task's template, to which the service's current mode applies.
    mode: Option<ServiceMode>,
}

impl<'s> Mounter<'s> {
    pub(crate) const fn of_spec(id: ServiceId, spec: &'s ServiceSpec) -> Self {
        Self {
            id,
            annotations: &spec.annotations,
            task: &spec.task,
            is_global: spec.mode.is_global(),
            mode: Some(spec.mode),
        }
    }

    pub(crate) const fn of_service(service: &'s Service) -> Self {
        Self::of_spec(service.id, &service.spec)
    }

    /// `None` for a task without a service.
    pub(crate) fn of_template(template: &'s Template) -> Option<Self> {
        let annotations = &template.service_annotations;
        let task = &template.spec;
        Some(Self {
            id: template.service?,
            annotations,
            task,
            is_global: template.global,
            mode: None,
        })
    }

    /// True if the volumes have the rules of Docker Compose.
    pub(crate) fn has_compose_rules(&self) -> bool {
        has_compose_rules(self.annotations)
    }

    /// False if no slot has a tracked volume. This check is fast.
    pub(crate) fn may_have_volumes(&self, view: &Snapshot) -> bool {
        // The names of anonymous volumes start with the service's name and a dot.
        let has_anonymous = || {
            let prefix = format!("{}.", self.annotations.name);
            view.volumes_with_prefix(&prefix).next().is_some()
        };
        self.volume_mounts().next().is_some()
            || has_anonymous()
            || !self.foreseen_data(view).is_empty()
    }

    /// All mounts of volumes in the spec, tracked or not.
    pub(crate) fn volume_mounts(&self) -> impl Iterator<Item = &'s Mount> + use<'s> {
        let mounts = self.task.container().map_or(&[][..], |container| &container.mounts);
        mounts.iter().filter(|mount| mount.kind == MountKind::Volume)
    }

    /// The tracked volumes that the spec mounts in a slot.
    pub(crate) fn of_spec_in(&self, slot: u64) -> Vec<TrackedMount> {
        self.tracked(slot, |_| true)
    }

    /// The mounts of one tracked volume in a slot. Cheaper than [`Self::of_spec_in`], as it copies no labels
    /// of other mounts.
    pub(crate) fn mounts_of(&self, volume: &str, slot: u64) -> Vec<TrackedMount> {
        self.tracked(slot, |name| name == volume)
    }

    /// The names of the volumes that the spec mounts with options in a slot.
    pub(crate) fn unmanaged_in(&self, slot: u64) -> Vec<String> {
        let unmanaged = self.volume_mounts().filter(|it| is_unmanaged(it) && !it.source.is_empty());
        unmanaged.filter_map(|it| self.tracked_name(it, slot)).collect()
    }

    /// The volumes of its host folders: those on the node of its tie, and those that one of its tasks has. Under
    /// Docker's rules, a service without a tie or a placed task has its stack's only volume for the path.
    pub(crate) fn folder_volumes<'v>(&self, view: &'v Snapshot) -> Vec<&'v Volume> {
        let stack = self.annotations.stack();
        let tie = view.folder_ties(stack).iter().find(|it| it.service == self.annotations.name);
        // A tie passes to the host that replaces its node.
        let nodes = [tie.map(|it| it.node), tie.and_then(|it| view.tied_node(it)).map(|it| it.id)];
        let is_between_tasks = || {
            let mut wanted = view.tasks_of_service(&self.id).filter(|it| it.wanted());
            tie.is_none() && !self.has_compose_rules() && wanted.all(|it| it.node.is_none())
        };
        let is_used = |volume: &Volume| {
            let is_own = |task: &Arc<Task>| task.service() == Some(self.id) && task.wanted();
            volume.node.is_some() && nodes.contains(&volume.node)
                || view.tasks_mounting(volume.name()).any(is_own)
        };
        let mut volumes = Vec::new();
        for folder in HostFolder::all(self.task) {
            match &view.folder_volumes(&folder.path, stack)[..] {
                [only] if only.stack == stack && is_between_tasks() => volumes.push(*only),
                all => volumes.extend(all.iter().copied().filter(|it| is_used(it))),
            }
        }
        volumes
    }

    /// Whether [`Self::in_slot`] or [`Self::folder_volumes`] has that volume.
    pub(crate) fn has_volume(&self, view: &Snapshot, volume: &str, slot: u64) -> bool {
        !self.mounts_of(volume, slot).is_empty()
            || self.inherited(view, slot).iter().any(|it| it.name == volume)
            || self.folder_volumes(view).iter().any(|it| it.name() == volume)
    }

    /// The tracked volumes that the spec mounts in a slot, if `is_wanted` accepts their names.
    fn tracked(&self, slot: u64, is_wanted: impl Fn(&str) -> bool) -> Vec<TrackedMount> {
        let mut tracked = Vec::new();
        for mount in self.volume_mounts() {
            let Some(name) = self.tracked_name(mount, slot) else { continue };
            if !is_wanted(&name) || is_unmanaged(mount) {
                continue;
            }
            // The node rejects a task with an invalid name, and gives the reason.
            if !is_volume_name(&name) {
                continue;
            }
            let options = mount.volume.as_ref();
            let mut labels = options.map(|options| options.labels.clone()).unwrap_or_default();
            let mut fields = options.map(|options| options.fields.clone()).unwrap_or_default();
            let is_anonymous = mount.source.is_empty();
            if is_anonymous && fields.policy == VolumePolicy::default() {
                labels.extend(labels_for_volumes(self.annotations));
                fields.policy.clone_from(&self.annotations.fields.policy);
            }
            let target = mount.target.clone();
            let read_only = mount.read_only;
            tracked.push(TrackedMount { name, target, is_anonymous, read_only, labels, fields });
        }
        tracked
    }

    /// All tracked volumes of a slot: those that the spec mounts, and anonymous ones from earlier tasks
    /// whose path the spec or the image still uses. The latter stay even if `docker stack deploy`
    /// removes the label for the rules of Compose.
    pub(crate) fn in_slot(&self, view: &Snapshot, slot: u64) -> Vec<TrackedMount> {
        self.of_spec_in(slot).into_iter().chain(self.inherited(view, slot)).collect()
    }

    /// [`Self::in_slot`], and the volumes that the node will request for the image's `VOLUME` paths.
    pub(crate) fn planned_in(&self, view: &Snapshot, slot: u64) -> Vec<TrackedMount> {
        let paths = if self.has_compose_rules() {
            self.image_paths(view)
        } else {
            let image = known_image(view, self.id, self.task);
            image.map(|image| self.unmounted_data(view, image)).unwrap_or_default()
        };
        self.with_automatic(view, slot, paths)
    }

    /// The volumes with which a new task is assigned. Under Compose's rules, its node requests the others.
    pub(crate) fn assigned_in(&self, view: &Snapshot, slot: u64) -> Vec<TrackedMount> {
        self.with_automatic(view, slot, self.foreseen_data(view))
    }

    fn with_automatic(&self, view: &Snapshot, slot: u64, paths: Vec<&str>) -> Vec<TrackedMount> {
        let mut mounts = self.in_slot(view, slot);
        for automatic in paths.into_iter().map(|path| self.anonymous(path, slot)) {
            if mounts.iter().all(|it| it.name != automatic.name) {
                mounts.push(automatic);
            }
        }
        mounts
    }

    /// [`Self::unmounted_data`] of the image as the managers have read it.
    fn foreseen_data(&self, view: &Snapshot) -> Vec<&'s str> {
        let image = self.task.container().and_then(ContainerSpec::image_metadata);
        image.map(|image| self.unmounted_data(view, image)).unwrap_or_default()
    }

    /// The `VOLUME` paths that get automatic volumes although the service has Docker's rules: those below a
    /// mount, where the user expects the data to be in that mount, and those of a database with one replica.
    /// Several replicas may rebuild each other, and Redis without a mount is a cache.
    pub(crate) fn unmounted_data<'a>(
        &self,
        view: &Snapshot,
        image: &'a ImageMetadata,
    ) -> Vec<&'a str>
    where
        's: 'a,
    {
        if image.volumes.is_empty() || self.has_compose_rules() {
            return Vec::new();
        }
        let Some(container) = self.task.container() else { return Vec::new() };
        let is_single = match self.mode.or_else(|| Some(view.service(&self.id)?.spec.mode)) {
            Some(ServiceMode::Replicated { replicas }) => replicas <= 1,
            Some(ServiceMode::Global) => false,
            _ => return Vec::new(),
        };
        let server = Server::of_spec(image, container).filter(|it| is_single && !it.is_cache());
        let anonymous = self.volume_mounts().filter(|it| is_anonymous(it) && !it.read_only);
        let mut paths = image.unmounted(container);
        paths.extend(anonymous.map(|it| it.target.as_str()).filter(|it| image.is_in_volume(it)));
        paths.retain(|path| {
            let mut named =
                container.mounts.iter().filter(|it| !it.read_only && !it.source.is_empty());
            named.any(|mount| Path::new(path).starts_with(&mount.target))
                || server.as_ref().is_some_and(|it| it.keeps_data_at(path))
        });
        paths
    }

    /// The image's `VOLUME` paths at which the spec mounts nothing; none if the image is unknown.
    pub(crate) fn image_paths<'a>(&self, view: &'a Snapshot) -> Vec<&'a str>
    where
        's: 'a,
    {
        let Some(container) = self.task.container() else { return Vec::new() };
        let Some(image) = known_image(view, self.id, self.task) else { return Vec::new() };
        image.unmounted(container)
    }

    /// The slot's existing anonymous volumes that are still in use, but missing from [`Self::of_spec_in`].
    fn inherited(&self, view: &Snapshot, slot: u64) -> Vec<TrackedMount> {
        let mut mounts = Vec::new();
        for path in self.anonymous_paths(view, slot) {
            match self.mount_at(path) {
                // The spec mounts nothing there, but the image may still have a `VOLUME`.
                None if may_declare(view, self.id, self.task, path) => {
                    mounts.push(self.anonymous(path, slot));
                }
                // The service has lost the rules of Compose, so `of_spec_in` no longer lists this mount.
                Some(mount) if is_anonymous(mount) && !self.has_compose_rules() => {
                    let volume = self.anonymous(&mount.target, slot);
                    mounts.push(TrackedMount { read_only: mount.read_only, ..volume });
                }
                _ => {}
            }
        }
        mounts
    }

    /// The paths at which a slot has anonymous volumes that outlive its tasks.
    pub(crate) fn anonymous_paths<'v>(
        &self,
        view: &'v Snapshot,
        slot: u64,
    ) -> impl Iterator<Item = &'v str> + use<'v> {
        let service = self.annotations.name.clone();
        let candidates = view.volumes_with_prefix(&anonymous_prefix(&service, slot));
        candidates.filter_map(move |volume| {
            let path = volume.anonymous_path.as_str();
            // Only anonymous volumes have a path.
            if path.is_empty() {
                return None;
            }
            // The volumes of service `php8.2` have the prefix of slot 2 of service `php8`.
            (volume.name() == anonymous_name(&service, slot, path)).then_some(path)
        })
    }

    /// The anonymous volume of a slot at a path.
    pub(crate) fn anonymous(&self, path: &str, slot: u64) -> TrackedMount {
        let policy = self.annotations.fields.policy.clone();
        TrackedMount {
            name: anonymous_name(&self.annotations.name, slot, path),
            target: path.to_owned(),
            is_anonymous: true,
            read_only: false,
            labels: labels_for_volumes(self.annotations),
            fields: Box::new(LabelFields { policy, ..LabelFields::default() }),
        }
    }

    /// The spec's mount of any kind at a path, ignoring trailing slashes.
    pub(crate) fn mount_at(&self, path: &str) -> Option<&'s Mount> {
        let mounts = self.task.container().map_or(&[][..], |container| &container.mounts);
        mounts.iter().find(|mount| mount.target.trim_end_matches('/') == path.trim_end_matches('/'))
    }

    /// A text of the spec with the placeholders of the service and the slot filled in. Those of the node
    /// stay, because all tasks on one node get the same value. `None` if each task gets another text.
    pub(crate) fn fill(&self, text: &str, slot: u64) -> Option<String> {
        let by_slot = text.replace(SLOT, &slot.to_string());
        // A global service has no slot numbers: its slot placeholder stands for the node.
        let has_global_slot = self.is_global && by_slot != text;
        let needs_engine = has_global_slot || by_slot.contains("{{");
        if !needs_engine {
            return Some(by_slot);
        }
        // Each placeholder of the node is replaced by itself, so only those of the task depend on
        // `sample`.
        let fill_with = |sample: &str| {
            let values = Placeholders {
                node_id: "{{.Node.ID}}".to_owned(),
                node_hostname: "{{.Node.Hostname}}".to_owned(),
                node_os: "{{.Node.Platform.OS}}".to_owned(),
                node_architecture: "{{.Node.Platform.Architecture}}".to_owned(),
                ..self.placeholders(slot, sample)
            };
            values.fill(text).ok()
        };
        same_for_all_samples(fill_with)
    }

    /// The name of the mount's volume in a slot; `None` if it depends on the node or the task, or if the volume
    /// ends with its task.
    fn tracked_name(&self, mount: &Mount, slot: u64) -> Option<String> {
        // Only the rules of Compose let an anonymous volume outlive its task.
        if mount.source.is_empty() {
            let name = || anonymous_name(&self.annotations.name, slot, &mount.target);
            return self.has_compose_rules().then(name);
        }
        if !mount.source.contains("{{") {
            return Some(mount.source.clone());
        }
        // The slot is the only placeholder that a deployer may use, so it avoids the slow template engine.
        let by_slot = mount.source.replace(SLOT, &slot.to_string());
        if !by_slot.contains("{{") {
            // In a global service, the slot placeholder stands for the node, so the name differs on
            // each.
            return if self.is_global { None } else { Some(by_slot) };
        }
        // Other placeholders remain. The name is tracked only if every node and task gets the same one.
        same_for_all_samples(|sample| self.placeholders(slot, sample).fill(&mount.source).ok())
    }

    /// True if the spec mounts a volume with that name on the node, tracked or not.
    pub(crate) fn names_on(&self, node: &Node, name: &str, slot: u64) -> bool {
        let task_slot = if self.is_global { node.id.to_string() } else { slot.to_string() };
        self.volume_mounts().any(|mount| {
            let by_slot = mount.source.replace(SLOT, &task_slot);
            // Most names need no template engine.
            if !by_slot.contains("{{") {
                return by_slot == name;
            }
            let values = Placeholders {
                task_slot: task_slot.clone(),
                node_id: node.id.to_string(),
                node_hostname: node.description.hostname.clone(),
                node_os: node.description.platform.os.clone(),
                node_architecture: node.description.platform.architecture.clone(),
                // There is no task here, so its id and name get an arbitrary value.
                ..self.placeholders(slot, "a")
            };
            values.fill(&mount.source).is_ok_and(|filled| filled == name)
        })
    }

    /// Values for a slot. All values of the node and the task consist of `sample`.
    fn placeholders(&self, slot: u64, sample: &str) -> Placeholders {
        // Use the length of an id, because a template may cut the text.
        let sample = || sample.repeat(swarm_types::ID_LEN);
        Placeholders {
            service_id: self.id.to_string(),
            service_name: self.annotations.name.clone(),
            service_labels: self.annotations.labels.clone(),
            node_id: sample(),
            node_hostname: sample(),
            node_os: sample(),
            node_architecture: sample(),
            task_id: sample(),
            task_name: sample(),
            task_slot: if self.is_global { sample() } else { slot.to_string() },
        }
    }
}

/// Fills a text with two different samples for [`Mounter::placeholders`]. If the results are equal, the text
/// doesn't depend on those values. `None` otherwise.
fn same_for_all_samples(fill_with: impl Fn(&str) -> Option<String>) -> Option<String> {
    let first = fill_with("a")?;
    let second = fill_with("b")?;
    (first == second).then_some(first)
}

/// Number of tasks that a spec runs at the same time; `None` if it has one on each node.
pub(crate) const fn concurrency(spec: &ServiceSpec) -> Option<u64> {
    match spec.mode {
        ServiceMode::Replicated { replicas } => Some(replicas),
        ServiceMode::ReplicatedJob { max_concurrent, .. } => Some(max_concurrent),
        ServiceMode::Global | ServiceMode::GlobalJob => None,
    }
}

/// True if all slots of a service mount the volume of that name.
pub(crate) fn is_shared_by_slots(mounter: &Mounter<'_>, name: &str) -> bool {
    // A name that two slots have doesn't depend on the slot.
    [1, 2].into_iter().all(|slot| !mounter.mounts_of(name, slot).is_empty())
}

/// The services that mount the volume of that name in a slot.
pub(crate) fn users_of<'v>(view: &'v Snapshot, name: &str, slot: u64) -> Vec<&'v Service> {
    let mut users = view.possible_users(name);
    users.retain(|it| Mounter::of_service(it).has_volume(view, name, slot));
    users
}

/// Whether the mount is a local volume without a name and without options.
pub(crate) fn is_anonymous(mount: &Mount) -> bool {
    mount.kind == MountKind::Volume && mount.source.is_empty() && !is_unmanaged(mount)
}

/// An option of a volume's driver, such as `device`.
pub(crate) fn driver_option<'m>(mount: &'m Mount, key: &str) -> Option<&'m str> {
    mount.volume.as_ref()?.driver.as_ref()?.options.get(key).map(String::as_str)
}

/// Whether the volume has driver options, as for NFS, or another driver. The managers don't track it.
pub(crate) fn is_unmanaged(mount: &Mount) -> bool {
    let Some(driver) = mount.volume.as_ref().and_then(|options| options.driver.as_ref()) else {
        return false;
    };
    // An empty name selects the default driver.
    let is_local = matches!(driver.name.as_str(), "" | "local");
    !is_local || !driver.options.is_empty()
}

/// Whether a user has created the volume on nodes with options, such as those of an NFS server.
pub(crate) fn was_created_with_options(view: &Snapshot, name: &str) -> bool {
    view.nodes_reporting(name).filter_map(|node| node.volume(name)).any(|it| it.is_unmanaged)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anonymous_names_differ_for_different_paths_and_never_change() {
        for (path, expected) in [
            ("/var/lib/mysql", "db.1.var-lib-mysql"),
            ("/var/lib/mysql/", "db.1.var-lib-mysql"),
            ("/a/b", "db.1.a-b"),
            ("/a-b", "db.1.a-b.2a89df63"),
            ("/a_b", "db.1.a-b.1ba46871"),
        ] {
            assert_eq!(anonymous_name("db", 1, path), expected);
        }
        assert!(anonymous_name("db", 1, &"/long".repeat(200)).len() < 128);
    }
}
