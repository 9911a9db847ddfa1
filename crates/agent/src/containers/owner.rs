//! The owner of a container: the only tokio task that changes the container and its record.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use swarm_proto::v1::change_container_request::Update;
use swarm_proto::v1::local_container::Phase;
use swarm_proto::v1::{ContainerEndpoint, ContainerNetwork, ContainerRecord, LocalContainer};
use swarm_runtime::Signal;
use swarm_supervisor::Part;
use swarm_types::fault::Fault;
use swarm_types::spec::service::PortConfig;
use swarm_types::{ClusterTime, Task, TaskId, TaskState, Timestamp};
use tokio::sync::{RwLock, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{info, warn};

use super::health::Probing;
use super::peers::Peers;
use super::restart::Crashes;
use super::{ContainerError, Parts, Reserved, restart};
use crate::events;
use crate::executor::{ExecError, Exit};
use crate::store::LocalHealth;

/// Pause before a failed call of containerd is repeated.
pub(super) const RETRY: Duration = Duration::from_millis(500);

/// What a user may ask of a container.
#[derive(Debug)]
pub(super) enum Command {
    /// Makes the container of a new record.
    Make,
    /// A client attaches before the next start.
    Attach,
    Start,
    Stop(Stopping),
    Restart(Stopping),
    /// A user sent a signal that terminates the container.
    Killed,
    Pause,
    Resume,
    Rename(Reserved),
    /// Adds a network.
    Connect(ContainerNetwork),
    /// Takes the network of that name or id away.
    Disconnect(String),
    /// Removes the link on `bridge` that has this alias.
    Unlink(String),
    Update(Box<Update>),
    Remove {
        force: bool,
        /// Leaves its anonymous volumes.
        keep_volumes: bool,
    },
}

/// How a container is stopped. `None` means its own setting.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stopping {
    /// Time between the signal and SIGKILL.
    pub(super) grace: Option<Duration>,
    pub(super) signal: Option<Signal>,
}

/// A command, and the channel for its result: whether it changed something.
pub(super) type Request = (Command, oneshot::Sender<Result<bool, ContainerError>>);

/// A container as users see it.
#[derive(Clone, Debug, Default)]
pub(super) struct ContainerView {
    /// Without its health and its crash loop.
    pub(super) container: LocalContainer,
    pub(super) health: Option<LocalHealth>,
    /// Number of times the process has exited. After a restart, `container` no longer shows the last exit.
    pub(super) exits: u64,
    /// Exit code of the last of these.
    pub(super) exit_code: i32,
    /// Counts the starts that have failed.
    pub(super) failed_starts: u64,
    pub(super) crashes: Crashes,
}

/// The daemon that wrote the record of a container.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum WrittenBy {
    ThisDaemon,
    EarlierDaemon,
}

pub(super) struct Owner {
    pub(super) parts: Arc<Parts>,
    pub(super) record: ContainerRecord,
    /// The container for the executor.
    pub(super) task: Task,
    pub(super) requests: mpsc::Receiver<Request>,
    pub(super) view: Arc<watch::Sender<ContainerView>>,
    /// Held by readers of the output. Automatic removal waits for them.
    pub(super) readers: Arc<RwLock<()>>,
    pub(super) live: Live,
}

/// State that is not in the record, so a restart of the daemon loses it.
#[derive(Default)]
pub(super) struct Live {
    pub(super) pid: u32,
    /// This daemon has made the container, and has not tried to start it yet.
    pub(super) is_new: bool,
    /// How often the process has ended.
    pub(super) exits: u64,
    pub(super) failed_starts: u64,
    pub(super) ports: Vec<PortConfig>,
    pub(super) endpoints: Vec<ContainerEndpoint>,
    /// The lines that its `/etc/hosts` has for its links.
    pub(super) hosts: Vec<String>,
    /// Process of the container whose network it shares, at its last start.
    pub(super) parent_pid: u32,
    /// The pause before the last restart.
    pub(super) pause: Duration,
    pub(super) crashes: Crashes,
    /// When the next restart is due.
    pub(super) due: Option<Instant>,
    /// Exists as long as the container runs.
    pub(super) probing: Option<Probing>,
    /// Events that wait for the next [`Owner::publish`].
    pub(super) events: Vec<swarm_runtime::Event>,
}

