//! Flags that set one value each. `service create` and `service update` share them.

use std::time::Duration;

use swarm_types::cdi::DeviceRequest;
use swarm_types::defaults::{SHUTDOWN_DELAY_LABEL, STOP_AFTER_DISCONNECT_LABEL};
use swarm_types::log;
use swarm_types::spec::Driver;
use swarm_types::spec::container::{CredentialSpec, HealthConfig, Isolation};
use swarm_types::spec::service::{EndpointMode, ServiceSpec};
use swarm_types::spec::task::RestartCondition;
use swarm_types::text::parse_cpus;

use super::choices::one_of;
use super::container;
use super::grammar::{self, Words};

#[derive(clap::Args, Clone, PartialEq, Debug, Default)]
pub(crate) struct Settings {
    #[command(flatten)]
    process: Process,
    #[command(flatten)]
    resources: Resources,
    #[command(flatten)]
    restart: Restart,
    #[command(flatten)]
    health: Health,
    #[command(flatten)]
    placing: PlacementFlags,
}

#[derive(clap::Args, Clone, PartialEq, Debug, Default)]
struct Process {
    /// Working directory in the container
    #[arg(long, short)]
    workdir: Option<String>,
    /// User and group, by name or number
    #[arg(long, short, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// Host name of the container; may contain a template such as {{.Task.Slot}}
    #[arg(long)]
    hostname: Option<String>,
    /// Entry point, instead of the image's; quotes work as in a shell
    #[arg(long, value_name = "COMMAND", value_parser = grammar::words)]
    entrypoint: Option<Words>,
    /// Allocate a terminal
    #[arg(long, short, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    tty: Option<bool>,
    /// Make the container's root file system read-only
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    read_only: Option<bool>,
    /// Run an init process as process 1 of the container
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    init: Option<bool>,
    /// Signal that stops the container
    #[arg(long, value_name = "SIGNAL")]
    stop_signal: Option<String>,
    /// How long a container may take to stop before it is killed [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = grammar::duration, allow_hyphen_values = true)]
    stop_grace_period: Option<Duration>,
    /// Keep a stopping task running for this time after the load balancer has dropped it. For
    /// proxies that notice the change late
    #[arg(long, value_name = "DURATION", value_parser = grammar::duration, allow_hyphen_values = true)]
    shutdown_delay: Option<Duration>,
    /// Stop a task within this time after its node has lost the managers, and replace it only
    /// afterwards. For shared storage that must not have two writers; 0s turns it off
    #[arg(long, value_name = "DURATION", value_parser = grammar::duration, allow_hyphen_values = true)]
    stop_after_disconnect: Option<Duration>,
    /// Run each task in the network of a task of another service, and on its node; "" ends that
    #[arg(long, value_name = "service:NAME")]
    network_mode: Option<String>,
    /// PID namespace to join: host, or service:NAME; "" for one of its own
    #[arg(long, value_name = "MODE")]
    pid: Option<String>,
    /// IPC namespace: host, service:NAME, or shareable for one that other services may join; "" for the
    /// default
    #[arg(long, value_name = "MODE")]
    ipc: Option<String>,
    /// Isolation of Windows containers: default, process, hyperv
    #[arg(
        long,
        value_name = "NAME",
        value_parser = one_of(&ISOLATIONS),
        hide_possible_values = true
    )]
    isolation: Option<Isolation>,
    /// Credential spec of Windows containers (not supported yet)
    #[arg(long, value_name = "SPEC", value_parser = credential_spec)]
    credential_spec: Option<Credentials>,
}

/// A Windows credential spec. `None` removes it.
#[derive(Clone, PartialEq, Debug)]
struct Credentials(Option<CredentialSpec>);

