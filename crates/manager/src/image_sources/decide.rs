//! Who may read an image, who pulls it, and who keeps it. No function here does I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ring::digest::{SHA256, digest};
use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use swarm_types::image::ImageRef;
use swarm_types::{Node, NodeId, Task, TaskState};

use super::{Holder, Survey};

/// Number of nodes that keep a copy of an image that is in no registry.
const COPIES: usize = 2;
/// Holders in one answer. Each holder that fails costs the caller time.
const MAX_HOLDERS: usize = 3;
/// The first survey of an image asks this many nodes that run it, and as many that wait for it.
const SAMPLE: usize = 32;
/// Pauses grow by one step per this many nodes, so that surveys cost a bounded number of calls a second.
const NODES_PER_PAUSE: usize = 500;
/// Time between surveys of an image that no registry has.
const LOADED_PAUSE: Duration = Duration::from_secs(10);
/// Time between surveys of an image from a registry.
const PULLED_PAUSE: Duration = Duration::from_secs(600);
/// Time between surveys of an image that no node has. A user may load it, or its holder may return.
const UNKNOWN_PAUSE: Duration = Duration::from_secs(60);

/// The images with a digest in present and previous specs, as `REPOSITORY@DIGEST`, with the names of their
/// services.
#[must_use]
pub fn pinned_images(snapshot: &Snapshot) -> BTreeMap<String, BTreeSet<String>> {
    let mut images = BTreeMap::<String, BTreeSet<String>>::new();
    for service in snapshot.services() {
        for spec in [&service.spec].into_iter().chain(service.previous_spec()) {
            if let Some(image) =
                spec.image().parse::<ImageRef>().ok().and_then(|it| it.pinned_name())
            {
                images.entry(image).or_default().insert(service.spec.annotations.name.clone());
            }
        }
    }
    images
}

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
    /// It keeps the image if no registry has it.
    Keeps,
    /// It is a manager, and saves the image in the backup repository if no registry has it.
    Saves,
}

/// Whether [`Grant::Saves`] is the widest grant of the node. Tasks cannot get an image through that grant,
/// because the managers name no holder for it.
pub(super) fn saves(snapshot: &Snapshot, node: NodeId, image: &str) -> bool {
    let runs = |image: ImageRef| grant(snapshot, node, &image) == Some(Grant::Runs);
    snapshot.cluster().is_some_and(|it| it.spec.backup.is_some())
        && snapshot.node(&node).is_some_and(|it| it.is_manager() && it.revoked_at.is_none())
        && !image.parse::<ImageRef>().is_ok_and(runs)
}

pub(super) fn grant(snapshot: &Snapshot, node: NodeId, image: &ImageRef) -> Option<Grant> {
    snapshot.node(&node).filter(|it| it.revoked_at.is_none())?;
    let image = image.lookup_name();
    let follows_volume = || {
        let jobs = swarm_planner::volume_jobs(snapshot, node);
        jobs.iter().flat_map(|job| &job.images).any(|it| is_named(&it.image, &image))
    };
    let keeps = || {
        pinned_images(snapshot).contains_key(&image)
            && keepers(snapshot, node, &image).contains(&node)
    };
    if !tasks(snapshot, node, &image).is_empty() || follows_volume() {
        return Some(Grant::Runs);
    }
    keeps().then_some(Grant::Keeps)
}

/// An order of the nodes that differs for each `seed`, and that all managers compute alike.
fn rank(seed: &str, node: NodeId) -> Vec<u8> {
    digest(&SHA256, format!("{seed} {node}").as_bytes()).as_ref().to_vec()
}

