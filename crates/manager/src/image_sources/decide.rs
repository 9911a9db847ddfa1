//! Who may read an image, and who pulls it. No function here does I/O.

use std::collections::{BTreeMap, BTreeSet};

use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use swarm_types::image::ImageRef;
use swarm_types::{Node, NodeId, Task, TaskState};

use super::placement::{self, is_alike, rank};
use super::{Holder, Survey};

/// Holders in one answer. Each holder that fails costs the caller time.
const MAX_HOLDERS: usize = 3;
/// The first survey of an image asks this many nodes that run it, and as many that wait for it.
const SAMPLE: usize = 32;

/// SHA-256 of each public key that a node may show.
pub(crate) fn keys(node: &Node) -> Vec<Vec<u8>> {
    [&node.key_fingerprint, &node.manager_key]
        .into_iter()
        .filter(|it| !it.is_empty())
        .cloned()
        .collect()
}

fn is_named(text: &str, wanted: &str) -> bool {
    text.parse::<ImageRef>().is_ok_and(|image| image.lookup_name() == wanted)
}

/// The tasks of a node with that image that have not ended.
fn tasks<'a>(snapshot: &'a Snapshot, node: NodeId, image: &str) -> Vec<&'a Task> {
    let mut tasks = Vec::new();
    for task in snapshot.tasks_on_node(&node) {
        let runs_it = task.spec().container().is_some_and(|it| is_named(&it.image, image));
        if runs_it && !task.status.state.is_terminal() {
            tasks.push(&**task);
        }
    }
    tasks
}

/// Why a node may read an image.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Grant {
    /// It has a task with the image, or such a task follows a volume to it.
    Runs,
    /// It may be chosen to keep a spare copy.
    Keeps,
    /// It can run no service of the image, but keeps the image if no registry has it.
    KeepsLoaded,
    /// It is a manager, and saves the image in the backup repository if no registry has it.
    Saves,
}

/// Whether [`Grant::Saves`] is the node's widest grant at this holder. Tasks cannot get an image through that
/// grant, because the managers name no holder for it.
pub(super) fn saves(snapshot: &Snapshot, holder: NodeId, node: NodeId, image: &str) -> bool {
    let reads = |image: ImageRef| match grant(snapshot, node, &image) {
        Some(Grant::Runs) => true,
        Some(Grant::Keeps) => is_alike(snapshot, holder, node),
        _ => false,
    };
    snapshot.cluster().is_some_and(|it| it.spec.backup.is_some())
        && snapshot.node(&node).is_some_and(|it| it.is_manager())
        && !image.parse::<ImageRef>().is_ok_and(reads)
}

pub(super) fn grant(snapshot: &Snapshot, node: NodeId, image: &ImageRef) -> Option<Grant> {
    let reader = snapshot.node(&node)?;
    let is_pinned = image.digest().is_some();
    let image = image.lookup_name();
    let follows_volume = || {
        let jobs = swarm_planner::volume_jobs(snapshot, node);
        jobs.iter().flat_map(|job| &job.images).any(|it| is_named(&it.image, &image))
    };
    if !tasks(snapshot, node, &image).is_empty() || follows_volume() {
        return Some(Grant::Runs);
    }
    if !is_pinned {
        return None;
    }
    let uses = swarm_planner::image_uses(snapshot).remove(&image)?;
    let may_keep = |is_loaded| {
        let pools = uses.iter().map(|it| placement::pool(snapshot, &image, it, reader, is_loaded));
        pools.flat_map(|pool| pool.into_iter().take(placement::MAX_KEEPERS)).any(|it| it == node)
    };
    if is_small(snapshot) && may_keep(false) {
        Some(Grant::Keeps)
    } else {
        may_keep(true).then_some(Grant::KeepsLoaded)
    }
}

/// Whether all nodes can be asked about all images.
pub(super) fn is_small(snapshot: &Snapshot) -> bool {
    snapshot.nodes().nth(2 * SAMPLE).is_none()
}

/// Returns the pinned `images` that are loaded on some node, and the nodes that have them. `loaded` lists
/// the loaded images of each node.
pub(super) fn loaded_among(
    images: &[String],
    loaded: &BTreeMap<NodeId, Vec<v1::HeldImage>>,
) -> (Vec<String>, BTreeSet<NodeId>) {
    let mut by_digest = BTreeMap::<&str, Vec<NodeId>>::new();
    for (node, held) in loaded {
        held.iter().for_each(|it| by_digest.entry(it.digest.as_str()).or_default().push(*node));
    }
    let mut found = Vec::new();
    let mut nodes = BTreeSet::new();
    for image in images {
        if let Some(holders) = image.split_once('@').and_then(|(_, it)| by_digest.get(it)) {
            found.push(image.clone());
            nodes.extend(holders.iter().copied());
        }
    }
    (found, nodes)
}

