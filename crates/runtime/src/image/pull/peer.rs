//! Copies an image from another node. The digest of the reference fixes every byte: each document and
//! layer is checked against the digest that leads to it, so the peer need not be trusted.

use std::collections::BTreeMap;
use std::io::Cursor;

use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio_util::io::StreamReader;

use super::resolve::{DEPTH, Found, bad, parse_manifest, pick, sorted};
use super::{MAX_CONCURRENT_LAYERS, Named, Store, manifest_labels};
use crate::archive::{self, Compression, Descriptor, INDEXES, MANIFESTS, check_config};
use crate::content::{self, Labels};
use crate::image::held::{PUBLIC, index_label};
use crate::image::{BlobStream, HeldImage};
use crate::registry::Document;
use crate::rpc::RPC_TIMEOUT;
use crate::{Error, Platform, RegistryError, Runtime, lease, reference};

/// Bytes of an index, a manifest or a configuration.
const MAX_DOCUMENT_BYTES: u64 = 4 << 20;

/// Opens the blob with a digest on another node.
pub type BlobSource<'a> = &'a (dyn Fn(&str) -> BlobStream + Send + Sync);

impl Runtime {
    /// Copies the image that a peer holds, and names it `REPOSITORY@DIGEST` with the repository of
    /// `reference`. Layers that this node has are not read. A layer may take a minute, and a second per MiB.
    /// The caller has checked that this handle's owner may have the image.
    ///
    /// # Errors
    ///
    /// The error of `source`, a blob that does not match its digest, or [`Error::DiskFull`].
    pub fn copy_image<'a>(
        &'a self,
        reference: &'a str,
        held: &'a HeldImage,
        source: BlobSource<'a>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let repository = reference::parse(reference)?.repository();
            let name = reference::full_name(&format!("{repository}@{}", held.digest))?;
            let _turn = self.images.pulls.lock(&name).await;
            if self.add_owner(&name, |_| true).await? {
                return Ok(());
            }
            let platform = Platform::here();
            let found = resolve(source, &held.digest, &platform).await?;
            check_config(&found.config, found.manifest.layers.len(), &platform)?;
            let lease = lease::take(&self.link, &name).await?;
            lease::adopt(&self.link, &lease, &name).await?;
            let store = Store::new(self, &lease);
            let copied = store.copied(&name, &found, held, source);
            match self.images.disk.admit(&found.document.digest, copied).await {
                // After a broken connection the lease stays, and the next source adopts its layers.
                Err(failure @ (Error::Io { .. } | Error::TimedOut { .. })) => return Err(failure),
                outcome => lease::finish(&self.link, &lease, outcome).await?,
            };
            self.events.transfer("pull", &name, &found.config.config.labels);
            Ok(())
        })
    }
}

impl Store<'_> {
    /// Stores what a peer needs to check the image: the indexes above its manifest. They last as long as
    /// the manifest.
    pub(super) async fn keep_origin(&self, found: &Found, is_public: bool) -> Result<(), Error> {
        let mut labels = Labels::new();
        for index in &found.indexes {
            self.document(&index.digest, &index.bytes, &Labels::new()).await?;
            labels.insert(index_label(&index.digest), index.digest.clone());
        }
        if is_public {
            labels.insert(PUBLIC.to_owned(), "true".to_owned());
        }
        self.document(&found.document.digest, &found.document.bytes, &labels).await
    }

    async fn copied(
        &self,
        name: &str,
        found: &Found,
        held: &HeldImage,
        source: BlobSource<'_>,
    ) -> Result<(), Error> {
        let layers = &found.manifest.layers;
        let diff_ids = &found.config.rootfs.diff_ids;
        let mut copies = BTreeMap::new();
        for layer in layers {
            Compression::of_media_type(&layer.media_type)?;
            copies.insert(layer.digest.clone(), self.copy_layer(layer, source));
        }
        let copies: Vec<BoxFuture<'_, Result<(), Error>>> = copies.into_values().collect();
        let mut copies =
            futures::stream::iter(copies).buffer_unordered(MAX_CONCURRENT_LAYERS).boxed();
        while let Some(copied) = copies.next().await {
            copied?;
        }
        self.unpack(layers, diff_ids).await?;
        let config = &found.manifest.config.digest;
        let Document { media_type, digest, bytes } = &found.document;
        self.document(config, &found.config_bytes, &self.config_labels(diff_ids)).await?;
        self.keep_origin(found, held.is_public).await?;
        let digests: Vec<&str> = layers.iter().map(|layer| layer.digest.as_str()).collect();
        self.document(digest, bytes, &manifest_labels(config, &digests)).await?;
        let origin = if held.is_loaded { "" } else { found.origin.as_str() };
        let named = Named { name, media_type, digest, size: bytes.len() as u64, origin };
        self.name(named).await.map(drop)
    }

    fn copy_layer<'a>(
        &'a self,
        layer: &'a Descriptor,
        source: BlobSource<'a>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let digest = layer.digest.as_str();
            let _turn = self.shared.blobs.lock(digest).await;
            lease::hold(&self.link, self.lease, "content", digest).await?;
            if content::holds(&self.link, digest).await? {
                return Ok(());
            }
            self.layer_blob(layer, open(source, digest, layer.size)).await
        })
    }
}

