//! The body of `POST /containers/create`: a container that belongs to no service.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use swarm_proto::v1::host_options::Paths;
use swarm_proto::v1::mount_notation::Form;
use swarm_proto::v1::{ContainerSettings, HostOptions, MountNotation, Notation, TerminalSize};
use swarm_types::cdi::DeviceRequest;
use swarm_types::defaults::{
    MASKED_PATHS, NO_STOP_TIMEOUT, READ_ONLY_PATHS, SHM_SIZE_BYTES, STOP_GRACE_PERIOD,
};
use swarm_types::spec::Driver;
use swarm_types::spec::container::{ContainerSpec, Device, DnsConfig, Ulimit};
use swarm_types::spec::mount::Mount;
use swarm_types::spec::task::{TaskRuntime, TaskSpec};
use swarm_types::text::grammar::{self, InvalidValue, ShortVolume};

use super::ReadError;
use super::container::health;
use super::mount::mount;
use super::plain_limits::{cgroup, refuse_unsupported, resources, restart};
use super::plain_network::{networks, ports};
use crate::schema::{Config, Create, HostConfig, Words, decode_noting_unknown};

type Result<T> = std::result::Result<T, ReadError>;

/// A request to create a container.
#[derive(Debug)]
pub struct Creation {
    /// Lacks the containers that the three modes name.
    pub request: ContainerSettings,
    pub image: String,
    pub network_mode: String,
    pub pid_mode: String,
    pub ipc_mode: String,
    /// Whether the body has a `MacAddress` outside its endpoints.
    pub has_wide_mac_address: bool,
    /// One sentence about each field that has no effect. As in Docker, the container is still created.
    pub warnings: Vec<String>,
}

/// An empty `name` lets the node choose one.
pub fn plain(body: &Value, name: &str) -> Result<Creation> {
    let (config, beside_config) = decode_noting_unknown::<Config>(body)?;
    let (create, beside_create) = decode_create(body)?;
    if config.image.is_empty() {
        return Err(
            InvalidValue::from("config cannot be empty in order to create a container").into()
        );
    }
    let host = &create.host_config;
    refuse_unsupported(host)?;
    let (mounts, mount_notations) = mounts(host)?;
    let (others, networks) = networks(&config, &create)?;
    let (ports, port_ranges) = ports(host)?;
    let (restart, most_restarts) = restart(&host.restart_policy)?;
    let spec = TaskSpec {
        runtime: TaskRuntime::Container(Box::new(ContainerSpec {
            mounts,
            ..container(&config, host)?
        })),
        resources: resources(host),
        networks: others,
        log_driver: log_driver(host)?,
        ..TaskSpec::default()
    };
    let request = ContainerSettings {
        name: name.trim_start_matches('/').to_owned(),
        spec: Some((&spec).into()),
        ports: ports.iter().map(Into::into).collect(),
        restart: restart.into(),
        most_restarts,
        auto_remove: host.auto_remove,
        input_once: config.stdin_once,
        networks,
        port_ranges,
        options: Some(options(host)),
        notation: Some(Notation { mounts: mount_notations, ..notation(&config, host) }),
        exposed_ports: config.exposed_ports.keys().cloned().collect(),
        publish_all: host.publish_all_ports,
        volumes: config.volumes.keys().cloned().collect(),
        volumes_from: host.volumes_from.clone(),
        no_entrypoint: config.entrypoint == Some(Words::Many(Vec::new())),
        ..ContainerSettings::default()
    };
    let is_unknown = |field: &String| field.contains('.') || beside_config.contains(field);
    let warnings = warnings(beside_create.into_iter().filter(is_unknown), host);
    let HostConfig { network_mode, pid_mode, ipc_mode, .. } = create.host_config;
    let image = config.image;
    let has_wide_mac_address = !config.mac_address.is_empty();
    Ok(Creation {
        request,
        image,
        network_mode,
        pid_mode,
        ipc_mode,
        has_wide_mac_address,
        warnings,
    })
}

