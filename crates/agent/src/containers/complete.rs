//! Copies the image's defaults, and the mounts of `--volumes-from`, into the request for a new container.
//!
//! So a tag that moves later, or a source container that is removed, does not change this container.

use std::collections::{BTreeMap, BTreeSet};

use swarm_proto::v1::mount_notation::Form;
use swarm_proto::v1::{ContainerSettings, MountNotation};
use swarm_runtime::{CgroupSupport, ImageConfig};
use swarm_types::fault::TaskWarning;
use swarm_types::lookup::{self, Match};
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::mount::{Mount, MountKind, anonymous_volume, clean_target};
use swarm_types::spec::task::{TaskRuntime, TaskSpec};
use swarm_types::text::grammar::port_key;
use swarm_types::{Task, TaskId, container_api};

use super::{ContainerError, Containers, links, validate};
use crate::executor::system_paths;

impl Containers {
    /// Completes and checks a request. Returns warnings for the user.
    pub(super) async fn complete(
        &self,
        request: &mut ContainerSettings,
        tasks: Vec<swarm_proto::v1::Task>,
    ) -> Result<Vec<String>, ContainerError> {
        let mut task: TaskSpec = request.spec.take().unwrap_or_default().try_into()?;
        let TaskRuntime::Container(spec) = &mut task.runtime else {
            return Err(ContainerError::Invalid("the request describes no container".to_owned()));
        };
        let image = self.0.parts.executor.runtime.find_image(&spec.image).await;
        let image = image.map_err(|error| ContainerError::Invalid(error.to_string()))?;
        let image = image.ok_or_else(|| ContainerError::NoImage(spec.image.clone()))?;
        request.image_id = image.digest;
        // The labels of the image are not settings, so they are not checked.
        let parsed = swarm_types::labels::parse(&mut **spec);
        let mut warnings = parsed.map_err(|error| ContainerError::Invalid(error.to_string()))?;
        inherit(request, spec, &image.config);
        request.options.get_or_insert_default();
        let tasks = tasks.into_iter().map(Task::try_from).collect::<Result<Vec<_>, _>>()?;
        // As in Docker, the last source wins if several mount the same path.
        for source in request.volumes_from.clone().iter().rev() {
            self.add_mounts_from(source, &tasks, request, spec).await?;
        }
        for target in request.volumes.clone() {
            add_mount(request, spec, Mount { target, ..Mount::default() }, Form::Declared);
        }
        check_volume_driver(request, spec)?;
        warnings.extend(self.second_writer_warnings(spec).await);
        for mount in system_paths::missing(spec) {
            warnings
                .push(TaskWarning::SystemPathMissing { path: mount.source.clone() }.with_advice());
        }
        links::record_ids(request, &self.0.parts.peers.borrow());
        let host = CgroupSupport::read();
        warnings.extend(validate::discard_unsupported(request, &host));
        validate::container(&task, request, &host).map_err(ContainerError::Invalid)?;
        request.spec = Some((&task).into());
        Ok(warnings)
    }

    /// Adds the volumes and binds of `NAME[:ro|:rw]`.
    async fn add_mounts_from(
        &self,
        source: &str,
        tasks: &[Task],
        request: &mut ContainerSettings,
        spec: &mut ContainerSpec,
    ) -> Result<(), ContainerError> {
        let (name, read_only) = match source.split_once(':') {
            None => (source, false),
            Some((name, mode @ ("ro" | "rw"))) => (name, mode == "ro"),
            Some((_, mode)) => {
                return Err(ContainerError::Invalid(format!("invalid mode: {mode}")));
            }
        };
        let other = self.source(name, tasks)?;
        let Some(theirs) = other.spec().container() else { return Ok(()) };
        let mounts = match other.service() {
            Some(_) => self.mounts_of_task(&other, theirs).await?,
            None => theirs.mounts.clone(),
        };
        for mount in mounts.iter().filter(|it| it.kind != MountKind::Tmpfs) {
            let mount = shared_mount(mount, other.id, read_only);
            if mount.kind == MountKind::Volume {
                request
                    .options
                    .get_or_insert_default()
                    .inherited_volumes
                    .push(mount.source.clone());
            }
            add_mount(request, spec, mount, Form::Inherited);
        }
        // Without the label, an inherited socket of the API would have an admin's rights.
        // A task can have its role from a label of its service.
        let own =
            if other.service().is_none() { theirs.labels.get(container_api::LABEL) } else { None };
        if let Some(role) = own.map(String::as_str).or(theirs.api_role.map(|_| "read")) {
            spec.labels.entry(container_api::LABEL.to_owned()).or_insert_with(|| role.to_owned());
        }
        Ok(())
    }

