//! Rewrites submitted specs for a fork. It runs before labels become fields, and is idempotent.

use std::collections::BTreeMap;

use swarm_access::Caller;
use swarm_state::Snapshot;
use swarm_types::compose_labels::CONTAINER_NAME;
use swarm_types::defaults::SHARED_NAMES_LABEL;
use swarm_types::fork::{Fork, SOURCE_LABEL};
use swarm_types::names::NameRule;
use swarm_types::notice::{Notice, Notices};
use swarm_types::object::volume::is_copy_option;
use swarm_types::route;
use swarm_types::schedule::SCHEDULE_LABEL;
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::stack::{StackNetwork, StackSpec};
use swarm_types::spec::task::TaskRuntime;
use swarm_types::volume_names::{PLACEHOLDER, SLOT};

use super::names::Names;
use super::refusal::ForkRefusal;
use super::{copies, payloads};
use crate::facts::isolation::may_name;
use crate::facts::mounts::is_unmanaged;

/// Proxies that read these labels from the Docker API would give the fork the source's host names.
const PROXY_LABEL_PREFIXES: [&str; 2] = ["traefik.", "caddy"];

/// A placeholder in the name of a volume.
const SERVICE_NAME: &str = "{{.Service.Name}}";

/// Rewrites a deploy if its stack is a fork, or becomes one. Returns warnings.
pub(crate) fn rewrite_stack(
    view: &Snapshot,
    caller: &Caller,
    stack: &mut StackSpec,
) -> Result<Notices, ForkRefusal> {
    let requested = stack.data_from.as_ref().map(|it| &it.fork);
    let Some(fork) = requested.or_else(|| view.fork_of(&stack.name)).cloned() else {
        stack.services.iter().try_for_each(|it| refuse_record(&it.spec))?;
        return Ok(Notices::default());
    };
    let name = stack.name.clone();
    let mut rewrite = Rewrite::new(view, &name, &fork);
    if let Some(request) = &stack.data_from {
        rewrite.volumes = copies::check(view, &name, request)?;
    }
    rewrite.external_volumes = std::mem::take(&mut stack.external_volumes);
    stack.networks.iter_mut().for_each(|it| rewrite.network(it));
    if !stack.services.iter().any(|it| it.spec.task.has_fixed_address()) {
        stack.networks.iter_mut().for_each(|it| rewrite.subnet(it));
    }
    stack.services.iter_mut().try_for_each(|it| rewrite.service(&mut it.spec))?;
    rewrite.warnings.extend(payloads::rewrite(view, caller, rewrite.names, stack));
    Ok(rewrite.warnings)
}

/// Rewrites a single service if its stack is a fork. Returns warnings.
pub(crate) fn rewrite_service(
    view: &Snapshot,
    spec: &mut ServiceSpec,
) -> Result<Notices, ForkRefusal> {
    let stack = spec.annotations.labels.get(NAMESPACE_LABEL).cloned().unwrap_or_default();
    let Some(fork) = view.fork_of(&stack) else {
        return refuse_record(spec).map(|()| Notices::default());
    };
    let mut rewrite = Rewrite::new(view, &stack, fork);
    rewrite.service(spec)?;
    Ok(rewrite.warnings)
}

fn refuse_record(spec: &ServiceSpec) -> Result<(), ForkRefusal> {
    let mounts = spec.task.container().into_iter().flat_map(|it| &it.mounts);
    let of_volumes = mounts.filter_map(|it| it.volume.as_ref()).map(|it| &it.labels);
    if of_volumes.chain([&spec.annotations.labels]).any(|it| it.contains_key(SOURCE_LABEL)) {
        return Err(ForkRefusal::RecordOutsideFork { service: spec.annotations.name.to_owned() });
    }
    Ok(())
}

struct Rewrite<'a> {
    fork: &'a Fork,
    names: Names<'a>,
    /// The volumes that the fork has, or gets with this request.
    volumes: Vec<String>,
    external_volumes: Vec<String>,
    /// For each mounted volume, its name in the request.
    mounted: BTreeMap<String, String>,
    warnings: Notices,
}

