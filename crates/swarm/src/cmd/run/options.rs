//! The options of `docker run`, and their conversion to a request of Docker's API.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::{Map, Value, json};
use swarm_docker::view::json::mount;
use swarm_types::spec::container::Ulimit;
use swarm_types::spec::mount::Mount;
use swarm_types::text::parse_cpus;

use crate::flags::grammar;
use crate::flags::lists::environment;

/// Options that describe the process.
#[derive(clap::Args, Debug, Default)]
pub(super) struct ProcessOptions {
    /// Environment variable; KEY alone takes its value from the shell
    #[arg(long, short, value_name = "KEY[=VALUE]", value_parser = grammar::variable)]
    env: Vec<String>,
    /// Read environment variables from a file
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// User and group, by name or number
    #[arg(long, short, value_name = "USER[:GROUP]")]
    pub(super) user: Option<String>,
    /// Working directory in the container
    #[arg(long, short)]
    pub(super) workdir: Option<String>,
    /// Program that starts, instead of the image's; an empty text removes the image's
    #[arg(long, value_name = "COMMAND")]
    pub(super) entrypoint: Option<String>,
}

impl ProcessOptions {
    pub(super) fn environment(&self) -> anyhow::Result<Vec<String>> {
        environment(&self.env_file, self.env.clone())
    }
}

/// Ids of the options that `--like` takes from the service. With a group of clap instead, the error
/// would list all these options, not the option that the user gave.
pub(super) fn of_container() -> Vec<clap::Id> {
    let options = <ContainerOptions as clap::Args>::augment_args(clap::Command::new("run"));
    options.get_arguments().map(|option| option.get_id().clone()).collect()
}

/// Options that describe the container.
#[derive(clap::Args, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "one per flag")]
pub(super) struct ContainerOptions {
    /// Name of the container [default: a random one]
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(super) name: String,
    /// Run in the background, and print the container's id
    #[arg(long, short)]
    pub(super) detach: bool,
    /// When to start the container again: no, on-failure[:MAX], always, unless-stopped
    #[arg(long, value_name = "POLICY", value_parser = restart)]
    restart: Option<Restart>,
    /// Volume or host path: [SOURCE:]TARGET[:OPTIONS]
    #[arg(long, short, value_name = "VOLUME")]
    volume: Vec<String>,
    /// Mount: type=volume|bind|tmpfs,source=...,target=...
    #[arg(long, value_name = "MOUNT", value_parser = grammar::mount)]
    mount: Vec<Mount>,
    /// Directory in memory: PATH[:OPTIONS]
    #[arg(long, value_name = "PATH")]
    tmpfs: Vec<String>,
    /// Publish a port: [[IP:][PORT]:]TARGET[/PROTOCOL]
    #[arg(long, short, value_name = "PORT", value_parser = ports)]
    publish: Vec<Ports>,
    /// Publish all ports that the image names
    #[arg(long, short = 'P')]
    publish_all: bool,
    /// Network of the container: bridge, host, none, container:NAME, or one of `swarm network ls`
    #[arg(long)]
    network: Option<String>,
    /// Further name of the container on its network
    #[arg(long, value_name = "NAME")]
    network_alias: Vec<String>,
    /// Add an entry to /etc/hosts
    #[arg(long, value_name = "NAME:IP")]
    add_host: Vec<String>,
    /// DNS server
    #[arg(long, value_name = "IP", value_parser = grammar::address)]
    dns: Vec<String>,
    /// DNS option
    #[arg(long, value_name = "OPTION")]
    dns_option: Vec<String>,
    /// DNS search domain
    #[arg(long, value_name = "DOMAIN", value_parser = grammar::domain)]
    dns_search: Vec<String>,
    /// Host name of the container
    #[arg(long)]
    hostname: Option<String>,
    /// Label of the container
    #[arg(long, short, value_name = "KEY[=VALUE]", value_parser = grammar::label)]
    label: Vec<(String, String)>,
    /// Maximum memory
    #[arg(long, short, value_name = "BYTES", value_parser = grammar::bytes)]
    memory: Option<i64>,
    /// Maximum memory and swap together; -1 means unlimited
    #[arg(long, value_name = "BYTES", value_parser = grammar::bytes_or_unlimited, allow_hyphen_values = true)]
    memory_swap: Option<i64>,
    /// Maximum number of CPUs
    #[arg(long, value_name = "CPUS", value_parser = parse_cpus)]
    cpus: Option<i64>,
    /// Maximum number of processes
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    pids_limit: Option<i64>,
    /// Size of /dev/shm
    #[arg(long, value_name = "BYTES", value_parser = grammar::bytes)]
    shm_size: Option<i64>,
    /// Process limit
    #[arg(long, value_name = "NAME=SOFT[:HARD]", value_parser = grammar::ulimit)]
    ulimit: Vec<Ulimit>,
    /// Give the container all capabilities and devices of this host
    #[arg(long)]
    privileged: bool,
    /// Add a Linux capability
    #[arg(long, value_name = "CAP")]
    cap_add: Vec<String>,
    /// Drop a Linux capability
    #[arg(long, value_name = "CAP")]
    cap_drop: Vec<String>,
    /// Device of this host: SOURCE[:TARGET[:PERMISSIONS]]
    #[arg(long, value_name = "DEVICE", value_parser = device)]
    device: Vec<Value>,
    /// Security option, such as no-new-privileges
    #[arg(long, value_name = "OPTION")]
    security_opt: Vec<String>,
    /// PID namespace: host shares the processes of this host
    #[arg(long, value_name = "MODE")]
    pid: Option<String>,
    /// Shared memory: host for that of this host
    #[arg(long, value_name = "MODE")]
    ipc: Option<String>,
    /// Kernel parameter
    #[arg(long, value_name = "KEY=VALUE", value_parser = grammar::pair)]
    sysctl: Vec<(String, String)>,
    /// Supplementary group
    #[arg(long, value_name = "GROUP")]
    group_add: Vec<String>,
    /// Make the container's root file system read-only
    #[arg(long)]
    read_only: bool,
    /// Run an init process as process 1 of the container
    #[arg(long)]
    init: bool,
    /// Signal that stops the container
    #[arg(long, value_name = "SIGNAL")]
    stop_signal: Option<String>,
    /// Seconds that the container may take to stop before it is killed
    #[arg(long, value_name = "SECONDS", allow_hyphen_values = true)]
    stop_timeout: Option<i64>,
    /// Turn off the health check of the image
    #[arg(long)]
    no_healthcheck: bool,
    /// Log driver: json-file, local, syslog, journald, gelf or none
    #[arg(long, value_name = "DRIVER")]
    log_driver: Option<String>,
    /// Option of the log driver, such as max-size=10m
    #[arg(long, value_name = "KEY=VALUE", value_parser = grammar::pair)]
    log_opt: Vec<(String, String)>,
}

