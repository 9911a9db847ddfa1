//! Uploads an image to its registry.
//!
//! The registry gets only the blobs that it lacks. It mounts a blob that another of its repositories
//! has. A lease protects the content during the upload. Plain layers are compressed, so the registry
//! may have another manifest than the node.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use reqwest::Body;
use swarm_types::image::ImageRef;
use tokio::time::{Instant, timeout};

use super::DIGEST;
use super::pull::{Listener, MAX_CONCURRENT_LAYERS, Phase, Progress, Report};
use super::store::{Named, Store};
use crate::archive::{self, Descriptor, Manifest};
use crate::registry::{Backoff, Destination};
use crate::{Auth, Error, RegistryError, Runtime, content, lease, reference};

/// Interval between progress checks of an upload.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// Longest time without progress of an upload, including the time that the registry needs to store a
/// blob.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// An image that a registry has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pushed {
    /// Digest of its manifest.
    pub digest: String,
    /// Bytes of its manifest.
    pub size: u64,
}

impl Runtime {
    /// Uploads an image to the registry in its name.
    ///
    /// # Errors
    ///
    /// [`Error::ImageMissing`] when the node does not have it. [`Error::Registry`]: if it is transient,
    /// another attempt may succeed, and sends only the missing blobs.
    pub async fn push(
        &self,
        reference: &str,
        auth: &Auth,
        progress: impl Fn(&Progress) + Send + Sync,
    ) -> Result<Pushed, Error> {
        let image = reference::parse(reference)?;
        let lease = lease::take(&self.link, "push").await?;
        let late = Error::TimedOut { call: "push", waited: lease::LEASE_EXPIRY / 2 };
        let pushed =
            timeout(lease::LEASE_EXPIRY / 2, self.upload(&image, &lease, auth, &progress)).await;
        let released = lease::release(&self.link, &lease).await;
        let pushed = pushed.unwrap_or(Err(late))?;
        released.map(|()| pushed)
    }

    async fn upload(
        &self,
        image: &ImageRef,
        lease: &str,
        auth: &Auth,
        progress: Listener<'_>,
    ) -> Result<Pushed, Error> {
        let name = reference::name(image);
        let missing = || Error::ImageMissing { reference: name.clone() };
        let target = self.record(name.clone()).await?.and_then(|record| record.target);
        let target = target.ok_or_else(missing)?;
        lease::hold(&self.link, lease, "content", &target.digest).await?;
        let mut bytes = content::read(&self.link, &target.digest).await?.ok_or_else(missing)?;
        let mut manifest: Manifest = serde_json::from_slice(&bytes).map_err(|_| missing())?;

        let to = Destination::open(image, auth, self.options.registries()).await?;
        let store = Store::new(self, lease);
        let mut elsewhere = self.repositories(image).await?;
        let local: Vec<String> = manifest.layers.iter().map(|it| it.digest.clone()).collect();
        // A digest in the name fixes the manifest.
        if image.digest().is_none() && compress(&store, &to, &mut manifest, &mut elsewhere).await? {
            bytes = with_layers(&bytes, &manifest.layers).ok_or_else(missing)?;
        }
        // Callers know each layer by its digest on the node, also if it is sent compressed.
        let local: HashMap<String, String> =
            manifest.layers.iter().map(|it| it.digest.clone()).zip(local).collect();
        let renamed = |step: &Progress| {
            let digest = local.get(&step.digest).unwrap_or(&step.digest).clone();
            progress(&Progress { digest, ..step.clone() });
        };
        let progress: Listener<'_> = &renamed;
        let blobs = manifest.layers.iter().chain([&manifest.config]);
        let blobs: BTreeMap<&str, &Descriptor> =
            blobs.map(|blob| (blob.digest.as_str(), blob)).collect();
        let reports = blobs.into_values().map(|blob| Report::new(blob, progress));
        let reports: Vec<Report<'_>> = reports.collect();
        futures::stream::iter(reports.iter().map(Ok))
            .try_for_each_concurrent(MAX_CONCURRENT_LAYERS, |report| {
                self.send(&to, report, elsewhere.get(&report.layer.digest))
            })
            .await?;
        let which = image.digest().or(image.tag()).unwrap_or("latest");
        to.manifest(which, &target.media_type, &bytes).await?;

        let pushed = Pushed { digest: archive::digest(&bytes), size: bytes.len() as u64 };
        // The name may have moved to a different image during the upload.
        let now = self.record(name.clone()).await?.and_then(|record| record.target);
        if now.is_some_and(|now| now.digest == target.digest) {
            let media_type = &target.media_type;
            let digest = &target.digest;
            let size = u64::try_from(target.size).unwrap_or_default();
            store
                .name(Named { name: &name, media_type, digest, size, origin: &pushed.digest })
                .await?;
        }
        self.events.transfer("push", &name, &self.image_labels(&target.digest).await);
        Ok(pushed)
    }

