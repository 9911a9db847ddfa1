//! `swarm daemon [OPTIONS]`
//!
//! Runs this machine's node until SIGTERM or SIGINT. A thin wrapper around `swarm-node`: it reads the
//! settings (flags, then the file, then defaults), sets up logging, and waits for a signal.

mod host;
mod memory;
mod metrics;
mod notify;

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use clap::ValueEnum;
use ipnetwork::Ipv4Network;
use serde::Deserialize;
use swarm_net::Balancer;
use swarm_node::{BuildSettings, ContainerPolicy, Node, Options, PageAddr, StopNotice};
use swarm_supervisor::supervise;
use swarm_types::host::total_memory;
use swarm_types::image::ImageRef;
use swarm_types::text::binary_size;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use crate::flags::grammar;
use crate::global_options::Socket;
use crate::output::Printer;

const CONFIG: &str = "/etc/swarm/daemon.toml";
/// Allowed prefix lengths of the gateway subnet. The lower limit keeps it from covering large parts
/// of the internet.
const SUBNET_BITS: std::ops::RangeInclusive<u8> = 8..=28;

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm daemon --check
  swarm daemon --listen-addr 10.0.0.1:2377 --metrics-addr 127.0.0.1:9323

SWARM_LOG sets the log level: error, warn, info (the default), debug or trace, also for single
parts: info,swarm_agent=debug")]
pub(crate) struct Daemon {
    /// Configuration file; its keys are these flags in `snake_case` [default: /etc/swarm/daemon.toml]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Check this host and exit; the exit code is 1 if a requirement is missing
    #[arg(long, conflicts_with_all = ["purge", "stop_tasks"])]
    check: bool,
    /// Remove all data of a daemon with these settings from this host, except named volumes, and exit
    #[arg(long)]
    purge: bool,
    /// Stop the daemon and all containers of this host, then exit; for use when the host shuts down
    #[arg(long, conflicts_with = "purge")]
    stop_tasks: bool,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    socket: Socket,
}

/// Settings that a flag or the configuration file can give; a flag wins.
#[derive(clap::Args, Deserialize, Debug, Default)]
#[serde(deny_unknown_fields)]
struct Settings {
    /// Directory for the state of the node [default: /var/lib/swarm]
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
    /// Mount point of a btrfs disk for the pool, which stores volumes with snapshots [default:
    /// the pool is in the state directory]
    #[arg(long, value_name = "DIR")]
    pool_dir: Option<PathBuf>,
    /// Least free space that programs in the pool see, if the disk can spare it [default: a fifth of
    /// the pool, and at least 6g or a tenth of the disk]
    #[arg(long, value_name = "BYTES")]
    pool_free_space: Option<String>,
    /// Directory for the node's socket [default: /run/swarm]
    #[arg(long, value_name = "DIR")]
    run_dir: Option<PathBuf>,
    /// Socket of containerd [default: /run/containerd/containerd.sock]
    #[arg(long, value_name = "SOCKET")]
    containerd: Option<PathBuf>,
    /// Namespace in containerd for the node's containers [default: swarm]
    #[arg(long, value_name = "NAME")]
    containerd_namespace: Option<String>,
    /// Address on which this node listens [default: 0.0.0.0:2377]
    #[arg(long, value_name = "IP:PORT")]
    listen_addr: Option<SocketAddr>,
    /// Address on which a manager serves the web page, or none [default: port 2378 on the IP of the
    /// listen address]
    #[arg(long, value_name = "IP:PORT|none")]
    page_addr: Option<String>,
    /// Parent cgroup of the containers [default: /swarm]
    #[arg(long, value_name = "PATH")]
    cgroup_parent: Option<String>,
    /// Memory that all containers together leave to the host, such as 512M; 0 for none [default: a
    /// tenth of the memory, 256M to 2G]
    #[arg(long, value_name = "SIZE")]
    memory_reserve: Option<String>,
    /// Number of containers that start at the same time [default: two for each CPU, at least 8]
    #[arg(long, value_name = "NUMBER")]
    max_concurrent_starts: Option<NonZeroU16>,
    /// Size of the logs of removed tasks, which stay for 7 days; 0 keeps none [default: 1g]
    #[arg(long, value_name = "BYTES")]
    log_retention_size: Option<String>,
    /// Folder with CDI files, which describe GPUs and other devices; may be repeated. In the
    /// configuration file: a list named `cdi_spec_dirs` [default: /etc/cdi and /var/run/cdi]
    #[arg(long = "cdi-spec-dir", value_name = "DIR")]
    cdi_spec_dirs: Option<Vec<PathBuf>>,
    /// Subnet of the bridge through which containers reach other networks [default: 172.17.0.0/16,
    /// or a free one if this host has a route there or a Docker Engine]. The node keeps its first choice
    #[arg(long, value_name = "IP/BITS")]
    gateway_subnet: Option<Ipv4Network>,
    /// Load balancer for published ports [default: keep the current one. After a boot: ipvs, or
    /// nftables on a kernel without IPVS]
    #[arg(long, value_enum)]
    mesh: Option<Mesh>,
    /// Path of the socket that serves Docker's API, or none [default: docker.sock in the run
    /// directory]
    #[arg(long, value_name = "PATH|none")]
    docker_socket: Option<PathBuf>,
    /// What containers without a service may do, such as those of `docker run` [default: full]
    #[arg(long, value_enum)]
    containers: Option<Containers>,
    /// Image of BuildKit, which builds images on this node [default: moby/buildkit:v0.35.2]
    #[arg(long, value_name = "IMAGE")]
    builder_image: Option<String>,
    /// Stop a builder after this time without a build [default: 10m]
    #[arg(long, value_name = "DURATION")]
    builder_idle_timeout: Option<String>,
    /// Size of all build caches of this node together [default: 10g]
    #[arg(long, value_name = "BYTES")]
    build_cache_limit: Option<String>,
    /// Label of this host, for `node ls --filter label=` and constraints on `engine.labels`; may be
    /// repeated. In the configuration file: a list named `labels`
    #[arg(long = "label", value_name = "KEY[=VALUE]")]
    labels: Option<Vec<String>>,
    /// Address for Prometheus metrics at `/metrics`; off by default
    #[arg(long, value_name = "IP:PORT")]
    metrics_addr: Option<SocketAddr>,
    /// Format of the log
    #[arg(long, value_enum)]
    log_format: Option<LogFormat>,
}

