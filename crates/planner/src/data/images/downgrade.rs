//! Decides whether a user's request would start an older database on files that a newer one has changed.
//!
//! A node accepts any image that a user has chosen, so admission asks [`Downgrade::of`] about each spec of a
//! deploy, an update, a rollback or a restore. Other programs may go back: they rarely convert their files.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::database::is_auxiliary;
use swarm_types::image::{ImageRef, distinctive, program_name};
use swarm_types::object::deployment::rollback_arguments;
use swarm_types::object::folder::HostFolder;
use swarm_types::object::revision::RevisionKind;
use swarm_types::object::volume::CurrentCopy;
use swarm_types::object::volume_image::{ImageOrder, ImageRecord, is_same_image};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{ClusterTime, Service, ServiceId, ServiceKind, Task, TaskState, Volume};

use super::{may_have_opened_data, refused_task};
use crate::data::copies::pool::is_emptied;
use crate::data::policy::history::period;
use crate::data::writers::{Data, written};
use crate::facts::known_image::{has_data_path, known_image};
use crate::facts::mounts::Mounter;
use crate::facts::stack::revision_with_image;

/// A tag with a longer number is a commit or a timestamp.
const MAX_VERSION_DIGITS: usize = 4;

/// A spec whose database image is older than the last one on its data.
pub(crate) struct Downgrade<'a> {
    view: &'a Snapshot,
    wanted: &'a ServiceSpec,
    data: Data,
    newer: &'a str,
    /// The service that ran the newer image. It has another name after a rename.
    pub(crate) writer: &'a str,
}

impl<'a> Downgrade<'a> {
    /// `None` if the `wanted` spec may start. `restored` names the volumes that go back together with it.
    pub(crate) fn of(
        view: &'a Snapshot,
        wanted: &'a ServiceSpec,
        restored: &BTreeSet<String>,
    ) -> Option<Self> {
        let name = wanted.annotations.name.as_str();
        let present = view.service_by_name(name).map(AsRef::as_ref);
        let all = database_files(view, present, wanted);
        let name_of = |data: &Data| match data {
            Data::Volume(name) => Some(name.clone()),
            _ => volume_of(view, wanted, data).map(|it| it.name().to_owned()),
        };
        if all.iter().filter_map(name_of).any(|it| restored.contains(&it)) {
            return None;
        }
        let found = |data, newer, writer| Some(Self { view, wanted, data, newer, writer });
        // The image is deployed already, so the request matters only if a node has refused to start it.
        if let Some(service) = present.filter(|it| is_same_image(it.spec.image(), wanted.image())) {
            let (_, volume, record) = refused_task(view, service)?;
            let data =
                all.into_iter().find(|it| name_of(it).is_some_and(|it| it == volume.name()))?;
            return found(data, &record.image, &record.writer);
        }
        for data in all {
            let volume = volume_of(view, wanted, &data);
            if volume.is_some_and(|it| it.copy == CurrentCopy::Empty || is_emptied(view, it)) {
                continue;
            }
            let record = volume.and_then(|it| last_record(view, it, name));
            if let Some(record) = record
                && is_older(view, wanted, &record.image, &record.writer)
                && !has_left_files_alone(view, record, wanted)
            {
                return found(data, &record.image, &record.writer);
            }
            // Other storage has no records, and a node may not have reported the last start yet.
            for writer in writers(view, present, wanted, &data) {
                let Some(task) = last_started(view, writer) else { continue };
                if volume.and_then(replaced_at).is_some_and(|at| task.meta.created_at < at) {
                    continue;
                }
                let image = image_of(task);
                let is_recorded = record.is_some_and(|it| is_same_image(&it.image, image));
                let writer = &writer.spec.annotations.name;
                if !is_recorded && is_older(view, wanted, image, writer) {
                    return found(data, image, writer);
                }
            }
        }
        None
    }

    /// What is held back, for a plan.
    pub(crate) fn warning(&self) -> String {
        format!(
            "database {} stays on {} with its current settings: check those that other services must \
             match, such as a password",
            self.writer,
            distinctive(self.newer)
        )
    }

