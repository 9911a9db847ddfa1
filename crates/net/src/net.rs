//! The public handle of the crate. It runs work on threads, and never runs a repair while a task is
//! being changed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use ipnetwork::Ipv4Network;
use swarm_types::fault::HostFault;
use swarm_types::object::cluster::DataPathKey;
use swarm_types::object::host_facts::HostFacts;
use tokio::time::sleep;

use crate::attach::{AttachRequest, Attached, Options};
use crate::cluster::ClusterNetwork;
use crate::dns;
use crate::encryption::EncryptionProbe;
use crate::error::NetError;
use crate::external::ExternalLink;
use crate::host::{self, HostNetwork};
use crate::host_checks;
use crate::mesh::Balancer;
use crate::names;
use crate::netns::on_thread;
use crate::paths::NodePath;
use crate::shared::{REPLIES, Seen, Shared};
use crate::watch::Watch;

/// How long a new node may take to get the ingress network. A cluster need not have one.
const FIRST_NETWORKS: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(10);

/// The network of one host for its tasks. Clones share it.
///
/// Every method may be repeated with the same arguments, also after a crash. It finds the results
/// of the earlier call and continues. Do not call two methods for the same id at the same time. The
/// kernel's state outlives this value; dropping the last clone only stops the repairs.
#[derive(Clone, Debug)]
pub struct Net {
    shared: Arc<Shared>,
    _watch: Arc<Watch>,
}

impl Net {
    /// Adopts an earlier run's objects, and creates the missing shared ones: bridge, rules and settings. If
    /// another program removes any of them later, they are restored within a second.
    ///
    /// # Errors
    ///
    /// [`NetError::PrivateMount`], [`NetError::NoSubnetLeft`], or an error of the kernel.
    pub async fn open(options: Options) -> Result<Self, NetError> {
        let host = on_thread(move || HostNetwork::open(&options)).await?;
        let shared = Arc::new(Shared::new(host));
        let watch = Watch::start(Arc::clone(&shared))?;
        Ok(Self { shared, _watch: Arc::new(watch) })
    }

