//! Requirements of a task. They are read from its template once for all nodes.

use std::cell::OnceCell;

use swarm_proto::levels::level_of;
use swarm_state::Snapshot;
use swarm_types::spec::Driver;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::service::PublishMode;
use swarm_types::spec::task::{NetworkTarget, TaskSpec};
use swarm_types::{LEVEL, Network, Node, ObjectId, Template};

use super::node_info::{Port, host_ports};
use super::volume_rule::{TaskVolumes, VolumeRule};
use crate::facts::constraint::Constraints;

static NO_VOLUMES: TaskVolumes = TaskVolumes { mounts: Vec::new(), rule: VolumeRule::Any };

/// Requirements of a task.
pub(crate) struct Requirements<'a> {
    /// Its template.
    pub(crate) template: &'a Template,
    /// Constraints for its node.
    pub(crate) constraints: Constraints,
    /// Fixed ports that it publishes on its node.
    pub(crate) ports: Vec<Port>,
    /// Plug-ins that its node must have.
    pub(crate) plugins: Vec<Needs<'a>>,
    /// Whether one of its networks is encrypted.
    pub(crate) encrypted: bool,
    /// Its tracked volumes.
    pub(crate) volumes: &'a TaskVolumes,
    view: &'a Snapshot,
    /// Computed lazily: only older nodes need the level, and computing it encodes the template.
    level: OnceCell<u32>,
}

/// A required plug-in, in the form that nodes report.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Needs<'a> {
    /// `Volume`, `Network` or `Log`.
    pub(crate) kind: &'static str,
    /// Its name.
    pub(crate) name: &'a str,
}

impl<'a> Requirements<'a> {
    /// Reads a template. Volumes depend on the slot, so [`Self::with_volumes`] adds them.
    pub(crate) fn of(template: &'a Template, view: &'a Snapshot) -> Self {
        Self {
            template,
            constraints: Constraints::read(&template.spec.placement.constraints),
            ports: host_ports(&template.endpoint.ports).collect(),
            plugins: plugins(&template.spec, view),
            encrypted: networks(template, view).any(Network::is_encrypted),
            volumes: &NO_VOLUMES,
            view,
            level: OnceCell::new(),
        }
    }

    pub(crate) fn with_volumes(self, volumes: &'a TaskVolumes) -> Self {
        Self { volumes, ..self }
    }

    /// Whether the node's version knows all settings of the task.
    pub(crate) fn is_known_to(&self, node: &Node) -> bool {
        // A node's level numbers the settings that its version knows. `LEVEL` is that of this manager.
        let level = node.description.level;
        // The node has not reported its level (0), or is as new as this manager.
        if level == 0 || level >= LEVEL {
            return true;
        }
        self.level() <= level
    }

    /// The lowest feature level that a node needs to know all settings of the template, and of its
    /// networks, secrets and configs.
    pub(crate) fn level(&self) -> u32 {
        *self.level.get_or_init(|| {
            let networks = networks(self.template, self.view).map(|it| level_of(&it.spec));
            let payloads = self.template.spec.payloads().filter_map(|id| match id {
                ObjectId::Secret(id) => Some(level_of(&self.view.secret(&id)?.spec)),
                ObjectId::Config(id) => Some(level_of(&self.view.config(&id)?.spec)),
                _ => None,
            });
            networks.chain(payloads).fold(level_of(self.template), u32::max)
        })
    }
}

/// All networks of the cluster that the task joins.
fn networks<'a>(template: &'a Template, view: &'a Snapshot) -> impl Iterator<Item = &'a Network> {
    let own = template.spec.networks.iter().filter_map(|network| match &network.target {
        NetworkTarget::Network(id) => view.network(id),
        NetworkTarget::Host | NetworkTarget::None => None,
    });
    let is_published = template.endpoint.ports.iter().any(|it| it.mode == PublishMode::Ingress);
    let proxy = if template.is_routed() { view.proxy_network() } else { None };
    let ingress = if is_published { view.ingress() } else { None };
    own.chain(proxy).chain(ingress).map(AsRef::as_ref)
}

/// The volume, network and log drivers that a spec names. An empty name stands for the default driver.
fn plugins<'a>(spec: &'a TaskSpec, view: &'a Snapshot) -> Vec<Needs<'a>> {
    let mut plugins = Vec::new();
    let mut require = |kind: &'static str, name: &'a str| {
        if !name.is_empty() {
            plugins.push(Needs { kind, name });
        }
    };
    let mounts = spec.container().map_or(&[][..], |container| &container.mounts);
    for driver in mounts.iter().filter_map(volume_driver) {
        // Every node has local volumes.
        if driver != "local" {
            require("Volume", driver);
        }
    }
    for attachment in &spec.networks {
        if let NetworkTarget::Network(id) = &attachment.target
            && let Some(network) = view.network(id)
        {
            require("Network", network.spec.driver.name.as_str());
        }
    }
    // `none` turns logging off, and needs no plug-in.
    if let Some(driver) = &spec.log_driver
        && driver.name != "none"
    {
        require("Log", driver.name.as_str());
    }
    plugins
}

fn volume_driver(mount: &Mount) -> Option<&str> {
    if mount.kind != MountKind::Volume {
        return None;
    }
    let options = mount.volume.as_ref()?;
    options.driver.as_ref().map(|driver: &Driver| driver.name.as_str())
}
