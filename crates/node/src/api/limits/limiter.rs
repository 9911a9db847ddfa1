//! Checks each call before the node's services get it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use prost::Message;
use swarm_agent::{AgentState, Containers};
use swarm_proto::v1::change_container_request::Change;
use swarm_proto::v1::{attach_request, exec_request, write_files_request};
use swarm_proto::{DecodeError, field, v1};
use swarm_state::Snapshot;
use swarm_types::defaults::{CONTAINED, CONTAINERS_LABEL};
use swarm_types::object::volume::{SCOPE_LABEL, is_volume_option};
use swarm_types::spec::container::{ContainerSpec, PullOptions};
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::stack::StackSpec;
use swarm_types::spec::task::{NetworkTarget, TaskRuntime, TaskSpec};
use swarm_types::{SecretId, ServiceId, TaskId};
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Request;

use super::calls::{Call, IMAGE_NAME, NEW_CONTENT, call};
use super::decide::{ContainerPolicy, Limits, Origin, Permission, Wish};
use super::first_message::Opened;
use crate::api::MAX_REQUEST;
use crate::view::View;

/// Checks the calls of one kind of clients.
#[derive(Clone, Debug)]
pub(in crate::api) struct Limiter {
    pub(in crate::api) policy: ContainerPolicy,
    pub(in crate::api) origin: Origin,
    /// Paths at which containers get the socket of Docker's API.
    pub(in crate::api) sockets: Arc<[PathBuf]>,
    pub(in crate::api) containers: Containers,
    pub(in crate::api) view: watch::Receiver<Option<View>>,
}

/// A container as far as limits depend on it.
struct Entered {
    labels: BTreeMap<String, String>,
    of_service: bool,
}

impl Limiter {
    /// Settings that tasks may use on this node. None while no manager answers.
    fn allowed(&self) -> Vec<String> {
        let view = self.view.borrow();
        let Some(member) = view.as_ref().and_then(|view| view.member.as_ref()) else {
            return Vec::new();
        };
        match &*member.agent.borrow() {
            AgentState::Connected { node: Some(node), .. } => node.spec.allow.clone(),
            _ => Vec::new(),
        }
    }

    fn check(&self, wish: Wish<'_>) -> Result<Permission, Status> {
        let (policy, origin, sockets) = (self.policy, self.origin, &*self.sockets);
        let permission = Limits { policy, origin, sockets, allowed: &self.allowed() }.check(wish);
        permission.map_err(|why| {
            tracing::info!(target: "swarm::audit", ?origin, why, "refused");
            Status::permission_denied(why)
        })
    }

