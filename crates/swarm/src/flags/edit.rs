//! Flags that change the lists of an existing service: `--X-add` and `--X-rm`.
//!
//! This file maps each pair of flags to a list; [`values`] changes the list.

mod missing;

use std::path::PathBuf;

use anyhow::Context;
use swarm_types::spec::container::Ulimit;
use swarm_types::spec::mount::Mount;
use swarm_types::spec::service::{PortConfig, ServiceSpec};
use swarm_types::spec::task::{GenericResource, PlacementPreference};

use super::lists::{Ports, published};
use super::{container, grammar, values};

#[derive(clap::Args, Clone, PartialEq, Debug, Default)]
pub(crate) struct Edits {
    /// Add or change a service label
    #[arg(long, value_name = "KEY[=VALUE]", value_parser = grammar::label)]
    label_add: Vec<(String, String)>,
    /// Remove a service label
    #[arg(long, value_name = "KEY")]
    label_rm: Vec<String>,
    /// Add or change a container label
    #[arg(long, value_name = "KEY[=VALUE]", value_parser = grammar::label)]
    container_label_add: Vec<(String, String)>,
    /// Remove a container label
    #[arg(long, value_name = "KEY")]
    container_label_rm: Vec<String>,
    /// Add or change an environment variable; KEY alone takes its value from the shell
    #[arg(long, value_name = "KEY[=VALUE]", value_parser = grammar::variable)]
    env_add: Vec<String>,
    /// Remove an environment variable
    #[arg(long, value_name = "KEY")]
    env_rm: Vec<String>,
    /// Add a supplementary group
    #[arg(long, value_name = "GROUP")]
    group_add: Vec<String>,
    /// Remove a supplementary group
    #[arg(long, value_name = "GROUP")]
    group_rm: Vec<String>,
    /// Add or change a mount: type=volume|bind|tmpfs,source=...,target=...
    #[arg(long, value_name = "MOUNT", value_parser = grammar::mount)]
    pub(crate) mount_add: Vec<Mount>,
    /// Remove a mount
    #[arg(long, value_name = "TARGET")]
    mount_rm: Vec<String>,
    /// Attach to a network: NETWORK, or name=NETWORK,alias=NAME
    #[arg(long, value_name = "NETWORK")]
    pub(crate) network_add: Vec<String>,
    /// Detach from a network
    #[arg(long, value_name = "NETWORK")]
    pub(crate) network_rm: Vec<String>,
    /// Publish a port: [PUBLISHED:]TARGET[/PROTOCOL] or target=...,published=...,mode=...
    #[arg(long, value_name = "PORT", value_parser = published)]
    publish_add: Vec<Ports>,
    /// Remove a published port; in mode host: target=...,mode=host
    #[arg(long, value_name = "TARGET[/PROTOCOL]", value_parser = grammar::port_to_remove)]
    publish_rm: Vec<PortConfig>,
    /// Add an entry to /etc/hosts
    #[arg(long, value_name = "NAME:IP", value_parser = grammar::host)]
    host_add: Vec<String>,
    /// Remove an entry from /etc/hosts
    #[arg(long, value_name = "NAME[:IP]")]
    host_rm: Vec<String>,
    /// Add a DNS server
    #[arg(long, value_name = "IP", value_parser = grammar::address)]
    dns_add: Vec<String>,
    /// Remove a DNS server
    #[arg(long, value_name = "IP")]
    dns_rm: Vec<String>,
    /// Add a DNS option
    #[arg(long, value_name = "OPTION")]
    dns_option_add: Vec<String>,
    /// Remove a DNS option
    #[arg(long, value_name = "OPTION")]
    dns_option_rm: Vec<String>,
    /// Add a DNS search domain
    #[arg(long, value_name = "DOMAIN", value_parser = grammar::domain)]
    dns_search_add: Vec<String>,
    /// Remove a DNS search domain
    #[arg(long, value_name = "DOMAIN")]
    dns_search_rm: Vec<String>,
    /// Add or change a kernel parameter
    #[arg(long, value_name = "KEY=VALUE", value_parser = grammar::pair)]
    sysctl_add: Vec<(String, String)>,
    /// Remove a kernel parameter
    #[arg(long, value_name = "KEY")]
    sysctl_rm: Vec<String>,
    /// Add or change a process limit
    #[arg(long, value_name = "NAME=SOFT[:HARD]", value_parser = grammar::ulimit)]
    ulimit_add: Vec<Ulimit>,
    /// Remove a process limit
    #[arg(long, value_name = "NAME")]
    ulimit_rm: Vec<String>,
    /// Reserve CDI devices for each task alone, such as gpu=1
    #[arg(long, value_name = "KIND=NUMBER", value_parser = grammar::generic)]
    generic_resource_add: Vec<GenericResource>,
    /// Remove a reservation of devices
    #[arg(long, value_name = "KIND")]
    generic_resource_rm: Vec<String>,
    /// Add a placement constraint, such as node.role==worker
    #[arg(long, value_name = "EXPRESSION")]
    constraint_add: Vec<String>,
    /// Remove a placement constraint
    #[arg(long, value_name = "EXPRESSION")]
    constraint_rm: Vec<String>,
    /// Add a placement preference, such as spread=node.labels.rack
    #[arg(long, value_name = "spread=LABEL", value_parser = grammar::preference)]
    placement_pref_add: Vec<PlacementPreference>,
    /// Remove a placement preference
    #[arg(long, value_name = "spread=LABEL", value_parser = grammar::preference)]
    placement_pref_rm: Vec<PlacementPreference>,
    /// Add a Linux capability; RESET removes all that were added
    #[arg(long, value_name = "CAP")]
    cap_add: Vec<String>,
    /// Drop a Linux capability; RESET removes all that were dropped
    #[arg(long, value_name = "CAP")]
    cap_drop: Vec<String>,
    /// Add environment variables from a file
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
}

