//! The rights of a container that mounts a socket of its node's APIs.

use std::collections::BTreeMap;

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

/// The lowest role that these sets of labels ask for; `None` without [`LABEL`]. An invalid value counts as
/// the lowest role.
#[must_use]
pub fn role_of(labels: &[&BTreeMap<String, String>]) -> Option<Role> {
    let values = labels.iter().filter_map(|labels| labels.get(LABEL));
    values.map(|value| role(value).unwrap_or(Role::Viewer)).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_role_of_service_and_container_counts() {
        let [read, deploy, invalid] = ["read", "deploy", "admin"]
            .map(|value| BTreeMap::from([(LABEL.to_owned(), value.to_owned())]));
        let none = BTreeMap::new();

        assert_eq!(role_of(&[&none, &none]), None);
        assert_eq!(role_of(&[&none, &deploy]), Some(Role::Deployer));
        assert_eq!(role_of(&[&deploy, &read]), Some(Role::Viewer));
        assert_eq!(role_of(&[&invalid]), Some(Role::Viewer));
    }
}
