//! Tells nodes where to get an image, which images to keep, and which peers may read one.
//!
//! No manager stores which node has which image: [`survey`] asks the nodes, and [`decide`] and [`placement`]
//! derive the answer from that and the replicated state. So all managers give the same answer.

mod decide;
mod keepers;
mod placement;
mod shortage;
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

use crate::dispatcher::reported_text::clean_text;
use crate::{Core, FOR_NODE, relay};
use decide::Grant;
pub(crate) use decide::keys;
use keepers::Keepers;
pub(crate) use shortage::Supply;

/// Nodes that are asked at a time.
const MAX_CONCURRENT_CALLS: usize = 256;
/// Failed spare copies that one node can report.
const MAX_FAILURES: usize = 256;
/// How long all nodes together may take to answer.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);
/// Age up to which a survey serves nodes that wait for an image.
const LOCATE_MAX_AGE: Duration = Duration::from_millis(500);
/// Older surveys are dropped.
const SURVEY_MAX_AGE: Duration = Duration::from_secs(10);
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

impl Holder {
    /// Whether another node may copy the image for this owner without asking the registry.
    fn serves(&self, owner: &str) -> bool {
        let image = &self.image;
        image.is_loaded || image.is_public || image.owners.iter().any(|it| it == owner)
    }
}

/// What the nodes have answered about some images.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// The nodes that have answered.
    pub(crate) responsive: BTreeSet<NodeId>,
    /// For each image, ordered by node.
    pub(crate) holders: Vec<Vec<Holder>>,
    /// The spare copies that nodes could not get.
    pub(crate) failures: Vec<(NodeId, v1::SpareFailure)>,
}

impl Survey {
    fn failure(&self, node: NodeId, wanted: &v1::KeptImage) -> Option<&v1::SpareFailure> {
        let mut own = self.failures.iter().filter(|(id, _)| *id == node).map(|(_, it)| it);
        own.find(|it| it.image == wanted.image && it.owner == wanted.owner)
    }
}

/// Which nodes a survey asks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Reach {
    /// Those of [`decide::likely_holders`].
    Likely,
    All,
}

/// The last survey of an image, and when it began. Callers queue on the lock and share the next survey.
type Slot = Arc<tokio::sync::Mutex<Option<(Instant, Arc<Survey>)>>>;

/// Answers the calls of the dispatcher about images.
#[derive(Debug)]
pub(crate) struct ImageSources {
    core: Arc<Core>,
    credentials: Credentials,
    surveys: Mutex<BTreeMap<(String, Reach), Slot>>,
    /// Locked during a survey, which the waiting callers share.
    keepers: tokio::sync::Mutex<Keepers>,
}

