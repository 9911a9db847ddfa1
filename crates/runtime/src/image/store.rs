//! Writes images to containerd: first the blobs, then the snapshots, then the image record.
//!
//! A lease protects all of them from garbage collection until the record exists. Each step is on disk
//! before the next begins, so an image is whole or absent after a power cut.

use std::fs::File;

use containerd_client::services::v1::snapshots::{
    CommitSnapshotRequest, PrepareSnapshotRequest, RemoveSnapshotRequest, StatSnapshotRequest,
};
use containerd_client::services::v1::{
    ApplyRequest, CreateImageRequest, Image as Record, UpdateImageRequest,
};
use containerd_client::types::{Descriptor as Target, Mount};
use swarm_types::image::NAMELESS;
use tokio::io::AsyncRead;

use super::shared::Shared;
use super::{DIGEST, sync};
use crate::archive::{self, BadArchive, Blob, Bundle, Descriptor};
use crate::container::IMAGE;
use crate::content::{self, BlobFile, BlobWriter, Labels, Upload};
use crate::error::Tolerate;
use crate::reference::repository;
use crate::rpc::{Link, RPC_TIMEOUT, UNPACK_TIMEOUT, rpc};
use crate::{Error, Runtime, lease};

/// One load or pull under its lease.
pub(super) struct Store<'a> {
    /// Carries the lease.
    pub(super) link: Link,
    pub(super) lease: &'a str,
    pub(super) shared: &'a Shared,
    snapshotter: &'a str,
    runtime: &'a Runtime,
}

/// Name and target of an image record.
pub(super) struct Named<'a> {
    pub(super) name: &'a str,
    pub(super) media_type: &'a str,
    pub(super) digest: &'a str,
    pub(super) size: u64,
    /// Digest under which a registry has it; empty when it came from elsewhere.
    pub(super) origin: &'a str,
}

impl<'a> Store<'a> {
    pub(super) fn new(runtime: &'a Runtime, lease: &'a str) -> Self {
        Self {
            link: runtime.link.leased(lease),
            lease,
            shared: &runtime.images,
            snapshotter: &runtime.options.snapshotter,
            runtime,
        }
    }

    /// Stores and names the images of an archive. `present` are the records of the node.
    pub(super) async fn bundles(
        &self,
        bundles: &[Bundle],
        present: &[Record],
    ) -> Result<Vec<Record>, Error> {
        for bundle in bundles {
            self.blobs(bundle).await?;
            let layers: Vec<Descriptor> = bundle.layers.iter().map(described).collect();
            self.unpack(&layers, &bundle.diff_ids).await?;
        }
        let mut records = Vec::new();
        for bundle in bundles {
            let digest = &bundle.manifest_digest;
            let nameless = bundle.names.is_empty().then(|| format!("{NAMELESS}@{digest}"));
            let is_same = |it: &&Record| it.target.as_ref().is_some_and(|it| it.digest == *digest);
            // A second record would keep the image after its last name is removed.
            if let (Some(name), Some(same)) = (&nameless, present.iter().find(is_same)) {
                records.push(Record {
                    name: name.clone(),
                    target: same.target.clone(),
                    ..Record::default()
                });
                continue;
            }
            for name in bundle.names.iter().chain(&nameless) {
                // A pulled image keeps the label of its origin.
                let pinned = present.iter().filter(is_same).find(|it| it.name == *name);
                if name.contains('@')
                    && let Some(record) = pinned
                {
                    records.push(record.clone());
                    continue;
                }
                let named = Named {
                    name,
                    media_type: &bundle.manifest_type,
                    digest: &bundle.manifest_digest,
                    size: bundle.manifest.len() as u64,
                    origin: "",
                };
                records.push(self.name(named).await?);
            }
        }
        Ok(records)
    }

    /// Stores the layers first, so that no stored document refers to a missing blob.
    async fn blobs(&self, bundle: &Bundle) -> Result<(), Error> {
        for layer in &bundle.layers {
            self.blob(layer, &Labels::new()).await?;
        }
        self.blob(&bundle.config, &self.config_labels(&bundle.diff_ids)).await?;
        let layers: Vec<&str> = bundle.layers.iter().map(|layer| layer.digest.as_str()).collect();
        let labels = manifest_labels(&bundle.config.digest, &layers);
        self.document(&bundle.manifest_digest, &bundle.manifest, &labels).await
    }

    async fn blob(&self, blob: &Blob, labels: &Labels) -> Result<(), Error> {
        let file = File::open(&blob.file).map_err(Error::io("open a blob"))?;
        let file = BlobFile { file, digest: blob.digest.clone(), size: blob.size };
        self.blob_file(file, labels).await
    }

    /// Stores a blob that is in a file, unless less than the reserve of the disk is left.
    pub(super) async fn blob_file(&self, file: BlobFile, labels: &Labels) -> Result<(), Error> {
        let digest = file.digest.clone();
        self.shared.disk.guard(&digest, file.store(&self.link, labels)).await
    }

