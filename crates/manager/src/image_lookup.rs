//! Reads the metadata of images before admission: on this node or in the registry, and else on the
//! other managers' nodes.

mod lost;
mod supply;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use swarm_crypto::tls::Credentials;
use swarm_planner::ImageReadings;
use swarm_types::image::ImageRef;
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::{Principal, Sensitive};
use tokio::time::{Instant, timeout_at};

use crate::dispatcher::reported_text::clean_text;
use crate::{Core, image_sources};
pub(crate) use lost::Freshness;

/// Limit for all images of a request together. Clients repeat a call after 12 s.
const TIMEOUT: Duration = Duration::from_secs(8);
/// The time after which an [`ImageReader`] gives up.
const READER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a caller skips a read that has timed out, so that a silent registry delays only one request.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// Images of one request that are read at a time.
const MAX_CONCURRENT_READS: usize = 32;
/// Maximum number of cached images, and of remembered timeouts.
const MAX_CACHED: usize = 256;

/// Access to the images of the manager's own node, and to registries.
pub trait ImageReader: fmt::Debug + Send + Sync {
    /// Reads the metadata without downloading any layer. `login` is as in Docker's `X-Registry-Auth`.
    /// The error says why the image is unreadable. The reader should give up after 5 s, so that the
    /// manager has time to ask the other managers.
    fn read<'a>(
        &'a self,
        reference: &'a str,
        login: &'a Sensitive,
    ) -> BoxFuture<'a, Result<ImageMetadata, String>>;

    /// Asks the registry whether it serves the image to this login. The error says why not.
    fn check_registry<'a>(
        &'a self,
        reference: &'a str,
        login: &'a Sensitive,
    ) -> BoxFuture<'a, Result<(), String>>;
}

/// Finds the metadata of images.
#[derive(Debug)]
pub(crate) struct ImageLookup {
    reader: Arc<dyn ImageReader>,
    credentials: Credentials,
    /// Pinned images, oldest first. A deploy follows its dry run, and registries limit their requests.
    cache: Mutex<VecDeque<(String, ImageMetadata)>>,
    timeouts: Timeouts,
    registry_answers: lost::RegistryAnswers,
}

impl ImageLookup {
    pub(crate) fn new(reader: Arc<dyn ImageReader>, credentials: Credentials) -> Self {
        Self {
            reader,
            credentials,
            cache: Mutex::default(),
            timeouts: Timeouts::default(),
            registry_answers: lost::RegistryAnswers::default(),
        }
    }

    /// Reads each image with its login. Returns within [`TIMEOUT`].
    pub(crate) async fn read_all(
        &self,
        core: &Core,
        caller: &Principal,
        images: BTreeMap<String, Sensitive>,
    ) -> ImageReadings {
        let deadline = Instant::now() + TIMEOUT;
        let mut reads = Vec::new();
        for (reference, login) in images {
            reads.push(async move {
                let read = self.read(core, caller, &reference, &login);
                let read = timeout_at(deadline, read).await.unwrap_or_else(|_| {
                    let cause = format!("no answer within {} s", TIMEOUT.as_secs());
                    self.timeouts.record(caller, &reference, &cause);
                    Err(cause)
                });
                (reference, read)
            });
        }
        futures::stream::iter(reads).buffer_unordered(MAX_CONCURRENT_READS).collect().await
    }

    async fn read(
        &self,
        core: &Core,
        caller: &Principal,
        reference: &str,
        login: &Sensitive,
    ) -> Result<ImageMetadata, String> {
        let image = reference.parse::<ImageRef>().map_err(|error| error.to_string())?;
        if let Some(cached) = self.cached(reference) {
            return Ok(cached);
        }
        if let Some(cause) = self.timeouts.recent(caller, reference) {
            return self.ask_managers(core, &image).await.ok_or(cause);
        }
        let began = Instant::now();
        match self.reader.read(reference, login).await {
            Ok(metadata) => {
                if image.digest().is_some() {
                    self.remember(reference, metadata.clone());
                }
                Ok(metadata)
            }
            Err(mut cause) => {
                clean_text(&mut cause);
                if began.elapsed() >= READER_TIMEOUT {
                    self.timeouts.record(caller, reference, &cause);
                }
                self.ask_managers(core, &image).await.ok_or(cause)
            }
        }
    }

    /// Workers aren't asked: a hostile one could hide the `VOLUME` of any stack's image.
    async fn ask_managers(&self, core: &Core, image: &ImageRef) -> Option<ImageMetadata> {
        let images = [image.canonical()];
        let managers =
            core.raft.snapshot().nodes().filter(|it| it.is_manager()).map(|it| it.id).collect();
        let survey = image_sources::survey(core, &self.credentials, &images, Some(managers)).await;
        let mut answers = survey.holders.into_iter().flatten().filter_map(|it| it.image.metadata);
        answers.find_map(|it| ImageMetadata::try_from(it).ok()).map(ImageMetadata::normalized)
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

/// The reads that have timed out, oldest first. Each counts only for its caller, because a request
/// with many slow images makes any other image time out.
#[derive(Debug, Default)]
struct Timeouts(Mutex<VecDeque<TimedOutRead>>);

#[derive(Debug)]
struct TimedOutRead {
    caller: Principal,
    reference: String,
    cause: String,
    at: Instant,
}

impl TimedOutRead {
    fn is_of(&self, caller: &Principal, reference: &str) -> bool {
        self.caller == *caller && self.reference == reference
    }
}

impl Timeouts {
    /// The error of a read that this request must not repeat. Forgets the read if a retry is due.
    fn recent(&self, caller: &Principal, reference: &str) -> Option<String> {
        let mut reads = self.reads();
        reads.retain(|it| !it.is_of(caller, reference) || it.at.elapsed() < RETRY_AFTER);
        reads.iter().find(|it| it.is_of(caller, reference)).map(|it| it.cause.clone())
    }

    fn record(&self, caller: &Principal, reference: &str, cause: &str) {
        let mut reads = self.reads();
        if reads.iter().any(|it| it.is_of(caller, reference)) {
            return;
        }
        if reads.len() == MAX_CACHED {
            reads.pop_front();
        }
        reads.push_back(TimedOutRead {
            caller: caller.clone(),
            reference: reference.to_owned(),
            cause: cause.to_owned(),
            at: Instant::now(),
        });
    }

    fn reads(&self) -> MutexGuard<'_, VecDeque<TimedOutRead>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;
    use tokio::time::sleep;

    use super::*;

    const ADMIN: &Principal = &Principal::LocalAdmin;

    #[tokio::test(start_paused = true)]
    async fn read_that_has_timed_out_is_skipped_for_a_minute() {
        let timeouts = Timeouts::default();
        timeouts.record(ADMIN, "db:1", "no answer");

        sleep(Duration::from_secs(59)).await;
        assert!(timeouts.recent(ADMIN, "db:1").is_some());
        sleep(Duration::from_secs(1)).await;
        assert_eq!(timeouts.recent(ADMIN, "db:1"), None);
    }

    #[test]
    fn timeouts_are_bounded_and_count_only_for_their_caller() {
        let timeouts = Timeouts::default();
        let other = Principal::User(IdSource::seeded(1).draw());

        for number in 0..=MAX_CACHED {
            timeouts.record(ADMIN, &format!("db:{number}"), "no answer");
        }

        assert_eq!(timeouts.recent(ADMIN, "db:0"), None);
        assert_eq!(timeouts.recent(ADMIN, "db:1").as_deref(), Some("no answer"));
        assert_eq!(timeouts.recent(&other, "db:1"), None);
    }
}