/// What containers without a service may do.
#[derive(ValueEnum, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "snake_case")]
enum Containers {
    /// All that `docker run` can ask for
    Full,
    /// They cannot be created or started
    Off,
}

impl From<Containers> for ContainerPolicy {
    fn from(containers: Containers) -> Self {
        match containers {
            Containers::Full => Self::Full,
            Containers::Off => Self::Off,
        }
    }
}

/// Load balancer of published ports.
#[derive(ValueEnum, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "snake_case")]
enum Mesh {
    /// Virtual services of the kernel's IPVS
    Ipvs,
    /// Rules of nftables
    Nftables,
}

impl From<Mesh> for Balancer {
    fn from(mesh: Mesh) -> Self {
        match mesh {
            Mesh::Ipvs => Self::Ipvs,
            Mesh::Nftables => Self::Nftables,
        }
    }
}

/// Format of the log.
#[derive(ValueEnum, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "snake_case")]
enum LogFormat {
    /// Human-readable text
    Text,
    /// One JSON object per line
    Json,
}

pub(crate) async fn run(args: Daemon, out: &mut Printer) -> anyhow::Result<()> {
    let settings = args.settings.or(read(args.config.as_deref())?);
    let log_format = settings.log_format;
    let metrics_addr = settings.metrics_addr;
    let options = settings.into_options()?;
    if args.check {
        return host::check(&options, out).await;
    }
    start_logging(log_format.unwrap_or(LogFormat::Text));
    #[cfg(debug_assertions)]
    act_as_older();
    if args.purge {
        return host::purge(&options, out).await;
    }
    if args.stop_tasks {
        let stopped = swarm_node::stop_tasks(&options).await.context("stop the tasks")?;
        out.line(format_args!("{stopped} containers stopped that belonged to this node's tasks"))?;
        return Ok(());
    }
    let socket = options.run_dir.join("swarm.sock");
    if let Some(requested) = args.socket.path.as_ref().filter(|requested| **requested != socket) {
        anyhow::bail!(
            "the daemon creates its socket at {}, not at {}: choose the directory with --run-dir",
            socket.display(),
            requested.display()
        );
    }

    swarm_supervisor::report_other_panics();
    #[cfg(debug_assertions)]
    let _panics = swarm_supervisor::spawn("panic injection", {
        let dir = options.run_dir.clone();
        move || swarm_supervisor::injection::follow(dir.clone())
    });
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let mut host_stops = signal(SignalKind::from_raw(swarm_node::HOST_STOPS))?;
    let mut signalled = async || {
        loop {
            tokio::select! {
                _ = terminate.recv() => return StopNotice::Daemon,
                _ = interrupt.recv() => return StopNotice::Daemon,
                _ = host_stops.recv() => return StopNotice::Host,
                _ = hangup.recv() => tracing::warn!(
                    "SIGHUP: the daemon does not reload its settings; restart it to apply changes"
                ),
            }
        }
    };
    let node = tokio::select! {
        node = Node::start(options) => node.context("start the node")?,
        _ = signalled() => return Ok(()),
    };
    let metrics = match metrics_addr {
        Some(address) => Some(metrics::Metrics::bind(address, &socket).await?),
        None => None,
    };
    let systemd = Arc::new(notify::ServiceManager::from_environment());
    systemd.notify("READY=1");
    // It also runs during the stop, which can take longer than the watchdog's limit.
    systemd.feed_watchdog().context("start the thread for systemd's watchdog")?;
    let (outcome, notice) = tokio::select! {
        notice = signalled() => (Ok(()), notice),
        failure = node.failed() => (Err(failure), StopNotice::Daemon),
        () = supervise("metrics server", || metrics::serve(metrics.as_ref())) => (Ok(()), StopNotice::Daemon),
        never = supervise("memory release", memory::purge_periodically) => match never {},
    };
    systemd.notify("STOPPING=1");
    tokio::select! {
        () = node.stop(notice) => {}
        // A second signal stops the daemon at once. No accepted change is lost: all are on disk.
        _ = signalled() => tracing::warn!("stopped at once, on a second signal"),
    }
    outcome.context("the node cannot continue")
}