enum Event {
    Request(Request),
    Ended(Result<Exit, ExecError>),
    Due,
    /// Another container has changed, which this one may need.
    Peers,
    /// The output has no reader left.
    Unread,
    /// The daemon stops.
    Closed,
}

impl Owner {
    pub(super) fn id(&self) -> TaskId {
        self.task.id
    }

    /// Manages the container until it is removed or the daemon stops.
    pub(super) async fn supervise(mut self, mut written_by: WrittenBy) {
        let mut part = Part::new("container runner");
        while part.run(self.run(written_by)).await.is_none() {
            // The record may be in the middle of a change, as after a crash.
            written_by = WrittenBy::EarlierDaemon;
        }
    }

    async fn run(&mut self, written_by: WrittenBy) {
        let mut peers = self.parts.peers.subscribe();
        peers.mark_changed();
        if written_by == WrittenBy::EarlierDaemon {
            self.adopt().await;
        }
        loop {
            self.publish();
            self.probe();
            match self.event(&mut peers).await {
                Event::Request((command, answer)) => {
                    let event = command.event();
                    let done = self.handle(command).await;
                    if let (Ok(true), Some(event)) = (&done, event) {
                        self.live.events.push(event(&self.task));
                    }
                    self.publish();
                    // The caller may be gone.
                    let _ = answer.send(done);
                }
                Event::Ended(Ok(exit)) => self.ended(Some(exit)).await,
                Event::Ended(Err(ExecError::Gone)) => {
                    self.release().await;
                    self.ended(None).await;
                }
                Event::Ended(Err(error)) => {
                    info!(container = %self.id(), error = error.in_full(), "cannot wait for a container");
                    sleep(RETRY).await;
                }
                Event::Due => {
                    self.record.restarts += 1;
                    if let Err(error) = self.start().await {
                        warn!(container = %self.id(), %error, "cannot restart a container");
                        self.try_later();
                    }
                }
                Event::Peers => self.follow_peers().await,
                Event::Unread => {
                    if let Err(error) = self.complete_removal().await {
                        warn!(container = %self.id(), %error, "a container is not removed yet");
                        sleep(RETRY).await;
                    }
                }
                Event::Closed => return,
            }
            if self.record.phase() == Phase::Unspecified {
                self.show_to_peers();
                for event in self.live.events.drain(..) {
                    self.parts.events().publish(event);
                }
                return;
            }
        }
    }

    async fn event(&mut self, peers: &mut watch::Receiver<Peers>) -> Event {
        let phase = self.record.phase();
        let due = self.live.due.unwrap_or_else(Instant::now);
        let needs_peers = self.needs_peers();
        let may_start = !self.waits_for_peer();
        let ended = self.parts.executor.wait_plain(self.task.id);
        tokio::select! {
            biased;
            request = self.requests.recv() => request.map_or(Event::Closed, Event::Request),
            ended = ended, if matches!(phase, Phase::Running | Phase::Paused) => Event::Ended(ended),
            () = sleep_until(due), if phase == Phase::Restarting && may_start => Event::Due,
            _ = self.readers.write(), if phase == Phase::Removing => Event::Unread,
            Ok(()) = peers.changed(), if needs_peers => Event::Peers,
        }
    }

    /// Resumes from the state that an earlier daemon left.
    async fn adopt(&mut self) {
        match self.record.phase() {
            Phase::Running | Phase::Paused => self.adopt_process().await,
            Phase::Restarting => self.live.due = Some(Instant::now()),
            Phase::Exited | Phase::Created if restart::starts_with_daemon(&self.record) => {
                self.record.set_phase(Phase::Restarting);
                self.live.due = Some(Instant::now());
            }
            Phase::Created => {
                if let Err(error) = self.allow_start().await {
                    warn!(container = %self.id(), error = error.in_full(), "cannot create a container");
                }
            }
            Phase::Unspecified | Phase::Exited | Phase::Removing => {}
        }
    }

