//! Downloads an image from a registry: the manifest, then the layers, which `layers` unpacks as they arrive.
//!
//! If several callers want the same image, one downloads it and the others wait for the result. A
//! lease protects the downloaded parts. After a cancelled or failed pull the lease remains, and the
//! next pull continues with these parts.

mod built;
mod fetch;
mod layers;
mod peer;
mod present;
mod resolve;

use swarm_types::image::ImageRef;
use tokio::time::Instant;

use super::shared::Pulled;
use super::store::{Named, Store, manifest_labels};
use super::{Image, Record};
use crate::archive::{Compression, check_config};
use crate::reference;
use crate::registry::Remote;
use crate::{Auth, Error, Platform, RegistryError, Runtime, lease};
pub use built::{BuildLease, BuiltImage};
pub(super) use fetch::Report;
pub use peer::BlobSource;
use resolve::Found;
pub(super) use resolve::{configuration, current, manifests};

/// Layers transferred at a time.
pub(super) const MAX_CONCURRENT_LAYERS: usize = 4;

/// Transfer progress of a layer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Progress {
    /// The layer's digest.
    pub digest: String,
    /// Its current phase.
    pub phase: Phase,
    /// Bytes fetched.
    pub done: u64,
    /// Bytes in all.
    pub total: u64,
}

/// Phases of a layer's transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// The layer is queued.
    Waiting,
    /// The layer is being downloaded.
    Downloading,
    /// The layer is downloaded and verified.
    Downloaded,
    /// The layer is being unpacked.
    Unpacking,
    /// It is unpacked and kept.
    Done,
    /// It was there already.
    Present,
    /// The layer is being uploaded to a registry.
    Uploading,
    /// The registry has it now.
    Uploaded,
    /// The registry took it from another of its repositories.
    Mounted,
}

/// Receives progress. During a transfer it is called at most ten times per second for each layer.
pub(super) type Listener<'a> = &'a (dyn Fn(&Progress) + Send + Sync);

impl Runtime {
    /// Downloads an image from its registry and unpacks it. Replaces an existing image of that
    /// name.
    ///
    /// Dropping the future keeps the downloaded parts for some hours, for another attempt.
    ///
    /// # Errors
    ///
    /// [`Error::BadReference`]. [`Error::Registry`]: if it is transient, another attempt may
    /// succeed. Otherwise the downloaded parts are deleted. [`Error::DiskFull`] when the image
    /// would leave less than [`crate::Options::disk_reserve`].
    pub async fn pull(
        &self,
        reference: &str,
        auth: &Auth,
        progress: impl Fn(&Progress) + Send + Sync,
    ) -> Result<Image, Error> {
        self.pull_for(&Platform::here(), reference, auth, progress).await
    }

    /// As [`Self::pull`], for any platform.
    ///
    /// # Errors
    ///
    /// As [`Self::pull`].
    pub async fn pull_for(
        &self,
        platform: &Platform,
        reference: &str,
        auth: &Auth,
        progress: impl Fn(&Progress) + Send + Sync,
    ) -> Result<Image, Error> {
        let requested_at = Instant::now();
        let image = reference::parse(reference)?;
        let name = reference::name(&image);
        let mut turn = self.images.pulls.lock(&name).await;
        let requester = self.images.requester.clone();
        let is_same = |it: &&Pulled| {
            it.auth == *auth && it.platform == *platform && it.requester == requester
        };
        if let Some(pulled) = turn.as_ref().filter(|it| it.at >= requested_at).filter(is_same) {
            return Ok(pulled.result.clone()?);
        }
        let pulled = self.pull_alone(&image, &name, platform, auth, &progress).await;
        if let Ok(image) = &pulled {
            self.events.transfer("pull", &name, &image.config.labels);
        }
        let result = match &pulled {
            Ok(image) => Some(Ok(image.clone())),
            Err(Error::Registry(refusal)) => Some(Err(refusal.clone())),
            Err(_) => None,
        };
        let auth = auth.clone();
        let platform = platform.clone();
        *turn =
            result.map(|result| Pulled { at: Instant::now(), auth, requester, platform, result });
        pulled
    }

    async fn pull_alone(
        &self,
        image: &ImageRef,
        name: &str,
        platform: &Platform,
        auth: &Auth,
        progress: Listener<'_>,
    ) -> Result<Image, Error> {
        let remote = Remote::open(image, auth, self.options.registries())?;
        let lease = lease::take(&self.link, name).await?;
        let stored = async {
            lease::adopt(&self.link, &lease, name).await?;
            if let Some(digest) = self.expected_digest(&remote, image, name).await?
                && let Some(record) = self.present(&digest, platform, name, &lease).await?
            {
                return Ok(record);
            }
            let found = resolve::resolve(&remote, image, platform).await?;
            check_config(&found.config, found.manifest.layers.len(), platform)?;
            let store = Store::new(self, &lease);
            store.keep_origin(&found, *auth == Auth::default()).await?;
            let pulled = store.pulled(&remote, name, &found, progress);
            self.images.disk.admit(&found.document.digest, pulled).await
        };
        // Time out before the lease expires during a slow pull. The next pull resumes with a new lease.
        let late = Error::TimedOut { call: "pull", waited: lease::LEASE_EXPIRY / 2 };
        let stored = tokio::time::timeout(lease::LEASE_EXPIRY / 2, stored).await;
        let record = match stored.unwrap_or(Err(late)).map_err(|failure| named(name, failure)) {
            // The lease stays, and the next try adopts its layers.
            Err(failure) if may_go_away(&failure) => return Err(failure),
            outcome => lease::finish(&self.link, &lease, outcome).await?,
        };
        let missing = || Error::ImageMissing { reference: name.into() };
        self.describe(record).await?.ok_or_else(missing)
    }
}

/// Report a bad document of a registry as a registry error, not as a bad archive.
fn named(name: &str, failure: Error) -> Error {
    match failure {
        Error::BadArchive(why) => {
            RegistryError::Document { what: name.into(), why: why.to_string() }.into()
        }
        other => other,
    }
}

fn may_go_away(failure: &Error) -> bool {
    match failure {
        Error::Registry(failure) => failure.is_transient(),
        Error::Unavailable { .. } | Error::TimedOut { .. } => true,
        _ => false,
    }
}

impl Store<'_> {
    async fn pulled(
        &self,
        remote: &Remote,
        name: &str,
        found: &Found,
        progress: Listener<'_>,
    ) -> Result<Record, Error> {
        let layers = &found.manifest.layers;
        for layer in layers {
            Compression::of_media_type(&layer.media_type)?;
        }
        let diff_ids = &found.config.rootfs.diff_ids;
        self.layers(remote, layers, diff_ids, progress).await?;
        let config = &found.manifest.config.digest;
        self.document(config, &found.config_bytes, &self.config_labels(diff_ids)).await?;
        let digests: Vec<&str> = layers.iter().map(|layer| layer.digest.as_str()).collect();
        let labels = manifest_labels(config, &digests);
        self.document(&found.document.digest, &found.document.bytes, &labels).await?;
        self.name(Named {
            name,
            media_type: &found.document.media_type,
            digest: &found.document.digest,
            size: found.document.bytes.len() as u64,
            origin: &found.origin,
        })
        .await
    }
}
