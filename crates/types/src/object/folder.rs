//! Folders and devices of a host that services mount. Swarm does not own them, but records where they are.
//!
//! That record, a tie, is not part of the spec, so it survives a rollback and `swarm down`. It belongs to
//! a service, not to a path, because members of etcd use one path on different hosts.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use crate::database::is_auxiliary;
use crate::spec::Annotations;
use crate::spec::mount::{Mount, MountKind, clean_target};
use crate::spec::service::{ServiceMode, ServiceSpec};
use crate::spec::task::TaskSpec;
use crate::{NodeId, Template};

/// Folders that belong to the system of each node.
const SYSTEM: [&str; 10] = [
    "/boot",
    "/dev",
    "/etc",
    "/lib",
    "/proc",
    "/run",
    "/sys",
    "/usr",
    "/var/lib/docker",
    "/var/run",
];
/// System folders in which users also keep projects.
const PROJECT_PARENTS: [&str; 4] = ["/etc", "/run/media", "/usr/local", "/usr/src"];
/// Type prefixes of file systems that several nodes can mount at the same time.
const SHARED_FILE_SYSTEMS: [&str; 11] = [
    "9p",
    "ceph",
    "cifs",
    "fuse.",
    "gfs2",
    "glusterfs",
    "lustre",
    "nfs",
    "ocfs2",
    "smb",
    "virtiofs",
];
/// Programs behind FUSE that several nodes can mount.
const SHARED_BY_FUSE: [&str; 9] =
    ["ceph", "glusterfs", "juicefs", "lizardfs", "mfs", "rclone", "s3fs", "seaweedfs", "sshfs"];

/// Whether several nodes can mount a file system of this type, as `mount -t` names it.
#[must_use]
pub fn is_shared_file_system(kind: &str) -> bool {
    SHARED_FILE_SYSTEMS.iter().any(|it| kind.starts_with(it))
}

/// As [`is_shared_file_system`], but only if the type proves it. A program behind FUSE may be local, as mergerfs is.
#[must_use]
pub fn is_on_several_hosts(kind: &str) -> bool {
    match kind.strip_prefix("fuse.") {
        Some(program) => SHARED_BY_FUSE.iter().any(|it| program.starts_with(it)),
        None => is_shared_file_system(kind),
    }
}

/// Whether a path belongs to the system of each node.
#[must_use]
pub fn is_system_path(path: &str) -> bool {
    path == "/" || SYSTEM.iter().any(|folder| Path::new(path).starts_with(folder))
}

/// Whether a mounted path is a socket. It ties a service to its node, but holds no data.
#[must_use]
pub fn is_socket(path: &str) -> bool {
    path.ends_with(".sock")
}

/// Whether a bind in a system folder has the form of `./data:/data` in a project such as `/etc/shop`.
fn is_project_data(source: &str, mount: &Mount) -> bool {
    let mut below = PROJECT_PARENTS.iter().filter_map(|it| Path::new(source).strip_prefix(it).ok());
    !mount.read_only
        && Path::new(source) != Path::new(&mount.target)
        && below.any(|it| it.iter().count() > 1)
}

/// The node that has the host folders of a service. The record outlives the service and the node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FolderTie {
    /// The stack of the service; empty without one.
    pub stack: String,
    /// The name of the service.
    pub service: String,
    /// The node.
    pub node: NodeId,
    /// Its host name. A host gets another node id when it is restored or joins again.
    pub hostname: String,
    /// The folders of the last task, and then writable ones of earlier tasks.
    pub folders: Vec<HostFolder>,
    /// The image of the last task. `swarm up` returns to it after `swarm down`.
    pub image: String,
    /// As [`ImageRecord::known_as`](super::volume_image::ImageRecord::known_as), by the path of each folder
    /// that has such a name. A folder keeps its name when the service leaves it.
    pub known_as: BTreeMap<String, String>,
}

/// A mounted path that other nodes do not have: a folder, or a device such as a USB stick.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HostFolder {
    /// The source of a bind or a device, or the `device` option of a volume.
    pub path: String,
    /// The path in the container.
    pub target: String,
    /// The service can store data there.
    pub is_writable: bool,
    /// It is one of the container's `devices`, or the parent of a macvlan network. A device holds no data, so
    /// services never share one.
    pub is_device: bool,
}