    async fn handle(&mut self, command: Command) -> Result<bool, ContainerError> {
        let phase = self.record.phase();
        let runs = matches!(phase, Phase::Running | Phase::Paused);
        match command {
            _ if phase == Phase::Removing && !matches!(command, Command::Remove { .. }) => {
                Err(ContainerError::State("the container is being removed".to_owned()))
            }
            Command::Make => self.make().await.map(|()| true),
            Command::Attach if phase == Phase::Exited => {
                self.parts.executor.allow_start(self.id()).await?;
                Ok(true)
            }
            Command::Attach => Ok(false),
            Command::Start if phase == Phase::Paused => {
                let why = "cannot start a paused container, try unpause instead";
                Err(ContainerError::State(why.to_owned()))
            }
            Command::Start if runs => Ok(false),
            Command::Start => {
                self.forget_restarts();
                let started = self.start().await;
                let request = self.record.settings.as_ref();
                if started.is_err() && request.is_some_and(|it| it.auto_remove) {
                    // Clients wait for the removal while they are attached.
                    if let Err(error) = self.remove().await {
                        warn!(container = %self.id(), %error, "a container is not removed yet");
                    }
                }
                started.map(|()| true)
            }
            Command::Stop(_) if phase == Phase::Restarting => {
                self.record.stopped = true;
                self.record.set_phase(Phase::Exited);
                self.keep_for_removal().await.map(|()| true)
            }
            Command::Stop(_) if !runs => Ok(false),
            Command::Stop(how) => self.stop(how).await.map(|()| true),
            Command::Killed => {
                self.record.stopped = true;
                self.keep_for_removal().await.map(|()| true)
            }
            Command::Restart(how) => {
                if runs {
                    self.stop(how).await?;
                    self.live.events.push(events::container_event(&self.task, "stop"));
                }
                self.forget_restarts();
                self.start().await.map(|()| true)
            }
            Command::Pause if phase == Phase::Running => {
                self.parts.executor.runtime.pause(self.id().as_str()).await?;
                self.record.set_phase(Phase::Paused);
                self.keep().map(|()| true)
            }
            Command::Resume if phase == Phase::Paused => self.resume().await.map(|()| true),
            Command::Pause if runs => Err(ContainerError::State(format!(
                "Container {} is already paused",
                self.id().to_hex()
            ))),
            Command::Pause => Err(self.not_running()),
            Command::Resume => Err(ContainerError::State(format!(
                "Container {} is not paused",
                self.id().to_hex()
            ))),
            Command::Rename(name) => {
                let old = format!("/{}", self.task.name());
                self.rename(&name.name).await?;
                self.live.events.push(events::state(&self.task, "rename").with("oldName", old));
                // Publish the new name before its reservation is released, so that no other container can
                // take it.
                self.publish();
                drop(name);
                Ok(true)
            }
            Command::Connect(network) => self.add_network(network).await.map(|()| true),
            Command::Disconnect(network) => self.remove_network(&network).await.map(|()| true),
            Command::Unlink(alias) => self.unlink(&alias).await.map(|()| true),
            Command::Update(update) => self.update(*update).await.map(|()| true),
            Command::Remove { force: false, .. } if phase == Phase::Paused => {
                Err(ContainerError::State(format!(
                    "cannot remove container \"/{}\": container is paused and must be unpaused first",
                    self.task.name()
                )))
            }
            Command::Remove { force: false, .. } if runs || phase == Phase::Restarting => {
                Err(ContainerError::State(format!(
                    "cannot remove container \"/{}\": container is running: stop the container before \
                     removing or force remove",
                    self.task.name()
                )))
            }
            Command::Remove { keep_volumes, .. } => {
                let runtime = &self.parts.executor.runtime;
                runtime.keep_volumes(self.id().as_str(), keep_volumes).await?;
                self.remove().await.map(|()| true)
            }
        }
    }