/// Tests of mixed versions: the daemon refuses everything that a version of that level does not
/// know.
#[cfg(debug_assertions)]
fn act_as_older() {
    let level = std::env::var("SWARM_TEST_LEVEL").ok().and_then(|level| level.parse().ok());
    if let Some(level) = level {
        swarm_types::act_as_level(level);
    }
}

/// Reads the configuration file. It may be missing unless the user named it.
fn read(path: Option<&Path>) -> anyhow::Result<Settings> {
    let wanted = path.is_some();
    let path = path.unwrap_or(Path::new(CONFIG));
    match std::fs::read_to_string(path) {
        Ok(text) => Settings::parse(&text).with_context(|| format!("read {}", path.display())),
        Err(error) if !wanted && error.kind() == std::io::ErrorKind::NotFound => {
            Ok(Settings::default())
        }
        Err(error) => Err(error).with_context(|| format!("read {}", path.display())),
    }
}

impl Settings {
    /// Takes each setting from `self`, or from `other` if `self` lacks it.
    fn or(self, other: Self) -> Self {
        Self {
            state_dir: self.state_dir.or(other.state_dir),
            pool_dir: self.pool_dir.or(other.pool_dir),
            pool_free_space: self.pool_free_space.or(other.pool_free_space),
            run_dir: self.run_dir.or(other.run_dir),
            containerd: self.containerd.or(other.containerd),
            containerd_namespace: self.containerd_namespace.or(other.containerd_namespace),
            listen_addr: self.listen_addr.or(other.listen_addr),
            page_addr: self.page_addr.or(other.page_addr),
            cgroup_parent: self.cgroup_parent.or(other.cgroup_parent),
            memory_reserve: self.memory_reserve.or(other.memory_reserve),
            max_concurrent_starts: self.max_concurrent_starts.or(other.max_concurrent_starts),
            log_retention_size: self.log_retention_size.or(other.log_retention_size),
            cdi_spec_dirs: self.cdi_spec_dirs.or(other.cdi_spec_dirs),
            gateway_subnet: self.gateway_subnet.or(other.gateway_subnet),
            mesh: self.mesh.or(other.mesh),
            docker_socket: self.docker_socket.or(other.docker_socket),
            containers: self.containers.or(other.containers),
            builder_image: self.builder_image.or(other.builder_image),
            builder_idle_timeout: self.builder_idle_timeout.or(other.builder_idle_timeout),
            build_cache_limit: self.build_cache_limit.or(other.build_cache_limit),
            labels: self.labels.or(other.labels),
            metrics_addr: self.metrics_addr.or(other.metrics_addr),
            log_format: self.log_format.or(other.log_format),
        }
    }

    /// Parses the configuration file.
    fn parse(text: &str) -> anyhow::Result<Self> {
        Ok(toml::from_str(text)?)
    }

