//! Requirements of a task. They are read from its template once for all nodes.

use swarm_state::Snapshot;
use swarm_types::Template;
use swarm_types::spec::Driver;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::service::PublishMode;
use swarm_types::spec::task::{NetworkTarget, TaskSpec};

use super::constraint::Constraints;
use super::node_info::{Port, host_ports};
use crate::volumes::placement::{TaskVolumes, VolumeRule};

static NO_VOLUMES: TaskVolumes = TaskVolumes { mounts: Vec::new(), rule: VolumeRule::Any };

/// Requirements of a task.
pub(super) struct Requirements<'a> {
    /// Its template.
    pub(super) template: &'a Template,
    /// Constraints for its node.
    pub(super) constraints: Constraints,
    /// Fixed ports that it publishes on its node.
    pub(super) ports: Vec<Port>,
    /// Plug-ins that its node must have.
    pub(super) plugins: Vec<Needs<'a>>,
    /// Whether one of its networks is encrypted.
    pub(super) encrypted: bool,
    /// Its tracked volumes.
    pub(super) volumes: &'a TaskVolumes,
}

/// A required plug-in, in the form that nodes report.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Needs<'a> {
    /// `Volume`, `Network` or `Log`.
    pub(super) kind: &'static str,
    /// Its name.
    pub(super) name: &'a str,
}

impl<'a> Requirements<'a> {
    /// Reads a template. Volumes depend on the slot, so [`Self::with_volumes`] adds them.
    pub(super) fn of(template: &'a Template, view: &'a Snapshot) -> Self {
        Self {
            template,
            constraints: Constraints::read(&template.spec.placement.constraints),
            ports: host_ports(&template.endpoint.ports).collect(),
            plugins: plugins(&template.spec, view),
            encrypted: is_encrypted(template, view),
            volumes: &NO_VOLUMES,
        }
    }

    pub(super) fn with_volumes(self, volumes: &'a TaskVolumes) -> Self {
        Self { volumes, ..self }
    }
}

fn is_encrypted(template: &Template, view: &Snapshot) -> bool {
    let mut own = template.spec.networks.iter().filter_map(|network| match &network.target {
        NetworkTarget::Network(id) => view.network(id),
        NetworkTarget::Host | NetworkTarget::None => None,
    });
    let is_published = template.endpoint.ports.iter().any(|it| it.mode == PublishMode::Ingress);
    let proxy = view.proxy_network().filter(|_| template.is_routed());
    own.any(|network| network.spec.is_encrypted())
        || proxy.is_some_and(|network| network.spec.is_encrypted())
        || is_published && view.ingress().is_some_and(|network| network.spec.is_encrypted())
}

fn plugins<'a>(spec: &'a TaskSpec, view: &'a Snapshot) -> Vec<Needs<'a>> {
    let mounts = spec.container().map_or(&[][..], |container| &container.mounts);
    let volumes = mounts.iter().filter_map(volume_driver);
    let volumes = volumes.filter(|name| *name != "local").map(|name| ("Volume", name));
    let networks = spec.networks.iter().filter_map(|network| match &network.target {
        NetworkTarget::Network(id) => Some(view.network(id)?.spec.driver.name.as_str()),
        _ => None,
    });
    let networks = networks.map(|name| ("Network", name));
    let log = spec.log_driver.iter().map(|driver| driver.name.as_str());
    let log = log.filter(|name| *name != "none").map(|name| ("Log", name));
    let all = volumes.chain(networks).chain(log).filter(|(_, name)| !name.is_empty());
    all.map(|(kind, name)| Needs { kind, name }).collect()
}

fn volume_driver(mount: &Mount) -> Option<&str> {
    let options = mount.volume.as_ref().filter(|_| mount.kind == MountKind::Volume)?;
    options.driver.as_ref().map(|driver: &Driver| driver.name.as_str())
}
