//! A container: image, process, files and health.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use super::mount::Mount;
use super::secret::{ConfigReference, SecretReference};
use crate::cdi::DeviceRequest;
use crate::image_metadata::{InspectedImage, Uncompared};
use crate::{Role, TaskId, container_api};

/// Settings of a container task. An empty field takes the image's value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ContainerSpec {
    /// Image reference, as Docker reads it.
    pub image: String,
    /// Admission sets it, and discards a client's value. Read it with [`Self::image_metadata`].
    pub inspected: Uncompared<Option<InspectedImage>>,
    /// Labels of the container.
    pub labels: BTreeMap<String, String>,
    /// Replaces the image's entry point when not empty. See also [`Self::drops_entrypoint`].
    pub command: Vec<String>,
    /// Arguments; replace the image's command when not empty.
    pub args: Vec<String>,
    /// Host name; may be a template.
    pub hostname: String,
    /// Domain of the host name.
    pub domain_name: String,
    /// `KEY=VALUE`, or `KEY` alone to remove the image's default. Values may be templates.
    pub env: Vec<String>,
    /// Working directory.
    pub dir: String,
    /// `USER[:GROUP]`, names or numbers.
    pub user: String,
    /// Supplementary groups, names or numbers.
    pub groups: Vec<String>,
    /// Security settings.
    pub privileges: Privileges,
    /// Runs an init process as pid 1; `None` means no.
    pub init: Option<bool>,
    /// Signal that asks the container to stop; empty means the image's, else SIGTERM.
    pub stop_signal: String,
    /// Allocates a terminal.
    pub tty: bool,
    /// Keeps standard input open.
    pub open_stdin: bool,
    /// Mounts the root file system read-only.
    pub read_only: bool,
    /// Volumes, binds and tmpfs.
    pub mounts: Vec<Mount>,
    /// Time between stop signal and SIGKILL; zero kills at once. To stop a container, use
    /// [`Self::grace_period`].
    pub stop_grace_period: Duration,
    /// Health check; `None` means the image's.
    pub healthcheck: Option<HealthConfig>,
    /// Lines for `/etc/hosts`, each `IP NAME [ALIAS...]`.
    pub hosts: Vec<String>,
    /// Contents of `/etc/resolv.conf`.
    pub dns: DnsConfig,
    /// Secrets to mount.
    pub secrets: Vec<SecretReference>,
    /// Configs to mount.
    pub configs: Vec<ConfigReference>,
    /// Isolation technology; only `default` has a meaning on Linux.
    pub isolation: Isolation,
    /// Kernel parameters of the container's namespaces.
    pub sysctls: BTreeMap<String, String>,
    /// Capabilities on top of the default set, as `CAP_NAME`.
    pub capability_add: Vec<String>,
    /// Capabilities taken from the default set, as `CAP_NAME`.
    pub capability_drop: Vec<String>,
    /// Resource limits of the process.
    pub ulimits: Vec<Ulimit>,
    /// -1000 to 1000; 0 means unchanged.
    pub oom_score_adj: i64,
    /// How the image is fetched.
    pub pull: PullOptions,
    /// Time between the moment the task stops serving (DNS, virtual address, mesh) and its stop
    /// signal, for proxies that refresh slowly.
    pub shutdown_delay: Duration,
    /// The node stops the task within this time after its last contact with the managers, and the
    /// managers replace the task only afterwards. Zero means that the task keeps running.
    pub stop_after_disconnect: Duration,
    /// Gives the container all capabilities and all devices of the node.
    pub privileged: bool,
    /// Devices of the node that the container may use.
    pub devices: Vec<Device>,
    /// GPUs and other CDI devices, which the container shares with others.
    pub device_requests: Vec<DeviceRequest>,
    /// Network namespace: empty for the networks of the task, `service:NAME` for that of its
    /// [primary](super::sidecar).
    pub network_mode: String,
    /// IPC namespace: empty or `shareable` for one of its own, `host` for the node's, or `service:NAME`.
    pub ipc: String,
    /// PID namespace: empty for one of its own, `host` for the node's, or `service:NAME`.
    pub pid: String,
    /// User namespace: empty for the daemon's default, `host` for the node's.
    pub userns_mode: String,
    /// Size of `/dev/shm` in bytes; 0 means the default.
    pub shm_size_bytes: i64,
    /// The role at the API's sockets that it mounts; `None` means admin. Validation derives it from the
    /// [label](crate::container_api::LABEL) of service or container.
    pub api_role: Option<Role>,
    /// A further name by which commands find the container. A [label](crate::labels) sets it.
    pub container_name: Option<String>,
    /// Placeholders in the values of variables are text. A [label](crate::labels) sets it.
    pub literal_env: bool,
    /// Starts the task when a client is attached to it, and ends it when none is left.
    pub attached: bool,
    /// The only task of its [primary](super::sidecar) that it may join, as for `swarm debug`. Without a
    /// `user`, the container has the user and group of that task.
    pub target_task: Option<TaskId>,
}