    fn builds(&self) -> anyhow::Result<BuildSettings> {
        let mut builds = BuildSettings::default();
        if let Some(image) = &self.builder_image {
            image.parse::<ImageRef>().with_context(|| format!("--builder-image {image}"))?;
            builds.chosen_image = Some(image.clone());
        }
        if let Some(text) = &self.builder_idle_timeout {
            builds.idle_timeout = grammar::duration(text).context("--builder-idle-timeout")?;
        }
        if let Some(text) = &self.build_cache_limit {
            builds.cache_limit = grammar::bytes(text).context("--build-cache-limit")?.try_into()?;
        }
        Ok(builds)
    }

    /// Converts the settings, and refuses invalid ones.
    fn into_options(self) -> anyhow::Result<Options> {
        if let Some(subnet) = self.gateway_subnet {
            anyhow::ensure!(
                subnet.ip() == subnet.network() && SUBNET_BITS.contains(&subnet.prefix()),
                "--gateway-subnet {subnet}: expected a network address with a prefix of {} to {} \
                 bits, as in 172.29.0.0/16",
                SUBNET_BITS.start(),
                SUBNET_BITS.end()
            );
        }
        let default = Options::default();
        let builds = self.builds()?;
        let run_dir = self.run_dir.unwrap_or(default.run_dir);
        let docker_socket = self.docker_socket.unwrap_or_else(|| run_dir.join("docker.sock"));
        Ok(Options {
            docker_socket: Some(docker_socket).filter(|path| path != Path::new("none")),
            containers: self.containers.map(Into::into).unwrap_or_default(),
            builds,
            labels: labels(self.labels.as_deref().unwrap_or_default())?,
            state_dir: self.state_dir.unwrap_or(default.state_dir),
            pool_dir: self.pool_dir,
            pool_free_space: match &self.pool_free_space {
                Some(text) => Some(grammar::bytes(text).context("--pool-free-space")?.try_into()?),
                None => None,
            },
            run_dir,
            containerd: self.containerd.unwrap_or(default.containerd),
            containerd_namespace: self.containerd_namespace.unwrap_or(default.containerd_namespace),
            listen_addr: self.listen_addr.unwrap_or(default.listen_addr),
            page_addr: page_addr(self.page_addr.as_deref())?,
            cgroup_parent: self.cgroup_parent.unwrap_or(default.cgroup_parent),
            memory_reserve: self.memory_reserve.as_deref().map(memory_reserve).transpose()?,
            max_concurrent_starts: self.max_concurrent_starts,
            log_retention_bytes: match &self.log_retention_size {
                Some(text) => grammar::bytes(text).context("--log-retention-size")?.try_into()?,
                None => default.log_retention_bytes,
            },
            cdi_spec_dirs: self.cdi_spec_dirs.unwrap_or(default.cdi_spec_dirs),
            gateway_subnet: self.gateway_subnet.unwrap_or(default.gateway_subnet),
            mesh: self.mesh.map(Into::into),
            version: crate::VERSION.to_owned(),
        })
    }
}

fn memory_reserve(text: &str) -> anyhow::Result<u64> {
    let bytes = grammar::bytes(text).with_context(|| format!("--memory-reserve {text}"))?;
    let total = total_memory(&std::fs::read_to_string("/proc/meminfo")?);
    let max = total.saturating_sub(swarm_runtime::MIN_CONTAINER_MEMORY);
    u64::try_from(bytes).ok().filter(|it| *it <= max).with_context(|| {
        format!(
            "--memory-reserve {text} leaves no memory for containers: this host has {}",
            binary_size(total)
        )
    })
}

fn page_addr(text: Option<&str>) -> anyhow::Result<PageAddr> {
    let Some(text) = text else { return Ok(PageAddr::Default) };
    match text.parse::<SocketAddr>() {
        Ok(address) if address.port() != 0 => Ok(PageAddr::At(address)),
        _ if text == "none" => Ok(PageAddr::Off),
        _ => anyhow::bail!("--page-addr {text:?}: give IP:PORT, as in 0.0.0.0:2378, or none"),
    }
}

/// Parses `KEY=VALUE` labels.
fn labels(texts: &[String]) -> anyhow::Result<BTreeMap<String, String>> {
    let mut labels = BTreeMap::new();
    for text in texts {
        let label = grammar::label(text);
        let (key, value) = label.map_err(|why| anyhow::anyhow!("--label {text:?}: {why}"))?;
        let other = labels.insert(key, value);
        anyhow::ensure!(other.is_none(), "--label {text:?}: another label has the same key");
    }
    Ok(labels)
}

