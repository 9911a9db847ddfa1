//! Sidecars: services whose tasks run in namespaces of the tasks of another service, their primary.

use super::container::ContainerSpec;
use super::service::ServiceSpec;
use super::task::TaskSpec;

/// Maximum number of primaries above a sidecar. The limit also ends a cycle, which a rollback can restore.
pub const MAX_CHAIN: usize = 8;
/// Begins a namespace mode that names a service.
pub const SERVICE_MODE: &str = "service:";
/// The IPC mode of a container whose namespace sidecars may join.
pub const SHAREABLE: &str = "shareable";

/// The service that a namespace mode names; `None` for modes such as `host`.
#[must_use]
pub fn service_of(mode: &str) -> Option<&str> {
    mode.strip_prefix(SERVICE_MODE).filter(|name| !name.is_empty())
}

impl ContainerSpec {
    /// The services that its modes for network, PID and IPC name. They are equal in a valid spec.
    pub fn joined_services(&self) -> impl Iterator<Item = &str> {
        [&self.network_mode, &self.pid, &self.ipc].into_iter().filter_map(|mode| service_of(mode))
    }
}

impl TaskSpec {
    /// The name of its primary; `None` unless it is a sidecar.
    #[must_use]
    pub fn primary(&self) -> Option<&str> {
        self.container()?.joined_services().next()
    }

    /// Whether it is a sidecar of the service with this name.
    #[must_use]
    pub fn is_sidecar_of(&self, service: &str) -> bool {
        self.primary().is_some_and(|name| name.eq_ignore_ascii_case(service))
    }

    /// Whether it has the network of its primary, and none of its own.
    #[must_use]
    pub fn shares_network(&self) -> bool {
        self.container().is_some_and(|it| !it.network_mode.is_empty())
    }
}

impl ServiceSpec {
    /// A setting that the spec cannot have because it shares a network, as its key in a compose file.
    #[must_use]
    pub fn own_network_setting(&self) -> Option<&'static str> {
        if !self.task.shares_network() {
            return None;
        }
        let container = self.task.container()?;
        let settings = [
            ("networks", self.task.networks.is_empty()),
            ("ports", self.endpoint.ports.is_empty()),
            ("hostname", container.hostname.is_empty()),
            ("domainname", container.domain_name.is_empty()),
            ("dns", container.dns.nameservers.is_empty()),
            ("dns_search", container.dns.search.is_empty()),
            ("dns_opt", container.dns.options.is_empty()),
            ("extra_hosts", container.hosts.is_empty()),
        ];
        settings.into_iter().find(|(_, is_unset)| !is_unset).map(|(key, _)| key)
    }
}
