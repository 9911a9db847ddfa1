//! Warnings about settings of a service that do less than their user may expect.

use std::collections::BTreeSet;
use std::path::Path;

use crate::container_api::{DOCKER_SOCKETS, SWARM_SOCKETS};
use crate::notice::{Notice, Notices};
use crate::object::volume::has_compose_rules;
use crate::spec::container::ContainerSpec;
use crate::spec::mount::{Mount, MountKind};
use crate::spec::service::{EndpointMode, ServiceMode, ServiceSpec, UpdateOrder};
use crate::text::format_duration;
use crate::{Role, log};

/// Where a Docker Engine keeps its files.
pub const ENGINE_DIR: &str = "/var/lib/docker";
/// The part of [`ENGINE_DIR`] that every node has: its own volumes appear there.
pub const ENGINE_VOLUMES: &str = "/var/lib/docker/volumes";

/// A sentence for each such setting, with the remedy.
#[must_use]
pub fn spec_warnings(spec: &ServiceSpec) -> Notices {
    let name = &spec.annotations.name;
    let mut spec_warnings = Notices::default();
    if let Some(driver) = &spec.task.log_driver {
        let idle: Vec<&str> = log::idle_options(driver).collect();
        if !idle.is_empty() {
            spec_warnings.push(format!("these log options have no effect: {}", idle.join(", ")));
        }
    }
    spec_warnings.extend(spec.unused_budget());
    let is_alone = spec.mode == ServiceMode::Replicated { replicas: 1 };
    let stops_first = spec.update.as_ref().is_some_and(|it| it.order == UpdateOrder::StopFirst);
    let could_start_first =
        spec.default_update_order() == UpdateOrder::StartFirst && !keeps_image_volumes(spec);
    if is_alone && stops_first && could_start_first {
        spec_warnings.push(Notice::about(name, |name| format!(
            "the requests for service {name} wait during each update, because its only task stops \
             first: set the update order start-first"
        )));
    }
    if spec.annotations.fields.readiness.is_some() && spec.endpoint.mode == EndpointMode::DnsRr {
        spec_warnings.push(Notice::about(name, |name| format!(
            "connections to a task of service {name} stay open when it fails its readiness check, because \
             the endpoint mode dnsrr changes only DNS answers: use the mode vip"
        )));
    }
    let starts_first = spec.update.as_ref().is_some_and(|it| it.order == UpdateOrder::StartFirst);
    if starts_first && spec.has_task_address() {
        spec_warnings.push(Notice::about(name, |name| format!(
            "service {name} stops its task first, despite the order start-first: the new task needs its \
             fixed address"
        )));
    }
    let Some(container) = spec.task.container() else { return spec_warnings };
    if container.grace_period() != container.stop_grace_period {
        let period = format_duration(container.grace_period());
        spec_warnings.push(Notice::about(name, |name| format!(
            "service {name} gets {period} to stop, because its grace period is below 1ms: check the unit"
        )));
    }
    spec_warnings.extend(traefik_middlewares(spec, container));
    spec_warnings.extend(socket_rights(name, container));
    for mount in container.mounts.iter().filter(|mount| is_of_engine(mount)) {
        spec_warnings.push(format!(
            "{}: a node without a Docker Engine shows an empty folder there; tools find containers, \
             their logs and their statistics through /var/run/docker.sock",
            mount.source
        ));
    }
    for (kind, name, target) in container.files() {
        if let Some(mount) = mount_of(container, &target).filter(|it| it.kind == MountKind::Bind) {
            spec_warnings.push(format!(
                "{kind} {name} appears at {target}, in {} of the node: an empty file is there as long as \
                 the task is kept; choose a target outside of {} to avoid it",
                mount.source, mount.target
            ));
        }
    }
    spec_warnings
}

/// Whether an old and a new task would share a volume for a `VOLUME` of their image.
fn keeps_image_volumes(spec: &ServiceSpec) -> bool {
    let image = spec.image_metadata().zip(spec.task.container());
    has_compose_rules(&spec.annotations)
        && image.is_some_and(|(image, container)| !image.unmounted(container).is_empty())
}

/// A user may believe that a login or an allow list in these labels protects the routes.
fn traefik_middlewares(spec: &ServiceSpec, container: &ContainerSpec) -> Option<Notice> {
    if !spec.is_routed() {
        return None;
    }
    let keys = spec.annotations.labels.keys().chain(container.labels.keys());
    let keys = Vec::from_iter(keys.filter(|key| {
        let key = key.to_ascii_lowercase();
        key.starts_with("traefik.") && key.contains(".middlewares")
    }));
    let (first, others) = keys.split_first()?;
    let more =
        if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    Some(Notice::about(&spec.annotations.name, |name| {
        format!(
            "middlewares of Traefik have no effect on the routes of service {name} (label {first:?}{more}): \
         use labels such as swarm.https.allow and swarm.https.basic-auth"
        )
    }))
}