fn start_logging(format: LogFormat) {
    // Openraft logs every vote and every message that another manager refuses: about fifty lines a
    // second. swarm-raft and swarm-manager log a summary instead.
    let filter = EnvFilter::try_from_env("SWARM_LOG")
        .unwrap_or_else(|_| EnvFilter::new("info,openraft=off"));
    // Tungstenite traces each message, and the input of a container may be a password.
    let filter = filter.add_directive("tungstenite=off".parse().unwrap_or_default());
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    let log = log.with_ansi(std::io::stderr().is_terminal());
    match format {
        LogFormat::Text => log.init(),
        LogFormat::Json => log.json().init(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_wins_over_the_file() {
        let file: Settings =
            Settings::parse("state_dir = \"/a\"\nlisten_addr = \"127.0.0.1:1\"").unwrap();
        let flags = Settings { state_dir: Some("/b".into()), ..Settings::default() };

        let options = flags.or(file).into_options().unwrap();

        assert_eq!(options.state_dir, Path::new("/b"));
        assert_eq!(options.listen_addr.port(), 1);
    }

    #[test]
    fn packaged_file_sets_nothing_and_shows_a_valid_value_of_each_setting() {
        let packaged = include_str!("../../packaging/daemon.toml");
        let lines = packaged.lines().filter_map(|line| line.strip_prefix('#'));
        let settings: Vec<&str> = lines.filter(|it| it.starts_with(char::is_lowercase)).collect();
        let uncommented = settings.join("\n");

        assert!(packaged.parse::<toml::Table>().unwrap().is_empty());
        Settings::parse(&uncommented).and_then(Settings::into_options).unwrap();
        let shown: toml::Table = uncommented.parse().unwrap();
        let flags = <Settings as clap::Args>::augment_args(clap::Command::new("daemon"));
        for key in flags.get_arguments().map(|flag| flag.get_id().as_str()) {
            assert!(shown.contains_key(key), "add {key} to crates/swarm/packaging/daemon.toml");
        }
    }

    /// Without the setting, systemd's default is 90 s.
    #[test]
    fn shutdown_unit_cuts_no_grace_period() {
        let unit = include_str!("../../packaging/units/swarm-tasks.service");

        let limits = Vec::from_iter(unit.lines().filter(|it| it.starts_with("Timeout")));

        assert_eq!(limits, ["TimeoutStopSec=infinity"]);
    }

    #[test]
    fn gateway_subnet_needs_enough_addresses() {
        let served = |text: &str| Settings::parse(text).and_then(Settings::into_options);
        served("gateway_subnet = \"10.9.0.0/20\"").unwrap();
        for bad in ["10.9.0.1/20", "10.0.0.0/7", "10.9.0.0/30"] {
            let refusal = served(&format!("gateway_subnet = \"{bad}\"")).unwrap_err().to_string();
            assert!(refusal.contains("--gateway-subnet"), "{refusal}");
        }
    }

    #[test]
    fn the_page_has_a_fixed_address_or_none() {
        let address = SocketAddr::from(([10, 0, 0, 1], 8443));
        assert_eq!(page_addr(Some("10.0.0.1:8443")).unwrap(), PageAddr::At(address));
        assert_eq!(page_addr(Some("none")).unwrap(), PageAddr::Off);
        for bad in ["", "2378", "0.0.0.0:0"] {
            assert!(page_addr(Some(bad)).unwrap_err().to_string().contains("--page-addr"), "{bad}");
        }
    }

    #[test]
    fn a_host_has_one_label_of_a_key() {
        let labels = |text: &str| {
            let options = Settings::parse(text).and_then(Settings::into_options);
            options.map(|options| options.labels).map_err(|refusal| refusal.to_string())
        };

        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        let both = BTreeMap::from([pair("disk", "ssd"), pair("fast", "")]);
        assert_eq!(labels("labels = [\"disk=ssd\", \"fast\"]"), Ok(both));
        for bad in ["labels = [\"=ssd\"]", "labels = [\"disk=ssd\", \"disk=tape\"]"] {
            assert!(labels(bad).unwrap_err().contains("--label"), "{bad}");
        }
    }

    #[test]
    fn an_unknown_key_is_refused_by_name() {
        let refusal = Settings::parse("stat_dir = \"/a\"").unwrap_err().to_string();

        assert!(refusal.contains("stat_dir") && refusal.contains("gateway_subnet"), "{refusal}");
    }
}
