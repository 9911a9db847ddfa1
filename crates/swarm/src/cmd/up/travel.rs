//! Replaces read-only bind mounts of small paths of the project by secrets that hold them as archives.
//!
//! Such a path travels with the release: it needs no host access, and ties its service to no node. A path
//! with only placeholders is meant to get its files later, so it stays a bind mount wherever one is allowed.

mod pack;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fmt, iter};

use sha2::{Digest, Sha256};
use swarm_client::{Client, LocalState};
use swarm_compose::{NAMESPACE_LABEL, Object, Stack};
use swarm_types::Sensitive;
use swarm_types::archive::{self, ArchiveError, LIVE_LABEL, PLACEHOLDERS_LABEL};
use swarm_types::labels::{self, Kind};
use swarm_types::names::NameRule;
use swarm_types::notice::{Notice, Notices};
use swarm_types::object::folder::is_system_path;
use swarm_types::spec::mount::{Mount, MountKind, Propagation, clean_target};
use swarm_types::spec::secret::{FileTarget, SecretSpec};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::TaskRuntime;
use swarm_types::spec::{Annotations, Driver};

use self::pack::Packed;
use crate::cmd::stack::files;
use crate::output::Printer;
use crate::remote::binds;

/// Characters of a path in the name of its secret.
const MAX_NAME_PART: usize = 24;

/// Why a path stays a bind mount.
#[derive(Debug)]
enum Reason {
    Writable,
    Label,
    Outside,
    Overlaps(PathBuf),
    Propagation,
    Target,
    Placeholder,
    Special(PathBuf),
    Unreadable(PathBuf, std::io::Error),
    Limit(ArchiveError),
}

impl Reason {
    /// Whether the path is meant to get its files later. The node creates a missing one as an empty folder.
    fn awaits_files(&self) -> bool {
        match self {
            Self::Placeholder => true,
            Self::Unreadable(_, error) => error.kind() == std::io::ErrorKind::NotFound,
            _ => false,
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Writable => f.write_str("the mount is not read-only (:ro)"),
            Self::Label => write!(f, "its service has the label {LIVE_LABEL}"),
            Self::Outside => f.write_str("it is not below the project's folder"),
            Self::Overlaps(path) => write!(f, "it overlaps the writable mount {}", path.display()),
            Self::Propagation => f.write_str("the mount asks for propagation"),
            Self::Target => f.write_str("its target is in /dev, or is a template"),
            Self::Placeholder => f.write_str("it was empty, or had only placeholders"),
            Self::Special(path) => write!(f, "{} is not a regular file or folder", path.display()),
            Self::Unreadable(path, why) => write!(f, "{} cannot be read: {why}", path.display()),
            Self::Limit(limit) => write!(f, "{limit}"),
        }
    }
}

/// Changes the stack, and names each path. `writable` are the paths of a host to which any service
/// of the `project` writes.
pub(super) async fn apply(
    stack: &mut Stack,
    writable: &[String],
    project: &files::Environment,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let mut packer = Packer::new(&project.folder, writable, Binds::of(&stack.name, client).await?);
    let mut notes = Notices::default();
    // The check takes the folder of each file. The project folder may contain no compose file.
    let local_files =
        [&project.files[..], &[project.folder.join(".env").display().to_string()]].concat();
    for (source, reason) in packer.replace_binds(stack) {
        let cause = format!("cannot be bundled with the release, because {reason}");
        binds::check(client, iter::once(source.as_str()), &local_files)
            .map_err(|refusal| anyhow::anyhow!("{refusal}. The path {cause}"))?;
        match reason {
            Reason::Writable | Reason::Label => {}
            Reason::Placeholder => notes.push(Notice::about(&source, |source| format!(
                "{source} stays a live bind mount, because {reason}: files that you add appear at once."
            ))),
            Reason::Outside if is_system_path(&source) => {}
            _ => notes.push(Notice::about(&source, |source| format!("{source} stays a bind mount: it {cause}."))),
        }
    }
    notes.extend(packer.archives.iter().map(|(path, packed)| {
        Notice::about(&format!("./{}", path.display()), |path| bundled_note(path, packed))
    }));
    notes.lines().iter().for_each(|note| out.note(note));
    Ok(())
}

