//! The body of `POST /containers/create`: a container that belongs to no service.

use std::collections::BTreeMap;

use serde_json::Value;
use swarm_proto::v1::{CreateContainerRequest, RestartMode};
use swarm_types::spec::Driver;
use swarm_types::spec::container::{
    ContainerSpec, Device, DnsConfig, Privileges, SeLinuxContext, Seccomp,
};
use swarm_types::spec::mount::{BindOptions, Mount, MountKind, TmpfsOptions, VolumeOptions};
use swarm_types::spec::task::{Limits, Reservations, Resources, TaskRuntime, TaskSpec};

use super::container::{health, ulimit};
use super::mount::mount;
use super::plain_network::{networks, ports};
use super::{Object, ReadError};

type Result<T> = std::result::Result<T, ReadError>;

/// Fields of `HostConfig` that are refused when they ask for something.
pub(super) const REFUSED: [&str; 28] = [
    "Annotations",
    "BlkioDeviceReadBps",
    "BlkioDeviceReadIOps",
    "BlkioDeviceWriteBps",
    "BlkioDeviceWriteIOps",
    "BlkioWeight",
    "BlkioWeightDevice",
    "Cgroup",
    "CpuCount",
    "CpuPercent",
    "CpuRealtimePeriod",
    "CpuRealtimeRuntime",
    "CpuShares",
    "CpusetCpus",
    "CpusetMems",
    "DeviceCgroupRules",
    "DeviceRequests",
    "IOMaximumBandwidth",
    "IOMaximumIOps",
    "KernelMemory",
    "KernelMemoryTCP",
    "Links",
    "OomKillDisable",
    "Runtime",
    "StorageOpt",
    "UTSMode",
    "VolumeDriver",
    "VolumesFrom",
];

/// The request for the node. `exposed` are the ports that the image names, such as `80/tcp`.
pub(crate) fn plain(
    body: &Value,
    name: &str,
    exposed: &[String],
) -> Result<CreateContainerRequest> {
    let config = Object::root(body)?;
    let host = config.object("HostConfig")?;
    for key in REFUSED {
        host.refuse(key, "")?;
    }
    for key in ["MacAddress", "NetworkDisabled"] {
        config.refuse(key, "")?;
    }
    for key in ["MaskedPaths", "ReadonlyPaths"] {
        if host.some_texts(key)?.is_some() {
            return Err(host.unsupported(key, " (leave out --security-opt systempaths)"));
        }
    }
    if host.text("CgroupnsMode")? == "host" {
        return Err(host.unsupported("CgroupnsMode", " (leave out --cgroupns host)"));
    }
    let (restart, most_restarts) = restart(&host)?;
    let auto_remove = host.flag("AutoRemove")?;
    if auto_remove && restart != RestartMode::Unspecified {
        return Err(host.invalid("AutoRemove", "false with a restart policy"));
    }
    let (others, networks) = networks(&config, &host)?;
    let spec = TaskSpec {
        runtime: TaskRuntime::Container(Box::new(container(&config, &host)?)),
        resources: resources(&host)?,
        networks: others,
        log_driver: log_driver(&host)?,
        ..TaskSpec::default()
    };
    let (ports, port_ranges) = ports(&config, &host, exposed)?;
    Ok(CreateContainerRequest {
        name: name.trim_start_matches('/').to_owned(),
        spec: Some((&spec).into()),
        ports: ports.iter().map(Into::into).collect(),
        restart: restart.into(),
        most_restarts,
        auto_remove,
        input_once: config.flag("StdinOnce")?,
        docker: body.to_string().into_bytes(),
        networks,
        port_ranges,
        ..CreateContainerRequest::default()
    })
}

/// The restart policy, and how often it may restart the container in a row.
pub(super) fn restart(host: &Object<'_>) -> Result<(RestartMode, u32)> {
    let policy = host.object("RestartPolicy")?;
    let restart = match policy.text("Name")?.as_str() {
        "" | "no" => RestartMode::Unspecified,
        "on-failure" => RestartMode::OnFailure,
        "always" => RestartMode::Always,
        "unless-stopped" => RestartMode::UnlessStopped,
        _ => return Err(policy.invalid("Name", "one of no, always, on-failure, unless-stopped")),
    };
    Ok((restart, policy.integer("MaximumRetryCount")?))
}

