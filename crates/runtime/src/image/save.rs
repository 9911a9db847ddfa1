//! Exports images as an archive, and gives them further names.
//!
//! The archive is an OCI layout that also has the `manifest.json` of `docker save`. So both `docker
//! load` and [`Runtime::load`] accept it. Layers keep their compression.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use serde_json::{Value, json};
use swarm_types::Timestamp;
use tokio::io::{AsyncWrite, AsyncWriteExt};

use super::remove::Spare;
use super::store::{Named, Store};
use crate::archive::{Descriptor, Manifest, hex};
use crate::rpc::Link;
use crate::{BadArchive, Error, Runtime, content, full_name, lease, reference};

/// Bytes of a block in a tar.
const BLOCK: usize = 512;
/// Label of a manifest: when its image was last tagged, in nanoseconds since the Unix epoch.
const TAGGED: &str = "swarm/tagged";

/// Images that were found and can be written as one archive.
#[derive(Debug)]
pub struct ImageArchive {
    link: Link,
    images: Vec<Saved>,
}

/// One image of an archive.
#[derive(Debug)]
struct Saved {
    /// Empty when the image was asked for by its digest.
    names: Vec<String>,
    media_type: String,
    digest: String,
    size: u64,
    manifest: Manifest,
}

impl Runtime {
    /// Adds a name to an image, given by name or digest prefix. Any image that had the name loses it.
    ///
    /// # Errors
    ///
    /// [`Error::ImageMissing`]; [`Error::BadReference`] when `name` is not a name.
    pub fn tag_image<'a>(
        &'a self,
        reference: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let name = full_name(name)?;
            let target = self.one(reference).await?.target.unwrap_or_default();
            // The lease keeps the content if the image's other name is removed at the same time.
            let lease = lease::take(&self.link, "tag").await?;
            let named = Named {
                name: &name,
                media_type: &target.media_type,
                digest: &target.digest,
                size: u64::try_from(target.size).unwrap_or_default(),
                // Leave the origin empty: a registry may not have this name, so disk cleanup must not remove
                // it.
                origin: "",
            };
            let tagged = Store::new(self, &lease).name(named).await;
            lease::finish(&self.link, &lease, tagged).await?;
            self.note_tag(&target.digest).await?;
            self.events.image(
                "tag",
                &target.digest,
                Some(&name),
                &self.image_labels(&target.digest).await,
            );
            Ok(())
        })
    }

    /// The configuration document of an image, in JSON, as it was built.
    ///
    /// # Errors
    ///
    /// [`Error::ImageMissing`].
    pub fn image_document<'a>(
        &'a self,
        reference: &'a str,
    ) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        Box::pin(async move {
            let record = self.one(reference).await?;
            let missing = || Error::ImageMissing { reference: reference.to_owned() };
            let manifest = self.manifest(&record.target.unwrap_or_default().digest).await?;
            let config = manifest.ok_or_else(missing)?.config.digest;
            content::read(&self.link, &config).await?.ok_or_else(missing)
        })
    }

    /// When a user last tagged an image on this node. As in Docker, a pull or load does not count.
    ///
    /// # Errors
    ///
    /// [`Error::ImageMissing`], or when containerd does not answer.
    pub async fn tagged_at(&self, reference: &str) -> Result<Option<Timestamp>, Error> {
        let target = self.one(reference).await?.target.unwrap_or_default();
        let label = content::label(&self.link, &target.digest, TAGGED).await?;
        Ok(label.and_then(|at| at.parse().ok()).map(Timestamp))
    }

    /// Sets [`Self::tagged_at`] to now.
    pub(super) async fn note_tag(&self, digest: &str) -> Result<(), Error> {
        content::set_label(&self.link, digest, TAGGED, Timestamp::now().0.to_string()).await
    }

    /// Finds images for an archive, by names or beginnings of digests.
    ///
    /// # Errors
    ///
    /// [`Error::ImageMissing`] for the first that is not here.
    pub fn archive_of<'a>(
        &'a self,
        references: &'a [String],
    ) -> BoxFuture<'a, Result<ImageArchive, Error>> {
        Box::pin(async move {
            let mut images = BTreeMap::<String, Saved>::new();
            for reference in references {
                let record = self.one(reference).await?;
                let target = record.target.unwrap_or_default();
                let missing = || Error::ImageMissing { reference: reference.clone() };
                let manifest = self.manifest(&target.digest).await?.ok_or_else(missing)?;
                let image = images.entry(target.digest.clone()).or_insert_with(|| Saved {
                    names: Vec::new(),
                    media_type: target.media_type,
                    digest: target.digest,
                    size: u64::try_from(target.size).unwrap_or_default(),
                    manifest,
                });
                // `docker load` takes names with a tag only.
                if !record.name.contains('@')
                    && full_name(reference).is_ok_and(|name| name == record.name)
                {
                    image.names.push(record.name);
                }
            }
            for digest in images.keys() {
                self.events.image("save", digest, None, &self.image_labels(digest).await);
            }
            Ok(ImageArchive { link: self.link.clone(), images: images.into_values().collect() })
        })
    }

    /// Returns the record of an image, or one of its records if it has several names.
    pub(super) async fn one(
        &self,
        reference: &str,
    ) -> Result<containerd_client::services::v1::Image, Error> {
        let missing = || Error::ImageMissing { reference: reference.to_owned() };
        self.named(reference, Spare::Running).await?.into_iter().next().ok_or_else(missing)
    }
}

