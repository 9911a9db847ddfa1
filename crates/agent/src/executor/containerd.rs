//! The executor on this node's containerd.
//!
//! The id of a container is the id of its task, so the agent need not remember containers. In our
//! containerd namespace, every container with the id of a task belongs to Swarm.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use swarm_net::AttachRequest;
use swarm_net::dns::TaskResolver;
use swarm_net::port_probe::PortState;
use swarm_runtime::{
    ContainerConfig, Error, ExecConfig, HiddenFiles, Network, ProbeEnd, Runtime, Signal,
};
use swarm_types::fault::{AccessFault, TaskWarning};
use swarm_types::object::host_facts::OomCause;
use swarm_types::object::volume::has_compose_rules;
use swarm_types::route;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{Task, TaskId, TaskState, Timestamp};
use tokio::time::sleep;
use tracing::warn;

use super::config::{self, NetworkMode};
use super::errors::{local, read};
use super::image::{fetch_image, refresh_image};
use super::isolation::isolate_network;
use super::new_data::EmptyAtStart;
use super::stop_order::Stops;
use super::template::NodeFacts;
use super::{ExecError, Executor, Exit, Found, Pid, Prepared, START};
use super::{files, resolv, system_paths};
use crate::assignment::{Extent, NetworkChanges, PayloadChanges};
use crate::attachments::Records;
use crate::network::{Connected, Networks, proxy};
use crate::payloads::Payloads;
use crate::standalone::Standalone;
use crate::task::health::{Check, Probed, TIMED_OUT};
use crate::volumes::NodeVolumes;

/// How long one attempt to start waits for another container. The runner then reports the reason and retries.
const WRITER_TIMEOUT: Duration = Duration::from_secs(15);

/// Runs tasks on containerd.
pub(crate) struct Containerd {
    pub(crate) runtime: Runtime,
    /// Connects containers; without it, only the host's network is served.
    pub(crate) networks: Option<Networks>,
    /// The containers of this node that are not tasks.
    pub(crate) others: Option<Arc<dyn Standalone>>,
    /// The containers that other programs attached; `None` without networks.
    pub(crate) records: Option<Records>,
    /// Checks the volumes of tasks; `None` for containers that belong to no cluster.
    pub(crate) volumes: Option<NodeVolumes>,
    /// Gets images from other nodes; `None` for containers that belong to no cluster.
    pub(crate) peer_images: Option<crate::PeerImages>,
    /// Properties of the node that templates may use.
    pub(crate) node: NodeFacts,
    /// Directory with the files of the containers, in one directory for each task.
    pub(crate) files: PathBuf,
    /// The secrets and configs of this node's tasks.
    pub(crate) payloads: Payloads,
    /// The stops that are under way.
    pub(crate) stops: Stops,
    /// Decides about extra health probes.
    pub(crate) empty_at_start: EmptyAtStart,
}

impl Containerd {
    /// The runtime through which a task gets its image. Only admins create containers outside the cluster.
    fn images_for(&self, task: &Task) -> Runtime {
        if self.peer_images.is_some() {
            self.runtime.for_owner(&task.template.service_annotations.image_owner())
        } else {
            self.runtime.clone()
        }
    }

    /// Returns the name of the image on this node.
    async fn fetch(&self, task: &Task, spec: &ContainerSpec) -> Result<String, ExecError> {
        let runtime = self.images_for(task);
        fetch_image(&runtime, self.peer_images.as_ref(), &spec.image, &spec.pull.registry_auth)
            .await
    }

    /// Connects the task to its networks; `None` if it uses the host's network. A task that may not
    /// start yet gets no fixed ports, so that the previous task of its slot can keep them.
    async fn attach(&self, task: &Task) -> Result<Option<Connected>, ExecError> {
        let NetworkMode::Own(mut request) = config::place(task)? else { return Ok(None) };
        if task.desired < TaskState::Running {
            request.ports.retain(|port| port.published == 0);
        }
        if task.template.is_proxy()
            && let Some(networks) = &self.networks
        {
            request.ports = networks.proxy_ports(request.ports);
        }
        let mut names = resolv::resolver(task);
        isolate_network(task, &mut request, &mut names);
        self.attach_to(task, &request, names).await.map(Some)
    }

    pub(super) async fn attach_to(
        &self,
        task: &Task,
        request: &AttachRequest,
        names: TaskResolver,
    ) -> Result<Connected, ExecError> {
        let field = "TaskTemplate.Networks";
        let networks = self.networks.as_ref().ok_or(ExecError::Unsupported { field })?;
        networks.attach(task.id, request, names).await
    }

