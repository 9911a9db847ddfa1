//! Folders in which copies of volumes are made.
//!
//! They are below `<volume_dir>/.work`, so they are on the file system of the volumes, and no container
//! can mount them. A complete copy becomes a volume by one rename.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use futures::future::BoxFuture;
use swarm_types::object::volume::CopyMark;
use swarm_types::object::volume_image::ImageRecord;

use super::copies::{read_mark, write_mark};
use super::{Held, NewVolume, clear, images, store};
use crate::{Error, Runtime};

const WORK: &str = ".work";

/// A folder for copies in progress. No sweep removes it while this value exists.
#[derive(Debug)]
pub struct StagingDir {
    runtime: Runtime,
    path: PathBuf,
    held: Held,
}

impl Runtime {
    /// Opens the staging folder of that name, with what an earlier user has left in it.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`] while another caller has it, and the disk's errors.
    pub fn staging_dir(&self, name: String) -> BoxFuture<'_, Result<StagingDir, Error>> {
        Box::pin(async move {
            let held = self.hold_volumes([lock_name(&name)].into()).await?;
            let path = self.options.volume_dir.join(WORK).join(name);
            let staging = StagingDir { runtime: self.clone(), path, held };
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
        let locks = self.volumes.clone();
        let sweep = move |dir: &Path| {
            for entry in fs::read_dir(dir.join(WORK)).into_iter().flatten().flatten() {
                let name = entry.file_name().to_string_lossy().into_owned();
                let lock = is_obsolete(&name).then(|| locks.try_lock(&lock_name(&name))).flatten();
                if let Some(Err(error)) = lock.as_ref().map(|_| clear::remove(&entry.path())) {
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
    /// Returns the empty subfolder of that name.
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
        self.change(move |path, _| Ok(store::create(path, &volume)?.mountpoint)).await
    }

    /// The folder with the files of a staged volume.
    #[must_use]
    pub fn files(&self, name: &str) -> PathBuf {
        store::data(&self.path, name)
    }

    /// Removes a staged volume, if it exists.
    ///
    /// # Errors
    ///
    /// The disk's errors.
    pub async fn discard(&self, name: &str) -> Result<(), Error> {
        let staged = self.path.join(name);
        self.change(move |_, _| remove(&staged).map_err(Error::io("remove a staged volume"))).await
    }

    /// Renames the node's volume `old` to the staged volume `name`, and returns its mark. Returns `None`
    /// and changes nothing if `name` is staged already, or if `old` has no mark or has containers.
    ///
    /// # Errors
    ///
    /// The disk's errors, and those of containerd.
    pub async fn reuse(&self, old: &str, name: &str) -> Result<Option<CopyMark>, Error> {
        let held = self.runtime.hold_volumes([old.to_owned()].into()).await?;
        if !self.runtime.users(old).await?.is_empty() {
            return Ok(None);
        }
        let old = old.to_owned();
        let staged = self.path.join(name);
        self.change(move |_, dir| {
            let _held = held;
            let mark = read_mark(dir, &old).map_err(Error::io("read the mark of a volume"))?;
            let Some(mark) = mark.filter(|_| !staged.exists()) else { return Ok(None) };
            fs::rename(dir.join(&old), staged).map_err(Error::io("rename a volume"))?;
            Ok(Some(mark))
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
        let held = self.runtime.hold_volumes([name.to_owned()].into()).await?;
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
    async fn change<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path, &Path) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let path = self.path.clone();
        self.runtime.change(&self.held, "stage a volume", move |dir| work(&path, dir)).await
    }
}

/// No volume has such a name.
fn lock_name(name: &str) -> String {
    format!("{WORK}/{name}")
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
