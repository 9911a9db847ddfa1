//! Finds the node with the data of a `single` volume, from the state and the reports of nodes.
//!
//! A copy's mark says which volume, generation and revision the copy holds.

use swarm_state::Snapshot;
use swarm_types::advice::{Advice, Loss, Remedy};
use swarm_types::fault::VolumeFault;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::{CurrentCopy, VolumeScope};
use swarm_types::{Node, NodeId, Volume, VolumeId};

use crate::data::copies::recovery::{Recovery, empty_start, replacement_remedy};
use crate::data::writers::orphan::orphaned_writer;
use crate::facts::node_names::hostname;

/// Maximum number of nodes that a message names.
const MAX_NAMED: usize = 5;

/// The node on which the tasks of a volume must run; `None` if any node will do. If several nodes have a
/// pre-existing volume of that name, only the `suitable` ones count.
pub(crate) fn locate<'v>(
    view: &'v Snapshot,
    volume: &Volume,
    suitable: impl Fn(&Node) -> bool,
) -> Result<Option<&'v Node>, VolumeFault> {
    if volume.scope == VolumeScope::PerNode {
        return Ok(None);
    }
    check_generations(view, volume)?;
    check_reports(view, volume)?;
    if let Some(node) = view.volume_node(volume) {
        return bound(view, volume, node).map(Some);
    }
    // A user has reset the volume, so no existing copy counts.
    if volume.copy == CurrentCopy::Empty {
        return Ok(None);
    }
    if let Some(node) = discover(view, volume.name(), Some(volume), suitable)? {
        return Ok(Some(node));
    }
    check_restores(volume)?;
    Ok(None)
}

/// A user who restores into an empty volume expects data, so tasks must not start after a failed restore.
fn check_restores(volume: &Volume) -> Result<(), VolumeFault> {
    let mut outcomes = volume.activity.outcomes.iter().rev();
    let Some(last) = outcomes.find(|it| it.kind.switches_copy()) else { return Ok(()) };
    let Some(cause) = last.fault.clone().map(Box::new) else { return Ok(()) };
    let operation = last.kind.as_str().to_owned();
    Err(VolumeFault::NotRestored { volume: volume.name().to_owned(), operation, cause })
}

/// Finds the data of a volume that existed before a service named it. `volume` is its record, if it has one.
pub(crate) fn discover<'v>(
    view: &'v Snapshot,
    name: &str,
    volume: Option<&Volume>,
    suitable: impl Fn(&Node) -> bool,
) -> Result<Option<&'v Node>, VolumeFault> {
    let all: Vec<&Node> = view.nodes_reporting(name).collect();
    let fitting: Vec<&Node> = all.iter().copied().filter(|node| suitable(node)).collect();
    // Data on an unsuitable node is no reason to start empty on another one.
    let candidates = if fitting.is_empty() { all } else { fitting };
    // The copy is marked as that of another volume with the same name.
    let is_foreign = |node: &Node| {
        let Some(mark) = node.volume(name).and_then(|copy| copy.mark) else { return false };
        Some(mark.volume) != volume.map(|own| own.id)
    };
    match candidates[..] {
        [] => match hidden_copy(view, name) {
            Some(fault) => Err(fault),
            None => Ok(None),
        },
        [node] if is_foreign(node) => Err(VolumeFault::ForeignCopy {
            volume: name.to_owned(),
            node: hostname(node).to_owned(),
        }),
        [node] => Ok(Some(node)),
        _ => {
            let (nodes, more) = hostnames(candidates);
            Err(VolumeFault::SeveralCopies { volume: name.to_owned(), nodes, more })
        }
    }
}

/// The fault of a node whose unavailable pool may hide a volume of this name. Tasks must then wait instead of
/// starting empty.
fn hidden_copy(view: &Snapshot, name: &str) -> Option<VolumeFault> {
    view.nodes().find_map(|node| {
        Some(VolumeFault::PoolUnavailable {
            cause: Box::new(node.pool_fault(name)?.clone()),
            volume: name.to_owned(),
            node: hostname(node).to_owned(),
            remedy: Advice::default(),
        })
    })
}

