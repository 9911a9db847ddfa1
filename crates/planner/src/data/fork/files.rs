//! Rewrites submitted specs for a fork. It runs before labels become fields, and is idempotent.

use std::collections::BTreeMap;
use std::path::Path;

use swarm_access::Caller;
use swarm_state::Snapshot;
use swarm_types::ClusterTime;
use swarm_types::compose_labels::CONTAINER_NAME;
use swarm_types::defaults::SHARED_NAMES_LABEL;
use swarm_types::fork::{EMPTY_LABEL, Fork, OUTBOUND_LABEL, SOURCE_LABEL};
use swarm_types::names::NameRule;
use swarm_types::notice::{Notice, Notices};
use swarm_types::object::volume::is_copy_option;
use swarm_types::route;
use swarm_types::schedule::SCHEDULE_LABEL;
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::spec::mount::{Mount, MountKind, VolumeOptions};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::stack::{StackNetwork, StackSpec};
use swarm_types::spec::task::TaskRuntime;
use swarm_types::volume_names::{PLACEHOLDER, SLOT, folder_volume_name};

use super::names::Names;
use super::refusal::ForkRefusal;
use super::{copies, current, payloads, routes};
use crate::data::policy::history::stack_revision;
use crate::facts::isolation::may_name;
use crate::facts::mounts::is_unmanaged;

/// Proxies that read these labels from the Docker API would give the fork the source's host names.
const PROXY_LABEL_PREFIXES: [&str; 2] = ["traefik.", "caddy"];

/// Only the managers write these on a volume.
const RECORD_LABELS: [&str; 3] = [SOURCE_LABEL, OUTBOUND_LABEL, EMPTY_LABEL];

/// A placeholder in the name of a volume.
pub(crate) const SERVICE_NAME: &str = "{{.Service.Name}}";

/// Rewrites a deploy if its stack is a fork, or becomes one. Returns warnings.
pub(crate) fn rewrite_stack(
    view: &Snapshot,
    caller: &Caller,
    stack: &mut StackSpec,
    now: ClusterTime,
) -> Result<Notices, ForkRefusal> {
    // The current data belongs to the source's current secrets and images.
    if let Some(request) = &mut stack.data_from
        && request.wants_current_data()
    {
        request.taken_at = now.wall(view.clock_ahead());
        request.revision = stack_revision(view, &request.fork.source);
    }
    let requested = stack.data_from.as_ref().map(|it| &it.fork);
    // The first deploy asks for the fork with `--data-from`. Later deploys find it in the state.
    let Some(fork) = requested.or_else(|| view.fork_of(&stack.name)).cloned() else {
        if stack.fork_routes.is_some() {
            return Err(ForkRefusal::RouteOutsideFork { stack: stack.name.clone() });
        }
        for service in &stack.services {
            refuse_fork_label(&service.spec)?;
        }
        return Ok(Notices::default());
    };
    let name = stack.name.clone();
    let mut rewrite = Rewrite::new(view, &name, &fork);
    if let Some(request) = &stack.data_from {
        rewrite.volumes = copies::check(view, &name, request)?;
    }
    if let Some(request) = &stack.fork_routes {
        routes::check(view, stack, &fork, request)?;
    }
    rewrite.external_volumes = std::mem::take(&mut stack.external_volumes);
    for network in &mut stack.networks {
        rewrite.network(network);
    }
    // The source already uses the subnets in the files, so they are dropped, unless a service has a fixed address
    // that needs them.
    if !stack.services.iter().any(|service| service.spec.task.has_fixed_address()) {
        for network in &mut stack.networks {
            rewrite.subnet(network);
        }
    }
    for service in &mut stack.services {
        let files = &service.spec.annotations;
        let route = match &stack.fork_routes {
            Some(request) => routes::requested(request, files),
            None => routes::stored(view, &name, &files.name),
        };
        rewrite.service(&mut service.spec, route)?;
    }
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
        refuse_fork_label(spec)?;
        return Ok(Notices::default());
    };
    let mut rewrite = Rewrite::new(view, &stack, fork);
    let route = routes::stored(view, &stack, &spec.annotations.name);
    rewrite.service(spec, route)?;
    Ok(rewrite.warnings)
}

