//! The mounts of a container: what it has, and how the user asked for it.

use swarm_client::LocalVolume;
use swarm_proto::v1::mount_notation::Form;
use swarm_types::spec::mount::{Mount, MountKind, anonymous_volume, clean_target};
use swarm_types::text::grammar::ShortVolume;

use super::{Instance, container, words};
use crate::schema::{HostConfig, MountPoint};

impl Instance<'_> {
    /// The form of a mount, and its mode.
    fn notation_of(&self, mount: &Mount) -> (Form, &str) {
        let notation = self.notation.mounts.get(&mount.target);
        notation.map_or((Form::Unspecified, ""), |it| (it.form(), it.mode.as_str()))
    }

    /// `Mounts`, with the names of anonymous volumes. `volumes` are those of the node.
    pub fn mount_points(&self, volumes: &[LocalVolume]) -> Vec<MountPoint> {
        let own = self.spec.mounts.iter().map(|mount| (mount, self.notation_of(mount)));
        let own = own.filter(|(_, (form, _))| *form != Form::Tmpfs);
        let own = own.map(|(mount, (form, mode))| self.mount_point(mount, form, mode, volumes));
        // The spec of a task lacks the volumes of its image.
        let is_mounted = |path: &str| {
            self.spec.mounts.iter().any(|it| clean_target(&it.target) == clean_target(path))
        };
        let declared =
            self.settings.volumes.iter().filter(|path| !is_mounted(path)).map(|target| {
                let mount = Mount { target: target.clone(), ..Mount::default() };
                self.mount_point(&mount, Form::Declared, "", volumes)
            });
        own.chain(declared).collect()
    }

    /// Whether [`Self::mount_points`] needs the volumes of the node.
    pub fn has_volumes(&self) -> bool {
        !self.settings.volumes.is_empty()
            || self.spec.mounts.iter().any(|mount| mount.kind == MountKind::Volume)
    }

    /// As [`Self::mount_points`]. Docker's list has no `Source` for the volumes of `Config.Volumes`.
    pub(super) fn listed_mount_points(&self, volumes: &[LocalVolume]) -> Vec<MountPoint> {
        let declared = self.notation.mounts.iter().filter(|(_, it)| it.form() == Form::Declared);
        let declared: Vec<String> =
            declared.filter_map(|(target, _)| clean_target(target)).collect();
        let mut points = self.mount_points(volumes);
        for point in points.iter_mut().filter(|it| declared.contains(&it.destination)) {
            point.source.clear();
        }
        points
    }

    fn mount_point(
        &self,
        mount: &Mount,
        form: Form,
        mode: &str,
        volumes: &[LocalVolume],
    ) -> MountPoint {
        let point = MountPoint {
            kind: words::mount_kind(mount.kind),
            source: mount.source.clone(),
            destination: clean_target(&mount.target).unwrap_or_default(),
            mode: if form == Form::Short { mode.to_owned() } else { String::new() },
            is_writable: !mount.read_only,
            ..MountPoint::default()
        };
        match mount.kind {
            MountKind::Bind => {
                let propagation = mount.bind.as_ref().map(|it| it.propagation).unwrap_or_default();
                MountPoint { propagation: propagation.name(), ..point }
            }
            MountKind::Volume => {
                let name = self.volume_name(mount);
                let source =
                    volumes.iter().find(|it| it.name == name).map(|it| it.mountpoint.clone());
                // Docker gives volumes the shared SELinux label by default.
                let is_default =
                    point.mode.is_empty() && matches!(form, Form::Short | Form::Unspecified);
                let mode = if is_default { "z".to_owned() } else { point.mode.clone() };
                MountPoint {
                    name,
                    source: source.unwrap_or_default(),
                    driver: "local".to_owned(),
                    mode,
                    ..point
                }
            }
            _ => point,
        }
    }

    fn volume_name(&self, mount: &Mount) -> String {
        let task = &self.local.task;
        match task.volumes.iter().find(|it| it.mount.target == mount.target) {
            Some(tracked) => tracked.mount.name.clone(),
            None if mount.source.is_empty() => anonymous_volume(task.id.as_str(), &mount.target),
            None => mount.source.clone(),
        }
    }

    /// Adds each mount to the list that the user gave it in.
    pub(super) fn add_mounts(&self, host: &mut HostConfig) {
        for mount in &self.spec.mounts {
            match self.notation_of(mount) {
                (Form::Short, options) => {
                    let short =
                        ShortVolume { source: &mount.source, target: &mount.target, options };
                    host.binds.push(short.to_string());
                }
                (Form::Tmpfs, _) => {
                    let options =
                        mount.tmpfs.iter().flat_map(|it| &it.options).map(|it| it.join("="));
                    host.tmpfs.insert(mount.target.clone(), options.collect::<Vec<_>>().join(","));
                }
                (Form::Unspecified, propagation) => {
                    let mut long = container::mount(mount);
                    if propagation.is_empty()
                        && self.local.container.is_some()
                        && let Some(bind) = &mut long.bind_options
                    {
                        bind.propagation.clear();
                    }
                    host.mounts.push(long);
                }
                (Form::Declared | Form::Inherited, _) => {}
            }
        }
    }
}
