//! Prepares volumes and bind sources on the host before a container is created.
//!
//! [`plan`] has no side effects; [`apply`] carries out its result and is idempotent.
//! The names of anonymous volumes are derived from the container's id, so they need not be stored.

mod apply;

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};

use swarm_types::defaults::ANONYMOUS_LABEL;
use swarm_types::spec::mount::{anonymous_volume, clean_target};
use swarm_types::spec_warnings::ENGINE_DIR;

use super::spec::{Planned, Source};
use super::storage::{MountOwner, WritableMount};
use super::{BindOptions, ContainerConfig, File, Mount, StoredVolume, api_sockets};
use crate::container::subpath;
use crate::image::ImageConfig;
use crate::sockets::{ApiAccess, Binding};
use crate::{Error, Options};
use swarm_storage::volumes::{NewVolume, store};

/// Volumes and bind sources of one container.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) mounts: Vec<Planned>,
    volumes: Vec<Use>,
    binds: Vec<BindSource>,
    /// Files and folders that runc will make on the host.
    pub(super) mount_points: Vec<PathBuf>,
    /// Its own sockets of the node's APIs.
    pub(super) sockets: Vec<Binding>,
    /// Sockets of the host that no mount may lead to.
    forbidden: Vec<PathBuf>,
}

/// A volume and how the container uses it.
#[derive(Debug)]
struct Use {
    volume: NewVolume,
    subpath: String,
    /// The path in the image that fills it.
    filled_from: Option<String>,
}

#[derive(Debug)]
struct BindSource {
    path: PathBuf,
    missing: Missing,
}

/// How to treat a bind source that does not exist.
#[derive(Clone, Copy, Debug)]
enum Missing {
    Refused,
    Made,
}

impl Plan {
    /// The volumes to store with the container's record.
    pub(super) fn stored_volumes(&self) -> Vec<StoredVolume> {
        let extension = |it: &Use| StoredVolume {
            name: it.volume.name.clone(),
            subpath: it.subpath.clone(),
            filled_from: it.filled_from.clone(),
        };
        self.volumes.iter().map(extension).collect()
    }

    pub(super) fn bind_sources(&self) -> Vec<PathBuf> {
        self.binds.iter().map(|it| it.path.clone()).collect()
    }

    /// The mounts to which the rule of one writer applies.
    pub(super) fn writable(&self, owner: &MountOwner<'_>, volume_dir: &Path) -> Vec<WritableMount> {
        // The volumes are in the order of their mounts.
        let mut volumes = self.volumes.iter();
        let mut all = Vec::new();
        for Planned { target, source, read_only } in &self.mounts {
            let mount = match source {
                Source::Volume(_) => volumes.next().map(|Use { volume, subpath, .. }| {
                    let data = store::data(volume_dir, &volume.name);
                    owner.volume(&volume.name, data, subpath, target)
                }),
                Source::Bind(path, _) => owner.bind(path, target),
                Source::Tmpfs(_) => None,
            };
            if !read_only {
                all.extend(mount);
            }
        }
        all
    }

    fn volume(&mut self, container: &Volumes<'_>, target: &str, read_only: bool, used: Use) {
        let name = &used.volume.name;
        let place = if used.subpath.is_empty() {
            store::data(container.dir, name)
        } else {
            subpath::place(container.dir, container.id, self.volumes.len())
        };
        let source = Source::Volume(place);
        self.mounts.push(Planned { target: target.into(), source, read_only });
        self.volumes.push(used);
    }
}

/// The volumes of one container, the directory of all volumes, and the host paths that replace
/// others.
struct Volumes<'a> {
    dir: &'a Path,
    id: &'a str,
    aliases: &'a BTreeMap<PathBuf, PathBuf>,
}

impl Volumes<'_> {
    fn own(&self, target: &str) -> NewVolume {
        let labels = [(ANONYMOUS_LABEL.to_owned(), String::new())].into();
        let name = anonymous_volume(self.id, target);
        NewVolume { name, labels, ..NewVolume::default() }
    }
}

/// Names of a container's own volumes, which begin with `prefix`.
fn own_volumes(dir: &Path, prefix: &str) -> Result<Vec<String>, Error> {
    let mut names = store::names(dir).map_err(Error::io("list volumes"))?;
    names.retain(|name| name.len() == 64 && name.starts_with(prefix));
    Ok(names)
}

