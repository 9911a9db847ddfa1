//! Stores images in containerd.
//!
//! All parts of an image are written under a lease, which protects them from garbage collection. When
//! all blobs are stored and all layers unpacked, the image record is created. The record then protects
//! them, and the lease is deleted.
//!
//! - `store`: writes blobs, snapshots and records. `sync` writes the files of a snapshot to disk.
//! - [`Runtime::load`]: loads images from an archive. A failed load removes its parts. If its future is
//!   dropped, the lease expires later.
//! - `by_digest`: loads the archive of a deployer.
//! - `pull`: downloads an image from a registry. An interrupted pull keeps its parts for the next
//!   attempt.
//! - `held`: finds images for other nodes and reads their blobs. `pull::peer` copies an image from a node.
//! - `owners`: records which stacks may use a private image.
//! - `omitted`: completes an archive with layers that the node has.
//! - `push`: uploads an image to a registry. `compress` compresses its plain layers first.
//! - `bases`: lists the images for a builder. `pull::built` stores the result of a build.
//! - `commit`: makes an image of a container.
//! - `digest`: looks up a tag in its registry.
//! - `unused`: finds unused images.
//! - `remove`: removes names of images.
//! - `save`: writes archives and adds names.
//! - `shared`: the locks that these functions share.

mod bases;
mod by_digest;
mod commit;
mod compress;
pub(crate) mod config;
mod digest;
mod held;
mod omitted;
mod owners;
mod pull;
mod push;
mod remove;
mod save;
pub(crate) mod shared;
mod store;
mod sync;
mod unused;

use std::collections::BTreeMap;
use std::sync::Arc;

use containerd_client::services::v1::{
    Container, GetImageRequest, Image as Record, ListImagesRequest,
};
use futures::future::BoxFuture;
use jiff::Timestamp;
use tokio::io::AsyncRead;
use tokio::sync::OwnedRwLockReadGuard;

use crate::archive::{self, Bundle, Contents, Manifest};
use crate::container::IMAGE;
use crate::content;
use crate::error::Tolerate;
use crate::reference::repository;
use crate::rpc::{RPC_TIMEOUT, rpc};
use crate::{Error, Options, Runtime, full_name, lease};

pub use crate::archive::import::Import;
pub use bases::{BaseBlob, BaseContent, BaseImage};
pub use commit::Commit;
pub use config::{Healthcheck, ImageConfig};
pub use digest::{Origin, Resolved};
pub use held::{BlobStream, HeldImage};
pub use omitted::OmittedMember;
pub use owners::Ownership;
pub use pull::{BlobSource, BuildLease, BuiltImage, Phase, Progress};
pub use push::Pushed;
pub(crate) use remove::Dropped;
pub use remove::{Removed, Spare};
pub use save::ImageArchive;
use shared::Facts;
use store::{Store, chain};
pub use unused::UnusedImage;

/// Bytes of the largest configuration that is kept in memory.
const MAX_CACHED_CONFIG_BYTES: u64 = 64 << 10;

/// Label of a record: the digest under which a registry has the image.
const DIGEST: &str = "swarm/digest";

/// An image of this node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Image {
    /// Full name, such as `docker.io/library/web:1`.
    pub name: String,
    /// Digest of its manifest, `sha256:...`.
    pub digest: String,
    /// Bytes of its blobs as stored.
    pub size: u64,
    /// Digest and stored bytes of each layer, bottom first.
    pub layers: Vec<(String, u64)>,
    /// Name that always means this image in a registry, such as `docker.io/library/web@sha256:...`.
    /// `None` for loaded images.
    pub repo_digest: Option<String>,
    /// Creation time according to the image's configuration.
    pub created: Option<Timestamp>,
    /// Defaults for its containers.
    pub config: ImageConfig,
}

/// Facts about an unpacked image that a container needs.
#[derive(Debug)]
pub(crate) struct Unpacked {
    /// Its full name, or its digest if it was asked for by digest.
    pub(crate) name: String,
    /// Digest of its manifest.
    pub(crate) digest: String,
    /// Name of the snapshot of its topmost layer.
    pub(crate) top: String,
    facts: Arc<Facts>,
    /// As long as this lives the image is neither dropped nor replaced.
    _held: OwnedRwLockReadGuard<()>,
}

impl Unpacked {
    fn is_for_this_host(&self) -> bool {
        self.facts.document.is_for(&crate::Platform::here())
    }

    /// Defaults for its containers.
    pub(crate) fn config(&self) -> &ImageConfig {
        &self.facts.document.config
    }
}