    /// Creates a task's namespace with the requested links and ports. A second call applies changes
    /// of the ports, and keeps the address and the chosen ports.
    ///
    /// # Errors
    ///
    /// [`NetError::PortTaken`], [`NetError::NoPortLeft`] and [`NetError::NoAddressLeft`] concern
    /// this task on this node. All other errors concern the node. [`Net::detach`] removes partial
    /// results.
    pub async fn attach(&self, id: &str, request: &AttachRequest) -> Result<Attached, NetError> {
        names::checked(id)?;
        match self.try_attach(id, request).await {
            // Another program has removed the nftables table or the bridge. Restore it, then try
            // once more.
            Err(NetError::Kernel { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                self.shared.repair().await?;
                self.try_attach(id, request).await
            }
            other => other,
        }
    }

    /// Creates a task's namespace without links, unless it exists. A process can then join it
    /// while [`Net::attach`] works.
    ///
    /// # Errors
    ///
    /// An error of the kernel. [`Net::detach`] removes partial results.
    pub async fn create_namespace(&self, id: &str) -> Result<(), NetError> {
        let id = names::checked(id)?.to_owned();
        self.shared.work(move |host| host.create_namespace(&id)).await
    }

    /// Registers the network namespace of a container that another program runs. A call of
    /// [`Net::attach`] with the same id then connects it. `interface` is the name of its link to
    /// the cluster network. Returns the number of the namespace, see [`crate::netns::number`].
    ///
    /// # Errors
    ///
    /// [`NetError::External`] if it cannot be connected; [`Net::detach`] removes partial results.
    pub async fn adopt(&self, id: &str, netns: &Path, interface: &str) -> Result<u64, NetError> {
        let id = names::checked(id)?.to_owned();
        let netns = netns.to_owned();
        let interface = interface.to_owned();
        self.shared.work(move |host| host.adopt(&id, &netns, &interface)).await
    }

    /// The links of a container from [`Net::adopt`], starting with the cluster network. Empty
    /// before it is attached.
    #[must_use]
    pub fn external_links(&self, id: &str) -> Vec<ExternalLink> {
        self.shared.host.external_links(id)
    }

    async fn try_attach(&self, id: &str, request: &AttachRequest) -> Result<Attached, NetError> {
        let id = id.to_owned();
        let request = request.clone();
        self.shared.work(move |host| host.attach(&id, &request)).await
    }

    /// Takes the keys of encrypted networks, oldest first; `None` until the managers have sent them.
    /// [`Net::apply_networks`] brings them into the kernel.
    pub fn set_keys(&self, keys: Option<&[DataPathKey]>) {
        self.shared.host.encryption.set_keys(keys);
    }

    /// Applies the desired state of cluster networks: overlays, forwarding entries, virtual
    /// addresses in the tasks' namespaces, and the routing mesh. The call is idempotent. A network
    /// that is missing in `networks` is removed when no task on this node uses it.
    ///
    /// # Errors
    ///
    /// An error of the kernel; call again.
    pub async fn apply_networks(
        &self,
        networks: &BTreeMap<String, Arc<ClusterNetwork>>,
    ) -> Result<(), NetError> {
        let networks = networks.clone();
        let applied = self.shared.alone(move |host| Ok(host.apply_networks(networks)));
        let (applied, leaving) = applied.await?;
        if self.shared.host.is_stale() {
            self.shared.stale.notify_one();
        }
        if !leaving.is_empty() {
            sleep(REPLIES).await;
            self.shared.work(move |host| host.move_datagrams(leaving)).await?;
        }
        applied
    }

    /// Removes everything that belongs to a task: ports, links, namespace and address. `Ok` if
    /// there is nothing to remove.
    ///
    /// # Errors
    ///
    /// An error of the kernel or the disk; call again.
    pub async fn detach(&self, id: &str) -> Result<(), NetError> {
        let id = names::checked(id)?.to_owned();
        self.shared.work(move |host| host.detach(&id)).await
    }

    /// The ids of all tasks with a network on this node, including remains of a crash, in order.
    ///
    /// # Errors
    ///
    /// An error of the kernel or the disk.
    pub async fn attached(&self) -> Result<Vec<String>, NetError> {
        self.shared.work(|host| Ok(host.ids()?.into_iter().collect())).await
    }

    /// Problems that other programs of this host cause for tasks and published ports, one sentence
    /// each. Updated every 5 s.
    #[must_use]
    pub fn warnings(&self) -> Vec<HostFault> {
        self.seen().warnings
    }

    /// Ports, subnets and firewall of this host, for the managers. Updated every 5 s.
    #[must_use]
    pub fn facts(&self) -> HostFacts {
        self.seen().facts
    }

    /// Reads the facts about this host now. If that fails, returns the last known ones.
    pub async fn current_facts(&self) -> HostFacts {
        let _ = host_checks::look(&self.shared).await;
        self.facts()
    }

    /// Tests the network paths to all other nodes that are on an overlay network of this one. Takes 2 s at
    /// most for each port.
    ///
    /// # Errors
    ///
    /// An error of the kernel.
    pub async fn paths(&self) -> Result<Vec<NodePath>, NetError> {
        self.shared.work(HostNetwork::paths).await
    }

    /// Returns the peers whose encrypted packets have arrived. Takes 2 s.
    ///
    /// # Errors
    ///
    /// [`NetError::NoEncryption`], or an error of the kernel, such as a port that is in use.
    pub async fn probe_encryption(
        &self,
        probe: EncryptionProbe,
    ) -> Result<BTreeSet<Ipv4Addr>, NetError> {
        let shared = Arc::clone(&self.shared);
        // The probe takes no turn, so that it doesn't delay changes of networks.
        on_thread(move || probe.run(&shared.host.encryption)).await
    }

    /// The fault of a node that has just joined, if the cluster's ingress network is encrypted and this
    /// kernel cannot encrypt. Only on such a kernel does the call wait for the first networks.
    pub async fn encryption_fault(&self) -> Option<HostFault> {
        if self.current_facts().await.encrypts {
            return None;
        }
        let deadline = Instant::now() + FIRST_NETWORKS;
        while Instant::now() < deadline {
            let networks = self.shared.host.networks.of_cluster();
            if !networks.is_empty() {
                return networks.iter().any(|it| it.encrypted).then_some(HostFault::CannotEncrypt);
            }
            sleep(POLL).await;
        }
        None
    }

    /// The load balancer of the routing mesh.
    #[must_use]
    pub fn balancer(&self) -> Balancer {
        self.shared.host.balancer
    }

    fn seen(&self) -> Seen {
        self.shared.seen.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The subnet of the gateway bridge.
    #[must_use]
    pub fn subnet(&self) -> Ipv4Network {
        self.shared.host.subnet()
    }

    /// The address of this host on the gateway bridge, at which its containers reach it.
    #[must_use]
    pub fn gateway(&self) -> Ipv4Addr {
        self.shared.host.gateway.ip()
    }

    /// Removes everything that nodes with these options have created on this host, and no other
    /// object. No [`Net`] may be open with them.
    ///
    /// # Errors
    ///
    /// An error of the kernel or the disk; call again.
    pub async fn purge(options: Options) -> Result<(), NetError> {
        let run_dir = options.run_dir.clone();
        on_thread(move || host::purge(&options)).await?;
        dns::remove(&run_dir).await
    }

    /// Removes the cluster's networks and the routing mesh from this host. The gateway bridge and
    /// local networks stay.
    ///
    /// # Errors
    ///
    /// An error of the kernel; call again.
    pub async fn leave_cluster(&self) -> Result<(), NetError> {
        self.shared.alone(HostNetwork::leave_cluster).await
    }

    /// Sets [`Options::is_isolated`].
    pub(crate) async fn set_isolated(&self, is_isolated: bool) -> Result<(), NetError> {
        let was_isolated = self.shared.host.is_isolated.swap(is_isolated, Ordering::Relaxed);
        // An earlier call may have failed to write the rules.
        if was_isolated || is_isolated {
            self.shared.alone(HostNetwork::repair).await
        } else {
            Ok(())
        }
    }

    /// Sets the port of the manager on this host, which the routing mesh leaves alone.
    ///
    /// # Errors
    ///
    /// An error of the kernel. It is repaired later.
    pub async fn set_manager_port(&self, port: u16) -> Result<(), NetError> {
        if self.shared.host.manager_port.swap(port, Ordering::Relaxed) == port {
            Ok(())
        } else {
            self.shared.repair().await.map(drop)
        }
    }
}
