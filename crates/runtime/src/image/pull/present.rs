//! Finds an image that the node already has under another name, and avoids the download. Examples
//! are a service's digest after its tag was pulled, or after the image was loaded from an archive.

use containerd_client::services::v1::Image as Record;
use swarm_types::image::ImageRef;

use super::{Named, Store};
use crate::image::DIGEST;
use crate::image::store::chain;
use crate::reference::repository;
use crate::registry::Remote;
use crate::{Error, Platform, Runtime, content, lease};

impl Runtime {
    /// The digest that a reference means, if that is known without a GET, which Docker Hub counts as
    /// a pull. A tag costs one HEAD, and only if this node has pulled from that repository.
    pub(super) async fn expected_digest(
        &self,
        remote: &Remote,
        image: &ImageRef,
        name: &str,
    ) -> Result<Option<String>, Error> {
        if let Some(digest) = image.digest() {
            return Ok(Some(digest.to_owned()));
        }
        let mut records = self.records().await?;
        records.retain(|it| {
            it.labels.contains_key(DIGEST) && repository(&it.name) == repository(name)
        });
        if records.is_empty() {
            return Ok(None);
        }
        // No document proves this digest, so it must not lead to an image of another repository.
        let digest = remote.digest(image.tag().unwrap_or("latest")).await;
        Ok(digest.filter(|digest| records.iter().any(|it| it.labels.get(DIGEST) == Some(digest))))
    }

    /// Makes a record of that name for the image with that digest; `None` when it is not here. A digest
    /// proves no access, so the private images of other owners don't count.
    pub(super) async fn present(
        &self,
        digest: &str,
        platform: &Platform,
        name: &str,
        lease: &str,
    ) -> Result<Option<Record>, Error> {
        let mut records = self.records().await?;
        records.retain(|it| self.images.requester.may_use(it));
        let targets = records.into_iter().filter_map(|record| {
            let target = record.target?;
            let is_same =
                target.digest == digest || record.labels.get(DIGEST).is_some_and(|it| it == digest);
            is_same.then_some(target)
        });
        for target in targets {
            // The digest of an index stands for the images of all its platforms.
            let facts = self.facts(&target.digest).await?;
            let Some(facts) = facts.filter(|it| it.document.is_for(platform)) else { continue };
            // After a change of the snapshotter, a pull must unpack the image again.
            if let Some(top) = chain(&facts.document.rootfs.diff_ids).pop()
                && self.layer_size(&top).await?.is_none()
            {
                continue;
            }
            // The image's record may be removed at any time. After this call the lease protects the
            // content.
            lease::hold(&self.link, lease, "content", &target.digest).await?;
            if content::holds(&self.link, &target.digest).await? {
                let named = Named {
                    name,
                    media_type: &target.media_type,
                    digest: &target.digest,
                    size: u64::try_from(target.size).unwrap_or(0),
                    origin: digest,
                };
                return Store::new(self, lease).name(named).await.map(Some);
            }
        }
        Ok(None)
    }
}
