//! Removes images for users, and spares those that the cluster needs.

use swarm_agent::{ImageNeed, image_names};
use swarm_proto::v1::ImageRemoval;
use swarm_runtime::{Image, Removed, Runtime, Spare, full_name};
use swarm_types::image::{ImageRef, NAMELESS};
use tonic::Status;

use super::refused;
use crate::LocalNode;

/// Removes a name of an image, or the image with that digest.
pub(super) async fn remove(
    local: &LocalNode,
    reference: &str,
    removal: ImageRemoval,
) -> Result<Removed, Status> {
    match removal {
        ImageRemoval::Unspecified => {
            Err(Status::invalid_argument("the kind of removal is missing"))
        }
        ImageRemoval::Careful => remove_named(local, reference, Spare::Used).await,
        ImageRemoval::Forced => remove_named(local, reference, Spare::Running).await,
        ImageRemoval::Prune => prune(local, reference, Spare::Used).await,
        ImageRemoval::PruneAll => prune(local, reference, Spare::Startable).await,
    }
}

/// Why the cluster needs the image with these names; `None` if no manager answers.
async fn need(local: &LocalNode, names: &[String]) -> Option<ImageNeed> {
    match local.member().await.ok().flatten() {
        Some(member) => member.images.need(names).await.ok(),
        None => local.is_standalone().then_some(ImageNeed::None),
    }
}

/// Removes one name, unless something needs its image. Old revisions go together with stopped tasks.
async fn prune(local: &LocalNode, name: &str, spare: Spare) -> Result<Removed, Status> {
    let runtime = &local.runtime;
    let image = runtime.find_image(name).await.map_err(|error| refused(&error))?;
    let image = image.ok_or_else(|| Status::not_found(format!("no such image: {name}")))?;
    let unused = runtime.unused_images().await.map_err(|error| refused(&error))?;
    let names = image_names(&image.name, &image.digest, image.repo_digest.as_deref());
    // A stopped builder has no container, and the node may be unable to pull its image again.
    let is_needed = local.builders.uses_image(&image.name)
        || unused.iter().all(|it| it.name != image.name)
        || match need(local, &names).await {
            Some(ImageNeed::Required) => true,
            Some(ImageNeed::OldRevision { .. }) => spare == Spare::Used,
            Some(ImageNeed::None) => false,
            // A node with a full disk may be cut off, and its user must still be able to make room.
            None => image.repo_digest.is_none(),
        };
    if is_needed {
        return Err(Status::failed_precondition(format!("image {name} is still needed")));
    }
    runtime.remove_image(&image.name, spare).await.map_err(|error| refused(&error))
}

/// Unless it is forced, refuses a loaded image that a service needs, because no registry could supply it
/// again. Removing the last tag also removes the digest name that services gave the image.
async fn remove_named(local: &LocalNode, reference: &str, spare: Spare) -> Result<Removed, Status> {
    let runtime = &local.runtime;
    let is_forced = spare == Spare::Running;
    let image = runtime.find_image(reference).await.ok().flatten();
    if let Some(image) = image.filter(|it| it.repo_digest.is_none()) {
        let pin = last_pin(runtime, &image).await;
        let mut names = Vec::from_iter(pin.clone());
        names.extend((!image.name.contains('@')).then(|| image.name.clone()));
        let stored_pin = match pin {
            Some(pin) if matches!(runtime.image(&pin).await, Ok(Some(_))) => Some(pin),
            _ => None,
        };
        let containers = runtime.containers().await.map_err(|error| refused(&error))?;
        // The runtime refuses this case, and names the containers.
        let is_used =
            containers.iter().any(|it| it.image == image.name || names.contains(&it.image));
        let why = match need(local, &names).await {
            Some(ImageNeed::None) => None,
            Some(_) => Some("a service needs it, now or for a rollback"),
            // Without a manager, only the name by digest shows that a service has used the image.
            None => stored_pin.as_ref().map(|_| "cannot ask a manager whether a service needs it"),
        };
        if let Some(why) = why
            && !is_forced
            && !is_used
        {
            return Err(Status::failed_precondition(format!(
                "image {reference} is in no registry, and {why}: remove it with --force"
            )));
        }
        let is_name = full_name(reference).is_ok_and(|it| it == image.name);
        if let Some(pin) = stored_pin.filter(|pin| is_name && *pin != image.name) {
            let is_run_by_tasks = !is_forced && containers.iter().any(|it| it.image == pin);
            if is_run_by_tasks || why.is_none() && !is_used {
                runtime.remove_image(&pin, spare).await.map_err(|error| refused(&error))?;
            }
        }
    }
    runtime.remove_image(reference, spare).await.map_err(|error| refused(&error))
}

/// The `REPOSITORY@DIGEST` of a loaded image, unless another tag of that repository keeps the image.
async fn last_pin(runtime: &Runtime, image: &Image) -> Option<String> {
    let repository = image.name.parse::<ImageRef>().ok()?.repository();
    let tags = format!("{repository}:");
    let all = runtime.images().await.ok()?;
    let stays = all
        .iter()
        .any(|it| it.digest == image.digest && it.name != image.name && it.name.starts_with(&tags));
    (repository != NAMELESS && !stays).then(|| format!("{repository}@{}", image.digest))
}
