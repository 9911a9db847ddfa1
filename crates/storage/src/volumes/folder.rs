//! Volumes whose files are in a folder of the host.
//!
//! Such a volume has `folder.json` in place of `_data`, so its removal leaves the folder alone. Nothing is ever
//! written into the folder: `folder_switch` renames it as a whole.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use swarm_disk::{AtomicWrite, Durability, mountinfo};
use swarm_types::ServiceId;
use swarm_types::object::volume_folder::{ReportedFolder, VolumeFolder};

use super::{Error, NewVolume, Volumes, links, store};

const RECORD: &str = "folder.json";
/// Files that only keep an empty folder in Git, or that a file system has from its start.
const PLACEHOLDERS: [&str; 5] = [".gitignore", ".gitkeep", ".keep", "README.md", "lost+found"];

/// The content of [`RECORD`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Record {
    /// As specs mount it.
    pub(super) path: PathBuf,
    /// The same without links, at the last start of a task. A container may have written a link since.
    pub(super) real: PathBuf,
    mount: PathBuf,
    /// The id of the last database server that had files there.
    filled_by: Option<String>,
}

impl Record {
    /// For the folder as it is now. It need not exist.
    pub(super) fn of(path: &Path) -> io::Result<Self> {
        let real = resolve(path)?;
        let mount = Mounts::read()?.point_of(&real).to_owned();
        Ok(Self { path: path.to_owned(), real, mount, filled_by: None })
    }

    /// `None` for an ordinary volume.
    pub(super) fn read(dir: &Path, name: &str) -> io::Result<Option<Self>> {
        match fs::read(dir.join(name).join(RECORD)) {
            Err(absent) if absent.kind() == ErrorKind::NotFound => Ok(None),
            bytes => Ok(Some(serde_json::from_slice(&bytes?)?)),
        }
    }

    pub(super) fn write(&self, dir: &Path, name: &str) -> io::Result<()> {
        let path = dir.join(name).join(RECORD);
        let draft = path.with_extension("new");
        let write = AtomicWrite { draft: &draft, mode: 0o600, durability: Durability::Full };
        write.replace(&path, &serde_json::to_vec(self)?)
    }

    /// Makes the volume an ordinary one.
    pub(super) fn remove(dir: &Path, name: &str) -> io::Result<()> {
        links::remove_file(&dir.join(name).join(RECORD))?;
        links::sync(&dir.join(name))
    }

    /// All records of this node, each with the name of its volume.
    pub(super) fn all(dir: &Path) -> io::Result<Vec<(String, Self)>> {
        let named = |name: String| Ok(Self::read(dir, &name)?.map(|record| (name, record)));
        store::names(dir)?.into_iter().filter_map(|name| named(name).transpose()).collect()
    }

    pub(super) fn report(&self) -> io::Result<ReportedFolder> {
        let filled_by = self.filled_by.as_ref().and_then(|id| id.parse().ok());
        let is_emptied = filled_by.is_some() && has_files(&self.real).is_ok_and(|has| !has);
        Ok(ReportedFolder {
            mount: self.mount.display().to_string(),
            is_unmounted: !Mounts::read()?.has(&self.mount),
            emptied_under: if is_emptied { filled_by } else { None },
        })
    }

    /// Why a copy of [`Self::real`] would not be one of the folder's own files; `None` if it would.
    pub(super) fn copy_obstacle(&self) -> io::Result<Option<String>> {
        let path = self.path.display();
        if resolve(&self.path)? != self.real {
            return Ok(Some(format!(
                "a link has changed where {path} leads: check it, and restart the services that mount it"
            )));
        }
        let inner = Mounts::read()?.below(&self.real).map(Path::to_owned);
        Ok(inner.map(|point| format!("{path} contains the mount point {}", point.display())))
    }
}

/// The mounts of this host.
pub(super) struct Mounts(Vec<mountinfo::HostMount>);

impl Mounts {
    pub(super) fn read() -> io::Result<Self> {
        let table = fs::read("/proc/self/mountinfo")?;
        Ok(Self(mountinfo::mounts(&String::from_utf8_lossy(&table)).collect()))
    }

    /// The innermost mount that has a path without links.
    pub(super) fn of(&self, real: &Path) -> Option<&mountinfo::HostMount> {
        let above = self.0.iter().filter(|it| real.starts_with(&it.point));
        above.max_by_key(|it| it.point.as_os_str().len())
    }

    pub(super) fn point_of(&self, real: &Path) -> &Path {
        self.of(real).map_or(Path::new("/"), |it| &it.point)
    }

    pub(super) fn has(&self, point: &Path) -> bool {
        self.point_of(point) == point
    }

