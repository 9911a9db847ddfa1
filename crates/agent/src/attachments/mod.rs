//! Attachments: containers that other programs run on this node, on networks of the cluster.
//!
//! The managers create an attachment task for each container, and a runner of this agent carries it
//! out. The task lasts as long as the container's namespace and its [`record`]. Then the runner
//! reports the end of the task, and the managers free the address. So ending an attachment needs no
//! manager. If a container stopped while no daemon ran, the next daemon ends its attachment.

mod record;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use swarm_net::{ExternalLink, Net, NetError, dns};
use swarm_proto::{field, v1};
use swarm_types::object::task::NetworkAttachment;
use swarm_types::{IdSource, TaskId, TaskState};
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;
use tracing::{info, warn};

use self::record::Key;
pub(crate) use self::record::{Record, Records};
use crate::LocalTask;
use crate::session_client::SessionClient;
use crate::store::LocalTasks;

/// How long an assigned task may take to connect its container.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(12);
/// How long a task may take to end.
const END_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait until the managers know that the attachment has ended. Only then can a user
/// remove the network.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The attachments of a node. Clones share them.
#[derive(Clone, Debug)]
pub struct Attachments {
    run_dir: PathBuf,
    records: Records,
    net: Net,
    tasks: LocalTasks,
    session: watch::Receiver<Option<SessionClient>>,
}

