//! The networks of this node, and the links of its containers to them.
//!
//! [`Networks`] is the only part of the agent that uses [`Net`]. It belongs to the daemon, because
//! containers that belong to no service have networks on a node in no cluster, too ([`join`]).
//!
//! Managers send changes of the cluster's networks that this node needs, and [`Networks::take`] merges
//! them. [`local`] has the networks that exist only here. A background task writes both into the files
//! of `swarm dns` and into the kernel. Both outlive the daemon. The next daemon reads the same files, so
//! containers keep their networks while the managers are unreachable.

mod addresses;
mod attach;
pub(crate) mod held_ports;
mod join;
mod local;
mod model;
mod names;
mod pace;
pub(crate) mod progress;
pub(crate) mod proxy;

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ipnetwork::Ipv4Network;
use swarm_net::{Attached, Net, NetError, NetOnDemand, dns};
use swarm_proto::v1;
use swarm_types::TaskId;
use swarm_types::object::cluster::DataPathKey;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use self::held_ports::HeldPorts;
pub(crate) use self::join::{Member, mac_of};
pub use self::local::LocalNetworkError;
use self::local::LocalNetworks;
use self::model::{ClusterNetworks, Urgency, merge};
use self::names::Names;
use self::pace::Pace;
use self::progress::Progress;
use self::proxy::Proxy;
use crate::assignment::{Extent, NetworkChanges};
use crate::attachments::{Attachments, Records};
use crate::executor::ExecError;

/// How long a task waits for its network to reach the kernel before the attempt fails and is
/// retried.
const APPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause before networks that the kernel rejected are applied again.
const RETRY: Duration = Duration::from_millis(500);
/// Number of tries after which the node reports networks as applied although some failed.
const MAX_TRIES: u32 = 4;

/// Number of digests that fit into the request for assignments.
const MAX_DIGESTS: usize = 200;

/// Network configuration of a connected task.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Connected {
    /// The namespace and ports of the task.
    pub(crate) attached: Attached,
    /// The address for the host name of the task. This is the address on its first cluster network,
    /// because clustered programs announce it to each other. Without a cluster network it is the
    /// address on the gateway bridge.
    pub(crate) address: Option<IpAddr>,
    /// Its first IPv6 address on these networks.
    pub(crate) ipv6: Option<IpAddr>,
    /// Whether the task uses the cluster's resolver.
    pub(crate) has_names: bool,
    /// Lines of `/etc/hosts` for the containers that it has links to.
    pub(crate) links: Vec<String>,
}

/// The host network, resolver program and directories that [`Networks`] uses.
#[derive(Clone, Debug)]
pub struct NetworkOptions {
    /// The network of the host.
    pub net: NetOnDemand,
    /// This program. `PROGRAM dns` runs the resolver for the containers' networks.
    pub program: PathBuf,
    /// The records of local networks are in `networks` below it.
    pub state_dir: PathBuf,
    /// Lost at a reboot.
    pub run_dir: PathBuf,
}

/// The networks of a node. Clones share them.
#[derive(Clone)]
pub struct Networks {
    shared: Arc<Shared>,
    /// Applies networks to the kernel. Aborted with the last clone.
    _applier: Arc<AbortOnDropHandle<()>>,
}

impl std::fmt::Debug for Networks {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Networks").finish_non_exhaustive()
    }
}

struct Shared {
    net: NetOnDemand,
    program: PathBuf,
    run_dir: PathBuf,
    local: LocalNetworks,
    received: Mutex<Received>,
    /// The containers on networks of the cluster that belong to no service of it.
    records: Records,
    /// Gets addresses for them; `None` outside of a cluster.
    attachments: Mutex<Option<Attachments>>,
    /// Notified of a change that must be applied at once.
    changed: Notify,
    /// Notified of a change that may wait for [`Pace`].
    changed_elsewhere: Notify,
    /// The networks in the kernel.
    applied: watch::Sender<ClusterNetworks>,
    /// Locked while networks are applied.
    names: tokio::sync::Mutex<Names>,
    progress: Progress,
    held_ports: HeldPorts,
    proxy: Mutex<Proxy>,
}

