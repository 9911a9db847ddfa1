//! The interface between agent and container runtime.

mod access;
mod attachment;
mod claim_settings;
pub(crate) mod config;
pub(crate) mod containerd;
mod devices;
pub(crate) mod errors;
#[cfg(test)]
pub(crate) mod fake;
mod files;
pub(crate) mod host_options;
pub(crate) mod image;
mod isolation;
mod mounts;
mod new_data;
pub(crate) mod plain;
pub(crate) mod resolv;
mod shared_storage;
mod sidecar;
mod stop_order;
pub(crate) mod system_paths;
pub(crate) mod template;

use std::error::Error;
use std::fmt;
use std::future::Future;
use std::time::Duration;

pub(crate) use config::{grace, stop_position};
pub use resolv::{bridge_resolv_conf, host_servers};
use swarm_net::port_probe::PortState;
use swarm_types::fault::{AccessFault, Output, TaskFault, TaskWarning};
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::isolation::Breach;
use swarm_types::object::host_facts::OomCause;
use swarm_types::route::Scheme;
use swarm_types::spec::service::PortConfig;
use swarm_types::text::with_causes;
use swarm_types::{StartFailure, Task, TaskId, Timestamp};

use crate::assignment::{Extent, NetworkChanges, PayloadChanges};
use crate::task::health::{Check, Probed};

/// Carries out the steps of tasks on this node.
///
/// After a crash, or after its future was dropped, every method may be called again with the same
/// arguments. An implementation finds the results of the earlier call and continues from there. No
/// method looks at the task's state: `task::step` decides the next step.
pub trait Executor: Send + Sync + 'static {
    /// Takes the network changes of an assignment that was computed at log index `index`. Called
    /// before its tasks are started.
    fn take_networks(&self, extent: Extent, changes: NetworkChanges, index: u64);
    /// The digests of the networks that this node has taken.
    fn network_digests(&self) -> Vec<Vec<u8>>;
    /// Takes the secrets and configs of an assignment. Called before its tasks are started.
    fn take_payloads(&self, extent: Extent, changes: PayloadChanges);
    /// Pulls the image if the node lacks it, then creates network and container without starting
    /// it.
    fn prepare(&self, task: &Task) -> impl Future<Output = Result<Prepared, ExecError>> + Send;
    /// Starts the prepared container and returns its process id. Only [`Self::restart`] starts it
    /// twice.
    fn start(&self, task: &Task) -> impl Future<Output = Result<Pid, ExecError>> + Send;
    /// Resolves when a client is attached to the task's container.
    fn client_arrived(&self, task: TaskId) -> impl Future<Output = ()> + Send;
    /// Resolves when no client is attached to it.
    fn clients_left(&self, task: TaskId) -> impl Future<Output = ()> + Send;
    /// Resolves when the process has ended. The future may be dropped and the call repeated.
    fn wait(&self, task: &Task) -> impl Future<Output = Result<Exit, ExecError>> + Send;
    /// A mount that the task's user may not use. The task must still have its secrets.
    fn denied_mount(&self, task: &Task) -> impl Future<Output = Option<AccessFault>> + Send;
    /// Releases the network and the secrets of a task whose process has ended with `exit`.
    fn release(
        &self,
        task: &Task,
        exit: Exit,
    ) -> impl Future<Output = Result<(), ExecError>> + Send;
    /// Whether the container ran in this boot, and has all it needs to start again.
    fn can_restart(&self, task: &Task) -> impl Future<Output = bool> + Send;
    /// Starts the container again, with its files, addresses and secrets. A process that still runs gets
    /// `grace` to stop.
    fn restart(
        &self,
        task: &Task,
        grace: Duration,
    ) -> impl Future<Output = Result<Pid, ExecError>> + Send;
    /// The health check of the task's container; `None` without a check.
    fn check(&self, task: &Task) -> impl Future<Output = Result<Option<Check>, ExecError>> + Send;
    /// Runs a command in the container. A command that takes longer than `limit` is killed and
    /// counts as failed.
    fn probe(
        &self,
        task: TaskId,
        command: &[String],
        limit: Duration,
    ) -> impl Future<Output = Probed> + Send;
    /// Whether a starting container may be probed before its check is due. False while it may be setting up
    /// new data: PostgreSQL's image then runs a temporary server, on which `pg_isready` passes too early.
    fn allows_extra_probes(&self, task: TaskId) -> impl Future<Output = bool> + Send;
    /// True if a backup or an export has frozen a server of the task for most of the last `period`. That explains
    /// the failure of a health check that took so long.
    fn has_waited_for_pause(&self, _task: TaskId, _period: Duration) -> bool {
        false
    }
    /// Connects to a port of a routed task, as the proxy would.
    fn probe_port(
        &self,
        task: &Task,
        port: u16,
    ) -> impl Future<Output = Result<PortState, ExecError>> + Send;
    /// Begins a TLS handshake with that port, and returns the scheme that it speaks.
    fn probe_scheme(
        &self,
        task: &Task,
        port: u16,
    ) -> impl Future<Output = Result<Scheme, ExecError>> + Send;
    /// Resolves when a stopping task gets no new connections, its shutdown delay is over, and its
    /// sidecars have ended.
    fn deregistered(&self, task: &Task) -> impl Future<Output = ()> + Send;
    /// Sends the stop signal, then SIGKILL after `grace`. Returns the exit, or `None` if there was
    /// no process. `Ok` for a container that has stopped or never existed.
    fn stop(
        &self,
        task: TaskId,
        grace: Duration,
    ) -> impl Future<Output = Result<Option<Exit>, ExecError>> + Send;
    /// Ends the shim and log writer of a process that has ended. The exit can still be read
    /// afterwards. `Ok` if there is no such process.
    fn reap(&self, task: TaskId) -> impl Future<Output = Result<(), ExecError>> + Send;
    /// Removes everything that `prepare` created. The container must be stopped, because its addresses
    /// and ports are released without waiting for the process.
    fn remove(&self, task: TaskId) -> impl Future<Output = Result<(), ExecError>> + Send;
    /// Every container of Swarm on this node, running or not.
    fn found(&self) -> impl Future<Output = Result<Vec<Found>, ExecError>> + Send;
}