fn bundled_note(path: &str, packed: &Packed) -> String {
    if packed.is_placeholder {
        format!(
            "{path} has no content yet, and is bundled with the release, because its tasks cannot \
             mount this folder. Files that you add appear after the next `swarm up`."
        )
    } else {
        format!(
            "{path} is bundled with the release: an edit now takes a `swarm up`. The label \
             {LIVE_LABEL}=true keeps it a live bind mount."
        )
    }
}

/// Where this command may mount the project's paths.
#[derive(Default)]
struct Binds {
    /// The project isn't on a node, or the user has no host access.
    is_refused: bool,
    has_other_nodes: bool,
    /// The [`PLACEHOLDERS_LABEL`] of each deployed service, by its name.
    recorded: BTreeMap<String, Vec<String>>,
}

impl Binds {
    async fn of(stack: &str, client: &Client) -> anyhow::Result<Self> {
        let info = client.info().await?;
        let rows = match info.state {
            LocalState::Inactive => Vec::new(),
            _ => client.stack_services(stack).await?,
        };
        let services = rows.iter().map(|row| &row.service.spec.annotations);
        let recorded = services.map(|it| (it.name.clone(), it.fields.placeholder_binds.clone()));
        Ok(Self {
            is_refused: client.is_remote() || info.denies_host_access,
            has_other_nodes: info.nodes > 1,
            recorded: recorded.collect(),
        })
    }

    /// Whether the service's tasks would find the project's paths. One that chooses its nodes isn't tied to
    /// this one.
    fn reach(&self, spec: &ServiceSpec) -> bool {
        let chooses_nodes = spec.mode.is_global() || spec.task.placement.chooses_nodes();
        !(self.is_refused || self.has_other_nodes && chooses_nodes)
    }

    /// Whether an earlier deploy found only placeholders for this mount. Bundling the files that have
    /// arrived since would hide all later ones.
    fn was_placeholder(&self, service: &str, target: &str) -> bool {
        self.recorded.get(service).is_some_and(|targets| targets.iter().any(|it| it == target))
    }
}

/// Packs each path of a project once. Its paths have no symbolic links.
struct Packer {
    folder: PathBuf,
    writable: Vec<PathBuf>,
    binds: Binds,
    /// By the path relative to `folder`.
    archives: BTreeMap<PathBuf, Packed>,
}

impl Packer {
    fn new(folder: &Path, writable: &[String], binds: Binds) -> Self {
        let writable = writable.iter().map(|it| resolve(Path::new(it))).collect();
        Self { folder: resolve(folder), writable, binds, archives: BTreeMap::new() }
    }

    /// Returns the sources of the bind mounts that remain.
    fn replace_binds(&mut self, stack: &mut Stack) -> Vec<(String, Reason)> {
        let mut remaining = Vec::new();
        let mut secrets = BTreeMap::new();
        for service in &mut stack.services {
            let may_bind = self.binds.reach(&service.spec);
            let owner = &service.spec.annotations;
            let TaskRuntime::Container(container) = &mut service.spec.task.runtime else {
                continue;
            };
            let mut placeholders = Vec::new();
            for mount in std::mem::take(&mut container.mounts) {
                let packed = (mount.kind == MountKind::Bind).then(|| {
                    if owner.fields.keeps_binds {
                        Err(Reason::Label)
                    } else {
                        self.pack(owner, &mount, may_bind)
                    }
                });
                match packed {
                    Some(Ok((secret, target))) => {
                        service.secrets.push((secret.annotations.name.clone(), target));
                        secrets.insert(secret.annotations.name.clone(), secret);
                    }
                    Some(Err(reason)) => {
                        if reason.awaits_files() {
                            placeholders.extend(clean_target(&mount.target));
                        }
                        remaining.push((mount.source.clone(), reason));
                        container.mounts.push(mount);
                    }
                    None => container.mounts.push(mount),
                }
            }
            record_placeholders(&mut service.spec, placeholders);
        }
        stack.secrets.extend(secrets.into_values().map(Object::Own));
        remaining
    }