impl ContainerSpec {
    /// The time that the container gets between stop signal and SIGKILL.
    ///
    /// No program stops within a millisecond. Such a period is a number of seconds that was read as
    /// nanoseconds, so the default applies.
    #[must_use]
    pub fn grace_period(&self) -> Duration {
        let period = self.stop_grace_period;
        let lacks_unit = !period.is_zero() && period < Duration::from_millis(1);
        if lacks_unit { crate::defaults::STOP_GRACE_PERIOD } else { period }
    }

    /// Kind, name and path in the container of each secret and config.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&'static str, &str, String)> {
        let at = |dir: &str, name: &str| Path::new(dir).join(name).to_string_lossy().into_owned();
        let secrets = self.secrets.iter();
        let secrets = secrets
            .map(move |it| ("secret", it.name.as_str(), at("/run/secrets", &it.target.name)));
        let configs = self.configs.iter().filter_map(move |it| {
            let target = it.target.as_ref()?;
            Some(("config", it.name.as_str(), at("/", &target.name)))
        });
        secrets.chain(configs)
    }

    /// Whether `command` is one empty word, which is Docker's way to say: no entry point. A task then runs
    /// `args`, or the image's command.
    #[must_use]
    pub fn drops_entrypoint(&self) -> bool {
        self.command == [""]
    }

    /// Fills in what this spec leaves to its image, as Docker does when it creates a container. `image` has the
    /// image's defaults in the same fields.
    pub fn inherit(&mut self, image: &Self) {
        if self.command.is_empty() {
            self.command.clone_from(&image.command);
            or_inherit(&mut self.args, &image.args);
        }
        or_inherit(&mut self.user, &image.user);
        or_inherit(&mut self.dir, &image.dir);
        or_inherit(&mut self.stop_signal, &image.stop_signal);
        let key = |variable: &str| variable.split('=').next().unwrap_or_default().to_owned();
        let own: Vec<String> = self.env.iter().map(|it| key(it)).collect();
        self.env.extend(image.env.iter().filter(|it| !own.contains(&key(it))).cloned());
        // An image must not choose the role or the routes of its containers.
        let is_inherited = |key: &str| key != container_api::LABEL && !crate::route::is_label(key);
        for (key, value) in image.labels.iter().filter(|(key, _)| is_inherited(key)) {
            self.labels.entry(key.clone()).or_insert_with(|| value.clone());
        }
        if let Some(check) = &image.healthcheck {
            self.healthcheck.get_or_insert_default().inherit(check);
        }
    }
}

impl HealthConfig {
    /// Fills in the fields that are zero from the check of the image.
    pub fn inherit(&mut self, image: &Self) {
        or_inherit(&mut self.test, &image.test);
        or_inherit(&mut self.interval, &image.interval);
        or_inherit(&mut self.timeout, &image.timeout);
        or_inherit(&mut self.retries, &image.retries);
        or_inherit(&mut self.start_period, &image.start_period);
        or_inherit(&mut self.start_interval, &image.start_interval);
    }

    /// Whether it names a command that probes the container.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.test.first().is_some_and(|kind| kind != "NONE")
    }
}

fn or_inherit<T: Clone + Default + PartialEq>(own: &mut T, inherited: &T) {
    if *own == T::default() {
        own.clone_from(inherited);
    }
}

/// A device of the node in a container.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Device {
    /// Path on the node.
    pub source: String,
    /// Path in the container.
    pub target: String,
    /// Letters of `rwm`: read, write, make nodes.
    pub permissions: String,
}

/// How an image is fetched; a difference here alone never replaces a running task.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PullOptions {
    /// Base64 of the registry credentials' JSON, as in Docker's `X-Registry-Auth`.
    pub registry_auth: crate::Sensitive,
}