/// Checks that the node to which a volume is bound still has the data.
fn bound<'v>(view: &'v Snapshot, volume: &Volume, id: NodeId) -> Result<&'v Node, VolumeFault> {
    let name = volume.name();
    let Some(node) = view.node(&id) else {
        return Err(VolumeFault::NodeRemoved {
            volume: name.to_owned(),
            node: volume.removed_hostname.clone(),
            remedy: loss_advice(view, volume),
        });
    };
    check_pool(view, volume, node)?;
    let reported = node.volume(name);
    if reported.is_some_and(|copy| volume.is_current_copy(id, name, copy.mark)) {
        check_folder(view, volume, node)?;
        return Ok(node);
    }
    match &volume.copy {
        // The volume has no data yet.
        CurrentCopy::Initial | CurrentCopy::Empty => Ok(node),
        // A copy that is about to be adopted still has its own name.
        CurrentCopy::Adopted(source) if node.volume(source).is_some() => Ok(node),
        // The node has yet to mark a host folder.
        CurrentCopy::Adopted(source) if source == name && volume.folder.is_some() => Ok(node),
        // The node has a copy of that name, but not the recorded one.
        CurrentCopy::Recorded { .. } if reported.is_some() => Err(VolumeFault::CopyOutdated {
            volume: name.to_owned(),
            node: hostname(node).to_owned(),
            remedy: outdated_advice(view, volume, node),
        }),
        CurrentCopy::Adopted(_) | CurrentCopy::Recorded { .. } => Err(VolumeFault::CopyDeleted {
            volume: name.to_owned(),
            node: hostname(node).to_owned(),
            remedy: loss_advice(view, volume),
        }),
    }
}

/// Fails if the node has the mark of a host folder, but not its files.
fn check_folder(view: &Snapshot, volume: &Volume, node: &Node) -> Result<(), VolumeFault> {
    let name = volume.name();
    // A user has chosen this copy, and the node is about to mark it.
    if !matches!(volume.copy, CurrentCopy::Recorded { .. }) {
        return Ok(());
    }
    let folder = node.volume(name).and_then(|it| it.folder.as_ref());
    let Some(reason) = folder.and_then(|it| it.loss(|server| view.service(&server).is_some()))
    else {
        return Ok(());
    };
    let host = hostname(node);
    let others = [
        Recovery::of(view, volume).map(|it| it.remedy(view, volume)),
        Some(Remedy::losing(
            Loss::VolumeData,
            format!("use the folder as it is with `swarm volume adopt {name} {host}`"),
            "its services run without the files that it lacks",
        )),
    ];
    let remedies =
        [Remedy::harmless("bring its files back")].into_iter().chain(others.into_iter().flatten());
    let remedy = Advice::of(remedies);
    Err(VolumeFault::FolderLost { volume: name.to_owned(), node: host.to_owned(), reason, remedy })
}

/// What to do if the current copy is gone: use other data, or start empty.
fn loss_advice(view: &Snapshot, volume: &Volume) -> Advice {
    if let Some(adoption) = adoption(view, volume) {
        return Advice::of([adoption]);
    }
    let reset = replacement_remedy(view, volume).unwrap_or_else(|| {
        let action = format!("start empty with `swarm volume reset {}`", volume.name());
        Remedy::losing(Loss::VolumeData, action, empty_start(view, volume))
    });
    Advice::of([ways_out(view, volume, None), reset])
}

/// What to do if the volume's `node` has a copy of that name, but not the current one.
fn outdated_advice(view: &Snapshot, volume: &Volume, node: &Node) -> Advice {
    let name = volume.name();
    let advice = loss_advice(view, volume);
    let Some(mark) = node.volume(name).and_then(|copy| copy.mark) else { return advice };
    // The copy belongs to this very volume and is only outdated, so the usual advice applies.
    if mark.volume == volume.id {
        return advice;
    }
    // The copy has another volume's id: the volume was created again after the backup from which the cluster
    // was restored. So that copy may have the newest data.
    let host = hostname(last_holder(view, name, mark.volume).unwrap_or(node));
    let adopt = Remedy::harmless(format!(
        "if that copy has the data, run `swarm volume adopt {name} {host}`"
    ));
    Advice::of([adopt].into_iter().chain(advice.remedies().to_vec()))
}

/// The node with the newest copy of a volume that the managers don't know. That volume may have moved.
fn last_holder<'v>(view: &'v Snapshot, name: &str, id: VolumeId) -> Option<&'v Node> {
    let copies =
        view.nodes_reporting(name).filter_map(|node| Some((node, node.volume(name)?.mark?)));
    let own = copies.filter(|(_, mark)| mark.volume == id);
    own.max_by_key(|(_, mark)| mark.generation).map(|(node, _)| node)
}

