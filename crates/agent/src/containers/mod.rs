//! The containers of `docker run`, which belong to no service.
//!
//! - [`owner`]: the tokio task that serializes the commands for a container. [`run`] starts and ends the
//!   container, and [`connect`] connects it to networks.
//! - [`peers`], [`links`]: what a container needs of other containers.
//! - [`complete`]: adds the defaults of the image to a new container, and [`validate`] checks it.
//! - [`events`]: what the owner publishes about a container.
//! - [`exposure`]: its host access, and what it shares with services.
//! - [`health`]: probes a running container.
//! - [`restart`]: decides whether a container that has ended starts again.
//! - [`records`]: what the next daemon has to know of a container.
//! - [`update`]: changes the limits of a container.
//! - [`service`]: the gRPC service on the node's socket.
//!
//! The executor runs such a container as a task without a service.

mod cluster_volumes;
mod complete;
mod connect;
mod events;
mod exposure;
mod health;
mod host_binding;
mod links;
mod owner;
mod peers;
mod records;
mod restart;
mod run;
mod service;
mod update;
mod validate;

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use swarm_net::NetError;
use swarm_proto::v1::local_container::Phase;
use swarm_proto::v1::wait_request::Condition;
use swarm_proto::v1::{
    ContainerRecord, ContainerSettings, CreateContainerResponse, LocalContainer, WaitResponse,
};
use swarm_proto::{DecodeError, field};
use swarm_runtime::{Events, Runtime, Signal, UnknownSignal};
use swarm_types::fault::{Fault, Output, TaskFault};
use swarm_types::spec::task::TaskSpec;
use swarm_types::text::causes;
use swarm_types::{IdSource, TaskId, Timestamp};
use tokio::sync::{RwLock, mpsc, oneshot, watch};
use tokio_util::task::AbortOnDropHandle;

use self::cluster_volumes::NodeOwners;
pub use self::exposure::{ContainerExposure, HostAccessCheck};
use self::owner::{Command, ContainerView, Live, Owner, Request, Stopping, WrittenBy};
use self::peers::{Peer, Peers};
use self::records::Records;
pub use self::service::ContainerService;
use crate::events::container_event;
use crate::executor::containerd::Containerd;
use crate::executor::template::NodeFacts;
use crate::executor::{ExecError, START, resolv};
use crate::network::{LocalNetworkError, Networks};
use crate::payloads::Payloads;

/// Maximum number of commands queued for one container.
const MAX_QUEUED_COMMANDS: usize = 16;
/// How long a container may take to end after SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(20);

/// The runtime, networks and directories for standalone containers.
#[derive(Clone, Debug)]
pub struct ContainerOptions {
    /// Runs them.
    pub runtime: Runtime,
    /// Connects them.
    pub networks: Networks,
    /// The records are in `containers` below it, and the files of containers in `container-files`.
    pub state_dir: PathBuf,
    /// Lost at a reboot.
    pub run_dir: PathBuf,
    /// The state directory of the agent, with the files of tasks that containers share a network with.
    pub agent_dir: PathBuf,
}

/// The containers of a node that are not tasks. Clones share them.
#[derive(Clone)]
pub struct Containers(Arc<Inner>);

impl std::fmt::Debug for Containers {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Containers").finish_non_exhaustive()
    }
}

struct Inner {
    parts: Arc<Parts>,
    all: Mutex<BTreeMap<TaskId, Entry>>,
    /// Names that a container is about to get.
    reserved: Arc<Mutex<BTreeMap<String, TaskId>>>,
    /// Passes the host's `resolv.conf` on to all containers, also those of tasks.
    _resolv: AbortOnDropHandle<()>,
}

/// Reserves a container name until dropped.
#[derive(Debug)]
struct Reserved {
    name: String,
    all: Arc<Mutex<BTreeMap<String, TaskId>>>,
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.all.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.name);
    }
}

/// What the owners share.
struct Parts {
    executor: Containerd,
    networks: Networks,
    /// Directory with the files of tasks' containers.
    files_of_tasks: PathBuf,
    records: Records,
    peers: watch::Sender<Peers>,
}