    /// Returns the secret that replaces a bind mount of a service, and its target.
    fn pack(
        &mut self,
        service: &Annotations,
        mount: &Mount,
        may_bind: bool,
    ) -> Result<(SecretSpec, FileTarget), Reason> {
        let path = self.relative_source(mount)?;
        let target = clean_target(&mount.target)
            .filter(|it| !it.contains("{{") && !Path::new(it).starts_with("/dev"))
            .ok_or(Reason::Target)?;
        if self.binds.was_placeholder(&service.name, &target) {
            return Err(Reason::Placeholder);
        }
        let packed = match self.archives.get(&path) {
            Some(packed) => packed.clone(),
            None => pack::pack(&self.folder.join(&path))?,
        };
        if packed.is_placeholder && may_bind {
            return Err(Reason::Placeholder);
        }
        let secret = secret(service, &path, packed.data.clone());
        self.archives.insert(path, packed);
        // Docker's defaults, which its clients leave as they are. Nodes take the values from the archive.
        let uid = "0".to_owned();
        let gid = "0".to_owned();
        Ok((secret, FileTarget { name: target, uid, gid, mode: 0o444 }))
    }

    /// Checks the conditions that do not depend on the content.
    fn relative_source(&self, mount: &Mount) -> Result<PathBuf, Reason> {
        if !mount.read_only {
            return Err(Reason::Writable);
        }
        let source = resolve(Path::new(&mount.source));
        // A project in `/` would own the files of the system.
        let is_below = source != self.folder && self.folder.parent().is_some();
        if !is_below {
            return Err(Reason::Outside);
        }
        let path = source.strip_prefix(&self.folder).map_err(|_| Reason::Outside)?;
        if Path::new(&mount.source).is_symlink() {
            return Err(Reason::Special(PathBuf::from(&mount.source)));
        }
        let overlaps = |it: &&PathBuf| it.starts_with(&source) || source.starts_with(it);
        if let Some(writable) = self.writable.iter().find(overlaps) {
            return Err(Reason::Overlaps(writable.clone()));
        }
        match mount.bind.as_ref().map(|it| it.propagation).unwrap_or_default() {
            Propagation::Private | Propagation::RPrivate => Ok(path.to_owned()),
            _ => Err(Reason::Propagation),
        }
    }
}

fn record_placeholders(spec: &mut ServiceSpec, mut targets: Vec<String>) {
    // The label is a comma-separated list.
    targets.retain(|it| !it.contains(','));
    if !targets.is_empty() {
        spec.annotations.labels.insert(PLACEHOLDERS_LABEL.to_owned(), targets.join(","));
        labels::derive(spec);
    }
}

/// Follows the symbolic links in the part of a path that exists.
fn resolve(path: &Path) -> PathBuf {
    let resolved = path.ancestors().find_map(|start| {
        let mut resolved = start.canonicalize().ok()?;
        resolved.extend(path.strip_prefix(start).ok()?);
        Some(resolved)
    });
    resolved.unwrap_or_else(|| path.to_owned())
}

/// Each service has its own secret, because a deployer may not use the secret of a service with host access.
/// The name omits the content's digest, which would let viewers test guesses.
fn secret(service: &Annotations, path: &Path, data: Sensitive) -> SecretSpec {
    let stack = service.stack();
    let path = path.to_string_lossy();
    let letters = path.chars().map(|it| if it.is_ascii_alphanumeric() { it } else { '-' });
    let letters: String = letters.take(MAX_NAME_PART).collect();
    let digest = Sha256::digest(format!("{}/{path}", service.name));
    let digest: String = digest.iter().take(6).map(|byte| format!("{byte:02x}")).collect();
    let labels = [(NAMESPACE_LABEL.to_owned(), stack.to_owned())].into();
    let name = format!("{stack}_{letters}-{digest}");
    let mut annotations = Annotations::of(Kind::Payload, name, labels);
    NameRule::File.relax(&mut annotations);
    let templating = Some(Driver { name: archive::DRIVER.to_owned(), ..Driver::default() });
    SecretSpec { annotations, data, templating, driver: None }
}

#[cfg(test)]
mod tests;
