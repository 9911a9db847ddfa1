//! Secrets and configs of this node's tasks, received from managers and kept only in memory.
//!
//! Each task gets its secrets and configs as files on a ramfs of its own. The kernel never swaps a
//! ramfs out, and frees it with the last process that uses it. Each task has a directory in
//! `RUN_DIR/payloads`, on which its ramfs is mounted from PREPARING until its process has ended.

mod unpack;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Component, Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags, mount, mount_remount};
use swarm_types::archive::{self, Entry};
use swarm_types::fault::{AccessFault, Denial, TaskFault};
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::mount::Mount;
use swarm_types::spec::secret::FileTarget;
use swarm_types::{ObjectId, Sensitive, Task, TaskId};

use crate::assignment::{Extent, Payload, PayloadChanges};
use crate::executor::ExecError;
use crate::executor::template::{NodeFacts, PayloadTemplate};

/// Directory of the ramfs mounts within the run directory.
pub(crate) const DIR: &str = "payloads";
/// Directory of secrets with a relative target, as in Docker.
const SECRETS: &str = "/run/secrets";

const FLAGS: MountFlags = MountFlags::NODEV.union(MountFlags::NOSUID).union(MountFlags::NOEXEC);

/// Bytes of the files of one task. The daemon's memory holds them, outside the limits of the container.
const MAX_BYTES: usize = 32 << 20;

/// The secrets and configs of this node.
pub(crate) struct Payloads {
    received: Mutex<BTreeMap<ObjectId, Payload>>,
    dir: PathBuf,
}

/// A file that a task references.
struct Reference<'a> {
    id: ObjectId,
    name: &'a str,
    file: &'a FileTarget,
}

/// The file or folder at the target of a reference.
enum Content {
    File(Sensitive),
    Archive(Vec<Entry>),
}

impl Payloads {
    /// Starts empty. The tasks' mounts are made in `run_dir`.
    pub(crate) fn new(run_dir: &Path) -> Self {
        Self { received: Mutex::default(), dir: run_dir.join(DIR) }
    }

    fn received(&self) -> MutexGuard<'_, BTreeMap<ObjectId, Payload>> {
        self.received.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies the changes of an assignment. A complete assignment also removes every secret and
    /// config that it does not name.
    pub(crate) fn take(&self, extent: Extent, changes: PayloadChanges) {
        let mut all = self.received();
        if extent != Extent::Changes {
            let named: BTreeSet<_> = changes.received.iter().map(|payload| payload.id).collect();
            all.retain(|id, _| named.contains(id));
        }
        all.extend(changes.received.into_iter().map(|payload| (payload.id, payload)));
        for id in &changes.removed {
            all.remove(id);
        }
    }

    /// Writes the secrets and configs of a task to its ramfs, with their owners and modes.
    ///
    /// # Errors
    ///
    /// [`ExecError::Waits`] until the managers have sent all of them; [`ExecError::Spec`] for an
    /// invalid template or archive, and for more than 32 MiB.
    pub(crate) fn files(
        &self,
        task: &Task,
        node: &NodeFacts,
    ) -> Result<Vec<swarm_runtime::File>, ExecError> {
        let Some(spec) = task.spec().container() else { return Ok(Vec::new()) };
        let references = references(spec);
        if references.is_empty() {
            return Ok(Vec::new());
        }
        let contents = self.contents(&references, task, node)?;
        let failed = |source| ExecError::Later { verb: "write the secrets of", source };
        self.release(task.id).map_err(|error| failed(error.into()))?;
        let dir = self.dir.join(task.id.as_str());
        let written = write(&dir, &references, &contents, &spec.mounts);
        written.map_err(|error| failed(error.into()))
    }

    /// The contents of the references, in their order.
    fn contents(
        &self,
        references: &[Reference<'_>],
        task: &Task,
        node: &NodeFacts,
    ) -> Result<Vec<Content>, ExecError> {
        let all = self.received();
        let find = |reference: &Reference<'_>| {
            all.get(&reference.id).ok_or_else(|| {
                let kind = kind(reference.id).to_string();
                ExecError::Waits(TaskFault::AwaitsPayload { kind, name: reference.name.to_owned() })
            })
        };
        let payloads = references.iter().map(find).collect::<Result<Vec<_>, _>>()?;
        let by_target: BTreeMap<_, _> = references
            .iter()
            .zip(&payloads)
            .map(|(it, payload)| ((kind(it.id), it.file.name.as_str()), &payload.data))
            .collect();
        let template = PayloadTemplate::new(task, node, &by_target);
        let mut bytes = 0;
        let bounded = |(reference, payload): (&Reference<'_>, &&Payload)| {
            let data = &payload.data;
            let content = match payload.templating.as_str() {
                "" => Content::File(data.clone()),
                archive::DRIVER => Content::Archive(entries(reference, data)?),
                _ => Content::File(template.fill(kind(payload.id), &payload.name, data)?),
            };
            bytes += match &content {
                Content::File(data) => data.expose().len(),
                Content::Archive(_) => archive::unpacked_bytes(data.expose()),
            };
            if bytes > MAX_BYTES {
                let why = "secrets and configs are too large: a task can have 32 MiB; use a volume";
                return Err(ExecError::Spec { field: "Configs", why: why.to_owned() });
            }
            Ok(content)
        };
        references.iter().zip(&payloads).map(bounded).collect()
    }