    pub(super) async fn blob_writer(&self) -> Result<BlobWriter, Error> {
        BlobWriter::new(&self.link, &self.runtime.options).await
    }

    /// Stores a layer that is read from `source`, if it has the announced digest.
    pub(super) async fn layer_blob(
        &self,
        layer: &Descriptor,
        source: Box<dyn AsyncRead + Send + Unpin>,
    ) -> Result<(), Error> {
        let labels = Labels::new();
        let upload = Upload { digest: &layer.digest, size: layer.size, labels: &labels };
        let written = self.blob_writer().await?.store(&self.link, upload, source);
        self.shared.disk.guard(&layer.digest, written).await
    }

    /// Stores a blob that is in memory.
    pub(super) async fn document(
        &self,
        digest: &str,
        bytes: &[u8],
        labels: &Labels,
    ) -> Result<(), Error> {
        let upload = Upload { digest, size: bytes.len() as u64, labels };
        content::write(&self.link, upload, bytes).await
    }

    /// Labels by which a configuration protects the topmost snapshot from garbage collection.
    pub(super) fn config_labels(&self, diff_ids: &[String]) -> Labels {
        let top = chain(diff_ids).pop().unwrap_or_default();
        Labels::from([(format!("containerd.io/gc.ref.snapshot.{}", self.snapshotter), top)])
    }

    /// Unpacks the layers in order.
    pub(super) async fn unpack(
        &self,
        layers: &[Descriptor],
        diff_ids: &[String],
    ) -> Result<(), Error> {
        self.unpack_from(0, layers, diff_ids, |_, _| {}).await
    }

    /// As [`Self::unpack`], when the layers before the index `first` are unpacked under this lease.
    /// Calls `report` before (`false`) and after (`true`) each layer.
    pub(super) async fn unpack_from(
        &self,
        first: usize,
        layers: &[Descriptor],
        diff_ids: &[String],
        report: impl Fn(&Descriptor, bool),
    ) -> Result<(), Error> {
        let names = chain(diff_ids);
        let below = first.checked_sub(1).and_then(|below| names.get(below));
        let mut parent = below.cloned().unwrap_or_default();
        for ((name, layer), diff_id) in names.into_iter().zip(layers).zip(diff_ids).skip(first) {
            let fill = |mounts: Vec<Mount>| {
                report(layer, false);
                self.apply(mounts, layer, diff_id)
            };
            self.snapshot(&name, &parent, fill).await?;
            report(layer, true);
            parent = name;
        }
        Ok(())
    }

    /// Creates the snapshot `name` on top of `parent`, unless it is there. `fill` writes its files.
    pub(super) async fn snapshot<F: Future<Output = Result<(), Error>>>(
        &self,
        name: &str,
        parent: &str,
        fill: impl FnOnce(Vec<Mount>) -> F,
    ) -> Result<(), Error> {
        let _turn = self.shared.layers.lock(name).await;
        if self.hold(name).await? {
            return Ok(());
        }
        let key = format!("extract-{}-{name}", self.lease);
        let request = PrepareSnapshotRequest {
            snapshotter: self.snapshotter.into(),
            key: key.clone(),
            parent: parent.into(),
            labels: Labels::new(),
        };
        let stored = async {
            let prepared = self.link.prepare_snapshot(request).await?;
            fill(prepared.mounts.clone()).await?;
            sync::layer(&prepared.mounts).await?;
            self.commit(&key, name).await
        };
        let stored = stored.await;
        if stored.is_err() {
            self.discard(&key).await;
        }
        stored
    }

    /// Adds an existing snapshot to our lease. Returns false if the snapshot does not exist.
    async fn hold(&self, name: &str) -> Result<bool, Error> {
        lease::hold(&self.link, self.lease, &format!("snapshots/{}", self.snapshotter), name)
            .await?;
        let snapshotter = self.snapshotter.into();
        let key = name.into();
        let request = StatSnapshotRequest { snapshotter, key };
        let found = rpc("stat snapshot", RPC_TIMEOUT, self.link.snapshots().stat(request)).await;
        Ok(found.or_absent()?.is_some())
    }

    /// Has containerd unpack a layer into a snapshot that is not committed yet.
    async fn apply(
        &self,
        mounts: Vec<Mount>,
        layer: &Descriptor,
        diff_id: &str,
    ) -> Result<(), Error> {
        let diff = Target {
            media_type: layer.media_type.clone(),
            digest: layer.digest.clone(),
            size: i64::try_from(layer.size).unwrap_or(i64::MAX),
            ..Target::default()
        };
        let request = ApplyRequest { diff: Some(diff), mounts, ..ApplyRequest::default() };
        let mut client = self.link.diff();
        // containerd ends the unpacking when the call is dropped.
        let applied = rpc("unpack layer", UNPACK_TIMEOUT, client.apply(request));
        let applied = self.shared.disk.guard(&layer.digest, applied).await?;
        let found = applied.applied.unwrap_or_default().digest;
        if found != diff_id {
            let what = format!("unpacked layer {}", layer.digest);
            return Err(BadArchive::Mismatch { what, found, announced: diff_id.into() }.into());
        }
        Ok(())
    }