#[derive(clap::Args, Clone, PartialEq, Debug, Default)]
struct Resources {
    /// Maximum number of CPUs per task; 0 means no limit
    #[arg(long, value_name = "CPUS", value_parser = parse_cpus, allow_hyphen_values = true)]
    limit_cpu: Option<i64>,
    /// Maximum memory per task; 0 means no limit
    #[arg(long, value_name = "BYTES", value_parser = grammar::bytes, allow_hyphen_values = true)]
    limit_memory: Option<i64>,
    /// Maximum number of processes per task; 0 means no limit
    #[arg(long, value_name = "N", value_parser = grammar::count::<i64>, allow_hyphen_values = true)]
    limit_pids: Option<i64>,
    /// CPUs to reserve on the node for each task
    #[arg(long, value_name = "CPUS", value_parser = parse_cpus, allow_hyphen_values = true)]
    reserve_cpu: Option<i64>,
    /// Memory to reserve on the node for each task
    #[arg(long, value_name = "BYTES", value_parser = grammar::bytes, allow_hyphen_values = true)]
    reserve_memory: Option<i64>,
    /// Swap in addition to the memory limit [default: as much as memory]; -1 means unlimited
    #[arg(long, value_name = "BYTES", value_parser = grammar::bytes_or_unlimited, allow_hyphen_values = true)]
    memory_swap: Option<i64>,
    /// How readily the kernel swaps out memory of the container, 0 to 100; -1 means the kernel's
    /// default
    #[arg(long, value_name = "N", value_parser = |text: &str| grammar::within(text, -1..=100), allow_hyphen_values = true)]
    memory_swappiness: Option<i64>,
    /// How readily the kernel kills the container when memory runs out, -1000 to 1000
    #[arg(long, value_name = "N", value_parser = |text: &str| grammar::within(text, -1000..=1000), allow_hyphen_values = true)]
    oom_score_adj: Option<i64>,
    /// GPUs that each task shares with others: all, a number, or device=ID; 0 means none
    #[arg(long, value_name = "GPUS", value_parser = swarm_types::text::grammar::gpus)]
    gpus: Option<DeviceRequest>,
}

#[derive(clap::Args, Clone, PartialEq, Debug, Default)]
struct Restart {
    /// When to replace a task that has exited: none, on-failure, any [default: any]
    #[arg(
        long,
        value_name = "CONDITION",
        value_parser = one_of(&CONDITIONS),
        hide_possible_values = true
    )]
    restart_condition: Option<RestartCondition>,
    /// Delay before the replacement starts [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = grammar::duration, allow_hyphen_values = true)]
    restart_delay: Option<Duration>,
    /// Maximum number of replacements per slot; 0 means unlimited
    #[arg(long, value_name = "N", value_parser = grammar::count::<u64>, allow_hyphen_values = true)]
    restart_max_attempts: Option<u64>,
    /// Time window for --restart-max-attempts; 0s counts all replacements
    #[arg(long, value_name = "DURATION", value_parser = grammar::duration, allow_hyphen_values = true)]
    restart_window: Option<Duration>,
}

#[derive(clap::Args, Clone, PartialEq, Debug, Default)]
struct Health {
    /// Command that checks the container's health
    #[arg(long, value_name = "COMMAND")]
    health_cmd: Option<String>,
    /// Time between two health checks
    #[arg(long, value_name = "DURATION", value_parser = grammar::duration, allow_hyphen_values = true)]
    health_interval: Option<Duration>,
    /// Time limit of a health check
    #[arg(long, value_name = "DURATION", value_parser = grammar::duration, allow_hyphen_values = true)]
    health_timeout: Option<Duration>,
    /// Number of failed checks in a row after which the container is unhealthy
    #[arg(long, value_name = "N", value_parser = grammar::count::<u32>, allow_hyphen_values = true)]
    health_retries: Option<u32>,
    /// Time after the start in which failed checks do not count
    #[arg(long, value_name = "DURATION", value_parser = grammar::duration, allow_hyphen_values = true)]
    health_start_period: Option<Duration>,
    /// Time between two checks during the start period
    #[arg(long, value_name = "DURATION", value_parser = grammar::duration, allow_hyphen_values = true)]
    health_start_interval: Option<Duration>,
    /// Turn off the health check of the image
    #[arg(long, conflicts_with_all = ["health_cmd", "health_interval", "health_timeout", "health_retries", "health_start_period", "health_start_interval"])]
    no_healthcheck: bool,
}

