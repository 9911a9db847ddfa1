//! A simulated host: the executor below a real agent. Its containers are entries of a table, and do
//! what their [`Image`] says.

use std::collections::BTreeMap;
use std::future::pending;
use std::net::SocketAddr;
use std::time::Duration;

use swarm_agent::pure::{Extent, NetworkChanges, PayloadChanges};
use swarm_agent::simulation::{
    Check, ExecError, Executor, Exit, Found, ManagerLink, Pid, Prepared, Probed, SessionClient,
};
use swarm_net::port_probe::PortState;
use swarm_proto::{field, v1};
use swarm_types::fault::{AccessFault, Output, TaskFault, TaskWarning};
use swarm_types::object::volume::{CurrentCopy, has_compose_rules};
use swarm_types::route::Scheme;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::{Task, TaskId};
use tokio::sync::{Mutex, watch};

use super::disk::Disk;
use super::registry::{Image, Registry, digest};

const PID: Pid = 42;
/// The exit code of a process that SIGTERM has stopped.
const TERMINATED: i32 = 143;

pub(super) struct Host {
    registry: Registry,
    link: ManagerLink,
    containers: watch::Sender<BTreeMap<TaskId, Container>>,
    /// The output of each task that has started. It outlives the container.
    logs: watch::Sender<BTreeMap<TaskId, Vec<String>>>,
    /// Stays locked during a report, so that reports arrive in order.
    disk: Mutex<Disk>,
}

#[derive(Clone)]
struct Container {
    image: Image,
    state: State,
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    Created,
    Running,
    Exited(i32),
}

impl Host {
    pub(super) fn new(registry: Registry, link: ManagerLink) -> Self {
        Self {
            registry,
            link,
            containers: watch::Sender::default(),
            logs: watch::Sender::default(),
            disk: Mutex::default(),
        }
    }

    pub(super) fn is_running(&self, task: TaskId) -> bool {
        self.container(task).is_ok_and(|container| container.state == State::Running)
    }

    /// The log of a task's container; `None` unless it has started on this host.
    pub(super) fn log(&self, task: TaskId) -> Option<Vec<String>> {
        self.logs.borrow().get(&task).cloned()
    }

    fn container(&self, task: TaskId) -> Result<Container, ExecError> {
        self.containers.borrow().get(&task).cloned().ok_or(ExecError::Gone)
    }

    fn set_state(&self, task: TaskId, state: State) {
        self.containers.send_modify(|containers| {
            containers.entry(task).and_modify(|container| container.state = state);
        });
    }

    fn session(&self) -> Result<SessionClient, ExecError> {
        self.link.session().ok_or_else(|| unrecorded("no manager answers"))
    }

    /// Asks the managers for volumes at these `VOLUME` paths. They then assign the task again.
    async fn request_volumes(&self, task: TaskId, paths: Vec<String>) -> Result<(), ExecError> {
        let SessionClient { mut client, id: session_id, epoch } = self.session()?;
        let task = field::put_id(task);
        let path = paths[0].clone();
        let request = v1::ReportImageVolumesRequest { session_id, epoch, task, paths };
        match client.report_image_volumes(request).await {
            Err(status) if status.code() == tonic::Code::FailedPrecondition => {
                let reason = status.message().to_owned();
                Err(ExecError::Refused(TaskFault::ImageVolumeRefused { path, reason }))
            }
            answer => answer.map(drop).map_err(retry),
        }
    }

    async fn report(&self, disk: &Disk) -> Result<(), ExecError> {
        let SessionClient { mut client, id: session_id, epoch } = self.session()?;
        let encode = |volume| field::put_message(&v1::ReportedVolume::from(volume));
        let volumes = disk.report().iter().map(encode).collect();
        let request = v1::ReportVolumesRequest { session_id, epoch, volumes, pool: None };
        client.report_volumes(request).await.map(drop).map_err(retry)
    }

    /// Creates the task's volumes. Fails until the managers have recorded them.
    async fn provide_volumes(&self, task: &Task) -> Result<(), ExecError> {
        let mut disk = self.disk.lock().await;
        for volume in &task.volumes {
            disk.provide(&volume.mount.name, volume.copy.as_ref());
        }
        let mut copies = task.volumes.iter().filter_map(|volume| volume.copy.as_ref());
        if copies.any(|required| !matches!(required.copy, CurrentCopy::Recorded { .. })) {
            self.report(&disk).await?;
            return Err(unrecorded(""));
        }
        self.guard_image(task, &mut disk).await
    }

    /// Fails if a newer image has changed one of the task's volumes.
    async fn guard_image(&self, task: &Task, disk: &mut Disk) -> Result<(), ExecError> {
        for volume in &task.volumes {
            let Some(guard) = &volume.image_guard else { continue };
            if let Some(refusal) = disk.refusal(&volume.mount.name, guard) {
                self.report(disk).await?;
                return Err(ExecError::Waits(refusal));
            }
        }
        Ok(())
    }
}

impl Executor for Host {
    fn take_networks(&self, _: Extent, _: NetworkChanges, index: u64) {
        self.link.set_networks_applied(index);
    }

    fn network_digests(&self) -> Vec<Vec<u8>> {
        Vec::new()
    }

    fn take_payloads(&self, _: Extent, _: PayloadChanges) {}