impl HostFolder {
    /// `None` for all other mounts, also for system folders.
    #[must_use]
    pub fn of(mount: &Mount) -> Option<Self> {
        let path = match mount.kind {
            MountKind::Bind => clean_target(&mount.source)
                .filter(|it| !is_system_path(it) || is_project_data(it, mount))?,
            MountKind::Volume => {
                let options = &mount.volume.as_ref()?.driver.as_ref()?.options;
                options.get("type").filter(|it| !is_shared_file_system(it))?;
                clean_target(options.get("device")?)?
            }
            _ => return None,
        };
        let target = mount.target.clone();
        Some(Self { path, target, is_writable: !mount.read_only, is_device: false })
    }

    /// The host folders that a task mounts.
    pub fn all(task: &TaskSpec) -> impl Iterator<Item = Self> {
        task.container().into_iter().flat_map(|it| &it.mounts).filter_map(Self::of)
    }

    /// The devices of a task, and the parent interfaces of its macvlan networks.
    fn devices<'s>(service: &'s Annotations, task: &'s TaskSpec) -> impl Iterator<Item = Self> {
        let files = task.container().into_iter().flat_map(|it| &it.devices);
        let files = files.map(|it| (&it.source, &it.target));
        let parents = service.fields.macvlan_parents.iter().map(|it| (it, it));
        files.chain(parents).map(|(path, target)| Self {
            path: path.clone(),
            target: target.clone(),
            is_writable: false,
            is_device: true,
        })
    }

    /// Whether a task has a folder or device that can tie it to a node.
    #[must_use]
    pub fn is_in(template: &Template) -> bool {
        let task = &template.spec;
        Self::all(task).chain(Self::devices(&template.service_annotations, task)).next().is_some()
    }

    /// True if both are folders, and one contains the other.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        let own = Path::new(&self.path);
        let theirs = Path::new(&other.path);
        !self.is_device && !other.is_device && (own.starts_with(theirs) || theirs.starts_with(own))
    }
}

impl fmt::Display for HostFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.path, self.target)
    }
}

/// The host folders that can keep a service on one node.
#[derive(Clone, Debug)]
pub struct FolderUse<'s> {
    /// The stack of the service.
    pub stack: &'s str,
    /// The name of the service.
    pub service: &'s str,
    /// Its image.
    pub image: &'s str,
    /// Its placement constraints.
    pub constraints: &'s [String],
    /// At least one folder or device. Writable folders come first, and devices last.
    pub folders: Vec<HostFolder>,
    /// A constraint chooses nodes by more than their platform.
    pub is_placed: bool,
    /// The service gets a [`FolderTie`]. Otherwise it only follows existing ones.
    pub needs_tie: bool,
    /// It has Docker's rules, so only its data counts, and it is tied once a node has found that on a local disk.
    pub follows_data: bool,
}

impl<'s> FolderUse<'s> {
    /// `None` without host folders and devices, and for a global service. Under Docker's rules, also `None`
    /// unless a single replica writes data.
    #[must_use]
    pub fn of_spec(spec: &'s ServiceSpec) -> Option<Self> {
        Self::new(&spec.annotations, &spec.task, spec.mode)
    }

    /// The same for a task whose service has this mode now.
    #[must_use]
    pub fn of_template(template: &'s Template, mode: ServiceMode) -> Option<Self> {
        Self::new(&template.service_annotations, &template.spec, mode)
    }

