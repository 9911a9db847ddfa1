//! Flags of `service create` that may be repeated.

use std::path::PathBuf;

use anyhow::Context;
use swarm_types::spec::container::Ulimit;
use swarm_types::spec::mount::Mount;
use swarm_types::spec::service::{PortConfig, ServiceSpec};
use swarm_types::spec::task::{GenericResource, PlacementPreference};

use super::{container, grammar, network, values};

#[derive(clap::Args, Debug, Default)]
pub(crate) struct Lists {
    /// Label of the service
    #[arg(long, short, value_name = "KEY[=VALUE]", value_parser = grammar::label)]
    label: Vec<(String, String)>,
    /// Label of the containers
    #[arg(long, value_name = "KEY[=VALUE]", value_parser = grammar::label)]
    container_label: Vec<(String, String)>,
    /// Environment variable; KEY alone takes its value from the shell
    #[arg(long, short, value_name = "KEY[=VALUE]", value_parser = grammar::variable)]
    env: Vec<String>,
    /// Read environment variables from a file
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Supplementary group
    #[arg(long)]
    group: Vec<String>,
    /// Mount: type=volume|bind|tmpfs,source=...,target=...
    #[arg(long, value_name = "MOUNT", value_parser = grammar::mount)]
    mount: Vec<Mount>,
    /// Attach to a network: NETWORK, or name=NETWORK,alias=NAME
    #[arg(long, value_name = "NETWORK")]
    pub(crate) network: Vec<String>,
    /// Publish a port: [PUBLISHED:]TARGET[/PROTOCOL] or target=...,published=...,mode=...
    #[arg(long, short, value_name = "PORT", value_parser = published)]
    publish: Vec<Ports>,
    /// Add an entry to /etc/hosts
    #[arg(long, value_name = "NAME:IP", value_parser = grammar::host)]
    host: Vec<String>,
    /// DNS server
    #[arg(long, value_name = "IP", value_parser = grammar::address)]
    dns: Vec<String>,
    /// DNS option
    #[arg(long, value_name = "OPTION")]
    dns_option: Vec<String>,
    /// DNS search domain
    #[arg(long, value_name = "DOMAIN", value_parser = grammar::domain)]
    dns_search: Vec<String>,
    /// Kernel parameter
    #[arg(long, value_name = "KEY=VALUE", value_parser = grammar::pair)]
    sysctl: Vec<(String, String)>,
    /// Process limit
    #[arg(long, value_name = "NAME=SOFT[:HARD]", value_parser = grammar::ulimit)]
    ulimit: Vec<Ulimit>,
    /// Add a Linux capability
    #[arg(long, value_name = "CAP")]
    cap_add: Vec<String>,
    /// Drop a Linux capability
    #[arg(long, value_name = "CAP")]
    cap_drop: Vec<String>,
    /// Reserve CDI devices for each task alone, such as gpu=1
    #[arg(long, value_name = "KIND=NUMBER", value_parser = grammar::generic)]
    generic_resource: Vec<GenericResource>,
    /// Placement constraint, such as node.role==worker
    #[arg(long, value_name = "EXPRESSION")]
    constraint: Vec<String>,
    /// Placement preference, such as spread=node.labels.rack
    #[arg(long, value_name = "spread=LABEL", value_parser = grammar::preference)]
    placement_pref: Vec<PlacementPreference>,
}

/// The ports that one flag publishes.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Ports(pub(super) Vec<PortConfig>);

pub(super) fn published(text: &str) -> Result<Ports, grammar::InvalidValue> {
    grammar::ports(text).map(Ports)
}

impl Lists {
    /// Applies the flags to the lists of a new spec.
    ///
    /// # Errors
    ///
    /// When a file cannot be read.
    pub(crate) fn apply(self, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        let env = environment(&self.env_file, self.env)?;
        let (cap_add, cap_drop) = values::effective(self.cap_add.iter(), self.cap_drop.iter());
        let it = container(spec)?;
        it.env = env;
        it.labels.extend(self.container_label);
        it.groups = self.group;
        it.mounts = self.mount;
        it.hosts = self.host;
        it.dns.nameservers = self.dns;
        it.dns.options = self.dns_option;
        it.dns.search = self.dns_search;
        it.sysctls.extend(self.sysctl);
        it.ulimits = values::last_of_each(self.ulimit, |limit| limit.name.clone());
        it.capability_add = cap_add;
        it.capability_drop = cap_drop;
        spec.annotations.labels.extend(self.label);
        spec.endpoint.ports = self.publish.into_iter().flat_map(|ports| ports.0).collect();
        spec.task.placement.constraints = self.constraint;
        spec.task.placement.preferences = self.placement_pref;
        spec.task.resources.reservations.generic = values::distinct(self.generic_resource)?;
        for name in self.network {
            spec.task.networks.extend(network("--network", &name)?);
        }
        Ok(())
    }
}

/// Reads the files, then the variables. If a variable occurs several times, the last one counts.
pub(crate) fn environment(
    files: &[PathBuf],
    variables: Vec<String>,
) -> anyhow::Result<Vec<String>> {
    let mut all = Vec::new();
    for path in files {
        let text = std::fs::read(path).with_context(|| format!("read {}", path.display()))?;
        let read = grammar::env_file(&text);
        all.extend(read.with_context(|| format!("read {}", path.display()))?);
    }
    all.extend(variables.into_iter().map(grammar::from_environment));
    Ok(values::last_of_each(all, |variable| values::env_key(variable).to_owned()))
}