/// The [`COPIES`] nodes that should store an image: up, with the platform of `like`, drained ones last. If only
/// one node has the image, at least one of these nodes lacks it and can copy it.
fn keepers(snapshot: &Snapshot, like: NodeId, image: &str) -> Vec<NodeId> {
    let candidates =
        snapshot.nodes().filter(|node| node.is_up() && is_alike(snapshot, like, node.id));
    let mut nodes: Vec<(bool, NodeId)> = candidates.map(|it| (!it.takes_tasks(), it.id)).collect();
    nodes.sort_by_cached_key(|(is_drained, node)| (*is_drained, rank(image, *node)));
    nodes.into_iter().take(COPIES).map(|(_, node)| node).collect()
}

/// A node has only the layers for its own platform.
pub(super) fn is_alike(snapshot: &Snapshot, one: NodeId, other: NodeId) -> bool {
    let platform = |node: NodeId| snapshot.node(&node).map(|it| &it.description.platform);
    platform(one) == platform(other)
}

/// The nodes that must have an image that a spec names: its holders, and the next one. A registry keeps the
/// images that were pulled.
pub(super) fn must_keep(snapshot: &Snapshot, image: &str, holders: &[Holder]) -> BTreeSet<NodeId> {
    let holds = |node: &NodeId| holders.iter().any(|it| it.node == *node);
    let mut nodes = BTreeSet::new();
    // One round for each platform.
    for loaded in holders.iter().filter(|it| it.image.is_loaded).map(|it| it.node) {
        if nodes.contains(&loaded) {
            continue;
        }
        let alike = holders.iter().map(|it| it.node).filter(|it| is_alike(snapshot, loaded, *it));
        nodes.extend(alike.clone());
        // A drained node is often removed next.
        let lasting = alike.filter(|node| snapshot.node(node).is_some_and(|it| it.takes_tasks()));
        if lasting.count() < COPIES {
            nodes.extend(keepers(snapshot, loaded, image).into_iter().find(|it| !holds(it)));
        }
    }
    nodes
}

/// How long the next survey of an image for its keepers can wait, in a cluster of that many nodes.
pub(super) fn pause(holders: &[Holder], nodes: usize) -> Duration {
    let pause = match holders {
        [] => UNKNOWN_PAUSE,
        _ if holders.iter().any(|it| it.image.is_loaded) => LOADED_PAUSE,
        _ => PULLED_PAUSE,
    };
    pause * u32::try_from(nodes.div_ceil(NODES_PER_PAUSE).max(1)).unwrap_or(u32::MAX)
}

/// How long any survey for keepers must wait after the last one.
pub(super) fn gap(nodes: usize) -> Duration {
    LOADED_PAUSE * u32::try_from(nodes / NODES_PER_PAUSE).unwrap_or(u32::MAX)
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
            let Some(node) = task.node.filter(|_| has_it && task.wanted()) else { continue };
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

/// Where a node gets an image. `survey` is about this image only, and began after `snapshot` was taken.
pub(super) fn locate(
    snapshot: &Snapshot,
    node: NodeId,
    image: &ImageRef,
    survey: &Survey,
) -> v1::LocateImageResponse {
    let name = image.lookup_name();
    let is_pinned = image.digest().is_some();
    let services: Vec<_> =
        tasks(snapshot, node, &name).iter().map(|it| it.template.service).collect();
    let offer = |Holder { node: id, image: held }: &Holder| {
        let holder = snapshot.node(id).filter(|_| *id != node && is_alike(snapshot, node, *id))?;
        // Only a manager says what a tag means: a worker could put its own image into any service.
        let is_trusted = is_pinned || (held.is_loaded && holder.is_manager());
        if !is_trusted {
            return None;
        }
        let is_shared =
            || tasks(snapshot, *id, &name).iter().any(|it| services.contains(&it.template.service));
        Some((
            rank(node.as_str(), *id),
            v1::ImageHolder {
                node: field::put_id(*id),
                addr: holder.peer_addr()?.to_string(),
                keys: keys(holder),
                digest: image.digest().unwrap_or(&held.digest).to_owned(),
                is_loaded: held.is_loaded,
                is_public: held.is_public,
                needs_login: !held.is_loaded && !held.is_public && !is_shared(),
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
