//! State that all parts of a manager share. It also decides whether this manager may answer for the
//! cluster.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use swarm_audit::AuditLog;
use swarm_proto::{field, v1};
use swarm_raft::{Leadership, Raft};
use swarm_types::NodeId;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;

use crate::bind_check::BindCheck;
use crate::clock;
use crate::dispatcher::sessions::SessionRegistry;
use crate::image_lookup::ImageLookup;
use crate::key_file::KeyFileStatus;
use crate::leader_contact::LeaderContact;
use crate::metrics::Metrics;
use crate::problems::LastProblems;
use crate::requests::Requests;

/// Whether a replica is up to date.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Freshness {
    /// A leader with a quorum confirmed it a moment ago.
    Fresh,
    /// The replica may lag behind the cluster.
    Unknown,
}

/// State that all parts of a manager share.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) node: NodeId,
    pub(crate) raft: Raft,
    pub(crate) sessions: SessionRegistry,
    pub(crate) tracker: TaskTracker,
    pub(crate) stopping: CancellationToken,
    pub(crate) leader_contact: Mutex<LeaderContact>,
    pub(crate) metrics: Metrics,
    pub(crate) last_problems: LastProblems,
    pub(crate) requests: Requests,
    pub(crate) images: Option<ImageLookup>,
    pub(crate) binds: Option<BindCheck>,
    pub(crate) audit: AuditLog,
    /// Set when the node starts to maintain the file.
    pub(crate) key_file: OnceLock<KeyFileStatus>,
}

impl Core {
    pub(crate) fn new(node: NodeId, raft: Raft) -> Self {
        Self {
            node,
            requests: Requests::new(raft.now()),
            raft,
            sessions: SessionRegistry::new(),
            tracker: TaskTracker::new(),
            stopping: CancellationToken::new(),
            leader_contact: Mutex::default(),
            metrics: Metrics::new(),
            last_problems: LastProblems::default(),
            images: None,
            binds: None,
            audit: AuditLog::default(),
            key_file: OnceLock::new(),
        }
    }

    /// The node of the present leader, if this manager knows it.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        match *self.raft.leadership().borrow() {
            Leadership::Leader { .. } => Some(self.node),
            Leadership::Follower { leader } => leader,
            Leadership::NoQuorum => None,
        }
    }

    /// Time since a leader with a quorum was last confirmed; `None` if that has not happened since
    /// the start of this manager.
    pub(crate) fn quorum_age(&self) -> Option<Duration> {
        if matches!(*self.raft.leadership().borrow(), Leadership::Leader { .. }) {
            return Some(Duration::ZERO);
        }
        self.leader_contact().age(self.raft.snapshot().applied(), clock::boot_time())
    }

    /// Log index whose networks every READY node has applied, according to this manager.
    pub(crate) fn networks_everywhere(&self) -> u64 {
        match *self.raft.leadership().borrow() {
            Leadership::Leader { .. } => self.sessions.networks_everywhere(&self.raft.snapshot()),
            Leadership::Follower { .. } => self.leader_contact().networks_everywhere(),
            Leadership::NoQuorum => 0,
        }
    }

    /// READY nodes that have not applied a change of their networks for 10 s, according to this
    /// manager.
    pub(crate) fn behind(&self) -> BTreeSet<NodeId> {
        match *self.raft.leadership().borrow() {
            Leadership::Leader { .. } => self.sessions.behind(),
            Leadership::Follower { .. } => self.leader_contact().behind().clone(),
            Leadership::NoQuorum => BTreeSet::new(),
        }
    }

    /// The same error, with host names in place of the ids of nodes.
    pub(crate) fn with_hostnames(&self, status: &Status) -> Status {
        crate::errors::with_hostnames(status, &self.raft.snapshot())
    }

    /// Whether this manager may serve nodes: a leader with a quorum was confirmed within the
    /// election timeout.
    pub(crate) fn is_fit(&self) -> bool {
        let timeout = self.raft.election_timeout();
        self.quorum_age().is_some_and(|age| age <= timeout) && self.is_of_its_epoch()
    }

    /// Whether the replica has applied the start of the present epoch. Before that, after a forced
    /// new cluster, it still lists the lost nodes as managers.
    pub(crate) fn is_of_its_epoch(&self) -> bool {
        let epoch = self.raft.epoch();
        self.raft.snapshot().cluster().is_none_or(|cluster| cluster.epoch >= epoch)
    }

    pub(crate) fn freshness(&self) -> Freshness {
        if self.is_fit() { Freshness::Fresh } else { Freshness::Unknown }
    }

    pub(crate) fn leader_contact(&self) -> MutexGuard<'_, LeaderContact> {
        // The value is valid even if another thread panicked while it held the lock.
        self.leader_contact.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Node and address (`HOST:PORT`) of every manager. All other code gets the addresses from
    /// here.
    pub(crate) fn managers(&self) -> Vec<(NodeId, String)> {
        let members = self.raft.members();
        let members = members.borrow();
        members.values().map(|member| (member.node, member.addr.clone())).collect()
    }

    pub(crate) fn manager_addresses(&self) -> Vec<v1::ManagerAddress> {
        let managers = self.managers().into_iter();
        managers
            .map(|(node, addr)| v1::ManagerAddress { node: field::put_id(node), addr })
            .collect()
    }

    /// Address of the manager on a node, `HOST:PORT`.
    pub(crate) fn address_of(&self, node: NodeId) -> Option<String> {
        self.managers().into_iter().find(|(of, _)| *of == node).map(|(_, addr)| addr)
    }

    /// The nodes whose managers are reachable. The leader determines this, if there is one.
    pub(crate) fn reachable(&self) -> BTreeSet<NodeId> {
        let leads = matches!(*self.raft.leadership().borrow(), Leadership::Leader { .. });
        if !leads && self.is_fit() {
            return self.leader_contact().reachable().clone();
        }
        let info = self.raft.info();
        let reachable_members = info.reachable.iter().filter_map(|id| info.members.get(id));
        reachable_members.map(|member| member.node).chain([self.node]).collect()
    }

    /// Returns an error if this manager may lag behind the cluster.
    pub(crate) fn require_fit(&self) -> Result<(), Status> {
        if self.is_fit() {
            return Ok(());
        }
        Err(Status::unavailable(
            "this manager cannot reach a leader with a quorum: try another manager",
        ))
    }
}
