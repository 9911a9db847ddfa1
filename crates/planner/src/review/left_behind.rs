//! Names the data that a service no longer finds after a request, as after the rename of a volume.
//!
//! A tie is the stored record of the node that has a service's host folders and devices.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use swarm_state::{Event, Snapshot};
use swarm_types::image::familiar;
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::object::deployment::{DataEffect, DataEffectKind};
use swarm_types::object::folder::HostFolder;
use swarm_types::object::volume_image::{ImageOrder, is_same_image};
use swarm_types::spec::mount::Mount;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Object, Service, ServiceId};

use super::data_paths::PathChange;
use super::effect::Effect;
use crate::data::placement::members::{has_data, planned_volumes, slot_numbers};
use crate::data::writers::program::Likeness;
use crate::data::writers::{Data, how_to_mount, is_one_off};
use crate::facts::known_image::{is_paused_unread, known_image};
use crate::facts::mounts::{Mounter, concurrency, is_socket, users_of};
use crate::facts::stack::services_of;

/// Data, and where a container sees it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mounted {
    pub(super) data: Data,
    pub(super) target: PathBuf,
    subpath: String,
}

/// Data that a service no longer finds.
pub(crate) struct LeftData {
    pub(crate) effects: Vec<DataEffect>,
    pub(crate) warning: String,
    /// Only the image causes it; no mount has changed.
    pub(crate) is_of_image: bool,
}

/// The data that services lose by a change of their mounts or their image.
pub(super) fn of_changed_services(effect: &Effect<'_>) -> Vec<LeftData> {
    let view = effect.before;
    let mut found = Vec::new();
    for (old, new) in effect.services() {
        let Some(old) = old else { continue };
        // The last update paused before anyone had read its image, so no plan has checked that image's data
        // path. Compare with the spec before that update.
        let paused = view.service(&new.id).filter(|it| is_paused_unread(view, it));
        let last_run = paused.and_then(|it| it.previous_spec()).unwrap_or(old);
        let path_change = PathChange::of_update(view, last_run, new);
        found.extend(path_change.iter().map(|it| it.describe(view)));
        if mounts(old) == mounts(&new.spec) && old.image() == new.spec.image() {
            continue;
        }
        let update = Update {
            effect,
            old,
            new,
            before: mounted(view, new.id, old, slots(old)),
            now: mounted(view, new.id, &new.spec, slots(old)),
            image: known_image(view, new.id, &new.spec.task),
        };
        for data in stored(view, new.id, old) {
            // The warning about the path change already names this data.
            let is_reported = path_change.iter().any(|change| change.abandoned.contains(&data));
            if !is_reported && update.loses(&data) {
                found.extend(update.describe(&data));
            }
        }
    }
    found
}

/// A change of the mounts or the image of one service.
struct Update<'a> {
    effect: &'a Effect<'a>,
    old: &'a ServiceSpec,
    new: &'a Service,
    /// What the old spec mounts.
    before: BTreeSet<Mounted>,
    /// What the new spec mounts in the same slots.
    now: BTreeSet<Mounted>,
    /// The new image, if it is known.
    image: Option<&'a ImageMetadata>,
}