impl Parts {
    fn events(&self) -> &Events {
        self.executor.runtime.events()
    }
}

struct Entry {
    requests: mpsc::Sender<Request>,
    view: watch::Receiver<ContainerView>,
    readers: Arc<RwLock<()>>,
    /// Ends when the container is removed. Aborted when dropped.
    _owner: AbortOnDropHandle<()>,
}

impl Entry {
    fn has_name(&self, name: &str) -> bool {
        self.view.borrow().container.settings.as_ref().is_some_and(|request| request.name == name)
    }
}

/// Why a container is not made or changed. The texts are Docker's: scripts search for them.
#[derive(Debug, thiserror::Error)]
pub enum ContainerError {
    /// No container has this id.
    #[error("No such container: {0}")]
    Missing(String),
    /// The name contains invalid characters.
    #[error("Invalid container name ({0}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed")]
    BadName(String),
    /// Another container has the name.
    #[error(
        "Conflict. The container name \"/{name}\" is already in use by container \"{holder}\". You have to \
         remove (or rename) that container to be able to reuse that name."
    )]
    NameTaken {
        /// The name.
        name: String,
        /// Id of the other container.
        holder: String,
    },
    /// The node has no such network.
    #[error("network {0} not found")]
    NoNetwork(String),
    /// The node does not have the image.
    #[error("No such image: {0}")]
    NoImage(String),
    /// The container's state does not allow the operation.
    #[error("{0}")]
    State(String),
    /// Its name or its address is in use on a network.
    #[error("{0}")]
    EndpointTaken(String),
    /// A deployer would get its host access, or the node cannot rule that out.
    #[error("{0}")]
    HostAccess(String),
    /// The request names something that does not exist.
    #[error("{0}")]
    Invalid(String),
    /// The request cannot be read.
    #[error(transparent)]
    Unreadable(#[from] DecodeError),
    /// The container's record cannot be written.
    #[error("cannot write the record of the container: {}{}", .0, remedy(.0))]
    Record(io::Error),
    /// The operation failed on this node.
    #[error("{}", .0.fault().message())]
    Failed(ExecFailure),
}

fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::StorageFull => "; free space on the disk of the daemon's state directory",
        _ => "",
    }
}

/// An error from the executor.
#[derive(Debug)]
pub struct ExecFailure(ExecError);

impl ExecFailure {
    fn fault(&self) -> TaskFault {
        let is_port = |error: &(dyn Error + 'static)| {
            matches!(error.downcast_ref(), Some(NetError::PortTaken { .. }))
        };
        if causes(&self.0).any(is_port) {
            TaskFault::PortTaken { conflict: self.0.in_full() }
        } else {
            self.0.fault()
        }
    }
}

impl ContainerError {
    /// The error as the record of a container that did not start has it.
    fn start_fault(&self) -> TaskFault {
        match self {
            Self::Failed(failure) => failure.fault(),
            other => {
                TaskFault::StepFailed { step: START.to_owned(), output: Output(other.to_string()) }
            }
        }
    }
}

impl From<ExecError> for ContainerError {
    fn from(error: ExecError) -> Self {
        let taken = causes(&error).find_map(|cause| match cause.downcast_ref() {
            Some(taken @ LocalNetworkError::Address { .. }) => Some(taken.to_string()),
            _ => None,
        });
        taken.map_or_else(|| Self::Failed(ExecFailure(error)), Self::EndpointTaken)
    }
}

impl From<swarm_runtime::Error> for ContainerError {
    fn from(error: swarm_runtime::Error) -> Self {
        Self::State(error.to_string())
    }
}