    /// Releases the task's links, ports and addresses.
    ///
    /// This happens as soon as the task has no process. Its container stays for the history, but
    /// the next task needs the same ports.
    pub(super) async fn detach(&self, task: TaskId) -> Result<(), ExecError> {
        match &self.networks {
            Some(networks) => networks.detach(task).await,
            None => Ok(()),
        }
    }

    /// Releases the resources that a task needs only while its process runs: network, secrets and
    /// configs.
    pub(crate) async fn free(&self, task: TaskId) -> Result<(), ExecError> {
        if let Some(volumes) = &self.volumes {
            volumes.after_end(task).await;
        }
        self.empty_at_start.forget(task);
        self.payloads.release(task).map_err(local("release the secrets of"))?;
        if let Some(records) = &self.records {
            records.forget(task).map_err(local("forget"))?;
        }
        self.detach(task).await
    }

    /// Sends `signal` or else the container's stop signal, then SIGKILL after `grace`. Returns `None` if
    /// the container has no process.
    pub(crate) async fn stop_process(
        &self,
        task: TaskId,
        signal: Option<Signal>,
        grace: Duration,
    ) -> Result<Option<Exit>, ExecError> {
        match self.runtime.stop(task.as_str(), signal, grace).await {
            Err(Error::NotFound { .. }) => Ok(None),
            // A process that is stopped on request does not count as killed for lack of memory.
            ended => Ok(ended.map_err(|error| read("stop", error))?.map(|it| exit(it, None))),
        }
    }