impl Update<'_> {
    /// Whether the service no longer finds data of its own at the same path.
    fn loses(&self, mounted: &Mounted) -> bool {
        !self.keeps(mounted) && !self.only_reads(mounted) && !self.bundles(mounted)
    }

    /// Whether the new spec has the same data at the same path.
    fn keeps(&self, mounted: &Mounted) -> bool {
        // The user has removed the mount. `now` may still list its anonymous volume, which the slot keeps, but
        // the container gets it only if the image has a `VOLUME` there.
        let loses_mount = has_mount(self.old, mounted) && !has_mount(&self.new.spec, mounted);
        if loses_mount && !self.declares(&mounted.target) {
            return false;
        }
        if self.now.contains(mounted) {
            return true;
        }
        // The new spec may name the same volume without its options, such as those of an NFS server. The node
        // keeps the options, so that is still the same data.
        let Data::Unmanaged(name) = &mounted.data else { return false };
        self.now.contains(&Mounted { data: Data::Volume(name.clone()), ..mounted.clone() })
    }

    /// Whether the service mounted the volume read-only, and another service still mounts it. Then the data is
    /// that service's.
    fn only_reads(&self, mounted: &Mounted) -> bool {
        let Data::Volume(name) = &mounted.data else { return false };
        let mut read_only = mounts(self.old).iter().filter(|mount| mount.read_only);
        // Slot 1 stands for all slots: they mount the same volume, unless its name depends on the slot.
        read_only.any(|mount| Path::new(&mount.target) == mounted.target)
            && users_of(&self.effect.after, name, 1).iter().any(|user| user.id != self.new.id)
    }

    /// Whether a secret replaces the host path at the same target. That happens when the user adds `:ro`:
    /// `swarm up` then sends the files with the release, as a secret.
    fn bundles(&self, mounted: &Mounted) -> bool {
        let mut secrets = self.new.spec.task.container().into_iter().flat_map(|it| &it.secrets);
        matches!(mounted.data, Data::Path(_))
            && secrets.any(|secret| Path::new(&secret.target.name) == mounted.target)
    }

    /// Whether the new image has a `VOLUME` at the path.
    fn declares(&self, path: &Path) -> bool {
        self.image.is_some_and(|image| image.volumes.iter().any(|it| Path::new(it) == path))
    }

    /// The warning about lost data; `None` if the request shows that the user means it.
    fn describe(&self, left: &Mounted) -> Option<LeftData> {
        let spec = &self.new.spec;
        // The same data is mounted at another path.
        let mut added = self.now.difference(&self.before);
        if let Some(moved) = added.find(|to| to.data == left.data && to.subpath == left.subpath) {
            if self.follows_image(&left.target, &moved.target) {
                return None;
            }
            return Some(moved_data(self.old, left, &moved.target, &self.now));
        }
        // Neither spec has a mount here, so this is the anonymous volume for a `VOLUME` of the old image.
        if !has_mount(self.old, left) && !has_mount(spec, left) {
            return Some(undeclared_data(spec, left));
        }
        // The user hands the data to another service.
        let is_unmounted = self.now.iter().all(|kept| kept.data != left.data);
        if is_unmounted && is_taken_over(self.effect, self.new.id, &left.data) {
            return None;
        }
        // The same data may still be mounted there, but with another subpath.
        let successor =
            self.now.iter().find(|new| new.data == left.data && new.target == left.target);
        let has_subpath = successor.is_some_and(|new| !new.subpath.is_empty());
        Some(left_data(self.old, left, "no longer mounts it", has_subpath))
    }

    /// Whether a mount moves to the image's `VOLUME`, together with a new image or to undo the last change.
    fn follows_image(&self, from: &Path, to: &Path) -> bool {
        if self.declares(from) || !self.declares(to) {
            return false;
        }
        // An upgrade: the user moves the mount to where the new image keeps its data.
        if self.old.image() != self.new.spec.image() {
            return true;
        }
        // The image stays, so the move counts only if it brings back the mounts of the previous spec.
        let earlier = self.effect.before.service(&self.new.id).and_then(|it| it.previous_spec());
        earlier.is_some_and(|spec| mounts(spec) == mounts(&self.new.spec))
    }
}

fn has_mount(spec: &ServiceSpec, mounted: &Mounted) -> bool {
    mounts(spec).iter().any(|mount| Path::new(&mount.target) == mounted.target)
}

/// Whether another service begins to mount the data with this request, as the old server does in a database
/// upgrade. One that had it before, such as a backup tool, says nothing about the user's intent.
fn is_taken_over(effect: &Effect<'_>, from: ServiceId, data: &Data) -> bool {
    let has_data = |id: ServiceId, spec: &ServiceSpec| {
        mounted(effect.before, id, spec, slots(spec)).iter().any(|it| it.data == *data)
    };
    effect.services().any(|(old, new)| {
        new.id != from
            && has_data(new.id, &new.spec)
            && !old.is_some_and(|old| has_data(new.id, old))
    })
}

/// The data of pruned services, and of left-over ones that a new service probably replaces.
pub(super) fn of_undefined_services(effect: &Effect<'_>) -> Vec<LeftData> {
    let view = effect.before;
    let undefined = undefined_services(effect);
    if undefined.is_empty() {
        return Vec::new();
    }
    // Data that another service of the release mounts is not left behind.
    let mut still_mounted = BTreeSet::new();
    for entry in effect.files.iter().flat_map(|files| &files.entries) {
        let Some(service) = effect.after.service_by_name(&entry.name) else { continue };
        if undefined.iter().any(|old| old.id == service.id) {
            continue;
        }
        let all = mounted(view, service.id, &service.spec, slots(&service.spec));
        still_mounted.extend(all.into_iter().map(|mount| mount.data));
    }
    let mut found = Vec::new();
    for old in undefined {
        for left in stored(view, old.id, &old.spec) {
            if still_mounted.contains(&left.data) {
                continue;
            }
            // Another service uses the volume, possibly outside the stack.
            if let Data::Volume(name) = &left.data
                && users_of(&effect.after, name, 1).iter().any(|user| user.id != old.id)
            {
                continue;
            }
            found.push(left_data(&old.spec, &left, "is not in this release, and had it", false));
        }
    }
    found
}

