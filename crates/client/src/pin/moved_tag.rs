//! Looks up a tag for `swarm up`. The managers then decide whether a service takes its current digest.

use std::collections::BTreeSet;

use swarm_proto::v1::PlatformManifest;
use swarm_types::Sensitive;
use swarm_types::image::ImageRef;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::stack::{EarlierImage, StackServiceSpec, StackSpec, TagLookup};
use swarm_types::spec::task::Platform;
use tonic::Status;

use super::{named, not_resolved, pinned, set};
use crate::{Client, ClientError, Consistency};

impl Client {
    /// The images of a stack's `stored` services, and the last ones that ran on its volumes.
    pub(crate) async fn known_images(
        &self,
        stack: &StackSpec,
        stored: &[&ServiceSpec],
    ) -> Result<Vec<String>, ClientError> {
        let containers = stack.services.iter().filter_map(|it| it.spec.task.container());
        let mounted =
            BTreeSet::from_iter(containers.flat_map(|it| &it.mounts).map(|it| &*it.source));
        let rows = self.cluster_volumes(Consistency::Linearizable).await?.value;
        let volumes = rows.iter().map(|row| &row.volume);
        let own = volumes.filter(|it| it.stack == stack.name || mounted.contains(it.name()));
        let recorded = own.flat_map(|it| &it.images).map(|it| it.image.as_str());
        Ok(stored.iter().map(|it| it.image()).chain(recorded).map(str::to_owned).collect())
    }

    /// Gives a service the current digest of its tag, and compares that image with the `known` ones
    /// of its stack. An image that a node has loaded, built or tagged gets no [`TagLookup`],
    /// because Compose always takes such an image. Returns a warning.
    pub(crate) async fn look_up_tag(
        &self,
        service: &mut StackServiceSpec,
        known: &[String],
        auth: &Sensitive,
    ) -> Result<Option<String>, ClientError> {
        let pulls = service.tag_lookup.take().is_some_and(|it| it.pulls);
        let Some(image) = named(&service.spec) else { return Ok(None) };
        let digests = digests_of(&image, known);
        let current = match self.resolve_image(&image.to_string(), auth).await {
            Ok(current) => current,
            Err(ClientError::Refused(status)) if pulls => {
                let why = format!("cannot pull image {image}: {}", status.message());
                return Err(ClientError::Refused(Box::new(Status::new(status.code(), why))));
            }
            Err(ClientError::Refused(status)) => {
                set(&mut service.spec, image.to_string(), Vec::new());
                service.tag_lookup = Some(TagLookup::default());
                if digests.is_empty() {
                    return not_resolved(&service.spec, &image, &status).map(Some);
                }
                return Ok(Some(format!(
                    "cannot look up image {image}: {}; the stack keeps its current digest",
                    status.message()
                )));
            }
            Err(error) => return Err(error),
        };
        if !current.is_loaded && current.worker.is_empty() {
            let mut earlier = Vec::new();
            for digest in digests.into_iter().filter(|it| *it != current.digest) {
                // An image that the registry has deleted counts as changed on all platforms.
                let Ok(old) = self.resolve_image(&pinned(&image, &digest), auth).await else {
                    continue;
                };
                let changed = changed_platforms(&old.manifests, &current.manifests);
                earlier.extend(changed.map(|it| EarlierImage { digest, changed_platforms: it }));
            }
            service.tag_lookup = Some(TagLookup { pulls, earlier });
        }
        let not_pulled = (pulls && current.is_loaded).then(|| {
            format!(
                "image {image} was not pulled, because this node has loaded or built an image of that \
                 name; to use the registry's, run `swarm image rm {image}` there"
            )
        });
        let warning = self.pin_resolved(&mut service.spec, &image, current, auth).await?;
        Ok(warning.or(not_pulled))
    }
}

/// The digests that the `known` images have for the tag of `image`.
fn digests_of(image: &ImageRef, known: &[String]) -> BTreeSet<String> {
    let images = known.iter().filter_map(|it| it.parse::<ImageRef>().ok());
    let same_tag = images.filter(|it| it.tagged_name() == image.tagged_name());
    same_tag.filter_map(|it| it.digest().map(str::to_owned)).collect()
}

/// The platforms whose manifests differ; `None` if the registry did not list those of both images.
fn changed_platforms(old: &[PlatformManifest], new: &[PlatformManifest]) -> Option<Vec<Platform>> {
    if old.is_empty() || new.is_empty() {
        return None;
    }
    let changed = old.iter().chain(new).filter(|it| !old.contains(it) || !new.contains(it));
    let mut platforms = Vec::new();
    for manifest in changed {
        let named = manifest.platform.clone().unwrap_or_default();
        let platform = Platform { architecture: named.architecture, os: named.os };
        if !platforms.contains(&platform) {
            platforms.push(platform);
        }
    }
    Some(platforms)
}