    async fn prepare(&self, task: &Task) -> Result<Prepared, ExecError> {
        let spec = container_spec(task);
        let image = self.registry.pull(&spec.image).ok_or_else(|| ExecError::NoImage {
            image: spec.image.clone(),
            source: "not found".into(),
        })?;
        let mut unmounted = image.volumes.clone();
        unmounted.retain(|path| spec.mounts.iter().all(|mount| mount.target != *path));
        unmounted.retain(|path| task.volumes.iter().all(|volume| volume.mount.target != *path));
        if !unmounted.is_empty() && has_compose_rules(&task.template.service_annotations) {
            self.request_volumes(task.id, unmounted).await?;
            return Err(unrecorded(""));
        }
        self.provide_volumes(task).await?;
        let prepared = Prepared {
            ports: Vec::new(),
            warnings: Vec::from_iter(TaskWarning::of_unmounted(unmounted)),
            image_id: digest(&spec.image),
            image: image.metadata(),
        };
        self.containers.send_modify(|containers| {
            containers.entry(task.id).or_insert(Container { image, state: State::Created });
        });
        Ok(prepared)
    }

    async fn start(&self, task: &Task) -> Result<Pid, ExecError> {
        let Container { image, state } = self.container(task.id)?;
        if state != State::Created {
            return Ok(PID);
        }
        let mut disk = self.disk.lock().await;
        self.guard_image(task, &mut disk).await?;
        for volume in &task.volumes {
            if let Some(guard) = &volume.image_guard {
                disk.record_start(&volume.mount.name, guard);
            }
        }
        self.report(&disk).await?;
        for volume in &task.volumes {
            if image.written_paths.contains(&volume.mount.target) {
                disk.write(&volume.mount.name);
            }
        }
        self.logs.send_modify(|logs| drop(logs.insert(task.id, image.log.clone())));
        self.set_state(task.id, image.exit_code.map_or(State::Running, State::Exited));
        Ok(PID)
    }

    async fn client_arrived(&self, _: TaskId) {
        // The socket has no call that attaches a client.
        pending().await
    }

    async fn clients_left(&self, _: TaskId) {}

    async fn wait(&self, task: &Task) -> Result<Exit, ExecError> {
        let mut changes = self.containers.subscribe();
        loop {
            match self.container(task.id)?.state {
                State::Created => return Err(ExecError::Gone),
                State::Running => changes.changed().await.expect("the host owns the sender"),
                State::Exited(code) => return Ok(exit(code)),
            }
        }
    }

    async fn denied_mount(&self, _: &Task) -> Option<AccessFault> {
        None
    }

    async fn release(&self, task: &Task, exit: Exit) -> Result<(), ExecError> {
        if exit.code == 0 {
            return Ok(());
        }
        let mut disk = self.disk.lock().await;
        for volume in &task.volumes {
            if let Some(guard) = &volume.image_guard {
                disk.compare_checkpoints(&volume.mount.name, &guard.service);
            }
        }
        self.report(&disk).await
    }

    async fn can_restart(&self, _: &Task) -> bool {
        // A node restarts a container in place only while no manager answers.
        false
    }

    async fn restart(&self, _: &Task, _: Duration) -> Result<Pid, ExecError> {
        unreachable!("`can_restart` is false")
    }

    async fn check(&self, task: &Task) -> Result<Option<Check>, ExecError> {
        Ok(health_check(task, &self.container(task.id)?.image))
    }

    async fn probe(&self, task: TaskId, _: &[String], _: Duration) -> Probed {
        match self.container(task).map(|container| container.image.probe_failure) {
            Ok(None) => Probed::Passed { output: String::new() },
            Ok(Some(output)) => Probed::Failed { code: 1, output },
            Err(error) => Probed::Unasked { why: error.to_string() },
        }
    }

    async fn allows_extra_probes(&self, _: TaskId) -> bool {
        true
    }

    async fn probe_port(&self, task: &Task, port: u16) -> Result<PortState, ExecError> {
        let ports = self.container(task.id)?.image.ports;
        if ports.contains(&port) {
            return Ok(PortState::Open);
        }
        let listeners = ports.into_iter().map(|port| SocketAddr::from(([0, 0, 0, 0], port)));
        Ok(PortState::Closed(listeners.collect()))
    }

    async fn probe_scheme(&self, task: &Task, _: u16) -> Result<Scheme, ExecError> {
        Ok(task.template.scheme())
    }

    async fn deregistered(&self, _: &Task) {}

    async fn stop(&self, task: TaskId, grace: Duration) -> Result<Option<Exit>, ExecError> {
        if let Ok(Container { image, state: State::Running }) = self.container(task) {
            tokio::time::sleep(image.drain.min(grace)).await;
        }
        Ok(match self.container(task).map(|container| container.state) {
            Ok(State::Running) => {
                self.set_state(task, State::Exited(TERMINATED));
                Some(exit(TERMINATED))
            }
            Ok(State::Exited(code)) => Some(exit(code)),
            Ok(State::Created) | Err(_) => None,
        })
    }

    async fn reap(&self, _: TaskId) -> Result<(), ExecError> {
        Ok(())
    }

    async fn remove(&self, task: TaskId) -> Result<(), ExecError> {
        self.containers.send_modify(|containers| drop(containers.remove(&task)));
        Ok(())
    }

    async fn found(&self) -> Result<Vec<Found>, ExecError> {
        let containers = self.containers.borrow();
        Ok(containers.keys().map(|&task| Found { task, grace: Duration::ZERO }).collect())
    }
}

fn container_spec(task: &Task) -> &ContainerSpec {
    task.spec().container().expect("only containers are simulated")
}

fn health_check(task: &Task, image: &Image) -> Option<Check> {
    Check::of(container_spec(task).healthcheck.as_ref(), image.health_check.as_ref())
}

fn exit(code: i32) -> Exit {
    Exit { code, at: None, out_of_memory: None }
}

fn unrecorded(why: &str) -> ExecError {
    let output = Output(why.to_owned());
    ExecError::Waits(TaskFault::AwaitsVolumeRecord { volume: "of the task".to_owned(), output })
}

fn retry(status: tonic::Status) -> ExecError {
    unrecorded(status.message())
}
