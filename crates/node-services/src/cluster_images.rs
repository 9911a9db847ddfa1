//! Images that nodes have and registries may lack: their digests, their copies, and their removal.

use futures::future::join_all;
use swarm_manager::{Holder, pinned_images};
use swarm_proto::v1;
use swarm_runtime::{
    Auth, Error, Image, Platform, RegistryError, Removed, Runtime, Spare, full_name,
};
use swarm_types::image::{ImageRef, NAMELESS};
use tonic::Status;

use crate::LocalNode;
use crate::images::refused;

/// The digest of an image that this node has loaded or built.
pub(crate) async fn loaded_here(
    runtime: &Runtime,
    reference: &str,
) -> Result<Option<v1::ResolveResponse>, Error> {
    let held = runtime.held_images(&[reference.to_owned()]).await?.pop().flatten();
    Ok(held.filter(|it| it.is_loaded).map(|it| v1::ResolveResponse {
        digest: it.digest,
        platforms: vec![(&Platform::here().for_spec()).into()],
        is_loaded: true,
        ..v1::ResolveResponse::default()
    }))
}

/// Asks all nodes for an image after its registry has given this `refusal`. Only the name itself
/// counts, never the digest that a spec has for it: a deployer writes specs, but cannot tag an image.
pub(crate) async fn on_any_node(
    local: &LocalNode,
    reference: &str,
    refusal: &RegistryError,
) -> Option<v1::ResolveResponse> {
    let manager = local.manager().await.ok()??;
    let image: ImageRef = reference.parse().ok()?;
    let snapshot = manager.raft().snapshot();
    let holders = manager.image_holders(&[image.canonical()]).await.pop()?;
    let is_gone = matches!(refusal, RegistryError::NotFound { .. });
    // A worker's copy must not replace an image that was pulled from the registry, unless the registry says
    // that the image is missing.
    let was_pulled = holders.iter().any(|it| !it.image.is_loaded);
    let is_busy = matches!(refusal, RegistryError::Busy { .. });
    let trusts_workers = is_local_name(&image) && !was_pulled && !is_busy;
    let mut found = Vec::new();
    let pinned = image.digest();
    for Holder { node, image: held } in holders {
        let Some(node) = snapshot.node(&node) else { continue };
        let is_workers_word = pinned.is_none() && !node.is_manager();
        if !is_gone && (!held.is_loaded || is_workers_word && !trusts_workers) {
            continue;
        }
        let loaded_on = held.is_loaded.then_some(&node.description);
        let worker = is_workers_word.then(|| node.reference(snapshot.nodes().map(|it| &**it)));
        let answer = v1::ResolveResponse {
            digest: pinned.map_or(held.digest, str::to_owned),
            platforms: loaded_on.map(|it| (&it.platform).into()).into_iter().collect(),
            is_loaded: held.is_loaded,
            worker: worker.unwrap_or_default(),
            ..v1::ResolveResponse::default()
        };
        found.push((is_workers_word, answer));
    }
    found.into_iter().min_by_key(|(order, _)| *order).map(|(_, answer)| answer)
}

/// A name such as `web:1`, as builds have it. For any other name, a worker's tag counts only if the registry
/// says that it has no such image. Otherwise a hostile worker could use an outage to replace a private image.
fn is_local_name(image: &ImageRef) -> bool {
    image.repository().strip_prefix("docker.io/library/").is_some_and(|name| !name.contains('/'))
}

/// The images of present and previous specs that were loaded, or that neither a node nor a registry has.
pub(crate) async fn copies(local: &LocalNode) -> Result<Vec<v1::ImageCopies>, Status> {
    let manager = local.manager().await?;
    let manager =
        manager.ok_or_else(|| Status::failed_precondition("this node is not a manager"))?;
    let snapshot = manager.raft().snapshot();
    let images = pinned_images(&snapshot);
    let holders = manager.image_holders(&Vec::from_iter(images.keys().cloned())).await;
    let mut checks = Vec::new();
    for ((image, services), holders) in images.into_iter().zip(holders) {
        let is_loaded = holders.iter().any(|it| it.image.is_loaded);
        if !is_loaded && !holders.is_empty() {
            continue;
        }
        let users = snapshot.services().filter(|it| services.contains(&it.spec.annotations.name));
        let mut logins = users.filter_map(|it| it.spec.task.container());
        let has_login = logins.any(|it| !it.pull.registry_auth.expose().is_empty());
        // The registry is asked without a login, so its refusal would say nothing.
        if is_loaded || !has_login {
            let nodes = holders.iter().filter_map(|it| snapshot.node(&it.node));
            let nodes = nodes.map(|it| it.description.hostname.clone()).collect();
            let copies = v1::ImageCopies { image, services: services.into_iter().collect(), nodes };
            checks.push(unless_in_registry(&local.runtime, copies));
        }
    }
    Ok(join_all(checks).await.into_iter().flatten().collect())
}

