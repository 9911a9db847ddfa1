//! Identifies the files to which a container may write, by device and inode.
//!
//! So a symbolic link, a bind of a volume's folder and a volume whose options name a host folder all lead to
//! the same storage.

use std::fs::{self, File, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::object::folder::HostFolder;
use swarm_types::spec::mount::{Mount, MountKind};

use super::ContainerConfig;
use crate::container::subpath;

/// A volume or host path that a container mounts writable. It is stored with the container's record.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct WritableMount {
    /// Human-readable, such as `volume shop_pg` or `/srv/pg`.
    pub(super) name: String,
    pub(super) source: PathBuf,
    /// Empty means all of the source.
    subpath: String,
    /// The path in the container.
    #[serde(default)]
    pub(super) target: String,
    /// It is mounted at a `VOLUME` of the image, or inside one.
    pub(super) is_data: bool,
    /// The user has declared it shared.
    pub(super) is_shared: bool,
}

impl WritableMount {
    /// The path of a bind; `None` for a volume.
    pub(super) fn host_path(&self) -> Option<&String> {
        self.name.starts_with('/').then_some(&self.name)
    }
}

/// The container and the image that a mount belongs to.
pub(super) struct MountOwner<'a> {
    pub(super) config: &'a ContainerConfig,
    pub(super) image: &'a ImageMetadata,
}

impl MountOwner<'_> {
    /// `data` is the folder with the volume's files.
    pub(super) fn volume(
        &self,
        name: &str,
        data: PathBuf,
        subpath: &str,
        target: &str,
    ) -> WritableMount {
        let mount = self.mount(format!("volume {name}"), data, target);
        WritableMount { subpath: subpath.to_owned(), ..mount }
    }

    /// `None` for a system path.
    pub(super) fn bind(&self, source: &Path, target: &str) -> Option<WritableMount> {
        let folder = HostFolder::of(&Mount {
            kind: MountKind::Bind,
            source: source.to_string_lossy().into_owned(),
            target: target.to_owned(),
            ..Mount::default()
        })?;
        Some(self.mount(folder.path, source.to_owned(), target))
    }

    fn mount(&self, name: String, source: PathBuf, target: &str) -> WritableMount {
        let mut shared = self.config.shared_targets.iter();
        WritableMount {
            name,
            source,
            subpath: String::new(),
            target: target.to_owned(),
            is_data: self.image.is_in_volume(target),
            is_shared: shared.any(|it| Path::new(it) == Path::new(target)),
        }
    }
}

/// The files that a [`WritableMount`] leads to now.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Storage {
    pub(super) mount: WritableMount,
    inode: Inode,
    /// The folders that contain it.
    parents: Vec<Inode>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Inode {
    device: u64,
    number: u64,
}

impl Inode {
    fn of(metadata: &Metadata) -> Self {
        Self { device: metadata.dev(), number: metadata.ino() }
    }
}

impl Storage {
    /// `None` for a socket, a pipe or a device, and for a source that cannot be opened, which runc reports.
    pub(super) fn find(mount: WritableMount) -> Option<Self> {
        let source = fs::canonicalize(&mount.source).ok()?;
        let (metadata, parent) = if mount.subpath.is_empty() {
            (fs::metadata(&source).ok()?, source.parent())
        } else {
            let part = File::from(subpath::beneath(&source, &mount.subpath).ok()?);
            (part.metadata().ok()?, Some(source.as_path()))
        };
        if !metadata.is_dir() && !metadata.is_file() {
            return None;
        }
        let parents = parent.into_iter().flat_map(Path::ancestors);
        // A file server may hide the parents from root.
        let parents = parents.filter_map(|it| fs::metadata(it).ok()).map(|it| Inode::of(&it));
        Some(Self { inode: Inode::of(&metadata), parents: parents.collect(), mount })
    }

    /// All files of a folder, whoever mounts it.
    pub(super) fn of_folder(source: PathBuf) -> Option<Self> {
        Self::find(WritableMount {
            name: source.display().to_string(),
            source,
            subpath: String::new(),
            target: String::new(),
            is_data: false,
            is_shared: false,
        })
    }

    /// Whether they are the same folder or file.
    pub(super) fn is_identical(&self, other: &Self) -> bool {
        self.inode == other.inode
    }

    /// Whether they are the same files, or one contains the other.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let is_nested = self.parents.contains(&other.inode) || other.parents.contains(&self.inode);
        self.is_identical(other) || is_nested
    }

    /// Whether both are the same files. A folder and a part of it count only if both images keep their data
    /// there, so that `.:/app` doesn't tie an application to the database in `./pg`.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.is_identical(other)
            || self.overlaps(other) && self.mount.is_data && other.mount.is_data
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::os::unix::net::UnixListener;

    use super::*;

    /// `SOURCE[#SUBPATH]:TARGET`, in an image with `VOLUME /data`.
    fn find(dir: &Path, mount: &str) -> Option<Storage> {
        let (source, target) = mount.split_once(':').unwrap();
        let (source, subpath) = source.split_once('#').unwrap_or((source, ""));
        let image = ImageMetadata::new(&["/data".to_owned()], &[], false);
        let owner = MountOwner { config: &ContainerConfig::default(), image: &image };
        Storage::find(owner.volume("v", dir.join(source), subpath, target))
    }

    #[test]
    fn same_files_are_recognized_under_any_path() {
        let dir = tempfile::tempdir().unwrap();
        for folder in ["pg/15", "pg/16", "pg2"] {
            fs::create_dir_all(dir.path().join(folder)).unwrap();
        }
        symlink("pg", dir.path().join("link")).unwrap();

        for (one, other, expected) in [
            ("pg:/data", "link:/mnt", true),
            ("pg/15:/data", "pg#15:/data", true),
            ("pg:/data", "pg#15:/data", true),
            ("link/15:/data/pg", "pg:/data", true),
            ("pg/15:/data", ".:/app", false),
            ("pg#15:/data", "pg#16:/data", false),
            ("pg:/data", "pg2:/data", false),
        ] {
            let [first, second] = [one, other].map(|it| find(dir.path(), it).unwrap());

            assert_eq!(first.is_same(&second), expected, "{one} {other}");
            assert_eq!(second.is_same(&first), expected, "{other} {one}");
        }
    }

    #[test]
    fn folder_overlaps_with_any_bind_that_reaches_its_files() {
        let dir = tempfile::tempdir().unwrap();
        for folder in ["pool/pg/wal", "pool/other"] {
            fs::create_dir_all(dir.path().join(folder)).unwrap();
        }
        symlink("pool/pg", dir.path().join("_data")).unwrap();
        let volume = Storage::of_folder(dir.path().join("pool/pg")).unwrap();

        for (bind, expected) in [
            ("_data:/mnt", true),
            ("_data/wal:/mnt", true),
            ("pool:/mnt", true),
            ("pool/other:/data", false),
        ] {
            assert_eq!(find(dir.path(), bind).unwrap().overlaps(&volume), expected, "{bind}");
        }
    }

    #[test]
    fn sockets_and_system_paths_are_no_storage() {
        let dir = tempfile::tempdir().unwrap();
        let _listener = UnixListener::bind(dir.path().join("api")).unwrap();
        let owner =
            MountOwner { config: &ContainerConfig::default(), image: &ImageMetadata::default() };

        assert!(find(dir.path(), "api:/data").is_none());
        assert!(find(dir.path(), "missing:/data").is_none());
        assert!(owner.bind(Path::new("/var/run"), "/data").is_none());
        assert!(owner.bind(Path::new("/srv/pg"), "/data").is_some());
    }
}
