//! The part of the proxy that the agent provides on a node that runs it.
//!
//! Traefik watches a folder with one file, which [`traefik`] renders. The file has private keys, so the
//! folder is on a ramfs, as secrets are. The ramfs outlives the daemon: Traefik keeps its routes until
//! a manager sends others. [`responder`] answers challenges, and holds requests in [`gaps`].
//! A second folder has the plugin with the middlewares that Traefik lacks.

mod counters;
mod gaps;
mod middlewares;
mod outcome;
mod paths;
mod responder;
mod scraper;
mod traefik;

use std::fs::{self, Permissions};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use swarm_crypto::https::generate_fallback;
use swarm_crypto::tls::speaks_tls;
use swarm_net::port_probe::{self, PortState};
use swarm_net::{ClusterNetwork, HostPort, NetError, netns};
use swarm_proto::v1;
use swarm_types::fault::{TaskFault, TaskWarning};
use swarm_types::object::certificate::KeyPair;
use swarm_types::proxy::{FOLDER, NAME, PLUGIN};
use swarm_types::route::Scheme;
use swarm_types::{Task, Timestamp};
use tokio::time::timeout;

use self::responder::Responder;
pub(crate) use self::scraper::RequestFeed;
use self::scraper::Scrapers;
use super::Networks;
use super::model::ClusterNetworks;
use crate::executor::ExecError;
use crate::payloads;

/// How long a routed task keeps running after all nodes have written a configuration without it. Traefik
/// needs a fraction of that to read the file, and short requests end in the remaining time.
pub(crate) const DRAIN: Duration = Duration::from_secs(2);

/// How long a task may take to answer the first message of a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// The folder on the ramfs that Traefik sees. It exists only while the ramfs is mounted.
const WATCHED: &str = "watched";
/// The file in it. JSON is YAML too.
const FILE: &str = "routes.yml";
/// The folder on the ramfs with the plugin.
const PLUGIN_FOLDER: &str = "plugin";
/// The names and contents of the files in it.
const PLUGIN_FILES: [(&str, &str); 3] = [
    (".traefik.yml", include_str!("plugin/manifest.yml")),
    ("outcome.go", include_str!("plugin/outcome.go")),
    ("swarm.go", include_str!("plugin/swarm.go")),
];

/// The folder and the responder of this node's proxy.
pub(super) struct Proxy {
    ramfs: PathBuf,
    responder: Responder,
    scrapers: Scrapers,
    /// The certificate for unknown host names, made at the first use.
    fallback: Option<KeyPair>,
    /// The values from which the file was last rendered. Most changes of networks concern neither.
    rendered: Option<(Arc<v1::ProxyUpdate>, Option<Arc<ClusterNetwork>>)>,
}

impl Proxy {
    pub(super) fn new(run_dir: &Path) -> Self {
        Self {
            ramfs: ramfs(run_dir),
            responder: Responder::new(run_dir),
            scrapers: Scrapers::new(run_dir),
            fallback: None,
            rendered: None,
        }
    }

    /// Updates the folder and the responder to match what the managers have sent.
    pub(super) fn sync(
        &mut self,
        update: &Arc<v1::ProxyUpdate>,
        networks: &ClusterNetworks,
    ) -> io::Result<()> {
        let network = networks.values().find(|network| network.is_proxy());
        let is_rendered = self.rendered.as_ref().is_some_and(|(last, on)| {
            Arc::ptr_eq(last, update) && on.as_ref().map(Arc::as_ptr) == network.map(Arc::as_ptr)
        });
        if is_rendered {
            return Ok(());
        }
        match update.config.as_ref().zip(network) {
            Some((config, network)) => {
                self.scrapers.sync(config, network);
                let fallback = match self.fallback.clone() {
                    Some(fallback) => fallback,
                    None => generate_fallback(Timestamp::now()).map_err(io::Error::other)?,
                };
                let file = traefik::render(config, network, self.fallback.insert(fallback));
                let backends = traefik::backends(config, network);
                for (service, predecessor) in traefik::successions(config) {
                    self.responder.gaps.inherit(service, predecessor);
                }
                let open = config.services.iter().filter(|it| !it.is_closed);
                let open = open.map(|it| String::from_utf8_lossy(&it.id));
                self.responder
                    .gaps
                    .update(open.map(|id| (id.to_string(), backends.contains_key(&*id))));
                self.write(file.as_bytes())?;
                self.responder.sync(&config.thumbprint, network)?;
            }
            None => self.remove()?,
        }
        self.rendered = Some((Arc::clone(update), network.cloned()));
        Ok(())
    }

    /// Ends the responder, and frees the memory with the keys.
    pub(super) fn remove(&mut self) -> io::Result<()> {
        self.rendered = None;
        self.responder.stop();
        self.scrapers.stop();
        if self.ramfs.exists() { payloads::unmount(&self.ramfs) } else { Ok(()) }
    }

    /// Writes the routes last, because the proxy starts when they exist.
    fn write(&self, routes: &[u8]) -> io::Result<()> {
        let watched = self.ramfs.join(WATCHED);
        if !watched.exists() {
            payloads::unmount(&self.ramfs)?;
            payloads::mount_ramfs(&self.ramfs)?;
            fs::create_dir(&watched)?;
        }
        let plugin = self.ramfs.join(PLUGIN_FOLDER);
        fs::create_dir_all(&plugin)?;
        for (name, content) in PLUGIN_FILES {
            self.replace(&plugin, name, content.as_bytes())?;
        }
        self.replace(&watched, FILE, routes)
    }