    /// Finds the source of `--volumes-from` by name or id prefix, among plain containers and `tasks`.
    fn source(&self, name: &str, tasks: &[Task]) -> Result<Task, ContainerError> {
        let plain = self.list().into_iter().filter_map(|it| Task::try_from(it.task?).ok());
        let all: BTreeMap<TaskId, Task> =
            plain.chain(tasks.iter().cloned()).map(|it| (it.id, it)).collect();
        let matches = |it: &Task| Match::of(name, &it.id.to_hex(), it.name() == name);
        // `docker run` would take NOT_FOUND for a missing image.
        let missing = |_| ContainerError::Invalid(format!("No such container: {name}"));
        Ok(lookup::find(all.into_values(), matches).map_err(missing)?.0)
    }

    /// The mounts of a task's container. Its spec lacks the volumes of its image, and the names that the
    /// managers have chosen.
    async fn mounts_of_task(
        &self,
        task: &Task,
        spec: &ContainerSpec,
    ) -> Result<Vec<Mount>, ContainerError> {
        let image = self.0.parts.executor.runtime.image_config_of(task.id.as_str()).await?;
        let declared = image.volumes.into_iter().filter(|path| clean_target(path).is_some());
        let mut mounts = spec.mounts.clone();
        for target in declared {
            if mounts.iter().all(|it| clean_target(&it.target) != clean_target(&target)) {
                mounts.push(Mount { target, ..Mount::default() });
            }
        }
        for mount in &mut mounts {
            let target = clean_target(&mount.target);
            let mut tracked = task.volumes.iter();
            if let Some(tracked) = tracked.find(|it| clean_target(&it.mount.target) == target) {
                mount.source.clone_from(&tracked.mount.name);
            }
            if mount.source.contains("{{") || mount.target.contains("{{") {
                return Err(ContainerError::Invalid(format!(
                    "not supported yet: VolumesFrom {}, whose mount at {} has a template: mount it with -v",
                    task.name(),
                    mount.target
                )));
            }
        }
        Ok(mounts)
    }
}

/// As in Docker, the driver only matters for a container with a volume, which may be its image's.
fn check_volume_driver(
    request: &ContainerSettings,
    spec: &ContainerSpec,
) -> Result<(), ContainerError> {
    let driver = request.notation.as_ref().map_or("", |it| it.volume_driver.as_str());
    match spec.mounts.iter().find(|it| it.kind == MountKind::Volume) {
        Some(mount) if !matches!(driver, "" | "local") => Err(ContainerError::Invalid(format!(
            "not supported yet: HostConfig.VolumeDriver {driver} for the volume at {} (use the driver local)",
            mount.target
        ))),
        _ => Ok(()),
    }
}

/// A mount of the container `owner`, for another container.
fn shared_mount(mount: &Mount, owner: TaskId, read_only: bool) -> Mount {
    let mut mount = Mount { read_only: mount.read_only || read_only, ..mount.clone() };
    if mount.kind == MountKind::Volume {
        mount.volume.get_or_insert_default().no_copy = true;
        if mount.source.is_empty() {
            mount.source = anonymous_volume(owner.as_str(), &mount.target);
        }
    }
    mount
}

