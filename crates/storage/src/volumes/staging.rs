//! Folders in which copies of volumes are made.
//!
//! They are below `<volume_dir>/.work`, so they are on the file system of the volumes, and no container
//! can mount them. A complete copy becomes a volume by one rename.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_types::object::volume::CopyMark;
use swarm_types::object::volume_image::ImageRecord;

use super::copies::write_mark;
use super::{Held, NewVolume, clear, images, links, pooled, store};
use crate::volumes::{Error, Volumes};

pub(super) const WORK: &str = ".work";

/// A folder for copies in progress. No sweep removes it while this value exists.
#[derive(Debug)]
pub struct StagingDir {
    pub(super) volumes: Volumes,
    path: PathBuf,
    held: Held,
}

impl Volumes {
    /// Opens the staging folder of that name, with what an earlier user has left in it.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`] while another caller has it, and the disk's errors.
    pub fn staging_dir(&self, name: String) -> BoxFuture<'_, Result<StagingDir, Error>> {
        Box::pin(async move {
            let held = self.hold_volumes([lock_name(&name)].into()).await?;
            let path = self.state.dir.join(WORK).join(name);
            let staging = StagingDir { volumes: self.clone(), path, held };
            staging
                .change(|path, _| create(path).map_err(Error::io("create a staging folder")))
                .await?;
            Ok(staging)
        })
    }

    /// Removes the staging folders that are not open and whose names are obsolete. Logs failures.
    pub fn sweep_staging_dirs(
        &self,
        is_obsolete: Box<dyn Fn(&str) -> bool + Send>,
    ) -> BoxFuture<'_, ()> {
        let locks = Arc::clone(&self.state.locks);
        let sweep = move |dir: &Path| {
            for entry in fs::read_dir(dir.join(WORK)).into_iter().flatten().flatten() {
                let name = entry.file_name().to_string_lossy().into_owned();
                let lock = is_obsolete(&name).then(|| locks.try_lock(&lock_name(&name))).flatten();
                if let Some(Err(error)) = lock.as_ref().map(|_| remove_staging(dir, &entry.path()))
                {
                    tracing::warn!(name, %error, "cannot remove a staging folder");
                }
            }
            Ok(())
        };
        // After a timeout, the removal continues on its thread.
        Box::pin(async move { drop(self.on_disk("remove staging folders", sweep).await) })
    }
}

impl StagingDir {
    /// Returns the empty subfolder of that name, which must begin with a dot.
    ///
    /// # Errors
    ///
    /// The disk's errors.
    pub async fn empty_folder(&self, name: &str) -> Result<PathBuf, Error> {
        let folder = self.path.join(name);
        self.change(move |_, _| {
            let emptied = remove(&folder).and_then(|()| create(&folder));
            emptied.map(|()| folder).map_err(Error::io("empty a staging folder"))
        })
        .await
    }

    /// Creates a volume here unless it exists, and returns the folder of its files.
    ///
    /// # Errors
    ///
    /// [`Error::BadVolume`] for an invalid name or label, and the disk's errors.
    pub async fn stage(&self, volume: NewVolume) -> Result<PathBuf, Error> {
        self.change(move |path, dir| {
            let folder = path.join(store::create(path, &volume)?.name);
            Ok(links::files(dir, &folder))
        })
        .await
    }

    /// Stages a volume by moving `files`, a result of [`Self::empty_folder`], into it.
    ///
    /// # Errors
    ///
    /// As [`Self::stage`].
    pub async fn stage_folder(&self, volume: NewVolume, files: PathBuf) -> Result<(), Error> {
        self.discard(&volume.name).await?;
        self.change(move |path, _| {
            let empty = store::data(path, &store::create(path, &volume)?.name);
            fs::rename(files, empty).map_err(Error::io("stage a copied folder"))
        })
        .await
    }

