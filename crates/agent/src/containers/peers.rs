//! Dependencies between containers: `--network container:NAME`, and `--link` on `bridge`.
//!
//! A restart policy starts a container only while its dependencies run. A restarted container has a new
//! network namespace, and no process can be moved there. So containers that share its network restart too,
//! if they have a restart policy.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use swarm_net::netns;
use swarm_proto::v1::local_container::Phase;
use swarm_proto::v1::{ContainerRecord, RestartMode};
use swarm_types::object::task::Template;
use swarm_types::{Task, TaskId};
use tokio::time::timeout;
use tracing::{info, warn};

use super::connect::BRIDGE;
use super::owner::Owner;
use super::{ContainerError, restart};
use crate::executor::Executor;

/// How long a container waits for the daemon to take over those that it has links to.
const ADOPTION_TIMEOUT: Duration = Duration::from_secs(5);

/// All containers of the node.
pub(super) type Peers = BTreeMap<TaskId, Peer>;

/// A container, as other containers need to know it.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Peer {
    /// Its name, spec and ports.
    pub(super) template: Arc<Template>,
    /// Whether its record says that it runs.
    pub(super) is_started: bool,
    /// Whether it will start again by itself if its process ends, or has ended.
    pub(super) will_restart: bool,
    /// 0 unless its process is known to run.
    pub(super) pid: u32,
    /// Its address on `bridge` while it runs.
    pub(super) on_bridge: Option<Ipv4Addr>,
    /// The addresses that it asks for, each with its network's name.
    pub(super) fixed: Vec<(String, IpAddr)>,
    /// The ports that it listens on, as `80/tcp`.
    pub(super) exposed_ports: Vec<String>,
}

impl Peer {
    /// A container whose process is not known.
    pub(super) fn of(record: &ContainerRecord, task: &Task) -> Self {
        let networks = record.settings.iter().flat_map(|request| &request.networks);
        let fixed = networks.flat_map(|it| {
            let both = [&it.address, &it.ipv6_address].into_iter();
            both.filter_map(move |address| Some((it.network.clone(), address.parse().ok()?)))
        });
        Self {
            template: Arc::clone(&task.template),
            is_started: matches!(record.phase(), Phase::Running | Phase::Paused),
            will_restart: restart::is_expected(record),
            pid: 0,
            on_bridge: None,
            exposed_ports: record.settings.iter().flat_map(|it| it.exposed_ports.clone()).collect(),
            fixed: fixed.collect(),
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.template.service_annotations.name
    }
}

/// The container with this name, or else the only one with this id prefix.
pub(super) fn find<'a>(peers: &'a Peers, wanted: &str) -> Option<(&'a TaskId, &'a Peer)> {
    peers.iter().find(|(_, peer)| peer.name() == wanted).or_else(|| {
        if wanted.is_empty() {
            return None;
        }
        let mut found = peers.iter().filter(|(id, _)| id.to_hex().starts_with(wanted));
        let first = found.next()?;
        found.next().is_none().then_some(first)
    })
}

impl Owner {
    /// Publishes this container's state to the other containers.
    pub(super) fn show_to_peers(&self) {
        let on_bridge = self.live.endpoints.iter().find(|it| it.network == BRIDGE);
        let peer = (self.record.phase() != Phase::Unspecified).then(|| Peer {
            pid: if self.runs() { self.live.pid } else { 0 },
            on_bridge: on_bridge.and_then(|it| it.address.parse().ok()),
            ..Peer::of(&self.record, &self.task)
        });
        self.parts.peers.send_if_modified(|peers| match peer {
            Some(peer) => peers.insert(self.id(), peer.clone()) != Some(peer),
            None => peers.remove(&self.id()).is_some(),
        });
    }

    /// The container whose network this one shares, unless that is a task.
    pub(super) fn parent(&self) -> Option<Peer> {
        let parent = self.network_of()?.container;
        self.parts.peers.borrow().get(&parent).cloned()
    }

