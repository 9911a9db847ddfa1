//! Finds the data that a service still mounts where its new image no longer looks for it.
//!
//! An image's `VOLUME` is the only hint at where a program keeps its data. The path has changed if the
//! image has a new `VOLUME` without a mount, and has none at the existing data. A `VOLUME` that is added
//! next to the old one, as for logs, changes nothing.

use std::collections::BTreeSet;
use std::path::Path;

use swarm_state::Snapshot;
use swarm_types::Service;
use swarm_types::image::familiar;
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::object::deployment::{DataEffect, DataEffectKind};
use swarm_types::object::volume_image::is_same_image;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::service::ServiceSpec;

use super::left_behind::{LeftData, Mounted, mounted, slots, stored};
use crate::data::writers::Data;
use crate::data::writers::program::repository;
use crate::facts::known_image::known_image;
use crate::facts::mounts::Mounter;

/// Maximum number of volumes and host paths that the warning names.
const MAX_NAMED: usize = 3;

/// Existing data, and the paths in which the image keeps its data instead.
pub(super) struct PathChange<'s> {
    service: &'s Service,
    /// Never empty.
    pub(super) abandoned: Vec<Mounted>,
    /// Never empty.
    new_paths: Vec<&'s str>,
}

impl<'s> PathChange<'s> {
    /// The path change that an update from the spec `old` causes, if any.
    pub(super) fn of_update(
        view: &'s Snapshot,
        old: &ServiceSpec,
        new: &'s Service,
    ) -> Option<Self> {
        let image = known_image(view, new.id, &new.spec.task)?;
        let old_paths = known_image(view, new.id, &old.task).map_or(&[][..], |it| &it.volumes);
        // The image stays, but no `VOLUME` is recorded for the old spec, perhaps because nobody had read it
        // then. Its paths would wrongly look new.
        if old.image() == new.spec.image() && old_paths.is_empty() {
            return None;
        }
        let mut new_paths = image.unmounted(new.spec.task.container()?);
        // A path that the old image declared too is not new.
        new_paths.retain(|path| old_paths.iter().all(|it| it != path));
        if new_paths.is_empty() {
            return None;
        }
        // The service already had a mount there, so that path is not new to it.
        let before = mounted(view, new.id, old, slots(old));
        new_paths.retain(|path| !has_target(&before, path));
        let mut data = written(stored(view, new.id, old), old);
        // Each new path already has a volume, as after a rollback to an image that ran before. Data that is no
        // longer mounted is then only left behind, and is no sign of a changed path.
        let now = mounted(view, new.id, &new.spec, slots(old));
        if new_paths.iter().all(|path| has_target(&now, path)) {
            data.retain(|it| now.contains(it));
        }
        // Data at a `VOLUME` of the old image is the program's, and only that counts. If there is no such data,
        // any of the mounts could be the program's.
        let is_at_old_path =
            |mounted: &Mounted| old_paths.iter().any(|path| is_nested(mounted, path));
        if !data.iter().any(is_at_old_path) {
            return Self::of_unknown_layout(new, image, data, new_paths);
        }
        let is_abandoned =
            |mounted: &Mounted| is_at_old_path(mounted) && !is_in_use(mounted, image, &new_paths);
        let abandoned = data.into_iter().filter(is_abandoned).collect();
        Self::new(new, abandoned, new_paths)
    }

    /// The path change of a service that is created again after `swarm down`, if any.
    ///
    /// Its former spec is gone, so the volumes are the only evidence. Under Compose's rules, each `VOLUME`
    /// without a mount gets an anonymous volume that outlives the service. So a path without one is new.
    pub(super) fn of_recreated(view: &'s Snapshot, new: &'s Service) -> Option<Self> {
        let spec = &new.spec;
        let image = spec.image_metadata()?;
        let has_compose_rules = Mounter::of_service(new).has_compose_rules();
        let now = mounted(view, new.id, spec, slots(spec));
        let mut new_paths = image.unmounted(spec.task.container()?);
        new_paths.retain(|path| !has_target(&now, path));
        let former_images = |mounted: &Mounted| {
            let Data::Volume(name) = &mounted.data else { return Vec::new() };
            let records = view.volume_by_name(name).into_iter().flat_map(|it| &it.images);
            let own = records.filter(|record| record.service == spec.annotations.name);
            Vec::from_iter(own.map(|record| record.image.clone()))
        };
        let mut data = written(now, spec);
        // Compare whole repositories, because `bitnami/redis` keeps its data elsewhere than `redis`.
        let is_other_repository = |old: &String| repository(old) != repository(spec.image());
        // Only data that this service has written before counts. Without Compose's rules a missing volume
        // proves nothing, so an image from another repository must have written it.
        data.retain(|mounted| {
            former_images(mounted).iter().any(|old| has_compose_rules || is_other_repository(old))
        });
        // This very image wrote all of the data, so its paths haven't changed: the user has removed the missing
        // volume. Only a digest proves that it is the same image.
        if spec.task.container().is_some_and(ContainerSpec::is_pinned)
            && data.iter().flat_map(former_images).all(|old| is_same_image(&old, spec.image()))
        {
            return None;
        }
        Self::of_unknown_layout(new, image, data, new_paths)
    }