impl Containers {
    /// Adopts the containers that an earlier daemon left.
    ///
    /// # Errors
    ///
    /// An I/O error if the records cannot be read.
    pub fn open(options: ContainerOptions) -> io::Result<Self> {
        let ContainerOptions { runtime, networks, state_dir, run_dir, agent_dir } = options;
        let executor = Containerd {
            runtime,
            networks: Some(networks.clone()),
            others: None,
            records: None,
            volumes: None,
            peer_images: None,
            node: NodeFacts {
                memory_bytes: crate::description::memory_bytes(),
                ..NodeFacts::default()
            },
            files: state_dir.join("container-files"),
            payloads: Payloads::new(&run_dir.join("containers")),
            stops: Default::default(),
            empty_at_start: Default::default(),
        };
        let records = Records::open(&state_dir.join("containers"))?;
        let known = records.all()?;
        let run = known.iter().filter(|it| matches!(it.phase(), Phase::Running | Phase::Paused));
        let run: Vec<TaskId> = run.filter_map(|it| field::id(&it.id, "id").ok()).collect();
        // A daemon that was killed may have left addresses of containers that do not run.
        networks.keep_only(&run);
        let files_of_tasks = agent_dir.join("files");
        let dirs = [executor.files.clone(), files_of_tasks.clone()];
        let resolv = swarm_supervisor::spawn("resolv.conf monitor", {
            let networks = networks.clone();
            move || resolv::follow(networks.clone(), dirs.clone())
        });
        // Load all peers first: a starting container needs its dependencies and the reserved addresses.
        let peers = known.iter().filter_map(|record| {
            let task = records::task(record).ok()?;
            Some((task.id, Peer::of(record, &task)))
        });
        let peers = watch::Sender::new(peers.collect());
        executor.runtime.set_owners(Arc::new(NodeOwners { peers: peers.subscribe(), tasks: None }));
        let parts = Arc::new(Parts { executor, networks, files_of_tasks, records, peers });
        let all = Mutex::default();
        let reserved = Arc::default();
        let containers = Self(Arc::new(Inner { parts, all, reserved, _resolv: resolv }));
        for record in known {
            let id = record.id.clone();
            if let Err(error) = containers.spawn(record, WrittenBy::EarlierDaemon) {
                tracing::error!(?id, %error, "cannot resume managing a container");
            }
        }
        Ok(containers)
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<TaskId, Entry>> {
        let mut all = self.0.all.lock().unwrap_or_else(PoisonError::into_inner);
        // Drop the entries of containers that were removed automatically.
        all.retain(|_, entry| entry.view.has_changed().is_ok());
        all
    }

    /// Starts the owner of a container.
    fn spawn(&self, record: ContainerRecord, by: WrittenBy) -> Result<TaskId, ContainerError> {
        let task = records::task(&record)?;
        let id = task.id;
        let (requests, inbox) = mpsc::channel(MAX_QUEUED_COMMANDS);
        let (view, seen) = watch::channel(ContainerView::default());
        let view = Arc::new(view);
        let readers = Arc::new(RwLock::default());
        let parts = Arc::clone(&self.0.parts);
        let live = Live::default();
        let of_owner = Arc::clone(&readers);
        let mut owner =
            Owner { parts, record, task, requests: inbox, view, readers: of_owner, live };
        owner.publish();
        let owner = AbortOnDropHandle::new(tokio::spawn(owner.supervise(by)));
        self.all().insert(id, Entry { requests, view: seen, readers, _owner: owner });
        Ok(id)
    }

    /// Creates a container without starting it.
    ///
    /// # Errors
    ///
    /// [`ContainerError`]; a failed call leaves nothing behind.
    pub async fn create(
        &self,
        mut request: ContainerSettings,
        source_tasks: Vec<swarm_proto::v1::Task>,
        check: &HostAccessCheck,
    ) -> Result<CreateContainerResponse, ContainerError> {
        let id: TaskId = IdSource::system().draw();
        if request.name.is_empty() {
            request.name = id.short_hex();
        }
        let mut warnings = self.complete(&mut request, source_tasks).await?;
        check(self.exposure_with(id, Some(&request))).await.map_err(ContainerError::HostAccess)?;
        for network in &mut request.networks {
            *network = self.0.parts.checked(std::mem::take(network))?;
            // `docker network create` 28 does not print warnings, but `docker run` does.
            let local = self.networks().find_local(&network.network);
            warnings.extend(local.and_then(|it| it.spec.bridge_name_warning()));
        }
        let record = ContainerRecord {
            id: field::put_id(id),
            created_at_ns: Timestamp::now().0,
            settings: Some(request.clone()),
            phase: Phase::Created.into(),
            ..ContainerRecord::default()
        };
        // A record that cannot be read must not reach the disk.
        records::task(&record)?;
        let reserved = self.reserve(&request.name, id)?;
        self.0.parts.records.keep(id.as_str(), &record).map_err(ContainerError::Record)?;
        self.spawn(record, WrittenBy::ThisDaemon)?;
        drop(reserved);
        self.submit(id, Command::Make).await?;
        Ok(CreateContainerResponse { container: field::put_id(id), name: request.name, warnings })
    }

    /// The networks of this node.
    #[must_use]
    pub fn networks(&self) -> &Networks {
        &self.0.parts.networks
    }

    /// Fails if another container has the name, or is about to get it.
    fn reserve(&self, name: &str, id: TaskId) -> Result<Reserved, ContainerError> {
        if !validate::is_name(name) {
            return Err(ContainerError::BadName(name.to_owned()));
        }
        let all = self.all();
        let mut reserved = self.0.reserved.lock().unwrap_or_else(PoisonError::into_inner);
        let holder = all.iter().find(|(_, entry)| entry.has_name(name)).map(|(id, _)| *id);
        if let Some(holder) = holder.or_else(|| reserved.get(name).copied()) {
            let name = name.to_owned();
            let holder = holder.to_hex();
            return Err(ContainerError::NameTaken { name, holder });
        }
        reserved.insert(name.to_owned(), id);
        Ok(Reserved { name: name.to_owned(), all: Arc::clone(&self.0.reserved) })
    }

    /// The spec of a container; `None` if no container has this id.
    #[must_use]
    pub fn spec(&self, id: TaskId) -> Option<TaskSpec> {
        let request = self.all().get(&id)?.view.borrow().container.settings.clone()?;
        request.spec?.try_into().ok()
    }

    /// The name of a container; `None` if no container has this id.
    #[must_use]
    pub fn name(&self, id: TaskId) -> Option<String> {
        Some(self.all().get(&id)?.view.borrow().container.settings.as_ref()?.name.clone())
    }

    fn list(&self) -> Vec<LocalContainer> {
        let all = self.all();
        all.iter().map(|(id, entry)| with_health(*id, &entry.view.borrow())).collect()
    }

    /// Lists the container with this hexadecimal id or name. An id takes precedence over a name.
    fn named(&self, name: &str) -> Vec<LocalContainer> {
        let all = self.all();
        let by_id = all.iter().find(|(id, _)| id.to_hex() == name);
        let found = by_id.or_else(|| all.iter().find(|(_, entry)| entry.has_name(name)));
        Vec::from_iter(found.map(|(id, entry)| with_health(*id, &entry.view.borrow())))
    }

    /// Runs the command and waits for it. Returns whether it changed anything.
    async fn submit(&self, id: TaskId, command: Command) -> Result<bool, ContainerError> {
        let missing = || ContainerError::Missing(id.to_hex());
        let requests =
            self.all().get(&id).map(|entry| entry.requests.clone()).ok_or_else(missing)?;
        let (answer, done) = oneshot::channel();
        requests.send((command, answer)).await.map_err(|_| missing())?;
        done.await.map_err(|_| missing())?
    }

    /// Sends a signal, also while the container is being stopped. After SIGKILL, waits for its end.
    async fn kill(&self, id: TaskId, signal: &str) -> Result<(), ContainerError> {
        let missing = || ContainerError::Missing(id.to_hex());
        let (requests, view) = {
            let all = self.all();
            let entry = all.get(&id).ok_or_else(missing)?;
            (entry.requests.clone(), entry.view.borrow().clone())
        };
        let signal: Signal = signal
            .parse()
            .map_err(|error: UnknownSignal| ContainerError::Invalid(error.to_string()))?;
        let own = self.spec(id).and_then(|it| it.container()?.stop_signal.parse().ok());
        let stops = [Signal::KILL, own.unwrap_or(Signal::TERM)].contains(&signal);
        match view.container.phase() {
            Phase::Running | Phase::Paused => {}
            Phase::Restarting if stops => {
                return self
                    .submit(
                        id,
                        Command::Stop(Stopping { grace: Some(Duration::ZERO), signal: None }),
                    )
                    .await
                    .map(drop);
            }
            Phase::Restarting => return Ok(()),
            _ => {
                return Err(ContainerError::State(format!(
                    "container {} is not running",
                    id.to_hex()
                )));
            }
        }
        let ended = self.wait(id, Condition::Unspecified)?;
        if stops {
            // Tell the owner before it notices the container's exit. The answer is not needed.
            let (answer, _) = oneshot::channel();
            let _ = requests.send((Command::Killed, answer)).await;
        }
        // Before the signal, so that the event precedes the container's end.
        if let Some(task) = self.task(id) {
            let event = container_event(&task, "kill").with("signal", signal.number());
            self.0.parts.events().publish(event);
        }
        self.0.parts.executor.runtime.kill(id.as_str(), signal).await?;
        if signal == Signal::KILL && tokio::time::timeout(KILL_TIMEOUT, ended).await.is_err() {
            return Err(ContainerError::State(format!(
                "container {} has not exited after SIGKILL: its process may wait for a disk or an NFS server",
                id.to_hex()
            )));
        }
        Ok(())
    }

    /// Watches a container from now on. The result resolves when the condition holds.
    fn wait(
        &self,
        id: TaskId,
        condition: Condition,
    ) -> Result<impl Future<Output = WaitResponse> + Send + use<>, ContainerError> {
        let missing = || ContainerError::Missing(id.to_hex());
        let mut view = self.all().get(&id).map(|it| it.view.clone()).ok_or_else(missing)?;
        let mut seen = view.borrow_and_update().clone();
        let before = seen.exits;
        Ok(async move {
            loop {
                let holds = ends_wait(condition, seen.container.phase(), seen.exits > before);
                // An error means that it was removed.
                if holds || view.changed().await.is_err() {
                    break;
                }
                seen = view.borrow_and_update().clone();
            }
            let status = seen.container.task.and_then(|task| task.status).unwrap_or_default();
            let last = if seen.exits > before { seen.exit_code } else { 0 };
            let exit_code = status.container.and_then(|it| it.exit_code).or(Some(last));
            // As in Docker, the removal clears the error. `docker run --rm` would print it again.
            let fault = if condition == Condition::Removed { None } else { status.fault };
            let error = fault.map(|it| Fault::from(it).with_advice()).unwrap_or_default();
            WaitResponse { exit_code, error }
        })
    }
}

/// Whether a wait for a container that still exists is over. `has_exited` counts from the start of the wait.
const fn ends_wait(condition: Condition, phase: Phase, has_exited: bool) -> bool {
    let runs = matches!(phase, Phase::Running | Phase::Paused | Phase::Restarting);
    match condition {
        Condition::Unspecified => !runs || has_exited,
        Condition::NextExit => has_exited,
        Condition::Removed => false,
    }
}

fn with_health(id: TaskId, view: &ContainerView) -> LocalContainer {
    let health = view.health.as_ref().map(|health| health.to_proto(id));
    let is_crash_looping = view.crashes.is_loop(&view.container, Timestamp::now());
    LocalContainer { health, is_crash_looping, ..view.container.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_wait_ends_unless_the_same_run_goes_on() {
        for phase in [Phase::Running, Phase::Paused, Phase::Restarting] {
            assert!(!ends_wait(Condition::Unspecified, phase, false), "{phase:?}");
            assert!(ends_wait(Condition::Unspecified, phase, true), "{phase:?}");
        }
        assert!(ends_wait(Condition::Unspecified, Phase::Created, false));
    }

    /// `docker run` begins to wait before it starts the container.
    #[test]
    fn wait_for_the_next_exit_outlasts_the_start() {
        assert!(!ends_wait(Condition::NextExit, Phase::Created, false));
        assert!(ends_wait(Condition::NextExit, Phase::Restarting, true));
        assert!(!ends_wait(Condition::Removed, Phase::Restarting, true));
    }
}