    /// Whether this container shares a network, or has links on `bridge`.
    pub(super) fn needs_peers(&self) -> bool {
        self.network_of().is_some() || !self.bridge_links().is_empty()
    }

    /// Whether a container that this one needs exists and does not run.
    pub(super) fn waits_for_peer(&self) -> bool {
        let linked = self.linked().into_iter().map(|it| it.peer);
        linked.chain(self.parent()).any(|peer| peer.pid == 0)
    }

    /// Waits until the daemon knows the addresses of the running containers that this one has links to.
    pub(super) async fn await_adoption(&self) {
        let mut peers = self.parts.peers.subscribe();
        let is_adopted = |peer: &Peer| !peer.is_started || peer.pid != 0;
        let adopted = async {
            while !self.linked().iter().all(|it| is_adopted(&it.peer)) {
                // `parts` keeps the sender.
                let _ = peers.changed().await;
            }
        };
        // Their addresses are added when they are known.
        let _ = timeout(ADOPTION_TIMEOUT, adopted).await;
    }

    /// Reacts to a change of another container.
    pub(super) async fn follow_peers(&mut self) {
        if self.has_lost_network() {
            info!(container = %self.id(), "restart a container in the new network of its parent");
            if let Err(error) = self.rejoin().await {
                warn!(container = %self.id(), %error, "cannot restart a container");
            }
        } else if self.runs()
            && self.live.hosts != self.hosts_of_links()
            && let Err(error) = self.connect().await
        {
            let error = error.in_full();
            warn!(container = %self.id(), error, "a container keeps old addresses of its links");
        }
    }

    /// Whether this container should start again, because its parent runs in another namespace.
    fn has_lost_network(&self) -> bool {
        let policy = self.record.settings.as_ref().map(|it| it.restart()).unwrap_or_default();
        let parent = self.parent().map_or(0, |parent| parent.pid);
        let namespace = |pid| netns::number(&PathBuf::from(format!("/proc/{pid}/ns/net")));
        let shared = self.network_of().map(|of| self.parts.networks.netns(of.container));
        policy != RestartMode::Unspecified
            && self.record.phase() == Phase::Running
            && !self.record.stopped
            && ![0, self.live.parent_pid].contains(&parent)
            && namespace(self.live.pid)
                .zip(shared.and_then(|file| netns::number(&file)))
                .is_some_and(|(own, shared)| own != shared)
    }

    async fn rejoin(&mut self) -> Result<(), ContainerError> {
        let grace = self.task.spec().container().map(|it| it.grace_period());
        let exit = self.parts.executor.stop(self.id(), grace.unwrap_or_default()).await?;
        self.ended(exit).await;
        let started = self.start().await;
        if started.is_err() {
            self.try_later();
        }
        started
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::samples;

    fn peer(seed: u64, name: &str) -> (TaskId, Peer) {
        let mut task = samples::task(seed, |_| ());
        Arc::make_mut(&mut task.template).service_annotations.name = name.into();
        (task.id, Peer::of(&ContainerRecord::default(), &task))
    }

    #[test]
    fn name_comes_before_the_prefix_of_an_id() {
        let first = peer(1, "db");
        let prefix = first.0.short_hex();
        let mut all = Peers::from([first]);
        assert_eq!(find(&all, &prefix).unwrap().1.name(), "db");
        assert_eq!(find(&all, ""), None);

        all.extend([peer(2, &prefix)]);
        assert_eq!(find(&all, &prefix).unwrap().1.name(), prefix);
    }

    #[test]
    fn ambiguous_prefix_finds_nothing() {
        // Two of 17 ids begin with the same hexadecimal digit.
        let all: Peers = (1..=17).map(|seed| peer(seed, "web")).collect();

        assert!(all.keys().any(|id| find(&all, &id.to_hex()[..1]).is_none()));
    }
}