impl<'a> Rewrite<'a> {
    fn new(view: &Snapshot, stack: &'a str, fork: &'a Fork) -> Self {
        let volumes = view.volumes_with_prefix(stack).filter(|it| it.stack == stack);
        Self {
            fork,
            names: Names { fork: stack, source: &fork.source },
            volumes: volumes.map(|it| it.name().to_owned()).collect(),
            external_volumes: Vec::new(),
            mounted: BTreeMap::new(),
            warnings: Notices::default(),
        }
    }

    fn network(&mut self, network: &mut StackNetwork) {
        let annotations = &mut network.spec.annotations;
        if std::mem::take(&mut network.is_external) {
            annotations.labels.insert(NAMESPACE_LABEL.to_owned(), self.names.fork.to_owned());
            self.warnings.push(Notice::about(&annotations.name, |name| {
                format!("the fork gets its own network in place of the external network {name}")
            }));
        }
        annotations.name = self.names.in_fork(&annotations.name);
        NameRule::Dns.relax(annotations);
    }

    /// The source has the subnet that the files name.
    fn subnet(&mut self, network: &mut StackNetwork) {
        if !network.spec.is_macvlan() && network.spec.ipam.take().is_some() {
            self.warnings.push(Notice::about(&network.spec.annotations.name, |name| {
                format!("network {name} gets a free subnet in place of the one in the files")
            }));
        }
    }

    fn service(&mut self, spec: &mut ServiceSpec) -> Result<(), ForkRefusal> {
        let name = &spec.annotations.name;
        let labels = &mut spec.annotations.labels;
        if !spec.endpoint.ports.is_empty() || labels.contains_key(route::LABEL) {
            self.warnings.push(Notice::about(name, |name| {
                format!(
                    "a fork has no published ports or routes: use `swarm port-forward {name} PORT`"
                )
            }));
        }
        if labels.contains_key(SCHEDULE_LABEL) {
            self.warnings.push(Notice::about(name, |name| {
                format!("a fork runs no schedules: start the job with `swarm service run {name}`")
            }));
        }
        let original = self.names.in_source(name);
        spec.endpoint.ports.clear();
        labels.retain(|key, _| !claims_name(key));
        self.fork.mark(labels);
        let TaskRuntime::Container(container) = &mut spec.task.runtime else { return Ok(()) };
        container.labels.retain(|key, _| !claims_name(key));
        // A volume with options keeps its name for the refusal that follows.
        let is_managed = |it: &&mut Mount| it.kind == MountKind::Volume && !is_unmanaged(it);
        container.mounts.iter_mut().filter(is_managed).try_for_each(|it| self.mount(it, &original))
    }

    /// `service` is the service's name in the source, after which the copied volume may be named.
    fn mount(&mut self, mount: &mut Mount, service: &str) -> Result<(), ForkRefusal> {
        if let Some(options) = &mut mount.volume {
            options.labels.retain(|key, _| !is_copy_option(key) && key != SOURCE_LABEL);
        }
        if mount.source.is_empty() {
            return Ok(());
        }
        let written = mount.source.replace(SERVICE_NAME, service);
        let own = self.names.in_fork(&written);
        let is_fixed = own != written || self.external_volumes.contains(&written);
        // Another placeholder would expand to a name that no copy has.
        let has_copy = !own.replace(SLOT, "").contains(PLACEHOLDER)
            && self.volumes.iter().any(|it| may_name(&own, it));
        if is_fixed && !has_copy {
            return Err(ForkRefusal::NoCopy {
                volume: written,
                origin: self.fork.source.to_owned(),
            });
        }
        let first = self.mounted.entry(own.clone()).or_insert_with(|| written.clone());
        if *first != written {
            return Err(ForkRefusal::NameClash { volume: first.clone(), other: written });
        }
        mount.source = own;
        Ok(())
    }
}

/// Whether a label gives its service a name outside of its stack.
fn claims_name(key: &str) -> bool {
    route::is_label(key)
        || [CONTAINER_NAME, SHARED_NAMES_LABEL].contains(&key)
        || PROXY_LABEL_PREFIXES.iter().any(|it| key.starts_with(it))
}
