//! The options of `docker run`.

use std::path::PathBuf;

use swarm_docker_json::view::json::words::RESTART_MODES;
use swarm_proto::v1::RestartMode;
use swarm_types::cdi::{self, DeviceRequest};
use swarm_types::spec::container::{Device, Ulimit};
use swarm_types::spec::mount::Mount;
use swarm_types::text::grammar::{PortBinding, port_bindings, word};
use swarm_types::text::parse_cpus;

use crate::flags::choices::offering;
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
    #[arg(
        long,
        value_name = "POLICY",
        value_parser = offering(&RESTART_POLICIES, restart),
        hide_possible_values = true
    )]
    pub(super) restart: Option<Restart>,
    /// Volume or host path: [SOURCE:]TARGET[:OPTIONS]
    #[arg(long, short, value_name = "VOLUME")]
    pub(super) volume: Vec<String>,
    /// Mount: type=volume|bind|tmpfs,source=...,target=...
    #[arg(long, value_name = "MOUNT", value_parser = grammar::mount)]
    pub(super) mount: Vec<Mount>,
    /// Directory in memory: PATH[:OPTIONS]
    #[arg(long, value_name = "PATH")]
    pub(super) tmpfs: Vec<String>,
    /// Publish a port: [[IP:][PORT]:]TARGET[/PROTOCOL]
    #[arg(long, short, value_name = "PORT", value_parser = ports)]
    pub(super) publish: Vec<Ports>,
    /// Publish all ports that the image names
    #[arg(long, short = 'P')]
    pub(super) publish_all: bool,
    /// Network of the container: bridge, host, none, container:NAME, or one of `swarm network ls`
    #[arg(long)]
    pub(super) network: Option<String>,
    /// Additional name of the container on its network
    #[arg(long, value_name = "NAME")]
    pub(super) network_alias: Vec<String>,
    /// Add an entry to /etc/hosts
    #[arg(long, value_name = "NAME:IP", value_parser = grammar::host)]
    pub(super) add_host: Vec<String>,
    /// DNS server
    #[arg(long, value_name = "IP", value_parser = grammar::address)]
    pub(super) dns: Vec<String>,
    /// DNS option
    #[arg(long, value_name = "OPTION")]
    pub(super) dns_option: Vec<String>,
    /// DNS search domain
    #[arg(long, value_name = "DOMAIN", value_parser = grammar::domain)]
    pub(super) dns_search: Vec<String>,
    /// Host name of the container
    #[arg(long)]
    pub(super) hostname: Option<String>,
    /// Label of the container
    #[arg(long, short, value_name = "KEY[=VALUE]", value_parser = grammar::label)]
    pub(super) label: Vec<(String, String)>,
    /// Maximum memory
    #[arg(long, short, value_name = "BYTES", value_parser = grammar::bytes)]
    pub(super) memory: Option<i64>,
    /// Maximum memory and swap together; -1 means unlimited
    #[arg(long, value_name = "BYTES", value_parser = grammar::bytes_or_unlimited, allow_hyphen_values = true)]
    pub(super) memory_swap: Option<i64>,
    /// Maximum number of CPUs
    #[arg(long, value_name = "CPUS", value_parser = parse_cpus)]
    pub(super) cpus: Option<i64>,
    /// Maximum number of processes
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    pub(super) pids_limit: Option<i64>,
    /// Size of /dev/shm
    #[arg(long, value_name = "BYTES", value_parser = grammar::bytes)]
    pub(super) shm_size: Option<i64>,
    /// Process limit
    #[arg(long, value_name = "NAME=SOFT[:HARD]", value_parser = grammar::ulimit)]
    pub(super) ulimit: Vec<Ulimit>,
    /// Give the container all capabilities and devices of this host
    #[arg(long)]
    pub(super) privileged: bool,
    /// Add a Linux capability
    #[arg(long, value_name = "CAP")]
    pub(super) cap_add: Vec<String>,
    /// Drop a Linux capability
    #[arg(long, value_name = "CAP")]
    pub(super) cap_drop: Vec<String>,
    /// GPUs of this host: all, a number, or device=ID
    #[arg(long, value_name = "GPUS", value_parser = swarm_types::text::grammar::gpus)]
    pub(super) gpus: Vec<DeviceRequest>,
    /// Device of this host: SOURCE[:TARGET[:PERMISSIONS]], or VENDOR/CLASS=NAME of a CDI device
    #[arg(long, value_name = "DEVICE", value_parser = device)]
    pub(super) device: Vec<DeviceFlag>,
    /// Security option, such as no-new-privileges
    #[arg(long, value_name = "OPTION")]
    pub(super) security_opt: Vec<String>,
    /// PID namespace: host or container:NAME shares the processes of this host or of that container
    #[arg(long, value_name = "MODE")]
    pub(super) pid: Option<String>,
    /// Shared memory: host, shareable, or container:NAME for that of a shareable container
    #[arg(long, value_name = "MODE")]
    pub(super) ipc: Option<String>,
    /// Kernel parameter
    #[arg(long, value_name = "KEY=VALUE", value_parser = grammar::pair)]
    pub(super) sysctl: Vec<(String, String)>,
    /// Supplementary group
    #[arg(long, value_name = "GROUP")]
    pub(super) group_add: Vec<String>,
    /// Make the container's root file system read-only
    #[arg(long)]
    pub(super) read_only: bool,
    /// Run an init process as process 1 of the container
    #[arg(long)]
    pub(super) init: bool,
    /// Signal that stops the container
    #[arg(long, value_name = "SIGNAL")]
    pub(super) stop_signal: Option<String>,
    /// Seconds that the container may take to stop before it is killed
    #[arg(long, value_name = "SECONDS", allow_hyphen_values = true)]
    pub(super) stop_timeout: Option<i64>,
    /// Turn off the health check of the image
    #[arg(long)]
    pub(super) no_healthcheck: bool,
    /// Log driver: json-file, local, syslog, journald, gelf or none
    #[arg(long, value_name = "DRIVER")]
    pub(super) log_driver: Option<String>,
    /// Option of the log driver, such as max-size=10m
    #[arg(long, value_name = "KEY=VALUE", value_parser = grammar::pair)]
    pub(super) log_opt: Vec<(String, String)>,
}

