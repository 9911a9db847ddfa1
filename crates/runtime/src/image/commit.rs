//! Makes an image of a container's files. The new layer stays uncompressed until a push.

use std::collections::BTreeMap;

use containerd_client::services::v1::snapshots::StatSnapshotRequest;
use containerd_client::types::Mount;
use futures::future::{BoxFuture, join};
use jiff::Timestamp;
use serde_json::{Value, json};
use swarm_types::image::NAMELESS;

use super::store::{Named, Store, chain, manifest_labels};
use crate::archive::{BadArchive, Compression, Descriptor, Manifest, digest};
use crate::container::IMAGE;
use crate::content::{self, BlobFile, Labels};
use crate::rootfs::Layers;
use crate::rpc::{RPC_TIMEOUT, rpc};
use crate::{Error, Runtime, full_name, lease};

/// Settings for creating an image from a container.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Commit {
    /// Its name; empty means that it only has a digest.
    pub name: String,
    /// Defaults for its containers: the part `config` of the image's document.
    pub config: Value,
    /// Who made it.
    pub author: String,
    /// Shown in its history.
    pub comment: String,
}

impl Runtime {
    /// Creates an image from a container's image and a layer with the container's changes, without
    /// volumes. Returns the digest of its manifest.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], and [`Error::ImageMissing`] when the container's image is gone.
    pub fn commit<'a>(
        &'a self,
        id: &'a str,
        wanted: &'a Commit,
    ) -> BoxFuture<'a, Result<String, Error>> {
        Box::pin(async move {
            let name = match wanted.name.as_str() {
                "" => None,
                name => Some(full_name(name)?),
            };
            let lease = lease::take(&self.link, "commit").await?;
            let made = self.commit_under(&lease, id, name, wanted).await;
            lease::finish(&self.link, &lease, made).await
        })
    }

    async fn commit_under(
        &self,
        lease: &str,
        id: &str,
        name: Option<String>,
        wanted: &Commit,
    ) -> Result<String, Error> {
        let store = Store::new(self, lease);
        let parent = self.container(id).await?.labels.get(IMAGE).cloned().unwrap_or_default();
        let (media_type, mut manifest, mut document) = self.image_of(id, &parent).await?;
        document["parent"] = parent.into();
        let tar = self.pack_layer(id).await?;
        let layer = described(&tar, &manifest);
        let diff_id = layer.digest.clone();

        let created = Timestamp::now().to_string();
        let command = wanted.config["Cmd"].as_array().into_iter().flatten();
        let command: Vec<&str> = command.filter_map(Value::as_str).collect();
        let history = json!({
            "created": created, "created_by": command.join(" "), "author": wanted.author, "comment": wanted.comment
        });
        push(&mut document["history"], history);
        push(&mut document["rootfs"]["diff_ids"], diff_id.into());
        document["created"] = created.into();
        document["author"] = wanted.author.as_str().into();
        document["config"] = wanted.config.clone();
        let diff_ids = document["rootfs"]["diff_ids"].as_array().into_iter().flatten();
        let diff_ids: Vec<String> = diff_ids.filter_map(Value::as_str).map(str::to_owned).collect();

        self.store_layer(&store, tar, &diff_ids).await?;

        let document = document.to_string().into_bytes();
        manifest.media_type.clone_from(&media_type);
        manifest.layers.push(layer);
        manifest.config.digest = digest(&document);
        manifest.config.size = document.len() as u64;
        let config = &manifest.config.digest;
        store.document(config, &document, &store.config_labels(&diff_ids)).await?;
        let bytes = serde_json::to_vec(&manifest).map_err(unreadable)?;
        let made = digest(&bytes);
        let layers: Vec<&str> = manifest.layers.iter().map(|it| it.digest.as_str()).collect();
        store.document(&made, &bytes, &manifest_labels(config, &layers)).await?;
        let name = name.unwrap_or_else(|| format!("{NAMELESS}@{made}"));
        let size = bytes.len() as u64;
        let named = Named { name: &name, media_type: &media_type, digest: &made, size, origin: "" };
        store.name(named).await?;
        if !wanted.name.is_empty() {
            self.note_tag(&made).await?;
            self.events.image("tag", &made, Some(&name), &self.image_labels(&made).await);
        }
        Ok(made)
    }

    /// The image that a container was made of: the media type of its manifest, the manifest and the
    /// configuration document. If the image with the digest `own` is gone, one with the same layers serves.
    async fn image_of(&self, id: &str, own: &str) -> Result<(String, Manifest, Value), Error> {
        let snapshotter = self.options.snapshotter.clone();
        let key = id.to_owned();
        let request = StatSnapshotRequest { snapshotter, key };
        let snapshot =
            rpc("stat snapshot", RPC_TIMEOUT, self.link.snapshots().stat(request)).await?;
        let top = snapshot.info.unwrap_or_default().parent;
        let mut records = self.records().await?;
        records.sort_by_key(|record| super::remove::digest(record) != own);
        for record in records {
            let target = record.target.unwrap_or_default();
            let Some(facts) = self.facts(&target.digest).await? else { continue };
            if chain(&facts.document.rootfs.diff_ids).pop().as_ref() != Some(&top) {
                continue;
            }
            let Some(manifest) = self.manifest(&target.digest).await? else { continue };
            let document = content::read(&self.link, &manifest.config.digest).await?;
            let document = serde_json::from_slice(&document.unwrap_or_default());
            return Ok((target.media_type, manifest, document.map_err(unreadable)?));
        }
        Err(Error::ImageMissing { reference: format!("of container {id}") })
    }

    /// Stores the topmost layer of `diff_ids`. It is unpacked while the disk syncs its blob.
    async fn store_layer(
        &self,
        store: &Store<'_>,
        tar: BlobFile,
        diff_ids: &[String],
    ) -> Result<(), Error> {
        let mut names = chain(diff_ids);
        let name = names.pop().unwrap_or_default();
        let parent = names.pop().unwrap_or_default();
        let file = tar.reopen().map_err(Error::io("open a blob"))?;
        let labels = Labels::new();
        let fill = move |mounts: Vec<Mount>| async move {
            let lost = || Error::ImageMissing { reference: "of the container".into() };
            self.unpack_layer(file, Layers::of(&mounts).ok_or_else(lost)?).await
        };
        let unpacked = store.snapshot(&name, &parent, fill);
        let (stored, unpacked) = join(store.blob_file(tar, &labels), unpacked).await;
        stored.and(unpacked)
    }
}

/// All documents of an image are either Docker's or OCI's.
fn described(tar: &BlobFile, manifest: &Manifest) -> Descriptor {
    let media_type = if manifest.config.media_type.contains("docker") {
        "application/vnd.docker.image.rootfs.diff.tar"
    } else {
        Compression::None.media_type()
    };
    Descriptor {
        media_type: media_type.into(),
        digest: tar.digest.clone(),
        size: tar.size,
        annotations: BTreeMap::new(),
        platform: None,
    }
}

/// Adds to an array, which may be missing.
fn push(list: &mut Value, value: Value) {
    match list.as_array_mut() {
        Some(list) => list.push(value),
        None => *list = json!([value]),
    }
}

fn unreadable(why: serde_json::Error) -> Error {
    let document = "the image of the container".into();
    let why = why.to_string();
    BadArchive::Document { document, why }.into()
}