    /// Replaces a file in one step, unless it has this content: each change of the routes makes Traefik
    /// reload.
    fn replace(&self, folder: &Path, name: &str, content: &[u8]) -> io::Result<()> {
        let draft = self.ramfs.join(name);
        let file = folder.join(name);
        if fs::read(&file).is_ok_and(|present| present == content) {
            return Ok(());
        }
        fs::write(&draft, content)?;
        // Traefik is not root. Other users of the host cannot enter the ramfs.
        fs::set_permissions(&draft, Permissions::from_mode(0o644))?;
        if !file.exists() {
            fs::set_permissions(folder, Permissions::from_mode(0o755))?;
        }
        fs::rename(draft, file)
    }
}

impl Networks {
    /// The requests that the proxy of this node answers.
    pub(crate) fn request_feed(&self) -> RequestFeed {
        self.shared.proxy().scrapers.feed.clone()
    }

    /// The folders with the configuration and the plugin, for the container of the proxy.
    ///
    /// # Errors
    ///
    /// [`ExecError::Waits`] until a manager has sent the routes.
    pub(crate) fn proxy_folders(&self) -> Result<[swarm_runtime::File; 2], ExecError> {
        let ramfs = ramfs(&self.shared.run_dir);
        if !ramfs.join(WATCHED).join(FILE).exists() {
            return Err(ExecError::Waits(TaskFault::AwaitsRoutes));
        }
        let folder = |name, target| swarm_runtime::File { source: ramfs.join(name), target };
        Ok([
            folder(WATCHED, FOLDER.to_owned()),
            folder(PLUGIN_FOLDER, format!("/plugins-local/src/{PLUGIN}")),
        ])
    }

    /// The spec of the proxy has its ports at `::` if it takes both IPv4 and IPv6. Returns the ports for
    /// this host: without IPv6 here, the proxy must still serve IPv4.
    pub(crate) fn proxy_ports(&self, ports: Vec<HostPort>) -> Vec<HostPort> {
        if ports.iter().all(|port| port.address.is_none()) {
            return ports;
        }
        let address = Some(Ipv4Addr::UNSPECIFIED.into());
        let mut all = Vec::from_iter(ports.iter().map(|port| HostPort { address, ..*port }));
        if self.check_proxy_ipv6().is_ok() {
            all.extend(ports);
        }
        all
    }

    /// A warning if this task of the proxy should take clients with IPv6, and cannot.
    pub(crate) fn proxy_warning(&self, task: &Task) -> Option<TaskWarning> {
        let wants_ipv6 = task.template.is_proxy()
            && task.template.endpoint.ports.iter().any(|it| it.host_ip.is_some());
        (wants_ipv6 && self.check_proxy_ipv6().is_err()).then_some(TaskWarning::NoProxyIpv6)
    }

    fn check_proxy_ipv6(&self) -> Result<(), NetError> {
        let mtu =
            self.shared.received().networks.values().find(|it| it.is_proxy()).map(|it| it.mtu);
        swarm_net::check_ipv6(NAME, mtu.unwrap_or(u32::MAX))
    }

    /// Probes a port of a routed task, at the address to which the proxy connects.
    pub(crate) async fn probe_port(&self, task: &Task, port: u16) -> Result<PortState, ExecError> {
        let Some(address) = self.routed_address(task)? else { return Ok(PortState::Open) };
        let probed = port_probe::probe(self.netns(task.id), SocketAddr::new(address, port)).await;
        probed.map_err(|error| ExecError::Later { verb: "probe", source: Box::new(error) })
    }

    /// The scheme that an open port of a routed task speaks. A plain server may answer a handshake with an
    /// error, close the connection, or wait for the end of a line.
    pub(crate) async fn probe_scheme(&self, task: &Task, port: u16) -> Result<Scheme, ExecError> {
        let Some(address) = self.routed_address(task)? else { return Ok(task.template.scheme()) };
        let socket = netns::tcp_socket(&self.netns(task.id))
            .map_err(|error| ExecError::Later { verb: "probe", source: Box::new(error) })?;
        let handshake =
            async { speaks_tls(socket.connect(SocketAddr::new(address, port)).await?).await };
        match timeout(HANDSHAKE_TIMEOUT, handshake).await {
            Ok(Ok(true)) => Ok(Scheme::Https),
            _ => Ok(Scheme::Http),
        }
    }

    /// The task's address on the network of the proxy. A task has none if it was created with an earlier
    /// spec, after the last route of the cluster had gone.
    fn routed_address(&self, task: &Task) -> Result<Option<IpAddr>, ExecError> {
        let applied = self.shared.applied.borrow();
        for attachment in &task.networks {
            let unknown = || ExecError::Waits(TaskFault::AwaitsNetworks);
            if applied.get(attachment.network.as_str()).ok_or_else(unknown)?.is_proxy() {
                return Ok(attachment.addresses.iter().map(|it| it.ip()).find(IpAddr::is_ipv4));
            }
        }
        Ok(None)
    }
}

/// The path of the proxy's ramfs. It is next to the tasks' secrets, so uninstalling Swarm unmounts it too.
fn ramfs(run_dir: &Path) -> PathBuf {
    run_dir.join(payloads::DIR).join("proxy")
}