/// The result of [`Executor::prepare`].
#[derive(Default, Debug)]
pub struct Prepared {
    /// The host-mode ports with the chosen numbers.
    pub ports: Vec<PortConfig>,
    /// Problems that do not stop the task, for the user.
    pub warnings: Vec<TaskWarning>,
    /// Digest of the container's image.
    pub image_id: String,
    /// What that image declares.
    pub image: ImageMetadata,
}

/// How a container's first process ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Exit {
    /// Exit code; 128 + signal when a signal ended it.
    pub code: i32,
    /// When the process ended, on this node's clock; `None` if the time is unknown.
    pub at: Option<Timestamp>,
    /// Set if the kernel killed a process of the container for lack of memory.
    pub out_of_memory: Option<OomCause>,
}

/// Process id of a container's first process; 0 if it is unknown.
pub type Pid = u32;

/// A container that Swarm created.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Found {
    /// Its task.
    pub task: TaskId,
    /// Time between stop signal and SIGKILL, as its task defined it.
    pub grace: Duration,
}

/// Why a step could not be done.
#[derive(Debug, thiserror::Error)]
pub enum ExecError {
    /// The container runtime does not answer, or is busy. The same call may work later.
    Away(#[source] Cause),
    /// Another transient error, such as a full disk. The same call may work later.
    Later {
        /// The failed action.
        verb: &'static str,
        /// The error.
        #[source]
        source: Cause,
    },
    /// The task must wait for the managers or for another task. The same call may work later.
    Waits(TaskFault),
    /// The task cannot run on this node, for a reason that only its status needs to tell apart.
    Refused(TaskFault),
    /// The container would get around the isolation of a drill or a fork.
    Isolation(#[from] Breach),
    /// A field of the spec has a value that this node cannot use.
    Spec {
        /// The field.
        field: &'static str,
        /// The reason.
        why: String,
    },
    /// The node lacks the image and cannot pull it. Transient errors have already been retried.
    NoImage {
        /// The name in the spec.
        image: String,
        /// The registry's message, or the connection error.
        #[source]
        source: Cause,
    },
    /// The task asks for something this version cannot do.
    Unsupported {
        /// The field of the spec.
        field: &'static str,
    },
    /// The container of a started task no longer exists, so its exit code is unknown.
    Gone,
    /// A shutdown of the host has stopped the process, so its exit code says nothing about the task.
    HostShutdown,
    /// The task needs a client, and has none.
    Unattended,
    /// A permanent error: the same call would fail again.
    Failed {
        /// The failed action.
        verb: &'static str,
        /// The error.
        #[source]
        source: Cause,
    },
}

/// The step of [`Executor::start`], as `verb` names it.
pub(crate) const START: &str = "start";

/// An error from containerd or another part that runs containers.
pub type Cause = Box<dyn Error + Send + Sync>;

impl ExecError {
    /// True when the same call may work later.
    pub(crate) const fn is_temporary(&self) -> bool {
        matches!(self, Self::Away(_) | Self::Later { .. } | Self::Waits(_))
    }

    /// The error as the task's status records it.
    pub(crate) fn fault(&self) -> TaskFault {
        let output = Output(self.source().map(with_causes).unwrap_or_default());
        match self {
            Self::Away(_) => TaskFault::RuntimeAway { output },
            Self::Later { verb, .. } => TaskFault::StepRetried { step: (*verb).to_owned(), output },
            Self::Waits(fault) | Self::Refused(fault) => fault.clone(),
            Self::Isolation(breach) => TaskFault::IsolationBreach { breach: breach.to_string() },
            Self::Spec { field, why } => {
                TaskFault::InvalidSetting { field: (*field).to_owned(), reason: why.clone() }
            }
            Self::NoImage { image, .. } => TaskFault::ImageMissing { image: image.clone(), output },
            Self::Unsupported { field } => TaskFault::Unsupported { field: (*field).to_owned() },
            Self::Gone => TaskFault::ContainerGone,
            Self::HostShutdown => TaskFault::HostShutdown,
            Self::Unattended => TaskFault::ClientGone,
            Self::Failed { verb, .. } => {
                let failure = if *verb == START { StartFailure::parse(&output.0) } else { None };
                match failure {
                    Some(StartFailure::NotFound) => TaskFault::CommandNotFound { output },
                    Some(StartFailure::NotExecutable) => TaskFault::CommandNotExecutable { output },
                    None => TaskFault::StepFailed { step: (*verb).to_owned(), output },
                }
            }
        }
    }

    /// The error, its causes and the advice in one line.
    pub(crate) fn in_full(&self) -> String {
        self.fault().message()
    }
}

impl fmt::Display for ExecError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fault = self.fault().to_fault();
        // The output repeats the source.
        f.write_str(&if self.source().is_some() { fault.text } else { fault.with_advice() })
    }
}