    /// Returns the request, or the reason to refuse it. Labels the objects that a limited client
    /// creates.
    pub(super) async fn admit(&self, request: Request<Body>) -> Result<Request<Body>, Status> {
        let (policy, origin, sockets) = (self.policy, self.origin, &*self.sockets);
        let has_limits = !Limits { policy, origin, sockets, allowed: &self.allowed() }.are_none();
        match call(request.uri().path()) {
            // Also without limits: the containers that are made then lose their label.
            Call::UpdateService => self.update_service(request).await,
            _ if !has_limits => Ok(request),
            Call::Free => Ok(request),
            Call::OfHost(what) => self.check(Wish::OfHost(what)).map(|_| request),
            Call::CreateContainer => {
                let mut request = open::<v1::CreateContainerRequest>(request).await?;
                let task = task(request.message.spec.as_ref())?;
                let permission = self.check(Wish::Create(&task))?;
                if !request.message.network_of.is_empty() {
                    // Sharing a network counts as entering its container: the network may be the
                    // host's, and it exposes all ports on 127.0.0.1.
                    let other =
                        Entered { of_service: false, ..self.entered(&request.message.network_of)? };
                    self.enter(&other, false)?;
                }
                mark(request.message.spec.as_mut(), permission);
                Ok(request.close())
            }
            Call::ChangeContainer => {
                let request = open::<v1::ChangeContainerRequest>(request).await?;
                if let Some(Change::Start(_) | Change::Restart(_)) = &request.message.change {
                    self.check(Wish::Start)?;
                }
                Ok(request.close())
            }
            Call::AttachToContainer => {
                let request = open::<v1::AttachRequest>(request).await?;
                if let Some(attach_request::Part::Start(start)) = &request.message.part
                    && start.input
                {
                    self.enter(&self.entered(&start.container)?, false)?;
                }
                Ok(request.close())
            }
            Call::Exec => {
                let request = open::<v1::ExecRequest>(request).await?;
                if let Some(exec_request::Part::Start(start)) = &request.message.part {
                    self.enter(&self.entered(&start.task)?, start.privileged)?;
                }
                Ok(request.close())
            }
            Call::StatFile => self.within(request, |it: &v1::StatFileRequest| &it.container).await,
            Call::ReadFiles => {
                self.within(request, |it: &v1::ReadFilesRequest| &it.container).await
            }
            Call::FileChanges => {
                self.within(request, |it: &v1::FileChangesRequest| &it.container).await
            }
            Call::WriteFiles => self.within(request, written).await,
            Call::Commit => {
                let request = open::<v1::CommitRequest>(request).await?;
                if !request.message.name.is_empty() {
                    self.check(Wish::OfHost(IMAGE_NAME))?;
                }
                self.enter(&self.entered(&request.message.container)?, false)?;
                Ok(request.close())
            }
            Call::CreateService => {
                let mut request = open::<v1::CreateServiceRequest>(request).await?;
                let spec = request.message.spec.as_mut().and_then(|spec| spec.task.as_mut());
                let new = task(spec.as_deref())?;
                mark(spec, self.check_service(&new, None, &[])?);
                Ok(request.close())
            }
            Call::DeployStack => self.deploy_stack(request).await,
            Call::CreateVolume => {
                let mut request = open::<v1::CreateLocalVolumeRequest>(request).await?;
                if !request.message.options.is_empty() {
                    self.check(Wish::OfHost("a volume with options"))?;
                }
                if self.origin == Origin::Container {
                    label(&mut request.message.labels, true);
                }
                Ok(request.close())
            }
            Call::CreateSecret => {
                let mut request = open::<v1::CreateSecretRequest>(request).await?;
                let spec = request.message.spec.get_or_insert_default();
                if self.origin == Origin::Container {
                    label(&mut spec.annotations.get_or_insert_default().labels, true);
                }
                Ok(request.close())
            }
            Call::UpdateSecret => {
                let mut request = open::<v1::UpdateSecretRequest>(request).await?;
                let id: SecretId = field::id(&request.message.id, "id").map_err(unreadable)?;
                let spec = request.message.spec.get_or_insert_default();
                if self.origin == Origin::Container {
                    let labels = &mut spec.annotations.get_or_insert_default().labels;
                    label(labels, self.is_of_contained(id));
                }
                Ok(request.close())
            }
            Call::RotateSecret => {
                let mut request = open::<v1::RotateSecretRequest>(request).await?;
                let v1::RotateSecretRequest { id, spec, .. } = &mut request.message;
                let is_open = self.is_of_contained(field::id(id, "id").map_err(unreadable)?);
                if !is_open {
                    self.check(Wish::OfHost(NEW_CONTENT))?;
                }
                if let Some(spec) = spec.as_mut().filter(|_| self.origin == Origin::Container) {
                    label(&mut spec.annotations.get_or_insert_default().labels, is_open);
                }
                Ok(request.close())
            }
        }
    }

    async fn update_service(&self, request: Request<Body>) -> Result<Request<Body>, Status> {
        let mut request = open::<v1::UpdateServiceRequest>(request).await?;
        let id: ServiceId = field::id(&request.message.id, "id").map_err(unreadable)?;
        let spec = request.message.spec.as_mut().and_then(|spec| spec.task.as_mut());
        let new = task(spec.as_deref())?;
        mark(spec, self.check_service(&new, self.task_of(id).as_ref(), &[])?);
        Ok(request.close())
    }

    /// Checks the tasks of a service. `old` is the service before an update. `created` names the secrets
    /// that the same call creates.
    fn check_service(
        &self,
        new: &TaskSpec,
        old: Option<&TaskSpec>,
        created: &[&str],
    ) -> Result<Permission, Status> {
        match old {
            // A tool may scale a service that it did not create, because the container spec does not
            // change.
            Some(old) if is_same(old, new, |secret| self.is_of_contained(secret)) => {
                Ok(match old.container().and_then(value) {
                    Some(CONTAINED) => Permission::Limited(CONTAINED),
                    _ => Permission::Full,
                })
            }
            _ => {
                let permission = self.check(Wish::Service(new))?;
                if permission != Permission::Full || old.is_none() {
                    self.check_data(new, old, created)?;
                }
                Ok(permission)
            }
        }
    }