fn container(config: &Object<'_>, host: &Object<'_>) -> Result<ContainerSpec> {
    let default = ContainerSpec::default();
    let (mut command, mut args) = (texts(config, "Entrypoint")?, texts(config, "Cmd")?);
    let is_empty_list = config.some_texts("Entrypoint").is_ok_and(|it| it == Some(Vec::new()));
    if command == [""] || is_empty_list {
        // `--entrypoint ""`, or `entrypoint: []` in a compose file, takes that of the image away.
        command = std::mem::take(&mut args);
    }
    let domain = config.text("Domainname")?;
    let hostname = match (config.text("Hostname")?, domain) {
        (name, domain) if name.is_empty() && !domain.is_empty() => {
            return Err(config.invalid("Hostname", "a name for this Domainname (--hostname)"));
        }
        (name, domain) if name.is_empty() || domain.is_empty() => name,
        (name, domain) => format!("{name}.{domain}"),
    };
    let grace = config.some_integer::<i64>("StopTimeout")?;
    let grace = grace.map(|seconds| u64::try_from(seconds).unwrap_or(u64::from(u32::MAX)));
    Ok(ContainerSpec {
        image: config.text("Image")?,
        labels: config.map("Labels")?,
        command,
        args,
        hostname,
        env: config.texts("Env")?,
        dir: config.text("WorkingDir")?,
        user: config.text("User")?,
        groups: host.texts("GroupAdd")?,
        privileges: privileges(host)?,
        init: host.some_flag("Init")?,
        stop_signal: config.text("StopSignal")?,
        tty: config.flag("Tty")?,
        open_stdin: config.flag("OpenStdin")?,
        read_only: host.flag("ReadonlyRootfs")?,
        mounts: mounts(config, host)?,
        stop_grace_period: grace.map_or(default.stop_grace_period, std::time::Duration::from_secs),
        healthcheck: config.some_object("Healthcheck")?.as_ref().map(health).transpose()?,
        hosts: host.texts("ExtraHosts")?.iter().map(|line| extra_host(line)).collect(),
        dns: DnsConfig {
            nameservers: host.texts("Dns")?,
            search: host.texts("DnsSearch")?,
            options: host.texts("DnsOptions")?,
        },
        sysctls: host.map("Sysctls")?,
        capability_add: host.texts("CapAdd")?,
        capability_drop: host.texts("CapDrop")?,
        ulimits: host.objects("Ulimits")?.iter().map(ulimit).collect::<Result<_>>()?,
        oom_score_adj: host.integer("OomScoreAdj")?,
        privileged: host.flag("Privileged")?,
        devices: host.objects("Devices")?.iter().map(device).collect::<Result<_>>()?,
        ipc: namespace(host, "IpcMode", &["private", "shareable"])?,
        pid: namespace(host, "PidMode", &[])?,
        userns_mode: namespace(host, "UsernsMode", &[])?,
        shm_size_bytes: host.integer("ShmSize")?,
        ..default
    })
}

/// Old clients send one string in place of an array.
fn texts(config: &Object<'_>, key: &str) -> Result<Vec<String>> {
    config.texts(key).or_else(|error| config.text(key).map(|text| vec![text]).map_err(|_| error))
}

/// `host`, or nothing: a namespace of its own. `own` are further words for that.
fn namespace(host: &Object<'_>, key: &str, own: &[&str]) -> Result<String> {
    let mode = host.text(key)?;
    match mode.as_str() {
        "" | "host" => Ok(mode),
        mode if own.contains(&mode) => Ok(String::new()),
        _ => Err(host.refuse(key, "").err().unwrap_or_else(|| host.invalid(key, "host"))),
    }
}

/// `NAME:ADDRESS` in a container is `ADDRESS NAME` in a spec.
fn extra_host(line: &str) -> String {
    match line.split_once([':', '=']) {
        Some((name, address)) => format!("{address} {name}"),
        None => line.to_owned(),
    }
}

fn device(spec: &Object<'_>) -> Result<Device> {
    Ok(Device {
        source: spec.text("PathOnHost")?,
        target: spec.text("PathInContainer")?,
        permissions: spec.text("CgroupPermissions")?,
    })
}

