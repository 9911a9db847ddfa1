//! Tells nodes where to get an image, and which peers may read one.
//!
//! No manager stores which node has which image: [`survey`] asks the nodes, and [`decide`] derives the
//! answer from that and the replicated state. So all managers give the same answer.

mod decide;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use swarm_crypto::tls::Credentials;
use swarm_proto::v1::tasks_client::TasksClient;
use swarm_proto::{field, v1};
use swarm_types::NodeId;
use swarm_types::image::ImageRef;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Status};

use crate::{Core, FOR_NODE, relay};
use decide::Grant;
pub use decide::pinned_images;

/// Nodes that are asked at a time.
const MAX_CONCURRENT_CALLS: usize = 256;
/// How long all nodes together may take to answer.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);
/// Age up to which a survey serves nodes that wait for an image.
const LOCATE_MAX_AGE: Duration = Duration::from_millis(500);
/// Age up to which a survey serves the check of copies. Older surveys are dropped.
const KEEP_MAX_AGE: Duration = Duration::from_secs(10);
/// How long this replica may take to get an assignment that another manager has sent.
const REPLICA_LAG: Duration = Duration::from_secs(2);

/// A node that has an image.
#[derive(Clone, PartialEq, Debug)]
pub struct Holder {
    /// The node.
    pub node: NodeId,
    /// The image as the node reports it.
    pub image: v1::HeldImage,
}

/// What the nodes have answered about some images.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// The nodes that have answered.
    responsive: BTreeSet<NodeId>,
    /// For each image, ordered by node.
    pub(crate) holders: Vec<Vec<Holder>>,
}

/// The last survey of some images, and when it began. Callers queue on the lock and share the next survey.
type Slot = Arc<tokio::sync::Mutex<Option<(Instant, Arc<Survey>)>>>;

/// Answers the calls of the dispatcher about images.
#[derive(Debug)]
pub(crate) struct ImageSources {
    core: Arc<Core>,
    credentials: Credentials,
    surveys: Mutex<BTreeMap<Vec<String>, Slot>>,
    /// Images that need no keeper, and the time until which no node is asked about them.
    idle: Mutex<Option<(Vec<String>, Instant)>>,
}

impl ImageSources {
    pub(crate) fn new(core: Arc<Core>, credentials: Credentials) -> Self {
        Self { core, credentials, surveys: Mutex::default(), idle: Mutex::default() }
    }

    pub(crate) async fn locate(
        &self,
        node: NodeId,
        image: &str,
    ) -> Result<v1::LocateImageResponse, Status> {
        let (image, _) = self.granted(node, image).await?;
        let names = [decide::name(&image)];
        let mut answer = v1::LocateImageResponse::default();
        // An old survey may miss a finished pull, so only a new one sends the node to the registry.
        for max_age in [LOCATE_MAX_AGE, Duration::ZERO] {
            let snapshot = self.core.raft.snapshot();
            answer = decide::locate(&snapshot, node, &image, &*self.recent(&names, max_age).await);
            if !answer.holders.is_empty() || !answer.puller.is_empty() {
                break;
            }
        }
        Ok(answer)
    }

    pub(crate) async fn authorize(
        &self,
        holder: NodeId,
        request: &v1::AuthorizeImageReadRequest,
    ) -> Result<v1::AuthorizeImageReadResponse, Status> {
        let peer: NodeId = field::id(&request.node, "node")
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let (_, grant) = self.granted(peer, &request.image).await?;
        let snapshot = self.core.raft.snapshot();
        if !snapshot.node(&peer).is_some_and(|it| decide::keys(it).contains(&request.key)) {
            return Err(Status::permission_denied(format!("node {peer} shows an unknown key")));
        }
        // A node reports its own platform, and would be the keeper of all images of an invented one.
        if grant == Grant::Keeps && !decide::is_alike(&snapshot, holder, peer) {
            return Err(Status::permission_denied(format!("node {peer} has another platform")));
        }
        Ok(v1::AuthorizeImageReadResponse { only_if_loaded: grant == Grant::Keeps })
    }