    /// The reason, with both ways back. `action` says how to repeat the request with `--allow-downgrade`.
    pub(crate) fn refusal(&self, action: &str) -> String {
        format!(
            "database {} does not return to {}: {} may have changed since {} started. {} If the older \
             image can read that data, {action}",
            self.wanted.annotations.name,
            distinctive(self.wanted.image()),
            self.data,
            distinctive(self.newer),
            self.data_advice()
        )
    }

    /// The command that gives only this service the older image.
    pub(crate) fn update_command(&self) -> String {
        let name = &self.wanted.annotations.name;
        format!("swarm service update --allow-downgrade --image {} {name}", self.wanted.image())
    }

    fn data_advice(&self) -> String {
        let volume = volume_of(self.view, self.wanted, &self.data);
        let stack = self.wanted.annotations.stack();
        if !stack.is_empty() && volume.is_some_and(|it| period(self.view, it).is_some()) {
            let revision = revision_with_image(self.view, stack, self.wanted);
            return format!(
                "To return the data too, and set aside all later writes, run `swarm stack rollback \
                 --data {}`.",
                rollback_arguments(stack, revision)
            );
        }
        let backup = volume.filter(|it| it.activity.last_backup.is_some());
        let restore = backup.map(|it| {
            format!(
                ": stop the service, restore a backup with `swarm volume restore --snapshot ID {}`, and \
                 try again",
                it.name()
            )
        });
        format!(
            "It has no restore point for `stack rollback --data`{}.",
            restore.unwrap_or_default()
        )
    }
}

/// Where the spec keeps the files of its database; empty if it is not a database server.
fn database_files(view: &Snapshot, present: Option<&Service>, spec: &ServiceSpec) -> Vec<Data> {
    // A job with a database's image runs a tool, such as `pg_dump`.
    if spec.mode.is_job() || present.is_some_and(|it| it.kind == ServiceKind::OneShot) {
        return Vec::new();
    }
    let id = present.map_or(ServiceId::MIN, |it| it.id);
    let tasks = [Some(&spec.task), present.map(|it| &it.spec.task)];
    let mut images = tasks.into_iter().flatten().filter_map(|task| known_image(view, id, task));
    let Some(image) = images.find(|it| it.is_database()) else { return Vec::new() };
    let mut writes = written(view, id, spec);
    writes.retain(|_, write| write.targets.iter().any(|target| !is_auxiliary(target)));
    // Beside a `VOLUME`, the other mounts have dumps or certificates.
    if writes.values().any(|write| has_data_path(image, &write.targets)) {
        writes.retain(|_, write| has_data_path(image, &write.targets));
    }
    writes.into_keys().collect()
}

/// The volume with that data of the spec.
fn volume_of<'v>(view: &'v Snapshot, spec: &ServiceSpec, data: &Data) -> Option<&'v Volume> {
    if let Data::Volume(name) = data {
        return view.volume_by_name(name).map(|it| &**it);
    }
    let mut mounts = spec.task.container()?.mounts.iter();
    let folder = HostFolder::of(mounts.find(|it| Data::untracked(it).as_ref() == Some(data))?)?;
    let volumes = Mounter::of_spec(ServiceId::MIN, spec).folder_volumes(view);
    volumes.into_iter().find(|it| it.holds(&folder.path, spec.annotations.stack()))
}

/// When a restore or an import last replaced the volume's files.
fn replaced_at(volume: &Volume) -> Option<ClusterTime> {
    let kinds = [OperationKind::Restore, OperationKind::Import];
    let outcomes = kinds.into_iter().filter_map(|kind| volume.activity.outcome(kind));
    outcomes.filter(|it| it.fault.is_none()).map(|it| it.ended_at).max()
}

/// The volume's record of the service, or else that of its last writer. A record without an order came with
/// the files from another volume, and says nothing about them.
fn last_record<'v>(
    view: &'v Snapshot,
    volume: &'v Volume,
    service: &str,
) -> Option<&'v ImageRecord> {
    let node = volume.node.and_then(|id| view.node(&id));
    let records = match node.and_then(|it| it.volume(volume.name())) {
        // The managers still have the records of the replaced files. The node has those of the current ones.
        Some(reported) if replaced_at(volume).is_some() => &reported.images,
        _ => &volume.images,
    };
    let ordered = records.iter().filter(|it| it.order != ImageOrder::default());
    ordered.max_by_key(|it| (it.service == service, it.order))
}