/// The services that the request removes, and those that the files no longer define if a new service probably
/// runs the same program, as after a rename. Jobs of `swarm run --like` are left out.
fn undefined_services<'e>(effect: &'e Effect<'_>) -> Vec<&'e Service> {
    let mut undefined = Vec::new();
    let created = effect.services().filter(|(old, _)| old.is_none());
    let created = Vec::from_iter(created.map(|(_, new)| new));
    for old in effect.left_over() {
        if created.iter().any(|new| Likeness::of(old, new).is_some()) {
            undefined.push(old);
        }
    }
    for event in &effect.events {
        if let Event::Removed(Object::Service(service)) = event
            && !is_one_off(service)
        {
            undefined.push(&**service);
        }
    }
    undefined
}

/// The data that the new services of a deploy had before they were removed, as by `swarm down`.
pub(super) fn of_recreated_services(effect: &Effect<'_>) -> Vec<LeftData> {
    // The request is no deployment.
    if effect.files.is_none() {
        return Vec::new();
    }
    let view = effect.before;
    let mut found = Vec::new();
    for (_, service) in effect.services().filter(|(old, _)| old.is_none()) {
        let moved = moved_mounts(view, service);
        if !moved.is_empty() {
            found.extend(moved);
        } else if let Some(path_change) = PathChange::of_recreated(view, service) {
            found.push(path_change.describe(view));
        }
        for data in former_data(effect, service) {
            found.push(unmounted_former_data(&service.spec, &data));
        }
    }
    found
}

/// Data that a service had before its removal, and that its new `spec` doesn't mount.
fn unmounted_former_data(spec: &ServiceSpec, data: &Data) -> LeftData {
    let advice = match data {
        Data::Volume(name) | Data::Unmanaged(name) => format!(
            " ({}); if you don't need it, run `swarm volume rm {name}`",
            how_to_mount(name, spec.annotations.stack())
        ),
        Data::Path(_) => String::new(),
    };
    let service = spec.annotations.name.clone();
    let warning = format!(
        "the data in {data} stays behind: service {service} had it before it was removed; to \
         keep using that data, mount it again{advice}"
    );
    let kind = DataEffectKind::LeftBehind;
    let effects = vec![DataEffect { kind, service, data: data.to_string() }];
    LeftData { effects, warning, is_of_image: false }
}

/// For a service that is created again: the data that it now mounts at another path than before its removal.
fn moved_mounts(view: &Snapshot, service: &Service) -> Vec<LeftData> {
    let spec = &service.spec;
    let now = mounted(view, service.id, spec, slots(spec));
    let declared = spec.image_metadata().map_or(&[][..], |it| &it.volumes);
    let declares = |path: &Path| declared.iter().any(|it| Path::new(it) == path);
    let mut found = Vec::new();
    for new in &now {
        let Some((old_image, old_targets)) = last_mount(view, spec, &new.data) else { continue };
        // The service had the data at this path before.
        if old_targets.contains(&new.target) {
            continue;
        }
        let is_kept = |path: &PathBuf| {
            now.iter().any(|mount| mount.data == new.data && mount.target == *path)
        };
        // If the data is still at all its old paths, this mount is only an additional one.
        let Some(from) = old_targets.iter().find(|path| !is_kept(path)) else { continue };
        // The user has moved the mount to the `VOLUME` of another image, as in an upgrade.
        let follows_image =
            !is_same_image(old_image, spec.image()) && declares(&new.target) && !declares(from);
        if !follows_image {
            let left = Mounted { target: from.clone(), ..new.clone() };
            found.push(moved_data(spec, &left, &new.target, &now));
        }
    }
    found
}