pub(super) fn plan(
    config: &ContainerConfig,
    image: &ImageConfig,
    options: &Options,
) -> Result<Plan, Error> {
    let forbidden = match config.api_access {
        ApiAccess::Admin => Vec::new(),
        ApiAccess::Read | ApiAccess::Deploy { .. } => options.control_sockets.clone(),
    };
    let volumes =
        Volumes { dir: &options.volume_dir, id: &config.id, aliases: &options.bind_aliases };
    let mut plan = Plan { forbidden, ..Plan::default() };
    let mut targets = HashSet::new();
    for mount in &config.mounts {
        let target = target(mount)?;
        if !targets.insert(target.clone()) {
            return Err(bad(format!("{target} is mounted twice")));
        }
        if let Mount::Bind { source, read_only, .. } = mount
            && let Some(socket) = api_sockets::binding(config, source, options)
        {
            // Always private: a shared mount would let the container cover the file on the host.
            let source = Source::Bind(socket.path.clone(), BindOptions::default());
            plan.mounts.push(Planned { target, source, read_only: *read_only });
            plan.sockets.push(socket);
        } else {
            add(&mut plan, &volumes, mount, &target)?;
        }
    }
    for target in unmounted(image, targets, &config.files) {
        let volume = volumes.own(&target);
        let used = Use { volume, subpath: String::new(), filled_from: Some(target.clone()) };
        plan.volume(&volumes, &target, false, used);
    }
    Ok(plan)
}

/// The paths that an image declares as volumes, except the `targets` of mounts and those of `files`.
fn unmounted(image: &ImageConfig, mut targets: HashSet<String>, files: &[File]) -> Vec<String> {
    targets.extend(files.iter().map(|file| file.target.clone()));
    // Docker also ignores an invalid path in an image.
    let declared = image.volumes.iter().filter_map(|path| clean_target(path));
    declared.filter(|target| targets.insert(target.clone())).collect()
}

fn add(plan: &mut Plan, volumes: &Volumes<'_>, mount: &Mount, to: &str) -> Result<(), Error> {
    match mount {
        Mount::Bind { source, read_only, options, .. } => {
            if !source.is_absolute() {
                return Err(bad(format!("{}: a bind needs an absolute path", source.display())));
            }
            let source = volumes.aliases.get(source).unwrap_or(source);
            if source.starts_with(ENGINE_DIR) && !source.exists() {
                // There is no Docker Engine. Tools that look for its files start all the same.
                let volume = volumes.own(to);
                let used = Use { volume, subpath: String::new(), filled_from: None };
                plan.volume(volumes, to, *read_only, used);
                return Ok(());
            }
            let missing = if options.create_mountpoint { Missing::Made } else { Missing::Refused };
            plan.binds.push(BindSource { path: source.clone(), missing });
            let source = Source::Bind(source.clone(), options.clone());
            plan.mounts.push(Planned { target: to.into(), source, read_only: *read_only });
        }
        Mount::Tmpfs { read_only, options, .. } => {
            let source = Source::Tmpfs(options.clone());
            plan.mounts.push(Planned { target: to.into(), source, read_only: *read_only });
        }
        Mount::Volume { name, read_only, no_copy, subpath, driver, labels, options, .. } => {
            if !subpath::is_inside(subpath) {
                return Err(bad(format!("{to}: the subpath {subpath:?} leaves its volume")));
            }
            let mut volume = if name.is_empty() {
                volumes.own(to)
            } else {
                NewVolume { name: name.clone(), ..NewVolume::default() }
            };
            volume.labels.extend(labels.clone());
            volume.driver.clone_from(driver);
            volume.options.clone_from(options);
            // A directory that was prepared stays as it is when it is only read.
            let is_prepared = *read_only && options.get("type").is_some_and(|it| it == "none");
            let filled = !no_copy && subpath.is_empty() && !is_prepared;
            let filled_from = filled.then(|| to.to_owned());
            let used = Use { volume, subpath: subpath.clone(), filled_from };
            plan.volume(volumes, to, *read_only, used);
        }
    }
    Ok(())
}

fn target(mount: &Mount) -> Result<String, Error> {
    let (Mount::Bind { target, .. } | Mount::Volume { target, .. } | Mount::Tmpfs { target, .. }) =
        mount;
    let none = || bad(format!("invalid target {target:?}: use an absolute path other than /"));
    clean_target(target).ok_or_else(none)
}

fn bad(why: String) -> Error {
    Error::BadConfig { field: "mounts", why }
}

#[cfg(test)]
mod tests;