    fn forget_restarts(&mut self) {
        self.record.restarts = 0;
        self.live.pause = Duration::ZERO;
        self.live.crashes = Crashes::default();
    }

    fn not_running(&self) -> ContainerError {
        ContainerError::State(format!("container {} is not running", self.id().to_hex()))
    }

    pub(super) fn keep(&self) -> Result<(), ContainerError> {
        self.parts.records.keep(self.id().as_str(), &self.record).map_err(ContainerError::Record)
    }

    /// As [`Self::keep`], but a full disk is not an error: a stop or a removal may free space.
    pub(super) async fn keep_for_removal(&self) -> Result<(), ContainerError> {
        self.parts.executor.runtime.make_room().await;
        match self.keep() {
            Err(ContainerError::Record(error))
                if error.kind() == std::io::ErrorKind::StorageFull =>
            {
                warn!(container = %self.id(), %error, "cannot write the record of a container");
                Ok(())
            }
            written => written,
        }
    }

    /// Publishes the container's present state and its pending events.
    pub(super) fn publish(&mut self) {
        let events = std::mem::take(&mut self.live.events);
        let phase = self.record.phase();
        let mut task = self.task.clone();
        let started = self.record.started_at_ns;
        task.status.state = match phase {
            Phase::Created | Phase::Unspecified => TaskState::Ready,
            Phase::Running | Phase::Paused => TaskState::Running,
            _ if self.record.exit_code == 0 => TaskState::Complete,
            _ => TaskState::Failed,
        };
        let at = [self.record.created_at_ns, started, self.record.finished_at_ns];
        task.status.at = Timestamp(at.into_iter().max().unwrap_or_default());
        task.status.fault = self.record.fault.clone().map(|it| Fault::from(it).into());
        task.status.ports.clone_from(&self.live.ports);
        task.ran_at = ClusterTime(started);
        if let Some(container) = &mut task.status.container {
            container.pid = self.live.pid;
            container.out_of_memory = self.record.out_of_memory;
            let has_ended = self.record.finished_at_ns != 0 || self.record.fault.is_some();
            let is_over = has_ended && !matches!(phase, Phase::Running | Phase::Paused);
            container.exit_code = is_over.then_some(self.record.exit_code);
        }
        let once_started =
            |path: PathBuf| if started == 0 { String::new() } else { path.display().to_string() };
        let is_new_phase = self.view.borrow().container.phase() != phase;
        self.view.send_modify(|view| {
            // The health of an earlier run says nothing of this one.
            let runs = matches!(phase, Phase::Running | Phase::Paused);
            let goes_on = view.container.started_at_ns == started && runs;
            if !goes_on {
                view.health = None;
            }
            view.exits = self.live.exits;
            view.exit_code = self.record.exit_code;
            view.failed_starts = self.live.failed_starts;
            view.crashes = self.live.crashes;
            view.container = LocalContainer {
                task: Some((&task).into()),
                health: None,
                phase: phase.into(),
                started_at_ns: started,
                finished_at_ns: self.record.finished_at_ns,
                restarts: self.record.restarts,
                is_crash_looping: false,
                settings: self.record.settings.clone(),
                endpoints: self.live.endpoints.clone(),
                files_dir: once_started(self.parts.executor.files.join(task.id.as_str())),
                netns: once_started(self.parts.networks.netns(task.id)),
            };
            // The view is still locked, so a client that gets an event also finds the new state.
            for event in events {
                self.parts.events().publish(event);
            }
        });
        // The managers warn of this container when a service starts on its volumes.
        if is_new_phase && self.task.spec().container().is_some_and(|it| !it.mounts.is_empty()) {
            self.parts.executor.runtime.storage().announce_volume_writer();
        }
        self.show_to_peers();
    }
}