async fn unless_in_registry(runtime: &Runtime, copies: v1::ImageCopies) -> Option<v1::ImageCopies> {
    let is_served =
        copies.nodes.is_empty() && runtime.resolve(&copies.image, &Auth::default()).await.is_ok();
    (!is_served).then_some(copies)
}

/// Removes an image. Without `force`, refuses a loaded image that a service needs, because no registry could
/// supply it again. Removing the last tag also removes the digest name that services gave the image.
pub(crate) async fn remove(
    local: &LocalNode,
    reference: &str,
    force: bool,
) -> Result<Removed, Status> {
    let runtime = &local.runtime;
    let spare = if force { Spare::Running } else { Spare::Used };
    if let Some((image, pinned)) = last_name(runtime, reference).await {
        let is_needed = match local.member().await.ok().flatten() {
            Some(member) => member.images.is_needed(pinned.clone()).await.ok(),
            None => Some(false),
        };
        let has_pin = matches!(runtime.image(&pinned).await, Ok(Some(_)));
        let containers = runtime.containers().await.map_err(|error| refused(&error))?;
        // The runtime refuses this case, and names the containers.
        let is_used = containers.iter().any(|it| it.image == pinned || it.image == image.name);
        let why = match is_needed {
            Some(true) => Some("a service needs it, now or for a rollback"),
            // Without a manager, only the name by digest shows that a service has used the image.
            None if has_pin => Some("cannot ask a manager whether a service needs it"),
            Some(false) | None => None,
        };
        if let Some(why) = why.filter(|_| !force && !is_used) {
            return Err(Status::failed_precondition(format!(
                "image {reference} is in no registry, and {why}: remove it with --force"
            )));
        }
        let is_tag = image.name != pinned && full_name(reference).is_ok_and(|it| it == image.name);
        let is_run_by_tasks = !force && containers.iter().any(|it| it.image == pinned);
        if has_pin && is_tag && (is_run_by_tasks || why.is_none() && !is_used) {
            runtime.remove_image(&pinned, spare).await.map_err(|error| refused(&error))?;
        }
    }
    runtime.remove_image(reference, spare).await.map_err(|error| refused(&error))
}

/// A loaded image and its `REPOSITORY@DIGEST`, unless another tag of that repository keeps the image.
async fn last_name(runtime: &Runtime, reference: &str) -> Option<(Image, String)> {
    let image = runtime.find_image(reference).await.ok()??;
    let repository = image.name.parse::<ImageRef>().ok()?.repository();
    let pinned = format!("{repository}@{}", image.digest);
    let tags = format!("{repository}:");
    let all = runtime.images().await.ok()?;
    let stays = all
        .iter()
        .any(|it| it.digest == image.digest && it.name != image.name && it.name.starts_with(&tags));
    (image.repo_digest.is_none() && repository != NAMELESS && !stays).then_some((image, pinned))
}

/// Which of these images this node has. Without references: the digests of all of its loaded images.
pub(crate) async fn here(
    runtime: &Runtime,
    references: &[String],
) -> Result<v1::FindImageResponse, Error> {
    if references.is_empty() {
        let loaded = |digest| v1::HeldImage { digest, is_loaded: true, ..v1::HeldImage::default() };
        let images = runtime.loaded_digests().await?.into_iter().map(loaded).collect();
        return Ok(v1::FindImageResponse { images });
    }
    let metadata = match references {
        [only] => runtime.held_metadata(only).await.ok().flatten(),
        _ => None,
    };
    let held = (0..).zip(runtime.held_images(references).await?).filter_map(|(index, held)| {
        let swarm_runtime::HeldImage { digest, is_loaded, is_public } = held?;
        let metadata = metadata.as_ref().map(Into::into);
        Some(v1::HeldImage { index, digest, is_loaded, is_public, metadata })
    });
    Ok(v1::FindImageResponse { images: held.collect() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_without_registry_and_owner_are_local() {
        for (name, is_local) in [("web:1", true), ("ann/web", false), ("r.io/library/web", false)] {
            assert_eq!(is_local_name(&name.parse().unwrap()), is_local, "{name}");
        }
    }
}
