//! Creates and updates the objects of a stack according to its compose files.

use std::collections::{BTreeMap, BTreeSet};

use futures::stream::{self, StreamExt, TryStreamExt};
use swarm_compose::{IMAGE_LABEL, Ids, MissingObject, Object, ServiceChange, Stack, change};
use swarm_types::object::volume::VolumeScope;
use swarm_types::spec::Annotations;
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{Config, IdSource, Network, NetworkId, Secret, Sensitive, Service, ServiceId};

use super::order::{completions, in_order, postpone_ports};
use super::{StackError, StackStep, conflicts, ended, is_of, volumes, without_repeats};
use crate::payload::Payload;
use crate::{Client, Consistency, ResolveImage, TaskFilter, VolumeState};

/// Maximum number of parallel requests to registries.
const LOOKUPS: usize = 16;

/// Options of a deployment.
#[derive(Clone, Debug, Default)]
pub struct Deployment {
    /// Removes services of the stack that are missing in its files. Services with an inactive
    /// profile stay.
    pub prune: bool,
    /// When to look up the digests of images.
    pub resolve: ResolveImage,
    /// Logins for registries, by the image name in the files. The format is that of
    /// [`Client::pull_image`].
    pub logins: BTreeMap<String, Sensitive>,
    /// Stores the logins with the services, so that each node can pull the images.
    pub with_registry_auth: bool,
    /// Starts ended services again, as `docker compose up` does.
    pub run_ended: bool,
    /// Only reports the steps of the deployment.
    pub dry_run: bool,
}

/// A service of a deployed stack.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Deployed {
    /// The service.
    pub service: Service,
    /// Whether the deployment created or changed it.
    pub is_changed: bool,
    /// Whether it must complete, because another service waits for that.
    pub ends: bool,
}

type Told<'a> = &'a mut dyn FnMut(StackStep);

impl Client {
    /// Creates the missing objects of a stack, and updates changed ones. `told` receives each step.
    /// Unchanged services are not touched.
    ///
    /// # Errors
    ///
    /// [`StackError`] names the failed step. Earlier steps are not undone.
    pub async fn deploy_stack(
        &self,
        mut stack: Stack,
        how: &Deployment,
        told: impl FnMut(StackStep),
    ) -> Result<Vec<Deployed>, StackError> {
        let told: Told<'_> = &mut without_repeats(told);
        self.leave_out_forbidden(&mut stack, told).await?;
        let ids = Ids {
            networks: self.deploy_networks(&stack, how.dry_run, told).await?,
            secrets: self.deploy_payloads::<Secret>(&stack.secrets, how.dry_run, told).await?,
            configs: self.deploy_payloads::<Config>(&stack.configs, how.dry_run, told).await?,
        };
        let present = self.stack_services(&stack.name).await;
        let present: BTreeMap<String, Service> = present
            .map_err(StackError::at("list services"))?
            .into_iter()
            .map(|row| (row.service.spec.annotations.name.clone(), row.service))
            .collect();
        let ended = if how.run_ended { self.ended(&present).await? } else { BTreeSet::new() };
        let mut specs = Vec::new();
        for service in &stack.services {
            let missing = |it: MissingObject| StackError::Missing { kind: it.kind, name: it.name };
            let present = present.get(&service.spec.annotations.name).map(|it| &it.spec);
            specs.push(service.bind(&ids, present).map_err(missing)?);
        }
        self.label_volumes(&mut specs, &present).await?;
        if how.dry_run {
            let all = self.services(Consistency::Linearizable).await;
            let all = all.map_err(StackError::at("list services"))?.value;
            let all: Vec<Service> = all.into_iter().map(|row| row.service).collect();
            let is_pruned = |name: &str| how.prune && !stack.defines(name);
            conflicts::check_services(&stack.name, &specs, &all, is_pruned)?;
        }
        if how.prune {
            for (name, service) in present.iter().filter(|(name, _)| !stack.defines(name)) {
                told(StackStep::Remove("service", name.clone()));
                if how.dry_run {
                    continue;
                }
                let removed = self.remove_service(service.id).await;
                removed.map_err(StackError::at(format!("remove service {name}")))?;
            }
        }
        let awaited: BTreeSet<String> = specs.iter().flat_map(completions).collect();
        let specs = in_order(specs, &present);
        let (mut deployed, mut postponed) = (Vec::new(), Vec::new());
        let mut left: Vec<String> = specs.iter().map(|it| name(it).to_owned()).collect();
        for (mut spec, warning) in self.pinned(specs, &present, how).await? {
            warning.into_iter().for_each(|warning| told(StackStep::Warn(warning)));
            left.retain(|it| it != name(&spec));
            let service = present.get(name(&spec));
            let has_ended = service.is_some_and(|it| ended.contains(&it.id));
            if how.dry_run {
                let preview =
                    self.preview_service(service, planned(service, has_ended, spec)?).await;
                let preview = preview.map_err(StackError::at("look at the tasks"))?;
                told(StackStep::Preview(Box::new(preview)));
                continue;
            }
            let complete = postpone_ports(&mut spec, &left, &present);
            postponed.extend(complete.map(|spec| (deployed.len(), spec)));
            let ends = awaited.contains(name(&spec));
            let (service, is_changed) = self.deploy_service(service, has_ended, spec, told).await?;
            deployed.push(Deployed { service, is_changed, ends });
        }
        for (index, spec) in postponed {
            let deployed = &mut deployed[index];
            let present = Some(&deployed.service);
            let (service, is_changed) = self.deploy_service(present, false, spec, told).await?;
            (deployed.service, deployed.is_changed) = (service, deployed.is_changed || is_changed);
        }
        if !how.dry_run {
            let is_own = |it: &Annotations| it.stack() == stack.name;
            let removed = self.remove_old_versions::<Secret>(is_own).await;
            removed.map_err(StackError::at("remove old versions of secrets"))?;
            let removed = self.remove_old_versions::<Config>(is_own).await;
            removed.map_err(StackError::at("remove old versions of configs"))?;
        }
        Ok(deployed)
    }