/// The networks as managers sent them.
#[derive(Default)]
struct Received {
    networks: ClusterNetworks,
    /// The managers' digest of each network, by its id. A network that has missed an update has none.
    digests: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Keys of encrypted networks; `None` before the first assignment. They are never written to
    /// disk.
    keys: Option<Vec<DataPathKey>>,
    /// The configuration of the proxy; `None` before the first assignment.
    proxy: Option<Arc<v1::ProxyUpdate>>,
    /// Log index of the newest assignment with networks.
    index: u64,
    /// Source address of packets to other nodes; `None` means that the kernel chooses it.
    source: Option<Ipv4Addr>,
}

impl Networks {
    /// Continues with the networks that an earlier daemon left. Opens the network of the host only if
    /// there are any.
    ///
    /// # Errors
    ///
    /// An I/O error if the records cannot be read.
    pub fn open(options: NetworkOptions) -> io::Result<Self> {
        let NetworkOptions { net, program, state_dir, run_dir } = options;
        let known = dns::networks(&run_dir).unwrap_or_else(|error| {
            warn!(%error, "cannot read the networks of the last run; managers send them again");
            Vec::new()
        });
        let written: ClusterNetworks =
            known.into_iter().map(|it| (it.id.clone(), Arc::new(it))).collect();
        let local = LocalNetworks::open(&state_dir.join("networks"), &written)?;
        let mut networks = written.clone();
        networks.retain(|_, network| !network.is_local());
        let shared = Arc::new(Shared {
            net,
            program: program.clone(),
            records: Records::new(&run_dir),
            proxy: Mutex::new(Proxy::new(&run_dir)),
            run_dir: run_dir.clone(),
            local,
            received: Mutex::new(Received { networks, ..Received::default() }),
            attachments: Mutex::default(),
            changed: Notify::new(),
            changed_elsewhere: Notify::new(),
            applied: watch::Sender::default(),
            names: tokio::sync::Mutex::new(Names::new(program, run_dir, written)),
            progress: Progress::default(),
            held_ports: HeldPorts::default(),
        });
        let applied = Arc::clone(&shared);
        let mut is_restart = false;
        let applier = swarm_supervisor::spawn("network setup", move || {
            // The failed run may have taken the notification of a change.
            if std::mem::replace(&mut is_restart, true) {
                applied.changed.notify_one();
            }
            Arc::clone(&applied).apply_changes()
        });
        Ok(Self { shared, _applier: Arc::new(applier) })
    }

    /// Begins to take the networks of a cluster. `source` is the source address of packets to other
    /// nodes; if unspecified, the kernel chooses it.
    pub(crate) fn enter_cluster(&self, source: Ipv4Addr, attachments: Attachments) -> Progress {
        let mut received = self.shared.received();
        received.source = Some(source);
        // The address of the node may have changed since the networks came.
        for network in received.networks.values_mut().filter(|it| it.data_path.addr != source) {
            Arc::make_mut(network).data_path.addr = source;
        }
        received.index = 0;
        drop(received);
        self.shared.progress.reset();
        *self.shared.attachments() = Some(attachments);
        self.shared.changed.notify_one();
        self.shared.progress.clone()
    }

    /// Removes the networks of the cluster from this host. No task may be attached.
    ///
    /// # Errors
    ///
    /// When a call to the kernel or a write to the disk fails. The call can be repeated.
    pub async fn leave_cluster(&self) -> Result<(), NetError> {
        *self.shared.attachments() = None;
        *self.shared.received() = Received::default();
        let mut names = self.shared.names.lock().await;
        let removed = self.shared.proxy().remove();
        if let Err(error) = removed {
            warn!(%error, "cannot remove the configuration of the proxy");
        }
        self.shared.net.get().await?.leave_cluster().await?;
        let local = self.shared.local.used();
        names.write(&local)?;
        if local.is_empty() {
            names.remove().await?;
        }
        self.shared.applied.send_replace(local);
        self.shared.progress.reset();
        Ok(())
    }

    pub(crate) fn held_ports(&self) -> HeldPorts {
        self.shared.held_ports.clone()
    }