fn privileges(host: &Object<'_>) -> Result<Privileges> {
    let mut privileges = Privileges::default();
    for option in host.texts("SecurityOpt")? {
        let (key, value) = option.split_once(['=', ':']).unwrap_or((&option, ""));
        match (key, value) {
            ("no-new-privileges", "" | "true") => privileges.no_new_privileges = true,
            ("no-new-privileges", "false") => {}
            ("seccomp", "unconfined") => privileges.seccomp = Some(Seccomp::Unconfined),
            ("seccomp", "builtin") => privileges.seccomp = Some(Seccomp::Default),
            ("seccomp", profile) if profile.starts_with('{') => {
                privileges.seccomp = Some(Seccomp::Custom(profile.as_bytes().to_vec()));
            }
            ("apparmor", "unconfined") => privileges.apparmor_enabled = Some(false),
            ("apparmor", "docker-default") => privileges.apparmor_enabled = Some(true),
            ("label", "disable") => {
                let label = SeLinuxContext { disable: true, ..SeLinuxContext::default() };
                privileges.selinux = Some(label);
            }
            _ => {
                return Err(
                    host.invalid("SecurityOpt", format!("no {option:?}: not supported yet"))
                );
            }
        }
    }
    Ok(privileges)
}

fn mounts(config: &Object<'_>, host: &Object<'_>) -> Result<Vec<Mount>> {
    let mut mounts: Vec<Mount> =
        host.objects("Mounts")?.iter().map(mount).collect::<Result<_>>()?;
    for bind in host.texts("Binds")? {
        let parsed = read_bind(&bind);
        mounts.push(parsed.ok_or_else(|| {
            host.invalid("Binds", format!("SOURCE:PATH[:OPTIONS], not {bind:?}"))
        })?);
    }
    for (target, options) in host.map("Tmpfs")? {
        mounts.push(Mount {
            kind: MountKind::Tmpfs,
            target,
            tmpfs: Some(tmpfs(&options)),
            ..Mount::default()
        });
    }
    // Volumes of the container's own.
    for target in keys(config, "Volumes")? {
        if mounts.iter().all(|mount| mount.target != target) {
            mounts.push(Mount { kind: MountKind::Volume, target, ..Mount::default() });
        }
    }
    Ok(mounts)
}

fn keys(object: &Object<'_>, key: &str) -> Result<Vec<String>> {
    Ok(object.object(key)?.keys().map(str::to_owned).collect())
}

/// `/path:/target[:options]` or `volume:/target[:options]`.
fn read_bind(bind: &str) -> Option<Mount> {
    let (source, rest) = bind.split_once(':').unwrap_or(("", bind));
    let (target, options) = rest.split_once(':').unwrap_or((rest, ""));
    let options: Vec<&str> = options.split(',').filter(|option| !option.is_empty()).collect();
    let known = [
        "ro",
        "rw",
        "z",
        "Z",
        "nocopy",
        "rprivate",
        "private",
        "consistent",
        "cached",
        "delegated",
    ];
    if !target.starts_with('/') || options.iter().any(|option| !known.contains(option)) {
        return None;
    }
    let is_path = source.starts_with('/');
    let bind = BindOptions { create_mountpoint: true, ..BindOptions::default() };
    let volume = VolumeOptions { no_copy: options.contains(&"nocopy"), ..VolumeOptions::default() };
    Some(Mount {
        kind: if is_path { MountKind::Bind } else { MountKind::Volume },
        source: source.to_owned(),
        target: target.to_owned(),
        read_only: options.contains(&"ro"),
        bind: is_path.then_some(bind),
        volume: (!is_path).then_some(volume),
        ..Mount::default()
    })
}

/// `size=64m,mode=1777` and further options of the mount.
fn tmpfs(options: &str) -> TmpfsOptions {
    let options = options.split(',').filter(|option| !option.is_empty());
    let pairs = options.map(|it| it.split('=').map(str::to_owned).collect());
    TmpfsOptions { options: pairs.collect(), ..TmpfsOptions::default() }
}