#[derive(clap::Args, Clone, PartialEq, Debug, Default)]
struct PlacementFlags {
    /// Maximum number of tasks per node; 0 means unlimited
    #[arg(long, value_name = "N", value_parser = grammar::count::<u64>, allow_hyphen_values = true)]
    replicas_max_per_node: Option<u64>,
    /// What the service's name resolves to: vip (one virtual address) or dnsrr (the addresses of
    /// its tasks)
    #[arg(
        long,
        value_name = "MODE",
        value_parser = one_of(&ENDPOINT_MODES),
        hide_possible_values = true
    )]
    endpoint_mode: Option<EndpointMode>,
    /// Log driver: json-file, local, syslog, journald, gelf or none
    #[arg(long, value_name = "DRIVER")]
    log_driver: Option<String>,
    /// Option of the log driver, such as max-size=10m
    #[arg(long, value_name = "KEY=VALUE", value_parser = grammar::pair)]
    log_opt: Vec<(String, String)>,
}

impl Settings {
    /// Applies the given flags.
    ///
    /// # Errors
    ///
    /// When flags exclude each other, or exclude a setting of the spec.
    pub(crate) fn apply(self, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        self.process.apply(spec)?;
        self.resources.apply(spec)?;
        self.restart.apply(spec);
        self.health.apply(spec)?;
        self.placing.apply(spec);
        Ok(())
    }
}

/// Sets `field` when a value was given.
fn set<T>(field: &mut T, given: Option<T>) {
    if let Some(value) = given {
        *field = value;
    }
}

impl Process {
    fn apply(self, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        for (label, time) in [
            (SHUTDOWN_DELAY_LABEL, self.shutdown_delay),
            (STOP_AFTER_DISCONNECT_LABEL, self.stop_after_disconnect),
        ] {
            anyhow::ensure!(
                time.is_none() || !spec.annotations.labels.contains_key(label),
                "--{} conflicts with the label {label}: change or remove that label",
                label.trim_start_matches("swarm.")
            );
        }
        let it = container(spec)?;
        set(&mut it.dir, self.workdir);
        set(&mut it.user, self.user);
        set(&mut it.hostname, self.hostname);
        set(&mut it.command, self.entrypoint.map(|words| words.0));
        set(&mut it.tty, self.tty);
        set(&mut it.read_only, self.read_only);
        set(&mut it.init, self.init.map(Some));
        set(&mut it.stop_signal, self.stop_signal);
        set(&mut it.stop_grace_period, self.stop_grace_period);
        set(&mut it.shutdown_delay, self.shutdown_delay);
        set(&mut it.stop_after_disconnect, self.stop_after_disconnect);
        set(&mut it.network_mode, self.network_mode);
        set(&mut it.pid, self.pid);
        set(&mut it.ipc, self.ipc);
        set(&mut it.isolation, self.isolation);
        set(&mut it.privileges.credential_spec, self.credential_spec.map(|it| it.0));
        Ok(())
    }
}

impl Resources {
    fn apply(self, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        set(&mut container(spec)?.oom_score_adj, self.oom_score_adj);
        if let Some(gpus) = self.gpus {
            let requests = &mut container(spec)?.device_requests;
            requests.retain(|it| !it.is_for_gpus());
            requests.extend(Some(gpus).filter(|it| it.count != 0 || !it.ids.is_empty()));
        }
        let it = &mut spec.task.resources;
        set(&mut it.limits.nano_cpus, self.limit_cpu);
        set(&mut it.limits.memory_bytes, self.limit_memory);
        set(&mut it.limits.pids, self.limit_pids);
        set(&mut it.reservations.nano_cpus, self.reserve_cpu);
        set(&mut it.reservations.memory_bytes, self.reserve_memory);
        set(&mut it.memory_swappiness, self.memory_swappiness.map(Some));
        set(&mut it.swap_bytes, self.memory_swap.map(Some));
        anyhow::ensure!(
            self.memory_swap.is_none() || it.limits.memory_bytes > 0,
            "--memory-swap needs --limit-memory"
        );
        Ok(())
    }
}