/// Refuses a service outside of a fork that has the fork label, on itself or on a volume.
fn refuse_fork_label(spec: &ServiceSpec) -> Result<(), ForkRefusal> {
    let mounts = spec.task.container().into_iter().flat_map(|it| &it.mounts);
    let mut volumes = mounts.filter_map(|mount| mount.volume.as_ref());
    let marks_volume = volumes.any(|volume| volume.labels.contains_key(SOURCE_LABEL));
    if marks_volume || spec.annotations.labels.contains_key(SOURCE_LABEL) {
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

    /// Gives a network its name in the fork. An external network becomes one of the fork's own.
    fn network(&mut self, network: &mut StackNetwork) {
        let annotations = &mut network.spec.annotations;
        if std::mem::take(&mut network.is_external) {
            annotations.labels.insert(NAMESPACE_LABEL.to_owned(), self.names.fork.to_owned());
            self.warnings.push(Notice::about(&annotations.name, |name| {
                format!("the fork gets its own network in place of the external network {name}")
            }));
        }
        annotations.name = self.names.in_fork(&annotations.name);
        annotations.labels.insert(SOURCE_LABEL.to_owned(), self.fork.source.clone());
        NameRule::Dns.relax(annotations);
    }

    /// Drops the subnet that the files name, because the source uses it. A macvlan network keeps its subnet.
    fn subnet(&mut self, network: &mut StackNetwork) {
        if !network.spec.is_macvlan() && network.spec.ipam.take().is_some() {
            self.warnings.push(Notice::about(&network.spec.annotations.name, |name| {
                format!("network {name} gets a free subnet in place of the one in the files")
            }));
        }
    }

    /// Marks a service as part of the fork, drops the ports and names that the source has, and makes it mount
    /// the fork's volumes. `route` has the labels of its own routes, which replace those in the spec.
    fn service(
        &mut self,
        spec: &mut ServiceSpec,
        route: BTreeMap<String, String>,
    ) -> Result<(), ForkRefusal> {
        let name = &spec.annotations.name;
        let labels = &mut spec.annotations.labels;
        if let Some(addresses) = route.get(route::LABEL) {
            if routes::among(labels) != route || !spec.endpoint.ports.is_empty() {
                self.warnings.push(Notice::about(name, |name| {
                    format!(
                        "service {name} is served only at {addresses}: in a fork, only `swarm up \
                         --route` and `--no-route` change that"
                    )
                }));
            }
        } else if !spec.endpoint.ports.is_empty() || labels.contains_key(route::LABEL) {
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
        let name_in_source = self.names.in_source(name);
        spec.endpoint.ports.clear();
        labels.retain(|key, _| !claims_name(key) && !is_copy_option(key));
        labels.extend(route);
        self.fork.mark(labels);
        let TaskRuntime::Container(container) = &mut spec.task.runtime else { return Ok(()) };
        container.labels.retain(|key, _| !claims_name(key));
        for mount in &mut container.mounts {
            self.replace_bind(mount);
            // A volume with driver options, as for NFS, has no copy. It is refused later, and keeps its name so
            // that the user recognizes it in the error.
            if mount.kind == MountKind::Volume && !is_unmanaged(mount) {
                self.mount(mount, &name_in_source)?;
            }
        }
        Ok(())
    }

    /// Turns a bind into a mount of the fork's copy of that host folder, or of one that contains it. Any other
    /// bind stays, and is refused later as host access.
    fn replace_bind(&self, mount: &mut Mount) {
        let Some(path) = current::bound_folder(mount) else { return };
        for folder in Path::new(&path).ancestors() {
            let copy = folder_volume_name(self.names.fork, &folder.to_string_lossy());
            if !self.volumes.contains(&copy) {
                continue;
            }
            let Ok(part) = Path::new(&path).strip_prefix(folder) else { continue };
            let subpath = part.to_string_lossy().into_owned();
            mount.kind = MountKind::Volume;
            mount.source = copy;
            mount.bind = None;
            // A bind never gets the image's files, even if it is empty.
            mount.volume =
                Some(VolumeOptions { no_copy: true, subpath, ..VolumeOptions::default() });
            return;
        }
    }

    /// Makes a mount use the fork's volume, without the options that would copy it elsewhere.
    ///
    /// `service` is the service's name in the source, after which the copied volume may be named.
    fn mount(&mut self, mount: &mut Mount, service: &str) -> Result<(), ForkRefusal> {
        if let Some(options) = &mut mount.volume {
            options
                .labels
                .retain(|key, _| !is_copy_option(key) && !RECORD_LABELS.contains(&key.as_str()));
        }
        // An anonymous volume has no name to translate.
        if mount.source.is_empty() {
            return Ok(());
        }
        let requested = mount.source.replace(SERVICE_NAME, service);
        let in_fork = self.names.in_fork(&requested);
        // The files name a fixed or external volume, not one derived from the fork's name. Such a volume is meant
        // to have data already, so the fork must not start with an empty one.
        let needs_copy = in_fork != requested || self.external_volumes.contains(&requested);
        if needs_copy && !self.has_copy(&in_fork) {
            return Err(ForkRefusal::NoCopy {
                volume: requested,
                origin: self.fork.source.to_owned(),
            });
        }
        let first_requested =
            self.mounted.entry(in_fork.clone()).or_insert_with(|| requested.clone());
        // Two volumes of the files would become the same one in the fork.
        if *first_requested != requested {
            return Err(ForkRefusal::NameClash {
                volume: first_requested.clone(),
                other: requested,
            });
        }
        mount.source = in_fork;
        Ok(())
    }

    /// Whether the fork has a volume of that name, which may contain the slot placeholder.
    fn has_copy(&self, name: &str) -> bool {
        // Another placeholder would expand to a name that no copy has.
        if name.replace(SLOT, "").contains(PLACEHOLDER) {
            return false;
        }
        self.volumes.iter().any(|volume| may_name(name, volume))
    }
}

/// Whether a label gives its service a name outside of its stack.
fn claims_name(key: &str) -> bool {
    route::is_label(key)
        || [CONTAINER_NAME, SHARED_NAMES_LABEL].contains(&key)
        || PROXY_LABEL_PREFIXES.iter().any(|it| key.starts_with(it))
}