pub(super) fn resources(host: &Object<'_>) -> Result<Resources> {
    let (quota, period) = (host.integer::<i64>("CpuQuota")?, host.integer::<i64>("CpuPeriod")?);
    let period = if period == 0 { 100_000 } else { period };
    let nano_cpus = match host.integer::<i64>("NanoCpus")? {
        0 if quota > 0 => quota.saturating_mul(1_000_000_000) / period,
        nanos => nanos,
    };
    let memory_bytes = host.integer::<i64>("Memory")?;
    let both = host.some_integer::<i64>("MemorySwap")?.filter(|bytes| *bytes != 0);
    Ok(Resources {
        limits: Limits { nano_cpus, memory_bytes, pids: host.integer::<i64>("PidsLimit")?.max(0) },
        reservations: Reservations {
            memory_bytes: host.integer("MemoryReservation")?,
            ..Reservations::default()
        },
        // Docker includes the memory in the swap of a container, and not in that of a service.
        swap_bytes: both.map(|both| if both < 0 { both } else { both - memory_bytes }),
        memory_swappiness: host.some_integer::<i64>("MemorySwappiness")?.filter(|it| *it >= 0),
    })
}

fn log_driver(host: &Object<'_>) -> Result<Option<Driver>> {
    let log = host.object("LogConfig")?;
    let name = log.text("Type")?;
    let options: BTreeMap<String, String> = log.map("Config")?;
    Ok((!name.is_empty() || !options.is_empty()).then_some(Driver { name, options }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_types::spec::service::PortConfig;

    use super::*;

    fn read(body: Value) -> Result<(TaskSpec, CreateContainerRequest)> {
        let request = plain(&body, "db", &["5432/tcp".to_owned()])?;
        let spec = request.spec.clone().unwrap_or_default().try_into();
        Ok((spec.expect("a spec that was written can be read"), request))
    }

    #[test]
    fn a_database_is_read_as_the_command_line_sends_it() {
        let (spec, request) = read(json!({
            "Image": "postgres:16", "Env": ["A=1"], "Cmd": null, "Entrypoint": null, "Volumes": {},
            "StopTimeout": 30, "Tty": false, "AttachStdout": false,
            "HostConfig": {
                "Binds": ["data:/var/lib/postgresql/data", "/etc/pg:/etc/pg:ro"],
                "PortBindings": { "5432/tcp": [{ "HostIp": "127.0.0.1", "HostPort": "5432" }] },
                "RestartPolicy": { "Name": "unless-stopped", "MaximumRetryCount": 0 },
                "NetworkMode": "default", "CpuShares": 0, "MemorySwappiness": -1, "PidsLimit": 0,
                "MaskedPaths": null, "Memory": 1_000_000, "ExtraHosts": ["gw:host-gateway"],
            },
        }))
        .unwrap();

        let container = spec.container().unwrap();
        assert_eq!(container.stop_grace_period.as_secs(), 30);
        assert_eq!(container.hosts, ["host-gateway gw"]);
        assert_eq!(container.mounts[0].kind, MountKind::Volume);
        assert_eq!(
            (container.mounts[1].kind, container.mounts[1].read_only),
            (MountKind::Bind, true)
        );
        assert_eq!(spec.resources.limits.memory_bytes, 1_000_000);
        assert_eq!(spec.resources.memory_swappiness, None);
        assert_eq!(request.restart(), RestartMode::UnlessStopped);
        let port: PortConfig = request.ports[0].clone().try_into().unwrap();
        assert_eq!((port.published, port.host_ip), (5432, Some([127, 0, 0, 1].into())));
    }

    #[test]
    fn what_is_not_served_is_refused_by_name() {
        let refused = |host: Value| read(json!({ "HostConfig": host })).unwrap_err().to_string();

        assert!(refused(json!({ "CpusetCpus": "0" })).contains("HostConfig.CpusetCpus"));
        assert!(refused(json!({ "MaskedPaths": [] })).contains("HostConfig.MaskedPaths"));
        assert!(refused(json!({ "PidMode": "container:x" })).contains("PidMode"));
        assert!(
            refused(json!({ "SecurityOpt": ["systempaths=unconfined"] })).contains("systempaths")
        );
        assert!(refused(json!({ "Binds": ["/a:/b:odd"] })).contains("/a:/b:odd"));
    }

    #[test]
    fn all_ports_of_the_image_can_be_published() {
        let (_, request) = read(json!({ "HostConfig": { "PublishAllPorts": true } })).unwrap();
        assert_eq!((request.ports.len(), request.ports[0].target), (1, 5432));
    }

    #[test]
    fn an_empty_entry_point_takes_that_of_the_image_away() {
        let (spec, _) = read(json!({ "Entrypoint": [""], "Cmd": ["ls", "/"] })).unwrap();
        let container = spec.container().unwrap();
        assert_eq!((container.command.join(" "), container.args.len()), ("ls /".to_owned(), 0));
    }
}
