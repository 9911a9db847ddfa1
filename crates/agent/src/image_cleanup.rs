//! Image garbage collection: removes old images before the disk is full.
//!
//! Each release of a service leaves an image on the node. Only managers know which images the specs
//! name, so the node asks its manager. Without an answer it removes no image. [`policy`] decides
//! which images go, and in which order.

mod policy;

use std::convert::Infallible;
use std::time::Duration;

use swarm_runtime::{Runtime, full_name};
use swarm_types::Timestamp;
use swarm_types::fault::HostFault;
use swarm_types::provenance::BUILDER_LABEL;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{debug, info};

use self::policy::Candidate;
use crate::disk_pressure::Pressure;
use crate::{ImageNeed, PeerImages, SpareImages, image_names};

/// Interval between two checks of the disk. It is short, so that a running build or pull gets its room.
const DISK_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a round, unless the disk keeps filling. A round lists all images and containers.
const ROUND_INTERVAL: Duration = Duration::from_secs(60);
/// The next round begins early once this many more bytes are in use.
const ROUND_GROWTH: u64 = 32 << 20;
/// Maximum number of images in one request to the manager. Each image has up to three names.
const MAX_IMAGES_PER_REQUEST: usize = 650;

/// Keeps room on the disk for images.
#[derive(Debug)]
pub(crate) struct ImageCleanup {
    runtime: Runtime,
    peer_images: PeerImages,
    spares: SpareImages,
    /// The full name of the builder's image. A stopped builder has no container, and the node may be unable
    /// to pull the image again.
    builder_image: String,
    warning: watch::Sender<Option<HostFault>>,
}

impl ImageCleanup {
    /// Also returns the warning about images that only the user can remove.
    pub(crate) fn new(
        runtime: Runtime,
        peer_images: PeerImages,
        spares: SpareImages,
        builder_image: &str,
    ) -> (Self, watch::Receiver<Option<HostFault>>) {
        let (warning, warnings) = watch::channel(None);
        let builder_image = full_name(builder_image).unwrap_or_default();
        (Self { runtime, peer_images, spares, builder_image, warning }, warnings)
    }

    /// Runs as long as the session with the manager. Also gets the spare copies.
    pub(crate) async fn run(&self) -> Infallible {
        tokio::select! {
            never = self.clean_periodically() => never,
            never = self.spares.keep() => never,
        }
    }

    async fn clean_periodically(&self) -> Infallible {
        loop {
            if let Err(why) = self.clean().await {
                debug!(%why, "no images were removed");
            }
            tokio::select! {
                () = sleep(ROUND_INTERVAL) => {}
                () = self.disk_fills() => {}
            }
        }
    }

    /// Resolves when the pressure rises, or the use grows.
    async fn disk_fills(&self) {
        let used = || self.runtime.image_disk().map_or(0, |it| it.used);
        let pressure = self.pressure();
        let mut lowest = used();
        while self.pressure() <= pressure && used() < lowest + ROUND_GROWTH {
            lowest = lowest.min(used());
            sleep(DISK_INTERVAL).await;
        }
    }

    fn pressure(&self) -> Pressure {
        self.runtime.image_disk().map_or(Pressure::None, Pressure::of)
    }

    async fn clean(&self) -> Result<(), String> {
        // Otherwise unused images would settle just below the pressure, and leave no room for spare copies.
        let least = if self.spares.lacks_room() { Pressure::Low } else { Pressure::None };
        let pressure = |disk| Pressure::of(disk).max(least);
        let disk = self.runtime.image_disk().filter(|it| pressure(*it) > Pressure::None);
        let Some(mut disk) = disk else {
            self.warn(None);
            return Ok(());
        };
        let candidates = self.candidates().await?;
        let now = Timestamp::now();
        for (candidate, needed_pressure) in policy::evictions(&candidates, now) {
            if pressure(disk) < needed_pressure {
                continue;
            }
            let image = &candidate.image.name;
            match self.runtime.evict_image(&candidate.image).await {
                Ok(removed) if removed.untagged.is_empty() => debug!(image, "the name has moved"),
                Ok(removed) => {
                    info!(image, bytes = removed.freed, "removed: the disk is nearly full");
                    if candidate.is_expendable {
                        self.spares.note_eviction(image, removed.freed);
                    }
                    // XFS and btrfs report freed blocks later, so measuring again would remove too much.
                    disk.free = disk.free.saturating_add(removed.freed);
                    disk.used = disk.used.saturating_sub(removed.freed);
                }
                Err(why) => debug!(image, %why, "not removed"),
            }
        }
        self.warn(policy::warning(&candidates, disk, now));
        Ok(())
    }

    /// The oldest images that no container needs.
    async fn candidates(&self) -> Result<Vec<Candidate>, String> {
        let mut unused = self.runtime.unused_images().await.map_err(|error| error.to_string())?;
        unused.retain(|it| it.name != self.builder_image);
        unused.truncate(MAX_IMAGES_PER_REQUEST);
        let names =
            unused.iter().map(|it| image_names(&it.name, &it.digest, it.repo_digest.as_deref()));
        let names: Vec<Vec<String>> = names.collect();
        let mut builds = self.runtime.images().await.map_err(|error| error.to_string())?;
        let (key, value) = BUILDER_LABEL;
        builds.retain(|it| it.config.labels.get(key).is_some_and(|it| it == value));
        let answer = self.peer_images.used(names.concat()).await;
        let answer = answer.map_err(|status| status.message().to_owned())?;
        let expendable = self.peer_images.kept().await.unwrap_or_default().expendable;
        let candidates = unused.into_iter().zip(names).map(|(image, names)| Candidate {
            need: ImageNeed::of(&names, &answer),
            is_build: builds.iter().any(|it| it.digest == image.digest),
            is_expendable: image.is_spare && expendable.contains(&image.name),
            image,
        });
        Ok(candidates.collect())
    }

    fn warn(&self, fault: Option<HostFault>) {
        self.warning.send_if_modified(|before| std::mem::replace(before, fault.clone()) != fault);
    }
}