    fn new(service: &'s Annotations, task: &'s TaskSpec, mode: ServiceMode) -> Option<Self> {
        let tasks = match mode {
            ServiceMode::Replicated { replicas } => replicas,
            ServiceMode::ReplicatedJob { max_concurrent, .. } => max_concurrent,
            ServiceMode::Global | ServiceMode::GlobalJob => return None,
        };
        let container = task.container()?;
        // The job of `swarm run --like` is attached, and lacks the labels of its service.
        let follows_data = !service.fields.compose_volumes && !container.attached;
        if follows_data && (mode.is_job() || tasks > 1) {
            return None;
        }
        let is_data = |it: &HostFolder| {
            let image = container.image_metadata();
            it.is_writable
                && !is_auxiliary(&it.target)
                && !service.fields.shares_folder(&it.target)
                && image.is_none_or(|image| image.is_data_path(&it.target))
        };
        let mut folders =
            Vec::from_iter(HostFolder::all(task).filter(|it| !follows_data || is_data(it)));
        folders.sort_by_key(|it| !it.is_writable);
        let constraints = task.placement.constraints.as_slice();
        let is_placed = task.placement.chooses_nodes();
        // A user who chooses nodes has checked that they have the devices.
        if !is_placed && !follows_data {
            folders.extend(HostFolder::devices(service, task));
        }
        let is_only_writer = folders.first()?.is_writable && tasks <= 1;
        let is_disk = |it: &Mount| it.kind == MountKind::Volume && HostFolder::of(it).is_some();
        let needs_tie = !container.attached
            && !follows_data
            && (!is_placed || is_only_writer || container.mounts.iter().any(is_disk));
        let stack = service.stack();
        let service = service.name.as_str();
        let image = container.image.as_str();
        Some(Self {
            stack,
            service,
            image,
            constraints,
            folders,
            is_placed,
            needs_tie,
            follows_data,
        })
    }

    /// The service's folder that must be on one node with `others`. A user who chooses nodes has put the
    /// read-only files on each of them. The job of `swarm run --like` follows the device of its service.
    #[must_use]
    pub fn shared(&self, others: &[HostFolder]) -> Option<&HostFolder> {
        self.folders.iter().find(|own| {
            let counts = |it: &HostFolder| own.is_writable || it.is_writable || !self.is_placed;
            let follows_device = own.is_device && !self.needs_tie && others.contains(own);
            follows_device || others.iter().any(|it| it.overlaps(own) && counts(it))
        })
    }

    /// True if the service's own tie applies to this spec. It also applies after a path has changed.
    #[must_use]
    pub fn is_held_by(&self, own: &FolderTie) -> bool {
        let has_data = own.folders.iter().any(|it| it.is_writable);
        self.shared(&own.folders).is_some() || self.needs_tie && (has_data || !self.is_placed)
    }

    /// The tie of these folders to a node.
    #[must_use]
    pub fn tie(&self, node: NodeId, hostname: &str) -> FolderTie {
        FolderTie {
            stack: self.stack.to_owned(),
            service: self.service.to_owned(),
            node,
            hostname: hostname.to_owned(),
            folders: self.folders.clone(),
            image: self.image.to_owned(),
            known_as: BTreeMap::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::Driver;
    use crate::spec::mount::VolumeOptions;

    #[test]
    fn system_folders_and_servers_are_no_host_folders() {
        let bind =
            |path: &str| Mount { kind: MountKind::Bind, source: path.into(), ..Mount::default() };
        let volume = |kind: &str, device: &str| {
            let options = [("type".into(), kind.into()), ("device".into(), device.into())].into();
            let driver = Some(Driver { name: String::new(), options });
            Mount {
                volume: Some(VolumeOptions { driver, ..Default::default() }),
                ..Mount::default()
            }
        };
        for (mount, expected) in [
            (bind("/srv/./pg/"), Some("/srv/pg")),
            (bind("/library"), Some("/library")),
            (bind("/var/run/docker.sock"), None),
            (bind("/"), None),
            (bind("/etc/localtime"), None),
            (bind("/etc/shop/pg"), Some("/etc/shop/pg")),
            (bind("/usr/local/shop/pg"), Some("/usr/local/shop/pg")),
            (Mount { read_only: true, ..bind("/etc/ssl/certs") }, None),
            (Mount { target: "/etc/ssl/certs/".into(), ..bind("/etc/ssl/certs") }, None),
            (volume("none", "/srv/pg"), Some("/srv/pg")),
            (volume("ext4", "/dev/sdb1"), Some("/dev/sdb1")),
            (volume("nfs", ":/pg"), None),
            (volume("cifs", "//nas/pg"), None),
            (volume("tmpfs", "tmpfs"), None),
            (Mount::default(), None),
        ] {
            assert_eq!(HostFolder::of(&mount).map(|it| it.path).as_deref(), expected, "{mount:?}");
        }
    }
}