    /// Checks each object of a stack like the call that would write it alone.
    async fn deploy_stack(&self, request: Request<Body>) -> Result<Request<Body>, Status> {
        let mut request = open::<v1::DeployStackRequest>(request).await?;
        // Only managers serve this call.
        let Some(view) = self.snapshot() else {
            return self.check(Wish::OfHost("a deploy without a manager")).map(|_| request.close());
        };
        let message = request.message.stack.get_or_insert_default();
        let stack = StackSpec::try_from(message.clone()).map_err(unreadable)?;
        for spec in &stack.configs {
            if view.config_by_name(&spec.annotations.name).is_some_and(|it| it.spec != *spec) {
                self.check(Wish::OfHost(NEW_CONTENT))?;
            }
        }
        let mut created = Vec::new();
        for (spec, sent) in stack.secrets.iter().zip(&mut message.secrets) {
            let present = view.secret_by_name(&spec.annotations.name);
            created.extend(present.is_none().then_some(spec.annotations.name.as_str()));
            let is_open = present.is_none_or(|it| self.is_of_contained(it.id));
            if !is_open {
                self.check(Wish::OfHost(NEW_CONTENT))?;
            }
            if self.origin == Origin::Container {
                label(&mut sent.annotations.get_or_insert_default().labels, is_open);
            }
        }
        for (service, sent) in stack.services.iter().zip(&mut message.services) {
            let old = view.service_by_name(&service.spec.annotations.name);
            let new = bound(&view, &stack, service.spec.task.clone());
            let permission = self.check_service(&new, old.map(|it| &it.spec.task), &created)?;
            mark(sent.spec.as_mut().and_then(|spec| spec.task.as_mut()), permission);
        }
        Ok(request.close())
    }

    /// Checks a call whose first message names the container that it reaches into.
    async fn within<T: Message + Default>(
        &self,
        request: Request<Body>,
        container: impl for<'a> Fn(&'a T) -> &'a [u8],
    ) -> Result<Request<Body>, Status> {
        let request = open::<T>(request).await?;
        self.enter(&self.entered(container(&request.message))?, false)?;
        Ok(request.close())
    }

    /// Checks that a service of a client in a container gets no secrets and files of other services. `old` is
    /// the service before an update. Nodes check the volumes that they have already.
    fn check_data(
        &self,
        new: &TaskSpec,
        old: Option<&TaskSpec>,
        created: &[&str],
    ) -> Result<(), Status> {
        let Some(container) = new.container() else { return Ok(()) };
        for secret in &container.secrets {
            if !self.is_of_contained(secret.id) && !created.contains(&secret.name.as_str()) {
                let what = format!("secret {}, which was made on the host,", secret.name);
                self.check(Wish::OfHost(&what))?;
            }
        }
        // These labels also apply to a volume from the host, and can run a command in its service.
        let options = |it: &ContainerSpec| -> Vec<(String, String, String)> {
            let labels =
                it.mounts.iter().filter_map(|it| Some((&it.source, &it.volume.as_ref()?.labels)));
            let labels = labels.flat_map(|(name, labels)| labels.iter().map(move |it| (name, it)));
            let options =
                labels.filter(|(_, (key, _))| is_volume_option(key) && *key != SCOPE_LABEL);
            options.map(|(name, (key, value))| (name.clone(), key.clone(), value.clone())).collect()
        };
        let known = old.and_then(TaskSpec::container).map(options).unwrap_or_default();
        if let Some((_, key, _)) = options(container).into_iter().find(|it| !known.contains(it)) {
            self.check(Wish::OfHost(&format!("the volume label {key}")))?;
        }
        let old = old.and_then(TaskSpec::container).filter(|old| value(old) != Some(CONTAINED));
        let is_volume = |mount: &&Mount| mount.kind == MountKind::Volume;
        for mount in old.into_iter().flat_map(|old| &old.mounts).filter(is_volume) {
            if container.mounts.iter().any(|new| new.source == mount.source) {
                let what = format!("volume {} of a service from the host", mount.source);
                self.check(Wish::OfHost(&what))?;
            }
        }
        Ok(())
    }

    /// Whether a client in a container made the secret.
    fn is_of_contained(&self, secret: SecretId) -> bool {
        let Some(snapshot) = self.snapshot() else { return false };
        let labels = snapshot.secret(&secret).map(|secret| &secret.spec.annotations.labels);
        labels.and_then(|it| it.get(CONTAINERS_LABEL)).is_some_and(|value| value == CONTAINED)
    }

    /// Checks a client that reaches into a container.
    fn enter(&self, container: &Entered, privileged: bool) -> Result<(), Status> {
        let Entered { labels, of_service } = container;
        self.check(Wish::Enter { labels, of_service: *of_service, privileged }).map(drop)
    }

    fn entered(&self, container: &[u8]) -> Result<Entered, Status> {
        let id: TaskId = field::id(container, "container").map_err(unreadable)?;
        let missing = || Status::not_found(format!("no such container: {id}"));
        self.container(id).ok_or_else(missing)
    }

    /// Finds a container of this node. A manager also finds containers of other nodes.
    fn container(&self, id: TaskId) -> Option<Entered> {
        let labels = |task: &TaskSpec| task.container().map(|it| it.labels.clone());
        if let Some(spec) = self.containers.spec(id) {
            return Some(Entered { labels: labels(&spec)?, of_service: false });
        }
        let view = self.view.borrow();
        let member = &view.as_ref()?.member.as_ref()?.parts;
        let here = member.tasks.borrow().get(&id).and_then(|local| labels(local.task.spec()));
        let anywhere = || labels(member.manager.as_ref()?.raft().snapshot().task(&id)?.spec());
        Some(Entered { labels: here.or_else(anywhere)?, of_service: true })
    }

    fn task_of(&self, service: ServiceId) -> Option<TaskSpec> {
        self.snapshot()?.service(&service).map(|service| service.spec.task.clone())
    }

    /// The state of the swarm, on a manager.
    fn snapshot(&self) -> Option<Snapshot> {
        Some(self.view.borrow().as_ref()?.manager()?.raft().snapshot())
    }
}

