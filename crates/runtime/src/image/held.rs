//! The images of this node as other nodes see them: by repository and digest, whatever their tags are.

use std::collections::BTreeSet;
use std::io;

use containerd_client::services::v1::Image as Record;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use swarm_types::image::ImageRef;
use swarm_types::image_metadata::ImageMetadata;

use super::store::{Named, Store};
use super::{DIGEST, Ownership, pull};
use crate::registry::Remote;
use crate::{Auth, Error, Runtime, content, lease, reference};

/// Label of a manifest: a registry has served the image without a login.
pub(super) const PUBLIC: &str = "swarm/public";

/// The bytes of a blob.
pub type BlobStream = BoxStream<'static, io::Result<Vec<u8>>>;

/// An image that a node has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HeldImage {
    /// Its digest in its registry, or that of its manifest if it was loaded.
    pub digest: String,
    /// It was loaded or built, so no registry is known to have it.
    pub is_loaded: bool,
    /// Its registry has served it without a login.
    pub is_public: bool,
    /// For whom the node has it.
    pub ownership: Ownership,
}

/// Label of a manifest that keeps an index from garbage collection.
pub(super) fn index_label(digest: &str) -> String {
    format!("containerd.io/gc.ref.content.index-{}", digest.trim_start_matches("sha256:"))
}

impl Runtime {
    /// For each reference, the image of this node; `None` if there is none, or the reference is malformed.
    /// [`HeldImage::is_public`] costs a call for each image, so it is set only for a single reference.
    /// A pushed image gives `None` too if only the registry has the documents of its digest.
    ///
    /// # Errors
    ///
    /// When containerd does not answer.
    pub fn held_images<'a>(
        &'a self,
        references: &'a [String],
    ) -> BoxFuture<'a, Result<Vec<Option<HeldImage>>, Error>> {
        Box::pin(async move {
            let records = self.records().await?;
            let mut images = Vec::new();
            for reference in references {
                let image = reference.parse::<ImageRef>().ok();
                let Some((record, image)) = image.and_then(|it| Some((find(&records, &it)?, it)))
                else {
                    images.push(None);
                    continue;
                };
                let origin = record.labels.get(DIGEST);
                let manifest = manifest_digest(record);
                let is_loaded = origin.is_none();
                let is_public = !is_loaded
                    && references.len() == 1
                    && content::label(&self.link, manifest, PUBLIC).await?.is_some();
                let digest = image.digest().or(origin.map(String::as_str)).unwrap_or(manifest);
                // After a push that compressed layers, only the registry has the documents of that digest.
                if !is_loaded
                    && digest != manifest
                    && content::label(&self.link, manifest, &index_label(digest)).await?.is_none()
                {
                    images.push(None);
                    continue;
                }
                let digest = digest.to_owned();
                let ownership = Ownership::of(record);
                images.push(Some(HeldImage { digest, is_loaded, is_public, ownership }));
            }
            Ok(images)
        })
    }

    /// The metadata of the image that [`Self::held_images`] finds.
    ///
    /// # Errors
    ///
    /// [`Error::BadReference`], or when containerd does not answer.
    pub fn held_metadata<'a>(
        &'a self,
        reference: &'a str,
    ) -> BoxFuture<'a, Result<Option<ImageMetadata>, Error>> {
        Box::pin(async move {
            let image = reference::parse(reference)?;
            let records = self.records().await?;
            let Some(record) = find(&records, &image) else { return Ok(None) };
            let facts = self.facts(manifest_digest(record)).await?;
            Ok(facts.map(|facts| facts.document.config.metadata()))
        })
    }

    /// The digests by which [`Self::held_images`] finds a loaded image.
    ///
    /// # Errors
    ///
    /// When containerd does not answer.
    pub async fn loaded_digests(&self) -> Result<BTreeSet<String>, Error> {
        let mut digests = BTreeSet::new();
        for record in self.records().await?.iter().filter(|it| !it.labels.contains_key(DIGEST)) {
            digests.insert(manifest_digest(record).to_owned());
            digests.extend(record.name.split_once('@').map(|(_, digest)| digest.to_owned()));
        }
        Ok(digests)
    }

    /// Gives a loaded image of this node the name `REPOSITORY@DIGEST` of `reference`, so that it stays when
    /// its tag moves. False if the node has no such image.
    ///
    /// # Errors
    ///
    /// [`Error::BadReference`], or when containerd does not answer.
    pub fn pin_loaded_image<'a>(
        &'a self,
        reference: &'a str,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let image = reference::parse(reference)?;
            let Some(name) = image.pinned_name() else { return Ok(false) };
            let records = self.records().await?;
            let record = find(&records, &image).filter(|it| !it.labels.contains_key(DIGEST));
            let record = record.filter(|it| self.images.requester.may_use(it));
            let Some(target) = record.and_then(|it| it.target.as_ref()) else { return Ok(false) };
            let lease = lease::take(&self.link, "pin").await?;
            let pinned = async {
                lease::hold(&self.link, &lease, "content", &target.digest).await?;
                if !content::holds(&self.link, &target.digest).await? {
                    return Ok(false);
                }
                let media_type = target.media_type.as_str();
                let digest = target.digest.as_str();
                let size = u64::try_from(target.size).unwrap_or(0);
                let named = Named { name: &name, media_type, digest, size, origin: "" };
                Store::new(self, &lease).name(named).await.map(|_| true)
            };
            let pinned: Result<bool, Error> = pinned.await;
            lease::finish(&self.link, &lease, pinned).await
        })
    }

    /// Reads an index, the manifest, the configuration or a layer of an image.
    ///
    /// # Errors
    ///
    /// [`Error::ImageMissing`] if the node lacks the image, or the blob is not part of it.
    pub fn image_blob<'a>(
        &'a self,
        reference: &'a str,
        digest: &'a str,
    ) -> BoxFuture<'a, Result<BlobStream, Error>> {
        Box::pin(async move {
            let missing = || Error::ImageMissing { reference: reference.into() };
            let image = reference::parse(reference)?;
            let records = self.records().await?;
            let top = manifest_digest(find(&records, &image).ok_or_else(missing)?);
            let manifest = self.manifest(top).await?.ok_or_else(missing)?;
            let is_part = top == digest
                || manifest.config.digest == digest
                || manifest.layers.iter().any(|layer| layer.digest == digest);
            if !is_part {
                let index = content::label(&self.link, top, &index_label(digest)).await?;
                index.filter(|index| index == digest).ok_or_else(missing)?;
            }
            Ok(content::stream(&self.link, digest).await)
        })
    }

    /// Asks the registry, once, whether it shows the image to this login. No blob is read.
    ///
    /// # Errors
    ///
    /// [`Error::Registry`] if it does not, or does not answer.
    pub fn check_access<'a>(
        &'a self,
        reference: &'a str,
        auth: &'a Auth,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let image = reference::parse(reference)?;
            let remote = Remote::open(&image, auth, self.options.registries())?;
            pull::current(&remote, &image).await?;
            Ok(())
        })
    }
}

