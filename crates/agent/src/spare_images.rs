//! Gets the images that the managers want on this node, so that a task can start without its registry.
//!
//! A spare copy is fetched like the image of a task, but it must fit well below the level at which the
//! cleanup evicts it again. [`attempts`] decides when to try.

mod attempts;

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use swarm_proto::v1;
use swarm_runtime::{Auth, Error, Runtime};
use swarm_types::text::with_causes;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use self::attempts::{Attempts, Failure, Room};
use crate::peer_images::{Copied, PeerImages, Sources};

/// Interval in which a node asks which images it should keep.
const KEEP_INTERVAL: Duration = Duration::from_secs(10);

/// The spare copies of this node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct SpareImages {
    runtime: Runtime,
    peers: PeerImages,
    attempts: Arc<Mutex<Attempts>>,
}

impl SpareImages {
    pub(crate) fn new(runtime: Runtime, peers: PeerImages) -> Self {
        Self { runtime, peers, attempts: Arc::default() }
    }

    /// The copies that the managers want, and that this node could not get.
    #[must_use]
    pub fn failures(&self) -> Vec<v1::SpareFailure> {
        self.attempts().failures()
    }

    /// Whether a copy waits for disk space.
    pub(crate) fn lacks_room(&self) -> bool {
        self.failures().iter().any(|it| it.lacks_room)
    }

    /// Notes that the cleanup has freed `bytes` by removing a spare copy.
    pub(crate) fn note_eviction(&self, image: &str, bytes: u64) {
        self.attempts().note_size(image, bytes);
    }

    /// Runs as long as the session with the manager.
    pub(crate) async fn keep(&self) -> Infallible {
        loop {
            sleep(KEEP_INTERVAL).await;
            let Ok(kept) = self.peers.kept().await else { continue };
            self.attempts().retain(&kept.images);
            for wanted in &kept.images {
                if self.attempts().is_due(wanted, Instant::now()) {
                    let result = self.fetch(wanted).await;
                    self.attempts().record(wanted, result, Instant::now());
                }
            }
        }
    }

    async fn fetch(&self, wanted: &v1::KeptImage) -> Result<(), Failure> {
        let image = wanted.image.as_str();
        let room = Room::of(self.runtime.image_disk());
        let runtime = self.runtime.for_spares(room.reserve).for_owner(&wanted.owner);
        if runtime.claim_image(image).await? || runtime.pin_loaded_image(image).await? {
            return Ok(());
        }
        // If the node has the image for another owner, it only needs the proof of access.
        if runtime.image(image).await?.is_none() && !self.attempts().may_fit(image, room) {
            return Err(Failure::NoRoom);
        }
        // The box keeps the type of the session's future within the compiler's recursion limit.
        let result = self.download(&runtime, wanted).boxed().await;
        match &result {
            Ok(()) => info!(image, "keeps a spare copy"),
            Err(Failure::NoRoom) => {
                warn!(image, "the disk has no room for a spare copy");
                self.attempts().note_size(image, room.available);
            }
            Err(Failure::Other(error)) => warn!(image, error, "cannot get a spare copy"),
        }
        result
    }

    async fn download(&self, runtime: &Runtime, wanted: &v1::KeptImage) -> Result<(), Failure> {
        let login = wanted.registry_auth.as_ref();
        let auth = Auth::from_header(login.map_or(&[][..], |it| it.value.as_slice()));
        let auth = auth.map_err(Error::from)?;
        match self.peers.copy(runtime, &wanted.image, &auth, Sources::Current).await {
            Copied::As(_) => Ok(()),
            Copied::NoRoom(_) => Err(Failure::NoRoom),
            _ if login.is_some() => {
                Ok(runtime.pull(&wanted.image, &auth, |_| {}).await.map(drop)?)
            }
            Copied::Failed(why) => Err(Failure::Other(why)),
            Copied::NoHolder => Err(Failure::Other("no node offers it".to_owned())),
        }
    }

    fn attempts(&self) -> MutexGuard<'_, Attempts> {
        self.attempts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::DiskFull(_) => Self::NoRoom,
            error => Self::Other(with_causes(&error)),
        }
    }
}
