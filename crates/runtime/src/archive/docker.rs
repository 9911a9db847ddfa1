//! Reads the legacy `docker save` format: `manifest.json`, with configurations and layers named by path.
//!
//! This format has no image manifest, so one is generated deterministically from the content.

use serde::Deserialize;

use super::documents::{Descriptor, ImageDocument, Manifest, is_hex};
use super::spool::{Member, Spool, document, parse};
use super::{
    BadArchive, Blob, Bundle, IMAGES, Platform, check_config, check_given, digest, names, within,
};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    config: String,
    #[serde(default)]
    repo_tags: Option<Vec<String>>,
    #[serde(default)]
    layers: Option<Vec<String>>,
}

pub(super) fn bundles(spool: &Spool, given: Option<&str>) -> Result<Vec<Bundle>, BadArchive> {
    let member = spool.member("manifest.json")?;
    let entries: Vec<Entry> = parse("manifest.json", &spool.bytes("manifest.json", member)?)?;
    within(entries.len(), IMAGES, "images")?;
    let unnamed = |entry: &&Entry| entry.repo_tags.as_ref().is_none_or(Vec::is_empty);
    let unnamed = entries.iter().filter(unnamed).count();
    check_given(given, entries.len(), unnamed)?;
    if entries.is_empty() {
        return Err(BadArchive::Missing("an image in manifest.json".into()));
    }
    let is_alone = entries.len() == 1;
    entries.into_iter().map(|entry| bundle(spool, entry, given, is_alone)).collect()
}

fn bundle(
    spool: &Spool,
    entry: Entry,
    given: Option<&str>,
    is_alone: bool,
) -> Result<Bundle, BadArchive> {
    let names = names(&entry.repo_tags.unwrap_or_default(), given, is_alone)?;
    let config = spool.member(&entry.config)?;
    check_name(&entry.config, config)?;
    let described: ImageDocument = parse(&entry.config, &spool.bytes(&entry.config, config)?)?;
    let paths = entry.layers.unwrap_or_default();
    check_config(&described, paths.len(), &Platform::here())?;
    let layer = |path: &String| {
        let member = spool.member(path)?;
        Ok(blob(member, member.compression.media_type()))
    };
    let layers: Vec<Blob> = paths.iter().map(layer).collect::<Result<_, BadArchive>>()?;
    assemble(names, config, layers, described.rootfs.diff_ids)
}

/// Makes the manifest for a configuration and its layers.
pub(super) fn assemble(
    names: Vec<String>,
    config: &Member,
    layers: Vec<Blob>,
    diff_ids: Vec<String>,
) -> Result<Bundle, BadArchive> {
    let config = blob(config, CONFIG);
    let manifest = Manifest {
        schema_version: 2,
        media_type: MANIFEST.into(),
        config: descriptor(&config),
        layers: layers.iter().map(descriptor).collect(),
    };
    let manifest = serde_json::to_vec(&manifest).map_err(|why| document("manifest.json", &why))?;
    Ok(Bundle {
        names,
        manifest_type: MANIFEST.into(),
        manifest_digest: digest(&manifest),
        manifest,
        config,
        layers,
        diff_ids,
    })
}

/// The name of a configuration contains its digest. If the content has another digest, the archive
/// was changed.
fn check_name(path: &str, member: &Member) -> Result<(), BadArchive> {
    let file = path.rsplit('/').next().unwrap_or(path);
    let hex = file.strip_suffix(".json").unwrap_or(file);
    let announced = format!("sha256:{hex}");
    if is_hex(hex) && announced != member.digest {
        let what = path.to_owned();
        let found = member.digest.clone();
        return Err(BadArchive::Mismatch { what, found, announced });
    }
    Ok(())
}

pub(super) fn blob(member: &Member, media_type: &str) -> Blob {
    Blob {
        media_type: media_type.into(),
        digest: member.digest.clone(),
        size: member.size,
        file: member.file.clone(),
    }
}

fn descriptor(blob: &Blob) -> Descriptor {
    Descriptor {
        media_type: blob.media_type.clone(),
        digest: blob.digest.clone(),
        size: blob.size,
        annotations: std::collections::BTreeMap::new(),
        platform: None,
    }
}
