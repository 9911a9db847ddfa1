//! The proxy: a stock Traefik that serves the [routes](crate::route).
//!
//! The planner keeps its service and its network. The agents that run it write its dynamic
//! configuration. This module has the names on which both must agree.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use crate::Template;

/// Name of the proxy's service, and of the network between the proxy and the routed tasks.
pub const NAME: &str = "swarm-proxy";
/// The ports in the container for [`PROXY_PORTS`](crate::route::PROXY_PORTS). They need no capability.
pub const TARGET_PORTS: [u16; 2] = [8000, 8443];
/// How long the proxy waits for a task to accept a connection.
pub const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the proxy waits by default for the response headers, once a task has the whole request. Long
/// polls usually take up to 30 s, and many clients give up after 60 s.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(45);
/// The address of the entry point `relay`, on the loopback of the proxy's namespace. Traefik sends a
/// request there to reach the present tasks of a service.
pub const RELAY: &str = "127.0.0.1:8410";
/// The address of Traefik's metrics, in the network namespace of the proxy.
pub const METRICS_ADDRESS: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 8465);
/// The request header from which the access log takes the path without its query.
pub const PATH_HEADER: &str = "X-Swarm-Path";
/// The folder in the proxy's container that has its dynamic configuration.
pub const FOLDER: &str = "/etc/swarm-proxy";
/// The name of Swarm's plugin for Traefik, and of its Go package.
pub const PLUGIN: &str = "swarm";
/// The label in Traefik's metrics that says whether a task is to blame for a request.
pub const OUTCOME_LABEL: &str = "outcome";
/// The request header in which the plugin passes that value to the metrics. No client can send a name
/// with a colon.
pub const OUTCOME_HEADER: &str = "swarm:outcome";
/// The path below which every proxy answers HTTP-01 challenges (RFC 8555, section 8.3).
pub const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

/// Maximum time that the proxy spends trying to connect to a service with this many tasks.
#[must_use]
pub const fn retry_time(tasks: u64) -> Duration {
    Duration::from_secs(if tasks > 1 { 15 } else { 5 })
}

/// Whether a service or network with this name is the proxy's. Names are unique in lower case.
#[must_use]
pub fn is_name(name: &str) -> bool {
    name.eq_ignore_ascii_case(NAME)
}

impl Template {
    /// True for the tasks of the proxy.
    #[must_use]
    pub fn is_proxy(&self) -> bool {
        self.service.is_some() && is_name(&self.service_annotations.name)
    }

    /// True if the tasks join the proxy's network, because their service has routes.
    #[must_use]
    pub fn is_routed(&self) -> bool {
        self.service.is_some() && !self.service_annotations.fields.routes.is_empty()
    }
}