    /// Adds the labels of [`volumes`].
    async fn label_volumes(
        &self,
        specs: &mut [ServiceSpec],
        present: &BTreeMap<String, Service>,
    ) -> Result<(), StackError> {
        let mut per_node = volumes::of_global_services(specs);
        if !per_node.is_empty() {
            let tracked = self.cluster_volumes(Consistency::Linearizable).await;
            // The label would let a database start empty on another node. Without it, the managers
            // refuse the global service and say why.
            for it in tracked.map_err(StackError::at("list volumes"))?.value {
                if it.volume.scope == VolumeScope::Single && it.state != VolumeState::New {
                    per_node.remove(it.volume.name());
                }
            }
        }
        volumes::keep_rules(specs, present);
        volumes::label_per_node(specs, &per_node);
        volumes::label_groups(specs);
        Ok(())
    }

    /// Removes settings that no node allows. Docker ignores these settings in all stacks.
    async fn leave_out_forbidden(
        &self,
        stack: &mut Stack,
        told: Told<'_>,
    ) -> Result<(), StackError> {
        let containers = stack.services.iter().filter_map(|it| it.spec.task.container());
        if containers.flat_map(|it| it.restricted_settings()).next().is_none() {
            return Ok(());
        }
        let nodes = self.nodes(Consistency::Linearizable).await;
        let nodes = nodes.map_err(StackError::at("list nodes"))?.value;
        let allowed: BTreeSet<&str> =
            nodes.iter().flat_map(|node| &node.spec.allow).map(String::as_str).collect();
        let dropped = drop_forbidden(stack, &allowed);
        let first = nodes.iter().max_by_key(|node| node.spec.allow.len());
        if let Some(node) = first.filter(|_| !dropped.is_empty()) {
            told(StackStep::Warn(format!(
                "Ignoring unsupported options: {} (no node allows them; to allow them on {}, run \
                 `{}`)",
                Vec::from_iter(dropped.iter().copied()).join(", "),
                node.description.hostname,
                node.allow_command(dropped)
            )));
        }
        Ok(())
    }

    async fn deploy_networks(
        &self,
        stack: &Stack,
        dry_run: bool,
        told: Told<'_>,
    ) -> Result<BTreeMap<String, NetworkId>, StackError> {
        let all = self.networks(Consistency::Linearizable).await;
        let all = all.map_err(StackError::at("list networks"))?.value;
        let find = |name: &str| all.iter().find(|it| it.spec.annotations.name == name);
        let mut ids = BTreeMap::new();
        for network in &stack.networks {
            let (name, id) = match network {
                Object::External(name) => match find(name) {
                    Some(found) => (name, found.id),
                    None => {
                        return Err(StackError::Missing { kind: "network", name: name.clone() });
                    }
                },
                Object::Own(spec) => {
                    let name = &spec.annotations.name;
                    let own = find(name).filter(|it| is_of(&it.spec.annotations, &stack.name));
                    match own {
                        Some(found) => {
                            if differs(found, spec) {
                                told(StackStep::Warn(format!(
                                    "network {name} keeps its settings, which differ from the \
                                     file: remove the stack to change them"
                                )));
                            }
                            (name, found.id)
                        }
                        None if dry_run => {
                            conflicts::check_network(name, &all)?;
                            told(StackStep::Create("network", name.clone()));
                            (name, IdSource::system().draw())
                        }
                        None => {
                            told(StackStep::Create("network", name.clone()));
                            let created = self.create_network(spec).await;
                            let step = format!("create network {name}");
                            let created = created.map_err(StackError::at(step))?;
                            created.warnings.into_iter().for_each(|it| told(StackStep::Warn(it)));
                            (name, created.network.id)
                        }
                    }
                }
            };
            ids.insert(name.clone(), id);
        }
        Ok(ids)
    }

