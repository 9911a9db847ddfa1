//! Starts, ends and removes a container.

use std::sync::Arc;
use std::time::Duration;

use swarm_proto::v1::ContainerRecord;
use swarm_proto::v1::local_container::Phase;
use swarm_runtime::{Signal, Status};
use swarm_types::Timestamp;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::connect::BRIDGE;
use super::owner::{Owner, RETRY, Stopping};
use super::{ContainerError, restart};
use crate::events;
use crate::executor::errors::read;
use crate::executor::host_options::RUNC;
use crate::executor::{ExecError, Executor, Exit, START};

/// Exit code of a container whose exit was not observed, as after a power loss.
const LOST: i32 = 255;
/// Exit code of a container that fails to start for a reason other than its command.
const NOT_STARTED: i32 = 128;
/// Exit code of a process that SIGKILL has ended.
const KILLED: i32 = 137;
/// How long a start waits for a containerd that does not answer.
const CONTAINERD_RESTART: Duration = Duration::from_secs(30);

impl Owner {
    /// Creates the container, and cleans up if that fails.
    pub(super) async fn make(&mut self) -> Result<(), ContainerError> {
        let Err(error) = self.create().await else {
            self.live.is_new = true;
            return Ok(());
        };
        self.remove().await?;
        // Publish no events for a container that never had a `create` event.
        self.live.events.clear();
        Err(error.into())
    }

    async fn create(&self) -> Result<(), ExecError> {
        let request = self.record.settings.clone().unwrap_or_default();
        self.parts.executor.make_plain(&self.task, &request, self.network_of().as_ref()).await
    }

    pub(super) async fn start(&mut self) -> Result<(), ContainerError> {
        self.record.stopped = false;
        let before = self.record.clone();
        let Err(error) = self.try_start().await else {
            self.note_start();
            return Ok(());
        };
        self.record = before;
        self.live.failed_starts += 1;
        let fault = error.start_fault();
        self.record.exit_code =
            fault.start_failure().map_or(NOT_STARTED, |it| it.exit_code().into());
        let never = self.record.started_at_ns == 0;
        self.record.set_phase(if never { Phase::Created } else { Phase::Exited });
        self.record.fault = Some((&fault.to_fault()).into());
        self.keep()?;
        Err(error)
    }

    /// Lets the container start. Creates it first if an earlier daemon was killed during its creation.
    pub(super) async fn allow_start(&mut self) -> Result<(), ExecError> {
        match self.parts.executor.allow_start(self.id()).await {
            Err(ExecError::Gone) => self.create().await,
            allowed => allowed,
        }
    }

    /// Writes the record first: the next daemon must know of every address, port and process. That
    /// daemon completes the start in [`Self::adopt_process`].
    async fn try_start(&mut self) -> Result<(), ContainerError> {
        let is_new = std::mem::take(&mut self.live.is_new);
        if !is_new {
            self.allow_start().await?;
        }
        self.prepare_peers().await?;
        self.record.set_phase(Phase::Running);
        self.record.started_at_ns = Timestamp::now().0;
        self.record.fault = None;
        self.record.out_of_memory = false;
        self.keep()?;
        // After a power loss, an older container may lack its files in `/etc` until it is connected.
        let started = if is_new && self.may_connect_during_start() {
            self.connect_during_start().await
        } else {
            self.connect_then_start().await
        };
        if started.is_err() {
            self.release().await;
        }
        Ok(started?)
    }

    async fn connect_then_start(&mut self) -> Result<(), ExecError> {
        self.connect_in(Phase::Created).await?;
        self.start_process().await
    }

    /// Whether the process can be created before its links exist. Sysctls may name a link, and only
    /// runc ignores the links at that time. A network other than `bridge` may take long to connect,
    /// and would delay other starts.
    fn may_connect_during_start(&self) -> bool {
        let options = self.record.settings.as_ref().and_then(|it| it.options.as_ref());
        options.is_none_or(|it| RUNC.contains(&it.runtime.as_str()))
            && self.task.spec().container().is_some_and(|it| it.sysctls.is_empty())
            && self.network_of().is_none()
            && matches!(self.networks().as_slice(), [only] if only.network == BRIDGE)
    }

    /// Connects the container while runc creates its process. The command runs only after both.
    async fn connect_during_start(&mut self) -> Result<(), ExecError> {
        let parts = Arc::clone(&self.parts);
        let id = self.id();
        parts.networks.create_namespace(id).await?;
        let (permission, permitted) = oneshot::channel();
        let connect = async {
            let connected = self.connect_in(Phase::Created).await;
            // A start that has failed no longer waits for the permission.
            connected.map(|()| _ = permission.send(()))
        };
        let start = parts.executor.runtime.start_when(id.as_str(), permitted);
        let (started, connected) = tokio::join!(start, connect);
        connected?;
        match started.map_err(|error| read(START, error)) {
            Err(ExecError::Away(_)) => self.start_process().await,
            started => started.map(|pid| self.live.pid = pid),
        }
    }

    /// Starts the process unless it runs or has run. Asks again while containerd does not answer,
    /// because the process may run although the call failed.
    async fn start_process(&mut self) -> Result<(), ExecError> {
        let deadline = Instant::now() + CONTAINERD_RESTART;
        loop {
            match self.parts.executor.start_process(self.id()).await {
                Err(ExecError::Away(_)) if Instant::now() < deadline => sleep(RETRY).await,
                started => return started.map(|pid| self.live.pid = pid),
            }
        }
    }

