//! Stores the result of a build.
//!
//! The image shares the blobs of its base images. Only layers that containerd lacks are read, and an image that
//! containerd has only gets its names.

use std::collections::BTreeMap;
use std::io;

use futures::future::join;
use swarm_types::image::NAMELESS;
use tokio::io::AsyncRead;

use super::remove::digest as digest_of;
use super::store::{Named, Store, manifest_labels};
use crate::archive::{
    BadArchive, CONFIGS, Compression, Descriptor, ImageDocument, MANIFESTS, Manifest, check_config,
    digest,
};
use crate::{Error, Platform, Runtime, content, full_name, lease};

/// A layer that a build has made.
pub(crate) struct NewLayer {
    /// Bytes of its tar.
    pub(crate) size: u64,
    /// Opens its tar.
    pub(crate) tar: Box<dyn Fn() -> Box<dyn AsyncRead + Send + Unpin> + Send + Sync>,
}

/// The documents of a built image, and its new layers by digest.
struct Built<'a> {
    config: &'a [u8],
    diff_ids: Vec<String>,
    manifest: Manifest,
    encoded_manifest: Vec<u8>,
    digest: String,
    new_layers: BTreeMap<String, NewLayer>,
}

impl Runtime {
    /// Stores and tags the image with this configuration, and returns its digest. `bases` are the digests of
    /// its base images. `new_layer` finds each other layer by the digest of its tar.
    pub(crate) async fn store_built(
        &self,
        config: &[u8],
        bases: &[String],
        new_layer: impl Fn(&str) -> io::Result<NewLayer> + Send,
        tags: &[String],
    ) -> Result<String, Error> {
        let known = self.layers_of(bases).await?;
        let built = Built::new(config, &known, new_layer)?;
        let tags = tags.iter().map(|tag| full_name(tag)).collect::<Result<Vec<_>, _>>()?;
        let mut present = self.records().await?;
        present.retain(|record| digest_of(record) == built.digest);
        let mut names = tags.clone();
        names.retain(|name| present.iter().all(|record| record.name != *name));
        if tags.is_empty() && present.is_empty() {
            names.push(format!("{NAMELESS}@{}", built.digest));
        }
        if !names.is_empty() {
            let lease = lease::take(&self.link, "build").await?;
            let stored = built.store(&Store::new(self, &lease), &names).await;
            lease::finish(&self.link, &lease, stored).await?;
        }
        if !tags.is_empty() {
            self.note_tag(&built.digest).await?;
        }
        let labels = self.image_labels(&built.digest).await;
        for tag in &tags {
            self.events.image("tag", &built.digest, Some(tag), &labels);
        }
        Ok(built.digest)
    }

    /// The layers of those images that the node still has, by the digests of their tars.
    async fn layers_of(&self, images: &[String]) -> Result<BTreeMap<String, Descriptor>, Error> {
        let mut layers = BTreeMap::new();
        for image in images {
            let Some(manifest) = self.manifest(image).await? else { continue };
            let Some(facts) = self.facts(image).await? else { continue };
            for (diff_id, layer) in facts.document.rootfs.diff_ids.iter().zip(manifest.layers) {
                // The new manifest is OCI's, also if that of the base is Docker's.
                let media_type = Compression::of_media_type(&layer.media_type)?.media_type();
                layers.insert(diff_id.clone(), descriptor(media_type, layer.digest, layer.size));
            }
        }
        Ok(layers)
    }
}

impl<'a> Built<'a> {
    fn new(
        config: &'a [u8],
        known: &BTreeMap<String, Descriptor>,
        new_layer: impl Fn(&str) -> io::Result<NewLayer>,
    ) -> Result<Self, Error> {
        let document: ImageDocument = serde_json::from_slice(config).map_err(unreadable)?;
        check_config(&document, document.rootfs.diff_ids.len(), &Platform::here())?;
        let (mut layers, mut new_layers) = (Vec::new(), BTreeMap::new());
        for diff_id in &document.rootfs.diff_ids {
            if let Some(layer) = known.get(diff_id) {
                layers.push(layer.clone());
                continue;
            }
            let layer = new_layer(diff_id).map_err(Error::io("find a layer of the built image"))?;
            layers.push(descriptor(Compression::None.media_type(), diff_id.clone(), layer.size));
            new_layers.insert(diff_id.clone(), layer);
        }
        let manifest = Manifest {
            schema_version: 2,
            media_type: MANIFESTS[0].to_owned(),
            config: descriptor(CONFIGS[0], digest(config), config.len() as u64),
            layers,
        };
        let encoded_manifest = serde_json::to_vec(&manifest).map_err(unreadable)?;
        let (digest, diff_ids) = (digest(&encoded_manifest), document.rootfs.diff_ids);
        Ok(Self { config, diff_ids, manifest, encoded_manifest, digest, new_layers })
    }

    async fn store(&self, store: &Store<'_>, names: &[String]) -> Result<(), Error> {
        let Manifest { media_type, config, layers, .. } = &self.manifest;
        let documents = async {
            let labels = store.config_labels(&self.diff_ids);
            store.document(&config.digest, self.config, &labels).await?;
            let blobs: Vec<&str> = layers.iter().map(|layer| layer.digest.as_str()).collect();
            let labels = manifest_labels(&config.digest, &blobs);
            store.document(&self.digest, &self.encoded_manifest, &labels).await
        };
        let (unpacked, written) = join(self.store_layers(store), documents).await;
        unpacked.and(written)?;
        let size = self.encoded_manifest.len() as u64;
        for name in names {
            store.name(Named { name, media_type, digest: &self.digest, size, origin: "" }).await?;
        }
        Ok(())
    }

    /// containerd unpacks each layer while the next one is copied.
    async fn store_layers(&self, store: &Store<'_>) -> Result<(), Error> {
        let layers = &self.manifest.layers;
        for (index, layer) in layers.iter().enumerate() {
            let below = store.unpack_from(
                index.saturating_sub(1),
                &layers[..index],
                &self.diff_ids,
                |_, _| {},
            );
            let (unpacked, copied) = join(below, self.store_layer(store, layer)).await;
            unpacked.and(copied)?;
        }
        store.unpack_from(layers.len().saturating_sub(1), layers, &self.diff_ids, |_, _| {}).await
    }

    async fn store_layer(&self, store: &Store<'_>, layer: &Descriptor) -> Result<(), Error> {
        let digest = &layer.digest;
        lease::hold(&store.link, store.lease, "content", digest).await?;
        if content::holds(&store.link, digest).await? {
            return Ok(());
        }
        let removed = || Error::ImageMissing { reference: format!("with the layer {digest}") };
        let tar = (self.new_layers.get(digest).ok_or_else(removed)?.tar)();
        store.layer_blob(layer, tar).await
    }
}

fn descriptor(media_type: &str, digest: String, size: u64) -> Descriptor {
    let (media_type, annotations) = (media_type.to_owned(), BTreeMap::new());
    Descriptor { media_type, digest, size, annotations, platform: None }
}

fn unreadable(why: serde_json::Error) -> Error {
    BadArchive::Document { document: "the built image".into(), why: why.to_string() }.into()
}