    fn remove_files(&self, task: TaskId) -> Result<(), ExecError> {
        match std::fs::remove_dir_all(self.files.join(task.as_str())) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(local("remove the files of")(error))
            }
            _ => Ok(()),
        }
    }

    /// The files in `/etc` of a task's container.
    pub(super) async fn wanted_files(
        &self,
        task: &Task,
        config: &ContainerConfig,
        connected: Option<&Connected>,
    ) -> Result<Vec<(&'static str, String)>, ExecError> {
        let Some(spec) = task.spec().container() else { return Ok(Vec::new()) };
        let node = match (connected.and_then(|it| it.attached.gateway), &self.networks) {
            (Some(IpAddr::V4(gateway)), _) => gateway,
            (_, Some(networks)) if files::names_node(spec) => networks.gateway().await?,
            _ => Ipv4Addr::LOCALHOST,
        };
        Ok(files::wanted(spec, config.hostname.as_deref(), connected, node))
    }

    /// Gives a new container its network namespace, and writes its files in `/etc`.
    pub(super) async fn add_network(
        &self,
        task: &Task,
        config: &mut ContainerConfig,
        connected: Option<&Connected>,
    ) -> Result<(), ExecError> {
        let wanted = self.wanted_files(task, config, connected).await?;
        if !wanted.is_empty() {
            let written = files::write(&self.files.join(task.id.as_str()), &wanted);
            config.files = written.map_err(local("prepare"))?;
        }
        if let Some(connected) = connected {
            config.network = Network::Netns(connected.attached.netns.clone());
        }
        Ok(())
    }

    /// Starts a container that is connected, unless it runs. Returns 0 if its process has ended.
    pub(crate) async fn start_process(&self, task: TaskId) -> Result<Pid, ExecError> {
        started(self.runtime.start(task.as_str()).await)
    }

    async fn make(&self, task: &Task) -> Result<Prepared, ExecError> {
        let mut config = config::container(task, &self.node)?;
        let skipped = system_paths::skip_missing(task, &mut config);
        self.isolate_container(task, &mut config).await?;
        let field = "TaskTemplate";
        let spec = task.spec().container().ok_or(ExecError::Unsupported { field })?;
        self.join_primary(task, &mut config).await?;
        let images = self.images_for(task);
        // Compose never pulls at a restart, which could give a database another version.
        let keeps_build = has_compose_rules(&task.template.service_annotations)
            && !spec.is_pinned()
            && matches!(Box::pin(images.foreign_platform(&spec.image)).await, Ok(None));
        let outdated = if keeps_build {
            None
        } else {
            refresh_image(&images, &spec.image, &spec.pull.registry_auth).await
        };
        config.image = self.fetch(task, spec).await?;
        let payloads = self.payloads.files(task, &self.node)?;
        // Before the volumes: a folder among these files replaces a `VOLUME` of the image.
        config.files.extend(payloads.iter().cloned());
        if let Some(volumes) = &self.volumes {
            volumes.prepare(task, &mut config).await?;
        }
        let mut connected = None;
        if !task.spec().shares_network() {
            connected = self.attach(task).await?;
            self.add_network(task, &mut config, connected.as_ref()).await?;
        }
        config.files.retain(|file| payloads.iter().all(|it| it.target != file.target));
        config.files.extend(payloads);
        if task.template.is_proxy()
            && let Some(networks) = &self.networks
        {
            config.files.extend(networks.proxy_folders()?);
        }
        let attached = connected.map(|it| it.attached);
        self.create(task, spec, &config).await?;
        let unkept = self.unkept_data(&config).await?;
        let no_ipv6 = self.networks.as_ref().and_then(|it| it.proxy_warning(task));
        let hidden = self.hidden_files(task).await;
        let warnings = hidden.into_iter().chain(unkept).chain(outdated).chain(no_ipv6);
        let warnings = warnings.chain(skipped).collect();
        let image_id = self.runtime.image_id_of(task.id.as_str()).await;
        let image_id = image_id.map_err(|error| read("prepare", error))?;
        let image = self.runtime.image_config_of(task.id.as_str()).await;
        let image = image.map_err(|error| read("prepare", error))?;
        if spec.attached
            && let Some(volumes) = &self.volumes
        {
            volumes.refuse_second_server(task, &image).await?;
        }
        let image = image.metadata();
        // The proxy could not reach this task. It must not replace a task that serves.
        let routes = &task.template.service_annotations.fields.routes;
        if let Some(Err(error)) = routes.first().map(|it| it.port_among(&image.ports)) {
            return Err(ExecError::Spec { field: route::LABEL, why: error.with_advice() });
        }
        let ports = config::bound(task, attached.as_ref());
        Ok(Prepared { ports, warnings, image_id, image })
    }

    /// Warns of `VOLUME` paths in the image that have no mount: their data ends with the task.
    async fn unkept_data(
        &self,
        config: &ContainerConfig,
    ) -> Result<Option<TaskWarning>, ExecError> {
        let paths = self.runtime.image_volumes(config).await.map_err(|it| read("prepare", it))?;
        Ok(TaskWarning::of_unmounted(paths))
    }

    /// Warns of volumes that hide files which this version of the service has changed in its image.
    async fn hidden_files(&self, task: &Task) -> Vec<TaskWarning> {
        let service = &task.template.service_annotations.name;
        // `swarm run --like` gives each run a service of its own, which no deploy updates.
        if task.service().is_none() || task.spec().container().is_none_or(|it| it.attached) {
            return Vec::new();
        }
        let hidden =
            self.runtime.hidden_files(task.id.as_str(), service, task.spec_version()).await;
        let hidden = hidden.unwrap_or_else(|error| {
            warn!(task = %task.id, %error, "cannot compare the volumes with the image");
            Vec::new()
        });
        let warning = |HiddenFiles { volume, path }| TaskWarning::ImageFilesHidden { volume, path };
        hidden.into_iter().map(warning).collect()
    }

    /// Creates the container. If the image was removed since it was pulled, this pulls it again.
    async fn create(
        &self,
        task: &Task,
        spec: &ContainerSpec,
        config: &ContainerConfig,
    ) -> Result<(), ExecError> {
        let failed = |error| read("prepare", error);
        match self.runtime.create(config).await {
            Err(Error::ImageMissing { .. }) => {}
            made => return made.map_err(failed),
        }
        self.fetch(task, spec).await?;
        self.runtime.create(config).await.map_err(failed)
    }
}

impl Executor for Containerd {
    fn take_networks(&self, extent: Extent, changes: NetworkChanges, index: u64) {
        if let Some(networks) = &self.networks {
            networks.take(extent, changes, index);
        }
    }

    fn network_digests(&self) -> Vec<Vec<u8>> {
        self.networks.iter().flat_map(|networks| networks.digests()).collect()
    }

    fn take_payloads(&self, extent: Extent, changes: PayloadChanges) {
        self.payloads.take(extent, changes);
    }

    async fn prepare(&self, task: &Task) -> Result<Prepared, ExecError> {
        let made = match task.spec().runtime {
            TaskRuntime::Attachment(_) => self.connect(task).await.map(|()| Prepared::default()),
            TaskRuntime::Container(_) | TaskRuntime::Generic { .. } => self.make(task).await,
        };
        if made.as_ref().is_err_and(|error| !error.is_temporary()) {
            self.free(task.id).await?;
        }
        made
    }

