//! Gives each spec the metadata of its image.
//!
//! The planner does no I/O. So a manager first calls [`images_to_read`], reads these images, and then
//! passes the results to [`admit`](super::admit).

use std::collections::BTreeMap;

use swarm_state::Snapshot;
use swarm_types::image::familiar;
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::notice::Notice;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Change, IdSource, Sensitive, Service};

use super::{AdmissionContext, Rejection, Submission, screen, spec};
use crate::deployment::{BindRestarts, DeployDraft, images};
use crate::facts::known_image::is_paused_unread;
use crate::review::conflicts::ConflictPolicy;

/// The first level that knows [`ImageMetadata::is_tool`].
const TOOL_LEVEL: u32 = 3;

/// For each image reference, its metadata, or why the manager could not read it.
pub type ImageReadings = BTreeMap<String, Result<ImageMetadata, String>>;

/// The images that must be read for a submission, each with a registry login. There are none if the
/// submission is invalid or not permitted, so only an authorized caller makes a manager use a login.
#[must_use]
pub fn images_to_read(
    cx: AdmissionContext<'_>,
    submission: Submission,
    ids: &mut IdSource,
) -> BTreeMap<String, Sensitive> {
    let mut wanted = BTreeMap::<String, Sensitive>::new();
    let Ok(changes) = draft(cx, submission, ids) else { return wanted };
    let Ok(effect) = screen(cx, &changes) else { return wanted };
    let mut services: Vec<&Service> = Vec::new();
    for (old, new) in effect.services() {
        // Scaling must not wait for a registry.
        let keeps_tasks = old.is_some_and(|old| new.runs_alike(old, &new.spec));
        if !keeps_tasks {
            services.push(new);
        }
    }
    // The request resumes an update that paused before any manager had read its image.
    for change in &changes {
        if let Change::SetUpdateStatus(id, _) = change
            && cx.view.service(id).is_some_and(|old| is_paused_unread(cx.view, old))
            && let Some(resumed) = effect.after.service(id)
        {
            services.push(resumed);
        }
    }
    for service in services {
        let Some(container) = service.spec.task.container() else { continue };
        // A pinned image cannot change, so its recorded metadata still holds.
        if container.is_pinned() && container.image_metadata().is_some() {
            continue;
        }
        // Of the services that share an image, any that has a login provides it.
        // An empty login means that the image is read anonymously.
        let login = wanted.entry(container.image.clone()).or_default();
        if service.spec.has_login() {
            login.clone_from(&container.pull.registry_auth);
        }
    }
    wanted
}

/// The changes that a submission would write, only to find their images. A rollback gives none, because it
/// restores specs together with their metadata.
fn draft(
    cx: AdmissionContext<'_>,
    mut submission: Submission,
    ids: &mut IdSource,
) -> Result<Vec<Change>, Rejection> {
    spec::complete(cx, &mut submission, ids)?;
    Ok(match submission {
        Submission::CreateService(id, spec) => {
            vec![Change::CreateService(Box::new(Service::new(id, spec)))]
        }
        Submission::UpdateService(id, _, mut spec) => {
            attach(cx, &mut spec);
            vec![Change::UpdateService(id, Box::new(spec))]
        }
        Submission::Deploy(mut stack, options, _) => {
            images::resolve(cx.view, &mut stack)?;
            for service in &mut stack.services {
                attach(cx, &mut service.spec);
            }
            // Whether an image is a database's is only known once it has been read.
            let policy = ConflictPolicy { allow_downgrade: true, ..cx.policy.clone() };
            let binds = BindRestarts::default();
            DeployDraft::new(cx.view, &stack, &options, &policy, binds, ids, cx.now)?.changes()
        }
        Submission::CreateNetwork(..)
        | Submission::RollBackService(..)
        | Submission::RollBackStack(..) => Vec::new(),
    })
}

/// Records the metadata in a spec whose image is final. Returns a warning if the image was unreadable.
pub(super) fn attach(cx: AdmissionContext<'_>, spec: &mut ServiceSpec) -> Option<Notice> {
    let reading = cx.images.get(spec.image());
    let fresh = reading.and_then(|result| result.as_ref().ok());
    // Prefer what a manager has just read, then what the spec has, then the record of the stored service.
    let mut metadata = fresh.or(spec.image_metadata()).or_else(|| stored(cx.view, spec)).cloned();
    if let Some(metadata) = metadata.as_mut().filter(|it| it.is_tool) {
        // An older node would not get a task with this field.
        metadata.is_tool = cx.view.level() >= TOOL_LEVEL
            && cx.view.nodes().all(|node| !(1..TOOL_LEVEL).contains(&node.description.level));
    }
    spec.set_image_metadata(metadata);
    if spec.image_metadata().is_some() {
        return None;
    }
    // There is nothing to warn of if no manager has tried to read the image.
    let Some(Err(cause)) = reading else { return None };
    let image = familiar(spec.image());
    Some(Notice::about(&spec.annotations.name, |name| {
        format!(
            "the managers cannot read image {image} of service {name}, so its VOLUME and EXPOSE were not checked: {cause}"
        )
    }))
}

/// The record of the stored service, if it has the same image.
fn stored<'v>(view: &'v Snapshot, spec: &ServiceSpec) -> Option<&'v ImageMetadata> {
    let current = &view.service_by_name(&spec.annotations.name)?.spec;
    if current.image() != spec.image() {
        return None;
    }
    current.image_metadata()
}
