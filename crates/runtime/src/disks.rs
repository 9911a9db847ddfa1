//! The disks of a node: their room, their ballast files and their warnings.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use futures::future::BoxFuture;
use swarm_disk::{Ballast, Space};
use swarm_types::fault::HostFault;

use crate::error::DiskFull;
use crate::free_space::FreeSpace;
use crate::{Error, Runtime};

impl Runtime {
    /// The disks on which this node keeps its state and its images, each with a directory on it.
    #[must_use]
    pub fn disks(&self) -> Vec<(PathBuf, Space)> {
        let dirs = self.disk_dirs();
        let space = |dir: &Path| Some((dir.to_owned(), Space::of(dir).ok().flatten()?));
        dirs.into_iter().filter_map(space).collect()
    }

    /// The reserve of each of these disks, and that of the volumes.
    pub(crate) fn reserves(&self) -> Vec<FreeSpace> {
        let dirs = self.disk_dirs().into_iter().chain([self.options.volume_dir.as_path()]);
        dirs.map(|dir| self.options.free_space(dir)).collect()
    }

    /// Frees some blocks on each full disk, for the writes of a stop or a removal. If that fails, these
    /// writes report the full disk.
    pub fn make_room(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.resize_ballasts(Ballast::make_room))
    }

    pub(crate) async fn resize_ballasts(&self, resize: fn(&Ballast) -> std::io::Result<()>) {
        const CALL: &str = "resize the ballast file";
        for ballast in self.ballasts() {
            let work = move |_: &Path| resize(&ballast).map_err(Error::io(CALL));
            if let Err(error) = self.on_disk(CALL, work).await {
                tracing::debug!(%error, "a full disk may refuse removals");
            }
        }
    }

    pub(crate) fn ballasts(&self) -> Vec<Ballast> {
        let name = format!("{}.ballast", self.options.namespace);
        self.disk_dirs().into_iter().map(|dir| Ballast(dir.join(&name))).collect()
    }

    /// One directory on each disk.
    fn disk_dirs(&self) -> Vec<&Path> {
        let state = self.options.log_dir.parent().unwrap_or(&self.options.log_dir);
        let layers = self.images.disk.layers.as_ref().map(|layers| layers.dir.as_path());
        let disk = |dir: &Path| std::fs::metadata(dir).ok().map(|found| found.dev());
        let layers = layers.filter(|dir| disk(dir) != disk(state));
        [Some(state), layers].into_iter().flatten().collect()
    }

    /// A warning for each disk of this node that has less than the reserve left. They change
    /// only when a disk fills up or has room again.
    #[must_use]
    pub fn disk_warnings(&self) -> Vec<HostFault> {
        let reserve = self.options.disk_reserve;
        let full = |dir: &Path| FreeSpace::of(dir, reserve).check("").err();
        let full = self.disk_dirs().into_iter().filter_map(full);
        full.map(|DiskFull { limit, dir, .. }| HostFault::DiskFull {
            dir: dir.display().to_string(),
            reserve: limit,
        })
        .collect()
    }
}
