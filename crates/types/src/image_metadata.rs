//! What an image declares, and where the cluster records it.
//!
//! A manager reads the metadata before it admits a spec, and stores it in that spec. So it is part of
//! each template and revision. A node reports it again when it has prepared a task, which also covers
//! an image that the manager could not read.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use crate::Task;
use crate::database::is_database_port;
use crate::fault::TaskWarning;
use crate::route::exposed_tcp_ports;
use crate::spec::container::ContainerSpec;
use crate::spec::mount::clean_target;
use crate::spec::service::ServiceSpec;
use crate::spec::task::TaskRuntime;

/// Maximum number of bytes in all `VOLUME` paths together. Each task has a copy of them.
const MAX_VOLUME_BYTES: usize = 2048;
/// Maximum number of `VOLUME` paths.
const MAX_VOLUMES: usize = 32;
/// Maximum number of exposed ports. An image can expose thousands. Those of databases are kept first.
const MAX_PORTS: usize = 8;
/// Longest start period with which an image can postpone deadlines and alerts.
const MAX_START_PERIOD: Duration = Duration::from_secs(24 * 3600);

/// The parts of an image's configuration that plans depend on.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ImageMetadata {
    /// The `VOLUME` paths: absolute, normalized and sorted.
    pub volumes: Vec<String>,
    /// The TCP ports of `EXPOSE`, sorted.
    pub ports: Vec<u16>,
    /// Whether the image has a `HEALTHCHECK`.
    pub has_health_check: bool,
    /// The `--start-period` of that check.
    pub start_period: Duration,
    /// It is built on a database's image, but its own command [is a tool](crate::database::is_tool).
    pub is_tool: bool,
}

impl ImageMetadata {
    /// From the values in an image's configuration. `exposed` has entries such as `80/tcp`.
    #[must_use]
    pub fn new(volumes: &[String], exposed: &[String], has_health_check: bool) -> Self {
        let ports = exposed_tcp_ports(exposed);
        Self { volumes: volumes.to_vec(), ports, has_health_check, ..Self::default() }.normalized()
    }

    /// Drops invalid paths and enforces the size limits, because an image or a node may be hostile.
    #[must_use]
    pub fn normalized(self) -> Self {
        let paths = self.volumes.iter().filter(|path| !path.contains(char::is_control));
        let paths = BTreeSet::from_iter(paths.filter_map(|path| clean_target(path)));
        let mut bytes = 0;
        let volumes = paths.into_iter().take(MAX_VOLUMES).take_while(|path| {
            bytes += path.len();
            bytes <= MAX_VOLUME_BYTES
        });
        let ranked = self.ports.iter().map(|port| (!is_database_port(*port), *port));
        let kept = BTreeSet::from_iter(ranked).into_iter().take(MAX_PORTS);
        let mut ports = Vec::from_iter(kept.map(|(_, port)| port));
        ports.sort_unstable();
        let start_period = self.start_period.min(MAX_START_PERIOD);
        Self { volumes: volumes.collect(), ports, start_period, ..self }
    }

    /// Whether a mount target is a `VOLUME` of the image, or is inside one.
    #[must_use]
    pub fn is_in_volume(&self, target: &str) -> bool {
        self.volumes.iter().any(|it| Path::new(target).starts_with(it))
    }

    /// The `VOLUME` paths for which a container gets anonymous volumes. As in Docker, only a mount, a
    /// secret or a config at exactly that path prevents this; a mount of a parent folder doesn't.
    #[must_use]
    pub fn unmounted(&self, container: &ContainerSpec) -> Vec<&str> {
        let targets = container.mounts.iter().filter_map(|mount| clean_target(&mount.target));
        let files = container.files().filter_map(|(_, _, path)| clean_target(&path));
        let targets = BTreeSet::from_iter(targets.chain(files));
        self.volumes.iter().filter(|path| !targets.contains(*path)).map(String::as_str).collect()
    }
}

/// The metadata that a manager has read for an image reference.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InspectedImage {
    /// The metadata counts only while the spec has this image.
    pub reference: String,
    /// What the image declares.
    pub metadata: ImageMetadata,
}

/// A part of a spec that comparisons ignore: all values are equal. So learning more about an image
/// never makes a spec differ, and never replaces a task.
#[derive(Clone, Debug, Default)]
pub struct Uncompared<T>(pub T);

impl<T> PartialEq for Uncompared<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Uncompared<T> {}

