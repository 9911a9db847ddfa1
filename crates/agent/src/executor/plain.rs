//! The steps that only users' containers have: they start more than once, and are connected at each start.

use std::collections::BTreeMap;
use std::path::PathBuf;

use swarm_net::dns::TaskResolver;
use swarm_net::{Attached, Mode};
use swarm_proto::v1::ContainerSettings;
use swarm_runtime::Network;
use swarm_types::{Task, TaskId};

use super::config::{self, NetworkMode};
use super::containerd::{Containerd, exit};
use super::errors::{local, read};
use super::{ExecError, Exit, START, files, host_options, resolv};
use crate::network::Connected;

/// A container whose network, host name and files in `/etc` another container shares.
#[derive(Clone, Debug)]
pub(crate) struct NetworkOf {
    pub(crate) container: TaskId,
    /// The directory of its files.
    pub(crate) files: PathBuf,
}

/// The last port of each range, by its first port.
pub(crate) type PortRanges = BTreeMap<u32, u32>;

/// The settings of a container's network that a task does not have.
#[derive(Clone, Debug)]
pub(crate) struct ConnectOptions<'a> {
    pub(crate) ranges: &'a PortRanges,
    /// [`Mode::Bridge`] if it is on the network `bridge`.
    pub(crate) bridge: Option<Mode>,
    /// Lines of `/etc/hosts` for its links on `bridge`.
    pub(crate) hosts: Vec<String>,
    /// Its links on other networks, see [`TaskResolver::links`].
    pub(crate) aliases: BTreeMap<String, String>,
    /// A start discards the edits that the container has made to its `resolv.conf`.
    pub(crate) is_starting: bool,
}

impl Containerd {
    /// Makes a container without starting or connecting it.
    pub(crate) async fn make_plain(
        &self,
        task: &Task,
        request: &ContainerSettings,
        shared: Option<&NetworkOf>,
    ) -> Result<(), ExecError> {
        let mut config = config::container(task, &self.node)?;
        // The user got these warnings when the container was created.
        super::system_paths::skip_missing(task, &mut config);
        host_options::apply(&mut config, task, request);
        self.isolate_container(task, &mut config).await?;
        let netns = |task| self.networks.as_ref().map(|networks| networks.netns(task));
        if let Some(shared) = shared {
            config.network = Network::Netns(netns(shared.container).unwrap_or_default());
            config.hostname = config.hostname.and(files::hostname(&shared.files));
            config.files = files::existing(&shared.files);
        } else {
            let connected = matches!(config::place(task)?, NetworkMode::Own(_)).then(|| {
                let netns = netns(task.id).unwrap_or_default();
                let attached = Attached {
                    netns,
                    address: None,
                    gateway: None,
                    has_ipv6: false,
                    ports: Vec::new(),
                };
                Connected {
                    attached,
                    address: None,
                    ipv6: None,
                    has_names: false,
                    links: Vec::new(),
                }
            });
            // The next start writes the addresses into its files.
            self.add_network(task, &mut config, connected.as_ref()).await?;
        }
        self.runtime.create(&config).await.map_err(|error| host_options::refusal("prepare", error))
    }

    /// Connects a container to the networks of `task`, also while it runs. Returns `None` on the host's
    /// network. [`Self::free`] releases its ports and addresses.
    pub(crate) async fn connect_plain(
        &self,
        task: &Task,
        options: ConnectOptions<'_>,
    ) -> Result<Option<Attached>, ExecError> {
        let config = config::container(task, &self.node)?;
        let ConnectOptions { ranges, bridge, hosts, aliases, is_starting } = options;
        let connected = match config::place(task)? {
            NetworkMode::Host => None,
            NetworkMode::Own(mut request) => {
                request.mode = bridge.unwrap_or(request.mode);
                request.avoids_mesh = true;
                for port in &mut request.ports {
                    let last = ranges.get(&u32::from(port.published));
                    port.last = last.and_then(|last| u16::try_from(*last).ok()).unwrap_or_default();
                }
                let names = TaskResolver { links: aliases, ..resolv::resolver(task) };
                Some(Connected { links: hosts, ..self.attach_to(task, &request, names).await? })
            }
        };
        let mut wanted = self.wanted_files(task, &config, connected.as_ref()).await?;
        let dir = self.files.join(task.id.as_str());
        if !is_starting {
            resolv::spare_edits(&dir, &mut wanted);
        }
        files::renew(&dir, &wanted).map_err(local("connect"))?;
        Ok(connected.map(|it| it.attached))
    }

    /// Resolves when the process has ended. Safe to drop and call again.
    pub(crate) async fn wait_plain(&self, task: TaskId) -> Result<Exit, ExecError> {
        let ended = self.runtime.wait(task.as_str()).await;
        let ended = ended.map_err(|error| read("wait for", error))?;
        Ok(exit(ended, self.runtime.ran_out_of_memory(task.as_str()).await))
    }

    /// Lets a container that has ended start again.
    pub(crate) async fn allow_start(&self, task: TaskId) -> Result<(), ExecError> {
        let allowed = self.runtime.allow_start(task.as_str()).await;
        allowed.map_err(|error| read(START, error))
    }
}
