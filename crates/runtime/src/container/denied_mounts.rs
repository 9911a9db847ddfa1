//! Finds the mounts that a container's user may not use, from their owners and modes.
//!
//! The result accompanies a failure, and a wrong hint is worse than none. So a path with an ACL never counts.
//! Neither does a host folder with content that the user can read: many are mounted without `:ro`, although
//! nothing writes to them.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use futures::future::BoxFuture;
use oci_spec::runtime::{Capability, Mount, Spec};
use swarm_types::fault::Denial;
use swarm_types::spec::mount::anonymous_prefix;

use super::user::Identity;
use super::{RecordExtension, StoredVolume, list};
use crate::rootfs::Layers;
use crate::{Error, Runtime};
use swarm_storage::volumes::{options, store};

const READ: u32 = 0o4;
const WRITE: u32 = 0o2;
const SEARCH: u32 = 0o1;
/// Entries of a folder among which the user may have one of its own.
const MAX_ENTRIES: usize = 1000;

/// A mount that the container's user may not use.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeniedMount {
    /// The path in the container, its owner and the user.
    pub denial: Denial,
    /// What is mounted.
    pub source: DeniedSource,
}

/// The source of a [`DeniedMount`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DeniedSource {
    /// A volume that keeps its owner.
    Volume {
        /// Its name.
        name: String,
        /// The mounted folder on the host.
        folder: PathBuf,
    },
    /// A volume that is still empty or belongs to the container, and has the owner of the image's folder.
    NewVolume,
    /// A path of the host.
    Bind(PathBuf),
    /// One of [`ContainerConfig::files`](crate::ContainerConfig::files).
    File,
}

impl Runtime {
    /// The mounts that the user of a container's first process may not use. The container may have stopped.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], [`Error::Unavailable`] and the like.
    pub fn denied_mounts<'a>(
        &'a self,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Vec<DeniedMount>, Error>> {
        Box::pin(async move {
            let record = self.container(id).await?;
            let spec = list::spec(&record)?;
            let Some(user) = restricted_user(&spec) else { return Ok(Vec::new()) };
            let image = self.mounts(id).await?.and_then(|it| Layers::of(&it)).map(Layers::image);
            let check = Check { id: id.to_owned(), user, image, record: list::extension(&record) };
            let work = move |dir: &Path| {
                let mounts = spec.mounts().iter().flatten();
                let binds = mounts.filter(|it| it.typ().as_deref() == Some("bind"));
                Ok(binds.filter_map(|it| check.mount(dir, it)).collect())
            };
            self.on_disk("check the owners of mounts", work).await
        })
    }
}

/// The user of the first process, unless it may ignore permissions.
fn restricted_user(spec: &Spec) -> Option<Identity> {
    let process = spec.process().as_ref()?;
    let held = process.capabilities().as_ref().and_then(|it| it.effective().as_ref());
    let overrides = [Capability::DacOverride, Capability::DacReadSearch];
    if held.is_some_and(|held| overrides.iter().any(|it| held.contains(it))) {
        return None;
    }
    let user = process.user();
    let groups = user.additional_gids().clone().unwrap_or_default();
    Some(Identity { uid: user.uid(), gid: user.gid(), groups })
}

/// One container.
struct Check {
    id: String,
    user: Identity,
    image: Option<Layers>,
    record: RecordExtension,
}

impl Check {
    fn mount(&self, dir: &Path, mount: &Mount) -> Option<DeniedMount> {
        let path = mount.source().as_ref()?;
        let is_read_only = mount.options().iter().flatten().any(|it| it == "ro" || it == "rro");
        let mut volumes = self.record.volumes.iter();
        let volume = volumes.find(|it| store::data(dir, &it.name) == *path);
        let is_empty = fs::read_dir(path).is_ok_and(|mut it| it.next().is_none());
        let is_written = !is_read_only && (volume.is_some() || is_empty);
        let need = if is_written { Need::Write } else { Need::Read };
        let denial = denial(&self.user, path, need)?;
        let source = match volume {
            Some(volume) if self.is_own(volume) || is_empty && self.inherits_owner(dir, volume) => {
                DeniedSource::NewVolume
            }
            Some(volume) => {
                DeniedSource::Volume { name: volume.name.clone(), folder: path.clone() }
            }
            None if self.record.binds.contains(path) => DeniedSource::Bind(path.clone()),
            None => DeniedSource::File,
        };
        let path = mount.destination().display().to_string();
        Some(DeniedMount { denial: Denial { path, ..denial }, source })
    }

