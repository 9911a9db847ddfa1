//! Resolves a reference to the manifest and configuration for a platform.

use serde::Deserialize;
use swarm_types::image::ImageRef;
use swarm_types::spec::task::Platform;

use crate::RegistryError;
use crate::archive::{
    self, CONFIGS, Descriptor, INDEXES, ImageDocument, Index, MANIFESTS, Manifest, hex,
};
use crate::image::ImageConfig;
use crate::registry::{Document, Remote};

/// Maximum nesting depth of indexes.
pub(super) const DEPTH: usize = 3;

/// Everything about an image but its layers.
#[derive(Debug)]
pub(super) struct Found {
    /// Digest of the reference. It may belong to an index of several platforms.
    pub(super) origin: String,
    /// The indexes that lead from `origin` to the manifest.
    pub(super) indexes: Vec<Document>,
    pub(super) document: Document,
    pub(super) manifest: Manifest,
    pub(super) config: ImageDocument,
    pub(super) config_bytes: Vec<u8>,
}

pub(super) async fn resolve(
    remote: &Remote,
    image: &ImageRef,
    platform: &archive::Platform,
) -> Result<Found, RegistryError> {
    descend(remote, sorted(remote.manifest(which(image)?).await?)?, platform).await
}

/// The configuration of an image for this host's platform, or else for its first Linux platform.
pub(in crate::image) async fn configuration(
    remote: &Remote,
    image: &ImageRef,
) -> Result<ImageConfig, RegistryError> {
    let document = current(remote, image).await?;
    let mut platform = archive::Platform::here();
    if INDEXES.contains(&document.media_type.as_str()) && pick(&document, &platform).is_err() {
        let mut offered = entries(&document)?.into_iter().filter_map(|entry| entry.platform);
        platform = offered.find(|it| it.os == "linux").unwrap_or(platform);
    }
    Ok(descend(remote, document, &platform).await?.config.config)
}

/// Follows the indexes from `document` to the manifest of the platform.
async fn descend(
    remote: &Remote,
    mut document: Document,
    platform: &archive::Platform,
) -> Result<Found, RegistryError> {
    let origin = document.digest.clone();
    let mut indexes = Vec::new();
    for _ in 0..DEPTH {
        if MANIFESTS.contains(&document.media_type.as_str()) {
            return Ok(Found { indexes, ..manifest(remote, origin, document).await? });
        }
        let next = pick(&document, platform)?;
        let found = remote.manifest(checked(&next.digest)?).await?;
        if found.bytes.len() as u64 != next.size {
            return Err(RegistryError::Mismatch {
                what: format!("manifest {}", next.digest),
                found: format!("{} bytes", found.bytes.len()),
                announced: format!("{} bytes", next.size),
            });
        }
        indexes.push(std::mem::replace(&mut document, sorted(found)?));
    }
    Err(bad(&origin, &"image indexes are nested too deeply"))
}

/// Index or manifest that a reference means now. Every host is asked once.
pub(in crate::image) async fn current(
    remote: &Remote,
    image: &ImageRef,
) -> Result<Document, RegistryError> {
    sorted(remote.manifest_once(which(image)?).await?)
}

/// The digest of each manifest of an image, with its platform; `None` if it may run on any platform.
pub(in crate::image) async fn manifests(
    remote: &Remote,
    document: Document,
) -> Result<Vec<(Option<Platform>, String)>, RegistryError> {
    if INDEXES.contains(&document.media_type.as_str()) {
        let entries = entries(&document)?.into_iter();
        let named = entries.map(|it| (it.platform.map(archive::Platform::for_spec), it.digest));
        return Ok(named.collect());
    }
    let digest = document.digest.clone();
    let ImageDocument { os, architecture, .. } =
        manifest(remote, digest.clone(), document).await?.config;
    Ok(vec![(Some(Platform { architecture, os }), digest)])
}

fn which(image: &ImageRef) -> Result<&str, RegistryError> {
    match image.digest() {
        Some(digest) => checked(digest),
        None => Ok(image.tag().unwrap_or("latest")),
    }
}

async fn manifest(
    remote: &Remote,
    origin: String,
    document: Document,
) -> Result<Found, RegistryError> {
    let manifest = parse_manifest(&document)?;
    let config_bytes = remote.small(&manifest.config.digest, manifest.config.size).await?;
    Found::new(origin, document, manifest, config_bytes)
}

/// Reads a manifest, and checks the form of its digests.
pub(super) fn parse_manifest(document: &Document) -> Result<Manifest, RegistryError> {
    let what = &document.digest;
    let manifest: Manifest =
        serde_json::from_slice(&document.bytes).map_err(|why| bad(what, &why))?;
    let config = &manifest.config;
    if !CONFIGS.contains(&config.media_type.as_str()) {
        return Err(bad(what, &format!("{:?} is not a container image", config.media_type)));
    }
    for part in manifest.layers.iter().chain([config]) {
        checked(&part.digest)?;
    }
    Ok(manifest)
}

impl Found {
    pub(super) fn new(
        origin: String,
        document: Document,
        manifest: Manifest,
        config_bytes: Vec<u8>,
    ) -> Result<Self, RegistryError> {
        let config: ImageDocument = serde_json::from_slice(&config_bytes)
            .map_err(|why| bad(&manifest.config.digest, &why))?;
        Ok(Self { origin, indexes: Vec::new(), document, manifest, config, config_bytes })
    }
}