    /// A mount point inside the folder.
    pub(super) fn below(&self, real: &Path) -> Option<&Path> {
        let mut points = self.0.iter().map(|it| it.point.as_path());
        points.find(|point| *point != real && point.starts_with(real))
    }

    /// The outermost folder within which `real` can be renamed. A subvolume of btrfs has a device of its own.
    pub(super) fn top(&self, real: &Path) -> io::Result<PathBuf> {
        let point = self.point_of(real);
        let mut existing = real.ancestors().filter(|it| it.starts_with(point) && it.exists());
        let mut top = existing.next().unwrap_or(point);
        let device = top.metadata()?.dev();
        for parent in existing {
            if parent.metadata()?.dev() != device {
                break;
            }
            top = parent;
        }
        Ok(top.to_owned())
    }
}

/// The path without links. Its end may be missing.
pub(super) fn resolve(path: &Path) -> io::Result<PathBuf> {
    match (path.canonicalize(), path.parent().zip(path.file_name())) {
        (Err(absent), Some((parent, name))) if absent.kind() == ErrorKind::NotFound => {
            Ok(resolve(parent)?.join(name))
        }
        (found, _) => found,
    }
}

/// Whether a file of this name leaves its folder as good as empty.
pub(super) fn is_placeholder(name: &Path) -> bool {
    name.file_name().is_some_and(|name| PLACEHOLDERS.iter().any(|it| name == *it))
}

/// False for a missing folder, and for one with only placeholders.
pub(super) fn has_files(folder: &Path) -> io::Result<bool> {
    match fs::read_dir(folder) {
        Err(absent) if absent.kind() == ErrorKind::NotFound => Ok(false),
        entries => Ok(entries?.flatten().any(|it| !is_placeholder(&it.path()))),
    }
}

/// Makes the volume stand for the folder as it is now. It must be new, or stand for that folder already.
pub(super) fn register(dir: &Path, volume: &NewVolume, folder: &VolumeFolder) -> Result<(), Error> {
    store::create(dir, volume)?;
    let written = || {
        match fs::remove_dir(store::data(dir, &volume.name)) {
            Err(absent) if absent.kind() == ErrorKind::NotFound => {}
            removed => removed?,
        }
        Record::of(Path::new(&folder.path))?.write(dir, &volume.name)
    };
    written().map_err(Error::io("record a host folder"))
}

impl Volumes {
    /// Fails if a copy of the volume would cross a mount or follow a new link. An ordinary volume passes.
    ///
    /// # Errors
    ///
    /// [`Error::BadVolume`] says why.
    pub async fn check_copyable(&self, name: &str) -> Result<(), Error> {
        let name = name.to_owned();
        self.on_disk("check a host folder", move |dir| {
            let obstacle = || Record::read(dir, &name)?.map_or(Ok(None), |it| it.copy_obstacle());
            match obstacle().map_err(Error::io("check a host folder"))? {
                Some(why) => Err(store::bad(&name, why)),
                None => Ok(()),
            }
        })
        .await
    }

    /// Follows the links of the volume's path again, because a container is about to get that folder.
    ///
    /// # Errors
    ///
    /// The disk's errors.
    pub async fn follow_folder(&self, name: &str) -> Result<(), Error> {
        self.edit_folder(name, |old| {
            Ok(Record { filled_by: old.filled_by.clone(), ..Record::of(&old.path)? })
        })
        .await
    }

    /// Notes that a database server runs on the volume's folder, if that has files.
    ///
    /// # Errors
    ///
    /// The disk's errors.
    pub async fn note_filled(&self, name: &str, server: ServiceId) -> Result<(), Error> {
        self.edit_folder(name, move |old| {
            let filled_by = has_files(&old.real)?.then(|| server.to_string());
            Ok(Record { filled_by: filled_by.or_else(|| old.filled_by.clone()), ..old.clone() })
        })
        .await
    }

    async fn edit_folder(
        &self,
        name: &str,
        edit: impl FnOnce(&Record) -> io::Result<Record> + Send + 'static,
    ) -> Result<(), Error> {
        let held = self.hold_volumes([name.to_owned()].into()).await?;
        let name = name.to_owned();
        // Not `change`, whose announcement would make the reporting loop call this again at once.
        self.on_disk("record a host folder", move |dir| {
            let _held = held;
            let edited = || {
                let Some(old) = Record::read(dir, &name)? else { return Ok(()) };
                let new = edit(&old)?;
                if new == old { Ok(()) } else { new.write(dir, &name) }
            };
            edited().map_err(Error::io("record a host folder"))
        })
        .await
    }
}