/// Volumes whose driver or options differ between two specs of a service. A node that has the volume
/// keeps it as it is.
#[must_use]
pub fn changed_volumes(old: &ServiceSpec, new: &ServiceSpec) -> Notices {
    let mounts = |spec: &'_ ServiceSpec| -> Vec<Mount> {
        let mounts = spec.task.container().map(|it| it.mounts.clone()).unwrap_or_default();
        mounts
            .into_iter()
            .filter(|it| it.kind == MountKind::Volume && !it.source.is_empty())
            .collect()
    };
    let driver =
        |mount: &Mount| mount.volume.as_ref().and_then(|it| it.driver.clone()).unwrap_or_default();
    let old = mounts(old);
    let changed: BTreeSet<String> = mounts(new)
        .into_iter()
        .filter(|new| {
            let mut same = old.iter().filter(|old| old.source == new.source);
            same.any(|old| driver(old) != driver(new))
        })
        .map(|mount| mount.source)
        .collect();
    let warning = |name: &str| {
        format!(
            "volume {name} keeps its former options on nodes that have it: give it another name; or save \
             its files, remove the services that mount it, run `swarm volume rm {name}` on those nodes, \
             and deploy again"
        )
    };
    changed.iter().map(|name| Notice::about(name, warning)).collect()
}

fn is_of_engine(mount: &Mount) -> bool {
    let source = Path::new(&mount.source);
    mount.kind == MountKind::Bind
        && source.starts_with(ENGINE_DIR)
        && source != Path::new(ENGINE_VOLUMES)
}

/// The innermost mount that contains a path.
fn mount_of<'a>(container: &'a ContainerSpec, path: &str) -> Option<&'a Mount> {
    let path = Path::new(path);
    let around = container.mounts.iter().filter(|mount| {
        let target = Path::new(&mount.target);
        path != target && path.starts_with(target)
    });
    around.max_by_key(|mount| Path::new(&mount.target).components().count())
}

/// A sentence on the rights of a container; `None` if it mounts no socket from a usual path.
fn socket_rights(service: &str, container: &ContainerSpec) -> Option<Notice> {
    let is_socket = |source: &str| {
        DOCKER_SOCKETS.iter().chain(&SWARM_SOCKETS).any(|it| Path::new(it) == Path::new(source))
    };
    let mut binds = container.mounts.iter().filter(|it| it.kind == MountKind::Bind);
    let source = &binds.find(|it| is_socket(&it.source))?.source;
    let rights = match container.api_role {
        Some(Role::Viewer) => "a viewer of all stacks",
        Some(Role::Deployer) => "a deployer of its stack",
        Some(Role::Admin) | None => {
            "an admin of its node, and on a manager of the cluster (the label swarm.api=read or \
             swarm.api=deploy gives less)"
        }
    };
    Some(Notice::about(service, |service| {
        format!("{source} makes service {service} {rights}; `:ro` does not restrict this access")
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ConfigId;
    use crate::spec::Driver;
    use crate::spec::mount::VolumeOptions;
    use crate::spec::secret::{ConfigReference, FileTarget};
    use crate::spec::task::TaskRuntime;

    fn spec(change: impl FnOnce(&mut ContainerSpec)) -> ServiceSpec {
        let mut container = ContainerSpec::default();
        change(&mut container);
        let mut spec = ServiceSpec::default();
        spec.task.runtime = TaskRuntime::Container(Box::new(container));
        spec
    }

    fn mount(kind: MountKind, source: &str, target: &str) -> Mount {
        let [source, target] = [source, target].map(str::to_owned);
        Mount { kind, source, target, ..Mount::default() }
    }

    #[test]
    fn a_file_below_a_bind_mount_is_named() {
        let config = |target: &str| ConfigReference {
            id: ConfigId::MIN,
            name: "conf".to_owned(),
            target: Some(FileTarget { name: target.to_owned(), ..FileTarget::default() }),
        };
        let spec_warnings = spec_warnings(&spec(|it| {
            it.mounts = vec![
                mount(MountKind::Bind, "/srv", "/data"),
                mount(MountKind::Volume, "v", "/data/inner"),
            ];
            it.configs = ["/data/a", "/data/inner/b", "data", "/database"].map(config).to_vec();
        }))
        .lines();

        assert_eq!(spec_warnings.len(), 1, "{spec_warnings:?}");
        assert!(
            spec_warnings[0].starts_with("config conf appears at /data/a, in /srv of"),
            "{spec_warnings:?}"
        );
    }

    #[test]
    fn folders_of_the_docker_engine_are_named() {
        let spec_warnings = spec_warnings(&spec(|it| {
            it.mounts =
                ["/var/lib/docker/containers", "/var/lib/docker/volumes", "/var/lib/dockers"]
                    .map(|source| mount(MountKind::Bind, source, source))
                    .to_vec();
        }))
        .lines();

        assert_eq!(spec_warnings.len(), 1, "{spec_warnings:?}");
        assert!(spec_warnings[0].starts_with("/var/lib/docker/containers: "), "{spec_warnings:?}");
    }

    #[test]
    fn a_volume_with_other_options_is_named() {
        let with = |device: &str| {
            let options = [("device".to_owned(), device.to_owned())].into();
            let driver = Some(Driver { name: String::new(), options });
            let volume = Some(VolumeOptions { driver, ..VolumeOptions::default() });
            let named = Mount { volume, ..mount(MountKind::Volume, "data", "/a") };
            let second = Mount { target: "/b".to_owned(), ..named.clone() };
            spec(|it| it.mounts = vec![named, mount(MountKind::Volume, device, "/c"), second])
        };

        assert_eq!(changed_volumes(&with("a"), &with("a")).lines(), [""; 0]);
        let changed = changed_volumes(&with("a"), &with("b")).lines();
        assert_eq!(changed.len(), 1, "{changed:?}");
        assert!(changed[0].starts_with("volume data keeps"), "{changed:?}");
    }
}