impl ImageSources {
    pub(crate) fn new(core: Arc<Core>, credentials: Credentials) -> Self {
        Self {
            core,
            credentials,
            surveys: Mutex::default(),
            keepers: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) async fn locate(
        &self,
        node: NodeId,
        request: &v1::LocateImageRequest,
    ) -> Result<v1::LocateImageResponse, Status> {
        let (image, _) = self.granted(node, &request.image).await?;
        let name = image.lookup_name();
        let mut answer = v1::LocateImageResponse::default();
        // An old survey may miss a finished pull, so only a fresh survey of all nodes sends the node to the
        // registry.
        for (reach, max_age) in [(Reach::Likely, LOCATE_MAX_AGE), (Reach::All, Duration::ZERO)] {
            let snapshot = self.core.raft.snapshot();
            let survey = self.recent(&name, reach, max_age).await;
            answer = decide::locate(&snapshot, node, &image, &request.owner, &survey);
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
        let saves = decide::saves(&self.core.raft.snapshot(), holder, peer, &request.image);
        let grant = if saves { Grant::Saves } else { self.granted(peer, &request.image).await?.1 };
        let snapshot = self.core.raft.snapshot();
        if !snapshot.node(&peer).is_some_and(|it| decide::keys(it).contains(&request.key)) {
            return Err(Status::permission_denied(format!("node {peer} shows an unknown key")));
        }
        // Nodes report their own platform. By inventing one, a node could otherwise become the keeper of
        // every image.
        if matches!(grant, Grant::Keeps | Grant::KeepsLoaded)
            && !placement::is_alike(&snapshot, holder, peer)
        {
            return Err(Status::permission_denied(format!("node {peer} has another platform")));
        }
        let only_if_loaded = matches!(grant, Grant::KeepsLoaded | Grant::Saves);
        Ok(v1::AuthorizeImageReadResponse { only_if_loaded })
    }

    pub(crate) async fn kept(&self, node: NodeId) -> v1::KeptImagesResponse {
        let mut keepers = self.keepers.lock().await;
        if keepers.is_outdated(Instant::now()) {
            let images = keepers.due(&self.core.raft.snapshot(), Instant::now());
            let survey = self.survey_for_keepers(&images).await;
            keepers.decide(&self.core.raft.snapshot(), images, &survey, Instant::now());
        }
        keepers.of(node)
    }

    /// In a large cluster, finds only the holders of loaded images: thousands of names to thousands of
    /// nodes would be gigabytes.
    pub(crate) async fn survey_for_keepers(&self, images: &[String]) -> Survey {
        if images.is_empty() || decide::is_small(&self.core.raft.snapshot()) {
            return survey(&self.core, &self.credentials, images, None).await;
        }
        let loaded = ask_all(&self.core, &self.credentials, &[], None).await;
        let loaded: BTreeMap<_, _> =
            loaded.into_iter().map(|(node, it)| (node, it.images)).collect();
        let (found, nodes) = decide::loaded_among(images, &loaded);
        // A node that is asked twice must answer twice.
        let mut responsive: BTreeSet<NodeId> =
            loaded.into_keys().filter(|node| !nodes.contains(node)).collect();
        let second = survey(&self.core, &self.credentials, &found, Some(nodes)).await;
        responsive.extend(second.responsive);
        let mut by_image: BTreeMap<_, _> = found.into_iter().zip(second.holders).collect();
        let holders = images.iter().map(|it| by_image.remove(it).unwrap_or_default()).collect();
        Survey { responsive, holders, failures: second.failures }
    }

    /// The holders of each tag. In a large cluster, only managers are asked.
    pub(crate) async fn tag_holders(&self, tags: &[String]) -> Vec<Vec<Holder>> {
        let only = decide::likely_holders(&self.core.raft.snapshot(), "");
        survey(&self.core, &self.credentials, tags, only).await.holders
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
    async fn recent(&self, image: &str, reach: Reach, max_age: Duration) -> Arc<Survey> {
        let asked_at = Instant::now();
        let slot = self.slot(image, reach);
        let mut last = slot.lock().await;
        if let Some((_, survey)) = last.as_ref().filter(|(began, _)| *began + max_age >= asked_at) {
            return survey.clone();
        }
        let began = Instant::now();
        let only = match reach {
            Reach::Likely => decide::likely_holders(&self.core.raft.snapshot(), image),
            Reach::All => None,
        };
        let images = [image.to_owned()];
        let survey = Arc::new(survey(&self.core, &self.credentials, &images, only).await);
        *last = Some((began, survey.clone()));
        survey
    }

    fn slot(&self, image: &str, reach: Reach) -> Slot {
        let mut surveys = self.surveys.lock().unwrap_or_else(PoisonError::into_inner);
        surveys.retain(|_, slot| {
            let is_new = |(began, _): &(Instant, Arc<Survey>)| began.elapsed() < SURVEY_MAX_AGE;
            Arc::strong_count(slot) > 1
                || slot.try_lock().is_ok_and(|last| last.as_ref().is_some_and(is_new))
        });
        surveys.entry((image.to_owned(), reach)).or_default().clone()
    }
}

/// Asks the nodes that are not down which of the images they have: all of them, or `only` some.
pub(crate) async fn survey(
    core: &Core,
    credentials: &Credentials,
    images: &[String],
    only: Option<BTreeSet<NodeId>>,
) -> Survey {
    let mut survey = Survey { holders: vec![Vec::new(); images.len()], ..Survey::default() };
    if images.is_empty() {
        return survey;
    }
    for (node, answer) in ask_all(core, credentials, images, only).await {
        survey.responsive.insert(node);
        for mut failure in answer.failures.into_iter().take(MAX_FAILURES) {
            clean_text(&mut failure.error);
            survey.failures.push((node, failure));
        }
        for image in answer.images {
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

/// The answers that come within [`SURVEY_TIMEOUT`]. Without `images`, each node lists its loaded ones.
async fn ask_all(
    core: &Core,
    credentials: &Credentials,
    images: &[String],
    only: Option<BTreeSet<NodeId>>,
) -> BTreeMap<NodeId, v1::FindImageResponse> {
    let mut calls = Vec::new();
    let references = Arc::<[String]>::from(images);
    let snapshot = core.raft.snapshot();
    for node in only.unwrap_or_else(|| snapshot.nodes().map(|node| node.id).collect()) {
        if !snapshot.is_down(node)
            && let Ok(channel) = relay::reach(core, credentials, node)
        {
            calls.push(ask(TasksClient::new(channel), node, references.clone()));
        }
    }
    let answers = futures::stream::iter(calls).buffer_unordered(MAX_CONCURRENT_CALLS);
    let answers: Vec<_> = answers.take_until(sleep(SURVEY_TIMEOUT)).collect().await;
    answers.into_iter().flatten().collect()
}

async fn ask(
    mut client: TasksClient<tonic::transport::Channel>,
    node: NodeId,
    references: Arc<[String]>,
) -> Option<(NodeId, v1::FindImageResponse)> {
    let mut request = Request::new(v1::FindImageRequest { references: references.to_vec() });
    request.metadata_mut().insert(FOR_NODE, node.as_str().parse().ok()?);
    Some((node, client.find_image(request).await.ok()?.into_inner()))
}
