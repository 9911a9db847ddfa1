//! Image garbage collection: removes old images before the disk is full.
//!
//! Each release of a service leaves an image on the node. Once the disk for images is more than 80
//! % full, the node removes pulled images that are not needed, the oldest first. An image is needed
//! while a container of this node uses it, or while the present or previous spec of a service names
//! it. Only managers know the specs, so the node asks its manager. Without an answer it removes no
//! image.
//!
//! Images that were loaded, built or tagged here may exist in no registry. The node keeps them and
//! names them in a warning. Those that have only `REPOSITORY@DIGEST` as a name were there for services, and
//! count as pulled.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use swarm_proto::v1;
use swarm_proto::v1::dispatcher_client::DispatcherClient;
use swarm_runtime::{Runtime, Spare, UnusedImage};
use swarm_types::Timestamp;
use swarm_types::fault::HostFault;
use swarm_types::image::NAMELESS;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tracing::{debug, info};

use crate::PeerImages;

/// Interval between two checks of the disk.
const IMAGE_GC_INTERVAL: Duration = Duration::from_secs(60);
/// Percentage of the disk that images may fill.
const IMAGE_GC_THRESHOLD_PERCENT: u64 = 80;
/// Images that were pulled within this time are kept, because a user may need them for a new
/// service.
const MIN_IMAGE_AGE: Duration = Duration::from_secs(3600);
/// Maximum number of images in one request to the manager. Each image has up to two names.
const MAX_IMAGES_PER_REQUEST: usize = 1_000;
/// Images that the warning names.
const MAX_NAMED: usize = 5;
/// Time a manager has to answer.
const DEADLINE: Duration = Duration::from_secs(10);

/// Keeps room on the disk for images.
#[derive(Debug)]
pub(crate) struct ImageCleanup {
    runtime: Runtime,
    peer_images: PeerImages,
    warning: watch::Sender<Option<HostFault>>,
}

impl ImageCleanup {
    /// Also returns the warning about images that only the user can remove.
    pub(crate) fn new(
        runtime: Runtime,
        peer_images: PeerImages,
    ) -> (Self, watch::Receiver<Option<HostFault>>) {
        let (warning, warnings) = watch::channel(None);
        (Self { runtime, peer_images, warning }, warnings)
    }

    /// Runs as long as the session with the manager. Also keeps the images that no registry has.
    pub(crate) async fn run(&self, manager: DispatcherClient<Channel>) -> Infallible {
        tokio::select! {
            never = self.clean_periodically(manager) => never,
            never = self.peer_images.keep() => never,
        }
    }

    async fn clean_periodically(&self, mut manager: DispatcherClient<Channel>) -> Infallible {
        loop {
            if let Err(why) = self.clean(&mut manager).await {
                debug!(%why, "no images were removed");
            }
            sleep(IMAGE_GC_INTERVAL).await;
        }
    }

    fn is_full(&self) -> bool {
        self.runtime.image_disk_used().is_some_and(|percent| percent > IMAGE_GC_THRESHOLD_PERCENT)
    }

    async fn clean(&self, manager: &mut DispatcherClient<Channel>) -> Result<(), String> {
        if !self.is_full() {
            self.warn(None);
            return Ok(());
        }
        let unused = self.runtime.unused_images().await.map_err(|error| error.to_string())?;
        let unused = old(unused, Timestamp::now());
        let request = v1::UsedImagesRequest { images: names(&unused) };
        let used = timeout(DEADLINE, manager.used_images(request)).await;
        let used = used.map_err(|_| "the manager does not answer")?;
        let used = used.map_err(|status| status.message().to_owned())?.into_inner().used;
        let (pulled, own) = needless(unused, &used.into_iter().collect());
        for image in pulled {
            if !self.is_full() {
                break;
            }
            match self.runtime.remove_image(&image.name, Spare::Used).await {
                Ok(_) => info!(image = image.name, "removed: the disk is nearly full"),
                Err(why) => debug!(image = image.name, %why, "not removed"),
            }
        }
        self.warn(if self.is_full() { warning(&own) } else { None });
        Ok(())
    }

