//! Stores the result of a build.
//!
//! The builder writes the blobs to containerd under a lease. The image gets its names only after all layers
//! are unpacked, so an interrupted build leaves no image.

use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use serde_json::{Value, json};
use swarm_types::image::NAMELESS;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::ServiceExt;

use super::resolve::{Found, bad, parse_manifest};
use super::{Named, Store, manifest_labels, peer};
use crate::archive::{Compression, check_config, digest};
use crate::content::{self, Labels};
use crate::image::by_digest;
use crate::image::remove::digest as digest_of;
use crate::reference::repository;
use crate::registry::Document;
use crate::{Error, Platform, Runtime, full_name, lease};

const PURPOSE: &str = "build";
/// A tar without entries.
const EMPTY_TAR: [u8; 1024] = [0; 1024];

/// Keeps the blobs of one build from garbage collection, until [`Runtime::end_build_lease`].
#[derive(Debug)]
pub struct BuildLease(String);

/// An image whose blobs a builder has written.
#[derive(Clone, Copy, Debug)]
pub struct BuiltImage<'a> {
    /// Digest of its manifest or index.
    pub digest: &'a str,
    /// Its names, short or full.
    pub tags: &'a [String],
    /// Selects the manifest of an index.
    pub platform: &'a Platform,
    /// The builder has also pushed it under these names.
    pub is_pushed: bool,
    /// A deployer has built it. It gets the names and limits of [`Runtime::load_by_digest`].
    pub by_digest: bool,
}

impl Runtime {
    /// Takes the lease for the result of a build.
    ///
    /// # Errors
    ///
    /// When containerd does not answer.
    pub fn take_build_lease(&self) -> BoxFuture<'_, Result<BuildLease, Error>> {
        Box::pin(async move { lease::take(&self.link, PURPOSE).await.map(BuildLease) })
    }

    /// Lets containerd remove the blobs of a build that no image has.
    ///
    /// # Errors
    ///
    /// When containerd does not answer. The lease expires then.
    pub fn end_build_lease(&self, lease: BuildLease) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { lease::finish(&self.link, &lease.0, Ok(())).await })
    }

    /// Ends the leases of all builds. Call it before the first build.
    ///
    /// # Errors
    ///
    /// As [`Self::end_build_lease`].
    pub fn end_all_build_leases(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let lease = self.take_build_lease().await?;
            lease::adopt(&self.link, &lease.0, PURPOSE).await?;
            self.end_build_lease(lease).await
        })
    }

    /// Passes a builder's gRPC call on to containerd, in the node's namespace. The caller checks its method.
    pub fn call_containerd(
        &self,
        lease: &BuildLease,
        request: Request<Body>,
    ) -> BoxFuture<'static, Response<Body>> {
        let link = self.link.leased(&lease.0);
        Box::pin(async move {
            match link.wire().oneshot(request).await {
                Ok(response) => response.map(Body::new),
                Err(_) => Status::aborted("containerd does not answer").into_http(),
            }
        })
    }

    /// Unpacks and names a built image, and returns the digest of its manifest.
    ///
    /// # Errors
    ///
    /// [`Error::BadArchive`] for an image beyond the limits, [`Error::DiskFull`], or an error of containerd.
    pub fn store_built<'a>(
        &'a self,
        lease: &'a BuildLease,
        image: BuiltImage<'a>,
    ) -> BoxFuture<'a, Result<String, Error>> {
        Box::pin(async move {
            let store = Store::new(self, &lease.0);
            let found = store.read_built(image).await?;
            let digest = &found.document.digest;
            let name = |tag: &String| {
                if image.by_digest {
                    Ok(format!("{}@{digest}", repository(&full_name(tag)?)))
                } else {
                    full_name(tag)
                }
            };
            let all = image.tags.iter().map(name).collect::<Result<Vec<_>, Error>>()?;
            let mut present = self.records().await?;
            present.retain(|record| digest_of(record) == digest);
            let mut new = all.clone();
            new.retain(|name| image.is_pushed || present.iter().all(|it| it.name != *name));
            if all.is_empty() && present.is_empty() {
                new.push(format!("{NAMELESS}@{digest}"));
            }
            if !new.is_empty() {
                let origin = if image.is_pushed { image.digest } else { "" };
                store.name_built(&found, &new, origin).await?;
            }
            if !image.by_digest && !all.is_empty() {
                self.note_tag(digest).await?;
                for tag in &all {
                    self.events.image("tag", digest, Some(tag), &found.config.config.labels);
                }
            }
            Ok(found.document.digest)
        })
    }
}

