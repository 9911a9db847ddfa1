//! Keeps some bytes free on the disk.
//!
//! The daemon's own stores usually share the disk with images, archives, logs and volumes. On a
//! full disk it can do little more than remove tasks. So everything that writes asks [`FreeSpace`]
//! regularly, and stops before the reserve is used. There is no other limit for the size of an
//! image.
//!
//! Containerd itself unpacks the layers of images, and a layer of a few megabytes can unpack to
//! terabytes. So [`DiskSpace`] watches the disk during that time. If it stops containerd,
//! containerd removes what it wrote.

use std::collections::HashMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use containerd_client::services::v1::PluginsRequest;
use futures::future::BoxFuture;
use rustix::fs::statvfs;
use swarm_disk::{Ballast, Space};
use tokio::time::{Instant, timeout};

use crate::error::DiskFull;
use crate::rpc::{Link, QUICK, rpc};
use crate::{Error, Options, Runtime};

/// Interval between two checks of the disk. Containerd writes up to 100 MiB in this time.
const INTERVAL: Duration = Duration::from_millis(50);
/// Inodes that images leave free: some file systems have a fixed number of them.
const INODES: u64 = 10_000;
/// How long an image that did not fit is refused at once, unless there is more room.
const PAUSE: Duration = Duration::from_secs(600);
/// Images that are remembered because they did not fit.
const MAX_REMEMBERED_IMAGES: usize = 128;

/// A directory, and the bytes that stay free on its file system.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct FreeSpace {
    pub(crate) dir: PathBuf,
    pub(crate) reserve: u64,
}

impl FreeSpace {
    pub(crate) fn of(dir: &Path, reserve: u64) -> Self {
        Self { dir: dir.to_owned(), reserve }
    }

    /// Refuses more of `what` when less than the reserve is left.
    pub(crate) fn check(&self, what: &str) -> Result<(), DiskFull> {
        let Some(space) = self.space() else { return Ok(()) };
        let limit = if space.free < self.reserve {
            format!("{} MiB", self.reserve >> 20)
        } else if space.inodes.is_some_and(|inodes| inodes < INODES) && self.reserve > 0 {
            format!("{INODES} inodes")
        } else {
            return Ok(());
        };
        Err(DiskFull { what: what.to_owned(), limit, dir: self.dir.clone() })
    }

    /// As [`Self::check`] for a write to `path`, which may be on another file system and pass then.
    pub(crate) fn check_at(&self, path: &Path, what: &str) -> Result<(), DiskFull> {
        // overlayfs and subvolumes of btrfs have device numbers of their own, but the size of their disk.
        let size = |path: &Path| statvfs(path).ok().map(|it| (it.f_blocks, it.f_frsize));
        let device = |path: &Path| std::fs::metadata(path).ok().map(|it| it.dev());
        if size(path) != size(&self.dir) && device(path) != device(&self.dir) {
            return Ok(());
        }
        let checked = Self::of(path, self.reserve).check(what);
        checked.map_err(|full| DiskFull { dir: self.dir.clone(), ..full })
    }

    /// `None` when the file system has no limit, as one in memory may, or cannot be read: then the
    /// writer fails there itself.
    pub(crate) fn space(&self) -> Option<Space> {
        Space::of(&self.dir).ok().flatten()
    }
}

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
        dirs.map(|dir| FreeSpace::of(dir, self.options.disk_reserve)).collect()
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

    /// A warning for each disk of this node that has less than the reserve left. The texts change
    /// only when a disk fills up or has room again.
    #[must_use]
    pub fn disk_warnings(&self) -> Vec<String> {
        let reserve = self.options.disk_reserve;
        let full = |dir: &Path| FreeSpace::of(dir, reserve).check("").err();
        let full = self.disk_dirs().into_iter().filter_map(full);
        full.map(|DiskFull { limit, dir, .. }| {
            format!(
                "the disk is full: less than {limit} are free in {}; remove images (`swarm image \
                 prune --all`), volumes or services, or use a larger disk",
                dir.display()
            )
        })
        .collect()
    }
}

/// The file system on which the snapshotter keeps layers.
#[derive(Debug, Default)]
pub(crate) struct DiskSpace {
    /// The snapshotter's directory. `None` if the snapshotter uses block devices, which are not
    /// watched.
    layers: Option<FreeSpace>,
    /// Images that did not fit, by digest.
    refused: Mutex<HashMap<String, Refused>>,
}

