//! The rights of a container that mounts a socket of its node's APIs.

use crate::Role;

/// Label of a service or container that limits these rights: see [`role`].
pub const LABEL: &str = "swarm.api";
/// The usual paths of the Docker API's socket.
pub const DOCKER_SOCKETS: [&str; 4] = [
    "/var/run/docker.sock",
    "/run/docker.sock",
    "/var/run/swarm/docker.sock",
    "/run/swarm/docker.sock",
];
/// The usual paths of the socket of `swarm`.
pub const SWARM_SOCKETS: [&str; 2] = ["/var/run/swarm/swarm.sock", "/run/swarm/swarm.sock"];

/// The role for a value of [`LABEL`]; `None` if the value is invalid.
#[must_use]
pub fn role(value: &str) -> Option<Role> {
    match value {
        "read" => Some(Role::Viewer),
        "deploy" => Some(Role::Deployer),
        _ => None,
    }
}
