//! Names the data that a service no longer finds after a request, as after the rename of a volume.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use swarm_state::{Event, Snapshot};
use swarm_types::image::familiar;
use swarm_types::object::deployment::{DataEffect, DataEffectKind};
use swarm_types::object::folder::HostFolder;
use swarm_types::object::volume_image::is_same_image;
use swarm_types::spec::mount::Mount;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Object, Service, ServiceId};

use super::data_paths::PathChange;
use super::effect::Effect;
use crate::facts::known_image::{is_paused_unread, known_image};
use crate::facts::mounts::{Mounter, concurrency, is_socket, users_of};
use crate::facts::stack::services_of;
use crate::volumes::members::{has_data, planned_volumes, slot_numbers};
use crate::volumes::program::Likeness;
use crate::volumes::writers::{Data, how_to_mount, is_one_off};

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
        let paused = view.service(&new.id).filter(|it| is_paused_unread(view, it));
        let last_run = paused.and_then(|it| it.previous_spec()).unwrap_or(old);
        let path_change = PathChange::of_update(view, last_run, new);
        found.extend(path_change.iter().map(|it| it.describe(view)));
        if mounts(old) == mounts(&new.spec) && old.image() == new.spec.image() {
            continue;
        }
        let now = mounted(view, new.id, &new.spec, slots(old));
        let image = known_image(view, new.id, &new.spec.task);
        let declares =
            |path: &Path| image.is_some_and(|it| it.volumes.iter().any(|it| Path::new(it) == path));
        // A slot keeps its anonymous volumes, but without a mount only the image can ask for them.
        let has_mount = |spec: &ServiceSpec, it: &Mounted| {
            mounts(spec).iter().any(|mount| Path::new(&mount.target) == it.target)
        };
        // A node keeps the options that a spec drops.
        let stays = |it: &Mounted| {
            now.contains(it)
                || matches!(&it.data, Data::Unmanaged(name)
                    if now.contains(&Mounted { data: Data::Volume(name.clone()), ..it.clone() }))
        };
        let is_left = |it: &Mounted| {
            let loses_mount = has_mount(old, it) && !has_mount(&new.spec, it);
            !stays(it) || loses_mount && !declares(&it.target)
        };
        let is_reported =
            |it: &Mounted| path_change.iter().any(|change| change.abandoned.contains(it));
        let before = mounted(view, new.id, old, slots(old));
        // A reader loses nothing of its own while another service mounts the volume.
        let is_only_read = |it: &Mounted| {
            let Data::Volume(name) = &it.data else { return false };
            mounts(old).iter().any(|mount| mount.read_only && Path::new(&mount.target) == it.target)
                && users_of(&effect.after, name, 1).iter().any(|user| user.id != new.id)
        };
        // With `:ro`, `swarm up` bundles the files of a path with the release, as a secret.
        let is_bundled = |it: &Mounted| {
            let mut secrets = new.spec.task.container().into_iter().flat_map(|it| &it.secrets);
            matches!(it.data, Data::Path(_))
                && secrets.any(|secret| Path::new(&secret.target.name) == it.target)
        };
        let left = stored(view, new.id, old).into_iter();
        let left = left
            .filter(|it| is_left(it) && !is_reported(it) && !is_only_read(it) && !is_bundled(it));
        found.extend(left.filter_map(|it| {
            let mut added = now.difference(&before);
            if let Some(moved) = added.find(|to| to.data == it.data && to.subpath == it.subpath) {
                let earlier = view.service(&new.id).and_then(|it| it.previous_spec());
                let undoes_move = earlier.is_some_and(|it| mounts(it) == mounts(&new.spec));
                let follows_image = (undoes_move || old.image() != new.spec.image())
                    && declares(&moved.target)
                    && !declares(&it.target);
                return (!follows_image).then(|| moved_data(old, &it, &moved.target, &now));
            }
            if !has_mount(old, &it) && !has_mount(&new.spec, &it) {
                return Some(undeclared_data(&new.spec, &it));
            }
            if now.iter().all(|kept| kept.data != it.data)
                && is_taken_over(effect, new.id, &it.data)
            {
                return None;
            }
            let successor = now.iter().find(|new| new.data == it.data && new.target == it.target);
            let has_subpath = successor.is_some_and(|new| !new.subpath.is_empty());
            Some(left_data(old, &it, "no longer mounts it", has_subpath))
        }));
    }
    found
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
    let mut undefined: Vec<&Service> = effect.left_over();
    let created = Vec::from_iter(effect.services().filter(|it| it.0.is_none()).map(|it| it.1));
    undefined.retain(|old| created.iter().any(|new| Likeness::of(old, new).is_some()));
    undefined.extend(effect.events.iter().filter_map(|event| match event {
        Event::Removed(Object::Service(service)) if !is_one_off(service) => Some(&**service),
        _ => None,
    }));
    if undefined.is_empty() {
        return Vec::new();
    }
    let entries = effect.files.iter().flat_map(|it| &it.entries);
    let staying = entries.filter_map(|it| effect.after.service_by_name(&it.name));
    let staying = staying.filter(|it| undefined.iter().all(|old| old.id != it.id));
    let now = staying.flat_map(|it| mounted(view, it.id, &it.spec, slots(&it.spec)));
    let now = BTreeSet::from_iter(now.map(|it| it.data));
    let is_used = |data: &Data, old: ServiceId| match data {
        _ if now.contains(data) => true,
        Data::Volume(name) => users_of(&effect.after, name, 1).iter().any(|it| it.id != old),
        _ => false,
    };
    let mut found = Vec::new();
    for old in undefined {
        let left =
            stored(view, old.id, &old.spec).into_iter().filter(|it| !is_used(&it.data, old.id));
        found.extend(
            left.map(|it| left_data(&old.spec, &it, "is not in this release, and had it", false)),
        );
    }
    found
}