impl Restart {
    fn apply(self, spec: &mut ServiceSpec) {
        let it = &mut spec.task.restart;
        set(&mut it.condition, self.restart_condition);
        set(&mut it.delay, self.restart_delay);
        set(&mut it.max_attempts, self.restart_max_attempts);
        set(&mut it.window, self.restart_window);
    }
}

impl Health {
    fn is_given(&self) -> bool {
        let durations = [
            self.health_interval,
            self.health_timeout,
            self.health_start_period,
            self.health_start_interval,
        ];
        self.health_cmd.is_some()
            || self.health_retries.is_some()
            || durations.iter().any(Option::is_some)
    }

    fn apply(self, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        let check = &mut container(spec)?.healthcheck;
        if self.no_healthcheck {
            *check =
                Some(HealthConfig { test: vec!["NONE".to_owned()], ..HealthConfig::default() });
        }
        if !self.is_given() {
            return Ok(());
        }
        let it = check.get_or_insert_default();
        if it.test.first().is_some_and(|word| word == "NONE") {
            it.test.clear();
        }
        if let Some(command) = self.health_cmd {
            let shell = || vec!["CMD-SHELL".to_owned(), command.clone()];
            it.test = if command.is_empty() { Vec::new() } else { shell() };
        }
        set(&mut it.interval, self.health_interval);
        set(&mut it.timeout, self.health_timeout);
        set(&mut it.retries, self.health_retries);
        set(&mut it.start_period, self.health_start_period);
        set(&mut it.start_interval, self.health_start_interval);
        Ok(())
    }
}

impl PlacementFlags {
    fn apply(self, spec: &mut ServiceSpec) {
        set(&mut spec.task.placement.max_replicas, self.replicas_max_per_node);
        set(&mut spec.endpoint.mode, self.endpoint_mode);
        let driver = &mut spec.task.log_driver;
        if let Some(name) = self.log_driver.filter(|name| !name.is_empty()) {
            *driver = Some(Driver { name, ..Driver::default() });
        }
        if !self.log_opt.is_empty() {
            // Without a driver's name, the options belong to the driver that the service has or
            // gets by default.
            let default = || Driver { name: log::DEFAULT_DRIVER.to_owned(), ..Driver::default() };
            driver.get_or_insert_with(default).options.extend(self.log_opt);
        }
    }
}

const ISOLATIONS: [(&str, Isolation); 3] = [
    ("default", Isolation::Default),
    ("process", Isolation::Process),
    ("hyperv", Isolation::HyperV),
];

fn credential_spec(text: &str) -> Result<Credentials, String> {
    Ok(Credentials(match text.split_once("://") {
        None if text.is_empty() => None,
        Some(("file", name)) if !name.is_empty() => Some(CredentialSpec::File(name.to_owned())),
        Some(("registry", name)) if !name.is_empty() => {
            Some(CredentialSpec::Registry(name.to_owned()))
        }
        Some(("config", _)) => return Err("config:// is not supported yet".to_owned()),
        _ => return Err("expected file://NAME or registry://NAME".to_owned()),
    }))
}

const CONDITIONS: [(&str, RestartCondition); 3] = [
    ("none", RestartCondition::None),
    ("on-failure", RestartCondition::OnFailure),
    ("any", RestartCondition::Any),
];

const ENDPOINT_MODES: [(&str, EndpointMode); 2] =
    [("vip", EndpointMode::Vip), ("dnsrr", EndpointMode::DnsRr)];
