//! Finds the images that a rollback needs, and that neither a node nor a registry has.
//!
//! The nodes are asked each time, so the answer also follows `image rm`, `image load` and a lost node.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use swarm_types::image::ImageRef;
use swarm_types::spec::service::ServiceSpec;
use tokio::time::{Instant, timeout_at};

use super::{ImageLookup, MAX_CACHED, MAX_CONCURRENT_READS};
use crate::dispatcher::reported_text::clean_text;
use crate::{Core, image_sources};

/// Limit for all registries together.
pub(super) const REGISTRY_TIMEOUT: Duration = Duration::from_secs(4);
/// How long lists reuse the answer of a registry. The web page reads its list every few seconds.
const ANSWER_MAX_AGE: Duration = Duration::from_secs(60);

/// How recent the answers of registries must be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Freshness {
    Now,
    LastMinute,
}

impl ImageLookup {
    /// The lost images of `specs`, as the specs name them, each with the reason. No image counts as lost
    /// while a node that is up doesn't answer.
    pub(crate) async fn lost(
        &self,
        core: &Core,
        specs: &[ServiceSpec],
        freshness: Freshness,
    ) -> BTreeMap<String, String> {
        let specs: BTreeMap<&str, &ServiceSpec> = specs.iter().map(|it| (it.image(), it)).collect();
        let images = Vec::from_iter(specs.keys().map(|it| (*it).to_owned()));
        let survey = image_sources::survey(core, &self.credentials, &images, None).await;
        let snapshot = core.raft.snapshot();
        if snapshot
            .nodes()
            .any(|it| !snapshot.is_down(it.id) && !survey.responsive.contains(&it.id))
        {
            return BTreeMap::new();
        }
        let deadline = Instant::now() + REGISTRY_TIMEOUT;
        let mut checks = Vec::new();
        for (spec, holders) in specs.into_values().zip(survey.holders) {
            if holders.is_empty() {
                checks.push(self.unless_served(spec, freshness, deadline));
            }
        }
        let checks = futures::stream::iter(checks).buffer_unordered(MAX_CONCURRENT_READS);
        checks.collect::<Vec<_>>().await.into_iter().flatten().collect()
    }

    /// The spec's image, and why it cannot be pulled; `None` if its registry serves it.
    pub(super) async fn unless_served(
        &self,
        spec: &ServiceSpec,
        freshness: Freshness,
        deadline: Instant,
    ) -> Option<(String, String)> {
        let container = spec.task.container()?;
        let image = &container.image;
        if spec.build_digest().is_some() && image.parse::<ImageRef>().ok()?.is_bare() {
            return Some((image.clone(), "it is in no registry".to_owned()));
        }
        // The answer depends on the login.
        let key = format!("{} {image}", spec.annotations.image_owner());
        let answer = match self.registry_answers.recent(&key) {
            Some(answer) if freshness == Freshness::LastMinute => answer,
            _ => {
                let check = self.reader.check_registry(image, &container.pull.registry_auth);
                let answer = timeout_at(deadline, check).await;
                let answer = answer.unwrap_or_else(|_| Err("no answer".to_owned()));
                self.registry_answers.record(&key, answer.clone());
                answer
            }
        };
        let mut cause = answer.err()?;
        clean_text(&mut cause);
        Some((image.clone(), format!("its registry does not serve it ({cause})")))
    }
}

type Answer = Result<(), String>;

/// The recent answers of registries, by owner and image.
#[derive(Debug, Default)]
pub(super) struct RegistryAnswers(Mutex<BTreeMap<String, (Instant, Answer)>>);

impl RegistryAnswers {
    fn recent(&self, image: &str) -> Option<Answer> {
        self.unexpired().get(image).map(|(_, answer)| answer.clone())
    }

    fn record(&self, image: &str, answer: Answer) {
        let mut answers = self.unexpired();
        if answers.len() >= MAX_CACHED {
            answers.pop_first();
        }
        answers.insert(image.to_owned(), (Instant::now(), answer));
    }

    fn unexpired(&self) -> MutexGuard<'_, BTreeMap<String, (Instant, Answer)>> {
        let mut answers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        answers.retain(|_, (at, _)| at.elapsed() < ANSWER_MAX_AGE);
        answers
    }
}