impl Store<'_> {
    async fn read_built(&self, image: BuiltImage<'_>) -> Result<Found, Error> {
        let source =
            |it: &str| content::pieces(&self.link, it).map_err(std::io::Error::other).boxed();
        let mut found = peer::resolve(&source, image.digest, image.platform).await?;
        if found.manifest.layers.is_empty() {
            self.document(&digest(&EMPTY_TAR), &EMPTY_TAR, &Labels::new()).await?;
            found = with_empty_layer(&found)?;
        }
        // `FROM --platform` also chooses the platform of the result.
        let own = Platform { architecture: found.config.architecture.clone(), ..Platform::here() };
        check_config(&found.config, found.manifest.layers.len(), &own)?;
        if image.by_digest {
            by_digest::check_limits(image.tags.len() as u64, found.config_bytes.len() as u64)?;
        }
        Ok(found)
    }

    async fn name_built(&self, found: &Found, names: &[String], origin: &str) -> Result<(), Error> {
        let layers = &found.manifest.layers;
        let diff_ids = &found.config.rootfs.diff_ids;
        let Document { media_type, digest, bytes } = &found.document;
        let documents = async {
            // The builder has written its blobs straight to containerd.
            content::sync_names(&self.link).await?;
            let config = &found.manifest.config.digest;
            self.document(config, &found.config_bytes, &self.config_labels(diff_ids)).await?;
            if !found.indexes.is_empty() {
                self.keep_origin(found, false).await?;
            }
            let blobs = Vec::from_iter(layers.iter().map(|it| it.digest.as_str()));
            self.document(digest, bytes, &manifest_labels(config, &blobs)).await
        };
        let (unpacked, labelled) = tokio::join!(self.unpack(layers, diff_ids), documents);
        unpacked.and(labelled)?;
        for name in names {
            self.name(Named { name, media_type, digest, size: bytes.len() as u64, origin }).await?;
        }
        Ok(())
    }
}

/// Gives an image without layers an empty one, because the snapshot of a container needs a parent.
fn with_empty_layer(found: &Found) -> Result<Found, Error> {
    type Object = serde_json::Map<String, Value>;
    let read =
        |bytes| serde_json::from_slice::<Object>(bytes).map_err(|it| bad(&found.origin, &it));
    let describe = |kind: &str, bytes: &[u8]| json!({ "mediaType": kind, "digest": digest(bytes), "size": bytes.len() });
    let mut config = read(&found.config_bytes)?;
    config.insert("rootfs".into(), json!({ "type": "layers", "diff_ids": [digest(&EMPTY_TAR)] }));
    if let Some(Value::Array(history)) = config.get_mut("history") {
        history.insert(0, json!({}));
    }
    let config = Value::from(config).to_string().into_bytes();
    let mut manifest = read(&found.document.bytes)?;
    manifest.insert("config".into(), describe(&found.manifest.config.media_type, &config));
    manifest.insert("layers".into(), json!([describe(Compression::None.media_type(), &EMPTY_TAR)]));
    let bytes = Value::from(manifest).to_string().into_bytes();
    let media_type = found.document.media_type.clone();
    let document = Document { media_type, digest: digest(&bytes), bytes };
    let manifest = parse_manifest(&document)?;
    Ok(Found::new(found.origin.clone(), document, manifest, config)?)
}