/// Swarm has no plugins. The node refuses by name the drivers of Docker that it lacks.
fn log_driver(host: &HostConfig) -> Result<Option<Driver>> {
    let name = &host.log_config.driver;
    if !swarm_types::log::is_built_into_docker(name) {
        let text = format!("error looking up logging plugin {name}: plugin {name:?} not found");
        return Err(InvalidValue::from(text).into());
    }
    let driver = Driver { name: name.clone(), options: host.log_config.config.clone() };
    Ok(Some(driver).filter(|it| *it != Driver::default()))
}

/// As in Docker, a body without `HostConfig` may have those fields at the top level.
fn decode_create(body: &Value) -> Result<(Create, Vec<String>)> {
    let (mut create, mut unknown) = decode_noting_unknown::<Create>(body)?;
    let mut fields = body.as_object().into_iter().flatten();
    if !fields.any(|(key, value)| key.eq_ignore_ascii_case("HostConfig") && !value.is_null()) {
        let (host, beside_host) = decode_noting_unknown::<HostConfig>(body)?;
        create.host_config = host;
        unknown.retain(|field| field.contains('.') || beside_host.contains(field));
        unknown.extend(beside_host.into_iter().filter(|field| field.contains('.')));
    }
    Ok((create, unknown))
}

fn warnings(unknown: impl Iterator<Item = String>, host: &HostConfig) -> Vec<String> {
    let unknown = unknown.map(|field| format!("{field} is ignored: no such field, check its name"));
    // buildx always asks for one.
    let parent = "CgroupParent is ignored: all containers of Swarm are in one cgroup";
    unknown.chain((!host.cgroup_parent.is_empty()).then(|| parent.to_owned())).collect()
}

/// The settings that an image has too, for [`ContainerSpec::inherit`].
pub(crate) fn image_defaults(config: &Config) -> ContainerSpec {
    ContainerSpec {
        labels: config.labels.clone(),
        command: Words::into_vec(config.entrypoint.clone()),
        args: Words::into_vec(config.cmd.clone()),
        env: config.env.clone(),
        dir: config.working_dir.clone(),
        user: config.user.clone(),
        stop_signal: config.stop_signal.clone(),
        healthcheck: config.healthcheck.as_ref().map(health),
        ..ContainerSpec::default()
    }
}

fn container(config: &Config, host: &HostConfig) -> Result<ContainerSpec> {
    let seconds = |seconds| u64::try_from(seconds).map_or(NO_STOP_TIMEOUT, Duration::from_secs);
    let host = host.clone();
    let ulimits =
        host.ulimits.into_iter().map(|it| Ulimit { name: it.name, soft: it.soft, hard: it.hard });
    let devices = host.devices.into_iter().map(|it| Device {
        source: it.path_on_host,
        target: it.path_in_container,
        permissions: it.cgroup_permissions,
    });
    Ok(ContainerSpec {
        image: config.image.clone(),
        hostname: config.hostname.clone(),
        domain_name: config.domainname.clone(),
        groups: host.group_add,
        privileges: grammar::security_options(&host.security_opt)?,
        init: host.init,
        tty: config.tty,
        open_stdin: config.open_stdin,
        read_only: host.readonly_rootfs,
        stop_grace_period: config.stop_timeout.map_or(STOP_GRACE_PERIOD, seconds),
        hosts: host
            .extra_hosts
            .iter()
            .map(|line| grammar::host(line))
            .collect::<std::result::Result<_, _>>()?,
        dns: DnsConfig {
            nameservers: host.dns,
            search: host.dns_search,
            options: host.dns_options,
        },
        sysctls: host.sysctls,
        capability_add: host.cap_add,
        capability_drop: host.cap_drop,
        ulimits: ulimits.collect(),
        oom_score_adj: host.oom_score_adj,
        privileged: host.privileged,
        devices: devices.collect(),
        device_requests: host.device_requests.into_iter().map(device_request).collect(),
        ipc: own_mode(host.ipc_mode),
        pid: own_mode(host.pid_mode),
        userns_mode: host.userns_mode,
        shm_size_bytes: if host.shm_size == SHM_SIZE_BYTES { 0 } else { host.shm_size },
        ..image_defaults(config)
    })
}

fn device_request(request: crate::schema::DeviceRequest) -> DeviceRequest {
    let capabilities = request.capabilities.iter().map(|all| all.join(",")).collect();
    let crate::schema::DeviceRequest { driver, count, device_ids: ids, .. } = request;
    DeviceRequest { driver, count, ids, capabilities }
}