/// The data that the new services of a deploy had before they were removed, as by `swarm down`.
pub(super) fn of_recreated_services(effect: &Effect<'_>) -> Vec<LeftData> {
    let created = effect.services().filter(|(old, _)| old.is_none() && effect.files.is_some());
    let mut found = Vec::new();
    for (_, service) in created {
        let view = effect.before;
        let moved = moved_mounts(view, service);
        if moved.is_empty() {
            found.extend(PathChange::of_recreated(view, service).map(|it| it.describe(view)));
        }
        found.extend(moved);
        let annotations = &service.spec.annotations;
        for data in former_data(effect, service) {
            let advice = match &data {
                Data::Volume(name) | Data::Unmanaged(name) => format!(
                    " ({}); if you don't need it, run `swarm volume rm {name}`",
                    how_to_mount(name, annotations.stack())
                ),
                Data::Path(_) => String::new(),
            };
            let service = annotations.name.clone();
            let warning = format!(
                "the data in {data} stays behind: service {service} had it before it was removed; to \
                 keep using that data, mount it again{advice}"
            );
            let kind = DataEffectKind::LeftBehind;
            let effects = vec![DataEffect { kind, service, data: data.to_string() }];
            found.push(LeftData { effects, warning, is_of_image: false });
        }
    }
    found
}

/// The data that a service of this name last mounted at a path at which it no longer does.
fn moved_mounts(view: &Snapshot, service: &Service) -> Vec<LeftData> {
    let spec = &service.spec;
    let now = mounted(view, service.id, spec, slots(spec));
    let declared = spec.image_metadata().map_or(&[][..], |it| &it.volumes);
    let declares = |path: &Path| declared.iter().any(|it| Path::new(it) == path);
    let mut found = Vec::new();
    for new in &now {
        let Some((image, targets)) = last_mount(view, spec, &new.data) else { continue };
        let is_kept =
            |path: &&PathBuf| now.iter().any(|it| it.data == new.data && it.target == **path);
        let left = targets.iter().find(|it| !is_kept(it));
        let Some(from) = left.filter(|_| !targets.contains(&new.target)) else { continue };
        let follows_image =
            !is_same_image(image, spec.image()) && declares(&new.target) && !declares(from);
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
            let tie =
                view.folder_ties(spec.annotations.stack()).iter().find(|it| it.service == *name)?;
            let same =
                tie.folders.iter().filter(|it| it.is_writable && Path::new(&it.path) == path);
            Some((tie.image.as_str(), same.map(|it| PathBuf::from(&it.target)).collect()))
        }
        Data::Unmanaged(_) => None,
    }
}