    /// Whether the volume is removed with the container.
    fn is_own(&self, volume: &StoredVolume) -> bool {
        volume.name.starts_with(&anonymous_prefix(&self.id))
    }

    /// Whether the image decides the owner of this empty volume, and of each later one.
    fn inherits_owner(&self, dir: &Path, volume: &StoredVolume) -> bool {
        let Some((image, path)) = self.image.as_ref().zip(volume.filled_from.as_ref()) else {
            return false;
        };
        let stored = store::read(dir, &volume.name).ok().flatten();
        let is_prepared = stored.is_some_and(|it| options::is_bind(&it.options));
        !is_prepared && matches!(image.open(Path::new(path)), Ok(Some(_)))
    }
}

/// What a mount is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Need {
    Read,
    Write,
}

/// Why the user may not use a path of the host. The result has no path.
fn denial(user: &Identity, path: &Path, need: Need) -> Option<Denial> {
    let found = fs::metadata(path).ok().filter(|it| it.is_dir() || it.is_file())?;
    // A program needn't list a folder to open the files in it.
    let may_read = allows(user, &found, if found.is_dir() { SEARCH } else { READ });
    let may_write = || allows(user, &found, WRITE) || has_writable_entry(user, path);
    if may_read && (need == Need::Read || may_write()) || has_acl(path) {
        return None;
    }
    Some(Denial {
        path: String::new(),
        may_read,
        uid: user.uid,
        gid: user.gid,
        owner: found.uid(),
        group: found.gid(),
        mode: found.mode() & 0o7777,
    })
}

fn allows(user: &Identity, file: &Metadata, bit: u32) -> bool {
    let shift = if file.uid() == user.uid {
        6
    } else if file.gid() == user.gid || user.groups.contains(&file.gid()) {
        3
    } else {
        0
    };
    (file.mode() >> shift) & bit != 0
}

/// A database often owns only a folder in its volume.
fn has_writable_entry(user: &Identity, folder: &Path) -> bool {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten().take(MAX_ENTRIES);
    let mut found = entries.filter_map(|it| it.metadata().ok());
    found.any(|it| !it.is_symlink() && allows(user, &it, WRITE))
}

fn has_acl(path: &Path) -> bool {
    let mut size_only = [0_u8; 0];
    rustix::fs::getxattr(path, "system.posix_acl_access", &mut size_only[..]).is_ok()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn user_is_denied_only_what_owner_group_and_mode_refuse() {
        for (script, is_in_group, need, may_read) in [
            ("mkdir -m 755 p", false, Need::Write, Some(true)),
            ("mkdir -m 755 p; ln -s . p/link", false, Need::Write, Some(true)),
            ("mkdir -m 755 p", false, Need::Read, None),
            ("mkdir -m 711 p", false, Need::Read, None),
            ("mkdir -m 700 p", true, Need::Read, Some(false)),
            ("mkdir -m 1777 p", false, Need::Write, None),
            ("mkdir -m 775 p", true, Need::Write, None),
            ("mkdir -m 755 p; mkdir -m 770 p/data", true, Need::Write, None),
            ("touch p; chmod 440 p", false, Need::Read, Some(false)),
            ("touch p; chmod 440 p", true, Need::Read, None),
            ("mkfifo -m 600 p", false, Need::Read, None),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let status = Command::new("sh").args(["-ec", script]).current_dir(&dir).status();
            assert!(status.unwrap().success());
            let path = dir.path().join("p");
            let own = fs::metadata(&path).unwrap();
            let groups = Vec::from_iter(is_in_group.then_some(own.gid()));
            let user = Identity { uid: own.uid() + 1, gid: own.gid() + 1, groups };

            let denial = denial(&user, &path, need);

            assert_eq!(denial.map(|it| it.may_read), may_read, "{script} {need:?}");
        }
    }
}