/// Input and output of the container.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Attach {
    pub(super) input: bool,
    pub(super) tty: bool,
    /// Removes the container when it has ended.
    pub(super) remove: bool,
}

/// The body of `POST /containers/create`, as the command line of Docker sends it.
pub(super) fn body(
    process: &ProcessOptions,
    it: &ContainerOptions,
    attach: Attach,
    (image, command): (&str, &[String]),
) -> anyhow::Result<Value> {
    let (volumes, binds): (Vec<&String>, _) = it.volume.iter().partition(|it| !it.contains(':'));
    let volumes: Map<String, Value> =
        volumes.into_iter().map(|path| (path.clone(), json!({}))).collect();
    let binds = binds.into_iter().map(|bind| bound(bind)).collect::<Result<Vec<_>, _>>()?;
    let tmpfs = it.tmpfs.iter().map(|it| it.split_once(':').unwrap_or((it, "")));
    let Restart { policy, most } = it.restart.clone().unwrap_or_default();
    let network = it.network.as_deref().unwrap_or("default");
    let mut endpoints = Map::new();
    if !it.network_alias.is_empty() {
        endpoints.insert(network.to_owned(), json!({ "Aliases": it.network_alias }));
    }
    let ulimits = it.ulimit.iter();
    let ulimits = ulimits.map(|it| json!({ "Name": it.name, "Soft": it.soft, "Hard": it.hard }));
    let health = it.no_healthcheck.then(|| json!({ "Test": ["NONE"] }));
    let mut host = json!({
        "AutoRemove": attach.remove,
        "RestartPolicy": { "Name": policy, "MaximumRetryCount": most },
        "Binds": binds,
        "Mounts": it.mount.iter().map(mount).collect::<Vec<_>>(),
        "Tmpfs": tmpfs.collect::<BTreeMap<_, _>>(),
        "PortBindings": bindings(&it.publish),
        "PublishAllPorts": it.publish_all,
        "NetworkMode": network,
        "ExtraHosts": it.add_host,
        "Dns": it.dns,
        "DnsOptions": it.dns_option,
        "DnsSearch": it.dns_search,
    });
    let limits = json!({
        "Memory": it.memory.unwrap_or(0),
        "MemorySwap": it.memory_swap.unwrap_or(0),
        "NanoCpus": it.cpus.unwrap_or(0),
        "PidsLimit": it.pids_limit,
        "ShmSize": it.shm_size.unwrap_or(0),
        "Ulimits": ulimits.collect::<Vec<_>>(),
        "Privileged": it.privileged,
        "CapAdd": it.cap_add,
        "CapDrop": it.cap_drop,
        "Devices": it.device,
        "SecurityOpt": it.security_opt,
        "PidMode": it.pid.as_deref().unwrap_or(""),
        "IpcMode": it.ipc.as_deref().unwrap_or(""),
        "Sysctls": it.sysctl.iter().cloned().collect::<BTreeMap<_, _>>(),
        "GroupAdd": it.group_add,
        "ReadonlyRootfs": it.read_only,
        "Init": it.init.then_some(true),
        "LogConfig": {
            "Type": it.log_driver.as_deref().unwrap_or(""),
            "Config": it.log_opt.iter().cloned().collect::<BTreeMap<_, _>>(),
        },
    });
    if let (Value::Object(host), Value::Object(limits)) = (&mut host, limits) {
        host.extend(limits);
    }
    Ok(json!({
        "Image": image,
        "Cmd": command,
        "Entrypoint": process.entrypoint.as_ref().map(|program| [program]),
        "Env": process.environment()?,
        "User": process.user,
        "WorkingDir": process.workdir,
        "Hostname": it.hostname,
        "Labels": it.label.iter().cloned().collect::<BTreeMap<_, _>>(),
        "Tty": attach.tty,
        "OpenStdin": attach.input,
        "StdinOnce": attach.input && !it.detach,
        "AttachStdin": attach.input && !it.detach,
        "AttachStdout": !it.detach,
        "AttachStderr": !it.detach,
        "StopSignal": it.stop_signal,
        "StopTimeout": it.stop_timeout,
        "Healthcheck": health,
        "Volumes": volumes,
        "HostConfig": host,
        "NetworkingConfig": { "EndpointsConfig": endpoints },
    }))
}