async fn open<T: Message + Default>(request: Request<Body>) -> Result<Opened<T>, Status> {
    Opened::read(request, MAX_REQUEST).await
}

fn unreadable(error: DecodeError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn task(spec: Option<&v1::TaskSpec>) -> Result<TaskSpec, Status> {
    TaskSpec::try_from(spec.cloned().unwrap_or_default()).map_err(unreadable)
}

/// The task of a stack's service with the ids that the managers will give its references.
fn bound(view: &Snapshot, stack: &StackSpec, mut task: TaskSpec) -> TaskSpec {
    for network in &mut task.networks {
        let NetworkTarget::Network(id) = &mut network.target else { continue };
        let named = stack.networks.iter().rfind(|it| it.id == *id);
        let found = named.and_then(|it| view.network_by_name(&it.spec.annotations.name));
        *id = found.map_or(*id, |it| it.id);
    }
    let TaskRuntime::Container(container) = &mut task.runtime else { return task };
    for config in &mut container.configs {
        config.id = view.config_by_name(&config.name).map_or(config.id, |it| it.id);
    }
    for secret in &mut container.secrets {
        secret.id = view.secret_by_name(&secret.name).map_or(secret.id, |it| it.id);
    }
    task
}

/// The container that files are written to.
fn written(request: &v1::WriteFilesRequest) -> &[u8] {
    match &request.part {
        Some(write_files_request::Part::Header(header)) => &header.container,
        _ => &[],
    }
}

/// Gives the containers of a spec the label for limits, or takes it away: the client cannot choose it.
fn mark(spec: Option<&mut v1::TaskSpec>, permission: Permission) {
    let runtime = spec.and_then(|spec| spec.runtime.as_mut()).and_then(|it| it.runtime.as_mut());
    let Some(v1::task_runtime::Runtime::Container(container)) = runtime else { return };
    container.labels.remove(CONTAINERS_LABEL);
    if let Permission::Limited(value) = permission {
        container.labels.insert(CONTAINERS_LABEL.to_owned(), value.to_owned());
    }
}

/// Sets or removes the label that marks a volume or secret as created by a client in a container.
fn label(labels: &mut BTreeMap<String, String>, is_of_contained: bool) {
    labels.remove(CONTAINERS_LABEL);
    if is_of_contained {
        labels.insert(CONTAINERS_LABEL.to_owned(), CONTAINED.to_owned());
    }
}

/// The label for limits of a container.
fn value(container: &ContainerSpec) -> Option<&str> {
    container.labels.get(CONTAINERS_LABEL).map(String::as_str)
}

/// Whether an update leaves the containers of a service as they are, or only starts them again. They may get other
/// versions of secrets that are open to clients in containers.
fn is_same(old: &TaskSpec, new: &TaskSpec, is_open: impl Fn(SecretId) -> bool) -> bool {
    let [old, mut new] = [old, new].map(|task| {
        let mut task = TaskSpec { force_update: 0, ..task.clone() };
        if let TaskRuntime::Container(container) = &mut task.runtime {
            container.pull = PullOptions::default();
            container.labels.remove(CONTAINERS_LABEL);
        }
        task
    });
    if let (Some(old), TaskRuntime::Container(new)) = (old.container(), &mut new.runtime) {
        for (old, new) in old.secrets.iter().zip(&mut new.secrets) {
            if old.name == new.name && is_open(old.id) && is_open(new.id) {
                new.id = old.id;
            }
        }
    }
    old == new
}