/// The fields that distinguish the kinds of documents.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Shape {
    schema_version: u32,
    #[serde(default)]
    media_type: String,
    manifests: Option<serde::de::IgnoredAny>,
    layers: Option<serde::de::IgnoredAny>,
    config: Option<serde::de::IgnoredAny>,
}

/// Determines the kind of a document. Refuses a document that can be read as two kinds: otherwise
/// one digest could mean different images to different programs.
pub(super) fn sorted(mut document: Document) -> Result<Document, RegistryError> {
    let what = document.digest.clone();
    let shape: Shape = serde_json::from_slice(&document.bytes).map_err(|why| bad(&what, &why))?;
    if shape.schema_version == 1 {
        return Err(RegistryError::Schema1(what));
    }
    if !shape.media_type.is_empty() {
        let announced = &document.media_type;
        let known = [&INDEXES, &MANIFESTS].iter().any(|kinds| kinds.contains(&announced.as_str()));
        if known && *announced != shape.media_type {
            return Err(bad(&what, &format!("is {:?}, sent as {announced:?}", shape.media_type)));
        }
        document.media_type = shape.media_type;
    }
    // BuildKit writes `"layers": null` for an image without files.
    match (shape.manifests, shape.layers.or(shape.config)) {
        (Some(_), None) if INDEXES.contains(&document.media_type.as_str()) => Ok(document),
        (None, Some(_)) if MANIFESTS.contains(&document.media_type.as_str()) => Ok(document),
        _ => Err(bad(&what, &format!("{:?} is not a container image", document.media_type))),
    }
}

fn entries(index: &Document) -> Result<Vec<Descriptor>, RegistryError> {
    let read: Result<Index, _> = serde_json::from_slice(&index.bytes);
    read.map(|index| index.manifests).map_err(|why| bad(&index.digest, &why))
}

/// The entry that fits the platform best. The first entry wins a tie.
pub(super) fn pick(
    document: &Document,
    platform: &archive::Platform,
) -> Result<Descriptor, RegistryError> {
    let fitting = entries(document)?.into_iter().filter_map(|entry| {
        let rank = platform.rank(entry.platform.as_ref())?;
        Some((rank, entry))
    });
    let best = fitting.min_by_key(|(rank, _)| *rank).map(|(_, entry)| entry);
    best.ok_or_else(|| bad(&document.digest, &format!("has no image for {platform}")))
}

fn checked(digest: &str) -> Result<&str, RegistryError> {
    hex(digest).map(|_| digest).map_err(|why| bad(digest, &why))
}

pub(super) fn bad(what: &str, why: &dyn std::fmt::Display) -> RegistryError {
    RegistryError::Document { what: what.into(), why: why.to_string() }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const OCI: &str = "application/vnd.oci.image.manifest.v1+json";
    const LIST: &str = "application/vnd.docker.distribution.manifest.list.v2+json";

    fn document(media_type: &str, body: &Value) -> Document {
        let bytes = serde_json::to_vec(body).unwrap();
        Document { media_type: media_type.into(), digest: "sha256:x".into(), bytes }
    }

    #[test]
    fn a_document_that_means_two_things_is_refused() {
        let layers = json!({ "schemaVersion": 2, "layers": [] });
        assert!(sorted(document(OCI, &layers)).is_ok());
        for (media_type, body) in [
            (OCI, json!({ "schemaVersion": 2, "layers": [], "manifests": [] })),
            (OCI, json!({ "schemaVersion": 2, "layers": [], "mediaType": LIST })),
            (LIST, layers.clone()),
            ("text/plain", layers),
            (OCI, json!({ "layers": [] })),
        ] {
            let refused = sorted(document(media_type, &body));
            assert!(matches!(refused, Err(RegistryError::Document { .. })), "{body}");
        }
        let old = json!({ "schemaVersion": 1, "fsLayers": [] });
        let refused =
            sorted(document("application/vnd.docker.distribution.manifest.v1+json", &old));
        assert!(matches!(refused, Err(RegistryError::Schema1(_))));
    }

    #[test]
    fn the_entry_that_fits_best_is_picked() {
        let entry = |digest: &str, platform: Value| json!({ "mediaType": OCI, "digest": digest, "size": 1, "platform": platform });
        let here = archive::Platform::here();
        let arch = &here.architecture;
        let index = json!({ "schemaVersion": 2, "manifests": [
            entry("unknown", json!({ "os": "unknown", "architecture": "unknown" })),
            entry("windows", json!({ "os": "windows", "architecture": arch })),
            entry("newer", json!({ "os": "linux", "architecture": arch, "variant": "v99" })),
            entry("any", Value::Null),
            entry("plain", json!({ "os": "linux", "architecture": arch })),
        ] });
        assert_eq!(pick(&document(LIST, &index), &here).unwrap().digest, "plain");
        let newer = format!("linux/{arch}/v99").parse().unwrap();
        assert_eq!(pick(&document(LIST, &index), &newer).unwrap().digest, "newer");

        let foreign = json!({ "schemaVersion": 2, "manifests": [
            entry("other", json!({ "os": "linux", "architecture": "vax" })),
        ] });
        let refused = pick(&document(LIST, &foreign), &here).unwrap_err().to_string();
        assert!(refused.contains(&here.to_string()), "{refused}");
    }
}
