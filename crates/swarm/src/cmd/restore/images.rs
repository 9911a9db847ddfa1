//! Loads the saved images of the services on this node. Other nodes copy them from here.
//!
//! An image gets its digest as its name. It gets a tag only if a manager had that tag, and no tag of
//! this node moves.

use std::collections::BTreeSet;

use anyhow::{bail, ensure};
use swarm_client::Client;
use swarm_storage::transfer::restic::{Repository, Root, Snapshot};
use swarm_types::image::{ImageRef, familiar};

use crate::cmd::all_done;
use crate::output::Printer;

/// Loads the images that the swarm's backup with the id `backup` names. Those of the `newest`
/// backup follow, because the restored volumes may refuse older ones.
pub(super) async fn load(
    root: &Root,
    backup: &str,
    newest: &Snapshot,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let repository = root.images();
    let saved = repository.snapshots().await?;
    if saved.is_empty() {
        return Ok(());
    }
    let mut present: BTreeSet<String> =
        client.images().await?.into_iter().map(|it| it.name).collect();
    let mut failed = Vec::new();
    let mut images = root.cluster().catalog(backup).await?.images;
    if newest.id != backup {
        // The restore of the volumes reports an unreadable catalog.
        images.extend(root.cluster().catalog(&newest.id).await.unwrap_or_default().images);
    }
    let mut restored = Vec::new();
    for image in images {
        let image: ImageRef = image.parse()?;
        let snapshot = image.local_names().last().and_then(|it| Snapshot::of_image(&saved, &it));
        // Images from a registry have no snapshot.
        let Some(snapshot) = snapshot else { continue };
        let Some(pinned) = snapshot.images.iter().find(|it| it.contains('@')) else { continue };
        if !present.contains(pinned) {
            out.note(format_args!("Restoring image {image}."));
            if let Err(error) = out
                .during("loading the image", load_one(&repository, snapshot, pinned, client))
                .await
            {
                failed.push(format!("image {image}: {error:#}"));
                continue;
            }
            present.insert(pinned.clone());
        }
        if let Some(tag) = image.tagged_name().filter(|it| snapshot.images.contains(it))
            && present.insert(tag.clone())
        {
            client.tag_image(pinned, &tag).await?;
        }
        restored.push(image);
    }
    let warnings = BTreeSet::from_iter(restored.iter().filter_map(|it| missing_tag(it, &present)));
    warnings.iter().for_each(|warning| out.warn(warning));
    all_done(&failed)
}

/// A warning if the image's tag is not among the `present` names.
fn missing_tag(image: &ImageRef, present: &BTreeSet<String>) -> Option<String> {
    let tag = familiar(&image.tagged_name().filter(|it| !present.contains(it))?);
    let pinned = image.pinned_name()?;
    Some(format!(
        "image {tag} is restored without its tag, because no manager had that tag on this build; for \
         new services, use {pinned}"
    ))
}

async fn load_one(
    repository: &Repository,
    snapshot: &Snapshot,
    pinned: &str,
    client: &Client,
) -> anyhow::Result<()> {
    let (archive, read) = repository.read_image(snapshot)?;
    let images = match tokio::join!(client.load_image_by_digest(archive, pinned), read) {
        // The failure of either side breaks the pipe for the other.
        (Err(load), Err(read)) => bail!("{load}; {read}"),
        (loaded, _) => loaded?,
    };
    ensure!(images.iter().any(|it| it.name == pinned), "its snapshot has another digest");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_tag_is_reported_with_the_reference_to_use() {
        let digest = format!("sha256:{}", "1".repeat(64));
        let image: ImageRef = format!("r.io/pg:15@{digest}").parse().unwrap();

        let warning = missing_tag(&image, &BTreeSet::new()).unwrap();

        assert!(warning.contains(&format!("use r.io/pg@{digest}")), "{warning}");
        assert_eq!(missing_tag(&image, &BTreeSet::from(["r.io/pg:15".to_owned()])), None);
    }
}
