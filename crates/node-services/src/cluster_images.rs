//! Images that nodes have and registries may lack: their digests and their copies.

use swarm_manager::Holder;
use swarm_proto::v1;
use swarm_runtime::{Error, HeldImage, Ownership, Platform, RegistryError, Runtime};
use swarm_types::image::ImageRef;
use tonic::Status;

use crate::LocalNode;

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
    // For a name with a registry or an owner, a hostile worker could use an outage to replace a private image.
    let trusts_workers = image.is_bare() && !was_pulled && !is_busy;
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

/// The images of services that too few nodes have.
pub(crate) async fn copies(local: &LocalNode) -> Result<Vec<v1::ImageCopies>, Status> {
    let manager = local.manager().await?;
    let manager =
        manager.ok_or_else(|| Status::failed_precondition("this node is not a manager"))?;
    Ok(manager.image_shortages().await)
}

/// Whether this node is a manager, and finds no node that has the image.
pub(crate) async fn is_on_no_node(local: &LocalNode, reference: &str) -> bool {
    let Ok(Some(manager)) = local.manager().await else { return false };
    let Ok(image) = reference.parse::<ImageRef>() else { return false };
    manager.image_holders(&[image.canonical()]).await.iter().all(Vec::is_empty)
}

/// Which of these images this node has. Without references: the digests of all of its loaded images.
pub(crate) async fn here(
    local: &LocalNode,
    references: &[String],
) -> Result<v1::FindImageResponse, Error> {
    let runtime = &local.runtime;
    if references.is_empty() {
        let loaded = |digest| v1::HeldImage { digest, is_loaded: true, ..v1::HeldImage::default() };
        let images = runtime.loaded_digests().await?.into_iter().map(loaded).collect();
        return Ok(v1::FindImageResponse { images, failures: Vec::new() });
    }
    let metadata = match references {
        [only] => runtime.held_metadata(only).await.ok().flatten(),
        _ => None,
    };
    let held = (0..).zip(runtime.held_images(references).await?).filter_map(|(index, held)| {
        let HeldImage { digest, is_loaded, is_public, ownership } = held?;
        let Ownership { owners, is_private, is_spare } = ownership;
        Some(v1::HeldImage {
            index,
            digest,
            is_loaded,
            is_public,
            metadata: metadata.as_ref().map(Into::into),
            owners: owners.into_iter().collect(),
            is_private,
            is_spare,
        })
    });
    let mut failures =
        local.current_member().map(|it| it.spare_images.failures()).unwrap_or_default();
    failures.retain(|it| references.contains(&it.image));
    Ok(v1::FindImageResponse { images: held.collect(), failures })
}
