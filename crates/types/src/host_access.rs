//! Host access: the settings that give a container access to its host. Only an admin may write them.
//!
//! The functions destructure each spec, so the compiler reports a new field that is not classified here.

use crate::spec::container::{ContainerSpec, Privileges, Seccomp};
use crate::spec::mount::{Mount, MountKind};
use crate::spec::service::{PublishMode, ServiceSpec};
use crate::spec::sidecar::{SHAREABLE, service_of};
use crate::spec::task::{NetworkTarget, TaskSpec};
use crate::{TaskId, apparmor, cdi, log};

/// Capabilities that containers have by default (moby, `oci/caps/defaults.go`).
const DEFAULT_CAPABILITIES: [&str; 14] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];
/// Capabilities with which root in a container reaches the files or processes of its node.
const ESCAPE_CAPABILITIES: [&str; 6] =
    ["ALL", "DAC_READ_SEARCH", "SYS_ADMIN", "SYS_MODULE", "SYS_PTRACE", "SYS_RAWIO"];
/// Resource limits that let a process take CPU time or memory from the whole host.
const HOST_ULIMITS: [&str; 3] = ["rtprio", "nice", "rttime"];
/// The hooks of a CDI device run as root on the node, and work on the files of the container's image.
const CDI_EFFECT: &str = "uses devices of its node, and their drivers";

/// A setting by which a container reaches its host.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HostAccess {
    /// Its key in a compose file, with its value if that matters, such as `cap_add SYS_ADMIN`.
    pub setting: String,
    /// What the container can do with it.
    pub effect: &'static str,
    /// Whether the container can take over its node with it. False for mounts: only the node knows their files.
    pub is_escape: bool,
}

/// What a plain container or a privileged command may do on its host, and what it shares with services.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Exposure {
    /// Each [`HostAccess::setting`] that it has.
    pub settings: Vec<String>,
    /// The names of its volumes.
    pub volumes: Vec<String>,
    /// The tasks whose processes it shares.
    pub tasks: Vec<TaskId>,
}

impl Exposure {
    /// Whether no deployer can get host access through it, whatever the state of the cluster is.
    #[must_use]
    pub const fn is_harmless(&self) -> bool {
        let is_confined = self.settings.is_empty();
        let has_no_volume = self.volumes.is_empty();
        // It has the host access of a task whose processes it shares.
        if self.tasks.is_empty() {
            is_confined || has_no_volume
        } else {
            is_confined && has_no_volume
        }
    }
}

fn access(setting: impl Into<String>, effect: &'static str) -> HostAccess {
    HostAccess { setting: setting.into(), effect, is_escape: false }
}

fn escape(setting: impl Into<String>, effect: &'static str) -> HostAccess {
    HostAccess { is_escape: true, ..access(setting, effect) }
}

/// Returns the [`host_access`] of the task spec, the ports that the service publishes in host mode, and the
/// interfaces that tie it to a node.
#[must_use]
pub fn service_host_access(spec: &ServiceSpec) -> Vec<HostAccess> {
    let ServiceSpec { task, endpoint, annotations, mode: _, update: _, rollback: _, depends_on: _ } =
        spec;
    let ports = endpoint.ports.iter().filter(|port| port.mode == PublishMode::Host);
    let ports = ports.map(|port| {
        access(format!("ports {} in mode host", port.target), "takes a port of its node")
    });
    let parents = annotations.fields.macvlan_parents.iter();
    let parents =
        parents.map(|it| access(format!("macvlan parent {it}"), "uses an interface of its node"));
    host_access(task).into_iter().chain(ports).chain(parents).collect()
}

/// Whether `new` has host access and `old` has none, or joins a service that may have some. Such a
/// service must not keep the image that `old` resolved to, because a deployer may have chosen that image.
#[must_use]
pub fn gains_host_access(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    service_host_access(old).is_empty() && !service_host_access(new).is_empty()
        || new.task.primary().is_some_and(|it| !old.task.is_sidecar_of(it))
}

/// The settings that give a task or container host access.
#[must_use]
pub fn host_access(task: &TaskSpec) -> Vec<HostAccess> {
    let TaskSpec {
        runtime: _,
        networks,
        log_driver,
        resources,
        restart: _,
        placement: _,
        force_update: _,
        references: _,
    } = task;
    let mut settings = match task.container() {
        Some(container) => of_container(container),
        None => vec![access("a runtime other than a container", "is not confined")],
    };
    for resource in &resources.reservations.generic {
        settings.push(escape(format!("generic_resources {}", resource.kind()), CDI_EFFECT));
    }
    if networks.iter().any(|it| it.target == NetworkTarget::Host) {
        settings.push(host_network());
    }
    if let Some(driver) = log_driver.as_ref().filter(|it| !log::needs_no_server(&it.name)) {
        let effect = "writes to its node's log, or connects from its node";
        settings.push(access(format!("logging {}", driver.name), effect));
    }
    settings
}