    fn warn(&self, fault: Option<HostFault>) {
        self.warning.send_if_modified(|before| std::mem::replace(before, fault.clone()) != fault);
    }
}

/// The images that were pulled more than [`MIN_IMAGE_AGE`] ago, at most [`MAX_IMAGES_PER_REQUEST`].
fn old(mut unused: Vec<UnusedImage>, now: Timestamp) -> Vec<UnusedImage> {
    let limit = now.0.saturating_sub(i64::try_from(MIN_IMAGE_AGE.as_nanos()).unwrap_or(i64::MAX));
    unused.retain(|image| image.since.0 < limit);
    unused.truncate(MAX_IMAGES_PER_REQUEST);
    unused
}

fn names(images: &[UnusedImage]) -> Vec<String> {
    let names = |image: &UnusedImage| [Some(image.name.clone()), image.repo_digest.clone()];
    images.iter().flat_map(names).flatten().collect()
}

/// The images that no service needs, in two groups: images from a registry, and images that may
/// exist only here.
fn needless(
    unused: Vec<UnusedImage>,
    used: &BTreeSet<String>,
) -> (Vec<UnusedImage>, Vec<UnusedImage>) {
    let is_needed = |image: &UnusedImage| {
        used.contains(&image.name)
            || image.repo_digest.as_ref().is_some_and(|digest| used.contains(digest))
    };
    let needless = unused.into_iter().filter(|image| !is_needed(image));
    let is_copy =
        |name: &str| name.split_once('@').is_some_and(|(repository, _)| repository != NAMELESS);
    needless.partition(|image| image.repo_digest.is_some() || is_copy(&image.name))
}

fn warning(own: &[UnusedImage]) -> Option<HostFault> {
    (!own.is_empty()).then(|| HostFault::UnusedImages {
        percent: IMAGE_GC_THRESHOLD_PERCENT,
        images: own.iter().take(MAX_NAMED).map(|image| image.name.clone()).collect(),
        more: own.len().saturating_sub(MAX_NAMED) as u64,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(name: &str, pulled: bool) -> UnusedImage {
        let repo_digest = pulled.then(|| format!("{name}@sha256:1"));
        UnusedImage { name: format!("{name}:1"), repo_digest, since: Timestamp(0) }
    }

    #[test]
    fn only_pulled_images_that_no_service_needs_are_removed() {
        let all = vec![
            image("old", true),
            image("tagged", true),
            image("pinned", true),
            image("built", false),
            image("needed", false),
        ];
        assert_eq!(names(&all).len(), 8);
        let used = ["tagged:1", "pinned@sha256:1", "needed:1"].map(str::to_owned).into();

        let (pulled, own) = needless(all, &used);

        assert_eq!((pulled, &own), (vec![image("old", true)], &vec![image("built", false)]));
        let warning = warning(&own).unwrap().with_advice();
        assert!(warning.contains("nothing uses built:1; remove"), "{warning}");
    }

    #[test]
    fn copy_of_a_loaded_image_is_removed_once_no_service_needs_it() {
        let copy =
            |name: &str| UnusedImage { name: format!("{name}@sha256:1"), ..image(name, false) };
        let all = vec![copy("old"), copy("needed"), copy(NAMELESS)];

        let found = needless(all, &["needed@sha256:1".to_owned()].into());

        assert_eq!(found, (vec![copy("old")], vec![copy(NAMELESS)]));
    }

    #[test]
    fn an_image_that_came_a_moment_ago_stays() {
        let now = Timestamp(i64::try_from(MIN_IMAGE_AGE.as_nanos()).unwrap() + 1);

        assert_eq!(old(vec![image("web", true)], now).len(), 1);
        assert_eq!(old(vec![image("web", true)], Timestamp(now.0 - 1)), []);
    }
}