/// Why a container is not attached or detached.
#[derive(Debug, thiserror::Error)]
pub enum AttachError {
    /// The request names no container or no link.
    #[error(
        "a container needs an id that begins with a letter or digit and has at most 200 characters, \
         and its interface a name of 1 to 15, without / and :"
    )]
    Unnamed,
    /// The node has no session with a manager.
    #[error("no manager serves this node now: try again")]
    NoManager,
    /// The managers refused, or did not answer in time.
    #[error("{}", .0.message())]
    Refused(Status),
    /// The container cannot be connected on this node.
    #[error(transparent)]
    Net(#[from] NetError),
    /// The record of the container cannot be written or removed.
    #[error("write the record of the container")]
    Record(#[source] io::Error),
    /// The task failed, or made no progress in time.
    #[error("the container is not connected: {0}")]
    Failed(String),
}

impl Attachments {
    pub(crate) fn new(
        run_dir: &Path,
        records: Records,
        net: Net,
        tasks: LocalTasks,
        session: watch::Receiver<Option<SessionClient>>,
    ) -> Self {
        Self { run_dir: run_dir.to_owned(), records, net, tasks, session }
    }

    /// Connects a container to a network. Returns once its links and names work. A second call
    /// returns the same attachment.
    ///
    /// # Errors
    ///
    /// [`AttachError`]. The container is not attached then.
    pub async fn attach(
        &self,
        wanted: v1::AttachmentSettings,
    ) -> Result<v1::Attachment, AttachError> {
        let key = Key::of(&wanted.container, &wanted.interface).ok_or(AttachError::Unnamed)?;
        let known = self.records.get(&key).and_then(|record| self.records.of(record.task));
        if let Some(record) = known.filter(|record| self.is_wanted(record.task)) {
            let attached = self.running(record.task).await?;
            return Ok(self.to_attached(&record, Some(&attached), &self.networks()));
        }
        let session = self.session.borrow().clone().ok_or(AttachError::NoManager)?;
        let task: TaskId = IdSource::system().draw();
        let attached = self.create(&key, task, session, wanted).await;
        if let Err(error) = &attached {
            warn!(%task, ?key, %error, "a container is not attached");
            if let Err(error) = self.end(task).await {
                warn!(%task, ?key, %error, "cleanup waits until the container is gone");
            }
        }
        attached
    }

    /// Whether a task was assigned and has not ended.
    fn is_wanted(&self, task: TaskId) -> bool {
        let tasks = self.tasks.subscribe();
        let tasks = tasks.borrow();
        tasks.get(&task).is_some_and(|local| !local.task.status.state.is_terminal())
    }

    async fn create(
        &self,
        key: &Key,
        task: TaskId,
        session: SessionClient,
        request: v1::AttachmentSettings,
    ) -> Result<v1::Attachment, AttachError> {
        let netns = Path::new(&request.netns);
        let netns = self.net.adopt(task.as_str(), netns, &request.interface).await?;
        let record = Record { task, request, netns };
        self.records.keep(key, &record).map_err(AttachError::Record)?;
        let attached = self.assign(&record, &record.request.container, session).await?;
        let attached = self.to_attached(&record, Some(&attached), &self.networks());
        info!(%task, ?key, network = attached.network, "a container is attached");
        Ok(attached)
    }

    /// Gets an address on a network of the cluster for a container of this node that belongs to no
    /// service. The caller connects the container.
    ///
    /// # Errors
    ///
    /// [`AttachError`]. The container has no address then.
    pub(crate) async fn join(
        &self,
        container: TaskId,
        name: &str,
        wanted: &v1::ContainerNetwork,
    ) -> Result<NetworkAttachment, AttachError> {
        let session = self.session.borrow().clone().ok_or(AttachError::NoManager)?;
        let v1::ContainerNetwork { network, mut aliases, address, ipv6_address, .. } =
            wanted.clone();
        aliases.push(container.short_hex());
        let request = v1::AttachmentSettings {
            container: container.to_string(),
            network,
            aliases,
            address,
            ipv6_address,
            ..v1::AttachmentSettings::default()
        };
        let record = Record { task: IdSource::system().draw(), request, netns: 0 };
        let key = record.key().ok_or(AttachError::Unnamed)?;
        self.records.keep(&key, &record).map_err(AttachError::Record)?;
        let joined = self.assign(&record, name, session).await;
        let joined = joined.and_then(|local| {
            let missing = || AttachError::Failed("it got no address".to_owned());
            local.task.networks.first().cloned().ok_or_else(missing)
        });
        if joined.is_err() {
            self.records.remove(&key).map_err(AttachError::Record)?;
        }
        joined
    }

    /// Asks the managers for the task of a record, and waits until it runs.
    async fn assign(
        &self,
        record: &Record,
        name: &str,
        mut session: SessionClient,
    ) -> Result<LocalTask, AttachError> {
        let request = record.request.clone();
        let wanted = v1::AttachNetworkRequest {
            task: field::put_id(record.task),
            container: name.to_owned(),
            network: request.network,
            aliases: request.aliases,
            address: request.address,
            ipv6_address: request.ipv6_address,
            ..v1::AttachNetworkRequest::default()
        };
        session.attach_network(wanted).await.map_err(AttachError::Refused)?;
        self.running(record.task).await
    }

    /// Waits until a task runs.
    async fn running(&self, task: TaskId) -> Result<LocalTask, AttachError> {
        let state = |tasks: &BTreeMap<TaskId, LocalTask>| {
            tasks.get(&task).map(|it| it.task.status.state).unwrap_or_default()
        };
        let mut tasks = self.tasks.subscribe();
        let settled = tasks.wait_for(|tasks| state(tasks) >= TaskState::Running);
        if timeout(CONNECT_TIMEOUT, settled).await.is_err() {
            return Err(AttachError::Failed("its network did not arrive in time".to_owned()));
        }
        let tasks = self.tasks.subscribe();
        let tasks = tasks.borrow();
        match tasks.get(&task) {
            Some(local) if local.task.status.state == TaskState::Running => Ok(local.clone()),
            local => {
                let why = local.map(|local| local.task.status.error());
                Err(AttachError::Failed(why.unwrap_or_else(|| "its task was removed".to_owned())))
            }
        }
    }

    /// Disconnects a container. `Ok` when it is not attached.
    ///
    /// # Errors
    ///
    /// [`AttachError`]; call again.
    pub async fn detach(&self, container: &str, interface: &str) -> Result<(), AttachError> {
        let key = Key::of(container, interface).ok_or(AttachError::Unnamed)?;
        match self.records.get(&key) {
            Some(record) => self.end(record.task).await,
            None => Ok(()),
        }
    }

    /// Removes the record of a task. If the container has a newer record, that record stays. The
    /// runner of the task then removes the links.
    async fn end(&self, task: TaskId) -> Result<(), AttachError> {
        self.records.forget(task).map_err(AttachError::Record)?;
        let mut tasks = self.tasks.subscribe();
        if !tasks.borrow().contains_key(&task) {
            // The task has no runner that could remove its links.
            return Ok(self.net.detach(task.as_str()).await?);
        }
        let is_over = |tasks: &BTreeMap<TaskId, LocalTask>| {
            tasks.get(&task).is_none_or(|local| local.task.status.state.is_terminal())
        };
        if timeout(END_TIMEOUT, tasks.wait_for(is_over)).await.is_err() {
            return Err(AttachError::Failed("its links are still being removed".to_owned()));
        }
        // The managers may be unreachable, so this wait has a limit.
        let _ = timeout(REPORT_TIMEOUT, tasks.wait_for(|tasks| !tasks.contains_key(&task))).await;
        Ok(())
    }

    /// All attachments of this node. An attachment has no links until it is connected.
    #[must_use]
    pub fn list(&self) -> Vec<v1::Attachment> {
        let tasks = self.tasks.subscribe();
        let tasks = tasks.borrow();
        let records = self.records.all();
        let networks = self.networks();
        let of_others = records.iter().filter(|record| !record.is_own());
        of_others.map(|it| self.to_attached(it, tasks.get(&it.task), &networks)).collect()
    }

    /// Names of the networks on this node by id.
    fn networks(&self) -> BTreeMap<String, String> {
        let known = dns::networks(&self.run_dir).unwrap_or_default();
        known.into_iter().map(|network| (network.id, network.name)).collect()
    }

    fn to_attached(
        &self,
        record: &Record,
        local: Option<&LocalTask>,
        networks: &BTreeMap<String, String>,
    ) -> v1::Attachment {
        let network = local.and_then(|local| local.task.networks.first()).map(|it| it.network);
        let name = network.and_then(|id| networks.get(id.as_str()).cloned());
        let runs = local.is_some_and(|local| local.task.status.state == TaskState::Running);
        let links = if runs { self.net.external_links(record.task.as_str()) } else { Vec::new() };
        v1::Attachment {
            container: record.request.container.clone(),
            interface: record.request.interface.clone(),
            network: name.unwrap_or_else(|| record.request.network.clone()),
            network_id: network.map(field::put_id).unwrap_or_default(),
            links: links.iter().map(link).collect(),
            nameserver: dns::ADDRESS.to_string(),
        }
    }
}

fn link(link: &ExternalLink) -> v1::AttachedLink {
    let mac = link.mac.map(|byte| format!("{byte:02x}")).join(":");
    v1::AttachedLink {
        name: link.name.clone(),
        mac,
        address: link.address.to_string(),
        gateway: link.gateway.map(|gateway| gateway.to_string()).unwrap_or_default(),
    }
}