impl ContainerSpec {
    /// What its image declares; `None` if no manager has read that image.
    #[must_use]
    pub fn image_metadata(&self) -> Option<&ImageMetadata> {
        self.inspected.0.as_ref().filter(|it| it.reference == self.image).map(|it| &it.metadata)
    }

    /// Whether its image has a digest. The metadata of a bare tag is outdated once the tag moves.
    #[must_use]
    pub fn is_pinned(&self) -> bool {
        self.image.contains('@')
    }
}

impl ServiceSpec {
    /// As [`ContainerSpec::image_metadata`].
    #[must_use]
    pub fn image_metadata(&self) -> Option<&ImageMetadata> {
        self.task.container()?.image_metadata()
    }

    /// Records the metadata of its current image, or removes the record.
    pub fn set_image_metadata(&mut self, metadata: Option<ImageMetadata>) {
        if let TaskRuntime::Container(container) = &mut self.task.runtime {
            let reference = container.image.clone();
            container.inspected.0 = metadata.map(|metadata| InspectedImage { reference, metadata });
        }
    }
}

impl Task {
    /// What its image declares, according to its node or else its spec.
    #[must_use]
    pub fn image_metadata(&self) -> Option<&ImageMetadata> {
        let reported = self.status.container.as_ref().and_then(|it| it.image.as_ref());
        reported.or_else(|| self.spec().container()?.image_metadata())
    }

    /// The `VOLUME` paths of its image whose data is deleted with the task.
    #[must_use]
    pub fn ephemeral_paths(&self) -> Vec<&str> {
        let image = self.image_metadata().zip(self.spec().container());
        let mut paths = image.map(|(image, spec)| image.unmounted(spec)).unwrap_or_default();
        paths.retain(|path| self.volumes.iter().all(|volume| volume.mount.target != *path));
        paths
    }

    /// The warnings of its node that still hold. A running task may have got volumes since.
    pub fn warnings(&self) -> impl Iterator<Item = &TaskWarning> {
        let is_kept = |path: &String| self.volumes.iter().any(|it| it.mount.target == *path);
        self.status.warnings.iter().filter(move |warning| {
            !matches!(warning, TaskWarning::EphemeralData { paths } if paths.iter().all(is_kept))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_normalized_and_sizes_are_bounded() {
        let paths = ["/data/", "/a/../data", "/bell\x07", "/", "/conf"].map(String::from);
        let many = Vec::from_iter((1..1000).map(|number| format!("/{number}")));
        let ports = Vec::from_iter((1..1000).map(|number| format!("{number}/tcp")));

        let usual = ImageMetadata::new(&paths, &[], false);
        let large = ImageMetadata::new(&many, &ports, false);
        let long = ImageMetadata::new(&["/x".repeat(MAX_VOLUME_BYTES)], &[], false);

        assert_eq!(usual.volumes, ["/conf", "/data"]);
        assert_eq!((large.volumes.len(), large.ports.len()), (MAX_VOLUMES, MAX_PORTS));
        assert!(long.volumes.is_empty());
    }

    #[test]
    fn secret_or_config_at_the_path_of_a_volume_replaces_it() {
        use crate::IdSource;
        use crate::spec::secret::{ConfigReference, FileTarget, SecretReference};
        let paths = ["/conf", "/data", "/run/secrets/keys"].map(String::from);
        let image = ImageMetadata::new(&paths, &[], false);
        let mut ids = IdSource::seeded(1);
        let at = |name: &str| FileTarget { name: name.to_owned(), ..FileTarget::default() };
        let secrets = ["keys", "/data/key"].map(|path| SecretReference {
            id: ids.draw(),
            name: "key".into(),
            target: at(path),
        });
        let config =
            ConfigReference { id: ids.draw(), name: "conf".into(), target: Some(at("conf")) };

        let container = ContainerSpec {
            secrets: secrets.into(),
            configs: vec![config],
            ..ContainerSpec::default()
        };

        assert_eq!(image.unmounted(&container), ["/data"]);
    }

    #[test]
    fn metadata_never_makes_specs_differ_and_counts_only_for_its_image() {
        let plain = ContainerSpec { image: "db:1".to_owned(), ..ContainerSpec::default() };
        let record =
            InspectedImage { reference: "db:1".to_owned(), metadata: ImageMetadata::default() };

        let inspected = ContainerSpec { inspected: Uncompared(Some(record)), ..plain.clone() };
        let updated = ContainerSpec { image: "db:2".to_owned(), ..inspected.clone() };

        assert_eq!(inspected, plain);
        assert!(inspected.image_metadata().is_some() && updated.image_metadata().is_none());
    }
}
