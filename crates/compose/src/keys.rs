//! Keys of the Compose Specification, and what `swarm up` does with each.
//!
//! [`KEYS`] is the only list. [`screen`] removes ignored and unsupported keys from a file; the others reach
//! the decoders, which refuse unknown ones. Tests compare the list with the specification
//! (`fixtures/specification`) and with `docs/reference/compose.md`, and look for each honoured key in the
//! specs.

use serde_json::Value;

use self::Support::{Honoured, Ignored, Unsupported};
use swarm_types::notice::Notices;

use crate::error::{Fault, Path};
use crate::fields::Item;

/// What `swarm up` does with a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Support {
    /// It means what it means to `docker compose`.
    Honoured,
    /// It is left out with this warning. A service works without it.
    Ignored(&'static str),
    /// It is refused with this advice. A service would not work without it.
    Unsupported(&'static str),
}

const DEVICE_REQUEST: &[(Support, &str)] = &[
    (Honoured, "capabilities count device_ids driver"),
    (Unsupported("CDI devices have no options"), "options"),
];

/// Keys by the mapping that has them. In the path of a mapping, `*` stands for any name or index. Keys
/// below an ignored or unsupported one are not listed.
const KEYS: &[(&str, &[(Support, &str)])] = &[
    (
        "",
        &[
            (Honoured, "configs include name networks secrets services version volumes"),
            (Unsupported("run the model as a service"), "models"),
        ],
    ),
    (
        "services.*",
        &[
            (
                Honoured,
                "build cap_add cap_drop command configs container_name cpu_period cpu_quota cpus \
                 depends_on deploy devices dns dns_opt dns_search entrypoint env_file environment \
                 expose extends extra_hosts group_add healthcheck hostname image init ipc isolation \
                 labels links logging mem_limit mem_reservation memswap_limit network_mode networks \
                 oom_score_adj pid pids_limit platform ports privileged profiles read_only restart \
                 scale secrets security_opt shm_size stdin_open stop_grace_period stop_signal sysctls \
                 tmpfs tty ulimits user userns_mode volumes volumes_from working_dir",
            ),
            (Honoured, "gpus pull_policy runtime"),
            (Ignored("use labels"), "annotations"),
            (Ignored("`swarm service logs` shows the output"), "attach"),
            (Ignored("disk I/O limits are not supported"), "blkio_config"),
            (Ignored("containers have a private cgroup namespace"), "cgroup"),
            (Ignored("set it for the whole node: `swarm daemon --cgroup-parent`"), "cgroup_parent"),
            (Ignored("for Windows: use cpus"), "cpu_count cpu_percent"),
            (Ignored("use cpus"), "cpu_rt_period cpu_rt_runtime cpu_shares cpuset"),
            (Ignored("run `swarm up` after a change"), "develop"),
            (Ignored("use hostname"), "domainname uts"),
            (Ignored("join the network of that service"), "external_links"),
            (Ignored("addresses are chosen"), "mac_address"),
            (Ignored("cgroup v2 has no such setting"), "mem_swappiness"),
            (Ignored("use oom_score_adj"), "oom_kill_disable"),
            (Ignored("`swarm up --pull` takes a newer image"), "pull_refresh_after"),
            (Ignored("the size of a container's filesystem cannot be limited"), "storage_opt"),
            (Unsupported("it is for Windows"), "credential_spec"),
            (Unsupported("name devices in the key devices"), "device_cgroup_rules"),
            (Unsupported("use labels"), "label_file"),
            (Unsupported("run the model as a service"), "models"),
            (Unsupported("run the command in the container's entrypoint"), "post_start"),
            (Unsupported("run the command in a service that this one waits for"), "pre_start"),
            (Unsupported("handle the stop signal in the container"), "pre_stop"),
            (Unsupported("run it as a service"), "provider"),
            (Unsupported("mount /var/run/docker.sock"), "use_api_socket"),
        ],
    ),
    ("services.*.configs.*", &[(Honoured, "gid mode source target uid")]),
    ("services.*.depends_on.*", &[(Honoured, "condition required restart")]),
    (
        "services.*.deploy",
        &[(
            Honoured,
            "endpoint_mode labels mode placement replicas resources restart_policy \
                 rollback_config update_config",
        )],
    ),
    ("services.*.deploy.placement", &[(Honoured, "constraints max_replicas_per_node preferences")]),
    ("services.*.deploy.placement.preferences.*", &[(Honoured, "spread")]),
    ("services.*.deploy.resources", &[(Honoured, "limits reservations")]),
    ("services.*.deploy.resources.limits", &[(Honoured, "cpus memory pids")]),
    (
        "services.*.deploy.resources.reservations",
        &[(Honoured, "cpus devices generic_resources memory")],
    ),
    ("services.*.deploy.resources.reservations.devices.*", DEVICE_REQUEST),
    (
        "services.*.deploy.resources.reservations.generic_resources.*",
        &[(Honoured, "discrete_resource_spec")],
    ),
    (
        "services.*.deploy.resources.reservations.generic_resources.*.discrete_resource_spec",
        &[(Honoured, "kind value")],
    ),
    ("services.*.deploy.restart_policy", &[(Honoured, "condition delay max_attempts window")]),
    (
        "services.*.deploy.rollback_config",
        &[(Honoured, "delay failure_action max_failure_ratio monitor order parallelism")],
    ),
    (
        "services.*.deploy.update_config",
        &[(Honoured, "delay failure_action max_failure_ratio monitor order parallelism")],
    ),
    ("services.*.devices.*", &[(Honoured, "permissions source target")]),
    ("services.*.env_file.*", &[(Honoured, "format path required")]),
    ("services.*.extends", &[(Honoured, "file service")]),
    ("services.*.gpus.*", DEVICE_REQUEST),
    (
        "services.*.healthcheck",
        &[(Honoured, "disable interval retries start_interval start_period test timeout")],
    ),
    ("services.*.logging", &[(Honoured, "driver options")]),
    (
        "services.*.networks.*",
        &[
            (Honoured, "aliases ipv4_address ipv6_address"),
            (Ignored("there are none"), "driver_opts"),
            (Ignored("all traffic to the outside takes the node's gateway"), "gw_priority"),
            (Ignored("interface names are assigned automatically"), "interface_name"),
            (Ignored("addresses are chosen"), "link_local_ips mac_address"),
            (Ignored("networks are joined in the order of their names"), "priority"),
        ],
    ),
    (
        "services.*.ports.*",
        &[(Honoured, "app_protocol host_ip mode name protocol published target")],
    ),
    ("services.*.secrets.*", &[(Honoured, "gid mode source target uid")]),
    ("services.*.ulimits.*", &[(Honoured, "hard soft")]),
    (
        "services.*.volumes.*",
        &[
            (Honoured, "bind consistency read_only source target tmpfs type volume"),
            (Unsupported("copy the files to a volume or a config"), "image"),
        ],
    ),
    (
        "services.*.volumes.*.bind",
        &[
            (Honoured, "create_host_path propagation"),
            (Ignored("mounts below the source are included"), "recursive"),
            (Ignored("files are not relabelled"), "selinux"),
        ],
    ),
    ("services.*.volumes.*.tmpfs", &[(Honoured, "mode size")]),
    (
        "services.*.volumes.*.volume",
        &[
            (Honoured, "nocopy subpath"),
            (Ignored("set them below the top-level volumes"), "labels"),
        ],
    ),
    ("configs.*", &[(Honoured, "content environment external file labels name template_driver")]),
    ("configs.*.external", &[(Honoured, "name")]),
    (
        "include.*",
        &[
            (Honoured, "path project_directory"),
            (Unsupported("set the variables in .env"), "env_file"),
        ],
    ),
    (
        "networks.*",
        &[
            (
                Honoured,
                "attachable driver driver_opts enable_ipv6 external internal ipam labels name",
            ),
            (Ignored("all networks have IPv4"), "enable_ipv4"),
        ],
    ),
    ("networks.*.external", &[(Honoured, "name")]),
    (
        "networks.*.ipam",
        &[(Honoured, "config driver"), (Ignored("there is only the built-in driver"), "options")],
    ),
    ("networks.*.ipam.config.*", &[(Honoured, "aux_addresses gateway ip_range subnet")]),
    (
        "secrets.*",
        &[(Honoured, "driver driver_opts environment external file labels name template_driver")],
    ),
    ("secrets.*.external", &[(Honoured, "name")]),
    ("volumes.*", &[(Honoured, "driver driver_opts external labels name")]),
    ("volumes.*.external", &[(Honoured, "name")]),
];

/// The switches among the keys that are not honoured, each with the value that describes Swarm.
const SWITCHES: [(&str, bool); 4] = [
    ("attach", false),
    ("enable_ipv4", true),
    ("oom_kill_disable", false),
    ("use_api_socket", false),
];

/// The keys that are not honoured, each with its path.
fn not_honoured() -> impl Iterator<Item = (String, Support)> {
    all().filter(|(_, support)| *support != Honoured)
}

/// Every key with its path.
fn all() -> impl Iterator<Item = (String, Support)> {
    let keys = KEYS.iter().flat_map(|(mapping, keys)| keys.iter().map(move |it| (mapping, it)));
    keys.flat_map(|(mapping, (support, names))| {
        names.split_whitespace().map(move |name| match *mapping {
            "" => (name.to_owned(), *support),
            mapping => (format!("{mapping}.{name}"), *support),
        })
    })
}

/// Keys of a file that have no effect or are refused.
#[derive(Default, Debug)]
pub(crate) struct Screened {
    /// A sentence for each ignored key.
    pub(crate) warnings: Notices,
    /// Keys that are refused, if their service is deployed.
    pub(crate) refused: Vec<Fault>,
}

/// Removes ignored and unsupported keys from a file.
pub(crate) fn screen(file: &mut Value) -> Screened {
    let mut screened = Screened::default();
    for (key, support) in not_honoured() {
        for path in take(file, &key) {
            match support {
                Honoured => {}
                Ignored(reason) => screened
                    .warnings
                    .push(path.notice(|path| format!("{path} is ignored: {reason}"))),
                Unsupported(advice) => {
                    screened.refused.push(path.fault(format!("not supported yet: {advice}")));
                }
            }
        }
    }
    screened
}

/// Removes all values with this path. Returns the places of those that ask for something.
fn take(file: &mut Value, path: &str) -> Vec<Path> {
    let keys = path.split('.').collect::<Vec<_>>();
    let mut found = Vec::new();
    take_below(file, &Path::default(), &keys, &mut found);
    found
}

fn take_below(value: &mut Value, at: &Path, keys: &[&str], found: &mut Vec<Path>) {
    let Some((key, rest)) = keys.split_first() else { return };
    match value {
        Value::Array(items) if *key == "*" => {
            for (index, item) in items.iter_mut().enumerate() {
                take_below(item, &at.child(&index.to_string()), rest, found);
            }
        }
        Value::Object(map) if *key == "*" => {
            for (name, item) in map {
                take_below(item, &at.child(name), rest, found);
            }
        }
        Value::Object(map) if rest.is_empty() => {
            let value = map.remove(*key).unwrap_or_default();
            let item = Item { path: at.child(key), value };
            found.extend(asks_for_something(key, &item).then_some(item.path));
        }
        Value::Object(map) => {
            if let Some(value) = map.get_mut(*key) {
                take_below(value, &at.child(key), rest, found);
            }
        }
        _ => {}
    }
}

/// Whether the value of a key that isn't honoured differs from what Swarm does anyway.
fn asks_for_something(key: &str, item: &Item) -> bool {
    match &item.value {
        Value::Null => false,
        Value::String(text) if text.is_empty() => false,
        Value::Array(items) => !items.is_empty(),
        Value::Object(entries) => !entries.is_empty(),
        _ => {
            let switch = SWITCHES.iter().find(|(name, _)| *name == key);
            switch.is_none_or(|(_, fixed)| item.clone().truth().ok() != Some(*fixed))
        }
    }
}

#[cfg(test)]
mod examples;
#[cfg(test)]
mod tests;