    async fn commit(&self, key: &str, name: &str) -> Result<(), Error> {
        let request = CommitSnapshotRequest {
            snapshotter: self.snapshotter.into(),
            name: name.into(),
            key: key.into(),
            labels: Labels::new(),
        };
        let committed =
            rpc("commit snapshot", RPC_TIMEOUT * 6, self.link.snapshots().commit(request)).await;
        if committed.or_present()?.is_none() {
            // Another daemon on this containerd was quicker.
            self.discard(key).await;
        }
        Ok(())
    }

    /// Ignore errors: the lease removes the snapshot later.
    async fn discard(&self, key: &str) {
        let request =
            RemoveSnapshotRequest { snapshotter: self.snapshotter.into(), key: key.into() };
        let _ = rpc("remove snapshot", RPC_TIMEOUT, self.link.snapshots().remove(request)).await;
    }

    /// Creates or replaces an image's record. Waits while a container is being created from it.
    pub(super) async fn name(&self, named: Named<'_>) -> Result<Record, Error> {
        let target = Target {
            media_type: named.media_type.into(),
            digest: named.digest.into(),
            size: i64::try_from(named.size).unwrap_or(i64::MAX),
            ..Target::default()
        };
        let origin = Some(named.origin).filter(|origin| !origin.is_empty());
        let _alone = self.shared.records.lock(named.name).await;
        let mut labels = self.runtime.ownership_for(&named).await?.labels();
        labels.extend(origin.map(|origin| (DIGEST.to_owned(), origin.to_owned())));
        let record =
            Record { name: named.name.into(), target: Some(target), labels, ..Record::default() };
        let image = Some(record.clone());
        let request = CreateImageRequest { image: image.clone(), ..CreateImageRequest::default() };
        let created = rpc("create image", RPC_TIMEOUT, self.link.images().create(request)).await;
        if created.or_present()?.is_none() {
            self.keep_for_containers(&named).await?;
            let mask = prost_types::FieldMask { paths: vec!["target".into(), "labels".into()] };
            let request = UpdateImageRequest {
                image,
                update_mask: Some(mask),
                ..UpdateImageRequest::default()
            };
            rpc("update image", RPC_TIMEOUT, self.link.images().update(request)).await?;
        }
        Ok(record)
    }

    /// Names an image by its digest, if it is about to lose its last name and a container was made of it.
    async fn keep_for_containers(&self, replacement: &Named<'_>) -> Result<(), Error> {
        let records = self.runtime.records().await?;
        let Some(old) = records.iter().find(|it| it.name == replacement.name) else {
            return Ok(());
        };
        let digest = old.target.clone().unwrap_or_default().digest;
        let names =
            records.iter().filter(|it| it.target.as_ref().is_some_and(|it| it.digest == digest));
        if digest == replacement.digest || names.count() > 1 {
            return Ok(());
        }
        let containers = self.runtime.container_records().await?;
        if containers.iter().all(|it| it.labels.get(IMAGE) != Some(&digest)) {
            return Ok(());
        }
        let name =
            format!("{}@{}", repository(&old.name), old.labels.get(DIGEST).unwrap_or(&digest));
        let image = Some(Record { name, ..old.clone() });
        let request = CreateImageRequest { image, ..CreateImageRequest::default() };
        rpc("create image", RPC_TIMEOUT, self.link.images().create(request))
            .await
            .or_present()
            .map(drop)
    }
}

/// Labels by which a manifest protects its configuration and layers from garbage collection.
pub(super) fn manifest_labels(config: &str, layers: &[&str]) -> Labels {
    let parts = [config].into_iter().chain(layers.iter().copied()).enumerate();
    parts.map(|(n, part)| (format!("containerd.io/gc.ref.content.{n}"), part.into())).collect()
}

fn described(blob: &Blob) -> Descriptor {
    Descriptor {
        media_type: blob.media_type.clone(),
        digest: blob.digest.clone(),
        size: blob.size,
        annotations: std::collections::BTreeMap::new(),
        platform: None,
    }
}

/// Names of the snapshots of stacked layers, bottom first.
pub(super) fn chain(diff_ids: &[String]) -> Vec<String> {
    let stack = |below: &mut String, diff_id: &String| {
        *below = match below.as_str() {
            "" => diff_id.clone(),
            below => archive::digest(format!("{below} {diff_id}").as_bytes()),
        };
        Some(below.clone())
    };
    diff_ids.iter().scan(String::new(), stack).collect()
}