/// Fails if the volume's copy may be in a pool that is unavailable. The node can't report such a copy, but it
/// isn't lost.
fn check_pool(view: &Snapshot, volume: &Volume, node: &Node) -> Result<(), VolumeFault> {
    let name = volume.name();
    let fault = match &volume.copy {
        // An adopted copy has its old name until the node renames it, so the pool may hide either name.
        CurrentCopy::Adopted(source) if node.volume(source).is_some() => None,
        CurrentCopy::Adopted(source) => node.pool_fault(source).or_else(|| node.pool_fault(name)),
        CurrentCopy::Initial | CurrentCopy::Recorded { .. } => node.pool_fault(name),
        // A user has reset the volume, so no existing copy counts.
        CurrentCopy::Empty => None,
    };
    let Some(fault) = fault else { return Ok(()) };
    Err(VolumeFault::PoolUnavailable {
        volume: name.to_owned(),
        node: hostname(node).to_owned(),
        cause: Box::new(fault.clone()),
        remedy: Advice::of([
            Remedy::harmless("bring the pool back"),
            ways_out(view, volume, Some(node.id)),
        ]),
    })
}

/// Fails if a node has a later generation of the volume than the managers know. That happens when the cluster
/// was restored from an older backup.
fn check_generations(view: &Snapshot, volume: &Volume) -> Result<(), VolumeFault> {
    let name = volume.name();
    let is_newer = |node: &&Node| {
        let mark = node.volume(name).and_then(|it| it.mark);
        mark.is_some_and(|it| volume.is_older_than(&it))
    };
    let Some(node) = view.nodes_reporting(name).find(is_newer).map(hostname) else { return Ok(()) };
    let advice = match orphaned_writer(view, volume) {
        Some(_) => format!(
            "make sure that the host of the old copy is off, and run \
             `swarm volume adopt --force {name} {node}`"
        ),
        None => format!("run `swarm volume adopt {name} {node}`"),
    };
    let remedy = Advice::from(format!("to use it, {advice}"));
    Err(VolumeFault::NewerCopy { volume: name.to_owned(), node: node.to_owned(), remedy })
}

/// After a restore, a node that has not reported yet may have a newer copy. A user's choice of a copy
/// since then ends the wait.
fn check_reports(view: &Snapshot, volume: &Volume) -> Result<(), VolumeFault> {
    // `chosen_at` and `unreported_since` are log indexes. In the first generation nobody has chosen a copy, so
    // every unreported node counts.
    let chosen_at = if volume.generation > 1 { volume.meta.spec_version } else { 0 };
    let unreported = view.unreported_nodes().filter(|it| it.unreported_since > chosen_at);
    let mut unreported: Vec<&Node> = unreported.collect();
    unreported.sort_by(|a, b| hostname(a).cmp(hostname(b)));
    let Some(first) = unreported.first() else { return Ok(()) };
    // The 1 counts this volume, of which each of these nodes may have the only copy.
    let commands =
        unreported.iter().take(MAX_NAMED).map(|node| node.removal_command(view.namesakes(node), 1));
    let remove = Vec::from_iter(commands).join("` and `");
    let action = format!("if these hosts are lost, remove them with `{remove}`");
    let cost = "gives up the volumes on them, and any newer copy";
    let mut remedies = Vec::new();
    // A node that is known only from the backup is presumably lost, so the user isn't told to start it.
    let is_presumed_lost = view.cluster().is_some_and(|cluster| cluster.is_former_node(first));
    if !is_presumed_lost {
        remedies.push(Remedy::harmless("start these nodes"));
    }
    remedies.push(Remedy::losing(Loss::NodeData, action, cost));
    // Whichever copy the user chooses, a silent node may have a newer one.
    let way_out = ways_out(view, volume, None).action;
    remedies.push(Remedy::losing(Loss::RecentWrites, way_out, "loses any later writes"));
    let remedy = Advice::of(remedies);
    let (nodes, more) = hostnames(unreported);
    Err(VolumeFault::Unreported { volume: volume.name().to_owned(), nodes, more, remedy })
}