/// Reads at most `limit` bytes of a blob.
fn open(source: BlobSource<'_>, digest: &str, limit: u64) -> Box<dyn AsyncRead + Send + Unpin> {
    Box::new(StreamReader::new(source(digest).map_ok(Cursor::new)).take(limit))
}

pub(super) async fn resolve(
    source: BlobSource<'_>,
    origin: &str,
    platform: &Platform,
) -> Result<Found, Error> {
    let mut digest = origin.to_owned();
    let mut indexes = Vec::new();
    for _ in 0..DEPTH {
        let document = typed(&digest, &small(source, &digest).await?)?;
        if MANIFESTS.contains(&document.media_type.as_str()) {
            let manifest = parse_manifest(&document)?;
            let config = small(source, &manifest.config.digest).await?;
            return Ok(Found {
                indexes,
                ..Found::new(origin.to_owned(), document, manifest, config)?
            });
        }
        digest = pick(&document, platform)?.digest;
        indexes.push(document);
    }
    Err(bad(origin, &"image indexes are nested too deeply").into())
}

/// A peer sends no media type, and OCI documents need not name their own.
fn typed(digest: &str, bytes: &[u8]) -> Result<Document, RegistryError> {
    let assume = |media_type: &str| {
        sorted(Document {
            media_type: media_type.into(),
            digest: digest.into(),
            bytes: bytes.into(),
        })
    };
    assume("").or_else(|_| assume(MANIFESTS[0])).or_else(|_| assume(INDEXES[0]))
}

/// A document, checked against its digest.
async fn small(source: BlobSource<'_>, digest: &str) -> Result<Vec<u8>, Error> {
    let mut reader = open(source, digest, MAX_DOCUMENT_BYTES);
    let mut bytes = Vec::new();
    let read = tokio::time::timeout(RPC_TIMEOUT, reader.read_to_end(&mut bytes)).await;
    let late = |_| Error::TimedOut { call: "read a document of a peer", waited: RPC_TIMEOUT };
    read.map_err(late)?.map_err(Error::io("read a document of a peer"))?;
    let found = archive::digest(&bytes);
    if found != digest {
        let what = "a document of a peer".to_owned();
        return Err(RegistryError::Mismatch { what, found, announced: digest.into() }.into());
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn documents_of_a_peer_are_checked_by_digest() {
        let config = r#"{"os":"linux"}"#.to_owned();
        let digest = |text: &str| archive::digest(text.as_bytes());
        let manifest = format!(
            r#"{{"schemaVersion":2,"layers":[],"config":{{"mediaType":"{}","digest":"{}","size":14}}}}"#,
            archive::CONFIGS[0],
            digest(&config)
        );
        let index = format!(
            r#"{{"schemaVersion":2,"manifests":[{{"digest":"{}","size":1}}]}}"#,
            digest(&manifest)
        );
        let origin = digest(&index);
        let blobs = [index, manifest, config];
        for forged in [None, Some(0), Some(1), Some(2)] {
            let source = |wanted: &str| -> BlobStream {
                let at = blobs.iter().position(|it| digest(it) == wanted).unwrap();
                let bytes = blobs[at].clone() + if forged == Some(at) { " " } else { "" };
                Box::pin(futures::stream::iter([Ok(bytes.into_bytes())]))
            };

            let found = resolve(&source, &origin, &Platform::here()).await;

            let indexes = found.as_ref().ok().map(|it| it.indexes.len());
            assert_eq!(indexes, forged.is_none().then_some(1), "{forged:?}: {found:?}");
        }
    }
}
