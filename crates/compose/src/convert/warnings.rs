//! Warnings about keys without an effect, in Docker's words.

use swarm_types::notice::{Notice, Notices};

use super::host;
use crate::model::{Config, Service};
use crate::sharing::names_other;

/// Whether a service sets a key.
type IsSet = fn(&Service) -> bool;

/// Keys that Docker ignores as well.
const IGNORED: [(&str, IsSet); 12] = [
    ("build", |it| it.build.is_some()),
    ("cgroupns_mode", |it| !it.cgroupns_mode.is_empty()),
    ("cgroup_parent", |it| !it.cgroup_parent.is_empty()),
    ("domainname", |it| !it.domainname.is_empty()),
    ("external_links", |it| !it.external_links.is_empty()),
    ("ipc", |it| !host::is_known_mode(&it.ipc) && !names_other(&it.ipc)),
    ("links", |it| !it.links.is_empty()),
    ("mac_address", |it| !it.mac_address.is_empty()),
    ("network_mode", |it| {
        !it.network_mode.is_empty() && host::network(it).is_none() && !names_other(&it.network_mode)
    }),
    ("pid", |it| !host::is_known_mode(&it.pid) && !names_other(&it.pid)),
    ("security_opt", |it| !it.security_opt.iter().all(|option| host::is_known_option(option))),
    ("userns_mode", |it| !host::is_known_mode(&it.userns_mode)),
];

/// Keys that Docker ignores and Swarm applies.
const APPLIED: [(&str, IsSet); 8] = [
    ("devices", |it| !it.devices.is_empty()),
    ("ipc", |it| !host::shared(&it.ipc).is_empty() || names_other(&it.ipc)),
    ("network_mode", |it| host::network(it).is_some() || names_other(&it.network_mode)),
    ("pid", |it| !host::shared(&it.pid).is_empty() || names_other(&it.pid)),
    ("privileged", |it| it.privileged),
    ("security_opt", |it| it.security_opt.iter().any(|option| host::is_known_option(option))),
    ("shm_size", |it| !it.shm_size.is_empty()),
    ("userns_mode", |it| !host::shared(&it.userns_mode).is_empty()),
];

/// The keys of a service that `docker stack deploy` ignores and Swarm applies.
pub(crate) fn applied_unlike_docker(service: &Service) -> impl Iterator<Item = &'static str> {
    APPLIED.into_iter().filter(move |(_, is_set)| is_set(service)).map(|(key, _)| key)
}

/// Keys of older versions, with Docker's explanations.
const DEPRECATED: [(&str, IsSet); 2] = [
    ("container_name: Setting the container name is not supported.", |it| {
        !it.container_name.is_empty()
    }),
    (
        "expose: Exposing ports is unnecessary - services on the same network can access each \
         other's containers on any port.",
        |it| !it.expose.is_empty(),
    ),
];

/// Returns Docker's warnings, except for keys that Docker ignores and that work here.
pub(super) fn warnings(config: &Config) -> Vec<String> {
    let set = |keys: &[(&'static str, IsSet)]| -> Vec<&'static str> {
        let is_set = |(_, is_set): &&(&str, IsSet)| config.services.values().any(is_set);
        keys.iter().filter(is_set).map(|(key, _)| *key).collect()
    };
    let mut warnings = Vec::new();
    let ignored = set(&IGNORED);
    let deprecated = set(&DEPRECATED);
    if !ignored.is_empty() {
        warnings.push(format!("Ignoring unsupported options: {}", ignored.join(", ")));
    }
    if !deprecated.is_empty() {
        warnings.push(format!("Ignoring deprecated options:\n\n{}", deprecated.join("\n")));
    }
    let policies = config.services.iter().filter_map(|(key, it)| pull_policy(key, it));
    warnings.extend(Notices::from_iter(policies).lines());
    warnings
}

/// The warning for a `pull_policy` that works like `missing`.
fn pull_policy(key: &str, service: &Service) -> Option<Notice> {
    let policy = service.pull_policy.as_str();
    let advice = match policy {
        "" | "always" | "missing" | "if_not_present" | "never" => return None,
        "build" => "`swarm up --build` builds the image again",
        _ => "`swarm up --pull` takes a newer image",
    };
    Some(Notice::about(key, |key| {
        format!("services.{key}.pull_policy: `{policy}` works like `missing`; {advice}")
    }))
}