    async fn start(&self, task: &Task) -> Result<Pid, ExecError> {
        if let TaskRuntime::Attachment(_) = task.spec().runtime {
            // Another program starts the container of an attachment.
            return Ok(0);
        }
        self.watch_primary(task).await?;
        let gives_up = |other: &str, target: &str| {
            self.volumes.as_ref().is_some_and(|it| it.gives_up(other, target, task))
        };
        if let Some(volumes) = &self.volumes {
            // The checks of the volumes must see the last write of the previous container.
            let free =
                self.runtime.await_storage(task.id.as_str(), &gives_up, WRITER_TIMEOUT).await;
            free.map_err(|error| read(START, error))?;
            volumes.before_start(task).await?;
        }
        if config::has_fixed_ports(task) {
            self.attach(task).await?;
        }
        self.note_empty_folders(task).await;
        started(self.runtime.start_after(task.id.as_str(), &gives_up).await)
    }

    async fn client_arrived(&self, task: TaskId) {
        self.runtime.client_arrived(task.as_str()).await;
    }

    async fn clients_left(&self, task: TaskId) {
        self.runtime.clients_left(task.as_str()).await;
    }

    async fn wait(&self, task: &Task) -> Result<Exit, ExecError> {
        if let TaskRuntime::Attachment(_) = task.spec().runtime {
            return self.disconnected(task.id).await;
        }
        // A restarted daemon replaces a kill switch that was killed. The managers handle an ended primary.
        let _ = self.watch_primary(task).await;
        let ended = self.runtime.wait(task.id.as_str()).await;
        let was_shut_down = self.runtime.was_shut_down(task.id.as_str()).await;
        if was_shut_down.map_err(|error| read("wait for", error))? {
            self.report_primary_first(task).await;
            return Err(ExecError::HostShutdown);
        }
        if !ended.as_ref().is_ok_and(|exit| exit.code == 0) {
            self.report_primary_first(task).await;
        }
        let ended = ended.map_err(|error| read("wait for", error))?;
        let out_of_memory = self.runtime.ran_out_of_memory(task.id.as_str()).await;
        Ok(exit(ended, out_of_memory))
    }

    async fn denied_mount(&self, task: &Task) -> Option<AccessFault> {
        self.access_fault(task).await
    }

    async fn release(&self, task: &Task, exit: Exit) -> Result<(), ExecError> {
        self.free(task.id).await?;
        if exit.code != 0
            && let Some(volumes) = &self.volumes
        {
            volumes.after_failure(task).await;
        }
        Ok(())
    }

    async fn can_restart(&self, task: &Task) -> bool {
        let is_of_cluster = self.volumes.is_some();
        let Ok(config) = config::container(task, &self.node) else { return false };
        // The end of a primary closes the network of its sidecars, and ends their other namespaces.
        is_of_cluster
            && self.sidecars(task.id).is_empty()
            && self.runtime.knows_process(task.id.as_str()).await.unwrap_or(false)
            && (task.lease().is_some()
                || !super::shared_storage::is_written(&self.runtime, &config.mounts).await)
    }

    async fn restart(&self, task: &Task, grace: Duration) -> Result<Pid, ExecError> {
        self.stop_process(task.id, None, grace).await?;
        self.allow_start(task.id).await?;
        self.start(task).await
    }

    async fn deregistered(&self, task: &Task) {
        self.stops.announce(task.id, task.spec().stop_time());
        // A sidecar serves at the addresses of its primary.
        let is_reached = !task.networks.is_empty() || task.spec().shares_network();
        if is_reached && let Some(networks) = &self.networks {
            networks.deregistered(task.meta.decided_version).await;
        }
        let delay = task.spec().container().map(|spec| spec.shutdown_delay);
        let drain = if task.template.is_routed() { proxy::DRAIN } else { Duration::ZERO };
        sleep(delay.unwrap_or_default().max(drain)).await;
        self.await_turn(task).await;
    }

    async fn check(&self, task: &Task) -> Result<Option<Check>, ExecError> {
        let Some(spec) = task.spec().container() else { return Ok(None) };
        let configured = spec.healthcheck.as_ref();
        if configured
            .is_some_and(|configured| configured.test.first().is_some_and(|kind| kind == "NONE"))
        {
            return Ok(None);
        }
        let image = self.runtime.image_config_of(task.id.as_str()).await;
        let image =
            image.map_err(|error| read("look for the image of", error))?.defaults().healthcheck;
        Ok(Check::of(configured, image.as_ref()))
    }