impl Runtime {
    /// Loads and unpacks the images of an archive: a docker archive or an OCI layout, uncompressed
    /// or compressed with gzip, bzip2, xz or zstd.
    ///
    /// The archive contains the names of its images. `name` replaces that of the only image, or
    /// names the only image without one. An image may stay without a name. An existing image of the same name is replaced. Images for
    /// other platforms are skipped.
    ///
    /// # Errors
    ///
    /// [`Error::BadArchive`] when the archive is refused, and [`Error::DiskFull`] when it does not
    /// fit. After an error nothing is kept, except for images that had already got their names.
    pub async fn load(
        &self,
        archive: impl AsyncRead + Send + Unpin,
        name: Option<&str>,
    ) -> Result<Vec<Image>, Error> {
        self.store_archive(&self.read_archive(archive, name, None).await?).await
    }

    async fn read_archive(
        &self,
        archive: impl AsyncRead + Send + Unpin,
        name: Option<&str>,
        permit: Option<crate::Permit>,
    ) -> Result<Contents, Error> {
        let Options { spool_dir, limits, .. } = &*self.options;
        let spool = self.options.free_space(spool_dir);
        archive::read(archive, name.map(str::to_owned), &spool, *limits, permit).await
    }

    async fn store_archive(&self, contents: &Contents) -> Result<Vec<Image>, Error> {
        let images = self.store_bundles(&contents.bundles).await?;
        for image in &images {
            self.events.image("load", &image.digest, None, &image.config.labels);
        }
        Ok(images)
    }

    /// Makes an image of a tar of files, which may be compressed as for [`Self::load`].
    ///
    /// # Errors
    ///
    /// As [`Self::load`].
    pub async fn import(
        &self,
        tar: impl AsyncRead + Send + Unpin,
        wanted: Import,
    ) -> Result<Vec<Image>, Error> {
        let Options { spool_dir, limits, .. } = &*self.options;
        let spool = self.options.free_space(spool_dir);
        let (bundle, _files) = archive::import::read(tar, wanted, spool, *limits).await?;
        let images = self.store_bundles(&[bundle]).await?;
        for Image { name, digest, config, .. } in &images {
            if !name.contains('@') {
                self.note_tag(digest).await?;
                self.events.image("tag", digest, Some(name), &config.labels);
            }
            self.events.image("import", digest, None, &config.labels);
        }
        Ok(images)
    }

    async fn store_bundles(&self, bundles: &[Bundle]) -> Result<Vec<Image>, Error> {
        let present = self.records().await?;
        let lease = lease::take(&self.link, "load").await?;
        let loaded = Store::new(self, &lease).bundles(bundles, &present).await;
        let mut images = Vec::new();
        for record in lease::finish(&self.link, &lease, loaded).await? {
            images.extend(self.describe(record).await?);
        }
        Ok(images)
    }