/// The data that a service of this name once had, and to which nothing writes now. If the service finds data
/// in all of its mounts, it has left the rest in an earlier deploy.
fn former_data(effect: &Effect<'_>, service: &Service) -> Vec<Data> {
    let view = effect.before;
    let name = &service.spec.annotations.name;
    let stack = service.spec.annotations.stack();
    let former_volumes = view.volumes().filter(|volume| {
        volume.copy.has_data()
            && volume.images.iter().any(|it| it.service == *name)
            && users_of(&effect.after, volume.name(), volume.slot).is_empty()
    });
    let mut left = Vec::from_iter(former_volumes.map(|it| Data::Volume(it.name().to_owned())));

    let ties = view.folder_ties(stack).iter().filter(|it| it.service == *name);
    let former_folders = ties.flat_map(|it| &it.folders);
    let former_folders =
        Vec::from_iter(former_folders.filter(|it| it.is_writable && !is_socket(&it.path)));
    for folder in &former_folders {
        let services = services_of(&effect.after, stack).into_values();
        let mut folders = services.flat_map(|it| HostFolder::all(&it.spec.task));
        if !folders.any(|it| it.path == folder.path || it.is_writable && it.overlaps(folder)) {
            left.push(Data::Path(folder.path.clone().into()));
        }
    }
    if left.is_empty() {
        return left;
    }

    let volumes = planned_volumes(view, service.id, &service.spec);
    let folders = Vec::from_iter(HostFolder::all(&service.spec.task).filter(|it| it.is_writable));
    let finds_its_data = !(volumes.is_empty() && folders.is_empty())
        && volumes.iter().all(|it| has_data(view, it))
        && folders.iter().all(|new| former_folders.iter().any(|old| old.overlaps(new)));
    if finds_its_data { Vec::new() } else { left }
}

fn left_data(old: &ServiceSpec, left: &Mounted, cause: &str, has_subpath_now: bool) -> LeftData {
    let data = &left.data;
    let service = &old.annotations.name;
    let target = left.target.display();
    let hint = match data {
        _ if !left.subpath.is_empty() => format!(", with the subpath {}", left.subpath),
        _ if has_subpath_now => ", without a subpath".to_owned(),
        Data::Volume(name) | Data::Unmanaged(name) => {
            format!(" ({})", how_to_mount(name, old.annotations.stack()))
        }
        Data::Path(_) => {
            ", or stop the service and move the files; if it only reads them, add `:ro`".to_owned()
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
    let fills_path = |it: &Mounted| {
        it.target.starts_with(&left.target)
            || it.data != *data && left.target.starts_with(&it.target)
    };
    if !now.iter().any(fills_path) {
        effects.push(effect(DataEffectKind::StartsEmpty, format!("{from} in {service}")));
    }
    LeftData { effects, warning, is_of_image: false }
}

/// The part of [`mounted`] that may hold data of the service. A read-only path holds only its input.
pub(super) fn stored(view: &Snapshot, id: ServiceId, spec: &ServiceSpec) -> BTreeSet<Mounted> {
    let written = mounts(spec).iter().filter(|it| !it.read_only).filter_map(Data::untracked);
    let written = BTreeSet::from_iter(written);
    let mut all = mounted(view, id, spec, slots(spec));
    all.retain(|it| match &it.data {
        Data::Volume(name) => view.volume_by_name(name).is_some(),
        data => written.contains(data),
    });
    all
}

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