/// Input and output of the container.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Attach {
    pub(super) input: bool,
    pub(super) tty: bool,
    /// Removes the container when it has ended.
    pub(super) remove: bool,
}

/// A restart policy, and the maximum number of restarts; 0 means no limit.
type Restart = (RestartMode, u32);

const RESTART_POLICIES: [&str; 5] =
    ["no", "on-failure", "on-failure:MAX", "always", "unless-stopped"];

fn restart(text: &str) -> Result<Restart, String> {
    let (policy, most) = text.split_once(':').unwrap_or((text, "0"));
    match (word(policy, &RESTART_MODES), most.parse()) {
        (Ok(mode), Ok(most)) if most == 0 || mode == RestartMode::OnFailure => Ok((mode, most)),
        _ => Err(format!("one of {}", RESTART_POLICIES.join(", "))),
    }
}

/// The value of `--device`.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum DeviceFlag {
    Path(Device),
    Cdi(String),
}

fn device(text: &str) -> Result<DeviceFlag, String> {
    if cdi::split(text).is_some() {
        return Ok(DeviceFlag::Cdi(text.to_owned()));
    }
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
    Ok(DeviceFlag::Path(Device {
        source: source.to_owned(),
        target: target.to_owned(),
        permissions: permissions.to_owned(),
    }))
}

/// The ports that one flag publishes.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Ports(pub(super) Vec<PortBinding>);

fn ports(text: &str) -> Result<Ports, grammar::InvalidValue> {
    port_bindings(text).map(Ports)
}
