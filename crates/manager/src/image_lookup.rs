//! Reads the metadata of images before admission: on this node or in the registry, and else on the
//! nodes that have the image.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use swarm_crypto::tls::Credentials;
use swarm_planner::ImageReadings;
use swarm_types::Sensitive;
use swarm_types::image::ImageRef;
use swarm_types::image_metadata::ImageMetadata;
use tokio::time::{Instant, timeout_at};

use crate::dispatcher::reported_text::clean_text;
use crate::{Core, image_sources};

/// Limit for all images of a request together. Clients repeat a call after 12 s.
const TIMEOUT: Duration = Duration::from_secs(8);
/// Images of one request that are read at a time.
const MAX_CONCURRENT_READS: usize = 32;
/// Maximum number of cached images.
const MAX_CACHED: usize = 256;

/// Access to the images of the manager's own node, and to registries.
pub trait ImageReader: fmt::Debug + Send + Sync {
    /// Reads the metadata without downloading any layer. `login` is as in Docker's `X-Registry-Auth`.
    /// The error says why the image is unreadable. The reader should give up after 5 s, so that the
    /// manager has time to ask the other nodes.
    fn read<'a>(
        &'a self,
        reference: &'a str,
        login: &'a Sensitive,
    ) -> BoxFuture<'a, Result<ImageMetadata, String>>;
}

/// Finds the metadata of images.
#[derive(Debug)]
pub(crate) struct ImageLookup {
    reader: Arc<dyn ImageReader>,
    credentials: Credentials,
    /// Pinned images, oldest first. A deploy follows its dry run, and registries limit their requests.
    cache: Mutex<VecDeque<(String, ImageMetadata)>>,
}

impl ImageLookup {
    pub(crate) fn new(reader: Arc<dyn ImageReader>, credentials: Credentials) -> Self {
        Self { reader, credentials, cache: Mutex::default() }
    }

    /// Reads each image with its login. Returns within [`TIMEOUT`].
    pub(crate) async fn read_all(
        &self,
        core: &Core,
        images: BTreeMap<String, Sensitive>,
    ) -> ImageReadings {
        let deadline = Instant::now() + TIMEOUT;
        let mut reads = Vec::new();
        for (reference, login) in images {
            reads.push(async move {
                let read = timeout_at(deadline, self.read(core, &reference, &login)).await;
                let late = |_| Err(format!("no answer within {} s", TIMEOUT.as_secs()));
                (reference, read.unwrap_or_else(late))
            });
        }
        futures::stream::iter(reads).buffer_unordered(MAX_CONCURRENT_READS).collect().await
    }

    async fn read(
        &self,
        core: &Core,
        reference: &str,
        login: &Sensitive,
    ) -> Result<ImageMetadata, String> {
        if let Some(cached) = self.cached(reference) {
            return Ok(cached);
        }
        let image = reference.parse::<ImageRef>().map_err(|error| error.to_string())?;
        match self.reader.read(reference, login).await {
            Ok(metadata) => {
                if image.digest().is_some() {
                    self.remember(reference, metadata.clone());
                }
                Ok(metadata)
            }
            Err(mut cause) => {
                clean_text(&mut cause);
                self.ask_nodes(core, &image).await.ok_or(cause)
            }
        }
    }

    /// Prefers a manager's answer, because a worker may be hostile.
    async fn ask_nodes(&self, core: &Core, image: &ImageRef) -> Option<ImageMetadata> {
        let images = [image.canonical()];
        let survey = image_sources::survey(core, &self.credentials, &images, None).await;
        let snapshot = core.raft.snapshot();
        let answers = survey.holders.into_iter().flatten().filter_map(|holder| {
            let is_worker = !snapshot.node(&holder.node)?.is_manager();
            Some((is_worker, ImageMetadata::try_from(holder.image.metadata?).ok()?))
        });
        answers.min_by_key(|(is_worker, _)| *is_worker).map(|(_, metadata)| metadata.normalized())
    }

    fn cached(&self, reference: &str) -> Option<ImageMetadata> {
        self.cache().iter().find(|(known, _)| known == reference).map(|(_, it)| it.clone())
    }

    fn remember(&self, reference: &str, metadata: ImageMetadata) {
        let mut cache = self.cache();
        if cache.len() == MAX_CACHED {
            cache.pop_front();
        }
        cache.push_back((reference.to_owned(), metadata));
    }

    fn cache(&self) -> MutexGuard<'_, VecDeque<(String, ImageMetadata)>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