/// Whether the node has found the files as the `wanted` image left them. It only looks when a task fails.
fn has_left_files_alone(view: &Snapshot, record: &ImageRecord, wanted: &ServiceSpec) -> bool {
    let last = view.service_by_name(&record.writer).and_then(|it| last_started(view, it));
    last.is_some_and(|task| task.status.state == TaskState::Failed)
        && record.predecessors.iter().any(|it| is_same_image(&it.image, wanted.image()))
}

/// The service if it exists. Otherwise those of its stack that write to the data, as after a rename.
fn writers<'v>(
    view: &'v Snapshot,
    present: Option<&'v Service>,
    wanted: &'v ServiceSpec,
    data: &Data,
) -> Vec<&'v Service> {
    let mut services = match present {
        Some(service) => vec![service],
        None => view.services_in(wanted.annotations.stack()).collect(),
    };
    services.retain(|it| database_files(view, Some(it), &it.spec).contains(data));
    services
}

fn last_started<'v>(view: &'v Snapshot, service: &Service) -> Option<&'v Task> {
    let started = view.tasks_of_service(&service.id).filter(|it| may_have_opened_data(view, it));
    started.max_by_key(|task| task.meta.created_at).map(AsRef::as_ref)
}

fn image_of(task: &Task) -> &str {
    task.spec().container().map_or("", |container| &container.image)
}

/// Whether the `wanted` image is older than the `other` one, which the service `writer` ran. The versions in
/// their tags decide. Without those, the older image is the one that was deployed first.
fn is_older(view: &Snapshot, wanted: &ServiceSpec, other: &str, writer: &str) -> bool {
    if let Some(is_lower) = has_lower_version(wanted.image(), other) {
        return is_lower;
    }
    let mut history = Vec::new();
    for name in [wanted.annotations.name.as_str(), writer] {
        for deployment in view.deployments_of(wanted.annotations.stack()) {
            let spec = deployment.service(name).and_then(|(entry, _)| entry.spec.as_ref());
            let index = deployment.meta.spec_version;
            history.extend(spec.map(|it| (index, it.image(), deployment.is_rollback)));
        }
        for revision in view.service_by_name(name).iter().flat_map(|it| &it.revisions) {
            let is_rollback = revision.kind == RevisionKind::Rollback;
            history.push((revision.index, revision.spec.image(), is_rollback));
        }
    }
    let first = |image| history.iter().filter(|(_, it, _)| is_same_image(it, image)).min();
    match (first(wanted.image()), first(other)) {
        // A rollback repeats an image whose first release is no longer recorded.
        (Some((index, ..)), Some((other_index, _, is_rollback))) => {
            index < other_index && !is_rollback
        }
        _ => false,
    }
}

/// `None` unless the images are different versions of one program. `17` and `17.2` may be the same.
fn has_lower_version(image: &str, other: &str) -> Option<bool> {
    if program_name(image) != program_name(other) {
        return None;
    }
    let mut pairs = version(image)?.into_iter().zip(version(other)?);
    pairs.find(|(own, other)| own != other).map(|(own, other)| own < other)
}

/// The numbers of a tag such as `17.2-alpine`, `v3.5` or `pg17`.
fn version(image: &str) -> Option<Vec<u16>> {
    let image: ImageRef = image.parse().ok()?;
    let tag = image.tag()?;
    let tag = tag.strip_prefix('v').or_else(|| tag.strip_prefix("pg")).unwrap_or(tag);
    let numbers = tag.split('-').next()?.split('.');
    numbers.map(|it| if it.len() <= MAX_VERSION_DIGITS { it.parse().ok() } else { None }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_order_the_versions_of_one_program() {
        for (image, other, expected) in [
            ("postgres:9.6", "postgres:17", Some(true)),
            ("postgres:17.2-alpine", "mirror.example/postgres:17.10", Some(true)),
            ("postgres:17", "postgres:16.9", Some(false)),
            ("pgvector/pgvector:pg16", "pgvector/pgvector:pg17", Some(true)),
            ("etcd:v3.5.1", "etcd:v3.6.0", Some(true)),
            ("postgres:17", "postgres:17.2", None),
            ("postgres:17", "postgres:latest", None),
            ("mysql:8", "mariadb:11", None),
            ("db:0012345", "db:0054321", None),
        ] {
            assert_eq!(has_lower_version(image, other), expected, "{image} {other}");
        }
    }
}