    /// As [`Self::stage`], in the pool, which then has room for `bytes`.
    ///
    /// # Errors
    ///
    /// Also [`Error::Pool`].
    pub async fn stage_in_pool(&self, volume: NewVolume, bytes: u64) -> Result<PathBuf, Error> {
        self.volumes.reserve_in_pool(bytes).await?;
        self.change(move |path, dir| {
            let folder = path.join(store::create(path, &volume)?.name);
            pooled::replace_empty(dir, &folder, None)?;
            Ok(links::files(dir, &folder))
        })
        .await
    }

    /// The path without links of a host folder that is to be copied here; `None` if it is missing or no folder.
    ///
    /// # Errors
    ///
    /// The disk's errors, such as the timeout of a file server.
    pub async fn host_folder(&self, path: &Path) -> Result<Option<PathBuf>, Error> {
        let path = path.to_owned();
        self.change(move |_, _| match path.canonicalize() {
            Ok(found) => Ok(found.is_dir().then_some(found)),
            Err(absent) if absent.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::io("find a host folder")(error)),
        })
        .await
    }

    /// Whether this folder is below a result of [`Self::host_folder`], whose copy would then never end.
    ///
    /// # Errors
    ///
    /// The disk's errors.
    pub async fn is_inside(&self, folder: &Path) -> Result<bool, Error> {
        let folder = folder.to_owned();
        self.change(move |path, _| {
            let own = path.canonicalize().map_err(Error::io("find a staging folder"))?;
            Ok(own.starts_with(folder))
        })
        .await
    }

    /// The folder with the files of a staged volume.
    #[must_use]
    pub fn files(&self, name: &str) -> PathBuf {
        links::files(&self.volumes.state.dir, &self.path.join(name))
    }

    /// Removes a staged volume, if it exists.
    ///
    /// # Errors
    ///
    /// The disk's errors.
    pub async fn discard(&self, name: &str) -> Result<(), Error> {
        let staged = self.path.join(name);
        self.change(move |_, dir| {
            links::remove_all(dir, &staged)?;
            remove(&staged).map_err(Error::io("remove a staged volume"))
        })
        .await
    }

    /// Makes a staged volume a volume of the node, with that mark and the `records` of its source. The
    /// caller has synced its files.
    ///
    /// # Errors
    ///
    /// [`Error::Io`], also if the node has a volume of that name.
    pub async fn publish(
        &self,
        name: &str,
        mark: CopyMark,
        records: Vec<ImageRecord>,
    ) -> Result<(), Error> {
        let held = self.volumes.hold_volumes([name.to_owned()].into()).await?;
        let name = name.to_owned();
        self.change(move |path, dir| {
            let _held = held;
            images::replace(path, &name, &records).map_err(Error::io("mark a volume"))?;
            write_mark(path, &name, mark).map_err(Error::io("mark a volume"))?;
            let renamed = fs::rename(path.join(&name), dir.join(&name));
            renamed
                .and_then(|()| fs::File::open(dir)?.sync_all())
                .map_err(Error::io("publish a volume"))
        })
        .await
    }

    /// `work` gets this folder and the directory of volumes.
    pub(super) async fn change<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path, &Path) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let path = self.path.clone();
        self.volumes.change(&self.held, "stage a volume", move |dir| work(&path, dir)).await
    }
}

/// No volume has such a name.
fn lock_name(name: &str) -> String {
    format!("{WORK}/{name}")
}

/// Only the folder itself and its volumes own subvolumes. Its other subfolders have the files of
/// containers, and so any link.
fn remove_staging(dir: &Path, staging: &Path) -> Result<(), Error> {
    const ACTION: &str = "remove a staging folder";
    links::remove_all(dir, staging)?;
    for name in store::names(staging).map_err(Error::io(ACTION))? {
        links::remove_all(dir, &staging.join(name))?;
    }
    clear::remove(staging).map_err(Error::io(ACTION))
}

fn create(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Err(absent) if absent.kind() == ErrorKind::NotFound => Ok(()),
        _ => clear::remove(path),
    }
}