    /// The path change if the old image doesn't tell which part of `data` is the program's. All of it counts as
    /// abandoned, unless the new image has a `VOLUME` at some part: then the program still finds its data.
    fn of_unknown_layout(
        service: &'s Service,
        image: &ImageMetadata,
        data: Vec<Mounted>,
        new_paths: Vec<&'s str>,
    ) -> Option<Self> {
        if data.iter().any(|mounted| is_in_use(mounted, image, &new_paths)) {
            return None;
        }
        Self::new(service, data, new_paths)
    }

    fn new(service: &'s Service, abandoned: Vec<Mounted>, new_paths: Vec<&'s str>) -> Option<Self> {
        let is_change = !abandoned.is_empty() && !new_paths.is_empty();
        is_change.then_some(Self { service, abandoned, new_paths })
    }

    /// The warning and the effects. Data that stays mounted above or below a new path gets only the warning,
    /// because the program may still find it. PostgreSQL 18 does, and refuses to start.
    pub(super) fn describe(&self, view: &Snapshot) -> LeftData {
        let spec = &self.service.spec;
        let name = &spec.annotations.name;
        let places =
            self.abandoned.iter().map(|it| format!("{} at {}", it.data, it.target.display()));
        let places = Vec::from_iter(places.take(MAX_NAMED)).join(", ");
        let now = mounted(view, self.service.id, spec, slots(spec));
        let is_within_reach = |it: &Mounted| {
            now.contains(it) && self.new_paths.iter().any(|path| is_nested(it, path))
        };
        let effect = |kind, data: String| DataEffect { kind, service: name.clone(), data };
        let left = self.abandoned.iter().filter(|it| !is_within_reach(it));
        let mut effects =
            Vec::from_iter(left.map(|it| effect(DataEffectKind::LeftBehind, it.data.to_string())));
        // Under Compose's rules each path gets a volume, which the plan lists like any new volume.
        if !effects.is_empty() && !Mounter::of_service(self.service).has_compose_rules() {
            let empty = self.new_paths.iter().map(|path| format!("{path} in {name}"));
            effects.extend(empty.map(|data| effect(DataEffectKind::StartsEmpty, data)));
        }
        let warning = format!(
            "the data path of service {name} changes: image {} keeps its data in {}, but the existing \
             data is in {places}; follow the image's upgrade notes, and mount the data at the new path",
            familiar(spec.image()),
            self.new_paths.join(", "),
        );
        LeftData { effects, warning, is_of_image: true }
    }
}

/// Whether the image has a `VOLUME` at the data, apart from its `new_paths`.
fn is_in_use(data: &Mounted, image: &ImageMetadata, new_paths: &[&str]) -> bool {
    let mut kept_paths = image.volumes.iter().filter(|path| !new_paths.contains(&path.as_str()));
    kept_paths.any(|path| is_nested(data, path))
}

/// The part of `data` that the spec doesn't mount read-only.
fn written(data: BTreeSet<Mounted>, spec: &ServiceSpec) -> Vec<Mounted> {
    let mounts = spec.task.container().into_iter().flat_map(|it| &it.mounts);
    let read_only =
        Vec::from_iter(mounts.filter(|it| it.read_only).map(|it| Path::new(&it.target)));
    data.into_iter().filter(|it| !read_only.contains(&it.target.as_path())).collect()
}

fn has_target(data: &BTreeSet<Mounted>, path: &str) -> bool {
    data.iter().any(|it| it.target == Path::new(path))
}

/// Whether the data is mounted at `path`, above it or below it.
fn is_nested(data: &Mounted, path: &str) -> bool {
    data.target.starts_with(path) || Path::new(path).starts_with(&data.target)
}