impl Edits {
    /// Returns a sentence for each entry that a flag removes but `spec` does not have.
    pub(crate) fn missing(&self, spec: &ServiceSpec) -> Vec<String> {
        missing::warnings(self, spec)
    }

    /// Applies the flags to the lists of a spec.
    ///
    /// # Errors
    ///
    /// When a network or resource to add already exists, when one to remove does not, or when a
    /// file cannot be read.
    pub(crate) fn apply(self, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        self.service(spec)?;
        self.container(spec)
    }

    fn service(&self, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        let placement = &mut spec.task.placement;
        values::labels(&mut spec.annotations.labels, &self.label_add, &self.label_rm);
        values::sorted(&mut placement.constraints, &self.constraint_add, &self.constraint_rm);
        placement.preferences.retain(|preference| !self.placement_pref_rm.contains(preference));
        placement.preferences.extend(self.placement_pref_add.iter().cloned());
        let ports = self.publish_add.iter().flat_map(|ports| &ports.0);
        values::ports(&mut spec.endpoint.ports, ports, &self.publish_rm);
        let generic = &mut spec.task.resources.reservations.generic;
        values::generic(generic, &self.generic_resource_add, &self.generic_resource_rm)?;
        values::networks(&mut spec.task.networks, &self.network_add, &self.network_rm)
    }

    fn container(self, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        let mut env = Vec::new();
        for path in &self.env_file {
            let text = std::fs::read(path).with_context(|| format!("read {}", path.display()))?;
            let read = grammar::env_file(&text);
            env.extend(read.with_context(|| format!("read {}", path.display()))?);
        }
        env.extend(self.env_add.into_iter().map(grammar::from_environment));
        let it = container(spec)?;
        values::env(&mut it.env, env, &self.env_rm);
        values::labels(&mut it.labels, &self.container_label_add, &self.container_label_rm);
        values::sorted(&mut it.groups, &self.group_add, &self.group_rm);
        values::mounts(&mut it.mounts, self.mount_add, &self.mount_rm);
        values::hosts(&mut it.hosts, self.host_add, &self.host_rm);
        values::sorted(&mut it.dns.nameservers, &self.dns_add, &self.dns_rm);
        values::sorted(&mut it.dns.options, &self.dns_option_add, &self.dns_option_rm);
        values::sorted(&mut it.dns.search, &self.dns_search_add, &self.dns_search_rm);
        values::labels(&mut it.sysctls, &self.sysctl_add, &self.sysctl_rm);
        values::ulimits(&mut it.ulimits, self.ulimit_add, &self.ulimit_rm);
        values::capabilities(
            &mut it.capability_add,
            &mut it.capability_drop,
            &self.cap_add,
            &self.cap_drop,
        );
        Ok(())
    }
}