/// Copies the defaults of the image, by the rules of moby's `merge`.
fn inherit(request: &mut ContainerSettings, spec: &mut ContainerSpec, image: &ImageConfig) {
    let mut defaults = image.defaults();
    if request.no_entrypoint {
        defaults.command.clear();
    }
    spec.inherit(&defaults);
    // `--entrypoint ""` drops the entry point of the image, and also its command.
    if spec.drops_entrypoint() {
        spec.command.clear();
    }
    let ports =
        request.exposed_ports.iter().chain(&image.exposed).filter_map(|key| port_key(key).ok());
    let ports = ports.map(|(port, protocol)| format!("{port}/{}", protocol.as_str()));
    request.exposed_ports = Vec::from_iter(ports.collect::<BTreeSet<_>>());
    // Docker also ignores an invalid path in an image.
    let declared = image.volumes.iter().filter(|path| clean_target(path).is_some());
    request.volumes.extend(declared.cloned());
}

/// Adds a mount, unless the container already has a mount at the same target.
fn add_mount(request: &mut ContainerSettings, spec: &mut ContainerSpec, mount: Mount, form: Form) {
    if spec.mounts.iter().all(|it| clean_target(&it.target) != clean_target(&mount.target)) {
        let notation = MountNotation { form: form.into(), mode: String::new() };
        request.notation.get_or_insert_default().mounts.insert(mount.target.clone(), notation);
        spec.mounts.push(mount);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split(' ').map(str::to_owned).collect()
    }

    fn volume(source: &str, target: &str) -> Mount {
        Mount { source: source.into(), target: target.into(), ..Mount::default() }
    }

    #[test]
    fn own_entry_point_drops_the_command_of_the_image() {
        let image = ImageConfig {
            entrypoint: words("init"),
            cmd: words("serve"),
            ..ImageConfig::default()
        };
        let line = |command, no_entrypoint| {
            let mut request = ContainerSettings { no_entrypoint, ..ContainerSettings::default() };
            let mut spec = ContainerSpec { command, ..ContainerSpec::default() };
            inherit(&mut request, &mut spec, &image);
            [spec.command, spec.args].concat()
        };

        assert_eq!(line(Vec::new(), false), ["init", "serve"]);
        assert_eq!(line(Vec::new(), true), ["serve"]);
        assert_eq!(line(words("sh"), false), ["sh"]);
        assert!(line(vec![String::new()], false).is_empty());
    }

    #[test]
    fn valid_ports_and_volumes_of_the_image_are_added() {
        let exposed = words("80/tcp 53/udp http");
        let volumes = words("/data relative /");
        let image = ImageConfig { exposed, volumes, ..ImageConfig::default() };
        let mut request =
            ContainerSettings { exposed_ports: words("80"), ..ContainerSettings::default() };

        inherit(&mut request, &mut ContainerSpec::default(), &image);

        assert_eq!(request.exposed_ports, ["53/udp", "80/tcp"]);
        assert_eq!(request.volumes, ["/data"]);
    }

    #[test]
    fn first_mount_keeps_its_path() {
        let mut request = ContainerSettings::default();
        let mut spec = ContainerSpec::default();

        add_mount(&mut request, &mut spec, volume("db", "/data"), Form::Inherited);
        add_mount(&mut request, &mut spec, volume("", "/data/"), Form::Declared);

        assert_eq!(spec.mounts, [volume("db", "/data")]);
    }

    #[test]
    fn shared_mount_has_the_data_of_its_owner_and_no_more_rights() {
        let owner = TaskId::MIN;
        let anonymous = volume("", "/data");

        let shared = shared_mount(&anonymous, owner, true);
        let passed_on = shared_mount(&shared, TaskId::MAX, false);

        assert_eq!(passed_on, shared);
        assert_eq!(shared.source, anonymous_volume(owner.as_str(), "/data"));
        assert!(shared.read_only && shared.volume.unwrap().no_copy);
        assert!(!shared_mount(&anonymous, owner, false).read_only);
    }

    #[test]
    fn other_volume_driver_is_refused_only_with_a_volume() {
        let mut request = ContainerSettings::default();
        let mut spec = ContainerSpec::default();
        request.notation.get_or_insert_default().volume_driver = "rexray".into();
        assert!(check_volume_driver(&request, &spec).is_ok());

        spec.mounts.push(volume("", "/data"));
        assert!(check_volume_driver(&request, &spec).is_err());
    }
}