/// The nodes to ask first for an image: the managers, and the nodes of the oldest tasks that have it or
/// wait for it. `None` if the cluster is so small that all nodes are asked.
pub(super) fn likely_holders(snapshot: &Snapshot, image: &str) -> Option<BTreeSet<NodeId>> {
    if is_small(snapshot) {
        return None;
    }
    let mut running = Vec::new();
    let mut waiting = Vec::new();
    for service in snapshot.services().filter(|it| is_named(it.spec.image(), image)) {
        for task in snapshot.tasks_of_service(&service.id) {
            let has_it = task.spec().container().is_some_and(|it| it.image == service.spec.image());
            if !has_it || !task.wanted() {
                continue;
            }
            let Some(node) = task.node else { continue };
            match task.status.state {
                TaskState::Running => running.push((task.meta.created_at, task.id, node)),
                state if state <= TaskState::Preparing => {
                    waiting.push((task.meta.created_at, task.id, node));
                }
                _ => {}
            }
        }
    }
    let oldest = [running, waiting].into_iter().flat_map(|mut tasks| {
        tasks.sort_unstable();
        tasks.into_iter().take(SAMPLE).map(|(_, _, node)| node)
    });
    let managers = snapshot.nodes().filter(|it| it.is_manager()).map(|it| it.id);
    Some(managers.chain(oldest).collect())
}

/// Whether `node` would accept the holder's image.
pub(super) fn can_send(
    snapshot: &Snapshot,
    holder: &Holder,
    node: NodeId,
    is_pinned: bool,
) -> bool {
    // Only a manager says what a tag means: a worker could put its own image into any service.
    let is_manager = snapshot.node(&holder.node).is_some_and(|it| it.is_manager());
    let is_trusted = is_pinned || is_manager;
    is_trusted && holder.node != node && is_alike(snapshot, node, holder.node)
}

/// Where a node gets an image. `survey` is about this image only, and began after `snapshot` was taken.
pub(super) fn locate(
    snapshot: &Snapshot,
    node: NodeId,
    image: &ImageRef,
    owner: &str,
    survey: &Survey,
) -> v1::LocateImageResponse {
    let name = image.lookup_name();
    let is_pinned = image.digest().is_some();
    let offer = |source: &Holder| {
        let Holder { node: id, image: held } = source;
        let holder = snapshot.node(id)?;
        if !can_send(snapshot, source, node, is_pinned) {
            return None;
        }
        Some((
            rank(node.as_str(), *id),
            v1::ImageHolder {
                node: field::put_id(*id),
                addr: holder.peer_addr()?.to_string(),
                keys: keys(holder),
                digest: image.digest().unwrap_or(&held.digest).to_owned(),
                is_loaded: held.is_loaded,
                is_public: held.is_public,
                needs_login: !source.serves(owner),
            },
        ))
    };
    let mut holders: Vec<_> = survey.holders.iter().flatten().filter_map(offer).collect();
    holders.sort_by_key(|(rank, it)| (it.needs_login, rank.clone()));
    let holders: Vec<_> = holders.into_iter().take(MAX_HOLDERS).map(|(_, it)| it).collect();
    let puller = (is_pinned && holders.is_empty()).then(|| puller(snapshot, node, &name, survey));
    let puller = puller.flatten().filter(|task| task.node != Some(node));
    v1::LocateImageResponse {
        holders,
        puller: puller.map(|task| field::put_id(task.id)).unwrap_or_default(),
    }
}

/// The oldest task that waits for the image on a node that answers. Later tasks do not change the choice.
fn puller<'a>(
    snapshot: &'a Snapshot,
    like: NodeId,
    image: &str,
    survey: &Survey,
) -> Option<&'a Task> {
    let serves = |node: &NodeId| snapshot.node(node).is_some_and(|it| it.peer_addr().is_some());
    let nodes = survey.responsive.iter().filter(|it| serves(it) && is_alike(snapshot, like, **it));
    let waiting = nodes.flat_map(|node| tasks(snapshot, *node, image)).filter(|task| {
        (TaskState::Assigned..=TaskState::Preparing).contains(&task.status.state) && task.wanted()
    });
    waiting.min_by_key(|task| (task.meta.created_at, task.id))
}