/// Windows' isolation technology, accepted because clients send it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Isolation {
    /// The platform's default.
    #[default]
    Default,
    /// A process; Windows only.
    Process,
    /// A virtual machine; Windows only.
    HyperV,
}

/// Security settings of a container.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Privileges {
    /// Windows credential spec.
    pub credential_spec: Option<CredentialSpec>,
    /// `SELinux` label.
    pub selinux: Option<SeLinuxContext>,
    /// Seccomp filter.
    pub seccomp: Option<Seccomp>,
    /// Name of the `AppArmor` profile: see [`crate::apparmor`]. Empty leaves the choice to the node.
    pub apparmor_profile: String,
    /// Forbids gaining privileges through setuid programs.
    pub no_new_privileges: bool,
}

/// Where a Windows credential spec comes from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CredentialSpec {
    /// A config's id.
    Config(String),
    /// A file on the node.
    File(String),
    /// A registry value on the node.
    Registry(String),
}

/// An `SELinux` label.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SeLinuxContext {
    /// Runs unconfined.
    pub disable: bool,
    /// User part.
    pub user: String,
    /// Role part.
    pub role: String,
    /// Type part.
    pub kind: String,
    /// Level part.
    pub level: String,
}

/// Which seccomp filter applies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Seccomp {
    /// The built-in filter.
    Default,
    /// No filter.
    Unconfined,
    /// A filter in Docker's JSON form.
    Custom(Vec<u8>),
}

/// How a container's health is found out.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct HealthConfig {
    /// `["NONE"]`, `["CMD", ...]` or `["CMD-SHELL", script, ...]`; empty means the image's.
    pub test: Vec<String>,
    /// Time between probes; zero means the default.
    pub interval: Duration,
    /// Time a probe may take; zero means the default.
    pub timeout: Duration,
    /// Failures in a row that make a container unhealthy; 0 means the default.
    pub retries: u32,
    /// Time after the start in which failures do not count.
    pub start_period: Duration,
    /// Time between probes within the start period; zero means the default.
    pub start_interval: Duration,
}

/// Contents of `/etc/resolv.conf`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DnsConfig {
    /// Addresses of name servers.
    pub nameservers: Vec<String>,
    /// Search domains.
    pub search: Vec<String>,
    /// Resolver options.
    pub options: Vec<String>,
}

/// A resource limit of a process.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Ulimit {
    /// Such as `nofile`.
    pub name: String,
    /// Soft limit; -1 means unlimited.
    pub soft: i64,
    /// Hard limit; -1 means unlimited.
    pub hard: i64,
}

/// The names that a [`Ulimit`] of a service may have.
pub(crate) const ULIMITS: [&str; 15] = [
    "core",
    "cpu",
    "data",
    "fsize",
    "locks",
    "memlock",
    "msgqueue",
    "nice",
    "nofile",
    "nproc",
    "rss",
    "rtprio",
    "rttime",
    "sigpending",
    "stack",
];

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn own_entry_point_drops_the_arguments_of_the_image() {
        let image =
            ContainerSpec { command: words("entry"), args: words("serve"), ..Default::default() };
        for (command, args, expected) in [
            ("", "", "entry serve"),
            ("", "x", "entry x"),
            ("own", "", "own"),
            ("own", "x", "own x"),
        ] {
            let command = words(command);
            let args = words(args);
            let mut spec = ContainerSpec { command, args, ..ContainerSpec::default() };

            spec.inherit(&image);

            assert_eq!([spec.command, spec.args].concat(), words(expected));
        }
    }

    #[test]
    fn own_settings_win_over_those_of_the_image() {
        let of = |env, user: &str, label: &str, test, retries| ContainerSpec {
            env: words(env),
            user: user.to_owned(),
            labels: words(label).into_iter().map(|key| (key, user.to_owned())).collect(),
            healthcheck: Some(HealthConfig { test: words(test), retries, ..Default::default() }),
            ..ContainerSpec::default()
        };
        let mut spec = of("A=2 B", "me", "both", "", 5);

        spec.inherit(&of("PATH=/bin A=1 B=1", "app", "both image swarm.api", "CMD check", 3));

        let mut expected = of("A=2 B PATH=/bin", "me", "both", "CMD check", 5);
        expected.labels.insert("image".to_owned(), "app".to_owned());
        assert_eq!(spec, expected);
    }
}