/// The image with which a service of this name last wrote to the data, and the paths at which it did.
fn last_mount<'v>(
    view: &'v Snapshot,
    spec: &ServiceSpec,
    data: &Data,
) -> Option<(&'v str, Vec<PathBuf>)> {
    let name = &spec.annotations.name;
    match data {
        Data::Volume(volume) => {
            let record =
                view.volume_by_name(volume)?.images.iter().find(|it| it.service == *name)?;
            Some((record.image.as_str(), record.targets.iter().map(PathBuf::from).collect()))
        }
        Data::Path(path) => {
            // A folder tie records the host folders and the image of a service, and outlives the service.
            let tie =
                view.folder_ties(spec.annotations.stack()).iter().find(|it| it.service == *name)?;
            let same =
                tie.folders.iter().filter(|it| it.is_writable && Path::new(&it.path) == path);
            Some((tie.image.as_str(), same.map(|it| PathBuf::from(&it.target)).collect()))
        }
        // The managers keep no record of such a volume.
        Data::Unmanaged(_) => None,
    }
}

/// The data that a removed service of this name had, and that no service uses after the request. If the new
/// service finds data in all of its mounts, only newer volumes count: an earlier deploy has left the rest behind.
fn former_data(effect: &Effect<'_>, service: &Service) -> Vec<Data> {
    let view = effect.before;
    let name = &service.spec.annotations.name;
    let stack = service.spec.annotations.stack();
    let mut left = Vec::new();
    for volume in view.volumes().filter(|it| it.copy.has_data()) {
        let was_its_own = volume.images.iter().any(|record| record.service == *name);
        if was_its_own && users_of(&effect.after, volume.name(), volume.slot).is_empty() {
            left.push(Data::Volume(volume.name().to_owned()));
        }
    }
    // A folder tie records the host folders of a service, and outlives the service.
    let ties = view.folder_ties(stack).iter().filter(|it| it.service == *name);
    let folders = ties.flat_map(|it| &it.folders);
    let former_folders =
        Vec::from_iter(folders.filter(|it| it.is_writable && !is_socket(&it.path)));
    for folder in &former_folders {
        if !is_folder_in_use(&effect.after, stack, folder) {
            left.push(Data::Path(folder.path.clone().into()));
        }
    }
    if !left.is_empty() && finds_its_data(view, service, &former_folders) {
        left.retain(|data| is_newer_volume(view, service, data));
    }
    left
}

/// Whether the service has used this volume later than all those that it mounts now, as when the files from
/// before a database upgrade are deployed again.
fn is_newer_volume(view: &Snapshot, service: &Service, data: &Data) -> bool {
    let Data::Volume(left) = data else { return false };
    let last_use = |volume: &str| -> Option<ImageOrder> {
        let records = &view.volume_by_name(volume)?.images;
        let own = records.iter().find(|record| record.service == service.spec.annotations.name)?;
        Some(own.order)
    };
    let mounted = planned_volumes(view, service.id, &service.spec);
    // Shared and `per-node` volumes have no records to compare.
    let Some(newest) = mounted.iter().filter_map(|name| last_use(name)).max() else { return false };
    last_use(left).is_some_and(|order| order > newest)
}

/// Whether a service of the stack mounts that very folder, or writes above or below it.
fn is_folder_in_use(view: &Snapshot, stack: &str, folder: &HostFolder) -> bool {
    let services = services_of(view, stack).into_values();
    let mut folders = services.flat_map(|it| HostFolder::all(&it.spec.task));
    folders.any(|other| other.path == folder.path || (other.is_writable && other.overlaps(folder)))
}

/// Whether each volume and each writable folder of the service already has data.
fn finds_its_data(view: &Snapshot, service: &Service, former_folders: &[&HostFolder]) -> bool {
    let volumes = planned_volumes(view, service.id, &service.spec);
    let folders = Vec::from_iter(HostFolder::all(&service.spec.task).filter(|it| it.is_writable));
    // The service comes back without any place for data.
    if volumes.is_empty() && folders.is_empty() {
        return false;
    }
    volumes.iter().all(|it| has_data(view, it))
        && folders.iter().all(|new| former_folders.iter().any(|old| old.overlaps(new)))
}

/// Data that the service with the spec `old` no longer mounts, with advice on how to get it back. `cause`
/// completes "service NAME ... at PATH".
fn left_data(old: &ServiceSpec, left: &Mounted, cause: &str, has_subpath_now: bool) -> LeftData {
    let data = &left.data;
    let service = &old.annotations.name;
    let target = left.target.display();
    let hint = if !left.subpath.is_empty() {
        format!(", with the subpath {}", left.subpath)
    } else if has_subpath_now {
        ", without a subpath".to_owned()
    } else {
        match data {
            Data::Volume(name) | Data::Unmanaged(name) => {
                format!(" ({})", how_to_mount(name, old.annotations.stack()))
            }
            Data::Path(_) => {
                ", or stop the service and move the files; if it only reads them, add `:ro`"
                    .to_owned()
            }
        }
    };
    let warning = format!(
        "the data in {data} stays behind: service {service} {cause} at {target}; to keep using that \
         data, mount it there again{hint}"
    );
    let kind = DataEffectKind::LeftBehind;
    let service = service.clone();
    let data = data.to_string();
    LeftData { effects: vec![DataEffect { kind, service, data }], warning, is_of_image: false }
}