    /// Other repositories of the image's registry, by the blobs that they have.
    async fn repositories(&self, image: &ImageRef) -> Result<HashMap<String, String>, Error> {
        let mut found = HashMap::new();
        for record in self.records().await? {
            let Ok(other) = reference::parse(&record.name) else { continue };
            let is_near = other.domain() == image.domain() && other.path() != image.path();
            if !is_near || !record.labels.contains_key(DIGEST) {
                continue;
            }
            let manifest = self.manifest(&record.target.unwrap_or_default().digest).await?;
            for layer in manifest.into_iter().flat_map(|manifest| manifest.layers) {
                found.insert(layer.digest, other.path().to_owned());
            }
        }
        Ok(found)
    }

    /// Sends a blob, retrying after transient failures.
    async fn send(
        &self,
        to: &Destination,
        report: &Report<'_>,
        other: Option<&String>,
    ) -> Result<(), Error> {
        report.whole(Phase::Waiting);
        let mut backoff = Backoff::default();
        loop {
            match self.send_once(to, report, other).await {
                Ok(phase) => {
                    report.whole(phase);
                    return Ok(());
                }
                Err(failure) => backoff.after(failure).await?,
            }
        }
    }

    async fn send_once(
        &self,
        to: &Destination,
        report: &Report<'_>,
        other: Option<&String>,
    ) -> Result<Phase, RegistryError> {
        let Descriptor { digest, size, .. } = report.layer;
        if to.has(digest).await? {
            return Ok(Phase::Present);
        }
        let begun = match to.begin(digest, other.map(String::as_str)).await {
            // The login has no access to the repository to mount from, so upload the blob.
            Err(RegistryError::Denied { .. }) if other.is_some() => to.begin(digest, None).await,
            begun => begun,
        };
        let Some(place) = begun? else { return Ok(Phase::Mounted) };
        let sent = Arc::new(AtomicU64::new(0));
        let body = || {
            let sent = Arc::clone(&sent);
            sent.store(0, Ordering::Relaxed);
            Body::wrap_stream(content::pieces(&self.link, digest).inspect(move |piece| {
                let bytes = piece.as_ref().map_or(0, Vec::len);
                sent.fetch_add(bytes as u64, Ordering::Relaxed);
            }))
        };
        let upload = to.blob(place, digest, *size, body);
        watch(&sent, report, upload).await.map(|()| Phase::Uploaded)
    }
}

/// Replaces the plain layers of `manifest`, also in `elsewhere`. Returns false if it has none.
async fn compress(
    store: &Store<'_>,
    to: &Destination,
    manifest: &mut Manifest,
    elsewhere: &mut HashMap<String, String>,
) -> Result<bool, Error> {
    let mut is_changed = false;
    for layer in &mut manifest.layers {
        let Some(compressed) = store.compressed(layer, to).await? else { continue };
        if let Some(repository) = elsewhere.get(&layer.digest).cloned() {
            elsewhere.insert(compressed.digest.clone(), repository);
        }
        *layer = compressed;
        is_changed = true;
    }
    Ok(is_changed)
}

/// The manifest with other layers. Keeps the fields that [`Manifest`] lacks, such as annotations.
fn with_layers(manifest: &[u8], layers: &[Descriptor]) -> Option<Vec<u8>> {
    let mut manifest: serde_json::Value = serde_json::from_slice(manifest).ok()?;
    *manifest.get_mut("layers")? = serde_json::to_value(layers).ok()?;
    serde_json::to_vec(&manifest).ok()
}

/// Reports the progress of an upload, and aborts it if it stalls.
async fn watch(
    sent: &AtomicU64,
    report: &Report<'_>,
    upload: impl Future<Output = Result<(), RegistryError>>,
) -> Result<(), RegistryError> {
    let mut upload = std::pin::pin!(upload);
    let mut last = 0;
    let mut since = Instant::now();
    loop {
        if let Ok(done) = timeout(PROGRESS_INTERVAL, &mut upload).await {
            return done;
        }
        let now = sent.load(Ordering::Relaxed);
        if now != last {
            last = now;
            since = Instant::now();
            report.bytes(Phase::Uploading, now);
        } else if since.elapsed() > STALL_TIMEOUT {
            let why = format!("it took no bytes for {} s", STALL_TIMEOUT.as_secs());
            return Err(RegistryError::Unreachable { host: "the registry".into(), why });
        }
    }
}