    /// Managers compare the data, because no call returns that of a secret. If the data differs, they create
    /// a new version, which gets the name. The name of an object that is not part of the stack stays with its
    /// data.
    async fn deploy_payloads<T: Payload>(
        &self,
        objects: &[Object<T::Spec>],
        dry_run: bool,
        told: Told<'_>,
    ) -> Result<BTreeMap<String, T::Id>, StackError> {
        if objects.is_empty() {
            return Ok(BTreeMap::new());
        }
        let kind = T::KIND;
        let all = T::all(self).await.map_err(StackError::at(format!("list {kind}s")))?;
        let find = |name: &str| all.iter().find(|it| it.annotations().name == name);
        let missing = |name: &String| StackError::Missing { kind, name: name.clone() };
        let mut ids = BTreeMap::new();
        for object in objects {
            let (name, id) = match object {
                Object::External(name) => (name, find(name).ok_or_else(|| missing(name))?.id()),
                Object::Own(spec) => {
                    let wanted = T::annotations_of(spec);
                    let name = &wanted.name;
                    let failed = || StackError::at(format!("write {kind} {name}"));
                    let (next, step) = match find(name) {
                        None if dry_run => (None, Some(StackStep::Create(kind, name.clone()))),
                        None => {
                            told(StackStep::Create(kind, name.clone()));
                            (Some(T::create(self, spec).await.map_err(failed())?), None)
                        }
                        Some(present) => {
                            if present.annotations().stack() != wanted.stack() {
                                let next = present.rotate(self, Some(spec), true).await;
                                let next = next.map_err(failed())?;
                                if next.is_none_or(|it| it.id() != present.id()) {
                                    return Err(StackError::Foreign { kind, name: name.clone() });
                                }
                            }
                            let next =
                                present.rotate(self, Some(spec), dry_run).await.map_err(failed())?;
                            let is_same = next.as_ref().is_some_and(|it| it.id() == present.id())
                                && present.annotations() == wanted;
                            let step = (!is_same).then(|| StackStep::Update(kind, name.clone()));
                            (next, step)
                        }
                    };
                    step.into_iter().for_each(&mut *told);
                    // A dry run does not create the object. A random id shows that services would get another one.
                    (name, next.map_or_else(|| IdSource::system().draw(), |it| it.id()))
                }
            };
            ids.insert(name.clone(), id);
        }
        Ok(ids)
    }

    /// Looks up the digests of all images in parallel, because a registry without an answer costs 3
    /// s. Returns the specs in the same order, each with an optional warning.
    async fn pinned(
        &self,
        specs: Vec<ServiceSpec>,
        present: &BTreeMap<String, Service>,
        how: &Deployment,
    ) -> Result<Vec<(ServiceSpec, Option<String>)>, StackError> {
        let pin = |mut spec: ServiceSpec| async move {
            let image = spec.annotations.labels.get(IMAGE_LABEL);
            let login = image.and_then(|image| how.logins.get(image)).cloned().unwrap_or_default();
            let stored = present.get(name(&spec)).map(|service| &service.spec);
            if let TaskRuntime::Container(container) = &mut spec.task.runtime
                && how.with_registry_auth
            {
                container.pull.registry_auth = login.clone();
            }
            let warning = self.pin_image(&mut spec, stored, how.resolve, &login).await;
            let warning = warning.map_err(StackError::at("look up the digests of images"))?;
            Ok((spec, warning))
        };
        stream::iter(specs.into_iter().map(pin)).buffered(LOOKUPS).try_collect().await
    }

    /// The services of a stack that have ended and will not restart on their own.
    async fn ended(
        &self,
        present: &BTreeMap<String, Service>,
    ) -> Result<BTreeSet<ServiceId>, StackError> {
        let all = present.values().filter(|service| !service.waits_for_schedule());
        let ids: Vec<ServiceId> = all.map(|service| service.id).collect();
        if ids.is_empty() {
            return Ok(BTreeSet::new());
        }
        let filter = TaskFilter { services: ids.clone(), ..TaskFilter::default() };
        let tasks = self.tasks(&filter, Consistency::Linearizable).await;
        let tasks = tasks.map_err(StackError::at("list tasks"))?.value;
        let has_ended = |id: &ServiceId| {
            let own = tasks.iter().filter(|task| task.service() == Some(*id));
            ended::has_ended(&own.collect::<Vec<_>>())
        };
        Ok(ids.into_iter().filter(has_ended).collect())
    }