/// The anonymous volume for a `VOLUME` that the `new` image lacks. That image has no use for a mount there.
fn undeclared_data(new: &ServiceSpec, left: &Mounted) -> LeftData {
    let data = left.data.to_string();
    let warning = format!(
        "the data in {data} stays behind: image {} has no VOLUME at {}",
        familiar(new.image()),
        left.target.display()
    );
    let service = new.annotations.name.clone();
    LeftData {
        effects: vec![DataEffect { kind: DataEffectKind::LeftBehind, service, data }],
        warning,
        is_of_image: true,
    }
}

/// Data whose mount only gets the target `to`. The program may use the former target even if its
/// image declares no volume there, so the effect names that path.
fn moved_data(old: &ServiceSpec, left: &Mounted, to: &Path, now: &BTreeSet<Mounted>) -> LeftData {
    let data = &left.data;
    let service = &old.annotations.name;
    let from = left.target.display();
    let to = to.display();
    let warning = format!(
        "the data in {data} stays behind: service {service} mounts it at {to} instead of {from}; if \
         the program expects it at the former path, mount it at {from} again"
    );
    let effect = |kind, data: String| DataEffect { kind, service: service.clone(), data };
    let mut effects = vec![effect(DataEffectKind::LeftBehind, data.to_string())];
    // The former path starts empty, unless something is mounted at or below it, or other data above it.
    let fills_path = |mount: &Mounted| {
        let is_at_or_below = mount.target.starts_with(&left.target);
        let is_other_data_above = mount.data != *data && left.target.starts_with(&mount.target);
        is_at_or_below || is_other_data_above
    };
    if !now.iter().any(fills_path) {
        effects.push(effect(DataEffectKind::StartsEmpty, format!("{from} in {service}")));
    }
    LeftData { effects, warning, is_of_image: false }
}

/// The part of [`mounted`] that may hold data of the service. A read-only path holds only its input.
pub(super) fn stored(view: &Snapshot, id: ServiceId, spec: &ServiceSpec) -> BTreeSet<Mounted> {
    let writable = mounts(spec).iter().filter(|mount| !mount.read_only);
    let written_untracked = BTreeSet::from_iter(writable.filter_map(Data::untracked));
    let mut all = mounted(view, id, spec, slots(spec));
    all.retain(|mount| match &mount.data {
        // A volume that was never created has no data.
        Data::Volume(name) => view.volume_by_name(name).is_some(),
        // A host path or an unmanaged volume counts only if the spec mounts it writable.
        untracked => written_untracked.contains(untracked),
    });
    all
}

/// All data that the tasks of `spec` mount in that many [`slots`]: volumes, host paths and foreign storage.
pub(super) fn mounted(
    view: &Snapshot,
    id: ServiceId,
    spec: &ServiceSpec,
    slots: u64,
) -> BTreeSet<Mounted> {
    let mounter = Mounter::of_spec(id, spec);
    let at = |data: Data, target: &str| {
        let options = mounter.mount_at(target).and_then(|it| it.volume.as_ref());
        let subpath = options.map(|it| it.subpath.clone()).unwrap_or_default();
        Mounted { data, target: PathBuf::from(target), subpath }
    };
    // `slots` is 0 for a global service, whose tasks all have slot 0.
    let numbers = if slots == 0 { vec![0] } else { slot_numbers(view, id, spec, slots) };
    let tracked = numbers.into_iter().flat_map(|slot| mounter.in_slot(view, slot));
    let tracked = tracked.map(|it| at(Data::Volume(it.name), &it.target));
    let untracked = mounts(spec).iter().filter_map(|it| Some(at(Data::untracked(it)?, &it.target)));
    tracked.chain(untracked).collect()
}

fn mounts(spec: &ServiceSpec) -> &[Mount] {
    spec.task.container().map_or(&[][..], |it| &it.mounts)
}

/// The number of slots to compare; 0 for a global service, whose tasks have slot 0.
pub(super) fn slots(spec: &ServiceSpec) -> u64 {
    concurrency(spec).map_or(0, |tasks| tasks.max(1))
}