    /// Takes over a container that an earlier daemon started, or began to start. The owner's next wait
    /// notices a process that has ended.
    pub(super) async fn adopt_process(&mut self) {
        self.await_adoption().await;
        if let Err(error) = self.connect().await {
            warn!(container = %self.id(), error = error.in_full(), "a container has no network");
        }
        if let Err(error) = self.start_process().await {
            warn!(container = %self.id(), error = error.in_full(), "cannot complete the start of a container");
        }
        // The earlier daemon may have paused or resumed the process without recording it.
        match self.parts.executor.runtime.status(self.id().as_str()).await {
            Ok(Status::Running { .. }) => self.record.set_phase(Phase::Running),
            Ok(Status::Paused { .. }) => self.record.set_phase(Phase::Paused),
            _ => {}
        }
    }

    /// Frees the ports and addresses of a container that does not run.
    pub(super) async fn release(&mut self) {
        self.task.networks.clear();
        self.live.endpoints.clear();
        if let Err(error) = self.parts.executor.free(self.id()).await {
            let error = error.in_full();
            warn!(container = %self.id(), error, "a container that does not run keeps its ports");
        }
    }

    /// Schedules a retry of a failed start according to the restart policy, because the cause may be
    /// temporary.
    pub(super) fn try_later(&mut self) {
        // It did not run, so the pauses grow.
        let failed = ContainerRecord { finished_at_ns: 0, ..self.record.clone() };
        let Some(pause) = restart::pause(&failed, self.live.pause) else { return };
        self.live.crashes = self.live.crashes.after(&failed);
        self.live.pause = pause;
        self.live.due = Some(Instant::now() + pause);
        self.record.set_phase(Phase::Restarting);
        if let Err(error) = self.keep() {
            warn!(container = %self.id(), %error, "cannot record a restart");
        }
    }

    pub(super) async fn resume(&mut self) -> Result<(), ContainerError> {
        self.parts.executor.runtime.resume(self.id().as_str()).await?;
        self.record.set_phase(Phase::Running);
        self.keep_for_removal().await
    }

    /// Stops the process, and records that a user requested the stop.
    pub(super) async fn stop(&mut self, how: Stopping) -> Result<(), ContainerError> {
        if self.record.phase() == Phase::Paused {
            self.resume().await?;
        }
        self.record.stopped = true;
        self.keep_for_removal().await?;
        let own = self.task.spec().container().map(|it| it.grace_period());
        let grace = how.grace.or(own).unwrap_or_default();
        let own = self.task.spec().container().and_then(|it| it.stop_signal.parse().ok());
        let signal = how.signal.or(own).unwrap_or(Signal::TERM);
        let began = Instant::now();
        self.publish_kill(signal);
        if how.signal.is_some() {
            self.parts.executor.runtime.stop(self.id().as_str(), how.signal, grace).await?;
        }
        let exit = self.parts.executor.stop(self.id(), grace).await?;
        let is_killed = exit.is_some_and(|exit| exit.code == KILLED);
        if is_killed && signal != Signal::KILL && began.elapsed() >= grace {
            self.publish_kill(Signal::KILL);
        }
        self.ended(exit).await;
        Ok(())
    }

    /// Notes the end of the process, and what follows.
    pub(super) async fn ended(&mut self, exit: Option<Exit>) {
        let executor = &self.parts.executor;
        let id = self.id();
        let (reaped, freed) = tokio::join!(executor.reap(id), executor.free(id));
        if let Err(error) = reaped {
            info!(container = %self.id(), error = error.in_full(), "cannot stop the shim");
        }
        self.note_exit(exit);
        self.task.networks.clear();
        self.live.endpoints.clear();
        if freed.is_err() {
            self.release().await;
        }
        let request = self.record.settings.as_ref();
        let phase = match restart::pause(&self.record, self.live.pause) {
            Some(pause) => {
                self.live.crashes = self.live.crashes.after(&self.record);
                self.live.pause = pause;
                self.live.due = Some(Instant::now() + pause);
                Phase::Restarting
            }
            None if request.is_some_and(|it| it.auto_remove) => Phase::Removing,
            None => Phase::Exited,
        };
        self.record.set_phase(phase);
        if let Err(error) = self.keep() {
            warn!(container = %self.id(), %error, "cannot record a container's exit");
        }
    }

    /// Records the exit of the process. `exit` is `None` if its status is lost, as after a power loss.
    fn note_exit(&mut self, exit: Option<Exit>) {
        let at = exit.and_then(|exit| exit.at).unwrap_or_else(Timestamp::now);
        self.record.finished_at_ns = at.0;
        self.record.exit_code = exit.map_or(LOST, |exit| exit.code);
        self.record.out_of_memory = exit.is_some_and(|exit| exit.out_of_memory.is_some());
        self.note_end(self.record.exit_code, self.record.out_of_memory);
        self.live.exits += 1;
        self.live.pid = 0;
    }

    pub(super) async fn remove(&mut self) -> Result<(), ContainerError> {
        let runs = self.runs();
        self.record.set_phase(Phase::Removing);
        self.keep_for_removal().await?;
        if runs {
            self.publish_kill(Signal::KILL);
        }
        self.complete_removal().await
    }

    /// Removes a container in phase `Removing`. Its ports are released after its process has ended.
    pub(super) async fn complete_removal(&mut self) -> Result<(), ContainerError> {
        // An earlier daemon, or a start that containerd did not answer, may have left an unknown process.
        let executor = &self.parts.executor;
        let id = self.id();
        let exit = executor.stop_process(id, Some(Signal::KILL), Duration::ZERO).await?;
        if self.live.pid != 0 {
            self.note_exit(exit);
        }
        self.parts.executor.remove(self.id()).await?;
        let removed = self.parts.records.remove(self.id().as_str());
        removed.map_err(ContainerError::Record)?;
        self.record.set_phase(Phase::Unspecified);
        self.live.events.push(events::state(&self.task, "destroy"));
        Ok(())
    }
}