/// A restart policy; the default is none.
#[derive(Clone, PartialEq, Debug, Default)]
struct Restart {
    policy: String,
    /// Maximum number of restarts; 0 means no limit.
    most: u32,
}

fn restart(text: &str) -> Result<Restart, String> {
    let (policy, most) = text.split_once(':').unwrap_or((text, "0"));
    let is_known = ["no", "on-failure", "always", "unless-stopped"].contains(&policy);
    match most.parse() {
        Ok(most) if is_known && (most == 0 || policy == "on-failure") => {
            Ok(Restart { policy: policy.to_owned(), most })
        }
        _ => Err("one of no, on-failure, on-failure:MAX, always, unless-stopped".to_owned()),
    }
}

impl ContainerOptions {
    /// The sources of all mounts that may be paths of the host.
    pub(super) fn bind_sources(&self) -> impl Iterator<Item = &str> {
        let short = self.volume.iter().filter_map(|it| Some(it.split_once(':')?.0));
        short.chain(crate::remote::binds::sources(&self.mount))
    }
}

/// `SOURCE:TARGET[:OPTIONS]` with an absolute source if it is a relative path.
fn bound(bind: &str) -> Result<String, grammar::InvalidValue> {
    let Some((source, rest)) = bind.split_once(':').filter(|(source, _)| source.starts_with('.'))
    else {
        return Ok(bind.to_owned());
    };
    Ok(format!("{}:{rest}", grammar::absolute(source)?))
}

fn device(text: &str) -> Result<Value, String> {
    let is_permissions =
        |text: &str| !text.is_empty() && text.bytes().all(|it| b"rwm".contains(&it));
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, permissions) = match parts[..] {
        [source] => (source, source, "rwm"),
        [source, last] if is_permissions(last) => (source, source, last),
        [source, target] => (source, target, "rwm"),
        [source, target, permissions] if is_permissions(permissions) => {
            (source, target, permissions)
        }
        _ => return Err("expected SOURCE[:TARGET[:PERMISSIONS]]".to_owned()),
    };
    Ok(json!({
        "PathOnHost": source, "PathInContainer": target, "CgroupPermissions": permissions,
    }))
}

/// The ports that one flag publishes: the container's with its protocol, and address and port of the host.
#[derive(Clone, PartialEq, Debug)]
struct Ports(Vec<(String, Value)>);