impl ImageArchive {
    /// Writes the tar. An error leaves it unfinished.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] when `to` fails; [`Error::Unavailable`] and the like.
    pub async fn write(self, mut to: impl AsyncWrite + Send + Unpin) -> Result<(), Error> {
        let mut written = BTreeSet::new();
        for image in &self.images {
            let own = Descriptor {
                media_type: image.media_type.clone(),
                digest: image.digest.clone(),
                size: image.size,
                annotations: BTreeMap::new(),
                platform: None,
            };
            let parts = image.manifest.layers.iter().chain([&image.manifest.config, &own]);
            for blob in parts {
                if written.insert(blob.digest.clone()) {
                    self.blob(blob, &mut to).await?;
                }
            }
        }
        let layout = json!({ "imageLayoutVersion": "1.0.0" });
        document("oci-layout", &layout, &mut to).await?;
        document("index.json", &self.index(), &mut to).await?;
        document("manifest.json", &self.docker_manifest()?, &mut to).await?;
        to.write_all(&[0; 2 * BLOCK]).await.map_err(broken)?;
        to.shutdown().await.map_err(broken)
    }

    async fn blob(
        &self,
        blob: &Descriptor,
        to: &mut (impl AsyncWrite + Send + Unpin),
    ) -> Result<(), Error> {
        to.write_all(&header(&path(&blob.digest)?, blob.size)?).await.map_err(broken)?;
        let copied = content::copy(&self.link, &blob.digest, to).await?;
        if copied != blob.size {
            let found = format!("{copied} bytes");
            let announced = format!("{} bytes", blob.size);
            let what = format!("blob {}", blob.digest);
            return Err(BadArchive::Mismatch { what, found, announced }.into());
        }
        pad(copied, to).await
    }

    fn index(&self) -> Value {
        let one = |image: &Saved, name: Option<&String>| {
            let mut descriptor = json!({
                "mediaType": image.media_type, "digest": image.digest, "size": image.size
            });
            if let Some(name) = name {
                let tag = name.rsplit_once(':').map_or("latest", |(_, tag)| tag);
                descriptor["annotations"] = json!({
                    "io.containerd.image.name": name, "org.opencontainers.image.ref.name": tag
                });
            }
            descriptor
        };
        let mut manifests = Vec::new();
        for image in &self.images {
            manifests.extend(image.names.iter().map(|name| one(image, Some(name))));
            if image.names.is_empty() {
                manifests.push(one(image, None));
            }
        }
        let media_type = "application/vnd.oci.image.index.v1+json";
        json!({ "schemaVersion": 2, "mediaType": media_type, "manifests": manifests })
    }

    /// The list that `docker load` reads.
    fn docker_manifest(&self) -> Result<Value, Error> {
        let short = |name: &String| reference::parse(name).map(|name| name.to_string());
        let one = |image: &Saved| -> Result<Value, Error> {
            let layers = image.manifest.layers.iter().map(|layer| path(&layer.digest));
            let names = image.names.iter().map(short);
            Ok(json!({
                "Config": path(&image.manifest.config.digest)?,
                "RepoTags": names.collect::<Result<Vec<_>, Error>>()?,
                "Layers": layers.collect::<Result<Vec<_>, Error>>()?,
            }))
        };
        self.images.iter().map(one).collect()
    }
}

fn path(digest: &str) -> Result<String, Error> {
    Ok(format!("blobs/sha256/{}", hex(digest)?))
}

async fn document(
    name: &str,
    content: &Value,
    to: &mut (impl AsyncWrite + Send + Unpin),
) -> Result<(), Error> {
    let content = content.to_string().into_bytes();
    let size = content.len() as u64;
    to.write_all(&header(name, size)?).await.map_err(broken)?;
    to.write_all(&content).await.map_err(broken)?;
    pad(size, to).await
}

fn header(name: &str, size: u64) -> Result<[u8; BLOCK], Error> {
    let mut header = tar::Header::new_gnu();
    header.set_path(name).map_err(broken)?;
    header.set_size(size);
    header.set_mode(0o644);
    header.set_cksum();
    Ok(*header.as_bytes())
}

/// Fills up the last block of a member.
async fn pad(size: u64, to: &mut (impl AsyncWrite + Send + Unpin)) -> Result<(), Error> {
    let over = usize::try_from(size % BLOCK as u64).unwrap_or_default();
    let rest = if over == 0 { 0 } else { BLOCK - over };
    to.write_all(&[0; BLOCK][..rest]).await.map_err(broken)
}

fn broken(source: std::io::Error) -> Error {
    Error::io("write an archive")(source)
}