fn manifest_digest(record: &Record) -> &str {
    record.target.as_ref().map_or("", |target| target.digest.as_str())
}

/// A digest counts only within its repository, because a login is valid for a repository. A pulled record
/// comes before a loaded one, and then the record with that name, which has the owners.
fn find<'a>(records: &'a [Record], image: &ImageRef) -> Option<&'a Record> {
    let name = reference::name(image);
    let repository = image.repository();
    let has_digest = |record: &Record, digest: &str| {
        manifest_digest(record) == digest
            || record.labels.get(DIGEST).is_some_and(|it| it == digest)
    };
    let matching = records.iter().filter(|record| {
        record.name == name
            || reference::repository(&record.name) == repository
                && image.digest().is_some_and(|digest| has_digest(record, digest))
    });
    matching.min_by_key(|record| (!record.labels.contains_key(DIGEST), record.name != name))
}

#[cfg(test)]
mod tests {
    use containerd_client::types::Descriptor;

    use super::*;

    #[test]
    fn digest_finds_a_tagged_image_only_in_its_repository() {
        let digest = format!("sha256:{}", "1".repeat(64));
        let target = Some(Descriptor { digest: digest.clone(), ..Descriptor::default() });
        let records = [Record { name: "r.io/web:1".into(), target, ..Record::default() }];
        for (reference, is_found) in [
            ("r.io/web:1".to_owned(), true),
            ("r.io/web:2".to_owned(), false),
            (format!("r.io/web:2@{digest}"), true),
            (format!("r.io/other@{digest}"), false),
            (format!("r.io/web:1@sha256:{}", "2".repeat(64)), false),
        ] {
            let found = find(&records, &reference.parse().unwrap());
            assert_eq!(found.is_some(), is_found, "{reference}");
        }
    }
}
