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
use std::path::Path;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use swarm_disk::Space;
use tokio::time::{Instant, timeout};

use crate::error::DiskFull;
use crate::free_space::FreeSpace;
use crate::rpc::Link;
use crate::{Error, Options, Runtime};

/// Interval between two checks of the disk. Containerd writes up to 100 MiB in this time.
const INTERVAL: Duration = Duration::from_millis(50);
/// How long an image that did not fit is refused at once, unless there is more room.
const PAUSE: Duration = Duration::from_secs(600);
/// Images that are remembered because they did not fit.
const MAX_REMEMBERED_IMAGES: usize = 128;

/// The file system on which the snapshotter keeps layers.
#[derive(Debug, Default)]
pub(crate) struct DiskSpace {
    /// The snapshotter's directory. `None` if the snapshotter uses block devices, which are not
    /// watched.
    pub(crate) layers: Option<FreeSpace>,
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

impl Runtime {
    /// Returns the bytes that `what` may still write to `dir`.
    ///
    /// # Errors
    ///
    /// If less than the reserve is left there, or on the disk of the images.
    pub fn free_bytes(&self, dir: &Path, what: &str) -> Result<u64, DiskFull> {
        let own = self.options.free_space(dir);
        self.images.disk.layers.iter().chain([&own]).try_for_each(|it| it.check(what))?;
        Ok(own.space().map_or(u64::MAX, |it| it.free.saturating_sub(own.reserve)))
    }
}

impl DiskSpace {
    /// Asks containerd where the snapshotter keeps its files.
    pub(crate) async fn find(link: &Link, options: &Options) -> Result<Self, Error> {
        let dir = link.plugin_root("io.containerd.snapshotter.v1", &options.snapshotter).await?;
        let layers = dir.map(|dir| options.free_space(&dir));
        Ok(Self { layers, ..Self::default() })
    }

    /// The same disk with another reserve.
    pub(crate) fn with_reserve(&self, reserve: u64) -> Self {
        let layers = self.layers.clone().map(|it| FreeSpace { reserve, ..it });
        Self { layers, ..Self::default() }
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
    use std::path::Path;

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
        let disk = disk(u64::MAX);
        let mut tries = 0;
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