    /// Updates a service if it differs from `spec`. If it `has_ended`, makes it run again. Returns
    /// whether it was changed.
    async fn deploy_service(
        &self,
        present: Option<&Service>,
        has_ended: bool,
        spec: ServiceSpec,
        told: Told<'_>,
    ) -> Result<(Service, bool), StackError> {
        let name = name(&spec).to_owned();
        let changed = match (planned(present, has_ended, spec)?, present) {
            (ServiceChange::Keep, Some(present)) => {
                return Ok((present.clone(), false));
            }
            (ServiceChange::Update(spec), Some(present)) => {
                let id: ServiceId = present.id;
                told(StackStep::Update("service", format!("{name} (id: {id})")));
                let updated = self.update_service(present, &spec).await;
                updated.map_err(StackError::at(format!("update service {name}")))?
            }
            (ServiceChange::Create(spec) | ServiceChange::Update(spec), _) => {
                told(StackStep::Create("service", name.clone()));
                let created = self.create_service(&spec).await;
                created.map_err(StackError::at(format!("create service {name}")))?
            }
            (ServiceChange::Keep, None) => unreachable!("a missing service is created"),
        };
        changed.warnings.into_iter().for_each(|warning| told(StackStep::Warn(warning)));
        Ok((changed.service, true))
    }
}

/// How a service changes that is deployed with `spec`, or that `has_ended` and has to run again.
fn planned(
    present: Option<&Service>,
    has_ended: bool,
    spec: ServiceSpec,
) -> Result<ServiceChange, StackError> {
    let name = name(&spec).to_owned();
    let change = change(present.map(|it| &it.spec), spec);
    let change = change.map_err(|source| StackError::Invalid { name, source })?;
    let Some(present) = present.filter(|_| has_ended) else { return Ok(change) };
    let mut again = match change {
        ServiceChange::Keep => present.spec.clone(),
        ServiceChange::Create(spec) | ServiceChange::Update(spec) => spec,
    };
    // Without this, an update that suits the present tasks would not run them again.
    again.task.force_update += 1;
    Ok(ServiceChange::Update(again))
}

fn name(spec: &ServiceSpec) -> &str {
    &spec.annotations.name
}

/// Whether a network differs from the file. The settings of a network cannot be changed.
fn differs(present: &Network, wanted: &NetworkSpec) -> bool {
    let wanted = swarm_types::validate(wanted.clone(), &mut IdSource::seeded(0));
    wanted.is_ok_and(|wanted| *wanted != present.spec)
}

/// Resets restricted settings that no node allows. Returns their names.
fn drop_forbidden(stack: &mut Stack, allowed: &BTreeSet<&str>) -> BTreeSet<&'static str> {
    let mut dropped = BTreeSet::new();
    for service in &mut stack.services {
        let TaskRuntime::Container(container) = &mut service.spec.task.runtime else { continue };
        dropped.extend(container.drop_restricted(|name| allowed.contains(name)));
    }
    dropped
}

#[cfg(test)]
mod tests {
    use swarm_compose::StackService;
    use swarm_types::spec::container::{ContainerSpec, Device};

    use super::*;

    #[test]
    fn settings_that_no_node_allows_are_left_out() {
        let container = ContainerSpec {
            privileged: true,
            devices: vec![Device::default()],
            pid: "host".to_owned(),
            ..Default::default()
        };
        let mut spec = ServiceSpec::default();
        spec.task.runtime = TaskRuntime::Container(Box::new(container));
        let service = StackService {
            spec,
            networks: Vec::new(),
            secrets: Vec::new(),
            configs: Vec::new(),
            uses_local_files: false,
            keeps_scale: false,
        };
        let mut stack = Stack {
            name: "shop".to_owned(),
            networks: Vec::new(),
            secrets: Vec::new(),
            configs: Vec::new(),
            services: vec![service],
            disabled: BTreeSet::new(),
            warnings: Vec::new(),
        };

        let dropped = drop_forbidden(&mut stack, &BTreeSet::from(["devices"]));

        assert_eq!(dropped, BTreeSet::from(["pid", "privileged"]));
        let container = stack.services[0].spec.task.container().unwrap();
        assert!(!container.privileged && container.pid.is_empty());
        assert_eq!(container.devices.len(), 1);
    }
}