    /// All images, by name.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] and the like; an image whose blobs are gone is left out.
    pub fn images(&self) -> BoxFuture<'_, Result<Vec<Image>, Error>> {
        Box::pin(async move {
            let mut images = Vec::new();
            for record in self.records().await? {
                images.extend(self.describe(record).await?);
            }
            images.sort_by(|one, other| one.name.cmp(&other.name));
            Ok(images)
        })
    }

    /// The image of that name, short or full; `None` when it is not here.
    ///
    /// # Errors
    ///
    /// [`Error::BadReference`] when it is not a name.
    pub fn image<'a>(&'a self, reference: &'a str) -> BoxFuture<'a, Result<Option<Image>, Error>> {
        Box::pin(async move {
            match self.record(full_name(reference)?).await? {
                Some(record) => self.describe(record).await,
                None => Ok(None),
            }
        })
    }

    /// As [`Self::image`], and also by the start of its digest.
    ///
    /// # Errors
    ///
    /// [`Error::ImageUsed`] when several digests start this way.
    pub fn find_image<'a>(
        &'a self,
        reference: &'a str,
    ) -> BoxFuture<'a, Result<Option<Image>, Error>> {
        Box::pin(async move {
            match self.one(reference).await {
                Ok(record) => self.describe(record).await,
                Err(Error::ImageMissing { .. }) => self.image(reference).await,
                Err(failure) => Err(failure),
            }
        })
    }

    /// The digest of the image that a container was made of, and that it holds.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when there is no such container.
    pub fn image_id_of<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<String, Error>> {
        Box::pin(async move {
            Ok(self.container(container).await?.labels.remove(IMAGE).unwrap_or_default())
        })
    }

    /// The defaults of the image that a container was made of, also after its name has moved or gone.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when there is no such container.
    pub fn image_config_of<'a>(
        &'a self,
        container: &'a str,
    ) -> BoxFuture<'a, Result<ImageConfig, Error>> {
        Box::pin(async move { self.image_config_in(&self.container(container).await?).await })
    }

    /// As [`Self::image_config_of`], from the container's record.
    pub(crate) async fn image_config_in(&self, record: &Container) -> Result<ImageConfig, Error> {
        let Some(digest) = record.labels.get(IMAGE) else { return Ok(ImageConfig::default()) };
        let facts = self.facts(digest).await?;
        Ok(facts.map(|facts| facts.document.config.clone()).unwrap_or_default())
    }

    async fn records(&self) -> Result<Vec<Record>, Error> {
        let request = ListImagesRequest::default();
        Ok(rpc("list images", RPC_TIMEOUT, self.link.images().list(request)).await?.images)
    }

    async fn record(&self, name: String) -> Result<Option<Record>, Error> {
        let request = GetImageRequest { name };
        let found = rpc("get image", RPC_TIMEOUT, self.link.images().get(request)).await;
        Ok(found.or_absent()?.and_then(|found| found.image))
    }

    async fn describe(&self, mut record: Record) -> Result<Option<Image>, Error> {
        let target = record.target.unwrap_or_default();
        let Some(facts) = self.facts(&target.digest).await? else { return Ok(None) };
        let Facts { document, size, layers } = &*facts;
        let repository = repository(&record.name).to_owned();
        let origin = record.labels.remove(DIGEST);
        Ok(Some(Image {
            name: record.name,
            digest: target.digest,
            size: size.saturating_add(u64::try_from(target.size).unwrap_or(0)),
            layers: layers.clone(),
            repo_digest: origin.map(|digest| format!("{repository}@{digest}")),
            created: document.created.parse().ok(),
            config: document.config.clone(),
        }))
    }

    async fn manifest(&self, digest: &str) -> Result<Option<Manifest>, Error> {
        let bytes = content::read(&self.link, digest).await?;
        Ok(bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    /// Reads the manifest and the configuration of an image. Returns `None` if one of them is
    /// missing. The content of a digest never changes, so each is read only once.
    async fn facts(&self, digest: &str) -> Result<Option<Arc<Facts>>, Error> {
        if let Some(known) = self.images.facts.get(digest) {
            return Ok(Some(known));
        }
        let Some(manifest) = self.manifest(digest).await? else { return Ok(None) };
        let bytes = content::read(&self.link, &manifest.config.digest).await?;
        let Some(document) = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()) else {
            return Ok(None);
        };
        let blobs = manifest.layers.iter().chain([&manifest.config]);
        let size = blobs.fold(0_u64, |sum, blob| sum.saturating_add(blob.size));
        let layers = manifest.layers.into_iter().map(|it| (it.digest, it.size)).collect();
        let facts = Arc::new(Facts { document, size, layers });
        if manifest.config.size <= MAX_CACHED_CONFIG_BYTES {
            self.images.facts.keep(digest, &facts);
        }
        Ok(Some(facts))
    }

    /// The labels of an image for its events; none if they cannot be read.
    async fn image_labels(&self, digest: &str) -> BTreeMap<String, String> {
        let facts = self.facts(digest).await.ok().flatten();
        facts.map(|facts| facts.document.config.labels.clone()).unwrap_or_default()
    }

    /// Returns the error for an image without a snapshot. Also forgets the cached facts of the
    /// image, because its content may be missing too.
    pub(crate) fn lost(&self, image: &Unpacked) -> Error {
        self.images.facts.forget(&image.digest);
        Error::ImageMissing { reference: image.name.clone() }
    }

    /// Configuration and top snapshot of an image. The image cannot be removed while the result is held.
    pub(crate) async fn unpacked(&self, reference: &str) -> Result<Unpacked, Error> {
        let is_digest = reference.starts_with("sha256:");
        let name = if is_digest { self.one(reference).await?.name } else { full_name(reference)? };
        let held = self.images.records.share(&name).await;
        let missing = || Error::ImageMissing { reference: name.clone() };
        let target = self.record(name.clone()).await?.and_then(|record| record.target);
        let target = target.filter(|it| !is_digest || it.digest == reference);
        let digest = target.ok_or_else(missing)?.digest;
        let facts = self.facts(&digest).await?.ok_or_else(missing)?;
        let top = chain(&facts.document.rootfs.diff_ids).pop().ok_or_else(missing)?;
        let name = if is_digest { digest.clone() } else { name };
        Ok(Unpacked { name, digest, top, facts, _held: held })
    }
}