/// `[[IP:][PORT]:]TARGET[/PROTOCOL]`, with ranges.
fn ports(text: &str) -> Result<Ports, String> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (outside, target) = ports.rsplit_once(':').unwrap_or(("", ports));
    let (ip, published) = match outside.rsplit_once(':') {
        Some((ip, published)) => (ip.trim_matches(['[', ']']), published),
        None if outside.contains('.') => (outside, ""),
        None => ("", outside),
    };
    let targets = range(target)?;
    let published = match published {
        "" => vec![String::new(); targets.len()],
        // The node chooses one port of the range.
        _ if targets.len() == 1 => {
            range(published)?;
            vec![published.to_owned()]
        }
        _ => range(published)?.iter().map(ToString::to_string).collect(),
    };
    if published.len() != targets.len() {
        return Err("the ranges differ in length".to_owned());
    }
    let binding = |(target, port): (&u16, String)| {
        (format!("{target}/{protocol}"), json!({ "HostIp": ip, "HostPort": port }))
    };
    Ok(Ports(targets.iter().zip(published).map(binding).collect()))
}

fn range(text: &str) -> Result<Vec<u16>, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let port = |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0);
    match (port(first), port(last)) {
        (Some(first), Some(last)) if first <= last => Ok((first..=last).collect()),
        _ => Err(format!("invalid port {text:?}: expected a number from 1 to 65535, or a range")),
    }
}

fn bindings(published: &[Ports]) -> BTreeMap<&String, Vec<&Value>> {
    let mut bindings = BTreeMap::<_, Vec<_>>::new();
    for (target, binding) in published.iter().flat_map(|ports| &ports.0) {
        bindings.entry(target).or_default().push(binding);
    }
    bindings
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        process: ProcessOptions,
        #[command(flatten)]
        container: ContainerOptions,
    }

    fn read(line: &str) -> Value {
        let line = Line::try_parse_from(["run"].into_iter().chain(line.split_whitespace()));
        let line = line.unwrap();
        let command = ["serve", "-v"].map(str::to_owned);
        body(&line.process, &line.container, Attach::default(), ("web:1", &command)).unwrap()
    }

    #[test]
    fn options_match_docker_request() {
        let body = read(
            "-e A=1 -u app --entrypoint /run --restart on-failure:3 -v data:/d -v /own -v ./x:/x:ro \
             --network back --network-alias db --tmpfs /t:size=1m --device /dev/fuse:rw",
        );

        assert_eq!((&body["Image"], &body["Cmd"]), (&json!("web:1"), &json!(["serve", "-v"])));
        assert_eq!((&body["Env"], &body["Entrypoint"]), (&json!(["A=1"]), &json!(["/run"])));
        assert_eq!(body["Volumes"], json!({ "/own": {} }));
        let host = &body["HostConfig"];
        assert_eq!(host["RestartPolicy"], json!({ "Name": "on-failure", "MaximumRetryCount": 3 }));
        assert_eq!(host["Binds"][0], "data:/d");
        let relative = host["Binds"][1].as_str().unwrap();
        assert!(relative.starts_with('/') && relative.ends_with("x:/x:ro"), "{relative}");
        assert_eq!(host["Tmpfs"], json!({ "/t": "size=1m" }));
        assert_eq!(host["Devices"][0]["CgroupPermissions"], "rw");
        let endpoints = &body["NetworkingConfig"]["EndpointsConfig"];
        assert_eq!(endpoints["back"]["Aliases"], json!(["db"]));
    }

    #[test]
    fn ports_are_bound_as_docker_binds_them() {
        let bound = |text: &str| {
            let ports = ports(text).unwrap().0.into_iter();
            let text = |value: &Value| value.as_str().unwrap().to_owned();
            let ports = ports.map(|(target, it)| {
                format!("{target}={}:{}", text(&it["HostIp"]), text(&it["HostPort"]))
            });
            ports.collect::<Vec<_>>().join(" ")
        };
        for (text, expected) in [
            ("80", "80/tcp=:"),
            ("8080:80", "80/tcp=:8080"),
            ("127.0.0.1:5432:5432", "5432/tcp=127.0.0.1:5432"),
            ("127.0.0.1::53/udp", "53/udp=127.0.0.1:"),
            ("8000-8001:80-81", "80/tcp=:8000 81/tcp=:8001"),
            ("8000-8009:80", "80/tcp=:8000-8009"),
        ] {
            assert_eq!(bound(text), expected, "{text}");
        }
        for bad in ["x", "0", "1-2:3-5", "2-1:2-1"] {
            assert!(ports(bad).is_err(), "{bad}");
        }
    }
}