    async fn probe(&self, task: TaskId, command: &[String], limit: Duration) -> Probed {
        let config = ExecConfig { args: command.to_vec(), ..ExecConfig::default() };
        let probe = match self.runtime.probe(task.as_str(), &config, limit).await {
            Ok(probe) => probe,
            Err(error) => return Probed::Unasked { why: read("probe", error).in_full() },
        };
        let output = String::from_utf8_lossy(&probe.output).into_owned();
        match probe.end {
            ProbeEnd::Exited(0) => Probed::Passed { output },
            _ if is_due_to_freeze(probe.frozen, probe.elapsed) => {
                Probed::Unasked { why: "the container was frozen for a copy of its volumes".into() }
            }
            ProbeEnd::Exited(code) => {
                Probed::Failed { code: i32::try_from(code).unwrap_or(i32::MAX), output }
            }
            ProbeEnd::TimedOut => {
                let limit = limit.as_secs_f64();
                let output = format!("health check exceeded timeout ({limit} s)");
                Probed::Failed { code: TIMED_OUT, output }
            }
        }
    }

    async fn allows_extra_probes(&self, task: TaskId) -> bool {
        self.has_only_old_data(task).await
    }

    fn has_waited_for_pause(&self, task: TaskId, period: Duration) -> bool {
        let paused = self.volumes.as_ref().map(|it| it.paused_time(task, period));
        paused.is_some_and(|paused| !paused.is_zero() && is_due_to_freeze(paused, period))
    }

    async fn probe_port(&self, task: &Task, port: u16) -> Result<PortState, ExecError> {
        let field = "TaskTemplate.Networks";
        self.networks.as_ref().ok_or(ExecError::Unsupported { field })?.probe_port(task, port).await
    }

    async fn probe_scheme(&self, task: &Task, port: u16) -> Result<route::Scheme, ExecError> {
        let field = "TaskTemplate.Networks";
        let networks = self.networks.as_ref().ok_or(ExecError::Unsupported { field })?;
        networks.probe_scheme(task, port).await
    }

    async fn stop(&self, task: TaskId, grace: Duration) -> Result<Option<Exit>, ExecError> {
        let ended = self.stop_in_turn(task, grace).await?;
        self.free(task).await?;
        Ok(ended)
    }

    async fn reap(&self, task: TaskId) -> Result<(), ExecError> {
        self.runtime.reap(task.as_str()).await.map_err(|error| read("reap", error))
    }

    async fn remove(&self, task: TaskId) -> Result<(), ExecError> {
        // Concurrently, because deleting a link blocks for two RCU grace periods.
        let (removed, freed) = tokio::join!(self.runtime.remove(task.as_str()), self.free(task));
        removed.map_err(|error| read("remove", error))?;
        freed?;
        self.remove_files(task)
    }

    async fn found(&self) -> Result<Vec<Found>, ExecError> {
        let containers = self.runtime.containers().await;
        let containers = containers.map_err(|error| read("list", error))?;
        let is_task = |task: &TaskId| !self.others.as_ref().is_some_and(|it| it.has(*task));
        let ours = containers.into_iter().filter_map(|container| {
            let task = container.id.parse().ok().filter(is_task)?;
            Some(Found { task, grace: config::grace(&container.labels) })
        });
        let mut found: Vec<Found> = ours.collect();
        if let Some(networks) = &self.networks {
            for task in networks.attached().await? {
                // The managers may not have assigned the task of a new attachment yet.
                let is_new = self.records.as_ref().is_some_and(|it| it.of(task).is_some());
                if !is_new && is_task(&task) && found.iter().all(|found| found.task != task) {
                    // Swarm does not stop the container of an attachment, so it needs no grace
                    // period.
                    found.push(Found { task, grace: Duration::ZERO });
                }
            }
        }
        Ok(found)
    }
}

/// The result of a start; 0 if the process has already ended.
fn started(result: Result<Pid, Error>) -> Result<Pid, ExecError> {
    match result {
        Err(Error::AlreadyRan { .. }) => Ok(0),
        started => started.map_err(|error| read(START, error)),
    }
}

pub(super) fn exit(exit: swarm_runtime::Exit, out_of_memory: Option<OomCause>) -> Exit {
    let since = exit.at.duration_since(UNIX_EPOCH).unwrap_or_default();
    let at = i64::try_from(since.as_nanos()).ok().filter(|nanos| *nanos > 0).map(Timestamp);
    Exit { code: i32::try_from(exit.code).unwrap_or(i32::MAX), at, out_of_memory }
}

/// Whether a freeze explains the failure of a health check that took `elapsed`. Only a long freeze does, so
/// that frequent copies cannot mask a hang.
fn is_due_to_freeze(frozen: Duration, elapsed: Duration) -> bool {
    frozen >= elapsed / 2
}

#[cfg(test)]
mod tests;