    pub(crate) async fn kept(&self, node: NodeId) -> Vec<String> {
        let snapshot = self.core.raft.snapshot();
        let images: Vec<String> = pinned_images(&snapshot).into_keys().collect();
        let idle = || self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        let is_idle =
            idle().as_ref().is_some_and(|(of, until)| *of == images && Instant::now() < *until);
        if images.is_empty() || is_idle {
            return Vec::new();
        }
        let survey = self.recent(&images, KEEP_MAX_AGE).await;
        if let Some(pause) = decide::pause(&survey) {
            *idle() = Some((images, Instant::now() + pause));
            return Vec::new();
        }
        let mut kept = Vec::new();
        for (image, holders) in images.into_iter().zip(&survey.holders) {
            if decide::must_keep(&snapshot, node, &image, holders) {
                kept.push(image);
            }
        }
        kept
    }

    /// Fails unless the node may read the image.
    async fn granted(&self, node: NodeId, image: &str) -> Result<(ImageRef, Grant), Status> {
        let parsed = image.parse::<ImageRef>();
        let parsed = parsed.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let is_granted = async {
            loop {
                let grant = decide::grant(&self.core.raft.snapshot(), node, &parsed);
                if let Some(grant) = grant {
                    return grant;
                }
                sleep(REPLICA_LAG / 10).await;
            }
        };
        let denied =
            |_| Status::permission_denied(format!("node {node} neither runs nor keeps {image}"));
        let grant = timeout(REPLICA_LAG, is_granted).await.map_err(denied)?;
        Ok((parsed, grant))
    }

    /// A survey that began at most `max_age` before this call.
    async fn recent(&self, images: &[String], max_age: Duration) -> Arc<Survey> {
        let (asked_at, slot) = (Instant::now(), self.slot(images));
        let mut last = slot.lock().await;
        if let Some((_, survey)) = last.as_ref().filter(|(began, _)| *began + max_age >= asked_at) {
            return survey.clone();
        }
        let began = Instant::now();
        let survey = Arc::new(survey(&self.core, &self.credentials, images).await);
        *last = Some((began, survey.clone()));
        survey
    }

    fn slot(&self, images: &[String]) -> Slot {
        let mut surveys = self.surveys.lock().unwrap_or_else(PoisonError::into_inner);
        surveys.retain(|_, slot| {
            let is_new = |(began, _): &(Instant, Arc<Survey>)| began.elapsed() < KEEP_MAX_AGE;
            Arc::strong_count(slot) > 1
                || slot.try_lock().is_ok_and(|last| last.as_ref().is_some_and(is_new))
        });
        surveys.entry(images.to_vec()).or_default().clone()
    }
}

/// Asks every node that is not down which of the images it has.
pub(crate) async fn survey(core: &Core, credentials: &Credentials, images: &[String]) -> Survey {
    let mut calls = Vec::new();
    let snapshot = core.raft.snapshot();
    for node in snapshot.nodes().map(|node| node.id) {
        if !snapshot.is_down(node)
            && let Ok(channel) = relay::reach(core, credentials, node)
        {
            calls.push(ask(TasksClient::new(channel), node, images.to_vec()));
        }
    }
    let answers = futures::stream::iter(calls).buffer_unordered(MAX_CONCURRENT_CALLS);
    let answers: Vec<_> = answers.take_until(sleep(SURVEY_TIMEOUT)).collect().await;
    let mut survey = Survey { holders: vec![Vec::new(); images.len()], ..Survey::default() };
    for (node, held) in answers.into_iter().flatten().collect::<BTreeMap<_, _>>() {
        survey.responsive.insert(node);
        for image in held {
            let holders =
                usize::try_from(image.index).ok().and_then(|at| survey.holders.get_mut(at));
            // A node counts once, however often it lists the image.
            if let Some(holders) = holders.filter(|it| it.last().is_none_or(|it| it.node != node)) {
                holders.push(Holder { node, image });
            }
        }
    }
    survey
}

async fn ask(
    mut client: TasksClient<tonic::transport::Channel>,
    node: NodeId,
    references: Vec<String>,
) -> Option<(NodeId, Vec<v1::HeldImage>)> {
    let mut request = Request::new(v1::FindImageRequest { references });
    request.metadata_mut().insert(FOR_NODE, node.as_str().parse().ok()?);
    Some((node, client.find_image(request).await.ok()?.into_inner().images))
}