    pub(crate) fn records(&self) -> Records {
        self.shared.records.clone()
    }

    /// The digests of the networks that a new stream of assignments need not send again.
    pub(crate) fn digests(&self) -> Vec<Vec<u8>> {
        self.shared.received().digests.values().take(MAX_DIGESTS).cloned().collect()
    }

    /// Merges the networks of an assignment that was computed at log index `index`. Returns before
    /// the kernel has them.
    pub(crate) fn take(&self, extent: Extent, changes: NetworkChanges, index: u64) {
        if changes == NetworkChanges::default() && extent == Extent::Changes {
            return;
        }
        let mut received = self.shared.received();
        // Each receiver is a container that waits for its addresses.
        let mut is_urgent = extent != Extent::Changes || self.shared.applied.receiver_count() > 0;
        if extent != Extent::Changes {
            // A network that has not changed since the last stream comes without its content.
            let is_assigned = |id: &[u8]| changes.received.iter().any(|it| it.id == id);
            received.networks.retain(|id, _| is_assigned(id.as_bytes()));
            received.digests.retain(|id, _| is_assigned(id));
            received.keys = Some(Vec::new());
            received.proxy = Some(Arc::default());
        }
        if let Some(proxy) = changes.proxy {
            received.proxy = Some(Arc::new(proxy));
        }
        if changes.keys.is_some() {
            received.keys = changes.keys;
        }
        for id in changes.removed {
            received.networks.remove(id.as_str());
            received.digests.remove(id.as_str().as_bytes());
        }
        for update in changes.received {
            // The manager sends a complete assignment again later, which repairs this.
            let source = received.source.unwrap_or(Ipv4Addr::UNSPECIFIED);
            let id = update.id.clone();
            let digest = update.digest.clone();
            let is_in_sync = received.digests.remove(&id).is_some() || update.network.is_some();
            match merge(&mut received.networks, update, source) {
                Ok(urgency) => {
                    received.digests.extend(is_in_sync.then_some((id, digest)));
                    is_urgent |= urgency == Urgency::High;
                }
                Err(error) => warn!(%error, "skipped an unreadable update of a network"),
            }
        }
        received.index = index;
        drop(received);
        if is_urgent {
            self.shared.changed.notify_one()
        } else {
            self.shared.changed_elsewhere.notify_one()
        }
    }

    async fn net(&self) -> Result<Net, NetError> {
        self.shared.net.get().await
    }

    /// The address at which containers reach this node.
    pub(crate) async fn gateway(&self) -> Result<Ipv4Addr, ExecError> {
        let net = self.net().await.map_err(|error| refused("connect", error))?;
        Ok(net.gateway())
    }

    /// The subnet of the bridge between this node and its containers.
    pub(crate) async fn subnet(&self) -> Result<Ipv4Network, ExecError> {
        Ok(self.net().await.map_err(|error| refused("connect", error))?.subnet())
    }

    /// The file of a container's namespace, also before it is attached.
    pub(crate) fn netns(&self, task: TaskId) -> PathBuf {
        swarm_net::netns::of_task(&self.shared.run_dir, task.as_str())
    }

    /// Blocks the traffic in a task's namespace as soon as its process `pid` ends, also without the daemon.
    pub(crate) fn arm_kill_switch(&self, task: TaskId, pid: u32) -> io::Result<()> {
        swarm_net::kill_switch::arm(&self.shared.program, &self.netns(task), pid)
    }

    /// Resolves when no node sends new connections to a task that the managers stopped at log index
    /// `decided`, or after 10 s.
    pub(crate) async fn deregistered(&self, decided: u64) {
        self.shared.progress.everywhere(decided).await;
    }

    /// Removes the links, names and addresses of a task.
    ///
    /// # Errors
    ///
    /// [`ExecError::Later`] if the kernel or the disk fails.
    pub(crate) async fn detach(&self, task: TaskId) -> Result<(), ExecError> {
        let removed = dns::remove_task(&self.shared.run_dir, task.as_str());
        removed.map_err(|error| refused("disconnect", error))?;
        let detached = async { self.net().await?.detach(task.as_str()).await };
        detached.await.map_err(|error| refused("disconnect", error))?;
        self.shared.held_ports.set(task, Vec::new());
        self.leave(task, &[])
    }

