//! Decides which node is next, what to wait for, and when to refuse, without I/O.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use semver::Version;
use swarm_types::{NodeId, SessionId};

/// The shortest lease that outlasts a restart and an election with time to spare.
const SAFE_LEASE: Duration = Duration::from_secs(15);

/// The cluster at one moment.
#[derive(Debug)]
pub(super) struct View {
    /// Sorted by name.
    pub(super) nodes: Vec<Member>,
    pub(super) work: Vec<Work>,
    pub(super) heartbeat_period: Duration,
}

#[derive(Debug)]
pub(super) struct Member {
    pub(super) id: NodeId,
    pub(super) name: String,
    /// The address at which users reach it.
    pub(super) address: Option<IpAddr>,
    pub(super) rank: Rank,
    pub(super) is_ready: bool,
    pub(super) session: Option<SessionId>,
    /// The daemon's version; `None` before its first session.
    pub(super) version: Option<Version>,
    /// The shortest lease among its tasks.
    pub(super) lease: Option<Duration>,
}

/// The order of the upgrade.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Rank {
    /// All other nodes wait for it, and the upgrade may be what repairs it.
    UnreachableManager,
    /// Managers understand the reports of newer workers.
    Worker,
    Follower,
    /// Last, so that the cluster elects only once.
    Leader,
}

/// Something in progress that a restart would disturb.
#[derive(Debug)]
pub(super) struct Work {
    pub(super) what: String,
    /// The nodes that must wait.
    pub(super) nodes: Vec<NodeId>,
}

/// The nodes of one command.
#[derive(Debug)]
pub(super) struct Rollout {
    pub(super) pending: BTreeSet<NodeId>,
    /// They run the release, also if an earlier command has installed it.
    pub(super) upgraded: BTreeSet<NodeId>,
    pub(super) is_forced: bool,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// Upgrade this node; `None` at the end.
    Proceed(Option<NodeId>),
    Wait(Obstacle),
}

/// Why no daemon may restart now.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Obstacle {
    /// The node with this name runs the release, but has not returned.
    NotReady(String),
    /// The manager with this name is missing, so a restart could cost the quorum.
    Unreachable(String),
    /// The node is not in the cluster's list.
    Removed(NodeId),
    Work(String),
    /// The upgraded nodes have not been ready for long enough.
    Unsteady,
    /// The cluster cannot be read, for this reason.
    NoManager(String),
}

impl View {
    pub(super) fn node(&self, id: NodeId) -> Option<&Member> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// The sessions of these nodes. A restart of a daemon changes them.
    pub(super) fn sessions(&self, nodes: &BTreeSet<NodeId>) -> Vec<SessionId> {
        nodes.iter().filter_map(|id| self.node(*id)?.session).collect()
    }

    fn managers(&self) -> impl Iterator<Item = &Member> {
        self.nodes.iter().filter(|node| node.rank != Rank::Worker)
    }
}

impl Member {
    fn is_healthy(&self) -> bool {
        self.is_ready && self.rank != Rank::UnreachableManager
    }
}

impl Rollout {
    pub(super) fn contains(&self, node: NodeId) -> bool {
        self.pending.contains(&node) || self.upgraded.contains(&node)
    }
}

pub(super) fn next(view: &View, rollout: &Rollout) -> Step {
    if let Some(id) = rollout.pending.union(&rollout.upgraded).find(|id| view.node(**id).is_none())
    {
        return Step::Wait(Obstacle::Removed(*id));
    }
    let mut upgraded = view.nodes.iter().filter(|node| rollout.upgraded.contains(&node.id));
    if let Some(node) = upgraded.find(|node| !node.is_healthy()) {
        return Step::Wait(Obstacle::NotReady(node.name.clone()));
    }
    let pending = view.nodes.iter().filter(|node| rollout.pending.contains(&node.id));
    // A release that does not start should fail on a node where that ends no lease.
    let Some(node) = pending.min_by_key(|node| (node.rank, node.is_ready, node.lease.is_some()))
    else {
        return Step::Proceed(None);
    };
    let missing = view.managers().find(|it| it.rank == Rank::UnreachableManager);
    if node.rank != Rank::UnreachableManager
        && let Some(manager) = missing
    {
        return Step::Wait(Obstacle::Unreachable(manager.name.clone()));
    }
    // Work may be stuck because of a node that is not ready.
    let spares_work = node.is_healthy() && !rollout.is_forced;
    match view.work.iter().find(|work| spares_work && work.nodes.contains(&node.id)) {
        Some(work) => Step::Wait(Obstacle::Work(work.what.clone())),
        None => Step::Proceed(Some(node.id)),
    }
}

/// The reasons not to begin, one a line.
pub(super) fn refusals(view: &View, rollout: &Rollout, target: &Version) -> Vec<String> {
    if rollout.pending.is_empty() {
        return Vec::new();
    }
    let minor = |version: &Version| (version.major, version.minor);
    if view.managers().all(|it| it.version.as_ref().is_some_and(|it| minor(it) > minor(target))) {
        return vec![format!(
            "cannot downgrade to {target}: all managers have a newer minor version, whose state it may \
             refuse; restore a backup from before the upgrade"
        )];
    }
    let gap = |node: &Member| too_far(&node.name, node.version.as_ref()?, target);
    let mut lines = Vec::from_iter(view.nodes.iter().filter_map(gap));
    if !rollout.is_forced {
        lines.extend(view.nodes.iter().filter_map(|node| short_lease(node, view, rollout)));
    }
    lines
}

/// The refusal for a node whose version is more than one minor version from the target.
pub(super) fn too_far(node: &str, version: &Version, target: &Version) -> Option<String> {
    (version.major != target.major || version.minor.abs_diff(target.minor) > 1).then(|| {
        format!(
            "node {node} has {version}, which cannot work with {target}: install each minor version in \
             turn, with --release"
        )
    })
}

fn short_lease(node: &Member, view: &View, rollout: &Rollout) -> Option<String> {
    let lease = node.lease.filter(|lease| *lease < SAFE_LEASE)?;
    // With fewer than three managers, no lease is renewed while one of them restarts.
    let loses_quorum =
        view.managers().count() < 3 && view.managers().any(|it| rollout.pending.contains(&it.id));
    (loses_quorum || rollout.pending.contains(&node.id)).then(|| {
        format!(
            "a task on node {} has a lease of {} s, which may end during a restart: raise its \
             service's swarm.stop-after-disconnect to {} s, or give --force",
            node.name,
            lease.as_secs(),
            SAFE_LEASE.as_secs()
        )
    })
}

impl Obstacle {
    /// What to do if it lasts.
    pub(super) const fn advice(&self) -> &'static str {
        match self {
            Self::NotReady(_) | Self::Unsteady | Self::NoManager(_) => {
                "see `journalctl --unit swarm` on the upgraded hosts; to downgrade there, name \
                 them with --allow-downgrade and the earlier --release"
            }
            Self::Unreachable(_) => "start or demote it, and repeat this command",
            Self::Removed(_) => "repeat this command without its host",
            Self::Work(_) => "repeat this command later, or give --force",
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotReady(node) => write!(f, "node {node} is not ready"),
            Self::Unreachable(node) => write!(f, "manager {node} is unreachable"),
            Self::Removed(node) => write!(f, "node {node} is no longer in the cluster"),
            Self::Work(what) => f.write_str(what),
            Self::Unsteady => f.write_str("an upgraded node keeps reconnecting"),
            Self::NoManager(why) => write!(f, "no manager answers ({why})"),
        }
    }
}