/// The host access of a build with this network mode. Builds mount nothing of their node, and no builder grants
/// `security.insecure`.
#[must_use]
pub fn build_host_access(network: &str) -> Option<HostAccess> {
    (network == "host").then(host_network)
}

fn host_network() -> HostAccess {
    access("network host", "reaches everything that listens on its node")
}

pub(crate) fn of_container(spec: &ContainerSpec) -> Vec<HostAccess> {
    #[rustfmt::skip]
    let ContainerSpec {
        privileged, devices, pid, ipc, userns_mode, capability_add, privileges, oom_score_adj,
        ulimits, mounts, device_requests,
        // The runtime only accepts parameters of the container's own namespaces.
        sysctls: _,
        // A sidecar has the host access of its primary. `access` checks both specs.
        network_mode: _, target_task: _,
        image: _, labels: _, command: _, args: _, hostname: _, env: _, dir: _, user: _, groups: _,
        init: _, stop_signal: _, tty: _, open_stdin: _, read_only: _, stop_grace_period: _,
        healthcheck: _, hosts: _, dns: _, secrets: _, configs: _, isolation: _, capability_drop: _,
        pull: _, shutdown_delay: _, stop_after_disconnect: _, shm_size_bytes: _, api_role: _,
        attached: _, domain_name: _, container_name: _, literal_env: _, inspected: _,
    } = spec;
    let mut settings = Vec::new();
    if *privileged {
        settings.push(escape("privileged", "as good as root on its node"));
    }
    for device in devices {
        settings.push(escape(format!("devices {}", device.source), "uses this device of its node"));
    }
    for request in device_requests {
        let setting = if request.driver == cdi::DRIVER {
            format!("devices {}", request.ids.join(","))
        } else {
            "gpus".to_owned()
        };
        settings.push(escape(setting, CDI_EFFECT));
    }
    for (key, mode, effect) in [
        ("pid", pid, "sees and may kill all processes of its node"),
        ("ipc", ipc, "reads and writes the shared memory of its node"),
    ] {
        // Docker's clients name the default mode of a plain container.
        let is_confined =
            matches!(mode.as_str(), "" | "private" | SHAREABLE) || service_of(mode).is_some();
        settings.extend((!is_confined).then(|| escape(format!("{key} {mode}"), effect)));
    }
    if !userns_mode.is_empty() {
        settings.push(access(format!("userns_mode {userns_mode}"), "has the users of its node"));
    }
    settings.extend(capability_add.iter().filter_map(|name| of_capability(name)));
    settings.extend(of_profiles(privileges));
    if *oom_score_adj < 0 {
        settings.push(access("oom_score_adj", "lets the kernel kill other processes first"));
    }
    for limit in ulimits.iter().filter(|it| HOST_ULIMITS.contains(&&*it.name.to_lowercase())) {
        settings.push(access(format!("ulimits {}", limit.name), "can starve its node"));
    }
    settings.extend(mounts.iter().filter_map(of_mount));
    settings
}

fn of_capability(name: &str) -> Option<HostAccess> {
    let name = name.to_ascii_uppercase();
    let name = name.strip_prefix("CAP_").unwrap_or(&name);
    (!DEFAULT_CAPABILITIES.contains(&name)).then(|| HostAccess {
        is_escape: ESCAPE_CAPABILITIES.contains(&name),
        ..access(format!("cap_add {name}"), "a right that containers do not have")
    })
}

fn of_profiles(privileges: &Privileges) -> impl Iterator<Item = HostAccess> {
    let Privileges { credential_spec, selinux, seccomp, apparmor_profile, no_new_privileges: _ } =
        privileges;
    let profiles = [
        ("credential_spec", credential_spec.is_some()),
        ("security_opt label", selinux.is_some()),
        ("security_opt seccomp", !matches!(seccomp, None | Some(Seccomp::Default))),
        ("security_opt apparmor", !matches!(apparmor_profile.as_str(), "" | apparmor::DEFAULT)),
    ];
    let changed = profiles.into_iter().filter(|(_, is_changed)| *is_changed);
    changed.map(|(setting, _)| access(setting, "changes a protection of its node"))
}

fn of_mount(mount: &Mount) -> Option<HostAccess> {
    let driver = mount.volume.as_ref().and_then(|volume| volume.driver.as_ref());
    let effect = match mount.kind {
        MountKind::Bind if mount.source.ends_with(".sock") => "controls what answers there",
        MountKind::Bind if mount.read_only => "reads these files of its node",
        MountKind::Bind | MountKind::NamedPipe | MountKind::Cluster => {
            "reads and writes these files of its node"
        }
        MountKind::Volume if driver.is_some_and(|it| !it.options.is_empty()) => {
            "its options mount a folder, a device or a server"
        }
        MountKind::Volume | MountKind::Tmpfs | MountKind::Image => return None,
    };
    Some(access(format!("volumes {}", mount.source), effect))
}