/// An image that did not fit.
#[derive(Debug)]
struct Refused {
    at: Instant,
    /// Bytes that were free before it was fetched.
    free: u64,
    why: DiskFull,
}

impl DiskSpace {
    /// Asks containerd where the snapshotter keeps its files.
    pub(crate) async fn find(link: &Link, options: &Options) -> Result<Self, Error> {
        let snapshotter = &options.snapshotter;
        let filter = format!(r#"type=="io.containerd.snapshotter.v1",id=="{snapshotter}""#);
        let request = PluginsRequest { filters: vec![filter] };
        let found = rpc("list plugins", QUICK, link.introspection().plugins(request)).await?;
        let mut plugins = found.plugins.into_iter();
        let dir = plugins.find_map(|mut plugin| plugin.exports.remove("root"));
        let layers = dir.map(|dir| FreeSpace::of(Path::new(&dir), options.disk_reserve));
        Ok(Self { layers, ..Self::default() })
    }

    /// Runs `work` for an image. If the image did not fit before, this fails at once, until there
    /// is more free space or ten minutes have passed. Services restart failed tasks every few
    /// seconds, and each attempt would download the image and fill the disk again.
    pub(crate) async fn admit<T>(
        &self,
        image: &str,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let free = self.space().map_or(u64::MAX, |space| space.free);
        if let Some(found) = self.refused().get(image)
            && found.at.elapsed() < PAUSE
            && free <= found.free
        {
            return Err(found.why.clone().into());
        }
        let done = work.await;
        if let Err(Error::DiskFull(why)) = &done {
            let mut refused = self.refused();
            if refused.len() >= MAX_REMEMBERED_IMAGES {
                refused.clear();
            }
            let entry = Refused { at: Instant::now(), free, why: why.clone() };
            refused.insert(image.to_owned(), entry);
        }
        done
    }

    /// Does `work`, which writes a layer, and drops it when less than the reserve is left.
    pub(crate) async fn guard<T>(
        &self,
        layer: &str,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let mut work = pin!(work);
        loop {
            self.check(layer)?;
            match timeout(INTERVAL, &mut work).await {
                // The disk may have filled up since the last look: then that is the reason.
                Ok(Err(failure)) => {
                    return self.check(layer).map_err(Error::from).and(Err(failure));
                }
                Ok(done) => return done,
                Err(_) => {}
            }
        }
    }

    fn check(&self, layer: &str) -> Result<(), DiskFull> {
        self.layers.as_ref().map_or(Ok(()), |layers| layers.check(&format!("layer {layer}")))
    }

    /// The space for layers, where it is known.
    pub(crate) fn space(&self) -> Option<Space> {
        self.layers.as_ref().and_then(FreeSpace::space)
    }

    fn refused(&self) -> MutexGuard<'_, HashMap<String, Refused>> {
        self.refused.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    /// `/dev` is a file system of constant size.
    fn disk(reserve: u64) -> DiskSpace {
        DiskSpace {
            layers: Some(FreeSpace::of(Path::new("/dev"), reserve)),
            ..DiskSpace::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn work_ends_when_the_reserve_is_touched() {
        let work = || pending::<Result<(), Error>>();

        let full = disk(u64::MAX).guard("sha256:1", work()).await.unwrap_err().to_string();
        let roomy = timeout(PAUSE, disk(0).guard("sha256:1", work())).await;

        assert!(full.starts_with("not enough disk space: layer sha256:1 would leave"), "{full}");
        assert!(roomy.is_err(), "{roomy:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn an_image_that_did_not_fit_is_not_tried_again_at_once() {
        let (disk, mut tries) = (disk(u64::MAX), 0);
        let mut seen = Vec::new();

        for pause in [Duration::ZERO, PAUSE / 2, PAUSE] {
            tokio::time::advance(pause).await;
            let work = async {
                tries += 1;
                disk.guard("sha256:1", pending::<Result<(), Error>>()).await
            };
            let refused = disk.admit("sha256:image", work).await;
            assert!(matches!(refused, Err(Error::DiskFull(_))), "{refused:?}");
            seen.push(tries);
        }

        assert_eq!(seen, [1, 1, 2]);
    }
}