/// How to get data without the current copy. The copy on the node `except` is not offered. Neither is a
/// reset, because the node may only be restarting.
pub(crate) fn ways_out(view: &Snapshot, volume: &Volume, except: Option<NodeId>) -> Remedy {
    if let Some(adoption) = adoption(view, volume) {
        return adoption;
    }
    let name = volume.name();
    // A node counts only once it has reported its volumes after a cluster restore.
    let is_offered = |node: &&Node| Some(node.id) != except && node.unreported_since == 0;
    let offered: Vec<&Node> = view.nodes_reporting(name).filter(is_offered).collect();
    let current: Vec<&Node> =
        offered.iter().copied().filter(|node| reports_current_copy(node, volume)).collect();
    // Exactly one node has the current copy, but the volume waits for other nodes, or that one isn't ready.
    if let [node] = current[..] {
        let host = hostname(node);
        return Remedy::harmless(format!(
            "use its copy on {host} with `swarm volume adopt {name} {host}`"
        ));
    }
    if let Some(recovery) = Recovery::of(view, volume) {
        return recovery.remedy(view, volume);
    }
    if offered.is_empty() {
        return Remedy::losing(
            Loss::RecentWrites,
            format!("restore its files on a node and run `swarm volume adopt {name} NODE`"),
            "loses the writes that those files lack",
        );
    }
    let (hosts, _) = hostnames(offered);
    Remedy::losing(
        Loss::RecentWrites,
        format!(
            "use an older or different copy ({}) with `swarm volume adopt {name} NODE`",
            hosts.join(", ")
        ),
        "you give up its latest writes",
    )
}

/// The ready node that reports the volume's current copy while the volume's own node doesn't: a host that has
/// left the cluster joins again under another id.
pub(crate) fn rejoined_holder<'v>(view: &'v Snapshot, volume: &Volume) -> Option<&'v Node> {
    if !matches!(volume.copy, CurrentCopy::Recorded { .. }) {
        return None;
    }
    check_generations(view, volume).ok()?;
    let holders = view.nodes_reporting(volume.name()).filter(|node| {
        let has_reported = node.status.state == NodeState::Ready && node.unreported_since == 0;
        has_reported && reports_current_copy(node, volume)
    });
    match Vec::from_iter(holders)[..] {
        [holder] if volume.node != Some(holder.id) => Some(holder),
        _ => None,
    }
}

/// How to continue with the copy of the [`rejoined_holder`]. Nodes report their own marks, so a false one could
/// take any volume. That is why only an admin adopts a copy, and the leader never does.
pub(crate) fn adoption(view: &Snapshot, volume: &Volume) -> Option<Remedy> {
    let name = volume.name();
    let host = hostname(rejoined_holder(view, volume)?);
    // A node from before a restore of the cluster stopped its tasks when it left.
    let has_stopped = |node: &Node| {
        hostname(node) == host && view.cluster().is_some_and(|it| it.is_former_node(node))
    };
    let mut nodes = view.tasks_mounting(name).map(|task| view.node(&task.node?));
    let force_flag =
        if nodes.all(|node| node.is_some_and(|it| has_stopped(it))) { "" } else { " --force" };
    Some(Remedy::harmless(format!(
        "if {host} is the host that had volume {name}, let an admin use its copy with `swarm volume \
         adopt{force_flag} {name} {host}`"
    )))
}

/// Whether the node reports the volume's current copy. It need not be the volume's node: a removed host
/// joins again under another id.
pub(crate) fn reports_current_copy(node: &Node, volume: &Volume) -> bool {
    let Some(mark) = node.volume(volume.name()).and_then(|copy| copy.mark) else { return false };
    volume.required_copy().is_some_and(|required| required.accepts(&mark))
}

/// The first host names, and how many more there are.
fn hostnames(nodes: Vec<&Node>) -> (Vec<String>, u64) {
    let mut names: Vec<String> = nodes.into_iter().map(|it| hostname(it).to_owned()).collect();
    names.sort_unstable();
    let more = names.len().saturating_sub(MAX_NAMED) as u64;
    names.truncate(MAX_NAMED);
    (names, more)
}

/// Whether the volume's data is on a node that is ready.
pub(crate) fn is_readable(view: &Snapshot, volume: &Volume) -> bool {
    let node = locate(view, volume, |_| true).ok().flatten();
    node.is_some_and(|node| node.status.state == NodeState::Ready)
}