/// Empty for `container:NAME`, which the request has as an id in its options.
fn own_mode(mode: String) -> String {
    if mode.starts_with("container:") { String::new() } else { mode }
}

fn options(host: &HostConfig) -> HostOptions {
    // `inspect` shows the default list. The runtime adds paths of this host to it.
    let paths = |given: &Option<Vec<String>>, default: &[&str]| {
        given.clone().filter(|paths| paths != default).map(|paths| Paths { paths })
    };
    HostOptions {
        cgroup: Some(cgroup(host)),
        uts: host.uts_mode.clone(),
        cgroupns: host.cgroupns_mode.clone(),
        runtime: host.runtime.clone(),
        masked_paths: paths(&host.masked_paths, &MASKED_PATHS),
        read_only_paths: paths(&host.readonly_paths, &READ_ONLY_PATHS),
        device_rules: host.device_cgroup_rules.clone(),
        annotations: host.annotations.clone(),
        ..HostOptions::default()
    }
}

fn notation(config: &Config, host: &HostConfig) -> Notation {
    let [rows, columns] = host.console_size.first_chunk::<2>().copied().unwrap_or_default();
    Notation {
        mounts: BTreeMap::new(),
        security_options: host.security_opt.clone(),
        network_mode: host.network_mode.clone(),
        has_stop_timeout: config.stop_timeout.is_some(),
        network_disabled: config.network_disabled,
        attach_stdin: config.attach_stdin,
        attach_stdout: config.attach_stdout,
        attach_stderr: config.attach_stderr,
        isolation: host.isolation.clone(),
        volume_driver: host.volume_driver.clone(),
        id_file: host.container_id_file.clone(),
        console_size: Some(TerminalSize { rows, columns }),
    }
}

/// The mounts, and the notation of each by its target.
fn mounts(host: &HostConfig) -> Result<(Vec<Mount>, BTreeMap<String, MountNotation>)> {
    let mut mounts = Vec::new();
    let mut notations = BTreeMap::new();
    let mut add = |mount: Mount, form: Form, mode: &str| {
        notations.insert(
            mount.target.clone(),
            MountNotation { form: form.into(), mode: mode.to_owned() },
        );
        mounts.push(mount);
    };
    for bind in &host.binds {
        let short = ShortVolume::split(bind)?;
        add(short.mount()?, Form::Short, short.options);
    }
    for long in &host.mounts {
        let propagation = long.bind_options.as_ref().map_or("", |it| it.propagation.as_str());
        add(mount(long, "HostConfig.Mounts")?, Form::Unspecified, propagation);
    }
    for (target, options) in &host.tmpfs {
        add(grammar::tmpfs(target, options), Form::Tmpfs, "");
    }
    Ok((mounts, notations))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unsupported_field_is_refused_by_name() {
        for (host, named) in [
            (json!({ "DeviceRequests": [{ "Options": { "a": "b" } }] }), "DeviceRequests.Options"),
            (json!({ "StorageOpt": { "size": "1g" } }), "HostConfig.StorageOpt"),
            (json!({ "LogConfig": { "Type": "odd" } }), "logging plugin odd"),
            (json!({ "SecurityOpt": ["apparmor="] }), "apparmor="),
            (json!({ "Mounts": [{ "Type": "odd" }] }), "HostConfig.Mounts.Type"),
        ] {
            let refused = plain(&json!({ "Image": "web", "HostConfig": host }), "").unwrap_err();
            assert!(refused.to_string().contains(named), "{refused}");
        }
    }

    #[test]
    fn field_without_effect_gets_a_warning() {
        let host = json!({ "Memroy": 1, "Memory": 1, "CgroupParent": "/x" });
        let body = json!({ "image": "web", "Imgae": "x", "HostConfig": host });

        let warnings = plain(&body, "").unwrap().warnings;

        let mut fields: Vec<_> =
            warnings.iter().filter_map(|it| it.split(" is ignored: ").next()).collect();
        fields.sort_unstable();
        assert_eq!(fields, ["CgroupParent", "HostConfig.Memroy", "Imgae"]);
    }
}