    /// Tasks that have links on this node, including links left by a crash.
    ///
    /// # Errors
    ///
    /// [`ExecError::Later`] if the kernel or the disk fails.
    pub(crate) async fn attached(&self) -> Result<Vec<TaskId>, ExecError> {
        let attached = async { self.net().await?.attached().await };
        let attached = attached.await.map_err(|error| refused("list", error))?;
        Ok(attached.iter().filter_map(|id| id.parse().ok()).collect())
    }
}

impl Shared {
    fn received(&self) -> MutexGuard<'_, Received> {
        // After a panic of another thread, the next complete assignment repairs the value.
        self.received.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn attachments(&self) -> MutexGuard<'_, Option<Attachments>> {
        self.attachments.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn proxy(&self) -> MutexGuard<'_, Proxy> {
        self.proxy.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn apply_changes(self: Arc<Self>) {
        let mut reported = String::new();
        let mut pace = Pace::new(Instant::now());
        loop {
            let paced = async {
                self.changed_elsewhere.notified().await;
                let delay = pace.delay(Instant::now());
                if !delay.is_zero() {
                    sleep(delay).await;
                }
            };
            tokio::select! {
                () = self.changed.notified() => {}
                () = paced => {}
            }
            let start = Instant::now();
            let mut tries = 1;
            while let Err(error) = self.apply(tries >= MAX_TRIES).await {
                let error = error.to_string();
                if error != reported {
                    warn!(error, "cannot apply the networks of this node; trying until it works");
                    reported = error;
                }
                sleep(RETRY).await;
                tries += 1;
            }
            reported.clear();
            pace.charge(start, Instant::now(), self.remote_endpoints());
        }
    }

    /// Number of endpoints on other nodes; 0 until this node has an address on the ingress network.
    fn remote_endpoints(&self) -> usize {
        let applied = self.applied.borrow();
        let own = applied.values().find_map(|it| it.endpoints.get(&it.own_address?));
        own.map_or(0, |own| applied.values().map(|it| it.remote_endpoints(own.node_addr)).sum())
    }

    /// Writes the present networks to files and kernel, as far as possible. `gives_up` reports them
    /// as applied even after an error. Otherwise one failing network on this node would delay the
    /// stops of all tasks in the cluster.
    async fn apply(&self, gives_up: bool) -> Result<(), Box<dyn Error + Send + Sync>> {
        let mut names = self.names.lock().await;
        let net = self.net.get().await?;
        let (mut networks, proxy, index) = {
            let received = self.received();
            net.set_keys(received.keys.as_deref());
            (received.networks.clone(), received.proxy.clone(), received.index)
        };
        self.name_containers(&mut networks);
        networks.extend(self.local.used());
        // Update names before addresses, so that no name resolves to an address that was removed.
        let written = names.write(&networks);
        let applied = written.and(net.apply_networks(&networks).await);
        let configured = proxy.map_or(Ok(()), |proxy| self.proxy().sync(&proxy, &networks));
        // If a network failed, `attach` returns the error to the tasks that need it.
        self.applied.send_replace(networks);
        if applied.is_ok() && configured.is_ok() || gives_up {
            self.progress.set_applied(index);
        }
        applied?;
        Ok(configured.map_err(|error| format!("configure the proxy: {error}"))?)
    }
}

/// An error that concerns only this task is permanent here, but another node may be able to run it.
/// Errors of the node are retried.
pub(crate) fn refused(verb: &'static str, error: NetError) -> ExecError {
    let source = Box::new(error);
    match *source {
        NetError::PortTaken { .. }
        | NetError::MacTaken(_)
        | NetError::NoPortLeft { .. }
        | NetError::NoAddressLeft(_)
        | NetError::NoIpv6 { .. }
        | NetError::NoParent { .. }
        | NetError::External { .. }
        | NetError::Unsupported(_) => ExecError::Failed { verb, source },
        _ => ExecError::Later { verb, source },
    }
}