    /// The fault for a secret or config that the task's user may not read; `None` if the path has neither.
    pub(crate) fn denied(&self, task: &Task, denial: Box<Denial>) -> Option<AccessFault> {
        let references = references(task.spec().container()?);
        let reference = references.iter().find(|it| target(it) == denial.path)?;
        let all = self.received();
        let payload = all.get(&reference.id)?;
        Some(if payload.templating == archive::DRIVER {
            AccessFault::Bundle { denial }
        } else {
            let kind = kind(reference.id).to_owned();
            AccessFault::Payload { denial, kind, name: reference.name.to_owned() }
        })
    }

    /// Unmounts the ramfs of a task. The kernel frees its memory once no process of the task runs.
    /// `Ok` if it is not mounted.
    pub(crate) fn release(&self, task: TaskId) -> io::Result<()> {
        unmount(&self.dir.join(task.as_str()))
    }
}

/// Unmounts the secrets and configs of all tasks, when Swarm is removed from a host.
///
/// # Errors
///
/// The kernel refuses to unmount a directory, or the directory cannot be read or removed.
pub fn release_payloads(run_dir: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(run_dir.join(DIR)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    entries.into_iter().try_for_each(|entry| unmount(&entry?.path()))
}

fn kind(id: ObjectId) -> &'static str {
    if matches!(id, ObjectId::Secret(_)) { "secret" } else { "config" }
}

fn references(spec: &ContainerSpec) -> Vec<Reference<'_>> {
    let secrets = spec.secrets.iter().map(|it| Reference {
        id: ObjectId::Secret(it.id),
        name: &it.name,
        file: &it.target,
    });
    let configs = spec.configs.iter().filter_map(|it| {
        let file = it.target.as_ref()?;
        Some(Reference { id: ObjectId::Config(it.id), name: &it.name, file })
    });
    secrets.chain(configs).collect()
}

/// The path in the container, without `..`.
fn target(reference: &Reference<'_>) -> String {
    let base = if matches!(reference.id, ObjectId::Secret(_)) { SECRETS } else { "/" };
    let mut target = PathBuf::new();
    // An absolute name replaces the base.
    for part in Path::new(base).join(&reference.file.name).components() {
        match part {
            Component::ParentDir => drop(target.pop()),
            part => target.push(part),
        }
    }
    target.display().to_string()
}

fn entries(reference: &Reference<'_>, data: &Sensitive) -> Result<Vec<Entry>, ExecError> {
    let entries = if Path::new(&target(reference)).starts_with("/dev") {
        // runc hides files of `/proc` behind `/dev/null`.
        Err("it could replace devices; mount it outside of /dev".to_owned())
    } else {
        archive::decode(data.expose()).map_err(|error| error.to_string())
    };
    entries.map_err(|why| ExecError::Spec {
        field: "Secrets",
        why: format!("cannot unpack secret {}: {why}", reference.name),
    })
}

fn write(
    dir: &Path,
    references: &[Reference<'_>],
    contents: &[Content],
    mounts: &[Mount],
) -> io::Result<Vec<swarm_runtime::File>> {
    mount_ramfs(dir)?;
    let mut files = Vec::new();
    let mut flags = FLAGS;
    for (position, (reference, content)) in references.iter().zip(contents).enumerate() {
        let source = dir.join(position.to_string());
        match content {
            Content::File(data) => {
                let file =
                    OpenOptions::new().write(true).create_new(true).mode(0o600).open(&source)?;
                fill(file, reference.file, data.expose())?;
            }
            Content::Archive(entries) => {
                unpack::unpack(&source, entries)?;
                // Projects mount scripts, such as an entry point.
                flags.remove(MountFlags::NOEXEC);
            }
        }
        files.push(swarm_runtime::File { source, target: target(reference) });
    }
    unpack::add_mount_points(&files, mounts)?;
    // Remount read-only. Otherwise a container could fill the memory of the node.
    mount_remount(dir, flags | MountFlags::RDONLY, "")?;
    Ok(files)
}

fn fill(mut file: File, target: &FileTarget, content: &[u8]) -> io::Result<()> {
    let number = |text: &str| match text {
        "" => Ok(0),
        text => text.parse::<u32>().map_err(io::Error::other),
    };
    file.write_all(content)?;
    fchown(&file, Some(number(&target.uid)?), Some(number(&target.gid)?))?;
    file.set_permissions(Permissions::from_mode(target.mode))
}

/// Creates the directory, and mounts a ramfs there that only root can enter.
pub(crate) fn mount_ramfs(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    Ok(mount("ramfs", dir, "ramfs", FLAGS, c"mode=0700")?)
}

/// Unmounts and removes the directory, if it exists.
pub(crate) fn unmount(dir: &Path) -> io::Result<()> {
    match rustix::mount::unmount(dir, UnmountFlags::DETACH) {
        // EINVAL: the directory is not a mount point.
        Ok(()) | Err(Errno::INVAL) => {}
        Err(Errno::NOENT) => return Ok(()),
        Err(error) => return Err(error.into()),
    }
    fs::remove_dir(dir)
}

#[cfg(test)]
mod tests;
